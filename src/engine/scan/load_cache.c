/* Statements and the partition cache (cache/cache.h): which of them may read it, and when something is loaded.
 *
 * Sources note what they have cost without the cache. Once that is a sixteenth of what reading the whole partition would
 * cost, it is loaded, with its archived rows, and then its key and indexes. This happens on a thread of its own: no
 * statement waits for it. */
#include "engine/cache/index_cache.h"
#include "engine/scan/scan_internal.h"

#include <stdlib.h>

#define LOAD_SHARE 16
#define ROW_OVERHEAD_BYTES 32 /* of a cached row, beside its values */
#define HOT_ROW_BYTES 64      /* a guess, for the number of rows in the store's files */
#define RECORDS_BYTES ((size_t)16 << 20)

/* ---- reading ---- */

/* The highest _seq that the partition's shard has committed in the snapshot. */
static bool last_seq_at(const struct kl__partition *p, int64_t *ret) {
    const struct kl_engine *e = p->engine;
    struct kl_err err;
    return (e->cluster != NULL || e->o.follows
                   ? kl_commit_log_applied_seq(e->o.store, p->snap, ret, &err)
                   : kl_commit_log_last_seq(e->o.store, p->snap, p->scope.shard, ret, &err)) == KL_OK;
}

int64_t kl__cached_stamp(const struct kl__partition *p, const struct kl__cached_partition *cached) {
    int64_t last_seq;
    return cached != NULL && p->may_use_cache && p->snap != NULL && last_seq_at(p, &last_seq)
               ? kl__cached_partition_stamp(cached, last_seq)
               : 0;
}

struct kl__cached_partition *kl__cached_at(const struct kl__partition *p, int64_t *ret_stamp) {
    struct kl__cached_partition *cached =
        p->may_use_cache ? kl__cached_partition_find(p->engine->partition_cache, p->table, p->scope.user) : NULL;
    *ret_stamp = kl__cached_stamp(p, cached);
    if (*ret_stamp == 0) {
        kl__cached_partition_release(cached);
        return NULL;
    }
    return cached;
}

struct kl__cached_partition *kl__scan_cached(struct kl_engine *e, const struct kl_scan *scan, int64_t *ret_stamp) {
    const struct kl__partition p = kl__partition_of(e, scan);
    return kl__cached_at(&p, ret_stamp);
}

/* ---- loading ---- */

struct load {
    struct kl_task task;
    struct kl_engine *engine;
    uint32_t table;
    bool is_index; /* of a partition that is there */
    uint32_t index;
    uint64_t missed;
    struct kl__cached_partition *partition;
    struct kl_slice user; /* behind the struct */
};

/* Under which the cache adds up the misses. Ids of tables and indexes are drawn from the same low numbers. */
static uint32_t id_of(uint32_t table, bool is_index, uint32_t index) {
    return !is_index ? table : index != 0 ? index : ~table;
}

/* Too little rather than too much: files are compressed, and what the store has in memory is left out. */
static bool guess_size(const struct kl__partition *p, uint64_t *ret_rows, uint64_t *ret_bytes) {
    struct kl_arena arena;
    struct kl_segment *list;
    struct kl_key from, to;
    struct kl_err err = {0};
    size_t n = 0;
    kl_arena_init(&arena, RECORDS_BYTES);
    bool ok = !kl__cold_any(p->engine, p->table->id) || kl__segments(p, &arena, &list, &n, &err) == KL_OK;
    kl_key_row(&from, &p->scope, p->table->id, ok && n > 0 ? list[n - 1].last_seq + 1 : 1);
    kl_key_row(&to, &p->scope, p->table->id, INT64_MAX);
    *ret_bytes = kl_store_range_bytes(p->engine->o.store, KL_CF_ROW, kl_key_view(&from), kl_key_view(&to));
    *ret_rows = *ret_bytes / HOT_ROW_BYTES;
    for (size_t i = 0; ok && i < n; i++) {
        uint64_t rows = list[i].rows - list[i].tombstones;
        *ret_rows += rows;
        *ret_bytes += rows * ROW_OVERHEAD_BYTES + KL_MAX(list[i].bytes, rows * p->table->layout->fixed_size);
    }
    kl_arena_deinit(&arena);
    return ok;
}

