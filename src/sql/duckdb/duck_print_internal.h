/* Shared by the duck_print*.c files. The printer walks the tree once, recursively and with a depth
 * limit, and appends text to `out`; every function returns at the first error. Identifiers are
 * always quoted, strings always escaped, operators always in parentheses, so that no name or value
 * can change how the text is read. */
#ifndef KL_SQL_DUCKDB_DUCK_PRINT_INTERNAL_H
#define KL_SQL_DUCKDB_DUCK_PRINT_INTERNAL_H

#include "duck/duck.h"
#include "sql/bind/bind_enum.h"
#include "sql/duckdb/duck_print.h"

#define KL_DP_MAX_DEPTH 512 /* DuckDB's optimizer takes time by the square of it, and cannot be stopped */
#define KL_DP_MAX_DOUBLED 3 /* macros inside each other that write an argument twice */
#define KL_DP_LONG_CHAIN 32 /* operands of one associative operator that become a tree of little depth */
#define KL_DP_MAX_SUBQUERIES                                                                                           \
    12                      /* inside each other, in expressions: DuckDB's planning time grows exponentially with them \
                             */
#define KL_DP_MAX_ARRAYS 32 /* of one unnest() */
#define KL_DP_MAX_TEXT ((size_t)4 << 20)
/* Each operator on the way asks for the types below it. What is asked beyond this is not known. */
#define KL_DP_INFER_BYTES ((size_t)128 << 20)

/* The expanded size of a query (duck_print_size.c), in units of one node of an expression. */
#define KL_DP_MAX_SIZE 1000000
#define KL_DP_COLUMN_SIZE 10
#define KL_DP_OPERATOR_SIZE 100 /* a SELECT, a relation, a join or a grouping set */
struct kl_dp_count {
    uint64_t size;
    uint64_t weight;    /* nodes of expressions, with each column replaced by its definition; without subqueries */
    uint64_t relations; /* see struct kl_plan_duck */
};
/* The contribution of a query or a relation to the size of the query that reads it. */
struct kl_dp_extent {
    uint64_t width;    /* columns, at most */
    uint64_t heaviest; /* the largest weight of a column */
    uint64_t branches; /* of set operations inside it, each of which gets a copy of a condition; 0 counts as 1 */
};

/* A column, as a node of the graph that duck_print_origin.c describes. */
struct kl_dp_origin {
    struct kl_type type;
    size_t scan; /* 1-based number of the scan whose column `col` it is; 0: of none */
    int col;
    const struct kl_dp_cte *cte; /* its edges lead into this, and count only if nothing else reads it; or NULL */
    struct kl_dp_edge {
        struct kl_dp_edge *next;
        struct kl_dp_origin *to;
    } * edges;
    const struct kl_dp_test *reached_by; /* last */
    struct kl_dp_origin *next_reached;
};

/* What is known of the columns of a query below: KL_T_NULL for a type that is not. */
struct kl_dp_cols {
    size_t n;
    bool ordered, complete; /* as the query has them; all of them */
    struct kl_dp_col {
        const char *name;
        struct kl_type type;
        bool untyped;                    /* see kl_dp__is_untyped */
        const struct kl_enum *enum_type; /* or NULL */
        struct kl_dp_origin *origin;     /* NULL: rows below cannot be left out by its value */
        uint64_t weight;                 /* of its definition: see struct kl_dp_count */
    } cols[];
};
static inline bool kl_dp__is_counted(const struct kl_dp_cols *cols) { return cols && cols->complete && cols->ordered; }

/* A common table expression in scope: printed under a name of our own, because DuckDB compares
 * names without case. */
struct kl_dp_cte {
    struct kl_dp_cte *next;
    const char *name;
    const PgQuery__CommonTableExpr *def;
    unsigned number, refs, asked;  /* asked: refs, and those of what was only tried */
    size_t keyword_at;             /* where in the text MATERIALIZED goes when it turns out to be read twice */
    bool begun;                    /* false: it follows the one that is being printed */
    bool self;                     /* recursive: reads itself */
    unsigned reach;                /* see struct kl_dp */
    struct kl_slice text;          /* the query, when it stands where it is read */
    const struct kl_dp_cols *cols; /* NULL: not known, or not yet */
    struct kl_dp_extent extent;
    uint64_t size, visits; /* of its query */
};
/* A relation of the FROM clause in scope; table NULL: not a table, its columns have types unknown
 * here. */
