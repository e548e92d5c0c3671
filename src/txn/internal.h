/* Internal declarations shared by the files in this directory. */
#ifndef KL_TXN_INTERNAL_H
#define KL_TXN_INTERNAL_H

#include "kv/recent.h"
#include "storage/archive/archive.h"
#include "storage/scan/tiers.h"
#include "storage/writer/watch.h"
#include "txn/dml/foreign_keys.h"
#include "txn/footprint.h"
#include "txn/txn.h"

/* A partition that a transaction reads or writes. */
struct kl__txn_partition {
    struct kl__txn_partition *next;
    struct kl_table *table;           /* the table's definition in the catalog that the transaction uses */
    struct kl_table *committed_table; /* the table's committed definition; NULL if the transaction created the table */
    struct kl_scope scope;
    /* user for whom the partition was first opened; for a SHARED table, `scope` does not identify a user */
    struct kl_slice user;
    int64_t seen;       /* newest _seq at the last validation; rows above it were written later by other transactions */
    int64_t watermark;  /* rows up to this _seq had been archived at the last validation */
    int64_t horizon;    /* highest _seq up to which tombstones may have been purged, as of the last validation */
    bool read;          /* true if the whole partition is in the read set */
    bool written;       /* true if a completed statement has changed rows in the partition */
    bool locked;        /* true if the transaction has locked rows of the partition without changing them */
    bool is_key_shared; /* true if it has locked one FOR KEY SHARE, which also covers the row's later versions */
    /* `seen`, `horizon` and the time of the snapshot when the transaction first used the partition */
    int64_t first_seen, first_horizon, first_ms;
    int64_t newest_locked; /* upper bound for the origin_seq of the locked rows */
    size_t first_change;   /* index of the change that has set `written` */
    /* the versions for kl__txn_mark_archived have a _seq above the first value, and up to the second */
    int64_t archived_after, archived_upto;
    size_t marks_end;  /* number of operations in the private batch after the latest kl__txn_mark_archived */
    bool used;         /* true if a statement has completed since the partition's rows were first used */
    bool ddl_only;     /* true if the transaction has altered or dropped the table, but has not used its rows */
    uint64_t children; /* kl__txn_children_digest of committed_table */
    struct kl__write_filter *filters; /* see write_filters.c */
    struct kl__range_reads *ranges;   /* see range_reads.c */
    /* fields used by policy_reads.c */
    struct kl__policy_read *policy_reads;
    bool is_read_by_policy; /* true if any change to the partition may affect a policy */
    /* fields used by foreign_keys.c */
    bool related; /* true if a foreign key check has read rows of the partition */
    /* Primary key and unique index entries of parent rows whose children the transaction has written. Each maps to its
     * struct kl__needed_parent. */
    struct kl_map needed_keys, needed_unique;
    /* true if other transactions have replaced rows since the entries in needed_unique were read */
    bool unique_in_doubt;
};
/* Returns true if writes of other transactions to the partition can cause a conflict. */
static inline bool kl__txn_depends_on(const struct kl__txn_partition *p) {
    return p->read || p->written || p->locked || p->related || p->policy_reads != NULL || p->is_read_by_policy ||
           p->filters != NULL || p->ranges != NULL;
}

/* A hash set of _seq values. It holds the row versions that the transaction has replaced or deleted, and the first
 * versions of those rows. */
struct kl__seq_set {
    int64_t *slots; /* hash table of _seq values; 0 marks a free slot */
    size_t cap, n;  /* cap is a power of two, or 0 */
    struct kl__seq_entry {
        uint32_t slot;
        uint32_t position; /* index of the change or locked row that has added the value */
    } * entries;           /* the n values in the order in which they were added */
};

/* A row version that a transaction has locked but not replaced. */
struct kl__locked_row {
    const struct kl__txn_partition *partition;
    int64_t seq, origin_seq;
    bool is_key_share; /* true if only a deletion of the row is a conflict */
};

/* The state of memory.c. */
struct kl__txn_memory {
    size_t charged_bytes;    /* the part of the transaction's charge that is for its batches and arrays */
    size_t uncharged_bytes;  /* approximate size of the changes since that was updated */
    size_t probed_bytes;     /* that and the size of the rows when the memory of the process was last checked */
    struct kl_charge commit; /* the reservation for the commit */
};

