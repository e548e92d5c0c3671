/* STREAM partitions, which hold expiring rows in memory.
 *
 * There is one partition per table and user, stored as a ring buffer of encoded rows in _seq order. All rows of a table
 * have the same TTL, so they expire in ring order. A min-heap of partitions, ordered by the deadline of their first
 * row, yields the next expiry time. A table with a primary key keeps only the newest row for each key. A replaced or
 * deleted row leaves an empty entry in the ring.
 *
 * Only the shard's writer thread modifies a partition; other threads copy rows while holding the lock. A row is
 * invisible as soon as its deadline passes. The sweep that removes it and notifies the listener follows within a
 * millisecond. The number of rows is limited per partition, and memory is limited per server. When a limit is exceeded,
 * the oldest rows are evicted as if they had expired.
 *
 * A shared stream is a single partition without a user. Each row records its author, and the limits apply to each
 * author's share. A write evicts only rows of its own author, so it cannot push out another user's rows.
 *
 * Every user is guaranteed a fraction of the memory. A write within that fraction is accepted even if the memory is
 * full, and rows of the largest holders are evicted afterwards (evict.c).
 *
 * In a cluster, only the leader expires and evicts rows, and the followers apply its changes (stream_relay.c). */
#include "storage/writer/batch_commit.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/cursor.h"
#include "storage/writer/stream/rows.h"
#include "topic_log/topic_log.h"

#include <stdlib.h>

#define GAPS_MIN 64 /* a ring buffer is compacted once its empty entries exceed half of all entries by this number */
/* Each user's share of a shared stream is small, because every reader scans all rows. */
#define POLICY_USER_ROWS                                                                                               \
    1000 /* maximum number of STREAM rows for each user who is subject to policies, unless the table sets MAX_BUFFER */
/* In a shared stream, a user who is subject to policies may use stream_max_bytes divided by this value. */
#define POLICY_USER_PARTS 64
#define GUARANTEED_PARTS 16 /* every user is guaranteed at least stream_max_bytes divided by this value */
/* Until eviction catches up, STREAM tables may exceed their memory limit by stream_max_bytes divided by this value. */
#define EXCESS_PARTS 8
#define PUBLISH_PAUSE_NS 100000000 /* between commits of topic messages for expired rows, which stall the writer */
#define RETRY_NS 500000000         /* pause after a failed commit of the topic messages for expired rows */

struct share {
    uint64_t rows, bytes;
    int64_t from_seq; /* lower bound for the _seq of the author's rows */
};

struct kl__streams *kl__streams_new(struct kl_engine *e, uint16_t shard) {
    struct kl__streams *s = kl_xcalloc(1, sizeof(*s));
    s->engine = e;
    s->shard = shard;
    pthread_rwlock_init(&s->lock, NULL);
    pthread_mutex_init(&s->cursors_lock, NULL);
    kl_map_init(&s->parts);
    s->gc_horizon = kl_snowflake_next(e->options.ids); /* all rows from before this startup are lost */
    return s;
}