struct kl_dp_rel {
    struct kl_dp_rel *next;
    const char *alias; /* as the statement has it */
    unsigned number; /* DuckDB knows it by that: it would take a.b for a part of a column a, and an alias may stand for
                        several relations inside each other */
    bool aliased;    /* hides the table's own name */
    bool renamed;    /* with a column list */
    bool scalar;     /* a function of one column, which the alias alone stands for, too */
    struct kl_table *table;
    const struct kl_dp_cols *cols; /* of a query; NULL: not known */
    const struct kl_enum **enums;  /* of a view: by column, NULL for others; NULL: none is known */
    struct kl_dp_origin **origins; /* of a table or view: by column; NULL: none is known */
    size_t scan;                   /* 1-based number of its scan; 0: none */
    bool optional;                 /* an outer join may fill its columns up with NULLs */
    struct kl_dp_extent extent;
};
static inline const struct kl_enum *kl_dp__enum_at(const struct kl_dp_rel *r, size_t col) {
    return r->enums ? r->enums[col] : r->table->cols[col].declared.enum_type;
}
/* Relations are linked last to first: `end` is the one before those that are meant. */
static inline bool kl_dp__is_among(
    const struct kl_dp_rel *r, const struct kl_dp_rel *list, const struct kl_dp_rel *end) {
    while (list != end && list != r) {
        list = list->next;
    }
    return list != end;
}
/* A condition of an inner join that no outer join is around. */
struct kl_dp_on {
    struct kl_dp_on *next;
    const PgQuery__Node *quals;
    const struct kl_dp_rel *rels, *end; /* those in sight */
};
struct kl_dp_scope {
    struct kl_dp_scope *outer;
    unsigned level; /* 1: the outermost */
    struct kl_dp_rel *rels;
    struct kl_dp_on *ons;
    unsigned optional;                 /* sides of outer joins around what is being printed */
    const PgQuery__SelectStmt *select; /* NULL: a set operation, VALUES */
    const PgQuery__SelectStmt *set;    /* the set operation, unless it is a query of WITH RECURSIVE */
    bool in_from;                      /* FROM is being printed */
    bool exists;                       /* only whether it has rows matters */
    bool numbered;                     /* its rows are: see duck_print_limit.c */
    struct kl_dp_extent extent;        /* of its result */
    struct kl_dp_count *outputs;       /* by position in the select list; zero until printed; NULL before the list */
    uint64_t window_size, window_uses; /* of its WINDOW clause */
    bool aggregates, windows, unnests; /* see kl_dp__count_visits */
};

/* The type of a scalar subquery, once it was asked for; KL_T_NULL: not known. */
struct kl_dp_link {
    struct kl_dp_link *next;
    const PgQuery__SubLink *node;
    struct kl_type type;
};

struct kl_dp {
    const struct kl_sql_ctx *ctx;
    struct kl_plan *plan; /* being made */
    int64_t changed_us;   /* when the newest schema of what was read so far was made */
    const struct kl_type *param_types;
    size_t n_params;
    struct kl_type *inferred; /* see struct kl_query_input */
    struct kl_arena *arena;
    struct kl_err *err;
    struct kl_buf *out;
    unsigned depth, subqueries, laterals, views, nullifs; /* inside each other */
    unsigned doubled;       /* likewise: forms of the catalog's that write an argument twice */
    unsigned deepest;       /* depth so far */
    unsigned n_rels;        /* so far */
    unsigned reach;         /* the lowest level of a scope that a column was found in */
    struct kl_dp_cte *ctes; /* innermost first */
    unsigned n_ctes;        /* so far: numbers are never used again */
    struct kl_dp_scope *scope;
    const PgQuery__Node *filter; /* the WHERE or ON that is being printed; NULL: none */
    struct kl_dp_link **links;   /* those of the tree that is being printed */
    const uint8_t *flags;        /* see struct kl_plan_duck */
    size_t n_flags;
    bool want_cols;                 /* the next SELECT tells its columns */
    bool exists;                    /* the next SELECT is that of EXISTS */
    const struct kl_dp_cols *told;  /* by the last one that was asked; NULL: nothing is known */
    struct kl_dp_extent extent;     /* of the SELECT that was printed last */
    struct kl_dp_count count;       /* of all that has been printed */
    uint64_t visits;                /* see kl_dp__count_visits */
    bool plain;                     /* literals stand in the text */
    bool reads_encrypted;           /* a table of the query has an ENCRYPTED column */
    bool reads_catalog, no_columns; /* see struct kl_plan_duck */
    bool trying;                    /* to learn a type: the text is thrown away */
    bool declared, narrow;          /* see struct kl_query_input */
    unsigned limit, offset;         /* see struct kl_plan_duck */
    size_t *infer_budget;           /* bytes that questions for types may still take */
    /* The dispatchers: the families of printers name neither each other nor these. */
    enum kl_rc (*print_node)(struct kl_dp *p, PgQuery__Node *n);         /* kl_dp__node, through kl_dp__expr */
    enum kl_rc (*print_select)(struct kl_dp *p, PgQuery__SelectStmt *s); /* duck_print.c, through kl_dp__select */
    struct kl_dp_test *tests;    /* duck_print_push.c: of single columns, to be carried to scans */
    struct kl_dp_pushed *pushed; /* likewise: what scans know already */
    unsigned n_tests, n_edges;
    struct kl_plan_scan scans[KL_DUCK_MAX_SCANS];
    size_t n_scans;
    struct kl_plan_file files[KL_PLAN_FILES_MAX];
    size_t n_files;
};

