/* The lock manager; see locks.h.
 *
 * Each lock that is in use has a queue of requests in the order of service, some granted and some waiting. Each mode of
 * a held lock is a separate request, so that a savepoint can release it alone. One mutex protects all queues.
 *
 * Writer threads avoid that mutex with two counters for each stripe of partitions. A batch announces that it writes a
 * stripe without locks and then reads the number of interested lockers. A locker registers its interest and then reads
 * the number of such batches. At least one of them sees the other, as in Dekker's algorithm. If the batch
 * sees the locker, it takes locks. If the locker sees the batch, it waits for its commit and then validates its rows.
 *
 * txn/README.md explains how locks and validation together provide isolation. */
#include "storage/writer/locks/mirror.h"

#include <stdlib.h>
#include <xxhash.h>

/* After waiting this long, a request may pass earlier requests that are waiting too (may_overtake), and a statement
 * outside a transaction loses the locks that it already has (has_waited_long). */
#define YIELD_MS 1000
#define SEARCH_DEPTH_MAX 100   /* maximum length of a cycle that deadlock detection finds */
#define RELEASE_STEP 256       /* number of locks that are released without unlocking the mutex */
#define KEPT_SLOTS 4096        /* an empty map with more slots than this is freed */
#define RECOVERY_ID UINT64_MAX /* the lock of kl__advisory_check_recovery */

#define BIT(mode) (1u << KL_LOCK_##mode)
#define ALL_MODES (~0u)
#define ANY_UPDATE (BIT(UPDATE) | BIT(WRITE_KEY))
#define ANY_NO_KEY_UPDATE (BIT(NO_KEY_UPDATE) | BIT(WRITE_ROW))
#define ABOVE_SHARE (BIT(SHARE_ROW_EXCLUSIVE) | BIT(EXCLUSIVE))
/* The modes that conflict with each mode; see "Explicit Locking" in the PostgreSQL manual. */
static const uint16_t conflicting_modes[] = {
    [KL_LOCK_KEY_SHARE] = ANY_UPDATE,
    [KL_LOCK_SHARE] = ANY_UPDATE | ANY_NO_KEY_UPDATE,
    [KL_LOCK_NO_KEY_UPDATE] = ANY_UPDATE | ANY_NO_KEY_UPDATE | BIT(SHARE),
    [KL_LOCK_UPDATE] = ANY_UPDATE | ANY_NO_KEY_UPDATE | BIT(SHARE) | BIT(KEY_SHARE),
    [KL_LOCK_WRITE_ROW] = ANY_UPDATE | ANY_NO_KEY_UPDATE | BIT(SHARE) | BIT(DUPLICATE),
    [KL_LOCK_WRITE_KEY] = ANY_UPDATE | ANY_NO_KEY_UPDATE | BIT(SHARE) | BIT(KEY_SHARE) | BIT(DUPLICATE),
    [KL_LOCK_DUPLICATE] = BIT(WRITE_ROW) | BIT(WRITE_KEY),
    [KL_LOCK_ROW_SHARE] = BIT(EXCLUSIVE),
    [KL_LOCK_ROW_EXCLUSIVE] = ABOVE_SHARE | BIT(TABLE_SHARE),
    [KL_LOCK_SHARE_UPDATE_EXCLUSIVE] = ABOVE_SHARE | BIT(TABLE_SHARE) | BIT(SHARE_UPDATE_EXCLUSIVE),
    [KL_LOCK_TABLE_SHARE] = ABOVE_SHARE | BIT(SHARE_UPDATE_EXCLUSIVE) | BIT(ROW_EXCLUSIVE),
    [KL_LOCK_SHARE_ROW_EXCLUSIVE] = ABOVE_SHARE | BIT(TABLE_SHARE) | BIT(SHARE_UPDATE_EXCLUSIVE) | BIT(ROW_EXCLUSIVE),
    [KL_LOCK_EXCLUSIVE] =
        ABOVE_SHARE | BIT(TABLE_SHARE) | BIT(SHARE_UPDATE_EXCLUSIVE) | BIT(ROW_EXCLUSIVE) | BIT(ROW_SHARE),
    [KL_LOCK_ADVISORY_SHARE] = BIT(ADVISORY_EXCLUSIVE),
    [KL_LOCK_ADVISORY_EXCLUSIVE] = BIT(ADVISORY_EXCLUSIVE) | BIT(ADVISORY_SHARE),
};

struct kl__lock_request {
    struct kl__lock_request *next;  /* next in the lock's queue */
    struct kl__lock_request *older; /* the owner's previous request */
    struct kl__locker *owner;
    struct kl__lock lock;
    uint64_t attempt;           /* the owner's latest attempt that needed the lock */
    uint64_t use;               /* the owner's n_uses when that attempt first needed it */
    int64_t contended_since_ns; /* when a shared advisory lock first blocked another locker, or 0 */
    uint64_t round;             /* the round of its turn, or 0 if it has not waited; ascending among the waiters */
    enum { WAITING, GRANTED, LOST } state;
    bool was_rejected;    /* true if the request is LOST because it had to leave a full queue */
    bool overtakes;       /* true if the request waits only for holders */
    bool was_awaited;     /* true if the request was added by kl__lock_enqueue */
    bool prevents_commit; /* true if the request counts in its owner's n_lost */
};

/* A write for all users has tens of thousands of interests, so a locker's array of them is also a chained hash table
 * with one bucket for each element of its capacity. A link is an index plus 1, or 0 at the end of a chain. */
struct kl__lock_interest {
    uint16_t stripe, shard;
    bool is_unsettled;  /* true if a batch without locks was pending when the interest was registered */
    bool any_unsettled; /* in the last element: true if any interest is unsettled */
    uint32_t bucket, next;
};

struct kl__locks {
    uint64_t seed;
    int64_t idle_ms;
    _Atomic int64_t recovered_ms;    /* monotonic time from which RECOVERY_ID is granted */
    pthread_mutex_t mutex;           /* protects the next four fields, all requests, and the lockers' wait state */
    struct kl_map queues;            /* maps a lock ID to its first struct kl__lock_request */
    struct kl_map waiters;           /* maps a connection's ID to its waiting struct kl__locker */
    struct kl__locker *first_waiter; /* head of the list of all lockers that wait */
    uint64_t n_searches;
    struct {
        _Atomic uint32_t lockers, unlocked_batches;
    } stripes[KL__LOCK_STRIPES];
};

struct kl__locks *kl__locks_new(int64_t idle_ms) {
    struct kl__locks *l = kl_xcalloc(1, sizeof(*l));
    kl_random_bytes(&l->seed, sizeof(l->seed));
    l->idle_ms = idle_ms;
    pthread_mutex_init(&l->mutex, NULL);
    return l;
}

