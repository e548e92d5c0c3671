#include "admin/backup/restore/scope.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/index.h"
#include "admin/backup/restore/groups.h"
#include "base/fault.h"
#include "storage/archive/archive.h"
#include "storage/archive/cleanup.h"
#include "storage/files/garbage.h"
#include "storage/files/origins.h"
#include "storage/history/format.h"
#include "storage/quota/file_records.h"
#include "storage/scan/user_records.h"
#include "storage/writer/ranges.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/walk.h"

#define SWEEP_MS 1000

static bool is_one_user(const struct kl__restore_run *run) { return run->user.len > 0 && !run->is_pattern; }

bool kl__restore_only_scope(const struct kl__restore_run *run, struct kl_scope *ret) {
    if (is_one_user(run)) {
        *ret = kl__user_scope(run->engine, run->user);
        return run->user.len <= KL_USER_ID_MAX;
    }
    *ret = KL__SHARED_SCOPE;
    return kl__restore_is_shared_table(run);
}

/* ---- reading the backup ---- */

static enum kl_rc prepare_index(const struct kl__restore_run *run, bool with_pages, struct kl_err *err) {
    const uint32_t root = run->source.backup->index_root;
    KL_TRY(with_pages ? kl__restore_prepare_file(run, root - 1, err) : KL_OK);
    return kl__restore_prepare_file(run, root, err);
}

enum kl_rc kl__restore_select(struct kl__restore_run *run, struct kl_err *err) {
    struct kl_backup *b = run->source.backup;
    if (b->index_root == 0) {
        return KL_OK;
    }
    if (!is_one_user(run) && !run->expects_shared) {
        /* The index is not needed, but a restore of everything reports any corrupt file. */
        const bool is_job = b == run->backup && kl__owns_global_data(run->engine);
        return is_job ? prepare_index(run, true, err) : KL_OK;
    }
    if (kl__backup_is_remote(run->source.location)) {
        kl__backup_stream(run->engine, run->source.location, b, run->stop);
    }
    KL_TRY(prepare_index(run, b->node != 0, err)); /* another node sends only whole files */
    KL_TRY(kl_backup_select(b, is_one_user(run) ? run->user : KL_S(""), err));

    /* Another database's erasures show only in the accounts that cannot be decrypted. Their names must be reserved. */
    uint64_t own_id;
    KL_TRY(kl__database_id(run->engine, &own_id, err));
    if (b->is_encrypted && b == run->backup && (run->keyring.len > 0 || b->info.database != own_id)) {
        kl_backup_select_file(b, kl_backup_n_files(b));
    }
    return KL_OK;
}

enum kl_rc kl__restore_confirm_selection(struct kl__restore_run *run, struct kl_err *err) {
    if (!run->expects_shared || kl__restore_is_shared_table(run)) {
        return KL_OK;
    }
    run->expects_shared = false;
    if (run->backup->index == NULL) {
        return KL_OK;
    }
    kl_backup__index_free(run->backup);
    KL_TRY(kl__restore_prepare_file(run, kl_backup_n_files(run->backup), err));
    return run->backup->is_encrypted ? kl__restore_read_skipped_keys(run, err) : KL_OK;
}

/* ---- the store ---- */

enum kl_rc kl__restore_each_scope(
    const struct kl__restore_run *run, uint32_t id, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    struct kl_scope scope;
    if (!kl__restore_only_scope(run, &scope)) {
        return kl__each_partition_in(run->engine, KL_CF_DEAD, id, visit, ctx, err);
    }
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, id);
    const struct kl_iter_options options = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix)};
    const enum kl_rc rc = kl_kv_has(run->engine->options.store, &options, err);
    return rc == KL_OK ? visit(ctx, &scope, err) : kl_ignore_missing(rc);
}

struct removal {
    struct kl__awaited awaited;
    struct kl_scope scope;
    uint32_t id;
    struct kl_batch *deletions;
};

/* Adds the deletion of all keys with the prefix to the batch, as a cleanup job would. */
static enum kl_rc add_deletions(
    struct kl_engine *e, struct kl_batch *batch, enum kl_cf cf, const struct kl_key *prefix, struct kl_err *err) {
    const struct kl__walk_phase phase = {.cf = cf};
    struct kl__walk walk = {.engine = e, .phases = &phase, .n_phases = 1, .prefix = *prefix, .batch = batch};
    walk.it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = cf, .prefix = kl_key_view(prefix)});
    kl_iter_seek_first(walk.it);
    kl__walk_delete_partition(&walk);
    return kl_iter_end(walk.it, KL_OK, err);
}

/* Marks the loaded segments as garbage, in the commit that deletes the keys. */
static enum kl_rc apply_removal(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct removal *r = KL_CONTAINER_OF(c, struct removal, awaited.cmd);
    if (kl__may_have_segments(w->engine, r->id)) {
        KL_TRY(kl__cleanup_forget_segments(w, s, &r->scope, r->id, &c->err));
    }
    kl_batch_append(s->batch, r->deletions, NULL);
    return KL_OK;
}

/* Deletes the files and keys that an id has in one scope, and then its cleanup record. */
static enum kl_rc remove_scope(struct kl_engine *e, const struct kl_scope *scope, uint32_t id, struct kl_err *err) {
    static const enum kl_cf families[] = {KL_CF_IDX, KL_CF_PK, KL_CF_ROW, KL_CF_SEG, KL_CF_DEAD};
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    struct kl_key prefix;
    KL_TRY(kl_fault_check("cleanup.begin", err));
    kl_key_partition(&prefix, scope, id);
    for (size_t i = 0; i < KL_LEN(families); i++) {
        KL_TRY(add_deletions(e, batch, families[i], &prefix, err));
    }
    kl__entries_key(&prefix, scope, id);
    KL_TRY(add_deletions(e, batch, KL_CF_DEAD, &prefix, err));

    if (kl_batch_count(batch) > 0) {
        struct removal r = {.scope = *scope, .id = id, .deletions = batch};
        kl__awaited_init(&r.awaited, e, scope->shard, apply_removal);
        KL_TRY(kl__awaited_end(&r.awaited, kl__cmd_post(&r.awaited.cmd), err));
        KL_TRY(kl__scrub_request(e, kl__scrub_time_s(NULL, kl_clock_wall_ms() / 1000), err));
        kl_batch_clear(batch);
    }
    kl__cleanup_unrecord(batch, id);
    return kl__commit_batch(e, KL_SHARD_META, batch, err);
}

/* Returns true if the id is that of a loaded table, instead of an index or the staging area. */
static bool is_table(const struct kl__restore_run *run, uint32_t id) {
    for (size_t i = 0; i < run->n_tables; i++) {
        if (run->tables[i].table->id == id) {
            return true;
        }
    }
    return false;
}

void kl__restore_discard(const struct kl__restore_run *run, uint32_t id) {
    struct kl_engine *e = run->engine;
    struct kl_scope scope;
    /* A task may still need the data, in any group. Only a job waits for it. */
    const bool is_local = run->task == NULL || kl__restore_is_shared_table(run);
    if (!is_local || e->stopping || !kl__restore_only_scope(run, &scope)) {
        kl__cleanup_start(e, id, NULL);
        return;
    }

    struct kl_err err = {0};
    const bool has_files = is_table(run, id);
    if ((has_files && kl__files_forget_all(e, &scope, id, &err) != KL_OK) ||
        remove_scope(e, &scope, id, &err) != KL_OK) {
        kl__cleanup_start(e, id, NULL); /* the job retries, and reports its error */
    } else if (has_files) {
        kl__garbage_sweep(e, SWEEP_MS);
    }
}
