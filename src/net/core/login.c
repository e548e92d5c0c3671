/* The authenticated user of a connection or an HTTP request.
 *
 * A client presents its credentials once. The login stores the user id, the claims and a grant, but not the token.
 * Whatever waits or is pending refers to that login, and checks it before each delivery, which reads the store only if
 * the user has changed or one of the user's sessions was revoked. Every protocol uses that check, which also renews the
 * claims, because an account can change without revoking its tokens.
 *
 *     token --new--> VALID --role or password changed--> STALE: a newer token of the same user is needed
 *                       \---revoked, user dropped------> ENDED */
#include "auth/agent.h"
#include "auth/changes.h"
#include "auth/claims.h"
#include "auth/supabase.h"
#include "base/json.h"
#include "cluster/sharding/sharding.h"
#include "modules/users/guests.h"
#include "modules/users/users.h"
#include "net/core/internal.h"

#include <stdlib.h>

#define TOKEN_MAX 8192

struct kl_net__login *kl_net__login_of(const struct kl_net__identity *identity, uint64_t generation) {
    struct kl_net__login *login = kl_xmalloc(sizeof *login + identity->user.len + identity->claims.len);
    *login = (struct kl_net__login){.generation = generation,
        .expires_s = identity->expires_s,
        .grant = identity->grant,
        .claims_len = (uint16_t)identity->claims.len,
        .user_len = (uint8_t)identity->user.len};
    memcpy(login->user, identity->user.ptr, identity->user.len);
    memcpy(login->user + identity->user.len, identity->claims.ptr, identity->claims.len);
    return login;
}

/* Returns true if the payload of a verified token has the claim app_metadata. */
static bool carries_metadata(struct kl_slice token) {
    const char *start = memchr(token.ptr, '.', token.len), *end = memrchr(token.ptr, '.', token.len);
    kl_auto_buf payload = {0};
    return start != end && kl_base64_decode(&payload, kl_slice(start + 1, (size_t)(end - start - 1)), true) &&
           kl_json_member(kl_buf_view(&payload), KL_S("app_metadata")).ptr != NULL;
}

enum kl_rc kl_net__login_new(
    struct kl_net__loop *l, struct kl_slice token, bool local, struct kl_net__login **ret, struct kl_err *err) {
    struct kl_net__identity identity;
    struct kl_arena arena;
    /* read the generation before verifying, so that a concurrent revocation triggers another check */
    uint64_t generation = kl_tokens_generation(l->net->options.tokens);
    if (!token.len || token.len > TOKEN_MAX) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    kl_arena_init(&arena, 1u << 20);
    enum kl_rc rc = kl_net__check_token(l, token, local, &arena, &identity, err);
    if (rc == KL_OK && kl_clock_wall_us() / 1000000 >= identity.expires_s) {
        /* Token verification allows for clock skew, but a connection with an expired token would be closed
         * immediately. */
        rc = kl_fail(err, KL_E_TOKEN_EXPIRED, "the token has expired");
    }
    if (rc == KL_OK) {
        *ret = kl_net__login_of(&identity, generation);
        (*ret)->has_own_metadata = kl_claims_are_foreign(identity.claims) && carries_metadata(token);
    }
    if (rc == KL_OK && identity.has_new_email && l->phase == KL_NET_SERVING) {
        /* update the account's email address in the background; the login does not wait for the update */
        kl_net__oidc_resolve(l, token, NULL, NULL);
    }
    kl_arena_deinit(&arena);
    return rc;
}

struct kl_slice kl_net__login_user(const struct kl_net__login *login) {
    return kl_slice(login->user, login->user_len);
}

struct kl_slice kl_net__login_claims(const struct kl_net__login *login) {
    return kl_slice(login->user + login->user_len, login->claims_len);
}

struct kl_session kl_net__login_session(const struct kl_net__login *login) {
    return (struct kl_session){.user = kl_net__login_user(login),
        .role = (enum kl_role)login->grant.role,
        .claims = kl_net__login_claims(login),
        .acts_for_all = login->grant.acts_for_all};
}

/* Replaces app_metadata with that of the account, in the claims of another issuer. */
static enum kl_rc renew_metadata(const struct kl_user *u, struct kl_arena *arena, struct kl_slice *claims) {
    const struct kl_slice old = kl_json_member(*claims, KL_S("app_metadata"));
    if (old.ptr == NULL) {
        return kl_claims_add_metadata(u, arena, claims, NULL);
    }
    const struct kl_slice now = u->app_metadata.len > 0 ? u->app_metadata : KL_S("{}");
    const size_t at = (size_t)(old.ptr - claims->ptr);
    const char *json = kl_arena_printf(
        arena, "%.*s%.*s%.*s", (int)at, claims->ptr, KL_FMT(now), KL_FMT(kl_slice_from(*claims, at + old.len)));
    if (json == NULL || strlen(json) > KL_CLAIMS_MAX) {
        return KL_E_TOO_LARGE;
    }
    *claims = kl_slice_str(json);
    return KL_OK;
}

