/* Declarations that are private to types/: error messages, and the per-type codecs on which parsing, casting and
 * printing are built. These functions allocate memory only if they take an arena. */
#ifndef KL_TYPES_INTERNAL_H
#define KL_TYPES_INTERNAL_H

#include "types/types.h"

/* ---- type.c ---- */
#define KL_COLUMN_TYPE(name, number, repr, json) extern const struct kl_type_ops kl_types__##name;
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
extern const struct kl_type_ops kl_types__NULL, kl_types__RECORD;
/* Sets the error "invalid input syntax for type ..." for `text`, and returns KL_E_TYPE. */
enum kl_rc kl_types__bad_syntax(uint8_t id, struct kl_slice text, struct kl_err *err);
/* Sets the error "value ... is out of range for type ..." for `text`, and returns KL_E_TYPE. */
enum kl_rc kl_types__bad_range(uint8_t id, struct kl_slice text, struct kl_err *err);
/* Sets the error "incorrect binary data format for type ...", and returns KL_E_TYPE. */
enum kl_rc kl_types__bad_binary(uint8_t id, struct kl_err *err);
/* Sets an error such as "bigint out of range", and returns KL_E_TYPE. */
enum kl_rc kl_types__out_of_range(uint8_t id, struct kl_err *err);
/* Returns true if c is an ASCII digit. */
static inline bool kl_types__is_digit(char c) { return (unsigned)(c - '0') <= 9; }
/* Returns true if c is ASCII whitespace. */
static inline bool kl_types__is_space(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }
/* Converts an ASCII letter to lowercase, and returns other characters unchanged. */
static inline char kl_types__lower(char c) { return c >= 'A' && c <= 'Z' ? (char)(c + 32) : c; }

/* ---- type_names.c ---- */
const char *kl_types__sql_name(uint8_t id); /* Returns the SQL name of a type without modifiers, such as "DECIMAL". */

/* ---- value.c ---- */
/* The arguments of a cast. v is not NULL, and its type differs from `to` except for DECIMAL and EMBEDDING, whose
 * modifiers may change. */
