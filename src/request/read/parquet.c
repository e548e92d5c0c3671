/* Rewrites queries over many archived rows so that DuckDB reads the Parquet files directly.
 *
 * A DuckDB statement refers to its n-th table as kl_scan_n(). If the table's partition has many archived rows, that
 * call is replaced with
 *
 *     (SELECT .. FROM read_parquet([its segments]) ANTI JOIN kl_scan_m() USING (_seq)
 *      UNION ALL SELECT .. FROM kl_scan_n())
 *
 * where scan m returns the _seq values of the dead rows and scan n returns the hot rows, all from one snapshot. DuckDB
 * then reads only the columns and row groups that it needs. The SQL text depends on the segments, so the prepared
 * statement is cached under an ID that is derived from them.
 *
 * Encrypted files are decrypted into memory for the duration of the statement. If that fails, the scan is left
 * unchanged. It then reads one row group at a time, and repairs or reports a corrupt file. */
#include "request/read/parquet.h"

#include "crypto/object.h"
#include "sql/plan/plan.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/storages.h"
#include "storage/index/vector.h"
#include "storage/rpc/owner_key.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <xxhash.h>

/* ---- dead rows ---- */

struct dead_rows {
    struct kl_source source;
    struct kl_iter *it;
    int64_t watermark;
    bool started;
};

static enum kl_rc dead_rows_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct dead_rows *m = KL_CONTAINER_OF(source, struct dead_rows, source);
    if (m->started) {
        kl_iter_next(m->it);
    } else {
        kl_iter_seek_first(m->it);
    }
    m->started = true;
    if (!kl_iter_valid(m->it)) {
        KL_TRY(kl_iter_status(m->it, err));
        return KL_E_END;
    }
    row[0] = kl_val_i64(kl_key_row_seq(kl_iter_key(m->it)));
    return row[0].i <= m->watermark ? KL_OK : KL_E_END;
}

static void dead_rows_close(struct kl_source *source) {
    struct dead_rows *m = KL_CONTAINER_OF(source, struct dead_rows, source);
    kl_iter_free(m->it);
    free(m);
}

struct kl_source *kl__scan_dead_rows(const struct kl__partition *p, int64_t watermark) {
    struct dead_rows *m = kl_xcalloc(1, sizeof(*m));
    m->source = (struct kl_source){.next = dead_rows_next, .close = dead_rows_close};
    m->it = kl__partition_iter(p, KL_CF_DEAD);
    m->watermark = watermark;
    return &m->source;
}

static enum kl_rc has_dead_rows(const struct kl__partition *p, bool *ret, struct kl_err *err) {
    struct kl_key prefix;
    kl_key_partition(&prefix, &p->scope, p->table->id);
    struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix), .snap = p->snap};
    enum kl_rc rc = kl_kv_has(p->engine->options.store, &o, err);
    *ret = rc == KL_OK;
    return kl_ignore_missing(rc);
}

/* ---- the subquery that replaces a scan ---- */

struct rewrite {
    const struct kl__direct_input *in;
    struct kl__direct *direct;
    /* replacement text for each scan; if it is empty, kl_scan_n() is left unchanged */
    struct kl_slice relation[KL_DUCKDB_MAX_SCANS];
    XXH64_hash_t hash;
    bool any;
};

/* Returns true if the access path scans the whole partition instead of using a key or an index. */
static bool is_full_scan(const struct kl__partition *at, const struct kl_access_path *p) {
    bool nearest =
        p->nearest != NULL && kl__vector_has_graph(at->engine, at->table, p->nearest->index_id, at->scope.user);
    return p->pk == NULL && !kl_access_reads_entries(p) && p->search == NULL && !nearest;
}

static void put_hot(const struct kl_table *t, size_t n, struct kl_buf *out) {
    kl_buf_puts(out, " UNION ALL SELECT ");
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_printf(out, "\"%s\", ", t->cols[i].name);
    }
    kl_buf_printf(out, "_seq, _deleted FROM kl_scan_%zu())", n);
}

