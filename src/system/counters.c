/* Implements kl_engine_stats, which combines the engine-wide counters with those of each event loop and writer thread.
 * The per-thread counters need no lock and share no cache line: only the owning thread updates a counter, and readers
 * compute the sum. */
#include "modules/encryption/encryption.h"
#include "sql/plan/plan.h"
#include "storage/index/vector.h"
#include "storage/jobs/jobs.h"
#include "storage/scan/tiers.h"
#include "storage/writer/pool.h"
#include "system/system.h"
#include "topic_log/topic_log.h"

/* Adds the counters of all event loops to *ret. */
static void add_loops(struct kl_engine *e, struct kl_engine_stats *ret) {
    pthread_mutex_lock(&e->activity.loops_lock);
    for (const struct kl_engine_loop *l = e->activity.loops; l != NULL; l = l->next) {
        struct kl__row_cache_stats rows;
        struct kl_plan_cache_stats plans;
        kl__row_cache_stats(l->rows, &rows);
        kl_plan_cache_stats(l->cache, &plans);
        ret->row_cache_bytes += rows.bytes;
        ret->row_cache_hits += rows.hits;
        ret->row_cache_misses += rows.misses;
        ret->plan_cache_hits += plans.hits;
        ret->plan_cache_misses += plans.misses;
        ret->abandoned_writes += l->abandoned_writes;
    }
    pthread_mutex_unlock(&e->activity.loops_lock);
}

void kl_engine_stats(struct kl_engine *e, struct kl_engine_stats *ret) {
    struct kl_topic_log_counts topics = kl_topic_log_counts(e->topics);
    struct kl__job_counts jobs;
    kl__jobs_count(e->jobs, &jobs);
    *ret = (struct kl_engine_stats){
        .statements = e->stats.statements,
        .slow_statements = e->stats.slow,
        .duck_fallbacks = e->stats.duck_fallbacks,
        .writes = e->stats.writes,
        .batch_commands_max = e->stats.batch_max,
        .plan_cache_size = e->stats.plans,
        .stream_rows = e->streams.rows,
        .stream_bytes = e->streams.bytes,
        .query_queue = kl_pool_queued(e->pool),
        .background_queue = kl_pool_queued(e->background.thread),
        .topic_published = topics.published,
        .topic_consumed = topics.consumed,
        .topic_acknowledged = topics.acknowledged,
        .jobs_failed = jobs.failed,
        .last_backup_s = (uint64_t)jobs.last_backup_us / 1000000,
        .failing_schedules = e->stats.failing_schedules,
    };
    struct kl__encryption_status encryption;
    ret->encrypting = kl__encryption_status(e, &encryption, &(struct kl_err){0}) != KL_OK || encryption.is_incomplete;
    struct kl_parquet_stats cold;
    kl_parquet_stats(e->archive.cold->files, &cold);
    ret->cold_cache_bytes = cold.cache_bytes;
    ret->vector_bytes = kl__vectors_bytes(e->indexes.vectors);
    kl__partition_cache_stats(e->cache.partitions, &ret->resident_partitions, &ret->resident_bytes);
    add_loops(e, ret);
    kl_histogram_add(&e->stats.flush_ns, &ret->flush_ns);
    for (unsigned i = 0; i < e->n_writers; i++) {
        kl_histogram_add(&e->stats.commit_counts[i].ns, &ret->commit_ns);
        kl_histogram_add(&e->stats.commit_counts[i].commands, &ret->commit_commands);
    }
}
