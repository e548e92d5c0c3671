/* Simulates whole clusters in one thread on virtual time. Each member runs the server's real Raft core, while its disk,
 * network links and clock are models that can fail. A run is fully determined by its seed.
 *
 * world.c implements the models, check.c the invariants, readers.c the read clients, cases.c the scripted scenarios,
 * and main.c the command line. Nodes are identified by their index in sim.nodes. */
#ifndef KL_SIM_H
#define KL_SIM_H

#include "raft/node.h"

#define SIM_MAX_NODES 7
#define SIM_FIRST_ID 11 /* Raft ID of node 0; node i has the ID SIM_FIRST_ID + i */
#define SIM_SLOWEST_SYNC_US 2000000

enum sim_kind {
    SIM_MESSAGE,
    SIM_TIMER,
    SIM_SYNCED,
    SIM_CLIENT,
    SIM_FAILURE,
    SIM_CHECKPOINT,
    SIM_READ_INDEX,
    SIM_READ_INDEX_RESULT
};
struct sim_event {
    int64_t at_us;
    uint64_t number; /* order of creation, which breaks ties between events with the same time */
    enum sim_kind kind;
    /* target node and its restart count; timer, sync and checkpoint events from before a crash are dropped */
    unsigned node, life;
    struct kl__message *message;
    uint64_t records; /* SIM_SYNCED: number of records that had been written when the sync started */
    unsigned from;    /* the node that provides a checkpoint, or that sent a read index request or result */
    /* sequence number that matches a read index result to its request, and the log index in a result */
    uint64_t ticket, index;
};

/* One record in a simulated Raft log: an entry, a truncation or a vote. */
struct sim_record {
    struct kl__entry *entry;
    /* A nonzero `cut` discards the entries from that index on. `term` is nonzero only in a vote record. */
    uint64_t cut, term, vote;
    uint64_t commit; /* the commit index that was known when the entry was appended */
    /* sequence number of the log append that wrote this entry, passed to kl__core_persisted once the record is synced;
     * set only on the last entry of an append */
    uint64_t append;
};
struct sim_disk {
    struct sim_record *records;
    size_t n, cap, synced;
    bool syncing;
    int64_t slow_us;        /* longest sync of a slow disk, which writes votes asynchronously; 0 for a healthy disk */
    size_t vote_end;        /* number of records up to the latest vote */
    struct kl__entry **log; /* the current log entries by index, derived from `records` */
    size_t log_cap;
    /* `before` is the log index that precedes the first record; `first` and `last` delimit the readable entries */
    uint64_t before, first, last;
    struct kl__raft_log_base base;
};

struct sim_read {
    uint64_t term;      /* leader's term when the read arrived; 0 if no read is pending */
    int64_t last_stamp; /* of the leader's messages before the read arrived */
    /* `sees` is the commit index when the read arrived, and `must_see` is the highest index acknowledged by then. If a
     * quorum confirms the leader afterward, `sees` must be at least `must_see`. */
    uint64_t sees, must_see;
};

struct sim_node_ctx { /* Context that is passed to a node's Raft and read callbacks. */
    struct sim *sim;
    unsigned node;
};

struct sim_reader {
    struct sim_node_ctx *at; /* the node on which the read is waiting, or NULL if this reader is idle */
    struct kl_task task;
    bool ok;
    uint64_t must_see;
};

struct sim_node {
    struct kl__core *core; /* the node's Raft state machine; NULL while the node is down */
    unsigned life;
    int64_t clock_offset_us, clock_per_mille, timer_us;
    struct sim_disk disk;
    /* last index that the node has applied, and last index that is guaranteed to survive a crash in its store */
    uint64_t applied, durable;
    uint64_t commit;       /* the node's commit index after its most recent event */
    uint64_t waits_for;    /* index of the entry that the node submitted most recently */
    bool is_full, fetches; /* whether the node's disk is full, and whether the node is fetching a checkpoint */
    bool gone;             /* true if the node must be down, and stay down, after sim_heal ends the failures */
    unsigned incarnation;  /* number of disaster recoveries that the node's data has been through */
    int64_t seq;           /* simulated _seq of the entry that the node submitted most recently */
    struct sim_read read;
    struct kl__reads reads;
    struct sim_reader readers[3];
};

/* A committed entry, as first reported by any node. All other nodes must report the same entry. */
struct sim_committed_entry {
    uint64_t term, value;
    int64_t seq; /* highest simulated _seq among the entries up to and including this one */
};

struct sim {
    uint64_t seed, random;
    int64_t now_us;
    struct sim_event *events; /* pending events, as a min-heap ordered by time */
    size_t n_events, events_cap;
    uint64_t event_number;
    unsigned n_nodes;
    struct sim_node nodes[SIM_MAX_NODES];
    bool cut[SIM_MAX_NODES][SIM_MAX_NODES]; /* cut[a][b] is true if messages from node a to node b are dropped */
    bool calm;                              /* no more random failures are injected */
    bool writers_wait;      /* a leader waits until its previous entry is applied before it submits the next one */
    bool changes_members;   /* the run adds, removes, promotes and demotes members */
    unsigned failure_kinds; /* bit mask of the enabled failures, indexed like the `failures` table in world.c */
    bool idle;              /* clients submit no entries */
    bool has_slow_disks;    /* the run gives each node its own sync time, which sim_heal does not change */
    unsigned founders;
    bool readers; /* clients read from all nodes through the read barrier */
    /* a leader confirms a read by sending heartbeats immediately, instead of waiting for the next interval */
    bool instant_heartbeats;
    unsigned lost, duplicated; /* probability of losing and of duplicating a message, per thousand */
    int64_t link_us, disk_us;  /* typical latency of a message and of a disk sync */

