/* CREATE, ALTER and DROP BACKUP SCHEDULE. CREATE first checks in the query pool that backups can be written to the
 * location. The metadata writer thread then changes the schedule's record. */
#include "admin/backup/origin.h"
#include "admin/backup/schedule.h"
#include "ddl/ddl.h"
#include "storage/files/copied_directory.h"

#include <stdlib.h>

/* ---- CREATE ---- */

static enum kl_rc count_one(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    (void)s;
    size_t *count = ctx;
    if (++*count >= KL_BACKUP_SCHEDULES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "cannot have more than %d backup schedules", KL_BACKUP_SCHEDULES_MAX);
    }
    return KL_OK;
}

/* Stores a new schedule with the time of its first run. Runs on the metadata writer thread. */
static enum kl_rc create_schedule(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_backup_schedule s = *plan->schedule, old;
    struct kl_arena *arena = &kl__writer_current()->scratch;
    size_t n = 0;
    enum kl_rc rc = kl_backup_schedule_get(d->change.batch, s.name, arena, &old, err);
    if (rc == KL_OK && plan->if_not_exists) {
        kl__ddl_set_notice(d, "Backup schedule '%.*s' already exists (skipped)", KL_FMT(s.name));
        return KL_E_UNCHANGED;
    }
    if (rc == KL_OK) {
        return kl_fail(err, KL_E_EXISTS, "backup schedule \"%.*s\" already exists", KL_FMT(s.name));
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(kl_backup_schedules_each(d->run->engine->options.store, NULL, arena, count_one, &n, err));
    int64_t now_us = kl_clock_wall_us();
    s.created_us = s.first_us = now_us;
    if (s.at_us >= 0) {
        s.first_us = now_us - now_us % KL_US_PER_DAY + s.at_us;
        s.first_us += s.first_us <= now_us ? KL_US_PER_DAY : 0;
    }
    /* A schedule WITH LOG runs its first backup immediately, because log archiving needs a base backup to start
     * from. */
    s.next_us = s.with_log ? now_us : s.first_us;
    kl_backup_schedule_put(d->change.batch, &s);
    kl__ddl_set_message(d, "Backup schedule '%.*s' created", KL_FMT(s.name));
    return kl__ddl_audit(d, "");
}

static enum kl_rc check_own(struct kl__ddl *d, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct kl_deadline until = {d->run->ctx.until.deadline_ns, &d->run->request->cancelled};
    kl_pool_wait_begin();
    enum kl_rc rc = kl__schedule_check_own(d->run->engine, s, &until, err);
    kl_pool_wait_end();
    return rc;
}

struct lookup {
    struct kl__ddl *ddl;
    struct kl_slice name;
};

static enum kl_rc check_if_named(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct lookup *x = ctx;
    return kl_slice_eq(s->name, x->name) && s->paused && s->location.len > 0 ? check_own(x->ddl, s, err) : KL_OK;
}

static enum kl_rc stop_if_named(void *name, const struct kl_backup_schedule *s, struct kl_err *err) {
    return kl_slice_eq(s->name, *(struct kl_slice *)name) ? KL_E_END : KL_OK;
}

/* Checks that a backup could be written to the schedule's location, and then passes the statement to the writer
 * thread. */
static void create_in_pool(struct kl__ddl *d) {
    struct kl_engine *e = d->run->engine;
    struct kl_err *err = d->run->err;
    struct kl__backup_location *location = kl_xcalloc(1, sizeof(*location));
    char path[KL_BACKUP_PATH_MAX];
    kl_err_clear(err);
    enum kl_rc rc = kl__backup_location(e, location, err);
    if (rc == KL_OK) {
        rc = kl__schedule_path(e, &location->rules, d->stmt->bound.plan->schedule, kl_clock_wall_us(), path, err);
    }
    if (rc == KL_OK) {
        rc = kl__backup_is_remote(path) ? kl__backup_remote_check_empty(e, path, err)
                                        : kl_backup_check_create(&location->rules, path, err);
    }
    free(location);

    /* The writer reports or skips a duplicate name. */
    struct kl_slice name = d->stmt->bound.plan->schedule->name;
    if (rc == KL_OK && kl_backup_schedules_each(
                           e->options.store, NULL, d->run->request->arena, stop_if_named, &name, err) != KL_E_END) {
        rc = check_own(d, d->stmt->bound.plan->schedule, err);
    }
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
        return;
    }
    kl__ddl_to_writer(d, create_schedule);
}

