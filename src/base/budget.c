/* The memory budget: a counter for each user who holds memory, and the sum of these counters, all under one lock.
 *
 * A charge takes memory from the budget in large steps, and keeps one spare step when it shrinks. A scan that allocates
 * and frees a little for each row therefore does not take the lock each time.
 *
 * An allocation is granted if it is within the user's limit, and one of two rules allows it:
 *
 * 1. The budget keeps as much free as the user then holds, so the shares shrink as the budget fills.
 * 2. It is *ordinary use*: the user's requested memory stays within `ordinary_limit`.
 *
 * The first rule alone cannot protect a newcomer, because forced charges can fill the budget, and because a running
 * request cannot be deprived of its memory. The second rule therefore ignores what others hold beyond their own
 * ordinary use. If that overdraws the budget, the first rule rejects all larger users, and idle memory is evicted,
 * until the budget is met again. The ordinary use of all users is limited to half of the budget, which bounds the
 * overdraft. */
#include "base/budget.h"
#include "base/budget_output.h"
#include "base/budget_pressure.h"
#include "base/budget_resize.h"
#include "base/budget_trusted.h"
#include "base/clock.h"
#include "base/internal.h"
#include "base/map.h"
#include "base/mem.h"

#include <pthread.h>
#include <stdlib.h>

#define FREE_BYTES ((int64_t)KL_UNCOUNTED_MAX)
#define STEP_BYTES ((size_t)256 << 10)
#define FIRST_STEP_BYTES ((size_t)32 << 10) /* for a charge below STEP_BYTES */
#define SMALL_STEP_BYTES ((size_t)16 << 10) /* for kl_charge_resize */
#define UNCOUNTED_MIN ((size_t)8 << 20)     /* see budget_output.h */
#define MINIMUM_PARTS 32                    /* each user is guaranteed 1/MINIMUM_PARTS of the memory budget */
/* 1/RESERVE_PARTS of the budget is reserved for users who hold no more than their guaranteed minimum */
#define RESERVE_PARTS 8
#define ORDINARY_PARTS 512 /* ordinary use is at most this fraction of the budget, or ORDINARY_MIN */
#define ORDINARY_MIN ((size_t)512 << 10)
#define HELD_MS 1000 /* memory that has been held for less than this is never evicted */
/* For this many milliseconds after an allocation is rejected, the idle memory of other users can be evicted to make
 * space for it. This is also the length of the intervals over which each user's idle memory is summed. */
#define RECENT_MS 2000
#define SEARCH_MS 100 /* minimum time between two searches for the user with the most idle memory */

/* One of the two parts of a user's memory. */
struct kl_holder {
    struct user *user;
    size_t bytes;
};

struct user {
    struct kl_holder requested; /* the charges that have needed a grant, and the connections with unread output */
    struct kl_holder forced;    /* the charges that have only been forced, whose owners have their own limits */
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
    size_t ordinary_limit;    /* the requested memory of a user with ordinary use; constant */
    size_t headroom_limit;    /* the most that must stay free because of one user; constant */
    pthread_mutex_t lock;     /* protects the following fields */
    size_t bytes, peak_bytes;
    size_t ordinary_bytes; /* the requested memory of all users, counting at most `ordinary_limit` for each */
    size_t evicted_bytes;  /* bytes that their owners have been ordered to release, but have not released yet */
    size_t wanted; /* total bytes needed by the last user whose allocation failed because other users held the memory */
    int64_t wanted_until_ms;
    /* idle bytes (kept between requests) of the user who has the most, and of all users together */
    size_t largest_idle, all_idle;
    int64_t search_ms; /* time of the next search for the user with the most idle memory */
    uint64_t refused;
    struct kl_map users; /* maps user names to struct user */
};

struct kl_budget *kl_budget_new(size_t bytes, size_t user_bytes) {
    struct kl_budget *b = kl_xcalloc(1, sizeof *b);
    b->limit = bytes;
    b->user_limit = KL_MIN(user_bytes, bytes);
    b->ordinary_limit = KL_MAX(bytes / ORDINARY_PARTS, ORDINARY_MIN);
    b->headroom_limit = bytes;
    KL_MUST(pthread_mutex_init(&b->lock, NULL) == 0);
    kl_map_init(&b->users);
    return b;
}

