/* Closes restored SHARED tables that may still have rows of erased users. A closed table has the access level DBA. The
 * same commit stores the level that the table gets back:
 *
 *   key     KL_META_RESTORED u8 | table id u32 be
 *   value   version u8 (1) | access level u8 | once reopened: the last closed schema version u32
 *
 * The record outlives the reopening, because a reader's catalog snapshot may be older than the store. */
#ifndef KL_STORAGE_WRITER_CLOSED_TABLES_H
#define KL_STORAGE_WRITER_CLOSED_TABLES_H

#include "storage/writer/writer.h"

struct kl_plan;

/* Returns true if the table, which may be NULL, is closed, or if its record cannot be read. Any thread. */
bool kl__table_is_closed(struct kl_engine *e, const struct kl_table *t);
/* Returns KL_E_PERMISSION_DENIED if the table is closed. Any thread. */
enum kl_rc kl__check_not_closed(struct kl_engine *e, const struct kl_table *t, struct kl_err *err);
/* Applies kl__check_not_closed to the tables whose rows a plan, which may be NULL, can return or copy. The access level
 * alone does not exclude administrators. */
enum kl_rc kl__check_plan_not_closed(struct kl_engine *e, const struct kl_plan *p, struct kl_err *err);
#define KL__CLOSED_POLL_MS 250
/* Returns true if a live query should be bound again after KL__CLOSED_POLL_MS, because a recently closed table may have
 * caused its error `rc`. `before` is a snapshot from before the binding. Any thread. */
bool kl__awaits_reopening(struct kl_engine *e, const struct kl_cat *before, enum kl_rc rc);
/* Closes a table, unless it is closed. Call in a catalog change, whose batch is `batch`. */
enum kl_rc kl__table_close(struct kl_engine *e, struct kl_batch *batch, struct kl_table *t, struct kl_err *err);
/* Reverts kl__table_close, but keeps an access level that an administrator has set since. Call in a catalog change. */
enum kl_rc kl__table_reopen(struct kl_engine *e, struct kl_batch *batch, struct kl_table *t, struct kl_err *err);
/* Deletes the records of dropped and replaced tables. Call on writer thread 0, in the commit of the catalog change. */
void kl__closed_tables_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after);

#endif
