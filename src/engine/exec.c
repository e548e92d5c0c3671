/* Drives a request: prepares it, runs its statements in order, and hands each one to the component that executes it.
 *
 * The functions appear in their order of execution. A stage runs on the request's event loop, and ends by calling the
 * next one. A step that must wait receives the next stage as an argument, and returns true. It then owns the run
 * (request/run.h), which belongs to one thread at a time and therefore needs no lock. */
#include "engine/exec.h"
#include "admin/backup/backup.h"
#include "cluster/sharding/sharding.h"
#include "ddl/ddl.h"
#include "engine/all_users_job.h"
#include "modules/users/erasure/shared.h"
#include "request/access.h"
#include "request/account_request.h"
#include "request/copy.h"
#include "request/deferred_drops.h"
#include "request/describe.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/commit_search.h"
#include "request/groups/home.h"
#include "request/idempotency.h"
#include "request/migration/backfill.h"
#include "request/notices.h"
#include "request/remote_rows.h"
#include "request/settings.h"
#include "request/steps.h"
#include "request/txn/deferred_barrier.h"
#include "request/user_statements.h"
#include "sql/command/command.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/replicate.h"
#include "txn/dml/allowance.h"
#include "txn/open.h"

typedef void stage(struct kl__run *r);
static stage after_read_barrier, check_caller, match_request, begin_request, prepare_request, check_request,
    fetch_remote_rows, look_up_key, begin_statements, run_statements, bind_ahead, resume_statement, retry_statement,
    await_groups, end_and_continue, end_statements;
static bool admit_statement(struct kl__run *r, struct kl__stmt *s);
static bool start_statement(struct kl__run *r, struct kl__stmt *s);
static bool end_statement(struct kl__run *r);
static void fail_statement(struct kl__run *r, enum kl_rc rc);

/* Continues with `step` in the query pool. Returns false, with the request's error set, if the pool rejects it. */
static bool move_to_pool(struct kl__run *r, stage *step) {
    if (!kl__start_in_pool(r, step)) {
        return true;
    }
    kl_fail(r->err, r->rc, "the server is overloaded; try again");
    return false;
}

static void set_binding_deadline(struct kl__run *r) {
    if (r->do_block == NULL) {
        r->ctx.until.deadline_ns = r->timeout_ms > 0 ? kl_clock_mono_ns() + r->timeout_ms * 1000000 : 0;
    }
}

/* ---- 1. admitting the request ---- */

void kl_engine_exec(struct kl_engine_loop *l, struct kl_exec *x) {
    KL_ASSERT_ON_LOOP(l->loop);
    x->statement = 0;
    kl_engine_resume(l, x, NULL);
}

void kl_engine_resume(struct kl_engine_loop *l, struct kl_exec *x, const struct kl_last_ids *last_ids) {
    struct kl__run *r = kl__run_new(l, x, resume_statement);
    if (r == NULL) {
        x->rc = kl_fail_memory(&x->err);
        x->done(x);
        return;
    }

    if (last_ids != NULL) {
        r->last_ids = *last_ids;
    }
    if (x->statement > 0) {
        kl__settings_apply(r);
    }
    r->sequences.call = kl__sequence_call;
    r->sequences.notify = kl__notify;
    r->sequences.broadcast = kl__broadcast;
    r->sequences.check_role = kl__check_role;

    if (!kl__needs_read_barrier(r)) {
        match_request(r);
    } else if (kl__defer_read_barrier(r)) {
        check_caller(r);
    } else {
        kl__run_after_read_barrier(r, x->forwarded, after_read_barrier);
    }
}

static void after_read_barrier(struct kl__run *r) {
    if (r->is_caught_up) {
        check_caller(r);
    } else {
        kl__run_end(r, kl_engine_read_barrier_error(r->engine, r->request->forwarded, r->err));
    }
}

/* Checks that the commits applied since the client's authentication have not ended its session. */
static void check_caller(struct kl__run *r) {
    struct kl_exec *x = r->request;
    enum kl_rc rc = x->check_caller != NULL ? x->check_caller(x) : KL_OK;
    if (rc == KL_OK) {
        match_request(r);
    } else {
        kl__run_end(r, rc);
    }
}

static void match_in_pool(struct kl__run *r) {
    r->rc = kl_user_statements_check(r);
    kl__run_to_loop(r, begin_request);
}

