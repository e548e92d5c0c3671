/* The records of a job that runs a write for all users (engine/all_users_job.c). Integers in values are varints.
 *
 *   KL_META_ALL_USERS u8 | 's' | number u64 be   -> the statement; see all_users_job.c
 *   KL_META_ALL_USERS u8 | 'p' | number u64 be   -> format u8 1 | the fields of kl__all_users_progress, in order
 *
 * Both are written before the job is submitted. They are deleted by the statement that has waited for the job, or else
 * by a sweep. The functions may be called on any thread that may block, unless noted. */
#ifndef KL_STORAGE_JOBS_ALL_USERS_RECORD_H
#define KL_STORAGE_JOBS_ALL_USERS_RECORD_H

#include "storage/jobs/jobs.h"

#define KL__ALL_USERS_TABLES_MAX 64
#define KL__ALL_USERS_TASK "all_users"
#define KL__ALL_USERS_KEY_BYTES 32

struct kl__all_users_progress {
    int64_t saved_us;
    size_t n_tables;
    uint32_t tables[KL__ALL_USERS_TABLES_MAX]; /* the target, followed by the tables that the statement reads */
    char last_user[KL_USER_ID_MAX + 1];        /* the statement has run for the accounts up to this id */
    uint64_t affected, unchanged;              /* numbers of rows, as in struct kl__write */
    uint64_t skipped;                          /* number of accounts that were omitted because of their role */
    bool is_complete;
    struct kl_err error; /* its rc is KL_OK unless the write has failed */
};

/* Appends a progress record with the current time. */
void kl__all_users_encode_progress(const struct kl__all_users_progress *p, struct kl_buf *out);
/* Decodes a progress record, or returns KL_E_CORRUPT. */
enum kl_rc kl__all_users_decode_progress(
    struct kl_slice record, struct kl__all_users_progress *ret, struct kl_err *err);
/* Formats the key under which the job is submitted. */
struct kl_slice kl__all_users_job_key(int64_t number, char out[KL__ALL_USERS_KEY_BYTES]);
/* Returns true if the job is queued or running. May be called on an event loop. */
bool kl__all_users_job_is_active(struct kl_engine *e, int64_t number);
/* Commits the progress and, unless it is empty, the statement. Deletes both records if `progress` is NULL.
 * Does not overwrite the progress of a Raft group's task, which has a negative number. */
enum kl_rc kl__all_users_save(struct kl_engine *e, int64_t number, const struct kl__all_users_progress *progress,
    struct kl_slice statement, struct kl_err *err);
/* Reads the statement, which the caller releases. */
enum kl_rc kl__all_users_load_statement(struct kl_engine *e, int64_t number, struct kl_pinned *ret, struct kl_err *err);
/* Reads the committed progress. */
enum kl_rc kl__all_users_load_progress(
    struct kl_engine *e, int64_t number, struct kl__all_users_progress *ret, struct kl_err *err);
/* Adds the progress `to` to the commit of the metadata shard, on its writer. Returns KL_E_CONFLICT if the stored
 * position is not that of `from`, which can happen after a commit with an unknown outcome. */
enum kl_rc kl__all_users_advance(struct kl__writer *w, int64_t number, const struct kl__all_users_progress *from,
    const struct kl__all_users_progress *to, struct kl_err *err);
/* Fails if the pending catalog change alters or drops a table that an unfinished job uses. Called on writer 0. */
enum kl_rc kl__all_users_check_catalog(struct kl__writer *w, struct kl_err *err);
/* Fails if an unfinished job uses the table, whose rows a restore would replace. May be called on a writer thread. */
enum kl_rc kl__all_users_check_restore(struct kl_engine *e, uint32_t table, const char *name, struct kl_err *err);
/* Deletes the records of the jobs that ended some time ago. */
void kl__all_users_sweep(struct kl_engine *e);

#endif
