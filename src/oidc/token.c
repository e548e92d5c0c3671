/* Verifies a provider's token: first the signature, and then the audience, times and subject.
 *
 * After the signature is verified, errors name the invalid claim and the setting that it was compared with. A token is
 * identified by a digest of its signed part rather than of its signature, because the same content can have several
 * valid signatures. */
#include "crypto/sha256.h"
#include "oidc/internal.h"

#define LEEWAY_S 60 /* allowed clock skew between the provider and this server */
#define SECONDS_MAX 1e12

static enum kl_rc check_signature(struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt, struct kl_err *err) {
    EVP_PKEY *key;
    KL_TRY(kl_oidc__key_for(p, jwt, &key, err));
    bool is_signed = kl_oidc__verify_signature(key, jwt->algorithm, jwt->text, jwt->signature);
    EVP_PKEY_free(key);
    return is_signed ? KL_OK : kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
}

/* Returns true if the claim, which is a string or an array of strings, contains one of `names`. */
static bool names_one_of(struct kl_slice claims, const char *claim, struct kl_oidc_names names) {
    struct kl_slice value = kl_json_member(claims, kl_slice_str(claim));
    for (size_t i = 0; i < names.count && kl_json_kind(value) != KL_JSON_OBJECT; i++) {
        if (kl_json_has(value, kl_slice_str(names.items[i]))) {
            return true;
        }
    }
    return false;
}

/* Checks that the token was issued for this server, and to an authorized application. */
static enum kl_rc check_audience(const struct kl_oidc__provider *p, struct kl_slice claims,
    const struct kl_oidc__expected *expected, struct kl_err *err) {
    const char *audience = "aud", *party = "azp";
    if (expected->accepts_client_id && !kl_json_member(claims, KL_S("aud")).ptr &&
        kl_json_member(claims, KL_S("client_id")).ptr) {
        audience = party = "client_id";
    }
    if (!names_one_of(claims, audience, expected->audience)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the token is not intended for this server: its \"%s\" does not match oauth.providers.%s.audience",
            audience, p->config.name);
    }
    if (expected->parties.count > 0 && !names_one_of(claims, party, expected->parties)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the token was issued to another application: its \"%s\" does not match "
            "oauth.providers.%s.authorized_parties",
            party, p->config.name);
    }
    return KL_OK;
}

/* Returns a time claim in seconds since 1970, 0 if the claim is absent, or -1 if it is not a valid time. */
static int64_t seconds_of(struct kl_slice claims, const char *name) {
    struct kl_slice number = kl_json_member(claims, kl_slice_str(name));
    double seconds;
    if (!number.ptr) {
        return 0;
    }
    return kl_parse_double(kl_slice_trim(number), &seconds) && seconds >= 0 && seconds < SECONDS_MAX ? (int64_t)seconds
                                                                                                     : -1;
}

static enum kl_rc check_times(struct kl_slice claims, struct kl_token_claims *token, struct kl_err *err) {
    int64_t now = kl_clock_wall_us() / KL_US_PER_SEC, not_before = seconds_of(claims, "nbf");
    token->issued_s = seconds_of(claims, "iat");
    token->expires_s = seconds_of(claims, "exp");
    if (token->expires_s <= 0 || token->issued_s < 0 || not_before < 0) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the token must have an \"exp\" claim, and \"exp\", \"iat\" and \"nbf\" must be numbers");
    }
    if (KL_MAX(token->issued_s, not_before) > now + LEEWAY_S) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token is not valid yet; check the server's clock");
    }
    return token->expires_s + LEEWAY_S < now ? kl_fail(err, KL_E_TOKEN_EXPIRED, "the token has expired") : KL_OK;
}

/* Returns true if the claim is true. Some providers send a Boolean as a string. */
static bool is_true(struct kl_slice claim) {
    return kl_json_kind(claim) == KL_JSON_TRUE || kl_json_string_is(claim, KL_S("true")) ||
           kl_json_string_is(claim, KL_S("1"));
}

/* Returns true if the token's address is verified. Entra lets a user have any address, and reports a verified one in
 * the optional claim `xms_edov`, so the absence of both claims proves nothing (Microsoft, "Migrate away from using
 * email claims for user identification or authorization"). */
