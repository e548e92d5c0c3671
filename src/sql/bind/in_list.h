/* The typing rule for IN lists. */
#ifndef KL_SQL_BIND_IN_LIST_H
#define KL_SQL_BIND_IN_LIST_H

#include "sql/bind/binder.h"

/* Returns true if e is IN or NOT IN with several items, all of which are literals or parameters. PostgreSQL casts these
 * to their common type with the left operand, so a REAL 0.1 is IN (0.1, 0.2) although it does not equal 0.1. */
bool kl_sql__is_in_constants(const PgQuery__AExpr *e);

#endif
