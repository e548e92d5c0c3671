/* Transactions that run from BEGIN to COMMIT or ROLLBACK within one request.
 *
 * Unless it runs at READ COMMITTED, a transaction is serializable in every stage. None of its rows is visible,
 * published or acknowledged before its commit. If it writes, its results are buffered (results.c), because it may have
 * to run again.
 *
 *   SHORT        Key lookups and small writes run in order on the writer that owns their shards, as one command over
 *                the store and the pending batch, so no other write can intervene. Reads are limited to
 *                KL__TXN_READ_STEPS and expressions to KL_BRIEF_STEPS. A transaction that exceeds these limits or
 *                needs archived rows moves to OPTIMISTIC.
 *   OPTIMISTIC   The statements run in the query pool, and the commit validates the read set (optimistic.c).
 *   READING      A transaction without writes runs in the query pool at one snapshot.
 *
 * Other users' writes therefore never wait for a transaction's long queries. If the shards belong to several writers,
 * the command runs on writer 0 while the others are paused between batches.
 *
 *   BOUND ──> SHORT ─────────────────> ENDED: results are sent
 *     │         └ too slow ┐             ^
 *     ├──────────────────> OPTIMISTIC ───┤
 *     └──> READING ──────────────────────┘
 *
 * A failing statement rolls all shards back to the command's savepoints. ROLLBACK does the same without an error.
 * txn/README.md explains why each stage is isolated. */
#include "request/txn/stages.h"
#include "base/fault.h"
#include "request/access.h"
#include "request/attempt.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/home.h"
#include "request/groups/inbox.h"
#include "request/groups/validation.h"
#include "request/idempotency.h"
#include "request/steps.h"
#include "request/txn/deferred_barrier.h"
#include "request/txn/on_commit.h"
#include "request/txn/rehearsal.h"
#include "request/write_reach.h"
#include "storage/history/history.h"
#include "storage/quota/quota.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/pool.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/allowance.h"
#include "txn/open.h"

static void enter_stage(struct kl__txn *x, enum kl__txn_stage stage) {
#define MAY(s) (1u << KL__STAGE_##s)
    static const unsigned next[] = {
        [KL__STAGE_BOUND] = MAY(SHORT) | MAY(READING) | MAY(OPTIMISTIC) | MAY(ENDED),
        [KL__STAGE_SHORT] = MAY(OPTIMISTIC) | MAY(ENDED),
        [KL__STAGE_READING] = MAY(ENDED),
        [KL__STAGE_OPTIMISTIC] = MAY(ENDED),
        [KL__STAGE_ENDED] = 0,
    };
#undef MAY
    KL_ASSERT(next[x->stage] & (1u << stage));
    x->stage = stage;
}

static void end_transaction(struct kl__run *r);
static void prepare_again(struct kl__run *r);

/* Sends the result message of an explicit transaction's COMMIT or ROLLBACK. */
static void send_end_message(const struct kl__txn *x, bool rolled_back) {
    struct kl__run *r = x->run;
    if (x->implicit) {
        return;
    }
    kl__run_begin_statement(r, x->to);
    bool concerns_groups = r->defined.own != NULL || r->commits_accounts;
    bool awaits_groups = concerns_groups && r->idempotency == NULL && kl__has_other_groups(r->engine);
    const char *text = awaits_groups ? kl_arena_printf(r->request->arena, "Transaction committed (%s)", x->id) : NULL;
    if (text != NULL) {
        r->message = kl_slice_str(text); /* sent after that wait, which may add a warning */
    } else {
        kl__run_message(r, 0, "Transaction %s (%s)", rolled_back ? "rolled back" : "committed", x->id);
    }
}

/* ---- on the writer thread ---- */

static bool is_stale(const struct kl__txn *x, const struct kl_cat *cat) {
    for (size_t i = x->from; i < x->to; i++) {
        if (!kl__plan_is_valid(cat, x->run->stmts[i].bound.plan)) {
            return true;
        }
    }
    return false;
}

/* Runs a whole short transaction on the writer thread, or commits the private changes of an optimistic one. If a
 * duplicate of the request was executed before, the stored response is used instead. That response is valid only if the
 * pending commit succeeds, because its idempotency record may be part of that commit. */
