/* Runs the statements of a transaction in order, either on a writer thread or in the transaction's workspace,
 * which records its read set. */
#include "modules/undo/undo.h"
#include "request/attempt.h"
#include "request/each_user.h"
#include "request/migration.h"
#include "request/notices.h"
#include "request/shared_write.h"
#include "request/txn.h"
#include "sql/statement/statement.h"
#include "storage/writer/pool.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/trigger_queue.h"
#include "txn/open.h"
#include "txn/validate.h"
#include "request/routine_host.h"
#include "request/do_block.h"
#include "sql/bind/routine_call.h"

/* limit on expression evaluation steps plus bytes written, for a transaction's INSERT statements on a writer thread */
#define SHORT_STEPS ((uint64_t)4 << 20)
#define MAX_BYTES ((size_t)100 << 20) /* maximum number of bytes that one transaction may write */

/* ---- running one statement ---- */

/* Sends the result of a write, or keeps its RETURNING rows if it is a named step of a data-modifying WITH. */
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
    if (s->step == NULL || s->step->name.len == 0) {
        return kl__write_send_result(x->run, write, NULL, NULL, err);
    }
    kl__rows_free(s->rows); /* keep the RETURNING rows for the later steps */
    s->rows = write->returning;
    write->returning = NULL;
    return KL_OK;
}

