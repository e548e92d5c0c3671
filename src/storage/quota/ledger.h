/* Ledgers, which record a user's bytes and recent writes in each table. For use only within this directory; ledger.c
 * describes the format.
 *
 * A user has one ledger for USER tables and one for SHARED tables, because different writer threads may own their
 * shards. Entries of dropped tables and expired entries do not count, so DROP TABLE and the sweeps of history and
 * tombstones never have to update a ledger. */
#ifndef KL_STORAGE_QUOTA_LEDGER_H
#define KL_STORAGE_QUOTA_LEDGER_H

#include "storage/quota/quota.h"

/* Categories of storage usage. The values are stored on disk. */
enum kl__usage_kind {
    /* Table rows; rows of a SHARED table count toward their writer's usage only for KL__SHARED_USAGE_S seconds. */
    KL__USAGE_ROWS,
    KL__USAGE_FILES,         /* uploaded files, which count until they are removed */
    KL__USAGE_HISTORY,       /* history, which counts for the table's HISTORY period */
    KL__USAGE_AGENT_HISTORY, /* history of agent writes, which counts for at least KL__AGENT_HISTORY_SECONDS */
    KL__USAGE_DELETED,       /* tombstones, which count for the table's DELETED_RETENTION_HOURS */
    KL__USAGE_UNDO_HISTORY,  /* history written by UNDO, which counts as long as KL__USAGE_AGENT_HISTORY */
    KL__USAGE_KINDS,         /* the number of kinds that count bytes */
    /* Marks the table's rows and files as measured for USER_BYTES. The amount is the table's bytes_since plus 1. */
    KL__USAGE_MEASURED = 16,
    KL__USAGE_WRITES /* plus an enum kl_period: the rows written in the period that began at first_s */
};
/* How long rows written to a SHARED table count toward their writer's usage. Such rows do not record who wrote them, so
 * another user's DELETE cannot release their bytes. */
#define KL__SHARED_USAGE_S (30 * 86400)

extern const int64_t kl__period_s[KL_PERIODS]; /* the length of each period of USER_WRITES */

struct kl__ledger_entry {
    uint32_t table;
    enum kl__usage_kind kind;
    int64_t first_s, last_s; /* times at which bytes were first and last added to this entry */
    uint64_t amount;
    uint64_t amount_read; /* the amount when the ledger was read; not stored */
};
struct kl__ledger {
    struct kl_engine *engine;
    const struct kl_cat *cat;
    int64_t now_s;
    struct kl_slice user; /* id of the ledger's user; not owned by the ledger */
    bool is_shared;
    struct kl_snapshot *snap; /* the snapshot that kl__ledger_read uses outside a batch, or NULL; borrowed */
    /* the user's quota when the size of the user's data was measured; 0 if it was never measured */
    uint64_t measured_for;
    struct kl__ledger_entry *entries; /* usage entries, oldest first */
    size_t n, cap;
};
/* Initializes an empty ledger for the user's USER tables, or for SHARED tables. */
void kl__ledger_init(
    struct kl__ledger *l, struct kl_engine *e, const struct kl_cat *cat, struct kl_slice user, bool is_shared);
/* Frees the ledger's entries. */
void kl__ledger_deinit(struct kl__ledger *l);
/* Builds the ledger's key in *ret, and returns the shard that stores it. */
uint16_t kl__ledger_key(const struct kl__ledger *l, struct kl_key *ret);
/* Returns the batch of a shard if `w` is the writer that owns it, and otherwise NULL. `w` may be NULL. */
struct kl_batch *kl__owned_batch(const struct kl__writer *w, uint16_t shard);
/* Reads the ledger, through the batch of its shard if `w` owns it. A missing ledger stays empty. `w` may be NULL. */
enum kl_rc kl__ledger_read(struct kl__ledger *l, const struct kl__writer *w, struct kl_err *err);
/* Adds the ledger to the batch of its shard, omitting entries that no longer count. */
void kl__ledger_write(const struct kl__ledger *l);
/* Adds bytes to a table's entry of this kind. A negative amount is subtracted, but the table's usage never drops below
 * zero. */
