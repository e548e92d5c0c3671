/* The operations that depend on a type's modifier, enum labels or PostgreSQL type, and not only on its storage type:
 * fitting a value to the type, and computing the key by which it is compared. Each also applies to arrays, element by
 * element. Work is charged to the thread's CPU budget (base/steps_scope.h), and results may borrow from the arena.
 *
 * A value of CHAR(n) has no trailing spaces, so that indexes and comparisons can use its bytes. It is padded when it is
 * displayed, or when its type loses the length. A value of BPCHAR without a length keeps its spaces. */
#ifndef KL_TYPES_CONFORM_H
#define KL_TYPES_CONFORM_H

#include "types/array.h"

#define KL_TYPE_LENGTH_MAX 10485760 /* maximum n of VARCHAR(n) and CHAR(n) */
#define KL_TYPE_SECONDS_DIGITS_MAX 6

/* ---- modifiers ---- */
/* Returns the modifier of a time type that has this many fractional digits, at most 6. */
static inline uint32_t kl_seconds_modifier(uint64_t digits) {
    return 1 + (uint32_t)KL_MIN(digits, (uint64_t)KL_TYPE_SECONDS_DIGITS_MAX);
}
/* Returns the modifier of DECIMAL(precision, scale). */
static inline uint32_t kl_decimal_modifier(int64_t precision, int64_t scale) {
    return (uint32_t)(precision << 16 | scale);
}
/* The bits of a modifier that hold kl_seconds_modifier(). The higher bits select the fields of an INTERVAL. */
#define KL_SECONDS_MODIFIER_MASK 7u
/* Returns the number of fractional digits of a time type or an interval. */
static inline unsigned kl_type_seconds_digits(struct kl_type t) {
    uint32_t seconds = t.modifier & KL_SECONDS_MODIFIER_MASK;
    return seconds > 0 ? seconds - 1 : KL_TYPE_SECONDS_DIGITS_MAX;
}
/* Returns true if `modifier` is a modifier of INTERVAL, or 0. */
bool kl_interval_modifier_is_valid(uint32_t modifier);
/* Converts PostgreSQL's atttypmod of an interval, which must not be negative. Returns false if it is invalid. */
bool kl_interval_modifier_from_pg(int32_t pg_modifier, uint32_t *ret);
/* Returns PostgreSQL's atttypmod for a modifier of INTERVAL, which must not be 0. */
int32_t kl_interval_modifier_to_pg(uint32_t modifier);
/* Appends what follows the word INTERVAL in a type name, such as "(3)" or " day to second(3)". */
void kl_interval_modifier_text(uint32_t modifier, bool is_upper, struct kl_buf *out);
/* Returns t without its modifier. An EMBEDDING keeps its dimension. */
static inline struct kl_type kl_type_unmodified(struct kl_type t) {
    t.modifier = t.id == KL_T_EMBEDDING ? t.dim : 0;
    return t;
}
/* Returns the modifier as PostgreSQL reports it in atttypmod, which is -1 if there is none. */
int32_t kl_type_pg_modifier(struct kl_type t);

/* Returns true for jsonb, but not for json or an array. */
static inline bool kl_type_is_jsonb(struct kl_type t) {
    return t.id == KL_T_JSON && (t.pg == KL_PG_DEFAULT || t.pg == KL_PG_JSONB);
}
/* Returns true for CHAR(n), BPCHAR and their arrays. */
static inline bool kl_type_is_bpchar(struct kl_type t) {
    return (t.pg & ~KL_PG_ARRAY) == KL_PG_BPCHAR && t.id != KL_T_JSON;
}
/* Returns true for CHAR(n) and its arrays. */
static inline bool kl_type_is_padded(struct kl_type t) { return kl_type_is_bpchar(t) && t.modifier > 0; }

/* ---- fitting ---- */
/* Returns true if kl_val_fit can change or reject a value. */
bool kl_type_needs_fit(struct kl_type t);
/* Makes *v, a result of kl_val_cast, a value of type t: rounds a time or an interval, normalizes jsonb, and checks a
 * length or an enum label. KL_CAST_EXPLICIT truncates a long string. Returns KL_E_TYPE if the value does not fit. The
 * arena may be NULL unless t is jsonb or an array. */
enum kl_rc kl_val_fit(
    struct kl_type t, enum kl_cast mode, struct kl_arena *arena, struct kl_val *v, struct kl_err *err);
/* Appends spaces to *v, whose type must be CHAR(n) or an array of it. */
enum kl_rc kl_val_pad(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err);

/* ---- comparison keys ----
 * kl_val_cmp and kl_val_hash have SQL's meaning when they are applied to keys. Most values are their own key, except:
 *
 *   JSON     BYTES from kl_jsonb_key
 *   RECORD   BYTES from kl_record_key
 *   BPCHAR   TEXT without trailing spaces
 *   enum     the INT position of the label, but only for ordering, so that an index can serve an equality */
enum kl_key_use { KL_KEY_EQUALITY, KL_KEY_ORDER };
/* Returns true if the values of type t differ from their keys. */
static inline bool kl_type_has_key(struct kl_type t, enum kl_key_use use) {
    t = t.id == KL_T_ARRAY ? kl_array_element(t) : t;
    if (t.id == KL_T_RECORD) {
        return true;
    }
    if (t.id == KL_T_JSON) {
        return kl_type_is_jsonb(t) || t.pg == KL_PG_JSON;
    }
    return t.labels != NULL ? use == KL_KEY_ORDER : t.pg == KL_PG_BPCHAR && t.modifier == 0;
}
/* Returns the type of the keys of t, which must have keys. */
struct kl_type kl_type_of_key(struct kl_type t);
/* Replaces *v, which may be NULL, with its key. Type t must have keys. */
enum kl_rc kl_val_to_key(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err);

#endif
