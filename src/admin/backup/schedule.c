/* Runs backup schedules from a timer, and implements the job that removes their old backups. See
 * schedule.h. */
#include "admin/backup/schedule.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/peer.h"
#include "storage/files/copied_directory.h"
#include "storage/files/origins.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define TARGET "backup"
#define RECORDS_BYTES ((size_t)64 << 20)
/* Maximum number of backups that a schedule tracks; bounds the list if old backups are never removed. */
#define MADE_MAX 10000

/* ---- run times and paths ---- */

int64_t kl__schedule_after(const struct kl_backup_schedule *s, int64_t us) {
    int64_t past = (us - s->first_us) % s->every_us;
    return us - past + (past >= 0 ? s->every_us : 0);
}

enum kl_rc kl__schedule_path(struct kl_engine *e, const struct kl_backup_rules *rules,
    const struct kl_backup_schedule *s, int64_t at_us, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    struct kl_buf dir_name = {0};
    kl_backup_schedule_dir(s, at_us, &dir_name);
    enum kl_rc rc = kl__backup_find_location(e, rules, kl_buf_view(&dir_name), ret, err);
    kl_buf_deinit(&dir_name);
    return rc;
}

bool kl__backup_is_scheduled(const char *backup) {
    size_t len = strlen(backup), n = strlen(KL__BACKUP_STAMP);
    bool matches = len > n;
    for (size_t i = 0; matches && i < n; i++) {
        char c = backup[len - n + i];
        matches = KL__BACKUP_STAMP[i] == '0' ? c >= '0' && c <= '9' : c == KL__BACKUP_STAMP[i];
    }
    return matches;
}

enum kl_rc kl__schedule_files_open(struct kl__schedule_files *f, const struct kl_backup_rules *rules,
    const char *backup, const char *suffix, struct kl_err *err) {
    char dir[KL_BACKUP_PATH_MAX];
    const char *name;
    if (kl__backup_is_remote(backup)) {
        KL_TRY(kl__backup_storage(f->engine, backup, &f->storage, &name, err));
        f->blob = kl__archive_blob(f->storage);
    } else {
        KL_TRY(kl_backup__absolute(rules, backup, dir, err));
        name = strrchr(dir, '/') + 1;
        kl_autofree char *base = kl_xprintf("%.*s", KL_MAX((int)(name - dir) - 1, 1), dir);
        int fd;
        KL_TRY(kl_backup__open_dir(rules, base, false, &fd, err));
        close(fd);
        const struct kl_object_store_config c = {.type = KL_OBJECT_STORE_FILESYSTEM, .name = "backups", .base = base};
        KL_TRY(kl_object_store_open(&c, &f->blob, err));
    }
    snprintf(f->path, sizeof(f->path), "%.*s%s", (int)(strlen(name) - strlen(KL__BACKUP_STAMP)), name, suffix);
    return KL_OK;
}

void kl__schedule_files_close(struct kl__schedule_files *f) {
    if (f->storage != NULL) {
        kl__archive_close(f->engine, f->storage);
    } else {
        kl_object_store_close(f->blob);
    }
}

struct kl_backup_schedule kl__schedule_without_state(const struct kl_backup_schedule *s) {
    return (struct kl_backup_schedule){.name = s->name,
        .ns = s->ns,
        .location = s->location,
        .every_us = s->every_us,
        .at_us = s->at_us,
        .keep = s->keep,
        .with_log = s->with_log,
        .paused = s->paused && !kl__schedule_is_stopped(s),
        .created_us = s->created_us,
        .first_us = s->first_us,
        .next_us = s->next_us};
}

/* ---- schedules that a restore has stopped ---- */

void kl__schedule_stop(struct kl_backup_schedule *s) {
    if (!s->paused) {
        s->paused = true;
        s->failures = 0;
        s->error = KL_S("a restore has paused the schedule");
    }
}

bool kl__schedule_is_stopped(const struct kl_backup_schedule *s) {
    return s->paused && s->failures == 0 && s->error.len > 0;
}

