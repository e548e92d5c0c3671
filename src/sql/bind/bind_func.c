/* Binds function calls: scalar functions by name, and the SQL functions that are written without parentheses. */
#include "catalog/channel_tables.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/hybrid.h"
#include "sql/bind/policy/role_tests.h"
#include "sql/bind/routine/compiler.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/routine/overload.h"
#include "sql/bind/search_path.h"
#include "sql/bind/supabase.h"
#include "sql/expr/caller.h"
#include "sql/expr/uses.h"
#include "sql/func/func.h"
#include "sql/func/host.h"
#include "sql/func/routine_settings.h"
#include "sql/func/signature.h"

#include <stdio.h>

/* ---- whole rows as arguments of JSON constructors ---- */

enum kl_rc kl_sql__bind_counted(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_scope_item *row = kl_sql__whole_row(b, n);
    if (row == NULL || row->value != NULL || row < b->scope->items || row >= b->scope->items + b->scope->n_items) {
        return kl_sql__bind_expr(b, n, ret, err);
    }
    *ret = row->marker;
    return *ret != NULL ? KL_OK : kl_expr_const(&b->eb, kl_val_bool(true), ret, err);
}

enum kl_rc kl_sql__bind_as_json(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    return (*ret)->type.id == KL_T_RECORD ? kl_expr_record_json(&b->eb, ret, err)
                                          : kl_expr_oid_as_name(&b->eb, ret, err);
}

/* ---- calls ---- */

/* Derives the KL_USES_* flags of a function from func.def, in which a stable function reads either the session or the
 * clock. */
uint16_t kl_sql__func_uses(struct kl_slice name, size_t n_args) {
    uint16_t uses = 0;
    for (size_t i = 0; i < kl_func__count; i++) {
        const struct kl_func *f = &kl_func__table[i];
        bool fits = f->flags & (KL_FUNC_SESSION | KL_FUNC_VOLATILE) || n_args == kl_sig_min_args(f->params);
        if (!fits || !kl_slice_eq_str(name, f->name)) {
            continue;
        }
        uses |= f->flags & KL_FUNC_CLAIMS ? KL_USES_CLAIMS : 0;
        uses |= f->flags & KL_FUNC_SEQUENCE ? KL_USES_SEQUENCE : 0;
        uses |= f->flags & KL_FUNC_NOTIFY ? KL_USES_SEQUENCE | KL_USES_NOTIFY : 0;
        bool needs_host = kl_func_takes_lock(f) || kl_slice_eq_str(name, "kalam_user_exists") ||
                          kl_slice_eq_str(name, KL_ROUTINE_SET_CONFIG);
        uses |= needs_host ? KL_USES_SEQUENCE | KL_USES_STATEMENTS : 0;
        uses |= kl_slice_eq_str(name, "file_url") ? KL_USES_FILE_URL : 0;
        uses |= kl_slice_eq_str(name, "auth.uid") ? KL_USES_UUID : 0;
        if (f->flags & KL_FUNC_VOLATILE) {
            uses |= KL_USES_RANDOM;
        } else if (f->flags & KL_FUNC_STABLE) {
            uses |= f->flags & KL_FUNC_SESSION ? KL_USES_SESSION : KL_USES_CLOCK;
        }
    }
    return uses;
}

enum kl_rc kl_call__override_setting(struct kl_binder *b, struct kl_expr *name, struct kl_slice parameter,
    struct kl_slice value, struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *args[4] = {name, *e};
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(parameter), &args[2], err));
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(value), &args[3], err));
    return kl_sql__bind_template(
        b, kl_sql__bind_expr, "CASE lower(#1) WHEN lower(#3) THEN #4 ELSE #2 END", args, e, err);
}

/* Makes *e, a call of current_setting() with the argument `name`, return the values in the SET clauses of the functions
 * that are being inlined. */
