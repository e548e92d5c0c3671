/* Printing statements: SELECT with its clauses, set operations, VALUES, WITH. See
 * duck_print_internal.h.
 *
 * FROM is printed first, into a buffer of its own, because what it brings into scope decides how
 * the rest is printed. */
#include "sql/duckdb/duck_print_internal.h"

/* ---- the parts of SELECT ---- */

static void exclude_system(struct kl_dp *p, const PgQuery__ColumnRef *star) {
    const char *rel = star->n_fields > 1 ? kl_pg__string(star->fields[star->n_fields - 2]) : NULL;
    static const char *const names[] = {"_seq", "_deleted"};
    size_t n = 0;
    for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
        if (r->scan == 0 || r->table->type == KL_TABLE_SYSTEM || (rel && strcmp(r->alias, rel) != 0)) {
            continue;
        }
        for (size_t i = 0; i < KL_LEN(names); i++) {
            kl_dp__puts(p, n++ > 0 ? ", " : " EXCLUDE (");
            kl_dp__rel_name(p, r);
            kl_dp__puts(p, ".");
            kl_dp__ident(p, names[i]);
        }
    }
    kl_dp__puts(p, n > 0 ? ")" : "");
}

/* DuckDB forgets the type of what it finds to be NULL while planning. */
static enum kl_rc output(struct kl_dp *p, PgQuery__Node *n) {
    struct kl_buf *out = p->out, text;
    kl_buf_init(&text, KL_DP_MAX_TEXT);
    p->out = &text;
    enum kl_rc rc = kl_dp__arg_or_array(p, n);
    p->out = out;
    static const char *const makes_null[] = {"NULL AS ", "nullif(", "CASE "};
    bool null = false;
    for (size_t i = 0; text.len && i < KL_LEN(makes_null); i++) {
        null |= memmem(text.data, text.len, makes_null[i], strlen(makes_null[i])) != NULL;
    }
    struct kl_type t = rc == KL_OK && null ? kl_dp__infer(p, n) : KL_TYPE(NULL);
    bool cast = kl_type_is_number(t.id) || t.id == KL_T_TEXT || t.id == KL_T_BOOLEAN;
    kl_dp__puts(p, cast ? "CAST(" : "");
    kl_buf_slice(out, kl_buf_view(&text));
    out->failed |= text.failed;
    kl_buf_deinit(&text);
    if (cast) {
        kl_dp__close_cast(p, t);
    }
    return rc;
}

static enum kl_rc target(struct kl_dp *p, PgQuery__ResTarget *t, bool wide, bool untyped) {
    if (t->n_indirection) {
        return kl_dp__refuse(p, t->location, "this output column");
    }
    const PgQuery__Node *v = t->val;
    if (v && kl_pg__is_star(v, NULL)) {
        KL_TRY(kl_dp__column_ref(p, v->column_ref));
        if (!wide) {
            exclude_system(p, v->column_ref);
        }
        return KL_OK;
    }
    bool bare_null = v && v->node_case == PG_QUERY__NODE__NODE_A_CONST && v->a_const->isnull;
    struct kl_type shown = p->views > 0 && !p->scope->outer ? kl_dp__infer(p, v) : KL_TYPE(NULL);
    if (shown.id != KL_T_NULL && kl_pg_is_reg(shown)) { /* a view has the name of a regclass, as a result does */
        KL_TRY(kl_dp__text(p, t->val));
    } else if (bare_null) {
        kl_dp__puts(p, untyped ? "NULL" : "CAST(NULL AS VARCHAR)"); /* unknown becomes text at last */
    } else {
        KL_TRY(output(p, t->val));
    }
    kl_dp__puts(p, " AS ");
    kl_dp__ident(p, kl_dp__output_name(p, t));
    return KL_OK;
}

