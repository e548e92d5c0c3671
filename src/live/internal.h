/* Shared inside live/: who owns what, and how threads talk.
 *
 *   loop of a connection             writer of a shard                query pool
 *   --------------------             -----------------                ----------
 *   hub                              registry
 *     client: output queue             partition
 *       subscription  --sync point-->    group                        load: rows for a subscription
 *     group: its subscriptions  <------- change batch
 *     re-run query: last result                                       run of a re-run query
 *
 * - A *subscription* belongs to its connection's loop, which alone reads and changes it.
 * - A *group* is one query and its subscriptions on one loop. The writer matches changes against groups and knows no
 *   subscription: a change costs it the same whether one subscription listens or ten thousand.
 * - A *change batch* holds all that one commit means to one loop. Batches arrive in the order of commits.
 * - A *sync point* is a place between two commits. A subscription joins its group there and gets a snapshot of the
 *   store. The answer comes through the same mailbox as change batches, so every batch before it is in the snapshot and
 *   no batch after it is.
 * - A *load* reads rows at that snapshot in the query pool, for a subscription that begins, resumes or catches up.
 * - A *re-run query* cannot be maintained change by change (aggregates, joins, LIMIT). It runs again after a commit to
 *   rows that its last run has read, which a *watch* at each partition tells it of.
 * - A query is *guarded* when policies decide which rows it has. Their subqueries are answered from *sets*, which the
 *   subscription holds in memory; it has a group of its own then (sets.c, guarded.c).
 *
 * Loads are declared in load.h, what a writer keeps in registry.h.
 *
 * Files call only those in lines below their own. What travels up is a posted task or a callback of the caller:
 *
 *     live
 *     client, subscribe, deliver
 *     act_as, system_live, sync
 *     catch_up
 *     rerun, flush_events, sets                match_changes, table_changed
 *     rerun_watches, rerun_turns
 *     sync_point
 *     subscription                             guarded, watch
 *     load, load_rows, load_sets, reader       change_batch, registry, versions
 *     group, query, output, hub, result        intervals, hash_map, encode, frame */
#ifndef KL_LIVE_INTERNAL_H
#define KL_LIVE_INTERNAL_H

#include "live/live.h"
#include "sql/exec/reads.h"

#include <stdlib.h>

#define KL_LIVE__SUB_ID_MAX 256
#define KL_LIVE__LANES 256                       /* users are told apart by a hash below it: kl_live__sub.lane */
#define KL_LIVE__QUERY_MAX 65536                 /* bytes of one subscription's SQL: the loop parses it */
#define KL_LIVE__BATCH_BYTES ((size_t)512 << 10) /* a snapshot batch ends here even with fewer rows than asked for */

struct kl_live__change_batch;
struct kl_live__hub;
struct kl_live__load;
struct kl_live__partition;
struct kl_live__registry;
struct kl_live__rerun;
struct kl_live__sub;
struct kl_live__sync;
struct kl_live__watch;

/* ---- hash map (hash_map.c) ----
 * Entries embed their link, so an entry needs no allocation and no copy of its key. The owner computes hashes, compares
 * entries itself, and may use `tag` as it likes. One thread. */
struct kl_live__map_link {
    struct kl_live__map_link *next; /* in its chain */
    uint32_t hash;
    uint32_t tag;
};
struct kl_live__map {
    struct kl_live__map_link **heads; /* cap chains; cap is 0 or a power of two */
    uint32_t cap, n;
};
/* The first entry of the chain for this hash, or NULL. Follow ->next and compare: a chain holds other hashes too. */
static inline struct kl_live__map_link *kl_live__map_first(const struct kl_live__map *m, uint32_t hash) {
    return m->cap > 0 ? m->heads[hash & (m->cap - 1)] : NULL;
}
void kl_live__map_add(struct kl_live__map *m, struct kl_live__map_link *link);    /* link->hash is set */
void kl_live__map_remove(struct kl_live__map *m, struct kl_live__map_link *link); /* it is in the map */
/* Iterates: the entry after `at`; NULL begins and ends. The map must not change meanwhile. */
struct kl_live__map_link *kl_live__map_next(const struct kl_live__map *m, const struct kl_live__map_link *at);
void kl_live__map_deinit(struct kl_live__map *m); /* entries are not touched */

