/* The steps that erase a user. Every step is idempotent, so an erasure simply starts over after a crash. Steps 5 and 7
 * cost as much for one user as for many, so pass.c runs them once for all pending erasures.
 *
 *   1  stop writes   The user's writer thread rejects writes (dml.c), including those that began earlier and commit
 *                    later. Writes that it has already accepted are committed, and the user's requests and any running
 *                    export are ended.
 *   2  count         The numbers of row versions, files and bytes, and a digest of their list, go into the record.
 *   3  hot store     File names are added to the garbage list, and then the user's key range is deleted in every
 *                    column family, while no rows move between tiers.
 *   4  account       Exports are removed, as is the personal data in the user's record.
 *                    The user id stays reserved, so that it cannot be reused yet.
 *   5  scrub         The user is removed from SHARED tables (shared.h), topics, the due list and the audit log.
 *                    If a SHARED table fails, the other steps still run, and later runs of the job retry it.
 *                    The user's encryption keys are overwritten with zeros.
 *                    The store then rewrites its files that contained any of this data (kl_kv_scrub).
 *   6  files         The files of FILE columns and segments, their cached copies, and anything else in the user's
 *                    directories are removed. A failing storage does not block the others: the record names it, and
 *                    later runs repeat only this step. The store is then scrubbed again, to remove the file names.
 *                    A bucket's old versions are deleted too. If some may remain, the receipt names the storage.
 *   7  nodes         In a cluster, each node runs steps 4 to 6 on its own disk and compacts its log
 *                    (members.c).
 *   8  keyring       The pages that had the user's encryption keys are replaced in the keyring (keyring.h).
 *
 * With several Raft groups, the job runs in group 0. The owner of the user's shard performs steps 1 to 3 in a task, and
 * every group performs steps 5 to 7 on its own data (groups.c).
 *
 * The digest is the SHA-256 of one line per item, in key order:
 *
 *   row <table id> <_seq>
 *   file <storage> <path> <bytes> <XXH3>
 *   export <name> <bytes> */
#include "modules/users/erasure/job.h"
#include "modules/users/export/files.h"
#include "storage/files/adopted_files.h"
#include "storage/files/garbage.h"
#include "storage/files/segment_records.h"
#include "storage/files/storages.h"
#include "storage/jobs/running.h"
#include "storage/quota/file_records.h"
#include "storage/rpc/peer_requests.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "storage/writer/module.h"
#include "storage/writer/ranges.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/rows.h"
#include "txn/dml/dml.h"
#include "txn/open.h"

#include <inttypes.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <time.h>

#define SEGMENT_BYTES ((size_t)16 << 20) /* memory limit for decoding one segment record */
#define READERS_MS 60000                 /* how long to wait for readers of the files to finish */
#define POLL_MS 20

struct step {
    struct kl__awaited awaited;
    struct kl__erase *erase;
    const struct kl_segment *segment;
};

static enum kl_rc check_stop(const struct kl__erase *x, struct kl_err *err) {
    return *x->stop ? kl_fail(err, KL_E_CANCELLED, "the erasure was canceled") : KL_OK;
}

static enum kl_rc run_step(struct kl__erase *x, uint16_t shard,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), const struct kl_segment *segment,
    struct kl_err *err) {
    struct step st = {.erase = x, .segment = segment};
    KL_TRY(check_stop(x, err));
    kl__awaited_init(&st.awaited, x->engine, shard, apply);
    return kl__awaited_end(&st.awaited, kl__cmd_post(&st.awaited.cmd), err);
}

/* ---- step 1: stop writes ---- */

/* Drops the user's rows in the shard's STREAM tables. The command also acts as a barrier, because it runs after all
 * previously accepted commands. */
static enum kl_rc apply_barrier(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct step *st = KL_CONTAINER_OF(c, struct step, awaited.cmd);
    if (s->id == KL_SHARD_SHARED) {
        kl__streams_drop_author(s->streams, w, st->erase->scope.user);
    } else {
        kl__streams_drop_user(s->streams, st->erase->scope.user);
    }
    return KL_OK;
}

