/* The invalid input rows that an INSERT skips, as COPY allows. Only the thread that runs the write may use them.
 *
 * Most errors occur while their row is inserted, and only that row is rolled back. Others occur after the last row: a
 * missing parent in the same table, an error in an AFTER trigger, or a deferred foreign key. Such a late error fails
 * the attempt. kl__context.input_row identifies its row, and the caller repeats the write without that row. */
#ifndef KL_TXN_DML_REJECTED_ROWS_H
#define KL_TXN_DML_REJECTED_ROWS_H

#include "base/err.h"

/* The state of one input row. */
struct kl__row_outcome {
    struct kl_err *late_error; /* owned; if not NULL, further attempts reject the row with this error */
    bool is_confirmed;         /* the attempt that raised late_error has not ended in a conflict */
    bool is_skipped;           /* the current attempt has rejected the row */
    bool awaits_parent;        /* the current attempt has inserted the row before its parent */
    /* An earlier attempt has inserted the row after all of its parents. If one is missing now, it has been rejected, so
     * the row is rejected at once. The descendants of an orphan therefore need no attempts of their own. */
    bool has_found_parents;
};

struct kl__rejected_rows {
    /* maximum number of rows to skip; the next invalid row ends the statement, but earlier rows are kept */
    size_t max;
    size_t n, cap;
    struct kl__rejected_row {
        size_t row;           /* zero-based index among the input rows */
        const char *sqlstate; /* points into the allocation of `message` */
        char *message;
    } * all;
    struct kl_err last_error; /* the error that ended the statement, if `ended` is true */
    bool ended; /* true if more than `max` rows were rejected, which ended the statement at the last listed row */
    struct kl__row_outcome *outcomes; /* for each input row */
    size_t n_rows;
};

/* Prepares a zeroed or used list for a write of n_rows input rows. */
void kl__rejected_rows_reset(struct kl__rejected_rows *f, size_t n_rows, size_t max);
/* Frees the list's memory. */
void kl__rejected_rows_deinit(struct kl__rejected_rows *f);
/* Forgets the rows that the previous attempt has rejected, except for confirmed late errors. */
void kl__rejected_rows_begin_attempt(struct kl__rejected_rows *f);
/* Returns true if the values of a row can cause this error. A lack of memory can be due to other rows or requests. */
bool kl__is_row_error(enum kl_rc rc, const struct kl_err *err);
/* Adds a row with a copy of its error, and clears *err. Returns false if it exceeds the maximum. */
bool kl__rejected_rows_add(struct kl__rejected_rows *f, size_t row, struct kl_err *err);
/* Stores a copy of a late error, unless the row already has one. */
void kl__rejected_rows_add_late(struct kl__rejected_rows *f, size_t row, const struct kl_err *err);
/* Confirms the late errors of a failed attempt. Returns true if there are any, so that another one can succeed. */
bool kl__rejected_rows_confirm(struct kl__rejected_rows *f);

#endif
