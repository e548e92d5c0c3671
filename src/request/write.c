/* The request's side of INSERT, UPDATE and DELETE.
 *
 *   loop ── writer (dml.c) ── loop: result
 *             └ many rows, archived rows or a slow expression ┐
 *   loop ── a query or costly triggers ─────────────────────> optimistic execution (txn/optimistic.c) ── loop: result
 *
 * On the writer thread, a write is always serializable. An optimistic one has the isolation level of its session.
 *
 * Rows of STREAM tables are stored in the writer thread's own memory, so no other thread can write them. For such a
 * table, the nested query runs in the query pool and its rows are passed to the writer. Policy subqueries that the
 * writer cannot evaluate immediately, and the slow filter of a DELETE, are also evaluated in the pool. */
#include "request/access.h"
#include "request/attempt.h"
#include "request/groups/cross_shard.h"
#include "request/lock_tables.h"
#include "request/migration/backfill.h"
#include "request/migration/empty_partition.h"
#include "request/migration/migration.h"
#include "request/notices.h"
#include "request/routine_host.h"
#include "request/steps.h"
#include "request/txn/deferred_barrier.h"
#include "request/txn/execute.h"
#include "request/txn/rehearsal.h"
#include "request/txn/results.h"
#include "sql/expr/node.h"
#include "storage/history/history.h"
#include "storage/quota/quota.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/pool.h"
#include "txn/dml/foreign_keys.h"

enum kl_rc kl__write_send_result(struct kl__run *r, const struct kl__write *x, const struct kl__workspace *ws,
    struct kl_steps *steps, struct kl_err *err) {
    const struct kl_plan *p = x->bound->plan;
    if (p->write->n_returning > 0) {
        return kl__send_result_rows(x->returning, ws, r->request->sink, steps, err);
    }

    const char *verb = kl_write_result_verb(p);
    /* PostgreSQL reports the number of matched rows, including unchanged ones. */
    uint64_t n = x->affected + x->unchanged;
    /* A partial backfill has already raised a notice. */
    if (x->skipped_other_users && !kl__backfill_may_be_partial(r, p) && !kl__has_chosen_users(x->ctx->session)) {
        r->request->result.has_notice = true;
        kl__run_message(r, n,
            "%s %llu row(s). Notice: %s is a USER table, so the statement did not apply to the rows of other users. "
            "Use EXECUTE AS USER for one user's rows, or EXECUTE AS ALL USERS for all rows",
            verb, (unsigned long long)n, p->table->qualified.ptr);
        return KL_OK;
    }
    kl__run_message(r, n, "%s %llu row(s)", verb, (unsigned long long)n);
    return KL_OK;
}

/* ---- ending the statement ---- */

static void end_write(struct kl__run *r) {
    kl__write_deinit(&r->write);
    kl__optimistic_end(r);
    r->resume(r);
}

/* Ends the statement with an error. May be called from any thread that owns the run. */
static void fail_write(struct kl__run *r, enum kl_rc rc) {
    r->rc = rc;
    kl__run_to_loop(r, end_write);
}

static void send_result(struct kl__run *r) {
    struct kl_charge *charge = r->ctx.charge;
    if (charge != NULL) {
        charge->forced = true; /* the write has committed, so the memory limit must not make it appear to have failed */
    }
    int64_t change = r->optimistic != NULL ? kl__workspace_change(r->optimistic->ws) : r->write.change;
    r->request->change = change != 0 ? change : r->request->change;
    r->rc = kl__write_send_result(
        r, &r->write, r->optimistic != NULL ? r->optimistic->ws : NULL, kl__steps_after_commit(r), r->err);
    kl__explain_unsent_results(r);
    if (charge != NULL) {
        charge->forced = false;
    }
}

static void start_sending(struct kl__run *r) {
    kl__run_send(r, kl__result_weight(r->write.returning), send_result, end_write);
}

static void find_notice(struct kl__run *r) {
    kl__write_find_notice(r->engine, &r->write);
    kl__run_to_loop(r, start_sending);
}

/* Sends the result of a write that has succeeded, unless its deferred barrier fails. The notice that other users' rows
 * were not affected is omitted if the query pool is full. */
