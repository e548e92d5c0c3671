/* The erasure receipts that a schedule stores beside its backups, so that a restore on another server applies them.
 *
 *   <location>/<schedule>.erasures    format u8 1 | s key | s value | ... | u64 le XXH3 of the preceding bytes
 *
 * The keys and values are erasure records, and `s` is a LEB128 length followed by the bytes. The file exists only after
 * the first erasure. It never loses a receipt, because it may also serve the backups of an earlier server. A server
 * with encryption writes none: the file would reveal names, and the keyring already keeps users erased. */
#ifndef KL_ADMIN_BACKUP_RECEIPTS_H
#define KL_ADMIN_BACKUP_RECEIPTS_H

#include "admin/backup/restore/restore.h"
#include "modules/users/erasure/erasure.h"

#define KL__RECEIPTS_PART "erasures" /* the name under which other nodes fetch the file (peer.h) */

/* Creates the state of the task that writes the files. Free it with free(), after the log reader thread has stopped. */
struct kl__receipt_writer *kl__receipt_writer_new(struct kl_engine *e);
/* Has the log reader thread update the files of all active schedules. Called once a second on every node. */
void kl__receipts_poll(struct kl_engine *e);

/* Opens the file that belongs to a local backup. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl__receipts_open(const struct kl_backup_rules *rules, const char *backup, int *ret_fd, struct kl_err *err);
/* Initializes `out`, and reads the file that belongs to a backup into it, if there is one. Blocks. */
enum kl_rc kl__receipts_load(struct kl_engine *e, const struct kl_backup_rules *rules, const char *backup,
    const _Atomic bool *stop, struct kl_buf *out, struct kl_err *err);
/* Visits the loaded receipts that this server does not have. */
enum kl_rc kl__receipts_each(struct kl__restore_run *run, kl__erasure_visit *visit, void *ctx, struct kl_err *err);
/* Stores those receipts on this server, unless an account has their name. Blocks. */
enum kl_rc kl__receipts_import(struct kl__restore_run *run, struct kl_err *err);

#endif