static enum kl_rc find_export(void *ctx, const struct kl__job_view *job) {
    const struct kl__erase *x = ctx;
    size_t prefix = strlen(KL__EXPORT_KEY);
    bool is_running = job->status == KL__JOB_RUNNING || (job->status == KL__JOB_CANCELLED && job->finished_us == 0);
    bool mine = strncmp(job->key, KL__EXPORT_KEY, prefix) == 0 && kl_slice_eq_str(x->scope.user, job->key + prefix);
    return is_running && mine ? KL_E_END : KL_OK;
}

/* ---- step 2: count ---- */

static void count_removed(struct kl__erase *x, uint64_t rows, uint64_t files, uint64_t bytes) {
    x->record.rows += rows;
    x->record.files += files;
    x->record.bytes += bytes;
}

static void KL_PRINTF(2, 3) digest_line(struct kl__erase *x, const char *fmt, ...) {
    char line[KL__SEGMENT_PATH_BYTES];
    va_list ap;
    va_start(ap, fmt);
    int n = vsnprintf(line, sizeof(line), fmt, ap);
    va_end(ap);
    EVP_DigestUpdate(x->digest, line, KL_MIN((size_t)n, sizeof(line) - 1));
}

typedef enum kl_rc visit_key(struct kl__erase *x, struct kl_slice key, struct kl_slice value, struct kl_err *err);

static enum kl_rc each_key(struct kl__erase *x, enum kl_cf cf, visit_key *visit, struct kl_err *err) {
    struct kl_key scope;
    kl_key_scope(&scope, &x->scope);
    struct kl_iter_options o = {.cf = cf, .prefix = kl_key_view(&scope)};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        KL_TRY(check_stop(x, err));
        KL_TRY(visit(x, kl_iter_key(it), kl_iter_value(it), err));
    }
    return kl_iter_status(it, err);
}

static enum kl_rc parse_key(struct kl_slice key, uint32_t *ret_table, struct kl_err *err) {
    struct kl_scope scope;
    struct kl_slice rest;
    enum kl_rc rc = kl_key_parse(key, &scope, ret_table, &rest);
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "a key in the store is corrupt");
}

static enum kl_rc count_row(struct kl__erase *x, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    uint32_t table;
    KL_TRY(parse_key(key, &table, err));
    count_removed(x, 1, 0, key.len + value.len);
    digest_line(x, "row %u %" PRId64 "\n", table, kl_key_row_seq(key));
    return KL_OK;
}

static bool list_has(struct kl_slice list, struct kl_slice id) {
    while (list.len > 0) {
        if (kl_slice_eq(kl__erasure_next_item(&list), id)) {
            return true;
        }
    }
    return false;
}

typedef enum kl_rc visit_segment(struct kl__erase *x, const struct kl_segment *s, struct kl_err *err);

static enum kl_rc with_segment(
    struct kl__erase *x, struct kl_slice key, struct kl_slice value, visit_segment *visit, struct kl_err *err) {
    struct kl_arena arena;
    struct kl_segment s;
    if (kl_slice_eq(value, KL__NO_SEGMENT)) {
        return KL_OK;
    }
    kl_arena_init(&arena, SEGMENT_BYTES);
    enum kl_rc rc = kl_segment_decode(value, kl_key_row_seq(key), &arena, &s);
    rc = rc == KL_OK ? visit(x, &s, err) : kl_fail(err, rc, "the record of a segment is corrupt");
    kl_arena_deinit(&arena);
    return rc;
}

/* Adds a storage to the record's outstanding list, where it stays until its files are removed. If the storage is
 * dropped before that, the receipt names it. */
