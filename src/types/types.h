/* KalamDB's data types (api/types.def), their values, and conversions of values to text, JSON, bytes and other types.
 *
 * struct kl_val is one value. It has 24 bytes, and is passed by pointer or in arrays. String-like payloads are
 * borrowed, and a function that returns a value documents what it borrows from, such as a row's bytes or an arena.
 * TIMESTAMP, DATETIME and TIME are in microseconds, and DATE is in days since 1970-01-01. INTERVAL has months, days and
 * microseconds, as in PostgreSQL.
 *
 * The type's enum kl_repr determines which member holds the payload: b, i, d, dec (with `scale`) or s. INTERVAL uses
 * iv. RECORD (composite.h) cannot be the type of a column. */
#ifndef KL_TYPES_H
#define KL_TYPES_H

#include "base/base.h"
#include "types/enum.h"

enum kl_type_id {
    KL_T_NULL = 0, /* the type of a bare NULL, and of a quoted literal whose type is not resolved yet */
#define KL_COLUMN_TYPE(name, number, repr, json) KL_T_##name = number,
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
    KL_T_RECORD = 33,
    KL_T_LIMIT,
};

/* The complete description of the type of a column, expression, variable or result. It has 16 bytes, and is passed by
 * value. For an array, all fields except `id` describe the elements. Every value of the type satisfies the modifier and
 * the labels (conform.h), so an operation that computes a new value must drop them. */
struct kl_type {
    uint8_t id;        /* the storage type, an enum kl_type_id */
    uint8_t precision; /* for DECIMAL, 1 to 38, or 0 if each value has its own scale */
    uint8_t scale;     /* for DECIMAL, 0 to precision */
    uint8_t pg;        /* the PostgreSQL type; see pg_type.h */
    union {
        /* The declared modifier, or 0: a length in characters, or one of the modifiers in conform.h. */
        uint32_t modifier;
        uint32_t dim; /* the modifier of an EMBEDDING, 1 to 8192; in expressions, 0 allows any dimension */
    };
    /* These are borrowed from a table or a plan, and must not be read after that is released. Unless the type is that
     * of a column, read them with kl_type_enum and kl_type_fields. */
    union {
        const struct kl_user_type *labels; /* the enum type of a TEXT value, or NULL */
        const struct kl_fields *fields;    /* the fields of a RECORD, or NULL if they differ between its values */
    };
};
/* Returns true for RECORD and its arrays. */
bool kl_type_has_records(struct kl_type t);
/* Returns the enum of a type or of its elements, or NULL. */
static inline const struct kl_user_type *kl_type_enum(struct kl_type t) {
    return t.labels != NULL && !kl_type_has_records(t) ? t.labels : NULL;
}
/* Returns the fields of a type or of its elements, or NULL. */
static inline const struct kl_fields *kl_type_fields(struct kl_type t) {
    return t.fields != NULL && kl_type_has_records(t) ? t.fields : NULL;
}
#define KL_TYPE(name) ((struct kl_type){.id = KL_T_##name})
/* The type of a NUMERIC column. Its scale is nominal, and applies to the keys of indexed expressions. */
#define KL_TYPE_NUMERIC ((struct kl_type){.id = KL_T_DECIMAL, .scale = 10})
/* Returns true for NUMERIC without a precision, whose values keep their own scales. */
static inline bool kl_type_has_any_scale(struct kl_type t) { return t.id == KL_T_DECIMAL && t.precision == 0; }
/* Returns true if Parquet files and DuckDB receive the values as text, because their own type would lose information:
 * a decimal has one scale for a whole column, and Parquet's interval has neither a sign nor microseconds. */
static inline bool kl_type_is_archived_as_text(struct kl_type t) {
    return kl_type_has_any_scale(t) || t.id == KL_T_INTERVAL;
}
/* Returns true if the values of two types are stored in the same way. */
static inline bool kl_type_same(struct kl_type a, struct kl_type b) {
    return a.id == b.id && a.precision == b.precision && a.scale == b.scale &&
           (a.id != KL_T_EMBEDDING || a.dim == b.dim) && (a.id != KL_T_ARRAY || a.pg == b.pg);
}
/* Returns true if two types also have the same PostgreSQL type, modifier, and enum or fields. */
bool kl_type_identical(struct kl_type a, struct kl_type b);