/* Matches a short request. If security.unlisted_wait_ms is set, an unlisted one first waits for an entry. */
static void match_on_loop(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, lock_wait.timer.task);
    if (kl_user_statements_must_wait(r->engine, r->request, r->lock_wait.since_ms)) {
        kl__run_enter(r);
        kl_loop_post_later(r->engine_loop->loop, &r->lock_wait.timer, KL_UNLISTED_POLL_MS);
        return;
    }
    r->rc = kl_user_statements_check(r);
    begin_request(r);
}

/* Compares the request with the allowed statements, in the query pool if it is long. */
static void match_request(struct kl__run *r) {
    if (!kl_user_statements_apply(r->engine, &r->request->session)) {
        r->rc = KL_OK;
    } else if (!kl__must_bind_in_pool(r)) {
        r->lock_wait = (struct kl__lock_wait){.timer.task.run = match_on_loop, .since_ms = kl_clock_mono_ms()};
        match_on_loop(&r->lock_wait.timer.task);
        return;
    } else if (move_to_pool(r, match_in_pool)) {
        return;
    }
    begin_request(r);
}

/* Attaches the request's open transaction, and checks that this node can run the request. */
static void begin_request(struct kl__run *r) {
    /* A rejected request ends here, because later steps may replace an error or prepare the request again. */
    if (r->rc != KL_OK) {
        kl__run_end(r, r->rc);
        return;
    }

    if (r->engine->stopping) {
        r->rc = kl_fail(r->err, KL_E_SHUTTING_DOWN, "the server is shutting down");
    } else {
        r->rc = kl__run_acquire_open(r);
    }
    if (kl__commit_needs_search(r, r->rc)) {
        set_binding_deadline(r);
        if (move_to_pool(r, kl__commit_search)) {
            return;
        }
    }

    if (r->rc == KL_OK) {
        r->rc = kl__run_check_limits(r);
    }
    if (r->rc == KL_OK && kl__is_joining(r->engine)) {
        r->rc = kl_fail(r->err, KL_E_CLUSTER_UNAVAILABLE, "this node's group is still joining the cluster");
    }
    prepare_request(r);
}

/* ---- 2. preparing the statements ---- */

static enum kl_rc prepare(struct kl__run *r, struct kl_plan_cache *cache) {
    if (r->request->describe != NULL) {
        return kl__describe_prepare(r, cache);
    }
    return kl__run_prepare(r, cache);
}

/* Parses and binds the request on the event loop. Returns false, with nothing changed, if that takes more work than an
 * event loop may spend on it. */
static bool prepare_on_loop(struct kl__run *r) {
    struct kl_description original = {0};
    if (r->request->describe != NULL) {
        original = *r->request->describe;
    }
    r->rc = prepare(r, r->engine_loop->cache);
    if (!kl__needs_pool(r->rc)) {
        return true;
    }

    /* The query pool prepares the request from the start. */
    kl__run_release_statements(r);
    r->n_stmts = 0;
    r->request->failed_sql = KL_SLICE_NONE;
    kl_err_clear(r->err);
    if (r->request->describe != NULL) {
        *r->request->describe = original;
    }
    return false;
}

/* Continues on the event loop after the query pool has prepared the request. Adds the plans to the loop's cache, so
 * that the same statements need not move to the pool again. */
static void prepared_in_pool(struct kl__run *r) {
    size_t n = kl__must_bind_in_pool(r) ? 0 : r->n_stmts;
    for (size_t i = 0; i < n && r->stmts[i].is_bound; i++) {
        kl_plan_cache_adopt(r->engine_loop->cache, &r->stmts[i].bound);
    }
    check_request(r);
}

static void prepare_in_pool(struct kl__run *r) {
    struct kl__worker *w = kl_pool_thread_state();
    r->rc = kl_deadline_check(&r->ctx.until, r->err);
    if (r->rc == KL_OK) {
        r->rc = prepare(r, w->cache);
    }
    kl__run_to_loop(r, prepared_in_pool);
}

/* Splits and binds the statements (request/bind.c). */
static void prepare_request(struct kl__run *r) {
    if (r->rc == KL_OK && (kl__must_bind_in_pool(r) || !prepare_on_loop(r))) {
        set_binding_deadline(r);
        if (move_to_pool(r, prepare_in_pool)) {
            return;
        }
    }
    check_request(r);
}

