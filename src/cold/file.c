/* Access to segment files: syncs and checksums a file after writing, and verifies the checksums when reading.
 *
 *   file:    "PAR1" | pages of each row group | footer | u32 length of the footer | "PAR1"
 *   footer:  head | number of row groups | one entry per row group | tail
 *
 * Each row group has a checksum over its pages and its footer entry, so it can be read on its own and verified before
 * any of it is parsed. The functions block, and can be called from any thread. */
#include "cold/internal.h"
#include "crypto/object.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define STEP_BYTES ((size_t)64 << 10)
#define END_BYTES (4 + KL_COLD__MAGIC)

static enum kl_rc open_file(const char *file, int *ret_fd, uint64_t *ret_bytes, struct kl_err *err) {
    struct stat st;
    int fd = open(file, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0) {
        enum kl_rc rc = errno == ENOENT ? KL_E_NOT_FOUND : KL_E_IO;
        kl_fail(err, rc, "cannot open \"%s\": %s", file, strerror(errno));
        if (fd >= 0) {
            close(fd);
        }
        return rc;
    }
    *ret_fd = fd;
    *ret_bytes = (uint64_t)st.st_size;
    return KL_OK;
}

/* Reads exactly `bytes` bytes at file offset `from`. Returns KL_E_CORRUPT if the file is too short. */
static enum kl_rc read_at(int fd, uint64_t from, size_t bytes, char *out, struct kl_err *err) {
    while (bytes > 0) {
        ssize_t n = pread(fd, out, bytes, (off_t)from);
        if (n == 0) {
            return kl_fail(err, KL_E_CORRUPT, "unexpected end of file");
        }
        if (n < 0 && errno != EINTR) {
            return kl_fail(err, KL_E_IO, "cannot read the file: %s", strerror(errno));
        }
        if (n > 0) {
            out += n;
            from += (uint64_t)n;
            bytes -= (size_t)n;
        }
    }
    return KL_OK;
}

/* ---- checksums of a new file ---- */

struct sums {
    XXH3_state_t *whole, *part;
};

/* Adds a range of the file to the checksum of the whole file and, if `part` is set, to that of the current row
 * group. */
static enum kl_rc hash_range(
    const struct sums *sums, int fd, uint64_t from, uint64_t bytes, bool part, struct kl_err *err) {
    char step[STEP_BYTES];
    while (bytes > 0) {
        size_t n = KL_MIN(bytes, sizeof(step));
        KL_TRY(read_at(fd, from, n, step, err));
        XXH3_64bits_update(sums->whole, step, n);
        if (part) {
            XXH3_64bits_update(sums->part, step, n);
        }
        from += n;
        bytes -= n;
    }
    return KL_OK;
}

/* Computes the checksums of all row groups and of the whole file in one pass. */
static enum kl_rc compute_checksums(const struct sums *sums, int fd, struct kl_slice footer,
    struct kl_segment_part *parts, struct kl_segment *s, struct kl_err *err) {
    const char *entry = footer.ptr + footer.len - parts[s->n_groups].footer_bytes;
    for (size_t i = 0; i < s->n_groups; i++) {
        entry -= parts[i].footer_bytes;
    }
    uint64_t from = KL_COLD__MAGIC;
    XXH3_64bits_reset(sums->whole);
    KL_TRY(hash_range(sums, fd, 0, from, false, err));
    for (size_t i = 0; i < s->n_groups; i++) {
        XXH3_64bits_reset(sums->part);
        KL_TRY(hash_range(sums, fd, from, parts[i].bytes, true, err));
        XXH3_64bits_update(sums->part, entry, parts[i].footer_bytes);
        parts[i].checksum = XXH3_64bits_digest(sums->part);
        from += parts[i].bytes;
        entry += parts[i].footer_bytes;
    }
    KL_TRY(hash_range(sums, fd, from, s->bytes - from, false, err));
    s->checksum = XXH3_64bits_digest(sums->whole);
    return KL_OK;
}

/* Reads the footer of an open file, and fills in the segment's row groups and checksums. */
static enum kl_rc describe(int fd, struct kl_arena *arena, struct kl_segment *s, struct kl_err *err) {
    char end[END_BYTES];
    uint32_t len;
    if (s->bytes < KL_COLD__MAGIC + END_BYTES) {
        return kl_fail(err, KL_E_CORRUPT, "the file is too short");
    }
    KL_TRY(read_at(fd, s->bytes - END_BYTES, END_BYTES, end, err));
    memcpy(&len, end, sizeof(len));
    len = le32toh(len);
    if (memcmp(end + 4, "PAR1", 4) != 0 || len > s->bytes - END_BYTES - KL_COLD__MAGIC) {
        return kl_fail(err, KL_E_CORRUPT, "the file has no footer");
    }
    uint64_t start = s->bytes - END_BYTES - len;
    struct kl_segment_part *parts;
    kl_autofree char *footer = kl_xmalloc(len + 1);
    KL_TRY(read_at(fd, start, len, footer, err));
    KL_TRY(kl_cold__read_footer(kl_slice(footer, len), start, arena, s, &parts, err));
    struct sums sums = {XXH3_createState(), XXH3_createState()};
    KL_ASSERT(sums.whole && sums.part);
    enum kl_rc rc = compute_checksums(&sums, fd, kl_slice(footer, len), parts, s, err);
    XXH3_freeState(sums.whole);
    XXH3_freeState(sums.part);
    return rc;
}

