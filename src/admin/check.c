/* Verifies the consistency of a data directory. No server may have the directory open, so the data does not change
 * during the check, and only kl_check_delete_orphans modifies anything. The check verifies that:
 *
 *   - the segments of a partition are in order, and their files exist and are intact
 *   - every live row has its primary key and index entries, and there are no other entries
 *   - the files of FILE columns exist and are intact
 *   - the records of each module pass its `check` callback
 *   - the next table id is not already in use
 *   - every file in the storage `local` is an upload or a segment, or is scheduled for deletion */
#include "admin/check_files.h"
#include "modules/users/erasure/erasure.h"
#include "storage/files/adopted_files.h"
#include "storage/files/garbage.h"
#include "storage/files/storages.h"
#include "storage/rpc/owner_key.h"
#include "storage/scan/tiers.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/dml.h"

#include <stdio.h>
#include <stdlib.h>
#include <xxhash.h>

#define PROBLEMS_MAX 100
#define CHUNK_BYTES ((uint64_t)1 << 20)
#define RECORD_BYTES ((size_t)64 << 20)

enum mode { CHECK_ALL, FIND_MISSING, DELETE_ORPHANS };

struct check {
    struct kl_engine engine; /* partially initialized, with only the parts that reads need */
    struct kl_check_report *report;
    bool only_existence;           /* checks only that the referenced files exist */
    struct kl_map files;           /* paths in the storage `local` that a record in the store references */
    struct kl_map others;          /* referenced paths in the other storages */
    struct kl_object_store *local; /* set while the storage `local` is listed */
    struct kl_map erased;          /* users whose erasure is in progress */
    struct kl_table *table;
    const struct kl_scope *scope;
    /* true if the partition's owner is being erased, so any of its rows, keys and files may be missing */
    bool is_being_erased;
    uint64_t rows; /* number of live rows found in the current partition */
    struct kl_val *vals;
    struct kl_arena arena;
    uint64_t omitted[KL_INDEXES_MAX]; /* for each partial index, the rows of the partition that it does not cover */
    struct kl_buf tmp;
};

static void report_problem(struct check *c, const char *fmt, ...) KL_PRINTF(2, 3);
/* Counts a problem, and passes the first PROBLEMS_MAX to the report's callback, prefixed with the current table and
 * user. */
static void report_problem(struct check *c, const char *fmt, ...) {
    char text[700];
    va_list ap;
    int n = 0;
    if (++c->report->problems > PROBLEMS_MAX) {
        return;
    }
    if (c->table != NULL) {
        bool user = c->scope != NULL && c->scope->user.len > 0;
        n = snprintf(text, sizeof(text), "table %s%s%.*s: ", c->table->qualified.ptr, user ? ", user " : "",
            user ? (int)c->scope->user.len : 0, user ? c->scope->user.ptr : "");
    }
    va_start(ap, fmt);
    vsnprintf(text + n, sizeof(text) - (size_t)n, fmt, ap);
    va_end(ap);
    c->report->on_problem(c->report->ctx, text);
}

/* ---- rows, primary keys and indexes ---- */

/* Verifies that the primary key entry of the row in c->vals exists and points to that row. */
static void check_key(struct check *c, int64_t seq, struct kl_err *err) {
    struct kl_val key[KL_PK_COLS_MAX];
    struct kl_key k;
    struct kl_pinned partition;
    for (size_t i = 0; i < c->table->n_pk; i++) {
        key[i] = c->vals[c->table->pk[i]];
    }
    kl_buf_clear(&c->tmp);
    if (kl_table_encode_pk(c->table, key, &c->tmp, err) != KL_OK) {
        report_problem(c, "row %lld has no valid primary key: %s", (long long)seq, err->msg);
        return;
    }
    kl_key_pk(&k, c->scope, c->table->id, kl_buf_view(&c->tmp));
    if (kl_kv_get(c->engine.options.store, NULL, KL_CF_PK, kl_key_view(&k), &partition, err) != KL_OK) {
        report_problem(c, "row %lld has no primary key entry", (long long)seq);
        return;
    }
    int64_t at = 0;
    if (!kl__pk_entry_decode(partition.value, &at) || at != seq) {
        report_problem(c, "the primary key entry of row %lld points to row %lld", (long long)seq, (long long)at);
    }
    kl_pinned_release(&partition);
}

