/* Subqueries in expressions: EXISTS, IN, ANY, ALL, scalars and arrays.
 *
 * A row beside a query, (a, b) IN (SELECT ..), is compared here as PostgreSQL does: field by field, where one that
 * differs decides and a NULL among the others leaves it open. DuckDB takes any NULL for an open answer, and knows no
 * such query that looks outside itself. So it becomes EXISTS: once for the rows that match and, where false and unknown
 * are not the same, for those that may, with a NULL in the query or in the row. Apart, the first is a join by hash and
 * the others are small. */
#include "sql/bind/binder.h"
#include "sql/duckdb/duck_print_internal.h"
#include "sql/func/jsonb_key.h"

#include <stdio.h>

/* ---- rows ---- */

#define ROW_ALIAS "kl_row" /* of the query, whose columns are kl_0, kl_1 .. */

struct row_test {
    PgQuery__RowExpr *row, *query_row; /* the latter: the query's columns, as references */
    const char *op;
    struct kl_slice query;
    const struct kl_dp_rel *rel; /* the query's */
};

static PgQuery__RowExpr *query_row(struct kl_dp *p, size_t n) {
    PgQuery__RowExpr *row = KL_ARENA_NEW(p->arena, PgQuery__RowExpr);
    PgQuery__Node **args = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, n + 1);
    if (!row || !args) {
        return NULL;
    }
    pg_query__row_expr__init(row);
    row->args = args;
    row->n_args = n;
    row->location = -1;
    for (size_t i = 0; i < n; i++) {
        char *name = kl_arena_printf(p->arena, "kl_%zu", i);
        if (!name || !(args[i] = kl_pg__column_node(p->arena, ROW_ALIAS, name, -1))) {
            return NULL;
        }
    }
    return row;
}

/* The query's columns under the names that query_row gives; types as far as they are known. */
static struct kl_dp_rel *query_rel(struct kl_dp *p, const struct kl_dp_cols *cols, size_t n) {
    struct kl_dp_rel *rel = KL_ARENA_NEW(p->arena, struct kl_dp_rel);
    const char **names = KL_ARENA_ARRAY(p->arena, const char *, n + 1);
    struct kl_type *types = KL_ARENA_ARRAY(p->arena, struct kl_type, n + 1);
    if (!rel || !names || !types) {
        return NULL;
    }
    for (size_t i = 0; i < n; i++) {
        if (!(names[i] = kl_arena_printf(p->arena, "kl_%zu", i))) {
            return NULL;
        }
        types[i] = kl_dp__is_counted(cols) ? cols->cols[i].type : KL_TYPE(NULL);
    }
    *rel = (struct kl_dp_rel){.alias = ROW_ALIAS, .number = p->n_rels++, .aliased = true, .renamed = true};
    rel->cols = kl_dp__cols_of(p, names, types, n);
    return rel->cols ? rel : NULL;
}

static void any_null(struct kl_dp *p, const struct row_test *t) {
    for (size_t i = 0; i < t->row->n_args; i++) {
        kl_dp__puts(p, i ? " OR " : "(");
        kl_dp__rel_name(p, t->rel);
        kl_buf_printf(p->out, ".\"kl_%zu\" IS NULL", i);
    }
    kl_dp__puts(p, ")");
}

