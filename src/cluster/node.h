/* A member's state, and the functions that the files around it share. Thread: the cluster's. */
#ifndef KL_CLUSTER_NODE_H
#define KL_CLUSTER_NODE_H

#include "base/format.h"
#include "cluster/link.h"
#include "cluster/raft_log.h"

#include <semaphore.h>

/* ---- member.c: who this member is, the file `member` beside the log ---- */

struct kl__identity {
    uint64_t id;                        /* Raft's */
    struct kl__incarnation incarnation; /* number 0: not in a cluster yet */
};
/* Makes the file when there is none. KL_E_CORRUPT; KL_E_INVALID_INPUT: it belongs to another cluster or node. */
enum kl_rc kl__identity_load(
    const char *folder, const char *cluster_id, uint16_t node, struct kl__identity *ret, struct kl_err *err);
enum kl_rc kl__identity_save(
    const char *folder, const char *cluster_id, const struct kl__identity *i, struct kl_err *err);

/* A member that must never take part again writes down why. KL_E_PERMISSION_DENIED: this one has. */
enum kl_rc kl__identity_check_retired(const char *folder, struct kl_err *err);
void kl__node_retire(struct kl_cluster *c, const struct kl_err *why); /* and drops out */

/* ---- reads.c: reads that wait until this member has applied what was committed when they came ---- */

struct kl__reads_ops {                                        /* called by kl__reads_advance */
    void (*ask)(void *ctx, uint64_t leader, uint64_t ticket); /* how far? */
    void (*answer)(void *ctx, uint64_t to, uint64_t ticket, uint64_t index);
    void (*ask_all)(void *ctx);                               /* a round of heartbeats */
    void (*post)(struct kl_loop *loop, struct kl_task *then); /* a read has ended */
};

/* What is known at this moment. */
struct kl__reads_view {
    int64_t now_ms;
    bool leads;                 /* this member does, and knows all that is committed */
    uint64_t leader;            /* else: who does, or 0 */
    int64_t lease_ms, heard_ms; /* of the core */
    uint64_t commit_index, applied;
    bool is_full; /* entries may never be applied: a read that lacks some fails at once */
};

struct kl__read;
struct kl__reads {
    struct kl__read *first, **end;
    uint64_t ticket, answered, leader; /* of the last question */
    int64_t asked_ms, round_ms;
    int64_t patience_ms; /* after which a read fails */
    struct kl_histogram took_ns;
    _Atomic int64_t fresh_ms; /* when the newest read came that has ended well; 0: none has */
    const struct kl__reads_ops *ops;
    void *ctx;
};
void kl__reads_init(struct kl__reads *r, int64_t patience_ms, const struct kl__reads_ops *ops, void *ctx);
void kl__reads_add(
    struct kl__reads *r, struct kl_loop *loop, struct kl_task *then, bool for_leader, bool *ret_ok, int64_t now_ms);
void kl__reads_refresh(struct kl__reads *r, int64_t now_ms); /* now and then: keeps fresh_ms recent without readers */
void kl__reads_question(struct kl__reads *r, uint64_t from, uint64_t ticket, int64_t now_ms);
void kl__reads_answer(struct kl__reads *r, uint64_t ticket, uint64_t index);
/* After each event, and now and then. True: again in a millisecond. */
bool kl__reads_advance(struct kl__reads *r, const struct kl__reads_view *v);
bool kl__reads_wait(const struct kl__reads *r); /* there are any */
void kl__reads_end(struct kl__reads *r);        /* all fail */

/* ---- a member ---- */

enum { KL__FRAME_FOUNDED = KL__FRAME_NODE, KL__FRAME_HOW_FAR, KL__FRAME_SO_FAR, KL__FRAME_KEEP, KL__FRAME_REPORT };
enum { KL__FRAME_PEERS = KL__FRAME_NODE + 24, KL__FRAME_REMOVED }; /* peers.c */
/* Sent by the leader, without a body, to a member that has lost acknowledged entries. Older servers ignore it. */
enum { KL__FRAME_STALE = KL__FRAME_NODE + 26 };

