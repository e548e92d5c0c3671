/* The steps that all kinds of restore share. See restore.h. */
#include "admin/backup/log_end.h"
#include "admin/backup/log_groups.h"
#include "admin/backup/origin.h"
#include "admin/backup/receipts.h"
#include "admin/backup/restore/erasures.h"
#include "admin/backup/restore/foreign_keys.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/names.h"
#include "admin/backup/restore/replay.h"
#include "admin/backup/restore/scope.h"
#include "admin/backup/schedule.h"
#include "admin/backup/signing_secret.h"
#include "auth/revoked.h"
#include "base/format.h"
#include "ddl/ddl.h"
#include "ddl/index_repair.h"
#include "modules/connectors/connector.h"
#include "modules/cron/jobs.h"
#include "modules/retention/pauses.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/reserved_names.h"
#include "sql/plan/restore.h"
#include "storage/archive/archive.h"
#include "storage/history/history.h"
#include "storage/jobs/all_users_record.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define RETRY_MS 500
#define BUILD_POLL_MS 20
#define LOAD_PART KL_S("/load") /* suffix of the marker which records that a run of the job has begun to load */
#define HOLDER_NS (60 * INT64_C(1000000000))

/* ---- find ---- */

struct finding {
    struct kl__restore_run *run;
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t);
    kl__visit_definition *visit;
    struct kl_map *names;      /* the reservations, or NULL */
    struct kl_map *unreserved; /* those to skip, because their accounts are active or restored */
};

/* Collects the reservation of an account, or a stored one. */
static enum kl_rc find_name(struct finding *f, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__reservation r;
    if (d->kind == KL__BACKUP_RESERVATION) { /* its name is '#' and the digest */
        KL_TRY(kl__reservation_parse(kl_slice_from(d->name, d->name.len > 0), &r, err));
        kl_map_put(f->names, kl_slice(&r, sizeof(r)), f->run);
    } else if (d->kind == KL__BACKUP_USER) {
        struct kl_user u;
        KL_TRY(kl_user_decode(d->name, d->record, &u, err));
        r = kl__reservation_of(d->name);
        kl_map_put(f->run->is_whole || u.deleted_us == 0 ? f->unreserved : f->names, kl_slice(&r, sizeof(r)), f->run);
    }
    return KL_OK;
}

/* Collects a storage, the number of the user records file, or a wanted table. Passes other definitions to f->visit. */
static enum kl_rc find_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct finding *f = ctx;
    struct kl__restore_run *run = f->run;
    struct kl_table *t, *base = NULL;
    if (f->names != NULL) {
        KL_TRY(find_name(f, d, err));
    }
    if (d->kind == KL__BACKUP_STORAGE) {
        return kl__restore_list_add(run, &run->storages, d->name, d->record, err);
    }
    if (d->kind == KL__BACKUP_ORIGIN) {
        return kl__restore_list_add(run, &run->origins, d->name, d->record, err);
    }
    if (d->kind == KL__BACKUP_REVOCATION) {
        KL_TRY(kl_revocation_check(d->name, d->record, err));
        return run->is_whole ? kl__restore_list_add(run, &run->revocations, d->name, d->record, err) : KL_OK;
    }
    if (d->kind == KL__BACKUP_USER_RECORDS) {
        run->records_file = d->file;
        return KL_OK;
    }
    if (d->kind == KL__BACKUP_TOPIC_RECORDS || d->kind == KL__BACKUP_BACKFILL || d->kind == KL__BACKUP_RESERVATION) {
        return KL_OK;
    }
    if (d->kind != KL__BACKUP_TABLE) {
        return f->visit != NULL ? f->visit(run, d, err) : KL_OK;
    }
    KL_TRY(kl_table_decode(1, d->record, &t, err));
    if (!f->wants(run, t)) {
        kl_table_unref(t);
        return KL_OK;
    }
    KL_GROW(run->tables, run->cap_tables, run->n_tables + 1);
    struct kl__restore_table *to = &run->tables[run->n_tables++];
    *to = (struct kl__restore_table){.table = t, .old_id = d->id, .file = d->file};
    if (d->base.ptr != NULL) {
        KL_TRY(kl_table_decode(1, d->base, &base, err));
        to->base = base;
    }
    return t->type != KL_TABLE_SYSTEM ? KL_OK
                                      : kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: it contains a system table");
}

