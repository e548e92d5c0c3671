/* One Raft group over several servers. An entry is committed when a majority has it on disk; every member gets all
 * committed entries, in one order. To this folder an entry is bytes.
 *
 * A member is its Raft id, a cluster its incarnation; addresses are looked up at each attempt and never stored. */
#ifndef KL_CLUSTER_H
#define KL_CLUSTER_H

#include "os/os.h"

struct kl_cluster;

/* A place in the log. Index 0: nothing. */
struct kl_position {
    uint64_t index, term;
};

/* A committed entry. Its bytes live until the last holder gives it back. */
struct kl_log_entry {
    struct kl_position at;
    struct kl_slice bytes; /* empty: a barrier or a change of members, which has to be noted as applied and no more */
};
void kl_log_entry_unref(struct kl_log_entry *e); /* any thread; accepts NULL */

/* What is left of a disk. LOW: enough for deletions and the server's own records. */
enum kl_room { KL_ROOM_AMPLE, KL_ROOM_LOW, KL_ROOM_NONE };

/* Called on the cluster's thread; they post to the writer and return at once. */
struct kl_cluster_ops {
    /* In order, each once after a start, and on this member's own disk too. Not those that kl_cluster_commit waits for.
     * One without bytes may come after a later entry of this member's own: skip it. The callee holds the entries from
     * now on. */
    void (*committed)(void *ctx, struct kl_log_entry *const *entries, size_t n);
    /* leads: this member leads in that term, and has been given every entry committed before. */
    void (*role)(void *ctx, bool leads, uint64_t term);
    /* Once: its log or its disk has failed, and this member takes no part any more. Let the process end: started again,
     * it may be able to. */
    void (*failed)(void *ctx, const struct kl_err *err);
    enum kl_room (*room)(void *ctx); /* of the store, twenty times a second. NULL: ample */
    /* The time of day was set back by seconds or more, to that of the majority. With this function the member sets
     * kl_clock_wall_us() of its process (clock.c); NULL: it leaves it alone. */
    void (*clock_went_back)(void *ctx);
    /* Once: this member lacked entries that the leader no longer has, a checkpoint of the leader's store is here, and
     * the member takes no part any more. Close the store, and start again with kl_cluster_install. */
    void (*filled)(void *ctx);
    /* Unlike the others on a thread that may wait. Makes the folder `path`: files that are the store as of the entry
     * *ret, which is at least applied_index of kl_cluster_state. Files *.sst never change. */
    enum kl_rc (*checkpoint)(void *ctx, const char *path, struct kl_position *ret, struct kl_err *err);
};

struct kl_cluster_peer {
    uint16_t node;                   /* 1 to 1023 */
    const char *rpc_addr, *api_addr; /* host:port; URL */
};
/* A setting that has to be the same at all members. */
#define KL_CLUSTER_SETTINGS_MAX 32
struct kl_cluster_setting {
    const char *name; /* static */
    uint64_t digest;  /* of its value */
};
struct kl_cluster_options {
    const char *folder; /* data/raft: log and member file */
    const char *cluster_id;
    struct kl_cluster_peer self;
    const struct kl_cluster_peer *peers; /* without itself */
    size_t n_peers;
    struct kl_slice secret;            /* connections are made with a key derived from it */
    struct kl_slice previous_secret;   /* also accepted, so that members can change theirs one by one; or empty */
    int64_t heartbeat_ms, election_ms; /* election_ms: the least time without a leader until one is elected */
    int64_t commit_timeout_ms;
    bool no_lease;           /* each read waits for a round of heartbeats, so that none depends on a clock */
    int64_t replace_ms;      /* a member that comes back without its data takes its own place after so long; 0: never */
    uint64_t log_keep_bytes; /* of the log, for members that are away */
    bool has_data;           /* the store is a single server's: it has applied no entry, and is not empty */
    const struct kl_cluster_setting *settings;
    size_t n_settings;
    struct kl_position applied; /* the last entry that the store has: the next ones are given to `committed` */
    const struct kl_cluster_ops *ops;
    void *ctx;
};
/* Opens the log and starts the threads. Borrows nothing of `o` but ops and ctx. KL_E_CORRUPT: the log is damaged, and
 * the member must not go on with it. */
