/* Reads the Arrow schema that pandas, Polars and pyarrow store in a Parquet file under the key ARROW:schema. Parquet
 * has no durations or periods, so they are plain integers, and only this schema has their meaning. DuckDB ignores it.
 *
 * The schema is an IPC message in the FlatBuffers format (Message.fbs and Schema.fbs of Apache Arrow). It is untrusted,
 * so every read is checked, and a position of 0 means that an object is absent. Performs no I/O. */
#include "cli/copy/arrow.h"

#define DEPTH_MAX 64

/* The numbers of the members of tables, and of the types in the union Type. */
enum { MESSAGE_HEADER = 2, SCHEMA_FIELDS = 1 };
enum { FIELD_TYPE_ID = 2, FIELD_TYPE = 3, FIELD_CHILDREN = 5, FIELD_METADATA = 6 };
enum { PAIR_KEY = 0, PAIR_VALUE = 1, INT_BITS = 0, DURATION_UNIT = 0 };
enum { TYPE_INT = 2, TYPE_DURATION = 18 };

struct schema {
    struct kl_slice bytes;
    size_t n_visits; /* bounds the work, because many offsets can lead to the same object */
};

/* Returns a little-endian number of n bytes, or 0 if it is outside the message. */
static uint32_t number_at(const struct schema *s, size_t at, size_t n) {
    uint32_t value = 0;
    for (size_t i = n; at > 0 && at < s->bytes.len && n <= s->bytes.len - at && i-- > 0;) {
        value = value << 8 | (uint8_t)s->bytes.ptr[at + i];
    }
    return value;
}

/* Returns the position of a member of a table. */
static size_t member(const struct schema *s, size_t table, size_t number) {
    size_t index = table - (size_t)(int32_t)number_at(s, table, 4), entry = 4 + 2 * number;
    size_t offset = entry < number_at(s, index, 2) ? number_at(s, index + entry, 2) : 0;
    return offset > 0 ? table + offset : 0;
}

/* Returns the position of the object that the offset at a position refers to. */
static size_t follow(const struct schema *s, size_t at) {
    size_t offset = number_at(s, at, 4);
    return offset > 0 ? at + offset : 0;
}

/* Returns the position of table i of a vector, or 0 after the last one. */
static size_t element(struct schema *s, size_t vector, size_t i) {
    return i < number_at(s, vector, 4) && s->n_visits++ < s->bytes.len ? follow(s, vector + 4 + 4 * i) : 0;
}

static bool is_string(const struct schema *s, size_t table, size_t number, const char *text) {
    size_t at = follow(s, member(s, table, number));
    return number_at(s, at, 4) == strlen(text) &&
           kl_slice_starts_with(kl_slice_from(s->bytes, at + 4), kl_slice_str(text));
}

/* Returns a description of the values within a field that DuckDB would read with another meaning, or NULL. */
static const char *find_unsupported(struct schema *s, size_t field, unsigned depth) {
    uint32_t type = number_at(s, member(s, field, FIELD_TYPE_ID), 1);
    if (type == TYPE_DURATION && depth > 0) {
        return "nested durations";
    }
    if (type == TYPE_INT && number_at(s, member(s, follow(s, member(s, field, FIELD_TYPE)), INT_BITS), 4) > 64) {
        return "128-bit integers";
    }
    size_t pairs = follow(s, member(s, field, FIELD_METADATA)), children = follow(s, member(s, field, FIELD_CHILDREN));
    for (size_t i = 0, pair; (pair = element(s, pairs, i)) > 0; i++) {
        if (is_string(s, pair, PAIR_KEY, "ARROW:extension:name") && is_string(s, pair, PAIR_VALUE, "pandas.period")) {
            return "periods";
        }
    }
    const char *found = NULL;
    for (size_t i = 0, child; found == NULL && depth < DEPTH_MAX && (child = element(s, children, i)) > 0; i++) {
        found = find_unsupported(s, child, depth + 1);
    }
    return found;
}

void kl_copy__arrow_schema(struct kl_slice schema, struct kl_copy_parquet_field *fields, size_t n) {
    static const int64_t per_second[] = {1, 1000, 1000000, 1000000000};
    struct schema s = {.bytes = schema};
    size_t root = follow(&s, kl_slice_starts_with(schema, KL_S("\xff\xff\xff\xff")) ? 8 : 4);
    size_t all = follow(&s, member(&s, follow(&s, member(&s, root, MESSAGE_HEADER)), SCHEMA_FIELDS));
    for (size_t i = 0; number_at(&s, all, 4) == n && i < n; i++) {
        size_t field = element(&s, all, i);
        fields[i].unsupported = find_unsupported(&s, field, 0);
        if (number_at(&s, member(&s, field, FIELD_TYPE_ID), 1) == TYPE_DURATION) {
            size_t unit = member(&s, follow(&s, member(&s, field, FIELD_TYPE)), DURATION_UNIT);
            fields[i].units_per_second = per_second[unit > 0 ? number_at(&s, unit, 2) % KL_LEN(per_second) : 1];
        }
    }
}
