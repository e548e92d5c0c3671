/* A single Raft group that spans several nodes. An entry is committed when a quorum has it on disk, and every node
 * receives all committed entries in the same order. This library treats entries as opaque bytes.
 *
 * A member is identified by its Raft id, and a cluster by its incarnation. Addresses are resolved on each connection
 * attempt and are never persisted. */
#ifndef KL_RAFT_API_H
#define KL_RAFT_API_H

#include "os/os.h"
#include "raft/position.h"

struct kl_raft;

/* A committed log entry. It is reference counted, and its bytes stay valid until the last reference is released. */
struct kl_raft_entry {
    struct kl_position at;
    /* the entry's payload; empty for a no-op (barrier) entry or a membership change, which the engine only needs to
     * mark as applied */
    struct kl_slice bytes;
};
void kl_raft_entry_unref(struct kl_raft_entry *e); /* Releases one reference. Accepts NULL. Any thread. */

/* Level of free disk space. KL_SPACE_LOW leaves only enough for deletions and the server's internal records. */
enum kl_disk_space { KL_SPACE_AMPLE, KL_SPACE_LOW, KL_SPACE_NONE };

/* The integrity of a node's store. A corrupt store still applies entries, whereas an unusable one has stopped. */
enum kl_store_state { KL_STORE_INTACT, KL_STORE_CORRUPT, KL_STORE_UNUSABLE };

/* Callbacks into the engine. They run on the cluster thread, so they must post any work to the writer thread and return
 * immediately. */
struct kl_raft_ops {
    /* Delivers committed entries in order, each once per process start, after they are also on the local disk. Entries
     * that kl_raft_commit waits for are excluded. An empty entry may arrive after a later entry that this node
     * proposed; skip it in that case. The callee takes over the references. */
    void (*committed)(void *ctx, struct kl_raft_entry *const *entries, size_t n);
    /* Reports a role change. If `is_leader` is true, this node is the leader of `term`, and all entries committed
     * earlier have been delivered. */
    void (*role)(void *ctx, bool is_leader, uint64_t term);
    /* Called once if the log or the disk has failed and this node has stopped participating in the cluster. The process
     * should exit, because a restart may succeed. */
    void (*failed)(void *ctx, const struct kl_err *err);
    /* Returns the store's free space level. Polled 20 times per second. If NULL, space is assumed to be ample. */
    enum kl_disk_space (*disk_space)(void *ctx);
    /* Returns the integrity of the store. Unless it is intact, the node yields leadership and requests a snapshot from
     * an intact node. Polled like disk_space. If NULL, the store is assumed to be intact. */
    enum kl_store_state (*store_state)(void *ctx);
    /* Called when the wall clock was set back by several seconds or more to match the quorum's time. If this callback
     * is set, the node controls kl_clock_wall_us() for the whole process (clock.c). If it is NULL, the clock is left
     * unchanged. */
    void (*clock_went_back)(void *ctx);
    /* Called once when a snapshot transfer is complete: this node lacked entries that the leader had compacted, or its
     * store is corrupt, and it now has a verified checkpoint of another node's store. The node has stopped
     * participating. Close the store, and restart with kl_raft_install_snapshot. */
    void (*snapshot_received)(void *ctx);
    /* Creates the directory `path` with a checkpoint of the store as of entry *ret, whose index is at least the
     * applied_index of kl_raft_state. The .sst files in it are immutable. Unlike the other callbacks, this one runs
     * on a thread that may block. */
    enum kl_rc (*checkpoint)(void *ctx, const char *path, struct kl_position *ret, struct kl_err *err);
    /* Verifies a file of the store before another node downloads it with a checkpoint. May block; may be NULL. */
    enum kl_rc (*verify_file)(void *ctx, const char *name, struct kl_err *err);
    /* Verifies the downloaded checkpoint in the directory `path`. May block; may be NULL. */
    enum kl_rc (*verify_checkpoint)(void *ctx, const char *path, const _Atomic bool *cancelled, struct kl_err *err);
};

