/* Endpoints under /v1/api/auth: login, code, refresh, logout, password, me, setup and status.
 *
 * Operations on passwords, revocations and users run through kl_engine_auth and complete on this event loop. The
 * request is held in the meantime. */
#include "auth/peek.h"
#include "net/core/feed_wait.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "oidc/link.h"

#include <openssl/crypto.h>

#define BODY_MAX 16384

/* An operation on an account may end its own login, and must still report its success. */
static void ignore_login(struct kl_net__request *r, int64_t now_ns) {}

const struct kl_net__endpoint kl_net__auth_endpoint = {
    .state_size = sizeof(struct kl_net__auth), .watch = ignore_login, .has_plain_errors = true};

static int status_of(enum kl_rc rc, const char *code) {
    static const struct {
        const char *code;
        int status;
    } table[] = {{"unauthorized", 401}, {"forbidden", 403}, {"setup_required", 428}, {"rate_limited", 429},
        {"already_configured", 409}, {"weak_password", 400}, {"invalid_user", 400}, {"user_exists", 409},
        {"invalid_input", 400}, {"placement_unavailable", 409}};
    for (size_t i = 0; code && i < sizeof table / sizeof table[0]; i++) {
        if (strcmp(code, table[i].code) == 0) {
            return table[i].status;
        }
    }
    return kl_rc_http_status(rc);
}

void kl_net__respond_auth_error(struct kl_net__request *r, enum kl_rc rc, const char *code, struct kl_err *err) {
    rc = kl_net__client_error(r, rc, err);
    int status = status_of(rc, code);
    if (!code || status >= 500) {
        kl_net__respond_failure(r, rc, err);
        return;
    }
    if (status == 429) {
        kl_net__add_retry(r);
    }
    kl_net__count_error(r, rc);
    kl_net__respond_error(r, status, code, err->msg);
}

/* ---- responses ---- */

static struct kl_msg_user user_of(const struct kl_user *u) {
    return (struct kl_msg_user){.id = u->id,
        .role = kl_role_name(u->role),
        .email = u->email,
        .is_anonymous = u->auth_type == KL_AUTH_ANONYMOUS,
        .created_at = u->created_us,
        .updated_at = u->updated_us};
}

/* Adds a Set-Cookie header. The cookie is marked Secure only if the browser used HTTPS, because browsers discard a
 * Secure cookie that arrives over plain HTTP. */
static void set_cookie(struct kl_net__request *r, const char *name, struct kl_slice value, int64_t expires_us) {
    struct kl_buf b = {0};
    kl_buf_printf(&b, "%s=", name);
    kl_buf_slice(&b, value);
    kl_buf_puts(&b, "; HttpOnly; SameSite=Strict; Path=/; Expires=");
    kl_http_date(&b, expires_us);
    if (r->loop->net->options.cookie_secure && r->https) {
        kl_buf_puts(&b, "; Secure");
    }
    kl_net__add_header(r, "set-cookie", kl_buf_view(&b));
    kl_buf_deinit(&b);
}

struct kl_msg_login_response kl_net__login_response(
    struct kl_net__request *r, const struct kl_auth_op *op, struct kl_msg_user *ret_user) {
    *ret_user = user_of(&op->record);
    set_cookie(r, "kalamdb_auth", op->access, op->access_expires_us);
    set_cookie(r, "kalamdb_refresh", op->refresh, op->refresh_expires_us);
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    return (struct kl_msg_login_response){.user = ret_user,
        .admin_ui_access = kl_role_is_admin(op->record.role),
        .expires_at = op->access_expires_us,
        .access_token = op->access,
        .refresh_token = op->refresh,
        .refresh_expires_at = op->refresh_expires_us};
}

static void respond_tokens(struct kl_net__request *r, const struct kl_auth_op *op) {
    struct kl_msg_user user;
    const struct kl_msg_login_response tokens = kl_net__login_response(r, op, &user);
    kl_msg_put_login_response(&r->out, &tokens);
    kl_net__respond_json(r, 200);
}

static struct kl_slice cookie(const struct kl_net__request *r, const char *name) {
    return kl_cookie_get(kl_net__header(r, "cookie"), name);
}

