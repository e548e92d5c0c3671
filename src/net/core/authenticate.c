/* Authentication of HTTP requests with bearer tokens, the local root token or Basic credentials.
 *
 * Each event loop caches a verified token until it expires or until its user changes or logs out
 * (auth/changes.h). A repeated request therefore costs one hash and one comparison. Basic credentials need a password
 * hash and are checked in the pool; a success is cached for five minutes under a keyed digest. The root token and Basic
 * credentials are accepted only over loopback, because they must not cross a network in plaintext.
 *
 * An agent token is accepted only by endpoints that explicitly allow it. It is checked against the store on every
 * request, in a cluster after a read barrier, so DROP TOKEN takes effect on all nodes at once. */
#include "auth/claims.h"
#include "crypto/hmac.h"
#include "net/core/feed_wait.h"
#include "net/core/oauth.h"
#include "net/core/page.h"

#include "auth/agent.h"
#include "auth/changes.h"

#include <openssl/crypto.h>

#define BASIC_CACHE_S 300
#define BASIC_MAX 1024 /* maximum length of the base64-encoded credentials */

static int64_t now_s(void) { return kl_clock_wall_us() / KL_US_PER_SEC; }

/* Finds a credential in the loop's cache. Returns false if its user has changed since it was verified. */
static bool find_cached(struct kl_net__loop *l, struct kl_slice key, struct kl_cached_session *ret) {
    return kl_session_cache_get(l->sessions, key, now_s(), ret) &&
           kl_tokens_changed_at(l->net->options.tokens, ret->user) <= ret->generation;
}

/* Works like find_cached, and records the use of the token's session. */
static bool use_cached_token(struct kl_net__loop *l, struct kl_slice token, struct kl_cached_session *ret) {
    bool found = find_cached(l, token, ret);
    if (found && ret->first_in_minute) {
        kl_login_used(l->net->options.tokens, ret->user, &ret->grant);
    }
    return found;
}

static enum kl_rc from_cached(
    const struct kl_cached_session *s, struct kl_arena *arena, struct kl_net__identity *ret, struct kl_err *err) {
    struct kl_slice user = kl_arena_dup(arena, s->user), claims = kl_arena_dup(arena, s->claims);
    KL_TRY_ALLOC(user.ptr && claims.ptr, err);
    *ret = (struct kl_net__identity){.user = user, .claims = claims, .grant = s->grant, .expires_s = s->expires_s};
    return KL_OK;
}

/* Replaces the rejection of a correctly signed token whose account this node may not have received yet. A client
 * discards its login after a rejection, but retries after this error. */
static enum kl_rc doubt_rejection(
    const struct kl_net_options *o, struct kl_slice token, struct kl_arena *arena, struct kl_err *err) {
    struct kl_token_claims claims;
    struct kl_user user;
    struct kl_err ignored = {0};
    if (!kl_feed_is_behind(o->engine) || kl_tokens_verify(o->tokens, token, arena, &claims, &ignored) != KL_OK) {
        return KL_E_INVALID_CREDENTIALS;
    }
    enum kl_rc rc = kl_user_get(o->store, claims.subject, arena, &user, &ignored);
    if (rc != KL_E_NOT_FOUND && (rc != KL_OK || user.token_epoch >= claims.epoch)) {
        return KL_E_INVALID_CREDENTIALS;
    }
    kl_err_clear(err);
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "this server has not received the latest accounts; try again");
}

static enum kl_rc verify_local_token(struct kl_net__loop *l, struct kl_slice token, struct kl_arena *arena,
    struct kl_net__identity *ret, struct kl_err *err) {
    struct kl_token_claims claims;
    struct kl_user user;
    const struct kl_net_options *o = &l->net->options;
    enum kl_rc rc = kl_auth_token(o->tokens, o->store, token, KL_TOKEN_ACCESS, arena, &claims, &user, err);
    if (rc != KL_OK) {
        return rc == KL_E_INVALID_CREDENTIALS ? doubt_rejection(o, token, arena, err) : rc;
    }
    *ret = (struct kl_net__identity){.user = user.id, .grant = kl_grant_of(&claims), .expires_s = claims.expires_s};
    ret->grant.acts_for_all = kl_user_acts_for_all(&user);
    kl_login_used(l->net->options.tokens, user.id, &ret->grant);
    return kl_session_claims(&user, &claims, arena, &ret->claims, err);
}