struct kl_budget *kl_budget_new_trusted(size_t bytes) {
    struct kl_budget *b = kl_budget_new(bytes, bytes - bytes / 4);
    b->headroom_limit = bytes / 4;
    return b;
}

void kl_budget_free(struct kl_budget *b) {
    if (!b) {
        return;
    }
    struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&b->users, &at));) {
        free(e->value);
    }
    kl_map_deinit(&b->users);
    pthread_mutex_destroy(&b->lock);
    free(b);
}

void kl_charge_begin(struct kl_charge *c, struct kl_budget *b, struct kl_slice user) {
    KL_ASSERT(c->taken == 0);
    *c = (struct kl_charge){.budget = b, .user = user};
}

/* Returns the struct that counts a user's memory, creating it if necessary. The caller holds the lock. */
static struct user *get_user(struct kl_budget *b, struct kl_slice name) {
    struct user *user = kl_map_get(&b->users, name);
    if (user == NULL) {
        user = kl_xcalloc(1, sizeof *user + name.len);
        user->requested.user = user->forced.user = user;
        user->name_len = name.len;
        if (name.len > 0) {
            memcpy(user->name, name.ptr, name.len);
        }
        kl_map_put(&b->users, name, user);
    }
    return user;
}

static size_t held_by(const struct user *user) { return user != NULL ? user->requested.bytes + user->forced.bytes : 0; }

/* Removes and frees a user's memory counters if the user holds no memory. The caller holds the lock. */
static void free_if_unused(struct kl_budget *b, struct user *user) {
    if (held_by(user) == 0 && LIST_EMPTY(&user->unread)) {
        kl_map_del(&b->users, kl_slice(user->name, user->name_len));
        free(user);
    }
}

/* Sets the size of a part of a user's memory, and updates the sums. The caller holds the lock. */
static void set_held(struct kl_budget *b, struct kl_holder *h, size_t bytes) {
    if (h == &h->user->requested) {
        b->ordinary_bytes -= KL_MIN(h->bytes, b->ordinary_limit);
        b->ordinary_bytes += KL_MIN(bytes, b->ordinary_limit);
    }
    b->bytes = b->bytes - h->bytes + bytes;
    b->peak_bytes = KL_MAX(b->peak_bytes, b->bytes);
    h->bytes = bytes;
}

/* Returns how many bytes of the budget must stay free if a user holds `bytes`. */
static size_t headroom_for(const struct kl_budget *b, size_t bytes) {
    size_t headroom = bytes <= b->limit / MINIMUM_PARTS ? bytes : KL_MAX(bytes, b->limit / RESERVE_PARTS);
    return KL_MIN(headroom, b->headroom_limit);
}

/* Returns true if the rules at the top of this file allow a charge to take `bytes` more. The caller holds the lock. */
static bool is_granted(const struct kl_charge *c, const struct user *user, size_t bytes) {
    const struct kl_budget *b = c->budget;
    size_t after = held_by(user) + bytes;
    if (after > b->user_limit) {
        return false;
    }
    if (b->bytes + bytes + headroom_for(b, after) <= b->limit) {
        return true;
    }
    size_t requested = c->holder == &user->forced ? c->taken + bytes : bytes;
    return user->requested.bytes + requested <= b->ordinary_limit && b->ordinary_bytes + requested <= b->limit / 2;
}

/* Takes `bytes` more from the budget for a charge. Returns false if that exceeds the user's share. */
static bool take(struct kl_charge *c, size_t bytes) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    struct user *user = c->holder != NULL ? c->holder->user : get_user(b, c->user);
    bool fits = c->forced || is_granted(c, user, bytes);
    if (fits) {
        /* From its first grant on, the whole charge counts as requested. */
        struct kl_holder *h = c->forced && c->holder != &user->requested ? &user->forced : &user->requested;
        if (c->holder != NULL) {
            set_held(b, c->holder, c->holder->bytes - c->taken);
        }
        set_held(b, h, h->bytes + c->taken + bytes);
        b->evicted_bytes += c->is_evicted ? bytes : 0;
        c->taken_ms = c->taken == 0 ? kl_clock_mono_ms() : c->taken_ms;
        c->taken += bytes;
        c->holder = h;
    } else {
        size_t after = held_by(user) + bytes;
        kl_base__last_refusal = KL_BASE__OVER_LIMIT;
        b->refused++;
        c->refused = c->taken + bytes;
        c->by_others = after <= b->user_limit && after + headroom_for(b, after) <= b->limit;
        if (c->by_others) {
            b->wanted = after;
            b->wanted_until_ms = kl_clock_mono_ms() + RECENT_MS;
        }
        free_if_unused(b, user);
    }
    pthread_mutex_unlock(&b->lock);
    return fits;
}

