/* Writes an export: all of a user's rows in USER tables, and the rows in SHARED tables that the user owns
 * (ownership.h), read from one snapshot. The zip file contains:
 *
 *   <namespace>.<table>.jsonl     one JSON object per row
 *   <namespace>.<table>.parquet   the same rows with their types
 *   files/<namespace>.<table>/..  the files that the rows reference, named <id>-<name>
 *   system.calls.jsonl            the calls of the user's agents, if there are any
 *   system.changes.jsonl          the user's changes in the history, without their rows
 *   streams/<number>.<kind>       the content of a durable stream: json, txt or bin
 *   manifest.json                 tables, columns, row counts, stream paths and the time of the export
 *
 * DuckDB pulls each table's rows to write the Parquet file in the temporary directory, and each row is added to the zip
 * file as JSON while it is being pulled. Each row is therefore read once, and memory use does not grow with the number
 * of rows. An empty table appears only in the manifest. The zip file is moved into place only when it is complete, so a
 * crash leaves only a temporary file, and the job starts over.
 *
 * With encryption, DuckDB writes to a pipe, so that neither temporary file contains plaintext. */
#include "auth/privilege.h"
#include "catalog/sequence.h"
#include "crypto/pipe.h"
#include "modules/durable/internal.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/export/files.h"
#include "modules/users/ownership.h"
#include "os/pacing.h"
#include "os/writeback.h"
#include "os/zip_stream.h"
#include "parquet/parquet.h"
#include "sql/exec/subquery.h"
#include "sql/plan/undo.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/encrypted_upload.h"
#include "storage/files/replicas.h"
#include "storage/rpc/owner_key.h"
#include "storage/rpc/routing.h"
#include "storage/scan/policy_state.h"
#include "storage/scan/tiers.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/erased.h"
#include "storage/writer/module.h"
#include "types/array.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/* memory limit for the decoded values of one row that do not point into its stored bytes */
#define ROW_ARENA_BYTES ((size_t)256 << 20)
#define STEP_BYTES ((size_t)4 << 20) /* bytes that are decrypted at a time */
#define CHECK_EVERY 256              /* rows between two checks for cancellation */

struct export {
    struct kl_source source; /* the row source that DuckDB reads from */
    struct kl_engine *engine;
    struct kl__job *job;
    struct kl_slice user;
    struct kl_snapshot *snap;
    struct kl_zip *zip;
    struct kl_crypto_writer encrypted; /* writes the zip file if encryption is enabled; the job owns its descriptor */
    struct kl__user_export modules;
    struct kl_duckdb *duck;
    char zip_path[KL__SEGMENT_PATH_BYTES], parquet_path[KL__SEGMENT_PATH_BYTES];
    struct kl_buf manifest, line;
    uint64_t tables, rows; /* number of nonempty tables, and total number of rows */
    /* state of the table being exported */
    const struct kl_table *table;
    struct kl_source *from;
    struct kl_arena arena;
    uint64_t n, n_read;
    struct kl_session session;                    /* the user's session, for evaluating policies */
    const struct kl_policy_filter *policy_filter; /* the SELECT policies of the table, or NULL */
    struct kl_eval ev;                            /* evaluates them */
    bool may_read;                                /* the user may query the table */
    /* state used only if some rows of the partition are omitted */
    struct kl__ownership ownership;
    int64_t *seqs; /* the rows to export from a SHARED table, in ascending order */
    size_t n_seqs, cap_seqs;
    struct kl_map files; /* set of the files that the user's rows reference, keyed by the bytes of the file id */
};

/* ---- rows as JSON ---- */

/* Appends a value as JSON that is easy for people and other programs to read: times and exact numbers become strings,
 * and JSON values are embedded directly. `text` is a scratch buffer. */
static void put_value(const struct kl_val *v, struct kl_buf *line, struct kl_buf *text) {
    if (!v->null && v->type == KL_T_ARRAY) {
        struct kl_array_reader r = kl_array_read(v);
        struct kl_val element;
        kl_buf_putc(line, '[');
        for (size_t i = 0; kl_array_next(&r, &element); i++) {
            kl_buf_puts(line, i > 0 ? "," : "");
            put_value(&element, line, text);
        }
        kl_buf_putc(line, ']');
    } else if (!v->null && v->type == KL_T_JSON) {
        for (size_t i = 0; i < v->len; i++) {
            /* in JSON, a line break can occur only between tokens, so a space can replace it */
            kl_buf_putc(line, v->s[i] == '\n' || v->s[i] == '\r' ? ' ' : v->s[i]);
        }
    } else if (!v->null && (kl_type_is_temporal(v->type) || v->type == KL_T_BYTES)) {
        kl_buf_clear(text);
        kl_val_to_text(v, text);
        kl_json_str(line, kl_buf_view(text));
    } else {
        kl_val_to_json(v, line);
    }
}

