/* Decides which changes of a commit are matched against the standing queries during that commit. Runs on the writer
 * thread.
 *
 * Each transaction has a CPU budget, and so does the commit as a whole. Changes that exceed a budget are deferred
 * (backlog.c). So are all changes to a partition that already has deferred changes, so that each query sees them in
 * order. Nothing is deferred while the cluster still uses a data format that lacks the recovery markers for deferred
 * changes. */
#include "modules/standing/internal.h"
#include "modules/state.h"

#define COMMIT_STEPS (4 * KL__STANDING_STEPS)

struct transaction {
    struct kl__standing_matching matching;
    struct kl__cmd *cmd;    /* command that commits the transaction, or NULL */
    struct kl_map deferred; /* maps a partition key to its struct kl__standing_deferred */
    /* Cached state for the partition of the previous change, because consecutive changes usually share a partition: */
    const struct kl_change *previous;
    bool is_wanted;
    /* deferred transaction that receives the partition's changes, or NULL if they are matched immediately */
    struct kl__standing_deferred *to;
};

bool kl__standing_wants(struct kl_engine *e, uint32_t table, struct kl_slice user) {
    struct kl__standing *s = e->modules->standing;
    if (s->n_queries == 0) {
        return false;
    }
    pthread_rwlock_rdlock(&s->lock);
    bool wants = kl__standing_index_partition(&s->index, table, KL_SLICE_NONE, false) != NULL ||
                 kl__standing_index_partition(&s->index, table, user, false) != NULL ||
                 kl__standing_index_partition(&s->index, table, user, true) != NULL;
    pthread_rwlock_unlock(&s->lock);
    return wants;
}

/* Defers c and all later changes of the transaction to the same partition. */
static void begin_deferring(struct transaction *t, const struct kl_change *c) {
    const struct kl_scope scope = kl__standing_scope_of(c);
    struct kl_key partition;
    kl_key_partition(&partition, &scope, c->table->id);
    t->to = kl__standing_defer(t->matching.work.writer, c, t->cmd);
    kl_map_put(&t->deferred, kl_key_view(&partition), t->to);
}

static struct kl__standing_deferred *find_deferred(
    const struct transaction *t, const struct kl_scope *scope, uint32_t table) {
    struct kl_key partition;
    kl_key_partition(&partition, scope, table);
    return kl_map_get(&t->deferred, kl_key_view(&partition));
}

/* Matches a change immediately if the budget and the ordering allow it, and defers it otherwise. A change whose
 * matching is interrupted is deferred as a whole, which is safe because matching is idempotent. */
static enum kl_rc match_or_defer(struct transaction *t, const struct kl_change *c) {
    struct kl__standing_matching *m = &t->matching;
    if (t->previous == NULL || t->previous->table != c->table || !kl_slice_eq(t->previous->user, c->user)) {
        const struct kl_scope scope = kl__standing_scope_of(c);
        t->is_wanted = kl__standing_wants(m->standing->engine, c->table->id, c->user);
        t->to = find_deferred(t, &scope, c->table->id);
        if (t->is_wanted && t->to == NULL && kl__standing_has_backlog(m->standing, &scope, c->table->id)) {
            begin_deferring(t, c);
        }
    }
    t->previous = c;
    if (t->to == NULL && !t->is_wanted) {
        return KL_OK;
    }
    if (t->to == NULL && m->work.steps > 0) {
        enum kl_rc rc = kl__standing_match_change(m, c);
        if (rc != KL_E_COSTLY) {
            return rc;
        }
        kl__standing_list_clear(&m->found);
    }
    if (t->to == NULL) {
        begin_deferring(t, c);
    }
    return kl__standing_defer_change(t->to, c, m->work.err);
}

/* Postpones publishing the GROUP BY groups of partitions with deferred changes, because their aggregates are not
 * complete yet. */
static void defer_groups(struct transaction *t) {
    struct kl__standing_work *x = &t->matching.work;
    size_t n = 0;
    for (size_t i = 0; i < x->n_groups; i++) {
        struct kl__standing_deferred *d = NULL;
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        if (kl_key_parse(x->groups[i].key, &scope, &id, &rest) == KL_OK) {
            d = find_deferred(t, &scope, x->groups[i].query->bound.plan->table->id);
        }
        if (d != NULL) {
            kl__standing_defer_group(d, x->groups[i]);
        } else {
            x->groups[n++] = x->groups[i];
        }
    }
    x->n_groups = n;
}

/* Matches or defers all changes of a transaction, and subtracts the cost from the commit's CPU budget,
 * *commit_steps. */
static enum kl_rc match_transaction(struct transaction *t, int64_t *commit_steps) {
    struct kl__standing_matching *m = &t->matching;
    int64_t budget = KL_MIN(*commit_steps, KL__STANDING_STEPS);
    if ((m->end - m->first) * KL__STANDING_ROW_STEPS > budget) {
        /* No budget: the transaction is so large that even finding the last change of each row would take too long. */
        budget = 0;
    }
    m->work.steps = budget;
    enum kl_rc rc = KL_OK;
    for (const struct kl_change *c = m->first; rc == KL_OK && c < m->end; c++) {
        if (c->op != KL_CHANGE_MANY && kl_table_is_stored(c->table)) {
            rc = match_or_defer(t, c);
        }
    }
    if (t->deferred.count > 0) {
        defer_groups(t);
    }
    kl_map_deinit(&t->deferred);
    rc = kl__standing_match_end(m, rc);
    *commit_steps -= budget - m->work.steps;
    return rc;
}

void kl__standing_end_command(struct kl__writer *w, struct kl__cmd *c) {
    struct kl__standing_writer *own = &w->engine->modules->standing->writers[w->index];
    KL_GROW(own->ends, own->cap_ends, own->n_ends + 1);
    own->ends[own->n_ends++] = (struct kl__standing_end){w->n_changes, c};
}

/* Any changes after the last recorded transaction boundary were made outside a command. */
enum kl_rc kl__standing_match(struct kl__writer *w, struct kl_err *err) {
    struct kl__standing *s = w->engine->modules->standing;
    struct kl__standing_writer *own = &s->writers[w->index];
    size_t n_ends = own->n_ends, from = 0;
    int64_t steps = COMMIT_STEPS;
    own->n_ends = 0;
    if (w->n_changes == 0 || s->n_queries == 0) {
        return KL_OK;
    }
    for (size_t i = 0; i <= n_ends; i++) {
        const struct kl__standing_end end =
            i < n_ends ? own->ends[i] : (struct kl__standing_end){w->n_changes, w->first};
        struct transaction t = {.cmd = end.cmd,
            .matching = {.work = {.writer = w, .err = err},
                .standing = s,
                .first = w->changes + from,
                .end = w->changes + end.at,
                .stamps = UINT64_MAX}};
        KL_ASSERT(from <= end.at);
        KL_TRY(match_transaction(&t, &steps));
        from = end.at;
    }
    return KL_OK;
}
