/* Replaces the rows of an existing partition with loaded rows, in one commit (txn/txn.h). All old rows are deleted and
 * the loaded ones are inserted. Files and indexes are updated, and live queries are notified of every change. The
 * changes have the cause "restore", which topics omit by default, because workers have already processed the rows.
 * Foreign keys run no actions, and are checked at the end.
 *
 * The table keeps its current definition. If that definition has evolved from the one in the backup, columns are
 * matched by id, so renamed columns get their values, types are converted, and new columns read as they do in old rows.
 * If the table has been recreated since, or was restored and then altered differently, columns are matched by name. */
#include "admin/backup/restore/erasures.h"
#include "base/fault.h"
#include "catalog/account_table.h"
#include "kv/key.h"
#include "modules/durable/internal.h"
#include "modules/users/erasure/erasure.h"
#include "sql/sql.h"
#include "storage/history/internal.h"
#include "storage/jobs/all_users_record.h"
#include "storage/quota/documents.h"
#include "storage/quota/file_records.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/sequence.h"
#include "txn/dml/foreign_keys.h"
#include "txn/state.h"
#include "txn/txn.h"

#include <stdlib.h>
#include <unistd.h>

#define ARENA_BYTES ((size_t)64 << 20)
#define ROWS_AT_ONCE 1000
#define TRIES 5      /* maximum number of attempts if the table's definition keeps changing */
#define HOLD_AFTER 3 /* number of conflicts after which other writes to the partition are blocked */

struct replace {
    struct kl__restore_run *run;
    const struct kl__in_place *request;
    const struct kl__restore_table *source; /* the table of the backup whose rows are being copied */
    struct kl_table *loaded;                /* source->table */
    uint64_t rows;                          /* number of rows inserted */
    uint64_t lost_versions;                 /* number of history entries that were omitted */
    struct kl_row_head heads[ROWS_AT_ONCE]; /* the headers that write.input_rows had in the backup */
    struct kl__write write;
    struct kl__context ctx;
    struct kl__txn_command command;
    struct kl__txn_shard changed[2]; /* the table's shard, and the metadata shard that auth.users also needs */
    struct kl_charge charge;
    struct kl__workspace *ws;
    struct kl__txn_hold *hold;
    struct kl__wait wait;
    struct kl_session session;
    struct kl_bound remove, insert;
    /* Table definition for decoding the loaded rows: either the current definition or the one in the backup. */
    struct kl_table *table;
    size_t n_cols;  /* number of target columns that receive values */
    uint16_t *from; /* for each target column, the index of its source column in `table` */
    struct kl_val *vals;
    struct kl_sink_col *cols;
    struct kl__writer *writer;
    struct kl__shard *shard;
    struct kl_map moved; /* set of the paths of file contents that now belong to the existing table */
    struct kl_arena arena, row;
    struct kl__row_filter filter;
    bool must_close; /* the rows or their history cannot be committed while the table is open */
};

/* ---- the plans ---- */

/* Builds the column mapping and the statement INSERT INTO table (columns) SELECT of typed NULLs. The plan of that
 * statement is then fed with the loaded rows. */
static enum kl_rc insert_text(struct replace *r, const struct kl_table *t, struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf cols = {0}, vals = {0};
    r->from = KL_ARENA_ARRAY(&r->arena, uint16_t, t->n_cols + 1);
    r->vals = KL_ARENA_ARRAY(&r->arena, struct kl_val, t->n_cols + 1);
    r->cols = KL_ARENA_ARRAY(&r->arena, struct kl_sink_col, t->n_cols + 1);
    r->n_cols = 0;
    for (size_t i = 0; r->cols != NULL && i < t->n_cols; i++) {
        int at = r->source->is_skipped ? (int)i : kl__restore_source_column(r->table, r->loaded, &t->cols[i]);
        if (at < 0) {
            continue;
        }
        kl_buf_puts(&cols, r->n_cols > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(t->cols[i].name), &cols);
        kl_buf_puts(&vals, r->n_cols > 0 ? ", CAST(NULL AS " : "CAST(NULL AS ");
        kl_type_sql_name(t->cols[i].type, &vals);
        kl_buf_putc(&vals, ')');
        r->cols[r->n_cols] = (struct kl_sink_col){.name = kl_slice_str(t->cols[i].name), .type = t->cols[i].type};
        r->from[r->n_cols++] = (uint16_t)at;
    }
    const char *text =
        kl_arena_printf(&r->arena, "INSERT INTO \"%s\".\"%s\" (%.*s) OVERRIDING SYSTEM VALUE SELECT %.*s", t->ns,
            t->name, KL_FMT(kl_buf_view(&cols)), KL_FMT(kl_buf_view(&vals)));
    bool failed = cols.failed || vals.failed || text == NULL || r->from == NULL || r->vals == NULL || r->cols == NULL;
    kl_buf_deinit(&cols);
    kl_buf_deinit(&vals);
    *ret = kl_slice_str(failed ? "" : text);
    if (failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "table %s has too many columns to restore its rows", t->qualified.ptr);
    }
    return KL_OK;
}

