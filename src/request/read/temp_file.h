/* Temporary files for the large results of PostgreSQL connections, and the disk space that they may use.
 *
 * A file is a sequence of blocks, which are appended and can be read in any order. It has no name, so neither a crash
 * nor a backup preserves it. If the server encrypts its data, each file has a random key that exists only in memory,
 * and each block is a frame of crypto/crypto.h.
 *
 * A space may be used from any thread, and a file by one thread at a time. */
#ifndef KL_REQUEST_READ_TEMP_FILE_H
#define KL_REQUEST_READ_TEMP_FILE_H

#include "base/base.h"

struct kl_engine;
struct kl_kv;
struct kl_temp_space;
struct kl_temp_space_options {
    const char *dir;     /* must outlive the space */
    struct kl_kv *store; /* its writes have priority on the disk */
    bool encrypts;
    uint64_t user_bytes;     /* total size limit of one user's files, or 0 to derive it from the user's storage quota */
    uint64_t min_user_bytes; /* lower bound of a derived limit */
    struct kl_engine *engine; /* supplies the quotas */
};
/* Creates a space with a copy of the options. */
struct kl_temp_space *kl_temp_space_new(const struct kl_temp_space_options *o);
/* Frees a space whose files have been freed. Accepts NULL. */
void kl_temp_space_free(struct kl_temp_space *space);

struct kl_temp_file;
/* Creates an empty file that counts against the user's limit. `charge` accounts for its list of blocks. */
struct kl_temp_file *kl_temp_file_new(struct kl_temp_space *space, struct kl_slice user, struct kl_charge *charge);
/* Frees the file without blocking. Accepts NULL. */
void kl_temp_file_free(struct kl_temp_file *f);
/* Returns the number of blocks. Accepts NULL. */
size_t kl_temp_file_blocks(const struct kl_temp_file *f);
/* Appends a block. Returns KL_E_TOO_LARGE at the user's limit, and KL_E_DISK_FULL if the disk has too little space.
 * After an error, the file must not be appended to again. Waits for the disk. */
enum kl_rc kl_temp_file_append(struct kl_temp_file *f, struct kl_slice block, struct kl_err *err);
/* Replaces the contents of `out` with a block. Blocks are numbered from 0. Waits for the disk. */
enum kl_rc kl_temp_file_read(const struct kl_temp_file *f, size_t number, struct kl_buf *out, struct kl_err *err);

#endif
