/* Decides whether the error of a constraint may contain a table's values. Any thread. */
#ifndef KL_TXN_DML_HIDDEN_VALUES_H
#define KL_TXN_DML_HIDDEN_VALUES_H

#include "base/err.h"

struct kl__dml;
struct kl_engine;
struct kl_session;
struct kl_table;

/* Returns true if the session's requests are compared with the allowed statements (request/user_statements.h). */
bool kl_user_statements_apply(const struct kl_engine *e, const struct kl_session *session);
/* Returns true if an error of the running statement must omit the values of `t`, which may be another table than the
 * statement's. A key can contain stored values that the caller has neither sent nor may read. */
bool kl__dml_hides_values(const struct kl__dml *d, const struct kl_table *t);
/* Returns `rc`, the result of evaluating a check, a generated column or an index of the statement's table. If the error
 * can quote an operand that must be hidden, replaces its text, but not its SQLSTATE. */
enum kl_rc kl__dml_hide_operands(struct kl__dml *d, enum kl_rc rc);

#endif
