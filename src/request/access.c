/* The protocol checks the login (kl_exec.check_caller), and the user whom a statement acts as is checked here. */
#include "request/access.h"
#include "auth/changes.h"
#include "auth/claims.h"
#include "modules/users/users.h"
#include "request/function_call.h"
#include "sql/exec/notices.h"
#include "txn/open.h"

static enum kl_rc check_caller(struct kl__run *r) {
    return r->request->check_caller != NULL ? r->request->check_caller(r->request) : KL_OK;
}

/* Returns false if the statement runs as the caller. The pointers also differ if callers act as themselves, which
 * replaces the claims of a token. */
static bool acts_as_user(const struct kl__run *r, const struct kl__stmt *s) {
    return s->session.user.ptr != r->request->session.user.ptr;
}

/* Returns the claims with which the statement would be bound now. check_caller renews those of the caller. */
static enum kl_rc current_claims(
    struct kl__run *r, const struct kl__stmt *s, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_exec *x = r->request;

    /* The server's own work has no caller, and a dump continues with the users of its snapshot. */
    bool is_dump = r->open != NULL && r->open->is_pinned && kl_role_is_admin(x->session.role);
    if (x->check_caller == NULL || is_dump || !s->is_bound) {
        *ret = s->session.claims;
        return KL_OK;
    }

    struct kl_session now = x->session;
    if (acts_as_user(r, s)) {
        KL_TRY(kl_engine_act_as(r->engine, &now, s->session.user, arena, r->err));
    }
    *ret = now.claims;
    return KL_OK;
}

static bool has_changed(const struct kl__run *r, struct kl_slice user) {
    return kl_tokens_changed_at(r->engine->options.tokens, user) > r->access_generation;
}

/* Returns true if the account of the caller, or of the user whom the statement acts as, may have changed. */
static bool may_be_outdated(const struct kl__run *r, const struct kl__stmt *s) {
    return has_changed(r, r->request->session.actor) || has_changed(r, s->session.user);
}

/* ---- before a statement begins ---- */

static enum kl_rc bind_if_claims_differ(struct kl__run *r, struct kl__stmt *s) {
    struct kl_slice claims;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(current_claims(r, s, &arena, &claims));
    return kl_claims_same(claims, s->session.claims) ? KL_OK : kl__run_bind(r, s, r->engine_loop->cache);
}

enum kl_rc kl__run_renew_access(struct kl__run *r) {
    /* Even the first statement may have waited, for example to be bound in the query pool. */
    struct kl__stmt *s = &r->stmts[r->current];
    bool is_first = r->current == 0 && r->do_block == NULL && r->retries == 0;
    if (is_first && !may_be_outdated(r, s)) {
        return KL_OK;
    }
    KL_TRY(check_caller(r));
    return bind_if_claims_differ(r, s);
}

enum kl_rc kl__run_renew_claims(struct kl__run *r, struct kl__stmt *s) {
    return may_be_outdated(r, s) ? bind_if_claims_differ(r, s) : KL_OK;
}

/* ---- open transactions ---- */

void kl__run_record_access(struct kl__run *r, const struct kl__stmt *s) {
    struct kl__open_access *access = &r->open->access;
    if (r->request->check_caller == NULL || r->open->read_only || r->request->block.read_only) {
        return;
    }
    if (access->claims.count == 0) {
        access->actor_role = r->request->session.actor_role;
        access->generation = r->access_generation;
    }
    access->is_mixed |= access->actor_role != r->request->session.actor_role;

    const struct kl_slice user = acts_as_user(r, s) ? s->session.user : KL_S("");
    const char *earlier = kl_map_get(&access->claims, user);
    if (earlier != NULL) {
        access->is_mixed |= !kl_claims_same_access(kl_slice_str(earlier), s->session.claims);
    } else {
        const struct kl_slice claims = s->session.claims.len > 0 ? s->session.claims : KL_S("");
        kl_map_put(&access->claims, user, kl_xprintf("%.*s", KL_FMT(claims)));
    }
}