void kl__streams_free(struct kl__streams *s) {
    if (s == NULL) {
        return;
    }
    struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&s->parts, &it)) != NULL;) {
        kl__ring_unref(en->value);
    }
    for (size_t it = 0; (en = kl_map_next(&s->holders, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&s->holders);
    kl_map_deinit(&s->parts);
    kl_buf_deinit(&s->recent);
    free(s->heap);
    pthread_rwlock_destroy(&s->lock);
    pthread_mutex_destroy(&s->cursors_lock);
    free(s);
}

/* ---- the expiry heap, ordered by the deadline of each partition's first row ---- */

static int64_t part_due(struct kl__ring *p) {
    return p->count > 0 ? KL_MAX(kl__ring_at(p, 0)->deadline_ns, p->retry_ns) : INT64_MAX;
}

static void heap_swap(struct kl__streams *s, size_t a, size_t b) {
    struct kl__ring *t = s->heap[a];
    s->heap[a] = s->heap[b];
    s->heap[b] = t;
    s->heap[a]->heap_at = a;
    s->heap[b]->heap_at = b;
}

/* Restores the heap order after the deadline at position i has changed. */
static void heap_fix(struct kl__streams *s, size_t i) {
    while (i > 0 && part_due(s->heap[i]) < part_due(s->heap[(i - 1) / 2])) {
        heap_swap(s, i, (i - 1) / 2);
        i = (i - 1) / 2;
    }
    for (;;) {
        size_t least = i;
        for (size_t c = 2 * i + 1; c <= 2 * i + 2 && c < s->n_heap; c++) {
            if (part_due(s->heap[c]) < part_due(s->heap[least])) {
                least = c;
            }
        }
        if (least == i) {
            return;
        }
        heap_swap(s, i, least);
        i = least;
    }
}

static void heap_add(struct kl__streams *s, struct kl__ring *p) {
    if (!s->is_active) {
        struct kl__streams *first = s->engine->shards[s->shard % s->engine->n_writers].streams;
        s->is_active = true;
        s->next_active = first->first_active;
        first->first_active = s;
    }
    KL_GROW(s->heap, s->cap_heap, s->n_heap + 1);
    p->heap_at = s->n_heap;
    s->heap[s->n_heap++] = p;
    heap_fix(s, p->heap_at);
}

static void heap_remove(struct kl__streams *s, struct kl__ring *p) {
    size_t i = p->heap_at;
    heap_swap(s, i, s->n_heap - 1);
    s->n_heap--;
    if (i < s->n_heap) {
        heap_fix(s, i);
    }
}

/* ---- partitions ---- */

/* Finds or creates the partition, and sets its table version to t. The caller holds the write lock. */
static struct kl__ring *part_get_or_create(struct kl__streams *s, struct kl_table *t, struct kl_slice user) {
    char key[4 + KL_USER_ID_MAX];
    struct kl__ring *p = kl__ring_find(s, t->id, user);
    if (p == NULL) {
        p = kl_xcalloc(1, sizeof(*p));
        p->refs = 1;
        p->table_id = t->id;
        p->user = kl_xmalloc(user.len + 1);
        if (user.len > 0) {
            memcpy(p->user, user.ptr, user.len);
        }
        p->user_len = user.len;
        p->gc_horizon = s->gc_horizon;
        kl_map_init(&p->keys);
        kl_map_init(&p->shares);
        kl_map_put(&s->parts, kl__ring_map_key(t->id, user, key), p);
        heap_add(s, p);
    }
    if (p->table != t) {
        kl_table_ref(t);
        kl_table_unref(p->table);
        p->table = t;
    }
    return p;
}

uint64_t kl__stream_held(const struct kl__streams *s, struct kl_slice user) {
    const struct kl__stream_holder *h = kl_map_get(&s->holders, user);
    return h != NULL ? h->bytes : 0;
}

/* Adds `bytes` to a user's memory usage. Pass a two's complement value to subtract. The caller holds the write lock. */
static void count_held(struct kl__streams *s, struct kl_slice user, uint64_t bytes) {
    struct kl__stream_holder *h = kl_map_get(&s->holders, user);
    if (h == NULL) {
        h = kl_xcalloc(1, sizeof(*h));
        kl_map_put(&s->holders, user, h);
    }
    h->bytes += bytes;
    if (h->bytes == 0) {
        free(kl_map_del(&s->holders, user));
    }
}

/* Removes a partition from the shard and from all counters, without visiting its rows. The caller holds the write
 * lock. */
static void part_detach(struct kl__streams *s, struct kl__ring *p) {
    char key[4 + KL_USER_ID_MAX];
    const struct kl_map_entry *en;
    s->gc_horizon = KL_MAX(s->gc_horizon, p->count > 0 ? kl__ring_at(p, p->count - 1)->seq : 0);
    s->gc_horizon = KL_MAX(s->gc_horizon, p->gc_horizon);
    s->engine->streams.rows -= p->count - p->n_removed;
    s->engine->streams.bytes -= p->bytes;
    if (p->user_len > 0 && p->bytes > 0) {
        count_held(s, kl_slice(p->user, p->user_len), -p->bytes);
    }
    for (size_t it = 0; (en = kl_map_next(&p->shares, &it)) != NULL;) {
        count_held(s, kl_slice(en->key, en->key_len), -((const struct share *)en->value)->bytes);
    }
    heap_remove(s, p);
    kl_map_del(&s->parts, kl__ring_map_key(p->table_id, kl_slice(p->user, p->user_len), key));
}

static void part_remove(struct kl__streams *s, struct kl__ring *p) {
    part_detach(s, p);
    kl__ring_unref(p);
}

struct freeing {
    struct kl_task task;
    struct kl__ring *parts;
};

static void run_freeing(struct kl_task *t) {
    struct freeing *f = KL_CONTAINER_OF(t, struct freeing, task);
    for (struct kl__ring *p = f->parts, *next; p != NULL; p = next) {
        next = p->next_removed;
        kl__ring_unref(p);
    }
    free(f);
}

/* Frees a list of detached partitions in the query pool, or at once if the pool accepts no task. */
static void free_later(struct kl_engine *e, struct kl__ring *parts) {
    struct freeing *f = kl_xmalloc(sizeof(*f));
    *f = (struct freeing){.task.run = run_freeing, .parts = parts};
    if (parts == NULL || kl_engine_pool_post(e, &f->task) != KL_OK) {
        run_freeing(&f->task);
    }
}

static void part_push(struct kl__ring *p, const struct kl__ring_row *row) {
    if (p->count == p->cap) {
        size_t cap = p->cap * 2 + 8;
        struct kl__ring_row *rows = kl_xmalloc(cap * sizeof(*rows));
        for (size_t i = 0; i < p->count; i++) {
            rows[i] = *kl__ring_at(p, i);
        }
        free(p->rows);
        p->rows = rows;
        p->cap = cap;
        p->head = 0;
    }
    p->count++;
    *kl__ring_at(p, p->count - 1) = *row;
}

/* Adds a row to (sign 1) or subtracts it from (sign -1) the usage of the server, the partition, the user and, in a
 * shared stream, the row's author. */
static void count_row(struct kl__streams *s, struct kl__ring *p, const struct kl__ring_row *r, int sign) {
    struct kl_engine *e = s->engine;
    uint64_t bytes = (uint64_t)((int64_t)sign * (int64_t)(r->len + r->key_len + r->author_len + sizeof(*r)));
    e->streams.rows += (uint64_t)(int64_t)sign;
    e->streams.bytes += bytes;
    p->bytes += bytes;
    count_held(s, r->author_len > 0 ? kl__ring_author(r) : kl_slice(p->user, p->user_len), bytes);
    if (r->author_len == 0) {
        return;
    }
    struct share *share = kl_map_get(&p->shares, kl__ring_author(r));
    if (share == NULL) {
        share = kl_xcalloc(1, sizeof(*share));
        share->from_seq = r->seq;
        kl_map_put(&p->shares, kl__ring_author(r), share);
    }
    share->rows += (uint64_t)(int64_t)sign;
    share->bytes += bytes;
    if (share->rows == 0) {
        kl_map_del(&p->shares, kl__ring_author(r));
        free(share);
    }
}

/* Records the deletion of a row. Builds a tombstone so that subscribers see the same event as for any other
 * deletion. */
static void record_deletion(struct kl__writer *w, struct kl_change c, const struct kl__ring_row *r) {
    struct kl_row_head head;
    struct kl_slice bytes = kl_slice(r->bytes, r->len);
    kl_buf_clear(&w->row);
    if (kl_row_head(bytes, r->seq, &head) != KL_OK || kl_row_to_tombstone(bytes, &head, c.seq, &w->row) != KL_OK) {
        /* Only memory corruption can make a stored row undecodable, and there is no client to receive an error. */
        return;
    }
    c.op = KL_CHANGE_DELETE;
    c.prev_seq = r->seq;
    c.new_row = kl_buf_view(&w->row);
    c.old_row = bytes;
    (void)kl__writer_change(w, &c, NULL);
}

static struct kl_change eviction_from(struct kl__streams *s, struct kl__writer *w, const struct kl__ring *p) {
    return (struct kl_change){.table = p->table,
        .shard = s->shard,
        .user = kl_arena_dup(&w->drain, kl_slice(p->user, p->user_len)),
        .seq = kl_snowflake_next(s->engine->options.ids)};
}

/* Records the deletion of an expired or evicted row, and relays it to the followers. */
static void record_eviction(
    struct kl__streams *s, struct kl__writer *w, struct kl__ring *p, const struct kl__ring_row *r) {
    const struct kl_change c = eviction_from(s, w, p);
    record_deletion(w, c, r);
    if (s->listener != NULL) {
        s->listener->removed(s, p, r->seq, c.seq);
    }
}

/* Returns the row with the given _seq, or NULL if it has been removed. */
static struct kl__ring_row *find_row(struct kl__ring *p, int64_t seq) {
    size_t at = kl__ring_first_from(p, seq);
    struct kl__ring_row *r = at < p->count ? kl__ring_at(p, at) : NULL;
    return r != NULL && r->seq == seq && r->bytes != NULL ? r : NULL;
}

static struct kl__ring_row *find_key(struct kl__ring *p, struct kl_slice key) {
    void *seq = key.len > 0 ? kl_map_get(&p->keys, key) : NULL;
    return seq != NULL ? find_row(p, (int64_t)(intptr_t)seq) : NULL;
}

/* Compacts the ring by removing empty entries, which would otherwise use memory until they expire. */
static void close_gaps(struct kl__ring *p) {
    size_t n = 0;
    for (size_t i = 0; i < p->count; i++) {
        if (kl__ring_at(p, i)->bytes != NULL) {
            *kl__ring_at(p, n++) = *kl__ring_at(p, i);
        }
    }
    p->count = n;
    p->n_removed = 0;
}

/* Removes a row from the partition. The caller holds the write lock, and must fix the partition's heap position. */
static void drop_row(struct kl__streams *s, struct kl__ring *p, struct kl__ring_row *r) {
    p->gc_horizon = KL_MAX(p->gc_horizon, r->seq);
    kl__stream_cursors_retain(p, r);
    count_row(s, p, r, -1);
    if (r->key_len > 0) {
        kl_map_del(&p->keys, kl__ring_key(r));
    }
    free(r->bytes);
    r->bytes = NULL;
    p->n_removed++;
    while (p->count > 0 && kl__ring_at(p, 0)->bytes == NULL) {
        p->head = (p->head + 1) % p->cap;
        p->count--;
        p->n_removed--;
    }
    if (p->n_removed > p->count / 2 + GAPS_MIN) {
        close_gaps(p);
    }
}

static void drop_first(struct kl__streams *s, struct kl__ring *p) { drop_row(s, p, kl__ring_at(p, 0)); }

static void drop_key(struct kl__streams *s, struct kl__ring *p, struct kl_slice key) {
    struct kl__ring_row *r = find_key(p, key);
    if (r != NULL) {
        drop_row(s, p, r);
    }
}

/* Records a change for each new row. The change is an update if the row replaces one with the same key, either in the
 * partition or earlier in the statement. Nothing in the append may fail after this call. */
static enum kl_rc record_rows(struct kl__streams *s, struct kl__writer *w, struct kl_change of,
    const struct kl__stream_rows *x, struct kl_err *err) {
    const struct kl__stream_row *rows = x->rows;
    size_t n = x->n;
    struct kl__ring *p = kl__ring_find(s, of.table->id, of.user);
    kl_auto_map newest = {0}; /* primary key -> the statement's latest row with that key */
    for (size_t i = 0; i < n; i++) {
        const struct kl__stream_row *same =
            n > 1 && rows[i].key.len > 0 ? kl_map_put(&newest, rows[i].key, (void *)&rows[i]) : NULL;
        const struct kl__ring_row *old = same == NULL && p != NULL ? find_key(p, rows[i].key) : NULL;
        of.seq = rows[i].seq;
        of.new_row = rows[i].bytes;
        of.op = same != NULL || old != NULL ? KL_CHANGE_UPDATE : KL_CHANGE_INSERT;
        if (same != NULL) {
            of.prev_seq = same->seq;
            of.old_row = same->bytes;
        } else if (old != NULL) {
            of.prev_seq = old->seq;
            of.old_row = kl_slice(old->bytes, old->len);
        } else {
            of.prev_seq = 0;
            of.old_row = KL_SLICE_NONE;
        }
        if (x->steps != NULL) {
            KL_TRY(kl_publisher_test(w->publisher, &of, &w->drain, x->steps, err));
        }
        KL_TRY(kl__writer_change(w, &of, err));
    }
    return KL_OK;
}

/* Appends a copy of the row to the partition, removing any row with the same primary key. */
static void push_row(struct kl__streams *s, struct kl__ring *p, const struct kl__stream_row *from) {
    struct kl__ring_row r = {.seq = from->seq,
        .deadline_ns = from->deadline_ns,
        .len = (uint32_t)from->bytes.len,
        .key_len = (uint16_t)from->key.len,
        .author_len = (uint16_t)from->author.len,
        .bytes = kl_xmalloc(from->bytes.len + from->key.len + from->author.len + 1)};
    KL_ASSERT(r.key_len == from->key.len && r.author_len == from->author.len);
    if (from->author.len > 0) {
        memcpy(r.bytes + r.len + r.key_len, from->author.ptr, from->author.len);
    }
    memcpy(r.bytes, from->bytes.ptr, from->bytes.len);
    if (from->key.len > 0) {
        memcpy(r.bytes + r.len, from->key.ptr, from->key.len);
        drop_key(s, p, from->key);
        kl_map_put(&p->keys, from->key, (void *)(intptr_t)from->seq);
    }
    part_push(p, &r);
    count_row(s, p, &r, 1);
}

/* ---- limits ---- */

/* The limits on one author's rows in a partition. */
struct bounds {
    uint64_t rows, bytes;
    uint64_t all_bytes; /* server-wide memory limit that applies to this write */
};

static uint64_t max_rows_of(const struct kl__streams *s, const struct kl__stream_rows *x) {
    uint64_t rows = s->engine->options.stream_max_rows > 0 ? s->engine->options.stream_max_rows : UINT64_MAX;
    rows = x->has_policy ? KL_MIN(rows, POLICY_USER_ROWS) : rows;
    return x->table->options.max_buffer > 0 ? x->table->options.max_buffer : rows;
}

static enum kl_rc fail_buffer(const struct kl__streams *s, const struct kl__stream_rows *x, struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "%zu rows do not fit in the buffer of stream table \"%s\" (limit is %llu rows)",
        x->n, x->table->qualified.ptr, (unsigned long long)max_rows_of(s, x));
}