/* ---- queries (query.c): a bound SELECT, constant once made; any thread ---- */
struct kl_live__query {
    struct kl_plan *plan; /* counted; queries that differ only in literals share it */
    uint16_t n_vals, user_len, claims_len;
    uint8_t ns_len; /* 0: unqualified names are those of `default` */
    uint8_t role : 6;
    bool by_agent : 1;
    bool acts_for_all : 1;
    struct kl_val vals[]; /* then the texts that they borrow, the user, the claims and the namespace */
};
/* A query that runs again as a whole; else changes are matched against it one by one. */
static inline bool kl_live__query_is_rerun(const struct kl_live__query *q) { return q->plan->live == NULL; }
/* Binds on the loop. options: receives what OPTIONS (..) in the text say; may be NULL. */
enum kl_rc kl_live__query_bind(struct kl_live__hub *h, const struct kl_session *session, struct kl_slice sql,
    const struct kl_params *params, struct kl_live__query **ret, struct kl_live_subscribe *options, struct kl_err *err);
/* Binds the text of q to the newest catalog. */
enum kl_rc kl_live__query_bind_again(struct kl_live__hub *h, const struct kl_live__query *q,
    const struct kl_session *session, struct kl_live__query **ret, struct kl_err *err);
void kl_live__query_free(struct kl_live__query *q); /* accepts NULL */
/* Returns an estimate of the memory that a subscription holds for the query, or 0 for a small query, which the limit on
 * the number of subscriptions covers. */
size_t kl_live__query_bytes(const struct kl_live__query *q);
struct kl_session kl_live__session_of(
    struct kl_slice user, enum kl_role role, bool acts_for_all, bool by_agent, struct kl_slice claims);
bool kl_live__query_uses_session(const struct kl_live__query *q);         /* only then it has the claims */
struct kl_session kl_live__query_session(const struct kl_live__query *q); /* borrows from q */
struct kl_slice kl_live__query_user(const struct kl_live__query *q);  /* who asks; empty when the result does not depend
                                                                         on it */
struct kl_slice kl_live__query_owner(const struct kl_live__query *q); /* of the partition; empty: SHARED */
uint16_t kl_live__query_shard(const struct kl_live *l, const struct kl_live__query *q);
bool kl_live__query_equal(const struct kl_live__query *a, const struct kl_live__query *b);
uint32_t kl_live__query_hash(const struct kl_live__query *q);
void kl_live__query_text(const struct kl_live__query *q, struct kl_buf *out); /* SQL with its values in place */

/* What the filter requires of one column: a value of `in`, or an order (kl_value_order) from lo to hi. */
struct kl_live__predicate_range {
    int col; /* -1: the filter requires nothing that an index could use */
    size_t n_in;
    const struct kl_val *in;
    uint64_t lo, hi;
};
/* Of the filter and the guard, with these sets; or (subquery not NULL) of what that one's set holds. */
void kl_live__query_range(const struct kl_live__query *q, const struct kl_subquery *subquery, struct kl_sets *sets,
    struct kl_arena *arena, struct kl_live__predicate_range *ret);
void kl_live__query_scan_range(const struct kl_live__query *q, struct kl_arena *arena, struct kl_range_values *ret);

/* One version of a row: a value for each column of the query's table. */
struct kl_live__row {
    const struct kl_val *vals;
    int64_t seq, prev_seq;
    bool deleted;
};
/* Whether the row matches the filter. */
enum kl_rc kl_live__query_test(const struct kl_live__query *q, const struct kl_live__row *row, struct kl_arena *arena,
    bool *ret, struct kl_err *err);
/* Whether it passes the guard, which comes before the filter. vals: by column. until NULL: on the writer, and
 * KL_E_COSTLY when that takes long. */
enum kl_rc kl_live__guard_test(const struct kl_live__query *q, struct kl_sets *sets, const struct kl_val *vals,
    const struct kl_until *until, struct kl_arena *arena, bool *ret, struct kl_err *err);
/* Whether a row of the subquery's table belongs into its set. KL_E_AGAIN: that depends on sets that are not there. */
enum kl_rc kl_live__subquery_test(const struct kl_live__query *q, const struct kl_subquery *subquery,
    struct kl_sets *sets, const struct kl_live__row *row, struct kl_arena *arena, bool *ret);
/* What an evaluation borrows. The writer tests every change, so it has a small budget of steps. sets: borrowed. */
struct kl_live__evaluation {
    struct kl_eval ev;
    struct kl_session session;
    struct kl_steps steps;
    struct kl_subqueries subqueries;
};
void kl_live__evaluation_init(
    struct kl_live__evaluation *x, const struct kl_live__query *q, struct kl_sets *sets, struct kl_arena *arena);
/* ALTER TABLE changes values of rows and leaves their _seq as it is. A table with a new name may be another table. */
bool kl_live__altered_since(const struct kl_table *t, int64_t seq);