/* Verifies a token from an identity provider. The claims are taken from the token, but the role always comes from the
 * local account. */
static enum kl_rc verify_provider_token(const struct kl_net_options *o, struct kl_slice token, struct kl_arena *arena,
    struct kl_net__identity *ret, struct kl_err *err) {
    struct kl_oidc_identity identity;
    KL_TRY(kl_oidc_verify(o->oidc, token, arena, &identity, err));
    KL_TRY(kl_oidc_account(o->tokens, o->store, &identity, arena, err));
    KL_ASSERT(identity.claims.len <= KL_CLAIMS_MAX);
    *ret = (struct kl_net__identity){.user = identity.token.subject,
        .claims = identity.claims,
        .grant = kl_grant_of(&identity.token),
        .expires_s = identity.token.expires_s,
        .has_new_email = identity.has_new_email};

    struct kl_user user;
    KL_TRY(kl_user_get(o->store, ret->user, arena, &user, err));
    ret->grant.acts_for_all = identity.token.role == KL_ROLE_SERVICE && kl_user_acts_for_all(&user);
    return kl_claims_add_metadata(&user, arena, &ret->claims, err);
}

/* Verifies a token that is not in the session cache, and caches the result unless the user's email address must be
 * updated first. */
static enum kl_rc verify_token(struct kl_net__loop *l, struct kl_slice token, uint64_t generation,
    struct kl_arena *arena, struct kl_net__identity *ret, struct kl_err *err) {
    if (kl_agent_is_secret(token)) {
        KL_TRY(kl_agent_fail_endpoint(err));
    }
    if (kl_oidc_is_provider_token(l->net->options.oidc, token)) {
        KL_TRY(verify_provider_token(&l->net->options, token, arena, ret, err));
    } else {
        KL_TRY(verify_local_token(l, token, arena, ret, err));
    }
    if (ret->has_new_email) {
        return KL_OK;
    }
    kl_session_cache_put(l->sessions, token,
        &(struct kl_cached_session){.user = ret->user,
            .claims = ret->claims,
            .grant = ret->grant,
            .expires_s = ret->expires_s,
            .generation = generation});
    return KL_OK;
}

enum kl_rc kl_net__check_token(struct kl_net__loop *l, struct kl_slice token, bool local, struct kl_arena *arena,
    struct kl_net__identity *ret, struct kl_err *err) {
    struct kl_cached_session cached;
    if (kl_net__is_root_token(l->net, token)) {
        if (!local) {
            return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
        }
        *ret =
            (struct kl_net__identity){.user = KL_S("root"), .grant = {.role = KL_ROLE_SYSTEM}, .expires_s = INT64_MAX};
        return kl_user_claims(&(struct kl_user){.id = ret->user, .role = KL_ROLE_SYSTEM}, arena, &ret->claims, err);
    }
    /* read the generation before verifying, so that a concurrent revocation invalidates the cache entry */
    uint64_t generation = kl_tokens_generation(l->net->options.tokens);
    if (use_cached_token(l, token, &cached)) {
        KL_TRY(from_cached(&cached, arena, ret, err));
    } else {
        KL_TRY(verify_token(l, token, generation, arena, ret, err));
    }
    return kl_feed_check_isolation(l->net->options.engine, (enum kl_role)ret->grant.role, err);
}

bool kl_net__is_known_service(const struct kl_net__request *r) {
    const struct kl_slice token = kl_auth_scheme(r->headers.authorization, "Bearer");
    struct kl_cached_session cached;
    return token.len > 0 && use_cached_token(r->loop, token, &cached) && cached.grant.role == KL_ROLE_SERVICE;
}