/* Whatever they are shown as. */
static inline bool kl_dp__same_type(struct kl_type a, struct kl_type b) {
    return a.id == b.id && a.precision == b.precision && a.scale == b.scale &&
           (a.dim == b.dim || a.id == KL_T_TEXT || a.id == KL_T_NULL);
}
static inline void kl_dp__puts(struct kl_dp *p, const char *s) { kl_buf_puts(p->out, s); }
static inline int kl_dp__pos(int32_t location) { return location >= 0 ? location + 1 : 0; }

/* From the ground up: a file calls only those before it. */

/* ---- duck_print_size.c. Functions with a result fail with KL_E_TOO_LARGE above KL_DP_MAX_SIZE ---- */
/* Adds n parts of this size to the size of the statement. */
enum kl_rc kl_dp__grow(struct kl_dp *p, uint64_t n, uint64_t size);
/* Returns the count of what has been printed since p->count was `before`. */
struct kl_dp_count kl_dp__count_since(const struct kl_dp *p, struct kl_dp_count before);
/* Counts n more copies of an expression. */
enum kl_rc kl_dp__count_copies(struct kl_dp *p, struct kl_dp_count of, uint64_t n);
/* Counts a reference to a column, or to an output of the SELECT by its alias. */
enum kl_rc kl_dp__count_column(struct kl_dp *p, const PgQuery__ColumnRef *c);
/* Counts the condition that has been printed since `before` as DuckDB pushes it down into the relations in scope. */
enum kl_rc kl_dp__count_condition(struct kl_dp *p, struct kl_dp_count before);
/* Counts item i of the select list, which has been printed since `before`. */
enum kl_rc kl_dp__count_output(struct kl_dp *p, size_t i, struct kl_dp_count before);
/* Counts the grouping sets of the SELECT in scope, whose keys and outputs have this size. */
enum kl_rc kl_dp__count_grouping_sets(struct kl_dp *p, uint64_t size);
/* DuckDB's filter pushdown visits the input of an aggregate, a window or an unnest twice. Counts an operator with this
 * many such stages over the queries that have been printed since p->visits was `before`. */
enum kl_rc kl_dp__count_visits(struct kl_dp *p, uint64_t before, unsigned stages);
/* Returns the extent of a set operation over two queries. */
struct kl_dp_extent kl_dp__extents_met(struct kl_dp_extent a, struct kl_dp_extent b);

/* ---- duck_print_base.c ---- */
/* A refusal: KL_E_UNSUPPORTED "<what> is not supported". */
enum kl_rc kl_dp__refuse(struct kl_dp *p, int32_t location, const char *what);
enum kl_rc kl_dp__nomem(struct kl_dp *p);
enum kl_rc kl_dp__enter(struct kl_dp *p, int32_t location); /* depth; the caller decrements */
enum kl_rc kl_dp__expr(struct kl_dp *p, PgQuery__Node *n);
/* Prints an expression that DuckDB will copy, so that it has it `times` times. */
enum kl_rc kl_dp__repeated(struct kl_dp *p, PgQuery__Node *n, size_t times);
enum kl_rc kl_dp__list(struct kl_dp *p, PgQuery__Node **items, size_t n);  /* separated by commas */
enum kl_rc kl_dp__as(struct kl_dp *p, PgQuery__Node *n, struct kl_type t); /* cast to t */
void kl_dp__close_cast(struct kl_dp *p, struct kl_type t);                 /* AS type) */
/* As an argument of a function: a text whose type is open is TEXT there. */
enum kl_rc kl_dp__arg(struct kl_dp *p, PgQuery__Node *n);
/* As kl_dp__arg, but a parameter that is an array becomes a list. */
enum kl_rc kl_dp__arg_or_array(struct kl_dp *p, PgQuery__Node *n);
bool kl_dp__open_param(const struct kl_dp *p, const PgQuery__Node *n);
/* A text with %s, a string, %e, a node as an expression, and %a, one as an argument. */
enum kl_rc kl_dp__print(struct kl_dp *p, const char *text, ...);
enum kl_rc kl_dp__select(struct kl_dp *p, PgQuery__SelectStmt *s);
enum kl_rc kl_dp__operand(struct kl_dp *p, PgQuery__SelectStmt *s); /* in parentheses */
/* A node that must be a SELECT, in parentheses. */
enum kl_rc kl_dp__subquery(struct kl_dp *p, PgQuery__Node *n);
/* The same, and what is known of its columns. */
enum kl_rc kl_dp__described(struct kl_dp *p, PgQuery__Node *query, const struct kl_dp_cols **ret);
/* Names and strings, quoted. */
void kl_dp__ident(struct kl_dp *p, const char *name);
void kl_dp__string(struct kl_dp *p, struct kl_slice s);
void kl_dp__numbered_name(struct kl_dp *p, const char *alias, unsigned number); /* see struct kl_dp_rel */
void kl_dp__rel_name(struct kl_dp *p, const struct kl_dp_rel *r);
/* Asks `is` of every message of a tree, until it says yes. */
bool kl_dp__has(const ProtobufCMessage *m, bool (*is)(const ProtobufCMessage *m, void *arg), void *arg);

