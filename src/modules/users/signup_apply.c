/* The changes of accounts for each kind of sign-up operation. Runs on the metadata writer thread, possibly several
 * times for one operation (account_change.h). See signup.c for the design, and signup_mail.h for the emails. */
#include "modules/users/signup_apply.h"
#include "auth/identity.h"
#include "auth/mail_code.h"
#include "auth/password_account.h"
#include "auth/self_deleted.h"
#include "auth/supabase.h"
#include "catalog/tag_map.h"
#include "modules/users/audit.h"
#include "modules/users/signup_mail.h"
#include "storage/writer/erased.h"

#include <stdio.h>

#define ERASURE_POLLS_MAX 40

kl_failure kl__signup_reject(struct kl__signup *x, enum kl_rc rc, const char *code, const char *message) {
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

static bool is_by_admin(const struct kl_signup_op *op) {
    return op->kind == KL_SIGNUP_CREATE || (op->kind == KL_SIGNUP_UPDATE && op->session == NULL);
}

/* Fails if a mail scanner may have caused the operation. Every link calls this before it removes anything. */
static enum kl_rc check_confirmed(struct kl__signup *x, enum kl_link_loss loss) {
    struct kl_signup_op *op = x->op;
    if (op->kind == KL_SIGNUP_OPEN_LINK && !op->link.is_confirmed) {
        op->link.unconfirmed_loss = loss;
        return kl_fail(&x->change.cmd.err, KL_E_INVALID_INPUT, "the link needs a confirmation");
    }
    return KL_OK;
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
    KL_TRY_ALLOC(x->user.ptr != NULL, &x->change.cmd.err);
    enum kl_rc rc = kl__account_save(&x->change, w, u, x->metadata);
    return rc == KL_E_EXISTS ? kl__signup_reject(x, rc, "user_exists",
                                   "an account with this email address already exists; log in instead")
                             : rc;
}

/* Records how the operation has obtained the new address of `u`: from an email token, an administrator, or the user. */
static enum kl_rc record_proof(struct kl__signup *x, struct kl__writer *w, struct kl_user *u) {
    bool is_proved =
        ((x->op->token.len > 0 || kl_signup_uses_link(x->op->kind)) && !x->is_unproved) || is_by_admin(x->op);
    return kl_user_set_email_proved(u, is_proved, &w->scratch, &x->change.cmd.err);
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
        return kl__signup_send_signup_link(x, w, s);
    }
    rc = kl_user_by_email(NULL, s->batch, op->email, &w->scratch, &holder, &x->change.cmd.err);
    if (rc == KL_OK && !t.user_exists && kl_tokens_supabase_url(w->engine->options.tokens) != NULL) {
        KL_TRY(kl__signup_send_mail(x, w, s, NULL, &t)); /* see kl__signup_send_signup_link */
    }
    if (rc == KL_OK) {
        return kl__signup_send_reset(x, w, s, "exists", &holder);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl__signup_send_mail(x, w, s, "confirm", &t);
    }
    return rc;
}

/* Sets t->user to the account that an email confirmation completes. An existing anonymous account is used only if the
 * caller proves that it signed up from that account, by presenting the account's access token or repeating the sign-up
 * password. Otherwise an attacker could sign up with a victim's address from an anonymous account, and still have a
 * session in that account after the victim confirms. Without that proof, a native confirmation fails, because a new
 * account would take the address and leave the anonymous account's rows unreachable. */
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
    if (t->user_exists && x->op->kind == KL_SIGNUP_CONFIRM) {
        enum kl_rc rc = find_anonymous(x, w, s, t, &(struct kl_user){0});
        if (rc == KL_OK) {
            return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "wrong_device",
                "this sign-up was started as a guest; open the link on the device where you signed up, or sign up "
                "again here for a new, empty account");
        }
        KL_TRY(kl_ignore_missing(rc));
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
        return kl_ignore_missing(rc);
    }
    if (kl__is_erased(w->engine, old.id)) {
        x->is_postponed = kl_cat_account_table(w->cat) != NULL && x->polls < ERASURE_POLLS_MAX;
        return KL_OK;
    }

    KL_TRY(check_confirmed(x, KL_LINK_LOSS_DELETED_ACCOUNT));
    const struct kl_slice id = kl_arena_dup(x->op->arena, old.id);
    KL_TRY_ALLOC(id.ptr != NULL, &x->change.cmd.err);
    old.email = KL_SLICE_NONE; /* otherwise the erasure would delete the address's tokens, including this one */
    kl_user_put(s->batch, &old);
    kl__erasure_request(w->engine, s->batch, id, &x->erasure);
    x->is_postponed = true;
    return KL_OK;
}