static enum kl_rc add_outstanding_storage(struct kl__erase *x, const char *id, struct kl_err *err) {
    struct kl_slice known = x->record.outstanding;
    if (list_has(known, kl_slice_str(id))) {
        return KL_OK;
    }
    const char *list =
        kl_arena_printf(&x->arena, "%.*s%s%s", KL_FMT(known), known.len > 0 ? KL__ERASURE_SEPARATOR : "", id);
    x->record.outstanding = kl_slice_str(list != NULL ? list : "");
    return list != NULL ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc count_file(struct kl__erase *x, const struct kl_segment *s, struct kl_err *err) {
    KL_TRY(add_outstanding_storage(x, s->storage_id, err));
    count_removed(x, s->rows, 1, s->bytes);
    digest_line(x, "file %s %s %" PRIu64 " %016" PRIx64 "\n", s->storage_id, s->path, s->bytes, s->checksum);
    return KL_OK;
}

static enum kl_rc count_segment(struct kl__erase *x, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    return with_segment(x, key, value, count_file, err);
}

/* Calls `visit` for each table in which the user has index entries or file records. */
static enum kl_rc each_indexed_table(struct kl__erase *x,
    enum kl_rc (*visit)(struct kl__erase *x, uint32_t table, struct kl_err *err), struct kl_err *err) {
    struct kl_key scope, next;
    kl_key_scope(&scope, &x->scope);
    struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&scope)};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    kl_iter_seek_first(it);
    while (kl_iter_valid(it)) {
        uint32_t table = 0;
        KL_TRY(check_stop(x, err));
        KL_TRY(parse_key(kl_iter_key(it), &table, err));
        KL_TRY(visit(x, table, err));

        kl_key_partition(&next, &x->scope, table + 1);
        kl_iter_seek(it, kl_key_view(&next));
    }
    return kl_iter_status(it, err);
}

static enum kl_rc count_upload(struct kl__erase *x, const struct kl_file_column_record *f, struct kl_err *err) {
    const char *storage_id = kl_arena_dup(&x->arena, f->storage_id).ptr;
    KL_TRY_ALLOC(storage_id != NULL, err);
    KL_TRY(add_outstanding_storage(x, storage_id, err));
    count_removed(x, 0, 1, f->size);
    digest_line(
        x, "file %.*s %.*s %" PRIu64 " %016" PRIx64 "\n", KL_FMT(f->storage_id), KL_FMT(f->path), f->size, f->checksum);
    return KL_OK;
}

static enum kl_rc count_uploads(struct kl__erase *x, uint32_t table, struct kl_err *err) {
    struct kl_key files;
    kl_file_column_key(&files, &x->scope, table, -1);
    struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files)};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_file_column_record f;
        KL_TRY(kl_file_column_decode(kl_iter_value(it), kl_file_column_key_last(kl_iter_key(it)), &f, err));
        KL_TRY(count_upload(x, &f, err));
    }
    return kl_iter_status(it, err);
}

static enum kl_rc count_export(void *ctx, const struct kl__export_file *f) {
    struct kl__erase *x = ctx;
    count_removed(x, 0, 1, f->bytes);
    digest_line(x, "export %s %" PRIu64 "\n", f->stamp, f->bytes);
    return KL_OK;
}

static enum kl_rc apply_record(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)w;
    kl__erasure_put(s->batch, &KL_CONTAINER_OF(c, struct step, awaited.cmd)->erase->record);
    return KL_OK;
}

/* Counts the user's rows, files and exports in x->record. The caller frees x->digest. */
static enum kl_rc count_all(struct kl__erase *x, struct kl_err *err) {
    x->digest = EVP_MD_CTX_new();
    KL_MUST(x->digest != NULL && EVP_DigestInit_ex(x->digest, EVP_sha256(), NULL) == 1);
    KL_TRY(each_key(x, KL_CF_ROW, count_row, err));
    KL_TRY(each_key(x, KL_CF_SEG, count_segment, err));
    KL_TRY(each_indexed_table(x, count_uploads, err));
    KL_TRY(kl__exports_each(x->engine, x->scope.user, count_export, x));
    EVP_DigestFinal_ex(x->digest, x->record.digest, NULL);
    return KL_OK;
}

