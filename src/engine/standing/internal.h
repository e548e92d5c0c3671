/* Shared by the files of this folder. */
#ifndef KL_ENGINE_STANDING_INTERNAL_H
#define KL_ENGINE_STANDING_INTERNAL_H

#include "engine/standing/standing.h"

#define KL__STANDING_TARGET "standing"
#define KL__STANDING_STEP_NS (2 * 1000000) /* of a writer, for one command of a timer or fill */
#define KL__STANDING_LANES 1024
/* The budget (base/steps.h) for matching one transaction in its commit, and for the backlog between two batches. */
#define KL__STANDING_STEPS ((int64_t)KL_BRIEF_STEPS)
#define KL__STANDING_ROW_STEPS 125 /* for decoding a row and finding its queries */

/* A definition, bound. Counted. It is replaced as a whole when its record or its table changes. */
struct kl__standing_query {
    _Atomic uint32_t refs;
    struct kl_slice key, record; /* owned */
    struct kl__standing_definition d;
    struct kl_topic *topic; /* counted; NULL: dropped */
    struct kl_bound bound;  /* plan NULL: it is broken */
    char *error;            /* why */
    uint64_t stamp;         /* of the entries that it writes */
    uint64_t stamped;       /* kl__standing.stamps when it got a new stamp; its fill covers all earlier commits */
    bool is_timed, is_grouped;
    bool needs_barrier;      /* a writer of its rows may have been in a commit when it was made */
    _Atomic bool is_counted; /* every row has an entry with the stamp: groups may be told */
    _Atomic bool is_current; /* and the topic has all of the answer */
    _Atomic bool is_behind;  /* commits pass it over, and say so in its record */
    _Atomic bool has_failed; /* for a row */
    _Atomic bool is_gone;    /* dropped or replaced */
    _Atomic bool has_waited; /* the log has told of a fill that failed */
    _Atomic unsigned n_fills;
    struct kl__standing_place *place; /* in the index, or NULL; guarded by the registry's lock */
};
static inline struct kl__standing_query *kl__standing_ref(struct kl__standing_query *q) {
    q->refs++;
    return q;
}
/* Counted ones. */
struct kl__standing_list {
    struct kl__standing_query **at;
    size_t n, cap;
};
static inline void kl__standing_list_add(struct kl__standing_list *l, struct kl__standing_query *q) {
    KL_GROW(l->at, l->cap, l->n + 1);
    l->at[l->n++] = kl__standing_ref(q);
}

struct kl__standing_index {
    struct kl_map partitions, buckets;
};
struct kl__standing {
    struct kl_engine *engine;
    pthread_rwlock_t lock;
    /* guarded by lock */
    struct kl_map by_id;  /* -> query */
    struct kl_map owners; /* user, or empty -> struct kl_map: key -> query, counted */
    struct kl_map topics; /* id -> struct kl_topic, counted: all of the catalog */
    struct kl_map tables; /* "ns.name" that queries read -> see registry.c */
    struct kl__standing_index index;
    struct kl_plan_cache *plans;
    struct kl_map failures; /* shapes of texts that name a missing column -> the message, owned; as long as plans */
    uint64_t version;       /* of the catalog that the queries are bound to */
    struct kl_map littered; /* users, or empty, whose scope may have entries of dropped queries */
    bool all_littered;
    struct kl_map abandoned; /* keys of the markers of deferred transactions that no writer will finish: recover.c */
    /* any thread */
    _Atomic size_t n_queries, n_broken; /* the latter of those for all rows */
    _Atomic bool has_work;              /* for the background */
    _Atomic bool tends;                 /* the task is posted, or runs */
    _Atomic uint64_t stamps;            /* number of new stamps that queries have been given */
    struct kl_task tending;
    _Atomic int64_t paid_until_ns[KL__STANDING_LANES]; /* see match.c */
    struct kl__standing_alarms *alarms;                /* one a shard, of its writer */
    _Atomic size_t n_alarms;
    struct kl__standing_writer *writers; /* by writer */
};
/* Owned by one writer. Writer 0 also uses it while that writer is paused. */
struct kl__standing_writer {
    struct kl__standing_end {
        size_t at;           /* in the writer's changes */
        struct kl__cmd *cmd; /* that ends there */
    } * ends;                /* of the batch being built */
    size_t n_ends, cap_ends;
    struct kl__standing_deferred *uncommitted; /* deferred by the commit under way, newest first */
    struct kl_map backlogs;                    /* partition key -> struct kl__standing_backlog, owned */
    struct kl__standing_backlog *first, *last; /* those that wait for their turn */
    unsigned n_posted;                         /* the others */
    int64_t steps;                             /* left for those */
};