enum kl_rc kl__restore_find(struct kl__restore_run *run,
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t), kl__visit_definition *visit,
    struct kl_err *err) {
    return kl__restore_find_with_names(run, wants, visit, NULL, err);
}

enum kl_rc kl__restore_find_with_names(struct kl__restore_run *run,
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t), kl__visit_definition *visit,
    struct kl_map *names, struct kl_err *err) {
    kl_auto_map unreserved = {0};
    struct finding f = {run, wants, visit, names, &unreserved};
    KL_TRY(kl__restore_prepare_file(run, kl_backup_n_files(run->backup), err));
    KL_TRY(kl__replay_definitions(run->replay, run->backup, find_definition, &f, err));
    KL_TRY(kl__restore_find_erased(run, err));

    const struct kl_map_entry *x;
    for (size_t it = 0; (x = kl_map_next(&unreserved, &it)) != NULL;) {
        kl_map_del(names, kl_slice(x->key, x->key_len));
    }
    for (size_t it = 0; names != NULL && (x = kl_map_next(&run->erased, &it)) != NULL;) {
        const struct kl__reservation r = kl__reservation_of(kl_slice(x->key, x->key_len));
        kl_map_put(names, kl_slice(&r, sizeof(r)), run);
    }
    return KL_OK;
}

void kl__restore_put_names(const struct kl_map *names, struct kl_batch *batch) {
    const struct kl_map_entry *x;
    for (size_t it = 0; (x = kl_map_next(names, &it)) != NULL;) {
        kl__reservation_put(batch, (const struct kl__reservation *)x->key);
    }
}

static enum kl_rc op_reserve(struct kl__ddl_change *c, struct kl_err *err) {
    kl__restore_put_names(c->ctx, c->batch);
    return KL_OK;
}

enum kl_rc kl__restore_reserve_names(struct kl__restore_run *run, struct kl_map *names, struct kl_err *err) {
    return names->count > 0 ? kl__restore_change_catalog(run, op_reserve, names, false, err) : KL_OK;
}

/* ---- agent tokens ---- */

void kl__restore_new_account(struct kl__restore_run *run, const struct kl_user *u) {
    kl_map_put(&run->new_accounts, u->id, (void *)((uintptr_t)u->token_epoch + 1));
}

/* Restores a token of a newly created account if it was valid in the backup, using the account's current token
 * epoch. */
