/* Drives a request: runs its statements in order, and dispatches each one to the component that executes it.
 *
 * A statement that completes immediately runs here, on the request's event loop. Any other statement is handed to
 * another component together with the run (request/run.h). That component returns control through r->resume, which is
 * next_statement.
 *
 * A request passes through these functions, which appear below roughly in reverse order:
 *
 *   kl_engine_resume   in a cluster, waits for the read barrier unless the request may skip it
 *   match_request      rejects a user's request if it must be an allowed statement and is not
 *   begin_request      attaches the request's open transaction, and checks its limits
 *   prepare_request    splits and binds the statements (request/bind.c)
 *   begin_statements   checks that this Raft group can run the first statement or transaction
 *   run_bound          looks for a stored response to the request's Idempotency-Key
 *   run_statements     starts each statement, and ends the request after the last one
 *
 * A run belongs to one thread at a time, and therefore needs no lock. commit/README.md follows an INSERT from here to
 * the disk. */
#include "admin/backup/backup.h"
#include "catalog/cron_tables.h"
#include "cluster/sharding/sharding.h"
#include "ddl/ddl.h"
#include "engine/all_users_job.h"
#include "engine/costly_reads.h"
#include "engine/set_config.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "modules/users/erasure/shared.h"
#include "modules/users/users.h"
#include "raft/members.h"
#include "request/access.h"
#include "request/account_request.h"
#include "request/attempt.h"
#include "request/copy.h"
#include "request/describe.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/commit_search.h"
#include "request/groups/home.h"
#include "request/idempotency.h"
#include "request/migration/backfill.h"
#include "request/migration/empty_result.h"
#include "request/notices.h"
#include "request/remote_rows.h"
#include "request/settings.h"
#include "request/timeout.h"
#include "request/txn/on_commit.h"
#include "request/user_statements.h"
#include "sql/command/command.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "txn/dml/allowance.h"
#include "txn/transfer.h"

/* ---- steps that run in the query pool ---- */

/* Runs the current query, and returns the request to its event loop. */
static void read_in_pool(struct kl__run *r) {
    struct kl__empty_watch watch;
    kl__run_reset_notices(r);
    r->rc = kl__backfill_note(r, r->stmts[r->current].bound.plan, r->err);
    if (r->rc != KL_OK) {
        kl__run_resume(r);
        return;
    }

    kl__empty_watch_start(r, &watch);
    r->rc = kl__read(r, &r->stmts[r->current].bound, r->request->sink, kl_pool_thread_state(), r->err);
    if (kl__empty_watch_stop(r, &watch)) {
        kl__empty_result_end(r);
        return;
    }
    kl__run_resume(r);
}

static void explain_in_pool(struct kl__run *r) {
    r->rc = kl__explain_analyze(r, &r->stmts[r->current].bound, kl_pool_thread_state(), r->err);
    kl__run_resume(r);
}

static void explain_erasure_in_pool(struct kl__run *r) {
    const struct kl_bound *b = &r->stmts[r->current].bound;
    r->rc = kl__erasure_explain(
        r->engine, b->plan->user->id, r->ctx.until, kl__fixed_columns(b).list, r->request->sink, r->err);
    kl__run_resume(r);
}

static void show_stats_in_pool(struct kl__run *r) {
    r->rc = kl__show_stats(r, r->stmts[r->current].bound.plan->table, r->err);
    kl__run_resume(r);
}

/* ---- statements that complete on the event loop ---- */

static enum kl_rc use_namespace(struct kl__run *r, struct kl_slice name) {
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    bool known = kl_cat_namespace(cat, name) != NULL;
    kl_cat_release(cat);
    if (!known) {
        return kl_fail_state(
            r->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, "Namespace '%.*s' does not exist", KL_FMT(name));
    }
    r->request->session.ns = kl_arena_dup(r->request->arena, name);
    kl__run_report_namespace(r, name);
    return KL_OK;
}

/* Returns the SQL command that error messages use for a transaction control statement. */
static const char *transaction_command_name(enum kl_plan_kind kind) {
    switch (kind) {
    case KL_PLAN_COMMIT:
        return "COMMIT";
    case KL_PLAN_SAVEPOINT:
        return "SAVEPOINT";
    case KL_PLAN_RELEASE:
        return "RELEASE";
    default:
        return "ROLLBACK";
    }
}

/* Runs a statement that completes immediately on the event loop, and sets r->rc. Returns false if the statement is of
 * another kind. */