/* Uses a valid confirmation token, and completes its account with x->hash and `metadata`. */
static enum kl_rc confirm_signup(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_mail_token t, struct kl_slice metadata) {
    const struct kl_mail_token used = t;
    KL_TRY(find_signup(x, w, s, &t));
    if (w->engine->options.signup.confirm_email && x->change.row == NULL) {
        KL_TRY(erase_predecessor(x, w, s, t.email));
        if (x->is_postponed) {
            return KL_OK;
        }
    }
    if (kl_cat_account_table(w->cat) != NULL) {
        x->metadata = metadata;
    }
    kl_mail_token_remove(s->batch, &used);

    struct kl_user u;
    enum kl_rc rc = find_anonymous(x, w, s, &t, &u);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    return complete_user(x, w, &t, &u);
}

static enum kl_rc apply_confirm(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_mail_token t = {.purpose = KL_MAIL_CONFIRM};
    struct kl_mail_details details;
    enum kl_rc rc = kl_mail_token_check(NULL, s->batch, x->op->token, &w->scratch, &t, &x->change.cmd.err);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    KL_TRY(kl_mail_token_details(s->batch, &t, &w->scratch, &details, &x->change.cmd.err));
    return confirm_signup(x, w, s, t, details.metadata);
}

static enum kl_rc audit_change(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *action, struct kl_slice user) {
    const char *target = kl_arena_printf(&w->scratch, "user:%.*s", KL_FMT(user));
    KL_TRY_ALLOC(target != NULL, &x->change.cmd.err);
    kl__audit(s->batch, &(struct kl__audit_entry){.actor = is_by_admin(x->op) ? KL_S("service_role") : user,
                            .action = kl_slice_str(action),
                            .target = kl_slice_str(target),
                            .ip = x->op->client_ip,
                            .subject = user});
    return KL_OK;
}

/* Replaces the password of `u` with `hash`, which may be empty, and invalidates its sessions, agent tokens and email
 * tokens. Every link that removes credentials does so here. */
static enum kl_rc replace_credentials(struct kl__signup *x, struct kl_slice hash, struct kl_user *u) {
    KL_TRY(check_confirmed(x, KL_LINK_LOSS_CREDENTIALS));
    u->password_hash = hash;
    u->token_epoch++;
    x->changes_user = x->ends_sessions = true;
    return KL_OK;
}

/* Gives the account to the owner of its mailbox: sets the password to x->hash, which may be empty, and invalidates the
 * account's sessions, agent tokens and email tokens. If the address is unproved, also invalidates its signed URLs
 * and removes its linked identities. */
static enum kl_rc reset_credentials(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct kl_user *u) {
    KL_TRY(replace_credentials(x, kl_slice_str(x->hash), u));
    KL_TRY(audit_change(x, w, s, "RESET_PASSWORD", u->id));
    if (!kl_user_email_is_proved(u)) {
        KL_TRY(kl_user_record_expulsion(u, &w->scratch, &x->change.cmd.err));
    }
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
    if (!kl_slice_eq(u.id, t.user) || u.token_epoch != t.token_epoch || !kl__signup_may_reset(&u)) {
        return kl__signup_reject_token(x);
    }

