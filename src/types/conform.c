/* Fits values to their types, and computes their comparison keys. See conform.h. */
#include "types/conform.h"
#include "base/steps_scope.h"
#include "types/composite.h"
#include "types/internal.h"
#include "types/jsonb.h"

#define PG_HEADER_BYTES 4 /* PostgreSQL adds the size of its varlena header to some modifiers */
#define ELEMENT_STEPS 40  /* CPU steps charged for each element of an array */
#define LABEL_STEPS 4     /* CPU steps charged for each label of an enum that is searched */

/* The arguments of an operation on a non-NULL scalar. */
struct operation {
    enum kl_rc (*apply)(const struct operation *o, struct kl_val *v);
    struct kl_type type;
    uint8_t result; /* enum kl_type_id */
    enum kl_cast mode;
    struct kl_arena *arena;
    struct kl_err *err;
};

/* Applies an operation to a scalar, or to each element of an array. */
static enum kl_rc apply_to_each(const struct operation *o, struct kl_val *v) {
    if (v->null) {
        return KL_OK;
    }
    if (v->type != KL_T_ARRAY) {
        return o->apply(o, v);
    }

    struct kl_array_reader r = kl_array_read(v);
    struct kl_array_builder out = {.arena = o->arena, .element = o->result};
    for (struct kl_val element; kl_array_next(&r, &element);) {
        KL_TRY(kl_steps_spend(ELEMENT_STEPS, o->err));
        KL_TRY(apply_to_each(o, &element));
        kl_array_add(&out, &element);
    }
    return kl_array_finish(&out, &r.shape, v, o->err);
}

static enum kl_rc trim_spaces(struct kl_val *v, struct kl_err *err) {
    uint32_t before = v->len;
    while (v->len > 0 && v->s[v->len - 1] == ' ') {
        v->len--;
    }
    return kl_steps_spend(before - v->len, err);
}

static enum kl_rc find_label(const struct operation *o, const struct kl_val *v, int *ret) {
    const struct kl_user_type *e = o->type.labels;
    KL_TRY(kl_steps_spend(LABEL_STEPS * e->n_labels, o->err));
    *ret = kl_enum_position(e, kl_val_slice(v));
    return *ret >= 0 ? KL_OK : kl_enum_fail(kl_slice_str(e->name), kl_val_slice(v), o->err);
}

int32_t kl_type_pg_modifier(struct kl_type t) {
    uint8_t id = kl_type_scalar(t).id;
    if (t.modifier == 0 || kl_type_is_integer(id)) {
        return -1;
    }
    if (kl_type_is_temporal(id)) {
        return (int32_t)kl_type_seconds_digits(t);
    }
    if (id == KL_T_INTERVAL) {
        return kl_interval_modifier_to_pg(t.modifier);
    }
    return (int32_t)t.modifier + (id == KL_T_EMBEDDING ? 0 : PG_HEADER_BYTES);
}

/* ---- fitting ---- */

/* Limits the length of a string. Excess characters are removed if they are spaces, or if the cast is explicit. */
static enum kl_rc fit_length(const struct operation *o, struct kl_val *v) {
    bool is_padded = kl_type_is_padded(o->type);
    if (v->len > o->type.modifier) {
        KL_TRY(kl_steps_spend(v->len, o->err));
        uint32_t end = 0;
        for (uint32_t characters = 0; end < v->len; end++) {
            bool starts_character = (v->s[end] & 0xc0) != 0x80;
            if (starts_character && characters++ == o->type.modifier) {
                break;
            }
        }

        KL_TRY(trim_spaces(v, o->err));
        if (v->len > end && o->mode != KL_CAST_EXPLICIT) {
            return kl_fail_state(o->err, KL_E_TYPE, KL_STATE_STRING_DATA_RIGHT_TRUNCATION,
                "value too long for type character%s(%u)", is_padded ? "" : " varying", o->type.modifier);
        }
        v->len = end;
    }
    return is_padded ? trim_spaces(v, o->err) : KL_OK;
}

/* Rounds a time. As in PostgreSQL, a tie is rounded away from the year 2000. Fails if a timestamp leaves its range.
 * A TIME is rounded down instead of becoming 24:00, so that storing the current time cannot fail. */
static enum kl_rc round_seconds(unsigned digits, struct kl_val *v, struct kl_err *err) {
    static const int64_t units_us[] = {1000000, 100000, 10000, 1000, 100, 10, 1};
    const int64_t year_2000_us = 10957 * KL_US_PER_DAY;
    int64_t unit = units_us[digits], excess = (v->i % unit + unit) % unit;
    bool tie_rounds_up = v->type == KL_T_TIME || v->i >= year_2000_us;

