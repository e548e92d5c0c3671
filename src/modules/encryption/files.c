/* Replaces plaintext segments and uploads with encrypted copies in the same storage. A batch has the files of many
 * users of one shard, and needs two commits:
 *
 *   1  The new paths are added to the garbage list, so that a crash leaves no file behind.
 *   2  After the copies are stored, each record that still has its old path gets the new one. The old path replaces
 *      the new one on the garbage list. */
#include "crypto/object.h"
#include "kv/key.h"
#include "modules/encryption/internal.h"
#include "storage/files/garbage.h"
#include "storage/files/replicas.h"
#include "storage/writer/erased.h"
#include "storage/writer/exclusive.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define BATCH_FILES 128
#define BATCH_BYTES ((uint64_t)256 << 20)
#define BATCH_VISITS 65536 /* limits the lifetime of an iterator, which delays erasures */
#define READ_BYTES ((uint64_t)8 << 20)
#define ARENA_BYTES ((size_t)256 << 20)

#define scoped_buf __attribute__((cleanup(kl_buf_deinit))) struct kl_buf

static const enum kl_cf families[] = {KL_CF_SEG, KL_CF_IDX};

struct item {
    struct kl_slice key, record;
    struct kl_scope scope;
    const struct kl_table *table;
    struct kl_segment segment; /* the decoded record is in this field or the next */
    struct kl_file_column_record upload;
    struct kl__stored_file old;
    enum kl_crypto_form form;     /* form of the copy */
    const char *path;             /* path of the copy, which this thread has claimed, or NULL */
    struct kl_crypto_stored copy; /* valid if is_copied is set */
    bool is_copied;
};
struct batch {
    struct kl__awaited awaited;
    struct kl__file_pass *pass;
    enum kl_cf family;
    struct kl_cat *cat;
    struct kl_arena arena;
    int64_t first_id; /* identifies the leadership of the first commit */
    uint64_t bytes;
    size_t n;
    struct item items[BATCH_FILES];
};

/* ---- finding files ---- */

/* Decodes a record into the arena, and sets *ret_is_plain. */
static enum kl_rc decode_item(struct batch *b, struct item *item, bool *ret_is_plain, struct kl_err *err) {
    item->form = b->family == KL_CF_SEG ? KL_CRYPTO_TABLE : KL_CRYPTO_OBJECT;
    if (b->family == KL_CF_SEG) {
        if (kl_segment_decode(item->record, kl_key_row_seq(item->key), &b->arena, &item->segment) != KL_OK) {
            return kl_fail(
                err, KL_E_CORRUPT, "a segment record of table \"%s\" is corrupt", item->table->qualified.ptr);
        }
        item->old = kl__file_of_segment(&item->segment);
        *ret_is_plain = item->segment.header.len == 0;
        return KL_OK;
    }
    const struct kl_file_column_record *f = &item->upload;
    KL_TRY(kl_file_column_decode(item->record, kl_file_column_key_last(item->key), &item->upload, err));
    item->old = (struct kl__stored_file){
        kl_arena_dup(&b->arena, f->storage_id).ptr, kl_arena_dup(&b->arena, f->path).ptr, f->size, f->checksum};
    *ret_is_plain = f->header.len == 0;
    return item->old.storage_id != NULL && item->old.path != NULL ? KL_OK : kl_fail_memory(err);
}

/* Counts the iterator's record, or adds it to the batch, if its file is plaintext. */
static enum kl_rc add_item(struct batch *b, const struct kl_table *table, struct kl_iter *it, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(&b->arena);
    struct item item = {.key = kl_arena_dup(&b->arena, kl_iter_key(it)),
        .record = kl_arena_dup(&b->arena, kl_iter_value(it)),
        .table = table};
    bool is_wanted = false;
    KL_TRY_ALLOC(item.key.ptr != NULL && item.record.ptr != NULL, err);
    KL_TRY(kl_key_parse(item.key, &item.scope, &(uint32_t){0}, &(struct kl_slice){0}));
    KL_TRY(decode_item(b, &item, &is_wanted, err));
    for (size_t i = 0; is_wanted && i < b->n; i++) {
        is_wanted = strcmp(b->items[i].old.path, item.old.path) != 0; /* uploads can share their content */
    }

    if (is_wanted && b->pass->converts) {
        b->items[b->n++] = item;
        b->bytes += item.old.bytes;
    } else {
        b->pass->files += is_wanted;
        kl_arena_rewind(&b->arena, mark);
    }
    return KL_OK;
}