    kl_mail_token_remove(s->batch, &t);
    return reset_credentials(x, w, s, &u);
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
    if (!kl__signup_may_reset(&u) || u.deleted_us != 0) {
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
        return kl__signup_send_change(x, w, s, &u);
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

/* A link that an operation uses, and the other requests for its address. */
struct link_use {
    struct kl_mail_link link, pending; /* the latter is the latest sign-up */
    struct kl_address_claim claim;
    bool has_claim;
    /* The link is opened with PKCE. A mail scanner may do that, so the link stays valid until a code is exchanged. */
    bool awaits_exchange;
    /* The link's requester exchanges its code, and so has the mailbox. No other request can dispute the link then. */
    bool is_by_requester;
};

/* Removes the token of a link, and the waiting flow that the link has completed, if any. */
static void remove_link(const struct kl__signup *x, struct kl__shard *s, const struct link_use *l) {
    kl_mail_token_remove(s->batch, &l->link.token);
    if (x->op->link.redirect_to.len > 0) {
        kl_waiting_flow_remove(s->batch, &l->link.token, x->op->address);
    } else if (x->op->kind == KL_SIGNUP_EXCHANGE && !l->is_by_requester) {
        kl_waiting_flow_remove(s->batch, &l->link.token, x->op->link.opener);
    }
}

/* Creates the account of a magic link, without a password. Unless the link's requester does so, its metadata is that
 * which all pending requests agree on. */
static enum kl_rc create_for_link(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    const struct kl_mail_token *t = &l->link.token;
    if (x->change.row == NULL) {
        KL_TRY(erase_predecessor(x, w, s, t->email));
        if (x->is_postponed) {
            return KL_OK;
        }
    }
    struct kl_user u;
    enum kl_rc rc = find_anonymous(x, w, s, t, &u);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    if (l->is_by_requester) {
        x->metadata = l->link.details.metadata;
    } else {
        x->metadata = kl_slice_eq(l->claim.user, KL__MAGIC_LINK_CLAIMANT) ? l->claim.metadata : KL_SLICE_NONE;
    }
    remove_link(x, s, l);
    return complete_user(x, w, t, &u);
}

static enum kl_rc return_user(struct kl__signup *x, const struct kl_user *u) {
    x->user = kl_arena_dup(x->op->arena, u->id);
    return x->user.ptr != NULL ? KL_OK : kl_fail_memory(&x->change.cmd.err);
}

/* Lets a magic link or recovery link log in, after expelling any other person who may hold the account. */
static enum kl_rc open_account(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l, struct kl_user *u) {
    if (l->awaits_exchange) {
        return KL_OK;
    }
    remove_link(x, s, l);
    if (kl__signup_link_resets(w, u)) {
        return reset_credentials(x, w, s, u);
    }
    return return_user(x, u);
}

/* Uses a magic link. A link for a new address also opens an account that has been created since, because the recipient
 * may have opened a stranger's link first. */
static enum kl_rc apply_magic_link(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    const struct kl_mail_token *t = &l->link.token;
    struct kl_user u;
    enum kl_rc rc = kl_user_by_email(NULL, s->batch, t->email, &w->scratch, &u, &x->change.cmd.err);
    if (rc == KL_E_NOT_FOUND && !t->user_exists && w->engine->options.signup.allow_signup) {
        return l->awaits_exchange ? KL_OK : create_for_link(x, w, s, l);
    }
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);

    /* The holder of an unproved account must not be able to invalidate the link by changing the password. */
    bool is_current = u.token_epoch == t->token_epoch || !kl_user_email_is_proved(&u);
    if (!kl__signup_may_open(&u) || !is_current || (t->user_exists && !kl_slice_eq(u.id, t->user))) {
        return kl__signup_reject_token(x);
    }
    return open_account(x, w, s, l, &u);
}

/* Returns true if the person who has chosen the credentials of an undisputed link is the one who uses it. Its recipient
 * or a mail scanner may otherwise open it for an attacker, so the address stays unproved. Without PKCE, only the client
 * address of a sign-up can show this. */
static bool proves_address(const struct kl__signup *x, const struct link_use *l) {
    const struct kl_slice requester = l->link.details.requester;
    bool is_same_client = l->link.token.purpose == KL_MAIL_CONFIRM && kl_slice_eq(requester, x->op->address);
    return requester.len > 0 && (l->is_by_requester || is_same_client);
}

/* Returns what remains of a link that has just taken effect: a link that only logs in to the resulting account, and
 * ends with that account's token epoch. */
static enum kl_rc describe_used_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct link_use *l, struct kl_mail_link *ret) {
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, x->user, &w->scratch, &u, &x->change.cmd.err));
    ret->token = l->link.token;
    ret->token.user = u.id;
    ret->token.token_epoch = u.token_epoch;
    ret->token.password_hash = KL_SLICE_NONE;
    if (ret->token.purpose == KL_MAIL_LOGIN) {
        ret->token.user_exists = true; /* it must not create or open another account */
    }

    /* A magic link or recovery link is never marked as applied, so each use checks again if the address is proved. */
    ret->details = (struct kl_mail_details){.is_link = true,
        .is_applied = ret->token.purpose == KL_MAIL_CONFIRM || ret->token.purpose == KL_MAIL_CHANGE,
        .challenge = x->op->link.challenge,
        .session = l->link.details.session};
    bool is_own_flow = kl_slice_eq(l->link.details.challenge, x->op->link.challenge);
    if (is_own_flow) { /* a waiting flow has not chosen the password */
        ret->details.requester = l->link.details.requester;
    }
    return KL_OK;
}

