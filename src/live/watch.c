/* Finds the re-run queries that a change affects. Everything here runs on the writer thread.
 *
 * Each watch is indexed by the reads of its query's latest run (sql/exec/reads.h):
 *
 *     partition --> column sets       the columns that reads constrain; few, because queries differ mostly in values
 *     (column set, key) --> bucket    in one hash map for all partitions
 *     bucket --> intervals            over the range column; each interval belongs to a watch
 *
 * Each version of a changed row therefore costs one lookup per column set, regardless of how many queries watch other
 * rows.
 *
 * A run may read rows that the previous run did not, and the writer thread learns of them only afterwards, so a commit
 * in between could be missed. If the partition has had any commit since the run started, the query therefore runs once
 * more. That run usually reads the same rows, which are watched by then. */
#include "live/registry.h"

#define QUEUED_MAX 200000 /* maximum number of queue entries for one commit to one partition */

struct kl_live__column_set {
    struct kl_read_columns columns;
    size_t n_buckets;
    struct kl_live__column_set *next; /* next combination of filtered columns in the same partition */
};
struct bucket {
    struct kl_live__map_link link; /* entry in registry->buckets */
    struct kl_live__column_set *column_set;
    uint64_t key;
    struct kl_intervals watches;
    size_t n_reads;     /* number of intervals */
    uint64_t closed_no; /* latest commit whose summary has notified all of them */
};

static struct bucket *bucket_of(struct kl_live__map_link *at) { return KL_CONTAINER_OF(at, struct bucket, link); }

static uint32_t bucket_hash(const struct kl_live__column_set *s, uint64_t key) {
    return (uint32_t)((key ^ (uintptr_t)s >> 4) * 0xD6E8FEB86659FD93u >> 32);
}

static struct bucket *find_bucket(
    const struct kl_live__registry *r, const struct kl_live__column_set *s, uint64_t key) {
    for (struct kl_live__map_link *at = kl_live__map_first(&r->buckets, bucket_hash(s, key)); at != NULL;
         at = at->next) {
        if (bucket_of(at)->column_set == s && bucket_of(at)->key == key) {
            return bucket_of(at);
        }
    }
    return NULL;
}

/* Returns the link that points to a column set in the partition's list, or the final NULL link if the set is not
 * there. */
static struct kl_live__column_set **find_column_set(
    struct kl_live__partition *p, const struct kl_read_columns *columns) {
    struct kl_live__column_set **at = &p->column_sets;
    while (*at != NULL && memcmp(&(*at)->columns, columns, sizeof(*columns)) != 0) {
        at = &(*at)->next;
    }
    return at;
}

/* ---- indexing reads ---- */

/* Indexes one read of a watch, creating its column set and its bucket if necessary. */
static void add_read(struct kl_live__registry *r, struct kl_live__watch *w, const struct kl_read *x) {
    struct kl_live__column_set **s = find_column_set(w->part, &x->columns);
    if (*s == NULL) {
        *s = kl_xcalloc(1, sizeof(**s));
        (*s)->columns = x->columns;
    }
    struct bucket *b = find_bucket(r, *s, x->key);
    if (b == NULL) {
        b = kl_xcalloc(1, sizeof(*b));
        *b = (struct bucket){.link.hash = bucket_hash(*s, x->key), .column_set = *s, .key = x->key};
        kl_live__map_add(&r->buckets, &b->link);
        (*s)->n_buckets++;
    }
    kl_intervals_add(&b->watches, x->lo, x->hi, w);
    b->n_reads++;
}

static void remove_read(struct kl_live__registry *r, struct kl_live__watch *w, const struct kl_read *x) {
    struct kl_live__column_set **at = find_column_set(w->part, &x->columns), *s = *at;
    struct bucket *b = find_bucket(r, s, x->key);
    KL_ASSERT(b != NULL);
    kl_intervals_remove(&b->watches, x->lo, w);
    if (--b->n_reads > 0) {
        return;
    }
    kl_live__map_remove(&r->buckets, &b->link);
    free(b);
    if (--s->n_buckets == 0) {
        *at = s->next;
        free(s);
    }
}

/* Calls `change` for each key range that is in read set `a` but not in `b`. Both lists must be sorted. */
static void for_each_difference(struct kl_live__registry *r, struct kl_live__watch *w, struct kl_live__reads a,
    struct kl_live__reads b,
    void (*change)(struct kl_live__registry *r, struct kl_live__watch *w, const struct kl_read *x)) {
    for (size_t i = 0, k = 0; i < a.n; i++) {
        while (k < b.n && kl_reads_cmp(&b.at[k], &a.at[i]) < 0) {
            k++;
        }
        if (k == b.n || kl_reads_cmp(&b.at[k], &a.at[i]) != 0) {
            change(r, w, &a.at[i]);
        }
    }
}

void kl_live__watch_move(struct kl_live__registry *r, struct kl_live__watch *w) {
    for_each_difference(r, w, w->reads, w->wanted, remove_read);
    for_each_difference(r, w, w->wanted, w->reads, add_read);
    free(w->reads.at);
    w->reads = w->wanted;
    w->wanted = (struct kl_live__reads){0};
    w->missed = w->unwatched_ns > 0 && w->part->changed_ns >= w->unwatched_ns;
}

