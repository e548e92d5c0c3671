#include "sql/command/import_script.h"
#include "sql/bind/stored_text.h"
#include "sql/command/parse.h"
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

enum kl_rc kl_sql__import_owners_view(struct kl_parser *p, const char **sql) {
    if (!is_import(p->ctx->session) || kl_sql__find_comment(kl_slice_str(*sql), KL_PRIVATE_COMMENT) != NULL) {
        return KL_OK;
    }
    p->plan->notice = "users cannot read the view, because its owner's rights cannot be imported";

    /* The comment follows the first token, because the parser of DDL drops a leading one. */
    struct kl_parser at;
    kl_sql__parser_init(&at, NULL, kl_slice_str(*sql), NULL);
    const char *rest = at.tok.text.ptr + at.tok.text.len;
    *sql = kl_arena_printf(&p->plan->arena, "%.*s " KL_PRIVATE_COMMENT "%s", (int)(rest - *sql), *sql, rest);
    return *sql != NULL ? KL_OK : kl_fail_memory(p->err);
}
