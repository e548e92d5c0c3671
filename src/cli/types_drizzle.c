/* Generates a Drizzle schema. The output matches that of `generateSchema` in @kalamdb/orm, except for the first
 * line. */
#include "cli/types.h"
#include "types/array.h"

#include <ctype.h>
#include <stdlib.h>

/* ---- imports ---- */

struct imports {
    const char *names[24];
    size_t n;
};

static void import_name(struct imports *i, const char *name) {
    for (size_t k = 0; k < i->n; k++) {
        if (strcmp(i->names[k], name) == 0) {
            return;
        }
    }
    KL_ASSERT(i->n < KL_LEN(i->names));
    i->names[i->n++] = name;
}

static int by_text(const void *a, const void *b) { return strcmp(*(const char *const *)a, *(const char *const *)b); }

static void put_imports(struct imports *i, const char *from, struct kl_buf *out) {
    struct kl_buf list = {0};
    qsort(i->names, i->n, sizeof(i->names[0]), by_text);
    for (size_t k = 0; k < i->n; k++) {
        kl_buf_printf(&list, "%s%s", k > 0 ? ", " : "", i->names[k]);
    }
    const char *around[2][2] = {{" ", " "}, {"\n  ", ",\n"}};
    bool lines = list.len > 80;
    if (i->n > 0) {
        kl_buf_printf(out, "import {%s%.*s%s} from '%s';\n", around[lines][0], KL_FMT(kl_buf_view(&list)),
            around[lines][1], from);
    }
    kl_buf_deinit(&list);
}

struct modules {
    struct imports own, drizzle, pg;
};

/* ---- columns ---- */

/* Returns the name of the column builder function for a type, which by default is the type's name. Sets *ret_own if the
 * function comes from @kalamdb/orm rather than from Drizzle. */
static const char *function_of(struct kl_type type, const char *bigint, bool *ret_own) {
    *ret_own = type.id == KL_T_BYTES || type.id == KL_T_EMBEDDING || type.id == KL_T_FILE ||
               (type.id == KL_T_BIGINT && strcmp(bigint, "string") == 0);
    switch (type.id) {
    case KL_T_BIGINT:
        return *ret_own ? "int64" : "bigint";
    case KL_T_INT:
        return "integer";
    case KL_T_FLOAT:
        return "real";
    case KL_T_DOUBLE:
        return "doublePrecision";
    case KL_T_DECIMAL:
        return "numeric";
    case KL_T_DATETIME:
        return "timestamp";
    case KL_T_VECTOR: /* its values are JSON arrays */
    case KL_T_JSON:
        return "jsonb";
    case KL_T_DOCUMENT:
    case KL_T_TSVECTOR:
    case KL_T_ENCRYPTED:
    case KL_T_NULL:
        return "text";
    default:
        return kl_type_ops(type.id)->name;
    }
}

static void put_arguments(struct kl_type type, const char *bigint, struct kl_buf *out) {
    if (type.id == KL_T_BIGINT && strcmp(bigint, "string") != 0) {
        kl_buf_printf(out, ", { mode: '%s' }", bigint);
    } else if (type.id == KL_T_DATETIME) {
        kl_buf_puts(out, ", { withTimezone: true }");
    } else if (type.id == KL_T_DECIMAL && !kl_type_has_any_scale(type)) {
        kl_buf_printf(out, ", { precision: %u, scale: %u }", type.precision, type.scale);
    } else if (type.id == KL_T_EMBEDDING) {
        kl_buf_printf(out, ", %u", type.dim);
    }
}

/* Appends a column default from SHOW TABLES as SQL. The SQL is only informative, because Drizzle sends DEFAULT to the
 * server. */
static void print_default(const json_t *value, bool is_generated, struct kl_buf *out) {
    const json_t *literal = json_object_get(value, "Literal");
    const char *call = json_string_value(json_object_get(json_object_get(value, "FunctionCall"), "name"));
    if (call != NULL) {
        bool name = !is_generated;
        for (const char *at = call; *at; at++) {
            name = name && (isalnum((unsigned char)*at) || *at == '_');
        }
        kl_buf_printf(out, "%s%s", call, name ? "()" : "");
    } else if (json_is_string(literal)) {
        kl_buf_putc(out, '\'');
        for (const char *at = json_string_value(literal); *at; at++) {
            kl_buf_puts(out, *at == '\'' ? "'" : "");
            kl_buf_putc(out, *at);
        }
        kl_buf_putc(out, '\'');
    } else {
        size_t from = out->len;
        kl_cli__json(literal, out);
        for (; from < out->len; from++) {
            out->data[from] = (char)toupper((unsigned char)out->data[from]);
        }
    }
}

