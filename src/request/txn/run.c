/* Runs the statements of a transaction in order, either on a writer thread or in the transaction's workspace,
 * which records its read set. */
#include "modules/undo/undo.h"
#include "request/do_block.h"
#include "request/each_user.h"
#include "request/function_call.h"
#include "request/groups/shared_write.h"
#include "request/migration/migration.h"
#include "request/notices.h"
#include "request/routine_host.h"
#include "request/txn/execute.h"
#include "request/txn/size_limit.h"
#include "sql/bind/routine/call.h"
#include "sql/settings/migration.h"
#include "sql/statement/statement.h"
#include "storage/writer/pool.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/foreign_keys.h"
#include "txn/open.h"
#include "txn/open_copy.h"
#include "txn/validate.h"

/* limit on expression evaluation steps plus bytes written, for a transaction's INSERT statements on a writer thread */
#define SHORT_STEPS ((uint64_t)4 << 20)

/* ---- running one statement ---- */

/* Sends the result of a write, unless it is a WITH item. */
static enum kl_rc send_write_result(
    struct kl__txn *x, struct kl__stmt *s, struct kl__write *write, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    bool is_migration = x->ws != NULL && kl__workspace_has_ddl(x->ws) && p->kind != KL_PLAN_INSERT &&
                        p->table->type == KL_TABLE_USER && s->session.role > KL_ROLE_USER;
    if (is_migration || kl__write_may_need_notice(write)) {
        if (!kl__writer_may_wait(x->run->writer)) {
            return KL_E_NEEDS_POOL;
        }
        kl__write_find_notice(x->run->engine, write);
    }
    if (kl__with_item(s) == NULL) {
        return kl__write_send_result(x->run, write, NULL, NULL, err);
    }
    return KL_OK;
}

/* Runs a client's write, counts its rows, and sends its result. */
static enum kl_rc write_and_send(
    struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__write write;
    kl__write_init(x->run, &s->bound, &write);
    write.keys = KL__KEYS_AS_DECLARED;
    const struct kl__txn_part part = {.bound = &s->bound,
        .write = &write,
        .item = kl__with_item(s),
        .worker = q,
        .arena = kl__statement_arena(x->run)};
    enum kl_rc rc = kl__txn_execute(x, &part, err);
    x->entry.writes += write.affected;
    x->matched += write.affected + write.unchanged;

    if (rc == KL_OK) {
        rc = kl__txn_check_overwrite(x, s->bound.plan, err);
    }
    if (rc == KL_OK) {
        rc = send_write_result(x, s, &write, err);
    }

    kl__write_deinit(&write);
    kl_arena_reset(&w->scratch);
    return rc;
}

/* Runs a client's query, and sends its result unless it is a WITH item. */
static enum kl_rc read_and_send(struct kl__txn *x, struct kl__stmt *s, struct kl__worker *q, struct kl_err *err) {
    if (s->bound.explain == KL_EXPLAIN_PLAN) {
        return kl__explain(x->run, &s->bound, err);
    }
    struct kl__txn_part part = {
        .bound = &s->bound, .sink = x->run->request->sink, .item = kl__with_item(s), .worker = q};
    if (!kl_sql_call_has_no_result(s->bound.plan)) {
        KL_TRY(kl__txn_execute(x, &part, err));
        return kl__check_unfetched_rows(x, s, err);
    }

    kl__rows_free(s->rows);
    s->rows = kl__rows_new(x->run->ctx.charge);
    part.sink = &s->rows->sink;
    KL_TRY(kl__txn_execute(x, &part, err));
    kl__run_message(x->run, 0, "CALL");
    return KL_OK;
}

/* Fires the AFTER triggers of an UNDO. With sharding, they are confined to the scope that the pass has written. */
static enum kl_rc fire_undo_triggers(const struct kl__undo_call *call, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(call->ctx, struct kl__run, ctx);
    if (call->pass != NULL && call->triggers->first != NULL) {
        const struct kl_change *c = &r->writer->changes[0];
        struct kl__footprint *f = &r->txn->footprint;
        *f = (struct kl__footprint){.writes = true};
        if (c->table->type == KL_TABLE_SHARED) {
            f->shared_table = c->table->id;
        } else {
            f->user_table = c->table->id;
            f->user_len = c->user.len;
            memcpy(f->user, c->user.ptr, c->user.len);
        }
    }
    return kl__txn_end_statement(r->txn, err);
}