static enum kl_rc load_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    const struct load *l = ctx;
    return !l->engine->stopping && kl__cache_load_row(l->partition, seq, bytes) ? KL_OK : KL_E_TOO_LARGE;
}

/* A failure is not told: the statements that meet its cause will. */
static void load_rows(struct load *l, const struct kl__partition *of) {
    struct kl_engine *e = l->engine;
    struct kl__partition p = *of;
    struct kl_err err = {0};
    int64_t last_seq = 0;
    p.snap = kl_snapshot_take(e->o.store);
    p.table = kl_catalog_table(e->o.catalog, l->table); /* after the snapshot: no row in it is newer */
    const struct kl__partition_at at = {.table = p.table, .scope = &p.scope, .snap = p.snap};
    bool ok = p.table != NULL && last_seq_at(&p, &last_seq) && kl__each_row(e, &at, load_row, l, &err) == KL_OK;
    kl_snapshot_release(e->o.store, p.snap);
    ok = kl__cache_load_end(l->partition, ok ? p.table : NULL, last_seq);
    if (ok) {
        kl__partition_cache_forget_misses(e->partition_cache, l->table, l->user);
        kl__index_cache_build(l->partition, p.table, 0, true);
    }
    for (size_t i = 0; ok && i < p.table->n_indexes && !e->stopping; i++) {
        if (p.table->indexes[i].state == KL_INDEX_READY) {
            kl__index_cache_build(l->partition, p.table, p.table->indexes[i].id, true);
        }
    }
    kl_table_unref(p.table);
}

static void load_partition(struct load *l, struct kl_table *t) {
    struct kl_engine *e = l->engine;
    const struct kl__partition p = {.engine = e, .table = t, .scope = kl_table_scope(t, l->user, e->user_shards)};
    uint64_t rows, bytes;
    if (!guess_size(&p, &rows, &bytes) || l->missed < rows / LOAD_SHARE) {
        return;
    }
    l->partition = kl__cache_load_begin(e->partition_cache, l->table, l->user, bytes);
    if (l->partition != NULL) {
        load_rows(l, &p);
    } else { /* asking for room costs little: it is done again soon. A load that fails waits twice as long each time */
        kl__partition_cache_forget_misses(e->partition_cache, l->table, l->user);
    }
}

static void run_load(struct kl_task *task) {
    struct load *l = KL_CONTAINER_OF(task, struct load, task);
    struct kl__partition_cache *cache = l->engine->partition_cache;
    struct kl_table *t = l->engine->stopping ? NULL : kl_catalog_table(l->engine->o.catalog, l->table);
    l->partition = t != NULL ? kl__cached_partition_find(cache, t, l->user) : NULL;
    if (t != NULL && l->partition == NULL && !l->is_index) {
        load_partition(l, t);
    } else if (l->partition != NULL && (!l->is_index || kl__index_cache_build(l->partition, t, l->index, false))) {
        kl__partition_cache_forget_misses(cache, id_of(l->table, l->is_index, l->index), l->user);
    }
    kl__cached_partition_release(l->partition);
    kl_table_unref(t);
    free(l);
}

static void note_miss(const struct kl__partition *p, bool is_index, uint32_t index, uint64_t cost) {
    struct kl_engine *e = p->engine;
    struct kl_slice user = p->scope.user;
    uint32_t id = id_of(p->table->id, is_index, index);
    uint64_t missed = p->may_use_cache && cost > 0 ? kl__partition_cache_missed(e->partition_cache, id, user, cost) : 0;
    if (missed == 0) {
        return;
    }
    struct load *l = kl_xmalloc(sizeof(*l) + user.len);
    *l = (struct load){.task.run = run_load,
        .engine = e,
        .table = p->table->id,
        .is_index = is_index,
        .index = index,
        .missed = missed,
        .user = kl_slice(l + 1, user.len)};
    if (user.len > 0) {
        memcpy(l + 1, user.ptr, user.len);
    }
    if (kl_pool_post(e->loading, &l->task) != KL_OK) {
        free(l);
    }
}

void kl__rows_missed(const struct kl__partition *p, uint64_t cost) { note_miss(p, false, 0, cost); }

void kl__index_missed(const struct kl__partition *p, uint32_t index, uint64_t cost) { note_miss(p, true, index, cost); }
