/* The DuckDB instance for a statement that reads or writes files in storages.
 *
 * The instance is created for the statement and can access one temporary directory, which holds links to, or copies of,
 * the files that the statement names. The query text contains kl_file_n() wherever files are read, which is replaced
 * with
 *
 *     (SELECT "a", CAST("b" AS JSON) AS "b" FROM read_parquet(['..', '..']))
 *
 * using the columns that data_columns.c chooses.
 *
 * Because the instance is private, a file that makes it fail does not affect other statements. */
#include "query/request/data_columns.h"
#include "query/request/data_files.h"
#include "query/request/read_parquet.h"
#include "storage/shard/duck_pool.h"

#include <stdio.h>
#include <stdlib.h>

#define COLUMNS_BYTES ((size_t)1 << 20)

struct kl__data_files {
    struct kl__run *run;
    char *dir;
    const char *allowed_dirs[4]; /* directories that the instance may access */
    struct kl__data_list list;
    struct kl_duck *duck;
    struct kl_buf relations[KL_PLAN_FILES_MAX];
    size_t n_relations;
    const char *before, *after;
    uint64_t last_plan_id; /* number of plan IDs assigned so far */
};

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
        rc = kl_duck_check_decimals(f->duck, reader.files, &reader.until, err);
    }
    if (rc == KL_OK) {
        rc = kl__data_relation(&reader, out, err);
    }
    kl_buf_deinit(&files);
    return kl__data_files_translate_error(f, rc, err);
}

/* ---- opening ---- */

static enum kl_rc path_of(
    const struct kl_plan_file *file, const struct kl_bound *b, struct kl_slice *ret, struct kl_err *err) {
    if (file->path_value == 0) {
        *ret = file->path;
        return KL_OK;
    }
    const struct kl_val *v = &b->vals[file->path_value - 1];
    if (v->null || !kl_type_is_text(v->type)) {
        return kl_fail(err, KL_E_INVALID_PARAMETER, "file path must be a string");
    }
    *ret = kl_val_slice(v);
    return KL_OK;
}

/* Creates the DuckDB instance. It may access the directories of archived rows only if the statement reads no data
 * files. */
static enum kl_rc open_instance(struct kl__data_files *f, bool reads, struct kl_err *err) {
    const struct kl_engine *e = f->run->engine;
    struct kl_duck_options o = {.memory_bytes = e->options.query_memory_bytes,
        .temp_dir = kl__duck_spill_dir(e),
        .directories = f->allowed_dirs,
        .n_directories = 1,
        .groups_by_bytes = true};
    size_t n = 0;
    const char *const *cold = kl__cold_dirs(e, &n);
    f->allowed_dirs[0] = f->dir;
    for (size_t i = 0; !reads && i < n && o.n_directories < KL_LEN(f->allowed_dirs); i++) {
        f->allowed_dirs[o.n_directories++] = cold[i];
    }
    kl_sql_duck_natives(&o.natives, &o.n_natives);
    return kl_duck_new(&o, &f->duck, err);
}

/* Creates the temporary directory, fetches the plan's files, creates the DuckDB instance, and builds the subquery for
 * each read_parquet, read_csv or read_json call. */
static enum kl_rc open_all(struct kl__data_files *f, const struct kl_bound *b, struct kl_err *err) {
    const struct kl_plan_duck *p = b->plan->duck;
    size_t from[KL_PLAN_FILES_MAX + 1] = {0};
    KL_TRY(kl_dir_create(f->dir, 0700, err));
    for (size_t i = 0; i < p->n_files; i++) {
        struct kl_slice path;
        KL_TRY(path_of(&p->files[i], b, &path, err));
        KL_TRY(kl__data_add(f->run, &p->files[i], path, f->dir, &f->list, err));
        from[i + 1] = f->list.n;
    }
    KL_TRY(open_instance(f, p->n_files > 0, err));
    size_t all = f->list.n;
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < p->n_files; i++) {
        kl_buf_init(&f->relations[f->n_relations++], COLUMNS_BYTES);
        f->list.n = from[i + 1];
        rc = describe_files(f, &p->files[i], from[i], &f->relations[i], err);
        f->list.n = all;
    }
    return rc;
}

enum kl_rc kl__data_files_open(
    struct kl__run *r, const struct kl_bound *b, struct kl__data_files **ret, struct kl_err *err) {
    /* Check the privilege again, although the binder has already required it. */
    KL_TRY(kl_auth_may(r->ctx.session->role, KL_MAY_STORAGE_FILES, err));
    struct kl__data_files *f = kl_xcalloc(1, sizeof(*f));
    f->run = r;
    f->before = f->after = "";
    f->dir = kl_xprintf("%s/files-%016llx", r->engine->options.temp_dir, (unsigned long long)kl_random_u64());
    enum kl_rc rc = open_all(f, b, err);
    if (rc != KL_OK) {
        kl__data_files_close(f);
        return rc;
    }
    *ret = f;
    return KL_OK;
}

void kl__data_files_close(struct kl__data_files *f) {
    if (f == NULL) {
        return;
    }
    kl_duck_free(f->duck);
    kl__data_list_deinit(&f->list);
    for (size_t i = 0; i < f->n_relations; i++) {
        kl_buf_deinit(&f->relations[i]);
    }
    kl_dir_remove(f->dir);
    free(f->dir);
    free(f);
}

const char *kl__data_files_dir(const struct kl__data_files *f) { return f->dir; }

/* ---- running a query over the files ---- */

void kl__data_files_wrap(struct kl__data_files *f, const char *before, const char *after) {
    f->before = before;
    f->after = after;
}

enum kl_rc kl__data_files_rewrite_sql(struct kl__data_files *f, struct kl_arena *arena, struct kl_slice *sql,
    struct kl_duck **ret, uint64_t *ret_id, struct kl_err *err) {
    struct kl_slice relations[KL_PLAN_FILES_MAX];
    struct kl_buf text = {0};
    for (size_t i = 0; i < f->n_relations; i++) {
        relations[i] = kl_buf_view(&f->relations[i]);
    }
    kl_buf_puts(&text, f->before);
    kl__replace_names(*sql, "kl_file_", relations, f->n_relations, &text);
    kl_buf_puts(&text, f->after);
    *sql = kl_arena_dup(arena, kl_buf_view(&text));
    bool ok = !text.failed && sql->ptr != NULL;
    kl_buf_deinit(&text);
    *ret = f->duck;
    *ret_id = ++f->last_plan_id;
    return ok ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "query exceeds its memory limit");
}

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

enum kl_rc kl__data_files_translate_error(const struct kl__data_files *f, enum kl_rc rc, struct kl_err *err) {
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
