/* Caches column vectors of cached partitions, one for each chunk and column that a scan has requested.
 *
 * A row version never changes or leaves its chunk, so commits never invalidate a vector; each scan checks in the chunk
 * which rows are live. Only the vectors of the last chunk can become too short, and they are then rebuilt.
 *
 * Decoded values depend on the table definition. All vectors of a partition belong to one struct kl_table, and a scan
 * that uses a different one discards them. Their memory is charged to the partition and freed with it. */
#include "storage/cache/internal.h"

#include <stdlib.h>

#define SPARE_PART 32 /* cached column vectors must leave 1/32 of the partition cache free */

static size_t bytes_of(const struct kl__cached_column *c) {
    return c != NULL ? sizeof(*c) + c->n * (kl_cell_size(c->vector.form) + (c->vector.nulls != NULL)) + c->arena.used
                     : 0;
}

static struct kl__cached_column *find_column(
    const struct kl__column_cache *c, const struct kl_table *t, int col, size_t chunk) {
    const struct kl__column_chunks *list = c->table == t ? &c->by_column[col + KL__PSEUDO_COLS] : NULL;
    return list != NULL && chunk < list->n ? list->at[chunk] : NULL;
}

struct kl__cached_column *kl__column_cache_get(
    struct kl__cached_partition *p, const struct kl_table *t, int col, size_t chunk, size_t n) {
    struct kl__column_cache *c = &p->columns;
    pthread_mutex_lock(&c->lock);
    struct kl__cached_column *found = find_column(c, t, col, chunk);
    if (found != NULL && found->n >= n) {
        found->refs++;
    } else {
        found = NULL;
    }
    pthread_mutex_unlock(&c->lock);
    return found;
}

/* Stores a column vector in the cache, replacing any previous one. c->table needs no reference count of its own,
 * because it is set only while a cached vector holds a reference to that table. */
static void store_column(struct kl__column_cache *c, struct kl__cached_column *column) {
    if (c->table == NULL) {
        c->table = column->table;
        c->n_cols = column->table->n_cols + KL__PSEUDO_COLS;
        c->by_column = kl_xcalloc(c->n_cols, sizeof(*c->by_column));
    }
    struct kl__column_chunks *list = &c->by_column[column->col + KL__PSEUDO_COLS];
    size_t old_n = list->n;
    KL_GROW(list->at, list->n, column->chunk + 1);
    memset(list->at + old_n, 0, (list->n - old_n) * sizeof(*list->at));
    c->bytes += bytes_of(column) - bytes_of(list->at[column->chunk]);
    kl__cached_column_release(list->at[column->chunk]);
    list->at[column->chunk] = column;
    column->refs++;
}

/* Charges memory for a vector, but only if spare space remains for new rows, because a partition that cannot append a
 * row is dropped. */
static bool charge_vector(struct kl__cached_partition *p, size_t bytes) {
    size_t spare = p->cache->max_bytes / SPARE_PART;
    bool fits = kl__cached_partition_charge(p, bytes + spare);
    if (fits) {
        kl__cached_partition_refund(p, spare);
    }
    return fits;
}

void kl__column_cache_put(struct kl__cached_partition *p, struct kl__cached_column *column) {
    struct kl__column_cache *c = &p->columns;
    pthread_mutex_lock(&c->lock);
    if (c->table != NULL && c->table != column->table) {
        kl__cached_partition_refund(p, c->bytes);
        kl__column_cache_clear(c);
    }
    const struct kl__cached_column *old = find_column(c, column->table, column->col, column->chunk);
    if ((old == NULL || old->n < column->n) && charge_vector(p, bytes_of(column))) {
        kl__cached_partition_refund(p, bytes_of(old));
        store_column(c, column);
    }
    pthread_mutex_unlock(&c->lock);
}
