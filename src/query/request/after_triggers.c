/* Drives the interpreter (sql/exec/routine.h) for AFTER triggers, and for the function calls that cannot run like
 * a DO block (function_call.h). Runs on the thread of the statement.
 *
 * A trigger runs to its end within the statement that fired it, in the same workspace, with the same user and deadline.
 * Its writes therefore commit, roll back and restart with that statement. Each statement of a trigger has its own queue
 * of events (dml/trigger_queue.h), which fire before the trigger continues.
 *
 * A writer thread has no workspace. It runs triggers directly over its pending batch, so that they cannot conflict. A
 * trigger that needs more than that returns KL_E_COSTLY. */
#include "query/request/attempt.h"
#include "query/request/cross_shard.h"
#include "query/request/home.h"
#include "query/request/txn.h"
#include "sql/bind/routine_call.h"
#include "sql/statement/statement.h"
#include "storage/shard/exclusive.h"
#include "txn/dml/trigger_queue.h"

#define DEPTH_MAX 16

struct handler_savepoint {
    struct handler_savepoint *outer;
    struct kl__savepoint at;
};

/* The state for firing the events of one queue, or for one function call. */
struct firing {
    struct kl__txn *txn;
    unsigned depth;
    bool is_function;
    /* instructions that are known to have no ambiguous names, so that the check is not repeated for every row */
    const struct kl_instruction *checked[32];
    size_t n_checked;
    /* state of the current call of a trigger's function */
    struct kl_arena arena;
    struct kl_frame frame;
    struct handler_savepoint *savepoint; /* savepoint of the innermost block with exception handlers, or NULL */
};

static enum kl_rc fire_queue(
    struct kl__txn *txn, const struct kl__trigger_queue *queue, unsigned depth, struct kl_err *err);

static enum kl_rc call_function(
    struct firing *caller, const struct kl_bound *b, struct kl_val **ret, struct kl_err *err);

/* Returns the subject of an error about a restriction. */
static const char *describe(const struct firing *f) {
    return f->is_function ? "a function call with an Idempotency-Key, an agent's token or EXECUTE AS USER"
                          : "a trigger";
}

/* Marks an error about a restriction if omitting the Idempotency-Key may lift it. Returns KL_E_UNSUPPORTED. */
static enum kl_rc mark_restriction(const struct firing *f, struct kl_err *err) {
    kl_err_set_mark(err, f->is_function ? KL_MARK_KEY_REJECTED : KL_MARK_NONE);
    return KL_E_UNSUPPORTED;
}

static enum kl_rc fail_too_large(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "a trigger or function exceeds its memory limit");
}

/* ---- binding ---- */

static enum kl_rc bind_sql(struct firing *f, struct kl_slice sql, struct kl_bound *ret, struct kl_err *err) {
    const struct kl_exec_part part = {sql, f->frame.values, f->frame.routine->n_variables};
    struct kl_sql_budget budget = kl__run_nested_budget(f->txn->run);
    struct kl_sql_step *steps;
    size_t n_steps;
    KL_TRY(kl_sql_steps(sql, &budget, &f->arena, &steps, &n_steps, err));
    if (n_steps > 0) {
        kl_fail(err, KL_E_UNSUPPORTED, "a data-modifying WITH is not supported in %s", describe(f));
        return mark_restriction(f, err);
    }
    return kl__run_bind_nested(f->txn->run, &part, &f->arena, ret, err);
}

static enum kl_rc probe_statement(void *ctx, struct kl_slice sql, struct kl_err *err) {
    struct kl_bound bound;
    KL_TRY(bind_sql(ctx, sql, &bound, err));
    kl_bound_release(&bound);
    return KL_OK;
}

static enum kl_rc check_ambiguity(struct firing *f, struct kl_err *err) {
    for (size_t i = 0; i < f->n_checked; i++) {
        if (f->checked[i] == f->frame.at) {
            return KL_OK;
        }
    }
    KL_TRY(kl_routine_check_ambiguity(f->frame.at, probe_statement, f, err));
    if (f->frame.at->uses != NULL && f->n_checked < KL_LEN(f->checked)) {
        f->checked[f->n_checked++] = f->frame.at;
    }
    return KL_OK;
}

static enum kl_rc check_tables(const struct firing *f, const struct kl_plan *p, struct kl_err *err) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (!kl__table_is_transactional(t)) {
            kl_fail(err, KL_E_UNSUPPORTED, "%s cannot use the STREAM or system table \"%s\"", describe(f), t->name);
            return mark_restriction(f, err);
        }
    }
    return kl__is_dml(p) && p->write->query != NULL ? check_tables(f, p->write->query, err) : KL_OK;
}

/* ---- statements ---- */