/* Runs an UNDO for one scope. The last pass sends the rows of both passes as one result. */
static enum kl_rc run_undo_pass(
    struct kl__txn *x, struct kl__undo_call call, struct kl__writer *w, struct kl_err *err) {
    struct kl__run *r = x->run;
    struct kl_sink *to = call.to;
    const struct kl_plan_undo *received = kl__shared_undo_of(r->request);
    call.plan = received != NULL ? received : call.plan;
    struct kl__undo_pass pass = {.skips_own = x->undo_pass > 0 || received != NULL,
        .skips_shared = call.plan->change == 0 && !kl__owns_global_data(r->engine)};
    kl__rows_free(x->undo_rows[x->undo_pass]);
    x->undo_rows[x->undo_pass] = kl__rows_new(r->ctx.charge);
    call.to = &x->undo_rows[x->undo_pass]->sink;
    call.pass = &pass;
    KL_TRY(kl__begin_fixed_result(r, call.to, err));
    KL_TRY(pass.skips_own && pass.skips_shared ? kl__shared_undo_send(r, call.plan, call.to, err)
                                               : kl__undo(&call, x->ws, w, err));

    x->has_next_pass = pass.has_shared && (pass.has_own || pass.skips_shared);
    bool is_shared = received != NULL || (pass.has_shared && !x->has_next_pass);
    x->footprint = (struct kl__footprint){.user_len = is_shared ? 0 : r->ctx.session->user.len};
    memcpy(x->footprint.user, r->ctx.session->user.ptr, x->footprint.user_len);
    if (x->has_next_pass) {
        return KL_OK;
    }

    uint64_t n = 0;
    KL_TRY(kl__begin_fixed_result(r, to, err));
    for (size_t i = 0; i <= x->undo_pass; i++) {
        struct kl__rows_pos position = {0};
        for (const struct kl_val *row; (row = kl__rows_next(x->undo_rows[i], &position)) != NULL; n++) {
            KL_TRY(to->row(to, row, err));
        }
    }
    to->end(to, n);
    return KL_OK;
}

static enum kl_rc run_undo(struct kl__txn *x, const struct kl_plan *p, struct kl__writer *w, struct kl_err *err) {
    struct kl__run *r = x->run;
    const struct kl__undo_call call = {.engine = r->engine,
        .ctx = &r->ctx,
        .plan = p->undo,
        .snap = r->snap,
        .to = r->request->sink,
        .triggers = x->statement->triggers,
        .fire_triggers = fire_undo_triggers};
    if (p->kind == KL_PLAN_UNDO && kl__is_sharded(r->engine)) {
        return run_undo_pass(x, call, w, err);
    }
    KL_TRY(kl__begin_fixed_result(r, call.to, err));
    return p->kind == KL_PLAN_UNDO ? kl__undo(&call, x->ws, w, err) : kl__show_change(&call, err);
}

/* Runs one statement of a transaction according to its plan kind. */
static enum kl_rc run_statement(
    struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    x->run->engine->stats.statements++;
    switch (s->bound.plan->kind) {
    case KL_PLAN_USE:
        kl__run_report_namespace(x->run, s->bound.plan->name);
        return KL_OK;
    case KL_PLAN_SET_CONSTRAINTS:
        /* Without a workspace for uncommitted changes, the transaction is read-only and SET CONSTRAINTS has no
         * effect. */
        if (x->ws != NULL) {
            KL_TRY(kl__keys_set_mode(w, &x->run->ctx, s->bound.plan, err));
        }
        kl__run_message(x->run, 0, "SET CONSTRAINTS");
        return KL_OK;
    case KL_PLAN_SELECT:
        return read_and_send(x, s, q, err);
    case KL_PLAN_UNDO:
    case KL_PLAN_SHOW_CHANGE:
        return run_undo(x, s->bound.plan, w, err);
    case KL_PLAN_ACK:
    case KL_PLAN_PUBLISH:
        return kl__topic_in_transaction(x->run, s->bound.plan, w, err);
    default:
        if (kl__write_reach(s) != KL__REACH_ONE) {
            return kl__write_each_user(x, s, err);
        }
        return write_and_send(x, s, w, q, err);
    }
}

/* Runs a statement and logs it if it was slow. The time after the last statement is attributed to COMMIT. */
static enum kl_rc run_timed(
    struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    r->started_ns = kl_clock_mono_ns();
    r->row_locker = x->ws != NULL && kl__statement_takes_locks(s) ? &x->row_locker : NULL;
    enum kl_rc rc = run_statement(x, s, w, q, err);
    r->row_locker = NULL;
    kl__run_record_statement(r, s, rc);
    r->started_ns = kl_clock_mono_ns();
    x->entry.active_ns = r->started_ns;
    return rc;
}

