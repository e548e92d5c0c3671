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
 * reveals whether an address has an account, because every request computes the same hashes and commits a token.
 *
 * Supabase's clients request links instead, which log in and set the password of the sign-up. They
 * can also request a magic link, which logs in to the address's account, or creates one without a password. */
#include "auth/mail_details.h"
#include "modules/state.h"
#include "modules/users/signup_apply.h"
#include "storage/writer/account_metadata.h"
#include "storage/writer/pool.h"
#include "txn/open.h"

#define ERASURE_POLL_MS 200

/* ---- completion (on the event loop) ---- */

static void fail_signup(struct kl__signup *x, enum kl_rc rc);

static void repeat_command(struct kl_task *task) {
    struct kl__signup *x = KL_CONTAINER_OF(task, struct kl__signup, poll.task);
    x->polls++;
    x->is_postponed = x->change.cmd.durable = false;
    kl_err_clear(&x->change.cmd.err);
    enum kl_rc rc = kl__cmd_post(&x->change.cmd);
    if (rc != KL_OK) {
        fail_signup(x, rc);
    }
}

/* Starts the erasure that the command has requested, if any. Returns true if the command will run again. */
static bool await_predecessor(struct kl__signup *x) {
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
    struct kl__signup *x = KL_CONTAINER_OF(task, struct kl__signup, change.cmd.task);
    struct kl_engine *e = x->change.cmd.engine;
    struct kl_signup_op *op = x->op;
    if (kl__account_change_continue(&x->change) || await_predecessor(x)) {
        return;
    }
    if (op->kind == KL_SIGNUP_GUESS && !x->is_guess_counted && x->change.cmd.rc == KL_OK) {
        x->is_guess_counted = true;
        repeat_command(&x->poll.task);
        return;
    }
    if (x->must_compare && x->change.cmd.rc == KL_OK) { /* a concurrent sign-up may have had the same password */
        x->must_compare = x->change.cmd.durable = false;
        enum kl_rc rc = kl__hashing_post(e->modules->hashing, &x->job);
        if (rc != KL_OK) {
            fail_signup(x, rc);
        }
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
        kl__account_changed(e, x->user);
    }
    if (op->rc == KL_OK && x->ends_sessions) {
        kl__open_end_user(e, x->user, false);
        if (e->options.listener.user_changed != NULL) {
            e->options.listener.user_changed(e->options.listener.ctx, x->user);
        }
    }
    op->user = x->user;
    op->has_ended_sessions = x->ends_sessions;
    op->done(op);
}

static void fail_signup(struct kl__signup *x, enum kl_rc rc) {
    if (x->change.cmd.err.msg[0] == '\0') {
        kl_fail(&x->change.cmd.err, rc, "the server is overloaded; try again");
    }
    x->change.cmd.rc = rc;
    x->change.cmd.task.run = finish_signup;
    kl_loop_post(x->change.cmd.loop, &x->change.cmd.task);
}

/* ---- before the commit ---- */

/* Returns true for a sign-up whose password takes effect when its link is opened. */
static bool stores_password(const struct kl__signup *x) {
    return x->op->kind == KL_SIGNUP_EMAIL && x->op->link.is_requested &&
           x->change.cmd.engine->options.signup.confirm_email;
}