/* Describes the rows of a statement in *ret, with a copy of the first row. */
static enum kl_rc keep_result(
    struct firing *f, const struct kl__rows *rows, struct kl_routine_result *ret, struct kl_err *err) {
    *ret = (struct kl_routine_result){.n_rows = rows->n, .returns_rows = true};
    if (f->frame.at->discards_rows) {
        return KL_OK;
    }
    KL_TRY(kl__check_stored_seqs(rows, 0, err));
    const struct kl_val *first = kl__rows_next(rows, &(struct kl__rows_pos){0});
    ret->n_columns = rows->n_cols;
    ret->first_row = KL_ARENA_ARRAY(&f->arena, struct kl_val, rows->n_cols + 1);
    for (size_t i = 0; first != NULL && i < rows->n_cols; i++) {
        if (ret->first_row == NULL || !kl_val_dup(&f->arena, &first[i], &ret->first_row[i])) {
            return fail_too_large(err);
        }
    }
    return KL_OK;
}

static enum kl_rc run_query(
    struct firing *f, const struct kl_bound *b, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = f->txn->run;
    /* The read set is recorded first, because a handler can observe an error that the rows have caused. */
    KL_TRY(kl__txn_note_read(f->txn, b, &f->arena, err));
    struct kl__rows *rows = kl__rows_new(r->ctx.charge);
    enum kl_rc rc = kl__read(r, b, &rows->sink, kl__run_worker(r), err);
    if (rc == KL_OK) {
        rc = keep_result(f, rows, ret, err);
    }
    kl__rows_free(rows);
    return rc;
}

/* Runs an INSERT, UPDATE or DELETE, and then the triggers that it fires. */
static enum kl_rc run_write(
    struct firing *f, struct kl__write *write, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = f->txn->run;
    const struct kl_plan *p = write->bound->plan;
    const struct kl_scope scope = kl_table_scope(p->table, r->ctx.session->user, r->engine->user_shards);
    enum kl_rc rc = p->write->query != NULL ? kl__write_query(r, write, kl__run_worker(r), &f->arena, err) : KL_OK;
    if (rc == KL_OK) {
        rc = kl__dml_run(write, r->writer, kl__writer_shard(r->writer, scope.shard), err);
        kl_arena_reset(&r->writer->scratch);
    }
    if (rc != KL_E_LOCKED) { /* a handler can observe the error, so a failed write has a read set too */
        KL_TRY(kl__txn_note_write(f->txn, write, &f->arena, err));
    }
    KL_TRY(rc);
    ret->n_rows = write->affected + write->unchanged;
    if (write->returning != NULL) {
        KL_TRY(keep_result(f, write->returning, ret, err));
    }
    return fire_queue(f->txn, write->triggers, f->depth + 1, err);
}

/* Returns true if a writer thread can run a trigger's statement. It must be simple, and stay in the scope of the
 * client's statement, because the command can roll back only that shard. */
static bool fits_writer(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_table *fired = r->stmts[r->current].bound.plan->table, *t = p->table;
    if (!kl__plan_may_be_short(p) || p->uses & KL_USES_SEQUENCE || p->truncate ||
        (p->n_subqueries > 0 && fired->type != KL_TABLE_SHARED)) {
        return false;
    }
    if (t == NULL) {
        return true;
    }
    const struct kl_scope scope = kl_table_scope(t, r->ctx.session->user, r->engine->user_shards);
    return t->type == fired->type && t->per_user == NULL && !kl__scope_is_closed(r->engine, &scope, t->id);
}

/* Checks that the transaction can access the tables of a plan, and opens them in its workspace. */
static enum kl_rc open_tables(const struct firing *f, const struct kl_plan *p, struct kl_err *err) {
    struct kl__run *r = f->txn->run;
    KL_TRY(check_tables(f, p, err));
    if (f->txn->ws == NULL) {
        return fits_writer(r, p) ? KL_OK : KL_E_COSTLY;
    }
    KL_TRY(kl__footprint_add_plan(r, p, err));
    if (!kl__owns_global_data(r->engine) && kl__plan_may_read_shared(p, KL_TABLE_SHARED)) {
        KL_TRY(kl__run_check_global_data(r, err));
    }
    return kl__txn_open_plan(f->txn->ws, r->ctx.session->user, p, err);
}

