/* Chooses how a plan is maintained, and directs each update. See maintain.h.
 *
 * If the statement's query can be divided into parts, they are its result. Otherwise it runs as a whole, but reads a
 * derived table from its parts, and aggregates from their totals. */
#include "sql/exec/step_order.h"
#include "sql/maintain/internal.h"

/* If the changes times the parts exceed this number, matching them costs more than reading the parts again. */
#define MATCHES_MAX 500000

/* ---- lifecycle ---- */

/* Returns the query of a derived table that is the first step of `sel` and runs once, or NULL. */
static const struct kl_select *first_derived_table(const struct kl_select *sel) {
    const struct kl_step *s = sel->steps;
    bool is_plain = sel->n_steps > 0 && s->table == NULL && s->n_more == 0 && s->list == NULL && s->shared == NULL;
    return is_plain && (sel->n_steps == 1 || s->query->limit != NULL) ? s->query : NULL;
}

/* Returns true if the query passes on the order of an uncorrelated step, which its parts would not have. */
static bool inherits_order(const struct kl_select *sel) {
    bool inherits = false;
    for (size_t i = 0; sel->n_order_requested == 0 && i < sel->n_steps; i++) {
        inherits |= kl_step_runs_once(&sel->steps[i]) && kl_step_is_ordered(&sel->steps[i]);
    }
    return inherits && kl_select_is_ordered(sel);
}

/* Sets m->divided if a query can be divided. Returns the reason if nothing can be maintained, and otherwise NULL. */
static const char *choose_method(struct kl_maintained *m) {
    const char *reason = NULL;
    for (const struct kl_select *query = m->root; query != NULL; query = first_derived_table(query)) {
        bool has_totals = query->n_steps == 0 && m->plan->n_queries > 0;
        for (const struct kl_select *order = query; order != NULL; order = order->alternative) {
            reason =
                inherits_order(order) ? "has the order of a subquery or function" : kl_shape__parts_obstacle(order);
            if (reason == NULL) {
                m->divided = query;
                return NULL;
            }
            has_totals |= kl_shape__has_totals(order);
        }
        if (has_totals) {
            return NULL;
        }
        if (query != m->root && query->alternative != NULL) {
            break; /* each join order has its own copy of the derived table */
        }
    }
    return reason;
}

struct kl_maintained *kl_maintained_new(const struct kl_plan *plan, size_t max_bytes, const char **ret_reason) {
    struct kl_maintained *m = kl_xcalloc(1, sizeof(*m));
    m->plan = plan;
    m->root = plan->select;
    m->max_bytes = max_bytes;
    if (plan->table != NULL) {
        m->single_step = kl_shape__single_step(plan);
        m->single_select = *plan->select;
        m->single_select.filter = NULL;
        m->single_select.steps = &m->single_step;
        m->single_select.n_steps = 1;
        m->root = &m->single_select;
    }
    *ret_reason = kl_shape__obstacle(plan);
    if (*ret_reason == NULL) {
        *ret_reason = choose_method(m);
    }
    if (*ret_reason != NULL) {
        free(m);
        return NULL;
    }
    return m;
}

static void clear_state(struct kl_maintained *m) {
    kl_parts__clear(m);
    kl_unit__clear(m, &m->whole);
    kl_dependencies__clear(m, &m->common);
    kl_sets_unref(m->sets);
    m->sets = NULL;
    m->is_built = m->has_unordered_limit = false;
    KL_ASSERT(m->bytes == 0);
}

void kl_maintained_free(struct kl_maintained *m) {
    if (m != NULL) {
        clear_state(m);
        free(m->parts.parts);
        free(m->parts.rows);
        free(m);
    }
}

size_t kl_maintained_bytes(const struct kl_maintained *m) {
    if (m == NULL) {
        return 0;
    }
    size_t sets = m->sets != NULL ? m->sets->bytes + m->sets->arena.used : 0;
    return sizeof(*m) + m->bytes + sets + (m->parts.cap_parts + m->parts.cap_rows) * sizeof(void *);
}

const char *kl_maintained_method(const struct kl_maintained *m) {
    if (m->divided == NULL) {
        return "aggregate";
    }
    return m->divided->n_steps > 1 || m->plan->n_queries > 0 ? "join" : "rows";
}

void kl_maintained_reads(const struct kl_maintained *m, struct kl_reads *to) {
    kl_dependencies__list(&m->common, to);
    kl_dependencies__list(&m->whole.dependencies, to);
    kl_parts__reads(&m->parts, to);
}

/* ---- updating ---- */