enum kl_rc kl__stream_check_count(const struct kl__streams *s, const struct kl__stream_rows *x, struct kl_err *err) {
    return x->n > max_rows_of(s, x) ? fail_buffer(s, x, err) : KL_OK;
}

/* Returns the limits for appending these rows, whose total size is `bytes`. */
static struct bounds bounds_of(const struct kl__streams *s, const struct kl__stream_rows *x, uint64_t bytes) {
    const struct kl_engine *e = s->engine;
    struct kl_slice user = x->rows[0].author.len > 0 ? x->rows[0].author : x->scope.user;
    uint64_t all = e->options.stream_max_bytes > 0 ? e->options.stream_max_bytes : UINT64_MAX;
    bool is_guaranteed = all != UINT64_MAX && kl__stream_held(s, user) + bytes <= all / GUARANTEED_PARTS;
    return (struct bounds){.rows = max_rows_of(s, x),
        .bytes = x->has_policy ? all / POLICY_USER_PARTS : all,
        .all_bytes = is_guaranteed ? all + all / EXCESS_PARTS : all};
}

/* Returns an author's usage in a partition. A private partition has a single author with an empty name. p may be
 * NULL. */
static struct share share_of(const struct kl__ring *p, struct kl_slice author) {
    if (p != NULL && author.len == 0) {
        return (struct share){.rows = p->count - p->n_removed, .bytes = p->bytes};
    }
    const struct share *found = p != NULL ? kl_map_get(&p->shares, author) : NULL;
    return found != NULL ? *found : (struct share){0};
}

