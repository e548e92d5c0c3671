#include "sql/exec/trials.h"
#include "sql/plan/hidden_rows.h"
#include "sql/plan/nearest.h"

#define TRIAL_COST 2000         /* budget of each join order that a deterministic plan tries */
#define NEAREST_TRIAL_COST 6000 /* replaces it before a vector search, and equals about two of its smallest batches */

/* Returns true if a join order starts with a filtered table, and scans no table with hidden rows, which a budget would
 * not limit. Two tables or a subquery are worth a trial only if the guessed order needs a vector search. */
static bool deserves_trial(const struct kl_select *order, const struct kl_select *guessed) {
    bool avoids_graph = kl_select_starts_nearest(guessed);
    bool does = order->n_steps > (avoids_graph ? 1 : 2) && (order->steps->on != NULL || order->steps->table == NULL);
    for (size_t i = 0; does && i < order->n_steps; i++) {
        const struct kl_step *s = &order->steps[i];
        if (s->table == NULL) {
            does = avoids_graph;
            continue;
        }
        does = s->path->nearest == NULL && (!kl_policy_filter_depends_on_row(s->policy_filter) ||
                                               (s->path->score >= KL_SCORE_RANGE && !kl_access_is_policy_set(s->path)));
    }
    return does;
}

const struct kl_select *kl_trials_next(
    const struct kl_select *query, const struct kl_select *guessed, const struct kl_select *tried) {
    const struct kl_select *order = tried == guessed ? query : tried->alternative;
    while (order != NULL && (order == guessed || !deserves_trial(order, guessed))) {
        order = order->alternative;
    }
    return order;
}

const struct kl_select *kl_trials_first(
    const struct kl_joins *j, const struct kl_select *query, const struct kl_select *guessed) {
    if (!j->is_deterministic || j->plan->uses & (KL_USES_SEQUENCE | KL_USES_LOCKS)) {
        return NULL;
    }
    const struct kl_select *other = kl_trials_next(query, guessed, guessed);
    /* A vector search gets no trial, because it is too expensive to repeat. */
    return other == NULL || kl_select_starts_nearest(guessed) ? other : guessed;
}

uint64_t kl_trials_budget(const struct kl_select *guessed) {
    return kl_select_starts_nearest(guessed) ? NEAREST_TRIAL_COST : TRIAL_COST;
}
