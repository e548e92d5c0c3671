/* Execution of backup schedules. Their records are defined in catalog/catalog.h. A run has these steps:
 *
 *   1. When the schedule is due, the start of the run is recorded.
 *   2. A `backup` job writes to a directory that is named after the schedule and the start time.
 *   3. If the job fails, a new run with a new start time begins after a delay. If it succeeds, the backup is
 *      recorded, a `backup_cleanup` job removes the oldest ones, and the schedule waits for its next regular time.
 *
 * Once a second, a timer compares the schedule records with the list of jobs, so each step is repeated or
 * resumed after a crash or restart. If runs were missed in the meantime, one backup is made, and later runs return to
 * the original times.
 *
 * A backup's manifest names the job that created it. Cleanup removes a backup only if the schedule has recorded it and
 * the manifest still names the recorded job. */
#ifndef KL_ADMIN_BACKUP_SCHEDULE_H
#define KL_ADMIN_BACKUP_SCHEDULE_H

#include "admin/backup/backup.h"

/* Starts the scheduled backups that are due, and records the results of finished ones. Called once a second by a
 * timer. */
void kl__schedules_poll(struct kl_engine *e);
extern const struct kl__job_kind kl__backup_cleanup_kind;
/* Returns the schedule's first regular run time after `us`. */
int64_t kl__schedule_after(const struct kl_backup_schedule *s, int64_t us);
/* Builds the location of the backup that the schedule started at `at_us`. Returns KL_E_NOT_FOUND if its storage no
 * longer exists. */
enum kl_rc kl__schedule_path(struct kl_engine *e, const struct kl_backup_rules *rules,
    const struct kl_backup_schedule *s, int64_t at_us, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);

#define KL__BACKUP_STAMP "-0000-00-00T00-00-00Z" /* follows the schedule's name in the name of a backup */
/* Returns true if the path of a backup ends with such a time. */
bool kl__backup_is_scheduled(const char *backup);
/* The directory or bucket that contains a schedule's backups. */
struct kl__schedule_files {
    struct kl_engine *engine;
    struct kl_object_store *blob;
    struct kl__open_storage *storage; /* owns `blob`, unless it is NULL */
    char path[KL_BACKUP_PATH_MAX];    /* within `blob` */
};
/* Opens the location of a scheduled backup, and sets f->path to the schedule's name followed by `suffix`. Returns
 * KL_E_NOT_FOUND if the directory does not exist. f->engine must be set for a storage. */
enum kl_rc kl__schedule_files_open(struct kl__schedule_files *f, const struct kl_backup_rules *rules,
    const char *backup, const char *suffix, struct kl_err *err);
/* Closes the location, also if opening it has failed. */
void kl__schedule_files_close(struct kl__schedule_files *f);
#define kl__auto_schedule_files __attribute__((cleanup(kl__schedule_files_close))) struct kl__schedule_files

/* Returns a shallow copy of the schedule without its run state, because its backups belong to the server that created
 * them. The copy is paused only if an administrator has paused the schedule. */
struct kl_backup_schedule kl__schedule_without_state(const struct kl_backup_schedule *s);
/* Pauses a schedule for a restore. Unless an administrator had paused it, the schedule is then stopped: it has an error
 * without a failure, until it is resumed or paused explicitly. */
void kl__schedule_stop(struct kl_backup_schedule *s);
/* Returns true if a restore has paused the schedule, and no administrator has altered it since. */
bool kl__schedule_is_stopped(const struct kl_backup_schedule *s);
extern const struct kl__problem_kind kl__schedule_stopped_problem;
/* Makes the schedule due now, so that its next run starts immediately unless it is paused. Waits for the metadata
 * writer thread. Returns KL_E_NOT_FOUND if the schedule was dropped. */
enum kl_rc kl__schedule_run_now(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl_err *err);
/* Receives the start time and the manifest of a backup. */
typedef enum kl_rc kl__visit_scheduled_backup(
    void *ctx, int64_t at_us, const struct kl__backup_summary *backup, struct kl_err *err);
/* Visits the complete backups in the schedule's location that have its name, whichever database made them. Skips those
 * whose manifest cannot be decoded. Blocks. */
enum kl_rc kl__schedule_each_backup(struct kl_engine *e, const struct kl_backup_schedule *s,
    kl__visit_scheduled_backup *visit, void *ctx, const struct kl_deadline *until, struct kl_err *err);
/* Adds those backups to the schedule's record, so that KEEP applies to the ones of the original database. Blocks. */
enum kl_rc kl__schedule_adopt_backups(
    struct kl_engine *e, const struct kl_backup_schedule *s, const struct kl_deadline *until, struct kl_err *err);

/* ---- schedules WITH LOG (log_reader.c) ---- */
/* Creates an empty set of log readers, which copy new commits to the logs of backups. The caller frees it with
 * kl__log_readers_free. */
struct kl__log_readers *kl__log_readers_new(struct kl_engine *e);
void kl__log_readers_free(struct kl__log_readers *all); /* Frees all log readers. Call before the store is closed. */
/* Schedules a pass of the log reader thread, which copies new commits to the backups, unless a pass is already pending.
 * Called once a second by a timer. */
void kl__log_readers_poll(struct kl_engine *e);
/* Writes all commits so far to the logs of the backups, and waits for that pass. Errors are only logged. Call on a job
 * thread. */
void kl__log_readers_flush(struct kl_engine *e);
/* Writes the remaining commits to the logs of the backups at shutdown, within a time limit. Call after the log reader
 * thread has stopped, and on a single server also after the writer threads. */
void kl__log_readers_final_flush(struct kl_engine *e);

#endif
