/* Converts a query over variables (query.h) to steps over a row (plan/step.h), once for each join order.
 *
 * Each condition is assigned to the first step at which it can be evaluated. The steps are then processed from last to
 * first, because the columns that a step must deliver depend on the later steps; a query in FROM computes only the
 * columns that are read. Finally, the variables are assigned to slots, and the expressions are copied with slots in
 * place of variables. */
#include "sql/bind/access/nearest.h"
#include "sql/bind/access/step.h"
#include "sql/bind/hybrid.h"
#include "sql/bind/query.h"
#include "sql/bind/routine/call.h"
#include "sql/exec/stages.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/slots.h"

/* Spare join orders must not make a statement exceed a limit, so they are added only within these lower ones. */
#define SPARE_STEPS (KL_PLAN_STEPS_MAX * 3 / 4)
#define SPARE_BYTES ((size_t)1 << 20)
#define SPARE_WORK 500000
#define SPARE_REPEATED 5000

/* A list of distinct variables, in order of first occurrence. A variable identifies one column of one relation
 * (query.h). */
struct variables {
    struct kl_mapping mapping; /* expression visitor that adds each variable it finds to this list */
    const struct kl_expr **list;
    size_t n, cap;
};

/* The spare join orders of one query, which have no steps yet. */
struct kl_spare_orders {
    struct kl_spare_orders *next;
    struct kl_join_orders orders;
    struct kl_select *last; /* the end of the query's list of alternatives */
    struct variables outer_params;
    size_t n_steps; /* of the query's first order, including nested queries */
};

struct layout {
    /* maps variables to slots of the row and to outer parameters (values from enclosing queries) */
    struct kl_mapping mapping;
    const struct kl_join_order *order;
    const struct kl_query_block *block;
    struct kl_step *steps;
    struct kl_conditions on[KL_QUERY_RELATIONS_MAX], filter[KL_QUERY_RELATIONS_MAX];
    struct variables delivers[KL_QUERY_RELATIONS_MAX];
    struct variables read, row;
    /* the values that the query reads from enclosing queries, shared by all join orders */
    struct variables *outer_params;
};

static enum kl_rc lay_out(struct kl_planner *p, const struct kl_query_block *q, bool is_statement,
    struct variables *outer_params, struct kl_select **ret);

/* ---- lists of variables ---- */

static size_t index_of(const struct variables *v, const struct kl_expr *variable) {
    size_t i = 0;
    while (i < v->n && v->list[i]->index != variable->index) {
        i++;
    }
    v->mapping.planner->work += i / 16;
    return i;
}

/* Appends the variable to the list, unless the list already has it. */
static enum kl_rc add_variable(struct variables *v, const struct kl_expr *variable) {
    if (index_of(v, variable) < v->n) {
        return KL_OK;
    }
    if (v->n == v->cap) {
        const struct kl_expr **list =
            KL_ARENA_ARRAY(&v->mapping.planner->scratch, const struct kl_expr *, v->cap * 2 + 8);
        KL_TRY_ALLOC(list != NULL, v->mapping.planner->err);
        v->list = v->n > 0 ? memcpy(list, v->list, v->n * sizeof(*list)) : list;
        v->cap = v->cap * 2 + 8;
    }
    v->list[v->n++] = variable;
    return KL_OK;
}

static enum kl_rc note_variable(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    *ret = variable;
    return add_variable(KL_CONTAINER_OF(m, struct variables, mapping), variable);
}

static struct variables no_variables(struct kl_planner *p) {
    return (struct variables){.mapping = {.planner = p, .variable = note_variable}};
}

static enum kl_rc note_conditions(struct variables *v, struct kl_conditions c) {
    for (size_t i = 0; i < c.n; i++) {
        const struct kl_expr *e = c.list[i].expr;
        KL_TRY(kl_mapping__expr(&v->mapping, &e));
    }
    return KL_OK;
}

static enum kl_rc add_provided(struct variables *to, const struct variables *from, kl_relation_set set) {
    for (size_t i = 0; i < from->n; i++) {
        if (kl_variable_is_of(from->list[i]->index, set)) {
            KL_TRY(add_variable(to, from->list[i]));
        }
    }
    return KL_OK;
}

/* Maps a variable (one column of one relation) to its slot in the row, or to an outer parameter if it belongs to an
 * outer query. */
