/* Compares the [server] tables of kalam.toml with the production server's configuration, for `kalam migrate --check`.
 *
 * Production's file is only parsed, and never given to a server, because it can name production's storage. Messages
 * name settings without their values, which may be secrets. */
#include "cli/project.h"
#include "server/config.h"
#include "server/toml.h"

#include <stdlib.h>

#define PRODUCTION_FILE "deploy/server.toml"

static const struct {
    const char *name, *target;
} aliases[] = {
#define KL_CONFIG_ALIAS(key, env, target) {key, target},
#include "../../api/config.def"
};

/* Returns the name under which the server knows a setting. The caller frees it. */
static char *canonical_name(const char *path) {
    const size_t len = strlen("authentication.");
    char *name = strncmp(path, "authentication.", len) == 0 ? kl_xprintf("auth.%s", path + len) : kl_xstrdup(path);
    for (size_t i = 0; i < KL_LEN(aliases); i++) {
        if (strcmp(name, aliases[i].name) == 0) {
            free(name);
            return kl_xstrdup(aliases[i].target);
        }
    }
    return name;
}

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
    kl_autofree char *name = canonical_name(path);
    json_object_set_new(
        ctx, name, json_pack("{s:o, s:i}", "value", json_string_nocheck(text.data), "line", value->line));
    return KL_OK;
}

/* Returns a setting's value in production, which is the default unless the file has it. */
static const char *production_value(const json_t *production, const char *name) {
    const json_t *setting = json_object_get(production, name);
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

bool kl_migrate__check_settings(struct kl_cli *cli, const struct kl_project *project) {
    if (project->shared.len == 0 || !kl_path_exists(PRODUCTION_FILE)) {
        return true;
    }
    json_auto_t *development = json_object(), *production = json_object();
    kl_auto_buf text = {0};
    struct kl_err err = {0};
    if (kl_toml_parse(kl_buf_view(&project->shared), add_setting, development, &err) != KL_OK) {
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
    json_object_foreach(development, name, setting) {
        if (strcmp(kl_project__text(setting, "value"), production_value(production, name)) != 0) {
            const int line = (int)json_integer_value(json_object_get(setting, "line"));
            const char *problem =
                json_object_get(production, name) != NULL ? "has another value in" : "is missing from";
            ok = kl_project__fail(cli, hint, "kalam.toml:%d: setting %s %s " PRODUCTION_FILE, line, name, problem);
        }
    }
    return ok;
}
