/* Accounting and removal of the documents of DOCUMENT columns. file_column/file_column.h describes their keys. */
#ifndef KL_STORAGE_QUOTA_DOCUMENTS_H
#define KL_STORAGE_QUOTA_DOCUMENTS_H

#include "storage/writer/writer.h"

#define KL__DOCUMENT_EMPTY_BYTES 256 /* the size that is charged for a version without content */

/* Returns a random id for the next version of the document `previous`, or for a new document if that is 0. */
int64_t kl__document_new_id(int64_t previous);
/* Builds the key under which an unreferenced version stores the OWNER_COLUMN of its last row, as text. */
void kl__document_owner_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id);
/* Deletes the unreferenced versions in a SHARED table whose last owner is a key of `owners`. Waits for the commits. */
enum kl_rc kl__documents_erase(struct kl_engine *e, uint32_t table, const struct kl_map *owners, struct kl_err *err);

/* A document in the batch of a writer thread or workspace. */
struct kl__document {
    struct kl__writer *writer;
    struct kl__shard *shard;
    const struct kl_scope *scope;
    uint32_t table;
    int64_t id;
};
/* Reads a document's size, which is 0 if it does not exist, and adds the size to the read set. */
enum kl_rc kl__document_size(const struct kl__document *d, int64_t *ret, struct kl_err *err);
/* Stores a document's size, or deletes that record if `bytes` is 0, and counts the difference toward the quotas of
 * `user`, which may be empty. May return KL_E_QUOTA. */
enum kl_rc kl__document_resize(const struct kl__document *d, struct kl_slice user, int64_t bytes, struct kl_err *err);
/* Deletes a document. Runs on the writer thread. */
enum kl_rc kl__document_forget(const struct kl__document *d, struct kl_err *err);
/* Deletes all versions of a document that no row references. Runs on the writer thread. */
enum kl_rc kl__document_forget_versions(const struct kl__document *d, struct kl_err *err);

#endif
