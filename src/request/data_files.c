/* The data files of a request, and the DuckDB instance that reads and writes them.
 *
 * The instance can access one temporary directory, which holds links to, or copies of, the files that the current
 * statement names. Because the instance is private, a file that makes it fail does not affect other statements.
 *
 * Each call of read_parquet, read_csv or read_json is a transient table, whose columns data_columns.c chooses. An
 * accelerated query reads the files directly. For the native executor, DuckDB first copies them to a spool. */
#include "request/data_columns.h"
#include "request/data_files.h"
#include "request/read_parquet.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/pool.h"

#include <stdlib.h>

#define COLUMNS_BYTES ((size_t)1 << 20)

/* The files of one call. */
struct file_table {
    struct kl_plan_file file;
    struct kl_table *table; /* its columns are named c0, c1 and so on, because a file may use any names */
    struct kl_sink_col *cols;
    size_t n_cols;
    const char *sql; /* subquery that returns the table's columns, _seq and _deleted; NULL if the files are closed */
};

struct kl__data_files {
    struct kl__run *run;
    struct kl_arena arena;
    struct file_table *tables; /* indexed by table ID minus KL_FILE_TABLE_BASE */
    size_t n_tables, cap;
    uint64_t last_plan_id;     /* number of plan IDs assigned so far */
    uint64_t spool_free_bytes; /* the part of execution.temp_rows_bytes that no spool uses */
    /* The remaining fields are zero while the files are closed. */
    char *dir;
    struct kl__data_list list;
    struct kl_duckdb *duck;
    size_t n_open;
    bool has_output; /* the statement writes a file after its query has ended */
};

/* ---- errors ---- */

/* Appends `msg` to `out` with local file names replaced by storage paths, so that '/data/tmp/files-1f/0.csv' becomes
 * '2026/may.csv', for example. */
static void put_with_storage_paths(const struct kl__data_files *f, const char *msg, struct kl_buf *out) {
    size_t len = strlen(f->dir);
    for (const char *at; (at = strstr(msg, f->dir)) != NULL;) {
        char *number = (char *)at + len + (at[len] == '/'), *end = number;
        kl_buf_append(out, msg, (size_t)(at - msg));
        size_t i = strtoul(number, &end, 10);
        if (i >= f->list.n || end == number) {
            kl_buf_puts(out, "the file");
            msg = at + len + strcspn(at + len, "\"' \n");
            continue;
        }
        kl_buf_puts(out, f->list.all[i].path);
        msg = end + KL_MIN(strlen(end), strlen(f->list.all[i].extension) + strlen(f->list.all[i].compression_suffix));
    }
    kl_buf_puts(out, msg);
}

/* Attributes an error of DuckDB to the files, and replaces local file names in its message. Returns the new code. */
static enum kl_rc translate_error(const struct kl__data_files *f, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_OK || rc == KL_E_END || err == NULL) {
        return rc;
    }
    if (rc == KL_E_INTERNAL && f->list.n > 0) {
        return kl_fail(err, KL_E_EXEC, "a file that the statement reads is corrupt");
    }
    rc = rc == KL_E_IO && f->list.n > 0 ? KL_E_EXEC : rc;
    if (strstr(err->msg, f->dir) != NULL) {
        struct kl_buf message = {0};
        put_with_storage_paths(f, err->msg, &message);
        kl_fail_state(err, rc, err->state, "%.*s", KL_FMT(kl_buf_view(&message)));
        kl_buf_deinit(&message);
    }
    return err->rc = rc;
}

static enum kl_rc fail_memory(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "query exceeds its memory limit");
}

/* ---- the instance ---- */

/* Creates r->files with its directory and DuckDB instance, unless they exist. */
static enum kl_rc open_instance(struct kl__run *r, struct kl_err *err) {
    const struct kl_engine *e = r->engine;
    if (r->files == NULL) {
        r->files = kl_xcalloc(1, sizeof(*r->files));
        r->files->run = r;
        r->files->spool_free_bytes = e->options.temp_rows_bytes;
        kl_arena_init(&r->files->arena, 0);
    }
    struct kl__data_files *f = r->files;
    if (f->duck != NULL) {
        return KL_OK;
    }

    kl__data_files_close(r);
    f->dir = kl_xprintf("%s/files-%016llx", e->options.temp_dir, (unsigned long long)kl_random_u64());
    KL_TRY(kl_dir_create(f->dir, 0700, err));
    const struct kl_duckdb_options options = {.memory_bytes = e->options.query_memory_bytes,
        .temp_dir = kl__duckdb_spill_dir(e),
        .directories = (const char *const *)&f->dir,
        .n_directories = 1,
        .groups_by_bytes = true};
    return kl_duckdb_new(&options, &f->duck, err);
}