/* ---- duck_print_names.c ---- */
/* An error when it is known that there is no such column, or more than one. ret_rel: what has it, NULL when DuckDB has
 * to find that out. */
enum kl_rc kl_dp__find_column(struct kl_dp *p, const PgQuery__ColumnRef *c, const struct kl_dp_rel **ret_rel);
/* Whether n is a column that r has, and that no other relation of the SELECT may have. Its number, or -1. */
int kl_dp__column_of(const struct kl_dp *p, const struct kl_dp_rel *r, const PgQuery__Node *n);
/* The name of an output column. That of a plain column is spelled as its table has it. */
const char *kl_dp__output_name(const struct kl_dp *p, const PgQuery__ResTarget *t);

/* The relation that has the column, in this SELECT or one around it; NULL: that is not certain. */
const struct kl_dp_rel *kl_dp__rel_of(struct kl_dp *p, const PgQuery__ColumnRef *c);
/* The only relation from `list` to `end` that may have such a column; NULL: there are more, or none. */
const struct kl_dp_rel *kl_dp__rel_with(const struct kl_dp_rel *list, const struct kl_dp_rel *end, const char *name);
bool kl_dp__is_output(const PgQuery__SelectStmt *s, const char *name); /* that is no column of that name */

/* ---- duck_print_origin.c. An origin may be NULL everywhere: nothing is known ---- */
void kl_dp__add_edge(struct kl_dp *p, struct kl_dp_origin *from, struct kl_dp_origin *to);
struct kl_dp_origin *kl_dp__table_origin(struct kl_dp *p, const struct kl_dp_rel *r, size_t col); /* or a view's */
struct kl_dp_origin *kl_dp__origin_in(struct kl_dp *p, const struct kl_dp_rel *r, const char *name);
struct kl_dp_origin *kl_dp__origin_of(struct kl_dp *p, const PgQuery__Node *n, const struct kl_dp_rel **ret_rel);
struct kl_dp_origin *kl_dp__own_origin(struct kl_dp *p, const PgQuery__Node *n); /* of no SELECT around this one */
/* Of a column of a set operation. */
struct kl_dp_origin *kl_dp__origins_met(
    struct kl_dp *p, struct kl_type type, struct kl_dp_origin *a, struct kl_dp_origin *b);
/* Its columns, for one place that reads it. */
const struct kl_dp_cols *kl_dp__cols_of_cte(struct kl_dp *p, const struct kl_dp_cte *cte);
/* Takes their origins from those outputs of s whose rows depend on rows with other values. Its FROM is in scope. */
void kl_dp__hide_origins(struct kl_dp *p, const PgQuery__SelectStmt *s, struct kl_dp_cols *cols);

