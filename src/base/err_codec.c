#include "base/err_codec.h"

#include <string.h>

void kl_err_encode(const struct kl_err *err, enum kl_rc rc, struct kl_buf *out) {
    kl_buf_lstr(out, kl_slice_str(kl_rc_name(rc)));
    if (rc == KL_OK) {
        return;
    }

    /* The default SQLSTATE is omitted, because it must change if the receiver changes the result code. */
    const struct kl_err condition = {.state = err->state}; /* a custom code is among the fields */
    kl_buf_lstr(out, kl_slice_str(err->state != KL_STATE_DEFAULT ? kl_err_sqlstate(&condition, rc) : ""));
    kl_buf_u8(out, (uint8_t)err->mark);
    kl_buf_u8(out, err->is_syntax);
    kl_buf_varint(out, (uint32_t)err->position);
    kl_buf_varint(out, err->argument);
    kl_buf_varint(out, err->statement);
    kl_buf_varint(out, err->label_len);
    kl_buf_varint(out, err->suffix_at);
    kl_buf_lstr(out, kl_slice_str(err->msg));
    kl_buf_lstr(out, kl_slice_str(err->hint));
    kl_buf_lstr(out, kl_slice(err->fields, err->fields_len));
}

static enum kl_rc rc_named(struct kl_slice name) {
    for (int rc = 0; rc < KL_E_COUNT_; rc++) {
        if (kl_slice_eq_str(name, kl_rc_name((enum kl_rc)rc))) {
            return (enum kl_rc)rc;
        }
    }
    return KL_E_INTERNAL;
}

/* Copies the next string to `out`, and returns its length. Fails the reader if the string exceeds `max` bytes. */
static size_t read_into(struct kl_reader *r, char *out, size_t max) {
    struct kl_slice text = kl_read_lstr(r);
    r->failed |= text.len > max;
    if (r->failed || text.len == 0) {
        return 0;
    }
    memcpy(out, text.ptr, text.len);
    return text.len;
}

enum kl_rc kl_err_decode(struct kl_reader *r, struct kl_err *ret) {
    enum kl_rc rc = rc_named(kl_read_lstr(r));
    if (rc == KL_OK) {
        kl_err_clear(ret);
        return KL_OK;
    }

    struct kl_err err = {.rc = rc, .state = kl_sqlstate_parse(kl_read_lstr(r))};
    err.mark = (enum kl_err_mark)kl_read_u8(r);
    err.is_syntax = kl_read_u8(r) != 0;
    err.position = (int)kl_read_varint(r);
    err.argument = (unsigned)kl_read_varint(r);
    err.statement = (uint32_t)kl_read_varint(r);
    err.label_len = (uint16_t)kl_read_varint(r);
    err.suffix_at = (uint16_t)kl_read_varint(r);
    read_into(r, err.msg, sizeof err.msg - 1);
    read_into(r, err.hint, sizeof err.hint - 1);
    err.fields_len = (uint16_t)read_into(r, err.fields, sizeof err.fields);

    r->failed |= err.fields_len > 0 && err.fields[err.fields_len - 1] != '\0';
    if (r->failed) {
        return kl_fail(ret, KL_E_IO, "an encoded error is malformed");
    }
    if (ret != NULL) {
        *ret = err;
    }
    return rc;
}
