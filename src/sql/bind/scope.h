/* Name resolution for one SELECT of a statement that has several relations or subqueries. */
#ifndef KL_SQL_BIND_SCOPE_H
#define KL_SQL_BIND_SCOPE_H

#include "sql/bind/query.h"

struct kl_scope_column {
    struct kl_sink_col result_col;
    /* usually a column reference, but any expression for a flattened derived table or a USING column */
    struct kl_expr *expr;
    bool is_system; /* true for _seq and _deleted */
    bool is_hidden; /* true for tableoid and xmin of a catalog relation, system columns that `*` never includes */
    /* The origin of the column, for kl_scope__record_use. */
    const char *qualifier;          /* name of its FROM item, or NULL */
    unsigned depth;                 /* depth of that item's scope */
    const struct kl_table *table;   /* its table or view, or NULL */
    const struct kl_column *column; /* its definition in `table` */
};
/* A named item of a FROM clause. */
struct kl_scope_item {
    const char *name;
    const char *hidden_name; /* the name that an alias replaces, or NULL */
    /* the table or view, if the item has no alias; its name may then be qualified with a namespace */
    const struct kl_table *table;
    const char *type_name; /* the name of its row type, or NULL for an anonymous record */
    struct kl_scope_column *columns;
    size_t n_columns;
    /* for a function with one column, the column that the item's name refers to; otherwise NULL */
    const struct kl_scope_column *value;
    /* expression that is NULL exactly when a LEFT JOIN found no row; a NULL pointer if the item is not outer-joined */
    struct kl_expr *marker;
    kl_relation_set lockable; /* the relations that a locking clause for this item applies to; none for a WITH item */
};
/* State of a WITH RECURSIVE item while its query is being bound. */
struct kl_scope_recursion {
    /* the only UNION arm that may refer to the item, or NULL until that arm is bound */
    const struct kl_select_scope *arm;
    struct kl_relation *relation;
    struct kl_scope_item row;
    const PgQuery__RangeVar *reference; /* the item's reference to itself, or NULL */
};
/* Usage counts of a WITH item, and its materialized form if it has one. */
struct kl_scope_with_use {
    unsigned n_named; /* number of references to the WITH item in the statement, or 0 if not counted */
    unsigned n_bound;
    /* the plan step that materializes the WITH item, or NULL; `query` and `row` are valid only if it is set */
    const struct kl_step *shared;
    const struct kl_query_block *query;
    struct kl_scope_item row;
};
struct kl_scope_with {
    const struct kl_scope_with *next; /* the remaining WITH items, which are visible to this item's query */
    const PgQuery__CommonTableExpr *item;
    const struct kl_select_scope *outer;
    struct kl_scope_with_use *use;
    const PgQuery__WithClause *recursive; /* the item's WITH clause if it is RECURSIVE, and otherwise NULL */
    struct kl_scope_recursion *self;      /* recursion state; set only inside the item's own query */
};
/* A position in a scope's lists of FROM items and columns, which marks where the entries of a join begin. */
struct kl_scope_mark {
    size_t item, column;
};

/* The meaning of a name that matches both a column and a variable of an inlined function. */
enum kl_name_conflict { KL_CONFLICT_USE_COLUMN, KL_CONFLICT_USE_VARIABLE, KL_CONFLICT_ERROR };

struct kl_select_scope {
    struct kl_binder binder;
    struct kl_planner *planner;
    const struct kl_select_scope *outer;
    const struct kl_scope_with *withs;
    const PgQuery__SelectStmt *stmt;
    struct kl_query_block *query;
    kl_relation_set own; /* all relations in this SELECT's FROM clause */
    struct kl_scope_item items[KL_QUERY_RELATIONS_MAX];
    size_t n_items;
    /* the columns that can be referenced without a qualifier, in the order of `*` */
    const struct kl_scope_column **columns;
    size_t n_columns;
    /* first visible item and column; set while binding ON, which can refer only to its own join */
    struct kl_scope_mark visible;
    bool has_set_calls; /* true if a set-returning function is called outside FROM */
    bool is_operand;    /* true for an operand of a set operation, whose untyped outputs stay untyped */
    bool has_outer_join;
    bool has_arguments;    /* true if the names are the arguments of an inlined function, which cannot own aggregates */
    size_t last_reference; /* value of kl_planner.work when a name was last resolved to this scope */
    unsigned depth;
    enum kl_name_conflict conflict; /* set only with has_arguments */
};

