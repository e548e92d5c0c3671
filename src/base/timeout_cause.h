/* Distinguishes a timeout that other work or a slow storage has caused from one of a statement that is too slow by
 * itself. The mark is stored among the fields of the error. Implemented in err.c. */
#ifndef KL_BASE_TIMEOUT_CAUSE_H
#define KL_BASE_TIMEOUT_CAUSE_H

#include "base/err.h"

/* Records that the statement did not cause its timeout, so a retry may succeed. Call it after kl_fail. */
void kl_err_mark_delayed(struct kl_err *err);
/* Returns true for such an error. */
bool kl_err_is_delayed(const struct kl_err *err);

#endif
