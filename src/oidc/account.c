/* Maps a provider's subject to an account.
 *
 *   subject                    account ID
 *   a UUID                     the UUID itself, so that rows imported from the provider's database keep their owner
 *   any other, with uuid_ids   a UUID that is derived from the issuer and the subject
 *   valid within a user ID     <provider>:<subject>
 *   anything else              <provider>~<SHA-256 of the subject>
 *
 * A multitenant provider applies these rules to <tenant>:<subject>, with the tenant's issuer.
 *
 * Different subjects of one provider always have different IDs. A matching ID alone grants no access: the account must
 * be of type OAuth, and its data must name the issuer, as in {"issuer": "https://...", "subject": "..."}.
 *
 * A link that an administrator has created (auth/identity.h) takes precedence over this ID. */
#include "base/snowflake.h"
#include "catalog/account_table.h"
#include "crypto/sha256.h"
#include "oidc/internal.h"
#include "oidc/link.h"

#include <stdlib.h>

#define ISSUER_MAX 512

/* Appends a UUID of version 8 with the SHA-256 of the issuer and the subject (RFC 9562, appendix B.2). */
static void derive_uuid(const char *issuer, struct kl_slice subject, struct kl_buf *out) {
    unsigned char parts[2][SHA256_DIGEST_LENGTH], uuid[SHA256_DIGEST_LENGTH];
    char text[37];
    kl_sha256(kl_slice_str(issuer), parts[0]);
    kl_sha256(subject, parts[1]);
    kl_sha256(kl_slice(parts, sizeof(parts)), uuid);
    uuid[6] = 0x80 | (uuid[6] & 0x0f);
    uuid[8] = 0x80 | (uuid[8] & 0x3f);
    kl_uuid_format(uuid, text);
    kl_buf_puts(out, text);
}

enum kl_rc kl_oidc__account_id(const struct kl_oidc_provider *provider, struct kl_slice subject, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    char buffer[KL_USER_ID_MAX + 1];
    struct kl_buf id = kl_buf_on(buffer, sizeof buffer);
    KL_TRY_ALLOC(subject.ptr != NULL, err);
    if (kl_account_id_is_uuid(subject)) {
        kl_buf_slice(&id, subject);
    } else if (provider->uuid_ids) {
        derive_uuid(provider->issuer, subject, &id);
    } else {
        kl_buf_puts(&id, provider->name);
        kl_buf_putc(&id, ':');
        kl_buf_slice(&id, subject);
    }
    if (id.failed || kl_user_id_check(kl_buf_view(&id), NULL) != KL_OK) {
        unsigned char digest[SHA256_DIGEST_LENGTH];
        kl_sha256(subject, digest);
        id = kl_buf_on(buffer, sizeof buffer);
        kl_buf_puts(&id, provider->name);
        kl_buf_putc(&id, '~');
        kl_hex_encode(&id, kl_slice(digest, sizeof digest));
        KL_ASSERT(!id.failed);
    }
    *ret = kl_arena_dup(arena, kl_buf_view(&id));
    return ret->ptr ? KL_OK : kl_fail_memory(err);
}

struct kl_slice kl_oidc__tenant_subject(struct kl_slice issuer, struct kl_slice subject, struct kl_arena *arena) {
    const struct kl_slice tenant = kl_oidc__tenant(issuer);
    if (tenant.len == 0) {
        return subject;
    }
    kl_auto_buf text = {0};
    kl_buf_slice(&text, tenant);
    kl_buf_putc(&text, ':');
    kl_buf_slice(&text, subject);
    return text.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&text));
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

static bool belongs_to(const struct kl_user *u, struct kl_slice issuer, struct kl_arena *arena) {
    return u->auth_type == KL_AUTH_OAUTH && kl_oidc__is_issuer(kl_json_text(u->auth_data, "issuer", arena), issuer);
}

/* Reads the account of a subject without a link. */
static enum kl_rc use_own_account(struct kl_kv *s, struct kl_oidc_identity *identity, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err) {
    enum kl_rc rc = kl_user_get(s, identity->token.subject, arena, ret, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND
                   ? reject_account(identity, "does not exist and must be created by an administrator", err)
                   : rc;
    }
    if (!belongs_to(ret, identity->issuer, arena)) {
        return reject_account(identity, "does not belong to this provider", err);
    }
    identity->has_new_email = kl_email_is_newer(ret, identity->token.email, issued_us(identity));
    return KL_OK;
}

/* Makes the identity that of its linked account. The provider only authenticates the user, so policies see the
 * account's id, address and metadata instead of the token's claims. */
static enum kl_rc use_linked_account(
    const struct kl_user *u, struct kl_oidc_identity *identity, struct kl_arena *arena, struct kl_err *err) {
    identity->token.subject = u->id;
    identity->token.email = u->email;
    identity->has_new_email = false;
    if (u->role != KL_ROLE_USER) {
        return reject_account(identity, "does not have the role user, so a linked identity cannot log in to it", err);
    }
    return kl_user_claims(u, arena, &identity->claims, err);
}