/* ---- both versions of a changed row (versions.c) ---- */
struct kl_live__versions {
    const struct kl_change *change;
    const struct kl_table *table; /* the values are for its columns; NULL: not decoded yet */
    uint32_t version;
    bool broken;                      /* could not be decoded */
    struct kl_live__row new_row, old; /* vals NULL: there is none */
};
void kl_live__decode_versions(struct kl_arena *arena, struct kl_live__versions *v, const struct kl_table *t);

/* ---- messages as JSON (encode.c) ---- */
struct kl_live__ack {
    const struct kl_sink_col *cols;
    size_t n_cols;
    const struct kl_plan *plan; /* for its order */
    bool loading, resync;
    int64_t last_seq; /* 0: null */
};
void kl_live__encode_ack(struct kl_buf *out, struct kl_slice id, const struct kl_live__ack *ack);
void kl_live__encode_error(struct kl_buf *out, struct kl_slice id, const char *code, struct kl_slice message);
void kl_live__encode_row(struct kl_buf *out, const struct kl_plan *p, const struct kl_live__row *row);
struct kl_live__batch {
    uint32_t num;
    bool has_more;
    int64_t last_seq; /* 0: null */
};
void kl_live__encode_batch(
    struct kl_buf *out, struct kl_slice id, struct kl_slice rows, const struct kl_live__batch *b);
/* An event is what a change message says to every subscription of a group; kl_live__encode_change addresses it to
 * one. */
void kl_live__encode_insert(struct kl_buf *out, const struct kl_plan *p, const struct kl_live__row *row);
/* old->vals NULL: the old values are not known, only the _seq of that version. */
void kl_live__encode_update(
    struct kl_buf *out, const struct kl_plan *p, const struct kl_live__row *row, const struct kl_live__row *old);
/* gone: the values of the deleted row, with _seq and _prev_seq of the deletion. key_only: of the values only the key is
 * what the client has. */
void kl_live__encode_delete(
    struct kl_buf *out, const struct kl_plan *p, const struct kl_live__row *gone, bool key_only);
void kl_live__encode_flush(struct kl_buf *out, const struct kl_flushed *f);
void kl_live__encode_change(struct kl_buf *out, struct kl_slice id, struct kl_slice event, bool has_more);
const char *kl_live__error_code(enum kl_rc rc);

/* ---- frames (frame.c) ---- */
struct kl_frame *kl_live__frame_new(struct kl_slice json); /* NULL: no memory */
/* A frame of what b holds; NULL when b has failed, too. */
static inline struct kl_frame *kl_live__frame_of(const struct kl_buf *b) {
    return b->failed ? NULL : kl_live__frame_new(kl_buf_view(b));
}
/* A list of frames, each with one reference. */
struct kl_live__frames {
    struct kl_live__queued_frame {
        struct kl_frame *frame;
        bool answer; /* see kl_live__output_append */
    } * at;
    size_t n, cap, bytes;
};
static inline void kl_live__frames_add(struct kl_live__frames *list, struct kl_frame *f, bool answer) {
    KL_GROW(list->at, list->cap, list->n + 1);
    list->at[list->n++] = (struct kl_live__queued_frame){f, answer};
    list->bytes += kl_frame_json(f).len;
}
static inline void kl_live__frames_clear(struct kl_live__frames *list) {
    for (size_t i = 0; i < list->n; i++) {
        kl_frame_unref(list->at[i].frame);
    }
    list->n = list->bytes = 0;
}
static inline void kl_live__frames_deinit(struct kl_live__frames *list) {
    kl_live__frames_clear(list);
    free(list->at);
}

/* ---- a connection and its output queue (output.c, client.c); all on its loop ---- */
struct kl_live__queued {
    struct kl_live__queued *next;
    struct kl_frame *frame;
};
struct kl_live_client {
    struct kl_live__hub *hub;
    struct kl_live_client *prev, *next; /* by id; changed under hub->lock */
    struct kl_live_client_ops ops;
    uint64_t id;
    struct kl_live__map subs; /* by id; changed under hub->lock */
    struct kl_live__queued *head, *tail;
    struct kl_live__sync *syncs; /* not answered yet, oldest first; owned */
    _Atomic uint64_t bytes;      /* queued, and taken but not sent; written by the loop */
    uint32_t answers;            /* of these, answers to requests */
    _Atomic uint32_t active_cs;  /* when the client last read or asked */
    char *claims;                /* of its login; owned; NULL: none */
    uint8_t session[16];         /* of its login; changed under hub->lock; zeros: none */
    uint16_t user_len;
    uint8_t role;
    bool acts_for_all, by_agent;
    bool to_wake; /* stands in hub->to_wake */
    bool stalled; /* a subscription or a load waits for room */
    bool overrun; /* a message is missing: the connection has to be closed */
    bool closed;
    char user[];
};
static inline struct kl_slice kl_live__client_user(const struct kl_live_client *c) {
    return kl_slice(c->user, c->user_len);
}
static inline struct kl_session kl_live__client_session(const struct kl_live_client *c) {
    struct kl_slice claims = c->claims != NULL ? kl_slice_str(c->claims) : KL_SLICE_NONE;
    return kl_live__session_of(kl_live__client_user(c), (enum kl_role)c->role, c->acts_for_all, c->by_agent, claims);
}
/* Takes a reference to the frame. NULL: there was no memory for it, and the client is cut off. answer: to a request of
 * the client; these may exceed the bound, up to a limit at which the client is cut off. */
