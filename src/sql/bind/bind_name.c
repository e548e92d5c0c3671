/* Resolves relation and column names, and derives the names of result columns. A name that was created in quotes
 * preserves its case, but lookups are case-insensitive. */
#include "auth/agent.h"
#include "auth/privilege.h"
#include "catalog/account_table.h"
#include "catalog/pg_relations.h"
#include "catalog/sequence.h"
#include "sql/bind/binder.h"
#include "sql/bind/policy/settings.h"
#include "sql/bind/search_path.h"
#include "sql/bind/supabase.h"
#include "sql/expr/seq.h"
#include "sql/expr/uses.h"

#define MAX_DEPTH 512 /* maximum expression depth that is searched for a result column's name */

/* ---- relations ---- */
static struct kl_slice lower(struct kl_slice s, char *buf, size_t cap) {
    size_t n = KL_MIN(s.len, cap);
    for (size_t i = 0; i < n; i++) {
        char c = s.ptr[i];
        buf[i] = c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
    }
    return kl_slice(buf, n);
}

/* PostgreSQL's parser truncates identifiers to 63 bytes, but a name in the catalog can have 64. */
#define TRUNCATED_NAME_BYTES 63
static bool matches_truncated(const char *stored, struct kl_slice written) {
    size_t n = strlen(stored);
    return (n == written.len || (written.len == TRUNCATED_NAME_BYTES && n == TRUNCATED_NAME_BYTES + 1)) &&
           kl_slice_ieq(kl_slice(stored, written.len), written);
}

static struct kl_table *find_truncated(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if (matches_truncated(t->ns, ns) && matches_truncated(t->name, name)) {
            return t;
        }
    }
    return NULL;
}

static struct kl_table *lookup(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    struct kl_table *t = kl_cat_table(cat, ns, name);
    return t || (ns.len != TRUNCATED_NAME_BYTES && name.len != TRUNCATED_NAME_BYTES) ? t
                                                                                     : find_truncated(cat, ns, name);
}

static bool has_name(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    struct kl_table *t;
    return lookup(cat, ns, name) || kl_cat_user_type(cat, ns, name) || kl_cat_index(cat, ns, name, &t) ||
           kl_cat_sequence(cat, ns, name, &t);
}

/* Returns the first namespace in the search path that contains the name, or the session's namespace if none does. */
static struct kl_slice find_in_search_path(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice name) {
    struct kl_slice first = kl_cat_resolve_namespace(cat, kl_sql_current_namespace(cat, s));
    struct kl_search_path path;
    kl_sql_search_path(cat, s, &path);
    if (path.n == 0 || name.len == 0 || (has_name(cat, first, name) && !kl_sql_path_skips(cat, s, first))) {
        return first;
    }
    for (size_t i = 0; i < path.n; i++) {
        if (has_name(cat, kl_slice_str(path.names[i]), name)) {
            return kl_slice_str(path.names[i]);
        }
    }
    return first;
}

/* Returns true if the search path lists pg_temp after a namespace that contains the name. */
static bool hides_temporary(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice name) {
    struct kl_search_path path;
    kl_sql_search_path(cat, s, &path);
    for (size_t i = 0; name.len > 0 && i < path.before_temporary; i++) {
        if (has_name(cat,
                i == 0 ? kl_cat_resolve_namespace(cat, kl_sql_current_namespace(cat, s))
                       : kl_slice_str(path.names[i - 1]),
                name)) {
            return true;
        }
    }
    return false;
}

