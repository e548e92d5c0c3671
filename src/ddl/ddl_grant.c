/* Applies GRANT, REVOKE and changes of the allowed statements. All objects of a statement change in one commit. */
#include "catalog/allow_list.h"
#include "ddl/ddl_internal.h"
#include "sql/plan/grant.h"

/* Returns the mask of a function or a namespace after the change. A REVOKE denies the privilege to the roles of users
 * only if `is_initial`, which means that PUBLIC keeps it without a grant. */
static uint8_t change_grantees(unsigned had, bool is_initial, const struct kl_privilege_change *change) {
    if (!change->revokes) {
        return (uint8_t)((had | change->grantees) & ~KL_DENIED_TO(kl_grantee_roles(change->grantees)));
    }
    unsigned denied =
        (had >> KL_GRANTEES | change->grantees) & (is_initial ? KL_POLICY_TO_PUBLIC : KL_POLICY_TO_SERVICE);
    return (uint8_t)((had & KL_ALL_GRANTEES & ~change->grantees) | KL_DENIED_TO(denied));
}

/* Applies a change to a function. Like change_table and change_schema, sets *ret_is_public if a grant to PUBLIC covers
 * a named privilege afterward. */
static enum kl_rc change_function(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    struct kl_function function = *kl_cat_function(kl__writer_current()->cat, g->name, g->signature);
    if (g->change.grantees & KL_GRANTED_TO_PUBLIC) {
        function.revoked = g->change.revokes ? KL_POLICY_TO_PUBLIC : 0;
    }
    bool is_initial = function.revoked == 0 && !(function.granted & KL_GRANTED_TO_PUBLIC);
    function.granted = change_grantees(function.granted, is_initial, &g->change);
    *ret_is_public = function.granted & KL_GRANTED_TO_PUBLIC;
    if (g->change.is_allow) {
        function.is_allowed = !g->change.revokes || g->allowed_arguments.len > 0;
        function.allowed_arguments = g->allowed_arguments;
    }
    return kl_cat_change_function(d->catalog, g->name.ns, &function, &function, kl__ddl_now_us(d->run->engine), err);
}

static enum kl_rc change_table(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    const struct kl_alter alter = {.op = KL_ALTER_PRIVILEGES, .privileges = &g->change};
    struct kl_slice ns = kl_slice_str(g->name.ns), name = kl_slice_str(g->name.name);
    uint32_t version;
    KL_TRY(kl_cat_alter_table(d->catalog, ns, name, &alter, kl__ddl_now_us(d->run->engine), &version, err));
    const struct kl_table *t = kl_cat_table(kl_catalog_draft(d->catalog), ns, name);
    *ret_is_public = t->privileges.granted[KL_GRANTEE_PUBLIC] & g->change.on_table;
    return KL_OK;
}

static enum kl_rc change_schema(
    struct kl__ddl *d, const struct kl_plan_grant *g, bool *ret_is_public, struct kl_err *err) {
    struct kl_slice ns = kl_slice_str(g->name.ns);
    unsigned grantees = change_grantees(kl_cat_namespace(kl__writer_current()->cat, ns)->usage, false, &g->change);
    *ret_is_public = grantees & KL_GRANTED_TO_PUBLIC;
    return kl_cat_set_usage(d->catalog, ns, grantees, kl__ddl_now_us(d->run->engine), err);
}

static enum kl_rc change_defaults(struct kl__ddl *d, const struct kl_plan_grant *g, struct kl_err *err) {
    const struct kl_slice ns = kl_slice_str(g->name.ns);
    const struct kl_default_privileges old = kl_cat_default_privileges(kl__writer_current()->cat, ns);
    if (!g->change.revokes && g->change.grantees & KL_POLICY_TO_SERVICE &&
        old.revoked[KL_GRANTEE_SERVICE] & g->change.on_table && !kl_role_is_admin(d->stmt->session.role)) {
        kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied: a service account cannot grant a default privilege that service_role has lost");
        kl_err_hint(err, "Run the statement with the role dba or system.");
        return KL_E_PERMISSION_DENIED;
    }
    return kl_cat_change_default_privileges(d->catalog, ns, &g->change, err);
}

enum kl_rc kl__ddl_change_privileges(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        return KL_E_STALE_PLAN;
    }

    const char *notice = p->notice;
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
            KL_TRY(change_defaults(d, g, err));
            break;
        }
        if (g->change.revokes && is_public && g->change.grantees & (KL_POLICY_TO_ANONYMOUS | KL_POLICY_TO_USER)) {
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
