/* Whole clusters in one thread on virtual time: the members' cores are the server's, disks, links and clocks are models
 * that fail. world.c has the models, check.c what must hold, readers.c who reads, main.c the runs.
 * Everything follows from the seed. */
#ifndef KL_SIM_H
#define KL_SIM_H

#include "cluster/node.h"

#define MOST_NODES 7
#define SIM_FIRST_ID 11 /* of the members; the others follow */

enum sim_kind { SIM_MESSAGE, SIM_TIMER, SIM_SYNCED, SIM_CLIENT, SIM_TROUBLE, SIM_CHECKPOINT, SIM_HOW_FAR, SIM_SO_FAR };
struct sim_event {
    int64_t at_us;
    uint64_t number; /* of two at one moment the older comes first */
    enum sim_kind kind;
    unsigned node, life; /* events for a life that ended are dropped */
    struct kl__message *message;
    uint64_t records;       /* SIM_SYNCED: written when the sync began */
    unsigned from;          /* SIM_CHECKPOINT: who has it. The last two: the sender */
    uint64_t ticket, index; /* of these */
};

/* One record of a log: an entry, a cut, or a vote. */
struct sim_record {
    struct kl__entry *entry;
    uint64_t cut, term, vote; /* cut: entries from here on are void. term: with vote, else 0 */
    uint64_t commit;          /* the commit index that was known when the entry was appended */
    uint64_t append;          /* its number, for kl__core_persisted */
};
struct sim_disk {
    struct sim_record *records;
    size_t n, cap, synced;
    bool syncing;
    struct kl__entry **log; /* by index, as the records say */
    size_t log_cap;
    uint64_t before, first, last; /* before: the entry behind which the records begin */
    struct kl__raft_log_base base;
};

struct sim_read {
    uint64_t term; /* 0: none */
    int64_t came_ms;
    uint64_t sees, must_see; /* if a majority still follows after it came */
};

struct sim_place { /* the ctx of a member's tables of functions */
    struct sim *sim;
    unsigned node;
};

struct sim_reader {
    struct sim_place *at; /* NULL: it does not wait */
    struct kl_task task;
    bool ok;
    uint64_t must_see;
};

struct sim_node {
    struct kl__core *core; /* NULL: down */
    unsigned life;
    int64_t clock_offset_us, clock_per_mille, timer_us;
    struct sim_disk disk;
    uint64_t applied, durable; /* by the writer, and in its store after a crash */
    uint64_t commit;           /* its commit index after the last event */
    uint64_t waits_for;        /* the entry that its writer has submitted last */
    bool is_full, fetches;     /* its disk; a checkpoint */
    bool gone;                 /* down for good, once the others are healed */
    unsigned incarnation;      /* recoveries that its data has behind it */
    int64_t seq;               /* the number of the entry that it has submitted last */
    struct sim_read read;
    struct kl__reads reads;
    struct sim_reader readers[3];
};

/* What any member gave out as committed. */
struct sim_truth {
    uint64_t term, value;
    int64_t seq; /* the highest number of the entries up to here */
};

struct sim {
    uint64_t seed, random;
    int64_t now_us;
    struct sim_event *events; /* a heap */
    size_t n_events, events_cap;
    uint64_t event_number;
    unsigned n_nodes;
    struct sim_node nodes[MOST_NODES];
    bool cut[MOST_NODES][MOST_NODES]; /* one way */
    bool calm;                        /* nothing fails any more */
    bool writers_wait;                /* for their entry, before they submit the next */
    bool moves;                       /* members come and go */
    unsigned troubles;                /* kinds that happen, see world.c */
    bool idle;                        /* clients submit nothing */
    unsigned founders;
    bool readers;             /* at all members */
    bool asks;                /* readers, at once, and not with the next heartbeat */
    unsigned lost, doubled;   /* of a thousand messages */
    int64_t link_us, disk_us; /* usually */

    struct sim_truth *truth; /* by index */
    size_t n_truth, truth_cap;
    uint64_t *leaders; /* by term */
    size_t leaders_cap;
    uint64_t acknowledged, values, reads;
    int64_t cursor;                    /* the highest that a reader has got */
    size_t most_voters;                /* 0: any number */
    uint64_t values_before, new_entry; /* submitted before healing; committed after it */
    bool moved;                        /* a member, after healing */
    const char *fault;                 /* the first that was found, NULL: none */
    char text[240];
};

/* world.c */
uint64_t sim_below(struct sim *s, uint64_t n);
int64_t sim_clock_ms(const struct sim *s, const struct sim_node *n);
/* founders 0: of a random kind, with trouble. Else one in which nothing fails by itself. */
void sim_begin(struct sim *s, uint64_t seed, unsigned founders, unsigned nodes);
void sim_end(struct sim *s);
void sim_run(
    struct sim *s, int64_t us, bool (*is_done)(struct sim *s)); /* stops at a fault, too; is_done may be NULL */
void sim_crash(struct sim *s, unsigned node);
void sim_start(struct sim *s, unsigned node);
void sim_forget(struct sim *s, unsigned node); /* flushes its store and discards the beginning of its log */
void sim_hand_over(struct sim *s, unsigned node);
void sim_submit(struct sim *s, unsigned node);
void sim_set_role(struct sim *s, unsigned leader, unsigned node, enum kl__role role);
void sim_tell(struct sim *s, unsigned from, uint64_t to, struct sim_event e); /* by a link, which may lose it */
/* The member becomes the only voter of the next incarnation. Entries that it lacks are lost. */
void sim_recover(struct sim *s, unsigned node);
unsigned sim_leader(struct sim *s); /* some member, when there is none */
void sim_heal(struct sim *s);       /* all members up, all links whole, from now on */

/* readers.c */
void sim_readers_start(struct sim_place *p);
void sim_read(struct sim_place *p);
void sim_readers_advance(struct sim *s, unsigned node);

/* cases.c */
int sim_try_cases(void); /* 1: one goes wrong, or does not without its rule */

/* check.c */
void sim_found(struct sim *s, const char *fault, const char *fmt, ...) KL_PRINTF(3, 4);
void sim_check_commit(struct sim *s, unsigned node, const struct kl__entry *e);
int64_t sim_applied_seq(const struct sim *s, const struct sim_node *n);
void sim_check_leader(struct sim *s, unsigned node);
void sim_check_reads(struct sim *s); /* at all members, as of now */
bool sim_is_whole(struct sim *s);    /* all members have an entry that was submitted after healing */

#endif