static enum kl_rc any_null_outside(struct kl_dp *p, const PgQuery__RowExpr *row) {
    for (size_t i = 0; i < row->n_args; i++) {
        KL_TRY(kl_dp__print(p, "%s%e) IS NULL", i ? " OR (" : "((", row->args[i]));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

static void print_query(struct kl_dp *p, const struct row_test *t) {
    kl_buf_slice(p->out, t->query);
    kl_dp__puts(p, " AS ");
    kl_dp__rel_name(p, t->rel);
    for (size_t i = 0; i < t->row->n_args; i++) {
        kl_buf_printf(p->out, "%s\"kl_%zu\"", i ? ", " : "(", i);
    }
    kl_dp__puts(p, ")");
}

enum found { MATCH, OPEN_INSIDE, OPEN_OUTSIDE };

/* EXISTS a row of the query that matches, or one of which that is not known. */
static enum kl_rc exists_row(struct kl_dp *p, struct row_test *t, enum found what) {
    PgQuery__Node row, asked;
    PgQuery__AExpr compared;
    pg_query__node__init(&row);
    pg_query__node__init(&asked);
    pg_query__a__expr__init(&compared);
    row.node_case = PG_QUERY__NODE__NODE_ROW_EXPR;
    row.row_expr = t->row;
    compared.lexpr = &row;
    asked.node_case = PG_QUERY__NODE__NODE_A_EXPR;
    asked.a_expr = &compared;
    const PgQuery__Node *filter = p->filter;
    kl_dp__puts(p, "EXISTS (SELECT 1 FROM ");
    print_query(p, t);
    kl_dp__puts(p, " WHERE ");
    if (what == OPEN_INSIDE) {
        any_null(p, t);
    } else if (what == OPEN_OUTSIDE) {
        KL_TRY(any_null_outside(p, t->row));
    }
    kl_dp__puts(p, what == MATCH ? "" : " AND (");
    p->filter = what == MATCH ? &asked : NULL;
    enum kl_rc rc = kl_dp__rows(p, t->row, t->op, t->query_row);
    p->filter = filter;
    kl_dp__puts(p, what == MATCH ? ")" : ") IS NULL)");
    return rc;
}

static enum kl_rc test_rows(struct kl_dp *p, struct row_test *t, bool all, bool asked) {
    if (asked) {
        return exists_row(p, t, MATCH);
    }
    kl_dp__puts(p, "CASE WHEN ");
    KL_TRY(exists_row(p, t, MATCH));
    kl_dp__puts(p, all ? " THEN FALSE WHEN " : " THEN TRUE WHEN ");
    KL_TRY(exists_row(p, t, OPEN_INSIDE));
    kl_dp__puts(p, " OR ");
    KL_TRY(exists_row(p, t, OPEN_OUTSIDE));
    kl_dp__puts(p, all ? " THEN NULL ELSE TRUE END" : " THEN NULL ELSE FALSE END");
    return KL_OK;
}

static const char *opposite(const char *op) {
    static const char *const pairs[][2] = {
        {"=", "<>"}, {"<>", "="}, {"<", ">="}, {">=", "<"}, {">", "<="}, {"<=", ">"}};
    size_t i = 0;
    while (strcmp(pairs[i][0], op) != 0) {
        i++;
    }
    return pairs[i][1];
}

/* The one row of the query, which is NULL without any. */
static enum kl_rc only_row(struct kl_dp *p, struct row_test *t) {
    kl_dp__puts(p, "(SELECT ");
    KL_TRY(kl_dp__rows(p, t->row, t->op, t->query_row));
    kl_dp__puts(p, " FROM ");
    print_query(p, t);
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* x <op> ALL holds where the opposite holds for none. */
static enum kl_rc compared_rows(struct kl_dp *p, PgQuery__SubLink *s, PgQuery__RowExpr *row, const char *op,
    struct kl_slice query, const struct kl_dp_cols *cols) {
    static const PgQuery__SelectStmt no_outputs = PG_QUERY__SELECT_STMT__INIT;
    bool all = s->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK;
    struct row_test t = {
        .row = row, .query_row = query_row(p, row->n_args), .op = all ? opposite(op) : op, .query = query};
    struct kl_dp_scope scope = {.outer = p->scope, .level = p->scope->level, .select = &no_outputs};
    scope.rels = query_rel(p, cols, row->n_args);
    t.rel = scope.rels;
    if (!t.query_row || !scope.rels) {
        return kl_dp__nomem(p);
    }
    p->scope = &scope;
    enum kl_rc rc = s->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK
                        ? only_row(p, &t)
                        : test_rows(p, &t, all, !all && kl_dp__is_asked(p, s));
    p->scope = scope.outer;
    return rc;
}

/* DuckDB counts no rows of the query around from inside another. */
static bool counts_rows(const PgQuery__RowExpr *row) {
    for (size_t i = 0; i < row->n_args; i++) {
        const PgQuery__Node *n = row->args[i];
        if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && n->func_call->agg_star) {
            return true;
        }
    }
    return false;
}

/* ---- IN, ANY, ALL ---- */

/* What IN, ANY and ALL compare, with the types that both sides have where decimals are cramped. */
static enum kl_rc tested(struct kl_dp *p, PgQuery__Node **items, size_t n, bool row, const struct kl_dp_cols *met) {
    kl_dp__puts(p, row ? "row(" : "");
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(met && kl_dp__is_cramped(met->cols[i].type) ? kl_dp__as(p, items[i], met->cols[i].type)
                                                           : kl_dp__expr(p, items[i]));
    }
    kl_dp__puts(p, row ? ")" : "");
    return KL_OK;
}

static enum kl_rc check_count(struct kl_dp *p, const PgQuery__SubLink *s, const struct kl_dp_cols *cols, size_t n) {
    return !kl_dp__is_counted(cols) || cols->n == n
               ? KL_OK
               : kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(s->location),
                     cols->n > n ? "subquery has too many columns" : "subquery has too few columns");
}

