/* Loads cached partitions and their indexes, and keeps them consistent with the store.
 *
 * Visibility: _seq increases with each commit of a shard, and each commit records its highest _seq. A store snapshot
 * thus corresponds to a number, and a reader sees the row versions and deletions up to that number. Changes are applied
 * to the cache before they commit, while no snapshot can see them yet. The cache is therefore never behind the store,
 * so readers never wait for a writer and can combine both in one statement. If a commit fails, the partitions that it
 * changed are dropped before the next commit could make those changes visible.
 *
 * Loading: the partition is first added to the cache, so that later commits append their changes to its backlog. Once
 * all earlier commits have ended, the loader reads a snapshot, and then applies the backlog entries that the snapshot
 * did not include. An index is built from the cached rows, using the backlog in the same manner.
 *
 * Only the bytes of large updated rows are freed individually (cached_rows.c). When dead rows make up half of a
 * partition, it is dropped, and is loaded again if it is still being read. */
#include "storage/cache/index_cache.h"
#include "storage/cache/internal.h"

#include <stdlib.h>

#define BACKLOG_BYTES ((size_t)64 << 20)
/* allowed excess of dead over live rows, so that a small, busy partition is not dropped constantly */
#define DEAD_ROWS 8192
#define ENTRY_BYTES_GUESS 80
#define RECLAIM_BYTES ((size_t)64 << 10) /* bytes of dead rows from which a commit does not leave them to the sweep */

/* ---- applying one change; the caller holds the partition's lock ---- */

/* Appends a change to the backlog of changes that arrive during a load, or sets p->overflow if the backlog is full.
 * `copy` must be true if the row's bytes are not stored in the cached partition. */
static void append_backlog(
    struct kl__cached_partition *p, int64_t seq, int64_t prev_seq, struct kl_slice row, bool copy) {
    size_t bytes = sizeof(struct kl__backlog) + (copy ? row.len : 0);
    p->overflow = p->overflow || p->backlog_bytes + bytes > KL_MIN(BACKLOG_BYTES, p->cache->max_bytes);
    if (p->overflow) {
        return;
    }
    struct kl__backlog *b = kl_xmalloc(bytes);
    *b = (struct kl__backlog){.seq = seq, .prev_seq = prev_seq, .row = row};
    if (copy && row.len > 0) {
        b->row.ptr = memcpy(b + 1, row.ptr, row.len);
    }
    *p->backlog_end = b;
    p->backlog_end = &b->next;
    p->backlog_bytes += bytes;
}

static void end_backlog(struct kl__cached_partition *p) {
    for (struct kl__backlog *b = p->backlog, *next; b != NULL; b = next) {
        next = b->next;
        free(b);
    }
    p->backlog = NULL;
    p->backlog_end = &p->backlog;
    p->backlog_bytes = 0;
    p->loading = p->overflow = false;
}

/* Applies a change to the cached rows. Points c->row at the cached copy and sets c->old_row. Returns false if the
 * partition must be dropped. */
static bool change_rows(struct kl__cached_partition *p, struct kl__index_change *c) {
    if (c->seq <= p->newest || (c->prev_seq > 0 && !kl__cached_rows_mark_dead(p, c->prev_seq, c->seq, &c->old_row))) {
        return false;
    }
    p->newest = c->seq;
    return c->row.len == 0 || kl__cached_rows_append(p, c->seq, c->prev_seq > 0, &c->row);
}

/* Applies a change to the partition's rows and indexes, and adds it to the backlog during a load. Returns false if the
 * partition must be dropped, because the change cannot be applied or too many rows are dead. */
