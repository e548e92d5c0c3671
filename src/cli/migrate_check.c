/* Implements `kalam migrate --check`, which applies the migrations to a temporary server, and reports what would fail
 * in production. It needs only the project's files. It continues after a problem, so that one run names them all. */
#include "catalog/allow_list.h"
#include "cli/project.h"

#include <stdlib.h>

/* The account that binds the users' queries. Its id is a UUID, as auth.uid() requires. */
#define UNBOUND                                                                                                        \
    "SELECT DISTINCT name, description::jsonb ->> 'error' AS error FROM pg_catalog.kalam_allowed_requests() "          \
    "WHERE starts_with(name, '" KL_ALLOWED_PREFIX "') AND description::jsonb ->> 'error' IS NOT NULL ORDER BY name"
#define CHECK_USER "00000000-0000-4000-8000-000000000001"

/* One row for each thing that ALLOW has opened, so that every DISALLOW removes a row. */
#define ALLOWED                                                                                                        \
    "WITH o AS (SELECT 'ALLOW ' || operation AS head, ' ON ' || namespace_id || '.' || object_name AS tail, * "        \
    "FROM system.allowed_operations) SELECT definition FROM system.allowed_statements "                                \
    "UNION ALL SELECT head || tail FROM o UNION ALL SELECT head || tail || ' RETURNING' FROM o WHERE returns_rows "    \
    "UNION ALL SELECT head || ' (' || name || ')' || tail FROM o, unnest(columns) name"

/* ---- breaking changes ---- */

/* Adds an object, and frees its name. Overloads are numbered, so that the loss of one is noticed. `table` is the row of
 * SHOW TABLES, or NULL.
 *
 * The time of its creation identifies a table, and an ordinal position identifies its column. Other objects have no
 * rows to lose, and some changes require dropping them, so their names identify them. */
static void add_object(json_t *schema, char *name, const json_t *table) {
    kl_autofree char *key = kl_xstrdup(name);
    for (size_t number = 2; json_object_get(schema, key) != NULL; number++) {
        free(key);
        key = kl_xprintf("one of %zu overloads of %s", number, name);
    }
    free(name);

    json_auto_t *list = json_loads(kl_project__text(table, "columns"), 0, NULL);
    json_t *columns = json_object(), *column;
    size_t i;
    json_array_foreach(list, i, column) { json_object_set(columns, kl_project__text(column, "column_name"), column); }
    const bool has_rows = table != NULL && strcasecmp(kl_project__text(table, "table_type"), "view") != 0;
    json_t *created_at = has_rows ? json_object_get(table, "created_at") : NULL;
    json_object_set_new(schema, key, json_pack("{s:o, s:O*}", "columns", columns, "created_at", created_at));
}

json_t *kl_migrate__schema(struct kl_cli *cli) {
    json_t *tables = kl_project__rows(cli, "SHOW TABLES");
    json_t *functions =
        tables != NULL ? kl_project__rows(cli, "SELECT * FROM system.routines WHERE result_type <> 'trigger'") : NULL;
    json_t *allowed = functions != NULL ? kl_project__rows(cli, ALLOWED) : NULL;
    json_t *schema = allowed != NULL ? json_object() : NULL, *row;
    size_t i;
    json_array_foreach(tables, i, row) {
        char *name = kl_xprintf("%s.%s", kl_project__text(row, "namespace_id"), kl_project__text(row, "table_name"));
        add_object(schema, name, row);
    }
    json_array_foreach(functions, i, row) {
        char *name = kl_xprintf("%s.%s()", kl_project__text(row, "namespace_id"), kl_project__text(row, "name"));
        add_object(schema, name, NULL);
    }
    json_array_foreach(allowed, i, row) { add_object(schema, kl_xstrdup(kl_project__text(row, "definition")), NULL); }
    json_decref(allowed);
    json_decref(tables);
    json_decref(functions);
    return schema;
}

static bool is_nullable(const json_t *column) { return json_is_true(json_object_get(column, "is_nullable")); }

static bool is_required(const json_t *column) {
    return column != NULL && !is_nullable(column) && !kl_types__has_default(column);
}

/* Returns true if two definitions of a column have the same type. The data type of an enum is TEXT. */
static bool has_same_type(const json_t *old, const json_t *now) {
    return json_equal(json_object_get(old, "data_type"), json_object_get(now, "data_type")) &&
           (json_object_get(old, "enum_labels") == NULL) == (json_object_get(now, "enum_labels") == NULL);
}

