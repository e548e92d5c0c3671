/* Implements step_order.h. */
#include "sql/exec/step_order.h"
#include "sql/exec/stages.h"

bool kl_step_is_ordered(const struct kl_step *s) {
    if (s->table != NULL) {
        return false;
    }
    if (s->list != NULL || s->is_recursive) {
        return true;
    }
    if (s->shared != NULL) { /* following each reference to nested WITH items could take exponential time */
        return s->query->n_order_requested > 0;
    }
    bool is_ordered = kl_select_is_ordered(s->query);
    for (size_t i = 0; !is_ordered && i < s->n_more; i++) {
        is_ordered = kl_select_is_ordered(s->more[i]);
    }
    return is_ordered;
}

bool kl_select_is_ordered(const struct kl_select *sel) {
    bool is_ordered = sel->n_order_requested > 0;
    bool is_grouped = sel->stages != NULL ? sel->stages->grouped : sel->n_aggs > 0;
    for (size_t i = 0; !is_ordered && !is_grouped && i < sel->n_steps; i++) {
        is_ordered = kl_step_is_ordered(&sel->steps[i]);
    }
    return is_ordered;
}
