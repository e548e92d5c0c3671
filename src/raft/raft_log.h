/* A node's persistent Raft state: log entries, current term and vote, in a dedicated directory. A single thread writes
 * all pending records together, with one sync. After a crash, the log ends at the last sync or at a later write.
 * segment.h describes the format, and raft_log_start.c explains how a torn write is distinguished from corruption.
 *
 * Functions must be called on the owner's thread unless noted otherwise. */
#ifndef KL_RAFT_RAFT_LOG_H
#define KL_RAFT_RAFT_LOG_H

#include "raft/entry.h"

struct kl__raft_log;

struct kl__raft_log_options {
    const char *dir;      /* log directory; created if it does not exist */
    size_t segment_bytes; /* size of each segment file; 0 means 64 MB */
    /* Called on the log thread when all kl__raft_log_append calls up to sequence number `number` are on disk. */
    void (*synced)(void *ctx, uint64_t number);
    /* Called once on the log thread after a fatal write error; nothing more will be written. A full disk is not fatal:
     * the log waits for free space. */
    void (*failed)(void *ctx, const struct kl_err *err);
    void *ctx;
    const struct kl_master_key *master_key; /* borrowed; NULL if the log is not encrypted */
};

struct kl__raft_log_state {
    struct kl__raft_log_base base; /* the caller deinitializes base.members */
    uint64_t term, vote;           /* persisted term and vote; 0 if none was ever written */
};

/* Opens the log and returns its base (Raft's snapshot metadata), term and vote. Replay is a separate step, because the
 * Raft core needs these values before it receives entries. Returns KL_E_CORRUPT if the log is corrupt before its end;
 * the node must not continue with it. */
enum kl_rc kl__raft_log_open(const struct kl__raft_log_options *o, struct kl__raft_log_state *ret_state,
    struct kl__raft_log **ret, struct kl_err *err);
/* Receives one replayed entry. A `type` of 0 means that the log was truncated from at.index on. */
typedef void kl__raft_log_each(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes);
/* Calls `each` for all entries in the order in which they were written, then starts the log thread so that the log can
 * be written. Returns KL_E_CORRUPT if synced records are corrupt or missing. */
enum kl_rc kl__raft_log_replay(struct kl__raft_log *l, kl__raft_log_each *each, void *ctx, struct kl_err *err);
/* Returns the highest commit index in the records that were replayed. */
uint64_t kl__raft_log_commit(const struct kl__raft_log *l);
/* Writes the pending records, then closes and frees the log. Accepts NULL. */
void kl__raft_log_close(struct kl__raft_log *l);

/* Queues entries for writing; see `append` in core.h. `commit_index` is stored with each entry. */
void kl__raft_log_append(
    struct kl__raft_log *l, uint64_t number, struct kl__entry *const *entries, unsigned n, uint64_t commit_index);
/* Persists the term and vote, along with all earlier appends for which there is space, and blocks until they are on
 * disk. Returns false if the log has failed, or if there is no space for the vote. In the latter case the vote is
 * written later; see kl__raft_log_has_vote. */
bool kl__raft_log_vote(struct kl__raft_log *l, uint64_t term, uint64_t vote);
/* Works like kl__raft_log_vote, but also returns false if the vote is not on disk after `wait_ms`. */
bool kl__raft_log_vote_within(struct kl__raft_log *l, uint64_t term, uint64_t vote, int64_t wait_ms);
/* Returns true if the latest term and vote are on disk. */
bool kl__raft_log_has_vote(const struct kl__raft_log *l);
/* Returns how long the log thread has been waiting for one disk operation, less an allowance for its size. An idle log
 * probes the disk every second, so this does not depend on appends. Any thread. */
int64_t kl__raft_log_stall_ms(const struct kl__raft_log *l);
/* Returns the duration of the longest of the last few syncs, less the same allowance. Any thread. */
int64_t kl__raft_log_longest_sync_ms(const struct kl__raft_log *l);
/* Returns the duration of the shortest of them if every sync has been slow for several seconds, and otherwise 0. Any
 * thread. */
int64_t kl__raft_log_slow_sync_ms(const struct kl__raft_log *l);
/* Returns KL_SPACE_LOW if the log is using the space that it preallocated for a full disk, and KL_SPACE_NONE if records
 * are waiting for free space. Any thread. */
enum kl_disk_space kl__raft_log_disk_space(const struct kl__raft_log *l);
/* Reads entries from disk; see `read` in core.h. Each call returns about 64 KB, but at least one entry. Any thread. */
unsigned kl__raft_log_read(struct kl__raft_log *l, uint64_t index, struct kl__entry **ret_entries, unsigned n);
/* Returns the newest index that is followed by at least `bytes` of log; see kl__extents_before. Any thread. */
uint64_t kl__raft_log_before(struct kl__raft_log *l, uint64_t bytes);
/* Adds the log's size and sync latency to `ret`. Any thread. */
void kl__raft_log_stats(struct kl__raft_log *l, struct kl_raft_stats *ret);
/* Persists `base`, Raft's snapshot metadata, then deletes or recycles the segment files that contain only entries
 * before `first`, which is at most base->at.index + 1. Takes over base->members. Asynchronous. */
void kl__raft_log_compact(struct kl__raft_log *l, struct kl__raft_log_base *base, uint64_t first);
/* Starts a new segment file so that the entries up to `index`, which must be in the log, can be physically erased: when
 * the older segments are compacted, they are deleted instead of recycled. Acts at most once for each `index`.
 * Asynchronous; any thread. */
void kl__raft_log_seal(struct kl__raft_log *l, uint64_t index);
/* Returns the last index passed to kl__raft_log_seal whose older segments have been deleted. Any thread. */
uint64_t kl__raft_log_scrubbed(const struct kl__raft_log *l);
/* Returns the keys of the segments, or NULL without a master key. */
struct kl_keyset *kl__raft_log_keys(const struct kl__raft_log *l);

#endif
