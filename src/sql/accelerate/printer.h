/* Internals of the printer that turns query blocks (bind/query.h) into SQL for DuckDB. See accelerate.h.
 *
 * Each column gets a name that is unique in the statement, so DuckDB's rules for resolving names never matter. Each
 * stage of a query block (FROM, grouping, windows, DISTINCT) becomes a subquery in the FROM clause of the next one.
 *
 * Errors are sticky: after a failure, the functions return harmless values and the printed text is discarded. All text
 * is in the planner's scratch arena. */
#ifndef KL_SQL_ACCELERATE_PRINTER_H
#define KL_SQL_ACCELERATE_PRINTER_H

#include "duckdb/api.h"
#include "sql/accelerate/accelerate.h"
#include "sql/bind/query.h"

/* A growing list of SQL fragments. A zeroed struct is empty, and its `text` is NULL. */
struct kl_print_list {
    char *text;
    size_t len, cap;
};

/* An expression or column in DuckDB. */
struct kl_printed {
    const char *sql;
    struct kl_type type;
    /* True if DuckDB holds the value as an opaque BLOB, because none of its types can represent the value exactly. */
    bool is_packed;
    uint64_t size; /* number of nodes that DuckDB copies if it replaces the column with its definition */
};

/* One stage of a query block, and the values that are available in the rows that it returns. */
struct kl_print_scope {
    struct kl_print_scope *outer; /* the scope of the enclosing query, or NULL */
    struct kl_print_scope *input; /* the previous stage, or NULL for FROM */
    kl_relation_set relations;
    struct kl_print_binding {
        const struct kl_print_binding *next;
        const struct kl_expr *expr;
        struct kl_printed value;
    } const *bindings;
    struct kl_conditions where; /* conditions without which a row cannot affect the result */
    bool groups;                /* true if each row stands for a group of input rows */
    bool projects;              /* true if the stage returns only the input columns that are used */
    struct kl_print_list items; /* the FROM clause, or the select list over `input` */
    struct kl_print_list keys;  /* GROUP BY */
    const char *filter;         /* condition on the rows of this stage, or NULL */
};

struct kl_printer {
    struct kl_planner *planner;
    enum kl_rc rc;
    struct kl_accelerated native;
    struct kl_plan_scan *scans;
    size_t n_scans;
    struct kl_printed *columns[KL_RELATIONS_MAX]; /* the columns of each relation, as it was last printed */
    struct kl_print_list with;                    /* the statement's WITH clause */
    const struct kl_print_shared *shared;
    unsigned n_names, n_relations, depth, subquery_depth;
    uint64_t size; /* estimated number of nodes in DuckDB's plan */
    /* Prints a KL_EXPR_KIND_QUERY node. If `is_filter` is set, NULL and false need not be distinguished. This is a
     * callback because expressions and queries contain each other. */
    struct kl_printed (*subquery)(
        struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, bool is_filter);
};

/* ---- printer.c ---- */
/* Records the first error. Returns true if there has been none. */
bool kl_print__check(struct kl_printer *p, enum kl_rc rc);
/* Abandons the acceleration of the statement, and returns a placeholder. */
struct kl_printed kl_print__decline(struct kl_printer *p);
/* Adds to p->size, and declines if the query has become too large. Returns true if printing should continue. */
bool kl_print__grow(struct kl_printer *p, uint64_t size);
/* Allocates zeroed scratch memory. Declines and returns NULL if there is none. */
void *kl_print__alloc(struct kl_printer *p, size_t bytes);
/* Formats a string. Never returns NULL. */
const char *kl_print__format(struct kl_printer *p, const char *format, ...) KL_PRINTF(2, 3);
/* Appends an item to a list, after the separator unless it is the first. */
void kl_print__append(struct kl_printer *p, struct kl_print_list *list, const char *separator, const char *item);
/* Returns the keyword followed by `body`, or an empty string if `body` is NULL. */
const char *kl_print__clause(struct kl_printer *p, const char *keyword, const char *body);
/* Returns a cast to the DuckDB type that holds unpacked values of type t. */
const char *kl_print__cast(struct kl_printer *p, const char *sql, struct kl_type t);
/* Returns a new column or table name. */
const char *kl_print__name(struct kl_printer *p);
/* Appends a value to a select list under a new name, and returns the resulting column. */
struct kl_printed kl_print__column(struct kl_printer *p, struct kl_print_list *list, struct kl_printed value);
/* Makes `value` stand for every expression that equals e. */
void kl_print__bind(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, struct kl_printed value);
/* Returns the column that holds the value of e in a scope, or NULL if it has to be computed. */
const struct kl_printed *kl_print__find(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e);