#define KL__CORRUPT_LOG_HINT                                                                                           \
    "If a majority of the other nodes is intact, move this data directory away and start the node with an empty one. " \
    "Do not delete single log files. See docs/operating/cluster-repair.md."

/* The log of a cluster that a single server founds begins behind this entry, which stands for its data. Not entry 1:
 * libraft would believe that it still has that. */
#define KL__DATA_INDEX 2

struct kl_cluster {
    /* constant */
    char *folder, *cluster_id;
    struct kl_cluster_peer self;
    const struct kl_cluster_ops *ops;
    void *ctx;
    int64_t heartbeat_ms, election_ms, commit_timeout_ms, replace_ms;
    uint64_t log_keep_bytes;
    bool no_lease;
    struct kl__keys keys;
    struct kl_loop *loop;
    struct kl__links *links;
    struct kl__raft_log *log;
    struct kl_task start, stop;
    struct kl__bulk *bulk;
    struct kl__checkpoints *checkpoints; /* see fill.h */
    struct kl__fill *fill;
    bool has_data;

    struct kl__identity identity;
    struct kl__hello hello;
    struct kl__identity seen[KL__PEERS_MAX]; /* as the peers introduced themselves last */
    bool seen_data[KL__PEERS_MAX];           /* has_data of the same */
    struct kl__core *core;                   /* NULL: not in a cluster yet, or out of it */
    bool out;                                /* it can go on no more */
    bool is_unreadable;                      /* the last look into its log found nothing */
    int64_t stop_ms;                         /* when it ends at the latest; 0: it goes on */
    struct kl_delayed timer;                 /* for the core's next deadline */
    struct kl_delayed tick;
    int64_t timer_ms;
    uint64_t told_synced;
    uint64_t stale_member; /* the last member that was logged as having lost entries */

    /* peers.c */
    struct kl_cluster_peer peers[KL__PEERS_MAX]; /* those of cluster.peers first; addresses may be empty */
    size_t n_peers, n_configured, n_active;
    uint16_t invited; /* by CLUSTER JOIN */
    int64_t invited_until_ms, peers_told_ms;
    _Atomic int64_t balance_until_ms; /* any thread */

    /* recover.c */
    int64_t started_ms, no_majority_said_ms;
    char no_majority[448]; /* a sentence, or empty; written under lock */

    /* keep.c */
    uint64_t given_up;  /* CLUSTER PURGE: entries up to here are not kept for members that are away */
    uint64_t needed;    /* the first entry that another member may need, as the leader sees it */
    uint64_t log_first; /* those before may be gone from the log */
    struct {
        uint16_t node;
        uint64_t term;
        int64_t at_ms;
    } keeper; /* the leader that said so last */
    int64_t kept_ms;

    /* join.c */
    int64_t present_ms[KL__PEERS_MAX]; /* at the leader: when the member with this node id was connected last */

    /* report.c */
    struct kl_cluster_report reports[KL__PEERS_MAX];             /* of the peers */
    int64_t reported_ms;                                         /* 0: the next report is due */
    struct kl_cluster_setting settings[KL_CLUSTER_SETTINGS_MAX]; /* constant */
    size_t n_settings;
    uint32_t other_settings[KL__PEERS_MAX];

    /* room.c */
    enum kl_room room;                  /* this member's */
    bool vote_waits;                    /* for room in the log: no message may leave */
    _Atomic enum kl_room majority_room; /* any thread reads it */
    _Atomic bool falls_behind;          /* the same */

    /* clock.c */
    int64_t time_base_us;    /* the cluster's time of day at the boot of this machine */
    int64_t clock_error_ms;  /* of the machine's clock; -1: no majority was heard yet, and the time is a guess */
    int64_t warned_clock_ms; /* the limit that it was last said to be beyond, or 0 */

    /* fitness.c */
    uint64_t successor;  /* at the leader: a member that is fitter; 0: none */
    int64_t follower_ms; /* when this member was last seen not to lead */
    int64_t gave_way_ms;

