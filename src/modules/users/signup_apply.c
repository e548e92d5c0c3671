/* The changes of accounts and email tokens for each kind of sign-up operation. Runs on the metadata writer thread,
 * possibly several times for one operation (account_change.h). See signup.c for the design. */
#include "modules/users/signup_apply.h"
#include "auth/mail_details.h"
#include "auth/password_account.h"
#include "auth/self_deleted.h"
#include "auth/supabase.h"
#include "catalog/tag_map.h"
#include "modules/topics/topics.h"
#include "modules/users/audit.h"
#include "storage/writer/erased.h"
#include "txn/topic_ops.h"

#include <stdio.h>

/* An address receives this multiple of a client's hourly limit. One client can cause twice that limit with a burst. */
#define CLIENTS_PER_RECIPIENT 3

#define ERASURE_POLLS_MAX 40

/* The user in the claims of all magic links, so that they agree with each other and dispute every other request. */
#define MAGIC_LINK_CLAIMANT KL_S("magic link")

enum kl_rc kl__signup_reject(struct kl__signup *x, enum kl_rc rc, const char *code, const char *message) {
    x->op->code = code;
    return kl_fail(&x->change.cmd.err, rc, "%s", message);
}

enum kl_rc kl__signup_reject_token(struct kl__signup *x) {
    return kl__signup_reject(
        x, KL_E_INVALID_INPUT, "invalid_token", "the token is invalid, already used or expired; request a new one");
}

/* Rejects a change whose session has ended since the request was authenticated. */
static enum kl_rc reject_ended_session(struct kl__signup *x) {
    return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden", "the session has ended; log in again");
}

static struct kl_slice session_of(const struct kl_signup_op *op) {
    return op->session != NULL ? kl_slice(op->session->session, sizeof(op->session->session)) : KL_SLICE_NONE;
}

static bool is_by_admin(const struct kl_signup_op *op) {
    return op->kind == KL_SIGNUP_CREATE || (op->kind == KL_SIGNUP_UPDATE && op->session == NULL);
}

/* ---- emails ---- */

/* Appends the JSON payload of a message in auth.mails. */
static void describe_mail(const struct kl__signup *x, const char *type, const struct kl_mail_token *t,
    struct kl_slice token, struct kl_buf *out) {
    kl_buf_printf(out, "{\"type\":\"%s\",\"email\":", type);
    kl_json_str(out, t->email);
    kl_buf_puts(out, ",\"user_id\":");
    kl_json_str(out, t->user);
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
    kl_buf_puts(out, "\"}");
}

/* Stores the token and publishes the message that requests its email. If the token has no user or `type` is NULL, no
 * email is sent. If the request is rate limited, no email is sent either, and the function still returns KL_OK. */
