/* The state and functions that the files of cluster/sharding/ share. */
#ifndef KL_CLUSTER_SHARDING_INTERNAL_H
#define KL_CLUSTER_SHARDING_INTERNAL_H

#include "cluster/sharding/sharding.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/feed.h"
#include "storage/writer/recovery_record.h"
#include "storage/writer/replicate.h"

#define KL__SHARDING_PAGE_BYTES ((size_t)2 << 20) /* size at which a response with keys or feed entries ends */

/* The state of shard moves (move_internal.h). Most fields are unused outside the leader of group 0. */
struct kl__moves {
    void *listener; /* set before `released` */
    void (*_Atomic released)(void *listener, uint16_t shard);
    _Atomic int64_t progress_ms[KL_RAFT_GROUPS_MAX]; /* monotonic time of each target's last report */
    _Atomic int64_t aborted_ms;
    _Atomic int64_t transfer_ms;   /* on the source, the time that the state of its frozen shard may need to be sent */
    _Atomic unsigned n_statements; /* running MOVE SHARD statements */
    _Atomic uint64_t n_stops, n_completed, n_aborted;
    struct kl_histogram pause_ns;
};

/* This node's work on tasks (task_work.c). */
struct kl__tasks {
    pthread_mutex_t lock; /* a leaf lock */
    pthread_cond_t done;
    struct kl__task_work *first;
};

/* The confirmed feed entries that the leader of group 0 has not deleted yet (feed.c); directory thread only. */
struct kl__retained_feed {
    int64_t first_id; /* identifies the term in which the other fields are valid */
    uint64_t trimmed; /* the entries up to this position are deleted */
    uint64_t counted; /* `bytes` is the size of the remaining entries up to this position */
    int64_t bytes;
};

struct kl__sharding_layer {
    _Atomic bool is_open;           /* kl_sharding_start has run */
    _Atomic bool is_registered;     /* group 0 has accepted a report from this node */
    _Atomic int64_t current_ms;     /* the node has all global data from before this monotonic time; 0 if unknown */
    _Atomic bool is_group0_missing; /* the last request for group 0's position failed */
    _Atomic int64_t gap_seq;        /* the start of the gap before this leader's term, until gaps.c has recorded it */
    struct kl__retained_feed retained;
    struct kl__moves moves;
    struct kl__tasks tasks;

    /* The following fields are protected by e->sharding->lock. Waiting threads use e->sharding->changed. */
    pthread_t threads[8];
    size_t n_threads;
    struct kl__feed_waiter *waiters;
    struct kl__paged_response *paged; /* see pages.h */
    uint64_t round;                   /* number of requests for group 0's position so far */
    bool needs_round;
    /* on the leader of group 0, the feed position that each group has committed; 0 until its first request */
    uint64_t confirmed[KL_RAFT_GROUPS_MAX];
};

/* ---- threads and calls (sharding.c, calls.c) ---- */

/* Starts the threads, unless they are running or there is only one group. Any thread. */
void kl__sharding_start_threads(struct kl_engine *e);
/* Sleeps, but returns soon after the engine begins to stop. */
void kl__sharding_sleep(struct kl_engine *e, int64_t ms);
/* Returns true if this node is its group's Raft leader. Unlike e->follows, this also works while the group joins. */
bool kl__sharding_is_leader(struct kl_engine *e);
/* Logs a failure unless it repeats *last, which it then replaces. */
void kl__sharding_log_failure(struct kl_engine *e, const char *action, const struct kl_err *err, struct kl_err *last);

/* Reads a sender's _seq and raises this node's next one above it, unless the sender's clock is wrong. */
void kl__sharding_read_clock(struct kl_engine *e, struct kl_reader *r);
/* Requests the time of group 0, which replaces that of this group if they differ too much. Blocks. */
void kl__sharding_measure_time(struct kl_engine *e);
/* Returns how often this node's group was recovered with --cluster-recover. */
uint32_t kl__count_recoveries(struct kl_engine *e);
/* Returns the highest recovery number of group 0 that this node knows. */
uint32_t kl__count_group0_recoveries(struct kl_engine *e);
/* Returns the identity of the database, or 0 if this node does not know it. */
uint32_t kl__database_identity(struct kl_engine *e);
/* A request that another group has sent with kl__sharding_call. */
struct kl__sharding_call {
    struct kl_engine *engine;
    uint16_t group;
    uint32_t identity;
    uint32_t n_recoveries; /* of group 0, as the sender knows them */
    struct kl_reader body;
    struct kl_buf *response;
};
typedef enum kl_rc kl__sharding_handler(struct kl__sharding_call *call, struct kl_err *err);
/* Works like kl__request_from_group for a handler in sharding.c, which runs on the leader and verifies the sender's
 * identity. The two nodes also exchange their clocks. *ret reads the handler's response in `buffer`. */
