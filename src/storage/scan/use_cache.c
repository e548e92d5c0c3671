/* Connects statements to the partition cache (cache/cache.h). Maps a statement's snapshot to the _seq up to which it
 * sees cached changes (its stamp), and accumulates the cost of uncached reads. When that cost is high enough, it posts
 * a task for load_cache.c.
 *
 * The stamp is read from the snapshot itself, and the cache receives each change before the store does
 * (cache/cache_changes.c). A partition that is looked up after the snapshot was taken therefore has every change up to
 * the stamp, and the reader ignores the later ones. */
#include "kv/recent.h"
#include "storage/scan/load_cache.h"
#include "storage/writer/feed.h"

#include <stdlib.h>

/* ---- reading ---- */

/* Gets a _seq that separates the rows of the snapshot from later ones. Returns false if it cannot be read. */
static bool read_last_seq(const struct kl__partition *p, int64_t *ret) {
    const struct kl_engine *e = p->engine;
    struct kl_err err;
    if (p->scope.shard == KL_SHARD_SHARED && !kl__owns_global_data(e)) {
        struct kl__feed_position at = {0};
        bool found = kl__feed_position_at(e, p->snap, &at, &err) == KL_OK;
        *ret = at.seq;
        return found;
    }
    if (e->cluster != NULL || e->options.follows) {
        return kl_commit_log_applied_seq(e->options.store, p->snap, ret, &err) == KL_OK;
    }

    /* The writer's state record covers the commits of this run, and replication.last_seq those of earlier runs. */
    uint16_t writer = (uint16_t)(p->scope.shard % KL_MAX(e->n_writers, 1u));
    bool found = kl_commit_log_last_seq(e->options.store, p->snap, writer, ret, &err) == KL_OK;
    *ret = KL_MAX(*ret, (int64_t)e->replication.last_seq);
    return found;
}

/* A join or a policy opens several SHARED tables at one snapshot, and many live queries run after one commit. */
bool kl__last_seq_at(const struct kl__partition *p, int64_t *ret) {
    struct kl_kv *store = p->engine->options.store;
    bool is_cacheable = p->snap != NULL && p->scope.shard == KL_SHARD_SHARED;
    if (is_cacheable && (*ret = kl_snapshot_shared_seq(store, p->snap)) != 0) {
        return true;
    }
    bool is_read = read_last_seq(p, ret);
    if (is_read && is_cacheable) {
        kl_snapshot_cache_shared_seq(store, p->snap, *ret);
    }
    return is_read;
}

int64_t kl__cached_stamp(const struct kl__partition *p, const struct kl__cached_partition *cached) {
    int64_t last_seq;
    if (cached == NULL || !p->may_use_cache || p->snap == NULL || !kl__last_seq_at(p, &last_seq)) {
        return 0;
    }
    return kl__cached_partition_stamp(cached, last_seq);
}

struct kl__cached_partition *kl__cached_at(const struct kl__partition *p, int64_t *ret_stamp) {
    struct kl__cached_partition *cached =
        p->may_use_cache ? kl__cached_partition_find(p->engine->cache.partitions, p->table, p->scope.user) : NULL;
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

/* ---- cache misses ---- */

/* Adds the cost of an uncached read to the total for the partition or index, and posts a load task if the total has
 * reached a threshold. */
static void record_miss(const struct kl__partition *p, bool is_index, uint32_t index, uint64_t cost) {
    struct kl_engine *e = p->engine;
    struct kl_slice user = p->scope.user;
    uint32_t id = kl__missed_id(p->table->id, is_index, index);
    uint64_t missed =
        p->may_use_cache && cost > 0 ? kl__partition_cache_missed(e->cache.partitions, id, user, cost) : 0;
    if (missed == 0) {
        return;
    }

    /* The task outlives the statement, so it has its own copy of the user, and only the id of the table. */
    struct kl__load *l = kl_xmalloc(sizeof(*l) + user.len);
    *l = (struct kl__load){.task.run = e->cache.load,
        .engine = e,
        .table = p->table->id,
        .is_index = is_index,
        .index = index,
        .miss_cost = missed,
        .user = kl_slice(l + 1, user.len)};
    if (user.len > 0) {
        memcpy(l + 1, user.ptr, user.len);
    }
    if (kl_pool_post(e->cache.loader, &l->task) != KL_OK) {
        free(l);
    }
}

void kl__rows_missed(const struct kl__partition *p, uint64_t cost) { record_miss(p, false, 0, cost); }

void kl__index_missed(const struct kl__partition *p, uint32_t index, uint64_t cost) {
    record_miss(p, true, index, cost);
}
