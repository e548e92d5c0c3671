/* The lifecycle that all requests share. A request's state (struct kl__run) is allocated in its arena, moves between
 * the request's event loop, the query pool and the writer threads, and ends with one response.
 *
 * engine/exec.c decides which statement runs next, and statements return to it through r->resume. */
#include "modules/users/audit.h"
#include "modules/users/users.h"
#include "os/pacing.h"
#include "request/account_request.h"
#include "request/attempt.h"
#include "request/connector_hook.h"
#include "request/durable_row.h"
#include "request/function_call.h"
#include "request/groups/home.h"
#include "request/idempotency.h"
#include "request/marks.h"
#include "request/notices.h"
#include "request/settings.h"
#include "request/txn/deferred_barrier.h"
#include "request/write_reach.h"
#include "sql/settings/migration.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "storage/writer/sequence.h"
#include "system/pg_catalog/pg_catalog.h"
#include "txn/open.h"

#include <stdio.h>

#define FAILED_SQL_BYTES 4000 /* maximum length of a failed statement's text after its values have been redacted */

/* Returns the mark of a request: that of its connection, or else that at the end of its first SQL text. */
static enum kl__mark find_mark(const struct kl_exec *x) {
    if (kl_session_is_migration(&x->session)) {
        return KL__MARK_MIGRATION;
    }
    const struct kl_slice sql = x->parts[0].sql;
    const struct kl_slice comments[] = {[KL__MARK_MIGRATION] = KL_S(KL__MIGRATION_MARKER),
        [KL__MARK_SCHEDULED] = KL_S(KL__SCHEDULED_MARKER),
        [KL__MARK_COMPLETE] = KL_S(KL__COMPLETE_MARKER)};
    for (size_t i = KL__MARK_MIGRATION; i < KL_LEN(comments); i++) {
        if (sql.len >= comments[i].len && kl_slice_eq(kl_slice_from(sql, sql.len - comments[i].len), comments[i])) {
            return (enum kl__mark)i;
        }
    }
    return KL__MARK_NONE;
}

struct kl__run *kl__run_new(struct kl_engine_loop *l, struct kl_exec *x, void (*resume)(struct kl__run *r)) {
    struct kl__run *r = KL_ARENA_NEW(x->arena, struct kl__run);
    x->notices = KL_ARENA_NEW(x->arena, struct kl_notices);
    x->failed_sql = KL_SLICE_NONE;
    x->result = (struct kl_result_fields){0};
    kl_err_clear(&x->err);
    if (r == NULL || x->notices == NULL) {
        return NULL;
    }
    if (x->session.connection == NULL) {
        x->queried.n = 0;
        x->queried.has_overflowed = false;
    }

    r->request = x;
    r->err = &x->err;
    r->engine_loop = l;
    r->engine = l->engine;
    r->resume = resume;
    r->thread = KL_THREAD_BACKGROUND;
    r->access_generation = kl_tokens_generation(r->engine->options.tokens);
    r->mark = x->is_translated ? KL__MARK_NONE : find_mark(x);

    r->query.session = &x->session;
    r->query.sql = x->parts[0].sql;
    r->query.rows = &x->rows_so_far;
    r->query.percent = x->feed != NULL ? &x->feed->percent : NULL;
    r->query.cancelled = &x->cancelled;

    r->binding.max_steps = KL__TURN_STEPS;
    if (!kl__settings_begin(r)) {
        return NULL;
    }
    r->ctx = (struct kl__context){.session = &x->session,
        .charge = x->charge,
        .until.cancelled = &x->cancelled,
        .has_uploads = x->has_uploads,
        .notices = x->notices};
    const struct kl__account_hook *account_hook = kl__account_hook_of(x);
    r->ctx.erasure = account_hook != NULL ? account_hook->erasure : NULL;
    const struct kl_document_row *row = kl_document_row_of(x);
    if (row != NULL && (row->write->body.len > 0 || row->new_id != row->document.id)) { /* the content changes */
        r->ctx.document_id = row->new_id;
        r->ctx.document_table = row->document.table;
    }
    r->ctx.last_ids =
        x->session.connection != NULL ? (struct kl_last_ids *)&x->session.connection->last_ids : &r->last_ids;

    /* The actor is the account that sent the request. It stays the same if a statement runs as another user. */
    x->run = r;
    x->session.actor = x->session.user;
    x->session.actor_role = x->session.role;
    r->locker = (struct kl__locker){.locks = r->engine->locks,
        .is_limited =
            !kl__may_block_others(&x->session) && r->ctx.erasure == NULL && x->session.cause != KL_CAUSE_RETENTION,
        .connection = x->session.connection != NULL ? x->session.connection->id : 0,
        .name = x->session.request_id,
        .user = x->session.actor};
    return r;
}

