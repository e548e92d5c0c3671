/* Reads and writes Parquet files with DuckDB, whose library is loaded on first use. DuckDB can access only the
 * directory that contains the file. Values are passed on as strings, which the types of their columns parse, so the
 * string depends on both types. */
#include "base/json.h"
#include "cli/copy/internal.h"
#include "duckdb/api.h"
#include "types/array.h"
#include "types/pg_type.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>

#define MEMORY_BYTES ((size_t)1 << 30)
#define US_PER_SECOND 1000000
#define UUID_BYTES 16

/* ---- one DuckDB instance per file ---- */

struct file {
    char *path, *dir;      /* absolute paths of the file and its directory */
    char target[PATH_MAX]; /* the file to which a link leads, and then that file's directory */
    const char *dirs[2];
    struct kl_duckdb *duck;
    int fd; /* the file, if it is read; otherwise -1 */
};

static void file_close(struct file *f) {
    kl_duckdb_free(f->duck);
    free(f->path);
    free(f->dir);
    if (f->fd >= 0) {
        close(f->fd);
    }
}

/* Creates a DuckDB instance that is restricted to the file's directory. The directory must exist, but the file need
 * not. The caller must call file_close, even after a failure. */
static enum kl_rc file_open(const char *path, bool copies, struct file *ret, struct kl_err *err) {
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    char *dir = slash == NULL ? kl_xstrdup(".") : kl_xprintf("%.*s", (int)(slash - path) + 1, path);
    *ret = (struct file){.dir = realpath(dir, NULL), .fd = -1};
    free(dir);
    if (ret->dir == NULL) {
        return kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno));
    }
    ret->path = kl_xprintf("%s/%s", strcmp(ret->dir, "/") == 0 ? "" : ret->dir, name);
    ret->dirs[0] = ret->dir;

    /* DuckDB follows links before it checks a path. That of an unlinked temporary file leads to its former name. */
    if (realpath(path, ret->target) == NULL) {
        ssize_t len = readlink(path, ret->target, PATH_MAX - 1);
        ret->target[KL_MAX(len, 0)] = '\0';
    }
    ret->dirs[1] = ret->target[0] == '/' ? dirname(ret->target) : ret->dir;
    struct kl_duckdb_options options = {.memory_bytes = MEMORY_BYTES,
        .directories = ret->dirs,
        .n_directories = strcmp(ret->dirs[0], ret->dirs[1]) == 0 ? 1 : 2,
        .copy_only = copies};
    return kl_duckdb_new(&options, &ret->duck, err);
}

/* ---- reading ---- */

struct reading {
    struct kl_sink base;
    struct kl_copy_parquet *described; /* receives the columns, or NULL */
    const struct kl_copy_parquet *source;
    enum kl_rc (*row)(void *ctx, const struct kl_copy_row *row, struct kl_err *err);
    void *ctx;
    enum kl_rc row_rc; /* the last result of `row` */
    struct kl_buf text, raw;
    uint64_t n_rows;
};