    struct sim_committed_entry *committed; /* all committed entries; log index i is at position i - 1 */
    size_t n_committed, committed_cap;
    uint64_t *leaders; /* the leader of each term as its node index plus 1, or 0 if none was seen */
    size_t leaders_cap;
    uint64_t acknowledged, values, reads;
    int64_t cursor;    /* highest simulated _seq that any read has returned */
    size_t max_voters; /* maximum number of voters in a committed configuration; 0 means no limit */
    /* values_before is the number of values submitted before sim_heal ended all failures. new_entry is the index of a
     * committed entry that was submitted afterward. */
    uint64_t values_before, new_entry;
    bool members_changed;  /* a membership change was committed after sim_heal */
    const char *violation; /* name of the first invariant that was violated, or NULL */
    char text[240];
};

/* ---- world.c ---- */
/* Returns a pseudorandom number in [0, n) from the simulation's generator. */
uint64_t sim_below(struct sim *s, uint64_t n);
/* Returns the node's local clock, which has its own offset and drift. */
int64_t sim_clock_ms(const struct sim *s, const struct sim_node *n);
/* Initializes and starts a cluster of `nodes` nodes, of which the first `founders` are voters. Such a cluster has no
 * random failures. If `founders` is 0, the seed chooses the configuration and random failures are enabled. */
void sim_begin(struct sim *s, uint64_t seed, unsigned founders, unsigned nodes);
/* Frees the simulation's resources. Its counters and any reported violation remain readable. */
void sim_end(struct sim *s);
/* Processes events for up to `us` microseconds of virtual time. Stops early at a violation, or when `is_done`, which
 * may be NULL, returns true. */
void sim_run(struct sim *s, int64_t us, bool (*is_done)(struct sim *s));
/* Crashes a running node, which loses a random suffix of its unsynced log records and applied entries. */
void sim_crash(struct sim *s, unsigned node);
/* Starts a stopped node from its disk, unless it can reach a node that has been through a later disaster recovery. */
void sim_start(struct sim *s, unsigned node);
/* Flushes the node's store and discards a prefix of its log. */
void sim_compact(struct sim *s, unsigned node);
/* Starts a leadership transfer from the node. Does nothing if the node is down. */
void sim_transfer_leadership(struct sim *s, unsigned node);
/* Submits a new command entry to a running node, which may reject it. */
void sim_submit(struct sim *s, unsigned node);
/* Requests that `leader` change the role of `node`. A rejection is ignored. */
void sim_set_role(struct sim *s, unsigned leader, unsigned node, enum kl__role role);
/* Sends `e` from node `from` to the member with the Raft ID `to`, over a link that may lose it. */
void sim_send_event(struct sim *s, unsigned from, uint64_t to, struct sim_event e);
/* Performs a disaster recovery: the node increments its `incarnation` and becomes the cluster's only voter. Entries
 * that it lacks are lost. */
void sim_recover(struct sim *s, unsigned node);
/* Returns a node that considers itself the leader, or a random node if there is none. */
unsigned sim_leader(struct sim *s);
/* Ends all failures: restores all links and full disks, starts every node that is not marked `gone`, and stops those
 * that are. */
void sim_heal(struct sim *s);

/* ---- readers.c ---- */
/* Initializes the node's read barrier state when the node starts. */
void sim_readers_start(struct sim_node_ctx *p);
/* Starts a read on one of the node's read clients, chosen at random, unless that client's previous read is still
 * pending. */
void sim_read(struct sim_node_ctx *p);
/* Passes the node's current Raft state to its read barrier, which completes the reads that are ready. */
void sim_readers_advance(struct sim *s, unsigned node);

/* ---- cases.c ---- */
/* Runs the scripted scenarios. Returns 1 if any fails with its Raft rule enabled or never fails with the rule disabled,
 * otherwise 0. */
int sim_run_cases(void);

/* ---- check.c ---- */
/* Records an invariant violation with a formatted description. Only the first violation is stored. */
void sim_report_violation(struct sim *s, const char *fault, const char *fmt, ...) KL_PRINTF(3, 4);
/* Checks and applies an entry that the node reports as committed. */
void sim_check_commit(struct sim *s, unsigned node, const struct kl__entry *e);
/* Returns the highest simulated _seq among the entries that the node has applied. */
int64_t sim_applied_seq(const struct sim *s, const struct sim_node *n);
/* Checks that no other node has been the leader in the same term, if this node is a leader. */
void sim_check_leader(struct sim *s, unsigned node);
void sim_check_reads(struct sim *s); /* Checks that no leader could currently serve a stale read. */
/* Returns true if all members agree on the membership and have applied an entry that was submitted after sim_heal. */
bool sim_has_converged(struct sim *s);

#endif
