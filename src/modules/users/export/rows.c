/* Writes the rows of one table into an export, as JSON lines and as a Parquet file. Runs on the job's thread. See
 * job.c for the design. */
#include "crypto/pipe.h"
#include "file_column/file_column.h"
#include "modules/users/export/contents.h"
#include "os/pacing.h"
#include "sql/exec/subquery.h"
#include "storage/writer/erased.h"
#include "types/array.h"

#include <stdlib.h>
#include <unistd.h>

#define CHECK_EVERY 256 /* rows between two checks for cancellation */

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

char *kl__export_path_name(const struct kl_table *t) {
    char space[3 * 64 + 1];
    struct kl_buf name = kl_buf_on(space, sizeof(space));
    kl_name_to_path(t->name, &name);
    KL_ASSERT(!name.failed);
    return kl_xprintf("%s.%.*s", t->ns, KL_FMT(kl_buf_view(&name)));
}

static char *entry_name(const struct kl__export_run *x, const char *extension) {
    kl_autofree char *table = kl__export_path_name(x->table);
    return kl_xprintf("%s.%s", table, extension);
}

static void collect_file_ids(struct kl__export_run *x, const struct kl_val *row) {
    for (size_t i = 0; i < x->table->n_cols; i++) {
        int64_t id;
        if (kl_file_column_value_id(x->table->cols[i].type.id, &row[i], &id)) {
            kl_map_put(&x->files, kl_slice(&id, sizeof(id)), x);
        }
    }
}

/* Reads the next row that the user owns, and that no policy hides. */
static enum kl_rc read_own_row(struct kl__export_run *x, struct kl_val *row, struct kl_err *err) {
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
    if (x->table->type == KL_TABLE_USER) {
        kl__export_backend_test(x, row);
    }
    if (kl__export_omits_rows(x)) {
        collect_file_ids(x, row);
    }
    return KL_OK;
}

enum kl_rc kl__export_write_line(struct kl__export_run *x, const struct kl_val *row, struct kl_err *err) {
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
    return failed ? kl_fail_memory(err) : kl_zip_write(x->zip, kl_buf_view(&x->line), err);
}

static enum kl_rc next_row(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__export_run *x = KL_CONTAINER_OF(source, struct kl__export_run, source);
    KL_TRY(read_own_row(x, row, err));
    return kl__export_write_line(x, row, err);
}

static void leave_open(struct kl_source *source) { (void)source; }

/* ---- rows as Parquet ---- */

static enum kl_rc open_rows(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    struct kl__export_run *x = ctx;
    (void)scan;
    for (size_t i = 0; i < n; i++) {
        if (needed[i] != i) {
            return kl_fail(err, KL_E_INTERNAL, "the columns of an export are out of order");
        }
    }
    x->source = (struct kl_source){.next = next_row, .close = leave_open};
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
static enum kl_rc copy_rows(struct kl__export_run *x, struct kl_err *err) {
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
    /* DuckDB buffers a row group. This makes each input chunk one, and `duckdb/` limits a chunk in rows and bytes. */
    kl_buf_puts(&sql, " (FORMAT parquet, COMPRESSION zstd, ROW_GROUP_SIZE 1, USE_TMP_FILE false)");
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

void kl__export_describe(struct kl__export_run *x) {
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
static enum kl_rc add_parquet(struct kl__export_run *x, struct kl_crypto_reader *reader, struct kl_err *err) {
    kl_autofree char *name = entry_name(x, "parquet");
    KL_TRY(kl_zip_end(x->zip, err));
    if (reader == NULL) {
        return kl_zip_add_file(x->zip, name, x->parquet_path, err);
    }
    kl_autofree char *step = kl_xmalloc(KL__EXPORT_STEP_BYTES);
    KL_TRY(kl_zip_begin(x->zip, name, false, err));
    for (size_t n = KL__EXPORT_STEP_BYTES; n == KL__EXPORT_STEP_BYTES;) {
        KL_TRY(kl_crypto_read(reader, KL__EXPORT_STEP_BYTES, step, &n, err));
        KL_TRY(kl_zip_write(x->zip, kl_slice(step, n), err));
    }
    return kl_zip_end(x->zip, err);
}

/* Opens a scan of the table's hot and archived rows at the snapshot, and writes the user's rows as JSON and Parquet. */
static enum kl_rc open_table(struct kl__export_run *x, struct kl_table *t, struct kl_err *err) {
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
static enum kl_rc add_rows(struct kl__export_run *x, struct kl_table *t, struct kl_err *err) {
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
static enum kl_rc has_rows(const struct kl__export_run *x, const struct kl_table *t, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, x->user, x->engine->user_shards);
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, t->id);
    struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix), .snap = x->snap};
    enum kl_rc rc = kl_kv_has(x->engine->options.store, &o, err);
    o.cf = KL_CF_SEG;
    return rc == KL_E_NOT_FOUND ? kl_kv_has(x->engine->options.store, &o, err) : rc;
}

enum kl_rc kl__export_add_table(struct kl__export_run *x, struct kl_table *t, struct kl_err *err) {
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
    kl__export_describe(x);
    x->tables += x->n > 0;
    x->rows += x->n;
    return KL_OK;
}