/* Keeps a link that has just taken effect, if it awaits the exchange of a code. */
static enum kl_rc keep_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    if (!l->awaits_exchange || x->is_postponed) {
        return KL_OK;
    }
    struct kl_mail_link kept;
    KL_TRY(describe_used_link(x, w, s, l, &kept));
    kl_mail_link_put(s->batch, &kept);
    return KL_OK;
}

/* Keeps the numeric code of a link that was just opened and used up, possibly by a mail scanner. The code gets a copy
 * of the link under a random hash. No token has that hash, so the link itself still works only once. */
static enum kl_rc keep_numeric_code(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    struct kl_mail_link copy;
    KL_TRY(describe_used_link(x, w, s, l, &copy));
    kl_random_bytes(copy.token.secret_hash, sizeof(copy.token.secret_hash));
    enum kl_rc rc = kl_mail_code_move(s->batch, &l->link.token, &copy.token, &x->change.cmd.err);
    if (rc == KL_E_NOT_FOUND) {
        return KL_OK;
    }
    KL_TRY(rc);
    kl_mail_link_put(s->batch, &copy);
    return KL_OK;
}

/* Uses the link of a sign-up. If other requests dispute it, it keeps its password only for its own requester. */
static enum kl_rc apply_signup_link(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    const struct kl_mail_token *t = &l->link.token;
    const struct kl_mail_details *details = &l->link.details;
    bool is_disputed = !kl_slice_eq(l->claim.user, t->user) || t->password_hash.len == 0 ||
                       !kl_slice_eq(t->password_hash, l->pending.token.password_hash);
    if (is_disputed && l->awaits_exchange) {
        enum kl_rc rc =
            kl_user_by_email(NULL, s->batch, t->email, &w->scratch, &(struct kl_user){0}, &x->change.cmd.err);
        KL_TRY(rc == KL_OK ? kl__signup_reject_token(x) : KL_OK);
        return kl_ignore_missing(rc);
    }

    struct kl_slice hash = t->password_hash, metadata = details->metadata;
    if (l->is_by_requester && details->own_password_hash.len > 0) {
        hash = details->own_password_hash;
    } else if (is_disputed) {
        hash = KL_S("");
        metadata = l->claim.metadata;
    } else {
        x->is_unproved = !proves_address(x, l);
    }
    snprintf(x->hash, sizeof(x->hash), "%.*s", KL_FMT(hash));
    KL_TRY(confirm_signup(x, w, s, *t, metadata));
    return keep_link(x, w, s, l);
}

