/* Binds calls of aggregates. Each call becomes a node that reads an entry of ev->results, and identical calls share one
 * entry. */
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"
#include "sql/expr/catalog.h"
#include "sql/expr/key.h"
#include "sql/expr/record.h"
#include "sql/expr/seq.h"
#include "sql/func/signature.h"
#include "types/array.h"

#define GROUPING_ARGS_MAX 31

enum kl_rc kl_sql__no_signature(const struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_err *err) {
    return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, kl_sql__at(b, f->location),
        "function %.*s does not exist for this number and these types of arguments", KL_FMT(kl_sql__func_name(f)));
}

enum kl_rc kl_sql__note_reference(struct kl_binder *b, const struct kl_expr *e, int location, struct kl_err *err) {
    if (!b->plain || b->stages == NULL || b->stages->select == NULL) {
        return KL_OK;
    }
    struct kl_stage_reference *r = KL_ARENA_NEW(b->eb.arena, struct kl_stage_reference);
    KL_TRY_ALLOC(r != NULL, err);
    *r = (struct kl_stage_reference){b->stages->references, e, kl_sql__at(b, location)};
    b->stages->references = r;
    return KL_OK;
}

static const struct aggregate {
    const char *name;
    enum kl_agg_kind kind;
    enum kl_sig result; /* KL_SIG_END if the kind determines the result type */
} aggregates[] = {
    {"count", .kind = KL_AGG_COUNT},
    {"sum", .kind = KL_AGG_SUM},
    {"min", .kind = KL_AGG_MIN},
    {"max", .kind = KL_AGG_MAX},
    {"avg", .kind = KL_AGG_AVG},
    {"bool_and", .kind = KL_AGG_BOOL_AND},
    {"every", .kind = KL_AGG_BOOL_AND},
    {"bool_or", .kind = KL_AGG_BOOL_OR},
    {"percentile_cont", .kind = KL_AGG_PERCENTILE_CONT},
    {"percentile_disc", .kind = KL_AGG_PERCENTILE_DISC},
    {"string_agg", .kind = KL_AGG_STRING},
    {"array_agg", .kind = KL_AGG_ARRAY},
    {"json_agg", .kind = KL_AGG_JSON, .result = KL_SIG_JSON},
    {"jsonb_agg", .kind = KL_AGG_JSON, .result = KL_SIG_JSONB},
    {"json_object_agg", .kind = KL_AGG_JSON_OBJECT, .result = KL_SIG_JSON},
    {"jsonb_object_agg", .kind = KL_AGG_JSON_OBJECT, .result = KL_SIG_JSONB},
    {"variance", .kind = KL_AGG_VAR_SAMP},
    {"stddev", .kind = KL_AGG_STDDEV_SAMP},
    {"bit_and", .kind = KL_AGG_BIT_AND},
    {"bit_or", .kind = KL_AGG_BIT_OR},
    {"bit_xor", .kind = KL_AGG_BIT_XOR},
    {"any_value", .kind = KL_AGG_ANY_VALUE},
    {"mode", .kind = KL_AGG_MODE},
    {"var_pop", .kind = KL_AGG_VAR_POP},
    {"var_samp", .kind = KL_AGG_VAR_SAMP},
    {"stddev_pop", .kind = KL_AGG_STDDEV_POP},
    {"stddev_samp", .kind = KL_AGG_STDDEV_SAMP},
    {"covar_pop", .kind = KL_AGG_COVAR_POP},
    {"covar_samp", .kind = KL_AGG_COVAR_SAMP},
    {"corr", .kind = KL_AGG_CORR},
    {"regr_count", .kind = KL_AGG_REGR_COUNT},
    {"regr_avgx", .kind = KL_AGG_REGR_AVGX},
    {"regr_avgy", .kind = KL_AGG_REGR_AVGY},
    {"regr_sxx", .kind = KL_AGG_REGR_SXX},
    {"regr_syy", .kind = KL_AGG_REGR_SYY},
    {"regr_sxy", .kind = KL_AGG_REGR_SXY},
    {"regr_slope", .kind = KL_AGG_REGR_SLOPE},
    {"regr_intercept", .kind = KL_AGG_REGR_INTERCEPT},
    {"regr_r2", .kind = KL_AGG_REGR_R2},
};

