/* Logins with an identity provider under /auth/v1.
 *
 *   /authorize -> the provider's page -> /callback -> the application, with a PKCE code or a session
 *
 * Nothing is stored between the steps. The provider's `state` is a signed kl_oauth_code, in which `user` names the
 * provider, `issuer` is the redirect target, and `challenge` is the client's. The server's own verifier is derived from
 * the state's id and the signing secret. Its challenge is the nonce, so a provider's code fits only its own state. */
#include "auth/supabase.h"
#include "crypto/sha256.h"
#include "net/supabase/auth.h"

#include <stdio.h>

#define STATE_KEYS "supabase state"
#define STATE_LIFETIME_S 600
#define FORM_MAX 16384

static bool check_provider(struct kl_net__request *r, struct kl_slice name) {
    const struct kl_oidc_provider *p;
    for (size_t i = 0; (p = kl_oidc_provider_at(r->loop->net->options.oidc, i)) != NULL; i++) {
        if (kl_slice_eq_str(name, p->name) && p->uuid_ids) {
            return true;
        }
    }
    return kl_net__account_reject(r, 400, "validation_failed",
        "provider \"%.*s\" is not enabled: it needs OpenID Connect, and a section of oauth.providers with uuid_ids",
        KL_FMT(name));
}

/* Returns 32 bytes as hexadecimal digits in the request's arena, or an empty string if that is full. */
static struct kl_slice to_hex(struct kl_net__request *r, const uint8_t bytes[32]) {
    kl_auto_buf text = {0};
    kl_hex_encode(&text, kl_slice(bytes, 32));
    return kl_slice_str(kl_arena_dup(&r->arena, kl_buf_view(&text)).ptr);
}

static struct kl_slice verifier_of(struct kl_net__request *r, const struct kl_oauth_code *state) {
    char purpose[64];
    snprintf(purpose, sizeof(purpose), "supabase verifier %s", state->id);
    const struct kl_oauth_keys keys = kl_net__account_keys(r, purpose);
    return to_hex(r, keys.key[0]);
}

/* Holds the request, and returns a job that the caller must start. */
static struct kl_oidc_job *new_job(
    struct kl_net__request *r, struct kl_slice provider, void (*done)(struct kl_net__oidc_task *task)) {
    struct kl_oidc_job *job = &kl_net__oidc_task_new(r->loop, done, r)->job;
    job->provider = provider;
    job->wants_profile = true;
    job->redirect_uri =
        kl_slice_str(kl_arena_printf(job->arena, "%s/callback", kl_tokens_supabase_url(r->loop->net->options.tokens)));
    kl_net__request_hold(r);
    return job;
}

/* Releases the request, and returns true if its job has succeeded and the request can continue. */
static bool resume_request(struct kl_net__request *r, const struct kl_oidc_job *job) {
    if (!kl_net__request_release(r) || !kl_net__check_serving(r)) {
        return false;
    }
    if (job->rc == KL_E_INVALID_CREDENTIALS || job->rc == KL_E_TOKEN_EXPIRED) {
        kl_net__count_error(r, job->rc);
        return kl_net__account_reject(r, 400, "invalid_credentials", "%s", job->err.msg);
    }
    r->exec.err = job->err;
    return kl_net__account_check(r, job->rc);
}

static void log_in_verified(struct kl_net__oidc_task *task) {
    struct kl_net__request *r = task->ctx;
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_oidc_job *job = &task->job;
    if (job->rc == KL_OK) {
        job->rc = kl_oidc_account(o->tokens, o->store, &job->identity, &task->arena, &job->err);
    }
    if (resume_request(r, job)) {
        kl_net__account(r)->verified = &job->identity.token;
        kl_net__account_log_in(r, kl_slice_str(kl_arena_dup(&r->arena, job->identity.token.subject).ptr));
    }
}

/* ---- redirects ---- */

/* Removes the text up to the next delimiter from *rest, and returns it. */
static struct kl_slice take_item(struct kl_slice *rest, const char *delimiters) {
    struct kl_slice item = kl_slice(rest->ptr, 0);
    while (item.len < rest->len && strchr(delimiters, rest->ptr[item.len]) == NULL) {
        item.len++;
    }
    *rest = kl_slice_from(*rest, KL_MIN(item.len + 1, rest->len));
    return item;
}

bool kl_net__account_is_listed(struct kl_slice name, const char *list) {
    for (struct kl_slice rest = kl_slice_str(list); rest.len > 0;) {
        if (kl_slice_eq(take_item(&rest, " ,"), name)) {
            return true;
        }
    }
    return false;
}

/* Appends the query parameters for the provider. Rejects other scopes, because clients receive no provider token. */
static bool read_options(struct kl_net__request *r, struct kl_buf *out) {
    static const char own[] = "provider redirect_to scopes code_challenge code_challenge_method flow_type apikey";
    for (struct kl_slice rest = kl_net__form_value(r, r->query, "scopes"); rest.len > 0;) {
        const struct kl_slice scope = take_item(&rest, " ,");
        if (scope.len > 0 && !kl_net__account_is_listed(scope, "openid email profile")) {
            return kl_net__account_reject(
                r, 400, "validation_failed", "scope \"%.*s\" is not supported", KL_FMT(scope));
        }
    }
    for (struct kl_slice rest = r->query; rest.len > 0;) {
        struct kl_slice value = take_item(&rest, "&");
        const struct kl_slice name = take_item(&value, "=");
        if (kl_net__account_is_listed(name, "prompt login_hint domain_hint hd ui_locales access_type")) {
            kl_buf_printf(out, "&%.*s=", KL_FMT(name));
            kl_percent_encode(out, value, "%+");
        } else if (value.len > 0 && !kl_net__account_is_listed(name, own)) {
            return kl_net__account_reject(
                r, 400, "validation_failed", "parameter \"%.*s\" is not supported", KL_FMT(name));
        }
    }
    return true;
}