static struct kl_slice bearer(const struct kl_net__request *r) {
    return kl_auth_scheme(r->headers.authorization, "Bearer");
}

/* Returns true if the bearer token and the refresh cookie both have a claim, with different values. The cookies belong
 * to the browser's most recent login, which can precede the retry of an earlier user's logout. */
static bool differs_from_cookie(struct kl_net__request *r, const char *claim) {
    struct kl_tokens *tokens = r->loop->net->options.tokens;
    const struct kl_slice own = kl_tokens_peek(tokens, bearer(r), claim, &r->arena);
    const struct kl_slice other = kl_tokens_peek(tokens, cookie(r, "kalamdb_refresh"), claim, &r->arena);
    return own.len > 0 && other.len > 0 && !kl_slice_eq(own, other);
}

static void respond_logged_out(struct kl_net__request *r) {
    char storage[128];
    struct kl_buf text = kl_buf_on(storage, sizeof(storage));
    kl_buf_puts(&text, "Logged out successfully");
    if (r->missing_group >= 0) {
        kl_buf_printf(&text, ". Warning: " KL_UNCONFIRMED_WARNING, r->missing_group);
    }
    kl_msg_put_message_response(&r->out, &(struct kl_msg_message_response){.message = kl_buf_view(&text)});
    kl_net__respond_json(r, 200);
}

/* Completes an authentication operation: wipes its passwords from memory and sends the response for its kind. */
static void on_done(struct kl_auth_op *op) {
    struct kl_net__request *r = op->ctx;
    if (op->password.len) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (op->root_password.len) {
        OPENSSL_cleanse((char *)op->root_password.ptr, op->root_password.len);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    if (op->rc != KL_OK) {
        r->response.retry_s = op->retry_s;
        kl_net__respond_auth_error(r, op->rc, op->code, &op->err);
        return;
    }
    switch (op->kind) {
    case KL_AUTH_LOGIN:
    case KL_AUTH_REFRESH:
        respond_tokens(r, op);
        return;
    case KL_AUTH_LOGOUT:
        /* The cookies of the user's other sessions are deleted too, because the next person could use them. */
        if (!differs_from_cookie(r, "sub")) {
            set_cookie(r, "kalamdb_auth", KL_SLICE_NONE, 0);
            set_cookie(r, "kalamdb_refresh", KL_SLICE_NONE, 0);
        }
        kl_net__after_feed(r, KL_FEED_CONFIRMED, respond_logged_out);
        return;
    case KL_AUTH_SETUP: {
        const struct kl_msg_user user = user_of(&op->record);
        kl_msg_put_setup_response(&r->out,
            &(struct kl_msg_setup_response){.user = &user, .message = KL_S("Setup is complete. Log in to continue.")});
        break;
    }
    }
    kl_net__respond_json(r, 200);
}

void kl_net__submit_auth(struct kl_net__request *r, struct kl_auth_op *op) {
    op->loopback = r->local;
    op->client_ip = kl_slice_str(r->ip_text);
    op->agent = kl_arena_dup(&r->arena, kl_net__header(r, "user-agent"));
    op->address = kl_ip_limit_key(&r->ip);
    op->cancelled = &r->exec.cancelled;
    op->arena = &r->arena;
    op->done = op->done != NULL ? op->done : on_done;
    op->ctx = r;
    r->credentials.attempt = op;
    kl_net__request_hold(r);
    kl_engine_auth(r->loop->engine, op);
}

bool kl_net__admit_login(struct kl_net__request *r) {
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return false;
    }
    if (kl_net__admit_auth(r->loop, &r->ip)) {
        return true;
    }
    kl_net__add_retry(r);
    kl_net__count_error(r, KL_E_RATE_LIMIT);
    kl_net__respond_error(r, 429, "rate_limited", "too many authentication attempts from this address");
    return false;
}

bool kl_net__read_login(struct kl_net__request *r, size_t limit, const struct kl_msg_shape *shape, void *ret) {
    struct kl_err err = {0};
    if (!kl_net__admit_login(r)) {
        return false;
    }
    enum kl_rc rc = kl_net__read_json(r, limit, shape, ret, &err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
    }
    return rc == KL_OK;
}

