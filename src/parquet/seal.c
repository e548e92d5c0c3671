/* Completes a file that DuckDB has written: adds its row copy, computes its checksums (file.c), and syncs it. The
 * functions block, and can be called from any thread. */
#include "crypto/object.h"
#include "os/writeback.h"
#include "parquet/file.h"

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

/* Computes the checksums of all row groups and of the whole file in one pass. */
static enum kl_rc compute_checksums(const struct kl_parquet__sums *sums, int fd, struct kl_slice end,
    struct kl_segment_part *parts, struct kl_segment *s, struct kl_err *err) {
    const char *entry = end.ptr + end.len - kl_parquet__entry_distance(s, 0);
    uint64_t from = KL_PARQUET__MAGIC;
    XXH3_64bits_reset(sums->whole);
    KL_TRY(kl_parquet__hash_range(sums, fd, 0, from, false, err));
    for (size_t i = 0; i < s->n_groups; i++) {
        XXH3_64bits_reset(sums->part);
        KL_TRY(kl_parquet__hash_range(sums, fd, from, parts[i].bytes, true, err));
        XXH3_64bits_update(sums->part, entry, parts[i].footer_bytes);
        parts[i].checksum = XXH3_64bits_digest(sums->part);
        from += parts[i].bytes;
        entry += parts[i].footer_bytes;
    }
    KL_TRY(kl_parquet__hash_range(sums, fd, from, s->bytes - from, false, err));
    s->checksum = XXH3_64bits_digest(sums->whole);
    return KL_OK;
}

enum kl_rc kl_parquet__read_draft_end(int fd, struct kl_arena *arena, struct kl_segment *s,
    struct kl_segment_part **ret_parts, struct kl_slice *ret_end, struct kl_err *err) {
    *ret_end = KL_SLICE_NONE;
    char end[KL_PARQUET__END_BYTES];
    uint32_t len;
    if (s->bytes < KL_PARQUET__MAGIC + KL_PARQUET__END_BYTES) {
        return kl_fail(err, KL_E_CORRUPT, "the file is too short");
    }
    KL_TRY(kl_parquet__read_at(fd, s->bytes - KL_PARQUET__END_BYTES, KL_PARQUET__END_BYTES, end, err));
    memcpy(&len, end, sizeof(len));
    len = le32toh(len);
    if (memcmp(end + 4, "PAR1", 4) != 0 || len > s->bytes - KL_PARQUET__END_BYTES - KL_PARQUET__MAGIC) {
        return kl_fail(err, KL_E_CORRUPT, "the file has no footer");
    }
    uint64_t start = s->bytes - KL_PARQUET__END_BYTES - len;
    char *footer = kl_xmalloc(len + KL_PARQUET__END_BYTES);
    *ret_end = kl_slice(footer, len + KL_PARQUET__END_BYTES);
    KL_TRY(kl_parquet__read_at(fd, start, ret_end->len, footer, err));
    return kl_parquet__read_footer(kl_slice(footer, len), start, arena, s, ret_parts, err);
}

/* Reads the footer of an open file, adds the row copy, and fills in the segment's row groups and checksums. */
static enum kl_rc describe(
    const struct kl_parquet_write *w, int fd, struct kl_arena *arena, struct kl_segment *s, struct kl_err *err) {
    struct kl_segment_part *parts = NULL;
    struct kl_parquet__draft draft = {.write = w, .segment = s, .fd = fd};
    enum kl_rc rc = kl_parquet__read_draft_end(fd, arena, s, &parts, &draft.end, err);
    kl_autofree char *footer = (char *)draft.end.ptr;
    KL_TRY(rc);
    KL_TRY(kl_parquet__add_row_copy(&draft, &parts[s->n_groups].checksum, &s->bytes, err));

    struct kl_parquet__sums sums = {XXH3_createState(), XXH3_createState()};
    KL_ASSERT(sums.whole && sums.part);
    rc = compute_checksums(&sums, fd, draft.end, parts, s, err);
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
    KL_TRY(kl_parquet__open_fd(file, O_RDWR, &fd, &s->bytes, err));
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
    KL_TRY_ALLOC(s->header.ptr != NULL, err);
    KL_TRY(kl_parquet__open_fd(w->file, O_RDONLY, &fd, &s->bytes, err));
    enum kl_rc rc = sync_file(fd, w->file, err);
    close(fd);
    return rc;
}
