/* Internal declarations shared by the files that implement standing queries. See standing.h for the design. */
#ifndef KL_MODULES_STANDING_INTERNAL_H
#define KL_MODULES_STANDING_INTERNAL_H

#include "storage/writer/shard_map.h"
#include "modules/standing/standing.h"

#define KL__STANDING_TARGET "standing"
#define KL__STANDING_STEP_NS (2 * 1000000) /* time limit on the writer thread for one command of a timer or backfill */
#define KL__STANDING_LANES 1024
/* CPU budget in steps of about a nanosecond (base/steps.h). It applies to matching one transaction against the queries
 * during its commit, and to matching deferred changes between two batches. */
#define KL__STANDING_STEPS ((int64_t)KL_BRIEF_STEPS)
#define KL__STANDING_ROW_STEPS 125 /* CPU budget charged for decoding a row and finding the queries that it may match */

/* A standing query: its definition and bound plan. It is reference counted, and is replaced by a new object when its
 * record or its table changes. */
struct kl__standing_query {
    _Atomic uint32_t refs;
    struct kl_slice key, record; /* owned copies of the key and value under which the query's definition is stored */
    struct kl__standing_definition definition;
    struct kl_topic *topic; /* target topic, with a reference held; NULL if the topic was dropped */
    struct kl_bound bound;  /* bound query; the plan is NULL if the query is broken, that is, cannot be bound */
    struct kl_buf aliases;  /* for a query of SHARED rows, see struct kl_row_version */
    char *error;            /* reason why the query is broken, or NULL */
    uint64_t stamp; /* generation stamp that the query writes into the stored entries of its result rows and groups */
    /* value of the counter kl__standing.stamps when the query's current generation began; all earlier commits are
     * covered by the query's backfill */
    uint64_t stamped;
    bool is_timed, is_grouped;
    /* another writer thread may have been committing rows of the query when this object was created */
    bool needs_barrier;
    /* every row has a stored entry with the current generation stamp, so GROUP BY aggregates are complete and may be
     * published */
    _Atomic bool is_counted;
    _Atomic bool is_current; /* the topic has received the query's complete result */
    /* the query has missed changes; commits skip it and mark its record as needing a backfill */
    _Atomic bool is_behind;
    _Atomic bool needs_restart;      /* a Raft group needs a new backfill, but commits still match the query */
    _Atomic bool has_failed;         /* evaluating the query has failed for at least one row */
    _Atomic bool is_removed;         /* the query was dropped, or this object was replaced */
    _Atomic bool has_logged_failure; /* a failed backfill has already been logged */
    _Atomic unsigned n_backfills;
    /* the query's node in the index of filters (index.c), or NULL; protected by the registry's lock */
    struct kl__standing_index_node *index_node;
};
/* Adds a reference to the query and returns it. */
static inline struct kl__standing_query *kl__standing_ref(struct kl__standing_query *q) {
    q->refs++;
    return q;
}
/* A growable list of queries that holds a reference to each. */
struct kl__standing_list {
    struct kl__standing_query **at;
    size_t n, cap;
};
/* Appends a query to the list and adds a reference to it. */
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
    /* The following fields are protected by `lock`. */
    struct kl_map by_id; /* maps a query ID to its query */
    /* maps a user (empty for queries over all rows) to a struct kl_map from definition key to query, which holds the
     * references */
    struct kl_map owners;
    struct kl_map topics; /* maps a topic ID to its struct kl_topic for every topic in the catalog; holds references */
    struct kl_map tables; /* maps the "ns.name" of each table that queries read to its struct source (registry.c) */
    struct kl__standing_index index;
    struct kl_plan_cache *plans;
    /* maps the fingerprint of each query text that names a missing column to its owned error message; cleared together
     * with `plans` */
    struct kl_map failures;
    uint64_t version; /* version of the catalog that the queries are bound to */
    /* set of users (empty for the shared scope) whose data may still contain result entries of dropped queries */
    struct kl_map needs_cleanup;
    bool all_need_cleanup;
    /* store keys that mark transactions whose deferred matching no writer will finish (recover.c) */
    struct kl_map abandoned;
    struct kl_map types; /* maps the name of an enum or domain to a digest of its definitions */
    /* The following fields may be accessed without the lock. */
    /* n_broken counts the queries that cannot be bound, but only those over all rows, not those of individual users */
    _Atomic size_t n_queries, n_broken;
    _Atomic bool has_work;           /* the background task has work to do */
    _Atomic bool maintenance_active; /* the background task is queued or running */
    _Atomic uint64_t stamps;         /* number of new generation stamps assigned to queries so far */
    struct kl_task maintenance;
    /* leaky buckets that limit each user's matching time, indexed by a hash of the user (match.c) */
    _Atomic int64_t paid_until_ns[KL__STANDING_LANES];
    struct kl__standing_alarms *alarms; /* timer wakeups, one heap per shard, each owned by the shard's writer thread */
    _Atomic size_t n_alarms;
    struct kl__standing_writer *writers; /* one per writer thread */
};
/* State owned by one writer thread. Writer 0 also accesses it while the owning writer is paused. */
struct kl__standing_writer {
    struct kl__standing_end {
        size_t at;           /* index in the writer's list of changes at which a transaction ends */
        struct kl__cmd *cmd; /* command whose changes end at that index */
    } * ends;                /* transaction boundaries of the batch that is being built */
    size_t n_ends, cap_ends;
    /* transactions of the commit in progress whose matching is deferred, newest first */
    struct kl__standing_deferred *uncommitted;
    /* maps a partition key to its queue of changes that await matching (struct kl__standing_backlog); owned */
    struct kl_map backlogs;
    struct kl__standing_backlog *first, *last; /* queue of the partition backlogs that are waiting to be matched */
    unsigned n_posted;                         /* number of backlogs for which a matching command has been posted */
    int64_t steps;                             /* CPU budget that remains for those posted matching commands */
};