static enum kl_rc ignore_begin(struct kl_sink *base, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc ignore_row(struct kl_sink *base, const struct kl_val *vals, struct kl_err *err) { return KL_OK; }

static void end(struct kl_sink *base, uint64_t n_rows) {}

static void message(struct kl_sink *base, uint64_t n_rows, struct kl_slice text) {}

/* Runs a query whose table function, at the end of `select`, receives the file's path. */
static enum kl_rc query(
    const struct file *f, const char *select, const char *rest, struct reading *r, struct kl_err *err) {
    kl_autofree char *sql = kl_xprintf("%s('%s')%s", select, f->path, rest);
    /* with a nonzero plan_id, DuckDB streams the rows instead of materializing them */
    const struct kl_duckdb_query q = {.plan_id = r->row != NULL, .sql = kl_slice_str(sql)};
    return kl_duckdb_run(f->duck, &q, &r->base, err);
}

/* Opens DuckDB for reading. DuckDB treats a path as a pattern, and directories such as owner=ann as columns, so it
 * receives the path of the descriptor. */
static enum kl_rc open_descriptor(const struct kl_copy_parquet *p, struct file *ret, struct kl_err *err) {
    int fd = p->spool_fd >= 0 ? fcntl(p->spool_fd, F_DUPFD_CLOEXEC, 0) : open(p->name, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        *ret = (struct file){.fd = -1};
        return kl_fail(err, KL_E_IO, "%s: %s", p->name, strerror(errno));
    }
    kl_autofree char *path = kl_xprintf("/proc/self/fd/%d", fd);
    enum kl_rc rc = file_open(path, false, ret, err);
    ret->fd = fd;
    return rc;
}

static enum kl_rc add_columns(struct kl_sink *base, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_copy_parquet *p = ((struct reading *)base)->described;
    p->fields = kl_xcalloc(n + 1, sizeof(*p->fields));
    for (size_t i = 0; i < n; i++) {
        kl_copy_add_column(&p->columns, cols[i].name, cols[i].type, false);
    }
    return KL_OK;
}

static enum kl_rc apply_schema(struct kl_sink *base, const struct kl_val *vals, struct kl_err *err) {
    struct kl_copy_parquet *p = ((struct reading *)base)->described;
    kl_auto_buf schema = {0};
    if (!vals[0].null && kl_base64_decode(&schema, kl_val_slice(&vals[0]), false)) {
        kl_copy__arrow_schema(kl_buf_view(&schema), p->fields, p->columns.n);
    }
    for (size_t i = 0; i < p->columns.n; i++) {
        struct kl_type *type = &p->columns.all[i].type;
        if (p->fields[i].units_per_second > 0 && type->id == KL_T_BIGINT) {
            *type = KL_TYPE(INTERVAL);
        }
    }
    return KL_OK;
}

/* Reads the metadata of pandas, which stores an index of evenly spaced integers only there. */
static enum kl_rc find_index(struct kl_sink *base, const struct kl_val *vals, struct kl_err *err) {
    struct kl_copy_parquet *p = ((struct reading *)base)->described;
    struct kl_arena arena;
    kl_arena_init(&arena, MEMORY_BYTES);
    const struct kl_slice all = kl_json_member(vals[0].null ? KL_S("") : kl_val_slice(&vals[0]), KL_S("index_columns"));
    const struct kl_slice name = kl_json_text(kl_json_element(all, 0), "name", &arena);
    if (name.len > 0 && kl_copy_find_column(&p->columns, name, 0) == SIZE_MAX) {
        p->index_name = kl_xprintf("%.*s", KL_FMT(kl_utf8_cut(name, 100)));
    }
    kl_arena_deinit(&arena);
    return KL_OK;
}

enum kl_rc kl_copy__parquet_open(struct kl_copy_parquet *p, struct kl_err *err) {
    struct file f;
    struct reading columns = {.base = {add_columns, ignore_row, end, message}, .described = p};
    struct reading schema = {.base = {ignore_begin, apply_schema, end, message}, .described = p};
    struct reading index = {.base = {ignore_begin, find_index, end, message}, .described = p};
    enum kl_rc rc = open_descriptor(p, &f, err);
    if (rc == KL_OK) {
        kl_autofree char *literal = kl_xprintf("'%s'", f.path);
        rc = kl_duckdb_check_decimals(f.duck, kl_slice_str(literal), NULL, err);
    }
    if (rc == KL_OK) {
        rc = query(&f, "SELECT * FROM read_parquet", " LIMIT 0", &columns, err);
    }
    if (rc == KL_OK) {
        rc = query(&f, "SELECT value FROM parquet_kv_metadata", " WHERE key = 'ARROW:schema' LIMIT 1", &schema, err);
    }
    if (rc == KL_OK) {
        rc = query(&f, "SELECT value FROM parquet_kv_metadata", " WHERE key = 'pandas' LIMIT 1", &index, err);
    }
    if (rc != KL_OK && f.fd >= 0) { /* DuckDB knows only the descriptor */
        kl_err_prefix(err, "%s", p->name);
    }
    file_close(&f);
    return rc;
}

void kl_copy__parquet_close(struct kl_copy_parquet *p) {
    kl_copy_columns_free(&p->columns);
    free(p->fields);
    free(p->index_name);
    if (p->spool_fd >= 0) {
        close(p->spool_fd);
    }
}

enum kl_rc kl_copy__parquet_assign(
    struct kl_copy_parquet *p, size_t i, const struct kl_copy_column *column, struct kl_err *err) {
    const struct kl_copy_column *from = &p->columns.all[i];
    const struct kl_slice name = kl_utf8_cut(kl_slice_str(from->name), 100);
    p->fields[i].target = column->type.id;
    if (p->fields[i].unsupported != NULL) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s: column \"%.*s\" has %s, which are not supported", p->name, KL_FMT(name),
            p->fields[i].unsupported);
        kl_err_hint(err, "Write the column as text, or omit it with --skip-column.");
        return KL_E_UNSUPPORTED;
    }

    bool has_lists = kl_pg_is_array(from->type) && column->type.id == KL_T_ARRAY;
    const uint8_t source = has_lists ? kl_pg_element_of(from->type).id : from->type.id;
    const uint8_t target = has_lists ? kl_array_element(column->type).id : column->type.id;

    /* These types would parse a number as seconds, or as the digits of hours, minutes and seconds. */
    if (kl_type_is_number(source) && (target == KL_T_INTERVAL || target == KL_T_TIME)) {
        kl_fail(err, KL_E_INVALID_INPUT,
            "%s: column \"%.*s\" has numbers without a unit, but its target has the type %s", p->name, KL_FMT(name),
            target == KL_T_TIME ? "TIME" : "INTERVAL");
    } else if (has_lists && source == KL_T_BYTES && target != KL_T_BYTES) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s: column \"%.*s\" has lists of bytes, but its target is not BYTEA[]",
            p->name, KL_FMT(name));
    } else if (has_lists && source == KL_T_UUID && target == KL_T_BYTES) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s: column \"%.*s\" has lists of UUIDs, but its target is BYTEA[]", p->name,
            KL_FMT(name));
    } else {
        return KL_OK;
    }
    kl_err_hint(err, "Import the values into a column of their own type, and convert them in SQL.");
    return KL_E_INVALID_INPUT;
}

