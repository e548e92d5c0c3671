/* The namespaces of temporary tables: one is made with a connection's first table, and dropped once the leader lists no
 * such connection. So its end, a crash and another leader are all the same here. */
#include "engine/ddl/ddl_internal.h"
#include "engine/jobs/connections.h"

#include <stdlib.h>

#define TABLES_MAX 100 /* of one connection */

enum kl_rc kl__ddl_temporary_room(struct kl__ddl *d, struct kl_slice name, struct kl_err *err) {
    const struct kl_namespace *ns = kl_cat_namespace(kl__writer_current()->cat, name);
    if (ns == NULL) {
        return kl_cat_create_namespace(d->catalog, name, kl_clock_wall_us(), err);
    }
    return ns->n_tables < TABLES_MAX
               ? KL_OK
               : kl_fail(err, KL_E_TOO_LARGE, "a connection has at most %d temporary tables: drop some", TABLES_MAX);
}

static enum kl_rc find_owner(void *number, const struct kl_activity *a) {
    return a->connection->temporary == *(const uint64_t *)number ? KL_E_END : KL_OK;
}

static bool is_orphan(struct kl_engine *e, const char *ns) {
    uint64_t number = kl_temporary_number(kl_slice_str(ns));
    return number != 0 && kl_engine_each_connection(e, find_owner, &number) == KL_OK;
}

static enum kl_rc drop_orphans(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    enum kl_rc rc = KL_E_UNCHANGED;
    for (size_t i = 0; i < kl_cat_n_namespaces(cat) && (rc == KL_OK || rc == KL_E_UNCHANGED); i++) {
        const char *ns = kl_cat_namespace_at(cat, i)->name;
        rc = is_orphan(c->engine, ns) ? kl_cat_drop_namespace(c->engine->o.catalog, kl_slice_str(ns), err) : rc;
    }
    return rc;
}

static void run_sweep(struct kl_shard_call *call) {
    struct kl__ddl_change change = {.engine = kl__writer_current()->engine, .op = drop_orphans, .pause = true};
    struct kl_err ignored = {0}; /* the next sweep tries again */
    (void)kl__ddl_change(&change, &ignored);
    free(call);
}

void kl__temporary_sweep(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    bool any = false;
    for (size_t i = 0; i < kl_cat_n_namespaces(cat) && !any; i++) {
        any = is_orphan(e, kl_cat_namespace_at(cat, i)->name);
    }
    kl_cat_release(cat);
    struct kl_shard_call *call = kl_xcalloc(1, sizeof(*call));
    *call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = run_sweep};
    if (!any || kl_engine_call(e, call) != KL_OK) {
        free(call);
    }
}