/* Returns "namespace.table" as a component of a path. The caller frees it. */
static char *path_name(const struct kl_table *t) {
    char space[3 * 64 + 1];
    struct kl_buf name = kl_buf_on(space, sizeof(space));
    kl_name_to_path(t->name, &name);
    KL_ASSERT(!name.failed);
    return kl_xprintf("%s.%.*s", t->ns, KL_FMT(kl_buf_view(&name)));
}

static char *entry_name(const struct export *x, const char *extension) {
    kl_autofree char *table = path_name(x->table);
    return kl_xprintf("%s.%s", table, extension);
}

static void collect_file_ids(struct export *x, const struct kl_val *row) {
    for (size_t i = 0; i < x->table->n_cols; i++) {
        int64_t id;
        if (kl_file_column_value_id(x->table->cols[i].type.id, &row[i], &id)) {
            kl_map_put(&x->files, kl_slice(&id, sizeof(id)), x);
        }
    }
}

static bool omits_rows(const struct export *x) { return x->table->type == KL_TABLE_SHARED || x->policy_filter != NULL; }

/* Reads the next row that the user owns, and that no policy hides. */
static enum kl_rc read_own_row(struct export *x, struct kl_val *row, struct kl_err *err) {
    bool is_included = true;
    do {
        kl_pace_row();
        if (x->n_read++ % CHECK_EVERY == 0 && (*kl__job_stop(x->job) || kl__is_erased(x->engine, x->user))) {
            return kl_fail(err, KL_E_CANCELLED, "the export was canceled");
        }
        kl_arena_reset(&x->arena);
        KL_TRY(x->from->next(x->from, row, err));
        if (x->table->type == KL_TABLE_USER && x->policy_filter != NULL) {
            x->ev.row = row;
            KL_TRY(kl_policy_filter_test(x->policy_filter, &x->ev, &is_included, err));
        }
    } while (!is_included);
    if (omits_rows(x)) {
        collect_file_ids(x, row);
    }
    return KL_OK;
}

/* Appends a row to the current table's .jsonl entry as a JSON object. The first row starts the entry. */
static enum kl_rc write_line(void *ctx, const struct kl_val *row, struct kl_err *err) {
    struct export *x = ctx;
    if (x->n++ == 0) {
        char *name = entry_name(x, "jsonl");
        enum kl_rc rc = kl_zip_begin(x->zip, name, true, err);
        free(name);
        KL_TRY(rc);
    }
    struct kl_buf text = {0};
    kl_buf_clear(&x->line);
    for (size_t i = 0; i < x->table->n_cols; i++) {
        kl_buf_putc(&x->line, i > 0 ? ',' : '{');
        kl_json_str(&x->line, kl_slice_str(x->table->cols[i].name));
        kl_buf_putc(&x->line, ':');
        put_value(&row[i], &x->line, &text);
    }
    kl_buf_puts(&x->line, "}\n");
    bool failed = x->line.failed || text.failed;
    kl_buf_deinit(&text);
    return failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : kl_zip_write(x->zip, kl_buf_view(&x->line), err);
}

static enum kl_rc next_row(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct export *x = KL_CONTAINER_OF(source, struct export, source);
    KL_TRY(read_own_row(x, row, err));
    return write_line(x, row, err);
}

static void leave_open(struct kl_source *source) { (void)source; }

/* ---- rows as Parquet ---- */

static enum kl_rc open_rows(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    struct export *x = ctx;
    (void)scan;
    for (size_t i = 0; i < n; i++) {
        if (needed[i] != i) {
            return kl_fail(err, KL_E_INTERNAL, "the columns of an export are out of order");
        }
    }
    *ret = &x->source;
    return KL_OK;
}

static enum kl_rc no_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}
static enum kl_rc no_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) { return KL_OK; }
static void no_end(struct kl_sink *s, uint64_t rows) {}
static void no_message(struct kl_sink *s, uint64_t rows, struct kl_slice message) {}

/* Has DuckDB write the current table's rows to the temporary Parquet file. Pulling the rows also writes them to the
 * .jsonl entry. */