static void finish_write(struct kl__run *r) {
    if (kl__deferred_barrier_start(r, finish_write)) {
        return;
    }
    if (r->rc != KL_OK) {
        end_write(r);
    } else if (!kl__write_may_need_notice(&r->write) || kl__run_to_pool(r, find_notice) != KL_OK) {
        start_sending(r);
    }
}

/* ---- optimistic execution ---- */

static enum kl_rc run_statement(struct kl__txn *txn, const struct kl__txn_part *part, struct kl_err *err) {
    kl__auto_statement statement;
    kl__txn_begin_statement(txn, &statement, false);
    KL_TRY(kl__txn_execute(txn, part, err));
    return kl__txn_end_statement(txn, err);
}

/* Runs a write as a transaction of its own, up to the commit. `ws` is NULL on a writer thread, which defers no foreign
 * key checks. `q` runs the write's query, and is NULL if the write already has its input. */
static enum kl_rc run_transaction(
    struct kl__run *r, struct kl__workspace *ws, struct kl__write *x, struct kl__worker *q, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    const struct kl_table *t = x->bound->plan->table;
    if (x->rejected_rows == NULL && (t->n_triggers > 0 || t->n_children > 0)) {
        x->keys = KL__KEYS_AS_DECLARED; /* a trigger may still satisfy a deferred foreign key */
    }

    /* The batches of an import or of CREATE TABLE AS are not one transaction with the reads that produced them. */
    bool read_committed = q == NULL || kl__statement_reads_committed(r);
    if (!read_committed) {
        KL_TRY(kl__txn_open_plan(ws, x->ctx->session->user, x->bound->plan, err));
    }

    struct kl__txn txn = {.run = r, .ws = ws, .read_committed = read_committed, .row_locker.lock = kl__txn_lock_row};
    const struct kl__txn_part part = {.bound = x->bound, .write = x, .worker = q, .arena = r->request->arena};
    struct kl__routine_host host;
    kl__routine_host_begin(&host, &txn);
    r->writer = w;
    enum kl_rc rc = run_statement(&txn, &part, err);
    r->writer = NULL;
    kl__routine_host_end(&host);
    KL_TRY(rc);

    return ws != NULL ? kl__keys_check_deferred(w, x->ctx, true, err) : KL_OK;
}

/* Calls run_transaction for a workspace, and sets the shards of its commit. */
static enum kl_rc run_in_workspace(
    struct kl__run *r, struct kl__workspace *ws, struct kl__write *x, struct kl__worker *q, struct kl_err *err) {
    KL_TRY(kl__workspace_open(ws, x->bound->plan->table, x->ctx->session->user, err));
    KL_TRY(kl__footprint_add_write(r, x->bound->plan->table, err)); /* selects the partition for pg_notify() */

    struct kl__writer *w = kl__workspace_enter(ws);
    enum kl_rc rc = run_transaction(r, ws, x, q, err);
    kl__workspace_leave(ws);
    KL_TRY(rc);

    /* The shards are known only now, because triggers can use both USER and SHARED tables. */
    struct kl__optimistic *b = r->optimistic;
    b->shards = KL_ARENA_ARRAY(&w->drain, struct kl__txn_shard, w->n_own + 1); /* and the metadata shard */
    KL_TRY_ALLOC(b->shards != NULL, err);
    b->n_shards = 0;
    for (uint16_t shard; kl__workspace_shard(ws, b->n_shards, &shard);) {
        b->shards[b->n_shards++].shard = kl__shard(r->engine, shard);
    }
    return KL_OK;
}

enum kl_rc kl__write_in_workspace(
    struct kl__run *r, struct kl__workspace *ws, struct kl__write *x, struct kl_err *err) {
    return run_in_workspace(r, ws, x, NULL, err);
}