static void release_inputs(struct kl__data_files *f) {
    kl__data_list_deinit(&f->list);
    for (size_t i = 0; i < f->n_tables; i++) {
        f->tables[i].sql = NULL;
    }
}

void kl__data_files_close(struct kl__run *r) {
    struct kl__data_files *f = r->files;
    if (f == NULL || f->dir == NULL) {
        return;
    }
    kl_duckdb_free(f->duck);
    release_inputs(f);
    kl_dir_remove(f->dir);
    free(f->dir);
    memset(&f->dir, 0, sizeof(*f) - offsetof(struct kl__data_files, dir));
}

void kl__data_files_end_read(struct kl__run *r) {
    if (r->files != NULL && r->files->has_output) {
        release_inputs(r->files);
    } else {
        kl__data_files_close(r);
    }
}

void kl__data_files_free(struct kl__run *r) {
    struct kl__data_files *f = r->files;
    if (f == NULL) {
        return;
    }
    kl__data_files_close(r);
    for (size_t i = 0; i < f->n_tables; i++) {
        kl_table_unref(f->tables[i].table);
    }
    kl_arena_deinit(&f->arena);
    free(f->tables);
    free(f);
    r->files = NULL;
}

enum kl_rc kl__data_files_spool(
    struct kl__run *r, const struct kl_sink_col *cols, size_t n, struct kl__spool **ret, struct kl_err *err) {
    KL_TRY(open_instance(r, err));
    const struct kl__spool_options options = {.dir = r->files->dir,
        .encrypts = r->engine->options.user_keys != NULL,
        .charge = r->ctx.charge,
        .free_bytes = &r->files->spool_free_bytes};
    return kl__spool_new(&options, cols, n, ret, err);
}

enum kl_rc kl__data_files_begin_output(struct kl__run *r, const char **ret, struct kl_err *err) {
    KL_TRY(open_instance(r, err));
    r->files->has_output = true;
    *ret = r->files->dir;
    return KL_OK;
}

enum kl_rc kl__data_files_run(struct kl__run *r, struct kl_duckdb_query q, struct kl_sink *sink, struct kl_err *err) {
    KL_TRY(open_instance(r, err));
    q.plan_id = ++r->files->last_plan_id;
    q.until = r->ctx.until;
    q.charge = r->ctx.charge;
    return translate_error(r->files, kl_duckdb_run(r->files->duck, &q, sink, err), err);
}

/* ---- subqueries that read the files ---- */

static void put_files(const struct kl__data_files *f, size_t from, struct kl_buf *out) {
    kl_buf_putc(out, '[');
    for (size_t i = from; i < f->list.n; i++) {
        kl_buf_puts(out, i > from ? ", " : "");
        kl_text_to_sql(kl_slice_str(f->list.all[i].name), out);
    }
    kl_buf_putc(out, ']');
}

/* Writes the subquery for one read_parquet, read_csv or read_json call, whose files are those of the statement's file
 * list from position `from` on. */
static enum kl_rc describe_files(
    struct kl__data_files *f, const struct kl_plan_file *file, size_t from, struct kl_buf *out, struct kl_err *err) {
    struct kl_buf files = {0};
    put_files(f, from, &files);
    kl_autofree char *temp_path = kl_xprintf("%s/all-%zu", f->dir, from);
    const struct kl__data_reader reader = {.duck = f->duck,
        .file = file,
        .files = kl_buf_view(&files),
        .has_several = f->list.n - from > 1,
        .temp_path = temp_path,
        .plan_id = ++f->last_plan_id,
        .until = f->run->ctx.until};
    enum kl_rc rc = KL_OK;
    if (file->format == KL_DATA_PARQUET) {
        rc = kl_duckdb_check_decimals(f->duck, reader.files, &reader.until, err);
    }
    if (rc == KL_OK) {
        rc = kl__data_relation(&reader, out, err);
    }
    kl_buf_deinit(&files);
    return translate_error(f, rc, err);
}

struct column_sink {
    struct kl_sink sink;
    struct kl_arena *arena;
    struct file_table *to;
};

