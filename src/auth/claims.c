/* Builds a session's claims, the JSON object about its user that auth.jwt() returns.
 *
 * The claims of a local account come from its record rather than its token, so they are the same for a password login
 * and for EXECUTE AS USER. Names and values follow Supabase, so that policies written for Supabase work unchanged. A
 * token from auth.jwt_trusted_issuers adds its own claims. All functions may be called from any thread. */
#include "auth/claims.h"
#include "auth/internal.h"
#include "auth/size_limits.h"
#include "auth/supabase.h"
#include "base/json.h"

enum kl_rc kl_user_claims(const struct kl_user *u, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf json;
    kl_buf_init(&json, KL_CLAIMS_MAX);
    kl_buf_puts(&json, "{\"sub\":");
    kl_json_str(&json, u->id);
    kl_buf_printf(&json, ",\"role\":\"%s\"",
        u->role > KL_ROLE_SERVICE || kl_user_acts_for_all(u) ? "service_role" : "authenticated");
    if (u->email.len > 0 && u->email.len <= KL_EMAIL_MAX) {
        kl_buf_puts(&json, ",\"email\":");
        kl_json_str(&json, u->email);
    }
    const struct kl_slice app = u->app_metadata.len > 0 ? u->app_metadata : KL_S("{}");
    const struct kl_slice own = u->user_metadata.len > 0 ? u->user_metadata : KL_S("{}");
    kl_buf_printf(
        &json, ",\"aud\":\"authenticated\",\"app_metadata\":%.*s,\"user_metadata\":%.*s", KL_FMT(app), KL_FMT(own));
    kl_buf_printf(&json, ",\"is_anonymous\":%s}", u->auth_type == KL_AUTH_ANONYMOUS ? "true" : "false");
    *ret = json.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&json));
    kl_buf_deinit(&json);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* kl_user_claims copies this member from the account's record. A user's metadata is nested, and cannot replace it. */
bool kl_claims_are_anonymous(struct kl_slice claims) {
    return kl_json_kind(kl_json_member(claims, KL_S("is_anonymous"))) == KL_JSON_TRUE;
}

uint64_t kl_size_limit(const struct kl_session *s, uint64_t configured, uint64_t anonymous) {
    bool is_anonymous =
        s->role == KL_ROLE_ANONYMOUS || (s->actor_role <= KL_ROLE_USER && kl_claims_are_anonymous(s->claims));
    return is_anonymous ? KL_MIN(configured, anonymous) : configured;
}

static enum kl_rc add_missing(
    const char *name, struct kl_slice value, struct kl_arena *arena, struct kl_slice *claims, struct kl_err *err) {
    if (value.len == 0 || kl_json_member(*claims, kl_slice_str(name)).ptr != NULL) {
        return KL_OK;
    }
    const struct kl_slice object = kl_slice_trim(*claims);
    const char *json =
        kl_arena_printf(arena, "%.*s,\"%s\":%.*s}", (int)object.len - 1, object.ptr, name, KL_FMT(value));
    if (json == NULL || strlen(json) > KL_CLAIMS_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the token's claims and the account's metadata exceed %d bytes", KL_CLAIMS_MAX);
    }
    *claims = kl_slice_str(json);
    return KL_OK;
}

enum kl_rc kl_claims_add_metadata(
    const struct kl_user *u, struct kl_arena *arena, struct kl_slice *claims, struct kl_err *err) {
    KL_TRY(add_missing("app_metadata", u->app_metadata, arena, claims, err));
    return add_missing("user_metadata", u->user_metadata, arena, claims, err);
}

bool kl_claims_are_foreign(struct kl_slice claims) { return kl_json_member(claims, KL_S("iss")).ptr != NULL; }

bool kl_claims_email_is_verified(struct kl_slice claims) {
    struct kl_slice verified = kl_json_member(claims, KL_S("email_verified"));
    return !verified.ptr || kl_json_kind(verified) == KL_JSON_TRUE || kl_json_string_is(verified, KL_S("true"));
}