static enum kl_rc restore_token(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl__restore_item *x, struct kl_err *err) {
    struct kl_agent_token t, existing;
    struct kl_user owner;
    struct kl_key key;
    enum kl_rc rc = kl__backup_token_read(x->name, x->record, &key, &t, err);
    if (rc != KL_OK || (uintptr_t)kl_map_get(&run->new_accounts, t.user) != (uintptr_t)t.epoch + 1) {
        return rc == KL_E_UNCHANGED ? KL_OK : rc;
    }
    rc = kl_agent_token_get(NULL, batch, kl_slice_str(t.agent.id), &run->arena, &existing, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(kl_user_get_in_batch(batch, t.user, &run->arena, &owner, err));
    t.epoch = owner.token_epoch;
    kl_agent_token_put(batch, &t);
    return KL_OK;
}

enum kl_rc kl__restore_tokens(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err) {
    for (size_t i = 0; i < run->tokens.n; i++) {
        KL_TRY(restore_token(run, batch, &run->tokens.items[i], err));
    }
    return KL_OK;
}

/* ---- begin, load ---- */

static bool needs_storage(const struct kl__restore_run *run, struct kl_slice id) {
    bool needed = run->is_whole || kl_tag_map_find_storage(run->placements, id) != NULL;
    for (size_t i = 0; !needed && i < run->n_tables; i++) {
        const struct kl_table_options *o = &run->tables[i].table->options;
        /* A table with use_user_storage needs every storage, because its users may choose any of them. */
        needed = o->use_user_storage || kl_slice_eq_str(id, o->storage_id);
    }
    return needed;
}

/* Pauses the retention of the existing tables that receive rows, and of the guests if the restore has accounts. */
static void pause_in_place(const struct kl__restore_run *run, struct kl_batch *batch, const struct kl_cat *cat) {
    for (const struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
        const struct kl_table *target = t->in_place ? kl_cat_table_by_id(cat, t->target_id) : NULL;
        if (target != NULL) {
            kl__retention_pause(run->engine, batch, target, KL__PAUSED_BY_RESTORE);
        }
    }
    if (run->users.n > 0) {
        kl__retention_pause(run->engine, batch, NULL, KL__PAUSED_BY_RESTORE);
    }
}

/* Prepares the load: creates missing storages, and allocates ids for the tables, their indexes and the staging area.
 * Each id gets a cleanup record, so that its data is removed if the restore fails. */
static enum kl_rc op_begin(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl__restore_run *run = c->ctx;
    struct kl_catalog *catalog = c->engine->options.catalog;
    KL_TRY(kl__restore_inherit(run, c->batch, err));
    for (size_t i = 0; i < run->storages.n; i++) {
        const struct kl__restore_item *s = &run->storages.items[i];
        if (needs_storage(run, s->name) && kl_cat_storage(kl_catalog_draft(catalog), s->name) == NULL) {
            KL_TRY(kl_cat_copy_storage(catalog, s->name, s->record, err));
            KL_TRY(kl__restore_inherit_storage(run, c->batch, kl_cat_storage(kl_catalog_draft(catalog), s->name), err));
        }
    }
    for (size_t i = 0; i < run->n_tables; i++) {
        struct kl_table *t = run->tables[i].table;
        KL_TRY(kl_cat_allocate_ids(catalog, 1 + (uint32_t)t->n_indexes, &t->id, err));
        for (uint32_t k = 0; kl_table_is_stored(t) && k <= t->n_indexes; k++) {
            kl__cleanup_record(c->batch, t->id + k);
        }
    }
    /* The sessions are revoked before their accounts exist. That is also correct if the restore fails. */
    for (size_t i = 0; i < run->revocations.n; i++) {
        kl_revocation_put(c->batch, run->revocations.items[i].name, run->revocations.items[i].record);
    }
    pause_in_place(run, c->batch, kl_catalog_draft(catalog));
    kl__restore_mark(run, c->batch, LOAD_PART, false);
    kl__scrub_put_pending(run, c->batch);
    if (kl__restore_needs_records(run)) {
        KL_TRY(kl_cat_allocate_ids(catalog, 1, &run->staging_id, err));
        kl__cleanup_record(c->batch, run->staging_id);
    }
    return KL_OK;
}

/* Stops the loaded jobs of pg_cron before they become visible. The original server may still be running them, and a job
 * that deletes old rows could destroy what the restore was meant to recover. That is likely after TO TIMESTAMP, so the
 * jobs then do not resume with an adoption. */
static enum kl_rc stop_jobs(struct kl__restore_run *run, const struct kl_table *jobs, struct kl_err *err) {
    struct kl_engine *e = run->engine;
    uint64_t own_id, original = kl_backup_info(run->backup)->database;
    KL_TRY(kl__database_id(e, &own_id, err));
    if (original == own_id || (run->restore_time_us != 0 && !run->is_latest)) {
        original = 0;
    }

    const struct kl_scope scope = kl_table_scope(jobs, KL_SLICE_NONE, e->user_shards);
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, jobs->id);
    struct kl_iter *it =
        kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix)});
    struct kl__restore_out *out = kl__restore_out_new(e);
    struct kl_buf row = {0};

    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_clear(&row);
        rc = kl__cron_stop_row(jobs, kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), original, &row, err);
        if (rc == KL_E_UNCHANGED) {
            rc = KL_OK;
        } else if (rc == KL_OK) {
            run->has_stopped_jobs = true;
            const struct kl_op op = {
                .kind = KL_OP_PUT, .cf = KL_CF_ROW, .key = kl_iter_key(it), .value = kl_buf_view(&row)};
            rc = kl__restore_out_add(out, scope.shard, &op, err);
        }
        if (rc == KL_OK && kl__restore_out_is_full(out)) {
            rc = kl__restore_out_commit(out, err);
        }
    }
    rc = kl_iter_end(it, rc, err);
    if (rc == KL_OK) {
        rc = kl__restore_out_commit(out, err);
    }
    kl_buf_deinit(&row);
    kl__restore_out_free(out);
    return rc;
}

