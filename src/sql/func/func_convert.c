/* Conversions between strings and other types, and helpers that return a string that a function has built. */
#include "sql/func/family.h"

enum kl_rc kl_func__return_buf(
    struct kl_eval *ev, struct kl_buf *out, uint8_t type, struct kl_val *ret, struct kl_err *err) {
    char *p = NULL;
    enum kl_rc rc = out->failed ? kl_fail_memory(err) : kl_expr__alloc_text(ev, out->len, &p, err);
    if (rc == KL_OK) {
        if (out->len) {
            memcpy(p, out->data, out->len);
        }
        *ret = kl_val_str(type, kl_slice(out->len ? p : "", out->len));
    }
    kl_buf_deinit(out);
    return rc;
}

/* Casts a string to TIMESTAMP for a PostgreSQL client, ignoring its time zone offset. */
enum kl_rc kl_func__read_local(KL_FUNC_ARGS) {
    return kl_timestamp_parse_local(e->time, kl_val_slice(&args[0]), ret, err);
}

/* Casts a string to "char", which is its first byte. A backslash and three octal digits also denote a byte, and are the
 * text form of one that is not ASCII. */
enum kl_rc kl_func__single_byte(KL_FUNC_ARGS) {
    const struct kl_slice s = kl_val_slice(&args[0]);
    uint8_t byte = s.len > 0 ? (uint8_t)s.ptr[0] : 0, escaped = 0;
    bool is_escape = s.len == 4 && byte == '\\';
    for (size_t i = 1; is_escape && i < s.len; i++) {
        is_escape = s.ptr[i] >= '0' && s.ptr[i] <= '7';
        escaped = (uint8_t)(escaped * 8 + s.ptr[i] - '0');
    }
    byte = is_escape ? escaped : byte;

    struct kl_buf out = kl_func__buf(ev);
    if (byte != 0) {
        kl_buf_printf(&out, byte < 0x80 ? "%c" : "\\%o", byte);
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__to_hex(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    kl_buf_printf(&out, "%llx", (unsigned long long)args[0].i);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__to_hex32(KL_FUNC_ARGS) {
    struct kl_val narrow = kl_val_i64((int64_t)(uint32_t)args[0].i);
    return kl_func__to_hex(e, ev, &narrow, ret, err);
}

void kl_func__put_plain(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    if (v->type == KL_T_BOOLEAN) {
        kl_buf_putc(out, v->b ? 't' : 'f');
    } else if (kl_steps_may_append(out, kl_val_borrowed(v))) {
        kl_val_to_text_in(time, v, out);
    }
}