static enum kl_rc targets(struct kl_dp *p, PgQuery__SelectStmt *s) {
    bool is_result = !p->scope->outer && p->views == 0 && p->ctx->session->connection;
    p->no_columns |= s->n_target_list == 0 && is_result;
    if (s->n_target_list == 0 && !is_result && !p->scope->exists && !(p->scope->outer && p->scope->outer->in_from)) {
        return kl_dp__refuse(p, -1, "SELECT without output columns");
    }
    kl_dp__puts(p, s->n_target_list ? "" : "NULL");
    bool wide = kl_dp__star_is_wide(p, s);
    p->scope->outputs = KL_ARENA_ARRAY(p->arena, struct kl_dp_count, s->n_target_list + 1);
    if (!p->scope->outputs) {
        return kl_dp__nomem(p);
    }
    for (size_t i = 0; i < s->n_target_list; i++) {
        kl_dp__puts(p, i ? ", " : "");
        if (s->target_list[i]->node_case != PG_QUERY__NODE__NODE_RES_TARGET) {
            return kl_dp__refuse(p, -1, "this output column");
        }
        struct kl_dp_count before = p->count;
        KL_TRY(target(p, s->target_list[i]->res_target, wide, kl_dp__is_untyped(p, s, i)));
        KL_TRY(kl_dp__count_output(p, i, before));
    }
    return p->scope->numbered ? kl_dp__row_number(p, s) : KL_OK;
}

static enum kl_rc distinct(struct kl_dp *p, PgQuery__SelectStmt *s) {
    if (s->n_distinct_clause == 0) {
        return KL_OK;
    }
    /* Plain DISTINCT is a list of one empty node. */
    PgQuery__Node *first = s->distinct_clause[0];
    if (!first || first->node_case == PG_QUERY__NODE__NODE__NOT_SET) {
        kl_dp__puts(p, "DISTINCT ");
        return KL_OK;
    }
    kl_dp__puts(p, "DISTINCT ON (");
    for (size_t i = 0; i < s->n_distinct_clause; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(kl_dp__sort_key(p, s->distinct_clause[i]));
    }
    kl_dp__puts(p, ") ");
    return KL_OK;
}

static enum kl_rc check_values(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    for (size_t i = 0; i < s->n_values_lists; i++) {
        if (s->values_lists[i]->node_case != PG_QUERY__NODE__NODE_LIST) {
            return kl_dp__refuse(p, -1, "this VALUES list");
        }
        if (s->values_lists[i]->list->n_items != s->values_lists[0]->list->n_items) {
            return kl_fail(p->err, KL_E_INVALID_SQL, "VALUES lists must all be the same length");
        }
    }
    return KL_OK;
}

/* NULLs and texts of open type are what the other rows have. */
static enum kl_rc value(struct kl_dp *p, PgQuery__Node *n, struct kl_type t) {
    const char *text = kl_pg__text_const(n);
    kl_dp__expect(p, n, t);
    bool other = t.id != KL_T_NULL && !kl_type_is_text(t.id);
    bool open = kl_pg__is_null(n) ? t.id != KL_T_NULL : other && kl_dp__open_param(p, n);
    return other && text                  ? kl_dp__literal(p, t, text, kl_pg__location(n))
           : open || kl_dp__is_cramped(t) ? kl_dp__as(p, n, t)
                                          : kl_dp__expr(p, n);
}

static enum kl_rc values_lists(struct kl_dp *p, PgQuery__SelectStmt *s) {
    KL_TRY(check_values(p, s));
    const struct kl_dp_cols *cols = kl_dp__cols_of_values(p, s);
    if (!cols) {
        return kl_dp__nomem(p);
    }
    kl_dp__puts(p, "SELECT * FROM (VALUES ");
    for (size_t i = 0; i < s->n_values_lists; i++) {
        kl_dp__puts(p, i ? ", (" : "(");
        for (size_t c = 0; c < cols->n; c++) {
            kl_dp__puts(p, c ? ", " : "");
            KL_TRY(value(p, s->values_lists[i]->list->items[c], cols->cols[c].type));
        }
        kl_dp__puts(p, ")");
    }
    kl_dp__puts(p, ") AS \"*VALUES*\"(");
    for (size_t c = 0; c < cols->n; c++) {
        kl_dp__puts(p, c ? ", " : "");
        kl_dp__ident(p, cols->cols[c].name);
    }
    kl_dp__puts(p, ")");
    p->told = cols;
    p->scope->extent.width = cols->n;
    return kl_dp__grow(p, cols->n, KL_DP_COLUMN_SIZE);
}