static enum kl_rc apply_clauses(struct kl_binder *b, struct kl_expr *name, struct kl_expr **e, struct kl_err *err) {
    struct kl_clauses clauses = {.in_policy = b->eb.in_policy};
    KL_TRY(kl_call__inherit_clauses(b->ctx->session, b->eb.arena, &clauses, err));
    for (size_t i = 0; i < clauses.n; i++) {
        const struct kl_slice parameter = kl_clause_name(clauses.items[i]);
        if (kl_expr__is_const(name) && (name->value.null || !kl_slice_ieq(kl_val_slice(&name->value), parameter))) {
            continue;
        }
        struct kl_slice value;
        KL_TRY(kl_clause_value(clauses.items[i], b->eb.arena, &value, err));
        KL_TRY(kl_call__override_setting(b, name, parameter, value, e, err));
    }
    return KL_OK;
}

/* Binds pg_typeof() as PostgreSQL's name for the type of its argument. */
static enum kl_rc bind_typeof(struct kl_binder *b, const PgQuery__Node *arg, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *value;
    char name[96];
    KL_TRY(kl_sql__bind_expr(b, arg, &value, err));
    if (kl_expr__is_set_call(value)) {
        return kl_sql__no_set_calls("pg_typeof()", err);
    }
    struct kl_type type = value->type;
    struct kl_type element = kl_pg_is_array(type) ? kl_pg_element_of(type) : type;
    const struct kl_user_type *e = kl_type_enum(type);
    const char *base =
        element.id != KL_T_NULL ? kl_pg_types[kl_pg_type_id(element)].sql_name : kl_type_ops(element.id)->name;
    if (kl_type_fields(type) != NULL && type.fields->name != NULL) {
        base = type.fields->name;
    }
    const struct kl_user_type *domain = value->domain;
    if (domain != NULL) {
        e = domain;
        type = KL_TYPE(TEXT); /* its name has no brackets */
    }
    snprintf(name, sizeof(name), "%s%s", e != NULL ? e->name : base, kl_pg_is_array(type) ? "[]" : "");
    return kl_expr_const(&b->eb, kl_val_text(kl_slice_str(name)), ret, err);
}

/* Reports a call that names no available function. */
static enum kl_rc unknown_function(const struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_err *err) {
    const char *name = kl_pg__string(f->funcname[f->n_funcname - 1]);
    const char *ns = f->n_funcname > 1 ? kl_pg__string(f->funcname[f->n_funcname - 2]) : "";
    int at = kl_sql__at(b, f->location);
    KL_TRY(kl_sql__reject_supabase(KL_SUPABASE_FUNCTION, kl_slice_str(ns), kl_slice_str(name), KL_E_UNSUPPORTED, err));
    if (b->scope != NULL) {
        return kl_fail_state_at(err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_FUNCTION, at,
            "function %s%s%s(%s) with %zu arguments does not exist or is not allowed", ns, *ns ? "." : "", name,
            f->n_args > 0 ? "..." : "", f->n_args);
    }
    kl_fail_at(err, KL_E_UNSUPPORTED, at, "function %s() is not supported here", name);
    kl_err_hint(err,
        "The function does not exist, or can be used only in queries. In the definition of a table or policy, "
        "qualify a user-defined function that is in another namespace than the table.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc bind_window(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_stage_binder *s = b->stages;
    if (s == NULL || s->no_windows != NULL) {
        return kl_fail_state_at(err, KL_E_INVALID_SQL,
            s != NULL && s->select == NULL ? KL_STATE_GROUPING_ERROR : KL_STATE_WINDOWING_ERROR,
            kl_sql__at(b, f->location), "window functions are not allowed in %s",
            s != NULL ? s->no_windows : "this clause");
    }
    return s->bind_window(b, f, ret, err);
}

/* Checks that the clauses of a call fit its kind of function. `plain` is true if it has none. */
static enum kl_rc check_call(
    const struct kl_binder *b, const PgQuery__FuncCall *f, bool aggregate, bool plain, struct kl_err *err) {
    struct kl_slice name = kl_sql__func_name(f);
    int at = kl_sql__at(b, f->location);
    if (f->func_variadic || (f->agg_within_group && !aggregate)) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "%s is not supported",
            f->func_variadic ? "VARIADIC" : "WITHIN GROUP with this function");
    }
    if (kl_sql__window_function(f) != NULL) {
        return f->over ? KL_OK
                       : kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_WRONG_OBJECT_TYPE, at,
                             "window function %.*s requires an OVER clause", KL_FMT(name));
    }
    if (aggregate || (plain && !f->agg_star)) {
        return KL_OK;
    }
    if (!plain && !kl_expr_has_function(name)) {
        return unknown_function(b, f, err);
    }
    return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_WRONG_OBJECT_TYPE, at,
        "%.*s(%s) is not an aggregate function", KL_FMT(name), f->agg_star ? "*" : "");
}