/* ---- ending a request ---- */

void kl__release_statements(struct kl__stmt *list, size_t n) {
    for (size_t i = 0; i < n; i++) {
        struct kl__stmt *s = &list[i];
        if (s->is_bound) {
            kl_bound_release(&s->bound);
            s->is_bound = false;
        }
        kl_table_unref(s->result_table);
        kl__rows_free(s->rows);
        s->result_table = NULL;
        s->rows = NULL;
    }
}

void kl__run_release_statements(struct kl__run *r) { kl__release_statements(r->stmts, r->n_stmts); }

static void end_after_closing(struct kl__run *r) { kl__run_end(r, r->rc); }

static void close_key(struct kl__run *r) {
    struct kl_err err = {0};
    enum kl_rc rc = kl__idempotency_close(r, &err);
    if (rc != KL_OK) {
        *r->err = err;
        r->rc = rc;
    }
    kl__run_to_loop(r, end_after_closing);
}

static void end_after_barrier(struct kl__run *r);

/* Releases the request's resources, detaches or rolls back its transaction, and calls its `done` callback with the
 * final result. */
static void end_run(struct kl__run *r, enum kl_rc rc) {
    r->rc = rc;
    if (kl__deferred_barrier_start(r, end_after_barrier)) {
        return;
    }
    if (rc != KL_OK && kl__idempotency_must_close(r)) {
        rc = kl__run_to_pool(r, close_key);
        if (rc == KL_OK) {
            return;
        }
        kl_fail(r->err, rc, "the server is overloaded; try again");
    }

    struct kl_exec *x = r->request;
    size_t plans = kl_plan_cache_size(r->engine_loop->cache);
    if (plans != r->engine_loop->plans_counted) {
        r->engine->stats.plans += plans - r->engine_loop->plans_counted;
        r->engine_loop->plans_counted = plans;
    }

    kl__counters_release(&r->counters);
    kl__locks_release(&r->locker);
    if (r->compound_results != NULL) {
        kl__compound_end(r, false);
    }
    if (r->open != NULL) {
        rc = kl__run_detach_open(r, rc);
    }
    if (r->unconfirmed_term != 0) { /* the notices and a stored response may come from outdated data */
        kl_buf_clear(&x->notices->entries);
    } else if (rc != KL_OK && r->idempotency != NULL) {
        rc = kl__idempotency_after_failure(r, rc);
    }
    kl__run_release_statements(r);
    kl__running_leave(r->engine->activity.queries, &r->query.running);
    kl__settings_end(r);

    /* The run is in the request's arena, which the callback may free, so the callback comes last. */
    kl_notices_finish(x->notices, x->arena);
    x->rc = x->err.rc = rc;
    x->done(x);
}

static void end_after_barrier(struct kl__run *r) { end_run(r, r->rc); }

void kl__run_end(struct kl__run *r, enum kl_rc rc) {
    end_run(r, kl_charge_prefer_error(r->request->charge, rc, r->err));
}

/* Error responses end up in logs and tickets, so they must not repeat passwords or credentials. */
void kl__run_set_failed_sql(struct kl__run *r, const struct kl__stmt *s) {
    struct kl_buf text = {0};
    r->err->statement = r->stmts[r->n_stmts - 1].number > 1 ? (uint32_t)s->number : 0;
    r->request->failed_sql = s->text.text;
    if (kl_sql_has_secret(s->text.text)) {
        kl_sql_redact(s->text.text, FAILED_SQL_BYTES, &text);
        r->request->failed_sql = kl_arena_dup(r->request->arena, kl_buf_view(&text));
        kl_buf_deinit(&text);
    }
}

/* Returns true if a statement that can no longer be rolled back has changed something. A COMMIT without a BEGIN counts,
 * because earlier requests may have written in its transaction. */
static bool has_changed_something(const struct kl__run *r) {
    bool has_begun = false;
    for (size_t i = 0; i < r->n_final; i++) {
        const struct kl__stmt *s = &r->stmts[i];
        enum kl_plan_kind kind = s->is_bound ? s->bound.plan->kind : KL_PLAN_SELECT;
        has_begun = has_begun || kind == KL_PLAN_BEGIN;
        if (s->is_bound && s->bound.explain != KL_EXPLAIN_PLAN &&
            (kl_plan_is_write(s->bound.plan) || kl__is_function_call(s) || kind == KL_PLAN_CLUSTER ||
                kind == KL_PLAN_RESTORE || kind == KL_PLAN_RESTORE_TABLE || (kind == KL_PLAN_COMMIT && !has_begun))) {
            return true;
        }
    }
    return false;
}