/* Checks that this Raft group can run the first statement or transaction. After an error, no statement runs. */
static void check_request(struct kl__run *r) {
    if (r->engine->sharding->suspension != KL__NOT_SUSPENDED) {
        if (r->request->describe == NULL && kl__run_unblocks_recovery(r)) {
            look_up_key(r);
            return;
        }
        kl_err_clear(r->err); /* the catalog may be outdated */
        r->rc = kl__check_suspension(r->engine, r->err);
    }

    if (r->request->describe != NULL) {
        kl__describe_start(r);
        return;
    }

    if (r->rc == KL_OK && r->n_stmts > 0 && r->open == NULL && kl__has_other_groups(r->engine)) {
        r->rc = kl__run_check_home(r);
    }
    if (r->rc == KL_OK) {
        r->rc = kl__run_check_audit(r);
    }
    if (!kl__has_other_groups(r->engine) || !kl__run_await_feed(r, fetch_remote_rows, prepare_request)) {
        fetch_remote_rows(r);
    }
}

static void fetch_remote_rows(struct kl__run *r) { kl__run_fetch_remote_rows(r, look_up_key); }

/* Looks for a stored response to the request's Idempotency-Key, even if preparing has failed. */
static void look_up_key(struct kl__run *r) {
    if (r->request->feed != NULL) {
        /* The idempotency key of a request with a streamed body does not identify a stored response. */
        if (r->rc == KL_OK && (r->n_stmts != 1 || r->stmts[0].bound.plan->kind != KL_PLAN_COPY)) {
            r->rc =
                kl_fail(r->err, KL_E_INVALID_INPUT, "/v1/api/copy accepts only a single COPY ... FROM STDIN statement");
        }
    } else if (r->request->idempotency_key.len > 0) {
        r->rc = kl__idempotency_begin(r);
    }
    if (!kl__idempotency_search(r, begin_statements)) {
        begin_statements(r);
    }
}

static void begin_statements(struct kl__run *r) {
    /* KL_E_END means that a stored response replaces the statements. */
    if (r->rc != KL_OK) {
        kl__run_end(r, r->rc == KL_E_END ? KL_OK : r->rc);
        return;
    }
    run_statements(r);
}

/* ---- 3. running the statements ---- */

/* Continues with statement r->current after a step that had to precede it. */
static void run_unless_failed(struct kl__run *r) {
    if (r->rc == KL_OK) {
        run_statements(r);
    } else {
        fail_statement(r, r->rc);
    }
}

/* Runs statements from r->current onward, until one continues asynchronously or the request ends. */
static void run_statements(struct kl__run *r) {
    const struct kl_meter_mark turn = kl_meter_mark();
    const size_t first = r->current;
    r->binding = (struct kl_sql_budget){.max_steps = KL__TURN_STEPS};
    while (r->current < r->n_stmts) {
        struct kl__stmt *s = &r->stmts[r->current];
        if (r->current != first && kl_meter_since(turn) > KL__TURN_STEPS) {
            /* yield, so that the event loop can serve other requests */
            kl__run_to_loop(r, run_statements);
            return;
        }

        if (kl__run_await_counters(r, run_statements)) {
            return;
        }
        kl__run_mark_transfer(r);
        if (kl__run_await_account_table(r, kl__run_catalog(r), run_unless_failed) || !admit_statement(r, s)) {
            return;
        }
        kl_meter_add(KL__STATEMENT_STEPS);

        if (!start_statement(r, s)) {
            return;
        }

        r->bound_until = 0;
        if (r->rc == KL_E_STALE_PLAN && r->retries < KL__STALE_RETRIES) {
            /* The plan is stale because an index was dropped. The next iteration binds the statement again. */
            r->retries++;
            continue;
        }
        if (!end_statement(r)) {
            return;
        }
    }
    end_statements(r);
}

/* Returns an error if the request was canceled, or if its caller's login has ended since the previous statement. */
static enum kl_rc check_before_statement(struct kl__run *r, const struct kl__stmt *s) {
    if (r->request->cancelled) {
        return KL_E_CANCELLED;
    }
    if (s->piece == 0 && s->step_index == 0) {
        return kl__run_renew_access(r);
    }
    return KL_OK;
}

/* Returns false for the statements that may read the rows of all users without keeping a transaction open. */
static bool has_default_timeout(const struct kl__run *r, const struct kl_plan *p) {
    if (p->kind == KL_PLAN_CREATE_INDEX || p->kind == KL_PLAN_ALTER_TABLE) {
        return r->open != NULL || kl__ddl_alters_each_row(p);
    }
    return true;
}

/* Binds the statement, checks that it can run in this Raft group and in its PostgreSQL transaction block, and starts
 * its clock. Opens a transaction if one is needed. Returns false if it has failed, or must first be bound in the pool
 * or wait for a read barrier. */
