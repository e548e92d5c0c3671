/* CREATE, ALTER and DROP of enums and domains. Rows are checked only when a domain gains a constraint, because labels
 * can only be added or renamed. */
#include "catalog/domain.h"
#include "ddl/ddl_internal.h"
#include "request/lock_tables.h"
#include "txn/internal.h"

bool kl__ddl_constrains_domain(const struct kl_plan *p) {
    return p->kind == KL_PLAN_ALTER_TYPE && p->type_change->added != NULL;
}

bool kl__ddl_domain_spans_groups(const struct kl__ddl *d) {
    const struct kl_type_change *x = d->stmt->bound.plan->type_change;
    kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(d->run));
    const struct kl_user_type *type = kl_cat_user_type(cat, x->ns, x->name);
    for (size_t i = 0; type != NULL && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_col_of_type(t, type) >= 0 && kl__table_spans_groups(d->run->engine, t)) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl__ddl_watch_domain(struct kl__ddl *d, struct kl__workspace *ws, struct kl_err *err) {
    const struct kl_type_change *x = d->stmt->bound.plan->type_change;
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(d->run));
    const struct kl_user_type *type = kl_cat_user_type(cat, x->ns, x->name);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && type != NULL && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_col_of_type(t, type) >= 0 && !kl__workspace_created_table(ws, t->id)) {
            rc = kl__workspace_watch(ws, t->id, false, err);
        }
    }
    kl_cat_release(cat);
    return rc;
}

/* Checks the values of one column as ALTER TABLE would, if it added the constraint to that column. */
static enum kl_rc check_column(struct kl__ddl *d, struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    const struct kl_check *added = d->stmt->bound.plan->type_change->added;
    if (added->expr == NULL) {
        return kl__ddl_check_rows(
            d, t, &(struct kl_alter){.op = KL_ALTER_SET_NOT_NULL, .column = kl_slice_str(c->name)}, err);
    }
    const struct kl_alter add = {.op = KL_ALTER_ADD_CHECK,
        .new_name = kl_slice_str(added->name),
        .check = kl_slice_str(added->expr),
        .column = kl_slice_str(c->name),
        .domain = c->domain};
    return kl__ddl_check_rows(d, t, &add, err);
}

enum kl_rc kl__ddl_check_domain(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_type_change *x = d->stmt->bound.plan->type_change;
    const struct kl_cat *cat = kl__workspace_cat(d->ws);
    const struct kl_user_type *type = kl_cat_user_type(cat, x->ns, x->name);
    for (size_t i = 0; type != NULL && i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
            if (!kl_user_type_same(c->domain, type)) {
                continue;
            }
            if (!kl__workspace_watches(d->ws, t->id) && !kl__workspace_created_table(d->ws, t->id)) {
                return KL_E_STALE_PLAN; /* the column is newer than the watches */
            }
            KL_TRY(check_column(d, t, c, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__ddl_change_type(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_type_change *x = p->type_change;
    bool created_namespace;
    if (x->op != KL_TYPE_OP_CREATE && p->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        /* Bind the statement again if the catalog has changed since binding, because the type may now be used by other
         * tables that the caller is not allowed to alter. */
        return KL_E_STALE_PLAN;
    }
    if (x->op == KL_TYPE_OP_CREATE) {
        KL_TRY(kl__ddl_ensure_namespace(d, x->ns, &created_namespace, err));
    }
    enum kl_rc rc = kl_cat_change_type(d->catalog, x, kl__ddl_now_us(d->run->engine), err);
    if ((rc == KL_E_NOT_FOUND && p->if_exists) || (rc == KL_E_EXISTS && p->if_not_exists)) {
        kl__ddl_set_notice(
            d, "Type %.*s %s (skipped)", KL_FMT(p->name), p->if_exists ? "does not exist" : "has this label");
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    const char *verb = "created";
    if (x->op != KL_TYPE_OP_CREATE) {
        verb = x->op == KL_TYPE_OP_DROP ? "dropped" : "altered";
    }
    kl__ddl_set_message(d, "Type %.*s %s successfully", KL_FMT(p->name), verb);
    return kl__ddl_audit(d, "");
}
