/* The table of advisory locks; see advisory.h for the design. A claim is serialized as follows, with little-endian
 * integers:
 *
 *     u8 format 1 | LEB128 length, scope | u64 holder | u64 sequence | u8 action | wanted lock | held locks
 *
 * Each lock takes 10 bytes. */
#include "pg/advisory.h"

#include "base/map.h"

#include <pthread.h>
#include <stdlib.h>

#define FORMAT 1
#define LOCK_BYTES sizeof(struct kl_advisory_lock)
#define SWEEP_MS 200

/* A connection that holds or waits for locks. */
struct holder {
    struct holder *next; /* next holder in the same scope */
    uint64_t id, sequence;
    int64_t last_claim_ms;
    struct kl_advisory_lock *held; /* the held locks, sorted for binary search */
    size_t n_held;
    struct kl_advisory_lock wanted;
    uint64_t ticket;              /* position in the wait queue; 0 if the holder is not waiting */
    uint64_t visited_by;          /* ticket of the last deadlock search that visited this holder */
    struct holder *next_to_visit; /* next holder in the work list of the deadlock search */
};

struct kl_advisory {
    pthread_mutex_t lock; /* protects all other fields */
    struct kl_map scopes; /* maps each scope to its list of struct holder */
    uint64_t tickets;
    int64_t led_since_ms, swept_ms;
};

void kl_advisory_claim_encode(const struct kl_advisory_claim *c, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_lstr(out, c->scope);
    kl_buf_le64(out, c->holder);
    kl_buf_le64(out, c->sequence);
    kl_buf_u8(out, (uint8_t)c->action);
    kl_buf_append(out, &c->wanted, LOCK_BYTES);
    kl_buf_slice(out, c->held);
}

bool kl_advisory_claim_decode(struct kl_slice bytes, struct kl_advisory_claim *ret) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    bool known = kl_read_u8(&r) == FORMAT;
    ret->scope = kl_read_lstr(&r);
    ret->holder = kl_read_le64(&r);
    ret->sequence = kl_read_le64(&r);
    ret->action = (enum kl_advisory_action)kl_read_u8(&r);
    struct kl_slice wanted = kl_read_bytes(&r, LOCK_BYTES);
    if (!known || r.failed || ret->action > KL_ADVISORY_WAIT) {
        return false;
    }
    memcpy(&ret->wanted, wanted.ptr, LOCK_BYTES);
    ret->held = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    return ret->held.len % LOCK_BYTES == 0 && ret->held.len <= KL_ADVISORY_LOCKS_MAX * LOCK_BYTES;
}

/* ---- conflicts ---- */

static int compare_locks(const void *a, const void *b) { return memcmp(a, b, LOCK_BYTES); }

static bool holds(const struct holder *h, struct kl_advisory_lock l, bool shared) {
    l.shared = shared;
    return h->n_held > 0 && bsearch(&l, h->held, h->n_held, LOCK_BYTES, compare_locks) != NULL;
}

static bool holds_conflicting(const struct holder *h, struct kl_advisory_lock l) {
    return holds(h, l, false) || (!l.shared && holds(h, l, true));
}

/* Returns whether `other` prevents `me` from acquiring the lock that it wants. An earlier waiter for a conflicting lock
 * has priority, unless `me` already holds that key, because the waiter may then be waiting for `me`. */
static bool blocks(const struct holder *other, const struct holder *me) {
    struct kl_advisory_lock l = me->wanted;
    if (other == me || holds_conflicting(other, l)) {
        return other != me;
    }
    bool is_earlier = other->ticket != 0 && (me->ticket == 0 || other->ticket < me->ticket);
    return is_earlier && memcmp(&other->wanted, &l, offsetof(struct kl_advisory_lock, shared)) == 0 &&
           !(other->wanted.shared && l.shared) && !holds(me, l, false) && !holds(me, l, true);
}

/* Returns whether `me` would deadlock by waiting. Only a new waiter can complete a cycle, so only cycles through `me`
 * are searched. */
static bool would_deadlock(struct holder *all, struct holder *me) {
    me->next_to_visit = NULL;
    for (struct holder *waiter = me; waiter != NULL; waiter = waiter->next_to_visit) {
        if (blocks(me, waiter)) {
            return true;
        }
        for (struct holder *h = all; h != NULL; h = h->next) {
            if (h != me && h->ticket != 0 && h->visited_by != me->ticket && blocks(h, waiter)) {
                h->visited_by = me->ticket;
                h->next_to_visit = waiter->next_to_visit;
                waiter->next_to_visit = h;
            }
        }
    }
    return false;
}

/* ---- claims ---- */

/* Replaces the locks of the holder `me` with those that its request lists as held; omitted locks are released. A listed
 * lock that the table does not record for `me` is accepted only while a new leader is rebuilding the table, and only if
 * no other holder has a conflicting lock. If a lock is not accepted, drops all locks of `me` and returns false. */
