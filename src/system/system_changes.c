/* Generates the rows of system.changes that the session may see. Runs in the query pool. */
#include "sql/plan/plan.h"
#include "storage/history/list.h"
#include "system/system_internal.h"

#define CHANGE_ID_COLUMN 0

/* Narrows the listing of changes to the ids that a condition on change_id allows. The statement still tests each
 * row. */
static void narrow_list(const struct kl_range_values *ids, struct kl__change_list *list) {
    const struct kl_val *lo = ids->n_in > 0 ? &ids->in[0] : &ids->lo;
    const struct kl_val *hi = ids->n_in > 0 ? &ids->in[ids->n_in - 1] : &ids->hi;
    if (!lo->null && lo->i > 0) {
        list->after_id = lo->i - 1;
    }
    if (!hi->null) {
        list->upto_id = KL_MAX(hi->i, (int64_t)1);
    }
}

enum kl_rc kl__sys_changes(struct kl__sys *r, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(r->engine->options.store);
    struct kl__change_list list = {.engine = r->engine,
        .cat = r->cat,
        .snap = snap,
        .session = r->session,
        .until = r->until,
        .visit = kl__sys_copy_row,
        .ctx = r};
    for (const struct kl_range_values *range = r->ranges; range != NULL; range = range->next) {
        if (range->col == CHANGE_ID_COLUMN && !range->none) {
            narrow_list(range, &list);
        }
    }
    enum kl_rc rc = kl__changes_list(&list, err);
    kl_snapshot_release(r->engine->options.store, snap);
    return rc;
}
