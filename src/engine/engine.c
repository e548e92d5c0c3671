/* Starts, stops and frees the engine and its components. */
#include "engine/engine.h"
#include "admin/state.h"
#include "base/budget_trusted.h"
#include "cluster/replica/follow.h"
#include "cluster/replica/state.h"
#include "cluster/sharding/sharding.h"
#include "engine/account_rows.h"
#include "engine/modules.h"
#include "engine/verify_backup.h"
#include "modules/state.h"
#include "os/memory_limit.h"
#include "storage/jobs/jobs.h"
#include "storage/jobs/running.h"
#include "storage/rpc/peer_requests.h"
#include "storage/scan/load_cache.h"
#include "storage/scan/tiers.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/due/due.h"
#include "storage/writer/erased.h"
#include "storage/writer/pool.h"
#include "storage/writer/relay.h"
#include "storage/writer/sequence.h"
#include "storage/writer/stream/rows.h"
#include "storage/writer/timers.h"
#include "system/state.h"
#include "txn/dml/allowance.h"
#include "txn/group_locks.h"
#include "txn/key_usage.h"
#include "txn/open.h"
#include "txn/state.h"

#include <stdlib.h>

/* ---- start ---- */

enum kl_rc kl_engine_init_store(struct kl_kv *s, unsigned user_shards, bool follows, struct kl_err *err) {
    static const struct kl_position zero_position = {0};
    kl_auto_batch *batch = kl_batch_new(s);
    KL_TRY(kl_catalog_init_store(batch, user_shards, err));
    /* Only a new store is given an applied Raft log position, because the existing store of a standalone server must
     * not be mistaken for that of a follower. */
    bool is_new = kl_batch_count(batch) > 0;
    KL_TRY(kl_auth_init_store(batch, err));

    struct kl_commit_log *log = kl_commit_log_new(s, true);
    struct kl_commit first = {.shard = KL_SHARD_META, .batch = batch};
    enum kl_rc rc = kl_commit_log_recover(log, KL_SHARD_META, &first.last_seq, err);
    if (rc == KL_OK && kl_batch_count(batch) > 0) {
        rc = follows && is_new ? kl_commit_log_apply(log, &zero_position, &first, 1, err)
                               : kl_commit_log_commit(log, &first, 1, err);
    }
    kl_commit_log_free(log);
    return rc;
}

/* Creates the shards and recovers the highest _seq of each, so that new ids are larger. */
static enum kl_rc create_shards(struct kl_engine *e, struct kl_err *err) {
    e->n_shards = KL_SHARD_USER0 + e->user_shards;
    e->shards = kl_xcalloc(e->n_shards, sizeof(*e->shards));
    for (unsigned i = 0; i < e->n_shards; i++) {
        struct kl__shard *s = &e->shards[i];
        s->id = (uint16_t)i;
        s->batch = kl_batch_new(e->options.store);
        KL_TRY(kl_commit_log_recover(e->log, s->id, &s->last_seq, err));
        kl_snowflake_observe(e->options.ids, s->last_seq);
        e->replication.last_seq = KL_MAX(e->replication.last_seq, s->last_seq);
    }
    for (unsigned i = 0; i < e->n_shards; i++) {
        e->shards[i].last_seq = e->replication.last_seq; /* shards share state records (commit/writers.h) */
        e->shards[i].streams = kl__streams_new(e, (uint16_t)i);
    }
    return KL_OK;
}

/* Starts the components that need the store, in dependency order. */
static enum kl_rc start_components(struct kl_engine *e, struct kl_err *err) {
    KL_TRY(kl__kinds_verify(e, err));
    KL_TRY(kl__cold_start(e, err));
    KL_TRY(create_shards(e, err));
    KL_TRY(kl__shard_map_load(e, err));
    e->first_id = kl_snowflake_next(e->options.ids);
    KL__EACH_MODULE (m, e, start) {
        KL_TRY(m->start(e, err));
    }
    KL_TRY(kl__writers_start(e, err));
    if (!e->follows) {
        return kl__resume_leader_work(e, err);
    }
    return kl__jobs_start(e->jobs, false, err);
}

enum kl_rc kl_engine_start(const struct kl_engine_options *o, struct kl_engine **ret, struct kl_err *err) {
    struct kl_engine *e = kl_xcalloc(1, sizeof(*e));
    e->txn = kl_xcalloc(1, sizeof(*e->txn));
    e->modules = kl_xcalloc(1, sizeof(*e->modules));
    e->modules->account_rows = &kl__account_row_ops;
    e->system = kl_xcalloc(1, sizeof(*e->system));
    e->admin = kl_xcalloc(1, sizeof(*e->admin));
    e->replica = kl_xcalloc(1, sizeof(*e->replica));
    e->options = *o;
    e->registry = kl__all_modules;
    e->follows = o->follows;
    e->options.plan_cache_entries = o->plan_cache_entries > 0 ? o->plan_cache_entries : 1000;
    e->options.deleted_retention_hours = o->deleted_retention_hours > 0 ? o->deleted_retention_hours : 168;
    e->user_shards = kl_catalog_user_shards(o->catalog);
    e->cache.partitions = kl__partition_cache_new(o->resident_bytes);
    e->cache.load = kl__load_cache;
    e->cache.key_stamps = kl_xcalloc(1, sizeof(*e->cache.key_stamps));
    e->log = kl_commit_log_new(o->store, o->sync);
    pthread_mutex_init(&e->pause.lock, NULL);
    pthread_mutex_init(&e->watches.lock, NULL);
    pthread_cond_init(&e->pause.cond, NULL);
    pthread_mutex_init(&e->table_log.lock, NULL);
    pthread_mutex_init(&e->activity.loops_lock, NULL);
    e->jobs = kl__jobs_new(e);
    e->erased = kl__erased_new();
    e->channels = kl__channels_new();
    e->counters = kl__counters_new();
    e->txn->meters = kl__meters_new();
    e->activity.txns = kl__running_list_new();
    e->activity.queries = kl__running_list_new();
    e->activity.connections = kl__connections_new();
    e->locks = kl__locks_new(o->row_lock_idle_ms);
    e->txn->open = kl__open_list_new();
    e->txn->group_locks = kl__group_locks_new(e);
    e->txn->long_writes = kl_budget_new_trusted((size_t)kl_memory_for_writes(kl_process_memory_limit()));
    e->txn->key_usage = kl__key_usage_new();
    kl_kv_poll_disk(o->store); /* reserves disk space that the next startup may need */
    kl__pools_start(e);
    kl__timers_init(e);
    kl__modules_init(e);
    enum kl_rc rc = start_components(e, err);
    if (rc != KL_OK) {
        kl_engine_stop(e);
        kl_engine_free(e);
        return rc;
    }
    *ret = e;
    return KL_OK;
}

