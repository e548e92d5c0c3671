/* Reads blocks of a segment's row copy (row_copy.h).
 *
 * The copy's head (its table and dictionary) and its directories are held in a struct kl_block too, so that they share
 * the size limit and the eviction order of the block cache. A head has the table in `rows`. A directory has one entry
 * per block, with the block's highest _seq and end offset, after one entry with -1 and the offset of the first
 * block. In a sorted copy, its entries count from 0 instead, and it has the locator in `rows`. */
#include "parquet/block_map.h"
#include "parquet/row_copy.h"

#include <stdlib.h>
#include <sys/uio.h>

/* Number of misses in a row group, including their transfers to the query pool, that cost as much as decoding it. */
#define MISSES_PER_GROUP 16
#define NO_WAIT_BYTES                                                                                                  \
    ((size_t)64 << 10) /* limit of a piece and of a decompressed block for a thread that must not wait */

/* ---- cached blocks ---- */

static struct kl_parquet__key piece_key(struct kl_parquet__key group, uint64_t piece) {
    group.piece = piece;
    return group;
}

struct locator {
    uint64_t first_group, n_blocks, share;
    struct kl_parquet__block_map map;
};

/* Returns false if the locator is malformed, or refers to a directory that the segment does not have. */
static bool decode_locator(const struct kl_segment *s, struct kl_slice bytes, struct locator *ret) {
    struct kl_reader in;
    kl_reader_init(&in, bytes);
    ret->first_group = kl_read_varint(&in);
    ret->n_blocks = kl_read_varint(&in);
    ret->share = kl_read_varint(&in);
    return kl_parquet__block_map_decode(&in, &ret->map) && in.ptr == in.end && ret->n_blocks > 0 && ret->share > 0 &&
           ret->first_group < s->n_groups && (ret->n_blocks - 1) / ret->share < s->n_groups - ret->first_group;
}

/* Changes the key of a row group to that of the block for one of its rows. The block's entry is number key->piece in
 * the directory of key->group. Returns false if the row group's directory is corrupt. */
static bool locate(
    const struct kl_segment *s, const struct kl_block *directory, int64_t seq, struct kl_parquet__key *key) {
    struct locator l;
    if (!kl_segment_has_sorted_copy(s)) {
        key->piece = kl_block_find(directory, seq);
        return true;
    }
    if (!decode_locator(s, kl_buf_view(&directory->rows), &l)) {
        return false;
    }
    const uint64_t number = kl_parquet__block_map_get(&l.map, seq) % l.n_blocks; /* any block for an absent row */
    key->group = l.first_group + number / l.share;
    key->piece = 1 + number % l.share;
    return true;
}

struct kl_block *kl_parquet_cached_row(struct kl_parquet *c, const struct kl_segment *s, struct kl_parquet_row row) {
    struct kl_parquet__key key = kl_parquet__key_of(s, row.group);
    struct kl_block *b = kl_parquet__cache_get(&c->cache, key);
    if (b != NULL || kl_segment_row_copy(s) == 0) {
        return b;
    }
    struct kl_block *directory = kl_parquet__cache_get(&c->cache, piece_key(key, KL_PARQUET__DIRECTORY));
    if (directory != NULL && locate(s, directory, row.seq, &key)) {
        b = kl_parquet__cache_get(&c->cache, key);
    }
    kl_block_release(directory);
    return b;
}

/* A table that fits in the cache gets there much sooner in row groups than in small blocks. Once the cache is nearly
 * full, a row group would evict many rows that were requested for rows that were not. */
bool kl_parquet_prefers_copy(struct kl_parquet *c, const struct kl_segment *s, size_t group, bool may_block) {
    if (kl_segment_row_copy(s) == 0) {
        return false;
    }
    if (!kl_parquet__cache_has_space(&c->cache)) {
        return true;
    }
    struct kl_block *directory =
        kl_parquet__cache_get(&c->cache, piece_key(kl_parquet__key_of(s, group), KL_PARQUET__DIRECTORY));
    bool is_frequent = directory != NULL && ++directory->misses >= MISSES_PER_GROUP;
    if (is_frequent && may_block) {
        directory->misses = 0; /* the row group may be too large for the cache */
    }
    kl_block_release(directory);
    return !is_frequent;
}