/* Decrypts a segment's file into `out`, which the caller closes even after an error. */
static enum kl_rc decrypt_file(
    const struct kl__partition *p, const struct kl_segment *s, struct kl_memory_file *out, struct kl_err *err) {
    char path[KL__SEGMENT_PATH_BYTES];
    struct kl_crypto_key key;
    struct kl_crypto_reader *reader;
    KL_TRY(kl_deadline_check(p->until, err));
    KL_TRY(kl__header_key(p->engine, s->header, &key, err));

    /* DuckDB caches plans and footers by path, so a path must always have the same contents. */
    XXH128_hash_t id = XXH3_128bits(s->header.ptr, s->header.len);
    snprintf(path, sizeof(path), "%s/decrypted-%016llx%016llx", p->engine->options.temp_dir,
        (unsigned long long)id.high64, (unsigned long long)id.low64);
    KL_TRY(kl_memory_file_init(out, path, err));
    if (kl_process_fd_is_reserved(out->fd)) {
        return kl_fail(err, KL_E_OVERLOADED, "too many files are open, try again");
    }

    KL_TRY(kl__segment_file(p->engine, s, p->until, path, err));
    enum kl_rc rc = kl_crypto_open_file(path, &key, s->header, &reader, err);
    if (rc == KL_OK) {
        rc = kl_crypto_decrypt_to(reader, out->fd, err);
        kl_crypto_reader_free(reader);
    }
    kl__segment_file_done(p->engine, path);
    futimens(out->fd, (struct timespec[2]){{0}}); /* DuckDB ignores the cached footer of a recently modified file */
    return rc;
}

/* Decrypts the encrypted segments, and sets their elements of `files`. Returns false if they do not fit into the
 * query's memory, or cannot be read. */
static bool decrypt_files(
    struct rewrite *w, const struct kl__partition *p, const struct kl_segment *list, size_t n, const char **files) {
    struct kl__direct *d = w->direct;
    struct kl_err ignored;
    size_t bytes = 0;
    for (size_t i = 0; i < n; i++) {
        bytes += list[i].header.len > 0 ? list[i].bytes : 0;
    }
    if (bytes == 0) {
        return true;
    }
    if (d->decrypted_bytes + bytes > p->engine->options.query_memory_bytes) {
        return false;
    }
    if (d->charge != NULL && !kl_charge_add(d->charge, bytes)) {
        d->charge->refused = 0; /* the statement continues without this memory */
        return false;
    }
    d->decrypted_bytes += bytes;

    for (size_t i = 0; i < n; i++) {
        struct kl_memory_file memory = {0};
        if (list[i].header.len == 0) {
            continue;
        }
        struct kl__direct_file *f = KL_ARENA_NEW(w->in->arena, struct kl__direct_file);
        if (f == NULL || decrypt_file(p, &list[i], &memory, &ignored) != KL_OK) {
            kl_memory_file_deinit(&memory);
            return false;
        }
        *f = (struct kl__direct_file){.next = d->files, .memory = memory};
        d->files = f;
        files[i] = memory.path;
    }
    return true;
}

/* Returns in *ret a local path at which the segment's file can be read until the statement ends. */
static enum kl_rc acquire_file(struct rewrite *w, const struct kl__partition *p, const struct kl_segment *s,
    const char **ret, struct kl_err *err) {
    struct kl__direct_file *f = KL_ARENA_NEW(w->in->arena, struct kl__direct_file);
    char path[KL__SEGMENT_PATH_BYTES];
    enum kl_rc rc = kl__segment_file_verified(p->engine, s, p->until, path, err);
    rc = rc == KL_E_NOT_FOUND ? kl__segment_missing(p->table, s, err) : rc;
    if (rc == KL_E_CORRUPT) {
        kl__note_corrupt_segment(p, s, err);
    }
    KL_TRY(rc);
    *ret = kl_arena_printf(w->in->arena, "%s", path);
    if (f == NULL || *ret == NULL) {
        kl__segment_file_done(p->engine, path);
        return kl_fail_memory(err);
    }
    *f = (struct kl__direct_file){.next = w->direct->files, .path = *ret};
    w->direct->files = f;
    return KL_OK;
}