enum kl_rc kl_cluster_open(const struct kl_cluster_options *o, struct kl_cluster **ret, struct kl_err *err);
void kl_cluster_stop(
    struct kl_cluster *c); /* hands the lead over if it has it; waiting commits end; no more calls of ops */
void kl_cluster_free(struct kl_cluster *c); /* accepts NULL */
/* Before the store is opened: whether a checkpoint waits in the log's folder, and putting it in the place of the folder
 * `store`. After a failure or a crash it still waits. */
bool kl_cluster_is_filled(const char *folder);
enum kl_rc kl_cluster_install(const char *folder, const char *store, struct kl_err *err);

/* On the writer, one at a time; blocks. Takes the bytes out of `entry`, which has not failed and has no charge.
 * KL_OK: committed, apply it now. KL_E_NOT_LEADER: nothing happened, and nothing will.
 * KL_E_COMMIT_UNKNOWN: the lead was lost meanwhile, or commit_timeout_ms is over; if it was committed, it comes by
 * `committed`. `role` has said that this member follows: run no command until it leads again. */
enum kl_rc kl_cluster_commit(struct kl_cluster *c, struct kl_buf *entry, struct kl_position *ret, struct kl_err *err);

/* Any thread, no lock: this member leads, and no other can have committed anything that it does not know. */
bool kl_cluster_may_read(const struct kl_cluster *c);
/* The task is posted to `loop` once this member has applied all that was committed when this was called, or it is known
 * that there is no leader (then `*ret_ok` is false). for_leader: also when this member does not lead, or no longer. */
void kl_cluster_when_read(struct kl_cluster *c, struct kl_loop *loop, struct kl_task *t, bool for_leader, bool *ret_ok);
/* Any thread, no lock: this member has applied all that was committed so long ago. INT64_MAX: not known. */
int64_t kl_cluster_staleness_ms(const struct kl_cluster *c);
/* A number for what the leader tells beside the log. It comes to the others with each answer to kl_cluster_when_read,
 * before the task is posted. Any thread, no lock. */
void kl_cluster_tell_beside(struct kl_cluster *c, uint64_t number);
uint64_t kl_cluster_heard_beside(const struct kl_cluster *c);
void kl_cluster_applied(struct kl_cluster *c, struct kl_position p); /* the writer has applied all up to p */
void kl_cluster_durable(struct kl_cluster *c, struct kl_position p); /* the store has all up to p on its disk */

/* Any thread, no lock. The room that a majority of the members has, of those that are heard. */
enum kl_room kl_cluster_room(const struct kl_cluster *c);
/* KL_E_DISK_FULL, naming the members, when the majority has less room than `needed`. */
enum kl_rc kl_cluster_check_room(struct kl_cluster *c, enum kl_room needed, struct kl_err *err);
/* Any thread, no lock: this member's disk is full, and the others go on without it. */
bool kl_cluster_falls_behind(const struct kl_cluster *c);

#define KL_CLUSTER_CLOCK_WARN_MS 250   /* that a clock is away from the majority's */
#define KL_CLUSTER_CLOCK_WRONG_MS 5000 /* beyond it the member takes the majority's time, and lets others lead */

/* For an erasure: no file in the folder keeps a byte of the entries up to `index`, which this member has applied, or of
 * a checkpoint. The first call returns at once. The second blocks, and succeeds when an entry that was committed after
 * the first is durable here and has reached all members. KL_E_TIMEOUT. */
void kl_cluster_scrub_begin(struct kl_cluster *c, uint64_t index);
enum kl_rc kl_cluster_scrub(struct kl_cluster *c, uint64_t index, const struct kl_until *until, struct kl_err *err);

/* What each member tells the others of itself. -1: not known. A new figure is a word at the end of this list, and its
 * value in engine/report.c: members of different versions talk to each other, and skip what they don't know. */
#define KL_CLUSTER_FIGURES(F)                                                                                          \
    F(applied_index)                                                                                                   \
    F(lag_entries)                                                                                                     \
    F(uptime_s)                                                                                                        \
    F(memory_bytes)                                                                                                    \
    F(machine_memory_bytes)                                                                                            \
    F(cpu_permille)                                                                                                    \
    F(disk_free_bytes)                                                                                                 \
    F(disk_total_bytes)                                                                                                \
    F(websockets)                                                                                                      \
    F(fill_percent)                                                                                                    \
    F(files_missing)                                                                                                   \
    F(room)                                                                                                            \
    F(clock_error_ms)                                                                                                  \
    F(durable_index)
