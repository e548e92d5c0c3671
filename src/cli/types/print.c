/* Generates TypeScript declarations for tables and queries, and provides naming helpers for the other formats. The
 * output is deterministic: the same schema always produces the same bytes. */
#include "cli/types/internal.h"
#include "types/array.h"

#include <ctype.h>
#include <stdlib.h>

/* ---- names ---- */

char *kl_types__variable(const char *qualified) {
    struct kl_buf out = {0};
    kl_buf_puts(&out, isdigit((unsigned char)qualified[0]) ? "_" : "");
    for (const char *at = qualified; *at; at++) {
        unsigned char c = (unsigned char)*at;
        /* Skip UTF-8 continuation bytes, so that the name gets one character per UTF-16 code unit. */
        if (c < 0x80 || c >= 0xc0) {
            kl_buf_putc(&out, isalnum(c) && c < 0x80 ? (char)c : '_');
        }
        kl_buf_puts(&out, c >= 0xf0 ? "_" : "");
    }
    char *name = kl_xprintf("%.*s", (int)out.len, out.data);
    kl_buf_deinit(&out);
    return name;
}

char *kl_types__type(const char *variable) {
    char *type = kl_xstrdup(variable), *out = type;
    for (const char *at = variable; *at; at++) {
        if (at > variable && *at == '_' && at[strspn(at, "_")] != '\0') {
            at += strspn(at, "_");
            *out++ = (char)toupper((unsigned char)*at);
        } else {
            *out++ = at == variable ? (char)toupper((unsigned char)*at) : *at;
        }
    }
    *out = '\0';
    return type;
}

static bool is_identifier(const char *name) {
    size_t n = strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_$");
    return n > 0 && name[n] == '\0' && !isdigit((unsigned char)name[0]);
}

/* Appends a single-quoted JavaScript string literal. */
static void put_quoted(struct kl_buf *out, const char *text) {
    kl_buf_putc(out, '\'');
    for (; *text; text++) {
        if (*text == '\n' || *text == '\r') {
            kl_buf_puts(out, *text == '\n' ? "\\n" : "\\r");
            continue;
        }
        if (*text == '\'' || *text == '\\') {
            kl_buf_putc(out, '\\');
        }
        kl_buf_putc(out, *text);
    }
    kl_buf_putc(out, '\'');
}

/* Appends an object key, quoted unless it is a valid identifier. */
static void put_key(struct kl_buf *out, const char *name) {
    if (is_identifier(name)) {
        kl_buf_puts(out, name);
    } else {
        put_quoted(out, name);
    }
}

/* Appends `text` as a one-line JSDoc comment, unless it is NULL or empty. */
static void put_comment(struct kl_buf *out, const char *indent, const char *text) {
    bool space = false;
    if (text == NULL || text[0] == '\0') {
        return;
    }
    kl_buf_printf(out, "%s/** ", indent);
    for (; *text; text++) {
        if (!isspace((unsigned char)*text)) {
            kl_buf_puts(out, space ? " " : "");
            kl_buf_putc(out, *text);
            /* insert a space between '*' and '/', which would otherwise end the generated comment */
            kl_buf_puts(out, text[0] == '*' && text[1] == '/' ? " " : "");
        }
        space = isspace((unsigned char)*text);
    }
    kl_buf_puts(out, " */\n");
}

/* ---- TypeScript ---- */

static const char *text_of(const json_t *o, const char *key) {
    const char *text = json_string_value(json_object_get(o, key));
    return text != NULL ? text : "";
}

/* Returns the TypeScript type of a column or its elements. `bigint` is the type to use for BIGINT. */
static const char *type_of(const json_t *column, const char *bigint) {
    switch (kl_type_scalar(kl_cli__column_type(column)).id) {
    case KL_T_BOOLEAN:
        return "boolean";
    case KL_T_SMALLINT:
    case KL_T_INT:
    case KL_T_FLOAT:
    case KL_T_DOUBLE:
        return "number";
    case KL_T_BIGINT:
        return bigint;
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        return "Date";
    case KL_T_BYTES:
        return "Uint8Array";
    case KL_T_EMBEDDING:
    case KL_T_VECTOR:
        return "number[]";
    case KL_T_FILE:
        return "FileRef";
    case KL_T_JSON:
        return "unknown";
    case KL_T_NULL:
        return "unknown"; /* the column type is unknown to this client, because the server is newer */
    default:
        return "string";
    }
}

