/* Determines the common type of two operands.
 *
 * Integers widen to the larger type. A decimal combined with an integer gains digits before the point. A float combined
 * with another number type yields DOUBLE, so that no operand loses digits to FLOAT. String-like types combine to TEXT,
 * and points in time to the more precise type. KL_T_NULL, the type of a bare NULL and of an untyped literal, takes the
 * other operand's type. */
#include "types/composite.h"
#include "types/internal.h"

/* Returns the rank of a type among the integers or among the points in time. The higher rank is the common type. */
static int rank(uint8_t id) {
    switch (id) {
    case KL_T_SMALLINT:
        return 1;
    case KL_T_INT:
        return 2;
    case KL_T_BIGINT:
        return 3;
    case KL_T_DATE:
        return 1;
    case KL_T_TIMESTAMP:
        return 2;
    case KL_T_DATETIME:
        return 3;
    default:
        return 0;
    }
}

/* Converts an integer type to the DECIMAL type that holds all its values. Returns a DECIMAL type unchanged. */
static struct kl_type as_decimal(struct kl_type t) {
    static const uint8_t digits[] = {0, 5, 10, 19};
    if (t.id != KL_T_DECIMAL) {
        t = (struct kl_type){.id = KL_T_DECIMAL, .precision = digits[rank(t.id)]};
    }
    return t;
}

static struct kl_type common_decimal(struct kl_type a, struct kl_type b) {
    a = as_decimal(a);
    b = as_decimal(b);
    int scale = KL_MAX(a.scale, b.scale);
    /* Precision 0 denotes an unconstrained DECIMAL, which allows any scale. */
    if (a.precision == 0 || b.precision == 0) {
        return (struct kl_type){.id = KL_T_DECIMAL, .scale = (uint8_t)scale};
    }
    int front = KL_MAX(a.precision - a.scale, b.precision - b.scale);
    return (struct kl_type){
        .id = KL_T_DECIMAL, .precision = (uint8_t)KL_MIN(front + scale, KL_DEC_DIGITS), .scale = (uint8_t)scale};
}

static struct kl_type common_number(struct kl_type a, struct kl_type b) {
    if (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) {
        return kl_type_unmodified(rank(a.id) > rank(b.id) ? a : b);
    }
    bool exact =
        (kl_type_is_integer(a.id) || a.id == KL_T_DECIMAL) && (kl_type_is_integer(b.id) || b.id == KL_T_DECIMAL);
    if (exact) {
        return common_decimal(a, b);
    }
    return a.id == KL_T_DOUBLE || b.id == KL_T_DOUBLE ? KL_TYPE(DOUBLE) : KL_TYPE(FLOAT);
}

/* Returns true for text, varchar and bpchar. */
static bool is_string(struct kl_type t) {
    return t.id == KL_T_TEXT && (t.pg == KL_PG_DEFAULT || t.pg == KL_PG_VARCHAR || t.pg == KL_PG_BPCHAR);
}

/* Combines the modifiers or element types of two types with the same ID. Returns false if they conflict. */
static bool common_same(struct kl_type a, struct kl_type b, struct kl_type *ret) {
    if (a.id == KL_T_ARRAY) {
        struct kl_type element;
        if (!kl_type_common(kl_array_element(a), kl_array_element(b), &element)) {
            return false;
        }
        *ret = kl_array_type(element);
        return true;
    }
    if (a.id == KL_T_EMBEDDING) {
        if (a.dim && b.dim && a.dim != b.dim) {
            return false;
        }
        *ret = a.dim ? a : b;
        return true;
    }
    if (a.id == KL_T_RECORD) {
        *ret = kl_fields_identical(a.fields, b.fields) ? a : KL_TYPE(RECORD);
        return true;
    }
    if (a.labels != NULL && b.labels != NULL && !kl_user_type_same(a.labels, b.labels)) {
        return false;
    }

    if (a.id == KL_T_DECIMAL) {
        *ret = common_decimal(a, b);
    } else if (a.pg == KL_PG_OID || kl_pg_is_reg(a) || (is_string(a) && is_string(b))) {
        *ret = a; /* These types convert implicitly to each other, so PostgreSQL chooses the first. */
    } else {
        *ret = b;
    }
    ret->modifier = a.pg == b.pg && a.modifier == b.modifier ? a.modifier : 0;
    ret->labels = b.labels != NULL ? a.labels : NULL;
    return true;
}

bool kl_type_identical(struct kl_type a, struct kl_type b) {
    if (!kl_type_same(a, b) || a.pg != b.pg || a.modifier != b.modifier) {
        return false;
    }
    return kl_type_has_records(a) ? kl_fields_identical(a.fields, b.fields) : kl_user_type_same(a.labels, b.labels);
}

bool kl_type_common(struct kl_type a, struct kl_type b, struct kl_type *ret) {
    if (a.id == KL_T_NULL || b.id == KL_T_NULL) {
        *ret = a.id == KL_T_NULL ? b : a;
    } else if (a.id == b.id) {
        return common_same(a, b, ret);
    } else if (kl_type_is_number(a.id) && kl_type_is_number(b.id)) {
        *ret = common_number(a, b);
    } else if (kl_type_is_text(a.id) && kl_type_is_text(b.id)) {
        *ret = KL_TYPE(TEXT);
    } else if (kl_type_is_vector(a.id) && kl_type_is_vector(b.id)) {
        *ret = KL_TYPE(VECTOR);
    } else if (kl_type_is_point(a.id) && kl_type_is_point(b.id)) {
        *ret = kl_type_unmodified(rank(a.id) > rank(b.id) ? a : b);
    } else if ((a.id == KL_T_TIME && b.id == KL_T_INTERVAL) || (a.id == KL_T_INTERVAL && b.id == KL_T_TIME)) {
        *ret = KL_TYPE(INTERVAL);
    } else {
        return false;
    }
    return true;
}