/* ---- groups.c ---- */
#define KL__GENERATION_BYTES 24
/* Returns true if the query's stamp must be the same in all Raft groups. */
static inline bool kl__standing_is_global(const struct kl_engine *e, const struct kl__standing_query *q) {
    return q->definition.user.len == 0 && kl__is_sharded(e);
}
/* Returns the stamp for the backfill of such a query. */
uint64_t kl__standing_shared_stamp(const struct kl__standing_query *q);
/* Encodes a query's id and stamp for another group. */
struct kl_slice kl__standing_generation_encode(int64_t id, uint64_t stamp, char out[KL__GENERATION_BYTES]);
/* Returns a reference to the query with the encoded id and stamp, or NULL. */
struct kl__standing_query *kl__standing_by_generation(struct kl_engine *e, struct kl_slice generation);
/* Requests a new stamp and a backfill from group 0. Blocks. */
void kl__standing_request_restart(struct kl_engine *e, const struct kl__standing_query *q);

/* ---- record.c ---- */
enum kl__standing_kind { /* these values are stored on disk as key bytes */
    KL__STANDING_MARKER = 'b',
    KL__STANDING_DEFINITION = 'q',
    KL__STANDING_STATE = 's',
    KL__STANDING_TIMER = 't',
    /* The following values are subtypes of KL__STANDING_STATE records. */
    KL__STANDING_CLOCK = 'c',
    KL__STANDING_GROUP = 'g',
    KL__STANDING_ROW = 'r',
};
/* Sets `k` to the prefix of all keys of the given kind in the scope (a user's or the shared data). */
void kl__standing_prefix(struct kl__standing_key *k, const struct kl_scope *scope, enum kl__standing_kind kind);
/* Appends bytes to a key. They must fit. */
void kl__standing_append(struct kl__standing_key *k, struct kl_slice bytes);
/* Builds the key of one of a query's state records in the scope. `name` is an encoded primary key or the encoded keys
 * of a group. If `kind` is 0, builds the prefix of all of the query's state records instead. */
void kl__standing_state_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t id, int kind, struct kl_slice name);
/* Builds the key of the timer that is due at `due_us` for query `id` and the row with the encoded primary key `pk`. */
void kl__standing_timer_key(
    struct kl__standing_key *k, const struct kl_scope *scope, int64_t due_us, int64_t id, struct kl_slice pk);
/* Builds the key of the marker, the stored record which shows that a transaction's matching is deferred. `seq` is the
 * _seq of the transaction's first deferred change. */
void kl__standing_marker_key(struct kl__standing_key *k, const struct kl_scope *scope, uint32_t table, int64_t seq);
/* An entry: the stored state of one row or GROUP BY group of a query's result. An empty slice means that the field has
 * no value. */