void kl_net__cache_token(struct kl_net__request *r) {
    const struct kl_slice token = kl_auth_scheme(r->headers.authorization, "Bearer");
    struct kl_net__identity identity;
    struct kl_err ignored = {0};
    if (token.len > 0 && !r->local && !kl_net__awaits_snapshot(r->loop->net)) {
        (void)!kl_net__check_token(r->loop, token, false, &r->arena, &identity, &ignored);
    }
}

static void fail(struct kl_net__request *r, enum kl_rc rc, const char *message) {
    struct kl_err err = {0};
    kl_fail(&err, rc, "%s", message);
    kl_net__respond_failure(r, rc, &err);
}

static void accept_session(struct kl_net__request *r, const struct kl_net__identity *identity, uint64_t generation) {
    kl_net__request_log_in(r, identity, generation);
    kl_net__body_begin(r);
}

/* A long body can be forwarded only once, so with several Raft groups it stays here until its group is known. */
static bool leader_authenticates(struct kl_net__request *r) {
    return !(r->body.has_more && kl__has_other_groups(r->loop->net->options.engine)) && kl_net__may_forward(r);
}

/* ---- Basic ---- */

static void basic_digest(const struct kl_net *n, struct kl_slice credentials, uint8_t out[32]) {
    kl_hmac_sha256(kl_slice(n->basic_key, sizeof n->basic_key), credentials, out);
}

struct basic {
    struct kl_auth_op login;
    uint64_t generation;
    uint8_t digest[32];
};

/* Completes the password check for Basic credentials: caches a success, then continues the request or responds with the
 * error. */