struct kl_interval {
    int32_t months, days;
    int64_t us;
};
/* Returns the microseconds by which an interval is compared, counting a month as 30 days and a day as 24 hours. */
static inline __int128 kl_interval_span(struct kl_interval iv) {
    return ((__int128)iv.months * 30 + iv.days) * KL_US_PER_DAY + iv.us;
}

struct kl_val {
    uint8_t type; /* enum kl_type_id; a NULL value has a type too */
    bool null;
    /* Scale of a DECIMAL. For an untyped string or NULL, the PostgreSQL array type that it holds (pg_type.h), or 0. */
    uint8_t scale;
    uint8_t flags; /* a combination of the KL_VAL_* flags */
    uint32_t len;  /* length of s in bytes */
    union {
        bool b;
        int64_t i;
        double d;
        const char *s;
        struct {
            uint64_t lo;
            int64_t hi;
        } dec;
        struct kl_interval iv;
    };
};
/* Marks a TEXT value as untyped: a quoted literal or string parameter that takes its type from the context. */
#define KL_VAL_UNKNOWN 1
/* Marks a NULL as an omitted value, so that the column's default applies. Used only in rows that COPY passes to
 * INSERT. */
#define KL_VAL_ABSENT 2
/* Used with KL_VAL_UNKNOWN: assigning the string to a JSON column produces a JSON string. Without this flag, the string
 * must be valid JSON. */
#define KL_VAL_JSON_STRING 4
/* Marks a literal, or a string from a PostgreSQL client: a cast to TIMESTAMP ignores its time zone offset instead of
 * converting to UTC. */
#define KL_VAL_IGNORE_ZONE 8
/* Marks a literal of a stored definition, such as a view: without an offset it is in UTC for every session. */
#define KL_VAL_UTC 16
/* Marks a parameter that has the type of its JSON value, until binding converts it to the type of its context. */
#define KL_VAL_FROM_JSON 32

/* A session's TimeZone, IntervalStyle and bytea_output, which affect casts and output. Valid only in this process. */
struct kl_time_settings {
    uint16_t zone;          /* number of a zone in the database (zone.h), or 0 for a fixed offset */
    int16_t offset_minutes; /* the fixed offset, east of Greenwich */
    bool iso_intervals, escapes_bytes;
};
#define KL_TIME_DEFAULTS ((struct kl_time_settings){0})
/* Returns true if the time zone is UTC. */
static inline bool kl_time_is_utc(struct kl_time_settings time) { return time.zone == 0 && time.offset_minutes == 0; }
/* Returns true if values of type t convert differently with these settings than with the defaults. */
bool kl_time_affects(struct kl_time_settings time, struct kl_type t);

/* Returns a NULL of the given type. */
static inline struct kl_val kl_val_null(uint8_t type) { return (struct kl_val){.type = type, .null = true}; }
/* Returns a BOOLEAN value. */
static inline struct kl_val kl_val_bool(bool b) { return (struct kl_val){.type = KL_T_BOOLEAN, .b = b}; }
/* Returns a value of an integer or temporal type, without checking its range. */
static inline struct kl_val kl_val_int(uint8_t type, int64_t i) { return (struct kl_val){.type = type, .i = i}; }
/* Returns a BIGINT value. */
static inline struct kl_val kl_val_i64(int64_t i) { return kl_val_int(KL_T_BIGINT, i); }
/* Returns a DOUBLE value. */
static inline struct kl_val kl_val_double(double d) { return (struct kl_val){.type = KL_T_DOUBLE, .d = d}; }
/* Returns a value of a string-like type that borrows the bytes of s. */
static inline struct kl_val kl_val_str(uint8_t type, struct kl_slice s) {
    return (struct kl_val){.type = type, .len = (uint32_t)s.len, .s = s.ptr};
}

