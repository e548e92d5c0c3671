/* The data types of KalamDB (api/types.def), their values, and how a value becomes text, JSON, bytes and another type.
 *
 * struct kl_val is one cell: 24 bytes, passed by pointer or in arrays. Text-like payloads are borrowed slices; whoever
 * hands out a value says what they borrow from (a row's bytes, an arena). Temporal values: TIMESTAMP, DATETIME and
 * TIME in microseconds, DATE in days since 1970-01-01, INTERVAL in months, days and microseconds, as in PostgreSQL.
 *
 * Payload: b, i, d, dec (scale in the val) or s, as enum kl_repr says. INTERVAL has iv, and is no type of columns. */
#ifndef KL_TYPES_H
#define KL_TYPES_H

#include "base/base.h"

enum kl_type_id {
    KL_T_NULL = 0, /* the type of a bare NULL, and of a quoted literal before it meets another type */
#define KL_COLUMN_TYPE(name, number, repr, json, arrow, about) KL_T_##name = number,
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
    KL_T_INTERVAL = 32,
    KL_T_LIMIT,
};

struct kl_type {
    uint8_t id;        /* enum kl_type_id */
    uint8_t precision; /* DECIMAL 1..38; 0 in expressions: any scale */
    uint8_t scale;     /* DECIMAL 0..precision */
    uint8_t pg;        /* what PostgreSQL's clients see it as: pg_type.h */
    uint16_t dim;      /* EMBEDDING 1..8192; 0 in expressions: any */
};
#define KL_TYPE(name) ((struct kl_type){.id = KL_T_##name})

struct kl_interval {
    int32_t months, days;
    int64_t us;
};