struct kl__standing_entry {
    uint64_t stamp;
    int64_t due_us;      /* time at which the row's timer is due, or 0 if it has none */
    uint64_t rows;       /* for a group, its number of rows; for a row, 1 while it is counted in a group */
    struct kl_slice key; /* message key under which the row or group is published */
    /* Columns that were last published to the topic, as a JSON object without its closing brace. */
    struct kl_slice published;
    /* Current columns of a group, in the same format as `published`; they may not have been published yet. */
    struct kl_slice current;
    /* encoded column values of a row that is counted in a group or has a timer, or encoded aggregates of a group */
    struct kl_slice values;
};
/* Appends the encoded entry to `out`. */
void kl__standing_entry_encode(const struct kl__standing_entry *x, struct kl_buf *out);
/* Decodes an entry, whose slices point into `record`. Returns false, leaving *ret unchanged, if the record is
 * corrupt. */
bool kl__standing_entry_decode(struct kl_slice record, struct kl__standing_entry *ret);
/* Appends the encoded values of the columns (slots) that the plan reads from a row. */
void kl__standing_slots_encode(const struct kl_plan *p, const struct kl_val *slots, struct kl_buf *out);
/* Decodes the output of kl__standing_slots_encode into an array of column values in the arena. The values point into
 * `bytes`. Returns NULL if the bytes are corrupt or the arena is full. */
struct kl_val *kl__standing_slots_decode(const struct kl_plan *p, struct kl_slice bytes, struct kl_arena *arena);
/* Appends the encoded state of a group's `n` aggregates to `out`. */
void kl__standing_sums_encode(const struct kl_standing_sum *sums, size_t n, struct kl_buf *out);
/* Decodes the state of a group's `n` aggregates. Returns false if the bytes are corrupt. */
bool kl__standing_sums_decode(struct kl_slice bytes, struct kl_standing_sum *ret, size_t n);
/* Reads the query's definition through the writer's batch. *ret points into w->value. Returns KL_E_NOT_FOUND if the
 * query was dropped, even if another query now has its name. */
enum kl_rc kl__standing_definition_get(
    struct kl__writer *w, const struct kl__standing_query *q, struct kl__standing_definition *ret, struct kl_err *err);

/* ---- index.c: the caller holds the registry's lock ---- */
/* Adds a bound query to the index that finds queries by a row's values. `scratch` is used to evaluate the constants of
 * its filter. */
void kl__standing_index_add(struct kl__standing_index *x, struct kl__standing_query *q, struct kl_arena *scratch);
/* Removes a query from the index. Does nothing if the query is not in it. */
void kl__standing_index_remove(struct kl__standing_index *x, struct kl__standing_query *q);
/* Returns the set of a user's queries over a table, either those with or those without a limit on writer time
 * (is_limited), or NULL if there are none. An empty `user` selects the queries over all rows. */
struct kl__standing_partition *kl__standing_index_partition(
    const struct kl__standing_index *x, uint32_t table, struct kl_slice user, bool limited);
/* Appends to `out` the queries of `p` whose filters the row may satisfy. */
enum kl_rc kl__standing_index_find(const struct kl__standing_index *x, const struct kl__standing_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl__standing_list *out);
/* Appends all queries of `p` to `out`. */
void kl__standing_index_list(const struct kl__standing_partition *p, struct kl__standing_list *out);
/* Returns the table definition that the queries of `p` are bound to. */
struct kl_table *kl__standing_index_table(const struct kl__standing_partition *p);

/* ---- registry.c ---- */
/* Releases a reference and frees the query if it was the last one. Accepts NULL. */
void kl__standing_unref(struct kl__standing_query *q);
/* Releases all queries in the list and empties it. The caller still has to free l->at. */
void kl__standing_list_clear(struct kl__standing_list *l);
/* Returns a new reference to the query with this ID, or NULL if there is none. Takes the registry's lock. */
struct kl__standing_query *kl__standing_by_id(struct kl__standing *s, int64_t id);
/* Returns a new reference to the query with this definition key, or NULL if there is none. Takes the registry's
 * lock. */
struct kl__standing_query *kl__standing_by_key(struct kl__standing *s, struct kl_slice key);
/* Returns a new reference to `q` or, if `q` was replaced, to its replacement, provided that the replacement has the
 * same generation stamp and could be bound. Returns NULL otherwise. */