/* Gives the address of a link to the account `u`, which has requested it. */
static enum kl_rc apply_change_link(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l, struct kl_user *u) {
    const struct kl_mail_token *t = &l->link.token;
    bool has_signup;
    KL_TRY(kl_magic_link_is_pending(s->batch, t->email, &w->scratch, &has_signup, &x->change.cmd.err));
    has_signup |= l->pending.token.expires_us > x->now_us;
    bool is_disputed = !l->is_by_requester && (has_signup || !kl_slice_eq(l->claim.user, t->user));
    if (is_disputed && l->awaits_exchange) {
        return KL_OK;
    }
    /* A recipient who has just signed up could mistake this email, from another person's account, for their own. */
    if (is_disputed && has_signup) {
        return kl__signup_reject(x, KL_E_EXISTS, "user_exists", "a sign-up with this address awaits its confirmation");
    }

    remove_link(x, s, l);
    u->password_hash = u->auth_type == KL_AUTH_ANONYMOUS ? t->password_hash : u->password_hash;
    if (is_disputed) { /* the account may be an attacker's, so only this link and recovery may open it */
        KL_TRY(replace_credentials(x, KL_SLICE_NONE, u));
    } else {
        x->is_unproved = !proves_address(x, l);
    }
    KL_TRY(set_email(x, w, s, t->email, u));
    if (is_disputed) {
        KL_TRY(kl_user_record_expulsion(u, &w->scratch, &x->change.cmd.err));
    }
    KL_TRY(save_user(x, w, u));
    return keep_link(x, w, s, l);
}

/* Logs in with a link that has taken effect. Its account may have an attacker's credentials, so a later request for the
 * address disputes the link, as it would have before. */
static enum kl_rc finish_applied_link(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l, struct kl_user *u) {
    bool is_chosen_by_caller = l->is_by_requester && proves_address(x, l);
    if (l->awaits_exchange || (l->has_claim && !is_chosen_by_caller)) {
        return open_account(x, w, s, l, u);
    }
    remove_link(x, s, l);
    if (proves_address(x, l)) {
        KL_TRY(kl_user_set_email_proved(u, true, &w->scratch, &x->change.cmd.err));
        kl_user_put(s->batch, u);
    }
    return return_user(x, u);
}

/* Reads the link of the operation and the other requests for its address, and selects the flow that it completes. */
static enum kl_rc find_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, struct link_use *ret) {
    struct kl_signup_op *op = x->op;
    struct kl_err *err = &x->change.cmd.err;
    const struct kl_mail_token *t = &ret->link.token;
    *ret = (struct link_use){.link.token.purpose = op->link.purpose};
    bool has_id = op->kind == KL_SIGNUP_EXCHANGE || op->kind == KL_SIGNUP_GUESS;
    if (!has_id && !kl_mail_link_id_of(op->token, &op->link.id)) {
        return kl__signup_reject_token(x);
    }
    enum kl_rc rc = kl_mail_link_get(NULL, s->batch, &op->link.id, &w->scratch, &ret->link, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && op->email.len > 0 && !kl_slice_ieq(op->email, t->email))) {
        return kl__signup_reject_token(x);
    }
    KL_TRY(rc);

    if (op->kind == KL_SIGNUP_EXCHANGE) {
        ret->is_by_requester = kl_slice_eq(op->link.challenge, ret->link.details.challenge);
    } else {
        KL_TRY(kl__signup_select_flow(x, w, s, t, &ret->link.details));
        ret->awaits_exchange = op->kind == KL_SIGNUP_OPEN_LINK && op->link.challenge.len > 0;
    }
    KL_TRY(kl_pending_signup_get(NULL, s->batch, t->email, &w->scratch, &ret->pending, err));
    rc = kl_address_claim_get(s->batch, t->email, &w->scratch, &ret->claim, err);
    ret->has_claim = rc == KL_OK;
    return kl_ignore_missing(rc);
}