struct kl_raft_peer {
    uint16_t node;                   /* node id, from 1 to 1023 */
    const char *rpc_addr, *api_addr; /* host:port for cluster traffic, and the URL for clients */
};
/* A setting that must have the same value on all nodes. */
#define KL_RAFT_SETTINGS_MAX 32
struct kl_raft_setting {
    const char *name; /* setting name, with static lifetime */
    uint64_t digest;  /* hash of the setting's value */
};
struct kl_raft_options {
    const char *dir; /* directory of the Raft log and the member file (data/raft) */
    const char *cluster_id;
    uint16_t group; /* this Raft group's number in a sharded cluster; otherwise 0 */
    struct kl_raft_peer self;
    const char *listen_addr;          /* host:port to listen on; NULL means self.rpc_addr */
    const struct kl_raft_peer *peers; /* the other nodes, excluding this one */
    size_t n_peers;
    struct kl_slice secret;          /* shared secret from which the connection key is derived */
    struct kl_slice previous_secret; /* also accepted, so that nodes can rotate the secret one by one; may be empty */
    const struct kl_master_key *master_key; /* borrowed; NULL if the data is not encrypted */
    int64_t heartbeat_ms, election_ms; /* heartbeat interval, and minimum time without a leader before an election */
    int64_t commit_timeout_ms;
    bool no_lease; /* disables lease reads: each read waits for a heartbeat round, and so does not depend on clocks */
    /* time that a member must be offline before a node with the same node id and an empty data directory replaces it; 0
     * means never */
    int64_t replace_ms;
    uint64_t log_keep_bytes; /* amount of log to retain for nodes that are offline */
    /* True if the store holds a standalone server's data: it is not empty, but no Raft entry has been applied to it. */
    bool has_data;
    const struct kl_raft_setting *settings;
    size_t n_settings;
    struct kl_position applied; /* last entry in the store; later entries are delivered to `committed` */
    const struct kl_raft_ops *ops;
    void *ctx;
};
/* Opens the Raft log and starts the threads. Copies everything from `o` except ops and ctx, which it borrows. Returns
 * KL_E_CORRUPT if the log is corrupt; the node must not continue with that log. */
enum kl_rc kl_raft_open(const struct kl_raft_options *o, struct kl_raft **ret, struct kl_err *err);
/* Stops the node, transferring leadership first if it is the leader. Waiting commits return, and no callback runs
 * afterward. */
void kl_raft_stop(struct kl_raft *c);
void kl_raft_free(struct kl_raft *c); /* Stops the node if necessary, and frees it. Accepts NULL. */
/* Returns true if the log directory holds a received checkpoint that is not installed yet. Call this before opening the
 * store. */
bool kl_raft_has_pending_snapshot(const char *dir);
/* Replaces the directory `store` with the received checkpoint. Call this before opening the store. After a failure or a
 * crash the checkpoint is still pending, and the call can be repeated. */
enum kl_rc kl_raft_install_snapshot(
    const char *dir, const char *store, const struct kl_master_key *master_key, struct kl_err *err);

/* Proposes an entry and blocks until its outcome is known. Writer thread only, one entry at a time. Takes over the
 * memory of `entry`, which must not have failed or be charged to a budget.
 *
 * KL_OK means that the entry is committed, and the caller must apply it now. KL_E_NOT_LEADER means that the entry was
 * not appended and will never be committed. KL_E_COMMIT_UNKNOWN means that leadership was lost or commit_timeout_ms
 * expired; if the entry is committed anyway, `committed` delivers it. In that case `role` has already reported a
 * follower, and no command may run until it reports a leader again. */
enum kl_rc kl_raft_commit(struct kl_raft *c, struct kl_buf *entry, struct kl_position *ret, struct kl_err *err);

/* Returns true if this node is the leader and holds a valid lease, so that no other node can have committed entries
 * that it lacks. Lock-free; any thread. */
bool kl_raft_has_lease(const struct kl_raft *c);
/* Posts the task to `loop` once this node has applied everything that was committed at the time of the call. Sets
 * `*ret_ok` to false if the barrier fails, for example because there is no leader. With for_leader, the barrier also
 * fails if this node is not the leader or loses leadership. If `loop` is NULL, the task runs on the cluster thread. */
void kl_raft_read_barrier(struct kl_raft *c, struct kl_loop *loop, struct kl_task *t, bool for_leader, bool *ret_ok);
/* Returns an upper bound on the age of this node's state: it has applied everything that was committed that many
 * milliseconds ago. Returns INT64_MAX if that is unknown. Lock-free; any thread. */
int64_t kl_raft_staleness_ms(const struct kl_raft *c);
/* Sets the current sequence number of the relay, through which the leader replicates STREAM rows outside the log
 * (storage/writer/relay.h). Followers receive it with each response to a read barrier, before the barrier's task is
 * posted. Lock-free; any thread. */