/* Fails if the table lacks a column of the backup. A tenant that moves to another server would lose those values. */
static enum kl_rc check_has_columns(const struct kl_table *t, const struct kl_table *loaded, struct kl_err *err) {
    for (size_t i = 0; i < loaded->n_cols; i++) {
        if (kl_table_col(t, kl_slice_str(loaded->cols[i].name)) < 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN,
                "column \"%s\" of the backup does not exist in table %s: add the column, and repeat the restore",
                loaded->cols[i].name, t->qualified.ptr);
        }
    }
    return KL_OK;
}

/* Finds the existing table for r->source, checks that it is compatible, and binds the DELETE and INSERT
 * statements for it. */
static enum kl_rc bind_plans(struct replace *r, struct kl_cat *cat, struct kl_err *err) {
    struct kl_table *t = kl_cat_table_by_id(cat, r->source->target_id);
    struct kl_slice insert;
    if (t == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "the table was dropped while its rows were being restored");
    }
    if (t->type != r->loaded->type) {
        return kl_fail(err, KL_E_EXEC, "%s is a %s table, but it was a %s table when the backup was taken",
            t->qualified.ptr, kl_table_type_name(t->type), kl_table_type_name(r->loaded->type));
    }
    r->table = kl__restore_has_evolved(t, r->loaded) ? t : r->loaded;
    if (r->table != t && kl_backup_info(r->run->backup)->users != NULL) {
        KL_TRY(check_has_columns(t, r->loaded, err));
    }
    KL_TRY(insert_text(r, t, &insert, err));
    const char *remove = kl_arena_printf(&r->arena, "DELETE FROM \"%s\".\"%s\" WHERE TRUE", t->ns, t->name);
    KL_TRY_ALLOC(remove != NULL, err);
    struct kl_sql_ctx ctx = {
        .cat = cat, .session = &r->session, .forbids_source_query = true, .restores = true, .skips_triggers = true};
    KL_TRY(kl_sql_bind(&ctx, kl_slice_str(remove), NULL, 0, &r->arena, &r->remove, err));
    ctx.executor = r->run->engine->options.executor;
    return kl_sql_bind(&ctx, insert, NULL, 0, &r->arena, &r->insert, err);
}

/* ---- files ---- */

