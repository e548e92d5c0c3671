/* The index of a backup, with which a restore of one user or one SHARED table reads only the records that it needs.
 *
 * An indexed file is divided into *chunks* of about 64 KiB. Each starts with a record and, if the backup is encrypted,
 * with a block, and has its own digest. Each record has an *owner*: a user, the empty name for the shared scope, or one
 * of the names below. The index maps the hash of an owner to the chunks that have its records. A reader also receives
 * the other records of those chunks, and must filter them.
 *
 * The index exists since format 29, and consists of two files of records, whose integers are little-endian:
 *
 *   pages    u32 hash | u32 chunk, repeated and sorted    one record for each page, which is also a chunk
 *   root     'c'  u32 file | u32 bytes | digest           one for each chunk, numbered from 0 and in file order
 *            'p'  u32 chunk | u32 first hash | u32 last hash      one for each page
 *
 * The manifest has the number of the root, which follows the pages. A hash is the low half of the name's XXH3, so
 * the index does not contain the names of erased users. A digest is the XXH3 of the stored bytes, or their SHA-256
 * in an encrypted backup, where the seal authenticates the root and thereby each chunk. All functions may block. */
#ifndef KL_ADMIN_BACKUP_INDEX_H
#define KL_ADMIN_BACKUP_INDEX_H

#include "admin/backup/directory.h"

/* These owners are not valid user ids. */
#define KL_BACKUP_OWNER_ALL KL_S("/all")   /* every selection includes the record */
#define KL_BACKUP_OWNER_NONE KL_S("/none") /* no selection includes the record, so its chunk has no other owner */

/* ---- writing ---- */

/* Makes a new backup collect an index. If that exceeds its memory limit, the backup is completed without one. */
void kl_backup_index_begin(struct kl_backup *b);
/* The writers of the index's files. After a failure, the caller passes both to kl_backup_out_abort. */
struct kl_backup_index_files {
    struct kl_backup_out *pages, *root;
    uint32_t root_number;
};
/* Creates the index's files. Call it before creating the file that must be the last one. */
enum kl_rc kl_backup_index_reserve(struct kl_backup *b, struct kl_backup_index_files *files, struct kl_err *err);
/* Writes the index, after all indexed files have been finished. */
enum kl_rc kl_backup_index_end(struct kl_backup *b, struct kl_backup_index_files *files, struct kl_err *err);
/* Declares the owner of the next records. A file must have that for all of its records or for none. Sets *ret_is_first
 * if they are the first of a chunk or follow those of another owner, so that they cannot depend on earlier records. */
enum kl_rc kl_backup_out_set_owner(
    struct kl_backup_out *o, struct kl_slice owner, bool *ret_is_first, struct kl_err *err);

/* ---- reading an opened and unlocked backup ---- */

/* Limits later readers of the indexed files to the chunks of this owner and of KL_BACKUP_OWNER_ALL. Does nothing if the
 * backup has no index. The files of the index must be readable. */
enum kl_rc kl_backup_select(struct kl_backup *b, struct kl_slice owner, struct kl_err *err);
/* Makes later readers of the file receive all of its records again. */
void kl_backup_select_file(struct kl_backup *b, uint32_t number);
/* Returns true if a reader of the file reads only selected chunks. It verifies each before returning its records. */
bool kl_backup_is_selective(const struct kl_backup *b, uint32_t number);
/* Decodes the whole index, if there is one, and checks that its chunks cover their files. */
enum kl_rc kl_backup_index_verify(struct kl_backup *b, struct kl_err *err);

#endif