/* Prints `x op ANY (query)` or `x op ALL (query)` as a comparison of jsonb keys. */
static enum kl_rc compare_jsonb_keys(
    struct kl_dp *p, PgQuery__SubLink *s, const char *op, bool all, struct kl_slice query) {
    char key[64];
    KL_TRY(kl_dp__native_name(p, KL_FUNC_JSONB_KEY, "t", key, sizeof(key)));
    KL_TRY(kl_dp__print(p, "(%s(CAST(%e AS VARCHAR)) %s %s(SELECT %s(CAST(c AS VARCHAR)) FROM ", key, s->testexpr, op,
        all ? "ALL" : "ANY", key));
    kl_buf_slice(p->out, query);
    kl_dp__puts(p, " AS q(c)))");
    return KL_OK;
}

/* Prints the comparison of IN, ANY or ALL with a query that is already printed. */
static enum kl_rc compared(struct kl_dp *p, PgQuery__SubLink *s, const char *op, bool all, struct kl_slice query,
    const struct kl_dp_cols *cols) {
    bool row = s->testexpr->node_case == PG_QUERY__NODE__NODE_ROW_EXPR;
    PgQuery__Node **items = row ? s->testexpr->row_expr->args : &s->testexpr;
    size_t n = row ? s->testexpr->row_expr->n_args : 1;
    const struct kl_dp_cols *met = NULL;
    KL_TRY(check_count(p, s, cols, n));
    KL_TRY(kl_dp__check_comparable_cols(p, cols));
    if (!row && (strcmp(op, "=") == 0 || strcmp(op, "<>") == 0) &&
        kl_compares_as_jsonb(
            kl_dp__infer(p, s->testexpr), kl_dp__is_counted(cols) ? cols->cols[0].type : KL_TYPE(NULL))) {
        return compare_jsonb_keys(p, s, op, all, query);
    }
    if (kl_dp__is_counted(cols)) {
        met = kl_dp__cols_met(p, cols, kl_dp__cols_of_items(p, items, n));
    }
    if (!row && !all && strcmp(op, "=") == 0 && kl_dp__is_counted(cols) && kl_dp__is_asked(p, s)) {
        kl_dp__add_edge(p, kl_dp__own_origin(p, s->testexpr), cols->cols[0].origin);
    }
    if (row && !counts_rows(s->testexpr->row_expr)) {
        return compared_rows(p, s, s->testexpr->row_expr, op, query, cols);
    }
    kl_dp__puts(p, "(");
    bool uuid = kl_dp__is_uid(s->testexpr) && kl_dp__is_counted(cols) && cols->cols[0].type.id == KL_T_UUID;
    if (uuid) {
        KL_TRY(kl_dp__uid_as_uuid(p, s->testexpr));
    } else if (!row && kl_dp__is_counted(cols) && kl_dp__needs_double(p, s->testexpr, cols->cols[0].type)) {
        KL_TRY(kl_dp__as(p, s->testexpr, KL_TYPE(DOUBLE)));
    } else {
        KL_TRY(tested(p, items, n, row, met));
    }
    kl_buf_printf(p->out, s->n_oper_name || all ? " %s %s" : " IN ", op, all ? "ALL" : "ANY");
    if (kl_dp__any_cramped(met)) {
        kl_dp__widened(p, query, met);
    } else {
        kl_buf_slice(p->out, query);
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Prints the query of ANY, ALL or a row aside, into `query`, which the caller frees. */
static enum kl_rc print_aside(
    struct kl_dp *p, PgQuery__SubLink *s, struct kl_buf *query, const struct kl_dp_cols **ret_cols) {
    struct kl_buf *out = p->out;
    kl_buf_init(query, KL_DP_MAX_TEXT);
    p->out = query;
    enum kl_rc rc = kl_dp__described(p, s->subselect, ret_cols);
    p->out = out;
    return rc;
}

static enum kl_rc quantified(struct kl_dp *p, PgQuery__SubLink *s, bool all) {
    const char *cmp = s->n_oper_name ? kl_dp__comparison(s->oper_name, s->n_oper_name) : "=";
    if (!cmp) {
        return kl_dp__no_operator(p, kl_dp__operator_name(s->oper_name, s->n_oper_name), s->location);
    }
    struct kl_buf query;
    const struct kl_dp_cols *cols = NULL;
    struct kl_dp_count before = p->count;
    enum kl_rc rc = print_aside(p, s, &query, &cols);
    if (rc == KL_OK && kl_sql__is_row(s->testexpr) && (all || !kl_dp__is_asked(p, s))) { /* see test_rows */
        rc = kl_dp__count_copies(p, kl_dp__count_since(p, before), 2);
    }
    if (rc == KL_OK) {
        rc = compared(p, s, cmp, all, kl_buf_view(&query), cols);
    }
    p->out->failed |= query.failed;
    kl_buf_deinit(&query);
    return rc;
}

enum kl_rc kl_dp__row_beside(struct kl_dp *p, PgQuery__RowExpr *row, const char *op, PgQuery__SubLink *s) {
    struct kl_buf query;
    const struct kl_dp_cols *cols = NULL;
    enum kl_rc rc = print_aside(p, s, &query, &cols);
    if (rc == KL_OK) {
        rc = check_count(p, s, cols, row->n_args);
    }
    if (rc == KL_OK) {
        rc = compared_rows(p, s, row, op, kl_buf_view(&query), cols);
    }
    p->out->failed |= query.failed;
    kl_buf_deinit(&query);
    return rc;
}

static enum kl_rc one_column(struct kl_dp *p, const PgQuery__SubLink *s) {
    const struct kl_dp_cols *cols;
    KL_TRY(kl_dp__described(p, s->subselect, &cols));
    return kl_dp__is_counted(cols) && cols->n > 1
               ? kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(s->location), "subquery must return only one column")
               : KL_OK;
}

static enum kl_rc sub_link_at_depth(struct kl_dp *p, PgQuery__SubLink *s) {
    switch (s->sub_link_type) {
    case PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK:
        kl_dp__puts(p, "EXISTS");
        p->exists = true;
        return kl_dp__subquery(p, s->subselect);
    case PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK:
        return one_column(p, s);
    case PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK:
        kl_dp__puts(p, "ARRAY");
        return one_column(p, s);
    case PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK:
        return quantified(p, s, false);
    case PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK:
        return quantified(p, s, true);
    default:
        return kl_dp__refuse(p, s->location, "this subquery");
    }
}

enum kl_rc kl_dp__sub_link(struct kl_dp *p, PgQuery__SubLink *s) {
    if (++p->subqueries > KL_DP_MAX_SUBQUERIES) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(s->location),
            "subqueries are nested too deeply (at most %d levels)", KL_DP_MAX_SUBQUERIES);
    }
    uint64_t visits = p->visits, relations = p->count.relations;
    KL_TRY(sub_link_at_depth(p, s));
    p->count.relations = KL_MAX(p->count.relations, relations + 1);
    p->subqueries--;
    return kl_dp__count_visits(p, visits, 1); /* DuckDB puts an aggregate above it */
}