static void redirect_to_provider(struct kl_net__oidc_task *task) {
    struct kl_net__request *r = task->ctx;
    if (resume_request(r, &task->job)) {
        kl_net__add_header(r, "location", task->job.url);
        kl_net__respond(r, 303, "text/plain");
    }
}

void kl_net__account_authorize(struct kl_net__request *r) {
    struct kl_oauth_code state = {.user = kl_net__form_value(r, r->query, "provider"),
        .expires_s = kl_clock_wall_us() / KL_US_PER_SEC + STATE_LIFETIME_S};
    struct kl_slice challenge;
    kl_auto_buf options = {0};
    kl_token_id_new(state.id);
    if (!check_provider(r, state.user) || !read_options(r, &options) ||
        !kl_net__account_select_target(r, kl_net__form_value(r, r->query, "redirect_to"), &state.issuer) ||
        !kl_net__account_read_challenge(r, kl_net__form_value(r, r->query, "code_challenge"),
            kl_net__form_value(r, r->query, "code_challenge_method"), &state.challenge) ||
        !kl_net__account_read_challenge(r, verifier_of(r, &state), KL_S("plain"), &challenge)) {
        return;
    }

    const struct kl_oauth_keys keys = kl_net__account_keys(r, STATE_KEYS);
    kl_auto_buf sealed = {0};
    kl_oauth_code_seal(&keys, &state, &sealed);
    struct kl_oidc_job *job = new_job(r, state.user, redirect_to_provider);
    job->state = kl_slice_str(kl_arena_dup(job->arena, kl_buf_view(&sealed)).ptr);
    job->extra_query = kl_slice_str(kl_arena_dup(job->arena, kl_buf_view(&options)).ptr);
    job->challenge = challenge;
    kl_oidc_authorize(r->loop->net->options.oidc, job);
}

void kl_net__account_callback(struct kl_net__request *r) {
    struct kl_net__account *a = kl_net__account(r);
    struct kl_slice form = r->query;
    if (!kl_net__is_read_method(r) && !kl_net__account_check(r, kl_net__body(r, FORM_MAX, &form, &r->exec.err))) {
        return;
    }
    const struct kl_oauth_keys keys = kl_net__account_keys(r, STATE_KEYS);
    struct kl_oauth_code state;
    bool is_signed = kl_oauth_code_open(&keys, kl_net__form_value(r, form, "state"), &r->arena, &state);
    if (!kl_net__account_select_target(r, is_signed ? state.issuer : KL_SLICE_NONE, &a->redirect_to)) {
        return;
    }

    const struct kl_slice code = kl_net__form_value(r, form, "code"), error = kl_net__form_value(r, form, "error");
    if (!is_signed || state.expires_s < kl_clock_wall_us() / KL_US_PER_SEC) {
        kl_net__account_reject(r, 400, "bad_oauth_state", "the login's state is invalid or has expired");
    } else if (code.len == 0) {
        kl_net__account_reject(r, 400, "bad_oauth_callback", "the provider returned no code: %.*s", KL_FMT(error));
    } else if (check_provider(r, state.user)) {
        struct kl_oidc_job *job = new_job(r, state.user, log_in_verified);
        a->challenge = state.challenge;
        job->code = code;
        job->verifier = verifier_of(r, &state);
        job->issuer = kl_net__form_value(r, form, "iss");
        kl_oidc_exchange(r->loop->net->options.oidc, job);
    }
}

/* ---- ID tokens ---- */

/* Returns true if the token's nonce is the SHA-256 of the request's in hexadecimal, or if neither has one. */
static bool nonce_matches(struct kl_net__request *r, struct kl_slice claims) {
    const struct kl_slice nonce = kl_net__account_text(r, "nonce"), claim = kl_json_member(claims, KL_S("nonce"));
    if (nonce.len == 0) {
        return claim.ptr == NULL;
    }
    uint8_t digest[SHA256_DIGEST_LENGTH];
    return kl_json_string_is(claim, to_hex(r, kl_sha256(nonce, digest)));
}

static void check_nonce(struct kl_net__oidc_task *task) {
    struct kl_oidc_job *job = &task->job;
    if (job->rc == KL_OK && !nonce_matches(task->ctx, job->identity.claims)) {
        job->rc = kl_fail(&job->err, KL_E_INVALID_CREDENTIALS, "the nonce does not match the ID token");
    }
    log_in_verified(task);
}

void kl_net__account_id_token_grant(struct kl_net__request *r) {
    const struct kl_slice provider = kl_net__account_text(r, "provider"), token = kl_net__account_text(r, "id_token");
    if (token.len == 0) {
        kl_net__account_reject(r, 400, "validation_failed", "id_token is required");
    } else if (check_provider(r, provider)) {
        struct kl_oidc_job *job = new_job(r, provider, check_nonce);
        job->token = token;
        kl_oidc_verify_async(r->loop->net->options.oidc, job);
    }
}
