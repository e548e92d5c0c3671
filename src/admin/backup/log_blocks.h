/* The log files of an encrypted backup (log_dir.h), which consist of blocks and a seal (keys.h). The blocks of one key
 * form a stream. A user's stream is a sequence of `s operation`. The stream of the database key has the commit order:
 *
 *   'o' | s operation                   an operation that does not belong to a user
 *   'u' | key id                        the next operation in the stream of that key, unless the key is destroyed
 *   's' | u16 shard | i64 last _seq | u64 number | i64 microseconds      ends a section
 *   'e' | u64 position of the next entry                                 ends an entry
 *
 * Integers are little-endian, and operations are those of kl_entry_encode_op. The seal's text is:
 *
 *   i64 time of the backup | the three numbers in the file's name, u64 each | SHA-256 of the blocks before the seal
 *
 * Operations that no restore uses are omitted, such as login sessions, audit records and key pages. The records of
 * encrypt.h are added as operations on the meta key `KL_META_KEYS | kind | user`. These functions may block. */
#ifndef KL_ADMIN_BACKUP_LOG_BLOCKS_H
#define KL_ADMIN_BACKUP_LOG_BLOCKS_H

#include "admin/backup/keys.h"
#include "admin/backup/log_dir.h"

#define KL__LOG_FILE_MAX ((size_t)16 << 30)

/* The state that is kept between the files of one log. */
struct kl__log_encryption {
    struct kl_crypto_key_id key; /* the backup's database key */
    int64_t taken_us;            /* the backup's time */
    /* Maps ids to references to the tables with an OWNER_COLUMN, which may be dropped before the file is written. */
    struct kl_map tables;
};
/* Replaces x->tables with those of the current catalog. Call at the start of each file. */
void kl__log_encryption_refresh(struct kl__log_encryption *x, struct kl_engine *e);
/* Releases x->tables. */
void kl__log_encryption_deinit(struct kl__log_encryption *x);

/* Writes the file for `records`, which kl__log_encode_record produced, to an empty buffer. Fails if the keyring lacks
 * a change to the pages and cannot be updated. */
enum kl_rc kl__log_encrypt(struct kl__log_encryption *x, struct kl_engine *e, const struct kl__log_file *file,
    struct kl_slice records, struct kl_buf *out, struct kl_err *err);
/* Implements kl__log_each for the contents of a log file of an unlocked backup. */
enum kl_rc kl__log_decrypt(const struct kl_backup *b, const struct kl__log_file *file, struct kl_slice bytes,
    kl__visit_entry *visit, void *ctx, struct kl_err *err);

#endif