/* ---- duck_print_infer.c, duck_print_cols.c: types as far as they are known ---- */
struct kl_enum_scope kl_dp__enum_scope(const struct kl_dp *p);
/* KL_T_NULL when it is not obvious. */
struct kl_type kl_dp__infer(const struct kl_dp *p, const PgQuery__Node *n);
struct kl_type kl_dp__infer_op(const struct kl_dp *p, PgQuery__AExpr *e);
struct kl_type kl_dp__infer_call(const struct kl_dp *p, PgQuery__FuncCall *f);
/* Binds an expression, also a condition, for the types that its open parameters meet. */
void kl_dp__infer_operands(const struct kl_dp *p, const PgQuery__Node *n);
/* The type of the only column of any subquery. */
struct kl_type kl_dp__query_type(const struct kl_dp *p, const PgQuery__SubLink *s);
/* generate_series that gives INTs, as in PostgreSQL: DuckDB's gives BIGINTs. */
bool kl_dp__is_int_series(const struct kl_dp *p, const PgQuery__FuncCall *f);
/* The type of a scalar subquery below, which is printed for that. */
struct kl_type kl_dp__link_type(const struct kl_dp *p, const PgQuery__SubLink *s);
/* A list has the type KL_T_NULL, as all that the native binder does not know. Its `pg` may say of what it is. */
static inline bool kl_dp__is_list(struct kl_type t) {
    return kl_pg_is_array(t) || t.pg == KL_PG_INT2VECTOR || t.pg == KL_PG_OIDVECTOR;
}
/* A list whose elements only DuckDB knows. Its operators are those of arrays; for all else it is of unknown type. */
#define KL_DP_SOME_LIST ((struct kl_type){.id = KL_T_NULL, .dim = 1})
static inline bool kl_dp__is_any_list(struct kl_type t) {
    return t.id == KL_T_NULL && (kl_dp__is_list(t) || t.dim == KL_DP_SOME_LIST.dim);
}
static inline struct kl_type kl_dp__element_of(struct kl_type t) {
    return kl_pg_is_array(t) ? kl_pg_element_of(t) : kl_pg_type(t.pg == KL_PG_INT2VECTOR ? KL_PG_INT2 : KL_PG_OID);
}
bool kl_dp__is_array(const PgQuery__Node *n); /* as far as its form tells */
struct kl_type kl_dp__table_column(const struct kl_table *t, size_t i);
struct kl_type kl_dp__infer_element(const struct kl_dp *p, const PgQuery__Node *list);
int kl_dp__first_subscript(const struct kl_dp *p, const PgQuery__Node *list); /* 0 or 1 */
/* A NULL or a text that takes the type of what it meets. */
bool kl_dp__is_open(const struct kl_dp *p, const PgQuery__Node *n);
/* Whether output column i is a bare NULL that takes the type of the other side of a set operation. Else it is text. */
bool kl_dp__is_untyped(const struct kl_dp *p, const PgQuery__SelectStmt *s, size_t i);
/* Whether * has the _seq and _deleted of tables: where its rows go to the client as they are. */
bool kl_dp__star_is_wide(const struct kl_dp *p, const PgQuery__SelectStmt *s);
/* Sets p->flags of the whole statement's SELECT; its FROM is in scope. */
void kl_dp__flags_of_targets(struct kl_dp *p, const PgQuery__SelectStmt *s);
/* The columns of a SELECT whose FROM is in scope; of VALUES; of a set operation over these. NULL: not known. */
const struct kl_dp_cols *kl_dp__cols_of_targets(struct kl_dp *p, const PgQuery__SelectStmt *s);
const struct kl_dp_cols *kl_dp__cols_of_values(struct kl_dp *p, const PgQuery__SelectStmt *s);
const struct kl_dp_cols *kl_dp__cols_met(struct kl_dp *p, const struct kl_dp_cols *a, const struct kl_dp_cols *b);
const struct kl_dp_cols *kl_dp__cols_of(
    struct kl_dp *p, const char *const *names, const struct kl_type *types, size_t n);
const struct kl_dp_cols *kl_dp__cols_of_items(struct kl_dp *p, PgQuery__Node **items, size_t n);
struct kl_type kl_dp__cols_find(const struct kl_dp_cols *cols, const char *name, bool *ret_has);
/* With the names of an alias list. */
const struct kl_dp_cols *kl_dp__cols_renamed(
    struct kl_dp *p, const struct kl_dp_cols *cols, PgQuery__Node *const *names, size_t n);
/* Two decimals that need more than 38 digits together lose some after the point in DuckDB, also where they are
 * compared. Here these stay, and what does not fit before it is an error: then both sides are cast to the type of such
 * a cramped column. */
bool kl_dp__is_cramped(struct kl_type t);
bool kl_dp__any_cramped(const struct kl_dp_cols *cols); /* accepts NULL */
/* The text of a query in parentheses, its cramped columns cast. */
void kl_dp__widened(struct kl_dp *p, struct kl_slice query, const struct kl_dp_cols *cols);

/* ---- duck_print_params.c: with p->inferred ---- */
void kl_dp__expect(const struct kl_dp *p, const PgQuery__Node *n, struct kl_type t); /* where n is an open parameter */
void kl_dp__expect_args(const struct kl_dp *p, const PgQuery__FuncCall *f); /* of a function that DuckDB alone has */
/* Of one side of a set operation; cols: those of the other, or NULL. */
void kl_dp__expect_outputs(const struct kl_dp *p, const PgQuery__SelectStmt *s, const struct kl_dp_cols *cols);
void kl_dp__infer_params(const struct kl_dp *p, const PgQuery__Node *n); /* those that are operands of n */

/* ---- duck_natives.c: functions of func.def that DuckDB runs ---- */
/* A letter that stands for one type: the type, KL_T_NULL for any other letter. */
struct kl_type kl_dp__letter_type(char letter);
/* The type in which DuckDB hands over an argument, as a letter; '\0': it cannot. */
char kl_dp__choice(char letter, struct kl_type t);
void kl_dp__duck_name(const struct kl_func *f, const char *letters, char *out, size_t size);

/* ---- duck_print_native.c: calls of these ---- */
enum kl_rc kl_dp__native(struct kl_dp *p, const char *name, PgQuery__Node **args, size_t n, int32_t location);
/* What a function is called in DuckDB for arguments of these letters; a repeated one stands once. */
enum kl_rc kl_dp__native_name(struct kl_dp *p, const char *name, const char *letters, char *out, size_t size);
bool kl_dp__has_own_text(struct kl_type t);                /* other than DuckDB's */
enum kl_rc kl_dp__text(struct kl_dp *p, PgQuery__Node *n); /* what a cast to text gives */
bool kl_dp__has_native(const char *name, size_t n);        /* with so many arguments */

