/* Conditions over batches of rows (types/row_batch.h, docs/adr/069). */
#ifndef KL_SQL_EXEC_BATCH_FILTER_H
#define KL_SQL_EXEC_BATCH_FILTER_H

#include "sql/exec/exec.h"
#include "types/row_batch.h"

/* ---- batch_filter.c ---- */
/* A condition in two parts. Comparisons of slots with values cannot fail, and are tested for a whole vector at once.
 * The rest is the reader's to test, row by row. */
struct kl_batch_filter {
    const struct kl_batch_test *tests; /* NULL: there are none */
    const struct kl_expr **rest;       /* all have to be true */
    size_t n_rest, cap_rest;
    struct kl_arena arena;
};
/* Slot `first` of the condition is slot 0 of the batches; those before it are in ev->row, and stay as they are, like
 * everything else in ev. condition NULL: true. */
void kl_batch_filter_init(struct kl_batch_filter *f, const struct kl_expr *condition, size_t first, struct kl_eval *ev);
void kl_batch_filter_deinit(struct kl_batch_filter *f); /* accepts one that is zero */
/* Strikes out the rows that fail its tests. */
enum kl_rc kl_batch_filter_apply(const struct kl_batch_filter *f, struct kl_row_batch *b, struct kl_err *err);
/* Strikes out the rows whose slot comes after `last` in the key's order. */
enum kl_rc kl_batch_keep_until(
    struct kl_row_batch *b, size_t slot, const struct kl_order_key *key, const struct kl_val *last, struct kl_err *err);

/* ---- batch_reader.c ---- */
/* Finds the rows of a source that meet a condition; in its batches, as far as it has them. */
struct kl_batch_reader;
struct kl_batch_reading {
    struct kl_source *source; /* with batch(); stays the caller's */
    const struct kl_expr *condition;
    struct kl_eval *ev;
    struct kl_val *row;           /* ev->row: the source's slots are those from row[first] on */
    size_t first, n_slots;        /* the condition sees the first source->n_first of them */
    size_t n_often;               /* so many of them are read of every row that is found; the others of few */
    bool may_pass_more;           /* rows that fail the condition may come, too: the caller tests it again */
    const struct kl_until *until; /* NULL: ev->steps are charged instead */
    uint64_t *struck;             /* counts the rows of batches that were left out; or NULL */
};
/* After so many rows of a source a reader is worth making: most scans with a LIMIT have ended by then. */
#define KL_BATCHES_AFTER 128
static inline bool kl_batches_begin(const struct kl_source *s, uint64_t rows_read, const struct kl_eval *ev) {
    return s->batch != NULL && kl_eval_pick(ev, 2, rows_read >= KL_BATCHES_AFTER);
}
struct kl_batch_reader *kl_batch_reader_new(const struct kl_batch_reading *o);
void kl_batch_reader_free(struct kl_batch_reader *r); /* accepts NULL */
/* As next() and fill() of the source, for rows that meet the condition. */
enum kl_rc kl_batch_reader_next(struct kl_batch_reader *r, struct kl_err *err);
enum kl_rc kl_batch_reader_fill(struct kl_batch_reader *r, size_t from, size_t to, struct kl_err *err);
/* The next rows that meet it, all at once. KL_E_DECLINED: the next one is to be had alone. */
enum kl_rc kl_batch_reader_batch(struct kl_batch_reader *r, struct kl_row_batch **ret, struct kl_err *err);
/* From now on rows may be left out whose key, which is a slot, comes after `last`. That stays until the next call. */
void kl_batch_reader_stop_at(struct kl_batch_reader *r, const struct kl_order_key *key, const struct kl_val *last);

#endif