struct kl_slice kl_sql_namespace_of(
    const struct kl_cat *cat, const struct kl_session *s, struct kl_slice ns, struct kl_slice name) {
    uint64_t own = kl_session_temporary(s);
    if (own != 0 && (ns.len == 0 ? !hides_temporary(cat, s, name) : kl_slice_ieq_str(ns, "pg_temp"))) {
        char text[KL_TEMPORARY_NAME_BYTES];
        struct kl_table *t;
        kl_temporary_name(own, text);
        const struct kl_namespace *temporary = kl_cat_namespace(cat, kl_slice_str(text));
        if (temporary != NULL && (ns.len > 0 || kl_cat_table(cat, kl_slice_str(text), name) ||
                                     kl_cat_index(cat, kl_slice_str(text), name, &t) ||
                                     kl_cat_sequence(cat, kl_slice_str(text), name, &t))) {
            return kl_slice_str(temporary->name);
        }
    }
    ns = ns.len > 0 ? kl_cat_resolve_namespace(cat, ns) : find_in_search_path(cat, s, name);
    uint64_t number = kl_temporary_number(ns);
    /* hide another connection's temporary namespace by returning "pg_temp", a name that never exists in the catalog */
    return number != 0 && number != own ? KL_S("pg_temp") : ns;
}

bool kl_sql__is_in_namespace(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_slice written) {
    return kl_name_same(ctx != NULL ? kl_sql_namespace_of(ctx->cat, ctx->session, written, KL_SLICE_NONE) : written,
        kl_slice_str(t->ns));
}

/* Adds a hint if another namespace has a table with this name that the caller may query. Used for names that are
 * unqualified or use PostgreSQL's "public". */
static void hint_namespace(const struct kl_sql_ctx *ctx, struct kl_slice name, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(ctx->cat, i);
        if (kl_slice_ieq_str(name, t->name) && kl_temporary_number(kl_slice_str(t->ns)) == 0 &&
            kl_auth_may_query(ctx->session, t)) {
            bool may_use = ctx->session->agent == NULL;
            kl_err_hint(err, "Perhaps you meant %.*s. Use the qualified name%s%s", KL_FMT(t->qualified),
                may_use ? ", or run USE " : ".", may_use ? t->ns : "");
            return;
        }
    }
}

static void hint_similar(const struct kl_sql_ctx *ctx, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    /* the allowed edit distance is capped by the name's length, or any two single letters would count as similar */
    size_t best = KL_MIN(KL_MAX(name.len / 3, (size_t)1) + 1, name.len);
    for (size_t i = 0; i < kl_cat_n_tables(ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(ctx->cat, i);
        if (!kl_slice_ieq_str(ns, t->ns) || !kl_auth_may_query(ctx->session, t)) {
            continue;
        }
        size_t d = kl_slice_distance(name, kl_slice_str(t->name));
        if (d < best) {
            best = d;
            kl_err_hint(err, "Perhaps you meant %.*s.", KL_FMT(t->qualified));
        }
    }
}

/* Reports a table as missing. `ns` is the namespace that was searched. Hints name only tables that the caller sees. */
static enum kl_rc fail_no_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_slice ns, struct kl_err *err) {
    KL_TRY(kl_sql__reject_supabase(KL_SUPABASE_TABLE, ns, name->name, KL_E_NOT_FOUND, err));
    kl_fail_state_at(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name->position, "Table not found: %.*s.%.*s",
        KL_FMT(ns), KL_FMT(name->name));
    if (name->ns.len == 0 || kl_slice_ieq_str(name->ns, "public")) {
        hint_namespace(ctx, name->name, err);
    } else if (kl_slice_ieq_str(ns, "auth") && kl_slice_ieq_str(name->name, "users")) {
        kl_err_hint(err,
            "The server creates this table when DDL first references it, as in " KL_ACCOUNT_TABLE_REFERENCE
            ". To share information between users, create a table of profiles. CREATE USER adds its rows.");
    }
    if (err != NULL && err->hint[0] == '\0') {
        hint_similar(ctx, ns, name->name, err);
    }
    return KL_E_NOT_FOUND;
}

enum kl_rc kl_sql__find_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err) {
    struct kl_slice ns = kl_sql_namespace_of(ctx->cat, ctx->session, name->ns, name->name);
    struct kl_table *t = lookup(ctx->cat, ns, name->name);
    if (!t) {
        KL_TRY(name->ns.len > 0 ? kl_auth_need_usage(ctx->session, ctx->cat, ns, err) : KL_OK);
        return fail_no_table(ctx, name, ns, err);
    }
    KL_TRY(kl_auth_need_usage(ctx->session, ctx->cat, kl_slice_str(t->ns), err));
    if (kl_table_is_sequence(t) && !ctx->restores) {
        if (!kl_auth_may_query(ctx->session, t)) {
            return fail_no_table(ctx, name, ns, err);
        }
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, name->position,
            "\"%s\" is a sequence, not a table", t->qualified.ptr);
    }
    *ret = t;
    return KL_OK;
}

