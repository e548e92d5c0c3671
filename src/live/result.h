/* The result of a re-run query, and the differences between two runs.
 *
 *     run the query into kl_live__result_sink
 *     kl_live__result_renewed: kl_live__result_adopt; clients need all rows (kl_live__result_cols, kl_live__result_row)
 *     else:                    kl_live__result_diff gives the changes that bring a client's copy up to date
 *
 * Applied in order, the changes turn the old rows into exactly the new ones. Each carries complete rows. A client finds
 * the old row by the query's row key if it has one, else by all its values; of equal rows it may take any.
 *
 * Nothing here knows queries, subscriptions, storage or threads. One thread at a time uses a result. */
#ifndef KL_LIVE_RESULT_H
#define KL_LIVE_RESULT_H

#include "types/rows.h"

struct kl_live__result;
/* row_key: output columns of which no two rows have the same values; NULL: none are known. max_bytes: of the rows of
 * one run. */
struct kl_live__result *kl_live__result_new(const uint16_t *row_key, size_t n_row_key, size_t max_bytes);
void kl_live__result_free(struct kl_live__result *r); /* accepts NULL */

/* Takes the rows of a run. A new run discards an unfinished one. KL_E_TOO_LARGE past the limit. Lives in the result. */
struct kl_sink *kl_live__result_sink(struct kl_live__result *r);

/* Declares whether the next run has the _seq of each row as a last column, which is not part of the result. */
void kl_live__result_expect_seq(struct kl_live__result *r, bool has_seq);
/* Returns the _seq of row i after a successful run, or 0 if the run had no such column. */
int64_t kl_live__result_seq(const struct kl_live__result *r, size_t i);
/* Returns a value that the _seq of exactly the newest n rows reaches, or 0 if that includes all rows. */
int64_t kl_live__result_newest_from(const struct kl_live__result *r, size_t n);

/* The columns, known once a run has begun. Names are made unique, since they are the keys of JSON rows: "id",
 * "id_2". */
const struct kl_sink_col *kl_live__result_cols(const struct kl_live__result *r, size_t *ret_n);
/* No rows were adopted yet, or the columns have changed since. */
bool kl_live__result_renewed(const struct kl_live__result *r);

/* The rows of the last run become the result. */
void kl_live__result_adopt(struct kl_live__result *r);
/* The same, and gives the differences: events as in encode.c, borrowed for the call; first deletes,
 * then updates, then inserts. Not for a renewed result. KL_E_NOMEM: some may be missing, so clients need all rows. */
typedef void kl_live__result_told(void *ctx, struct kl_slice event);
enum kl_rc kl_live__result_diff(struct kl_live__result *r, kl_live__result_told *told, void *ctx, struct kl_err *err);

size_t kl_live__result_count(const struct kl_live__result *r);
/* Row i as a JSON object, in the order of the query. */
void kl_live__result_row(const struct kl_live__result *r, size_t i, struct kl_buf *out);
size_t kl_live__result_bytes(const struct kl_live__result *r); /* memory that it holds */

/* ---- matching the rows of two runs (result_diff.c) ---- */

#define KL_LIVE__CELL_END '\n' /* between the cells of a row: JSON texts do not contain it */

/* Rows as text, each with a hash of its text. */
struct kl_live__text_row {
    uint64_t hash;
    uint32_t at, len; /* in text */
};
struct kl_live__text_rows {
    const struct kl_live__text_row *rows;
    const char *text;
    size_t n;
};
static inline struct kl_slice kl_live__row_text(const struct kl_live__text_rows *t, size_t i) {
    return kl_slice(t->text + t->rows[i].at, t->rows[i].len);
}
static inline bool kl_live__row_equal(
    const struct kl_live__text_rows *a, size_t i, const struct kl_live__text_rows *b, size_t j) {
    return a->rows[i].hash == b->rows[j].hash && kl_slice_eq(kl_live__row_text(a, i), kl_live__row_text(b, j));
}

/* Which new row continues which old one. Rows before `first`, and those after the n_old and n_new that follow it, are
 * the same in both runs. */
struct kl_live__row_match {
    size_t first, n_old, n_new;
    uint32_t *from;  /* of a new row: the old row that it continues, counted from 1; 0: none */
    bool *continues; /* of an old row: whether a new row continues it */
    bool any;        /* something differs */
};
/* row_key as above; n_row_key 0: none is known. False: no memory. */
bool kl_live__row_match_init(struct kl_live__row_match *m, const struct kl_live__text_rows *old,
    const struct kl_live__text_rows *new_, const uint16_t *row_key, size_t n_row_key, size_t n_cols);
void kl_live__row_match_deinit(struct kl_live__row_match *m);

#endif