static bool has_lost_label(const json_t *old, const json_t *now) {
    const json_t *before = json_object_get(old, "enum_labels"), *after = json_object_get(now, "enum_labels");
    size_t n_found = 0;
    for (size_t i = 0; i < json_array_size(before); i++) {
        for (size_t k = 0; k < json_array_size(after); k++) {
            n_found += json_equal(json_array_get(before, i), json_array_get(after, k));
        }
    }
    return n_found < json_array_size(before);
}

/* Describes how a column's change breaks clients, or returns NULL if it does not. One definition may be NULL. */
static const char *column_change(const json_t *old, const json_t *now, bool has_rows) {
    if (now == NULL) {
        return "was dropped or renamed";
    }
    if (has_rows && old != NULL &&
        !json_equal(json_object_get(old, "ordinal_position"), json_object_get(now, "ordinal_position"))) {
        return "was replaced by another column";
    }
    if (old != NULL && !has_same_type(old, now)) {
        return "has another type";
    }
    if (has_lost_label(old, now)) {
        return "has lost a label of its enum";
    }
    if (is_nullable(old) && !is_nullable(now)) {
        return "became NOT NULL";
    }
    return is_required(now) && !is_required(old) ? "is NOT NULL and has no default" : NULL;
}

size_t kl_migrate__compare(struct kl_cli *cli, json_t *before, json_t *after) {
    size_t count = 0;
    const char *name, *column;
    json_t *object, *definition;
    json_object_foreach(before, name, object) {
        const json_t *successor = json_object_get(after, name), *created_at = json_object_get(object, "created_at");
        if (successor == NULL) {
            kl_project__log(cli, "breaking", "%s was dropped or renamed", name);
            count++;
            continue;
        }
        if (created_at != NULL && !json_equal(created_at, json_object_get(successor, "created_at"))) {
            kl_project__log(cli, "breaking", "%s was replaced by another object", name);
            count++;
            continue;
        }
        json_t *old = json_object_get(object, "columns"), *now = json_object_get(successor, "columns");
        json_t *both = json_copy(old);
        json_object_update(both, now);
        json_object_foreach(both, column, definition) {
            const char *change =
                column_change(json_object_get(old, column), json_object_get(now, column), created_at != NULL);
            if (change != NULL) {
                kl_project__log(cli, "breaking", "column %s.%s %s", name, column, change);
                count++;
            }
        }
        json_decref(both);
    }
    return count;
}

/* ---- entries of ALLOW ---- */

/* Returns true if a statement has this word, or this quoted name. */
static bool has_word(struct kl_slice statement, const char *word) {
    size_t position = 0;
    for (struct kl_slice token; (token = kl_cli__next_token(statement, &position)).len > 0;) {
        bool is_quoted = token.ptr[0] == '"' && token.len > 2;
        if (kl_slice_ieq_str(is_quoted ? kl_slice(token.ptr + 1, token.len - 2) : token, word)) {
            return true;
        }
    }
    return false;
}

/* Reports the problem of a row of system.allowed_operations, at the last ALLOW that names its object and operation.
 * There is none if the object has been renamed since. */
static void report_operation(struct kl_cli *cli, const struct kl_migrations *list, const json_t *row) {
    kl_autofree char *message = kl_xprintf(
        "users cannot use \"%s\": %s", kl_project__text(row, "definition"), kl_project__text(row, "problem"));
    const char *hint = "Add the missing privilege, key or argument in a migration, or remove the entry.";
    for (size_t i = list->n; i-- > 0;) {
        const struct kl_migration *m = &list->files[i];
        for (size_t k = m->n_steps; k-- > 0;) {
            const struct kl_slice text = m->steps[k].text;
            if (has_word(text, "allow") && has_word(text, kl_project__text(row, "operation")) &&
                has_word(text, kl_project__text(row, "object_name"))) {
                kl_migrate__fail_at(cli, m, m->steps[k].offset, message, hint);
                return;
            }
        }
    }
    kl_project__fail(cli, hint, "%s", message);
}

/* Returns false after reporting the entries of ALLOW that the role user cannot use, if there are any. */
static bool check_operations(struct kl_cli *cli, const struct kl_migrations *files) {
    json_auto_t *rows = kl_project__rows(cli, "SELECT * FROM system.allowed_operations WHERE problem IS NOT NULL");
    for (size_t i = 0; i < json_array_size(rows); i++) {
        report_operation(cli, files, json_array_get(rows, i));
    }
    return rows != NULL && json_array_size(rows) == 0;
}

/* Warns of each query whose entry a migration names, which it does to drop it. This is not an error, because a query
 * may return after its table has been fixed. */
