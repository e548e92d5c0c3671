/* Statements that start or stop background work: STORAGE FLUSH, STORAGE COMPACT, PURGE TABLE, PAUSE RETENTION,
 * RESUME RETENTION, EXPORT USER DATA and KILL JOB.
 *
 * They run in the query pool because they block: they read the store to find out whether a table has rows to flush, and
 * they wait for the commit that queues the job. */
#include "base/format.h"
#include "ddl/ddl_internal.h"
#include "modules/retention/pauses.h"
#include "modules/users/export/files.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>

/* Describes the differences between STORAGE FLUSH and STORAGE COMPACT, mostly in the wording of their messages. */
struct job_type {
    const char *kind; /* job kind, which is also the prefix of the job keys */
    const char *noun, *noun_with_article;
    bool only_hot; /* skip tables that have no rows in the hot store */
};
static const struct job_type flushing = {"flush", "flush", "a flush", true};
static const struct job_type compacting = {"compact", "compaction", "a compaction", false};

static enum kl_rc found_one(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    (void)scope;
    (void)err;
    *(bool *)ctx = true;
    return KL_E_END;
}

/* Sets *ret to whether the table needs the job. For a flush, tombstones count as hot rows, because the rows that they
 * delete may be in cold storage. */
static enum kl_rc has_work(
    struct kl_engine *e, const struct job_type *w, const struct kl_table *t, bool *ret, struct kl_err *err) {
    *ret = !w->only_hot || (t->type == KL_TABLE_USER && kl__has_other_groups(e));
    enum kl_rc rc = *ret ? KL_OK : kl__each_partition_in(e, KL_CF_ROW, t->id, found_one, ret, err);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Queues the job for the statement's table, unless it is unnecessary or already active, and sets the result message. */
static enum kl_rc start_for_table(struct kl__ddl *d, const struct job_type *w, struct kl_err *err) {
    const struct kl_table *t = d->stmt->bound.plan->table;
    char id[KL__JOB_ID_BYTES];
    bool any;
    KL_TRY(has_work(d->run->engine, w, t, &any, err));
    if (!any) {
        kl__ddl_set_message(d, "Storage %s skipped: no pending writes for table '%s'", w->noun, t->qualified.ptr);
        return KL_OK;
    }
    enum kl_rc rc = kl__table_job(d->run->engine, w->kind, t, KL_SLICE_NONE, id, err);
    if (rc == KL_E_EXISTS) {
        kl__ddl_set_message(d, "Storage %s skipped: %s is already queued or running for table '%s'", w->noun,
            w->noun_with_article, t->qualified.ptr);
        return KL_OK;
    }
    KL_TRY(rc);
    KL_TRY(kl__run_add_job(d->run, id, err));
    kl__ddl_set_message(d, "Storage %s started for table '%s'. Job ID: %s", w->noun, t->qualified.ptr, id);
    return KL_OK;
}

/* ---- every table of a namespace ---- */

struct tally {
    struct kl_buf ids;
    size_t tables, started, already_active;
};

/* Queues the job for one table of the namespace if the table needs it, and counts the outcome in `n`. */
static enum kl_rc try_table(
    struct kl__ddl *d, const struct job_type *w, const struct kl_table *t, struct tally *n, struct kl_err *err) {
    char id[KL__JOB_ID_BYTES];
    bool any;
    if (d->run->request->cancelled) {
        return kl_fail(err, KL_E_CANCELLED, "the client has disconnected");
    }
    n->tables++;
    KL_TRY(has_work(d->run->engine, w, t, &any, err));
    enum kl_rc rc = any ? kl__table_job(d->run->engine, w->kind, t, KL_SLICE_NONE, id, err) : KL_E_UNCHANGED;
    if (rc == KL_OK) {
        KL_TRY(kl__run_add_job(d->run, id, err));
        kl_buf_printf(&n->ids, "%s%s", n->started > 0 ? ", " : "", id);
    }
    n->started += rc == KL_OK;
    n->already_active += rc == KL_E_EXISTS;
    return rc == KL_E_EXISTS || rc == KL_E_UNCHANGED ? KL_OK : rc;
}

/* Sets the result message of a namespace-wide statement from the counts in `n`. Fails if there was no table to
 * compact. */
static enum kl_rc report_tally(struct kl__ddl *d, const struct job_type *w, const struct tally *n, struct kl_err *err) {
    struct kl_slice ns = d->stmt->bound.plan->name;
    if (n->started > 0) {
        const char *text = kl_arena_printf(d->run->request->arena,
            "Storage %s started for %zu table(s) in namespace '%.*s'. Job IDs: [%.*s]", w->noun, n->started, KL_FMT(ns),
            KL_FMT(kl_buf_view(&n->ids)));
        d->run->message = text != NULL ? kl_slice_str(text) : KL_SLICE_NONE;
        return text != NULL ? KL_OK : kl_fail_memory(err);
    }
    if (n->already_active > 0) {
        kl__ddl_set_message(d,
            "Storage %s skipped: %s is already queued or running for %zu table(s) in namespace "
            "'%.*s'",
            w->noun, w->noun_with_article, n->already_active, KL_FMT(ns));
        return KL_OK;
    }
    if (!w->only_hot) {
        return kl_fail(err, KL_E_NOT_FOUND, "namespace \"%.*s\" has no USER or SHARED tables", KL_FMT(ns));
    }
    kl__ddl_set_message(d, "Storage %s skipped: no pending writes in namespace '%.*s'", w->noun, KL_FMT(ns));
    return KL_OK;
}

/* Queues the job for every USER and SHARED table of the statement's namespace, and sets the result message. */
static enum kl_rc start_for_namespace(struct kl__ddl *d, const struct job_type *w, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(d->run->engine->options.catalog);
    struct tally n = {0};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        bool stored = t->type == KL_TABLE_USER || t->type == KL_TABLE_SHARED;
        if (stored && kl_slice_eq_str(d->stmt->bound.plan->name, t->ns)) {
            rc = try_table(d, w, t, &n, err);
        }
    }
    kl_cat_release(cat);
    if (rc == KL_OK) {
        rc = report_tally(d, w, &n, err);
    }
    kl_buf_deinit(&n.ids);
    return rc;
}

