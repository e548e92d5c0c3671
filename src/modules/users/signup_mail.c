/* Each request stores a token even if it sends no email, so that its timing does not reveal whether the address has an
 * account. */
#include "modules/users/signup_mail.h"
#include "auth/identity.h"
#include "auth/mail_code.h"
#include "auth/password_account.h"
#include "auth/supabase.h"
#include "modules/topics/topics.h"
#include "txn/topic_ops.h"

#include <stdio.h>

/* An address receives this multiple of a client's hourly limit. One client can cause twice that limit with a burst. */
#define CLIENTS_PER_RECIPIENT 3

struct kl_slice kl__signup_session_of(const struct kl_signup_op *op) {
    return op->session != NULL ? kl_slice(op->session->session, sizeof(op->session->session)) : KL_SLICE_NONE;
}

/* Stores a numeric code for the link of `token`. Leaves ret->text empty if the email gets none. */
static enum kl_rc add_code(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, struct kl_slice token, struct kl_mail_code *ret) {
    struct kl_tokens *tokens = w->engine->options.tokens;
    *ret = (struct kl_mail_code){.email = t->email, .purpose = t->purpose};
    bool is_expected = t->purpose == KL_MAIL_RESET ? x->op->kind == KL_SIGNUP_RECOVER : t->purpose != KL_MAIL_CHANGE;
    if (kl_mail_code_digits(tokens) == 0 || !x->op->link.is_requested || !is_expected ||
        !kl_mail_link_id_of(token, &ret->link)) {
        return KL_OK;
    }
    return kl_mail_code_put(tokens, s->batch, x->op->address, &w->scratch, ret, &x->change.cmd.err);
}

/* Appends the JSON payload of a message in auth.mails. `code` may be empty. */
static void describe_mail(const struct kl__signup *x, const char *type, const struct kl_mail_token *t,
    struct kl_slice token, const char *code, struct kl_buf *out) {
    kl_buf_printf(out, "{\"type\":\"%s\",\"email\":", type);
    kl_json_str(out, t->email);
    kl_buf_puts(out, ",\"user_id\":");
    kl_json_str(out, t->user);
    if (x->mail_resets) {
        kl_buf_puts(out, ",\"resets_credentials\":true");
    }
    kl_buf_printf(out, ",\"token\":\"%.*s\",\"expires_at\":\"", KL_FMT(token));
    kl_rfc3339(out, t->expires_us);
    if (x->op->link.is_requested) {
        static const char *const types[] = {[KL_MAIL_CONFIRM] = "signup",
            [KL_MAIL_RESET] = "recovery",
            [KL_MAIL_CHANGE] = "email_change",
            [KL_MAIL_LOGIN] = "magiclink"};
        kl_buf_printf(out, "\",\"link\":\"%s/verify?token=%.*s&type=%s&redirect_to=",
            kl_tokens_supabase_url(x->change.cmd.engine->options.tokens), KL_FMT(token), types[t->purpose]);
        kl_percent_encode(out, x->op->link.redirect_to, "");
    }
    if (code[0] != '\0') {
        kl_buf_printf(out, "\",\"code\":\"%s", code);
    }
    kl_buf_puts(out, "\"}");
}

