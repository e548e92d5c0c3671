/* Adds join steps (one level of the nested loops each) and subqueries to a plan; see step.h. This file also analyzes a
 * step's conditions to determine how its rows can be read once and materialized. */
#include "sql/bind/access/step.h"
#include "sql/bind/binder.h"
#include "sql/exec/join.h"

static enum kl_rc too_many(struct kl_err *err) {
    return kl_fail(
        err, KL_E_TOO_LARGE, "a statement can have at most %d scans and as many subqueries", KL_PLAN_STEPS_MAX);
}

/* ---- steps ---- */

/* a volatile expression counts as reading both the step's own row and outer values */
enum { READS_OWN = 1, READS_OUTER = 2 };

static unsigned reads(const struct kl_expr *e, size_t first) {
    unsigned mask = 0;
    if (e->flags & KL_EXPR_VOLATILE) {
        mask = READS_OWN | READS_OUTER;
    } else if (e->flags & KL_EXPR_OUTER_PARAM) {
        mask = READS_OUTER;
    }
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return e->index >= first ? READS_OWN : READS_OUTER;
    }
    for (uint32_t i = 0; e->flags & KL_EXPR_ROW && i < e->n_args; i++) {
        mask |= reads(e->args[i], first);
    }
    return mask;
}

static bool is_and(const struct kl_expr *e) { return e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND; }

static size_t count_conditions(const struct kl_expr *e) {
    size_t n = !is_and(e);
    for (uint32_t i = 0; is_and(e) && i < e->n_args; i++) {
        n += count_conditions(e->args[i]);
    }
    return n;
}

struct classifier {
    struct kl_step *step;
    struct kl_step_key *keys;
    struct kl_expr **fixed;
    size_t n_fixed;
};

/* Classifies each AND operand of a join step's condition e. An operand that reads no value of the outer row is "fixed",
 * and a hashable equality between the step's row and outer values becomes a lookup key. */
static void classify_condition(struct classifier *s, const struct kl_expr *e) {
    size_t first = s->step->first;
    if (is_and(e)) {
        for (uint32_t i = 0; i < e->n_args; i++) {
            classify_condition(s, e->args[i]);
        }
        return;
    }
    if (!(reads(e, first) & READS_OUTER)) {
        s->fixed[s->n_fixed++] = (struct kl_expr *)e;
        return;
    }
    s->step->is_correlated = true;
    for (int i = 0; e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && i < 2; i++) {
        const struct kl_expr *own = e->args[i], *outer = e->args[!i];
        if (reads(own, first) == READS_OWN && reads(outer, first) == READS_OUTER &&
            kl_types_hash_compatible(own->type, outer->type)) {
            s->keys[s->step->n_keys++] = (struct kl_step_key){own, outer};
        }
    }
}

/* Derives from a join step's `on` expression its hash lookup keys and its fixed conditions, which are those that do not
 * depend on the outer row. */
static enum kl_rc classify_conditions(struct kl_plan *plan, struct kl_step *step, struct kl_err *err) {
    size_t n = count_conditions(step->on);
    struct classifier s = {step, KL_ARENA_ARRAY(&plan->arena, struct kl_step_key, n),
        KL_ARENA_ARRAY(&plan->arena, struct kl_expr *, n), 0};
    struct kl_expr_builder eb = {.arena = &plan->arena};
    struct kl_expr *fixed;
    KL_TRY_ALLOC(s.keys != NULL && s.fixed != NULL, err);
    classify_condition(&s, step->on);
    fixed = s.fixed[0];
    if (s.n_fixed > 1) {
        KL_TRY(kl_expr_logic(&eb, KL_EXPR_AND, s.fixed, s.n_fixed, 0, &fixed, err));
    }
    step->keys = s.keys;
    step->fixed = fixed;
    return KL_OK;
}

/* Decides whether the table of a join step may be materialized, and chooses the access path for loading its rows. If
 * the query relies on the order of the step's path, only a full scan of the same index can replace that path. */
static enum kl_rc plan_materialization(
    const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_step *step, struct kl_err *err) {
    const struct kl_access_path *p = step->path;
    bool narrows = p->score >= KL_SCORE_RANGE || p->search != NULL || p->nearest != NULL;
    step->may_materialize = step->n_keys > 0 || (step->is_correlated ? !narrows : p->nearest == NULL);
    if (p->pk == NULL && (p->ordered || p->n_ordered > 0)) {
        step->may_materialize &=
            step->is_correlated && p->n_eq == 0 && p->n_in == 0 && p->in_set == NULL && p->n_arms == 0;
        step->fixed_path = (struct kl_access_path){.index_id = p->index_id,
            .by_key = p->by_key,
            .ordered = true,
            .backward = p->backward,
            .nulls_moved = p->nulls_moved,
            .nulls_col = p->nulls_col};
        return KL_OK;
    }
    const struct kl_access_input in = {.table = step->table,
        .first = step->first,
        .slots = step->slots,
        .n_slots = step->n_slots,
        .filter = step->fixed,
        .n_filter_slots = step->n_filter_slots,
        .policy_filter = step->policy_filter,
        .plan = plan,
        .misses_constants = ctx->misses_constants,
        .arena = &plan->arena};
    return kl_sql__choose_access(&in, &step->fixed_path, err);
}

