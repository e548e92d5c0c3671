/* Implements account_request.h. Any thread. */
#include "query/request/account_request.h"
#include "catalog/account_table.h"
#include "sql/command/account_reference.h"
#include "sql/exec/routine.h"

/* ---- the server's requests ---- */

static enum kl_rc apply(struct kl_exec_commit_hook *base, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    struct kl__account_hook *hook = KL_CONTAINER_OF(base, struct kl__account_hook, hook);
    return hook->apply(hook, w, matched, err);
}

void kl__account_request_init(struct kl_exec *x, struct kl__account_hook *hook) {
    hook->hook.apply = apply;
    x->commit_hook = &hook->hook;
    x->transaction = true;
    x->max_staleness_ms = -1;
    x->session = (struct kl_session){.user = KL_S("root"),
        .role = KL_ROLE_ANONYMOUS,
        .in_definer = true,
        .ns = KL_S("default"),
        .request_id = KL_S("auth.users")};
}

const struct kl__account_hook *kl__account_hook_of(const struct kl_exec *x) {
    bool has_hook = x->commit_hook != NULL && x->commit_hook->apply == apply;
    return has_hook ? KL_CONTAINER_OF(x->commit_hook, struct kl__account_hook, hook) : NULL;
}

/* ---- other statements ---- */

static bool sets_only_metadata(const struct kl_plan *p) {
    for (size_t i = 0; i < p->dml->n_set; i++) {
        const char *name = p->table->cols[p->dml->set_cols[i]].name;
        if (strcmp(name, "raw_user_meta_data") != 0 && strcmp(name, "raw_app_meta_data") != 0 &&
            strcmp(name, "updated_at") != 0) {
            return false;
        }
    }
    return true;
}

static enum kl_rc deny(const char *hint, struct kl_err *err) {
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for table auth.users, which the server maintains");
    kl_err_hint(err, "%s", hint);
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl__check_account_table(const struct kl_plan *p, struct kl_err *err) {
    if (!kl_table_has_accounts(p->table) || (p->kind == KL_PLAN_UPDATE && sets_only_metadata(p))) {
        return KL_OK;
    }
    if (kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY) {
        return deny("Use CREATE USER, ALTER USER or DROP USER. UPDATE can set raw_user_meta_data, raw_app_meta_data "
                    "and updated_at.",
            err);
    }

    switch (p->kind) {
    case KL_PLAN_ALTER_TABLE:
    case KL_PLAN_CREATE_INDEX:
    case KL_PLAN_DROP_INDEX:
    case KL_PLAN_COMMENT:
        return deny("Put further columns and policies in a table of profiles that references auth.users.", err);
    case KL_PLAN_CREATE_TRIGGER:
        if (p->routine->trigger.type & KL_TRIGGER_BEFORE) {
            kl_fail(err, KL_E_UNSUPPORTED, "BEFORE triggers on auth.users are not supported");
            kl_err_hint(
                err, "Use an AFTER trigger. It can reject the account with an exception, or update its metadata.");
            return KL_E_UNSUPPORTED;
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* Returns true if a catalog has no relation named auth.users, or the server's table before the end of its first fill,
 * which sets its comment. */
static bool lacks_table(struct kl_catalog *catalog) {
    struct kl_cat *cat = kl_catalog_acquire(catalog);
    const struct kl_table *t = kl_cat_auth_users(cat);
    bool lacks = t == NULL || (kl_table_has_accounts(t) && t->comment == NULL);
    kl_cat_release(cat);
    return lacks;
}

bool kl__needs_account_table(const struct kl__run *r, const struct kl__stmt *s, struct kl_catalog *catalog) {
    const struct kl_exec *x = r->request;
    if (s->is_bound && (kl_plan_is_dml(s->bound.plan) || !kl_plan_is_write(s->bound.plan))) {
        return false;
    }
    if (!kl_auth_bypasses_policies(&x->session) || x->role.len > 0 || x->block.read_only || x->must_be_repeatable ||
        x->feed != NULL || !kl_sql_references_accounts(s->text.text)) {
        return false;
    }
    /* The transaction's own catalog may have the application's table, or may predate the server's. */
    return lacks_table(r->engine->options.catalog) && lacks_table(catalog);
}
