/* Protects the rows of other users from migrations of USER tables. See migration.c. */
#ifndef KL_REQUEST_MIGRATION_MIGRATION_H
#define KL_REQUEST_MIGRATION_MIGRATION_H

#include "request/run.h"

/* Records the USER tables of a query that is about to run. The executor calls this for every query, including those of
 * triggers and functions, on the thread that owns the request. */
void kl__migration_note_query(struct kl__run *r, const struct kl_plan *query);
/* Records how the statement uses USER tables in r->open, if that is not NULL. Returns KL_E_UNSUPPORTED if this makes
 * the transaction a migration that skips the rows of other users. Called in the query pool, before the statement runs
 * and while the workspace is paused. */
enum kl_rc kl__migration_check(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
/* If the statement is an UPDATE or DELETE over all users, makes every later write to its table a conflict, because its
 * read set covers only the users who already have rows. Call before a serializable transaction takes its snapshot. */
enum kl_rc kl__migration_watch_all_users(
    struct kl__run *r, struct kl__workspace *ws, const struct kl__stmt *s, struct kl_err *err);
/* Returns true if `s` drops data after a query, or after writes in earlier transactions of its request. Such a
 * statement needs kl__migration_check even though no transaction is open. */
bool kl__migration_spans_request(const struct kl__run *r, const struct kl__stmt *s);

/* Returns true if the request is marked as a migration, by its session or its text, or as a scheduled job. */
bool kl__migration_is_marked(const struct kl__run *r);
/* Returns true if the request creates the missing namespace of a new table or type. Migrations and a client's own
 * statements over HTTP do, but DO blocks and scheduled jobs do not. */
bool kl__run_creates_namespaces(const struct kl__run *r);
/* Returns KL_E_UNSUPPORTED if the request is marked as a migration, and the plan of `s` uses the rows of a USER table
 * without EXECUTE AS, or copies one user's rows into a temporary table. Called on any thread that binds it. */
enum kl_rc kl__migration_check_marked(const struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
/* Does the same for a statement of a function, and for one of a trigger in a scheduled job. */
enum kl_rc kl__migration_check_nested(const struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);

/* Returns true if x is an administrator's UPDATE or DELETE that has matched no row of a USER table, so its result may
 * need a notice that other users' rows were not affected. */
bool kl__write_may_need_notice(const struct kl__write *x);
/* Sets x->skipped_other_users if other users have rows in the USER table that x writes. Called in the query pool,
 * because it reads storage. */
void kl__write_find_notice(struct kl_engine *e, struct kl__write *x);

extern const struct kl__task_kind kl__other_users_task; /* searches a Raft group for the rows of other users */

#endif
