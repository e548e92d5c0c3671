/* Writes the modules' records that have a backup rule to the user records file of a backup. The records are copied
 * unchanged from the snapshot. backup.h describes the format. Runs on the job's thread. */
#include "admin/backup/encrypt.h"
#include "admin/backup/pass.h"
#include "storage/history/format.h"
#include "storage/writer/module.h"

#define ARENA_BYTES ((size_t)64 << 20) /* memory limit for decoding one change record */

struct dump {
    struct kl__backup_run *run;
    const struct kl_map *tables;
    struct kl_backup_out *out; /* writer of the file; NULL until the first record is written */
    uint32_t file;
    uint32_t id; /* kind of the records that are being written, such as KL_CALLS_ID */
    /* True once the record that identifies the current scope (a user or the shared scope) has been written. */
    bool has_scope;
    /* true if the most recently read change record of the history was included in the backup, in which case its undo
     * marker is included too */
    bool has_last_change;
    struct kl_slice key; /* key suffix of the current record */
    struct kl_buf record;
    struct kl_arena arena;
};

static bool has_table(const struct dump *d, uint32_t table) {
    return kl_map_get(d->tables, kl_slice(&table, sizeof(table))) != NULL;
}

/* Sets *ret to true if the iterator's current record belongs in the backup. History is included only if it concerns a
 * table in the backup. */
static enum kl_rc is_included(struct dump *d, const struct kl_scope *scope, struct kl_iter *it, struct kl_slice rest,
    bool *ret, struct kl_err *err) {
    struct kl__change_record c;
    bool is_time;
    if (d->id != KL_CHANGES_ID) {
        *ret = d->id != KL_HISTORY_ID || has_table(d, kl__past_key_table(rest, &is_time));
        return KL_OK;
    }
    if (kl__is_record_key(kl_iter_key(it), scope)) {
        kl_arena_reset(&d->arena);
        KL_TRY(kl__record_decode(kl_iter_value(it), kl_key_row_seq(rest), &d->arena, &c, err));
        d->has_last_change = false;
        for (size_t i = 0; i < c.n_tables; i++) {
            d->has_last_change |= has_table(d, c.tables[i].id);
        }
    }
    *ret = d->has_last_change;
    return KL_OK;
}

static enum kl_rc put_record(struct dump *d, struct kl_slice user, struct kl_err *err) {
    enum kl_rc rc = d->record.failed ? kl_fail(err, KL_E_TOO_LARGE,
                                           "a record of a user's data exceeds the maximum size of a backup record")
                                     : kl__backup_put(d->run, d->out, user, kl_buf_view(&d->record), err);
    kl_buf_clear(&d->record);
    return rc;
}

static enum kl_rc put_value(void *ctx, struct kl_slice user, struct kl_slice value, struct kl_err *err) {
    struct dump *d = ctx;
    kl_buf_u8(&d->record, KL__BACKUP_USER_RECORD);
    kl_buf_le32(&d->record, d->id);
    kl_buf_lstr(&d->record, d->key);
    kl_buf_slice(&d->record, value);
    return put_record(d, user, err);
}

/* Adds the owners of both row versions in a history entry of a SHARED table. */
static enum kl_rc add_past_owner(const struct dump *d, struct kl_slice value, struct kl_err *err) {
    uint32_t id = kl__past_key_table(d->key, &(bool){false});
    const struct kl_table *t = kl_map_get(d->tables, kl_slice(&id, sizeof(id)));
    if (t->options.owner_column == 0) {
        return KL_OK;
    }
    kl_secret struct kl_buf row = {0}, old_owner = {0}, new_owner = {0};
    struct kl__history_entry x;
    struct kl_slice after;
    KL_TRY(kl__entry_decode(value, kl_key_row_seq(d->key), &x, err));
    KL_TRY(kl__entry_after(&x, &row, &after, err));
    kl__backup_row_owner(t, x.before, x.before_seq, &old_owner);
    kl__backup_row_owner(t, after, x.seq, &new_owner);
    KL_TRY(kl__backup_add_owner(d->run, kl_buf_view(&old_owner), err));
    return kl__backup_add_owner(d->run, kl_buf_view(&new_owner), err);
}

/* Writes the iterator's current record if it is included. The first record of a scope is preceded by a partition
 * record. */