static enum kl_rc send_mail(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, struct kl_mail_token *t) {
    struct kl_topic *topic = kl_cat_topic(w->cat, KL_S(KL__MAILS_NAMESPACE), KL_S(KL__MAILS_TOPIC));
    struct kl_buf token = {0}, mail = {0};
    if (topic == NULL) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden",
            "this server does not send email; an administrator must run CREATE TOPIC auth.mails");
    }
    t->sent_us = x->now_us;
    t->expires_us = x->now_us + (int64_t)w->engine->options.signup.mail_token_minutes * 60 * KL_US_PER_SEC;
    const struct kl_mail_details details = {.metadata = t->purpose == KL_MAIL_CONFIRM ? x->metadata : KL_SLICE_NONE,
        .is_link = x->op->link.is_requested,
        .challenge = x->op->link.challenge,
        .session = session_of(x->op)};
    bool takes_address = t->purpose == KL_MAIL_CONFIRM || t->purpose == KL_MAIL_CHANGE;
    if (takes_address && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        KL_TRY(kl_address_claim_add(s->batch, t, details.metadata, &w->scratch, &x->change.cmd.err));
    }

    /* A stranger's link may be useless to the owner, so it must not suppress the owner's own. */
    kl_auto_buf flow_id = {0};
    bool has_flow = x->op->kind == KL_SIGNUP_RECOVER || (x->op->kind == KL_SIGNUP_MAGIC_LINK && t->user.len > 0);
    if (has_flow && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        kl_buf_lstr(&flow_id, details.challenge);
        kl_buf_lstr(&flow_id, x->op->link.redirect_to);
    }
    const struct kl_mail_flow flow = {kl_buf_view(&flow_id), CLIENTS_PER_RECIPIENT * x->op->max_client_mails_per_hour};
    enum kl_rc rc = kl_mail_token_put_for_flow(s->batch, t, flow, &w->scratch, &token, &x->change.cmd.err);
    if (rc == KL_OK && t->user.len > 0 && (details.metadata.len > 0 || details.is_link)) {
        rc = kl_mail_token_add_details(
            s->batch, t->purpose, kl_buf_view(&token), &details, &w->scratch, &x->change.cmd.err);
    }
    if (rc == KL_OK && t->user.len > 0 && type != NULL) {
        describe_mail(x, type, t, kl_buf_view(&token), &mail);
        const struct kl_topic_op op = {
            .kind = KL_TOPIC_PUBLISH, .topic = topic, .value = kl_buf_view(&mail), .user = t->user};
        rc = token.failed || mail.failed ? kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory")
                                         : kl__topic_add(w, &op, &x->change.cmd.err);
    }
    kl_buf_deinit(&token);
    kl_buf_deinit(&mail);
    return rc == KL_E_RATE_LIMIT ? KL_OK : rc;
}

/* Returns true if the account's password may be reset by email. Any consumer of auth.mails can use the tokens in it, so
 * resets are limited to password accounts with the role user. */
static bool may_reset(const struct kl_user *u) {
    return u->role == KL_ROLE_USER && u->auth_type == KL_AUTH_PASSWORD && !u->is_suspended;
}

/* Returns true if a link may log in to the account, which /auth/v1 must also be able to describe. */
static bool may_open(const struct kl_user *u) { return may_reset(u) && kl_account_id_is_uuid(u->id); }

/* Stores a password reset token and requests its email. `holder` is the account that has the address, or NULL. No email
 * is sent if there is no account or it may not be reset. */
static enum kl_rc send_reset(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, const struct kl_user *holder) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET, .email = x->op->email};
    if (holder != NULL && may_reset(holder)) {
        t.user = holder->id;
        t.token_epoch = holder->token_epoch;
    }
    return send_mail(x, w, s, type, &t);
}

/* ---- accounts ---- */

static struct kl_user new_user(const struct kl__signup *x, struct kl_slice id) {
    return (struct kl_user){.id = id,
        .role = KL_ROLE_USER,
        .auth_type = KL_AUTH_ANONYMOUS,
        .signed_up = true,
        .created_us = x->now_us,
        .updated_us = x->now_us};
}

/* Returns in *ret the account that a sign-up completes: the existing anonymous account, or a new record. Returns
 * KL_E_NOT_FOUND if the anonymous account has since signed up or been dropped, or if the new id was ever in use. */
static enum kl_rc find_anonymous(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, struct kl_user *ret) {
    enum kl_rc rc = kl_user_get_in_batch(s->batch, t->user, &w->scratch, ret, &x->change.cmd.err);
    if (rc == KL_E_NOT_FOUND && !t->user_exists && !kl__was_erased(w->engine, t->user)) {
        *ret = new_user(x, t->user);
        return KL_OK;
    }
    KL_TRY(rc);
    return t->user_exists && ret->auth_type == KL_AUTH_ANONYMOUS && kl_user_can_login(ret) ? KL_OK : KL_E_NOT_FOUND;
}