/* SELECT .. FROM .. WHERE .. GROUP BY .. HAVING .. WINDOW */
static enum kl_rc select_core(struct kl_dp *p, PgQuery__SelectStmt *s, bool want) {
    const struct kl_dp_cols *cols = NULL;
    struct kl_buf *out = p->out, from;
    kl_buf_init(&from, KL_DP_MAX_TEXT);
    p->out = &from;
    p->scope->in_from = true;
    enum kl_rc rc = kl_dp__from(p, s->from_clause, s->n_from_clause);
    p->scope->in_from = false;
    p->out = out;
    struct kl_dp_count before = p->count;
    if (rc == KL_OK) {
        kl_dp__puts(p, "SELECT ");
        rc = distinct(p, s);
    }
    if (rc == KL_OK) {
        rc = targets(p, s);
    }
    uint64_t outputs_size = kl_dp__count_since(p, before).size;
    if (rc == KL_OK) {
        cols =
            want || p->reads_encrypted || (p->reads_catalog && !p->scope->outer) ? kl_dp__cols_of_targets(p, s) : NULL;
        if (!p->scope->outer) {
            kl_dp__flags_of_targets(p, s);
        }
    }
    kl_buf_slice(out, kl_buf_view(&from));
    out->failed |= from.failed;
    kl_buf_deinit(&from);
    KL_TRY(rc);
    KL_TRY(kl_dp__check_keys(p, s, cols));
    KL_TRY(kl_dp__push_down(p, s->where_clause));
    KL_TRY(kl_dp__push_hybrid(p, s));
    if (s->where_clause) {
        kl_dp__puts(p, " WHERE ");
        KL_TRY(kl_dp__rows_condition(p, s->where_clause, "WHERE"));
    }
    p->scope->aggregates |= s->n_group_clause > 0 || s->having_clause;
    if (s->n_group_clause) {
        kl_dp__puts(p, " GROUP BY ");
        before = p->count;
        KL_TRY(kl_dp__group_items(p, s->group_clause, s->n_group_clause, false));
        KL_TRY(kl_dp__group_dependents(p, s));
        KL_TRY(kl_dp__count_grouping_sets(p, outputs_size + kl_dp__count_since(p, before).size));
    }
    if (s->having_clause) {
        kl_dp__puts(p, " HAVING ");
        before = p->count;
        KL_TRY(kl_dp__condition(p, s->having_clause, "HAVING"));
        KL_TRY(kl_dp__count_condition(p, before));
    }
    before = p->count;
    KL_TRY(kl_dp__window_clause(p, s));
    p->scope->window_size = kl_dp__count_since(p, before).size;
    p->told = cols;
    return KL_OK;
}

/* The position of the first output. */
static int first_output(const PgQuery__SelectStmt *s) {
    while (s->larg) {
        s = s->larg;
    }
    const PgQuery__Node *n = s->n_target_list ? s->target_list[0]->res_target->val : NULL;
    if (s->n_values_lists > 0 && s->values_lists[0]->list->n_items > 0) {
        n = s->values_lists[0]->list->items[0];
    }
    return n ? kl_dp__pos(kl_pg__leftmost(n)) : 0;
}

/* What reads itself has the columns of its first part, in its second one too. */
static struct kl_dp_cte *recursive_query(const struct kl_dp *p, const PgQuery__SelectStmt *s) {
    struct kl_dp_cte *c = p->ctes;
    while (c && c->def->ctequery->select_stmt != s) {
        c = c->next;
    }
    return c;
}

/* The sides stand at left and right of the text, and an operator between them. */
static enum kl_rc widen_sides(struct kl_dp *p, size_t left, size_t op, size_t right, const struct kl_dp_cols *met) {
    struct kl_slice text = kl_arena_dup(p->arena, kl_slice_from(kl_buf_view(p->out), left));
    if (!text.ptr) {
        return kl_dp__nomem(p);
    }
    p->out->len = left;
    kl_dp__widened(p, kl_slice(text.ptr, op - left), met);
    kl_buf_slice(p->out, kl_slice(text.ptr + (op - left), right - op));
    kl_dp__widened(p, kl_slice_from(text, right - left), met);
    return KL_OK;
}

