/* The log of one member on disk, in a folder of its own: entries, the term and its vote. One thread writes: everything
 * that waits goes out together, with one sync. After a crash the log ends where the last sync or a later write ended;
 * segment.h has the format, raft_log_start.c says how a torn end is told from damage.
 *
 * Functions are for the owner's thread, unless they say otherwise. */
#ifndef KL_CLUSTER_RAFT_LOG_H
#define KL_CLUSTER_RAFT_LOG_H

#include "cluster/entry.h"

struct kl__raft_log;

struct kl__raft_log_options {
    const char *folder;   /* made when it is missing */
    size_t segment_bytes; /* of each file; 0: 64 MB */
    /* On the log's thread: all appends up to `number` are on disk. */
    void (*synced)(void *ctx, uint64_t number);
    /* On the log's thread, once: nothing more will be written. A full disk is waited for instead. */
    void (*failed)(void *ctx, const struct kl_err *err);
    void *ctx;
};

struct kl__raft_log_found {
    struct kl__raft_log_base base; /* the caller deinits base.members */
    uint64_t term, vote;           /* 0: nothing was ever written */
};

/* Two steps, since a core wants to know the first answer before it gets entries. KL_E_CORRUPT: the log is damaged
 * before its end, and this member must not go on with it. */
enum kl_rc kl__raft_log_open(const struct kl__raft_log_options *o, struct kl__raft_log_found *ret_found,
    struct kl__raft_log **ret, struct kl_err *err);
/* Gives all entries in the order of writing. `type` 0: those from at.index on are void. Then the log can be written. */
typedef void kl__raft_log_each(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes);
enum kl_rc kl__raft_log_replay(struct kl__raft_log *l, kl__raft_log_each *each, void *ctx, struct kl_err *err);
/* Returns the highest commit index in the records that were replayed. */
uint64_t kl__raft_log_commit(const struct kl__raft_log *l);
void kl__raft_log_close(struct kl__raft_log *l); /* writes what waits first; accepts NULL */

/* See `append` in core.h. `commit_index` is noted beside the entries. */
void kl__raft_log_append(
    struct kl__raft_log *l, uint64_t number, struct kl__entry *const *entries, unsigned n, uint64_t commit_index);
/* Returns when term and vote are on disk, with all that was appended before and had room. False: the log has failed;
 * or the vote has no room either, and is on disk when kl__raft_log_room() is no longer KL_ROOM_NONE. */
bool kl__raft_log_vote(struct kl__raft_log *l, uint64_t term, uint64_t vote);
/* Any thread. KL_ROOM_LOW: it writes into its reserve. KL_ROOM_NONE: what it was given waits for room. */
enum kl_room kl__raft_log_room(const struct kl__raft_log *l);
/* See `read` in core.h. Any thread. Gives about 64 KB at once, but at least one entry. */
unsigned kl__raft_log_read(struct kl__raft_log *l, uint64_t index, struct kl__entry **ret_entries, unsigned n);
uint64_t kl__raft_log_before(struct kl__raft_log *l, uint64_t bytes);          /* see kl__extents_before. Any thread */
void kl__raft_log_stats(struct kl__raft_log *l, struct kl_cluster_stats *ret); /* adds its own. Any thread */
/* Notes the base and takes its members, then removes or uses again the files that have only entries before `first`,
 * which is at most base->at.index + 1. Returns at once. */
void kl__raft_log_forget(struct kl__raft_log *l, struct kl__raft_log_base *base, uint64_t first);
/* Any thread; returns at once. The log goes on in a new file, once for each index: that of an entry that it has. Older
 * files are removed when they are forgotten, not used again. */
void kl__raft_log_seal(struct kl__raft_log *l, uint64_t index);
uint64_t kl__raft_log_scrubbed(const struct kl__raft_log *l); /* the last such index whose files are gone. Any thread */

#endif
