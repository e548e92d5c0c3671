/* Parses CREATE VIEW and DROP VIEW. A view is stored as the text of a SELECT. Its names are resolved each time it is
 * queried, and it runs with the privileges and rows of the querying user. The query is bound here to check that it is
 * currently valid. */
#include "sql/bind/search_path.h"
#include "sql/bind/stored_text.h"
#include "sql/command/check_roles.h"
#include "sql/command/import_script.h"
#include "sql/command/parse.h"
#include "sql/depend/depend.h"
#include "sql/depend/session_text.h"

/* Consumes (security_invoker = true). Rejects any other option, because a view cannot have its owner's rights. */
static enum kl_rc take_options(struct kl_parser *p) {
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__need_punct(p, '('));
    bool invoker = kl_sql__take_identifier(p, "security_invoker");
    if (invoker && kl_sql__take_op(p, "=")) {
        struct kl_slice value = kl_sql__tok_body(&p->tok);
        invoker = kl_slice_ieq_str(value, "true") || kl_slice_ieq_str(value, "on");
        kl_sql__advance(p);
    }
    if (!invoker || p->tok.punct != ')') {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "the only supported view option is security_invoker = true");
    }
    return kl_sql__need_punct(p, ')');
}

static enum kl_rc check_name(struct kl_parser *p, const struct kl_table_name *name) {
    if (kl_namespace_is_system(name->ns)) {
        return kl_fail_at(p->err, KL_E_EXEC, name->position, "cannot create view \"%.*s.%.*s\" in a system namespace",
            KL_FMT(name->ns), KL_FMT(name->name));
    }
    KL_TRY(kl_name_check("view", name->name, p->err));
    struct kl_table *t = kl_cat_table(p->ctx->cat, name->ns, name->name);
    if (!t || t->type == KL_TABLE_VIEW) {
        return KL_OK; /* the catalog decides whether an existing view may be replaced */
    }
    enum kl_rc rc = kl_fail_state_at(p->err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE, name->position,
        "Table %.*s already exists", KL_FMT(t->qualified));
    kl_err_hint(p->err, "Tables and views cannot have the same name. Choose a different name.");
    return rc;
}

/* Consumes and binds the view's query. When a view is queried, its names are resolved in a single namespace, so the
 * rest of the search path is ignored here too. */
static enum kl_rc take_view_query(struct kl_parser *p, struct kl_slice *ret) {
    const struct kl_sql_ctx *outside = p->ctx;
    struct kl_session session = *outside->session;
    struct kl_sql_ctx ctx = *outside;
    struct kl_search_path path;
    kl_sql_search_path(ctx.cat, &session, &path);
    session.view_temporary = kl_session_temporary(outside->session);
    session.ns = kl_sql_current_namespace(ctx.cat, outside->session);
    session.in_view = path.n > 0;
    ctx.session = &session;
    p->ctx = &ctx;
    enum kl_rc rc = kl_sql__take_query(p, NULL, ret);
    p->ctx = outside;
    return rc;
}

/* Finds out whether the query of a new view reads a temporary relation. In a view, such a relation hides any other of
 * the same name, so this fails if the search path gives precedence to the other. */
static enum kl_rc reads_temporary(struct kl_parser *p, const struct kl_table_def *def, bool *ret) {
    *ret = false;
    struct kl_slice ns = kl_sql_namespace_of(p->ctx->cat, p->ctx->session, KL_S("pg_temp"), KL_SLICE_NONE);
    if (kl_temporary_number(ns) == 0) {
        return KL_OK;
    }

    /* The query has been bound already. The uses are complete even if the stand-in has another number of columns. */
    const struct kl_table view = {.type = KL_TABLE_VIEW,
        .ns = ns.ptr,
        .name = def->name.ptr,
        .view_sql = def->view_sql.ptr,
        .view_ns = def->view_ns.ptr,
        .n_cols = p->plan->query->select->n_output};
    const struct kl_definition definition = kl_definition_of_view(&view);
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    (void)kl_definition_uses(&definition, p->ctx->cat, &uses, &(struct kl_err){0});

    for (size_t i = 0; i < uses.n; i++) {
        const struct kl_table *t = uses.items[i].table;
        if (t == NULL || !kl_slice_eq_str(ns, t->ns)) {
            continue;
        }
        if (!kl_slice_eq(ns, kl_sql_namespace_of(p->ctx->cat, p->ctx->session, KL_SLICE_NONE, kl_slice_str(t->name)))) {
            return kl_sql__unavailable(p->err, "a view of a name for which the search path hides a temporary relation");
        }
        *ret = true;
    }
    return KL_OK;
}

