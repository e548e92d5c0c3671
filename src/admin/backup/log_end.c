/* Implements log_end.h. */
#include "admin/backup/log_end.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/parts.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

/* Lowers *end_us to the end of the log of one backup or part, which is 0 if it has no log. */
static enum kl_rc limit_to_log(const struct kl__restore_run *run, const char *location, const struct kl_backup *b,
    int64_t *end_us, struct kl_err *err) {
    /* Opening a missing local log would create it, but the backup may be read-only. */
    bool is_local = b->node == 0 && !kl__backup_is_remote(location);
    if (is_local && faccessat(b->data_fd, KL_BACKUP__LOG, F_OK, 0) != 0 && errno == ENOENT) {
        *end_us = 0;
        return KL_OK;
    }

    struct kl__backup_location paths;
    struct kl__log_dir *dir;
    kl_autofree struct kl__log_file *files = NULL;
    size_t n;
    KL_TRY(kl__backup_location(run->engine, &paths, err));
    const struct kl__log_location source = {&paths.rules, location, b->node};
    KL_TRY(kl__log_dir_open(run->engine, &source, (struct kl_deadline){.cancelled = run->stop}, &dir, err));
    enum kl_rc rc = kl__log_files(dir, b->info.position, &files, &n, err);
    bool has_gap = kl__log_has_gap(dir);
    kl__log_dir_close(dir);
    KL_TRY(rc);

    if (has_gap) {
        __attribute__((cleanup(kl_buf_deinit))) struct kl_buf time = {0};
        kl_rfc3339(&time, n > 0 ? files[n - 1].until_us : b->info.taken_us);
        kl_fail(err, KL_E_CORRUPT, "a file of the backup's log is missing after %.*s", KL_FMT(kl_buf_view(&time)));
        kl_err_hint(err, "Copy the backup again, or %s.", n > 0 ? "use TO TIMESTAMP with that time" : "omit TO LATEST");
        return KL_E_CORRUPT;
    }
    *end_us = n > 0 ? KL_MIN(*end_us, files[n - 1].until_us) : 0;
    return KL_OK;
}

enum kl_rc kl__restore_log_end(const struct kl__restore_run *run, int64_t *ret_us, struct kl_err *err) {
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    int64_t end_us = INT64_MAX;
    KL_TRY(limit_to_log(run, run->location, run->backup, &end_us, err));

    /* All groups stop at the same time, because the rows of a part depend on the definitions in the main log. */
    for (size_t i = 0; end_us != 0 && i < info->n_parts; i++) {
        __attribute__((cleanup(kl__part_close))) struct kl__open_part part;
        KL_TRY(kl__part_open(run->engine, run->location, &info->parts[i], &part, err));
        KL_TRY(limit_to_log(run, part.location, part.backup, &end_us, err));
    }
    *ret_us = end_us >= info->taken_us ? end_us : 0;
    return KL_OK;
}

void kl__restore_report_log(const struct kl__restore_run *run, bool is_latest) {
    struct kl_err err = {0};
    int64_t end_us = run->restore_time_us;
    if (run->backup == NULL || (!is_latest && end_us != 0)) {
        return;
    }
    if (!is_latest && kl__restore_log_end(run, &end_us, &err) != KL_OK) {
        kl__job_add_message(run->job, "warning: the backup's log was not used, and cannot be read: %s", err.msg);
        return;
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf text = {0};
    kl_rfc3339(&text, end_us != 0 ? end_us : kl_backup_info(run->backup)->taken_us);
    const struct kl_slice time = kl_buf_view(&text);
    if (is_latest && end_us != 0) {
        kl__job_add_message(run->job, "replayed the log up to %.*s", KL_FMT(time));
    } else if (is_latest) {
        kl__job_add_message(run->job, "warning: no log continues the backup, which was taken at %.*s", KL_FMT(time));
    } else if (end_us != 0) {
        kl__job_add_message(
            run->job, "warning: the backup's log up to %.*s was not used (add TO LATEST to replay it)", KL_FMT(time));
    }
}