/* Appends a value as the text that the type of its target reads with the same meaning. Returns false if there is
 * none. */
static bool put_value(const struct kl_copy_parquet_field *field, struct kl_val v, struct kl_buf *out) {
    if (v.type == KL_T_BIGINT && field->units_per_second > 0 && !kl_type_is_number(field->target)) {
        int64_t us = v.i / 1000;
        if (field->units_per_second <= US_PER_SECOND &&
            __builtin_mul_overflow(v.i, US_PER_SECOND / field->units_per_second, &us)) {
            return field->target == KL_T_NULL;
        }
        v = (struct kl_val){.type = KL_T_INTERVAL, .iv = {.us = us}};
    } else if (v.type == KL_T_BYTES && field->target == KL_T_UUID && kl_val_slice(&v).len == UUID_BYTES) {
        v = kl_val_str(KL_T_UUID, kl_val_slice(&v));
    } else if (v.type == KL_T_UUID && field->target == KL_T_BYTES) {
        v = kl_val_str(KL_T_BYTES, kl_val_slice(&v));
    } else if (v.type == KL_T_BYTES && field->target != KL_T_BYTES && field->target != KL_T_NULL) {
        /* Older programs store text without the annotation STRING. */
        bool is_text = kl_utf8_valid(kl_val_slice(&v));
        v = is_text ? kl_val_text(kl_val_slice(&v)) : v;
        kl_val_to_text(&v, out);
        return is_text;
    }
    kl_val_to_text(&v, out);
    return true;
}

