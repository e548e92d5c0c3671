/* Implements sign-up, email confirmation and password reset (see signup.h). An operation passes through these threads:
 *
 *     event loop: check settings and input -> [hashing.c: hash the new password] -> metadata writer: one commit
 *       -> event loop: done
 *
 * The commit contains either the account, or an email token together with the message on the topic auth.mails that
 * requests the email. It also contains the account's row in auth.users, if that table exists (account_change.h).
 *
 * If addresses must be confirmed, a sign-up creates no account. The recipient of the email creates it and chooses the
 * password at that point, so it does not matter who requested the email. The exception is a sign-up by an anonymous
 * user, whose account must not get another person's address (see find_signup). Neither the response nor the timing
 * reveals whether an address has an account, because every request computes the same hashes and commits a token. */
#include "auth/changes.h"
#include "auth/mail_metadata.h"
#include "auth/self_deleted.h"
#include "catalog/tag_map.h"
#include "modules/state.h"
#include "modules/topics/topics.h"
#include "modules/users/account_change.h"
#include "modules/users/audit.h"
#include "modules/users/erasure.h"
#include "modules/users/hashing.h"
#include "modules/users/signup.h"
#include "storage/writer/erased.h"
#include "storage/writer/pool.h"
#include "txn/open.h"
#include "txn/topic_ops.h"

#define ERASURE_POLL_MS 200
#define ERASURE_POLLS_MAX 40

struct signup {
    struct kl__account_change change;
    struct kl__hash_job job;
    struct kl_signup_op *op;
    char hash[KL_PASSWORD_HASH_MAX]; /* hash of the new password */
    /* For CONFIRM, the hashes of the passwords that an anonymous user gave in the token's sign-up and in the latest
     * one. Each may be empty. */
    struct kl_slice signup_hashes[2];
    bool repeats_password;    /* for CONFIRM, true if the new password matches one of signup_hashes */
    char new_id[37];          /* id for the account, if the operation creates one */
    struct kl_slice user;     /* id of the account that the operation has created or changed */
    struct kl_slice metadata; /* for the account's row; from the operation or its token */
    bool changes_user;        /* true if the operation has changed an existing account */
    int64_t now_us;
    /* For CONFIRM, the state of a predecessor: an account with the same address that its own user has deleted. */
    bool has_predecessor;       /* its SHARED rows have not been erased yet */
    bool is_postponed;          /* the command has left the token unused, and must run again */
    struct kl__erasure erasure; /* its user is empty unless the command has requested the erasure */
    unsigned polls;
    struct kl_delayed poll;
};

static enum kl_rc reject_signup(struct signup *x, enum kl_rc rc, const char *code, const char *message) {
    x->op->code = code;
    return kl_fail(&x->change.cmd.err, rc, "%s", message);
}

static enum kl_rc reject_token(struct signup *x) {
    return reject_signup(
        x, KL_E_INVALID_INPUT, "invalid_token", "the token is invalid, already used or expired; request a new one");
}

/* ---- emails (on the metadata writer thread) ---- */

static void describe_mail(const char *type, const struct kl_mail_token *t, struct kl_slice token, struct kl_buf *out) {
    kl_buf_printf(out, "{\"type\":\"%s\",\"email\":", type);
    kl_json_str(out, t->email);
    kl_buf_puts(out, ",\"user_id\":");
    kl_json_str(out, t->user);
    kl_buf_printf(out, ",\"token\":\"%.*s\",\"expires_at\":\"", KL_FMT(token));
    kl_rfc3339(out, t->expires_us);
    kl_buf_puts(out, "\"}");
}

/* Stores the token and publishes the message that requests its email. If the token has no user, no email is sent. If
 * the request is rate limited, no email is sent either, and the function still returns KL_OK. */