/* Adds a key of the file metadata to the read set, because a concurrent upload may change it before the commit. */
static enum kl_rc track_key(struct replace *r, const struct kl_key *k, struct kl_err *err) {
    struct kl_slice key = kl_key_view(k);
    enum kl_rc rc = kl_batch_get(r->shard->batch, KL_CF_IDX, key, &r->writer->idx, err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_slice value = rc == KL_OK ? kl_buf_view(&r->writer->idx) : KL_SLICE_NONE;
    return kl__writer_track_read(r->writer, r->shard, KL_CF_IDX, key, value, err);
}

/* Transfers a file that was loaded from the backup to the existing table if the table no longer has it. The file is
 * recorded like a new upload. */
static enum kl_rc move_file(struct replace *r, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(r->insert.plan->table, r->request->user, r->run->engine->user_shards);
    uint32_t id = r->insert.plan->table->id;
    int64_t file = kl_file_column_key_last(key);
    struct kl_batch *batch = r->shard->batch;
    struct kl_buf changed = {0};
    struct kl_key k;
    struct kl_file_column_record f;
    kl_file_column_key_bytes(&k, &scope, id);
    KL_TRY(track_key(r, &k, err));
    kl_file_column_key(&k, &scope, id, file);
    KL_TRY(track_key(r, &k, err));
    enum kl_rc rc = kl_batch_get(batch, KL_CF_IDX, kl_key_view(&k), &r->writer->idx, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(kl_file_column_decode(record, file, &f, err));
    f.is_new = true;
    kl_map_put(&r->moved, f.path, r);
    kl_file_column_encode(&f, &changed);
    kl_batch_put(batch, KL_CF_IDX, kl_key_view(&k), kl_buf_view(&changed));
    kl_buf_deinit(&changed);
    kl_file_column_key_due(&k, &scope, id, KL_FILE_COLUMN_DUE_AT_START, file);
    kl_batch_put(batch, KL_CF_IDX, kl_key_view(&k), KL_SLICE_NONE);
    return kl__files_count(r->shard, &scope, id, &f, 1, err);
}

/* Deletes the loaded table's record of a transferred file, so that the cleanup of the loaded table does not delete the
 * content. */
static enum kl_rc disown_file(struct replace *r, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    struct kl_file_column_record f;
    KL_TRY(kl_file_column_decode(record, kl_file_column_key_last(key), &f, err));
    if (kl_map_get(&r->moved, f.path) != NULL) {
        kl_batch_del(r->shard->batch, KL_CF_IDX, key);
    }
    return KL_OK;
}

/* Deletes the records of a document key by key, because a workspace has no range deletion. */
static enum kl_rc clear_document(struct replace *r, const struct kl__document *d, struct kl_err *err) {
    struct kl_key prefix;
    kl_file_column_key_document(&prefix, d->scope, d->table, d->id);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)};
    struct kl_iter *it = kl_iter_new(r->run->engine->options.store, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_batch_del(r->shard->batch, KL_CF_IDX, kl_iter_key(it));
    }
    return kl_iter_end(it, KL_OK, err);
}

/* Copies a document that was loaded from the backup to the existing table, where it replaces any document with its
 * id. */
static enum kl_rc copy_document(struct replace *r, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    const struct kl_table *t = r->insert.plan->table;
    const struct kl_scope scope = kl_table_scope(t, r->request->user, r->run->engine->user_shards);
    const struct kl__document d = {r->writer, r->shard, &scope, t->id, kl_file_column_key_last(key)};
    struct kl_key from, to;
    int64_t bytes = 0;
    KL_TRY(kl_file_column_decode_document_size(record, &bytes, err));
    kl_file_column_key_document_size(&to, &scope, t->id, d.id);
    KL_TRY(track_key(r, &to, err));
    KL_TRY(kl__document_resize(&d, scope.user, bytes, err));
    /* The backup also has replaced versions, which no row will reference. */
    kl_file_column_key_due(&to, &scope, t->id, kl_clock_wall_ms() + kl_table_retention_ms(t), d.id);
    kl_batch_put(r->shard->batch, KL_CF_IDX, kl_key_view(&to), KL_SLICE_NONE);

    KL_TRY(clear_document(r, &d, err));
    kl_file_column_key_document(&from, &scope, r->loaded->id, d.id);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&from)};
    struct kl_iter *it = kl_iter_new(r->run->engine->options.store, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_file_column_key_document(&to, &scope, t->id, d.id);
        kl_key_append(&to, kl_slice_from(kl_iter_key(it), from.len));
        kl_batch_put(r->shard->batch, KL_CF_IDX, kl_key_view(&to), kl_iter_value(it));
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));

    const struct kl__durable_scope in = {
        .engine = r->run->engine, .scope = scope, .batch = r->shard->batch, .table = t->id, .document = d.id};
    struct kl_durable_stream stream;
    KL_TRY(kl__durable_get(&in, "", &stream, err));
    stream.created_us = kl_clock_wall_us(); /* starts a new epoch, because later offsets will be reused */
    kl__durable_put(&in, "", &stream);
    return KL_OK;
}

