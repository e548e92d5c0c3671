/* What the conditions of a SELECT say about each of its tables, for the scans that feed DuckDB: the
 * access path of struct kl_plan_scan. DuckDB evaluates every condition itself; a path only spares it
 * rows that could not pass.
 *
 * Parts of WHERE, and of ON where nothing is outer, that are joined by AND are bound natively, each against
 * one table. What does not bind, because it names another table or has no native form, says nothing.
 * Tables on the side of an outer join that may be filled up with NULLs get none of that: there a row
 * left out would come back as NULLs, and might pass.
 *
 * A part that compares one column with values is a *test*. NULL fails it, so it holds on every side of a join, and for
 * every column that the graph of duck_print_origin.c leads to. Tests are carried there when the graph is complete. */
#include "sql/bind/binder.h"
#include "sql/func/in_array.h"
#include "sql/duckdb/duck_print_internal.h"
#include "sql/expr/node.h"

#define MAX_PARTS 64
#define MAX_TESTS 256 /* of a statement */

struct kl_dp_test {
    struct kl_dp_test *next;
    struct kl_dp_origin *of;
    struct kl_expr *expr; /* the column is its only slot */
    bool is_pushed;       /* the column's own scan has it */
};
/* What is known of the rows of a scan. */
struct kl_dp_pushed {
    struct kl_dp_pushed *next;
    size_t scan;
    struct kl_expr *filter; /* NULL: nothing */
    int16_t *slots;         /* with room for all columns */
    size_t n_slots;
    bool has_more; /* than its path was chosen by */
};

struct parts {
    struct kl_expr *list[MAX_PARTS];
    size_t n;
};

static bool is_and(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR && n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR;
}

/* False: it has no native form, or is not the same whenever it is asked. */
static bool bind_fixed(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret) {
    return !kl_dp__has_subquery(n) && kl_sql__bind_condition(b, n, "WHERE", ret, NULL) == KL_OK &&
           !((*ret)->flags & KL_EXPR_VOLATILE);
}

/* ---- tests and equalities ---- */

/* Where a condition stands. It may leave out rows of the relations from `rels` to `end`. */
struct place {
    struct kl_binder binder;
    struct kl_dp *p;
    const struct kl_dp_rel *rels, *end;
    bool is_pushed;              /* push() reads it too */
    struct kl_dp_origin *origin; /* of the columns of the part at hand */
    const struct kl_dp_rel *rel; /* likewise */
};

static enum kl_rc bind_tested_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    struct place *at = KL_CONTAINER_OF(b, struct place, binder);
    PgQuery__Node n = PG_QUERY__NODE__INIT;
    n.node_case = PG_QUERY__NODE__NODE_COLUMN_REF;
    n.column_ref = (PgQuery__ColumnRef *)ref;
    struct kl_dp_origin *o = kl_dp__origin_of(at->p, &n, &at->rel);
    if (!o || (at->origin && o != at->origin) || !kl_dp__is_among(at->rel, at->rels, at->end)) {
        return KL_E_UNSUPPORTED;
    }
    at->origin = o;
    return kl_expr_slot(&b->eb, 0, o->type, true, ret, err);
}

static bool is_test(const struct kl_expr *e) {
    bool logic = e->kind == KL_EXPR_KIND_LOGIC && e->op != KL_EXPR_NOT, cmp = e->kind == KL_EXPR_KIND_CMP;
    bool is =
        logic || cmp || e->kind == KL_EXPR_KIND_BETWEEN || e->kind == KL_EXPR_KIND_IN || e->kind == KL_EXPR_KIND_LIKE;
    is |= kl_expr_is_in_array(e);
    uint32_t column = cmp && e->args[1]->kind == KL_EXPR_KIND_SLOT;
    for (uint32_t i = 0; is && i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        is = logic ? is_test(arg) : i == column ? arg->kind == KL_EXPR_KIND_SLOT : !(arg->flags & KL_EXPR_ROW);
    }
    return is;
}

static void note_test(struct place *at, const PgQuery__Node *n) {
    struct kl_dp *p = at->p;
    struct kl_expr *e;
    at->origin = NULL;
    struct kl_dp_test *t = p->n_tests < MAX_TESTS && bind_fixed(&at->binder, n, &e) && is_test(e)
                               ? KL_ARENA_NEW(p->arena, struct kl_dp_test)
                               : NULL;
    if (t) {
        *t = (struct kl_dp_test){p->tests, at->origin, e, at->is_pushed && at->rel->scan > 0 && !at->rel->optional};
        p->tests = t;
        p->n_tests++;
    }
}