static enum kl_rc sync_file(int fd, const char *file, struct kl_err *err) {
    if (kl_fault("cold.sync") ? (errno = EIO, true) : fsync(fd) != 0) {
        return kl_fail(err, KL_E_IO, "cannot sync \"%s\": %s", file, strerror(errno));
    }
    return KL_OK;
}

enum kl_rc kl_cold__seal(const char *file, struct kl_arena *arena, struct kl_segment *s, struct kl_err *err) {
    int fd;
    KL_TRY(open_file(file, &fd, &s->bytes, err));
    enum kl_rc rc = sync_file(fd, file, err);
    if (rc == KL_OK) {
        rc = describe(fd, arena, s, err);
    }
    close(fd);
    return rc;
}

enum kl_rc kl_cold__encrypt(struct kl_memory_file *plain, const struct kl_cold_write *w, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err) {
    struct kl_crypto_stored stored;
    int fd;
    KL_TRY(kl_crypto_encrypt_file(plain->path, NULL, w->file, w->key, &stored, err));
    kl_memory_file_deinit(plain); /* many threads may wait for the disk at once */
    s->checksum = stored.checksum;
    s->header = kl_arena_dup(arena, kl_slice(stored.header, sizeof(stored.header)));
    if (s->header.ptr == NULL) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    KL_TRY(open_file(w->file, &fd, &s->bytes, err));
    enum kl_rc rc = sync_file(fd, w->file, err);
    close(fd);
    return rc;
}

/* ---- reading a row group ---- */

static enum kl_rc check_size(uint64_t actual, uint64_t expected, struct kl_err *err) {
    if (actual != expected) {
        return kl_fail(err, KL_E_CORRUPT, "the file has %llu bytes, not %llu", (unsigned long long)actual,
            (unsigned long long)expected);
    }
    return KL_OK;
}

static enum kl_rc check_sum(uint64_t actual, uint64_t expected, struct kl_err *err) {
    return actual == expected ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the file is corrupt: checksum mismatch");
}

static enum kl_rc read_plain(
    const struct kl_crypto_reader *r, uint64_t from, size_t bytes, char *out, struct kl_err *err) {
    size_t n;
    KL_TRY(kl_crypto_read_at(r, (struct kl_crypto_range){from, bytes}, out, &n, err));
    return n == bytes ? KL_OK : kl_fail(err, KL_E_CORRUPT, "unexpected end of file");
}

enum kl_rc kl_cold__read_group(
    const struct kl_segment *s, const char *file, size_t group, struct kl_cold__group *ret, struct kl_err *err) {
    const struct kl_segment_part *part = &s->parts[group];
    uint64_t plain_size = s->bytes;
    KL_ASSERT((s->header.len > 0) == (s->key != NULL));
    if (s->key != NULL) {
        KL_TRY(kl_crypto_plain_size(KL_CRYPTO_OBJECT, s->bytes, &plain_size, err));
    }
    uint64_t pages = KL_COLD__MAGIC, entry = plain_size - END_BYTES - s->parts[s->n_groups].footer_bytes;
    for (size_t i = 0; i < s->n_groups; i++) {
        pages += i < group ? s->parts[i].bytes : 0;
        entry -= i >= group ? s->parts[i].footer_bytes : 0;
    }
    struct kl_crypto_reader *reader;
    uint64_t size;
    KL_TRY(kl_crypto_open_file(file, s->key, s->header, &reader, err));
    size_t n = part->bytes + part->footer_bytes;
    char *bytes = kl_xmalloc(n);
    enum kl_rc rc = kl_crypto_reader_size(reader, &size, err);
    rc = rc == KL_OK ? check_size(size, plain_size, err) : rc;
    rc = rc == KL_OK ? read_plain(reader, pages, part->bytes, bytes, err) : rc;
    rc = rc == KL_OK ? read_plain(reader, entry, part->footer_bytes, bytes + part->bytes, err) : rc;
    rc = rc == KL_OK ? check_sum(XXH3_64bits(bytes, n), part->checksum, err) : rc;
    kl_crypto_reader_free(reader);
    if (rc != KL_OK) {
        free(bytes);
        return rc;
    }
    *ret = (struct kl_cold__group){.bytes = bytes,
        .pages = kl_slice(bytes, part->bytes),
        .entry = kl_slice(bytes + part->bytes, part->footer_bytes),
        .at = pages};
    return KL_OK;
}

/* ---- verifying a whole file ---- */

static enum kl_rc verify(int fd, uint64_t bytes, uint64_t expected, struct kl_err *err) {
    struct sums sums = {.whole = XXH3_createState()};
    KL_ASSERT(sums.whole);
    XXH3_64bits_reset(sums.whole);
    enum kl_rc rc = hash_range(&sums, fd, 0, bytes, false, err);
    uint64_t actual = XXH3_64bits_digest(sums.whole);
    XXH3_freeState(sums.whole);
    return rc == KL_OK ? check_sum(actual, expected, err) : rc;
}

enum kl_rc kl_cold_verify(const struct kl_segment *s, const char *file, struct kl_err *err) {
    int fd;
    uint64_t size;
    enum kl_rc rc = open_file(file, &fd, &size, err);
    if (rc == KL_OK) {
        rc = check_size(size, s->bytes, err);
        if (rc == KL_OK) {
            rc = verify(fd, size, s->checksum, err);
        }
        close(fd);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "segment %s", s->path);
    }
    return rc;
}