static enum kl_rc to_slot(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    struct layout *l = KL_CONTAINER_OF(m, struct layout, mapping);
    bool is_own = kl_variable_is_of(variable->index, l->block->provides), nullable = kl_expr_nullable(variable);
    struct kl_expr *e;
    if (is_own) {
        unsigned at = (unsigned)index_of(&l->row, variable);
        KL_ASSERT(at < l->row.n);
        KL_TRY(kl_expr_slot(m->planner->eb, at, variable->type, nullable, &e, m->planner->err));
    } else {
        KL_TRY(add_variable(l->outer_params, variable));
        unsigned at = (unsigned)index_of(l->outer_params, variable);
        KL_TRY(kl_sql__outer_param(m->planner->eb, at, variable->type, nullable, &e, m->planner->err));
    }
    *ret = e;
    return KL_OK;
}

/* ---- assigning conditions and columns to steps ---- */

/* Assigns each WHERE condition to the last join step whose relation it reads. A volatile condition is assigned to the
 * final step. */
static enum kl_rc assign_conditions(struct layout *l) {
    const struct kl_query_block *q = l->block;
    for (size_t i = 0; i < q->n_relations; i++) {
        l->on[i] = kl_query__is_left(q, q->relations[i]) ? q->relations[i]->on : l->on[i];
    }
    for (size_t k = 0; k < q->where.n && q->n_relations > 0; k++) {
        const struct kl_condition *c = &q->where.list[k];
        size_t i = q->n_relations - 1;
        while (i > 0 && !(c->reads & q->relations[i]->provides) && !kl_expr_volatile(c->expr)) {
            i--;
        }
        struct kl_conditions *to = kl_query__is_left(q, q->relations[i]) ? &l->filter[i] : &l->on[i];
        KL_TRY(kl_conditions__append(l->mapping.planner, to, (struct kl_conditions){c, 1}));
    }
    return KL_OK;
}

/* Returns true if the subquery of join step i may run once per outer row instead of once in total. A query that groups
 * rows would repeat that work for outer rows with equal values, so the outer rows must be few or have distinct
 * values. */
static bool may_repeat(const struct layout *l, size_t i, const struct kl_query_block *inner, kl_relation_set before) {
    if (kl_planner__reads_only_catalog(l->mapping.planner)) {
        return false; /* the relations are built in full even for a single lookup */
    }
    const struct kl_relation *first = l->block->relations[0];
    bool are_few = l->order->start <= KL_REACH_FEW || l->order->ends_early ||
                   (l->block->select.limit != NULL && l->block->select.n_order == 0);
    return inner->select.stages == NULL || are_few ||
           kl_sql__reach(l->mapping.planner, first, l->on[i], before) == KL_REACH_ONE;
}

/* Replaces the outputs of a relation's query with exactly the columns in v, which are those that its join step
 * delivers. */
static enum kl_rc choose_outputs(
    struct kl_planner *p, const struct kl_relation *r, const struct variables *v, struct kl_select *sel) {
    const struct kl_expr **output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, v->n + 1);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, v->n + 1);
    KL_TRY_ALLOC(output != NULL && cols != NULL, p->err);
    for (size_t i = 0; i < v->n; i++) {
        size_t column = kl_variable_column(v->list[i]->index);
        bool is_output = !r->is_join && column < sel->n_output;
        if (is_output) {
            output[i] = sel->output[column];
        } else if (r->is_join) {
            output[i] = v->list[i];
        } else {
            struct kl_expr *marker = NULL;
            KL_TRY(kl_expr_const(p->eb, kl_val_bool(true), &marker, p->err));
            output[i] = marker;
        }
        cols[i] = is_output ? sel->cols[column] : (struct kl_sink_col){.name = KL_S(""), .type = output[i]->type};
    }
    sel->output = output;
    sel->cols = cols;
    sel->n_output = v->n;
    return KL_OK;
}

/* Pushes the outer ORDER BY and LIMIT down into one operand of a UNION ALL, because each operand needs to return only
 * its own first rows. */