    /* given to the writer */
    uint64_t told_term;    /* in which the engine leads; 0: it follows */
    uint64_t lead_from;    /* what it has to have applied before it can serve reads as the leader */
    uint64_t given;        /* index of the last entry */
    uint64_t commit_index; /* when the last event was over */
    int64_t commit_ms;     /* since when */
    struct kl__told {
        uint64_t member, commit;
    } told[KL__MAX_MEMBERS]; /* how much each member was told to be committed, of what it was sent */
    size_t n_told;
    uint64_t heard_commit;  /* the highest that a leader has told: this member's own is at most its last entry */
    size_t unapplied_bytes; /* at most, of entries up to `given` */

    /* the writer's entry */
    struct kl__entry *proposed; /* NULL: none waits */
    int64_t proposed_ns;
    struct kl_position unknown; /* one whose verdict took too long */
    struct kl__reads reads;

    /* between the writer and this thread: who has them follows from the semaphore */
    struct kl_task propose;
    struct kl__entry *proposal;
    enum kl_rc verdict;
    sem_t decided;

    /* any thread */
    struct kl_task news; /* posted when `synced` or `applied` has changed */
    _Atomic bool news_posted, wants_applied, log_failed;
    _Atomic uint64_t synced, applied, durable;
    _Atomic uint64_t first_wanted;               /* see kl_cluster_keep */
    _Atomic uint64_t elections, unknown_commits; /* counted by this thread */
    struct kl_histogram commit_ns;               /* the same */
    _Atomic int64_t lease_ms;                    /* until then this member may answer reads from its own state */
    _Atomic int64_t led_since_ms;                /* of kl_clock_mono_ms; 0: it does not lead */
    _Atomic uint64_t told_beside, heard_beside;
    pthread_mutex_t lock;
    bool closed;                   /* guarded by lock: nothing can be posted any more */
    struct kl_cluster_state state; /* guarded by lock: a copy for others */
    struct kl__hello shown_hello;  /* the same */
    struct kl_err log_error;       /* guarded by lock */
    struct kl_cluster_report own;  /* guarded by lock */
};

/* ---- state.c: any thread ---- */

bool kl__node_post(struct kl_cluster *c, struct kl_task *t);              /* false: the thread takes nothing more */
enum kl_rc kl__node_not_leader(struct kl_cluster *c, struct kl_err *err); /* names the leader */

/* ---- verdict.c: how things end ---- */

void kl__node_decide(struct kl_cluster *c, enum kl_rc verdict); /* wakes the writer, if its entry waits */
void kl__node_end_lead(struct kl_cluster *c);
void kl__node_drop_out(struct kl_cluster *c, const struct kl_err *err);

/* ---- node.c: between core, log and writer ---- */

void kl__node_init(struct kl_cluster *c);                               /* before its thread runs */
enum kl_rc kl__node_open_log(struct kl_cluster *c, struct kl_err *err); /* the same; a member gets its core */
void kl__node_settle(struct kl_cluster *c);                             /* after each event */
/* Makes the core over a log that was just begun. members: its entry 1, or empty. */
enum kl_rc kl__node_begin(
    struct kl_cluster *c, const struct kl__raft_log_found *log, struct kl_slice members, struct kl_err *err);

/* ---- keep.c: what may go from the log ---- */

void kl__node_take_keep(struct kl_cluster *c, uint64_t from, struct kl_slice body); /* KL__FRAME_KEEP */
void kl__node_forget(struct kl_cluster *c, int64_t now_ms);                         /* now and then */
/* This member hears no heartbeats, since it has no log or is about to start again, and c->keeper leads. */
bool kl__node_waits_outside(const struct kl_cluster *c);

/* ---- report.c: what members tell each other of themselves ---- */

struct kl_cluster_report kl__node_own_report(struct kl_cluster *c, uint64_t commit_index);
void kl__node_report(struct kl_cluster *c, int64_t now_ms);                           /* now and then */
void kl__node_take_report(struct kl_cluster *c, uint64_t from, struct kl_slice body); /* KL__FRAME_REPORT */

/* ---- room.c, clock.c, fitness.c: full disks, wrong clocks, and who should lead; by `state` ---- */

