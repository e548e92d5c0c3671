/* Columns of cached partitions as vectors (docs/adr/069). Any thread. */
#ifndef KL_ENGINE_CACHE_COLUMN_CACHE_H
#define KL_ENGINE_CACHE_COLUMN_CACHE_H

#include "engine/cache/cache.h"
#include "types/row_batch.h"

#define KL__PSEUDO_COLS 4 /* columns with numbers below 0, as KL_COL_SEQ */

/* One column of the first n rows of a chunk, dead ones too. It never changes once it is kept. */
struct kl__cached_column {
    _Atomic uint32_t refs;
    struct kl_table *table; /* counted: as what its rows were read */
    int col;
    size_t chunk, n;
    struct kl_column_vector vector; /* borrows from the chunk, the table and the arena */
    struct kl_arena arena;
};
/* With cells of zeros, and no NULL. */
struct kl__cached_column *kl__cached_column_new(struct kl_table *t, int col, size_t chunk, size_t n);
void kl__cached_column_release(struct kl__cached_column *c); /* accepts NULL */

/* ---- those of one partition ---- */
struct kl__column_chunks {
    struct kl__cached_column **at; /* by chunk; NULL: none */
    size_t n;
};
struct kl__column_cache {
    pthread_mutex_t lock;         /* before the cache's */
    const struct kl_table *table; /* that of all its columns; NULL: there are none */
    struct kl__column_chunks *of; /* by column */
    size_t n_cols, bytes;
};
void kl__column_cache_init(struct kl__column_cache *c);
void kl__column_cache_deinit(struct kl__column_cache *c);
void kl__column_cache_clear(struct kl__column_cache *c); /* with its lock; refunds nothing */
/* One with at least n rows, to be released; NULL: none is kept. */
struct kl__cached_column *kl__column_cache_get(
    struct kl__cached_partition *p, const struct kl_table *t, int col, size_t chunk, size_t n);
/* Keeps it, too, if there is room. */
void kl__column_cache_put(struct kl__cached_partition *p, struct kl__cached_column *c);

/* ---- chunks (cached_rows.c) ---- */
/* Walks to the end of a chunk, which is pos->at from then on. ret gets the places of the rows that were live at the
 * stamp and have a _seq above `after`. False at the end of the walk. */
bool kl__cached_partition_next_chunk(const struct kl__cached_partition *p, struct kl__cached_partition_pos *pos,
    int64_t after, struct kl_row_batch *ret);
static inline size_t kl__cached_partition_chunk_number(const struct kl__cached_partition_pos *pos) {
    return pos->chunk - !pos->backward;
}
/* The row at a place below pos->end, live or not. */
struct kl_slice kl__cached_partition_row_at(const struct kl__cached_partition_pos *pos, size_t at, int64_t *ret_seq);

#endif