static void on_login(struct kl_auth_op *op) {
    struct basic *b = KL_CONTAINER_OF(op, struct basic, login);
    struct kl_net__request *r = op->ctx;
    struct kl_net__loop *l = r->loop;
    struct kl_net__identity identity = {.user = op->record.id,
        .grant = {.epoch = op->record.token_epoch,
            .role = (uint8_t)op->record.role,
            .acts_for_all = kl_user_acts_for_all(&op->record)},
        .expires_s = KL_NET__NO_EXPIRY};
    if (op->rc == KL_OK) {
        op->rc = kl_feed_check_isolation(l->net->options.engine, op->record.role, &op->err);
    }
    if (op->rc == KL_OK) {
        op->rc = kl_user_claims(&op->record, &r->arena, &identity.claims, &op->err);
    }
    if (op->rc == KL_OK) {
        kl_session_cache_put(l->sessions, kl_slice(b->digest, sizeof b->digest),
            &(struct kl_cached_session){.user = identity.user,
                .claims = identity.claims,
                .grant = identity.grant,
                .expires_s = now_s() + BASIC_CACHE_S,
                .generation = b->generation});
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    if (op->rc != KL_OK) {
        r->response.retry_s = op->retry_s;
        kl_net__respond_failure(r, op->rc, &op->err);
        return;
    }
    accept_session(r, &identity, b->generation);
}

/* Decodes base64 "user:password" credentials into the request's arena. Returns false if they are malformed. */
static bool decode_basic(
    struct kl_net__request *r, struct kl_slice text, struct kl_slice *user, struct kl_slice *password) {
    struct kl_buf raw = {0};
    bool ok = text.len <= BASIC_MAX && kl_base64_decode(&raw, text, false) && !raw.failed;
    struct kl_slice pair = ok ? kl_arena_dup(&r->arena, kl_buf_view(&raw)) : KL_SLICE_NONE;
    OPENSSL_cleanse(raw.data, raw.len);
    kl_buf_deinit(&raw);
    const char *colon = pair.len ? memchr(pair.ptr, ':', pair.len) : NULL;
    if (!colon) {
        return false;
    }
    *user = kl_slice(pair.ptr, (size_t)(colon - pair.ptr));
    *password = kl_slice_from(pair, user->len + 1);
    return true;
}

/* Authenticates a local request with Basic credentials, from the cache if possible and otherwise through the engine. */
static void basic(struct kl_net__request *r, struct kl_slice text) {
    struct kl_net__loop *l = r->loop;
    struct kl_slice user, password;
    struct kl_cached_session cached;
    if (!r->local || !decode_basic(r, text, &user, &password)) {
        fail(r, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
        return;
    }
    uint64_t generation = kl_tokens_generation(l->net->options.tokens);
    uint8_t digest[32];
    basic_digest(l->net, text, digest);
    if (find_cached(l, kl_slice(digest, sizeof digest), &cached)) {
        struct kl_net__identity identity = {0};
        struct kl_err err = {0};
        enum kl_rc rc = kl_feed_check_isolation(l->net->options.engine, (enum kl_role)cached.grant.role, &err);
        if (rc == KL_OK) {
            rc = from_cached(&cached, &r->arena, &identity, &err);
        }
        if (rc != KL_OK) {
            kl_net__respond_failure(r, rc, &err);
        } else {
            identity.expires_s = KL_NET__NO_EXPIRY;
            accept_session(r, &identity, generation);
        }
        return;
    }
    if (leader_authenticates(r)) { /* only the leader counts failed password attempts */
        kl_net__forward(r);
        return;
    }

    struct basic *b = KL_ARENA_NEW(&r->arena, struct basic);
    if (b == NULL) {
        fail(r, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
        return;
    }
    b->generation = generation;
    memcpy(b->digest, digest, sizeof digest);
    b->login = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
        .user = user,
        .password = password,
        .verify_only = true,
        .loopback = true,
        .address = kl_ip_limit_key(&r->ip),
        .cancelled = &r->exec.cancelled,
        .arena = &r->arena,
        .done = on_login,
        .ctx = r};
    r->credentials.attempt = &b->login;
    kl_net__request_hold(r);
    kl_engine_auth(l->engine, &b->login);
}

static void authenticate_after_feed(struct kl_net__request *r) {
    struct kl_net__identity identity = {0};
    uint64_t generation = kl_tokens_generation(r->loop->net->options.tokens);
    enum kl_rc rc = kl_net__check_token(r->loop, r->credentials.token, r->local, &r->arena, &identity, &r->exec.err);
    if (rc == KL_OK) {
        accept_session(r, &identity, generation);
    } else {
        kl_net__respond_failure(r, rc, &r->exec.err);
    }
}

/* Authenticates the request with its token. A rejected token may belong to a user that this node does not know yet, so
 * the request is retried after fetching the OIDC provider's keys and creating the account, at the leader, or after a
 * read barrier. */
static void authenticate_token(struct kl_net__request *r) {
    struct kl_net__identity identity = {0};
    struct kl_err *err = &r->exec.err;
    uint64_t generation = kl_tokens_generation(r->loop->net->options.tokens);
    enum kl_rc rc = r->credentials.token.ptr
                        ? kl_net__check_token(r->loop, r->credentials.token, r->local, &r->arena, &identity, err)
                        : kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    if ((rc != KL_OK || identity.has_new_email) &&
        kl_net__oidc_resolve_request(r, r->credentials.token, authenticate_token)) {
        return;
    }
    if (rc == KL_OK) {
        accept_session(r, &identity, generation);
    } else if (leader_authenticates(r)) {
        kl_net__forward(r);
    } else if (!kl_net__is_caught_up(r)) {
        kl_net__when_caught_up(r, authenticate_token);
    } else if (r->credentials.token.ptr && !kl__owns_global_data(r->loop->net->options.engine)) {
        kl_net__after_feed(r, KL_FEED_CATCH_UP, authenticate_after_feed);
    } else {
        kl_net__respond_failure(r, rc, err);
    }
}

void kl_net__authenticate(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    struct kl_slice header = r->headers.authorization;
    r->credentials.next = next;
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return;
    }
    if (!header.len) {
        fail(r, KL_E_MISSING_AUTHORIZATION, "Authentication required");
        return;
    }
    struct kl_slice credentials = kl_auth_scheme(header, "Basic");
    if (credentials.ptr) {
        basic(r, credentials);
        return;
    }
    r->credentials.token = kl_auth_scheme(header, "Bearer");
    authenticate_token(r);
}

/* ---- agents ---- */

void kl_net__add_challenge(struct kl_net__request *r, unsigned scopes) {
    struct kl_slice address = kl_net__base_url(r);
    struct kl_buf text = {0};
    const char *error = "";
    if (scopes != 0) {
        error = "error=\"insufficient_scope\", ";
    } else if (r->headers.authorization.len > 0) {
        error = "error=\"invalid_token\", ";
    }
    kl_buf_printf(&text, "Bearer %sscope=\"", error);
    kl_agent_scopes_format(scopes != 0 ? scopes : KL_AGENT_READ | KL_AGENT_WRITE, " ", &text);
    kl_buf_printf(&text, "\", resource_metadata=\"%.*s/.well-known/oauth-protected-resource/mcp\"", KL_FMT(address));
    kl_net__add_header(r, "www-authenticate", kl_buf_view(&text));
    kl_buf_deinit(&text);
}

static void reject_agent(struct kl_net__request *r, enum kl_rc rc) {
    if (kl_rc_http_status(rc) == 401) {
        kl_net__add_challenge(r, 0);
    }
    kl_net__respond_failure(r, rc, &r->exec.err);
}

/* Verifies an agent token once this node has caught up, and continues the request with the agent's session. */
static void authenticate_agent_token(struct kl_net__request *r) {
    struct kl_session s = {.request_id = kl_slice_str(r->id), .client_ip = kl_slice_str(r->ip_text)};
    struct kl_err *err = &r->exec.err;
    if (!kl_net__is_caught_up(r)) {
        if (kl_net__awaits_snapshot(r->loop->net) && kl_net__may_forward(r)) {
            kl_net__forward(r);
        } else {
            kl_net__when_caught_up(r, authenticate_agent_token);
        }
        return;
    }
    enum kl_rc rc = kl_agent_verify(r->loop->net->options.tokens, r->credentials.token, &r->arena, &s, err);
    if (rc != KL_OK) {
        reject_agent(r, rc);
        return;
    }
    r->session = s;
    r->credentials.expires_s = s.agent->expires_us != 0 ? s.agent->expires_us / KL_US_PER_SEC : INT64_MAX;
    kl_net__body_begin(r);
}

void kl_net__authenticate_agent(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    r->credentials.next = next;
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return;
    }
    r->credentials.token = kl_auth_scheme(r->headers.authorization, "Bearer");
    if (kl_agent_is_secret(r->credentials.token)) {
        authenticate_agent_token(r);
    } else {
        kl_net__add_challenge(r, 0);
        fail(r, r->headers.authorization.len ? KL_E_INVALID_CREDENTIALS : KL_E_MISSING_AUTHORIZATION,
            "this endpoint requires an agent token; create one with CREATE TOKEN or `kalam token create`, and send it "
            "as `Authorization: Bearer kalam_...`");
    }
}

void kl_net__authenticate_either(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    bool is_agent = kl_agent_is_secret(kl_auth_scheme(r->headers.authorization, "Bearer"));
    if (is_agent) {
        kl_net__authenticate_agent(r, next);
    } else {
        kl_net__authenticate(r, next);
    }
}

/* ---- links ---- */

void kl_net__authenticate_link(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    struct kl_slice cookie = kl_cookie_get(kl_net__header(r, "cookie"), "kalamdb_auth");
    if (r->headers.authorization.len || !cookie.len) {
        kl_net__authenticate(r, next);
        return;
    }
    r->credentials.next = next;
    kl_net__set_anonymous(r);
    if (kl_net__check_serving(r)) {
        r->credentials.token = cookie;
        authenticate_token(r);
    }
}
