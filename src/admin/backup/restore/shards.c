/* Restores the data of the shards that this Raft group owns. See groups.h. */
#include "topic_log/shards.h"
#include "admin/backup/backup_topics.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/replay.h"
#include "admin/backup/restore/scope.h"
#include "modules/topics/topics.h"
#include "modules/users/erasure/erasure.h"
#include "storage/jobs/backfill_record.h"
#include "storage/quota/quota.h"

#include <stdlib.h>

/* A restore of more users skips those without activity, and commits its progress at least this often. */
#define FEW_USERS 500

/* ---- loading ---- */

/* Loads a table from a row file of run->source, if it has one. */
static enum kl_rc load_table(
    struct kl__restore_run *run, struct kl__restore_table t, uint32_t file, struct kl_err *err) {
    if (!kl_table_is_stored(t.table) || file == 0) {
        return KL_OK;
    }
    t.file = file;
    kl__job_set_message(run->job, "Loading %s", t.table->qualified.ptr);
    KL_TRY(kl__restore_prepare_records(run, file, err));
    return kl__restore_rows(run, &t, err);
}

static enum kl_rc load_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__restore_run *run = ctx;
    for (size_t i = 0; d->kind == KL__BACKUP_TABLE && i < run->n_tables; i++) {
        if (run->tables[i].old_id == d->id) {
            return load_table(run, run->tables[i], d->file, err);
        }
    }
    return d->kind == KL__BACKUP_USER_RECORDS ? kl__restore_records(run, d->file, err) : KL_OK;
}

/* Stores the record of an incomplete backfill for the table that receives the restored rows. */
static enum kl_rc load_backfill(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__restore_run *run = ctx;
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl__restore_table *t = &run->tables[i];
        KL_TRY(kl__backfill_restore(run->engine, d->name, t->old_id, t->in_place ? t->target_id : t->table->id, err));
    }
    return KL_OK;
}

/* Opens and scans the log of run->source if the restore has a target time. */
static enum kl_rc open_part_log(struct kl__restore_run *run, struct kl__replay **ret, struct kl_err *err) {
    if (run->replay != NULL) {
        struct kl__backup_location location;
        KL_TRY(kl__backup_location(run->engine, &location, err));
        KL_TRY(kl__replay_open(run, &location.rules, ret, err));
    }
    return KL_OK;
}

/* Loads the part in run->source, and then its log. A user's data is in only one part, so their order is irrelevant. */
static enum kl_rc load_part(struct kl__restore_run *run, void *ctx, struct kl_err *err) {
    struct kl__replay *replay = NULL;
    KL_TRY(open_part_log(run, &replay, err));
    enum kl_rc rc = kl__backup_definitions(run->source.backup, load_definition, run, err);
    if (rc == KL_OK) {
        rc = kl__replay_backfills(replay, run->source.backup, load_backfill, run, err);
    }
    if (rc == KL_OK && replay != NULL) {
        rc = kl__replay_rows(replay, err);
    }
    kl__replay_free(replay);
    return rc;
}

/* Returns true if the part may contain users that this group restores. */
static bool needs_part(const struct kl__restore_run *run, const struct kl_backup_part *part) {
    size_t n_shards = strlen(part->shards);
    if (!kl__restore_has_same_placements(run)) { /* a user may then have been in any shard */
        return true;
    }
    if (run->user.len > 0 && !run->is_pattern && n_shards > 0) {
        return part->shards[kl_shard_of_user(run->user, (uint16_t)n_shards) - KL_SHARD_USER0] == '1' &&
               kl__restore_loads_user(run, run->user);
    }
    bool is_needed = n_shards != run->engine->user_shards;
    for (size_t i = 0; !is_needed && i < n_shards; i++) {
        is_needed = part->shards[i] == '1' && kl__restore_loads_shard(run, (uint16_t)(KL_SHARD_USER0 + i));
    }
    return is_needed;
}