static enum kl_rc run_on_writer(struct kl__txn *x, struct kl__writer *w, struct kl__cmd *cmd, struct kl_err *err) {
    struct kl__run *r = x->run;
    KL_ASSERT(x->stage == KL__STAGE_SHORT || x->stage == KL__STAGE_OPTIMISTIC);
    if (is_stale(x, w->cat)) {
        return KL_E_STALE_PLAN;
    }
    for (size_t i = 0; i < x->n_shards; i++) {
        x->entry.seq = KL_MAX(x->entry.seq, x->shards[i].shard->last_seq);
    }

    /* A duplicate of the request may have been executed since this one began. This check and the record that is stored
     * below belong to one command, so only one of the two requests commits here. If a sharded UNDO has two passes, the
     * first commits without the check or the record. */
    bool has_record = r->idempotency != NULL && !x->has_next_pass;
    enum kl_rc rc = KL_OK;
    if (has_record) {
        rc = kl__idempotency_recheck(r, w, err);
    }
    if (rc == KL_E_END) {
        cmd->durable = true;
        return KL_OK;
    }
    KL_TRY(rc);

    const size_t mark = kl__deferred_barrier_mark(w);
    if (r->open != NULL) { /* optimistic.c has taken the locks of any other workspace */
        KL_TRY(kl__workspace_lock(x->ws, w, r->ctx.locker, err));
    }
    if (x->stage == KL__STAGE_OPTIMISTIC) {
        KL_TRY(kl__inbox_store(x->ws, w, err));
        KL_TRY(kl__workspace_commit(x->ws, w, err));
        x->change = kl__workspace_change(x->ws);
    } else {
        struct kl__attempt attempt;
        kl__attempt_begin(&attempt, &r->ctx);
        KL_TRY(kl__attempt_end(&attempt, r->engine, &r->ctx, kl__txn_run(x, w, w->worker, err)));
        KL_TRY(kl__quota_end(w, err));
        KL_TRY(kl__journal_end(w, &x->change, err));
    }
    KL_TRY(kl__deferred_barrier_check(r, w, mark, err));

    /* The hook's records and the stored response join the same commit as the rows, so a crash preserves all of them or
     * none. */
    if (r->request->commit_hook != NULL) {
        KL_TRY(r->request->commit_hook->apply(r->request->commit_hook, w, x->matched, err));
    }
    if (!has_record) {
        return KL_OK;
    }
    send_end_message(x, false);
    return kl__idempotency_store(r, &x->results, x->ws, x->change, err);
}

static enum kl_rc run_short(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    return run_on_writer(KL_CONTAINER_OF(c, struct kl__txn, command), w, &c->cmd, err);
}

static enum kl_rc commit_optimistic(struct kl__run *r, struct kl__writer *w, struct kl_err *err) {
    return run_on_writer(r->txn, w, &r->optimistic->command.cmd, err);
}

/* Returns true, and the shard in *ret_shard, if a statement writes to a partition in which another transaction has
 * blocked other commits after repeated conflicts. */
static bool is_closed(const struct kl__txn_command *c, uint16_t *ret_shard) {
    const struct kl__txn *x = KL_CONTAINER_OF(c, const struct kl__txn, command);
    const struct kl__run *r = x->run;
    for (size_t i = x->from; i < x->to; i++) {
        const struct kl__stmt *s = &r->stmts[i];
        if (s->is_bound && kl_plan_is_dml(s->bound.plan)) {
            const struct kl_table *t = s->bound.plan->table;
            const struct kl_scope scope = kl_table_scope(t, s->session.user, r->engine->user_shards);
            *ret_shard = scope.shard;
            if (kl__scope_is_closed(r->engine, &scope, t->id)) {
                return true;
            }
        }
    }
    return false;
}

/* ---- in the query pool ---- */

static void run_reads(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    (void)kl_fault("txn.snapshot");
    r->snap = kl_snapshot_take(r->engine->options.store);
    /* The catalog is acquired after the snapshot, so that no row in the snapshot has a newer schema. */
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    r->rc = is_stale(x, cat) ? KL_E_STALE_PLAN : kl__txn_run(x, NULL, kl_pool_thread_state(), r->err);

    kl_cat_release(cat);
    kl_snapshot_release(r->engine->options.store, r->snap);
    r->snap = NULL;
    kl__run_to_loop(r, end_transaction);
}

