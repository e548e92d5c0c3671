#include "modules/topics/message_codec.h"

enum { TAG_MESSAGE = 1, TAG_WITH_CAUSE = 2 };

enum kl_rc kl__delivery_encode(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct kl_buf *b = ctx;
    bool has_cause = m->cause.len > 0 || m->actor.len > 0;
    kl_buf_u8(b, has_cause ? TAG_WITH_CAUSE : TAG_MESSAGE);
    kl_buf_varint(b, m->partition);
    kl_buf_varint(b, m->deliveries);
    kl_buf_varint(b, m->offset);
    kl_buf_varint(b, (uint64_t)m->timestamp_ms);
    kl_buf_lstr(b, kl_slice_str(m->op));
    kl_buf_lstr(b, m->user);
    kl_buf_u8(b, m->key.ptr != NULL);
    kl_buf_lstr(b, m->key);
    kl_buf_lstr(b, m->payload);
    kl_buf_lstr(b, m->types);
    if (has_cause) {
        kl_buf_lstr(b, m->cause);
        kl_buf_lstr(b, m->actor);
    }
    return b->failed ? kl_fail(err, KL_E_TOO_LARGE, "the messages are too large for one response") : KL_OK;
}

bool kl__delivery_decode(struct kl_reader *r, struct kl__decoded_message *ret) {
    uint8_t tag = kl_read_u8(r);
    if (tag != TAG_MESSAGE && tag != TAG_WITH_CAUSE) {
        return false;
    }
    struct kl_buf name = kl_buf_on(ret->op, sizeof(ret->op));
    struct kl_message m = {.op = ret->op};
    m.partition = (uint32_t)kl_read_varint(r);
    m.deliveries = (uint32_t)kl_read_varint(r);
    m.offset = kl_read_varint(r);
    m.timestamp_ms = (int64_t)kl_read_varint(r);
    kl_buf_slice(&name, kl_read_lstr(r));
    ret->op[name.len] = 0;
    m.user = kl_read_lstr(r);
    bool has_key = kl_read_u8(r);
    m.key = kl_read_lstr(r);
    m.key = has_key ? m.key : KL_SLICE_NONE;
    m.payload = kl_read_lstr(r);
    m.types = kl_read_lstr(r);
    if (tag == TAG_WITH_CAUSE) {
        m.cause = kl_read_lstr(r);
        m.cause = m.cause.len > 0 ? m.cause : KL_SLICE_NONE;
        m.actor = kl_read_lstr(r);
    }
    r->failed = r->failed || name.failed || name.len == 0;
    ret->message = m;
    return !r->failed;
}