/* Returns true if a call qualifies a function of an extension with a schema in which that is commonly installed. */
static bool names_extension_function(const PgQuery__FuncCall *f) {
    const char *schema = f->n_funcname == 2 ? kl_pg__string(f->funcname[0]) : NULL;
    if (schema == NULL || (strcmp(schema, "public") != 0 && strcmp(schema, "extensions") != 0)) {
        return false;
    }
    const char *name = kl_pg__string(f->funcname[1]);
    return strcmp(name, "uuid_generate_v4") == 0 || strcmp(name, "gen_random_uuid") == 0 ||
           kl_sql__extension_of(kl_slice_str(name)) != NULL;
}

/* Replaces *f with a copy whose name is not qualified. */
static enum kl_rc drop_qualifier(struct kl_binder *b, const PgQuery__FuncCall **f, struct kl_err *err) {
    PgQuery__FuncCall *copy = KL_ARENA_NEW(b->eb.arena, PgQuery__FuncCall);
    KL_TRY_ALLOC(copy != NULL, err);
    *copy = **f;
    copy->funcname += copy->n_funcname - 1;
    copy->n_funcname = 1;
    *f = copy;
    return KL_OK;
}

/* Qualifies the literal name of a sequence in a view or a default with the namespace of that definition. The name is
 * resolved at each call, and must not depend on the caller's search path. */
static enum kl_rc qualify_sequence(struct kl_binder *b, struct kl_expr **name, struct kl_err *err) {
    struct kl_slice ns = b->ctx != NULL && b->ctx->session->in_view ? b->ctx->session->ns : KL_S("");
    ns = b->definition_ns != NULL ? kl_slice_str(b->definition_ns) : ns;

    /* A function's path of several names, and a temporary object, already belong to the session of the call. */
    const bool is_permanent = ns.len > 0 && memchr(ns.ptr, ',', ns.len) == NULL && kl_temporary_number(ns) == 0;
    const struct kl_val *v = &(*name)->value;
    if (!is_permanent || !kl_expr__is_const(*name) || v->null || !kl_type_is_text(v->type) ||
        kl_sql__is_qualified_name(kl_val_slice(v))) {
        return KL_OK;
    }
    const char *qualified = kl_arena_printf(b->eb.arena, "\"%.*s\".%.*s", KL_FMT(ns), KL_FMT(kl_val_slice(v)));
    KL_TRY_ALLOC(qualified != NULL, err);
    return kl_expr_const(&b->eb, kl_val_text(kl_slice_str(qualified)), name, err);
}

/* Returns true if a stored function takes precedence over the built-in function `name`. */
static bool is_overridden(const struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_slice name) {
    if (f->n_funcname == 1) {
        return kl_sql__is_function_hidden(b->ctx, name);
    }
    /* Version 0.1.0 lacked the functions of this schema, so a database may have its own. */
    const struct kl_qualified stored = {KL_REALTIME_NAMESPACE, kl_pg__string(f->funcname[1])};
    return kl_slice_starts_with(name, KL_S(KL_REALTIME_NAMESPACE ".")) && b->ctx != NULL &&
           kl_cat_function(b->ctx->cat, stored, NULL) != NULL;
}

