/* The grants of /auth/v1/token, and /auth/v1/logout.
 *
 * A PKCE code is a signed kl_oauth_code, under other keys than those for MCP. It is not stored, so it works on any
 * node, and the session begins only when the client has presented the verifier. There are two kinds:
 *
 *   - The code of a provider names an account, and its redemption is stored.
 *   - The code of an email link has the link's id in `issuer`, its purpose in `scopes`, and the client address that has
 *     opened it in `user`. Its exchange uses the link, which ends all of the link's codes.
 *
 * A code is not encrypted, and can leak through a URL. It therefore has only a hash of the challenge. With the
 * challenge, a stranger could request a link with another password, and the owner's verifier would complete that. */
#include "base/redirect.h"
#include "crypto/sha256.h"
#include "modules/users/logout.h"
#include "modules/users/redeem.h"
#include "net/core/feed_wait.h"
#include "net/routes/routes.h"
#include "net/supabase/auth.h"

#include <openssl/crypto.h>

#define CODE_KEYS "supabase code"
#define CODE_LIFETIME_S 300

struct kl_oauth_keys kl_net__account_keys(const struct kl_net__request *r, const char *purpose) {
    struct kl_oauth_keys keys;
    kl_tokens_derive(r->loop->net->options.tokens, purpose, keys.key[0], keys.key[1]);
    return keys;
}

/* Returns the S256 challenge of a text in the request's arena. Its ptr is NULL if the arena is full. */
static struct kl_slice challenge_of(struct kl_net__request *r, struct kl_slice text) {
    uint8_t digest[SHA256_DIGEST_LENGTH];
    char buffer[64];
    struct kl_buf encoded = kl_buf_on(buffer, sizeof(buffer));
    kl_sha256(text, digest);
    kl_base64_encode(&encoded, kl_slice(digest, sizeof(digest)), true);
    return kl_arena_dup(&r->arena, kl_buf_view(&encoded));
}

bool kl_net__account_read_challenge(
    struct kl_net__request *r, struct kl_slice challenge, struct kl_slice method, struct kl_slice *ret) {
    bool is_plain = challenge.len > 0 && kl_slice_ieq_str(method, "plain"); /* React Native lacks SHA-256 */
    *ret = is_plain ? challenge_of(r, challenge) : challenge;
    if (challenge.len > 0 &&
        !((is_plain || kl_slice_ieq_str(method, "s256")) && ret->ptr && kl_oauth_is_challenge(*ret))) {
        return kl_net__account_reject(r, 400, "validation_failed", "invalid code_challenge or code_challenge_method");
    }
    return true;
}

bool kl_net__account_select_target(struct kl_net__request *r, struct kl_slice requested, struct kl_slice *ret) {
    const struct kl_net_supabase *o = &r->loop->net->options.supabase;
    if (o->url[0] == '\0' || o->n_redirect_urls == 0) {
        return kl_net__account_reject(
            r, 400, "validation_failed", "email links and providers require supabase.url and supabase.redirect_urls");
    }
    *ret = kl_redirect_select(requested, o->redirect_urls, o->n_redirect_urls);
    return true;
}

/* ---- logins ---- */

static void reject_credential(struct kl_net__request *r) {
    kl_net__count_error(r, KL_E_INVALID_CREDENTIALS);
    if (kl_net__account(r)->auth.kind == KL_AUTH_REFRESH) {
        kl_net__account_reject(r, 400, "refresh_token_not_found", "the refresh token is invalid, used or expired");
    } else {
        /* Applications compare this message. */
        kl_net__account_reject(r, 400, "invalid_credentials", "Invalid login credentials");
    }
}

/* Completes a login or a refresh: wipes the password, and responds with the session or the error. */
static void on_login(struct kl_auth_op *op) {
    struct kl_net__request *r = op->ctx;
    if (op->password.len > 0) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    if (op->rc == KL_OK && !op->verify_only && kl_net__account_is_visible(&op->record)) {
        kl_net__account_respond_session(r);
    } else if (op->rc == KL_OK || op->rc == KL_E_INVALID_CREDENTIALS || op->rc == KL_E_TOKEN_EXPIRED) {
        reject_credential(r);
    } else {
        r->response.retry_s = op->retry_s;
        kl_net__respond_failure(r, op->rc, &op->err);
    }
}

/* Completes a PKCE code, and redirects with it. */
static void redirect_with_code(struct kl_net__request *r, struct kl_oauth_code code) {
    const struct kl_oauth_keys keys = kl_net__account_keys(r, CODE_KEYS);
    kl_auto_buf query = {0};
    code.challenge = challenge_of(r, code.challenge);
    if (code.challenge.ptr == NULL) {
        kl_net__account_check(r, kl_fail_memory(&r->exec.err));
        return;
    }

    kl_token_id_new(code.id);
    code.expires_s = kl_clock_wall_us() / KL_US_PER_SEC + CODE_LIFETIME_S;
    kl_buf_puts(&query, "code=");
    kl_oauth_code_seal(&keys, &code, &query);
    kl_net__account_redirect(r, kl_buf_view(&query), KL_SLICE_NONE);
}

