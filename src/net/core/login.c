/* The authenticated user of a long-lived connection.
 *
 * A connection presents its token once. The login stores the user id, the claims and a grant, but not the token. It is
 * checked again whenever its user changes or one of the user's sessions is revoked.
 *
 *     token --new--> HOLDS --role or password changed--> STALE: a newer token of the same user is needed
 *                       \---revoked, user dropped------> ENDED */
#include "cluster/sharding/sharding.h"
#include "auth/changes.h"
#include "net/core/internal.h"

#include <stdlib.h>

#define TOKEN_MAX 8192

struct kl_net__login *kl_net__login_of(const struct kl_net__identity *identity, uint64_t generation) {
    struct kl_net__login *login = kl_xmalloc(sizeof *login + identity->user.len + identity->claims.len);
    *login = (struct kl_net__login){.generation = generation,
        .claims_generation = generation,
        .expires_s = identity->expires_s,
        .grant = identity->grant,
        .claims_len = (uint16_t)identity->claims.len,
        .user_len = (uint8_t)identity->user.len};
    memcpy(login->user, identity->user.ptr, identity->user.len);
    memcpy(login->user + identity->user.len, identity->claims.ptr, identity->claims.len);
    return login;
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

enum kl_grant_state kl_net__login_check(struct kl_net__loop *l, struct kl_net__login *login) {
    const struct kl_net_options *o = &l->net->options;
    uint64_t generation = kl_tokens_generation(o->tokens);
    if (login->expires_s == INT64_MAX) { /* the local root token */
        return KL_GRANT_VALID;
    }
    if (kl_feed_check_isolation(o->engine, (enum kl_role)login->grant.role, NULL) != KL_OK) {
        return KL_GRANT_UNVERIFIED;
    }
    if (kl_tokens_changed_at(o->tokens, kl_net__login_user(login)) <= login->generation) {
        return KL_GRANT_VALID;
    }
    enum kl_grant_state state = kl_grant_check(o->tokens, o->store, kl_net__login_user(login), &login->grant);
    if (state == KL_GRANT_VALID) {
        login->generation = generation;
    }
    return state;
}
