/* The syntax tree of a query string, and the functions that build, resolve and print it. Internal to this directory.
 * All nodes are in the request's arena. */
#ifndef KL_SUPABASE_REST_QUERY_H
#define KL_SUPABASE_REST_QUERY_H

#include "supabase/rest.h"

#define KL_REST__DEPTH_MAX 16   /* levels of embedded tables, and of `and` and `or` */
#define KL_REST__NODES_MAX 2000 /* fields, conditions, sort keys and steps of JSON paths in a request */
#define KL_REST__TABLES_MAX 128 /* embedded tables in a request, and subqueries in a statement */
#define KL_REST__NO_LIMIT INT64_MAX

/* A step of a JSON path. */
struct kl_rest__step {
    struct kl_rest__step *next;
    struct kl_slice key;
    bool is_index, returns_text;
};
struct kl_rest__field {
    struct kl_slice name;
    struct kl_rest__step *path;
};

enum kl_rest__operator_kind { KL_REST__BINARY, KL_REST__PATTERN, KL_REST__IN, KL_REST__IS, KL_REST__SEARCH };
/* A filter, or a group of conditions if `operands` is set. */
struct kl_rest__condition {
    struct kl_rest__condition *next, *operands;
    bool is_negated;
    struct kl_rest__field field;
    enum kl_rest__operator_kind kind;
    const char *sql;          /* static: AND, OR, the operator, the words after IS, or the function of a search */
    struct kl_slice value;    /* for KL_REST__IN, an array literal */
    struct kl_slice language; /* of a search; may be empty */
};

struct kl_rest__order {
    struct kl_rest__order *next;
    struct kl_slice embedded; /* the embedded table that has the field, or empty */
    struct kl_rest__field field;
    const char *direction, *nulls; /* static SQL */
};

/* An element of `select`. */
struct kl_rest__item {
    struct kl_rest__item *next;
    enum { KL_REST__STAR, KL_REST__FIELD, KL_REST__COUNT, KL_REST__EMBEDDED } kind;
    struct kl_slice key; /* the member of the response */
    struct kl_rest__field field;
    const char *cast; /* static SQL, or NULL */
    struct kl_rest__query *embedded;
};

/* The foreign keys that lead from a table to an embedded one. */
struct kl_rest__relationship {
    enum { KL_REST__TO_PARENT, KL_REST__TO_CHILDREN, KL_REST__THROUGH_JUNCTION } kind;
    struct kl_table *target;
    struct kl_reference first, second; /* with a junction table, its keys to the origin and to the target */
    bool is_to_one;
};

/* The request's table or function, or an embedded table. */
struct kl_rest__query {
    struct kl_rest__item *items; /* NULL for an embedded table that only filters */
    struct kl_rest__condition *conditions;
    struct kl_rest__order *order;
    int64_t offset, limit;
    unsigned seen;   /* bit mask of the parameters that cannot be repeated */
    unsigned number; /* the table's alias is t<number> */
    struct kl_slice hint;
    bool is_inner;

    /* The following fields are set by name resolution, and borrow from the catalog. */
    const struct kl_rest__query *parent;
    struct kl_rest__relationship relationship;
    struct kl_table *table; /* NULL for a function that does not return the rows of a table */
    const char *name;       /* for messages */
    const struct kl_column *cols;
    size_t n_cols;
};
/* Returns true if a resolved query selects only the number of its rows. */
static inline bool kl_rest__is_aggregate(const struct kl_rest__query *q) {
    return q->items != NULL && q->items->kind == KL_REST__COUNT;
}

struct kl_rest__name {
    struct kl_rest__name *next;
    struct kl_slice name;
};

/* The state of one translation. */
struct kl_rest__translator {
    const struct kl_rest_request *request;
    const struct kl_cat *cat;
    struct kl_arena *arena;
    struct kl_err *err;
    struct kl_rest_translation *result;

    struct kl_rest__query root;
    struct kl_rest__name *columns, *on_conflict;
    struct kl_rest_param *arguments; /* of a call with GET or HEAD */
    size_t n_arguments;
    size_t n_nodes, n_tables;
    bool returns_rows, fills_defaults;
    enum { KL_REST__NO_RESOLUTION, KL_REST__MERGE, KL_REST__IGNORE } resolution;

