/* A sort that can be interrupted. Use it instead of qsort if a user controls the number or the size of the items. */
#ifndef KL_BASE_SORT_H
#define KL_BASE_SORT_H

#include "base/steps_scope.h"

struct kl_sort {
    void *items;
    size_t n, item_bytes;
    /* Returns a negative number, zero or a positive number. It charges a long comparison with kl_steps_record. */
    int (*compare)(const void *a, const void *b, void *ctx);
    void *ctx;
};
/* Sorts the items stably, and charges the work to `steps`, which may be NULL. Temporarily allocates half of their size.
 * If the budget stops the sort, returns its error and leaves all items in the array, in an unspecified order. */
enum kl_rc kl_sort(struct kl_sort s, struct kl_steps *steps, struct kl_err *err);

#endif