struct reporter {
    struct kl_engine *engine;
    kl__report_problem *report;
    void *ctx;
};

/* Passes a stopped schedule to the reporter in ctx, unless its original may still run it. backup_log_paused reports one
 * with a log. */
static enum kl_rc report_stopped(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct reporter *r = ctx;
    if (!kl__schedule_is_stopped(s) || s->with_log) {
        return KL_OK;
    }
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(r->engine, &h, err));
    const enum kl__origin_state origin = kl__schedule_origin(&h, s);
    if (origin == KL__ORIGIN_UNDECIDED || origin == KL__ORIGIN_RUNNING) {
        return KL_OK;
    }
    kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(s->name));
    kl_autofree char *message = kl_xprintf("Backup schedule %s was paused by a restore", name);
    r->report(r->ctx,
        &(struct kl__problem){.subject = name, .message = message, .sql = "SHOW BACKUP SCHEDULES", .page = "backups"});
    return KL_OK;
}

static void check_stopped(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    kl_auto_arena arena;
    kl_arena_init(&arena, RECORDS_BYTES);
    if (kl__owns_global_data(e)) {
        (void)kl_backup_schedules_each(
            e->options.store, NULL, &arena, report_stopped, &(struct reporter){e, report, ctx}, &(struct kl_err){0});
    }
}

const struct kl__problem_kind kl__schedule_stopped_problem = {.name = "backup_stopped",
    .hint = "Run ALTER BACKUP SCHEDULE … RESUME. If the schedule should stay paused, use PAUSE instead.",
    .check = check_stopped};

/* ---- updating a schedule's record on the metadata writer thread ---- */

struct change {
    struct kl__awaited awaited;
    const struct kl_backup_schedule *schedule; /* the caller's copy of the schedule, read before this change */
    void (*set)(struct kl_backup_schedule *s, const struct change *c);
    int64_t now_us;
    const char *job, *error;
    int64_t pause_us;
};

static enum kl_rc apply_change(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *shard) {
    const struct change *c = KL_CONTAINER_OF(cmd, struct change, awaited.cmd);
    struct kl_backup_schedule s;
    KL_TRY(kl_backup_schedule_get(shard->batch, c->schedule->name, &w->scratch, &s, &cmd->err));
    if (s.created_us != c->schedule->created_us) {
        return kl_fail(&cmd->err, KL_E_NOT_FOUND, "the backup schedule was dropped");
    }
    c->set(&s, c);
    kl_backup_schedule_put(shard->batch, &s);
    return KL_OK;
}

/* Applies c->set to the schedule's record and waits for the commit. Returns KL_E_NOT_FOUND if the schedule was
 * dropped. */
static enum kl_rc change_schedule(struct kl_engine *e, struct change *c, struct kl_err *err) {
    kl__awaited_init(&c->awaited, e, KL_SHARD_META, apply_change);
    return kl__awaited_end(&c->awaited, kl__cmd_post(&c->awaited.cmd), err);
}

static void begin_run(struct kl_backup_schedule *s, const struct change *c) {
    s->run_us = c->now_us;
    s->next_us = kl__schedule_after(s, c->now_us);
}

static void set_next(struct kl_backup_schedule *s, const struct change *c) {
    s->next_us = kl__schedule_after(s, c->now_us);
}

static void set_now(struct kl_backup_schedule *s, const struct change *c) {
    s->next_us = KL_MIN(s->next_us, c->now_us);
}

enum kl_rc kl__schedule_run_now(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct change c = {.schedule = s, .set = set_now, .now_us = kl_clock_wall_us()};
    return change_schedule(e, &c, err);
}