static const struct aggregate *find_aggregate(const PgQuery__FuncCall *f) {
    struct kl_slice name = kl_sql__func_name(f);
    for (size_t i = 0; i < KL_LEN(aggregates); i++) {
        if (kl_slice_eq_str(name, aggregates[i].name)) {
            return &aggregates[i];
        }
    }
    return NULL;
}

bool kl_sql__aggregate_kind(const PgQuery__FuncCall *f, enum kl_agg_kind *ret) {
    const struct aggregate *found = find_aggregate(f);
    if (found == NULL) {
        return false;
    }
    *ret = f->agg_star ? KL_AGG_COUNT_STAR : found->kind;
    return !f->agg_star || found->kind == KL_AGG_COUNT;
}

static const struct kl_window_function window_functions[] = {
    {"row_number", KL_WINDOW_ROW_NUMBER, 0, 0, KL_T_BIGINT},
    {"rank", KL_WINDOW_RANK, 0, 0, KL_T_BIGINT},
    {"dense_rank", KL_WINDOW_DENSE_RANK, 0, 0, KL_T_BIGINT},
    {"percent_rank", KL_WINDOW_PERCENT_RANK, 0, 0, KL_T_DOUBLE},
    {"cume_dist", KL_WINDOW_CUME_DIST, 0, 0, KL_T_DOUBLE},
    {"ntile", KL_WINDOW_NTILE, 1, 1, KL_T_INT},
    {"lag", KL_WINDOW_LAG, 1, 3, KL_T_NULL},
    {"lead", KL_WINDOW_LEAD, 1, 3, KL_T_NULL},
    {"first_value", KL_WINDOW_FIRST_VALUE, 1, 1, KL_T_NULL},
    {"last_value", KL_WINDOW_LAST_VALUE, 1, 1, KL_T_NULL},
    {"nth_value", KL_WINDOW_NTH_VALUE, 2, 2, KL_T_NULL},
};

const struct kl_window_function *kl_sql__window_function(const PgQuery__FuncCall *f) {
    struct kl_slice name = kl_sql__func_name(f);
    for (const struct kl_window_function *fn = window_functions; fn < window_functions + KL_LEN(window_functions);
         fn++) {
        if (kl_slice_eq_str(name, fn->name) && f->n_args >= fn->least_args && f->n_args <= fn->most_args) {
            return fn;
        }
    }
    return NULL;
}

static bool is_aggregate(const PgQuery__Node *n) {
    enum kl_agg_kind kind;
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    return f && !f->over && kl_sql__aggregate_kind(f, &kind);
}

bool kl_sql__has_aggregate(const PgQuery__Node *n) { return kl_pg__any(n, is_aggregate); }

/* Sets the direction of *key, and allocates to->order with space for one key if it is NULL. */
static enum kl_rc bind_direction(struct kl_binder *b, const PgQuery__SortBy *sort, struct kl_select *to,
    struct kl_order_key *key, struct kl_err *err) {
    if (sort->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_USING) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, sort->location), "ORDER BY USING is not supported");
    }
    kl_sql__order_direction(sort, &key->descending, &key->nulls_first);
    KL_TRY_ALLOC(to->order != NULL || (to->order = KL_ARENA_NEW(b->eb.arena, struct kl_order_key)) != NULL, err);
    return KL_OK;
}

enum kl_rc kl_sql__bind_sort_key(
    struct kl_binder *b, const PgQuery__SortBy *sort, struct kl_select *to, struct kl_err *err) {
    struct kl_order_key key = {0};
    KL_TRY(bind_direction(b, sort, to, &key, err));
    KL_TRY(kl_sql__bind_sort_value(b, kl_sql__bind_expr, sort->node, (struct kl_expr **)&key.expr, err));
    KL_TRY(kl_expr_sort_key(&b->eb, &key.expr, err));
    to->order = kl_sql__grow_list(b->eb.arena, to->order, to->n_order, sizeof(key));
    KL_TRY_ALLOC(to->order != NULL, err);
    to->order[to->n_order++] = key;
    return KL_OK;
}