enum kl_rc kl__restore_load(struct kl__restore_run *run, struct kl_err *err) {
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl__restore_table *t = &run->tables[i];
        if (t->in_place) {
            KL_TRY(kl__all_users_check_restore(run->engine, t->target_id, t->table->qualified.ptr, err));
            kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
            KL_TRY(kl__restore_check_migrations(cat, t, err));
        }
    }
    KL_TRY(kl__restore_check_placements(run, err));
    KL_TRY(kl__restore_find_part_keys(run, err));
    KL_TRY(kl__restore_import_keys(run, err));
    KL_TRY(kl__restore_find_shared_schedules(run, err));
    KL_TRY(kl__restore_change_catalog(run, op_begin, run, false, err));
    kl__storages_mark(run->engine);
    run->begun = true;
    kl__restore_find_histories(run);
    KL_TRY(kl__restore_in_groups(run, KL__RESTORE_LOAD, err));
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl_table *t = run->tables[i].table;
        if (kl_table_is_cron(t) && strcmp(t->name, "job") == 0) {
            KL_TRY(stop_jobs(run, t, err));
        }
    }
    return KL_OK;
}

/* ---- loading topics ---- */

struct topic_host {
    struct kl__restore_run *run;
    struct kl__restore_out *out;
    uint32_t n_ids, first_id;
};

static enum kl_rc read_topics(void *ctx, kl_visit_topic_record *visit, void *visit_ctx, struct kl_err *err) {
    const struct topic_host *h = ctx;
    kl__job_set_message(h->run->job, "Loading topics");
    return kl__restore_read_topics(h->run, visit, visit_ctx, err);
}

static enum kl_rc op_allocate(struct kl__ddl_change *c, struct kl_err *err) {
    struct topic_host *h = c->ctx;
    return kl_cat_allocate_ids(c->engine->options.catalog, h->n_ids, &h->first_id, err);
}

static enum kl_rc allocate_ids(void *ctx, uint32_t n, uint32_t *ret_first, struct kl_err *err) {
    struct topic_host *h = ctx;
    h->n_ids = n;
    KL_TRY(kl__restore_change_catalog(h->run, op_allocate, h, false, err));
    *ret_first = h->first_id;
    return KL_OK;
}

static int64_t find_erasure(void *ctx, struct kl_slice user) {
    return kl__restore_erased_us(((const struct topic_host *)ctx)->run, user);
}

static bool omits_message(void *ctx, struct kl_slice user, uint32_t partition) {
    return kl__restore_omits_message(((const struct topic_host *)ctx)->run, user, partition);
}

static enum kl_rc write_topic_record(void *ctx, const struct kl_op *op, struct kl_err *err) {
    const struct topic_host *h = ctx;
    if (*h->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__restore_out_add(h->out, KL_SHARD_META, op, err));
    return kl__restore_out_is_full(h->out) ? kl__restore_out_commit(h->out, err) : KL_OK;
}

enum kl_rc kl__restore_load_topics(struct kl__restore_run *run, struct kl_topic_load *load, struct kl_err *err) {
    struct topic_host h = {.run = run, .out = kl__restore_out_new(run->engine)};
    const struct kl_topic_load_host host = {
        &h, read_topics, allocate_ids, find_erasure, write_topic_record, omits_message};
    enum kl_rc rc = kl_topic_load_run(load, &host, err);
    if (rc == KL_OK) {
        rc = kl__restore_out_commit(h.out, err);
    }
    kl__restore_out_free(h.out);
    return rc;
}

/* ---- publish ---- */

