/* Releases the marks of kl_settings_mark. Any thread. */
#ifndef KL_SQL_SETTINGS_MARKS_H
#define KL_SQL_SETTINGS_MARKS_H

#include <stddef.h>

struct kl_settings;

/* Keeps the changes since a mark, to which the caller will no longer roll back. Frees the values that only this mark
 * has needed. Does nothing for a mark that a rollback or a commit has removed. */
void kl_settings_release(struct kl_settings *s, size_t mark);

#endif