void kl__locks_free(struct kl__locks *l) {
    if (l != NULL) {
        KL_ASSERT(l->queues.count == 0);
        kl_map_deinit(&l->queues);
        kl_map_deinit(&l->waiters);
        pthread_mutex_destroy(&l->mutex);
        free(l);
    }
}

uint16_t kl__lock_stripe(const struct kl_scope *scope, uint32_t table) {
    return (uint16_t)(XXH3_64bits_withSeed(scope->user.ptr, scope->user.len, table) % KL__LOCK_STRIPES);
}

struct kl__lock kl__lock_of(const struct kl__locks *l, const struct kl_scope *scope, uint32_t table, enum kl_cf cf,
    struct kl_slice key, enum kl_lock_mode mode) {
    return (struct kl__lock){.id = XXH3_64bits_withSeed(key.ptr, key.len, l->seed + cf),
        .stripe = kl__lock_stripe(scope, table),
        .shard = scope->shard,
        .mode = mode};
}

uint16_t kl__table_lock_stripe(uint32_t table) { return table % KL__LOCK_STRIPES; }

struct kl__lock kl__table_lock(
    const struct kl__locks *l, uint32_t table, struct kl_slice user, enum kl_lock_mode mode) {
    return (struct kl__lock){
        .id = XXH3_64bits_withSeed(user.ptr, user.len, XXH3_64bits_withSeed(&table, sizeof(table), l->seed)),
        .stripe = kl__table_lock_stripe(table),
        .shard = KL__LOCK_EVERY_SHARD,
        .mode = mode,
        .is_optional = true};
}

struct kl__lock kl__advisory_lock(
    const struct kl__locks *l, struct kl_slice scope, struct kl_slice key, enum kl_lock_mode mode) {
    uint64_t seed = XXH3_64bits_withSeed(scope.ptr, scope.len, l->seed);
    return (struct kl__lock){.id = XXH3_64bits_withSeed(key.ptr, key.len, seed), .mode = mode};
}

enum kl_rc kl__advisory_check_recovery(struct kl__locker *me, int64_t led_since_ms) {
    if (kl_clock_mono_ms() >= led_since_ms + KL__ADVISORY_RECOVERY_MS) {
        return KL_OK;
    }
    me->locks->recovered_ms = led_since_ms + KL__ADVISORY_RECOVERY_MS;
    me->blocked = (struct kl__lock){.id = RECOVERY_ID, .mode = KL_LOCK_ADVISORY_SHARE};
    return KL_E_LOCKED;
}

static bool is_advisory(const struct kl__lock *lock) { return lock->mode >= KL_LOCK_ADVISORY_SHARE; }

static bool is_row_lock(const struct kl__lock *lock) { return lock->mode < KL_LOCK_ROW_SHARE; }

/* A set of modes has one bit for each. */
static unsigned mode_bit(enum kl_lock_mode mode) { return 1u << mode; }

static bool has_mode(unsigned modes, enum kl_lock_mode mode) { return (modes & mode_bit(mode)) != 0; }

static bool modes_conflict(enum kl_lock_mode a, enum kl_lock_mode b) { return has_mode(conflicting_modes[a], b); }

/* ---- queues; the mutex must be held ---- */

static struct kl_slice id_of(const struct kl__lock *lock) { return kl_slice(&lock->id, sizeof(lock->id)); }

static struct kl__lock_request *queue_of(const struct kl__locks *l, const struct kl__lock *lock) {
    return kl_map_get(&l->queues, id_of(lock));
}

static struct kl_slice connection_of(const struct kl__locker *me) {
    return kl_slice(&me->connection, sizeof(me->connection));
}

/* Adds `me` to the list of waiters, or removes it. */
static void list_waiter(struct kl__locker *me, bool is_waiting) {
    if (me->waiter_link != NULL) {
        *me->waiter_link = me->next_waiter;
        if (me->next_waiter != NULL) {
            me->next_waiter->waiter_link = me->waiter_link;
        }
        me->waiter_link = NULL;
    }
    if (is_waiting) {
        me->waiter_link = &me->locks->first_waiter;
        me->next_waiter = me->locks->first_waiter;
        if (me->next_waiter != NULL) {
            me->next_waiter->waiter_link = &me->next_waiter;
        }
        me->locks->first_waiter = me;
    }
}

/* Sets the request for which `me` waits, or NULL. */
static void set_awaited(struct kl__locker *me, struct kl__lock_request *r) {
    struct kl_map *waiters = &me->locks->waiters;
    if (me->connection != 0 && r != NULL) {
        kl_map_put(waiters, connection_of(me), me);
    } else if (me->connection != 0 && kl_map_get(waiters, connection_of(me)) == me) {
        kl_map_del(waiters, connection_of(me));
    }
    list_waiter(me, r != NULL);
    me->awaited = r;
}

/* Returns true if the owner's transaction will not need the lock after the current statement. The caller must be using
 * the owner, or the owner must be waiting. */
static bool is_leftover(const struct kl__lock_request *q) {
    bool is_earlier = q->attempt >= q->owner->first_attempt && q->attempt < q->owner->attempt;
    return q->lock.mode == KL_LOCK_DUPLICATE || (is_earlier && is_row_lock(&q->lock));
}

static bool has_lasted(int64_t since_ns, int64_t ms) {
    return since_ns != 0 && kl_clock_mono_ns() - since_ns > ms * 1000000;
}

static bool is_restartable(const struct kl__locker *me) { return !me->is_open || me->can_restart; }

/* Compares the ages of two lockers that are waiting. The order is total. */
static bool is_younger(const struct kl__locker *a, const struct kl__locker *b) {
    KL_ASSERT(a->priority_ns != 0 && b->priority_ns != 0);
    return a->priority_ns != b->priority_ns ? a->priority_ns > b->priority_ns : (uintptr_t)a > (uintptr_t)b;
}

/* Returns true if the current wait has lasted for YIELD_MS, and for half of the statement's age. With a fixed limit,
 * slow statements could take each other's locks forever. */
static bool has_waited_long(const struct kl__locker *me) {
    int64_t earlier_ms = (me->awaited_since_ns - me->priority_ns) / 1000000;
    return has_lasted(me->awaited_since_ns, KL_MAX(earlier_ms, (int64_t)YIELD_MS));
}

/* Returns true if a locker has been idle for long enough to lose its locks. */
static bool is_idle(const struct kl__locker *holder) {
    if (holder->locks->idle_ms != 0) {
        return has_lasted(holder->idle_since_ns, holder->locks->idle_ms);
    }
    return holder->is_limited && has_lasted(holder->idle_since_ns, KL__LOCK_CONTENDED_MS);
}

