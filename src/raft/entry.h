/* In-memory log entries. They are immutable and reference counted, and are shared by the core, the log thread,
 * connections and the writer thread. */
#ifndef KL_RAFT_ENTRY_H
#define KL_RAFT_ENTRY_H

#include "raft/api.h"

/* These values are stored in the log and sent between nodes, so they must not change. */
enum kl__entry_type { KL__ENTRY_COMMAND = 1, KL__ENTRY_BARRIER = 2, KL__ENTRY_MEMBERS = 3 };

struct kl__entry {
    struct kl_raft_entry shown; /* public view for the engine; its bytes are empty unless the entry is a command */
    enum kl__entry_type type;
    struct kl_slice bytes;
    _Atomic unsigned refs;
};

/* Creates an entry with one reference. Takes over the memory of `bytes`, which must not be charged to a budget. The
 * buffer is left empty and can be reused. */
struct kl__entry *kl__entry_new(enum kl__entry_type type, struct kl_position at, struct kl_buf *bytes);
/* Adds a reference and returns the entry. Any thread. */
static inline struct kl__entry *kl__entry_ref(struct kl__entry *e) {
    atomic_fetch_add(&e->refs, 1);
    return e;
}

/* Releases one reference. Accepts NULL. Any thread. */
static inline void kl__entry_unref(struct kl__entry *e) { kl_raft_entry_unref(e ? &e->shown : NULL); }

/* The base of a compacted log, which corresponds to Raft's snapshot metadata. Entries up to `at` are in the store and
 * may have been removed from the log. */
struct kl__raft_log_base {
    struct kl_position at;  /* last included entry; index 0 if the log was never compacted */
    uint64_t members_index; /* index of the last membership change up to `at` */
    struct kl_buf members;  /* membership at `at`, from kl__members_encode */
};

#endif