    v->i -= excess;
    if (2 * excess + tie_rounds_up <= unit) {
        return KL_OK;
    }
    if (kl_temporal_fits(v->type, v->i + unit)) {
        v->i += unit;
    } else if (v->type != KL_T_TIME) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW, "timestamp out of range");
    }
    return KL_OK;
}

/* Applies the labels, the normal form or the modifier of a type that needs fitting. */
static enum kl_rc fit_scalar(const struct operation *o, struct kl_val *v) {
    if (o->type.labels != NULL) {
        int position;
        return find_label(o, v, &position);
    }
    if (o->type.id == KL_T_JSON) {
        return kl_jsonb_normalize(kl_val_slice(v), kl_steps_current(), o->arena, v, o->err);
    }
    if (o->type.id == KL_T_TEXT) {
        return fit_length(o, v);
    }
    if (o->type.id == KL_T_INTERVAL) {
        return kl_types__interval_fit(o->type, &v->iv, o->err);
    }
    return kl_val_infinity_sign(v) != 0 ? KL_OK : round_seconds(kl_type_seconds_digits(o->type), v, o->err);
}

/* kl_val_cast applies the modifiers of decimals and embeddings, and normalizes the elements of jsonb[]. */
bool kl_type_needs_fit(struct kl_type t) {
    if (t.modifier == 0) {
        return kl_type_enum(t) != NULL || kl_type_is_jsonb(t);
    }
    uint8_t id = kl_type_scalar(t).id;
    return id == KL_T_TEXT || id == KL_T_INTERVAL || kl_type_is_temporal(id);
}

enum kl_rc kl_val_fit(
    struct kl_type t, enum kl_cast mode, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    if (!kl_type_needs_fit(t)) {
        return KL_OK;
    }
    t = kl_type_scalar(t);
    return apply_to_each(&(struct operation){fit_scalar, t, t.id, mode, arena, err}, v);
}

/* Copies a string, and fills it with spaces to the length of its type. */
static enum kl_rc pad_scalar(const struct operation *o, struct kl_val *v) {
    KL_TRY(kl_steps_spend(v->len + o->type.modifier, o->err));
    size_t characters = kl_utf8_len(kl_val_slice(v));
    if (characters >= o->type.modifier) {
        return KL_OK;
    }

    size_t len = v->len + o->type.modifier - characters;
    char *padded = kl_arena_alloc(o->arena, len);
    KL_TRY_ALLOC(padded != NULL, o->err);
    memset(padded, ' ', len);
    if (v->len > 0) {
        memcpy(padded, v->s, v->len);
    }
    *v = kl_val_text(kl_slice(padded, len));
    return KL_OK;
}

enum kl_rc kl_val_pad(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    return apply_to_each(&(struct operation){pad_scalar, t, KL_T_TEXT, .arena = arena, .err = err}, v);
}

/* ---- comparison keys ---- */

enum kl_rc kl_type_check_comparable(struct kl_type t, struct kl_err *err) {
    if (kl_type_has_records(t)) {
        if (t.fields == NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "comparing or sorting rows with different fields is not supported");
        }
        for (size_t i = 0; i < t.fields->n; i++) {
            KL_TRY(kl_type_check_comparable(t.fields->items[i].type, err));
        }
    }
    if (t.id != KL_T_ENCRYPTED) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "cannot compare or sort values of type encrypted");
    kl_err_hint(err, "Equal plaintexts have different ciphertexts. Compare the decrypted values in the client.");
    return KL_E_TYPE;
}

struct kl_type kl_type_of_key(struct kl_type t) {
    if (t.id == KL_T_ARRAY) {
        return kl_array_type(kl_type_of_key(kl_array_element(t)));
    }
    if (t.id == KL_T_JSON || t.id == KL_T_RECORD) {
        return KL_TYPE(BYTES);
    }
    return t.labels != NULL ? KL_TYPE(INT) : KL_TYPE(TEXT);
}

static enum kl_rc scalar_to_key(const struct operation *o, struct kl_val *v) {
    if (o->type.id == KL_T_JSON) {
        return kl_jsonb_key(kl_val_slice(v), kl_steps_current(), o->arena, v, o->err);
    }
    if (o->type.id == KL_T_RECORD) {
        return kl_record_key(o->type, o->arena, v, o->err);
    }
    if (o->type.labels == NULL) {
        return trim_spaces(v, o->err);
    }
    int position;
    KL_TRY(find_label(o, v, &position));
    *v = kl_val_int(KL_T_INT, position);
    return KL_OK;
}

enum kl_rc kl_val_to_key(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    if (v->null) {
        *v = kl_val_null(kl_type_of_key(t).id);
        return KL_OK;
    }
    t = kl_type_scalar(t);
    return apply_to_each(&(struct operation){scalar_to_key, t, kl_type_of_key(t).id, .arena = arena, .err = err}, v);
}