static void record_success(struct kl_backup_schedule *s, const struct change *c) {
    if (s->keep > 0 || s->with_log) {
        /* Add the backup to the schedule's list. Cleanup needs that list, and its oldest backup determines the earliest
         * restorable time. */
        size_t old = s->n_backups < MADE_MAX ? 0 : 1;
        memmove(s->backups, s->backups + old, (s->n_backups - old) * sizeof(*s->backups));
        s->n_backups -= old;
        s->backups[s->n_backups++] = (struct kl_scheduled_backup){.at_us = s->run_us, .job = kl_slice_str(c->job)};
    }
    s->success_us = s->run_us;
    s->run_us = 0;
    s->failures = 0;
    s->error = KL_SLICE_NONE;
}

static void record_failure(struct kl_backup_schedule *s, const struct change *c) {
    s->run_us = 0;
    s->failures++;
    s->error = kl_slice_str(c->error);
    if (c->pause_us > 0) {
        /* wait at least a second, so that the retry gets a new directory name */
        s->next_us = KL_MIN(s->next_us, c->now_us + KL_MAX(c->pause_us, KL_US_PER_SEC));
    }
}

static void forget_backup(struct kl_backup_schedule *s, const struct change *c) {
    size_t n = 0;
    for (size_t i = 0; i < s->n_backups; i++) {
        if (!kl_slice_eq_str(s->backups[i].job, c->job)) {
            s->backups[n++] = s->backups[i];
        }
    }
    s->n_backups = n;
}

/* ---- the backups in a schedule's location ---- */

struct search {
    struct kl_engine *engine;
    const struct kl_backup_rules *rules;
    const struct kl_backup_schedule *schedule;
    struct kl_slice prefix; /* the start of a backup's path, up to its time */
    kl__visit_scheduled_backup *visit;
    void *ctx;
};

/* Visits the backup whose manifest is the listed object, and ignores all other objects. */
static enum kl_rc visit_manifest(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    const struct search *x = ctx;
    struct tm time = {0};
    bool has_name = kl_slice_starts_with(kl_slice_str(item->path), x->prefix);
    const char *rest = has_name ? strptime(item->path + x->prefix.len, "%Y-%m-%dT%H-%M-%SZ/", &time) : NULL;
    if (rest == NULL || strcmp(rest, KL_BACKUP__MANIFEST) != 0) {
        return KL_OK;
    }
    char path[KL_BACKUP_PATH_MAX];
    struct kl__backup_summary summary;
    const int64_t at_us = timegm(&time) * KL_US_PER_SEC;
    KL_TRY(kl__schedule_path(x->engine, x->rules, x->schedule, at_us, path, err));
    enum kl_rc rc = kl__backup_read_summary(x->engine, x->rules, path, &summary, err);
    if (rc == KL_E_IO || rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED) {
        return rc;
    }
    return rc == KL_OK ? x->visit(x->ctx, at_us, &summary, err) : KL_OK;
}

enum kl_rc kl__schedule_each_backup(struct kl_engine *e, const struct kl_backup_schedule *s,
    kl__visit_scheduled_backup *visit, void *ctx, const struct kl_deadline *until, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX];
    kl_autofree struct kl__backup_location *allowed = kl_xcalloc(1, sizeof(*allowed));
    kl__auto_schedule_files f = {.engine = e};
    KL_TRY(kl__backup_location(e, allowed, err));
    KL_TRY(kl__schedule_path(e, &allowed->rules, s, s->created_us, path, err));
    enum kl_rc rc = kl__schedule_files_open(&f, &allowed->rules, path, "-", err);
    if (rc == KL_OK) {
        struct search x = {e, &allowed->rules, s, kl_slice_str(f.path), visit, ctx};
        kl_autofree char *dir = kl_xprintf("%.*s", (int)(x.prefix.len - s->name.len - 1), f.path);
        rc = kl_object_store_list(f.blob, dir, &(struct kl_object_store_visitor){visit_manifest, &x}, until, err);
    }
    return kl_ignore_missing(rc);
}