static enum kl_rc save_user(struct kl__signup *x, struct kl__writer *w, struct kl_user *u) {
    u->updated_us = x->now_us;
    x->user = kl_arena_dup(x->op->arena, u->id);
    if (x->user.ptr == NULL) {
        return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    enum kl_rc rc = kl__account_save(&x->change, w, u, x->metadata);
    return rc == KL_E_EXISTS ? kl__signup_reject(x, rc, "user_exists",
                                   "an account with this email address already exists; log in instead")
                             : rc;
}

/* Records how the operation has obtained the new address of `u`: from an email token, an administrator, or the user. */
static enum kl_rc record_proof(struct kl__signup *x, struct kl__writer *w, struct kl_user *u) {
    return kl_user_set_email_proved(u, x->op->token.len > 0 || is_by_admin(x->op), &w->scratch, &x->change.cmd.err);
}

/* Turns the account into a password account with the token's email address. An anonymous user's existing tokens stay
 * valid, because the address may be confirmed on another device. */
static enum kl_rc complete_user(
    struct kl__signup *x, struct kl__writer *w, const struct kl_mail_token *t, struct kl_user *u) {
    u->auth_type = KL_AUTH_PASSWORD;
    u->email = t->email;
    u->password_hash = kl_slice_str(x->hash);
    x->changes_user = t->user_exists;
    KL_TRY(record_proof(x, w, u));
    return save_user(x, w, u);
}

/* Gives the new id the reserved prefix of the requested placement. */
static enum kl_rc place_new_id(struct kl__signup *x) {
    const struct kl_tag_placement *p = kl_tag_map_find(kl_tag_map(), x->op->placement);
    if (p == NULL) {
        return kl_fail_state(&x->change.cmd.err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "placement \"%.*s\" does not exist", KL_FMT(x->op->placement));
    }
    char prefix[KL_TAG_UUID_PREFIX_LEN + 1];
    kl_tag_uuid_prefix(p->tag, prefix);
    memcpy(x->new_id, prefix, KL_TAG_UUID_PREFIX_LEN);
    return KL_OK;
}

/* Applies a sign-up that requests a link, or a request to send that link again. If the address has an account, the
 * sign-up is stored without its email, so that the future id is just as stable as for a new address. */
static enum kl_rc send_signup_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_signup_op *op = x->op;
    struct kl_pending_signup pending;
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
    } else if (hash.len > 0 && x->signup_hashes[0].len == 0) {
        x->signup_hashes[0] = kl_arena_dup(op->arena, hash);
        x->must_compare = true;
        return x->signup_hashes[0].ptr != NULL ? KL_OK : kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    snprintf(op->future_id, sizeof(op->future_id), "%.*s", KL_FMT(t.user));

    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, op->email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc);
    KL_TRY(send_mail(x, w, s, rc == KL_OK ? NULL : "confirm", &t));
    return rc == KL_OK && op->kind == KL_SIGNUP_EMAIL ? send_reset(x, w, s, "exists", &holder) : KL_OK;
}

/* Applies a sign-up by email. If addresses need no confirmation, completes the account immediately. Otherwise requests
 * a confirmation email, or a reset email if the address already has an account. */
static enum kl_rc apply_email(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_signup_op *op = x->op;
    struct kl_user u, holder;
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM,
        .email = op->email,
        .user = op->user.len > 0 ? op->user : kl_slice_str(x->new_id),
        .user_exists = op->user.len > 0,
        .password_hash = kl_slice_str(x->hash)};
    enum kl_rc rc = find_anonymous(x, w, s, &t, &u);
    if (rc == KL_E_NOT_FOUND) {
        return kl__signup_reject(x, KL_E_EXISTS, "user_exists",
            "the access token belongs to an account that has already signed up; omit the token to create another "
            "account");
    }
    KL_TRY(rc);
    if (!w->engine->options.signup.confirm_email) {
        return complete_user(x, w, &t, &u);
    }
    if (op->link.is_requested) {
        return send_signup_link(x, w, s);
    }
    rc = kl_user_by_email(NULL, s->batch, op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc == KL_OK && !t.user_exists && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        KL_TRY(send_mail(x, w, s, NULL, &t)); /* see send_signup_link */
    }
    if (rc == KL_OK) {
        return send_reset(x, w, s, "exists", &holder);
    }
    if (rc == KL_E_NOT_FOUND) {
        return send_mail(x, w, s, "confirm", &t);
    }
    return rc;
}