/* Uses a link, and returns its account after confirming the sign-up or the new address, if any. */
static enum kl_rc use_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct link_use *l) {
    const struct kl_mail_token *t = &l->link.token;
    bool is_applied = l->link.details.is_applied;
    if (t->purpose == KL_MAIL_LOGIN) {
        return apply_magic_link(x, w, s, l);
    }
    if (t->purpose == KL_MAIL_CONFIRM && !is_applied) {
        return apply_signup_link(x, w, s, l);
    }

    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(s->batch, t->user, &w->scratch, &u, &x->change.cmd.err);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    if (u.token_epoch != t->token_epoch || u.role != KL_ROLE_USER || !kl_user_can_login(&u) ||
        kl_session_is_revoked(s->batch, l->link.details.session)) {
        return kl__signup_reject_token(x);
    }
    if (t->purpose == KL_MAIL_CHANGE && !is_applied) {
        return apply_change_link(x, w, s, l, &u);
    }
    if (!kl__signup_may_open(&u) || !kl_slice_ieq(u.email, t->email)) {
        return kl__signup_reject_token(x);
    }
    return is_applied ? finish_applied_link(x, w, s, l, &u) : open_account(x, w, s, l, &u);
}

static enum kl_rc apply_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct link_use l;
    KL_TRY(find_link(x, w, s, &l));
    KL_TRY(use_link(x, w, s, &l));
    bool is_used_up_by_opening = x->op->kind == KL_SIGNUP_OPEN_LINK && !l.awaits_exchange && !x->is_postponed;
    return is_used_up_by_opening ? keep_numeric_code(x, w, s, &l) : KL_OK;
}

/* Uses the link of a numeric code. The first run only counts the guess, in a commit of its own, because a failed
 * command is rolled back, and a failed commit must not reveal a result. */
static enum kl_rc apply_guess(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s) {
    struct kl_signup_op *op = x->op;
    struct kl_tokens *tokens = w->engine->options.tokens;
    struct kl_err *err = &x->change.cmd.err;
    const struct kl_mail_guess guess = {
        .email = op->email, .client = op->is_local ? KL_SLICE_NONE : op->address, .time_us = x->now_us};
    if (!x->is_guess_counted) {
        return kl_mail_guess_count(tokens, s->batch, &guess, err);
    }

    struct kl_mail_code code = {.email = op->email};
    snprintf(code.text, sizeof(code.text), "%.*s", KL_FMT(op->token));
    enum kl_rc rc = kl_mail_code_find(tokens, s->batch, op->link.purposes, &code, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? kl__signup_reject_token(x) : rc);
    KL_TRY(kl__signup_check_purpose(x, code.purpose));
    op->link.purpose = code.purpose;
    op->link.id = code.link;
    KL_TRY(apply_link(x, w, s));
    return x->is_postponed ? KL_OK : kl_mail_guess_refund(tokens, s->batch, &guess, err);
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
    if (kl_session_is_revoked(s->batch, kl__signup_session_of(op)) ||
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
    return sends_link ? kl__signup_send_change(x, w, s, &u) : KL_OK;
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
    x->requester = x->op->address;
    x->is_unproved = x->mail_resets = false;
    if (x->metadata.len > 0 || x->change.app_metadata.len > 0) {
        KL_TRY(check_has_row(x, w));
    }

    switch (x->op->kind) {
    case KL_SIGNUP_CREATE:
        return apply_create(x, w, s);
    case KL_SIGNUP_UPDATE:
        return apply_update(x, w, s);
    case KL_SIGNUP_RESEND:
        return kl__signup_send_signup_link(x, w, s);
    case KL_SIGNUP_MAGIC_LINK:
        return kl__signup_send_magic_link(x, w, s);
    case KL_SIGNUP_USE_LINK:
    case KL_SIGNUP_OPEN_LINK:
    case KL_SIGNUP_EXCHANGE:
        return apply_link(x, w, s);
    case KL_SIGNUP_GUESS:
        return apply_guess(x, w, s);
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
        return kl__signup_send_recovery(x, w, s);
    case KL_SIGNUP_RESET:
        return apply_reset(x, w, s);
    case KL_SIGNUP_CHANGE_EMAIL:
    case KL_SIGNUP_CONFIRM_CHANGE:
        return apply_change(x, w, s);
    }
    return KL_OK;
}
