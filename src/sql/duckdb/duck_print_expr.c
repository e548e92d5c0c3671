/* Expressions: which printer a node has, and the kinds that are neither operators, calls nor constants. */
#include "sql/bind/binder.h"
#include "sql/duckdb/duck_print_internal.h"
#include "sql/expr/node.h"
#include "sql/func/jsonb_key.h"

#include <stdio.h>

/* ---- columns ---- */

enum kl_rc kl_dp__column_ref(struct kl_dp *p, PgQuery__ColumnRef *c) {
    bool star = c->n_fields > 0 && c->fields[c->n_fields - 1]->node_case == PG_QUERY__NODE__NODE_A_STAR;
    const struct kl_dp_rel *rel = star ? NULL : kl_dp__row_of(p, c);
    if (rel) {
        return kl_dp__row(p, rel, c->location);
    }
    if (kl_dp__catalog_column(p, c)) {
        return KL_OK;
    }
    KL_TRY(kl_dp__find_column(p, c, &rel));
    KL_TRY(kl_dp__count_column(p, c));
    if (rel) {
        kl_dp__rel_name(p, rel);
        kl_dp__puts(p, ".");
    }
    if (star) {
        kl_dp__puts(p, "*");
    } else {
        kl_dp__ident(p, kl_pg__string(c->fields[c->n_fields - 1]));
    }
    return KL_OK;
}

static bool is_and(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR && n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR;
}

/* One side of an OR whose value counts. DuckDB makes a IS NOT DISTINCT FROM b of a = b OR (a IS NULL AND b IS NULL),
 * which is false where that is NULL. It does not see a test inside CASE. */
