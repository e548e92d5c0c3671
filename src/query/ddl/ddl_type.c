/* CREATE, ALTER and DROP TYPE. No rows need to be checked, because enum labels can only be added or renamed. */
#include "query/ddl/ddl_internal.h"

enum kl_rc kl__ddl_change_type(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_enum_change *x = p->enum_change;
    bool created_namespace;
    if (x->op != KL_ENUM_CREATE && p->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        /* Bind the statement again if the catalog has changed since binding, because the type may now be used by other
         * tables that the caller is not allowed to alter. */
        return KL_E_STALE_PLAN;
    }
    if (x->op == KL_ENUM_CREATE) {
        KL_TRY(kl__ddl_ensure_namespace(d, x->ns, &created_namespace, err));
    }
    enum kl_rc rc = kl_cat_change_enum(d->catalog, x, kl__ddl_now_us(d->run->engine), err);
    if ((rc == KL_E_NOT_FOUND && p->if_exists) || (rc == KL_E_EXISTS && p->if_not_exists)) {
        kl__ddl_set_notice(
            d, "Type %.*s %s (skipped)", KL_FMT(p->name), p->if_exists ? "does not exist" : "has this label");
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    const char *verb = "created";
    if (x->op != KL_ENUM_CREATE) {
        verb = x->op == KL_ENUM_DROP ? "dropped" : "altered";
    }
    kl__ddl_set_message(d, "Type %.*s %s successfully", KL_FMT(p->name), verb);
    return kl__ddl_audit(d, "");
}