/* Returns true if `waiter` need not wait for request q any longer. */
static bool has_lapsed(const struct kl__lock_request *q, const struct kl__locker *waiter) {
    const struct kl__locker *other = q->owner;

    /* The owner's commit is in a pending batch, and can no longer be prevented (kl__batch_pin_locks). */
    if (other->batch != NULL && other->batch->number == other->batch_number) {
        return false;
    }
    if (is_idle(other)) {
        return true;
    }

    /* A statement outside a transaction runs again after its own wait, so it need not keep others waiting meanwhile. */
    if (!other->is_open && other->awaited != NULL && q->state == GRANTED && has_waited_long(other)) {
        return true;
    }
    if (!other->is_limited) {
        return false;
    }

    /* Users get an exclusive lock in turn, but overlapping holders of a shared lock could keep it forever. */
    bool is_shared = !modes_conflict(q->lock.mode, q->lock.mode);
    bool has_total_limit = !waiter->is_limited || !waiter->is_open || is_shared;
    return has_lasted(other->contended_since_ns, KL__LOCK_CONTENDED_MS) ||
           has_lasted(q->contended_since_ns, KL__LOCK_CONTENDED_MS) ||
           (has_total_limit && has_lasted(waiter->stalled_since_ns, KL__LOCK_CONTENDED_MS));
}

/* Returns true for a request of `me`. A connection and its transaction count as one owner of advisory locks. */
static bool is_own(const struct kl__lock_request *q, const struct kl__locker *me) {
    return q->owner == me || (is_advisory(&q->lock) && me->connection != 0 && q->owner->connection == me->connection);
}

/* Returns true if request q and a request of `me` for `lock` cannot both be granted. */
static bool conflicts(const struct kl__lock_request *q, const struct kl__locker *me, const struct kl__lock *lock) {
    if (is_own(q, me) || q->state == LOST) {
        return false;
    }
    if (q->lock.for_commit && lock->for_commit) {
        return false; /* the writer thread orders these writes */
    }
    return modes_conflict(q->lock.mode, lock->mode);
}

/* Returns true if request q conflicts with a request of `me` for `lock`, and has not lapsed. */
static bool is_obstacle(const struct kl__lock_request *q, const struct kl__locker *me, const struct kl__lock *lock) {
    return conflicts(q, me, lock) && !has_lapsed(q, me);
}

static bool is_granted_to(const struct kl__lock_request *q, const struct kl__locker *me, const struct kl__lock *lock) {
    return q->owner == me && q->state == GRANTED && (lock->for_commit || !q->lock.for_commit);
}

/* Returns the request through which `me` holds the lock in the same mode, or NULL. */
static struct kl__lock_request *find_held(
    struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        /* The loss of an optional lock goes unnoticed, so it cannot replace a required one. */
        bool is_as_reliable = lock->is_optional || !q->lock.is_optional;
        if (is_granted_to(q, me, lock) && q->lock.mode == lock->mode && is_as_reliable) {
            return q;
        }
    }
    return NULL;
}

/* Returns true if the modes in which `me` holds the lock already exclude every write that this mode would. */
static bool is_covered(const struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    unsigned excluded = BIT(DUPLICATE);
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (is_granted_to(q, me, lock)) {
            excluded |= conflicting_modes[q->lock.mode];
        }
    }
    return (conflicting_modes[lock->mode] & ~excluded) == 0;
}

/* Returns the modes of the earlier waiters that `me` need not wait for. A holder that needs a stronger mode goes first,
 * because they may be waiting for it. A restartable one passes only those that are, or else any newcomer could pass the
 * oldest statement by checking a foreign key first. */
static unsigned passed_modes(const struct kl__lock_request *queue, const struct kl__locker *me) {
    if (me->awaited != NULL && me->awaited->overtakes) {
        return ALL_MODES;
    }

    unsigned modes = 0;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (!is_own(q, me) || q->state != GRANTED) {
            continue;
        }
        if (!is_restartable(me) || !is_row_lock(&q->lock)) {
            return ALL_MODES;
        }
        modes |= conflicting_modes[q->lock.mode];
    }
    return modes;
}

/* Returns true if the lock cannot be granted to `me` now, because of a holder or an earlier waiter. */
static bool must_wait(const struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    if (lock->id == RECOVERY_ID) {
        return kl_clock_mono_ms() < me->locks->recovered_ms;
    }

    /* A holder counts wherever it is in the queue, but a waiter only if it is ahead of `me`. */
    bool is_ahead = true;
    unsigned modes_ahead = 0;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q == me->awaited) {
            is_ahead = false;
        }
        if (!is_obstacle(q, me, lock)) {
            continue;
        }
        if (q->state == GRANTED) {
            return true;
        }
        if (is_ahead) {
            modes_ahead |= mode_bit(q->lock.mode);
        }
    }

    if (modes_ahead == 0) {
        return false;
    }
    return (modes_ahead & ~passed_modes(queue, me)) != 0;
}

/* Returns true if a holder keeps the waiting request r from being granted. */
static bool waits_for_holder(const struct kl__lock_request *queue, const struct kl__lock_request *r) {
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == GRANTED && is_obstacle(q, r->owner, &r->lock)) {
            return true;
        }
    }
    return false;
}

/* Starts the time after which the untrusted holders that block `me` lose their locks (has_lapsed). */
static void note_contention(struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state != GRANTED || !conflicts(q, me, lock)) {
            continue;
        }
        if (q->lock.mode == KL_LOCK_ADVISORY_SHARE && q->owner->is_limited && q->contended_since_ns == 0) {
            q->contended_since_ns = kl_clock_mono_ns();
        }
        if (q->owner->contended_since_ns == 0) {
            q->owner->contended_since_ns = kl_clock_mono_ns();
        }
    }
}

/* Sets delays_others for the holders and the earlier waiters that keep the waiter `me` from its lock. Each waiter does
 * this whenever it polls, which passes the flag along a chain of waits within one account. */
static void mark_obstacles(const struct kl__lock_request *queue, const struct kl__locker *me) {
    bool is_ahead = true;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q == me->awaited) {
            is_ahead = false;
        }
        bool precedes = is_ahead || q->state == GRANTED;
        bool affects_others = q->owner->account != me->account || me->delays_others;
        if (precedes && affects_others && conflicts(q, me, &me->awaited->lock)) {
            q->owner->delays_others = true;
        }
    }
}

/* Returns contended_since_ns for a new holder, so that overlapping holders cannot starve pg_try_advisory_lock(). */
static int64_t inherited_contention(const struct kl__lock_request *q, const struct kl__lock *lock) {
    for (; lock->mode == KL_LOCK_ADVISORY_SHARE && q != NULL; q = q->next) {
        if (q->state == GRANTED && q->contended_since_ns != 0) {
            return q->contended_since_ns;
        }
    }
    return 0;
}