static bool is_same_union(const PgQuery__SelectStmt *s, const PgQuery__SelectStmt *top) {
    return s && s->op == PG_QUERY__SET_OPERATION__SETOP_UNION && s->all == top->all && s->n_sort_clause == 0 &&
           !s->limit_count && !s->limit_offset && !s->with_clause;
}

/* Of n operands and the n - 1 unions between them; takes from both lists. */
static PgQuery__SelectStmt *balanced(PgQuery__SelectStmt ***operands, PgQuery__SelectStmt ***unions, size_t n) {
    if (n == 1) {
        return *(*operands)++;
    }
    PgQuery__SelectStmt *s = *(*unions)++;
    s->larg = balanced(operands, unions, n - n / 2);
    s->rarg = balanced(operands, unions, n / 2);
    return s;
}

/* a UNION b UNION c … leans to the left, as deep as it is long. What stands to the left of the last one becomes a tree
 * of little depth with the same queries in the same order. */
static enum kl_rc balance_unions(struct kl_dp *p, PgQuery__SelectStmt *top) {
    size_t n = 1;
    for (const PgQuery__SelectStmt *s = top->larg; is_same_union(s, top); s = s->larg) {
        n++;
    }
    if (n < KL_DP_LONG_CHAIN || !is_same_union(top->larg, top)) {
        return KL_OK;
    }
    PgQuery__SelectStmt **operands = KL_ARENA_ARRAY(p->arena, PgQuery__SelectStmt *, n);
    PgQuery__SelectStmt **unions = KL_ARENA_ARRAY(p->arena, PgQuery__SelectStmt *, n);
    if (!operands || !unions) {
        return kl_dp__nomem(p);
    }
    PgQuery__SelectStmt *s = top->larg;
    for (size_t i = n - 1; i > 0; i--, s = s->larg) {
        unions[i - 1] = s;
        operands[i] = s->rarg;
    }
    operands[0] = s;
    top->larg = balanced(&operands, &unions, n);
    return KL_OK;
}

static enum kl_rc set_operation(struct kl_dp *p, PgQuery__SelectStmt *s, bool want) {
    const char *op = s->op == PG_QUERY__SET_OPERATION__SETOP_UNION       ? " UNION "
                     : s->op == PG_QUERY__SET_OPERATION__SETOP_INTERSECT ? " INTERSECT "
                     : s->op == PG_QUERY__SET_OPERATION__SETOP_EXCEPT    ? " EXCEPT "
                                                                         : NULL;
    if (!op || !s->larg || !s->rarg) {
        return kl_dp__refuse(p, -1, "this set operation");
    }
    KL_TRY(s->op == PG_QUERY__SET_OPERATION__SETOP_UNION ? balance_unions(p, s) : KL_OK);
    struct kl_dp_cte *cte = recursive_query(p, s);
    p->scope->set = cte ? NULL : s;
    size_t left_at = p->out->len;
    p->want_cols = true;
    KL_TRY(kl_dp__operand(p, s->larg));
    const struct kl_dp_cols *left = p->told;
    struct kl_dp_extent left_extent = p->extent;
    size_t op_at = p->out->len;
    unsigned asked = cte ? cte->asked : 0;
    if (cte) {
        cte->cols = kl_dp__cols_renamed(p, left, cte->def->aliascolnames, cte->def->n_aliascolnames);
        cte->extent = left_extent;
    }
    kl_dp__puts(p, op);
    kl_dp__puts(p, s->all ? "ALL " : "");
    size_t right_at = p->out->len;
    p->want_cols = true;
    KL_TRY(kl_dp__operand(p, s->rarg));
    const struct kl_dp_cols *right = p->told;
    p->scope->extent = kl_dp__extents_met(left_extent, p->extent);
    kl_dp__expect_outputs(p, s->larg, right);
    kl_dp__expect_outputs(p, s->rarg, left);
    bool counted = kl_dp__is_counted(left) && kl_dp__is_counted(right);
    if (counted && left->n != right->n) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, first_output(s->rarg), "each%squery must have the same number of columns", op);
    }
    bool self = cte && cte->asked > asked;
    const struct kl_dp_cols *met = self ? left : kl_dp__cols_met(p, left, right);
    KL_TRY(kl_dp__check_keys(p, s, met));
    p->told = want ? met : NULL;
    return counted && !self && !p->out->failed && kl_dp__any_cramped(met)
               ? widen_sides(p, left_at, op_at, right_at, met)
               : KL_OK;
}

