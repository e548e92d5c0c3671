/* Implements import_script.h. */
#include "sql/command/import_script.h"
#include "sql/bind/stored_text.h"
#include "sql/command/parse.h"
#include "sql/depend/depend.h"
#include "sql/settings/settings.h"

/* Returns true if the session has a PostgreSQL connection on which the setting has this value. */
static bool has_setting(const struct kl_session *s, const char *name, const char *expected) {
    kl_auto_arena arena;
    struct kl_slice value;
    kl_arena_init(&arena, 0);
    return s->connection != NULL &&
           kl_settings_get(s->connection->settings, kl_slice_str(name), &arena, &value, NULL) == KL_OK &&
           kl_slice_eq_str(value, expected);
}

static bool is_import(const struct kl_session *s) {
    return has_setting(s, "row_security", "off") && has_setting(s, "search_path", "");
}

bool kl_session_starts_tables_closed(const struct kl_session *s) {
    return is_import(s) || has_setting(s, "kalam.initial_privileges", "off");
}

/* Adds a comment to the view's query, unless it has it. */
static enum kl_rc add_comment(struct kl_parser *p, struct kl_table *view, const char *comment) {
    if (strstr(view->view_sql, comment) != NULL) {
        return KL_OK;
    }

    /* The comment follows the first token, because the parser of DDL drops a leading one. */
    struct kl_parser at;
    kl_sql__parser_init(&at, NULL, kl_slice_str(view->view_sql), NULL);
    const char *rest = at.tok.text.ptr + at.tok.text.len;
    view->view_sql =
        kl_arena_printf(&p->plan->arena, "%.*s %s%s", (int)(rest - view->view_sql), view->view_sql, comment, rest);
    return view->view_sql != NULL ? KL_OK : kl_sql__no_memory(p->err);
}

enum kl_rc kl_sql__import_view(struct kl_parser *p, struct kl_table *view, bool is_invoker) {
    const struct kl_sql_ctx *ctx = p->ctx;
    struct kl_err *err = p->err;
    const struct kl_table *old = kl_cat_table(ctx->cat, p->plan->create->ns, p->plan->create->name);
    for (unsigned role = 0; old != NULL && old->type == KL_TABLE_VIEW && role < KL_USER_ROLES; role++) {
        if (strstr(old->view_sql, KL_UNGRANTED_COMMENT(role)) != NULL) {
            KL_TRY(add_comment(p, view, KL_UNGRANTED_COMMENT(role)));
        }
    }
    if (!is_import(ctx->session)) {
        return KL_OK;
    }
    const struct kl_definition definition = kl_definition_of_view(view);
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    KL_TRY(kl_definition_uses(&definition, ctx->cat, &uses, err));

    bool reads_table = false;
    for (size_t i = 0; i < uses.n; i++) {
        const struct kl_use *use = &uses.items[i];
        const char *ns = use->kind == KL_USE_FUNCTION ? use->qualifier : "";
        if (use->table != NULL && use->table->type != KL_TABLE_SYSTEM) {
            ns = use->table->ns;
            reads_table |= use->kind == KL_USE_RELATION;
        }
        if (ns[0] != '\0' && !kl_slice_ieq_str(kl_cat_resolve_namespace(ctx->cat, kl_slice_str(view->ns)), ns)) {
            kl_fail(
                err, KL_E_UNSUPPORTED, "cannot import the privileges of a view that uses another schema, \"%s\"", ns);
            kl_err_hint(err, "Views have no privileges of their own. Create this one after the import, in a schema "
                             "without USAGE if it is private.");
            return KL_E_UNSUPPORTED;
        }
    }
    if (is_invoker && reads_table) {
        KL_TRY(add_comment(p, view, KL_UNGRANTED_COMMENT(KL_GRANTEE_ANONYMOUS)));
        return add_comment(p, view, KL_UNGRANTED_COMMENT(KL_GRANTEE_USER));
    }
    p->plan->notice = "users cannot read the view, because its privileges cannot be imported";
    return add_comment(p, view, KL_PRIVATE_COMMENT);
}
