/* JSON for topics that HTTP and WebSocket share: the encoding of a message, and the start position of a consumer. */
#include "net/core/internal.h"

enum kl_rc kl_net__put_topic_message(
    struct kl_buf *out, struct kl_slice topic, const struct kl_message *m, struct kl_err *err) {
    static const struct {
        const char *op, *name;
    } names[] = {{"insert", "Insert"}, {"update", "Update"}, {"delete", "Delete"}, {"publish", "Publish"}};
    const char *op = m->op;
    for (size_t i = 0; i < KL_LEN(names); i++) {
        op = strcmp(m->op, names[i].op) == 0 ? names[i].name : op;
    }
    if (out->len > 0 && out->data[out->len - 1] != '[') {
        kl_buf_putc(out, ',');
    }
    kl_msg_put_topic_message(out, &(struct kl_msg_topic_message){.topic_id = topic,
                                      .partition_id = m->partition,
                                      .offset = (int64_t)m->offset,
                                      .payload = m->payload,
                                      .types = m->types,
                                      .key = m->key,
                                      .timestamp_ms = m->timestamp_ms,
                                      .user = m->user,
                                      .actor = m->actor,
                                      .cause = m->cause,
                                      .op = kl_slice_str(op),
                                      .delivery_count = m->deliveries});
    if (out->failed && out->charge != NULL && out->charge->refused > 0) {
        return kl_charge_error(out->charge, err);
    }
    if (out->failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the messages exceed the maximum response size; request fewer messages");
    }
    return KL_OK;
}

enum kl_rc kl_net__read_topic_start(struct kl_slice json, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(json);
    int64_t offset;
    if (s.len == 0) {
        x->start = x->group.len > 0 ? KL_START_UNSEEN : KL_START_LATEST;
        return KL_OK;
    }
    if (kl_slice_ieq(s, KL_S("\"latest\""))) {
        x->start = KL_START_LATEST;
        return KL_OK;
    }
    if (kl_slice_ieq(s, KL_S("\"earliest\""))) {
        x->start = KL_START_EARLIEST;
        return KL_OK;
    }
    const char *colon = s.ptr[0] == '{' ? memchr(s.ptr, ':', s.len) : NULL;
    struct kl_slice name = colon ? kl_slice_trim(kl_slice(s.ptr + 1, (size_t)(colon - s.ptr - 1))) : KL_SLICE_NONE;
    if (kl_slice_ieq(name, KL_S("\"offset\"")) &&
        kl_parse_i64(kl_slice_trim(kl_slice(colon + 1, (size_t)(s.ptr + s.len - 2 - colon))), &offset) && offset >= 0) {
        x->start = KL_START_OFFSET;
        x->offset = (uint64_t)offset;
        return KL_OK;
    }
    return kl_fail(
        err, KL_E_INVALID_INPUT, "Invalid JSON payload: \"start\" must be \"Latest\", \"Earliest\" or {\"Offset\": n}");
}
