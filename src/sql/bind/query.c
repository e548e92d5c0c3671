/* Operations on query blocks and their relations and conditions, the intermediate representation of a query with joins
 * or subqueries. See query.h. */
#include "sql/bind/query.h"
#include "sql/exec/stages.h"
#include "sql/expr/wrapper.h"

#define WORK_MAX 5000000
/* maximum number of expression nodes that are substituted for column references; the limit is low because they are
 * evaluated for every row */
#define REPEATED_MAX 50000
/* maximum depth and size of one such expression */
#define REPEATED_DEPTH_MAX 64
#define REPEATED_SIZE_MAX 1000

enum kl_rc kl_planner__too_many(struct kl_planner *p, const char *holder, int limit, const char *what) {
    return kl_fail(p->err, KL_E_TOO_LARGE, "%s can have at most %d %s", holder, limit, what);
}

enum kl_rc kl_planner__decline(struct kl_planner *p, const char *what) {
    return kl_fail(p->err, KL_E_UNSUPPORTED, "%s is not supported", what);
}

enum kl_rc kl_planner__charge(struct kl_planner *p, size_t work) {
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS + work, p->err));
    p->work += work;
    return p->work <= WORK_MAX && p->repeated <= REPEATED_MAX
               ? KL_OK
               : kl_fail(p->err, KL_E_TOO_LARGE, "query is too large: it expands to more than %d nodes",
                     p->work > WORK_MAX ? WORK_MAX : REPEATED_MAX);
}

void kl_planner__count_repeated(struct kl_planner *p, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        p->referenced |= (kl_relation_set)1 << kl_variable_relation(e->index);
    }
    for (uint32_t i = 0; i < e->n_args && ++p->repeated <= REPEATED_MAX; i++) {
        kl_planner__count_repeated(p, e->args[i]);
    }
}

bool kl_planner__may_repeat(const struct kl_planner *p, const struct kl_expr *e) {
    return e->n_args == 0 ||
           (e->depth <= REPEATED_DEPTH_MAX && e->size <= REPEATED_SIZE_MAX && p->repeated < REPEATED_MAX / 4);
}

/* ---- relations ---- */

enum kl_rc kl_planner__new_query(struct kl_planner *p, const struct kl_query_block *like, struct kl_query_block **ret) {
    *ret = KL_ARENA_NEW(&p->scratch, struct kl_query_block);
    KL_TRY_ALLOC(*ret != NULL, p->err);
    KL_TRY(kl_planner__charge(p, 100));
    if (like != NULL) {
        **ret = *like;
    }
    return KL_OK;
}

enum kl_rc kl_planner__new_relation(
    struct kl_planner *p, struct kl_table *t, const struct kl_query_block *q, struct kl_relation **ret) {
    struct kl_relation *r = KL_ARENA_NEW(&p->scratch, struct kl_relation);
    KL_TRY_ALLOC(r != NULL, p->err);
    if (p->n_relations >= KL_RELATIONS_MAX) {
        return kl_planner__too_many(p, "a statement", KL_RELATIONS_MAX, "tables and derived tables");
    }
    *r = (struct kl_relation){
        .number = p->n_relations, .table = t, .query = q, .provides = (kl_relation_set)1 << p->n_relations};
    p->relations[p->n_relations++] = *ret = r;
    return q != NULL ? kl_query__needs(p, q, &r->needs) : KL_OK;
}

enum kl_rc kl_planner__new_join(struct kl_planner *p, const struct kl_query_block *q, struct kl_relation **ret) {
    KL_TRY(kl_planner__new_relation(p, NULL, q, ret));
    (*ret)->is_join = true;
    (*ret)->provides |= q->provides;
    return KL_OK;
}

enum kl_rc kl_planner__variable(struct kl_planner *p, const struct kl_relation *r, size_t column, struct kl_type type,
    bool nullable, struct kl_expr **ret) {
    struct kl_expr_builder eb = {.arena = &p->scratch};
    if (column > INT16_MAX) {
        return kl_planner__too_many(p, "a query", INT16_MAX, "columns");
    }
    return kl_expr_slot(&eb, kl_variable(r->number, column), type, nullable, ret, p->err);
}

