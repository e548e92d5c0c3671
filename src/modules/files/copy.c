/* Copies a file into the partition of a row that references it, if the file is in another table. Runs in a
 * workspace in the query pool. The copy keeps the id, so the FILE value does not change.
 *
 *   1  A separate commit adds a new path to the garbage list (txn/file_copies.h).
 *   2  The content is stored there, encrypted with the key of its new partition. The workspace's snapshot keeps the
 *      garbage sweep from removing the original meanwhile.
 *   3  The transaction removes the path from the list, and writes a record like that of a new upload. */
#include "modules/files/internal.h"
#include "storage/files/garbage.h"
#include "storage/files/replicas.h"
#include "storage/quota/file_records.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/pool.h"
#include "txn/file_copies.h"

#include <inttypes.h>

#define READ_BYTES ((uint64_t)4 << 20)
#define ARENA_BYTES ((size_t)64 << 20)

/* ---- the content ---- */

struct announcement {
    struct kl__awaited awaited;
    const struct kl__file_copy *copy;
    uint64_t pending_bytes; /* size of the user's copies in this transaction, including this one */
};

/* Adds the path to the garbage list. Checks the user's limit first, so that uncommitted copies cannot exceed it. */
static enum kl_rc apply_announce(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *s) {
    const struct announcement *a = KL_CONTAINER_OF(cmd, struct announcement, awaited.cmd);
    const struct kl__file_copy *c = a->copy;
    /* A concurrent copy of the same file must cause a conflict and a retry, instead of counting twice. */
    bool is_referenced;
    KL_TRY(kl__file_is_referenced(s, &c->scope, c->table, c->file.id, &is_referenced, &cmd->err));
    if (!is_referenced) {
        KL_TRY(kl__files_check_limit(w, s, c->user, c->used_elsewhere, a->pending_bytes, &cmd->err));
    }
    kl__garbage_put_replaced(w, s, c->file.storage_id.ptr, c->file.path.ptr, KL__GARBAGE_GRACE_S);
    return KL_OK;
}

/* Copies the content of a stored file into a staged one, and completes that. May block. */
static enum kl_rc stage_content(struct kl__dml *d, const struct kl_file_column_record *original, struct kl_staged *to) {
    struct kl_open_file from = {.about = *original};
    kl_auto_buf piece = {.limit = 2 * READ_BYTES};
    enum kl_rc rc = kl__file_open_content(d->writer->engine, &from, d->err);
    for (uint64_t at = 0; rc == KL_OK && at < original->size; at += READ_BYTES) {
        kl_buf_clear(&piece);
        rc = kl_engine_file_read(
            &from, at, KL_MIN(READ_BYTES, original->size - at), &piece, &d->cmd->ctx->until, d->err);
        if (rc == KL_OK) {
            rc = kl_staged_write(to, kl_buf_view(&piece), d->err);
        }
    }
    kl_engine_file_close(d->writer->engine, &from);
    KL_TRY(rc);
    return kl_staged_end(to, d->err);
}

static void free_staged(struct kl_staged **s) { kl_staged_free(*s); }

/* Stores the content at the copy's path on a quorum of nodes, and sets the copy's header and checksum. */
static enum kl_rc store_content(
    struct kl__dml *d, const struct kl_file_column_record *original, struct kl__file_copy *c) {
    struct kl_engine *e = d->writer->engine;
    struct announcement a = {.copy = c, .pending_bytes = kl__file_copies_bytes(d->writer, c->user)};
    KL_TRY(kl__files_used_elsewhere(e, d->writer->cat, &c->scope, c->user, &c->used_elsewhere, d->err));
    kl__awaited_init(&a.awaited, e, c->scope.shard, apply_announce);
    KL_TRY(kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), d->err));

    /* The limits on the sizes and types of uploads do not apply to a file that is already stored. */
    const struct kl_file_column_rules rules = {.max_bytes = original->size,
        .staging_dir = e->options.files.staging_dir,
        .encrypts = e->options.user_keys != NULL};
    __attribute__((cleanup(free_staged))) struct kl_staged *staged = NULL;
    KL_TRY(kl_staged_new(&rules, original->name, original->mime, &staged, d->err));
    KL_TRY(stage_content(d, original, staged));
    if (rules.encrypts) {
        struct kl_crypto_key key;
        KL_TRY(kl__owner_key(e, c->scope.user, &key, d->err));
        KL_TRY(kl_staged_encrypt(staged, &key, d->err));
        c->file.header = kl_arena_dup(&d->writer->drain, kl_staged_file(staged)->header);
        KL_TRY_ALLOC(c->file.header.ptr != NULL, d->err);
    }
    c->file.checksum = kl_staged_file(staged)->checksum;

    const struct kl_deadline *until = &d->cmd->ctx->until;
    struct kl__open_storage *storage;
    KL_TRY(kl__archive_open(e, c->file.storage_id.ptr, &storage, d->err));
    enum kl_rc rc =
        kl_object_store_move_file(kl__archive_blob(storage), c->file.path.ptr, kl_staged_path(staged), until, d->err);
    rc = kl__translate_storage_error(storage, rc, d->err);
    if (rc == KL_OK) {
        rc = kl__replicate_file(e, storage, c->file.path.ptr, until->cancelled, d->err);
    }
    kl__archive_close(e, storage);
    c->is_stored = rc == KL_OK;
    return rc;
}

