/* Runs the SQL statements of functions and triggers (sql/exec/routine.h), and fires AFTER triggers. Runs on the thread
 * of the client's statement.
 *
 * A nested statement runs in the same workspace as the statement that called it, with the same user and deadline. Its
 * writes therefore commit, roll back and restart with that statement. It has its own queue of events
 * (dml/trigger_queue.h), which fire before the routine continues. It can be any statement of a transaction except DDL,
 * which needs do_block.c.
 *
 * The outer statement may be in the middle of a scan or of a row. It scans only the transaction's earlier changes
 * (kl__txn_isolate_reads), and the nested statement puts aside all state that the two would share (struct suspended).
 *
 * A writer thread has no workspace. It runs triggers directly over its pending batch, so that they cannot conflict.
 * That batch has no earlier states to read. A routine that needs one, or more time, returns KL_E_NEEDS_POOL. */
#include "request/routine_host.h"
#include "request/account_request.h"
#include "request/attempt.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/cross_shard.h"
#include "request/groups/home.h"
#include "request/idempotency.h"
#include "request/lock_tables.h"
#include "request/migration/backfill.h"
#include "request/migration/migration.h"
#include "request/settings.h"
#include "request/txn/execute.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/search_path.h"
#include "sql/command/command.h"
#include "sql/exec/trigger_depth.h"
#include "sql/expr/node.h"
#include "sql/expr/seq.h"
#include "sql/plan/step.h"
#include "sql/statement/statement.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/locks/locks.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/trigger_limit.h"
#include "txn/validate.h"

#define USER_RECORD_BYTES ((size_t)1 << 20)

#define TRIGGER_DEPTH_MAX 16

struct kl__block_savepoint {
    struct kl__block_savepoint *outer;
    struct kl__savepoint at;
    size_t settings_mark;
    uint64_t locks_mark;
    bool has_new_lock, has_new_row_lock; /* the host's flags */
};

/* One statement of a routine. */
struct nested {
    struct kl__routine_host *host;
    struct kl__txn *txn;
    struct kl_frame *frame;
    struct kl_arena arena;    /* freed when the statement ends */
    struct kl__worker worker; /* provides the scratch arena for its query */
    bool sees_writes;         /* see kl_routine_host */
};

/* Rejects a statement that cannot run inside another one. Omitting the Idempotency-Key may make DDL succeed. */
static enum kl_rc fail_restricted(const char *statement, bool is_ddl, struct kl_err *err) {
    const char *place = is_ddl ? "this function call" : "a function";
    bool is_trigger = kl_trigger_is_running();
    kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported in %s", statement, is_trigger ? "a trigger" : place);
    if (is_ddl && !is_trigger) {
        kl_err_hint(err,
            "Call the function as a whole statement, without an Idempotency-Key, an agent's token or EXECUTE AS USER.");
        kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    }
    return KL_E_UNSUPPORTED;
}

/* ---- binding ---- */

/* The plans of a statement: one, or one for each step of a data-modifying WITH or each table of TRUNCATE or LOCK. */
struct plans {
    struct kl_exec_part sql;
    struct kl__stmt *list, single;
    size_t n;
};

static void plans_deinit(struct plans *plans) { kl__release_statements(plans->list, plans->n); }

/* Binds the statements into which a list of names was split. */
static enum kl_rc bind_pieces(
    struct nested *n, const struct kl_sql_piece *pieces, size_t n_pieces, struct plans *ret, struct kl_err *err) {
    if (pieces[0].action != NULL) {
        return fail_restricted(kl_plan_kind_name(KL_PLAN_ALTER_TABLE), true, err);
    }
    struct kl_exec_part *parts = KL_ARENA_ARRAY(&n->arena, struct kl_exec_part, n_pieces);
    ret->list = KL_ARENA_ARRAY(&n->arena, struct kl__stmt, n_pieces);
    KL_TRY_ALLOC(parts != NULL && ret->list != NULL, err);
    for (size_t i = 0; i < n_pieces; i++) {
        parts[i] = (struct kl_exec_part){.sql = pieces[i].text};
        ret->list[ret->n++] =
            (struct kl__stmt){.text.text = pieces[i].text, .part = &parts[i], .piece = i, .n_pieces = n_pieces};
        KL_TRY(kl__run_bind_nested(n->txn->run, &ret->list[i], &n->arena, err));
    }
    return KL_OK;
}

/* Binds `sql` with the frame's variables. The caller zeroes *ret first, and releases it even after an error. */
static enum kl_rc bind_sql(struct nested *n, struct kl_slice sql, struct plans *ret, struct kl_err *err) {
    struct kl_sql_budget budget = kl__run_nested_budget(n->txn->run);
    struct kl_sql_step *steps;
    struct kl_sql_piece *pieces;
    size_t n_steps, n_pieces = 0;
    KL_TRY(kl_sql_steps(sql, &budget, &n->arena, &steps, &n_steps, err));
    if (n->frame->at->is_dynamic || !n->frame->at->sets_found) { /* otherwise it is a query or an ordinary write */
        KL_TRY(kl_sql_split_compound(sql, &n->arena, &pieces, &n_pieces, err));
    }
    if (n_steps + n_pieces > 0 && !kl__run_may_wait(n->txn->run)) {
        return KL_E_NEEDS_POOL;
    }
    if (n_pieces > 0) {
        return bind_pieces(n, pieces, n_pieces, ret, err);
    }