/* False: it is no equality of two columns. */
static bool note_equality(struct place *at, const PgQuery__Node *n) {
    const PgQuery__AExpr *e = n->node_case == PG_QUERY__NODE__NODE_A_EXPR ? n->a_expr : NULL;
    bool is_op = e && e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP && e->n_name == 1;
    const char *op = is_op ? kl_pg__string(e->name[0]) : NULL;
    const struct kl_dp_rel *l_rel, *r_rel;
    if (!op || strcmp(op, "=") != 0) {
        return false;
    }
    struct kl_dp_origin *l = kl_dp__origin_of(at->p, e->lexpr, &l_rel), *r = kl_dp__origin_of(at->p, e->rexpr, &r_rel);
    kl_dp__add_edge(at->p, l, r && kl_dp__is_among(r_rel, at->rels, at->end) ? r : NULL);
    kl_dp__add_edge(at->p, r, l && kl_dp__is_among(l_rel, at->rels, at->end) ? l : NULL);
    return l && r;
}

static void note_parts(struct place *at, const PgQuery__Node *n) {
    for (size_t i = 0; is_and(n) && i < n->bool_expr->n_args; i++) {
        note_parts(at, n->bool_expr->args[i]);
    }
    if (!is_and(n) && !note_equality(at, n)) {
        note_test(at, n);
    }
}

static void note_condition(struct kl_dp *p, const PgQuery__Node *n, const struct kl_dp_rel *rels,
    const struct kl_dp_rel *end, bool is_pushed) {
    struct place at = {.binder = {.ctx = p->ctx,
                           .plan = p->plan,
                           .types = p->param_types,
                           .n_types = (unsigned)p->n_params,
                           .bind_column = bind_tested_column,
                           .eb = {.arena = p->arena}},
        .p = p,
        .rels = rels,
        .end = end,
        .is_pushed = is_pushed};
    if (n && !p->trying) {
        note_parts(&at, n);
    }
}

/* ON leaves out no row of a side that an outer join keeps. */
void kl_dp__push_join(
    struct kl_dp *p, const PgQuery__JoinExpr *j, const struct kl_dp_rel *left, const struct kl_dp_rel *before) {
    const struct kl_dp_rel *right = p->scope->rels;
    bool inner = j->jointype == PG_QUERY__JOIN_TYPE__JOIN_INNER;
    bool of_left = inner || j->jointype == PG_QUERY__JOIN_TYPE__JOIN_RIGHT;
    bool of_right = inner || j->jointype == PG_QUERY__JOIN_TYPE__JOIN_LEFT;
    note_condition(p, j->quals, of_right ? right : left, of_left ? before : left, inner);
    for (size_t i = 0; i < j->n_using_clause; i++) {
        const char *name = kl_pg__string(j->using_clause[i]);
        const struct kl_dp_rel *l = kl_dp__rel_with(left, before, name), *r = kl_dp__rel_with(right, left, name);
        if (l && r) {
            kl_dp__add_edge(p, kl_dp__origin_in(p, l, name), of_right ? kl_dp__origin_in(p, r, name) : NULL);
            kl_dp__add_edge(p, kl_dp__origin_in(p, r, name), of_left ? kl_dp__origin_in(p, l, name) : NULL);
        }
    }
}

/* ---- the conditions of a SELECT, for its own tables ---- */

static void bind_parts(struct kl_binder *b, const PgQuery__Node *n, struct parts *parts) {
    if (is_and(n)) {
        for (size_t i = 0; i < n->bool_expr->n_args; i++) {
            bind_parts(b, n->bool_expr->args[i], parts);
        }
        return;
    }
    struct kl_expr *e;
    if (parts->n < MAX_PARTS && bind_fixed(b, n, &e)) {
        parts->list[parts->n++] = e;
    }
}

bool kl_dp__open_binder(struct kl_dp *p, const struct kl_dp_rel *rel, struct kl_binder *b) {
    struct kl_table *t = p->scans[rel->scan - 1].table;
    *b = (struct kl_binder){.ctx = p->ctx,
        .plan = p->plan,
        .types = p->param_types,
        .n_types = (unsigned)p->n_params,
        .table = t,
        .alias = kl_slice_str(rel->alias),
        .has_alias = rel->aliased,
        .slots = KL_ARENA_ARRAY(p->arena, int16_t, t->n_cols + 2),
        .slot_of = KL_ARENA_ARRAY(p->arena, uint16_t, t->n_cols + 2),
        .eb = {.arena = p->arena}};
    return b->slots && b->slot_of;
}

static enum kl_rc choose_path(struct kl_dp *p, const struct kl_dp_pushed *known) {
    struct kl_plan_scan *scan = &p->scans[known->scan - 1];
    struct kl_access_input in = {
        .table = scan->table,
        .slots = known->slots,
        .n_slots = known->n_slots,
        .filter = known->filter,
        .arena = p->arena,
    };
    return kl_sql__choose_access(&in, &scan->access, p->err);
}

/* NULL: no memory. */
static struct kl_dp_pushed *pushed_into(struct kl_dp *p, size_t scan) {
    struct kl_dp_pushed *known = p->pushed;
    while (known && known->scan != scan) {
        known = known->next;
    }
    int16_t *slots = known ? NULL : KL_ARENA_ARRAY(p->arena, int16_t, p->scans[scan - 1].table->n_cols + 2);
    if (slots && (known = KL_ARENA_NEW(p->arena, struct kl_dp_pushed))) {
        *known = (struct kl_dp_pushed){.next = p->pushed, .scan = scan, .slots = slots};
        p->pushed = known;
    }
    return known;
}