/* ---- duck_print_const.c: literals, parameters, casts ---- */
enum kl_rc kl_dp__const(struct kl_dp *p, PgQuery__AConst *c);
enum kl_rc kl_dp__param(struct kl_dp *p, PgQuery__ParamRef *r);
enum kl_rc kl_dp__literal(struct kl_dp *p, struct kl_type t, const char *text, int32_t location); /* 'text'::t */
enum kl_rc kl_dp__cast(struct kl_dp *p, PgQuery__TypeCast *c);
/* A text that holds an array, {1,2} or [1,2], as a list of this type. */
enum kl_rc kl_dp__array_text(struct kl_dp *p, PgQuery__Node *n, struct kl_type element);
/* The element type; ret_array: it was an array of it. INTERVAL too. */
enum kl_rc kl_dp__type(struct kl_dp *p, PgQuery__TypeName *t, struct kl_type *ret, bool *ret_array);
enum kl_rc kl_dp__json(struct kl_dp *p, PgQuery__Node *n); /* as JSON */
/* The path to one key or index of a JSON value. */
enum kl_rc kl_dp__json_key(struct kl_dp *p, PgQuery__Node *n);

/* ---- duck_print_catalog.c ---- */
#define KL_DP_CATALOG_CALL "kl_catalog" /* in DuckDB: takes the place of a function, then its arguments as texts */
enum kl_rc kl_dp__catalog_call(struct kl_dp *p, const struct kl_pg_function *fn, PgQuery__FuncCall *f);
void kl_dp__catalog_value(struct kl_dp *p, const char *name); /* of a function without arguments */
enum kl_rc kl_dp__catalog_text(struct kl_dp *p, PgQuery__Node *n, struct kl_type t); /* of a regclass, or a list */
/* *ret_done: it is a cast to or from one of the catalog's types, and was printed. */
enum kl_rc kl_dp__catalog_cast(struct kl_dp *p, PgQuery__TypeCast *c, struct kl_type to, bool array, bool *ret_done);
void kl_dp__catalog_scan(struct kl_dp *p, const struct kl_table *t, size_t scan);
bool kl_dp__catalog_column(struct kl_dp *p, const PgQuery__ColumnRef *c); /* xmin, tableoid; false: it is neither */

/* ---- duck_print_whole.c: whole rows as values ---- */
/* The relation whose row `t` or `t.*` is; NULL: of none, or not known. */
const struct kl_dp_rel *kl_dp__row_of(const struct kl_dp *p, const PgQuery__ColumnRef *c);
size_t kl_dp__row_cols(const struct kl_dp_rel *r);
const char *kl_dp__row_col(const struct kl_dp_rel *r, size_t i);
/* As a struct. r NULL: refused. */
enum kl_rc kl_dp__row(struct kl_dp *p, const struct kl_dp_rel *r, int32_t location);
/* Around whatever else is made of a row: NULL where an outer join found none. */
enum kl_rc kl_dp__row_start(struct kl_dp *p, const struct kl_dp_rel *r, int32_t location);
void kl_dp__row_end(struct kl_dp *p, const struct kl_dp_rel *r);

/* ---- duck_print_rows.c: comparisons ---- */
/* The bare name of an operator; NULL when it is qualified with anything but pg_catalog. */
const char *kl_dp__operator_name(PgQuery__Node **name, size_t n);
enum kl_rc kl_dp__no_operator(struct kl_dp *p, const char *name, int32_t location); /* name may be NULL */
/* Printed for comparison operators alone; NULL: it is none. */
const char *kl_dp__comparison(PgQuery__Node **name, size_t n);
/* One side of a comparison; beside: the other. */
enum kl_rc kl_dp__side(struct kl_dp *p, PgQuery__Node *n, PgQuery__Node *beside);
/* auth.uid(), also as (SELECT auth.uid()). Beside a UUID it is one, or NULL for an account whose id is none. */
bool kl_dp__is_uid(const PgQuery__Node *n);
enum kl_rc kl_dp__uid_as_uuid(struct kl_dp *p, PgQuery__Node *n);
enum kl_rc kl_dp__binary(struct kl_dp *p, PgQuery__Node *l, const char *op, PgQuery__Node *r); /* (l op r) */
/* Returns true if n must be cast to DOUBLE for a comparison with the type `other`, because one is REAL and the other an
 * exact number. The binder compares them as DOUBLE, whereas DuckDB would round the exact number to REAL. */
bool kl_dp__needs_double(const struct kl_dp *p, const PgQuery__Node *n, struct kl_type other);
bool kl_dp__is_row_pair(const PgQuery__Node *l, const PgQuery__Node *r);
/* l <op> r, field by field; op: = <> < <= > >= */
enum kl_rc kl_dp__rows(struct kl_dp *p, PgQuery__RowExpr *l, const char *op, PgQuery__RowExpr *r);
/* x <op> any (or all) of the values, which are at least one. */
enum kl_rc kl_dp__each(struct kl_dp *p, PgQuery__Node *x, const char *op, PgQuery__Node **values, size_t n, bool all);