/* Verifies a row's entry in one index, or counts the row as omitted if a partial index does not cover it. */
static void check_entry(struct check *c, const struct kl_index *ix, const struct kl_row_view *row, struct kl_err *err) {
    const struct kl__indexer in = {.table = c->table, .scope = c->scope, .arena = &c->arena, .tmp = &c->tmp};
    struct kl__index_entry expected;
    struct kl_pinned entry;
    int64_t seq = row->head.seq;
    enum kl_rc rc = kl__index_entry_of(&in, ix, row, &expected, err);
    if (rc == KL_OK && !expected.exists) {
        c->omitted[ix - c->table->indexes]++;
        return;
    }
    if (rc != KL_OK ||
        kl_kv_get(c->engine.options.store, NULL, KL_CF_IDX, kl_key_view(&expected.key), &entry, err) != KL_OK) {
        report_problem(c, "row %lld is not in index %s", (long long)seq, ix->name);
        return;
    }
    if (expected.sole && (entry.value.len != 8 || kl_key_row_seq(entry.value) != seq)) {
        report_problem(
            c, "the entry of row %lld in unique index %s points to a different row", (long long)seq, ix->name);
    }
    kl_pinned_release(&entry);
}

/* Decodes a live row, and verifies its entries in the primary key and in all ready B-tree indexes. */
static enum kl_rc check_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct check *c = ctx;
    struct kl_row_view view;
    struct kl_arena_mark mark = kl_arena_mark(&c->arena);
    enum kl_rc rc = kl_table_open_row(c->table, bytes, seq, &view);
    for (size_t i = 0; rc == KL_OK && i < c->table->n_cols; i++) {
        rc = kl_table_get(c->table, &view, (unsigned)i, &c->arena, &c->vals[i]);
    }
    c->rows++;
    c->report->rows++;
    if (rc != KL_OK) {
        report_problem(c, "row %lld cannot be read", (long long)seq);
    } else if (c->table->n_pk > 0) {
        check_key(c, seq, err);
    }
    for (size_t i = 0; rc == KL_OK && i < c->table->n_indexes; i++) {
        if (c->table->indexes[i].state == KL_INDEX_READY && c->table->indexes[i].method == KL_INDEX_BTREE) {
            check_entry(c, &c->table->indexes[i], &view, err);
        }
    }
    kl_arena_rewind(&c->arena, mark);
    kl_err_clear(err);
    return KL_OK;
}

