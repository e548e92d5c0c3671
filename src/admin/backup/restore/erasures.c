#include "admin/backup/restore/erasures.h"
#include "admin/backup/receipts.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/replay.h"
#include "admin/backup/restore/scope.h"
#include "base/fault.h"
#include "catalog/sequence.h"
#include "ddl/ddl.h"
#include "modules/users/erasure/job.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/scrub_groups.h"
#include "storage/files/garbage.h"
#include "storage/rpc/peers.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/erased.h"
#include "storage/writer/ranges.h"
#include "storage/writer/shard_map.h"

#include <unistd.h>

#define POLL_MS 20
#define BUSY_MS 1000       /* delay of a scrub job that waits for other jobs */
#define OUTAGE_MS 10000    /* delay of a scrub job that waits for a node or an erasure */
#define RETRY_MIN_MS 30000 /* limits of the delay of a scrub job after an error */
#define RETRY_MAX_MS 3600000
#define WAIT_MS 120000 /* time limit for the cleanup of loaded tables, and for the readers of obsolete files */

static enum kl_rc add_if_blocked(void *blocked, const struct kl__erasure *receipt) {
    kl_map_put(blocked, receipt->user, receipt->kept.len > 0 ? blocked : NULL);
    return KL_OK;
}

enum kl_rc kl__restore_erasure_init(struct kl__restore_run *run, struct kl__shared_erasure *x, struct kl_err *err) {
    kl_auto_map users = {0};
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&run->erased, &it)) != NULL;) {
        if (kl__restore_skips_account(run, kl_slice(en->key, en->key_len))) {
            kl_map_put(&users, kl_slice(en->key, en->key_len), (void *)en->key);
        }
    }
    for (size_t it = 0; (en = kl_map_next(&run->erased_owners, &it)) != NULL;) {
        kl_map_put(&users, kl_slice(en->key, en->key_len), (void *)en->key);
    }
    if (users.count == 0) {
        return KL_OK;
    }

    kl__shared_erasure_init(x, run->engine, users.count, (struct kl_deadline){.cancelled = run->stop});
    kl_auto_map blocked = {0};
    KL_TRY(kl__receipts_each(run, add_if_blocked, &blocked, err));
    for (size_t it = 0, n = 0; (en = kl_map_next(&users, &it)) != NULL; n++) {
        x->names[n] = kl_slice(en->value, en->key_len); /* borrowed from the run */
        x->users[n].is_blocked =
            kl__erasure_kept_since(run->engine, x->names[n]) != 0 || kl_map_get(&blocked, x->names[n]) != NULL;
    }
    return KL_OK;
}

/* ---- closing and reopening tables ---- */

static bool may_have_owners(const struct kl_table *t) {
    return t->type == KL_TABLE_SHARED && (t->options.owner_column != 0 || t->n_foreign_keys > 0 || t->has_files);
}

static struct kl_table *find_in_draft(const struct kl__restore_run *run, const struct kl__restore_table *t) {
    return kl_cat_table_by_id(
        kl_catalog_draft(run->engine->options.catalog), t->in_place ? t->target_id : t->table->id);
}

enum kl_rc kl__restore_close_tables(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl__restore_run *run = c->ctx;
    bool has_owners = false;
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl_table *t = find_in_draft(run, &run->tables[i]);
        has_owners |= t != NULL && may_have_owners(t);
    }
    KL_TRY(kl__restore_find_erased(run, err)); /* an erasure during the load has missed these tables */
    if (!has_owners || run->erased.count + run->erased_owners.count == 0) {
        return KL_OK;
    }

    /* Tables without owners are closed too, because triggers may remove copies of the rows from them. */
    for (size_t i = 0; i < run->n_tables; i++) {
        struct kl_table *t = find_in_draft(run, &run->tables[i]);
        if (t != NULL && t->type == KL_TABLE_SHARED && !kl_table_is_sequence(t) &&
            (may_have_owners(t) || !kl_table_is_for_admins(t))) {
            KL_TRY(kl__table_close(c->engine, c->batch, t, err));
        }
    }
    return KL_OK;
}