/* ---- WITH ---- */

static struct kl_dp_cte *new_cte(struct kl_dp *p, PgQuery__CommonTableExpr *c) {
    struct kl_dp_cte *cte = KL_ARENA_NEW(p->arena, struct kl_dp_cte);
    if (cte) {
        *cte = (struct kl_dp_cte){.name = c->ctename, .def = c, .number = p->n_ctes++};
    }
    return cte;
}

static void push_cte(struct kl_dp *p, struct kl_dp_cte *cte) {
    cte->next = p->ctes;
    p->ctes = cte;
}

#define CTE_KEYWORD "MATERIALIZED "

/* After WITH RECURSIVE, DuckDB takes any UNION for one that reads itself, whose second part has the
 * types of the first. */
static enum kl_rc cte_query(struct kl_dp *p, PgQuery__CommonTableExpr *c, struct kl_dp_cte *cte) {
    struct kl_buf *out = p->out, text;
    const struct kl_dp_cols *cols = NULL;
    unsigned asked = cte->asked;
    kl_buf_init(&text, KL_DP_MAX_TEXT);
    p->out = &text;
    struct kl_dp_count before = p->count;
    uint64_t visits = p->visits;
    enum kl_rc rc = kl_dp__described(p, c->ctequery, &cols);
    p->out = out;
    cte->self = cte->asked > asked;
    bool hide = rc == KL_OK && !cte->self && c->ctequery->select_stmt->op > PG_QUERY__SET_OPERATION__SETOP_NONE;
    kl_dp__puts(p, hide ? "(SELECT * FROM " : "");
    kl_buf_slice(out, kl_buf_view(&text));
    kl_dp__puts(p, hide ? ")" : "");
    out->failed |= text.failed;
    kl_buf_deinit(&text);
    KL_TRY(rc);
    cte->cols = kl_dp__cols_renamed(p, cols, c->aliascolnames, c->n_aliascolnames);
    cte->extent = p->extent;
    cte->visits = p->visits - visits;
    cte->size = kl_dp__count_since(p, before).size;
    return kl_dp__grow(p, 1, cte->size); /* DuckDB keeps the query twice */
}

/* DuckDB fails where a subquery reads a common table expression that looks outside, as it does itself. So such a one
 * stands where it is read, and a stub in its place. */
static enum kl_rc set_apart(struct kl_dp *p, struct kl_dp_cte *cte, size_t start, size_t query) {
    cte->text = kl_arena_dup(p->arena, kl_slice_from(kl_buf_view(p->out), query));
    p->out->len = start;
    kl_buf_printf(p->out, "\"kl_cte_%u\" AS (SELECT 1)", cte->number);
    return cte->text.ptr ? KL_OK : kl_dp__nomem(p);
}

static enum kl_rc print_cte(struct kl_dp *p, PgQuery__CommonTableExpr *c, struct kl_dp_cte *cte) {
    if (c->search_clause || c->cycle_clause) {
        return kl_dp__refuse(p, c->location, "SEARCH or CYCLE");
    }
    size_t start = p->out->len;
    unsigned reach = p->reach;
    p->reach = UINT_MAX;
    cte->begun = true;
    kl_buf_printf(p->out, "\"kl_cte_%u\"", cte->number);
    for (size_t i = 0; i < c->n_aliascolnames; i++) {
        kl_dp__puts(p, i ? ", " : "(");
        kl_dp__ident(p, kl_pg__string(c->aliascolnames[i]));
    }
    kl_dp__puts(p, c->n_aliascolnames ? ") AS " : " AS ");
    bool always = c->ctematerialized == PG_QUERY__CTEMATERIALIZE__CTEMaterializeAlways;
    cte->keyword_at = p->out->len;
    kl_buf_printf(p->out, "%*s", (int)strlen(CTE_KEYWORD), always ? CTE_KEYWORD : "");
    size_t query = p->out->len;
    KL_TRY(cte_query(p, c, cte));
    cte->reach = p->reach;
    p->reach = KL_MIN(p->reach, reach);
    return cte->reach < p->scope->level && !cte->self ? set_apart(p, cte, start, query) : KL_OK;
}