static enum kl_rc send_mail(
    struct signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, struct kl_mail_token *t) {
    struct kl_topic *topic = kl_cat_topic(w->cat, KL_S(KL__MAILS_NAMESPACE), KL_S(KL__MAILS_TOPIC));
    struct kl_buf token = {0}, mail = {0};
    if (topic == NULL) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden",
            "this server does not send email; an administrator must run CREATE TOPIC auth.mails");
    }
    t->sent_us = x->now_us;
    t->expires_us = x->now_us + (int64_t)w->engine->options.signup.mail_token_minutes * 60 * KL_US_PER_SEC;
    enum kl_rc rc = kl_mail_token_put(s->batch, t, &w->scratch, &token, &x->change.cmd.err);
    if (rc == KL_OK && t->purpose == KL_MAIL_CONFIRM && x->metadata.len > 0) {
        rc = kl_mail_token_add_metadata(s->batch, kl_buf_view(&token), x->metadata, &w->scratch, &x->change.cmd.err);
    }
    if (rc == KL_OK && t->user.len > 0) {
        describe_mail(type, t, kl_buf_view(&token), &mail);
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

/* Stores a password reset token and requests its email. `holder` is the account that has the address, or NULL. No email
 * is sent if there is no account or it may not be reset. */
static enum kl_rc send_reset(
    struct signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, const struct kl_user *holder) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET, .email = x->op->email};
    if (holder != NULL && may_reset(holder)) {
        t.user = holder->id;
        t.token_epoch = holder->token_epoch;
    }
    return send_mail(x, w, s, type, &t);
}

/* ---- accounts (on the metadata writer thread) ---- */

static struct kl_user new_user(const struct signup *x, struct kl_slice id) {
    return (struct kl_user){.id = id,
        .role = KL_ROLE_USER,
        .auth_type = KL_AUTH_ANONYMOUS,
        .signed_up = true,
        .created_us = x->now_us,
        .updated_us = x->now_us};
}

/* Returns in *ret the account that a sign-up completes: the existing anonymous account, or a new record. Returns
 * KL_E_NOT_FOUND if the anonymous account has since signed up or been dropped, or if the new id was ever in use. */
static enum kl_rc find_anonymous(
    struct signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_mail_token *t, struct kl_user *ret) {
    enum kl_rc rc = kl_user_get_in_batch(s->batch, t->user, &w->scratch, ret, &x->change.cmd.err);
    if (rc == KL_E_NOT_FOUND && !t->user_exists && !kl__was_erased(w->engine, t->user)) {
        *ret = new_user(x, t->user);
        return KL_OK;
    }
    KL_TRY(rc);
    return t->user_exists && ret->auth_type == KL_AUTH_ANONYMOUS && kl_user_can_login(ret) ? KL_OK : KL_E_NOT_FOUND;
}

static enum kl_rc save_user(struct signup *x, struct kl__writer *w, struct kl_user *u) {
    u->updated_us = x->now_us;
    x->user = kl_arena_dup(x->op->arena, u->id);
    if (x->user.ptr == NULL) {
        return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    enum kl_rc rc = kl__account_save(&x->change, w, u, x->metadata);
    return rc == KL_E_EXISTS ? reject_signup(x, rc, "user_exists",
                                   "an account with this email address already exists; log in instead")
                             : rc;
}

/* Turns the account into a password account with the token's email address. An anonymous user's existing tokens stay
 * valid, because the address may be confirmed on another device. */
static enum kl_rc complete_user(
    struct signup *x, struct kl__writer *w, const struct kl_mail_token *t, struct kl_user *u) {
    u->auth_type = KL_AUTH_PASSWORD;
    u->email = t->email;
    u->password_hash = kl_slice_str(x->hash);
    x->changes_user = t->user_exists;
    return save_user(x, w, u);
}

/* Gives the new id the reserved prefix of the requested placement. */
static enum kl_rc place_new_id(struct signup *x) {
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

/* Applies a sign-up by email. If addresses need no confirmation, completes the account immediately. Otherwise requests
 * a confirmation email, or a reset email if the address already has an account. */
static enum kl_rc apply_email(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_signup_op *op = x->op;
    struct kl_user u, holder;
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM,
        .email = op->email,
        .user = op->user.len > 0 ? op->user : kl_slice_str(x->new_id),
        .user_exists = op->user.len > 0,
        .password_hash = kl_slice_str(x->hash)};
    enum kl_rc rc = find_anonymous(x, w, s, &t, &u);
    if (rc == KL_E_NOT_FOUND) {
        return reject_signup(x, KL_E_EXISTS, "user_exists",
            "the access token belongs to an account that has already signed up; omit the token to create another "
            "account");
    }
    KL_TRY(rc);
    if (!w->engine->options.signup.confirm_email) {
        return complete_user(x, w, &t, &u);
    }
    rc = kl_user_by_email(NULL, s->batch, op->email, &w->scratch, &holder, &x->change.cmd.err);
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
static enum kl_rc find_signup(struct signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_mail_token *t) {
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
    struct signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_slice email) {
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

/* Uses a confirmation token, and completes its account with the metadata of the token's sign-up. */
static enum kl_rc apply_confirm(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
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
            KL_TRY(kl_mail_token_metadata(s->batch, &t, &w->scratch, &x->metadata, &x->change.cmd.err));
        }
        kl_mail_token_remove(s->batch, &t);
        KL_TRY(find_signup(x, w, s, &t));
        rc = find_anonymous(x, w, s, &t, &u);
    }
    if (rc == KL_E_NOT_FOUND) {
        return reject_token(x);
    }
    KL_TRY(rc);
    return complete_user(x, w, &t, &u);
}

static enum kl_rc apply_recover(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        return rc;
    }
    return send_reset(x, w, s, "reset", rc == KL_OK ? &holder : NULL);
}