/* ---- record.c ---- */
enum kl__standing_kind { /* on disk */
    KL__STANDING_MARKER = 'b',
    KL__STANDING_DEFINITION = 'q',
    KL__STANDING_STATE = 's',
    KL__STANDING_TIMER = 't',
    /* of a state */
    KL__STANDING_CLOCK = 'c',
    KL__STANDING_GROUP = 'g',
    KL__STANDING_ROW = 'r',
};
void kl__standing_prefix(struct kl__standing_key *k, const struct kl_scope *scope, enum kl__standing_kind kind);
void kl__standing_append(struct kl__standing_key *k, struct kl_slice bytes);
/* kind 0: the prefix of all that the query has there. name: an encoded primary key, or keys of a group. */
void kl__standing_state_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t id, int kind, struct kl_slice name);
void kl__standing_timer_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t due_us, int64_t id, struct kl_slice pk);
/* Builds the key of the marker of a deferred transaction. seq: of its first deferred change. */
void kl__standing_marker_key(struct kl__standing_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq);
/* The stored state of a row or group. Empty slices: there is none. */
struct kl__standing_entry {
    uint64_t stamp;
    int64_t due_us;          /* of its timer; 0: it has none */
    uint64_t rows;           /* of a group; of a row 1 while it is counted in one */
    struct kl_slice key;     /* of its messages */
    struct kl_slice told;    /* the topic has it with these columns: "{" and members of JSON */
    struct kl_slice current; /* the same of a group as it is now */
    struct kl_slice values;  /* slots of a row that is counted or has a timer; sums of a group */
};
void kl__standing_entry_encode(const struct kl__standing_entry *x, struct kl_buf *out);
bool kl__standing_entry_decode(struct kl_slice record, struct kl__standing_entry *ret);
void kl__standing_slots_encode(const struct kl_plan *p, const struct kl_val *slots, struct kl_buf *out);
/* They borrow from the bytes. NULL: these are damaged, or the arena is full. */
struct kl_val *kl__standing_slots_decode(const struct kl_plan *p, struct kl_slice bytes, struct kl_arena *arena);
void kl__standing_sums_encode(const struct kl_standing_sum *sums, size_t n, struct kl_buf *out);
bool kl__standing_sums_decode(struct kl_slice bytes, struct kl_standing_sum *ret, size_t n);
/* The record that the batch has of this very query, in w->value. KL_E_NOT_FOUND: it was dropped. */
enum kl_rc kl__standing_definition_get(
    struct kl__writer *w, const struct kl__standing_query *q, struct kl__standing_definition *ret, struct kl_err *err);

/* ---- index.c; under the registry's lock ---- */
void kl__standing_index_add(struct kl__standing_index *x, struct kl__standing_query *q, struct kl_arena *scratch);
void kl__standing_index_remove(struct kl__standing_index *x, struct kl__standing_query *q);
/* The queries of one user over a table, limited ones or the others; user empty: those for all rows. NULL. */
struct kl__standing_partition *kl__standing_index_partition(
    const struct kl__standing_index *x, uint32_t table, struct kl_slice user, bool limited);
/* Adds those whose filters the row may pass. */
enum kl_rc kl__standing_index_find(const struct kl__standing_index *x, const struct kl__standing_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl__standing_list *out);
void kl__standing_index_list(const struct kl__standing_partition *p, struct kl__standing_list *out);
struct kl_table *kl__standing_index_table(const struct kl__standing_partition *p); /* as its queries have it */

/* ---- registry.c ---- */
void kl__standing_unref(struct kl__standing_query *q); /* accepts NULL */
void kl__standing_list_clear(struct kl__standing_list *l);
/* Counted; NULL. */
struct kl__standing_query *kl__standing_by_id(struct kl__standing *s, int64_t id);
struct kl__standing_query *kl__standing_by_key(struct kl__standing *s, struct kl_slice key);
/* Returns q, or the query that has replaced it with the same stamp, counted. Returns NULL if there is none. */
struct kl__standing_query *kl__standing_successor(struct kl__standing *s, struct kl__standing_query *q);
/* Returns whether a query was bound anew. */
bool kl__standing_refresh(struct kl__standing *s, struct kl_cat *draft);
enum kl_rc kl__standing_load(struct kl_engine *e, struct kl_err *err); /* before any other thread looks */
bool kl__standing_feeds(struct kl_engine *e, const struct kl_table *t, uint32_t topic);
void kl__standing_registry_deinit(struct kl__standing *s);

