/* Adds FROM items to a query block and to its name scope. Used by bind_from.c. */
#ifndef KL_SQL_BIND_BIND_ITEM_H
#define KL_SQL_BIND_BIND_ITEM_H

#include "sql/bind/bind_list.h"

/* The scope and query block to which a FROM item is added. */
struct kl_from_side {
    struct kl_select_scope *scope;
    struct kl_query_block *block;
    bool is_optional; /* true if the item is on the nullable side of an outer join */
};

/* The sources of a FROM item's name and column names. */
struct kl_from_naming {
    const char *name;
    const PgQuery__Alias *alias;
    const PgQuery__CommonTableExpr *with; /* the WITH item that the name refers to, or NULL */
};

/* Applies the alias and the column lists in `n` to the item, and adds a copy of the item to the scope. */
enum kl_rc kl_from__add_names(struct kl_select_scope *s, struct kl_scope_item *item, const struct kl_from_naming *n);
/* Adds a table as a new relation, binds its policy filter, and makes its columns visible in the scope. */
enum kl_rc kl_from__add_table(const struct kl_from_side *to, struct kl_table *t, const struct kl_from_naming *n);
/* Fills item->columns with the names, types and expressions of the outputs of the query in `inner`. */
enum kl_rc kl_from__describe(struct kl_select_scope *inner, struct kl_scope_item *item);
/* Gives the item and its query the columns of the view. `has_star` tells whether the view's select list has a *, whose
 * columns may since have changed. Fails if one of the view's columns no longer exists. */
enum kl_rc kl_from__name_as_view(
    const struct kl_select_scope *inner, const struct kl_table *view, bool has_star, struct kl_scope_item *item);
/* Adds r, a relation defined by a query, and replaces the item's column expressions with references to the columns of
 * r. */
enum kl_rc kl_from__add_query(
    const struct kl_from_side *to, struct kl_relation *r, struct kl_scope_item *item, const struct kl_from_naming *n);
/* Adds a relation that reads a materialized WITH item, which runs once for all references to it. */
enum kl_rc kl_from__add_shared(
    const struct kl_from_side *to, const struct kl_scope_with_use *use, const struct kl_from_naming *n);
/* Adds a relation with the columns of n_lists lists, which must have names. `is_numbered` adds an ordinality column. */
enum kl_rc kl_from__add_list(const struct kl_from_side *to, const struct kl_list *lists, size_t n_lists,
    bool is_numbered, const struct kl_from_naming *n);
/* Gives the columns of a list relation the names of the item's columns, for EXPLAIN. */
enum kl_rc kl_from__name_list_columns(struct kl_planner *p, struct kl_relation *r, const struct kl_scope_item *item);
/* Makes the name of an item refer to its only column. item->columns must have space for a second one. */
void kl_from__name_value(struct kl_scope_item *item);
/* Adds a function in FROM, or the functions of ROWS FROM. */
enum kl_rc kl_from__add_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f);

/* ---- bind_join.c ---- */
/* Callback that binds one FROM item of any kind. */
typedef enum kl_rc kl_from__item_fn(const struct kl_from_side *to, const PgQuery__Node *n);
/* Binds a join and its two sides. */
enum kl_rc kl_from__add_join(const struct kl_from_side *to, const PgQuery__JoinExpr *j, kl_from__item_fn *bind_item);

/* ---- set_operation.c ---- */
/* Callback that binds an operand of the set operation in s. `self` is NULL unless it may be a recursive term. */
typedef enum kl_rc kl_from__operand_fn(struct kl_select_scope *s, const PgQuery__SelectStmt *operand,
    struct kl_scope_recursion *self, struct kl_select_scope **ret);
/* Binds the scope's UNION, INTERSECT or EXCEPT, which may be recursive, and adds it as a single relation. */
enum kl_rc kl_from__add_set_operation(const struct kl_from_side *to, kl_from__operand_fn *bind_operand);
/* Adds the reference v of a recursive WITH item to itself. With `by_rows`, it stands for a single row of the item, and
 * otherwise for all rows of the previous level (exec/step_queries.c). */
enum kl_rc kl_from__add_self_reference(const struct kl_from_side *to, struct kl_scope_recursion *self,
    const PgQuery__RangeVar *v, bool by_rows, const struct kl_from_naming *n);

#endif
