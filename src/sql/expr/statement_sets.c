/* The values that are computed once per statement and kept in kl_eval.sets. See expr_in.h. */
#include "sql/expr/expr_in.h"

struct kl_expr_set *kl_expr_set__retain(struct kl_eval *ev, const struct kl_expr_set *from) {
    size_t bytes = sizeof(*from) + from->n * sizeof(*from->vals);
    for (size_t i = 0; i < from->n; i++) {
        bytes += kl_val_borrowed(&from->vals[i]);
    }
    struct kl_expr_set *set = kl_xcalloc(1, bytes);
    *set = *from;
    set->vals = (struct kl_val *)(set + 1);
    char *data = (char *)(set->vals + set->n);
    for (size_t i = 0; i < set->n; i++) {
        size_t len = kl_val_borrowed(&from->vals[i]);
        set->vals[i] = from->vals[i];
        if (len > 0) {
            set->vals[i].s = memcpy(data, from->vals[i].s, len);
            data += len;
        }
    }
    set->next = *ev->sets;
    *ev->sets = set;
    return set;
}

struct kl_expr_set *kl_expr_set__find(const struct kl_eval *ev, const struct kl_expr *node) {
    struct kl_expr_set *set = ev->sets ? *ev->sets : NULL;
    while (set && set->node != node) {
        set = set->next;
    }
    return set;
}