static bool apply_change(struct kl__cached_partition *p, const struct kl_change *change, int64_t committed) {
    struct kl__index_change c = {.table = change->table,
        .seq = change->seq,
        .prev_seq = change->prev_seq,
        .row = change->op != KL_CHANGE_DELETE ? change->new_row : KL_SLICE_NONE,
        .committed = committed};
    if (change->op == KL_CHANGE_MANY || (p->ready && !change_rows(p, &c))) {
        return false;
    }
    if (p->loading) {
        append_backlog(p, c.seq, c.prev_seq, c.row, !p->ready);
    }
    if (p->ready) {
        kl__cached_indexes_change(p, &c);
    }
    return !p->ready || p->dead <= p->rows - p->dead + DEAD_ROWS;
}

/* ---- commits ---- */

static struct kl_slice owner_of(const struct kl_change *c) {
    return c->table->type == KL_TABLE_USER ? c->user : KL_SLICE_NONE;
}

/* Advances *at past the consecutive changes that affect the same partition as changes[*at]. Returns a reference to that
 * partition, or NULL if it is not cached. */
static struct kl__cached_partition *next_run(
    struct kl__partition_cache *r, const struct kl__cache_commit *c, size_t *at) {
    const struct kl_change *first = &c->changes[*at];
    do {
        ++*at;
    } while (*at < c->n && c->changes[*at].table->id == first->table->id &&
             kl_slice_eq(owner_of(&c->changes[*at]), owner_of(first)));
    return kl_table_is_stored(first->table) ? kl__cached_partition_hold(r, first->table->id, owner_of(first)) : NULL;
}

void kl__cache_commit_begin(struct kl__partition_cache *r, struct kl__cache_commit *c) {
    if (c->n == 0) {
        return;
    }

    /* Register before looking for cached partitions. A loader that adds a partition too late for this commit to find it
     * then waits for the commit, so that its snapshot includes the changes (kl__cache_load_begin). */
    pthread_mutex_lock(&r->lock);
    c->epoch = r->epoch;
    r->commits[c->epoch]++;
    pthread_mutex_unlock(&r->lock);

    if (r->count == 0) {
        return;
    }
    int64_t lowest = INT64_MAX;
    for (size_t i = 0; i < c->n; i++) {
        lowest = KL_MIN(lowest, c->changes[i].seq);
    }

    for (size_t from = 0, to = 0; from < c->n; from = to) {
        struct kl__cached_partition *p = next_run(r, c, &to);
        if (p == NULL) {
            continue;
        }
        pthread_mutex_lock(&p->lock);
        while (from < to && apply_change(p, &c->changes[from], lowest - 1)) {
            from++;
        }

        /* A partition that has missed a change must not serve later snapshots. Its current readers keep their
         * references, and their snapshots precede this commit. */
        if (from < to) {
            kl__cached_partition_drop(p);
        }
        pthread_mutex_unlock(&p->lock);
        kl__cached_partition_release(p);
    }
}

/* Records that the store has the commit, so that the rows which it has removed can be freed. */
static void retire_rows(struct kl__partition_cache *r, const struct kl__cache_commit *c) {
    for (size_t at = 0; at < c->n;) {
        if (c->changes[at].prev_seq == 0) {
            at++;
            continue;
        }
        struct kl__cached_partition *p = next_run(r, c, &at);
        if (p == NULL) {
            continue;
        }
        pthread_mutex_lock(&p->lock);
        p->committed.seq = KL_MAX(p->committed.seq, c->changes[at - 1].seq);
        p->committed.position = kl_kv_last_position(c->store);
        if (p->dying_bytes >= RECLAIM_BYTES) {
            kl__cached_rows_reclaim(p, c->store);
        }
        pthread_mutex_unlock(&p->lock);
        kl__cached_partition_release(p);
    }
}

void kl__cache_commit_end(struct kl__partition_cache *r, const struct kl__cache_commit *c, bool committed) {
    if (c->n == 0) {
        return;
    }

    if (committed && c->store != NULL && r->count > 0) {
        retire_rows(r, c);
    }

    /* Applied changes cannot be undone, and the stamp of the next commit would make them visible. */
    for (size_t at = 0; !committed && at < c->n;) {
        struct kl__cached_partition *p = next_run(r, c, &at);
        if (p != NULL) {
            kl__cached_partition_drop(p);
            kl__cached_partition_release(p);
        }
    }

    pthread_mutex_lock(&r->lock);
    KL_ASSERT(r->commits[c->epoch] > 0);
    if (--r->commits[c->epoch] == 0 && c->epoch != r->epoch) {
        pthread_cond_signal(&r->commit_ended);
    }
    pthread_mutex_unlock(&r->lock);
}

