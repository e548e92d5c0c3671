/* The memory budget: a counter for each user who holds memory, and the sum of these counters, all under one lock.
 *
 * A charge takes memory from the budget in large steps, and keeps one spare step when it shrinks. A scan that allocates
 * and frees a little for each row therefore does not take the lock each time. */
#include "base/budget.h"
#include "base/budget_output.h"
#include "base/budget_resize.h"
#include "base/clock.h"
#include "base/map.h"
#include "base/mem.h"

#include <pthread.h>
#include <stdlib.h>

#define FREE_BYTES ((int64_t)KL_UNCOUNTED_MAX)
#define STEP_BYTES ((size_t)256 << 10)
#define SMALL_STEP_BYTES ((size_t)16 << 10) /* for kl_charge_resize */
#define UNCOUNTED_MIN ((size_t)8 << 20)     /* see budget_output.h */
#define MINIMUM_PARTS 32                    /* each user is guaranteed 1/MINIMUM_PARTS of the memory budget */
/* 1/RESERVE_PARTS of the budget is reserved for users who hold no more than their guaranteed minimum */
#define RESERVE_PARTS 8
#define HELD_MS 1000 /* memory that has been held for less than this is never evicted */
/* For this many milliseconds after an allocation is rejected, the idle memory of other users can be evicted to make
 * space for it. This is also the length of the intervals over which each user's idle memory is summed. */
#define RECENT_MS 2000
#define SEARCH_MS 100 /* minimum time between two searches for the user with the most idle memory */

struct kl_holder {
    size_t bytes;
    unsigned charges;
    LIST_HEAD(, kl_unread) unread;
    size_t uncounted; /* sum over `unread` */
    /* last interval of RECENT_MS in which this user held idle memory, that is, memory kept between requests */
    int64_t period;
    /* Bytes that this user held between requests, in interval number `period` and in the previous interval. */
    size_t idle, idle_before;
    size_t name_len;
    char name[];
};

struct kl_budget {
    size_t limit, user_limit; /* total and per-user limits in bytes; constant */
    pthread_mutex_t lock;     /* protects the following fields */
    size_t bytes;
    size_t evicted_bytes; /* bytes that their owners have been ordered to release, but have not released yet */
    size_t wanted; /* total bytes needed by the last user whose allocation failed because other users held the memory */
    int64_t wanted_until_ms;
    /* idle bytes (kept between requests) of the user who has the most, and of all users together */
    size_t largest_idle, all_idle;
    int64_t search_ms; /* time of the next search for the user with the most idle memory */
    uint64_t refused;
    struct kl_map holders; /* maps user names to struct kl_holder */
};

struct kl_budget *kl_budget_new(size_t bytes, size_t user_bytes) {
    struct kl_budget *b = kl_xcalloc(1, sizeof *b);
    b->limit = bytes;
    b->user_limit = KL_MIN(user_bytes, bytes);
    KL_MUST(pthread_mutex_init(&b->lock, NULL) == 0);
    kl_map_init(&b->holders);
    return b;
}

void kl_budget_free(struct kl_budget *b) {
    if (!b) {
        return;
    }
    struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&b->holders, &at));) {
        free(e->value);
    }
    kl_map_deinit(&b->holders);
    pthread_mutex_destroy(&b->lock);
    free(b);
}

void kl_charge_begin(struct kl_charge *c, struct kl_budget *b, struct kl_slice user) {
    KL_ASSERT(c->taken == 0);
    *c = (struct kl_charge){.budget = b, .user = user};
}

/* Returns the struct that counts a user's memory, creating it if necessary. The caller holds the lock. */
static struct kl_holder *get_holder(struct kl_budget *b, struct kl_slice user) {
    struct kl_holder *h = kl_map_get(&b->holders, user);
    if (!h) {
        h = kl_xcalloc(1, sizeof *h + user.len);
        h->name_len = user.len;
        if (user.len) {
            memcpy(h->name, user.ptr, user.len);
        }
        kl_map_put(&b->holders, user, h);
    }
    return h;
}

/* Removes and frees a user's memory counters if the user holds no memory. The caller holds the lock. */
static void free_if_unused(struct kl_budget *b, struct kl_holder *h) {
    if (h->charges == 0 && LIST_EMPTY(&h->unread)) {
        kl_map_del(&b->holders, kl_slice(h->name, h->name_len));
        free(h);
    }
}

