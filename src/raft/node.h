/* The state of a node, and the internal functions that operate on it. Cluster thread only, unless noted otherwise. */
#ifndef KL_RAFT_NODE_H
#define KL_RAFT_NODE_H

#include "base/format.h"
#include "raft/link.h"
#include "raft/raft_log.h"

#include <semaphore.h>

/* ---- member.c: the node's identity, stored in the file `member` in the log directory ---- */

struct kl__identity {
    uint64_t id; /* Raft id of this member */
    /* the cluster's identity and generation; its number is 0 if the node is not in a cluster yet */
    struct kl__incarnation incarnation;
};
/* Loads this node's Raft id and cluster incarnation from the file `member`, or creates a new identity if the file does
 * not exist. Returns KL_E_CORRUPT if the file is corrupt, or KL_E_INVALID_INPUT if it belongs to another cluster or
 * node. */
enum kl_rc kl__identity_load(
    const char *dir, const char *cluster_id, uint16_t node, struct kl__identity *ret, struct kl_err *err);
/* Writes the identity file atomically. */
enum kl_rc kl__identity_save(const char *dir, const char *cluster_id, const struct kl__identity *i, struct kl_err *err);

/* Returns KL_E_PERMISSION_DENIED, with the recorded reason, if this data directory was retired and must never
 * participate in the cluster again. */
enum kl_rc kl__identity_check_retired(const char *dir, struct kl_err *err);
/* Marks the data directory as permanently retired, records the reason, and stops the node's participation. */
void kl__node_retire(struct kl_raft *c, const struct kl_err *reason);

/* ---- reads.c: read barriers, which wait until this node has applied everything committed before the read ---- */

struct kl__reads_ops {                                                  /* Callbacks that kl__reads_advance invokes. */
    void (*request_index)(void *ctx, uint64_t leader, uint64_t ticket); /* requests the read index from the leader */
    void (*send_index)(void *ctx, uint64_t to, uint64_t ticket, uint64_t index);
    void (*send_heartbeats)(void *ctx);                       /* sends a round of heartbeats */
    void (*post)(struct kl_loop *loop, struct kl_task *then); /* posts the task of a completed or failed read */
};

/* The node's current state, as input for kl__reads_advance. */
struct kl__reads_view {
    int64_t now_ms;
    /* True if this node is the leader and has delivered all entries of earlier terms to the writer thread. */
    bool is_leader;
    uint64_t leader;                            /* Raft id of the leader if that is another node; otherwise 0 */
    int64_t lease_ms, last_stamp, quorum_stamp; /* results of the functions of core.h with these names */
    uint64_t commit_index, applied;
    bool is_full; /* the disk is full, so a read that needs unapplied entries fails immediately */
};

struct kl__read;
struct kl__reads {
    struct kl__read *first, **end;
    /* id of the latest read index request, highest request id that has received a response, and Raft id of the leader
     * that the latest request was sent to */
    uint64_t ticket, acked_ticket, leader;
    int64_t requested_ms;
    int64_t round_ms, round_stamp; /* start of the latest heartbeat round, and a lower bound of its stamps */
    int64_t timeout_ms;            /* time after which a waiting read fails */
    struct kl_histogram took_ns;
    _Atomic int64_t caught_up_ms; /* arrival time of the newest successful read; 0 if there was none */
    const struct kl__reads_ops *ops;
    void *ctx;
};
/* Initializes an empty queue of reads. Borrows `ops` and `ctx`. */
void kl__reads_init(struct kl__reads *r, int64_t timeout_ms, const struct kl__reads_ops *ops, void *ctx);
/* Queues a local read barrier; see kl_raft_read_barrier. When it finishes, `*ret_ok` is set and `then` is posted to
 * `loop`. */
void kl__reads_add(
    struct kl__reads *r, struct kl_loop *loop, struct kl_task *then, bool for_leader, bool *ret_ok, int64_t now_ms);
/* Queues an internal read barrier if no client has requested one recently, so that caught_up_ms, which bounds this
 * node's staleness, stays recent. Call periodically. */
