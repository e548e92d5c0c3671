/* Maps types between KalamDB and DuckDB. Each KalamDB column type has one DuckDB type. Each DuckDB result type maps to
 * the nearest KalamDB type that can hold all its values: large unsigned and 128-bit integers become DECIMAL, nested
 * values become JSON text, and intervals become text in PostgreSQL's format. custom_types.c handles the types that
 * DuckDB lacks. */
#include "duckdb/internal.h"

static const struct {
    const char *name;
    duckdb_type id;
} known[KL_T_LIMIT] = {
    [KL_T_NULL] = {"VARCHAR", DUCKDB_TYPE_INVALID}, /* KL_T_NULL stands for a type that is not resolved yet */
    [KL_T_BOOLEAN] = {"BOOLEAN", DUCKDB_TYPE_BOOLEAN},
    [KL_T_SMALLINT] = {"SMALLINT", DUCKDB_TYPE_SMALLINT},
    [KL_T_INT] = {"INTEGER", DUCKDB_TYPE_INTEGER},
    [KL_T_BIGINT] = {"BIGINT", DUCKDB_TYPE_BIGINT},
    [KL_T_FLOAT] = {"FLOAT", DUCKDB_TYPE_FLOAT},
    [KL_T_DOUBLE] = {"DOUBLE", DUCKDB_TYPE_DOUBLE},
    [KL_T_DECIMAL] = {"DECIMAL", DUCKDB_TYPE_DECIMAL},
    [KL_T_TEXT] = {"VARCHAR", DUCKDB_TYPE_VARCHAR},
    [KL_T_FILE] = {"VARCHAR", DUCKDB_TYPE_VARCHAR},
    [KL_T_JSON] = {"JSON", DUCKDB_TYPE_VARCHAR},
    [KL_T_BYTES] = {"BLOB", DUCKDB_TYPE_BLOB},
    [KL_T_UUID] = {"UUID", DUCKDB_TYPE_UUID},
    [KL_T_EMBEDDING] = {"FLOAT", DUCKDB_TYPE_ARRAY},
    [KL_T_TIMESTAMP] = {"TIMESTAMP", DUCKDB_TYPE_TIMESTAMP},
    [KL_T_DATETIME] = {"TIMESTAMPTZ", DUCKDB_TYPE_TIMESTAMP_TZ},
    [KL_T_DATE] = {"DATE", DUCKDB_TYPE_DATE},
    [KL_T_TIME] = {"TIME", DUCKDB_TYPE_TIME},
    [KL_T_INTERVAL] = {"INTERVAL", DUCKDB_TYPE_INTERVAL},
};

bool kl_duckdb_lacks_type(uint8_t id) { return !known[id].name && kl_type_repr(id) != KL_REPR_NONE; }

duckdb_type kl_duckdb__type_id(uint8_t id) {
    if (kl_duckdb_lacks_type(id)) {
        return kl_type_repr(id) == KL_REPR_TEXT ? DUCKDB_TYPE_VARCHAR : DUCKDB_TYPE_BLOB;
    }
    return known[id].id;
}

/* Prefix for the names of types that DuckDB lacks, as in kl_inet. */
#define CUSTOM_PREFIX "kl_"

static struct kl_type carrier(struct kl_type t) { return kl_type_is_archived_as_text(t) ? KL_TYPE(TEXT) : t; }

void kl_duckdb_type_name(struct kl_type t, struct kl_buf *out) {
    t = carrier(t);
    kl_buf_puts(out, kl_duckdb_lacks_type(t.id) ? CUSTOM_PREFIX : known[t.id].name);
    kl_buf_puts(out, kl_duckdb_lacks_type(t.id) ? kl_type_ops(t.id)->name : "");
    if (t.id == KL_T_DECIMAL) {
        kl_buf_printf(out, "(%u,%u)", t.precision, t.scale);
    } else if (t.id == KL_T_EMBEDDING) {
        kl_buf_printf(out, "[%u]", t.dim);
    }
}

duckdb_logical_type kl_duckdb__logical(struct kl_type t) {
    t = carrier(t);
    if (t.id == KL_T_DECIMAL) {
        return kl_dk.create_decimal_type(t.precision, t.scale);
    }
    if (t.id == KL_T_EMBEDDING) {
        duckdb_logical_type child = kl_dk.create_logical_type(DUCKDB_TYPE_FLOAT);
        duckdb_logical_type array = kl_dk.create_array_type(child, t.dim);
        kl_dk.destroy_logical_type(&child);
        return array;
    }
    if (t.id == KL_T_NULL) {
        return NULL;
    }
    duckdb_logical_type logical = kl_dk.create_logical_type(kl_duckdb__type_id(t.id));
    if (t.id == KL_T_JSON || kl_duckdb_lacks_type(t.id)) {
        struct kl_buf name = {0};
        kl_duckdb_type_name(t, &name);
        kl_buf_putc(&name, '\0');
        kl_dk.logical_type_set_alias(logical, name.data);
        kl_buf_deinit(&name);
    }
    return logical;
}