static enum kl_rc push_limit(struct layout *l, const struct kl_relation *r, struct kl_select *inner) {
    const struct kl_select *sel = &l->block->select;
    struct kl_order_key *order = KL_ARENA_ARRAY(&l->mapping.planner->scratch, struct kl_order_key, sel->n_order + 1);
    KL_TRY_ALLOC(order != NULL, l->mapping.planner->err);
    if (sel->limit == NULL || sel->offset != NULL || sel->n_aggs > 0 || sel->stages != NULL ||
        sel->limit->flags & KL_EXPR_VOLATILE || l->block->n_relations > 1 || l->on[0].n > 0 || l->block->left != 0) {
        return KL_OK;
    }
    for (size_t i = 0; i < sel->n_order; i++) {
        const struct kl_expr *key = sel->order[i].expr;
        if (key->kind != KL_EXPR_KIND_SLOT || !kl_variable_is_of(key->index, r->provides)) {
            return KL_OK;
        }
        order[i] = sel->order[i];
        order[i].expr = inner->output[kl_variable_column(key->index)];
    }
    inner->order = sel->n_order > 0 ? order : inner->order;
    inner->n_order = sel->n_order > 0 ? sel->n_order : inner->n_order;
    inner->limit = sel->limit;
    return KL_OK;
}

/* Converts the subqueries of join step i to steps of their own, and records the outer columns that they read, which
 * must be available to step i. */
static enum kl_rc lay_out_queries(struct layout *l, size_t i, struct kl_query_block **inner) {
    struct kl_planner *p = l->mapping.planner;
    const struct kl_relation *r = l->block->relations[i];
    struct kl_step *step = &l->steps[i];
    struct variables outer_params = no_variables(p);
    const struct kl_select **selects = KL_ARENA_ARRAY(p->eb->arena, const struct kl_select *, r->n_more + 1);
    KL_TRY_ALLOC(selects != NULL, p->err);
    for (size_t k = 0; k <= r->n_more; k++) {
        struct kl_select *sel;
        bool takes_limit =
            r->n_more > 0 && !kl_relation__has_whole_rows(r) && kl_query__is_plain(inner[k]) && !inner[k]->is_volatile;
        if (takes_limit) {
            KL_TRY(push_limit(l, r, &inner[k]->select));
        }
        if (r->list == NULL) {
            KL_TRY(choose_outputs(p, r, &l->delivers[i], &inner[k]->select));
        }
        KL_TRY(lay_out(p, inner[k], false, &outer_params, &sel));
        selects[k] = sel;
    }
    step->query = selects[0];
    step->more = selects + 1;
    step->n_more = r->n_more;
    step->list = r->list;
    step->operation = r->operation;
    step->is_recursive = r->is_recursive;
    step->by_levels = r->by_levels;
    step->is_distinct = r->is_distinct;
    step->n_outer_params = outer_params.n;
    step->outer_params = KL_ARENA_ARRAY(p->eb->arena, const struct kl_expr *, outer_params.n + 1);
    KL_TRY_ALLOC(step->outer_params != NULL, p->err);
    for (size_t k = 0; k < outer_params.n; k++) {
        step->outer_params[k] = outer_params.list[k];
        step->n_carried += kl_variable_is_of(outer_params.list[k]->index, r->provides);
        KL_TRY(add_variable(&l->read, outer_params.list[k]));
    }
    return KL_OK;
}

/* Stores copies of the subqueries of join step i in `ret`, and pushes the step's conditions down into them. If any
 * operand of a UNION cannot evaluate all of the conditions, the step evaluates them again. */
static enum kl_rc push_conditions(struct layout *l, size_t i, kl_relation_set before, struct kl_query_block **ret) {
    const struct kl_relation *r = l->block->relations[i];
    struct kl_conditions all = l->on[i];
    size_t n_left = 0;
    for (size_t k = 0; k <= r->n_more; k++) {
        KL_TRY(kl_planner__new_query(l->mapping.planner, k == 0 ? r->query : r->more[k - 1], &ret[k]));
        struct kl_push to = {r, ret[k], before, i > 0 && may_repeat(l, i, ret[k], before)};
        l->on[i] = all;
        if (r->list == NULL && !r->is_recursive && !l->block->is_full_join) {
            KL_TRY(kl_sql__push_conditions(l->mapping.planner, &to, &l->on[i]));
        }
        n_left += l->on[i].n;
    }
    l->on[i] = r->n_more > 0 && n_left > 0 ? all : l->on[i];
    return KL_OK;
}

