/* Reads the summaries of a topic's partitions (summary.c) together with its groups. */
#include "topic_log/unread.h"
#include "topic_log/summary.h"

enum kl_rc kl_topic_has_had_group(struct kl_topic_log *ts, const struct kl_topic *t, bool *ret, struct kl_err *err) {
    kl_auto_buf prefix = {0};
    struct kl_iter *it = kl_topic__iterate_groups(ts, t->id, &prefix);
    for (*ret = false; !*ret && kl_iter_valid(it); kl_iter_next(it)) {
        uint32_t partition;
        const struct kl_slice name = kl_topic__read_group_key(kl_slice_from(kl_iter_key(it), prefix.len), &partition);
        *ret = name.len > 0 || kl_topic__summary_decode(kl_iter_value(it)).has_had_group;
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
        const struct kl_topic_loss loss =
            name.len == 0 ? kl_topic__summary_decode(kl_iter_value(it)).loss : (struct kl_topic_loss){0};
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
