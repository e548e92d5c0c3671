/* Adjusts the aggregates of a query by the changes to the table of its last step. This is the counting algorithm of
 * Gupta, Mumick and Subrahmanian, "Maintaining Views Incrementally" (1993).
 *
 * The executor groups the inserted versions in place of that table, and then the deleted ones. Their aggregates are
 * added to the stored groups, or subtracted. That is correct only if the other tables have not changed; otherwise, the
 * groups are computed again. So are they if a minimum or a maximum is deleted.
 *
 * A stored group has these values:
 *
 *     slots of one of its rows | aggregates | count(argument) of each aggregate | count(*) | group keys */
#include "sql/maintain/internal.h"

#define GROUPS_MAX 16384
#define TOTALS_MAX 64 /* per unit; further runs of its subqueries are not stored */

struct group {
    uint64_t hash; /* hash of the group keys */
    struct kl_val *vals;
};
struct kl_totals {
    struct kl_totals *next;
    const struct kl_select *query;
    const struct kl_select *order; /* chosen join order, or NULL if the query has only one */
    struct group *groups;
    size_t n_groups, cap_groups;
    bool is_current; /* the current evaluation of the unit has already computed or adjusted the groups */
    struct kl_val params[];
};

/* The visible versions that the changes insert into the table of a step, and those that they delete. */
struct kl_step_delta {
    struct kl_step_delta *next;
    unsigned step;
    struct kl_materialized inserted, deleted;
};

/* ---- lifecycle ---- */

static void clear_groups(struct kl_maintained *m, struct kl_totals *t) {
    while (t->n_groups > 0) {
        kl_maintain__free(m, t->groups[--t->n_groups].vals);
    }
}

static void free_totals(struct kl_maintained *m, struct kl_totals *t) {
    clear_groups(m, t);
    kl_maintain__free(m, t->groups);
    kl_maintain__free(m, t);
}

enum kl_rc kl_unit__finish(struct kl_update *u, struct kl_unit *unit) {
    for (struct kl_totals **link = &unit->totals, *t; (t = *link) != NULL;) {
        if (t->is_current) {
            t->is_current = false;
            link = &t->next;
        } else {
            *link = t->next;
            free_totals(u->state, t);
        }
    }
    uint32_t n_before = unit->dependencies.n;
    unit->dependencies.n = 0;
    KL_TRY(kl_dependencies__assign(u, NULL, &unit->dependencies));
    u->io->has_new_reads |= unit->dependencies.n < n_before; /* stop watching the others */
    return KL_OK;
}

void kl_unit__clear(struct kl_maintained *m, struct kl_unit *unit) {
    for (struct kl_totals *t; (t = unit->totals) != NULL;) {
        unit->totals = t->next;
        free_totals(m, t);
    }
    kl_dependencies__clear(m, &unit->dependencies);
}

bool kl_unit__is_stale(struct kl_maintained *m, struct kl_unit *unit, const struct kl_delta *delta) {
    if (kl_dependencies__missed(&unit->dependencies, delta)) {
        kl_unit__clear(m, unit);
        return true;
    }
    return kl_dependencies__changed(&unit->dependencies, delta);
}

/* ---- the changed rows ---- */

/* Returns true if one change creates a version and another one replaces it, so that neither snapshot has it. */
static bool is_transient(const struct kl_delta *delta, uint32_t table, int64_t seq) {
    unsigned n = 0;
    for (size_t i = 0; i < delta->n; i++) {
        const struct kl_row_change *c = delta->changes[i];
        n += (c->before.seq == seq || c->after.seq == seq) && c->table == table;
    }
    return n > 1;
}

/* Appends a version to `to` if it belongs to one of the two snapshots and passes the step's policies. */
static enum kl_rc add_version(struct kl_update *u, const struct kl_step *step, const struct kl_row_version *row,
    struct kl_eval *ev, struct kl_materialized *to, struct kl_err *err) {
    if (row->vals == NULL || is_transient(u->io->delta, step->table->id, row->seq)) {
        return KL_OK;
    }
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    struct kl_val *slots = KL_ARENA_ARRAY(ev->arena, struct kl_val, step->n_slots + 1);
    bool is_visible;
    KL_TRY_ALLOC(slots != NULL, NULL);
    KL_TRY(kl_maintain__read_version(step, row, ev, slots, &is_visible, err));
    bool fits = !is_visible || kl_materialized_add(to, slots, step->n_slots, 0);
    kl_arena_rewind(ev->arena, mark);
    return fits ? KL_OK : KL_E_TOO_LARGE;
}

