/* The progress of one consumer group in one partition of a topic, including which consumer holds which message.
 *
 *   offsets    0 ........ floor ......................... next ........ end of the log
 *              acknowledged     acknowledged, leased or due    never delivered
 *
 * A delivered message is leased to its consumer until a deadline. When the lease expires or the consumer returns the
 * message (nack), it becomes due, and is redelivered before any new message. Two consumers of a group never hold the
 * same message at the same time.
 *
 * Leases are not durable. kl_progress_encode stores only the acknowledgments and the number of failed deliveries, and
 * after kl_progress_decode all other messages are delivered again. Delivery is therefore at least once. A consumer that
 * is still processing a message keeps it by renewing or acknowledging it before another consumer receives it.
 *
 * This is a pure data structure without locks, clocks or I/O. The caller passes in times from a monotonic clock. Not
 * thread-safe. */
#ifndef KL_TOPIC_PROGRESS_H
#define KL_TOPIC_PROGRESS_H

#include "base/base.h"

/* maximum distance from the first unacknowledged offset to the first undelivered one; at this limit, only redeliveries
 * happen */
#define KL_PROGRESS_WINDOW_MAX 65536
#define KL_PROGRESS_RUNS_MAX 4096 /* maximum number of separate ranges of messages acknowledged out of order */

#define KL_PROGRESS_REASON_BYTES 256 /* maximum size of the reason for a nack, including the terminating NUL */
/* maximum number of messages with a stored nack reason, not counting the first unacknowledged one */
#define KL_PROGRESS_REASONS_MAX 256

struct kl_progress_slot;
struct kl_progress {
    uint64_t floor;                 /* every message below this offset is acknowledged */
    uint64_t next;                  /* first offset that has never been delivered */
    struct kl_progress_slot *slots; /* ring buffer with one slot for each offset from floor to next */
    size_t cap, head;
    int64_t first_due; /* lower bound on the time at which the next message becomes due for redelivery */
    uint32_t runs;     /* number of ranges of consecutive acknowledged slots */
    uint32_t reasons;  /* number of slots that have a nack reason */
    /* set by the caller: offsets below this may have been delivered before the group was loaded from disk */
    uint64_t untracked_end;
    uint64_t epoch;   /* set by the caller, and reset to 0 by a seek; see struct kl_topic_cursor */
    uint64_t trimmed; /* number of unacknowledged messages that kl_progress_trim has skipped */
    bool stored;      /* set by the caller: the group has a record on disk */
    bool corrupt;     /* set by the caller: the stored record could not be decoded */
};
/* Initializes the progress of a group whose first message to deliver is at offset `floor`. */
void kl_progress_init(struct kl_progress *p, uint64_t floor);
/* Frees the per-message state. The result tracks no messages and keeps the current `floor`. */
void kl_progress_deinit(struct kl_progress *p);

struct kl_lease {
    uint64_t offset;
    uint32_t deliveries; /* number of deliveries, including this one */
};
/* Leases up to `max` messages below `end` to a consumer: first those due for redelivery, then new ones, each in
 * ascending order. `now` and the lease deadline `until` are in nanoseconds. Returns the count. */
size_t kl_progress_take(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max);
/* Leases up to `max` due messages that have already been delivered at least `deliveries` times, so that the caller can
 * dead-letter them. Returns the count. */
size_t kl_progress_take_exhausted(struct kl_progress *p, uint64_t consumer, uint32_t deliveries, int64_t now,
    int64_t until, struct kl_lease *ret, size_t max);
/* Returns true if a message that is due for redelivery has been delivered at least `deliveries` times. */
bool kl_progress_has_exhausted(const struct kl_progress *p, uint32_t deliveries, int64_t now);
/* Undoes the lease and delivery count of a message that was never passed to the consumer, unless it has been leased
 * again since. */
void kl_progress_untake(struct kl_progress *p, uint64_t consumer, const struct kl_lease *lease);
/* Returns the earliest time at which a lease expires or a returned message becomes due, or INT64_MAX if there is none.
 * A consumer that received nothing should poll again then. */