/* Takes a lock away from its holder, which then cannot commit if it relies on the lock. */
static void revoke_lock(struct kl__lock_request *q) {
    q->state = LOST;
    q->prevents_commit = !q->lock.for_commit && !q->lock.is_optional; /* a commit acquires its own locks again */
    q->owner->n_lost += q->prevents_commit;
}

/* Takes the lock away from the conflicting holders. Called when must_wait has found that all of them have lapsed. */
static void revoke_lapsed(struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == GRANTED && conflicts(q, me, lock)) {
            revoke_lock(q);
        }
    }
}

/* Returns a new waiting request of `me`, which the caller must add to the lock's queue. */
static struct kl__lock_request *new_request(struct kl__locker *me, const struct kl__lock *lock) {
    struct kl__lock_request *r = kl_xmalloc(sizeof(*r));
    *r = (struct kl__lock_request){
        .older = me->newest, .owner = me, .lock = *lock, .attempt = me->attempt, .use = ++me->n_uses, .state = WAITING};
    me->newest = r;
    me->n_locks++;
    return r;
}

/* Appends a waiting request of `me` to the lock's queue. */
static struct kl__lock_request *add_request(
    struct kl__lock_request *queue, struct kl__locker *me, const struct kl__lock *lock) {
    struct kl__lock_request *r = new_request(me, lock);
    if (queue == NULL) {
        kl_map_put(&me->locks->queues, id_of(lock), r);
        return r;
    }
    while (queue->next != NULL) {
        queue = queue->next;
    }
    return queue->next = r;
}

/* Ends the wait of a locker, and wakes it. */
static void end_wait(struct kl__locker *owner) {
    set_awaited(owner, NULL);

    /* Clearing `wake` lets kl__lock_withdraw_wake know that the task has been posted. */
    if (owner->wake != NULL) {
        kl_loop_post(owner->loop, owner->wake);
        owner->wake = NULL;
    }
}

/* Grants the waiting request r and wakes its owner, if possible. Returns whether it was granted. */
static bool try_grant(struct kl__lock_request *queue, struct kl__lock_request *r) {
    struct kl__locker *owner = r->owner;
    KL_ASSERT(r->state == WAITING && owner->awaited == r);
    if (must_wait(queue, owner, &r->lock)) {
        return false;
    }

    revoke_lapsed(queue, owner, &r->lock);
    r->state = GRANTED;
    end_wait(owner);
    return true;
}

static void grant_waiters(struct kl__lock_request *queue) {
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == WAITING) {
            try_grant(queue, q);
        }
    }
}

/* Frees the request that `link` points to in its owner's list, and grants the lock to the waiters that can have it. */
static void remove_request(struct kl__lock_request **link) {
    struct kl__locker *me = (*link)->owner;
    struct kl__locks *l = me->locks;
    struct kl__lock_request *r = *link, *queue = queue_of(l, &r->lock), **at = &queue;
    KL_ASSERT((r->state == WAITING) == (me->awaited == r));
    KL_ASSERT(me->n_locks > 0 && me->n_lost >= r->prevents_commit);
    while (*at != r) {
        at = &(*at)->next;
    }
    *at = r->next;

    /* The map points to the first request, so it changes only if that one was removed. */
    if (queue == NULL) {
        kl_map_del(&l->queues, id_of(&r->lock));
    } else if (at == &queue) {
        kl_map_put(&l->queues, id_of(&r->lock), queue);
    }

    if (me->awaited == r) {
        set_awaited(me, NULL);
    }
    *link = r->older;
    me->n_locks--;
    me->n_lost -= r->prevents_commit;
    free(r);
    grant_waiters(queue);
}

/* ---- turns; the mutex must be held ---- */

static bool is_waiter_of(const struct kl__lock_request *q, uint64_t account) {
    return q->state == WAITING && q->owner->account == account;
}

/* Returns the first round of a queue that has not begun. */
static uint64_t open_round(const struct kl__lock_request *queue) {
    const struct kl__lock_request *first_waiter = NULL;
    uint64_t begun = 0;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == GRANTED) {
            begun = KL_MAX(begun, q->round);
        } else if (q->state == WAITING && first_waiter == NULL) {
            first_waiter = q;
        }
    }

    if (first_waiter == NULL) {
        return begun + 1;
    }

    /* Only the first waiter's round counts, because a request of any later round may have overtaken it. */
    if (begun >= first_waiter->round) {
        return first_waiter->round + 1;
    }
    return first_waiter->round;
}

/* Returns the round in which a new waiter adds a turn for its account. */
static uint64_t next_round(const struct kl__lock_request *queue, const struct kl__locker *me) {
    uint64_t round = open_round(queue);
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (is_waiter_of(q, me->account)) {
            round = KL_MAX(round, q->round + me->takes_turns);
        }
    }
    return round;
}

/* Returns the first of the waiters that `me` passes because of its age, or NULL. These are the last waiters of its
 * account, as far as they are restartable and younger. */
static const struct kl__lock_request *first_passed(const struct kl__lock_request *queue, const struct kl__locker *me) {
    if (!is_restartable(me) || !is_row_lock(&me->blocked)) {
        return NULL;
    }

    const struct kl__lock_request *first = NULL;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (!is_waiter_of(q, me->account)) {
            continue;
        }
        if (!is_restartable(q->owner) || !is_younger(q->owner, me)) {
            first = NULL;
        } else if (first == NULL) {
            first = q;
        }
    }
    return first;
}

/* Makes `me` wait for me->blocked. Its account gets one more turn, and the turns of other accounts do not move. */
static void join_queue(struct kl__locker *me) {
    struct kl__lock_request *queue = queue_of(me->locks, &me->blocked);
    const struct kl__lock_request *passed = first_passed(queue, me);
    uint64_t round = next_round(queue, me);
    struct kl__lock_request *r = new_request(me, &me->blocked);
    r->was_awaited = true;
    set_awaited(me, r);

    /* The new turn is the last of its round, and follows all others of the account. On the way there, `me` takes the
     * turn of the first waiter that it passes, and each of those takes the turn of the next. */
    struct kl__lock_request **link = &queue, *unplaced = r;
    for (; *link != NULL; link = &(*link)->next) {
        struct kl__lock_request *q = *link;
        if (q->state == WAITING && q->round > round) {
            break;
        }
        if (q == passed || (unplaced != r && is_waiter_of(q, me->account))) {
            unplaced->round = q->round;
            unplaced->next = q->next;
            *link = unplaced;
            unplaced = q;
        }
    }
    unplaced->round = round;
    unplaced->next = *link;
    *link = unplaced;
    kl_map_put(&me->locks->queues, id_of(&r->lock), queue);
}

static size_t max_waiters(const struct kl__lock *lock) {
    return is_row_lock(lock) ? KL__LOCK_WAITERS_MAX : KL__TABLE_LOCK_WAITERS_MAX;
}