void kl_live__output_append(struct kl_live_client *c, struct kl_frame *f, bool answer);
/* A subscription must not add `more` bytes now. */
bool kl_live__output_is_full(const struct kl_live_client *c, size_t more);
/* The queue has drained far enough to go on. */
bool kl_live__output_has_room(const struct kl_live_client *c);
void kl_live__output_stall(struct kl_live_client *c); /* somebody waits for room */
void kl_live__output_clear(struct kl_live_client *c);

/* ---- subscriptions (subscription.c); all on their loop ---- */
enum kl_live__state {
    KL_LIVE__JOINING, /* waits for a sync point, or for the first run of its re-run query */
    KL_LIVE__LOADING, /* a load reads rows for it; changes that arrive meanwhile are kept */
    KL_LIVE__LIVE,    /* changes are sent as they arrive */
    KL_LIVE__BEHIND,  /* it missed changes: its client knows everything up to `cursor`, storage has the rest */
    KL_LIVE__ENDED,   /* left its client; freed when no task refers to it */
};
struct kl_live__sub_options {
    int64_t from, last_rows, batch_size; /* -1: not given */
    int64_t from_error;                  /* `from` may be off by this much in either direction */
};
/* Where a load was broken off. The next one continues there, at sub->cursor. */
struct kl_live__load_rest {
    int64_t upto; /* of a full load: the boundary of its rows; 0: it was a resume */
    uint32_t batch_num;
};
struct kl_live__sub {
    struct kl_live__map_link link; /* in client->subs; tag: index among the members of its group */
    struct kl_live_client *client;
    struct kl_live__group *group;         /* held */
    struct kl_live__load *load;           /* NULL: none */
    struct kl_live__load_rest *rest;      /* until the next one is done; NULL: none; owned */
    struct kl_live__sub_options *options; /* NULL: none given; owned */
    int64_t cursor;                       /* its client knows every change up to this _seq, unless there is a rest.
                                             While LIVE only of re-run queries */
    _Atomic uint64_t changes;             /* sent */
    _Atomic uint64_t rows;                /* sent when it began, and whenever it got all of them again */
    _Atomic uint64_t run_us;              /* of the query pool: its loads, and its share of the runs of its query */
    uint32_t created_cs;                  /* times are hundredths of a second since live->started_us */
    _Atomic uint32_t updated_cs;
    _Atomic uint32_t runs; /* of its re-run query, since it has joined */
    uint32_t held_kb;      /* that count against its user's limit */
    _Atomic uint8_t state; /* enum kl_live__state; kl_live__sub_move changes it */
    uint8_t flags;         /* KL_LIVE__SUB_... */
    uint8_t tasks;         /* that refer to it: sync points, loads, waiting for a slot */
    uint8_t tries;
    uint16_t id_len, as_len;
    uint8_t lane;  /* constant: of its user, whose subscriptions share a part of the writer's time and of the slots */
    bool snapshot; /* constant: the client wants the rows first */
    char id[];     /* then the user that it acts as */
};
enum {
    KL_LIVE__SUB_MEMBER = 1,      /* of its group */
    KL_LIVE__SUB_SYNCING = 2,     /* a sync point is on its way, or waits for a slot */
    KL_LIVE__SUB_NEXT_RUN = 4,    /* joined during a run of its re-run query: needs one that begins later */
    KL_LIVE__SUB_NEW_COLUMNS = 8, /* the result's columns have changed and the client does not know yet */
    KL_LIVE__SUB_COUNTED = 16,    /* against its user's limit */
    KL_LIVE__SUB_STARTED = 32,    /* its client has the acknowledgement, or a load brings it */
    KL_LIVE__SUB_FLUSHES = 64,    /* stands in hub->flush_subs */
};
static inline struct kl_slice kl_live__sub_id(const struct kl_live__sub *s) { return kl_slice(s->id, s->id_len); }
/* Whose rows it reads, by EXECUTE AS USER; empty: its client's own. */
static inline struct kl_slice kl_live__sub_as(const struct kl_live__sub *s) {
    return kl_slice(s->id + s->id_len, s->as_len);
}
static inline struct kl_live__sub *kl_live__sub_of(struct kl_live__map_link *link) {
    return KL_CONTAINER_OF(link, struct kl_live__sub, link);
}
/* The only place that assigns a state. Asserts that the transition is allowed. */
void kl_live__sub_move(struct kl_live__sub *s, enum kl_live__state to);
struct kl_live__sub *kl_live__sub_find(const struct kl_live_client *c, struct kl_slice id); /* NULL */
void kl_live__sub_send(struct kl_live__sub *s, struct kl_frame *f); /* a change; takes the reference */
void kl_live__sub_send_ack(struct kl_live__sub *s, const struct kl_live__ack *ack);
void kl_live__sub_set_group(struct kl_live__sub *s, struct kl_live__group *g);
bool kl_live__sub_count(struct kl_live__sub *s); /* false: its user has as many as allowed */
/* Records the size of the subscription's query and sets. Returns KL_E_TOO_LARGE if the user's subscriptions would hold
 * too much together. */