enum kl_rc kl_sql__visible_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err) {
    KL_TRY(kl_sql__find_table(ctx, name, ret, err));
    if (kl_auth_may_query(ctx->session, *ret)) {
        return KL_OK;
    }
    return fail_no_table(ctx, name, kl_sql_namespace_of(ctx->cat, ctx->session, name->ns, name->name), err);
}

const struct kl_column *kl_sql__visible_sequence(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret_table) {
    struct kl_slice ns = kl_sql_namespace_of(ctx->cat, ctx->session, name->ns, name->name);
    const struct kl_column *column = kl_cat_sequence(ctx->cat, ns, name->name, ret_table);
    bool is_visible = column != NULL && kl_auth_may_query(ctx->session, *ret_table);
    return is_visible && kl_auth_has_usage(ctx->session, ctx->cat, ns) ? column : NULL;
}

/* Checks that the role may subscribe to a table. System tables never support live queries. */
static enum kl_rc may_subscribe(enum kl_role role, const struct kl_table *t, struct kl_err *err) {
    if (kl_auth_may_read(role, t, err) == KL_OK) {
        if (t->type == KL_TABLE_SYSTEM) {
            return kl_fail(err, KL_E_UNSUPPORTED, "live queries over system tables are not available in this version");
        }
        return KL_OK;
    }
    if (t->type == KL_TABLE_SYSTEM) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "Cannot subscribe to system table '%.*s': insufficient privileges. Only DBA and system "
            "roles "
            "can subscribe to system tables.",
            KL_FMT(t->qualified));
    }
    if (kl_table_is_shared(t)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "Cannot subscribe to shared table '%.*s': access level '%s' requires elevated privileges.%s",
            KL_FMT(t->qualified), kl_access_name(t->options.access),
            kl_table_is_for_admins(t) ? "" : " Use CREATE POLICY to give users access.");
    }
    return KL_E_PERMISSION_DENIED; /* kl_auth_may_read has already set the message */
}

/* Returns the table that holds the result rows of the already executed WITH item with this name, or NULL. */
static struct kl_table *find_step_result(const struct kl_sql_ctx *ctx, struct kl_slice name) {
    for (size_t i = ctx->n_cte_results; i > 0; i--) {
        if (kl_slice_ieq(ctx->cte_results[i - 1].name, name)) {
            return ctx->cte_results[i - 1].table;
        }
    }
    return NULL;
}

/* Returns the PostgreSQL catalog relation with this name, or NULL. A table in the session's namespace hides a
 * pg_catalog relation of the same name. */
static struct kl_table *find_pg_relation(const struct kl_sql_ctx *ctx, const struct kl_rel_name *name) {
    if (name->ns.len > 0) {
        return kl_namespace_is_system(name->ns) ? kl_pg_relation_named(name->ns, name->name) : NULL;
    }
    bool may_be = kl_slice_ieq_str(kl_slice_head(name->name, 3), "pg_") &&
                  !lookup(ctx->cat,
                      kl_cat_resolve_namespace(ctx->cat, kl_sql_current_namespace(ctx->cat, ctx->session)), name->name);
    return may_be ? kl_pg_relation_named(KL_S("pg_catalog"), name->name) : NULL;
}

