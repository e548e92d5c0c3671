/* Keeps the SHARED rows of erased users out of a restore. Runs on the job's thread.
 *
 * The load cannot omit those rows, because foreign keys and triggers decide what an erasure changes. New tables are
 * therefore published closed (closed_tables.h), and are reopened when the erasures have been repeated. A restore
 * in place filters the rows that it copies, and closes its table only if the filter is not enough. Finally, the job
 * scrubs the files to which the rows were loaded. */
#ifndef KL_ADMIN_BACKUP_RESTORE_ERASURES_H
#define KL_ADMIN_BACKUP_RESTORE_ERASURES_H

#include "admin/backup/restore/restore.h"
#include "modules/users/erasure/shared.h"

/* Prepares a zeroed *x for the users who were erased since the restored time. If there are none, it stays zeroed. */
enum kl_rc kl__restore_erasure_init(struct kl__restore_run *run, struct kl__shared_erasure *x, struct kl_err *err);
/* Closes the run's SHARED tables if erased users can own rows in them. Call last in a catalog change whose context is
 * the run. */
enum kl_rc kl__restore_close_tables(struct kl__ddl_change *c, struct kl_err *err);
/* Reopens the tables whose ids are the keys of the map. */
enum kl_rc kl__restore_reopen_tables(struct kl__restore_run *run, struct kl_map *tables, struct kl_err *err);
/* Repeats the erasures in the SHARED tables that `is_restored` accepts, and reopens them. Is idempotent. Call it
 * after the tables are published, including in a job that resumes. */
enum kl_rc kl__restore_repeat_erasures(struct kl__restore_run *run,
    bool (*is_restored)(const struct kl__restore_run *run, const struct kl_table *t), struct kl_err *err);
/* Requests the erasures again that the log has requested, but whose accounts the restore has created. Without that, a
 * backup that lacks their receipts would give those users another grace period. Blocks. */
enum kl_rc kl__restore_resume_erasures(struct kl__restore_run *run, struct kl_err *err);
/* Removes the erased rows from all files. If a node or storage is unavailable, warns and submits a scrub job. */
enum kl_rc kl__restore_scrub(struct kl__restore_run *run, struct kl_err *err);
/* Queues a job that scrubs all files after the current restore, and retries until it succeeds. Blocks. */
enum kl_rc kl__scrub_submit(struct kl_engine *e, struct kl_err *err);
extern const struct kl__job_kind kl__scrub_kind;

/* A recovery of group 0 loses its jobs. With sharding, a global record therefore marks each unscrubbed load:
 *
 *   key     KL_META_RESTORED u8 | '!' | job id
 *   value   version u8 (1) */

/* Adds the run's record to the batch that precedes its load. */
void kl__scrub_put_pending(const struct kl__restore_run *run, struct kl_batch *batch);
/* Deletes the record of a run that has ended, unless a scrub job or another run will do so. Blocks. */
void kl__scrub_delete_pending(const struct kl__restore_run *run);
/* Submits a scrub job if a record has no job. Runs on the leader's background thread. */
void kl__scrub_poll(struct kl_engine *e);

/* ---- restoring in place (filter.c) ---- */
struct kl__row_filter {
    struct kl_table *target;
    const struct kl_table *decoder; /* the definition that decodes the loaded rows */
    bool is_active;                 /* out: erased users can have rows in the table */
    bool is_incomplete;             /* out: a row passes that only the repeated erasure can delete or change */
    uint64_t n_filtered;            /* out: number of omitted and changed rows */
    /* private */
    struct kl__shared_erasure erasure;
    struct kl__ownership ownership;
    struct kl_map omitted; /* set of the keys by which the table's own rows could reference omitted ones */
    struct kl_arena arena;
};
/* Prepares a filter whose tables are set. May read the loaded rows. Always call deinit later. */
enum kl_rc kl__row_filter_init(
    struct kl__row_filter *f, struct kl__restore_run *run, const struct kl__partition_at *loaded, struct kl_err *err);
/* Frees the filter's memory, and zeroes it. Accepts a zeroed struct. */
void kl__row_filter_deinit(struct kl__row_filter *f);
/* Returns KL_E_ROW_FILTERED if an active filter omits the row. Otherwise, sets *ret to the values to copy, by their
 * positions in f->decoder. They are valid until the next call. */
enum kl_rc kl__row_filter_apply(
    struct kl__row_filter *f, const struct kl_row_view *view, struct kl_val **ret, struct kl_err *err);

#endif