/* Sets t->user to the account that an email confirmation completes. An existing anonymous account is used only if the
 * caller proves that it signed up from that account, by presenting the account's access token or repeating the sign-up
 * password. Otherwise an attacker could sign up with a victim's address from an anonymous account, and still have a
 * session in that account after the victim confirms. */
static enum kl_rc find_signup(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_mail_token *t) {
    if (t->user_exists && (x->repeats_password || kl_slice_eq(t->user, x->op->user))) {
        return KL_OK;
    }
    if (x->op->user.len > 0) {
        /* The caller may have signed up with this address too, but opened the confirmation email of a different
         * sign-up. In that case, complete the caller's own sign-up. */
        struct kl_mail_token own = {
            .purpose = KL_MAIL_CONFIRM, .email = t->email, .user = x->op->user, .user_exists = true};
        enum kl_rc rc = kl_mail_token_requested(NULL, s->batch, &own, &w->scratch, &x->change.cmd.err);
        if (rc == KL_OK) {
            *t = own;
        }
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    if (t->user_exists) {
        t->user = kl_slice_str(x->new_id);
        t->user_exists = false;
    }
    return KL_OK;
}

/* Ends the grace period of a predecessor. Postpones the confirmation for a limited time, until the erasure has removed
 * the old profile, with which a trigger on auth.users could conflict. */
static enum kl_rc erase_predecessor(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_slice email) {
    struct kl_user old;
    enum kl_rc rc = kl_self_deleted_find(s->batch, email, &w->scratch, &old, &x->change.cmd.err);
    x->has_predecessor = rc == KL_OK;
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    if (kl__is_erased(w->engine, old.id)) {
        x->is_postponed = kl_cat_account_table(w->cat) != NULL && x->polls < ERASURE_POLLS_MAX;
        return KL_OK;
    }

    const struct kl_slice id = kl_arena_dup(x->op->arena, old.id);
    if (id.ptr == NULL) {
        return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    old.email = KL_SLICE_NONE; /* otherwise the erasure would delete the address's tokens, including this one */
    kl_user_put(s->batch, &old);
    kl__erasure_request(w->engine, s->batch, id, &x->erasure);
    x->is_postponed = true;
    return KL_OK;
}

/* Uses a confirmation token, and completes its account with `metadata`, or if that is NULL, with the metadata of the
 * token's sign-up. */
static enum kl_rc apply_confirm(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_slice *metadata) {
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM};
    struct kl_user u;
    enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
    if (rc == KL_OK && w->engine->options.signup.confirm_email && x->change.row == NULL) {
        KL_TRY(erase_predecessor(x, w, s, t.email));
        if (x->is_postponed) {
            return KL_OK;
        }
    }
    if (rc == KL_OK) {
        if (kl_cat_account_table(w->cat) != NULL) {
            struct kl_mail_details details;
            KL_TRY(kl_mail_token_details(s->batch, &t, &w->scratch, &details, &x->change.cmd.err));
            x->metadata = metadata != NULL ? *metadata : details.metadata;
        }
        kl_mail_token_remove(s->batch, &t);
        KL_TRY(find_signup(x, w, s, &t));
        rc = find_anonymous(x, w, s, &t, &u);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl__signup_reject_token(x);
    }
    KL_TRY(rc);
    return complete_user(x, w, &t, &u);
}

static enum kl_rc apply_recover(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        return rc;
    }
    return send_reset(x, w, s, "reset", rc == KL_OK ? &holder : NULL);
}