/* Checks and runs the bound SQL of the current instruction. */
static enum kl_rc run_statement(
    struct firing *f, const struct kl_bound *b, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = f->txn->run;
    if (!kl__is_dml(b->plan) && b->plan->kind != KL_PLAN_SELECT) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported in %s", kl_plan_kind_name(b->plan->kind), describe(f));
        return mark_restriction(f, err);
    }
    if (b->explain != KL_EXPLAIN_NONE) {
        kl_fail(err, KL_E_UNSUPPORTED, "EXPLAIN is not supported in %s", describe(f));
        return mark_restriction(f, err);
    }
    KL_TRY(check_ambiguity(f, err));
    if (f->is_function && kl_sql_statement_call(b->plan) != NULL) {
        *ret = (struct kl_routine_result){.n_columns = b->plan->select->n_output, .n_rows = 1, .returns_rows = true};
        return call_function(f, b, &ret->first_row, err);
    }
    KL_TRY(open_tables(f, b->plan, err));
    r->row_locker = kl__plan_locks_rows(b->plan) ? &f->txn->row_locker : NULL;
    if (!kl__is_dml(b->plan)) {
        return run_query(f, b, ret, err);
    }

    struct kl__trigger_queue triggers;
    struct kl__write write = {.ctx = &r->ctx, .bound = b, .keys = KL__KEYS_AS_DECLARED, .triggers = &triggers};
    kl__trigger_queue_init(&triggers, f->arena.charge);
    enum kl_rc rc = run_write(f, &write, ret, err);
    kl__trigger_queue_clear(&triggers);
    kl__write_deinit(&write);
    return rc;
}

/* ---- blocks with exception handlers ---- */

static enum kl_rc begin_block(struct firing *f, struct kl_err *err) {
    if (f->txn->ws == NULL) {
        return KL_E_COSTLY;
    }
    struct handler_savepoint *savepoint = KL_ARENA_NEW(&f->arena, struct handler_savepoint);
    if (savepoint == NULL) {
        return fail_too_large(err);
    }
    kl__workspace_leave(f->txn->ws);
    *savepoint = (struct handler_savepoint){f->savepoint, kl__workspace_save(f->txn->ws)};
    kl__workspace_enter(f->txn->ws);
    f->savepoint = savepoint;
    return KL_OK;
}

/* Releases the innermost savepoint, or rolls back to it. */
static void end_block(struct firing *f, bool keeps_changes) {
    KL_ASSERT(f->savepoint != NULL);
    kl__workspace_leave(f->txn->ws);
    if (keeps_changes) {
        kl__workspace_forget(f->txn->ws, &f->savepoint->at);
    } else {
        kl__workspace_restore(f->txn->ws, &f->savepoint->at);
    }
    kl__workspace_enter(f->txn->ws);
    f->savepoint = f->savepoint->outer;
}

/* ---- calls ---- */

/* Executes the current instruction, and advances the frame. */
static enum kl_rc run_instruction(struct firing *f, struct kl_err *err) {
    const struct kl_instruction *in = f->frame.at;
    struct kl_routine_result result = {0};
    KL_TRY(kl_deadline_check(&f->txn->run->ctx.until, err));
    if (in->error != NULL) {
        *err = *in->error;
        return err->rc;
    }
    if (in->sql != NULL) {
        struct kl_bound bound;
        KL_TRY(bind_sql(f, kl_slice_str(in->sql), &bound, err));
        enum kl_rc rc = run_statement(f, &bound, &result, err);
        f->txn->run->row_locker = NULL;
        kl_bound_release(&bound);
        KL_TRY(rc);
    } else if (in->op == KL_DO_TRY) {
        KL_TRY(begin_block(f, err));
    } else if (in->op == KL_DO_CATCH || in->op == KL_DO_END_TRY) {
        end_block(f, in->op == KL_DO_END_TRY);
    }
    const struct kl__run *r = f->txn->run;
    struct kl_steps steps = kl__writer_may_wait(r->writer) ? kl_steps_with_deadline(r->ctx.until) : kl_steps_brief();
    return kl_routine_step(&f->frame, &result, &steps, err);
}

/* Runs the started frame to its end, with the function's own search path if it has one. */
static enum kl_rc run_frame(struct firing *f, const char *search_path, bool is_definer, struct kl_err *err) {
    struct kl__context *ctx = &f->txn->run->ctx;
    const struct kl_session *caller = ctx->session;
    struct kl_session session = *caller;
    if (search_path != NULL) { /* a SECURITY DEFINER function always has one */
        kl_sql_enter_function(&session, search_path, is_definer);
        ctx->session = &session;
    }
    enum kl_rc rc = KL_OK;
    while (f->frame.at != NULL && (rc == KL_OK || kl_routine_catch(&f->frame, rc, err))) {
        kl_err_clear(err);
        rc = run_instruction(f, err);
    }
    while (f->savepoint != NULL) {
        end_block(f, true);
    }
    ctx->session = caller;
    return rc;
}

