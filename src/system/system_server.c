/* Generates the system tables that describe the running server, such as its users, subscriptions, audit log, jobs,
 * transactions, settings and log file. Also dispatches to the files that generate related tables. */
#include "auth/agent.h"
#include "catalog/system_ids.h"
#include "catalog/tag_map.h"
#include "modules/agents/call_log.h"
#include "modules/users/audit.h"
#include "sql/lex/lex.h"
#include "storage/jobs/jobs.h"
#include "storage/jobs/running.h"
#include "storage/writer/locks/locks.h"
#include "system/allow_log.h"
#include "system/statements.h"
#include "system/system_internal.h"

#include <stdio.h>

/* ---- users ---- */

/* Appends the row of system.users for one account, with its password hash masked. */
static enum kl_rc user_row(struct kl__sys *r, const struct kl_user *u) {
    static const char *const types[] = {[KL_AUTH_PASSWORD] = "password",
        [KL_AUTH_OAUTH] = "oauth",
        [KL_AUTH_INTERNAL] = "internal",
        [KL_AUTH_ANONYMOUS] = "anonymous"};
    kl__sys_copy(r, KL_T_TEXT, u->id);
    kl__sys_text(r, u->password_hash.len > 0 ? "***" : "");
    kl__sys_text(r, kl_role_name(u->role));
    kl__sys_optional(r, KL_T_TEXT, u->email);
    kl__sys_text(r, u->auth_type < KL_LEN(types) && types[u->auth_type] != NULL ? types[u->auth_type] : "password");
    kl__sys_optional(r, KL_T_JSON, u->auth_data);
    kl__sys_text(r, u->storage_id.len > 0 ? "region" : "table");
    kl__sys_optional(r, KL_T_TEXT, u->storage_id);
    kl__sys_i32(r, 0);  /* failed_login_attempts: accounts are never locked */
    kl__sys_time(r, 0); /* locked_until is always NULL, because failed logins are throttled and never lock an account */
    kl__sys_time(r, u->last_login_us);
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, u->created_us));
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, u->updated_us));
    kl__sys_time(r, u->last_login_us);
    kl__sys_time(r, u->deleted_us);
    kl__sys_optional(r, KL_T_TEXT, u->acts_for);
    kl__sys_bool(r, u->create_role);
    kl__sys_text(r, kl_all_users_name(u->all_users));
    kl__sys_i32(r, kl_shard_of_user(u->id, r->engine->user_shards) - KL_SHARD_USER0);
    const struct kl_tag_placement *placement = kl_tag_map_match(kl_tag_map(), u->id);
    kl__sys_text(r, placement != NULL ? placement->tag : NULL);
    kl__sys_bool(r, u->is_suspended);
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_user(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_user user;
    KL_TRY(kl_user_decode(kl_slice_from(key, 1), value, &user, err));
    return user_row(r, &user);
}

/* ---- activity ---- */

static enum kl_rc live_row(void *ctx, const struct kl_val *vals) {
    struct kl__sys *r = ctx;
    int user = kl_table_col(kl_cat_table_by_id(r->cat, KL_SYS_LIVE), KL_S("user_id"));
    if (!kl__sys_users_has(&r->users, kl_val_slice(&vals[user]))) {
        return KL_OK;
    }
    for (size_t i = 0; i < r->width; i++) {
        struct kl_val copy = kl_val_null(KL_T_TEXT);
        r->failed = r->failed || !kl_val_dup(r->arena, &vals[i], &copy);
        kl__sys_put(r, copy);
    }
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_audit_entry(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__audit_entry entry, *e = &entry;
    char id[KL__AUDIT_ID_BYTES];
    KL_TRY(kl__audit_decode(key, value, e, err));
    kl__sys_copy(r, KL_T_TEXT, kl__audit_id(e, id));
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, e->us));
    kl__sys_copy(r, KL_T_TEXT, e->actor);
    kl__sys_copy(r, KL_T_TEXT, e->action);
    kl__sys_copy(r, KL_T_TEXT, e->target);
    kl__sys_optional(r, KL_T_TEXT, e->details);
    kl__sys_optional(r, KL_T_TEXT, e->ip);
    kl__sys_optional(r, KL_T_TEXT, e->subject);
    return kl__sys_rc(r);
}

static uint32_t node_id(const struct kl_engine *e) {
    return e->options.server_info.node_id != 0 ? e->options.server_info.node_id : 1;
}

static void put_progress(struct kl__sys *r, int percent) {
    if (percent >= 0) {
        kl__sys_i16(r, (int16_t)percent);
    } else {
        kl__sys_null(r, KL_T_SMALLINT);
    }
}