/* Returns the type that the alias of a VARCHAR or BLOB stands for, which is JSON or a custom type. Returns `plain` if
 * there is no such alias. */
static struct kl_type named_type(duckdb_logical_type t, struct kl_type plain) {
    char *alias = kl_dk.logical_type_get_alias(t);
    if (alias && strcmp(alias, "JSON") == 0) {
        plain = KL_TYPE(JSON);
    }
    for (uint8_t id = 0; alias && strncmp(alias, CUSTOM_PREFIX, sizeof(CUSTOM_PREFIX) - 1) == 0 && id < KL_T_LIMIT;
         id++) {
        bool found = kl_duckdb_lacks_type(id) && strcmp(alias + sizeof(CUSTOM_PREFIX) - 1, kl_type_ops(id)->name) == 0;
        plain.id = found ? id : plain.id;
    }
    kl_dk.free(alias);
    return plain;
}

static struct kl_type array_type(duckdb_logical_type t) {
    uint64_t size = kl_dk.array_type_array_size(t);
    duckdb_logical_type child = kl_dk.array_type_child_type(t);
    bool floats = kl_dk.get_type_id(child) == DUCKDB_TYPE_FLOAT;
    kl_dk.destroy_logical_type(&child);
    if (!floats || size == 0 || size > 8192) {
        return KL_TYPE(TEXT);
    }
    return (struct kl_type){.id = KL_T_EMBEDDING, .dim = (uint16_t)size};
}

static struct kl_type list_type(duckdb_logical_type t) {
    duckdb_logical_type child = kl_dk.list_type_child_type(t);
    uint8_t element = kl_pg_type_id(kl_duckdb__type_of(child));
    kl_dk.destroy_logical_type(&child);
    return (struct kl_type){.id = KL_T_TEXT, .pg = element | KL_PG_ARRAY};
}

struct kl_type kl_duckdb__type_of(duckdb_logical_type t) {
    switch (kl_dk.get_type_id(t)) {
    case DUCKDB_TYPE_BOOLEAN:
        return KL_TYPE(BOOLEAN);
    case DUCKDB_TYPE_TINYINT:
    case DUCKDB_TYPE_UTINYINT:
    case DUCKDB_TYPE_SMALLINT:
        return KL_TYPE(SMALLINT);
    case DUCKDB_TYPE_USMALLINT:
    case DUCKDB_TYPE_INTEGER:
        return KL_TYPE(INT);
    case DUCKDB_TYPE_UINTEGER:
    case DUCKDB_TYPE_BIGINT:
        return KL_TYPE(BIGINT);
    case DUCKDB_TYPE_UBIGINT:
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = 20};
    case DUCKDB_TYPE_HUGEINT:
    case DUCKDB_TYPE_UHUGEINT:
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = 38};
    case DUCKDB_TYPE_DECIMAL:
        return (struct kl_type){
            .id = KL_T_DECIMAL, .precision = kl_dk.decimal_width(t), .scale = kl_dk.decimal_scale(t)};
    case DUCKDB_TYPE_FLOAT:
        return KL_TYPE(FLOAT);
    case DUCKDB_TYPE_DOUBLE:
        return KL_TYPE(DOUBLE);
    case DUCKDB_TYPE_TIMESTAMP:
    case DUCKDB_TYPE_TIMESTAMP_S:
    case DUCKDB_TYPE_TIMESTAMP_MS:
    case DUCKDB_TYPE_TIMESTAMP_NS:
        return KL_TYPE(TIMESTAMP);
    case DUCKDB_TYPE_TIMESTAMP_TZ:
    case DUCKDB_TYPE_TIMESTAMP_TZ_NS:
        return KL_TYPE(DATETIME);
    case DUCKDB_TYPE_DATE:
        return KL_TYPE(DATE);
    case DUCKDB_TYPE_TIME:
    case DUCKDB_TYPE_TIME_NS:
    case DUCKDB_TYPE_TIME_TZ:
        return KL_TYPE(TIME);
    case DUCKDB_TYPE_VARCHAR:
        return named_type(t, KL_TYPE(TEXT));
    case DUCKDB_TYPE_BLOB:
        return named_type(t, KL_TYPE(BYTES));
    case DUCKDB_TYPE_GEOMETRY: /* well-known binary */
        return KL_TYPE(BYTES);
    case DUCKDB_TYPE_UUID:
        return KL_TYPE(UUID);
    case DUCKDB_TYPE_ARRAY:
        return array_type(t);
    case DUCKDB_TYPE_LIST:
        return list_type(t);
    case DUCKDB_TYPE_INTERVAL:
        return (struct kl_type){.id = KL_T_TEXT, .pg = KL_PG_INTERVAL};
    default:
        return KL_TYPE(TEXT);
    }
}

