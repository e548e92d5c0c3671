/* Binds row values: constructors such as (a, b), whole-row references, and functions with several columns.
 *
 * Rows exist only during binding. An operation on a row becomes operations on its fields. A row that a query returns is
 * a JSON object, from which an enclosing query restores the fields. `bind` binds a scalar expression. */
#ifndef KL_SQL_BIND_BIND_ROWS_H
#define KL_SQL_BIND_BIND_ROWS_H

#include "sql/bind/scope.h"

struct kl_row_value {
    struct kl_row_field {
        struct kl_slice name;
        struct kl_expr *expr;           /* NULL if the field is itself a row */
        const struct kl_row_value *row; /* that row */
        const struct kl_table *table;   /* the table or view of which the field is a column, or NULL */
        const struct kl_column *column;
    } * fields;
    size_t n;
    struct kl_expr *present; /* TRUE, or NULL if the row itself is null; a NULL pointer if the row is never null */
    /* For a row in a select list: the index of its output, and the next such row of the scope. */
    size_t output;
    const struct kl_row_value *next;
};

/* ---- row_value.c ---- */
/* Returns the FROM item if the node is a whole-row reference to it, and otherwise NULL. */
const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n);
/* Returns true if n is a row of any kind. n may be NULL. */
bool kl_sql__is_row_value(const struct kl_binder *b, const PgQuery__Node *n);
/* Binds a node that kl_sql__is_row_value accepts. *ret is allocated in the binder's arena. */
enum kl_rc kl_sql__bind_row(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_row_value **ret, struct kl_err *err);
/* Binds a CASE that returns rows as JSON. *ret_like describes the fields, for kl_row__from_json. */
enum kl_rc kl_row__bind_case(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__CaseExpr *c,
    const struct kl_row_value **ret_like, struct kl_expr **ret, struct kl_err *err);
/* Restores the fields of a row from its JSON form. `like` provides their names and types. */
enum kl_rc kl_row__from_json(struct kl_binder *b, const struct kl_row_value *like, struct kl_expr *json,
    struct kl_row_value **ret, struct kl_err *err);
/* Widens *like, which describes the rows in a column for kl_row__from_json, to cover `row` too. Either may be NULL. */
enum kl_rc kl_row__unify(
    struct kl_binder *b, const struct kl_row_value *row, const struct kl_row_value **like, struct kl_err *err);
/* Sets kl_expr.row_type of *e, which returns one of n expressions, or clears it unless all are rows with the same
 * fields. A node that must change is copied. */
enum kl_rc kl_row__inherit_type(
    struct kl_binder *b, struct kl_expr *const *from, size_t n, struct kl_expr **e, struct kl_err *err);
/* Builds the JSON object of a row, as row_to_json() does. */
enum kl_rc kl_row__to_json(
    struct kl_binder *b, const struct kl_row_value *row, struct kl_expr **ret, struct kl_err *err);
/* Builds PostgreSQL's text form of a row, such as (1,"a b",). */
enum kl_rc kl_row__to_text(
    struct kl_binder *b, const struct kl_row_value *row, struct kl_expr **ret, struct kl_err *err);
/* Returns the row that an output of the scope's select list holds, or NULL. s may be NULL. */
const struct kl_row_value *kl_scope__row_output(const struct kl_select_scope *s, size_t output);

/* ---- bind_rows.c ---- */
/* Binds n if it is a comparison, IN, BETWEEN, IS NULL, IS DISTINCT FROM or cast of a row, or any field selection or
 * subscript. Otherwise sets *ret to NULL. */
enum kl_rc kl_sql__bind_row_operation(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Appends the keys that sort by a row to the order of `sel`, with space for `spare` more. `key` gives the direction. */
enum kl_rc kl_row__add_order(struct kl_binder *b, const struct kl_row_value *row, struct kl_order_key key, size_t spare,
    struct kl_select *sel, struct kl_err *err);

/* ---- row_star.c ---- */
/* Replaces the scope's statement with one whose select list has the fields of each (row).* instead. */
enum kl_rc kl_scope__expand_row_stars(struct kl_select_scope *s);

#endif