enum kl_rc kl_sql__add_step(
    const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_step *step, struct kl_err *err) {
    if (plan->steps == NULL) {
        plan->steps = KL_ARENA_ARRAY(&plan->arena, const struct kl_step *, KL_PLAN_STEPS_MAX);
    }
    KL_TRY_ALLOC(plan->steps != NULL, err);
    if (plan->n_steps == KL_PLAN_STEPS_MAX) {
        return too_many(err);
    }
    step->fixed = NULL;
    step->n_keys = 0;
    step->is_correlated = false;
    if (step->on != NULL) {
        KL_TRY(classify_conditions(plan, step, err));
    }
    if (step->table != NULL) {
        KL_TRY(plan_materialization(ctx, plan, step, err));
        kl_table_ref(step->table);
        plan->uses |= step->policy_filter != NULL ? step->policy_filter->uses : 0;
    }
    step->number = (unsigned)plan->n_steps;
    plan->steps[plan->n_steps++] = step;
    return KL_OK;
}

/* ---- subqueries ---- */

/* Builds the comparison of an ANY or ALL subquery in q->test. The expressions in `left` are updated in place, because
 * an untyped value takes the type of the column that it is compared with. */
static enum kl_rc bind_test(struct kl_expr_builder *b, const struct kl_subquery_input *in, struct kl_expr **left,
    struct kl_expr_query *q, struct kl_err *err) {
    size_t n = in->n_left;
    struct kl_expr **slots = KL_ARENA_ARRAY(b->arena, struct kl_expr *, 2 * n), *test;
    enum kl_expr_opcode op = kl_expr__opcode(in->op);
    bool compares = op >= KL_OP_EQ && op <= KL_OP_GE;
    if (!compares && n > 1) {
        return kl_fail(err, KL_E_UNSUPPORTED, "could not determine interpretation of row comparison operator %.*s",
            KL_FMT(in->op));
    }
    KL_TRY_ALLOC(slots != NULL, err);
    q->is_set = in->n_outer_params == 0 && op == (in->kind == KL_QUERY_ANY ? KL_OP_EQ : KL_OP_NE);
    for (size_t i = 0; i < n; i++) {
        kl_expr_cmp_fn *cmp;
        KL_TRY(kl_expr_slot(b, (unsigned)(n + i), in->select->output[i]->type, true, &slots[n + i], err));
        if (compares) {
            KL_TRY(kl_expr__cmp_resolve(b, op, &left[i], &slots[n + i], in->position, &cmp, err));
        } else if (kl_expr__is_unknown(left[i])) {
            KL_TRY(kl_expr__coerce(b, left[i], slots[n + i]->type, in->position, &left[i], err));
        }
        KL_TRY(kl_expr_slot(b, (unsigned)i, left[i]->type, true, &slots[i], err));
        q->is_set &= kl_types_hash_compatible(left[i]->type, in->select->output[i]->type) &&
                     !kl_expr__mixes_zones(b, left[i]->type, in->select->output[i]->type);
    }
    KL_TRY(compares ? kl_expr_rows(b, in->op, slots, slots + n, n, in->position, &test, err)
                    : kl_expr_op(b, in->op, slots[0], slots[1], in->position, &test, err));
    KL_TRY(kl_expr__require_bool(b, &test, "ANY or ALL", in->position, err));
    q->test = test;
    return KL_OK;
}

enum kl_rc kl_sql__add_subquery(struct kl_expr_builder *b, struct kl_plan *plan, const struct kl_subquery_input *in,
    struct kl_expr **ret, struct kl_err *err) {
    size_t n = in->n_outer_params + in->n_left;
    struct kl_expr_query *q = KL_ARENA_NEW(b->arena, struct kl_expr_query);
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n);
    KL_TRY_ALLOC(q != NULL && args != NULL, err);
    if (plan->n_queries == KL_PLAN_STEPS_MAX) {
        return too_many(err);
    }
    *q = (struct kl_expr_query){
        .kind = in->kind, .select = in->select, .n_outer_params = in->n_outer_params, .n_left = in->n_left};
    for (size_t i = 0; i < n; i++) {
        args[i] = i < in->n_outer_params ? in->outer_params[i] : in->left[i - in->n_outer_params];
    }
    if (in->n_left > 0) {
        KL_TRY(bind_test(b, in, args + in->n_outer_params, q, err));
    }
    struct kl_type type = in->kind == KL_QUERY_VALUE ? in->select->output[0]->type : KL_TYPE(BOOLEAN);
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_QUERY, type, args, n, ret, err));
    struct kl_expr *e = *ret;
    e->flags &= (uint8_t)~KL_EXPR_NULLABLE;
    e->flags |= KL_EXPR_STATEMENT | KL_EXPR_QUERY | (in->kind != KL_QUERY_EXISTS ? KL_EXPR_NULLABLE : 0) |
                (in->is_volatile && in->n_outer_params > 0 ? KL_EXPR_VOLATILE : 0);
    e->eval = kl_query_eval;
    e->query = q;
    q->number = (unsigned)plan->n_queries++;
    return KL_OK;
}
