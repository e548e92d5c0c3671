/* system.changes: the caller's own. In the query pool. */
#include "engine/history/list.h"
#include "engine/system/system_internal.h"

static enum kl_rc put_change(void *ctx, const struct kl_val *row, struct kl_err *err) {
    struct kl__sys *r = ctx;
    (void)err;
    for (const struct kl_val *v = row; v < row + r->width; v++) {
        v->type == KL_T_TEXT && !v->null ? kl__sys_copy(r, KL_T_TEXT, kl_val_slice(v)) : kl__sys_put(r, *v);
    }
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_changes(struct kl__sys *r, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(r->engine->o.store);
    const struct kl__change_list list = {r->engine, r->cat, snap, r->session, r->until, put_change, r};
    enum kl_rc rc = kl__changes_list(&list, err);
    kl_snapshot_release(r->engine->o.store, snap);
    return rc;
}
