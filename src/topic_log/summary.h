/* The summary of a partition's messages that no group has read. The functions that change it require publish_lock. */
#ifndef KL_TOPIC_LOG_SUMMARY_H
#define KL_TOPIC_LOG_SUMMARY_H

#include "topic_log/internal.h"
#include "topic_log/unread.h"

struct kl_topic__summary {
    bool has_had_group;
    uint64_t read_end;      /* highest position of a dropped group */
    struct kl_skip skipped; /* messages that were waiting when the only group started after them */
    struct kl_topic_loss loss;
};
/* Decodes a stored summary. Returns an empty one for a corrupt record, which must not stop retention. */
struct kl_topic__summary kl_topic__summary_decode(struct kl_slice record);

/* Records that a group is created at an offset or moved to it. `has_group` is true if the partition already has a
 * stored group. Requires state_lock. */
enum kl_rc kl_topic__note_start(const struct kl_topic__state *s, uint32_t partition, uint64_t offset, bool has_group,
    struct kl_batch *batch, struct kl_err *err);
/* Records that a KL_TOPIC_FORGET drops a group that has acknowledged the messages below `floor`. */
enum kl_rc kl_topic__note_dropped_group(
    const struct kl_topic_op *op, uint64_t floor, struct kl_batch *batch, struct kl_err *err);
/* Counts the unread messages that a KL_TOPIC_TRIM of retention, which has is_loss, is about to remove from `l`. Any
 * other one resets the count. */
enum kl_rc kl_topic__note_trim(const struct kl_topic__log *l, const struct kl_topic_op *op, bool has_group,
    struct kl_batch *batch, struct kl_err *err);

#endif