void kl__node_look_at_room(struct kl_cluster *c);                    /* now and then */
void kl__node_start_clock(struct kl_cluster *c);                     /* before its thread runs */
void kl__node_look_at_clocks(struct kl_cluster *c);                  /* now and then */
void kl__node_look_at_fitness(struct kl_cluster *c, int64_t now_ms); /* the same */
/* Lower is fitter to lead; 0: nothing speaks against it. */
int kl__unfitness(const struct kl_cluster_member *m);
uint64_t kl__node_fittest_other(const struct kl_cluster *c);  /* at the leader; 0: nobody could take over now */
void kl__node_give_way(struct kl_cluster *c, int64_t now_ms); /* hands over, if it should */
bool kl__node_may_begin_lead(const struct kl_cluster *c, int64_t now_ms); /* elected: the engine may be told */

/* ---- peers.c: the other servers, and which of them belong ---- */

uint64_t kl__peers_member(const struct kl_cluster *c, uint16_t node); /* its id in the newest list; 0: none */
uint64_t kl__peers_committed(const struct kl_cluster *c, uint16_t node, bool removed); /* in the committed one */
bool kl__peers_may_join(const struct kl_cluster *c, uint16_t node); /* it is a member, or may become one */
bool kl__peers_is_shown(const struct kl_cluster *c, size_t i);      /* in kl_cluster_state */
struct kl__voter {
    uint16_t node;
    const struct kl_cluster_member *shown; /* of c->state; NULL: a server with other data has its node id now */
};
size_t kl__peers_voters(const struct kl_cluster *c, struct kl__voter ret[KL__MAX_MEMBERS]); /* by node id */
enum kl_rc kl__peers_add(struct kl_cluster *c, uint16_t node, struct kl_err *err);          /* unless it has a place */
/* False: it has no place, or they are no addresses. */
bool kl__peers_set_addresses(struct kl_cluster *c, uint16_t node, struct kl_slice rpc_addr, struct kl_slice api_addr);
enum kl_rc kl__peers_admit(struct kl_cluster *c, const struct kl__hello *peer, struct kl_err *err);
void kl__peers_connected(struct kl_cluster *c, const struct kl__hello *peer);
void kl__peers_take_list(struct kl_cluster *c, struct kl_slice body); /* KL__FRAME_PEERS */
void kl__peers_take_removed(struct kl_cluster *c, uint64_t from);     /* KL__FRAME_REMOVED */
void kl__peers_tick(struct kl_cluster *c, int64_t now_ms);

/* ---- recover.c: a majority that is lost, and incarnations ---- */

void kl__node_note_majority(struct kl_cluster *c, int64_t now_ms); /* now and then */
/* Refuses a peer of another incarnation; this member retires when its own is the older one. */
enum kl_rc kl__node_check_incarnation(struct kl_cluster *c, const struct kl__hello *peer, struct kl_err *err);
/* Retires this member because its log conflicts with that of `leader`. `conflict` is the core's error. */
void kl__node_retire_conflict(struct kl_cluster *c, uint64_t leader, const struct kl_err *conflict);
/* Retires this member because `leader` found that it has lost acknowledged entries (KL__FRAME_STALE). */
void kl__node_retire_stale(struct kl_cluster *c, uint64_t leader);

/* ---- join.c: members that come with new data ---- */

void kl__node_join(struct kl_cluster *c, int64_t now_ms); /* now and then */
void kl__node_send_founded(struct kl_cluster *c, uint64_t to);

/* ---- bulk.c: files and questions between members ---- */

struct kl__bulk *kl__bulk_new(struct kl_cluster *c);
void kl__bulk_stop(struct kl__bulk *b); /* calls of others end, own ones soon */
void kl__bulk_free(struct kl__bulk *b);
void kl__bulk_take(void *ctx, uint16_t from, int fd, SSL *ssl); /* of kl__links_ops */

/* ---- found.c: who belongs to the cluster ---- */

enum kl_rc kl__node_hello(void *ctx, const struct kl__hello *peer, struct kl_err *err); /* of kl__links_ops */
void kl__node_connected(void *ctx, const struct kl__hello *peer);
void kl__node_found(struct kl_cluster *c);                         /* if it is time, and this member's turn */
void kl__node_founded(struct kl_cluster *c, struct kl_slice body); /* KL__FRAME_FOUNDED */
void kl__node_describe(struct kl_cluster *c);                      /* for kl_cluster_state */

#endif