/* Finds or prepares the changed rows of a step, which all units share. */
static enum kl_rc find_delta(struct kl_update *u, const struct kl_step *step, struct kl_eval *ev,
    const struct kl_step_delta **ret, struct kl_err *err) {
    for (*ret = u->step_deltas; *ret != NULL; *ret = (*ret)->next) {
        if ((*ret)->step == step->number) {
            return KL_OK;
        }
    }
    struct kl_step_delta *d = kl_xmalloc(sizeof(*d));
    *d = (struct kl_step_delta){.next = u->step_deltas, .step = KL_PLAN_STEPS_MAX};
    kl_materialized_init(&d->inserted, NULL);
    kl_materialized_init(&d->deleted, NULL);
    *ret = u->step_deltas = d;
    for (size_t i = 0; i < u->io->delta->n; i++) {
        const struct kl_row_change *c = u->io->delta->changes[i];
        if (c->table == step->table->id) {
            KL_TRY(add_version(u, step, &c->after, ev, &d->inserted, err));
            KL_TRY(add_version(u, step, &c->before, ev, &d->deleted, err));
        }
    }
    d->step = step->number; /* only a complete delta can be found, because the executor ignores some errors */
    return KL_OK;
}

void kl_totals__free_deltas(struct kl_update *u) {
    for (struct kl_step_delta *d; (d = u->step_deltas) != NULL; free(d)) {
        u->step_deltas = d->next;
        kl_materialized_deinit(&d->inserted);
        kl_materialized_deinit(&d->deleted);
    }
}

/* Returns true if a step before the last one reads a changed table. An outer row belongs to the key instead. */
static bool other_tables_changed(const struct kl_update *u, const struct kl_select *sel) {
    for (const struct kl_step *s = sel->steps; s + 1 < sel->steps + sel->n_steps; s++) {
        const struct kl_step_run *run = u->ev->joins->steps[s->number];
        for (size_t i = 0; (run == NULL || run->substitute == NULL) && i < u->io->delta->n; i++) {
            if (u->io->delta->changes[i]->table == s->table->id) {
                return true;
            }
        }
    }
    return false;
}

/* ---- grouping ---- */

/* A sink that merges the executor's groups into the stored ones. */
struct merger {
    struct kl_sink sink;
    struct kl_maintained *state;
    struct kl_totals *totals;
    struct kl_eval *ev;
    const struct kl_select *select;
    struct kl_select grouping; /* `select` without the clauses after GROUP BY, and with the additional counts */
    struct kl_stages stages;
    struct kl_val *vals; /* scratch space for one group */
    int sign;            /* 1 for inserted rows, -1 for deleted rows, and 0 for all rows */
};

/* Replaces *delta with the adjusted value of an aggregate. Returns false if that cannot be derived. */
static bool adjust_value(const struct kl_agg *agg, const struct kl_val *stored, int sign, struct kl_val *delta) {
    if (delta->null || stored->null) {
        *delta = delta->null ? *stored : *delta;
        return true;
    }
    if (agg->kind == KL_AGG_MIN || agg->kind == KL_AGG_MAX) {
        bool is_extreme = agg->kind == KL_AGG_MIN ? delta->i <= stored->i : delta->i >= stored->i;
        *delta = is_extreme ? *delta : *stored;
        return sign > 0 || !is_extreme;
    }
    if (delta->type != KL_T_DECIMAL) {
        return sign > 0 ? !__builtin_add_overflow(stored->i, delta->i, &delta->i)
                        : !__builtin_sub_overflow(stored->i, delta->i, &delta->i);
    }

    /* Larger sums may have been rounded to 38 digits. */
    const __int128 max = (__int128)1 << 120, a = kl_val_dec(stored), b = kl_val_dec(delta);
    if (delta->scale != stored->scale || a > max || a < -max || b > max || b < -max) {
        return false;
    }
    *delta = kl_val_decimal(a + sign * b, stored->scale);
    return true;
}

/* Replaces the aggregates in x->vals, which are those of the changed rows, with the new ones of a stored group. */
static bool adjust_group(const struct merger *x, const struct kl_val *stored) {
    const struct kl_select *sel = x->select;
    struct kl_val *results = x->vals + sel->n_slots;
    for (size_t i = 0; i < x->grouping.n_aggs; i++) {
        if (!adjust_value(&x->grouping.aggs[i], &stored[sel->n_slots + i], x->sign, &results[i])) {
            return false;
        }
    }
    for (size_t i = 0; i < sel->n_aggs; i++) {
        if (sel->aggs[i].kind == KL_AGG_SUM && results[sel->n_aggs + i].i == 0) {
            results[i] = kl_val_null(sel->aggs[i].type.id);
        }
    }

    /* The output may read a column that a key determines, so the representative must not be an old version. */
    if (x->sign < 0) {
        memcpy(x->vals, stored, sel->n_slots * sizeof(*stored));
    }
    return true;
}

