/* The statements BACKUP, RESTORE and VERIFY BACKUP. They run quick checks of the path in the query pool, and submit a
 * job that does the work. */
#include "admin/backup/backup.h"
#include "admin/backup/encrypt.h"
#include "admin/backup/listing.h"
#include "admin/backup/log_end.h"
#include "admin/state.h"
#include "ddl/ddl.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define BEGIN_NS (30ll * 1000000000)
#define POLL_NS 2000000

/* ---- checks ---- */

/* Returns the namespace that the backup must contain, or an empty slice. The log may have created the namespace of a
 * point-in-time restore, so only its job can check that. */
static struct kl_slice required_namespace(const struct kl_plan *p, struct kl_slice ns) {
    return p->restore_time_us <= 0 ? ns : KL_SLICE_NONE;
}

/* Resolves the location in a KEYRING clause. The result is empty if the statement has none. */
static enum kl_rc find_keyring(
    const struct kl__ddl *d, const struct kl_backup_rules *rules, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    struct kl_slice input = d->stmt->bound.plan->keyring;
    ret[0] = '\0';
    if (input.ptr == NULL) {
        return KL_OK;
    }
    if (input.len == 0 || memchr(input.ptr, '\n', input.len) != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the location of a keyring must not be empty or contain a line break");
    }
    return kl__backup_find_location(d->run->engine, rules, input, ret, err);
}

/* Resolves the location of the statement's backup. With FROM SCHEDULE, that is the schedule's newest one. */
static enum kl_rc find_backup(
    struct kl__ddl *d, const struct kl_backup_rules *rules, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->source_schedule.len == 0) {
        return kl__backup_find_location(d->run->engine, rules, p->text, ret, err);
    }
    kl_pool_wait_begin();
    enum kl_rc rc = kl__backups_find_newest(d, rules, ret, err);
    kl_pool_wait_end();
    return rc;
}

/* Checks the backup of a restore, and that the statement says whether to replay its log. */
static enum kl_rc check_restore(struct kl__ddl *d, const struct kl_backup_rules *rules, const char *path,
    struct kl_slice ns, bool has_keyring, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl__source_needs needs = {
        .ns = required_namespace(p, ns), .restore_time_us = p->restore_time_us, .has_keyring = has_keyring};
    KL_TRY(kl__backup_check_source(d->run->engine, rules, path, &needs, err));
    if (p->restore_time_us != 0) {
        return KL_OK;
    }
    const struct kl_deadline until = {d->run->ctx.until.deadline_ns, &d->run->request->cancelled};
    kl_pool_wait_begin();
    enum kl_rc rc = kl__backup_check_no_log(d->run->engine, rules, path, until, err);
    kl_pool_wait_end();
    return rc;
}

/* Checks that a new backup can be written to `path`. In a cluster, no node may have a backup there, because a path must
 * identify a single backup. */
static enum kl_rc check_target(
    struct kl_engine *e, const struct kl_backup_rules *rules, const char *path, struct kl_err *err) {
    struct kl__backup_summary summary;
    struct kl_err ignored = {0};
    if (kl__backup_is_remote(path)) {
        return kl__backup_remote_check_empty(e, path, err);
    }
    KL_TRY(kl_backup_check_create(rules, path, err));
    if (e->cluster == NULL || kl__backup_read_summary(e, rules, path, &summary, &ignored) != KL_OK) {
        return KL_OK;
    }
    kl_fail(err, KL_E_EXISTS, "%s is not empty: node %u has a backup at that path", path, summary.node);
    kl_err_hint(err, "Choose an empty or new directory for each backup.");
    return KL_E_EXISTS;
}

/* ---- waiting for the backup's snapshot ---- */

struct start_check {
    const struct kl_engine *engine;
    const char *id;
    bool started;
};

static enum kl_rc check_job_started(void *ctx, const struct kl__job_view *job) {
    struct start_check *b = ctx;
    if (strcmp(job->id, b->id) != 0) {
        return KL_OK;
    }
    /* The job sets a message after it has taken its snapshot. Earlier messages list the groups that it waits for. */
    b->started = job->finished_us != 0 || (job->message[0] != '\0' && !b->engine->admin->is_starting_backup);
    return KL_E_END;
}

/* Waits until the backup job has taken its snapshot, so that writes after the statement are not in the backup. Cancels
 * the job if it does not start within BEGIN_NS. */
static enum kl_rc await_snapshot(struct kl__ddl *d, const char *id, struct kl_err *err) {
    struct start_check b = {.engine = d->run->engine, .id = id};
    struct kl_err ignored;
    int64_t until = kl_clock_mono_ns() + BEGIN_NS;
    while (!d->run->request->cancelled && !d->run->engine->stopping && kl_clock_mono_ns() < until) {
        /* The visitor only ends the search. */
        (void)kl__jobs_each(d->run->engine->jobs, check_job_started, &b);
        if (b.started) {
            return KL_OK;
        }
        if (d->run->engine->follows) {
            return kl_fail(err, KL_E_COMMIT_UNKNOWN,
                "the leader changed before the backup started; the new leader will run it as job %s", id);
        }
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
    }
    if (kl__job_cancel(d->run->engine, kl_slice_str(id), &ignored) == KL_E_EXEC) {
        return KL_OK; /* the job has run since the last check */
    }
    return kl_fail(err, KL_E_OVERLOADED, "the backup could not start because other jobs are running; see system.jobs");
}