enum kl_rc kl__restore_publish(struct kl__restore_run *run,
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err), bool pause, struct kl_err *err) {
    if (!kl__job_last_step(run->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__restore_change_catalog(run, op, run, pause, err));
    run->published = true;
    return KL_OK;
}

/* Returns true if the loaded entries of an index may be incomplete. Position 0 is the table, and its indexes follow. */
static bool is_rebuilt(const struct kl__restore_run *run, const struct kl_table *t, uint32_t position) {
    const unsigned stored_format = kl_backup_info(run->backup)->format;
    return position > 0 && stored_format < KL_FORMAT_0_2 && kl__index_is_suspect(&t->indexes[position - 1]);
}

enum kl_rc kl__restore_add_table(
    struct kl__ddl_change *c, const struct kl__restore_table *t, const struct kl_table_as *as, struct kl_err *err) {
    const struct kl__restore_run *run = c->ctx;
    uint32_t id = t->table->id;
    KL_TRY(kl_cat_copy_table(c->engine->options.catalog, t->table, as, id, err));
    if (kl_table_is_stored(t->table)) {
        bool has_suspects = false;
        for (uint32_t k = 0; k <= t->table->n_indexes; k++) {
            if (is_rebuilt(run, t->table, k)) {
                has_suspects = true;
            } else {
                kl__cleanup_unrecord(c->batch, id + k);
            }
        }
        KL_TRY(has_suspects ? kl__index_reset_suspects(c->engine, id, err) : KL_OK);
        kl__retention_pause(c->engine, c->batch, t->table, KL__PAUSED_BY_RESTORE);
        kl__history_restore_times(c->batch, id, t->history_start_us, t->rewritten_us);
        /* Raise the table's garbage-collection horizon above every _seq that subscribers have seen, so that they reload
         * the table. */
        kl__gc_horizon_raise(c->engine, c->batch, id, kl_snowflake_next(c->engine->options.ids));
    }
    return KL_OK;
}

/* ---- the job ---- */

/* Waits up to HOLDER_NS while the backup is not found and a node is unreachable. The job may have moved to this node
 * because the node with the backup is restarting. */
static void await_holder(const struct kl__restore_run *run, const struct kl_backup_rules *rules) {
    struct kl__backup_summary summary;
    struct kl_err ignored = {0};
    int64_t until_ns = kl_clock_mono_ns() + HOLDER_NS;
    while (!*run->stop && kl_clock_mono_ns() < until_ns &&
           kl__backup_read_summary(run->engine, rules, run->location, &summary, &ignored) == KL_E_NOT_FOUND &&
           summary.unreachable_node != 0) {
        kl__job_set_message(run->job, "Waiting for node %u, which may have the backup", summary.unreachable_node);
        nanosleep(&(struct timespec){.tv_nsec = RETRY_MS * 1000000}, NULL);
    }
}

enum kl_rc kl__restore_open(struct kl__restore_run *run, struct kl_err *err) {
    char stage[KL_BACKUP_PATH_MAX];
    kl__backup_stage(run->engine, kl__job_id(run->job), stage);
    kl_autofree struct kl__backup_location *location = kl_xcalloc(1, sizeof(*location));
    kl__backup_await(run->engine, run->location, run->stop);

    enum kl_rc rc = kl__backup_location(run->engine, location, err);
    if (rc == KL_OK) {
        if (run->engine->cluster != NULL) {
            await_holder(run, &location->rules);
        }
        rc = kl__backup_open(run->engine, &location->rules, run->location, stage, &run->backup, err);
    }
    run->source = (struct kl__restore_source){run->location, run->backup, run->token + kl__own_group(run->engine)};
    KL_TRY(rc);
    KL_TRY(kl__restore_unlock(run, &location->rules, err));
    KL_TRY(kl__receipts_load(run->engine, &location->rules, run->location, run->stop, &run->receipts, err));
    KL_TRY(kl__receipts_each(run, kl__restore_add_erased, run, err));
    if (run->restore_time_us == 0) {
        return KL_OK;
    }

    /* Flush recent commits to the backup's log, so that it covers a very recent target time. */
    kl__log_readers_flush(run->engine);
    if (run->task != NULL && kl__owns_global_data(run->engine)) {
        kl__log_flush_groups(run->engine);
    }
    if (run->restore_time_us == KL_RESTORE_LATEST) {
        const struct kl_deadline until = {.cancelled = run->stop};
        KL_TRY(kl__backup_log_end(run->engine, run->location, run->backup, until, &run->restore_time_us, err));
    }
    return run->restore_time_us != 0 ? kl__replay_open(run, &location->rules, &run->replay, err) : KL_OK;
}

void kl__restore_deinit(struct kl__restore_run *run) {
    /* If this node has become a follower, the next leader does the cleanup. */
    bool cleans = run->begun && !run->engine->follows;
    struct kl_err err = {0};
    if (cleans && kl__restore_changes(run, true, &err) != KL_OK) {
        kl_log_warn("backup", "UNDO may list rows of tables that the restore has discarded: %s", err.msg);
    }
    if (cleans && run->staging_id != 0) {
        kl__restore_discard(run, run->staging_id);
    }
    for (size_t i = 0; i < run->n_tables; i++) {
        struct kl_table *t = run->tables[i].table;
        for (uint32_t k = 0; cleans && kl_table_is_stored(t) && k <= t->n_indexes; k++) {
            if (run->tables[i].in_place) {
                kl__restore_discard(run, t->id + k);
            } else if (!run->published || is_rebuilt(run, t, k)) {
                kl__cleanup_start(run->engine, t->id + k, NULL);
            }
        }
    }
    for (size_t i = 0; i < run->n_tables; i++) {
        kl_table_unref(run->tables[i].table);
        kl_table_unref(run->tables[i].base);
    }
    kl_tag_map_free(run->placements);
    kl__replay_free(run->replay);
    kl_backup_close(run->backup);
    free(run->tables);
    free(run->storages.items);
    free(run->origins.items);
    free(run->shared_schedules.items);
    free(run->dropped.items);
    free(run->namespaces.items);
    free(run->users.items);
    free(run->tokens.items);
    free(run->revocations.items);
    free(run->key_lists.items);
    kl__backup_keys_deinit(&run->keys);
    kl_map_deinit(&run->key_list_bytes);
    kl_map_deinit(&run->erased_owners);
    kl_map_deinit(&run->new_accounts);
    kl_map_deinit(&run->histories);
    kl_map_deinit(&run->erased);
    kl_buf_deinit(&run->receipts);
    kl_arena_deinit(&run->arena);

    char stage[KL_BACKUP_PATH_MAX];
    kl__backup_stage(run->engine, kl__job_id(run->job), stage);
    kl_dir_discard(stage);
}

static bool is_auth_users(const char *ns, const char *name) {
    return strcmp(ns, KL_ACCOUNT_NAMESPACE) == 0 && strcmp(name, KL_ACCOUNT_TABLE) == 0;
}

enum kl_rc kl__restore_create_accounts_table(struct kl__restore_run *run, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    bool exists = kl_cat_auth_users(cat) != NULL, is_referenced = false;
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl_table *t = run->tables[i].table;
        exists |= is_auth_users(t->ns, t->name);
        for (size_t k = 0; k < t->n_foreign_keys; k++) {
            is_referenced |= is_auth_users(t->foreign_keys[k].parent.ns, t->foreign_keys[k].parent.name);
        }
    }
    return is_referenced && !exists ? run->engine->modules->account_rows->create_table(run->engine, run->stop, err)
                                    : KL_OK;
}

