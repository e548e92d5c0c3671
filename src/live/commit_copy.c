#include "live/commit_copy.h"

#include "kv/recent.h"
#include "storage/writer/matcher.h"

#define HELD_MS_MAX 30000
#define LARGE_BYTES ((size_t)4 << 20)

bool kl_live__merge_key_update(const struct kl_change *changes, size_t n, size_t i, struct kl_change *ret) {
    const struct kl_change *first = &changes[i], *second = first + 1;
    struct kl_row_head head;
    if (i + 1 == n || first->op != KL_CHANGE_DELETE || second->op != KL_CHANGE_INSERT ||
        first->table->id != second->table->id || !kl_slice_eq(first->user, second->user) ||
        kl_row_head(first->new_row, first->seq, &head) != KL_OK || !head.moved) {
        return false;
    }
    *ret = *second;
    ret->op = KL_CHANGE_UPDATE;
    ret->prev_seq = first->prev_seq;
    ret->old_row = first->old_row;
    return true;
}

static struct kl_slice owner_of(const struct kl_change *c) {
    return kl_table_is_shared(c->table) ? KL_SLICE_NONE : c->user;
}

static bool is_observed(struct kl_live__registry *r, const struct kl_change *c) {
    const struct kl_live__partition *p = kl_live__registry_partition(r, c->table->id, owner_of(c));
    return p != NULL && p->n_observers > 0 && c->op != KL_CHANGE_MANY;
}

/* Returns an upper bound for the size of the copy, which is computed once for each commit. */
static size_t measure(struct kl_live__registry *r) {
    if (r->commit.copy_bytes == 0) {
        r->commit.copy_bytes = sizeof(struct kl_live__commit_copy);
        for (const struct kl_change *c = r->commit.changes; c < r->commit.changes + r->commit.n; c++) {
            if (is_observed(r, c)) {
                r->commit.copy_bytes +=
                    sizeof(struct kl_live__operation) + c->user.len + c->new_row.len + c->old_row.len;
            }
        }
    }
    return r->commit.copy_bytes;
}

/* Copies bytes to the space that precedes *end, and moves *end to their start. */
static struct kl_slice prepend(char **end, struct kl_slice bytes) {
    *end -= bytes.len;
    return bytes.len > 0 ? kl_slice(memcpy(*end, bytes.ptr, bytes.len), bytes.len) : KL_SLICE_NONE;
}

/* Sets the member `first` of each operation. */
static void link_versions(struct kl_live__commit_copy *copy) {
    struct kl_map by_seq;
    kl_map_init(&by_seq);
    for (struct kl_live__operation *op = copy->at; op < copy->at + copy->n; op++) {
        const struct kl_live__operation *previous =
            op->op != KL_CHANGE_INSERT ? kl_map_get(&by_seq, kl_slice(&op->prev_seq, sizeof(op->prev_seq))) : NULL;
        op->first = previous != NULL && previous->table_id == op->table_id ? previous->first : op;
        if (op->op != KL_CHANGE_DELETE) {
            kl_map_put(&by_seq, kl_slice(&op->seq, sizeof(op->seq)), op);
        }
    }
    kl_map_deinit(&by_seq);
}

/* Copies the observed operations of the current commit. Returns NULL if out of memory. */
static struct kl_live__commit_copy *copy_operations(struct kl_live__registry *r) {
    struct kl_live *l = r->live;
    size_t bytes = measure(r);
    struct kl_live__commit_copy *copy = malloc(bytes);
    if (copy == NULL) {
        return NULL;
    }

    struct kl_snapshot *reported = kl__matcher_snapshot();
    *copy = (struct kl_live__commit_copy){.refs = 1,
        .live = l,
        .bytes = bytes,
        .snap = reported != NULL ? kl_snapshot_ref(reported) : kl_snapshot_take(l->store),
        .committed_us = kl_clock_wall_us(),
        .committed_ns = r->committed_ns};