void kl__direct_done(struct kl_engine *e, const struct kl__direct *d) {
    for (struct kl__direct_file *f = d->files; f != NULL; f = f->next) {
        if (f->path != NULL) {
            kl__segment_file_done(e, f->path);
        }
        kl_memory_file_deinit(&f->memory);
    }
    if (d->charge != NULL && d->decrypted_bytes > 0) {
        kl_charge_sub(d->charge, d->decrypted_bytes);
    }
}

/* Sets the elements of `files` for the plaintext segments, and adds all files to the hash. */
static enum kl_rc acquire_files(struct rewrite *w, const struct kl__partition *p, const struct kl_segment *list,
    size_t n, const char **files, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        if (p->scanned != NULL) {
            kl_map_put(&p->scanned->files, kl_slice_str(list[i].path), p->scanned);
        }
        if (list[i].header.len == 0) {
            KL_TRY(acquire_file(w, p, &list[i], &files[i], err));
        }
        w->hash = XXH3_64bits_withSeed(files[i], strlen(files[i]), w->hash ^ list[i].checksum);
    }
    return KL_OK;
}

/* Appends the SELECTs that read the segments' files, one for each run of consecutive segments with the same schema
 * version. */
static void put_files(const struct kl_table *t, const struct kl_segment *list, const char **files, size_t n,
    const char *dead, struct kl_buf *out) {
    for (size_t from = 0, to; from < n; from = to) {
        for (to = from + 1; to < n && list[to].schema_version == list[from].schema_version; to++) {
        }
        kl_buf_puts(out, from > 0 ? " UNION ALL " : "(");
        kl_parquet_select(t, list + from, files + from, to - from, dead, out);
    }
}

/* Lists the segments that may contain matching rows. Sets *ret to NULL if an ordinary scan should be used instead: if
 * they have few rows, if DuckDB cannot read them as the current schema, or if their local copies would not fit into the
 * cache. */
static enum kl_rc choose_segments(struct rewrite *w, const struct kl__partition *p, struct kl_segment **ret,
    size_t *ret_n, int64_t *ret_watermark, struct kl_err *err) {
    struct kl_segment *list;
    uint64_t rows = 0, copied = 0;
    size_t n, n_chosen = 0;
    *ret = NULL;
    KL_TRY(kl__segments(p, w->in->arena, &list, &n, err));
    *ret_watermark = n > 0 ? list[n - 1].last_seq : 0;
    for (size_t i = 0; i < n; i++) {
        if (list[i].rows == 0 || !kl__segment_may_match(p, &list[i])) {
            continue;
        }
        if (!kl_parquet_is_plain(p->table, &list[i])) {
            return KL_OK;
        }
        rows += list[i].rows;
        copied += kl__is_local_directory(p->engine, list[i].storage_id) ? 0 : list[i].bytes;
        list[n_chosen++] = list[i];
    }
    *ret = rows >= KL__DIRECT_ROWS && copied <= p->engine->options.cache_dir_bytes ? list : NULL;
    *ret_n = n_chosen;
    return KL_OK;
}

/* Builds the subquery that replaces scan n, if its partition has enough archived rows to be read directly. Adds a scan
 * that lists the deleted or replaced archived rows, if there are any. */