/* Returns the author's oldest row. The author must have at least one row in the partition. */
static struct kl__ring_row *oldest_of(struct kl__ring *p, struct kl_slice author) {
    if (author.len == 0) {
        return kl__ring_at(p, 0);
    }
    struct share *share = kl_map_get(&p->shares, author);
    for (size_t i = kl__ring_first_from(p, share->from_seq); i < p->count; i++) {
        struct kl__ring_row *r = kl__ring_at(p, i);
        if (r->bytes != NULL && kl_slice_eq(kl__ring_author(r), author)) {
            share->from_seq = r->seq;
            return r;
        }
    }
    KL_UNREACHABLE();
}

/* Rejects rows that would not fit even if all of the author's existing rows were evicted, because of the per-author
 * limits or the memory that other users hold. */
static enum kl_rc check_bounds(
    struct kl__streams *s, const struct kl__stream_rows *x, struct bounds limits, uint64_t bytes, struct kl_err *err) {
    const struct kl_engine *e = s->engine;
    const struct share own = share_of(kl__ring_find(s, x->table->id, x->scope.user), x->rows[0].author);
    if (x->n > limits.rows || bytes > limits.all_bytes) {
        return fail_buffer(s, x, err);
    }
    if (bytes > limits.bytes) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "per-user limit of %llu bytes in stream table \"%s\" (1/%d of stream.max_memory_bytes) exceeded by rows of "
            "%llu bytes",
            (unsigned long long)limits.bytes, x->table->qualified.ptr, POLICY_USER_PARTS, (unsigned long long)bytes);
    }
    if (e->streams.bytes - own.bytes + bytes > limits.all_bytes) {
        return kl_fail(err, KL_E_OVERLOADED,
            "stream tables have reached their memory limit of %zu bytes; memory is freed as rows expire",
            e->options.stream_max_bytes);
    }
    return KL_OK;
}

