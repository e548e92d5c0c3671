/* Tracks the readers that wait at the tail of a stream, and the number of live readers per user.
 *
 * Waiters are indexed by a hash of their stream's key. After a hash collision, a reader that is woken for another
 * stream reads nothing and waits again. A commit between a reader's read and its wait must not be missed, so every
 * wake-up increments a counter (the stamp). The reader takes the stamp before reading, and compares it under the lock
 * before waiting. */
#include "modules/durable/internal.h"
#include "modules/state.h"

#include <stdlib.h>

#define STAMPS 4096 /* number of wake-up counters; streams share them by hash */

struct kl__durable {
    pthread_mutex_t lock;
    struct kl_map waiters; /* maps a stream's hash to its first waiter; protected by lock */
    struct kl_map readers; /* maps a user to the number of live readers; protected by lock */
    _Atomic uint64_t stamps[STAMPS];
};

struct kl__durable *kl__durable_new(void) {
    struct kl__durable *d = kl_xcalloc(1, sizeof(*d));
    pthread_mutex_init(&d->lock, NULL);
    return d;
}

void kl__durable_free(struct kl__durable *d) {
    if (d != NULL) {
        kl_map_deinit(&d->waiters);
        kl_map_deinit(&d->readers);
        pthread_mutex_destroy(&d->lock);
        free(d);
    }
}

const struct kl_durable_options *kl_durable_options(const struct kl_engine *e) { return &e->options.durable; }

/* ---- reader limit ---- */

bool kl_durable_enter(struct kl_engine *e, struct kl_slice user) {
    struct kl__durable *d = e->modules->durable;
    pthread_mutex_lock(&d->lock);
    uintptr_t n = (uintptr_t)kl_map_get(&d->readers, user);
    bool fits = n < e->options.durable.max_user_readers;
    if (fits) {
        kl_map_put(&d->readers, user, (void *)(n + 1));
    }
    pthread_mutex_unlock(&d->lock);
    return fits;
}

void kl_durable_leave(struct kl_engine *e, struct kl_slice user) {
    struct kl__durable *d = e->modules->durable;
    pthread_mutex_lock(&d->lock);
    uintptr_t n = (uintptr_t)kl_map_get(&d->readers, user);
    KL_ASSERT(n > 0);
    if (n > 1) {
        (void)kl_map_put(&d->readers, user, (void *)(n - 1));
    } else {
        (void)kl_map_del(&d->readers, user);
    }
    pthread_mutex_unlock(&d->lock);
}

/* ---- waiting ---- */

uint64_t kl__durable_hash(struct kl_slice user, struct kl_slice path) {
    return kl_slice_hash(user) * 31 + kl_slice_hash(path);
}

uint64_t kl__durable_stamp(struct kl_engine *e, uint64_t hash) { return e->modules->durable->stamps[hash % STAMPS]; }

static struct kl_slice key_of(const uint64_t *hash) { return kl_slice(hash, sizeof(*hash)); }

void kl_durable_wait(struct kl_engine *e, struct kl_durable_waiter *w, const struct kl_durable_read *read) {
    struct kl__durable *d = e->modules->durable;
    uint64_t hash = read->hash;
    pthread_mutex_lock(&d->lock);
    KL_ASSERT(!w->waits);
    if (kl__durable_stamp(e, hash) != read->stamp) {
        kl_loop_post(w->loop, &w->task);
    } else {
        w->waits = true;
        w->hash = hash;
        w->prev = NULL;
        w->next = kl_map_put(&d->waiters, key_of(&hash), w);
        if (w->next != NULL) {
            w->next->prev = w;
        }
    }
    pthread_mutex_unlock(&d->lock);
}

void kl_durable_interrupt(struct kl_engine *e, struct kl_durable_waiter *w) {
    struct kl__durable *d = e->modules->durable;
    pthread_mutex_lock(&d->lock);
    if (w->waits) {
        if (w->next != NULL) {
            w->next->prev = w->prev;
        }
        if (w->prev != NULL) {
            w->prev->next = w->next;
        } else if (w->next != NULL) {
            kl_map_put(&d->waiters, key_of(&w->hash), w->next);
        } else {
            kl_map_del(&d->waiters, key_of(&w->hash));
        }
        w->waits = false;
        kl_loop_post(w->loop, &w->task);
    }
    pthread_mutex_unlock(&d->lock);
}

static void wake_list(struct kl_durable_waiter *w) {
    for (struct kl_durable_waiter *next; w != NULL; w = next) {
        next = w->next;
        w->waits = false;
        kl_loop_post(w->loop, &w->task);
    }
}

void kl__durable_wake(struct kl_engine *e, uint64_t hash) {
    struct kl__durable *d = e->modules->durable;
    pthread_mutex_lock(&d->lock);
    d->stamps[hash % STAMPS]++;
    wake_list(kl_map_del(&d->waiters, key_of(&hash)));
    pthread_mutex_unlock(&d->lock);
}

void kl__durable_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner) {
    struct kl__durable *d = e->modules->durable;
    const struct kl_map_entry *en;
    pthread_mutex_lock(&d->lock);
    for (size_t i = 0; i < STAMPS; i++) {
        d->stamps[i]++;
    }
    for (size_t it = 0; (en = kl_map_next(&d->waiters, &it)) != NULL;) {
        wake_list(en->value);
    }
    kl_map_clear(&d->waiters);
    pthread_mutex_unlock(&d->lock);
}