/* Runs a nested query for the executor, from maintained state if possible. */
static enum kl_rc run_nested(
    struct kl_nested_hook *hook, const struct kl_nested_run *run, struct kl_eval *ev, struct kl_err *err) {
    struct kl_update *u = KL_CONTAINER_OF(hook, struct kl_update, hook);
    struct kl_unit *unit = u->unit;
    if (run->query == u->state->divided) {
        return kl_parts__send(u->state, run->sink, NULL, err);
    }

    /* The executor runs an uncorrelated query once for all parts, and also the conditions of a materialized step.
     * Neither may use a cached result or the totals of one part, whose reads would not be recorded again. */
    if ((run->n_outer_params == 0 || hook->n_shared_loads > 0) && unit != &u->state->whole) {
        size_t first_read = u->reads->n;
        ev->joins->epoch += run->n_outer_params == 0;
        u->unit = NULL;
        enum kl_rc rc = kl_joins__run_nested(run, ev, err);
        u->unit = unit;
        kl_dependencies__mark_common(u->reads, first_read);
        return rc;
    }

    if (unit != NULL) {
        const struct kl_totals_key key = {run->query, run->outer_params, run->n_outer_params};
        enum kl_rc rc = kl_totals__run(u, run->query, &key, ev, run->sink, err);
        if (rc != KL_E_DECLINED) {
            return rc;
        }
    }
    return kl_joins__run_nested(run, ev, err);
}

/* Runs the statement's query as one unit. Returns KL_E_DECLINED if that has not used any maintained state. */
static enum kl_rc evaluate_whole(struct kl_update *u, struct kl_err *err) {
    struct kl_maintained *m = u->state;
    u->unit = &m->whole;
    enum kl_rc rc = kl_totals__run(u, m->root, &(struct kl_totals_key){.query = m->root}, u->ev, u->io->sink, err);
    if (rc == KL_E_DECLINED && (m->root->n_steps == 0 || first_derived_table(m->root) != NULL)) {
        rc = kl_joins__run_steps(m->root, false, u->ev, u->io->sink, NULL, err);
    }
    KL_TRY(rc);
    KL_TRY(kl_unit__finish(u, &m->whole));
    return m->divided != NULL || m->whole.totals != NULL ? KL_OK : KL_E_DECLINED;
}

/* Builds the state or applies the changes to it, and sends the result unless it is unchanged. */
static enum kl_rc update_state(struct kl_update *u, struct kl_err *err) {
    struct kl_maintained *m = u->state;
    bool has_changed = !m->is_built;
    if (m->divided != NULL && m->is_built) {
        KL_TRY(kl_parts__update(u, &has_changed, err));
    } else if (m->divided != NULL) {
        KL_TRY(kl_parts__build(u, err));
    }

    /* The result is a function of the parts and of what the whole query has read, so nothing else can change it. */
    has_changed |= kl_unit__is_stale(m, &m->whole, u->io->delta);
    u->io->is_unchanged = !has_changed;
    if (!has_changed) {
        return KL_OK;
    }

    if (m->root == m->divided) {
        return kl_parts__send(m, u->io->sink, u->io, err);
    }
    return evaluate_whole(u, err);
}

/* Returns true if the changes cannot be applied to the state, or if that would cost more than building it again. */
static bool needs_rebuild(struct kl_maintained *m, const struct kl_delta *delta) {
    if (kl_dependencies__missed(&m->common, delta) || kl_dependencies__missed(&m->parts.outer_rows, delta)) {
        return true;
    }
    if (delta->n * m->parts.n_parts > MATCHES_MAX) {
        return true;
    }
    return kl_dependencies__changed(&m->common, delta); /* any part may depend on those rows */
}

enum kl_rc kl_maintained_update(
    struct kl_maintained *m, struct kl_maintenance *io, struct kl_eval *ev, struct kl_err *err) {
    if (needs_rebuild(m, io->delta)) {
        clear_state(m);
    }
    io->is_rebuilt = io->has_new_reads = !m->is_built;

    /* The executor calls the hook for each nested query, and reuses the sets, which `common` has shown to be
     * current. */
    struct kl_update u = {.hook.run = run_nested, .state = m, .io = io, .ev = ev, .reads = ev->reads};
    KL_ASSERT(ev->subqueries->sets == NULL && ev->reads->n == 0);
    ev->subqueries->sets = m->sets;
    ev->joins->hook = &u.hook;
    enum kl_rc rc = update_state(&u, err);
    ev->joins->hook = NULL;
    m->sets = kl_sets_ref(ev->subqueries->sets);
    kl_totals__free_deltas(&u);
    KL_TRY(rc);

    m->is_built = true;
    io->has_ties = m->has_unordered_limit || kl_parts__has_ties(&m->parts);
    return kl_maintained_bytes(m) <= m->max_bytes ? KL_OK : KL_E_TOO_LARGE;
}