void kl_net__account_log_in(struct kl_net__request *r, struct kl_slice user) {
    const struct kl_net__account *a = kl_net__account(r);
    struct kl_user u;
    if (!kl_net__account_find(r, user, &u)) {
        return;
    }
    if (a->redirect_to.len == 0 || a->challenge.len == 0) {
        kl_net__account(r)->auth = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
            .user = u.id,
            .verified = a->verified,
            .proof = "by sign-up, an email link or a provider",
            .done = on_login};
        kl_net__submit_auth(r, &kl_net__account(r)->auth);
    } else {
        redirect_with_code(r, (struct kl_oauth_code){.user = u.id,
                                  .user_created_us = u.created_us,
                                  .epoch = a->verified != NULL ? a->verified->epoch : u.token_epoch,
                                  .challenge = a->challenge});
    }
}

static void log_in_by_link(struct kl_net__request *r) { kl_net__account_log_in(r, kl_net__account(r)->user); }

void kl_net__account_link_used(struct kl_signup_op *op) {
    struct kl_net__request *r = op->ctx;
    if (op->link.unconfirmed_loss != KL_LINK_LOSS_NONE) {
        if (kl_net__request_release(r)) {
            kl_net__account_ask_to_confirm(r, op);
        }
        return;
    }
    if (!kl_net__account_resume(op)) {
        return;
    }
    struct kl_slice *target = &kl_net__account(r)->redirect_to;
    if (target->len > 0 && op->link.redirect_to.len > 0 &&
        !kl_net__account_select_target(r, op->link.redirect_to, target)) {
        return;
    }

    kl_net__account(r)->user = op->user;
    if (op->kind == KL_SIGNUP_OPEN_LINK && op->link.challenge.len > 0) {
        redirect_with_code(r, (struct kl_oauth_code){.issuer = kl_slice(&op->link.id, sizeof(op->link.id)),
                                  .scopes = op->link.purpose,
                                  .user = op->address,
                                  .challenge = op->link.challenge});
    } else if (op->has_ended_sessions) { /* all groups must first end the sessions that the link has discarded */
        kl_net__after_feed(r, KL_FEED_CONFIRMED, log_in_by_link);
    } else {
        log_in_by_link(r);
    }
}

void kl_net__account_password_grant(struct kl_net__request *r) {
    struct kl_auth_op *op = &kl_net__account(r)->auth;
    *op = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
        .email = kl_net__account_text(r, "email"),
        .password = kl_net__account_text(r, "password"),
        .done = on_login};
    if (op->password.len == 0 || op->email.len == 0 || kl_email_check(op->email, &r->exec.err) != KL_OK) {
        reject_credential(r);
        return;
    }

    /* An account that this API does not handle is treated like an unknown one, in the same time. */
    struct kl_user u;
    enum kl_rc rc = kl_user_by_email(r->loop->net->options.store, NULL, op->email, &r->arena, &u, &r->exec.err);
    op->verify_only = rc != KL_OK || !kl_net__account_is_visible(&u);
    kl_net__submit_auth(r, op);
}

void kl_net__account_refresh_grant(struct kl_net__request *r) {
    const struct kl_slice token = kl_net__account_text(r, "refresh_token");
    struct kl_token_claims claims;
    kl_net__account(r)->auth = (struct kl_auth_op){.kind = KL_AUTH_REFRESH, .token = token, .done = on_login};
    if (kl_tokens_verify(r->loop->net->options.tokens, token, &r->arena, &claims, NULL) == KL_OK &&
        !kl_net__account_is_visible(&(struct kl_user){.id = claims.subject, .role = claims.role})) {
        reject_credential(r);
    } else {
        kl_net__submit_auth(r, &kl_net__account(r)->auth);
    }
}

static void reject_code(struct kl_net__request *r) {
    kl_net__account_reject(r, 404, "flow_state_not_found", "the code is invalid or already used");
}

/* Uses the link that a verified code refers to. `challenge` is that of the caller's verifier. */
static void exchange_link_code(struct kl_net__request *r, const struct kl_oauth_code *code, struct kl_slice challenge) {
    struct kl_signup_op op = {.kind = KL_SIGNUP_EXCHANGE,
        .link = {.purpose = (enum kl_mail_purpose)code->scopes, .challenge = challenge, .opener = code->user},
        .done = kl_net__account_link_used};
    memcpy(&op.link.id, code->issuer.ptr, sizeof(op.link.id));
    kl_net__submit_signup(r, &op);
}