static enum kl_rc op_reopen(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_map_get(c->ctx, kl_slice(&t->id, sizeof(t->id))) != NULL) {
            KL_TRY(kl__table_reopen(c->engine, c->batch, t, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_reopen_tables(struct kl__restore_run *run, struct kl_map *tables, struct kl_err *err) {
    return kl__restore_change_catalog(run, op_reopen, tables, true, err);
}

/* ---- repeating the erasures ---- */

/* Erases the users from a set of tables. The notes remain for kl__restore_scrub, which finds vector graphs by them. */
static enum kl_rc erase_again(struct kl__restore_run *run, const struct kl_map *tables, struct kl_err *err) {
    kl__auto_shared_erasure x = {0};
    KL_TRY(kl_fault_check("restore.erase", err));
    KL_TRY(kl__restore_find_erased(run, err));
    KL_TRY(kl__restore_erasure_init(run, &x, err));
    if (x.n_users == 0 || tables->count == 0) {
        return KL_OK;
    }
    x.only = tables;
    run->needs_scrub = true;
    KL_TRY(kl__erase_rows(&x, err));
    KL_TRY(kl__erase_copies(&x, err));

    for (size_t i = 0; i < x.n_users; i++) {
        if (x.users[i].err.rc != KL_OK) {
            *err = x.users[i].err;
            return err->rc;
        }
        kl_auto_buf kept = {0};
        run->erased_rows += kl__summarize_effects(run->engine, &x.users[i], &kept);
        if (kept.len > 0) {
            run->n_incomplete_erasures++;
            KL_TRY(kl__erasure_add_kept(run->engine, x.names[i], kl_buf_view(&kept), err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_repeat_erasures(struct kl__restore_run *run,
    bool (*is_restored)(const struct kl__restore_run *run, const struct kl_table *t), struct kl_err *err) {
    kl_auto_map tables = {0};
    bool has_closed = false;
    struct kl_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_SHARED && is_restored(run, t)) {
            kl_map_put(&tables, kl_slice(&t->id, sizeof(t->id)), run);
            has_closed |= kl__table_is_closed(run->engine, t);
        }
    }
    kl_cat_release(cat);

    enum kl_rc rc = erase_again(run, &tables, err);
    if (rc == KL_OK && has_closed) {
        rc = kl__restore_reopen_tables(run, &tables, err);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "restored the tables, but could not repeat the erasures%s",
            has_closed ? ", so they are closed until you repeat the restore" : "");
    }
    return rc;
}

/* ---- resuming the erasures that the original had not finished ---- */

struct resumption {
    struct kl__awaited awaited;
    struct kl_slice user;
    int64_t requested_us;       /* on the original */
    struct kl__erasure erasure; /* its state is 0 unless it was requested here */
};

/* Requests the erasure if the restore has created the account to which the original's request applies. */
static enum kl_rc apply_resumption(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct resumption *x = KL_CONTAINER_OF(c, struct resumption, awaited.cmd);
    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(s->batch, x->user, &w->scratch, &u, &c->err);
    if (rc == KL_OK && u.deleted_us != 0 && u.created_us <= x->requested_us && !kl__is_erased(w->engine, x->user)) {
        kl__erasure_request(w->engine, s->batch, x->user, &x->erasure);
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl__restore_resume_erasures(struct kl__restore_run *run, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; run->replay != NULL && (en = kl_map_next(kl__replay_erasures(run->replay), &it)) != NULL;) {
        struct resumption x = {.user = kl_slice(en->key, en->key_len), .requested_us = (intptr_t)en->value};
        kl__awaited_init(&x.awaited, run->engine, KL_SHARD_META, apply_resumption);
        x.awaited.cmd.reads_batch = true;
        enum kl_rc rc = kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
        if (x.erasure.state != 0 && rc == KL_OK) {
            kl__erasure_queue_job(run->engine, &x.erasure);
        } else if (x.erasure.state != 0) {
            kl__erasure_reread(run->engine, x.user);
        }
        KL_TRY(rc);
    }
    return KL_OK;
}

/* ---- scrubbing ---- */

/* Stops at an unfinished cleanup. That of a replaced or dropped table also counts, because a table that a failed
 * restore has left closed still has the erased rows. */
static enum kl_rc find_cleanup(void *ctx, const struct kl__job_view *job) {
    return job->finished_us == 0 && strcmp(job->type, "cleanup") == 0 ? KL_E_END : KL_OK;
}

static enum kl_rc run_release(struct kl__task *t, struct kl_err *err) { return KL_OK; }

const struct kl__task_kind kl__restore_release_task = {.name = "restore_release", .run = run_release};

/* Waits until the unpublished and replaced tables that this run or an earlier one has loaded are deleted. */
static enum kl_rc remove_loaded(struct kl__restore_run *run, struct kl_err *err) {
    const struct kl_deadline until = {kl__deadline_in(WAIT_MS), run->stop};
    if (run->task != NULL && !kl__restore_is_shared_table(run)) {
        /* Cleanups are deferred while the task of a restore exists. All groups have finished it, so an empty task
         * replaces it, and continues to keep the shards in place. */
        const struct kl__task_request release = {
            .kind = &kl__restore_release_task, .job = run->job, .awaits_moves = true, .until = &until};
        KL_TRY(kl__task_run(run->engine, &release, err));
    }

    for (struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
        for (uint32_t k = 0; t->in_place && k <= t->table->n_indexes; k++) {
            kl__restore_discard(run, t->table->id + k);
        }
    }
    while (kl__jobs_each(run->engine->jobs, find_cleanup, NULL) == KL_E_END) {
        KL_TRY(kl_deadline_check(&until, err));
        usleep(POLL_MS * 1000);
    }
    return KL_OK;
}

/* Scrubs all Raft groups. Group 0 is last, because its feed keeps the rows until the others have applied them. */
static enum kl_rc scrub_cluster(
    struct kl_engine *e, struct kl__job *job, const struct kl_map *users, struct kl_err *err) {
    struct kl__erase_groups groups = {.job = job};
    kl_auto_buf missing = {0};
    uint64_t position = e->sharding->feed_position;
    KL_TRY(kl__erase_in_groups(e, &groups, KL__PHASE_DISKS, users, err));
    kl__erase_list_groups(&groups, &missing);
    if (missing.len == 0) {
        KL_TRY(kl__wait_for_feed_trim(e, position, kl__job_stop(job), err));
    }
    KL_TRY(kl__erase_from_disks(e, job, users, err));
    return missing.len == 0 ? KL_OK : kl_fail(err, KL_E_IO, "%.*s did not finish", KL_FMT(kl_buf_view(&missing)));
}

/* Scrubs the stores, logs and storages, and returns the last error. One failure does not prevent the other steps. */
static enum kl_rc scrub_files(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    const _Atomic bool *stop = kl__job_stop(job);
    enum kl_rc rc = KL_OK, step;
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        step = kl__garbage_clear_after_snapshots(e, kl_cat_storage_at(cat, i)->id, WAIT_MS, stop, err);
        rc = step != KL_OK ? step : rc;
    }
    const struct kl_map no_users = {0};
    step = e->cluster != NULL ? scrub_cluster(e, job, &no_users, err) : kl__erasure_scrub(e, &no_users, stop, err);
    return step != KL_OK ? step : rc;
}

enum kl_rc kl__restore_scrub(struct kl__restore_run *run, struct kl_err *err) {
    kl__auto_shared_erasure x = {0};
    KL_TRY(kl__restore_erasure_init(run, &x, err));
    if (remove_loaded(run, err) != KL_OK || scrub_files(run->engine, run->job, err) != KL_OK) {
        KL_TRY(kl_deadline_check(&x.until, err));
        kl_log_warn("backup", "the restore could not scrub all files: %s", err->msg);
        kl__job_add_message(
            run->job, "warning: files may still contain rows of erased users until the job scrub completes");
        kl_err_clear(err);
        return kl__scrub_submit(run->engine, err);
    }
    x.only = &(struct kl_map){0}; /* keeps the notes of erasures that are in progress */
    return kl__erase_notes(&x, err);
}

/* ---- the records of pending scrubs ---- */

static const char pending_prefix[] = {KL_META_RESTORED, '!'};

static struct kl_slice pending_key(const struct kl__restore_run *run, struct kl_buf *out) {
    kl_buf_append(out, pending_prefix, sizeof(pending_prefix));
    kl_buf_puts(out, kl__job_id(run->job));
    return kl_buf_view(out);
}

static bool has_pending(struct kl_engine *e, struct kl_slice prefix) {
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = prefix};
    return kl__is_sharded(e) && kl__owns_global_data(e) &&
           kl_kv_has(e->options.store, &options, &(struct kl_err){0}) == KL_OK;
}

/* Stops at the newest unfinished scrub job, and stores its creation time. */
static enum kl_rc find_scrub(void *ret_created_us, const struct kl__job_view *job) {
    if (job->finished_us != 0 || strcmp(job->type, kl__scrub_kind.name) != 0) {
        return KL_OK;
    }
    *(int64_t *)ret_created_us = job->created_us;
    return KL_E_END;
}

static bool has_scrub_job(struct kl_engine *e) { return kl__jobs_each(e->jobs, find_scrub, &(int64_t){0}) == KL_E_END; }

void kl__scrub_put_pending(const struct kl__restore_run *run, struct kl_batch *batch) {
    if (kl__is_sharded(run->engine)) {
        kl_auto_buf key = {0};
        kl_batch_put(batch, KL_CF_META, pending_key(run, &key), KL_S("\x01"));
    }
}

void kl__scrub_delete_pending(const struct kl__restore_run *run) {
    struct kl_engine *e = run->engine;
    kl_auto_buf key = {0};
    if (!e->stopping && !e->follows && has_pending(e, pending_key(run, &key)) && !has_scrub_job(e)) {
        kl_auto_batch *batch = kl_batch_new(e->options.store);
        kl_batch_del(batch, KL_CF_META, kl_buf_view(&key));
        (void)!kl__commit_batch(e, KL_SHARD_SHARED, batch, &(struct kl_err){0}); /* a failure causes an extra scrub */
    }
}

void kl__scrub_poll(struct kl_engine *e) {
    /* The records are read twice, because a job may start or end between the checks. */
    const struct kl_slice all = kl_slice(pending_prefix, sizeof(pending_prefix));
    if (has_pending(e, all) && e->sharding->suspension == KL__NOT_SUSPENDED && kl__jobs_are_loaded(e->jobs) &&
        !kl__job_is_active(e, KL__RESTORE_KEY) && !has_scrub_job(e) && has_pending(e, all)) {
        (void)!kl__scrub_submit(e, &(struct kl_err){0}); /* the next poll retries */
    }
}

/* ---- the job that scrubs after a failure ---- */

/* Adds a note's deletion to the batch. */
static enum kl_rc delete_note(void *batch, const struct kl__note *note, struct kl_err *err) {
    kl__note_delete(batch, note);
    return KL_OK;
}

static enum kl_rc find_unfinished(void *ctx, const struct kl__erasure *x) {
    return x->state != KL__ERASURE_DONE ? KL_E_END : KL_OK;
}

static bool has_offline_node(struct kl_engine *e) {
    if (e->cluster == NULL) {
        return false;
    }
    struct kl__peers peers;
    kl__peers_status(e, &peers);
    return !peers.all_present || kl__any_group_blocks_scrub(e);
}

/* Scrubs all files, and deletes the notes and records that restores have left. If it fails before the scrub because it
 * must wait, it replaces *delay_ms. */
static enum kl_rc try_scrub(struct kl_engine *e, struct kl__job *job, int64_t *delay_ms, struct kl_err *err) {
    if (has_offline_node(e)) {
        *delay_ms = OUTAGE_MS;
        return kl_fail(err, KL_E_AGAIN, "a server is offline");
    }

    /* These are read first, so that none belongs to a restore or erasure that starts after the checks. */
    kl_auto_batch *deletions = kl_batch_new(e->options.store);
    KL_TRY(kl__notes_each(e, NULL, delete_note, deletions, err));
    const struct kl_iter_options pending = {
        .cf = KL_CF_META, .prefix = kl_slice(pending_prefix, sizeof(pending_prefix))};
    struct kl_iter *it = kl_iter_new(e->options.store, &pending);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_batch_del(deletions, KL_CF_META, kl_iter_key(it));
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));

    if (kl__job_is_active(e, KL__RESTORE_KEY) || kl__jobs_each(e->jobs, find_cleanup, NULL) == KL_E_END) {
        *delay_ms = BUSY_MS;
        return kl_fail(err, KL_E_AGAIN, "a restore or its cleanup is in progress");
    }
    enum kl_rc rc = kl__erasures_each(e, find_unfinished, NULL, err);
    if (rc == KL_E_END) {
        *delay_ms = OUTAGE_MS;
        return kl_fail(err, KL_E_AGAIN, "an erasure is in progress");
    }
    KL_TRY(rc);
    KL_TRY(scrub_files(e, job, err));
    return kl__commit_batch(e, KL_SHARD_SHARED, deletions, err);
}

static enum kl_rc run_scrub(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    /* A delay that equals the job's age doubles with each failure, and survives a restart. */
    int64_t created_us = 0;
    (void)!kl__jobs_each(e->jobs, find_scrub, &created_us);
    int64_t delay_ms = KL_MAX((kl_clock_wall_us() - created_us) / 1000, RETRY_MIN_MS);
    if (try_scrub(e, job, &delay_ms, err) == KL_OK) {
        kl__job_set_message(job, "Scrubbed the files of a restore");
        return KL_OK;
    }
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = kl__job_stop(job)}, err));
    kl__job_set_message(job, "Waiting: %s", err->msg);
    kl__job_defer(job, KL_MIN(delay_ms, RETRY_MAX_MS));
    kl_err_clear(err);
    return KL_OK;
}

const struct kl__job_kind kl__scrub_kind = {.name = "scrub", .prefix = "SC", .max_concurrent = 1, .run = run_scrub};

enum kl_rc kl__scrub_submit(struct kl_engine *e, struct kl_err *err) {
    char id[KL__JOB_ID_BYTES];
    return kl__job_submit(e, &(struct kl__job_request){.kind = kl__scrub_kind.name, .parameters = KL_S("{}")}, id, err);
}
