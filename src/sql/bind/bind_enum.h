/* Enums in expressions, for the native binder and for the printer of DuckDB's statements. See bind_enum.c. */
#ifndef KL_SQL_BIND_BIND_ENUM_H
#define KL_SQL_BIND_BIND_ENUM_H

#include "sql/bind/binder.h"

struct kl_enum_scope {
    const struct kl_sql_ctx *ctx; /* NULL: a CHECK constraint, which knows the types of its table's columns alone */
    const struct kl_table *table; /* or NULL */
    struct kl_arena *arena;
    const struct kl_enum *(*column)(const void *ctx, const PgQuery__ColumnRef *ref); /* NULL: it has none */
    const void *column_ctx;
};
struct kl_enum_scope kl_sql__enum_scope(const struct kl_binder *b);
/* NULL: it is no enum. ns empty: not given. */
const struct kl_enum *kl_sql__enum_named(const struct kl_enum_scope *s, struct kl_slice ns, struct kl_slice name);
const struct kl_enum *kl_sql__enum_of_type(const struct kl_enum_scope *s, const PgQuery__TypeName *t);
const struct kl_enum *kl_sql__enum_of(const struct kl_enum_scope *s, const PgQuery__Node *n);
/* Replaces *n if it casts to an enum or compares enums. */
enum kl_rc kl_sql__with_enums(const struct kl_enum_scope *s, const PgQuery__Node **n, struct kl_err *err);
/* Replaces a key of ORDER BY that is an enum. select: whose output columns it may name, or NULL. */
enum kl_rc kl_sql__enum_sort_key(
    const struct kl_enum_scope *s, const PgQuery__SelectStmt *select, const PgQuery__Node **key, struct kl_err *err);

#endif
