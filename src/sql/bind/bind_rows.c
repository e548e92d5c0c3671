/* Binds row comparisons such as (a, b) < (c, d) and (a, b) IN ((1, 2), (3, 4)), field by field. Nested rows are left to
 * DuckDB, because they are compared as a whole, with NULLs treated as ordinary values. */
#include "sql/bind/binder.h"
#include "sql/func/jsonb_key.h"

bool kl_sql__is_row(const PgQuery__Node *n) { return n && n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR; }

static enum kl_rc fields_of(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *row, struct kl_expr **ret, struct kl_err *err) {
    for (size_t i = 0; i < row->n_args; i++) {
        KL_TRY(bind(b, row->args[i], &ret[i], err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_rows(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *l, struct kl_slice op,
    const PgQuery__RowExpr *r, int location, struct kl_expr **ret, struct kl_err *err) {
    int at = kl_sql__at(b, location);
    size_t n = l->n_args;
    if (n != r->n_args || n == 0) {
        return kl_fail_at(err, KL_E_INVALID_SQL, at,
            n ? "unequal number of entries in row expressions" : "cannot compare rows of zero length");
    }
    struct kl_expr **fields = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, 2 * n);
    if (!fields) {
        return kl_sql__no_memory(err);
    }
    KL_TRY(fields_of(b, bind, l, fields, err));
    KL_TRY(fields_of(b, bind, r, fields + n, err));
    for (size_t i = 0; i < n && (kl_slice_eq_str(op, "=") || kl_slice_eq_str(op, "<>")); i++) {
        KL_TRY(kl_expr_jsonb_keys(&b->eb, &fields[i], &fields[n + i], 1, err));
    }
    return kl_expr_rows(&b->eb, op, fields, fields + n, n, at, ret, err);
}

enum kl_rc kl_sql__bind_rows_in(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *l, bool negate,
    PgQuery__Node *const *items, size_t n, int location, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **each = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, n);
    if (!each) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < n; i++) {
        if (!kl_sql__is_row(items[i])) {
            return kl_fail_at(
                err, KL_E_UNSUPPORTED, kl_sql__at(b, location), "comparing a row with a scalar value is not supported");
        }
        KL_TRY(kl_sql__bind_rows(
            b, bind, l, negate ? KL_S("<>") : KL_S("="), items[i]->row_expr, location, &each[i], err));
    }
    if (n == 1) {
        *ret = each[0];
        return KL_OK;
    }
    return kl_expr_logic(&b->eb, negate ? KL_EXPR_AND : KL_EXPR_OR, each, n, kl_sql__at(b, location), ret, err);
}