/* ---- step 3: hot store ---- */

static enum kl_rc apply_garbage(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_segment *segment = KL_CONTAINER_OF(c, struct step, awaited.cmd)->segment;
    char manifest[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    kl__manifest_path(segment->path, manifest);
    kl__garbage_put(w, s, segment->storage_id, segment->path);
    kl__garbage_put(w, s, segment->storage_id, manifest);
    return KL_OK;
}

static enum kl_rc drop_file(struct kl__erase *x, const struct kl_segment *s, struct kl_err *err) {
    return run_step(x, x->scope.shard, apply_garbage, s, err);
}

static enum kl_rc drop_segment(struct kl__erase *x, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    return with_segment(x, key, value, drop_file, err);
}

static enum kl_rc drop_uploads(struct kl__erase *x, uint32_t table, struct kl_err *err) {
    return kl__files_forget_all(x->engine, &x->scope, table, err);
}

/* Deletes the records that the modules keep about the user in the shared shard or in the metadata shard. */
static enum kl_rc apply_erase_records(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct kl_slice user = KL_CONTAINER_OF(c, struct step, awaited.cmd)->erase->scope.user;
    for (struct kl__kind_iter it = {0}; kl__kind_next(w->engine, &it);) {
        uint16_t shard = kl__is_reserved_id(it.kind->id) ? KL_SHARD_SHARED : KL_SHARD_META;
        if (it.kind->erase != NULL && shard == s->id) {
            KL_TRY(it.kind->erase(w, s, user, &c->err));
        }
    }
    return KL_OK;
}

/* Adds the user's files to the list of files to delete (garbage list), and deletes all of the user's keys. The keys are
 * deleted twice, because a concurrent index build may have added entries for rows that it could still see. */
static enum kl_rc remove_keys(struct kl__erase *x, struct kl_err *err) {
    KL_TRY(each_key(x, KL_CF_SEG, drop_segment, err));
    KL_TRY(each_indexed_table(x, drop_uploads, err));
    KL_TRY(kl__remove_scope(x->engine, &x->scope, err));
    KL_TRY(run_step(x, x->scope.shard, apply_barrier, NULL, err));
    return kl__remove_scope(x->engine, &x->scope, err);
}

void kl__erasure_drop_caches(struct kl_engine *e, struct kl_slice user) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_USER) {
            kl__partition_cache_drop(e->cache.partitions, t->id, &user);
        }
    }
    kl_cat_release(cat);
    kl__segment_records_clear(e->archive.cold->records); /* they have each column's minimum and maximum */
    KL__EACH_MODULE (m, e, forget_user) {
        m->forget_user(e, user);
    }
    kl__keys_invalidate_all(e->cache.key_stamps);
    kl__erased_mark_removed(e, user);
}

static enum kl_rc empty_store(struct kl__erase *x, struct kl_err *err) {
    kl__cold_lock_all(x->engine);
    enum kl_rc rc = remove_keys(x, err);
    kl__cold_unlock_all(x->engine);
    kl__erasure_drop_caches(x->engine, x->scope.user);
    return rc;
}

static enum kl_rc stop_at_key(struct kl__erase *x, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    return KL_E_EXISTS;
}

enum kl_rc kl__erase_recovered_keys(struct kl__task *t, struct kl_slice user, struct kl_err *err) {
    struct kl__erase x = {.engine = t->engine, .stop = kl__job_stop(t->job), .scope = kl__user_scope(t->engine, user)};
    if (!kl__owns_shard(x.engine, x.scope.shard)) {
        return KL_OK;
    }
    enum kl_rc rc = run_step(&x, x.scope.shard, apply_barrier, NULL, err);
    for (enum kl_cf cf = KL_CF_ROW; rc == KL_OK && cf <= KL_CF_DEAD; cf++) {
        rc = each_key(&x, cf, stop_at_key, err);
    }
    return rc == KL_E_EXISTS ? empty_store(&x, err) : rc;
}