/* Binds the ORDER BY inside an aggregate call. With DISTINCT and no ORDER BY, string, array and JSON aggregates sort by
 * their argument, as in PostgreSQL. */
static enum kl_rc bind_inner_order(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    struct kl_select sorted = {.order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, 2)};
    KL_TRY_ALLOC(sorted.order != NULL, err);
    for (size_t i = 0; i < f->n_agg_order; i++) {
        const PgQuery__SortBy *sort = f->agg_order[i]->sort_by;
        KL_TRY(kl_sql__bind_sort_key(b, sort, &sorted, err));
        bool is_valid = !agg->distinct ||
                        (sorted.n_order > 0 && kl_sql__same_expr(sorted.order[sorted.n_order - 1].expr, agg->arg));
        for (size_t k = 0; !is_valid && k < f->n_args; k++) {
            is_valid = kl_pg__same_tree(&f->args[k]->base, &sort->node->base);
        }
        if (!is_valid) {
            return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_INVALID_COLUMN_REFERENCE,
                kl_sql__at(b, kl_pg__leftmost(sort->node)),
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list");
        }
    }
    if (f->n_agg_order == 0) {
        sorted.order[0].expr = agg->arg;
        sorted.order[1].expr = agg->second;
        sorted.n_order = f->n_args;
        for (size_t i = 0; i < sorted.n_order; i++) {
            KL_TRY(kl_expr_sort_key(&b->eb, &sorted.order[i].expr, err));
        }
    }
    agg->order = sorted.order;
    agg->n_order = agg->kind >= KL_AGG_STRING || agg->kind == KL_AGG_ANY_VALUE ? sorted.n_order : 0;
    return KL_OK;
}

/* Casts an argument of a statistical or percentile aggregate to DOUBLE, or to an array of DOUBLE if `to` is one. */
static enum kl_rc to_double(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_type to, struct kl_expr **e, struct kl_err *err) {
    struct kl_type from = to.id == KL_T_ARRAY ? kl_array_element((*e)->type) : (*e)->type;
    if (!kl_type_is_number(from.id) && from.id != KL_T_NULL) {
        return kl_sql__no_signature(b, f, err);
    }
    kl_expr_expect(&b->eb, *e, to);
    return kl_expr_cast(&b->eb, *e, to, kl_sql__at(b, f->location), e, err);
}

/* Casts a value to a type that an array can hold. */
static enum kl_rc to_element(struct kl_binder *b, struct kl_expr **e, struct kl_err *err) {
    struct kl_type element = kl_array_element(kl_array_type((*e)->type));
    return (*e)->type.id == KL_T_ARRAY || (*e)->type.id == element.id ? KL_OK
                                                                      : kl_expr_cast(&b->eb, *e, element, 0, e, err);
}