static bool update_held(struct holder *all, struct holder *me, struct kl_slice claimed, bool is_recovering) {
    size_t n = claimed.len / LOCK_BYTES;
    /* The extra element is for the lock that is being requested. */
    struct kl_advisory_lock *held = kl_xcalloc(n + 1, LOCK_BYTES);
    bool is_valid = true;
    for (size_t i = 0; i < n && is_valid; i++) {
        memcpy(&held[i], claimed.ptr + i * LOCK_BYTES, LOCK_BYTES);
        bool is_known = holds(me, held[i], held[i].shared);
        is_valid = is_known || is_recovering;
        for (const struct holder *h = all; h != NULL && is_valid && !is_known; h = h->next) {
            is_valid = h == me || !holds_conflicting(h, held[i]);
        }
    }
    qsort(held, n, LOCK_BYTES, compare_locks);
    free(me->held);
    me->held = held;
    me->n_held = is_valid ? n : 0;
    return is_valid;
}

/* Grants the lock that `me` wants if no other holder blocks it. Otherwise, if `waits` is set, queues `me` and checks
 * for a deadlock. */
static enum kl_advisory_result grant(struct kl_advisory *t, struct holder *all, struct holder *me, bool waits) {
    const struct holder *h = all;
    while (h != NULL && !blocks(h, me)) {
        h = h->next;
    }
    if (h == NULL) {
        me->held[me->n_held++] = me->wanted;
        qsort(me->held, me->n_held, LOCK_BYTES, compare_locks);
        return KL_ADVISORY_GRANTED;
    }
    if (waits && me->ticket == 0) {
        me->ticket = ++t->tickets;
        return would_deadlock(all, me) ? KL_ADVISORY_DEADLOCK : KL_ADVISORY_BUSY;
    }
    return KL_ADVISORY_BUSY;
}

/* Updates the held locks and the wait state of `me` from its latest request, and tries to grant the lock that it
 * wants. */
static enum kl_advisory_result apply_claim(struct kl_advisory *t, struct holder *all, struct holder *me,
    const struct kl_advisory_claim *c, bool is_recovering) {
    bool waits = c->action == KL_ADVISORY_WAIT;
    me->ticket = waits && compare_locks(&me->wanted, &c->wanted) == 0 ? me->ticket : 0;
    me->wanted = c->wanted;
    enum kl_advisory_result result;
    if (!update_held(all, me, c->held, is_recovering)) {
        result = KL_ADVISORY_LOST;
    } else if (c->action == KL_ADVISORY_NOTHING) {
        result = KL_ADVISORY_GRANTED;
    } else if (is_recovering) {
        result = KL_ADVISORY_RECOVERING;
    } else {
        result = grant(t, all, me, waits);
    }
    me->ticket = result == KL_ADVISORY_BUSY ? me->ticket : 0;
    return result;
}

/* Frees the holders that neither hold nor wait for a lock, and those whose last request is older than `cutoff_ms`.
 * Returns the new head of the list. */
static struct holder *remove_stale_holders(struct holder *first, int64_t cutoff_ms) {
    for (struct holder **at = &first, *h; (h = *at) != NULL;) {
        if (h->last_claim_ms < cutoff_ms || (h->n_held == 0 && h->ticket == 0)) {
            *at = h->next;
            free(h->held);
            free(h);
        } else {
            at = &h->next;
        }
    }
    return first;
}

static void sweep(struct kl_advisory *t, int64_t cutoff_ms) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&t->scopes, &it)) != NULL;) {
        if ((e->value = remove_stale_holders(e->value, cutoff_ms)) == NULL) {
            kl_map_del(&t->scopes, kl_slice(e->key, e->key_len));
        }
    }
}

enum kl_advisory_result kl_advisory_apply(
    struct kl_advisory *t, const struct kl_advisory_claim *c, int64_t now_ms, int64_t led_since_ms) {
    enum kl_advisory_result result = KL_ADVISORY_NOT_APPLIED;
    pthread_mutex_lock(&t->lock);
    if (led_since_ms > t->led_since_ms) {
        t->led_since_ms = led_since_ms;
        sweep(t, INT64_MAX);
    } else if (led_since_ms != 0 && now_ms - t->swept_ms >= SWEEP_MS) {
        t->swept_ms = now_ms;
        sweep(t, now_ms - KL_ADVISORY_RETAIN_MS);
    }
    struct holder *all = kl_map_get(&t->scopes, c->scope), *me = all;
    while (me != NULL && me->id != c->holder) {
        me = me->next;
    }
    if (me == NULL) {
        me = kl_xmalloc(sizeof *me);
        *me = (struct holder){.next = all, .id = c->holder};
        all = me;
    }
    if (c->sequence > me->sequence && led_since_ms == t->led_since_ms) {
        /* apply the request only if it is newer than the connection's previous one and belongs to the current
         * leadership period */
        me->sequence = c->sequence;
        me->last_claim_ms = now_ms;
        result = apply_claim(t, all, me, c, led_since_ms != 0 && now_ms - led_since_ms < KL_ADVISORY_RETAIN_MS);
    }
    all = remove_stale_holders(all, INT64_MIN);
    if (all != NULL) {
        kl_map_put(&t->scopes, c->scope, all);
    } else {
        kl_map_del(&t->scopes, c->scope);
    }
    pthread_mutex_unlock(&t->lock);
    return result;
}

struct kl_advisory *kl_advisory_new(void) {
    struct kl_advisory *t = kl_xcalloc(1, sizeof *t);
    pthread_mutex_init(&t->lock, NULL);
    return t;
}

void kl_advisory_free(struct kl_advisory *t) {
    if (t != NULL) {
        sweep(t, INT64_MAX);
        kl_map_deinit(&t->scopes);
        pthread_mutex_destroy(&t->lock);
        free(t);
    }
}
