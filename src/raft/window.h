/* A cache of the newest log entries, which serves up-to-date followers and the writer thread. Older entries are read
 * from disk. Not thread-safe. */
#ifndef KL_RAFT_WINDOW_H
#define KL_RAFT_WINDOW_H

#include "raft/entry.h"

struct kl__window {
    struct kl__entry **entries; /* ring buffer; each entry is at its index modulo cap, a power of two */
    uint64_t first, last, cap;  /* cached index range (last is first - 1 if empty), and capacity */
    size_t bytes;
};
/* Initializes an empty window whose next entry has the index `first`. */
void kl__window_init(struct kl__window *w, uint64_t first);
/* Releases all entries and frees the ring buffer. */
void kl__window_deinit(struct kl__window *w);
/* Appends the entry with index last + 1, and takes a reference to it. */
void kl__window_add(struct kl__window *w, struct kl__entry *e);
void kl__window_truncate(struct kl__window *w, uint64_t index); /* Removes the entries from `index` on. */
/* Evicts the oldest entries, up to index `last`, until the remaining ones use at most `bytes`. */
void kl__window_shrink(struct kl__window *w, uint64_t last, size_t bytes);
/* Returns the entry at `index`, which must be between first and last. Does not add a reference. */
static inline struct kl__entry *kl__window_at(const struct kl__window *w, uint64_t index) {
    return w->entries[index & (w->cap - 1)];
}

/* Returns the memory that an entry uses, including its struct. */
static inline size_t kl__entry_bytes(const struct kl__entry *e) { return sizeof(*e) + e->bytes.len; }

#endif