/* Converts argument i to the type that the aggregate takes. */
static enum kl_rc coerce_argument(struct kl_binder *b, const PgQuery__FuncCall *f, enum kl_agg_kind kind,
    struct kl_expr **args, size_t i, struct kl_err *err) {
    struct kl_expr **e = &args[i];
    struct kl_type to = KL_TYPE(TEXT);
    int at = kl_sql__at(b, f->location);
    if (kl_agg_is_statistic(kind)) {
        bool is_exact = f->n_args == 1 && (kl_type_is_integer((*e)->type.id) || (*e)->type.id == KL_T_DECIMAL);
        return is_exact ? KL_OK : to_double(b, f, KL_TYPE(DOUBLE), e, err);
    }
    if (kind >= KL_AGG_BIT_AND && kind <= KL_AGG_BIT_XOR) {
        return kl_type_is_integer((*e)->type.id) ? KL_OK : kl_sql__no_signature(b, f, err);
    }
    if (kind == KL_AGG_BOOL_AND || kind == KL_AGG_BOOL_OR) {
        to = KL_TYPE(BOOLEAN);
    } else if (kind == KL_AGG_STRING && args[0]->type.id == KL_T_BYTES) {
        to = KL_TYPE(BYTES);
    }
    if ((kind > KL_AGG_AVG && kl_expr__is_unknown(*e)) ||
        (kind == KL_AGG_STRING && to.id == KL_T_TEXT && kl_type_is_text((*e)->type.id))) {
        KL_TRY(kl_expr__coerce(&b->eb, *e, to, at, e, err));
    }
    if (kind >= KL_AGG_JSON) {
        KL_TRY(kl_expr_pad(&b->eb, e, err));
    }
    if (kind == KL_AGG_JSON_OBJECT && i == 0 && (*e)->type.id == KL_T_RECORD) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "key value must be scalar, not a row");
    }
    if (kind == KL_AGG_JSON_OBJECT && i == 0 && (*e)->type.id != KL_T_TEXT) {
        return kl_expr_cast(&b->eb, *e, to, at, e, err);
    }
    if (kind == KL_AGG_STRING && (*e)->type.id != to.id) {
        return kl_sql__no_signature(b, f, err);
    }
    return kind == KL_AGG_ARRAY ? to_element(b, e, err) : KL_OK;
}

/* Binds the one or two arguments of an aggregate call. */
static enum kl_rc bind_arguments(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    bool has_pair = agg->kind >= KL_AGG_COVAR_POP && agg->kind <= KL_AGG_REGR_R2;
    size_t n = has_pair || agg->kind == KL_AGG_STRING || agg->kind == KL_AGG_JSON_OBJECT ? 2 : 1;
    struct kl_expr *args[2] = {NULL, NULL};
    if (f->n_args != n) {
        return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_FUNCTION, kl_sql__at(b, f->location),
            "aggregate %.*s takes %s", KL_FMT(kl_sql__func_name(f)), n == 1 ? "one argument" : "two arguments");
    }
    for (size_t i = 0; i < n; i++) {
        if (agg->kind == KL_AGG_COUNT && !agg->distinct) {
            KL_TRY(kl_sql__bind_counted(b, f->args[i], &args[i], err));
        } else {
            KL_TRY(kl_sql__bind_expr(b, f->args[i], &args[i], err));
        }
        if (agg->kind >= KL_AGG_JSON && i + 1 == n) {
            bool converts_row = args[i]->type.id == KL_T_RECORD && !agg->distinct; /* DISTINCT compares the records */
            KL_TRY(
                converts_row ? kl_expr_record_json(&b->eb, &args[i], err) : kl_expr_oid_as_name(&b->eb, &args[i], err));
        }
        KL_TRY(agg->distinct ? kl_type_check_comparable(args[i]->type, err) : KL_OK);
        if (agg->kind != KL_AGG_COUNT && agg->kind != KL_AGG_MIN && agg->kind != KL_AGG_MAX &&
            agg->kind != KL_AGG_ANY_VALUE) {
            KL_TRY(kl_expr_committed_seq(&b->eb, &args[i], err));
        }
        KL_TRY(coerce_argument(b, f, agg->kind, args, i, err));
    }
    agg->arg = args[0];
    agg->second = args[1];
    return KL_OK;
}

/* Turns min(x) into any_value(x ORDER BY x) if x is sorted by a key, and likewise max(x). */
static enum kl_rc order_extreme_by_key(struct kl_binder *b, struct kl_agg *agg, struct kl_err *err) {
    if ((agg->kind != KL_AGG_MIN && agg->kind != KL_AGG_MAX) || !kl_type_has_key(agg->type, KL_KEY_ORDER)) {
        return KL_OK;
    }
    struct kl_order_key *key = KL_ARENA_NEW(b->eb.arena, struct kl_order_key);
    KL_TRY_ALLOC(key != NULL, err);
    *key = (struct kl_order_key){.expr = agg->arg, .descending = agg->kind == KL_AGG_MAX};
    agg->kind = KL_AGG_ANY_VALUE;
    agg->order = key;
    agg->n_order = 1;
    return kl_expr_sort_key(&b->eb, &key->expr, err);
}

