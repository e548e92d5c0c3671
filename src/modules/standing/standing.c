/* Startup, shutdown and background maintenance of standing queries. Maintenance runs the backfills that no statement
 * waits for, updates records to match the in-memory state, and removes the entries of dropped queries. It runs on the
 * index build thread, one query at a time. */
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "sql/lex/redact_error.h"
#include "storage/scan/scan.h"
#include "storage/writer/pool.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/standing_ops.h"

#include <stdlib.h>

/* ---- background maintenance ---- */

static bool needs_record_update(const struct kl__standing_query *q) {
    return q->topic == NULL || q->is_behind || q->needs_restart ||
           (q->is_current && (q->stamp != q->definition.stamp || q->has_failed != q->definition.has_failed));
}

/* Updates the stored record of each query that needs it, and backfills each query whose topic lacks its complete
 * result. */
static void maintain_queries(struct kl__standing *s) {
    const struct kl_deadline until = {.cancelled = &s->engine->stopping};
    struct kl__standing_list list = {0};
    const struct kl_map_entry *en;
    pthread_rwlock_rdlock(&s->lock);
    for (size_t it = 0; (en = kl_map_next(&s->by_id, &it)) != NULL;) {
        struct kl__standing_query *q = en->value;
        if (!q->is_current || needs_record_update(q)) {
            kl__standing_list_add(&list, q);
        }
    }
    pthread_rwlock_unlock(&s->lock);
    for (size_t i = 0; i < list.n && !s->engine->stopping && !s->engine->follows; i++) {
        struct kl__standing_query *q = list.at[i];
        struct kl_err err = {0};
        bool is_moving =
            q->definition.user.len > 0 && !kl__serves_shard(s->engine, kl_placement(KL_CF_DEAD, q->key).shard);
        if (q->is_removed || q->n_backfills > 0 || is_moving) {
            s->has_work = true;
        } else if (q->definition.user.len == 0 && !kl__owns_global_data(s->engine)) {
            if (q->is_behind || q->needs_restart) {
                kl__standing_request_restart(s->engine, q);
            }
        } else if (needs_record_update(q)) {
            kl__standing_store(s->engine, q);
        } else if (!q->is_current && kl__standing_backfill_query(s->engine, q, &until, &err) != KL_OK &&
                   err.rc != KL_E_CANCELLED && !atomic_exchange(&q->has_logged_failure, true)) {
            kl_sql_redact_error(&err);
            kl_log_warn(KL__STANDING_TARGET,
                "the backfill of a standing query of topic \"%s\" failed and will be retried: %s",
                q->topic->qualified.ptr, err.msg);
        }
    }
    kl__standing_list_clear(&list);
    free(list.at);
}

static enum kl_rc clean_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    return kl__owns_shard(ctx, scope->shard) ? kl__standing_clean(ctx, scope, err) : KL_OK;
}

/* Removes the stored result entries of dropped queries from the scopes (users' or shared data) that are marked for
 * cleanup. After a failure, marks all scopes so that the next run retries. */
static void clean_scopes(struct kl__standing *s) {
    struct kl_engine *e = s->engine;
    const struct kl_map_entry *en;
    struct kl_err err;
    pthread_rwlock_wrlock(&s->lock);
    struct kl_map users = s->needs_cleanup;
    bool all = s->all_need_cleanup;
    s->needs_cleanup = (struct kl_map){0};
    s->all_need_cleanup = false;
    pthread_rwlock_unlock(&s->lock);
    /* Cleanup starts from the scopes of definitions, where each drop leaves a record. */
    enum kl_rc rc = all ? kl__standing_each_scope(e, NULL, false, clean_scope, e, &err) : KL_OK;
    for (size_t it = 0; !all && rc == KL_OK && (en = kl_map_next(&users, &it)) != NULL;) {
        const struct kl_scope scope = kl__standing_scope(e, kl_slice(en->key, en->key_len));
        rc = clean_scope(e, &scope, &err);
    }
    kl_map_deinit(&users);
    if (rc != KL_OK) {
        pthread_rwlock_wrlock(&s->lock);
        s->has_work = s->all_need_cleanup = true;
        pthread_rwlock_unlock(&s->lock);
    }
}

