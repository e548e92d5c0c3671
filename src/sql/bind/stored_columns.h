/* Resolves the columns in the expressions of a table: constraints, indexes and generated columns. These have no
 * subqueries, so each column reference in their parse tree belongs to the table. Any thread. */
#ifndef KL_SQL_BIND_STORED_COLUMNS_H
#define KL_SQL_BIND_STORED_COLUMNS_H

#include "catalog/index.h"
#include "sql/bind/bind.h"

/* Stores the distinct columns of an expression in `ret`, and returns their number. `expr` may be NULL. Returns all
 * columns if it cannot be parsed, so that no dependency is missed. */
size_t kl_sql_stored_columns(const struct kl_table *t, const char *expr, uint16_t *ret);
/* Returns true if the expression reads `c`, which is an element of t->cols. */
bool kl_sql_reads_column(const struct kl_table *t, const char *expr, const struct kl_column *c);
/* Returns the name of the column that an expression reads, or an empty slice unless there is exactly one. */
struct kl_slice kl_sql_only_column(const struct kl_table *t, const char *expr);
/* Returns true if the key, an expression, INCLUDE or the predicate uses the column. */
bool kl_sql_index_reads_column(const struct kl_table *t, const struct kl_index *x, const struct kl_column *c);
/* Returns that result for each column of the table. The caller frees the array. */
bool *kl_sql_index_read_columns(const struct kl_table *t, const struct kl_index *x);
/* Returns true if a key, index or CHECK constraint must be created again when a column gets this type. */
bool kl_sql_type_needs_rebuild(const struct kl_table *t, const struct kl_column *c, struct kl_type type);

struct kl_checked_value {
    size_t col; /* position in the row */
    struct kl_type type;
};
/* Binds a domain's condition, in which VALUE stands for one column of a row (bind_stored.c). */
enum kl_rc kl_sql_bind_domain_check(struct kl_stored_ctx ctx, struct kl_checked_value value, struct kl_slice expr,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);
/* Binds t->checks[i], which may belong to a domain. */
enum kl_rc kl_sql_bind_table_check(struct kl_stored_ctx ctx, const struct kl_table *t, size_t i, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err);

#endif