/* Runs the write, and its query if it has one, in a workspace. */
static enum kl_rc run_optimistic(
    struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err) {
    if (!kl__plan_is_valid(kl__workspace_cat(ws), r->write.bound->plan)) {
        return KL_E_STALE_PLAN;
    }

    /* An earlier attempt may have raised the same notices. */
    kl__run_reset_notices(r);
    if (kl_write_runs_queries(r->write.bound->plan)) {
        KL_TRY(kl__lock_tables(r, &r->stmts[r->current], err));
    }
    return run_in_workspace(r, ws, &r->write, q, err);
}

static void optimistic_done(struct kl__run *r) {
    kl__optimistic_copy_result(r);
    if (r->rc == KL_OK) {
        finish_write(r);
        return;
    }
    r->err->position = 0;
    end_write(r);
}

static void start_optimistic(struct kl__run *r) {
    struct kl__optimistic *b = KL_ARENA_NEW(r->request->arena, struct kl__optimistic);
    if (b == NULL) {
        fail_write(r, kl_fail_memory(r->err));
        return;
    }
    *b = (struct kl__optimistic){.retries_longer = true, .write = run_optimistic, .done = optimistic_done};
    kl__optimistic_start(r, b);
}

/* ---- on the writer thread ---- */

/* Runs a write and its triggers directly on the writer thread. */
static enum kl_rc apply_with_triggers(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl__run *r = KL_CONTAINER_OF(c, struct kl__run, write.cmd);
    if (!kl__plan_is_valid(w->cat, r->write.bound->plan)) {
        return KL_E_STALE_PLAN;
    }

    /* The write may have to run again, in the pool or after a wait for a lock. The attempt tracks the effects that a
     * rollback of the batch does not undo. */
    struct kl__attempt attempt;
    kl__attempt_begin(&attempt, &r->ctx);
    KL_TRY(kl__attempt_end(&attempt, r->engine, &r->ctx, run_transaction(r, NULL, &r->write, NULL, &c->err)));

    /* Quotas and history cover the rows of the triggers too, so they come last. */
    KL_TRY(kl__quota_end(w, &c->err));
    return kl__journal_end(w, &r->write.change, &c->err);
}

static enum kl_rc apply_write(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__run *r = KL_CONTAINER_OF(c, struct kl__run, write.cmd);
    const size_t mark = kl__deferred_barrier_mark(w);
    KL_TRY(kl__plan_has_triggers(r->write.bound->plan) ? apply_with_triggers(c, w, s) : kl__dml_apply(c, w, s));
    return kl__deferred_barrier_check(r, w, mark, &c->err);
}

static bool is_closed(const struct kl__cmd *c) {
    const struct kl__write *x = KL_CONTAINER_OF(c, const struct kl__write, cmd);
    const struct kl_table *t = x->bound->plan->table;
    const struct kl_scope scope = kl_table_scope(t, x->ctx->session->user, c->engine->user_shards);
    return kl__scope_is_closed(c->engine, &scope, t->id);
}

/* Returns true for a DELETE whose WHERE clause has not yet been evaluated into a list of matching rows. */
static bool has_pending_filter(const struct kl__write *x) {
    const struct kl_plan *p = x->bound->plan;
    return p->kind == KL_PLAN_DELETE && p->dml->filter != NULL && x->input_rows == NULL;
}