struct kl_types__cast {
    const struct kl_val *v;
    struct kl_type to;
    enum kl_cast mode;
    struct kl_arena *arena;
    struct kl_err *err;
    struct kl_time_settings time;
};
/* Reports that the cast between these types is not allowed, and returns KL_E_TYPE. */
enum kl_rc kl_types__reject_cast(const struct kl_types__cast *c);
/* Casts a string value by parsing it as a literal of the target type. */
enum kl_rc kl_types__parse_text(const struct kl_types__cast *c, struct kl_val *ret);
/* Parses the value as the target type if it is a string and the cast is explicit. Rejects any other cast. */
enum kl_rc kl_types__parse_explicit(const struct kl_types__cast *c, struct kl_val *ret);
/* Casts a value by formatting it with `write`, and copies the output into the arena. */
enum kl_rc kl_types__cast_formatted(const struct kl_types__cast *c, kl_val_write_fn *write, struct kl_val *ret);
/* Casts a value by converting it to its text form, which is stored in the arena. */
enum kl_rc kl_types__cast_text(const struct kl_types__cast *c, struct kl_val *ret);
/* Appends the value as the SQL expression CAST('text' AS type). */
void kl_types__cast_sql(const struct kl_val *v, const char *type, struct kl_buf *out);
/* Appends the bytes of a string or binary value unchanged. */
void kl_types__put_slice(const struct kl_val *v, struct kl_buf *out);
/* Consumes and returns all remaining bytes of a reader. */
static inline struct kl_slice kl_types__read_rest(struct kl_reader *r) {
    return kl_read_bytes(r, (size_t)(r->end - r->ptr));
}
/* Creates a value of type `id` from a copy of `bytes` in the arena. */
enum kl_rc kl_types__bytes_of(
    uint8_t id, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

/* ---- integer.c, float.c ---- */
/* Parses a DOUBLE or a FLOAT. A FLOAT is rounded only once, directly to single precision. */
enum kl_rc kl_types__float_parse(uint8_t id, struct kl_slice text, double *ret, struct kl_err *err);
/* Writes the shortest text that parses back to d, in PostgreSQL's format, and returns its length. `out` needs 32 bytes
 * and is not NUL-terminated. */
size_t kl_types__double_text(double d, char *out);
/* Formats a single-precision value like kl_types__double_text, and returns the length. */
size_t kl_types__float_text(float f, char *out);
void kl_types__put_float(float f, struct kl_buf *out); /* Appends the bits of a float in big-endian byte order. */
/* Reads a float whose bits are in big-endian byte order. */
float kl_types__read_float(struct kl_reader *r);
/* Writes an integer in decimal without a NUL, and returns the length, which is at most 20. */
size_t kl_types__i64_text(int64_t v, char *out);

/* ---- decimal.c ---- */
#define KL_DEC_DIGITS 38
#define KL_DEC_SCALE_ANY (-1)
unsigned __int128 kl_types__pow10(int n); /* Returns 10 to the power n, for n from 0 to 38. */
int kl_types__dec_digits(__int128 v);     /* Returns the number of decimal digits of |v|. Zero has one digit. */
bool kl_types__dec_fits(__int128 v, int precision); /* Returns true if |v| < 10^precision. */
/* Parses a decimal number and rounds it once, to `scale`. KL_DEC_SCALE_ANY keeps the scale of the input. Returns
 * KL_E_INVALID_INPUT if it is not a number, and KL_E_TYPE if it needs more than 38 digits. */
enum kl_rc kl_types__dec_parse_at(struct kl_slice s, int scale, __int128 *ret, uint8_t *ret_scale);
/* Writes a decimal without a NUL, and returns the length. `out` needs 48 bytes. */
size_t kl_types__dec_text(__int128 v, int scale, char *out);

/* ---- calendar.c, temporal_parse.c, temporal_text.c ---- */
/* Parses a DATE, TIME, TIMESTAMP or DATETIME. */
enum kl_rc kl_types__temporal_parse(
    struct kl_time_settings time, uint8_t id, struct kl_slice text, struct kl_val *ret, struct kl_err *err);
/* Appends an interval in the format of ISO 8601, such as P1DT2H. */
void kl_types__iso_interval_text(struct kl_interval iv, struct kl_buf *out);
/* Returns true if the date exists and its year is between 1 and 9999. */
bool kl_types__date_valid(int year, int month, int day);
/* Writes a date as YYYY-MM-DD without a NUL, and returns the length. */
size_t kl_types__date_text(int32_t days, char *out);
/* Writes a time as HH:MM:SS[.ffffff] without a NUL, and returns the length. */
size_t kl_types__time_text(int64_t us, char *out);
/* Writes a timestamp as YYYY-MM-DD HH:MM:SS[.ffffff] without a NUL, and returns the length. */
size_t kl_types__timestamp_text(int64_t us, char *out);
/* Writes an interval in PostgreSQL's format without a NUL, and returns the length. `out` needs 96 bytes. */
size_t kl_types__interval_text(struct kl_interval iv, char *out);
/* Returns the microseconds since midnight of a timestamp. Accepts any value, including negative ones. */
static inline int64_t kl_types__time_of_day(int64_t us) {
    int64_t rest = us % KL_US_PER_DAY;
    return rest < 0 ? rest + KL_US_PER_DAY : rest;
}

/* ---- interval_modifier.c ---- */
enum kl_interval_field { KL_IV_YEAR, KL_IV_MONTH, KL_IV_DAY, KL_IV_HOUR, KL_IV_MINUTE, KL_IV_SECOND };
/* The fields of a type such as INTERVAL DAY TO SECOND. */
struct kl_types__interval_fields {
    const char *name; /* such as "day to second", or "" for all fields */
    enum kl_interval_field first, last;
};
/* Returns the fields that a valid modifier of INTERVAL selects. */
const struct kl_types__interval_fields *kl_types__interval_fields(uint32_t modifier);
/* Finds the modifier for the lowercase name of the fields, without a precision. Returns false if there is none. */
bool kl_types__interval_modifier(struct kl_slice fields, uint32_t *ret);
/* Truncates an interval to the last field of the type, and rounds its seconds. Returns KL_E_TYPE on overflow. */
enum kl_rc kl_types__interval_fit(struct kl_type t, struct kl_interval *iv, struct kl_err *err);

/* ---- array_text.c ---- */
kl_val_write_fn kl_types__result_json; /* Calls kl_val_to_json, which no setting affects. */
kl_val_write_fn kl_types__array_json;  /* Appends an array as a JSON array. */

/* ---- embedding.c ---- */
/* Returns element i of an EMBEDDING value. */
static inline float kl_types__embedding_at(const struct kl_val *v, uint32_t i) {
    float f;
    memcpy(&f, v->s + (size_t)i * sizeof(f), sizeof(f)); /* the data may be unaligned within a row */
    return f;
}

#endif