/* Logs the skipped tables. The job's message has a limited length, so it names the first one and counts the others. */
static void report_dropped(const struct kl__restore_run *run) {
    for (size_t i = 0; i < run->dropped.n; i++) {
        kl_log_warn("backup", "the restore skipped the missing table %.*s", KL_FMT(run->dropped.items[i].name));
    }
    kl_autofree char *more = kl_xprintf(" and %zu more (see the server log)", run->dropped.n - 1);
    kl__job_add_message(run->job, "skipped the missing table %.*s%s", KL_FMT(run->dropped.items[0].name),
        run->dropped.n > 1 ? more : "");
}

struct stale_connectors {
    const struct kl__restore_run *run;
    size_t n;
    char *first; /* owned */
};

/* Returns true if the restore has changed the table of a topic source without publishing the changes through it. */
static bool bypasses_source(const struct kl__restore_run *run, const struct kl_topic_source *source) {
    for (const struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
        if (kl_table_is_stored(t->table) && source->table_id == (t->in_place ? t->target_id : t->table->id)) {
            return !t->in_place || run->omits_messages || run->shards.len > 0 ||
                   source->omitted_causes & 1u << KL_CAUSE_RESTORE;
        }
    }
    return false;
}

static enum kl_rc add_if_stale(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct stale_connectors *stale = ctx;
    kl_auto_cat *cat = kl_catalog_acquire(stale->run->engine->options.catalog);
    const struct kl_topic *topic = c->target == NULL ? kl_cat_topic_by_id(cat, c->topic_id) : NULL;
    for (size_t i = 0; topic != NULL && i < topic->n_sources; i++) {
        if (bypasses_source(stale->run, &topic->sources[i])) {
            kl_log_warn("backup", "connector %s does not send the changes of the restore", c->name);
            if (stale->n++ == 0) {
                stale->first = kl_xprintf("%s", c->name);
            }
            break;
        }
    }
    return KL_OK;
}