enum kl_rc kl_query__add(struct kl_planner *p, struct kl_query_block *q, const struct kl_relation *r, bool left) {
    if (q->n_relations >= KL_QUERY_RELATIONS_MAX) {
        return kl_planner__too_many(p, "a join", KL_QUERY_RELATIONS_MAX, "tables");
    }
    q->relations[q->n_relations++] = r;
    q->provides |= r->provides;
    q->left |= (kl_relation_set)left << r->number;
    q->is_volatile |= r->query != NULL && r->query->is_volatile;
    for (size_t i = 0; i < r->n_more; i++) {
        q->is_volatile |= r->more[i]->is_volatile;
    }
    return KL_OK;
}

enum kl_rc kl_query__merge(struct kl_planner *p, struct kl_query_block *q, const struct kl_query_block *from) {
    for (size_t i = 0; i < from->n_relations; i++) {
        KL_TRY(kl_query__add(p, q, from->relations[i], kl_query__is_left(from, from->relations[i])));
    }
    return kl_conditions__append(p, &q->where, from->where);
}

bool kl_query__has_one_row(const struct kl_query_block *q) {
    const struct kl_stages *stages = q->select.stages;
    return stages != NULL ? stages->grouped && kl_grouping_is_single(&stages->groups) : q->select.n_aggs > 0;
}

struct reading {
    struct kl_mapping mapping;
    kl_relation_set reads;
};

static enum kl_rc note_relation(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    KL_CONTAINER_OF(m, struct reading, mapping)->reads |= (kl_relation_set)1 << kl_variable_relation(variable->index);
    *ret = variable;
    return KL_OK;
}

enum kl_rc kl_query__needs(struct kl_planner *p, const struct kl_query_block *q, kl_relation_set *ret) {
    struct reading r = {{.planner = p, .variable = note_relation}, kl_conditions__reads(q->where)};
    struct kl_select select = q->select;
    KL_TRY(kl_mapping__select(&r.mapping, &select));
    for (size_t i = 0; i < q->n_relations; i++) {
        r.reads |= q->relations[i]->needs | kl_conditions__reads(q->relations[i]->on);
    }
    *ret = r.reads & ~q->provides;
    return KL_OK;
}

enum kl_rc kl_planner__retain_subquery(
    struct kl_planner *p, const struct kl_query_block *q, const struct kl_expr *node, struct kl_expr **outer_params) {
    struct kl_subquery_block *block = KL_ARENA_NEW(&p->scratch, struct kl_subquery_block);
    struct reading identity = {.mapping = {.planner = p, .variable = note_relation}};
    KL_TRY_ALLOC(block != NULL, p->err);
    *block = (struct kl_subquery_block){p->subqueries, node->query, *q, outer_params};
    p->subqueries = block;
    return kl_mapping__select(&identity.mapping, &block->query.select); /* its arrays may be on the caller's stack */
}

/* ---- conditions ---- */

enum kl_rc kl_conditions__append(struct kl_planner *p, struct kl_conditions *to, struct kl_conditions more) {
    if (more.n == 0) {
        return KL_OK;
    }
    struct kl_condition *list = KL_ARENA_ARRAY(&p->scratch, struct kl_condition, to->n + more.n);
    KL_TRY_ALLOC(list != NULL, p->err);
    KL_TRY(kl_planner__charge(p, to->n + more.n));
    for (size_t i = 0; i < to->n + more.n; i++) {
        list[i] = i < to->n ? to->list[i] : more.list[i - to->n];
    }
    *to = (struct kl_conditions){list, to->n + more.n};
    return KL_OK;
}

enum kl_rc kl_conditions__add(struct kl_planner *p, struct kl_conditions *to, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND) {
        for (uint32_t i = 0; i < e->n_args; i++) {
            KL_TRY(kl_conditions__add(p, to, e->args[i]));
        }
        return KL_OK;
    }
    struct kl_condition c = {.expr = (struct kl_expr *)e, .reads = kl_sql__reads(p, e)};
    bool is_true = kl_expr__is_const(e) && !e->value.null && e->value.b;
    return is_true ? KL_OK : kl_conditions__append(p, to, (struct kl_conditions){&c, 1});
}

