/* The structs of the lock manager that writers and requests embed. locks.h describes the design, and declares the
 * functions. */
#ifndef KL_STORAGE_WRITER_LOCKS_LOCKER_H
#define KL_STORAGE_WRITER_LOCKS_LOCKER_H

#include "base/base.h"
#include "storage/writer/locks/delay_budget.h"

#define KL__LOCK_STRIPES 4096 /* number of groups into which partitions are hashed */

/* A lock in one mode. */
struct kl__lock {
    uint64_t id;            /* keyed hash of the store key */
    uint16_t stripe, shard; /* locate the key's partition */
    uint8_t mode;           /* an enum kl_lock_mode */
    bool for_commit;        /* true if the lock is needed only for one commit on the writer thread */
    bool is_optional; /* true if the holder can commit after losing the lock, because validation detects conflicts */
};

/* The owner of locks: an open transaction, a request outside one, a connection's advisory locks, or a writer thread's
 * batch. To initialize it, zero it and set the fields up to `user`. */
struct kl__locker {
    struct kl__locks *locks;
    bool is_open;               /* true for an open transaction, whose earlier statements cannot run again */
    bool can_restart;           /* true for an open transaction that the server runs again if it loses a lock */
    bool is_limited;            /* true for the role `user`, and for a service account with FOR */
    int32_t connection;         /* the PostgreSQL connection, whose lockers all wait if one of them does; otherwise 0 */
    struct kl_slice name, user; /* the id of the transaction or request, and its account; borrowed, and may be empty */
    /* monotonic time at which the locker became idle, or 0 while a request is using it */
    _Atomic int64_t idle_since_ns;
    /* Number of locks that are held or awaited. A saved value can be passed to kl__locks_release_after. */
    size_t n_locks;
    uint64_t n_acquired;     /* increases whenever kl__lock_acquire succeeds for a lock that was not yet held */
    uint64_t n_uses;         /* increases when an attempt first needs a lock; see kl__locks_release_used */
    struct kl__lock blocked; /* the lock that caused the latest KL_E_LOCKED */
    /* Monotonic time that determines the priority; see locks.h. The owner sets it together with can_restart. Otherwise
     * it is when the current statement first waited, or 0. */
    int64_t priority_ns;
    /* Hash of the account and of the user as whom its current statement runs, or 0. The owner sets it. */
    _Atomic uint64_t account;
    /* True if `account` gets one turn in each round of a queue; see locks.h. The owner sets it. */
    bool takes_turns;
    /* True if another account has had to wait for this locker, directly or through others. Any thread may read it. */
    _Atomic bool delays_others;
    struct kl__delay_budget group_delays; /* for the waits for other groups; kl__locks_release resets it */
    /* The remaining fields are private to locks.c. */
    struct kl__lock_request *newest;
    uint64_t attempt, first_attempt; /* the latest attempt to run the current statement, and the first one */
    struct kl__lock_request *_Atomic awaited;
    _Atomic size_t n_lost; /* number of lost locks that prevent the commit */
    /* No lock can be lost while batch->number equals batch_number, because that batch contains the locker's commit. */
    const struct kl__batch_locks *batch;
    uint64_t batch_number;
    int64_t contended_since_ns; /* when another locker first waited for this one, or 0 */
    int64_t stalled_since_ns;   /* when the current statement first waited, or 0 */
    int64_t awaited_since_ns;
    struct kl__locker *next_waiter, **waiter_link; /* links in the list of all lockers that wait */
    struct kl_loop *loop;
    struct kl_task *wake;
    uint64_t search; /* number of the latest deadlock search that visited this locker */
    struct kl__lock_interest *interests;
    size_t n_interests, cap_interests;
};

/* The locks of a writer thread's pending batch. To initialize it, zero it and set locker.locks. */
struct kl__batch_locks {
    struct kl__locker locker;
    _Atomic uint64_t number;                  /* increases whenever a batch ends */
    uint64_t unlocked[KL__LOCK_STRIPES / 64]; /* bitmap of the stripes that the batch writes without locks */
};

#endif
