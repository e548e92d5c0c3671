/* Protects concurrent writes from migrations that would destroy them. Called in the query pool. See validate.c. */
#ifndef KL_TXN_VALIDATE_H
#define KL_TXN_VALIDATE_H

#include "txn/txn.h"

/* Starts to track the writes to a table that the current statement alters or drops, where PostgreSQL would block them.
 * The client may have read the rows before the transaction had a workspace. */
enum kl_rc kl__workspace_note_ddl(
    struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, struct kl_err *err);
/* Records that the read set includes the rows of all users. Every later validation fails. */
void kl__workspace_reads_all_users(struct kl__workspace *ws);
/* Records that DDL has checked the rows of all users. Its commit validates them, but a rollback of the DDL has the
 * effect of kl__workspace_reads_all_users. */
void kl__workspace_checks_all_users(struct kl__workspace *ws);
/* Records that a statement has completed, and so may have copied rows of the partitions that are open. */
void kl__workspace_note_used(struct kl__workspace *ws);
/* Returns KL_E_CONFLICT if another transaction has written to the table since an earlier statement of this one used its
 * rows. Also checks the tables to which the statement has cascaded. Call after a TRUNCATE or a column rewrite, before
 * kl__workspace_leave. */
enum kl_rc kl__workspace_check_overwrite(const struct kl__workspace *ws, uint32_t table, struct kl_err *err);
/* Returns KL_E_CONFLICT if the current statement has replaced a row of a table that the transaction has altered, and
 * that row is newer than an earlier statement that used the table. Call before kl__workspace_leave. */
enum kl_rc kl__workspace_check_altered(const struct kl__workspace *ws, struct kl_err *err);

/* Returns true if a policy has read a table for one of the transaction's statements. Any thread. */
bool kl__workspace_has_policy_reads(const struct kl__workspace *ws);

/* Adds a primary key or unique entry of an open partition, or its absence, to the read set. After many such calls, adds
 * the whole partition instead. */
enum kl_rc kl__workspace_reads_entry(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user,
    enum kl_cf cf, const struct kl_key *key, struct kl_err *err);
/* Makes every later row that an UPDATE or DELETE would match a conflict. `ev` has the statement's values. The statement
 * must not be rolled back, and the workspace must end with the request. Returns false if the caller must add the
 * ranges of the search to the read set instead. */
bool kl__workspace_reads_matches(struct kl__workspace *ws, struct kl_plan *p, struct kl_eval *ev);
/* Adds those of the recorded searches that concern an open partition to the read set. */
void kl__workspace_reads_ranges(
    struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, const struct kl_reads *reads);
/* Pauses the workspace, and also releases the snapshot that it would retain to validate those searches. */
void kl__workspace_release_snapshots(struct kl__workspace *ws);

/* Acquires the locks on updated rows that were deferred until the commit. Returns KL_E_LOCKED if `locker` must wait. */
enum kl_rc kl__workspace_lock_updates(struct kl__workspace *ws, struct kl__locker *locker);
/* Returns true if a commit since the snapshot may have locked rows of the open tables without changing them. Only
 * rows that were inserted at or after origin_seq count. */
bool kl__workspace_may_miss_lockers(const struct kl__workspace *ws, int64_t origin_seq);
/* Marks the snapshot as stale if another transaction has since written to the user's partition of t. */
enum kl_rc kl__workspace_require_fresh(
    struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user, struct kl_err *err);
/* Returns true if that has happened, so that the statement must run again, and clears the mark. */
bool kl__workspace_take_stale(struct kl__workspace *ws);
/* Returns the same result without resetting it. */
bool kl__workspace_is_stale(const struct kl__workspace *ws);

#endif