/* Calls `visit` for each record of the loaded partition whose key is of the kind that `build_key` builds. */
static enum kl_rc each_loaded_record(struct replace *r,
    void (*build_key)(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id),
    enum kl_rc (*visit)(struct replace *r, struct kl_slice key, struct kl_slice record, struct kl_err *err),
    struct kl_err *err) {
    const struct kl_table *t = r->loaded;
    const struct kl_scope scope = kl_table_scope(t, r->request->user, r->run->engine->user_shards);
    struct kl_key prefix;
    build_key(&prefix, &scope, t->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)};
    struct kl_iter *it = kl_iter_new(r->run->engine->options.store, &o);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = visit(r, kl_iter_key(it), kl_iter_value(it), err);
    }
    return kl_iter_end(it, rc, err);
}

/* ---- rows ---- */

static enum kl_rc run_write(struct replace *r, const struct kl_bound *b, struct kl_err *err) {
    r->write.bound = b;
    enum kl_rc rc = kl__dml_run(&r->write, r->writer, r->shard, err);
    kl_arena_reset(&r->writer->scratch);
    return rc;
}

static enum kl_rc insert_rows(struct replace *r, struct kl_err *err) {
    if (r->write.input_rows->n > 0) {
        KL_TRY(run_write(r, &r->insert, err));
    }
    r->rows += r->write.input_rows->n;
    kl__rows_clear(r->write.input_rows);
    return r->write.input_rows->sink.begin(&r->write.input_rows->sink, r->cols, r->n_cols, err);
}

/* Buffers a loaded row unless the filter omits it, and inserts the buffered rows if there are enough. */
static enum kl_rc copy_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct replace *r = ctx;
    struct kl_row_view view;
    kl_arena_reset(&r->row);
    enum kl_rc rc = kl_table_open_row(r->table, bytes, seq, &view);
    for (size_t i = 0; rc == KL_OK && i < r->n_cols; i++) {
        rc = kl_table_get(r->table, &view, r->from[i], &r->row, &r->vals[i]);
    }
    if (rc != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "row %lld of the backup cannot be read", (long long)seq);
    }
    if (r->filter.is_active) {
        struct kl_val *filtered;
        if ((rc = kl__row_filter_apply(&r->filter, &view, &filtered, err)) != KL_OK) {
            return rc == KL_E_ROW_FILTERED ? KL_OK : rc;
        }
        for (size_t i = 0; i < r->n_cols; i++) {
            r->vals[i] = filtered[r->from[i]];
        }
    }
    r->heads[r->write.input_rows->n] = view.head;
    KL_TRY(r->write.input_rows->sink.row(&r->write.input_rows->sink, r->vals, err));
    return r->write.input_rows->n < ROWS_AT_ONCE ? KL_OK : insert_rows(r, err);
}

/* Advances the partition's sequences to their positions in the backup, so that restored values are not assigned
 * again. */
static enum kl_rc raise_sequences(struct replace *r, const struct kl_scope *scope, struct kl_err *err) {
    const struct kl_table *t = r->insert.plan->table;
    for (const struct kl_column *old = r->loaded->cols; old < r->loaded->cols + r->loaded->n_cols; old++) {
        for (size_t i = 0; old->def.kind == KL_DEFAULT_SEQUENCE && i < t->n_cols; i++) {
            const struct kl_column *c = &t->cols[i];
            bool matches = r->table == t ? c->id == old->id : kl_slice_ieq_str(kl_slice_str(c->name), old->name);
            if (matches && c->def.kind == KL_DEFAULT_SEQUENCE) {
                const struct kl__counter_ref to = {.table = t, .column = c, .scope = *scope};
                const struct kl__counter_ref from = {.table = r->loaded, .column = old, .scope = *scope};
                KL_TRY(kl__counter_raise(r->run->engine, &to, &from, &r->writer->counters, err));
            }
        }
    }
    return KL_OK;
}

/* Deletes the partition's rows, transfers the loaded files, inserts the loaded rows, and adds the completion marker.
 * An empty partition also receives the loaded history. */