enum kl_rc kl__txn_open_tables(struct kl__txn *x, struct kl_err *err) {
    for (size_t i = x->from; i < x->to; i++) {
        /* each_user.c opens the partitions that it uses. The caller's own may be in another Raft group, and
         * would restrict the audience of notifications. */
        const struct kl__stmt *s = &x->run->stmts[i];
        if (kl__write_reach(s) == KL__REACH_ONE) {
            KL_TRY(kl__txn_open_plan(x->ws, s->session.user, s->bound.plan, err));
        }
    }
    return KL_OK;
}

/* Returns true if an implicit transaction has changed and locked nothing, like the poll of an empty job queue. It is
 * then serialized at its snapshot, as a query is, and a rollback has the same effect as a commit. */
static bool has_nothing_to_commit(const struct kl__txn *x) {
    const struct kl__run *r = x->run;
    if (!x->implicit || r->idempotency != NULL || r->request->commit_hook != NULL || r->counters.n > 0) {
        return false;
    }
    /* Otherwise only the commit proves that the snapshot was current, and that its shards belong to this group. */
    bool is_current = r->engine->cluster == NULL || (r->request->max_staleness_ms == 0 && !kl__is_sharded(r->engine));
    return is_current && x->matched == 0 && r->locker.n_locks == 0 && !kl__workspace_writes(x->ws) &&
           !kl__workspace_has_locked_rows(x->ws);
}

/* Runs one optimistic attempt of the transaction's statements in a private workspace, and records the shards that its
 * commit will change. Returns KL_E_END if the transaction ends without a visit to the writer thread. */
static enum kl_rc write_optimistic(
    struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err) {
    struct kl__txn *x = r->txn;
    x->ws = ws;
    if (is_stale(x, kl__workspace_cat(ws))) {
        return KL_E_STALE_PLAN;
    }

    KL_TRY(kl__txn_open_tables(x, err));
    enum kl_rc rc = kl__txn_run(x, kl__workspace_enter(ws), q, err);
    kl__workspace_leave(ws);

    uint16_t shard;
    for (size_t i = 0; kl__workspace_shard(ws, i, &shard); i++) {
        /* Add the shards that the transaction has actually used, because the plan of an UNDO does not name the shards
         * that it changes. */
        kl__txn_add_shard(x, kl__shard(r->engine, shard));
    }
    *kl__workspace_footprint(ws) = x->footprint;
    kl__txn_add_record_shards(x);
    x->optimistic.n_shards = x->n_shards;
    if (rc == KL_OK && has_nothing_to_commit(x)) {
        return KL_E_END;
    }
    return kl__idempotency_arbitrate(r, rc, err);
}

/* ---- stage transitions ---- */

static void settle_in_pool(struct kl__run *r) {
    r->rc = kl__inbox_settle(r->engine, r->txn->ws, r->rc, r->err);
    kl__run_to_loop(r, end_transaction);
}

/* Sends the ACKs that the commit could not include, and ends the transaction. If the pool is full, their messages are
 * delivered again. */
static void settle_and_end(struct kl__run *r) {
    if (!kl__inbox_is_used(r->txn->ws) || kl__run_to_pool(r, settle_in_pool) != KL_OK) {
        end_transaction(r);
    }
}

/* Ends the transaction, or starts the second pass of an UNDO. */
static void optimistic_done(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    kl__optimistic_copy_result(r);
    if (r->rc == KL_OK && x->has_next_pass) {
        kl__allowance_commit(r->request->session.allowance);
        kl__optimistic_end(r);
        r->request->change = x->change;
        x->ws = NULL;
        x->undo_pass++;
        x->n_shards = 0;
        kl__optimistic_start(r, &x->optimistic);
        return;
    }

    if (r->rc != KL_OK && x->undo_pass > 0) {
        if (r->rc == KL_E_WRONG_GROUP) { /* the statement has had an effect, so it must not be redirected */
            r->rc = kl_fail(r->err, KL_E_COMMIT_UNKNOWN, "group %u must complete the statement", r->err->argument);
            kl_err_hint(r->err, "Run it again.");
        } else if (r->rc == KL_E_STALE_PLAN) { /* a silent retry would omit the first pass's rows from the result */
            r->rc = kl_fail(r->err, KL_E_CONFLICT, "the schema has changed");
            kl_err_hint(r->err, "Run the statement again.");
        }
        bool is_unknown = r->rc == KL_E_COMMIT_UNKNOWN || r->rc == KL_E_CLUSTER_UNAVAILABLE;
        kl_err_prefix(r->err, "the changes to USER tables were undone, but %s",
            is_unknown ? "possibly not those to SHARED tables" : "not those to SHARED tables");
    }

    for (size_t i = 0; i < KL_LEN(x->undo_rows); i++) {
        kl__rows_free(x->undo_rows[i]);
    }
    x->ws = x->optimistic.ws;
    settle_and_end(r);
}

