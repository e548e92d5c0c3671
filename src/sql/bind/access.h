/* Shared by the access*.c files, which choose how a statement reaches the rows of one table.
 *
 *   access_conds.c    takes filter and guard apart into conditions on single columns
 *   access_order.c    says how much of ORDER BY a key or index gives
 *   access.c          makes paths of both, and ranks them
 *   access_ranges.c   predicate ranges, for files and subscriptions */
#ifndef KL_SQL_BIND_ACCESS_H
#define KL_SQL_BIND_ACCESS_H

#include "sql/bind/binder.h"

#define KL_CONDS_MAX 64 /* of one conjunction: a bit each in a uint64_t */
#define KL_ORS_MAX 6

/* Beside KL_OP_EQ .. KL_OP_GE and KL_OP_LIKE, which have one value. */
enum {
    KL_COND_IN = KL_OP_NONE,
    KL_COND_IS_NULL = 256, /* values[0]: the test itself */
    KL_COND_NOT_NULL,
    KL_COND_IN_SET, /* values[0]: the subquery, or `= ANY` of an array */
    KL_COND_WHEN,   /* no column; values[0]: a condition that needs no row */
};

/* One column, compared with values that are known before the table is read. */
struct kl_cond {
    int col; /* of the table, or KL_COL_SEQ */
    unsigned op;
    const struct kl_expr **values;
    size_t n;
    bool is_weak;    /* most rows may well meet it */
    bool only_path;  /* no predicate range is made of it */
    bool only_range; /* no path is: it follows from an OR that says more */
};
/* AND. */
struct kl_conds {
    struct kl_cond *list;
    size_t n;
    bool whole; /* they say all that their expression says */
};
/* OR. */
struct kl_arms {
    struct kl_conds *list;
    size_t n;
};

/* A filter, taken apart: rows meet `top`, and an arm of each of `ors`. */
struct kl_chooser {
    const struct kl_access_input *in;
    struct kl_err *err;
    struct kl_arena arena; /* of conditions; their values are in in->arena */
    struct kl_conds top;
    struct kl_arms ors[KL_ORS_MAX + 1];
    size_t n_ors;
    const struct kl_arms *all_ors; /* the one among them that says what all say together, or NULL */
    bool in_guard;                 /* the condition at hand is a guard's: slots are columns */
};

/* ---- access_conds.c ---- */
/* After it, and after a failure too, kl_chooser__deinit. */
enum kl_rc kl_chooser__init(struct kl_chooser *c, const struct kl_access_input *in, struct kl_err *err);
void kl_chooser__deinit(struct kl_chooser *c);
int kl_chooser__column(const struct kl_chooser *c, const struct kl_expr *e);    /* that e is; KL_COL_NONE */
bool kl_chooser__is_known(const struct kl_chooser *c, const struct kl_expr *e); /* before the table is read */
/* `a = $1 AND a = $2`, as it comes of filters that are put together, has no rows unless $1 = $2. Else *ret stays. */
enum kl_rc kl_chooser__agreement(const struct kl_chooser *c, const struct kl_expr **ret);
/* The first such condition that a path may use; NULL. */
const struct kl_cond *kl_conds__find(const struct kl_conds *conds, int col, unsigned op);

/* ---- access_order.c ---- */
/* Columns whose order the entries of a key or index have. */
struct kl_key_cols {
    const uint16_t *cols;
    size_t n;
    uint32_t index_id; /* 0: the primary key */
    bool unique;
};
/* Sets the fields of *p that are about order. n_fixed: leading columns that have one value within each range. */
void kl_chooser__order(
    const struct kl_chooser *c, const struct kl_key_cols *key, size_t n_fixed, struct kl_access_path *p);
bool kl_chooser__seq_order(const struct kl_chooser *c, bool *ret_backward);

/* ---- access_ranges.c ---- */
enum kl_rc kl_chooser__ranges(const struct kl_chooser *c, struct kl_predicate_range **ret, size_t *ret_n);

#endif