static void put_default(const json_t *column, struct kl_buf *out) {
    struct kl_buf sql = {0};
    bool is_generated = json_is_true(json_object_get(column, "is_generated"));
    print_default(json_object_get(column, "default_value"), is_generated, &sql);
    kl_buf_printf(out, ".%s(sql`", is_generated ? "generatedAlwaysAs" : "default");
    for (size_t i = 0; i < sql.len; i++) {
        char c = sql.data[i];
        if (c == '`' || c == '\\' || (c == '$' && i + 1 < sql.len && sql.data[i + 1] == '{')) {
            kl_buf_putc(out, '\\');
        }
        kl_buf_putc(out, c);
    }
    kl_buf_puts(out, "`)");
    kl_buf_deinit(&sql);
}

/* Appends the definition of a column, and records the imports that it needs. */
static void put_column(const json_t *column, const char *bigint, struct modules *m, struct kl_buf *out) {
    const char *name = json_string_value(json_object_get(column, "column_name"));
    struct kl_type declared = kl_cli__column_type(column), type = kl_type_scalar(declared);
    bool own;
    const char *function = function_of(type, bigint, &own);
    import_name(own ? &m->own : &m->pg, function);
    kl_types__comment(out, "  ", json_string_value(json_object_get(column, "column_comment")));
    kl_buf_puts(out, "  ");
    kl_types__key(out, name);
    kl_buf_printf(out, ": %s(", function);
    kl_types__quoted(out, name);
    put_arguments(type, bigint, out);
    kl_buf_puts(out, declared.id == KL_T_ARRAY ? ").array(" : "");
    if (json_is_true(json_object_get(column, "is_primary_key"))) {
        kl_buf_puts(out, ").primaryKey()");
    } else if (json_is_true(json_object_get(column, "is_nullable"))) {
        kl_buf_puts(out, ")");
    } else {
        kl_buf_puts(out, ").notNull()");
    }
    if (kl_types__has_default(column)) {
        import_name(&m->drizzle, "sql");
        put_default(column, out);
    }
    kl_buf_puts(out, ",\n");
}

/* ---- tables ---- */

static void put_table(const struct kl_types_table *t, const char *bigint, struct modules *m, struct kl_buf *out) {
    size_t i;
    json_t *column;
    bool view = kl_types__is_view(t);
    kl_buf_putc(out, '\n');
    kl_types__comment(out, "", t->comment);
    kl_buf_printf(out, "export const %s = kTable%s%s(", t->variable, view ? "" : ".", view ? "" : t->kind);
    kl_types__quoted(out, t->qualified);
    kl_buf_puts(out, ", {\n");
    json_array_foreach(t->columns, i, column) { put_column(column, bigint, m, out); }
    kl_buf_printf(out, "});\nexport const %sConfig = getKalamTableConfig(%s)!;\n", t->variable, t->variable);
    kl_buf_printf(out, "export type %s = typeof %s.$inferSelect;\n", t->type, t->variable);
    kl_buf_printf(out, "export type New%s = typeof %s.$inferInsert;\n", t->type, t->variable);
}

void kl_types__drizzle(const struct kl_types *t, struct kl_buf *out) {
    struct modules m = {.own = {{"getKalamTableConfig", "kTable"}, 2}};
    struct kl_buf tables = {0};
    for (size_t i = 0; i < t->n_tables; i++) {
        put_table(&t->tables[i], t->bigint, &m, &tables);
    }
    kl_buf_puts(out, "// The tables of a KalamDB server. Written by `kalam types`: do not edit.\n");
    put_imports(&m.own, "@kalamdb/orm", out);
    put_imports(&m.drizzle, "drizzle-orm", out);
    put_imports(&m.pg, "drizzle-orm/pg-core", out);
    kl_buf_slice(out, kl_buf_view(&tables));
    out->failed = out->failed || tables.failed;
    kl_buf_deinit(&tables);
}
