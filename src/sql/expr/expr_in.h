/* The values of an IN list or of an array, sorted. Those that come of parameters are listed in kl_eval.sets. */
#ifndef KL_SQL_EXPR_EXPR_IN_H
#define KL_SQL_EXPR_EXPR_IN_H

#include "sql/expr/node.h"

struct kl_expr_set { /* one block of the heap, if it is in a list */
    struct kl_expr_set *next;
    const struct kl_expr *of;
    kl_expr_cmp_fn *cmp;
    struct kl_val *vals; /* no NULL */
    size_t n;
    bool has_null;
};

void kl_expr_set__sort(struct kl_expr_set *set);
bool kl_expr_set__has(const struct kl_expr_set *set, const struct kl_val *v);
/* What ev has kept for that node; NULL. */
struct kl_expr_set *kl_expr_set__find(const struct kl_eval *ev, const struct kl_expr *of);

#endif
