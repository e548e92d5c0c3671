/* Authentication of PostgreSQL clients. The server must choose the method before it has seen a password:
 *
 *     the user name `token`           cleartext: the password is a token, and the session is that token's user
 *     root without a verifier         cleartext, on the same machine: the local root token, or an imported password
 *     all other names                 SCRAM; a name without a verifier gets a mock verifier that never matches
 *
 * Cleartext authentication is requested only over TLS or the loopback interface. */
#include "auth/agent.h"
#include "auth/claims.h"
#include "base/json.h"
#include "cluster/sharding/sharding.h"
#include "net/pg/pg.h"
#include "request/user_statements.h"
#include "storage/writer/read_barrier.h"

#include <stdlib.h>

#define TOKEN_USER "token"
#define ARENA_BYTES ((size_t)1 << 20)

struct kl_net__pg_login {
    struct kl_net__pg *connection;
    struct kl_arena arena;
    struct kl_pgwire_login credentials;
    struct kl_user account; /* account whose SCRAM verifier was offered; its id is empty if there is none */
    bool caught_up, resolved;
    struct kl_task task;
    struct kl_auth_op op;
};

void kl_net__pg_login_free(struct kl_net__pg *c) {
    if (c->logging_in != NULL) {
        kl_arena_deinit(&c->logging_in->arena);
        free(c->logging_in);
        c->logging_in = NULL;
    }
}

void kl_net__pg_reject(struct kl_net__pg *c, enum kl_rc rc, const struct kl_err *err) {
    struct kl_net__loop *l = c->loop;

    /* A login is not forwarded. Clients retry a connection after 57P03, but not after the 25006 of this error. */
    struct kl_err unavailable = {0};
    if (rc == KL_E_NOT_LEADER) {
        rc = kl_fail(&unavailable, KL_E_CLUSTER_UNAVAILABLE, "this server has not caught up with the cluster's leader");
        kl_err_hint(&unavailable, "Try again, or connect to another server.");
        err = &unavailable;
    }
    kl_count(&l->counts.pg_refused, 1);
    kl_pgwire_reject(c->session, rc, err);
    kl_net__loop_release(l);
}

/* Requests the client's credentials. Like admit(), it resumes the session, which may free the connection. */
static void challenge(struct kl_net__pg *c, const struct kl_scram *verifier) {
    struct kl_net__loop *l = c->loop;
    uint8_t buffer[64];
    kl_pgwire_challenge(c->session, verifier, kl_net__tls_binding(c->transport.tls, buffer));
    kl_net__loop_release(l);
}

/* Counts the connection for its user. Rejects the login and returns false if the user cannot have another. */
static bool count_connection(struct kl_net__pg *c) {
    const struct kl_session session = kl_net__login_session(c->login);
    struct kl_err err = {0};
    if (!c->closed &&
        kl_net__holder_set(&c->transport, kl_net__caller_id(c->loop->net, &session, &c->ip), &err) != KL_OK) {
        kl_net__pg_reject(c, KL_E_OVERLOADED, &err);
        return false;
    }
    return true;
}

/* Registers the authenticated connection with the engine and starts its session. Rejects the login if the registration
 * fails, for example because of the user's connection limit. */
static void admit(struct kl_net__pg *c) {
    struct kl_net__loop *l = c->loop;
    const struct kl_net_options *o = &l->net->options;
    struct kl_activity *a = kl_pgwire_activity(c->session);
    struct kl_err err;
    a->user = kl_net__login_user(c->login);
    a->client_ip = kl_slice_str(c->ip_text);
    enum kl_rc rc = kl_engine_connect(o->engine, a, o->postgres.max_connections_per_user, &err);
    if (rc != KL_OK) {
        kl_net__pg_reject(c, rc, &err);
        return;
    }
    c->registered = true;
    kl_net__uncount_address(c->same_address);
    c->same_address = NULL;
    kl_net__pg_login_free(c);
    kl_pgwire_accept(c->session, &(struct kl_session){.user = a->user,
                                     .role = (enum kl_role)c->login->grant.role,
                                     .client_ip = a->client_ip,
                                     .claims = kl_net__login_claims(c->login),
                                     .acts_for_all = c->login->grant.acts_for_all});
    kl_net__loop_release(l);
}