kl_relation_set kl_conditions__reads(struct kl_conditions c) {
    kl_relation_set reads = 0;
    for (size_t i = 0; i < c.n; i++) {
        reads |= c.list[i].reads;
    }
    return reads;
}

/* ---- expressions ---- */

/* Returns an incomplete set of relations once the limit on planning work is exceeded. That is safe, because the next
 * kl_planner__charge call then aborts binding. */
kl_relation_set kl_sql__reads(struct kl_planner *p, const struct kl_expr *e) {
    if (e == NULL || !(e->flags & KL_EXPR_ROW) || ++p->work > WORK_MAX) {
        return 0;
    }
    kl_relation_set reads = e->kind == KL_EXPR_KIND_SLOT ? (kl_relation_set)1 << kl_variable_relation(e->index) : 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        reads |= kl_sql__reads(p, e->args[i]);
    }
    return reads;
}

bool kl_sql__compares_exactly(struct kl_type a, struct kl_type b) {
    bool exact = kl_type_ops(a.id)->is_key && !kl_type_is_float(a.id) && a.id != KL_T_DECIMAL && a.id != KL_T_INTERVAL;
    return (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) || (exact && a.id == b.id);
}

enum kl_rc kl_planner__copy_node(struct kl_planner *p, const struct kl_expr *e, struct kl_expr **ret) {
    struct kl_expr *copy = KL_ARENA_NEW(p->eb->arena, struct kl_expr);
    struct kl_expr **args = KL_ARENA_ARRAY(p->eb->arena, struct kl_expr *, e->n_args);
    KL_TRY_ALLOC(copy != NULL && args != NULL, p->err);
    *copy = *e;
    copy->args = memcpy(args, e->args, e->n_args * sizeof(*args));
    *ret = copy;
    return KL_OK;
}

enum kl_rc kl_mapping__expr(struct kl_mapping *m, const struct kl_expr **expr) {
    const struct kl_expr *e = *expr;
    struct kl_expr *copy = NULL;
    if (e == NULL || !(e->flags & KL_EXPR_ROW)) {
        return KL_OK;
    }
    KL_TRY(kl_planner__charge(m->planner, 1 + e->n_args));
    if (m->node != NULL) {
        const struct kl_expr *replacement = NULL;
        KL_TRY(m->node(m, e, &replacement));
        if (replacement != NULL) {
            *expr = replacement;
            return KL_OK;
        }
    } else if (e->kind == KL_EXPR_KIND_SLOT) {
        return m->variable(m, e, expr);
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        KL_TRY(kl_mapping__expr(m, &arg));
        if (arg != e->args[i]) {
            if (copy == NULL) {
                KL_TRY(kl_planner__copy_node(m->planner, e, &copy));
            }
            copy->args[i] = (struct kl_expr *)arg;
        }
    }
    if (copy == NULL) {
        return KL_OK;
    }
    copy->flags &= (uint8_t)~KL_EXPR_ROW;
    for (uint32_t i = 0; i < copy->n_args; i++) {
        copy->flags |= copy->args[i]->flags & (uint8_t)~KL_EXPR_NULLABLE;
        copy->depth = KL_MAX(copy->depth, (uint16_t)(copy->args[i]->depth + (copy->kind != KL_EXPR_KIND_CAST)));
    }
    *expr = kl_expr__charge_if_deep(copy);
    return copy->depth <= KL_EXPR_MAX_DEPTH
               ? KL_OK
               : kl_planner__too_many(m->planner, "an expression", KL_EXPR_MAX_DEPTH, "levels");
}

/* ---- all expressions of a select ---- */

/* Copies an array into the plan's arena or the scratch arena, according to m->in_plan_arena. Returns NULL if that arena
 * is full. */
static void *copy_array(struct kl_mapping *m, const void *from, size_t n, size_t size) {
    void *to =
        kl_arena_calloc(m->in_plan_arena ? m->planner->eb->arena : &m->planner->scratch, KL_MAX(n, (size_t)1), size);
    return to != NULL && n > 0 ? memcpy(to, from, n * size) : to;
}