static uint64_t count_entries(struct check *c, enum kl_cf cf, uint32_t id) {
    struct kl_key prefix;
    uint64_t n = 0;
    kl_key_partition(&prefix, c->scope, id);
    struct kl_iter_options o = {.cf = cf, .prefix = kl_key_view(&prefix)};
    struct kl_iter *it = kl_iter_new(c->engine.options.store, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n;
}

/* Compares the numbers of primary key and index entries with the number of rows. Each row has exactly one entry, so any
 * additional entries are dangling. */
static void check_counts(struct check *c) {
    uint64_t keys = c->table->n_pk > 0 ? count_entries(c, KL_CF_PK, c->table->id) : c->rows;
    if (keys != c->rows) {
        report_problem(c, "%llu primary keys for %llu rows", (unsigned long long)keys, (unsigned long long)c->rows);
    }
    for (size_t i = 0; i < c->table->n_indexes; i++) {
        const struct kl_index *ix = &c->table->indexes[i];
        bool is_checked = ix->state == KL_INDEX_READY && ix->method == KL_INDEX_BTREE;
        uint64_t n = is_checked ? count_entries(c, KL_CF_IDX, ix->id) : c->rows;
        if (n != c->rows - c->omitted[i]) {
            report_problem(c, "%llu entries in index %s for %llu rows", (unsigned long long)n, ix->name,
                (unsigned long long)(c->rows - c->omitted[i]));
        }
    }
}

/* ---- segments ---- */

static void mark_referenced(struct check *c, const char *storage_id, const char *path) {
    kl_map_put(strcmp(storage_id, "local") == 0 ? &c->files : &c->others, kl_slice_str(path), c);
}

/* Reports a missing file. Returns any other error, so that an unavailable storage causes only one timeout. */
static enum kl_rc check_exists(struct check *c, const char *storage_id, const char *path, struct kl_err *err) {
    struct kl__open_storage *o;
    uint64_t size;
    KL_TRY(kl__archive_open(&c->engine, storage_id, &o, err));
    enum kl_rc rc = kl_object_store_size(kl__archive_blob(o), path, &size, NULL, err);
    kl__archive_close(&c->engine, o);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    report_problem(c, "file %s in storage \"%s\" is missing", path, storage_id);
    kl_err_clear(err);
    return KL_OK;
}

/* Verifies that a segment starts after `before`, the last _seq of the previous segment, and that its file is intact. */
static void check_segment(struct check *c, const struct kl_segment *s, int64_t before, struct kl_err *err) {
    char path[KL__SEGMENT_PATH_BYTES];
    if (s->first_seq <= before) {
        report_problem(c, "segment %s overlaps the previous segment", s->path);
    }
    if (s->rows == 0) {
        return;
    }
    c->report->files++;
    mark_referenced(c, s->storage_id, s->path);
    if (c->is_being_erased) {
        return;
    }
    if (kl__segment_file_verified(&c->engine, s, NULL, path, err) != KL_OK) {
        report_problem(c, "segment %s in storage \"%s\": %s", s->path, s->storage_id, err->msg);
    } else {
        kl__segment_file_done(&c->engine, path);
    }
    kl_err_clear(err);
}

/* Verifies the segments of the current partition. */
static enum kl_rc check_segments(struct check *c, struct kl_err *err) {
    struct kl__partition p = {.engine = &c->engine, .table = c->table, .scope = *c->scope};
    struct kl_arena arena;
    struct kl_segment *list;
    int64_t before = 0;
    size_t n;
    kl_arena_init(&arena, RECORD_BYTES);
    enum kl_rc rc = kl__segments(&p, &arena, &list, &n, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        if (!c->only_existence) {
            check_segment(c, &list[i], before, err);
        } else if (list[i].rows > 0) {
            mark_referenced(c, list[i].storage_id, list[i].path);
            rc = c->is_being_erased ? KL_OK : check_exists(c, list[i].storage_id, list[i].path, err);
        }
        before = list[i].last_seq;
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Verifies a partition's segments, rows and entry counts. The rows of a user who is being erased are skipped. */
static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct check *c = ctx;
    const struct kl__partition_at at = {.table = c->table, .scope = scope};
    c->scope = scope;
    c->is_being_erased = kl_map_get(&c->erased, scope->user) != NULL;
    c->rows = 0;
    memset(c->omitted, 0, sizeof(c->omitted));
    c->report->partitions++;
    enum kl_rc rc = check_segments(c, err);
    if (c->only_existence) {
        c->scope = NULL;
        return rc;
    }
    if (rc == KL_OK && !c->is_being_erased) {
        rc = kl__each_row(&c->engine, &at, check_row, c, err);
    }
    if (rc != KL_OK) {
        report_problem(c, "%s", err->msg);
        kl_err_clear(err);
    } else if (!c->is_being_erased) {
        check_counts(c);
    }
    c->scope = NULL;
    return KL_OK;
}

/* ---- files of FILE columns ---- */

/* Computes the XXH3 checksum of a stored file, reading it in chunks. */
static enum kl_rc compute_checksum(
    struct kl_object_store *b, const char *path, uint64_t size, uint64_t *ret, struct kl_err *err) {
    XXH3_state_t *state = XXH3_createState();
    struct kl_buf chunk = {0};
    enum kl_rc rc = state != NULL && XXH3_64bits_reset(state) == XXH_OK ? KL_OK : KL_E_NOMEM;
    for (uint64_t at = 0; rc == KL_OK && at < size; at += chunk.len) {
        const struct kl_object_store_range range = {at, CHUNK_BYTES};
        kl_buf_clear(&chunk);
        rc = kl_object_store_get(b, path, &range, &chunk, NULL, err);
        if (rc == KL_OK) {
            XXH3_64bits_update(state, chunk.data, chunk.len);
        }
    }
    *ret = rc == KL_OK ? XXH3_64bits_digest(state) : 0;
    XXH3_freeState(state);
    kl_buf_deinit(&chunk);
    return rc;
}

/* Verifies that an uploaded file has the size and checksum in its record. */
static void check_upload(struct check *c, const struct kl_file_column_record *f, const char *storage_id,
    const char *path, struct kl_err *err) {
    struct kl__open_storage *o;
    uint64_t size = 0, checksum = 0;
    enum kl_rc rc = kl__archive_open(&c->engine, storage_id, &o, err);
    if (rc == KL_OK) {
        rc = kl_object_store_size(kl__archive_blob(o), path, &size, NULL, err);
        if (rc == KL_OK) {
            rc = compute_checksum(kl__archive_blob(o), path, size, &checksum, err);
        }
        kl__archive_close(&c->engine, o);
    }
    if (rc == KL_OK && f->header.len > 0) {
        rc = kl__header_key(&c->engine, f->header, &(struct kl_crypto_key){0}, err);
    }
    if (rc != KL_OK) {
        report_problem(c, "file %s in storage \"%s\": %s", path, storage_id, err->msg);
    } else if (size != kl_file_column_stored_size(f) || checksum != f->checksum) {
        report_problem(c, "file %s in storage \"%s\" does not match its recorded size or checksum", path, storage_id);
    }
    kl_err_clear(err);
}

/* Compares the total size of a partition's uploaded files with the recorded total, if there is one. */
static enum kl_rc check_total_size(struct check *c, const struct kl_scope *scope, uint64_t bytes, struct kl_err *err) {
    struct kl_key k;
    struct kl_pinned value;
    struct kl_reader r;
    kl_file_column_key_bytes(&k, scope, c->table->id);
    enum kl_rc rc = kl_kv_get(c->engine.options.store, NULL, KL_CF_IDX, kl_key_view(&k), &value, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, value.value);
    uint64_t known = kl_read_le64(&r);
    kl_pinned_release(&value);
    if (known != bytes) {
        report_problem(c, "uploaded files total %llu bytes, but the recorded total is %llu", (unsigned long long)bytes,
            (unsigned long long)known);
    }
    return KL_OK;
}

/* Verifies all uploaded files of a partition and their recorded total size. */
static enum kl_rc check_uploads(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct check *c = ctx;
    struct kl_key files;
    uint64_t bytes = 0;
    enum kl_rc rc = KL_OK;
    kl_file_column_key(&files, scope, c->table->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files)};
    struct kl_iter *it = kl_iter_new(c->engine.options.store, &o);
    c->scope = scope;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_arena_mark mark = kl_arena_mark(&c->arena);
        struct kl_file_column_record f;
        rc = kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &f, err);
        if (rc == KL_OK) {
            const char *storage_id = kl_arena_printf(&c->arena, "%.*s", KL_FMT(f.storage_id));
            const char *path = kl_arena_printf(&c->arena, "%.*s", KL_FMT(f.path));
            /* true if an earlier upload record references the same file, because the content is identical */
            bool known = kl_map_get(&c->files, f.path) != NULL;
            c->report->files += !known;
            bytes += f.size;
            mark_referenced(c, storage_id, path);
            bool must_exist = !known && !f.is_new && kl_map_get(&c->erased, scope->user) == NULL;
            if (must_exist && c->only_existence) {
                rc = check_exists(c, storage_id, path, err);
            } else if (must_exist) {
                check_upload(c, &f, storage_id, path, err);
            }
        }
        kl_arena_rewind(&c->arena, mark);
    }
    rc = kl_iter_end(it, rc, err);
    if (rc == KL_OK && !c->only_existence) {
        rc = check_total_size(c, scope, bytes, err);
    }
    c->scope = NULL;
    return rc;
}

