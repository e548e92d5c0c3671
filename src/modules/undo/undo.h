/* UNDO and SHOW CHANGE, which are based on the history that commits record (storage/history/history.h).
 *
 * An undo is an ordinary transaction in a workspace (txn/txn.h). It writes through dml/, so indexes, files, live
 * queries and topics are updated as usual, and it records history itself. Both statements run in the query pool. */
#ifndef KL_MODULES_UNDO_UNDO_H
#define KL_MODULES_UNDO_UNDO_H

#include "sql/plan/undo.h"
#include "txn/txn.h"

/* Limits an UNDO to one scope: the user's own if it has changes to undo, and otherwise the shared scope. */
struct kl__undo_pass {
    bool skips_own;           /* an earlier pass has handled the user's own scope */
    bool skips_shared;        /* another Raft group will handle the shared scope */
    bool has_own, has_shared; /* outputs: the scopes that have changes to undo */
};
struct kl__undo_call {
    struct kl_engine *engine;
    struct kl__context *ctx;
    const struct kl_plan_undo *plan;
    struct kl_snapshot *snap;
    /* receives the result rows and the end of the result; the caller has already called its `begin` */
    struct kl_sink *to;
    struct kl__undo_pass *pass;         /* NULL to undo both scopes in one transaction */
    struct kl__trigger_queue *triggers; /* receives the events for AFTER triggers */
    /* Fires and removes the events in `triggers`. */
    enum kl_rc (*fire_triggers)(const struct kl__undo_call *call, struct kl_err *err);
};
/* Runs an UNDO in the transaction `ws`, which must have no changes yet. `w` is the writer that kl__workspace_enter
 * returned. Sends result rows with the columns table_name, key, outcome and detail. Does not commit. */
enum kl_rc kl__undo(
    const struct kl__undo_call *call, struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
/* Runs SHOW CHANGE, and sends result rows with the columns table_name, key, operation, before and after. Returns
 * KL_E_NOT_FOUND if the change is unknown. */
enum kl_rc kl__show_change(const struct kl__undo_call *call, struct kl_err *err);

#endif
