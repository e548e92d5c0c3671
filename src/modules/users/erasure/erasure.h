/* Erasure removes everything that a user has stored and leaves only a receipt. It goes through these states:
 *
 *   dropped     After DROP USER, the user can no longer log in, but all data is kept. During the grace period,
 *               RESTORE USER reactivates the account.
 *   requested   An erasure record is created, in the commit of DROP USER ... IMMEDIATELY or when the grace period
 *               ends. From now on, all writes as this user are rejected.
 *   counted     The record lists how much data will be removed, so a later crash does not change the receipt.
 *   remaining   Everything is removed except files in unreachable storages. The record names those storages, if any,
 *               and they are retried. In a cluster, it also names the nodes that have not yet erased their own disk.
 *   done        One commit deletes the user's record and turns the erasure record into the receipt. The user id can
 *               then be reused.
 *
 * A user_cleanup job (job.c) advances an erasure from requested to done. The job is queued again after a
 * failure, and is recreated from the record after a restart. system.erasures shows the records. */
#ifndef KL_MODULES_USERS_ERASURE_ERASURE_H
#define KL_MODULES_USERS_ERASURE_ERASURE_H

#include "storage/jobs/jobs.h"

#define KL__DIGEST_BYTES 32 /* size of a SHA-256 digest */

enum kl__erasure_state {
    KL__ERASURE_REQUESTED = 1,
    KL__ERASURE_COUNTED = 2,
    KL__ERASURE_DONE = 3,
    KL__ERASURE_REMAINING = 4
}; /* The numeric values of the erasure states are stored on disk. */
struct kl__erasure {
    int64_t requested_us; /* time of the request; forms the record's key together with the user id */
    struct kl_slice user;
    enum kl__erasure_state state;
    uint64_t job;    /* numeric part of the job id */
    int64_t done_us; /* time of completion; 0 until the erasure is done */
    uint64_t rows, files, bytes;
    uint8_t digest[KL__DIGEST_BYTES]; /* SHA-256 of the list of removed items */
    /* List of the storages whose files are not yet removed, followed by the cluster nodes that have not finished their
     * part (such as "server 2"). A storage that has since been dropped stays in the list permanently. */
    struct kl_slice outstanding;
    int64_t keys_destroyed_us; /* time since which no node and no keyring has the user's encryption keys, or 0 */
    uint64_t shared_rows;      /* number of rows that were deleted or changed in SHARED tables */
    struct kl_slice kept;      /* JSON array of the SHARED tables in which rows had to be kept, or empty */
};
#define KL__ERASURE_SEPARATOR ", "
/* Returns the first item of a list joined by KL__ERASURE_SEPARATOR, and advances *rest past it. */
struct kl_slice kl__erasure_next_item(struct kl_slice *rest);

/* ---- users (record.c) ---- */
/* Resumes the unfinished erasures found in the store: blocks writes by their users and, except on a follower, queues
 * their jobs. */
enum kl_rc kl__erasures_start(struct kl_engine *e, struct kl_err *err);
/* Returns true if the user has been dropped or does not exist. Reads the store. */
bool kl__is_dropped(struct kl_engine *e, struct kl_slice user);
/* Requests an erasure by adding its record to the metadata shard's batch, and blocks the user's writes. After the
 * commit, pass *ret to kl__erasure_queue_job. Runs on the metadata writer thread. */
void kl__erasure_request(struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, struct kl__erasure *ret);
/* Unblocks the user's writes asynchronously, unless the store has an unfinished erasure for the user. Call it if the
 * commit after kl__erasure_request failed or its outcome is unknown. May be called from any thread; never blocks. */
void kl__erasure_reread(struct kl_engine *e, struct kl_slice user);
/* Queues the erasure's job, or queues it again if it has failed. May be called from any thread; never blocks. */
void kl__erasure_queue_job(struct kl_engine *e, const struct kl__erasure *x);
/* Writes the id of the erasure's job ("UC-" and 12 hex digits) to `ret` as a C string. */
void kl__erasure_job_id(const struct kl__erasure *x, char ret[KL__JOB_ID_BYTES]);
/* Queues the jobs of unfinished erasures again. Runs on the background thread. */
void kl__erasures_retry(struct kl_engine *e);
/* Returns true if an erasure was ever requested for this user id, if it is reserved, or if a read fails. */
bool kl__was_erased(struct kl_engine *e, struct kl_slice user);
/* Returns requested_us of the last erasure of this user id if it is done and has kept rows, and otherwise 0. */
int64_t kl__erasure_kept_since(struct kl_engine *e, struct kl_slice user);
/* Merges a nonempty `kept` into the last receipt of this user id, if there is one, after a restore. Blocks. */
enum kl_rc kl__erasure_add_kept(struct kl_engine *e, struct kl_slice user, struct kl_slice kept, struct kl_err *err);
/* Decodes an erasure record. The strings in *ret point into `key` and `rec`. */
enum kl_rc kl__erasure_decode(struct kl_slice key, struct kl_slice rec, struct kl__erasure *ret, struct kl_err *err);
/* Callback for kl__erasures_each. The record's strings are valid only during the call. */
typedef enum kl_rc kl__erasure_visit(void *ctx, const struct kl__erasure *x);
/* Calls `visit` for each erasure record, ordered by user and then by time. Stops at the first result other than KL_OK
 * and returns it. */