/* Determines the result type of an aggregate from its kind and the type of its argument. */
static enum kl_rc bind_type(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    enum kl_rc rc = kl_agg_type(agg->kind, agg->arg ? agg->arg->type : KL_TYPE(NULL), &agg->type, err);
    if (rc != KL_OK && err) {
        err->position = kl_sql__at(b, f->location);
    }
    KL_TRY(rc);

    /* As in PostgreSQL, a varchar result becomes text, and a modifier is lost. CHAR(n) and _seq need theirs. */
    if (agg->type.pg == KL_PG_VARCHAR) {
        agg->type = KL_TYPE(TEXT);
    } else if (agg->type.id != KL_T_ARRAY && !kl_type_is_padded(agg->type) && !kl_type_is_seq(agg->type)) {
        agg->type = kl_type_unmodified(agg->type);
    }
    if (kl_agg_is_ordered_set(agg->kind) && agg->second != NULL && agg->second->type.id == KL_T_ARRAY) {
        agg->type = kl_array_type(agg->type);
    }
    enum kl_sig result = find_aggregate(f)->result;
    if (result != KL_SIG_END) {
        agg->type = kl_sig_type(result);
    }
    return order_extreme_by_key(b, agg, err);
}

enum kl_rc kl_sql__finish_aggregate(
    struct kl_binder *b, const struct kl_agg *agg, struct kl_expr **result, struct kl_err *err) {
    return agg->kind >= KL_AGG_JSON ? kl_expr_convert(&b->eb, result, agg->type, KL_CAST_EXPLICIT, 0, err) : KL_OK;
}

/* Binds the arguments of an aggregate of the form ([fraction]) WITHIN GROUP (ORDER BY value). */
static enum kl_rc bind_ordered_set(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    const PgQuery__SortBy *sort = f->agg_order[0]->sort_by;
    struct kl_select sorted = {0};
    struct kl_order_key key = {0};
    struct kl_expr *value, *fraction = NULL;
    if (f->n_args != (agg->kind != KL_AGG_MODE) || f->n_agg_order != 1) {
        return kl_sql__no_signature(b, f, err);
    }
    if (f->over) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, f->location),
            "OVER is not supported for ordered-set aggregate %.*s", KL_FMT(kl_sql__func_name(f)));
    }
    KL_TRY(bind_direction(b, sort, &sorted, &key, err));
    KL_TRY(kl_sql__bind_expr(b, sort->node, &value, err));
    KL_TRY(kl_expr_committed_seq(&b->eb, &value, err));
    bool has_array = false;
    if (f->n_args > 0) {
        KL_TRY(kl_sql__bind_expr(b, f->args[0], &fraction, err));
        has_array = fraction->type.id == KL_T_ARRAY;
        KL_TRY(to_double(b, f, has_array ? kl_array_type(KL_TYPE(DOUBLE)) : KL_TYPE(DOUBLE), &fraction, err));
    }
    if (agg->kind == KL_AGG_PERCENTILE_CONT && value->type.id != KL_T_INTERVAL) {
        KL_TRY(to_double(b, f, KL_TYPE(DOUBLE), &value, err));
    } else if (has_array || kl_expr__is_unknown(value)) {
        KL_TRY(value->type.id == KL_T_ARRAY ? kl_sql__no_signature(b, f, err) : to_element(b, &value, err));
    }
    agg->arg = value;
    key.expr = value;
    KL_TRY(kl_expr_sort_key(&b->eb, &key.expr, err));
    *sorted.order = key;
    agg->second = fraction;
    agg->order = sorted.order;
    agg->n_order = 1;
    return KL_OK;
}

