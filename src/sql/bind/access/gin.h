/* The choice of a GIN index for a filter. */
#ifndef KL_SQL_BIND_ACCESS_GIN_H
#define KL_SQL_BIND_ACCESS_GIN_H

#include "sql/bind/binder.h"

/* Sets *ret to a search of the first GIN index that serves a part of in->filter, or to NULL. It is in in->arena. */
enum kl_rc kl_sql__find_gin_search(
    const struct kl_access_input *in, const struct kl_access_search **ret, struct kl_err *err);

#endif