/* Returns true if a column of a relation may advance a sequence, so that it must be computed even if it is not read. */
static bool has_side_effects(const struct kl_planner *p, const struct kl_relation *r, size_t column) {
    bool has = false;
    for (size_t k = 0; p->uses & KL_USES_SEQUENCE && k <= r->n_more; k++) {
        has |= kl_expr_volatile((k == 0 ? r->query : r->more[k - 1])->select.output[column]);
    }
    return has;
}

/* Determines the columns that join step i must deliver, with those that its own conditions read first. Also converts
 * the step's subqueries to steps. */
static enum kl_rc find_columns(struct layout *l, size_t i, kl_relation_set before) {
    struct kl_planner *p = l->mapping.planner;
    const struct kl_relation *r = l->block->relations[i];
    struct variables tested = no_variables(p);
    struct kl_query_block **inner = KL_ARENA_ARRAY(&p->scratch, struct kl_query_block *, r->n_more + 1);
    KL_TRY_ALLOC(inner != NULL, p->err);
    bool has_own_queries = r->query != NULL && r->shared == NULL;
    if (has_own_queries) {
        KL_TRY(push_conditions(l, i, before, inner));
    }
    KL_TRY(note_conditions(&tested, l->on[i]));
    KL_TRY(note_conditions(&l->read, l->on[i]));
    KL_TRY(note_conditions(&l->read, l->filter[i]));
    l->delivers[i] = no_variables(p);
    for (size_t c = 0; has_own_queries && r->list == NULL && c < r->query->select.n_output; c++) {
        struct kl_expr *column;
        /* A volatile LATERAL query runs for each outer row, even if only an unread column refers to that row. */
        bool stays_lateral = r->query->is_volatile && r->needs != 0;
        if (!kl_relation__has_whole_rows(r) && !stays_lateral && !has_side_effects(p, r, c)) {
            continue;
        }
        KL_TRY(kl_planner__variable(p, r, c, r->query->select.output[c]->type, true, &column));
        KL_TRY(add_variable(&l->delivers[i], column));
    }
    KL_TRY(add_provided(&l->delivers[i], &tested, r->provides));
    l->steps[i].n_filter_slots = l->delivers[i].n;
    KL_TRY(add_provided(&l->delivers[i], &l->read, r->provides));
    return has_own_queries ? lay_out_queries(l, i, inner) : KL_OK;
}

/* ---- steps ---- */

/* Rewrites conditions to read the slots of the executor's row, and combines them with AND. Conditions that run a
 * subquery follow the others, and those that may write come last, so that they see as few rows as possible. */
static enum kl_rc map_conditions(struct layout *l, struct kl_conditions c, const struct kl_expr **ret) {
    struct kl_planner *p = l->mapping.planner;
    struct kl_expr **list = KL_ARENA_ARRAY(&p->scratch, struct kl_expr *, c.n + 1), *all;
    size_t n = 0;
    KL_TRY_ALLOC(list != NULL, p->err);
    for (size_t i = 0; i < 3 * c.n; i++) {
        const struct kl_expr *e = c.list[i % c.n].expr;
        size_t pass = kl_sql_may_write(e) ? 2 : (e->flags & KL_EXPR_QUERY) != 0;
        if (pass == i / c.n) {
            KL_TRY(kl_mapping__expr(&l->mapping, &e));
            list[n++] = (struct kl_expr *)e;
        }
    }
    KL_TRY(kl_sql__combine_conditions(p->eb, KL_EXPR_AND, list, n, &all, p->err));
    *ret = all;
    return KL_OK;
}

/* Fills in join step i: assigns row slots to the columns that it delivers, and rewrites its outer parameters and
 * conditions to read slots. */
