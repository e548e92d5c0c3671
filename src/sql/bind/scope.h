/* What names mean in one SELECT of a statement that has several relations or subqueries. */
#ifndef KL_SQL_BIND_SCOPE_H
#define KL_SQL_BIND_SCOPE_H

#include "sql/bind/query.h"

struct kl_scope_column {
    struct kl_sink_col shown;
    struct kl_expr *expr; /* a variable; of a derived table that was flattened, or of USING, any expression */
    const struct kl_enum *enum_type;
    bool is_system; /* _seq, _deleted */
};
/* An item of FROM, by its name. */
struct kl_scope_item {
    const char *name;
    const struct kl_table *table; /* if that is its name: it may then have its namespace in front */
    struct kl_scope_column *columns;
    size_t n_columns;
    const struct kl_scope_column *value; /* of a function with one column, which its name stands for; else NULL */
    struct kl_expr *marker; /* NULL only where a LEFT JOIN has found no row; is NULL itself if there is no such join */
};
/* An item of WITH RECURSIVE while its query is bound. */
struct kl_scope_recursion {
    const struct kl_select_scope *arm; /* the only one that may read it; NULL: none yet */
    const struct kl_relation *relation;
    struct kl_scope_item row;
    bool is_read;
};
/* What has become of an item of WITH. */
struct kl_scope_with_use {
    unsigned n_named; /* in the text; 0: not counted */
    unsigned n_bound;
    const struct kl_step *shared; /* and then: */
    const struct kl_query_block *query;
    struct kl_scope_item row;
};
struct kl_scope_with {
    const struct kl_scope_with *next; /* those that its own query sees */
    const PgQuery__CommonTableExpr *item;
    const struct kl_select_scope *outer;
    struct kl_scope_with_use *use;
    const PgQuery__WithClause *recursive; /* its clause, if that says so */
    struct kl_scope_recursion *self;      /* inside its own query */
};
/* Stretches of a scope's items and columns begin here. */
struct kl_scope_mark {
    size_t item, column;
};

struct kl_select_scope {
    struct kl_binder b;
    struct kl_planner *p;
    const struct kl_select_scope *outer;
    const struct kl_scope_with *withs;
    const PgQuery__SelectStmt *stmt;
    struct kl_query_block *query;
    kl_relation_set own; /* all relations of its FROM */
    struct kl_scope_item items[KL_QUERY_RELATIONS_MAX];
    size_t n_items;
    const struct kl_scope_column **columns; /* that need no qualifier, in the order of `*` */
    size_t n_columns;
    struct kl_scope_mark visible;      /* ON sees its own join alone */
    const PgQuery__FuncCall *set_call; /* in the select list, of a function that gives rows; or NULL */
    struct kl_expr *set_value;         /* what it stands for */
    bool has_outer_join;
    unsigned depth;
};

/* ---- scope.c ---- */
enum kl_rc kl_scope__add(struct kl_select_scope *s, const struct kl_scope_item *item);
/* USING and NATURAL: the columns from `l` on are those of the left side, from `r` on of the right one. Pairs become
 * one column, and their equalities are added to *on. */
enum kl_rc kl_scope__merge_columns(
    struct kl_select_scope *s, const PgQuery__JoinExpr *j, size_t l, size_t r, struct kl_conditions *on);
/* NULL: there is none, or more than one. */
const struct kl_scope_column *kl_scope__column(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref);
/* For kl_binder.bind_column. */
enum kl_rc kl_scope__bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err);
/* What `*` or `t.*` stands for in the select list. */
enum kl_rc kl_scope__star(
    struct kl_select_scope *s, const PgQuery__ColumnRef *ref, const struct kl_scope_column ***ret, size_t *ret_n);
/* The item whose whole row `t` or `t.*` is; NULL: the reference is something else. */
const struct kl_scope_item *kl_scope__row(const struct kl_select_scope *s, const PgQuery__ColumnRef *ref);
/* The table that a slot is a column of, in any binder; NULL: of none. */
const struct kl_table *kl_sql__slot_column(const struct kl_binder *b, unsigned slot, int *ret_col);

/* ---- bind_list.c ---- */
struct kl_list {
    struct kl_query_block *query; /* and the rest as in struct kl_step_list */
    size_t width;
    struct kl_type *types;
    enum kl_list_kind kind;
    struct kl_expr *next;
};
enum kl_rc kl_sql__bind_values(struct kl_select_scope *s, const PgQuery__SelectStmt *values, struct kl_list *ret);
/* A function whose rows a list can have. */
struct kl_list_function {
    const char *name;
    enum kl_list_kind kind;
    const char *columns[2]; /* NULL: they are named after the function or its alias */
    bool gives_text;        /* in place of JSON */
};
/* NULL: the node is no plain call of one. */
const struct kl_list_function *kl_sql__list_function(const PgQuery__Node *n);
enum kl_rc kl_sql__bind_list_call(struct kl_select_scope *s, const PgQuery__Node *call, struct kl_list *ret);

/* ---- pg_parse.c ---- */
/* Adds, for each item of its WITH, how often a relation of that name stands anywhere in the statement. */
void kl_pg__count_with_names(const PgQuery__SelectStmt *s, unsigned *counts);

/* ---- bind_from.c ---- */
/* Binds a SELECT inside the scope, which it sees. outer NULL: the statement's own. */
enum kl_rc kl_sql__bind_nested(
    struct kl_planner *p, struct kl_select_scope *outer, const PgQuery__SelectStmt *stmt, struct kl_query_block **ret);

#endif