/* Appends a member to an unterminated JSON object. `name` already includes its quotes. */
static void put_claim(struct kl_buf *json, struct kl_slice name, struct kl_slice value) {
    kl_buf_printf(json, "%s%.*s:%.*s", json->len > 1 ? "," : "", KL_FMT(name), KL_FMT(value));
}

enum kl_rc kl_claims_of_session(
    struct kl_slice claims, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    static const char *const names[] = {"session_id", "aal", "iat", "exp"};
    kl_auto_buf json = {0};
    *ret = KL_SLICE_NONE;
    for (size_t i = 0; i < KL_LEN(names); i++) {
        const struct kl_slice value = kl_json_member(claims, kl_slice_str(names[i]));
        if (value.ptr == NULL) {
            return KL_OK;
        }
        kl_buf_printf(&json, "%c\"%s\":%.*s", i == 0 ? '{' : ',', names[i], KL_FMT(value));
    }
    kl_buf_putc(&json, '}');
    *ret = json.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&json));
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_session_claims(const struct kl_user *u, const struct kl_token_claims *token, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    const struct kl_slice issuer_claims = token->issuer_claims;
    KL_TRY(kl_user_claims(u, arena, ret, err));
    if (issuer_claims.len == 0) {
        return KL_OK;
    }
    struct kl_buf json;
    struct kl_json_walk w;
    struct kl_slice name, value;
    /* ignore the issuer's email claim unless it is verified, because policies treat it as proof of identity */
    bool accepts_email = kl_claims_email_is_verified(issuer_claims);
    kl_buf_init(&json, KL_CLAIMS_MAX);
    kl_buf_putc(&json, '{');
    for (bool is_object = kl_json_walk(&w, issuer_claims, true); is_object && kl_json_next(&w, &name, &value);) {
        if (accepts_email || !kl_json_string_is(name, KL_S("email"))) {
            put_claim(&json, name, value);
        }
    }
    for (bool is_object = kl_json_walk(&w, *ret, true); is_object && kl_json_next(&w, &name, &value);) {
        /* stripping the quotes is enough, because the names of the account's claims contain no escape sequences */
        struct kl_slice plain = kl_slice(name.ptr + 1, name.len - 2);
        if (kl_json_member(issuer_claims, plain).ptr == NULL || (!accepts_email && kl_slice_eq_str(plain, "email"))) {
            put_claim(&json, name, value);
        }
    }
    kl_buf_putc(&json, '}');
    *ret = json.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&json));
    kl_buf_deinit(&json);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Advances to the next claim, skipping those that differ in every token. Returns false at the end of the object. */
static bool next_stable_claim(struct kl_json_walk *w, struct kl_slice *ret_name, struct kl_slice *ret_value) {
    static const char *const per_token[] = {"exp", "iat", "nbf", "jti"};
    while (kl_json_next(w, ret_name, ret_value)) {
        bool is_stable = true;
        for (size_t i = 0; i < KL_LEN(per_token); i++) {
            is_stable = is_stable && !kl_json_string_is(*ret_name, kl_slice_str(per_token[i]));
        }
        if (is_stable) {
            return true;
        }
    }
    return false;
}

static bool has_same_claim(struct kl_slice a, struct kl_slice b, struct kl_slice name) {
    return kl_slice_eq(kl_json_member(a, name), kl_json_member(b, name));
}

bool kl_claims_same_access(struct kl_slice a, struct kl_slice b) {
    return kl_slice_eq(a, b) || (has_same_claim(a, b, KL_S("app_metadata")) && has_same_claim(a, b, KL_S("email")));
}

bool kl_claims_same(struct kl_slice a, struct kl_slice b) {
    struct kl_json_walk x, y;
    if (kl_slice_eq(a, b)) {
        return true;
    }
    if (!kl_json_walk(&x, a, true) || !kl_json_walk(&y, b, true)) {
        return false;
    }
    for (;;) {
        struct kl_slice name, value, other_name, other_value;
        bool more = next_stable_claim(&x, &name, &value), other_more = next_stable_claim(&y, &other_name, &other_value);
        if (!more || !other_more) {
            return more == other_more;
        }
        if (!kl_slice_eq(name, other_name) || !kl_slice_eq(value, other_value)) {
            return false;
        }
    }
}
