/* Generates a Python model for each table, with the types that the Python SDK returns. A model is a dataclass, unless
 * a column name cannot be an attribute; it is then a TypedDict, which accepts any key. */
#include "cli/types/internal.h"
#include "types/array.h"

#include <stdlib.h>

/* The names that a module may import, in the order of its import statements. */
static const struct {
    const char *module, *name;
} imports[] = {{"dataclasses", "dataclass"}, {"datetime", "date"}, {"datetime", "datetime"}, {"datetime", "time"},
    {"decimal", "Decimal"}, {"typing", "Any"}, {"typing", "TypedDict"}, {"uuid", "UUID"}, {"kalamdb", "FileRef"}};

struct module {
    struct kl_buf body;
    bool imported[KL_LEN(imports)];
};

/* Appends a name, and imports it unless it is built in. */
static void put_name(struct module *m, const char *name) {
    for (size_t i = 0; i < KL_LEN(imports); i++) {
        m->imported[i] |= strcmp(imports[i].name, name) == 0;
    }
    kl_buf_puts(&m->body, name);
}

/* Returns the Python type of a column or its elements, ignoring NULL. */
static const char *type_of(const json_t *column) {
    static const char *const names[KL_T_LIMIT] = {[KL_T_NULL] = "Any",
        [KL_T_JSON] = "Any",
        [KL_T_BOOLEAN] = "bool",
        [KL_T_SMALLINT] = "int",
        [KL_T_INT] = "int",
        [KL_T_BIGINT] = "int",
        [KL_T_FLOAT] = "float",
        [KL_T_DOUBLE] = "float",
        [KL_T_DECIMAL] = "Decimal",
        [KL_T_TIMESTAMP] = "datetime",
        [KL_T_DATETIME] = "datetime",
        [KL_T_DATE] = "date",
        [KL_T_TIME] = "time",
        [KL_T_UUID] = "UUID",
        [KL_T_BYTES] = "bytes",
        [KL_T_ENCRYPTED] = "bytes",
        [KL_T_EMBEDDING] = "list[float]",
        [KL_T_VECTOR] = "list[float]",
        [KL_T_FILE] = "FileRef"};
    const char *name = names[kl_type_scalar(kl_cli__column_type(column)).id];
    return name != NULL ? name : "str";
}

static bool is_list(const json_t *column) { return kl_cli__column_type(column).id == KL_T_ARRAY; }

static void put_type(struct module *m, const json_t *column) {
    const char *name = type_of(column);
    kl_buf_puts(&m->body, is_list(column) ? "list[" : "");
    put_name(m, name);
    kl_buf_puts(&m->body, is_list(column) ? " | None]" : "");
    if (json_is_true(json_object_get(column, "is_nullable")) && (is_list(column) || strcmp(name, "Any") != 0)) {
        kl_buf_puts(&m->body, " | None");
    }
}

static const char *name_of(const json_t *column) { return json_string_value(json_object_get(column, "column_name")); }

static bool is_attribute(const char *name) {
    static const char keywords[] = " False None True and as assert async await break class continue def del elif else "
                                   "except finally for from global if import in is lambda nonlocal not or pass raise "
                                   "return try while with yield ";
    kl_autofree char *word = kl_xprintf(" %s ", name);
    kl_autofree char *identifier = kl_types__variable(name);
    return strcmp(identifier, name) == 0 && strncmp(name, "__", 2) != 0 && strstr(keywords, word) == NULL;
}

/* Returns true if an earlier attribute, such as `date`, would hide the type of a column from a type checker. */
static bool is_type_hidden(const json_t *columns, size_t index) {
    const char *type = type_of(json_array_get(columns, index));
    for (size_t i = 0; i < index; i++) {
        const char *name = name_of(json_array_get(columns, i));
        if (kl_slice_eq_str(kl_slice(type, strcspn(type, "[")), name) ||
            (is_list(json_array_get(columns, index)) && strcmp(name, "list") == 0)) {
            return true;
        }
    }
    return false;
}

/* Appends the model of a table. */
static void put_table(struct module *m, const struct kl_types_table *t) {
    size_t i;
    json_t *column;
    bool is_class = true;
    json_array_foreach(t->columns, i, column) { is_class &= is_attribute(name_of(column)); }
    if (is_class) {
        json_array_foreach(t->columns, i, column) {
            if (is_type_hidden(t->columns, i)) {
                kl_buf_printf(&m->body, "\n\n_%s_%s = ", t->type, name_of(column));
                put_type(m, column);
                kl_buf_putc(&m->body, '\n');
            }
        }
        kl_buf_puts(&m->body, "\n\n@");
        put_name(m, "dataclass");
        kl_buf_printf(&m->body, "\nclass %s:\n%s", t->type, json_array_size(t->columns) == 0 ? "    pass\n" : "");
        json_array_foreach(t->columns, i, column) {
            kl_buf_printf(&m->body, "    %s: ", name_of(column));
            if (is_type_hidden(t->columns, i)) {
                kl_buf_printf(&m->body, "_%s_%s", t->type, name_of(column));
            } else {
                put_type(m, column);
            }
            kl_buf_putc(&m->body, '\n');
        }
        return;
    }

    kl_buf_printf(&m->body, "\n\n%s = ", t->type);
    put_name(m, "TypedDict");
    kl_buf_printf(&m->body, "(\n    \"%s\",\n    {\n", t->type);
    json_array_foreach(t->columns, i, column) {
        kl_cli__pad(&m->body, 8);
        kl_json_str(&m->body, kl_slice_str(name_of(column)));
        kl_buf_puts(&m->body, ": ");
        put_type(m, column);
        kl_buf_puts(&m->body, ",\n");
    }
    kl_buf_puts(&m->body, "    },\n)\n");
}

void kl_types__python(const struct kl_types *t, struct kl_buf *out) {
    struct module m = {0};
    for (size_t i = 0; i < t->n_tables; i++) {
        put_table(&m, &t->tables[i]);
    }
    const char *key;
    json_t *function;
    json_object_foreach(t->functions, key, function) {
        const struct kl_types_table result = kl_types__result(function);
        if (result.columns != NULL) {
            put_table(&m, &result);
        }
    }

    const char *previous = "";
    kl_buf_puts(out, "# Written by `kalam types`; do not edit.");
    for (size_t i = 0; i < KL_LEN(imports); i++) {
        if (m.imported[i] && strcmp(previous, imports[i].module) == 0) {
            kl_buf_printf(out, ", %s", imports[i].name);
        } else if (m.imported[i]) {
            bool starts_group = previous[0] == '\0' || strcmp(imports[i].module, "kalamdb") == 0;
            kl_buf_printf(out, "\n%sfrom %s import %s", starts_group ? "\n" : "", imports[i].module, imports[i].name);
            previous = imports[i].module;
        }
    }
    kl_buf_putc(out, '\n');
    kl_buf_slice(out, kl_buf_view(&m.body));
    out->failed |= m.body.failed;
    kl_buf_deinit(&m.body);
}