/* Runs the call that the statement `b` consists of. Its row is allocated in the caller's arena. */
static enum kl_rc call_function(
    struct firing *caller, const struct kl_bound *b, struct kl_val **ret, struct kl_err *err) {
    const struct kl_routine_call *call = kl_sql_statement_call(b->plan);
    if (caller->depth >= DEPTH_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "nested function calls and recursion are limited to %d levels", DEPTH_MAX);
    }
    struct firing f = {.txn = caller->txn, .depth = caller->depth + 1, .is_function = true};
    struct kl_eval ev;
    kl_arena_init(&f.arena, 0);
    f.arena.charge = caller->arena.charge;
    kl__eval_init(f.txn->run, b, &f.arena, &ev);

    enum kl_rc rc = kl_routine_start(&f.frame, call->statements, &f.arena, err);
    if (rc == KL_OK) {
        rc = kl_sql_pass_arguments(b->plan->select->output[0], &ev, &f.frame, err);
    }
    if (rc == KL_OK) {
        rc = run_frame(&f, call->search_path, call->is_definer, err);
    }
    if (rc == KL_E_CROSS_SHARD) {
        kl_err_prefix(err, "in function %s", call->func.name);
    }
    if (rc == KL_OK) {
        rc = kl_sql_call_row(b->plan, &f.frame.values[call->statements->result], &caller->arena, ret, err);
    }
    kl_arena_deinit(&f.arena);
    return rc;
}

enum kl_rc kl__txn_call_function(struct kl__txn *x, const struct kl_bound *call, struct kl_err *err) {
    KL_ASSERT(x->ws != NULL && x->triggers != NULL);
    if (x->run->writer->cat_is_ahead) {
        return KL_E_STALE_PLAN; /* see fire_queue */
    }
    struct kl_sink *to = x->run->request->sink;
    struct firing client = {.txn = x};
    struct kl_val *result = NULL;
    kl_arena_init(&client.arena, 0);
    client.arena.charge = x->triggers->arena.charge;

    enum kl_rc rc = call_function(&client, call, &result, err);
    if (rc == KL_OK) {
        rc = to->begin(to, call->plan->select->cols, call->plan->select->n_output, err);
    }
    if (rc == KL_OK) {
        rc = to->row(to, result, err);
    }
    if (rc == KL_OK) {
        to->end(to, 1);
    }
    kl_arena_deinit(&client.arena);
    return rc;
}

/* Runs a trigger's function for one event. */
static enum kl_rc call_trigger(
    struct firing *f, const struct kl_bound_trigger *trigger, const struct kl_trigger_row *row, struct kl_err *err) {
    enum kl_rc rc = kl_routine_start_trigger(&f->frame, trigger->body, row, &f->arena, err);
    if (rc == KL_OK) {
        rc = run_frame(f, trigger->search_path, trigger->is_definer, err);
    }
    kl_arena_reset(&f->arena);
    return rc;
}

/* Fires the events in order. `depth` is 1 for the events of the client's statement. */
static enum kl_rc fire_queue(
    struct kl__txn *txn, const struct kl__trigger_queue *queue, unsigned depth, struct kl_err *err) {
    if (queue->first == NULL) {
        return KL_OK;
    }
    if (depth > DEPTH_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "triggers can be nested at most %d levels deep", DEPTH_MAX);
    }
    if (txn->run->writer->cat_is_ahead) {
        return KL_E_STALE_PLAN; /* a new plan could use an index whose entries the snapshot lacks */
    }
    struct firing f = {.txn = txn, .depth = depth};
    enum kl_rc rc = KL_OK;
    kl_arena_init(&f.arena, 0);
    f.arena.charge = queue->arena.charge;
    for (const struct kl__trigger_event *event = queue->first; rc == KL_OK && event != NULL; event = event->next) {
        const struct kl_bound_trigger *trigger = event->triggers;
        for (uint64_t mask = event->mask; rc == KL_OK && mask != 0; mask >>= 1, trigger = trigger->next) {
            if (mask & 1) {
                rc = call_trigger(&f, trigger, &event->row, err);
            }
        }
    }
    kl_arena_deinit(&f.arena);
    return rc;
}

/* Fires the events within the time that the transaction may still use on the writer thread. */
static enum kl_rc fire_on_writer(struct kl__txn *x, struct kl_err *err) {
    int64_t begun_ns = kl_clock_mono_ns();
    int64_t deadline_ns = kl__deadline_shorten(&x->run->ctx, KL__TXN_READ_NS - x->read_ns);
    enum kl_rc rc = fire_queue(x, x->triggers, 1, err);
    x->read_ns += kl_clock_mono_ns() - begun_ns;
    return kl__deadline_restore(&x->run->ctx, deadline_ns, rc);
}

enum kl_rc kl__txn_fire_triggers(struct kl__txn *x, struct kl_err *err) {
    bool is_on_writer = x->ws == NULL && x->triggers->first != NULL;
    enum kl_rc rc = is_on_writer ? fire_on_writer(x, err) : fire_queue(x, x->triggers, 1, err);
    if (rc == KL_E_CROSS_SHARD) {
        kl_err_prefix(err, "in a trigger");
    }
    kl__trigger_queue_clear(x->triggers);
    return rc;
}
