/* Shared inside types/: naming of types in messages, and the codecs of single types that parse,
 * cast and print build on. Nothing here allocates, except where an arena is a parameter. */
#ifndef KL_TYPES_INTERNAL_H
#define KL_TYPES_INTERNAL_H

#include "types/types.h"

#define KL_DATE_MIN (-719162) /* 0001-01-01 */
#define KL_DATE_MAX 2932896   /* 9999-12-31 */
#define KL_TIMESTAMP_MIN (KL_DATE_MIN * KL_US_PER_DAY)
#define KL_TIMESTAMP_MAX ((KL_DATE_MAX + 1) * KL_US_PER_DAY - 1)

/* ---- type.c ---- */
#define KL_COLUMN_TYPE(name, number, repr, json, arrow, about) extern const struct kl_type_ops kl_types__##name;
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
extern const struct kl_type_ops kl_types__NULL, kl_types__INTERVAL;
enum kl_rc kl_types__bad_syntax(uint8_t id, struct kl_slice text, struct kl_err *err);
enum kl_rc kl_types__bad_range(uint8_t id, struct kl_slice text, struct kl_err *err);
enum kl_rc kl_types__bad_binary(uint8_t id, struct kl_err *err);
enum kl_rc kl_types__out_of_range(uint8_t id, struct kl_err *err); /* "bigint out of range" */
enum kl_rc kl_types__no_budget(struct kl_err *err);
static inline bool kl_types__is_digit(char c) { return (unsigned)(c - '0') <= 9; }
static inline bool kl_types__is_space(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }
static inline char kl_types__lower(char c) { return c >= 'A' && c <= 'Z' ? (char)(c + 32) : c; }

/* ---- type_names.c ---- */
const char *kl_types__sql_name(uint8_t id); /* without modifiers: DECIMAL */

/* ---- value.c ---- */
/* A conversion: of v, which is neither NULL nor of type `to`, DECIMAL and EMBEDDING excepted. */
struct kl_types__cast {
    const struct kl_val *v;
    struct kl_type to;
    enum kl_cast how;
    struct kl_arena *arena;
    struct kl_err *err;
};
enum kl_rc kl_types__refuse(const struct kl_types__cast *c);
/* Reads a text as it would a literal; the second one only by an explicit cast. */
enum kl_rc kl_types__parse_text(const struct kl_types__cast *c, struct kl_val *ret);
enum kl_rc kl_types__parse_explicit(const struct kl_types__cast *c, struct kl_val *ret);
enum kl_rc kl_types__cast_text(const struct kl_types__cast *c, struct kl_val *ret);    /* to its text */
void kl_types__cast_sql(const struct kl_val *v, const char *type, struct kl_buf *out); /* CAST('text' AS type) */
void kl_types__put_slice(const struct kl_val *v, struct kl_buf *out);
static inline struct kl_slice kl_types__read_rest(struct kl_reader *r) {
    return kl_read_bytes(r, (size_t)(r->end - r->ptr));
}
/* A value with a copy of these bytes. */
enum kl_rc kl_types__bytes_of(
    uint8_t id, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

/* ---- integer.c, float.c ---- */
/* DOUBLE or FLOAT (rounded once, to float). */
enum kl_rc kl_types__float_parse(uint8_t id, struct kl_slice text, double *ret, struct kl_err *err);
/* Shortest text that reads back, laid out as PostgreSQL does. No NUL; 32 bytes are enough. */
size_t kl_types__double_text(double d, char *out);
size_t kl_types__float_text(float f, char *out);
void kl_types__put_float(float f, struct kl_buf *out); /* its bits, big-endian */
float kl_types__read_float(struct kl_reader *r);
size_t kl_types__i64_text(int64_t v, char *out);
/* The first `precision` (at most 17) digits of a >= 0 without trailing zeros: d1.d2d3... times
 * 10^exp. Returns their count. */
int kl_types__double_digits(double a, int precision, char *digits, int *ret_exp);

/* ---- decimal.c ---- */
#define KL_DEC_DIGITS 38
#define KL_DEC_SCALE_ANY (-1)
unsigned __int128 kl_types__pow10(int n);           /* 0..38 */
int kl_types__dec_digits(__int128 v);               /* of |v|; 0 has one */
bool kl_types__dec_fits(__int128 v, int precision); /* |v| < 10^precision */
/* Rounds once, at `scale`; KL_DEC_SCALE_ANY keeps what is written. KL_E_INVALID_INPUT: not a
 * number; KL_E_TYPE: more than 38 digits. */
enum kl_rc kl_types__dec_parse_at(struct kl_slice s, int scale, __int128 *ret, uint8_t *ret_scale);
size_t kl_types__dec_text(__int128 v, int scale, char *out); /* 48 bytes are enough */

/* ---- calendar.c, temporal_parse.c, temporal_text.c ---- */
enum kl_rc kl_types__temporal_parse(uint8_t id, struct kl_slice text, int64_t *ret, struct kl_err *err);
bool kl_types__date_valid(int year, int month, int day);
size_t kl_types__date_text(int32_t days, char *out);
size_t kl_types__time_text(int64_t us, char *out);
size_t kl_types__timestamp_text(int64_t us, char *out);
size_t kl_types__interval_text(struct kl_interval iv, char *out); /* 96 bytes are enough */
/* In microseconds; a month is 30 days, a day 24 hours. */
__int128 kl_types__interval_span(struct kl_interval iv);
/* The part of a timestamp behind its midnight; any number may come in. */
static inline int64_t kl_types__of_day(int64_t us) {
    int64_t rest = us % KL_US_PER_DAY;
    return rest < 0 ? rest + KL_US_PER_DAY : rest;
}

/* ---- embedding.c ---- */
static inline float kl_types__embedding_at(const struct kl_val *v, uint32_t i) {
    float f;
    memcpy(&f, v->s + (size_t)i * sizeof(f), sizeof(f)); /* rows do not align it */
    return f;
}

#endif
