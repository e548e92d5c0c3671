/* The parts of a load that deal with policies. Everything here runs in the query pool.
 *
 * If the policy sets have changed since the client received its rows, a catch-up first sends the difference in three
 * phases:
 *
 *     LEFT_CHANGED   rows that changed since `from` and have become hidden: deletions with only the key
 *     LEFT           all other rows that have become hidden: deletions
 *     ENTERED        rows up to `from` that have become visible: insertions
 *
 * None of these events has a _seq above `from`, so a client that disconnects during them resumes from before the change
 * to its memberships. A resume does not know the old sets, so the client receives all rows if they may have changed. */
#include "live/reader.h"
#include "storage/writer/cursors.h"

static enum kl_rc is_visible(struct kl_live__load *ld, struct kl_sets *sets, const struct kl_val *vals, bool *ret) {
    const struct kl_deadline until = {.cancelled = &ld->cancelled};
    return kl_live__policy_test(ld->group->query, sets, vals, &until, &ld->arena, ret, &ld->err);
}

/* ---- deciding whether a resync is needed ---- */

/* Sets *ret to true if a row has changed since `from` and it is unknown whether the client has an earlier version of
 * it. That is the case if the columns that the policies read may have changed, and either the row is hidden now or the
 * results of the policy subqueries have changed. It is also the case if a tombstone may lack a value that they read. */
