/* Ledgers: how many bytes a user has in each table. For the files of this folder; ledger.c has the format.
 *
 * A user has one ledger for USER tables and one for SHARED tables, because different writers may own their shards.
 * Entries of dropped tables and expired entries do not count, so DROP TABLE and the sweeps of history and tombstones
 * never have to update a ledger. */
#ifndef KL_ENGINE_QUOTA_LEDGER_H
#define KL_ENGINE_QUOTA_LEDGER_H

#include "engine/quota/quota.h"

/* Stored on disk. */
enum kl__usage_kind {
    KL__USAGE_ROWS,          /* in a SHARED table, expires after KL__SHARED_USAGE_S */
    KL__USAGE_FILES,         /* never expires */
    KL__USAGE_HISTORY,       /* expires with the table's HISTORY */
    KL__USAGE_AGENT_HISTORY, /* is kept for at least KL__AGENT_HISTORY_SECONDS */
    KL__USAGE_DELETED,       /* expires with the table's DELETED_RETENTION_HOURS */
    KL__USAGE_UNDO_HISTORY,  /* is kept as long as KL__USAGE_AGENT_HISTORY */
    KL__USAGE_KINDS
};
/* Rows of a SHARED table do not record who wrote them, so another user's DELETE cannot release their bytes. */
#define KL__SHARED_USAGE_S (30 * 86400)

struct kl__ledger_entry {
    uint32_t table;
    enum kl__usage_kind kind;
    int64_t first_s, last_s; /* times of the first and the last addition */
    uint64_t bytes;
};
struct kl__ledger {
    struct kl_engine *engine;
    const struct kl_cat *cat;
    int64_t now_s;
    struct kl_slice user; /* borrowed */
    bool is_shared;
    bool exists;                      /* in the store */
    uint64_t measured_for;            /* the limit under which the rows were measured; 0: they never were */
    struct kl__ledger_entry *entries; /* oldest first */
    size_t n, cap;
};
/* Initializes an empty ledger for the user's USER tables, or for SHARED tables. */
void kl__ledger_init(
    struct kl__ledger *l, struct kl_engine *e, const struct kl_cat *cat, struct kl_slice user, bool is_shared);
/* Frees the entries. */
void kl__ledger_deinit(struct kl__ledger *l);
/* Returns the ledger's key, and the shard that has it. */
uint16_t kl__ledger_key(const struct kl__ledger *l, struct kl_key *ret);
/* Returns the batch of a shard if `w` is the writer that owns it, and otherwise NULL. `w` may be NULL. */
struct kl_batch *kl__owned_batch(const struct kl__writer *w, uint16_t shard);
/* Reads the ledger, through the batch of its shard if `w` owns it. A missing ledger stays empty. `w` may be NULL. */
enum kl_rc kl__ledger_read(struct kl__ledger *l, const struct kl__writer *w, struct kl_err *err);
/* Puts the ledger into the batch of its shard, without the entries that no longer matter. */
void kl__ledger_write(const struct kl__ledger *l);
/* Adds bytes to a table's entry, or subtracts as many of them as the table has. */
void kl__ledger_add(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind, int64_t bytes);
/* Adds the entries that still count to `usage`. */
void kl__ledger_sum(const struct kl__ledger *l, struct kl__usage *usage);
/* Returns true if the user's data has to be measured, because the ledger is new, the limit has changed, or
 * kl__ledger_doubt was called. */
bool kl__ledger_is_incomplete(const struct kl__ledger *l, uint64_t limit);
/* Requests a new measurement after a rejected write, if the ledger may be too high: a flush removes the values of
 * dropped columns, so deleting those rows releases less than they were counted with. Has an effect at most once in ten
 * minutes for a user. Any thread. */
void kl__ledger_doubt(const struct kl__ledger *l);
/* Withdraws that request, because a measurement has been stored. */
void kl__ledger_trust(const struct kl__ledger *l);

/* Returns the bytes that a stored row or tombstone counts for; 0 for an empty slice. */
int64_t kl__row_cost(struct kl_slice row);
/* Returns the bytes that a file counts for. */
int64_t kl__file_cost(const struct kl_file *f);

/* ---- usage.c ---- */
/* Returns the limit of the account with this name, or 0 if it has none or does not exist. */
enum kl_rc kl__quota_limit_of(struct kl_engine *e, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Sums the user's two ledgers and durable streams. `w` is as for kl__ledger_read. */
enum kl_rc kl__usage_sum(const struct kl__ledger *own, const struct kl__ledger *shared, const struct kl__writer *w,
    struct kl__usage *ret, struct kl_err *err);

#define KL__UNTRACKED_SLOTS 4096
#define KL__DOUBT_SLOTS 256
struct kl__quotas {
    kl__stream_bytes *stream_bytes;
    /* A cache of the users who have neither a limit nor a ledger, which saves two reads per statement. Each slot holds
     * the hash of a name plus kl_tokens_generation, which rises when an account changes. Any thread. */
    _Atomic uint64_t untracked[KL__UNTRACKED_SLOTS];
    /* The requests of kl__ledger_doubt, by the hash of a name. A collision only postpones a measurement. */
    struct kl__doubt {
        _Atomic uint64_t user_hash; /* 0: no request */
        _Atomic int64_t requested_s;
    } doubts[KL__DOUBT_SLOTS];
};

#endif