/* Returns a TEXT value that borrows the bytes of s. */
static inline struct kl_val kl_val_text(struct kl_slice s) { return kl_val_str(KL_T_TEXT, s); }
/* Returns the bytes of a string-like value. */
static inline struct kl_slice kl_val_slice(const struct kl_val *v) { return kl_slice(v->s, v->len); }
/* Returns the unscaled integer of a DECIMAL value. */
static inline __int128 kl_val_dec(const struct kl_val *v) {
    return (__int128)((unsigned __int128)(uint64_t)v->dec.hi << 64 | v->dec.lo);
}

/* Returns the DECIMAL value unscaled / 10^scale. */
static inline struct kl_val kl_val_decimal(__int128 unscaled, uint8_t scale) {
    struct kl_val v = {.type = KL_T_DECIMAL, .scale = scale};
    v.dec.lo = (uint64_t)unscaled;
    v.dec.hi = (int64_t)(unscaled >> 64);
    return v;
}

/* ---- type descriptions ---- */
/* The physical representation of a type's values in memory and in files. Code that stores or transfers values switches
 * on the representation, never on the type. */
enum kl_repr {
    KL_REPR_NONE, /* NULL, which is not a column type */
    KL_REPR_BOOL,
    KL_REPR_INT16,
    KL_REPR_INT32,
    KL_REPR_INT64,
    KL_REPR_FLOAT32,
    KL_REPR_FLOAT64,
    KL_REPR_DECIMAL,
    KL_REPR_INTERVAL,
    KL_REPR_TEXT,   /* UTF-8 in s */
    KL_REPR_BYTES,  /* arbitrary bytes in s */
    KL_REPR_UUID,   /* exactly 16 bytes in s */
    KL_REPR_FLOATS, /* one float32 per dimension in s */
};

/* A function that appends some form of a value. */
typedef void kl_val_write_fn(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out);

struct kl_types__cast;
/* The properties and operations of a type, defined in the file for its family (integer.c, text.c, ...). The functions
 * never receive NULL values. */