void kl__reads_refresh(struct kl__reads *r, int64_t now_ms);
/* Queues a read index request from the member `from`. */
void kl__reads_on_request(struct kl__reads *r, uint64_t from, uint64_t ticket, int64_t now_ms);
/* Handles the leader's response to the read index request with id `ticket`, by assigning the index to the waiting reads
 * that the request covers. */
void kl__reads_on_response(struct kl__reads *r, uint64_t ticket, uint64_t index);
/* Completes the reads that are ready or have timed out. Call this after each event and periodically. Returns true if it
 * must be called again in a millisecond. */
bool kl__reads_advance(struct kl__reads *r, const struct kl__reads_view *v);
bool kl__reads_pending(const struct kl__reads *r); /* Returns true if any reads are waiting. */
void kl__reads_fail_all(struct kl__reads *r);      /* Fails all waiting reads. */

/* ---- node state ---- */

enum {
    KL__FRAME_BOOTSTRAP = KL__FRAME_NODE,
    KL__FRAME_READ_INDEX,
    KL__FRAME_READ_INDEX_RESULT,
    KL__FRAME_RETAIN,
    KL__FRAME_REPORT
};
enum { KL__FRAME_PEERS = KL__FRAME_NODE + 24, KL__FRAME_REMOVED }; /* frames that peers.c handles */
/* Sent by the leader, without a body, to a member that has lost acknowledged entries. */
enum { KL__FRAME_STALE = KL__FRAME_NODE + 26 };

#define KL__CORRUPT_LOG_HINT                                                                                           \
    "If a majority of the other nodes is intact, move this data directory away and start the node with an empty one. " \
    "Do not delete individual log files. See docs/operating/cluster-recovery.md."

/* In a cluster that is bootstrapped from a standalone server, this entry represents the existing data, and the log
 * starts after it. It cannot be entry 1, because libraft assumes that a log with base 1 still contains that entry. */
#define KL__DATA_INDEX 2

/* The options of kl_raft_open. Constant, so any thread may read them. */
struct kl__node_config {
    char *dir, *cluster_id;
    struct kl_raft_peer self;
    int64_t heartbeat_ms, election_ms, commit_timeout_ms, replace_ms;
    uint64_t log_keep_bytes;
    bool no_lease;
    bool has_data; /* the store holds the data of a standalone server */
    struct kl__keys keys;
    struct kl_raft_setting settings[KL_RAFT_SETTINGS_MAX]; /* settings to compare with those of peers */
    size_t n_settings;
};

/* A node's copy of the state that leaders replicate outside the log; see kl_raft_set_relay_copy. */
struct kl__relay_copy {
    bool is_known;  /* false before the node's first report */
    uint64_t term;  /* 0 if the node has no copy */
    int64_t age_ms; /* time since the copy was last current */
};

/* The other nodes (peers.c). The arrays are parallel: element i of each describes the node of all[i]. */
struct kl__node_peers {
    struct kl_raft_peer all[KL__PEERS_MAX]; /* those from cluster.peers first; addresses may be empty */
    size_t n, n_configured, n_active;
    struct kl__identity seen[KL__PEERS_MAX];      /* identity in the latest hello (bootstrap.c) */
    bool seen_data[KL__PEERS_MAX];                /* that hello reported a standalone server's data */
    int64_t present_ms[KL__PEERS_MAX];            /* on the leader, when the member was last connected (join.c) */
    struct kl_raft_report reports[KL__PEERS_MAX]; /* latest status metrics (report.c) */
    uint32_t differing_settings[KL__PEERS_MAX];   /* bit k is set if config.settings[k] differs (report.c) */
    bool reaches_disk_quorum[KL__PEERS_MAX];      /* the peer's kl__reaches_disk_quorum (report.c) */
    struct kl__relay_copy copies[KL__PEERS_MAX];  /* from the peer's latest report (report.c) */
    int64_t reported_ms; /* when this node last sent its own status metrics; 0 sends them at the next tick */
    int64_t list_sent_ms;
    uint16_t invited; /* node that CLUSTER JOIN is currently adding */
    int64_t invited_until_ms;
};

/* The loss of the leader or of the quorum (recover.c). */
struct kl__node_quorum_loss {
    int64_t append_ms;          /* arrival of the last AppendEntries message of a current leader */
    _Atomic int64_t contact_ms; /* last contact with the leader, or with a quorum if this node was the leader */
    int64_t logged_ms;
    char message[448]; /* the error while the quorum is lost, otherwise empty; written under published.lock */
};