enum kl_rc kl__signup_send_mail(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, struct kl_mail_token *t) {
    struct kl_topic *topic = kl_cat_topic(w->cat, KL_S(KL__MAILS_NAMESPACE), KL_S(KL__MAILS_TOPIC));
    struct kl_buf token = {0}, mail = {0};
    if (topic == NULL) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden",
            "this server does not send email; an administrator must run CREATE TOPIC auth.mails");
    }
    t->sent_us = x->now_us;
    t->expires_us = x->now_us + (int64_t)w->engine->options.signup.mail_token_minutes * 60 * KL_US_PER_SEC;
    bool has_challenge = x->op->link.challenge.len > 0;
    bool is_signup = t->purpose == KL_MAIL_CONFIRM;
    const struct kl_mail_details details = {
        .metadata = is_signup || (t->purpose == KL_MAIL_LOGIN && has_challenge) ? x->metadata : KL_SLICE_NONE,
        /* The password of a resent link may be another person's. */
        .own_password_hash =
            is_signup && has_challenge && x->op->kind == KL_SIGNUP_EMAIL ? t->password_hash : KL_SLICE_NONE,
        .is_link = x->op->link.is_requested,
        .challenge = x->op->link.challenge,
        .session = kl__signup_session_of(x->op),
        .requester = x->requester};
    bool takes_address = is_signup || t->purpose == KL_MAIL_CHANGE;
    if (takes_address && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        KL_TRY(kl_address_claim_add(s->batch, t, details.metadata, &w->scratch, &x->change.cmd.err));
    }

    /* A stranger's link may be useless to the owner, so it must not suppress the owner's own. */
    kl_auto_buf flow_id = {0};
    bool has_flow = x->op->kind == KL_SIGNUP_RECOVER || (x->op->kind == KL_SIGNUP_MAGIC_LINK && t->user.len > 0) ||
                    (is_signup && details.is_link);
    if (has_flow && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        kl_buf_lstr(&flow_id, details.challenge);
        kl_buf_lstr(&flow_id, x->op->link.redirect_to);
    }
    const struct kl_mail_flow flow = {.id = kl_buf_view(&flow_id),
        .max_per_hour = CLIENTS_PER_RECIPIENT * x->op->max_client_mails_per_hour,
        .client = x->op->address};
    enum kl_rc rc = kl_mail_token_put_for_flow(s->batch, t, flow, &w->scratch, &token, &x->change.cmd.err);
    if (rc == KL_OK && t->user.len > 0 && (details.metadata.len > 0 || details.is_link)) {
        rc = kl_mail_token_add_details(
            s->batch, t->purpose, kl_buf_view(&token), &details, &w->scratch, &x->change.cmd.err);
    }
    bool is_sent = rc == KL_OK && t->user.len > 0 && type != NULL;
    struct kl_mail_code code;
    if (is_sent) {
        rc = add_code(x, w, s, t, kl_buf_view(&token), &code);
    }
    if (is_sent && rc == KL_OK) {
        describe_mail(x, type, t, kl_buf_view(&token), code.text, &mail);
        const struct kl_topic_op op = {
            .kind = KL_TOPIC_PUBLISH, .topic = topic, .value = kl_buf_view(&mail), .user = t->user};
        rc = token.failed || mail.failed ? kl_fail_memory(&x->change.cmd.err)
                                         : kl__topic_add(w, &op, &x->change.cmd.err);
    }
    kl_buf_deinit(&token);
    kl_buf_deinit(&mail);
    return rc == KL_E_RATE_LIMIT ? KL_OK : rc;
}

enum kl_rc kl__signup_select_flow(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, const struct kl_mail_details *details) {
    struct kl_signup_op *op = x->op;
    struct kl_slice challenge = details->challenge, target = KL_S(""), flow_id;

    /* A client's own link keeps its challenge, so that a thief on the same device cannot replace it. */
    enum kl_rc rc = details->is_applied || kl_slice_eq(details->requester, op->address)
                        ? KL_E_NOT_FOUND
                        : kl_waiting_flow_get(s->batch, t, op->address, &w->scratch, &flow_id, &x->change.cmd.err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, flow_id);
        const struct kl_slice own_challenge = kl_read_lstr(&r), own_target = kl_read_lstr(&r);
        if (r.failed) {
            return kl_fail(&x->change.cmd.err, KL_E_CORRUPT, "the record of a request for a link is corrupt");
        }
        if (own_target.len > 0) { /* a request of the native API has no target, and expects no link */
            challenge = own_challenge;
            target = own_target;
        }
    }

    op->link.challenge = kl_arena_dup(op->arena, challenge);
    op->link.redirect_to = kl_arena_dup(op->arena, target);
    return op->link.challenge.ptr != NULL && op->link.redirect_to.ptr != NULL ? KL_OK
                                                                              : kl_fail_memory(&x->change.cmd.err);
}

bool kl__signup_may_reset(const struct kl_user *u) {
    return u->role == KL_ROLE_USER && u->auth_type == KL_AUTH_PASSWORD && !u->is_suspended;
}

