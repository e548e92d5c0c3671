/* Binds the functions and types of PostgreSQL's system catalog. They are available only in queries, because the engine
 * builds the catalog for each query that needs it. */
#ifndef KL_SQL_BIND_BIND_CATALOG_H
#define KL_SQL_BIND_BIND_CATALOG_H

#include "sql/bind/binder.h"
#include "sql/expr/catalog.h"

/* Returns true if the expressions that `b` binds may use the catalog. */
static inline bool kl_sql__has_catalog(const struct kl_binder *b) { return b->scope != NULL || b->is_select; }
/* Records that the query reads the catalog, whose contents depend on the session. */
static inline void kl_sql__use_catalog(struct kl_binder *b) { b->uses |= KL_USES_CATALOG | KL_USES_SESSION; }

/* Binds a call of a scalar function of pg_functions.def, or of current_schema(). The arguments are bound with `bind`.
 * Sets *ret to NULL for any other function, and if the catalog is not available. */
enum kl_rc kl_sql__bind_catalog_call(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Binds a built-in SQL expression in which #n or $n stands for args[n - 1]. */
enum kl_rc kl_sql__bind_template(struct kl_binder *b, kl_sql__bind_fn *bind, const char *template,
    struct kl_expr **args, struct kl_expr **ret, struct kl_err *err);
/* Binds CURRENT_SCHEMA or CURRENT_CATALOG. */
enum kl_rc kl_sql__bind_catalog_value(
    struct kl_binder *b, const PgQuery__SQLValueFunction *f, struct kl_expr **ret, struct kl_err *err);
/* Returns the type that a client should send for argument i of a catalog function, or KL_T_NULL for a string. */
struct kl_type kl_sql__catalog_argument_type(struct kl_slice function, size_t i);
/* Makes the statement's outputs of regclass and similar types return names. Clients still see the original types.
 * An output that is inserted into an integer column remains an OID. */
enum kl_rc kl_sql__output_oid_names(struct kl_binder *b, struct kl_select *sel, struct kl_err *err);

#endif
