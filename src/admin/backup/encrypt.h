/* Chooses the key of each record in an encrypted backup. A record that belongs to a user is encrypted with the first
 * of that user's keys, and is omitted if that key is destroyed. All other records use the database key.
 *
 * The first file of an encrypted backup has these records, in the notation of backup.h:
 *
 *   'u'  s user | ids of all of the user's keys     under the user's key; the empty user is the database
 *   'o'  s user | id of the user's first key        under the database key; no id if the user is already erased
 *
 * An 'o' record exists only if a SHARED table names the user in its OWNER_COLUMN or as the uploader of a file. It lets
 * a restore apply ON_ERASE for a user whose other records cannot be decrypted. All functions may block. */
#ifndef KL_ADMIN_BACKUP_ENCRYPT_H
#define KL_ADMIN_BACKUP_ENCRYPT_H

#include "admin/backup/backup.h"
#include "admin/backup/keys.h"

#define KL__BACKUP_KEYS_FILE 1
enum kl__key_record { KL__KEYS_OF_USER = 'u', KL__KEY_OF_OWNER = 'o' };

/* ---- backups and logs ---- */

/* Fails if the database is encrypted and has no keyring. */
enum kl_rc kl__backup_require_keyring(struct kl_engine *e, struct kl_err *err);
/* Reads the ids of a user's keys into an empty buffer. They are those at the snapshot, because a later account may have
 * the same name. Assigns a key if there is none. Returns KL_E_NOT_FOUND if an erasure prevents that. */
enum kl_rc kl__backup_key_ids(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl_slice user, struct kl_buf *out, struct kl_err *err);
/* Reads the id of the first key of a row's owner into an empty buffer. Returns KL_E_NOT_FOUND if that is not a user. */
enum kl_rc kl__backup_owner_id(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl_slice name, struct kl_buf *out, struct kl_err *err);
/* Appends the value of the row's OWNER_COLUMN as text, or nothing if it has none. */
void kl__backup_row_owner(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_buf *out);
/* Callback that receives a record, and the user whose key must encrypt it. */
typedef enum kl_rc kl__visit_owned(void *ctx, struct kl_slice user, struct kl_slice record, struct kl_err *err);
/* Visits up to three versions of a change record of the shared scope: without names, with only the actor, and whole.
 * Each replaces the previous one in a restore, so the last one that can be decrypted remains. */
enum kl_rc kl__backup_change_versions(
    struct kl_slice record, int64_t id, kl__visit_owned *visit, void *ctx, struct kl_err *err);

/* ---- the backup job; without a master key, records are written as plaintext ---- */

/* Sets run->encryption, and starts the first file. */
enum kl_rc kl__backup_encryption_begin(struct kl__backup_run *run, struct kl_err *err);
/* Finishes the first file, and waits until the keyring has all pages. */
enum kl_rc kl__backup_encryption_end(struct kl__backup_run *run, struct kl_err *err);
/* Frees run->encryption. */
void kl__backup_encryption_free(struct kl__backup_run *run);
/* Sets *ret to true if the user's records are omitted because of an erasure. */
enum kl_rc kl__backup_omits(const struct kl__backup_run *run, struct kl_slice user, bool *ret, struct kl_err *err);
/* Appends a record of the user, or of the database if `user` is empty. */
enum kl_rc kl__backup_put(const struct kl__backup_run *run, struct kl_backup_out *out, struct kl_slice user,
    struct kl_slice record, struct kl_err *err);
/* Declares that the next record belongs to the scope. Writes a partition record if `is_new` is set, or if that record
 * starts a chunk (index.h). */
enum kl_rc kl__backup_enter_scope(const struct kl__backup_run *run, struct kl_backup_out *out,
    const struct kl_scope *scope, bool is_new, struct kl_err *err);
/* Writes an 'o' record, if the name is that of a user who has none yet. */
enum kl_rc kl__backup_add_owner(const struct kl__backup_run *run, struct kl_slice name, struct kl_err *err);
/* Adds the owners of a table's rows and tombstones. */
enum kl_rc kl__backup_add_owners(const struct kl__backup_run *run, struct kl_table *t, struct kl_err *err);

#endif