/* Fills the batch, and advances the pass. Seeks past index entries, which share a column family with uploads. */
static enum kl_rc collect_items(struct batch *b, struct kl_err *err) {
    struct kl__file_pass *pass = b->pass;
    struct kl_iter *it = kl_iter_new(pass->engine->options.store, &(struct kl_iter_options){.cf = b->family});
    enum kl_rc rc = KL_OK;
    b->cat = kl_catalog_acquire(pass->engine->options.catalog);
    kl_iter_seek(it, kl_key_view(&pass->from));
    for (size_t visits = 0; rc == KL_OK && kl_iter_valid(it); visits++) {
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        if (kl_key_parse(kl_iter_key(it), &scope, &id, &rest) != KL_OK) {
            kl_iter_next(it);
            continue;
        }
        if (visits >= BATCH_VISITS || b->n == BATCH_FILES || b->bytes >= BATCH_BYTES ||
            (b->n > 0 && scope.shard != b->items[0].scope.shard)) {
            return kl_iter_end(it, KL_OK, err);
        }

        const struct kl_table *table =
            kl__owns_shard(pass->engine, scope.shard) ? kl_cat_table_by_id(b->cat, id) : NULL;
        kl_file_column_key(&pass->from, &scope, id, -1);
        if (table != NULL && (b->family == KL_CF_SEG || kl_file_column_is_record(rest))) {
            rc = kl_slice_eq(kl_iter_value(it), KL__NO_SEGMENT) ? KL_OK : add_item(b, table, it, err);
            kl_key_partition(&pass->from, &scope, id);
            kl_key_append(&pass->from, rest);
            kl_key_append(&pass->from, KL_S("\0"));
        } else if (table == NULL || kl_slice_cmp(kl_iter_key(it), kl_key_view(&pass->from)) >= 0) {
            kl_key_partition(&pass->from, &scope, id);
            KL_MUST(kl_key_next_prefix(&pass->from));
        }
        kl_iter_seek(it, kl_key_view(&pass->from));
    }
    pass->family++;
    pass->from.len = 0;
    return kl_iter_end(it, rc, err);
}

/* ---- copying a file ---- */

/* Chooses and claims a path that reveals neither the user nor the name of an upload. */
static enum kl_rc choose_path(struct batch *b, struct item *item, struct kl_err *err) {
    const struct kl_storage *storage = kl_cat_storage(b->cat, kl_slice_str(item->old.storage_id));
    scoped_buf path = {0};
    if (storage == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "the storage does not exist");
    }
    KL_TRY(kl__archive_partition_dir(b->pass->engine, storage, item->table, &item->scope, &path, err));
    if (b->family == KL_CF_SEG) {
        kl_buf_printf(&path, "batch-%" PRIu64 "-%016" PRIx64 ".parquet", item->segment.number, kl_random_u64());
    } else {
        kl_buf_printf(
            &path, "%.*s/%" PRId64 "-%016" PRIx64, KL_FMT(item->upload.sub), item->upload.id, kl_random_u64());
    }
    item->path = path.failed ? NULL : kl_arena_dup(&b->arena, kl_buf_view(&path)).ptr;
    KL_TRY_ALLOC(item->path != NULL, err);
    kl__archive_claim(b->pass->engine, item->old.storage_id, item->path, true);
    return KL_OK;
}

static void free_digest(XXH3_state_t **state) { XXH3_freeState(*state); }

/* Encrypts the old file into `out`, and fills in item->copy. Verifies the checksum, because the tags would otherwise
 * make corrupt data appear intact. */