/* Replaces *table, which has a partition for each user, with its definition over all users. */
static enum kl_rc cover_all_users(const struct kl_sql_ctx *ctx, struct kl_table **table, struct kl_err *err) {
    const char *name = (*table)->qualified.ptr;
    if ((*table)->type == KL_TABLE_STREAM) {
        return kl_fail(err, KL_E_UNSUPPORTED, "STREAM table %s cannot be read over all users", name);
    }
    if (ctx->users == KL_USERS_NONE || ctx->live) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a view, function, subscription or DDL statement cannot read table %s over all users", name);
        kl_err_hint(err, "Query the table directly, and include _user in the conditions that join USER tables.");
        return KL_E_UNSUPPORTED;
    }
    /* Policies are written for one user's session, and a query over all users must not omit rows silently. */
    enum kl_rc rc = kl_auth_may_read_all(ctx->session, *table, err);
    if (rc != KL_OK) {
        kl_err_hint(err, "Use EXECUTE AS USER for each user, a dba account, or a service account without FOR.");
        return rc;
    }
    if ((*table)->n_cols >= KL_ROW_MAX_COLS) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "with _user, table %s would have more than %d columns", name, KL_ROW_MAX_COLS);
    }
    *table = kl_table_all_users(*table);
    return KL_OK;
}

/* Fails if a view without security_invoker reads a table whose policies filter a user's rows. PostgreSQL would use the
 * owner's rights, so the result would silently differ. As there, only the innermost view counts. A USER table is
 * exempt, because a view can only read the caller's partition. */
