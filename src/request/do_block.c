/* The interpreter's host (sql/exec/routine.h) for DO, and for a call of a function that may run DDL.
 *
 * While the block runs, the request's statement list is replaced with the SQL of the current instruction, and its sink
 * with one that fills the frame. The SQL is therefore authorized, audited and executed exactly as if the client had
 * sent it in a transaction. The interpreter advances in the query pool, where it also runs ordinary queries and writes.
 * It is suspended only for lock waits and for statements that need the event loop, such as DDL. */
#include "request/do_block.h"
#include "base/steps_scope.h"
#include "request/deferred_drops.h"
#include "request/groups/home.h"
#include "request/routine_host.h"
#include "request/settings.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/search_path.h"
#include "sql/exec/exec.h"
#include "storage/writer/pool.h"
#include "txn/open.h"

#define SAVEPOINT KL_S("") /* a name that SQL cannot specify */

static struct kl__session_path path_of(const struct kl_session *s) {
    return (struct kl__session_path){s->ns, s->path_version, s->in_view};
}

static void restore_path(struct kl_session *s, struct kl__session_path path) {
    s->ns = path.ns;
    s->path_version = path.version;
    s->in_view = path.in_view;
}

/* ---- the sink ---- */

static enum kl_rc begin_rows(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__do_block *block = KL_CONTAINER_OF(s, struct kl__do_block, sink);
    return kl_routine_begin_rows(&block->frame, cols, n, &block->result, err);
}

static enum kl_rc add_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl__do_block *block = KL_CONTAINER_OF(s, struct kl__do_block, sink);
    return kl_routine_add_row(&block->frame, vals, &block->result, err);
}

static void end_rows(struct kl_sink *s, uint64_t row_count) {
    (void)s;
    (void)row_count;
}

