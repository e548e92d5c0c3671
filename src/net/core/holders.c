/* Shares performance.max_connections between callers, in every protocol. Any event loop may call these functions.
 *
 * A connection counts for its *holder*, which is the untrusted caller that has last authenticated on it. Until then, it
 * belongs to a common holder for unidentified clients. That one has a child for each client address, so that a burst of
 * connections from some addresses does not evict another client before it has logged in. The connections of
 * administrators, backends and nodes have no holder, nor do those from this machine until they authenticate, upgrade,
 * delay a body or forward a client's request. They are never evicted.
 *
 * The requests of an account's signed URLs, or *links*, have a separate holder, because anybody can send them. Its
 * connections belong to one child for each client address. Only a child has a limit, so a popular link can use the free
 * connections. A link never replaces a connection on which its account has logged in, and is evicted before those.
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

/* Values of key.part. Any other value is the hash of an address, and identifies a child of LINKS or of the
 * unidentified clients. */
enum { LOGINS, LINKS, FIRST_ADDRESS };

struct key {
    uint64_t caller, part;
};

struct holder {
    struct key key;
    uint64_t serial;    /* the order of creation; of two holders with equal counts, the older one is evicted first */
    uint32_t count;     /* includes the connections of its children */
    int oldest, newest; /* NO_FD if it has children */
    struct holder *parent;
    size_t position;          /* in parent->children */
    struct holder **children; /* a binary heap, whose first element has the highest count */
    size_t n_children, cap_children;
};

struct entry {
    struct holder *holder; /* NULL if the connection has none */
    int older, newer;
    bool is_evicted;
};

struct kl_net__holders {
    uint32_t max_each, reserve;
    _Atomic uint64_t n_evicted; /* connections that have been evicted but are not closed yet */
    pthread_mutex_t lock;       /* protects the following fields */
    struct entry *entries;      /* by descriptor */
    size_t n_entries;
    uint64_t n_created;
    struct holder unidentified;
    struct holder root;   /* the parent of the holders of callers and of their links */
    struct kl_map by_key; /* the descendants of both, each of which has a connection; owned */
};

struct kl_net__holders *kl_net__holders_new(uint32_t max_connections) {
    struct kl_net__holders *all = kl_xcalloc(1, sizeof *all);
    all->max_each = KL_MAX(max_connections / 4, 1u);
    all->reserve = KL_MIN(max_connections / 8, (uint32_t)RESERVE_MAX);
    all->unidentified = (struct holder){.oldest = NO_FD, .newest = NO_FD};
    pthread_mutex_init(&all->lock, NULL);
    return all;
}

static void free_holder(struct holder *h) {
    free(h->children);
    free(h);
}

void kl_net__holders_free(struct kl_net__holders *all) {
    struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&all->by_key, &at)) != NULL;) {
        free_holder(e->value);
    }
    kl_map_deinit(&all->by_key);
    pthread_mutex_destroy(&all->lock);
    free(all->root.children);
    free(all->unidentified.children);
    free(all->entries);
    free(all);
}

/* ---- holders, with the lock held ---- */

static uint32_t count_of(const struct holder *h) { return h != NULL ? h->count : 0; }

static struct holder *child_at(const struct holder *h, size_t i) {
    return h != NULL && i < h->n_children ? h->children[i] : NULL;
}

/* Returns the holder that is evicted first. Either may be NULL. */
static struct holder *larger_of(struct holder *a, struct holder *b) {
    if (a != NULL && b != NULL && a->count == b->count) {
        return b->serial < a->serial ? b : a;
    }
    return count_of(b) > count_of(a) ? b : a;
}

static struct holder *find_holder(const struct kl_net__holders *all, struct key key) {
    return kl_map_get(&all->by_key, kl_slice(&key, sizeof key));
}

