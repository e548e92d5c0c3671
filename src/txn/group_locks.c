/* Each request lists all locks of a lease, so one idempotent request acquires, renews and releases them. It never waits
 * for a lock. A statement repeats it until its lock is granted, and one background task sends the renewals and releases
 * of all leases. `s` is a length-prefixed string.
 *
 *     table-locks   lease u64 | serial u64 | feed position u64 | is open u8 | has locks u8 | s name | s account |
 *                   for each lock: table u32 | mode u8
 *     response      outcome u8 | is contended u8
 *
 * The mutex of either list is acquired before that of the lock manager. */
#include "txn/group_locks.h"

#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/mirror.h"
#include "storage/writer/replicate.h"
#include "txn/state.h"
#include "txn/txn.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/* Without a renewal, a proxy expires after LEASE_MS, and its owner considers the locks lost after LOST_MS. It may
 * notice that one request later. */
#define LEASE_MS 6000
#define LOST_MS 4000
#define RENEW_MS 500
#define REQUEST_MS 1000
#define STEP_MS 5 /* interval at which released tokens are noticed */
#define POLL_MAX_MS 50
#define NOWAIT_MS 250 /* lets NOWAIT outlast a release that is still being sent */
#define NAME_BYTES 64
#define LOCK_BYTES 5

enum outcome {
    GRANTED, /* the proxy has all listed locks */
    WAITING,
    BEHIND, /* nothing has changed, because the group must apply a commit before it releases a lock */
    LOST,   /* the proxy has expired, or was on a former leader */
};

struct claim {
    uint64_t token;
    uint64_t serial; /* the first request that lists the claim */
    uint32_t table;
    enum kl_lock_mode mode;
    bool is_optional, is_granted;
};

struct lease {
    struct lease *next;
    uint64_t id, serial;
    const struct kl__locker *locker; /* identifies the owner while it holds a token; never dereferenced */
    uint16_t group;
    bool is_open;
    char name[NAME_BYTES], user[KL_USER_ID_MAX + 1];
    struct claim *claims;
    size_t n_claims, cap_claims;
    uint64_t release_serial;   /* the first request that reports the latest release, or 0 once it is confirmed */
    uint64_t release_position; /* the feed position that includes the owner's commit */
    int64_t renewed_ms;        /* when the latest successful request was sent */
    struct kl__delay_budget own_delays; /* for the slow commits of the owner's group */
    uint64_t round;                     /* the latest round of the background task that has visited the lease */
};

struct proxy {
    struct proxy *next;
    uint64_t id, serial;
    int64_t expires_ms;
    struct kl__locker locker;
    char name[NAME_BYTES], user[KL_USER_ID_MAX + 1];
};

struct kl__group_locks {
    struct kl_engine *engine;
    pthread_mutex_t leases_lock; /* protects the next three fields */
    struct lease *leases;
    struct kl_task keeper;
    bool is_keeper_posted;
    pthread_mutex_t proxies_lock;
    struct proxy *proxies;
};

/* ---- proxies; the caller holds proxies_lock ---- */

static int64_t next_expiry_ms(void) { return kl_clock_mono_ms() + LEASE_MS; }

static void remove_proxy(struct proxy **link) {
    struct proxy *p = *link;
    *link = p->next;
    kl__locks_release(&p->locker);
    free(p);
}

/* Reads the next lock of a request. */
static struct kl__lock read_lock(const struct kl__locker *me, struct kl_reader *list) {
    uint32_t table = kl_read_le32(list);
    struct kl__lock lock = kl__table_lock(me->locks, table, KL_SLICE_NONE, kl_read_u8(list));
    lock.for_commit = !me->is_open;
    return lock;
}

struct retention {
    const struct kl__locker *locker;
    struct kl_reader list;
    bool may_release, has_deferred;
};

static bool is_retained(void *ctx, const struct kl__lock *held) {
    struct retention *x = ctx;
    for (struct kl_reader list = x->list; list.ptr != list.end;) {
        const struct kl__lock listed = read_lock(x->locker, &list);
        if (listed.id == held->id && listed.mode == held->mode) {
            return true;
        }
    }
    x->has_deferred |= !x->may_release;
    return !x->may_release;
}