/* ret_ctes: those of this clause, by position; for mark_ctes. */
static enum kl_rc with_clause(struct kl_dp *p, PgQuery__WithClause *w, struct kl_dp_cte ***ret_ctes) {
    KL_TRY(kl_dp__grow(p, w->n_ctes * w->n_ctes, KL_DP_COLUMN_SIZE)); /* DuckDB gives each item a copy of the list */
    struct kl_dp_cte **ctes = KL_ARENA_ARRAY(p->arena, struct kl_dp_cte *, w->n_ctes);
    kl_dp__puts(p, w->recursive ? "WITH RECURSIVE " : "WITH ");
    for (size_t i = 0; i < w->n_ctes; i++) {
        if (w->ctes[i]->node_case != PG_QUERY__NODE__NODE_COMMON_TABLE_EXPR) {
            return kl_dp__refuse(p, w->location, "this form of WITH");
        }
        if (!ctes || !(ctes[i] = new_cte(p, w->ctes[i]->common_table_expr))) {
            return kl_dp__nomem(p);
        }
        if (w->recursive) { /* all of them see each other */
            push_cte(p, ctes[i]);
        }
    }
    for (size_t i = 0; i < w->n_ctes; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(print_cte(p, w->ctes[i]->common_table_expr, ctes[i]));
        if (!w->recursive) {
            push_cte(p, ctes[i]);
        }
    }
    kl_dp__puts(p, " ");
    *ret_ctes = ctes;
    return KL_OK;
}

/* PostgreSQL inlines what is read once and computes once what is read more often. DuckDB would
 * inline the latter too, which reads tables again and, in a chain of them, doubles the plan at each
 * link. It also loses the rows of a recursion that it inlines into nested subqueries. Its NOT MATERIALIZED is only a
 * hint. */
static void mark_ctes(struct kl_dp *p, struct kl_dp_cte *const *ctes, size_t n) {
    for (size_t i = 0; i < n; i++) {
        unsigned readers = ctes[i]->refs - ctes[i]->self;
        bool looks_outside = ctes[i]->reach < p->scope->level;
        if (readers > 1 && !looks_outside && !p->out->failed) {
            memcpy(p->out->data + ctes[i]->keyword_at, CTE_KEYWORD, strlen(CTE_KEYWORD));
        }
    }
}

/* ---- statements ---- */

static enum kl_rc select_in_scope(struct kl_dp *p, PgQuery__SelectStmt *s) {
    if (s->into_clause) {
        return kl_dp__refuse(p, -1, "SELECT INTO");
    }
    KL_TRY(kl_sql__check_locking(s, p->err));
    p->plan->uses |= s->n_locking_clause > 0 ? KL_USES_LOCKS : 0;
    struct kl_dp_cte **ctes = NULL;
    bool want = p->want_cols;
    p->want_cols = false;
    bool plain = s->op <= PG_QUERY__SET_OPERATION__SETOP_NONE && s->n_values_lists == 0;
    p->scope->select = plain ? s : NULL;
    if (s->with_clause) {
        KL_TRY(with_clause(p, s->with_clause, &ctes));
    }
    bool numbered = kl_dp__is_numbered(p, s);
    if (numbered) {
        KL_TRY(kl_dp__numbered_start(p, s));
    }
    if (s->n_values_lists) {
        KL_TRY(values_lists(p, s));
    } else if (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE) {
        KL_TRY(set_operation(p, s, want));
    } else {
        KL_TRY(select_core(p, s, want));
    }
    const struct kl_dp_cols *told = p->told;
    if (numbered) {
        KL_TRY(kl_dp__numbered_end(p, s));
    } else {
        KL_TRY(kl_dp__order_by(p, s->sort_clause, s->n_sort_clause, true));
        KL_TRY(kl_dp__limit(p, s));
    }
    kl_dp__hide_origins(p, s, (struct kl_dp_cols *)told); /* made for this query */
    p->told = told;
    mark_ctes(p, ctes, ctes ? s->with_clause->n_ctes : 0);
    return kl_dp__grow(p, p->scope->window_uses, p->scope->window_size);
}