/* ---- reading pieces ---- */

struct reader {
    struct kl_parquet__cache *cache;
    const struct kl_segment *segment;
    const struct kl_crypto_reader *file; /* NULL if `fd` is read instead */
    int fd, flags;                       /* a plaintext file, and the flags of preadv2 */
    size_t max_bytes;                    /* limit of a piece and of a decompressed block */
    bool is_one_of_many;
    struct kl_buf piece; /* the piece that was read last, without its checksum */
    struct kl_block *head, *directory, *rows;
};

static enum kl_rc fail_corrupt(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the row copy in the file is corrupt");
}

/* Reads and verifies a piece into r->piece. */
static enum kl_rc read_piece(struct reader *r, uint64_t at, uint64_t bytes, struct kl_err *err) {
    kl_buf_clear(&r->piece);
    if (bytes < KL_PARQUET__CHECKSUM_BYTES || bytes > r->segment->bytes || !kl_buf_reserve(&r->piece, bytes)) {
        return fail_corrupt(err);
    }
    if (r->file != NULL) {
        KL_TRY(kl_parquet__read_plain(r->file, at, bytes, r->piece.data, err));
    } else if (preadv2(r->fd, &(struct iovec){r->piece.data, bytes}, 1, (off_t)at, r->flags) != (ssize_t)bytes) {
        return KL_E_ARCHIVED;
    }
    r->piece.len = bytes - KL_PARQUET__CHECKSUM_BYTES;

    struct kl_reader stored;
    kl_reader_init(&stored, kl_slice(r->piece.data + r->piece.len, KL_PARQUET__CHECKSUM_BYTES));
    uint64_t actual = kl_parquet__piece_checksum(kl_segment_row_copy(r->segment), at, kl_buf_view(&r->piece));
    return kl_parquet__check_sum(actual, kl_read_le64(&stored), err);
}

/* Reads the piece that has position i in the table. */
static enum kl_rc read_listed_piece(struct reader *r, size_t i, struct kl_err *err) {
    struct kl_reader entry;
    kl_reader_init(&entry, kl_slice_from(kl_buf_view(&r->head->rows), i * KL_PARQUET__TABLE_ENTRY_BYTES));
    uint64_t at = kl_read_le64(&entry);
    return read_piece(r, at, kl_read_le32(&entry), err);
}

/* Sets r->head, from the cache or the file. */
static enum kl_rc load_head(struct reader *r, struct kl_parquet__key key, struct kl_err *err) {
    const struct kl_segment *s = r->segment;
    key.group = 0;
    key.piece = KL_PARQUET__HEAD;
    r->head = kl_parquet__cache_get(r->cache, key);
    if (r->head != NULL) {
        return KL_OK;
    }

    r->head = kl_parquet__block_new();
    KL_TRY(read_piece(r, kl_parquet__group_offset(s, s->n_groups), kl_parquet__table_bytes(s), err));
    kl_buf_slice(&r->head->rows, kl_buf_view(&r->piece));
    KL_TRY_ALLOC(!r->head->rows.failed, err);
    KL_TRY(read_listed_piece(r, s->n_groups, err));
    r->head->dictionary = ZSTD_createDDict(r->piece.data, r->piece.len);
    if (r->head->dictionary == NULL) {
        return fail_corrupt(err);
    }
    r->head = kl_parquet__cache_put(r->cache, key, r->head);
    return KL_OK;
}

/* Appends an entry to a block that has space for `cap` of them, `delta` after the _seq `before`. Returns false if that
 * _seq does not ascend or is out of range, or if a row group cannot have so many entries. */