static enum kl_rc copy_rows(struct export *x, struct kl_err *err) {
    struct kl_sink nowhere = {no_begin, no_row, no_end, no_message};
    struct kl_sink_col *cols = kl_xcalloc(x->table->n_cols + 1, sizeof(*cols));
    struct kl_buf sql = {0};
    struct kl_val file = kl_val_text(kl_slice_str(x->parquet_path));
    for (size_t i = 0; i < x->table->n_cols; i++) {
        cols[i] = (struct kl_sink_col){.name = kl_slice_str(x->table->cols[i].name), .type = x->table->cols[i].type};
    }
    kl_buf_puts(&sql, "COPY (");
    kl_duckdb_copy_select(cols, x->table->n_cols, true, &sql);
    kl_buf_puts(&sql, ") TO ");
    kl_val_to_sql(&file, &sql);
    kl_buf_puts(&sql, " (FORMAT parquet, COMPRESSION zstd, USE_TMP_FILE false)");
    const struct kl_duckdb_scan scan = {cols, x->table->n_cols};
    const struct kl_duckdb_query q = {.sql = kl_buf_view(&sql),
        .scans = &scan,
        .n_scans = 1,
        .open = open_rows,
        .ctx = x,
        .until.cancelled = kl__job_stop(x->job)};
    enum kl_rc rc = kl_duckdb_run(x->duck, &q, &nowhere, err);
    kl_buf_deinit(&sql);
    free(cols);
    return rc;
}

/* ---- tables ---- */

/* Appends the current table's name, row count and columns to the manifest. */
static void describe_export(struct export *x) {
    const struct kl_table *t = x->table;
    struct kl_buf type = {0};
    kl_buf_puts(&x->manifest, x->manifest.data[x->manifest.len - 1] == '[' ? "\n  {\"table\":" : ",\n  {\"table\":");
    kl_json_str(&x->manifest, t->qualified);
    kl_buf_printf(&x->manifest, ",\"rows\":%llu,\"columns\":[", (unsigned long long)x->n);
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_clear(&type);
        kl_type_sql_name(t->cols[i].type, &type);
        kl_buf_puts(&x->manifest, i > 0 ? ",{\"name\":" : "{\"name\":");
        kl_json_str(&x->manifest, kl_slice_str(t->cols[i].name));
        kl_buf_puts(&x->manifest, ",\"type\":");
        kl_json_str(&x->manifest, kl_buf_view(&type));
        kl_buf_putc(&x->manifest, '}');
    }
    kl_buf_puts(&x->manifest, "]}");
    kl_buf_deinit(&type);
}

/* Completes the .jsonl entry, and adds the Parquet file, which is read from `reader` unless that is NULL. */
static enum kl_rc add_parquet(struct export *x, struct kl_crypto_reader *reader, struct kl_err *err) {
    kl_autofree char *name = entry_name(x, "parquet");
    KL_TRY(kl_zip_end(x->zip, err));
    if (reader == NULL) {
        return kl_zip_add_file(x->zip, name, x->parquet_path, err);
    }
    kl_autofree char *step = kl_xmalloc(STEP_BYTES);
    KL_TRY(kl_zip_begin(x->zip, name, false, err));
    for (size_t n = STEP_BYTES; n == STEP_BYTES;) {
        KL_TRY(kl_crypto_read(reader, STEP_BYTES, step, &n, err));
        KL_TRY(kl_zip_write(x->zip, kl_slice(step, n), err));
    }
    return kl_zip_end(x->zip, err);
}

/* Opens a scan of the table's hot and archived rows at the snapshot, and writes the user's rows as JSON and Parquet. */
static enum kl_rc open_table(struct export *x, struct kl_table *t, struct kl_err *err) {
    int16_t *slots = kl_xcalloc(t->n_cols + 1u, sizeof(*slots));
    for (size_t i = 0; i < t->n_cols; i++) {
        slots[i] = (int16_t)i;
    }
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = t,
        .user = x->user,
        .snap = x->snap,
        .slots = slots,
        .n_slots = t->n_cols,
        .arena = &x->arena,
        .bypass_policies = true};
    enum kl_rc rc = t->type == KL_TABLE_SHARED
                        ? kl_engine_scan_seqs(x->engine, &scan, x->seqs, x->n_seqs, &x->from, err)
                        : kl__scan_tiers(x->engine, &scan, &x->from, err);
    if (rc == KL_OK) {
        x->table = t;
        x->n = 0;
        rc = copy_rows(x, err);
        x->from->close(x->from);
    }
    free(slots);
    return rc;
}

/* Writes a table's .jsonl and .parquet entries. The caller removes x->parquet_path. */
static enum kl_rc add_rows(struct export *x, struct kl_table *t, struct kl_err *err) {
    struct kl_crypto_pipe *pipe = NULL;
    struct kl_crypto_reader *reader = NULL;
    if (x->encrypted.encrypts) {
        KL_TRY(kl_crypto_pipe_start(x->parquet_path, &pipe, err));
    }