static void start_optimistic(struct kl__txn *x) {
    enter_stage(x, KL__STAGE_OPTIMISTIC);
    x->optimistic = (struct kl__optimistic){.shards = x->shards,
        .n_shards = x->n_shards,
        .retries_longer = x->implicit && x->run->stmts[x->from].number == x->run->stmts[x->to - 1].number,
        .write = write_optimistic,
        .commit = commit_optimistic,
        .done = optimistic_done};
    for (size_t i = x->from; i < x->to; i++) {
        x->optimistic.retries_longer |= kl__is_function_call(&x->run->stmts[i]);
    }
    kl__optimistic_start(x->run, &x->optimistic);
}

/* Posts the transaction's writer command again after a wait for a row lock. */
static void repost_after_wait(struct kl__run *r) {
    kl_err_clear(&r->txn->command.cmd.err);
    enum kl_rc rc = r->rc;
    if (rc == KL_OK) {
        rc = kl__run_post_commit(r, &r->txn->command, r->txn->ws);
    }
    if (rc != KL_OK) { /* access the request only on failure, because on success the writer thread now owns it */
        r->rc = rc;
        end_transaction(r);
    }
}

/* Records the result of a short transaction for all of its statements, or else only for the one that has failed. */
static void record_attempt(const struct kl__txn *x, enum kl_rc rc) {
    const struct kl__run *r = x->run;
    for (size_t i = x->from; i < x->to; i++) {
        if (rc == KL_OK || i == KL_MIN(r->current, x->to - 1)) {
            kl__attempt_record(r->engine_loop, r->stmts[i].bound.plan, rc);
        }
    }
}

/* Handles the result of the transaction's writer command. Repeats the command if it needs a row lock, and restarts a
 * short transaction optimistically if it was too slow. Called on the event loop. */
static void command_done(struct kl_task *t) {
    struct kl__txn_command *c = KL_CONTAINER_OF(KL_CONTAINER_OF(t, struct kl__cmd, task), struct kl__txn_command, cmd);
    struct kl__txn *x = KL_CONTAINER_OF(c, struct kl__txn, command);
    struct kl__run *r = x->run;
    r->rc = c->cmd.rc;
    kl__deferred_barrier_note_commit(r, &c->cmd);
    if (x->stage == KL__STAGE_SHORT) {
        record_attempt(x, r->rc);
    }
    if (r->rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, repost_after_wait);
        return;
    }

    /* If the validation of an open transaction was only too costly for the writer thread, the pool can do it instead,
     * without running the statements again. */
    if (r->rc == KL_E_CONFLICT && r->open != NULL && kl__workspace_needs_prepare(x->ws) &&
        kl__run_to_pool(r, prepare_again) == KL_OK) {
        return;
    }

    /* The command was rolled back, and its results were only buffered, so the transaction can start over. */
    if (x->stage == KL__STAGE_SHORT && kl__needs_pool(r->rc)) {
        start_optimistic(x);
        return;
    }

    if (r->rc != KL_OK) {
        *r->err = c->cmd.err;
    }
    settle_and_end(r);
}

static enum kl_rc post_short(struct kl__txn *x) {
    kl__txn_add_record_shards(x);
    x->command = (struct kl__txn_command){
        .cmd = {.engine = x->run->engine, .loop = x->run->engine_loop->loop, .finish = command_done},
        .shards = x->shards,
        .n_shards = x->n_shards,
        .run = run_short,
        .closed = is_closed};
    return kl__run_post_commit(x->run, &x->command, NULL);
}

/* Sends the buffered results. The transaction has already ended, so the memory limit is lifted, and if sending still
 * fails, the error message states that the commit has succeeded. */
