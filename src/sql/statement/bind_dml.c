/* Binds UPDATE, DELETE and TRUNCATE. If the condition and the assignments are native expressions, the writer thread
 * evaluates them directly on the rows that the access path finds. Otherwise (with FROM, USING, WITH, subqueries or
 * catalog functions), a separate query determines the affected rows and their new values; see bind_source.c. */
#include "auth/agent.h"
#include "auth/privilege.h"
#include "sql/bind/policy/settings.h"
#include "sql/statement/write.h"

enum kl_rc kl_sql__may_write(struct kl_binder *b, struct kl_table *t, const char *verb, struct kl_err *err) {
    if (t->type == KL_TABLE_SYSTEM) {
        KL_TRY(kl_auth_may_read(b->ctx->session->role, t, err));
        return kl_fail(err, KL_E_EXEC, "Cannot %s system table '%.*s'", verb, KL_FMT(t->qualified));
    }
    if (t->type == KL_TABLE_VIEW) {
        const char *action = verb;
        if (strcmp(verb, "insert") == 0) {
            action = "insert into";
        } else if (strcmp(verb, "delete") == 0) {
            action = "delete from";
        } else if (strcmp(verb, "merge") == 0) {
            return kl_fail(err, KL_E_UNSUPPORTED, "cannot execute MERGE on view \"%s\"", t->name);
        }
        return kl_fail(err, KL_E_EXEC, "cannot %s view \"%s\"", action, t->name);
    }
    KL_TRY(kl_agent_need_namespace(b->ctx->session, kl_slice_str(t->ns), err));
    KL_TRY(kl_sql_need_force_choice(b->ctx->cat, b->ctx->session, t, err));
    KL_TRY(b->ctx->users == KL_USERS_OWN ? kl_sql_need_user_choice(b->ctx->cat, b->ctx->session, t, err) : KL_OK);
    if (kl_auth_has_policy_filter(b->ctx->session, t)) {
        return KL_OK;
    }
    return kl_auth_may_write(kl_auth_role_for_table(b->ctx->session, t), t, err);
}

enum kl_rc kl_sql__open_target(struct kl_binder *b, const PgQuery__RangeVar *v, const char *verb, struct kl_err *err) {
    struct kl_rel_name name = kl_sql__rel_name(b, v);
    struct kl_table *t;
    KL_TRY(kl_sql__find_table(b->ctx, &name, &t, err));
    b->table = t; /* the caller may classify an error by the table */
    KL_TRY(kl_sql__may_write(b, t, verb, err));
    return kl_sql__binder_scope(b, t, v->alias, true, err);
}

/* Opens the target table, and creates plan->dml. */
static enum kl_rc open_target(
    struct kl_binder *b, const PgQuery__RangeVar *v, const char *verb, struct kl_plan_dml **ret, struct kl_err *err) {
    struct kl_plan_dml *dml = KL_ARENA_NEW(b->eb.arena, struct kl_plan_dml);
    KL_TRY_ALLOC(dml, err);
    KL_TRY(kl_sql__open_target(b, v, verb, err));
    dml->slots = b->slots;
    dml->n_slots = b->n_slots;
    b->plan->dml = dml;
    *ret = dml;
    return KL_OK;
}

/* ---- Native evaluation ---- */
static enum kl_rc bind_native(
    struct kl_binder *b, const struct kl_change_parts *parts, struct kl_plan_dml *dml, struct kl_err *err) {
    if (parts->with || parts->n_from > 0) {
        const char *from_keyword = b->plan->kind == KL_PLAN_UPDATE ? "FROM" : "USING";
        return kl_fail(err, KL_E_UNSUPPORTED, "%s with %s is not supported here", kl_write_keyword(b->plan),
            parts->with ? "WITH" : from_keyword);
    }
    struct kl_expr *filter = NULL;
    enum kl_rc rc = kl_sql__bind_set_exprs(b, &parts->set, &dml->set_exprs, err);
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_prefix(err, "SET of UPDATE");
    }
    KL_TRY(rc);
    rc = parts->where ? kl_sql__bind_condition(b, parts->where, "WHERE", &filter, err) : KL_OK;
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_prefix(err, "WHERE of %s", kl_write_keyword(b->plan));
    }
    KL_TRY(rc);
    dml->filter = filter;
    return KL_OK;
}

static enum kl_rc choose_access(struct kl_binder *b, const struct kl_plan_dml *dml, struct kl_err *err) {
    struct kl_access_input in = {.table = b->table,
        .misses_constants = b->ctx->misses_constants,
        .slots = b->slots,
        .n_slots = b->n_slots,
        .filter = dml->filter,
        .policy_filter = b->plan->policy_filter,
        .plan = b->plan,
        .arena = b->eb.arena};
    return kl_sql__choose_access(&in, &b->plan->access, err);
}

/* ---- Evaluation by a source query ---- */
/* Fills set_exprs with NULL for each DEFAULT assignment and with a placeholder for all others, whose values come from
 * the rows of the source query. */
static enum kl_rc mark_defaults(
    struct kl_binder *b, const struct kl_change_parts *parts, struct kl_plan_dml *dml, struct kl_err *err) {
    struct kl_expr *placeholder;
    KL_TRY(kl_expr_const(&b->eb, kl_val_null(KL_T_NULL), &placeholder, err));
    dml->set_exprs = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, parts->set.n + 1);
    KL_TRY_ALLOC(dml->set_exprs, err);
    for (size_t i = 0; i < parts->set.n; i++) {
        dml->set_exprs[i] = parts->set.values[i] != NULL ? placeholder : NULL;
    }
    return KL_OK;
}