static bool is_email_verified(struct kl_oidc__provider *p, struct kl_slice claims) {
    const struct kl_slice standard = kl_json_member(claims, KL_S("email_verified"));
    const struct kl_slice entra = kl_json_member(claims, KL_S("xms_edov"));
    if (standard.ptr || entra.ptr) {
        return is_true(standard) || is_true(entra);
    }
    if (!p->config.assume_email_verified && !atomic_exchange(&p->has_logged_email, true)) {
        kl_log_warn("oidc",
            "provider %s: ignoring the address of tokens without \"email_verified\" or \"xms_edov\"; add one of these "
            "claims, or set oauth.providers.%s.assume_email_verified if the provider verifies every address",
            p->config.name, p->config.name);
    }
    return p->config.assume_email_verified;
}

/* Replaces the value of the claim `email`, or removes the claim if `email` is empty. */
static enum kl_rc replace_email(
    struct kl_slice *claims, struct kl_slice email, struct kl_arena *arena, struct kl_err *err) {
    struct kl_buf rewritten = {0};
    struct kl_json_walk w;
    struct kl_slice name, value;
    kl_buf_putc(&rewritten, '{');
    for (bool is_object = kl_json_walk(&w, *claims, true); is_object && kl_json_next(&w, &name, &value);) {
        if (!kl_json_string_is(name, KL_S("email"))) {
            kl_buf_printf(&rewritten, "%s%.*s:%.*s", rewritten.len > 1 ? "," : "", KL_FMT(name), KL_FMT(value));
        }
    }
    if (email.len > 0) {
        /* The leading comma is valid, because at least the `sub` claim precedes it. */
        kl_buf_puts(&rewritten, ",\"email\":");
        kl_json_str(&rewritten, email);
    }
    kl_buf_putc(&rewritten, '}');
    *claims = rewritten.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&rewritten));
    kl_buf_deinit(&rewritten);
    return claims->ptr ? KL_OK : kl_fail_memory(err);
}

/* Sets the identity's email address, in lower case, and updates its `email` claim to match. An unverified address is
 * removed, because some providers let a user enter any address, and a policy would trust it. */
static enum kl_rc normalize_email(
    struct kl_oidc__provider *p, struct kl_oidc_identity *identity, struct kl_arena *arena, struct kl_err *err) {
    if (!kl_json_member(identity->claims, KL_S("email")).ptr) {
        return KL_OK;
    }
    struct kl_slice claimed = kl_json_text(identity->claims, "email", arena);
    if (kl_email_check(claimed, NULL) == KL_OK && is_email_verified(p, identity->claims)) {
        identity->token.email = kl_email_lower(claimed, arena);
        KL_TRY_ALLOC(identity->token.email.ptr, err);
        if (kl_slice_eq(identity->token.email, claimed)) {
            return KL_OK;
        }
    }
    return replace_email(&identity->claims, identity->token.email, arena, err);
}

/* Checks the tenant of a multitenant provider's token, and derives the identity's issuer and account ID from it.
 * `tid` must match the issuer (Microsoft, "Access tokens in the Microsoft identity platform"). */
static enum kl_rc identify_in_tenant(const struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt,
    struct kl_oidc_identity *identity, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_slice tenant = kl_oidc__tenant(jwt->issuer);
    if (!kl_json_string_is(kl_json_member(jwt->claims, KL_S("tid")), tenant)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token's \"tid\" does not match its \"iss\"");
    }
    if (!kl_oidc__allows_tenant(&p->config, tenant)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the token comes from another tenant: its \"tid\" does not match oauth.providers.%s.tenants or issuer",
            p->config.name);
    }

    identity->issuer = kl_oidc__trim_issuer(jwt->issuer);
    kl_autofree char *issuer = kl_xprintf("%.*s", KL_FMT(identity->issuer));
    const struct kl_oidc_provider settings = {.name = p->config.name, .issuer = issuer, .uuid_ids = p->config.uuid_ids};
    const struct kl_slice subject = kl_oidc__tenant_subject(identity->issuer, identity->subject, arena);
    return kl_oidc__account_id(&settings, subject, arena, &identity->token.subject, err);
}