static enum kl_rc replace_rows(struct replace *r, struct kl_err *err) {
    const struct kl_table *t = r->loaded;
    const struct kl_scope scope = kl_table_scope(t, r->request->user, r->run->engine->user_shards);
    const struct kl__partition_at loaded = {.table = r->loaded, .scope = &scope};
    kl__row_filter_deinit(&r->filter);
    r->filter = (struct kl__row_filter){.target = r->insert.plan->table, .decoder = r->table};
    KL_TRY(kl__row_filter_init(&r->filter, r->run, &loaded, err));
    KL_TRY(raise_sequences(r, &scope, err));
    if (r->source->is_skipped) {
        kl__restore_mark(r->run, r->shard->batch, r->request->user, false);
        return KL_OK;
    }
    KL_TRY(run_write(r, &r->remove, err));
    uint64_t rows_before = r->rows;
    struct kl__history_copy history = {.run = r->run,
        .source = r->source,
        .decoder = r->table,
        .target = r->insert.plan->table,
        .scope = &scope,
        .writer = r->writer};
    if (r->write.affected == 0) {
        KL_TRY(kl__restore_history(&history, err));
        r->write.restored_heads = history.n_changes > 0 ? r->heads : NULL;
        r->lost_versions += history.n_lost;
    }
    if (t->has_files) {
        KL_TRY(each_loaded_record(r, kl_file_column_key, move_file, err));
        KL_TRY(each_loaded_record(r, kl_file_column_key, disown_file, err));
        KL_TRY(each_loaded_record(r, kl_file_column_key_document_size, copy_document, err));
    }
    r->write.input_rows = kl__rows_new(NULL);
    KL_TRY(insert_rows(r, err));
    KL_TRY(kl__each_row(r->run->engine, &loaded, copy_row, r, err));
    KL_TRY(insert_rows(r, err));
    bool has_erased_data = r->filter.is_incomplete || (r->filter.is_active && history.n_changes > 0) ||
                           (r->filter.n_filtered > 0 && t->has_files);
    r->must_close = has_erased_data && !kl__table_is_closed(r->run->engine, history.target);
    if (r->must_close) {
        return KL_E_STALE_PLAN;
    }

    bool is_restored = r->rows > rows_before || history.n_changes > 0 || history.n_lost > 0;
    if (is_restored && history.start_us != 0 && history.target->options.history_seconds > 0) {
        kl__history_put_partition_start(r->shard->batch, &scope, history.target->id, history.start_us);
    }
    const struct kl_slice parts[] = {
        [KL__MARK_JOB] = KL_SLICE_NONE, [KL__MARK_TABLES] = t->qualified, [KL__MARK_USER] = r->request->user};
    kl__restore_mark(r->run, r->shard->batch, parts[r->request->mark], false);
    return KL_OK;
}

/* ---- one attempt ---- */

static enum kl_rc run_commit(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    const struct replace *r = KL_CONTAINER_OF(c, struct replace, command);
    for (size_t i = 0; i < r->request->n;
         i++) { /* a job or migration may have started since kl__restore_load checked */
        const struct kl__restore_table *t = r->request->loaded[i];
        KL_TRY(kl__all_users_check_restore(w->engine, t->target_id, t->table->qualified.ptr, err));
        KL_TRY(kl__restore_check_migrations(w->cat, t, err));
    }
    return kl__workspace_commit(r->ws, w, err);
}

static bool is_closed(const struct kl__txn_command *c, uint16_t *ret_shard) {
    const struct replace *r = KL_CONTAINER_OF(c, const struct replace, command);
    return r->hold == NULL && kl__workspace_is_closed(r->ws, ret_shard);
}

static void wake_job(void *wait) { kl__wait_done(wait); }

static void commit_done(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    wake_job(&KL_CONTAINER_OF(c, struct replace, command.cmd)->wait);
}

/* Commits the workspace on the writer thread, and waits for the result. */
static enum kl_rc commit(struct replace *r, struct kl_err *err) {
    /* A closed table may receive rows of erased users, and a lost shard has no topic offsets. */
    bool is_table_closed = kl__table_is_closed(r->run->engine, r->insert.plan->table);
    r->run->omits_messages |= is_table_closed;
    r->command = (struct kl__txn_command){.cmd = {.engine = r->run->engine, .finish = commit_done},
        .shards = r->changed,
        .n_shards = 1 + kl_table_has_accounts(r->insert.plan->table),
        .alone = true,
        .no_messages = is_table_closed || r->run->shards.len > 0,
        .run = run_commit,
        .closed = is_closed};
    KL_TRY(kl__txn_command_post(&r->command));
    kl__wait_for(&r->wait);
    if (r->command.cmd.rc != KL_OK) {
        *err = r->command.cmd.err;
    }
    return r->command.cmd.rc;
}