struct kl_val {
    uint8_t type; /* enum kl_type_id; for a NULL the type it is a NULL of */
    bool null;
    uint8_t scale; /* DECIMAL; of a text or NULL whose type is open: the array that it holds (pg_type.h), or 0 */
    uint8_t flags; /* KL_VAL_UNKNOWN, KL_VAL_ABSENT, KL_VAL_JSON_STRING */
    uint32_t len;  /* of s */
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
/* A TEXT whose type is still open: a quoted literal or string parameter. It takes the type of what it meets. */
#define KL_VAL_UNKNOWN 1
/* With null: no value was given, and the column has its default. Only in rows that COPY gives to INSERT. */
#define KL_VAL_ABSENT 2
/* With KL_VAL_UNKNOWN: assigned to a JSON column the text becomes a JSON string. Else it must be JSON text. */
#define KL_VAL_JSON_STRING 4
/* A string from a PostgreSQL client: a cast to TIMESTAMP ignores its time zone offset instead of converting to UTC. */
#define KL_VAL_IGNORE_ZONE 8

static inline struct kl_val kl_val_null(uint8_t type) { return (struct kl_val){.type = type, .null = true}; }
static inline struct kl_val kl_val_bool(bool b) { return (struct kl_val){.type = KL_T_BOOLEAN, .b = b}; }
static inline struct kl_val kl_val_int(uint8_t type, int64_t i) { return (struct kl_val){.type = type, .i = i}; }
static inline struct kl_val kl_val_i64(int64_t i) { return kl_val_int(KL_T_BIGINT, i); }
static inline struct kl_val kl_val_double(double d) { return (struct kl_val){.type = KL_T_DOUBLE, .d = d}; }
static inline struct kl_val kl_val_str(uint8_t type, struct kl_slice s) {
    return (struct kl_val){.type = type, .len = (uint32_t)s.len, .s = s.ptr};
}
static inline struct kl_val kl_val_text(struct kl_slice s) { return kl_val_str(KL_T_TEXT, s); }
static inline struct kl_slice kl_val_slice(const struct kl_val *v) { return kl_slice(v->s, v->len); }
static inline __int128 kl_val_dec(const struct kl_val *v) {
    return (__int128)((unsigned __int128)(uint64_t)v->dec.hi << 64 | v->dec.lo);
}
static inline struct kl_val kl_val_decimal(__int128 unscaled, uint8_t scale) {
    struct kl_val v = {.type = KL_T_DECIMAL, .scale = scale};
    v.dec.lo = (uint64_t)unscaled;
    v.dec.hi = (int64_t)(unscaled >> 64);
    return v;
}

/* ---- what a type is ---- */
/* How its values lie in memory and in files. Whoever stores values or hands them on has a case for each of these, and
 * none for a type. */
enum kl_repr {
    KL_REPR_NONE, /* NULL, INTERVAL: no column has them */
    KL_REPR_BOOL,
    KL_REPR_INT16,
    KL_REPR_INT32,
    KL_REPR_INT64,
    KL_REPR_FLOAT32,
    KL_REPR_FLOAT64,
    KL_REPR_DECIMAL,
    KL_REPR_TEXT,   /* s, UTF-8 */
    KL_REPR_BYTES,  /* s */
    KL_REPR_UUID,   /* s, always 16 bytes */
    KL_REPR_FLOATS, /* s, a float32 for each dimension */
};

struct kl_types__cast;
/* A type: each is described in its family's file (integer.c, text.c, ...). Functions get values that are not NULL. */
struct kl_type_ops {
    const char *name;      /* in messages, and of pg_typeof: "bigint" */
    const char *spellings; /* in DDL and casts, in lower case: "bigint|int8" */
    bool is_key;           /* for primary keys and indexes: equal values have equal bytes, which are in order */
    char letter[2];        /* stands for the type in signatures of SQL functions (sql/func/func.def) */
    enum kl_rc (*parse)(
        struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    void (*to_text)(const struct kl_val *v, struct kl_buf *out);
    void (*to_json)(const struct kl_val *v, struct kl_buf *out); /* NULL: its text in quotes */
    void (*to_sql)(const struct kl_val *v, struct kl_buf *out);  /* NULL: CAST('text' AS TYPE) */
    /* PostgreSQL's binary form. from_binary leaves a reader that has failed, or is not at its end, to its caller. */
    void (*to_binary)(const struct kl_val *v, struct kl_buf *out);
    enum kl_rc (*from_binary)(
        struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    /* From another type. NULL: from TEXT alone, which is read. */
    enum kl_rc (*cast)(const struct kl_types__cast *c, struct kl_val *ret);
};
extern const struct kl_type_ops *const kl_types__all[KL_T_LIMIT];
/* That of KL_T_NULL for a number that is no type's. */
static inline const struct kl_type_ops *kl_type_ops(uint8_t id) {
    return kl_types__all[id < KL_T_LIMIT && kl_types__all[id] ? id : KL_T_NULL];
}
extern const uint8_t kl_types__repr[UINT8_MAX + 1];
static inline enum kl_repr kl_type_repr(uint8_t id) { return (enum kl_repr)kl_types__repr[id]; }

static inline bool kl_type_is_integer(uint8_t id) { return id == KL_T_SMALLINT || id == KL_T_INT || id == KL_T_BIGINT; }
static inline bool kl_type_is_float(uint8_t id) { return id == KL_T_FLOAT || id == KL_T_DOUBLE; }
static inline bool kl_type_is_number(uint8_t id) {
    return kl_type_is_integer(id) || kl_type_is_float(id) || id == KL_T_DECIMAL;
}
static inline bool kl_type_is_text(uint8_t id) { return id == KL_T_TEXT || id == KL_T_JSON || id == KL_T_FILE; }
/* A point in time. */
static inline bool kl_type_is_point(uint8_t id) {
    return id == KL_T_DATE || id == KL_T_TIMESTAMP || id == KL_T_DATETIME;
}
static inline bool kl_type_is_temporal(uint8_t id) { return kl_type_is_point(id) || id == KL_T_TIME; }
/* The payload is s, of any length. */
static inline bool kl_type_is_varlen(uint8_t id) {
    return kl_type_repr(id) == KL_REPR_TEXT || kl_type_repr(id) == KL_REPR_BYTES;
}
/* Bytes outside the value that it borrows. */
static inline uint32_t kl_val_borrowed(const struct kl_val *v) {
    return !v->null && kl_type_repr(v->type) >= KL_REPR_TEXT ? v->len : 0;
}
bool kl_int_fits(uint8_t id, int64_t v);      /* into such an integer */
bool kl_temporal_fits(uint8_t id, int64_t v); /* years 1 to 9999, or a time of day; false for other types */

/* ---- names ---- */
/* A type name as written in DDL or a cast, any case, with its modifiers: "varchar(20)", "DOUBLE PRECISION",
 * "timestamp with time zone", "numeric(10,2)", "embedding(384)". Spellings: see docs/sql.md. */
enum kl_rc kl_type_parse(struct kl_slice name, struct kl_type *ret, struct kl_err *err);
void kl_type_sql_name(struct kl_type t, struct kl_buf *out); /* BIGINT, DECIMAL(10, 2), EMBEDDING(384) */
void kl_type_json_name(struct kl_type t,
    struct kl_buf *out); /* "BigInt", {"Decimal":{"precision":10,"scale":2}}; NULL and INTERVAL: "Text" */
enum kl_rc kl_type_from_json_name(struct kl_slice json, struct kl_type *ret);

/* ---- values and text (PostgreSQL's input and output rules) ---- */
/* Parses the text form: '2026-01-01 10:00:00+02', '{"a":1}', '\xDEAD', '[0.1,0.2]', 't'. Result borrows from `text`
 * or `arena`. Errors name the value and the type: invalid input syntax for type bigint: "x". A value out of range, JSON
 * that is not valid, an embedding of another length: KL_E_TYPE. */
enum kl_rc kl_val_parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Returns a timestamp string without its time zone offset, or `text` itself if it is not a valid timestamp. The result
 * borrows from `text`. */
struct kl_slice kl_timestamp_without_zone(struct kl_slice text);
/* The text form, as a cast to TEXT gives it. NULL writes nothing. */
void kl_val_to_text(const struct kl_val *v, struct kl_buf *out);
/* The cell of a result: BIGINT and DECIMAL as strings, temporal types as numbers, BYTES as an array of numbers, JSON as
 * a string. See docs/wire.md. */
void kl_val_to_json(const struct kl_val *v, struct kl_buf *out);
/* A value that stands for itself in a SQL text: 42, 'it''s', TIMESTAMP '2026-01-01 00:00:00', NULL. */
void kl_val_to_sql(const struct kl_val *v, struct kl_buf *out);
void kl_text_to_sql(struct kl_slice text, struct kl_buf *out);
void kl_name_to_sql(struct kl_slice name, struct kl_buf *out); /* "a ""b""" */

/* Reads what a type's to_binary writes; any bytes may come. The result borrows from `bytes` or `arena`. */
enum kl_rc kl_val_from_binary(
    struct kl_type t, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

/* ---- conversions ---- */
enum kl_cast { KL_CAST_ASSIGN, KL_CAST_EXPLICIT };
/* To another type. ASSIGN is what INSERT and UPDATE do: numbers to narrower ones when they fit (fractions round half
 * away from zero for DECIMAL/integer, half to even from floating point, as PostgreSQL does), UNKNOWN text to anything,
 * anything to TEXT only when it is a literal of UNKNOWN or a number or boolean or temporal. EXPLICIT allows all of
 * PostgreSQL's casts. Overflow: KL_E_TYPE "bigint out of range". NULL stays NULL and takes the target type. */
enum kl_rc kl_val_cast(const struct kl_val *v, struct kl_type to, enum kl_cast how, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* The type in which two operands of a comparison, UNION or CASE meet; false when there is none. UNKNOWN gives way. */
bool kl_type_common(struct kl_type a, struct kl_type b, struct kl_type *ret);

/* ---- order and equality ---- */
/* Both non-NULL and of types that compare (same, or both numbers, or both temporal points): <0, 0, >0. Numbers compare
 * by value across types, exactly (no rounding through double between integers and decimals). NaN is above all and equal
 * to itself. TEXT by bytes (collation C), FALSE before TRUE, JSON by text. */
int kl_val_cmp(const struct kl_val *a, const struct kl_val *b);
/* NULL-aware, for ORDER BY: nulls_first says where NULL goes; not affected by descending. */
uint64_t kl_val_hash(const struct kl_val *v); /* equal values of one type hash equal */
/* Same type, both NULL or both equal, 0 and -0 not: "did this update change anything". */
bool kl_val_same(const struct kl_val *a, const struct kl_val *b);
/* Deep copy of what v borrows. false when the arena's budget is exceeded. */
bool kl_val_dup(struct kl_arena *arena, const struct kl_val *v, struct kl_val *ret);

/* ---- values in records ---- */
/* BOOLEAN u8 | integers and points in time i64 | FLOAT DOUBLE u64, the bits of a double | DECIMAL u64 low, i64 high
 * | all others s (v length, bytes) */
void kl_val_encode(const struct kl_val *v, struct kl_buf *out);
/* Borrows from the record. False: these bytes are no value of the type. */
bool kl_val_decode(struct kl_reader *r, struct kl_type t, struct kl_val *ret);

/* ---- INET ---- */
struct kl_inet {
    uint8_t size; /* of the address: 4 or 16 */
    uint8_t bits; /* of the netmask; size * 8: an address alone */
    uint8_t address[16];
};
void kl_inet_of(const struct kl_val *v, struct kl_inet *ret);
enum kl_rc kl_inet_val(const struct kl_inet *a, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
void kl_inet_host(const struct kl_inet *a, struct kl_buf *out); /* the address, without the netmask */

/* ---- distances between EMBEDDING values (distance.c) ---- */
enum kl_metric {
    KL_METRIC_COSINE = 1, /* 1 - cosine, 0 to 2; 1 when either has no length */
    KL_METRIC_L2 = 2,     /* Euclidean */
    KL_METRIC_DOT = 3,    /* 0 - inner product, so that less is nearer here too */
};
/* a and b: `dim` floats each, of any alignment. */
double kl_distance(enum kl_metric m, const void *a, const void *b, size_t dim);
/* The same, quicker when many such `a` lie one after the other in memory. */
double kl_distance_in_scan(enum kl_metric m, const void *a, const void *b, size_t dim);

/* ---- decimals (128-bit unscaled, at most 38 digits) ---- */
enum kl_rc kl_dec_rescale(__int128 v, int from, int to, __int128 *ret); /* rounds half away from zero */
enum kl_rc kl_dec_parse(struct kl_slice s, __int128 *ret, uint8_t *ret_scale, uint8_t *ret_precision);
void kl_dec_format(__int128 v, int scale, struct kl_buf *out);
double kl_dec_to_double(__int128 v, int scale);

/* ---- calendar (proleptic Gregorian, UTC) ---- */
/* Adds months (clamping to the month's end), then days, then microseconds. KL_E_TYPE "timestamp out of range". */
enum kl_rc kl_timestamp_add(int64_t us, struct kl_interval iv, int64_t *ret);
enum kl_rc kl_interval_parse(
    struct kl_slice s, struct kl_interval *ret, struct kl_err *err); /* '5 minutes', '1 day 02:03', ISO 8601 */

/* ---- JSON checks ---- */
bool kl_json_valid(struct kl_slice s); /* RFC 8259, depth at most 5000 */

#endif