static bool admit_statement(struct kl__run *r, struct kl__stmt *s) {
    /* The catalog may have changed since the request was prepared, even through one of its own statements. */
    enum kl_rc rc = check_before_statement(r, s);
    if (rc == KL_OK) {
        rc = kl__run_bind_if_stale(r, s, r->engine_loop->cache);
    }
    if (kl__needs_pool(rc)) {
        r->bind_until = r->current + 1;
        bind_ahead(r);
        return false;
    }

    if (rc == KL_OK && kl__needs_barrier_first(r, s)) {
        r->rc = KL_OK;
        KL_MUST(kl__deferred_barrier_start(r, run_unless_failed));
        return false;
    }

    if (rc == KL_OK && kl__may_lack_shards(r->engine) && !kl__run_unblocks_recovery(r)) {
        rc = kl__run_check_home(r);
    }
    if (rc == KL_OK) {
        rc = kl__block_enter(r, s);
    }
    if (rc == KL_OK) {
        rc = kl__begin_pieces(r, s);
    }
    if (rc != KL_OK) {
        fail_statement(r, rc);
        return false;
    }

    const struct kl_plan *p = s->bound.plan;
    kl__run_begin_statement(r, r->current);
    kl__run_reset_notices(r);
    r->is_repeatable =
        (kl_plan_is_dml(p) || p->kind == KL_PLAN_SELECT) && r->compound_results == NULL && r->do_block == NULL;
    if (r->retries == 0) {
        r->started_ns = kl_clock_mono_ns();
    }
    if (r->do_block == NULL) { /* the statements of a DO block share its deadline */
        bool is_limited = r->timeout_ms > 0 && (r->timeout_is_explicit || has_default_timeout(r, p));
        r->ctx.until.deadline_ns = is_limited ? r->started_ns + r->timeout_ms * 1000000 : 0;
    }
    return true;
}

static void end_binding_ahead(struct kl__run *r) {
    r->bound_until = r->bind_until;
    r->bind_until = 0;
    run_unless_failed(r);
}

static void bind_ahead_in_pool(struct kl__run *r) {
    struct kl__worker *w = kl_pool_thread_state();
    r->rc = kl__run_bind_ahead(r, w->cache);
    kl__run_to_loop(r, end_binding_ahead);
}

/* Binds the statements up to r->bind_until in the query pool, and then continues with statement r->current. */
static void bind_ahead(struct kl__run *r) {
    kl_err_clear(r->err);
    set_binding_deadline(r);
    if (kl__start_in_pool(r, bind_ahead_in_pool)) {
        fail_statement(r, r->rc);
    }
}

/* ---- 4. starting a statement ---- */

static void explain_in_pool(struct kl__run *r) {
    const struct kl_bound *b = &r->stmts[r->current].bound;
    if (b->explain >= KL_EXPLAIN_ANALYZE) {
        r->rc = kl__explain_analyze(r, b, kl_pool_thread_state(), r->err);
    } else {
        r->rc = kl__erasure_explain(
            r->engine, b->plan->user->id, r->ctx.until, kl__fixed_columns(b).list, r->request->sink, r->err);
    }
    kl__run_resume(r);
}

static void show_stats_in_pool(struct kl__run *r) {
    r->rc = kl__show_stats(r, r->stmts[r->current].bound.plan->table, r->err);
    kl__run_resume(r);
}

/* Starts a statement inside the open transaction. */
static void start_in_open_txn(struct kl__run *r, struct kl__stmt *s) {
    kl__run_record_access(r, s);
    bool is_call = kl__is_block_call(r, s) && r->open->state == KL__OPEN;
    if (!is_call && !kl__open_accepts_ddl(r, s)) {
        kl__open_run(r);
        return;
    }
    r->engine->stats.statements++;
    kl__run_enter(r);
    if (r->retries == 0) {
        kl__run_audit(r, s);
    }
    if (is_call || s->bound.plan->kind == KL_PLAN_DO) {
        kl__do_start(r, run_statements);
    } else {
        kl__ddl_start(r, s);
    }
}

/* Starts a statement in its transaction, or else dispatches on its plan's kind. Returns true if it has completed, with
 * its result in r->rc. Otherwise the caller must no longer use the run, and r->resume is called later. */
