/* Lists and drops the accounts of a DO block; see deferred_drops.h. */
#include "request/deferred_drops.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "request/do_block.h"
#include "request/groups/home.h"
#include "request/steps.h"
#include "storage/writer/replicate.h"

static bool may_defer(const struct kl__run *r, const struct kl__stmt *s) {
    for (const struct kl__do_block *block = r->do_block; block != NULL; block = block->outer.block) {
        if (block->call != NULL) {
            return false;
        }
    }
    return s->bound.plan->kind == KL_PLAN_DROP_USER && s->bound.explain == KL_EXPLAIN_NONE &&
           kl_role_is_admin(s->session.role) && kl_slice_eq(s->session.user, r->request->session.user) &&
           kl__statement_owns_transaction(r);
}

enum kl_rc kl__defer_drop(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    if (!may_defer(r, s)) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl__check_statement_home(r->engine, s, err));
    KL_TRY(r->engine->follows ? kl__fail_not_leader(r->engine, err) : KL_OK);

    const struct kl_plan_user *p = s->bound.plan->user;
    struct kl_user u;
    enum kl_rc rc = kl_user_get(r->engine->options.store, p->id, kl__statement_arena(r), &u, err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc != KL_OK || (u.deleted_us != 0 && !p->immediately)) {
        return p->if_exists ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "User '%.*s' not found", KL_FMT(p->id));
    }
    KL_TRY(kl_auth_may_drop_user(s->session.role, &u, err));

    struct kl__deferred_drop *d = KL_ARENA_NEW(r->request->arena, struct kl__deferred_drop);
    const struct kl_slice user = kl_arena_dup(r->request->arena, p->id);
    KL_TRY_ALLOC(d != NULL && user.ptr != NULL, err);
    *d = (struct kl__deferred_drop){r->deferred_drops, user, p->immediately};
    r->deferred_drops = d;
    return KL_OK;
}

/* ---- after the commit ---- */

/* Drops the accounts in the query pool. A failure does not stop the others, because the block cannot be rolled back. */
static void drop_deferred(struct kl__run *r) {
    size_t n_failed = 0;
    kl_pool_wait_begin();
    for (const struct kl__deferred_drop *d = r->deferred_drops; d != NULL; d = d->next) {
        struct kl_err err = {0};
        const bool stops = r->request->cancelled || r->engine->stopping;
        enum kl_rc rc = stops ? kl_fail(&err, KL_E_CANCELLED, "the statement was canceled")
                              : r->engine->modules->account_rows->drop(
                                    r->engine, &r->request->session, d->user, d->immediately, &err);
        if (rc != KL_OK && n_failed++ == 0) {
            *r->err = err;
            kl_err_prefix(r->err, "user \"%.*s\"", KL_FMT(d->user));
        }
    }
    kl_pool_wait_end();

    r->deferred_drops = NULL;
    if (n_failed > 0) { /* no client or node may take this for an error after which it can repeat the block */
        const struct kl_err cause = *r->err;
        kl_err_clear(r->err);
        r->rc = kl_fail(r->err, KL_E_EXEC, "the block was committed, but %zu of its users were not dropped: %s",
            n_failed, cause.msg);
    }
}

bool kl__start_deferred_drops(struct kl__run *r, void (*then)(struct kl__run *r)) {
    if (r->deferred_drops == NULL || r->do_block != NULL) {
        return false;
    }
    if (r->rc != KL_OK) {
        r->deferred_drops = NULL;
        return false;
    }
    if (r->open != NULL) {
        return false; /* the commit follows */
    }
    if (kl__run_via_pool(r, drop_deferred, then) == KL_OK) {
        return true;
    }
    r->deferred_drops = NULL;
    kl_err_clear(r->err);
    r->rc = kl_fail(r->err, KL_E_EXEC, "the block was committed, but the server is too busy to drop its users");
    return false;
}
