/* The types of columns: their limits, validation and SQL text. Any thread. */
#include "catalog/internal.h"

int64_t kl_sequence_max(const struct kl_sequence *s, struct kl_type t) {
    int64_t type_max = INT64_MAX;
    if (t.id == KL_T_SMALLINT) {
        type_max = INT16_MAX;
    } else if (t.id == KL_T_INT) {
        type_max = INT32_MAX;
    }
    return KL_MIN(s->max, type_max);
}

enum kl_rc kl_column_fit(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    if (v->type == KL_T_ARRAY) {
        struct kl_array_shape shape = kl_array_read(v).shape;
        if (shape.n > 1 || (shape.n == 1 && shape.dims[0].lower != 1)) {
            return kl_fail(err, KL_E_UNSUPPORTED, "an array in a column must have one dimension and start at index 1");
        }
    }
    return kl_val_fit(t, KL_CAST_ASSIGN, arena, v, err);
}

static uint32_t modifier_max(struct kl_type t) {
    if (t.pg == KL_PG_VARCHAR || t.pg == KL_PG_BPCHAR) {
        return KL_TYPE_LENGTH_MAX;
    }
    return kl_type_is_temporal(t.id) && t.id != KL_T_DATE ? kl_seconds_modifier(KL_TYPE_SECONDS_DIGITS_MAX) : 0;
}

bool kl_catalog__type_valid(struct kl_type t) {
    if (t.id == KL_T_ARRAY) {
        if (t.pg <= KL_PG_ARRAY || t.pg >= (KL_PG_ARRAY | KL_PG_LIMIT) || t.scale > t.precision) {
            return false;
        }
        struct kl_type element = kl_array_element(t);
        return element.id != KL_T_EMBEDDING && kl_catalog__type_valid(element);
    }
    if (t.pg != KL_PG_DEFAULT && (t.pg >= KL_PG_LIMIT || kl_pg_types[t.pg].native_type != t.id)) {
        return false;
    }

    if (t.id == KL_T_DECIMAL) {
        return kl_type_same(t, KL_TYPE_NUMERIC) || (t.precision >= 1 && t.precision <= 38 && t.scale <= t.precision);
    }
    if (kl_type_repr(t.id) == KL_REPR_NONE || t.id == KL_T_RECORD || t.precision != 0 || t.scale != 0) {
        return false;
    }
    if (t.id == KL_T_INTERVAL) {
        return kl_interval_modifier_is_valid(t.modifier);
    }
    return t.id == KL_T_EMBEDDING ? t.dim >= 1 && t.dim <= 8192 : t.modifier <= modifier_max(t);
}

void kl_column_type_text(struct kl_type t, struct kl_buf *out) {
    if (t.id == KL_T_ARRAY) {
        kl_column_type_text(kl_type_scalar(t), out);
        kl_buf_puts(out, "[]");
    } else if (t.labels != NULL) {
        kl_name_print(t.labels->ns, out);
        kl_buf_putc(out, '.');
        kl_name_print(t.labels->name, out);
    } else if (t.id == KL_T_DECIMAL && t.modifier >> 16 > t.precision) { /* more digits were declared than are stored */
        kl_buf_printf(out, "DECIMAL(%u,%u)", t.modifier >> 16, t.modifier & 0xffff);
    } else if (t.pg == KL_PG_BPCHAR) {
        kl_buf_printf(out, t.modifier > 0 ? "CHAR(%u)" : "BPCHAR", t.modifier);
    } else if (t.pg == KL_PG_VARCHAR) {
        kl_buf_printf(out, t.modifier > 0 ? "VARCHAR(%u)" : "VARCHAR", t.modifier);
    } else if (kl_type_is_jsonb(t)) {
        kl_buf_puts(out, "JSONB");
    } else {
        kl_type_sql_name(t, out);
        if (t.id == KL_T_INTERVAL) {
            kl_interval_modifier_text(t.modifier, true, out);
        } else if (kl_type_is_temporal(t.id) && t.modifier > 0) {
            kl_buf_printf(out, "(%u)", kl_type_seconds_digits(t));
        }
    }
}
