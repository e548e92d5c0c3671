/* Runs a query inside another one, by one of its orders of steps.
 *
 * The order is chosen for the values of the first run, and again after a run that cost far more than was expected. One
 * that counts on LIMIT ending it early gets what the safe order would cost, as a statement's does (docs/adr/065). Its
 * rows wait meanwhile. Once it has lost, the safe order stays. */
#include "sql/exec/join_internal.h"

#define RUN_STEPS 100     /* struct kl_steps */
#define SURPRISE 4        /* times the expected price */
#define PRICING_PRICE 200 /* about what choosing costs */

struct waiting {
    struct kl_sink sink;
    struct kl_eval *ev;
    size_t width;
    struct kl_kept rows;
};

static enum kl_rc keep_waiting(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct waiting *w = KL_CONTAINER_OF(sink, struct waiting, sink);
    return kl_kept_add(&w->rows, vals, w->width, 0) ? KL_OK : kl_joins__no_room(w->ev, err);
}

/* *ret_lost: nothing went into the sink, and the statement has some budget left. */
static enum kl_rc run_bet(
    const struct kl_query_order *order, struct kl_eval *ev, struct kl_sink *sink, bool *ret_lost, struct kl_err *err) {
    struct waiting w = {.sink = kl_joins__sink(keep_waiting), .ev = ev, .width = order->select->n_output};
    struct kl_budget *budget = ev->budget;
    uint64_t most = budget->most, own = KL_MIN(most, budget->spent + order->safe_price);
    budget->most = own;
    kl_kept_init(&w.rows, ev->joins->arena.charge);
    enum kl_rc rc = kl_joins__run_steps(order->select, ev->given != NULL, ev, &w.sink, NULL, err);
    budget->most = most;
    *ret_lost = rc == KL_E_COSTLY && budget->spent <= most;
    for (const struct kl_kept_row *row = w.rows.first; rc == KL_OK && row != NULL; row = row->next) {
        rc = sink->row(sink, row->vals, err);
    }
    kl_kept_deinit(&w.rows);
    return rc;
}

static void choose_order(const struct kl_select *query, struct kl_eval *ev, struct kl_query_order *ret) {
    struct kl_query_price best, safe;
    kl_joins_price(query, ev, &best, &safe);
    bool is_bet = best.select != safe.select && query->limit != NULL && !(ev->joins->plan->uses & KL_USES_SEQUENCE);
    uint64_t safe_price = (uint64_t)safe.full + KL_PRICE_STORED_LOOKUP;
    *ret = (struct kl_query_order){.select = best.select,
        .safe = is_bet ? safe.select : NULL,
        .safe_price = kl_eval_pick(ev, 2, 1) == 1 ? safe_price : (uint64_t)1 << kl_eval_pick(ev, 10, 0),
        .expected = (uint64_t)best.full};
}

static enum kl_rc run_chosen(
    struct kl_query_order *order, struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err) {
    if (order->safe != NULL) {
        bool lost;
        enum kl_rc rc = run_bet(order, ev, sink, &lost, err);
        if (!lost) {
            return rc;
        }
        kl_err_clear(err);
        *order = (struct kl_query_order){.select = order->safe, .expected = order->safe_price};
    }
    uint64_t before = ev->budget->spent;
    enum kl_rc rc = kl_joins__run_steps(order->select, ev->given != NULL, ev, sink, NULL, err);
    if (ev->budget->spent - before > SURPRISE * order->expected + PRICING_PRICE) {
        order->select = NULL;
    }
    return rc;
}

enum kl_rc kl_joins__run_inner(const struct kl_select *query, struct kl_query_order *order, const struct kl_val *given,
    const struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err) {
    struct kl_eval inner = *ev;
    inner.row = inner.results = NULL;
    inner.given = given;
    inner.sets = &ev->joins->sets;
    KL_TRY(kl_eval_spend(&inner, KL_PRICE_ROW));
    KL_TRY(kl_eval_charge(&inner, RUN_STEPS, err));
    if (query->other != NULL && order->select == NULL) {
        choose_order(query, &inner, order);
    }
    enum kl_rc rc = query->other != NULL ? run_chosen(order, &inner, sink, err)
                                         : kl_joins__run_steps(query, given != NULL, &inner, sink, NULL, err);
    return rc == KL_E_END ? KL_OK : rc;
}