static enum kl_rc audit_change(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *action, struct kl_slice user) {
    const char *target = kl_arena_printf(&w->scratch, "user:%.*s", KL_FMT(user));
    if (target == NULL) {
        return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    kl__audit(s->batch, &(struct kl__audit_entry){.actor = is_by_admin(x->op) ? KL_S("service_role") : user,
                            .action = kl_slice_str(action),
                            .target = kl_slice_str(target),
                            .ip = x->op->client_ip,
                            .subject = user});
    return KL_OK;
}

/* Gives the account to the owner of its mailbox: sets the password to x->hash, which may be empty, and invalidates the
 * account's sessions, agent tokens and email tokens. */
static enum kl_rc reset_credentials(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_user *u) {
    KL_TRY(audit_change(x, w, s, "RESET_PASSWORD", u->id));
    u->password_hash = kl_slice_str(x->hash);
    u->token_epoch++;
    x->changes_user = x->ends_sessions = true;
    KL_TRY(record_proof(x, w, u));
    return save_user(x, w, u);
}

/* Sets a new password with a reset token, and invalidates the user's other tokens. The reset token is rejected if the
 * account's address, password or role has changed since it was sent. */
static enum kl_rc apply_reset(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET};
    struct kl_user u;
    enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
    if (rc == KL_OK) {
        rc = kl_user_by_email(NULL, s->batch, t.email, &w->scratch, &u, &x->change.cmd.err);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl__signup_reject_token(x);
    }
    KL_TRY(rc);
    if (!kl_slice_eq(u.id, t.user) || u.token_epoch != t.token_epoch || !may_reset(&u)) {
        return kl__signup_reject_token(x);
    }

    kl_mail_token_remove(s->batch, &t);
    return reset_credentials(x, w, s, &u);
}

/* Requests the email that confirms a new address. If an account has the address, stores a token that grants nothing. */
static enum kl_rc send_change(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_user *u) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        return rc;
    }
    struct kl_mail_token t = {.purpose = KL_MAIL_CHANGE,
        .email = x->op->email,
        .user = rc == KL_OK ? KL_SLICE_NONE : u->id,
        .user_exists = true,
        .password_hash = u->auth_type == KL_AUTH_ANONYMOUS ? kl_slice_str(x->hash) : KL_SLICE_NONE,
        .token_epoch = u->token_epoch};
    return send_mail(x, w, s, "change", &t);
}

/* Sets a new address in `u`, which makes it a password account, and invalidates the user's email tokens. */
static enum kl_rc set_email(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_slice email, struct kl_user *u) {
    KL_TRY(kl_mail_tokens_sweep(w->engine->options.store, s->batch, u, &x->change.cmd.err));
    u->email = email;
    u->auth_type = KL_AUTH_PASSWORD;
    x->changes_user = true;
    KL_TRY(record_proof(x, w, u));
    return audit_change(x, w, s, "CHANGE_EMAIL", u->id);
}

/* Applies a request for a new address, or its confirmation. */
static enum kl_rc apply_change(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_CHANGE, .email = x->op->email};
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, x->op->user, &w->scratch, &u, &x->change.cmd.err));
    if (!may_reset(&u) || u.deleted_us != 0) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden",
            u.auth_type == KL_AUTH_ANONYMOUS
                ? "an anonymous account has no address to change; sign up instead"
                : "this account's address is managed by its identity provider or an administrator");
    }
    if (x->op->kind == KL_SIGNUP_CONFIRM_CHANGE) {
        enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
        if (rc == KL_E_NOT_FOUND || (rc == KL_OK && (!kl_slice_eq(t.user, u.id) || t.token_epoch != u.token_epoch))) {
            return kl__signup_reject_token(x);
        }
        KL_TRY(rc);
    } else if (u.token_epoch != x->op->verified_epoch) {
        return reject_ended_session(x);
    } else if (w->engine->options.signup.confirm_email) {
        return send_change(x, w, s, &u);
    }

    KL_TRY(set_email(x, w, s, t.email, &u));
    return save_user(x, w, &u);
}