enum kl_rc kl__sharding_call(
    struct kl_engine *e, struct kl__group_request q, struct kl_buf *buffer, struct kl_reader *ret, struct kl_err *err);

/* Another group's operations, which the leader commits with kl__commit_entry. */
struct kl__import {
    struct kl_batch *batch;
    int64_t seq; /* highest _seq of the operations */
    /* Runs on the writer thread just before the commit, which an error prevents. May extend `batch` and `seq`. */
    enum kl_rc (*check)(struct kl_engine *e, void *ctx, struct kl_err *err);
    void *ctx;
};
/* Commits the operations as one entry, and clears the batch in any case. Blocks. */
enum kl_rc kl__sharding_import(struct kl_engine *e, const struct kl__import *import, struct kl_err *err);

/* Adds this group's own records to a batch. Runs on the writer thread with no pending commits. */
typedef enum kl_rc kl__sharding_builder(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err);
/* Commits the records that `build` adds, unless it fails. Blocks. */
enum kl_rc kl__sharding_change(struct kl_engine *e, kl__sharding_builder *build, void *ctx, struct kl_err *err);

/* ---- recovery (recovery.c) ---- */

/* Suspends this node, and logs the reason if it is new. Any thread. */
void kl__sharding_suspend(struct kl_engine *e, enum kl__suspension reason);
/* Suspends this node if its group's last recovery is not reconciled. Any thread. */
void kl__recovery_check(struct kl_engine *e);
/* Returns false if group 0 has yet to commit the end of this group's last recovery. Any thread. */
bool kl__is_reconciled(struct kl_engine *e);
/* Advances a recovery and restarts the node at its end. `exchanged` is the result of the last exchange of the
 * directory. Blocks. */
enum kl_rc kl__recovery_step(struct kl_engine *e, enum kl_rc exchanged, struct kl_err *err);
/* Commits the import, which may be NULL, together with a changed record. Fails if the stored record has changed since
 * it was read. Blocks. */
enum kl_rc kl__recovery_commit(
    struct kl_engine *e, const struct kl__import *import, struct kl__recovery_record *record, struct kl_err *err);
/* Adds records to a feed entry that mark a shard as lost if the group would gain it without its data. */
void kl__recovery_mark_lost(struct kl_engine *e, struct kl_batch *entry);
/* Adds records to a feed entry that mark a shard as lost if the entry shows that it lacks the rows of a task. Suspends
 * the group and fails if it has lost the work of any task, and is not being recovered. */
enum kl_rc kl__recovery_check_work(struct kl_engine *e, struct kl_batch *entry, struct kl_err *err);
/* Adds a repair record to the batch for each table whose definition it changes. */
void kl__recovery_mark_tables(struct kl_engine *e, struct kl_batch *entry);
/* Decodes the operation of a batch at an index. Returns false unless it writes the record of a shard. */
bool kl__placement_at(const struct kl_engine *e, const struct kl_batch *b, size_t index, uint16_t *ret_shard,
    struct kl__shard_placement *ret);
kl__sharding_handler kl__serve_recovered;

/* Checks the receipts in a batch of new global data (receipts.c). Sets the elements of lacks_rows, which has one for
 * each shard, for the shards into which the lost work has loaded rows. */
enum kl_rc kl__receipts_check(
    struct kl_engine *e, const struct kl_batch *b, bool *lacks_rows, bool *ret_has_lost_work, struct kl_err *err);

/* ---- gaps in the history of group 0 (gaps.c) ---- */

/* Commits the gap before the current term, if that is due. Runs on the leader of group 0, and blocks. */
enum kl_rc kl__gap_record(struct kl_engine *e, struct kl_err *err);
/* Sets *ret to true if a feed entry with this _seq cannot be in the history of this group's global data. */
enum kl_rc kl__gaps_contain(struct kl_engine *e, int64_t seq, bool *ret, struct kl_err *err);

/* ---- recovery of group 0 (rebuild.c) ---- */

/* Returns true if this node is the leader of a group 0 whose recovery has further steps. */
bool kl__leads_rebuild(struct kl_engine *e);
/* Runs the next of those steps. Blocks. */
enum kl_rc kl__rebuild_group0(struct kl_engine *e, struct kl_err *err);
/* Lets the recovery continue without another group, and remove it at its end. Fails if the group is online. Blocks. */
enum kl_rc kl__rebuild_without(struct kl_engine *e, uint16_t group, struct kl_err *err);
kl__sharding_handler kl__serve_survey;

/* ---- replacing the global data (recopy.c) ---- */

/* Commits the record with `is_copying`, after which all nodes restart. In group 0, source_seq is the _seq at the feed
 * position of the source. Blocks. */
enum kl_rc kl__recopy_begin(
    struct kl_engine *e, struct kl__recovery_record *record, int64_t source_seq, struct kl_err *err);
