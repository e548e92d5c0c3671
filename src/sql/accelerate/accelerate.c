/* Decides which plans get a query for DuckDB, and attaches it. See accelerate.h. */
#include "sql/accelerate/printer.h"

/* Returns true if the plan may run in DuckDB, and may process enough rows to benefit. */
static bool is_candidate(const struct kl_binder *b) {
    const struct kl_plan *plan = b->plan;
    const struct kl_select *sel = plan->select;
    const struct kl_access_path *path = &plan->access;
    if (plan->uses & (KL_USES_LOCKS | KL_USES_ROUTINE | KL_USES_SEQUENCE | KL_USES_CATALOG) ||
        b->ctx->executor == KL_EXECUTOR_NATIVE || b->internal || b->in->inferred != NULL || sel->tombstones ||
        path->nearest != NULL) {
        return false;
    }
    if (plan->table == NULL) {
        return plan->n_steps > 0;
    }
    bool sorts_all = sel->n_order > 0 && sel->limit == NULL;
    bool may_test_all = path->ordered && path->n_eq == 0 && path->residual != NULL && sel->limit != NULL;
    return b->ctx->executor == KL_EXECUTOR_DUCKDB ||
           (path->pk == NULL && (sel->stages != NULL || sorts_all || may_test_all || !kl_access_reads_entries(path)));
}

/* Prints q and sets plan->duck. The plan takes references to the scanned tables. */
static enum kl_rc attach(struct kl_planner *planner, const struct kl_query_block *q) {
    struct kl_plan *plan = planner->top->plan;
    struct kl_printer p = {.planner = planner};
    const char *sql = kl_print__statement(&p, q);
    if (!kl_print__grow(&p, 0)) {
        return p.rc;
    }

    struct kl_plan_duck *duck = KL_ARENA_NEW(&plan->arena, struct kl_plan_duck);
    struct kl_accelerated *native = KL_ARENA_NEW(&plan->arena, struct kl_accelerated);
    struct kl_plan_scan *scans = KL_ARENA_ARRAY(&plan->arena, struct kl_plan_scan, p.n_scans + 1);
    KL_TRY_ALLOC(duck != NULL && native != NULL && scans != NULL, planner->err);
    *native = p.native;
    *duck = (struct kl_plan_duck){.scans = scans, .n_scans = p.n_scans, .n_relations = p.n_relations, .native = native};
    KL_TRY(kl_sql__plan_dup(plan, kl_slice_str(sql), &native->sql, planner->err));
    for (size_t i = 0; i < p.n_scans; i++) {
        scans[i] = p.scans[i];
        kl_table_ref(scans[i].table);
    }
    plan->duck = duck;
    return KL_OK;
}

/* Undoes a failed attempt, and returns its error only if binding was interrupted. */
static enum kl_rc end_attempt(struct kl_planner *planner, struct kl_arena_mark before, enum kl_rc rc) {
    if (rc == KL_OK || rc == KL_E_COSTLY || rc == KL_E_NEEDS_POOL || rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT) {
        return rc;
    }
    kl_arena_rewind(&planner->top->plan->arena, before);
    kl_err_clear(planner->err);
    return KL_OK;
}

enum kl_rc kl_sql__accelerate(struct kl_planner *planner, const struct kl_query_block *q) {
    struct kl_arena_mark before = kl_arena_mark(&planner->top->plan->arena);
    return is_candidate(planner->top) ? end_attempt(planner, before, attach(planner, q)) : KL_OK;
}

/* ---- queries over a single table ---- */

static enum kl_rc to_variable(struct kl_mapping *m, const struct kl_expr *slot, const struct kl_expr **ret) {
    const struct kl_plan *plan = m->planner->top->plan;
    int col = plan->select->slots[slot->index];
    size_t column = col >= 0 ? (size_t)col : plan->table->n_cols + (size_t)(col == KL_COL_DELETED);
    return kl_planner__variable(
        m->planner, m->planner->relations[0], column, slot->type, kl_expr_nullable(slot), (struct kl_expr **)ret);
}

/* Converts the plan's query to a query block, and prints that. */
static enum kl_rc attach_select(struct kl_planner *planner) {
    const struct kl_plan *plan = planner->top->plan;
    struct kl_mapping mapping = {.planner = planner, .variable = to_variable};
    struct kl_query_block q = {.select = *plan->select};
    struct kl_relation *r;
    KL_TRY(kl_planner__new_relation(planner, plan->table, NULL, &r));
    KL_TRY(kl_query__add(planner, &q, r, false));
    planner->policy_filters[r->number] = plan->policy_filter;
    q.select.n_order = q.select.n_order_requested;
    KL_TRY(kl_mapping__select(&mapping, &q.select));
    if (q.select.filter != NULL) {
        KL_TRY(kl_mapping__expr(&mapping, &q.select.filter));
        KL_TRY(kl_conditions__add(planner, &q.where, q.select.filter));
    }
    return attach(planner, &q);
}

enum kl_rc kl_sql__accelerate_select(struct kl_binder *b, struct kl_err *err) {
    if (!is_candidate(b)) {
        return KL_OK;
    }
    struct kl_planner planner = {.top = b, .eb = &b->eb, .err = err};
    struct kl_arena_mark before = kl_arena_mark(&b->plan->arena);
    kl_arena_init(&planner.scratch, KL_PLANNER_BYTES);
    enum kl_rc rc = end_attempt(&planner, before, attach_select(&planner));
    kl_arena_deinit(&planner.scratch);
    return rc;
}
