/* Runs one write of rows: checks that its plan is still valid, and sets up its policies and foreign keys.
 *
 * The same code writes to the pending batch of a writer thread and to the private batch of a workspace. It does not
 * commit the batch, and after an error it may leave part of the statement in the batch, which the caller must roll
 * back. */
#include "catalog/account_table.h"
#include "sql/exec/routine.h"
#include "sql/expr/node.h"
#include "sql/plan/insert_owners.h"
#include "storage/history/history.h"
#include "storage/quota/quota.h"
#include "storage/scan/tiers.h"
#include "storage/writer/erased.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "topic_log/topic_log.h"
#include "txn/dml/allowance.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/trigger_queue.h"
#include "txn/dml/work_limit.h"

size_t kl__write_n_rows(const struct kl__write *x) {
    if (x->input_rows != NULL) {
        return x->input_rows->n;
    }
    return x->own_rows != NULL ? x->n_own_rows : x->bound->n_rows;
}

static size_t bytes_of_values(const struct kl_bound *b) {
    size_t bytes = 0;
    for (size_t i = 0; i < b->n_vals; i++) {
        bytes += b->vals[i].len;
    }
    return bytes;
}

/* Prepares the result of RETURNING and declares its columns. Call before the first row. */
static enum kl_rc begin_returning(struct kl__write *x, struct kl_err *err) {
    const struct kl_plan_write *p = x->bound->plan->write;
    if (p->n_returning == 0) {
        return KL_OK;
    }
    if (x->returning == NULL) {
        x->returning = kl__rows_new(x->ctx->charge);
    }
    kl__rows_clear(x->returning);
    return x->returning->sink.begin(&x->returning->sink, p->ret_cols, p->n_returning, err);
}

/* Returns true unless the plan's ON CONFLICT index has been dropped. Dropping an index does not change the table
 * version. */
static bool conflict_target_exists(const struct kl_plan *plan, const struct kl_table *t) {
    const struct kl_plan_conflict *c = plan->kind == KL_PLAN_INSERT ? plan->insert->conflict : NULL;
    return c == NULL || c->index_id == 0 || kl_table_index(t, c->index_id) != NULL;
}

/* Returns true if the tables that policy subqueries read still have the versions in the plan. The subqueries read
 * through the batch using those definitions. */
static bool subqueries_are_current(const struct kl_plan *plan, const struct kl_cat *cat) {
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        const struct kl_table *had = plan->subqueries[i]->table, *now = kl_cat_table_by_id(cat, had->id);
        if (now == NULL || now->version != had->version) {
            return false;
        }
    }
    return true;
}

static enum kl_rc write_by_kind(struct kl__dml *d) {
    switch (d->cmd->bound->plan->kind) {
    case KL_PLAN_INSERT:
        return kl__dml_insert(d);
    case KL_PLAN_MERGE:
        return kl__dml_merge(d);
    default:
        return kl__dml_update_delete(d);
    }
}

/* Writes the rows, and fires or queues the statement-level triggers. */
static enum kl_rc write_rows(struct kl__dml *d) {
    const struct kl_plan *p = d->cmd->bound->plan;
    KL_TRY(kl__triggers_begin(d));
    if (p->truncate) {
        KL_TRY(kl__triggers_of_truncate(d, true));
    }

    /* In a data-modifying WITH, the policies must not see the changes of the other items either. */
    bool reads_before = kl_write_has_subqueries(p) || (d->cmd->unseen_seq > 0 && p->n_subqueries > 0);
    if (reads_before) {
        KL_TRY(d->cmd->with_subqueries(d, write_by_kind));
    } else {
        KL_TRY(write_by_kind(d));
    }
    return p->truncate ? kl__triggers_of_truncate(d, false) : kl__triggers_queue_statement(d);
}

/* Returns a batch for the policies of a write to read through, which the caller frees, or NULL for the shard's own. */
static struct kl_batch *new_policy_batch(const struct kl__dml *d) {
    const struct kl_plan *p = d->cmd->bound->plan;

    /* A change of STREAM rows cannot be rolled back if a pending commit fails, so it sees only committed rows. */
    if (p->n_subqueries > 0 && d->table->type == KL_TABLE_STREAM) {
        return kl_batch_new(d->writer->engine->options.store);
    }

