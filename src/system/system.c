/* The entry point for scans of system.*. Rows are generated on demand from one catalog
 * snapshot, in the column order of catalog/system_tables.def. The system_*.c files fill the individual tables. Scans
 * normally run in the query pool. */
#include "sql/plan/plan.h"
#include "storage/scan/scan.h"
#include "system/gather.h"
#include "system/system_partitions.h"

static enum kl_rc fill_relation(struct kl__sys *r, uint32_t relation, struct kl_err *err) {
    static enum kl_rc (*const fillers[])(struct kl__sys * r, uint32_t relation, struct kl_err * err) = {
        kl__sys_catalog, kl__sys_server, kl__sys_topics};
    for (size_t i = 0; i < KL_LEN(fillers); i++) {
        enum kl_rc rc = fillers[i](r, relation, err);
        if (rc != KL_E_DECLINED) {
            return rc;
        }
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "this relation is not available in this version");
}

enum kl_rc kl__sys_open_local(struct kl__sys *r, const struct kl__system_reader *reader, const struct kl_scan *scan,
    struct kl_source **ret, struct kl_err *err) {
    const struct kl_table *t = scan->table;
    *ret = kl__sys_open_records(r, scan);
    if (*ret != NULL) {
        return KL_OK;
    }

    r->cat = kl_cat_without_temporary(kl_catalog_acquire(reader->catalog), kl_session_temporary(reader->session));
    *ret = kl__sys_open_partitions(r, scan);
    if (*ret != NULL) {
        return KL_OK;
    }

    enum kl_rc rc = fill_relation(r, t->id, err);
    if (rc == KL_OK) {
        kl__sys_remote_rows(r, t, reader->remote_rows);
    }
    kl_cat_release(r->cat);
    KL_TRY_ALLOC(!r->failed && rc != KL_E_TOO_LARGE, err);
    KL_TRY(rc);
    KL_ASSERT(r->at == 0);
    *ret = kl__scan_values(r->vals, r->width, r->n, scan->slots, scan->n_slots);
    return KL_OK;
}

enum kl_rc kl__system_scan(const struct kl__system_reader *reader, const struct kl_scan *scan,
    const struct kl_access_path *path, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    const struct kl_table *t = scan->table;
    struct kl__sys r = {.engine = reader->engine,
        .session = reader->session,
        .until = scan->until,
        .ranges = scan->filter_ranges,
        .notices = ev != NULL ? ev->notices : NULL,
        .arena = scan->arena,
        .width = t->n_cols};
    kl__sys_users_init(&r.users, path, ev);
    if (!kl__system_is_gathered(r.engine, t)) {
        return kl__sys_open_local(&r, reader, scan, ret, err);
    }
    KL_TRY(kl__sys_gather(&r, t, err));
    *ret = kl__scan_values(r.vals, r.width, r.n, scan->slots, scan->n_slots);
    return KL_OK;
}