static bool add_entry(struct kl_block *b, size_t *cap, int64_t before, uint64_t delta, size_t end) {
    if (delta == 0 || delta > (uint64_t)INT64_MAX - (uint64_t)before || b->n_rows > KL_PARQUET_GROUP_ROWS) {
        return false;
    }
    KL_GROW(b->entries, *cap, b->n_rows + 1);
    b->entries[b->n_rows++] = (struct kl_parquet__row_entry){(int64_t)((uint64_t)before + delta), end};
    return true;
}

/* Sets r->directory, from the cache or the file. */
static enum kl_rc load_directory(struct reader *r, struct kl_parquet__key key, struct kl_err *err) {
    const bool is_sorted = kl_segment_has_sorted_copy(r->segment);
    key.piece = KL_PARQUET__DIRECTORY;
    kl_block_release(r->directory);
    r->directory = kl_parquet__cache_get(r->cache, key);
    if (r->directory != NULL) {
        return KL_OK;
    }

    KL_TRY(read_listed_piece(r, key.group, err));
    struct kl_block *d = r->directory = kl_parquet__block_new();
    struct kl_reader in;
    size_t cap = 0;
    kl_reader_init(&in, kl_buf_view(&r->piece));
    if (is_sorted) {
        kl_buf_slice(&d->rows, kl_read_lstr(&in));
    }
    KL_GROW(d->entries, cap, 1);
    d->entries[d->n_rows++] = (struct kl_parquet__row_entry){-1, kl_read_varint(&in)};
    while (in.ptr != in.end && !in.failed) {
        const struct kl_parquet__row_entry last = d->entries[d->n_rows - 1];
        uint64_t delta = is_sorted ? 1 : kl_read_varint(&in);
        if (!add_entry(d, &cap, last.seq, delta, last.end + kl_read_varint(&in))) {
            return fail_corrupt(err);
        }
    }
    KL_TRY_ALLOC(!d->rows.failed, err);
    if (in.failed || (!is_sorted && d->entries[d->n_rows - 1].seq != r->segment->group_ends[key.group])) {
        return fail_corrupt(err);
    }
    kl_parquet__block_shrink(d);
    r->directory = kl_parquet__cache_put(r->cache, key, d);
    return KL_OK;
}

/* Sets r->rows to block i of the directory, from the file. */
static enum kl_rc load_rows(struct reader *r, size_t i, struct kl_err *err) {
    const struct kl_parquet__row_entry before = r->directory->entries[i - 1], last = r->directory->entries[i];
    KL_TRY(read_piece(r, before.end, last.end - before.end, err));
    struct kl_block *b = r->rows = kl_parquet__block_new();
    unsigned long long bytes = ZSTD_getFrameContentSize(r->piece.data, r->piece.len);
    if (bytes == 0 || bytes > r->max_bytes) {
        return fail_corrupt(err);
    }
    b->rows.data = kl_xmalloc(bytes);
    b->rows.cap = bytes;
    if (ZSTD_decompress_usingDDict(kl_parquet__decompressor(), b->rows.data, bytes, r->piece.data, r->piece.len,
            r->head->dictionary) != bytes) {
        return fail_corrupt(err);
    }

    /* Move the rows together. A row moves backward, so it never overwrites bytes that are still to be parsed. */
    struct kl_reader in;
    size_t cap = 0;
    const bool is_sorted = kl_segment_has_sorted_copy(r->segment);
    int64_t seq = is_sorted ? -1 : before.seq;
    kl_reader_init(&in, kl_slice(b->rows.data, bytes));
    while (in.ptr != in.end) {
        uint64_t delta = kl_read_varint(&in);
        struct kl_slice row = kl_read_lstr(&in);
        if (in.failed || !add_entry(b, &cap, seq, delta, b->rows.len + row.len)) {
            return fail_corrupt(err);
        }
        memmove(b->rows.data + b->rows.len, row.ptr, row.len);
        b->rows.len += row.len;
        seq = b->entries[b->n_rows - 1].seq;
    }
    return is_sorted || seq == last.seq ? KL_OK : fail_corrupt(err);
}