/* ---- step 4: account ---- */

/* Replaces the user's record with a minimal one without personal data, and deletes the user's other meta
 * records, such as tokens and sessions. Runs on the metadata writer thread. */
static enum kl_rc apply_strip_account(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__erase *x = KL_CONTAINER_OF(c, struct step, awaited.cmd)->erase;
    struct kl_user old;
    enum kl_rc rc = kl_user_get_in_batch(s->batch, x->scope.user, &w->scratch, &old, &c->err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    const struct kl_user stripped = {.id = old.id,
        .role = KL_ROLE_ANONYMOUS,
        .auth_type = KL_AUTH_INTERNAL,
        .created_us = old.created_us,
        .updated_us = old.updated_us,
        .deleted_us = old.deleted_us,
        .token_epoch = old.token_epoch,
        .storage_id = old.storage_id}; /* keep the storage id, because that storage may still have files of the user */
    kl_user_put(s->batch, &stripped);
    KL_TRY(kl_mail_tokens_sweep(x->engine->options.store, s->batch, &old, &c->err));
    return apply_erase_records(c, w, s);
}

/* ---- step 6: files ---- */

struct copies {
    struct kl_engine *engine;
    const char *storage_id;
};

static void drop_copy(void *ctx, const char *storage_id, const char *path) {
    const struct copies *c = ctx;
    if (strcmp(storage_id, c->storage_id) == 0) {
        kl__archive_drop_copy(c->engine, storage_id, path);
    }
}

/* Removes the user's files from one storage, and their cached copies. */
static enum kl_rc empty_storage(struct kl__erase *x, struct kl__file_erasure *files, struct kl_err *err) {
    const struct kl_storage *s = files->storage;
    struct copies copies = {x->engine, s->id};
    struct kl_err ignored;
    KL_TRY(check_stop(x, err));
    enum kl_rc rc = kl__garbage_clear_for_user(x->engine, s->id, x->scope.user, READERS_MS, x->stop, err);
    if (rc != KL_OK) { /* remove the locally cached copies of the files even if the storage has failed */
        /* The job fails or runs again because of the first error. */
        (void)kl__garbage_each(x->engine, drop_copy, &copies, &ignored);
    }
    x->garbage_remains = x->garbage_remains || rc == KL_E_CLUSTER_UNAVAILABLE;
    if (rc != KL_OK && rc != KL_E_CLUSTER_UNAVAILABLE) {
        return rc;
    }
    return kl__erase_user_files(files, &x->scope, err);
}

void kl__erase_list_append(struct kl_buf *list, struct kl_slice items) {
    kl_buf_puts(list, list->len > 0 && items.len > 0 ? KL__ERASURE_SEPARATOR : "");
    kl_buf_slice(list, items);
}

/* Appends to `list` the outstanding storages that have since been dropped, whose files can no longer be removed. */
static void append_dropped_storages(const struct kl__erase *x, struct kl_buf *list) {
    struct kl_cat *cat = kl_catalog_acquire(x->engine->options.catalog);
    struct kl_slice rest = x->record.outstanding;
    while (rest.len > 0) {
        struct kl_slice id = kl__erasure_next_item(&rest);
        if (!kl__erasure_is_server(id) && kl_cat_storage(cat, id) == NULL && !list_has(kl_buf_view(list), id)) {
            kl__erase_list_append(list, id);
        }
    }
    kl_cat_release(cat);
}

/* Appends to `list` the adopted locations whose storages have been dropped, so that nothing can be erased there. */
static enum kl_rc append_lost_locations(
    struct kl_engine *e, const struct kl_cat *cat, struct kl_buf *list, struct kl_err *err) {
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(e, &h, err));
    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        if (x->kind == KL__INHERITED_STORAGE && x->origin.state == KL__ORIGIN_ADOPTED &&
            kl__inherited_storage(e, cat, x) == NULL && !list_has(kl_buf_view(list), kl_slice_str(x->location))) {
            kl__erase_list_append(list, kl_slice_str(x->location));
        }
    }
    return KL_OK;
}

