/* Examines the code that a stored function can reach through calls and views, without running it. Any thread. */
#ifndef KL_SQL_DEPEND_CALLS_H
#define KL_SQL_DEPEND_CALLS_H

#include "catalog/routine.h"

/* Returns true if the function certainly neither writes nor locks rows, whatever its arguments and the data are. */
bool kl_function_only_reads(const struct kl_cat *cat, const char *ns, const struct kl_function *f);

/* Receives the qualifier as written, which may be empty, and the name. An error ends the search. */
typedef enum kl_rc kl_missing_call_fn(void *ctx, struct kl_slice ns, struct kl_slice name);
/* Calls `visit` for each reachable call of a function that does not exist, and returns its first error. */
enum kl_rc kl_function_each_missing_call(
    const struct kl_cat *cat, const char *ns, const struct kl_function *f, kl_missing_call_fn *visit, void *ctx);

#endif
