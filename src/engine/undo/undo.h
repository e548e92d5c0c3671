/* UNDO and SHOW CHANGE, over the history that commits have left (engine/history/history.h).
 *
 * An undo is an ordinary transaction in a workspace (txn/txn.h). It writes through the code of dml/, so indexes, files,
 * live queries and topics follow, and it keeps history itself. Both run in the query pool. */
#ifndef KL_ENGINE_UNDO_UNDO_H
#define KL_ENGINE_UNDO_UNDO_H

#include "engine/txn/txn.h"
#include "sql/plan/undo.h"

struct kl__undo_call {
    struct kl_engine *engine;
    struct kl__context *ctx;
    const struct kl_plan_undo *plan;
    struct kl_snapshot *snap;
    struct kl_sink *to; /* has begun; gets the rows and their end */
};
/* w: the writer of ws, which is entered and has no changes yet. Rows: table_name, key, outcome, detail. */
enum kl_rc kl__undo(
    const struct kl__undo_call *call, struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
/* Rows: table_name, key, operation, before, after. */
enum kl_rc kl__show_change(const struct kl__undo_call *call, struct kl_err *err);

#endif