static bool run_immediately(struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    switch (p->kind) {
    case KL_PLAN_COMMIT:
    case KL_PLAN_ROLLBACK:
    case KL_PLAN_SAVEPOINT:
    case KL_PLAN_ROLLBACK_TO:
    case KL_PLAN_RELEASE:
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_NO_ACTIVE_SQL_TRANSACTION,
            "%s requires an active explicit SQL transaction", transaction_command_name(p->kind));
        kl_err_hint(r->err, "%s",
            r->request->keep_transaction ? "No transaction is open. Use BEGIN to start one." : KL__ONE_REQUEST_HINT);
        return true;
    case KL_PLAN_LOCK:
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_NO_ACTIVE_SQL_TRANSACTION,
            "%s requires an active explicit SQL transaction", "LOCK TABLE");
        return true;
    case KL_PLAN_NO_OP:
        r->request->result.has_notice = true;
        kl__run_message(r, 0, "%.*s. Notice: %s", KL_FMT(p->name), p->notice);
        r->rc = KL_OK;
        return true;
    case KL_PLAN_USE:
        r->rc = use_namespace(r, p->name);
        return true;
    case KL_PLAN_SUBSCRIBE:
        r->rc = kl__describe_subscription(r, s, r->err);
        return true;
    case KL_PLAN_DESCRIBE:
        r->rc = kl_sql_describe(p->table, r->request->sink, r->err);
        return true;
    case KL_PLAN_DESCRIBE_HISTORY:
        r->rc = kl_sql_describe_history(p->table, r->request->sink, r->err);
        return true;
    case KL_PLAN_SET_CONSTRAINTS: /* SET CONSTRAINTS has no effect outside a transaction */
        r->rc = KL_OK;
        kl__run_message(r, 0, "SET CONSTRAINTS");
        return true;
    case KL_PLAN_SET:
        r->rc = kl__settings_change(r, p);
        if (r->rc == KL_OK) {
            kl__run_message(r, 0, "SET");
        }
        return true;
    default:
        return false;
    }
}

/* ---- starting a statement ----
 *
 * These functions return true if the statement has completed, with its result code in r->rc. They return false if
 * ownership of the run has passed to another thread or component. The caller must then not touch the run, and r->resume
 * is called later. */

static bool start_in_pool(struct kl__run *r, void (*step)(struct kl__run *r)) {
    kl__run_enter(r);

    /* After a successful post, a pool thread may already be using the run, so r->rc is set only on failure. */
    enum kl_rc rc = kl__run_to_pool(r, step);
    if (rc != KL_OK) {
        r->rc = rc;
    }
    return rc != KL_OK;
}

/* Runs a query on the event loop if it is short, and otherwise in the query pool. */
static bool start_read(struct kl__run *r, const struct kl_bound *b) {
    if (kl__runs_on_loop(r, b) && !kl__backfill_may_be_partial(r, b->plan) &&
        !kl__costly_reads_skip_loop(b->plan, r->engine->pool)) {
        struct kl__empty_watch watch;
        kl__empty_watch_start(r, &watch);
        r->rc = kl__read_on_loop(r, b, r->request->sink, r->err);
        kl__costly_reads_note(b->plan, kl__needs_pool(r->rc));
        if (kl__empty_watch_stop(r, &watch)) {
            kl__run_enter(r);
            if (kl__run_to_pool(r, kl__empty_result_end) == KL_OK) {
                return false;
            }
            r->request->sink->end(r->request->sink, 0); /* a full pool only suppresses the notice */
        }
        if (!kl__needs_pool(r->rc)) {
            return true;
        }
        kl_err_clear(r->err);
    }
    return start_in_pool(r, read_in_pool);
}