    /* The transaction's changes to SHARED tables are copied if functions or triggers may add to them while the policies
     * still need the earlier state, or if the policies run queries. */
    bool runs_statements = p->uses & KL_USES_STATEMENTS || kl_triggers_need_host(p->write) || p->policy_cat != NULL;
    if (p->n_subqueries == 0 || !runs_statements || !kl__writer_may_wait(d->writer)) {
        return NULL;
    }
    for (size_t i = 0; i < d->writer->n_own; i++) {
        if (d->writer->own[i].id == KL_SHARD_SHARED) {
            return kl_batch_copy(d->writer->own[i].batch);
        }
    }
    return kl_batch_copy(d->shard->batch); /* it has no SHARED rows, and supplies only the snapshot */
}

/* Writes the rows under the plan's policies, which must see the tables as they were before the statement. New rows are
 * hidden by their _seq, but replaced rows disappear from the batch. Therefore, subqueries on the same table are
 * evaluated in advance if the statement may update several rows. */
static enum kl_rc write_with_policies(struct kl__dml *d) {
    const struct kl_bound *b = d->cmd->bound;
    const struct kl_plan *p = b->plan;
    struct kl_policy_state g;
    kl_policy_state_init(&g, d->writer->engine, p, &d->ev);
    g.writer = d->writer;
    struct kl_batch *before = new_policy_batch(d);
    g.uses_shared_batch = d->table->type == KL_TABLE_USER && before == NULL;
    g.base_scan = (struct kl_scan){.batch = before != NULL ? before : d->shard->batch,
        .plan_checked = d->writer->kind == KL__PRIVATE,
        .thread = d->writer->thread,
        .until = &d->cmd->ctx->until};
    g.subqueries.unseen_seq = d->first_seq;
    g.subqueries.sets = kl_sets_ref(d->cmd->sets);
    d->policy_state = &g;

    bool is_single_row;
    if (d->cmd->input_rows != NULL) {
        is_single_row = d->cmd->input_rows->n <= 1 && d->cmd->stream_input == NULL;
    } else if (p->kind == KL_PLAN_INSERT) {
        is_single_row = b->n_rows == 1;
    } else {
        is_single_row = p->access.pk != NULL;
    }
    bool checks_updates = p->kind == KL_PLAN_MERGE || p->write->update_policy_filter != NULL ||
                          (p->kind == KL_PLAN_UPDATE && p->write->insert_policy_filter != NULL);
    enum kl_rc rc = KL_OK;
    if (checks_updates && !is_single_row) {
        rc = kl_subqueries_read(&d->ev, d->table, d->err);
    }
    if (rc == KL_OK) {
        rc = write_rows(d);
    }

    kl_policy_state_deinit(&g);
    kl_batch_free(before);
    return rc;
}

static unsigned policy_command(const struct kl_plan *plan) {
    if (plan->kind == KL_PLAN_INSERT) {
        return KL_POLICY_INSERT;
    }
    return plan->kind == KL_PLAN_UPDATE ? KL_POLICY_UPDATE : KL_POLICY_DELETE;
}

/* Checks a write to a table with ON COMMIT DELETE ROWS. Only the commit of an open transaction empties such a table,
 * and only the partition of the account that logged in (request/txn/on_commit.c). */