/* Rejects the last untrusted waiter of a queue that has too many waiters. An account has one turn in each round, so
 * that waiter belongs to the account with the most. The queue must have an untrusted waiter. */
static void reject_excess_waiter(struct kl__lock_request *queue) {
    struct kl__lock_request *last = NULL;
    size_t n_waiters = 0;
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        n_waiters += q->state == WAITING;
        if (q->state == WAITING && q->owner->is_limited) {
            last = q;
        }
    }
    KL_ASSERT(last != NULL);
    if (n_waiters <= max_waiters(&last->lock)) {
        return;
    }

    /* Only the owner frees its requests. The waiters behind this one notice the change when they poll. */
    last->state = LOST;
    last->was_rejected = true;
    end_wait(last->owner);
}

/* ---- deadlock detection; the mutex must be held ----
 *
 * The lockers form a graph. A waiter has a hard edge to each holder of a conflicting mode, and a soft edge to each
 * conflicting waiter ahead of it. A cycle with a soft edge is broken by letting the later waiter overtake. Otherwise a
 * holder must lose its lock, or the new waiter must fail. */

/* A depth-first search for a cycle through one waiter. */
struct search {
    const struct kl__locker *target;
    bool follows_all_queues;            /* true if the order of waiters also counts for table and advisory locks */
    struct kl__lock_request *victim;    /* the request of the youngest locker in the cycle that can yield, or NULL */
    struct kl__lock_request *blocked;   /* the request that waits for `victim` */
    struct kl__lock_request *untrusted; /* a lock in the cycle that an untrusted account holds, or NULL */
};

/* Returns the modes of the waiters to which `from` has no soft edge. The queue of a table or advisory lock is reordered
 * only after YIELD_MS (may_overtake), so other searches follow only its holders. */
static unsigned modes_without_edge(
    const struct search *s, const struct kl__lock_request *queue, const struct kl__locker *from) {
    if (is_row_lock(&from->awaited->lock) || s->follows_all_queues) {
        return passed_modes(queue, from);
    }
    return ALL_MODES;
}

/* Returns the waiter that must continue before `owner` can, or NULL if `owner` is not blocked. A locker that is not
 * waiting itself is still blocked if another locker of its connection is. */
static struct kl__locker *waiter_for(struct kl__locker *owner) {
    if (owner->awaited != NULL) {
        return owner;
    }
    return kl_map_get(&owner->locks->waiters, connection_of(owner));
}

/* Returns true if the owner of q can give up that request without failing. */
static bool can_yield(const struct kl__lock_request *q) {
    if (q->owner->awaited == NULL) {
        return false; /* another locker of its connection is waiting, so it has no statement to run again */
    }
    return q->state == WAITING || is_restartable(q->owner) || is_leftover(q);
}

/* Records that the edge from the waiter `from` to request q is part of the cycle. */
static void note_cycle_edge(struct search *s, const struct kl__locker *from, struct kl__lock_request *q) {
    if (can_yield(q) && (s->victim == NULL || is_younger(q->owner, s->victim->owner))) {
        s->victim = q;
        s->blocked = from->awaited;
    }
    if (q->owner->is_limited && q->state == GRANTED) {
        s->untrusted = q;
    }
}

static bool leads_to(const struct kl__locker *from, struct search *s, unsigned depth);

/* Returns true if an edge to request q continues to s->target. */
static bool edge_leads_to(const struct kl__lock_request *q, struct search *s, unsigned depth) {
    struct kl__locker *next = waiter_for(q->owner);
    uint64_t this_search = q->owner->locks->n_searches;

    /* A locker that is not blocked ends the path, and a second visit would find nothing new. */
    if (next == NULL || next->search == this_search) {
        return false;
    }
    next->search = this_search;

    if (next == s->target) {
        return true;
    }
    return depth < SEARCH_DEPTH_MAX && leads_to(next, s, depth + 1);
}

/* Returns true if the waiter `from` waits for s->target, directly or through other lockers. */
static bool leads_to(const struct kl__locker *from, struct search *s, unsigned depth) {
    const struct kl__lock *lock = &from->awaited->lock;
    struct kl__lock_request *queue = queue_of(from->locks, lock);
    unsigned skipped_modes = modes_without_edge(s, queue, from);

    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        /* The remaining waiters are behind `from`, but holders can still follow. */
        if (q == from->awaited) {
            skipped_modes = ALL_MODES;
        }
        if (!conflicts(q, from, lock)) {
            continue;
        }

        /* Only the first waiter of each mode is followed, because following all would take quadratic time. If a cycle
         * includes only a later one, kl__lock_poll finds it once that one is the first. */
        if (q->state == WAITING) {
            if (has_mode(skipped_modes, q->lock.mode)) {
                continue;
            }
            skipped_modes |= mode_bit(q->lock.mode);
        }

        if (edge_leads_to(q, s, depth)) {
            note_cycle_edge(s, from, q);
            return true;
        }
    }
    return false;
}

/* Returns true if s->target is part of a cycle, and then sets the results in `s`. */
static bool find_cycle(struct search *s) {
    s->target->locks->n_searches++;
    return leads_to(s->target, s, 0);
}

/* Breaks the cycle that a search has found at the edge to its victim. */
static void make_victim_yield(const struct search *s) {
    struct kl__lock_request *q = s->victim;
    if (q->state == WAITING) {
        s->blocked->overtakes = true;
    } else {
        /* An open transaction must restart if one of its earlier statements has taken the lock. */
        q->state = LOST;
        q->prevents_commit = q->owner->is_open && !is_leftover(q);
        q->owner->n_lost += q->prevents_commit;
    }
    grant_waiters(queue_of(q->owner->locks, &q->lock));
}

/* Returns true if `me` takes an untrusted account's lock instead of failing in a deadlock. That lock would expire
 * anyway, and no locker in the cycle could continue until then. */
static bool prevails_over_untrusted(const struct kl__locker *me) {
    return !me->is_limited && !is_advisory(&me->blocked);
}

/* Breaks the cycles through the waiter `me`. In each, one locker yields its position in a queue, or a lock of work that
 * can run again. Returns false if a cycle has no such locker. */
static bool break_cycles(struct kl__locker *me) {
    /* Several cycles may pass through `me`, so the search is repeated until none is left or its lock is granted. */
    while (me->awaited != NULL) {
        struct search s = {.target = me};
        if (!find_cycle(&s)) {
            return true;
        }

        if (s.victim != NULL) {
            make_victim_yield(&s);
        } else if (s.untrusted != NULL && prevails_over_untrusted(me)) {
            revoke_lock(s.untrusted);
            grant_waiters(queue_of(me->locks, &s.untrusted->lock));
        } else {
            return false;
        }
    }
    return true;
}