/* Sets *ret to the claims that the login's token would have now. They borrow from the login or the arena. */
static enum kl_rc read_claims(
    struct kl_kv *store, const struct kl_net__login *login, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_user user;
    struct kl_token_claims token = {0};
    KL_TRY(kl_user_get(store, kl_net__login_user(login), arena, &user, NULL));
    *ret = kl_net__login_claims(login);
    if (kl_claims_are_foreign(*ret)) {
        return login->has_own_metadata ? KL_OK : renew_metadata(&user, arena, ret);
    }
    KL_TRY(kl_claims_of_session(*ret, arena, &token.issuer_claims, NULL));
    return kl_session_claims(&user, &token, arena, ret, NULL);
}

enum kl_net__login_state kl_net__login_check(
    struct kl_net__loop *l, struct kl_net__login *login, struct kl_net__login **ret_renewed) {
    const struct kl_net_options *o = &l->net->options;
    const struct kl_slice user = kl_net__login_user(login);
    uint64_t generation = kl_tokens_generation(o->tokens);
    if (ret_renewed != NULL) {
        *ret_renewed = NULL;
    }
    if (login->expires_s == INT64_MAX) { /* the local root token */
        return KL_NET__LOGIN_VALID;
    }
    const int64_t now_s = kl_clock_wall_us() / KL_US_PER_SEC;
    if (now_s >= login->expires_s) {
        return KL_NET__LOGIN_EXPIRED;
    }
    if (login->active_minute != (uint16_t)(now_s / 60)) { /* every open connection is checked periodically */
        login->active_minute = (uint16_t)(now_s / 60);
        kl__guest_note_activity(o->engine, user);
    }
    if (kl_feed_check_isolation(o->engine, (enum kl_role)login->grant.role, NULL) != KL_OK) {
        return KL_NET__LOGIN_UNVERIFIED;
    }
    if (kl_tokens_changed_at(o->tokens, user) <= login->generation) {
        return KL_NET__LOGIN_VALID;
    }

    switch (kl_grant_check(o->tokens, o->store, user, &login->grant)) {
    case KL_GRANT_STALE:
        return KL_NET__LOGIN_STALE;
    case KL_GRANT_UNVERIFIED:
        return KL_NET__LOGIN_UNVERIFIED;
    case KL_GRANT_ENDED:
        return KL_NET__LOGIN_ENDED;
    case KL_GRANT_VALID:
        break;
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_net__identity now = {.user = user, .grant = login->grant, .expires_s = login->expires_s};
    if (ret_renewed != NULL && read_claims(o->store, login, &arena, &now.claims) != KL_OK) {
        return KL_NET__LOGIN_UNVERIFIED;
    }
    if (ret_renewed == NULL || kl_claims_same(now.claims, kl_net__login_claims(login))) {
        login->generation = generation;
    } else {
        *ret_renewed = kl_net__login_of(&now, generation);
        (*ret_renewed)->has_own_metadata = login->has_own_metadata;
    }
    return KL_NET__LOGIN_VALID;
}

void kl_net__login_attach(const struct kl_net__login *login, struct kl_topic_request *x) {
    x->has_grant = login->expires_s != INT64_MAX;
    x->grant = login->grant;
}

/* ---- HTTP requests ---- */

void kl_net__request_log_in(struct kl_net__request *r, const struct kl_net__identity *identity, uint64_t generation) {
    r->session = (struct kl_session){.user = identity->user,
        .role = (enum kl_role)identity->grant.role,
        .actor = identity->user,
        .actor_role = (enum kl_role)identity->grant.role,
        .ns = KL_S("default"),
        .request_id = kl_slice_str(r->id),
        .client_ip = kl_slice_str(r->ip_text),
        .claims = identity->claims,
        .acts_for_all = identity->grant.acts_for_all};
    r->credentials.expires_s = identity->expires_s;

    free(r->login);
    r->login = kl_net__login_of(identity, generation);
    r->login->has_own_metadata =
        r->credentials.token.ptr && kl_claims_are_foreign(identity->claims) && carries_metadata(r->credentials.token);
    if (identity->expires_s < KL_NET__NO_EXPIRY - KL_AUTH_LEEWAY_S) {
        r->login->expires_s += KL_AUTH_LEEWAY_S + 1; /* a new request would still be accepted until then */
    }
}

/* Checks an agent's token in the store, because DROP TOKEN does not advance kl_tokens_generation. */
static enum kl_rc check_agent(
    const struct kl_net__request *r, struct kl_arena *arena, struct kl_slice *ret_claims, struct kl_err *err) {
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_raft *cluster = kl_engine_cluster(o->engine);
    if (cluster != NULL && kl_raft_staleness_ms(cluster) > o->leader_timeout_ms) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "this server is disconnected from its cluster");
    }
    return kl_agent_check(o->tokens, r->session.agent, arena, ret_claims, err);
}