/* Returns the holder of `key`, and creates it as a child of `parent` if necessary. */
static struct holder *find_or_add_holder(struct kl_net__holders *all, struct holder *parent, struct key key) {
    struct holder *h = find_holder(all, key);
    if (h == NULL) {
        h = kl_xmalloc(sizeof *h);
        *h = (struct holder){.key = key,
            .serial = all->n_created++,
            .oldest = NO_FD,
            .newest = NO_FD,
            .parent = parent,
            .position = parent->n_children};
        KL_GROW(parent->children, parent->cap_children, parent->n_children + 1);
        parent->children[parent->n_children++] = h;
        kl_map_put(&all->by_key, kl_slice(&key, sizeof key), h);
    }
    return h;
}

static void swap_siblings(struct holder *a, struct holder *b) {
    size_t position = a->position;
    a->position = b->position;
    b->position = position;
    a->parent->children[a->position] = a;
    a->parent->children[b->position] = b;
}

/* Moves a holder to the position in its parent's heap that fits its count. */
static void restore_order(struct holder *h) {
    struct holder **heap = h->parent->children;
    while (h->position > 0 && larger_of(heap[(h->position - 1) / 2], h) == h) {
        swap_siblings(h, heap[(h->position - 1) / 2]);
    }
    for (;;) {
        struct holder *below =
            larger_of(child_at(h->parent, 2 * h->position + 1), child_at(h->parent, 2 * h->position + 2));
        if (larger_of(h, below) == h) {
            return;
        }
        swap_siblings(h, below);
    }
}

/* Changes the count of a holder and of its ancestors. Frees those that have a parent, and no connections left. */
static void add_to_count(struct kl_net__holders *all, struct holder *h, int change) {
    for (struct holder *parent; (parent = h->parent) != NULL; h = parent) {
        h->count += (uint32_t)change;
        if (h->count > 0) {
            restore_order(h);
            continue;
        }
        struct holder *last = parent->children[--parent->n_children];
        if (last != h) {
            swap_siblings(h, last);
            restore_order(last);
        }
        kl_map_del(&all->by_key, kl_slice(&h->key, sizeof h->key));
        free_holder(h);
    }
    h->count += (uint32_t)change;
}

/* ---- connections, with the lock held ---- */

static struct entry *entry_of(struct kl_net__holders *all, int fd) {
    size_t before = all->n_entries;
    KL_GROW(all->entries, all->n_entries, (size_t)fd + 1);
    memset(all->entries + before, 0, (all->n_entries - before) * sizeof *all->entries);
    return &all->entries[fd];
}

static void unlink_entry(struct kl_net__holders *all, struct entry *e) {
    struct holder *h = e->holder;
    if (h != NULL) {
        *(e->older != NO_FD ? &all->entries[e->older].newer : &h->oldest) = e->newer;
        *(e->newer != NO_FD ? &all->entries[e->newer].older : &h->newest) = e->older;
        e->holder = NULL;
        add_to_count(all, h, -1);
    }
}

static void link_entry(struct kl_net__holders *all, int fd, struct holder *h) {
    all->entries[fd] = (struct entry){.holder = h, .older = h->newest, .newer = NO_FD};
    *(h->newest != NO_FD ? &all->entries[h->newest].newer : &h->oldest) = fd;
    h->newest = fd;
    add_to_count(all, h, 1);
}

/* Gives a connection without a holder to the unidentified clients. `address` is a hash. */
static void link_unidentified(struct kl_net__holders *all, int fd, uint64_t address) {
    const struct key key = {KL_NET__TRUSTED, KL_MAX(address, (uint64_t)FIRST_ADDRESS)}; /* no holder has that caller */
    link_entry(all, fd, find_or_add_holder(all, &all->unidentified, key));
}

/* Evicts the oldest connection of a holder, or of its largest child. An account loses its links first. */
static void evict_oldest(struct kl_net__holders *all, const struct holder *h) {
    const struct holder *links = h != &all->unidentified ? find_holder(all, (struct key){h->key.caller, LINKS}) : NULL;
    h = links != NULL ? links : h;
    int fd = h->n_children > 0 ? h->children[0]->oldest : h->oldest;
    unlink_entry(all, &all->entries[fd]);
    all->entries[fd].is_evicted = true;
    all->n_evicted++;
    (void)shutdown(fd, SHUT_RDWR);
}

