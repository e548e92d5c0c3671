/* The log of a backup, which contains the commits from the backup's snapshot until the next backup of the same
 * schedule. It is stored in the backup's data/log/ directory, and is removed with the backup.
 *
 *   <first position>-<next position>-<microseconds since 1970>.log    each number has 20 digits; the log is
 *                                                                     complete up to that time
 *   files/<SHA-256>    contents of files that were added to FILE columns since the backup
 *
 * A log file is a sequence of records with little-endian integers:
 *   u32 entry length | u64 position of the next entry | entry (commit/entry.c) | u64 XXH3 of the preceding fields
 * The log of an encrypted backup has the format of log_blocks.h instead, and names contents after their salt.
 *
 * On a single server, positions refer to the store's log. In a cluster, they are indexes in the cluster's log, so they
 * are the same on every leader. A file starts where the previous one ends, or earlier: after a write that may have
 * failed, the next file repeats its commits. The first file starts at or before the backup's position. These functions
 * do blocking I/O. */
#ifndef KL_ADMIN_BACKUP_LOG_DIR_H
#define KL_ADMIN_BACKUP_LOG_DIR_H

#include "admin/backup/backup.h"

struct kl__log_dir; /* the log directory of a backup that is local, in a storage, or on another node */
struct kl__log_location {
    const struct kl_backup_rules *rules;
    const char *location;
    uint16_t node; /* the other node that stores the backup; 0 if this node can access it directly */
};
/* Opens the log directory of a backup, and creates it if a local backup has none. `until` limits all later operations
 * on it. The caller closes *ret with kl__log_dir_close. */
enum kl_rc kl__log_dir_open(struct kl_engine *e, const struct kl__log_location *source, struct kl_deadline until,
    struct kl__log_dir **ret, struct kl_err *err);
/* Returns true if `b` is local and has no log directory. A reader must then not open it, because that creates it. */
bool kl__log_is_absent(const char *location, const struct kl_backup *b);
/* Closes the log directory and removes any downloaded copies. Accepts NULL. */
void kl__log_dir_close(struct kl__log_dir *f);
/* Returns the blob store through which the files of a local log are accessed by name. `f` owns it. */
struct kl_object_store *kl__log_dir_blob(const struct kl__log_dir *f);
/* Returns a new path for a temporary file that is being transferred. The caller frees it. */
char *kl__log_temp_path(const struct kl_engine *e);

struct kl__log_file {
    uint64_t first, next;
    int64_t until_us;
    uint64_t from; /* commits before this position are already in earlier files or in the backup */
};
/* Stores `records`, which kl__log_encode_record or kl__log_encrypt produced, as a new log file that is named after
 * `file`. */
enum kl_rc kl__log_put(
    struct kl__log_dir *f, const struct kl__log_file *file, struct kl_slice records, struct kl_err *err);
/* Lists the log files in order, from the one that contains `position` up to the first gap. The caller frees *ret. */
enum kl_rc kl__log_files(
    struct kl__log_dir *f, uint64_t position, struct kl__log_file **ret, size_t *ret_n, struct kl_err *err);
/* Returns true if kl__log_files has omitted files that follow a gap. */
bool kl__log_has_gap(const struct kl__log_dir *f);
/* Sets the error for the gap after the `n` files from kl__log_files, and returns KL_E_CORRUPT. */
enum kl_rc kl__log_fail_gap(const struct kl_backup *b, const struct kl__log_file *files, size_t n, struct kl_err *err);
/* Copies the content of a file in a FILE column into the log, unless the log already has it. Returns KL_OK without
 * copying if the content is no longer in its storage. */
enum kl_rc kl__log_save_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err);
/* Copies a file's content from the log to the storage and path in `file`. Returns KL_E_NOT_FOUND if the content was
 * deleted before the log could copy it. */
enum kl_rc kl__log_restore_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err);
/* Verifies a file's content in the log. Returns KL_E_NOT_FOUND if it is missing, which is not corruption, because a
 * file can be deleted before it is copied. */
enum kl_rc kl__log_verify_file(struct kl__log_dir *f, const struct kl_file_column_record *file, struct kl_err *err);
/* Appends a checksummed record for a log entry to `out`. `next` is the position of the following entry. */
void kl__log_encode_record(struct kl_buf *out, uint64_t next, struct kl_slice entry);
/* Callback that receives one log entry, which is valid only during the call. */
typedef enum kl_rc kl__visit_entry(void *ctx, struct kl_slice entry, struct kl_err *err);
/* Calls `visit` for each entry of a file from kl__log_files, skipping entries before file->from. Stops at the first
 * result other than KL_OK and returns it. Returns KL_E_CORRUPT if the file is corrupt or truncated. If the log's backup
 * `b` is encrypted, it must be unlocked. */
enum kl_rc kl__log_each(struct kl__log_dir *f, const struct kl_backup *b, const struct kl__log_file *file,
    kl__visit_entry *visit, void *ctx, struct kl_err *err);

#endif
