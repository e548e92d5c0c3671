/* Endpoints under /v1/api/auth with which users create, recover, change and delete their accounts.
 *
 * kl_engine_signup changes the account. If the operation establishes that the caller is the account's user, a login
 * follows. */
#include "modules/users/signup.h"
#include "net/core/feed_wait.h"
#include "net/routes/routes.h"

#include <openssl/crypto.h>

#define BODY_MAX 32768 /* escapes can make metadata six times as long */

/* ---- responses ---- */

static void respond_session(struct kl_auth_op *login) {
    struct kl_net__request *r = login->ctx;
    struct kl_msg_user user;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (login->rc != KL_OK) {
        kl_net__respond_auth_error(r, login->rc, login->code, &login->err);
        return;
    }
    const struct kl_msg_login_response session = kl_net__login_response(r, login, &user);
    kl_msg_put_signup_response(
        &r->out, &(struct kl_msg_signup_response){.session = &session, .message = KL_S("You have signed up.")});
    kl_net__respond_json(r, 200);
}

static void respond_message(struct kl_net__request *r, const char *message) {
    kl_buf_clear(&r->out);
    kl_msg_put_message_response(&r->out, &(struct kl_msg_message_response){.message = kl_slice_str(message)});
    kl_net__respond_json(r, 200);
}

static void log_in(struct kl_net__request *r) {
    if (kl_net__check_serving(r)) {
        kl_net__submit_auth(r, &kl_net__auth(r)->op);
    }
}

/* Completes a sign-up operation. Logs the user in if the operation returned one, and otherwise responds that an email
 * is being sent. */
static void on_signup_done(struct kl_signup_op *op) {
    struct kl_net__request *r = op->ctx;
    if (op->password.len) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    if (op->rc != KL_OK) {
        kl_net__respond_auth_error(r, op->rc, op->code, &op->err);
        return;
    }
    if (op->kind == KL_SIGNUP_SET_METADATA) {
        kl_buf_clear(&r->out);
        kl_msg_put_metadata_response(&r->out, &(struct kl_msg_metadata_response){.data = op->metadata});
        kl_net__respond_json(r, 200);
        return;
    }
    if (op->kind == KL_SIGNUP_CHANGE_EMAIL || op->kind == KL_SIGNUP_CONFIRM_CHANGE) {
        respond_message(r, op->user.len > 0 ? "Your address has changed."
                                            : "If the address is available, a confirmation email is being sent.");
        return;
    }
    if (op->user.len > 0) {
        kl_net__auth(r)->op = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
            .user = op->user,
            .proof = "by sign-up or an email link",
            .done = op->kind == KL_SIGNUP_EMAIL ? respond_session : NULL};
        r->credentials.attempt = &kl_net__auth(r)->op;
        if (op->kind == KL_SIGNUP_RESET) { /* a reset revokes the earlier tokens */
            kl_net__after_feed(r, KL_FEED_CONFIRMED, log_in);
        } else {
            log_in(r);
        }
        return;
    }
    if (op->kind == KL_SIGNUP_EMAIL) {
        kl_msg_put_signup_response(
            &r->out, &(struct kl_msg_signup_response){
                         .message = KL_S("A confirmation email is being sent. Open its link to finish signing up.")});
        kl_net__respond_json(r, 200);
    } else {
        respond_message(r, "If an account exists for this address, a password reset email is being sent.");
    }
}

/* ---- requests ---- */

/* Applies the hourly limit on requests that create an account or send an email, in addition to the login limit.
 * Responds and returns false if it is exceeded. */
static bool admit_hourly(struct kl_net__request *r) {
    const struct kl_net *n = r->loop->net;
    if (r->local || kl_limiter_take(n->signups, kl_ip_limit_key(&r->ip), r->start_ns)) {
        return true;
    }
    struct kl_err err = {0};
    kl_fail(&err, KL_E_RATE_LIMIT, "too many sign-up or email requests from this address; try again later");
    r->response.retry_s = 3600 / n->options.max_signups_per_ip_per_hour + 1;
    kl_net__respond_auth_error(r, KL_E_RATE_LIMIT, "rate_limited", &err);
    return false;
}