enum kl_rc kl_oidc__verify(struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt,
    const struct kl_oidc__expected *expected, struct kl_arena *arena, struct kl_oidc_identity *ret,
    struct kl_err *err) {
    struct kl_oidc_identity identity = {.issuer = p->issuer, .claims = jwt->claims};
    if (!kl_oidc__is_issuer(jwt->issuer, p->issuer)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token comes from another issuer");
    }
    KL_TRY(check_signature(p, jwt, err));
    KL_TRY(check_audience(p, jwt->claims, expected, err));
    KL_TRY(check_times(jwt->claims, &identity.token, err));
    identity.subject = kl_json_text(jwt->claims, "sub", arena);
    if (identity.subject.len == 0 || identity.subject.len > KL_OIDC__SUBJECT_MAX) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token must have a \"sub\" claim of 1 to %d bytes",
            KL_OIDC__SUBJECT_MAX);
    }
    if (kl_oidc__is_multitenant(p->issuer)) {
        KL_TRY(identify_in_tenant(p, jwt, &identity, arena, err));
    } else {
        KL_TRY(kl_oidc__account_id(&p->config, identity.subject, arena, &identity.token.subject, err));
    }
    KL_TRY(normalize_email(p, &identity, arena, err));
    unsigned char digest[SHA256_DIGEST_LENGTH];
    struct kl_buf session = kl_buf_on(identity.token.session, sizeof identity.token.session);
    kl_sha256(jwt->text, digest);
    kl_hex_encode(&session, kl_slice(digest, sizeof identity.token.session / 2));
    KL_ASSERT(!session.failed);
    *ret = identity;
    return KL_OK;
}

/* ---- bearer tokens ---- */

static enum kl_rc read_token(struct kl_oidc *o, struct kl_slice text, struct kl_arena *arena,
    struct kl_oidc__jwt *ret_jwt, struct kl_oidc__provider **ret_provider, struct kl_err *err) {
    KL_TRY(kl_oidc__jwt_parse(text, arena, ret_jwt, err));
    const size_t i = kl_oidc__find_provider(o, ret_jwt->issuer);
    if (i < o->n) {
        *ret_provider = &o->providers[i];
        return KL_OK;
    }
    return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token's \"iss\" does not match any issuer in oauth.providers");
}

static enum kl_rc verify_bearer(struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt, struct kl_arena *arena,
    struct kl_oidc_identity *ret, struct kl_err *err) {
    const struct kl_oidc__expected expected = {
        .audience = p->config.audience.count > 0 ? p->config.audience : (struct kl_oidc_names){&p->config.client_id, 1},
        .parties = p->config.authorized_parties,
        .accepts_client_id = true};
    return kl_oidc__verify(p, jwt, &expected, arena, ret, err);
}

enum kl_rc kl_oidc_verify(
    struct kl_oidc *o, struct kl_slice text, struct kl_arena *arena, struct kl_oidc_identity *ret, struct kl_err *err) {
    struct kl_oidc__jwt jwt;
    struct kl_oidc__provider *p = NULL;
    KL_TRY(read_token(o, text, arena, &jwt, &p, err));
    return verify_bearer(p, &jwt, arena, ret, err);
}

/* Verifies a token whose key was unknown, after fetching the keys if necessary. Runs on the provider's thread. */
static void verify_with_new_keys(struct kl_task *t) {
    struct kl_oidc_job *job = KL_CONTAINER_OF(t, struct kl_oidc_job, task_);
    struct kl_oidc__jwt jwt;
    enum kl_rc rc = kl_oidc__jwt_parse(job->token, job->arena, &jwt, &job->err);
    if (rc == KL_OK) {
        kl_oidc__await_key(job->provider_, &jwt);
        rc = verify_bearer(job->provider_, &jwt, job->arena, &job->identity, &job->err);
    }
    kl_oidc__finish(job, rc);
}

/* A token with a known key is verified immediately, so that it does not queue behind a fetch. */
void kl_oidc_verify_async(struct kl_oidc *o, struct kl_oidc_job *job) {
    struct kl_oidc__jwt jwt;
    EVP_PKEY *key;
    enum kl_rc rc = read_token(o, job->token, job->arena, &jwt, &job->provider_, &job->err);
    if (rc != KL_OK) {
        kl_oidc__finish(job, rc);
    } else if (job->provider.len > 0 && !kl_slice_eq_str(job->provider, job->provider_->config.name)) {
        kl_oidc__finish(job, kl_fail(&job->err, KL_E_INVALID_CREDENTIALS, "the token comes from another provider"));
    } else if (kl_oidc__key_for(job->provider_, &jwt, &key, NULL) == KL_OK) {
        EVP_PKEY_free(key);
        kl_oidc__finish(job, verify_bearer(job->provider_, &jwt, job->arena, &job->identity, &job->err));
    } else {
        job->task_.run = verify_with_new_keys;
        kl_oidc__finish_if_rejected(job, kl_mailbox_post(&job->provider_->jobs, &job->task_));
    }
}