static bool needs_eviction(
    const struct kl_engine *e, struct share own, struct bounds limits, size_t rows, uint64_t bytes) {
    return own.rows > 0 && (own.rows + rows > limits.rows || own.bytes + bytes > limits.bytes ||
                               e->streams.bytes + bytes > limits.all_bytes);
}

/* Evicts the author's oldest row and records the deletion. The caller holds the write lock. */
static void evict_oldest(struct kl__streams *s, struct kl__writer *w, struct kl__ring *p, struct kl_slice author) {
    struct kl__ring_row *r = oldest_of(p, author);
    record_eviction(s, w, p, r);
    drop_row(s, p, r);
}

/* ---- rows ---- */

enum kl_rc kl__stream_append(
    struct kl__streams *s, struct kl__writer *w, const struct kl__stream_rows *x, struct kl_err *err) {
    KL_ASSERT(x->n > 0);
    struct kl_slice author = x->rows[0].author;
    uint64_t bytes = 0;
    for (size_t i = 0; i < x->n; i++) {
        bytes += x->rows[i].bytes.len + x->rows[i].key.len + author.len + sizeof(struct kl__ring_row);
    }
    const struct bounds limits = bounds_of(s, x, bytes);
    KL_TRY(check_bounds(s, x, limits, bytes, err));
    const struct kl_change of = {.table = x->table,
        .shard = x->scope.shard,
        .user = x->scope.user,
        .cause = x->session->cause,
        .actor = kl_session_delegate(x->session)};
    KL_TRY(record_rows(s, w, of, x, err));
    if (s->listener != NULL) {
        s->listener->rows(s, &of, x->rows, x->n);
    }
    pthread_rwlock_wrlock(&s->lock);
    struct kl__ring *p = part_get_or_create(s, x->table, x->scope.user);
    /* Remove the rows that are being replaced before evicting, so that no row is reported as both evicted and
     * replaced. */
    for (size_t i = 0; i < x->n; i++) {
        drop_key(s, p, x->rows[i].key);
    }
    while (needs_eviction(s->engine, share_of(p, author), limits, x->n, bytes)) {
        evict_oldest(s, w, p, author);
    }
    for (size_t i = 0; i < x->n; i++) {
        push_row(s, p, &x->rows[i]);
    }
    heap_fix(s, p->heap_at);
    pthread_rwlock_unlock(&s->lock);
    kl__streams_start_eviction(s->engine);
    return KL_OK;
}

bool kl__stream_find(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_slice key, struct kl__stream_row *ret) {
    struct kl__ring *p = kl__ring_find(s, table, user);
    const struct kl__ring_row *r = p != NULL ? find_key(p, key) : NULL;
    if (r == NULL || r->deadline_ns <= kl_clock_mono_ns()) {
        return false;
    }
    *ret = (struct kl__stream_row){.seq = r->seq, .deadline_ns = r->deadline_ns, .bytes = kl_slice(r->bytes, r->len)};
    return true;
}

enum kl_rc kl__stream_read(struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_arena *arena,
    struct kl__stream_row **ret, size_t *ret_n, struct kl_err *err) {
    int64_t now = kl_clock_mono_ns();
    const struct kl__ring *p = kl__ring_find(s, table, user);
    size_t n = 0, count = p != NULL ? p->count : 0;
    struct kl__stream_row *out = KL_ARENA_ARRAY(arena, struct kl__stream_row, count + 1);
    if (out == NULL) {
        const enum kl_rc rc = kl_fail_memory(err);
        kl_err_hint(err, "Lower MAX_BUFFER or TTL_SECONDS of the table.");
        return rc;
    }
    for (size_t i = 0; i < count; i++) {
        const struct kl__ring_row *r = kl__ring_at(p, i);
        if (r->bytes != NULL && r->deadline_ns > now) {
            out[n++] = (struct kl__stream_row){
                .seq = r->seq, .deadline_ns = r->deadline_ns, .bytes = kl_slice(r->bytes, r->len)};
        }
    }
    *ret = out;
    *ret_n = n;
    return KL_OK;
}