/* Inserts the backup of the time c->now_us into the list, which has space for one more. */
static void insert_backup(struct kl_backup_schedule *s, const struct change *c) {
    size_t at = 0;
    while (at < s->n_backups && s->backups[at].at_us / KL_US_PER_SEC < c->now_us / KL_US_PER_SEC) {
        at++;
    }
    if (s->n_backups >= MADE_MAX || (at < s->n_backups && kl_slice_eq_str(s->backups[at].job, c->job))) {
        return;
    }
    memmove(s->backups + at + 1, s->backups + at, (s->n_backups++ - at) * sizeof(*s->backups));
    s->backups[at] = (struct kl_scheduled_backup){.at_us = c->now_us, .job = kl_slice_str(c->job)};
}

static enum kl_rc adopt_backup(void *ctx, int64_t at_us, const struct kl__backup_summary *backup, struct kl_err *err) {
    const struct search *x = ctx;
    struct change c = {.schedule = x->schedule, .set = insert_backup, .now_us = at_us, .job = backup->job};
    return backup->job[0] != '\0' ? change_schedule(x->engine, &c, err) : KL_OK;
}

enum kl_rc kl__schedule_adopt_backups(
    struct kl_engine *e, const struct kl_backup_schedule *s, const struct kl_deadline *until, struct kl_err *err) {
    struct search x = {.engine = e, .schedule = s};
    return s->keep > 0 || s->with_log ? kl__schedule_each_backup(e, s, adopt_backup, &x, until, err) : KL_OK;
}

/* ---- runs ---- */

struct outcome {
    const char *key;
    bool found;
    enum kl__job_status status;
    char job[KL__JOB_ID_BYTES], error[480];
};

static enum kl_rc find_job_outcome(void *ctx, const struct kl__job_view *job) {
    struct outcome *o = ctx;
    if (strcmp(job->key, o->key) != 0) {
        return KL_OK;
    }
    o->found = true;
    o->status = job->status;
    snprintf(o->job, sizeof(o->job), "%s", job->id);
    snprintf(
        o->error, sizeof(o->error), "%s", job->status == KL__JOB_CANCELLED ? "the backup was cancelled" : job->error);
    return KL_E_END; /* stop at the first matching job, which is the newest */
}

struct poll_state {
    struct kl_engine *engine;
    const struct kl_backup_rules *rules;
    int64_t now_us;
    unsigned failing;
};

/* Logs and records a failed run. If `retry` is set, the next attempt follows after a delay that grows with each
 * failure. Otherwise, as for a cancelled run, the schedule waits for its next regular time. */
static enum kl_rc handle_failure(
    struct poll_state *p, const struct kl_backup_schedule *s, const char *message, bool retry, struct kl_err *err) {
    struct change c = {.schedule = s,
        .set = record_failure,
        .now_us = p->now_us,
        .error = message,
        .pause_us = retry ? kl__job_retry_delay_ms(p->engine, s->failures) * 1000 : 0};
    kl_log_warn(TARGET, "backup schedule %.*s: %s", KL_FMT(s->name), message);
    return change_schedule(p->engine, &c, err);
}

static enum kl_rc submit_cleanup(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct kl_buf parameters = {0};
    char key[96], id[KL__JOB_ID_BYTES];
    snprintf(key, sizeof(key), "backup-cleanup-%.*s", KL_FMT(s->name));
    kl_buf_puts(&parameters, "{\"schedule\":");
    kl_json_str(&parameters, s->name);
    kl_buf_putc(&parameters, '}');
    const struct kl__job_request r = {
        .kind = "backup_cleanup", .subject = s->name, .parameters = kl_buf_view(&parameters), .key = kl_slice_str(key)};
    enum kl_rc rc = kl__job_submit(e, &r, id, err);
    kl_buf_deinit(&parameters);
    return rc == KL_E_EXISTS ? KL_OK : rc;
}

static enum kl_rc submit_run(
    struct poll_state *p, const struct kl_backup_schedule *s, const char *path, struct kl_err *err) {
    char id[KL__JOB_ID_BYTES];
    const struct kl__backup_request request = {.ns = s->ns, .path = path, .schedule = s->name};
    enum kl_rc rc = kl__backup_submit(p->engine, &request, id, err);
    /* Overload is not an error, because the next poll submits the backup job again. */
    return rc == KL_E_OVERLOADED ? KL_OK : rc;
}