/* Binds the statements for the current table, and replaces the user's rows in it. */
static enum kl_rc replace_table(struct replace *r, struct kl_err *err) {
    kl__write_deinit(&r->write);
    kl_bound_release(&r->remove);
    kl_bound_release(&r->insert);
    kl_map_clear(&r->moved);
    r->ctx.is_restore = true;
    r->write = (struct kl__write){.ctx = &r->ctx, .bound = &r->insert, .keys = KL__KEYS_NO_ACTIONS};
    KL_TRY(bind_plans(r, r->writer->cat, err));
    struct kl_table *t = r->insert.plan->table;
    const struct kl_scope scope = kl_table_scope(t, r->session.user, r->run->engine->user_shards);
    KL_TRY(kl__workspace_open(r->ws, t, r->session.user, err));
    kl__workspace_reads(r->ws, t, r->session.user);
    r->changed[0].shard = kl__shard(r->run->engine, scope.shard);
    r->changed[1].shard = kl__shard(r->run->engine, KL_SHARD_META);
    r->shard = kl__writer_shard(r->writer, scope.shard);
    return replace_rows(r, err);
}

/* Waits for the next change of the catalog, so that a test can run DDL directly before the commit. */
static void await_ddl(const struct replace *r) {
    const uint64_t version = kl_catalog_version(r->run->engine->options.catalog);
    kl__job_set_message(r->run->job, "Waiting for DDL");
    while (!*r->run->stop && kl_catalog_version(r->run->engine->options.catalog) == version) {
        usleep(1000);
    }
}