static void send_results(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    struct kl_charge *charge = r->ctx.charge;
    bool rolled_back = r->rc == KL_E_END;
    if (charge != NULL) {
        charge->forced = true;
    }
    r->rc = kl__results_send(&x->results, x->ws, kl__steps_after_commit(r), r->err);
    if (charge != NULL) {
        charge->forced = false;
    }
    if (r->rc == KL_OK) {
        send_end_message(x, rolled_back);
    } else if (!x->rollback) {
        kl__explain_unsent_results(r);
    }
}

static void release_transaction(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    kl__results_clear(&x->results);
    kl__optimistic_end(r);
    x->ws = NULL;
    r->resume(r);
}

/* Returns true if no part of the transaction is known to have been committed. */
static bool ends_without_commit(const struct kl__txn *x) {
    return x->undo_pass == 0 && (x->run->rc != KL_OK || !x->writes);
}

/* Ends the transaction with the result in r->rc, sends its results if it succeeded, and continues with the request's
 * next statement. */
static void end_transaction(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    if (x->validation != NULL) {
        kl__validation_end(&x->validation, end_transaction);
        return;
    }

    bool has_succeeded = r->rc == KL_OK || r->rc == KL_E_END; /* an error waits until the request ends */
    if (has_succeeded && kl__deferred_barrier_start(r, end_transaction)) {
        return;
    }

    if (ends_without_commit(x) && kl__run_withhold_if_revoked(r)) {
        r->current = x->to; /* even the position of an error depends on the rows */
    }

    bool rolled_back = r->rc == KL_E_END;
    enter_stage(x, KL__STAGE_ENDED);
    r->unit_from = r->unit_to = 0;
    if (r->open != NULL) {
        kl__open_committed(r);
    }
    kl__running_leave(r->engine->activity.txns, &x->entry.running);

    /* Set r->current to the statement that the request retries, reports as failed, or continues after. */
    if (r->rc == KL_E_STALE_PLAN) {
        /* Nothing has been sent yet, so the transaction can restart. Its statements are rebound when it does. */
        r->current = x->implicit ? x->from : x->from - 1;
    } else if (r->rc != KL_OK && !rolled_back) {
        r->err->position = 0;
        r->current = KL_MIN(r->current, x->implicit ? x->to - 1 : x->to);
    } else {
        r->current = x->implicit ? x->to - 1 : x->to;
        r->request->change = x->change != 0 ? x->change : r->request->change;
        bool has_results = kl__idempotency_has_responded(r) && x->writes;
        if (!has_results) {
            kl__run_send(r, kl__results_weight(&x->results), send_results, release_transaction);
            return;
        }
        r->rc = KL_OK;
    }
    release_transaction(r);
}

/* ---- starting a transaction ---- */

/* Returns true if the plans and recent attempts suggest that the transaction is short enough for a writer thread. */
static bool may_be_short(const struct kl__txn *x) {
    for (size_t i = x->from; i < x->to; i++) {
        const struct kl__stmt *s = &x->run->stmts[i];
        const struct kl_plan *p = s->bound.plan;
        if ((p->kind == KL_PLAN_ACK || p->kind == KL_PLAN_PUBLISH) && kl__is_sharded(x->run->engine)) {
            return false;
        }
        if (s->step != NULL || s->all_users || kl__is_function_call(s) || !kl__plan_may_be_short(p)) {
            return false;
        }
        if (kl__plan_locks_rows(p)) {
            return false; /* on a writer thread, only triggers lock rows */
        }
        if (kl__attempt_is_bypassed(x->run->engine_loop, p)) {
            return false;
        }
    }
    return !kl__needs_rehearsal(x->run, x->from, x->to);
}

struct kl__txn *kl__txn_new(struct kl__run *r, size_t from, size_t to) {
    struct kl__txn *x = KL_ARENA_NEW(kl__statement_arena(r), struct kl__txn);
    struct kl__txn_shard *shards = kl_arena_alloc(kl__statement_arena(r), r->engine->n_shards * sizeof(*shards));
    if (x == NULL || shards == NULL) {
        return NULL;
    }

    uint8_t uuid[16];
    x->run = r;
    x->from = from;
    x->to = to;
    x->shards = shards;
    x->row_locker.lock = kl__txn_lock_row;
    kl__results_init(&x->results, r->request, kl__statement_arena(r));
    kl_uuid_v7(r->engine->options.ids, uuid);
    kl_uuid_format(uuid, x->id);
    r->txn = x;
    return x;
}