/* Checks the job of the schedule's current run. Submits the job if it is missing, and records the result if it has
 * finished. */
static enum kl_rc check_run(struct poll_state *p, const struct kl_backup_schedule *s, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX], key[KL__BACKUP_KEY_BYTES];
    if (kl__schedule_path(p->engine, p->rules, s, s->run_us, path, err) != KL_OK) {
        const struct kl_err cause = *err;
        return handle_failure(p, s, cause.msg, true, err);
    }
    struct outcome o = {.key = kl__backup_key(path, key).ptr};
    /* The visitor only ends the search. */
    (void)kl__jobs_each(p->engine->jobs, find_job_outcome, &o);
    if (!o.found) { /* the server stopped before the job was submitted */
        return submit_run(p, s, path, err);
    }
    if (o.status == KL__JOB_COMPLETED) {
        struct change c = {.schedule = s, .set = record_success, .job = o.job};
        KL_TRY(change_schedule(p->engine, &c, err));
        return s->keep > 0 && s->n_backups >= s->keep ? submit_cleanup(p->engine, s, err) : KL_OK;
    }
    if (o.status == KL__JOB_FAILED || o.status == KL__JOB_CANCELLED) {
        char full_path[KL_BACKUP_PATH_MAX];
        if (!kl__backup_is_remote(path) && kl_backup_path(p->rules, kl_slice_str(path), full_path, err) == KL_OK) {
            rmdir(full_path); /* succeeds only if the directory is empty */
        }
        return handle_failure(p, s, o.error, o.status == KL__JOB_FAILED, err);
    }
    return KL_OK;
}

/* Starts a run if the schedule is due. If the next run is more than one interval away, the clock was set back, and that
 * time is recomputed. */
static enum kl_rc start_if_due(struct poll_state *p, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct change c = {.schedule = s, .set = begin_run, .now_us = p->now_us};
    char path[KL_BACKUP_PATH_MAX];
    if (s->next_us - p->now_us > s->every_us) {
        c.set = set_next;
        return change_schedule(p->engine, &c, err);
    }
    int64_t newest_us = KL_MAX(s->success_us, s->n_backups > 0 ? s->backups[s->n_backups - 1].at_us : 0);
    bool same_name = p->now_us / KL_US_PER_SEC == newest_us / KL_US_PER_SEC;
    bool needs_base = s->with_log && s->success_us == 0 && s->failures == 0; /* a log continues a backup */
    if ((s->next_us > p->now_us && !needs_base) || same_name) {
        return KL_OK;
    }
    KL_TRY(change_schedule(p->engine, &c, err));
    struct kl_backup_schedule begun = *s;
    begun.run_us = p->now_us;
    if (kl__schedule_path(p->engine, p->rules, &begun, p->now_us, path, err) != KL_OK) {
        return KL_OK; /* ignore the error here, because the next poll of the schedule reports it */
    }
    return submit_run(p, &begun, path, err);
}

/* Advances one schedule, logs unexpected errors, and counts the schedule if it is failing. */
static enum kl_rc poll_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct poll_state *p = ctx;
    enum kl_rc rc = KL_OK;
    if (kl__copied_shares(p->engine, KL__INHERITED_SCHEDULE, s->name)) {
        return KL_OK;
    }
    if (s->run_us != 0) {
        rc = check_run(p, s, err);
    } else if (!s->paused) {
        rc = start_if_due(p, s, err);
    }
    /* A full disk is not logged here, because the housekeeping task already reports it. */
    bool is_expected = rc == KL_OK || rc == KL_E_NOT_FOUND || rc == KL_E_DISK_FULL;
    if (!is_expected && !p->engine->stopping) {
        kl_log_error(TARGET, "backup schedule %.*s: %s", KL_FMT(s->name), err->msg);
    }
    p->failing += s->failures > 0 && !s->paused;
    return KL_OK;
}