/* Checks the path, submits a backup or database restore job, and sets the statement's result message. */
static enum kl_rc start_job(struct kl__ddl *d, const struct kl__backup_location *location, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    bool backup = p->kind == KL_PLAN_BACKUP;
    struct kl_slice users = backup && p->user != NULL ? p->user->id : KL_SLICE_NONE;
    char path[KL_BACKUP_PATH_MAX], keyring[KL_BACKUP_PATH_MAX], id[KL__JOB_ID_BYTES];
    KL_TRY(find_keyring(d, &location->rules, keyring, err));
    KL_TRY(find_backup(d, &location->rules, path, err));
    if (backup) {
        KL_TRY(kl__backup_require_keyring(d->run->engine, err));
        KL_TRY(check_target(d->run->engine, &location->rules, path, err));
    } else {
        KL_TRY(check_restore(d, &location->rules, path, p->name, keyring[0] != '\0', err));
    }
    const struct kl__backup_request request = {.action = backup ? KL__BACKUP_WRITE : KL__BACKUP_RESTORE,
        .restore_time_us = p->restore_time_us,
        .ns = p->name,
        .users = users,
        .path = path,
        .keyring = keyring};
    KL_TRY(kl__backup_submit(d->run->engine, &request, id, err));
    if (backup) {
        KL_TRY(await_snapshot(d, id, err));
    }
    KL_TRY(kl__run_add_job(d->run, id, err));
    const struct kl_slice shown = p->source_schedule.len > 0 ? kl_slice_str(path) : p->text;
    const char *text = kl_arena_printf(d->run->request->arena, "%s %s '%.*s'. Job ID: %s",
        users.len > 0 ? "User" : "Database", backup ? "backup started to" : "restore started from", KL_FMT(shown), id);
    d->run->message = text != NULL ? kl_slice_str(text) : KL_SLICE_NONE;
    return text != NULL ? KL_OK : kl_fail_memory(err);
}

/* Checks the source of RESTORE TABLE, USER or SHARDS, submits the job, and sets the result message. */
static enum kl_rc start_table_job(struct kl__ddl *d, const struct kl__backup_location *location, struct kl_err *err) {
    const struct kl_plan_restore_table *t = d->stmt->bound.plan->restore_table;
    const char *what = t->name.len > 0 ? "Table" : "User";
    if (t->name.len == 0 && t->user.len == 0) {
        if (d->run->engine->sharding->n_lost == 0) {
            return kl_fail(err, KL_E_EXEC, "there are no lost shards to restore");
        }
        what = "Shard";
    }
    char path[KL_BACKUP_PATH_MAX], keyring[KL_BACKUP_PATH_MAX], id[KL__JOB_ID_BYTES];
    KL_TRY(find_keyring(d, &location->rules, keyring, err));
    KL_TRY(find_backup(d, &location->rules, path, err));
    KL_TRY(check_restore(d, &location->rules, path, t->ns, keyring[0] != '\0', err));
    KL_TRY(kl__restore_table_submit(d->run->engine, d->stmt->bound.plan, path, keyring, id, err));
    KL_TRY(kl__run_add_job(d->run, id, err));
    kl__ddl_set_message(d, "%s restore started from '%.400s'. Job ID: %s", what, path, id);
    return KL_OK;
}

/* Checks the source of VERIFY BACKUP, submits the job, and sets the result message. */
static enum kl_rc start_verify_job(struct kl__ddl *d, const struct kl_backup_rules *rules, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX], keyring[KL_BACKUP_PATH_MAX], id[KL__JOB_ID_BYTES];
    KL_TRY(find_keyring(d, rules, keyring, err));
    KL_TRY(find_backup(d, rules, path, err));
    const struct kl__source_needs needs = {.has_keyring = keyring[0] != '\0'};
    KL_TRY(kl__backup_check_source(d->run->engine, rules, path, &needs, err));
    const struct kl__backup_request request = {.action = KL__BACKUP_VERIFY, .path = path, .keyring = keyring};
    KL_TRY(kl__backup_submit(d->run->engine, &request, id, err));
    KL_TRY(kl__run_add_job(d->run, id, err));
    kl__ddl_set_message(d, "Verification started for '%.400s'. Job ID: %s", path, id);
    return KL_OK;
}

/* Submits the job of a statement, or sends the rows of SHOW BACKUPS. */
static enum kl_rc run_statement(struct kl__ddl *d, struct kl_err *err) {
    kl_autofree struct kl__backup_location *location = kl_xcalloc(1, sizeof(*location));
    KL_TRY(kl__backup_location(d->run->engine, location, err));
    switch (d->stmt->bound.plan->kind) {
    case KL_PLAN_SHOW_BACKUPS: {
        kl_pool_wait_begin();
        enum kl_rc rc = kl__backups_show(d, &location->rules, err);
        kl_pool_wait_end();
        return rc;
    }
    case KL_PLAN_VERIFY_BACKUP:
        return start_verify_job(d, &location->rules, err);
    case KL_PLAN_RESTORE_TABLE:
        return start_table_job(d, location, err);
    default:
        return start_job(d, location, err);
    }
}

static void start_in_pool(struct kl__ddl *d) {
    kl_err_clear(d->run->err);
    kl__ddl_finish(d, run_statement(d, d->run->err));
}

void kl__backup_start(struct kl__run *r, struct kl__stmt *s) {
    struct kl__ddl *d = kl__ddl_new(r, s);
    if (d != NULL) {
        kl__ddl_to_pool(d, start_in_pool);
    }
}
