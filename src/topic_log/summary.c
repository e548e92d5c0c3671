/* A group counts its own losses. For the messages that no group covers, a partition has a summary, which is stored like
 * a group with an empty name. It requires format 29:
 *
 *     format u8 (5) | has had a group u8 | end of the read messages varint | start and end of the skipped messages,
 *     two varints | lost messages varint | time of the last loss in microseconds varint
 *
 * The summary only serves a report, so it has one skipped range, and a later one replaces it. */
#include "topic_log/summary.h"
#include "base/format.h"

#define FORMAT 5

struct kl_topic__summary kl_topic__summary_decode(struct kl_slice record) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    const uint8_t format = kl_read_u8(&r);
    struct kl_topic__summary x = {.has_had_group = kl_read_u8(&r) != 0};
    x.read_end = kl_read_varint(&r);
    x.skipped.from = kl_read_varint(&r);
    x.skipped.to = kl_read_varint(&r);
    x.loss.messages = kl_read_varint(&r);
    x.loss.last_us = (int64_t)kl_read_varint(&r);
    return r.failed || format != FORMAT ? (struct kl_topic__summary){0} : x;
}

static enum kl_rc get_summary(
    struct kl_batch *batch, uint32_t topic, uint32_t partition, struct kl_topic__summary *ret, struct kl_err *err) {
    kl_auto_buf key = {0};
    kl_auto_buf record = {0};
    kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, topic, partition, KL_SLICE_NONE);
    const enum kl_rc rc = kl_batch_get(batch, KL_CF_META, kl_buf_view(&key), &record, err);
    *ret = rc == KL_OK ? kl_topic__summary_decode(kl_buf_view(&record)) : (struct kl_topic__summary){0};
    return kl_ignore_missing(rc);
}

/* Adds the summary to the batch, unless the cluster still has an older format. */
static void put_summary(struct kl_batch *batch, uint32_t topic, uint32_t partition, const struct kl_topic__summary *x) {
    if (!KL_WRITES(KL_FORMAT_0_4)) {
        return;
    }
    kl_auto_buf key = {0};
    kl_auto_buf record = {0};
    kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, topic, partition, KL_SLICE_NONE);
    kl_buf_u8(&record, FORMAT);
    kl_buf_u8(&record, x->has_had_group);
    kl_buf_varint(&record, x->read_end);
    kl_buf_varint(&record, x->skipped.from);
    kl_buf_varint(&record, x->skipped.to);
    kl_buf_varint(&record, x->loss.messages);
    kl_buf_varint(&record, (uint64_t)x->loss.last_us);
    kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&record));
}

enum kl_rc kl_topic__note_start(const struct kl_topic__state *s, uint32_t partition, uint64_t offset, bool has_group,
    struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__summary x;
    KL_TRY(get_summary(batch, s->id, partition, &x, err));
    const uint64_t unread = KL_MAX(kl_topic__log(s, partition)->first, x.read_end);
    const bool is_first = (offset > unread || x.loss.messages > 0) && !has_group;
    if (!is_first && offset >= x.skipped.to) {
        return KL_OK;
    }

    x.skipped.to = KL_MIN(x.skipped.to, offset);
    if (is_first) {
        x.loss = (struct kl_topic_loss){0};
        x.skipped = offset > unread ? (struct kl_skip){unread, offset} : x.skipped;
    }
    put_summary(batch, s->id, partition, &x);
    return KL_OK;
}

enum kl_rc kl_topic__note_dropped_group(
    const struct kl_topic_op *op, uint64_t floor, struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__summary x;
    KL_TRY(get_summary(batch, op->topic->id, op->partition, &x, err));
    x.has_had_group = true;
    x.read_end = KL_MAX(x.read_end, floor);
    put_summary(batch, op->topic->id, op->partition, &x);
    return KL_OK;
}

/* Returns the number of messages in a range of offsets that a trim up to `cut` removes. */
static uint64_t count_removed(const struct kl_topic__log *l, struct kl_skip range, uint64_t cut) {
    const uint64_t from = KL_MAX(range.from, l->first), to = KL_MIN(range.to, cut);
    return from < to ? to - from - kl_skips_count(&l->skips, from, to) : 0;
}

enum kl_rc kl_topic__note_trim(const struct kl_topic__log *l, const struct kl_topic_op *op, bool has_group,
    struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__summary x;
    KL_TRY(get_summary(batch, op->topic->id, op->partition, &x, err));
    if (!op->is_loss) { /* CLEAR TOPIC */
        if (x.loss.messages > 0) {
            x.loss = (struct kl_topic_loss){0};
            put_summary(batch, op->topic->id, op->partition, &x);
        }
        return KL_OK;
    }

    if (!op->topic->options.keeps_unacknowledged) {
        return KL_OK;
    }

    uint64_t n = count_removed(l, x.skipped, op->offset);
    if (!has_group) {
        n += count_removed(l, (struct kl_skip){KL_MAX(x.read_end, x.skipped.to), l->next}, op->offset);
    }
    if (n > 0) {
        x.loss.messages += n;
        x.loss.last_us = kl_clock_wall_us();
        put_summary(batch, op->topic->id, op->partition, &x);
    }
    return KL_OK;
}