/* Warns about the connectors whose destinations may now differ from their tables. */
static void report_connectors(const struct kl__restore_run *run) {
    struct stale_connectors stale = {.run = run};
    struct kl_err err = {0};
    if (kl_connectors_each(run->engine->options.store, NULL, add_if_stale, &stale, &err) != KL_OK) {
        kl__job_add_message(run->job, "warning: could not check the connectors: %s", err.msg);
    }
    if (stale.n > 0) {
        kl__job_add_message(run->job, "warning: not sent to %zu connector(s), including %s", stale.n, stale.first);
    }
    free(stale.first);
}

enum kl_rc kl__restore_init(struct kl_engine *e, struct kl__job *job, struct kl__restore_run *run, struct kl_err *err) {
    run->engine = e;
    run->job = job;
    run->stop = kl__job_stop(job);
    kl_arena_init(&run->arena, KL__RESTORE_TEXT_BYTES);
    KL_TRY(kl__restore_was_done(run, KL_SLICE_NONE, &run->was_done, err));
    return kl__restore_read_activity_mark(run, err);
}

/* Submits a scrub job if this failed run or an interrupted one may have loaded rows of erased users. */
static void scrub_after_failure(struct kl__restore_run *run) {
    struct kl_engine *e = run->engine;
    struct kl_err err = {0};
    if (e->stopping || e->follows) { /* an interrupted job runs again */
        return;
    }
    if (!run->begun) {
        bool has_loaded;
        if (kl__restore_was_done(run, LOAD_PART, &has_loaded, &err) == KL_OK && !has_loaded) {
            return;
        }
        kl__job_set_message(run->job, "The interrupted restore could not continue");
    }

    bool has_erased = run->backup == NULL || kl__restore_find_erased(run, &err) != KL_OK ||
                      run->erased.count + run->erased_owners.count > 0;
    if (has_erased && kl__scrub_submit(e, &err) != KL_OK) {
        kl_log_error("backup", "files may contain rows of erased users until the restore is repeated: %s", err.msg);
    }
}

/* Builds the indexes that kl__restore_add_table has reset. The job waits, since a backup would omit them meanwhile. */
static void rebuild_indexes(const struct kl__restore_run *run) {
    struct kl_engine *e = run->engine;
    size_t n = 0;
    for (size_t i = 0; i < run->n_tables; i++) {
        n += kl__index_build_suspects(e, run->tables[i].table->id);
    }
    while (n > 0 && e->indexes.n_building > 0 && !*run->stop && !e->stopping) {
        nanosleep(&(struct timespec){.tv_nsec = BUILD_POLL_MS * 1000000}, NULL);
    }
}

/* Returns the id of the relation auth.users, or 0 if there is none. */
static uint32_t auth_users_id(struct kl_engine *e) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t = kl_cat_auth_users(cat);
    return t != NULL ? t->id : 0;
}