struct kl__standing_query *kl__standing_successor(struct kl__standing *s, struct kl__standing_query *q);
/* Rebinds the queries affected by a catalog change, using the unpublished catalog `draft` or, if it is NULL, the newest
 * catalog. Returns true if any query was rebound. */
bool kl__standing_refresh(struct kl__standing *s, struct kl_cat *draft);
/* Loads and binds all definitions from the store. Must be called before other threads use the registry. */
enum kl_rc kl__standing_load(struct kl_engine *e, struct kl_err *err);
/* Returns true if a query of the topic reads table `t`. May be called from any thread. */
bool kl__standing_feeds(struct kl_engine *e, const struct kl_table *t, uint32_t topic);
/* Releases all queries, topics, tables and cached plans that the registry holds. */
void kl__standing_registry_deinit(struct kl__standing *s);

/* ---- alarms.c: when to next check the timers of each scope; runs on the writer of the scope's shard ---- */
struct kl__standing_alarm {
    int64_t wakeup_us;
    struct kl_slice from; /* lower bound of the scope's timer keys, without their common prefix; owned */
    size_t heap_index;    /* index in the heap */
    uint8_t user_len;
    char user[];
};
struct kl__standing_alarms {
    struct kl_map by_user;
    struct kl__standing_alarm **heap; /* min-heap ordered by wakeup_us */
    size_t n, cap;
    bool is_firing; /* a command that fires timers is in progress */
};
/* Creates or updates the alarm of a scope (a user's or the shared data), which determines when its timers are checked
 * next. `wakeup_us` is the time of the check, and `from` is the timer key at which the check starts. An existing alarm
 * keeps the lower of its old and new value for each. */
void kl__standing_alarm_set(
    struct kl__standing *s, const struct kl_scope *scope, struct kl_slice from, int64_t wakeup_us);
/* Ensures that the scope's alarm fires no later than a new timer that is due at `due_us`. */
void kl__standing_alarm_add_timer(struct kl__standing *s, const struct kl_scope *scope, int64_t due_us);
/* Removes and returns the shard's earliest alarm if it is due by `now_us`, or returns NULL. The caller must free the
 * alarm. */
struct kl__standing_alarm *kl__standing_alarm_take(struct kl__standing *s, uint16_t shard, int64_t now_us);
/* Frees an alarm that is no longer in a heap. */
void kl__standing_alarm_free(struct kl__standing_alarm *a);

/* ---- reconcile.c: runs on the scope's writer thread and writes to its batch and publisher ---- */
/* State for updating the queries' results and publishing the differences during one commit or command. Set `w` and
 * `err`, and zero the other fields. */
struct kl__standing_work {
    struct kl__writer *writer;
    struct kl_err *err;
    struct kl_scope scope; /* scope of the rows that are being processed */
    struct kl_buf text;
    struct kl_map touched; /* set of the keys in `groups` */
    struct kl__standing_touch {
        struct kl__standing_query *query; /* query to which the group belongs; holds a reference */
        struct kl_slice key;              /* key of the group's entry; owned */
    } * groups;                           /* GROUP BY groups that have changed and are waiting to be published */
    size_t n_groups, cap_groups;
    size_t n_published; /* number of groups at the start of `groups` that have been published and released */
    int64_t steps; /* remaining CPU budget; each operation subtracts its cost, and the caller decides when to stop */
};
/* A row's identity and the values that a query reads from it. */
struct kl__standing_row {
    struct kl_slice pk;             /* encoded primary key */
    struct kl_slice key;            /* message key under which the row is published */
    const struct kl_val *slots;     /* values of the columns that the query reads, or NULL if the row is deleted */
    const struct kl_change *change; /* the commit's last change of the row; NULL in a backfill */
};
/* Computes ret->pk and ret->key from the values of the primary key, allocating them in the arena. */
enum kl_rc kl__standing_make_row_keys(const struct kl_table *t, const struct kl_val *pk, struct kl_arena *arena,
    struct kl__standing_row *ret, struct kl_err *err);
/* Returns true if the row does not match the query now and cannot start to match as time passes, so that no state must
 * be stored for it. Subtracts the CPU cost from *budget. May be called from any thread. */
bool kl__standing_is_outside(
    const struct kl__standing_query *q, const struct kl_val *slots, struct kl_arena *arena, int64_t *budget);