/* Makes the proxy hold exactly the listed locks, or wait for the first one that is missing. */
static enum kl_rc update_proxy(struct kl_engine *e, struct kl__locker *me, struct kl_reader list, uint64_t position,
    enum outcome *ret, struct kl_err *err) {
    struct retention x = {.locker = me, .list = list, .may_release = e->sharding->feed_position >= position};
    kl__locks_retain(me, is_retained, &x);
    *ret = x.has_deferred ? BEHIND : WAITING;
    if (x.has_deferred || !kl__lock_poll(me, NULL, NULL)) {
        return KL_OK;
    }

    while (list.ptr != list.end) {
        if (kl__lock_acquire(me, read_lock(me, &list)) != KL_OK) {
            return kl__lock_enqueue(me, 0, err);
        }
    }
    kl__await_unlocked_batches(e, me);
    *ret = GRANTED;
    return KL_OK;
}

static bool is_valid_list(struct kl_reader list) {
    while (!list.failed && list.ptr != list.end) {
        const struct kl_slice lock = kl_read_bytes(&list, LOCK_BYTES);
        const uint8_t mode = list.failed ? 0 : (uint8_t)lock.ptr[LOCK_BYTES - 1];
        list.failed |= mode < KL_LOCK_ROW_SHARE || mode > KL_LOCK_EXCLUSIVE;
    }
    return !list.failed;
}

/* Handles the request "table-locks" on the leader. */
static enum kl_rc serve_locks(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__group_locks *all = e->txn->group_locks;
    struct kl_reader in;
    kl_reader_init(&in, request);
    uint64_t id = kl_read_le64(&in), serial = kl_read_le64(&in), position = kl_read_le64(&in);
    bool is_open = kl_read_u8(&in) != 0, has_locks = kl_read_u8(&in) != 0;
    const struct kl_slice name = kl_read_lstr(&in), user = kl_read_lstr(&in);
    in.failed = !is_valid_list(in);
    KL_TRY(kl__check_read(&in, err));
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }

    pthread_mutex_lock(&all->proxies_lock);
    struct proxy **link = &all->proxies;
    while (*link != NULL && (*link)->id != id) {
        link = &(*link)->next;
    }
    if (*link == NULL && !has_locks) {
        struct proxy *p = *link = kl_xcalloc(1, sizeof(*p));
        snprintf(p->name, sizeof(p->name), "%.*s", KL_FMT(name));
        snprintf(p->user, sizeof(p->user), "%.*s", KL_FMT(user));
        p->id = id;
        p->expires_ms = next_expiry_ms();
        p->locker = (struct kl__locker){
            .locks = e->locks, .is_open = is_open, .name = kl_slice_str(p->name), .user = kl_slice_str(p->user)};
    }

    struct proxy *p = *link;
    enum outcome outcome = p != NULL ? WAITING : LOST;
    enum kl_rc rc = KL_OK;
    if (p != NULL && serial >= p->serial) { /* a later request may have overtaken this one */
        p->serial = serial;
        rc = update_proxy(e, &p->locker, in, position, &outcome, err);
        p->expires_ms = outcome != BEHIND ? next_expiry_ms() : p->expires_ms;
    }
    kl_buf_u8(response, outcome);
    kl_buf_u8(response, p != NULL && kl__locks_take_contention(&p->locker));
    if (outcome == GRANTED && in.ptr == in.end) {
        remove_proxy(link);
    }
    pthread_mutex_unlock(&all->proxies_lock);
    return rc;
}

const struct kl_peer_source kl__group_locks_service = {.kind = "table-locks", .handle = serve_locks};

void kl__group_locks_expire(struct kl_engine *e) {
    struct kl__group_locks *all = e->txn->group_locks;
    pthread_mutex_lock(&all->proxies_lock);
    for (struct proxy **link = &all->proxies; *link != NULL;) {
        if (kl_clock_mono_ms() >= (*link)->expires_ms) {
            remove_proxy(link);
        } else {
            link = &(*link)->next;
        }
    }
    pthread_mutex_unlock(&all->proxies_lock);
}

/* ---- leases; the caller holds leases_lock ---- */

