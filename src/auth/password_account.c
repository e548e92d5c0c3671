/* The auth_data of a password account is empty, or a JSON object with optional members:
 *
 *   kept_session, epoch   the session, in hex, that has survived the increment of the token epoch to this value
 *   email_proved          true if the address is proved; an account without the member has an unproved address
 *   expulsions            how often the mailbox's owner has taken the account over from a possible stranger
 *   identities            the links of identity.h
 *
 * They are part of the user's record, so that replication, backups and restores keep them consistent with it. */
#include "auth/password_account.h"
#include "auth/identity.h"
#include "base/json.h"

#define SESSION_HEX_BYTES 32

struct account_data {
    struct kl_slice kept_session; /* empty if there is none */
    struct kl_slice identities;   /* a JSON array, or empty */
    int64_t epoch, expulsions;
    bool is_proved;
};

/* Returns the members of auth_data, which are all absent unless `u` is a password account. */
static struct account_data decode_data(const struct kl_user *u) {
    struct account_data d = {0};
    if (u->auth_type != KL_AUTH_PASSWORD || u->auth_data.len == 0) {
        return d;
    }
    const struct kl_slice quoted = kl_json_member(u->auth_data, KL_S("kept_session"));
    if (kl_json_kind(quoted) == KL_JSON_STRING && kl_json_int(u->auth_data, "epoch", &d.epoch)) {
        d.kept_session = kl_slice(quoted.ptr + 1, quoted.len - 2);
    }
    if (!kl_json_int(u->auth_data, "expulsions", &d.expulsions)) {
        d.expulsions = 0;
    }
    d.identities = kl_user_identities_json(u);
    d.is_proved = kl_json_kind(kl_json_member(u->auth_data, KL_S("email_proved"))) == KL_JSON_TRUE;
    return d;
}

/* Encodes `d` into u->auth_data, in the arena. */
static enum kl_rc store_data(struct kl_user *u, struct account_data d, struct kl_arena *arena, struct kl_err *err) {
    kl_auto_buf members = {0}; /* each begins with a comma */
    if (d.kept_session.len > 0) {
        kl_buf_printf(
            &members, ",\"kept_session\":\"%.*s\",\"epoch\":%lld", KL_FMT(d.kept_session), (long long)d.epoch);
    }
    if (d.is_proved) {
        kl_buf_puts(&members, ",\"email_proved\":true");
    }
    if (d.expulsions > 0) {
        kl_buf_printf(&members, ",\"expulsions\":%lld", (long long)d.expulsions);
    }
    if (d.identities.len > 0) {
        kl_buf_printf(&members, ",\"" KL_IDENTITIES_MEMBER "\":%.*s", KL_FMT(d.identities));
    }

    const char *json =
        members.len > 0 ? kl_arena_printf(arena, "{%.*s}", KL_FMT(kl_slice_from(kl_buf_view(&members), 1))) : "";
    KL_TRY_ALLOC(json != NULL && !members.failed, err);
    u->auth_data = kl_slice_str(json);
    return KL_OK;
}

static struct kl_slice session_hex(const struct kl_grant *g, char ret[SESSION_HEX_BYTES + 1]) {
    struct kl_buf hex = kl_buf_on(ret, SESSION_HEX_BYTES + 1);
    kl_hex_encode(&hex, kl_slice(g->session, sizeof(g->session)));
    return kl_slice(ret, SESSION_HEX_BYTES);
}

bool kl_user_email_is_proved(const struct kl_user *u) { return decode_data(u).is_proved; }

enum kl_rc kl_user_set_email_proved(struct kl_user *u, bool is_proved, struct kl_arena *arena, struct kl_err *err) {
    struct account_data d = decode_data(u);
    is_proved = is_proved && u->email.len > 0;
    if (u->auth_type != KL_AUTH_PASSWORD || d.is_proved == is_proved) {
        return KL_OK;
    }
    d.is_proved = is_proved;
    return store_data(u, d, arena, err);
}

int64_t kl_user_incarnation(const struct kl_user *u) { return u->created_us + decode_data(u).expulsions; }

enum kl_rc kl_user_record_expulsion(struct kl_user *u, struct kl_arena *arena, struct kl_err *err) {
    if (u->auth_type != KL_AUTH_PASSWORD) {
        return KL_OK;
    }
    struct account_data d = decode_data(u);
    d.expulsions++;
    d.identities = KL_SLICE_NONE;
    return store_data(u, d, arena, err);
}

bool kl_user_accepts_grant(const struct kl_user *u, const struct kl_grant *g) {
    if (!kl_user_can_login(u) || u->role != g->role) {
        return false;
    }
    if (g->epoch >= u->token_epoch) {
        return g->epoch == u->token_epoch;
    }
    char session[SESSION_HEX_BYTES + 1];
    const struct account_data d = decode_data(u);
    return d.epoch == u->token_epoch && kl_slice_eq(d.kept_session, session_hex(g, session));
}

enum kl_rc kl_user_end_other_sessions(
    struct kl_user *u, const struct kl_grant *kept, struct kl_arena *arena, struct kl_err *err) {
    KL_ASSERT(u->auth_type == KL_AUTH_PASSWORD);
    if (!kl_user_accepts_grant(u, kept)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    char session[SESSION_HEX_BYTES + 1];
    struct account_data d = decode_data(u);
    d.kept_session = session_hex(kept, session);
    d.epoch = ++u->token_epoch;
    return store_data(u, d, arena, err);
}