void kl__stream_remove(struct kl__streams *s, uint32_t table, struct kl_slice user, int64_t seq) {
    pthread_rwlock_wrlock(&s->lock);
    struct kl__ring *p = kl__ring_find(s, table, user);
    struct kl__ring_row *r = p != NULL ? find_row(p, seq) : NULL;
    if (r != NULL && s->listener != NULL) {
        s->listener->removed(s, p, seq, kl_snowflake_next_no_clock(s->engine->options.ids));
    }
    if (r != NULL) {
        drop_row(s, p, r);
        heap_fix(s, p->heap_at);
    }
    if (p != NULL && p->count == 0) {
        part_remove(s, p);
    }
    pthread_rwlock_unlock(&s->lock);
}

void kl__stream_apply_clear(struct kl__streams *s, struct kl__writer *w, const struct kl_change *many) {
    struct kl__ring *p = kl__ring_find(s, many->table->id, many->user);
    if (p == NULL) {
        return;
    }
    pthread_rwlock_wrlock(&s->lock);
    part_detach(s, p);
    pthread_rwlock_unlock(&s->lock);
    free_later(s->engine, p);
    (void)kl__writer_change(w, many, NULL); /* recording the change cannot fail, because it has no row data to copy */
}

size_t kl__stream_clear(struct kl__streams *s, struct kl__writer *w, struct kl_table *t, struct kl_slice user) {
    const struct kl__ring *p = kl__ring_find(s, t->id, user);
    size_t n = p != NULL ? p->count - p->n_removed : 0;
    if (n <= KL__STREAM_STEP_ROWS) {
        return 0;
    }
    int64_t seq = kl_snowflake_next(s->engine->options.ids);
    const struct kl_change many = {
        .op = KL_CHANGE_MANY, .table = t, .shard = s->shard, .user = user, .seq = seq, .prev_seq = seq};
    kl__stream_apply_clear(s, w, &many);
    if (s->listener != NULL) {
        s->listener->cleared(s, &many);
    }
    return n;
}

void kl__streams_limit_horizon(struct kl__streams *s, int64_t seq) {
    pthread_rwlock_wrlock(&s->lock);
    s->gc_horizon = KL_MIN(s->gc_horizon, seq);
    pthread_rwlock_unlock(&s->lock);
}

int64_t kl__stream_gc_horizon(struct kl__streams *s, uint32_t table, struct kl_slice user) {
    pthread_rwlock_rdlock(&s->lock);
    struct kl__ring *p = kl__ring_find(s, table, user);
    int64_t seq = p != NULL ? p->gc_horizon : s->gc_horizon;
    pthread_rwlock_unlock(&s->lock);
    return seq;
}

/* ---- expiry and eviction ---- */

/* Rows of tables with a source ON DELETE. No client would learn of a failed commit, so they are removed only after
 * their messages have been committed. Until then, the followers keep them too. */
struct removals {
    struct removal {
        struct kl__streams *streams;
        struct kl__ring *ring; /* holds a reference */
        int64_t seq;
    } * items;
    size_t n, cap;
};

static bool publishes_deletions(const struct kl__writer *w, const struct kl__ring *p) {
    return kl_publisher_wants_op(w->publisher, p->table_id, KL_CHANGE_DELETE);
}

static void add_removal(
    struct removals *list, struct kl__streams *s, struct kl__ring *p, const struct kl__ring_row *r) {
    KL_GROW(list->items, list->cap, list->n + 1);
    list->items[list->n++] = (struct removal){s, p, r->seq};
    p->refs++;
}

/* Commits the messages, removes the rows if that succeeds, and frees the list. The caller holds no lock. */
static bool publish_and_remove(struct kl__writer *w, struct removals list) {
    kl__writer_flush(w);
    for (const struct removal *x = list.items; x < list.items + list.n; x++) {
        record_deletion(w, eviction_from(x->streams, w, x->ring), find_row(x->ring, x->seq));
    }
    bool is_committed = kl__writer_commit_messages(w);

    for (const struct removal *x = list.items; x < list.items + list.n; x++) {
        struct kl__streams *s = x->streams;
        pthread_rwlock_wrlock(&s->lock);
        struct kl__ring_row *r = find_row(x->ring, x->seq);
        if (is_committed) {
            record_eviction(s, w, x->ring, r);
            drop_row(s, x->ring, r);
        } else {
            x->ring->retry_ns = kl_clock_mono_ns() + RETRY_NS;
        }
        heap_fix(s, x->ring->heap_at);
        if (x->ring->count == 0) {
            part_remove(s, x->ring);
        }
        pthread_rwlock_unlock(&s->lock);
    }

    w->no_messages = true;
    kl__writer_flush(w);
    w->no_messages = false;
    for (size_t i = 0; i < list.n; i++) {
        kl__ring_unref(list.items[i].ring);
    }
    free(list.items);
    return is_committed;
}

/* Lists the expired rows that need messages, in the partitions at and below position `at` of the heap. */
static void list_expired(
    struct kl__streams *s, struct kl__writer *w, size_t at, int64_t now_ns, struct removals *list) {
    if (at >= s->n_heap || part_due(s->heap[at]) > now_ns || list->n == KL__STREAM_STEP_ROWS) {
        return;
    }
    struct kl__ring *p = s->heap[at];
    size_t count = publishes_deletions(w, p) ? p->count : 0;
    for (size_t i = 0; i < count && list->n < KL__STREAM_STEP_ROWS && kl__ring_at(p, i)->deadline_ns <= now_ns; i++) {
        if (kl__ring_at(p, i)->bytes != NULL) {
            add_removal(list, s, p, kl__ring_at(p, i));
        }
    }
    list_expired(s, w, 2 * at + 1, now_ns, list);
    list_expired(s, w, 2 * at + 2, now_ns, list);
}

