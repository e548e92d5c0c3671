/* Applies GRANT and REVOKE to the catalog. All objects of a statement change in one commit. */
#include "ddl/ddl_internal.h"
#include "sql/plan/grant.h"

static enum kl_rc change_function(struct kl__ddl *d, const struct kl_plan_grant *g, struct kl_err *err) {
    struct kl_function function = *kl_cat_function(kl__writer_current()->cat, g->name, g->signature);
    if (g->change.revokes) {
        function.granted &= (uint8_t)~g->change.roles;
        function.revoked |= g->change.roles;
    } else {
        function.granted |= g->change.roles;
        function.revoked &= (uint8_t)~g->change.roles;
    }
    return kl_cat_change_function(d->catalog, g->name.ns, &function, &function, kl__ddl_now_us(d->run->engine), err);
}

enum kl_rc kl__ddl_change_privileges(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        return KL_E_STALE_PLAN;
    }
    for (const struct kl_plan_grant *g = p->grant; g != NULL; g = g->next) {
        if (g->is_default) {
            KL_TRY(kl_cat_change_default_privileges(d->catalog, kl_slice_str(g->name.ns), &g->change, err));
            continue;
        }
        if (g->signature != NULL) {
            KL_TRY(change_function(d, g, err));
            continue;
        }
        const struct kl_alter alter = {.op = KL_ALTER_PRIVILEGES, .privileges = &g->change};
        uint32_t version;
        KL_TRY(kl_cat_alter_table(d->catalog, kl_slice_str(g->name.ns), kl_slice_str(g->name.name), &alter,
            kl__ddl_now_us(d->run->engine), &version, err));
    }
    kl__ddl_set_message(d, "Privileges %s successfully", p->kind == KL_PLAN_GRANT ? "granted" : "revoked");
    kl__ddl_add_notice(d, p->notice);
    return kl__ddl_audit(d, p->text.ptr);
}