static enum kl_rc all_null(struct kl_dp *p, PgQuery__BoolExpr *b) {
    for (size_t i = 0; i < b->n_args; i++) {
        bool test = b->args[i]->node_case == PG_QUERY__NODE__NODE_NULL_TEST;
        KL_TRY(kl_dp__print(p, "%s%s%e%s", i ? " AND " : "(", test ? "CASE WHEN " : "", b->args[i],
            test ? " THEN TRUE ELSE FALSE END" : ""));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

static enum kl_rc bool_expr(struct kl_dp *p, PgQuery__BoolExpr *b) {
    bool negation = b->boolop == PG_QUERY__BOOL_EXPR_TYPE__NOT_EXPR;
    const char *word = b->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR ? " AND " : " OR ";
    bool value = b->boolop == PG_QUERY__BOOL_EXPR_TYPE__OR_EXPR && !kl_dp__is_asked(p, b);
    kl_dp__puts(p, negation ? "(NOT " : "(");
    for (size_t i = 0; i < b->n_args; i++) {
        kl_dp__puts(p, i ? word : "");
        KL_TRY(value && is_and(b->args[i]) ? all_null(p, b->args[i]->bool_expr) : kl_dp__expr(p, b->args[i]));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

static enum kl_rc suffix(struct kl_dp *p, PgQuery__Node *arg, const char *text) {
    return kl_dp__print(p, "(%e %s)", arg, text);
}

static enum kl_rc boolean_test(struct kl_dp *p, PgQuery__BooleanTest *t) {
    switch (t->booltesttype) {
    case PG_QUERY__BOOL_TEST_TYPE__IS_TRUE:
        return suffix(p, t->arg, "IS NOT DISTINCT FROM TRUE");
    case PG_QUERY__BOOL_TEST_TYPE__IS_NOT_TRUE:
        return suffix(p, t->arg, "IS DISTINCT FROM TRUE");
    case PG_QUERY__BOOL_TEST_TYPE__IS_FALSE:
        return suffix(p, t->arg, "IS NOT DISTINCT FROM FALSE");
    case PG_QUERY__BOOL_TEST_TYPE__IS_NOT_FALSE:
        return suffix(p, t->arg, "IS DISTINCT FROM FALSE");
    case PG_QUERY__BOOL_TEST_TYPE__IS_UNKNOWN:
        return suffix(p, t->arg, "IS NULL");
    case PG_QUERY__BOOL_TEST_TYPE__IS_NOT_UNKNOWN:
        return suffix(p, t->arg, "IS NOT NULL");
    default:
        return kl_dp__refuse(p, t->location, "this form of IS test");
    }
}

/* Where decimals of several types meet, DuckDB may drop digits to make room for others. */
static enum kl_rc as_decimal(struct kl_dp *p, PgQuery__Node *n, struct kl_type t) {
    return t.id == KL_T_DECIMAL ? kl_dp__as(p, n, t) : kl_dp__expr(p, n);
}

/* Prints CASE with results of type t. A jsonb operand is compared separately in each WHEN. */
static enum kl_rc case_plain(struct kl_dp *p, PgQuery__CaseExpr *c, struct kl_type t) {
    struct kl_type arg_type = kl_dp__infer(p, c->arg);
    KL_TRY(kl_type_check_comparable(arg_type, p->err));
    bool is_jsonb = kl_compares_as_jsonb(arg_type, KL_TYPE(NULL));
    kl_dp__puts(p, "CASE");
    if (c->arg && !is_jsonb) {
        kl_dp__puts(p, " ");
        KL_TRY(kl_dp__repeated(p, c->arg, c->n_args));
    }
    for (size_t i = 0; i < c->n_args; i++) {
        PgQuery__CaseWhen *w = c->args[i]->case_when;
        bool widens = kl_dp__needs_double(p, w->expr, arg_type);
        kl_dp__puts(p, " WHEN ");
        KL_TRY(is_jsonb ? kl_dp__binary(p, c->arg, "=", w->expr)
                        : kl_dp__print(p, widens ? "CAST(%e AS DOUBLE)" : "%e", w->expr));
        kl_dp__puts(p, " THEN ");
        KL_TRY(as_decimal(p, w->result, t));
    }
    if (c->defresult) {
        kl_dp__puts(p, " ELSE ");
        KL_TRY(as_decimal(p, c->defresult, t));
    }
    kl_dp__puts(p, " END");
    return KL_OK;
}

static enum kl_rc wrapped_list(struct kl_dp *p, const char *open, PgQuery__Node **items, size_t n, const char *close) {
    kl_dp__puts(p, open);
    KL_TRY(kl_dp__list(p, items, n));
    kl_dp__puts(p, close);
    return KL_OK;
}

/* The type of a row contains the types of its fields, so their weight counts. */
static enum kl_rc row_expr(struct kl_dp *p, PgQuery__RowExpr *r) {
    struct kl_dp_count before = p->count;
    KL_TRY(wrapped_list(p, "row(", r->args, r->n_args, ")"));
    return kl_dp__grow(p, kl_dp__count_since(p, before).weight, KL_DP_COLUMN_SIZE);
}

static uint8_t value_function_uses(const PgQuery__SQLValueFunction *f) {
    switch (f->op) {
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_ROLE:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_USER:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER:
        return KL_USES_SESSION;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_CATALOG:
        return 0;
    default:
        return KL_USES_CLOCK;
    }
}

/* Prints the current time as `type`, rounded to `digits` fractional digits unless that is negative. */
static void put_now(struct kl_dp *p, int digits, const char *type) {
    static const char *const scales[] = {"-6", "-5", "-4", "-3", "-2", "-1"};
    if (digits < 0 || digits >= (int)KL_LEN(scales)) {
        kl_dp__puts(p, "CAST(kl_now() AS ");
    } else {
        kl_dp__puts(p, "CAST(make_timestamp(CAST(round(CAST(epoch_us(kl_now()) AS DECIMAL(20,0)), ");
        kl_dp__puts(p, scales[digits]);
        kl_dp__puts(p, ") AS BIGINT)) AS ");
    }
    kl_dp__puts(p, type);
    kl_dp__puts(p, ")");
}

static enum kl_rc value_function(struct kl_dp *p, PgQuery__SQLValueFunction *f) {
    p->plan->uses |= value_function_uses(f);
    switch (f->op) {
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP:
        kl_dp__puts(p, "kl_now()");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP_N:
        put_now(p, f->typmod, "TIMESTAMPTZ");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_DATE:
        kl_dp__puts(p, "CAST(kl_now() AS DATE)");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME_N:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME_N:
        put_now(p, f->typmod, "TIME");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP_N:
        put_now(p, f->typmod, "TIMESTAMP");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_ROLE:
        kl_dp__puts(p, "kl_current_role()");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_USER:
        kl_dp__puts(p, "kl_current_user()");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER:
        kl_dp__puts(p, "kl_n_session_user_()");
        return KL_OK;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA:
        return kl_dp__call_current_schema(p, NULL, "current_schema");
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_CATALOG:
        kl_dp__catalog_value(p, "current_database");
        return KL_OK;
    default:
        return kl_dp__refuse(p, f->location, "this value function");
    }
}

static enum kl_rc indirection(struct kl_dp *p, PgQuery__AIndirection *a) {
    KL_TRY(kl_dp__print(p, "(%e)", a->arg));
    for (size_t i = 0; i < a->n_indirection; i++) {
        PgQuery__Node *n = a->indirection[i];
        if (n->node_case == PG_QUERY__NODE__NODE_STRING) {
            kl_dp__puts(p, ".");
            kl_dp__ident(p, n->string->sval);
            continue;
        }
        if (n->node_case != PG_QUERY__NODE__NODE_A_INDICES) {
            return kl_dp__refuse(p, -1, "this subscript");
        }
        const char *shift = i == 0 && kl_dp__first_subscript(p, a->arg) == 0 ? " + 1" : "";
        kl_dp__puts(p, "[");
        if (n->a_indices->lidx) {
            KL_TRY(kl_dp__print(p, "%e%s", n->a_indices->lidx, shift));
        }
        kl_dp__puts(p, n->a_indices->is_slice ? ":" : "");
        if (n->a_indices->uidx) {
            KL_TRY(kl_dp__print(p, "%e%s", n->a_indices->uidx, shift));
        }
        kl_dp__puts(p, "]");
    }
    return KL_OK;
}

/* A text beside an array is one of the same type. The array is printed once more for that. */
static enum kl_rc as_array(struct kl_dp *p, PgQuery__Node *text, PgQuery__Node *array) {
    kl_dp__puts(p, "cast_to_type(");
    KL_TRY(kl_dp__array_text(p, text, KL_TYPE(TEXT)));
    return kl_dp__print(p, ", %e)", array);
}

static enum kl_rc decimal_list(struct kl_dp *p, PgQuery__Node **items, size_t n, struct kl_type t) {
    bool array = n == 2 && kl_dp__is_array(items[0]) && kl_dp__is_open(p, items[1]) && !kl_pg__is_null(items[1]) &&
                 p->nullifs < KL_DP_MAX_DOUBLED;
    p->nullifs += array;
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(array && i == 1 ? as_array(p, items[i], items[0]) : as_decimal(p, items[i], t));
    }
    p->nullifs -= array;
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Where several decimals meet, the type is the native one. */
static enum kl_rc meeting(struct kl_dp *p, PgQuery__Node *n) {
    struct kl_type t = kl_dp__infer(p, n);
    bool cast = t.id == KL_T_DECIMAL || t.id == KL_T_DOUBLE;
    kl_dp__puts(p, cast ? "CAST(" : "");
    if (n->node_case == PG_QUERY__NODE__NODE_CASE_EXPR) {
        KL_TRY(case_plain(p, n->case_expr, t));
    } else if (n->node_case == PG_QUERY__NODE__NODE_COALESCE_EXPR) {
        kl_dp__puts(p, "coalesce(");
        KL_TRY(decimal_list(p, n->coalesce_expr->args, n->coalesce_expr->n_args, t));
    } else {
        if (t.id == KL_T_INTERVAL) { /* DuckDB compares their bytes */
            return kl_dp__refuse(p, n->min_max_expr->location, "GREATEST or LEAST of intervals in this query");
        }
        bool greatest = n->min_max_expr->op == PG_QUERY__MIN_MAX_OP__IS_GREATEST;
        KL_TRY(kl_dp__check_comparable(p, n->min_max_expr->args, n->min_max_expr->n_args));
        kl_dp__puts(p, greatest ? "greatest(" : "least(");
        KL_TRY(decimal_list(p, n->min_max_expr->args, n->min_max_expr->n_args, t));
    }
    if (cast) {
        kl_dp__close_cast(p, t);
    }
    return KL_OK;
}

enum kl_rc kl_dp__node(struct kl_dp *p, PgQuery__Node *n) {
    const struct kl_enum_scope enums = kl_dp__enum_scope(p);
    KL_TRY(kl_sql__rewrite_enums(&enums, (const PgQuery__Node **)&n, p->err));
    if (p->inferred) {
        kl_dp__infer_params(p, n);
    }
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_CONST:
        return kl_dp__const(p, n->a_const);
    case PG_QUERY__NODE__NODE_PARAM_REF:
        return kl_dp__param(p, n->param_ref);
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        return kl_pg__is_star(n, NULL) ? kl_dp__row(p, kl_dp__row_of(p, n->column_ref), n->column_ref->location)
                                       : kl_dp__column_ref(p, n->column_ref);
    case PG_QUERY__NODE__NODE_A_EXPR:
        return kl_dp__a_expr(p, n->a_expr);
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        return bool_expr(p, n->bool_expr);
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return suffix(p, n->null_test->arg,
            n->null_test->nulltesttype == PG_QUERY__NULL_TEST_TYPE__IS_NULL ? "IS NULL" : "IS NOT NULL");
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return boolean_test(p, n->boolean_test);
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        return kl_dp__func(p, n->func_call);
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return kl_dp__cast(p, n->type_cast);
    case PG_QUERY__NODE__NODE_CASE_EXPR:
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        return meeting(p, n);
    case PG_QUERY__NODE__NODE_SUB_LINK:
        return kl_dp__sub_link(p, n->sub_link);
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        return wrapped_list(p, "[", n->a_array_expr->elements, n->a_array_expr->n_elements, "]");
    case PG_QUERY__NODE__NODE_ROW_EXPR:
        return row_expr(p, n->row_expr);
    case PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION:
        return value_function(p, n->sqlvalue_function);
    case PG_QUERY__NODE__NODE_A_INDIRECTION:
        return indirection(p, n->a_indirection);
    case PG_QUERY__NODE__NODE_GROUPING_FUNC:
        return wrapped_list(p, "grouping(", n->grouping_func->args, n->grouping_func->n_args, ")");
    case PG_QUERY__NODE__NODE_COLLATE_CLAUSE:
        return kl_sql__is_byte_order(n->collate_clause)
                   ? kl_dp__expr(p, n->collate_clause->arg)
                   : kl_dp__refuse(p, n->collate_clause->location, "this form of COLLATE");
    case PG_QUERY__NODE__NODE_NAMED_ARG_EXPR:
        return kl_dp__refuse(p, n->named_arg_expr->location, "a named argument");
    case PG_QUERY__NODE__NODE_SET_TO_DEFAULT:
        return kl_dp__refuse(p, -1, "DEFAULT in this context");
    case PG_QUERY__NODE__NODE_XML_EXPR:
    case PG_QUERY__NODE__NODE_XML_SERIALIZE:
        return kl_dp__refuse(p, kl_pg__location(n), "XML");
    default:
        return kl_dp__refuse(p, kl_pg__location(n), "this expression");
    }
}