enum kl_rc kl_live__sub_count_bytes(struct kl_live__sub *s, size_t bytes, struct kl_err *err);
void kl_live__sub_watch_flushes(struct kl_live__sub *s); /* it hears when rows move to a storage: flush_events.c */
void kl_live__sub_end(struct kl_live__sub *s, const char *code, struct kl_slice text); /* code NULL: without a word */
void kl_live__sub_fail(struct kl_live__sub *s, const struct kl_err *err);
/* A task that referred to it is over. Frees the subscription when it has ended and this was the last. */
void kl_live__sub_release(struct kl_live__sub *s);
void kl_live__sub_free(struct kl_live__sub *s);

/* ---- joining, falling behind, catching up (catch_up.c); on the loop ---- */
/* Continues a subscription that can: joins its group, or goes on from storage at its cursor. Called when it begins, and
 * whenever what it waits for may be there. */
void kl_live__sub_continue(struct kl_live__sub *s);
/* One more change. seq: of the row that changed. Does not take the reference. */
void kl_live__sub_deliver(struct kl_live__sub *s, struct kl_frame *f, int64_t seq);
/* A change could not be sent or kept: the subscription goes on from storage after `seq`. */
void kl_live__sub_fall_behind(struct kl_live__sub *s, int64_t seq);
/* Its table was altered: binds the query again and goes on after `seq`, or ends. */
void kl_live__sub_table_altered(struct kl_live__sub *s, int64_t seq);
/* The claims of the client's own user (`as` is empty), or of one whom it acts as, are these now. Subscriptions that
 * were bound with others begin again. */
void kl_live__follow_claims(struct kl_live_client *c, struct kl_slice as, struct kl_slice claims);

/* ---- has a client everything that was committed? (sync.c) ---- */
void kl_live__syncs_answer(struct kl_live_client *c); /* live->answer_syncs */
void kl_live__syncs_drop(struct kl_live_client *c);   /* the client is closed */

/* ---- requests to subscribe (subscribe.c, act_as.c) ---- */
/* The session and the query of a request, without its EXECUTE AS USER. ret_as: the user that it names, or empty. Texts
 * borrow from req and arena. */
enum kl_rc kl_live__act_as(struct kl_live_client *c, const struct kl_live_subscribe *req, struct kl_arena *arena,
    struct kl_session *ret, struct kl_slice *ret_as, struct kl_slice *ret_sql, struct kl_err *err);
/* A user was changed or dropped: ends the subscriptions of others that may not act as that user any more. Any
 * thread. */
void kl_live__act_as_check(struct kl_live__hub *h, struct kl_slice user);

