/* What the files of this folder share. */
#ifndef KL_ENGINE_TXN_INTERNAL_H
#define KL_ENGINE_TXN_INTERNAL_H

#include "engine/archive/archive.h"
#include "engine/dml/foreign_keys.h"
#include "engine/scan/tiers.h"
#include "engine/txn/txn.h"

/* A partition that is read or written. */
struct kl__txn_partition {
    struct kl__txn_partition *next;
    struct kl_table *table; /* of the workspace's catalog */
    struct kl_table *real;  /* as others have it; NULL: the transaction has made it */
    struct kl_scope scope;
    struct kl_slice user; /* for whom it was opened first: the scope of a shared table does not say */
    int64_t seen;         /* its newest _seq at the last look: others have written what is above */
    int64_t watermark;    /* the same moment's: rows up to it were archived */
    int64_t horizon;      /* the same: tombstones up to it may be gone */
    bool read;            /* the transaction rests on all of its rows */
    bool written;         /* a statement that has ended has changed rows */
    /* related.c */
    bool related;                             /* a foreign key has looked at its rows */
    struct kl_map needed_keys, needed_unique; /* entries of parents whose children the transaction has written */
    bool unique_in_doubt;                     /* others have replaced rows since those were read */
};
/* Whether the writes of others to the partition can be a conflict. */
static inline bool kl__txn_rests_on(const struct kl__txn_partition *p) { return p->read || p->written || p->related; }

/* Versions that the transaction has replaced or deleted, and the first versions of their rows. */
struct kl__seq_set {
    int64_t *slots; /* 0: free */
    size_t cap, n;  /* cap: a power of two, or 0 */
};

struct kl__workspace {
    struct kl_engine *e;
    int64_t begun_ns;
    struct kl_snapshot *snap; /* NULL: paused */
    struct kl_cat *cat;
    struct kl_catalog *own; /* with the transaction's definitions; NULL: it has none */
    int64_t first_id;       /* of the engine, when the transaction began */
    struct kl__txn_watch *watches;
    int64_t looked_ms; /* wall clock at the last look */
    struct kl__writer writer;
    struct kl__shard *shards; /* as many as the writer has */
    struct kl_arena arena;    /* partitions */
    struct kl__txn_partition *partitions;
    struct kl__seq_set replaced; /* of the first n_noted changes */
    size_t n_noted;
    size_t n_left;                   /* changes at the last kl__workspace_leave */
    bool prepared;                   /* nothing was written since kl__workspace_prepare */
    struct kl_snowflake_block seqs;  /* n 0: not committed yet */
    int64_t change;                  /* the id of its commit in history; 0: none */
    struct kl_bulk **bulks;          /* of the shards whose changes are in files already; NULL: of none */
    struct kl_snowflake_block ahead; /* the numbers there */
    struct kl_task freeing;
};

/* ---- partition.c ---- */
/* The partition of a change; `last` may be that of the change before, or NULL. */
struct kl__txn_partition *kl__txn_partition_of(
    const struct kl__workspace *ws, const struct kl_change *c, struct kl__txn_partition *last);
struct kl__partition kl__txn_partition(
    const struct kl__workspace *ws, const struct kl__txn_partition *p, struct kl_snapshot *snap);
/* Notes what others have written until the snapshot: later looks begin there. */
enum kl_rc kl__txn_see_partition(
    const struct kl__workspace *ws, struct kl__txn_partition *p, struct kl_snapshot *snap, struct kl_err *err);
struct kl__shard *kl__txn_open_shard(struct kl__workspace *ws, uint16_t id); /* as the transaction has changed it */

/* ---- definitions.c ---- */
/* To the newest catalog, and the transaction's definitions over it. KL_E_CONFLICT. */
enum kl_rc kl__txn_follow(struct kl__workspace *ws, struct kl_err *err);
void kl__txn_restore_definitions(struct kl__workspace *ws, struct kl_catalog_state *s);

/* ---- fit.c ---- */
/* At the rows that others have written to watched tables since the last time. KL_E_CONFLICT: one does not fit. */
enum kl_rc kl__txn_look_at_watched(struct kl__workspace *ws, size_t *ret_n, struct kl_err *err);
void kl__txn_end_watches(struct kl__workspace *ws);

/* ---- look.c ---- */
bool kl__txn_has_replaced(const struct kl__workspace *ws, int64_t seq); /* as of the last note */
/* At a snapshot, or (NULL) on a writer at the store and the batches under way. ret_new: rows that others have
 * written. */
enum kl_rc kl__txn_look(struct kl__workspace *ws, struct kl_snapshot *snap, size_t *ret_new, struct kl_err *err);
/* Notes what was replaced so far, for the looks that follow. */
void kl__txn_note_replaced(struct kl__workspace *ws);

/* ---- related.c ---- */
enum kl_rc kl__txn_relate(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
    const struct kl__parent_entry *entry, struct kl_err *err); /* the writer's `relates` */
/* At a row that others have written to a related partition, and after the last of them. KL_E_CONFLICT. */
enum kl_rc kl__txn_look_at_related(const struct kl__workspace *ws, struct kl__txn_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err);
enum kl_rc kl__txn_look_at_unique_parents(
    struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err);
/* For keys that the transaction adds: whether a row of others meets them, and whether a watched parent has kept its
 * rows (KL_E_CONFLICT). */
bool kl__txn_has_parents(const struct kl__workspace *ws, struct kl_table *t, const struct kl_scope *scope,
    const struct kl_row_view *row, struct kl_arena *arena);
enum kl_rc kl__txn_look_at_watched_parent(
    const struct kl__workspace *ws, const struct kl_table *t, const struct kl__watched *w, struct kl_err *err);

/* ---- commit.c ---- */
/* Replaced versions of the partition that were archived since, up to `upto`, get their marks, which s->batch takes. */
void kl__txn_mark_archived(
    struct kl__workspace *ws, const struct kl__txn_partition *p, struct kl__shard *s, int64_t upto);
void kl__txn_drop_bulks(struct kl__workspace *ws);

#endif