/* Appends `type`, or for an enum column the union of its labels. For an array column, that is the element type. */
static void put_type(const json_t *column, const char *type, struct kl_buf *out) {
    size_t i;
    json_t *label, *labels = json_object_get(column, "enum_labels");
    bool is_array = kl_cli__column_type(column).id == KL_T_ARRAY;
    kl_buf_puts(out, is_array ? "Array<" : "");
    kl_buf_puts(out, json_array_size(labels) == 0 ? type : "");
    json_array_foreach(labels, i, label) {
        kl_buf_puts(out, i > 0 ? " | " : "");
        put_quoted(out, json_is_string(label) ? json_string_value(label) : "");
    }
    kl_buf_puts(out, is_array ? " | null>" : "");
}

/* Returns the TypeScript type that a column accepts in an INSERT. */
static const char *new_type_of(const json_t *column, const char *bigint) {
    if (kl_cli__column_type(column).id == KL_T_FILE) {
        return "FileRef | Blob";
    }
    return kl_cli__column_type(column).id == KL_T_EMBEDDING ? "number[] | Float32Array" : type_of(column, bigint);
}

bool kl_types__has_default(const json_t *column) { return strcmp(text_of(column, "default_value"), "None") != 0; }

static void put_table(const struct kl_types *t, const struct kl_types_table *table, struct kl_buf *out) {
    size_t i;
    json_t *column;
    put_comment(out, "", table->comment);
    kl_buf_printf(out, "export interface %s {\n", table->type);
    json_array_foreach(table->columns, i, column) {
        put_comment(out, "  ", json_string_value(json_object_get(column, "column_comment")));
        kl_buf_puts(out, "  ");
        put_key(out, text_of(column, "column_name"));
        kl_buf_puts(out, ": ");
        put_type(column, type_of(column, t->bigint), out);
        kl_buf_printf(out, "%s;\n", json_is_true(json_object_get(column, "is_nullable")) ? " | null" : "");
    }
    kl_buf_puts(out, "}\n");
}

/* Appends the interface for inserting a row, in which nullable columns and columns with a default are optional. */
static void put_new(const struct kl_types *t, const struct kl_types_table *table, struct kl_buf *out) {
    size_t i;
    json_t *column;
    kl_buf_printf(out, "export interface %s {\n", table->new_type);
    json_array_foreach(table->columns, i, column) {
        if (json_is_true(json_object_get(column, "is_generated"))) {
            continue;
        }
        bool nullable = json_is_true(json_object_get(column, "is_nullable"));
        kl_buf_puts(out, "  ");
        put_key(out, text_of(column, "column_name"));
        kl_buf_printf(out, "%s: ", nullable || kl_types__has_default(column) ? "?" : "");
        put_type(column, new_type_of(column, t->bigint), out);
        kl_buf_printf(out, "%s;\n", nullable ? " | null" : "");
    }
    kl_buf_puts(out, "}\n\n");
}

/* Ends the member of Schema for a table or function. If the types are restricted, adds the allowed operations, in the
 * form that sdk/client/src/allowed.ts describes. */
static void end_member(const struct kl_types *t, const char *key, struct kl_buf *out) {
    json_t *operations = json_object_get(t->allowed, key), *names, *name;
    const char *operation;
    size_t i;
    if (t->allowed == NULL || operations == NULL) {
        kl_buf_puts(out, t->allowed == NULL ? " };\n" : "; allowed: object };\n");
        return;
    }
    kl_buf_puts(out, "; allowed: {\n");
    json_object_foreach(operations, operation, names) {
        kl_buf_printf(out, "    %s: %s", operation, json_array_size(names) == 0 ? "never" : "");
        json_array_foreach(names, i, name) {
            kl_buf_puts(out, i > 0 ? " | " : "");
            put_quoted(out, json_is_string(name) ? json_string_value(name) : "");
        }
        kl_buf_puts(out, ";\n");
    }
    kl_buf_puts(out, "  } };\n");
}

/* Appends the members of Schema that describe functions. */
static void put_functions(const struct kl_types *t, struct kl_buf *out) {
    size_t i;
    const char *key;
    json_t *function, *argument;
    json_object_foreach(t->functions, key, function) {
        const json_t *result = json_object_get(function, "result");
        kl_buf_puts(out, "  ");
        put_quoted(out, key);
        if (kl_types__result(function).columns != NULL) {
            kl_buf_printf(out, ": { row: { rows: %s[] }; new: {", text_of(function, "type"));
        } else {
            kl_buf_puts(out, ": { row: { result: ");
            put_type(result, type_of(result, t->bigint), out);
            kl_buf_puts(out, " | null }; new: {");
        }
        json_array_foreach(json_object_get(function, "arguments"), i, argument) {
            kl_buf_putc(out, ' ');
            put_key(out, text_of(argument, "column_name"));
            kl_buf_puts(out, json_is_true(json_object_get(argument, "is_optional")) ? "?: " : ": ");
            put_type(argument, type_of(argument, t->bigint), out);
            kl_buf_puts(out, kl_cli__column_type(argument).id == KL_T_VECTOR ? " | Float32Array | null;" : " | null;");
        }
        kl_buf_puts(out, " }");
        end_member(t, key, out);
    }
}

