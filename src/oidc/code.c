/* Authorization code logins with PKCE (RFC 7636), used by the console and the kalam CLI.
 *
 * The client generates and stores the verifier and the state. The server builds the provider's login URL and later
 * exchanges the code, so the client secret never leaves the server and the console contacts no other origin. The server
 * holds no state between the two steps, so any node of a cluster can handle the second.
 *
 * The challenge also serves as the nonce. An ID token is therefore valid only together with its verifier, even if the
 * provider ignores PKCE. Jobs run in the provider's `logins` thread pool. */
#include "crypto/sha256.h"
#include "oidc/internal.h"

#include <openssl/crypto.h>

#define CHALLENGE_TEXT 43  /* length of a SHA-256 digest in base64url; also the minimum length of a verifier */
#define ERROR_TEXT_MAX 160 /* maximum bytes of a provider's error text that are forwarded to the client */

static void put_field(struct kl_buf *out, const char *name, struct kl_slice value) {
    kl_buf_printf(out, "&%s=", name);
    kl_percent_encode(out, value, "");
}

static enum kl_rc find_endpoints(struct kl_oidc_job *job, struct kl_oidc__discovery *ret) {
    KL_TRY(kl_oidc__await_discovery(job->provider_, ret, &job->err));
    if (!ret->authorization[0] || !ret->token[0]) {
        return kl_fail(&job->err, KL_E_INVALID_INPUT,
            "provider %s has no login page; configure it with an audience instead of a client_id",
            job->provider_->config.name);
    }
    return KL_OK;
}

/* ---- login URL ---- */

/* Builds the URL of the authorization request, and stores it in job->url. */
static enum kl_rc build_login_url(struct kl_oidc_job *job) {
    struct kl_oidc__discovery d;
    struct kl_buf url = {0};
    if (job->challenge.len != CHALLENGE_TEXT) {
        return kl_fail(
            &job->err, KL_E_INVALID_INPUT, "code_challenge must be the base64url-encoded SHA-256 of the verifier");
    }
    KL_TRY(find_endpoints(job, &d));
    kl_buf_printf(&url, "%s%cresponse_type=code", d.authorization, strchr(d.authorization, '?') ? '&' : '?');
    put_field(&url, "client_id", kl_slice_str(job->provider_->config.client_id));
    put_field(&url, "redirect_uri", job->redirect_uri);
    /* Apple has no scope "profile", and accepts a scope only with form_post, which the console cannot receive (Apple,
     * "Request an authorization to the Sign in with Apple server"). */
    if (!kl_oidc__is_apple(job->provider_->issuer) && !kl_oidc__is_apple(kl_slice_str(d.authorization))) {
        put_field(&url, "scope", job->wants_profile ? KL_S("openid email profile") : KL_S("openid email"));
    } else if (job->wants_profile) {
        put_field(&url, "scope", KL_S("openid email"));
        put_field(&url, "response_mode", KL_S("form_post"));
    }
    kl_buf_slice(&url, job->extra_query);
    put_field(&url, "state", job->state);
    put_field(&url, "nonce", job->challenge);
    put_field(&url, "code_challenge", job->challenge);
    put_field(&url, "code_challenge_method", KL_S("S256"));
    job->url = url.failed ? KL_SLICE_NONE : kl_arena_dup(job->arena, kl_buf_view(&url));
    kl_buf_deinit(&url);
    return job->url.ptr ? KL_OK : kl_fail_memory(&job->err);
}

/* ---- code exchange ---- */

/* Appends the NUL-terminated value of a Basic Authorization header. The client ID and secret are percent-encoded first
 * (RFC 6749, section 2.3.1). */