/* Merges the group in ev->row. Returns KL_E_DECLINED if all groups must be computed again. */
static enum kl_rc merge_group(struct kl_sink *sink, const struct kl_val *unused, struct kl_err *err) {
    struct merger *x = KL_CONTAINER_OF(sink, struct merger, sink);
    struct kl_totals *t = x->totals;
    const struct kl_select *sel = x->select;
    size_t width = sel->n_slots + x->grouping.n_aggs, n_keys = x->stages.groups.n_keys;
    struct kl_val *keys = x->vals + width;
    uint64_t hash = 0;
    for (size_t i = 0; i < width; i++) { /* a single group has no representative */
        x->vals[i] = n_keys > 0 || i >= sel->n_slots ? x->ev->row[i] : kl_val_null(KL_T_NULL);
    }
    for (size_t i = 0; i < n_keys; i++) {
        KL_TRY(kl_expr_eval(x->stages.groups.keys[i], x->ev, &keys[i], err));
        hash = keys[i].null ? hash : kl_materialized_hash(hash, &keys[i]);
    }

    size_t at = x->sign == 0 ? t->n_groups : 0;
    while (
        at < t->n_groups && (t->groups[at].hash != hash || !kl_keys_equal(t->groups[at].vals + width, keys, n_keys))) {
        at++;
    }
    bool is_new = at == t->n_groups;
    if (is_new ? x->sign < 0 : !adjust_group(x, t->groups[at].vals)) {
        return KL_E_DECLINED;
    }

    /* The groups of a LEFT JOIN do not depend on its table, and their row counts are meaningless. */
    if (n_keys > 0 && x->vals[width - 1].i == 0 && !sel->steps[sel->n_steps - 1].left) {
        kl_maintain__free(x->state, t->groups[at].vals);
        memmove(&t->groups[at], &t->groups[at + 1], (--t->n_groups - at) * sizeof(*t->groups));
        return KL_OK;
    }
    struct kl_val *copy = at < GROUPS_MAX ? kl_maintain__copy(x->state, 0, x->vals, width + n_keys) : NULL;
    if (copy == NULL) {
        return KL_E_TOO_LARGE;
    }
    if (at == t->cap_groups) {
        t->cap_groups = 2 * t->cap_groups + 1;
        t->groups = kl_maintain__resize(x->state, t->groups, t->cap_groups * sizeof(*t->groups));
    }
    kl_maintain__free(x->state, is_new ? NULL : t->groups[at].vals);
    t->groups[at] = (struct group){hash, copy};
    t->n_groups += is_new;
    return KL_OK;
}

/* Derives x->grouping from x->select. Returns false if the arena is full. */
static bool prepare_grouping(struct merger *x) {
    const struct kl_select *sel = x->select;
    size_t n = 2 * sel->n_aggs + 1;
    x->stages = (struct kl_stages){.grouped = true};
    if (sel->stages != NULL) {
        x->stages.groups = sel->stages->groups;
    }
    struct kl_agg *aggs = KL_ARENA_ARRAY(x->ev->arena, struct kl_agg, n);
    x->vals = KL_ARENA_ARRAY(x->ev->arena, struct kl_val, sel->n_slots + n + x->stages.groups.n_keys);
    if (aggs == NULL || x->vals == NULL) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        aggs[i] = i < sel->n_aggs ? sel->aggs[i] : (struct kl_agg){.kind = KL_AGG_COUNT_STAR, .type = KL_TYPE(BIGINT)};
    }
    for (size_t i = 0; i < sel->n_aggs; i++) {
        if (aggs[i].kind == KL_AGG_SUM) {
            aggs[sel->n_aggs + i] = (struct kl_agg){
                .kind = KL_AGG_COUNT, .arg = aggs[i].arg, .type = KL_TYPE(BIGINT), .filter = aggs[i].filter};
        }
    }
    x->grouping = (struct kl_select){.n_slots = sel->n_slots,
        .aggs = aggs,
        .n_aggs = n,
        .stages = x->stages.groups.n_keys > 0 ? &x->stages : NULL,
        .steps = sel->steps,
        .n_steps = sel->n_steps};
    return true;
}

/* Groups and merges the join with `rows` in place of its last table, or the whole join if `rows` is NULL. */
static enum kl_rc merge_rows(struct merger *x, const struct kl_materialized *rows, int sign, struct kl_err *err) {
    struct kl_step_run *last = kl_joins__step(x->ev->joins, &x->select->steps[x->select->n_steps - 1]);
    KL_TRY_ALLOC(last != NULL, NULL);
    x->sign = sign;
    last->substitute = rows;
    enum kl_rc rc = kl_joins__run_steps(&x->grouping, x->ev->outer_params != NULL, x->ev, &x->sink, NULL, err);
    last->substitute = NULL;
    return rc;
}