/* ---- the record ---- */

/* Returns the uploader that an upload by the statement's caller would have. */
static struct kl_slice uploader_of(const struct kl__dml *d) {
    if (d->cmd->bound->plan->write->file_policy_filter == NULL) {
        return KL_S("");
    }
    return d->table->type == KL_TABLE_USER ? d->cmd->ctx->session->actor : d->user;
}

/* Allocates a copy in the workspace, and chooses its storage and a unique path. */
static enum kl_rc new_copy(
    struct kl__dml *d, const struct kl_file_column_record *original, struct kl__file_copy **ret) {
    struct kl__writer *w = d->writer;
    const char *storage_id;
    KL_TRY(kl__archive_storage(w->engine, d->table, d->scope.user, &w->scratch, &storage_id, d->err));
    const struct kl_storage *storage = kl_cat_storage(w->cat, kl_slice_str(storage_id));
    if (storage == NULL) {
        return kl_fail(d->err, KL_E_NOT_FOUND, "Storage '%s' does not exist", storage_id);
    }
    kl_auto_buf path = {.limit = KL_OBJECT_STORE_PATH_MAX};
    KL_TRY(kl__archive_partition_dir(w->engine, storage, d->table, &d->scope, &path, d->err));
    kl_buf_printf(&path, "%.*s/%" PRId64 "-%016" PRIx64, KL_FMT(original->sub), original->id, kl_random_u64());
    if (path.failed) {
        return kl_fail(d->err, KL_E_TOO_LARGE, "the path of a file is too long for storage \"%s\"", storage_id);
    }

    struct kl__file_copy *c = KL_ARENA_NEW(&w->drain, struct kl__file_copy);
    KL_TRY_ALLOC(c != NULL, d->err);
    *c = (struct kl__file_copy){.scope = d->scope, .table = d->table->id, .file = *original};
    struct kl_file_column_record *f = &c->file;
    f->storage_id = kl_slice_str(storage_id);
    f->path = kl_buf_view(&path);
    f->header = KL_S("");
    f->uploader = uploader_of(d);
    f->is_new = true;
    struct kl_slice *strings[] = {&c->scope.user, &f->sub, &f->name, &f->mime, &f->storage_id, &f->path, &f->uploader};
    for (size_t i = 0; i < KL_LEN(strings); i++) {
        *strings[i] = strings[i]->len > 0 ? kl_arena_dup(&w->drain, *strings[i]) : KL_S("");
        KL_TRY_ALLOC(strings[i]->ptr != NULL, d->err);
    }
    c->user = d->table->type == KL_TABLE_USER ? c->scope.user : f->uploader;
    *ret = c;
    return KL_OK;
}

/* Checks the caller's access to the original, and adds a copy to the transaction unless the partition has one. */
static enum kl_rc copy_file(struct kl__dml *d, int64_t id) {
    struct kl__writer *w = d->writer;
    struct kl_file_column_record original;
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    KL_TRY(kl__file_find_original(d, id, &arena, &original));

    /* The partition may already have the file, in rows that the caller cannot see. */
    struct kl_key key;
    kl_auto_buf record = {0};
    kl_file_column_key(&key, &d->scope, d->table->id, id);
    enum kl_rc rc = kl_batch_get(d->shard->batch, KL_CF_IDX, kl_key_view(&key), &record, d->err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }

    /* A statement that runs again, for example after waiting for a lock, reuses its copy. */
    struct kl__file_copy *c = kl__file_copies_find(w, kl_key_view(&key));
    if (c == NULL || !c->is_stored || !kl_slice_eq(c->file.uploader, uploader_of(d))) {
        KL_TRY(new_copy(d, &original, &c));
        KL_TRY(kl__file_copies_add(w, kl_key_view(&key), c, d->err));
        KL_TRY(store_content(d, &original, c));
    }

    kl_file_column_encode(&c->file, &record);
    KL_TRY_ALLOC(!record.failed, d->err);
    kl__garbage_drop(w, d->shard, c->file.storage_id.ptr, c->file.path.ptr);
    kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&key), kl_buf_view(&record));
    kl_file_column_key_due(&key, &d->scope, d->table->id, KL_FILE_COLUMN_DUE_AT_START, id);
    kl_batch_put(d->shard->batch, KL_CF_IDX, kl_key_view(&key), KL_SLICE_NONE);
    c->quotas = (struct kl__copy_quotas){w->quota.is_tracked && w->quota.is_enforced, w->quota.obeys_table_quotas};
    return KL_OK;
}

enum kl_rc kl__file_copy(struct kl__dml *d, int64_t id) {
    enum kl_rc rc = kl_deadline_status(&d->cmd->ctx->until);
    if (rc != KL_OK) {
        return kl_deadline_fail(rc, d->err);
    }

    struct kl__writer *current = kl__writer_current();
    kl__writer_set_current(NULL); /* access to the original depends on committed rows, like a download */
    kl_pool_wait_begin();
    rc = copy_file(d, id);
    kl_pool_wait_end();
    kl__writer_set_current(current);
    return rc;
}
