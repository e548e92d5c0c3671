/* The ENCRYPTED type: BYTES that a client has encrypted. The server has no key, and checks only the format, so that
 * plaintext which is sent by mistake is not stored. Errors never quote the value, because it may be that plaintext.
 *
 *   u8 version 1 | key id (16) | nonce (12) | AES-256-GCM ciphertext (a multiple of 32) | tag (16) */
#include "types/internal.h"

#define VERSION 1
#define OVERHEAD_BYTES (1 + 16 + 12 + 16)
#define PADDING_BYTES 32

static enum kl_rc reject_value(struct kl_err *err) {
    kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
        "invalid input for type encrypted: the value is not an encrypted cell");
    kl_err_hint(err, "Encrypt the value in the client. An ENCRYPTED column does not accept plaintext.");
    return KL_E_TYPE;
}

static enum kl_rc from_bytes(struct kl_slice cell, struct kl_val *ret, struct kl_err *err) {
    if (cell.len <= OVERHEAD_BYTES || cell.ptr[0] != VERSION || (cell.len - OVERHEAD_BYTES) % PADDING_BYTES != 0) {
        return reject_value(err);
    }
    *ret = kl_val_str(KL_T_ENCRYPTED, cell);
    return KL_OK;
}

/* Converts the value to BYTES and checks its format. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    struct kl_val bytes;
    enum kl_rc rc = kl_val_cast(c->v, KL_TYPE(BYTES), KL_CAST_EXPLICIT, c->arena, &bytes, c->err);
    if (rc == KL_E_TYPE) {
        return reject_value(c->err);
    }
    KL_TRY(rc);
    return from_bytes(kl_val_slice(&bytes), ret, c->err);
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val v = kl_val_text(text);
    return cast(&(struct kl_types__cast){.v = &v, .to = t, .arena = arena, .err = err}, ret);
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)t, (void)arena;
    return from_bytes(kl_types__read_rest(r), ret, err);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { kl_types__BYTES.to_text(v, out); }

static void to_json(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_puts(out, "\"\\");
    to_text(v, out);
    kl_buf_putc(out, '"');
}

const struct kl_type_ops kl_types__ENCRYPTED = {.name = "encrypted",
    .spellings = "encrypted",
    .parse = parse,
    .to_binary = kl_types__put_slice,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .cast = cast};
