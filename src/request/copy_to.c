/* COPY .. TO STORAGE, which writes the rows of a query to a file in a storage.
 *
 * The query writes its rows to a spool, which DuckDB converts to a file in the temporary directory. The complete
 * file is then moved into place if the storage is a directory on the same disk, and copied otherwise. If several
 * statements write the same path, the first one to claim it wins. */
#include "request/data_files.h"
#include "sql/exec/exec.h"
#include "sql/func/func.h"
#include "sql/expr/node.h"
#include "storage/scan/storages.h"
#include "storage/writer/pool.h"
#include "types/array.h"

#include <stdio.h>

struct copy {
    struct kl_sink sink;
    struct kl__run *run;
    const struct kl_plan_file *to;
    const struct kl_select *select;
    struct kl_sink_col *cols; /* the columns of the spool */
    struct kl_val *row;
    struct kl__spool *spool; /* NULL once DuckDB owns it */
    struct kl_arena arena;   /* holds the values of one row */
    struct kl_buf json;
    struct digits {
        int whole, scale;
    } * digits; /* for each NUMERIC column, the most digits before and after the point */
    uint64_t rows;
    bool has_json_null; /* a JSON file has received the JSON value null, which it cannot distinguish from NULL */
    char path[KL__DATA_PATH_BYTES], file[KL__SEGMENT_PATH_BYTES];
};

static void no_end(struct kl_sink *s, uint64_t n) {}

/* ---- choosing the columns ---- */

#define GROUP_BYTES ((size_t)64 << 20) /* maximum size of a Parquet row group, which is built in memory */

/* Returns a type for column i that other programs can read. Bytes become hex strings such as \x1f in text formats. */
static struct kl_type exported_type(const struct copy *c, size_t i) {
    struct kl_type t = c->select->cols[i].type;
    if (t.id == KL_T_RECORD && c->to->format == KL_DATA_JSON) {
        return KL_TYPE(JSON);
    }
    if (t.id == KL_T_ARRAY) {
        /* A JSON array has the same representation for a JSON null and an SQL NULL. */
        uint8_t element = kl_array_element(t).id;
        return c->to->format != KL_DATA_JSON || element == KL_T_JSON ? KL_TYPE(TEXT) : KL_TYPE(JSON);
    }
    if (kl_type_has_any_scale(t)) {
        return c->to->format == KL_DATA_JSON ? KL_TYPE(JSON) : KL_TYPE_NUMERIC;
    }
    if (kl_duckdb_lacks_type(t.id) || t.id == KL_T_INTERVAL ||
        (t.id == KL_T_BYTES && c->to->format != KL_DATA_PARQUET) ||
        kl_table_fit_type(&t, true, KL_S(""), NULL) != KL_OK) {
        return KL_TYPE(TEXT);
    }
    enum kl_expr_kind kind = c->select->output[i]->kind;
    t.precision = t.id == KL_T_DECIMAL && kind != KL_EXPR_KIND_SLOT && kind != KL_EXPR_KIND_CAST ? 38 : t.precision;
    return t;
}

static void count_digits(struct digits *most, const struct kl_val *v) {
    int whole = -v->scale;
    for (__int128 rest = kl_val_dec(v); rest != 0; rest /= 10) {
        whole++;
    }
    *most = (struct digits){KL_MAX(most->whole, whole), KL_MAX(most->scale, (int)v->scale)};
}

/* Gives each NUMERIC column of a Parquet file a decimal type that holds all spooled values. A scale of 10 is preferred,
 * so that most files have the same schema. If there is no such type, the column is written as text. */
static void choose_scales(struct copy *c) {
    for (size_t i = 0; c->to->format == KL_DATA_PARQUET && i < c->select->n_output; i++) {
        struct kl_type *t = &c->cols[i].type;
        int scale = KL_MAX(c->digits[i].scale, (int)t->scale), available = 38 - c->digits[i].whole;
        if (kl_type_has_any_scale(*t) && c->digits[i].scale <= available) {
            t->precision = 38;
            t->scale = (uint8_t)KL_MIN(scale, available);
        }
    }
}