static enum kl_rc map_list(struct kl_mapping *m, const struct kl_expr ***list, size_t n) {
    *list = copy_array(m, *list, n, sizeof(**list));
    KL_TRY_ALLOC(*list != NULL, m->planner->err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_mapping__expr(m, &(*list)[i]));
    }
    return KL_OK;
}

static enum kl_rc map_keys(struct kl_mapping *m, const struct kl_order_key **list, size_t n) {
    struct kl_order_key *keys = copy_array(m, *list, n, sizeof(*keys));
    KL_TRY_ALLOC(keys != NULL, m->planner->err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_mapping__expr(m, &keys[i].expr));
    }
    *list = keys;
    return KL_OK;
}

static enum kl_rc map_call(struct kl_mapping *m, struct kl_agg *call) {
    KL_TRY(kl_mapping__expr(m, &call->arg));
    KL_TRY(kl_mapping__expr(m, &call->second));
    KL_TRY(kl_mapping__expr(m, &call->filter));
    return call->n_order > 0 ? map_keys(m, &call->order, call->n_order) : KL_OK;
}

/* Replaces *stages with a copy in which mapping m has been applied to the windows, grouping keys, DISTINCT keys and
 * HAVING condition. */
static enum kl_rc map_stages(struct kl_mapping *m, const struct kl_stages **stages) {
    struct kl_stages *s = copy_array(m, *stages, 1, sizeof(*s));
    struct kl_window *windows = copy_array(m, (*stages)->windows, (*stages)->n_windows, sizeof(*windows));
    KL_TRY_ALLOC(s != NULL && windows != NULL, m->planner->err);
    for (size_t i = 0; i < s->n_windows; i++) {
        KL_TRY(map_call(m, &windows[i].call));
        KL_TRY(kl_mapping__expr(m, &windows[i].distance));
        KL_TRY(kl_mapping__expr(m, &windows[i].start.offset));
        KL_TRY(kl_mapping__expr(m, &windows[i].end.offset));
        KL_TRY(map_keys(m, &windows[i].keys, windows[i].n_keys));
    }
    s->windows = windows;
    *stages = s;
    KL_TRY(map_list(m, &s->groups.keys, s->groups.n_keys));
    KL_TRY(map_list(m, &s->distinct.keys, s->distinct.n_keys));
    return kl_mapping__expr(m, &s->having);
}

static enum kl_rc map_locks(struct kl_mapping *m, struct kl_select *s) {
    struct kl_row_lock *locks = copy_array(m, s->locks, s->n_locks, sizeof(*locks));
    KL_TRY_ALLOC(locks != NULL, m->planner->err);
    for (size_t i = 0; i < s->n_locks; i++) {
        KL_TRY(kl_mapping__expr(m, &locks[i].seq));
    }
    s->locks = locks;
    return KL_OK;
}

enum kl_rc kl_mapping__select(struct kl_mapping *m, struct kl_select *s) {
    const struct kl_order_key *old_order = s->order, *order = s->order;
    const struct kl_expr **old_output = s->output;
    KL_TRY(map_keys(m, &order, s->n_order));
    s->order = (struct kl_order_key *)order;
    KL_TRY(map_list(m, &s->output, s->n_output));

    /* A volatile output that is also a sort key must remain one node, so that it is evaluated once. */
    for (size_t key = 0; key < s->n_order; key++) {
        for (size_t i = 0; kl_expr_volatile(old_order[key].expr) && i < s->n_output; i++) {
            if (old_order[key].expr == old_output[i]) {
                s->order[key].expr = s->output[i];
            }
        }
    }

    s->aggs = copy_array(m, s->aggs, s->n_aggs, sizeof(*s->aggs));
    KL_TRY_ALLOC(s->aggs != NULL, m->planner->err);
    for (size_t i = 0; i < s->n_aggs; i++) {
        KL_TRY(map_call(m, &s->aggs[i]));
    }
    if (s->stages != NULL) {
        KL_TRY(map_stages(m, &s->stages));
    }
    if (s->n_locks > 0) {
        KL_TRY(map_locks(m, s));
    }
    KL_TRY(kl_mapping__expr(m, &s->limit));
    return kl_mapping__expr(m, &s->offset);
}