struct kl__workspace {
    struct kl_engine *engine;
    int64_t begun_ns;
    struct kl_snapshot *snap; /* current snapshot; NULL between kl__workspace_pause and the next kl__workspace_begin */
    int64_t snap_ns;          /* monotonic time at which `snap` was taken */
    uint64_t snap_commit;     /* kl_snapshot_commit of the latest `snap` */
    struct kl_snapshot *retained; /* the previous snapshot of a paused workspace, for range_reads.c; may be NULL */
    struct kl_cat *cat;
    bool skips_checks;      /* see kl__workspace_skips_checks */
    struct kl_catalog *own; /* private catalog with the transaction's DDL changes; NULL if there are none */
    /* the engine's first_id when the transaction began; that value changes with each new leadership */
    int64_t first_id;
    struct kl__txn_watch *watches;
    bool reads_all_users;      /* the read set includes the rows of all users, which cannot be validated */
    int64_t validated_ms;      /* wall-clock time of the last validation */
    uint64_t validated_commit; /* no commit up to this number (kv/recent.h) remains to be validated */
    struct kl__writer writer;
    /* private copies of the shards, which hold the transaction's changes; writer.n_own of them are in use */
    struct kl__shard *shards;
    struct kl__txn_partition *partitions; /* in writer.drain, so that the transaction's budget limits them */
    size_t n_partitions;
    struct kl_map partition_map; /* indexes `partitions` if there are many (partition.c) */
    struct kl__seq_set replaced; /* row versions replaced by the transaction's first n_noted row changes */
    size_t n_noted;
    struct kl__locked_row *locked_rows;
    size_t n_locked_rows, cap_locked_rows;
    size_t n_checks_of_all_users; /* number of calls of kl__workspace_checks_all_users */
    /* the versions in the first n_noted_locks of locked_rows that must not change, and that must not be deleted */
    struct kl__seq_set locked, key_shared;
    size_t n_noted_locks;
    size_t n_early_locks; /* number of writer.commit_locks that kl__workspace_lock_updates has examined */
    size_t n_entry_reads; /* number of calls of kl__workspace_reads_entry */
    struct kl__needed_parent *last_parent; /* the entries of needed_keys and needed_unique, newest first */
    size_t n_ranges;                       /* number of intervals in the partitions' `ranges` */
    size_t n_parents; /* number of entries ever added to the partitions' needed_keys and needed_unique */
    /* number of row changes when the transaction last stopped running statements (kl__workspace_leave) */
    size_t n_left;
    size_t indexed_items, indexed_bytes; /* the size at the last kl__workspace_reserve, less any rollbacks */
    bool is_stale;                       /* see kl__workspace_require_fresh */
    bool needs_prepare;                  /* see kl__workspace_needs_prepare */
    /* The bytes of the history entries, which count toward the budget of long writes instead of the transaction's. */
    struct kl_charge shared_charge;
    bool prepared;                  /* true if nothing has been written since kl__workspace_prepare */
    struct kl_snowflake_block seqs; /* final _seq values of the transaction's rows; n is 0 before the commit */
    int64_t change;                 /* ID of the commit in the undo history; 0 if there is none */
    /* for each shard, the files to which a large transaction's changes were written before the commit, if any; NULL if
     * no shard has such files */
    struct kl_bulk **bulks;
    struct kl_snowflake_block ahead; /* _seq values that were reserved in advance for the rows in `bulks` */
    struct kl__txn_memory memory;
    struct kl__footprint footprint;
    struct kl_map file_copies;  /* key of a file's record -> struct kl__file_copy (file_copies.h) */
    struct kl_map copied_bytes; /* user -> total size of the user's copies */
    struct kl_task freeing;
};

/* ---- partition.c ---- */
/* Returns true if the transaction has opened the user's partition of the table. */
bool kl__txn_has_partition(const struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user);
/* Returns the partition of a change. `last` is the partition of the previous change, which is tried first, or NULL. */
struct kl__txn_partition *kl__txn_partition_of(
    const struct kl__workspace *ws, const struct kl_change *c, struct kl__txn_partition *last);
/* Returns a descriptor for reading the partition p at `snap`, which may be NULL. */
struct kl__partition kl__txn_partition(
    const struct kl__workspace *ws, const struct kl__txn_partition *p, struct kl_snapshot *snap);