static void put_basic(struct kl_buf *out, const struct kl_oidc_provider *c) {
    struct kl_buf pair = {0};
    kl_percent_encode(&pair, kl_slice_str(c->client_id), "");
    kl_buf_putc(&pair, ':');
    kl_percent_encode(&pair, kl_slice_str(c->client_secret), "");
    kl_buf_puts(out, "Basic ");
    kl_base64_encode(out, kl_buf_view(&pair), false);
    kl_buf_putc(out, '\0');
    OPENSSL_cleanse(pair.data, pair.len);
    kl_buf_deinit(&pair);
}

/* Sends the code to the provider's token endpoint. Returns KL_OK for a response with status 200 or 4xx. Otherwise, logs
 * the failure and returns KL_E_OVERLOADED. */
static enum kl_rc post_code(
    struct kl_oidc_job *job, const struct kl_oidc__discovery *d, int *ret_status, struct kl_buf *response) {
    const struct kl_oidc__provider *p = job->provider_;
    struct kl_buf form = {0}, basic = {0};
    kl_buf_puts(&form, "grant_type=authorization_code");
    put_field(&form, "code", job->code);
    put_field(&form, "code_verifier", job->verifier);
    put_field(&form, "redirect_uri", job->redirect_uri);
    put_field(&form, "client_id", kl_slice_str(p->config.client_id));
    if (p->config.client_secret[0] && d->secret_in_form) {
        put_field(&form, "client_secret", kl_slice_str(p->config.client_secret));
    } else if (p->config.client_secret[0]) {
        put_basic(&basic, &p->config);
    }
    const struct kl_curl_document request = {.url = d->token,
        .form = kl_buf_view(&form),
        .authorization = basic.data,
        .until = {kl_clock_mono_ns() + KL_OIDC__TIMEOUT_NS, &p->oidc->stopping}};
    enum kl_rc rc = form.failed || basic.failed
                        ? kl_fail_memory(&job->err)
                        : kl_curl_fetch(p->oidc->web, &request, ret_status, response, &job->err);
    OPENSSL_cleanse(form.data, form.len);
    OPENSSL_cleanse(basic.data, basic.len);
    kl_buf_deinit(&form);
    kl_buf_deinit(&basic);
    if (rc == KL_OK && *ret_status != 200 && *ret_status / 100 != 4) {
        rc = kl_fail(&job->err, KL_E_IO, "the response has status %d", *ret_status);
    }
    if (rc != KL_OK) {
        kl_log_warn("oidc", "provider %s: could not exchange an authorization code at %s: %s", p->config.name, d->token,
            job->err.msg);
    }
    return rc == KL_OK ? KL_OK : kl_oidc__unavailable(p, &job->err);
}

static enum kl_rc extract_id_token(struct kl_oidc_job *job, int status, struct kl_slice response) {
    response = kl_json_is_document(response) ? response : KL_S("{}");
    job->token = status == 200 ? kl_json_text(response, "id_token", job->arena) : KL_SLICE_NONE;
    if (job->token.len > 0) {
        return KL_OK;
    }
    struct kl_slice code = kl_utf8_cut(kl_json_text(response, "error", job->arena), ERROR_TEXT_MAX);
    struct kl_slice text = kl_utf8_cut(kl_json_text(response, "error_description", job->arena), ERROR_TEXT_MAX);
    return kl_fail(&job->err, KL_E_INVALID_CREDENTIALS, "provider %s returned no ID token for the code%s%.*s%s%.*s",
        job->provider_->config.name, code.len ? ": " : "", KL_FMT(code), text.len ? ", " : "", KL_FMT(text));
}

static bool is_nonce_of(struct kl_slice quoted_nonce, struct kl_slice verifier) {
    unsigned char digest[SHA256_DIGEST_LENGTH];
    char buffer[CHALLENGE_TEXT + 8];
    struct kl_buf challenge = kl_buf_on(buffer, sizeof buffer);
    kl_sha256(verifier, digest);
    kl_base64_encode(&challenge, kl_slice(digest, sizeof digest), true);
    return !challenge.failed && kl_json_string_is(quoted_nonce, kl_buf_view(&challenge));
}