    const struct kl_params params = kl_routine_parameters(n->frame);
    ret->sql = (struct kl_exec_part){sql, params.vals, params.n};
    ret->list = n_steps > 0 ? KL_ARENA_ARRAY(&n->arena, struct kl__stmt, n_steps) : &ret->single;
    KL_TRY_ALLOC(ret->list != NULL, err);
    for (size_t i = 0; i < KL_MAX(n_steps, (size_t)1); i++) {
        ret->list[ret->n++] = (struct kl__stmt){
            .part = &ret->sql, .step = n_steps > 0 ? &steps[i] : NULL, .step_index = i, .n_steps = n_steps};
        KL_TRY(kl__run_bind_nested(n->txn->run, &ret->list[i], &n->arena, err));
    }
    return KL_OK;
}

static enum kl_rc probe_statement(void *ctx, struct kl_slice sql, struct kl_err *err) {
    __attribute__((cleanup(plans_deinit))) struct plans plans = {0};
    return bind_sql(ctx, sql, &plans, err);
}

static bool is_with_item(const struct kl_table *t) { return t->id >= KL_ROWS_TABLE_BASE; }

static bool reads_system_table(const struct kl_plan *p) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->type == KL_TABLE_SYSTEM && !is_with_item(t)) {
            return true;
        }
    }
    return false;
}

/* Rejects STREAM tables, and a table whose changes a VOLATILE function would wrongly miss. */
static enum kl_rc check_tables(struct nested *n, const struct kl_plan *p, struct kl_err *err) {
    if (reads_system_table(p) && (n->txn->ws == NULL || !kl__run_may_wait(n->txn->run))) {
        return KL_E_NEEDS_POOL;
    }
    const struct kl__write *delayed = n->host->base.delayed_write;
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->type == KL_TABLE_STREAM && !is_with_item(t)) {
            kl_autofree char *feature = kl_xprintf("the STREAM table \"%s\"", t->name);
            return fail_restricted(feature, false, err);
        }
        if (n->sees_writes && delayed != NULL &&
            (delayed->input_rows == NULL || delayed->input_rows->n > 0 ||
                delayed->bound->plan->kind == KL_PLAN_INSERT) &&
            delayed->bound->plan->table->id == t->id) {
            kl_fail(err, KL_E_UNSUPPORTED,
                "a volatile function cannot access table %s while its statement searches for rows to write",
                t->qualified.ptr);
            kl_err_hint(err, "Declare the function STABLE if it does not need to see the statement's own changes.");
            return KL_E_UNSUPPORTED;
        }
    }
    return kl_plan_is_dml(p) && p->write->query != NULL ? check_tables(n, p->write->query, err) : KL_OK;
}

/* ---- statements ---- */

enum kl_rc kl__check_assigned_seqs(const struct kl_frame *f, const struct kl__rows *rows, struct kl_err *err) {
    if (rows == NULL || f->at->discards_rows) {
        return KL_OK;
    }
    for (size_t i = 0; i < rows->n_cols; i++) {
        struct kl__rows_pos pos = {0};
        const struct kl_val *row;
        bool is_seq = kl_type_is_seq(rows->cols[i].type);
        while (is_seq && (row = kl__rows_next(rows, &pos)) != NULL) {
            KL_TRY(row[i].null ? KL_OK : kl_check_committed_seq(row[i].i, err));
        }
    }
    return KL_OK;
}

/* Describes the rows of a statement in *ret, and copies those that the instruction needs. */
static enum kl_rc keep_result(
    struct kl_frame *f, const struct kl__rows *rows, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__rows_pos pos = {0};
    KL_TRY(kl__check_assigned_seqs(f, rows, err));
    KL_TRY(kl_routine_begin_rows(f, rows->cols, rows->n_cols, ret, err));
    for (size_t i = 0; i < rows->n; i++) {
        KL_TRY(kl_routine_add_row(f, kl__rows_next(rows, &pos), ret, err));
    }
    return KL_OK;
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
static enum kl_rc open_tables(struct nested *n, const struct kl_plan *p, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    KL_TRY(check_tables(n, p, err));
    if (n->txn->ws == NULL) {
        const struct kl_table *t;
        for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
            kl__idempotency_add_table(r, t, r->ctx.session->user);
        }
        return fits_writer(r, p) ? KL_OK : KL_E_NEEDS_POOL;
    }

    enum kl_rc rc = kl__footprint_add_plan(r, p, err);
    if (rc != KL_OK) {
        KL_TRY(kl__backfill_note_rejected(r, n->frame->routine, p, err));
        return rc;
    }
    KL_TRY(kl__run_check_routine_plan(r, p, err));
    return kl__txn_open_plan(n->txn->ws, r->ctx.session->user, p, err);
}

/* Locks the rows that have been updated so far. An update that changes no value leaves nothing for validation to find,
 * so only locks order such statements. */
static enum kl_rc lock_updates(struct kl__routine_host *host) {
    struct kl__locker *locker = host->txn->run->ctx.locker;
    uint64_t n_locks = locker->n_acquired;
    KL_TRY(kl__workspace_lock_updates(host->txn->ws, locker));
    host->reads.has_new_lock |= locker->n_acquired != n_locks;
    return KL_OK;
}