/* ---- unreferenced files ---- */

/* Reports a file in the storage `local` that nothing references, unless it is a manifest. */
static enum kl_rc check_file(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct check *c = ctx;
    const char *name = strrchr(item->path, '/');
    bool manifest = strcmp(name != NULL ? name + 1 : item->path, "manifest.json") == 0;
    (void)err;
    if (!manifest && kl_map_get(&c->files, kl_slice_str(item->path)) == NULL) {
        report_problem(c, "file %s in storage \"local\" is not referenced by anything", item->path);
    }
    return KL_OK;
}

/* Deletes a file in the storage `local` if it is an unreferenced segment or upload. No backup needs it, because a
 * backup has its own copies, outside the data directory. */
static enum kl_rc delete_orphan(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct check *c = ctx;
    bool is_needed = kl_map_get(&c->files, kl_slice_str(item->path)) != NULL, is_managed = false;

    /* Every suffix of the path is compared, because another storage's directory may be inside this one. */
    for (const char *rest = item->path; rest != NULL; rest = strchr(rest, '/')) {
        rest += *rest == '/';
        is_needed |= kl_map_get(&c->others, kl_slice_str(rest)) != NULL || strcmp(rest, KL__MANIFEST) == 0;
        is_managed |= kl__is_partition_file(rest);
    }
    return is_managed && !is_needed ? kl_object_store_delete(c->local, item->path, NULL, err) : KL_OK;
}

