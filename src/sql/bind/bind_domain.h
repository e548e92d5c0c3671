/* Binds the constraints of domains, for casts and variables. Those of columns are bound with the table's own. */
#ifndef KL_SQL_BIND_BIND_DOMAIN_H
#define KL_SQL_BIND_BIND_DOMAIN_H

#include "sql/bind/binder.h"
#include "sql/expr/domain_check.h"

/* Returns a table whose only column is *value, over which the conditions of a domain are bound. */
struct kl_table kl_sql__domain_row(struct kl_type base, struct kl_column *value);
/* Binds the constraints of the domain that a type name refers to, in the binder's arena. Sets *ret to NULL if the name
 * refers to another type, or to an array. If `bind` is NULL, the result describes the type, but cannot check
 * values. */
enum kl_rc kl_sql__bind_domain(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__TypeName *name,
    const struct kl_domain_check **ret, struct kl_err *err);

#endif
