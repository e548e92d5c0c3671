/* Reads messages for delivery to other systems. Any thread that may block on the store. */
#ifndef KL_TOPIC_LOG_EXPORT_H
#define KL_TOPIC_LOG_EXPORT_H

#include "topic_log/fair.h"

/* Iterates over the unacknowledged messages of a group that has a single consumer. A cursor leases nothing, so neither
 * the topic's visibility timeout nor its delivery limit applies. Acknowledge with KL_TOPIC_ACK_CURSOR. */
struct kl_topic_cursor {
    struct kl_topic *topic; /* borrowed */
    struct kl_slice group;
    uint32_t partition;
    /* The following fields start at 0. */
    uint64_t epoch;      /* identifies the group's position; it changes if the group is moved or reloaded */
    uint64_t offset;     /* first offset that kl_topic_advance has not listed */
    uint64_t floor, end; /* first unacknowledged offset and end of the partition, as of the last kl_topic_peek */
    uint64_t trimmed;    /* incremented for each message that was removed before it was acknowledged */
};
enum kl_topic_peek {
    KL_PEEK_MESSAGE, /* the cursor is at an unacknowledged message */
    KL_PEEK_END,     /* the cursor is at the end of the partition */
    KL_PEEK_MOVED    /* the epoch has changed, so the consumer must start over with a new cursor */
};
/* Advances the cursor past acknowledged messages. Returns KL_E_NOT_FOUND if the group does not exist. */
enum kl_rc kl_topic_peek(
    struct kl_topic_log *ts, struct kl_topic_cursor *cursor, enum kl_topic_peek *ret, struct kl_err *err);
/* Lists the next unacknowledged messages below cursor->end, and moves the cursor past them. */
enum kl_rc kl_topic_advance(
    struct kl_topic_log *ts, struct kl_topic_cursor *cursor, struct kl_fair_scan *ret, struct kl_err *err);
/* Fills in the status of the group that g->name and g->partition identify, except for g->changed_us. */
enum kl_rc kl_topic_measure_group(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic_group *g, struct kl_err *err);

/* A message whose values are encoded for third-party consumers; see docs/guides/webhooks.md. Absent parts have a NULL
 * ptr. */
struct kl_topic_event {
    const char *op;         /* "insert", "update", "delete" or "publish" */
    struct kl_slice source; /* qualified name of the table, or of the topic if the message does not identify a table */
    int64_t timestamp_ms;
    struct kl_slice user, actor, key;
    enum kl_cause cause;
    struct kl_slice row, old;    /* JSON objects; for a delete, `row` is the deleted row */
    struct kl_slice primary_key; /* JSON object with the key columns, if the message has the whole row of a table */
    bool is_shared;              /* that table is a SHARED table */
    uint32_t table_id;           /* id of that table */
    int64_t seq, previous_seq;   /* _seq of that row and of the version that it replaced, or 0 */
    struct kl_slice value;       /* bytes of a published message */
};
/* Reads a message of the cursor's partition into the arena. Returns KL_E_NOT_FOUND if it was removed or its user was
 * erased, and KL_E_CORRUPT or KL_E_TOO_LARGE if it cannot be converted. */
enum kl_rc kl_topic_read_event(struct kl_topic_log *ts, const struct kl_topic_cursor *cursor, uint64_t offset,
    struct kl_arena *arena, struct kl_topic_event *ret, struct kl_err *err);
/* Returns true if a message of the cursor's partition was removed, or its user was erased. */
bool kl_topic_is_erased(struct kl_topic_log *ts, const struct kl_topic_cursor *cursor, uint64_t offset);
/* Appends a value as JSON for third-party consumers. */
void kl_topic_export_value(const struct kl_val *v, struct kl_buf *out);

#endif
