#include "admin/backup/log_end.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/parts.h"
#include "admin/backup/schedule.h"

#include <stdlib.h>

/* The logs of healthy groups end up to one file apart, and a file covers a minute. */
#define USUAL_SPREAD_US (INT64_C(90) * 1000000)

/* The ends of the logs of a backup and its parts. A missing log ends at 0. */
struct log_ends {
    int64_t first_us, last_us;
    unsigned first_group; /* the group whose log ends first */
};

/* Sets *end_us to the end of the log of one backup or part, which is 0 if it has no log. */
static enum kl_rc find_end(struct kl_engine *e, const char *location, const struct kl_backup *b,
    struct kl_deadline until, int64_t *end_us, struct kl_err *err) {
    if (kl__log_is_absent(location, b)) {
        *end_us = 0;
        return KL_OK;
    }

    struct kl__backup_location paths;
    struct kl__log_dir *dir;
    kl_autofree struct kl__log_file *files = NULL;
    size_t n;
    KL_TRY(kl__backup_location(e, &paths, err));
    const struct kl__log_location source = {&paths.rules, location, b->node};
    KL_TRY(kl__log_dir_open(e, &source, until, &dir, err));
    enum kl_rc rc = kl__log_files(dir, b->info.position, &files, &n, err);
    bool has_gap = kl__log_has_gap(dir);
    kl__log_dir_close(dir);
    KL_TRY(rc);

    if (has_gap) {
        return kl__log_fail_gap(b, files, n, err);
    }
    *end_us = n > 0 ? files[n - 1].until_us : 0;
    return KL_OK;
}

/* Reads the ends of all logs. Fails if one has a gap. */
static enum kl_rc find_ends(struct kl_engine *e, const char *location, const struct kl_backup *b,
    struct kl_deadline until, struct log_ends *ret, struct kl_err *err) {
    const struct kl_backup_info *info = kl_backup_info(b);
    int64_t end_us = 0;
    KL_TRY(find_end(e, location, b, until, &end_us, err));
    struct log_ends ends = {end_us, end_us, 0};

    for (size_t i = 0; i < info->n_parts; i++) {
        __attribute__((cleanup(kl__part_close))) struct kl__open_part part;
        KL_TRY(kl__part_open(e, location, &info->parts[i], &part, err));
        KL_TRY(find_end(e, part.location, part.backup, until, &end_us, err));
        ends.last_us = KL_MAX(ends.last_us, end_us);
        if (end_us < ends.first_us) {
            ends.first_us = end_us;
            ends.first_group = info->parts[i].group;
        }
    }
    ends.first_us = ends.first_us >= info->taken_us ? ends.first_us : 0;
    *ret = ends;
    return KL_OK;
}

enum kl_rc kl__backup_log_end(struct kl_engine *e, const char *location, const struct kl_backup *b,
    struct kl_deadline until, int64_t *ret_us, struct kl_err *err) {
    /* All groups stop at the same time, because the rows of a part depend on the definitions in the main log. */
    struct log_ends ends;
    KL_TRY(find_ends(e, location, b, until, &ends, err));
    *ret_us = ends.first_us;
    return KL_OK;
}

enum kl_rc kl__backup_check_no_log(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    struct kl_deadline until, struct kl_err *err) {
    if (kl__backup_in_progress(e, location)) {
        return KL_OK;
    }
    if (kl__backup_is_scheduled(location)) {
        kl__log_readers_flush(e); /* this server may still buffer the whole log */
    }

    kl_autofree char *stage = kl__log_temp_path(e);
    struct kl_backup *b = NULL;
    int64_t end_us = 0;
    enum kl_rc rc = kl__backup_open(e, rules, location, stage, &b, err);
    bool is_open = rc == KL_OK;
    if (is_open) { /* the logs of parts cannot be replayed without the main one */
        rc = find_end(e, location, b, until, &end_us, err);
    }
    kl_backup_close(b);
    kl_dir_discard(stage);
    if (rc == KL_OK && end_us == 0) {
        return KL_OK;
    }

    if (rc == KL_OK) {
        kl_auto_buf time = {0};
        kl_rfc3339(&time, end_us);
        rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "the backup has a log of the changes up to %.*s, so the restore needs a target",
            KL_FMT(kl_buf_view(&time)));
    } else if (rc == KL_E_CORRUPT) { /* it is not this server's data that is corrupt */
        rc = err->rc = KL_E_EXEC;
    }
    if (is_open) {
        kl_err_hint(err, "Add TO LATEST to replay the whole log, TO TIMESTAMP 'time' to replay a part, or WITHOUT LOG "
                         "to discard the changes since the backup.");
    }
    return rc;
}

static void report_time(const struct kl__restore_run *run, const char *before, int64_t us, const char *after) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf time = {0};
    kl_rfc3339(&time, us);
    kl__job_add_message(run->job, "%s %.*s%s", before, KL_FMT(kl_buf_view(&time)), after);
}

void kl__restore_report_log(const struct kl__restore_run *run) {
    bool has_replayed = run->restore_time_us != 0;
    if (run->backup == NULL || !run->is_latest) {
        return;
    }
    if (has_replayed) {
        report_time(run, "replayed the log up to", run->restore_time_us, "");
    }

    struct log_ends ends;
    struct kl_err err = {0};
    const struct kl_deadline until = {.cancelled = run->stop};
    if (find_ends(run->engine, run->location, run->backup, until, &ends, &err) != KL_OK) {
        kl__job_add_message(run->job, "warning: the backup's log can no longer be read: %s", err.msg);
        return;
    }

    if (ends.last_us - ends.first_us > USUAL_SPREAD_US) {
        kl_autofree char *cause = kl_xprintf(" cannot be used, because that of group %u %s", ends.first_group,
            ends.first_us == 0 ? "is missing" : "ends earlier");
        report_time(run, "warning: the logs up to", ends.last_us, cause);
    } else if (!has_replayed) {
        report_time(
            run, "warning: no log continues the backup, which was taken at", kl_backup_info(run->backup)->taken_us, "");
    }
}
