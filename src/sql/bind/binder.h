/* Binding of PostgreSQL's parse tree: declarations that the files in bind/ share, and that statement/ builds
 * on. Only these directories use the types of pg_query. Bound expressions are allocated in the arena of the binder's
 * expression builder. */
#ifndef KL_SQL_BIND_BINDER_H
#define KL_SQL_BIND_BINDER_H

#include "sql/bind/bind.h"
#include "sql/func/func.h"
#include "sql/plan/fingerprint.h"
#include "sql/plan/policy_filter.h"
#include "types/pg_type.h"
#include <pg_query.h>
#include <pg_query/pg_query.pb-c.h>

struct kl_call; /* defined in routine/inline.h */
struct kl_channel_call;

/* State for binding one statement. Everything that outlives binding is allocated in the plan's arena. */
struct kl_binder {
    const struct kl_sql_ctx *ctx;
    struct kl_plan *plan;
    const struct kl_query_input *in;
    struct kl_expr_builder eb;
    const struct kl_type *types; /* types of the parameters $1, $2 and so on */
    unsigned n_types;
    bool plain, internal; /* copies of the flags with the same names in struct kl_query_input */
    /* The table in scope, or NULL if there is none. */
    struct kl_table *table;
    struct kl_slice alias; /* alias of the table; empty if the table is referred to by its own name */
    bool has_alias;
    int16_t *slots; /* the table column at each slot (position in a scanned row), in order of first reference */
    size_t n_slots;
    /* position in the scanned row plus 1 for each column, then for _seq and _deleted; 0 if it is not read */
    uint16_t *slot_of;
    /* true if _deleted is bound as the constant false, because write statements see only live rows */
    bool deleted_is_false;
    bool is_select;  /* true in kl_sql__bind_select */
    bool tombstones; /* true if the scan also returns deleted rows */
    bool excluded;   /* true if EXCLUDED (of ON CONFLICT) is in scope; its columns follow _seq in the row */
    /* name of the current clause if it does not allow column references, for the error message; otherwise NULL */
    const char *no_columns;
    struct kl_agg *aggs; /* the aggregate calls bound so far */
    size_t n_aggs;
    /* true while binding the outputs of an aggregate query, where columns outside an aggregate are rejected */
    bool collect_aggs;
    /* set while binding the clauses of a SELECT that may call aggregates and window functions (bind_group.h) */
    struct kl_stage_binder *stages;
    uint16_t uses;              /* enum kl_plan_uses flags of the expressions bound so far */
    const PgQuery__Node *where; /* WHERE clause of the current SELECT; RANK() uses the text search in it */
    const char *inserted_name;  /* in RETURNING of an INSERT: the name of its table, whose xmax can be tested */
    bool reads_columns;         /* true if a column of the table in scope has been referenced */
    /* name scope that replaces `table` in a statement with joins or subqueries (scope.h) */
    struct kl_select_scope *scope;
    /* Callbacks that bind column references and subqueries. They are set in statements with joins or subqueries, and in
     * policies, whose subqueries can refer to columns of outer tables (bind_subquery.c). */
    enum kl_rc (*bind_column)(
        struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err);
    enum kl_rc (*bind_link)(
        struct kl_binder *b, const PgQuery__SubLink *link, struct kl_expr **ret, struct kl_err *err);
    /* Replaces bind_link for the body of an inlined function. Set only in policies. */
    enum kl_rc (*bind_body)(
        struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret);
    /* Binds the call of a function that runs statements and cannot be inlined. Set only in policies. */
    enum kl_rc (*interpret_call)(struct kl_binder *b, struct kl_call *call, struct kl_expr **ret);
    /* Binds the caller's policies on realtime.messages, which is `t`, for a call. Set only in queries. */
    enum kl_rc (*bind_channel_rules)(
        struct kl_binder *b, struct kl_table *t, struct kl_channel_call *call, struct kl_err *err);
    bool in_definition; /* true in an expression that a table stores, and in the functions that it calls */
    /* Replaces the caller's search path: the namespace of that table, or a path as in search_path.h. NULL inside a
     * function. */
    const char *definition_ns;
    const struct kl_sql_ctx
        *call_ctx; /* replaces `ctx` for calls in a default or a check constraint, which have none */
};

