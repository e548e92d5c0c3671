/* Access to segment files: syncs and checksums a file after writing, and verifies the checksums when reading.
 *
 *   file:    "PAR1" | pages of each row group | [row copy] | footer | u32 length of the footer | "PAR1"
 *   footer:  head | number of row groups | one entry per row group | tail
 *
 * Each row group has a checksum over its pages and its footer entry, so it can be read on its own and verified before
 * any of it is parsed. The functions block, and can be called from any thread. */
#include "crypto/object.h"
#include "os/writeback.h"
#include "parquet/internal.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define STEP_BYTES ((size_t)64 << 10)
#define END_BYTES (4 + KL_PARQUET__MAGIC)

static enum kl_rc open_file(const char *file, int mode, int *ret_fd, uint64_t *ret_bytes, struct kl_err *err) {
    struct stat st;
    int fd = open(file, mode | O_CLOEXEC);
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

uint64_t kl_parquet__group_offset(const struct kl_segment *s, size_t group) {
    uint64_t at = KL_PARQUET__MAGIC;
    for (size_t i = 0; i < group; i++) {
        at += s->parts[i].bytes;
    }
    return at;
}

/* Returns the distance from the start of a row group's footer entry to the end of the file. */
static uint64_t entry_distance(const struct kl_segment *s, size_t group) {
    uint64_t bytes = END_BYTES;
    for (size_t i = group; i <= s->n_groups; i++) {
        bytes += s->parts[i].footer_bytes;
    }
    return bytes;
}

/* ---- sealing a new file ---- */

enum kl_rc kl_parquet__draft_block(
    const struct kl_parquet__draft *d, size_t group, struct kl_block **ret, struct kl_err *err) {
    const struct kl_segment *s = d->segment;
    const struct kl_segment_part *part = &s->parts[group];
    kl_autofree char *pages = kl_xmalloc(part->bytes);
    const struct kl_parquet__group bytes = {.pages = kl_slice(pages, part->bytes),
        .entry = kl_slice(d->end.ptr + d->end.len - entry_distance(s, group), part->footer_bytes),
        .at = kl_parquet__group_offset(s, group)};
    KL_TRY(read_at(d->fd, bytes.at, part->bytes, pages, err));
    return kl_parquet__decode_group(d->write->table, s, group, &bytes, ret, err);
}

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
static enum kl_rc compute_checksums(const struct sums *sums, int fd, struct kl_slice end, struct kl_segment_part *parts,
    struct kl_segment *s, struct kl_err *err) {
    const char *entry = end.ptr + end.len - entry_distance(s, 0);
    uint64_t from = KL_PARQUET__MAGIC;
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

/* Reads the footer of an open file, adds the row copy, and fills in the segment's row groups and checksums. */
static enum kl_rc describe(
    const struct kl_parquet_write *w, int fd, struct kl_arena *arena, struct kl_segment *s, struct kl_err *err) {
    char end[END_BYTES];
    uint32_t len;
    if (s->bytes < KL_PARQUET__MAGIC + END_BYTES) {
        return kl_fail(err, KL_E_CORRUPT, "the file is too short");
    }
    KL_TRY(read_at(fd, s->bytes - END_BYTES, END_BYTES, end, err));
    memcpy(&len, end, sizeof(len));
    len = le32toh(len);
    if (memcmp(end + 4, "PAR1", 4) != 0 || len > s->bytes - END_BYTES - KL_PARQUET__MAGIC) {
        return kl_fail(err, KL_E_CORRUPT, "the file has no footer");
    }
    uint64_t start = s->bytes - END_BYTES - len;
    struct kl_segment_part *parts;
    kl_autofree char *footer = kl_xmalloc(len + END_BYTES);
    KL_TRY(read_at(fd, start, len + END_BYTES, footer, err));
    KL_TRY(kl_parquet__read_footer(kl_slice(footer, len), start, arena, s, &parts, err));

    const struct kl_parquet__draft draft = {w, s, fd, kl_slice(footer, len + END_BYTES)};
    KL_TRY(kl_parquet__add_row_copy(&draft, &parts[s->n_groups].checksum, &s->bytes, err));

    struct sums sums = {XXH3_createState(), XXH3_createState()};
    KL_ASSERT(sums.whole && sums.part);
    enum kl_rc rc = compute_checksums(&sums, fd, draft.end, parts, s, err);
    XXH3_freeState(sums.whole);
    XXH3_freeState(sums.part);
    return rc;
}

static enum kl_rc sync_file(int fd, const char *file, struct kl_err *err) {
    if (kl_fault("cold.sync") ? (errno = EIO, true) : kl_fsync_paced(fd) != 0) {
        return kl_fail(err, KL_E_IO, "cannot sync \"%s\": %s", file, strerror(errno));
    }
    return KL_OK;
}

enum kl_rc kl_parquet__seal(const struct kl_parquet_write *w, const char *file, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err) {
    int fd;
    KL_TRY(open_file(file, O_RDWR, &fd, &s->bytes, err));
    enum kl_rc rc = describe(w, fd, arena, s, err);
    if (rc == KL_OK) {
        rc = sync_file(fd, file, err);
    }
    close(fd);
    return rc;
}

enum kl_rc kl_parquet__encrypt(struct kl_memory_file *plain, const struct kl_parquet_write *w, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err) {
    struct kl_crypto_stored stored;
    int fd;
    KL_TRY(kl_crypto_encrypt_table(plain->path, w->file, w->key, &stored, err));
    kl_memory_file_deinit(plain); /* many threads may wait for the disk at once */
    s->checksum = stored.checksum;
    s->header = kl_arena_dup(arena, kl_slice(stored.header, sizeof(stored.header)));
    if (s->header.ptr == NULL) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    KL_TRY(open_file(w->file, O_RDONLY, &fd, &s->bytes, err));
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

enum kl_rc kl_parquet__check_sum(uint64_t actual, uint64_t expected, struct kl_err *err) {
    return actual == expected ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the file is corrupt: checksum mismatch");
}

enum kl_rc kl_parquet__read_plain(
    const struct kl_crypto_reader *r, uint64_t from, size_t bytes, char *out, struct kl_err *err) {
    size_t n;
    KL_TRY(kl_crypto_read_at(r, (struct kl_crypto_range){from, bytes}, out, &n, err));
    return n == bytes ? KL_OK : kl_fail(err, KL_E_CORRUPT, "unexpected end of file");
}

enum kl_rc kl_parquet__open(
    const struct kl_segment *s, const char *file, struct kl_crypto_reader **ret, struct kl_err *err) {
    uint64_t expected = s->bytes, size;
    KL_ASSERT((s->header.len > 0) == (s->key != NULL));
    if (s->key != NULL) {
        KL_TRY(kl_crypto_plain_size(kl_crypto_file_form(s->header), s->bytes, &expected, err));
    }
    KL_TRY(kl_crypto_open_file(file, s->key, s->header, ret, err));
    KL_TRY(kl_crypto_reader_size(*ret, &size, err));
    return check_size(size, expected, err);
}

/* Reads a row group's pages and footer entry into `out`, and verifies them. */
static enum kl_rc read_part(
    const struct kl_crypto_reader *r, const struct kl_segment *s, size_t group, char *out, struct kl_err *err) {
    const struct kl_segment_part *part = &s->parts[group];
    uint64_t size;
    KL_TRY(kl_crypto_reader_size(r, &size, err));
    KL_TRY(kl_parquet__read_plain(r, kl_parquet__group_offset(s, group), part->bytes, out, err));
    KL_TRY(kl_parquet__read_plain(r, size - entry_distance(s, group), part->footer_bytes, out + part->bytes, err));
    return kl_parquet__check_sum(XXH3_64bits(out, part->bytes + part->footer_bytes), part->checksum, err);
}

enum kl_rc kl_parquet__read_group(
    const struct kl_segment *s, const char *file, size_t group, struct kl_parquet__group *ret, struct kl_err *err) {
    const struct kl_segment_part *part = &s->parts[group];
    struct kl_crypto_reader *reader = NULL;
    char *bytes = kl_xmalloc(part->bytes + part->footer_bytes);
    enum kl_rc rc = kl_parquet__open(s, file, &reader, err);
    if (rc == KL_OK) {
        rc = read_part(reader, s, group, bytes, err);
    }
    kl_crypto_reader_free(reader);
    if (rc != KL_OK) {
        free(bytes);
        return rc;
    }
    *ret = (struct kl_parquet__group){.bytes = bytes,
        .pages = kl_slice(bytes, part->bytes),
        .entry = kl_slice(bytes + part->bytes, part->footer_bytes),
        .at = kl_parquet__group_offset(s, group)};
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
    KL_TRY(rc);
    return kl_parquet__check_sum(actual, expected, err);
}

enum kl_rc kl_parquet_verify(const struct kl_segment *s, const char *file, struct kl_err *err) {
    int fd;
    uint64_t size;
    enum kl_rc rc = open_file(file, O_RDONLY, &fd, &size, err);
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