    char *end = (char *)copy + bytes;
    for (size_t i = 0; i < r->commit.n; i++) {
        struct kl_change c = r->commit.changes[i];
        i += kl_live__merge_key_update(r->commit.changes, r->commit.n, i, &c);
        if (is_observed(r, &c)) {
            struct kl_live__operation *to = &copy->at[copy->n++];
            *to =
                (struct kl_live__operation){.table_id = c.table->id, .op = c.op, .seq = c.seq, .prev_seq = c.prev_seq};
            to->owner = prepend(&end, owner_of(&c));
            to->new_row = prepend(&end, c.new_row);
            to->old_row = prepend(&end, c.old_row);
        }
    }

    if (kl__matcher_preceding_snapshot() != NULL) {
        copy->preceding = kl_snapshot_ref(kl__matcher_preceding_snapshot());
        link_versions(copy);
    }
    return copy;
}

/* ---- eviction ---- */

/* Large commits have their own list and budget, so that they cannot displace small ones. */
static struct kl_lru *list_of(const struct kl_live__commit_copy *copy) {
    return &copy->live->commits[copy->bytes > LARGE_BYTES];
}

static bool has_expired(const struct kl_live__commit_copy *copy) {
    return (kl_clock_mono_ns() - copy->committed_ns) / 1000000 > HELD_MS_MAX;
}

/* Takes the copy from a handle, and returns its reference or NULL. The caller holds live->lock. */
static struct kl_live__commit_copy *detach(struct kl_live__commit *c) {
    struct kl_live__commit_copy *copy = c->copy;
    if (copy != NULL) {
        kl_lru_remove(list_of(copy), &c->lru);
        c->copy = NULL;
    }
    return copy;
}

/* Evicts the oldest copies while they have expired, or the later ones fill the budget. A copy's own size does not
 * count, because the writer thread has already held that commit in memory. */
static void evict(struct kl_live *l, struct kl_lru *list) {
    for (bool is_due = true; is_due;) {
        pthread_mutex_lock(&l->lock);
        struct kl_live__commit *c = KL_LRU_OLDEST(struct kl_live__commit, list);
        is_due = c != NULL && (list->bytes - c->copy->bytes >= list->max_bytes || has_expired(c->copy));
        struct kl_live__commit_copy *copy = is_due ? detach(c) : NULL;
        pthread_mutex_unlock(&l->lock);
        kl_live__commit_unpin(copy);
    }
}

/* ---- interface ---- */

struct kl_live__commit *kl_live__commit_copy(struct kl_live__registry *r) {
    if (r->commit.copy != NULL) {
        return r->commit.copy;
    }
    struct kl_live *l = r->live;
    evict(l, &l->commits[0]);
    evict(l, &l->commits[1]);
    struct kl_live__commit_copy *copy = copy_operations(r);
    if (copy == NULL) {
        return NULL;
    }

    struct kl_live__commit *c = r->commit.copy = kl_xmalloc(sizeof(*c));
    pthread_mutex_lock(&l->lock);
    *c = (struct kl_live__commit){.refs = 1, .live = l, .copy = copy};
    kl_lru_add(list_of(copy), &c->lru, copy->bytes);
    pthread_mutex_unlock(&l->lock);
    return c;
}

void kl_live__commit_unref(struct kl_live__commit *c) {
    if (c != NULL && atomic_fetch_sub(&c->refs, 1) == 1) {
        pthread_mutex_lock(&c->live->lock);
        struct kl_live__commit_copy *copy = detach(c);
        pthread_mutex_unlock(&c->live->lock);
        kl_live__commit_unpin(copy);
        free(c);
    }
}

struct kl_live__commit_copy *kl_live__commit_pin(struct kl_live__commit *c) {
    pthread_mutex_lock(&c->live->lock);
    struct kl_live__commit_copy *copy = c->copy != NULL && !has_expired(c->copy) ? c->copy : NULL;
    if (copy != NULL) {
        copy->refs++;
    }
    pthread_mutex_unlock(&c->live->lock);
    return copy;
}

void kl_live__commit_unpin(struct kl_live__commit_copy *copy) {
    if (copy != NULL && atomic_fetch_sub(&copy->refs, 1) == 1) {
        kl_snapshot_release(copy->live->store, copy->snap);
        kl_snapshot_release(copy->live->store, copy->preceding);
        free(copy);
    }
}