/* Restarts the client's statement later if table t has changed between the snapshot and a row lock. */
static enum kl_rc require_fresh(struct nested *n, const struct kl_table *t, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    KL_TRY(lock_updates(n->host));
    if (!n->host->has_new_lock && !n->host->reads.has_new_lock) {
        return KL_OK;
    }

    /* The previous writer of the row may be in a pending batch that has taken no locks. */
    if (!kl__run_may_wait(r) && kl__locks_are_unsettled(r->ctx.locker)) {
        return KL_E_NEEDS_POOL;
    }
    kl__await_unlocked_batches(r->engine, r->ctx.locker);

    /* Validation finds a previous holder that has changed the row, so most updates need no restart. */
    if (!n->host->has_new_lock && !kl__workspace_may_miss_lockers(n->txn->ws, n->host->reads.oldest_locked)) {
        return KL_OK;
    }
    return kl__workspace_require_fresh(n->txn->ws, t, r->ctx.session->user, err);
}

/* A routine that locks or updates a row expects to read what the previous holder has committed, which the statement's
 * snapshot may lack. In that case, the statement runs again with its locks. Above READ COMMITTED, validating the read
 * set has the same effect. */
static enum kl_rc check_fresh(struct nested *n, const struct kl_plan *p, struct kl_err *err) {
    if (n->txn->ws == NULL || !n->txn->read_committed) {
        return KL_OK;
    }
    const struct kl_table *t;
    for (size_t i = 0; (p->kind != KL_PLAN_INSERT || p->n_steps > 0) && (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (kl__table_is_transactional(t) && !is_with_item(t)) {
            KL_TRY(require_fresh(n, t, err));
        }
    }
    return kl_plan_is_dml(p) && p->write->query != NULL ? check_fresh(n, p->write->query, err) : KL_OK;
}

enum kl_rc kl__fail_cursor_write(struct kl_err *err) {
    kl_fail(err, KL_E_UNSUPPORTED, "the query of a cursor cannot write, not even in a function");
    kl_err_hint(err, "Fetch the keys, and write in a separate statement.");
    return KL_E_UNSUPPORTED;
}

/* Returns true for a query or a write. */
static bool is_plain(const struct kl_bound *b) {
    return b->explain == KL_EXPLAIN_NONE && (b->plan->kind == KL_PLAN_SELECT || kl_plan_is_dml(b->plan));
}

/* Checks that a routine can run the plan here. */
static enum kl_rc check_allowed(const struct nested *n, const struct kl_bound *b, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    const struct kl_plan *p = b->plan;
    bool writes = kl_plan_is_dml(p) || kl__plan_locks_rows(p) || p->uses & KL_USES_NOTIFY;
    if (b->explain > KL_EXPLAIN_PLAN && (writes || p->kind != KL_PLAN_SELECT || p->uses & KL_USES_STATEMENTS)) {
        return fail_restricted("EXPLAIN ANALYZE of a statement that writes or locks rows", false, err);
    }
    if (!is_plain(b)) {
        bool is_supported = b->explain != KL_EXPLAIN_NONE ? p->kind == KL_PLAN_SELECT || kl_plan_is_dml(p)
                                                          : p->kind == KL_PLAN_LOCK || p->kind == KL_PLAN_NO_OP ||
                                                                p->kind == KL_PLAN_SET_CONSTRAINTS;
        if (!is_supported) {
            return fail_restricted(kl_plan_kind_name(p->kind), kl__is_transactional_ddl(p), err);
        }
        return n->txn->ws != NULL && kl__run_may_wait(r) ? KL_OK : KL_E_NEEDS_POOL;
    }

    if (writes && (n->txn->read_only || r->request->block.read_only)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            "a function cannot write or lock rows in a read-only transaction");
    }
    if (writes && r->request->block.is_cursor) {
        return kl__fail_cursor_write(err);
    }
    if (writes && n->host->base.n_eager_queries > 0) {
        kl_fail(
            err, KL_E_UNSUPPORTED, "a function cannot write in a subquery or view whose rows are limited or filtered");
        kl_err_hint(err, "Call the function in the outermost query, or use COALESCE to call it conditionally.");
        return KL_E_UNSUPPORTED;
    }
    if (writes) {
        kl__routine_host_note_effect(n->host);
    }
    return KL_OK;
}

/* Runs LOCK TABLE. If it must wait, the client's statement runs again with the lock. */
static enum kl_rc lock_table(struct nested *n, const struct kl__stmt *s, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    const struct kl_plan *p = s->bound.plan;
    KL_TRY(kl__footprint_add_ddl(r, p, err));
    KL_TRY(kl__check_statement_home(r->engine, s, err));
    KL_TRY(kl__workspace_open(n->txn->ws, p->table, s->session.user, err));

    uint64_t n_locks = r->ctx.locker->n_acquired;
    KL_TRY(kl__lock_tables(r, s, err));
    kl__await_unlocked_batches(r->engine, r->ctx.locker);
    n->host->has_new_lock |= r->ctx.locker->n_acquired != n_locks; /* later reads must see the last holder's commit */
    kl__routine_host_note_effect(n->host);
    return KL_OK;
}