void kl__ledger_add(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind, int64_t bytes);
/* Counts written rows in each period that the table's USER_WRITES limits. */
void kl__ledger_add_writes(struct kl__ledger *l, const struct kl_table *t, uint64_t rows);
/* Returns a copy of the table's unexpired entry of a kind that has at most one, or an entry of zeros. */
struct kl__ledger_entry kl__ledger_get(const struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind);
/* Replaces the amount of a kind that never expires. */
void kl__ledger_set(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind, uint64_t amount);
/* Returns the Unix time at which the period of a KL__USAGE_WRITES entry ends. */
int64_t kl__ledger_reset_s(const struct kl__ledger_entry *en);
/* Returns true if the table has USER_BYTES, and the user's data in it has to be measured. */
bool kl__ledger_lacks_table(const struct kl__ledger *l, const struct kl_table *t);
/* Adds the bytes of the ledger's unexpired entries to `usage`. */
void kl__ledger_sum(const struct kl__ledger *l, struct kl__usage *usage);
/* Returns true if the user's data has to be measured, because the ledger is new, the limit has changed, or
 * kl__ledger_request_recount was called. */
bool kl__ledger_is_incomplete(const struct kl__ledger *l, uint64_t limit);
/* Requests that the user's data be measured again after a rejected write, if the usage in the ledger may be too high. A
 * flush removes the values of dropped columns, so deleting those rows releases fewer bytes than they were charged.
 * Takes effect at most once in ten minutes per user. May be called from any thread. */
void kl__ledger_request_recount(const struct kl__ledger *l);
/* Withdraws the request of kl__ledger_request_recount after a measurement has been stored. */
void kl__ledger_clear_recount(const struct kl__ledger *l);

/* Returns the bytes charged for a stored row or tombstone, or 0 for an empty slice. */
int64_t kl__row_cost(struct kl_slice row);
/* Returns the bytes charged for a file. */
int64_t kl__file_cost(const struct kl_file_column_record *f);

/* ---- changes.c ---- */
/* Returns the user's slot in the cache of users who have never had a storage quota, and sets *ret_stamp to the
 * value that the slot holds if this user is cached. */
_Atomic uint64_t *kl__untracked_slot(struct kl_engine *e, struct kl_slice user, uint64_t *ret_stamp);

/* ---- usage.c ---- */
/* Sets *ret to the storage limit of the account with this id, or to 0 if it has no limit or does not exist. */
enum kl_rc kl__quota_limit_of(struct kl_engine *e, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Sums the usage in the user's two ledgers (for USER and SHARED tables) and durable streams. Reads through the batches
 * of the shards that `w` owns; `w` may be NULL. */
enum kl_rc kl__usage_sum(const struct kl__ledger *own, const struct kl__ledger *shared, const struct kl__writer *w,
    struct kl__usage *ret, struct kl_err *err);

/* ---- table_limits.c ---- */
/* Returns KL_E_QUOTA if the table has grown since the ledger was read, and exceeds its USER_BYTES. */
enum kl_rc kl__quota_check_bytes(const struct kl__ledger *l, const struct kl_table *t, struct kl_err *err);
/* Returns KL_E_QUOTA if the writes that were added to a user's two ledgers exceed the USER_WRITES of a table. */
enum kl_rc kl__quota_check_writes(const struct kl__ledger *own, const struct kl__ledger *shared, struct kl_err *err);

#define KL__MEASURED_SLOTS 16384
#define KL__UNTRACKED_SLOTS 4096
#define KL__RECOUNT_SLOTS 256
#define KL__EXCEEDED_SLOTS 4096
struct kl__quotas {
    kl__stream_bytes *stream_bytes;
    struct kl__unused_ids *unused_ids;
    /* A cache of the users who have never had a storage limit, which saves two reads per statement. Each slot holds
     * the hash of a user id plus kl_tokens_changed_at, which increases when the account changes. Accessed from any
     * thread. */
    _Atomic uint64_t untracked[KL__UNTRACKED_SLOTS];
    /* Hashes of the partitions that were found to be measured for USER_BYTES, which saves a writer thread one read per
     * statement. An entry is only a hint, because the commit checks the ledger. */
    _Atomic uint64_t measured[KL__MEASURED_SLOTS];
    /* The monotonic time until which kl__quota_was_exceeded returns true, indexed by the hash of the user id. */
    _Atomic int64_t exceeded_until_ms[KL__EXCEEDED_SLOTS];
    /* Pending requests of kl__ledger_request_recount, indexed by the hash of the user id. A collision only postpones a
     * measurement. */
    struct kl__recount {
        _Atomic uint64_t user_hash; /* hash of the user id; 0 if no request is pending */
        _Atomic int64_t requested_s;
    } recounts[KL__RECOUNT_SLOTS];
};

#endif