static enum kl_rc replace_scan(struct rewrite *w, size_t n, struct kl_err *err) {
    const struct kl_plan_scan *s = &w->in->plan->duck->scans[n];
    char name[24];
    struct kl_segment *list;
    struct kl_buf text = {0};
    size_t n_files;
    int64_t watermark;
    bool marked = false;
    if (!kl_table_is_stored(s->table)) {
        return KL_OK;
    }
    struct kl__partition p = w->in->partition(w->in->ctx, s);
    if (p.batch != NULL || !is_full_scan(&p, &s->access) || !kl__may_have_segments(p.engine, s->table->id)) {
        return KL_OK;
    }
    if (kl__cached_partition_size(p.engine->cache.partitions, s->table, p.scope.user) > 0) {
        return KL_OK;
    }
    KL_TRY(choose_segments(w, &p, &list, &n_files, &watermark, err));
    if (list != NULL) {
        KL_TRY(has_dead_rows(&p, &marked, err));
    }
    if (list == NULL || (marked && w->direct->n_scans == KL_DUCKDB_MAX_SCANS)) {
        return KL_OK;
    }
    const char **files = KL_ARENA_ARRAY(w->in->arena, const char *, n_files + 1);
    KL_TRY_ALLOC(files != NULL, err);
    if (!decrypt_files(w, &p, list, n_files, files)) {
        return KL_OK;
    }
    KL_TRY(acquire_files(w, &p, list, n_files, files, err));
    for (size_t i = 0; i < n_files; i++) {
        kl__rows_missed(&p, list[i].rows);
        w->direct->row_groups += list[i].rows / KL_PARQUET_GROUP_ROWS + 1;
    }
    w->direct->scans[n].watermark = watermark;
    if (marked) {
        snprintf(name, sizeof(name), "kl_scan_%zu()", w->direct->n_scans);
        w->direct->scans[w->direct->n_scans++] =
            (struct kl__direct_scan){.watermark = watermark, .dead_rows_of = (int64_t)n};
    }
    put_files(s->table, list, files, n_files, marked ? name : NULL, &text);
    put_hot(s->table, n, &text);
    w->relation[n] = kl_arena_dup(w->in->arena, kl_buf_view(&text));
    w->any = true;
    enum kl_rc rc = KL_OK;
    if (text.failed || w->relation[n].ptr == NULL) {
        rc = kl_fail_memory(err);
    }
    kl_buf_deinit(&text);
    return rc;
}

/* Returns n if the text at p is a call of the form <name>n(), and sets *ret_after to the end of the call. Returns -1
 * otherwise. */
static int number_at(const char *name, const char *p, const char *end, const char **ret_after) {
    size_t len = strlen(name), n = 0;
    const char *at = p + len;
    if ((size_t)(end - p) <= len || memcmp(p, name, len) != 0) {
        return -1;
    }
    for (; at < end && *at >= '0' && *at <= '9' && n < KL_DUCKDB_MAX_SCANS; at++) {
        n = n * 10 + (size_t)(*at - '0');
    }
    *ret_after = at + 2; /* skip the parentheses */
    return n < KL_DUCKDB_MAX_SCANS && end - at >= 2 && at[0] == '(' && at[1] == ')' ? (int)n : -1;
}

/* Appends `sql` to `out`, replacing the calls name0(), name1() and so on with the corresponding nonempty entries of
 * `relations`. Quoted text is user data and is left unchanged. */
static void replace_names(
    struct kl_slice sql, const char *name, const struct kl_slice *relations, size_t n, struct kl_buf *out) {
    const char *end = sql.ptr + sql.len, *after;
    char quote = 0;
    for (const char *p = sql.ptr; p < end; p++) {
        int i = quote == 0 ? number_at(name, p, end, &after) : -1;
        if (i >= 0 && (size_t)i < n && relations[i].len > 0) {
            kl_buf_slice(out, relations[i]);
            p = after - 1;
            continue;
        }
        if (quote == 0 && (*p == '\'' || *p == '"')) {
            quote = *p;
        } else if (*p == quote) {
            quote = 0;
        }
        kl_buf_putc(out, *p);
    }
}

enum kl_rc kl__direct(const struct kl__direct_input *in, struct kl__direct *ret, struct kl_err *err) {
    struct rewrite w = {.in = in, .direct = ret};
    struct kl_buf text = {0};
    *ret = (struct kl__direct){.n_scans = in->plan->duck->n_scans, .charge = in->charge};
    for (size_t i = 0; i < KL_DUCKDB_MAX_SCANS; i++) {
        ret->scans[i].dead_rows_of = -1;
    }
    for (size_t i = 0; i < in->plan->duck->n_scans; i++) {
        KL_TRY(replace_scan(&w, i, err));
    }
    if (!w.any) {
        return KL_OK;
    }
    replace_names(in->sql, "kl_scan_", w.relation, KL_LEN(w.relation), &text);
    ret->sql = kl_arena_dup(in->arena, kl_buf_view(&text));
    ret->files_hash = XXH3_64bits_withSeed(text.data, text.len, w.hash);
    bool ok = !text.failed && ret->sql.ptr != NULL;
    kl_buf_deinit(&text);
    return ok ? KL_OK : kl_fail_memory(err);
}
