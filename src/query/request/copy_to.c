/* COPY .. TO STORAGE, which writes the rows of a query to a file in a storage.
 *
 * DuckDB runs the query and streams the rows to a file in the temporary directory, so the size is limited only by the
 * disk. The complete file is then moved into place if the storage is a directory on the same disk, and copied
 * otherwise. If several statements write the same path, the first one to claim it wins. */
#include "query/request/data_files.h"
#include "storage/scan/storages.h"
#include "storage/shard/pool.h"

#include <stdio.h>

struct copy {
    struct kl_sink sink;
    struct kl__run *run;
    const struct kl_plan_file *to;
    struct kl__data_files *files;
    struct kl_buf select; /* select list of the output columns */
    size_t n;
    uint64_t rows;
    char path[KL__DATA_PATH_BYTES], file[KL__SEGMENT_PATH_BYTES];
};

static enum kl_rc no_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) { return KL_OK; }
static void no_end(struct kl_sink *s, uint64_t n) {}

/* ---- choosing the columns ---- */

#define GROUP_BYTES ((size_t)64 << 20) /* maximum size of a Parquet row group, which is built in memory */

/* Builds the select list from the query's result columns. Duplicate column names have already been made unique. */
static enum kl_rc build_select_list(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct copy *c = KL_CONTAINER_OF(s, struct copy, sink);
    for (size_t i = 0; i < n; i++) {
        /* Use forms that other programs can read: lists for embeddings (see kl_duck_copy_select), hex strings such as
         * \x1f for bytes in text formats, and text for types that DuckDB lacks. */
        bool text = c->to->format != KL_DATA_PARQUET;
        const char *form = "%sc%zu AS ";
        if (cols[i].type.id == KL_T_EMBEDDING) {
            form = "%sCAST(c%zu AS FLOAT[]) AS ";
        } else if (kl_duck_lacks_type(cols[i].type.id)) {
            form = "%sCAST(c%zu AS VARCHAR) AS ";
        } else if (text && cols[i].type.id == KL_T_BYTES) {
            form = "%s'\\x' || lower(hex(c%zu)) AS ";
        }
        kl_buf_printf(&c->select, form, i > 0 ? ", " : "", i);
        kl_name_to_sql(cols[i].name, &c->select);
    }
    c->n = n;
    return KL_OK;
}

static enum kl_rc find_columns(struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_err *err) {
    c->sink = (struct kl_sink){build_select_list, no_row, no_end, NULL};
    kl__data_files_wrap(c->files, "SELECT * FROM (", ") LIMIT 0");
    KL_TRY(kl__read(c->run, q, &c->sink, w, err));
    return c->n > 0 ? KL_OK : kl_fail(err, KL_E_INTERNAL, "could not determine the columns of the query");
}

/* ---- writing the rows ---- */

/* Appends the options of DuckDB's COPY statement for the file's format. `memory` is the query memory limit, which
 * bounds the size of a Parquet row group. */
static void put_options(const struct kl_plan_file *f, size_t memory, struct kl_buf *out) {
    if (f->format == KL_DATA_PARQUET) {
        kl_buf_printf(out, "FORMAT parquet, ROW_GROUP_SIZE_BYTES %zu, COMPRESSION %s",
            KL_MIN(GROUP_BYTES, KL_MAX(memory / 8, (size_t)1 << 20)), f->compression != NULL ? f->compression : "zstd");
        return;
    }
    const char *compression = "none";
    if (f->compression_suffix[0] != '\0') {
        compression = strcmp(f->compression_suffix, ".gz") == 0 ? "gzip" : "zstd";
    }
    if (f->format == KL_DATA_JSON) {
        kl_buf_printf(out, "FORMAT json, ARRAY %s, COMPRESSION %s", f->lines ? "false" : "true", compression);
        return;
    }
    kl_buf_printf(out, "FORMAT csv, HEADER %s, DELIMITER '%s%c', COMPRESSION %s",
        f->header == KL_HEADER_NO ? "false" : "true", f->delimiter == '\'' ? "'" : "", f->delimiter, compression);
}

static enum kl_rc receive_count(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    KL_CONTAINER_OF(s, struct copy, sink)->rows = (uint64_t)vals[0].i;
    return KL_OK;
}

static enum kl_rc no_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

/* Runs the query inside a DuckDB COPY statement that writes the temporary file c->file, and stores the row count in
 * c->rows. */