static struct lease **find_lease(struct kl__group_locks *all, uint64_t id) {
    struct lease **link = &all->leases;
    while (*link != NULL && (*link)->id != id) {
        link = &(*link)->next;
    }
    return link;
}

/* Frees a lease, whose owner loses the locks that it still has. */
static void remove_lease(struct kl__group_locks *all, struct lease **link) {
    struct lease *l = *link;
    for (const struct claim *c = l->claims; c < l->claims + l->n_claims; c++) {
        if (c->is_granted) {
            kl__token_revoke(all->engine->locks, c->token, false);
        }
    }
    *link = l->next;
    free(l->claims);
    free(l);
}

/* Removes the claims whose tokens have been released. */
static void drop_released(struct kl_engine *e, struct lease *l) {
    size_t n = 0;
    for (size_t i = 0; i < l->n_claims; i++) {
        if (kl__token_is_held(e->locks, l->claims[i].token)) {
            l->claims[n++] = l->claims[i];
        }
    }
    if (n < l->n_claims) {
        l->n_claims = n;
        l->release_serial = l->serial + 1;
        l->release_position = kl__owns_global_data(e) ? e->sharding->feed_position : 0;
    }
}

static void put_request(struct lease *l, struct kl_buf *out) {
    kl_buf_le64(out, l->id);
    kl_buf_le64(out, ++l->serial);
    kl_buf_le64(out, l->release_position);
    kl_buf_u8(out, l->is_open);
    kl_buf_u8(out, l->n_claims > 0 && l->claims[0].is_granted);
    kl_buf_lstr(out, kl_slice_str(l->name));
    kl_buf_lstr(out, kl_slice_str(l->user));
    for (const struct claim *c = l->claims; c < l->claims + l->n_claims; c++) {
        kl_buf_le32(out, c->table);
        kl_buf_u8(out, (uint8_t)c->mode);
    }
}

/* Applies the response to the request `serial`, which the proxy has processed. */
static void confirm_lease(struct kl_engine *e, struct lease *l, uint64_t serial, bool is_granted, bool is_contended) {
    l->release_serial = l->release_serial > serial ? l->release_serial : 0;
    for (struct claim *c = l->claims; c < l->claims + l->n_claims; c++) {
        c->is_granted |= is_granted && c->serial <= serial;
        /* An idle owner loses its locks to a waiter. It is revoked first, so that it cannot commit without them. */
        if (is_contended) {
            kl__token_revoke(e->locks, c->token, true);
        }
    }
}

/* Returns true if a lease must be abandoned, because its proxy may expire. One with only optional locks is kept, or the
 * owner's next statement would have to wait for its own former proxy. */
static bool is_lost(const struct lease *l) {
    bool has_required = false;
    for (const struct claim *c = l->claims; c < l->claims + l->n_claims; c++) {
        has_required |= !c->is_optional;
    }
    return (has_required || l->n_claims == 0) && kl_clock_mono_ms() - l->renewed_ms >= LOST_MS;
}

/* Removes the lost leases without contacting their groups, because the requests for the other leases could take until
 * a proxy has expired. Returns the first remaining lease. */
static struct lease *remove_lost(struct kl__group_locks *all) {
    for (struct lease **link = &all->leases; *link != NULL;) {
        if (is_lost(*link)) {
            remove_lease(all, link);
        } else {
            link = &(*link)->next;
        }
    }
    return all->leases;
}

/* Sends a lease's locks to its group, and may free the lease. Releases the mutex during the request. */
static enum kl_rc send_lease(struct kl__group_locks *all, struct lease *l, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {0}, response = {0};
    put_request(l, &body);
    const struct kl__group_request q = {l->group, "table-locks/", kl_buf_view(&body), REQUEST_MS};
    const uint64_t id = l->id, serial = l->serial;
    const int64_t sent_ms = kl_clock_mono_ms();
    pthread_mutex_unlock(&all->leases_lock);
    enum kl_rc rc = kl__request_from_group(all->engine, &q, &response, err);
    pthread_mutex_lock(&all->leases_lock);

    struct lease **link = find_lease(all, id);
    if ((l = *link) == NULL) {
        return rc;
    }
    const enum outcome outcome = rc == KL_OK && response.len == 2 ? (enum outcome)response.data[0] : BEHIND;
    if (outcome == GRANTED || outcome == WAITING) {
        l->renewed_ms = KL_MAX(l->renewed_ms, sent_ms);
        confirm_lease(all->engine, l, serial, outcome == GRANTED, response.data[1] != 0);
    }
    bool is_released = l->n_claims == 0 && l->release_serial == 0;
    if (is_released || outcome == LOST) {
        remove_lease(all, link);
    }
    return rc;
}