    enum kl_rc rc = open_table(x, t, err);
    if (pipe != NULL) {
        enum kl_rc stopped = kl_crypto_pipe_stop(pipe, &reader, rc == KL_OK ? err : NULL);
        if (rc == KL_OK) {
            rc = stopped;
        }
    }

    if (rc == KL_OK && x->n > 0) {
        rc = add_parquet(x, reader, err);
    }
    kl_crypto_reader_free(reader);
    return rc;
}

/* Returns KL_OK if the table's partition for the user has hot or archived rows, and otherwise KL_E_NOT_FOUND. */
static enum kl_rc has_rows(const struct export *x, const struct kl_table *t, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, x->user, x->engine->user_shards);
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, t->id);
    struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix), .snap = x->snap};
    enum kl_rc rc = kl_kv_has(x->engine->options.store, &o, err);
    o.cf = KL_CF_SEG;
    return rc == KL_E_NOT_FOUND ? kl_kv_has(x->engine->options.store, &o, err) : rc;
}

/* Adds a table's .jsonl and .parquet entries to the zip file if the user has rows in it, and lists the table in the
 * manifest. */
static enum kl_rc export_table(struct export *x, struct kl_table *t, struct kl_err *err) {
    x->table = t;
    x->n = 0;
    enum kl_rc rc = has_rows(x, t, err);
    if (rc == KL_OK) {
        rc = add_rows(x, t, err);
        unlink(x->parquet_path);
        KL_TRY(rc);
    } else if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    describe_export(x);
    x->tables += x->n > 0;
    x->rows += x->n;
    return KL_OK;
}

/* ---- files of FILE columns ---- */

/* maximum length of a file name, so that it stays within file system limits with the id prefix */
#define NAME_BYTES 230

/* Appends "<id>-<name>" with unsafe characters replaced. A long name is truncated at the front, to preserve its
 * extension. */
static void put_file_name(const struct kl_file_column_record *f, struct kl_buf *out) {
    size_t from = f->name.len > NAME_BYTES ? f->name.len - NAME_BYTES : 0;
    while (from < f->name.len && ((unsigned char)f->name.ptr[from] & 0xc0) == 0x80) {
        from++;
    }
    kl_buf_printf(out, "%lld-", (long long)f->id);
    for (size_t i = from; i < f->name.len; i++) {
        unsigned char c = (unsigned char)f->name.ptr[i];
        kl_buf_putc(out, c < 0x20 || c == 0x7f || c == '/' || c == '\\' ? '_' : (char)c);
    }
}

/* Writes the plaintext of an encrypted upload to the current entry, and completes the entry. */
static enum kl_rc decrypt_upload(
    struct export *x, struct kl__open_storage *o, const struct kl_file_column_record *f, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    struct kl__upload_reader *reader = NULL;
    enum kl_rc rc = kl__upload_reader_new(x->engine, o, f, &reader, err);
    for (uint64_t at = 0; rc == KL_OK && at < f->size; at += STEP_BYTES) {
        kl_buf_clear(&x->line);
        rc = kl__upload_read(
            reader, (struct kl_crypto_range){at, KL_MIN(f->size - at, STEP_BYTES)}, &x->line, &until, err);
        if (rc == KL_OK) {
            rc = kl_zip_write(x->zip, kl_buf_view(&x->line), err);
        }
    }
    kl__upload_reader_free(reader);
    KL_TRY(rc);

    return kl_zip_end(x->zip, err);
}

/* Adds an uploaded file to the zip file. A plaintext file is first downloaded to the temporary Parquet path, which is
 * unused between tables. */
