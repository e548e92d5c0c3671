/* Parses COMMENT. Only the comments of tables, views, columns, secondary indexes and routines are stored. */
#include "catalog/cron_tables.h"
#include "catalog/pg_relations.h"
#include "catalog/routine.h"
#include "sql/bind/search_path.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"
#include "sql/command/routine_syntax.h"
#include "sql/settings/database.h"

static enum kl_rc comment_text(struct kl_parser *p, struct kl_alter *a) {
    KL_TRY(kl_sql__need(p, "is"));
    int at = kl_sql__here(p);
    if (!kl_sql__take(p, "null")) {
        KL_TRY(kl_sql__take_string(p, &a->comment));
    }
    KL_TRY(kl_sql__need_end(p));
    if (a->comment.len == 0 || !memchr(a->comment.ptr, 0, a->comment.len)) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "a comment cannot contain a NUL character");
}

/* Consumes [[database.]namespace.]table.column. Sets *ret_at to the position of the column name. */
static enum kl_rc comment_column(struct kl_parser *p, struct kl_table_name *name, struct kl_alter *a, int *ret_at) {
    struct kl_slice parts[4];
    int at[4];
    size_t n = 0;
    do {
        if (n == 4) {
            return kl_sql__syntax_error(p);
        }
        at[n] = kl_sql__here(p);
        KL_TRY(kl_sql__take_name(p, &parts[n++]));
    } while (kl_sql__take_punct(p, '.'));
    if (n < 2) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, at[0], "COMMENT ON COLUMN requires table.column or namespace.table.column");
    }
    if (n == 4) {
        KL_TRY(kl_database_check_qualifier(p->ctx->session, parts[0], p->err));
    }

    *name = (struct kl_table_name){.ns = n > 2 ? parts[n - 3] : kl_sql_current_namespace(p->ctx->cat, p->ctx->session),
        .name = parts[n - 2],
        .position = at[0]};
    a->column = parts[n - 1];
    *ret_at = at[n - 1];
    return KL_OK;
}

/* Checks that the caller may comment on t, and that the column exists or the statement names the right kind of
 * relation. at[0] is the position of the relation's name, and at[1] that of the column's. */
static enum kl_rc check_comment(
    struct kl_parser *p, const struct kl_table *t, bool view, const struct kl_alter *a, const int at[2]) {
    bool is_view = t->type == KL_TABLE_VIEW;
    if (is_view) {
        KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CREATE_VIEW, p->err));
    } else {
        KL_TRY(kl_sql__may_alter(p, t));
    }
    if (a->column.len > 0) {
        KL_TRY(kl_sql__reject_system_column(p, a->column, "modify", at[1]));
        return kl_table_col(t, a->column) >= 0 ? KL_OK : kl_sql__no_column(t, KL_S(""), a->column, at[1], p->err);
    }
    if (view && !is_view) {
        enum kl_rc rc = kl_fail_at(p->err, KL_E_EXEC, at[0], "\"%.*s\" is a table, not a view", KL_FMT(t->qualified));
        kl_err_hint(p->err, "Use COMMENT ON TABLE.");
        return rc;
    }
    return view ? KL_OK : kl_sql__need_table(p, t, at[0]);
}

/* Consumes `name ON table`, and checks that the constraint exists. */
static enum kl_rc take_constraint(struct kl_parser *p, struct kl_alter *a) {
    struct kl_parser at_name = *p;
    struct kl_table_name table;
    struct kl_table *t;
    KL_TRY(kl_sql__take_name(p, &a->column));
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(kl_sql__take_table(p, &table));
    KL_TRY(kl_sql__lookup_table(p, &table, &t));
    KL_TRY(kl_sql__may_alter(p, t));
    return t->n_pk > 0 && kl_slice_ieq_str(a->column, t->pk_name) ? KL_OK : kl_sql__take_validate(&at_name, t, a);
}

/* Consumes `name ON table`, and checks that the table has such a policy or trigger. */
static enum kl_rc take_rule(struct kl_parser *p, bool is_policy) {
    struct kl_slice name;
    struct kl_table_name table;
    struct kl_table *t;
    KL_TRY(kl_sql__take_spelled_name(p, &name));
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(kl_sql__take_table(p, &table));
    KL_TRY(kl_sql__lookup_table(p, &table, &t));
    KL_TRY(kl_sql__may_alter(p, t));

    kl_autofree char *stored = kl_xprintf("%.*s", KL_FMT(is_policy ? name : kl_utf8_cut(name, KL_NAME_PARSED_BYTES)));
    if (is_policy ? kl_table_policy(t, stored) != NULL : kl_table_trigger(t, stored) != NULL) {
        return KL_OK;
    }
    return kl_fail_state(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, "%s \"%s\" for table \"%s\" does not exist",
        is_policy ? "policy" : "trigger", stored, t->name);
}

