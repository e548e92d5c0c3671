/* The progress of one consumer group in one partition of a topic, including which consumer holds which message.
 *
 *   offsets    0 ........ floor ................................ next ........ end of the log
 *              acknowledged     acknowledged, open or undelivered     undelivered
 *
 * A message is open from its first delivery until it is acknowledged. Only open messages have a slot. An acknowledgment
 * above the floor takes one bit, so the distance from `floor` to `next` has no limit.
 *
 * A delivered message is leased to its consumer until a deadline. When the lease expires or the consumer returns the
 * message (nack), it becomes due, and is redelivered before any new message. Two consumers of a group never hold the
 * same message at the same time.
 *
 * Leases are not durable. Only the acknowledgments and the number of failed deliveries are stored, and
 * after kl_progress_decode all other messages are delivered again. Delivery is therefore at least once. A consumer that
 * is still processing a message keeps it by renewing or acknowledging it before another consumer receives it.
 *
 * This is a pure data structure without locks, clocks or I/O. The caller passes in times from a monotonic clock. Not
 * thread-safe. */
#ifndef KL_TOPIC_LOG_PROGRESS_H
#define KL_TOPIC_LOG_PROGRESS_H

#include "topic_log/fair.h"
#include "topic_log/skips.h"

#define KL_PROGRESS_OPEN_MAX 65536   /* with this many open messages, kl_progress_take only redelivers */
#define KL_PROGRESS_SLOTS_MAX 131072 /* maximum number of open messages */
#define KL_PROGRESS_BLOCK 4096       /* number of offsets in one stored bitmap */
/* maximum number of messages with a stored nack reason, not counting the first unacknowledged one */
#define KL_PROGRESS_REASONS_MAX 256

struct kl_progress_block;
struct kl_progress {
    uint64_t floor;                    /* every message below this offset is acknowledged */
    uint64_t next;                     /* no message from this offset on is open or acknowledged */
    uint64_t undelivered;              /* every message below this offset is open or acknowledged */
    struct kl_progress_block **blocks; /* owned, and ordered by offset */
    size_t n_blocks, cap_blocks;
    uint64_t n_open, n_acked; /* numbers of open messages, and of acknowledged ones above the floor */
    struct kl_fair *fair;     /* owned; set by the caller in a fair topic, and discarded by a seek */
    int64_t first_due;        /* lower bound on the time at which the next message becomes due for redelivery */
    uint32_t reasons;         /* number of slots that have a nack reason */
    uint64_t restored_batch;  /* highest batch of a restored lease; later batches must exceed it */
    /* set by the caller: offsets below this may have been delivered before the group was loaded from disk */
    uint64_t untracked_end;
    bool needs_single_batches;    /* UPTO has left messages open, so a fair batch may have only one of those offsets */
    const struct kl_skips *skips; /* set by the caller: borrowed from the log, or NULL; these offsets have no bits */
    uint64_t epoch;               /* set by the caller, and reset to 0 by a seek; see struct kl_topic_cursor */
    uint64_t trimmed;             /* number of unacknowledged messages that were trimmed, evicted or discarded */
    int64_t lost_us;              /* set by the caller: wall-clock time at which `trimmed` last grew, or 0 */
    bool stored;                  /* set by the caller: the group has a record on disk */
    bool corrupt;                 /* set by the caller: the stored record could not be decoded */
};
/* Initializes the progress of a group whose first message to deliver is at offset `floor`. */
void kl_progress_init(struct kl_progress *p, uint64_t floor);
/* Frees the per-message state. The result tracks no messages and keeps the current `floor`. */
void kl_progress_deinit(struct kl_progress *p);

struct kl_lease {
    uint64_t offset;
    uint32_t deliveries; /* number of deliveries, including this one */
};
/* Leases up to `max` messages below `end` to a consumer in ascending order, both due and undelivered ones.
 * `now` and the lease deadline `until` are in nanoseconds. Returns the count. */
size_t kl_progress_take(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max);
struct kl_lease_terms {
    uint64_t consumer;
    int64_t now, until;
    uint64_t batch;   /* increases with each batch */
    bool is_streamed; /* the consumer cannot receive a later batch without this one */
    /* Another node can lose the batch, and the consumer's next request does not reveal that. Until a lease is renewed,
     * only an offset of the same batch proves that its message has arrived. */
    bool is_unconfirmed;
};
/* Records that a consumer has requested a new batch, so that its current messages are not in its latest one. */
void kl_progress_supersede(struct kl_progress *p, uint64_t consumer);
/* Records the batch of a message that kl_progress_take has just leased. */
void kl_progress_set_batch(struct kl_progress *p, uint64_t offset, const struct kl_lease_terms *terms);
/* Leases a message that was removed from a queue (fair.h), and returns false if it is not available. An open message
 * remembers `queue` in either case. An undelivered one requires a free slot. */
