/* Rewrites expressions that involve enums. See
 * bind_enum.c for the rewrite rules. */
#ifndef KL_SQL_BIND_BIND_ENUM_H
#define KL_SQL_BIND_BIND_ENUM_H

#include "sql/bind/binder.h"

struct kl_enum_scope {
    /* binding context, or NULL in a CHECK constraint, which can use only the enum types of its table's columns */
    const struct kl_sql_ctx *ctx;
    const struct kl_table *table; /* the table in scope, or NULL */
    struct kl_arena *arena;
    /* returns the enum type of a column, or NULL if the column is not an enum */
    const struct kl_enum *(*column)(const void *ctx, const PgQuery__ColumnRef *ref);
    const void *column_ctx;
};
/* Returns the context for rewriting enum expressions, which resolves columns through the native binder b. b must
 * outlive it. */
struct kl_enum_scope kl_sql__enum_scope(const struct kl_binder *b);
/* Returns the enum type with the given name, or NULL. `ns` is empty for an unqualified name. */
const struct kl_enum *kl_sql__enum_named(const struct kl_enum_scope *s, struct kl_slice ns, struct kl_slice name);
/* Returns the enum type that a type name refers to, or NULL. An unqualified lowercase name of a built-in type never
 * refers to an enum. */
const struct kl_enum *kl_sql__enum_of_type(const struct kl_enum_scope *s, const PgQuery__TypeName *t);
/* Returns the enum type of an expression, or NULL if the expression is not an enum. */
const struct kl_enum *kl_sql__enum_of(const struct kl_enum_scope *s, const PgQuery__Node *n);
/* Returns the string constant that encodes an enum type for func_enum.c, or NULL if s->arena is full. */
const PgQuery__Node *kl_sql__enum_constant(const struct kl_enum_scope *s, const struct kl_enum *e);
/* Replaces *n with a rewritten node if it casts to an enum, compares enums, or takes their minimum or maximum. New
 * nodes are allocated in s->arena. */
enum kl_rc kl_sql__rewrite_enums(const struct kl_enum_scope *s, const PgQuery__Node **n, struct kl_err *err);
/* Replaces an ORDER BY key of an enum type with the position of its label, so that rows sort in declaration order.
 * `select` is the query whose output columns the key may refer to, or NULL. */
enum kl_rc kl_sql__enum_sort_key(
    const struct kl_enum_scope *s, const PgQuery__SelectStmt *select, const PgQuery__Node **key, struct kl_err *err);

#endif
