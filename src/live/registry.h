/* The registry contains the subscription groups (a query and its subscribers on one event loop) of one writer thread,
 * indexed by the constraints of their filters (registry.c). Only that writer thread uses it, except where a comment
 * names another thread. */
#ifndef KL_LIVE_REGISTRY_H
#define KL_LIVE_REGISTRY_H

#include "base/intervals.h"
#include "live/change_queue.h"

struct kl_live__eq_col {
    uint16_t col;
    uint32_t n_groups;
};
struct kl_live__interval_col {
    uint16_t col;
    struct kl_intervals intervals;
};
/* The CPU budget, in steps of about a nanosecond (base/steps.h), for matching the changes of one commit to one
 * partition. */
#define KL_LIVE__COMMIT_STEPS ((int64_t)30 * KL_BRIEF_STEPS)
/* Returns the CPU cost, in steps, of matching the nth change that a commit makes to a partition against n_groups
 * subscription groups. The groups add to the cost only after 1000 changes, which is more than the number of commands in
 * a write batch. Otherwise, a large number of subscribers alone would exhaust the budget and force all of them to read
 * from storage. */
static inline int64_t kl_live__change_steps(const struct kl_change *c, size_t nth, size_t n_groups) {
    size_t bytes = n_groups > 0 ? c->new_row.len + c->old_row.len : 0;
    return (int64_t)(1000 + 2 * bytes + (nth > 1000 ? 200 * n_groups : 0));
}
/* A partition at which at least one live query is registered. */
struct kl_live__partition {
    struct kl_live__map_link link; /* entry in registry->parts */
    uint32_t table_id;
    uint32_t n_listeners; /* number of subscription groups and re-run queries registered here */
    uint32_t n_observers; /* number of those groups that consist of observers */
    int64_t last_seq;     /* _seq of the partition's latest change */
    /* subscription groups whose filters constrain no column; each has an interval that contains every value */
    struct kl_intervals unconstrained;
    struct kl_live__watch *watches; /* list of the registrations of re-run queries that read this partition */
    /* list of the column combinations by which re-run queries have filtered this partition */
    struct kl_live__column_set *column_sets;
    uint32_t n_watches, n_notified; /* n_notified counts the watches that need no further change of the latest commit */
    uint32_t n_queued;              /* number of times that a change of that commit has been queued */
    uint64_t commit_no;             /* number of the latest commit that changed the partition */
    int64_t changed_ns;             /* monotonic time at which commit `commit_no` became visible, or slightly later */
    /* number of the latest commit matched against the partition; the next two fields refer to that commit */
    uint64_t matched_no;
    int64_t steps; /* remaining CPU budget for matching the changes of commit `matched_no`; see match_changes.c */
    size_t n_changes;
    struct kl_live__eq_col *eq;
    struct kl_live__interval_col *range;
    uint16_t n_eq, n_range, user_len;
    char user[];
};
struct kl_live__registry {
    struct kl_live *live;
    struct kl_live__map parts; /* partitions, keyed by table and user */
    /* all subscription groups, keyed by partition, column and value, or else by their whole query */
    struct kl_live__map eq;
    struct kl_live__map in;      /* one entry for each value of an IN list in a query's filter */
    struct kl_live__map buckets; /* index of the key ranges that re-run queries have read; see watch.c */
    /* number of registered subscription groups and re-run query watches; written only by the writer thread */
    _Atomic uint64_t n_listeners;
    struct kl_live__group **matches; /* result of the latest kl_live__registry_find_* call */
    size_t n_matches, cap_matches;
    /* table id -> struct history, which records when each column last changed; see policies.c */
    struct kl_map histories;
    /* state of the leaky bucket that limits writer thread time, for each hash bucket of users; see match_changes.c */
    int64_t paid_until_ns[KL_LIVE__LANES];
    uint64_t summarized[256]; /* cache of the hashes of column values that a large commit has looked up */
    uint32_t change_no;
    uint64_t commit_no;
    int64_t committed_ns;
    int64_t shared_upto; /* the cursor of SHARED tables at the current sync point */
    /* change batches being collected for each event loop, indexed by hub->index; NULL if a loop has no events */
    struct kl_live__change_batch **batches;
    size_t n_batches;
    /* Scratch memory for the current change or call, and a cache of the events encoded for that change. */
    struct kl_arena arena;
    struct kl_buf text;
    struct kl_live__encoded {
        const struct kl_plan *plan;
        int kind;
        struct kl_frame *event;
    } encoded[4];
    size_t n_encoded;
    /* The commit that is being matched; see commit_copy.h. */
    struct kl_live__matched_commit {
        const struct kl_change *changes;
        size_t n;
        size_t copy_bytes;            /* 0 until it is needed */
        struct kl_live__commit *copy; /* a counted reference, or NULL */
    } commit;
};
/* Initializes a registry, which must be zeroed. */
void kl_live__registry_init(struct kl_live__registry *r, struct kl_live *l);
/* Frees the contents of the registry, including the groups that are still registered. */
void kl_live__registry_deinit(struct kl_live__registry *r);
/* Returns the registry of the writer thread that owns `shard`. */
struct kl_live__registry *kl_live__registry_of(struct kl_live *l, uint16_t shard);
/* Returns the partition for a table and an owner, or NULL if no live query is registered there. */
struct kl_live__partition *kl_live__registry_partition(
    struct kl_live__registry *r, uint32_t table, struct kl_slice user);