int64_t kl_progress_next_due(struct kl_progress *p);
/* Statistics about the delivered messages, from the first unacknowledged one on. */
struct kl_progress_count {
    uint64_t open, in_flight; /* number of unacknowledged messages, and how many of them are leased */
    uint32_t consumers;       /* number of consumers that hold a lease */
};
/* Counts the unacknowledged messages, active leases and consumers at the time `now`. */
struct kl_progress_count kl_progress_count(const struct kl_progress *p, int64_t now);
/* Returns true if the message is acknowledged or was skipped. */
bool kl_progress_is_done(const struct kl_progress *p, uint64_t offset);
/* Returns how often a message has been delivered, or 0 if its offset is outside [p->floor, p->next). */
uint32_t kl_progress_deliveries(const struct kl_progress *p, uint64_t offset);
/* Returns the number of messages on which a consumer holds an active lease. */
uint64_t kl_progress_held_by(const struct kl_progress *p, uint64_t consumer, int64_t now);

/* Checks whether a consumer may acknowledge a message; consumer 0 matches any holder. Returns KL_E_NOT_FOUND if the
 * offset has not been delivered, KL_E_EXEC if another consumer holds it, or KL_E_TOO_LARGE if too many messages are
 * acknowledged out of order. An already acknowledged message is not an error. */
enum kl_rc kl_progress_check(
    struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t now, struct kl_err *err);
/* Reserves a message for the one commit that acknowledges it, and suspends its redelivery. Returns KL_E_EXEC if it is
 * already acknowledged or claimed. */
enum kl_rc kl_progress_claim(struct kl_progress *p, uint64_t offset, struct kl_err *err);
/* Releases the reservation made by kl_progress_claim. Returns false if the message is acknowledged or was not
 * claimed. */
bool kl_progress_unclaim(struct kl_progress *p, uint64_t offset);
/* Acknowledges the messages up to and including `upto` that were last delivered to this consumer. Messages of other
 * consumers are not affected, because their processing may have failed. Returns the count. */
size_t kl_progress_ack_upto(struct kl_progress *p, uint64_t consumer, uint64_t upto);
/* Acknowledges one delivered message. If it was delivered before the group was reloaded from disk, the earlier messages
 * that have no slot yet become due for redelivery. Returns false if it was already acknowledged. */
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
/* Makes a message due for immediate redelivery if the consumer still holds it from delivery number `deliveries`.
 * Returns true if so. */
bool kl_progress_return(struct kl_progress *p, uint64_t consumer, uint64_t offset, uint32_t deliveries);
/* Makes all messages that a consumer holds due for immediate redelivery. Returns the count. */
size_t kl_progress_release(struct kl_progress *p, uint64_t consumer);

/* Moves the group to another offset, which may be an earlier one, and discards all leases. */
void kl_progress_seek(struct kl_progress *p, uint64_t offset);
/* Skips the messages below `first`, which have been removed from the log. */
void kl_progress_trim(struct kl_progress *p, uint64_t first);

/* Appends the durable state to `out`. All numbers are varints:
 *
 *     floor | n | n acknowledged ranges: gap after the previous range, length
 *           | n | n ranges with failed deliveries: gap, length, number of failures
 *
 * The second list is omitted if it is empty. A delivery that is still in progress does not count as a failure. */
void kl_progress_encode(const struct kl_progress *p, struct kl_buf *out);
/* Initializes `p` from the output of kl_progress_encode. Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl_progress_decode(struct kl_progress *p, struct kl_slice record, struct kl_err *err);
/* Appends the messages that are not due yet, for replication to another node. Returns the time at which the last of
 * them becomes due. Each range is encoded as:
 *
 *     offset varint | count varint | consumer u64 | deliveries varint | nanoseconds from `now` until due, varint */
int64_t kl_progress_encode_leases(const struct kl_progress *p, int64_t now, struct kl_buf *out);
/* Applies leases that were encoded at the time `then` to the result of kl_progress_decode. Leases outside the range of
 * delivered messages are ignored. */
void kl_progress_restore_leases(struct kl_progress *p, struct kl_slice leases, int64_t then);

#endif