void kl__run_fail(struct kl__run *r, enum kl_rc rc) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (rc == KL_E_CANCELLED) { /* use the same message regardless of which component noticed the cancellation */
        kl_deadline_fail(rc, r->err);
    }
    rc = kl_charge_prefer_error(r->request->charge, rc, r->err);

    if (kl__has_other_groups(r->engine)) {
        rc = kl__run_redirect(r, rc);
        if (rc == KL_E_CLUSTER_UNAVAILABLE && has_changed_something(r)) { /* a client would send the request again */
            const struct kl_err cause = *r->err;
            rc = kl_fail(r->err, KL_E_COMMIT_UNKNOWN, "%s; the statements before this one were executed", cause.msg);
        }
    }
    if (rc == KL_E_NOT_LEADER && has_changed_something(r)) {
        /* Earlier statements have already made changes, so do not return KL_E_NOT_LEADER, which would cause the whole
         * request to be sent again. */
        rc = kl_fail(r->err, KL_E_COMMIT_UNKNOWN,
            "the cluster's leader changed: the statements before this one were executed, but this one and the rest "
            "were not");
    }

    if (kl_rc_http_status(rc) == 401 && has_changed_something(r)) { /* a client would log in and send it again */
        const struct kl_err cause = *r->err;
        rc = kl_fail(r->err, KL_E_PERMISSION_DENIED, "%s; the statements before this one were executed", cause.msg);
    }

    /* This code is internal. The client receives a conflict, after which it may retry. */
    if (rc == KL_E_STALE_PLAN) {
        rc = kl_fail(r->err, KL_E_CONFLICT, "the schema of the table keeps changing; try again");
    }

    if (r->err->msg[0] == '\0') {
        kl_fail(r->err, rc, "%s", rc == KL_E_OVERLOADED ? "the server is overloaded; try again" : kl_rc_name(rc));
    }
    if (r->stmts[r->n_stmts - 1].number > 1 && r->request->session.connection == NULL) {
        kl_err_name_statement(r->err, s->number);
    }
    kl__run_set_failed_sql(r, s);
    end_run(r, rc);
}

/* ---- running a statement ---- */

static int64_t transaction_start_us(const struct kl__run *r) {
    if (r->request->block.started_us != 0) {
        return r->request->block.started_us;
    }
    if (r->open != NULL) {
        return r->open->started_us;
    }
    return r->txn_started_us != 0 ? r->txn_started_us : r->ctx.statement_us;
}

/* Returns true for a query or a write, unless it only polls a system table, for example for the progress of a job. */
static bool is_client_work(const struct kl_plan *p) {
    return kl_plan_is_dml(p) || (p->kind == KL_PLAN_SELECT && (p->table == NULL || p->table->type != KL_TABLE_SYSTEM));
}

/* Sets the account for which a locker holds and awaits locks. A backend has one for each user as whom it acts. */
static void assign_account(struct kl__locker *locker, const struct kl_session *s) {
    locker->account = 31 * kl_slice_hash(s->actor) + kl_slice_hash(s->user);
    locker->takes_turns = locker->is_limited || !kl_slice_eq(s->actor, s->user);
}

void kl__run_begin_statement(struct kl__run *r, size_t i) {
    const struct kl__stmt *s = &r->stmts[i];
    KL_ASSERT(i < r->n_stmts && s->is_bound);
    r->current = i;
    r->fallback_cost = 0;
    r->ctx.session = &s->session;
    r->ctx.locker = r->open != NULL ? &r->open->locker : &r->locker;
    assign_account(r->ctx.locker, &s->session);
    if (s->step_index == 0 && s->piece == 0 && r->do_block == NULL) {
        /* If a statement was split into several internal statements, all of them use the timestamp of the first. */
        r->ctx.statement_us = kl_clock_wall_us();
    }
    r->ctx.now_us = transaction_start_us(r);
    r->request->as_user = s->session.user;
    r->request->statement = s->number - 1;
    if (is_client_work(s->bound.plan)) {
        kl_pacing_note_client();
    }
}

void kl__run_message(struct kl__run *r, uint64_t rows, const char *fmt, ...) {
    char text[512];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    r->request->sink->message(r->request->sink, rows, kl_slice_str(text));
}

enum kl_rc kl__run_add_job(struct kl__run *r, const char *id, struct kl_err *err) {
    struct kl_result_fields *fields = &r->request->result;
    size_t n = fields->n_job_ids;
    if ((n & (n - 1)) == 0) { /* the capacity doubles at each power of two */
        const char **ids = KL_ARENA_ARRAY(r->request->arena, const char *, n > 0 ? 2 * n : 1);
        KL_TRY_ALLOC(ids != NULL, err);
        for (size_t i = 0; i < n; i++) {
            ids[i] = fields->job_ids[i];
        }
        fields->job_ids = ids;
    }