/* Runs EXPLAIN, and stores its lines in s->rows. */
static enum kl_rc explain(struct nested *n, struct kl__stmt *s, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    bool runs_query = s->bound.explain != KL_EXPLAIN_PLAN;
    KL_TRY(runs_query ? open_tables(n, s->bound.plan, err) : KL_OK);

    struct kl_sink *to = r->request->sink;
    const struct kl__txn_part part = {.bound = &s->bound, .worker = &n->worker, .arena = &n->arena};
    s->rows = kl__rows_new(r->ctx.charge);
    r->request->sink = &s->rows->sink;
    enum kl_rc rc = runs_query ? kl__txn_execute(n->txn, &part, err) : kl__explain(r, &s->bound, err);
    r->request->sink = to;
    return rc;
}

/* Runs a statement that is neither a query nor a write, and that check_allowed has accepted. */
static enum kl_rc run_command(struct nested *n, struct kl__stmt *s, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    if (s->bound.explain != KL_EXPLAIN_NONE) {
        return explain(n, s, err);
    }
    switch (s->bound.plan->kind) {
    case KL_PLAN_LOCK:
        return lock_table(n, s, err);
    case KL_PLAN_SET_CONSTRAINTS:
        return kl__keys_set_mode(r->writer, &r->ctx, s->bound.plan, err);
    default:
        KL_ASSERT(s->bound.plan->kind == KL_PLAN_NO_OP);
        return KL_OK;
    }
}

/* Records a function's write in the open transaction, whose later DDL must not drop the rows of other users. */
static enum kl_rc check_migration(struct nested *n, const struct kl__stmt *s, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    enum kl_rc rc = r->open != NULL && kl__in_called_function(r) ? kl__migration_check(r, s, err) : KL_OK;
    if (rc == KL_E_UNSUPPORTED) {
        KL_TRY(kl__backfill_note(r, s->bound.plan, err));
    }
    return rc;
}

/* Runs one plan of the instruction. Stores its rows, if any, in s->rows, and the count of a write in *ret. */
static enum kl_rc run_plan(struct nested *n, struct kl__stmt *s, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    const struct kl_plan *p = s->bound.plan;
    *ret = (struct kl_routine_result){0};
    if (!is_plain(&s->bound)) {
        return run_command(n, s, err);
    }
    KL_TRY(open_tables(n, p, err));
    KL_TRY(p->kind == KL_PLAN_SELECT && reads_system_table(p) ? kl__check_statement_home(r->engine, s, err) : KL_OK);
    KL_TRY(check_fresh(n, p, err));
    r->row_locker = kl__plan_locks_rows(p) ? &n->txn->row_locker : NULL;
    r->fallback_cost = 0;

    struct kl__txn_part part = {.bound = &s->bound, .item = kl__with_item(s), .worker = &n->worker, .arena = &n->arena};
    if (!kl_plan_is_dml(p)) {
        KL_TRY(kl__backfill_note_query(r, n->frame->routine, p, err));
        if (part.item == NULL) {
            s->rows = kl__rows_new(r->ctx.charge);
            part.sink = &s->rows->sink;
        }
        uint64_t n_locks = r->ctx.locker->n_acquired;
        enum kl_rc rc = kl__txn_execute(n->txn, &part, err);
        n->host->has_new_lock |= n->txn->ws != NULL && r->ctx.locker->n_acquired != n_locks;
        return rc;
    }

    KL_TRY(check_migration(n, s, err));
    __attribute__((cleanup(kl__write_deinit))) struct kl__write write;
    kl__write_init(r, &s->bound, &write);
    write.keys = KL__KEYS_AS_DECLARED;
    part.write = &write;
    n->host->base.n_writes++;
    KL_TRY(kl__txn_execute(n->txn, &part, err));
    KL_TRY(r->open != NULL ? kl__txn_check_overwrite(n->txn, p, err) : KL_OK);
    *ret = (struct kl_routine_result){.n_rows = write.affected + write.unchanged};
    if (part.item == NULL) {
        s->rows = write.returning;
        write.returning = NULL;
    }
    return KL_OK;
}

/* Binds, checks and runs the SQL of the current instruction. */
static enum kl_rc run_instruction(struct nested *n, struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = n->txn->run;
    struct kl_sql_budget budget = kl__run_nested_budget(r);
    struct kl_slice sql;
    KL_TRY(kl_routine_statement(n->frame, &budget, &sql, err));

    __attribute__((cleanup(plans_deinit))) struct plans plans = {0};
    KL_TRY(bind_sql(n, sql, &plans, err));
    for (size_t i = 0; i < plans.n; i++) {
        KL_TRY(check_allowed(n, &plans.list[i].bound, err));
    }
    uint64_t plan_id = plans.n == 1 ? plans.list[0].bound.plan->id : 0;
    KL_TRY(kl_routine_check_ambiguity(&n->host->ambiguity, n->frame, kl_slice_str(n->frame->at->sql), plan_id, n, err));

    kl__auto_statement statement;
    bool has_steps = plans.n > 1 && plans.list[0].step != NULL;
    kl__txn_begin_statement(n->txn, &statement, has_steps);
    r->nested_steps = has_steps ? plans.list : NULL;
    if (plans.list[0].n_pieces > 0) { /* the tables of a TRUNCATE can reference each other */
        statement.postpones_keys = true;
        statement.outer_checks = r->writer->deferred.checks;
    }
    for (size_t i = 0; i < plans.n; i++) {
        KL_TRY(kl__txn_list_truncated(n->txn, &plans.list[i], err));
        KL_TRY(run_plan(n, &plans.list[i], ret, err));
    }

    const struct kl__stmt *last = &plans.list[plans.n - 1];
    if (last->rows != NULL && (kl_plan_is_dml(last->bound.plan) || !kl_sql_call_has_no_result(last->bound.plan))) {
        KL_TRY(keep_result(n->frame, last->rows, ret, err));
    }
    return kl__txn_end_statement(n->txn, err);
}