static enum kl_rc check_invoker(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_err *err) {
    const struct kl_table *view = ctx->view;
    if (view == NULL || !view->options.lacks_invoker || t->type == KL_TABLE_USER ||
        kl_auth_bypasses_policies(ctx->session) || !kl_auth_has_policy_filter(ctx->session, t)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for view %s: it lacks security_invoker, and reads table %s, which has policies",
        view->qualified.ptr, t->qualified.ptr);
    kl_err_hint(err,
        "To apply each reader's policies, run ALTER VIEW %s SET (security_invoker = true). A SECURITY DEFINER function "
        "can read all rows.",
        view->qualified.ptr);
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_sql__readable_table(
    const struct kl_sql_ctx *ctx, const struct kl_rel_name *name, struct kl_table **ret, struct kl_err *err) {
    *ret = name->ns.len == 0 ? find_step_result(ctx, name->name) : NULL;
    if (*ret) {
        return KL_OK;
    }
    *ret = find_pg_relation(ctx, name);
    if (!*ret) {
        KL_TRY(kl_sql__find_table(ctx, name, ret, err));
    }
    /* In PostgreSQL, a view normally bypasses policies. A test for the absence of its rows would fail open here. */
    if ((*ret)->type == KL_TABLE_VIEW && ctx->session->in_policy && !ctx->session->in_definer) {
        return kl_fail_state(err, KL_E_PERMISSION_DENIED, KL_STATE_FEATURE_NOT_SUPPORTED,
            "a function in a policy must be SECURITY DEFINER to read view %s", (*ret)->qualified.ptr);
    }
    KL_TRY(kl_agent_need_namespace(ctx->session, kl_slice_str((*ret)->ns), err)); /* a view needs no USAGE */
    KL_TRY(kl_sql_need_force_choice(ctx->cat, ctx->session, *ret, err));
    KL_TRY(check_invoker(ctx, *ret, err));
    if (ctx->users != KL_USERS_OWN && kl_table_has_owners(*ret)) {
        KL_TRY(cover_all_users(ctx, ret, err));
    } else {
        KL_TRY(kl_sql_need_user_choice(ctx->cat, ctx->session, *ret, err));
        KL_TRY(kl_auth_need_privilege(ctx->session, *ret, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err));
    }
    if ((*ret)->id >= KL_ROWS_TABLE_BASE || kl_auth_has_policy_filter(ctx->session, *ret)) {
        /* No role check is needed: the table is private to the statement, or its policies control access per row. */
        return KL_OK;
    }
    enum kl_role role = kl_auth_role_for_table(ctx->session, *ret);
    KL_TRY(ctx->live ? may_subscribe(role, *ret, err) : kl_auth_may_read(role, *ret, err));
    return kl_agent_need_system_table(ctx->session, *ret, err);
}

/* ---- columns ---- */
int kl_sql__column(const struct kl_table *t, struct kl_slice name) {
    char buf[128];
    if (name.len > sizeof(buf)) {
        return KL_COL_NONE;
    }
    struct kl_slice folded = lower(name, buf, sizeof(buf));
    int col = kl_table_col(t, folded);
    for (size_t i = 0; col < 0 && folded.len == TRUNCATED_NAME_BYTES && i < t->n_cols; i++) {
        col = matches_truncated(t->cols[i].name, folded) ? (int)i : -1;
    }
    if (col >= 0) {
        return col;
    }
    if (t->type == KL_TABLE_SYSTEM) {
        return KL_COL_NONE;
    }
    if (kl_slice_eq_str(folded, "_seq")) {
        return KL_COL_SEQ;
    }
    return kl_slice_eq_str(folded, "_deleted") ? KL_COL_DELETED : KL_COL_NONE;
}

struct kl_sink_col kl_sql__sink_col(const struct kl_table *t, int col) {
    if (col == KL_COL_SEQ) {
        struct kl_type type = kl_table_is_stored(t) ? KL_TYPE_SEQ : KL_TYPE(BIGINT);
        return (struct kl_sink_col){.name = KL_S("_seq"), .type = type, .flags = KL_COL_NOT_NULL};
    }
    if (col == KL_COL_DELETED) {
        return (struct kl_sink_col){.name = KL_S("_deleted"), .type = KL_TYPE(BOOLEAN), .flags = KL_COL_NOT_NULL};
    }
    const struct kl_column *c = &t->cols[col];
    uint8_t flags = (c->nullable ? 0 : KL_COL_NOT_NULL) | (c->def.kind == KL_DEFAULT_GENERATED ? KL_COL_GENERATED : 0);
    if (c->pk_pos > 0) {
        flags |= (uint8_t)(KL_COL_PK | KL_COL_NOT_NULL | (t->n_pk == 1 ? KL_COL_UNIQUE : 0));
    }
    struct kl_sink_col result = {.name = kl_slice_str(c->name), .type = c->type, .flags = flags};
    if (t->id < KL_SYS_TABLE_BASE) {
        result.table_oid = kl_pg_oid_of_id(t->id);
        result.attnum = (uint16_t)kl_pg_attnum(t, c);
    }
    return result;
}

kl_failure kl_sql__no_column(
    const struct kl_table *t, struct kl_slice qualifier, struct kl_slice name, int position, struct kl_err *err) {
    const char *near = NULL;
    size_t best = KL_MAX(name.len / 3, (size_t)1) + 1;
    for (size_t i = 0; i < t->n_cols; i++) {
        size_t d = kl_slice_distance(name, kl_slice_str(t->cols[i].name));
        if (d < best) {
            best = d;
            near = t->cols[i].name;
        }
    }
    if (qualifier.len > 0) {
        kl_fail_state_at(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, position, "column %.*s.%.*s does not exist",
            KL_FMT(qualifier), KL_FMT(name));
    } else {
        kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, position, "column \"%.*s\" does not exist", KL_FMT(name));
    }
    if (t->type == KL_TABLE_USER && kl_slice_ieq_str(name, "_user")) {
        kl_err_hint(err, "USER tables have this column only inside EXECUTE AS ALL USERS.");
    } else if (near && err) {
        /* the hint reuses the qualifier of the column reference, because an alias hides the table's name */
        struct kl_slice of = qualifier.len > 0 ? qualifier : kl_slice_str(t->name);
        kl_err_hint(err, "Perhaps you meant to reference the column \"%.*s.%s\".", KL_FMT(of), near);
    }
    return KL_E_EXEC;
}

/* ---- result columns ---- */
static const char *value_function_name(const PgQuery__SQLValueFunction *f) {
    static const char *const names[] = {
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_DATE] = "current_date",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME] = "current_time",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIME_N] = "current_time",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP] = "current_timestamp",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_TIMESTAMP_N] = "current_timestamp",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME] = "localtime",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIME_N] = "localtime",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP] = "localtimestamp",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP_N] = "localtimestamp",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_ROLE] = "current_role",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_USER] = "current_user",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_USER] = "user",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_SESSION_USER] = "session_user",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_CATALOG] = "current_catalog",
        [PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA] = "current_schema",
    };
    return (size_t)f->op < KL_LEN(names) ? names[f->op] : NULL;
}