/* Returns true if the run has changed neither the accounts nor auth.users, which had the id `before` at its start. */
static bool keeps_accounts(const struct kl__restore_run *run, uint32_t before) {
    if (run->backup == NULL || kl_backup_info(run->backup)->users != NULL) {
        return false; /* a backup of a tenant can create accounts */
    }
    if (kl__restore_is_shared_table(run)) {
        return auth_users_id(run->engine) == before && !(run->tables[0].in_place && run->tables[0].target_id == before);
    }
    return run->user.len > 0 && !run->is_pattern;
}

enum kl_rc kl__restore_job(struct kl_engine *e, struct kl__job *job, struct kl__restore_run *run,
    enum kl_rc (*steps)(struct kl__restore_run *run, struct kl_err *err), struct kl_err *err) {
    run->is_latest = run->restore_time_us == KL_RESTORE_LATEST;
    run->token = kl_random_u64();
    run->task = kl__has_other_groups(e) ? run->task : NULL;
    const uint32_t accounts_id = auth_users_id(e);
    enum kl_rc rc = kl__restore_init(e, job, run, err);
    if (run->was_done) {
        /* an earlier run of the job may have stopped after its commit but before resetting the quota usage */
        kl__restore_reset_usage(run);
    }
    if (rc == KL_OK && (!run->was_done || run->continues)) {
        rc = kl__restore_open(run, err);
        if (rc == KL_OK) {
            rc = steps(run, err);
        }
    }
    if (run->published) {
        rebuild_indexes(run);
    }
    if (run->shards.len == 0) { /* otherwise, kl__restore_in_place has done so */
        kl__restore_redact_error(rc, err);
    }
    if (rc == KL_OK && !keeps_accounts(run, accounts_id)) {
        rc = e->modules->account_rows->synchronize(e, run->stop, err);
    }
    if (rc == KL_OK && run->needs_scrub) {
        rc = kl__restore_scrub(run, err);
    }
    if (rc == KL_OK && run->with_activity && run->user.len == 0 && run->shards.len == 0) { /* also on a resume */
        rc = kl__restore_resume_erasures(run, err);
    }
    if (rc == KL_OK && run->published) {
        kl__restore_validate_keys(run);
    }
    if (rc == KL_OK) {
        kl__restore_report_log(run);
        kl__restore_report_keys(run);
        report_connectors(run);
        kl__restore_report_origin(run);
    }
    if (rc == KL_OK && run->has_stopped_jobs) {
        kl__job_add_message(job, "scheduled jobs are stopped (see system.problems)");
    }
    if (rc == KL_OK && run->erased_rows > 0) {
        kl__job_add_message(
            job, "repeating the erasures deleted or changed %llu row(s)", (unsigned long long)run->erased_rows);
    }
    if (rc == KL_OK && run->n_incomplete_erasures > 0) {
        kl__job_add_message(job, "warning: rows of %zu erased user(s) had to be kept", run->n_incomplete_erasures);
    }
    if (rc == KL_OK && run->lost_versions > 0) {
        kl__job_add_message(job,
            "omitted %llu row change(s) of history that is too large or does not fit the current columns",
            (unsigned long long)run->lost_versions);
    }
    if (rc == KL_OK && run->lost_files > 0) {
        kl__job_add_message(job, "warning: the log lacks %llu uploaded file(s)", (unsigned long long)run->lost_files);
    }
    if (rc == KL_OK && run->omitted_messages > 0) {
        kl__job_add_message(job, "warning: omitted %llu topic message(s) of placements whose tag group 0 lacks",
            (unsigned long long)run->omitted_messages);
    }
    if (rc == KL_OK && run->dropped.n > 0) {
        report_dropped(run);
    }
    if (rc == KL_OK && e->sharding->n_lost > 0) {
        kl__job_add_message(job, "%u shard(s) are still lost, and require RESTORE SHARDS", e->sharding->n_lost);
    }
    if (rc == KL_OK && run->backup != NULL) {
        kl__restore_report_signing_secret(run);
    }
    if (rc != KL_OK) {
        scrub_after_failure(run);
    }
    kl__scrub_delete_pending(run);
    kl__restore_deinit(run);
    return rc;
}