/* The state of the outer statement while a nested one runs. */
struct suspended {
    const struct kl_session *session;
    struct kl_steps steps;
    struct kl_policy_state *policy_state;
    struct kl__pg_catalog *pg_catalog;
    struct kl_row_locker *row_locker;
    const struct kl__stmt *nested_steps;
    uint64_t fallback_cost;
    bool reads_before, sees_writes, is_between_statements;
};

#define SWAP(a, b)                                                                                                     \
    do {                                                                                                               \
        typeof(a) first = (a);                                                                                         \
        (a) = (b);                                                                                                     \
        (b) = first;                                                                                                   \
    } while (0)

/* Exchanges the state of the running statement with *s. */
static void exchange(struct kl__routine_host *host, struct suspended *s) {
    struct kl__run *r = host->txn->run;
    SWAP(s->session, r->ctx.session);
    SWAP(s->steps, r->ctx.steps);
    SWAP(s->policy_state, r->policy_state);
    SWAP(s->pg_catalog, r->pg_catalog);
    SWAP(s->row_locker, r->row_locker);
    SWAP(s->nested_steps, r->nested_steps);
    SWAP(s->fallback_cost, r->fallback_cost);
    SWAP(s->reads_before, r->writer->reads_before);
    SWAP(s->sees_writes, host->base.sees_writes);
    SWAP(s->is_between_statements, host->is_between_statements);
}

/* Suspends the running statement, and runs that of the frame's current instruction. */
static enum kl_rc run_nested(struct kl__routine_host *host, struct kl_frame *f, const struct kl_session *session,
    struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__run *r = host->txn->run;
    if (r->writer->cat_is_ahead) {
        return KL_E_STALE_PLAN; /* a new plan could use an index whose entries the snapshot lacks */
    }
    if (r->as_of != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a function that accesses tables is not supported with AS OF");
    }

    struct nested n = {.host = host,
        .txn = host->txn,
        .frame = f,
        .arena.charge = r->writer->scratch.charge,
        .worker.engine = r->engine,
        .sees_writes = host->base.sees_writes};
    struct kl_session moved;
    enum kl_rc rc = KL_OK;
    if (kl_session_has_new_path(session)) {
        moved = *session;
        session = &moved;
        rc = kl_sql_follow_path(r->writer->cat, &moved, &n.arena, err);
    }
    struct suspended other = {
        .session = session, .steps = r->ctx.steps, .reads_before = r->writer->reads_before && !n.sees_writes};
    exchange(host, &other);
    if (rc == KL_OK) {
        rc = run_instruction(&n, ret, err);
    }
    exchange(host, &other);

    n.worker.scratch.charge = r->ctx.charge; /* the chunk that kl__worker_end has kept is still charged */
    kl_arena_deinit(&n.worker.scratch);
    kl_arena_deinit(&n.arena);
    err->position = 0; /* it does not refer to the client's statement */
    return rc;
}

/* Returns true for a write whose BEFORE triggers can run their statements on a writer thread. It has no open scan that
 * they could disturb, and no expression that reads tables. Accepts NULL. */
static bool allows_triggers_on_writer(const struct kl__write *write) {
    if (write == NULL || write->input_rows != NULL || write->bound->plan->uses & KL_USES_STATEMENTS) {
        return false;
    }
    return write->bound->plan->kind == KL_PLAN_INSERT || write->bound->plan->access.pk != NULL;
}

/* Returns true if the policies of a plan read a table that one of the changes from w->changes[first] on affects. */
static bool policies_read_changes(const struct kl_plan *p, const struct kl__writer *w, size_t first) {
    for (size_t i = 0; i < p->n_subqueries; i++) {
        for (size_t k = first; k < w->n_changes; k++) {
            if (w->changes[k].table->id == p->subqueries[i]->table->id) {
                return true;
            }
        }
    }
    return false;
}

/* Runs a statement of a BEFORE trigger on a writer thread. A STABLE trigger and the policies of the outer write must
 * read the state from before that write, so the attempt is abandoned once the batch could show them anything else. */
static enum kl_rc run_within_write(struct kl__routine_host *host, struct kl_frame *f, const struct kl_session *session,
    struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__txn *x = host->txn;
    const struct kl__txn_statement *outer = x->statement;
    const struct kl__writer *w = x->run->writer;
    const size_t first = w->n_changes;
    KL_ASSERT(w->kind == KL__ON_WRITER && kl_table_is_stored(outer->write->bound->plan->table));
    if (!host->base.sees_writes && first > outer->first_change) {
        return KL_E_NEEDS_POOL;
    }

    const struct kl__metered_work work = kl__txn_begin_metered(x);
    KL_TRY(kl__txn_end_metered(x, work, run_nested(host, f, session, ret, err)));

    /* These changes include those of the statement's own triggers and foreign key actions. */
    return policies_read_changes(outer->write->bound->plan, w, first) ? KL_E_NEEDS_POOL : KL_OK;
}