/* Replaces the rows of all tables in one transaction, checks the deferred foreign keys, and commits. */
static enum kl_rc run_in_workspace(struct replace *r, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    KL_TRY(kl__workspace_begin(r->ws, err));
    r->writer = kl__workspace_enter(r->ws);
    r->rows = r->lost_versions = 0;
    for (size_t i = 0; rc == KL_OK && i < r->request->n; i++) {
        r->source = r->request->loaded[i];
        r->loaded = r->source->table;
        rc = replace_table(r, err);
    }
    if (rc == KL_OK) {
        rc = kl__keys_check_deferred(r->writer, &r->ctx, true, err);
    }
    kl__workspace_leave(r->ws);
    kl__workspace_pause(r->ws);
    KL_TRY(rc);
    if (kl_fault("restore.await_ddl")) {
        await_ddl(r);
    }
    if (!kl__job_last_step(r->run->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__workspace_prepare(r->ws, err));
    return commit(r, err);
}

/* Blocks other writes to the partition. From then on, the restore is subject to the transaction timeout. */
static void block_writes(struct replace *r) {
    int64_t limit_ms = r->run->engine->options.transaction_timeout_ms;
    r->hold = kl__workspace_hold(r->ws, r->session.actor_role);
    kl__txn_hold_begin(r->hold, wake_job, &r->wait);
    kl__wait_for(&r->wait);
    r->ctx.until.deadline_ns = limit_ms > 0 ? kl_clock_mono_ns() + limit_ms * 1000000 : 0;
}

/* Replaces the rows, and retries after a conflict with concurrent writes. After HOLD_AFTER conflicts, it blocks those
 * writes. */
static enum kl_rc replace_all(struct replace *r, struct kl_err *err) {
    enum kl_rc rc = KL_E_CONFLICT;
    kl__wait_init(&r->wait);
    for (int i = 1; rc == KL_E_CONFLICT && i <= 2 * HOLD_AFTER; i++) {
        kl__workspace_free(r->ws);
        kl_charge_end(&r->charge);
        kl_charge_begin(&r->charge, r->run->engine->txn->long_writes, r->session.actor);
        r->ws = kl__workspace_new(r->run->engine, &r->charge);
        kl__workspace_skips_checks(r->ws);
        rc = kl__workspace_error(r->ws, run_in_workspace(r, err), err);
        if (rc == KL_E_CONFLICT && i == HOLD_AFTER) {
            block_writes(r);
        }
    }
    kl__txn_hold_end(r->hold);
    kl__workspace_free(r->ws);
    kl_charge_end(&r->charge);
    kl__wait_deinit(&r->wait);
    if (rc != KL_E_CONFLICT && rc != KL_E_TIMEOUT) {
        return rc;
    }
    kl_fail(err, KL_E_CONFLICT, "the restore kept conflicting with concurrent writes to table %s",
        r->loaded->qualified.ptr);
    kl_err_hint(err, "Retry when there are fewer writes, or use INTO to restore into a new table.");
    return KL_E_CONFLICT;
}

/* Makes one attempt at replacing the rows, in a session with the system role. Returns KL_E_STALE_PLAN if a table's
 * definition changed in the meantime. */
static enum kl_rc try_once(struct replace *r, struct kl_err *err) {
    struct kl_slice user = r->request->user.len > 0 ? r->request->user : KL_S("root");
    r->session = (struct kl_session){.user = user,
        .role = KL_ROLE_SYSTEM,
        .actor = user,
        .actor_role = KL_ROLE_SYSTEM,
        .cause = KL_CAUSE_RESTORE,
        .ns = kl_slice_str(r->loaded->ns)};
    r->ctx = (struct kl__context){.session = &r->session,
        .now_us = kl_clock_wall_us(),
        .begun_ns = kl_clock_mono_ns(),
        .until = {.cancelled = r->run->stop}};
    kl_arena_init(&r->arena, ARENA_BYTES);
    kl_arena_init(&r->row, ARENA_BYTES);
    enum kl_rc rc = replace_all(r, err);
    kl__write_deinit(&r->write);
    kl_bound_release(&r->remove);
    kl_bound_release(&r->insert);
    kl_map_deinit(&r->moved);
    kl_arena_deinit(&r->arena);
    kl_arena_deinit(&r->row);
    return rc;
}

/* Closes the table. The job can then no longer be cancelled, because it must reopen the table. */
static enum kl_rc close_table(struct kl__restore_run *run, struct kl_err *err) {
    if (!kl__job_last_step(run->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    return kl__restore_change_catalog(run, kl__restore_close_tables, run, true, err);
}

enum kl_rc kl__restore_in_place(
    struct kl__restore_run *run, const struct kl__in_place *request, uint64_t *ret_rows, struct kl_err *err) {
    enum kl_rc rc = KL_E_STALE_PLAN;
    if (request->user.len > 0 && kl__is_dropped(run->engine, request->user)) {
        return kl_fail(err, KL_E_NOT_FOUND,
            "user \"%.*s\" not found; to recover a dropped user, run RESTORE USER without FROM", KL_FMT(request->user));
    }
    kl_auto_map closed = {0};
    for (int i = 0; rc == KL_E_STALE_PLAN && i < TRIES; i++) {
        struct replace *r = kl_xcalloc(1, sizeof(*r));
        r->run = run;
        r->request = request;
        r->loaded = request->loaded[0]->table;
        rc = try_once(r, err);
        if (rc != KL_OK && run->shards.len > 0) {
            kl__restore_redact_error(rc, err); /* before the prefix, whose user is not a value */
            kl_err_prefix(err, "table %s of user \"%.*s\"", r->loaded->qualified.ptr, KL_FMT(request->user));
        }
        *ret_rows = r->rows;
        run->lost_versions += rc == KL_OK ? r->lost_versions : 0;
        run->erased_rows += rc == KL_OK ? r->filter.n_filtered : 0;
        bool must_close = r->must_close;
        kl__row_filter_deinit(&r->filter);
        free(r);
        if (must_close) {
            KL_TRY(close_table(run, err));
            kl_map_put(&closed, kl_slice(&request->loaded[0]->target_id, sizeof(uint32_t)), run);
        }
    }

    /* After other errors, the outcome of the commit may be unknown. */
    bool is_rejected = rc == KL_E_CONSTRAINT || rc == KL_E_CONFLICT || rc == KL_E_STALE_PLAN || rc == KL_E_TOO_LARGE;
    if (closed.count > 0 && is_rejected) {
        KL_TRY(kl__restore_reopen_tables(run, &closed, err));
    }
    return rc == KL_E_STALE_PLAN ? kl_fail(err, rc, "the table's definition kept changing; repeat the restore") : rc;
}
