/* Rejects a query over all users that would match the rows of different users by accident. Any thread. */
#ifndef KL_SQL_BIND_USER_JOINS_H
#define KL_SQL_BIND_USER_JOINS_H

#include "sql/bind/query.h"

/* Fails if the statement whose top-level query is q combines USER tables without a condition on their `_user`. */
enum kl_rc kl_planner__check_user_joins(struct kl_planner *p, const struct kl_query_block *q);

#endif