static void release(struct kl_charge *c, size_t bytes) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    set_held(b, c->holder, c->holder->bytes - bytes);
    b->evicted_bytes -= c->is_evicted ? bytes : 0;
    c->taken -= bytes;
    if (c->taken == 0) {
        free_if_unused(b, c->holder->user);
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
    if (bytes <= FREE_BYTES) {
        return 0;
    }
    if ((size_t)bytes < STEP_BYTES) { /* a few requests of moderate size must remain ordinary use */
        step = KL_MIN(step, FIRST_STEP_BYTES);
    }
    return ((size_t)bytes + step - 1) / step * step;
}

/* Returns true if taking `more` bytes leaves half of the user's share and of the budget. */
static bool leaves_half(const struct kl_charge *c, size_t more) {
    struct kl_budget *b = c->budget;
    pthread_mutex_lock(&b->lock);
    bool fits = held_by(kl_map_get(&b->users, c->user)) + more <= b->user_limit / 2 && b->bytes + more <= b->limit / 2;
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
    return held_by(c->holder != NULL ? c->holder->user : kl_map_get(&c->budget->users, c->user));
}

bool kl_charge_fits(const struct kl_charge *c, size_t bytes, unsigned percent) {
    struct kl_budget *b = c->budget;
    if (b == NULL) {
        return true;
    }
    pthread_mutex_lock(&b->lock);
    size_t after = user_bytes(c) + bytes;
    bool leaves_headroom = b->bytes + bytes + headroom_for(b, after) <= b->limit;

    /* The caller may force this charge, so all of the user's memory must be ordinary, and not only the requests. */
    bool is_ordinary = after <= b->ordinary_limit && b->bytes + bytes <= b->limit + b->limit / 2;
    pthread_mutex_unlock(&b->lock);
    return after <= b->user_limit / 100 * percent && (leaves_headroom || is_ordinary);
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
    struct user *user = u->holder->user;
    user->uncounted = user->uncounted - u->uncounted + bytes;
    u->uncounted = bytes;
}

