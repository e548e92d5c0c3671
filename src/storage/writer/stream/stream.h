/* Internals of STREAM partitions, shared by stream.c, evict.c and stream_relay.c, which replicates the
 * partitions to other nodes. */
#ifndef KL_STORAGE_WRITER_STREAM_STREAM_H
#define KL_STORAGE_WRITER_STREAM_STREAM_H

#include "storage/writer/relay.h"
#include "storage/writer/stream/rows.h"

#include <sys/queue.h>

#define KL__STREAM_STEP_ROWS 2000 /* maximum number of rows removed individually before other commands may run */

struct kl__ring_row {
    int64_t seq, deadline_ns;
    uint32_t len;
    uint16_t key_len, author_len;
    /* The encoded row, followed by its encoded primary key and its author. NULL if the row was removed, which is never
     * the case for the first entry of a ring. */
    char *bytes;
};
/* Returns the row's encoded primary key, which is empty if the table has none. */
static inline struct kl_slice kl__ring_key(const struct kl__ring_row *r) {
    return kl_slice(r->bytes + r->len, r->key_len);
}

/* Returns the user who wrote the row. Empty unless the stream is shared. */
static inline struct kl_slice kl__ring_author(const struct kl__ring_row *r) {
    return kl_slice(r->bytes + r->len + r->key_len, r->author_len);
}

struct kl__ring {
    uint32_t table_id;
    struct kl_table *table; /* table version of the newest row, needed for tombstones; holds a reference */
    char *user;
    size_t user_len;
    struct kl__ring_row *rows;          /* ring buffer of cap entries */
    size_t cap, head, count, n_removed; /* count is the number of entries in use, of which n_removed are empty */
    struct kl_map keys;                 /* encoded primary key -> _seq of its row */
    /* in a shared stream: author -> that author's row and byte counts (struct share in stream.c); owns the values */
    struct kl_map shares;
    uint64_t bytes;                         /* memory used by the rows, as counted against stream_max_bytes */
    int64_t gc_horizon;                     /* highest _seq of any removed row */
    int64_t retry_ns;                       /* no row is swept before this time, because its message must wait */
    size_t heap_at;                         /* position in the expiry heap */
    struct kl__ring *next_removed;          /* next in the list of detached partitions that are waiting to be freed */
    LIST_HEAD(, kl__stream_cursor) cursors; /* open cursors; see cursor.c */
    _Atomic unsigned refs;                  /* one for the shard, and one for each cursor */
};
/* The memory of one user's rows in all partitions of a shard. */
struct kl__stream_holder {
    uint64_t bytes;
};

/* Callbacks that report each change that this node makes to STREAM rows. They run on the writer thread. */
struct kl__stream_listener {
    void (*rows)(struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n);
    void (*removed)(struct kl__streams *s, const struct kl__ring *p, int64_t row_seq, int64_t seq);
    void (*user)(struct kl__streams *s, struct kl_slice user); /* all partitions of the user were removed */
    void (*cleared)(struct kl__streams *s, const struct kl_change *many);
};

struct kl__streams {
    struct kl_engine *engine;
    uint16_t shard;
    /* Notified of STREAM changes; NULL unless this node is a cluster leader; writer thread only. */
    const struct kl__stream_listener *listener;
    pthread_rwlock_t lock;
    pthread_mutex_t cursors_lock; /* leaf lock, acquired after `lock`; serializes changes to the lists of cursors */
    /* Maps a table id (u32) followed by a user id to the partition (struct kl__ring); protected by lock. */
    struct kl_map parts;
    /* maps a user to that user's memory usage (struct kl__stream_holder, owned); protected by lock */
    struct kl_map holders;
    struct kl__ring **heap; /* min-heap of partitions by earliest row expiry time; writer thread only */
    size_t n_heap, cap_heap;
    /* The list of a writer's shards that may have rows, whose head is in its first shard; writer thread only. */
    struct kl__streams *first_active, *next_active;
    bool is_active;
    int64_t publish_ns; /* in that first shard, the earliest time for committing the messages of expired rows */
    /* highest _seq that may have been removed from partitions that no longer exist; protected by lock */
    int64_t gc_horizon;

    /* Only the shared shard uses the following fields; see shared.h. */
    _Atomic int64_t shared_seq;
    struct kl_buf recent;   /* the last bytes of the records for other groups; writer thread only */
    uint64_t recent_offset; /* offset of the first of those bytes; starts at a random value in each term */
};

/* Returns entry i of the ring, counting from the oldest. */
static inline struct kl__ring_row *kl__ring_at(const struct kl__ring *p, size_t i) {
    return &p->rows[(p->head + i) % p->cap];
}

/* ---- ring.c ---- */

/* Builds a partition's key for kl__streams.parts in `key`, and returns it. */
struct kl_slice kl__ring_map_key(uint32_t table, struct kl_slice user, char key[4 + KL_USER_ID_MAX]);
/* Returns the partition, or NULL if it does not exist. Threads other than the writer thread must hold the lock. */
struct kl__ring *kl__ring_find(struct kl__streams *s, uint32_t table, struct kl_slice user);
/* Returns the position of the first entry whose _seq is at least `seq`. */
size_t kl__ring_first_from(const struct kl__ring *p, int64_t seq);
/* Releases a reference, and frees the partition if it was the last one. Any thread. */
void kl__ring_unref(struct kl__ring *p);

/* The functions below run on the writer thread. A struct kl_change identifies a partition by table, shard and user. */

/* ---- stream.c: memory ---- */

/* Returns the bytes of a user's rows in this shard. Threads other than the writer thread must hold the lock. */
uint64_t kl__stream_held(const struct kl__streams *s, struct kl_slice user);
/* Evicts the oldest rows of users who hold more than `above` bytes in this shard. Stops when no user exceeds that
 * amount, the server's total is down to `target` bytes, or KL__STREAM_STEP_ROWS rows have been evicted. Notifies the
 * listener. Returns false if rows remain because their topic messages could not be committed. */
bool kl__streams_evict(struct kl__streams *s, struct kl__writer *w, uint64_t above, uint64_t target);

/* ---- evict.c ---- */

/* Starts evicting if the server holds more than stream_max_bytes. The caller holds no lock. */
void kl__streams_start_eviction(struct kl_engine *e);

/* ---- stream.c: changes replicated from the leader ---- */

/* Appends rows without checking any limits, and records the changes for the engine's listener. */
enum kl_rc kl__stream_apply_rows(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of,
    const struct kl__stream_row *rows, size_t n, struct kl_err *err);
/* Removes the row whose _seq is of->prev_seq, if it exists, and records the deletion with the _seq of->seq. */
void kl__stream_apply_removal(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of);
/* Removes all rows of the partition, and notifies the listener with the summary change `many` (KL_CHANGE_MANY). */
void kl__stream_apply_clear(struct kl__streams *s, struct kl__writer *w, const struct kl_change *many);
/* Replaces all rows of the partition with the given ones, without recording any change. */
void kl__stream_replace(struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n);

/* Lowers the shard's gc_horizon (the highest _seq that may have been removed) to at most seq, in case the startup value
 * came from a clock that was ahead. seq must be above the _seq of all rows so far. */
void kl__streams_limit_horizon(struct kl__streams *s, int64_t seq);

#endif
