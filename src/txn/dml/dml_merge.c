/* MERGE. Each input row is a row of the join of source and target (sql/plan/merge.h). The first WHEN clause that
 * applies to it is executed as an INSERT, UPDATE or DELETE of one row, within the same statement, so that foreign keys
 * and AFTER triggers are handled once, at the end. Runs only with optimistic execution. */
#include "sql/exec/subquery.h"
#include "sql/plan/merge.h"
#include "txn/dml/dml.h"

struct merging {
    struct kl__dml *dml;
    struct kl_val *row;     /* space for two rows of the target */
    struct kl_map affected; /* the _seq that each updated or deleted row had */
};

static enum kl_rc fail_second_time(struct kl__dml *d) {
    kl_fail_state(
        d->err, KL_E_CONSTRAINT, KL_STATE_CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time");
    kl_err_hint(d->err, "Ensure that not more than one source row matches any one target row.");
    return KL_E_CONSTRAINT;
}

/* Checks the USING expressions for the row in d->ev. Unlike UPDATE and DELETE, MERGE does not skip a row that fails. */
static enum kl_rc check_target_row(struct kl__dml *d, const struct kl_policy_filter *filter) {
    bool passes;
    KL_TRY(kl_policy_filter_test(filter, &d->ev, &passes, d->err));
    if (passes) {
        return KL_OK;
    }
    return kl_fail(d->err, KL_E_PERMISSION_DENIED,
        "target row violates row-level security policy (USING expression) for table \"%s\"", d->table->name);
}

/* Updates or deletes the row that an input row has matched. */
static enum kl_rc change_row(struct merging *m, const struct kl_merge_action *action, const struct kl_val *input) {
    struct kl__dml *d = m->dml;
    struct kl_slice key = kl_slice(&input->i, sizeof(input->i)), bytes;
    if (kl_map_get(&m->affected, key) != NULL) {
        return fail_second_time(d);
    }
    KL_TRY(kl__dml_check_unchanged(d, input->i));
    enum kl_rc rc = kl__dml_get_row(d, input->i, &bytes);
    if (rc == KL_E_NOT_FOUND && d->cmd->unseen_seq > 0) { /* a WITH item has changed the row */
        return fail_second_time(d);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail_state(d->err, KL_E_EXEC, KL_STATE_TRIGGERED_DATA_CHANGE_VIOLATION,
            "a function has already changed a row of table \"%s\" that its statement changes", d->table->name);
    }
    KL_TRY(rc);
    bytes = kl_arena_dup(&d->writer->scratch, bytes);
    KL_TRY_ALLOC(bytes.ptr != NULL, d->err);

    if (action->policy_filter != NULL) {
        struct kl_row_view view;
        KL_TRY(kl__dml_open_row(d, bytes, input->i, &view, m->row));
        d->ev.row = m->row;
        KL_TRY(check_target_row(d, action->policy_filter));
    }

    /* A row that a trigger has skipped can be matched again. */
    uint64_t before = d->cmd->affected + d->cmd->unchanged;
    KL_TRY(kl__dml_change_row(d, bytes, input->i, m->row));
    if (d->cmd->affected + d->cmd->unchanged > before) {
        kl_map_put(&m->affected, key, m);
    }
    return KL_OK;
}

/* Executes an action for one input row, under a plan that presents the action as the statement. */
static enum kl_rc run_action(struct merging *m, const struct kl_merge_action *action, const struct kl_val *input) {
    struct kl__dml *d = m->dml;
    const struct kl_bound *merge = d->cmd->bound;
    struct kl_plan_write write = *merge->plan->write;
    write.insert_policy_filter = action->insert_policy_filter;
    write.update_policy_filter = action->update_policy_filter;
    write.file_policy_filter = action->file_policy_filter;
    struct kl_plan plan = {.kind = action->kind, .table = merge->plan->table, .write = &write};
    if (action->kind == KL_PLAN_INSERT) {
        plan.insert = action->insert;
    } else {
        plan.dml = action->dml;
    }

    const struct kl_bound bound = {.plan = &plan, .vals = merge->vals, .n_vals = merge->n_vals, .n_rows = 1};
    d->cmd->bound = &bound;
    enum kl_rc rc = action->kind == KL_PLAN_INSERT ? kl__dml_insert_row(d) : change_row(m, action, input);
    d->cmd->bound = merge;
    return rc;
}

/* Executes the first WHEN clause that applies to an input row, if there is one. */
static enum kl_rc merge_row(struct merging *m, const struct kl_val *input) {
    struct kl__dml *d = m->dml;
    const struct kl_plan_merge *merge = d->cmd->bound->plan->merge;
    d->ev.outer_params = input;
    for (size_t i = 0; i < merge->n_actions; i++) {
        const struct kl_merge_action *action = &merge->actions[i];
        bool applies = false;
        if (action->is_matched == !input->null) {
            KL_TRY(kl_expr_test_row(action->condition, &d->ev, &applies, d->err));
        }
        if (applies) {
            return action->does_nothing ? KL_OK : run_action(m, action, input);
        }
    }
    return KL_OK;
}

static void merging_deinit(struct merging *m) { kl_map_deinit(&m->affected); }

enum kl_rc kl__dml_merge(struct kl__dml *d) {
    KL_ASSERT(d->writer->kind == KL__PRIVATE && d->cmd->input_rows != NULL);
    __attribute__((cleanup(merging_deinit))) struct merging m = {
        .dml = d, .row = KL_ARENA_ARRAY(&d->writer->scratch, struct kl_val, 2 * (d->table->n_cols + 1))};
    kl_map_init(&m.affected);
    KL_TRY_ALLOC(m.row != NULL, d->err);

    struct kl__rows_pos pos = {0};
    const struct kl_val *input;
    for (size_t i = 0; (input = kl__rows_next(d->cmd->input_rows, &pos)) != NULL; i++) {
        struct kl_arena_mark mark = kl_arena_mark(&d->writer->scratch);
        KL_TRY(kl__dml_check_stop(d, i));
        KL_TRY(merge_row(&m, input));
        kl_arena_rewind(&d->writer->scratch, mark);
    }
    return KL_OK;
}
