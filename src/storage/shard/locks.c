/* The row lock table; see locks.h.
 *
 * Each lock that is in use has a queue of requests in arrival order, some granted and some waiting. A stronger mode of
 * a held lock is a separate request, so that a savepoint can release it alone. One mutex protects all queues.
 *
 * Writer threads avoid that mutex with two counters for each stripe of partitions. A batch announces that it writes a
 * stripe without locks and then reads the number of interested lockers. A locker registers its interest and then reads
 * the number of such batches. At least one of them sees the other, as in Dekker's algorithm. */
#include "storage/shard/locks.h"

#include <stdlib.h>
#include <xxhash.h>

/* After waiting this long, a request no longer defers to earlier requests that are waiting too, and a statement that
 * can run again loses the locks that it already has. This resolves all cycles other than true deadlocks. */
#define YIELD_MS 1000
#define SEARCH_DEPTH_MAX 100 /* maximum length of a cycle that deadlock detection finds */
#define RELEASE_STEP 256     /* number of locks that are released without unlocking the mutex */
#define KEPT_SLOTS 4096      /* an empty map with more slots than this is freed */

struct kl__lock_request {
    struct kl__lock_request *next;  /* next in the lock's queue */
    struct kl__lock_request *older; /* the owner's previous request */
    struct kl__locker *owner;
    struct kl__lock lock;
    enum { WAITING, GRANTED, LOST } state;
    bool prevents_commit; /* true if the request counts in its owner's n_lost */
};

struct kl__lock_interest {
    uint16_t stripe, shard;
    bool is_unsettled; /* true if a batch without locks was pending when the interest was registered */
};

struct kl__locks {
    uint64_t seed;
    int64_t idle_ms;
    pthread_mutex_t mutex; /* protects the next two fields, all requests, and the lockers' wait state */
    struct kl_map queues;  /* maps a lock ID to its first struct kl__lock_request */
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

/* ---- queues; the mutex must be held ---- */

static struct kl_slice id_of(const struct kl__lock *lock) { return kl_slice(&lock->id, sizeof(lock->id)); }

static struct kl__lock_request *queue_of(const struct kl__locks *l, const struct kl__lock *lock) {
    return kl_map_get(&l->queues, id_of(lock));
}

static bool has_lasted(int64_t since_ns, int64_t ms) {
    return since_ns != 0 && kl_clock_mono_ns() - since_ns > ms * 1000000;
}

/* Returns true if `waiter` need not wait for request q any longer. */
static bool has_lapsed(const struct kl__lock_request *q, const struct kl__locker *waiter) {
    const struct kl__locker *other = q->owner;
    if (other->batch != NULL && other->batch->number == other->batch_number) {
        return false;
    }
    if (has_lasted(other->idle_since_ns, other->locks->idle_ms)) {
        return true;
    }
    if (!other->is_open && other->awaited != NULL && q->state == GRANTED &&
        has_lasted(other->awaited_since_ns, YIELD_MS)) {
        return true;
    }
    if (!other->is_limited) {
        return false;
    }
    /* Users get an exclusive lock in turn, but overlapping holders of a shared lock could keep it forever. */
    bool has_total_limit = !waiter->is_limited || !waiter->is_open || q->lock.mode <= KL_LOCK_SHARE;
    return has_lasted(other->contended_since_ns, KL__LOCK_CONTENDED_MS) ||
           (has_total_limit && has_lasted(waiter->stalled_since_ns, KL__LOCK_CONTENDED_MS));
}

/* Returns true if request q and a request of `me` for `lock` cannot both be granted. */
static bool conflicts(const struct kl__lock_request *q, const struct kl__locker *me, const struct kl__lock *lock) {
    return q->owner != me && q->state != LOST && !(q->lock.for_commit && lock->for_commit) &&
           kl_lock_modes_conflict(q->lock.mode, lock->mode);
}

/* Returns true if `me` has been granted the lock in a mode that is at least as strong. */
static bool holds(const struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->owner == me && q->state == GRANTED && q->lock.mode >= lock->mode &&
            (lock->for_commit || !q->lock.for_commit)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the lock cannot be granted to `me` now, because of a holder or an earlier waiter. */
static bool must_wait(const struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    bool is_earlier = true, has_earlier_waiter = false, is_holder = false;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        is_earlier &= q != me->awaited;
        is_holder |= q->owner == me && q->state == GRANTED;
        if (conflicts(q, me, lock) && !has_lapsed(q, me)) {
            if (q->state == GRANTED) {
                return true;
            }
            has_earlier_waiter |= is_earlier;
        }
    }
    /* A holder that needs a stronger mode goes first, because the waiters may be waiting for it. */
    return has_earlier_waiter && !is_holder && !(me->awaited != NULL && has_lasted(me->awaited_since_ns, YIELD_MS));
}

/* Takes the lock away from the conflicting holders. Called when must_wait has found that all of them have lapsed. */
static void revoke_lapsed(struct kl__lock_request *queue, const struct kl__locker *me, const struct kl__lock *lock) {
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == GRANTED && conflicts(q, me, lock)) {
            q->state = LOST;
            q->prevents_commit = !q->lock.for_commit; /* the commit acquires its own locks again */
            q->owner->n_lost += q->prevents_commit;
        }
    }
}

