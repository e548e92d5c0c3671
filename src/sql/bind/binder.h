/* PostgreSQL's tree: what the files of bind/ share, and duckdb/ and statement/ build on. Only these see pg_query's
 * types. */
#ifndef KL_SQL_BIND_BINDER_H
#define KL_SQL_BIND_BINDER_H

#include "sql/bind/bind.h"
#include "sql/func/func.h"
#include "sql/plan/guard.h"
#include "sql/plan/shape.h"
#include "types/pg_type.h"
#include <pg_query.h>
#include <pg_query/pg_query.pb-c.h>

/* One statement being bound. Everything that lives on is in the plan's arena. */
struct kl_binder {
    const struct kl_sql_ctx *ctx;
    struct kl_plan *plan;
    const struct kl_query_input *in;
    struct kl_expr_builder eb;
    const struct kl_type *types; /* of $1.. */
    unsigned n_types;
    bool plain, internal, narrow; /* as in struct kl_query_input */
    /* the relation in scope; table NULL: none */
    struct kl_table *table;
    struct kl_slice alias; /* empty: known by its own name */
    bool has_alias;
    int16_t *slots; /* what the source delivers, as met */
    size_t n_slots;
    uint16_t *slot_of;      /* per column, then _seq, _deleted: slot + 1 */
    bool deleted_is_false;  /* _deleted is the constant false (writers see live rows only) */
    bool tombstones;        /* rows that are deleted come too */
    bool excluded;          /* EXCLUDED is in scope too: its columns are the slots behind _seq */
    bool any_width;         /* a * stands for the columns of a function, which only DuckDB knows */
    const char *no_columns; /* set: where columns may not be named, for the message */
    struct kl_agg *aggs;    /* met so far */
    size_t n_aggs;
    bool collect_aggs;              /* in the outputs of an aggregate query: plain columns are refused */
    struct kl_stage_binder *stages; /* where a SELECT may call aggregates and window functions: bind_group.h */
    uint8_t uses;                   /* enum kl_plan_uses, of what was met */
    const PgQuery__Node *where;     /* of the SELECT that is bound: what RANK() goes by */
    /* Set to learn an expression's type without a relation in scope (duck_print_infer.c): the type
     * of a column, KL_T_NULL when it is not known. Nothing bound so is ever evaluated. */
    struct kl_type (*column_type)(const void *ctx, const PgQuery__ColumnRef *ref);
    struct kl_type (*link_type)(const void *ctx, const PgQuery__SubLink *s); /* likewise of a scalar subquery */
    struct kl_type (*other_type)(const void *ctx, const PgQuery__Node *n);   /* and of what DuckDB alone evaluates */
    const void *column_ctx;
    const PgQuery__Node *examined; /* a condition whose operands are bound all the same; or NULL */
    bool reads_columns;            /* a column of the relation was named */
    struct kl_select_scope *scope; /* instead of `table`, in a statement with joins or subqueries: scope.h */
    /* Set there, and inside a policy, which has subqueries and names columns of outer tables (bind_subquery.c). */
    enum kl_rc (*bind_column)(
        struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err);
    enum kl_rc (*bind_link)(
        struct kl_binder *b, const PgQuery__SubLink *link, struct kl_expr **ret, struct kl_err *err);
};

static inline int kl_sql__at(const struct kl_binder *b, int location) {
    return b->plain && location >= 0 ? location + 1 : 0;
}
static inline struct kl_slice kl_pg__slice(const char *s) { return kl_slice_str(s ? s : ""); }

/* PostgreSQL's FRAMEOPTION_* bits. */
enum {
    KL_PG_FRAME_NONDEFAULT = 0x1,
    KL_PG_FRAME_ROWS = 0x4,
    KL_PG_FRAME_GROUPS = 0x8,
    KL_PG_FRAME_START_UNBOUNDED_PRECEDING = 0x20,
    KL_PG_FRAME_END_UNBOUNDED_FOLLOWING = 0x100,
    KL_PG_FRAME_START_CURRENT = 0x200,
    KL_PG_FRAME_END_CURRENT = 0x400,
    KL_PG_FRAME_START_PRECEDING = 0x800,
    KL_PG_FRAME_END_PRECEDING = 0x1000,
    KL_PG_FRAME_START_FOLLOWING = 0x2000,
    KL_PG_FRAME_END_FOLLOWING = 0x4000,
    KL_PG_FRAME_EXCLUDE_CURRENT = 0x8000,
    KL_PG_FRAME_EXCLUDE_GROUP = 0x10000,
    KL_PG_FRAME_EXCLUDE_TIES = 0x20000,
};

