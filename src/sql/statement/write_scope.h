/* The name scopes of a write whose expressions need more than the row of its own table.
 *
 * The *source query* of an UPDATE, DELETE or MERGE runs first, and finds the rows to write. It has a plan of its own.
 * A *row scope* binds the clauses that are evaluated later, as each row is written: RETURNING, ON CONFLICT DO UPDATE,
 * and the WHEN clauses of MERGE. Their subqueries become steps of the write's plan. A column of a joined table that
 * they reference is appended to the outputs of the source query, and read as an outer parameter. A source query
 * therefore stays open until its row scopes are closed.
 *
 * Both structs must be zeroed before use, and must not be moved. */
#ifndef KL_SQL_STATEMENT_WRITE_SCOPE_H
#define KL_SQL_STATEMENT_WRITE_SCOPE_H

#include "sql/bind/scope.h"

struct kl_write_source {
    struct kl_binder *write;
    struct kl_query_input in;
    struct kl_binder binder;
    struct kl_planner planner;
    struct kl_select_scope *scope;
    unsigned target; /* the relation number of the written table */
    /* the outputs, which start with the target's _seq; allocated from the heap */
    const struct kl_expr **outputs;
    size_t n_outputs, cap_outputs;
};
/* Binds `stmt`, in which `target` is the FROM item for b->table. The write's plan owns the plan of the query. */
enum kl_rc kl_write_source__open(struct kl_write_source *source, struct kl_binder *b, const PgQuery__SelectStmt *stmt,
    const PgQuery__RangeVar *target, struct kl_err *err);
/* Returns true if any clause of the write that has been bound so far reads a column of the written table. */
bool kl_write_source__reads_target(const struct kl_write_source *source);
/* Completes the plan of the query. Call it after all other clauses have been bound. */
enum kl_rc kl_write_source__close(struct kl_write_source *source);
/* Frees the memory of binding. Accepts a source that was never opened. */
void kl_write_source__deinit(struct kl_write_source *source);

struct kl_row_scope {
    struct kl_binder *write;
    struct kl_binder top;
    struct kl_query_input in;
    PgQuery__SelectStmt stmt;
    struct kl_planner planner;
    struct kl_select_scope *scope; /* expressions are bound with scope->binder */
    struct kl_mapping mapping;
    unsigned n_rows; /* the first n_rows relations are rows of the written table */
    struct kl_write_source *source;
    struct kl_joined_column *joined; /* the columns of the source, which form relation number n_rows */
    size_t n_joined;
};
/* Creates a scope without tables for the write that b binds. `with` is its WITH clause, or NULL. */
enum kl_rc kl_row_scope__open(
    struct kl_row_scope *row, struct kl_binder *b, PgQuery__WithClause *with, struct kl_err *err);
/* Adds the written row under this name. A second call adds EXCLUDED, with the slots of struct kl_plan_conflict. */
enum kl_rc kl_row_scope__add_row(struct kl_row_scope *row, const char *alias);
/* Adds the FROM items of the source query after the first n_skipped. No further items can be added. */
enum kl_rc kl_row_scope__add_source(struct kl_row_scope *row, struct kl_write_source *source, size_t n_skipped);
/* Converts n bound expressions, each of which may be NULL, to the form that the write evaluates. */
enum kl_rc kl_row_scope__convert(struct kl_row_scope *row, const struct kl_expr **exprs, size_t n);
/* Checks that the write can evaluate all that has been bound. `clause` names it in error messages. */
enum kl_rc kl_row_scope__close(struct kl_row_scope *row, const char *clause);
/* Frees the memory of binding. Accepts a scope that was never opened. */
void kl_row_scope__deinit(struct kl_row_scope *row);

#endif