static enum kl_rc encrypt_content(struct kl_object_store *blob, struct item *item, const struct kl_crypto_key *key,
    FILE *out, const struct kl_deadline *until, struct kl_err *err) {
    __attribute__((cleanup(free_digest))) XXH3_state_t *before = XXH3_createState(), *after = XXH3_createState();
    __attribute__((cleanup(kl_encryptor_deinit))) struct kl_encryptor encryptor;
    scoped_buf plain = {.limit = 2 * READ_BYTES}, encrypted = {.limit = 2 * READ_BYTES};
    kl_encryptor_init(&encryptor, key, item->form, &encrypted);
    KL_ASSERT(before != NULL && after != NULL && !encrypted.failed);
    XXH3_64bits_reset(before);
    XXH3_64bits_reset(after);
    memcpy(item->copy.header, encrypted.data, sizeof(item->copy.header));

    for (uint64_t at = 0; at == 0 || at < item->old.bytes; at += READ_BYTES) {
        const struct kl_object_store_range range = {at, KL_MIN(READ_BYTES, item->old.bytes - at)};
        enum kl_rc rc =
            range.length > 0 ? kl_object_store_get(blob, item->old.path, &range, &plain, until, err) : KL_OK;
        if (rc == KL_E_INVALID_INPUT || (rc == KL_OK && plain.len != range.length)) {
            return kl_fail(err, KL_E_CORRUPT, "the file is too short");
        }
        KL_TRY(rc);
        XXH3_64bits_update(before, plain.data, plain.len);
        kl_encryptor_write(&encryptor, kl_buf_view(&plain), &encrypted);
        if (at + range.length == item->old.bytes) {
            kl_encryptor_finish(&encryptor, &encrypted);
        }
        if (encrypted.failed || fwrite(encrypted.data, 1, encrypted.len, out) != encrypted.len || fflush(out) != 0) {
            return kl_fail(err, KL_E_IO, "cannot write a temporary file: %s", strerror(errno));
        }
        XXH3_64bits_update(after, encrypted.data, encrypted.len);
        item->copy.bytes += encrypted.len;
        kl_buf_clear(&plain);
        kl_buf_clear(&encrypted);
    }

    item->copy.checksum = XXH3_64bits_digest(after);
    if (XXH3_64bits_digest(before) != item->old.checksum) {
        return kl_fail(err, KL_E_CORRUPT, "the file is corrupt: checksum mismatch");
    }
    return KL_OK;
}

/* Stores an encrypted copy at item->path, on a quorum of nodes. */
static enum kl_rc copy_file(struct kl__file_pass *pass, struct item *item, struct kl_err *err) {
    struct kl_engine *e = pass->engine;
    const struct kl_deadline until = {.cancelled = pass->stop};
    struct kl_crypto_key key;
    struct kl__open_storage *storage = NULL;
    KL_TRY(kl__owner_key(e, item->scope.user, &key, err));
    KL_TRY(kl__replica_ensure(e, &item->old, &until, err));

    kl_autofree char *file = kl_xprintf("%s/encrypted-XXXXXX", e->options.temp_dir);
    int fd = mkostemp(file, O_CLOEXEC);
    if (fd < 0) {
        return kl_fail(err, KL_E_IO, "cannot create a temporary file: %s", strerror(errno));
    }
    FILE *out = fdopen(fd, "w");
    KL_ASSERT(out != NULL);
    item->copy.bytes = 0;
    enum kl_rc rc = kl__archive_open(e, item->old.storage_id, &storage, err);
    if (rc == KL_OK) {
        rc = encrypt_content(kl__archive_blob(storage), item, &key, out, &until, err);
    }
    if (rc == KL_OK) {
        rc = kl_object_store_move_file(kl__archive_blob(storage), item->path, file, &until, err);
    }
    if (rc == KL_OK) {
        rc = kl__replicate_file(e, storage, item->path, pass->stop, err);
    }
    kl__archive_close(e, storage);
    fclose(out);
    unlink(file);
    item->is_copied = rc == KL_OK;
    return rc;
}

