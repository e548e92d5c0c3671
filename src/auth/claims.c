/* Claims: what a session knows of its user, as the JSON object that auth.jwt() gives.
 *
 * The claims of a local account are made from its record, not from its token, so a password and EXECUTE AS USER have
 * the same ones. Names and values are Supabase's, so that policies written for it run. A token from
 * auth.jwt_trusted_issuers adds its own claims to these. Any thread. */
#include "auth/internal.h"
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
    kl_buf_printf(&json, ",\"is_anonymous\":%s}", u->auth_type == KL_AUTH_ANONYMOUS ? "true" : "false");
    *ret = json.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&json));
    kl_buf_deinit(&json);
    return ret->ptr != NULL ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}

bool kl_claims_are_foreign(struct kl_slice claims) { return kl_json_member(claims, KL_S("iss")).ptr != NULL; }

bool kl_claims_email_is_verified(struct kl_slice claims) {
    struct kl_slice verified = kl_json_member(claims, KL_S("email_verified"));
    return !verified.ptr || kl_json_kind(verified) == KL_JSON_TRUE || kl_json_string_is(verified, KL_S("true"));
}

/* Appends a member to an object that is still open. `name` is quoted. */
static void put_claim(struct kl_buf *json, struct kl_slice name, struct kl_slice value) {
    kl_buf_printf(json, "%s%.*s:%.*s", json->len > 1 ? "," : "", KL_FMT(name), KL_FMT(value));
}

enum kl_rc kl_session_claims(const struct kl_user *u, const struct kl_token_claims *token, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    const struct kl_slice given = token->issuer_claims;
    KL_TRY(kl_user_claims(u, arena, ret, err));
    if (given.len == 0) {
        return KL_OK;
    }
    struct kl_buf json;
    struct kl_json_walk w;
    struct kl_slice name, value;
    bool takes_email = kl_claims_email_is_verified(given); /* policies treat an address as proof of identity */
    kl_buf_init(&json, KL_CLAIMS_MAX);
    kl_buf_putc(&json, '{');
    for (bool is_object = kl_json_walk(&w, given, true); is_object && kl_json_next(&w, &name, &value);) {
        if (takes_email || !kl_json_string_is(name, KL_S("email"))) {
            put_claim(&json, name, value);
        }
    }
    for (bool is_object = kl_json_walk(&w, *ret, true); is_object && kl_json_next(&w, &name, &value);) {
        struct kl_slice plain = kl_slice(name.ptr + 1, name.len - 2); /* the account's names contain no escapes */
        if (kl_json_member(given, plain).ptr == NULL || (!takes_email && kl_slice_eq_str(plain, "email"))) {
            put_claim(&json, name, value);
        }
    }
    kl_buf_putc(&json, '}');
    *ret = json.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&json));
    kl_buf_deinit(&json);
    return ret->ptr != NULL ? KL_OK : kl_fail(err, KL_E_NOMEM, "out of memory");
}

/* The next claim that says something of the user; the others are new in every token. */
static bool next_lasting(struct kl_json_walk *w, struct kl_slice *ret_name, struct kl_slice *ret_value) {
    static const char *const passing[] = {"exp", "iat", "nbf", "jti"};
    while (kl_json_next(w, ret_name, ret_value)) {
        bool lasts = true;
        for (size_t i = 0; i < KL_LEN(passing); i++) {
            lasts = lasts && !kl_json_string_is(*ret_name, kl_slice_str(passing[i]));
        }
        if (lasts) {
            return true;
        }
    }
    return false;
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
        bool more = next_lasting(&x, &name, &value), other_more = next_lasting(&y, &other_name, &other_value);
        if (!more || !other_more) {
            return more == other_more;
        }
        if (!kl_slice_eq(name, other_name) || !kl_slice_eq(value, other_value)) {
            return false;
        }
    }
}