void kl_raft_set_relay_seq(struct kl_raft *c, uint64_t number);
/* Returns the value of kl_raft_set_relay_seq that the leader sent in its latest read barrier response. Lock-free;
 * any thread. */
uint64_t kl_raft_leader_relay_seq(const struct kl_raft *c);
/* Records that the writer thread has applied all entries up to `p`. */
void kl_raft_applied(struct kl_raft *c, struct kl_position p);
/* Records that the store has all entries up to `p` on disk, so that the log may discard them. Any thread. */
void kl_raft_durable(struct kl_raft *c, struct kl_position p);

/* Returns the free space level that a quorum has, counting only responsive nodes. Lock-free; any thread. */
enum kl_disk_space kl_raft_disk_space(const struct kl_raft *c);
/* Returns KL_E_DISK_FULL, with a message that names the affected nodes, if the quorum has less free space than
 * `needed`. */
enum kl_rc kl_raft_check_disk_space(struct kl_raft *c, enum kl_disk_space needed, struct kl_err *err);
/* Returns true if this node's disk is full while the other nodes continue to commit. Lock-free; any thread. */
bool kl_raft_falls_behind(const struct kl_raft *c);
/* Returns true if this node's disk has stalled while the other voters can commit without it. Lock-free; any thread. */
bool kl_raft_is_sidelined(const struct kl_raft *c);
#define KL_RAFT_DISK_SLOW_MS 1000 /* disk_stall_ms from which a disk does not count as responsive */

#define KL_RAFT_CLOCK_WARN_MS 250 /* clock skew from the quorum's time at which a warning is logged */
/* clock skew above which a node adopts the quorum's time and yields leadership */
#define KL_RAFT_CLOCK_WRONG_MS 5000

/* Returns the keys of the log's files (crypto/keyset.h), or NULL without a master key. */
struct kl_keyset *kl_raft_keys(const struct kl_raft *c);
/* Starts removing from the log directory every byte of the entries up to `index`, for an erasure. This node must have
 * applied those entries. Returns immediately. */
void kl_raft_scrub_begin(struct kl_raft *c, uint64_t index);
/* Deletes all checkpoints and blocks until the log directory holds no byte of the entries up to `index`. That happens
 * once an entry committed after kl_raft_scrub_begin is durable on this node and has reached all nodes. Returns
 * KL_E_TIMEOUT if `until` expires first. */
enum kl_rc kl_raft_scrub(struct kl_raft *c, uint64_t index, const struct kl_deadline *until, struct kl_err *err);

/* Metrics that each node reports to the others; -1 means unknown. `room` is an enum kl_disk_space. disk_stall.c and
 * disk_speed.c explain the other metrics of the disk. Add a new metric at the end of this list, and set its value in
 * system/system_cluster.c. The order must not change, because nodes of different versions exchange reports and skip
 * trailing metrics that they do not know. */
#define KL_RAFT_METRICS(F)                                                                                             \
    F(applied_index)                                                                                                   \
    F(lag_entries)                                                                                                     \
    F(uptime_s)                                                                                                        \
    F(memory_bytes)                                                                                                    \
    F(machine_memory_bytes)                                                                                            \
    F(cpu_permille)                                                                                                    \
    F(disk_free_bytes)                                                                                                 \
    F(disk_total_bytes)                                                                                                \
    F(websockets)                                                                                                      \
    F(transfer_percent)                                                                                                \
    F(files_missing)                                                                                                   \
    F(room)                                                                                                            \
    F(clock_error_ms)                                                                                                  \
    F(durable_index)                                                                                                   \
    F(disk_stall_ms)                                                                                                   \
    F(is_sidelined)                                                                                                    \
    F(store_state)                                                                                                     \
    F(longest_sync_ms)                                                                                                 \
    F(slow_sync_ms)                                                                                                    \
    F(transfer_lacks_space)
#define KL_RAFT_METRIC(name) int64_t name;
struct kl_raft_report {
    KL_RAFT_METRICS(KL_RAFT_METRIC)
    char hostname[64], version[32], os[32], arch[32];
    uint16_t unreachable_apis[8]; /* the nodes to which the node cannot forward requests; unused elements are 0 */
};
extern const struct kl_raft_report kl_raft_no_report; /* a report in which every metric is unknown */
/* Sets this node's status metrics, which the other nodes receive within half a second. The cluster code fills in the
 * log indexes, the lag and transfer_percent itself. Any thread. */