static bool has_untrusted_holder(const struct kl__lock_request *queue) {
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == GRANTED && q->owner->is_limited) {
            return true;
        }
    }
    return false;
}

/* Returns true if a request that has waited for YIELD_MS, and that no holder blocks, need not wait for its turn.
 * Overlapping writers would starve a migration, so a table or advisory lock is passed only if the queue order causes a
 * cycle, or if the role `user` holds up the queue. */
static bool may_overtake(const struct kl__lock_request *queue, const struct kl__lock_request *r) {
    if (is_row_lock(&r->lock) || has_untrusted_holder(queue)) {
        return true;
    }
    return find_cycle(&(struct search){.target = r->owner, .follows_all_queues = true});
}

/* ---- acquiring and releasing ---- */

/* Acquires a lock for `me`, on behalf of `owner`, which may be the same locker. The mutex must be held. */
static enum kl_rc acquire(struct kl__locker *me, struct kl__locker *owner, const struct kl__lock *lock) {
    struct kl__lock_request *queue = queue_of(me->locks, lock);
    KL_ASSERT(owner->awaited == NULL);

    /* If an earlier attempt of this statement took the lock, it is needed again, and is no longer a leftover. */
    struct kl__lock_request *held = find_held(queue, owner, lock);
    if (held != NULL && held->attempt >= owner->first_attempt && held->attempt != owner->attempt) {
        held->attempt = owner->attempt;
        held->use = ++owner->n_uses;
    }
    if (held != NULL || (me != owner && find_held(queue, me, lock) != NULL)) {
        return KL_OK;
    }

    /* The owner joins the queue later (kl__lock_enqueue), so that a statement can be rolled back first. */
    if (must_wait(queue, owner, lock)) {
        if (is_advisory(lock)) { /* callers of pg_try_advisory_lock() never join the queue */
            note_contention(queue, owner, lock);
        }
        owner->blocked = *lock;
        return KL_E_LOCKED;
    }
    revoke_lapsed(queue, owner, lock);

    /* A lock that excludes no further writes does not count, so that it causes no further validation. */
    me->n_acquired += !is_covered(queue, me, lock);
    if (me->n_locks < KL__LOCKS_MAX || lock->mode > KL_LOCK_ROW_EXCLUSIVE) {
        struct kl__lock_request *r = add_request(queue, me, lock);
        r->contended_since_ns = inherited_contention(queue, lock);
        r->state = GRANTED;
    }
    return KL_OK;
}

static uint32_t *interest_bucket(const struct kl__locker *me, uint16_t stripe, uint16_t shard) {
    return &me->interests[((size_t)shard * KL__LOCK_STRIPES + stripe) % me->cap_interests].bucket;
}

static bool has_interest(const struct kl__locker *me, const struct kl__lock *lock) {
    uint32_t at = me->n_interests > 0 ? *interest_bucket(me, lock->stripe, lock->shard) : 0;
    while (at > 0 && (me->interests[at - 1].stripe != lock->stripe || me->interests[at - 1].shard != lock->shard)) {
        at = me->interests[at - 1].next;
    }
    return at > 0;
}

bool kl__locks_are_unsettled(const struct kl__locker *me) {
    return me->n_interests > 0 && me->interests[me->n_interests - 1].any_unsettled;
}

/* Appends an interest, and rebuilds the hash chains if the array has grown. */
static void add_interest(struct kl__locker *me, const struct kl__lock *lock, bool is_unsettled) {
    size_t n_linked = me->n_interests;
    if (me->n_interests == me->cap_interests) {
        KL_GROW(me->interests, me->cap_interests, me->n_interests + 1);
        for (size_t i = 0; i < me->cap_interests; i++) {
            me->interests[i].bucket = 0;
        }
        n_linked = 0;
    }

    struct kl__lock_interest *added = &me->interests[me->n_interests];
    added->stripe = lock->stripe;
    added->shard = lock->shard;
    added->is_unsettled = is_unsettled;
    added->any_unsettled = is_unsettled || kl__locks_are_unsettled(me);
    me->n_interests++;
    while (n_linked < me->n_interests) {
        struct kl__lock_interest *x = &me->interests[n_linked++];
        uint32_t *bucket = interest_bucket(me, x->stripe, x->shard);
        x->next = *bucket;
        *bucket = (uint32_t)n_linked;
    }
}

/* Makes the writer threads take locks in the lock's partition until `me` has released all of its own. They ignore
 * the queues of a stripe without interested lockers, so a lock alone would not stop them. */
static void register_interest(struct kl__locker *me, const struct kl__lock *lock) {
    bool blocks_writers = conflicting_modes[lock->mode] & (BIT(WRITE_KEY) | BIT(ROW_EXCLUSIVE));
    if (!blocks_writers || lock->for_commit || has_interest(me, lock)) {
        return;
    }

    /* The increment must precede the read; see kl__batch_needs_locks. Both are sequentially consistent. */
    me->locks->stripes[lock->stripe].lockers++;
    add_interest(me, lock, me->locks->stripes[lock->stripe].unlocked_batches > 0);
}

enum kl_rc kl__lock_acquire(struct kl__locker *me, struct kl__lock lock) {
    register_interest(me, &lock);
    pthread_mutex_lock(&me->locks->mutex);
    enum kl_rc rc = acquire(me, me, &lock);
    pthread_mutex_unlock(&me->locks->mutex);
    return rc;
}

bool kl__locks_next_unsettled(struct kl__locker *me, uint16_t *ret_shard) {
    if (!kl__locks_are_unsettled(me)) {
        return false;
    }
    bool found = false, remains = false;
    for (size_t i = 0; i < me->n_interests; i++) {
        struct kl__lock_interest *x = &me->interests[i];
        if (x->is_unsettled && (!found || x->shard == *ret_shard)) {
            x->is_unsettled = false;
            *ret_shard = x->shard;
            found = true;
        }
        remains |= x->is_unsettled;
    }
    me->interests[me->n_interests - 1].any_unsettled = remains;
    return found;
}

enum kl_rc kl__locks_check(const struct kl__locker *me, struct kl_err *err) {
    if (me->n_lost == 0) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_CONFLICT,
        "could not serialize access: a lock of this transaction expired and was granted to another one; retry the "
        "transaction");
}

void kl__locks_forget_lost(struct kl__locker *me) {
    if (me->n_lost == 0) {
        return;
    }
    pthread_mutex_lock(&me->locks->mutex);
    for (struct kl__lock_request *q = me->newest; q != NULL; q = q->older) {
        q->prevents_commit = false;
    }
    me->n_lost = 0;
    pthread_mutex_unlock(&me->locks->mutex);
}

void kl__locks_keep_all(struct kl__locker *me) { me->first_attempt = ++me->attempt; }

