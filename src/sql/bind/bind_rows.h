/* Binds rows: constructors such as (a, b), whole-row references, and functions with several columns.
 *
 * A row is an expression of type RECORD (expr/record.h). Operations on constructors become operations on their fields,
 * which can use indexes. `bind` binds any expression. */
#ifndef KL_SQL_BIND_BIND_ROWS_H
#define KL_SQL_BIND_BIND_ROWS_H

#include "sql/bind/scope.h"
#include "sql/expr/record.h"

/* ---- row_value.c ---- */
/* Returns the FROM item if the node is a whole-row reference to it, and otherwise NULL. */
const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n);
/* Builds the record of the declared columns of a FROM item. */
enum kl_rc kl_sql__bind_whole_row(
    struct kl_binder *b, const struct kl_scope_item *item, struct kl_expr **ret, struct kl_err *err);
/* Binds the fields of ROW(..), with t.* expanded, into an array in the binder's arena that ends with a NULL pointer. */
enum kl_rc kl_sql__bind_fields(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *r,
    struct kl_expr ***ret, size_t *ret_n, struct kl_err *err);
/* Binds ROW(..) as a record with the fields f1, f2 and so on. */
enum kl_rc kl_sql__bind_row(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *r, struct kl_expr **ret, struct kl_err *err);
/* Binds a set-returning function with several columns outside FROM as a record. */
enum kl_rc kl_sql__bind_row_function(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Records that a stored definition uses the column that defines a field, if there is one. */
void kl_sql__record_field_use(const struct kl_binder *b, const struct kl_field *f);
/* Fails unless t is a record whose fields are known. */
enum kl_rc kl_sql__require_fields(struct kl_type t, struct kl_err *err);

/* ---- bind_rows.c ---- */
/* Binds n if it is a constructor, a comparison, IN, BETWEEN, IS NULL or IS DISTINCT FROM of one, or any field selection
 * or subscript. Otherwise sets *ret to NULL. */
enum kl_rc kl_sql__bind_row_operation(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

/* ---- row_star.c ---- */
/* Replaces the scope's statement with one whose select list has the fields of each (row).* instead. */
enum kl_rc kl_scope__expand_row_stars(struct kl_select_scope *s);

#endif
