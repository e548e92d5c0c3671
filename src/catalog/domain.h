/* Domains: base types with a default and constraints. They are stored and changed like enums (user_type.h).
 *
 * A column has the base type, and holds a copy of the domain. Its constraints follow the table's own in
 * kl_table.checks, so the code that enforces or validates those handles both. Their expressions use only built-in
 * functions and types, so they mean the same in every namespace, and depend on nothing. Any thread. */
#ifndef KL_CATALOG_DOMAIN_H
#define KL_CATALOG_DOMAIN_H

#include "catalog/catalog.h"

#define KL_DOMAIN_CHECKS_MAX 16
#define KL_DOMAIN_VALUE "value" /* the name of the checked value in a condition */

struct kl_domain {
    struct kl_type base; /* never an enum */
    bool not_null;
    const char *default_sql;       /* empty if there is no default */
    const struct kl_check *checks; /* sorted by name, which is the order in which PostgreSQL tests them */
    size_t n_checks;
};

/* Returns the number of constraints, including NOT NULL. */
static inline size_t kl_domain_n_constraints(const struct kl_domain *d) { return d->not_null + d->n_checks; }
/* Returns constraint i of a domain. NOT NULL comes first, as a check with an empty name. */
struct kl_check kl_domain_constraint(const struct kl_user_type *type, size_t i);
/* Returns the column that VALUE stands for in t->checks[i], or NULL if that is the table's own constraint. */
const struct kl_column *kl_domain_checked_column(const struct kl_table *t, size_t i);
/* Returns KL_E_CONSTRAINT with PostgreSQL's error for a value that violates a constraint of a domain. */
enum kl_rc kl_domain_fail(const struct kl_check *constraint, struct kl_err *err);

/* Returns true if neither the column nor its domain is NOT NULL. */
bool kl_column_accepts_null(const struct kl_column *c);
/* Returns the expression that computes a column's default, which may be that of its domain. The result is empty if the
 * column has no default, or one of another kind than KL_DEFAULT_EXPR. */
struct kl_slice kl_column_default_sql(const struct kl_column *c);

#endif
