/* A RocksDB iterator that skips known runs of deleted keys (gaps.h), and reports new ones. Internal to src/kv. It
 * belongs to one thread. */
#ifndef KL_KV_SKIP_H
#define KL_KV_SKIP_H

#include "kv/gaps.h"

#include <rocksdb/c.h>

struct kl_kv__skip {
    /* The owner sets these fields, and zeroes the others. */
    rocksdb_iterator_t *it;
    rocksdb_readoptions_t *read;
    struct kl_gaps__view view; /* if view.index is 0, all moves go directly to RocksDB */
    const struct kl_key *lower, *upper;

    uint64_t deleted;     /* deleted keys that RocksDB has stepped over, as far as they were counted */
    size_t counted_steps; /* remaining steps that count deleted keys */
    bool backward, ends_at_gap, has_ended;
    struct kl_kv__bound from, to; /* the window; the read options point into these buffers */
};

/* Moves to the first key that is >= key. */
void kl_kv__skip_seek(struct kl_kv__skip *s, struct kl_slice key);
/* Moves to the last key that is <= key. */
void kl_kv__skip_seek_for_prev(struct kl_kv__skip *s, struct kl_slice key);
/* Moves to the last key. */
void kl_kv__skip_seek_last(struct kl_kv__skip *s);
/* Moves to the next or previous key. The iterator must be valid. */
void kl_kv__skip_step(struct kl_kv__skip *s, bool backward);
/* Returns true if s->it is positioned at the result of the last move. */
static inline bool kl_kv__skip_valid(const struct kl_kv__skip *s) { return !s->has_ended && rocksdb_iter_valid(s->it); }
/* Returns true if the iterator has ended with an error, and so may have keys that were not returned. */
bool kl_kv__skip_failed(const struct kl_kv__skip *s);

#endif