/* Logs the user of a provider's code in, unless the account has changed. */
static void on_redeemed(struct kl_redeem *x) {
    struct kl_net__request *r = x->ctx;
    const struct kl_oauth_code *code = &kl_net__account(r)->code;
    struct kl_user u;
    if (!kl_net__request_release(r) || !kl_net__check_serving(r) || !kl_net__account_find(r, code->user, &u)) {
        return;
    }
    if (x->rc == KL_E_EXISTS || u.created_us != code->user_created_us || u.token_epoch != code->epoch) {
        reject_code(r);
    } else if (x->rc != KL_OK) {
        kl_net__respond_failure(r, x->rc, &x->err);
    } else {
        kl_net__account_log_in(r, u.id);
    }
}

void kl_net__account_pkce_grant(struct kl_net__request *r) {
    const struct kl_oauth_keys keys = kl_net__account_keys(r, CODE_KEYS);
    struct kl_oauth_code *code = &kl_net__account(r)->code;
    struct kl_redeem *x = KL_ARENA_NEW(&r->arena, struct kl_redeem);
    struct kl_token_claims *claims = KL_ARENA_NEW(&r->arena, struct kl_token_claims);
    const struct kl_slice verifier = kl_net__account_text(r, "code_verifier"), challenge = challenge_of(r, verifier);
    if (x == NULL || claims == NULL || challenge.ptr == NULL) {
        kl_net__account_check(r, kl_fail_memory(&r->exec.err));
    } else if (!kl_oauth_code_open(&keys, kl_net__account_text(r, "auth_code"), &r->arena, code)) {
        reject_code(r);
    } else if (code->expires_s < kl_clock_wall_us() / KL_US_PER_SEC) {
        kl_net__account_reject(r, 422, "flow_state_expired", "the code has expired");
    } else if (!kl_oauth_check_verifier(verifier, challenge) || /* rejects a malformed verifier */
               !kl_oauth_check_verifier(challenge, code->challenge)) {
        kl_net__account_reject(r, 400, "bad_code_verifier", "the verifier does not match the code's challenge");
    } else if (code->issuer.len == sizeof(struct kl_mail_link_id)) {
        exchange_link_code(r, code, challenge);
    } else {
        claims->epoch = code->epoch; /* the account may lose its link even after on_redeemed has checked it */
        kl_net__account(r)->verified = claims;
        *x = (struct kl_redeem){
            .id = kl_slice_str(code->id), .expires_s = code->expires_s, .done = on_redeemed, .ctx = r};
        kl_net__request_hold(r);
        kl_engine_redeem(r->loop->engine, x);
    }
}

/* ---- logouts ---- */

static void respond_logged_out(struct kl_net__request *r) { kl_net__respond(r, 204, NULL); }

static void on_logout(struct kl_auth_op *op) {
    struct kl_net__request *r = op->ctx;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (op->rc == KL_OK) {
        kl_net__after_feed(r, KL_FEED_CONFIRMED, respond_logged_out);
    } else {
        kl_net__respond_failure(r, op->rc, &op->err);
    }
}

void kl_net__account_logout(struct kl_net__request *r) {
    const struct kl_slice name = kl_query_get(r->query, "scope");
    enum kl_logout_scope scope = KL_LOGOUT_GLOBAL;
    if (kl_slice_eq_str(name, "local")) {
        scope = KL_LOGOUT_LOCAL;
    } else if (kl_slice_eq_str(name, "others")) {
        scope = KL_LOGOUT_OTHERS;
    } else if (name.len > 0 && !kl_slice_eq_str(name, "global")) {
        kl_net__account_reject(r, 400, "validation_failed", "scope must be global, local or others");
        return;
    }

    const struct kl_net__identity *caller = &kl_net__account(r)->caller;
    struct kl_token_claims *claims = KL_ARENA_NEW(&r->arena, struct kl_token_claims);
    if (claims == NULL) {
        kl_net__account_check(r, kl_fail_memory(&r->exec.err));
        return;
    }
    *claims = (struct kl_token_claims){.subject = caller->user, .expires_s = caller->expires_s};
    struct kl_buf id = kl_buf_on(claims->session, sizeof(claims->session));
    kl_hex_encode(&id, kl_slice(caller->grant.session, sizeof(caller->grant.session)));
    kl_net__account(r)->auth = (struct kl_auth_op){
        .kind = KL_AUTH_LOGOUT, .verified = claims, .arena = &r->arena, .done = on_logout, .ctx = r};
    kl_net__request_hold(r);
    kl_engine_auth_with_scope(r->loop->engine, &kl_net__account(r)->auth, scope);
}