static enum kl_rc apply_metadata(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, x->op->user, &w->scratch, &u, &x->change.cmd.err));
    if (u.deleted_us != 0) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden", "the account has been deleted");
    }
    u.updated_us = x->now_us;
    return kl__account_update_row(&x->change, w, &u, x->metadata);
}

/* ---- links ---- */

/* Requests a magic link. Stores a token in every case, and sends it if it can open or create an account. */
static enum kl_rc send_magic_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_LOGIN, .email = x->op->email};
    struct kl_user holder;
    bool may_create = x->op->link.may_create && w->engine->options.signup.allow_signup;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, t.email, &w->scratch, &holder, &x->change.cmd.err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc);
    if (rc == KL_OK && may_open(&holder)) {
        t.user = holder.id;
        t.user_exists = true;
        t.token_epoch = holder.token_epoch;
    } else if (rc != KL_OK && may_create) {
        t.user = kl_slice_str(x->new_id);
    }
    KL_TRY(send_mail(x, w, s, "login", &t));

    /* The recipient could open another person's sign-up link instead, which must then set no password. */
    t.user = MAGIC_LINK_CLAIMANT;
    return may_create ? kl_address_claim_add(s->batch, &t, x->metadata, &w->scratch, &x->change.cmd.err) : KL_OK;
}

/* Creates the account of a magic link, without a password. Its metadata is that which all pending requests agree on. */
static enum kl_rc create_for_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, const struct kl_address_claim *claim) {
    if (x->change.row == NULL) {
        KL_TRY(erase_predecessor(x, w, s, t->email));
        if (x->is_postponed) {
            return KL_OK;
        }
    }
    struct kl_user u;
    enum kl_rc rc = find_anonymous(x, w, s, t, &u);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    x->metadata = kl_slice_eq(claim->user, MAGIC_LINK_CLAIMANT) ? claim->metadata : KL_SLICE_NONE;
    kl_mail_token_remove(s->batch, t);
    return complete_user(x, w, t, &u);
}

/* Lets a magic link or recovery link log in. If the address was never proved, another person may have registered it,
 * and must lose access. Without auth.confirm_email no address is proved, so a recovery link then changes nothing. */
static enum kl_rc open_account(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_user *u) {
    if (w->engine->options.signup.confirm_email && !kl_user_email_is_proved(u)) {
        return reset_credentials(x, w, s, u);
    }
    x->user = kl_arena_dup(x->op->arena, u->id);
    return x->user.ptr != NULL ? KL_OK : kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
}

/* Uses the token of a magic link. A link for a new address also opens an account that has been created since, because
 * the recipient may have opened a stranger's link first, whose PKCE code is useless. */
static enum kl_rc apply_magic_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, const struct kl_address_claim *claim) {
    struct kl_user u;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, t->email, &w->scratch, &u, &x->change.cmd.err);
    if (rc == KL_E_NOT_FOUND && !t->user_exists && w->engine->options.signup.allow_signup) {
        return create_for_link(x, w, s, t, claim);
    }
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);

    /* The holder of an unproved account must not be able to invalidate the link by changing the password. */
    bool is_current = u.token_epoch == t->token_epoch || !kl_user_email_is_proved(&u);
    if (!may_open(&u) || !is_current || (t->user_exists && !kl_slice_eq(u.id, t->user))) {
        return kl__signup_reject_token(x);
    }
    kl_mail_token_remove(s->batch, t);
    return open_account(x, w, s, &u);
}