static enum kl_rc add_file(struct export *x, const struct kl_file_column_record *f, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    kl_auto_buf name = {0};
    kl_arena_reset(&x->arena);
    const char *storage_id = kl_arena_printf(&x->arena, "%.*s", KL_FMT(f->storage_id));
    const char *path = kl_arena_printf(&x->arena, "%.*s", KL_FMT(f->path));
    kl_autofree char *table = path_name(x->table);
    kl_buf_printf(&name, "files/%s/", table);
    put_file_name(f, &name);
    kl_buf_u8(&name, 0);
    if (storage_id == NULL || path == NULL || name.failed) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }

    const struct kl__stored_file file = {storage_id, path, kl_file_column_stored_size(f), f->checksum};
    struct kl__open_storage *o;
    KL_TRY(kl__replica_ensure(x->engine, &file, &until, err));
    KL_TRY(kl__archive_open(x->engine, storage_id, &o, err));

    if (f->header.len > 0) {
        enum kl_rc rc = kl_zip_begin(x->zip, name.data, false, err);
        if (rc == KL_OK) {
            rc = decrypt_upload(x, o, f, err);
        }
        kl__archive_close(x->engine, o);
        return rc;
    }

    enum kl_rc rc = kl_object_store_get_file(kl__archive_blob(o), path, NULL, x->parquet_path, &until, err);
    kl__archive_close(x->engine, o);
    if (rc == KL_OK) {
        const struct kl_segment expected = {.path = path, .bytes = file.bytes, .checksum = file.checksum};
        rc = kl_parquet_verify(&expected, x->parquet_path, err);
        if (rc == KL_E_CORRUPT) {
            kl_fail(err, rc, "file %s in storage '%s' does not match its recorded size or checksum", path, storage_id);
        }
    }
    if (rc == KL_OK) {
        rc = kl_zip_add_file(x->zip, name.data, x->parquet_path, err);
    }
    unlink(x->parquet_path);
    return rc;
}

/* Returns KL_OK if one of the user's rows references the file, and otherwise KL_E_NOT_FOUND. */
static enum kl_rc check_referenced(
    const struct export *x, const struct kl_scope *scope, int64_t id, struct kl_err *err) {
    struct kl_key k;
    if (omits_rows(x)) {
        return kl_map_get(&x->files, kl_slice(&id, sizeof(id))) != NULL ? KL_OK : KL_E_NOT_FOUND;
    }
    kl_file_column_key_uses(&k, scope, x->table->id, id);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&k), .snap = x->snap};
    return kl_kv_has(x->engine->options.store, &o, err);
}

/* Adds the files that the user's rows in this table reference to the zip file. */
static enum kl_rc add_files(struct export *x, const struct kl_table *t, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, x->user, x->engine->user_shards);
    struct kl_key files;
    kl_file_column_key(&files, &scope, t->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files), .snap = x->snap};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        int64_t id = kl_file_column_key_last(kl_iter_key(it));
        struct kl_file_column_record f;
        KL_TRY(kl_file_column_decode(kl_iter_value(it), id, &f, err));

        enum kl_rc rc = check_referenced(x, &scope, id, err);
        if (rc == KL_E_NOT_FOUND) {
            continue;
        }
        KL_TRY(rc);
        rc = add_file(x, &f, err);
        if (rc == KL_E_CORRUPT || rc == KL_E_NOT_FOUND) {
            kl_autofree char *path = kl_xprintf("%.*s", KL_FMT(f.path));
            kl__note_corrupt_file(x->engine, KL_CF_IDX, kl_iter_key(it), path, err);
        }
        KL_TRY(rc);
    }
    return kl_iter_status(it, err);
}

/* ---- the records of modules ---- */

static enum kl_rc add_module_row(void *ctx, const struct kl_val *row, struct kl_err *err) {
    struct export *x = KL_CONTAINER_OF((struct kl__user_export *)ctx, struct export, modules);
    KL_ASSERT(x->table != NULL);
    return write_line(x, row, err);
}

/* Lets each module export the user's records. A kind's rows become a .jsonl entry, which the manifest lists. */
static enum kl_rc export_records(struct export *x, const struct kl_cat *cat, struct kl_err *err) {
    x->modules = (struct kl__user_export){.engine = x->engine,
        .user = x->user,
        .snap = x->snap,
        .cat = cat,
        .stop = kl__job_stop(x->job),
        .add_row = add_module_row,
        .zip = x->zip};

    for (struct kl__kind_iter it = {0}; kl__kind_next(x->engine, &it);) {
        if (it.kind->export_user == NULL) {
            continue;
        }
        x->table = it.kind->export_table != 0 ? kl_cat_table_by_id(cat, it.kind->export_table) : NULL;
        x->n = 0;
        KL_TRY(it.kind->export_user(&x->modules, err));
        if (x->n > 0) {
            describe_export(x);
            KL_TRY(kl_zip_end(x->zip, err));
        }
    }
    return KL_OK;
}

/* ---- documents ---- */

static enum kl_rc write_piece(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    const struct export *x = ctx;
    return *kl__job_stop(x->job) ? kl_deadline_fail(KL_E_CANCELLED, err) : kl_zip_write(x->zip, bytes, err);
}

