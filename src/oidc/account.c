/* Maps a provider's subject to an account.
 *
 *   subject                    account ID
 *   a UUID                     the UUID itself, so that rows imported from the provider's database keep their owner
 *   valid within a user ID     <provider>:<subject>
 *   anything else              <provider>~<SHA-256 of the subject>
 *
 * Different subjects of one provider always have different IDs. A matching ID alone grants no access: the account must
 * be of type OAuth, and its data must name the issuer, as in {"issuer": "https://...", "subject": "..."}. */
#include "oidc/internal.h"

#include <openssl/sha.h>

/* Returns true for a lowercase UUID. Uppercase is excluded, because it would name a different account that compares
 * equal in a UUID column. */
static bool is_uuid(struct kl_slice s) {
    bool valid = s.len == 36;
    for (size_t i = 0; valid && i < s.len; i++) {
        valid = i == 8 || i == 13 || i == 18 || i == 23
                    ? s.ptr[i] == '-'
                    : kl_hex_value(s.ptr[i]) >= 0 && !(s.ptr[i] >= 'A' && s.ptr[i] <= 'F');
    }
    return valid;
}

enum kl_rc kl_oidc__account_id(
    const char *provider, struct kl_slice subject, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    char buffer[KL_USER_ID_MAX + 1];
    struct kl_buf id = kl_buf_on(buffer, sizeof buffer);
    if (!is_uuid(subject)) {
        kl_buf_puts(&id, provider);
        kl_buf_putc(&id, ':');
    }
    kl_buf_slice(&id, subject);
    if (id.failed || kl_user_id_check(kl_buf_view(&id), NULL) != KL_OK) {
        unsigned char digest[SHA256_DIGEST_LENGTH];
        SHA256((const unsigned char *)subject.ptr, subject.len, digest);
        id = kl_buf_on(buffer, sizeof buffer);
        kl_buf_puts(&id, provider);
        kl_buf_putc(&id, '~');
        kl_hex_encode(&id, kl_slice(digest, sizeof digest));
        KL_ASSERT(!id.failed);
    }
    *ret = kl_arena_dup(arena, kl_buf_view(&id));
    return ret->ptr ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}

/* Rejects the account with a specific reason, which is safe to reveal because the client has presented a valid
 * token. */
static enum kl_rc reject_account(const struct kl_oidc_identity *identity, const char *reason, struct kl_err *err) {
    return kl_fail(err, KL_E_INVALID_CREDENTIALS, "account \"%.*s\" %s", KL_FMT(identity->token.subject), reason);
}

/* Returns the token's issue time in microseconds, or the current time if the token has no `iat`. */
static int64_t issued_us(const struct kl_oidc_identity *identity) {
    return identity->token.issued_s > 0 ? identity->token.issued_s * KL_US_PER_SEC : kl_clock_wall_us();
}

enum kl_rc kl_oidc_account(struct kl_tokens *t, struct kl_store *s, struct kl_oidc_identity *identity,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_user user;
    enum kl_rc rc = kl_user_get(s, identity->token.subject, arena, &user, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND
                   ? reject_account(identity, "does not exist and must be created by an administrator", err)
                   : rc;
    }
    if (user.auth_type != KL_AUTH_OAUTH ||
        !kl_oidc__is_issuer(kl_json_text(user.auth_data, "issuer", arena), identity->issuer)) {
        return reject_account(identity, "does not belong to this provider", err);
    }
    if (user.deleted_us != 0) {
        return reject_account(identity, "was dropped", err);
    }
    identity->has_new_email = kl_email_is_newer(&user, identity->token.email, issued_us(identity));
    identity->token.role = user.role;
    identity->token.epoch = user.token_epoch;
    const struct kl_grant grant = kl_grant_of(&identity->token);
    if (kl_grant_check(t, s, user.id, &grant) == KL_GRANT_ENDED) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token was revoked by a logout");
    }
    return KL_OK;
}

enum kl_rc kl_oidc_new_account(
    const struct kl_oidc_identity *identity, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_buf data = {0};
    kl_buf_puts(&data, "{\"issuer\":");
    kl_json_str(&data, identity->issuer);
    kl_buf_puts(&data, ",\"subject\":");
    kl_json_str(&data, identity->subject);
    kl_buf_putc(&data, '}');
    *ret = (struct kl_user){.id = identity->token.subject,
        .role = KL_ROLE_USER,
        .auth_type = KL_AUTH_OAUTH,
        .email = identity->token.email,
        .updated_us = issued_us(identity),
        .auth_data = data.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&data))};
    kl_buf_deinit(&data);
    return ret->auth_data.ptr ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}
