/* The steps of kl_sql__parse_stored, which parses an expression as the only output of a query. */
#ifndef KL_SQL_BIND_STORED_TEXT_H
#define KL_SQL_BIND_STORED_TEXT_H

#include "sql/bind/binder.h"

/* Marks a view's query that is correct only for callers who bypass policies (command/import_script.h). */
#define KL_PRIVATE_COMMENT "/* kalam: private */"

/* Returns the text `SELECT (expr)` in *ret, which is allocated in the arena. */
enum kl_rc kl_sql__as_select(struct kl_slice expr, struct kl_arena *arena, char **ret, struct kl_err *err);
/* Returns the expression if the tree is exactly `SELECT (expression)`, and otherwise NULL. This prevents the stored
 * text from escaping the parentheses. */
const PgQuery__Node *kl_sql__only_output(const PgQuery__ParseResult *tree);
/* Returns true if casting the string to a date or time reads the clock. */
bool kl_sql__is_clock_word(struct kl_slice s);

#endif
