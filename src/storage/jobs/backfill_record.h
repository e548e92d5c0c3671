/* The records of incomplete backfills (request/migration/backfill.h). The Raft group that ran the statement stores
 * them.
 *
 *   KL_META_ALL_USERS u8 | 'b' | table u32 be | fingerprint u64 be | column u64 be   -> job number i64 le, or 0
 *
 * All functions block, so they must not be called on an event loop or a writer thread. */
#ifndef KL_STORAGE_JOBS_BACKFILL_RECORD_H
#define KL_STORAGE_JOBS_BACKFILL_RECORD_H

#include "storage/jobs/tasks.h"

#define KL__BACKFILL_TABLE UINT64_MAX          /* instead of a column: the statement uses the table's rows */
#define KL__BACKFILL_EXPORTED (UINT64_MAX - 1) /* instead of a column: it copies them out of the namespace */
#define KL__BACKFILL_LOST (UINT64_MAX - 2)     /* instead of a column: a group may have lost records of the table */

/* These bits of a column hash the triggers and functions that may read it. They are 0 if the statement itself does. */
#define KL__BACKFILL_CODE_MASK ((uint64_t)INT32_MAX << 32)

/* The upper half of a fingerprint identifies the statement's target. The lower half is a hash of the statement, or 0
 * if it has no conditions and so covers every row. */
#define KL__BACKFILL_TARGET_MASK (UINT64_MAX << 32)
#define KL__BACKFILL_UNCOMMITTED 2ULL /* a flag in the lower half: the statement over all users has not committed */
#define KL__BACKFILL_ANY_TARGET (1ULL << 32) /* the fingerprint of a query whose rows go to an unknown or new table */
/* The same for a column that the query's routine only assigns, so that a repetition may overwrite it. */
#define KL__BACKFILL_ROUTINE_TARGET (KL__BACKFILL_ANY_TARGET | 4)

struct kl__backfill {
    uint32_t table;
    uint64_t fingerprint; /* identifies what the statement writes; never 0 */
    uint64_t column;      /* the id of a column that it reads */
    int64_t job;          /* the number of the write over all users, or 0 */
};
struct kl__backfills {
    struct kl__backfill *items;
    size_t n, cap;
};

/* Returns true if `done`, which has run over all users, releases a record. Fingerprint 0 releases its whole table. */
bool kl__backfill_releases(const struct kl__backfill *done, const struct kl__backfill *record);
/* Appends an entry. */
void kl__backfills_add(struct kl__backfills *list, struct kl__backfill entry);
/* Frees the list. */
void kl__backfills_deinit(struct kl__backfills *list);
/* Commits the entries. Writes nothing if they have no job and are already stored. */
enum kl_rc kl__backfills_store(struct kl_engine *e, const struct kl__backfills *list, struct kl_err *err);
/* Appends the records of all groups. With sharding, this and the following functions need the leader of group 0.
 * `until` and `budget` are as in struct kl__task_request. */
enum kl_rc kl__backfills_load(struct kl_engine *e, const struct kl_deadline *until, struct kl__delay_budget *budget,
    struct kl__backfills *list, struct kl_err *err);
/* Appends the records of this group. */
enum kl_rc kl__backfills_load_own(struct kl_engine *e, struct kl__backfills *list, struct kl_err *err);
/* Deletes the records of all groups that an entry releases. */
enum kl_rc kl__backfills_delete(struct kl_engine *e, const struct kl__backfills *list, const struct kl_deadline *until,
    struct kl__delay_budget *budget, struct kl_err *err);
/* Deletes the records of a job that has succeeded, and those of the statements that it has repeated. */
enum kl_rc kl__backfills_complete_job(struct kl_engine *e, int64_t number, struct kl_err *err);
/* Stores the records of all groups in group 0, before a group is removed. */
enum kl_rc kl__backfills_gather(struct kl_engine *e, const struct kl_deadline *until, struct kl_err *err);
/* Adds a KL__BACKFILL_LOST record for each USER table to a batch of group 0. Does not block. */
void kl__backfills_put_lost(struct kl_engine *e, struct kl_batch *b);

/* Returns true if a key of KL_CF_META is that of a record. Does not block. */
bool kl__backfill_is_key(struct kl_slice key);
/* Stores a record of a backup for table `to`, if it belongs to table `from`. `name` is its key without the first
 * byte. */
enum kl_rc kl__backfill_restore(
    struct kl_engine *e, struct kl_slice name, uint32_t from, uint32_t to, struct kl_err *err);

extern const struct kl__task_kind kl__backfills_task; /* deletes some of a group's records, and lists the others */

#endif