/* Converts a row of the query to the exported types, and appends it to the spool. */
static enum kl_rc spool_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct copy *c = KL_CONTAINER_OF(s, struct copy, sink);
    kl_arena_reset(&c->arena);
    for (size_t i = 0; i < c->select->n_output; i++) {
        struct kl_type t = c->cols[i].type;
        c->row[i] = vals[i];
        c->has_json_null |= c->to->format == KL_DATA_JSON && vals[i].type == KL_T_JSON && !vals[i].null &&
                            kl_slice_eq_str(kl_slice_trim(kl_val_slice(&vals[i])), "null");
        if (!vals[i].null && (vals[i].type == KL_T_ARRAY || vals[i].type == KL_T_DECIMAL) && t.id == KL_T_JSON) {
            kl_buf_clear(&c->json);
            kl_val_put_json(KL_TIME_DEFAULTS, &vals[i], &c->json);
            c->row[i] = kl_val_str(KL_T_JSON, kl_arena_dup(&c->arena, kl_buf_view(&c->json)));
            if (c->json.failed || c->row[i].s == NULL) {
                return kl_fail(err, KL_E_TOO_LARGE, "a row of the query is too large");
            }
        } else if (vals[i].type != t.id || t.id == KL_T_DECIMAL) {
            KL_TRY(kl_val_cast(&vals[i], t, KL_CAST_EXPLICIT, &c->arena, &c->row[i], err));
        }
        if (kl_type_has_any_scale(t) && !c->row[i].null) {
            count_digits(&c->digits[i], &c->row[i]);
        }
    }
    return c->spool->sink.row(&c->spool->sink, c->row, err);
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
        /* Each row is one JSON text, which the CSV writer copies unchanged. */
        kl_buf_printf(out, "FORMAT csv, HEADER false, QUOTE '', ESCAPE '', DELIMITER '\n', COMPRESSION %s%s",
            compression, f->lines ? "" : ", PREFIX '[\n\t', NEW_LINE ',\n\t', SUFFIX '\n]\n'");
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

/* Runs the query into a new spool. */
static enum kl_rc spool_rows(struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_err *err) {
    struct kl_arena *arena = c->run->request->arena;
    size_t n = c->select->n_output;
    if (n == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "COPY .. TO STORAGE needs a query with at least one column");
    }
    c->cols = KL_ARENA_ARRAY(arena, struct kl_sink_col, n);
    c->row = KL_ARENA_ARRAY(arena, struct kl_val, n);
    c->digits = KL_ARENA_ARRAY(arena, struct digits, n);
    for (size_t i = 0; i < n; i++) {
        const char *name = kl_arena_printf(arena, "c%zu", i);
        if (c->cols == NULL || c->row == NULL || c->digits == NULL || name == NULL) {
            return kl_fail_memory_limit(err);
        }
        c->cols[i] = (struct kl_sink_col){.name = kl_slice_str(name), .type = exported_type(c, i)};
    }
    KL_TRY(kl__data_files_spool(c->run, c->cols, n, &c->spool, err));
    c->sink = (struct kl_sink){no_begin, spool_row, no_end, NULL};
    KL_TRY(kl__read(c->run, q, &c->sink, w, err));
    choose_scales(c);
    return KL_OK;
}

static enum kl_rc open_spool(
    void *ctx, size_t scan, const unsigned *needed, size_t n_needed, struct kl_source **ret, struct kl_err *err) {
    struct copy *c = ctx;
    KL_ASSERT(c->spool != NULL && n_needed == c->select->n_output);
    *ret = &c->spool->source;
    c->spool = NULL;
    return KL_OK;
}

/* Appends an expression that formats a row as a JSON object on one line. DuckDB's own JSON writer would round the
 * numbers in JSON values. */
static void put_json_object(const struct copy *c, struct kl_buf *out) {
    kl_buf_puts(out, "concat(");
    for (size_t i = 1; i <= c->select->n_output; i++) {
        kl_buf_printf(out, "'%c', to_json(alias(#%zu)), ':', coalesce(", i > 1 ? ',' : '{', i);
        if (c->cols[i - 1].type.id == KL_T_JSON) {
            kl_buf_printf(out, "replace(replace(#%zu, chr(10), ''), chr(13), ''), 'null'), ", i);
        } else {
            kl_buf_printf(out, "to_json(#%zu), 'null'), ", i);
        }
    }
    kl_buf_puts(out, "'}')");
}