static enum kl_rc fill_step(struct layout *l, size_t i) {
    struct kl_planner *p = l->mapping.planner;
    const struct kl_relation *r = l->block->relations[i];
    const struct variables *v = &l->delivers[i];
    struct kl_step *step = &l->steps[i];
    int16_t *slots = KL_ARENA_ARRAY(p->eb->arena, int16_t, v->n + 1);
    KL_TRY_ALLOC(slots != NULL, p->err);
    step->table = r->table;
    step->policy_filter = p->policy_filters[r->number];
    step->shared = r->shared;
    step->query = r->shared != NULL ? r->shared->query : step->query;
    step->name = r->name;
    step->left = kl_query__is_left(l->block, r);
    step->full = step->left && l->block->is_full_join;
    step->is_anti = step->left && kl_sql__is_anti_join(r, l->filter[i]);
    step->slots = slots;
    step->first = l->row.n;
    step->n_slots = v->n;
    for (size_t k = 0; k < v->n; k++) {
        size_t column = kl_variable_column(v->list[k]->index);
        size_t output = r->list != NULL || r->shared != NULL ? column : k;
        slots[k] = (int16_t)(r->table != NULL ? kl_sql__nth_column(r->table, column) : (int)output);
        KL_TRY(add_variable(&l->row, v->list[k]));
    }
    for (size_t k = 0; k < step->n_outer_params; k++) {
        KL_TRY(kl_mapping__expr(&l->mapping, &step->outer_params[k]));
    }
    KL_TRY(map_conditions(l, l->on[i], &step->on));
    return map_conditions(l, l->filter[i], &step->filter);
}

/* Chooses the access path of a join step that reads a table. For the first step, the choice also considers LIMIT and
 * the leading ORDER BY keys that read only this step's columns. */
static enum kl_rc choose_path(struct kl_planner *p, struct kl_select *sel, struct kl_step *step) {
    struct kl_access_path *path = KL_ARENA_NEW(p->eb->arena, struct kl_access_path);
    struct kl_access_input in = {.as_of = p->top->ctx->as_of,
        .misses_constants = p->top->ctx->misses_constants,
        .table = step->table,
        .first = step->first,
        .slots = step->slots,
        .n_slots = step->n_slots,
        .filter = step->on,
        .n_filter_slots = step->n_filter_slots,
        .policy_filter = step->policy_filter,
        .plan = p->top->plan,
        .arena = p->eb->arena};
    KL_TRY_ALLOC(path != NULL, p->err);
    if (step == sel->steps && !step->left) {
        bool is_aggregate = sel->n_aggs > 0 && sel->stages == NULL;
        while (in.n_order < sel->n_order && !kl_expr_reads_results(sel->order[in.n_order].expr) &&
               kl_expr_slots_read(sel->order[in.n_order].expr) <= step->n_slots) {
            in.n_order++;
        }
        in.order = sel->order;
        in.limit = is_aggregate || (in.n_order == 0 && sel->n_order > 0) ? NULL : sel->limit;
        in.offset = in.limit != NULL ? sel->offset : NULL;
        in.aggs = sel->aggs;
        in.n_aggs = is_aggregate && sel->n_steps == 1 ? sel->n_aggs : 0;
        in.count_only = in.n_aggs > 0 && step->n_slots == 0 && step->policy_filter == NULL;
    }
    KL_TRY(kl_sql__choose_access(&in, path, p->err));
    if (sel->n_steps == 1 && !step->left) {
        KL_TRY(kl_sql__choose_hybrid(&in, sel, path, p->err));
    }
    if (in.n_order > 0) {
        KL_TRY(kl_sql__plan_nearest(p->top->ctx, &in, sel, path, p->err));
        sel->n_presorted = path->ordered ? in.n_order : path->n_ordered;
        sel->n_order = sel->n_presorted == sel->n_order ? 0 : sel->n_order;
        sel->n_presorted = sel->n_order > 0 ? sel->n_presorted : 0;
    }
    step->path = path;
    return KL_OK;
}

/* Builds the struct kl_select and its join steps for one join order, except for the access paths. */
static enum kl_rc make_select(
    struct kl_planner *p, const struct kl_join_order *order, struct variables *outer_params, struct kl_select **ret) {
    const struct kl_query_block *q = &order->query;
    struct layout *l = KL_ARENA_NEW(&p->scratch, struct layout);
    struct kl_select *sel = KL_ARENA_NEW(p->eb->arena, struct kl_select);
    struct kl_step *steps = KL_ARENA_ARRAY(p->eb->arena, struct kl_step, q->n_relations + 1);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->eb->arena, struct kl_sink_col, q->select.n_output + 1);
    KL_TRY_ALLOC(l != NULL && sel != NULL && steps != NULL && cols != NULL, p->err);
    *l = (struct layout){.mapping = {.planner = p, .variable = to_slot, .in_plan_arena = true},
        .order = order,
        .block = q,
        .steps = steps,
        .outer_params = outer_params};
    l->read = l->row = no_variables(p);
    *sel = q->select;
    KL_TRY(assign_conditions(l));
    KL_TRY(kl_mapping__select(&l->read.mapping, sel));
    kl_relation_set before = q->provides;
    for (size_t i = q->n_relations; i-- > 0;) {
        before &= ~q->relations[i]->provides;
        KL_TRY(find_columns(l, i, before));
    }
    for (size_t i = 0; i < q->n_relations; i++) {
        KL_TRY(fill_step(l, i));
    }
    KL_TRY(kl_mapping__select(&l->mapping, sel));
    if (q->n_relations == 0) {
        KL_TRY(map_conditions(l, q->where, &sel->filter));
    }
    sel->cols = sel->n_output > 0 ? memcpy(cols, sel->cols, sel->n_output * sizeof(*cols)) : cols;
    sel->steps = steps;
    sel->n_steps = q->n_relations;
    sel->n_slots = l->row.n;
    sel->n_order_requested = sel->n_order;
    *ret = sel;
    return KL_OK;
}