void kl_net__submit_signup(struct kl_net__request *r, const struct kl_signup_op *request) {
    bool is_admin =
        request->kind == KL_SIGNUP_CREATE || (request->kind == KL_SIGNUP_UPDATE && request->session == NULL);
    bool may_send = request->email.ptr != NULL && !kl_signup_uses_link(request->kind);
    if ((request->kind == KL_SIGNUP_ANONYMOUS || may_send) && !is_admin && !admit_hourly(r)) {
        return;
    }
    struct kl_signup_op *op = KL_ARENA_NEW(&r->arena, struct kl_signup_op);
    if (op == NULL) {
        kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    *op = *request;
    op->address = kl_ip_limit_key(&r->ip);
    op->client_ip = kl_slice_str(r->ip_text);
    op->is_local = r->local;
    op->max_client_mails_per_hour = r->loop->net->options.max_signups_per_ip_per_hour;
    op->cancelled = &r->exec.cancelled;
    op->arena = &r->arena;
    op->done = op->done != NULL ? op->done : on_signup_done;
    op->ctx = r;
    kl_net__request_hold(r);
    kl_engine_signup(r->loop->engine, op);
}

/* Sets *ret to the user of the request's bearer token, or to an empty name if the request has no token. If the token is
 * invalid, responds with an error and returns false. Ignoring the token would create a new account, and the user would
 * lose the rows of the old one. */
static bool identify_caller(struct kl_net__request *r, struct kl_slice *ret) {
    struct kl_net__identity identity = {0};
    if (r->headers.authorization.len > 0) {
        struct kl_slice token = kl_auth_scheme(r->headers.authorization, "Bearer");
        enum kl_rc rc = token.len > 0
                            ? kl_net__check_token(r->loop, token, r->local, &r->arena, &identity, &r->exec.err)
                            : kl_fail(&r->exec.err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
        if (rc != KL_OK) {
            kl_net__respond_failure(r, rc, &r->exec.err);
            return false;
        }
    }
    *ret = identity.user;
    return true;
}

void kl_net__auth_signup(struct kl_net__request *r) {
    struct kl_msg_signup_request m;
    struct kl_slice user;
    if (kl_net__read_login(r, BODY_MAX, kl_msg_shape_signup_request(), &m) && identify_caller(r, &user)) {
        kl_net__submit_signup(r, &(struct kl_signup_op){.kind = KL_SIGNUP_EMAIL,
                                     .email = m.email,
                                     .password = m.password,
                                     .metadata = m.data,
                                     .placement = m.placement,
                                     .user = user});
    }
}

void kl_net__auth_anonymous(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__submit_signup(r, &(struct kl_signup_op){.kind = KL_SIGNUP_ANONYMOUS});
    }
}

void kl_net__auth_confirm(struct kl_net__request *r) {
    struct kl_msg_confirm_request m;
    struct kl_slice user;
    if (kl_net__read_login(r, BODY_MAX, kl_msg_shape_confirm_request(), &m) && identify_caller(r, &user)) {
        kl_net__submit_signup(r,
            &(struct kl_signup_op){.kind = KL_SIGNUP_CONFIRM, .token = m.token, .password = m.password, .user = user});
    }
}

void kl_net__auth_recover(struct kl_net__request *r) {
    struct kl_msg_recover_request m;
    if (kl_net__read_login(r, BODY_MAX, kl_msg_shape_recover_request(), &m)) {
        kl_net__submit_signup(r, &(struct kl_signup_op){.kind = KL_SIGNUP_RECOVER, .email = m.email});
    }
}

void kl_net__auth_reset(struct kl_net__request *r) {
    struct kl_msg_reset_request m;
    if (kl_net__read_login(r, BODY_MAX, kl_msg_shape_reset_request(), &m)) {
        kl_net__submit_signup(
            r, &(struct kl_signup_op){.kind = KL_SIGNUP_RESET, .token = m.token, .password = m.password});
    }
}

/* ---- changes to the caller's own account ---- */

static void on_dropped(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc == KL_OK) {
        respond_message(r, "Your account has been deleted.");
    } else {
        kl_net__respond_failure(r, x->rc, &x->err);
    }
}

/* A request that waits for the verification of the caller's password. Allocated in the request's arena. */
struct account_change {
    struct kl_auth_op login;
    bool deletes;
    struct kl_slice email; /* the new address, unless the account is deleted */
    struct kl_exec_part drop;
    struct kl_val user;
};

/* Performs the change. DROP USER runs in the caller's name, with the role that the statement requires. */
static void apply_change(struct kl_net__request *r, struct account_change *c) {
    if (!c->deletes) {
        kl_net__submit_signup(r, &(struct kl_signup_op){.kind = KL_SIGNUP_CHANGE_EMAIL,
                                     .email = c->email,
                                     .user = r->session.user,
                                     .verified_epoch = c->login.record.token_epoch});
        return;
    }
    c->user = kl_val_text(r->session.user);
    c->drop = (struct kl_exec_part){KL_S("DROP USER $1"), &c->user, 1};
    kl_net__clear_exec(r);
    r->exec.session = r->session;
    r->exec.session.role = KL_ROLE_DBA;
    r->exec.is_server_sql = true;
    r->exec.parts = &c->drop;
    r->exec.n_parts = 1;
    r->exec.sink = kl_net__results_init(&kl_net__auth(r)->results, r);
    r->exec.arena = &r->arena;
    r->exec.done = on_dropped;
    r->exec.ctx = r;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, &r->exec);
}

