/* Maps a provider's subject to an account.
 *
 *   subject                    account ID
 *   a UUID                     the UUID itself, so that rows imported from the provider's database keep their owner
 *   valid within a user ID     <provider>:<subject>
 *   anything else              <provider>~<SHA-256 of the subject>
 *
 * Different subjects of one provider always have different IDs. A matching ID alone grants no access: the account must
 * be of type OAuth, and its data must name the issuer, as in {"issuer": "https://...", "subject": "..."}. */
#include "base/format.h"
#include "oidc/internal.h"

#include <openssl/sha.h>

/* Returns true for a lowercase UUID. Uppercase is excluded, because it would name a different account that compares
 * equal in a UUID column. */
static bool is_uuid(struct kl_slice s) {
    bool is = s.len == 36;
    for (size_t i = 0; is && i < s.len; i++) {
        is = i == 8 || i == 13 || i == 18 || i == 23
                 ? s.ptr[i] == '-'
                 : kl_hex_value(s.ptr[i]) >= 0 && !(s.ptr[i] >= 'A' && s.ptr[i] <= 'F');
    }
    return is;
}

enum kl_rc kl_oidc__account_id(
    const char *provider, struct kl_slice subject, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    char room[KL_USER_ID_MAX + 1];
    struct kl_buf id = kl_buf_on(room, sizeof room);
    if (!is_uuid(subject)) {
        kl_buf_puts(&id, provider);
        kl_buf_putc(&id, ':');
    }
    kl_buf_slice(&id, subject);
    if (id.failed || kl_user_id_check(kl_buf_view(&id), NULL) != KL_OK) {
        unsigned char digest[SHA256_DIGEST_LENGTH];
        SHA256((const unsigned char *)subject.ptr, subject.len, digest);
        id = kl_buf_on(room, sizeof room);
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
static enum kl_rc refuse(const struct kl_oidc_identity *who, const char *why, struct kl_err *err) {
    return kl_fail(err, KL_E_INVALID_CREDENTIALS, "account \"%.*s\" %s", KL_FMT(who->token.subject), why);
}

/* Returns the token's issue time in microseconds, or the current time if the token has no `iat`. */
static int64_t issued_us(const struct kl_oidc_identity *who) {
    return who->token.issued_s > 0 ? who->token.issued_s * KL_US_PER_SEC : kl_clock_wall_us();
}

enum kl_rc kl_oidc_account(
    struct kl_tokens *t, struct kl_store *s, struct kl_oidc_identity *who, struct kl_arena *arena, struct kl_err *err) {
    struct kl_user user;
    enum kl_rc rc = kl_user_get(s, who->token.subject, arena, &user, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? refuse(who, "does not exist and must be created by an administrator", err) : rc;
    }
    if (user.auth_type != KL_AUTH_OAUTH ||
        !kl_oidc__is_issuer(kl_json_text(user.auth_data, "issuer", arena), who->issuer)) {
        return refuse(who, "does not belong to this provider", err);
    }
    if (user.deleted_us != 0) {
        return refuse(who, "was dropped", err);
    }
    /* A leader that runs an older version would ignore the email update, and every request would repeat it. */
    who->has_new_email = kl_format() >= KL_FORMAT_LIMITS && kl_email_is_newer(&user, who->token.email, issued_us(who));
    who->token.role = user.role;
    who->token.epoch = user.token_epoch;
    const struct kl_grant grant = kl_grant_of(&who->token);
    if (kl_grant_check(t, s, user.id, &grant) == KL_GRANT_ENDED) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token was logged out");
    }
    return KL_OK;
}

enum kl_rc kl_oidc_new_account(
    const struct kl_oidc_identity *who, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    struct kl_buf data = {0};
    kl_buf_puts(&data, "{\"issuer\":");
    kl_json_str(&data, who->issuer);
    kl_buf_puts(&data, ",\"subject\":");
    kl_json_str(&data, who->subject);
    kl_buf_putc(&data, '}');
    *ret = (struct kl_user){.id = who->token.subject,
        .role = KL_ROLE_USER,
        .auth_type = KL_AUTH_OAUTH,
        .email = who->token.email,
        .updated_us = issued_us(who),
        .auth_data = data.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&data))};
    kl_buf_deinit(&data);
    return ret->auth_data.ptr ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}
