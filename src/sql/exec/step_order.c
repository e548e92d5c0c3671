#include "sql/exec/step_order.h"
#include "sql/exec/stages.h"

/* Nested WITH items can be reached on exponentially many paths. After this many steps, a query counts as ordered. */
#define VISITS_MAX 4096

static bool select_is_ordered(const struct kl_select *sel, size_t *n_visits);

static bool step_is_ordered(const struct kl_step *s, size_t *n_visits) {
    if (s->table != NULL) {
        return false;
    }
    if (s->list != NULL || s->is_recursive || ++*n_visits > VISITS_MAX) {
        return true;
    }
    bool is_ordered = select_is_ordered(s->query, n_visits);
    for (size_t i = 0; !is_ordered && i < s->n_more; i++) {
        is_ordered = select_is_ordered(s->more[i], n_visits);
    }
    return is_ordered;
}

static bool select_is_ordered(const struct kl_select *sel, size_t *n_visits) {
    bool is_ordered = sel->n_order_requested > 0;
    bool is_grouped = sel->stages != NULL ? sel->stages->grouped : sel->n_aggs > 0;
    for (size_t i = 0; !is_ordered && !is_grouped && i < sel->n_steps; i++) {
        /* A LATERAL subquery usually sorts only to choose its rows, and the rows that it is joined to have no order. */
        const struct kl_step *s = &sel->steps[i];
        is_ordered = (i == 0 || s->list != NULL || kl_step_runs_once(s)) && step_is_ordered(s, n_visits);
    }
    return is_ordered;
}

bool kl_step_is_ordered(const struct kl_step *s) { return step_is_ordered(s, &(size_t){0}); }

bool kl_select_is_ordered(const struct kl_select *sel) { return select_is_ordered(sel, &(size_t){0}); }