/* ---- subscription groups (group.c) ---- */
struct kl_live__group {
    struct kl_live__map_link link;   /* writer: in the registry; tag: the change that it was last found for. Of a re-run
                                        query: in hub->reruns */
    struct kl_live__query *query;    /* constant, owned */
    struct kl_live__hub *hub;        /* constant */
    struct kl_live__partition *part; /* writer; NULL: not registered (any more) */
    struct kl_live__rerun *rerun;    /* loop; NULL: none, or it has not begun */
    union {
        struct kl_live__sub *one, **many;
    } subs;          /* loop: members */
    uint32_t n_subs; /* loop */
    uint32_t holds;  /* loop: subscriptions, sync points and loads that point here */
    uint32_t left;   /* loop: members that left since the writer was last notified */
    bool leaving;    /* loop: the writer is asked whether it can forget the group */
    /* The compiler may read the next four fields with one load, so the loop must write nothing in their word. */
    _Alignas(8) uint32_t joins; /* writer: members that joined, minus those that were reported to have left */
    bool lost;                  /* writer: the loop is too far behind; until the next sync point nothing more is sent */
    uint8_t lane;               /* constant: of the subscription that it was made for */
    uint16_t subquery;          /* constant. 0: it is a group; else a watcher, of this subquery of the plan, from 1 */
    struct kl_live__guarded *guarded; /* constant, owned; NULL: the plan has no subqueries */
    /* loop: called when nobody holds the group. NULL: free it */
    void (*unused)(struct kl_live__group *g);
};
/* The sets of a group with one subscription. Each is counted, or NULL. */
struct kl_live__guarded {
    struct kl_live__group *group;
    struct kl_sets *active;           /* writer: changes are matched with them; NULL: the group is lost */
    bool is_stale;                    /* writer: a commit since the last sync point has changed them */
    struct kl_sets *read;             /* loop: of the last sync point's snapshot */
    struct kl_sets *told;             /* loop: the client's rows are right under them, at its cursor; NULL: not known */
    bool is_rereading;                /* loop: the sync point on its way comes right after a reading */
    struct kl_live__group watchers[]; /* one for each subquery */
};
struct kl_live__group *kl_live__group_new(
    const struct kl_live__sub *s, struct kl_live__query *q); /* owns q; nobody holds it */
void kl_live__group_free(struct kl_live__group *g);
void kl_live__group_hold(struct kl_live__group *g);
void kl_live__group_unhold(struct kl_live__group *g);
void kl_live__group_enter(struct kl_live__group *g, struct kl_live__sub *s);
void kl_live__group_leave(struct kl_live__group *g, struct kl_live__sub *s);
static inline struct kl_live__sub *kl_live__group_sub(const struct kl_live__group *g, uint32_t i) {
    return g->n_subs == 1 ? g->subs.one : g->subs.many[i];
}
static inline bool kl_live__group_same(const struct kl_live__group *a, const struct kl_live__group *b) {
    return a->hub == b->hub && a->guarded == NULL && kl_live__query_equal(a->query, b->query);
}

/* ---- sync points (sync_point.c) ---- */
struct kl_live__sync_point {
    struct kl_shard_call call; /* to the writer */
    struct kl_task reply;      /* and back */
    struct kl_live__hub *hub;
    struct kl_live__sub *sub;
    struct kl_live__group *group;  /* held: to join, or joined already */
    struct kl_live__group *joined; /* out: the group that sub is a member of now: `group` or an equal one */
    bool join, snapshot;           /* in */
    enum kl_rc rc;                 /* out; KL_E_STALE_PLAN: the table has another version than the query */
    int64_t upto; /* out: everything up to here was committed before, everything after it gets a higher _seq */
    struct kl_snapshot *snap; /* out, when wanted; whoever takes it sets this to NULL */
    /* Of a guarded query. sets, counted: in, those of the sync point before; out, NULL unless they still hold. */
    struct kl_sets *sets;
    int64_t rows_moved, sets_moved; /* out: the last UPDATE that may have changed what the guard, or a set, reads */
    void (*done)(struct kl_live__sync_point *p);
};
/* Asks the writer for one. done runs on the loop, and releases the subscription (kl_live__sub_release). */
void kl_live__sync_point_post(struct kl_live__sub *s, bool snapshot, void (*done)(struct kl_live__sync_point *p));
/* False: the engine has stopped, so no answer will come. */
bool kl_live__post(struct kl_live *l, struct kl_shard_call *call);

/* ---- sets (sets.c) ---- */
/* Reads them at the snapshot of p, in the query pool. done gets a copy of p with `sets` and `rc`, on the loop. The
 * subscription keeps its slot meanwhile. */
void kl_live__sets_read(
    struct kl_live__sync_point *p, void (*done)(struct kl_live__sync_point *p, const struct kl_err *err));

