/* Standing queries: SELECTs whose answers feed topics (docs/standing-queries.md, docs/adr/077).
 *
 * For each row and group of an answer the store has an entry: what the topic was told last. Work on a row
 * compares its entry with what the query says now, and commits the difference as a message, with the new entry
 * (reconcile.c). Doing that twice tells nothing twice. Three kinds of work do it:
 *
 *   a commit   for the rows that it changes, with the queries that their values find         match.c, index.c
 *              and, past its budget of steps, between the following commits                  commit.c, backlog.c
 *   a timer    for a row whose condition of time turns; entries keep the values for that      timers.c
 *   a fill     for all rows, when a query is new, or its table was altered or restored        fill.c
 *
 * Definitions are records in the scope of their user, or in the shared one, and in no snapshot of the catalog. Every
 * server has them all in memory (registry.c), so that a new leader goes on at once. */
#ifndef KL_ENGINE_STANDING_STANDING_H
#define KL_ENGINE_STANDING_STANDING_H

#include "engine/shard/writer.h"
#include "sql/standing.h"
#include "engine/scan/user_records.h"

#define KL__STANDING_MAX 1000000 /* queries of one server */

/* ---- definitions (record.c) ---- */
struct kl__standing_definition {
    uint32_t topic;
    struct kl_slice user; /* empty: it is for all rows */
    struct kl_slice name;
    int64_t id; /* never that of another query */
    int64_t created_us;
    bool is_limited;                      /* a user's, in a topic with user_queries: it gets a share of the writer */
    bool has_failed;                      /* for some row */
    struct kl_slice text, ns;             /* ns: of unqualified names */
    struct kl_slice table_ns, table_name; /* that it reads */
    /* The entries with this stamp are the whole answer, over this version of this table; stamp 0: not yet. */
    uint64_t stamp;
    uint32_t table_id, table_version;
};
struct kl__standing_key {
    size_t len;
    char data[KL_KEY_PREFIX_MAX + 32 + KL_PK_MAX];
};
static inline struct kl_slice kl__standing_key_view(const struct kl__standing_key *k) {
    return kl_slice(k->data, k->len);
}
struct kl_scope kl__standing_scope(const struct kl_engine *e, struct kl_slice user); /* empty: the shared one */
/* In the dead family; of topic, user and name. Without a name: the prefix of the user's queries for that topic. */
void kl__standing_definition_key(
    const struct kl_engine *e, const struct kl__standing_definition *d, struct kl__standing_key *ret);
void kl__standing_definition_put(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl__standing_definition *d);
/* Borrows from both. KL_E_CORRUPT. */
enum kl_rc kl__standing_definition_decode(
    struct kl_slice key, struct kl_slice record, struct kl__standing_definition *ret, struct kl_err *err);
/* All that a snapshot has, those of dropped topics too. Stops at the first code that is not KL_OK. */
typedef enum kl_rc kl__visit_standing(void *ctx, struct kl_slice key, struct kl_slice record, struct kl_err *err);
enum kl_rc kl__standing_each_record(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_standing *visit, void *ctx, struct kl_err *err);

/* ---- memory (registry.c) ---- */
/* Binds d->text as it will run: with the rights of a user, if it has one. ctx has the catalog, and perhaps a cache. */
enum kl_rc kl__standing_bind(const struct kl__standing_definition *d, struct kl_sql_ctx ctx, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* The query with this id, as somebody has bound it already. */
struct kl__standing_known {
    int64_t id;
    struct kl_bound bound;
};
/* After a commit has put or deleted the definition with this key. On a writer. known: borrowed; may be NULL. */
void kl__standing_reread(struct kl_engine *e, struct kl_slice key, const struct kl__standing_known *known);
void kl__standing_forget_user(struct kl_engine *e, struct kl_slice user); /* whose scope was erased */
/* Before the first commit of a lead, on the writer. */
void kl__standing_lead(struct kl_engine *e);
size_t kl__standing_count(const struct kl_engine *e);
size_t kl__standing_count_broken(const struct kl_engine *e); /* of those for all rows */
/* The rows of system.topic_queries: of a user, or (empty) all. Stops at the first code that is not KL_OK. */
enum kl_rc kl__standing_each(
    struct kl_engine *e, struct kl_slice user, kl__visit_values *visit, void *ctx, struct kl_err *err);

/* ---- fill.c ---- */
/* Tells the topic of the rows that the query with this key has now. After an error the background goes on with it.
 * Blocks. */
enum kl_rc kl__standing_fill(
    struct kl_engine *e, struct kl_slice key, const struct kl_until *until, struct kl_err *err);

/* ---- standing.c ---- */
enum kl_rc kl__standing_start(struct kl_engine *e, struct kl_err *err); /* before the writers */
void kl__standing_free(struct kl_engine *e);                            /* after them */
void kl__standing_look(struct kl_engine *e);                            /* a timer's: starts fills and clean-ups */
/* An operation with KL_QUERIES_ID in an entry of another server. Keys of definitions are added to `keys`, for
 * kl__standing_reread after the commit. */
void kl__standing_follow(
    struct kl_engine *e, const struct kl_scope *scope, const struct kl_op *op, struct kl_map *keys);

#endif