/* Returns how many bytes of the budget must stay free if a user holds `bytes`. */
static size_t headroom_for(const struct kl_budget *b, size_t bytes) {
    return bytes <= b->limit / MINIMUM_PARTS ? bytes : KL_MAX(bytes, b->limit / RESERVE_PARTS);
}

/* Takes `bytes` more from the budget for a charge. Returns false if that exceeds the user's share. */
static bool take(struct kl_charge *c, size_t bytes) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    struct kl_holder *h = c->holder ? c->holder : get_holder(b, c->user);
    size_t after = h->bytes + bytes;
    bool fits = c->forced || (after <= b->user_limit && b->bytes + bytes + headroom_for(b, after) <= b->limit);
    if (fits) {
        h->charges += !c->holder;
        h->bytes += bytes;
        b->bytes += bytes;
        b->evicted_bytes += c->is_evicted ? bytes : 0;
        c->taken_ms = c->taken == 0 ? kl_clock_mono_ms() : c->taken_ms;
        c->taken += bytes;
        c->holder = h;
    } else {
        b->refused++;
        c->refused = c->taken + bytes;
        c->by_others = after <= b->user_limit && after + headroom_for(b, after) <= b->limit;
        if (c->by_others) {
            b->wanted = after;
            b->wanted_until_ms = kl_clock_mono_ms() + RECENT_MS;
        }
        free_if_unused(b, h);
    }
    pthread_mutex_unlock(&b->lock);
    return fits;
}

static void release(struct kl_charge *c, size_t bytes) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    c->holder->bytes -= bytes;
    b->bytes -= bytes;
    b->evicted_bytes -= c->is_evicted ? bytes : 0;
    c->taken -= bytes;
    if (c->taken == 0) {
        c->holder->charges--;
        free_if_unused(b, c->holder);
        c->holder = NULL;
    }
    pthread_mutex_unlock(&b->lock);
}

void kl_charge_end(struct kl_charge *c) {
    if (c->taken) {
        release(c, c->taken);
    }
    *c = (struct kl_charge){0};
}

static size_t steps_for(int64_t bytes, size_t step) {
    return bytes <= FREE_BYTES ? 0 : ((size_t)bytes + step - 1) / step * step;
}

/* Returns true if taking `more` bytes leaves half of the user's share and of the budget. */
static bool leaves_half(const struct kl_charge *c, size_t more) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    const struct kl_holder *h = kl_map_get(&b->holders, c->user);
    bool fits = (h != NULL ? h->bytes : 0) + more <= b->user_limit / 2 && b->bytes + more <= b->limit / 2;
    pthread_mutex_unlock(&b->lock);
    return fits;
}

/* Sets the bytes in use, and takes further steps if they need any. Returns false if the budget rejects those. */
static bool grow_to(struct kl_charge *c, int64_t bytes, size_t step, bool is_optional) {
    size_t want = steps_for(bytes, step);
    if (c->budget != NULL && want > c->taken &&
        ((is_optional && !leaves_half(c, want - c->taken)) || !take(c, want - c->taken))) {
        return false;
    }
    c->bytes = bytes;
    return true;
}

bool kl_charge_add(struct kl_charge *c, size_t bytes) {
    return grow_to(c, c->bytes + (int64_t)bytes, STEP_BYTES, false);
}

bool kl_charge_add_optional(struct kl_charge *c, size_t bytes) {
    return grow_to(c, c->bytes + (int64_t)bytes, STEP_BYTES, true);
}

void kl_charge_sub(struct kl_charge *c, size_t bytes) {
    c->bytes -= (int64_t)bytes;
    size_t want = steps_for(c->bytes, STEP_BYTES);
    if (c->taken > want + STEP_BYTES) {
        release(c, c->taken - want);
    }
}

bool kl_charge_resize(struct kl_charge *c, size_t bytes) {
    size_t want = steps_for((int64_t)bytes, SMALL_STEP_BYTES);
    if (c->taken > want) {
        release(c, c->taken - want);
    }
    return grow_to(c, (int64_t)bytes, SMALL_STEP_BYTES, false);
}