/* The part of the log that must be kept (compaction.c). */
struct kl__node_compaction {
    uint64_t purge_index; /* set by CLUSTER PURGE: entries up to this index are not retained for offline nodes */
    uint64_t needed;      /* first entry that another node may need, according to the leader */
    uint64_t log_first;   /* entries before this index may have been compacted */
    uint64_t base_index;  /* the base of the log on disk; the store must never be older */
    struct {
        uint16_t node;
        uint64_t term;
        int64_t at_ms;
    } retain_sender; /* the leader that sent the latest KL__FRAME_RETAIN, which announces the first log entry to keep */
    int64_t compacted_ms;
};

/* Free disk space (disk_space.c), and stalls (disk_stall.c). Any thread may read the atomic fields. */
struct kl__node_disk {
    enum kl_disk_space space;                /* free space level of this node */
    _Atomic enum kl_disk_space quorum_space; /* best level that a quorum of voters has */
    _Atomic bool falls_behind;               /* this node's disk is full while the other nodes continue to commit */
    bool is_slow;                            /* the disk does not count as responsive */
    int64_t slow_alone_ms;     /* since when it is slow while a quorum of other disks is responsive; otherwise 0 */
    _Atomic bool is_sidelined; /* the result of kl_raft_is_sidelined */
    int64_t outpaced_ms;       /* the latest time at which a quorum of other disks was much faster (disk_speed.c) */
    _Atomic bool is_outpaced;  /* the result of kl_raft_is_outpaced */
};

/* The wall clock (clock.c). */
struct kl__node_clock {
    int64_t time_base_us; /* cluster wall-clock time at which this machine booted */
    int64_t error_ms;     /* skew of the system clock from the quorum's time; -1 until a quorum has been measured */
    int64_t warned_ms;    /* threshold that the current warning reported as exceeded; 0 if there is no warning */
};

/* The choice of a fitter leader (preference.c). */
struct kl__node_preference {
    uint64_t successor;  /* on the leader, a member that is better suited to be leader; 0 if none */
    int64_t follower_ms; /* last time at which this node was not the leader */
    int64_t yielded_ms;
    bool lacks_copy[KL__PEERS_MAX + 1]; /* by slot: a responsive voter has a newer copy of the relayed state */
};

/* The role and the entries that the cluster thread has delivered to the writer thread (node.c). */
struct kl__node_delivery {
    uint64_t engine_term;        /* term in which the engine acts as leader; 0 if it is a follower */
    uint64_t leader_ready_index; /* index that the writer must apply before the leader can serve reads */
    uint64_t index;              /* index of the last entry delivered to the writer */
    size_t unapplied_bytes;      /* upper bound on the size of the delivered entries that are not applied yet */
};

/* The commit index, and what each node knows of it (node.c). */
struct kl__node_commit {
    uint64_t index;        /* commit index after the last event */
    int64_t changed_ms;    /* when `index` last changed */
    uint64_t leader_index; /* highest commit index received from a leader; may exceed the local log */
    /* for each member, the highest commit index sent to it, capped at the entries sent to it */
    struct kl__sent_commit {
        uint64_t member, commit;
    } sent[KL__MAX_MEMBERS];
    size_t n_sent;
};

/* An entry that the writer thread is committing (proposal.c). The writer posts `task`, and the cluster thread then owns
 * the fields before `decided` until it posts that semaphore. */
struct kl_raft_proposal {
    struct kl_task task;
    struct kl_raft *cluster;
    struct kl__entry *entry;
    bool is_dependent; /* the writer had not seen the outcome of the previous proposal */
    struct kl_raft_proposal *next;
    int64_t submitted_ns;
    enum kl_rc result;
    sem_t decided;
    bool is_decided; /* the writer has consumed `decided` */
};
struct kl__node_proposals {
    unsigned n_open; /* proposals whose outcome has not been fetched; writer thread only */
    /* The cluster thread modifies the remaining fields. */
    struct kl_raft_proposal *first, *last; /* those that the core has accepted, oldest first */
    bool has_failed;                       /* dependent proposals must be rejected */
    struct kl_position unknown;            /* last entry of the commits that timed out, while its outcome is unknown */
    _Atomic int64_t single_until_ms;       /* kl_raft_may_pipeline is false until this time of kl__now_ms */
};