/* Continues if the password is correct. A wrong one is not status 401, to which clients respond with a new token. */
static void on_password_verified(struct kl_auth_op *login) {
    struct kl_net__request *r = login->ctx;
    if (login->password.len > 0) {
        OPENSSL_cleanse((char *)login->password.ptr, login->password.len);
    }
    if (!kl_net__request_release(r) || !kl_net__check_serving(r)) {
        return;
    }
    if (login->rc == KL_OK) {
        apply_change(r, KL_CONTAINER_OF(login, struct account_change, login));
    } else if (login->rc == KL_E_INVALID_CREDENTIALS) {
        kl_net__respond_error(r, 403, "wrong_password", "the current password is wrong or missing");
    } else {
        r->response.retry_s = login->retry_s;
        kl_net__respond_auth_error(r, login->rc, login->code, &login->err);
    }
}

/* Checks the caller's role, and the password if the account has one, before apply_change. */
static void begin_change(struct kl_net__request *r, struct kl_slice password, const struct account_change *change) {
    struct account_change *c = KL_ARENA_NEW(&r->arena, struct account_change);
    struct kl_err *err = &r->exec.err;
    struct kl_user u;
    if (c == NULL) {
        kl_net__respond_failure(r, kl_fail_memory(err), err);
        return;
    }
    *c = *change;
    enum kl_rc rc = kl_user_get(r->loop->net->options.store, r->session.user, &r->arena, &u, err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, err);
    } else if (u.role != KL_ROLE_USER) {
        kl_net__respond_error(r, 403, "forbidden", "this request requires the role user; use ALTER USER or DROP USER");
    } else if (u.password_hash.len == 0 && u.auth_type == KL_AUTH_PASSWORD) {
        kl_net__respond_error(r, 403, "wrong_password", "this account has no password yet; set one first");
    } else if (u.password_hash.len == 0) {
        apply_change(r, c);
    } else {
        c->login = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
            .verify_only = true,
            .user = u.id,
            .password = password.ptr != NULL ? password : KL_S(""),
            .address = kl_ip_limit_key(&r->ip),
            .cancelled = &r->exec.cancelled,
            .arena = &r->arena,
            .done = on_password_verified,
            .ctx = r};
        kl_net__request_hold(r);
        kl_engine_auth(r->loop->engine, &c->login);
    }
}

/* Parses the body of an authenticated request. Responds and returns false if it is invalid. */
static bool read_body(struct kl_net__request *r, const struct kl_msg_shape *shape, void *ret) {
    enum kl_rc rc = kl_net__read_json(r, BODY_MAX, shape, ret, &r->exec.err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &r->exec.err);
    }
    return rc == KL_OK;
}

static void change_email(struct kl_net__request *r) {
    struct kl_msg_change_email_request m;
    if (read_body(r, kl_msg_shape_change_email_request(), &m)) {
        begin_change(r, m.password, &(struct account_change){.email = m.email});
    }
}

void kl_net__auth_change_email(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__authenticate(r, change_email);
    }
}

static void confirm_change(struct kl_net__request *r) {
    struct kl_msg_confirm_change_request m;
    if (read_body(r, kl_msg_shape_confirm_change_request(), &m)) {
        kl_net__submit_signup(
            r, &(struct kl_signup_op){.kind = KL_SIGNUP_CONFIRM_CHANGE, .token = m.token, .user = r->session.user});
    }
}

void kl_net__auth_confirm_change(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__authenticate(r, confirm_change);
    }
}

static void set_metadata(struct kl_net__request *r) {
    struct kl_msg_metadata_request m;
    if (read_body(r, kl_msg_shape_metadata_request(), &m)) {
        kl_net__submit_signup(
            r, &(struct kl_signup_op){.kind = KL_SIGNUP_SET_METADATA, .metadata = m.data, .user = r->session.user});
    }
}

void kl_net__auth_metadata(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__authenticate(r, set_metadata);
    }
}

static void delete_account(struct kl_net__request *r) {
    const struct kl_net_supabase *supabase = &r->loop->net->options.supabase;
    struct kl_msg_delete_account_request m;
    if (supabase->enabled && !supabase->self_deletion) { /* schemas for Supabase assume that only a backend can */
        kl_net__respond_error(r, 403, "forbidden",
            "users cannot delete their accounts while the Supabase API is enabled, unless supabase.self_deletion is "
            "set");
    } else if (read_body(r, kl_msg_shape_delete_account_request(), &m)) {
        begin_change(r, m.password, &(struct account_change){.deletes = true});
    }
}

void kl_net__auth_delete_account(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__authenticate(r, delete_account);
    }
}