/* Binds the source query, and RETURNING, which can add outputs to it. */
static enum kl_rc bind_by_query(
    struct kl_binder *b, const struct kl_change_parts *parts, struct kl_returning returning, struct kl_err *err) {
    __attribute__((cleanup(kl_write_source__deinit))) struct kl_write_source source = {0};
    PgQuery__SelectStmt *s;
    KL_TRY(mark_defaults(b, parts, b->plan->dml, err));
    KL_TRY(kl_sql__change_source(b, parts, &s, err));
    KL_TRY(kl_write_source__open(&source, b, s, parts->relation, err));
    returning.joined = parts->n_from > 0 ? &source : NULL;
    KL_TRY(kl_sql__bind_returning(b, &returning, err));
    return kl_write_source__close(&source);
}

/* ---- UPDATE, DELETE and TRUNCATE ---- */

/* Binds an UPDATE or DELETE directly if possible, and otherwise with a query that selects its rows and values. */
static enum kl_rc bind_change(
    struct kl_binder *b, const struct kl_change_parts *parts, struct kl_plan_dml *dml, struct kl_err *err) {
    struct kl_err native = {0};
    if (!parts->where && b->ctx->http_options) {
        kl_fail(err, KL_E_INVALID_SQL, "%s requires a WHERE clause", kl_write_keyword(b->plan));
        kl_err_hint(err, "To affect every row, use WHERE TRUE.");
        return KL_E_INVALID_SQL;
    }
    dml->set_cols = parts->set.cols;
    dml->n_set = parts->set.n;
    KL_TRY(kl_sql__check_deleted(b, parts->where, err));
    KL_TRY(kl_sql__open_write(b, err));

    const struct kl_returning returning = {.list = parts->returning, .n = parts->n_returning, .with = parts->with};
    enum kl_rc rc = bind_native(b, parts, dml, &native);
    if (rc == KL_E_UNSUPPORTED && !b->ctx->forbids_source_query) {
        b->plan->n_derived = 0; /* discard the state left by the failed attempt */
        KL_TRY(bind_by_query(b, parts, returning, err));
        return kl_sql__bind_write_policies(b, err);
    }
    if (rc != KL_OK) {
        if (err) {
            *err = native;
        }
        return rc;
    }
    KL_TRY(kl_sql__bind_returning(b, &returning, err));
    KL_TRY(kl_sql__bind_write_policies(b, err));
    return choose_access(b, dml, err);
}

enum kl_rc kl_sql__bind_update(struct kl_binder *b, PgQuery__UpdateStmt *s, struct kl_err *err) {
    struct kl_plan_dml *dml;
    struct kl_change_parts parts = {.relation = s->relation,
        .from = s->from_clause,
        .n_from = s->n_from_clause,
        .where = s->where_clause,
        .with = s->with_clause,
        .returning = s->returning_list,
        .n_returning = s->n_returning_list};
    b->plan->kind = KL_PLAN_UPDATE;
    KL_TRY(open_target(b, s->relation, "update", &dml, err));
    if (b->table->type == KL_TABLE_STREAM) {
        kl_fail(err, KL_E_EXEC, "UPDATE not supported for STREAM tables");
        kl_err_hint(err, "INSERT the row again; it replaces the older row with the same primary key.");
        return KL_E_EXEC;
    }
    KL_TRY(kl_sql__resolve_set(b, s->target_list, s->n_target_list, &parts.set, err));
    return bind_change(b, &parts, dml, err);
}

enum kl_rc kl_sql__bind_delete(struct kl_binder *b, PgQuery__DeleteStmt *s, struct kl_err *err) {
    struct kl_plan_dml *dml;
    struct kl_change_parts parts = {.relation = s->relation,
        .from = s->using_clause,
        .n_from = s->n_using_clause,
        .where = s->where_clause,
        .with = s->with_clause,
        .returning = s->returning_list,
        .n_returning = s->n_returning_list};
    b->plan->kind = KL_PLAN_DELETE;
    KL_TRY(open_target(b, s->relation, "delete", &dml, err));
    return bind_change(b, &parts, dml, err);
}

/* A TRUNCATE of several tables has already been split by kl_sql_split_compound, unless it is nested in another
 * statement. */
enum kl_rc kl_sql__bind_truncate(struct kl_binder *b, const PgQuery__TruncateStmt *s, struct kl_err *err) {
    struct kl_plan_dml *dml;
    if (s->n_relations != 1) {
        return kl_fail(err, KL_E_UNSUPPORTED, "TRUNCATE of several tables is not supported");
    }
    b->plan->kind = KL_PLAN_DELETE;
    b->plan->truncate = true;
    b->plan->restart = s->restart_seqs;
    b->plan->cascade = s->behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE;
    KL_TRY(open_target(b, s->relations[0]->range_var, "truncate", &dml, err));
    KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, KL_PRIVILEGE_TRUNCATE, KL_WHOLE_TABLE, err));
    KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, KL_PRIVILEGE_DELETE, KL_WHOLE_TABLE, err));
    if (!kl_auth_may_truncate(b->ctx->session, b->table)) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied to truncate table %s", b->table->qualified.ptr);
        kl_err_hint(err, "Use DELETE .. WHERE TRUE to remove the rows that the table's policies allow you to delete.");
        return KL_E_PERMISSION_DENIED;
    }
    return kl_sql__open_write(b, err);
}