/* Brings the groups up to date. The join runs at least once, because that records its reads. */
static enum kl_rc update_groups(struct kl_update *u, struct merger *x, bool is_new, struct kl_err *err) {
    const struct kl_select *sel = x->select;
    KL_TRY_ALLOC(prepare_grouping(x), NULL);
    if (!is_new && !other_tables_changed(u, sel)) {
        const struct kl_step_delta *delta;
        KL_TRY(find_delta(u, &sel->steps[sel->n_steps - 1], x->ev, &delta, err));
        enum kl_rc rc = merge_rows(x, &delta->inserted, 1, err);
        if (rc == KL_OK && delta->deleted.n > 0) {
            rc = merge_rows(x, &delta->deleted, -1, err);
        }
        if (rc != KL_E_DECLINED) {
            return rc;
        }
    }
    u->io->is_rebuilt |= x->totals->query == u->state->root && u->unit == &u->state->whole;
    clear_groups(u->state, x->totals);
    return merge_rows(x, NULL, 0, err);
}

/* ---- running the rest of the query ---- */

struct group_source {
    struct kl_source source;
    const struct kl_totals *totals;
    size_t next, width;
};

static enum kl_rc next_group(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct group_source *s = KL_CONTAINER_OF(source, struct group_source, source);
    if (s->next == s->totals->n_groups) {
        return KL_E_END;
    }
    memcpy(row, s->totals->groups[s->next++].vals, s->width * sizeof(*row));
    return KL_OK;
}

/* Applies HAVING and the later clauses to the stored groups. */
static enum kl_rc send_groups(const struct kl_totals *t, const struct kl_select *sel, struct kl_eval *ev,
    struct kl_sink *sink, struct kl_err *err) {
    struct group_source groups = {.source.next = next_group, .totals = t, .width = sel->n_slots + sel->n_aggs};
    struct kl_stages stages = sel->stages != NULL ? *sel->stages : (struct kl_stages){0};
    struct kl_select rest = *sel;
    stages.grouped = false;
    rest.stages = &stages;
    rest.filter = stages.having;
    rest.n_order = rest.n_order_requested = sel->stages != NULL ? sel->n_order_requested : 0;
    rest.n_presorted = 0;
    return kl_select_run(&rest, ev, &groups.source, sink, NULL, err);
}

static bool has_key(const struct kl_totals *t, const struct kl_totals_key *key) {
    bool has = t->query == key->query;
    for (size_t i = 0; has && i < key->n_params; i++) {
        has = kl_val_same(&t->params[i], &key->params[i]);
    }
    return has;
}

/* Creates totals without groups. Returns KL_E_DECLINED if the best join order does not permit them. */
static enum kl_rc new_totals(struct kl_update *u, const struct kl_select *sel, const struct kl_totals_key *key,
    struct kl_eval *ev, struct kl_totals **ret) {
    struct kl_query_cost best, safe = {.select = sel};
    if (sel->alternative != NULL) {
        kl_joins_estimate_cost(sel, ev, &best, &safe);
    }
    if (!kl_shape__has_totals(safe.select)) {
        return KL_E_DECLINED;
    }
    *ret = kl_maintain__copy(u->state, sizeof(**ret), key->params, key->n_params);
    if (*ret == NULL) {
        return KL_E_TOO_LARGE;
    }
    **ret = (struct kl_totals){.query = key->query, .order = sel->alternative != NULL ? safe.select : NULL};
    return KL_OK;
}

enum kl_rc kl_totals__run(struct kl_update *u, const struct kl_select *sel, const struct kl_totals_key *key,
    struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err) {
    if (sel->n_aggs == 0 && sel->stages == NULL) {
        return KL_E_DECLINED;
    }
    size_t n_current = 0;
    struct kl_totals **link = &u->unit->totals;
    for (; *link != NULL && !has_key(*link, key); link = &(*link)->next) {
        n_current += (*link)->is_current;
    }
    bool is_new = *link == NULL;
    if (is_new) {
        KL_TRY(n_current < TOTALS_MAX ? new_totals(u, sel, key, ev, link) : KL_E_DECLINED);
    }

    struct kl_totals *t = *link;
    sel = t->order != NULL ? t->order : sel;
    struct merger x = {.sink = kl_joins__sink(merge_group), .state = u->state, .totals = t, .ev = ev, .select = sel};
    enum kl_rc rc = t->is_current ? KL_OK : update_groups(u, &x, is_new, err);
    if (rc != KL_OK) { /* the executor may continue with another join order, and must not find partial groups */
        *link = t->next;
        free_totals(u->state, t);
        return rc;
    }
    t->is_current = true;
    u->state->has_unordered_limit |= t->n_groups > 1 && (sel->limit != NULL || sel->offset != NULL);
    return send_groups(t, sel, ev, sink, err);
}
