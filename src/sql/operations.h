/* Matches a statement with the allowed operations (catalog/allow_list.h). Only the lexer reads the statement, so an
 * unlisted one never reaches a parser. These are the forms, which the SDKs generate:
 *
 *   INSERT INTO table {(column, ...) VALUES (value, ...) | DEFAULT VALUES} [RETURNING *]
 *   UPDATE table SET column = value, ... WHERE column = $n AND ... [RETURNING *]
 *   DELETE FROM table WHERE column = $n AND ... [RETURNING *]
 *   SELECT * [, _seq] FROM table [WHERE filter AND ...] [ORDER BY column [ASC | DESC], ...] [LIMIT $n]
 *   SELECT column, ... FROM table LIMIT 0
 *   SELECT function(argument => $n, ...) [r]
 *   SELECT * FROM function(argument => $n, ...)
 *
 *   value:   $n [::DOUBLE] | FILE('name') | DEFAULT (only in INSERT)
 *   filter:  column {= $n | = ANY($n) | IS NULL}
 *
 * Parameters are numbered consecutively, so none gets its type from another use. There are no comments, which could be
 * directives. No list repeats a column, which bounds the work. Any thread. */
#ifndef KL_SQL_OPERATIONS_H
#define KL_SQL_OPERATIONS_H

#include "auth/auth.h"
#include "catalog/allow_list.h"

struct kl_operation_request {
    struct kl_slice ns; /* default namespace */
    struct kl_slice sql;
    bool may_call;
};

/* Returns true if an allowed operation admits the statement. Otherwise, if it has an SDK's form and quoting, and its
 * objects exist, appends the ALLOW statement that it needs to `suggestion`, which may be NULL. */
bool kl_sql_match_operation(
    const struct kl_cat *cat, const struct kl_operation_request *request, struct kl_buf *suggestion);
/* Adds a column and a hint to the error of an unlisted INSERT, if only columns that UPDATE allows make it unlisted. */
void kl_sql_explain_unlisted(const struct kl_cat *cat, const struct kl_operation_request *request, struct kl_err *err);
/* Returns the error that keeps the role `user` from using an allowed operation of the table, or KL_OK. */
enum kl_rc kl_sql_check_operation(struct kl_cat *cat, const struct kl_table *t, unsigned operation, struct kl_err *err);
/* Does the same for an allowed function of the namespace `ns`. */
enum kl_rc kl_sql_check_allowed_call(
    const struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_err *err);

/* Returns a session with the role `user` that belongs to no account. It can only bind statements. */
struct kl_session kl_sql_any_user(void);
/* Returns true if an INSERT fails unless it or a trigger supplies a value for the column. */
bool kl_sql_column_is_required(const struct kl_column *c);
/* Receives an example, which is valid only during the call. */
typedef enum kl_rc kl_sql_visit_example(void *ctx, struct kl_slice sql, struct kl_err *err);
/* Visits the extreme forms of an allowed operation: with the most and the fewest columns that users may write, and
 * with each unique key. An example may be repeated, and the table need not admit it. */
enum kl_rc kl_sql_each_example(
    const struct kl_table *t, unsigned operation, kl_sql_visit_example *visit, void *ctx, struct kl_err *err);
/* Does the same for an allowed function of the namespace `ns`, with combinations of its optional arguments. */
enum kl_rc kl_sql_each_call_example(
    const char *ns, const struct kl_function *f, kl_sql_visit_example *visit, void *ctx, struct kl_err *err);

#endif