void kl_charge_set_exact(struct kl_charge *c, size_t bytes) {
    c->bytes = (int64_t)bytes;
    c->forced = true;
    if (bytes < c->taken) {
        release(c, c->taken - bytes);
    } else if (bytes > c->taken && c->budget != NULL) {
        (void)take(c, bytes - c->taken); /* a forced charge is never rejected */
    }
}

/* ---- unsent output ---- */

static size_t user_bytes(const struct kl_charge *c) {
    const struct kl_holder *h = c->holder != NULL ? c->holder : kl_map_get(&c->budget->holders, c->user);
    return h != NULL ? h->bytes : 0;
}

bool kl_charge_fits(const struct kl_charge *c, size_t bytes, unsigned percent) {
    struct kl_budget *b = c->budget;
    if (b == NULL) {
        return true;
    }
    pthread_mutex_lock(&b->lock);
    size_t after = user_bytes(c) + bytes;
    bool fits = after <= b->user_limit / 100 * percent && b->bytes + bytes + headroom_for(b, after) <= b->limit;
    pthread_mutex_unlock(&b->lock);
    return fits;
}

size_t kl_charge_user_bytes(const struct kl_charge *c) {
    if (c->budget == NULL) {
        return 0;
    }
    pthread_mutex_lock(&c->budget->lock);
    size_t bytes = user_bytes(c);
    pthread_mutex_unlock(&c->budget->lock);
    return bytes;
}

static void set_uncounted(struct kl_unread *u, size_t bytes) {
    u->holder->uncounted = u->holder->uncounted - u->uncounted + bytes;
    u->uncounted = bytes;
}

/* Orders the closing of the slowest connection that has uncounted output. The caller holds the lock. */
static void displace_slowest(struct kl_holder *h) {
    struct kl_unread *slowest = NULL;
    for (struct kl_unread *u = LIST_FIRST(&h->unread); u != NULL; u = LIST_NEXT(u, link)) {
        if (u->uncounted > 0 && (slowest == NULL || u->read_ms <= slowest->read_ms)) {
            slowest = u;
        }
    }
    KL_ASSERT(slowest != NULL);
    slowest->is_displaced = true;
    set_uncounted(slowest, 0);
}

bool kl_unread_update(
    struct kl_unread *u, struct kl_budget *b, struct kl_slice user, int64_t read_ms, size_t uncounted) {
    if (b == NULL) {
        return false;
    }
    pthread_mutex_lock(&b->lock);
    if (u->holder == NULL) {
        u->budget = b;
        u->holder = get_holder(b, user);
        LIST_INSERT_HEAD(&u->holder->unread, u, link);
    }
    u->must_close &= read_ms == u->read_ms;
    u->read_ms = read_ms;
    set_uncounted(u, u->is_displaced ? 0 : uncounted);
    while (u->holder->uncounted > KL_MAX(b->user_limit / 2, UNCOUNTED_MIN)) {
        displace_slowest(u->holder);
    }
    bool must_close = u->must_close || u->is_displaced;
    pthread_mutex_unlock(&b->lock);
    return must_close;
}

void kl_unread_end(struct kl_unread *u) {
    if (u->holder != NULL) {
        pthread_mutex_lock(&u->budget->lock);
        set_uncounted(u, 0);
        LIST_REMOVE(u, link);
        free_if_unused(u->budget, u->holder);
        pthread_mutex_unlock(&u->budget->lock);
        *u = (struct kl_unread){0};
    }
}

void kl_charge_close_slowest(const struct kl_charge *c, int64_t since_ms) {
    if (c->holder == NULL) {
        return;
    }
    pthread_mutex_lock(&c->budget->lock);
    struct kl_unread *slowest = NULL;
    for (struct kl_unread *u = LIST_FIRST(&c->holder->unread); u != NULL; u = LIST_NEXT(u, link)) {
        if (!u->must_close && u->read_ms <= (slowest != NULL ? slowest->read_ms : since_ms)) {
            slowest = u;
        }
    }
    if (slowest != NULL) {
        slowest->must_close = true;
    }
    pthread_mutex_unlock(&c->budget->lock);
}

/* ---- eviction (the static functions require the lock) ---- */