/* Releases a lease's optional locks once this group's slow commits have prolonged them too much. The owner may be
 * waiting for such a commit, so it cannot do that itself. */
static void revoke_if_delayed(struct kl_engine *e, struct lease *l) {
    const int64_t since_ms = e->replication.quorum_awaited_ms;
    if (since_ms == 0 || !kl__delay_charge(&l->own_delays, since_ms)) {
        return;
    }
    for (const struct claim *c = l->claims; c < l->claims + l->n_claims; c++) {
        if (c->is_optional && c->is_granted) {
            kl__token_revoke(e->locks, c->token, false);
        }
    }
}

/* Renews and releases the leases until none is left. */
static void keep_leases(struct kl_task *t) {
    struct kl__group_locks *all = KL_CONTAINER_OF(t, struct kl__group_locks, keeper);
    pthread_mutex_lock(&all->leases_lock);
    while (all->leases != NULL && !all->engine->stopping) {
        /* The list can change during a request, so the search starts again after each one. */
        const uint64_t round = (uint64_t)kl_clock_mono_ns();
        for (struct lease *l = remove_lost(all); l != NULL;) {
            bool is_new = l->round != round;
            l->round = round;
            revoke_if_delayed(all->engine, l);
            drop_released(all->engine, l);
            bool is_due = l->release_serial != 0 || kl_clock_mono_ms() - l->renewed_ms >= RENEW_MS;
            /* Requests to an offline group would delay the renewals in the others. */
            if (is_new && is_due && !kl__group_is_silent(all->engine, l->group)) {
                (void)send_lease(all, l, &(struct kl_err){0});
                l = remove_lost(all);
            } else {
                l = l->next;
            }
        }
        pthread_mutex_unlock(&all->leases_lock);
        usleep(STEP_MS * 1000);
        pthread_mutex_lock(&all->leases_lock);
    }
    all->is_keeper_posted = false;
    pthread_mutex_unlock(&all->leases_lock);
}

/* Returns the locker's lease in a group, which is created if necessary. */
static struct lease *open_lease(struct kl__group_locks *all, const struct kl__locker *me, uint16_t group) {
    for (struct lease *l = all->leases; l != NULL; l = l->next) {
        if (l->locker == me && l->group == group) {
            drop_released(all->engine, l);
            if (l->n_claims > 0) { /* otherwise, the address may belong to another locker by now */
                return l;
            }
        }
    }
    struct lease *l = kl_xmalloc(sizeof(*l));
    *l = (struct lease){.next = all->leases,
        .id = kl_random_u64(),
        .locker = me,
        .group = group,
        .is_open = me->is_open,
        .renewed_ms = kl_clock_mono_ms(),
        .own_delays.charged_until_ms = kl_clock_mono_ms()};
    snprintf(l->name, sizeof(l->name), "%.*s", KL_FMT(me->name));
    snprintf(l->user, sizeof(l->user), "%.*s", KL_FMT(me->user));
    return all->leases = l;
}

static bool is_claim_of(const struct claim *c, const struct kl__group_lock *lock) {
    return c->table == lock->table && c->mode == lock->mode;
}

/* Adds the lock to the locker's lease, unless it is there, and requests it once. Returns KL_E_LOCKED until the lock has
 * been granted. */
