/* A cursor that needs more than one chunk holds a reference to its partition, and is in the partition's list. The list
 * changes under the read lock together with cursors_lock, so the write lock suffices to read it. */
#include "storage/writer/stream/cursor.h"

#include <stdlib.h>

#define FIRST_CHUNK_ROWS 256 /* small, because many queries need only the newest rows */
#define CHUNK_ROWS 4096
#define CHUNK_BYTES (1 << 20)
#define RETAINED_MB 16

struct copy {
    int64_t seq;
    struct kl_slice bytes;
};

struct copies {
    struct kl_arena arena; /* holds the bytes of the rows */
    struct copy *rows;
    size_t n, cap;
};

struct kl__stream_cursor {
    struct kl__streams *streams;
    struct kl__ring *ring; /* NULL if the first chunk had all rows */
    LIST_ENTRY(kl__stream_cursor) link;
    struct copies chunk; /* in the order of the scan */
    size_t position;     /* next row of the chunk */
    _Atomic bool failed; /* a row could not be copied */
    /* The writer accesses these fields under the write lock, and the owner changes them under the read lock. */
    struct kl__stream_range unread;
    struct copies retained; /* removed rows in the unread range, in any order */
};

static bool is_unread(const struct kl__stream_cursor *c, int64_t seq) {
    return seq > c->unread.after_seq && seq <= c->unread.upto_seq;
}

static bool has_unread(const struct kl__stream_cursor *c) { return c->unread.after_seq < c->unread.upto_seq; }

static void append(struct copies *to, struct copy row) {
    KL_GROW(to->rows, to->cap, to->n + 1);
    to->rows[to->n++] = row;
}

static void copy_row(struct kl__stream_cursor *c, struct copies *to, const struct kl__ring_row *r) {
    struct kl_slice bytes = kl_arena_dup(&to->arena, kl_slice(r->bytes, r->len));
    if (bytes.ptr == NULL) {
        c->failed = true;
    } else {
        append(to, (struct copy){r->seq, bytes});
    }
}

void kl__stream_cursors_retain(struct kl__ring *p, const struct kl__ring_row *r) {
    for (struct kl__stream_cursor *c = LIST_FIRST(&p->cursors); c != NULL; c = LIST_NEXT(c, link)) {
        if (!c->failed && is_unread(c, r->seq) && r->deadline_ns > kl_clock_mono_ns()) {
            copy_row(c, &c->retained, r);
        }
    }
}

/* Replaces the chunk with the next rows of the partition, and shrinks the unread range. The caller holds the read
 * lock. */
static void read_chunk(struct kl__stream_cursor *c, const struct kl__ring *p, size_t max_rows) {
    struct kl__stream_range *unread = &c->unread;
    size_t from = kl__ring_first_from(p, unread->after_seq + 1), to = kl__ring_first_from(p, unread->upto_seq + 1);
    int64_t now = kl_clock_mono_ns();
    kl_arena_reset(&c->chunk.arena);
    c->chunk.n = c->position = 0;

    for (size_t n = 0, bytes = 0; from < to && n < max_rows && bytes < CHUNK_BYTES; n++) {
        const struct kl__ring_row *r;
        if (unread->newest_first) {
            r = kl__ring_at(p, --to);
            unread->upto_seq = r->seq - 1;
        } else {
            r = kl__ring_at(p, from++);
            unread->after_seq = r->seq;
        }
        if (r->bytes != NULL && r->deadline_ns > now) {
            copy_row(c, &c->chunk, r);
            bytes += r->len;
        }
    }
    if (from == to) {
        unread->after_seq = unread->upto_seq;
    }
}

static int compare_copies(const void *a, const void *b, void *newest_first) {
    int64_t x = ((const struct copy *)a)->seq, y = ((const struct copy *)b)->seq;
    int order = (x > y) - (x < y);
    return *(bool *)newest_first ? -order : order;
}

/* Reads a further chunk, and merges the retained rows of its range into it. */
static void refill(struct kl__stream_cursor *c) {
    struct copies *chunk = &c->chunk, *retained = &c->retained;
    pthread_rwlock_rdlock(&c->streams->lock);
    read_chunk(c, c->ring, CHUNK_ROWS);
    size_t n_sorted = chunk->n;
    for (size_t i = retained->n; i-- > 0;) {
        if (!is_unread(c, retained->rows[i].seq)) {
            append(chunk, retained->rows[i]);
            retained->rows[i] = retained->rows[--retained->n];
        }
    }
    pthread_rwlock_unlock(&c->streams->lock);

    if (chunk->n > n_sorted) {
        qsort_r(chunk->rows, chunk->n, sizeof(*chunk->rows), compare_copies, &c->unread.newest_first);
    }
}

struct kl__stream_cursor *kl__stream_cursor_new(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl__stream_range range) {
    struct kl__stream_cursor *c = kl_xcalloc(1, sizeof(*c));
    c->streams = s;
    kl_arena_init(&c->chunk.arena, 0); /* read_chunk stops at CHUNK_BYTES */
    kl_arena_init(&c->retained.arena, (size_t)RETAINED_MB << 20);

    pthread_rwlock_rdlock(&s->lock);
    struct kl__ring *p = kl__ring_find(s, table, user);
    if (p != NULL && p->count > 0) {
        int64_t newest = kl__ring_at(p, p->count - 1)->seq;
        c->unread = range;
        c->unread.upto_seq = range.upto_seq > 0 ? KL_MIN(range.upto_seq, newest) : newest;
        if (has_unread(c)) {
            read_chunk(c, p, FIRST_CHUNK_ROWS);
        }
        if (has_unread(c)) {
            c->ring = p;
            p->refs++;
            pthread_mutex_lock(&s->cursors_lock);
            LIST_INSERT_HEAD(&p->cursors, c, link);
            pthread_mutex_unlock(&s->cursors_lock);
        }
    }
    pthread_rwlock_unlock(&s->lock);
    return c;
}

void kl__stream_cursor_free(struct kl__stream_cursor *c) {
    if (c->ring != NULL) {
        pthread_rwlock_rdlock(&c->streams->lock);
        pthread_mutex_lock(&c->streams->cursors_lock);
        LIST_REMOVE(c, link);
        pthread_mutex_unlock(&c->streams->cursors_lock);
        pthread_rwlock_unlock(&c->streams->lock);
        kl__ring_unref(c->ring);
    }
    kl_arena_deinit(&c->chunk.arena);
    kl_arena_deinit(&c->retained.arena);
    free(c->chunk.rows);
    free(c->retained.rows);
    free(c);
}

enum kl_rc kl__stream_cursor_next(
    struct kl__stream_cursor *c, struct kl_slice *ret_bytes, int64_t *ret_seq, struct kl_err *err) {
    while (c->position == c->chunk.n && has_unread(c)) {
        refill(c);
    }
    if (c->failed) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "more than %d MB of stream rows were removed before the query read them", RETAINED_MB);
    }
    if (c->position == c->chunk.n) {
        return KL_E_END;
    }

    *ret_bytes = c->chunk.rows[c->position].bytes;
    *ret_seq = c->chunk.rows[c->position].seq;
    /* A row occurs twice if a follower has removed it and then received it again from the leader. */
    while (c->position < c->chunk.n && c->chunk.rows[c->position].seq == *ret_seq) {
        c->position++;
    }
    return KL_OK;
}