/* ---- endpoints ---- */

const char *kl_net__container_command(const struct kl_net__request *r) {
    const struct kl_net__headers *h = &r->headers;
    bool is_proxied = h->forwarded_for.len > 0 || h->real_ip.len > 0 || h->forwarded.len > 0 || r->forwarded;
    return is_proxied ? NULL : r->loop->net->options.container_command;
}

/* Logs in as root with a one-time code. Accepts only requests from the local machine. A container cannot recognize its
 * host, whose requests arrive from an address that the engine chooses, so it accepts any client. */
static void log_in_by_code(struct kl_net__request *r, const struct kl_msg_login_request *m) {
    if (m->user.ptr || m->email.ptr || m->password.ptr) {
        kl_net__respond_error(
            r, 400, "invalid_input", "\"code\" cannot be combined with \"user\", \"email\" or \"password\"");
        return;
    }
    bool is_in_container = r->loop->net->options.container_command != NULL;
    bool may_use_code = r->local || is_in_container;
    if (!may_use_code || !kl_login_code_use(r->loop->net->codes, m->code, kl_clock_mono_ns())) {
        kl_net__count_error(r, KL_E_INVALID_CREDENTIALS);
        kl_net__respond_error(r, 401, "unauthorized",
            is_in_container ? "invalid login code: a code is valid once, for one minute; run `kalam ui` in the "
                              "server's container to get a new one"
                            : "invalid login code: a code is valid once, for one minute, on the server's machine; run "
                              "`kalam ui` to get a new one");
        return;
    }
    kl_net__auth(r)->op =
        (struct kl_auth_op){.kind = KL_AUTH_LOGIN, .user = KL_S("root"), .proof = "with a code of `kalam ui`"};
    kl_net__submit_auth(r, &kl_net__auth(r)->op);
}

/* Forwards a login to Raft group 0, which decides its result. If this node has rejected the password, group 0 hashes it
 * again, because this node's copy of the account may be stale. */
static void forward_login(struct kl_auth_op *op) {
    struct kl_net__request *r = op->ctx;
    if (op->password.len) {
        OPENSSL_cleanse((char *)op->password.ptr, op->password.len);
    }
    if (kl_net__request_release(r)) {
        r->credentials.password_digest = op->password_digest;
        kl_net__forward_to_group(r, 0);
    }
}

void kl_net__auth_login(struct kl_net__request *r) {
    struct kl_msg_login_request m;
    struct kl_err err = {0};
    if (!kl_net__read_login(r, BODY_MAX, kl_msg_shape_login_request(), &m)) {
        return;
    }
    bool is_in_group0 = kl__owns_global_data(kl_net__engine(r));
    if (m.code.len && !is_in_group0) {
        kl_net__forward_to_group(r, 0);
        return;
    }
    if (m.code.len) {
        log_in_by_code(r, &m);
        return;
    }
    if (!m.user.ptr == !m.email.ptr) {
        kl_fail(&err, KL_E_INVALID_INPUT, "Invalid JSON payload: %s",
            m.user.ptr ? "\"email\" cannot be combined with \"user\"" : "\"user\" is missing");
        kl_net__respond_failure(r, KL_E_INVALID_INPUT, &err);
        return;
    }
    struct kl_auth_op *op = &kl_net__auth(r)->op;
    *op = (struct kl_auth_op){.kind = KL_AUTH_LOGIN, .user = m.user, .email = m.email, .password = m.password};
    if (m.user.len > 0 && memchr(m.user.ptr, '@', m.user.len) != NULL) {
        op->email = m.user; /* login forms use one field for both the user name and the email address */
    }
    op->password_digest = r->credentials.password_digest;
    if (!is_in_group0) {
        op->verify_only = op->prepares = true;
        op->done = forward_login;
    }
    kl_net__submit_auth(r, op);
}

