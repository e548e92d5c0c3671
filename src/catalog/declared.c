/* Column declarations beyond the base type: string lengths, fractional seconds and sequence limits. Any thread. */
#include "catalog/internal.h"
#include "types/array.h"
#include "base/steps_scope.h"

int64_t kl_sequence_max(const struct kl_sequence *s, struct kl_type t) {
    int64_t type_max = INT64_MAX;
    if (t.id == KL_T_SMALLINT) {
        type_max = INT16_MAX;
    } else if (t.id == KL_T_INT) {
        type_max = INT32_MAX;
    }
    return KL_MIN(s->max, type_max);
}

static enum kl_rc fit_text(const struct kl_declared *d, struct kl_val *v, struct kl_err *err) {
    struct kl_slice text = kl_val_slice(v);
    size_t chars = text.len > d->modifier ? kl_utf8_len(text) : 0;
    for (; chars > d->modifier && text.ptr[text.len - 1] == ' '; chars--) {
        text.len--;
    }
    if (chars > d->modifier) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_STRING_DATA_RIGHT_TRUNCATION,
            "value too long for type character%s(%u)", d->name == KL_DECLARED_VARCHAR ? " varying" : "", d->modifier);
    }
    v->len = (uint32_t)text.len;
    return KL_OK;
}

enum kl_rc kl_declared_fit(const struct kl_declared *d, struct kl_val *v, struct kl_err *err) {
    static const int64_t units_us[] = {1000000, 100000, 10000, 1000, 100, 10, 1};
    static const int64_t year_10000_us = INT64_C(253402300800000000);
    if (d->enum_type && !v->null && kl_enum_position(d->enum_type, kl_val_slice(v)) < 0) {
        return kl_enum_fail(kl_slice_str(d->enum_type->name), kl_val_slice(v), err);
    }
    if (!d->has_modifier || v->null || v->type == KL_T_DECIMAL) {
        return KL_OK;
    }
    if (v->type == KL_T_TEXT) {
        return fit_text(d, v, err);
    }
    int64_t unit = units_us[d->modifier], down = v->i - (v->i % unit + unit) % unit;
    bool can_round_up = down + unit < (v->type == KL_T_TIME ? KL_US_PER_DAY : year_10000_us);
    v->i = 2 * (v->i - down) >= unit && can_round_up ? down + unit : down;
    return KL_OK;
}

enum kl_rc kl_declared_fit_stored(
    const struct kl_declared *d, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    if (v->type != KL_T_ARRAY || v->null) {
        return kl_declared_fit(d, v, err);
    }
    struct kl_array_reader r = kl_array_read(v);
    if (r.shape.n > 1 || (r.shape.n == 1 && r.shape.dims[0].lower != 1)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "an array in a column must have one dimension and start at index 1");
    }
    if (!d->has_modifier && d->enum_type == NULL) {
        return KL_OK;
    }
    struct kl_array_builder out = {.arena = arena, .element = r.element};
    for (struct kl_val element; kl_array_next(&r, &element);) {
        KL_TRY(kl_steps_spend(sizeof(element) + (d->enum_type != NULL ? d->enum_type->n_labels : 0), err));
        KL_TRY(kl_declared_fit(d, &element, err));
        kl_array_add(&out, &element);
    }
    return kl_array_finish(&out, NULL, v, err);
}

bool kl_catalog__declared_valid(const struct kl_declared *d, struct kl_type t) {
    switch (d->name) {
    case KL_DECLARED_PLAIN:
        return !d->has_modifier || t.id == KL_T_DECIMAL ||
               (kl_type_is_temporal(t.id) && t.id != KL_T_DATE && d->modifier <= 6);
    case KL_DECLARED_VARCHAR:
    case KL_DECLARED_CHAR:
        return t.id == KL_T_TEXT && (!d->has_modifier || (d->modifier > 0 && d->modifier <= KL_DECLARED_LENGTH_MAX));
    case KL_DECLARED_JSON:
    case KL_DECLARED_JSONB:
        return t.id == KL_T_JSON && !d->has_modifier;
    }
    return false;
}

void kl_declared_text(const struct kl_declared *d, struct kl_type t, struct kl_buf *out) {
    if (t.id == KL_T_ARRAY) {
        kl_declared_text(d, kl_type_scalar(t), out);
        kl_buf_puts(out, "[]");
        return;
    }
    if (d->enum_type) {
        kl_name_print(d->enum_type->ns, out);
        kl_buf_putc(out, '.');
        kl_name_print(d->enum_type->name, out);
        return;
    }
    if (t.id == KL_T_DECIMAL && d->has_modifier) {
        kl_buf_printf(out, "DECIMAL(%u,%u)", d->modifier >> 16, d->modifier & 0xffff);
        return;
    }
    if (t.id == KL_T_FLOAT) {
        kl_buf_puts(out, "REAL"); /* over the PostgreSQL protocol, FLOAT would mean DOUBLE */
    } else if (d->name == KL_DECLARED_PLAIN || d->name == KL_DECLARED_JSON) {
        kl_type_sql_name(t, out);
    } else if (d->name == KL_DECLARED_CHAR) {
        kl_buf_puts(out, d->has_modifier ? "CHAR" : "BPCHAR");
    } else {
        kl_buf_puts(out, d->name == KL_DECLARED_VARCHAR ? "VARCHAR" : "JSONB");
    }
    if (d->has_modifier) {
        kl_buf_printf(out, "(%u)", d->modifier);
    }
}

struct kl_type kl_column_pg_type(const struct kl_column *c) {
    const struct kl_declared *d = &c->declared;
    struct kl_type t = c->type;
    if (t.id == KL_T_ARRAY) {
        return t;
    }
    if (d->name == KL_DECLARED_VARCHAR || d->name == KL_DECLARED_CHAR) {
        t.pg = d->name == KL_DECLARED_VARCHAR ? KL_PG_VARCHAR : KL_PG_BPCHAR;
        t.dim = d->modifier <= UINT16_MAX ? (uint16_t)d->modifier : 0;
    } else if (d->name == KL_DECLARED_JSON || t.id == KL_T_DECIMAL) {
        t.pg = t.id == KL_T_DECIMAL ? KL_PG_NUMERIC : KL_PG_JSON;
    }
    return t;
}