/* Values that threads exchange without a lock. Each comment starts with the thread that writes the value. */
struct kl__node_shared {
    struct kl_task wakeup;             /* any; posted to the cluster thread when `synced` or `applied` has changed */
    _Atomic bool wakeup_posted;        /* any; keeps `wakeup` from being in the queue twice */
    _Atomic uint64_t synced;           /* log; number of the last append that is on disk */
    _Atomic bool log_failed;           /* log; published.log_error has the cause */
    _Atomic uint64_t applied;          /* writer; index of the last entry in the store */
    _Atomic bool wants_applied;        /* cluster; asks for a wakeup when `applied` advances */
    _Atomic uint64_t durable;          /* any; index of the last entry that the store would keep in a crash */
    _Atomic bool holds_log;            /* cluster; `durable` must not advance, because a repair needs later entries */
    _Atomic uint64_t first_wanted;     /* any; first entry that backups still need; see kl_raft_retain_log */
    _Atomic int64_t lease_ms;          /* cluster; until this time, the leader may serve reads without a read barrier */
    _Atomic uint64_t serving_term;     /* cluster; the result of kl_raft_serving_term */
    _Atomic int64_t recent_quorum_ms;  /* cluster; until this time, kl_raft_has_recent_quorum is true */
    _Atomic uint64_t offered_term;     /* cluster; the last term for which a leader has asked this node to run, or 0 */
    _Atomic int64_t leader_since_ms;   /* cluster; kl_clock_mono_ms time at which this node became leader, or 0 */
    _Atomic int64_t balance_until_ms;  /* any; end of the period in which clients are rebalanced */
    _Atomic int64_t large_until_ms;    /* cluster; until this time, a large entry explains a lag */
    _Atomic uint64_t relay_seq;        /* any; number of the last record that this node has relayed as the leader */
    _Atomic uint64_t leader_relay_seq; /* cluster; the leader's relay_seq at the latest read barrier */
};

/* Statistics, which only the cluster thread writes. */
struct kl__node_stats {
    _Atomic uint64_t elections, unknown_commits;
    struct kl_histogram commit_ns;
};

/* Values that threads exchange under `lock`. */
struct kl__node_published {
    pthread_mutex_t lock;
    bool closed;                              /* no further tasks can be posted */
    struct kl_raft_state state;               /* only the cluster thread writes it, and may read it without the lock */
    struct kl__hello hello;                   /* copy of the node's `hello` */
    struct kl_err log_error;                  /* error from the log thread */
    struct kl_raft_report report;             /* status metrics set by kl_raft_set_report */
    uint16_t unreachable_apis[KL__PEERS_MAX]; /* set by kl_raft_set_unreachable_apis */
    uint64_t copy_term;                       /* this and the next field are set by kl_raft_set_relay_copy */
    int64_t copy_ms;

    char rejections[KL__PEERS_MAX][KL__PROBLEM_MAX + 1]; /* for each peer; see rejection.h */
};

struct kl_raft {
    /* Constant after kl_raft_open. */
    struct kl__node_config config;
    const struct kl_raft_ops *ops;
    void *ctx;
    struct kl_loop *loop;
    struct kl__links *links;
    struct kl__raft_log *log;
    struct kl__bulk *bulk;
    struct kl__checkpoints *checkpoints; /* checkpoints served to other nodes; see snapshot_transfer.h */
    struct kl__transfer *transfer;
    int64_t started_ms;

    /* The node's participation in the cluster. */
    struct kl__identity identity;
    struct kl__hello hello;
    struct kl__core *core; /* NULL while the node is not a member of a cluster */
    uint64_t core_synced;  /* the value of shared.synced that the core knows */
    bool halted;           /* the node has stopped participating in the cluster */
    bool is_unreadable;    /* the last read from the log failed */
    uint64_t stale_member; /* the last member that was logged as having lost entries */