/* What the printer knows of the statement's columns. */
static enum kl_rc keep_columns(struct kl_dp *p, struct kl_plan_duck *duck) {
    size_t n = (p->narrow || p->reads_catalog) && p->told ? p->told->n : 0;
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->arena, struct kl_sink_col, n + 1);
    if (!cols) {
        return kl_dp__nomem(p);
    }
    for (size_t i = 0; i < n; i++) {
        cols[i].type = p->told->cols[i].type;
        KL_TRY(kl_sql__plan_dup(p->plan, kl_pg__slice(p->told->cols[i].name), &cols[i].name, p->err));
    }
    duck->known = cols;
    duck->n_known = n;
    duck->known_in_order = kl_dp__is_counted(p->told);
    return KL_OK;
}

static enum kl_rc finish(struct kl_dp *p, struct kl_buf *text, struct kl_plan *plan) {
    struct kl_plan_duck *duck = KL_ARENA_NEW(&plan->arena, struct kl_plan_duck);
    if (!duck) {
        return kl_dp__nomem(p);
    }
    duck->sql = kl_arena_dup(&plan->arena, kl_buf_view(text));
    duck->scans = KL_ARENA_ARRAY(&plan->arena, struct kl_plan_scan, p->n_scans + 1);
    if (!duck->sql.ptr || !duck->scans) {
        return kl_dp__nomem(p);
    }
    memcpy(duck->scans, p->scans, p->n_scans * sizeof(*duck->scans));
    duck->n_scans = p->n_scans;
    duck->depth = p->deepest;
    duck->n_relations = p->count.relations;
    if (p->n_files > 0) {
        struct kl_plan_file *files = KL_ARENA_ARRAY(&plan->arena, struct kl_plan_file, p->n_files);
        if (!files) {
            return kl_dp__nomem(p);
        }
        memcpy(files, p->files, p->n_files * sizeof(*files));
        duck->files = files;
        duck->n_files = p->n_files;
    }
    KL_TRY(keep_columns(p, duck));
    duck->reads_catalog = p->reads_catalog;
    duck->no_columns = p->no_columns;
    duck->flags = p->flags;
    duck->n_flags = p->n_flags;
    duck->limit = p->limit;
    duck->offset = p->offset;
    for (size_t i = 0; i < p->n_scans; i++) {
        kl_table_ref(p->scans[i].table);
    }
    plan->kind = KL_PLAN_DUCK;
    plan->duck = duck;
    return KL_OK;
}

enum kl_rc kl_sql__duck_print(const struct kl_sql_ctx *ctx, PgQuery__SelectStmt *stmt, const struct kl_query_input *in,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_buf text;
    size_t infer_budget = KL_DP_INFER_BYTES;
    struct kl_dp_link *links = NULL;
    kl_buf_init(&text, KL_DP_MAX_TEXT);
    struct kl_dp p = {
        .infer_budget = &infer_budget,
        .links = &links,
        .ctx = ctx,
        .plan = plan,
        .param_types = in->types,
        .n_params = in->n_types,
        .plain = in->plain,
        .declared = in->declared,
        .narrow = in->narrow,
        .inferred = in->inferred,
        .want_cols = in->narrow,
        .arena = &plan->arena,
        .err = err,
        .out = &text,
        .reach = UINT_MAX,
        .print_select = select_in_scope,
        .print_node = kl_dp__node,
    };
    enum kl_rc rc = kl_dp__select(&p, stmt);
    if (rc == KL_OK) {
        rc = kl_dp__push_through(&p);
    }
    if (rc == KL_OK) {
        rc = finish(&p, &text, plan);
    }
    if (rc == KL_OK) {
        plan->duck->limited = stmt->limit_count && !kl_pg__is_null(stmt->limit_count);
    }
    kl_buf_deinit(&text);
    return rc;
}
