/* The bytes that accounts have stored under idempotency keys: a ring of hourly sums for each account. */
#include "txn/key_usage.h"
#include "base/clock.h"
#include "base/map.h"
#include "base/mem.h"

#include <pthread.h>
#include <stdlib.h>

#define HOURS 25 /* the current hour, and the 24 before it */

struct account {
    int64_t hour;          /* the latest one in `bytes`, since the epoch */
    uint64_t bytes[HOURS]; /* by hour modulo HOURS */
};

struct kl__key_usage {
    pthread_mutex_t lock;   /* protects the following fields */
    struct kl_map accounts; /* by user; owned */
    int64_t swept_hour;     /* the hour in which expired accounts were last removed */
};

struct kl__key_usage *kl__key_usage_new(void) {
    struct kl__key_usage *u = kl_xcalloc(1, sizeof(*u));
    pthread_mutex_init(&u->lock, NULL);
    return u;
}

/* Frees the accounts that have stored nothing in `hour` or later. */
static void remove_before(struct kl__key_usage *u, int64_t hour) {
    const struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&u->accounts, &at)) != NULL;) {
        if (((const struct account *)e->value)->hour < hour) {
            free(kl_map_del(&u->accounts, kl_slice(e->key, e->key_len)));
        }
    }
}

void kl__key_usage_free(struct kl__key_usage *u) {
    if (u != NULL) {
        remove_before(u, INT64_MAX);
        kl_map_deinit(&u->accounts);
        pthread_mutex_destroy(&u->lock);
        free(u);
    }
}

/* Drops the sums that expire by `hour`. Does nothing if the clock was set back, because the records remain too. */
static void advance(struct account *a, int64_t hour) {
    for (int64_t h = KL_MAX(a->hour, hour - HOURS) + 1; h <= hour; h++) {
        a->bytes[h % HOURS] = 0;
    }
    a->hour = KL_MAX(a->hour, hour);
}

void kl__key_usage_add(struct kl__key_usage *u, struct kl_slice user, size_t bytes) {
    const int64_t hour = kl_clock_wall_us() / KL_US_PER_HOUR;
    pthread_mutex_lock(&u->lock);
    if (hour != u->swept_hour) {
        u->swept_hour = hour;
        remove_before(u, hour - HOURS + 1);
    }
    struct account *a = kl_map_get(&u->accounts, user);
    if (a == NULL) {
        a = kl_xcalloc(1, sizeof(*a));
        kl_map_put(&u->accounts, user, a);
    }
    advance(a, hour);
    a->bytes[a->hour % HOURS] += bytes;
    pthread_mutex_unlock(&u->lock);
}

/* Returns the time until the account has less than `limit` bytes. That is when the latest hour expires whose sum,
 * together with those of all later hours, reaches the limit. */
static int64_t wait_us(struct account *a, uint64_t limit, int64_t now_us) {
    advance(a, now_us / KL_US_PER_HOUR);
    uint64_t bytes = 0;
    for (int64_t h = a->hour; h > a->hour - HOURS && h >= 0; h--) {
        bytes += a->bytes[h % HOURS];
        if (bytes >= limit) {
            return (h + HOURS) * KL_US_PER_HOUR - now_us;
        }
    }
    return 0;
}

unsigned kl__key_usage_wait_s(struct kl__key_usage *u, struct kl_slice user, uint64_t limit) {
    pthread_mutex_lock(&u->lock);
    struct account *a = kl_map_get(&u->accounts, user);
    int64_t us = a != NULL ? wait_us(a, limit, kl_clock_wall_us()) : 0;
    pthread_mutex_unlock(&u->lock);
    return (unsigned)((us + KL_US_PER_SEC - 1) / KL_US_PER_SEC);
}