/* Appends a waiting request of `me` to the lock's queue. */
static struct kl__lock_request *add_request(
    struct kl__lock_request *queue, struct kl__locker *me, const struct kl__lock *lock) {
    struct kl__lock_request *r = kl_xmalloc(sizeof(*r));
    *r = (struct kl__lock_request){.older = me->newest, .owner = me, .lock = *lock, .state = WAITING};
    me->newest = r;
    me->n_locks++;
    if (queue == NULL) {
        kl_map_put(&me->locks->queues, id_of(lock), r);
        return r;
    }
    while (queue->next != NULL) {
        queue = queue->next;
    }
    return queue->next = r;
}

/* Grants the waiting request r and wakes its owner, if possible. Returns whether it was granted. */
static bool try_grant(struct kl__lock_request *queue, struct kl__lock_request *r) {
    struct kl__locker *owner = r->owner;
    if (must_wait(queue, owner, &r->lock)) {
        return false;
    }
    revoke_lapsed(queue, owner, &r->lock);
    r->state = GRANTED;
    owner->awaited = NULL;
    if (owner->wake != NULL) {
        kl_loop_post(owner->loop, owner->wake);
        owner->wake = NULL;
    }
    return true;
}

/* Frees the newest request of `me`, and grants the lock to the waiters that can have it now. */
static void remove_newest(struct kl__locker *me) {
    struct kl__locks *l = me->locks;
    struct kl__lock_request *r = me->newest, *queue = queue_of(l, &r->lock), **at = &queue;
    while (*at != r) {
        at = &(*at)->next;
    }
    *at = r->next;
    if (queue == NULL) {
        kl_map_del(&l->queues, id_of(&r->lock));
    } else if (at == &queue) {
        kl_map_put(&l->queues, id_of(&r->lock), queue);
    }
    me->awaited = NULL;
    me->newest = r->older;
    me->n_locks--;
    me->n_lost -= r->prevents_commit;
    free(r);
    for (struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        if (q->state == WAITING) {
            try_grant(queue, q);
        }
    }
}

/* Returns true if a wait of `from` for `lock` would be, directly or through other open transactions, a wait for
 * `target`. A cycle through the role `user` is not a deadlock for other roles, because they can take its locks. */
static bool leads_to(
    const struct kl__locker *from, const struct kl__lock *lock, const struct kl__locker *target, unsigned depth) {
    struct kl__locks *l = from->locks;
    for (const struct kl__lock_request *q = queue_of(l, lock); q != NULL; q = q->next) {
        struct kl__locker *holder = q->owner;
        if (q->state != GRANTED || !conflicts(q, from, lock) || holder->search == l->n_searches ||
            (holder->is_limited && !target->is_limited)) {
            continue;
        }
        holder->search = l->n_searches;
        const struct kl__lock_request *next = holder->awaited;
        if (holder == target || (next != NULL && holder->is_open && depth < SEARCH_DEPTH_MAX &&
                                    leads_to(holder, &next->lock, target, depth + 1))) {
            return true;
        }
    }
    return false;
}

/* ---- acquiring and releasing ---- */

/* Acquires a lock for `me`, on behalf of `owner`, which may be the same locker. The mutex must be held. */
static enum kl_rc acquire(struct kl__locker *me, struct kl__locker *owner, const struct kl__lock *lock) {
    struct kl__lock_request *queue = queue_of(me->locks, lock);
    KL_ASSERT(owner->awaited == NULL);
    if (holds(queue, owner, lock) || holds(queue, me, lock)) {
        return KL_OK;
    }
    if (must_wait(queue, owner, lock)) {
        owner->blocked = *lock;
        return KL_E_LOCKED;
    }
    revoke_lapsed(queue, owner, lock);
    me->n_acquired++;
    if (me->n_locks < KL__LOCKS_MAX) {
        add_request(queue, me, lock)->state = GRANTED;
    }
    return KL_OK;
}

/* Makes the writer threads take locks in the lock's partition until `me` has released all of its own. */
static void register_interest(struct kl__locker *me, const struct kl__lock *lock) {
    for (size_t i = me->n_interests; i-- > 0;) {
        if (me->interests[i].stripe == lock->stripe && me->interests[i].shard == lock->shard) {
            return;
        }
    }
    me->locks->stripes[lock->stripe].lockers++;
    bool is_unsettled = me->locks->stripes[lock->stripe].unlocked_batches > 0;
    KL_GROW(me->interests, me->cap_interests, me->n_interests + 1);
    me->interests[me->n_interests++] = (struct kl__lock_interest){lock->stripe, lock->shard, is_unsettled};
}