enum kl_rc kl_oidc_account(struct kl_tokens *t, struct kl_kv *s, struct kl_oidc_identity *identity,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_user user;
    enum kl_rc rc = kl_oidc_linked_account(s, identity, arena, &user, err);
    if (rc == KL_OK) {
        rc = use_linked_account(&user, identity, arena, err);
    } else if (rc == KL_E_NOT_FOUND) {
        rc = use_own_account(s, identity, arena, &user, err);
    }
    KL_TRY(rc);
    if (!kl_user_can_login(&user)) {
        return reject_account(identity, user.deleted_us != 0 ? "was dropped" : "is suspended", err);
    }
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
    return ret->auth_data.ptr ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_oidc_add_profile(struct kl_oidc_job *job, struct kl_user *u) {
    /* A longer claim is omitted. The limits keep the result below KL_ACCOUNT_METADATA_MAX. */
    static const struct {
        const char *key, *claim;
        size_t max_bytes;
    } copies[] = {{"name", "name", 300}, {"full_name", "name", 300}, {"picture", "picture", 1300},
        {"avatar_url", "picture", 1300}, {"email", "email", 300}, {"sub", "sub", 300}};
    kl_auto_buf json = {0};
    kl_buf_putc(&json, '{');
    for (size_t i = 0; i < KL_LEN(copies); i++) {
        const struct kl_slice value = kl_json_member(job->identity.claims, kl_slice_str(copies[i].claim));
        if (kl_json_kind(value) == KL_JSON_STRING && value.len <= copies[i].max_bytes) {
            kl_buf_printf(&json, "%s\"%s\":%.*s", json.len > 1 ? "," : "", copies[i].key, KL_FMT(value));
        }
    }
    kl_buf_putc(&json, '}');

    const char *name = job->provider_->config.name;
    u->user_metadata = json.failed ? KL_SLICE_NONE : kl_arena_dup(job->arena, kl_buf_view(&json));
    u->app_metadata =
        kl_slice_str(kl_arena_printf(job->arena, "{\"provider\":\"%s\",\"providers\":[\"%s\"]}", name, name));
    return u->user_metadata.ptr && u->app_metadata.ptr ? KL_OK : kl_fail_memory(&job->err);
}

/* ---- links ---- */

static bool is_text(struct kl_slice s, size_t max) {
    return s.len > 0 && s.len <= max && kl_utf8_valid(s) && memchr(s.ptr, '\0', s.len) == NULL;
}

enum kl_rc kl_oidc_link_check(struct kl_identity *identity, struct kl_err *err) {
    identity->issuer = kl_oidc__trim_issuer(identity->issuer);
    if (!is_text(identity->issuer, ISSUER_MAX) || identity->issuer.ptr[identity->issuer.len - 1] == '/' ||
        !(kl_slice_starts_with(identity->issuer, KL_S("https://")) ||
            kl_slice_starts_with(identity->issuer, KL_S("http://")))) {
        kl_fail(err, KL_E_INVALID_INPUT, "the issuer of an identity must be a URL of at most %d bytes", ISSUER_MAX);
        kl_err_hint(err, "Use the provider's setting issuer, such as 'https://accounts.google.com'.");
        return KL_E_INVALID_INPUT;
    }
    if (!is_text(identity->subject, KL_OIDC__SUBJECT_MAX)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the subject of an identity must have 1 to %d bytes", KL_OIDC__SUBJECT_MAX);
    }
    return KL_OK;
}

const struct kl_oidc_provider *kl_oidc_provider_of(const struct kl_oidc *o, struct kl_slice issuer) {
    return o != NULL ? kl_oidc_provider_at(o, kl_oidc__find_provider(o, issuer)) : NULL;
}

enum kl_rc kl_oidc_own_account(const struct kl_oidc *o, struct kl_batch *b, struct kl_identity identity,
    struct kl_arena *arena, struct kl_user *ret, struct kl_err *err) {
    const struct kl_oidc_provider *configured = kl_oidc_provider_of(o, identity.issuer);
    kl_autofree char *plain = kl_xprintf("%.*s", KL_FMT(identity.issuer));
    kl_autofree char *with_slash = kl_xprintf("%s/", plain);
    /* A derived UUID depends on the spelling of the issuer in the settings. */
    struct kl_oidc_provider variants[4] = {
        {.issuer = plain, .uuid_ids = true}, {.issuer = with_slash, .uuid_ids = true}};
    size_t n_variants = 2;
    if (configured != NULL) {
        variants[n_variants++] = (struct kl_oidc_provider){.issuer = configured->issuer, .uuid_ids = true};
        variants[n_variants++] = (struct kl_oidc_provider){.name = configured->name};
    }
    const struct kl_slice subjects[] = {
        identity.subject, kl_oidc__tenant_subject(identity.issuer, identity.subject, arena)};

    for (size_t i = 0; i < n_variants; i++) {
        for (size_t j = 0; j < KL_LEN(subjects); j++) {
            struct kl_slice id;
            KL_TRY(kl_oidc__account_id(&variants[i], subjects[j], arena, &id, err));
            enum kl_rc rc = kl_user_get_in_batch(b, id, arena, ret, err);
            if (rc == KL_OK && belongs_to(ret, identity.issuer, arena)) {
                return KL_OK;
            }
            KL_TRY(kl_ignore_missing(rc));
        }
    }
    return KL_E_NOT_FOUND;
}

enum kl_rc kl_oidc_find_link(struct kl_kv *s, struct kl_batch *b, struct kl_identity identity, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err) {
    enum kl_rc rc = kl_user_by_identity(s, b, identity, arena, ret, err);
    identity.issuer = kl_oidc__other_name(identity.issuer);
    return rc == KL_E_NOT_FOUND && identity.issuer.len > 0 ? kl_user_by_identity(s, b, identity, arena, ret, err) : rc;
}

enum kl_rc kl_oidc_linked_account(struct kl_kv *s, const struct kl_oidc_identity *identity, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err) {
    return kl_oidc_find_link(s, NULL, (struct kl_identity){identity->issuer, identity->subject}, arena, ret, err);
}