/* ---- ALTER, DROP ---- */

/* Pauses, resumes or triggers a schedule. Runs that were missed during a pause are skipped. */
static enum kl_rc alter_schedule(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_backup_schedule s;
    int64_t now_us = kl_clock_wall_us();
    KL_TRY(kl_backup_schedule_get(d->change.batch, plan->name, &kl__writer_current()->scratch, &s, err));
    if (plan->schedule_change != KL_SCHEDULE_PAUSE) {
        KL_TRY(kl__copied_check(d->run->engine, KL__INHERITED_SCHEDULE, s.name, err));
    }
    if (kl__schedule_is_stopped(&s)) {
        s.error = KL_SLICE_NONE;
    }
    switch (plan->schedule_change) {
    case KL_SCHEDULE_PAUSE:
        s.paused = true;
        kl__ddl_set_message(d, "Backup schedule '%.*s' paused", KL_FMT(s.name));
        break;
    case KL_SCHEDULE_RESUME:
        if (s.paused) { /* after a recovery, no backup has this server's data */
            s.next_us = s.success_us == 0 ? now_us : kl__schedule_after(&s, now_us);
        }
        s.paused = false;
        kl__ddl_set_message(d, "Backup schedule '%.*s' resumed", KL_FMT(s.name));
        break;
    case KL_SCHEDULE_RUN:
        if (s.paused) {
            kl_fail(err, KL_E_EXEC, "backup schedule \"%.*s\" is paused", KL_FMT(s.name));
            kl_err_hint(err, "Resume it with ALTER BACKUP SCHEDULE %.*s RESUME.", KL_FMT(s.name));
            return KL_E_EXEC;
        }
        s.next_us = now_us;
        kl__ddl_set_message(d, "Backup schedule '%.*s' will run now", KL_FMT(s.name));
    }
    kl_backup_schedule_put(d->change.batch, &s);
    return kl__ddl_audit(d, "");
}

/* Checks that no other database uses the location of the schedule, and then has the writer thread resume it. */
static void resume_in_pool(struct kl__ddl *d) {
    struct lookup x = {d, d->stmt->bound.plan->name};
    enum kl_rc rc = kl_backup_schedules_each(
        d->run->engine->options.store, NULL, d->run->request->arena, check_if_named, &x, d->run->err);
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
        return;
    }
    kl__ddl_to_writer(d, alter_schedule);
}

/* Drops a schedule. Its existing backups are kept, and a running backup continues. */
static enum kl_rc drop_schedule(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_backup_schedule s;
    enum kl_rc rc = kl_backup_schedule_get(d->change.batch, plan->name, &kl__writer_current()->scratch, &s, err);
    if (rc == KL_E_NOT_FOUND && plan->if_exists) {
        kl__ddl_set_notice(d, "Backup schedule '%.*s' does not exist (skipped)", KL_FMT(plan->name));
        return KL_E_UNCHANGED;
    }
    if (rc != KL_OK && rc != KL_E_CORRUPT) {
        return rc;
    }
    kl_backup_schedule_drop(d->change.batch, plan->name);
    kl__ddl_set_message(d, "Backup schedule '%.*s' dropped; its backups are kept", KL_FMT(plan->name));
    return kl__ddl_audit(d, "");
}

void kl__backup_schedule_start(struct kl__run *r, struct kl__stmt *s) {
    struct kl__ddl *d = kl__ddl_new(r, s);
    if (d == NULL) {
        return;
    }
    if (s->bound.plan->kind == KL_PLAN_CREATE_BACKUP_SCHEDULE) {
        kl__ddl_to_pool(d, create_in_pool);
    } else if (s->bound.plan->kind == KL_PLAN_DROP_BACKUP_SCHEDULE) {
        kl__ddl_to_writer(d, drop_schedule);
    } else if (s->bound.plan->schedule_change == KL_SCHEDULE_RESUME) {
        kl__ddl_to_pool(d, resume_in_pool);
    } else {
        kl__ddl_to_writer(d, alter_schedule);
    }
}
