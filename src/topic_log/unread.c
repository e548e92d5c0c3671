/* A group counts its own losses. For the messages that no group covers, a partition has a summary, which is stored like
 * a group with an empty name. It requires format 29:
 *
 *     format u8 (5) | has had a group u8 | end of the read messages varint | start and end of the skipped messages,
 *     two varints | lost messages varint | time of the last loss in microseconds varint
 *
 * The summary only serves a report, so it has one skipped range, and a later one replaces it. */
#include "topic_log/unread.h"
#include "base/format.h"
#include "topic_log/internal.h"

#define FORMAT 5

struct summary {
    bool has_had_group;
    uint64_t read_end;      /* highest position of a dropped group */
    struct kl_skip skipped; /* messages that were waiting when the only group started after them */
    struct kl_topic_loss loss;
};

/* Returns an empty summary for a corrupt record, which must not stop retention. */
static struct summary decode(struct kl_slice record) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    const uint8_t format = kl_read_u8(&r);
    struct summary x = {.has_had_group = kl_read_u8(&r) != 0};
    x.read_end = kl_read_varint(&r);
    x.skipped.from = kl_read_varint(&r);
    x.skipped.to = kl_read_varint(&r);
    x.loss.messages = kl_read_varint(&r);
    x.loss.last_us = (int64_t)kl_read_varint(&r);
    return r.failed || format != FORMAT ? (struct summary){0} : x;
}

/* ---- changes in a commit ---- */

static enum kl_rc get_summary(
    struct kl_batch *batch, uint32_t topic, uint32_t partition, struct summary *ret, struct kl_err *err) {
    kl_auto_buf key = {0};
    kl_auto_buf record = {0};
    kl_topic__meta_key(&key, KL_META_TOPIC_GROUP, topic, partition, KL_SLICE_NONE);
    const enum kl_rc rc = kl_batch_get(batch, KL_CF_META, kl_buf_view(&key), &record, err);
    *ret = rc == KL_OK ? decode(kl_buf_view(&record)) : (struct summary){0};
    return kl_ignore_missing(rc);
}

/* Adds the summary to the batch, unless the cluster still has an older format. */
static void put_summary(struct kl_batch *batch, uint32_t topic, uint32_t partition, const struct summary *x) {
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

static bool has_stored_group(const struct kl_topic__state *s, uint32_t partition) {
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it)) != NULL;) {
        uint32_t found;
        struct kl_slice name;
        kl_topic__read_group_id(kl_slice(e->key, e->key_len), &found, &name);
        if (found == partition && ((const struct kl_progress *)e->value)->stored) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_topic__note_start(
    const struct kl_topic__state *s, uint32_t partition, uint64_t offset, struct kl_batch *batch, struct kl_err *err) {
    struct summary x;
    KL_TRY(get_summary(batch, s->id, partition, &x, err));
    const uint64_t unread = KL_MAX(kl_topic__log(s, partition)->first, x.read_end);
    const bool is_first = (offset > unread || x.loss.messages > 0) && !has_stored_group(s, partition);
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
    struct summary x;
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

enum kl_rc kl_topic__note_trim(struct kl_topic_log *ts, const struct kl_topic__log *l, const struct kl_topic_op *op,
    struct kl_batch *batch, struct kl_err *err) {
    struct summary x;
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

    uint64_t floor, n = count_removed(l, x.skipped, op->offset);
    KL_TRY(kl_topic__find_lowest_floor(ts, op->topic, op->partition, &floor, err));
    if (floor == UINT64_MAX) {
        n += count_removed(l, (struct kl_skip){KL_MAX(x.read_end, x.skipped.to), l->next}, op->offset);
    }
    if (n > 0) {
        x.loss.messages += n;
        x.loss.last_us = kl_clock_wall_us();
        put_summary(batch, op->topic->id, op->partition, &x);
    }
    return KL_OK;
}

/* ---- queries ---- */

enum kl_rc kl_topic_has_had_group(struct kl_topic_log *ts, const struct kl_topic *t, bool *ret, struct kl_err *err) {
    kl_auto_buf prefix = {0};
    struct kl_iter *it = kl_topic__iterate_groups(ts, t->id, &prefix);
    for (*ret = false; !*ret && kl_iter_valid(it); kl_iter_next(it)) {
        uint32_t partition;
        const struct kl_slice name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &partition);
        *ret = name.len > 0 || decode(kl_iter_value(it)).has_had_group;
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl_topic_unread_loss(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic_loss *ret, struct kl_err *err) {
    kl_auto_buf prefix = {0};
    *ret = (struct kl_topic_loss){0};
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl_topic__iterate_groups(ts, t->id, &prefix);
    for (; rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        uint32_t partition;
        const struct kl_slice name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &partition);
        const struct kl_topic_loss loss = name.len == 0 ? decode(kl_iter_value(it)).loss : (struct kl_topic_loss){0};
        if (loss.messages == 0 || (kl_topic__n_shards(ts) > 0 && kl_topic__epoch(ts, partition) < 0)) {
            continue;
        }
        uint64_t floor;
        rc = kl_topic__find_lowest_floor(ts, t, partition, &floor, err);
        if (rc == KL_OK && (floor == UINT64_MAX || kl_clock_wall_us() - loss.last_us < KL_US_PER_DAY)) {
            ret->messages += loss.messages;
            ret->last_us = KL_MAX(ret->last_us, loss.last_us);
        }
    }
    return kl_iter_end(it, rc, err);
}
