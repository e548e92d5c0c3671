/* SQLSTATEs that an application defines with RAISE. Such a code is stored among the fields of the error, so the result
 * of kl_err_sqlstate then borrows from the error. Implemented in err.c. */
#ifndef KL_BASE_ERR_CUSTOM_H
#define KL_BASE_ERR_CUSTOM_H

#include "base/err.h"

/* Sets the SQLSTATE of err, directly after kl_fail. Returns false unless `code` has five digits or capital letters. */
bool kl_err_set_sqlstate(struct kl_err *err, struct kl_slice code);
/* Sets a field that names an object, unless `name` is empty. It is truncated to 63 bytes, like an identifier. */
void kl_err_set_name(struct kl_err *err, enum kl_err_field field, struct kl_slice name);
/* Records that stored code has composed the message, so that any part of it may be a row's value. */
void kl_err_mark_raised(struct kl_err *err);
/* Returns true for such an error. */
bool kl_err_is_raised(const struct kl_err *err);

#endif