/* Appends the member of KalamPage with the union of the listed transactions, or of the listed single queries. */
static void put_listed(const struct kl_types *t, bool of_transactions, struct kl_buf *out) {
    bool is_empty = true;
    kl_buf_puts(out, of_transactions ? "    transactions:" : "    queries:");
    for (const struct kl_types_query *q = t->queries.all; q < t->queries.all + t->queries.n; q++) {
        if (q->origin != KL_TYPES_LISTED || (q->statements != NULL) != of_transactions) {
            continue;
        }
        if (of_transactions) {
            kl_buf_puts(out, "\n      | readonly [");
            for (size_t i = 0; i < json_array_size(q->statements); i++) {
                kl_buf_puts(out, i > 0 ? ", " : "");
                put_quoted(out, json_string_value(json_array_get(q->statements, i)));
            }
            kl_buf_putc(out, ']');
        } else {
            kl_buf_puts(out, "\n      | ");
            put_quoted(out, q->sql);
        }
        is_empty = false;
    }
    kl_buf_puts(out, is_empty ? " never;\n" : ";\n");
}

/* Appends the interface Schema. */
static void put_schema(const struct kl_types *t, struct kl_buf *out) {
    kl_buf_puts(out, "/** The row type and the insert type of each table. */\nexport interface Schema {\n");
    for (size_t i = 0; i < t->n_tables; i++) {
        const struct kl_types_table *table = &t->tables[i];
        kl_buf_puts(out, "  ");
        put_quoted(out, table->qualified);
        kl_buf_printf(out, ": { row: %s; new: %s", table->type, kl_types__is_view(table) ? "never" : table->new_type);
        end_member(t, table->qualified, out);
    }
    put_functions(t, out);
    kl_buf_puts(out, "}\n");
    if (t->allowed != NULL) {
        kl_buf_printf(out,
            "/** The schema for a backend, whose statements need no ALLOW. */\n"
            "export type %s = { [Name in keyof Schema]: Omit<Schema[Name], 'allowed'> };\n"
            "declare global {\n  interface KalamPage {\n    schema: Schema;\n",
            t->backend_type);
        put_listed(t, false, out);
        put_listed(t, true, out);
        kl_buf_puts(out, "  }\n}\n");
    }
}

static bool is_nullable(const json_t *column) {
    size_t i;
    json_t *flag;
    json_array_foreach(json_object_get(column, "flags"), i, flag) {
        if (strcmp(json_string_value(flag), "nn") == 0) {
            return false;
        }
    }
    return true;
}

/* Appends the row type of a query. */
static void put_row(const struct kl_types *t, const struct kl_types_query *q, struct kl_buf *out) {
    size_t i;
    json_t *column;
    if (q->schema == NULL) {
        kl_buf_puts(out, q->params == NULL && !q->is_invalid ? "Record<string, unknown>" : "never");
        return;
    }
    json_auto_t *by_name = json_object();
    json_array_foreach(q->schema, i, column) { json_object_set(by_name, text_of(column, "name"), column); }
    const char *name;
    kl_buf_puts(out, "{\n");
    json_object_foreach(by_name, name, column) {
        kl_buf_puts(out, "      ");
        put_key(out, name);
        /* Of several columns with one name, a result has the last, and a watch has the first. */
        const char *separator = ": ";
        const json_t *namesake;
        json_array_foreach(q->schema, i, namesake) {
            if (strcmp(text_of(namesake, "name"), name) == 0) {
                kl_buf_puts(out, separator);
                put_type(namesake, type_of(namesake, t->bigint), out);
                kl_buf_puts(out, is_nullable(namesake) ? " | null" : "");
                separator = " | ";
            }
        }
        kl_buf_puts(out, ";\n");
    }
    kl_buf_puts(out, "    }");
}

/* Returns the TypeScript type that a parameter or its elements accept. */
static const char *param_type_of(const json_t *column) {
    switch (kl_type_scalar(kl_cli__column_type(column)).id) {
    case KL_T_BIGINT:
    case KL_T_DECIMAL:
        return "string | number | bigint";
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
    case KL_T_DATE:
        return "Date | string";
    case KL_T_VECTOR:
        return "number[] | Float32Array";
    default:
        return new_type_of(column, NULL);
    }
}