/* ---- convert.c: evaluation functions of the nodes that pass values to and from DuckDB ---- */
kl_expr_eval_fn kl_print__eval_input;    /* Reads ev->row[e->index], which came from DuckDB. */
kl_expr_eval_fn kl_print__eval_unpack;   /* Works like kl_print__eval_input, for a packed value. */
kl_expr_eval_fn kl_print__eval_parse;    /* Works like kl_print__eval_input, for a value in text form. */
kl_expr_eval_fn kl_print__eval_pack;     /* Packs its argument into BYTES. */
kl_expr_eval_fn kl_print__eval_sort_key; /* Encodes an exact number or an interval as BYTES with the same order. */
kl_expr_eval_fn kl_print__eval_scale;    /* Fails unless a decimal has the scale of its type. */
kl_expr_eval_fn kl_print__eval_rescale;  /* Gives a decimal the scale of its type, and fails if that rounds it. */
kl_expr_eval_fn kl_print__eval_count;    /* Fails unless an integer is between e->index and INT32_MAX. */

/* ---- print_expr.c ---- */
/* The values that DuckDB passes to a native expression. */
struct kl_print_inputs {
    struct kl_print_list list;
    unsigned n;
};
/* Adds a value to the inputs, and returns a node that reads it. Returns NULL after an error. */
struct kl_expr *kl_print__input(struct kl_printer *p, struct kl_print_inputs *in, struct kl_printed value);
/* Returns a copy of e in the plan's arena that reads its columns and subqueries from the inputs, or NULL. */
struct kl_expr *kl_print__extract(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, struct kl_print_inputs *in);
/* Prints a callback that evaluates e over the inputs. e is NULL after an error. */
struct kl_printed kl_print__callback(
    struct kl_printer *p, const struct kl_expr *e, const struct kl_print_inputs *in, bool is_packed);
/* Registers an argument, and returns its 1-based number. */
size_t kl_print__argument(struct kl_printer *p, const struct kl_expr *e);
/* Prints an expression. */
struct kl_printed kl_print__expr(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e);
/* Prints a condition for which NULL and false are equivalent. */
const char *kl_print__filter(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e);
/* Prints an integer that reads no row as a constant. The query runs natively if it is NULL or less than `least`. */
const char *kl_print__count(struct kl_printer *p, const struct kl_expr *e, unsigned least);
/* Returns the value in packed form. */
struct kl_printed kl_print__pack(struct kl_printer *p, struct kl_printed value);
/* Returns the packed form of a value that DuckDB holds as text. */
struct kl_printed kl_print__parse(struct kl_printer *p, struct kl_printed value);
/* Returns a packed decimal in unpacked form, with the scale of its type, which must have a precision. */
struct kl_printed kl_print__rescale(struct kl_printer *p, struct kl_printed value);
/* Returns true if DuckDB compares the two values exactly as the native executor does. */
bool kl_print__are_comparable(struct kl_printed a, struct kl_printed b);
/* Returns an expression by which DuckDB can sort and group the value. */
const char *kl_print__key(struct kl_printer *p, struct kl_printed value);

/* ---- print_stages.c ---- */
/* A query block whose select list has not been printed yet. It must not be moved. */
struct kl_print_select {
    struct kl_print_scope from, used, groups, windows, distinct;
    struct kl_print_scope *last; /* the scope of the select list */
    const char *ending;          /* ORDER BY, LIMIT and OFFSET */
};
/* Prints everything that follows FROM and WHERE, which are already in to->from. */
void kl_print__stages(struct kl_printer *p, const struct kl_select *sel, struct kl_print_select *to);
/* Returns the complete SELECT with a select list, which may be NULL. */
const char *kl_print__select(struct kl_printer *p, const struct kl_print_select *select, const char *list);

/* ---- scans.c ---- */
/* Returns conditions on r alone that a row must satisfy to affect the result. `join` is its ON or WHERE clause. */
enum kl_rc kl_print__restrictions(struct kl_planner *planner, const struct kl_print_scope *s,
    const struct kl_relation *r, struct kl_conditions join, struct kl_conditions *ret);
/* Describes a scan of all columns of r's table that returns at least the rows that satisfy the conditions. */
enum kl_rc kl_print__plan_scan(
    struct kl_planner *planner, const struct kl_relation *r, struct kl_conditions c, struct kl_plan_scan *ret);

/* ---- print_query.c ---- */
/* Prints a statement, and fills in p->native and p->scans. */
const char *kl_print__statement(struct kl_printer *p, const struct kl_query_block *q);

#endif
