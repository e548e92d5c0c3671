/* Shares performance.max_connections between callers, in every protocol. Any event loop may call these functions.
 *
 * A connection counts for its *holder*, which is the untrusted caller that has last authenticated on it. Until then, it
 * belongs to a common holder for unidentified clients. The connections of administrators, backends and nodes have no
 * holder, nor do those from this machine until they authenticate, upgrade or delay a body. They are never evicted.
 *
 * An eighth of the limit, up to RESERVE_MAX, is a reserve that untrusted callers cannot keep:
 *
 * - A caller that would use the reserve replaces a connection of a larger holder, or is rejected.
 * - Once half of the reserve is used, each new connection evicts the oldest one of the largest holder. A caller keeps
 *   its last connection, and unidentified clients keep a quarter of the reserve, so that they have time to log in.
 *
 * Connections are identified by their descriptors, which survive a change of the protocol. An eviction only shuts the
 * socket down, and the loop that owns it then closes it as if the client had left. The lock ensures that the descriptor
 * has not been reused. */
#include "net/core/internal.h"

#include <stdlib.h>
#include <sys/socket.h>

#define RESERVE_MAX 1024
#define NO_FD (-1)

struct holder {
    uint64_t caller;
    LIST_ENTRY(holder) by_count;
    uint32_t count;
    int oldest, newest;
};

struct entry {
    struct holder *holder; /* NULL if the connection has none */
    int older, newer;
    bool is_evicted;
};

LIST_HEAD(holder_list, holder);

struct kl_net__holders {
    uint32_t max_each, reserve;
    _Atomic uint64_t n_evicted; /* connections that have been evicted but are not closed yet */
    pthread_mutex_t lock;       /* protects the following fields */
    struct entry *entries;      /* by descriptor */
    size_t n_entries;
    struct holder unidentified;
    struct kl_map by_caller;      /* the other holders; owned */
    struct holder_list *by_count; /* the same, in one list for each count from 1 to max_each */
    uint32_t largest;             /* the highest of their counts */
};

struct kl_net__holders *kl_net__holders_new(uint32_t max_connections) {
    struct kl_net__holders *all = kl_xcalloc(1, sizeof *all);
    all->max_each = KL_MAX(max_connections / 4, 1u);
    all->reserve = KL_MIN(max_connections / 8, (uint32_t)RESERVE_MAX);
    all->unidentified = (struct holder){.oldest = NO_FD, .newest = NO_FD};
    all->by_count = kl_xcalloc((size_t)all->max_each + 1, sizeof *all->by_count);
    kl_map_init(&all->by_caller);
    pthread_mutex_init(&all->lock, NULL);
    return all;
}

void kl_net__holders_free(struct kl_net__holders *all) {
    struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&all->by_caller, &at)) != NULL;) {
        free(e->value);
    }
    kl_map_deinit(&all->by_caller);
    pthread_mutex_destroy(&all->lock);
    free(all->by_count);
    free(all->entries);
    free(all);
}

/* ---- with the lock held ---- */

static struct entry *entry_of(struct kl_net__holders *all, int fd) {
    size_t before = all->n_entries;
    KL_GROW(all->entries, all->n_entries, (size_t)fd + 1);
    memset(all->entries + before, 0, (all->n_entries - before) * sizeof *all->entries);
    return &all->entries[fd];
}

/* Sets a count that differs by one from the previous one. Frees a caller's holder if it has no connections left. */
static void set_count(struct kl_net__holders *all, struct holder *h, uint32_t count) {
    if (h == &all->unidentified) {
        h->count = count;
        return;
    }
    if (h->count > 0) {
        LIST_REMOVE(h, by_count);
    }
    h->count = count;
    if (count > 0) {
        LIST_INSERT_HEAD(&all->by_count[count], h, by_count);
    } else {
        kl_map_del(&all->by_caller, kl_slice(&h->caller, sizeof h->caller));
        free(h);
    }
    if (count > all->largest || LIST_EMPTY(&all->by_count[all->largest])) {
        all->largest = count;
    }
}

static void unlink_entry(struct kl_net__holders *all, struct entry *e) {
    struct holder *h = e->holder;
    if (h != NULL) {
        *(e->older != NO_FD ? &all->entries[e->older].newer : &h->oldest) = e->newer;
        *(e->newer != NO_FD ? &all->entries[e->newer].older : &h->newest) = e->older;
        e->holder = NULL;
        set_count(all, h, h->count - 1);
    }
}