    fields->job_ids[n] = kl_arena_printf(r->request->arena, "%s", id);
    KL_TRY_ALLOC(fields->job_ids[n] != NULL, err);
    fields->n_job_ids++;
    return KL_OK;
}

void kl__run_add_warning(struct kl__run *r, const char *warning) {
    struct kl_result_fields *fields = &r->request->result;
    const char *copy = kl_arena_printf(r->request->arena, "%s", warning);
    if (copy != NULL && fields->n_warnings < KL_LEN(fields->warnings)) {
        fields->warnings[fields->n_warnings++] = copy;
    }
}

void kl__run_report_namespace(struct kl__run *r, struct kl_slice name) {
    r->request->result.ns = kl_arena_dup(r->request->arena, name);
    kl__run_message(r, 0, "Namespace switched to '%.*s'", KL_FMT(name));
}

void kl__eval_init(struct kl__run *r, const struct kl_bound *b, struct kl_arena *arena, struct kl_eval *ret) {
    r->ctx.steps = kl__run_may_wait(r) ? kl_steps_with_deadline(r->ctx.until) : kl_steps_brief();
    *ret = (struct kl_eval){
        .params = b->vals,
        .n_params = b->n_vals,
        .session = r->ctx.session,
        .now_us = r->ctx.now_us,
        .statement_us = r->ctx.statement_us,
        .time = b->plan != NULL ? b->plan->time : KL_TIME_DEFAULTS,
        .ids = r->engine->options.ids,
        .arena = arena,
        .steps = &r->ctx.steps,
        .until_change_us = r->turns_us,
        .subqueries = r->policy_state != NULL ? &r->policy_state->subqueries : NULL,
        .reads = r->reads,
        .row_locker = r->row_locker,
        .routines = r->ctx.routines,
        .notices = r->ctx.notices,
        .catalog = r->pg_catalog != NULL ? kl__pg_catalog_calls(r->pg_catalog) : NULL,
    };
    if (r->engine->options.random_path_seed != 0) {
        r->random_state = r->random_state != 0
                              ? r->random_state
                              : (r->engine->options.random_path_seed << 32) + r->engine->stats.statements;
        ret->rng_state = &r->random_state;
    }
}

/* ---- the audit log ---- */

static bool changes_nothing(enum kl_plan_kind k) {
    return k == KL_PLAN_SHOW_STATS || k == KL_PLAN_DESCRIBE || k == KL_PLAN_DESCRIBE_HISTORY ||
           k == KL_PLAN_SUBSCRIBE || kl__is_kill_on_any_node(k) || k == KL_PLAN_KILL_JOB || k == KL_PLAN_BACKUP ||
           k == KL_PLAN_RESTORE || k == KL_PLAN_RESTORE_TABLE || k == KL_PLAN_VERIFY_BACKUP;
}

void kl__run_audit(struct kl__run *r, const struct kl__stmt *s) {
    struct kl__audit_entry e;
    /* true if the statement runs under EXECUTE AS USER */
    bool wrapped = !s->all_users && (s->inner.ptr != s->text.text.ptr || r->request->role.len > 0);
    if (s->all_users && kl__user_batch_of(r->request) == NULL) {
        kl__audit_all_users(r->engine, &s->session, s->inner);
    }
    if (wrapped && !kl__is_connector_request(r->request)) {
        kl_engine_audit_act_as(r->engine, &s->session, s->bound.plan->kind, r->request->arena);
    }
    if (changes_nothing(s->bound.plan->kind) && kl__audit_of(s->bound.plan, &s->session, r->request->arena, &e)) {
        if (wrapped) {
            e.subject = s->session.user;
        }
        kl__audit_post(r->engine, &e);
    }
}

/* KILL QUERY and KILL LIVE QUERY must work without a leader. Their audit entries are written once there is one. */
enum kl_rc kl__run_check_audit(struct kl__run *r) {
    for (size_t i = 0; i < r->n_stmts; i++) {
        const struct kl__stmt *s = &r->stmts[i];
        enum kl_plan_kind kind = s->is_bound ? s->bound.plan->kind : KL_PLAN_SELECT;
        if ((kind == KL_PLAN_CLUSTER || (s->is_bound && s->bound.plan->uses & KL_USES_SEQUENCE)) &&
            r->engine->follows) {
            return kl__fail_not_leader(r->engine, r->err);
        }
        if (changes_nothing(kind) && !kl__is_kill_on_any_node(kind)) {
            KL_TRY(kl_engine_check_can_audit(r->engine, r->err));
        }
    }
    return KL_OK;
}