/* Starts the session here, in a created database, or in the Raft group of its user. */
static void route_session(struct kl_net__pg *c) {
    struct kl_engine *e = c->loop->net->options.engine;
    const struct kl_session caller = {
        .actor = kl_net__login_user(c->login), .actor_role = (enum kl_role)c->login->grant.role};
    struct kl_err err = {0};
    enum kl_rc rc = kl_user_statements_check_feature(e, &caller, KL_USER_STATEMENTS_POSTGRES, &err);
    if (rc != KL_OK) {
        kl_net__pg_reject(c, rc, &err);
        return;
    }
    if (!count_connection(c) || kl_net__pg_enter_database(c)) {
        return;
    }

    uint16_t group = kl__has_other_groups(e) ? kl__group_of_user(e, kl_net__login_user(c->login)) : 0;
    if (group == kl__own_group(e)) {
        admit(c);
    } else {
        kl_net__pg_proxy_start(c, group, admit);
    }
}

static void reject_password(struct kl_net__pg_login *in) {
    struct kl_err err;
    kl_fail(&err, KL_E_INVALID_CREDENTIALS, "password authentication failed for user \"%.*s\"",
        KL_FMT(kl_utf8_cut(in->credentials.user, KL_USER_ID_MAX)));
    kl_net__pg_reject(in->connection, KL_E_INVALID_CREDENTIALS, &err);
}

/* ---- choosing the authentication method ---- */

/* Looks up the account, and requests either a cleartext password or a SCRAM exchange from the client. */
static void choose_challenge(struct kl_task *t) {
    struct kl_net__pg_login *in = KL_CONTAINER_OF(t, struct kl_net__pg_login, task);
    struct kl_net__pg *c = in->connection;
    const struct kl_net_options *o = &c->loop->net->options;
    struct kl_scram verifier;
    struct kl_user u;
    struct kl_err err;
    bool is_private = c->transport.tls != NULL || c->local,
         by_token = kl_slice_eq_str(in->credentials.user, TOKEN_USER);
    if (!in->caught_up) {
        kl_net__pg_reject(c, kl_engine_read_barrier_error(o->engine, false, &err), &err);
        return;
    }
    if (by_token && !is_private) {
        kl_fail(&err, KL_E_REMOTE_ACCESS_DENIED, "token authentication over a network requires TLS");
        kl_err_hint(&err, "Connect with TLS. The server must have server.tls_cert and server.tls_key set.");
        kl_net__pg_reject(c, KL_E_REMOTE_ACCESS_DENIED, &err);
        return;
    }
    /* compute the mock SCRAM verifier for every user name, so that timing does not reveal which accounts exist */
    kl_scram_mock(o->tokens, in->credentials.user, &verifier);
    bool exists = kl_user_get(o->store, in->credentials.user, &in->arena, &u, NULL) == KL_OK && u.deleted_us == 0;
    bool has_verifier = exists && kl_scram_of(u.password_hash, &verifier);
    /* An imported hash also gets the mock verifier, because a request for cleartext would reveal its account. */
    bool is_local_root = exists && c->local && kl_slice_eq_str(u.id, "root");
    in->account = has_verifier ? u : (struct kl_user){0};
    challenge(c, by_token || (!has_verifier && is_local_root) ? NULL : &verifier);
}

static void start_read_barrier(struct kl_task *t) {
    struct kl_net__pg_login *in = KL_CONTAINER_OF(t, struct kl_net__pg_login, task);
    struct kl_net__loop *l = in->connection->loop;
    t->run = choose_challenge;
    kl_engine_read_barrier(l->engine, t, false, &in->caught_up);
}

