/* Allocates and frees column vectors. column_cache.c decides which of them are cached. */
#include "storage/cache/column_cache.h"

#include <stdlib.h>

struct kl__cached_column *kl__cached_column_new(struct kl_table *t, int col, size_t chunk, size_t n) {
    struct kl__cached_column *c = kl_xmalloc(sizeof(*c));
    struct kl_type type = KL_TYPE(BIGINT);
    if (col >= 0) {
        type = t->cols[col].type;
    } else if (col == KL_COL_DELETED) {
        type = KL_TYPE(BOOLEAN);
    }
    enum kl_cell_form form = kl_cell_form_of(type);
    *c = (struct kl__cached_column){.refs = 1,
        .table = t,
        .col = col,
        .chunk = chunk,
        .n = n,
        .vector = {.type = type, .form = form, .cells = kl_xcalloc(n, kl_cell_size(form))}};
    kl_table_ref(t);
    kl_arena_init(&c->arena, 0);
    return c;
}

void kl__cached_column_release(struct kl__cached_column *c) {
    if (c != NULL && atomic_fetch_sub(&c->refs, 1) == 1) {
        kl_table_unref(c->table);
        kl_arena_deinit(&c->arena);
        free(c->vector.cells);
        free(c->vector.nulls);
        free(c);
    }
}

void kl__column_cache_clear(struct kl__column_cache *c) {
    for (size_t col = 0; col < c->n_cols; col++) {
        for (size_t i = 0; i < c->by_column[col].n; i++) {
            kl__cached_column_release(c->by_column[col].at[i]);
        }
        free(c->by_column[col].at);
    }
    free(c->by_column);
    c->by_column = NULL;
    c->table = NULL;
    c->n_cols = c->bytes = 0;
}

void kl__column_cache_init(struct kl__column_cache *c) {
    *c = (struct kl__column_cache){0};
    pthread_mutex_init(&c->lock, NULL);
}

void kl__column_cache_deinit(struct kl__column_cache *c) {
    kl__column_cache_clear(c);
    pthread_mutex_destroy(&c->lock);
}
