/* OpenID Connect: tokens that identity providers have signed, and logins by authorization code.
 *
 * Each provider has a thread that fetches its discovery document and keys. Verifying never waits for it. Any thread.
 *
 * Errors: KL_E_INVALID_CREDENTIALS and KL_E_TOKEN_EXPIRED are about the token or code. KL_E_OVERLOADED says that the
 * provider cannot be asked now, and that the same request may succeed later. */
#ifndef KL_OIDC_H
#define KL_OIDC_H

#include "auth/auth.h"
#include "os/os.h"

#define KL_OIDC_PROVIDERS_MAX 16

struct kl_oidc_names {
    const char *const *items;
    size_t count;
};
/* As in api/config.def. Texts are never NULL, and are borrowed until kl_oidc_free. */
struct kl_oidc_provider {
    const char *name, *issuer, *jwks_uri, *client_id, *client_secret;
    struct kl_oidc_names audience, authorized_parties;
};
struct kl_oidc_options {
    const struct kl_oidc_provider *providers; /* copied */
    size_t n_providers;
    int64_t key_refresh_s;
    struct kl_tokens *tokens; /* touched when a key is withdrawn, so that no cache keeps what it has signed */
};
struct kl_oidc;
/* Checks the providers' settings, and begins to fetch their keys. A provider that is down is no error. */
enum kl_rc kl_oidc_new(const struct kl_oidc_options *o, struct kl_oidc **ret, struct kl_err *err);
/* Finishes every job, at once, and takes no more. While the jobs' loops still run. Both accept NULL. */
void kl_oidc_stop(struct kl_oidc *o);
void kl_oidc_free(struct kl_oidc *o);
/* The provider at that place, in the order of the options; NULL past the last. */
const struct kl_oidc_provider *kl_oidc_provider_at(const struct kl_oidc *o, size_t index);

/* ---- tokens (token.c) ---- */
/* Whether its form is that of a provider's token. Those of kl_tokens never have it. o may be NULL: false. */
bool kl_oidc_is_foreign(const struct kl_oidc *o, struct kl_slice jwt);

/* Whom a provider vouches for. Texts are from the arena. */
struct kl_oidc_identity {
    struct kl_slice issuer, subject, claims;
    /* subject: the id of the account; email: in lower case, unless it is unverified; session: a digest of the token.
     * The role and epoch are set by kl_oidc_account. */
    struct kl_token_claims token;
    bool has_new_email; /* set by kl_oidc_account: the account's address is older than the token's, and differs */
};
/* Signature, issuer, audience and times, with the keys that are known now. Reads no account. */
enum kl_rc kl_oidc_verify(
    struct kl_oidc *o, struct kl_slice jwt, struct kl_arena *arena, struct kl_oidc_identity *ret, struct kl_err *err);

/* ---- accounts (account.c) ---- */
/* The account must exist, belong to the identity's issuer, and not be dropped; the token must not be logged out. */
enum kl_rc kl_oidc_account(
    struct kl_tokens *t, struct kl_store *s, struct kl_oidc_identity *who, struct kl_arena *arena, struct kl_err *err);
/* The record of an account that is made at first sight. Its only time is updated_us: when the token was issued. */
enum kl_rc kl_oidc_new_account(
    const struct kl_oidc_identity *who, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err);

/* ---- what waits for a provider (provider.c, code.c) ---- */
struct kl_oidc_job {
    struct kl_task done; /* posted to `loop` at the end, whatever the outcome */
    struct kl_loop *loop;
    struct kl_arena *arena; /* nobody else uses it meanwhile */
    struct kl_slice token;
    /* Of a login by code; the challenge is that of PKCE with S256. `issuer` is the parameter iss of the redirect. */
    struct kl_slice provider, redirect_uri, state, challenge, code, verifier, issuer;
    /* out */
    enum kl_rc rc;
    struct kl_err err;
    struct kl_oidc_identity who;
    struct kl_slice url;
    /* private */
    struct kl_task task_;
    struct kl_oidc__provider *provider_;
};
/* kl_oidc_verify of `token` into `who`. When its key is not known, the keys are fetched first, at a bounded rate. */
void kl_oidc_verify_later(struct kl_oidc *o, struct kl_oidc_job *job);
/* provider, redirect_uri, state, challenge -> the `url` at which a person logs in. */
void kl_oidc_authorize(struct kl_oidc *o, struct kl_oidc_job *job);
/* provider, redirect_uri, code, verifier, issuer -> `who` has logged in there. */
void kl_oidc_exchange(struct kl_oidc *o, struct kl_oidc_job *job);

#endif