static void fail_here(struct kl__run *r, enum kl_rc rc) {
    r->rc = rc;
    kl__run_resume(r);
}

static void fail_without_memory(struct kl__run *r) { fail_here(r, kl_fail_memory(r->err)); }

/* Audits the statements, registers the transaction, and starts its first stage. `at` is the index of the statement that
 * represents the transaction while it runs. */
static void begin_transaction(struct kl__txn *x, size_t at) {
    struct kl__run *r = x->run;
    r->current = at;
    r->unit_from = x->from;
    r->unit_to = x->to;
    for (size_t i = x->from; i < x->to && r->retries == 0; i++) {
        kl__run_audit(r, &r->stmts[i]);
    }

    x->entry.id = x->id;
    x->entry.owner = r->request->session.request_id;
    x->entry.state = x->writes ? KL__TXN_OPEN_WRITE : KL__TXN_OPEN_READ;
    kl__running_enter(r->engine->activity.txns, &x->entry.running);

    if (x->writes && !may_be_short(x)) {
        start_optimistic(x);
        return;
    }

    enum kl_rc rc;
    if (x->writes) {
        enter_stage(x, KL__STAGE_SHORT);
        rc = post_short(x);
    } else {
        enter_stage(x, KL__STAGE_READING);
        rc = kl__run_to_pool(r, run_reads);
    }
    if (rc != KL_OK) {
        r->unit_from = r->unit_to = 0;
        kl__running_leave(r->engine->activity.txns, &x->entry.running);
        fail_here(r, rc);
    }
}

/* Starts the statements from `from` up to `to` as one transaction without a BEGIN. */
static void start_implicit(struct kl__run *r, size_t from, size_t to, bool read_committed) {
    struct kl__txn *x = kl__txn_new(r, from, to);
    if (x == NULL) {
        fail_without_memory(r);
        return;
    }
    x->implicit = true;
    x->read_committed = read_committed;
    enum kl_rc rc = kl__txn_check(x);
    if (rc != KL_OK) {
        fail_here(r, rc);
        return;
    }
    begin_transaction(x, from);
}

static bool ends_transaction(const struct kl__stmt *s) {
    return s->is_bound && (s->bound.plan->kind == KL_PLAN_COMMIT || s->bound.plan->kind == KL_PLAN_ROLLBACK);
}

/* Returns true if the statement requires its transaction to run statement by statement. That applies to savepoints, to
 * DDL that later statements depend on, and to a statement that is not yet bound because it needs such DDL. */
static bool needs_open_transaction(const struct kl__run *r, const struct kl__stmt *s) {
    enum kl_plan_kind kind = s->is_bound ? s->bound.plan->kind : KL_PLAN_SAVEPOINT;
    return (kind >= KL_PLAN_SAVEPOINT && kind <= KL_PLAN_RELEASE) || kl__is_transactional_ddl(s->bound.plan) ||
           kind == KL_PLAN_NO_OP || s->n_pieces > 0 || kl__is_block_call(r, s);
}

void kl__txn_start_whole(struct kl__run *r) {
    bool one_by_one = false, ends = false;
    for (size_t i = 0; i < r->n_stmts; i++) {
        one_by_one |= needs_open_transaction(r, &r->stmts[i]);
        ends |= ends_transaction(&r->stmts[i]);
    }
    if (one_by_one && !ends && r->idempotency == NULL) {
        kl__open_start_whole(r);
    } else {
        start_implicit(r, 0, r->n_stmts, r->request->block.read_committed);
    }
}

void kl__txn_start_steps(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    start_implicit(r, r->current, r->current + KL_MAX(s->n_steps, 1u), kl__statement_reads_committed(r));
}

/* ---- committing a transaction that outlives its request ---- */

static bool open_is_closed(const struct kl__txn_command *c, uint16_t *ret_shard) {
    return kl__workspace_is_closed(KL_CONTAINER_OF(c, const struct kl__txn, command)->ws, ret_shard);
}

/* Posts the commit of an open transaction to a writer thread. rc is the result of preparing its changes for the commit;
 * if it is an error, the transaction ends with it instead. */