/* Sends the _seq of each row of `src` that passes the filter of a DELETE to `to`. `row` is ev->row. */
static enum kl_rc send_matching_seqs(const struct kl_plan *p, struct kl_source *src, struct kl_eval *ev,
    struct kl_val *row, struct kl_sink *to, struct kl_err *err) {
    const struct kl_sink_col col = {.name = KL_S("_seq"), .type = {.id = KL_T_BIGINT}};
    enum kl_rc rc = to->begin(to, &col, 1, err);
    while (rc == KL_OK) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        bool matches = false;
        rc = src->next(src, row, err);
        if (rc == KL_OK) {
            rc = kl_expr_test_row(p->dml->filter, ev, &matches, err);
        }
        if (rc == KL_OK && matches) {
            rc = to->row(to, &row[p->table->n_cols], err);
        }
        kl_arena_rewind(ev->arena, mark);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Evaluates the filter of a DELETE from a STREAM table, and stores the _seq of the matching rows as the write's input.
 * Rows of a stream never change, so the writer need not evaluate the filter again. Runs in the query pool. */
static enum kl_rc choose_stream_rows(struct kl__run *r, struct kl_policy_state *g, struct kl_eval *ev) {
    const struct kl_plan *p = r->write.bound->plan;
    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, p->dml->n_slots);
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = p->table,
        .user = kl_table_scope(p->table, r->ctx.session->user, r->engine->user_shards).user,
        .slots = p->dml->slots,
        .n_slots = p->dml->n_slots,
        .arena = ev->arena,
        .until = &r->ctx.until,
        .policy_filter = p->policy_filter,
        .bypass_policies = p->policy_filter == NULL,
        .policy_state = g};
    struct kl_source *src;
    KL_TRY_ALLOC(row != NULL, r->err);
    ev->row = row;
    r->write.input_rows = kl__rows_new(r->ctx.charge);
    KL_TRY(kl__open_path(r->engine, &scan, &p->access, ev, NULL, &src, r->err));
    enum kl_rc rc = send_matching_seqs(p, src, ev, row, &r->write.input_rows->sink, r->err);
    src->close(src);
    return rc;
}

/* Posts the writer command. The writer thread then owns the request's state. */
static void post_command(struct kl__run *r) {
    enum kl_rc rc = kl__run_post_write(r);
    if (rc != KL_OK) {
        fail_write(r, rc);
    }
}

static void post_unless_revoked(struct kl__run *r) {
    r->rc = KL_OK;
    if (kl__run_withhold_if_revoked(r)) {
        end_write(r);
    } else {
        post_command(r);
    }
}

/* Continues after the query pool has prepared the command with the result rc. It may have read rows that were written
 * after a revocation, which only the event loop can check. */
static void post_prepared(struct kl__run *r, enum kl_rc rc) {
    if (rc != KL_OK) {
        fail_write(r, rc);
    } else if (kl__run_account_has_changed(r)) {
        kl__run_to_loop(r, post_unless_revoked);
    } else {
        post_command(r);
    }
}

/* Does the slow parts of a write to a STREAM table in the query pool, and posts the command again. The writer thread
 * then owns the request's state. */
static void prepare_stream_write(struct kl__run *r) {
    struct kl__read_view view;
    struct kl_policy_state g;
    struct kl_eval ev;
    struct kl_expr_set *in_lists = NULL;
    struct kl_arena *scratch = &((struct kl__worker *)kl_pool_thread_state())->scratch;
    struct kl_arena_mark mark = kl_arena_mark(scratch);

    kl__run_reset_notices(r);
    kl__eval_init(r, r->write.bound, scratch, &ev);
    ev.sets = &in_lists;
    kl_policy_state_init(&g, r->engine, r->write.bound->plan, &ev);
    kl__read_view_take(r->engine->options.store, &view);
    g.base_scan =
        (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .view = &view, .snap = view.snap, .until = &r->ctx.until};

    /* The plan is checked after the snapshot is taken, so that no row in the snapshot has a newer schema. */
    enum kl_rc rc = kl__plan_is_valid_now(r->engine, r->write.bound->plan) ? KL_OK : KL_E_STALE_PLAN;
    if (rc == KL_OK) {
        rc = kl_subqueries_read(&g.ev, NULL, r->err);
    }
    if (rc == KL_OK && has_pending_filter(&r->write)) {
        rc = choose_stream_rows(r, &g, &ev);
    }

    /* The results of the subqueries and of the filter go to the writer. The rest is released before the post, after
     * which this thread may not use the run. */
    r->write.sets = kl_sets_ref(g.subqueries.sets);
    kl_policy_state_deinit(&g);
    kl_expr__sets_free(in_lists);
    kl_arena_rewind(scratch, mark);
    kl_snapshot_release(r->engine->options.store, view.snap);

    kl_err_clear(&r->write.cmd.err);
    post_prepared(r, rc);
}

static void repost_after_wait(struct kl__run *r) {
    kl__run_reset_notices(r);
    enum kl_rc rc = r->rc;
    if (rc == KL_OK) {
        rc = kl__run_post_write(r);
    }
    if (rc != KL_OK) {
        r->rc = rc;
        end_write(r);
    }
}