/* Adds the documents that the user's rows in this table reference to the zip file. */
static enum kl_rc add_documents(struct export *x, const struct kl_table *t, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(x->engine, x->user);
    in.scope = kl_table_scope(t, x->user, x->engine->user_shards);
    in.table = t->id;
    in.snap = x->snap;

    struct kl_key prefix;
    kl_file_column_key_document_size(&prefix, &in.scope, t->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = x->snap};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        in.document = kl_file_column_key_last(kl_iter_key(it));
        enum kl_rc rc = check_referenced(x, &in.scope, in.document, err);
        if (rc == KL_E_NOT_FOUND) {
            continue;
        }
        KL_TRY(rc);

        /* The name of a table with a DOCUMENT column needs no escapes. */
        kl_autofree char *name = kl_xprintf("documents/%s.%s/%lld.bin", t->ns, t->name, (long long)in.document);
        KL_TRY(kl_zip_begin(x->zip, name, true, err));
        KL_TRY(kl__document_content(&in, write_piece, x, err));
        KL_TRY(kl_zip_end(x->zip, err));
    }
    return kl_iter_status(it, err);
}

/* ---- the zip file ---- */

static enum kl_rc fail_write(const struct export *x, struct kl_err *err) {
    return kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", x->zip_path, strerror(errno));
}

static enum kl_rc write_encrypted(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct export *x = ctx;
    return kl_crypto_write(&x->encrypted, bytes) ? KL_OK : fail_write(x, err);
}

static enum kl_rc create_zip(struct export *x, const struct kl_zip_options *o, struct kl_err *err) {
    struct kl_crypto_key key;
    if (x->engine->options.user_keys == NULL) {
        return kl_zip_new(x->zip_path, o, &x->zip, err);
    }
    KL_TRY(kl__owner_key(x->engine, x->user, &key, err));
    int fd = open(x->zip_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return fail_write(x, err);
    }
    kl_crypto_writer_init(&x->encrypted, fd, &key);
    x->zip = kl_zip_new_stream(o, write_encrypted, x);
    return KL_OK;
}

/* Appends the label to an encrypted zip file, and syncs it. */
static enum kl_rc finish_encrypted(struct export *x, const char *name, struct kl_err *err) {
    char label[KL__EXPORT_LABEL_BYTES] = {0};
    snprintf(label, sizeof(label), "%.*s/%s", KL_FMT(x->user), name);
    KL_TRY(write_encrypted(x, kl_slice(label, sizeof(label)), err));
    return kl_crypto_writer_finish(&x->encrypted) && kl_fsync_paced(x->encrypted.fd) == 0 ? KL_OK : fail_write(x, err);
}

/* ---- running the job ---- */

static enum kl_rc load_session(struct export *x, struct kl_arena *arena, struct kl_err *err) {
    struct kl_user u;
    KL_TRY(kl_user_get(x->engine->options.store, x->user, arena, &u, err));
    x->session = (struct kl_session){
        .user = u.id, .role = u.role, .actor = u.id, .actor_role = u.role, .acts_for_all = kl_user_acts_for_all(&u)};
    return kl_user_claims(&u, arena, &x->session.claims, err);
}

/* Adds a SHARED row to x->seqs if the user owns it. Unless the OWNER_COLUMN names the user, the policies must also
 * allow it, because a row that only references the user may be, for example, a moderator's note. */
static enum kl_rc select_if_owned(void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    struct export *x = ctx;
    const struct kl__link *first = kl__links_of(&x->ownership, t)->all;
    int user = 0;
    bool is_included = first->key == NULL && kl__link_user(&x->ownership, t, first, row) == user;
    if (!is_included && x->may_read && kl__relation_of(&x->ownership, t, row, &user) >= KL__CASCADES) {
        kl_arena_reset(&x->arena);
        struct kl_val *values = KL_ARENA_ARRAY(&x->arena, struct kl_val, t->n_cols + 1);
        if (values == NULL) {
            return kl_fail_memory_limit(err);
        }
        for (unsigned i = 0; i < t->n_cols; i++) {
            KL_TRY(kl_table_get(t, row, i, &x->arena, &values[i]));
        }
        values[t->n_cols] = kl_val_i64(row->head.seq);
        x->ev.row = values;
        KL_TRY(kl_policy_filter_test(x->policy_filter, &x->ev, &is_included, err));
    }
    if (is_included) {
        KL_GROW(x->seqs, x->cap_seqs, x->n_seqs + 1);
        x->seqs[x->n_seqs++] = row->head.seq;
    }
    return KL_OK;
}

/* Exports the selected rows of a table, and the files and documents that they reference. */
static enum kl_rc export_with_files(struct export *x, struct kl_table *t, struct kl_err *err) {
    x->n_seqs = 0;
    if (t->type == KL_TABLE_SHARED) {
        KL_TRY(kl__each_shared_row(&x->ownership, t, select_if_owned, x, err));
        if (x->n_seqs == 0 && t->options.owner_column == 0) {
            return KL_OK; /* the manifest must not reveal a table that is hidden from the user */
        }
    }
    kl_map_clear(&x->files);
    KL_TRY(export_table(x, t, err));
    if (t->has_files) {
        KL_TRY(add_files(x, t, err));
        KL_TRY(add_documents(x, t, err));
    }
    return KL_OK;
}