/* Starts a bound statement by dispatching on its plan's kind. */
static bool start_statement(struct kl__run *r, struct kl__stmt *s) {
    r->engine->stats.statements++;
    if (r->retries == 0) {
        kl__run_audit(r, s);
    }

    if (s->bound.explain >= KL_EXPLAIN_ANALYZE) {
        return start_in_pool(r, explain_in_pool);
    }
    if (s->bound.explain != KL_EXPLAIN_NONE && s->bound.plan->kind == KL_PLAN_DROP_USER) {
        return start_in_pool(r, explain_erasure_in_pool);
    }
    if (s->bound.explain != KL_EXPLAIN_NONE) {
        r->rc = kl__explain(r, &s->bound, r->err);
        return true;
    }
    if (s->bound.plan->kind == KL_PLAN_SELECT) {
        return start_read(r, &s->bound);
    }
    if (kl__is_kill_on_any_node(s->bound.plan->kind)) {
        return kl__kill_start(r);
    }
    if (run_immediately(r, s)) {
        return true;
    }

    /* The remaining statements continue asynchronously, so the request is listed as running, where KILL QUERY can find
     * it. */
    kl__run_enter(r);
    switch (s->bound.plan->kind) {
    case KL_PLAN_SHOW_STATS:
        return start_in_pool(r, show_stats_in_pool);
    case KL_PLAN_INSERT:
    case KL_PLAN_UPDATE:
    case KL_PLAN_DELETE:
    case KL_PLAN_MERGE:
        if (kl__write_reach(s) == KL__REACH_ALL) {
            return start_in_pool(r, kl__all_users_job_start);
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
        kl__backup_start(r, s);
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

/* ---- running statements in sequence ---- */

/* Sets the hint for a statement that has exceeded a limit, if it writes all users' rows in one transaction. */
static void suggest_batches(const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (kl__write_reach(s) == KL__REACH_ALL) {
        kl_err_hint(err,
            "To commit in batches, run the statement outside a transaction, without RETURNING or an Idempotency-Key.");
        kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    } else if (kl__ddl_alters_each_row(p) && p->text.len > 0 && kl_table_has_owners(p->table)) {
        kl_err_hint(err, "Add a column without a default, and fill it with EXECUTE AS ALL USERS (UPDATE ...), which "
                         "commits in batches outside a transaction.");
    }
}

/* Ends the request with the error of statement r->current, or passes the error to the DO block that ran the
 * statement. */
static void fail_statement(struct kl__run *r, enum kl_rc rc) {
    if ((rc == KL_E_TOO_LARGE || rc == KL_E_TIMEOUT) && r->stmts[r->current].is_bound) {
        suggest_batches(&r->stmts[r->current], r->err);
    }
    if (r->do_block != NULL) {
        kl__do_continue(r, rc);
    } else if (rc != KL_E_WRONG_GROUP || !kl__has_other_groups(r->engine) || !kl__run_transfer(r)) {
        kl__run_fail(r, rc);
    }
}

/* Finishes statement r->current and advances to the next one. Returns false if the caller must stop: either the
 * statement failed, which ends the request, or it was the last part of a split statement (such as DROP TABLE a, b) and
 * the commit of all parts has started, or its withheld result is being sent. */
static bool end_statement(struct kl__run *r) {
    kl__settings_end_statement(r);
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

static void run_statements(struct kl__run *r);

static void set_binding_deadline(struct kl__run *r) {
    if (r->do_block != NULL) {
        return;
    }
    r->ctx.until.deadline_ns = r->timeout_ms > 0 ? kl_clock_mono_ns() + r->timeout_ms * 1000000 : 0;
}

static void end_binding_ahead(struct kl__run *r) {
    r->bound_until = r->bind_until;
    r->bind_until = 0;
    if (r->rc != KL_OK) {
        fail_statement(r, r->rc);
        return;
    }
    run_statements(r);
}

static void bind_ahead_in_pool(struct kl__run *r) {
    struct kl__worker *w = kl_pool_thread_state();
    r->rc = kl__run_bind_ahead(r, w->cache);
    kl__run_to_loop(r, end_binding_ahead);
}

/* Binds the statements up to r->bind_until in the query pool, and then continues with statement r->current. */
static void start_binding_ahead(struct kl__run *r) {
    kl_err_clear(r->err);
    set_binding_deadline(r);
    if (start_in_pool(r, bind_ahead_in_pool)) {
        fail_statement(r, r->rc);
    }
}

static void end_account_table(struct kl__run *r) {
    if (r->rc == KL_OK) {
        r->bound_until = 0;
        run_statements(r);
    } else {
        fail_statement(r, r->rc);
    }
}

/* Creates auth.users in commits of its own, and then continues with statement r->current. */
static void create_account_table(struct kl__run *r) {
    kl_err_clear(r->err);
    r->rc = r->engine->modules->account_rows->create_table(r->engine, &r->request->cancelled, r->err);
    kl__run_to_loop(r, end_account_table);
}

/* Returns true for a CREATE TABLE AS whose durable rows can be committed together with the table. */
static bool fills_new_table(const struct kl__run *r, const struct kl_plan *p) {
    if (p->kind != KL_PLAN_CREATE_TABLE_AS || !p->with_data || kl_temporary_number(p->create->ns) != 0) {
        return false;
    }
    return p->create->type == KL_TABLE_SHARED || (p->create->type == KL_TABLE_USER && !kl__is_sharded(r->engine));
}

/* Starts collecting the results of a statement that is split into several (such as a multi-action ALTER TABLE) or needs
 * its own transaction, and opens that transaction if none is open. If the whole request is one transaction, that
 * transaction must begin first. */
static enum kl_rc begin_pieces(struct kl__run *r, const struct kl__stmt *s) {
    bool awaits_request_transaction = r->open == NULL && r->request->transaction && r->current == 0;
    if (r->compound_results != NULL || awaits_request_transaction) {
        return KL_OK;
    }

    const struct kl_plan *p = s->bound.plan;
    bool checks_rows = kl__ddl_alters_each_row(p) || kl__ddl_constrains_domain(p);
    bool acts_on_commit =
        s->step == NULL && s->bound.explain == KL_EXPLAIN_NONE && kl__on_commit_needs_transaction(r, s);
    bool is_block = p->kind == KL_PLAN_DO || kl__is_block_call(r, s);
    return s->n_pieces > 0 || checks_rows || acts_on_commit || is_block || fills_new_table(r, p) ? kl__compound_begin(r)
                                                                                                 : KL_OK;
}

/* Returns true for a write to several users' partitions that cannot run as a job. */
static bool writes_users_atomically(const struct kl__stmt *s) {
    enum kl__write_reach reach = kl__write_reach(s);
    return reach == KL__REACH_NAMED || (reach == KL__REACH_ALL && s->bound.plan->write->n_returning > 0);
}

/* Starts a transaction for work that must be atomic: all statements of a transactional request, the parts of a
 * statement with data-modifying CTEs, a statement with FOR UPDATE or pg_notify(), a function call, UNDO or SHOW CHANGE.
 * Some writes over all users also need one. Returns false, without starting anything, in every other case. */
static bool start_atomic(struct kl__run *r, const struct kl__stmt *s) {
    bool whole = r->request->transaction && r->current == 0 && r->open == NULL && s->bound.plan->kind != KL_PLAN_BEGIN;
    enum kl_plan_kind kind = s->bound.plan->kind;
    if (!whole && s->step == NULL && kind != KL_PLAN_UNDO && kind != KL_PLAN_SHOW_CHANGE &&
        !kl__statement_takes_locks(s) && !kl__statement_notifies(s) && !kl__is_function_call(s) &&
        !writes_users_atomically(s)) {
        return false;
    }
    kl__run_enter(r);
    if (whole) {
        kl__txn_start_whole(r);
    } else {
        kl__txn_start_steps(r);
    }
    return true;
}

/* Starts a statement inside the open transaction. */
static void start_in_open_txn(struct kl__run *r, struct kl__stmt *s) {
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

static void end_after_counters(struct kl__run *r) {
    if (r->rc == KL_OK) {
        kl__run_end(r, KL_OK);
    } else {
        r->current = r->n_stmts - 1;
        kl__run_fail(r, r->rc);
    }
}

static void continue_after_counters(struct kl__run *r) {
    if (r->rc == KL_OK) {
        run_statements(r);
    } else {
        r->n_final = r->rc == KL_E_WRONG_GROUP ? r->n_stmts : r->n_final; /* values have already been returned */
        kl__run_fail(r, r->rc);
    }
}

/* Returns false for the statements that may read the rows of all users without keeping a transaction open. */
static bool has_default_timeout(const struct kl__run *r, const struct kl_plan *p) {
    if (p->kind == KL_PLAN_CREATE_INDEX || p->kind == KL_PLAN_ALTER_TABLE) {
        return r->open != NULL || kl__ddl_alters_each_row(p);
    }
    return true;
}

/* Checks that a bound statement can run in this Raft group and in its PostgreSQL transaction block. Opens a
 * transaction if that block or begin_pieces needs one. */
static enum kl_rc admit_statement(struct kl__run *r, struct kl__stmt *s) {
    if (kl__may_lack_shards(r->engine) && !kl__run_unblocks_recovery(r)) {
        KL_TRY(kl__run_check_home(r));
    }
    KL_TRY(kl__block_enter(r, s));
    return begin_pieces(r, s);
}

/* Sets the deadline of a statement, and its start time unless it is being retried. */
static void start_clock(struct kl__run *r, const struct kl_plan *p) {
    if (r->retries == 0) {
        r->started_ns = kl_clock_mono_ns();
    }
    if (r->do_block == NULL) { /* the statements of a DO block share its deadline */
        bool is_limited = r->timeout_ms > 0 && (r->timeout_is_explicit || has_default_timeout(r, p));
        r->ctx.until.deadline_ns = is_limited ? r->started_ns + r->timeout_ms * 1000000 : 0;
    }
}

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

    /* Advanced sequences are committed before the request succeeds, or a restart would reissue their values. */
    if (r->counters.n > 0) {
        kl__run_enter(r);
        kl__run_store_counters(r, end_after_counters);
        return;
    }
    kl__run_end(r, KL_OK);
}

/* Returns an error if the request was canceled, or if its caller's login has ended since the previous statement. */
static enum kl_rc check_before_statement(struct kl__run *r, const struct kl__stmt *s) {
    if (r->request->cancelled) {
        return KL_E_CANCELLED;
    }
    bool is_later = r->current > 0 || r->do_block != NULL || r->retries > 0;
    return is_later && s->piece == 0 && s->step_index == 0 ? kl__run_renew_access(r) : KL_OK;
}

/* Runs statements from r->current onward, until one continues asynchronously or the request ends. */
static void run_statements(struct kl__run *r) {
    int64_t turn_end_ns = 0;
    r->binding = (struct kl_sql_budget){.cpu_ns = KL__TURN_NS};
    while (r->current < r->n_stmts) {
        struct kl__stmt *s = &r->stmts[r->current];
        if (turn_end_ns != 0 && r->started_ns > turn_end_ns) {
            /* yield, so that the event loop can serve other requests */
            kl__run_to_loop(r, run_statements);
            return;
        }

        if (r->counters.n > 0 && r->open == NULL && kl__has_other_groups(r->engine)) {
            kl__run_enter(r); /* another group may run the rest of the request */
            kl__run_store_counters(r, continue_after_counters);
            return;
        }
        if (r->open != NULL && r->do_block == NULL && s->piece == 0 && s->step_index == 0) {
            kl__open_mark(r->open); /* precedes everything that can fail with KL_E_WRONG_GROUP */
            if (r->open->mark.is_valid) {
                kl__settings_save(r);
            }
        }
        if (kl__needs_account_table(r, s, kl__run_catalog(r))) {
            if (start_in_pool(r, create_account_table)) {
                fail_statement(r, r->rc);
            }
            return;
        }

        /* The catalog may have changed since the request was prepared, even through one of its own statements. */
        enum kl_rc rc = check_before_statement(r, s);
        if (rc == KL_OK) {
            rc = kl__run_bind_if_stale(r, s, r->engine_loop->cache);
        }
        if (kl__needs_pool(rc)) {
            r->bind_until = r->current + 1;
            start_binding_ahead(r);
            return;
        }
        if (rc == KL_OK) {
            rc = admit_statement(r, s);
        }
        if (rc != KL_OK) {
            fail_statement(r, rc);
            return;
        }

        kl__run_begin_statement(r, r->current);
        kl__run_reset_notices(r);
        r->is_repeatable = (kl_plan_is_dml(s->bound.plan) || s->bound.plan->kind == KL_PLAN_SELECT) &&
                           r->compound_results == NULL && r->do_block == NULL;
        start_clock(r, s->bound.plan);
        if (turn_end_ns == 0) {
            turn_end_ns = r->started_ns + KL__TURN_NS;
        }

        /* Unless the statement completes here, another thread may already be using the run when these calls return. */
        if (r->open != NULL && kl__open_includes(r, s)) {
            start_in_open_txn(r, s);
            return;
        }
        if (start_atomic(r, s) || !start_statement(r, s)) {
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

static void end_and_continue(struct kl__run *r) {
    if (end_statement(r)) {
        run_statements(r);
    }
}

static void await_groups_and_continue(struct kl__run *r) {
    if (!kl__has_other_groups(r->engine) || !kl__run_await_groups(r, false, end_and_continue)) {
        end_and_continue(r);
    }
}

static void deactivate_jobs_in_pool(struct kl__run *r) {
    r->engine->modules->deactivate_jobs_of(r->engine, r->stmts[r->current].bound.plan->user->id);
    kl__run_to_loop(r, await_groups_and_continue);
}

static void continue_after_statement(struct kl__run *r);

static void end_backfill_in_pool(struct kl__run *r) {
    struct kl_err err = {0};
    if (kl__backfill_end(r, &err) != KL_OK) { /* this does not change the statement's result */
        kl_log_warn("sql", "could not record the outcome of a backfill: %s", err.msg);
    }
    kl__run_to_loop(r, continue_after_statement);
}

/* Returns true if the current statement has dropped an account that may have scheduled jobs. */
static bool may_orphan_jobs(const struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->rc != KL_OK || !s->is_bound || s->bound.plan->kind != KL_PLAN_DROP_USER ||
        s->bound.explain != KL_EXPLAIN_NONE) {
        return false;
    }
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    bool has_extension = kl_cat_cron_jobs(cat) != NULL;
    kl_cat_release(cat);
    return has_extension;
}

/* Continues the request on its event loop after an asynchronous statement has completed. */
static void next_statement(struct kl__run *r) {
    r->bound_until = 0;
    if (r->bind_until > 0) {
        start_binding_ahead(r);
        return;
    }

    if (r->defined.own != NULL && r->rc == KL_OK && kl__index_build_committed(r)) {
        return;
    }
    if (!kl__backfill_has_ended(r) || kl__run_to_pool(r, end_backfill_in_pool) != KL_OK) {
        continue_after_statement(r);
    }
}

/* Ends the statement. Binds and retries it if its plan was stale, and restarts a DO block or function call after a
 * conflict. */
static void continue_after_statement(struct kl__run *r) {
    bool has_committed_ddl = r->defined.own != NULL;
    kl_catalog_state_release(&r->defined);

    if (r->rc == KL_E_CONFLICT && kl__compound_restart(r)) {
        run_statements(r);
        return;
    }

    /* If the retries for a stale plan run out, kl__run_fail reports a conflict. */
    if (r->rc == KL_E_STALE_PLAN && r->retries < KL__STALE_RETRIES) {
        r->retries++;
        r->binding = (struct kl_sql_budget){.cpu_ns = KL__TURN_NS};
        r->rc = kl__run_bind(r, &r->stmts[r->current], r->engine_loop->cache);
        if (kl__needs_pool(r->rc)) {
            r->bind_until = r->current + 1;
            start_binding_ahead(r);
            return;
        }
        if (r->rc == KL_OK) {
            run_statements(r);
            return;
        }
    }

    /* The query may have waited for its snapshot, and then have read rows that were written after a revocation. */
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->rc == KL_OK && s->is_bound && s->bound.plan->kind == KL_PLAN_SELECT && !kl_plan_is_write(s->bound.plan) &&
        !kl__is_function_call(s)) {
        r->rc = kl__run_check_access(r);
    }

    if (may_orphan_jobs(r) && kl__run_to_pool(r, deactivate_jobs_in_pool) == KL_OK) {
        return;
    }
    if (!kl__has_other_groups(r->engine) || !kl__run_await_groups(r, has_committed_ddl, end_and_continue)) {
        end_and_continue(r);
    }
}

static void run_unless_failed(struct kl__run *r) {
    /* KL_E_END means that a stored response replaces the statements. */
    if (r->rc != KL_OK) {
        kl__run_end(r, r->rc == KL_E_END ? KL_OK : r->rc);
        return;
    }
    run_statements(r);
}

static void search_key_in_pool(struct kl__run *r) {
    r->rc = kl__idempotency_search(r, r->err);
    kl__run_to_loop(r, run_unless_failed);
}

/* Runs the bound statements, unless binding failed, the request is invalid, or it has a stored response. */
static void run_bound(struct kl__run *r) {
    if (r->request->feed != NULL) {
        /* The idempotency key of a request with a streamed body does not identify a stored response. */
        if (r->rc == KL_OK && (r->n_stmts != 1 || r->stmts[0].bound.plan->kind != KL_PLAN_COPY)) {
            r->rc =
                kl_fail(r->err, KL_E_INVALID_INPUT, "/v1/api/copy accepts only a single COPY ... FROM STDIN statement");
        }
    } else if (r->request->idempotency_key.len > 0) {
        r->rc = kl__idempotency_begin(r);
    }

    if (r->rc == KL_OK && kl__idempotency_must_search(r)) {
        const enum kl_rc rc = kl__run_to_pool(r, search_key_in_pool);
        if (rc == KL_OK) {
            return;
        }
        r->rc = kl_fail(r->err, rc, "the server is overloaded; try again");
    }
    run_unless_failed(r);
}

static void fetch_and_run(struct kl__run *r) { kl__run_fetch_remote_rows(r, run_bound); }

static void prepare_request(struct kl__run *r);

/* Continues after the request has been prepared. If preparing any statement failed, no statement runs. */
static void begin_statements(struct kl__run *r) {
    if (r->engine->sharding->suspension != KL__NOT_SUSPENDED) {
        if (r->request->describe == NULL && kl__run_unblocks_recovery(r)) {
            run_bound(r);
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
    if (!kl__has_other_groups(r->engine) || !kl__run_await_feed(r, fetch_and_run, prepare_request)) {
        fetch_and_run(r);
    }
}

static enum kl_rc prepare(struct kl__run *r, struct kl_plan_cache *cache) {
    return r->request->describe != NULL ? kl__describe_prepare(r, cache) : kl__run_prepare(r, cache);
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
    begin_statements(r);
}

static void prepare_in_pool(struct kl__run *r) {
    struct kl__worker *w = kl_pool_thread_state();
    r->rc = kl_deadline_check(&r->ctx.until, r->err);
    if (r->rc == KL_OK) {
        r->rc = prepare(r, w->cache);
    }
    kl__run_to_loop(r, prepared_in_pool);
}

/* Attaches the request's open transaction, checks that this node can run the request, and prepares it. */
static void begin_request(struct kl__run *r) {
    /* A rejected request ends here, because later steps may replace an error or prepare the request again. */
    if (r->rc != KL_OK) {
        kl__run_end(r, r->rc);
        return;
    }

    r->rc = r->engine->stopping ? kl_fail(r->err, KL_E_SHUTTING_DOWN, "the server is shutting down")
                                : kl__run_acquire_open(r);
    if (kl__commit_needs_search(r, r->rc)) {
        set_binding_deadline(r);
        if (!start_in_pool(r, kl__commit_search)) {
            return;
        }
        kl_fail(r->err, r->rc, "the server is overloaded; try again");
    }

    if (r->rc == KL_OK) {
        r->rc = kl__run_check_limits(r);
    }
    if (r->rc == KL_OK && kl__is_joining(r->engine)) {
        r->rc = kl_fail(r->err, KL_E_CLUSTER_UNAVAILABLE, "this node's group is still joining the cluster");
    }
    prepare_request(r);
}

static void match_in_pool(struct kl__run *r) {
    r->rc = kl_user_statements_check(r->engine, r->request, r->err);
    kl__run_to_loop(r, begin_request);
}

/* Compares the request with the allowed statements, in the query pool if it is long, and then begins it. */
static void match_request(struct kl__run *r) {
    if (!kl_user_statements_apply(r->engine, &r->request->session)) {
        r->rc = KL_OK;
    } else if (!kl__must_bind_in_pool(r)) {
        r->rc = kl_user_statements_check(r->engine, r->request, r->err);
    } else if (start_in_pool(r, match_in_pool)) {
        kl_fail(r->err, r->rc, "the server is overloaded; try again");
    } else {
        return;
    }
    begin_request(r);
}

static void prepare_request(struct kl__run *r) {
    if (r->rc == KL_OK && (kl__must_bind_in_pool(r) || !prepare_on_loop(r))) {
        set_binding_deadline(r);
        if (!start_in_pool(r, prepare_in_pool)) {
            return;
        }
        kl_fail(r->err, r->rc, "the server is overloaded; try again");
    }
    begin_statements(r);
}

/* If this node is a follower that is too far behind and a leader is known, the error is KL_E_NOT_LEADER, so that the
 * leader can serve the request instead. */
enum kl_rc kl_engine_read_barrier_error(struct kl_engine *e, bool forwarded, struct kl_err *err) {
    struct kl_raft_state s;
    if (!forwarded) {
        KL_TRY(kl_raft_check_majority(e->cluster, err));
    }
    kl_raft_state(e->cluster, &s);
    if (forwarded) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader");
    }
    if (s.leader != 0 && s.role != KL_ROLE_LEADER) {
        return kl__fail_not_leader(e, err);
    }
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader; try again");
}

/* Called when the read barrier completes or fails. Checks that the client's session is still valid, and then begins the
 * request. */
static void after_read_barrier(struct kl__run *r) {
    struct kl_exec *x = r->request;
    enum kl_rc rc = r->is_caught_up ? KL_OK : kl_engine_read_barrier_error(r->engine, x->forwarded, r->err);
    if (rc == KL_OK && x->check_caller != NULL) {
        rc = x->check_caller(x);
    }
    if (rc == KL_OK) {
        match_request(r);
    } else {
        kl__run_end(r, rc);
    }
}

/* Returns true for the system tables that describe this node's own state, or its view of the other nodes. */
static bool is_status_table(uint32_t relation) {
    static const uint32_t status_tables[] = {KL_SYS_CLUSTER, KL_SYS_CLUSTER_GROUPS, KL_SYS_PROBLEMS, KL_SYS_SERVER_LOGS,
        KL_SYS_STATS, KL_SYS_STATS_HISTORY, KL_SYS_REQUESTS, KL_SYS_QUERIES, KL_SYS_TRANSACTIONS, KL_SYS_LIVE,
        KL_SYS_SETTINGS, KL_SYS_SHARDS, KL_SYS_RAFT_GROUPS, KL_SYS_PLACEMENTS, KL_SYS_LOCK_WAITS, KL_SYS_STATEMENTS};
    for (size_t i = 0; i < KL_LEN(status_tables); i++) {
        if (status_tables[i] == relation) {
            return true;
        }
    }
    return false;
}

/* Returns true if the request is a single SELECT from a status table such as system.cluster. Such a query skips the
 * read barrier, because it is needed most when the cluster has no leader. */
static bool is_status_query(struct kl__run *r) {
    if (kl_user_statements_apply(r->engine, &r->request->session)) {
        return false; /* the request must not be bound before match_request has checked it */
    }

    struct kl_stmt_text *texts;
    struct kl_slice sql = r->request->n_parts == 1 ? r->request->parts[0].sql : KL_SLICE_NONE;
    size_t n;
    if (sql.len == 0 || memmem(sql.ptr, sql.len, "system.", 7) == NULL || r->request->transaction_id.len > 0 ||
        kl__must_bind_in_pool(r) || kl_sql_split(sql, r->request->arena, &texts, &n, r->err) != KL_OK || n != 1) {
        return false;
    }

    struct kl__stmt s = {.text = texts[0], .part = &r->request->parts[0], .number = 1};
    bool matches = kl__run_bind(r, &s, r->engine_loop->cache) == KL_OK && s.bound.plan->kind == KL_PLAN_SELECT;
    matches = matches && s.bound.plan->table != NULL && is_status_table(s.bound.plan->table->id);
    if (s.is_bound) {
        kl_bound_release(&s.bound);
    }

    /* The request is bound again when it begins, so this trial must leave no error and use up no budget. */
    kl_err_clear(r->err);
    r->binding = (struct kl_sql_budget){.cpu_ns = KL__TURN_NS};
    return matches;
}

/* Returns true if this node's data is recent enough to run the request without a read barrier. */
static bool can_skip_read_barrier(struct kl_raft *c, const struct kl_exec *x) {
    struct kl_raft_state s;
    if (c == NULL || kl_raft_has_lease(c)) {
        return true;
    }
    if (x->forwarded || (x->max_staleness_ms >= 0 && !kl__only_changes_settings(x))) {
        return !x->forwarded && kl_raft_staleness_ms(c) <= x->max_staleness_ms;
    }
    kl_raft_state(c, &s);
    /* A node that is waiting for a snapshot transfer must not serve the request, because its store may be a placeholder
     * that will be discarded. */
    return !kl_raft_needs_snapshot(&s);
}

/* Applies the check of SET ROLE for set_config(). Runs on the thread that evaluates the call. */
static enum kl_rc check_role(struct kl_sequence_calls *calls, struct kl_slice role, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(calls, struct kl__run, sequences);
    struct kl_session login = r->request->session;
    if (kl_slice_eq_str(role, "none") || kl_slice_eq(role, login.user)) {
        return KL_OK;
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return kl_engine_act_as(r->engine, &login, role, &arena, err);
}

void kl_engine_exec(struct kl_engine_loop *l, struct kl_exec *x) {
    KL_ASSERT_ON_LOOP(l->loop);
    x->statement = 0;
    kl_engine_resume(l, x, NULL);
}

void kl_engine_resume(struct kl_engine_loop *l, struct kl_exec *x, const struct kl_last_ids *last_ids) {
    struct kl__run *r = kl__run_new(l, x, next_statement);
    if (r == NULL) {
        x->rc = kl_fail_memory_limit(&x->err);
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
    r->sequences.check_role = check_role;

    if (!can_skip_read_barrier(l->engine->cluster, x) && !is_status_query(r)) {
        kl__run_after_read_barrier(r, after_read_barrier);
    } else {
        match_request(r);
    }
}
