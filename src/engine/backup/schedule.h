/* Backup schedules at work. Their records: catalog/catalog.h.
 *
 *   due ──> a record of the run ──> a job `backup` into a folder named after schedule and moment
 *              ^                       │ failed: after a pause, with a new moment
 *              └── the next regular time ── whole: recorded ──> a job `backup_cleanup`: the oldest go
 *
 * The background thread looks once a second and compares the records with the list of jobs, so that each step is
 * repeated or continued after whatever ended the server. A time that passed meanwhile is made up once, the next one is
 * in step with the first again.
 *
 * A backup says which job made it. Only those that the schedule has recorded, and that still say so, are removed. */
#ifndef KL_ENGINE_BACKUP_SCHEDULE_H
#define KL_ENGINE_BACKUP_SCHEDULE_H

#include "engine/backup/backup.h"

/* On the background thread, once a second. */
void kl__schedules_look(struct kl_engine *e);
extern const struct kl__job_kind kl__backup_cleanup_kind;
/* The first regular time after `us`. */
int64_t kl__schedule_after(const struct kl_backup_schedule *s, int64_t us);
/* Where the backup of that moment lies. KL_E_NOT_FOUND: the storage is gone. */
enum kl_rc kl__schedule_path(struct kl_engine *e, const struct kl_backup_rules *rules,
    const struct kl_backup_schedule *s, int64_t at_us, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);

/* Without its state: what it has made belongs to the server that made it. */
struct kl_backup_schedule kl__schedule_plain(const struct kl_backup_schedule *s);
/* One that is active begins its next run at once. */
enum kl_rc kl__schedule_hurry(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl_err *err);

/* ---- schedules WITH LOG (log_reader.c) ---- */
struct kl__log_readers *kl__log_readers_new(struct kl_engine *e);
void kl__log_readers_free(struct kl__log_readers *all); /* before the store is closed */
/* A thread of its own reads the store's log for them: on the background thread, once a second. */
void kl__log_readers_look(struct kl_engine *e);
/* What was committed until now is with the backups when it returns. On a thread of jobs. */
void kl__log_readers_close(struct kl_engine *e);
/* The same when the server stops, after that thread has, and a single server's writers. */
void kl__log_readers_end(struct kl_engine *e);

#endif