void kl_net__pg_find_account(void *ctx, struct kl_slice user) {
    struct kl_net__pg *c = ctx;
    const struct kl_net_options *o = &c->loop->net->options;
    struct kl_net__pg_login *in = c->logging_in = kl_xcalloc(1, sizeof *in);
    struct kl_err err;
    kl_arena_init(&in->arena, ARENA_BYTES);
    in->connection = c;
    in->credentials.user = user;
    kl_net__loop_hold(c->loop);
    if (c->login != NULL) { /* a proxy or the HTTP handshake has checked the client */
        if (count_connection(c)) {
            admit(c);
        }
    } else if ((o->require_tls || o->postgres.require_tls) && c->transport.tls == NULL && !c->local) {
        kl_net__pg_reject(
            c, kl_fail(&err, KL_E_REMOTE_ACCESS_DENIED, "this server requires TLS: use sslmode=require"), &err);
    } else if (!kl_engine_is_ready(o->engine)) {
        kl_net__pg_reject(c, kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "the database system is starting up"), &err);
    } else if (!kl__owns_global_data(o->engine)) { /* the account may be new, and arrives through the feed */
        in->task.run = start_read_barrier;
        kl_feed_await(
            o->engine, &(struct kl_feed_wait){.condition = KL_FEED_CATCH_UP, .loop = c->loop->loop, .then = &in->task});
    } else if ((in->caught_up = kl_net__loop_is_caught_up(c->loop))) {
        choose_challenge(&in->task);
    } else {
        start_read_barrier(&in->task);
    }
}

/* ---- passwords ---- */

/* Compares the connection's new login with the current account, which may have changed since the password was checked.
 * No statement has used the claims yet, so the login adopts the current ones. */
static enum kl_rc confirm_login(struct kl_net__pg *c, struct kl_err *err) {
    struct kl_net__login *renewed;
    const enum kl_net__login_state state = kl_net__login_check(c->loop, c->login, &renewed);
    if (state == KL_NET__LOGIN_UNVERIFIED) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "this server cannot verify the account at the moment");
    }
    if (state != KL_NET__LOGIN_VALID) {
        return KL_E_INVALID_CREDENTIALS;
    }
    if (renewed != NULL) {
        free(c->login);
        c->login = renewed;
    }
    return KL_OK;
}

/* Completes a password login. The connection's login state is created from the account as it was when the password was
 * checked, and is then compared with the current account. */
static void on_checked(struct kl_auth_op *op) {
    struct kl_net__pg_login *in = op->ctx;
    struct kl_net__pg *c = in->connection;
    const struct kl_user *u = op->proof != NULL ? &in->account : &op->record;
    struct kl_net__identity identity = {.user = u->id,
        .grant = {.epoch = u->token_epoch, .role = (uint8_t)u->role, .acts_for_all = kl_user_acts_for_all(u)},
        .expires_s = KL_NET__NO_EXPIRY};

    enum kl_rc rc = op->rc;
    if (rc == KL_OK) {
        rc = kl_user_claims(u, &in->arena, &identity.claims, &op->err);
    }
    if (rc == KL_OK) {
        rc = kl_feed_check_isolation(c->loop->net->options.engine, u->role, &op->err);
    }
    if (rc == KL_OK) {
        c->login = kl_net__login_of(&identity, 0);
        rc = confirm_login(c, &op->err);
    }

    if (rc == KL_OK) {
        route_session(c);
    } else if (rc == KL_E_INVALID_CREDENTIALS) {
        reject_password(in);
    } else {
        kl_net__pg_reject(c, rc, &op->err);
    }
}

/* Submits the login to the engine. `proof` names the method that has already verified the password, or is NULL if the
 * engine must check it. */
static void submit_login(struct kl_net__pg_login *in, const char *proof) {
    struct kl_net__pg *c = in->connection;
    in->op = (struct kl_auth_op){.kind = KL_AUTH_LOGIN,
        .user = in->credentials.user,
        .password = in->credentials.password,
        .proof = proof,
        .verify_only = true,
        .loopback = c->local,
        .client_ip = kl_slice_str(c->ip_text),
        .address = kl_ip_limit_key(&c->ip),
        .cancelled = kl_pgwire_activity(c->session)->cancelled,
        .arena = &in->arena,
        .done = on_checked,
        .ctx = in};
    kl_engine_auth(c->loop->engine, &in->op);
}

static void log_in_with_scram(struct kl_net__pg_login *in) {
    struct kl_net__pg *c = in->connection;
    struct kl_err err;
    bool is_correct = in->credentials.proof_is_valid && in->account.id.len > 0;
    enum kl_rc rc = kl_engine_record_login_attempt(
        c->loop->net->options.engine, kl_ip_limit_key(&c->ip), in->credentials.user, is_correct, &err);
    if (rc != KL_OK) {
        kl_net__pg_reject(c, rc, &err);
    } else if (!is_correct) {
        reject_password(in);
    } else {
        submit_login(in, "SCRAM-SHA-256");
    }
}

/* ---- tokens ---- */

