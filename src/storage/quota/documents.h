/* Accounting and removal of the documents of DOCUMENT columns. file/file.h describes their keys. */
#ifndef KL_STORAGE_QUOTA_DOCUMENTS_H
#define KL_STORAGE_QUOTA_DOCUMENTS_H

#include "storage/shard/writer.h"

/* A document in the batch of a writer thread or workspace. */
struct kl__document {
    struct kl__writer *writer;
    struct kl__shard *shard;
    const struct kl_scope *scope;
    uint32_t table;
    int64_t id;
};
/* Stores a document's size, or deletes that record if `bytes` is 0, and counts the difference toward the quotas of
 * `user`, which may be empty. May return KL_E_QUOTA. */
enum kl_rc kl__document_resize(const struct kl__document *d, struct kl_slice user, int64_t bytes, struct kl_err *err);
/* Deletes a document. Runs on the writer thread. */
enum kl_rc kl__document_forget(const struct kl__document *d, struct kl_err *err);
/* Deletes all versions of a document that no row references. Runs on the writer thread. */
enum kl_rc kl__document_forget_versions(const struct kl__document *d, struct kl_err *err);

#endif