    /* The tasks of the cluster thread. */
    struct kl_task start, stop;
    int64_t stop_ms; /* deadline for shutting down; 0 if the node is not stopping */
    struct kl_delayed tick;
    struct kl_delayed timer; /* fires at the core's next deadline, which is timer_ms */
    int64_t timer_ms;

    struct kl__node_proposals proposals;
    struct kl__node_commit commit;
    struct kl__node_delivery delivery;
    struct kl__reads reads;
    struct kl__node_peers peers;
    struct kl__node_quorum_loss quorum_loss;
    struct kl__node_compaction compaction;
    struct kl__node_disk disk;
    struct kl__node_clock clock;
    struct kl__node_preference preference;

    struct kl__node_shared shared;
    struct kl__node_stats stats;
    struct kl__node_published published;
};

/* ---- state.c: any thread ---- */

/* Posts a task to the cluster thread. Returns false if the node is stopping. */
bool kl__node_post(struct kl_raft *c, struct kl_task *t);
/* Returns KL_E_NOT_LEADER, with a message that includes the leader's URL if it is known. */
enum kl_rc kl__node_not_leader(struct kl_raft *c, struct kl_err *err);

/* ---- step_down.c: ending a proposal, leadership, or participation ---- */

/* Asks the writer to make one proposal at a time for a while, so that there are pauses between its commits. */
void kl__node_request_pause(struct kl_raft *c, int64_t now_ms);
/* Completes the oldest pending proposal with the given result and wakes the writer thread. */
void kl__node_finish_proposal(struct kl_raft *c, enum kl_rc result);
/* Revokes the lease, notifies the engine that it is a follower, and fails the pending proposals with
 * KL_E_COMMIT_UNKNOWN. */
void kl__node_step_down(struct kl_raft *c);
/* Stops participating in the cluster after a fatal error, and invokes the `failed` callback. Idempotent. */
void kl__node_halt(struct kl_raft *c, const struct kl_err *err);

/* ---- node.c: connects the core, the log and the writer thread ---- */

/* Initializes the node's tasks and read queue. Call this before the cluster thread starts. */
void kl__node_init(struct kl_raft *c);
/* Opens and replays the log, and starts the core if the node is already a member. Call this before the cluster thread
 * starts. */
enum kl_rc kl__node_open_log(struct kl_raft *c, const struct kl_master_key *master_key, struct kl_err *err);
/* Delivers committed entries and updates the role, reads, lease and timer. Call this after each event. */
void kl__node_after_event(struct kl_raft *c);
/* Creates and starts the Raft core for a newly initialized log. `members` is the encoded initial membership (entry 1),
 * or empty. */
enum kl_rc kl__node_begin(
    struct kl_raft *c, const struct kl__raft_log_state *log, struct kl_slice members, struct kl_err *err);

/* ---- compaction.c: log compaction ---- */

/* Handles a KL__FRAME_RETAIN frame, in which the leader announces the first log entry that must be kept. */
void kl__node_on_retain(struct kl_raft *c, uint64_t from, struct kl_slice body);
/* Compacts the log as far as possible; the leader also announces what to retain. Call periodically. */
void kl__node_compact(struct kl_raft *c, int64_t now_ms);
/* Returns true if this node takes no part in replication, because it has no log or is about to restart, but knows from
 * c->compaction.retain_sender which node is the leader. */
bool kl__node_awaits_snapshot(const struct kl_raft *c);

/* ---- report.c: status reports between nodes ---- */

/* Returns the integrity of this node's store. Any thread. */
static inline enum kl_store_state kl__node_store_state(const struct kl_raft *c) {
    return c->ops->store_state != NULL ? c->ops->store_state(c->ctx) : KL_STORE_INTACT;
}
/* Returns this node's current status metrics, with the lag computed against `commit_index`. */
struct kl_raft_report kl__node_own_report(struct kl_raft *c, uint64_t commit_index);
/* Returns this node's copy of the relayed state. */
struct kl__relay_copy kl__node_own_copy(struct kl_raft *c);
/* Sends this node's status metrics to all peers if they are due. Call periodically. */
void kl__node_report(struct kl_raft *c, int64_t now_ms);
/* Derives is_api_blocked of each member from the reports. */
void kl__mark_blocked_apis(struct kl_raft_state *s);
/* Returns true if a quorum of voters, which may include this node, is responsive and has responsive disks. */
bool kl__reaches_disk_quorum(const struct kl_raft_state *s);
/* Handles a KL__FRAME_REPORT frame, which holds a peer's status metrics. */
void kl__node_on_report(struct kl_raft *c, uint64_t from, struct kl_slice body);

