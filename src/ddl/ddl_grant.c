/* Applies GRANT, REVOKE and changes of the allowed statements. All objects of a statement change in one commit. */
#include "catalog/allow_list.h"
#include "ddl/ddl_internal.h"
#include "sql/plan/grant.h"

/* Each change_* function sets *ret_is_public if PUBLIC has one of the named privileges afterward. */

static uint8_t change_grantees(uint8_t had, const struct kl_privilege_change *change) {
    return (uint8_t)(change->revokes ? had & ~change->grantees : had | change->grantees);
}

static enum kl_rc change_function(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    struct kl_function function = *kl_cat_function(kl__writer_current()->cat, g->name, g->signature);
    function.granted = change_grantees(function.granted, &g->change);
    if (g->change.grantees & KL_GRANTED_TO_PUBLIC) {
        function.revoked = g->change.revokes ? KL_POLICY_TO_PUBLIC : 0;
    }
    if (g->change.is_allow) {
        function.is_allowed = !g->change.revokes || g->allowed_arguments.len > 0;
        function.allowed_arguments = g->allowed_arguments;
    }
    *ret_is_public = function.revoked == 0;
    return kl_cat_change_function(d->catalog, g->name.ns, &function, &function, kl__ddl_now_us(d->run->engine), err);
}

/* Returns true if DISALLOW INSERT has named a column that an insert can still set, because UPDATE allows it. */
static bool stays_insertable(const struct kl_table *t, const struct kl_privilege_change *change) {
    bool inserts = change->is_allow && change->revokes && kl_table_operations(t) & KL_PRIVILEGE_INSERT;
    for (size_t i = 0; inserts && i < t->n_cols; i++) {
        if (change->on_columns[i] & KL_PRIVILEGE_INSERT && kl_column_operations(t, i) & KL_PRIVILEGE_UPDATE) {
            return true;
        }
    }
    return false;
}

static enum kl_rc change_table(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    const struct kl_alter alter = {.op = KL_ALTER_PRIVILEGES, .privileges = &g->change};
    struct kl_slice ns = kl_slice_str(g->name.ns), name = kl_slice_str(g->name.name);
    uint32_t version;
    KL_TRY(kl_cat_alter_table(d->catalog, ns, name, &alter, kl__ddl_now_us(d->run->engine), &version, err));
    const struct kl_table *t = kl_cat_table(kl_catalog_draft(d->catalog), ns, name);
    *ret_is_public = t->privileges.granted[KL_GRANTEE_PUBLIC] & g->change.on_table;
    if (stays_insertable(t, &g->change)) {
        kl__ddl_add_warning(d, "an insert can still set the columns that ALLOW UPDATE names; disallow those too, or "
                               "grant INSERT only on the other columns");
    }
    return KL_OK;
}

static enum kl_rc change_schema(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    struct kl_slice ns = kl_slice_str(g->name.ns);
    unsigned grantees = change_grantees(kl_cat_namespace(kl__writer_current()->cat, ns)->usage, &g->change);
    *ret_is_public = grantees & KL_GRANTED_TO_PUBLIC;
    return kl_cat_set_usage(d->catalog, ns, grantees, kl__ddl_now_us(d->run->engine), err);
}

enum kl_rc kl__ddl_change_privileges(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        return KL_E_STALE_PLAN;
    }

    const char *notice = p->notice;
    bool spares_service = false;
    for (const struct kl_plan_grant *g = p->grant; g != NULL; g = g->next) {
        bool is_public = false;
        switch (g->object) {
        case KL_GRANT_ON_TABLE:
            KL_TRY(change_table(d, g, &is_public, err));
            break;
        case KL_GRANT_ON_FUNCTION:
            KL_TRY(change_function(d, g, &is_public, err));
            break;
        case KL_GRANT_ON_SCHEMA:
            KL_TRY(change_schema(d, g, &is_public, err));
            break;
        case KL_GRANT_ON_DEFAULTS:
            KL_TRY(kl_cat_change_default_privileges(d->catalog, kl_slice_str(g->name.ns), &g->change, err));
            break;
        }
        bool is_for_functions = g->object == KL_GRANT_ON_FUNCTION ||
                                (g->object == KL_GRANT_ON_DEFAULTS && g->change.on_table == KL_PRIVILEGE_EXECUTE);
        spares_service |= g->change.revokes && g->change.grantees & KL_POLICY_TO_SERVICE && !is_for_functions;
        if (g->change.revokes && is_public && !g->change.is_allow) {
            notice = "the roles keep the privileges that PUBLIC has; revoke those from PUBLIC too";
        }
    }

    if (p->grant != NULL && p->grant->change.is_allow) {
        kl__ddl_set_message(
            d, "Operations on %.*s %s", KL_FMT(p->name), p->kind == KL_PLAN_GRANT ? "allowed" : "disallowed");
    } else {
        kl__ddl_set_message(d, "Privileges %s successfully", p->kind == KL_PLAN_GRANT ? "granted" : "revoked");
    }
    kl__ddl_add_notice(d, notice);
    if (spares_service) {
        kl__ddl_add_warning(d, "REVOKE has no effect on service_role, which can still use these schemas, tables and "
                               "sequences, and read and write their rows");
    }
    return kl__ddl_audit(d, p->text.ptr);
}

enum kl_rc kl__ddl_change_allow_list(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    enum kl_rc rc = kl_cat_change_allow_list(d->catalog, p->allowed, err);
    if ((rc == KL_E_EXISTS && p->if_not_exists) || (rc == KL_E_NOT_FOUND && p->if_exists)) {
        kl__ddl_set_notice(d, "%s, skipping", err->msg);
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    kl__ddl_set_message(d, "Allowed statement %.*s %s", KL_FMT(p->name), p->allowed->drops ? "dropped" : "created");
    return kl__ddl_audit(d, "");
}