/* Returns true if step 2 has found a file of the user in the storage. Later, the list can also have storages that are
 * only suspected, and whose files may belong to another database. */
static bool is_named_by_records(const struct kl__erase *x, const struct kl_storage *s) {
    return x->record.state != KL__ERASURE_REMAINING && list_has(x->record.outstanding, kl_slice_str(s->id));
}

/* Removes the user's files from every storage, appends those that may keep some to `left`, and returns the first error.
 * Filesystem storages come first, because they cannot delay the others. */
static enum kl_rc empty_storages(
    struct kl__erase *x, const struct kl_cat *cat, struct kl_buf *left, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (int remote = 0; remote < 2; remote++) {
        for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
            const struct kl_storage *s = kl_cat_storage_at(cat, i);
            struct kl_err storage_err;
            kl_err_clear(&storage_err);
            if (kl__storage_is_directory(x->engine, s) == remote) {
                continue;
            }
            struct kl__file_erasure files = {.engine = x->engine,
                .storage = s,
                .is_named = is_named_by_records(x, s),
                .until = &(struct kl_deadline){.cancelled = x->stop}};
            enum kl_rc one = empty_storage(x, &files, &storage_err);
            if (one != KL_OK || files.may_remain) {
                kl__erase_list_append(left, kl_slice_str(s->id));
            }
            if (rc == KL_OK && one != KL_OK) {
                rc = one;
                *err = storage_err;
            }
        }
    }
    return rc;
}

enum kl_rc kl__erase_files(struct kl__erase *x, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(x->engine->options.catalog);
    kl_buf_clear(&x->left);
    x->garbage_remains = false;
    enum kl_rc rc = empty_storages(x, cat, &x->left, err);
    if (rc == KL_OK) {
        rc = append_lost_locations(x->engine, cat, &x->left, err);
    }
    kl_cat_release(cat);
    append_dropped_storages(x, &x->left);
    return rc;
}

void kl__erase_add_left(struct kl__erase *x, struct kl_slice storage) {
    if (!list_has(kl_buf_view(&x->left), storage)) {
        kl__erase_list_append(&x->left, storage);
    }
}

void kl__erase_check_garbage(struct kl__erase *x) {
    if (x->rc == KL_OK && x->garbage_remains) {
        x->rc = kl_fail(&x->err, KL_E_IO, "a node was offline while files were being removed");
    }
}

/* ---- steps 1 to 4 ---- */

static enum kl_rc stop_writes(struct kl__erase *x, uint16_t shard, struct kl_err *err) {
    kl__query_kill_user(x->engine->activity.queries, x->scope.user);
    kl__open_end_user(x->engine, x->scope.user, true);
    KL_TRY(run_step(x, shard, apply_barrier, NULL, err));
    /* Wait for the user's running export, which checks periodically whether its user is being erased. */
    while (kl__jobs_each(x->engine->jobs, find_export, x) == KL_E_END) {
        KL_TRY(check_stop(x, err));
        nanosleep(&(struct timespec){.tv_nsec = POLL_MS * 1000000}, NULL);
    }
    return KL_OK;
}

/* The task of the shard's owner:
 *
 *     input             step u8 | s user
 *     result of COUNT   rows u64 | files u64 | bytes u64 | digest | s outstanding storages */
enum owner_step { COUNT = 1, REMOVE = 2 };