/* ---- scope.c ---- */
/* Fails with KL_E_INVALID_SQL, an SQLSTATE and a formatted message, at a location of the parse tree (or -1). */
#define kl_scope__fail(s, state, location, ...)                                                                        \
    kl_fail_state_at((s)->planner->err, KL_E_INVALID_SQL, state, kl_sql__at(&(s)->binder, location), __VA_ARGS__)
/* Adds a copy of a FROM item to the scope and makes its columns visible. Fails if its name is already in use. */
enum kl_rc kl_scope__add(struct kl_select_scope *s, const struct kl_scope_item *item);
/* Applies USING or NATURAL. The columns of the left side start at index `l`, and those of the right side at `r`. Each
 * matching pair is merged into one column at the front, and its equality is added to *on. */
enum kl_rc kl_scope__merge_columns(
    struct kl_select_scope *s, const PgQuery__JoinExpr *j, size_t l, size_t r, struct kl_conditions *on);
/* Fills item->columns with copies of the scope's columns at indexes `from` to `to` - 1, except system columns. */
enum kl_rc kl_scope__copy_columns(struct kl_select_scope *s, size_t from, size_t to, struct kl_scope_item *item);
/* Returns the column that a reference resolves to, or NULL if the reference is unknown or ambiguous. */
const struct kl_scope_column *kl_scope__column(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref);
/* Records that a stored definition uses a column. The last two arguments are those of struct kl_use (uses.h). */
void kl_scope__record_use(const struct kl_scope_column *c, int location, size_t star_position);
/* Implements kl_binder.bind_column by resolving the reference in b->scope. Fails if it is unknown or ambiguous. */
enum kl_rc kl_scope__bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err);
/* Returns the columns that `*` or `t.*` expands to in the select list. The array is allocated in the scratch arena. */
enum kl_rc kl_scope__star(
    struct kl_select_scope *s, const PgQuery__ColumnRef *ref, const struct kl_scope_column ***ret, size_t *ret_n);
/* Returns the FROM item for a whole-row reference (`t` or `t.*`), or NULL for any other reference. */
const struct kl_scope_item *kl_scope__row(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref);
/* Returns the table that a bound column reference (a slot or variable) belongs to, and its column in *ret_col. Works
 * with or without b->scope. Returns NULL if it does not refer to a table column. */
const struct kl_table *kl_sql__slot_column(const struct kl_binder *b, unsigned slot, int *ret_col);

/* ---- tree/parse.c ---- */
/* Adds to counts[i] the number of unqualified relation names in `tree` that equal the name of item i of `with`. */
void kl_pg__count_with_names(const ProtobufCMessage *tree, const PgQuery__WithClause *with, unsigned *counts);

/* ---- bind_from.c ---- */
/* Binds a SELECT that can refer to the names of the scope `outer`, which is NULL for the statement's top-level query.
 * *ret is allocated in the scratch arena. */
enum kl_rc kl_sql__bind_nested(
    struct kl_planner *p, struct kl_select_scope *outer, const PgQuery__SelectStmt *stmt, struct kl_query_block **ret);
/* Binds a top-level SELECT, and returns its scope, whose names remain valid while the planner exists. */
enum kl_rc kl_sql__bind_top(struct kl_planner *p, const PgQuery__SelectStmt *stmt, struct kl_select_scope **ret);
/* Creates a top-level scope that has only the WITH items of `stmt`. The caller adds the FROM items. */
enum kl_rc kl_sql__open_top(struct kl_planner *p, const PgQuery__SelectStmt *stmt, struct kl_select_scope **ret);

#endif