/* Implements kl_routine_host.run. */
static enum kl_rc run_statement(struct kl_routine_host *base, struct kl_frame *f, const struct kl_session *session,
    struct kl_routine_result *ret, struct kl_err *err) {
    struct kl__routine_host *host = KL_CONTAINER_OF(base, struct kl__routine_host, base);
    const struct kl__txn *x = host->txn;
    if (host->is_between_statements || kl__writer_may_wait(x->run->writer)) {
        return run_nested(host, f, session, ret, err);
    }
    if (x->ws == NULL && allows_triggers_on_writer(x->statement->write)) {
        return run_within_write(host, f, session, ret, err);
    }
    return KL_E_NEEDS_POOL;
}

/* ---- blocks with exception handlers ---- */

/* Implements kl_routine_host.begin_block. */
static enum kl_rc begin_block(struct kl_routine_host *base, struct kl_err *err) {
    struct kl__routine_host *host = KL_CONTAINER_OF(base, struct kl__routine_host, base);
    struct kl__workspace *ws = host->txn->ws;
    if (ws == NULL) {
        return KL_E_NEEDS_POOL;
    }

    /* The locks of earlier updates must not count as those of the block. */
    struct kl__locker *locker = host->txn->run->ctx.locker;
    KL_TRY(host->txn->read_committed ? lock_updates(host) : KL_OK);

    struct kl__block_savepoint *savepoint = kl_xmalloc(sizeof(*savepoint));
    kl__workspace_leave(ws);
    *savepoint = (struct kl__block_savepoint){.outer = host->savepoint,
        .at = kl__workspace_save(ws),
        .settings_mark = kl__settings_mark(host->txn->run),
        .locks_mark = locker->n_uses,
        .has_new_lock = host->has_new_lock,
        .has_new_row_lock = host->reads.has_new_lock};
    kl__workspace_enter(ws);
    host->savepoint = savepoint;
    return KL_OK;
}

/* Returns true if the transaction consists of only the client's current statement. */
static bool is_only_statement(const struct kl__run *r) {
    if (r->open != NULL) {
        return kl__statement_owns_transaction(r);
    }
    return r->txn != NULL && r->stmts[r->txn->from].number == r->stmts[r->txn->to - 1].number;
}

enum kl_rc kl__set_local_timeout(struct kl__run *r, const char *value, struct kl_err *err) {
    /* As in PostgreSQL, the running statement keeps its deadline. Only an open transaction sets one for each later
     * statement. */
    bool is_migration = kl__migration_is_marked(r) && kl_role_is_admin(r->request->session.actor_role);
    if (is_only_statement(r) || (r->open != NULL && is_migration)) {
        return kl_settings_set(
            r->request->session.settings, KL_S("statement_timeout"), kl_slice_str(value), KL_SETTING_LOCAL, err);
    }
    kl_fail(err, KL_E_UNSUPPORTED,
        "SET LOCAL statement_timeout is not supported in a transaction with several statements over HTTP");
    kl_err_hint(err, "Run the statement alone, or use the PostgreSQL protocol.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc set_timeout(struct kl_routine_host *base, const char *value, struct kl_err *err) {
    return kl__set_local_timeout(KL_CONTAINER_OF(base, struct kl__routine_host, base)->txn->run, value, err);
}

/* Implements kl_func_host.check_path. Over HTTP, the client's statements belong to the request's namespace, where they
 * may have been allowed, so no change may outlast the current one. */
static enum kl_rc check_path(struct kl_routine_host *base, const struct kl_session *caller, bool is_local,
    struct kl_slice *value, struct kl_err *err) {
    const struct kl__run *r = KL_CONTAINER_OF(base, struct kl__routine_host, base)->txn->run;
    if (caller->connection != NULL || kl__account_hook_of(r->request) != NULL) {
        return KL_OK; /* later statements follow the path, or are the server's, whose names are qualified */
    }
    const struct kl__stmt *last = &r->stmts[r->n_stmts - 1], *current = &r->stmts[r->current];
    struct kl_slice ns = r->request->session.ns;
    for (const struct kl__do_block *block = r->do_block; block != NULL; block = block->outer.block) {
        last = &block->outer.stmts[block->outer.n - 1];
        current = &block->outer.stmts[block->outer.i];
        ns = block->outer.path.ns;
    }
    if (value->ptr == NULL && ns.len > 0 && !kl_slice_eq_str(ns, "default")) {
        *value = ns;
    }

    bool is_last = current->number == last->number && !r->request->keep_transaction;
    bool is_restored = is_local && (is_only_statement(r) || kl_session_restores_path(caller));
    if (is_last || is_restored) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "over HTTP, a function cannot change search_path for the client's later statements");
    kl_err_hint(err, "Use SET LOCAL in a function that has the clause SET search_path, or run the statement alone.");
    return KL_E_UNSUPPORTED;
}

/* Discards the changes and the locks of a failed block. */
static void roll_back_block(struct kl__routine_host *host, struct kl__block_savepoint *savepoint) {
    struct kl__workspace *ws = host->txn->ws;
    if (host->txn->read_committed) { /* a serializable transaction depends on everything that it has read */
        kl__workspace_forget_parents(ws, &savepoint->at);
    }
    kl__workspace_restore(ws, &savepoint->at);

    /* A statement that will run again needs its locks, or else each attempt could find the rows changed. */
    if (!kl__workspace_is_stale(ws)) {
        kl__locks_release_used(host->txn->run->ctx.locker, savepoint->locks_mark);
        host->has_new_lock = savepoint->has_new_lock;
        host->reads.has_new_lock = savepoint->has_new_row_lock;
    }
}