/* ---- duck_print_on.c: conditions ---- */
/* As a condition: an error when it is known to be of another type than boolean. what: "WHERE". */
enum kl_rc kl_dp__condition(struct kl_dp *p, PgQuery__Node *n, const char *what);
/* The same for WHERE, whose FROM is in scope, and for ON. */
enum kl_rc kl_dp__rows_condition(struct kl_dp *p, PgQuery__Node *n, const char *what);
/* Whether the WHERE or ON that is being printed asks for this expression itself, or joins it to others by AND and OR:
 * then false and NULL are the same. what: the message in the node. */
bool kl_dp__is_asked(const struct kl_dp *p, const void *what);
bool kl_dp__is_true(const PgQuery__Node *n); /* the constant */
bool kl_dp__has_subquery(const PgQuery__Node *n);

/* ---- duck_print_order.c ---- */
/* 1 in ORDER BY and GROUP BY is the first output column, not a number. */
enum kl_rc kl_dp__sort_key(struct kl_dp *p, PgQuery__Node *n);
/* positions: a number is an output column's; else, inside aggregates and windows, it is a number. */
enum kl_rc kl_dp__order_by(struct kl_dp *p, PgQuery__Node **items, size_t n, bool positions);
enum kl_rc kl_dp__group_items(struct kl_dp *p, PgQuery__Node **items, size_t n, bool in_set);
/* After the items of GROUP BY: the columns that a primary key among them determines. */
enum kl_rc kl_dp__group_dependents(struct kl_dp *p, const PgQuery__SelectStmt *s);
enum kl_rc kl_dp__window(struct kl_dp *p, PgQuery__WindowDef *w); /* the part in parentheses */
enum kl_rc kl_dp__window_clause(struct kl_dp *p, PgQuery__SelectStmt *s);

/* ---- duck_print_call.c, and the families that duck_functions.def names as SPECIAL ---- */
#define SCALAR(name, min, max, print)
#define SETOF(name, min, max, print)
#define AGGREGATE(name, min, max, print)
#define WINDOW(name, min, max, print)
#define SPECIAL(name, fn) enum kl_rc kl_dp__call_##fn(struct kl_dp *p, PgQuery__FuncCall *f, const char *name_);
#define PRINTED(name, min, max, fn) SPECIAL(name, fn)
#include "sql/duckdb/duck_functions.def"
#undef SCALAR
#undef SETOF
#undef AGGREGATE
#undef WINDOW
#undef SPECIAL
#undef PRINTED
enum kl_rc kl_dp__unknown_function(struct kl_dp *p, PgQuery__FuncCall *f);
enum kl_rc kl_dp__args(struct kl_dp *p, PgQuery__FuncCall *f); /* separated by commas */
/* It has no DISTINCT, ORDER BY, FILTER, OVER; and so many arguments. */
enum kl_rc kl_dp__check_plain(struct kl_dp *p, const PgQuery__FuncCall *f);
enum kl_rc kl_dp__want_args(struct kl_dp *p, PgQuery__FuncCall *f, size_t min, size_t max);
/* A template of duck_functions.def. */
enum kl_rc kl_dp__expand(struct kl_dp *p, PgQuery__FuncCall *f, const char *template);
/* DuckDB's array_to_string of an empty list is NULL. */
#define KL_DP_JOINED(list, separator)                                                                                  \
    "list_transform([" list "], lambda kl_l: CASE WHEN kl_l IS NOT NULL THEN "                                         \
    "coalesce(array_to_string(kl_l, " separator "), '') END)[1]"
#define KL_DP_VECTORS(fn) fn "(CAST($1 AS FLOAT[]), CAST($2 AS FLOAT[]))"
enum kl_rc kl_dp__check_aggregate(struct kl_dp *p, PgQuery__FuncCall *f, const char *name, bool window);
enum kl_rc kl_dp__aggregate(struct kl_dp *p, PgQuery__FuncCall *f, const char *name);
enum kl_rc kl_dp__aggregate_tail(struct kl_dp *p, PgQuery__FuncCall *f); /* FILTER and OVER */

/* ---- duck_print_func.c ---- */
enum kl_rc kl_dp__func(struct kl_dp *p, PgQuery__FuncCall *f);
/* A set-returning function in FROM, without its alias. ordinality: a last column numbers its rows. ret_name: what it is
 * called. */
enum kl_rc kl_dp__table_func(struct kl_dp *p, PgQuery__FuncCall *f, bool ordinality, const char **ret_name);

