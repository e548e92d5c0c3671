/* Compares the [server] tables of kalam.toml with the production server's configuration, for `kalam migrate --check`.
 *
 * Production's file is only parsed, and never given to a server, because it can name production's storage. Messages
 * name settings without their values, which may be secrets. */
#include "cli/project.h"
#include "server/config.h"
#include "server/toml.h"

#define PRODUCTION_FILE "deploy/server.toml"
#define MODE "security.user_statements"
#define SUPABASE "supabase.enabled"
#define USER_SQL "supabase.user_sql"

/* Adds a setting to the JSON object `ctx`, with its line, and with its value in the format of kl_config_key.def. */
static enum kl_rc add_setting(void *ctx, const char *path, const struct kl_toml *value) {
    kl_auto_buf text = {0};
    if (value->type == KL_TOML_STRING) {
        kl_buf_slice(&text, value->text);
    } else if (value->type == KL_TOML_INTEGER) {
        kl_buf_i64(&text, value->integer);
    } else if (value->type == KL_TOML_BOOLEAN) {
        kl_buf_puts(&text, value->boolean ? "true" : "false");
    } else if (value->type == KL_TOML_ARRAY) {
        for (size_t i = 0; i < value->n_items; i++) {
            kl_buf_printf(&text, "%s%.*s", i > 0 ? "," : "", KL_FMT(value->items[i]));
        }
    } else {
        return KL_OK;
    }
    kl_buf_putc(&text, '\0');
    json_object_set_new(
        ctx, path, json_pack("{s:o, s:i}", "value", json_string_nocheck(text.data), "line", value->line));
    return KL_OK;
}

/* Returns a setting's value, which is the default unless `settings` has it. */
static const char *value_of(const json_t *settings, const char *name) {
    const json_t *setting = json_object_get(settings, name);
    if (setting != NULL) {
        return kl_project__text(setting, "value");
    }
    size_t count;
    const struct kl_config_key *keys = kl_config_keys(&count);
    for (size_t i = 0; i < count; i++) {
        if (strcmp(keys[i].key, name) == 0) {
            return keys[i].def;
        }
    }
    return "";
}

static bool is_on(const json_t *settings, const char *name) { return strcmp(value_of(settings, name), "true") == 0; }

/* Compares the effective modes of users' statements, for which `kalam dev` has other defaults than a server. `local`
 * has the settings of both kinds of table, and `shared` only those of [server]. */
static bool check_mode(struct kl_cli *cli, const struct kl_project *project, const json_t *local, const json_t *shared,
    const json_t *production) {
    static const char *const keys[] = {MODE, USER_SQL};
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (json_object_get(local, keys[i]) != NULL && json_object_get(shared, keys[i]) == NULL) {
            return true; /* the difference is deliberate */
        }
    }
    const bool has_user_sql = json_object_get(local, USER_SQL) == NULL || is_on(local, USER_SQL);
    const bool is_listed = kl_project__is_listed(project) || (is_on(local, SUPABASE) && !has_user_sql);
    const bool will_be_listed = strcmp(value_of(production, MODE), "listed") == 0 ||
                                (is_on(production, SUPABASE) && !is_on(production, USER_SQL));
    if (is_listed && !will_be_listed) {
        const char *hint =
            "Set " MODE " = \"listed\" there. If the difference is deliberate, set it in [dev.server.*] of kalam.toml.";
        return kl_project__fail(
            cli, hint, "users can run only listed statements in development, but any SQL with " PRODUCTION_FILE);
    }
    if (!is_listed && will_be_listed) {
        const char *hint =
            "Name the query files in queries.allowed of kalam.toml, or set " USER_SQL " to the same value in both "
            "files. If the difference is deliberate, set " MODE " in [dev.server.*].";
        return kl_project__fail(
            cli, hint, "users can run any SQL in development, but only listed statements with " PRODUCTION_FILE);
    }
    return true;
}

bool kl_migrate__check_settings(struct kl_cli *cli, const struct kl_project *project) {
    if (!kl_path_exists(PRODUCTION_FILE)) {
        return true;
    }
    json_auto_t *local = json_object(), *shared = json_object(), *production = json_object();
    kl_auto_buf text = {0};
    struct kl_err err = {0};
    if (kl_toml_parse(kl_buf_view(&project->shared), add_setting, shared, &err) != KL_OK ||
        kl_toml_parse(kl_buf_view(&project->server), add_setting, local, &err) != KL_OK) {
        return kl_project__fail(cli, NULL, "kalam.toml: %s", err.msg);
    }
    if (kl_file_read(PRODUCTION_FILE, KL_TOML_MAX_BYTES, &text, &err) != KL_OK ||
        kl_toml_parse(kl_buf_view(&text), add_setting, production, &err) != KL_OK) {
        return kl_project__fail(cli, NULL, PRODUCTION_FILE ": %s", err.msg);
    }

    const char *hint = "Use the same value in both files. If the difference is deliberate, or the setting is a secret, "
                       "move it from [server.*] to [dev.server.*] in kalam.toml.";
    bool ok = true;
    const char *name;
    json_t *setting;
    json_object_foreach(shared, name, setting) {
        if (strcmp(kl_project__text(setting, "value"), value_of(production, name)) != 0) {
            const int line = (int)json_integer_value(json_object_get(setting, "line"));
            const char *problem =
                json_object_get(production, name) != NULL ? "has another value in" : "is missing from";
            ok = kl_project__fail(cli, hint, "kalam.toml:%d: setting %s %s " PRODUCTION_FILE, line, name, problem);
        }
    }
    return ok && check_mode(cli, project, local, shared, production);
}
