/* Reads segment files, and verifies their checksums.
 *
 *   file:    "PAR1" | pages of each row group | [row copy] | footer | u32 length of the footer | "PAR1"
 *   footer:  head | number of row groups | one entry per row group | tail
 *
 * Each row group has a checksum over its pages and its footer entry, so it can be read on its own and verified before
 * any of it is parsed. The functions block, and can be called from any thread. */
#include "parquet/file.h"
#include "crypto/object.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define STEP_BYTES ((size_t)64 << 10)

enum kl_rc kl_parquet__open_fd(const char *file, int mode, int *ret_fd, uint64_t *ret_bytes, struct kl_err *err) {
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

enum kl_rc kl_parquet__read_at(int fd, uint64_t from, size_t bytes, char *out, struct kl_err *err) {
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

enum kl_rc kl_parquet__hash_range(
    const struct kl_parquet__sums *sums, int fd, uint64_t from, uint64_t bytes, bool part, struct kl_err *err) {
    char step[STEP_BYTES];
    while (bytes > 0) {
        size_t n = KL_MIN(bytes, sizeof(step));
        KL_TRY(kl_parquet__read_at(fd, from, n, step, err));
        XXH3_64bits_update(sums->whole, step, n);
        if (part) {
            XXH3_64bits_update(sums->part, step, n);
        }
        from += n;
        bytes -= n;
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

uint64_t kl_parquet__entry_distance(const struct kl_segment *s, size_t group) {
    uint64_t bytes = KL_PARQUET__END_BYTES;
    for (size_t i = group; i <= s->n_groups; i++) {
        bytes += s->parts[i].footer_bytes;
    }
    return bytes;
}

enum kl_rc kl_parquet__draft_group(
    const struct kl_parquet__draft *d, size_t group, struct kl_parquet__group *ret, struct kl_err *err) {
    const struct kl_segment *s = d->segment;
    const struct kl_segment_part *part = &s->parts[group];
    char *pages = kl_xmalloc(part->bytes);
    *ret = (struct kl_parquet__group){.bytes = pages,
        .pages = kl_slice(pages, part->bytes),
        .entry = kl_slice(d->end.ptr + d->end.len - kl_parquet__entry_distance(s, group), part->footer_bytes),
        .at = kl_parquet__group_offset(s, group)};
    return kl_parquet__read_at(d->fd, ret->at, part->bytes, pages, err);
}

enum kl_rc kl_parquet__draft_block(
    const struct kl_parquet__draft *d, size_t group, struct kl_block **ret, struct kl_err *err) {
    struct kl_parquet__group bytes;
    enum kl_rc rc = kl_parquet__draft_group(d, group, &bytes, err);
    if (rc == KL_OK) {
        rc = kl_parquet__decode_group(d->write->table, d->segment, group, &bytes, ret, err);
    }
    free(bytes.bytes);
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
    KL_TRY(kl_parquet__read_plain(
        r, size - kl_parquet__entry_distance(s, group), part->footer_bytes, out + part->bytes, err));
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
    struct kl_parquet__sums sums = {.whole = XXH3_createState()};
    KL_ASSERT(sums.whole);
    XXH3_64bits_reset(sums.whole);
    enum kl_rc rc = kl_parquet__hash_range(&sums, fd, 0, bytes, false, err);
    uint64_t actual = XXH3_64bits_digest(sums.whole);
    XXH3_freeState(sums.whole);
    KL_TRY(rc);
    return kl_parquet__check_sum(actual, expected, err);
}

enum kl_rc kl_parquet_verify(const struct kl_segment *s, const char *file, struct kl_err *err) {
    int fd;
    uint64_t size;
    enum kl_rc rc = kl_parquet__open_fd(file, O_RDONLY, &fd, &size, err);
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
