/* Detects two mistakes in migrations: statements that skip other users' rows, and changes that break older clients. */
#include "cli/project.h"
#include "cli/types.h"

#include <stdlib.h>

static void add_object(json_t *schema, char *name, const char *kind, json_t *columns) {
    json_object_set_new(schema, name, json_pack("{ssso}", "kind", kind, "columns", columns));
    free(name);
}

json_t *kl_migrate__schema(struct kl_cli *cli) {
    json_t *tables = kl_project__rows(cli, "SHOW TABLES");
    json_t *functions =
        tables != NULL ? kl_project__rows(cli, "SELECT * FROM system.routines WHERE result_type <> 'trigger'") : NULL;
    json_t *schema = functions != NULL ? json_object() : NULL, *row, *column;
    size_t i, k;
    json_array_foreach(tables, i, row) {
        json_t *list = json_loads(kl_project__text(row, "columns"), 0, NULL), *columns = json_object();
        json_array_foreach(list, k, column) {
            json_object_set(columns, kl_project__text(column, "column_name"), column);
        }
        json_decref(list);
        char *name = kl_xprintf("%s.%s", kl_project__text(row, "namespace_id"), kl_project__text(row, "table_name"));
        add_object(schema, name, kl_project__text(row, "table_type"), columns);
    }
    json_array_foreach(functions, i, row) {
        char *name = kl_xprintf("%s.%s()", kl_project__text(row, "namespace_id"), kl_project__text(row, "name"));
        add_object(schema, name, "function", json_object());
    }
    json_decref(tables);
    json_decref(functions);
    return schema;
}

/* ---- statements on USER tables ---- */

static bool is_one_of(struct kl_slice token, const char *const *words) {
    while (*words != NULL && !kl_slice_ieq_str(token, *words)) {
        words++;
    }
    return *words != NULL;
}

static struct kl_slice unquote(struct kl_slice name) {
    return name.len >= 2 && name.ptr[0] == '"' ? kl_slice(name.ptr + 1, name.len - 2) : name;
}

static bool is_user_table(json_t *schema, struct kl_slice ns, struct kl_slice table) {
    ns = kl_slice_ieq_str(unquote(ns), "public") ? KL_S("default") : unquote(ns);
    kl_autofree char *wanted = kl_xprintf("%.*s.%.*s", KL_FMT(ns), KL_FMT(unquote(table)));
    const char *name;
    json_t *object;
    json_object_foreach(schema, name, object) {
        if (strcasecmp(name, wanted) == 0) {
            return strcmp(kl_project__text(object, "kind"), "user") == 0;
        }
    }
    return false;
}

/* Returns the first name of a USER table in the statement that `sql` starts with, or NULL if there is none. */
static const char *find_user_table(json_t *schema, struct kl_slice sql) {
    static const char *const before_table[] = {"from", "join", "into", "update", "truncate", "table", "using", NULL};
    size_t pos = 0;
    struct kl_slice previous = KL_SLICE_NONE, token = kl_cli__next_token(sql, &pos);
    while (token.len > 0 && !kl_slice_eq_str(token, ";")) {
        struct kl_slice next = kl_cli__next_token(sql, &pos);
        if (kl_slice_eq_str(token, ".") && is_user_table(schema, previous, next)) {
            return previous.ptr;
        }
        if (is_one_of(previous, before_table) && !kl_slice_eq_str(next, ".") &&
            is_user_table(schema, KL_S("default"), token)) {
            return token.ptr;
        }
        previous = token;
        token = next;
    }
    return NULL;
}

bool kl_migrate__check_partitions(struct kl_cli *cli, const struct kl_migration *m, struct kl_slice sql) {
    static const char *const writes[] = {"insert", "update", "delete", "truncate", "with", NULL};
    json_t *schema = NULL;
    const char *table = NULL;
    size_t start = kl_cli__statement_at(sql, 0, 1);
    for (; start != SIZE_MAX && table == NULL; start = kl_cli__statement_at(sql, start, 2)) {
        size_t pos = start;
        if (is_one_of(kl_cli__next_token(sql, &pos), writes)) {
            schema = schema != NULL ? schema : kl_migrate__schema(cli);
            if (schema == NULL) {
                return false;
            }
            table = find_user_table(schema, kl_slice_from(sql, start));
        }
    }
    json_decref(schema);
    return table == NULL || kl_migrate__fail_at(cli, m, (size_t)(table - m->text.data),
                                "the statement would use only your own rows of a USER table",
                                "Wrap it in EXECUTE AS ALL USERS (...), or in EXECUTE AS USER for one user.");
}

/* ---- breaking changes ---- */

static bool is_nullable(const json_t *column) { return json_is_true(json_object_get(column, "is_nullable")); }

static bool is_required(const json_t *column) {
    return column != NULL && !is_nullable(column) && !kl_types__has_default(column);
}

/* Describes how a column's change breaks clients, or returns NULL if it does not. One definition may be NULL. */
static const char *column_change(const json_t *old, const json_t *now) {
    if (now == NULL) {
        return "was dropped or renamed";
    }
    if (old != NULL && !json_equal(json_object_get(old, "data_type"), json_object_get(now, "data_type"))) {
        return "has another type";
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
        json_t *old = json_object_get(object, "columns");
        json_t *now = json_object_get(json_object_get(after, name), "columns");
        if (now == NULL) {
            kl_project__log(cli, "breaking", "%s was dropped or renamed", name);
            count++;
            continue;
        }
        json_t *both = json_copy(old);
        json_object_update(both, now);
        json_object_foreach(both, column, definition) {
            const char *change = column_change(json_object_get(old, column), json_object_get(now, column));
            if (change != NULL) {
                kl_project__log(cli, "breaking", "column %s.%s %s", name, column, change);
                count++;
            }
        }
        json_decref(both);
    }
    return count;
}