/* Converts a row to a line of CSV, and passes it to the callback. */
static enum kl_rc on_row(struct kl_sink *base, const struct kl_val *vals, struct kl_err *err) {
    struct reading *r = (struct reading *)base;
    struct kl_copy_row row = {.line = ++r->n_rows};
    kl_autofree char *fault = NULL;
    kl_buf_clear(&r->raw);
    for (size_t i = 0; i < r->source->columns.n; i++) {
        kl_buf_puts(&r->raw, i > 0 ? "," : "");
        if (vals[i].null) {
            continue;
        }
        kl_buf_clear(&r->text);
        if (!put_value(&r->source->fields[i], vals[i], &r->text) && fault == NULL) {
            row.fault = fault = kl_xprintf("%s: %s", r->source->columns.all[i].name,
                vals[i].type == KL_T_BYTES ? "the bytes are not valid UTF-8" : "interval out of range");
        }
        kl_cli__csv_field(&r->raw, kl_buf_view(&r->text));
        row.fault = r->text.failed || r->raw.failed ? "row is longer than 64 MiB" : row.fault;
    }
    row.raw = kl_buf_view(&r->raw);
    r->row_rc = r->row(r->ctx, &row, err);
    return r->row_rc;
}

static enum kl_rc check_width(struct kl_sink *base, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    const struct kl_copy_parquet *p = ((struct reading *)base)->source;
    return n == p->columns.n ? KL_OK : kl_fail(err, KL_E_IO, "the file has changed during the import");
}

enum kl_rc kl_copy__parquet_read(const struct kl_copy_parquet *p,
    enum kl_rc (*row)(void *ctx, const struct kl_copy_row *row, struct kl_err *err), void *ctx, struct kl_err *err) {
    struct file f;
    struct reading r = {.base = {check_width, on_row, end, message}, .source = p, .row = row, .ctx = ctx};
    enum kl_rc rc = open_descriptor(p, &f, err);
    if (rc == KL_OK) {
        rc = query(&f, "SELECT * FROM read_parquet", "", &r, err);
    }
    kl_buf_deinit(&r.text);
    kl_buf_deinit(&r.raw);
    if (rc != KL_OK && f.fd >= 0 && r.row_rc == KL_OK) {
        kl_err_prefix(err, "%s", p->name);
    }
    file_close(&f);
    return rc;
}

/* ---- writing ---- */

static enum kl_rc open_rows(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    *ret = ctx;
    return KL_OK;
}

enum kl_rc kl_copy__parquet_write(
    const char *path, const struct kl_sink_col *cols, size_t n, struct kl_source *rows, struct kl_err *err) {
    struct file f;
    struct kl_buf sql = {0};
    struct kl_sink ignore = {ignore_begin, ignore_row, end, message};
    enum kl_rc rc = file_open(path, true, &f, err);
    if (rc == KL_OK) {
        kl_buf_puts(&sql, "COPY (");
        kl_duckdb_copy_select(cols, n, true, &sql);
        kl_buf_puts(&sql, ") TO ");
        kl_text_to_sql(kl_slice_str(f.path), &sql);
        /* DuckDB buffers a row group, so each input chunk is one. A chunk is limited in rows and in bytes. */
        kl_buf_puts(&sql, " (FORMAT parquet, COMPRESSION zstd, ROW_GROUP_SIZE 1)");
        struct kl_duckdb_query q = {.sql = kl_buf_view(&sql),
            .scans = &(struct kl_duckdb_scan){cols, n},
            .n_scans = 1,
            .open = open_rows,
            .ctx = rows};
        rc = kl_duckdb_run(f.duck, &q, &ignore, err);
    }
    kl_buf_deinit(&sql);
    file_close(&f);
    return rc;
}
