/* Who holds which advisory lock. A server has one table; in a cluster the leader's counts.
 *
 * A connection never says "lock" or "unlock". It sends a claim: all that it holds, and the one lock that it wants. So a
 * claim may be repeated, or its answer lost, without harm, and a new leader learns everything from the next claims.
 * Whoever has to wait claims again; no thread waits, and waiters are served in the order of their first claims.
 *
 * In a cluster locks are leased. A connection ends when none of its claims of the last KL_ADVISORY_LEASE_MS was taken.
 * The table keeps its locks for longer than that, and a new leader grants nothing until every earlier lease is over. */
#ifndef KL_PG_ADVISORY_H
#define KL_PG_ADVISORY_H

#include "base/base.h"

#define KL_ADVISORY_LOCKS_MAX 1000 /* of a connection */
#define KL_ADVISORY_LEASE_MS 5000
#define KL_ADVISORY_KEPT_MS 7000 /* the lease, and the time for which a leader may be wrong about leading */

/* Bytes alone: locks are compared and sent as they are. */
struct kl_advisory_lock {
    uint8_t n_keys; /* one bigint and two integers never name the same lock */
    uint8_t key[8];
    uint8_t shared;
};
enum kl_advisory_wish { KL_ADVISORY_NOTHING, KL_ADVISORY_TRY, KL_ADVISORY_WAIT };
struct kl_advisory_claim {
    struct kl_slice scope;   /* locks of different scopes never meet */
    uint64_t holder, number; /* number: rises with each claim of the holder */
    struct kl_slice held;    /* of struct kl_advisory_lock, in any order */
    enum kl_advisory_wish wish;
    struct kl_advisory_lock wanted;
};
void kl_advisory_claim_encode(const struct kl_advisory_claim *c, struct kl_buf *out);
bool kl_advisory_claim_decode(struct kl_slice bytes, struct kl_advisory_claim *ret); /* borrows; false: damaged */

/* Sent between servers: add at the end. */
enum kl_advisory_answer {
    KL_ADVISORY_UNHEARD, /* the claim was not taken; all others say that it was */
    KL_ADVISORY_LOST,    /* what it holds is not its own any more */
    KL_ADVISORY_GRANTED,
    KL_ADVISORY_BUSY,
    KL_ADVISORY_DEADLOCK,
    KL_ADVISORY_EARLY, /* holders of the leader before may still come */
};
struct kl_advisory; /* any thread */
struct kl_advisory *kl_advisory_new(void);
void kl_advisory_free(struct kl_advisory *t); /* accepts NULL */
/* led_since_ms: since when this server leads its cluster, on the clock of now_ms; 0: there is no cluster. */
enum kl_advisory_answer kl_advisory_decide(
    struct kl_advisory *t, const struct kl_advisory_claim *c, int64_t now_ms, int64_t led_since_ms);

#endif
