/* Handles altered and dropped tables. Runs on every writer thread, after the catalog has published the change and
 * before any later change to the table's rows.
 *
 * A plan is bound to one version of a table. The writer thread unregisters the groups of older versions, and the event
 * loops bind their queries again (kl_live__sub_table_altered). Re-run queries are invalidated, and detect the new
 * version when they run. The table ID 0 stands for a changed function, which invalidates all of them. */
#include "live/registry.h"

/* Invalidates the re-run queries that watch `table`, or all re-run queries if `table` is 0. */
static void invalidate_table(struct kl_live__registry *r, uint32_t table) {
    for (struct kl_live__map_link *at = kl_live__map_next(&r->parts, NULL); at != NULL;
         at = kl_live__map_next(&r->parts, at)) {
        struct kl_live__partition *p = KL_CONTAINER_OF(at, struct kl_live__partition, link);
        if (table == 0 || p->table_id == table) {
            kl_live__watches_notify_all(r, p);
        }
    }
}

void kl_live__table_changed(void *ctx, unsigned writer, uint32_t table_id, struct kl_table *table, int64_t seq) {
    struct kl_live *l = ctx;
    struct kl_live__registry *all = atomic_load_explicit(&l->registries, memory_order_acquire);
    if (all == NULL) {
        return;
    }
    struct kl_live__registry *r = &all[writer];
    if (table == NULL) {
        kl_live__forget_history(r, table_id);
    }
    kl_live__batches_begin(r);
    /* The changed or dropped object may be a view. The registry does not record which queries read a view, so all
     * re-run queries are invalidated in that case. */
    invalidate_table(r, table == NULL || table->type == KL_TABLE_VIEW ? 0 : table_id);
    kl_live__registry_find_table(r, table_id);
    for (size_t i = 0; i < r->n_matches; i++) {
        struct kl_live__group *g = r->matches[i];
        const struct kl_plan *plan = g->query->plan;
        const struct kl_table *bound_table = g->subquery > 0 ? plan->subqueries[g->subquery - 1]->table : plan->table;
        if (g->part == NULL || (table != NULL && bound_table->version == table->version)) {
            /* the query is bound to the current version, or is a policy subquery watcher that was removed with its
             * group */
            continue;
        }
        kl_live__batch_table_altered(r, g->subquery > 0 ? g->policy_sets->group : g, seq);
    }
    kl_live__batches_post(r);
}