/* Consumes the kind and name of an object whose comment is not stored, and checks that it exists. */
static enum kl_rc take_other_object(struct kl_parser *p, struct kl_alter *a) {
    struct kl_table_name name;
    int at = kl_sql__here(p);
    bool exists;
    enum kl_sqlstate state = KL_STATE_UNDEFINED_OBJECT;
    KL_TRY(kl_auth_reject_bound(p->ctx->session, "COMMENT", p->err));
    if (kl_sql__take(p, "constraint")) {
        return take_constraint(p, a);
    }
    bool is_policy = kl_sql__take(p, "policy");
    if (is_policy || kl_sql__take(p, "trigger")) {
        return take_rule(p, is_policy);
    }
    if (kl_sql__take(p, "index")) {
        KL_TRY(kl_sql__take_table(p, &name));
        exists = kl_sql__index_exists(p->ctx->cat, &name);
        state = KL_STATE_UNDEFINED_TABLE;
    } else if (kl_sql__take(p, "sequence")) {
        struct kl_table *t;
        KL_TRY(kl_sql__take_table(p, &name));
        exists = kl_cat_sequence(p->ctx->cat, name.ns, name.name, &t) != NULL;
        state = KL_STATE_UNDEFINED_TABLE;
    } else if (kl_sql__take(p, "schema")) {
        KL_TRY(kl_sql__take_namespace(p, &name.ns));
        exists = kl_cat_namespace(p->ctx->cat, name.ns) != NULL;
        state = KL_STATE_INVALID_SCHEMA_NAME;
    } else if (kl_sql__take(p, "type") || kl_sql__take(p, "domain")) {
        KL_TRY(kl_sql__take_qualified(p, false, &name));
        exists = kl_cat_user_type(p->ctx->cat, name.ns, name.name) != NULL;
    } else if (kl_sql__take(p, "extension")) {
        KL_TRY(kl_sql__take_name(p, &name.name));
        exists = kl_slice_eq_str(name.name, "plpgsql") ||
                 (kl_slice_eq_str(name.name, KL_CRON_EXTENSION) && kl_cat_cron_jobs(p->ctx->cat) != NULL);
        for (size_t i = 0; i < KL_PG_EXTENSIONS; i++) {
            exists |= kl_slice_eq_str(name.name, kl_pg_extensions[i].name);
        }
    } else if (p->tok.kind == KL_TOK_WORD) {
        return kl_sql__unsupported_here(p, "COMMENT ON this kind of object", NULL);
    } else {
        return kl_sql__syntax_error(p);
    }
    return exists ? KL_OK : kl_fail_state_at(p->err, KL_E_NOT_FOUND, state, at, "the object of COMMENT does not exist");
}

/* Consumes `INDEX name` if it names a secondary index, and returns the name of its table in *ret. */
static bool take_index(struct kl_parser *p, struct kl_alter *a, struct kl_table_name *ret) {
    struct kl_parser ahead = *p;
    if (!kl_sql__take(&ahead, "index") || kl_sql__take_table(&ahead, ret) != KL_OK) {
        return false;
    }
    struct kl_table *t;
    const struct kl_index *x = kl_cat_index(p->ctx->cat, ret->ns, ret->name, &t);
    if (x == NULL) {
        return false;
    }
    a->index_id = x->id;
    ret->name = kl_slice_str(t->name);
    *p = ahead;
    return true;
}

/* Parses what follows COMMENT ON FUNCTION, PROCEDURE or ROUTINE. */
static enum kl_rc comment_routine(struct kl_parser *p, enum kl_routine_kind kind, struct kl_alter *a) {
    KL_TRY(kl_sql__take_commented_function(p, kind));
    KL_TRY(comment_text(p, a));
    p->plan->routine->function.comment = kl_arena_printf(p->arena, "%.*s", KL_FMT(a->comment));
    return p->plan->routine->function.comment != NULL ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__parse_comment(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_alter *a = KL_ARENA_NEW(p->arena, struct kl_alter);
    int at[2] = {0};
    bool view = false;
    KL_TRY_ALLOC(a, p->err);
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to comment");
    }
    static const char *const routines[] = {
        [KL_ROUTINE_FUNCTION] = "function", [KL_ROUTINE_PROCEDURE] = "procedure", [KL_ROUTINE_ANY] = "routine"};
    for (size_t i = 0; i < KL_LEN(routines); i++) {
        if (kl_sql__take(p, routines[i])) {
            return comment_routine(p, (enum kl_routine_kind)i, a);
        }
    }

    kl_sql__start_plan(p, KL_PLAN_COMMENT);
    a->op = KL_ALTER_COMMENT;
    if (kl_sql__take(p, "column")) {
        KL_TRY(comment_column(p, &name, a, &at[1]));
    } else if (kl_sql__take(p, "table") || (view = kl_sql__take(p, "view"))) {
        KL_TRY(kl_sql__take_table(p, &name));
    } else if (!take_index(p, a, &name)) {
        KL_TRY(take_other_object(p, a));
        kl_sql__plan_no_op(
            p, "COMMENT", "comments are stored only for tables, views, columns, secondary indexes and routines");
        return comment_text(p, a);
    }
    at[0] = name.position;
    KL_TRY(comment_text(p, a));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(check_comment(p, t, view, a, at));
    kl_sql__plan_set_table(p->plan, t);
    p->plan->alter = a;
    return kl_sql__table_label(p, &name, &p->plan->name);
}