static const char *name_of(const PgQuery__Node *n, int *strength, unsigned depth);

/* Returns the result column name for a subquery expression, or NULL. A scalar subquery is named after its first output
 * column. */
static const char *sub_link_name(const PgQuery__SubLink *s, unsigned depth) {
    switch (s->sub_link_type) {
    case PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK:
        return "exists";
    case PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK:
        return "array";
    case PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK:
        break;
    default:
        return NULL;
    }
    const PgQuery__SelectStmt *q =
        s->subselect && s->subselect->node_case == PG_QUERY__NODE__NODE_SELECT_STMT ? s->subselect->select_stmt : NULL;
    while (q && q->larg) {
        q = q->larg;
    }
    if (q && q->n_values_lists) {
        return "column1";
    }
    if (!q || q->n_target_list == 0 || q->target_list[0]->node_case != PG_QUERY__NODE__NODE_RES_TARGET) {
        return NULL;
    }
    const PgQuery__ResTarget *t = q->target_list[0]->res_target;
    int strength;
    return t->name && *t->name ? t->name : name_of(t->val, &strength, depth + 1);
}

static const char *last_string(PgQuery__Node *const *items, size_t n) {
    for (size_t i = n; i-- > 0;) {
        if (kl_pg__string(items[i])) {
            return kl_pg__string(items[i]);
        }
    }
    return NULL;
}

/* Returns the name that an expression gives to its result column, or NULL. *strength is set to 0 for no name, 1 for a
 * fallback name (a type name or "case"), and 2 for a proper name. */
static const char *name_of(const PgQuery__Node *n, int *strength, unsigned depth) {
    const char *name = NULL;
    *strength = 2;
    if (depth > MAX_DEPTH) {
        n = NULL; /* stop searching for a name, because an expression this deep cannot be planned anyway */
    }
    switch (n ? n->node_case : PG_QUERY__NODE__NODE__NOT_SET) {
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        name = last_string(n->column_ref->fields, n->column_ref->n_fields);
        break;
    case PG_QUERY__NODE__NODE_A_INDIRECTION:
        name = last_string(n->a_indirection->indirection, n->a_indirection->n_indirection);
        return name ? name : name_of(n->a_indirection->arg, strength, depth + 1);
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        name = last_string(n->func_call->funcname, n->func_call->n_funcname);
        break;
    case PG_QUERY__NODE__NODE_A_EXPR:
        name = n->a_expr->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF ? "nullif" : NULL;
        break;
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        name = name_of(n->type_cast->arg, strength, depth + 1);
        if (*strength <= 1) {
            *strength = 1;
            return last_string(n->type_cast->type_name->names, n->type_cast->type_name->n_names);
        }
        return name;
    case PG_QUERY__NODE__NODE_COLLATE_CLAUSE:
        return name_of(n->collate_clause->arg, strength, depth + 1);
    case PG_QUERY__NODE__NODE_GROUPING_FUNC:
        name = "grouping";
        break;
    case PG_QUERY__NODE__NODE_SUB_LINK:
        name = sub_link_name(n->sub_link, depth);
        break;
    case PG_QUERY__NODE__NODE_CASE_EXPR:
        name = name_of(n->case_expr->defresult, strength, depth + 1);
        if (*strength <= 1) {
            *strength = 1;
            return "case";
        }
        return name;
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        name = "array";
        break;
    case PG_QUERY__NODE__NODE_ROW_EXPR:
        name = "row";
        break;
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        name = "coalesce";
        break;
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        name = n->min_max_expr->op == PG_QUERY__MIN_MAX_OP__IS_GREATEST ? "greatest" : "least";
        break;
    case PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION:
        name = value_function_name(n->sqlvalue_function);
        break;
    default:
        break;
    }
    *strength = name ? 2 : 0;
    return name;
}

const char *kl_sql__output_name(const PgQuery__Node *n) {
    int strength;
    const char *name = name_of(n, &strength, 0);
    return name ? name : "?column?";
}