/* FILTER and ORDER BY are skipped during type inference. */
enum kl_rc kl_sql__bind_aggregate_parts(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_agg *agg, struct kl_err *err) {
    agg->distinct = f->agg_distinct;
    if ((f->agg_within_group != 0) != kl_agg_is_ordered_set(agg->kind)) {
        return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_WRONG_OBJECT_TYPE, kl_sql__at(b, f->location),
            "WITHIN GROUP is %s for aggregate %.*s", f->agg_within_group ? "not allowed" : "required",
            KL_FMT(kl_sql__func_name(f)));
    }
    if (f->agg_within_group) {
        KL_TRY(bind_ordered_set(b, f, agg, err));
    } else if (agg->kind != KL_AGG_COUNT_STAR) {
        KL_TRY(bind_arguments(b, f, agg, err));
    }
    if (f->agg_filter) {
        struct kl_expr *filter;
        KL_TRY(kl_sql__bind_condition(b, f->agg_filter, "FILTER", &filter, err));
        agg->filter = filter;
    }
    bool has_order = (agg->distinct || f->n_agg_order > 0) && !f->agg_within_group;
    if (has_order) {
        KL_TRY(bind_inner_order(b, f, agg, err));
    }
    return bind_type(b, f, agg, err);
}

static bool same_aggregate(const struct kl_agg *a, const struct kl_agg *b) {
    return a->kind == b->kind && a->key == b->key && a->distinct == b->distinct && kl_sql__same_expr(a->arg, b->arg) &&
           kl_sql__same_expr(a->second, b->second) && kl_sql__same_expr(a->filter, b->filter) &&
           a->n_order == b->n_order && kl_sql__same_order(a->order, b->order, a->n_order);
}

/* The capacity doubles whenever the length is a power of two. */
void *kl_sql__grow_list(struct kl_arena *arena, void *list, size_t n, size_t size) {
    void *grown = n & (n - 1) ? list : kl_arena_calloc(arena, 2 * n + 1, size);
    return grown != NULL && grown != list && n > 0 ? memcpy(grown, list, n * size) : grown;
}

enum kl_rc kl_sql__add_aggregate(
    struct kl_binder *b, const struct kl_agg *agg, struct kl_expr **ret, struct kl_err *err) {
    size_t i = 0;
    while (i < b->n_aggs && !same_aggregate(&b->aggs[i], agg)) {
        i++;
    }
    if (i == KL_RESULTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a query can have at most %d aggregate functions", KL_RESULTS_MAX);
    }
    if (i == b->n_aggs) {
        b->aggs = kl_sql__grow_list(b->eb.arena, b->aggs, b->n_aggs, sizeof(*agg));
        KL_TRY_ALLOC(b->aggs != NULL, err);
        b->aggs[b->n_aggs++] = *agg;
    }
    return kl_expr_result(&b->eb, (unsigned)i, agg->type, agg->kind > KL_AGG_COUNT, ret, err);
}

static enum kl_rc check_allowed(const struct kl_binder *b, int at, struct kl_err *err) {
    const char *clause = b->no_columns != NULL ? b->no_columns : "WHERE";
    if (b->stages != NULL ? b->stages->no_aggregates == NULL : b->collect_aggs) {
        return KL_OK;
    }
    if (b->stages != NULL && b->stages->select == NULL) {
        return kl_fail_state_at(
            err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, at, "aggregate function calls cannot be nested");
    }
    return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, at,
        "aggregate functions are not allowed in %s", b->stages != NULL ? b->stages->no_aggregates : clause);
}

bool kl_sql__reads_relation(const struct kl_expr *e, const struct kl_relation *r) {
    if (e == NULL || r == NULL) {
        return false;
    }
    bool reads = e->kind == KL_EXPR_KIND_SLOT && kl_variable_relation(e->index) == r->number;
    for (uint32_t i = 0; !reads && i < e->n_args; i++) {
        reads = kl_sql__reads_relation(e->args[i], r);
    }
    return reads;
}

static bool reads_relation(const struct kl_agg *agg, const struct kl_relation *r) {
    bool reads = kl_sql__reads_relation(agg->arg, r) || kl_sql__reads_relation(agg->second, r) ||
                 kl_sql__reads_relation(agg->filter, r);
    for (size_t i = 0; !reads && i < agg->n_order; i++) {
        reads = kl_sql__reads_relation(agg->order[i].expr, r);
    }
    return reads;
}