/* Exports the rows and files of a table, unless a missing privilege or a policy hides them. */
static enum kl_rc export_visible(struct export *x, struct kl_cat *cat, struct kl_table *t, struct kl_err *err) {
    if (!kl_auth_has_select(&x->session, cat, t)) {
        return KL_OK;
    }
    struct kl_undo_rules rules = {0};
    x->may_read = kl_auth_may_read(kl_auth_role_for_table(&x->session, t), t, NULL) == KL_OK;
    if (kl_auth_has_policy_filter(&x->session, t)) {
        const struct kl_sql_ctx ctx = {.cat = cat, .session = &x->session};
        enum kl_rc rc = kl_sql_bind_undo_rules(&ctx, t, false, &rules, err);
        x->may_read = rc == KL_OK;
        KL_TRY(rc == KL_E_PERMISSION_DENIED && t->type == KL_TABLE_SHARED ? KL_OK : rc);
    }

    struct kl_steps steps = kl_steps_with_deadline(*x->ownership.until);
    struct kl_policy_state policies = {0};
    x->policy_filter = rules.read_policy_filter;
    x->ev = (struct kl_eval){.session = &x->session, .now_us = kl_clock_wall_us(), .arena = &x->arena, .steps = &steps};
    if (rules.plan != NULL) {
        kl_policy_state_init(&policies, x->engine, rules.plan, &x->ev);
        policies.base_scan =
            (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = x->snap, .until = x->ownership.until};
    }
    enum kl_rc rc = export_with_files(x, t, err);
    x->policy_filter = NULL;
    x->ev = (struct kl_eval){0};
    kl_policy_state_deinit(&policies);
    kl_plan_unref(rules.plan);
    return rc;
}

static enum kl_rc export_owned(struct export *x, struct kl_err *err) {
    struct kl_cat *cat = x->ownership.cat;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(load_session(x, &arena, err));
    KL_TRY(kl__ownership_collect(&x->ownership, KL__KEYS_OF_ALL, err));
    for (size_t i = 0, n = kl_cat_n_tables(cat); i < n; i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if ((t->type == KL_TABLE_USER && !kl_table_is_sequence(t)) || kl__is_ownable(&x->ownership, t)) {
            KL_TRY(export_visible(x, cat, t, err));
        }
        kl__job_progress(x->job, (double)i / (double)n);
    }
    return export_records(x, cat, err);
}

/* Exports every table in which the user can own rows, with its files, and then the records of the modules. */
static enum kl_rc export_tables(struct export *x, struct kl_err *err) {
    /* The catalog is acquired after the snapshot, so that it has the schema version of every row in the snapshot. */
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    kl__ownership_init(&x->ownership, x->engine, &x->user, 1, &until);
    x->ownership.snap = x->snap;
    enum kl_rc rc = export_owned(x, err);
    kl_map_deinit(&x->files);
    free(x->seqs);
    kl__ownership_deinit(&x->ownership);
    return rc;
}

/* Sets x->snap. Fails if the user's shard has left this Raft group since the export was requested, because the snapshot
 * would then lack the user's data. */
static enum kl_rc take_snapshot(struct export *x, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    for (int64_t since_ms = 0;;) {
        x->snap = kl_snapshot_take(e->options.store);
        uint16_t shard = kl_shard_of_user(x->user, e->user_shards);
        enum kl_rc rc = kl__is_sharded(e) ? kl__fence_shard(e, shard, x->snap, NULL, err) : KL_OK;
        if (rc != KL_E_WRONG_GROUP) {
            return rc;
        }
        if (err->argument != kl__own_group(e)) {
            return kl_fail(err, KL_E_EXEC, "the user's shard has moved to another group; request a new export");
        }
        kl_snapshot_release(e->options.store, x->snap);
        x->snap = NULL;
        KL_TRY(kl__wait_for_move(e, &since_ms, err)); /* the shard is frozen, and may still stay here */
    }
}

/* Writes the complete zip file to x->zip_path and sets *ret_bytes to its size. The caller releases the snapshot, the
 * DuckDB instance and the zip writer, even after an error. */
