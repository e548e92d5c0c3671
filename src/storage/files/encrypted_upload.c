#include "storage/files/encrypted_upload.h"
#include "crypto/object.h"
#include "storage/rpc/owner_key.h"

#include <stdlib.h>

struct kl__upload_reader {
    struct kl_engine *engine;
    struct kl_object_store *blob;
    char *path;
    struct kl__stored_file stored;
    uint64_t size; /* bytes of plaintext */
    struct kl_slice header;
    struct kl_cipher cipher; /* derived from the header in the record, so that it decrypts no other object */
};

enum kl_rc kl__upload_reader_new(struct kl_engine *e, struct kl__open_storage *storage,
    const struct kl_file_column_record *f, struct kl__upload_reader **ret, struct kl_err *err) {
    struct kl_crypto_key key;
    struct kl__upload_reader r = {.engine = e, .blob = kl__archive_blob(storage), .size = f->size, .header = f->header};
    KL_TRY(kl__header_key(e, f->header, &key, err));
    KL_TRY(kl_cipher_open(&r.cipher, &key, KL_CRYPTO_OBJECT, f->header, err));
    r.path = kl_xprintf("%.*s", KL_FMT(f->path));
    r.stored = (struct kl__stored_file){kl__archive_id(storage), r.path, kl_file_column_stored_size(f), f->checksum};
    *ret = kl_xmalloc(sizeof(r));
    **ret = r;
    return KL_OK;
}

void kl__upload_reader_free(struct kl__upload_reader *r) {
    if (r != NULL) {
        kl_cipher_deinit(&r->cipher);
        free(r->path);
        free(r);
    }
}

/* Fetches the chunks that hold a range, and writes its plaintext to `out`. */
static enum kl_rc read_range(struct kl__upload_reader *r, struct kl_crypto_range range, char *out,
    const struct kl_deadline *until, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf bytes = {0};
    const struct kl_crypto_range chunks = kl_crypto_locate(KL_CRYPTO_OBJECT, r->size, range);
    /* The header is verified together with the first chunk. */
    size_t before = chunks.offset == KL_CRYPTO_HEADER_BYTES ? KL_CRYPTO_HEADER_BYTES : 0;
    const struct kl_object_store_range stored = {chunks.offset - before, chunks.length + before};
    enum kl_rc rc = kl_object_store_get(r->blob, r->path, &stored, &bytes, until, err);
    if (rc == KL_E_NOT_FOUND || rc == KL_E_INVALID_INPUT || (rc == KL_OK && bytes.len != stored.length)) {
        return kl_fail(err, KL_E_CORRUPT, "the file is missing or too short");
    }
    KL_TRY(rc);
    if (before > 0) {
        KL_TRY(kl_crypto_check_header(kl_slice(bytes.data, before), r->header, err));
    }
    return kl_cipher_decrypt_range(&r->cipher, r->size, range, kl_slice_from(kl_buf_view(&bytes), before), out, err);
}

enum kl_rc kl__upload_read(struct kl__upload_reader *r, struct kl_crypto_range range, struct kl_buf *out,
    const struct kl_deadline *until, struct kl_err *err) {
    KL_TRY_ALLOC(kl_buf_reserve(out, range.length), err);
    enum kl_rc rc = read_range(r, range, out->data + out->len, until, err);
    if (rc == KL_E_CORRUPT && kl__replica_replace(r->engine, &r->stored, until)) {
        kl_err_clear(err);
        rc = read_range(r, range, out->data + out->len, until, err);
    }
    if (rc == KL_OK) {
        out->len += range.length;
    } else if (rc == KL_E_CORRUPT) {
        kl_err_prefix(err, "file %s in storage '%s'", r->path, r->stored.storage_id);
    }
    return rc;
}
