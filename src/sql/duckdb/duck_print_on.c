/* Conditions of WHERE and ON that read no column.
 *
 * Where DuckDB orders joins anew it may lose conditions that read no column and are no constant to it:
 * parameters, among them the literals that stand for one, and volatile functions. Such a part
 * becomes the condition of another one, which does read columns: a = b AND $1 is
 * a = CASE WHEN $1 THEN b END, which still finds its rows by b, and any other c AND $1 is
 * CASE WHEN $1 THEN c END. Neither is true where $1 is not. In WHERE it stands alone with a column
 * of one of the tables: CASE WHEN $1 THEN t.c IS NULL END IS NOT NULL is what $1 is. */
#include "sql/duckdb/duck_print_internal.h"

#include <protobuf-c/protobuf-c.h>

/* ---- what reads columns ---- */

static bool is_subquery(const ProtobufCMessage *m, void *arg) {
    return m->descriptor == &pg_query__sub_link__descriptor;
}

/* A subquery counts as one. */
static bool is_column(const ProtobufCMessage *m, void *arg) {
    return m->descriptor == &pg_query__column_ref__descriptor || is_subquery(m, arg);
}

static bool reads(const PgQuery__Node *n) { return kl_dp__has(&n->base, is_column, NULL); }

bool kl_dp__has_subquery(const PgQuery__Node *n) { return kl_dp__has(&n->base, is_subquery, NULL); }

/* ---- parts ---- */

struct parts {
    PgQuery__Node **bare, **list; /* without columns; with columns */
    size_t n_bare, n_list;
};

static bool is_and(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR && n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR;
}

static size_t count(const PgQuery__Node *n) {
    size_t sum = 0;
    if (!is_and(n)) {
        return 1;
    }
    for (size_t i = 0; i < n->bool_expr->n_args; i++) {
        sum += count(n->bool_expr->args[i]);
    }
    return sum;
}

static bool is_boolean(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_A_CONST && !n->a_const->isnull &&
           n->a_const->val_case == PG_QUERY__A__CONST__VAL_BOOLVAL;
}

bool kl_dp__is_true(const PgQuery__Node *n) { return is_boolean(n) && n->a_const->boolval->boolval; }

static void split(PgQuery__Node *n, struct parts *parts) {
    if (is_and(n)) {
        for (size_t i = 0; i < n->bool_expr->n_args; i++) {
            split(n->bool_expr->args[i], parts);
        }
    } else if (reads(n) || is_boolean(n)) {
        parts->list[parts->n_list++] = n;
    } else {
        parts->bare[parts->n_bare++] = n;
    }
}

static bool is_equality(const PgQuery__Node *n) {
    if (n->node_case != PG_QUERY__NODE__NODE_A_EXPR || n->a_expr->kind != PG_QUERY__A__EXPR__KIND__AEXPR_OP ||
        n->a_expr->n_name != 1) {
        return false;
    }
    const PgQuery__AExpr *e = n->a_expr;
    const char *name = kl_pg__string(e->name[0]);
    return name && strcmp(name, "=") == 0 && e->lexpr && e->rexpr && reads(e->lexpr) && reads(e->rexpr) &&
           e->lexpr->node_case != PG_QUERY__NODE__NODE_ROW_EXPR && e->rexpr->node_case != PG_QUERY__NODE__NODE_ROW_EXPR;
}

/* ---- printing ---- */

/* The bare parts, n_bare of them, as one node. */
static PgQuery__Node *all_of(PgQuery__BoolExpr *b, PgQuery__Node *n, struct parts *parts) {
    if (parts->n_bare == 1) {
        return parts->bare[0];
    }
    pg_query__bool_expr__init(b);
    pg_query__node__init(n);
    b->boolop = PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR;
    b->args = parts->bare;
    b->n_args = parts->n_bare;
    b->location = -1;
    n->node_case = PG_QUERY__NODE__NODE_BOOL_EXPR;
    n->bool_expr = b;
    return n;
}

