/* Rejects the transactions that no single Raft group could run. A transaction may either access one user's tables and
 * read SHARED tables, or read and write global data. The result never depends on where the users are stored.
 *
 * Each function adds to the footprint of the request's transaction, before the access takes place. With sharding, it
 * returns KL_E_CROSS_SHARD if the rules forbid the access. Without sharding, it only counts the transaction. The
 * functions run on the thread that owns the request. */
#ifndef KL_REQUEST_GROUPS_CROSS_SHARD_H
#define KL_REQUEST_GROUPS_CROSS_SHARD_H

#include "request/txn/stages.h"

/* Adds a statement of a transaction that has not started to run it. */
enum kl_rc kl__footprint_add_statement(struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err);
/* Adds a query or write that the current statement runs, such as one in a trigger. */
enum kl_rc kl__footprint_add_plan(struct kl__run *r, const struct kl_plan *p, struct kl_err *err);
/* Adds a table or sequence that the current statement writes or locks. */
enum kl_rc kl__footprint_add_write(struct kl__run *r, const struct kl_table *t, struct kl_err *err);
/* Adds an advisory lock, which is global data. */
enum kl_rc kl__footprint_add_advisory_lock(struct kl__run *r, struct kl_err *err);
/* Adds DDL or LOCK TABLE in an open transaction, or CREATE TABLE AS outside a transaction. */
enum kl_rc kl__footprint_add_ddl(struct kl__run *r, const struct kl_plan *p, struct kl_err *err);

#endif