#define KL_CLUSTER_FIGURE(name) int64_t name;
struct kl_cluster_report {
    KL_CLUSTER_FIGURES(KL_CLUSTER_FIGURE)
    char hostname[64], version[32], os[32], arch[32];
};
extern const struct kl_cluster_report kl_cluster_no_report; /* nothing is known */
/* Of this member; its index, lag and fill_percent are set here. The others hear it within half a second. Any thread. */
void kl_cluster_tell(struct kl_cluster *c, const struct kl_cluster_report *r);

/* For people and for passing requests on; any thread. */
enum kl_cluster_role { KL_ROLE_FOLLOWER, KL_ROLE_CANDIDATE, KL_ROLE_LEADER };
struct kl_cluster_member {
    uint16_t node;
    uint8_t place; /* 0: this member. Below 9, and its own for as long as this process runs */
    uint64_t id;
    char rpc_addr[256], api_addr[256];
    bool leads, votes, reachable;
    unsigned newest_format;                 /* that its program knows (base/format.h); 0: it was never heard */
    uint64_t last_index;                    /* at the leader: the last entry that the member is known to have; else 0 */
    int64_t silent_ms;                      /* since it was heard; -1: never */
    int64_t round_trip_us, clock_offset_us; /* 0: never measured; by how much its machine's clock is ahead */
    struct kl_cluster_report report;        /* as it told it last */
    uint32_t other_settings;                /* a bit for each that differs from this member's */
};
struct kl_cluster_state {
    enum kl_cluster_role role;
    uint64_t term;
    uint16_t leader;      /* node id; 0: none is known */
    uint16_t vote;        /* the node that this member has voted for in that term; 0: none */
    uint64_t first_index; /* entries before it may be gone from this member's log */
    uint64_t last_index, commit_index, applied_index;
    size_t n_members;
    struct kl_cluster_member members[9]; /* the first is this one */
};
void kl_cluster_state(struct kl_cluster *c, struct kl_cluster_state *ret);
const struct kl_cluster_member *kl_cluster_leader(const struct kl_cluster_state *s); /* one of its members; or NULL */
/* This member has no data yet, or too old ones, and knows it: reads fail at once, and are for the leader to answer. */
static inline bool kl_cluster_is_filling(const struct kl_cluster_state *s) {
    return s->n_members > 0 && s->members[0].report.fill_percent >= 0;
}

#define KL_CLUSTER_BEHIND 10000 /* entries that a member may lack and be current: some seconds of the busiest cluster */
/* A server by itself is like a member that is always heard. `m` is one of `s`. */
const char *kl_cluster_status(const struct kl_cluster_state *s, const struct kl_cluster_member *m); /* active, … */
int64_t kl_cluster_lag(const struct kl_cluster_state *s, const struct kl_cluster_member *m);  /* entries; -1: unknown */
int kl_cluster_progress(const struct kl_cluster_state *s, const struct kl_cluster_member *m); /* percent; -1: current */
/* Appends why the member must not be stopped now, or nothing. */
void kl_cluster_keep_running(const struct kl_cluster_state *s, const struct kl_cluster_member *m, struct kl_buf *why);
/* Appends the names of the settings that the member has otherwise than this one, or nothing. */
void kl_cluster_other_settings(const struct kl_cluster *c, const struct kl_cluster_member *m, struct kl_buf *names);
/* Since a majority was heard, this member among it; -1: never. */
int64_t kl_cluster_quorum_silence_ms(const struct kl_cluster_state *s);

struct kl_cluster_stats {     /* since the start; any thread */
    uint64_t elections;       /* leaders that this member has seen come */
    uint64_t unknown_commits; /* that ended with KL_E_COMMIT_UNKNOWN */
    uint64_t log_bytes;       /* of the entries that the log has now */
    struct kl_histogram_sum log_sync_ns;
    struct kl_histogram_sum commit_ns, read_ns; /* kl_cluster_commit; kl_cluster_when_read */
};
void kl_cluster_stats(struct kl_cluster *c, struct kl_cluster_stats *ret);

#endif