void kl_net__auth_code(struct kl_net__request *r) {
    char code[KL_LOGIN_CODE_BYTES + 1];
    if (!kl_net__admit_login(r)) {
        return;
    }
    if (!r->local || !kl_net__is_root_token(r->loop->net, bearer(r))) {
        kl_net__count_error(r, KL_E_INVALID_CREDENTIALS);
        kl_net__respond_error(r, 401, "unauthorized",
            "this endpoint requires the local root token and a connection from the server's machine");
        return;
    }
    kl_login_code_create(r->loop->net->codes, kl_clock_mono_ns(), code);
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    kl_msg_put_login_code(
        &r->out, &(struct kl_msg_login_code){.code = kl_slice_str(code), .expires_in_seconds = KL_LOGIN_CODE_S});
    OPENSSL_cleanse(code, sizeof code);
    kl_net__respond_json(r, 200);
}

static bool is_refresh_token(struct kl_net__request *r, struct kl_slice token) {
    struct kl_token_claims claims;
    return kl_tokens_verify(r->loop->net->options.tokens, token, &r->arena, &claims, NULL) == KL_OK &&
           claims.kind == KL_TOKEN_REFRESH;
}

/* A refresh token in the Authorization header takes precedence over the cookie, because the cookie belongs to the
 * browser's most recent login, which may have been made by another page. */
void kl_net__auth_refresh(struct kl_net__request *r) {
    if (!kl_net__admit_login(r)) {
        return;
    }
    struct kl_slice token = cookie(r, "kalamdb_refresh");
    if (!token.len || is_refresh_token(r, bearer(r))) {
        token = bearer(r);
    }
    if (!token.len) {
        kl_net__respond_error(r, 401, "unauthorized", "a refresh token is required");
        return;
    }
    kl_net__auth(r)->op = (struct kl_auth_op){.kind = KL_AUTH_REFRESH, .token = kl_arena_dup(&r->arena, token)};
    kl_net__submit_auth(r, &kl_net__auth(r)->op);
}

void kl_net__auth_logout(struct kl_net__request *r) {
    kl_net__set_anonymous(r);
    if (!kl_net__check_serving(r)) {
        return;
    }
    struct kl_slice token = bearer(r);
    if (!token.len) {
        token = cookie(r, "kalamdb_auth");
    }
    /* The cookie is needed if the bearer token has expired. */
    struct kl_slice refresh = differs_from_cookie(r, "sid") ? KL_SLICE_NONE : cookie(r, "kalamdb_refresh");
    struct kl_oidc *oidc = r->loop->net->options.oidc;
    struct kl_oidc_identity *identity =
        kl_oidc_is_provider_token(oidc, token) ? KL_ARENA_NEW(&r->arena, struct kl_oidc_identity) : NULL;
    enum kl_rc rc = identity ? kl_oidc_verify(oidc, token, &r->arena, identity, NULL) : KL_E_TOKEN_EXPIRED;
    if (rc != KL_OK && rc != KL_E_TOKEN_EXPIRED && kl_net__oidc_resolve_request(r, token, kl_net__auth_logout)) {
        return;
    }
    struct kl_user linked;
    if (rc == KL_OK &&
        kl_oidc_linked_account(r->loop->net->options.store, identity, &r->arena, &linked, NULL) == KL_OK) {
        identity->token.subject = linked.id; /* the token is cached under this account */
    }
    kl_net__auth(r)->op = (struct kl_auth_op){.kind = KL_AUTH_LOGOUT,
        .verified = rc == KL_OK ? &identity->token : NULL,
        .token = token.len ? kl_arena_dup(&r->arena, token) : KL_SLICE_NONE,
        .token2 = refresh.len ? kl_arena_dup(&r->arena, refresh) : KL_SLICE_NONE};
    kl_net__submit_auth(r, &kl_net__auth(r)->op);
}