static enum kl_rc check_emptied_on_commit(const struct kl__context *ctx, struct kl_err *err) {
    if (kl_session_delegate(ctx->session).len > 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "cannot write to a table with ON COMMIT DELETE ROWS as another user");
    }
    if (ctx->locker == NULL || !ctx->locker->is_open) {
        kl_fail(err, KL_E_UNSUPPORTED, "this write to a table with ON COMMIT DELETE ROWS requires a transaction");
        kl_err_hint(err, "Run BEGIN first.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

/* Returns true for an INSERT of VALUES that writes all of its rows for one user, unless a trigger skips some. */
static bool inserts_all_values(const struct kl__write *x) {
    const struct kl_plan *p = x->bound->plan;
    return p->kind == KL_PLAN_INSERT && p->insert->conflict == NULL && !kl_insert_owners(p)->selects &&
           kl_insert_owners(p)->rows == NULL && x->rejected_rows == NULL;
}

enum kl_rc kl__dml_run(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    const struct kl_plan *plan = x->bound->plan;

    /* DDL may have been committed since the plan was bound. The catalog of `w` decides, because the rows are written
     * under it. */
    struct kl_table *t = kl_cat_table_by_id(w->cat, plan->table->id);
    if (t == NULL || t->version != plan->table->version || !conflict_target_exists(plan, t) ||
        !subqueries_are_current(plan, w->cat)) {
        return KL_E_STALE_PLAN;
    }
    if (kl_deadline_status(&x->ctx->until) == KL_E_CANCELLED) {
        return kl_deadline_fail(KL_E_CANCELLED, err);
    }

    /* A write also reads, and may change nothing that the commit could fence. */
    if (kl__is_sharded(w->engine) && !(x->ctx->is_restore && kl__holds_lost_shard(w->engine, s->id))) {
        KL_TRY(kl__fence_shard(w->engine, s->id, NULL, w->kind == KL__PRIVATE ? s->batch : NULL, err));
    }
    if (plan->n_subqueries > 0 && t->type == KL_TABLE_USER && w->kind != KL__PRIVATE) {
        return KL_E_NEEDS_POOL; /* the policies read another shard, which only optimistic execution can validate */
    }
    if (kl_table_has_accounts(t) && plan->kind == KL_PLAN_UPDATE && plan->write->fires_triggers &&
        w->kind != KL__PRIVATE) {
        return KL_E_NEEDS_POOL; /* the commit also needs the metadata shard, which the server's own requests hold */
    }

    /* A request that began before its user was erased must not create rows that the erasure would miss. */
    bool is_erased = (t->type != KL_TABLE_SHARED || t->options.owner_column != 0 || t->n_foreign_keys > 0) &&
                     kl__is_erased_since(w->engine, x->ctx->session->user, x->ctx->begun_ns);
    if (is_erased) {
        return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(x->ctx->session->user));
    }

    /* A rejected write uses no quota, so a user could repeat it endlessly while its triggers hold locks. */
    size_t n_input = kl__write_n_rows(x);
    if (inserts_all_values(x)) {
        KL_TRY(kl__quota_check_insert(w, x->ctx->session, t, KL_MAX(n_input, (size_t)(x->stream_input != NULL)), err));
    }
    KL_TRY(kl__lock_table_for_rows(w, x->ctx->locker, t, x->ctx->session->user, KL_LOCK_ROW_EXCLUSIVE));

    bool adds = plan->kind != KL_PLAN_DELETE && t->type != KL_TABLE_STREAM;
    if (adds && t->options.empties_on_commit) {
        KL_TRY(check_emptied_on_commit(x->ctx, err));
    }
    /* DROP USER updates auth.users, and must work on a nearly full disk, because an erasure frees space. */
    if (adds && !(kl_table_has_accounts(t) && plan->kind == KL_PLAN_UPDATE && !plan->write->fires_triggers)) {
        KL_TRY(kl__check_disk_space(w->engine, err));
    }

    if (!kl__writer_may_wait(w)) { /* otherwise it has no limit, and may run once for each user in its values */
        KL_TRY(kl__dml_check_work_limit(w, t, n_input, bytes_of_values(x->bound)));
    }
    if (kl_table_is_stored(t)) {
        KL_TRY(
            kl__quota_begin(w, x->ctx->session, adds ? KL__QUOTA_ADD : KL__QUOTA_DELETE, x->ctx->until.cancelled, err));
        KL_TRY(kl__quota_open_table(w, x->ctx->session->user, t, err));
    }
    /* STREAM rows cannot be rolled back, so they are counted against an agent's write budget in advance. Other rows are
     * counted after their foreign key cascades. */
    struct kl_allowance *allowance = x->ctx->session->allowance;
    if (t->type == KL_TABLE_STREAM) {
        KL_TRY(kl__allowance_reserve(allowance, n_input, err));
    }

    KL_TRY(begin_returning(x, err));
    x->ctx->steps = kl__writer_may_wait(w) ? kl_steps_with_deadline(x->ctx->until) : kl_steps_brief();
    if (t->type == KL_TABLE_STREAM) { /* the write cannot move to the query pool, so a batch gets up to 10 ms more */
        x->ctx->steps.left += (int64_t)KL_MIN(n_input, (size_t)100) * (KL_BRIEF_STEPS / 10);
    }
    struct kl_expr_set *sets = NULL;
    struct kl__dml d = {
        .cmd = x,
        .writer = w,
        .shard = s,
        .table = t,
        .err = err,
        .plan_bytes = plan->arena.used,
        .scope = kl_table_scope(t, x->ctx->session->user, w->engine->user_shards),
        .user = x->ctx->session->user,
        .first_seq = kl__writer_first_seq(w),
        .after_insert = plan->write->after_insert,
        .after_update = plan->write->after_update,
        .after_delete = plan->write->after_delete,
        .serials = {kl__dml_next_id},
        .ev = {.params = x->bound->vals,
            .n_params = x->bound->n_vals,
            .session = x->ctx->session,
            .now_us = x->ctx->now_us,
            .statement_us = x->ctx->statement_us,
            .time = plan->time,
            .ids = w->engine->options.ids,
            .serials = &d.serials,
            .arena = &w->scratch,
            /* IN lists with parameters are sorted once per statement, except for INSERT, where each row has its own
             * values */
            .sets = plan->kind != KL_PLAN_INSERT ? &sets : NULL,
            .steps = &x->ctx->steps,
            .routines = x->ctx->routines,
            .notices = x->ctx->notices},
    };

    if (plan->truncate) {
        KL_TRY(kl__dml_check_truncate(&d, t));
        KL_TRY(kl__lock_for_truncate(x->ctx->locker, x->ctx->session, t));
    }
    x->affected = x->unchanged = 0;
    x->earlier_nested_writes = x->ctx->routines != NULL ? x->ctx->routines->n_writes : 0;
    w->engine->stats.writes++;

    /* A plan without policy filters would bypass row-level security, so check that the session needs none. */
    bool has_policy = plan->kind == KL_PLAN_MERGE || plan->policy_filter != NULL ||
                      plan->write->insert_policy_filter != NULL || plan->write->file_policy_filter != NULL;
    KL_ASSERT(has_policy || !kl_auth_policies_restrict(x->ctx->session, t, policy_command(plan)));

    kl__keys_begin(&d);
    enum kl_rc rc;
    if (has_policy) {
        rc = write_with_policies(&d);
    } else {
        rc = write_rows(&d);
    }
    rc = kl__keys_end(&d, rc);
    kl_expr__sets_free(sets);
    if (rc == KL_OK && allowance != NULL && t->type != KL_TABLE_STREAM) {
        rc = kl__allowance_reserve(allowance, w->n_changes - w->earlier_changes, err);
    }

    /* This is called after an error too, because it releases the counters that a writer thread has used. */
    KL_TRY(kl__dml_end_counters(&d, rc));
    if (x->extend_batch != NULL) {
        return x->extend_batch(x, w, s, err);
    }
    return KL_OK;
}

enum kl_rc kl__dml_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl__write *x = KL_CONTAINER_OF(c, struct kl__write, cmd);
    KL_TRY(kl__dml_run(x, w, s, &c->err));

    /* The commit creates the topic messages for STREAM rows, so its failure must reach the client. */
    c->is_irreversible = x->bound->plan->table->type == KL_TABLE_STREAM && x->affected > 0;
    for (size_t i = w->earlier_changes; c->is_irreversible && !c->durable && i < w->n_changes; i++) {
        c->durable = kl_publisher_wants_change(w->publisher, &w->changes[i]);
    }

    KL_TRY(kl__quota_end(w, &c->err));
    return kl__journal_end(w, &x->change, &c->err);
}

void kl__write_deinit(struct kl__write *x) {
    kl__rows_free(x->input_rows);
    kl__rows_free(x->returning);
    kl_sets_unref(x->sets);
    x->input_rows = x->returning = NULL;
    x->sets = NULL;
}