/* ---- loading ---- */

struct kl__cached_partition *kl__cache_load_begin(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes) {
    struct kl__cached_partition *p = kl__cached_partition_insert(r, table, user, expected_bytes);
    if (p != NULL) {
        /* Commits that begin from now on find the partition, and count under the other epoch. Waiting only for the
         * earlier ones ends even if the writers are never idle. */
        pthread_mutex_lock(&r->lock);
        r->epoch = !r->epoch;
        while (r->commits[!r->epoch] > 0) {
            pthread_cond_wait(&r->commit_ended, &r->lock);
        }
        pthread_mutex_unlock(&r->lock);
    }
    return p;
}

bool kl__cache_load_row(struct kl__cached_partition *p, int64_t seq, struct kl_slice row) {
    bool is_newer = seq > p->newest;
    p->newest = seq;
    return is_newer && kl__cached_rows_append(p, seq, false, &row);
}

bool kl__cache_load_end(struct kl__cached_partition *p, const struct kl_table *t, int64_t last_seq) {
    pthread_mutex_lock(&p->lock);
    KL_ASSERT(!p->ready);
    bool ok = t != NULL && !p->overflow;
    p->version = ok ? t->version : 0;
    p->since = last_seq;
    p->loaded = p->newest = KL_MAX(KL_MAX(p->newest, last_seq), 1);

    /* The backlog began before the snapshot was taken, so its changes up to last_seq are already loaded. The lock is
     * held until `ready` is set, so that each later change is either in the backlog or applied directly. */
    for (const struct kl__backlog *b = p->backlog; ok && b != NULL; b = b->next) {
        struct kl__index_change c = {.seq = b->seq, .prev_seq = b->prev_seq, .row = b->row};
        ok = b->seq <= last_seq || change_rows(p, &c);
    }
    end_backlog(p);

    if (!ok) {
        kl__cached_partition_drop(p);
    }
    p->ready = ok;
    pthread_mutex_unlock(&p->lock);
    return ok;
}

bool kl__index_cache_build(struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, bool speculative) {
    if (speculative && p->cache->bytes + p->rows * ENTRY_BYTES_GUESS > p->cache->max_bytes / 2) {
        return false;
    }

    /* The stamp is taken and the backlog is started under one lock, so the backlog has exactly the changes after the
     * stamp. */
    pthread_mutex_lock(&p->lock);
    bool exists = kl__cached_index_exists(p, t, id);
    int64_t stamp = p->newest;
    p->loading = !exists;
    pthread_mutex_unlock(&p->lock);
    if (exists) {
        return true;
    }

    /* The build is slow, so it runs without the lock, which the writer thread needs for every commit to this
     * partition. */
    struct kl__cached_index *x = kl__cached_index_new(p, t, id, stamp);

    pthread_mutex_lock(&p->lock);
    bool ok = x != NULL && !p->overflow;
    for (const struct kl__backlog *b = p->backlog; ok && b != NULL; b = b->next) {
        struct kl__index_change c = {.table = t, .seq = b->seq, .prev_seq = b->prev_seq, .row = b->row};
        ok = (b->prev_seq == 0 || kl__cached_partition_row(p, b->prev_seq, b->prev_seq, &c.old_row)) &&
             kl__cached_index_change(x, &c);
    }
    end_backlog(p);
    if (ok) {
        kl__cached_index_publish(x);
    }
    pthread_mutex_unlock(&p->lock);
    if (!ok) {
        kl__cached_partition_refund(p, kl__cached_index_free(x));
    }
    return ok;
}
