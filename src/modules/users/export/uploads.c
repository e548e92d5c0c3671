/* Writes the files and documents that a user's rows reference into an export. Runs on the job's thread. */
#include "modules/durable/internal.h"
#include "modules/users/export/contents.h"
#include "parquet/parquet.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/encrypted_upload.h"
#include "storage/files/replicas.h"

#include <unistd.h>

/* ---- files of FILE columns ---- */

/* maximum length of a file name, so that it stays within file system limits with the id prefix */
#define NAME_BYTES 230

/* Appends "<id>-<name>" with unsafe characters replaced. A long name is truncated at the front, to preserve its
 * extension. */
static void put_file_name(const struct kl_file_column_record *f, struct kl_buf *out) {
    size_t from = f->name.len > NAME_BYTES ? f->name.len - NAME_BYTES : 0;
    while (from < f->name.len && ((unsigned char)f->name.ptr[from] & 0xc0) == 0x80) {
        from++;
    }
    kl_buf_printf(out, "%lld-", (long long)f->id);
    for (size_t i = from; i < f->name.len; i++) {
        unsigned char c = (unsigned char)f->name.ptr[i];
        kl_buf_putc(out, c < 0x20 || c == 0x7f || c == '/' || c == '\\' ? '_' : (char)c);
    }
}

/* Writes the plaintext of an encrypted upload to the current entry, and completes the entry. */
static enum kl_rc decrypt_upload(
    struct kl__export_run *x, struct kl__open_storage *o, const struct kl_file_column_record *f, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    struct kl__upload_reader *reader = NULL;
    enum kl_rc rc = kl__upload_reader_new(x->engine, o, f, &reader, err);
    for (uint64_t at = 0; rc == KL_OK && at < f->size; at += KL__EXPORT_STEP_BYTES) {
        kl_buf_clear(&x->line);
        rc = kl__upload_read(
            reader, (struct kl_crypto_range){at, KL_MIN(f->size - at, KL__EXPORT_STEP_BYTES)}, &x->line, &until, err);
        if (rc == KL_OK) {
            rc = kl_zip_write(x->zip, kl_buf_view(&x->line), err);
        }
    }
    kl__upload_reader_free(reader);
    KL_TRY(rc);

    return kl_zip_end(x->zip, err);
}

/* Adds an uploaded file to the zip file. A plaintext file is first downloaded to the temporary Parquet path, which is
 * unused between tables. */
static enum kl_rc add_file(struct kl__export_run *x, const struct kl_file_column_record *f, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    kl_auto_buf name = {0};
    kl_arena_reset(&x->arena);
    const char *storage_id = kl_arena_printf(&x->arena, "%.*s", KL_FMT(f->storage_id));
    const char *path = kl_arena_printf(&x->arena, "%.*s", KL_FMT(f->path));
    kl_autofree char *table = kl__export_path_name(x->table);
    kl_buf_printf(&name, "files/%s/", table);
    put_file_name(f, &name);
    kl_buf_u8(&name, 0);
    KL_TRY_ALLOC(storage_id != NULL && path != NULL && !name.failed, err);

    const struct kl__stored_file file = {storage_id, path, kl_file_column_stored_size(f), f->checksum};
    struct kl__open_storage *o;
    KL_TRY(kl__replica_ensure(x->engine, &file, &until, err));
    KL_TRY(kl__archive_open(x->engine, storage_id, &o, err));

    if (f->header.len > 0) {
        enum kl_rc rc = kl_zip_begin(x->zip, name.data, false, err);
        if (rc == KL_OK) {
            rc = decrypt_upload(x, o, f, err);
        }
        kl__archive_close(x->engine, o);
        return rc;
    }

    enum kl_rc rc = kl_object_store_get_file(kl__archive_blob(o), path, NULL, x->parquet_path, &until, err);
    kl__archive_close(x->engine, o);
    if (rc == KL_OK) {
        const struct kl_segment expected = {.path = path, .bytes = file.bytes, .checksum = file.checksum};
        rc = kl_parquet_verify(&expected, x->parquet_path, err);
        if (rc == KL_E_CORRUPT) {
            kl_fail(err, rc, "file %s in storage '%s' does not match its recorded size or checksum", path, storage_id);
        }
    }
    if (rc == KL_OK) {
        rc = kl_zip_add_file(x->zip, name.data, x->parquet_path, err);
    }
    unlink(x->parquet_path);
    return rc;
}

/* Returns KL_OK if one of the user's rows references the file, and otherwise KL_E_NOT_FOUND. */
static enum kl_rc check_referenced(
    const struct kl__export_run *x, const struct kl_scope *scope, int64_t id, struct kl_err *err) {
    struct kl_key k;
    if (kl__export_omits_rows(x)) {
        return kl_map_get(&x->files, kl_slice(&id, sizeof(id))) != NULL ? KL_OK : KL_E_NOT_FOUND;
    }
    kl_file_column_key_uses(&k, scope, x->table->id, id);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&k), .snap = x->snap};
    return kl_kv_has(x->engine->options.store, &o, err);
}

enum kl_rc kl__export_add_files(struct kl__export_run *x, const struct kl_table *t, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, x->user, x->engine->user_shards);
    struct kl_key files;
    kl_file_column_key(&files, &scope, t->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&files), .snap = x->snap};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        int64_t id = kl_file_column_key_last(kl_iter_key(it));
        struct kl_file_column_record f;
        KL_TRY(kl_file_column_decode(kl_iter_value(it), id, &f, err));

        enum kl_rc rc = check_referenced(x, &scope, id, err);
        if (rc == KL_E_NOT_FOUND) {
            continue;
        }
        KL_TRY(rc);
        rc = add_file(x, &f, err);
        if (rc == KL_E_CORRUPT || rc == KL_E_NOT_FOUND) {
            kl_autofree char *path = kl_xprintf("%.*s", KL_FMT(f.path));
            kl__note_corrupt_file(x->engine, KL_CF_IDX, kl_iter_key(it), path, err);
        }
        KL_TRY(rc);
    }
    return kl_iter_status(it, err);
}

/* ---- documents ---- */

static enum kl_rc write_piece(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    const struct kl__export_run *x = ctx;
    return *kl__job_stop(x->job) ? kl_deadline_fail(KL_E_CANCELLED, err) : kl_zip_write(x->zip, bytes, err);
}

enum kl_rc kl__export_add_documents(struct kl__export_run *x, const struct kl_table *t, struct kl_err *err) {
    struct kl__durable_scope in = kl__durable_scope(x->engine, x->user);
    in.scope = kl_table_scope(t, x->user, x->engine->user_shards);
    in.table = t->id;
    in.snap = x->snap;

    struct kl_key prefix;
    kl_file_column_key_document_size(&prefix, &in.scope, t->id, -1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = x->snap};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &o);

    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        in.document = kl_file_column_key_last(kl_iter_key(it));
        enum kl_rc rc = check_referenced(x, &in.scope, in.document, err);
        if (rc == KL_E_NOT_FOUND) {
            continue;
        }
        KL_TRY(rc);

        /* The name of a table with a DOCUMENT column needs no escapes. */
        kl_autofree char *name = kl_xprintf("documents/%s.%s/%lld.bin", t->ns, t->name, (long long)in.document);
        KL_TRY(kl_zip_begin(x->zip, name, true, err));
        KL_TRY(kl__document_content(&in, write_piece, x, err));
        KL_TRY(kl_zip_end(x->zip, err));
    }
    return kl_iter_status(it, err);
}
