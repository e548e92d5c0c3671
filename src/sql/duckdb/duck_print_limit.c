/* LIMIT and OFFSET.
 *
 * DuckDB takes numbers alone where a subquery looks outside itself. There a count that is a parameter, a column or
 * computed becomes a condition on the numbers of the rows:
 *
 *   SELECT * EXCLUDE (n) FROM (SELECT .., row_number() OVER (ORDER BY ..) AS n ..) WHERE n <= .. ORDER BY n */
#include "sql/duckdb/duck_print_internal.h"

#define NUMBER "\"kl_number\""

/* An error when it is negative. */
static enum kl_rc checked(struct kl_dp *p, PgQuery__Node *n, bool is_limit) {
    kl_dp__expect(p, n, KL_TYPE(BIGINT));
    return kl_dp__print(p, "kl_limit(CAST(%e AS BIGINT), %s)", n, is_limit ? "TRUE" : "FALSE");
}

/* A number stays one: below a lateral join it has to. The whole statement's counts are checked when
 * it is bound, others as they are met. */
static enum kl_rc row_count(struct kl_dp *p, PgQuery__Node *n, bool is_limit) {
    if (kl_pg__is_integer(n)) {
        int count = n->a_const->ival ? n->a_const->ival->ival : 0;
        kl_buf_i64(p->out, count);
        if (count >= 0) {
            return KL_OK;
        }
        enum kl_sqlstate state =
            is_limit ? KL_STATE_INVALID_ROW_COUNT_IN_LIMIT_CLAUSE : KL_STATE_INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE;
        return kl_fail_state_at(p->err, KL_E_EXEC, state, kl_dp__pos(n->a_const->location), "%s must not be negative",
            is_limit ? "LIMIT" : "OFFSET");
    }
    bool param = n->node_case == PG_QUERY__NODE__NODE_PARAM_REF;
    if (!p->plain && !p->scope->outer && !param) {
        return kl_dp__refuse(p, kl_pg__location(n), "a computed LIMIT or OFFSET in a parameterized plan");
    }
    if (param && !p->scope->outer) {
        *(is_limit ? &p->limit : &p->offset) = (unsigned)n->param_ref->number;
    }
    return checked(p, n, is_limit);
}

enum kl_rc kl_dp__limit(struct kl_dp *p, PgQuery__SelectStmt *s) {
    if (s->limit_option == PG_QUERY__LIMIT_OPTION__LIMIT_OPTION_WITH_TIES) {
        return kl_dp__refuse(p, -1, "WITH TIES");
    }
    PgQuery__Node *parts[] = {s->limit_count, s->limit_offset};
    static const char *const words[] = {" LIMIT ", " OFFSET "};
    for (int i = 0; i < 2; i++) {
        if (parts[i] && !kl_pg__is_null(parts[i])) {
            kl_dp__puts(p, words[i]);
            KL_TRY(row_count(p, parts[i], i == 0));
        }
    }
    return KL_OK;
}

/* ---- numbered rows ---- */

static bool is_computed(const PgQuery__Node *n) { return n && !kl_pg__is_null(n) && !kl_pg__is_integer(n); }

bool kl_dp__is_numbered(const struct kl_dp *p, const PgQuery__SelectStmt *s) {
    return (p->subqueries > 0 || p->laterals > 0) && (is_computed(s->limit_count) || is_computed(s->limit_offset));
}

enum kl_rc kl_dp__numbered_start(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    if (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE || s->n_values_lists || s->n_distinct_clause ||
        s->limit_option == PG_QUERY__LIMIT_OPTION__LIMIT_OPTION_WITH_TIES) {
        kl_dp__refuse(p, kl_pg__location(s->limit_count ? s->limit_count : s->limit_offset),
            "a non-constant LIMIT or OFFSET in a subquery with DISTINCT, VALUES, WITH TIES or a set operation");
        kl_err_hint(p->err, "Move the clause to an outer query: SELECT * FROM (...) AS q ORDER BY ... LIMIT n.");
        return KL_E_UNSUPPORTED;
    }
    p->scope->numbered = p->scope->windows = true;
    kl_dp__puts(p, "SELECT * EXCLUDE (" NUMBER ") FROM (");
    return KL_OK;
}

/* ORDER BY 1 and ORDER BY name mean outputs, which a window does not see. NULL: one of a star. */
static PgQuery__Node *sorted_by(const PgQuery__SelectStmt *s, PgQuery__Node *n) {
    bool place = kl_pg__is_integer(n);
    bool bare = n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields == 1;
    const char *name = bare ? kl_pg__string(n->column_ref->fields[0]) : NULL;
    int at = place && n->a_const->ival ? n->a_const->ival->ival : 0;
    for (size_t i = 0; i < s->n_target_list; i++) {
        const PgQuery__ResTarget *t = s->target_list[i]->res_target;
        const char *own = t->name && *t->name ? t->name : kl_sql__output_name(t->val);
        if (place && kl_pg__is_star(t->val, NULL)) {
            return NULL;
        }
        if (place ? at == (int)i + 1 : name && own && strcmp(own, name) == 0) {
            return t->val;
        }
    }
    return place ? NULL : n;
}

enum kl_rc kl_dp__row_number(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    size_t n = s->n_sort_clause;
    PgQuery__Node **items = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, n + 1);
    PgQuery__Node *nodes = KL_ARENA_ARRAY(p->arena, PgQuery__Node, n + 1);
    PgQuery__SortBy *sorts = KL_ARENA_ARRAY(p->arena, PgQuery__SortBy, n + 1);
    if (!items || !nodes || !sorts) {
        return kl_dp__nomem(p);
    }
    for (size_t i = 0; i < n; i++) {
        items[i] = &nodes[i];
        nodes[i] = *s->sort_clause[i];
        sorts[i] = *nodes[i].sort_by;
        nodes[i].sort_by = &sorts[i];
        sorts[i].node = sorted_by(s, sorts[i].node);
        if (!sorts[i].node) {
            return kl_dp__refuse(p, kl_pg__location(s->sort_clause[i]->sort_by->node),
                "combining SELECT *, an ORDER BY position and a non-constant LIMIT or OFFSET");
        }
    }
    kl_dp__puts(p, ", row_number() OVER (");
    KL_TRY(kl_dp__order_by(p, items, n, false));
    kl_dp__puts(p, ") AS " NUMBER);
    return KL_OK;
}

enum kl_rc kl_dp__numbered_end(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    struct kl_dp_scope *own = p->scope;
    p->scope = own->outer; /* the counts may not look at the rows that they count */
    enum kl_rc rc = KL_OK;
    kl_dp__puts(p, ") AS \"kl_numbered\" WHERE " NUMBER);
    if (s->limit_offset && !kl_pg__is_null(s->limit_offset)) {
        kl_dp__puts(p, " > coalesce(");
        rc = checked(p, s->limit_offset, false);
        kl_dp__puts(p, ", 0) AND " NUMBER " - coalesce(");
        rc = rc == KL_OK ? checked(p, s->limit_offset, false) : rc;
        kl_dp__puts(p, ", 0)");
    }
    kl_dp__puts(p, " <= coalesce(");
    if (rc == KL_OK && s->limit_count && !kl_pg__is_null(s->limit_count)) {
        rc = checked(p, s->limit_count, true);
        kl_dp__puts(p, ", ");
    }
    kl_dp__puts(p, "9223372036854775807) ORDER BY " NUMBER);
    p->scope = own;
    return rc;
}