static enum kl_rc push(struct kl_dp *p, const struct kl_dp_rel *rel, const PgQuery__Node *where) {
    struct kl_binder b;
    struct parts parts = {.n = 0};
    struct kl_expr *filter;
    if (!kl_dp__open_binder(p, rel, &b)) {
        return kl_dp__nomem(p);
    }
    if (where) {
        bind_parts(&b, where, &parts);
    }
    for (const struct kl_dp_on *on = p->scope->ons; on; on = on->next) {
        if (kl_dp__is_among(rel, on->rels, on->end)) {
            bind_parts(&b, on->quals, &parts);
        }
    }
    if (parts.n == 0) {
        return KL_OK;
    }
    filter = parts.list[0];
    if (parts.n > 1 && kl_expr_logic(&b.eb, KL_EXPR_AND, parts.list, parts.n, 0, &filter, NULL) != KL_OK) {
        return KL_OK;
    }
    struct kl_dp_pushed *known = pushed_into(p, rel->scan);
    if (!known) {
        return kl_dp__nomem(p);
    }
    known->filter = filter;
    known->slots = b.slots;
    known->n_slots = b.n_slots;
    return choose_path(p, known);
}

enum kl_rc kl_dp__push_down(struct kl_dp *p, const PgQuery__Node *where) {
    for (const struct kl_dp_rel *rel = p->scope->rels; rel; rel = rel->next) {
        if (rel->scan > 0 && !rel->optional && !rel->renamed) {
            KL_TRY(push(p, rel, where));
        }
    }
    note_condition(p, where, p->scope->rels, NULL, true);
    return KL_OK;
}

/* ---- tests, for all scans that they reach ---- */

/* The test with another slot; NULL: no memory. */
static struct kl_expr *copy_test(struct kl_expr_builder *eb, struct kl_expr *e, struct kl_expr *slot) {
    if (!(e->flags & KL_EXPR_ROW) || e->kind == KL_EXPR_KIND_SLOT) {
        return e->kind == KL_EXPR_KIND_SLOT ? slot : e;
    }
    struct kl_expr *copy = KL_ARENA_NEW(eb->arena, struct kl_expr);
    struct kl_expr **args = KL_ARENA_ARRAY(eb->arena, struct kl_expr *, e->n_args);
    for (uint32_t i = 0; i < e->n_args; i++) {
        if (!copy || !args || !(args[i] = copy_test(eb, e->args[i], slot))) {
            return NULL;
        }
    }
    if (e->kind == KL_EXPR_KIND_IN) { /* its set knows its node */
        return kl_expr_in(eb, e->negate, slot, args + 1, e->n_args - 1, 0, &copy, NULL) == KL_OK ? copy : NULL;
    }
    *copy = *e;
    copy->args = args;
    return copy;
}

static enum kl_rc add_test(struct kl_dp *p, const struct kl_dp_test *t, const struct kl_dp_origin *to) {
    struct kl_expr_builder eb = {.arena = p->arena};
    struct kl_dp_pushed *known = pushed_into(p, to->scan);
    struct kl_expr *slot, *both[2];
    size_t at = 0;
    KL_TRY(known ? KL_OK : kl_dp__nomem(p));
    while (at < known->n_slots && known->slots[at] != to->col) {
        at++;
    }
    known->slots[at] = (int16_t)to->col;
    known->n_slots += at == known->n_slots;
    KL_TRY(kl_expr_slot(&eb, (unsigned)at, to->type, true, &slot, p->err));
    both[0] = known->filter;
    both[1] = copy_test(&eb, t->expr, slot);
    if (both[1] && (!both[0] || kl_expr_logic(&eb, KL_EXPR_AND, both, 2, 0, &both[1], NULL) == KL_OK)) {
        known->filter = both[1];
        known->has_more = true;
    }
    return KL_OK;
}

static enum kl_rc carry_test(struct kl_dp *p, const struct kl_dp_test *t) {
    struct kl_dp_origin *last = t->of;
    last->reached_by = t;
    last->next_reached = NULL;
    for (const struct kl_dp_origin *o = t->of; o; o = o->next_reached) {
        KL_TRY(o->scan > 0 && !(o == t->of && t->is_pushed) ? add_test(p, t, o) : KL_OK);
        bool is_shared = o->cte && (o->cte->refs > 1 || o->cte->self);
        for (const struct kl_dp_edge *e = is_shared ? NULL : o->edges; e; e = e->next) {
            if (e->to->reached_by != t) {
                last = last->next_reached = e->to;
                last->reached_by = t;
                last->next_reached = NULL;
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl_dp__push_through(struct kl_dp *p) {
    for (const struct kl_dp_test *t = p->tests; t; t = t->next) {
        KL_TRY(carry_test(p, t));
    }
    for (const struct kl_dp_pushed *known = p->pushed; known; known = known->next) {
        KL_TRY(known->has_more && !p->scans[known->scan - 1].access.nearest ? choose_path(p, known) : KL_OK);
    }
    return KL_OK;
}