/* Runs a statement on a writer thread, where it blocks other writes, and returns KL_E_NEEDS_POOL if it reads too
 * much. INSERT is instead limited by the bytes that the transaction has written and by the steps of its expressions. */
static enum kl_rc run_short(struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl_err *err) {
    if (s->bound.plan->kind == KL_PLAN_INSERT) {
        if (x->insert_steps + x->entry.bytes > SHORT_STEPS) {
            return KL_E_NEEDS_POOL;
        }
        KL_TRY(run_timed(x, s, w, w->worker, err));
        x->insert_steps += (uint64_t)(KL_BRIEF_STEPS - x->run->ctx.steps.left);
        return KL_OK;
    }

    const struct kl__metered_work work = kl__txn_begin_metered(x);
    return kl__txn_end_metered(x, work, run_timed(x, s, w, w->worker, err));
}

/* ---- running all statements ---- */

/* Returns true if the statement is a batch of a COPY, and more batches follow. */
static bool has_next_batch(const struct kl__run *r, const struct kl__stmt *s) {
    return r->open != NULL && r->do_block == NULL && s->session.connection != NULL &&
           kl_slice_starts_with(s->inner, KL_S(KL_CONTINUED_COPY)) && kl__may_be_copy_batch(s->bound.plan) &&
           kl__write_reach(s) != KL__REACH_ALL;
}

/* Returns true for the server's own deletions, which must complete however many rows they cascade to. */
static bool is_mandatory(const struct kl__run *r) {
    return r->ctx.erasure != NULL || r->request->session.cause == KL_CAUSE_RETENTION;
}

/* Returns the factor for the limits of one statement. The last batch of a COPY runs the triggers of all batches. */
static size_t limit_factor(const struct kl__run *r) {
    return r->open != NULL && r->open->copy != NULL ? r->open->copy->n_batches + 1 : 1;
}

/* Runs the statement that starts at r->stmts[first], including all of its steps. */
static enum kl_rc run_parts(
    struct kl__txn *x, size_t first, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    const struct kl__stmt *s = &r->stmts[first];
    kl__auto_statement statement;
    kl__txn_begin_statement(x, &statement, s->step != NULL);

    /* The batches of a COPY and the tables of a TRUNCATE are parts too, but each has its own call of this function. */
    bool continues = has_next_batch(r, s);
    if (continues || (r->open != NULL && r->open->copy != NULL)) {
        KL_TRY(kl__open_copy_begin_batch(
            r->open, s->bound.plan, &s->session, kl__write_reach(s) == KL__REACH_NAMED, !continues, err));
        statement.triggers = &r->open->copy->triggers;
        statement.postpones_keys = true;
    }
    statement.postpones_keys |= s->n_pieces > 0 && x->ws != NULL;
    KL_TRY(kl__txn_list_truncated(x, s, err));

    for (size_t i = first; i < first + KL_MAX(s->n_steps, (size_t)1); i++) {
        kl__run_begin_statement(r, i);
        kl__run_reset_notices(r);
        r->txn_started_us = r->ctx.now_us;
        if (r->request->cancelled) {
            return kl_deadline_fail(KL_E_CANCELLED, err);
        }
        if (w != NULL && w->kind == KL__ON_WRITER) {
            KL_TRY(run_short(x, &r->stmts[i], w, err));
        } else {
            KL_TRY(run_timed(x, &r->stmts[i], w, q, err));
        }
    }

    if (s->piece + 1 < s->n_pieces) {
        statement.postpones_keys = false; /* the last table's call checks the keys of all */
    }
    if (continues) {
        return KL_OK;
    }
    return kl__txn_end_statement(x, err);
}

static size_t bytes_written(const struct kl__txn *x) {
    if (x->ws != NULL) {
        return kl__workspace_bytes(x->ws);
    }
    size_t n = 0;
    for (size_t i = 0; i < x->n_shards; i++) {
        n += kl_batch_bytes(x->shards[i].shard->batch);
    }
    return n;
}

/* Returns true if the only statement is a query that calls a user-defined function. Like a DO block, that can run any
 * number of statements, so only the statement timeout and the memory budget limit it. */