/* ---- commits ---- */

static enum kl_rc apply_announce(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct batch *b = KL_CONTAINER_OF(c, struct batch, awaited.cmd);
    b->first_id = w->engine->first_id;
    for (size_t i = 0; i < b->n; i++) {
        if (b->items[i].path != NULL) {
            kl__garbage_put_replaced(w, s, b->items[i].old.storage_id, b->items[i].path, KL__GARBAGE_GRACE_S);
        }
    }
    return KL_OK;
}

/* Points an unchanged segment to its copy, and increments *count. */
static enum kl_rc switch_segment(
    struct kl__writer *w, struct kl__shard *s, const struct item *item, uint64_t *count, struct kl_err *err) {
    scoped_buf stored = {0}, record = {0};
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_SEG, item->key, &stored, err);
    if (rc != KL_OK || !kl_slice_eq(kl_buf_view(&stored), item->record)) {
        return kl_ignore_missing(rc);
    }
    struct kl_segment segment = item->segment;
    segment.path = item->path;
    segment.bytes = item->copy.bytes;
    segment.checksum = item->copy.checksum;
    segment.header = kl_slice(item->copy.header, sizeof(item->copy.header));
    kl_segment_encode(&segment, &record);
    kl_batch_put(s->batch, KL_CF_SEG, item->key, kl_buf_view(&record));

    char manifest[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    kl__manifest_path(item->old.path, manifest);
    kl__garbage_put(w, s, item->old.storage_id, manifest);
    ++*count;
    return record.failed ? kl_fail_memory(err) : KL_OK;
}

/* Points the upload with this id to the item's copy if it has the old path, and increments *count. */
static enum kl_rc switch_upload(
    struct kl__shard *s, const struct item *item, int64_t id, uint64_t *count, struct kl_err *err) {
    scoped_buf stored = {0}, record = {0};
    struct kl_key key;
    struct kl_file_column_record f;
    kl_file_column_key(&key, &item->scope, item->table->id, id);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_IDX, kl_key_view(&key), &stored, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    KL_TRY(kl_file_column_decode(kl_buf_view(&stored), id, &f, err));
    if (!kl_slice_eq_str(f.path, item->old.path) || !kl_slice_eq_str(f.storage_id, item->old.storage_id)) {
        return KL_OK;
    }
    f.path = kl_slice_str(item->path);
    f.checksum = item->copy.checksum;
    f.header = kl_slice(item->copy.header, sizeof(item->copy.header));
    kl_file_column_encode(&f, &record);
    kl_batch_put(s->batch, KL_CF_IDX, kl_key_view(&key), kl_buf_view(&record));
    ++*count;
    return record.failed ? kl_fail_memory(err) : KL_OK;
}

/* Calls switch_upload for the item, and for all uploads that have the same content. */
static enum kl_rc switch_uploads(struct kl__shard *s, const struct item *item, uint64_t *count, struct kl_err *err) {
    scoped_buf ids = {0};
    struct kl_key prefix;
    struct kl_reader r;
    kl_buf_le64(&ids, (uint64_t)item->upload.id);
    kl_file_column_key_content(&prefix, &item->scope, item->table->id, item->upload.sha256, -1);
    struct kl_iter *it =
        kl_batch_iter(s->batch, &(struct kl_iter_options){.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix)});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_le64(&ids, (uint64_t)kl_file_column_key_last(kl_iter_key(it)));
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));
    KL_TRY_ALLOC(!ids.failed, err);
    for (kl_reader_init(&r, kl_buf_view(&ids)); r.ptr != r.end;) {
        KL_TRY(switch_upload(s, item, (int64_t)kl_read_le64(&r), count, err));
    }
    return KL_OK;
}