struct kl_connectors *kl_engine_connectors(const struct kl_engine *e) {
    return e->connectors;
}

enum kl_rc kl_engine_verify_backup(
    const char *path, const struct kl_offline_keyring *keyring, const struct kl_backup_report *to, struct kl_err *err) {
    return kl__verify_backup(&kl__all_modules, path, keyring, to, err);
}

enum kl_rc kl_engine_check(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err) {
    return kl__check_directory(o, &kl__all_modules, report, err);
}

/* ---- stop ---- */

void kl_engine_stop(struct kl_engine *e) {
    e->stopping = true;
    kl__jobs_stop(e->jobs); /* jobs and timers wait for writer threads, so they stop first */
    KL__EACH_MODULE (m, e, stop_producers) {
        m->stop_producers(e);
    }
    kl__timers_stop(e);
    kl_pool_stop(e->indexes.builder);
    kl_pool_stop(e->pool);
    kl_pool_stop(e->cache.loader);
    for (size_t i = e->registry.n; i-- > 0;) {
        if (e->registry.modules[i]->stop != NULL) {
            e->registry.modules[i]->stop(e);
        }
    }

    if (e->cluster != NULL) {
        kl__peer_pools_stop(e->replication.peer_pools);
        kl__relay_in_stop(e->replication.relay_in);
        kl__relay_drain(e);
        /* back up the remaining commits while the other nodes are still reachable; the next leader backs up later
         * ones */
        KL__EACH_MODULE (m, e, flush) {
            m->flush(e);
        }
        kl_raft_stop(e->cluster);
    }
    kl__writers_stop(e);
    if (e->cluster == NULL) {
        KL__EACH_MODULE (m, e, flush) {
            m->flush(e);
        }
    }
}

void kl_engine_free(struct kl_engine *e) {
    if (e == NULL) {
        return;
    }
    kl__writers_free(e);
    kl_raft_free(e->cluster);
    kl__peer_pools_free(e->replication.peer_pools);
    kl__relay_in_free(e->replication.relay_in);
    kl__relay_out_free(e->replication.relay_out);
    kl__open_list_free(e->txn->open);
    kl__group_locks_free(e->txn->group_locks);

    /* The modules are freed after the cluster and the open transactions, which use them. */
    for (size_t i = e->registry.n; i-- > 0;) {
        if (e->registry.modules[i]->deinit != NULL) {
            e->registry.modules[i]->deinit(e);
        }
    }

    for (unsigned i = 0; e->shards != NULL && i < e->n_shards; i++) {
        kl_batch_free(e->shards[i].batch);
        free(e->shards[i].max_keys);
        kl__flushing_free(&e->shards[i]);
        kl__streams_free(e->shards[i].streams);
    }
    for (size_t i = 0; i < e->table_log.n; i++) {
        kl_table_unref(e->table_log.changes[i].table);
    }
    kl__timers_free(e);
    kl_pool_free(e->indexes.builder);
    kl_pool_free(e->pool);
    kl__duckdb_pool_free(e->duck_pool);
    kl_pool_free(e->cache.loader);
    kl__due_free(e);
    kl_commit_log_free(e->log);
    kl__partition_cache_free(e->cache.partitions);
    kl__cold_free(e);
    kl__locks_free(e->locks);
    free(e->cache.key_stamps);
    free(e->table_log.changes);
    free(e->shards);
    free(e->stats.commit_counts);
    pthread_mutex_destroy(&e->pause.lock);
    pthread_mutex_destroy(&e->watches.lock);
    pthread_cond_destroy(&e->pause.cond);
    pthread_mutex_destroy(&e->table_log.lock);
    pthread_mutex_destroy(&e->activity.loops_lock);
    kl__jobs_free(e->jobs);
    kl__erased_free(e->erased);
    kl__channels_free(e->channels);
    kl__counters_free(e->counters);
    kl__meters_free(e->txn->meters);
    kl__running_list_free(e->activity.txns);
    kl__running_list_free(e->activity.queries);
    kl__connections_free(e->activity.connections);
    kl_budget_free(e->txn->long_writes);
    kl__key_usage_free(e->txn->key_usage);
    kl__shard_map_free(e);
    free(e->txn);
    free(e->modules);
    free(e->system);
    free(e->admin);
    free(e->replica);
    free(e);
}
