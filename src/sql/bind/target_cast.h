/* Gives the untyped literals and parameters in the source query of a write the types of their target columns. */
#ifndef KL_SQL_BIND_TARGET_CAST_H
#define KL_SQL_BIND_TARGET_CAST_H

#include "sql/bind/binder.h"

/* Wraps an untyped literal or parameter in a cast to `type`. Returns any other node unchanged. */
enum kl_rc kl_sql__cast_untyped(
    struct kl_binder *b, PgQuery__Node *val, struct kl_type type, PgQuery__Node **ret, struct kl_err *err);
/* Marks a select list entry of an INSERT's source whose position is unknown until a preceding * is expanded. The entry
 * must be a copy that the parser does not free. */
void kl_sql__defer_target_cast(PgQuery__ResTarget *entry);
/* Returns the value of the entry that yields output `position`, with the cast if that was deferred. */
enum kl_rc kl_sql__output_value(
    struct kl_binder *b, const PgQuery__ResTarget *entry, size_t position, PgQuery__Node **ret, struct kl_err *err);
/* Marks a copied VALUES list as the whole source of an INSERT. */
void kl_sql__mark_source_values(PgQuery__SelectStmt *values);
/* If the list is marked and the cells of a column have different types, converts each one to the type of its target. */
enum kl_rc kl_sql__assign_cells(struct kl_binder *b, const PgQuery__SelectStmt *values, size_t position,
    struct kl_expr **cells, struct kl_err *err);

#endif