/* ---- alarms.c: for each scope with timers, when to look at them; on the writer of its shard ---- */
struct kl__standing_alarm {
    int64_t ring_us;
    struct kl_slice from; /* no timer's key of the scope goes on with less behind its prefix; owned */
    size_t place;         /* in the heap */
    uint8_t user_len;
    char user[];
};
struct kl__standing_alarms {
    struct kl_map by_user;
    struct kl__standing_alarm **heap; /* the earliest ring_us first */
    size_t n, cap;
    bool is_ringing; /* a command is under way */
};
/* Sets the scope's alarm, or makes it earlier. */
void kl__standing_alarm_set(
    struct kl__standing *s, const struct kl_scope *scope, struct kl_slice from, int64_t ring_us);
void kl__standing_alarm_note(struct kl__standing *s, const struct kl_scope *scope, int64_t due_us); /* of a new timer */
/* Takes the earliest if it rings by then. NULL. */
struct kl__standing_alarm *kl__standing_alarm_take(struct kl__standing *s, uint16_t shard, int64_t now_us);
void kl__standing_alarm_free(struct kl__standing_alarm *a);

/* ---- reconcile.c: on the writer of the scope, into its batch and publisher ---- */
/* One commit's, or one command's. Zero it but for the first two. */
struct kl__standing_work {
    struct kl__writer *w;
    struct kl_err *err;
    struct kl_scope scope; /* of the rows at hand */
    struct kl_buf text;
    struct kl_map touched; /* keys of the groups below */
    struct kl__standing_touch {
        struct kl__standing_query *query; /* counted */
        struct kl_slice key;              /* owned */
    } * groups;                           /* changed, and not published yet */
    size_t n_groups, cap_groups;
    size_t n_published; /* leading groups that have been published and released */
    int64_t steps;      /* left in the budget; the work is subtracted, and the caller decides when to stop */
};
/* A row as a query sees it. */
struct kl__standing_row {
    struct kl_slice pk;         /* encoded */
    struct kl_slice key;        /* of its messages */
    const struct kl_val *slots; /* NULL: it is deleted */
};
/* Fills pk and key, in the arena, from the values of the primary key. */
enum kl_rc kl__standing_name_row(const struct kl_table *t, const struct kl_val *pk, struct kl_arena *arena,
    struct kl__standing_row *ret, struct kl_err *err);
/* Returns whether the row needs no entry, now or later, and subtracts the cost from *budget. Any thread. */
bool kl__standing_is_outside(
    const struct kl__standing_query *q, const struct kl_val *slots, struct kl_arena *arena, int64_t *budget);
enum kl_rc kl__standing_reconcile(
    struct kl__standing_work *x, struct kl__standing_query *q, const struct kl__standing_row *row);
/* Goes through the turns of a row that have come, if this timer is still its own. */
enum kl_rc kl__standing_ring(
    struct kl__standing_work *x, struct kl__standing_query *q, struct kl_slice pk, int64_t due_us);
/* At the end of a fill: a row with an older stamp leaves, a group is told as it is. name: as in its key. */
enum kl_rc kl__standing_settle(
    struct kl__standing_work *x, struct kl__standing_query *q, enum kl__standing_kind kind, struct kl_slice name);
/* The query misses something of this commit: its record says that it needs a fill. */
enum kl_rc kl__standing_fall_behind(struct kl__standing_work *x, struct kl__standing_query *q);
/* Publishes the next changed group. There must be one. */
enum kl_rc kl__standing_publish_group(struct kl__standing_work *x);
/* Tells of the groups that have changed, unless rc is an error. Returns the first error. */
enum kl_rc kl__standing_work_end(struct kl__standing_work *x, enum kl_rc rc);