static size_t idle_bytes(const struct kl_holder *h, int64_t period) {
    if (h->period < period - 1) {
        return 0;
    }
    return KL_MIN(h->bytes, h->period == period ? KL_MAX(h->idle, h->idle_before) : h->idle);
}

static void count_idle(struct kl_charge *c, int64_t period) {
    struct kl_holder *h = c->holder;
    if (h->period != period) {
        h->idle_before = h->period == period - 1 ? h->idle : 0;
        h->idle = 0;
        h->period = period;
    }
    h->idle += c->idle_period != period ? c->taken : 0;
    c->idle_period = period;
}

/* Returns true if the budget is so nearly exhausted that a user who holds `idle` bytes of idle memory (memory kept
 * between requests) may have to release them. */
static bool is_short(const struct kl_budget *b, size_t idle, int64_t now_ms) {
    size_t bytes = b->bytes - b->evicted_bytes;
    if (bytes + b->limit / RESERVE_PARTS > b->limit) {
        return true;
    }
    return now_ms < b->wanted_until_ms && idle >= 2 * b->wanted &&
           bytes + b->wanted + headroom_for(b, b->wanted) > b->limit;
}

/* Returns true if no user holds more than `idle` bytes of idle memory (memory kept between requests), and the total of
 * idle memory is large enough for evictions to help. */
static bool is_largest(struct kl_budget *b, size_t idle, int64_t now_ms) {
    const struct kl_map_entry *e;
    if (now_ms >= b->search_ms) {
        b->search_ms = now_ms + SEARCH_MS;
        b->largest_idle = b->all_idle = 0;
        for (size_t at = 0; (e = kl_map_next(&b->holders, &at));) {
            size_t bytes = idle_bytes(e->value, now_ms / RECENT_MS);
            b->largest_idle = KL_MAX(b->largest_idle, bytes);
            b->all_idle += bytes;
        }
    }
    return idle >= b->largest_idle && b->all_idle >= b->limit / RESERVE_PARTS;
}

bool kl_charge_is_evicted(struct kl_charge *c) {
    struct kl_budget *b = c->budget;
    if (c->taken == 0 || c->is_evicted) {
        return c->is_evicted;
    }
    int64_t now_ms = kl_clock_mono_ms();
    pthread_mutex_lock(&b->lock);
    count_idle(c, now_ms / RECENT_MS);
    size_t idle = idle_bytes(c->holder, now_ms / RECENT_MS);
    c->is_evicted = now_ms - c->taken_ms >= HELD_MS && is_short(b, idle, now_ms) && is_largest(b, idle, now_ms);
    b->evicted_bytes += c->is_evicted ? c->taken : 0;
    pthread_mutex_unlock(&b->lock);
    return c->is_evicted;
}

/* ---- errors and metrics ---- */

size_t kl_charge_limit(const struct kl_charge *c) {
    return c != NULL && c->budget != NULL ? c->budget->user_limit : (size_t)256 << 20;
}

enum kl_rc kl_charge_error(const struct kl_charge *c, struct kl_err *err) {
    size_t user_limit = c->budget->user_limit;
    if (c->refused > user_limit) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "request exceeds the per-user memory limit of %zu bytes (limits.user_memory_bytes); fetch fewer rows at a "
            "time",
            user_limit);
    }
    if (c->by_others) {
        kl_fail(err, KL_E_OVERLOADED,
            "concurrent requests have reached the server's memory limit of %zu bytes (limits.memory_bytes)",
            c->budget->limit);
        kl_err_hint(err, "Try again later, or fetch fewer rows at a time.");
        return KL_E_OVERLOADED;
    }
    return kl_fail(err, KL_E_OVERLOADED,
        "your concurrent requests exceed the per-user memory limit of %zu bytes (limits.user_memory_bytes); "
        "read their responses, or try again later",
        user_limit);
}

void kl_budget_stats(struct kl_budget *b, struct kl_budget_stats *ret) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&b->lock);
    *ret = (struct kl_budget_stats){.bytes = b->bytes, .max_bytes = b->limit, .refused = b->refused};
    for (size_t at = 0; (e = kl_map_next(&b->holders, &at));) {
        ret->user_bytes = KL_MAX(ret->user_bytes, ((struct kl_holder *)e->value)->bytes);
    }
    pthread_mutex_unlock(&b->lock);
}