/* Records the partition's newest _seq at the snapshot, and the _seq up to which rows were archived and tombstones
 * removed. Later validations start from there. */
enum kl_rc kl__txn_sync_partition(
    const struct kl__workspace *ws, struct kl__txn_partition *p, struct kl_snapshot *snap, struct kl_err *err);
/* Returns the transaction's private copy of the shard with this ID, which holds its changes. Creates it on first
 * use. */
struct kl__shard *kl__txn_open_shard(struct kl__workspace *ws, uint16_t id);

/* ---- loop_limits.c ---- */
/* Returns the total number of the transaction's operations, locked rows, parent keys and topic messages. */
size_t kl__txn_count_items(const struct kl__workspace *ws);

/* ---- definitions.c ---- */
/* Moves the transaction to the newest catalog, with its own DDL changes applied on top. Returns KL_E_CONFLICT if they
 * conflict with committed changes. */
enum kl_rc kl__txn_refresh_catalog(struct kl__workspace *ws, struct kl_err *err);
/* Returns a value that changes if the foreign keys that reference t may have changed. */
uint64_t kl__txn_children_digest(const struct kl_cat *cat, const struct kl_table *t);
/* Switches the partitions that the transaction depends on to their tables' definitions in the committed catalog `cat`.
 * Returns KL_E_STALE_PLAN if a difference could invalidate what the transaction has done in one of them. */
enum kl_rc kl__txn_follow_tables(struct kl__workspace *ws, const struct kl_cat *cat);
/* Rolls the transaction's private catalog back to the saved state s, or closes it if it was created after s was
 * saved. */
void kl__txn_restore_definitions(struct kl__workspace *ws, struct kl_catalog_state *s);

/* ---- watched_tables.c ---- */
/* Validates the rows that other transactions have written since the last call to the tables whose definitions this one
 * changes, and stores their number in *ret_n. Returns KL_E_CONFLICT if a row violates the new table definition. */
enum kl_rc kl__txn_validate_watched(struct kl__workspace *ws, size_t *ret_n, struct kl_err *err);
/* Stops recording other transactions' writes to the tables whose definitions this one changes, and frees the
 * records. */
void kl__txn_end_watches(struct kl__workspace *ws);

/* ---- validate.c ---- */
/* Returns true if the transaction had replaced this row version at the last call of kl__txn_note_replaced. */
bool kl__txn_has_replaced(const struct kl__workspace *ws, int64_t seq);
/* Validates the transaction against the commits visible in `snap`. On a writer thread, `snap` is NULL, and the store
 * and the pending batches are read instead. *ret_new receives the number of new rows from other transactions. Returns
 * KL_E_CONFLICT on a conflict, or KL_E_STALE_PLAN if a table has changed. Outside the query pool, returns
 * KL_E_NEEDS_POOL if it would take long. */
enum kl_rc kl__txn_validate(struct kl__workspace *ws, struct kl_snapshot *snap, size_t *ret_new, struct kl_err *err);
/* Calls kl__txn_validate with a new snapshot. */
enum kl_rc kl__txn_validate_latest(struct kl__workspace *ws, size_t *ret_new, struct kl_err *err);
/* Returns KL_E_CONFLICT if the transaction drops or renames a table or column, and another one has written to that
 * table since this one first used its rows. Called on the writer thread while the other writers are paused. */
enum kl_rc kl__txn_validate_migration(const struct kl__workspace *ws, struct kl_err *err);
/* Records the row versions that the transaction has replaced or locked so far, for use in later validations. */
void kl__txn_note_replaced(struct kl__workspace *ws);
/* Works like kl__txn_note_replaced, and allocates the memory for `spare` more changes and locked rows. */
void kl__txn_reserve_replaced(struct kl__workspace *ws, size_t spare);
/* Forgets the row versions that were recorded for changes and locks after the savepoint. */
void kl__txn_forget_replaced(struct kl__workspace *ws, const struct kl__savepoint *s);

/* ---- screen.c ---- */
/* The state of one validation's calls of kl__txn_may_conflict. It starts zeroed. */
struct kl__screen {
    const struct kl_batch *checked; /* the latest private batch whose keys were looked up */
    bool overlaps;                  /* true if one of them may have changed */
};
/* Returns false if none of the changes `recent` can conflict with what the transaction has done in the partition. Reads
 * only memory. */
bool kl__txn_may_conflict(
    struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_recent *recent, struct kl__screen *s);