/* Appends the row of system.jobs for one job. */
static enum kl_rc job_row(void *ctx, const struct kl__job_view *job) {
    struct kl__sys *r = ctx;
    const char *status = kl__job_status_name(job->status);
    uint32_t node = job->node != 0 ? job->node : node_id(r->engine);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(job->id));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(job->type));
    kl__sys_text(r, status);
    kl__sys_text(r, status); /* leader_status, which always equals status */
    kl__sys_optional(r, KL_T_JSON, kl_slice_str(job->parameters));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(job->message));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(job->error));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(job->key));
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_null(r, KL_T_INT);
    kl__sys_i16(r, job->retries);
    kl__sys_i16(r, job->max_retries);
    kl__sys_null(r, KL_T_BIGINT);
    kl__sys_null(r, KL_T_BIGINT);
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, job->created_us));
    kl__sys_put(r, kl_val_int(KL_T_TIMESTAMP, job->updated_us));
    kl__sys_time(r, job->started_us);
    kl__sys_time(r, job->finished_us);
    kl__sys_i64(r, node);
    kl__sys_i64(r, node);
    put_progress(r, job->progress);
    kl__sys_time(r, job->next_try_us);
    return kl__sys_rc(r);
}

/* Appends the row of system.transactions for one transaction. */
static enum kl_rc transaction_row(void *ctx, struct kl__running *running) {
    const struct kl__txn_entry *e = KL_CONTAINER_OF(running, struct kl__txn_entry, running);
    static const char *const states[] = {[KL__TXN_OPEN_READ] = "open_read",
        [KL__TXN_OPEN_WRITE] = "open_write",
        [KL__TXN_COMMITTING] = "committing",
        [KL__TXN_ROLLING_BACK] = "rolling_back",
        [KL__TXN_FAILED] = "failed"};
    struct kl__sys *r = ctx;
    /* The atomic loads are explicit because the compiler emits a plain load for an atomic that is used as an array
     * subscript. */
    int64_t now = kl_clock_mono_ns(), active = KL_MAX(atomic_load(&e->active_ns), running->started_ns);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(e->id));
    kl__sys_copy(r, KL_T_TEXT, e->owner);
    kl__sys_text(r, e->spans_requests ? "Session" : "SqlBatch");
    kl__sys_text(r, states[atomic_load(&e->state)]);
    kl__sys_i64(r, KL_MAX(now - running->started_ns, (int64_t)0) / 1000000);
    kl__sys_i64(r, KL_MAX(now - active, (int64_t)0) / 1000000);
    kl__sys_i64(r, (int64_t)atomic_load(&e->writes));
    kl__sys_i64(r, (int64_t)atomic_load(&e->bytes));
    kl__sys_i64(r, (int64_t)atomic_load(&e->tables));
    kl__sys_i64(r, atomic_load(&e->seq));
    kl__sys_i64(r, node_id(r->engine));
    return kl__sys_rc(r);
}

static void put_optional_number(struct kl__sys *r, bool is_known, int64_t n) {
    kl__sys_put(r, is_known ? kl_val_i64(n) : kl_val_null(KL_T_BIGINT));
}

static const char *lock_type(enum kl_lock_mode mode) {
    if (mode >= KL_LOCK_ADVISORY_SHARE) {
        return "advisory";
    }
    return mode >= KL_LOCK_ROW_SHARE ? "table" : "row";
}

/* Appends a row of system.lock_waits. */
static enum kl_rc lock_wait_row(void *ctx, const struct kl__locker *waiter, const struct kl__locker *blocker,
    enum kl_lock_mode mode, int64_t waited_ms) {
    struct kl__sys *r = ctx;
    int64_t idle_since_ns = blocker->idle_since_ns;
    kl__sys_optional(r, KL_T_TEXT, waiter->name);
    kl__sys_optional(r, KL_T_TEXT, waiter->user);
    put_optional_number(r, waiter->connection != 0, waiter->connection);
    kl__sys_text(r, lock_type(mode));
    kl__sys_i64(r, waited_ms);

    kl__sys_optional(r, KL_T_TEXT, blocker->is_open ? blocker->name : KL_SLICE_NONE);
    kl__sys_optional(r, KL_T_TEXT, blocker->is_open ? KL_SLICE_NONE : blocker->name);
    kl__sys_optional(r, KL_T_TEXT, blocker->user);
    put_optional_number(r, blocker->connection != 0, blocker->connection);
    put_optional_number(r, idle_since_ns != 0, (kl_clock_mono_ns() - idle_since_ns) / 1000000);
    kl__sys_i64(r, node_id(r->engine));
    return kl__sys_rc(r);
}

#define QUERY_SQL_BYTES 1000

/* Appends the row of system.queries for one running request, if the session may see it. Literals are redacted. */
static enum kl_rc query_row(void *ctx, struct kl__running *running) {
    const struct kl__query *q = KL_CONTAINER_OF(running, struct kl__query, running);
    struct kl__sys *r = ctx;
    struct kl_buf sql;
    if (!kl__query_is_visible(q, r->session)) {
        return KL_OK;
    }
    int64_t age_ns = KL_MAX(kl_clock_mono_ns() - running->started_ns, (int64_t)0);
    kl_buf_init(&sql, 0);
    kl_sql_redact(q->sql, QUERY_SQL_BYTES, &sql);
    kl__sys_copy(r, KL_T_TEXT, q->session->request_id);
    kl__sys_copy(r, KL_T_TEXT, q->session->user);
    kl__sys_copy(r, KL_T_TEXT, kl_buf_view(&sql));
    kl__sys_time(r, kl_clock_wall_us() - age_ns / 1000);
    kl__sys_i64(r, age_ns / 1000000);
    if (atomic_load(&q->killed)) {
        kl__sys_text(r, "killed");
    } else {
        kl__sys_text(r, atomic_load(&q->waits) ? "waiting" : "running");
    }
    kl__sys_i64(r, (int64_t)atomic_load(q->rows));
    put_progress(r, q->percent != NULL ? atomic_load(q->percent) : -1);
    kl__sys_i64(r, node_id(r->engine));
    kl_buf_deinit(&sql);
    return kl__sys_rc(r);
}