/* Converts the spool to the temporary file c->file, and stores the row count in c->rows. DuckDB makes duplicate column
 * names unique. */
static enum kl_rc write_rows(struct copy *c, struct kl_err *err) {
    const struct kl_duckdb_scan scan = {c->cols, c->select->n_output};
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "COPY (SELECT ");
    if (c->to->format == KL_DATA_JSON) {
        put_json_object(c, &sql);
    } else {
        kl_buf_putc(&sql, '*');
    }
    kl_buf_puts(&sql, " FROM (SELECT ");
    for (size_t i = 0; i < scan.n_cols; i++) {
        kl_buf_printf(&sql, "%s#%zu AS ", i > 0 ? ", " : "", i + 1);
        kl_name_to_sql(c->select->cols[i].name, &sql);
    }
    kl_buf_puts(&sql, " FROM (");
    kl_duckdb_copy_select(scan.cols, scan.n_cols, false, &sql);
    kl_buf_puts(&sql, "))) TO ");
    kl_text_to_sql(kl_slice_str(c->file), &sql);
    kl_buf_puts(&sql, " (");
    put_options(c->to, c->run->engine->options.query_memory_bytes, &sql);
    kl_buf_puts(&sql, ")");

    const struct kl_duckdb_query q = {
        .sql = kl_buf_view(&sql), .scans = &scan, .n_scans = 1, .open = open_spool, .ctx = c};
    c->sink.row = receive_count;
    enum kl_rc rc = sql.failed ? kl_fail(err, KL_E_TOO_LARGE, "the query has too many columns")
                               : kl__data_files_run(c->run, q, &c->sink, err);
    kl_buf_deinit(&sql);
    return rc;
}

/* ---- moving the file into the storage ---- */

static enum kl_rc check_free(struct copy *c, struct kl_object_store *b, struct kl_err *err) {
    uint64_t bytes;
    if (c->to->overwrite) {
        return KL_OK;
    }
    kl_pool_wait_begin();
    enum kl_rc rc = kl_object_store_size(b, c->path, &bytes, &c->run->ctx.until, err);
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
    struct copy *c, const struct kl_bound *q, struct kl__worker *w, struct kl_object_store *b, struct kl_err *err) {
    const char *dir;
    KL_TRY(check_free(c, b, err));
    KL_TRY(kl__data_files_begin_output(c->run, &dir, err));
    snprintf(c->file, sizeof(c->file), "%s/out%s%s", dir, c->to->extension, c->to->compression_suffix);
    KL_TRY(spool_rows(c, q, w, err));
    KL_TRY(write_rows(c, err));
    KL_TRY(check_free(c, b, err)); /* another client may have created the file in the meantime */
    kl_pool_wait_begin();
    enum kl_rc rc = kl_object_store_move_file(b, c->path, c->file, &c->run->ctx.until, err);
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
    kl__data_files_close(c->run);
    kl__archive_close(e, o);
    return rc;
}

enum kl_rc kl__copy_to(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err) {
    struct copy c = {.run = r, .to = b->plan->file, .select = b->plan->query->select};
    struct kl_bound q;
    KL_TRY(kl_sql_query_values(b, b->plan->query, r->request->arena, &q, err));
    kl_arena_init(&c.arena, 0);
    c.arena.charge = c.json.charge = r->ctx.charge;
    enum kl_rc rc = copy_claimed(&c, &q, w, err);
    if (c.spool != NULL) {
        c.spool->source.close(&c.spool->source);
    }
    kl_arena_deinit(&c.arena);
    kl_buf_deinit(&c.json);
    if (rc == KL_OK) {
        r->request->result.has_notice = c.has_json_null;
        kl__run_message(r, c.rows, "Copied %llu row(s)%s", (unsigned long long)c.rows,
            c.has_json_null ? ". Notice: the JSON value null will be loaded as NULL. CSV and Parquet preserve it" : "");
    }
    return rc;
}