/* Unlocks the part in run->source, and makes its definitions readable. An encrypted part ends with its seal. */
static enum kl_rc prepare_part(struct kl__restore_run *run, struct kl_err *err) {
    struct kl_backup *part = run->source.backup;
    KL_TRY(kl__restore_prepare_file(run, kl_backup_n_files(part), err));
    KL_TRY(kl__part_unlock(part, run->backup, err));
    KL_TRY(kl__restore_select(run, err));
    return kl__restore_prepare_file(run, kl_backup_n_files(part), err);
}

enum parts { NEEDED_PARTS, ALL_PARTS };

/* Calls `visit` with run->source set to each part. */
static enum kl_rc each_part(struct kl__restore_run *run, enum parts which,
    enum kl_rc (*visit)(struct kl__restore_run *run, void *ctx, struct kl_err *err), void *ctx, struct kl_err *err) {
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    const struct kl__restore_source whole = run->source;
    for (size_t i = 0; i < info->n_parts; i++) {
        if (which == NEEDED_PARTS && !needs_part(run, &info->parts[i])) {
            continue;
        }
        __attribute__((cleanup(kl__part_close))) struct kl__open_part part;
        KL_TRY(kl__part_open(run->engine, run->location, &info->parts[i], &part, err));
        run->source =
            (struct kl__restore_source){part.location, part.backup, whole.token + (i + 1) * KL_RAFT_GROUPS_MAX};
        enum kl_rc rc = prepare_part(run, err);
        if (rc == KL_OK) {
            rc = visit(run, ctx, err);
        }
        run->source = whole;
        if (rc != KL_OK) {
            kl_err_prefix(err, "the part of group %u", info->parts[i].group);
            return rc;
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_load_shards(struct kl__restore_run *run, struct kl_err *err) {
    for (size_t i = 0; i < run->n_tables; i++) {
        KL_TRY(load_table(run, run->tables[i], run->tables[i].file, err));
        kl__job_progress(run->job, (double)(i + 1) / (double)(run->n_tables + 1));
    }
    KL_TRY(kl__restore_records(run, run->records_file, err));
    if (run->replay != NULL) {
        kl__job_set_message(run->job, "Loading the log");
        KL_TRY(kl__replay_rows(run->replay, err));
    }
    if (!kl__restore_is_shared_table(run)) {
        KL_TRY(kl__replay_backfills(run->replay, run->backup, load_backfill, run, err));
        KL_TRY(each_part(run, NEEDED_PARTS, load_part, NULL, err));
    }
    return kl__restore_changes(run, false, err);
}

static enum kl_rc find_keys(struct kl__restore_run *run, void *ctx, struct kl_err *err) {
    struct kl__replay *replay = NULL;
    KL_TRY(kl__restore_read_keys(run, err));
    KL_TRY(open_part_log(run, &replay, err));
    kl__replay_free(replay);
    return KL_OK;
}

enum kl_rc kl__restore_find_part_keys(struct kl__restore_run *run, struct kl_err *err) {
    return run->keys.store != NULL && !kl__restore_is_shared_table(run)
               ? each_part(run, ALL_PARTS, find_keys, NULL, err)
               : KL_OK;
}

/* ---- topics ---- */

struct topic_reading {
    kl_visit_topic_record *visit;
    void *ctx;
};

static enum kl_rc find_topics_file(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    if (d->kind == KL__BACKUP_TOPIC_RECORDS) {
        *(uint32_t *)ctx = d->file;
    }
    return KL_OK;
}

/* Visits the topic records of run->source, and then those of its log. */
static enum kl_rc read_topics(struct kl__restore_run *run, void *ctx, struct kl_err *err) {
    const struct topic_reading *r = ctx;
    uint32_t file = 0;
    KL_TRY(kl__backup_definitions(run->source.backup, find_topics_file, &file, err));
    if (file != 0) {
        KL_TRY(kl__restore_prepare_records(run, file, err));
        KL_TRY(kl__backup_each_topic_record(run->source.backup, file, r->visit, r->ctx, err));
    }
    if (run->replay == NULL) {
        return KL_OK;
    }
    if (run->source.backup == run->backup) {
        return kl__replay_topics(run->replay, r->visit, r->ctx, err);
    }

    struct kl__replay *replay = NULL;
    KL_TRY(open_part_log(run, &replay, err));
    enum kl_rc rc = kl__replay_topics(replay, r->visit, r->ctx, err);
    kl__replay_free(replay);
    return rc;
}

enum kl_rc kl__restore_read_topics(
    struct kl__restore_run *run, kl_visit_topic_record *visit, void *ctx, struct kl_err *err) {
    struct topic_reading r = {visit, ctx};
    KL_TRY(read_topics(run, &r, err));
    return each_part(run, ALL_PARTS, read_topics, &r, err);
}

/* Creates a consumer group in the served shard partitions that lack it, in one commit. */
static enum kl_rc start_consumer(struct kl_engine *e, struct kl_topic *t, struct kl_slice name, struct kl_err *err) {
    kl_autofree struct kl_topic_op *ops = kl_xcalloc(e->user_shards, sizeof(*ops));
    size_t n = 0;
    for (uint32_t partition = KL_SHARD_PARTITION0; kl_topic_next_partition(e->topics, t, &partition); partition++) {
        struct kl_consume c = {.topic = t, .group = name, .partition = (int)partition, .start = KL_START_EARLIEST};
        KL_TRY(kl_topic_create_group(e->topics, &c, err));
        if (c.began) {
            KL_ASSERT(n < e->user_shards);
            ops[n++] = (struct kl_topic_op){.kind = KL_TOPIC_KEEP, .topic = t, .group = name, .partition = partition};
        }
    }
    return kl__topic_commit_all(e, ops, n, err);
}

enum kl_rc kl__restore_start_consumers(struct kl_engine *e, struct kl_slice consumers, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_reader r;
    enum kl_rc rc = KL_OK;
    for (kl_reader_init(&r, consumers); rc == KL_OK && r.ptr != r.end && !r.failed;) {
        struct kl_topic *t = kl_cat_topic_by_id(cat, kl_read_le32(&r));
        const struct kl_slice name = kl_read_lstr(&r);
        if (t != NULL && !r.failed) {
            rc = start_consumer(e, t, name, err);
        }
    }
    kl_cat_release(cat);
    return rc;
}

/* ---- storage quotas ---- */

struct usage_reset {
    const struct kl__restore_run *run;
    struct kl__restore_out *out;
};

static enum kl_rc delete_ledger(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct usage_reset *r = ctx;
    struct kl_key key;
    if (scope->kind != KL_SCOPE_USER || !kl__restore_loads_user(r->run, scope->user)) {
        return KL_OK;
    }
    kl__quota_ledger_key(scope, &key);
    const struct kl_op op = {.kind = KL_OP_DELETE, .cf = KL_CF_DEAD, .key = kl_key_view(&key)};
    KL_TRY(kl__restore_out_add(r->out, scope->shard, &op, err));
    return kl__restore_out_is_full(r->out) ? kl__restore_out_commit(r->out, err) : KL_OK;
}

void kl__restore_reset_usage(const struct kl__restore_run *run) {
    struct usage_reset r = {run, kl__restore_out_new(run->engine)};
    struct kl_err err = {0};
    if (kl__restore_each_scope(run, KL_USAGE_ID, delete_ledger, &r, &err) != KL_OK ||
        kl__restore_out_commit(r.out, &err) != KL_OK) {
        kl_log_warn("backup", "storage quotas may not count the restored data: %s", err.msg);
    }
    kl__restore_out_free(r.out);
}

static bool publishes_user_table(const struct kl__restore_run *run) {
    for (size_t i = 0; i < run->n_tables; i++) {
        if (run->tables[i].table->type == KL_TABLE_USER && !run->tables[i].in_place) {
            return true;
        }
    }
    return false;
}

/* ---- existing tables, streams and calls ---- */

static bool has_foreign_keys_now(const struct kl__restore_run *run, const struct kl__restore_table *loaded) {
    struct kl_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    const struct kl_table *t = kl_cat_table_by_id(cat, loaded->target_id);
    bool has = t != NULL && (t->n_foreign_keys > 0 || t->n_children > 0);
    kl_cat_release(cat);
    return has;
}

/* Replaces the rows of the existing tables, one table per commit, with one final commit for all tables that have
 * foreign keys. Skips tables that an earlier run has completed. Then restores the user's streams and calls if
 * requested. */
static enum kl_rc replace_by_table(struct kl__restore_run *run, struct kl_err *err) {
    const struct kl__restore_table **related =
        KL_ARENA_ARRAY(&run->arena, const struct kl__restore_table *, run->n_tables);
    size_t n_related = 0;
    uint64_t n = 0;
    struct kl__in_place request = {.user = run->user, .mark = run->with_activity ? KL__MARK_TABLES : KL__MARK_JOB};
    KL_TRY_ALLOC(related != NULL, err);
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl__restore_table *t = &run->tables[i];
        struct kl_slice part = run->with_activity ? t->table->qualified : KL_SLICE_NONE;
        bool done = false;
        KL_TRY(kl__restore_was_done(run, part, &done, err));
        if (!done && has_foreign_keys_now(run, t)) {
            related[n_related++] = t;
        } else if (!done) {
            kl__job_set_message(run->job, "Replacing the rows of %s", t->table->qualified.ptr);
            request.loaded = &t;
            request.n = 1;
            KL_TRY(kl__restore_in_place(run, &request, &n, err));
            run->rows += n;
        }
    }
    if (n_related > 0) {
        kl__job_set_message(run->job, "Replacing the rows of %zu table(s) with foreign keys", n_related);
        request.loaded = related;
        request.n = n_related;
        KL_TRY(kl__restore_in_place(run, &request, &n, err));
        run->rows += n;
    }
    return kl__restore_activity(run, run->user, 0, err);
}

/* Replaces the rows of each of run->users in the existing tables in one commit, and then that user's durable streams
 * and agent calls. */
static enum kl_rc replace_by_user(struct kl__restore_run *run, struct kl_err *err) {
    const struct kl__restore_table **existing =
        KL_ARENA_ARRAY(&run->arena, const struct kl__restore_table *, run->n_tables + 1);
    struct kl__in_place request = {.loaded = existing, .mark = KL__MARK_USER};
    KL_TRY_ALLOC(existing != NULL, err);
    for (size_t i = 0; i < run->n_tables; i++) {
        if (run->tables[i].in_place && !run->tables[i].is_kept) {
            existing[request.n++] = &run->tables[i];
        }
    }

    /* Most users have no activity, and would each cost several seeks and a commit. */
    const bool skips_idle = run->users.n > FEW_USERS;
    kl_auto_map active = {0};
    KL_TRY(skips_idle ? kl__restore_find_activity(run, &active, err) : KL_OK);

    for (size_t i = 0; i < run->users.n; i++) {
        request.user = run->users.items[i].name;
        if (!kl__restore_loads_user(run, request.user) || kl__restore_skips_account(run, request.user) ||
            (run->is_pattern && kl__is_dropped(run->engine, request.user))) {
            continue;
        }
        bool is_done = true;
        if (request.n > 0) {
            KL_TRY(kl__restore_was_done(run, request.user, &is_done, err));
            kl__job_set_message(run->job, "Restoring user '%.*s'", KL_FMT(request.user));
        }
        if (!is_done) {
            KL_TRY(kl__restore_in_place(run, &request, &(uint64_t){0}, err));
        }
        if (!skips_idle || (run->users.n - 1 - i) % FEW_USERS == 0 || kl_map_get(&active, request.user) != NULL) {
            KL_TRY(kl__restore_activity(run, request.user, run->users.items[i].position, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_finish_shards(struct kl__restore_run *run, struct kl_err *err) {
    if (run->published && publishes_user_table(run)) {
        kl__restore_reset_usage(run);
    }
    if (!run->is_by_table) {
        return replace_by_user(run, err);
    }
    return kl__restore_loads_user(run, run->user) ? replace_by_table(run, err) : KL_OK;
}
