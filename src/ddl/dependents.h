/* Protects stored definitions from changes to the objects that they use. See dependents.c. */
#ifndef KL_DDL_DEPENDENTS_H
#define KL_DDL_DEPENDENTS_H

#include "ddl/ddl.h"

/* Completes an operation on the draft catalog: rewrites or drops the definitions that depend on what it has changed.
 * Fails with SQLSTATE 2BP01 if that is not possible or not allowed, and the caller must then abort the change. */
enum kl_rc kl__ddl_update_dependents(struct kl__ddl *d, struct kl_err *err);
/* Fails with SQLSTATE 2BP01 if the ALTER TABLE statement changes the type of a column that a view, policy or trigger
 * uses, and the session follows PostgreSQL's rules. This applies even if only the column's values change. */
enum kl_rc kl__ddl_check_type_change(struct kl__ddl *d, struct kl_err *err);
/* Checks that a restore into the draft catalog preserves the meaning of the definitions that it keeps. */
enum kl_rc kl__ddl_check_restored_dependents(struct kl_catalog *catalog, struct kl_err *err);
/* Fails if `a` changes the type of a column whose old values an expression of the table still depends on. */
enum kl_rc kl__ddl_check_cast_column(const struct kl_table *t, const struct kl_alter *a, struct kl_err *err);

#endif