/* Returns the context in which calls of user-defined functions are resolved, or NULL. */
static inline const struct kl_sql_ctx *kl_sql__call_ctx(const struct kl_binder *b) {
    return b->ctx != NULL ? b->ctx : b->call_ctx;
}

/* Sets an optional output flag of struct kl_sql_ctx if `is_true`. */
static inline void kl_sql__report(bool *flag, bool is_true) {
    if (flag != NULL && is_true) {
        *flag = true;
    }
}

/* Converts a 0-based parse tree location to a 1-based error position. Returns 0 if the location is unknown or the text
 * is not what the client wrote. */
static inline int kl_sql__at(const struct kl_binder *b, int location) {
    return b->plain && location >= 0 ? location + 1 : 0;
}

/* Returns a string of the parse tree as a slice. NULL becomes an empty slice. */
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
/* Initializes a binder that binds the statement `in` into `plan`. The binder borrows all arguments and must not be
 * moved afterwards. */
void kl_sql__binder_init(
    struct kl_binder *b, const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan *plan);
/* Brings a table into scope and makes it the plan's table. With all_columns, which write statements use, position i of
 * a scanned row holds column i, and _seq follows the last column. */
enum kl_rc kl_sql__binder_scope(
    struct kl_binder *b, struct kl_table *t, const PgQuery__Alias *alias, bool all_columns, struct kl_err *err);
/* Allocates the mapping between the columns of b->table and their positions in a scanned row. This is the part of
 * kl_sql__binder_scope that does not need a plan. */
enum kl_rc kl_sql__scope_slots(struct kl_binder *b, bool all_columns, struct kl_err *err);
/* Returns the namespace, name and error position of a relation reference. The slices point into the parse tree. */
struct kl_rel_name kl_sql__rel_name(const struct kl_binder *b, const PgQuery__RangeVar *v);
/* Combines n conditions with AND or OR. Sets *ret to NULL if n is 0. */
enum kl_rc kl_sql__combine_conditions(struct kl_expr_builder *eb, enum kl_expr_bool op, struct kl_expr **list, size_t n,
    struct kl_expr **ret, struct kl_err *err);
/* ---- tree/parse.c ---- */
/* Parses `text` with PostgreSQL's parser. If `plain` is set, a syntax error includes its position. The caller frees the
 * tree with pg_query__parse_result__free_unpacked. */
enum kl_rc kl_pg__parse(const char *text, bool plain, PgQuery__ParseResult **ret, struct kl_err *err);
/* Works like kl_pg__parse, and adds the tree's uses of roles to `uses`, which may be NULL. */
enum kl_rc kl_pg__parse_collecting(
    const char *text, bool plain, struct kl_role_uses *uses, PgQuery__ParseResult **ret, struct kl_err *err);