void kl__schedules_poll(struct kl_engine *e) {
    struct kl__backup_location *location = NULL;
    struct poll_state p = {.engine = e, .now_us = kl_clock_wall_us()};
    struct kl_arena arena;
    struct kl_err err;
    if (!kl__owns_global_data(e)) {
        return;
    }
    if (!kl__jobs_are_loaded(e->jobs) || e->options.data_dir == NULL || kl_kv_failed(e->options.store)) {
        /* no backup can start before the jobs are loaded, without a data directory, or after the store has failed */
        return;
    }
    kl_err_clear(&err);
    kl_arena_init(&arena, RECORDS_BYTES);
    location = kl_xcalloc(1, sizeof(*location));
    enum kl_rc rc = kl__backup_location(e, location, &err);
    p.rules = &location->rules;
    if (rc == KL_OK) {
        rc = kl_backup_schedules_each(e->options.store, NULL, &arena, poll_schedule, &p, &err);
    }
    if (rc != KL_OK) {
        kl_log_error(TARGET, "backup schedules: %s", err.msg);
    }
    e->stats.failing_schedules = p.failing;
    free(location);
    kl_arena_deinit(&arena);
}

/* ---- removing old backups ---- */

struct cleanup {
    struct kl_engine *engine;
    struct kl__job *job;
    const struct kl_backup_rules *rules;
    struct kl_backup_schedule schedule;
    bool found;
    unsigned removed;
    /* number of oldest backups skipped because an unreachable node may have them; a later cleanup removes them */
    size_t skipped;
};

static enum kl_rc find_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct cleanup *c = ctx;
    (void)err;
    if (kl_slice_eq_str(s->name, kl__job_subject(c->job))) {
        c->schedule = *s;
        c->found = true;
    }
    return KL_OK;
}

/* Removes a backup's directory on all nodes, because each node that was the leader while the job ran may have a part of
 * it. */
static enum kl_rc remove_directory(struct cleanup *c, const char *path, struct kl_slice job, struct kl_err *err) {
    kl_autofree char *id = kl_xprintf("%.*s", KL_FMT(job));
    KL_TRY(kl_backup_remove_if_created_by(c->rules, path, job, err));
    return c->engine->cluster != NULL ? kl__peer_remove_backup(c->engine, path, id, err) : KL_OK;
}

/* Removes a recorded backup, unless the backup at its path is corrupt or was created by another job. Returns KL_E_AGAIN
 * if an unreachable node may have it. */
static enum kl_rc remove_backup(struct cleanup *c, const struct kl_scheduled_backup *m, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX];
    struct kl__backup_summary summary;
    KL_TRY(kl__schedule_path(c->engine, c->rules, &c->schedule, m->at_us, path, err));
    enum kl_rc rc = kl__backup_read_summary(c->engine, c->rules, path, &summary, err);
    if (rc == KL_E_NOT_FOUND && summary.unreachable_node != 0) {
        return KL_E_AGAIN;
    }
    if (rc != KL_OK && rc != KL_E_NOT_FOUND && rc != KL_E_CORRUPT) {
        return rc;
    }
    if (rc == KL_E_CORRUPT || (rc == KL_OK && !kl_slice_eq_str(m->job, summary.job))) {
        kl_log_warn(TARGET, "not removing the backup in %s, because it is not the one that schedule %.*s created", path,
            KL_FMT(c->schedule.name));
        return KL_OK;
    }
    kl__job_set_message(c->job, "Removing %s", path);
    c->removed += rc == KL_OK;
    return kl__backup_is_remote(path) ? kl__backup_remote_remove(c->engine, path, kl__job_stop(c->job), err)
                                      : remove_directory(c, path, m->job, err);
}

/* Returns the number of backups from `first` on that count toward KEEP. A schedule WITH LOG makes an extra backup
 * whenever its log ends. Those of one interval count as one, so that they never shorten the retained period. */
