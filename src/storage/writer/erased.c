/* The in-memory set of users who are being erased. Every write checks that its user is not in the set. The persistent
 * records are managed by users/erasure/record.c. */
#include "storage/writer/erased.h"
#include "auth/auth.h"
#include "storage/writer/writer.h"

#include <stdlib.h>

#define RETENTION_NS ((int64_t)60 * 1000000000) /* long enough for every connection to notice an erasure */

struct erased {
    int64_t visible_ns; /* start of the erasure, and later the time at which the user's rows were found removed */
    bool is_removed;
    int64_t done_ns; /* time at which the erasure finished, or 0 if it is in progress */
};
struct holder {
    int64_t oldest_ns, recalled_ns;
};
struct kl__erased {
    pthread_rwlock_t lock; /* leaf lock: no other lock is acquired while it is held */
    /* User -> struct erased; protected by lock. A finished erasure is kept while any older request is running. */
    struct kl_map users;
    _Atomic size_t n;
    _Atomic int64_t changed_ns;
    struct kl_map holders; /* address of a connection -> struct holder; protected by lock */
};

struct kl__erased *kl__erased_new(void) {
    struct kl__erased *x = kl_xcalloc(1, sizeof(*x));
    pthread_rwlock_init(&x->lock, NULL);
    kl_map_init(&x->users);
    return x;
}

void kl__erased_free(struct kl__erased *x) {
    struct kl_map_entry *en;
    for (size_t it = 0; x != NULL && (en = kl_map_next(&x->users, &it)) != NULL;) {
        free(en->value);
    }
    if (x != NULL) {
        kl_map_deinit(&x->users);
        kl_map_deinit(&x->holders);
        pthread_rwlock_destroy(&x->lock);
        free(x);
    }
}

void kl__erased_set(struct kl_engine *e, struct kl_slice user, bool erased) {
    struct kl__erased *x = e->erased;
    pthread_rwlock_wrlock(&x->lock);
    struct erased *one = kl_map_get(&x->users, user);
    bool starts = erased && (one == NULL || one->done_ns != 0);
    if (one == NULL) {
        one = kl_xcalloc(1, sizeof(*one));
        kl_map_put(&x->users, user, one);
    }
    if (starts) {
        *one = (struct erased){.visible_ns = kl_clock_mono_ns()};
    }
    one->done_ns = erased ? 0 : kl_clock_mono_ns();
    x->changed_ns = kl_clock_mono_ns();
    x->n = x->users.count;
    pthread_rwlock_unlock(&x->lock);
}

int64_t kl__erased_changed_ns(const struct kl_engine *e) { return e->erased->changed_ns; }

void kl__erased_mark_removed(struct kl_engine *e, struct kl_slice user) {
    struct kl__erased *x = e->erased;
    pthread_rwlock_wrlock(&x->lock);
    struct erased *one = kl_map_get(&x->users, user);
    if (one != NULL && !one->is_removed) {
        one->is_removed = true;
        one->visible_ns = kl_clock_mono_ns();
    }
    pthread_rwlock_unlock(&x->lock);
}

void kl__erased_forget(struct kl_engine *e, int64_t before_ns) {
    struct kl__erased *x = e->erased;
    struct kl_map left;
    struct kl_map_entry *en;
    kl_map_init(&left);
    pthread_rwlock_wrlock(&x->lock);
    for (size_t it = 0; (en = kl_map_next(&x->users, &it)) != NULL;) {
        struct erased *one = en->value;
        if (one->done_ns != 0 && one->done_ns < before_ns - RETENTION_NS) {
            free(one);
        } else {
            kl_map_put(&left, kl_slice(en->key, en->key_len), one);
        }
    }
    kl_map_deinit(&x->users);
    x->users = left;
    x->n = left.count;
    pthread_rwlock_unlock(&x->lock);
}

bool kl__is_erased_since(const struct kl_engine *e, struct kl_slice user, int64_t since_ns) {
    struct kl__erased *x = e->erased;
    if (x->n == 0) {
        return false;
    }
    pthread_rwlock_rdlock(&x->lock);
    const struct erased *one = kl_map_get(&x->users, user);
    bool erased = one != NULL && (one->done_ns == 0 || one->done_ns >= since_ns);
    pthread_rwlock_unlock(&x->lock);
    return erased;
}

bool kl__any_erased_since(const struct kl_engine *e, struct kl_slice pattern, int64_t since_ns) {
    struct kl__erased *x = e->erased;
    const struct kl_map_entry *en;
    bool any = false;
    pthread_rwlock_rdlock(&x->lock);
    for (size_t it = 0; !any && (en = kl_map_next(&x->users, &it)) != NULL;) {
        const struct erased *one = en->value;
        any = one->visible_ns >= since_ns && kl_acts_for_user(pattern, kl_slice(en->key, en->key_len));
    }
    pthread_rwlock_unlock(&x->lock);
    return any;
}

bool kl__is_erased(const struct kl_engine *e, struct kl_slice user) { return kl__is_erased_since(e, user, INT64_MAX); }

/* ---- open results ---- */

int64_t kl__results_track(struct kl_engine *e, const void *connection, int64_t oldest_ns) {
    struct kl__erased *x = e->erased;
    const struct kl_slice key = kl_slice(&connection, sizeof(connection));
    pthread_rwlock_wrlock(&x->lock);
    struct holder *h = kl_map_get(&x->holders, key);
    int64_t recalled_ns = h != NULL && oldest_ns != 0 && oldest_ns < h->recalled_ns ? h->recalled_ns : 0;
    if (oldest_ns == 0) {
        free(kl_map_del(&x->holders, key));
    } else {
        h = h != NULL ? h : kl_xmalloc(sizeof(*h));
        *h = (struct holder){oldest_ns, recalled_ns};
        kl_map_put(&x->holders, key, h);
    }
    pthread_rwlock_unlock(&x->lock);
    return recalled_ns;
}

bool kl__results_recall(struct kl_engine *e, int64_t before_ns) {
    struct kl__erased *x = e->erased;
    const struct kl_map_entry *en;
    bool any = false;
    pthread_rwlock_wrlock(&x->lock);
    for (size_t it = 0; (en = kl_map_next(&x->holders, &it)) != NULL;) {
        struct holder *h = en->value;
        if (h->oldest_ns < before_ns) {
            h->recalled_ns = h->recalled_ns != 0 ? h->recalled_ns : before_ns;
            any = true;
        }
    }
    pthread_rwlock_unlock(&x->lock);
    return any;
}