/* Removes the expired rows that need messages from all of the writer's shards, and returns their number. If the
 * previous call was too recent, postpones the first partition of `due` instead. */
static size_t publish_expired(struct kl__streams *due, struct kl__writer *w, int64_t now_ns) {
    struct kl__streams *head = w->engine->shards[w->index].streams;
    if (now_ns < head->publish_ns) {
        due->heap[0]->retry_ns = head->publish_ns;
        heap_fix(due, 0);
        return 0;
    }

    struct removals list = {0};
    list_expired(due, w, 0, now_ns, &list);
    for (struct kl__streams *s = head->first_active; s != NULL; s = s->next_active) {
        if (s != due && kl__serves_shard(s->engine, s->shard)) {
            list_expired(s, w, 0, now_ns, &list);
        }
    }
    head->publish_ns = list.n < KL__STREAM_STEP_ROWS ? now_ns + PUBLISH_PAUSE_NS : now_ns;
    publish_and_remove(w, list);
    return list.n;
}

/* Removes up to KL__STREAM_STEP_ROWS expired rows, and returns the shard's next deadline. */
static int64_t expire_shard(struct kl__streams *s, struct kl__writer *w, int64_t now_ns) {
    if (s->n_heap == 0 || s->engine->follows || !kl__serves_shard(s->engine, s->shard)) {
        return INT64_MAX;
    }
    size_t left = KL__STREAM_STEP_ROWS;
    while (left > 0 && s->n_heap > 0 && part_due(s->heap[0]) <= now_ns) {
        struct kl__ring *p = s->heap[0];
        if (publishes_deletions(w, p)) {
            size_t n_rows = publish_expired(s, w, now_ns);
            left -= KL_MIN(left, n_rows + 1);
            continue;
        }
        pthread_rwlock_wrlock(&s->lock);
        for (; left > 0 && p->count > 0 && kl__ring_at(p, 0)->deadline_ns <= now_ns; left--) {
            record_eviction(s, w, p, kl__ring_at(p, 0));
            drop_first(s, p);
        }
        if (p->count == 0) {
            /* The recorded changes use p->table without holding a reference, so flush them to the subscribers before
             * freeing the partition. */
            pthread_rwlock_unlock(&s->lock);
            kl__writer_submit(w);
            pthread_rwlock_wrlock(&s->lock);
            part_remove(s, p);
        } else {
            heap_fix(s, 0);
        }
        pthread_rwlock_unlock(&s->lock);
    }
    return s->n_heap > 0 ? part_due(s->heap[0]) : INT64_MAX;
}

int64_t kl__streams_expire(struct kl__writer *w, int64_t now_ns) {
    int64_t next_ns = INT64_MAX;
    for (struct kl__streams **link = &w->engine->shards[w->index].streams->first_active, *s; (s = *link) != NULL;) {
        if (s->n_heap == 0) {
            s->is_active = false;
            *link = s->next_active;
        } else {
            int64_t due_ns = expire_shard(s, w, now_ns);
            next_ns = KL_MIN(next_ns, due_ns);
            link = &s->next_active;
        }
    }
    return next_ns;
}

/* Removes the partitions that match the table and the user. A table of 0 or an empty user matches all. */
static void drop_parts(struct kl__streams *s, uint32_t table, struct kl_slice user) {
    struct kl_map_entry *en;
    struct kl__ring *removed = NULL;
    pthread_rwlock_wrlock(&s->lock);
    for (size_t it = 0; (en = kl_map_next(&s->parts, &it)) != NULL;) {
        struct kl__ring *p = en->value;
        if ((table == 0 || p->table_id == table) &&
            (user.len == 0 || kl_slice_eq(kl_slice(p->user, p->user_len), user))) {
            part_detach(s, p);
            p->next_removed = removed;
            removed = p;
        }
    }
    pthread_rwlock_unlock(&s->lock);
    free_later(s->engine, removed);
}

void kl__streams_drop_table(struct kl__streams *s, uint32_t table) { drop_parts(s, table, KL_SLICE_NONE); }

void kl__streams_drop_user(struct kl__streams *s, struct kl_slice user) {
    drop_parts(s, 0, user);
    if (s->listener != NULL) {
        s->listener->user(s, user);
    }
}

void kl__streams_drop_author(struct kl__streams *s, struct kl__writer *w, struct kl_slice user) {
    for (size_t i = 0; i < kl_cat_n_tables(w->cat); i++) {
        struct kl_table *t = kl_cat_table_at(w->cat, i);
        if (kl__ring_find(s, t->id, KL_SLICE_NONE) == NULL) {
            continue;
        }
        pthread_rwlock_wrlock(&s->lock);
        /* This call switches the existing partition to the catalog's table definition. Recorded changes then refer to
         * that definition, which outlives the partition. */
        struct kl__ring *p = part_get_or_create(s, t, KL_SLICE_NONE);
        while (share_of(p, user).rows > 0) {
            evict_oldest(s, w, p, user);
        }
        heap_fix(s, p->heap_at);
        if (p->count == 0) {
            part_remove(s, p);
        }
        pthread_rwlock_unlock(&s->lock);
    }
}