/* ---- binder.c ---- */
void kl_sql__binder_init(
    struct kl_binder *b, const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan *plan);
/* Puts a relation into scope. all_columns: slot i is column i, then _seq (writers). */
enum kl_rc kl_sql__binder_scope(
    struct kl_binder *b, struct kl_table *t, const PgQuery__Alias *alias, bool all_columns, struct kl_err *err);
/* The part of it that needs no plan: b->table's slots. */
enum kl_rc kl_sql__scope_slots(struct kl_binder *b, bool all_columns, struct kl_err *err);
struct kl_rel_name kl_sql__rel_name(const struct kl_binder *b, const PgQuery__RangeVar *v);
/* All of them by AND or OR; *ret NULL when there is none. */
enum kl_rc kl_sql__join_conditions(struct kl_expr_builder *eb, enum kl_expr_bool op, struct kl_expr **list, size_t n,
    struct kl_expr **ret, struct kl_err *err);
/* ---- pg_parse.c ---- */
/* PostgreSQL's parser; the tree is freed with pg_query__parse_result__free_unpacked. */
enum kl_rc kl_pg__parse(const char *text, bool plain, PgQuery__ParseResult **ret, struct kl_err *err);

/* ---- bind_expr.c, bind_type.c ---- */
enum kl_rc kl_sql__bind_expr(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* @@, rank or highlight of a text and a query, in the language of the text's column. */
enum kl_rc kl_sql__bind_search(struct kl_binder *b, struct kl_slice name, struct kl_expr *text, struct kl_expr *query,
    int position, struct kl_expr **ret, struct kl_err *err);
/* COLLATE "C" and its other names: the order that texts have anyway. */
bool kl_sql__is_byte_order(const PgQuery__CollateClause *c);
/* How PostgreSQL's parser marks an expression with this operator: ~~ is LIKE. */
PgQuery__AExprKind kl_sql__kind_of(const char *op);
/* A condition: boolean, or made so. what: "WHERE". */
enum kl_rc kl_sql__bind_condition(
    struct kl_binder *b, const PgQuery__Node *n, const char *what, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_slot(struct kl_binder *b, int col, struct kl_expr **ret, struct kl_err *err);
/* The type of a cast, by its name with modifiers: also what PostgreSQL's clients see it as. */
enum kl_rc kl_sql__cast_type(struct kl_slice name, struct kl_type *ret, struct kl_err *err);
/* PostgreSQL's `numeric` without digits keeps those that an exact number has. Anything else becomes `otherwise`. */
static inline struct kl_type kl_sql__numeric_for(struct kl_type from, struct kl_type otherwise) {
    const struct kl_type whole = {.id = KL_T_DECIMAL, .precision = 19};
    from.pg = KL_PG_DEFAULT;
    return from.id == KL_T_DECIMAL ? from : kl_type_is_integer(from.id) ? whole : otherwise;
}
enum kl_rc kl_sql__bind_type(struct kl_binder *b, const PgQuery__TypeName *n, struct kl_type *ret, struct kl_err *err);
/* Column of the relation in scope that a reference names; KL_E_UNSUPPORTED for t.* and whole rows.
 */
enum kl_rc kl_sql__bind_column(struct kl_binder *b, const PgQuery__ColumnRef *ref, int *ret_col, struct kl_err *err);

/* ---- bind_rows.c ---- */
/* Binds a field of a row. */
typedef enum kl_rc kl_sql__bind_fn(
    struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
bool kl_sql__is_row(const PgQuery__Node *n);
/* l op r; op: = <> < <= > >= */
enum kl_rc kl_sql__bind_rows(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *l, struct kl_slice op,
    const PgQuery__RowExpr *r, int location, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_rows_in(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *l, bool negate,
    PgQuery__Node *const *items, size_t n, int location, struct kl_expr **ret, struct kl_err *err);

/* ---- bind_func.c ---- */
enum kl_rc kl_sql__bind_call(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_value_function(
    struct kl_binder *b, const PgQuery__SQLValueFunction *f, struct kl_expr **ret, struct kl_err *err);
bool kl_sql__has_aggregate(const PgQuery__Node *n);             /* as far as native expressions go */
uint8_t kl_sql__func_uses(struct kl_slice name, size_t n_args); /* enum kl_plan_uses */

/* ---- pg_function.c: the lines of func/pg_functions.def ---- */
struct kl_pg_function {
    const char *name;
    size_t min, max;
    const char *result, *columns, *template; /* NULL where the line has none */
};
const struct kl_pg_function *kl_sql__pg_function(const PgQuery__FuncCall *f); /* NULL: it calls none of them */
const struct kl_pg_function *kl_sql__pg_function_named(const char *name, size_t n_args);
size_t kl_sql__pg_function_place(const struct kl_pg_function *fn);

/* ---- bind_search.c ---- */
/* RANK() and HIGHLIGHT(x) with the search of this WHERE as arguments; every other call is given back. */
enum kl_rc kl_sql__search_call(const PgQuery__FuncCall *f, const PgQuery__Node *where, struct kl_arena *arena,
    int position, const PgQuery__FuncCall **ret, struct kl_err *err);

/* The language of searches in a column: that of its text index; NULL: the one that counts where none is named. */
const char *kl_sql__search_language(const struct kl_table *t, int col);

/* ---- bind_name.c ---- */
/* The name that PostgreSQL gives a result column. */
const char *kl_sql__output_name(const PgQuery__Node *val);

/* ---- bind_select.c: a select list ---- */
struct kl_outputs {
    const struct kl_expr **exprs;
    struct kl_sink_col *cols;
    int16_t *from; /* plain column that it is, or KL_COL_NONE */
    size_t n;
};
enum kl_rc kl_sql__bind_outputs(
    struct kl_binder *b, PgQuery__Node *const *targets, size_t n_targets, struct kl_outputs *o, struct kl_err *err);

/* The native plan of a SELECT of one table or none; KL_E_UNSUPPORTED when it has no such plan. */
enum kl_rc kl_sql__bind_select(struct kl_binder *b, PgQuery__SelectStmt *s, struct kl_err *err);
/* Its parts: whether the kind of SELECT is native at all; all that follows WHERE; the path to b->table. */
enum kl_rc kl_sql__check_select(const PgQuery__SelectStmt *s, struct kl_err *err);
enum kl_rc kl_sql__bind_results(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err);
enum kl_rc kl_sql__choose_select_access(struct kl_binder *b, struct kl_select *sel, struct kl_err *err);
/* Column i of `*`: those that were declared, then _seq and _deleted. */
static inline int kl_sql__nth_column(const struct kl_table *t, size_t i) {
    return i < t->n_cols ? (int)i : i == t->n_cols ? KL_COL_SEQ : KL_COL_DELETED;
}

/* ---- bind_link.c ---- */
/* The native plan of a SELECT with joins, subqueries, WITH or views (query.h). Its errors are not for the caller. */
enum kl_rc kl_sql__bind_joins(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err);

/* ---- bind_stored.c: expressions that the catalog keeps as text ---- */
/* *ret: the expression in *ret_tree, which the caller frees; NULL: the text is more than one. */
enum kl_rc kl_sql__parse_stored(struct kl_slice expr, struct kl_arena *arena, PgQuery__ParseResult **ret_tree,
    const PgQuery__Node **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_checks(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err);
enum kl_rc kl_sql__bind_defaults(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err);
/* select: "SELECT (expression)"; of the expression's own type. plain: errors have its positions. */
enum kl_rc kl_sql__bind_default(
    const char *select, bool plain, struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err);

/* ---- bind_guard.c ---- */
struct kl_guard_use {
    unsigned command; /* enum kl_policy_command */
    bool is_check;    /* of a row that is written: WITH CHECK */
};
#define KL_GUARD_READS ((struct kl_guard_use){KL_POLICY_SELECT, false})
/* Puts the guard of t in front of *list, unless the caller is not guarded there. It belongs to the plan. */
enum kl_rc kl_sql__bind_guard(const struct kl_sql_ctx *ctx, struct kl_plan *plan, const struct kl_table *t,
    struct kl_guard_use use, const struct kl_guard **list, struct kl_err *err);

/* ---- bind_deleted.c ---- */
/* SELECT .. FROM t WHERE _deleted = true */
bool kl_sql__asks_deleted(const PgQuery__SelectStmt *s);
/* A WHERE that mentions _deleted in any way but `_deleted = false`: KL_E_UNSUPPORTED. */
enum kl_rc kl_sql__check_deleted(struct kl_binder *b, const PgQuery__Node *where, struct kl_err *err);
/* The same for a SELECT and what is inside its FROM, WITH and set operations. */
enum kl_rc kl_sql__check_deleted_select(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err);

/* ---- seq_columns.c ---- */
#define KL_COMMITTED_SEQ ":committed_seq" /* the function that rejects a provisional _seq */
struct kl_seq_outputs {
    const struct kl_seq_output *result, *source; /* of SELECT or RETURNING; of the query of an INSERT */
    size_t n_result, n_source;
};
/* Finds the result columns of a statement that hold a _seq, and adds a check to the tree wherever a _seq is stored or
 * computed with. The lists in *ret are allocated in `arena`. */
enum kl_rc kl_sql__track_seq(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *statement,
    struct kl_arena *arena, struct kl_seq_outputs *ret, struct kl_err *err);
/* Parses the query of a view and adds the same checks. The caller frees the tree as for kl_pg__parse. */
enum kl_rc kl_sql__parse_view(
    const struct kl_sql_ctx *ctx, const struct kl_table *view, PgQuery__ParseResult **ret, struct kl_err *err);

/* ---- bind_star.c ---- */
struct kl_star_column {
    const char *rel; /* NULL: without qualifier */
    const char *name;
};
struct kl_columns {
    struct kl_star_column *list;
    size_t n, cap;
};
/* WITH clauses in sight; of the innermost only the first n_seen. */
struct kl_withs {
    const struct kl_withs *outer;
    const PgQuery__WithClause *with;
    size_t n_seen;
    unsigned depth;
    size_t *steps; /* left, for the whole statement */
};
/* The columns that `*` or `rel.*` stands for in a SELECT, those of tables without _seq and _deleted.
 * KL_E_UNSUPPORTED: not known. */
enum kl_rc kl_sql__star_columns(struct kl_binder *b, const struct kl_withs *w, const PgQuery__SelectStmt *s,
    const PgQuery__ColumnRef *star, struct kl_columns *out, struct kl_err *err);
bool kl_pg__same_name(const char *a, const char *b);

/* ---- bind_func.c ---- */
/* The arguments of a call in order: those of make_interval may have names. */
enum kl_rc kl_sql__named_args(const PgQuery__FuncCall *f, struct kl_arena *arena, int position, PgQuery__Node ***ret,
    size_t *ret_n, struct kl_err *err);

/* ---- access.c: how a statement reaches the rows of a table ---- */
struct kl_access_input {
    bool as_of; /* as in struct kl_sql_ctx */
    const struct kl_table *table;
    size_t first;         /* row[0] .. row[first - 1] are known before the table is read: they count as values */
    const int16_t *slots; /* row[first + i] is column slots[i] */
    size_t n_slots;
    const struct kl_expr *filter; /* NULL: every row */
    size_t n_filter_slots;        /* that it sees */
    const struct kl_guard *guard; /* that rows have to pass as well, or NULL */
    const struct kl_plan *plan;   /* with the subqueries of guard and filter; NULL: they have none */
    const struct kl_order_key *order;
    size_t n_order;
    const struct kl_expr *limit, *offset; /* limit NULL: all rows are wanted, not only the first of that order */
    bool counts;                          /* no column of a row is looked at */
    const struct kl_agg *aggs; /* all that is wanted of the rows: no groups, no other relation or condition; or none */
    size_t n_aggs;
    struct kl_arena *arena;
};
/* The likeliest path, with its alternatives. It only narrows: every row that meets the filter is on it. When no index,
 * key or bound helps it is the plain scan of the partition. */
enum kl_rc kl_sql__choose_access(const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err);

/* access_nearest.c: adds the vector index that serves the order, if there is one, to a path that reads all rows.
 * search: what it finds is wanted beside the nearest, or NULL. */
enum kl_rc kl_sql__choose_nearest(const struct kl_access_input *in, const struct kl_access_search *search,
    struct kl_access_path *path, struct kl_err *err);

/* access_search.c: a condition `text @@ words` that a text index can narrow; *ret NULL: there is none. */
enum kl_rc kl_sql__find_search(
    const struct kl_access_input *in, const struct kl_access_search **ret, struct kl_err *err);

/* The filter's predicate range that narrows most. in->order is not looked at. */
enum kl_rc kl_sql__choose_range(const struct kl_access_input *in, struct kl_predicate_range *ret, struct kl_err *err);

/* ---- pg_node.c: new nodes of the tree, for statements that are put together from parts of another one ----
 * They live as long as their arena; texts and nodes that are given are borrowed. NULL: no memory, also where a part is
 * NULL. Locations are 0-based bytes of the statement, -1 for none. */
/* Without its message. */
PgQuery__Node *kl_pg__new_node(struct kl_arena *a, PgQuery__Node__NodeCase kind);
PgQuery__Node *kl_pg__string_node(struct kl_arena *a, const char *text); /* a name */
PgQuery__Node *kl_pg__int_node(struct kl_arena *a, int value);
PgQuery__Node *kl_pg__text_node(struct kl_arena *a, const char *text); /* 'text' */
/* rel.name; rel NULL: name alone. */
PgQuery__Node *kl_pg__column_node(struct kl_arena *a, const char *rel, const char *name, int location);
/* name(x, y) */
PgQuery__Node *kl_pg__call_node(struct kl_arena *a, const char *name, PgQuery__Node *x, PgQuery__Node *y, int location);
PgQuery__Node *kl_pg__cast_node(struct kl_arena *a, PgQuery__Node *arg, const char *type);
/* l op r */
PgQuery__Node *kl_pg__operator_node(struct kl_arena *a, const char *op, PgQuery__Node *l, PgQuery__Node *r);
/* Questions about a node. */
void kl_sql__order_direction(const PgQuery__SortBy *sort, bool *ret_descending, bool *ret_nulls_first);
const char *kl_pg__string(const PgQuery__Node *n);     /* of a String node, else NULL */
const char *kl_pg__text_const(const PgQuery__Node *n); /* 'text', else NULL */
bool kl_pg__is_integer(const PgQuery__Node *n);        /* the constant */
bool kl_pg__is_null(const PgQuery__Node *n);           /* likewise */
bool kl_pg__is_default(const PgQuery__Node *n);        /* DEFAULT; NULL too */
bool kl_pg__is_count(const PgQuery__Node *n);          /* count(..), which is never NULL */
/* Whether it is, or has in it, what `is` knows; not in subqueries. NULL: no. */
bool kl_pg__any(const PgQuery__Node *n, bool (*is)(const PgQuery__Node *n));
/* x = ANY (ARRAY(SELECT ..)) as x = ANY (SELECT ..), ALL likewise. False: e is something else. */
bool kl_pg__array_as_link(const PgQuery__AExpr *e, PgQuery__SubLink *ret);
/* text @@ query, else NULL */
const PgQuery__AExpr *kl_pg__search(const PgQuery__Node *n);
/* * or t.*; *ret_ref, which may be missing: the column reference, NULL when it is none. */
bool kl_pg__is_star(const PgQuery__Node *val, const PgQuery__ColumnRef **ret_ref);
/* read_parquet, read_csv and read_json; ret_format, which may be NULL: of what they read. */
bool kl_pg__reads_files(const PgQuery__FuncCall *f, enum kl_data_format *ret_format);
struct kl_slice kl_sql__func_name(const PgQuery__FuncCall *f); /* without pg_catalog; empty for another schema */
int32_t kl_pg__location(const PgQuery__Node *n);               /* -1 when the node has none */
int32_t kl_pg__leftmost(const PgQuery__Node *n);               /* where its first operand stands */
bool kl_pg__same_name(const char *a, const char *b);           /* names count without case */

/* ---- who may change what policies rest on (bind_guard.c) ---- */
/* Whom policies bind changes no table that one of them reads, but through policies of its own: he could make himself a
 * member of everything. For callers whose role may write or alter it. */
enum kl_rc kl_sql__may_change_unguarded(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_err *err);

#endif