static enum kl_rc try_lock(
    struct kl__group_locks *all, struct kl__locker *me, const struct kl__group_lock *lock, struct kl_err *err) {
    if (!all->is_keeper_posted && kl_pool_post(all->engine->replication.peer_pools->calls, &all->keeper) != KL_OK) {
        return kl_fail(err, KL_E_OVERLOADED, "too many requests are waiting for other nodes; try again");
    }
    all->is_keeper_posted = true;

    struct lease *l = open_lease(all, me, lock->group);
    size_t i = 0;
    while (i < l->n_claims && !is_claim_of(&l->claims[i], lock)) {
        i++;
    }
    if (i == l->n_claims) {
        KL_GROW(l->claims, l->cap_claims, l->n_claims + 1);
        l->claims[l->n_claims++] = (struct claim){.token = kl__token_acquire(me, lock->is_optional),
            .serial = l->serial + 1,
            .table = lock->table,
            .mode = lock->mode,
            .is_optional = lock->is_optional};
    } else if (l->claims[i].is_granted) {
        return KL_OK;
    }

    const uint64_t id = l->id;
    KL_TRY(send_lease(all, l, err));
    l = *find_lease(all, id);
    const struct claim *newest = l != NULL && l->n_claims > 0 ? &l->claims[l->n_claims - 1] : NULL;
    return newest != NULL && is_claim_of(newest, lock) && newest->is_granted ? KL_OK : KL_E_LOCKED;
}

/* ---- the interface ---- */

static bool is_online(struct kl_engine *e, uint16_t group) {
    struct kl__group_status status;
    kl__group_status(e, group, &status);
    return kl__group_is_active(e, group) && !status.is_suspended && !kl__group_is_silent(e, group);
}

/* DDL is safe without its locks, because validation detects its conflicts. LOCK TABLE has no such safeguard. */
static bool needs_lock(struct kl_engine *e, const struct kl__group_lock *lock) {
    return is_online(e, lock->group) && (!lock->is_optional || kl__group_is_timely(e, lock->group));
}

enum kl_rc kl__lock_in_group(
    struct kl_engine *e, struct kl__locker *me, const struct kl__group_lock *lock, struct kl_err *err) {
    struct kl__group_locks *all = e->txn->group_locks;
    const int64_t since_ms = kl_clock_mono_ms();
    for (int64_t responded_ms = since_ms; needs_lock(e, lock);) {
        pthread_mutex_lock(&all->leases_lock);
        enum kl_rc rc = try_lock(all, me, lock, err);
        pthread_mutex_unlock(&all->leases_lock);
        kl__group_charge_wait(e, lock->group, &me->group_delays, since_ms, responded_ms);
        if (rc != KL_E_LOCKED && rc != KL_E_CLUSTER_UNAVAILABLE) {
            return rc;
        }

        kl_err_clear(err);
        const int64_t now_ms = kl_clock_mono_ms(), waited_ms = now_ms - since_ms;
        responded_ms = rc == KL_E_LOCKED ? now_ms : responded_ms;
        if (!lock->is_optional && is_online(e, lock->group)) {
            KL_TRY(kl__group_check_timely(e, lock->group, err));
        }
        if (rc == KL_E_LOCKED && lock->is_nowait && waited_ms >= NOWAIT_MS) {
            return rc;
        }
        if (lock->timeout_ms > 0 && now_ms - lock->since_ms >= lock->timeout_ms) {
            return kl_fail_state(
                err, KL_E_TIMEOUT, KL_STATE_LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout");
        }
        if (e->stopping) {
            return kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down");
        }
        KL_TRY(kl_deadline_check(lock->until, err));
        if (lock->patience_ms > 0 && waited_ms >= lock->patience_ms) {
            return KL_E_AGAIN;
        }
        usleep((useconds_t)KL_MIN(1 + waited_ms / 4, (int64_t)POLL_MAX_MS) * 1000);
    }
    return KL_OK;
}

struct kl__group_locks *kl__group_locks_new(struct kl_engine *e) {
    struct kl__group_locks *all = kl_xcalloc(1, sizeof(*all));
    all->engine = e;
    all->keeper.run = keep_leases;
    pthread_mutex_init(&all->leases_lock, NULL);
    pthread_mutex_init(&all->proxies_lock, NULL);
    return all;
}

void kl__group_locks_free(struct kl__group_locks *all) {
    if (all == NULL) {
        return;
    }
    while (all->leases != NULL) {
        remove_lease(all, &all->leases);
    }
    while (all->proxies != NULL) {
        remove_proxy(&all->proxies);
    }
    pthread_mutex_destroy(&all->leases_lock);
    pthread_mutex_destroy(&all->proxies_lock);
    free(all);
}
