/* The targets to which email links and logins with a provider redirect. Any thread. */
#ifndef KL_BASE_REDIRECT_H
#define KL_BASE_REDIRECT_H

#include "base/buf.h"

#define KL_REDIRECT_MAX 512 /* maximum length of a requested target in bytes */

/* Returns NULL if the text can be an allowed URL, and otherwise the rule that it violates, as a static string. */
const char *kl_redirect_check(const char *entry, bool is_first);
/* Returns `requested` if it matches one of the n > 0 allowed URLs, or has the HTTP origin of the first. Otherwise
 * returns the first. The allowed URLs must have passed kl_redirect_check. */
struct kl_slice kl_redirect_select(struct kl_slice requested, const char *const *allowed, size_t n);
/* Appends the target, extended with encoded query parameters and with another fragment. Either may be empty. */
void kl_redirect_put(struct kl_slice target, struct kl_slice query, struct kl_slice fragment, struct kl_buf *out);

#endif
