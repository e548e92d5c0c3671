/* Adds single rows to a policy set, or removes them, on the writer thread. Otherwise, a policy that reads a busy table
 * would make each subscriber read its whole set again after each write.
 *
 * An edit must not change the visibility of any row. That holds if no row of the subscribed table has the edited key,
 * before or after the commit, as for the reactions to a new message. One index lookup shows that for all subscribers.
 *
 * A set is edited only while its subscription is LIVE, when no other thread reads it. */
#include "live/registry.h"
#include "storage/writer/matcher.h"

#define PROBE_STEPS 5000
#define DECODE_STEPS 500
#define MOVED_VALUES_PER_STEP 2

/* Returns true unless the table's index certainly has no entry for the key, as of the commit that is being matched. */
static bool has_stored_row(struct kl_live__registry *r, const struct kl_plan *plan, const struct kl_access_path *path,
    const struct kl_val *key) {
    static const int16_t slots[] = {KL_COL_SEQ};
    const struct kl_scan scan = {.thread = KL_THREAD_WRITER,
        .snap = kl__matcher_snapshot(),
        .table = plan->table,
        .slots = slots,
        .n_slots = 1,
        .arena = &r->arena,
        .bypass_policies = true};
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval ev = {.params = key, .n_params = 1, .arena = &r->arena, .steps = &steps};
    struct kl_err ignored = {0};
    struct kl_source *source;
    struct kl_val seq;
    if ((path->pk == NULL && path->n_eq == 0) ||
        kl__open_path(r->live->engine, &scan, path, &ev, NULL, &source, &ignored) != KL_OK) {
        return true;
    }
    enum kl_rc rc = source->next(source, &seq, &ignored);
    source->close(source);
    return rc != KL_E_END;
}

/* Returns true unless the commit has certainly deleted or updated no row with the key. */
static bool has_replaced_row(struct kl_live__registry *r, struct kl_live__set_edit *edit, const struct kl_table *t,
    int16_t col, const struct kl_val *key) {
    bool has = false;
    *edit->steps -= (int64_t)edit->n_changes;
    for (const struct kl_change *c = edit->changes; !has && c < edit->changes + edit->n_changes; c++) {
        if (c->table->id != t->id || c->op == KL_CHANGE_INSERT) {
            continue;
        }
        if (c->op == KL_CHANGE_MANY || (*edit->steps -= DECODE_STEPS) <= 0) {
            return true;
        }
        struct kl_arena_mark mark = kl_arena_mark(&r->arena);
        struct kl_live__versions v = {.change = c};
        kl_live__decode_versions(&r->arena, &v, t);
        has = v.broken || (!v.old.vals[col].null && kl_val_cmp(&v.old.vals[col], key) == 0);
        kl_arena_rewind(&r->arena, mark);
    }
    return has;
}

bool kl_live__edit_set(
    struct kl_live__registry *r, const struct kl_live__group *watcher, struct kl_live__set_edit *edit) {
    struct kl_live__policy_sets *x = watcher->policy_sets;
    const struct kl_plan *plan = watcher->query->plan;
    const struct kl_subquery *q = plan->subqueries[watcher->subquery - 1];
    if (!x->is_live || x->group->lost || x->active == NULL || q->link == NULL || plan->table->type != KL_TABLE_SHARED ||
        *edit->steps <= 0) {
        return false;
    }
    const struct kl_val *key = &edit->row[q->slots[q->key_slot]];
    if (key->null) {
        return true; /* a set has no NULL keys */
    }

    if (edit->probed.table != plan->table->id || edit->probed.col != q->link->col || edit->probed.key != key) {
        *edit->steps -= PROBE_STEPS;
        edit->probed.table = plan->table->id;
        edit->probed.col = q->link->col;
        edit->probed.key = key;
        edit->probed.has_rows =
            has_stored_row(r, plan, &q->link->probe, key) || has_replaced_row(r, edit, plan->table, q->link->col, key);
    }
    size_t n_moved;
    if (edit->probed.has_rows || !kl_sets_edit(x->active, watcher->subquery - 1, q, edit->row, edit->adds, &n_moved)) {
        return false;
    }
    *edit->steps -= (int64_t)(n_moved / MOVED_VALUES_PER_STEP);
    x->edited_after = edit->first_seq - 1;
    if (edit->adds) {
        kl_live__registry_add_key(r, x->group, watcher->subquery - 1, key);
    }
    return true;
}
