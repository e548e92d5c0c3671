/* Rolls back the parameters that routines set (sql/func/routine_settings.h), together with their other work. Runs on
 * the thread that owns the request. */
#ifndef KL_REQUEST_SETTINGS_H
#define KL_REQUEST_SETTINGS_H

#include <stddef.h>

struct kl__run;

/* Returns a mark for the settings of the request's connection, or else for its own. */
size_t kl__settings_mark(struct kl__run *r);
/* Discards the changes since the mark. The mark 0 is the start of the transaction. */
void kl__settings_roll_back(struct kl__run *r, size_t mark);
/* Releases a mark, which the caller no longer needs. */
void kl__settings_release(struct kl__run *r, size_t mark);
/* Discards the changes that earlier attempts of the current statement or transaction have made. */
void kl__settings_begin_attempt(struct kl__run *r);
/* Keeps the changes of the current statement. If its transaction has ended, discards the request's local values. */
void kl__settings_end_statement(struct kl__run *r);

#endif