/* Copies the columns of a result, and returns KL_E_END to stop the query. */
static enum kl_rc keep_columns(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    const struct column_sink *s = KL_CONTAINER_OF(sink, struct column_sink, sink);
    s->to->cols = kl_sink_cols_dup(s->arena, cols, n);
    s->to->n_cols = n;
    return s->to->cols != NULL ? KL_E_END : fail_memory(err);
}

/* Sets the columns and the SQL of t from the subquery that reads its files. */
static enum kl_rc find_columns(
    struct kl__data_files *f, struct kl_slice query, struct file_table *t, struct kl_err *err) {
    struct column_sink columns = {{.begin = keep_columns}, &f->arena, t};
    kl_autofree char *empty = kl_xprintf("SELECT * FROM %.*s LIMIT 0", KL_FMT(query));
    enum kl_rc rc =
        kl__data_files_run(f->run, (struct kl_duckdb_query){.sql = kl_slice_str(empty)}, &columns.sink, err);
    KL_TRY(rc == KL_E_END ? KL_OK : rc);

    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "(SELECT ");
    for (size_t i = 0; i < t->n_cols; i++) {
        t->cols[i].type.pg = 0;
        kl_buf_printf(&sql, "CAST(#%zu AS ", i + 1);
        kl_duckdb_type_name(t->cols[i].type, &sql);
        kl_buf_puts(&sql, "), ");
    }
    kl_buf_printf(&sql, "CAST(0 AS BIGINT), false FROM %.*s)", KL_FMT(query));
    t->sql = sql.failed ? NULL : kl_arena_dup(&f->arena, kl_buf_view(&sql)).ptr;
    kl_buf_deinit(&sql);
    return t->sql != NULL ? KL_OK : fail_memory(err);
}

/* Fetches the files that t->file names, and sets the columns and the SQL of t. */
static enum kl_rc open_files(struct kl__data_files *f, struct file_table *t, struct kl_err *err) {
    size_t from = f->list.n;
    if (++f->n_open > KL_PLAN_FILES_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "a statement can read files at most %d times", KL_PLAN_FILES_MAX);
    }
    KL_TRY(kl__data_add(f->run, &t->file, t->file.path, f->dir, &f->list, err));

    kl_auto_buf query = {0};
    kl_buf_init(&query, COLUMNS_BYTES);
    KL_TRY(describe_files(f, &t->file, from, &query, err));
    return find_columns(f, kl_buf_view(&query), t, err);
}

/* ---- tables ---- */

static bool is_same_call(const struct kl_plan_file *a, const struct kl_plan_file *b) {
    return a->format == b->format && kl_slice_eq(a->storage, b->storage) && kl_slice_eq(a->path, b->path) &&
           a->header == b->header && a->delimiter == b->delimiter && a->all_text == b->all_text &&
           kl_slice_eq(a->json_columns, b->json_columns);
}

/* Opens the files of a call, and appends their table to f->tables. */
static enum kl_rc add_table(struct kl__data_files *f, const struct kl_plan_file *file, struct kl_err *err) {
    struct file_table t = {.file = *file};
    t.file.storage = kl_arena_dup(&f->arena, file->storage);
    t.file.path = kl_arena_dup(&f->arena, file->path);
    t.file.json_columns = kl_arena_dup(&f->arena, file->json_columns);
    if (t.file.json_columns.ptr == NULL || t.file.storage.ptr == NULL || t.file.path.ptr == NULL) {
        return fail_memory(err);
    }
    KL_TRY(open_files(f, &t, err));

    kl_autofree struct kl_sink_col *numbered = kl_xcalloc(t.n_cols, sizeof(*numbered));
    for (size_t i = 0; i < t.n_cols; i++) {
        const char *name = kl_arena_printf(&f->arena, "c%zu", i);
        if (name == NULL) {
            return fail_memory(err);
        }
        numbered[i] = (struct kl_sink_col){.name = kl_slice_str(name), .type = t.cols[i].type};
    }
    KL_TRY(
        kl_table_of_rows(KL_FILE_TABLE_BASE + (uint32_t)f->n_tables, KL_S("files"), numbered, t.n_cols, &t.table, err));
    KL_GROW(f->tables, f->cap, f->n_tables + 1);
    f->tables[f->n_tables++] = t;
    return KL_OK;
}

