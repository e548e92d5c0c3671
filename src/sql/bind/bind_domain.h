/* Binds the constraints of domains, for casts and variables. Those of columns are bound with the table's own. */
#ifndef KL_SQL_BIND_BIND_DOMAIN_H
#define KL_SQL_BIND_BIND_DOMAIN_H

#include "sql/bind/binder.h"
#include "sql/expr/domain_check.h"

/* Binds a condition on VALUE, which has the type `base`. */
enum kl_rc kl_sql__bind_domain_condition(struct kl_type base, const char *sql, struct kl_time_settings time,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Binds the constraints of the domain that a type name refers to, in the binder's arena. Sets *ret to NULL if the name
 * refers to another type, or to an array. */
enum kl_rc kl_sql__bind_domain(
    struct kl_binder *b, const PgQuery__TypeName *name, const struct kl_domain_check **ret, struct kl_err *err);

#endif
