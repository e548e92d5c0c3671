/* How far one consumer group has come in one partition of a topic, and which consumer holds which message.
 *
 *   offsets    0 ........ floor ......................... next ........ end of the log
 *              acknowledged     acknowledged, held or due      never handed out
 *
 * A message that is handed out is leased until a time. Past it, or when it was given back (nack), it is due, and the
 * next consumer that asks gets it first. Consumers of a group never hold the same message at the same time.
 *
 * Leases are not durable: kl_progress_encode has what was acknowledged and how often the others were delivered in vain,
 * and what comes out of kl_progress_decode hands out everything else again. So each message is delivered at least once.
 * A consumer that works on one meanwhile keeps it if it renews or acknowledges it before somebody else gets it.
 *
 * Pure state without lock, clock and disk: the caller gives the time, of a clock that never steps. One thread at a
 * time. */
#ifndef KL_TOPIC_PROGRESS_H
#define KL_TOPIC_PROGRESS_H

#include "base/base.h"

#define KL_PROGRESS_WINDOW_MAX 65536 /* offsets between floor and next: past that, only what is due is handed out */
#define KL_PROGRESS_RUNS_MAX 4096    /* stretches of single acknowledgements above floor that may begin */

#define KL_PROGRESS_REASON_BYTES 256 /* of what a consumer says when it gives a message back, with its end */
#define KL_PROGRESS_REASONS_MAX 256  /* messages of which that is kept, besides the one at floor */

struct kl_progress_slot;
struct kl_progress {
    uint64_t floor;                 /* every message below it is acknowledged */
    uint64_t next;                  /* the first that was never handed out */
    struct kl_progress_slot *slots; /* of floor .. next, a ring */
    size_t cap, head;
    int64_t first_due;  /* no lease ends before */
    uint32_t runs;      /* stretches of acknowledged slots */
    uint32_t reasons;   /* slots that have one */
    uint64_t forgotten; /* the caller's: messages below may have been handed out, and the record does not say it */
    bool stored;        /* the caller's: what it was decoded from, or began as, is on disk */
    bool damaged;       /* the caller's: it could not be decoded */
};
void kl_progress_init(struct kl_progress *p, uint64_t floor);
void kl_progress_deinit(struct kl_progress *p);

struct kl_lease {
    uint64_t offset;
    uint32_t deliveries; /* 1: for the first time */
};
/* Hands out up to max messages below `end`: due ones first, each in ascending order. now, until: nanoseconds. Returns
 * how many. */
size_t kl_progress_take(struct kl_progress *p, uint64_t consumer, uint64_t end, int64_t now, int64_t until,
    struct kl_lease *ret, size_t max);
/* Takes those that are due and were handed out so often already, for whom it is that gives them up. */
size_t kl_progress_take_given_up(struct kl_progress *p, uint64_t consumer, uint32_t deliveries, int64_t now,
    int64_t until, struct kl_lease *ret, size_t max);
bool kl_progress_has_given_up(const struct kl_progress *p, uint32_t deliveries, int64_t now);
/* Undoes the taking of one that was not shown to anybody, unless another consumer has got it since. */
void kl_progress_untake(struct kl_progress *p, uint64_t consumer, const struct kl_lease *lease);
/* When a consumer that found nothing should look again: a lease ends, or a message that was given back is due.
 * INT64_MAX: never. */
int64_t kl_progress_next_due(struct kl_progress *p);
/* Of the messages between floor and next. */
struct kl_progress_count {
    uint64_t open, in_flight; /* not acknowledged; those of them that somebody holds */
    uint32_t consumers;       /* who hold some */
};
struct kl_progress_count kl_progress_count(const struct kl_progress *p, int64_t now);
/* How often a message was handed out. */
uint32_t kl_progress_deliveries(const struct kl_progress *p, uint64_t offset);
/* Messages that one consumer holds. */
uint64_t kl_progress_held_by(const struct kl_progress *p, uint64_t consumer, int64_t now);

/* What an acknowledgement is checked against. consumer 0: whoever holds the message. KL_E_NOT_FOUND: the offset was
 * not handed out yet. KL_E_EXEC: another consumer holds it now. KL_E_TOO_LARGE: too many are acknowledged out of
 * order. KL_OK when it is acknowledged already. */
enum kl_rc kl_progress_check(
    struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t now, struct kl_err *err);
/* Reserves a message for the one commit that acknowledges it; nobody else gets it meanwhile. KL_E_EXEC: it is
 * acknowledged, or another commit has it. */
enum kl_rc kl_progress_claim(struct kl_progress *p, uint64_t offset, struct kl_err *err);
bool kl_progress_unclaim(struct kl_progress *p, uint64_t offset); /* false: it is acknowledged */
/* Acknowledges the messages up to and with `upto` that this consumer got last. What others hold or held stays: they may
 * have failed. Returns how many. */
size_t kl_progress_ack_upto(struct kl_progress *p, uint64_t consumer, uint64_t upto);
/* Acknowledges one that was handed out, perhaps before the record was read anew: those before it are due then.
 * False: it was acknowledged already. */
bool kl_progress_ack_one(struct kl_progress *p, uint64_t offset);
/* Lengthens the lease of a message that the consumer holds, or held when the record was read anew. False: it does not
 * hold it any more. */
bool kl_progress_renew(struct kl_progress *p, uint64_t consumer, uint64_t offset, int64_t until);
/* Moves the end of a lease. */
void kl_progress_extend(struct kl_progress *p, uint64_t offset, int64_t until);
/* Keeps why it is given back, until it is acknowledged or something else is said: for who looks after a group that is
 * stuck there, and for the dead letter. */
void kl_progress_blame(struct kl_progress *p, uint64_t offset, struct kl_slice reason);
const char *kl_progress_reason(const struct kl_progress *p, uint64_t offset); /* "": nobody has said */
/* Gives one back that was handed out; it is due at the given time. No effect on one that is acknowledged. */
void kl_progress_give_back(struct kl_progress *p, uint64_t offset, int64_t due);
/* The same, at once, if this consumer still holds it from its nth delivery. */
bool kl_progress_return(struct kl_progress *p, uint64_t consumer, uint64_t offset, uint32_t deliveries);
/* The same for everything that a consumer holds, at once. Returns how many messages. */
size_t kl_progress_release(struct kl_progress *p, uint64_t consumer);

/* Goes on from another offset, also an earlier one: every lease ends. */
void kl_progress_seek(struct kl_progress *p, uint64_t offset);
/* Messages below `first` are gone from the log. */
void kl_progress_trim(struct kl_progress *p, uint64_t first);

/* floor varint | n varint | n times: messages to the next stretch varint, its length varint
 * | n varint | n times: the same two of a stretch that was delivered in vain, how often varint
 * The second list is left out when it is empty. A delivery under way was not in vain yet. */
void kl_progress_encode(const struct kl_progress *p, struct kl_buf *out);
enum kl_rc kl_progress_decode(struct kl_progress *p, struct kl_slice record, struct kl_err *err);
/* Messages that are not due, for another server. Any number of times: offset varint | how many varint | consumer u64 |
 * deliveries varint | nanoseconds from `now` until they are due, varint. Returns when the last one is. */
int64_t kl_progress_encode_leases(const struct kl_progress *p, int64_t now, struct kl_buf *out);
/* Onto what kl_progress_decode has made. Leases that make no sense there are left out. */
void kl_progress_lay_leases(struct kl_progress *p, struct kl_slice leases, int64_t then);

#endif
