/* Shared inside the native executor: the rows that ORDER BY or a scan budget hold back. */
#ifndef KL_SQL_EXEC_ROWS_H
#define KL_SQL_EXEC_ROWS_H

#include "sql/expr/node.h"
#include "sql/exec/exec.h"

/* ---- order.c ---- */
/* Compares the values of n keys of two rows: negative if a comes first. */
int kl_order_compare(const struct kl_order_key *order, size_t n, const struct kl_val *a, const struct kl_val *b);
struct kl_order_item {
    const struct kl_val *keys;
    uint64_t number; /* the sort overwrites it */
};
/* Items with equal keys keep their order. */
void kl_order_sort(const struct kl_order_key *order, size_t n_keys, struct kl_order_item *items, size_t n);

/* ---- sort.c ---- */
/* Holds copies of rows of n_keys + n_out values. With keys it orders them, ties in the order of
 * arrival; with a bound it keeps only the first `bound` of that order (a heap with the last of them
 * on top). */
struct kl_sorter {
    const struct kl_order_key *order;
    size_t n_keys, n_out;
    uint64_t bound; /* rows to keep; UINT64_MAX: all */
    size_t max_bytes, used_bytes;
    struct kl_sort_row **rows; /* a heap once there are `bound`: the first is the last in order */
    size_t n, cap;
    bool in_order; /* they came so */
    uint64_t arrived;
    struct kl_arena arena; /* has the rows if there is no bound; its charge pays for them in any case */
};
struct kl_sort_row {
    uint64_t seq;
    size_t size;          /* bytes of this allocation */
    struct kl_val vals[]; /* keys, then outputs; the bytes they borrow follow */
};
void kl_sorter__init(
    struct kl_sorter *s, const struct kl_select *sel, uint64_t bound, size_t max_bytes, struct kl_charge *charge);
void kl_sorter__deinit(struct kl_sorter *s);
/* A row with these keys arrives. False: it would not be kept, and its outputs need no evaluating;
 * true: kl_sorter__add is next. */
bool kl_sorter__wants(struct kl_sorter *s, const struct kl_val *keys);
enum kl_rc kl_sorter__add(struct kl_sorter *s, const struct kl_val *keys, const struct kl_val *out, struct kl_err *err);
/* It is full, and by its first n_keys keys alone the row comes after all that it keeps. */
bool kl_sorter__is_past(const struct kl_sorter *s, const struct kl_val *keys, size_t n_keys);
void kl_sorter__finish(struct kl_sorter *s); /* rows[0..n) are in order afterwards */

/* ---- select.c ---- */
/* kl_select_run. While the source's own rows are being sorted, *sorter has them. */
enum kl_rc kl_select__run(const struct kl_select *sel, struct kl_eval *ev, struct kl_source *src, struct kl_sink *sink,
    const struct kl_select_limits *limits, const struct kl_sorter **sorter, struct kl_err *err);

#endif