/* Implements kl_routine_host.end_block. It cannot fail. */
static enum kl_rc end_block(struct kl_routine_host *base, bool keeps_changes, struct kl_err *err) {
    (void)err;
    struct kl__routine_host *host = KL_CONTAINER_OF(base, struct kl__routine_host, base);
    struct kl__workspace *ws = host->txn->ws;
    kl_autofree struct kl__block_savepoint *savepoint = host->savepoint;
    KL_ASSERT(savepoint != NULL);
    kl__workspace_leave(ws);
    if (keeps_changes) {
        kl__workspace_forget(ws, &savepoint->at);
    } else {
        roll_back_block(host, savepoint);
        kl__settings_roll_back(host->txn->run, savepoint->settings_mark);
    }
    kl__settings_release(host->txn->run, savepoint->settings_mark);
    kl__workspace_enter(ws);
    host->savepoint = savepoint->outer;
    return KL_OK;
}

/* Implements kl_func_host.user_exists. It reads the account's latest state, and not the transaction's snapshot. */
static enum kl_rc user_exists(
    struct kl_routine_host *base, const struct kl_session *caller, struct kl_slice id, bool *ret, struct kl_err *err) {
    if (!caller->in_definer && (caller->agent != NULL || !kl_auth_bypasses_policies(caller))) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "kalam_user_exists() requires a SECURITY DEFINER function");
    }
    struct kl_engine *e = KL_CONTAINER_OF(base, struct kl__routine_host, base)->txn->run->engine;
    struct kl_user u;
    kl_auto_arena arena;
    kl_arena_init(&arena, USER_RECORD_BYTES);
    enum kl_rc rc = kl_user_get(e->options.store, id, &arena, &u, err);
    *ret = rc == KL_OK && u.deleted_us == 0;
    if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
    }
    return kl_ignore_missing(rc);
}

void kl__routine_host_begin(struct kl__routine_host *host, struct kl__txn *x) {
    KL_ASSERT(x->run->ctx.routines == NULL);
    kl__settings_begin_attempt(x->run);
    *host = (struct kl__routine_host){.base = {.run = run_statement,
                                          .begin_block = begin_block,
                                          .end_block = end_block,
                                          .set_timeout = set_timeout,
                                          .depth = kl__block_depth(x->run),
                                          .functions = {.lock = kl__lock_advisory,
                                              .read_document = kl__read_document,
                                              .user_exists = user_exists,
                                              .check_path = check_path}},
        .txn = x,
        .reads = {.record = kl__txn_note_lookup,
            .record_search = kl__txn_note_search,
            .is_read_committed = x->read_committed,
            .oldest_locked = INT64_MAX},
        .ambiguity.probe = probe_statement};
    x->run->ctx.routines = &host->base;
    x->run->ctx.read_tracker = x->ws != NULL ? &host->reads : NULL;
}

void kl__routine_host_end(struct kl__routine_host *host) {
    KL_ASSERT(host->savepoint == NULL && host->base.depth == kl__block_depth(host->txn->run));
    host->txn->run->ctx.routines = NULL;
    host->txn->run->ctx.read_tracker = NULL;
}

/* ---- AFTER triggers ---- */

/* Runs the triggers of one event. */
static enum kl_rc fire_event(struct kl__run *r, struct kl__trigger_queue *queue, const struct kl__trigger_event *event,
    struct kl_arena *arena, struct kl_err *err) {
    const struct kl_bound_trigger *trigger = event->triggers;
    for (uint64_t mask = event->mask; mask != 0; mask >>= 1, trigger = trigger->next) {
        if (!(mask & 1)) {
            continue;
        }
        struct kl_frame frame;
        struct kl_eval ev;
        KL_TRY(kl_deadline_check(&r->ctx.until, err));
        kl__eval_init(r, &(struct kl_bound){0}, arena, &ev);
        KL_TRY(kl_routine_start_trigger(&frame, trigger->body, &event->row, arena, err));
        KL_TRY(kl__triggers_fill_tables(queue, event, &frame, err));
        int64_t deadline_ns = kl__trigger_limit_begin(r->engine, &r->ctx);
        kl_trigger_enter();
        enum kl_rc rc = kl_trigger_leave(kl_routine_eval(&frame, &ev, err));
        KL_TRY(kl__trigger_limit_end(&r->ctx, deadline_ns, rc, err));
        kl_arena_reset(arena);
    }
    return KL_OK;
}

/* Fires the events of a finished statement in order. */
static enum kl_rc fire_queue(struct kl__routine_host *host, struct kl__trigger_queue *queue, struct kl_err *err) {
    if (host->trigger_depth == TRIGGER_DEPTH_MAX) {
        return kl_fail_state(err, KL_E_TOO_LARGE, KL_STATE_STATEMENT_TOO_COMPLEX,
            "triggers can be nested at most %d levels deep", TRIGGER_DEPTH_MAX);
    }