/* Uses the token of a link, and returns its account after confirming the sign-up or the new address, if any. */
static enum kl_rc apply_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_err *err = &x->change.cmd.err;
    struct kl_mail_token t = {.purpose = x->op->link.purpose};
    struct kl_mail_details details;
    struct kl_pending_signup pending;
    enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    KL_TRY(kl_mail_token_details(s->batch, &t, &w->scratch, &details, err));
    if (!details.is_link || (x->op->email.len > 0 && !kl_slice_ieq(x->op->email, t.email))) {
        return kl__signup_reject_token(x);
    }
    KL_TRY(kl_pending_signup_get(NULL, s->batch, t.email, &w->scratch, &pending, err));
    x->op->link.challenge = kl_arena_dup(x->op->arena, details.challenge);
    if (x->op->link.challenge.ptr == NULL) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }

    struct kl_address_claim claim;
    rc = kl_address_claim_get(s->batch, t.email, &w->scratch, &claim, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc);
    if (t.purpose == KL_MAIL_LOGIN) {
        return apply_magic_link(x, w, s, &t, &claim);
    }
    bool is_contested = !kl_slice_eq(claim.user, t.user);
    if (t.purpose == KL_MAIL_CONFIRM) {
        is_contested |= t.password_hash.len == 0 || !kl_slice_eq(t.password_hash, pending.token.password_hash);
        const struct kl_slice hash = is_contested ? KL_S("") : t.password_hash;
        snprintf(x->hash, sizeof(x->hash), "%.*s", KL_FMT(hash));
        return apply_confirm(x, w, s, is_contested ? &claim.metadata : NULL);
    }

    struct kl_user u;
    rc = kl_user_get_in_batch(s->batch, t.user, &w->scratch, &u, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    if (u.token_epoch != t.token_epoch || u.role != KL_ROLE_USER || !kl_user_can_login(&u) ||
        kl_session_is_revoked(w->engine->options.tokens, details.session)) {
        return kl__signup_reject_token(x);
    }
    kl_mail_token_remove(s->batch, &t);
    if (t.purpose == KL_MAIL_RESET) {
        return may_open(&u) && kl_slice_ieq(u.email, t.email) ? open_account(x, w, s, &u) : kl__signup_reject_token(x);
    }

    /* A recipient who has just signed up could mistake this email, from another person's account, for their own. */
    bool has_magic_link;
    KL_TRY(kl_magic_link_is_pending(s->batch, t.email, &w->scratch, &has_magic_link, err));
    if (has_magic_link || pending.token.expires_us > x->now_us) {
        return kl__signup_reject(x, KL_E_EXISTS, "user_exists", "a sign-up with this address awaits its confirmation");
    }
    u.password_hash = u.auth_type == KL_AUTH_ANONYMOUS ? t.password_hash : u.password_hash;
    if (is_contested) { /* the account may be an attacker's, so only this link and recovery may open it */
        u.password_hash = KL_SLICE_NONE;
        u.token_epoch++;
        x->ends_sessions = true;
    }
    KL_TRY(set_email(x, w, s, t.email, &u));
    return save_user(x, w, &u);
}

/* ---- other changes ---- */

static enum kl_rc apply_create(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_mail_token t = {
        .email = x->op->email, .user = x->op->user.len > 0 ? x->op->user : kl_slice_str(x->new_id)};
    struct kl_user u;
    enum kl_rc rc = find_anonymous(x, w, s, &t, &u);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject(x, KL_E_EXISTS, "user_exists", "this id is already in use") : rc);
    KL_TRY(audit_change(x, w, s, "CREATE_USER", u.id));
    return complete_user(x, w, &t, &u);
}