enum kl_rc kl__data_files_describe(struct kl_file_describer *d, const struct kl_plan_file *file, struct kl_table **ret,
    const struct kl_sink_col **ret_cols, struct kl_err *err) {
    const struct kl__file_describer *own = KL_CONTAINER_OF(d, struct kl__file_describer, base);
    struct kl_plan_file call = *file;
    if (kl_pool_thread_state() == NULL) {
        return KL_E_NEEDS_POOL;
    }
    if (file->path_value > 0) {
        const struct kl_val *v =
            file->path_value <= own->part->n_params ? &own->part->params[file->path_value - 1] : NULL;
        if (v == NULL || v->null || !kl_type_is_text(v->type)) {
            return kl_fail(err, KL_E_INVALID_PARAMETER, "file path must be a string");
        }
        call.path = kl_val_slice(v);
    }

    KL_TRY(open_instance(own->run, err));
    struct kl__data_files *f = own->run->files;
    size_t i = 0;
    while (i < f->n_tables && (f->tables[i].sql == NULL || !is_same_call(&f->tables[i].file, &call))) {
        i++;
    }
    if (i == f->n_tables) {
        KL_TRY(add_table(f, &call, err));
    }
    *ret = f->tables[i].table;
    *ret_cols = f->tables[i].cols;
    return KL_OK;
}

/* Returns the subquery for a table, and opens its files again if they were closed after binding. */
static enum kl_rc table_sql(struct kl__run *r, const struct kl_table *table, struct kl_slice *ret, struct kl_err *err) {
    KL_TRY(kl_auth_may(r->ctx.session->role, KL_MAY_STORAGE_FILES, err)); /* the binder has checked this too */
    KL_TRY(open_instance(r, err));
    KL_ASSERT(table->id - KL_FILE_TABLE_BASE < r->files->n_tables);
    struct file_table *t = &r->files->tables[table->id - KL_FILE_TABLE_BASE], now = *t;
    if (t->sql == NULL) {
        KL_TRY(open_files(r->files, &now, err));
    }
    bool is_same = now.n_cols == t->n_cols;
    for (size_t i = 0; is_same && i < t->n_cols; i++) {
        is_same = kl_slice_eq(now.cols[i].name, t->cols[i].name) && kl_type_same(now.cols[i].type, t->cols[i].type);
    }
    if (!is_same) {
        return kl_fail(err, KL_E_STALE_PLAN, "the columns of \"%.*s\" have changed", KL_FMT(t->file.path));
    }
    t->sql = now.sql;
    *ret = kl_slice_str(t->sql);
    return KL_OK;
}

enum kl_rc kl__data_files_scan(struct kl__run *r, const struct kl_table *t, const struct kl_scan *scan,
    struct kl_source **ret, struct kl_err *err) {
    kl_autofree struct kl_sink_col *cols = kl_xcalloc(scan->n_slots + 1, sizeof(*cols));
    struct kl__spool *spool;
    struct kl_slice from;
    KL_TRY(table_sql(r, t, &from, err));
    for (size_t i = 0; i < scan->n_slots; i++) {
        cols[i].type = scan->slots[i] >= 0 ? t->cols[scan->slots[i]].type : KL_TYPE(BIGINT);
    }
    KL_TRY(kl__data_files_spool(r, cols, scan->n_slots, &spool, err));

    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT ");
    for (size_t i = 0; i < scan->n_slots; i++) {
        kl_buf_printf(&sql, "#%d, ", (scan->slots[i] >= 0 ? scan->slots[i] : (int)t->n_cols) + 1);
    }
    kl_buf_printf(&sql, "true FROM %.*s", KL_FMT(from));
    enum kl_rc rc = sql.failed
                        ? fail_memory(err)
                        : kl__data_files_run(r, (struct kl_duckdb_query){.sql = kl_buf_view(&sql)}, &spool->sink, err);
    kl_buf_deinit(&sql);
    if (rc != KL_OK) {
        spool->source.close(&spool->source);
        return rc;
    }
    *ret = &spool->source;
    return KL_OK;
}

enum kl_rc kl__data_files_rewrite_sql(struct kl__run *r, const struct kl_plan_duck *plan, struct kl_arena *arena,
    struct kl_slice *sql, struct kl_err *err) {
    struct kl_slice relations[KL_DUCKDB_MAX_SCANS] = {0};
    struct kl_buf text = {0};
    for (size_t i = 0; i < plan->n_scans; i++) {
        if (plan->scans[i].table->id >= KL_FILE_TABLE_BASE) {
            KL_TRY(table_sql(r, plan->scans[i].table, &relations[i], err));
        }
    }
    kl__replace_names(*sql, "kl_scan_", relations, plan->n_scans, &text);
    *sql = text.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&text));
    kl_buf_deinit(&text);
    return sql->ptr != NULL ? KL_OK : fail_memory(err);
}
