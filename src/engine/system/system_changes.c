/* system.changes: the caller's own. In the query pool. */
#include "engine/history/list.h"
#include "engine/system/system_internal.h"

enum kl_rc kl__sys_changes(struct kl__sys *r, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(r->engine->o.store);
    const struct kl__change_list list = {r->engine, r->cat, snap, r->session, r->until, kl__sys_copy_row, r};
    enum kl_rc rc = kl__changes_list(&list, err);
    kl_snapshot_release(r->engine->o.store, snap);
    return rc;
}