/* Chooses the access paths of a select's join steps, and adds the steps to the plan. */
static enum kl_rc add_steps(struct kl_planner *p, struct kl_select *sel) {
    for (size_t i = 0; i < sel->n_steps; i++) {
        struct kl_step *step = (struct kl_step *)&sel->steps[i];
        if (step->table != NULL) {
            KL_TRY(choose_path(p, sel, step));
        }
        KL_TRY(kl_sql__add_step(p->top->ctx, p->top->plan, step, p->err));
        sel->n_order_slots = sel->n_filter_slots = step->first + step->n_filter_slots;
    }
    /* The last join step reads the columns for its filter and for sorting first, and the others only for rows that are
     * returned. */
    sel->staged = sel->n_steps > 0 && sel->stages == NULL;
    for (size_t i = 0; sel->staged && i < sel->n_order; i++) {
        sel->n_order_slots = KL_MAX(sel->n_order_slots, kl_expr_slots_read(sel->order[i].expr));
    }
    return KL_OK;
}

/* Converts a select whose only join step reads a table, such as a flattened view, to a plan that reads the table
 * directly, without steps. */
static enum kl_rc use_single_table(struct kl_planner *p, struct kl_select *sel) {
    const struct kl_step *step = sel->steps;
    struct kl_binder *b = p->top;
    kl_sql__plan_set_table(b->plan, step->table);
    b->plan->policy_filter = step->policy_filter;
    b->table = step->table;
    sel->slots = b->slots = (int16_t *)step->slots;
    b->n_slots = step->n_slots;
    sel->filter = step->on;
    sel->n_filter_slots = step->n_filter_slots;
    sel->steps = NULL;
    sel->n_steps = 0;
    return kl_sql__choose_select_access(b, sel, p->err);
}

/* Simplifies a query and builds one select for each of its likely join orders, linked through `alternative`. The values
 * that the query reads from enclosing queries are added to `outer_params`. */
static enum kl_rc lay_out(struct kl_planner *p, const struct kl_query_block *q, bool is_statement,
    struct variables *outer_params, struct kl_select **ret) {
    struct kl_join_orders orders;
    struct kl_select *last = NULL, *sel = NULL;
    struct kl_query_block *simple;
    KL_TRY(kl_planner__new_query(p, q, &simple));
    /* A maintained result evaluates each row once (sql/maintain), but would repeat all work that follows a LIMIT. */
    bool is_maintained = is_statement && p->top->ctx->live && !((p->uses | p->policy_uses) & KL_USES_CLOCK);
    KL_TRY(is_maintained ? kl_sql__simplify_conditions(p, simple) : kl_sql__simplify(p, simple));
    KL_TRY(kl_sql__order_joins(p, simple, &orders));
    size_t n_before = p->top->plan->n_steps, n_steps = 0, i = 0;
    /* Alternative join orders become spare once the plan has a quarter of the maximum number of join steps. */
    for (; i < orders.n_likely && (i == 0 || p->top->plan->n_steps < KL_PLAN_STEPS_MAX / 4); i++) {
        KL_TRY(make_select(p, orders.list[i], outer_params, &sel));
        bool is_lone = is_statement && orders.n == 1 && sel->n_steps == 1 && sel->steps->table != NULL &&
                       !sel->steps->left && !kl_plan_has_steps(p->top->plan);
        if (is_lone) {
            KL_TRY(use_single_table(p, sel));
        } else {
            KL_TRY(add_steps(p, sel));
        }
        if (last != NULL) {
            last->alternative = sel;
        }
        *ret = last == NULL ? sel : *ret;
        n_steps = last == NULL ? p->top->plan->n_steps - n_before : n_steps;
        last = sel;
    }

    if (i < orders.n) {
        struct kl_spare_orders *spare = KL_ARENA_NEW(&p->scratch, struct kl_spare_orders);
        KL_TRY_ALLOC(spare != NULL, p->err);
        orders.n_likely = i;
        *spare = (struct kl_spare_orders){p->spare_orders, orders, last, *outer_params, n_steps};
        p->spare_orders = spare;
    }
    return KL_OK;
}