/* Checks r->login, and keeps its claims current. */
static enum kl_rc check_account(struct kl_net__request *r, struct kl_err *err) {
    struct kl_net__login *renewed;
    enum kl_net__login_state state = kl_net__login_check(r->loop, r->login, &renewed);
    if (renewed != NULL) {
        free(r->login);
        r->login = renewed;
    }

    /* Like a connection, a request that waits for new data ends when its token expires, without the leeway. */
    if (state == KL_NET__LOGIN_VALID && r->waited && kl_clock_wall_us() / KL_US_PER_SEC >= r->credentials.expires_s) {
        state = KL_NET__LOGIN_EXPIRED;
    }
    switch (state) {
    case KL_NET__LOGIN_VALID:
        break;
    case KL_NET__LOGIN_EXPIRED:
        return kl_fail(err, KL_E_TOKEN_EXPIRED, "the token has expired");
    case KL_NET__LOGIN_UNVERIFIED:
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "this server cannot verify the account; try again");
    case KL_NET__LOGIN_STALE:
    case KL_NET__LOGIN_ENDED:
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    return KL_OK;
}

/* Checks that the caller may still act as r->session.user, and returns that user's claims if they may have changed. */
static enum kl_rc check_target(
    struct kl_net__request *r, struct kl_arena *arena, struct kl_slice *ret_claims, struct kl_err *err) {
    const struct kl_net_options *o = &r->loop->net->options;
    uint64_t generation = kl_tokens_generation(o->tokens);
    if (kl_tokens_changed_at(o->tokens, r->session.user) <= r->credentials.target_generation) {
        return KL_OK;
    }

    struct kl_session now = r->session;
    now.user = now.actor;
    now.role = now.actor_role;
    KL_TRY(kl_engine_act_as(o->engine, &now, r->session.user, arena, err));
    if (kl_claims_same(now.claims, r->session.claims)) {
        r->credentials.target_generation = generation;
    }
    *ret_claims = now.claims;
    return KL_OK;
}

/* Checks the caller, and returns the claims that r->session would have now, from the request or the arena. */
static enum kl_rc check_request(
    struct kl_net__request *r, struct kl_arena *arena, struct kl_slice *ret_claims, struct kl_err *err) {
    *ret_claims = r->session.claims;
    if (r->session.agent != NULL) {
        return check_agent(r, arena, ret_claims, err);
    }
    if (r->login == NULL) { /* an API key or a visitor has no account */
        return KL_OK;
    }
    KL_TRY(check_account(r, err));
    if (kl_session_delegate(&r->session).len > 0) {
        return check_target(r, arena, ret_claims, err);
    }
    *ret_claims = kl_net__login_claims(r->login);
    return KL_OK;
}

enum kl_rc kl_net__check_login(struct kl_net__request *r, struct kl_err *err) {
    struct kl_slice claims;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(check_request(r, &arena, &claims, err));
    if (!kl_claims_same_access(claims, r->session.claims)) {
        return kl_fail(err, KL_E_CONFLICT, "the user's claims changed while the request was running");
    }
    return KL_OK;
}

enum kl_rc kl_net__renew_login(struct kl_net__request *r, struct kl_err *err) {
    struct kl_slice claims;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(check_request(r, &arena, &claims, err));
    if (kl_claims_same(claims, r->session.claims)) {
        return KL_OK;
    }
    claims = kl_arena_dup(&r->arena, claims);
    KL_TRY_ALLOC(claims.ptr != NULL, err);
    r->session.claims = claims;
    return KL_OK;
}

enum kl_rc kl_net__check_caller(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    if (!r->conn) {
        return kl_fail(&x->err, KL_E_CANCELLED, "the request was canceled");
    }
    KL_TRY(kl_net__renew_login(r, &x->err));
    x->session.claims = r->session.claims;
    return KL_OK;
}

void kl_net__watch_login(struct kl_net__request *r) {
    /* A statement may end its own login, and must still report its success. The engine checks a statement
     * (request/access.h), and another node checks a forwarded request. */
    if ((r->login == NULL && r->session.agent == NULL) || r->exec.run != NULL || r->forward != NULL) {
        return;
    }
    struct kl_err err = {0};
    if (kl_net__check_login(r, &err) == KL_E_INVALID_CREDENTIALS) {
        r->credentials.is_revoked = true;
        kl_net__cancel(r);
    }
}
