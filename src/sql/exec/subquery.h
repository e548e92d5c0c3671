/* Guards and their subqueries, while a statement or a subscription runs.
 *
 * A subquery is answered by a lookup through an index, or from its set. Lookups come first, since most statements ask
 * about one room; the last answer is kept. When lookups have cost about as much as reading the set would, the set is
 * read. Nothing outlives the statement, so every answer is of the moment that the statement reads. */
#ifndef KL_SQL_EXEC_SUBQUERY_H
#define KL_SQL_EXEC_SUBQUERY_H

#include "sql/exec/exec.h"
#include "sql/plan/guard.h"

/* ---- sets (set.c) ---- */
#define KL_SET_ROWS_MAX 200000
/* The rows of a subquery's table that meet its fixed conditions: its slots without _seq, sorted by the key first. */
struct kl_set {
    bool is_read;
    struct kl_val *rows;
    size_t n, width;
};
/* One for each subquery of a plan. Counted; constant once another thread has them. */
struct kl_sets {
    _Atomic uint32_t refs;
    struct kl_arena arena;
    size_t bytes; /* of all rows, with their texts */
    size_t n;
    struct kl_set of[];
};
struct kl_sets *kl_sets_new(size_t n);
struct kl_sets *kl_sets_ref(struct kl_sets *s); /* returns s; both accept NULL */
void kl_sets_unref(struct kl_sets *s);
bool kl_sets_equal(const struct kl_sets *a, const struct kl_sets *b); /* of one plan, all read */
/* Reads the source, which delivers q->slots, to its end. KL_E_TOO_LARGE, and the set stays unread: it has more than
 * KL_SET_ROWS_MAX rows, or the source more than `most`. */
struct kl_set_input {
    const struct kl_subquery *q;
    struct kl_source *source;
    uint64_t most;
    int64_t unseen_seq; /* rows at or above it do not count */
};
enum kl_rc kl_sets_read(
    struct kl_sets *s, size_t index, const struct kl_set_input *in, struct kl_eval *ev, struct kl_err *err);
/* The first row whose key is not below the value. */
size_t kl_set_find(const struct kl_set *set, const struct kl_subquery *q, const struct kl_val *key);
/* Its keys as values of a column, ascending and each once, in the arena. False: no memory. */
bool kl_set_keys(const struct kl_set *set, const struct kl_subquery *q, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret);

/* ---- one execution (subquery.c); one thread ---- */
struct kl_subqueries {
    const struct kl_plan *plan;
    /* Opens rows of q->table with these slots. NULL: storage is out of reach, and a subquery whose set is not there
     * is KL_E_AGAIN. */
    enum kl_rc (*open)(struct kl_subqueries *s, const struct kl_subquery *q, const struct kl_access_path *path,
        bool entries_only, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    int64_t unseen_seq;         /* rows at or above it are the statement's own, and do not count; 0: none */
    struct kl_sets *sets;       /* one reference; NULL: none was read yet */
    struct kl_lookups *lookups; /* its own */
};
void kl_subqueries_deinit(struct kl_subqueries *s);
/* The set of a subquery, read now if it is not there. ev->subqueries is asked. KL_E_TOO_LARGE. */
enum kl_rc kl_subquery_set(struct kl_eval *ev, unsigned index, const struct kl_set **ret, struct kl_err *err);
/* The same for all subqueries of the plan; with `table`, for those that read it. */
enum kl_rc kl_subqueries_read(struct kl_eval *ev, const struct kl_table *table, struct kl_err *err);
/* Of a node of kind KL_EXPR_KIND_SUBQUERY. */
enum kl_rc kl_subquery_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);

/* ---- guards (guard.c) ---- */
/* Around every evaluation of a policy or of a part of one, over rows of t: the message of a failure may quote a value
 * that the caller must not see, and is replaced. */
enum kl_rc kl_guard_hide_cause(enum kl_rc rc, const struct kl_table *t, struct kl_err *err);
/* Whether the row in ev->row, of which g->cols are filled, passes g and those behind it. g NULL: it does. An error of
 * a condition does not repeat the row's values. */
enum kl_rc kl_guard_test(const struct kl_guard *g, struct kl_eval *ev, bool *ret, struct kl_err *err);
/* The same of a row that is written: KL_E_PERMISSION_DENIED in PostgreSQL's words. is_old: it is the row that
 * ON CONFLICT DO UPDATE has met. */
enum kl_rc kl_guard_check(const struct kl_guard *g, bool is_old, struct kl_eval *ev, struct kl_err *err);

#endif