/* ---- disk_*.c, clock.c, preference.c: disks, clocks and leader preference, based on `state` ---- */

/* Decides whether this node is sidelined because of a stalled disk. Call periodically. */
void kl__node_check_disk_stall(struct kl_raft *c, int64_t now_ms);
/* Returns how long the cluster thread may wait for the log to write a vote. */
int64_t kl__node_vote_wait_ms(const struct kl_raft *c);
/* Passes the quorum's sync time to the core, and the completion of a vote that was written late. Call periodically. */
void kl__node_check_disk_speed(struct kl_raft *c, int64_t now_ms);
/* Sets has_slow_disk for each member, from the reports. */
void kl__mark_slow_disks(struct kl_raft_state *s);
/* Updates the free space levels of this node and of the quorum. Call periodically. */
void kl__node_check_disk_space(struct kl_raft *c);
/* Initializes the node's wall clock. Call this before the cluster thread starts. */
void kl__node_start_clock(struct kl_raft *c);
/* Compares the system clock with the median of the voters' clocks, and adjusts the process's wall clock. Call
 * periodically. */
void kl__node_check_clocks(struct kl_raft *c);
/* Yields leadership, or delays candidacy, if another node has a lower kl__unfitness. Call periodically. */
void kl__node_check_fitness(struct kl_raft *c, int64_t now_ms);
/* Returns a penalty for the faults of a node. Nodes with a lower penalty are preferred as leader; 0 is
 * best. */
int kl__unfitness(const struct kl_raft *c, const struct kl_raft_member *m);
/* Compares the members' copies of the relayed state, and sets c->preference.lacks_copy. */
void kl__mark_lacking_copies(struct kl_raft *c, const struct kl_raft_state *s);
/* On the leader, returns the Raft id of the best successor, or 0 if no node could take over now. */
uint64_t kl__node_fittest_other(const struct kl_raft *c);
/* Transfers leadership to c->preference.successor, if there is one and no transfer was attempted recently. */
void kl__node_yield_leadership(struct kl_raft *c, int64_t now_ms);
/* Returns true if this newly elected node may notify the engine that it is the leader. */
bool kl__node_may_assume_leadership(const struct kl_raft *c, int64_t now_ms);

/* ---- peers.c: known peers and their membership ---- */

/* Returns the Raft id of `node` in the latest membership, or 0 if it is not a member. */
uint64_t kl__peers_member(const struct kl_raft *c, uint16_t node);
/* Returns the Raft id of `node` in the committed membership, or 0. If `removed` is set, looks for a removed member with
 * that node id instead. */
uint64_t kl__peers_committed(const struct kl_raft *c, uint16_t node, bool removed);
/* Returns true if `node` is a member or is allowed to become one. */
bool kl__peers_may_join(const struct kl_raft *c, uint16_t node);
/* Returns true if c->peers.all[i] should be listed in kl_raft_state. */
bool kl__peers_is_listed(const struct kl_raft *c, size_t i);
struct kl__voter {
    uint16_t node;
    /* the voter's element of c->published.state; NULL if a server with different data now has this node id */
    const struct kl_raft_member *member;
};
/* Copies the voters of the latest membership, sorted by node id. Returns the count. */
size_t kl__peers_voters(const struct kl_raft *c, struct kl__voter ret[KL__MAX_MEMBERS]);
/* Adds `node` to c->peers.all unless it is already there. Returns KL_E_EXEC if no slot is free. */
enum kl_rc kl__peers_add(struct kl_raft *c, uint16_t node, struct kl_err *err);
/* Sets a peer's addresses. Returns false if the peer is unknown or the addresses are invalid. */
bool kl__peers_set_addresses(struct kl_raft *c, uint16_t node, struct kl_slice rpc_addr, struct kl_slice api_addr);
/* Adds a connecting peer, or returns KL_E_PERMISSION_DENIED if it is new and not allowed to join. */
enum kl_rc kl__peers_admit(struct kl_raft *c, const struct kl__hello *peer, struct kl_err *err);
/* Records the addresses from a peer's hello, unless cluster.peers configures them. */
void kl__peers_connected(struct kl_raft *c, const struct kl__hello *peer);
/* Handles a KL__FRAME_PEERS frame by recording the addresses of unconfigured, disconnected peers. */
void kl__peers_on_list(struct kl_raft *c, struct kl_slice body);
/* Handles a KL__FRAME_REMOVED frame, which reports that this node is no longer a member, by permanently retiring its
 * data directory. */