static bool calls_function(const struct kl__txn *x) {
    const struct kl__stmt *s = &x->run->stmts[x->from];
    return x->to - x->from == 1 && kl__is_function_call(s) && s->bound.plan->kind == KL_PLAN_SELECT &&
           s->bound.plan->uses & KL_USES_ROUTINE;
}

/* Runs the transaction's statements in order, enforcing the size limit and checking deferred foreign keys. Returns
 * KL_E_END if the transaction ends with ROLLBACK. */
static enum kl_rc run_all(struct kl__txn *x, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    size_t before = w != NULL ? bytes_written(x) : 0;
    if (!x->implicit) {
        kl__run_begin_statement(r, x->from - 1);
        kl__run_message(r, 0, "Transaction started (%s)", x->id);
    }

    for (size_t i = x->from; i < x->to; i += KL_MAX(r->stmts[i].n_steps, (size_t)1)) {
        KL_TRY(kl__txn_check_backfill_size(x, r->stmts[i].bound.plan, err));
        KL_TRY(run_parts(x, i, w, q, err));

        x->entry.bytes = w != NULL ? bytes_written(x) - before : 0;
        /* UNDO is exempt from the transaction size limit, because it must be able to revert any commit. So are an
         * erasure and RETAIN. Their memory is still limited. */
        if (x->entry.bytes > KL__TXN_BYTES_MAX * limit_factor(r) && r->stmts[i].bound.plan->kind != KL_PLAN_UNDO &&
            !is_mandatory(r) && !calls_function(x)) {
            return kl__txn_fail_too_large(x, err);
        }
    }

    if (w != NULL && r->request->check_row_count != NULL && r->do_block == NULL) {
        KL_TRY(r->request->check_row_count(r->request, kl__results_last_count(&x->results), err));
    }

    r->current = x->to;
    if (x->ws != NULL && r->open == NULL && !x->rollback) {
        KL_TRY(kl__keys_check_deferred(w, &r->ctx, true, err));
    }
    x->entry.state = x->rollback ? KL__TXN_ROLLING_BACK : KL__TXN_COMMITTING;
    return x->rollback ? KL_E_END : KL_OK;
}

/* Returns the time limit of a writing transaction in milliseconds, or 0. A migration, an erasure or RETAIN replaces
 * it by setting its own statement timeout. */
static int64_t time_limit_ms(const struct kl__run *r) {
    bool is_replaced = kl__migration_is_marked(r) && kl_role_is_admin(r->request->session.actor_role) &&
                       (r->timeout_is_explicit || kl_session_has_set_timeout(&r->request->session));
    return is_replaced || is_mandatory(r) ? 0 : r->engine->options.transaction_timeout_ms * (int64_t)limit_factor(r);
}

/* A writing transaction buffers its results and is subject to execution.transaction_timeout_ms. */
enum kl_rc kl__txn_run(struct kl__txn *x, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    if (w == NULL) {
        enum kl_rc rc = run_all(x, NULL, q, err);
        r->txn_started_us = 0;
        return rc;
    }

    struct kl_sink *to = r->request->sink;
    int64_t limit_ms = calls_function(x) ? 0 : time_limit_ms(r), deadline = r->ctx.until.deadline_ns;
    int64_t until = kl_clock_mono_ns() + limit_ms * 1000000;
    bool is_shortened = limit_ms > 0 && (deadline == 0 || until < deadline);
    if (is_shortened) {
        r->ctx.until.deadline_ns = until;
    }

    /* This may be a repeated attempt, whose results and totals replace those of the previous one. */
    kl__results_clear(&x->results);
    x->entry.writes = x->matched = 0;
    x->read_steps = 0;
    x->insert_steps = 0;
    x->entry.bytes = 0;
    r->request->sink = &x->results.sink;
    r->writer = w;
    struct kl__routine_host host;
    kl__routine_host_begin(&host, x);

    enum kl_rc rc = run_all(x, w, q, err);

    kl__routine_host_end(&host);
    r->txn_started_us = 0;
    r->writer = NULL;
    r->request->sink = to;
    r->ctx.until.deadline_ns = deadline;

    if (rc == KL_E_TIMEOUT && is_shortened && kl_clock_mono_ns() >= until) {
        kl_fail(err, rc, "canceling statement due to transaction timeout (execution.transaction_timeout_ms = %lld)",
            (long long)r->engine->options.transaction_timeout_ms);
        if (kl__migration_is_marked(r)) {
            kl_err_hint(err, "To replace this limit, start the file with SET statement_timeout.");
        }
    }
    return rc;
}