static void count_rows(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {
    (void)message;
    KL_CONTAINER_OF(s, struct kl__do_block, sink)->result = (struct kl_routine_result){.n_rows = row_count};
}

/* ---- in the query pool ---- */

/* Binds the statement in r->stmts, which has several entries if it is a data-modifying WITH. */
static enum kl_rc bind_steps(struct kl__run *r) {
    struct kl__worker *worker = kl_pool_thread_state();
    for (size_t i = 0; i < KL_MAX(r->stmts[0].n_steps, (size_t)1); i++) {
        KL_TRY(kl_deadline_check(&r->ctx.until, r->err));
        KL_TRY(kl__run_bind(r, &r->stmts[i], worker->cache));
    }
    return KL_OK;
}

/* Implements kl_routine_probe. `sql` differs from the current statement only in a name, so it has the same steps. */
static enum kl_rc probe_statement(void *ctx, struct kl_slice sql, struct kl_err *err) {
    struct kl__run *r = ctx;
    KL_ASSERT(err == r->err);
    struct kl__stmt *current = r->stmts;
    kl_autofree struct kl__stmt *probe = kl_xcalloc(r->n_stmts, sizeof(*probe));
    for (size_t i = 0; i < r->n_stmts; i++) {
        const struct kl__stmt *s = &current[i];
        probe[i] = (struct kl__stmt){
            .text.text = sql, .part = s->part, .step = s->step, .step_index = s->step_index, .n_steps = s->n_steps};
    }

    r->stmts = probe;
    enum kl_rc rc = bind_steps(r);
    r->stmts = current;
    kl__release_statements(probe, r->n_stmts);
    return rc;
}

static enum kl_rc check_ambiguity(struct kl__run *r, struct kl__do_block *block) {
    uint64_t version = kl_catalog_version(kl__run_catalog(r));
    if (version != block->checked_catalog) {
        block->ambiguity = (struct kl_ambiguity_checker){.probe = probe_statement};
        block->checked_catalog = version;
    }
    return kl_routine_check_ambiguity(&block->ambiguity, &block->frame, block->part.sql, 0, r, r->err);
}

/* Gives the request's session the search path of the next statement, in the block's arena, which has been reset. */
static enum kl_rc follow_path(struct kl__run *r, struct kl__do_block *block) {
    struct kl_session *session = &r->request->session;
    if (block->follows_path) {
        restore_path(session, block->own_path);
    }
    block->follows_path = kl_session_has_new_path(session);
    if (!block->follows_path) {
        return KL_OK;
    }
    block->own_path = path_of(session);
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    enum kl_rc rc = kl_sql_follow_path(cat, session, &block->arena, r->err);
    kl_cat_release(cat);
    return rc;
}

/* Makes the SQL of the current instruction the request's statement list, and binds it unless it has several
 * actions. Sets *ret_is_plain if it has one plan. */
static enum kl_rc load_statement(struct kl__run *r, struct kl__do_block *block, bool *ret_is_plain) {
    struct kl_sql_budget budget = kl__run_pool_budget(r);
    const struct kl_params params = kl_routine_parameters(&block->frame);
    block->part = (struct kl_exec_part){.params = params.vals, .n_params = params.n};
    KL_TRY(kl_routine_statement(&block->frame, &budget, &block->part.sql, r->err));

    kl__settings_end_statement(r);
    kl__run_release_statements(r);
    r->n_stmts = r->cap_stmts = r->current = 0;
    r->ctx.session = &block->outer.stmts[block->outer.i].session;
    r->txn = NULL;
    kl_arena_reset(&block->arena);

    KL_TRY(follow_path(r, block));
    KL_TRY(kl__run_split(r, &block->part, 1));
    *ret_is_plain = r->n_stmts == 1 && r->stmts[0].step == NULL && r->stmts[0].n_pieces == 0;
    if (*ret_is_plain || r->stmts[0].step != NULL) {
        KL_TRY(bind_steps(r));
    }
    return check_ambiguity(r, block);
}

/* Implements kl_routine_host.run. Sets block->awaits_result if the statement cannot complete on this thread. */
static enum kl_rc run_statement(struct kl_routine_host *host, struct kl_frame *f, const struct kl_session *session,
    struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__do_block *block = KL_CONTAINER_OF(host, struct kl__do_block, host);
    struct kl__run *r = block->request;
    KL_ASSERT(f == &block->frame && session == &r->request->session && err == r->err);
    bool is_plain;
    KL_TRY(kl_deadline_check(&r->ctx.until, err));
    KL_TRY(load_statement(r, block, &is_plain));
    KL_TRY(kl__run_check_routine_plan(r, is_plain ? r->stmts[0].bound.plan : NULL, err));

    block->result = (struct kl_routine_result){0};
    block->awaits_result = true;
    enum kl_rc rc = is_plain ? kl__defer_drop(r, &r->stmts[0], err) : KL_E_DECLINED;
    if (is_plain && rc == KL_E_DECLINED) {
        rc = kl__open_run_in_place(r);
    }
    if (rc != KL_E_DECLINED && rc != KL_E_LOCKED) {
        block->awaits_result = false;
        *ret = block->result;
    }
    return rc;
}

static enum kl_rc begin_block(struct kl_routine_host *host, struct kl_err *err) {
    struct kl__do_block *block = KL_CONTAINER_OF(host, struct kl__do_block, host);
    KL_ASSERT(block->frame.n_blocks < KL_LEN(block->settings_marks));
    block->settings_marks[block->frame.n_blocks] = (uint16_t)kl__settings_mark(block->request);
    block->drop_marks[block->frame.n_blocks] = block->request->deferred_drops;
    return kl__open_savepoint(block->request->open, SAVEPOINT, err);
}

/* Keeps or rolls back the rows, settings and deferred drops of a block that has handlers. */
static enum kl_rc end_block(struct kl_routine_host *host, bool keeps_changes, struct kl_err *err) {
    struct kl__do_block *block = KL_CONTAINER_OF(host, struct kl__do_block, host);
    struct kl__open_txn *txn = block->request->open;
    const size_t mark = block->settings_marks[block->frame.n_blocks];
    kl__settings_end_statement(block->request);
    if (!keeps_changes) {
        kl__settings_roll_back(block->request, mark);
    }
    kl__settings_release(block->request, mark);

    if (!keeps_changes) {
        block->request->deferred_drops = block->drop_marks[block->frame.n_blocks];
        KL_TRY(kl__open_rollback_to(txn, SAVEPOINT, err));
    }
    return kl__open_release_savepoint(txn, SAVEPOINT, err);
}

static enum kl_rc set_timeout(struct kl_routine_host *host, const char *value, struct kl_err *err) {
    return kl__set_local_timeout(KL_CONTAINER_OF(host, struct kl__do_block, host)->request, value, err);
}

/* Evaluates the arguments of the call. An error ends the frame, because the function's handlers must not catch it. */
static void pass_arguments(struct kl__run *r, struct kl__do_block *block) {
    struct kl_eval ev;
    kl__eval_init(r, block->call, block->frame.arena, &ev);
    block->needs_arguments = false;
    r->rc = kl_sql_pass_arguments(block->call->plan->select->output[0], &ev, &block->frame, r->err);
    if (r->rc != KL_OK) {
        block->frame.at = NULL;
    }
}

static bool returns_value(const struct kl__do_block *block) {
    return block->call != NULL && !kl_sql_call_has_no_result(block->call->plan);
}

static enum kl_rc send_return_value(struct kl__run *r, const struct kl__do_block *block) {
    struct kl_sink *to = block->outer.sink;
    KL_TRY(to->begin(to, block->call->plan->select->cols, 1, r->err));
    struct kl_steps steps = kl_steps_with_deadline(r->ctx.until), *outer = kl_steps_enter(&steps);
    return kl_steps_leave(outer, to->row(to, &block->frame.values[block->frame.routine->result], r->err), r->err);
}

/* Returns the result message. The plan of another statement that runs as a block has that statement's name. */
static struct kl_slice name_of_block(const struct kl__run *r, const struct kl__do_block *block) {
    if (block->call != NULL) {
        return KL_S("CALL");
    }
    const struct kl_slice name = r->stmts[block->outer.i].bound.plan->name;
    return name.len > 0 ? name : KL_S("DO");
}

/* Restores the request's own statements, and resumes it with r->rc. Runs on the event loop. */
static void finish(struct kl__run *r) {
    struct kl__do_block *block = r->do_block;
    kl__run_release_statements(r);
    kl__settings_end_statement(r);
    kl_clauses_leave(&block->clauses, &r->request->session);
    r->do_block = block->outer.block;
    r->do_routine = r->do_block != NULL ? r->do_block->frame.routine : NULL;
    restore_path(&r->request->session, block->outer.path);
    r->request->session.in_definer = block->outer.in_definer;
    r->stmts = block->outer.stmts;
    r->n_stmts = block->outer.n;
    r->cap_stmts = block->outer.cap;
    r->started_ns = block->outer.started_ns;
    r->request->sink = block->outer.sink;
    r->compound_results = block->outer.compound_results;
    r->err->position = 0;
    kl__run_begin_statement(r, block->outer.i);
    if (r->rc == KL_E_STALE_PLAN) { /* the block must not run again, because it may have written rows */
        r->rc = kl_fail(r->err, KL_E_CONFLICT, "the schema of the table keeps changing; try again");
    }
    if (r->rc == KL_E_CROSS_SHARD && block->call != NULL) {
        kl_err_prefix(r->err, "in function %s", kl_sql_statement_call(block->call->plan)->func.name);
    }
    if (r->rc == KL_OK && returns_value(block)) {
        r->request->sink->end(r->request->sink, 1);
    } else if (r->rc == KL_OK) {
        r->request->sink->message(r->request->sink, 0, name_of_block(r, block));
    }
    r->txn = NULL;
    kl_arena_deinit(&block->arena);
    kl_routine_release(&block->frame);
    r->resume(r);
}

/* Runs instructions until one must wait for the result of its SQL, or the block ends. */
static void advance(struct kl__run *r) {
    struct kl__do_block *block = r->do_block;
    struct kl_steps steps = kl_steps_with_deadline(r->ctx.until);
    struct kl_eval ev = {
        .session = &r->request->session, .steps = &steps, .routines = &block->host, .notices = r->ctx.notices};
    if (block->needs_arguments) {
        pass_arguments(r, block);
    }
    if (block->awaits_result && r->rc == KL_OK) { /* after its last statement, the block would commit unchecked */
        r->rc = kl_deadline_check(&r->ctx.until, r->err);
    }
    if (block->awaits_result && r->rc == KL_OK) {
        r->rc = kl_routine_step(&block->frame, &block->result, &ev, r->err);
    }
    block->awaits_result = false;

    KL_ASSERT(r->rc != KL_E_LOCKED); /* a statement waits for its locks before it ends */
    enum kl_rc rc = kl_routine_resume(&block->frame, &ev, r->rc, r->err);
    if (rc == KL_E_LOCKED) {
        return; /* the lock's callback now owns the request */
    }
    r->rc = block->awaits_result ? KL_OK : rc;

    if (!block->awaits_result && r->rc == KL_OK && returns_value(block)) {
        r->rc = send_return_value(r, block);
    }
    if (block->awaits_result) {
        kl__run_to_loop(r, block->run);
    } else {
        kl__run_to_loop(r, finish);
    }
}

/* ---- on the event loop ---- */

void kl__do_continue(struct kl__run *r, enum kl_rc rc) {
    if (r->compound_results != NULL) {
        kl__compound_end(r, false);
    }
    kl__run_release_statements(r);
    r->bound_until = r->bind_until = 0;
    r->retries = 0;
    r->message = KL_SLICE_NONE;
    r->rc = rc;
    rc = kl__run_to_pool(r, advance);
    if (rc != KL_OK) {
        kl_err_clear(r->err);
        r->rc = rc;
        finish(r);
    }
}

void kl__do_start(struct kl__run *r, void (*run)(struct kl__run *r)) {
    const struct kl__stmt *s = &r->stmts[r->current];
    const struct kl_routine_call *call = kl_sql_statement_call(s->bound.plan);
    unsigned depth = kl__block_depth(r);
    struct kl__do_block *block = KL_ARENA_NEW(kl__statement_arena(r), struct kl__do_block);
    if (block == NULL) {
        r->rc = kl_fail_memory(r->err);
    } else if (kl_routine_check_depth(depth, r->err) != KL_OK) {
        r->rc = r->err->rc;
    } else if (s->inner.ptr != s->text.text.ptr) {
        r->rc = kl_fail(r->err, KL_E_UNSUPPORTED, "EXECUTE AS USER cannot wrap DO");
    } else {
        *block = (struct kl__do_block){.host = {.run = run_statement,
                                           .begin_block = begin_block,
                                           .end_block = end_block,
                                           .set_timeout = set_timeout},
            .request = r,
            .ambiguity.probe = probe_statement,
            .sink = {begin_rows, add_row, end_rows, count_rows},
            .call = call != NULL ? &s->bound : NULL,
            .needs_arguments = call != NULL,
            .depth = depth + (call != NULL),
            .arena = {.limit = r->request->arena->limit, .charge = r->ctx.charge},
            .run = run,
            .outer = {r->stmts, r->n_stmts, r->cap_stmts, r->current, r->started_ns, r->request->sink,
                r->compound_results, r->do_block, path_of(&r->request->session), r->request->session.in_definer}};
        struct kl_arena *arena = r->do_block != NULL ? r->do_block->frame.arena : kl__compound_arena(r);
        r->rc = kl_routine_start(&block->frame, call != NULL ? call->statements : s->bound.plan->block, arena, r->err);
    }
    if (block == NULL || r->rc != KL_OK) {
        kl__run_resume(r);
        return;
    }

    bool has_own_transaction = r->compound_results != NULL && kl__compound_must_commit(r);
    if (has_own_transaction) {
        r->open->read_committed = r->request->block.read_committed;
    }
    /* A transaction that ends in this request never holds its locks while it waits for the client. */
    r->open->locks_writes |= has_own_transaction || !r->request->keep_transaction;

    kl_sql_enter_function(&r->request->session, block->frame.routine->search_path, block->frame.routine->is_definer);
    block->clauses = block->frame.routine->clauses;
    kl_clauses_enter(&block->clauses, &r->request->session);
    block->frame.outer_bytes = r->do_block != NULL ? kl_routine_held_bytes(&r->do_block->frame) : 0;
    r->deferred_drops = r->do_block != NULL ? r->deferred_drops : NULL; /* those of an attempt that has failed */
    r->do_block = block;
    r->do_routine = block->frame.routine;
    r->request->sink = &block->sink;
    r->compound_results = NULL;
    r->stmts = NULL;
    r->n_stmts = r->cap_stmts = r->current = 0;
    kl__do_continue(r, KL_OK);
}