enum kl_rc kl__erasures_each(struct kl_engine *e, kl__erasure_visit *visit, void *ctx, struct kl_err *err);

/* Updates the in-memory state from an erasure record that another node has written. Writes as the record's user are
 * rejected until the erasure is done. */
enum kl_rc kl__erasure_apply_replicated(
    struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err);
/* Drops a user's data from the in-memory caches and indexes, after it has been removed from the store. */
void kl__erasure_drop_caches(struct kl_engine *e, struct kl_slice user);

/* ---- cluster nodes (members.c) ---- */
struct kl__erasure_step {
    /* The numeric values are part of the protocol between nodes. */
    enum { KL__ERASE_STORE = 1, KL__ERASE_LOG = 2 } kind;
    const struct kl_map *users; /* its keys are the users */
    uint64_t index;             /* index of the last Raft log entry that may contain the user's data */
    const _Atomic bool *stop;
};
/* Runs an erasure step on every node, including this one, and appends the nodes that did not complete it to the list
 * `missing`. Blocks. Returns KL_E_CLUSTER_UNAVAILABLE if a node is offline, or KL_E_TIMEOUT if a node needs more time
 * or another log entry. */
enum kl_rc kl__erasure_run_on_members(
    struct kl_engine *e, const struct kl__erasure_step *q, struct kl_buf *missing, struct kl_err *err);
/* Scrubs this node's store for the users that are the keys of the map, and then ends their remaining transactions and
 * drops their cached data. Blocks. */
enum kl_rc kl__erasure_scrub(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err);
/* Runs the erasure steps that other nodes request. */
extern const struct kl_peer_source kl__erasure_requests;
/* Returns true if an item of kl__erasure.outstanding names a cluster node rather than a storage. */
bool kl__erasure_is_server(struct kl_slice item);
/* Returns true if the erasure waits only for nodes that are currently offline. */
bool kl__erasure_is_waiting(struct kl_engine *e, const struct kl__erasure *x);
/* Sets the error for an erasure that is waiting for the nodes listed in `outstanding`, and returns
 * KL_E_CLUSTER_UNAVAILABLE. */
enum kl_rc kl__erasure_fail_waiting(struct kl_slice outstanding, struct kl_err *err);
/* Queues the erasure jobs again if one has failed because of an offline node and all nodes are now online. Runs on the
 * background thread. */
void kl__erasures_retry_waiting(struct kl_engine *e);

/* ---- the job (pass.c) ---- */
/* A pass starts without delay for this many users, so that waiting erasures cannot fill the job queue. */
#define KL__ERASURE_USERS_MAX (KL__JOBS_WAITING_MAX / 2)
/* Times of the monotonic clock that determine the start of the next pass. */
struct kl__erasure_times {
    int64_t first_arrival_ms, last_arrival_ms; /* arrivals of the waiting erasures */
    int64_t pass_end_ms, pass_ms;              /* end and duration of the previous pass, or 0 */
    bool is_urgent;                            /* see kl__erasure_expedite */
};
/* Returns the time at which the next pass starts. */
int64_t kl__erasure_pass_due_ms(const struct kl__erasure_times *t);
/* Exempts the erasure's first attempt from the pause after an expensive pass. Call it before kl__erasure_queue_job. May
 * be called from any thread; never blocks. */
void kl__erasure_expedite(struct kl_engine *e, const struct kl__erasure *x);
/* Creates the state of the erasures that wait for a pass. */
struct kl__erasure_queue *kl__erasure_queue_new(void);
/* Frees that state, after the jobs have stopped. Accepts NULL. */
void kl__erasure_queue_free(struct kl__erasure_queue *queue);
extern const struct kl__job_kind kl__erasure_kind;
/* Reads the erasure record named by a job's subject string. The strings in *ret point into `subject` and the arena. */
enum kl_rc kl__erasure_read(
    struct kl_engine *e, const char *subject, struct kl_arena *arena, struct kl__erasure *ret, struct kl_err *err);
/* Adds the erasure record to the batch. */
void kl__erasure_put(struct kl_batch *batch, const struct kl__erasure *x);
/* Completes an erasure after its job has succeeded: marks the record as done and deletes the user's record, in the
 * batch. Runs on the metadata writer thread. */
void kl__erasure_complete(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job);

#endif