/* ---- match.c: on the writer of the rows ---- */
/* The matching of one transaction. It can be continued in a later command, with another work.w and work.err. */
struct kl__standing_matching {
    struct kl__standing_work work;
    struct kl__standing *s;
    const struct kl_change *first, *end;
    uint64_t stamps;                /* queries that were stamped later are skipped */
    struct kl__standing_list found; /* the queries of the current change, by id */
    size_t n_matched;               /* of these */
    struct kl_map passed_over;      /* partitions whose limited queries have fallen behind */
    const struct kl_change *named;  /* changes before it are in `last`; NULL: not begun */
    struct kl_map last;             /* rows, by their keys in the store -> their last change; empty: each has one */
};
/* Finds the last change of each row, as far as work.steps allows. Returns whether that is complete. It is optional:
 * kl__standing_match_change does the rest when it needs it. */
bool kl__standing_match_prepare(struct kl__standing_matching *m);
/* Matches one change with its queries. Returns KL_E_COSTLY if work.steps runs out first; the next call then continues
 * with the same change, unless m->found has been cleared. */
enum kl_rc kl__standing_match_change(struct kl__standing_matching *m, const struct kl_change *c);
/* Publishes the remaining groups unless rc is an error, and frees what m owns. Returns the first error. */
enum kl_rc kl__standing_match_end(struct kl__standing_matching *m, enum kl_rc rc);
static inline struct kl_scope kl__standing_scope_of(const struct kl_change *c) {
    return (struct kl_scope){c->shard, c->table->type == KL_TABLE_USER ? KL_SCOPE_USER : KL_SCOPE_SHARED, c->user};
}

/* ---- backlog.c: on the writer of the rows ---- */
/* The changes of one transaction to one partition that are matched after their commit. */
struct kl__standing_deferred;
/* Returns whether the partition has deferred changes, which later ones must follow. */
bool kl__standing_has_backlog(const struct kl__standing *s, const struct kl_scope *scope, uint32_t table);
/* Appends a deferred transaction, so far empty, to the backlog of the partition of `first`, and puts its marker into
 * the batch. The backlog owns it. cmd: the command that commits it, or NULL. */
struct kl__standing_deferred *kl__standing_defer(
    struct kl__writer *w, const struct kl_change *first, struct kl__cmd *cmd);
/* Appends a copy of a change. */
enum kl_rc kl__standing_defer_change(struct kl__standing_deferred *d, const struct kl_change *c, struct kl_err *err);
/* Takes over a changed group, which is published after the last change. */
void kl__standing_defer_group(struct kl__standing_deferred *d, struct kl__standing_touch group);
/* Posts the next steps of the writer's backlogs. Between two batches. */
void kl__standing_continue_backlogs(struct kl__writer *w);

/* ---- recover.c ---- */
/* Records that no writer will finish the deferred transaction with this marker. Any thread. */
void kl__standing_abandon(struct kl__standing *s, struct kl_slice marker);
/* Schedules fills for the queries of all abandoned transactions. The caller holds the registry's lock. */
void kl__standing_recover(struct kl__standing *s);
/* Reads the markers that an earlier run has left. Before the writers run. */
enum kl_rc kl__standing_markers_load(struct kl_engine *e, struct kl_err *err);
/* Deletes the markers that are no longer needed. Blocks. */
void kl__standing_markers_delete(struct kl__standing *s);

/* ---- commit.c, backlog.c, timers.c: see shard/standing_ops.h ---- */
bool kl__standing_wants(struct kl_engine *e, uint32_t table, struct kl_slice user);
void kl__standing_end_command(struct kl__writer *w, struct kl__cmd *c);
enum kl_rc kl__standing_match(struct kl__writer *w, struct kl_err *err);
void kl__standing_end_commit(struct kl__writer *w, bool committed);
int64_t kl__standing_tick(struct kl__writer *w, int64_t now_ns);
enum kl_rc kl__standing_timers_load(struct kl_engine *e, struct kl_err *err); /* before the writers run */

/* ---- fill.c; these block ---- */
enum kl_rc kl__standing_fill_query(
    struct kl_engine *e, struct kl__standing_query *q, const struct kl_until *until, struct kl_err *err);
/* Brings the record and memory of a query in line, in a commit that nobody waits for. */
void kl__standing_store(struct kl_engine *e, struct kl__standing_query *q);
/* Removes the entries and timers of dropped queries. */
enum kl_rc kl__standing_clean(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err);

#endif