static enum kl_rc write_archive(struct export *x, uint64_t *ret_bytes, struct kl_err *err) {
    const struct kl_engine_options *o = &x->engine->options;
    const char *dirs[] = {o->temp_dir};
    struct kl_duckdb_options duck = {.memory_bytes = o->query_memory_bytes,
        .temp_dir = kl__duckdb_spill_dir(x->engine),
        .directories = dirs,
        .n_directories = 1};
    int64_t now_us = kl_clock_wall_us();
    const struct kl_zip_options zip = {.now_us = now_us};
    KL_TRY(create_zip(x, &zip, err));
    KL_TRY(kl_duckdb_new(&duck, &x->duck, err));
    KL_TRY(take_snapshot(x, err));
    struct kl_val now = kl_val_int(KL_T_DATETIME, now_us);
    struct kl_buf time = {0};
    kl_val_to_text(&now, &time);
    kl_buf_puts(&x->manifest, "{\"user_id\":");
    kl_json_str(&x->manifest, x->user);
    kl_buf_puts(&x->manifest, ",\"exported_at\":");
    kl_json_str(&x->manifest, kl_buf_view(&time));
    kl_buf_puts(&x->manifest, ",\"tables\":[");
    kl_buf_deinit(&time);
    KL_TRY(export_tables(x, err));
    kl_buf_puts(&x->manifest, "\n]");
    kl_buf_slice(&x->manifest, kl_buf_view(&x->modules.manifest));
    kl_buf_puts(&x->manifest, "}\n");
    if (x->manifest.failed || x->modules.manifest.failed) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    KL_TRY(kl_zip_begin(x->zip, "manifest.json", true, err));
    KL_TRY(kl_zip_write(x->zip, kl_buf_view(&x->manifest), err));
    KL_TRY(kl_zip_end(x->zip, err));
    return kl_zip_finish(x->zip, ret_bytes, err);
}

/* Runs a user_export job: writes the zip file, moves it into the export directory, and replicates it to the other
 * nodes. Returns KL_E_UNCHANGED if the user was dropped. */
static enum kl_rc run_export(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct export x = {.source = {.next = next_row, .close = leave_open}, .engine = e, .job = job};
    uint64_t random = kl_random_u64(), bytes;
    x.user = kl_slice_str(kl__job_subject(job) + KL__EXPORT_STAMP_LEN + 1);
    if (kl__is_dropped(e, x.user)) {
        kl__job_set_message(job, "The user was dropped");
        return KL_E_UNCHANGED;
    }

    snprintf(x.zip_path, sizeof(x.zip_path), "%s/export-%016llx.zip", e->options.temp_dir, (unsigned long long)random);
    snprintf(x.parquet_path, sizeof(x.parquet_path), "%s/export-%016llx.parquet", e->options.temp_dir,
        (unsigned long long)random);
    kl_arena_init(&x.arena, ROW_ARENA_BYTES);
    enum kl_rc rc = write_archive(&x, &bytes, err);
    kl_autofree char *name = kl_xprintf("%.*s.%s.zip", KL__EXPORT_STAMP_LEN, kl__job_subject(job), kl__job_id(job));
    if (x.encrypted.encrypts) {
        if (rc == KL_OK) {
            rc = finish_encrypted(&x, name, err);
        }
        close(x.encrypted.fd);
        kl_crypto_writer_deinit(&x.encrypted);
    }

    if (rc == KL_OK) {
        kl_autofree char *path = kl__export_find(e, x.user, name);
        /* If an earlier run of the job has already installed the export file, keep that file, because other nodes may
         * have copied it. */
        if (path == NULL) {
            rc = kl__export_install(e, x.user, name, x.zip_path, &path, err);
        }
        if (rc == KL_OK) {
            rc = kl__export_replicate(e, x.user, path, kl__job_stop(job), err);
        }
    }

    kl_snapshot_release(x.engine->options.store, x.snap);
    kl_duckdb_free(x.duck);
    kl_zip_free(x.zip);
    kl_arena_deinit(&x.arena);
    kl_buf_deinit(&x.manifest);
    kl_buf_deinit(&x.modules.manifest);
    kl_buf_deinit(&x.line);
    unlink(x.parquet_path);
    unlink(x.zip_path); /* the temporary ZIP file still exists only if it was not moved to its final path */

    if (rc == KL_OK) {
        kl__job_set_message(job, "Exported %llu rows of %llu tables (%llu bytes)", (unsigned long long)x.rows,
            (unsigned long long)x.tables, (unsigned long long)bytes);
    }
    return rc;
}

const struct kl__job_kind kl__export_kind = {.name = "user_export",
    .prefix = "UE",
    .max_concurrent = 1,
    .retried = true,
    .run = run_export,
    .is_for_users = true};