/* ---- re-run queries (rerun.c); on the loop ---- */
/* s->group has a re-run query. altered: called when the query reads other partitions now, or is none any more. */
void kl_live__rerun_join(struct kl_live__sub *s, void (*altered)(struct kl_live__sub *s, int64_t seq));
void kl_live__rerun_catch_up(struct kl_live__sub *s);     /* BEHIND: sends the whole result if the client has room */
void kl_live__rerun_invalidate(struct kl_live__group *g); /* something that the query reads has changed */
bool kl_live__rerun_is_current(const struct kl_live__group *g); /* nothing has, since the last run that has ended */
/* Returns the monotonic time at which the last completed run began. */
int64_t kl_live__rerun_began_ns(const struct kl_live__group *g);
void kl_live__reruns_free(struct kl_live__hub *h); /* at the end: no thread runs any more */

/* ---- turns of re-run queries (rerun_turns.c); on the loop ---- */
struct kl_live__turn {
    struct kl_live__run_queue *queue; /* of the user for whom it waits or runs; NULL: it does neither */
    struct kl_live__turn *next;
};
/* Returns the number of runs that wait or run for a user. */
size_t kl_live__turns_count(const struct kl_live__hub *h, struct kl_slice user);
/* Appends a run to the queue of a user. */
void kl_live__turn_wait(struct kl_live__hub *h, struct kl_live__turn *t, struct kl_slice user);
/* Returns the next run that may start, which counts as running from now on, or NULL. */
struct kl_live__turn *kl_live__turn_next(struct kl_live__hub *h);
/* Returns the user for whom it waits or runs, borrowed until it ends. */
struct kl_slice kl_live__turn_user(const struct kl_live__turn *t);
/* Ends a turn that kl_live__turn_next has returned. */
void kl_live__turn_end(struct kl_live__hub *h, struct kl_live__turn *t);
/* Frees the queues. No thread runs any longer. */
void kl_live__turns_free(struct kl_live__hub *h);

/* ---- hubs (hub.c): what the subscriptions of one loop share ---- */
struct kl_live__slot_waiter {
    struct kl_live__slot_waiter *next;
    struct kl_live__sub *sub;
    void (*ready)(struct kl_live__sub *s);
};
struct kl_live__lane {
    struct kl_live__slot_waiter *first, *last; /* owned */
    unsigned n_loads;
};
struct kl_live__hub {
    struct kl_live *live;
    struct kl_loop *loop;
    uint16_t index;
    struct kl_live__hub *next; /* constant once it is in live->hubs */
    /* loop */
    struct kl_plan_cache *plans;
    struct kl_live_client **to_wake; /* clients with output that their connections have not heard of */
    size_t first_to_wake, n_to_wake, cap_to_wake;
    int64_t committed_ns; /* of the oldest commit that these have to hear of; 0: none */
    struct kl_task wake;
    bool waking;  /* `wake` is posted */
    bool working; /* between hub_begin and hub_end */
    struct kl_live__queued *spare;
    size_t n_spare;
    struct kl_live__lane lanes[KL_LIVE__LANES];
    size_t n_slot_waiters;
    unsigned n_loads, last_lane;
    struct kl_live__load *waiting_loads;                 /* they wait for their clients and hold a snapshot */
    struct kl_delayed sweep;                             /* breaks off those whose snapshots are old */
    bool sweeping;                                       /* `sweep` is posted */
    struct kl_live__map reruns;                          /* groups of re-run queries */
    struct kl_delayed evict;                             /* ends those whose results hold memory that others need */
    bool evicting;                                       /* `evict` is posted */
    struct kl_map run_queues;                            /* user -> struct kl_live__run_queue, owned */
    struct kl_live__run_queue *first_queue, *last_queue; /* those with waiting runs, in the order of their turns */
    unsigned n_runs;
    struct kl_live__sub **flush_subs; /* they asked to hear of flushes */
    size_t n_flush_subs, cap_flush_subs;
    struct kl_buf text;
    /* guards changes of the lists of clients and of their subscriptions; the loop reads without it */
    pthread_mutex_t lock;
    struct kl_live_client *clients, *last_client;
    /* any thread */
    _Atomic size_t backlog; /* bytes of change batches that were posted and not delivered */
    _Atomic uint64_t n_clients, delivered, to_catch_up, resyncs, runs, queued_bytes,
        n_stalled;             /* written by the loop */
    struct kl_histogram event; /* from a commit until its events were given to the sockets */
};
struct kl_live__hub *kl_live__hub_of(struct kl_live *l, struct kl_loop *loop); /* on that loop; made when needed */
void kl_live__hub_free(struct kl_live__hub *h);
/* Around everything that comes from another thread. The end tells connections of their output. */
void kl_live__hub_begin(struct kl_live__hub *h);
void kl_live__hub_end(struct kl_live__hub *h);
void kl_live__hub_wake(struct kl_live__hub *h, struct kl_live_client *c); /* c has output */
/* A slot for a load of s: true: there is one. False: `ready` is called when there is one, and releases s. */
bool kl_live__hub_take_slot(struct kl_live__hub *h, struct kl_live__sub *s, void (*ready)(struct kl_live__sub *s));
void kl_live__hub_free_slot(struct kl_live__hub *h, const struct kl_live__sub *s);