/* Appends spare join orders to the alternatives of their queries while the plan has space, outermost query first. */
static enum kl_rc add_spare_orders(struct kl_planner *p) {
    const struct kl_plan *plan = p->top->plan;
    for (struct kl_spare_orders *s = p->spare_orders; s != NULL; s = s->next) {
        size_t n_outer_params = s->outer_params.n;
        for (size_t i = s->orders.n_likely; i < s->orders.n && plan->n_steps + s->n_steps <= SPARE_STEPS; i++) {
            if (plan->arena.used > SPARE_BYTES || p->work > SPARE_WORK || p->repeated > SPARE_REPEATED) {
                return KL_OK;
            }
            struct kl_select *sel;
            KL_TRY(make_select(p, s->orders.list[i], &s->outer_params, &sel));
            if (s->outer_params.n > n_outer_params) {
                break; /* the enclosing query is complete, and cannot pass further values */
            }
            KL_TRY(add_steps(p, sel));
            s->last->alternative = sel;
            s->last = sel;
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__lay_out(struct kl_planner *p, const struct kl_query_block *q, struct kl_laid_out *ret) {
    struct variables outer_params = no_variables(p);
    KL_TRY(lay_out(p, q, false, &outer_params, &ret->select));
    ret->outer_params = (struct kl_expr **)outer_params.list;
    ret->n_outer_params = outer_params.n;
    return KL_OK;
}

enum kl_rc kl_sql__lay_out_shared(struct kl_planner *p, const struct kl_query_block *q, const struct kl_step **ret) {
    struct kl_step *step = KL_ARENA_NEW(p->eb->arena, struct kl_step);
    struct variables all = no_variables(p);
    struct kl_query_block *whole;
    struct kl_relation *r;
    struct kl_laid_out laid_out;
    KL_TRY_ALLOC(step != NULL, p->err);
    KL_TRY(kl_planner__new_query(p, q, &whole));
    KL_TRY(kl_planner__new_relation(p, NULL, q, &r));
    for (size_t c = 0; c <= q->select.n_output; c++) {
        /* the loop also covers the marker column that follows the query's outputs and is always TRUE */
        struct kl_expr *column;
        /* the type is irrelevant; only the column number is used */
        KL_TRY(kl_planner__variable(p, r, c, KL_TYPE(BOOLEAN), true, &column));
        KL_TRY(add_variable(&all, column));
    }
    KL_TRY(choose_outputs(p, r, &all, &whole->select));
    KL_TRY(kl_sql__lay_out(p, whole, &laid_out));
    step->query = laid_out.select;
    *ret = step;
    return kl_sql__add_step(p->top->ctx, p->top->plan, step, p->err);
}

enum kl_rc kl_sql__lay_out_plan(struct kl_planner *p, const struct kl_query_block *q) {
    struct variables outer_params = no_variables(p);
    struct kl_select *sel = NULL;
    KL_TRY(lay_out(p, q, true, &outer_params, &sel));
    KL_TRY(add_spare_orders(p));
    KL_TRY(kl_planner__charge(p, 0));
    if (outer_params.n != 0) {
        return kl_fail(p->err, KL_E_INTERNAL, "invalid query plan: a column is not produced by any plan node");
    }
    for (size_t i = 0; i < sel->n_output; i++) { /* the layout has replaced nodes */
        KL_TRY(kl_expr_set_domain(p->eb, q->select.output[i]->domain, (struct kl_expr **)&sel->output[i], p->err));
    }
    p->top->plan->kind = KL_PLAN_SELECT;
    p->top->plan->select = sel;
    return KL_OK;
}
