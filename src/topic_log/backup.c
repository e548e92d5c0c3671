/* Lists and identifies the stored records of topics for a backup. log.c and group.c describe their keys. */
#include "topic_log/backup.h"
#include "topic_log/internal.h"

bool kl_topic_record_parse(const struct kl_op *op, struct kl_topic_record *ret) {
    struct kl_reader r;
    kl_reader_init(&r, op->key);
    uint8_t meta_kind = op->cf == KL_CF_META ? kl_read_u8(&r) : 0;
    *ret = (struct kl_topic_record){.topic = kl_read_be32(&r)};
    ret->partition = kl_read_be16(&r);

    if (meta_kind == KL_META_TOPIC_GROUP) {
        ret->group = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
        ret->kind = kl_topic__split_bitmap_key(&ret->group, &ret->offset) ? KL_TOPIC_BITMAP : KL_TOPIC_POSITION;
        return !r.failed && op->kind != KL_OP_RANGE && ret->group.len <= KL_GROUP_NAME_MAX;
    }
    if (meta_kind == KL_META_TOPIC_LOG) {
        ret->kind = KL_TOPIC_START;
    } else if (op->cf != KL_CF_LOG) {
        return false;
    } else if (kl_topic__is_message(op->key)) {
        ret->kind = KL_TOPIC_MESSAGE;
        ret->offset = kl_read_be64(&r);
    } else {
        ret->kind = KL_TOPIC_SCHEMA;
        if (ret->partition == UINT16_MAX) { /* the declared partitions share their schemas */
            ret->partition = 0;
        } else {
            (void)kl_read_u8(&r);
        }
        ret->table = kl_read_be32(&r);
        ret->version = kl_read_be32(&r);
    }
    return !r.failed && r.ptr == r.end && op->kind == KL_OP_PUT && ret->offset < INT64_MAX;
}

enum kl_rc kl_topic_each_record(struct kl_topic_log *ts, struct kl_snapshot *snap, uint32_t topic,
    kl_visit_topic_record *visit, void *ctx, struct kl_err *err) {
    static const uint8_t meta_kinds[] = {KL_META_TOPIC_LOG, KL_META_TOPIC_GROUP, 0};
    for (size_t i = 0; i < KL_LEN(meta_kinds); i++) {
        struct kl_buf prefix = kl_buf_on((char[8]){0}, 8);
        enum kl_cf cf = meta_kinds[i] != 0 ? KL_CF_META : KL_CF_LOG;
        if (cf == KL_CF_META) {
            kl_buf_u8(&prefix, meta_kinds[i]);
        }
        kl_buf_be32(&prefix, topic);

        enum kl_rc rc = KL_OK;
        struct kl_iter *it =
            kl_iter_new(ts->store, &(struct kl_iter_options){.cf = cf, .prefix = kl_buf_view(&prefix), .snap = snap});
        for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
            const struct kl_op op = {KL_OP_PUT, cf, kl_iter_key(it), kl_iter_value(it)};
            struct kl_topic_record x;
            if (kl_topic_record_parse(&op, &x) &&
                (kl_topic__n_shards(ts) == 0 || kl_topic__epoch(ts, x.partition) >= 0)) {
                rc = visit(ctx, &op, err);
            }
        }
        KL_TRY(kl_iter_end(it, rc, err));
    }
    return KL_OK;
}

struct kl_slice kl_topic_record_owner(const struct kl_op *op, struct kl_buf *out) {
    struct kl_topic__head head;
    struct kl_slice rest;
    if (op->cf != KL_CF_LOG || !kl_topic__is_message(op->key) ||
        kl_topic__head_decode(op->value, &head, &rest) != KL_OK || head.user.len == 0) {
        return KL_S("");
    }
    kl_topic__encode_erased(out, &head);
    return head.user;
}