static void log_in_with_token(struct kl_net__pg_login *in);

static void on_resolved(struct kl_net__oidc_task *task) {
    struct kl_net__pg_login *in = task->ctx;
    if (task->job.rc == KL_OK) {
        log_in_with_token(in);
    } else {
        kl_net__pg_reject(in->connection, task->job.rc, &task->job.err);
    }
}

/* Logs in with a token that was sent as the password. The user name must be "token" or the token's user. An identity
 * provider's token is retried once, after its keys are fetched and its account is created. */
static void log_in_with_token(struct kl_net__pg_login *in) {
    struct kl_net__pg *c = in->connection;
    struct kl_err err;
    enum kl_rc rc = kl_net__login_new(c->loop, in->credentials.password, c->local, &c->login, &err);
    if (rc != KL_OK && !in->resolved &&
        kl_oidc_is_provider_token(c->loop->net->options.oidc, in->credentials.password)) {
        in->resolved = true;
        kl_net__oidc_resolve(c->loop, in->credentials.password, on_resolved, in);
    } else if (rc == KL_OK && (kl_slice_eq_str(in->credentials.user, TOKEN_USER) ||
                                  kl_slice_eq(in->credentials.user, kl_net__login_user(c->login)))) {
        route_session(c);
    } else if (rc == KL_OK || rc == KL_E_INVALID_CREDENTIALS) {
        reject_password(in);
    } else {
        kl_net__pg_reject(c, rc, &err);
    }
}

/* Returns true for an agent's token or a JWT. Both are longer than a new password can be, but an imported one can. */
static bool has_token_form(struct kl_slice password) {
    bool is_long = kl_password_significant(password).len < password.len;
    bool is_jwt = kl_slice_starts_with(password, KL_S("e")) && memchr(password.ptr, '.', password.len) != NULL &&
                  memchr(password.ptr, ' ', password.len) == NULL;
    return is_long && (is_jwt || kl_slice_starts_with(password, KL_S(KL_AGENT_PREFIX)));
}

void kl_net__pg_log_in(void *ctx, const struct kl_pgwire_login *l) {
    struct kl_net__pg *c = ctx;
    struct kl_net__pg_login *in = c->logging_in;
    bool is_token = has_token_form(l->password) || kl_net__is_root_token(c->loop->net, l->password);
    struct kl_err err;
    in->credentials = *l;
    kl_net__loop_hold(c->loop);
    if (l->password.ptr == NULL) {
        log_in_with_scram(in);
    } else if (is_token) {
        log_in_with_token(in);
    } else if (kl_net__admit_auth(c->loop, &c->ip)) {
        submit_login(in, NULL);
    } else {
        kl_net__pg_reject(
            c, kl_fail(&err, KL_E_RATE_LIMIT, "too many login attempts from this address; try again"), &err);
    }
}

/* ---- after the login ---- */

const char *kl_net__pg_login_problem(struct kl_net__loop *l, struct kl_net__login *login) {
    kl_autofree struct kl_net__login *renewed = NULL;
    switch (kl_net__login_check(l, login, login->grant.role == KL_ROLE_USER ? &renewed : NULL)) {
    case KL_NET__LOGIN_EXPIRED:
        return "terminating connection: its token has expired";
    case KL_NET__LOGIN_STALE:
        return "terminating connection: the user's role or password was changed";
    case KL_NET__LOGIN_UNVERIFIED:
        return "terminating connection: this group has lost contact with group 0, and cannot verify the account";
    case KL_NET__LOGIN_ENDED:
        return "terminating connection: its login was revoked or the user was dropped";
    case KL_NET__LOGIN_VALID:
        break;
    }
    if (renewed == NULL) {
        return NULL;
    }

    /* A session keeps its claims, so it must end if one changes on which a policy can base a permission. */
    if (!kl_claims_same_access(kl_net__login_claims(login), kl_net__login_claims(renewed))) {
        return "terminating connection: the user's email address or app_metadata was changed";
    }
    login->generation = renewed->generation;
    return NULL;
}

bool kl_net__pg_check_login(struct kl_net__pg *c) {
    const char *problem = kl_net__pg_login_problem(c->loop, c->login);
    if (problem != NULL) {
        kl_pgwire_end(c->session, "28000", problem);
    }
    return problem == NULL;
}
