/* Orders the actions of one ALTER TABLE. See alter_order.c. */
#ifndef KL_SQL_COMMAND_ALTER_ORDER_H
#define KL_SQL_COMMAND_ALTER_ORDER_H

#include "sql/command/parse.h"

/* Copies the n actions of the statement that `p` parses into `ret`, in the order in which they must run. `table` is
 * the unqualified name of the table. Returns KL_E_UNSUPPORTED if no order has PostgreSQL's meaning. */
enum kl_rc kl_sql__order_actions(const struct kl_parser *p, struct kl_slice table, const struct kl_sql_piece *pieces,
    size_t n, struct kl_sql_piece *ret);

/* Consumes one token, and returns the name that it spells, or an empty slice if it is not a name. */
struct kl_slice kl_sql__skip_token_as_name(struct kl_parser *p);

#endif