/* ---- statements ---- */

static enum kl_rc kill_job(struct kl__ddl *d, struct kl_err *err) {
    struct kl_slice id = d->stmt->bound.plan->name;
    enum kl_rc rc = kl__job_cancel(d->run->engine, id, err);
    if (rc == KL_E_NOT_FOUND && !kl__owns_global_data(d->run->engine)) { /* the jobs of tasks are in group 0 */
        return kl__fence_shard(d->run->engine, KL_SHARD_META, NULL, NULL, err);
    }
    KL_TRY(rc);
    kl__ddl_set_message(d, "Job %.*s killed: cancelled", KL_FMT(id));
    return KL_OK;
}

/* Queues a purge. A running one is no substitute, because it may miss the latest deletions. */
static enum kl_rc purge_table(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_table *t = d->stmt->bound.plan->table;
    char id[KL__JOB_ID_BYTES];
    KL_TRY(kl_format_require(KL_GATE(KL_FORMAT_0_4), "PURGE TABLE", err));
    enum kl_rc rc = kl__table_job(d->run->engine, "purge", t, KL_SLICE_NONE, id, err);
    if (rc == KL_E_EXISTS) {
        kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, "table %s is already being purged",
            t->qualified.ptr);
        kl_err_hint(err, "Wait until system.jobs shows the end of that job, and run the statement again.");
        return KL_E_EXEC;
    }
    KL_TRY(rc);
    KL_TRY(kl__run_add_job(d->run, id, err));
    kl__ddl_set_message(d, "Purge started for table '%s'. Job ID: %s", t->qualified.ptr, id);
    return KL_OK;
}

/* Runs PAUSE RETENTION or RESUME RETENTION. */
static enum kl_rc pause_or_resume(struct kl__ddl *d, bool pauses, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    const struct kl_table *t = d->stmt->bound.plan->table;
    KL_TRY(kl_format_require(KL_GATE(KL_FORMAT_0_4), pauses ? "PAUSE RETENTION" : "RESUME RETENTION", err));
    if (t != NULL && !kl__has_retention(e, t)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "table %s does not have the option RETAIN", t->qualified.ptr);
    }
    KL_TRY(pauses ? kl__retention_pause_now(e, t, err) : kl__retention_resume(e, t, err));
    if (t == NULL) {
        kl__ddl_set_message(d, "Retention resumed");
    } else if (!pauses && kl__retention_is_paused(e, t)) {
        kl__ddl_set_message(d, "Retention of table '%s' resumes after the pause of the clock", t->qualified.ptr);
    } else {
        kl__ddl_set_message(d, "Retention of table '%s' %s", t->qualified.ptr, pauses ? "paused" : "resumed");
    }
    return KL_OK;
}

static enum kl_rc export_data(struct kl__ddl *d, struct kl_err *err) {
    char id[KL__JOB_ID_BYTES];
    KL_TRY(kl__export_submit(d->run->engine, d->stmt->session.user, id, err));
    KL_TRY(kl__run_add_job(d->run, id, err));
    kl__ddl_set_message(d,
        "User data export started. Job ID: %s. Use SHOW EXPORT to check status and get the "
        "download link.",
        id);
    return KL_OK;
}

void kl__ddl_job_start(struct kl__ddl *d) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct job_type *w = p->kind == KL_PLAN_FLUSH ? &flushing : &compacting;
    struct kl_err *err = d->run->err;
    kl_err_clear(err);
    enum kl_rc rc;
    if (p->kind == KL_PLAN_KILL_JOB) {
        rc = kill_job(d, err);
    } else if (p->kind == KL_PLAN_PURGE) {
        rc = purge_table(d, err);
    } else if (p->kind == KL_PLAN_PAUSE_RETENTION || p->kind == KL_PLAN_RESUME_RETENTION) {
        rc = pause_or_resume(d, p->kind == KL_PLAN_PAUSE_RETENTION, err);
    } else if (p->kind == KL_PLAN_EXPORT) {
        rc = export_data(d, err);
    } else if (p->table != NULL) {
        rc = start_for_table(d, w, err);
    } else {
        rc = start_for_namespace(d, w, err);
    }
    kl__ddl_finish(d, rc);
}
