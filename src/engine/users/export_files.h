/* EXPORT USER DATA: what a user owns, as one zip file to download.
 *
 *   <exports>/<user>/<YYYYMMDD-HHMMSS>.<job id>.zip
 *
 * The files are the only record of exports that are done: one appears there when it is whole. Clients call it
 * export-<user>-<YYYYMMDD-HHMMSS>. Everything here may block: for pool threads and jobs. export_job.c writes them. */
#ifndef KL_ENGINE_USERS_EXPORT_FILES_H
#define KL_ENGINE_USERS_EXPORT_FILES_H

#include "engine/jobs/jobs.h"

#define KL__EXPORT_STAMP_LEN 15 /* of its time: 20260131-235959 */

struct kl__export_file {
    struct kl_slice user;
    char stamp[KL__EXPORT_STAMP_LEN + 1];
    char job[KL__JOB_ID_BYTES];
    int64_t created_us;
    uint64_t bytes;
    const char *path;
};
/* Stops at the first code that is not KL_OK. What it is given is gone after the call. */
typedef enum kl_rc kl__export_visit(void *ctx, const struct kl__export_file *f);
/* Newest last. */
enum kl_rc kl__exports_each(struct kl_engine *e, struct kl_slice user, kl__export_visit *visit, void *ctx);
enum kl_rc kl__exports_of_all(struct kl_engine *e, kl__export_visit *visit, void *ctx);

/* Queues the job. KL_E_EXISTS: the user has had one today, or it is under way. */
enum kl_rc kl__export_submit(
    struct kl_engine *e, struct kl_slice user, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
extern const struct kl__job_kind kl__export_kind;
/* Key of a user's jobs: one at a time. */
#define KL__EXPORT_KEY "export:"
/* Fills in stamp, job and created_us. False: it is no name of an export's file. */
bool kl__export_read_name(const char *name, struct kl__export_file *ret);
char *kl__export_place(const struct kl_engine *e, struct kl_slice user, const char *name); /* its path; to be freed */
/* A whole file of the temporary folder takes that place, durably. */
enum kl_rc kl__export_put(const char *file, const char *path, struct kl_err *err);

/* ---- in a cluster (export_replicas.c) ---- */
void kl__exports_serve(struct kl_engine *e); /* the other ends of these calls; once */
/* All members that answer take the new export. KL_E_IO: they are no majority. Alone: KL_OK. */
enum kl_rc kl__export_spread(
    struct kl_engine *e, struct kl_slice user, const char *path, const _Atomic bool *stop, struct kl_err *err);
/* Fetches the exports of a user (empty: of all) that other members have and this one lacks. False: try again. */
bool kl__exports_fetch(struct kl_engine *e, struct kl_slice user);

/* Removes those that are older than they are kept. */
void kl__exports_sweep(struct kl_engine *e);
/* Removes all of a user's. */
enum kl_rc kl__exports_remove(struct kl_engine *e, struct kl_slice user, struct kl_err *err);

#endif