/* Returns true if a statement would now have the access of `claims`. `user` is a key of kl__open_access.claims. */
static bool still_has_access(struct kl__run *r, struct kl_slice user, struct kl_slice claims) {
    struct kl_session now = r->request->session;
    if (user.len == 0) {
        return kl_claims_same_access(now.claims, claims);
    }

    const struct kl_tokens *tokens = r->engine->options.tokens;
    uint64_t changed_at = KL_MAX(kl_tokens_changed_at(tokens, now.actor), kl_tokens_changed_at(tokens, user));
    if (changed_at <= r->open->access.generation) {
        return true;
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return kl_engine_act_as(r->engine, &now, user, &arena, r->err) == KL_OK &&
           kl_claims_same_access(now.claims, claims);
}

enum kl_rc kl__run_check_recorded_access(struct kl__run *r) {
    const struct kl__open_access *access = &r->open->access;
    bool is_same = !access->is_mixed;
    const struct kl_map_entry *user;
    for (size_t it = 0; is_same && (user = kl_map_next(&access->claims, &it)) != NULL;) {
        is_same = still_has_access(r, kl_slice(user->key, user->key_len), kl_slice_str(user->value));
    }
    if (is_same) {
        return KL_OK;
    }
    kl_err_clear(r->err);
    return kl_fail(
        r->err, KL_E_CONFLICT, "a user's claims or role changed while the transaction was open; retry the transaction");
}

/* ---- after a statement has begun ---- */

/* Fails if the claims of the statement's user now give other access than those with which it was bound. */
static enum kl_rc check_claims(struct kl__run *r, const struct kl__stmt *s) {
    struct kl_slice claims;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(current_claims(r, s, &arena, &claims));
    if (!kl_claims_same_access(claims, s->session.claims)) {
        return kl_fail(r->err, KL_E_CONFLICT, "the user's claims changed while the statement was running");
    }
    return KL_OK;
}

enum kl_rc kl__run_check_access(struct kl__run *r) {
    KL_TRY(check_caller(r));
    if (r->n_stmts == 0) {
        return KL_OK;
    }

    if (r->open != NULL && r->open->entry.state == KL__TXN_COMMITTING) {
        KL_TRY(kl__run_check_recorded_access(r));
    }

    /* Each statement of a transaction can act as another user, and all of them use the same snapshot. */
    for (size_t i = r->unit_from; i < r->unit_to; i++) {
        KL_TRY(may_be_outdated(r, &r->stmts[i]) ? check_claims(r, &r->stmts[i]) : KL_OK);
    }

    /* A commit can wait for a lock after the last statement. */
    size_t end = r->unit_to > 0 ? r->unit_to : r->n_stmts;
    return check_claims(r, &r->stmts[KL_MIN(r->current, end - 1)]);
}

bool kl__run_account_has_changed(const struct kl__run *r) {
    for (size_t i = r->unit_from; i < r->unit_to; i++) {
        if (has_changed(r, r->stmts[i].session.user)) {
            return true;
        }
    }
    return has_changed(r, r->request->session.actor) || has_changed(r, r->ctx.session->user);
}

/* ---- before a result leaves the server ---- */

/* Returns true, after replacing r->rc and r->err, if the access has been revoked. */
static bool withhold_if_revoked(struct kl__run *r) {
    /* The check overwrites r->err even if it succeeds. Successes are frequent, and need no copy. */
    struct kl_err original;
    if (r->rc != KL_OK) {
        original = *r->err;
    }

    enum kl_rc rc = kl__run_check_access(r);
    if (rc != KL_OK) {
        r->rc = rc;
        kl_buf_clear(&r->request->notices->entries);
    } else if (r->rc != KL_OK) {
        *r->err = original;
    }
    return rc != KL_OK;
}

bool kl__run_withhold_if_revoked(struct kl__run *r) {
    /* Any other error would imply that nothing has been committed. */
    return r->rc != KL_E_COMMIT_UNKNOWN && kl__run_account_has_changed(r) && withhold_if_revoked(r);
}

static bool only_reads(const struct kl__stmt *s) {
    return s->is_bound && s->bound.plan->kind == KL_PLAN_SELECT && !kl_plan_is_write(s->bound.plan) &&
           !kl__is_function_call(s);
}

void kl__run_recheck_access(struct kl__run *r) {
    if (r->rc == KL_OK && only_reads(&r->stmts[r->current])) {
        withhold_if_revoked(r); /* this also finds a token that has expired */
    } else if (r->open != NULL || (r->rc != KL_OK && r->is_repeatable)) {
        kl__run_withhold_if_revoked(r);
    }
}

enum kl_rc kl__check_role(struct kl_sequence_calls *calls, struct kl_slice role, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(calls, struct kl__run, sequences);
    struct kl_session login = r->request->session;
    if (kl_slice_eq(role, login.user)) {
        return KL_OK;
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return kl_engine_act_as(r->engine, &login, role, &arena, err);
}
