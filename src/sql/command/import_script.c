/* Implements import_script.h. */
#include "sql/command/import_script.h"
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

enum kl_rc kl_sql__check_imported_view(const struct kl_sql_ctx *ctx, const struct kl_table *view, struct kl_err *err) {
    if (!is_import(ctx->session)) {
        return KL_OK;
    }
    const struct kl_definition definition = kl_definition_of_view(view);
    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses = {0};
    KL_TRY(kl_definition_uses(&definition, ctx->cat, &uses, err));

    for (size_t i = 0; i < uses.n; i++) {
        const struct kl_use *use = &uses.items[i];
        const char *ns = use->kind == KL_USE_FUNCTION ? use->qualifier : "";
        if (use->table != NULL && use->table->type != KL_TABLE_SYSTEM) {
            ns = use->table->ns;
        }
        if (ns[0] != '\0' && !kl_slice_ieq_str(kl_cat_resolve_namespace(ctx->cat, kl_slice_str(view->ns)), ns)) {
            kl_fail(
                err, KL_E_UNSUPPORTED, "cannot import the privileges of a view that uses another schema, \"%s\"", ns);
            kl_err_hint(err, "Views have no privileges of their own. Create this one after the import, in a schema "
                             "without USAGE if it is private.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}