void kl_net__auth_me(struct kl_net__request *r) {
    struct kl_net__identity identity;
    struct kl_user user;
    struct kl_err err = {0};
    kl_net__set_anonymous(r);
    struct kl_slice token = bearer(r);
    if (!token.len) {
        token = cookie(r, "kalamdb_auth");
    }
    enum kl_rc rc = token.len ? kl_net__check_token(r->loop, token, r->local, &r->arena, &identity, &err)
                              : kl_fail(&err, KL_E_MISSING_AUTHORIZATION, "Authentication required");
    if (rc == KL_OK) {
        rc = kl_user_get(r->loop->net->options.store, identity.user, &r->arena, &user, &err);
    }
    if ((rc != KL_OK || identity.has_new_email) && kl_net__oidc_resolve_request(r, token, kl_net__auth_me)) {
        return;
    }
    if (rc != KL_OK && token.len && !kl_net__is_caught_up(r)) {
        kl_net__when_caught_up(r, kl_net__auth_me);
        return;
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
        return;
    }
    const struct kl_msg_user shown = user_of(&user);
    kl_net__add_header(r, "cache-control", KL_S("no-store")); /* the SDK reads the server's time from this response */
    kl_msg_put_me_response(
        &r->out, &(struct kl_msg_me_response){
                     .user = &shown, .admin_ui_access = kl_role_is_admin(user.role), .epoch = user.token_epoch});
    kl_net__respond_json(r, 200);
}

/* Returns true unless the request comes from a web page of another origin. Any page can post to its visitor's machine,
 * and DNS rebinding can point any host name there. A local request must therefore use an IP address or "localhost" as
 * its host. */
static bool is_same_origin(const struct kl_net__request *r) {
    struct kl_slice origin = r->headers.origin, host = r->head.host;
    const char *const known = r->loop->net->options.public_origin;
    const char *sep = origin.len ? memmem(origin.ptr, origin.len, "://", 3) : NULL;
    struct kl_ip ip;
    if (!origin.len || (known && kl_origin_listed(origin, &known, 1))) {
        return true;
    }
    if (!sep || !kl_slice_ieq(kl_slice_from(origin, (size_t)(sep - origin.ptr) + 3), host)) {
        return false;
    }
    const char *port = memchr(host.ptr, ':', host.len);
    struct kl_slice name = kl_slice(host.ptr, port ? (size_t)(port - host.ptr) : host.len);
    return !r->local || kl_slice_ieq(name, KL_S("localhost")) || kl_ip_parse(host, &ip);
}

/* Returns how a local request has authenticated as root, or NULL if it has not. Consumes a one-time code. */
static const char *proof_of_root(struct kl_net__request *r) {
    if (!r->local) {
        return NULL;
    }
    if (kl_net__is_root_token(r->loop->net, bearer(r))) {
        return "with the local root token";
    }
    return kl_login_code_use(r->loop->net->codes, bearer(r), kl_clock_mono_ns()) ? "with a one-time code" : NULL;
}

/* Returns the reason why the configuration forbids a setup without credentials from this client, or NULL. */
static const char *check_setup_client(const struct kl_net__request *r) {
    if (r->loop->net->options.allow_remote_setup) {
        return NULL;
    }
    if (!r->loop->net->options.allow_local_setup) {
        return "setup without root's token or a one-time code is disabled; run kalam on the server's machine, and "
               "create an administrator with CREATE USER name WITH PASSWORD '...' ROLE dba";
    }
    return r->local ? NULL : "setup is only allowed from the server's machine";
}

void kl_net__auth_setup(struct kl_net__request *r) {
    struct kl_msg_setup_request m;
    struct kl_err err = {0};
    if (!kl_net__admit_login(r)) {
        return;
    }
    if (!is_same_origin(r)) {
        kl_net__respond_error(r, 403, "forbidden", "setup is not allowed from a page of another origin");
        return;
    }
    const char *proof = proof_of_root(r), *problem = proof == NULL ? check_setup_client(r) : NULL;
    if (problem != NULL) {
        kl_net__respond_error(r, 403, "forbidden", problem);
        return;
    }
    enum kl_rc rc = kl_net__read_json(r, BODY_MAX, kl_msg_shape_setup_request(), &m, &err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
        return;
    }
    kl_net__auth(r)->op = (struct kl_auth_op){.kind = KL_AUTH_SETUP,
        .user = m.user,
        .password = m.password,
        .root_password = m.root_password,
        .proof = proof,
        .email = m.email};
    kl_net__submit_auth(r, &kl_net__auth(r)->op);
}

/* ---- password change: runs ALTER USER, then logs in with the new password ---- */