/* Binds an aggregate call or, if f is NULL, one argument of GROUPING(). The aggregate belongs to the innermost query
 * whose columns it names. If that is an outer query, the result is a variable that bind_group.c later resolves. */
static enum kl_rc bind_in_owner(struct kl_binder *b, const PgQuery__FuncCall *f, const PgQuery__Node *key,
    enum kl_agg_kind kind, struct kl_expr **ret, struct kl_err *err) {
    struct kl_agg agg = {.kind = kind, .type = KL_TYPE(INT)};
    struct kl_stage_binder *stages = b->stages, inside = {.no_aggregates = "aggregates", .no_windows = "aggregates"};
    const struct kl_select_scope *scope = b->scope;
    size_t start = scope != NULL ? scope->planner->work : 0;
    int location = f != NULL ? f->location : kl_pg__leftmost(key);
    bool collects = b->collect_aggs;
    KL_TRY(scope == NULL ? check_allowed(b, kl_sql__at(b, location), err) : KL_OK);
    b->collect_aggs = false;
    b->stages = &inside;
    enum kl_rc rc = f != NULL ? kl_sql__bind_aggregate_parts(b, f, &agg, err)
                              : kl_sql__bind_expr(b, key, (struct kl_expr **)&agg.arg, err);
    b->collect_aggs = collects;
    b->stages = stages;
    KL_TRY(rc);
    while (scope != NULL && (scope->last_reference <= start || scope->has_arguments)) {
        scope = scope->outer;
    }
    struct kl_binder *owner = scope != NULL && scope != b->scope ? (struct kl_binder *)&scope->binder : b;
    KL_TRY(check_allowed(owner, kl_sql__at(b, location), err));
    if (owner->stages != NULL && owner->stages->results != NULL && reads_relation(&agg, owner->stages->results)) {
        return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, kl_sql__at(b, location),
            "aggregate function calls cannot be nested");
    }
    KL_TRY(f == NULL ? kl_sql__note_reference(owner, agg.arg, location, err) : KL_OK);
    KL_TRY(kl_sql__add_aggregate(owner, &agg, ret, err));
    if (owner != b && owner->stages != NULL) {
        if (owner->stages->results == NULL) {
            KL_TRY(kl_planner__new_relation(scope->planner, NULL, NULL, &owner->stages->results));
        }
        KL_TRY(kl_planner__variable(scope->planner, owner->stages->results, (*ret)->index, agg.type, true, ret));
    }
    return kl_sql__finish_aggregate(b, &agg, ret, err);
}

enum kl_rc kl_sql__bind_aggregate(
    struct kl_binder *b, const PgQuery__FuncCall *f, enum kl_agg_kind kind, struct kl_expr **ret, struct kl_err *err) {
    return bind_in_owner(b, f, NULL, kind, ret, err);
}

enum kl_rc kl_sql__bind_grouping(
    struct kl_binder *b, const PgQuery__GroupingFunc *f, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *two, *bit;
    if (f->n_args > GROUPING_ARGS_MAX) {
        return kl_fail_at(err, KL_E_TOO_LARGE, kl_sql__at(b, f->location), "GROUPING can have at most %d arguments",
            GROUPING_ARGS_MAX);
    }
    KL_TRY(kl_expr_const(&b->eb, kl_val_int(KL_T_INT, 2), &two, err));
    KL_TRY(bind_in_owner(b, NULL, f->args[0], KL_AGG_GROUPING, ret, err));
    for (size_t i = 1; i < f->n_args; i++) {
        KL_TRY(bind_in_owner(b, NULL, f->args[i], KL_AGG_GROUPING, &bit, err));
        KL_TRY(kl_expr__arith(&b->eb, KL_OP_MUL, *ret, two, 0, ret, err));
        KL_TRY(kl_expr__arith(&b->eb, KL_OP_ADD, *ret, bit, 0, ret, err));
    }
    return KL_OK;
}