static enum kl_rc audit_change(
    struct signup *x, struct kl__writer *w, struct kl__shard *s, const char *action, struct kl_slice user) {
    const char *target = kl_arena_printf(&w->scratch, "user:%.*s", KL_FMT(user));
    if (target == NULL) {
        return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
    }
    kl__audit(s->batch, &(struct kl__audit_entry){.actor = user,
                            .action = kl_slice_str(action),
                            .target = kl_slice_str(target),
                            .ip = x->op->client_ip,
                            .subject = user});
    return KL_OK;
}

/* Sets a new password with a reset token, and invalidates the user's other tokens. The reset token is rejected if the
 * account's address, password or role has changed since it was sent. */
static enum kl_rc apply_reset(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_RESET};
    struct kl_user u;
    enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
    if (rc == KL_OK) {
        rc = kl_user_by_email(NULL, s->batch, t.email, &w->scratch, &u, &x->change.cmd.err);
    }
    if (rc == KL_E_NOT_FOUND) {
        return reject_token(x);
    }
    KL_TRY(rc);
    if (!kl_slice_eq(u.id, t.user) || u.token_epoch != t.token_epoch || !may_reset(&u)) {
        return reject_token(x);
    }

    KL_TRY(audit_change(x, w, s, "RESET_PASSWORD", u.id));
    kl_mail_token_remove(s->batch, &t);
    u.password_hash = kl_slice_str(x->hash);
    u.token_epoch++;
    x->changes_user = true;
    return save_user(x, w, &u);
}

/* Requests the email that confirms a new address. If an account has the address, stores a token that grants nothing. */
static enum kl_rc send_change(struct signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_user *u) {
    struct kl_user holder;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, x->op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
        return rc;
    }
    struct kl_mail_token t = {.purpose = KL_MAIL_CHANGE,
        .email = x->op->email,
        .user = rc == KL_OK ? KL_SLICE_NONE : u->id,
        .user_exists = true,
        .token_epoch = u->token_epoch};
    return send_mail(x, w, s, "change", &t);
}

/* Applies a request for a new address, or its confirmation. The change invalidates the user's other email tokens. */
static enum kl_rc apply_change(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_CHANGE, .email = x->op->email};
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, x->op->user, &w->scratch, &u, &x->change.cmd.err));
    if (!may_reset(&u) || u.deleted_us != 0) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden",
            u.auth_type == KL_AUTH_ANONYMOUS
                ? "an anonymous account has no address to change; sign up instead"
                : "this account's address is managed by its identity provider or an administrator");
    }
    if (x->op->kind == KL_SIGNUP_CONFIRM_CHANGE) {
        enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
        if (rc == KL_E_NOT_FOUND || (rc == KL_OK && (!kl_slice_eq(t.user, u.id) || t.token_epoch != u.token_epoch))) {
            return reject_token(x);
        }
        KL_TRY(rc);
    } else if (w->engine->options.signup.confirm_email) {
        return send_change(x, w, s, &u);
    }

    KL_TRY(kl_mail_tokens_sweep(w->engine->options.store, s->batch, &u, &x->change.cmd.err));
    KL_TRY(audit_change(x, w, s, "CHANGE_EMAIL", u.id));
    u.email = t.email;
    x->changes_user = true;
    return save_user(x, w, &u);
}