void kl__peers_on_removed(struct kl_raft *c, uint64_t from);
/* Synchronizes the peers and their dial addresses with the membership, and sends the peer list when due. Call
 * periodically. */
void kl__peers_tick(struct kl_raft *c, int64_t now_ms);

/* ---- recover.c: loss of quorum, and incarnations ---- */

/* Records the contact with the leader, for kl_raft_is_cut_off. Call periodically. */
void kl__node_note_contact(struct kl_raft *c, int64_t now_ms);
/* Detects and logs a loss of quorum, for kl_raft_check_majority. Call periodically. */
void kl__node_note_majority(struct kl_raft *c, int64_t now_ms);
/* Rejects a peer from a different incarnation (generation) of the cluster. If the local incarnation is the older one,
 * also permanently retires this node's data directory. */
enum kl_rc kl__node_check_incarnation(struct kl_raft *c, const struct kl__hello *peer, struct kl_err *err);
/* Retires this member because its log conflicts with that of `leader`. `conflict` is the core's error. */
void kl__node_retire_conflict(struct kl_raft *c, uint64_t leader, const struct kl_err *conflict);
/* Retires this member because `leader` found that it has lost acknowledged entries (KL__FRAME_STALE). */
void kl__node_retire_stale(struct kl_raft *c, uint64_t leader);

/* ---- join.c: nodes that join with an empty data directory ---- */

/* On the leader, advances each joining node by one membership change. Call periodically. */
void kl__node_join(struct kl_raft *c, int64_t now_ms);
/* Sends the cluster's incarnation (identity and generation), and the initial membership if it is still current, to the
 * new member `to`. */
void kl__node_send_bootstrap(struct kl_raft *c, uint64_t to);

/* ---- bulk.c: file transfers and requests between nodes ---- */

/* Creates the state for file transfers and long requests between nodes (bulk.h), including the thread pool that serves
 * incoming ones. */
struct kl__bulk *kl__bulk_new(struct kl_raft *c);
/* Stops serving other nodes' file transfers and requests. Outgoing ones fail shortly afterward. */
void kl__bulk_stop(struct kl__bulk *b);
/* Closes the idle connections and frees the state. */
void kl__bulk_free(struct kl__bulk *b);
/* Takes ownership of an accepted connection for blocking calls, and serves it on the thread pool. Implements
 * kl__links_ops.channel. */
void kl__bulk_accept(void *ctx, uint16_t from, bool is_group_call, int fd, SSL *ssl);

/* ---- bootstrap.c: bootstrapping the cluster and admitting peers ---- */

/* Decides whether a peer may connect. Implements kl__links_ops.hello. */
enum kl_rc kl__node_hello(void *ctx, const struct kl__hello *peer, struct kl_err *err);
/* Records a new connection, and continues the bootstrap if it was waiting for this peer. Implements
 * kl__links_ops.connected. */
void kl__node_connected(void *ctx, const struct kl__hello *peer);
/* Bootstraps the cluster if all peers are connected, none is in a cluster, and this node is the founder: the node that
 * has a standalone server's data, or else the one with the lowest id. */
void kl__node_try_bootstrap(struct kl_raft *c);
/* Handles a KL__FRAME_BOOTSTRAP frame by initializing the log and starting the core. */
void kl__node_on_bootstrap(struct kl_raft *c, struct kl_slice body);
void kl__node_publish_state(struct kl_raft *c); /* Publishes the current state for kl_raft_state. */

#endif
