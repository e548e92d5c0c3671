/* Builds and evaluates calls of catalog functions. See catalog.h. Arguments and results are passed as strings, because
 * most of the functions accept both a name and an OID. */
#include "sql/expr/catalog.h"
#include "sql/expr/charged.h"

#include "catalog/pg_relations.h"

#include <stdio.h>

/* The entries of pg_functions.def, in order. `result` is NULL unless the entry is a CALL. */
static const struct entry {
    struct kl_func func;
    const char *result;
} entries[] = {
#define CALL(called, min, max, result, fn, ...)                                                                        \
    {{.name = #called, .flags = KL_FUNC_STABLE | KL_FUNC_SESSION | (__VA_ARGS__ + 0)}, result},
#define MACRO(...) {.result = NULL},
#include "sql/expr/pg_functions.def"
};

#define CALL_STEPS 500 /* CPU steps (struct kl_steps) charged for one call */

/* Calls the function of node e through ev->catalog, and converts the result to `type`. */
static enum kl_rc call_with(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *vals, struct kl_type type,
    struct kl_val *ret, struct kl_err *err) {
    if (ev->catalog == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "function %s() is not supported here", e->func->name);
    }
    struct kl_val args[1 + KL_CATALOG_MAX_ARGS] = {kl_val_i64((const struct entry *)e->func - entries)};
    for (uint32_t i = 0; i < e->n_args; i++) {
        args[i + 1] = vals[i];
        KL_TRY(kl_eval_cast(ev, KL_TIME_DEFAULTS, KL_TYPE(TEXT), KL_CAST_EXPLICIT, &args[i + 1], err));
    }
    struct kl_val result = kl_val_null(KL_T_TEXT);
    KL_TRY(ev->catalog->call(ev->catalog, args, e->n_args + 1, ev->arena, &result, err));
    KL_TRY(kl_eval_charge(ev, CALL_STEPS + result.len, err));
    return kl_val_cast(&result, type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val vals[KL_CATALOG_MAX_ARGS];
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &vals[i], err));
    }
    return call_with(e, ev, vals, e->type, ret, err);
}

/* Evaluates a cast between arrays, by calling the function for each element. */
static enum kl_rc eval_each(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    if (ret->null) {
        return KL_OK;
    }
    struct kl_type element = kl_array_element(e->type);
    struct kl_array_builder out = {.arena = ev->arena, .element = element.id};
    struct kl_array_reader in = kl_array_read(ret);
    for (struct kl_val from, to; kl_array_next(&in, &from); kl_array_add(&out, &to)) {
        KL_TRY(call_with(e, ev, &from, element, &to, err));
    }
    return kl_array_finish(&out, &in.shape, ret, err);
}

enum kl_rc kl_expr_catalog_call(struct kl_expr_builder *b, const char *name, struct kl_expr *const *args, size_t n,
    struct kl_expr **ret, struct kl_err *err) {
    size_t i = 0;
    while (i < KL_LEN(entries) && (entries[i].result == NULL || strcmp(entries[i].func.name, name) != 0)) {
        i++;
    }
    KL_ASSERT(i < KL_LEN(entries) && n <= KL_CATALOG_MAX_ARGS);
    struct kl_expr *e;
    struct kl_type type = kl_catalog_value_type(kl_pg_relation_type(kl_slice_str(entries[i].result)));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, type, args, n, &e, err));
    e->func = &entries[i].func;
    e->eval = eval_call;
    e->flags |= KL_EXPR_STATEMENT | KL_EXPR_NULLABLE;
    *ret = e;
    return KL_OK;
}

bool kl_expr__is_catalog_cast(struct kl_type from, struct kl_type to) {
    if (from.id == KL_T_ARRAY && to.id == KL_T_ARRAY) {
        from = kl_array_element(from);
        to = kl_array_element(to);
    }
    return kl_type_is_oid_alias(to) ? from.id == KL_T_NULL || from.id == KL_T_TEXT
                                    : kl_type_is_oid_alias(from) && to.id == KL_T_TEXT;
}

enum kl_rc kl_expr__catalog_cast(
    struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, struct kl_expr **ret, struct kl_err *err) {
    bool is_input = kl_type_is_oid_alias(to);
    char name[32];
    snprintf(name, sizeof(name), "%s%s", kl_pg_types[(is_input ? to.pg : e->type.pg) & ~KL_PG_ARRAY].name,
        is_input ? "" : "out");
    KL_TRY(kl_expr_catalog_call(b, name, &e, 1, ret, err));
    (*ret)->type = to;
    (*ret)->eval = to.id == KL_T_ARRAY ? eval_each : eval_call;
    return KL_OK;
}

enum kl_rc kl_expr_oid_as_name(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    struct kl_type to = (*e)->type.id == KL_T_ARRAY ? kl_array_type(KL_TYPE(TEXT)) : KL_TYPE(TEXT);
    return kl_type_is_oid_alias((*e)->type) ? kl_expr__catalog_cast(b, *e, to, e, err) : KL_OK;
}