static enum kl_rc dump_record(
    struct dump *d, const struct kl_scope *scope, struct kl_iter *it, struct kl_slice rest, struct kl_err *err) {
    bool included;
    if (*d->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
    }
    KL_TRY(is_included(d, scope, it, rest, &included, err));
    if (!included) {
        return KL_OK;
    }
    if (d->out == NULL) {
        KL_TRY(kl_backup_out_new(d->run->backup, &d->out, &d->file, err));
    }
    KL_TRY(kl__backup_enter_scope(d->run, d->out, scope, !d->has_scope, err));
    d->has_scope = true;

    d->key = rest;
    if (d->run->encryption != NULL && scope->shard == KL_SHARD_SHARED) {
        if (d->id == KL_CHANGES_ID && kl__is_record_key(kl_iter_key(it), scope)) {
            return kl__backup_change_versions(kl_iter_value(it), kl_key_row_seq(rest), put_value, d, err);
        }
        if (d->id == KL_HISTORY_ID && rest.len == sizeof(uint32_t) + sizeof(int64_t)) {
            KL_TRY(add_past_owner(d, kl_iter_value(it), err));
        }
    }
    return put_value(d, scope->user, kl_iter_value(it), err);
}

/* Writes a scope's records of one kind. */
static enum kl_rc dump_scope(struct kl__backup_pass *pass, struct kl_err *err) {
    struct dump *d = pass->ctx;
    d->id = pass->at.id;
    d->has_scope = d->has_last_change = false;
    for (struct kl_slice rest; kl__backup_pass_key(pass, &rest); kl_iter_next(pass->at.it)) {
        KL_TRY(dump_record(d, &pass->at.scope, pass->at.it, rest, err));
    }
    return KL_OK;
}

/* Writes the start time of each table's history, which is stored in the shared scope of the metadata shard. */
static enum kl_rc dump_times(struct dump *d, struct kl_err *err) {
    struct kl__backup_pass times = {
        .ctx = d, .at = {.scope = {KL_SHARD_META, KL_SCOPE_SHARED, KL_S("")}, .id = KL_HISTORY_ID}};
    kl_key_partition(&times.at.prefix, &times.at.scope, times.at.id);
    const struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&times.at.prefix), .snap = d->run->snap};
    times.at.it = kl_iter_new(d->run->engine->options.store, &o);
    kl_iter_seek_first(times.at.it);
    return kl_iter_end(times.at.it, dump_scope(&times, err), err);
}

/* Writes the start times, and then the records of all included kinds in one pass. */
static enum kl_rc dump_all(struct dump *d, bool with_activity, struct kl_err *err) {
    KL_TRY(d->run->is_part ? KL_OK : dump_times(d, err));

    kl_autofree uint32_t *ids = NULL;
    size_t n_ids = 0, cap_ids = 0;
    for (struct kl__kind_iter it = {0}; kl__kind_next(d->run->engine, &it);) {
        if (it.kind->backup == KL__WITH_TABLES || (it.kind->backup == KL__WITH_USERS && with_activity)) {
            KL_GROW(ids, cap_ids, n_ids + 1);
            ids[n_ids++] = it.kind->id;
        }
    }
    struct kl__backup_pass pass = {.run = d->run,
        .cf = KL_CF_DEAD,
        .ids = ids,
        .n_ids = n_ids,
        .first_shard = KL_SHARD_SHARED,
        .last_shard = (uint16_t)(d->run->engine->n_shards - 1),
        .visit = dump_scope,
        .ctx = d};
    return n_ids > 0 ? kl__backup_pass_run(&pass, err) : KL_OK;
}

enum kl_rc kl__backup_user_records(struct kl__backup_run *run, const struct kl_map *tables, bool with_activity,
    uint32_t *ret_file, struct kl_err *err) {
    struct dump d = {.run = run, .tables = tables};
    kl_buf_init(&d.record, KL_BACKUP_RECORD_MAX);
    kl_arena_init(&d.arena, ARENA_BYTES);
    enum kl_rc rc = dump_all(&d, with_activity, err);
    if (rc == KL_OK && d.out != NULL) {
        rc = kl_backup_out_end(d.out, err);
    } else {
        kl_backup_out_abort(d.out);
    }
    kl_buf_deinit(&d.record);
    kl_arena_deinit(&d.arena);
    *ret_file = d.file;
    return rc;
}