/* ---- locked_rows.c ---- */
/* Makes the transaction depend on a row version that it has locked. This is the private writer's record_locked_row
 * callback. */
enum kl_rc kl__txn_record_locked_row(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
    const struct kl_row_head *head, enum kl_lock_mode mode, struct kl_err *err);

/* ---- policy_reads.c ---- */
/* Makes the transaction depend on what a policy's subquery finds on `path`. This is the private writer's
 * record_policy_read callback. */
enum kl_rc kl__txn_record_policy_read(struct kl__writer *w, const struct kl_subquery *q,
    const struct kl_access_path *path, struct kl_eval *ev, struct kl_err *err);
/* Returns KL_E_CONFLICT if a row or tombstone that another transaction wrote may change the result of such a
 * subquery. */
enum kl_rc kl__txn_validate_policy_reads(
    const struct kl__txn_partition *p, const struct kl_row_view *row, struct kl_arena *arena);
/* Frees the memory of p->policy_reads that is not in an arena. */
void kl__txn_free_policy_reads(struct kl__txn_partition *p);

/* ---- range_reads.c ---- */
/* Returns KL_E_CONFLICT if another transaction's row or tombstone changes the rows in p->ranges. If `is_brief` is true,
 * returns KL_E_NEEDS_POOL instead of waiting for a file. */
enum kl_rc kl__txn_validate_ranges(const struct kl__workspace *ws, const struct kl__txn_partition *p,
    const struct kl_row_view *changed, struct kl_arena *arena, bool is_brief, struct kl_err *err);
/* Frees the memory of p->ranges that is not in an arena. */
void kl__txn_free_ranges(struct kl__txn_partition *p);

/* ---- write_filters.c ---- */
/* Returns KL_E_CONFLICT if one of p->filters may match a row that another transaction wrote. Returns KL_E_NEEDS_POOL if
 * `steps`, which may be NULL, is exhausted. */
enum kl_rc kl__txn_validate_filters(
    const struct kl__txn_partition *p, const struct kl_row_view *row, struct kl_arena *arena, struct kl_steps *steps);
/* Releases the plans of p->filters. */
void kl__txn_free_filters(struct kl__txn_partition *p);

/* ---- foreign_keys.c ---- */
/* Records that a foreign key check has read a partition of t, and which parent index entry it needs, if any. This is
 * the private writer's record_foreign_key_read callback. */
enum kl_rc kl__txn_relate(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
    const struct kl__parent_entry *entry, struct kl_err *err);
/* Checks whether a row that another transaction wrote would leave an orphan, in a partition that a foreign key check
 * has read. Returns KL_E_CONFLICT if so. */
enum kl_rc kl__txn_validate_related(const struct kl__workspace *ws, struct kl__txn_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl_err *err);
/* Checks that the unique index entries of the referenced parent rows still exist, and returns KL_E_CONFLICT if not.
 * Called after the partition's last new row has been validated. */
enum kl_rc kl__txn_validate_unique_parents(
    struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err);
/* Returns true if a row that another transaction wrote satisfies the foreign keys that this transaction adds to t. */
bool kl__txn_has_parents(const struct kl__workspace *ws, struct kl_table *t, const struct kl_scope *scope,
    const struct kl_row_view *row, struct kl_arena *arena);
/* Checks that other transactions have not removed rows of table t that are parents for the foreign keys that this
 * transaction adds. Returns KL_E_CONFLICT if a parent row may have been removed. */
enum kl_rc kl__txn_validate_watched_parent(
    const struct kl__workspace *ws, const struct kl_table *t, const struct kl__watched *w, struct kl_err *err);

/* ---- commit.c ---- */
/* Adds delete marks for the row versions that the transaction replaced and that were archived later. The caller sets
 * archived_after and archived_upto in every partition. The marks go to the batches of `w`, which is the private writer
 * or the one that commits. For the former, the watermarks advance to archived_upto. */
void kl__txn_mark_archived(struct kl__workspace *ws, struct kl__writer *w);
/* Discards the files to which a large transaction's changes were written before its commit, if there are any. */
void kl__txn_drop_bulks(struct kl__workspace *ws);

/* Returns true if the transaction's DDL depends on the rows of the table (watched_tables.c). */
bool kl__workspace_watches(const struct kl__workspace *ws, uint32_t table);

#endif