    struct kl_arena arena = {.charge = queue->arena.charge};
    struct kl__context *ctx = &host->txn->run->ctx;
    const size_t outer_row = ctx->input_row;
    enum kl_rc rc = KL_OK;
    host->trigger_depth++;
    host->is_between_statements = true;
    for (const struct kl__trigger_event *event = queue->first; rc == KL_OK && event != NULL; event = event->next) {
        ctx->input_row = event->input_row;
        rc = fire_event(host->txn->run, queue, event, &arena, err);
    }
    ctx->input_row = rc == KL_OK ? outer_row : ctx->input_row;
    host->is_between_statements = false;
    host->trigger_depth--;
    kl_arena_deinit(&arena);
    return rc;
}

static struct kl__routine_host *host_of(const struct kl__txn *x) {
    KL_ASSERT(x->run->ctx.routines != NULL);
    return KL_CONTAINER_OF(x->run->ctx.routines, struct kl__routine_host, base);
}

/* Fires the events within the steps that the transaction may still do on the writer thread. */
static enum kl_rc fire_on_writer(struct kl__txn *x, struct kl__trigger_queue *queue, struct kl_err *err) {
    const struct kl__metered_work work = kl__txn_begin_metered(x);
    return kl__txn_end_metered(x, work, fire_queue(host_of(x), queue, err));
}

enum kl_rc kl__txn_fire_triggers(struct kl__txn *x, struct kl__trigger_queue *queue, struct kl_err *err) {
    if (queue->first == NULL) {
        return KL_OK;
    }
    bool is_outermost = x->statement->outer == NULL;
    enum kl_rc rc = is_outermost && x->ws == NULL ? fire_on_writer(x, queue, err) : fire_queue(host_of(x), queue, err);
    if (rc == KL_E_CROSS_SHARD && is_outermost) {
        kl_err_prefix(err, "in a trigger");
    }
    return rc;
}

/* ---- the row limit of a driver ---- */

static size_t count_result_rows(const struct kl__txn *x) {
    const struct kl__rows *rows = kl__results_last_rows(&x->results);
    return rows != NULL ? rows->n : 0;
}

void kl__routine_host_note_effect(struct kl__routine_host *host) {
    host->effect_row = count_result_rows(host->txn) + 1;
}

/* Returns true if only a function in FROM can have effects. PostgreSQL also runs such a function to completion. */
static bool only_scans_function(const struct kl_select *sel) {
    const struct kl_step *step = sel->steps;
    if (sel->n_steps != 1 || step->list == NULL || step->list->calls[0].kind == KL_LIST_CELLS) {
        return false;
    }
    for (size_t i = 0; i < sel->n_output; i++) {
        if (kl_sql_may_write(sel->output[i])) {
            return false;
        }
    }
    return (step->on == NULL || !kl_sql_may_write(step->on)) && (sel->filter == NULL || !kl_sql_may_write(sel->filter));
}

/* Returns true if a sort, even an implicit one, may apply a condition with effects to rows after the last result. */
static bool filters_past_last_row(const struct kl_plan *p) {
    const struct kl_select *sel = p->select;
    return sel->n_order > 0 && sel->limit == NULL && p->access.pk == NULL && sel->filter != NULL &&
           kl_sql_may_write(sel->filter);
}

static bool has_limit(const struct kl_select *sel) {
    return sel->limit != NULL && !(kl_expr__is_const(sel->limit) && sel->limit->value.null);
}

/* Returns true if SKIP LOCKED applies to the rows of a query or its derived tables, and no LIMIT bounds them. */
static bool skips_without_limit(const struct kl_select *sel) {
    bool does = false;
    for (size_t i = 0; i < sel->n_locks; i++) {
        does |= sel->locks[i].wait == KL_LOCK_SKIP;
    }
    for (size_t i = 0; !does && i < sel->n_steps; i++) {
        does = sel->steps[i].query != NULL && skips_without_limit(sel->steps[i].query);
    }
    return does && !has_limit(sel);
}

enum kl_rc kl__check_unfetched_locks(const struct kl_plan *p, struct kl_err *err) {
    if (!kl__plan_locks_rows(p) || !skips_without_limit(p->select)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "SKIP LOCKED requires LIMIT in a cursor, or if the driver fetches only some rows");
    kl_err_hint(err, "Add LIMIT. The query locks all of its rows at once, which would hide them from other workers.");
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl__check_unfetched_rows(const struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl__run *r = x->run;
    const struct kl_plan *p = s->bound.plan;
    uint32_t limit = r->request->block.max_rows;
    if (limit == 0 || r->do_block != NULL || s->step != NULL) {
        return KL_OK;
    }
    if (r->request->block.begun && !r->request->block.implicit && count_result_rows(x) > limit &&
        p->kind == KL_PLAN_SELECT) {
        KL_TRY(kl__check_unfetched_locks(p, err));
    }
    if (r->ctx.routines == NULL) {
        return KL_OK;
    }

    /* A sort or a derived table computes later rows before it returns the first one. */
    size_t effect_row = host_of(x)->effect_row;
    bool has_row_effects = p->uses & KL_USES_NOTIFY || (effect_row > 0 && !only_scans_function(p->select));
    if (effect_row <= limit && !(has_row_effects && count_result_rows(x) + filters_past_last_row(p) > limit)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED,
        "a function cannot write or lock in a query that exceeds the driver's row limit of %u", limit);
    kl_err_hint(err, "Add LIMIT to the query, or fetch all rows at once.");
    return KL_E_UNSUPPORTED;
}