/* Finds the row's block through the directories, and reads it. The caller releases it. */
static enum kl_rc load_block(struct reader *r, struct kl_parquet_row row, struct kl_block **ret, struct kl_err *err) {
    struct kl_parquet__key key = kl_parquet__key_of(r->segment, row.group);
    KL_TRY(load_head(r, key, err));
    KL_TRY(load_directory(r, key, err));
    if (!locate(r->segment, r->directory, row.seq, &key)) {
        return fail_corrupt(err);
    }
    KL_TRY(key.group != row.group ? load_directory(r, key, err) : KL_OK);
    if (key.piece >= r->directory->n_rows) {
        return fail_corrupt(err);
    }
    KL_TRY(load_rows(r, key.piece, err));
    *ret = r->rows;
    r->rows = NULL;
    if (!r->is_one_of_many || kl_parquet__cache_admits(r->cache, *ret)) {
        kl_parquet__block_shrink(*ret);
        *ret = kl_parquet__cache_put(r->cache, key, *ret);
    }
    return KL_OK;
}

/* Reads and caches the row's block, and frees everything else that the reader has loaded. */
static enum kl_rc read_block(struct reader *r, struct kl_parquet_row row, struct kl_block **ret, struct kl_err *err) {
    const struct kl_segment *s = r->segment;
    KL_ASSERT(kl_segment_row_copy(s) != 0 && row.group < s->n_groups);
    KL_ASSERT(row.seq >= 0 && row.seq <= s->group_ends[row.group]);
    kl_buf_init(&r->piece, r->max_bytes);
    enum kl_rc rc = load_block(r, row, ret, err);
    kl_block_release(r->head);
    kl_block_release(r->directory);
    kl_block_release(r->rows);
    kl_buf_deinit(&r->piece);
    return rc;
}

enum kl_rc kl_parquet_copy_block(struct kl_parquet *c, const struct kl_segment *s, struct kl_parquet_file *file,
    struct kl_parquet_row row, struct kl_block **ret, struct kl_err *err) {
    enum kl_rc rc = file->reader == NULL ? kl_parquet__open(s, file->path, &file->reader, err) : KL_OK;
    if (rc == KL_OK) {
        struct reader r = {.cache = &c->cache,
            .segment = s,
            .file = file->reader,
            .max_bytes = KL_PARQUET__BLOCK_BYTES_MAX,
            .is_one_of_many = file->is_one_of_many};
        rc = read_block(&r, row, ret, err);
    }
    if (rc != KL_OK) {
        kl_crypto_reader_free(file->reader);
        file->reader = NULL;
        kl_err_prefix(err, "segment %s", s->path);
    }
    return rc;
}

/* RWF_NOWAIT needs support from the file system, and the read fails without it. */
struct kl_block *kl_parquet_try_copy_block(struct kl_parquet *c, const struct kl_segment *s,
    const struct kl_parquet_local_read *read, struct kl_parquet_row row) {
    KL_ASSERT(s->header.len == 0);
    struct kl_parquet__open_file *file = kl_parquet__file_get(&c->files, s, read);
    if (file == NULL) {
        return NULL;
    }
    struct reader r = {.cache = &c->cache,
        .segment = s,
        .fd = file->fd,
        .flags = read->may_block ? 0 : RWF_NOWAIT,
        .max_bytes = read->may_block ? KL_PARQUET__BLOCK_BYTES_MAX : NO_WAIT_BYTES,
        .is_one_of_many = read->is_one_of_many};
    struct kl_block *b;
    enum kl_rc rc = read_block(&r, row, &b, NULL);
    kl_parquet__file_release(file);
    return rc == KL_OK ? b : NULL;
}
