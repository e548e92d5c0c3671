/* Generates system.stats: the metrics of the engine and the store, followed by those that the server supplies through a
 * callback. */
#include "auth/directory.h"
#include "catalog/sequence.h"
#include "kv/counters.h"
#include "storage/jobs/jobs.h"
#include "system/system_internal.h"

#include <stdio.h>

static enum kl_rc stat_row(void *ctx, const char *name, const char *value) {
    struct kl__sys *r = ctx;
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(value));
    return kl__sys_rc(r);
}

struct metric {
    const char *name;
    uint64_t value;
};

static void put_metrics(struct kl__sys *r, const struct metric *f, size_t n) {
    for (size_t i = 0; i < n; i++) {
        char text[24];
        snprintf(text, sizeof(text), "%llu", (unsigned long long)f[i].value);
        (void)stat_row(r, f[i].name, text);
    }
}

static uint64_t mean(const struct kl_histogram_sum *h) { return h->count > 0 ? h->sum / h->count : 0; }

/* Appends the metrics of statements, caches, commits, queues, topics and jobs. */
static void put_engine_metrics(struct kl__sys *r) {
    struct kl_engine_stats s;
    struct kl__job_counts jobs;
    kl_engine_stats(r->engine, &s);
    kl__jobs_count(r->engine->jobs, &jobs);
    const struct metric all[] = {
        {"statements_total", s.statements},
        {"slow_statements_total", s.slow_statements},
        {"queries_given_up_total", s.duck_fallbacks},
        {"write_attempts_abandoned_total", s.abandoned_writes},
        {"plan_cache_size", s.plan_cache_size},
        {"plan_cache_hits", s.plan_cache_hits},
        {"plan_cache_misses", s.plan_cache_misses},
        {"row_cache_bytes", s.row_cache_bytes},
        {"row_cache_hits", s.row_cache_hits},
        {"row_cache_misses", s.row_cache_misses},
        {"resident_partitions", s.resident_partitions},
        {"resident_bytes", s.resident_bytes},
        {"writes_total", s.writes},
        {"commits_total", s.commit_ns.count},
        {"commit_us_mean", mean(&s.commit_ns) / 1000},
        {"batch_commands_mean", mean(&s.commit_commands)},
        {"batch_commands_max", s.batch_commands_max},
        {"query_queue_length", s.query_queue},
        {"background_queue_length", s.background_queue},
        {"stream_rows", s.stream_rows},
        {"stream_bytes", s.stream_bytes},
        {"topic_messages_published", s.topic_published},
        {"topic_messages_consumed", s.topic_consumed},
        {"topic_messages_acknowledged", s.topic_acknowledged},
        {"total_jobs", jobs.total},
        {"jobs_queued", jobs.queued},
        {"jobs_running", jobs.running},
        {"jobs_failed", jobs.failed},
        {"user_shards", r->engine->user_shards},
        {"shared_shards", 1},
        {"writers", r->engine->n_writers},
    };
    put_metrics(r, all, KL_LEN(all));
}

enum kl_rc kl__sys_stats(struct kl__sys *r, struct kl_err *err) {
    struct kl_kv *store = r->engine->options.store;
    (void)stat_row(r, "server_version", KL_VERSION);
    const char *state = "full";
    if (kl_kv_failed(store)) {
        state = "failed"; /* a failed store remains failed until the server is restarted */
    } else if (kl_kv_is_writable(store)) {
        state = "writable";
    }
    (void)stat_row(r, "store_state", state);
    (void)stat_row(r, "cluster_mode", r->engine->cluster != NULL ? "true" : "false");
    struct kl_directory_counts count;
    uint64_t tables = 0, views = 0, indexes = 0;
    KL_TRY(kl_directory_count(r->engine->options.store, &count, err));
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(r->cat, i);
        tables += kl__sys_is_user_defined(t) && t->type != KL_TABLE_VIEW && !kl_table_is_sequence(t);
        views += t->type == KL_TABLE_VIEW;
        indexes += t->n_indexes;
    }
    const struct metric all[] = {
        {"total_users", count.users},
        {"total_namespaces", kl_cat_n_namespaces(r->cat)},
        {"total_tables", tables},
        {"total_views", views},
        {"total_indexes", indexes},
        {"total_storages", kl_cat_n_storages(r->cat)},
        {"schema_cache_size", kl_cat_n_tables(r->cat)},
        {"schema_cache_total_entries", kl_cat_n_tables(r->cat)},
        {"schema_registry_size", kl_cat_n_tables(r->cat)},
        {"catalog_version", kl_cat_version(r->cat)},
    };
    put_metrics(r, all, KL_LEN(all));
    return kl__sys_runtime_metrics(r);
}

enum kl_rc kl__sys_runtime_metrics(struct kl__sys *r) {
    const struct kl_server_info *facts = &r->engine->options.server_info;
    put_engine_metrics(r);
    struct kl_kv_stats store;
    kl_kv_stats(r->engine->options.store, &store);
    const struct metric all[] = {
        {"store_disk_bytes", store.disk_bytes},
        {"store_memtable_bytes", store.memtable_bytes},
        {"store_cache_bytes", store.cache_bytes},
        {"store_keys_visited_total", kl_kv_keys_visited(r->engine->options.store)},
        {"disk_total_bytes", store.disk_total_bytes},
        {"disk_free_bytes", store.disk_free_bytes},
    };
    put_metrics(r, all, KL_LEN(all));
    return facts->stats != NULL ? facts->stats(facts->ctx, stat_row, r) : kl__sys_rc(r);
}