/* Makes a view temporary if it reads a temporary relation, as PostgreSQL does. `start` is at the view's name. */
static enum kl_rc follow_temporary(struct kl_parser start, struct kl_table_def *def, struct kl_table_name *name) {
    bool reads;
    KL_TRY(reads_temporary(&start, def, &reads));
    if (!reads || kl_temporary_number(name->ns) != 0) {
        return KL_OK;
    }
    KL_TRY(kl_sql__take_new_relation(&start, true, name));
    def->ns = name->ns;
    start.plan->notice = "the view is temporary, because it reads a temporary relation";
    return KL_OK;
}

/* Makes the query of a new view independent of the session, and marks it if an import cannot keep its meaning. */
static enum kl_rc keep_meaning(struct kl_parser *p, struct kl_table_def *def, bool is_invoker) {
    struct kl_slice ns;
    KL_TRY(kl_sql__plan_dup(p->plan, def->ns, &ns, p->err));
    struct kl_table view = {
        .type = KL_TABLE_VIEW, .ns = ns.ptr, .view_ns = def->view_ns.ptr, .n_cols = p->plan->query->select->n_output};
    const struct kl_definition definition = {.kind = KL_DEFINITION_VIEW, .table = &view};
    KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &def->view_sql.ptr, p->err));
    if (!is_invoker) {
        KL_TRY(kl_sql__import_owners_view(p, &def->view_sql.ptr));
    }
    def->view_sql = kl_slice_str(def->view_sql.ptr);
    return KL_OK;
}

enum kl_rc kl_sql__parse_create_view(struct kl_parser *p, bool is_temporary) {
    struct kl_table_name name;
    struct kl_slice text;
    struct kl_table_def *def = KL_ARENA_NEW(p->arena, struct kl_table_def);
    KL_TRY_ALLOC(def, p->err);
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CREATE_VIEW, p->err));
    kl_sql__start_plan(p, KL_PLAN_CREATE_VIEW);
    p->plan->if_not_exists = !p->plan->replace && kl_sql__take(p, "if not exists");
    KL_TRY(kl_sql__reject_keyword(p));
    const struct kl_parser at_name = *p;
    KL_TRY(kl_sql__take_new_relation(p, is_temporary, &name));
    if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_name_list(p));
    }
    bool is_invoker = kl_sql__take(p, "with");
    if (is_invoker) {
        KL_TRY(take_options(p));
    }
    KL_TRY(kl_sql__need(p, "as"));
    KL_TRY(check_name(p, &name));
    KL_TRY(take_view_query(p, &text));
    KL_TRY(kl_sql__check_name_list(p, "CREATE VIEW"));
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.expressions = {text.ptr}, .view = &name}));
    *def = (struct kl_table_def){.ns = name.ns, .name = name.name, .type = KL_TABLE_VIEW, .view_sql = text};
    def->options.lacks_invoker = !is_invoker;
    p->plan->create = def;
    KL_TRY(kl_sql__plan_dup(p->plan,
        kl_cat_resolve_namespace(p->ctx->cat, kl_sql_current_namespace(p->ctx->cat, p->ctx->session)), &def->view_ns,
        p->err));
    KL_TRY(follow_temporary(at_name, def, &name));
    KL_TRY(keep_meaning(p, def, is_invoker));
    return kl_sql__table_label(p, &name, &p->plan->name);
}

enum kl_rc kl_sql__set_view_options(struct kl_parser *p, struct kl_table *view, struct kl_alter *a) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CREATE_VIEW, p->err));
    KL_TRY(take_options(p));
    if (kl_sql__find_comment(kl_slice_str(view->view_sql), KL_PRIVATE_COMMENT) != NULL) {
        kl_fail(p->err, KL_E_UNSUPPORTED, "view %s was imported with its owner's rights", view->qualified.ptr);
        kl_err_hint(
            p->err, "Replace the view WITH (security_invoker = true) and without the comment " KL_PRIVATE_COMMENT ".");
        return KL_E_UNSUPPORTED;
    }
    a->op = KL_ALTER_SECURITY_INVOKER;
    p->plan->alter = a;
    kl_sql__plan_set_table(p->plan, view);
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_view(struct kl_parser *p) {
    struct kl_table_name name;
    KL_TRY(kl_sql__take_drop_target(p, KL_PLAN_DROP_VIEW, "DROP VIEW of several views", &name));
    if (!kl_role_is_admin(p->ctx->session->role) && kl_temporary_number(name.ns) == 0) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "only DBA or System roles can drop views");
    }
    struct kl_table *t = kl_cat_table(p->ctx->cat, name.ns, name.name);
    if (!t) {
        if (p->plan->if_exists) {
            return KL_OK;
        }
        return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name.position,
            "View '%.*s' does not exist", KL_FMT(p->plan->name));
    }
    if (t->type != KL_TABLE_VIEW) {
        enum kl_rc rc =
            kl_fail_at(p->err, KL_E_EXEC, name.position, "\"%.*s\" is a table, not a view", KL_FMT(t->qualified));
        kl_err_hint(p->err, "Use DROP TABLE to remove a table.");
        return rc;
    }
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}