/* CASE WHEN cond THEN n END, or where n is l = r, l = CASE WHEN cond THEN r END. */
static enum kl_rc under(struct kl_dp *p, PgQuery__Node *cond, PgQuery__Node *n) {
    PgQuery__Node when_node, case_node, *whens[1] = {&when_node}, equal_node;
    PgQuery__CaseWhen when;
    PgQuery__CaseExpr c;
    PgQuery__AExpr equal;
    bool by_side = is_equality(n);
    pg_query__node__init(&when_node);
    pg_query__node__init(&case_node);
    pg_query__node__init(&equal_node);
    pg_query__case_when__init(&when);
    pg_query__case_expr__init(&c);
    when.expr = cond;
    when.result = by_side ? n->a_expr->rexpr : n;
    when.location = c.location = -1;
    when_node.node_case = PG_QUERY__NODE__NODE_CASE_WHEN;
    when_node.case_when = &when;
    c.args = whens;
    c.n_args = 1;
    case_node.node_case = PG_QUERY__NODE__NODE_CASE_EXPR;
    case_node.case_expr = &c;
    if (!by_side) {
        return kl_dp__expr(p, &case_node);
    }
    equal = *n->a_expr;
    equal.rexpr = &case_node;
    equal_node.node_case = PG_QUERY__NODE__NODE_A_EXPR;
    equal_node.a_expr = &equal;
    return kl_dp__expr(p, &equal_node);
}

/* One that has columns. NULL: none is in sight. */
static const struct kl_dp_rel *find_table(const struct kl_dp *p) {
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        if (r->scan > 0 && !r->renamed && r->table->n_cols > 0) {
            return r;
        }
    }
    return NULL;
}

static enum kl_rc alone(struct kl_dp *p, PgQuery__Node *n, const char *what) {
    const struct kl_dp_rel *rel = find_table(p);
    if (strcmp(what, "WHERE") != 0 || !rel) {
        return kl_dp__condition(p, n, what);
    }
    kl_dp__puts(p, "(CASE WHEN ");
    KL_TRY(kl_dp__condition(p, n, what));
    kl_dp__puts(p, " THEN (");
    kl_dp__rel_name(p, rel);
    kl_dp__puts(p, ".");
    kl_dp__ident(p, rel->table->cols[0].name);
    kl_dp__puts(p, " IS NULL) END IS NOT NULL)");
    return KL_OK;
}

static enum kl_rc condition(struct kl_dp *p, PgQuery__Node *n, const char *what) {
    size_t most = count(n), carrier = SIZE_MAX;
    struct parts parts = {.bare = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, most),
        .list = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, most)};
    PgQuery__BoolExpr both;
    PgQuery__Node both_node;
    if (!parts.bare || !parts.list) {
        return kl_dp__nomem(p);
    }
    split(n, &parts);
    for (size_t i = parts.n_list; i-- > 0;) {
        carrier = carrier == SIZE_MAX && !is_boolean(parts.list[i]) ? i : carrier;
        carrier = is_equality(parts.list[i]) ? i : carrier;
    }
    if (parts.n_bare == 0) {
        return kl_dp__condition(p, n, what);
    }
    if (carrier == SIZE_MAX) {
        return alone(p, n, what);
    }
    PgQuery__Node *cond = all_of(&both, &both_node, &parts);
    for (size_t i = 0; i < parts.n_list; i++) {
        kl_dp__puts(p, i ? " AND " : "(");
        KL_TRY(i == carrier ? under(p, cond, parts.list[i]) : kl_dp__expr(p, parts.list[i]));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

static bool asks(const PgQuery__Node *n, const void *what) {
    if (!n || n->sub_link == what) { /* whichever message it is */
        return n != NULL;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR && n->bool_expr->boolop != PG_QUERY__BOOL_EXPR_TYPE__NOT_EXPR) {
        for (size_t i = 0; i < n->bool_expr->n_args; i++) {
            if (asks(n->bool_expr->args[i], what)) {
                return true;
            }
        }
    }
    return false;
}

bool kl_dp__is_asked(const struct kl_dp *p, const void *what) { return asks(p->filter, what); }

enum kl_rc kl_dp__rows_condition(struct kl_dp *p, PgQuery__Node *n, const char *what) {
    const PgQuery__Node *outer = p->filter;
    p->filter = n;
    struct kl_dp_count before = p->count;
    enum kl_rc rc = condition(p, n, what);
    p->filter = outer;
    KL_TRY(rc);
    return kl_dp__count_condition(p, before);
}

enum kl_rc kl_dp__condition(struct kl_dp *p, PgQuery__Node *n, const char *what) {
    struct kl_type t = kl_dp__infer(p, n);
    kl_dp__expect(p, n, KL_TYPE(BOOLEAN));
    if (t.id != KL_T_NULL && t.id != KL_T_BOOLEAN) {
        return kl_fail_at(p->err, KL_E_TYPE, kl_dp__pos(kl_pg__leftmost(n)),
            "argument of %s must be type boolean, not type %s", what, kl_type_ops(t.id)->name);
    }
    return kl_dp__expr(p, n);
}