/* Registers `g` and returns it. If an equal group of the same event loop is already registered, returns that group
 * instead. */
struct kl_live__group *kl_live__registry_add(struct kl_live__registry *r, struct kl_live__group *g);
/* Unregisters a subscription group and the watchers of its policy subqueries, without freeing them. */
void kl_live__registry_remove(struct kl_live__registry *r, struct kl_live__group *g);
/* Registers a re-run query's watch at its partition. The watch covers no rows until kl_live__watch_move is called. */
void kl_live__registry_watch(struct kl_live__registry *r, struct kl_live__watch *w);
/* Removes a re-run query's watch from its partition. The watch must no longer cover any rows. */
void kl_live__registry_unwatch(struct kl_live__registry *r, struct kl_live__watch *w);
/* Makes `sets` the policy subquery results with which the group's changes are matched, and indexes the group and
 * its watchers again, because their column constraints may depend on them. */
void kl_live__registry_set_sets(struct kl_live__registry *r, struct kl_live__group *g, struct kl_sets *sets);
/* Indexes a group under a key that has been added to the set of one of its subqueries, if its range uses that set. */
void kl_live__registry_add_key(
    struct kl_live__registry *r, struct kl_live__group *g, unsigned subquery, const struct kl_val *key);
/* Fills r->matches with the subscription groups and policy subquery watchers whose filters may match the old or new
 * version of a row. Each appears once. */
void kl_live__registry_find_versions(
    struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v);
/* Fills r->matches with all subscription groups and policy subquery watchers of a table. */
void kl_live__registry_find_table(struct kl_live__registry *r, uint32_t table);
/* Fills r->matches with all subscription groups and policy subquery watchers of a partition. */
void kl_live__registry_find_partition(struct kl_live__registry *r, const struct kl_live__partition *p);

/* ---- the read sets of re-run queries (watch.c); on the writer thread ---- */
struct kl_live__reads {
    struct kl_read *at; /* key ranges that a query has read, sorted and merged by kl_reads_finish; owned */
    size_t n;
};
/* A re-run query's registration at one partition. The fields from `reads` onward belong to the writer thread between
 * `call` and `reply`, and to the query at all other times. */
struct kl_live__watch {
    struct kl_shard_call call; /* request to the writer thread to begin, update or end the watch */
    struct kl_task reply;
    struct kl_live__hub *hub; /* the result loop's hub */
    struct kl_live__rerun *rerun;
    uint32_t table_id;
    struct kl_slice user;
    struct kl_live__partition *part;     /* writer thread: the watched partition */
    struct kl_live__watch *next, **link; /* writer thread: links in part->watches */
    uint64_t commit_no;                  /* writer thread: latest commit of which the result loop was notified */
    uint64_t closed_no;                  /* writer thread: latest commit during which `queue` was closed */
    struct kl_live__change_queue queue;
    struct kl_live__reads reads;  /* key ranges that are currently watched */
    struct kl_live__reads wanted; /* key ranges that replace the watched ones at the next call to the writer thread */
    int64_t unwatched_ns; /* time since which `wanted` has included rows that are not watched; 0 if there are none */
    enum kl_live__watch_task { KL_LIVE__STAY, KL_LIVE__BEGIN, KL_LIVE__MOVE, KL_LIVE__END } task;
    bool missed; /* a row in `wanted` that was not watched yet may have changed before the watch was updated */
};
/* Replaces the watched key ranges with w->wanted, and sets w->missed if a commit may have been missed. */
void kl_live__watch_move(struct kl_live__registry *r, struct kl_live__watch *w);
/* Frees the registry's index of the key ranges that re-run queries have read. Called at shutdown. */
void kl_live__watches_deinit(struct kl_live__registry *r);
/* Invalidates the re-run queries whose read sets cover the old or new version of a row, and queues the change for
 * them. If only some columns are decoded, closes their queues instead. Each watch is notified at most once per commit.
 * Returns the number of lookups and matches. */