bool kl__signup_may_open(const struct kl_user *u) { return kl__signup_may_reset(u) && kl_account_id_is_uuid(u->id); }

bool kl__signup_link_resets(const struct kl__writer *w, const struct kl_user *u) {
    bool resets_unproved = w->engine->options.signup.confirm_email || kl_user_identities_json(u).len > 0;
    return resets_unproved && !kl_user_email_is_proved(u);
}

enum kl_rc kl__signup_send_reset(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, const struct kl_user *holder) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET, .email = x->op->email};
    if (holder != NULL && kl__signup_may_reset(holder)) {
        t.user = holder->id;
        t.token_epoch = holder->token_epoch;
        x->mail_resets = x->op->link.is_requested && kl__signup_link_resets(w, holder);
    }
    return kl__signup_send_mail(x, w, s, type, &t);
}

enum kl_rc kl__signup_send_signup_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_signup_op *op = x->op;
    struct kl_mail_link pending;
    KL_TRY(kl_pending_signup_get(NULL, s->batch, op->email, &w->scratch, &pending, &x->change.cmd.err));
    const struct kl_slice hash = pending.token.password_hash;
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM,
        .email = op->email,
        .user = pending.token.user.len > 0 ? pending.token.user : kl_slice_str(x->new_id),
        .password_hash = x->repeats_password ? x->signup_hashes[0] : kl_slice_str(x->hash)};
    if (op->kind == KL_SIGNUP_RESEND) {
        if (!pending.details.is_link) {
            return KL_OK;
        }
        t.password_hash = hash;
        x->metadata = pending.details.metadata;
        x->requester = kl_slice_eq(op->address, pending.details.requester) ? op->address : KL_SLICE_NONE;
    } else if (hash.len > 0 && x->signup_hashes[0].len == 0) {
        x->signup_hashes[0] = kl_arena_dup(op->arena, hash);
        x->must_compare = true;
        return x->signup_hashes[0].ptr != NULL ? KL_OK : kl_fail_memory(&x->change.cmd.err);
    }
    snprintf(op->future_id, sizeof(op->future_id), "%.*s", KL_FMT(t.user));

    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, op->email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(kl_ignore_missing(rc));
    KL_TRY(kl__signup_send_mail(x, w, s, rc == KL_OK ? NULL : "confirm", &t));
    return rc == KL_OK && op->kind == KL_SIGNUP_EMAIL ? kl__signup_send_reset(x, w, s, "exists", &holder) : KL_OK;
}

enum kl_rc kl__signup_send_recovery(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(kl_ignore_missing(rc));
    return kl__signup_send_reset(x, w, s, "reset", rc == KL_OK ? &holder : NULL);
}

enum kl_rc kl__signup_send_change(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_user *u) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_mail_token t = {.purpose = KL_MAIL_CHANGE,
        .email = x->op->email,
        .user = rc == KL_OK ? KL_SLICE_NONE : u->id,
        .user_exists = true,
        .password_hash = u->auth_type == KL_AUTH_ANONYMOUS ? kl_slice_str(x->hash) : KL_SLICE_NONE,
        .token_epoch = u->token_epoch};
    return kl__signup_send_mail(x, w, s, "change", &t);
}

enum kl_rc kl__signup_send_magic_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_LOGIN, .email = x->op->email};
    struct kl_user holder;
    bool may_create = x->op->link.may_create && w->engine->options.signup.allow_signup;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, t.email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK && kl__signup_may_open(&holder)) {
        t.user = holder.id;
        t.user_exists = true;
        t.token_epoch = holder.token_epoch;
        x->mail_resets = kl__signup_link_resets(w, &holder);
    } else if (rc != KL_OK && may_create) {
        t.user = kl_slice_str(x->new_id);
    }
    KL_TRY(kl__signup_send_mail(x, w, s, "login", &t));

    /* The requester could open a stranger's link instead, especially if this request has sent no email. That link must
     * then set no password or metadata. */
    t.user = KL__MAGIC_LINK_CLAIMANT;
    return kl_address_claim_add(
        s->batch, &t, may_create ? x->metadata : KL_SLICE_NONE, &w->scratch, &x->change.cmd.err);
}
