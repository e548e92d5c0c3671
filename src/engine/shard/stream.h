/* STREAM partitions from inside: what stream.c shares with stream_relay.c, which tells other servers of them. */
#ifndef KL_ENGINE_SHARD_STREAM_H
#define KL_ENGINE_SHARD_STREAM_H

#include "engine/shard/relay.h"

#define KL__STREAM_STEP_ROWS 2000 /* that are removed one by one before other commands get their turn */

struct kl__ring_row {
    int64_t seq, deadline_ns;
    uint32_t len;
    uint16_t key_len, writer_len;
    char *bytes; /* the row, its encoded primary key, its writer. NULL: it is gone; never that of the first entry */
};
static inline struct kl_slice kl__ring_key(const struct kl__ring_row *r) {
    return kl_slice(r->bytes + r->len, r->key_len);
}
static inline struct kl_slice kl__ring_writer(const struct kl__ring_row *r) {
    return kl_slice(r->bytes + r->len + r->key_len, r->writer_len);
}

struct kl__ring {
    uint32_t table_id;
    struct kl_table *table; /* version of the newest row, for the bytes of tombstones; counted */
    char *user;
    size_t user_len;
    struct kl__ring_row *rows;     /* ring of cap entries */
    size_t cap, head, count, gone; /* entries; empty ones among them */
    struct kl_map keys;            /* encoded primary key -> _seq of its row */
    struct kl_map shares;          /* of a shared stream: writer -> what he has in it (stream.c); owned */
    uint64_t bytes;                /* of its rows, as counted against stream_max_bytes */
    int64_t gc_horizon;            /* highest _seq that is gone */
    size_t heap_at;                /* place in the heap */
    struct kl__ring *next_removed; /* while it waits to be freed */
};
/* The memory of one user's rows in all partitions of a shard. */
struct kl__stream_holder {
    uint64_t bytes;
};

/* Hears of each change that this server makes, on the writer. */
struct kl__stream_listener {
    void (*rows)(struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n);
    void (*gone)(struct kl__streams *s, const struct kl__ring *p, int64_t row_seq, int64_t seq);
    void (*user)(struct kl__streams *s, struct kl_slice user); /* all of whose rows are gone */
    void (*cleared)(struct kl__streams *s, const struct kl_change *many);
};

struct kl__streams {
    struct kl_engine *engine;
    uint16_t shard;
    const struct kl__stream_listener *listener; /* writer; NULL unless this server leads a cluster */
    pthread_rwlock_t lock;
    struct kl_map parts;    /* table id u32 | user -> kl__ring; guarded by lock */
    struct kl_map holders;  /* user -> struct kl__stream_holder, owned; guarded by lock */
    struct kl__ring **heap; /* writer */
    size_t n_heap, cap_heap;
    int64_t gc_horizon; /* of partitions that no longer exist; guarded by lock */
};

static inline struct kl__ring_row *kl__ring_at(const struct kl__ring *p, size_t i) {
    return &p->rows[(p->head + i) % p->cap];
}

/* All on the writer. A partition is named as in a change: by its table, shard and user. */

/* ---- stream.c: memory ---- */

/* Returns the bytes of a user's rows in this shard. Other threads than the writer hold the lock. */
uint64_t kl__stream_held(const struct kl__streams *s, struct kl_slice user);
/* Evicts the oldest rows of the users who hold more than `above` bytes in this shard, until they hold no more, the
 * server is down to `target` bytes, or KL__STREAM_STEP_ROWS rows are gone. Notifies the listener. */
void kl__streams_evict(struct kl__streams *s, struct kl__writer *w, uint64_t above, uint64_t target);

/* ---- stream_evict.c ---- */

/* Starts evicting if the server holds more than stream_max_bytes. The caller holds no lock. */
void kl__streams_relieve(struct kl_engine *e);

/* ---- stream.c: changes that another server has made ---- */

struct kl__ring *kl__ring_find(struct kl__streams *s, uint32_t table, struct kl_slice user);
/* Appends rows, whatever the bounds, and tells the listener. */
enum kl_rc kl__stream_take(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of,
    const struct kl__stream_row *rows, size_t n, struct kl_err *err);
/* Removes the row of->prev_seq, if it is there, and tells the listener with of->seq. */
void kl__stream_take_gone(struct kl__streams *s, struct kl__writer *w, const struct kl_change *of);
/* Removes all rows of the partition, and notifies the listener with `many`, a KL_CHANGE_MANY. */
void kl__stream_take_clear(struct kl__streams *s, struct kl__writer *w, const struct kl_change *many);
/* These rows in place of all that the partition has. Tells nobody. */
void kl__stream_replace(struct kl__streams *s, const struct kl_change *of, const struct kl__stream_row *rows, size_t n);

/* The horizon of the start was taken from a clock that was ahead. seq: above all rows so far. */
void kl__streams_limit_horizon(struct kl__streams *s, int64_t seq);

#endif