/* Runs step 1, and then step 2 or 3. */
static enum kl_rc run_as_owner(struct kl__task *t, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, t->input);
    enum owner_step step = kl_read_u8(&r);
    const struct kl_slice user = kl_read_lstr(&r);
    KL_TRY(kl__check_read(&r, err));
    KL_TRY(kl__erasure_check_in_progress(t->engine, user, err));
    struct kl__erase x = {.engine = t->engine, .stop = kl__job_stop(t->job), .scope = kl__user_scope(t->engine, user)};
    KL_TRY(stop_writes(&x, x.scope.shard, err));
    if (step == REMOVE) {
        KL_TRY(empty_store(&x, err));
        return kl__exports_remove(t->engine, user, err);
    }

    kl_arena_init(&x.arena, SEGMENT_BYTES);
    enum kl_rc rc = count_all(&x, err);
    kl_buf_le64(&t->result, x.record.rows);
    kl_buf_le64(&t->result, x.record.files);
    kl_buf_le64(&t->result, x.record.bytes);
    kl_buf_append(&t->result, x.record.digest, sizeof(x.record.digest));
    kl_buf_lstr(&t->result, x.record.outstanding);
    EVP_MD_CTX_free(x.digest);
    kl_arena_deinit(&x.arena);
    return rc;
}

const struct kl__task_kind kl__erasure_owner_task = {.name = "erasure_owner", .run = run_as_owner, .is_barrier = true};

/* Commits the owner's totals to the erasure record. */
static enum kl_rc store_totals(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct kl__erase *x = ctx;
    struct kl_reader r;
    kl_reader_init(&r, kl_arena_dup(&x->arena, result));
    x->record.rows = kl_read_le64(&r);
    x->record.files = kl_read_le64(&r);
    x->record.bytes = kl_read_le64(&r);
    const struct kl_slice digest = kl_read_bytes(&r, sizeof(x->record.digest));
    x->record.outstanding = kl_read_lstr(&r);
    KL_TRY(kl__check_read(&r, err));
    memcpy(x->record.digest, digest.ptr, digest.len);
    x->record.state = KL__ERASURE_COUNTED;
    return run_step(x, KL_SHARD_META, apply_record, NULL, err);
}

static enum kl_rc call_owner(struct kl__erase *x, struct kl__job *job, enum owner_step step, struct kl_err *err) {
    char bytes[8 + KL_USER_ID_MAX];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&input, (uint8_t)step);
    kl_buf_lstr(&input, x->scope.user);
    const struct kl__task_request q = {.kind = &kl__erasure_owner_task,
        .job = job,
        .input = kl_buf_view(&input),
        .shard = x->scope.shard,
        .may_defer = true,
        .collect = step == COUNT ? store_totals : NULL,
        .ctx = x};
    return kl__task_run(x->engine, &q, err);
}

/* Deletes the stored responses of a scope, if it has any. A needless range deletion would make the scrub rewrite all
 * files between this scope and the user's own. */
static enum kl_rc remove_responses(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err) {
    struct kl_key prefix;
    kl_key_partition(&prefix, scope, KL_IDEMPOTENCY_ID);
    const struct kl_iter_options options = {.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix)};
    const enum kl_rc rc = kl_kv_has(e->options.store, &options, err);
    return rc == KL_OK ? kl__remove_partition(e, KL_CF_DEAD, scope, KL_IDEMPOTENCY_ID, err) : kl_ignore_missing(rc);
}

enum kl_rc kl__erase_own_data(struct kl__erase *x, struct kl__job *job, struct kl_err *err) {
    KL_TRY(stop_writes(x, KL_SHARD_SHARED, err));
    if (x->record.state == KL__ERASURE_REQUESTED) {
        KL_TRY(call_owner(x, job, COUNT, err));
    }
    KL_TRY(call_owner(x, job, REMOVE, err));
    KL_TRY(run_step(x, KL_SHARD_SHARED, apply_erase_records, NULL, err));

    /* These scopes have the stored responses of the user's writes to SHARED tables. */
    const struct kl_scope in_shared_shard = {KL_SHARD_SHARED, KL_SCOPE_USER, x->scope.user};
    KL_TRY(remove_responses(x->engine, &in_shared_shard, err));
    if (kl__is_sharded(x->engine)) {
        KL_TRY(kl__remove_scope(x->engine, &(struct kl_scope){KL_SHARD_META, KL_SCOPE_USER, x->scope.user}, err));
    }
    return run_step(x, KL_SHARD_META, apply_strip_account, NULL, err);
}