static void warn_of_dropped(struct kl_cli *cli, const struct kl_migrations *files, const struct kl_request_list *list) {
    for (const struct kl_migration *m = files->files; m < files->files + files->n; m++) {
        for (size_t i = 0; m->text.len > 0 && i < list->n_entries; i++) {
            const struct kl_allow_entry *e = &list->entries[i];
            const struct kl_slice hash = kl_allowed_hash(kl_slice_str(e->name));
            if (memmem(m->text.data, m->text.len, hash.ptr, hash.len) != NULL) {
                kl_project__log(cli, "warning",
                    "%s:%u: %s drops the entry of this query, but the release adds it again", e->query->path,
                    e->query->line, m->name);
            }
        }
    }
}

/* ---- the command ---- */

/* Binds the first `n` queries with the rights of the connected account. Returns false after reporting new errors. */
static bool bind_queries(struct kl_cli *cli, struct kl_types_query *queries, size_t n, const char *ns) {
    struct kl_err err = {0};
    size_t n_invalid = 0;
    enum kl_rc rc = kl_types__describe(cli, &(struct kl_types_queries){queries, n}, ns, &n_invalid, &err);
    return kl_project__ok(cli, rc, &err) && n_invalid == 0;
}

/* Reads the definitions of the running `kalam dev` into *ret, which stays NULL if there is none. */
static bool read_development(struct kl_cli *cli, json_t **ret) {
    kl_autofree char *url = kl_project__dev_url(".");
    if (url == NULL || cli->options.project.ignore_dev) {
        return true;
    }
    *ret = kl_project__connect(cli) ? kl_migrate__definitions(cli) : NULL;
    kl_client_free(cli->client);
    cli->client = NULL;
    return *ret != NULL;
}

/* Runs the checks on the temporary server. The client is no longer that of root afterward. */
static bool check_server(struct kl_cli *cli, const struct kl_project *project, const struct kl_local_server *server,
    struct kl_request_list *list, json_t *development) {
    __attribute__((cleanup(kl_migrations_deinit))) struct kl_migrations files = {0};
    __attribute__((cleanup(kl_types__queries_deinit))) struct kl_types_queries queries = {0};
    struct kl_err err = {0};
    /* The account precedes the migrations, whose triggers on auth.users could reject it. */
    if (!kl_project__ok(cli, kl_types__read(project->query_files, project->patterns, &queries, &err), &err) ||
        kl_project__execute(cli, "CREATE USER '" CHECK_USER "' WITH PASSWORD '%s'", server->password) < 0 ||
        !kl_migrate__apply(cli, &files)) {
        return false;
    }
    warn_of_dropped(cli, &files, list);
    bool ok = check_operations(cli, &files);
    ok &= development == NULL || kl_migrate__check_drift(cli, development);
    ok &= bind_queries(cli, queries.all, queries.n, project->namespace_id) && kl_project__refresh_types(cli, project);
    if (kl_project__is_listed(project)) {
        const struct kl_allow_options options = {.n_migrations = SIZE_MAX, .is_quiet = true};
        ok &= kl_request_list_check(list, cli);
        ok &= kl_migrate__allow(cli, kl_buf_view(&list->text), &options);
    }

    size_t n_declared = 0;
    while (n_declared < queries.n && queries.all[n_declared].origin != KL_TYPES_FOUND) {
        n_declared++;
    }
    json_auto_t *unbound = kl_project__rows(cli, UNBOUND);
    cli->local_token = false;
    if (!kl_project__ok(cli, kl_client_login(cli->client, CHECK_USER, server->password, &err), &err) ||
        !bind_queries(cli, queries.all, n_declared, project->namespace_id) || !ok) {
        return false;
    }

    /* Describing a command finds only syntax errors, so it accepts a label such as "show more". These are warnings,
     * because a command may need the values of its parameters. */
    size_t i;
    json_t *row;
    json_array_foreach(unbound, i, row) {
        kl_project__log(cli, "warning", "%s may not be a valid query: %s", kl_project__text(row, "name"),
            kl_project__text(row, "error"));
    }
    return unbound != NULL;
}

bool kl_migrate__check(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_request_list_deinit))) struct kl_request_list list = {0};
    struct kl_local_server server = {0};
    json_auto_t *development = NULL;
    struct kl_err err = {0};
    const bool has_equal_settings = kl_migrate__check_settings(cli, project);
    bool ok =
        (!kl_project__is_listed(project) || kl_project__ok(cli, kl_request_list_init(&list, project, &err), &err)) &&
        read_development(cli, &development) && kl_local_server_start(&server, cli, project, NULL) &&
        check_server(cli, project, &server, &list, development);
    kl_local_server_stop(&server);
    return ok && has_equal_settings;
}
