/* The table of connections that have advisory locks in the lock manager (storage/writer/locks/locks.h). Each server has
 * one table; in a cluster, only the leader's table is authoritative.
 *
 * A connection does not send separate lock and unlock requests. It sends a claim, which lists every lock that it holds
 * and at most one lock that it wants. Claims are idempotent, so a repeated claim or a lost response is harmless, and a
 * new leader rebuilds its table from the next claims. No thread blocks: a waiting connection repeats its claim, and
 * waiters are served in the order of their first claims.
 *
 * In a cluster, locks are leased. A connection is closed if none of its claims from the last KL_ADVISORY_LEASE_MS was
 * applied. The table retains its locks for longer than that, and a new leader grants no locks until all earlier leases
 * have expired. */
#ifndef KL_PGWIRE_ADVISORY_H
#define KL_PGWIRE_ADVISORY_H

#include "base/base.h"

#define KL_ADVISORY_LOCKS_MAX 1000 /* maximum number of locks that one connection can hold */
#define KL_ADVISORY_LEASE_MS 5000
/* How long the table retains the locks of a connection that has stopped reporting them: the lease, plus the time for
 * which a deposed leader may still believe that it is the leader. */
#define KL_ADVISORY_RETAIN_MS 7000

/* Identifies a lock and its mode. All members are bytes, so the struct can be compared with memcmp and sent between
 * nodes unchanged. */
struct kl_advisory_lock {
    uint8_t n_keys; /* 1 for a bigint key, 2 for two integer keys; the two key spaces are separate */
    uint8_t key[8];
    uint8_t shared;
};
/* The operation that a claim (a connection's lock request) asks for: none (it only reports held locks), acquire without
 * waiting, or acquire and wait. */
enum kl_advisory_action { KL_ADVISORY_NOTHING, KL_ADVISORY_TRY, KL_ADVISORY_WAIT };
struct kl_advisory_claim {
    struct kl_slice scope; /* locks in different scopes never conflict */
    uint64_t holder;       /* the connection's id in the low 32 bits, and random high bits, because ids are reused */
    uint64_t sequence;     /* increases with each claim of the connection */
    struct kl_slice held;  /* all locks that the connection holds, as an unordered array of struct kl_advisory_lock */
    enum kl_advisory_action action;
    struct kl_advisory_lock wanted;
};
/* Appends the serialized claim (a connection's held locks and the lock that it wants) to `out`, for sending to the
 * leader. */
void kl_advisory_claim_encode(const struct kl_advisory_claim *c, struct kl_buf *out);
/* Parses a serialized claim. The result borrows from `bytes`. Returns false if the input is malformed. */
bool kl_advisory_claim_decode(struct kl_slice bytes, struct kl_advisory_claim *ret);

/* The result of a claim. The values are sent between nodes, so add new ones at the end. */
enum kl_advisory_result {
    KL_ADVISORY_NOT_APPLIED, /* the lock table did not process the claim; with any other result, it did */
    KL_ADVISORY_LOST,        /* the claim lists a lock that the connection no longer holds */
    KL_ADVISORY_GRANTED,
    KL_ADVISORY_BUSY,
    KL_ADVISORY_DEADLOCK,
    KL_ADVISORY_RECOVERING, /* a new leader is still waiting for existing holders to report their locks */
};
struct kl_advisory; /* The lock table. All of its functions are thread-safe. */
struct kl__locks;
/* Creates an empty table. The caller frees it with kl_advisory_free, before it frees `locks`. */
struct kl_advisory *kl_advisory_new(struct kl__locks *locks);
void kl_advisory_free(struct kl_advisory *t); /* Frees the table and all locks in it. Accepts NULL. */
/* Applies a claim (a connection's held locks and the lock that it wants) to the table and returns the result, without
 * waiting for the lock. `led_since_ms` is the time at which this node became the leader, on the same clock as `now_ms`,
 * or 0 if there is no cluster. */
enum kl_advisory_result kl_advisory_apply(
    struct kl_advisory *t, const struct kl_advisory_claim *c, int64_t now_ms, int64_t led_since_ms);

#endif