/* Fails if the statement continues a COPY whose first batch has already fired statement-level triggers. */
static enum kl_rc check_continued_copy(const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_slice prefix = KL_S(KL_CONTINUED_COPY);
    for (const struct kl_bound_trigger *t = s->bound.plan->write->after_insert; t != NULL; t = t->next) {
        if (!t->is_per_row && kl_slice_eq(kl_slice(s->inner.ptr, KL_MIN(s->inner.len, prefix.len)), prefix)) {
            kl_fail(err, KL_E_UNSUPPORTED,
                "COPY of several batches is not supported for a table with a statement-level trigger");
            kl_err_hint(err, "Send fewer rows per COPY, or use `kalam import`.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Runs an INSERT, UPDATE or DELETE through the writer w, records its read set, and sends its result. */
static enum kl_rc run_write(
    struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    struct kl__write write;
    struct kl_scope scope = kl_table_scope(s->bound.plan->table, s->session.user, r->engine->user_shards);
    KL_TRY(check_continued_copy(s, err));

    kl__write_init(r, &s->bound, &write);
    write.triggers = x->triggers;
    write.unseen_seq = x->unseen_seq;
    write.keys = s->step != NULL || s->n_pieces > 0 ? KL__KEYS_LATER : KL__KEYS_AS_DECLARED;

    enum kl_rc rc =
        s->bound.plan->write->query != NULL ? kl__write_query(r, &write, q, kl__statement_arena(r), err) : KL_OK;
    if (rc == KL_OK) {
        rc = kl__dml_run(&write, w, kl__writer_shard(w, scope.shard), err);
    }
    x->entry.writes += write.affected;
    x->matched += write.affected + write.unchanged;
    if (rc == KL_E_CONFLICT) {
        /* Report an internal error: a conflict should be impossible here, because no other transaction writes through
         * this writer. */
        rc = kl_fail(err, KL_E_INTERNAL, "unexpected write conflict between statements of the same transaction");
    }

    /* At READ COMMITTED, the read set does not cover what earlier statements have read, so these checks keep a
     * migration from destroying rows that it has not copied. */
    if (rc == KL_OK && x->ws != NULL && x->read_committed && s->bound.plan->truncate) {
        rc = kl__workspace_check_overwrite(x->ws, s->bound.plan->table->id, err);
    } else if (rc == KL_OK && x->ws != NULL && x->read_committed) {
        rc = kl__workspace_check_altered(x->ws, err);
    }
    if (rc == KL_OK) {
        rc = kl__txn_note_write(x, &write, &w->scratch, err);
    }
    if (rc == KL_OK) {
        rc = send_write_result(x, s, &write, err);
    }

    kl__write_deinit(&write);
    kl_arena_reset(&w->scratch);
    return rc;
}

/* Runs a query and records its read set. The rows of a WITH item are stored for the later steps instead of sent. */
static enum kl_rc run_read(struct kl__txn *x, struct kl__stmt *s, struct kl__worker *q, struct kl_err *err) {
    struct kl_sink *sink = x->run->request->sink;
    if (s->step != NULL && s->step->name.len > 0) {
        if (s->result_table == NULL) {
            return KL_OK; /* each step that reads the item evaluates it */
        }
        kl__rows_free(s->rows);
        s->rows = kl__rows_new(x->run->ctx.charge);
        sink = &s->rows->sink;
    }
    if (s->bound.explain == KL_EXPLAIN_PLAN) {
        return kl__explain(x->run, &s->bound, err);
    }
    bool has_no_result = kl_sql_call_has_no_result(s->bound.plan);
    if (has_no_result) {
        kl__rows_free(s->rows);
        s->rows = kl__rows_new(x->run->ctx.charge);
        sink = &s->rows->sink;
    }
    KL_TRY(s->bound.explain == KL_EXPLAIN_NONE ? kl__read(x->run, &s->bound, sink, q, err)
                                               : kl__explain_analyze(x->run, &s->bound, q, err));
    if (has_no_result) {
        kl__run_message(x->run, 0, "CALL");
    }
    enum kl_rc rc = kl__txn_note_read(x, &s->bound, &q->scratch, err);
    kl_arena_reset(&q->scratch);
    return rc;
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
    return kl__txn_fire_triggers(r->txn, err);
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
        .triggers = x->triggers,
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
        return run_read(x, s, q, err);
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
        return run_write(x, s, w, q, err);
    }
}

/* Runs a statement and logs it if it was slow. The time after the last statement is attributed to COMMIT. */
static enum kl_rc run_timed(
    struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl__worker *q, struct kl_err *err) {
    struct kl__run *r = x->run;
    r->started_ns = kl_clock_mono_ns();
    struct kl__isolation isolation;
    KL_TRY(kl__txn_isolate_reads(x, &s->bound, &isolation, err));
    r->row_locker = x->ws != NULL && kl__statement_takes_locks(s) ? &x->row_locker : NULL;
    enum kl_rc rc = run_statement(x, s, w, q, err);
    kl__txn_end_isolation(x, &isolation);
    r->row_locker = NULL;
    kl__slow_check(r, s, rc);
    r->started_ns = kl_clock_mono_ns();
    x->entry.active_ns = r->started_ns;
    return rc;
}

/* Runs a statement on a writer thread, where it blocks other writes, and returns KL_E_NEEDS_POOL if it reads rows for
 * too long. INSERT is limited by the bytes that the transaction has written and by the steps of its expressions,
 * instead of by time. */
static enum kl_rc run_short(struct kl__txn *x, struct kl__stmt *s, struct kl__writer *w, struct kl_err *err) {
    if (s->bound.plan->kind == KL_PLAN_INSERT) {
        if (x->insert_steps + x->entry.bytes > SHORT_STEPS) {
            return KL_E_NEEDS_POOL;
        }
        KL_TRY(run_timed(x, s, w, w->worker, err));
        x->insert_steps += (uint64_t)(KL_BRIEF_STEPS - x->run->ctx.steps.left);
        return KL_OK;
    }

    int64_t begun_ns = kl_clock_mono_ns();
    int64_t deadline_ns = kl__deadline_shorten(&x->run->ctx, KL__TXN_READ_NS - x->read_ns);
    enum kl_rc rc = run_timed(x, s, w, w->worker, err);
    x->read_ns += kl_clock_mono_ns() - begun_ns;
    return kl__deadline_restore(&x->run->ctx, deadline_ns, rc);
}

/* ---- running all statements ---- */

/* Makes all steps of a data-modifying WITH statement read the state from before its first step, and ends that mode at
 * the next statement. */
static void begin_step(struct kl__txn *x, const struct kl__stmt *s) {
    bool of_many = s->step != NULL;
    if (x->ws != NULL && (of_many ? s->step_index == 0 : x->unseen_seq > 0)) {
        kl__workspace_mark(x->ws, of_many);
        x->unseen_seq = of_many ? kl__writer_first_seq(x->run->writer) : 0;
    }
}

static size_t bytes_written(const struct kl__txn *x) {
    size_t n = 0;
    for (size_t i = 0; x->ws == NULL && i < x->n_shards; i++) {
        n += kl_batch_bytes(x->shards[i].shard->batch);
    }
    return x->ws != NULL ? kl__workspace_bytes(x->ws) : n;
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

    for (size_t i = x->from; i < x->to; i++) {
        struct kl__stmt *s = &r->stmts[i];
        kl__run_begin_statement(r, i);
        kl__run_reset_notices(r);
        r->txn_started_us = r->ctx.now_us;
        if (r->request->cancelled) {
            return kl_deadline_fail(KL_E_CANCELLED, err);
        }

        begin_step(x, s);
        if (w != NULL && w->kind == KL__ON_WRITER) {
            KL_TRY(run_short(x, s, w, err));
        } else {
            KL_TRY(run_timed(x, s, w, q, err));
        }

        /* The foreign keys of a statement with several steps or parts are checked only after the last one. */
        if (x->ws != NULL && (s->step != NULL ? s->step_index + 1 == s->n_steps : s->piece + 1 == s->n_pieces)) {
            kl__workspace_mark(x->ws, false);
            KL_TRY(kl__keys_check_deferred(w, &r->ctx, false, err));
        }
        if (x->triggers != NULL && s->step_index + 1 >= s->n_steps) {
            KL_TRY(kl__txn_fire_triggers(x, err));
        }

        x->entry.bytes = w != NULL ? bytes_written(x) - before : 0;
        /* UNDO is exempt from the transaction size limit, because it must be able to revert any commit. Its memory is
         * still limited. */
        if (x->entry.bytes > MAX_BYTES && s->bound.plan->kind != KL_PLAN_UNDO) {
            return kl_fail(err, KL_E_TOO_LARGE, "transaction \"%s\" exceeded buffer limit of %zu bytes and was aborted",
                x->id, MAX_BYTES);
        }
    }

    r->current = x->to;
    if (x->ws != NULL && r->open == NULL && !x->rollback) {
        KL_TRY(kl__keys_check_deferred(w, &r->ctx, true, err));
    }
    x->entry.state = x->rollback ? KL__TXN_ROLLING_BACK : KL__TXN_COMMITTING;
    return x->rollback ? KL_E_END : KL_OK;
}

/* Returns the time limit of a writing transaction in milliseconds, or 0. A migration replaces it by setting its own
 * statement timeout. */
static int64_t time_limit_ms(const struct kl__run *r) {
    bool is_replaced =
        r->timeout_is_explicit && kl_role_is_admin(r->request->session.actor_role) && kl__migration_is_marked(r);
    return is_replaced ? 0 : r->engine->options.transaction_timeout_ms;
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
    int64_t limit_ms = time_limit_ms(r), deadline = r->ctx.until.deadline_ns;
    int64_t until = kl_clock_mono_ns() + limit_ms * 1000000;
    bool is_shortened = limit_ms > 0 && (deadline == 0 || until < deadline);
    if (is_shortened) {
        r->ctx.until.deadline_ns = until;
    }

    /* This may be a repeated attempt, whose results and totals replace those of the previous one. */
    kl__results_clear(&x->results);
    x->entry.writes = x->matched = 0;
    x->read_ns = x->unseen_seq = 0;
    x->insert_steps = 0;
    x->entry.bytes = 0;
    r->request->sink = &x->results.sink;
    r->writer = w;
    struct kl__trigger_queue triggers;
    kl__trigger_queue_init(&triggers, w->scratch.charge);
    x->triggers = &triggers;
    struct kl__routine_host host;
    kl__routine_host_begin(&host, x);

    enum kl_rc rc = run_all(x, w, q, err);

    kl__routine_host_end(&host);
    x->triggers = NULL;
    kl__trigger_queue_clear(&triggers);
    r->txn_started_us = 0;
    r->writer = NULL;
    r->request->sink = to;
    r->ctx.until.deadline_ns = deadline;

    if (rc == KL_E_TIMEOUT && is_shortened && kl_clock_mono_ns() >= until) {
        kl_fail(err, rc, "canceling statement due to transaction timeout (execution.transaction_timeout_ms = %lld)",
            (long long)limit_ms);
        if (kl__migration_is_marked(r)) {
            kl_err_hint(err, "To replace this limit, start the file with SET statement_timeout.");
        }
    }
    return rc;
}