/* Works like kl_duckdb__unreadable_type, and destroys the type. */
static const char *unreadable_child(duckdb_logical_type owned) {
    const char *name = kl_duckdb__unreadable_type(owned);
    kl_dk.destroy_logical_type(&owned);
    return name;
}

/* The switch has no default, so that the compiler reports the types that a newer DuckDB adds. */
const char *kl_duckdb__unreadable_type(duckdb_logical_type t) {
    const char *name = NULL;
    switch (kl_dk.get_type_id(t)) {
    case DUCKDB_TYPE_SQLNULL:
    case DUCKDB_TYPE_BOOLEAN:
    case DUCKDB_TYPE_TINYINT:
    case DUCKDB_TYPE_SMALLINT:
    case DUCKDB_TYPE_INTEGER:
    case DUCKDB_TYPE_BIGINT:
    case DUCKDB_TYPE_HUGEINT:
    case DUCKDB_TYPE_UTINYINT:
    case DUCKDB_TYPE_USMALLINT:
    case DUCKDB_TYPE_UINTEGER:
    case DUCKDB_TYPE_UBIGINT:
    case DUCKDB_TYPE_UHUGEINT:
    case DUCKDB_TYPE_FLOAT:
    case DUCKDB_TYPE_DOUBLE:
    case DUCKDB_TYPE_DECIMAL:
    case DUCKDB_TYPE_DATE:
    case DUCKDB_TYPE_TIME:
    case DUCKDB_TYPE_TIME_NS:
    case DUCKDB_TYPE_TIME_TZ:
    case DUCKDB_TYPE_TIMESTAMP:
    case DUCKDB_TYPE_TIMESTAMP_S:
    case DUCKDB_TYPE_TIMESTAMP_MS:
    case DUCKDB_TYPE_TIMESTAMP_NS:
    case DUCKDB_TYPE_TIMESTAMP_TZ:
    case DUCKDB_TYPE_TIMESTAMP_TZ_NS:
    case DUCKDB_TYPE_INTERVAL:
    case DUCKDB_TYPE_VARCHAR:
    case DUCKDB_TYPE_ENUM:
    case DUCKDB_TYPE_BLOB:
    case DUCKDB_TYPE_GEOMETRY:
    case DUCKDB_TYPE_UUID:
        return NULL;
    case DUCKDB_TYPE_LIST:
        return unreadable_child(kl_dk.list_type_child_type(t));
    case DUCKDB_TYPE_ARRAY:
        return unreadable_child(kl_dk.array_type_child_type(t));
    case DUCKDB_TYPE_MAP:
        name = unreadable_child(kl_dk.map_type_key_type(t));
        return name != NULL ? name : unreadable_child(kl_dk.map_type_value_type(t));
    case DUCKDB_TYPE_STRUCT:
        for (size_t i = 0; name == NULL && i < kl_dk.struct_type_child_count(t); i++) {
            name = unreadable_child(kl_dk.struct_type_child_type(t, i));
        }
        return name;
    case DUCKDB_TYPE_UNION:
        return "UNION";
    case DUCKDB_TYPE_BIT:
        return "BIT";
    case DUCKDB_TYPE_BIGNUM:
        return "BIGNUM";
    case DUCKDB_TYPE_VARIANT:
        return "VARIANT";
    case DUCKDB_TYPE_INVALID:
    case DUCKDB_TYPE_ANY:
    case DUCKDB_TYPE_STRING_LITERAL:
    case DUCKDB_TYPE_INTEGER_LITERAL:
        break;
    }
    return "unknown";
}

void kl_duckdb_copy_select(const struct kl_sink_col *cols, size_t n, bool portable, struct kl_buf *out) {
    kl_buf_puts(out, "SELECT ");
    for (size_t i = 0; i < n; i++) {
        const char *as = NULL;
        if (cols[i].type.id == KL_T_EMBEDDING) {
            as = "FLOAT[]";
        } else if (portable && kl_duckdb_lacks_type(cols[i].type.id)) {
            as = "VARCHAR";
        }
        kl_buf_printf(out, "%s%s\"%.*s\"", i > 0 ? ", " : "", as ? "CAST(" : "", KL_FMT(cols[i].name));
        if (as) {
            kl_buf_printf(out, " AS %s) AS \"%.*s\"", as, KL_FMT(cols[i].name));
        }
    }
    kl_buf_puts(out, " FROM kl_scan_0()");
}