void kl__locks_end_statement(struct kl__locker *me) {
    /* Only the owner links and unlinks its requests, so it can walk them without the mutex. Those of the current
     * statement come first. */
    for (struct kl__lock_request **link = &me->newest; *link != NULL && (*link)->attempt >= me->first_attempt;) {
        if (*link == me->awaited || is_leftover(*link)) {
            pthread_mutex_lock(&me->locks->mutex);
            remove_request(link);
            pthread_mutex_unlock(&me->locks->mutex);
        } else {
            link = &(*link)->older;
        }
    }

    /* Other threads read these fields only while `me` is waiting. */
    me->first_attempt = ++me->attempt;
    me->stalled_since_ns = 0;
    if (!me->can_restart) {
        me->priority_ns = 0;
    }
}

size_t kl__locks_count_before(const struct kl__locker *me, struct kl__lock lock) {
    const struct kl__lock_request *q = me->newest;
    bool is_newest = q != NULL && q->lock.id == lock.id && q->lock.mode == lock.mode;
    return me->n_locks - (is_newest && q->attempt >= me->first_attempt);
}

bool kl__locks_block_writers(const struct kl__locker *me) {
    const struct kl__lock_request *q = me->newest;
    while (q != NULL && (q->lock.mode < KL_LOCK_TABLE_SHARE || q->lock.mode > KL_LOCK_EXCLUSIVE)) {
        q = q->older;
    }
    return q != NULL;
}

void kl__locks_release_used(struct kl__locker *me, uint64_t n) {
    KL_ASSERT(me->awaited == NULL);

    /* These are the newest requests, except for those that an earlier attempt has left. */
    struct kl__lock_request **link = &me->newest;
    while (me->n_uses > n && *link != NULL && (*link)->attempt >= me->first_attempt) {
        struct kl__lock_request *q = *link;
        if (q->attempt != me->attempt || q->use <= n) {
            link = &q->older;
            continue;
        }

        pthread_mutex_lock(&me->locks->mutex);
        if (q->was_awaited && is_row_lock(&q->lock) && q->attempt > me->first_attempt) {
            q->attempt--; /* otherwise each further attempt could have to wait for it again */
        } else {
            remove_request(link);
        }
        pthread_mutex_unlock(&me->locks->mutex);
        me->n_uses--;
    }
}

void kl__locks_retain(struct kl__locker *me, bool (*keeps)(void *ctx, const struct kl__lock *lock), void *ctx) {
    pthread_mutex_lock(&me->locks->mutex);
    for (struct kl__lock_request **link = &me->newest; *link != NULL;) {
        if (keeps(ctx, &(*link)->lock)) {
            link = &(*link)->older;
        } else {
            remove_request(link);
        }
    }
    pthread_mutex_unlock(&me->locks->mutex);
}

void kl__locks_release_after(struct kl__locker *me, size_t n) {
    struct kl__locks *l = me->locks;

    /* The mutex is released between steps, so that a transaction with many locks does not stall the writer threads. */
    while (me->n_locks > n) {
        pthread_mutex_lock(&l->mutex);
        for (size_t i = 0; i < RELEASE_STEP && me->n_locks > n; i++) {
            remove_request(&me->newest);
        }
        if (l->queues.count == 0 && l->queues.cap > KEPT_SLOTS) {
            kl_map_clear(&l->queues);
        }
        pthread_mutex_unlock(&l->mutex);
    }
    kl__locks_end_statement(me);
}

void kl__locks_release(struct kl__locker *me) {
    kl__locks_release_after(me, 0);
    KL_ASSERT(me->newest == NULL && me->awaited == NULL && me->n_lost == 0);
    me->contended_since_ns = 0;
    me->delays_others = false;
    me->group_delays = (struct kl__delay_budget){0};
    me->batch = NULL;

    /* The interests are withdrawn last, because writer threads must check the queues as long as a lock is held. */
    for (size_t i = 0; i < me->n_interests; i++) {
        uint32_t n_lockers = me->locks->stripes[me->interests[i].stripe].lockers--;
        KL_ASSERT(n_lockers > 0);
    }
    free(me->interests);
    me->interests = NULL;
    me->n_interests = me->cap_interests = 0;
}

/* ---- batches ---- */

bool kl__batch_needs_locks(struct kl__batch_locks *b, uint16_t stripe) {
    struct kl__locks *l = b->locker.locks;
    uint64_t *word = &b->unlocked[stripe / 64], bit = UINT64_C(1) << stripe % 64;
    if (l->stripes[stripe].lockers > 0) {
        return true;
    }

    /* The batch has already announced itself, so any locker that arrives from now on sees it. */
    if (*word & bit) {
        return false;
    }

    /* A locker may have registered since the first read, without seeing this batch. Therefore, read its counter again
     * after the announcement. */
    *word |= bit;
    l->stripes[stripe].unlocked_batches++;
    return l->stripes[stripe].lockers > 0;
}

enum kl_rc kl__batch_lock(struct kl__batch_locks *b, struct kl__locker *owner, struct kl__lock lock) {
    lock.for_commit = true;
    pthread_mutex_lock(&owner->locks->mutex);
    enum kl_rc rc = acquire(&b->locker, owner, &lock);
    pthread_mutex_unlock(&owner->locks->mutex);
    return rc;
}

enum kl_rc kl__batch_pin_locks(const struct kl__batch_locks *b, struct kl__locker *owner, struct kl_err *err) {
    if (owner->n_locks == 0) {
        return KL_OK;
    }

    /* Locks are revoked under the mutex, so none can be lost between the check and the pin. */
    pthread_mutex_lock(&owner->locks->mutex);
    enum kl_rc rc = kl__locks_check(owner, err);
    if (rc == KL_OK) {
        owner->batch = b;
        owner->batch_number = b->number;
    }
    pthread_mutex_unlock(&owner->locks->mutex);
    return rc;
}

void kl__batch_unlock(struct kl__batch_locks *b) {
    b->number++; /* unpins the locks of all transactions in the batch */
    kl__locks_release(&b->locker);

    /* A locker that no longer sees the batch here does not wait for it, so its commit must be visible or have failed by
     * now. */
    for (size_t i = 0; i < KL_LEN(b->unlocked); i++) {
        for (; b->unlocked[i] != 0; b->unlocked[i] &= b->unlocked[i] - 1) {
            b->locker.locks->stripes[i * 64 + (size_t)__builtin_ctzll(b->unlocked[i])].unlocked_batches--;
        }
    }
}

/* ---- waiting ---- */