/* Orders the closing of the slowest connection that has uncounted output. The caller holds the lock. */
static void displace_slowest(struct user *user) {
    struct kl_unread *slowest = NULL;
    for (struct kl_unread *u = LIST_FIRST(&user->unread); u != NULL; u = LIST_NEXT(u, link)) {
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
        u->holder = &get_user(b, user)->requested;
        LIST_INSERT_HEAD(&u->holder->user->unread, u, link);
    }
    u->must_close &= read_ms == u->read_ms;
    u->read_ms = read_ms;
    set_uncounted(u, u->is_displaced ? 0 : uncounted);
    while (u->holder->user->uncounted > KL_MAX(b->user_limit / 2, UNCOUNTED_MIN)) {
        displace_slowest(u->holder->user);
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
        free_if_unused(u->budget, u->holder->user);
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
    for (struct kl_unread *u = LIST_FIRST(&c->holder->user->unread); u != NULL; u = LIST_NEXT(u, link)) {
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

static size_t idle_bytes(const struct user *user, int64_t period) {
    if (user->period < period - 1) {
        return 0;
    }
    return KL_MIN(held_by(user), user->period == period ? KL_MAX(user->idle, user->idle_before) : user->idle);
}

static void count_idle(struct kl_charge *c, int64_t period) {
    struct user *user = c->holder->user;
    if (user->period != period) {
        user->idle_before = user->period == period - 1 ? user->idle : 0;
        user->idle = 0;
        user->period = period;
    }
    user->idle += c->idle_period != period ? c->taken : 0;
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
        for (size_t at = 0; (e = kl_map_next(&b->users, &at));) {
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
    size_t idle = idle_bytes(c->holder->user, now_ms / RECENT_MS);
    c->is_evicted = now_ms - c->taken_ms >= HELD_MS && is_short(b, idle, now_ms) && is_largest(b, idle, now_ms);
    b->evicted_bytes += c->is_evicted ? c->taken : 0;
    pthread_mutex_unlock(&b->lock);
    return c->is_evicted;
}

/* ---- errors and metrics ---- */

size_t kl_charge_limit(const struct kl_charge *c) {
    return c != NULL && c->budget != NULL ? c->budget->user_limit : (size_t)256 << 20;
}

/* ---- the error of a failed allocation ---- */

thread_local enum kl_base__refusal kl_base__last_refusal;

static constexpr char TOO_LARGE_HINT[] =
    "Process fewer rows or smaller values at a time, or raise limits.user_memory_bytes.";

kl_failure kl_fail_memory(struct kl_err *err) {
    if (kl_base__last_refusal == KL_BASE__NO_SYSTEM_MEMORY) {
        kl_fail(err, KL_E_MEMORY_LOW, "the server has too little free memory; try again later");
        kl_err_set_mark(err, KL_MARK_MEMORY);
        return KL_E_MEMORY_LOW;
    }
    kl_fail(err, KL_E_TOO_LARGE, "operation exceeds its memory limit");
    kl_err_hint(err, "%s", TOO_LARGE_HINT);
    kl_err_set_mark(err, KL_MARK_MEMORY);
    return KL_E_TOO_LARGE;
}

enum kl_rc kl_charge_error(const struct kl_charge *c, struct kl_err *err) {
    size_t user_limit = c->budget->user_limit;
    /* A user's subscriptions and connections always hold a little, so a query that is too large gets only this far. */
    if (c->refused > user_limit || (!c->by_others && c->refused > user_limit / 8 * 7)) {
        kl_fail(err, KL_E_TOO_LARGE,
            "request exceeds the per-user memory limit of %zu bytes (limits.user_memory_bytes)", user_limit);
        kl_err_hint(err, "%s", TOO_LARGE_HINT);
        return KL_E_TOO_LARGE;
    }
    if (c->by_others) {
        kl_fail(err, KL_E_OVERLOADED,
            "concurrent requests have reached the server's memory limit of %zu bytes (limits.memory_bytes)",
            c->budget->limit);
        kl_err_hint(err, "Try again later, or fetch fewer rows at a time.");
        return KL_E_OVERLOADED;
    }
    kl_fail(err, KL_E_OVERLOADED,
        "your requests, transactions and subscriptions together exceed the per-user memory limit of %zu bytes "
        "(limits.user_memory_bytes)",
        user_limit);
    kl_err_hint(
        err, "Try again when other work has ended and its responses are read, or process fewer rows at a time.");
    return KL_E_OVERLOADED;
}

enum kl_rc kl_charge_prefer_error(const struct kl_charge *c, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_OK || rc == KL_E_CANCELLED || c == NULL || c->refused == 0) {
        return rc;
    }
    return kl_charge_error(c, err);
}

/* ---- pressure and metrics ---- */

bool kl_budget_is_under_pressure(struct kl_budget *b) {
    pthread_mutex_lock(&b->lock);
    size_t bytes = b->bytes;
    pthread_mutex_unlock(&b->lock);
    return bytes > b->limit / 4 * 3;
}

void kl_budget_stats(struct kl_budget *b, struct kl_budget_stats *ret) {
    struct kl_map_entry *e;
    pthread_mutex_lock(&b->lock);
    *ret = (struct kl_budget_stats){.bytes = b->bytes, .max_bytes = b->limit, .refused = b->refused};
    for (size_t at = 0; (e = kl_map_next(&b->users, &at));) {
        ret->user_bytes = KL_MAX(ret->user_bytes, held_by(e->value));
    }
    pthread_mutex_unlock(&b->lock);
}

size_t kl_budget_take_peak(struct kl_budget *b) {
    pthread_mutex_lock(&b->lock);
    size_t peak_bytes = b->peak_bytes;
    b->peak_bytes = b->bytes;
    pthread_mutex_unlock(&b->lock);
    return peak_bytes;
}