void kl_raft_set_report(struct kl_raft *c, const struct kl_raft_report *r);

/* Cluster state for monitoring and for forwarding requests. Any thread may read it with kl_raft_state. */
enum kl_raft_role { KL_ROLE_FOLLOWER, KL_ROLE_CANDIDATE, KL_ROLE_LEADER };
struct kl_raft_member {
    uint16_t node;
    uint8_t slot; /* index below 9 that identifies the node for the life of this process; 0 is the local node */
    uint64_t id;
    char rpc_addr[256], api_addr[256];
    bool is_leader, is_voter, reachable;
    bool is_api_blocked; /* a majority of the voters cannot forward requests to the node */
    bool has_slow_disk;  /* the speed of its disk counts against the node as a leader (disk_speed.c) */
    /* newest data format that the node's binary supports (base/format.h); 0 if it never connected */
    unsigned newest_format;
    uint64_t last_index; /* on the leader, the node's match index; otherwise 0 */
    int64_t silent_ms;   /* time since data was last received from the node; -1 if never */
    /* round-trip time (0 if never measured), and how far the node's system clock is ahead of the local one */
    int64_t round_trip_us, clock_offset_us;
    struct kl_raft_report report; /* latest status metrics received from the node */
    uint32_t differing_settings;  /* one bit for each setting that differs from the local value */
};
struct kl_raft_state {
    enum kl_raft_role role;
    uint64_t term;
    uint16_t leader;      /* node id of the leader; 0 if unknown */
    uint16_t vote;        /* node that the local node voted for in the current term; 0 if none */
    uint64_t first_index; /* entries before this index may have been compacted from the local log */
    uint64_t last_index, commit_index, applied_index;
    size_t n_members;
    struct kl_raft_member members[9]; /* all nodes; the first is the local one */
};
/* Copies the most recently published cluster state. Any thread. */
void kl_raft_state(struct kl_raft *c, struct kl_raft_state *ret);
/* Returns the leader's element of s->members, or NULL if no leader is known. */
const struct kl_raft_member *kl_raft_leader(const struct kl_raft_state *s);
/* Returns true if this node knows that it needs a snapshot transfer, because it has no data or is too far behind. Reads
 * then fail immediately, and must be forwarded to the leader. */
static inline bool kl_raft_needs_snapshot(const struct kl_raft_state *s) {
    return s->n_members > 0 && s->members[0].report.transfer_percent >= 0;
}

/* Number of entries that a node may lag and still count as caught up. This is a few seconds of traffic in a very busy
 * cluster. */
#define KL_RAFT_MAX_LAG 10000
/* Returns the status of `m`, an element of s->members: "offline", "catching_up", "joining" or "active". A standalone
 * server is treated as a member that is always responsive. */
const char *kl_raft_status(const struct kl_raft_state *s, const struct kl_raft_member *m);
/* Returns the number of committed entries that the node has not applied, or -1 if that is unknown. */
int64_t kl_raft_lag(const struct kl_raft_state *s, const struct kl_raft_member *m);
/* Returns the node's catch-up progress in percent, or -1 if it is caught up. */
int kl_raft_progress(const struct kl_raft_state *s, const struct kl_raft_member *m);
/* Appends the reason why it is unsafe to stop node `m` now. Appends nothing if stopping it is safe. */
void kl_raft_explain_stop_risk(const struct kl_raft_state *s, const struct kl_raft_member *m, struct kl_buf *reason);
/* Appends the comma-separated names of the settings that differ between node `m` and the local node, if any. */
void kl_raft_differing_settings(const struct kl_raft *c, const struct kl_raft_member *m, struct kl_buf *names);
/* Returns the time since the local node last had contact with a quorum, counting itself, or -1 if it never had. */
int64_t kl_raft_quorum_silence_ms(const struct kl_raft_state *s);

struct kl_raft_stats {        /* Statistics since the node started. */
    uint64_t elections;       /* number of new leaders that this node has observed */
    uint64_t unknown_commits; /* number of commits that returned KL_E_COMMIT_UNKNOWN */
    uint64_t log_bytes;       /* total size of the entries that are currently in the log */
    struct kl_histogram_sum log_sync_ns;
    struct kl_histogram_sum commit_ns, read_ns; /* latencies of kl_raft_commit and kl_raft_read_barrier */
};
/* Copies the current statistics into `ret`. Any thread. */
void kl_raft_stats(struct kl_raft *c, struct kl_raft_stats *ret);

#endif