bool kl_progress_take_one(
    struct kl_progress *p, uint64_t offset, uint64_t queue, const struct kl_lease_terms *terms, struct kl_lease *ret);
/* Calls `enqueue` for each due message that has not returned to its queue yet. */
void kl_progress_requeue(
    struct kl_progress *p, int64_t now, void (*enqueue)(void *ctx, uint64_t queue, uint64_t offset), void *ctx);
/* Returns the queue from which an open message was taken, or 0. */
uint64_t kl_progress_queue(const struct kl_progress *p, uint64_t offset);
/* Adds the ids of the queues that have open messages to a set. */
void kl_progress_open_queues(const struct kl_progress *p, struct kl_map *set);
/* Returns true if the message is neither open nor acknowledged. */
bool kl_progress_is_undelivered(const struct kl_progress *p, uint64_t offset);
/* Returns the first unacknowledged offset at or after `offset`. */
uint64_t kl_progress_skip_done(const struct kl_progress *p, uint64_t offset);
/* Sets the bits of the unacknowledged messages in a bitmap of the block that starts at offset `first`. */
void kl_progress_mark_needed(const struct kl_progress *p, uint64_t first, uint64_t bitmap[KL_PROGRESS_BLOCK / 64]);
/* Leases up to `max` due messages that have already been delivered at least `deliveries` times, so that the caller can
 * dead-letter them. Returns the count. */
size_t kl_progress_take_exhausted(struct kl_progress *p, uint64_t consumer, uint32_t deliveries, int64_t now,
    int64_t until, struct kl_lease *ret, size_t max);
/* Returns true if a message that is due for redelivery has been delivered at least `deliveries` times. */
bool kl_progress_has_exhausted(const struct kl_progress *p, uint32_t deliveries, int64_t now);
/* Undoes the lease and delivery count of a message that was never passed to the consumer, unless it has been leased
 * again since. Returns true if it did. */
bool kl_progress_untake(struct kl_progress *p, uint64_t consumer, const struct kl_lease *lease);
/* Returns the earliest time at which a lease expires or a returned message becomes due, or INT64_MAX if there is none.
 * A consumer that received nothing should poll again then. */
int64_t kl_progress_next_due(struct kl_progress *p);
/* Statistics about the delivered messages, from the first unacknowledged one on. */
struct kl_progress_count {
    uint64_t in_flight; /* number of leased messages */
    uint32_t consumers; /* number of consumers that hold a lease */
};
/* Counts the active leases and consumers at the time `now`. */
struct kl_progress_count kl_progress_count(const struct kl_progress *p, int64_t now);
/* Returns the number of unacknowledged messages below `end`, the end of the log. */
uint64_t kl_progress_lag(const struct kl_progress *p, uint64_t end);
/* Returns true if the message is acknowledged or was skipped. */
bool kl_progress_is_done(const struct kl_progress *p, uint64_t offset);
/* Returns how often a message has been delivered, or 0 if it is not open. */
uint32_t kl_progress_deliveries(const struct kl_progress *p, uint64_t offset);
/* Returns the number of messages on which a consumer holds an active lease. */
uint64_t kl_progress_held_by(const struct kl_progress *p, uint64_t consumer, int64_t now);

/* Checks whether a consumer may acknowledge a message; consumer 0 matches any holder. Returns KL_E_NOT_FOUND if the
 * offset has not been delivered, or KL_E_EXEC if another consumer holds it.
 * An already acknowledged message is not an error. */
enum kl_rc kl_progress_check(
    struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t now, struct kl_err *err);
/* Reserves a message for the one commit that acknowledges it, and suspends its redelivery. Returns KL_E_EXEC if it is
 * already acknowledged or claimed. */
enum kl_rc kl_progress_claim(struct kl_progress *p, uint64_t offset, struct kl_err *err);
/* Releases the reservation made by kl_progress_claim. Returns false if the message is acknowledged or was not
 * claimed. */
bool kl_progress_unclaim(struct kl_progress *p, uint64_t offset);
/* Acknowledges the messages of one batch of this consumer, up to and including `upto`: the batch that contained `upto`,
 * or the latest one if the consumer does not hold that message. Earlier batches are covered only if they were streamed.
 * In a fair topic, if the batch of a delivered `upto` is unknown, or may be from before the group was loaded, at most
 * `upto` itself is acknowledged. If a fair topic has delivered `upto` to the consumer repeatedly, only messages with
 * the same batches are acknowledged. Returns the count. */
