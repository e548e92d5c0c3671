/* Compares the schemas before and after a migration, to detect changes that break older clients. */
#include "cli/project.h"
#include "cli/types/internal.h"

#include <stdlib.h>

static void add_object(json_t *schema, char *name, json_t *columns) {
    json_object_set_new(schema, name, columns);
    free(name);
}

json_t *kl_migrate__schema(struct kl_cli *cli) {
    json_t *tables = kl_project__rows(cli, "SHOW TABLES");
    json_t *functions =
        tables != NULL ? kl_project__rows(cli, "SELECT * FROM system.routines WHERE result_type <> 'trigger'") : NULL;
    json_t *allowed =
        functions != NULL ? kl_project__rows(cli, "SELECT definition FROM system.allowed_statements") : NULL;
    json_t *schema = allowed != NULL ? json_object() : NULL, *row, *column;
    size_t i, k;
    json_array_foreach(tables, i, row) {
        json_t *list = json_loads(kl_project__text(row, "columns"), 0, NULL), *columns = json_object();
        json_array_foreach(list, k, column) {
            json_object_set(columns, kl_project__text(column, "column_name"), column);
        }
        json_decref(list);
        char *name = kl_xprintf("%s.%s", kl_project__text(row, "namespace_id"), kl_project__text(row, "table_name"));
        add_object(schema, name, columns);
    }
    json_array_foreach(functions, i, row) {
        char *name = kl_xprintf("%s.%s()", kl_project__text(row, "namespace_id"), kl_project__text(row, "name"));
        add_object(schema, name, json_object());
    }
    json_array_foreach(allowed, i, row) {
        add_object(schema, kl_xstrdup(kl_project__text(row, "definition")), json_object());
    }
    json_decref(allowed);
    json_decref(tables);
    json_decref(functions);
    return schema;
}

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
    json_t *old, *definition;
    json_object_foreach(before, name, old) {
        json_t *now = json_object_get(after, name);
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