    struct kl_buf sql, params; /* the current statement, and its array of struct kl_val */
    size_t n_subqueries;
};

/* ==== rest_parse.c ==== */
/* Counts a node of the tree, and returns zeroed memory for it. Returns NULL after setting t->err. */
void *kl_rest__new_node(struct kl_rest__translator *t, size_t size);
/* Appends an element to a buffer that holds an unfinished array literal. The element is NULL if its `ptr` is. */
void kl_rest__add_element(struct kl_buf *array, struct kl_slice element);
/* Returns the item with this key that embeds a table, or else the first one that embeds this name, or NULL. */
struct kl_rest__item *kl_rest__find_embedded(const struct kl_rest__query *q, struct kl_slice name);
/* Sets and returns the error for a name that kl_rest__find_embedded has not found. */
enum kl_rc kl_rest__fail_not_embedded(struct kl_slice name, struct kl_err *err);
/* Parses a list of filters, each of the form field=operation, into t->root. The list may be empty. */
enum kl_rc kl_rest__parse_change_filter(struct kl_rest__translator *t, struct kl_slice text);
/* Parses the request's parameters into t->root, t->columns, t->on_conflict and t->arguments. */
enum kl_rc kl_rest__parse(struct kl_rest__translator *t);

/* ==== rest_resolve.c ==== */
/* Makes `table` the source of the query's rows. */
void kl_rest__use_table(struct kl_rest__query *q, struct kl_table *table);
/* Returns the column with exactly this name, or NULL. */
const struct kl_column *kl_rest__find_column(const struct kl_rest__query *q, struct kl_slice name);
/* Works like kl_rest__find_column, but fails with SQLSTATE 42703. */
enum kl_rc kl_rest__need_column(
    const struct kl_rest__query *q, struct kl_slice name, const struct kl_column **ret, struct kl_err *err);
/* Expands each `*` of a query whose columns are set, and finds the relationships of its embedded tables. */
enum kl_rc kl_rest__resolve(struct kl_rest__translator *t, struct kl_rest__query *q);

/* ==== rest_select.c: each function appends to the current statement ==== */
/* Appends a parameter that takes its type from the context. It is NULL if text.ptr is. */
void kl_rest__put_param(struct kl_rest__translator *t, struct kl_slice text);
/* Appends a parameter for a member of the body, which is NULL if the member is absent. Converts it as
 * json_populate_record() does for a field of this type. */
enum kl_rc kl_rest__put_member(struct kl_rest__translator *t, struct kl_slice json, struct kl_type type);
/* Appends a name of the catalog in quotes. `ns` may be NULL. */
void kl_rest__put_name(struct kl_rest__translator *t, const char *ns, const char *name);
/* Appends the select list of t->root, and sets the keys of the response. */
enum kl_rc kl_rest__put_outputs(struct kl_rest__translator *t);
/* Appends the WHERE clause for the conditions and the inner joins of a query, if there are any. */
enum kl_rc kl_rest__put_where(struct kl_rest__translator *t, const struct kl_rest__query *q);
/* Appends the clauses of t->root that follow FROM. */
enum kl_rc kl_rest__put_clauses(struct kl_rest__translator *t);
/* Moves the current statement to t->result. Fails if it is too large. */
enum kl_rc kl_rest__end_statement(struct kl_rest__translator *t);
/* Translates a query of a table. */
enum kl_rc kl_rest__translate_read(struct kl_rest__translator *t);

/* ==== rest_write.c ==== */
/* Translates an insert, upsert, update or delete. */
enum kl_rc kl_rest__translate_write(struct kl_rest__translator *t);

/* ==== rest_call.c ==== */
/* Chooses the function, resolves t->root, and translates the call. */
enum kl_rc kl_rest__translate_call(struct kl_rest__translator *t);

/* ==== rest_result.c ==== */
extern const struct kl_sink kl_rest__sink; /* the value of kl_rest_translation.sink */
/* Returns an error if the buffer of a response has reached its limit. */
enum kl_rc kl_rest__check_size(const struct kl_buf *out, struct kl_err *err);

#endif
