/* Converts values to JSON as the SQL function to_json() does. */
#include "base/steps_scope.h"
#include "types/composite.h"

#include <math.h>

static void put_timestamp(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    kl_buf_putc(out, '"');
    size_t from = out->len;
    kl_val_to_text_in(time, v, out);
    for (size_t i = from; i < out->len; i++) { /* ISO 8601 separates the date and the time with a T */
        out->data[i] = out->data[i] == ' ' ? 'T' : out->data[i];
    }
    bool lacks_minutes =
        v->type == KL_T_DATETIME && kl_val_infinity_sign(v) == 0 && !out->failed && out->data[out->len - 3] != ':';
    kl_buf_puts(out, lacks_minutes ? ":00\"" : "\"");
}

/* Appends a record as an object. */
static void put_record(struct kl_time_settings time, const struct kl_val *record, struct kl_buf *out) {
    struct kl_reader r = kl_record_read(record);
    struct kl_field field;
    struct kl_val v;
    kl_buf_putc(out, '{');
    for (const char *comma = ""; kl_record_next(&r, &field, &v); comma = ",") {
        if (!kl_steps_may_append(out, KL_RECORD_FIELD_STEPS + field.name.len + v.len)) {
            return;
        }
        kl_buf_puts(out, comma);
        kl_json_str(out, field.name);
        kl_buf_putc(out, ':');
        kl_val_put_json(time, &v, out);
    }
    kl_buf_putc(out, '}');
}

void kl_val_put_json(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    struct kl_buf text = {.charge = out->charge};
    if (v->null) {
        kl_buf_puts(out, "null");
        return;
    }
    switch (v->type) {
    case KL_T_ARRAY:
        kl_array_to_json(v, kl_val_put_json, time, out);
        return;
    case KL_T_RECORD:
        put_record(time, v, out);
        return;
    case KL_T_JSON:
        kl_buf_slice(out, kl_slice_trim(kl_val_slice(v)));
        return;
    case KL_T_TEXT:
    case KL_T_FILE:
        kl_json_str(out, kl_val_slice(v));
        return;
    case KL_T_BOOLEAN:
        kl_buf_puts(out, v->b ? "true" : "false");
        return;
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        put_timestamp(time, v, out);
        return;
    default:
        break;
    }
    bool plain =
        (kl_type_is_number(v->type) && !((v->type == KL_T_DOUBLE || v->type == KL_T_FLOAT) && !isfinite(v->d))) ||
        kl_type_is_vector(v->type);
    if (plain) {
        kl_val_to_text_in(time, v, out);
        return;
    }
    kl_val_to_text_in(time, v, &text);
    kl_json_str(out, kl_buf_view(&text));
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}