/* Switches the records to the copies. Skips a partition that a long write holds, which may have read the old path. */
static enum kl_rc apply_switch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct batch *b = KL_CONTAINER_OF(c, struct batch, awaited.cmd);
    if (b->first_id != w->engine->first_id) { /* another leader may have removed the copies as garbage */
        return kl_fail(&c->err, KL_E_IO, "the cluster's leader changed while files were being encrypted");
    }
    for (const struct item *item = b->items; item < b->items + b->n; item++) {
        uint64_t count = 0;
        if (!item->is_copied || kl_cat_table_by_id(w->cat, item->table->id) == NULL ||
            kl__scope_is_closed(w->engine, &item->scope, item->table->id)) {
            continue;
        }
        if (b->family == KL_CF_SEG) {
            KL_TRY(switch_segment(w, s, item, &count, &c->err));
        } else {
            KL_TRY(switch_uploads(s, item, &count, &c->err));
        }
        if (count > 0) {
            kl__garbage_drop(w, s, item->old.storage_id, item->path);
            kl__garbage_put(w, s, item->old.storage_id, item->old.path);
        }
        b->pass->files += count;
    }
    return KL_OK;
}

static enum kl_rc run_commit(struct batch *b,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    kl__awaited_init(&b->awaited, b->pass->engine, b->items[0].scope.shard, apply);
    return kl__awaited_end(&b->awaited, kl__cmd_post(&b->awaited.cmd), err);
}

/* ---- the pass ---- */

/* Returns KL_OK for an error that affects only this file, and records it unless the file is about to be deleted. */
static enum kl_rc note_error(struct kl__file_pass *pass, const struct item *item, enum kl_rc rc, struct kl_err *err) {
    if (rc != KL_E_NOT_FOUND && rc != KL_E_CORRUPT) {
        return rc;
    }
    if (pass->damage.rc == KL_OK && !item->upload.is_new && !kl__is_erased(pass->engine, item->scope.user)) {
        kl_fail(&pass->damage, KL_E_IO, "cannot encrypt \"%s\" in storage \"%s\": %s", item->old.path,
            item->old.storage_id, err->msg);
    }
    kl_err_clear(err);
    return KL_OK;
}

/* Copies the batch's files, and commits their new records. */
static enum kl_rc convert_items(struct batch *b, struct kl_err *err) {
    struct kl__file_pass *pass = b->pass;
    const struct kl_deadline until = {.cancelled = pass->stop};
    for (struct item *item = b->items; item < b->items + b->n; item++) {
        KL_TRY(note_error(pass, item, choose_path(b, item, err), err));
    }
    KL_TRY(run_commit(b, apply_announce, err));

    for (struct item *item = b->items; item < b->items + b->n; item++) {
        enum kl_rc rc = item->path != NULL ? copy_file(pass, item, err) : KL_OK;
        if (rc == KL_E_CORRUPT && kl__replica_replace(pass->engine, &item->old, &until)) {
            rc = copy_file(pass, item, err);
        }
        KL_TRY(note_error(pass, item, rc, err));
    }
    KL_TRY(kl_fault_check("encryption.switch", err));

    /* A compaction or erasure in progress has listed the old paths, and would not delete the new ones. */
    kl__cold_lock_all(pass->engine);
    enum kl_rc rc = run_commit(b, apply_switch, err);
    kl__cold_unlock_all(pass->engine);
    return rc;
}

enum kl_rc kl__file_pass_next(struct kl__file_pass *pass, struct kl_err *err) {
    if (pass->family == KL_LEN(families)) {
        return KL_E_END;
    }
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = pass->stop}, err));
    struct batch *b = kl_xcalloc(1, sizeof(*b));
    b->pass = pass;
    b->family = families[pass->family];
    kl_arena_init(&b->arena, ARENA_BYTES);
    enum kl_rc rc = collect_items(b, err);
    if (rc == KL_OK && b->n > 0) {
        rc = convert_items(b, err);
    }

    for (size_t i = 0; i < b->n; i++) {
        if (b->items[i].path != NULL) {
            kl__archive_release(pass->engine, b->items[i].old.storage_id, b->items[i].path);
        }
    }
    kl_cat_release(b->cat);
    kl_arena_deinit(&b->arena);
    free(b);
    return rc;
}
