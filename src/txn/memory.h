/* Accounting for the memory of a workspace (txn.h), on the thread that uses it.
 *
 * The arenas of its private writer follow the transaction's charge automatically. The batches and arrays cannot fail to
 * grow, so they are charged afterwards, at short intervals. The copies that the commit makes are charged before it
 * starts, and always to the engine's write budget, so that an idle transaction reserves nothing for them.
 *
 * Followers and the replay of a log use no workspace, and therefore never reject a committed write. */
#ifndef KL_TXN_MEMORY_H
#define KL_TXN_MEMORY_H

#include "base/err.h"

struct kl__workspace;
struct kl__writer;
struct kl_change;

/* Brings the charge for the transaction's changes up to date. Returns an error with a hint if they do not fit, after
 * which the caller rolls the statement back. */
enum kl_rc kl__workspace_charge(struct kl__workspace *ws, struct kl_err *err);
/* Calls kl__workspace_charge if that is due, or if `c` is NULL. This is the private writer's charge_change callback. */
enum kl_rc kl__txn_charge_change(struct kl__writer *w, const struct kl_change *c, struct kl_err *err);
/* Adds the history entries of the changes to the batches, and charges them to the write budget. */
enum kl_rc kl__txn_put_history(struct kl__workspace *ws, struct kl_err *err);
/* Returns true if the writer's batches borrow the rows in a commit that uses no files. */
bool kl__txn_lends_rows(const struct kl__workspace *ws);
/* Reserves the memory for the commit of the sorted batches, until the workspace is freed. */
enum kl_rc kl__txn_charge_commit(struct kl__workspace *ws, struct kl_err *err);
/* Does the same for a commit that cannot use the files that were prepared for it. */
enum kl_rc kl__txn_charge_commit_without_files(struct kl__workspace *ws, struct kl_err *err);

#endif