static bool start_statement(struct kl__run *r, struct kl__stmt *s) {
    if (r->open != NULL && kl__open_includes(r, s)) {
        start_in_open_txn(r, s);
        return false;
    }
    if (kl__start_atomic(r, s)) {
        return false;
    }

    r->engine->stats.statements++;
    if (r->retries == 0) {
        kl__run_audit(r, s);
    }

    if (s->bound.explain != KL_EXPLAIN_NONE) {
        if (s->bound.explain >= KL_EXPLAIN_ANALYZE || s->bound.plan->kind == KL_PLAN_DROP_USER) {
            return kl__start_in_pool(r, explain_in_pool);
        }
        r->rc = kl__explain(r, &s->bound, r->err);
        return true;
    }
    if (s->bound.plan->kind == KL_PLAN_SELECT) {
        return kl__start_query(r, &s->bound);
    }
    if (kl__is_kill_on_any_node(s->bound.plan->kind)) {
        return kl__kill_start(r);
    }
    if (kl__run_immediately(r, s)) {
        return true;
    }

    /* The remaining statements continue asynchronously, so the request is listed as running, where KILL QUERY can find
     * it. */
    kl__run_enter(r);
    switch (s->bound.plan->kind) {
    case KL_PLAN_SHOW_STATS:
        return kl__start_in_pool(r, show_stats_in_pool);
    case KL_PLAN_INSERT:
    case KL_PLAN_UPDATE:
    case KL_PLAN_DELETE:
    case KL_PLAN_MERGE:
        if (kl__write_reach(s) == KL__REACH_ALL) {
            return kl__start_in_pool(r, kl__all_users_job_start);
        }
        kl__write_start(r);
        return false;
    case KL_PLAN_COPY:
        kl__copy_start(r);
        return false;
    case KL_PLAN_BEGIN:
        kl__txn_start(r);
        return false;
    case KL_PLAN_CONSUME:
    case KL_PLAN_ACK:
    case KL_PLAN_NACK:
    case KL_PLAN_PUBLISH:
        kl__topic_start(r);
        return false;
    case KL_PLAN_CREATE_USER:
    case KL_PLAN_ALTER_USER:
    case KL_PLAN_DROP_USER:
    case KL_PLAN_RESTORE_USER:
        kl__user_start(r, s);
        return false;
    case KL_PLAN_CREATE_TOKEN:
    case KL_PLAN_ALTER_TOKEN:
    case KL_PLAN_DROP_TOKEN:
        kl__token_start(r, s);
        return false;
    case KL_PLAN_BACKUP:
    case KL_PLAN_RESTORE:
    case KL_PLAN_RESTORE_TABLE:
    case KL_PLAN_SHOW_BACKUPS:
    case KL_PLAN_VERIFY_BACKUP:
        kl__backup_start(r, s);
        return false;
    case KL_PLAN_DROP_RESTORED_COPY:
        kl__drop_restored_copy_start(r, s);
        return false;
    case KL_PLAN_ORIGINAL_IS_RUNNING:
    case KL_PLAN_ORIGINAL_IS_GONE:
        kl__alter_original_start(r, s);
        return false;
    case KL_PLAN_ALTER_ENCRYPTION:
        kl__alter_encryption_start(r, s);
        return false;
    case KL_PLAN_CREATE_BACKUP_SCHEDULE:
    case KL_PLAN_ALTER_BACKUP_SCHEDULE:
    case KL_PLAN_DROP_BACKUP_SCHEDULE:
        kl__backup_schedule_start(r, s);
        return false;
    case KL_PLAN_CLUSTER:
        if (s->bound.plan->cluster->action >= KL_CLUSTER_ENABLE_SHARDING) {
            kl__sharding_statement_start(r, s);
        } else {
            kl__ddl_start(r, s);
        }
        return false;
    case KL_PLAN_ALTER_TOPIC:
        if (s->bound.plan->topic->change >= KL_TOPIC_SET_GROUP) {
            kl__topic_start(r);
        } else {
            kl__ddl_start(r, s);
        }
        return false;
    default:
        kl__ddl_start(r, s);
        return false;
    }
}

/* ---- 5. ending a statement ---- */

/* Implements r->resume: continues on the event loop after an asynchronous statement has completed. */
static void resume_statement(struct kl__run *r) {
    r->bound_until = 0;
    if (r->bind_until > 0) {
        bind_ahead(r);
        return;
    }

    if (r->defined.own != NULL && r->rc == KL_OK && kl__index_build_committed(r)) {
        return;
    }
    if (!kl__backfill_end(r, retry_statement)) {
        retry_statement(r);
    }
}

/* Restarts a DO block or function call after a conflict, and binds a statement again if its plan was stale. Otherwise
 * continues toward the end of the statement. */