enum kl_rc kl_sql__bind_call(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    int at = kl_sql__at(b, f->location);
    struct kl_slice name = kl_sql__func_name(f);
    enum kl_agg_kind kind;
    const struct kl_list_function *set = kl_sql__list_function(f);
    if (set != NULL && b->scope != NULL) {
        return set->columns[1] == NULL ? kl_sql__bind_set_call(b->scope, kl_sql__bind_expr, f, ret)
                                       : kl_sql__bind_row_function(b, kl_sql__bind_expr, f, ret, err);
    }
    KL_TRY(kl_sql__search_call(f, b->where, b->eb.arena, at, &f, err));
    bool aggregate = kl_sql__aggregate_kind(f, &kind);
    bool plain = !f->over && !f->agg_filter && f->n_agg_order == 0 && !f->agg_distinct;
    bool window = f->over;
    bool is_builtin = kl_expr_has_function(name) && !is_overridden(b, f, name);
    if (plain && !aggregate && !f->agg_star && (!is_builtin || f->funcformat == KL_PROCEDURE_FORMAT)) {
        KL_TRY(kl_sql__bind_routine_call(b, kl_sql__bind_expr, f, ret, err));
        if (*ret == NULL && !f->func_variadic) {
            KL_TRY(kl_sql__bind_catalog_call(b, kl_sql__bind_expr, f, ret, err));
        }
        if (*ret != NULL) {
            return KL_OK;
        }
    }
    if (names_extension_function(f)) {
        KL_TRY(drop_qualifier(b, &f, err));
        name = kl_sql__func_name(f);
    }
    KL_TRY(check_call(b, f, aggregate, plain, err));
    if (window || aggregate) {
        return window ? bind_window(b, f, ret, err) : kl_sql__bind_aggregate(b, f, kind, ret, err);
    }
    if (kl_slice_eq_str(name, "row_to_json") && f->n_args == 1) {
        KL_TRY(kl_sql__bind_expr(b, f->args[0], ret, err));
        return (*ret)->type.id == KL_T_RECORD ? kl_expr_record_json(&b->eb, ret, err) : unknown_function(b, f, err);
    }
    if (kl_slice_eq_str(name, "hybrid")) {
        return kl_sql__bind_hybrid(b, kl_sql__bind_expr, f, ret, err);
    }
    if (kl_slice_eq_str(name, "pg_typeof") && f->n_args == 1) {
        return bind_typeof(b, f->args[0], ret, err);
    }
    if (!kl_expr_has_function(name)) {
        return unknown_function(b, f, err);
    }
    const struct kl_sql_ctx *ctx = kl_sql__call_ctx(b);
    if ((ctx == NULL || !ctx->is_stored_code) && kl_slice_ieq_str(name, KL_ROUTINE_SET_CONFIG)) {
        kl_fail_at(err, KL_E_UNSUPPORTED, at, "this statement cannot change a parameter");
        kl_err_hint(err, "Call set_config() in a stored function, or over a PostgreSQL protocol connection.");
        return KL_E_UNSUPPORTED;
    }
    uint16_t uses = kl_sql__func_uses(name, f->n_args);
    if (uses & KL_USES_RANDOM && b->ctx != NULL && b->ctx->session->in_policy) {
        return kl_fail(err, KL_E_UNSUPPORTED, "volatile functions are not allowed in a policy");
    }
    b->uses |= uses;
    if (b->plan != NULL) { /* the plan of a write does not take the flags of its binders */
        b->plan->uses |= uses & KL_USES_STATEMENTS;
    }
    PgQuery__Node **arg_nodes;
    size_t n;
    KL_TRY(kl_sql__named_args(f, b->eb.arena, at, &arg_nodes, &n, err));
    struct kl_expr **args = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, n + 1);
    KL_TRY_ALLOC(args, err);
    uint32_t flags = kl_func__flags(name);
    if (n == 2 && flags & KL_FUNC_SEARCH) {
        KL_TRY(kl_sql__bind_expr(b, arg_nodes[0], &args[0], err));
        return kl_sql__bind_search(
            b, kl_sql__bind_expr, (struct kl_search_call){name, args[0], arg_nodes[1], at}, ret, err);
    }
    for (size_t i = 0; i < n; i++) {
        if (flags & KL_FUNC_JSON_VALUES || (flags & KL_FUNC_JSON_PAIRS && i % 2 == 1)) {
            KL_TRY(kl_sql__bind_as_json(b, arg_nodes[i], &args[i], err));
        } else {
            KL_TRY(kl_sql__bind_expr(b, arg_nodes[i], &args[i], err));
        }
    }
    if (n == 1 && args[0]->type.pg == KL_PG_XID && kl_slice_eq_str(name, "age")) {
        /* All rows of the catalog are as new as the statement. */
        return kl_sql__bind_template(b, kl_sql__bind_expr, "CASE WHEN #1 IS NOT NULL THEN 0 END", args, ret, err);
    }
    if (n > 0 && flags & KL_FUNC_NAMES_SEQUENCE) {
        kl_uses__mark_sequence(args[0]);
        KL_TRY(qualify_sequence(b, &args[0], err));
    }
    if (n > 0 && flags & (KL_FUNC_NAMES_SEQUENCE | KL_FUNC_NOTIFY)) {
        KL_TRY(kl_expr_oid_as_name(&b->eb, &args[0], err));
    }
    KL_TRY(kl_expr_call(&b->eb, name, args, n, at, ret, err));
    if (flags & KL_FUNC_CHANNEL && !kl_expr__is_const(*ret)) {
        return kl_sql__bind_channel_call(b, *ret, err);
    }
    bool reads_setting = b->ctx != NULL && kl_slice_eq_str(name, "current_setting");
    return reads_setting ? apply_clauses(b, (*ret)->args[0], ret, err) : KL_OK;
}

