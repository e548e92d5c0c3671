/* Finds and reads kalam.toml, and runs a project command. */
#include "cli/project.h"
#include "server/toml.h"

#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define PROJECT_FILE "kalam.toml"

struct loader {
    struct kl_project *project;
    struct kl_err *err;
};

static const char *after_prefix(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

/* Appends a setting to the server's configuration. It keeps its line number, so that the server's errors match
 * kalam.toml. */
static void put_setting(struct kl_buf *out, const char *key, const struct kl_toml *value) {
    int line = 1;
    for (size_t i = 0; i < out->len; i++) {
        line += out->data[i] == '\n';
    }
    for (; line < value->line; line++) {
        kl_buf_putc(out, '\n');
    }

    kl_buf_printf(out, "%s = ", key);
    if (value->type == KL_TOML_STRING) {
        kl_json_str(out, value->text);
    } else if (value->type == KL_TOML_INTEGER) {
        kl_buf_i64(out, value->integer);
    } else if (value->type == KL_TOML_BOOLEAN) {
        kl_buf_puts(out, value->boolean ? "true" : "false");
    } else {
        kl_buf_putc(out, '[');
        for (size_t i = 0; i < value->n_items; i++) {
            kl_buf_puts(out, i > 0 ? ", " : "");
            kl_json_str(out, value->items[i]);
        }
        kl_buf_putc(out, ']');
    }
    kl_buf_putc(out, '\n');
}

/* Stores a key whose value is a string. Returns false if there is no such key. */
static bool set_string(struct kl_project *p, const char *path, struct kl_slice text) {
    const char *format = after_prefix(path, "types.");
    const char *setup = after_prefix(path, "dev.setup."), *run = after_prefix(path, "dev.run.");
    const char *variable = after_prefix(path, "dev.env.");
    enum kl_types_format ignored;
    if (format != NULL && kl_cli__types_format(format, &ignored)) {
        json_object_set_new(p->types, format, json_sprintf("%.*s", KL_FMT(text)));
    } else if (setup != NULL) {
        json_object_set_new(p->setup, setup, json_sprintf("%.*s", KL_FMT(text)));
    } else if (run != NULL) {
        json_object_set_new(p->run, run, json_sprintf("%.*s", KL_FMT(text)));
    } else if (variable != NULL) {
        json_object_set_new(p->env, variable, json_sprintf("%.*s", KL_FMT(text)));
    } else if (strcmp(path, "dev.seed") == 0 && p->seed == NULL) {
        p->seed = kl_xprintf("%.*s", KL_FMT(text));
    } else if (strcmp(path, "dev.app_url") == 0 && p->app_url == NULL) {
        p->app_url = kl_xprintf("%.*s", KL_FMT(text));
    } else if (strcmp(path, "queries.namespace") == 0 && p->namespace_id == NULL) {
        p->namespace_id = kl_xprintf("%.*s", KL_FMT(text));
    } else {
        return false;
    }
    return true;
}

/* Returns the array for a key whose value is a list of strings, or NULL if there is no such key. */
static json_t *list_of(const struct kl_project *p, const char *path) {
    if (strcmp(path, "queries.browser") == 0 || strcmp(path, "queries.backend") == 0) {
        return p->patterns;
    }
    return strcmp(path, "dev.services") == 0 ? p->services : NULL;
}

/* Stores queries.allowed. It has no wildcards, so that a new file cannot be opened to users by accident. */
static enum kl_rc set_query_files(struct kl_project *p, const struct kl_toml *value, struct kl_err *err) {
    json_decref(p->query_files);
    p->query_files = json_array();
    for (size_t i = 0; i < value->n_items; i++) {
        const struct kl_slice path = value->items[i];
        if (path.len == 0 || memchr(path.ptr, '*', path.len) != NULL || memchr(path.ptr, '?', path.len) != NULL) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "line %d: queries.allowed must name each file without wildcards, but has \"%.*s\"", value->line,
                KL_FMT(path));
        }
        json_array_append_new(p->query_files, json_sprintf("%.*s", KL_FMT(path)));
    }
    return KL_OK;
}

