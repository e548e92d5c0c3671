/* The engine's query pool, and its threads for index builds and for the partition cache. Also manages the private state
 * of each event loop and query thread. */
#include "storage/writer/pool.h"
#include "raft/read_queue.h"
#include "sql/plan/plan.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/read_barrier.h"

#include <stdlib.h>

/* ---- query thread state ---- */

struct kl__worker *kl__worker_new(struct kl_engine *e) {
    struct kl__worker *w = kl_xcalloc(1, sizeof(*w));
    w->engine = e;
    w->cache = kl_plan_cache_new(e->options.plan_cache_entries);
    kl_arena_init(&w->scratch, (size_t)1 << 30);
    return w;
}

void kl__worker_begin(struct kl__worker *w, struct kl_charge *charge) { w->scratch.charge = charge; }

void kl__worker_end(struct kl__worker *w) {
    kl_arena_reset(&w->scratch);
    w->scratch.charge = NULL;
}

void kl__worker_free(struct kl__worker *w) {
    if (w == NULL) {
        return;
    }
    kl_plan_cache_free(w->cache);
    kl_arena_deinit(&w->scratch);
    free(w);
}

/* ---- the pools ---- */

static void *worker_init(unsigned index, void *ctx) {
    (void)index;
    return kl__worker_new(ctx);
}

static void worker_deinit(void *state) { kl__worker_free(state); }

/* Query threads run at a lower priority, so that a long query does not delay the event loops or the writer threads. */
#define QUERY_LOWERED 5

void kl__pools_start(struct kl_engine *e) {
    e->duck_pool = kl__duckdb_pool_new(e);
    unsigned threads = e->options.query_threads > 0 ? e->options.query_threads : kl_cpu_count();
    struct kl_pool_options query = {.name = "query",
        .threads = threads,
        .spare = KL__POOL_SPARE,
        .share = threads,
        .nice = QUERY_LOWERED,
        .capacity = KL__POOL_BOX,
        .thread_init = worker_init,
        .thread_deinit = worker_deinit,
        .ctx = e};
    e->pool = kl_pool_new(&query);
    struct kl_pool_options building = {.name = "indexes", .threads = 1, .capacity = KL__POOL_BOX};
    e->indexes.builder = kl_pool_new(&building);
    struct kl_pool_options loading = {.name = "cache", .threads = 1, .capacity = KL__POOL_BOX};
    e->cache.loader = kl_pool_new(&loading);
}

enum kl_rc kl_engine_pool_post(struct kl_engine *e, struct kl_task *t) {
    return e->stopping ? KL_E_SHUTTING_DOWN : kl_pool_post(e->pool, t);
}

void kl_engine_pool_post_for(struct kl_engine *e, struct kl_fair_task *t, struct kl_slice user) {
    t->owner = kl_slice_hash(user);
    kl_pool_post_fair_always(e->pool, t);
}

/* ---- event loop state ---- */

static void remove_loop(struct kl_engine_loop *l) {
    struct kl_engine *e = l->engine;
    pthread_mutex_lock(&e->activity.loops_lock);
    struct kl_engine_loop **at = &e->activity.loops;
    while (*at != NULL && *at != l) {
        at = &(*at)->next;
    }
    if (*at != NULL) {
        *at = l->next;
    }
    pthread_mutex_unlock(&e->activity.loops_lock);
}

struct kl_engine_loop *kl_engine_loop_new(struct kl_engine *e, struct kl_loop *loop) {
    struct kl_engine_loop *l = kl_xcalloc(1, sizeof(*l));
    l->engine = e;
    l->loop = loop;
    l->reads = kl_read_queue_new(loop);
    l->cache = kl_plan_cache_new(e->options.plan_cache_entries);
    kl_arena_init(&l->scratch, (size_t)64 << 20);
    l->rows = kl__row_cache_new(e->options.row_cache_bytes / KL_MAX(1u, kl_cpu_count()));
    pthread_mutex_lock(&e->activity.loops_lock);
    l->next = e->activity.loops;
    e->activity.loops = l;
    pthread_mutex_unlock(&e->activity.loops_lock);
    return l;
}

void kl_engine_loop_free(struct kl_engine_loop *l) {
    if (l != NULL) {
        remove_loop(l);
        kl_read_queue_free(l->reads);
        kl_plan_cache_free(l->cache);
        kl_arena_deinit(&l->scratch);
        kl__row_cache_free(l->rows);
        kl_cat_release(l->cat);
        free(l);
    }
}

void kl_engine_read_barrier(struct kl_engine_loop *l, struct kl_task *t, bool for_leader, bool *ret_ok) {
    kl_read_queue_add(l->reads, l->engine->cluster, t, for_leader, ret_ok);
}

/* ---- accessors ---- */

unsigned kl_engine_writers(struct kl_engine *e) { return e->n_writers; }
unsigned kl_engine_writer_of(struct kl_engine *e, uint16_t shard) { return shard % e->n_writers; }
struct kl_catalog *kl_engine_catalog(struct kl_engine *e) {
    return e->options.catalog;
}
struct kl_kv *kl_engine_store(struct kl_engine *e) {
    return e->options.store;
}
struct kl_snowflake *kl_engine_ids(struct kl_engine *e) {
    return e->options.ids;
}
unsigned kl_engine_user_shards(struct kl_engine *e) { return e->user_shards; }
const struct kl_file_column_rules *kl_engine_file_rules(const struct kl_engine *e) { return &e->options.files; }
size_t kl_engine_writer_queue(struct kl_engine *e, unsigned writer) {
    return kl_mailbox_count(&e->writers[writer].box);
}