/* Evaluates the query for a row, publishes any difference from the row's stored entry, and updates the entry and its
 * timer. Changed GROUP BY groups are published later, at the latest by kl__standing_work_end. */
enum kl_rc kl__standing_reconcile(
    struct kl__standing_work *x, struct kl__standing_query *q, const struct kl__standing_row *row);
/* Fires a row's timer: applies all changes of the query's time condition for the row that are due. Does nothing if the
 * row's stored entry no longer has this timer. */
enum kl_rc kl__standing_fire_timer(
    struct kl__standing_work *x, struct kl__standing_query *q, struct kl_slice pk, int64_t due_us);
/* Finalizes one stored entry at the end of a backfill: a row with an older generation stamp is removed from the result,
 * and a GROUP BY group is published in its current state. `name` is the last part of the entry's key. */
enum kl_rc kl__standing_finalize_entry(
    struct kl__standing_work *x, struct kl__standing_query *q, enum kl__standing_kind kind, struct kl_slice name);
/* Records that the query misses changes of this commit, by clearing the generation stamp in its stored definition so
 * that it gets a backfill. Does nothing unless the query's writer time is limited (is_limited). */
enum kl_rc kl__standing_fall_behind(struct kl__standing_work *x, struct kl__standing_query *q);
/* Publishes the next changed GROUP BY group in x->groups. The caller must ensure that an unpublished group remains. */
enum kl_rc kl__standing_publish_group(struct kl__standing_work *x);
/* Publishes the changed GROUP BY groups that are still unpublished, unless `rc` is an error, and frees the memory that
 * `x` owns. Returns the first error. */
enum kl_rc kl__standing_work_end(struct kl__standing_work *x, enum kl_rc rc);

/* ---- match.c: runs on the writer thread of the changed rows ---- */
/* State of matching one transaction's changes against the queries. The matching can be continued in a later command,
 * with different work.writer and work.err. */
struct kl__standing_matching {
    struct kl__standing_work work;
    struct kl__standing *standing;
    const struct kl_change *first, *end;
    /* queries that received their generation stamp after this value of the counter kl__standing.stamps are skipped */
    uint64_t stamps;
    struct kl__standing_list found; /* queries found for the current change, sorted by ID */
    size_t n_matched;               /* number of queries in `found` that have been processed */
    /* partitions whose time-limited queries are skipped, because their user's share of writer time is used up */
    struct kl_map skipped;
    /* first change that has not been entered in the map `last` yet; NULL until kl__standing_match_prepare has
     * started */
    const struct kl_change *next_to_prepare;
    /* maps each row's key in the store to its last change; empty if no row changes more than once */
    struct kl_map last;
};
/* Finds the last change of each row, as far as the CPU budget work.steps allows, and returns true once that is
 * complete. Calling it is optional, because kl__standing_match_change does any remaining work when needed. */
bool kl__standing_match_prepare(struct kl__standing_matching *m);
/* Matches one row change against the queries that it may affect. Returns KL_E_COSTLY if the CPU budget work.steps runs
 * out first; the next call then continues with the same change, unless m->found has been cleared. */
enum kl_rc kl__standing_match_change(struct kl__standing_matching *m, const struct kl_change *c);
/* Publishes the changed GROUP BY groups that are still unpublished, unless rc is an error, and frees what m owns.
 * Returns the first error. */
enum kl_rc kl__standing_match_end(struct kl__standing_matching *m, enum kl_rc rc);
/* Returns the scope of the changed row. The result points to the change's user. */
static inline struct kl_scope kl__standing_scope_of(const struct kl_change *c) {
    return (struct kl_scope){c->shard, c->table->type == KL_TABLE_USER ? KL_SCOPE_USER : KL_SCOPE_SHARED, c->user};
}

/* ---- backlog.c: runs on the writer thread of the changed rows ---- */
/* A deferred transaction: the changes of one transaction to one partition that are matched against the queries after
 * their commit. */
struct kl__standing_deferred;
/* Returns true if the partition has committed changes that are not yet matched against the queries. Later changes must
 * then be deferred too, to preserve their order. */
bool kl__standing_has_backlog(const struct kl__standing *s, const struct kl_scope *scope, uint32_t table);
/* Starts deferring the matching of a transaction's changes to the partition of `first`. Appends an empty deferred
 * transaction to the partition's queue (backlog), which owns it, writes a recovery marker to the batch, and returns the
 * transaction. `cmd` is the command that commits the transaction, or NULL. */