static size_t count_retained(const struct kl_backup_schedule *s, size_t first) {
    size_t n = 0;
    for (size_t i = first; i < s->n_backups; i++) {
        bool is_extra = s->with_log && i > first &&
                        kl__schedule_after(s, s->backups[i].at_us) == kl__schedule_after(s, s->backups[i - 1].at_us);
        n += !is_extra;
    }
    return n;
}

/* Removes the oldest backup beyond the number that the schedule keeps. Returns KL_E_END if there is no such backup, or
 * if none can be removed now. */
static enum kl_rc remove_oldest(struct cleanup *c, struct kl_arena *arena, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX];
    struct kl__backup_summary summary;
    const struct kl_backup_schedule *s = &c->schedule;
    c->found = false;
    kl_arena_reset(arena);
    KL_TRY(kl_backup_schedules_each(c->engine->options.store, NULL, arena, find_schedule, c, err));
    if (c->found && kl__copied_shares(c->engine, KL__INHERITED_SCHEDULE, s->name)) {
        return KL_E_END;
    }
    if (!c->found || s->keep == 0 || count_retained(s, c->skipped) <= s->keep) {
        return KL_E_END;
    }
    if (kl__job_is_active(c->engine, KL__RESTORE_KEY)) {
        /* a restore may be reading the oldest backup, so leave it to the next cleanup */
        return KL_E_END;
    }
    const struct kl_scheduled_backup *newest = &s->backups[s->n_backups - 1], *victim = &s->backups[c->skipped];
    KL_TRY(kl__schedule_path(c->engine, c->rules, s, newest->at_us, path, err));
    enum kl_rc rc = kl__backup_read_summary(c->engine, c->rules, path, &summary, err);
    if (rc == KL_E_NOT_FOUND && summary.unreachable_node != 0) {
        /* the existence of the newest backup cannot be confirmed, so an older one may be the only one left */
        return KL_E_END;
    }
    if (rc == KL_E_NOT_FOUND) {
        /* the newest backup was deleted externally, so forget it instead of removing an older one */
        victim = newest;
    } else if (rc != KL_OK || (rc = remove_backup(c, victim, err)) != KL_OK) {
        c->skipped += rc == KL_E_AGAIN;
        return rc == KL_E_AGAIN ? KL_OK : rc;
    }
    char *job_id = kl_xprintf("%.*s", KL_FMT(victim->job));
    struct change x = {.schedule = s, .set = forget_backup, .job = job_id};
    rc = change_schedule(c->engine, &x, err);
    free(job_id);
    return rc == KL_E_NOT_FOUND ? KL_E_END : rc;
}

/* Runs the backup_cleanup job, which removes the backups that exceed the schedule's retention count. Returns
 * KL_E_UNCHANGED if it removed none. */
static enum kl_rc run_cleanup(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct kl__backup_location *location = kl_xcalloc(1, sizeof(*location));
    struct cleanup c = {.engine = e, .job = job, .rules = &location->rules};
    struct kl_arena arena;
    kl_arena_init(&arena, RECORDS_BYTES);
    enum kl_rc rc = kl__backup_location(e, location, err);
    while (rc == KL_OK) {
        rc = *kl__job_stop(job) ? kl_fail(err, KL_E_CANCELLED, "the cleanup was stopped")
                                : remove_oldest(&c, &arena, err);
    }
    if (rc == KL_E_END) {
        kl__job_set_message(job, "Removed %u old backup(s) of schedule %s", c.removed, kl__job_subject(job));
        rc = c.removed > 0 ? KL_OK : KL_E_UNCHANGED;
    }
    kl_arena_deinit(&arena);
    free(location);
    return rc;
}

const struct kl__job_kind kl__backup_cleanup_kind = {
    .name = "backup_cleanup", .prefix = "BC", .max_concurrent = 1, .retried = true, .run = run_cleanup};