/* ---- settings and the server log ---- */

static enum kl_rc setting_row(void *ctx, const struct kl_setting *s) {
    struct kl__sys *r = ctx;
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->value));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->description));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->category));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(s->default_value));
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(s->variable));
    return kl__sys_rc(r);
}

static enum kl_rc log_row(void *ctx, const struct kl_log_line *l) {
    struct kl__sys *r = ctx;
    kl__sys_copy(r, KL_T_TEXT, l->timestamp);
    kl__sys_copy(r, KL_T_TEXT, l->level);
    kl__sys_optional(r, KL_T_TEXT, l->thread);
    kl__sys_optional(r, KL_T_TEXT, l->target);
    kl__sys_null(r, KL_T_BIGINT);
    kl__sys_copy(r, KL_T_TEXT, l->message);
    return kl__sys_rc(r);
}

static enum kl_rc put_calls(struct kl__sys *r, struct kl_err *err) {
    const struct kl_session *s = r->session;
    const struct kl__call_filter of = {s->user, kl_agent_is_restricted(s) ? s->agent->id : NULL};
    return kl__calls_each(r->engine, of, NULL, kl__sys_copy_row, r, err);
}

enum kl_rc kl__sys_server(struct kl__sys *r, uint32_t relation, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    switch (relation) {
    case KL_SYS_LIVE:
        return e->options.listener.live_rows != NULL
                   ? e->options.listener.live_rows(e->options.listener.ctx, live_row, r, err)
                   : KL_OK;
    case KL_SYS_CALLS:
        return put_calls(r, err);
    case KL_SYS_JOBS:
        return kl__jobs_each(e->jobs, job_row, r);
    case KL_SYS_CHANGES:
        return kl__sys_changes(r, err);
    case KL_SYS_EXPORTS:
        return kl__sys_exports(r);
    case KL_SYS_CONNECTORS:
        return kl__sys_connectors(r, err);
    case KL_SYS_ENCRYPTION:
        return kl__sys_encryption(r, err);
    case KL_SYS_BACKUP_SCHEDULES:
        return kl__sys_backup_schedules(r, err);
    case KL_SYS_QUERIES:
        return kl__running_each(e->activity.queries, query_row, r);
    case KL_SYS_LOCK_WAITS:
        return kl__locks_each_wait(e->locks, lock_wait_row, r);
    case KL_SYS_TRANSACTIONS:
        return kl__running_each(e->activity.txns, transaction_row, r);
    case KL_SYS_STREAMS:
        return kl__sys_streams(r, err);
    case KL_SYS_TABLE_STATS:
        return kl__sys_table_stats(r, err);
    case KL_SYS_USER_STATS:
        return kl__sys_user_stats(r, err);
    case KL_SYS_STATS:
        return kl__sys_stats(r, err);
    case KL_SYS_DIGESTS:
        return kl__sys_digests(r, err);
    case KL_SYS_PROBLEMS:
        return kl__sys_problems(r);
    case KL_SYS_STATEMENTS:
        return kl__sys_statements(r);
    case KL_SYS_ALLOWED_STATEMENTS:
        return kl__sys_allowed_statements(r);
    case KL_SYS_ALLOWED_OPERATIONS:
        return kl__sys_allowed_operations(r);
    case KL_SYS_UNLISTED_STATEMENTS:
        return kl__sys_unlisted_statements(r);
    case KL_SYS_REQUESTS:
        return kl__sys_requests(r);
    case KL_SYS_STATS_HISTORY:
        return kl__sys_stats_history(r);
    case KL_SYS_SETTINGS:
        return e->options.server_info.settings != NULL
                   ? e->options.server_info.settings(e->options.server_info.ctx, setting_row, r)
                   : KL_OK;
    case KL_SYS_SERVER_LOGS:
        return e->options.server_info.logs != NULL
                   ? e->options.server_info.logs(e->options.server_info.ctx, log_row, r, err)
                   : KL_OK;
    case KL_SYS_CLUSTER:
        kl__sys_cluster(r);
        return KL_OK;
    case KL_SYS_SHARDS:
        kl__sys_shards(r);
        return KL_OK;
    case KL_SYS_RAFT_GROUPS:
        kl__sys_raft_groups(r);
        return KL_OK;
    case KL_SYS_PLACEMENTS:
        kl__sys_placements(r);
        return KL_OK;
    case KL_SYS_CLUSTER_GROUPS:
        kl__sys_cluster_groups(r);
        return KL_OK;
    default:
        return KL_E_DECLINED;
    }
}
