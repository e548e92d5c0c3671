/* CREATE, ALTER and DROP TYPE. No rows need to be checked, because enum labels can only be added or renamed. */
#include "query/ddl/ddl_internal.h"

/* Checks that the expressions of the changed tables and all policies still bind, because they may refer to the type or
 * one of its labels. */
static enum kl_rc check_tables(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_cat *after = kl_catalog_draft(d->catalog);
    for (struct kl_cat_diff diff = {0}; kl_cat_diff(kl__writer_current()->cat, after, &diff);) {
        const struct kl_table *t = diff.new_table;
        enum kl_rc rc = kl__ddl_check_expressions(d, kl_slice_str(t->ns), kl_slice_str(t->name), err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "an expression of table %s depends on the type", t->qualified.ptr);
            kl_err_hint(err, "Drop the index, constraint, default or generated column first, and then add it again.");
            return rc;
        }
    }
    return kl__ddl_check_policies(d->catalog, &d->stmt->session, err);
}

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
        kl__ddl_set_message(
            d, "Type %.*s %s (skipped)", KL_FMT(p->name), p->if_exists ? "does not exist" : "has this label");
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    const char *verb = "created";
    if (x->op != KL_ENUM_CREATE) {
        KL_TRY(check_tables(d, err));
        verb = x->op == KL_ENUM_DROP ? "dropped" : "altered";
    }
    kl__ddl_set_message(d, "Type %.*s %s successfully", KL_FMT(p->name), verb);
    return kl__ddl_audit(d, "");
}