size_t kl_live__watches_match(struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v);
/* Marks in `wanted` the columns that the watches of a partition compare in this version of its table. */
void kl_live__watches_columns(const struct kl_live__partition *p, uint32_t version, bool *wanted);
/* Invalidates all re-run queries that watch the partition, and closes their queues. */
void kl_live__watches_notify_all(struct kl_live__registry *r, struct kl_live__partition *p);

/* ---- the watches of one re-run query (rerun_watches.c); on the result loop, or in the pool during a run ---- */
struct kl_live__watches {
    struct kl_live__watch *at; /* one watch for each partition that the query may read */
    uint32_t n;
};
/* Creates a watch on the whole of each partition that `q` may read. The watches borrow `q`. Like the next two
 * functions, this only prepares a request, which kl_live__watches_post sends to the writer threads. */
void kl_live__watches_begin(
    struct kl_live__watches *x, struct kl_live__hub *h, struct kl_live__rerun *r, const struct kl_live__query *q);
/* Prepares the watches to cover `reads`, the read set of a run that started at `began_ns`. Calls kl_reads_finish on
 * `reads`. */
void kl_live__watches_update(struct kl_live__watches *x, struct kl_reads *reads, int64_t began_ns);
/* Prepares the removal of all watches. */
void kl_live__watches_end(struct kl_live__watches *x);
/* Sends the prepared watch requests to the writer threads and returns their number. `replied` runs on the result
 * loop once for each, unless the engine has stopped. */
uint32_t kl_live__watches_post(struct kl_live__watches *x, void (*replied)(struct kl_task *reply));
/* Returns true if `q` reads exactly the partitions that `x` watches. */
bool kl_live__watches_same_partitions(
    const struct kl_live__watches *x, struct kl_live *l, const struct kl_live__query *q);
/* Returns an estimate of the memory that the watches use, including their entries at the writer threads. */
size_t kl_live__watches_bytes(const struct kl_live__watches *x);
/* Frees a re-run query's watches and their read sets. */
void kl_live__watches_free(struct kl_live__watches *x);

/* ---- queries with a policy filter (policies.c); on the writer thread ---- */
/* Handles the policy state on the writer thread after a subscription has joined its group. Clears the cached subquery
 * results p->sets if they are stale, and records in `p` when the columns that the policies read last changed. */
void kl_live__policies_sync(struct kl_live__registry *r, struct kl_live__group *g, struct kl_live__sync_point *p);
/* Records which columns a commit changes, and stops sending changes to the subscriptions whose policy subquery results
 * it changes. Must be called before the changes are matched. */
void kl_live__policies_commit(struct kl_live__registry *r, const struct kl_change *changes, size_t n);
/* Returns true if the writer thread records when the columns of this table change. */
bool kl_live__has_history(const struct kl_live__registry *r, uint32_t table);
/* Frees the record of when each column of a dropped table last changed. */
void kl_live__forget_history(struct kl_live__registry *r, uint32_t table);

/* ---- edit_sets.c; on the writer thread ---- */
/* The insertion or deletion of one row in a table that policy subqueries read. */
struct kl_live__set_edit {
    const struct kl_change *changes; /* the whole commit */
    size_t n_changes;
    int64_t first_seq;
    int64_t *steps; /* remaining CPU budget of the commit */
    const struct kl_val *row;
    bool adds;
    struct {
        uint32_t table;
        int16_t col;
        const struct kl_val *key;
        bool has_rows;
    } probed; /* the latest lookup of a key in a subscribed table; initially zero */
};
/* Applies the edit to a watcher's set, to which the row belongs. Returns false if the set must be read again. */
bool kl_live__edit_set(
    struct kl_live__registry *r, const struct kl_live__group *watcher, struct kl_live__set_edit *edit);

#endif
