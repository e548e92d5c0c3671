/* Stores the result of a re-run query, and computes the differences between two runs.
 *
 * The caller runs the query into kl_live__result_sink. If kl_live__result_renewed is then true, it calls
 * kl_live__result_adopt and sends all rows to the clients (kl_live__result_rows). Otherwise
 * kl_live__result_diff produces the changes that bring a client's copy up to date.
 *
 * Applied in order, the changes turn the old rows into exactly the new ones. Except for deltas, they carry complete
 * rows. A client finds the old row by the layout's key if there is one, and otherwise by all its values; among equal
 * rows it may choose any. If the layout has positions, they are a last, hidden column, so a row that moves is updated.
 *
 * This module does not depend on queries, subscriptions, storage or threads. Only one thread at a time may use a
 * result. */
#ifndef KL_LIVE_RESULT_H
#define KL_LIVE_RESULT_H

#include "live/rows.h"

struct kl_live__result;
/* Creates a result. `max_bytes` limits the size of the rows of one run. The first run is compared with `base`, of which
 * the result takes over a reference. It may be NULL. */
struct kl_live__result *kl_live__result_new(size_t max_bytes, struct kl_live__rows *base);
void kl_live__result_free(struct kl_live__result *r); /* Frees a result. Accepts NULL. */
/* Makes later runs fail with the retryable KL_E_OVERLOADED if their rows exceed `bytes`. */
void kl_live__result_set_space(struct kl_live__result *r, size_t bytes);
/* Describes the next run, and must precede each one. `layout` and `order` are borrowed until its rows have been
 * received. With `uses_deltas`, kl_live__result_diff encodes updates as deltas (docs/reference/websocket.md). */
void kl_live__result_configure(struct kl_live__result *r, const struct kl_live_layout *layout,
    const struct kl_live_order *order, size_t n_order, bool uses_deltas);

/* Returns the sink that receives the rows of a run; the sink is part of the result. Starting a new run discards an
 * unfinished one. The sink returns KL_E_TOO_LARGE if the rows exceed the limit. */
struct kl_sink *kl_live__result_sink(struct kl_live__result *r);

/* Adds row `i` of the current result to the run in progress. Unlike a row that the sink receives, it is neither encoded
 * nor compared again. Rows must be kept in ascending order. Fails as the sink does. */
enum kl_rc kl_live__result_keep(struct kl_live__result *r, size_t i, struct kl_err *err);

/* Returns true if all rows must be sent instead of differences: no run has become the current result yet, or the
 * columns, the key or the sort keys have changed since then. */
bool kl_live__result_renewed(const struct kl_live__result *r);

/* Makes the rows of the latest run the current result. */
void kl_live__result_adopt(struct kl_live__result *r);
/* Receives one difference as an encoded event (see encode.c), which is valid only during the call. */
typedef void kl_live__result_change_fn(void *ctx, struct kl_slice event);
/* Passes the differences between the current result and the latest run to `on_change`, and then makes that run the
 * current result. Deletes come first, then updates, then inserts. Must not be called if kl_live__result_renewed is
 * true. After an error, some changes may be missing, so clients need all rows again. */
enum kl_rc kl_live__result_diff(
    struct kl_live__result *r, kl_live__result_change_fn *on_change, void *ctx, struct kl_err *err);

/* Returns the current version, which is borrowed until the next run begins. Returns NULL if there is none, because
 * kl_live__result_renewed is true. */
struct kl_live__rows *kl_live__result_rows(const struct kl_live__result *r);
size_t kl_live__result_bytes(const struct kl_live__result *r); /* Returns the memory that the result uses, in bytes. */

/* ---- matching the rows of two runs (result_diff.c) ---- */

/* Returns true if row `i` of `a` has the same text as row `j` of `b`. */
static inline bool kl_live__row_equal(
    const struct kl_live__text_rows *a, size_t i, const struct kl_live__text_rows *b, size_t j) {
    return a->rows[i].hash == b->rows[j].hash && kl_slice_eq(kl_live__row_text(a, i), kl_live__row_text(b, j));
}

/* Pairs each new row with the old row that it replaces. The rows before `first` are the same in both runs, as are those
 * after the following n_old old rows and n_new new rows. */
struct kl_live__row_match {
    size_t first, n_old, n_new;
    uint32_t *from;  /* for each new row, the 1-based index of the old row that it is paired with, or 0 */
    bool *continues; /* for each old row, whether a new row is paired with it */
    bool any;        /* true if the old and new results differ */
};
/* Pairs the rows of two runs. `row_key` lists the columns that identify a row, and n_row_key is 0 if there are none.
 * Returns false if out of memory; `m` must be deinitialized in either case. */
bool kl_live__row_match_init(struct kl_live__row_match *m, const struct kl_live__text_rows *old,
    const struct kl_live__text_rows *new_, const uint16_t *row_key, size_t n_row_key, size_t n_cols);
/* Returns the 1-based index of the old row that is paired with new row `j`, or 0. */
size_t kl_live__row_match_old(const struct kl_live__row_match *m, size_t j);
/* Frees the arrays of `m`. */
void kl_live__row_match_deinit(struct kl_live__row_match *m);

/* ---- positions (result_positions.c) ---- */

#define KL_LIVE__NO_POSITION INT64_MIN
/* Makes `positions` strictly increasing. On entry, each element is the position that its row had, or
 * KL_LIVE__NO_POSITION for a new row. Few of the old positions change. Returns false if the positions have drifted out
 * of the range of exact JSON numbers, so that all of them must be assigned again. */
bool kl_live__assign_positions(int64_t *positions, size_t n);

#endif