/* Changes an account. If a new address needs confirmation, an anonymous account gets its password only then. */
static enum kl_rc apply_update(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_signup_op *op = x->op;
    const struct kl_signup_options *o = &w->engine->options.signup;
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, op->user, &w->scratch, &u, &x->change.cmd.err));
    if (u.deleted_us != 0 || u.role != KL_ROLE_USER) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden", "the account was deleted or has another role");
    }
    if (kl_session_is_revoked(w->engine->options.tokens, session_of(op)) ||
        (op->session != NULL && !kl_user_accepts_grant(&u, op->session))) {
        return reject_ended_session(x);
    }
    bool is_anonymous = u.auth_type == KL_AUTH_ANONYMOUS, has_password = x->hash[0] != '\0';
    bool has_email = op->email.len > 0 && !kl_slice_ieq(op->email, u.email);
    if ((has_email || has_password) && !is_anonymous && u.auth_type != KL_AUTH_PASSWORD) {
        return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_input",
            "this account's address and password are managed by its identity provider");
    }
    if (is_anonymous && has_password && !has_email) {
        return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_input", "an account with a password needs an address");
    }
    if (is_anonymous && has_email && op->session != NULL && !o->allow_signup) {
        return kl__signup_reject(
            x, KL_E_PERMISSION_DENIED, "forbidden", "sign-up is disabled: auth.allow_signup is off");
    }

    bool sends_link = has_email && op->session != NULL && o->confirm_email;
    if (has_email && !sends_link) {
        KL_TRY(set_email(x, w, s, op->email, &u));
    }
    if (has_password && u.auth_type == KL_AUTH_PASSWORD) {
        u.password_hash = kl_slice_str(x->hash);
        if (op->session != NULL) {
            KL_TRY(kl_user_end_other_sessions(&u, op->session, &w->scratch, &x->change.cmd.err));
        } else {
            u.token_epoch++;
        }
        x->changes_user = x->ends_sessions = true;
        KL_TRY(audit_change(x, w, s, "RESET_PASSWORD", u.id));
    }
    KL_TRY(save_user(x, w, &u));
    return sends_link ? send_change(x, w, s, &u) : KL_OK;
}

/* Rejects metadata that would be lost, because the account has no row. */
static enum kl_rc check_has_row(struct kl__signup *x, const struct kl__writer *w) {
    if (kl_cat_account_table(w->cat) == NULL) {
        return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden",
            "this server stores no user metadata; an administrator must run " KL_ACCOUNT_TABLE_REFERENCE);
    }
    if (x->op->user.len > 0 && !kl_account_id_is_uuid(x->op->user)) {
        return kl__signup_reject(
            x, KL_E_PERMISSION_DENIED, "forbidden", "only accounts whose id is a UUID have metadata");
    }
    return KL_OK;
}

enum kl_rc kl__signup_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct kl__signup *x = KL_CONTAINER_OF(c, struct kl__signup, change.cmd);
    struct kl_user anonymous = new_user(x, kl_slice_str(x->new_id));
    x->metadata = x->op->metadata;
    if (x->metadata.len > 0 || x->change.app_metadata.len > 0) {
        KL_TRY(check_has_row(x, w));
    }

    switch (x->op->kind) {
    case KL_SIGNUP_CREATE:
        return apply_create(x, w, s);
    case KL_SIGNUP_UPDATE:
        return apply_update(x, w, s);
    case KL_SIGNUP_RESEND:
        return send_signup_link(x, w, s);
    case KL_SIGNUP_MAGIC_LINK:
        return send_magic_link(x, w, s);
    case KL_SIGNUP_OPEN_LINK:
        return apply_link(x, w, s);
    case KL_SIGNUP_SET_METADATA:
        return apply_metadata(x, w, s);
    case KL_SIGNUP_ANONYMOUS:
        return save_user(x, w, &anonymous);
    case KL_SIGNUP_EMAIL:
        KL_TRY(x->op->placement.ptr != NULL ? place_new_id(x) : KL_OK);
        return apply_email(x, w, s);
    case KL_SIGNUP_CONFIRM:
        return apply_confirm(x, w, s, NULL);
    case KL_SIGNUP_RECOVER:
        return apply_recover(x, w, s);
    case KL_SIGNUP_RESET:
        return apply_reset(x, w, s);
    case KL_SIGNUP_CHANGE_EMAIL:
    case KL_SIGNUP_CONFIRM_CHANGE:
        return apply_change(x, w, s);
    }
    return KL_OK;
}