static void run_maintenance(struct kl_task *t) {
    struct kl__standing *s = KL_CONTAINER_OF(t, struct kl__standing, maintenance);
    s->has_work = false;
    maintain_queries(s);
    kl__standing_markers_delete(s);
    clean_scopes(s);
    s->maintenance_active = false;
}

void kl__standing_schedule_maintenance(struct kl_engine *e) {
    struct kl__standing *s = e->modules->standing;
    if (s->has_work && !atomic_exchange(&s->maintenance_active, true) &&
        kl_pool_post(e->indexes.builder, &s->maintenance) != KL_OK) {
        s->maintenance_active = false;
    }
}

/* ---- on a follower ---- */

void kl__standing_apply_replicated(
    struct kl_engine *e, const struct kl_scope *scope, const struct kl_op *op, struct kl_map *keys) {
    struct kl_reader r;
    kl_reader_init(&r, op->key);
    uint8_t kind = kl_read_u8(&r);
    if (kind == KL__STANDING_DEFINITION && op->kind != KL_OP_RANGE && op->key.len <= KL_PK_MAX) {
        struct kl_key key;
        kl_key_pk(&key, scope, KL_QUERIES_ID, op->key);
        kl_map_put(keys, kl_key_view(&key), e);
    } else if (kind == KL__STANDING_MARKER && op->kind != KL_OP_RANGE && op->key.len <= KL_PK_MAX) {
        struct kl_key key;
        kl_key_pk(&key, scope, KL_QUERIES_ID, op->key);
        pthread_rwlock_wrlock(&e->modules->standing->lock);
        if (op->kind == KL_OP_PUT) {
            /* A follower remembers the marker of a transaction whose matching was deferred. If this node becomes the
             * leader before the marker is deleted, it must recover that matching. */
            kl_map_put(&e->modules->standing->abandoned, kl_key_view(&key), e);
        } else {
            kl_map_del(&e->modules->standing->abandoned, kl_key_view(&key));
        }
        pthread_rwlock_unlock(&e->modules->standing->lock);
    } else if (kind == KL__STANDING_TIMER && op->kind == KL_OP_PUT) {
        const struct kl_scope own = kl__standing_scope(e, scope->user);
        int64_t due_us = (int64_t)kl_read_be64(&r);
        kl__standing_alarm_add_timer(e->modules->standing, &own, due_us);
    }
}

/* ---- startup and shutdown ---- */

static void refresh_queries(struct kl_engine *e, struct kl_cat *draft) {
    if (kl__standing_refresh(e->modules->standing, draft) && draft == NULL) {
        kl__timer_run_now(e, kl__standing_schedule_maintenance);
    }
}

const struct kl__standing_ops kl__standing_commit_ops = {kl__standing_wants, kl__standing_feeds,
    kl__standing_end_command, kl__standing_match, kl__standing_end_commit, refresh_queries, kl__standing_tick};

enum kl_rc kl__standing_start(struct kl_engine *e, struct kl_err *err) {
    struct kl__standing *s = kl_xcalloc(1, sizeof(*s));
    s->engine = e;
    s->alarms = kl_xcalloc(e->n_shards, sizeof(*s->alarms));
    /* Allocate one element per shard, which is enough because there are never more writer threads than shards. */
    s->writers = kl_xcalloc(e->n_shards, sizeof(*s->writers));
    s->maintenance.run = run_maintenance;
    s->plans = kl_plan_cache_new(0);
    s->has_work = s->all_need_cleanup = true;
    pthread_rwlock_init(&s->lock, NULL);
    e->modules->standing = s;
    KL_TRY(kl__standing_load(e, err));
    KL_TRY(kl__standing_markers_load(e, err));
    return kl__standing_timers_load(e, err);
}

void kl__standing_free(struct kl_engine *e) {
    struct kl__standing *s = e->modules->standing;
    if (s == NULL) {
        return;
    }
    for (unsigned i = 0; i < e->n_shards; i++) {
        for (size_t k = 0; k < s->alarms[i].n; k++) {
            kl__standing_alarm_free(s->alarms[i].heap[k]);
        }
        free(s->alarms[i].heap);
        free(s->writers[i].ends);
        kl_map_deinit(&s->writers[i].backlogs);
        kl_map_deinit(&s->alarms[i].by_user);
    }
    kl__standing_registry_deinit(s);
    pthread_rwlock_destroy(&s->lock);
    free(s->writers);
    free(s->alarms);
    free(s);
}