static void mark_pending_deletion(void *ctx, const char *storage_id, const char *path) {
    mark_referenced(ctx, storage_id, path);
}

/* Sets *ret to true if the directory belongs to one of several Raft groups. */
static enum kl_rc has_other_groups(struct check *c, bool *ret, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(c->engine.options.store, KL_META_GROUP, NULL);
    size_t n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    *ret = n > 1;
    return kl_iter_end(it, KL_OK, err);
}

/* Reports or deletes the unreferenced files, unless the storage may also hold the files of other groups, or backups. */
static enum kl_rc check_files(struct check *c, enum mode mode, struct kl_err *err) {
    const char *url = c->engine.options.sharding.local_url;
    bool is_shared;
    KL_TRY(has_other_groups(c, &is_shared, err));
    if (is_shared || (url != NULL && url[0] != '\0')) {
        return KL_OK;
    }

    const struct kl_object_store_visitor v = {mode == DELETE_ORPHANS ? delete_orphan : check_file, c};
    struct kl__open_storage *o;
    KL_TRY(kl__garbage_each(&c->engine, mark_pending_deletion, c, err));
    KL_TRY(kl__cleanup_each_file(&c->engine, mark_pending_deletion, c, err));
    KL_TRY(kl__archive_open(&c->engine, "local", &o, err));
    c->local = kl__archive_blob(o);
    enum kl_rc rc = kl_object_store_list(c->local, "", &v, NULL, err);
    kl__archive_close(&c->engine, o);
    return rc;
}

/* ---- the complete check ---- */

static enum kl_rc record_erasure(void *ctx, const struct kl__erasure *x) {
    struct check *c = ctx;
    if (x->state == KL__ERASURE_REQUESTED || x->state == KL__ERASURE_COUNTED) {
        kl_map_put(&c->erased, x->user, c);
    }
    return KL_OK;
}

/* Verifies the partitions and uploaded files of every USER and SHARED table. */
static enum kl_rc check_tables(struct check *c, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(c->engine.options.catalog);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if (!kl_table_is_stored(t)) {
            continue;
        }
        c->table = t;
        c->vals = kl_xcalloc(t->n_cols + 1, sizeof(*c->vals));
        c->report->tables++;
        rc = kl__each_partition(&c->engine, t->id, check_partition, c, err);
        if (rc == KL_OK) {
            rc = kl__each_partition_in(&c->engine, KL_CF_IDX, t->id, check_uploads, c, err);
        }
        free(c->vals);
    }
    c->table = NULL;
    kl_cat_release(cat);
    return rc;
}

