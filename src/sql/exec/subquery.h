/* Evaluates policy filters and their subqueries while a statement or a subscription runs.
 *
 * A subquery is evaluated either by an index lookup or from its set, which is an in-memory copy of its candidate rows.
 * Lookups are used first, because most statements need only one key (one chat room, for example), and the last result
 * is cached. Once the lookups have cost about as much as loading the set would, the set is loaded. Nothing outlives the
 * statement, so every result reflects the statement's snapshot. */
#ifndef KL_SQL_EXEC_SUBQUERY_H
#define KL_SQL_EXEC_SUBQUERY_H

#include "sql/plan/policy_filter.h"

/* ---- sets (set.c) ---- */
#define KL_SET_ROWS_MAX 200000
/* The in-memory copy ("set") of the rows of a policy subquery's table that satisfy the conditions without outer values.
 * Each row holds the columns in q->slots except _seq. Rows are sorted by the key, which is the column that is equated
 * with an outer value, and then by the other columns. */
struct kl_set {
    bool is_loaded;
    struct kl_val *rows;
    size_t n, width;
};
/* The in-memory candidate rows of each policy subquery of a plan. Reference-counted, and immutable while another
 * thread reads it. */
struct kl_sets {
    _Atomic uint32_t refs;
    struct kl_arena arena;
    size_t bytes;       /* total size of all rows, including their strings */
    size_t added_bytes; /* size of the rows that kl_sets_edit has added, which `bytes` does not include */
    size_t n;
    struct kl_set items[];
};
/* Creates the row sets for n policy subqueries, none of which is loaded yet. The caller owns one reference. */
struct kl_sets *kl_sets_new(size_t n);
struct kl_sets *kl_sets_ref(struct kl_sets *s); /* Adds a reference and returns s. Accepts NULL. */
/* Releases a reference, and frees the subqueries' cached rows with the last one. Accepts NULL. */
void kl_sets_unref(struct kl_sets *s);
/* Returns true if a and b hold the same rows. Both must belong to the same plan and be fully loaded. */
bool kl_sets_equal(const struct kl_sets *a, const struct kl_sets *b);
/* The input of kl_sets_read: a source that delivers q->slots, and the maximum number of rows to read from it. */
struct kl_set_input {
    const struct kl_subquery *subquery;
    struct kl_source *source;
    uint64_t max_rows;
    struct kl_range_values keys; /* rows with other keys are ignored, unless keys.col is -1 */
    int64_t unseen_seq;          /* rows with this _seq or a higher one are ignored */
};
/* Loads the candidate rows of subquery `index` by reading the source to its end. Returns KL_E_TOO_LARGE and leaves the
 * set unloaded if it has more than KL_SET_ROWS_MAX rows, or if the source reaches in->max_rows rows. */
enum kl_rc kl_sets_read(
    struct kl_sets *s, size_t index, const struct kl_set_input *in, struct kl_eval *ev, struct kl_err *err);
/* Returns the memory that the sets may use, including the rows that kl_sets_edit may add. */
size_t kl_sets_reserved_bytes(const struct kl_sets *s);
/* Adds a row of the table of subquery q to its loaded set, or removes it. `row` is indexed by column. Sets *ret_moved
 * to the number of moved values. Returns false, and changes nothing, if the row does not fit or is not there. */
bool kl_sets_edit(struct kl_sets *s, size_t index, const struct kl_subquery *q, const struct kl_val *row, bool adds,
    size_t *ret_moved);
/* Returns the index of the first row whose key is greater than or equal to `key`. */
size_t kl_set_find(const struct kl_set *set, const struct kl_subquery *q, const struct kl_val *key);
/* Stores the distinct key values of a subquery's cached rows in ret, cast to `type` and in ascending order. The array
 * is allocated from `arena`. Returns false if out of memory. */
bool kl_set_keys(const struct kl_set *set, const struct kl_subquery *q, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret);

/* ---- state of one execution (subquery.c); not thread-safe ---- */
struct kl_frame;
struct kl_subqueries {
    const struct kl_plan *plan;
    /* Opens a source over q->table that delivers q->slots. If this callback is NULL, storage is not accessible, and
     * evaluating a subquery whose rows are not cached in `sets` returns KL_E_AGAIN. */
    enum kl_rc (*open)(struct kl_subqueries *s, const struct kl_subquery *q, const struct kl_access_path *path,
        bool entries_only, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    /* Runs a function whose arguments are in `f`, and which may run queries. Set together with `open`. */
    enum kl_rc (*call)(struct kl_subqueries *s, struct kl_frame *f, size_t n_args, struct kl_eval *ev,
        struct kl_val *ret, struct kl_err *err);
    /* Tests a row against a filter of the plan in another session. It uses the same snapshot, but none of the cached
     * results, which depend on the session. Set together with `open`. */
    enum kl_rc (*test_as)(struct kl_subqueries *s, const struct kl_session *session,
        const struct kl_policy_filter *filter, const struct kl_val *row, bool *ret, struct kl_err *err);
    int64_t unseen_seq; /* rows at or above this _seq are the statement's own writes and are ignored; 0 ignores none */
    struct kl_sets *sets;       /* owned reference to the subqueries' cached rows, or NULL if none have been loaded */
    struct kl_lookups *lookups; /* lookup state of each subquery; private to subquery.c */
};
/* Frees the lookup state and releases the subqueries' cached rows. */
void kl_subqueries_deinit(struct kl_subqueries *s);
/* Returns the cached candidate rows of a subquery from ev->subqueries, loading them if necessary. Returns
 * KL_E_TOO_LARGE if there are too many. */
enum kl_rc kl_subquery_set(struct kl_eval *ev, unsigned index, const struct kl_set **ret, struct kl_err *err);
/* Loads into memory the candidate rows of all policy subqueries of the plan or, if `table` is not NULL, of those that
 * read that table. */
enum kl_rc kl_subqueries_read(struct kl_eval *ev, const struct kl_table *table, struct kl_err *err);
/* Evaluates a subquery of a policy (a node of kind KL_EXPR_KIND_SUBQUERY). */
enum kl_rc kl_subquery_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);

/* ---- policy filters (policy_filter.c) ---- */
/* Replaces the message of an evaluation error with a generic one, because it may quote a value that the user must not
 * see. The error of auth.uid() is kept. Returns the error code to report. Apply this to the result of every evaluation
 * of a policy, or of part of one, on rows of t. */
enum kl_rc kl_policy_filter_mask_error(enum kl_rc rc, const struct kl_table *t, struct kl_err *err);
/* Sets *ret to whether the row in ev->row passes policy filter g and all filters chained to it. The columns in g->cols
 * must be filled. Every row passes if g is NULL. Error messages never contain the row's values. */
enum kl_rc kl_policy_filter_test(const struct kl_policy_filter *g, struct kl_eval *ev, bool *ret, struct kl_err *err);
/* Checks a row that is being written against g and all filters chained to it. Returns KL_E_PERMISSION_DENIED with
 * PostgreSQL's message if the row fails. Set is_old for the existing row that ON CONFLICT DO UPDATE found. */
enum kl_rc kl_policy_filter_check(
    const struct kl_policy_filter *g, bool is_old, struct kl_eval *ev, struct kl_err *err);
/* Finds the restrictive policy that rejects a row that fails g. Sets *ret to its name, or to NULL if no permissive
 * policy accepts the row. */
enum kl_rc kl_policy_filter_find_violated(
    const struct kl_policy_filter *g, struct kl_eval *ev, const char **ret, struct kl_err *err);

#endif