/* ---- change batches: from a writer (change_batch.c) to a loop (deliver.c) ---- */
enum kl_live__event_kind {
    KL_LIVE__CHANGED,      /* text: the event for each subscription (encode.c) */
    KL_LIVE__LOST,         /* the loop is too far behind: nothing more comes until the next sync point */
    KL_LIVE__SETS_CHANGED, /* the same, since the commit that begins at `seq` changes the group's sets */
    KL_LIVE__INVALIDATED,  /* a row that the re-run query has read has changed */
    KL_LIVE__ALTERED,      /* the table was altered: the writer has forgotten the group */
    KL_LIVE__GROUP_ENDED,  /* text: of the error `code`; the writer has forgotten the group */
};
struct kl_live__event {
    struct kl_live__group *group;
    struct kl_frame *text; /* counted; NULL: none */
    int64_t seq;
    const char *code;
    enum kl_live__event_kind kind;
};
struct kl_live__change_batch {
    struct kl_task task;
    struct kl_live__hub *hub;
    int64_t committed_ns;
    size_t n, cap, bytes;
    struct kl_live__event events[];
};
void kl_live__batch_change(struct kl_live__registry *r, struct kl_live__group *g, struct kl_frame *event, int64_t seq);
/* The group's subscriptions read by themselves what has changed from seq on. */
void kl_live__batch_lose(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq);
void kl_live__batch_sets_changed(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq);
/* Ends a group and removes it from the registry. */
void kl_live__batch_table_altered(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq);
void kl_live__batch_error(struct kl_live__registry *r, struct kl_live__group *g, const char *code, const char *text);
void kl_live__batch_invalidate(struct kl_live__registry *r, struct kl_live__group *g); /* of a re-run query */
void kl_live__batches_begin(struct kl_live__registry *r);
void kl_live__batches_post(struct kl_live__registry *r);
void kl_live__deliver(struct kl_task *t); /* live->deliver */

/* ---- the whole (live.c) ---- */
struct kl_live {
    struct kl_live_options o;
    struct kl_engine *engine;
    struct kl_store *store;
    struct kl_live__registry *_Atomic registries; /* one a writer, set by kl_live_attach */
    unsigned n_registries;
    void (*deliver)(struct kl_task *t); /* takes a change batch on its loop */
    void (*answer_syncs)(struct kl_live_client *c);
    int64_t started_us, started_ns; /* by the wall clock and by the steady one */
    bool over;                      /* the engine has stopped, and so have the loops */
    _Atomic uint64_t next_client, n_subs, n_subs_peak, n_flush_subs;
    pthread_mutex_t lock;
    struct kl_live__hub *_Atomic hubs; /* newest first; added under lock, never removed */
    struct kl_map per_user;            /* guarded by lock: user -> number of subscriptions */
    struct kl_map held_kb;             /* guarded by lock: user -> size of their queries and sets */
};
static inline uint32_t kl_live__now_cs(const struct kl_live *l) {
    return (uint32_t)((kl_clock_mono_ns() - l->started_ns) / 10000000);
}

static inline int64_t kl_live__sub_batch_size(const struct kl_live__sub *s) {
    int64_t given = s->options != NULL ? s->options->batch_size : -1;
    return given > 0 ? given : s->client->hub->live->o.default_batch_size;
}

/* ---- what the engine calls (struct kl_engine_listener) ---- */
void kl_live__committed(void *ctx, unsigned writer, const struct kl_change *changes, size_t n); /* match_changes.c */
bool kl_live__listens(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);      /* the same */
bool kl_live__wants_each(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);   /* registry.c */
void kl_live__table_changed(
    void *ctx, unsigned writer, uint32_t table_id, struct kl_table *table, int64_t seq); /* table_changed.c */
void kl_live__flushed(void *ctx, const struct kl_flushed *f);                            /* flush_events.c */
/* system_live.c */
enum kl_rc kl_live__live_rows(
    void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_val *vals), void *vctx, struct kl_err *err);
enum kl_rc kl_live__live_kill(void *ctx, struct kl_slice live_id, struct kl_err *err);
void kl_live__user_changed(void *ctx, struct kl_slice user);

#endif
