/* The log of a backup: what was committed from its moment on, until the next backup of its schedule. It lies with the
 * backup, in data/log/, and goes with it.
 *
 *   <first position>-<next position>-<microseconds since 1970>.log    each 20 digits; it has all that was committed
 *                                                                     before that time
 *
 * A file is records, integers little-endian:
 *   u32 length of the entry | u64 position of the next one | entry (log/entry.c) | u64 XXH3 of all before it
 *
 *   files/<SHA-256>    contents of files of FILE columns that came since the backup
 *
 * Positions are those of the store's log; in a cluster they are indexes of its log, and so the same at every leader. A
 * file begins where the one before it ends, or before that: after a write that may have failed, the next file has its
 * commits once more. The first one begins at the backup's position, or
 * before it. Everything here blocks. */
#ifndef KL_ENGINE_BACKUP_LOG_FOLDER_H
#define KL_ENGINE_BACKUP_LOG_FOLDER_H

#include "engine/backup/backup.h"

struct kl__log_folder; /* of a backup on this machine, in a storage, or at another server */
struct kl__log_place {
    const struct kl_backup_rules *rules;
    const char *location;
    uint16_t node; /* as in struct kl__backup_listed */
};
enum kl_rc kl__log_folder_open(struct kl_engine *e, const struct kl__log_place *place, struct kl_until until,
    struct kl__log_folder **ret, struct kl_err *err);
void kl__log_folder_close(struct kl__log_folder *f);                 /* accepts NULL */
struct kl_blob *kl__log_folder_blob(const struct kl__log_folder *f); /* the files of one on this machine, by name */
char *kl__log_temp_path(const struct kl_engine *e);                  /* for a file on its way; freed by the caller */

struct kl__log_file {
    uint64_t first, next;
    int64_t until_us;
    uint64_t from; /* what was committed before it is in the files before this one, or in the backup */
};
enum kl_rc kl__log_put(
    struct kl__log_folder *f, const struct kl__log_file *file, struct kl_slice records, struct kl_err *err);
/* In order, from the one that has `position` on, as far as they follow one another. Freed by the caller. */
enum kl_rc kl__log_files(
    struct kl__log_folder *f, uint64_t position, struct kl__log_file **ret, size_t *ret_n, struct kl_err *err);
/* The content of a file of a FILE column, as long as its storage has it. */
enum kl_rc kl__log_keep_file(struct kl__log_folder *f, const struct kl_file *file, struct kl_err *err);
/* Back into a storage, under another path. KL_E_NOT_FOUND: it was gone before it could be kept. */
enum kl_rc kl__log_bring_file(struct kl__log_folder *f, const struct kl_file *file, struct kl_err *err);
void kl__log_record(struct kl_buf *out, uint64_t next, struct kl_slice entry);
/* Each entry of a file from kl__log_files. Stops at the first code that is not KL_OK. KL_E_CORRUPT. */
typedef enum kl_rc kl__visit_entry(void *ctx, struct kl_slice entry, struct kl_err *err);
enum kl_rc kl__log_each(
    struct kl__log_folder *f, const struct kl__log_file *file, kl__visit_entry *visit, void *ctx, struct kl_err *err);

#endif