static void retry_statement(struct kl__run *r) {
    bool has_committed_ddl = r->defined.own != NULL;
    kl_catalog_state_release(&r->defined);
    kl__run_recheck_access(r); /* before a restart, which could fail and leave the notices of this attempt */

    if (r->rc == KL_E_CONFLICT && kl__compound_restart(r)) {
        run_statements(r);
        return;
    }

    /* If the retries for a stale plan run out, kl__run_fail reports a conflict. */
    if (r->rc == KL_E_STALE_PLAN && r->retries < KL__STALE_RETRIES) {
        r->retries++;
        r->binding = (struct kl_sql_budget){.max_steps = KL__TURN_STEPS};
        r->rc = kl__run_bind(r, &r->stmts[r->current], r->engine_loop->cache);
        if (kl__needs_pool(r->rc)) {
            r->bind_until = r->current + 1;
            bind_ahead(r);
            return;
        }
        if (r->rc == KL_OK) {
            run_statements(r);
            return;
        }
    }

    if (kl__user_deactivate_jobs(r, await_groups) || kl__start_deferred_drops(r, await_groups)) {
        return;
    }
    if (!kl__has_other_groups(r->engine) || !kl__run_await_groups(r, has_committed_ddl, end_and_continue)) {
        end_and_continue(r);
    }
}

static void await_groups(struct kl__run *r) {
    if (!kl__has_other_groups(r->engine) || !kl__run_await_groups(r, false, end_and_continue)) {
        end_and_continue(r);
    }
}

static void end_and_continue(struct kl__run *r) {
    if (end_statement(r)) {
        run_statements(r);
    }
}

/* Finishes statement r->current and advances to the next one. Returns false if the caller must stop: either the
 * statement failed, which ends the request, or it was the last part of a split statement (such as DROP TABLE a, b) and
 * the commit of all parts has started, or its withheld result is being sent. */
static bool end_statement(struct kl__run *r) {
    kl__settings_end_statement(r);
    r->commits_accounts = false;
    /* These are only the locks of a statement outside an open transaction, which has a locker of its own. */
    kl__locks_release(&r->locker);
    if (r->rc == KL_OK && r->compound_results != NULL && !kl__compound_must_commit(r) && kl__compound_send_row(r)) {
        return false;
    }

    kl__run_record_statement(r, &r->stmts[r->current], r->rc);
    if (r->rc != KL_OK) {
        fail_statement(r, r->rc);
        return false;
    }
    if (r->message.len > 0) {
        /* Pass the message directly to the sink, because it may exceed the length limit of kl__run_message. */
        r->request->sink->message(r->request->sink, 0, r->message);
        r->message = KL_SLICE_NONE;
    }

    if (r->compound_results != NULL && r->stmts[r->current].piece + 1 >= r->stmts[r->current].n_pieces) {
        if (kl__compound_must_commit(r)) {
            kl__compound_before_commit(r);
            kl__open_commit(r);
            return false;
        }
        kl__compound_end(r, true);
    }

    /* A statement of an open transaction can still be rolled back, so it is not final yet. */
    kl__allowance_commit(r->open == NULL ? r->request->session.allowance : NULL);
    r->current++;
    r->n_final = r->open == NULL ? r->current : r->n_final;
    r->retries = 0;
    return true;
}

/* Ends the request with the error of statement r->current, or passes the error to the DO block that ran the
 * statement. */
static void fail_statement(struct kl__run *r, enum kl_rc rc) {
    if ((rc == KL_E_TOO_LARGE || rc == KL_E_TIMEOUT) && r->stmts[r->current].is_bound) {
        kl__suggest_batches(&r->stmts[r->current], r->err);
    }
    if (r->do_block != NULL) {
        kl__do_continue(r, rc);
    } else if (rc != KL_E_WRONG_GROUP || !kl__has_other_groups(r->engine) || !kl__run_transfer(r)) {
        kl__run_fail(r, rc);
    }
}

/* ---- 6. ending the request ---- */

/* Continues after the last statement of the request, or of the DO block that is running. */
static void end_statements(struct kl__run *r) {
    if (r->do_block != NULL) {
        kl__do_continue(r, KL_OK);
        return;
    }

    /* The request's implicit transaction has no COMMIT statement, so the last statement stands for the commit. */
    if (r->open != NULL && r->request->transaction && r->stmts[0].bound.plan->kind != KL_PLAN_BEGIN) {
        r->current--;
        kl__open_commit(r);
        return;
    }
    kl__run_end_after_counters(r);
}