size_t kl_progress_ack_upto(struct kl_progress *p, uint64_t consumer, uint64_t upto, bool is_fair);
/* Returns true if the consumer does not hold `upto`, and kl_progress_ack_upto would skip a message of its latest poll
 * because that is unconfirmed. */
bool kl_progress_upto_lacks_proof(struct kl_progress *p, uint64_t consumer, uint64_t upto, bool is_fair);
/* Returns the highest offset up to `upto` that was last delivered to this consumer and is open, or UINT64_MAX. */
uint64_t kl_progress_last_held(const struct kl_progress *p, uint64_t consumer, uint64_t upto);
/* Acknowledges one message, which need not be open. Returns false if it was already acknowledged. */
bool kl_progress_ack_one(struct kl_progress *p, uint64_t offset);
/* Extends the lease of a message that the consumer holds, or held before the group was reloaded from disk. Returns
 * false if the consumer no longer holds it. */
bool kl_progress_renew(struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t until);
/* Extends a message's lease to at least `until`, regardless of its holder. */
void kl_progress_extend(struct kl_progress *p, uint64_t offset, int64_t until);
/* Stores the reason for a nack until the message is acknowledged or gets a new reason. The reason helps operators
 * diagnose a stuck group, and is included in the dead letter. */
void kl_progress_set_reason(struct kl_progress *p, uint64_t offset, struct kl_slice reason);
/* Returns the stored reason for a message's last nack, or "" if there is none. */
const char *kl_progress_reason(const struct kl_progress *p, uint64_t offset);
/* Releases the lease of a delivered message, and makes it due at the given time. Has no effect on an acknowledged
 * message. */
void kl_progress_nack(struct kl_progress *p, uint64_t offset, int64_t due);
/* Makes all messages that a consumer holds due for immediate redelivery. Returns the count. */
size_t kl_progress_release(struct kl_progress *p, uint64_t consumer);

/* Moves the group to another offset, which may be an earlier one, and discards all leases. */
void kl_progress_seek(struct kl_progress *p, uint64_t offset);
/* Skips the messages from `from` up to `to`, which were evicted before the group needed them. */
void kl_progress_skip_gap(struct kl_progress *p, uint64_t from, uint64_t to);
/* Skips the messages below `first`, which have been removed from the log. */
void kl_progress_trim(struct kl_progress *p, uint64_t first);

/* Appends the durable state, except for the bitmaps, to `out`. All numbers are varints:
 *
 *     floor | trimmed | n | n ranges with failed deliveries: gap, length, number of failures
 *
 * The list is omitted if it is empty. A delivery that is still in progress does not count as a failure. */
void kl_progress_encode(const struct kl_progress *p, struct kl_buf *out);
/* Initializes `p` from the output of kl_progress_encode. Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl_progress_decode(struct kl_progress *p, struct kl_slice record, struct kl_err *err);
/* Callback that stores the bitmap of the offsets from `first` on, or deletes it if `bitmap` is empty. */
typedef void kl_progress_store(void *ctx, uint64_t first, struct kl_slice bitmap);
/* Passes each bitmap that has changed since the last call to `store`. The caller must commit them together with the
 * output of kl_progress_encode. A bitmap has 64 words, and all fields are little-endian u64:
 *
 *     mask of the words with all bits set | mask of the other nonzero words | those other words */
void kl_progress_flush(struct kl_progress *p, kl_progress_store *store, void *ctx);
/* Adds a stored bitmap to the result of kl_progress_decode. Returns false if it is malformed. */
bool kl_progress_load_bitmap(struct kl_progress *p, uint64_t first, struct kl_slice bitmap);
/* Appends the messages that are not due yet, for replication to another node. Returns the time at which the last of
 * them becomes due. Each range is encoded as:
 *
 *     offset varint | count varint | consumer u64 | deliveries varint | nanoseconds from `now` until due, varint |
 *     batch varint
 *
 * `with_due` includes the delivered messages that are due again, which preserves their delivery counts. */
int64_t kl_progress_encode_leases(const struct kl_progress *p, int64_t now, bool with_due, struct kl_buf *out);
/* Applies leases that were encoded at the time `then` to the result of kl_progress_decode. Leases outside the range of
 * delivered messages are ignored. */
void kl_progress_restore_leases(struct kl_progress *p, struct kl_slice leases, int64_t then);

#endif