/* Records when a wait begins, and the statement's age if this is its first one. The mutex must be held. */
static void start_wait_clocks(struct kl__locker *me, int64_t waited_ms) {
    me->awaited_since_ns = kl_clock_mono_ns();
    if (me->stalled_since_ns == 0) {
        me->stalled_since_ns = me->awaited_since_ns - KL_MIN(waited_ms, KL__LOCK_CONTENDED_MS) * 1000000;
    }
    if (me->priority_ns == 0) {
        me->priority_ns = me->awaited_since_ns - KL_MIN(waited_ms, (me->awaited_since_ns - 1) / 1000000) * 1000000;
    }
}

enum kl_rc kl__lock_check_granted(const struct kl__locker *me, struct kl_err *err) {
    const struct kl__lock_request *r = me->newest;
    if (r == NULL || !r->was_rejected) {
        return KL_OK;
    }
    return kl_fail_state(err, KL_E_CONFLICT, KL_STATE_LOCK_NOT_AVAILABLE,
        "could not obtain a lock, because %zu statements are already waiting for it", max_waiters(&r->lock));
}

enum kl_rc kl__lock_enqueue(struct kl__locker *me, int64_t waited_ms, struct kl_err *err) {
    struct kl__locks *l = me->locks;
    register_interest(me, &me->blocked); /* the failed request may have been only for a commit */
    pthread_mutex_lock(&l->mutex);
    KL_ASSERT(me->awaited == NULL);

    start_wait_clocks(me, waited_ms);
    join_queue(me);
    if (me->is_limited) {
        reject_excess_waiter(queue_of(l, &me->blocked));
    }
    enum kl_rc rc = kl__lock_check_granted(me, err);

    /* The new wait may have closed a cycle. If that cannot be broken, `me` is the victim. */
    if (rc == KL_OK && !break_cycles(me)) {
        rc = kl_fail_state(err, KL_E_CONFLICT, KL_STATE_DEADLOCK_DETECTED,
            "deadlock detected: transactions are waiting for each other's locks");
    }
    if (rc != KL_OK) {
        remove_request(&me->newest);
    }
    pthread_mutex_unlock(&l->mutex);
    return rc;
}

bool kl__lock_poll(struct kl__locker *me, struct kl_loop *loop, struct kl_task *wake) {
    pthread_mutex_lock(&me->locks->mutex);
    struct kl__lock_request *r = me->awaited, *queue = r != NULL ? queue_of(me->locks, &r->lock) : NULL;
    me->wake = NULL;
    if (r != NULL && !r->overtakes && !waits_for_holder(queue, r)) {
        if (has_lasted(me->awaited_since_ns, YIELD_MS)) {
            r->overtakes = may_overtake(queue, r);
        } else if (is_row_lock(&r->lock)) {
            break_cycles(me); /* only kl__lock_enqueue reports a deadlock */
        }
    }
    bool has_ended = me->awaited == NULL || try_grant(queue, r);
    if (!has_ended) {
        note_contention(queue, me, &r->lock);
        mark_obstacles(queue, me);
    }

    /* The task is registered under the same mutex as the check above, so a grant cannot be missed. */
    me->loop = loop;
    me->wake = has_ended ? NULL : wake;
    pthread_mutex_unlock(&me->locks->mutex);
    return has_ended;
}

bool kl__lock_withdraw_wake(struct kl__locker *me) {
    pthread_mutex_lock(&me->locks->mutex);
    bool was_pending = me->wake != NULL;
    me->wake = NULL;
    pthread_mutex_unlock(&me->locks->mutex);
    return was_pending;
}

/* ---- tokens ---- */

uint64_t kl__token_acquire(struct kl__locker *me, bool is_optional) {
    const struct kl__lock token = {.id = kl_random_u64(), .mode = KL_LOCK_ADVISORY_SHARE, .is_optional = is_optional};
    pthread_mutex_lock(&me->locks->mutex);
    add_request(queue_of(me->locks, &token), me, &token)->state = GRANTED;
    pthread_mutex_unlock(&me->locks->mutex);
    return token.id;
}

bool kl__token_is_held(struct kl__locks *l, uint64_t token) {
    pthread_mutex_lock(&l->mutex);
    const struct kl__lock_request *q = queue_of(l, &(struct kl__lock){.id = token});
    bool is_held = q != NULL && q->state == GRANTED;
    pthread_mutex_unlock(&l->mutex);
    return is_held;
}

void kl__token_revoke(struct kl__locks *l, uint64_t token, bool if_idle) {
    pthread_mutex_lock(&l->mutex);
    struct kl__lock_request *q = queue_of(l, &(struct kl__lock){.id = token});
    if (q != NULL && q->state == GRANTED && (!if_idle || is_idle(q->owner))) {
        revoke_lock(q);
    }
    pthread_mutex_unlock(&l->mutex);
}

bool kl__locks_take_contention(struct kl__locker *me) {
    KL_ASSERT(!me->is_limited);
    pthread_mutex_lock(&me->locks->mutex);
    bool is_contended = me->contended_since_ns != 0;
    me->contended_since_ns = 0;
    pthread_mutex_unlock(&me->locks->mutex);
    return is_contended;
}

/* ---- monitoring ---- */

/* Returns true if q is its owner's first granted request that keeps `me` waiting. */
static bool is_first_obstacle(
    const struct kl__lock_request *queue, const struct kl__lock_request *q, const struct kl__locker *me) {
    if (q->state != GRANTED || !conflicts(q, me, &me->awaited->lock)) {
        return false;
    }
    while (queue->owner != q->owner || queue->state != GRANTED || !conflicts(queue, me, &me->awaited->lock)) {
        queue = queue->next;
    }
    return queue == q;
}

/* Visits the lockers that `me` waits for. */
static enum kl_rc visit_blockers(const struct kl__locker *me, kl__visit_lock_wait *visit, void *ctx) {
    const struct kl__lock *lock = &me->awaited->lock;
    const struct kl__lock_request *queue = queue_of(me->locks, lock);
    int64_t waited_ms = (kl_clock_mono_ns() - me->awaited_since_ns) / 1000000;
    bool has_holder = false;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (is_first_obstacle(queue, q, me)) {
            has_holder = true;
            KL_TRY(visit(ctx, me, q->owner, lock->mode, waited_ms));
        }
    }

    for (const struct kl__lock_request *q = queue; !has_holder && q != me->awaited; q = q->next) {
        if (conflicts(q, me, lock)) {
            return visit(ctx, me, q->owner, lock->mode, waited_ms);
        }
    }
    return KL_OK;
}

enum kl_rc kl__locks_each_wait(struct kl__locks *l, kl__visit_lock_wait *visit, void *ctx) {
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&l->mutex);
    for (const struct kl__locker *me = l->first_waiter; me != NULL && rc == KL_OK; me = me->next_waiter) {
        rc = visit_blockers(me, visit, ctx);
    }
    pthread_mutex_unlock(&l->mutex);
    return rc;
}