/* Validates the ID token and its nonce, as specified by OpenID Connect Core, section 3.1.3.7. */
static enum kl_rc check_id_token(struct kl_oidc_job *job) {
    struct kl_oidc__provider *p = job->provider_;
    struct kl_oidc__jwt jwt;
    KL_TRY(kl_oidc__jwt_parse(job->token, job->arena, &jwt, &job->err));
    const struct kl_oidc__expected expected = {.audience = {&p->config.client_id, 1},
        .parties = {&p->config.client_id, kl_json_member(jwt.claims, KL_S("azp")).ptr != NULL}};
    kl_oidc__await_key(p, &jwt);
    KL_TRY(kl_oidc__verify(p, &jwt, &expected, job->arena, &job->identity, &job->err));
    if (!is_nonce_of(kl_json_member(jwt.claims, KL_S("nonce")), job->verifier)) {
        return kl_fail(&job->err, KL_E_INVALID_CREDENTIALS, "the code belongs to another login attempt; log in again");
    }
    return KL_OK;
}

/* Exchanges the authorization code for an ID token, verifies the token, and sets job->identity. */
static enum kl_rc exchange_code(struct kl_oidc_job *job) {
    struct kl_oidc__discovery d;
    struct kl_buf response;
    int status = 0;
    if (job->verifier.len < CHALLENGE_TEXT) {
        return kl_fail(&job->err, KL_E_INVALID_INPUT, "code_verifier must have at least %d characters", CHALLENGE_TEXT);
    }
    KL_TRY(find_endpoints(job, &d));

    /* Never send one provider's code to another provider (the mix-up attack of RFC 9207). */
    if (job->issuer.len > 0 ? !kl_oidc__is_issuer(job->issuer, job->provider_->issuer) : d.sends_issuer) {
        return kl_fail(&job->err, KL_E_INVALID_CREDENTIALS,
            "the code did not come from provider %s: \"iss\" in the redirect must match the provider's issuer",
            job->provider_->config.name);
    }

    kl_buf_init(&response, KL_OIDC__DOCUMENT_MAX);
    enum kl_rc rc = post_code(job, &d, &status, &response);
    if (rc == KL_OK) {
        rc = extract_id_token(job, status, kl_buf_view(&response));
    }
    OPENSSL_cleanse(response.data, response.len);
    kl_buf_deinit(&response);
    KL_TRY(rc);

    return check_id_token(job);
}

/* ---- jobs ---- */

static void run_authorize(struct kl_task *t) {
    struct kl_oidc_job *job = KL_CONTAINER_OF(t, struct kl_oidc_job, task_);
    kl_oidc__finish(job, build_login_url(job));
}

static void run_exchange(struct kl_task *t) {
    struct kl_oidc_job *job = KL_CONTAINER_OF(t, struct kl_oidc_job, task_);
    kl_oidc__finish(job, exchange_code(job));
}

static void post_job(struct kl_oidc *o, struct kl_oidc_job *job, void (*run)(struct kl_task *t)) {
    for (size_t i = 0; o && i < o->n; i++) {
        struct kl_oidc__provider *p = &o->providers[i];
        if (kl_slice_eq_str(job->provider, p->config.name) && p->config.client_id[0]) {
            job->provider_ = p;
            job->task_.run = run;
            kl_oidc__finish_if_rejected(job, kl_pool_post(p->logins, &job->task_));
            return;
        }
    }
    kl_oidc__finish(
        job, kl_fail(&job->err, KL_E_INVALID_INPUT, "there is no provider \"%.*s\" with a client_id in oauth.providers",
                 KL_FMT(job->provider)));
}

void kl_oidc_authorize(struct kl_oidc *o, struct kl_oidc_job *job) { post_job(o, job, run_authorize); }

void kl_oidc_exchange(struct kl_oidc *o, struct kl_oidc_job *job) { post_job(o, job, run_exchange); }
