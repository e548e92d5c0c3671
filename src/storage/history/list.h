/* Listing a user's changes for system.changes, and verifying the history in a store. */
#ifndef KL_STORAGE_HISTORY_LIST_H
#define KL_STORAGE_HISTORY_LIST_H

#include "storage/history/history.h"
#include "storage/scan/user_records.h"

/* Parameters for listing the rows of system.changes. */
struct kl__change_list {
    struct kl_engine *engine;
    const struct kl_cat *cat;
    struct kl_snapshot *snap;
    const struct kl_session *session;
    const struct kl_deadline *until; /* deadline and cancellation flag; may be NULL */
    kl__visit_values *visit;
    void *ctx;
    int64_t after_id, upto_id; /* list only changes with after_id < id <= upto_id; 0 means no bound */
};
/* Calls l->visit for each change in the session's own scope and each visible change in the shared scope, oldest first.
 * A commit that wrote both scopes is one row. Stops at the first error and returns it. */
enum kl_rc kl__changes_list(const struct kl__change_list *l, struct kl_err *err);

/* Reads and checks every change record and entry of the scope. The store must not be written concurrently. Returns
 * KL_E_CORRUPT with a description of the first inconsistency. */
enum kl_rc kl__history_verify(
    struct kl_engine *e, const struct kl_cat *cat, const struct kl_scope *scope, struct kl_err *err);

#endif