static enum kl_rc has_vanished_row(struct kl_live__load *ld, bool *ret) {
    struct kl_live__reader r;
    const struct kl_plan *plan = ld->group->query->plan;
    bool columns_changed = ld->rows_changed_seq > ld->from;
    enum kl_rc rc = kl_live__reader_open(ld, &r,
        (struct kl_live__read){.after = ld->from, .upto = ld->upto, .tombstones = true, .bypass_policies = true});
    while (rc == KL_OK && !*ret && (rc = kl_live__reader_next(ld, &r)) == KL_OK) {
        bool visible = r.origin != 0;
        if (visible && r.row.deleted && r.origin <= ld->maybe_from) {
            const struct kl_live__tombstone tombstone = {.table = plan->table, .vals = r.row.vals};
            visible = !kl_live__is_undecided(&tombstone, plan->policy_filter->test);
        }
        if (visible && columns_changed && r.origin <= ld->maybe_from) {
            rc = is_visible(ld, ld->sets, r.row.vals, &visible);
            visible = visible && !kl_live__load_sets_differ(ld);
        }
        *ret = !visible;
    }
    kl_live__reader_close(&r);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sets *ret to true if a change to a policy subquery's table since `from` may have added a row to the subquery's result
 * or removed one. */
static enum kl_rc find_set_change(
    struct kl_live__load *ld, const struct kl_subquery *q, struct kl_source *source, bool *ret) {
    struct kl_val *slots = KL_ARENA_ARRAY(&ld->arena, struct kl_val, q->n_slots + 2);
    struct kl_val *vals = KL_ARENA_ARRAY(&ld->arena, struct kl_val, q->table->n_cols);
    struct kl_arena_mark mark = kl_arena_mark(&ld->arena);
    enum kl_rc rc = KL_OK;
    KL_ASSERT(slots != NULL && vals != NULL);
    for (; !*ret && (rc = source->next(source, slots, &ld->err)) == KL_OK; kl_arena_rewind(&ld->arena, mark)) {
        int64_t origin = slots[q->n_slots - 1].i;
        bool deleted = slots[q->n_slots].b, had_version = slots[q->n_slots + 1].i != 0;
        for (size_t i = 0; i + 1 < q->n_slots; i++) {
            vals[q->slots[i]] = slots[i];
        }
        const struct kl_live__tombstone tombstone = {q->table, vals, q->slots};
        bool is_undecided =
            deleted && (kl_live__is_undecided(&tombstone, q->fixed) ||
                           (q->link != NULL && kl_live__may_be_shortened(&tombstone, q->link->keys.col)));
        if (origin == 0 || is_undecided || (had_version && ld->sets_changed_seq > ld->from)) {
            *ret = true;
        } else if (deleted || !had_version || origin > ld->from) {
            /* a plain update is skipped, because it affected only columns that the subquery does not read */
            const struct kl_live__row row = {.vals = vals};
            *ret = kl_live__subquery_test(ld->group->query, q, ld->sets, &row, &ld->arena, ret) != KL_OK || *ret;
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sets *ret to true if the result of policy subquery `q` may have changed since `from`, or if that can no longer be
 * determined. */
static enum kl_rc has_set_changed(struct kl_live__load *ld, const struct kl_subquery *q, bool *ret) {
    struct kl_source *source;
    kl_arena_reset(&ld->arena);
    int16_t *slots = KL_ARENA_ARRAY(&ld->arena, int16_t, q->n_slots + 2);
    KL_ASSERT(slots != NULL);
    memcpy(slots, q->slots, q->n_slots * sizeof(*slots));
    slots[q->n_slots - 1] = KL_COL_ORIGIN;
    slots[q->n_slots] = KL_COL_DELETED;
    slots[q->n_slots + 1] = KL_COL_PREV;
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = q->table,
        .snap = ld->snap,
        .slots = slots,
        .n_slots = q->n_slots + 2,
        .after_seq = ld->from,
        .tombstones = true,
        .bypass_policies = true,
        .arena = &ld->arena};
    KL_TRY(kl__cursor_is_stale(ld->live->engine, ld->snap, q->table, ld->from, ret, &ld->err));
    *ret |= ld->from < kl_engine_gc_horizon(ld->live->engine, q->table, KL_SLICE_NONE);
    if (*ret) {
        return KL_OK;
    }
    KL_TRY(kl_engine_scan(ld->live->engine, &scan, &source, &ld->err));
    enum kl_rc rc = find_set_change(ld, q, source, ret);
    source->close(source);
    return rc;
}

enum kl_rc kl_live__policies_need_resync(struct kl_live__load *ld, bool *ret) {
    const struct kl_plan *plan = ld->group->query->plan;
    *ret = false;
    for (size_t i = 0; ld->old_sets == NULL && !*ret && i < plan->n_subqueries; i++) {
        KL_TRY(has_set_changed(ld, plan->subqueries[i], ret));
    }
    return *ret ? KL_OK : has_vanished_row(ld, ret);
}

/* ---- rows that become visible or hidden ---- */

enum kl_rc kl_live__load_was_visible(struct kl_live__load *ld, const struct kl_live__row *row, bool *ret) {
    *ret = true;
    return kl_live__load_sets_differ(ld) ? is_visible(ld, ld->old_sets, row->vals, ret) : KL_OK;
}

/* Sets *ret to whether the changed results of the policy subqueries can affect the query's result. They cannot if the
 * filter restricts the only column that the policies read to a list of values, and the visibility of each value is
 * unchanged. For example, a subscription to one chat room reads nothing when its user joins another. */
static enum kl_rc may_differ(struct kl_live__load *ld, bool *ret) {
    const struct kl_plan *plan = ld->group->query->plan;
    struct kl_range_values range;
    kl_arena_reset(&ld->arena);
    struct kl_val *vals = KL_ARENA_ARRAY(&ld->arena, struct kl_val, plan->table->n_cols);
    kl_live__query_scan_range(ld->group->query, &ld->arena, &range);
    *ret = vals == NULL || plan->policy_filter->n_cols != 1 || range.col != plan->policy_filter->cols[0] ||
           range.n_in == 0;
    for (size_t i = 0; !*ret && i < range.n_in; i++) {
        bool was, is;
        vals[range.col] = range.in[i];
        KL_TRY(is_visible(ld, ld->old_sets, vals, &was));
        KL_TRY(is_visible(ld, ld->sets, vals, &is));
        *ret = was != is;
    }
    return KL_OK;
}

/* Adds an insert or a delete for the current row if its visibility has changed. The row is known to be visible under
 * the policy subquery results that the reader uses. */
static enum kl_rc add_visibility_change(struct kl_live__load *ld, const struct kl_live__reader *r) {
    struct kl_live__row row = r->row;
    bool entered = ld->phase == KL_LIVE__ENTERED, visible_in_both, match = true;
    KL_TRY(is_visible(ld, entered ? ld->old_sets : ld->sets, row.vals, &visible_in_both));
    if (!visible_in_both && r->origin <= ld->from && (ld->phase != KL_LIVE__LEFT_CHANGED || ld->filter_is_stable)) {
        KL_TRY(kl_live__reader_test(ld, r, &match));
    }
    if (visible_in_both || !match || r->origin > ld->from) {
        return KL_OK;
    }
    if (entered) {
        return kl_live__load_add_change(ld, &ld->page, &row, KL_LIVE__INSERT);
    }
    /* In the delete event, prev_seq must identify the row version that the client has. */
    row.prev_seq = row.seq <= ld->from ? row.seq : row.prev_seq;
    row.seq = ld->from;
    return kl_live__load_add_change(
        ld, &ld->page, &row, ld->phase == KL_LIVE__LEFT ? KL_LIVE__DELETE_ROW : KL_LIVE__DELETE_KEY);
}

/* Advances to the next phase. Newly visible rows follow the subscription's options: none are sent if it requested no
 * initial rows, and only the newest if it specified last_rows. */
static enum kl_rc next_phase(struct kl_live__load *ld) {
    bool differs = true;
    if (ld->phase == KL_LIVE__LEFT_CHANGED) {
        KL_TRY(may_differ(ld, &differs));
    }
    ld->phase = !differs || ld->phase == KL_LIVE__ENTERED || (ld->phase == KL_LIVE__LEFT && !ld->sub->snapshot)
                    ? KL_LIVE__CHANGES
                    : ld->phase + 1;
    ld->cursor = ld->phase == KL_LIVE__CHANGES ? ld->from : 0;
    return ld->phase == KL_LIVE__ENTERED && ld->last_rows >= 0 ? kl_live__find_last_rows(ld, &ld->cursor) : KL_OK;
}

enum kl_rc kl_live__load_sets(struct kl_live__load *ld) {
    bool changed = ld->phase == KL_LIVE__LEFT_CHANGED;
    struct kl_live__reader r;
    enum kl_rc rc = kl_live__reader_open(ld, &r,
        (struct kl_live__read){.after = ld->cursor,
            .upto = changed ? ld->upto : ld->from,
            .tombstones = changed,
            .sets = ld->phase == KL_LIVE__ENTERED ? ld->sets : ld->old_sets});
    while (
        rc == KL_OK && (rc = kl_live__reader_next(ld, &r)) == KL_OK && (rc = add_visibility_change(ld, &r)) == KL_OK) {
        ld->cursor = r.row.seq;
        if (kl_live__load_page_full(ld)) {
            break;
        }
    }
    kl_live__reader_close(&r);
    return rc == KL_E_END ? next_phase(ld) : rc;
}
