/* Declarations that the files of this directory share. All functions block. */
#ifndef KL_MODULES_FILES_INTERNAL_H
#define KL_MODULES_FILES_INTERNAL_H

#include "modules/files/files.h"
#include "txn/dml/dml.h"

/* ---- upload.c ---- */
/* Gets the size of the user's files outside the shard of `scope`, or 0 if files.user_bytes does not apply. */
enum kl_rc kl__files_used_elsewhere(struct kl_engine *e, const struct kl_cat *cat, const struct kl_scope *scope,
    struct kl_slice user, uint64_t *ret, struct kl_err *err);

/* ---- download.c ---- */
/* Finds a committed file that the statement's caller may copy from another table, and reads its record into the arena.
 * Returns KL_E_FILE_NOT_FOUND if there is none. */
enum kl_rc kl__file_find_original(
    const struct kl__dml *d, int64_t id, struct kl_arena *arena, struct kl_file_column_record *ret);
/* Opens the storage of f->about, and prepares to decrypt the content or to verify its checksum. */
enum kl_rc kl__file_open_content(struct kl_engine *e, struct kl_open_file *f, struct kl_err *err);

/* ---- copy.c ---- */
/* Implements kl__module.copy_file. */
enum kl_rc kl__file_copy(struct kl__dml *d, int64_t id);

#endif
