/* Generates a JSON Schema for each table. It describes rows in the JSON form that the server sends (see Types in
 * docs/reference/types.md). `required` lists the columns that an INSERT must provide. */
#include "cli/types/internal.h"
#include "types/array.h"

/* Appends the JSON Schema keywords that describe a column type. */
static void put_type(struct kl_buf *out, struct kl_type type) {
    if (kl_type_is_temporal(type.id)) {
        kl_buf_puts(out, "\"type\": \"integer\"");
        return;
    }
    switch (type.id) {
    case KL_T_BOOLEAN:
        kl_buf_puts(out, "\"type\": \"boolean\"");
        return;
    case KL_T_SMALLINT:
    case KL_T_INT:
        kl_buf_puts(out, "\"type\": \"integer\"");
        return;
    case KL_T_FLOAT:
    case KL_T_DOUBLE:
        kl_buf_puts(out, "\"type\": \"number\"");
        return;
    case KL_T_BIGINT:
        kl_buf_puts(out, "\"type\": \"string\", \"pattern\": \"^-?[0-9]+$\"");
        return;
    case KL_T_DECIMAL:
        kl_buf_puts(out, "\"type\": \"string\", \"pattern\": \"^-?[0-9]+(\\\\.[0-9]+)?$\"");
        return;
    case KL_T_UUID:
        kl_buf_puts(out, "\"type\": \"string\", \"format\": \"uuid\"");
        return;
    case KL_T_BYTES:
        kl_buf_puts(out, "\"type\": \"array\", \"items\": { \"type\": \"integer\", \"minimum\": 0, \"maximum\": 255 }");
        return;
    case KL_T_VECTOR:
        kl_buf_puts(out, "\"type\": \"array\", \"items\": { \"type\": \"number\" }");
        return;
    case KL_T_EMBEDDING:
        kl_buf_printf(out,
            "\"type\": \"array\", \"items\": { \"type\": \"number\" }, \"minItems\": %u, \"maxItems\": %u", type.dim,
            type.dim);
        return;
    default:
        kl_buf_puts(out, "\"type\": \"string\"");
    }
}

static void put_text(struct kl_buf *out, const char *text) { kl_json_str(out, kl_slice_str(text)); }

/* Appends the property for a column, with its description, nullability and enum labels. */
static void put_column(const json_t *column, struct kl_buf *out) {
    const char *comment = json_string_value(json_object_get(column, "column_comment"));
    bool nullable = json_is_true(json_object_get(column, "is_nullable"));
    kl_buf_puts(out, "        ");
    put_text(out, json_string_value(json_object_get(column, "column_name")));
    kl_buf_puts(out, ": { ");
    if (comment != NULL) {
        kl_buf_puts(out, "\"description\": ");
        put_text(out, comment);
        kl_buf_puts(out, ", ");
    }
    kl_buf_puts(out, nullable ? "\"anyOf\": [{ " : "");
    struct kl_type type = kl_cli__column_type(column);
    kl_buf_puts(out, type.id == KL_T_ARRAY ? "\"type\": \"array\", \"items\": { \"anyOf\": [{ " : "");
    put_type(out, kl_type_scalar(type));
    if (json_is_array(json_object_get(column, "enum_labels"))) {
        kl_buf_puts(out, ", \"enum\": ");
        kl_cli__json(json_object_get(column, "enum_labels"), out);
    }
    kl_buf_puts(out, type.id == KL_T_ARRAY ? " }, { \"type\": \"null\" }] }" : "");
    kl_buf_puts(out, nullable ? " }, { \"type\": \"null\" }] }" : " }");
}

/* Appends the definition of a table as a member of "$defs". */
static void put_table(const struct kl_types_table *t, struct kl_buf *out) {
    size_t i, n = 0;
    json_t *column;
    kl_buf_puts(out, "    ");
    put_text(out, t->qualified);
    kl_buf_puts(out, ": {\n      \"type\": \"object\",\n");
    if (t->comment != NULL) {
        kl_buf_puts(out, "      \"description\": ");
        put_text(out, t->comment);
        kl_buf_puts(out, ",\n");
    }
    kl_buf_puts(out, "      \"properties\": {");
    json_array_foreach(t->columns, i, column) {
        kl_buf_puts(out, i > 0 ? ",\n" : "\n");
        put_column(column, out);
    }
    kl_buf_puts(out, "\n      },\n      \"required\": [");
    json_array_foreach(t->columns, i, column) {
        if (!json_is_true(json_object_get(column, "is_nullable")) && !kl_types__has_default(column)) {
            kl_buf_puts(out, n++ > 0 ? ", " : "");
            put_text(out, json_string_value(json_object_get(column, "column_name")));
        }
    }
    kl_buf_puts(out, "],\n      \"additionalProperties\": false\n    }");
}

void kl_types__json_schema(const struct kl_types *t, struct kl_buf *out) {
    kl_buf_puts(out, "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"$defs\": {");
    for (size_t i = 0; i < t->n_tables; i++) {
        kl_buf_puts(out, i > 0 ? ",\n" : "\n");
        put_table(&t->tables[i], out);
    }
    kl_buf_puts(out, "\n  }\n}\n");
}