/* Commits the last step of a copy, whose batch has the source's catalog and its map of n_shards shards. Blocks. */
enum kl_rc kl__recopy_finish(
    struct kl_engine *e, const struct kl__import *import, unsigned n_shards, struct kl_err *err);

/* ---- keys by placement (pull.c) ---- */

/* The position in a scan of all keys that have one placement. Only `placement` is set at the start. */
struct kl__pull {
    struct kl_placement placement; /* KL_PLACED_GLOBAL or KL_PLACED_SHARD */
    uint8_t cf;                    /* KL_CF_COUNT after the last key */
    struct kl_key from;
};
/* Adds the next page of this node's keys to the batch, and advances the position. */
enum kl_rc kl__pull_read(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl__pull *pull, struct kl_batch *out, struct kl_err *err);
/* Appends the position to a message. */
void kl__pull_encode(const struct kl__pull *pull, struct kl_buf *out);
/* Reads a position from a message. */
enum kl_rc kl__pull_decode(struct kl_reader *r, struct kl__pull *ret, struct kl_err *err);

/* ---- the feed (feed.c) ---- */

/* Fetches the feed entries after at->position and up to `last`, which confirms the earlier ones. Adds some of them to
 * the batch and advances *at, or adds none if there were none for a second. */
enum kl_rc kl__feed_fetch(
    struct kl_engine *e, struct kl__feed_position *at, uint64_t last, struct kl_batch *out, struct kl_err *err);
/* Reads this group's feed position, which is 0 if it has never had one. */
enum kl_rc kl__feed_current(struct kl_engine *e, struct kl__feed_position *ret, struct kl_err *err);
/* Sets *ret to false if another group's position is not in the history of group 0. A position whose hash has been
 * trimmed counts as a part of it. Runs on the leader of group 0, and blocks. */
enum kl_rc kl__feed_contains(struct kl_engine *e, struct kl__feed_position at, bool *ret, struct kl_err *err);
/* Suspends group 0 durably and fails if it lacks the global data that the caller has at a position. Blocks. */
enum kl_rc kl__feed_verify(const struct kl__sharding_call *call, struct kl__feed_position at, struct kl_err *err);
/* Deletes the feed entries that all groups have confirmed, except the newest. Runs on the leader of group 0. */
void kl__feed_trim(struct kl_engine *e);

/* Works like kl_feed_await, which waits for the rows of shared STREAM tables only with KL_FEED_CATCH_UP (wait.c). */
void kl__feed_await(struct kl_engine *e, const struct kl_feed_wait *w, bool with_streams);
/* Copies the global data of another group into this one, whose nodes then restart (join.c). Runs on the leader. */
enum kl_rc kl__sharding_join(struct kl_engine *e, uint16_t source, struct kl_err *err);
/* Adds the deletion of all records of a kind to the batch (join.c). */
void kl__delete_records(struct kl_batch *b, enum kl_meta_kind kind);
/* Checks that each storage has the same location in this group and in group 0 (files.c). Blocks. */
enum kl_rc kl__probe_storages(struct kl_engine *e, struct kl_err *err);
/* Copies another group's audit log into this group (audit.c). Runs on the leader of group 0, and blocks. */
enum kl_rc kl__copy_audit_log(struct kl_engine *e, uint16_t group, struct kl_err *err);
kl__sharding_handler kl__serve_audit;

/* ---- addresses (directory.c) ---- */

/* Appends a status. With only_addresses, the fields that change frequently are 0. */
void kl__status_put(const struct kl__group_status *s, bool only_addresses, struct kl_buf *out);
/* Reads a status that kl__status_put wrote. */
enum kl_rc kl__status_read(struct kl_reader *r, struct kl__group_status *ret, struct kl_err *err);
/* Returns true if a node of the group is known. */
bool kl__has_addresses(struct kl_engine *e, uint16_t group);
/* Loads the addresses that were known before the restart. */
void kl__directory_load(struct kl_engine *e);
/* Reads a directory, and stores the status of the groups whose addresses are not known yet. */
enum kl_rc kl__directory_complete(struct kl_engine *e, struct kl_reader *r, struct kl_err *err);
/* Does the same with the directory of the node at an RPC address, if that responds. Blocks. */
void kl__directory_fetch(struct kl_engine *e, const char *address);

kl__sharding_handler kl__serve_report, kl__serve_directory, kl__serve_feed, kl__serve_position, kl__serve_global_keys,
    kl__serve_catalog, kl__serve_probe, kl__serve_streams, kl__serve_time;
extern const struct kl_peer_source kl__group_readers_service;
/* The main function of a thread, whose argument is the engine. */
typedef void *kl__sharding_thread(void *engine);
kl__sharding_thread kl__directory_main, kl__feed_main, kl__waiters_main, kl__position_main, kl__streams_main;

#endif
