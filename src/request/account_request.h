/* The statements that need auth.users (catalog/account_table.h), and the requests that maintain its rows. */
#ifndef KL_REQUEST_ACCOUNT_REQUEST_H
#define KL_REQUEST_ACCOUNT_REQUEST_H

#include "request/run.h"

/* The commit hook of a request that writes rows of auth.users. `apply` may write to the metadata shard. */
struct kl__account_hook {
    struct kl_exec_commit_hook hook;
    enum kl_rc (*apply)(struct kl__account_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err);
    bool skips_triggers;
    struct kl__erasure_hooks *erasure; /* set if the request is a statement of an erasure */
};
/* Makes `hook` the commit hook of x, and sets the session. In that session, auth.uid() is NULL, and only SHARED tables
 * are accessible. The request is exempt from size limits. */
void kl__account_request_init(struct kl_exec *x, struct kl__account_hook *hook);
/* Returns the hook of such a request, or NULL. */
const struct kl__account_hook *kl__account_hook_of(const struct kl_exec *x);

/* Returns true if a catalog has no relation named auth.users, or the server's table before the end of its first fill,
 * which sets its comment. */
bool kl__lacks_account_table(struct kl_catalog *catalog);
/* Returns true if the server must create or fill auth.users before the statement runs. `catalog` is the request's. */
bool kl__needs_account_table(const struct kl__run *r, const struct kl__stmt *s, struct kl_catalog *catalog);
/* If statement r->current needs that, creates the table in commits of its own, calls `then` with the result in r->rc,
 * and returns true. Called on the event loop. */
bool kl__run_await_account_table(struct kl__run *r, struct kl_catalog *catalog, void (*then)(struct kl__run *r));

#endif