static void report_text(void *ctx, const char *problem) { report_problem(ctx, "%s", problem); }

static enum kl_rc check_modules(struct check *c, struct kl_err *err) {
    KL__EACH_MODULE (m, &c->engine, check) {
        KL_TRY(m->check(&c->engine, report_text, c, err));
    }
    return KL_OK;
}

/* Verifies the table id counter, by testing whether it needs a correction, which is not committed. */
static enum kl_rc check_counter(struct check *c, struct kl_err *err) {
    struct kl_batch *batch = kl_batch_new(c->engine.options.store);
    enum kl_rc rc = kl_catalog_begin(c->engine.options.catalog, batch, err);
    if (rc == KL_OK) {
        rc = kl_cat_store_counter(c->engine.options.catalog, err);
        kl_catalog_abort(c->engine.options.catalog);
    }
    if (rc == KL_E_CORRUPT) {
        report_problem(c, "%s", err->msg);
        kl_err_clear(err);
        rc = KL_OK;
    } else if (kl_batch_count(batch) > 0) {
        report_problem(c, "the table id counter is lower than an id in use; the next CREATE TABLE corrects it");
    }
    kl_batch_free(batch);
    return rc;
}

/* Runs the checks of a mode. */
static enum kl_rc run_check(const struct kl_engine_options *o, const struct kl__engine_registry *registry,
    enum mode mode, struct kl_check_report *report, struct kl_err *err) {
    struct check c = {.engine = {.options = *o, .user_shards = kl_catalog_user_shards(o->catalog)}, .report = report};
    c.only_existence = mode != CHECK_ALL;
    c.engine.registry = *registry;
    c.engine.n_shards = KL_SHARD_USER0 + c.engine.user_shards;
    kl_map_init(&c.files);
    kl_map_init(&c.others);
    kl_map_init(&c.erased);
    kl_arena_init(&c.arena, RECORD_BYTES);
    c.engine.cache.partitions = kl__partition_cache_new(0);
    enum kl_rc rc = kl__cold_start(&c.engine, err);
    if (rc == KL_OK) {
        rc = kl__tag_map_load(&c.engine, err);
    }
    if (rc == KL_OK) {
        rc = kl__erasures_each(&c.engine, record_erasure, &c, err);
    }
    if (rc == KL_OK && !c.only_existence) {
        rc = check_counter(&c, err);
    }
    if (rc == KL_OK) {
        rc = check_tables(&c, err);
    }
    if (rc == KL_OK && !c.only_existence) {
        rc = check_modules(&c, err);
    }
    if (rc == KL_OK && (mode == CHECK_ALL || (mode == DELETE_ORPHANS && report->problems == 0))) {
        rc = check_files(&c, mode, err);
    }
    kl_tag_map_reset();
    kl__cold_free(&c.engine);
    kl__partition_cache_free(c.engine.cache.partitions);
    kl_buf_deinit(&c.tmp);
    kl_arena_deinit(&c.arena);
    kl_map_deinit(&c.files);
    kl_map_deinit(&c.others);
    kl_map_deinit(&c.erased);
    return rc;
}

enum kl_rc kl__check_directory(const struct kl_engine_options *o, const struct kl__engine_registry *registry,
    struct kl_check_report *report, struct kl_err *err) {
    return run_check(o, registry, CHECK_ALL, report, err);
}

enum kl_rc kl_check_files_exist(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err) {
    return run_check(o, &(struct kl__engine_registry){0}, FIND_MISSING, report, err);
}

enum kl_rc kl_check_delete_orphans(
    const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err) {
    return run_check(o, &(struct kl__engine_registry){0}, DELETE_ORPHANS, report, err);
}