static enum kl_rc write_rows(struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_err *err) {
    struct kl_buf before = {0}, after = {0};
    c->sink = (struct kl_sink){no_begin, receive_count, no_end, NULL};
    kl_buf_printf(&before, "COPY (SELECT %.*s FROM (", KL_FMT(kl_buf_view(&c->select)));
    kl_buf_puts(&after, ") AS kl_rows(");
    for (size_t i = 0; i < c->n; i++) {
        kl_buf_printf(&after, "%sc%zu", i > 0 ? ", " : "", i);
    }
    kl_buf_puts(&after, ")) TO ");
    kl_text_to_sql(kl_slice_str(c->file), &after);
    kl_buf_puts(&after, " (");
    put_options(c->to, c->run->engine->options.query_memory_bytes, &after);
    kl_buf_puts(&after, ")");
    kl_buf_u8(&before, 0);
    kl_buf_u8(&after, 0);
    enum kl_rc rc =
        before.failed || after.failed ? kl_fail(err, KL_E_TOO_LARGE, "the query has too many columns") : KL_OK;
    if (rc == KL_OK) {
        kl__data_files_wrap(c->files, before.data, after.data);
        rc = kl__read(c->run, q, &c->sink, w, err);
    }
    kl_buf_deinit(&before);
    kl_buf_deinit(&after);
    return rc;
}

/* ---- moving the file into the storage ---- */

static enum kl_rc check_free(struct copy *c, struct kl_blob *b, struct kl_err *err) {
    uint64_t bytes;
    if (c->to->overwrite) {
        return KL_OK;
    }
    kl_pool_wait_begin();
    enum kl_rc rc = kl_blob_size(b, c->path, &bytes, &c->run->ctx.until, err);
    kl_pool_wait_end();
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    kl_fail(err, KL_E_EXISTS, "file \"%.200s\" already exists in storage \"%s\"", c->path, c->to->storage.ptr);
    kl_err_hint(err, "Use COPY .. (OVERWRITE) to replace it.");
    return KL_E_EXISTS;
}

/* Writes the query's rows to a temporary file and moves it into the storage. Fails if the target exists, unless
 * OVERWRITE was specified. */
static enum kl_rc copy_rows(
    struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_blob *b, struct kl_err *err) {
    KL_TRY(check_free(c, b, err));
    KL_TRY(kl__data_files_open(c->run, q, &c->files, err));
    snprintf(c->file, sizeof(c->file), "%s/out%s%s", kl__data_files_dir(c->files), c->to->extension,
        c->to->compression_suffix);
    c->run->files = c->files;
    enum kl_rc rc = find_columns(c, q, w, err);
    rc = rc == KL_OK ? write_rows(c, q, w, err) : rc;
    c->run->files = NULL;
    KL_TRY(rc);
    KL_TRY(check_free(c, b, err)); /* another client may have created the file in the meantime */
    kl_pool_wait_begin();
    rc = kl_blob_move_file(b, c->path, c->file, &c->run->ctx.until, err);
    kl_pool_wait_end();
    return rc;
}

/* Opens the storage and writes the file while holding the exclusive right to write its path. Returns KL_E_CONFLICT if
 * another statement holds that right. */
static enum kl_rc copy_claimed(struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_err *err) {
    struct kl_engine *e = c->run->engine;
    const char *storage = c->to->storage.ptr;
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(e, storage, &o, err));
    enum kl_rc rc = kl__data_path(e, storage, c->to->path, c->path, err);
    if (rc == KL_OK && !kl__archive_claim(e, storage, c->path, false)) {
        rc = kl_fail(err, KL_E_CONFLICT, "another statement is writing \"%.200s\" in storage \"%s\"", c->path, storage);
    } else if (rc == KL_OK) {
        rc = copy_rows(c, q, w, kl__archive_blob(o), err);
        kl__archive_release(e, storage, c->path);
    }
    kl__data_files_close(c->files);
    kl__archive_close(e, o);
    return rc;
}

enum kl_rc kl__copy_to(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err) {
    struct copy c = {.run = r, .to = b->plan->file};
    struct kl_bound q;
    KL_TRY(kl_sql_query_values(b, b->plan->query, r->request->arena, &q, err));
    enum kl_rc rc = copy_claimed(&c, &q, w, err);
    kl_buf_deinit(&c.select);
    if (rc == KL_OK) {
        kl__run_message(r, c.rows, "Copied %llu row(s)", (unsigned long long)c.rows);
    }
    return rc;
}