/* Handles the result of the writer command on the event loop. If the write was too slow for the writer thread, retries
 * it with the slow work in the query pool. */
static void write_done(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct kl__run *r = KL_CONTAINER_OF(c, struct kl__run, write.cmd);
    bool in_stream = r->write.bound->plan->table->type == KL_TABLE_STREAM;
    kl__attempt_record(r->engine_loop, r->write.bound->plan, c->rc);
    kl__deferred_barrier_note_commit(r, c);

    /* The writer finishes a command only after the commit of its batch, so a success can be acknowledged. */
    r->rc = c->rc;
    if (r->rc == KL_OK) {
        finish_write(r);
        return;
    }

    /* A command that needs a lock or is too slow has been rolled back, so the write can run again from the start. */
    if (r->rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, repost_after_wait);
        return;
    }
    bool takes_long = kl__needs_pool(r->rc);
    if (takes_long && !in_stream) {
        start_optimistic(r);
        return;
    }

    /* prepare_stream_write supplies both the sets and the filtered rows, so a write is not prepared twice. */
    bool lacks_sets = r->write.bound->plan->n_subqueries > 0 && r->write.sets == NULL;
    if (takes_long && (lacks_sets || has_pending_filter(&r->write))) {
        enum kl_rc rc = kl__run_to_pool(r, prepare_stream_write);
        if (rc != KL_OK) {
            r->rc = rc;
            end_write(r);
        }
        return;
    }

    *r->err = c->err;
    r->err->position = 0;
    if (r->rc == KL_E_COSTLY || r->rc == KL_E_NEEDS_POOL) {
        r->rc = kl_fail(r->err, KL_E_EXEC,
            "an expression in a write to a STREAM table is too expensive to evaluate, because it would block other "
            "writes");
        kl_err_hint(
            r->err, "Simplify the CHECK, RETURNING or topic conditions, or compute the values with INSERT ... SELECT.");
    }
    end_write(r);
}

/* Records a partial backfill or runs the query of a write to a STREAM table in the query pool, and posts the command.
 * The writer thread then owns the request's state. */
static void prepare_and_post(struct kl__run *r) {
    enum kl_rc rc = kl__backfill_note(r, r->write.bound->plan, r->err);
    if (rc == KL_OK) {
        rc = kl__empty_partition_check(r, NULL, r->write.bound->plan, r->err);
    }
    if (rc == KL_OK && kl_write_runs_queries(r->write.bound->plan)) {
        rc = kl__write_query(r, &r->write, kl_pool_thread_state(), r->request->arena, r->err);
    }
    post_prepared(r, rc);
}

void kl__write_start(struct kl__run *r) {
    const struct kl_bound *b = &r->stmts[r->current].bound;
    const struct kl_scope scope = kl_table_scope(b->plan->table, r->ctx.session->user, r->engine->user_shards);
    bool has_query = kl_write_runs_queries(b->plan);

    kl__write_init(r, b, &r->write);
    r->write.cmd = (struct kl__cmd){.engine = r->engine,
        .loop = r->engine_loop->loop,
        .shard = scope.shard,
        .is_closed = is_closed,
        .apply = apply_write,
        .reads_batch = b->plan->table->type != KL_TABLE_STREAM,
        .finish = write_done};

    /* A query could delay every other write of the writer thread, and so could triggers that were recently too slow for
     * it, or whose writes it has recently rejected. */
    if (b->plan->table->type != KL_TABLE_STREAM && (has_query || kl__attempt_is_bypassed(r->engine_loop, b->plan) ||
                                                       kl__needs_rehearsal(r, r->current, r->current + 1))) {
        start_optimistic(r);
        return;
    }

    /* After a successful post, another thread owns the run. */
    bool needs_pool = has_query || kl__backfill_may_be_partial(r, b->plan) || kl__empty_partition_concerns(r, b->plan);
    enum kl_rc rc = needs_pool ? kl__run_to_pool(r, prepare_and_post) : kl__run_post_write(r);
    if (rc != KL_OK) {
        fail_write(r, rc);
    }
}
