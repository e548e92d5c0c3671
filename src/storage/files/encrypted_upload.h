/* Reads the plaintext of an encrypted upload from its storage. The functions block. */
#ifndef KL_STORAGE_FILES_ENCRYPTED_UPLOAD_H
#define KL_STORAGE_FILES_ENCRYPTED_UPLOAD_H

#include "crypto/crypto.h"
#include "storage/files/replicas.h"

struct kl__upload_reader;
/* Creates a reader, which borrows the storage and the file's header. */
enum kl_rc kl__upload_reader_new(struct kl_engine *e, struct kl__open_storage *storage,
    const struct kl_file_column_record *f, struct kl__upload_reader **ret, struct kl_err *err);
/* Frees the reader. Accepts NULL. */
void kl__upload_reader_free(struct kl__upload_reader *r);
/* Appends a range that lies within the file. Returns KL_E_CORRUPT if the object was modified or replaced, and no other
 * node has an intact copy. */
enum kl_rc kl__upload_read(struct kl__upload_reader *r, struct kl_crypto_range range, struct kl_buf *out,
    const struct kl_deadline *until, struct kl_err *err);

#endif