static void link_entry(struct kl_net__holders *all, int fd, struct holder *h) {
    all->entries[fd] = (struct entry){.holder = h, .older = h->newest, .newer = NO_FD};
    *(h->newest != NO_FD ? &all->entries[h->newest].newer : &h->oldest) = fd;
    h->newest = fd;
    set_count(all, h, h->count + 1);
}

static void evict_oldest(struct kl_net__holders *all, struct holder *h) {
    int fd = h->oldest;
    unlink_entry(all, &all->entries[fd]);
    all->entries[fd].is_evicted = true;
    all->n_evicted++;
    (void)shutdown(fd, SHUT_RDWR);
}

/* Gives a connection without a holder to an untrusted caller. `is_new` is false if another such caller had it. */
static enum kl_rc add_to_caller(struct kl_net *n, int fd, uint64_t caller, bool is_new, struct kl_err *err) {
    struct kl_net__holders *all = n->holders;
    const struct kl_slice key = kl_slice(&caller, sizeof caller);
    struct holder *h = kl_map_get(&all->by_caller, key);
    uint32_t count = h != NULL ? h->count : 0;
    if (count >= all->max_each) {
        return kl_fail(err, KL_E_OVERLOADED,
            "a caller can have at most %u connections, a quarter of performance.max_connections", all->max_each);
    }
    if (is_new &&
        kl_net__open_connections(n) + all->reserve > (uint64_t)n->options.max_connections + all->unidentified.count) {
        if (all->largest < count + 2) {
            return kl_fail(err, KL_E_OVERLOADED, "the server has nearly reached performance.max_connections");
        }
        evict_oldest(all, LIST_FIRST(&all->by_count[all->largest]));
    }

    if (h == NULL) {
        h = kl_xmalloc(sizeof *h);
        *h = (struct holder){.caller = caller, .oldest = NO_FD, .newest = NO_FD};
        kl_map_put(&all->by_caller, key, h);
    }
    link_entry(all, fd, h);
    return KL_OK;
}

/* ---- interface ---- */

uint64_t kl_net__open_connections(const struct kl_net *n) {
    uint64_t evicted = n->holders->n_evicted, open = n->connections;
    return open - KL_MIN(evicted, open);
}

void kl_net__holders_make_space(struct kl_net *n) {
    struct kl_net__holders *all = n->holders;
    if (kl_net__open_connections(n) + all->reserve / 2 < n->options.max_connections) {
        return;
    }
    pthread_mutex_lock(&all->lock);
    if (all->unidentified.count > all->reserve / 4 && all->unidentified.count >= all->largest) {
        evict_oldest(all, &all->unidentified);
    } else if (all->largest > 1) {
        evict_oldest(all, LIST_FIRST(&all->by_count[all->largest]));
    }
    pthread_mutex_unlock(&all->lock);
}

void kl_net__holder_reset(struct kl_net__transport *w) {
    struct kl_net__holders *all = w->loop->net->holders;
    pthread_mutex_lock(&all->lock);
    struct entry *e = entry_of(all, w->fd);
    if (!e->is_evicted) {
        unlink_entry(all, e);
        link_entry(all, w->fd, &all->unidentified);
    }
    pthread_mutex_unlock(&all->lock);
}

enum kl_rc kl_net__holder_set(struct kl_net__transport *w, uint64_t caller, struct kl_err *err) {
    struct kl_net__holders *all = w->loop->net->holders;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&all->lock);
    struct entry *e = entry_of(all, w->fd);
    bool is_new = e->holder == NULL || e->holder == &all->unidentified;
    if (!e->is_evicted && (is_new || e->holder->caller != caller)) {
        unlink_entry(all, e);
        rc = caller != KL_NET__TRUSTED ? add_to_caller(w->loop->net, w->fd, caller, is_new, err) : KL_OK;
    }
    if (rc != KL_OK) {
        link_entry(all, w->fd, &all->unidentified);
    }
    pthread_mutex_unlock(&all->lock);
    return rc;
}

void kl_net__holder_remove(struct kl_net__transport *w) {
    struct kl_net__holders *all = w->loop->net->holders;
    pthread_mutex_lock(&all->lock);
    struct entry *e = entry_of(all, w->fd);
    unlink_entry(all, e);
    all->n_evicted -= e->is_evicted;
    e->is_evicted = false;
    w->loop->net->connections--;
    pthread_mutex_unlock(&all->lock);
}
