/* The spelling of user ids in paths.
 *
 * Some storages treat different names as one. A disk may ignore case and Unicode normalization, and on Azure no path
 * component may end with a dot (source: "Naming and Referencing Containers, Blobs, and Metadata"). An id is *plain* if
 * it is ASCII without capitals, and ends with neither a dot nor a space. Any other id is followed by "%~" and 16 hex
 * digits of its hash. That sequence occurs in no escaped id. The files that were written before format 28 keep
 * their paths, which have no such suffix. Any thread. */
#ifndef KL_STORAGE_FILES_USER_PATHS_H
#define KL_STORAGE_FILES_USER_PATHS_H

#include "catalog/catalog.h"

#define KL__USER_SUFFIX "%~"
#define KL__USER_PATH_BYTES (3 * KL_USER_ID_MAX + 20)

enum kl__spelling {
    KL__SPELLING_CURRENT,
    KL__SPELLING_BARE, /* without the suffix */
};
/* Returns true if both spellings of the id are the same. */
bool kl__user_is_plain(struct kl_slice user);
/* Appends a user id to `out` as one path component, percent-encoding unsafe characters. */
void kl__user_path_put(struct kl_slice user, enum kl__spelling spelling, struct kl_buf *out);
/* Appends the id that a path component spells in either way. */
void kl__user_path_decode(const char *name, struct kl_buf *out);
/* Removes the dots that end the components of a path, as Azure does. */
void kl__path_trim_dots(char *path);
/* Appends the directory that a template yields for a table and a scope, with a final slash. Returns KL_E_TOO_LARGE if
 * it does not fit. */
enum kl_rc kl__template_expand(const char *template, const struct kl_table *t, const struct kl_scope *scope,
    enum kl__spelling spelling, struct kl_buf *out, struct kl_err *err);

#endif
