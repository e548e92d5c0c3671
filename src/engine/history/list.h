/* All of one user's changes, or all of a store's. */
#ifndef KL_ENGINE_HISTORY_LIST_H
#define KL_ENGINE_HISTORY_LIST_H

#include "engine/history/history.h"
#include "engine/scan/user_records.h"

/* The rows of system.changes, oldest first: the changes of the session's own scope and those of the shared one that are
 * shown to it. A commit that wrote both is one row. */
struct kl__change_list {
    struct kl_engine *engine;
    const struct kl_cat *cat;
    struct kl_snapshot *snap;
    const struct kl_session *session;
    const struct kl_until *until; /* may be NULL */
    kl__visit_values *visit;
    void *ctx;
    int64_t after_id, upto_id; /* only changes above the first and up to the second are listed; 0: no bound */
};
enum kl_rc kl__changes_list(const struct kl__change_list *l, struct kl_err *err);

/* For a store that nobody writes: reads every record and entry of the scope. KL_E_CORRUPT says what does not fit. */
enum kl_rc kl__history_verify(
    struct kl_engine *e, const struct kl_cat *cat, const struct kl_scope *scope, struct kl_err *err);

#endif