void kl_live__watches_deinit(struct kl_live__registry *r) {
    for (struct kl_live__map_link *at = kl_live__map_next(&r->buckets, NULL), *next; at != NULL; at = next) {
        struct bucket *b = bucket_of(at);
        next = kl_live__map_next(&r->buckets, at);
        if (--b->column_set->n_buckets == 0) {
            free(b->column_set);
        }
        kl_intervals_deinit(&b->watches);
        free(b);
    }
    kl_live__map_deinit(&r->buckets);
}

/* ---- after a commit ---- */

struct notification {
    struct kl_live__registry *registry;
    struct kl_live__versions *versions; /* NULL if the changed rows are unknown */
    struct kl_live__change *copy;       /* created for the first open queue */
    size_t n_visits;                    /* number of lookups, plus that of the reads that they have found */
};

/* Returns the change that the watches of a partition must queue, or NULL if they must read storage instead. */
static struct kl_live__change *change_to_queue(struct notification *n, struct kl_live__partition *p) {
    if (n->versions == NULL || n->versions->wanted != NULL || ++p->n_queued > QUEUED_MAX) {
        return NULL;
    }
    if (n->copy == NULL) {
        kl_live__decode_versions(&n->registry->arena, n->versions, n->versions->change->table);
        if (!n->versions->broken) {
            n->copy = kl_live__change_new(n->registry->live, n->versions);
        }
    }
    return n->copy;
}

/* A run that opens the queue during this commit's matching has the commit in its snapshot, and reads the whole result.
 * The remaining changes can therefore skip a watch whose queue was closed. */
static void notify_watch(void *ctx, void *watch) {
    struct notification *n = ctx;
    struct kl_live__registry *r = n->registry;
    struct kl_live__watch *w = watch;
    n->n_visits++;
    if (w->commit_no != r->commit_no) {
        w->commit_no = r->commit_no;
        kl_live__batch_invalidate(r, w);
    }
    if (w->closed_no == r->commit_no) {
        return;
    }

    bool is_queued = w->queue.is_open && kl_live__queue_push(&w->queue, change_to_queue(n, w->part));
    if (!is_queued) {
        w->closed_no = r->commit_no;
        w->part->n_notified++;
    }
}

void kl_live__watches_notify_all(struct kl_live__registry *r, struct kl_live__partition *p) {
    for (struct kl_live__watch *w = p->watches; w != NULL; w = w->next) {
        notify_watch(&(struct notification){.registry = r}, w);
    }
}

static void notify_bucket(struct notification *n, const struct kl_live__column_set *s, const struct kl_live__row *row) {
    uint64_t key, at;
    kl_reads_locate(&s->columns, row->vals, row->seq, &key, &at);
    struct bucket *b = find_bucket(n->registry, s, key);
    if (b == NULL || b->closed_no == n->registry->commit_no) {
        return;
    }
    size_t n_before = n->n_visits;
    kl_intervals_find(&b->watches, at, notify_watch, n);
    if (n->versions->wanted != NULL && n->n_visits - n_before == b->n_reads) {
        b->closed_no = n->registry->commit_no;
    }
}

/* Notifies the re-run queries that filter on one combination of columns and whose read sets cover either version of the
 * row. Returns false if the change cannot be compared on these columns. */
static bool match_column_set(struct notification *n, const struct kl_live__column_set *s) {
    struct kl_live__versions *v = n->versions;
    if (s->columns.n_cols == 0 && s->columns.range_col == KL_READ_NO_RANGE) {
        notify_bucket(n, s, &(struct kl_live__row){0});
        return true;
    }
    if (s->columns.version != v->change->table->version) {
        /* the table was altered, and the watching queries have not been bound again yet */
        return false;
    }
    kl_live__decode_versions(&n->registry->arena, v, v->change->table);
    if (!v->broken && v->new_row.vals != NULL) {
        notify_bucket(n, s, &v->new_row);
    }
    if (!v->broken && v->old.vals != NULL) {
        notify_bucket(n, s, &v->old);
    }
    return !v->broken;
}

void kl_live__watches_columns(const struct kl_live__partition *p, uint32_t version, bool *wanted) {
    for (const struct kl_live__column_set *s = p->column_sets; s != NULL; s = s->next) {
        for (size_t i = 0; s->columns.version == version && i <= s->columns.n_cols; i++) {
            int col = i < s->columns.n_cols ? s->columns.cols[i] : s->columns.range_col;
            if (col >= 0) {
                wanted[col] = true;
            }
        }
    }
}

size_t kl_live__watches_match(struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v) {
    if (p->commit_no != r->commit_no) {
        p->commit_no = r->commit_no;
        p->changed_ns = r->committed_ns;
        p->n_notified = p->n_queued = 0;
    }
    if (p->n_notified == p->n_watches) { /* no watch needs the remaining changes of this commit */
        return 0;
    }
    struct notification n = {.registry = r, .versions = v};
    bool compared = v->change->op != KL_CHANGE_MANY;
    for (const struct kl_live__column_set *s = p->column_sets; compared && s != NULL; s = s->next) {
        compared = match_column_set(&n, s);
        n.n_visits++;
    }
    kl_live__change_unref(n.copy);
    if (!compared) {
        kl_live__watches_notify_all(r, p);
    }
    return n.n_visits;
}