/* Compares the password with those of the sign-up, hashes it, and submits the commit. Runs in the hashing pool. */
static void hash_password(struct kl__hash_job *j) {
    struct kl__signup *x = KL_CONTAINER_OF(j, struct kl__signup, job);
    int cost = x->change.cmd.engine->options.passwords.bcrypt_cost;
    enum kl_rc rc = j->rc;
    if (rc == KL_OK) {
        for (size_t i = 0; i < KL_LEN(x->signup_hashes) && !x->repeats_password; i++) {
            struct kl_slice hash = x->signup_hashes[i];
            /* The timing must not reveal a pending sign-up, which shows that the address has no account. */
            x->repeats_password =
                (hash.len > 0 || (i == 0 && stores_password(x))) && kl_password_verify(hash, x->op->password, cost);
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
static enum kl_rc check_placement(struct kl__signup *x, const struct kl_signup_options *o) {
    if (x->op->user.len > 0) {
        return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_input",
            "an anonymous account cannot change its placement; omit the access token to create another account");
    }
    for (size_t i = 0; i < o->n_placements; i++) {
        if (kl_slice_eq_str(x->op->placement, o->placements[i])) {
            return KL_OK;
        }
    }
    return kl__signup_reject(x, KL_E_PERMISSION_DENIED, "forbidden", "the placement is not in auth.signup_placements");
}

enum kl_rc kl__signup_check_purpose(struct kl__signup *x, enum kl_mail_purpose purpose) {
    const struct kl_signup_options *o = &x->change.cmd.engine->options.signup;
    if (purpose == KL_MAIL_CONFIRM && !o->allow_signup) {
        return kl__signup_reject(
            x, KL_E_PERMISSION_DENIED, "forbidden", "sign-up is disabled: auth.allow_signup is off");
    }
    if (purpose == KL_MAIL_LOGIN && !o->confirm_email) {
        return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_input", "magic links require auth.confirm_email");
    }
    return KL_OK;
}

/* Checks that the server's settings allow the operation, and validates its email address or token. Also converts the
 * address to lowercase. */
static enum kl_rc check_signup(struct kl__signup *x) {
    const struct kl_engine_options *o = &x->change.cmd.engine->options;
    struct kl_signup_op *op = x->op;
    struct kl_err err;
    if (op->kind == KL_SIGNUP_ANONYMOUS && !o->signup.allow_anonymous) {
        return kl__signup_reject(
            x, KL_E_PERMISSION_DENIED, "forbidden", "anonymous users are disabled: auth.allow_anonymous is off");
    }
    if (op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_RESEND || op->kind == KL_SIGNUP_CONFIRM) {
        KL_TRY(kl__signup_check_purpose(x, KL_MAIL_CONFIRM));
    }
    KL_TRY(kl__signup_check_purpose(x, op->kind == KL_SIGNUP_MAGIC_LINK ? KL_MAIL_LOGIN : op->link.purpose));
    if (op->placement.ptr != NULL) {
        KL_TRY(check_placement(x, &o->signup));
    }
    if (op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_RECOVER || op->kind == KL_SIGNUP_CHANGE_EMAIL ||
        op->kind == KL_SIGNUP_CREATE || op->kind == KL_SIGNUP_RESEND || op->kind == KL_SIGNUP_MAGIC_LINK ||
        op->kind == KL_SIGNUP_GUESS || op->email.len > 0) {
        if (kl_email_check(op->email, &err) != KL_OK) {
            return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_email", err.msg);
        }
        op->email = kl_email_lower(op->email, op->arena);
        KL_TRY_ALLOC(op->email.ptr != NULL, &x->change.cmd.err);
    }
    if (op->metadata.len > 0 && kl__account_metadata_parse(op->metadata, op->arena, &op->metadata, &err) != KL_OK) {
        return kl__signup_reject(x, KL_E_INVALID_INPUT, "invalid_input", err.msg);
    }
    if (op->app_metadata.len > 0) {
        KL_TRY(kl__account_metadata_parse(op->app_metadata, op->arena, &x->change.app_metadata, &x->change.cmd.err));
    }
    if (stores_password(x)) {
        struct kl_mail_link pending;
        KL_TRY(kl_pending_signup_get(o->store, NULL, op->email, op->arena, &pending, &x->change.cmd.err));
        x->signup_hashes[0] = pending.token.password_hash;
    }
    if (op->kind == KL_SIGNUP_RESET || op->kind == KL_SIGNUP_CONFIRM) {
        /* reject an invalid token before spending time on a password hash */
        struct kl_mail_token t = {.purpose = op->kind == KL_SIGNUP_RESET ? KL_MAIL_RESET : KL_MAIL_CONFIRM};
        enum kl_rc rc = kl_mail_token_check(o->store, NULL, op->token, op->arena, &t, &x->change.cmd.err);
        if (rc == KL_E_NOT_FOUND) {
            return kl__signup_reject_token(x);
        }
        KL_TRY(rc);
        if (t.user_exists) {
            x->signup_hashes[0] = t.password_hash;
            rc = kl_mail_token_requested(o->store, NULL, &t, op->arena, &x->change.cmd.err);
            x->signup_hashes[1] = kl_slice_eq(t.password_hash, x->signup_hashes[0]) ? KL_SLICE_NONE : t.password_hash;
            return kl_ignore_missing(rc);
        }
    }
    return KL_OK;
}

/* Validates the operation and submits it to the hashing pool, or directly to the metadata writer thread if it has no
 * password to hash. */
static enum kl_rc start_signup(struct kl__signup *x) {
    struct kl_engine *e = x->change.cmd.engine;
    const struct kl_signup_op *op = x->op;
    struct kl_err err;
    KL_TRY(check_signup(x));
    bool defers_password = op->kind == KL_SIGNUP_EMAIL && e->options.signup.confirm_email && op->password.ptr == NULL;
    bool has_password = op->kind == KL_SIGNUP_EMAIL || op->kind == KL_SIGNUP_CONFIRM || op->kind == KL_SIGNUP_RESET ||
                        op->password.ptr != NULL;
    if (!has_password || defers_password) {
        return kl__cmd_post(&x->change.cmd);
    }
    if (kl_password_check(&e->options.passwords, op->password, &err) != KL_OK) {
        kl__signup_reject(x, KL_E_INVALID_INPUT, "weak_password", err.msg);
        kl_err_set_mark(&x->change.cmd.err, err.mark);
        return KL_E_INVALID_INPUT;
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
    KL_ASSERT_ON_LOOP(l->loop);
    struct kl__signup *x = KL_ARENA_NEW(op->arena, struct kl__signup);
    op->code = NULL;
    if (x == NULL) {
        op->rc = kl_fail_memory(&op->err);
        op->done(op);
        return;
    }
    x->op = op;
    x->now_us = kl_clock_wall_us();
    x->change.cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = KL_SHARD_META,
        .apply = kl__signup_apply,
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