/* ---- bind_expr.c, bind_type.c ---- */
/* Binds a scalar expression. Fails with KL_E_UNSUPPORTED if it is not supported in this context. */
enum kl_rc kl_sql__bind_expr(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Returns the expression kind that PostgreSQL's parser assigns to an operator, for example AEXPR_LIKE for ~~. */
PgQuery__AExprKind kl_sql__operator_kind(const char *op);
/* Binds a condition, which must be boolean or an untyped value that can be cast to boolean. `what` names the clause in
 * error messages, for example "WHERE". */
enum kl_rc kl_sql__bind_condition(
    struct kl_binder *b, const PgQuery__Node *n, const char *what, struct kl_expr **ret, struct kl_err *err);
/* Binds a reference to column `col` of the table in scope, and assigns the column a position in the scanned row on
 * first use. */
enum kl_rc kl_sql__bind_slot(struct kl_binder *b, int col, struct kl_expr **ret, struct kl_err *err);
/* Returns the enum or domain that a type name refers to, or NULL. An unqualified lowercase name of a built-in type
 * refers to neither. Without b->ctx, as in a CHECK constraint, only the enums of the table's columns are found. */
const struct kl_user_type *kl_sql__find_user_type(const struct kl_binder *b, const PgQuery__TypeName *t);
/* Works like kl_sql__find_user_type, and records the use of the type. */
const struct kl_user_type *kl_sql__use_user_type(const struct kl_binder *b, const PgQuery__TypeName *t);
/* Resolves a type name of the parse tree, and copies its enum into the binder's arena. Arrays and domains
 * fail with KL_E_UNSUPPORTED. */
enum kl_rc kl_sql__bind_type(struct kl_binder *b, const PgQuery__TypeName *n, struct kl_type *ret, struct kl_err *err);
/* Resolves a column reference against the table in scope, and stores the column index in *ret_col. Fails with
 * KL_E_UNSUPPORTED for t.* and for whole-row references. */
enum kl_rc kl_sql__bind_column(struct kl_binder *b, const PgQuery__ColumnRef *ref, int *ret_col, struct kl_err *err);

/* ---- system_columns.c ---- */
/* Binds e if it compares xmax with zero where b->inserted_name permits that. Otherwise sets *ret to NULL. */
enum kl_rc kl_sql__bind_xmax_test(
    struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err);
/* Fails with SQLSTATE 0A000 if a name that matches no column is that of a system column of PostgreSQL. */
enum kl_rc kl_sql__reject_pg_column(struct kl_slice name, int position, struct kl_err *err);

/* ---- row_value.c ---- */
/* Callback that binds one field of a row constructor. */
typedef enum kl_rc kl_sql__bind_fn(
    struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Returns true if n is a row constructor such as (a, b). n may be NULL. */
bool kl_sql__is_row(const PgQuery__Node *n);

/* ---- bind_func.c ---- */
/* Binds a call of a scalar, aggregate or window function. Fails with KL_E_UNSUPPORTED if it has no native
 * implementation. */
enum kl_rc kl_sql__bind_call(struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Binds an SQL function that is written without parentheses, such as CURRENT_DATE or CURRENT_USER. */
enum kl_rc kl_sql__bind_value_function(
    struct kl_binder *b, const PgQuery__SQLValueFunction *f, struct kl_expr **ret, struct kl_err *err);
/* Returns true if the expression calls a native aggregate. Subqueries and non-native constructs are not searched. */
bool kl_sql__has_aggregate(const PgQuery__Node *n);
/* Returns the enum kl_plan_uses flags for a call of the named function with n_args arguments. */
uint16_t kl_sql__func_uses(struct kl_slice name, size_t n_args);

/* ---- tree/function.c: the entries of expr/pg_functions.def ---- */
struct kl_pg_function {
    const char *name;
    uint8_t min, max;     /* number of arguments */
    const char *result;   /* name of the result type */
    const char *template; /* NULL for a CALL */
};
/* Returns the entry of pg_functions.def that a call matches, or NULL. */
const struct kl_pg_function *kl_sql__pg_function(const PgQuery__FuncCall *f);

/* ---- collation.c ---- */
/* Returns true for COLLATE "C" and its synonyms, which specify the default order of strings by their bytes. */
bool kl_sql__is_byte_order(const PgQuery__CollateClause *c);
/* Returns true if the node is a COLLATE clause that specifies another order. */
bool kl_sql__is_collated(const PgQuery__Node *n);
/* Binds a COLLATE clause that is neither a sort key nor an operand of a comparison. Accepts only the byte order. */
enum kl_rc kl_sql__bind_collate(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__CollateClause *c,
    struct kl_expr **ret, struct kl_err *err);
/* Binds an item of ORDER BY. With a collation, the result is a key whose bytes sort in that order. */
enum kl_rc kl_sql__bind_sort_value(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Binds n if it is a comparison or BETWEEN with a collated operand. Otherwise sets *ret to NULL. */
enum kl_rc kl_sql__bind_collated_comparison(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

/* ---- bind_search.c ---- */
struct kl_search_call {
    struct kl_slice name;
    struct kl_expr *text;
    const PgQuery__Node *query;
    int position;
};
/* Binds a call of @@, rank or highlight on a document and a search query. If the document is a column with a text
 * index, the call uses the language of that index. */
enum kl_rc kl_sql__bind_search(
    struct kl_binder *b, kl_sql__bind_fn *bind, struct kl_search_call call, struct kl_expr **ret, struct kl_err *err);
/* Expands RANK() and HIGHLIGHT(x) to two-argument calls that take their missing arguments from the text search in
 * `where`. The new call is allocated in `arena`. Any other call is returned unchanged in *ret. */
enum kl_rc kl_sql__search_call(const PgQuery__FuncCall *f, const PgQuery__Node *where, struct kl_arena *arena,
    int position, const PgQuery__FuncCall **ret, struct kl_err *err);

/* Returns the search language of the column's text index, or NULL if the default language applies. */
const char *kl_sql__search_language(const struct kl_table *t, int col);

/* ---- bind_name.c ---- */
/* Returns the name that PostgreSQL gives to a result column with this expression, or "?column?". The name may point
 * into the parse tree. */
const char *kl_sql__output_name(const PgQuery__Node *val);

/* ---- bind_select.c ---- */
struct kl_outputs {
    const struct kl_expr **exprs;
    struct kl_sink_col *cols;
    int16_t *from; /* for each output, the table column that it returns unchanged, or KL_COL_NONE */
    size_t n;
};
/* Binds a select list or RETURNING list into *o, which must be zeroed, and expands every *. */
enum kl_rc kl_sql__bind_outputs(
    struct kl_binder *b, PgQuery__Node *const *targets, size_t n_targets, struct kl_outputs *o, struct kl_err *err);

/* Builds the native plan of a SELECT from at most one table. Fails with KL_E_UNSUPPORTED if there is no such plan. */
enum kl_rc kl_sql__bind_select(struct kl_binder *b, PgQuery__SelectStmt *s, struct kl_err *err);
/* Fails with KL_E_UNSUPPORTED for a set operation, VALUES, SELECT INTO or WITH TIES, which cannot be bound as a plain
 * native SELECT. */
enum kl_rc kl_sql__check_select(const PgQuery__SelectStmt *s, struct kl_err *err);
/* Binds the select list and all clauses after WHERE into `sel`. */
enum kl_rc kl_sql__bind_results(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err);
/* Chooses the access path for b->table and stores it in the plan. Removes the sort from `sel` if the path already
 * provides the order. */
enum kl_rc kl_sql__choose_select_access(struct kl_binder *b, struct kl_select *sel, struct kl_err *err);
/* Returns the column index at position i of `*`, which lists the declared columns, then _seq and _deleted. */
static inline int kl_sql__nth_column(const struct kl_table *t, size_t i) {
    if (i < t->n_cols) {
        return (int)i;
    }
    return i == t->n_cols ? KL_COL_SEQ : KL_COL_DELETED;
}

/* ---- bind_link.c ---- */
struct kl_planner;
struct kl_query_block;
/* Callback that receives the top-level query of a finished plan, before the planner's memory is freed. */
typedef enum kl_rc kl_sql__planned_fn(struct kl_planner *p, const struct kl_query_block *q);
/* Builds the native plan of a SELECT with joins, subqueries, WITH or views (query.h). */
enum kl_rc kl_sql__bind_joins(
    struct kl_binder *b, const PgQuery__SelectStmt *s, kl_sql__planned_fn *then, struct kl_err *err);

/* ---- bind_stored.c: expressions that the catalog stores as text ---- */
/* Parses a stored expression. *ret points into *ret_tree, which the caller frees, and is NULL if the text is not a
 * single expression. */
enum kl_rc kl_sql__parse_stored(struct kl_slice expr, struct kl_arena *arena, PgQuery__ParseResult **ret_tree,
    const PgQuery__Node **ret, struct kl_err *err);
/* Binds the CHECK constraints of b->table into write->checks. */
enum kl_rc kl_sql__bind_checks(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err);
/* Binds the DEFAULT expressions of b->table into write->defaults, which stays NULL if no column has one. */
enum kl_rc kl_sql__bind_defaults(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err);
/* Binds a DEFAULT expression that is passed as "SELECT (expression)", without casting it to a column type. `ns` is
 * the namespace of its table. Errors include their position in `select`. */
enum kl_rc kl_sql__bind_default(struct kl_stored_ctx ctx, const char *ns, const char *select, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err);

/* ---- bind_lock.c ---- */
/* Fails if a locking clause of s, such as FOR UPDATE, is not allowed in that query or names an unknown relation. */
enum kl_rc kl_sql__check_locking(const PgQuery__SelectStmt *s, struct kl_err *err);
/* Binds the locking clauses of s into `sel`, whose outputs and stages must already be bound. */
enum kl_rc kl_sql__bind_locks(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err);

/* ---- policy/nesting.c ---- */
struct kl_policy_use {
    unsigned command; /* the operation to authorize, an enum kl_policy_command */
    bool is_check;    /* true to check a row that is being written (WITH CHECK) instead of an existing row (USING) */
};
#define KL_POLICY_USE_READ ((struct kl_policy_use){KL_POLICY_SELECT, false})
/* Binds the policy filter of table t and prepends it to *list. Does nothing if the table's policies do not apply to the
 * caller. The plan owns the filter. */
enum kl_rc kl_sql__bind_policy_filter(const struct kl_sql_ctx *ctx, struct kl_plan *plan, const struct kl_table *t,
    struct kl_policy_use use, const struct kl_policy_filter **list, struct kl_err *err);

/* ---- bind_deleted.c ---- */
/* Returns true if the SELECT has a single FROM item and requests deleted rows, as in WHERE _deleted = true. */
bool kl_sql__selects_deleted(const PgQuery__SelectStmt *s);
/* Fails with KL_E_UNSUPPORTED if a WHERE clause uses _deleted in any form other than `_deleted = false` or an
 * equivalent. */
enum kl_rc kl_sql__check_deleted(struct kl_binder *b, const PgQuery__Node *where, struct kl_err *err);
/* Applies kl_sql__check_deleted to a SELECT, including the queries in its FROM, WITH and set operations. */
enum kl_rc kl_sql__check_deleted_select(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err);

/* Returns true if the FROM item n, or an item that it joins, has this alias or name. */
bool kl_pg__has_item(const PgQuery__Node *n, const char *name);
/* Returns true if n is a function call with an OVER clause. */
bool kl_pg__is_window_call(const PgQuery__Node *n);

/* ---- named_args.c ---- */
/* Returns the arguments of a call in positional order. Only a few functions accept named arguments; for the others
 * they fail with KL_E_UNSUPPORTED. Also removes a ::regclass cast from the argument of a sequence function. */
enum kl_rc kl_sql__named_args(const PgQuery__FuncCall *f, struct kl_arena *arena, int position, PgQuery__Node ***ret,
    size_t *ret_n, struct kl_err *err);

/* ---- access/access.c: choosing the access path for a table ---- */
struct kl_access_input {
    bool as_of; /* true if the statement reads an earlier version with AS OF, as in struct kl_sql_ctx */
    const struct kl_table *table;
    /* position of this table's first column in the joined row; earlier values are known before the table is read */
    size_t first;
    const int16_t *slots; /* maps row positions to columns: row[first + i] holds column slots[i] */
    size_t n_slots;
    const struct kl_expr *filter;                 /* the condition that rows must satisfy, or NULL to read every row */
    size_t n_filter_slots;                        /* number of leading entries of `slots` that the filter reads */
    const struct kl_policy_filter *policy_filter; /* policy filter that rows must also pass, or NULL */
    /* the plan that holds the subqueries of `filter` and `policy_filter`; may be NULL if they have none */
    const struct kl_plan *plan;
    const struct kl_order_key *order;
    size_t n_order;
    /* LIMIT and OFFSET; limit is NULL if all rows are needed rather than only the first in `order` */
    const struct kl_expr *limit, *offset;
    bool count_only; /* true if rows are only counted, so that no column is read */
    /* the query's aggregates if it needs nothing else from the rows, and has no grouping, other relation or further
     * condition */
    const struct kl_agg *aggs;
    size_t n_aggs;
    bool *misses_constants; /* as in struct kl_sql_ctx; NULL in a policy, which contains no literal of the statement */
    struct kl_arena *arena;
};
/* Chooses the most promising access path, and attaches alternative paths that the engine may use instead at run time.
 * The path returns every row that satisfies the filter, but may return others too. If no key, index or bound helps, the
 * path is a full scan of the partition. */
enum kl_rc kl_sql__choose_access(const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err);

/* Adds a vector index that provides the requested order, if there is one, to a path that reads all or most rows
 * (access/nearest.c). `search` is a text search whose matches are needed in addition to the nearest rows, or NULL. */
enum kl_rc kl_sql__choose_nearest(const struct kl_access_input *in, const struct kl_access_search *search,
    struct kl_access_path *path, struct kl_err *err);

/* Finds a condition `text @@ words` in the filter that can use a text index (access/search.c). Sets *ret to NULL if
 * there is none. */
enum kl_rc kl_sql__find_search(
    const struct kl_access_input *in, const struct kl_access_search **ret, struct kl_err *err);

/* Returns in *ret the most selective range of values that the filter implies for a single column, with col set to -1 if
 * there is no useful one. in->order is ignored. */
enum kl_rc kl_sql__choose_range(const struct kl_access_input *in, struct kl_predicate_range *ret, struct kl_err *err);

/* ---- tree/node.c: creating and inspecting parse tree nodes ----
 * The constructors are used to assemble statements from parts of another statement. New nodes are allocated in the
 * arena and borrow the strings and nodes that are passed in. A constructor returns NULL if it runs out of memory or if
 * a child node is NULL. Locations are 0-based byte offsets in the statement, or -1 if unknown. */
/* Creates a node of the given kind. The caller must set the protobuf message that the node points to. */
PgQuery__Node *kl_pg__new_node(struct kl_arena *a, PgQuery__Node__NodeCase kind);
/* Creates a String node, which holds an identifier. */
PgQuery__Node *kl_pg__string_node(struct kl_arena *a, const char *text);
/* Creates an integer constant. */
PgQuery__Node *kl_pg__int_node(struct kl_arena *a, int value);
/* Creates a string constant, as in 'text'. */
PgQuery__Node *kl_pg__text_node(struct kl_arena *a, const char *text);
/* Creates the column reference rel.name, or an unqualified one if rel is NULL. */
PgQuery__Node *kl_pg__column_node(struct kl_arena *a, const char *rel, const char *name, int location);
/* Creates the function call name(x, y). */
PgQuery__Node *kl_pg__call_node(struct kl_arena *a, const char *name, PgQuery__Node *x, PgQuery__Node *y, int location);
/* Creates a cast of `arg` to the named type. */
PgQuery__Node *kl_pg__cast_node(struct kl_arena *a, PgQuery__Node *arg, const char *type);
/* Creates the binary operator expression `l op r`. */
PgQuery__Node *kl_pg__operator_node(struct kl_arena *a, const char *op, PgQuery__Node *l, PgQuery__Node *r);
/* Returns the direction and NULL ordering of a sort key. By default, NULLs come first only in descending order. */
void kl_sql__order_direction(const PgQuery__SortBy *sort, bool *ret_descending, bool *ret_nulls_first);
/* Returns the value of a String node, or NULL for any other node. */
const char *kl_pg__string(const PgQuery__Node *n);
/* Returns the value of a string constant, or NULL for any other node. */
const char *kl_pg__text_const(const PgQuery__Node *n);
/* Returns true if n is an integer constant. */
bool kl_pg__is_integer(const PgQuery__Node *n);
/* Returns true if n is the constant NULL. */
bool kl_pg__is_null(const PgQuery__Node *n);
/* Returns true if n is the keyword DEFAULT or a NULL pointer. */
bool kl_pg__is_default(const PgQuery__Node *n);
/* Returns true if n is a call of count(), whose result is never NULL. */
bool kl_pg__is_count(const PgQuery__Node *n);
/* Returns true if the predicate `is` accepts n or one of its subexpressions. Subqueries are not searched. Returns false
 * if n is NULL. */
bool kl_pg__any(const PgQuery__Node *n, bool (*is)(const PgQuery__Node *n));
/* Converts x = ANY (ARRAY(SELECT ..)) to x = ANY (SELECT ..) in *ret, and does the same for ALL. Returns false if e has
 * another form. */
bool kl_pg__array_as_link(const PgQuery__AExpr *e, PgQuery__SubLink *ret);
/* Returns the operator expression if n has the form `text @@ query`, and otherwise NULL. */
const PgQuery__AExpr *kl_pg__search(const PgQuery__Node *n);
/* Returns true if `val` is * or t.*. Unless ret_ref is NULL, *ret_ref is set to the column reference, or to NULL if
 * `val` is not one. */
bool kl_pg__is_star(const PgQuery__Node *val, const PgQuery__ColumnRef **ret_ref);
/* Returns the name of the called function without a pg_catalog qualifier. The built-in auth.* functions keep their
 * qualifier. Returns an empty slice for any other schema. */
struct kl_slice kl_sql__func_name(const PgQuery__FuncCall *f);
/* Returns the location of a node in the statement, or -1 if it has none. */
int32_t kl_pg__location(const PgQuery__Node *n);
/* Returns the location at which an expression starts, which is that of its leftmost operand, or -1 if it is unknown. */
int32_t kl_pg__leftmost(const PgQuery__Node *n);
/* Returns true if two identifiers are equal, ignoring case. */
bool kl_pg__same_name(const char *a, const char *b);

#endif