/* Stores one key of kalam.toml in the project. */
static enum kl_rc visit_key(void *ctx, const char *path, const struct kl_toml *value) {
    struct loader *l = ctx;
    struct kl_project *p = l->project;
    const char *shared = after_prefix(path, "server.");
    const char *setting = shared != NULL ? shared : after_prefix(path, "dev.server.");
    if (value->type == KL_TOML_TABLE) {
        return KL_OK;
    }
    if (setting != NULL && strcmp(setting, "security.user_statements") == 0 && value->type == KL_TOML_STRING) {
        free(p->user_statements);
        p->user_statements = kl_xprintf("%.*s", KL_FMT(value->text));
    }
    if (setting != NULL && value->type != KL_TOML_FLOAT && value->type != KL_TOML_TABLES) {
        put_setting(&p->server, setting, value);
        if (shared != NULL) {
            put_setting(&p->shared, setting, value);
        }
    } else if (strcmp(path, "queries.allowed") == 0 && value->type == KL_TOML_ARRAY) {
        KL_TRY(set_query_files(p, value, l->err));
    } else if (list_of(p, path) != NULL && value->type == KL_TOML_ARRAY) {
        for (size_t i = 0; i < value->n_items; i++) {
            json_array_append_new(list_of(p, path), json_sprintf("%.*s", KL_FMT(value->items[i])));
        }
    } else if (value->type != KL_TOML_STRING || !set_string(p, path, value->text)) {
        return kl_fail(l->err, KL_E_INVALID_INPUT, "line %d: key \"%s\" is unknown, or cannot be %s", value->line, path,
            kl_toml_type_name(value->type));
    }
    if (KL_MAX(json_object_size(p->setup), json_object_size(p->run)) > KL_PROJECT_COMMANDS_MAX) {
        return kl_fail(
            l->err, KL_E_TOO_LARGE, "line %d: too many commands (maximum %d)", value->line, KL_PROJECT_COMMANDS_MAX);
    }
    if (json_array_size(p->patterns) > KL_PROJECT_PATTERNS_MAX) {
        return kl_fail(
            l->err, KL_E_TOO_LARGE, "line %d: too many patterns (maximum %d)", value->line, KL_PROJECT_PATTERNS_MAX);
    }
    return KL_OK;
}

/* Returns the nearest directory that has a kalam.toml, or NULL. The caller frees it. The search skips the parents'
 * files that belong to other users, because they could contain any command. */
static char *find_project(void) {
    if (kl_path_exists(PROJECT_FILE)) {
        return kl_xstrdup(".");
    }
    kl_autofree char *dir = getcwd(NULL, 0);
    for (char *slash; dir != NULL && (slash = strrchr(dir, '/')) != NULL;) {
        *slash = '\0';
        kl_autofree char *path = kl_xprintf("%s/" PROJECT_FILE, dir);
        struct stat file;
        if (lstat(path, &file) == 0 && file.st_uid == geteuid()) {
            return kl_xprintf("%s/", dir);
        }
    }
    return NULL;
}

char *kl_cli__project_url(void) {
    kl_autofree char *dir = find_project();
    return dir != NULL ? kl_project__dev_url(dir) : NULL;
}

static void project_init(struct kl_project *p) {
    *p = (struct kl_project){.types = json_object(),
        .setup = json_object(),
        .run = json_object(),
        .env = json_object(),
        .services = json_array(),
        .patterns = json_array()};
}

static void project_deinit(struct kl_project *p) {
    json_decref(p->types);
    json_decref(p->setup);
    json_decref(p->run);
    json_decref(p->env);
    json_decref(p->services);
    json_decref(p->query_files);
    json_decref(p->patterns);
    free(p->seed);
    free(p->app_url);
    free(p->namespace_id);
    free(p->user_statements);
    kl_buf_deinit(&p->server);
    kl_buf_deinit(&p->shared);
}

static bool load(struct kl_cli *cli, const char *dir, struct kl_project *project) {
    kl_autofree char *path = kl_xprintf("%s/" PROJECT_FILE, dir);
    kl_auto_buf text = {0};
    struct kl_err err = {0};
    bool ok = kl_file_read(path, KL_TOML_MAX_BYTES, &text, &err) == KL_OK &&
              kl_toml_parse(kl_buf_view(&text), visit_key, &(struct loader){project, &err}, &err) == KL_OK;
    return ok || kl_project__fail(cli, NULL, PROJECT_FILE ": %s", err.msg);
}

bool kl_cli__types(struct kl_cli *cli) {
    kl_autofree char *dir = cli->options.types.format == KL_TYPES_TS ? find_project() : NULL;
    struct kl_project p;
    project_init(&p);
    bool ok = dir == NULL || load(cli, dir, &p);

    /* This command stays in the current directory, because its options have paths. */
    for (size_t i = 0; dir != NULL && strcmp(dir, ".") != 0 && i < json_array_size(p.query_files); i++) {
        const char *path = json_string_value(json_array_get(p.query_files, i));
        kl_autofree char *full = kl_xprintf("%s%s", path[0] == '/' ? "" : dir, path);
        json_array_set_new(p.query_files, i, json_string_nocheck(full));
    }
    ok = ok && kl_project__types(cli, &p);
    project_deinit(&p);
    return ok;
}

bool kl_cli__project(struct kl_cli *cli) {
    enum kl_project_command command = cli->options.project.command;
    if (command == KL_PROJECT_INIT) {
        return kl_project__init(cli);
    }
    kl_autofree char *dir = find_project();
    bool found = dir != NULL && chdir(dir) == 0;
    if (!found && (command == KL_PROJECT_DEV || command == KL_PROJECT_ALLOW)) {
        const char *hint = "Create a project with \"kalam init\".";
        return kl_project__fail(cli, hint, "no " PROJECT_FILE " in this directory or its parents");
    }

    struct kl_project p;
    project_init(&p);
    bool ok = !found || load(cli, ".", &p);
    if (ok && command == KL_PROJECT_ALLOW) {
        ok = kl_project__allow(cli, &p);
    } else if (ok) {
        ok = command == KL_PROJECT_DEV ? kl_project__dev(cli, &p) : kl_project__migrate(cli, &p);
    }
    project_deinit(&p);
    return ok;
}