struct kl_type_ops {
    const char *name;      /* name in messages and in the result of pg_typeof, such as "bigint" */
    const char *spellings; /* lowercase names that DDL and casts accept, such as "bigint|int8" */
    /* Usable in primary keys and indexes: equal values have equal bytes, and the bytes sort in value order. */
    bool is_key;
    enum kl_rc (*parse)(
        struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    void (*to_text)(const struct kl_val *v, struct kl_buf *out);
    kl_val_write_fn *to_text_in; /* if this pointer is NULL, no setting affects the text form */
    /* if this pointer is NULL, the JSON form is the text form in quotes */
    void (*to_json)(const struct kl_val *v, struct kl_buf *out);
    /* if this pointer is NULL, the SQL form is CAST('text' AS TYPE) */
    void (*to_sql)(const struct kl_val *v, struct kl_buf *out);
    /* Conversions to and from PostgreSQL's binary format. The caller of from_binary checks that the reader has not
     * failed and has consumed all input. */
    void (*to_binary)(const struct kl_val *v, struct kl_buf *out);
    enum kl_rc (*from_binary)(
        struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    /* Casts a value of another type to this type. If this pointer is NULL, only TEXT can be cast, by parsing it. */
    enum kl_rc (*cast)(const struct kl_types__cast *c, struct kl_val *ret);
};
extern const struct kl_type_ops *const kl_types__all[KL_T_LIMIT];
/* Returns the operations of a type, or those of KL_T_NULL if the ID is invalid. */
static inline const struct kl_type_ops *kl_type_ops(uint8_t id) {
    return kl_types__all[id < KL_T_LIMIT && kl_types__all[id] ? id : KL_T_NULL];
}
extern const uint8_t kl_types__repr[UINT8_MAX + 1];
/* Returns the physical representation of a type. */
static inline enum kl_repr kl_type_repr(uint8_t id) { return (enum kl_repr)kl_types__repr[id]; }

/* Returns true for SMALLINT, INT and BIGINT. */
static inline bool kl_type_is_integer(uint8_t id) { return id == KL_T_SMALLINT || id == KL_T_INT || id == KL_T_BIGINT; }
/* Returns true for FLOAT and DOUBLE. */
static inline bool kl_type_is_float(uint8_t id) { return id == KL_T_FLOAT || id == KL_T_DOUBLE; }
/* Returns true for the integer and floating-point types and DECIMAL. */
static inline bool kl_type_is_number(uint8_t id) {
    return kl_type_is_integer(id) || kl_type_is_float(id) || id == KL_T_DECIMAL;
}

/* Returns true for TEXT, JSON and FILE. */
static inline bool kl_type_is_text(uint8_t id) { return id == KL_T_TEXT || id == KL_T_JSON || id == KL_T_FILE; }
/* Returns true for EMBEDDING and VECTOR, whose values are both arrays of float32. */
static inline bool kl_type_is_vector(uint8_t id) { return id == KL_T_EMBEDDING || id == KL_T_VECTOR; }
/* Returns true for the types that denote a point in time: DATE, TIMESTAMP and DATETIME. */
static inline bool kl_type_is_point(uint8_t id) {
    return id == KL_T_DATE || id == KL_T_TIMESTAMP || id == KL_T_DATETIME;
}

/* Returns true for DATE, TIME, TIMESTAMP and DATETIME, but not for INTERVAL. */
static inline bool kl_type_is_temporal(uint8_t id) { return kl_type_is_point(id) || id == KL_T_TIME; }
/* Returns true if the type's payload is a variable-length string in s. */
static inline bool kl_type_is_varlen(uint8_t id) {
    return kl_type_repr(id) == KL_REPR_TEXT || kl_type_repr(id) == KL_REPR_BYTES;
}
/* Returns true if the type's values are variable-length strings that compare as their bytes do. */
static inline bool kl_type_is_bytewise(uint8_t id) { return kl_type_is_varlen(id) && id != KL_T_ARRAY; }
/* Returns the number of bytes outside the struct that a value refers to. */
static inline uint32_t kl_val_borrowed(const struct kl_val *v) {
    return !v->null && kl_type_repr(v->type) >= KL_REPR_TEXT ? v->len : 0;
}
bool kl_int_fits(uint8_t id, int64_t v); /* Returns true if v is in the range of the integer type `id`. */
/* Returns true if v is in the range of the temporal type `id`: years 1 to 9999, or a time of day. Returns false for
 * other types. */
bool kl_temporal_fits(uint8_t id, int64_t v);

/* Returns the value of `infinity` for a DATE, TIMESTAMP or DATETIME. `-infinity` is its negation. These are DuckDB's
 * values too, so it compares and archives them correctly. kl_temporal_fits rejects them. */
static inline int64_t kl_point_infinity(uint8_t id) { return id == KL_T_DATE ? INT32_MAX : INT64_MAX; }
/* Returns 1 if a non-NULL value of any type is the point in time `infinity`, -1 for `-infinity`, and otherwise 0. */
static inline int kl_val_infinity_sign(const struct kl_val *v) {
    int64_t infinity = kl_point_infinity(v->type);
    return kl_type_is_point(v->type) ? (v->i == infinity) - (v->i == -infinity) : 0;
}
/* Returns the DATE, TIMESTAMP or DATETIME `infinity` if `sign` is 1, or `-infinity` if it is -1. */
static inline struct kl_val kl_val_infinite(uint8_t id, int sign) {
    return kl_val_int(id, sign * kl_point_infinity(id));
}

/* Returns true for FILE and DOCUMENT, whose values refer to content that is stored outside the row. */
static inline bool kl_type_is_reference(uint8_t id) { return id == KL_T_FILE || id == KL_T_DOCUMENT; }
#define KL_DOCUMENT_ID_MIN (INT64_C(1) << 62) /* documents share an id space with files, whose ids are lower */
#define KL_DOCUMENT_HINT "Omit the column, and edit the document with @kalamdb/yjs. Set it to NULL to delete it."
/* Reads the id from a DOCUMENT value. Returns false if the value is malformed. */
bool kl_document_id(struct kl_slice value, int64_t *ret);

/* ---- names ---- */
/* Parses a type name with its modifiers as written in DDL or a cast, ignoring case: "varchar(20)", "DOUBLE PRECISION",
 * "timestamp with time zone", "numeric(10,2)", "embedding(384)". See docs/reference/types.md. */
enum kl_rc kl_type_parse(struct kl_slice name, struct kl_type *ret, struct kl_err *err);
/* Appends the SQL name of a type, such as BIGINT, DECIMAL(10, 2) or EMBEDDING(384). */
void kl_type_sql_name(struct kl_type t, struct kl_buf *out);
/* Appends the JSON description of a type, such as "BigInt", {"Decimal":{"precision":10,"scale":2}} or {"Array":"Text"}.
 * NULL is described as "Text". */
void kl_type_json_name(struct kl_type t, struct kl_buf *out);
/* Parses the JSON description of a type. Returns KL_E_INVALID_INPUT if it is invalid. */
enum kl_rc kl_type_from_json_name(struct kl_slice json, struct kl_type *ret);

/* ---- values and text (PostgreSQL's input and output rules) ---- */
/* Parses the text form of a value, such as '2026-01-01 10:00:00+02', '{"a":1}', '\xDEAD', '[0.1,0.2]' or 't'. The
 * result borrows from `text` or `arena`. Returns KL_E_TYPE for invalid syntax, a value out of range, invalid JSON, or
 * an embedding of the wrong dimension. Errors name the type and the value: invalid input syntax for type bigint:
 * "x". */
enum kl_rc kl_val_parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Works like kl_val_parse, but with a session's settings. */
enum kl_rc kl_val_parse_in(struct kl_time_settings time, struct kl_type t, struct kl_slice text, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* Works like kl_val_parse_in for a TIMESTAMP, but ignores a time zone in the string, as PostgreSQL does. */
enum kl_rc kl_timestamp_parse_local(
    struct kl_time_settings time, struct kl_slice text, struct kl_val *ret, struct kl_err *err);
/* Returns true if a string has the syntax of a timestamp, and includes a time zone. */
bool kl_timestamp_has_zone(struct kl_slice text);
/* Appends the text form of a value, as a cast to TEXT produces it. Appends nothing for NULL. */
void kl_val_to_text(const struct kl_val *v, struct kl_buf *out);
/* Works like kl_val_to_text, but with a session's settings. */
void kl_val_to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out);
/* Appends a value as it appears in a JSON result: BIGINT, DECIMAL and JSON as strings, temporal types as numbers, and
 * BYTES as an array of numbers. See docs/reference/types.md. */
void kl_val_to_json(const struct kl_val *v, struct kl_buf *out);
/* Appends a value, which may be NULL, as the SQL function to_json() converts it. */
void kl_val_put_json(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out);
/* Appends a value as an SQL constant, such as 42, 'it''s', TIMESTAMP '2026-01-01 00:00:00' or NULL. */
void kl_val_to_sql(const struct kl_val *v, struct kl_buf *out);
/* Appends a string as an SQL literal in single quotes, doubling any quotes in it. */
void kl_text_to_sql(struct kl_slice text, struct kl_buf *out);
/* Appends a name as an SQL identifier in double quotes, doubling any quotes in it. */
void kl_name_to_sql(struct kl_slice name, struct kl_buf *out);

/* Parses a value in PostgreSQL's binary format. The input may be untrusted. The result borrows from `bytes` or
 * `arena`. */
enum kl_rc kl_val_from_binary(
    struct kl_type t, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

/* ---- conversions ---- */
/* The context of a conversion. Only expressions have implicit ones (kl_expr_convert). */
enum kl_cast { KL_CAST_ASSIGN, KL_CAST_EXPLICIT, KL_CAST_IMPLICIT };
/* Converts a value to another storage type. kl_val_fit applies the rest of the type.
 *
 * KL_CAST_ASSIGN is the conversion for INSERT and UPDATE. It allows numbers to
 * narrower number types if they fit, untyped strings to any type, and untyped literals, numbers, booleans and temporal
 * values to TEXT; value.c has the full list. KL_CAST_EXPLICIT allows all of PostgreSQL's casts.
 *
 * As in PostgreSQL, decimals are rounded half away from zero, and floating-point values half to even. Overflow returns
 * KL_E_TYPE with a message such as "bigint out of range". NULL stays NULL and takes the target type. */
enum kl_rc kl_val_cast(const struct kl_val *v, struct kl_type to, enum kl_cast mode, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* Works like kl_val_cast, but with a session's settings. */
enum kl_rc kl_val_cast_in(struct kl_time_settings time, const struct kl_val *v, struct kl_type to, enum kl_cast mode,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Finds the common type of two operands of a comparison, UNION or CASE. Returns false if there is none. An untyped
 * operand takes the type of the other. A modifier, enum or fields remain only if both typed operands have them. */
bool kl_type_common(struct kl_type a, struct kl_type b, struct kl_type *ret);

/* ---- order and equality ---- */
/* Fails if SQL must not compare, sort or group values of the type: ENCRYPTED, or records with unknown fields. */
enum kl_rc kl_type_check_comparable(struct kl_type t, struct kl_err *err);
/* Compares two non-NULL values, and returns a negative number, zero or a positive number. They must have the same type,
 * or both be numbers, or both be points in time. Numbers of different types are compared exactly, without rounding
 * through double. NaN is greater than all numbers and equal to itself. TEXT and JSON are compared bytewise (collation
 * C), and FALSE sorts before TRUE. */
int kl_val_cmp(const struct kl_val *a, const struct kl_val *b);
/* Returns a hash of a value, which may be NULL. Equal values of the same type have equal hashes. */
uint64_t kl_val_hash(const struct kl_val *v);
/* Returns true if two values have the same type and are both NULL or equal, treating 0 and -0, 1.5 and 1.50, or
 * '1 day' and '24 hours' as different. Use it to detect whether an update changed a value. */
bool kl_val_same(const struct kl_val *a, const struct kl_val *b);
/* Copies a value, and copies the bytes that it borrows into the arena. Returns false if the arena is full. */
bool kl_val_dup(struct kl_arena *arena, const struct kl_val *v, struct kl_val *ret);

/* ---- types and values in stored records ---- */
/* Appends a type without its labels: u8 id | u8 precision | u8 scale | u8 pg | varint modifier. */
void kl_type_encode(struct kl_type t, struct kl_buf *out);
/* Reads a type that kl_type_encode wrote. The caller checks the reader and validates the type. */
struct kl_type kl_type_decode(struct kl_reader *r);
/* Appends a non-NULL value in the encoding for stored records:
 *
 *   BOOLEAN                        u8
 *   integer and temporal types     i64
 *   FLOAT, DOUBLE                  u64 with the bits of a double
 *   DECIMAL                        u64 low half, i64 high half, and u8 scale if t has no precision
 *   INTERVAL                       i64 microseconds, i32 days, i32 months
 *   all others                     varint length, bytes */
void kl_val_encode(const struct kl_val *v, struct kl_type t, struct kl_buf *out);
/* Reads a value that kl_val_encode wrote. The result borrows from the record. Returns false if the bytes are not a
 * valid value of type t. */
bool kl_val_decode(struct kl_reader *r, struct kl_type t, struct kl_val *ret);

/* ---- INET ---- */
struct kl_inet {
    uint8_t size; /* size of the address in bytes: 4 or 16 */
    uint8_t bits; /* length of the netmask; size * 8 for a single host */
    uint8_t address[16];
};
/* Decodes an INET value into its address and netmask length. */
void kl_inet_of(const struct kl_val *v, struct kl_inet *ret);
/* Creates an INET value in the arena from an address and netmask length. */
enum kl_rc kl_inet_val(const struct kl_inet *a, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
void kl_inet_host(const struct kl_inet *a, struct kl_buf *out); /* Appends the address as text, without the netmask. */

/* ---- distances between EMBEDDING values (distance.c) ---- */
enum kl_metric {
    KL_METRIC_COSINE = 1, /* 1 - cosine, from 0 to 2; 1 if either vector is zero */
    KL_METRIC_L2 = 2,     /* Euclidean distance */
    KL_METRIC_DOT = 3,    /* negated inner product, so that smaller means nearer */
};
/* Returns the distance between two vectors of `dim` floats each. The vectors need not be aligned. */
double kl_distance(enum kl_metric m, const void *a, const void *b, size_t dim);
/* Works like kl_distance, but prefetches the memory after `a`. This is faster when scanning vectors that are stored
 * consecutively. */
double kl_distance_in_scan(enum kl_metric m, const void *a, const void *b, size_t dim);

/* ---- decimals (128-bit unscaled, at most 38 digits) ---- */
/* Changes the scale of an unscaled decimal, rounding half away from zero. Returns KL_E_TYPE if the result exceeds 38
 * digits. */
enum kl_rc kl_dec_rescale(__int128 v, int from, int to, __int128 *ret);
/* Parses a decimal number, and determines its scale and precision from the input. Returns KL_E_INVALID_INPUT if it is
 * not a number, and KL_E_TYPE if it is too large. */
enum kl_rc kl_dec_parse(struct kl_slice s, __int128 *ret, uint8_t *ret_scale, uint8_t *ret_precision);
/* Appends a decimal as text with `scale` digits after the point. */
void kl_dec_format(__int128 v, int scale, struct kl_buf *out);
#define KL_DEC_KEY_BYTES 32
/* Encodes a decimal as bytes whose memcmp order is the numeric order, regardless of the scale: the whole part and the
 * fraction in units of 1e-38, each as a big-endian 128-bit integer with its sign bit flipped. These keys are stored. */
void kl_dec_key(__int128 v, int scale, char ret[KL_DEC_KEY_BYTES]);
/* Returns the double that is nearest to a decimal. */
double kl_dec_to_double(__int128 v, int scale);

/* ---- calendar (proleptic Gregorian) ---- */
#define KL_DATE_MIN (-719162) /* 0001-01-01 */
#define KL_DATE_MAX 2932896   /* 9999-12-31 */
#define KL_TIMESTAMP_MIN (KL_DATE_MIN * KL_US_PER_DAY)
#define KL_TIMESTAMP_MAX ((KL_DATE_MAX + 1) * KL_US_PER_DAY - 1)

/* Returns the local time in microseconds of a DATE, TIMESTAMP or DATETIME. It may be slightly out of range, or an
 * infinite TIMESTAMP. */
int64_t kl_val_local_us(struct kl_time_settings time, const struct kl_val *v);
/* Returns the time in UTC of a DATE, TIMESTAMP or DATETIME. It may be slightly out of range, or an
 * infinite TIMESTAMP. */
int64_t kl_val_utc_us(struct kl_time_settings time, const struct kl_val *v);
/* Adds an interval to a DATE, TIMESTAMP or DATETIME like kl_timestamp_add. For a DATETIME, adding months and days keeps
 * the local time of day. An infinite value yields an infinite TIMESTAMP. */
enum kl_rc kl_val_add_interval(
    struct kl_time_settings time, const struct kl_val *v, struct kl_interval iv, int64_t *ret_us);
/* Adds an interval to a timestamp: first the months (clamping the day to the end of the month), then the days, then the
 * microseconds. Returns KL_E_TYPE if the result is out of range. */
enum kl_rc kl_timestamp_add(int64_t us, struct kl_interval iv, int64_t *ret);
/* Parses an interval such as '5 minutes' or '1 day 02:03', or one in ISO 8601 format. */
enum kl_rc kl_interval_parse(struct kl_slice s, struct kl_interval *ret, struct kl_err *err);

/* ---- JSON checks ---- */
/* Returns true if `s` is valid JSON (RFC 8259), nested at most 5000 levels deep. */
bool kl_json_valid(struct kl_slice s);

#endif
