#include "request/account_request.h"
#include "catalog/account_table.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "request/steps.h"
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

bool kl__lacks_account_table(struct kl_catalog *catalog) {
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
    return kl__lacks_account_table(r->engine->options.catalog) && kl__lacks_account_table(catalog);
}

static void create_table(struct kl__run *r) {
    kl_err_clear(r->err);
    r->rc = r->engine->modules->account_rows->create_table(r->engine, &r->request->cancelled, r->err);
    r->bound_until = 0;
}

bool kl__run_await_account_table(struct kl__run *r, struct kl_catalog *catalog, void (*then)(struct kl__run *r)) {
    if (!kl__needs_account_table(r, &r->stmts[r->current], catalog)) {
        return false;
    }
    kl__run_enter(r);
    enum kl_rc rc = kl__run_via_pool(r, create_table, then);
    if (rc != KL_OK) {
        r->rc = rc;
        then(r);
    }
    return true;
}