/* Of searches in the column that n is; NULL: none is named. */
const char *kl_dp__search_language(const struct kl_dp *p, const PgQuery__Node *n);
/* After push_down: adds the indexes that serve ORDER BY HYBRID(..) LIMIT n. */
enum kl_rc kl_dp__push_hybrid(struct kl_dp *p, const PgQuery__SelectStmt *s);
/* @@, rank or highlight of a text and a query. */
enum kl_rc kl_dp__search(
    struct kl_dp *p, const char *name, PgQuery__Node *text, PgQuery__Node *query, int32_t location);

/* ---- duck_print_subquery.c ---- */
enum kl_rc kl_dp__sub_link(struct kl_dp *p, PgQuery__SubLink *s);
/* (a, b) <op> (SELECT x, y ..) */
enum kl_rc kl_dp__row_beside(struct kl_dp *p, PgQuery__RowExpr *row, const char *op, PgQuery__SubLink *s);

/* ---- duck_print_op.c, duck_print_expr.c ---- */
enum kl_rc kl_dp__a_expr(struct kl_dp *p, PgQuery__AExpr *e);
enum kl_rc kl_dp__column_ref(struct kl_dp *p, PgQuery__ColumnRef *c); /* or the * of a select list */
enum kl_rc kl_dp__node(struct kl_dp *p, PgQuery__Node *n);            /* the dispatcher: call kl_dp__expr */

/* ---- duck_print_record.c ---- */
/* A function in FROM with n column definitions, without its alias. */
enum kl_rc kl_dp__record(
    struct kl_dp *p, PgQuery__FuncCall *f, PgQuery__Node **defs, size_t n, const struct kl_dp_cols **ret_cols);

/* ---- duck_print_files.c ---- */
/* read_parquet and its like in FROM, without the alias. */
enum kl_rc kl_dp__files(struct kl_dp *p, const PgQuery__FuncCall *f, const char **ret_name);

/* ---- duck_print_view.c ---- */
#define KL_DP_MAX_VIEWS 32 /* inside each other */
/* The subquery that a view is, without an alias. ret gets its enums and origins. */
enum kl_rc kl_dp__view(struct kl_dp *p, const struct kl_table *view, int position, struct kl_dp_rel *ret);

/* ---- duck_print_from.c ---- */
enum kl_rc kl_dp__from(struct kl_dp *p, PgQuery__Node **items, size_t n);

/* ---- duck_print_push.c ---- */
/* Access paths of the scans of this SELECT; where: its WHERE, or NULL. */
enum kl_rc kl_dp__push_down(struct kl_dp *p, const PgQuery__Node *where);
/* Notes what a join says. Its right side has just been printed; left, before: the last relations of its left side, and
 * before the join. */
void kl_dp__push_join(
    struct kl_dp *p, const PgQuery__JoinExpr *j, const struct kl_dp_rel *left, const struct kl_dp_rel *before);
/* When the whole statement is printed: paths by what other places say of a scan's columns. */
enum kl_rc kl_dp__push_through(struct kl_dp *p);
/* For native expressions over a table that has a scan. False: no memory. */
bool kl_dp__open_binder(struct kl_dp *p, const struct kl_dp_rel *rel, struct kl_binder *b);

/* ---- duck_print_limit.c ---- */
enum kl_rc kl_dp__limit(struct kl_dp *p, PgQuery__SelectStmt *s);
/* Whether the rows of the subquery s are numbered, since its LIMIT or OFFSET is no number. Then _start comes before
 * SELECT, row_number after its outputs, and _end in place of ORDER BY and LIMIT. */
bool kl_dp__is_numbered(const struct kl_dp *p, const PgQuery__SelectStmt *s);
enum kl_rc kl_dp__numbered_start(struct kl_dp *p, const PgQuery__SelectStmt *s);
enum kl_rc kl_dp__row_number(struct kl_dp *p, const PgQuery__SelectStmt *s);
enum kl_rc kl_dp__numbered_end(struct kl_dp *p, const PgQuery__SelectStmt *s);

/* ---- duck_print_encrypted.c ---- */
/* Returns KL_E_TYPE if one of the expressions, which may be NULL or rows, has the type ENCRYPTED. */
enum kl_rc kl_dp__check_comparable(struct kl_dp *p, PgQuery__Node *const *items, size_t n);
/* Returns KL_E_TYPE if one of the columns has the type ENCRYPTED. Accepts NULL. */
enum kl_rc kl_dp__check_comparable_cols(struct kl_dp *p, const struct kl_dp_cols *cols);
/* Returns KL_E_TYPE if the query sorts, groups or removes duplicates by an ENCRYPTED value. `outputs` may be NULL. */
enum kl_rc kl_dp__check_keys(struct kl_dp *p, const PgQuery__SelectStmt *s, const struct kl_dp_cols *outputs);
/* Returns KL_E_TYPE if USING or NATURAL joins on an ENCRYPTED column. The join's left side consists of the relations
 * from `left` up to `before`. */
enum kl_rc kl_dp__check_join_keys(
    struct kl_dp *p, const PgQuery__JoinExpr *j, const struct kl_dp_rel *left, const struct kl_dp_rel *before);

#endif