static void post_open(struct kl__run *r, enum kl_rc rc) {
    struct kl__txn *x = r->txn;
    x->command =
        (struct kl__txn_command){.cmd = {.engine = r->engine, .loop = r->engine_loop->loop, .finish = command_done},
            .shards = x->shards,
            .n_shards = x->n_shards,
            .alone = kl__workspace_is_large(x->ws),
            .changes_catalog = kl__workspace_has_ddl(x->ws),
            .run = run_short,
            .closed = open_is_closed};
    if (rc == KL_OK) {
        rc = kl__run_post_commit(r, &x->command, x->ws);
    }
    if (rc != KL_OK) { /* access the request only on failure, because on success the writer thread now owns it */
        r->rc = rc;
        kl__run_to_loop(r, end_transaction);
    }
}

static void prepare_again(struct kl__run *r) { post_open(r, kl__workspace_prepare(r->txn->ws, r->err)); }

/* Prepares the commit of an open transaction in the query pool. */
static enum kl_rc prepare_open(struct kl__run *r) {
    struct kl__txn *x = r->txn;

    /* ON COMMIT actions change the workspace, which would invalidate its preparation. */
    if (kl__on_commit_has_actions(r, x->ws)) {
        KL_TRY(kl__open_step(r, kl__on_commit_run, r->err));
    }
    KL_TRY(kl__validate_commit(r, x->ws, &x->validation, r->err));
    return kl__workspace_prepare(x->ws, r->err);
}

static void commit_open(struct kl__run *r) { post_open(r, prepare_open(r)); }

void kl__txn_commit_open(struct kl__run *r, struct kl__workspace *ws, const char *id) {
    bool whole = r->stmts[r->current].bound.plan->kind != KL_PLAN_COMMIT;
    size_t at = whole ? r->current + 1 : r->current;
    struct kl__txn *x = kl__txn_new(r, at, at);
    if (x == NULL) {
        fail_without_memory(r);
        return;
    }

    x->implicit = whole;
    memcpy(x->id, id, sizeof(x->id));
    x->ws = ws;
    x->writes = true;

    /* The command also needs the shards that were only read, because they must not change between the last validation
     * and the commit. */
    for (uint16_t shard; kl__workspace_shard(ws, x->n_shards, &shard);) {
        x->shards[x->n_shards++].shard = kl__shard(r->engine, shard);
    }
    x->footprint = *kl__workspace_footprint(ws);
    kl__txn_add_record_shards(x);
    enter_stage(x, KL__STAGE_OPTIMISTIC);

    /* A small transaction can be prepared on the event loop, which saves a round trip to the pool. */
    if (!kl__on_commit_has_actions(r, ws) && kl__workspace_try_fast_prepare(ws)) {
        post_open(r, KL_OK);
        return;
    }
    enum kl_rc rc = kl__run_to_pool(r, commit_open);
    if (rc != KL_OK) {
        fail_here(r, rc);
    }
}

/* ---- BEGIN ---- */

void kl__txn_start(struct kl__run *r) {
    size_t begun = r->current, end = begun + 1;
    bool one_by_one = false;
    while (end < r->n_stmts && !ends_transaction(&r->stmts[end])) {
        one_by_one |= needs_open_transaction(r, &r->stmts[end]);
        end++;
    }

    /* The transaction must stay open between statements if they cannot run as one unit, or if a later request ends
     * it. */
    if (one_by_one || (end == r->n_stmts && r->request->keep_transaction)) {
        kl__open_start(r);
        return;
    }

    struct kl__txn *x = kl__txn_new(r, begun + 1, end);
    if (x == NULL) {
        fail_without_memory(r);
        return;
    }
    x->read_only = r->stmts[begun].bound.plan->read_only;
    enum kl_rc rc = kl__txn_check(x);
    if (rc != KL_OK) {
        fail_here(r, rc);
        return;
    }

    if (end == r->n_stmts) {
        rc = kl_fail(
            r->err, KL_E_EXEC, "Request completed with an open explicit transaction; rolled back automatically");
        kl_err_hint(r->err, KL__ONE_REQUEST_HINT);
        kl__run_end(r, rc);
        return;
    }

    x->rollback = r->stmts[end].bound.plan->kind == KL_PLAN_ROLLBACK;
    begin_transaction(x, begun);
}