enum kl_rc kl__lock_acquire(struct kl__locker *me, struct kl__lock lock) {
    register_interest(me, &lock);
    pthread_mutex_lock(&me->locks->mutex);
    enum kl_rc rc = acquire(me, me, &lock);
    pthread_mutex_unlock(&me->locks->mutex);
    return rc;
}

bool kl__locks_next_unsettled(struct kl__locker *me, uint16_t *ret_shard) {
    bool found = false;
    for (size_t i = 0; i < me->n_interests; i++) {
        struct kl__lock_interest *x = &me->interests[i];
        if (x->is_unsettled && (!found || x->shard == *ret_shard)) {
            x->is_unsettled = false;
            *ret_shard = x->shard;
            found = true;
        }
    }
    return found;
}

enum kl_rc kl__locks_check(const struct kl__locker *me, struct kl_err *err) {
    if (me->n_lost == 0) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_CONFLICT,
        "could not serialize access: a row lock of this transaction expired and was granted to another one; retry the "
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

void kl__locks_end_statement(struct kl__locker *me) {
    KL_ASSERT(me->awaited == NULL); /* other threads read stalled_since_ns only while `me` is waiting */
    me->stalled_since_ns = 0;
}

void kl__locks_release_after(struct kl__locker *me, size_t n) {
    struct kl__locks *l = me->locks;
    while (me->n_locks > n) {
        pthread_mutex_lock(&l->mutex);
        for (size_t i = 0; i < RELEASE_STEP && me->n_locks > n; i++) {
            remove_newest(me);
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
    me->contended_since_ns = 0;
    me->batch = NULL;
    for (size_t i = 0; i < me->n_interests; i++) {
        me->locks->stripes[me->interests[i].stripe].lockers--;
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
    if (*word & bit) {
        return false;
    }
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
    b->number++;
    kl__locks_release(&b->locker);
    for (size_t i = 0; i < KL_LEN(b->unlocked); i++) {
        for (; b->unlocked[i] != 0; b->unlocked[i] &= b->unlocked[i] - 1) {
            b->locker.locks->stripes[i * 64 + (size_t)__builtin_ctzll(b->unlocked[i])].unlocked_batches--;
        }
    }
}

/* ---- waiting ---- */

/* Returns the number of requests that are waiting in a queue. The mutex must be held. */
static size_t count_waiters(const struct kl__lock_request *queue) {
    size_t n = 0;
    for (const struct kl__lock_request *q = queue; q != NULL; q = q->next) {
        n += q->state == WAITING;
    }
    return n;
}

enum kl_rc kl__lock_enqueue(struct kl__locker *me, int64_t waited_ms, struct kl_err *err) {
    struct kl__locks *l = me->locks;
    pthread_mutex_lock(&l->mutex);
    KL_ASSERT(me->awaited == NULL);
    l->n_searches++;
    bool is_deadlock = me->is_open && leads_to(me, &me->blocked, me, 0);
    struct kl__lock_request *queue = queue_of(l, &me->blocked);
    bool is_full = me->is_limited && count_waiters(queue) >= KL__LOCK_WAITERS_MAX;
    if (!is_deadlock && !is_full) {
        me->awaited = add_request(queue, me, &me->blocked);
        me->awaited_since_ns = kl_clock_mono_ns();
        if (me->stalled_since_ns == 0) {
            me->stalled_since_ns = me->awaited_since_ns - KL_MIN(waited_ms, KL__LOCK_CONTENDED_MS) * 1000000;
        }
    }
    pthread_mutex_unlock(&l->mutex);
    if (is_deadlock) {
        return kl_fail_state(err, KL_E_CONFLICT, KL_STATE_DEADLOCK_DETECTED,
            "deadlock detected: transactions are waiting for each other's row locks");
    }
    if (is_full) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_LOCK_NOT_AVAILABLE,
            "could not obtain a row lock, because %d statements are already waiting for it", KL__LOCK_WAITERS_MAX);
    }
    return KL_OK;
}

bool kl__lock_poll(struct kl__locker *me, struct kl_loop *loop, struct kl_task *wake) {
    pthread_mutex_lock(&me->locks->mutex);
    struct kl__lock_request *r = me->awaited, *queue = r != NULL ? queue_of(me->locks, &r->lock) : NULL;
    bool is_granted = r == NULL || try_grant(queue, r);
    for (const struct kl__lock_request *q = queue; !is_granted && q != NULL; q = q->next) {
        if (q->state == GRANTED && q->owner->contended_since_ns == 0 && conflicts(q, me, &r->lock)) {
            q->owner->contended_since_ns = kl_clock_mono_ns();
        }
    }
    me->loop = loop;
    me->wake = is_granted ? NULL : wake;
    pthread_mutex_unlock(&me->locks->mutex);
    return is_granted;
}

bool kl__lock_withdraw_wake(struct kl__locker *me) {
    pthread_mutex_lock(&me->locks->mutex);
    bool was_pending = me->wake != NULL;
    me->wake = NULL;
    pthread_mutex_unlock(&me->locks->mutex);
    return was_pending;
}