static enum kl_rc apply_metadata(struct signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, x->op->user, &w->scratch, &u, &x->change.cmd.err));
    if (u.deleted_us != 0) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden", "the account has been deleted");
    }
    u.updated_us = x->now_us;
    return kl__account_update_row(&x->change, w, &u, x->metadata);
}

/* Rejects metadata that would be lost, because the account has no row. */
static enum kl_rc check_has_row(struct signup *x, const struct kl__writer *w) {
    if (kl_cat_account_table(w->cat) == NULL) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden",
            "this server stores no user metadata; an administrator must run " KL_ACCOUNT_TABLE_REFERENCE);
    }
    if (x->op->user.len > 0 && !kl_account_id_is_uuid(x->op->user)) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden", "only accounts whose id is a UUID have metadata");
    }
    return KL_OK;
}

/* Applies the operation's changes to the metadata shard's batch, according to its kind. */
static enum kl_rc apply_signup(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct signup *x = KL_CONTAINER_OF(c, struct signup, change.cmd);
    struct kl_user anonymous = new_user(x, kl_slice_str(x->new_id));
    x->metadata = x->op->metadata;
    if (x->metadata.len > 0) {
        KL_TRY(check_has_row(x, w));
    }

    switch (x->op->kind) {
    case KL_SIGNUP_SET_METADATA:
        return apply_metadata(x, w, s);
    case KL_SIGNUP_ANONYMOUS:
        return save_user(x, w, &anonymous);
    case KL_SIGNUP_EMAIL:
        KL_TRY(x->op->placement.ptr != NULL ? place_new_id(x) : KL_OK);
        return apply_email(x, w, s);
    case KL_SIGNUP_CONFIRM:
        return apply_confirm(x, w, s);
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

/* ---- completion (on the event loop) ---- */

static void fail_signup(struct signup *x, enum kl_rc rc);

static void repeat_command(struct kl_task *task) {
    struct signup *x = KL_CONTAINER_OF(task, struct signup, poll.task);
    x->polls++;
    x->is_postponed = x->change.cmd.durable = false;
    kl_err_clear(&x->change.cmd.err);
    enum kl_rc rc = kl__cmd_post(&x->change.cmd);
    if (rc != KL_OK) {
        fail_signup(x, rc);
    }
}

/* Starts the erasure that the command has requested, if any. Returns true if the command will run again. */
static bool await_predecessor(struct signup *x) {
    const struct kl__cmd *c = &x->change.cmd;
    if (x->erasure.user.len > 0 && c->rc == KL_OK) {
        kl__erasure_queue_job(c->engine, &x->erasure);
    } else if (x->erasure.user.len > 0) {
        kl__erasure_reread(c->engine, x->erasure.user);
    }
    x->erasure.user = KL_SLICE_NONE;
    if (c->rc != KL_OK || !x->is_postponed) {
        return false;
    }
    x->poll.task.run = repeat_command;
    kl_loop_post_later(c->loop, &x->poll, ERASURE_POLL_MS);
    return true;
}

/* Copies the result to the operation and calls its callback. First invalidates cached sessions if an existing account
 * has changed, and after a password reset also ends the user's open transactions and notifies the listener. */
static void finish_signup(struct kl_task *task) {
    struct signup *x = KL_CONTAINER_OF(task, struct signup, change.cmd.task);
    struct kl_engine *e = x->change.cmd.engine;
    struct kl_signup_op *op = x->op;
    if (kl__account_change_continue(&x->change) || await_predecessor(x)) {
        return;
    }
    if (x->change.is_rejected && x->has_predecessor) {
        x->change.cmd.rc = kl_fail(&x->change.cmd.err, KL_E_OVERLOADED,
            "the previous account with this address is still being erased; try again");
    } else if (x->change.is_rejected) {
        kl__account_change_hide_error(&x->change);
        op->code = "signup_rejected";
    } else if (x->change.cmd.rc == KL_E_INVALID_INPUT && op->code == NULL) {
        op->code = "invalid_input";
    } else if (x->change.cmd.rc == KL_E_EXEC && x->change.cmd.err.state == KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE) {
        op->code = "placement_unavailable";
    }

    op->metadata = x->change.metadata;
    op->rc = x->change.cmd.rc;
    op->err = x->change.cmd.err;
    if (op->rc == KL_OK && x->changes_user) {
        kl_tokens_touch_user(e->options.tokens, x->user);
    }
    if (op->rc == KL_OK && op->kind == KL_SIGNUP_RESET) {
        kl__open_end_user(e, x->user, false);
        if (e->options.listener.user_changed != NULL) {
            e->options.listener.user_changed(e->options.listener.ctx, x->user);
        }
    }
    op->user = x->user;
    op->done(op);
}

static void fail_signup(struct signup *x, enum kl_rc rc) {
    if (x->change.cmd.err.msg[0] == '\0') {
        kl_fail(&x->change.cmd.err, rc, "the server is overloaded; try again");
    }
    x->change.cmd.rc = rc;
    x->change.cmd.task.run = finish_signup;
    kl_loop_post(x->change.cmd.loop, &x->change.cmd.task);
}

/* ---- before the commit ---- */

/* Compares the password with those of the sign-up, hashes it, and submits the commit. Runs in the hashing pool. */
static void hash_password(struct kl__hash_job *j) {
    struct signup *x = KL_CONTAINER_OF(j, struct signup, job);
    int cost = x->change.cmd.engine->options.passwords.bcrypt_cost;
    enum kl_rc rc = j->rc;
    if (rc == KL_OK) {
        for (size_t i = 0; i < KL_LEN(x->signup_hashes) && !x->repeats_password; i++) {
            struct kl_slice hash = x->signup_hashes[i];
            x->repeats_password = hash.len > 0 && kl_password_verify(hash, x->op->password, cost);
        }
        rc = kl_password_hash(cost, x->op->password, x->hash, &x->change.cmd.err);
    }

    if (rc == KL_OK) {
        rc = kl__cmd_post(&x->change.cmd);
    }
    if (rc != KL_OK) {
        fail_signup(x, rc);
    }
}

/* Checks that a sign-up may request its placement. */
static enum kl_rc check_placement(struct signup *x, const struct kl_signup_options *o) {
    if (x->op->user.len > 0) {
        return reject_signup(x, KL_E_INVALID_INPUT, "invalid_input",
            "an anonymous account cannot change its placement; omit the access token to create another account");
    }
    for (size_t i = 0; i < o->n_placements; i++) {
        if (kl_slice_eq_str(x->op->placement, o->placements[i])) {
            return KL_OK;
        }
    }
    return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden", "the placement is not in auth.signup_placements");
}

/* Checks that the server's settings allow the operation, and validates its email address or token. Also converts the
 * address to lowercase. */
static enum kl_rc check_signup(struct signup *x) {
    const struct kl_engine_options *o = &x->change.cmd.engine->options;
    struct kl_signup_op *op = x->op;
    struct kl_err err;
    if (op->kind == KL_SIGNUP_ANONYMOUS && !o->signup.allow_anonymous) {
        return reject_signup(
            x, KL_E_PERMISSION_DENIED, "forbidden", "anonymous users are disabled: auth.allow_anonymous is off");
    }
    if ((op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_CONFIRM) && !o->signup.allow_signup) {
        return reject_signup(x, KL_E_PERMISSION_DENIED, "forbidden", "sign-up is disabled: auth.allow_signup is off");
    }
    if (op->placement.ptr != NULL) {
        KL_TRY(check_placement(x, &o->signup));
    }
    if (op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_RECOVER || op->kind == KL_SIGNUP_CHANGE_EMAIL) {
        if (kl_email_check(op->email, &err) != KL_OK) {
            return reject_signup(x, KL_E_INVALID_INPUT, "invalid_email", err.msg);
        }
        op->email = kl_email_lower(op->email, op->arena);
        if (op->email.ptr == NULL) {
            return kl_fail(&x->change.cmd.err, KL_E_NOMEM, "out of memory");
        }
    }
    if (op->metadata.len > 0 && kl__account_metadata_parse(op->metadata, op->arena, &op->metadata, &err) != KL_OK) {
        return reject_signup(x, KL_E_INVALID_INPUT, "invalid_input", err.msg);
    }
    if (op->kind == KL_SIGNUP_RESET || op->kind == KL_SIGNUP_CONFIRM) {
        /* reject an invalid token before spending time on a password hash */
        struct kl_mail_token t = {.purpose = op->kind == KL_SIGNUP_RESET ? KL_MAIL_RESET : KL_MAIL_CONFIRM};
        enum kl_rc rc = kl_mail_token_check(o->store, NULL, op->token, op->arena, &t, &x->change.cmd.err);
        if (rc == KL_E_NOT_FOUND) {
            return reject_token(x);
        }
        KL_TRY(rc);
        if (t.user_exists) {
            x->signup_hashes[0] = t.password_hash;
            rc = kl_mail_token_requested(o->store, NULL, &t, op->arena, &x->change.cmd.err);
            x->signup_hashes[1] = kl_slice_eq(t.password_hash, x->signup_hashes[0]) ? KL_SLICE_NONE : t.password_hash;
            return rc == KL_E_NOT_FOUND ? KL_OK : rc;
        }
    }
    return KL_OK;
}

/* Validates the operation and submits it to the hashing pool, or directly to the metadata writer thread if it has no
 * password to hash. */
static enum kl_rc start_signup(struct signup *x) {
    struct kl_engine *e = x->change.cmd.engine;
    const struct kl_signup_op *op = x->op;
    struct kl_err err;
    KL_TRY(check_signup(x));
    bool defers_password = op->kind == KL_SIGNUP_EMAIL && e->options.signup.confirm_email && op->password.ptr == NULL;
    bool has_password = op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_CONFIRM || op->kind == KL_SIGNUP_RESET;
    if (!has_password || defers_password) {
        return kl__cmd_post(&x->change.cmd);
    }
    if (kl_password_check(&e->options.passwords, op->password, &err) != KL_OK) {
        return reject_signup(x, KL_E_INVALID_INPUT, "weak_password", err.msg);
    }
    x->job = (struct kl__hash_job){.run = hash_password,
        .cancelled = op->cancelled,
        .client = kl_throttle_address_key(e->modules->login_throttle, op->address)};
    return kl__hashing_post(e->modules->hashing, &x->job);
}

/* Generates a random (version 4) UUID as a user id, so that ids reveal nothing and cannot be guessed from each
 * other. */
static void generate_user_id(char ret[37]) {
    uint8_t uuid[16];
    kl_random_bytes(uuid, sizeof(uuid));
    uuid[6] = 0x40 | (uuid[6] & 0x0f);
    uuid[8] = 0x80 | (uuid[8] & 0x3f);
    kl_uuid_format(uuid, ret);
}

void kl_engine_signup(struct kl_engine_loop *l, struct kl_signup_op *op) {
    struct signup *x = KL_ARENA_NEW(op->arena, struct signup);
    op->code = NULL;
    if (x == NULL) {
        op->rc = kl_fail(&op->err, KL_E_NOMEM, "out of memory");
        op->done(op);
        return;
    }
    x->op = op;
    x->now_us = kl_clock_wall_us();
    x->change.cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = KL_SHARD_META,
        .apply = apply_signup,
        .finish = finish_signup,
        .reads_batch = true};
    x->change.loop = l;
    x->change.arena = op->kind == KL_SIGNUP_SET_METADATA ? op->arena : NULL;
    generate_user_id(x->new_id);
    enum kl_rc rc = start_signup(x); /* on success, another thread owns `x`, so it must not be accessed afterward */
    if (rc != KL_OK) {
        fail_signup(x, rc);
    }
}

/* ---- expired tokens ---- */

static enum kl_rc apply_sweep(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl_mail_tokens_sweep(w->engine->options.store, s->batch, NULL, &c->err);
}

void kl__mail_tokens_sweep(struct kl_engine *e) {
    struct kl__awaited sweep;
    struct kl_err err = {0};
    kl__awaited_init(&sweep, e, KL_SHARD_META, apply_sweep);
    if (kl__awaited_end(&sweep, kl__cmd_post(&sweep.cmd), &err) != KL_OK && !e->stopping) {
        kl_log_warn("auth", "could not remove expired email tokens: %s", err.msg);
    }
}