/* Returns the holder that must lose a connection so that `key` can have another one, or NULL if there is none. */
static struct holder *choose_victim(const struct kl_net__holders *all, struct key key) {
    struct holder *own = find_holder(all, key), *links = find_holder(all, (struct key){key.caller, LINKS});
    struct holder *largest = child_at(&all->root, 0);
    if (key.part == LOGINS) {
        return count_of(largest) >= count_of(own) + 2 ? largest : links;
    }

    if (largest != NULL && largest->key.caller == key.caller && largest->key.part == LOGINS) {
        largest = larger_of(child_at(&all->root, 1), child_at(&all->root, 2));
    }
    if (count_of(largest) >= count_of(links) + 2) {
        return largest;
    }
    return count_of(child_at(links, 0)) >= count_of(own) + 2 ? links : NULL;
}

/* Gives a connection without a holder to that of `key`. `is_new` is false if another untrusted caller had it. */
static enum kl_rc add_to_holder(struct kl_net *n, int fd, struct key key, bool is_new, struct kl_err *err) {
    struct kl_net__holders *all = n->holders;
    if (count_of(find_holder(all, key)) >= all->max_each) {
        return kl_fail(err, KL_E_OVERLOADED,
            "a caller can have at most %u connections, a quarter of performance.max_connections", all->max_each);
    }
    if (is_new &&
        kl_net__open_connections(n) + all->reserve > (uint64_t)n->options.max_connections + all->unidentified.count) {
        struct holder *victim = choose_victim(all, key);
        if (victim == NULL) {
            return kl_fail(err, KL_E_OVERLOADED, "the server has nearly reached performance.max_connections");
        }
        evict_oldest(all, victim);
    }

    struct holder *parent =
        key.part == LOGINS ? &all->root : find_or_add_holder(all, &all->root, (struct key){key.caller, LINKS});
    link_entry(all, fd, find_or_add_holder(all, parent, key));
    return KL_OK;
}

/* Moves a connection to the holder of `key`. Acquires the lock. */
static enum kl_rc set_holder(struct kl_net__transport *w, struct key key, struct kl_err *err) {
    struct kl_net__holders *all = w->loop->net->holders;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&all->lock);
    struct entry *e = entry_of(all, w->fd);
    bool is_new = e->holder == NULL || e->holder->parent == &all->unidentified;
    if (!e->is_evicted && (is_new || e->holder->key.caller != key.caller || e->holder->key.part != key.part)) {
        unlink_entry(all, e);
        rc = key.caller != KL_NET__TRUSTED ? add_to_holder(w->loop->net, w->fd, key, is_new, err) : KL_OK;
    }
    if (rc != KL_OK) { /* the rejected connections of one caller count together until they are closed */
        link_unidentified(all, w->fd, key.caller);
    }
    pthread_mutex_unlock(&all->lock);
    return rc;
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
    struct holder *largest = child_at(&all->root, 0);
    if (all->unidentified.count > all->reserve / 4 && all->unidentified.count >= count_of(largest)) {
        evict_oldest(all, &all->unidentified);
    } else if (count_of(largest) > 1) {
        evict_oldest(all, largest);
    }
    pthread_mutex_unlock(&all->lock);
}

void kl_net__holder_reset(struct kl_net__transport *w, const struct kl_ip *client) {
    struct kl_net__holders *all = w->loop->net->holders;
    pthread_mutex_lock(&all->lock);
    struct entry *e = entry_of(all, w->fd);
    if (!e->is_evicted) {
        unlink_entry(all, e);
        link_unidentified(all, w->fd, kl_slice_hash(kl_ip_limit_key(client)));
    }
    pthread_mutex_unlock(&all->lock);
}

enum kl_rc kl_net__holder_set(struct kl_net__transport *w, uint64_t caller, struct kl_err *err) {
    return set_holder(w, (struct key){caller, LOGINS}, err);
}

enum kl_rc kl_net__holder_set_link(struct kl_net__transport *w, uint64_t owner, uint64_t address, struct kl_err *err) {
    KL_ASSERT(owner != KL_NET__TRUSTED);
    return set_holder(w, (struct key){owner, KL_MAX(address, (uint64_t)FIRST_ADDRESS)}, err);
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