static void log_in_again(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    OPENSSL_cleanse((char *)x->parts[0].sql.ptr, x->parts[0].sql.len);
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc != KL_OK) {
        kl_net__respond_failure(r, x->rc, &x->err);
        return;
    }
    kl_buf_clear(&r->out);
    kl_net__auth(r)->op =
        (struct kl_auth_op){.kind = KL_AUTH_LOGIN, .user = r->session.user, .password = kl_net__auth(r)->op.password};
    kl_net__submit_auth(r, &kl_net__auth(r)->op);
}

/* Builds the ALTER USER statement that changes the caller's password, and stores it in r->exec. */
static enum kl_rc build_password_statement(
    struct kl_net__request *r, struct kl_slice old, struct kl_slice password, struct kl_err *err) {
    const struct kl_slice parts[] = {
        KL_S("ALTER USER CURRENT_USER SET PASSWORD "), password, KL_S(" OLD PASSWORD "), old};
    struct kl_buf sql = {0};
    if (memchr(password.ptr, 0, password.len) || memchr(old.ptr, 0, old.len)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "password must not contain NUL characters");
    }
    for (size_t i = 0; i < KL_LEN(parts); i += 2) {
        kl_buf_slice(&sql, parts[i]);
        kl_buf_putc(&sql, '\'');
        for (size_t at = 0; at < parts[i + 1].len; at++) {
            kl_buf_puts(&sql, parts[i + 1].ptr[at] == '\'' ? "'" : "");
            kl_buf_putc(&sql, parts[i + 1].ptr[at]);
        }
        kl_buf_putc(&sql, '\'');
    }
    struct kl_exec_part *part = KL_ARENA_NEW(&r->arena, struct kl_exec_part);
    if (part) {
        part->sql = kl_arena_dup(&r->arena, kl_buf_view(&sql));
        r->exec.parts = part;
        r->exec.n_parts = 1;
    }
    OPENSSL_cleanse(sql.data, sql.len);
    kl_buf_deinit(&sql);
    return part && part->sql.ptr ? KL_OK : kl_fail_memory(err);
}

/* Parses the request body and runs the password change as the authenticated user. */
static void change_password(struct kl_net__request *r) {
    struct kl_msg_password_request m;
    struct kl_err err = {0};
    enum kl_rc rc = kl_net__read_json(r, BODY_MAX, kl_msg_shape_password_request(), &m, &err);
    kl_net__clear_exec(r);
    if (rc == KL_OK) {
        rc = build_password_statement(r, m.old_password, m.new_password, &err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &err);
        return;
    }
    kl_net__auth(r)->op.password = m.new_password;
    r->exec.session = r->session;
    r->exec.sink = kl_net__results_init(&kl_net__auth(r)->results, r);
    r->exec.arena = &r->arena;
    r->exec.is_server_sql = true;
    r->exec.done = log_in_again;
    r->exec.ctx = r;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, &r->exec);
}

void kl_net__auth_password(struct kl_net__request *r) {
    if (kl_net__admit_login(r)) {
        kl_net__authenticate(r, change_password);
    }
}

void kl_net__auth_status(struct kl_net__request *r) {
    struct kl_engine *engine = r->loop->net->options.engine;
    bool needed = kl_engine_needs_setup(engine);
    bool is_forbidden = needed && (check_setup_client(r) != NULL || kl_engine_is_in_use(engine));
    struct kl_msg_provider providers[KL_OIDC_PROVIDERS_MAX];
    const struct kl_oidc_provider *p;
    size_t n = 0;
    for (size_t i = 0; (p = kl_oidc_provider_at(r->loop->net->options.oidc, i)); i++) {
        if (p->client_id[0]) {
            providers[n++] = (struct kl_msg_provider){.name = kl_slice_str(p->name)};
        }
    }
    const char *command = kl_net__container_command(r);
    kl_msg_put_setup_status(
        &r->out, &(struct kl_msg_setup_status){.needs_setup = needed,
                     .setup_forbidden = is_forbidden,
                     .container_command = command != NULL ? kl_slice_str(command) : KL_SLICE_NONE,
                     .providers = n > 0 ? providers : NULL,
                     .n_providers = n,
                     .message = needed ? KL_S("No administrator has a password yet. Run kalam or kalam ui on the "
                                              "server's machine, which needs no password.")
                                       : KL_S("Server is set up.")});
    kl_net__respond_json(r, 200);
}
