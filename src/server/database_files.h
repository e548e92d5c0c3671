/* The directories of created databases. The functions block. `root` is the directory `databases` of the main database's
 * data directory:
 *
 *     ID/        a data directory, with the additional file `name`, which holds the database's name in UTF-8,
 *                and the file `flags`, whose only byte holds enum kl_database_flag (0 if it is missing)
 *     ID.tmp/    a database that is being created or dropped; it is removed at startup
 *
 * Renaming the directory commits a creation or a drop. */
#ifndef KL_SERVER_DATABASE_FILES_H
#define KL_SERVER_DATABASE_FILES_H

#include "sql/settings/created_database.h"

/* Returns the data directory of a database. The caller frees the string. */
char *kl_database_path(const char *root, uint32_t id);
/* Visits the stored databases, and removes unfinished ones. Succeeds if `root` does not exist. */
enum kl_rc kl_database_files_load(const char *root, kl_database_visit *visit, void *ctx, struct kl_err *err);
/* Stores an empty database, or a copy of the stopped database `source` if that is not 0. */
enum kl_rc kl_database_files_create(
    const char *root, uint32_t id, const struct kl_database_request *r, uint32_t source, struct kl_err *err);
/* Replaces the flags of a database atomically. */
enum kl_rc kl_database_files_set_flags(const char *dir, uint8_t flags, struct kl_err *err);
/* Replaces the name of a database atomically. */
enum kl_rc kl_database_files_set_name(const char *dir, struct kl_slice name, struct kl_err *err);
/* Removes a stopped database. After an error, it exists if and only if its kl_database_path does. */
enum kl_rc kl_database_files_drop(const char *root, uint32_t id, struct kl_err *err);

#endif
