/* Plans the use of vector indexes for the ORDER BY and LIMIT of a query. */
#ifndef KL_SQL_BIND_ACCESS_NEAREST_H
#define KL_SQL_BIND_ACCESS_NEAREST_H

#include "sql/bind/query.h"

/* Adds a vector search to the path of the first table of `sel`, if the query allows one. */
enum kl_rc kl_sql__plan_nearest(const struct kl_sql_ctx *ctx, const struct kl_access_input *in,
    const struct kl_select *sel, struct kl_access_path *path, struct kl_err *err);
/* Returns true if a vector index of the relation can provide the first sort key of the query. */
bool kl_sql__has_nearest_order(struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r);

#endif