struct kl__standing_deferred *kl__standing_defer(
    struct kl__writer *w, const struct kl_change *first, struct kl__cmd *cmd);
/* Appends a copy of a change to a deferred transaction. Returns KL_E_TOO_LARGE if memory runs out. */
enum kl_rc kl__standing_defer_change(struct kl__standing_deferred *d, const struct kl_change *c, struct kl_err *err);
/* Takes ownership of a changed GROUP BY group, which is published after the transaction's last change has been
 * matched. */
void kl__standing_defer_group(struct kl__standing_deferred *d, struct kl__standing_touch group);
/* Posts a command that continues matching deferred changes for each of the writer's partitions that has some. Called
 * between two batches. */
void kl__standing_continue_backlogs(struct kl__writer *w);

/* ---- aliases.c ---- */
/* Appends the primary key columns of `columns`. Both have the format of kl__standing_entry.published. */
void kl__standing_keep_key(
    const struct kl_table *t, struct kl_slice aliases, struct kl_slice columns, struct kl_buf *out);
/* Sets q->aliases of a bound query. */
void kl__standing_list_aliases(struct kl__standing_query *q);

/* ---- recover.c ---- */
/* Records that no writer will finish the deferred matching of the transaction with this marker key. Any thread. */
void kl__standing_abandon(struct kl__standing *s, struct kl_slice marker);
/* Schedules backfills for the queries of all transactions whose deferred matching was abandoned. The caller holds the
 * registry's lock. */
void kl__standing_recover(struct kl__standing *s);
/* Loads the markers of unfinished deferred matching that an earlier run of the server has left. Must be called before
 * the writer threads start. */
enum kl_rc kl__standing_markers_load(struct kl_engine *e, struct kl_err *err);
/* Deletes the stored markers of abandoned deferred matching, once no affected query is flagged as having missed changes
 * (is_behind). Blocks. */
void kl__standing_markers_delete(struct kl__standing *s);

/* ---- commit.c, backlog.c, timers.c: see writer/standing_ops.h ---- */
/* Returns true if any query reads the user's partition of the table. */
bool kl__standing_wants(struct kl_engine *e, uint32_t table, struct kl_slice user);
/* Records that the transaction of command `c` ends at the writer's current last change. */
void kl__standing_end_command(struct kl__writer *w, struct kl__cmd *c);
/* Matches or defers the writer's changes before a commit, adding the resulting entries and messages to that commit. */
enum kl_rc kl__standing_match(struct kl__writer *w, struct kl_err *err);
/* Queues the transactions whose matching the commit deferred, and delays the completion of their commands if necessary.
 * Discards them instead if the commit failed. */
void kl__standing_end_commit(struct kl__writer *w, bool committed);
/* Posts commands for deferred matching and due timers between two batches. Returns the monotonic time in nanoseconds at
 * which to call it again, or INT64_MAX. */
int64_t kl__standing_tick(struct kl__writer *w, int64_t now_ns);
/* Schedules a timer check for each scope (a user's or the shared data) that has stored timers. Must be called before
 * the writer threads start. */
enum kl_rc kl__standing_timers_load(struct kl_engine *e, struct kl_err *err);

/* ---- backfill.c ---- */
/* Publishes the query's complete result (a backfill) and, on success, sets is_current and updates its stored
 * definition. Blocks. After an error, the background task retries. */
enum kl_rc kl__standing_backfill_query(
    struct kl_engine *e, struct kl__standing_query *q, const struct kl_deadline *until, struct kl_err *err);
/* Posts a command that updates the query's record to match its in-memory state, and then reloads the query. Does not
 * wait for the commit. */
void kl__standing_store(struct kl_engine *e, struct kl__standing_query *q);
/* Removes the stored result entries and timers of dropped queries from the scope. Blocks. */
enum kl_rc kl__standing_clean(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err);

/* ---- scopes with standing queries (record.c) ---- */
/* Calls `visit` for each scope that may have records of standing queries at `snap`, which may be NULL. These records
 * are result entries if `has_entries` is true, and otherwise definitions, timers or markers. */
enum kl_rc kl__standing_each_scope(struct kl_engine *e, struct kl_snapshot *snap, bool has_entries,
    enum kl_rc (*visit)(void *ctx, const struct kl_scope *scope, struct kl_err *err), void *ctx, struct kl_err *err);

#endif