/* Selects the role for a role test. The binder decides it if possible, because a SECURITY DEFINER function that is
 * inlined or needs no tables is evaluated in its caller's session. */
static enum kl_role_source role_source(const struct kl_binder *b, const PgQuery__SQLValueFunction *f) {
    if (kl_role_test_of(f) & KL_ROLE_TEST_SETTING) {
        return KL_ROLE_OF_SETTING;
    }
    if (f->op == PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER) {
        return KL_ROLE_OF_LOGIN;
    }
    if (b->ctx != NULL && b->ctx->session->in_definer) {
        return KL_ROLE_OF_OWNER;
    }
    return b->eb.in_policy ? KL_ROLE_OF_CALLER : KL_ROLE_OF_CONTEXT;
}

enum kl_rc kl_sql__bind_value_function(
    struct kl_binder *b, const PgQuery__SQLValueFunction *f, struct kl_expr **ret, struct kl_err *err) {
    struct kl_slice name;
    switch (f->op) {
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_DATE:
        name = KL_S("current_date");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME_N:
        name = KL_S("current_time");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP_N:
        name = KL_S("current_timestamp");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME_N:
        name = KL_S("localtime");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP_N:
        name = KL_S("localtimestamp");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_ROLE:
        name = KL_S("current_role");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER:
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_USER:
        name = KL_S("current_user");
        break;
    case PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER:
        name = KL_S("session_user");
        break;
    default:
        return kl_sql__bind_catalog_value(b, f, ret, err);
    }
    b->uses |= kl_sql__func_uses(name, 0);
    struct kl_expr *precision = NULL;
    if (f->typmod >= 0) {
        KL_TRY(kl_expr_const(&b->eb, kl_val_i64(f->typmod), &precision, err));
    }
    KL_TRY(kl_expr_call(&b->eb, name, &precision, precision != NULL, kl_sql__at(b, f->location), ret, err));
    unsigned roles = kl_role_test_of(f);
    return roles != 0 ? kl_expr_database_role(&b->eb, role_source(b, f), roles, ret, err) : KL_OK;
}