/* The state of one call to kl__streams_evict. */
struct eviction {
    struct kl__writer *writer;
    uint64_t above, target;
    size_t rows_left;
    struct removals removals; /* the rows of one user in one partition, with which the call ends */
};

static bool wants_more(const struct kl__streams *s, const struct eviction *x) {
    return x->rows_left > 0 && x->removals.n == 0 && s->engine->streams.bytes > x->target;
}

/* Evicts rows of one user from a partition. `name` is copied first, because evicting a row may free it. */
static void evict_user(struct kl__streams *s, struct eviction *x, struct kl__ring *p, struct kl_slice name) {
    char copy[KL_USER_ID_MAX];
    KL_ASSERT(name.len <= sizeof(copy));
    struct kl_slice user = kl_slice(memcpy(copy, name.ptr, name.len), name.len);
    struct kl_slice author = p->user_len == 0 ? user : KL_SLICE_NONE;
    if (publishes_deletions(x->writer, p)) {
        uint64_t held = kl__stream_held(s, user), total = s->engine->streams.bytes, freed = 0;
        size_t i = wants_more(s, x) ? kl__ring_first_from(p, share_of(p, author).from_seq) : p->count;
        for (; i < p->count && x->removals.n < x->rows_left && held > x->above + freed && total > x->target + freed;
             i++) {
            const struct kl__ring_row *r = kl__ring_at(p, i);
            if (r->bytes != NULL && kl_slice_eq(kl__ring_author(r), author)) {
                add_removal(&x->removals, s, p, r);
                freed += r->len + r->key_len + r->author_len + sizeof(*r);
            }
        }
        return;
    }
    for (; wants_more(s, x) && kl__stream_held(s, user) > x->above && share_of(p, author).rows > 0; x->rows_left--) {
        evict_oldest(s, x->writer, p, author);
    }
}

bool kl__streams_evict(struct kl__streams *s, struct kl__writer *w, uint64_t above, uint64_t target) {
    struct eviction x = {.writer = w, .above = above, .target = target, .rows_left = KL__STREAM_STEP_ROWS};
    const struct kl_map_entry *en, *share;
    pthread_rwlock_wrlock(&s->lock);
    for (size_t it = 0; wants_more(s, &x) && (en = kl_map_next(&s->parts, &it)) != NULL;) {
        struct kl__ring *p = en->value;
        struct kl_table *t = kl_cat_table_by_id(w->cat, p->table_id);
        if (t == NULL) {
            continue;
        }
        /* This call switches the existing partition to the catalog's table definition. Recorded changes then refer to
         * that definition, which outlives the partition. */
        part_get_or_create(s, t, kl_slice(p->user, p->user_len));
        if (p->user_len > 0) {
            evict_user(s, &x, p, kl_slice(p->user, p->user_len));
        }
        for (size_t at = 0; (share = kl_map_next(&p->shares, &at)) != NULL;) {
            evict_user(s, &x, p, kl_slice(share->key, share->key_len));
        }
        heap_fix(s, p->heap_at);
        if (p->count == 0) {
            part_remove(s, p);
        }
    }
    pthread_rwlock_unlock(&s->lock);
    return x.removals.n == 0 || publish_and_remove(w, x.removals);
}

bool kl__streams_any(struct kl__streams *s, uint32_t table) {
    struct kl_map_entry *en;
    bool any = false;
    pthread_rwlock_rdlock(&s->lock);
    for (size_t it = 0; !any && (en = kl_map_next(&s->parts, &it)) != NULL;) {
        any = ((struct kl__ring *)en->value)->table_id == table;
    }
    pthread_rwlock_unlock(&s->lock);
    return any;
}

/* ---- changes replicated from the leader ---- */

/* Appends rows and fixes the heap. Removes the partition if it is empty. The caller holds the write lock. */
static void push_rows(struct kl__streams *s, struct kl__ring *p, const struct kl__stream_row *rows, size_t n) {
    for (size_t i = 0; i < n; i++) {
        push_row(s, p, &rows[i]);
    }
    heap_fix(s, p->heap_at);
    if (p->count == 0) {
        part_remove(s, p);
    }
}

enum kl_rc kl__stream_apply_rows(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of,
    const struct kl__stream_row *rows, size_t n, struct kl_err *err) {
    KL_TRY(record_rows(s, w, *of, &(struct kl__stream_rows){.rows = rows, .n = n}, err));
    pthread_rwlock_wrlock(&s->lock);
    push_rows(s, part_get_or_create(s, of->table, of->user), rows, n);
    pthread_rwlock_unlock(&s->lock);
    return KL_OK;
}

void kl__stream_apply_removal(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of) {
    struct kl__ring *p = kl__ring_find(s, of->table->id, of->user);
    const struct kl__ring_row *r = p != NULL ? find_row(p, of->prev_seq) : NULL;
    if (r != NULL) {
        record_deletion(w, *of, r);
        kl__stream_remove(s, of->table->id, of->user, of->prev_seq);
    }
}

void kl__stream_replace(
    struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n) {
    pthread_rwlock_wrlock(&s->lock);
    struct kl__ring *p = part_get_or_create(s, of->table, of->user);
    while (p->count > 0) {
        drop_first(s, p);
    }
    push_rows(s, p, rows, n);
    pthread_rwlock_unlock(&s->lock);
}