static void put_params(const struct kl_types_query *q, struct kl_buf *out) {
    size_t i;
    json_t *column;
    if (q->params == NULL) {
        kl_buf_puts(out, q->is_invalid ? "never" : "unknown[]");
        return;
    }
    kl_buf_putc(out, '[');
    json_array_foreach(q->params, i, column) {
        bool is_array = kl_cli__column_type(column).id == KL_T_ARRAY;
        kl_buf_puts(out, i > 0 ? ", " : "");
        kl_buf_printf(out, is_array ? "ReadonlyArray<%s | null> | null" : "%s | null", param_type_of(column));
    }
    kl_buf_putc(out, ']');
}

/* Appends the table that a watch of the query writes to, if the restricted types need it. */
static void put_watch_table(const struct kl_types *t, const struct kl_types_query *q, struct kl_buf *out) {
    kl_auto_buf table = {0};
    if (t->allowed != NULL && q->schema != NULL && kl_types__watch_table(q->sql, &table)) {
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&table)));
        kl_buf_puts(out, ";\n    table: ");
        put_quoted(out, name);
    }
}

/* Appends the Queries interface, from which the SDK reads the types for a text, and an alias for each named query. */
static void put_queries(const struct kl_types *t, struct kl_buf *out) {
    const struct kl_types_query *all = t->queries.all, *end = all + t->queries.n;
    kl_buf_puts(out,
        "\n/** The types of each query in the program, by its text. They are `never` if it is invalid. */\n"
        "export interface Queries {\n");
    for (const struct kl_types_query *q = all; q < end; q++) {
        if (q->statements == NULL && (q == all || strcmp(q[-1].sql, q->sql) != 0)) {
            kl_buf_puts(out, "  ");
            put_quoted(out, q->sql);
            kl_buf_puts(out, ": {\n    params: ");
            put_params(q, out);
            kl_buf_puts(out, ";\n    row: ");
            put_row(t, q, out);
            put_watch_table(t, q, out);
            kl_buf_puts(out, ";\n  };\n");
        }
    }
    kl_buf_puts(out, "}\ndeclare global {\n  interface KalamQueries extends Queries {}\n}\n");
    for (const struct kl_types_query *q = all; q < end; q++) {
        if (q->type != NULL) {
            kl_buf_printf(out, "export type %s = Queries[", q->type);
            put_quoted(out, q->sql);
            kl_buf_puts(out, "]['row'];\n");
        }
    }
}

/* Returns true if a generated type refers to FileRef. */
static bool has_files(const struct kl_types *t) {
    size_t i;
    json_t *column;
    bool has = false;
    for (size_t k = 0; k < t->n_tables; k++) {
        json_array_foreach(t->tables[k].columns, i, column) { has |= kl_cli__column_type(column).id == KL_T_FILE; }
    }
    for (size_t k = 0; k < t->queries.n; k++) {
        const struct kl_types_query *q = &t->queries.all[k];
        json_array_foreach(q->schema, i, column) { has |= kl_cli__column_type(column).id == KL_T_FILE; }
        json_array_foreach(q->params, i, column) { has |= kl_cli__column_type(column).id == KL_T_FILE; }
    }
    const char *key;
    json_t *function;
    json_object_foreach(t->functions, key, function) {
        has |= kl_cli__column_type(json_object_get(function, "result")).id == KL_T_FILE;
        json_array_foreach(json_object_get(function, "arguments"), i, column) {
            has |= kl_cli__column_type(column).id == KL_T_FILE;
        }
        json_array_foreach(kl_types__result(function).columns, i, column) {
            has |= kl_cli__column_type(column).id == KL_T_FILE;
        }
    }
    return has;
}

void kl_types__typescript(const struct kl_types *t, struct kl_buf *out) {
    kl_buf_puts(out, KL_TYPES_HEADER);
    if (has_files(t)) {
        kl_buf_puts(out, "import type { FileRef } from '@kalamdb/client';\n");
    }
    kl_buf_putc(out, '\n');
    for (size_t i = 0; i < t->n_tables; i++) {
        put_table(t, &t->tables[i], out);
        if (!kl_types__is_view(&t->tables[i])) {
            put_new(t, &t->tables[i], out);
        } else {
            kl_buf_putc(out, '\n');
        }
    }
    const char *key;
    json_t *function;
    json_object_foreach(t->functions, key, function) {
        const struct kl_types_table result = kl_types__result(function);
        if (result.columns != NULL) {
            put_table(t, &result, out);
            kl_buf_putc(out, '\n');
        }
    }
    put_schema(t, out);
    if (t->queries.n > 0) {
        put_queries(t, out);
    }
}
