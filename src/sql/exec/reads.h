/* The rows on which the result of a run depends, so that a live query runs again only when one of them changes
 * (docs/adr/070).
 *
 * A *read* describes rows by their values: some columns are equal to something, and one more lies in a range. It comes
 * from the conditions that a table is asked with, and from the last row that a LIMIT let through. So it is the same
 * whichever index, scan or executor finds the rows, and it covers rows that do not exist yet.
 *
 * Values are kept as hashes and as numbers in their order. A read may therefore hold too many rows, never too few.
 *
 * One thread notes them. Finished reads are plain data. */
#ifndef KL_SQL_EXEC_READS_H
#define KL_SQL_EXEC_READS_H

#include "sql/exec/exec.h"

#define KL_READS_MAX 1024 /* of one table; past it, that is read as a whole */
#define KL_READ_COLS_MAX 4
#define KL_READ_NO_RANGE INT16_MIN
#define KL_READ_NO_STEP (-1)

/* The columns that a read looks at. Without any it is the whole partition. Compared as bytes. */
struct kl_read_shape {
    uint32_t table;
    uint32_t version; /* of the table, whose columns are meant; 0 without columns */
    uint16_t n_cols;
    int16_t cols[KL_READ_COLS_MAX]; /* that are equal to something */
    int16_t range_col;              /* may be KL_COL_SEQ, or KL_READ_NO_RANGE */
};
struct kl_read {
    struct kl_read_shape shape;
    int step;        /* until they are finished: the number that it was noted with */
    uint64_t key;    /* a hash of the values of `cols` */
    uint64_t lo, hi; /* of range_col, by kl_value_order; both are inside */
};
struct kl_read kl_reads_whole(uint32_t table);
/* By shape, key, lo and hi: the order of finished reads. */
int kl_reads_cmp(const struct kl_read *a, const struct kl_read *b);
/* A row is in a read of this shape that has *ret_key, and *ret_at in its range. vals: by column. */
void kl_reads_locate(
    const struct kl_read_shape *s, const struct kl_val *vals, int64_t seq, uint64_t *ret_key, uint64_t *ret_at);
/* A number that orders values of one type as kl_val_cmp does, NULL last; different values may get the same. */
uint64_t kl_value_order(const struct kl_val *v);

/* ---- noting them; begins as zero ---- */
struct kl_reads {
    bool clock_lets_in; /* in: rows may meet a condition later that do not now, so bounds by the clock say nothing */
    bool has_large_set; /* the set of a subquery was too large to be of use: none is asked for any more */
    struct kl_read *all;
    size_t n, cap;
    struct kl_reads_table *tables;
    size_t n_tables, cap_tables;
};
void kl_reads_deinit(struct kl_reads *r);
/* The result depends on the rows of t that meet the filter ranges of the path, for the values that ev has now. path
 * NULL: on all of them. step: its number, 0 for the only table of a plan, else KL_READ_NO_STEP. ev->reads is set. */
void kl_reads_note(struct kl_eval *ev, const struct kl_table *t, const struct kl_access_path *path, int step);
/* A query whose first key of ORDER BY is a slot has got as many rows as its LIMIT allows, and `last` is that key of
 * the last one: rows that come after it do not matter. mark: r->n when this run of the query began. */
void kl_reads_end_at(struct kl_reads *r, size_t mark, const struct kl_select *sel, const struct kl_val *last);
/* Sorts them and merges those that overlap. A table with too many is read as a whole. */
void kl_reads_finish(struct kl_reads *r);
/* Of finished ones: those of one table; there may be none. */
const struct kl_read *kl_reads_of(const struct kl_reads *r, uint32_t table, size_t *ret_n);
/* Whether every row of b is certain to be in a. Both are finished, and of one table. */
bool kl_reads_cover(const struct kl_read *a, size_t n_a, const struct kl_read *b, size_t n_b);

uint64_t kl_reads__add_to_key(uint64_t key, const struct kl_val *v); /* key: 0 before the first value */
bool kl_sql__reads_clock(const struct kl_expr *e);

#endif
