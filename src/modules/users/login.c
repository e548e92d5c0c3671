/* Implements login, token refresh, logout and initial setup for the authentication endpoints.
 *
 * Passwords are hashed in a dedicated pool (hashing.c), changes to a user's record go through the metadata writer
 * thread, and tokens are issued at the end, on the event loop. An unknown user costs the same bcrypt work and gets the
 * same response as a wrong password. Wrong passwords delay further attempts from the same address. */
#include "auth/agent.h"
#include "auth/directory.h"
#include "auth/guest_keys.h"
#include "base/format.h"
#include "catalog/account_table.h"
#include "catalog/bucket_tables.h"
#include "catalog/channel_tables.h"
#include "crypto/hmac.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "modules/users/audit.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/guests.h"
#include "modules/users/hashing.h"
#include "modules/users/logout.h"
#include "sql/settings/created_database.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/writer.h"

#include <stdio.h>
#include <stdlib.h>

#define INVALID "Invalid credentials"
#define AGENT_MAX 200 /* maximum stored length of a user agent string in bytes */
#define NOT_SET_UP "Server requires initial setup. Root password is not configured."

struct op_run {
    struct kl__account_change change;
    struct kl_auth_op *op;
    struct kl_engine_loop *engine_loop;
    struct kl_engine *engine;
    struct kl__hash_job job;
    struct kl_slice login_name; /* the user id or lowercase email address under which failures are counted */
    char hash[KL_PASSWORD_HASH_MAX], root_hash[KL_PASSWORD_HASH_MAX];
    struct kl_token_claims claims[2]; /* claims of the tokens that the client presented */
    size_t n_claims;
    enum kl_logout_scope scope;
    int64_t used_s;   /* for REFRESH, the time when the refresh token was exchanged */
    char session[33]; /* session id for the tokens to issue; empty until a session is created */
    int64_t now_us;
};

/* ---- results ---- */

static kl_failure reject_login(struct kl_auth_op *op, enum kl_rc rc, const char *code, const char *fmt, ...)
    KL_PRINTF(4, 5);
static kl_failure reject_login(struct kl_auth_op *op, enum kl_rc rc, const char *code, const char *fmt, ...) {
    char text[400];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    op->code = code;
    op->rc = kl_fail(&op->err, rc, "%s", text);
    return rc;
}

static kl_failure internal_error(struct kl_auth_op *op, enum kl_rc rc) {
    op->rc = rc;
    op->code = rc == KL_E_OVERLOADED ? "overloaded" : "internal_error";
    if (op->err.msg[0] == '\0') {
        kl_fail(&op->err, rc, "%s", rc == KL_E_OVERLOADED ? "the server is overloaded; try again" : "internal error");
    }
    return rc;
}

/* Issues an access or refresh token for op->record, and returns it in *ret, allocated in the operation's arena. For a
 * refresh, the token is derived from the presented refresh token. */
static enum kl_rc issue_token(
    struct op_run *r, enum kl_token_kind kind, struct kl_slice *ret, int64_t *ret_expires_us) {
    struct kl_auth_op *op = r->op;
    struct kl_token_claims c = {.subject = op->record.id,
        .email = op->record.email,
        .role = op->record.role,
        .kind = kind,
        .epoch = op->record.token_epoch};
    kl_auto_buf jwt;
    kl_buf_init(&jwt, 8192);

    memcpy(c.session, r->session, sizeof(c.session));
    enum kl_rc rc = op->kind == KL_AUTH_REFRESH
                        ? kl_tokens_exchange(r->engine->options.tokens, &r->claims[0], r->used_s, &c, &jwt)
                        : kl_tokens_issue(r->engine->options.tokens, &c, &jwt);
    memcpy(r->session, c.session, sizeof(c.session));

    *ret = kl_arena_dup(op->arena, kl_buf_view(&jwt));
    *ret_expires_us = c.expires_s * 1000000;
    KL_TRY(rc);
    return ret->ptr != NULL ? KL_OK : KL_E_NOMEM;
}

static void finish_op(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    if (op->rc == KL_OK && !op->verify_only && (op->kind == KL_AUTH_LOGIN || op->kind == KL_AUTH_REFRESH)) {
        op->rc = issue_token(r, KL_TOKEN_ACCESS, &op->access, &op->access_expires_us);
        if (op->rc == KL_OK) {
            op->rc = issue_token(r, KL_TOKEN_REFRESH, &op->refresh, &op->refresh_expires_us);
        }
        if (op->rc != KL_OK) {
            internal_error(op, op->rc);
        }
    }
    op->done(op);
}

static void finish_task(struct kl_task *t) {
    struct kl_auth_op *op = KL_CONTAINER_OF(t, struct kl_auth_op, task_);
    finish_op(op->run_);
}

/* ---- on the metadata writer thread ---- */

/* Adds the system.sessions record for the session of r->claims[0] to the shard's batch. */
static enum kl_rc record_session(struct op_run *r, struct kl__shard *s, int64_t opened_us) {
    struct kl_slice agent = kl_slice_head(r->op->agent, AGENT_MAX);
    struct kl_login l = {.user = r->claims[0].subject,
        .grant = kl_grant_of(&r->claims[0]),
        .opened_us = opened_us,
        .used_us = r->now_us,
        .address = r->op->client_ip,
        .agent = kl_utf8_valid(agent) ? agent : KL_SLICE_NONE};
    kl__guest_store_activity(s->batch, l.user, r->now_us);
    return kl_login_put(r->engine->options.tokens, s->batch, &l, &r->change.cmd.err);
}

/* Builds the audit entry for a login. Returns true if it should be recorded, which is the case only for
 * administrators. */
static bool audit_of_login(
    const struct kl_auth_op *op, const struct kl_user *u, struct kl_arena *arena, struct kl__audit_entry *ret) {
    const char *target = kl_arena_printf(arena, "user:%.*s", KL_FMT(u->id));
    *ret = (struct kl__audit_entry){.actor = u->id,
        .action = KL_S("LOGIN"),
        .target = kl_slice_str(target),
        .details = kl_slice_str(op->proof),
        .ip = op->client_ip,
        .subject = u->id};
    return u->role >= KL_ROLE_DBA && target != NULL;
}

/* Records a successful login: updates the time of last login, audits an administrator's login, and creates a session
 * unless the operation only verifies the password. */
static enum kl_rc apply_login(struct op_run *r, struct kl__shard *s, struct kl_arena *arena) {
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(s->batch, r->op->user, arena, &u, &r->change.cmd.err));
    if (!r->op->verify_only && u.deleted_us == 0) {
        r->change.signed_in_us = r->now_us;
        KL_TRY(kl__account_update_row(&r->change, kl__writer_current(), &u, KL_SLICE_NONE));
    }
    u.last_login_us = r->now_us;
    if (r->hash[0] != '\0' && kl_slice_eq(u.password_hash, r->op->record.password_hash)) {
        u.password_hash = kl_slice_str(r->hash); /* the password is the same, so no session ends */
    }
    struct kl__audit_entry e;
    if (audit_of_login(r->op, &u, arena, &e)) {
        kl__audit(s->batch, &e);
    }
    kl_user_put(s->batch, &u);
    if (r->op->verify_only) {
        return KL_OK;
    }
    /* The epoch is that of the verified password, so that a concurrent password change ends this session too. */
    r->claims[0] = (struct kl_token_claims){.subject = u.id, .role = u.role, .epoch = r->op->record.token_epoch};
    kl_token_id_new(r->claims[0].session);
    memcpy(r->session, r->claims[0].session, sizeof(r->session));
    return record_session(r, s, r->now_us);
}

/* Performs the initial setup: sets root's password and creates the first dba account. Fails if root already has a
 * password or the account exists. */
static enum kl_rc apply_setup(struct op_run *r, struct kl__shard *s, struct kl_arena *arena) {
    struct kl_auth_op *op = r->op;
    struct kl_user root, old;
    KL_TRY(kl_user_get_in_batch(s->batch, KL_S("root"), arena, &root, &r->change.cmd.err));
    if (root.password_hash.len > 0) {
        return reject_login(op, KL_E_EXISTS, "already_configured", "the server is already set up: root has a password");
    }
    enum kl_rc rc = kl_user_get_in_batch(s->batch, op->user, arena, &old, &r->change.cmd.err);
    if (rc == KL_OK) {
        return reject_login(op, KL_E_EXISTS, "user_exists", "User '%.*s' already exists", KL_FMT(op->user));
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    if (kl__was_erased(r->engine, op->user)) {
        return reject_login(
            op, KL_E_EXISTS, "user_exists", "the name \"%.*s\" belonged to an erased user", KL_FMT(op->user));
    }
    if (kl_account_id_is_uuid(op->user) && kl_cat_account_table(kl__writer_current()->cat) != NULL) {
        return reject_login(op, KL_E_INVALID_INPUT, "invalid_user",
            "the first administrator cannot be named with a UUID if table auth.users exists; use CREATE USER");
    }
    KL_TRY(kl__account_check_placed(kl__writer_current(), op->user, &r->change.cmd.err));
    root.password_hash = kl_slice_str(r->root_hash);
    root.updated_us = r->now_us;
    kl_user_put(s->batch, &root);
    op->record = (struct kl_user){
        .id = op->user,
        .role = KL_ROLE_DBA,
        .auth_type = KL_AUTH_PASSWORD,
        .password_hash = kl_slice_str(r->hash),
        .email = op->email,
        .created_us = r->now_us,
        .updated_us = r->now_us,
    };
    rc = kl_user_change(s->batch, &op->record, KL_EMAIL_REJECT, arena, &r->change.cmd.err);
    return rc == KL_E_EXISTS ? reject_login(op, rc, "user_exists", "%s", r->change.cmd.err.msg) : rc;
}

/* Marks the refresh token as used and updates its session's record. If the token is rejected, the command still
 * succeeds, because the batch may contain the revocation of the session, which must be committed. */
static enum kl_rc apply_refresh(struct op_run *r, struct kl__shard *s) {
    struct kl_err err;
    enum kl_rc rc = kl_refresh_use(r->engine->options.tokens, s->batch, &r->claims[0], &r->used_s, &err);
    if (rc == KL_E_INVALID_CREDENTIALS) {
        kl_log_warn("auth",
            "user \"%.*s\" presented a refresh token that was already used or whose session was revoked",
            KL_FMT(r->claims[0].subject));
        reject_login(r->op, rc, "unauthorized", "%s", err.msg);
        return KL_OK;
    }
    if (rc != KL_OK) {
        return kl_fail_state(&r->change.cmd.err, rc, err.state, "%s", err.msg);
    }
    if (r->op->record.auth_type == KL_AUTH_ANONYMOUS && kl_tokens_is_own(r->engine->options.tokens, r->op->token)) {
        KL_TRY(kl_guest_keys_remove(s->batch, r->op->record.id, &r->change.cmd.err));
    }
    return record_session(r, s, r->claims[0].issued_s * 1000000);
}

/* Revokes a session, unless it is the caller's. */
static enum kl_rc revoke_other(void *ctx, const struct kl_login *l) {
    struct op_run *r = ctx;
    struct kl_token_claims other = {.subject = l->user, .expires_s = l->expires_us / KL_US_PER_SEC};
    struct kl_buf id = kl_buf_on(other.session, sizeof(other.session));
    kl_hex_encode(&id, kl_slice(l->grant.session, sizeof(l->grant.session)));
    if (strcmp(other.session, r->claims[0].session) != 0) {
        kl_tokens_revoke(r->engine->options.tokens, kl__shard(r->engine, KL_SHARD_META)->batch, &other);
    }
    return KL_OK;
}

/* Applies the operation's changes to the metadata shard's batch. Runs on the metadata writer thread. */
static enum kl_rc apply_op(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct op_run *r = KL_CONTAINER_OF(c, struct op_run, change.cmd);
    switch (r->op->kind) {
    case KL_AUTH_LOGIN:
        return apply_login(r, s, &w->scratch);
    case KL_AUTH_SETUP:
        return apply_setup(r, s, &w->scratch);
    case KL_AUTH_REFRESH:
        return apply_refresh(r, s);
    case KL_AUTH_LOGOUT:
        if (r->scope != KL_LOGOUT_LOCAL) {
            KL_TRY(kl_login_each(r->engine->options.tokens, r->claims[0].subject, revoke_other, r, &c->err));
        }
        for (size_t i = 0; r->scope != KL_LOGOUT_OTHERS && i < r->n_claims; i++) {
            kl_tokens_revoke(r->engine->options.tokens, s->batch, &r->claims[i]);
        }
        return KL_OK;
    }
    return KL_OK;
}

/* Completes the operation after its commit has succeeded or failed. Runs on the event loop. */
static void op_applied(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct op_run *r = KL_CONTAINER_OF(c, struct op_run, change.cmd);
    if (kl__account_change_continue(&r->change)) {
        return;
    }
    if (r->change.is_rejected) {
        kl__account_change_hide_error(&r->change);
        reject_login(r->op, c->rc, "forbidden", "%s", c->err.msg);
    }
    if (c->rc == KL_E_DISK_FULL && r->op->kind == KL_AUTH_LOGIN) {
        /* Queries still work on a full disk, so a login must succeed even though it cannot be recorded. */
        kl_log_warn("auth", "could not record the login of user \"%.*s\": the disk is full", KL_FMT(r->op->user));
        c->rc = KL_OK;
    }
    if (c->rc != KL_OK && r->op->rc == KL_OK) {
        r->op->err = c->err;
        internal_error(r->op, c->rc);
    }
    if (r->op->kind == KL_AUTH_SETUP) {
        kl_tokens_touch(r->engine->options.tokens);
        kl__admins_changed(r->engine);
    }
    finish_op(r);
}

/* Submits the operation to the metadata writer thread. After KL_OK, op_applied will run on the event loop. Returns
 * KL_E_END if the operation is already complete, because a login that issues no tokens does not need the leader when it
 * arrives at a follower. */
static enum kl_rc submit_to_writer(struct op_run *r) {
    struct kl__audit_entry e;
    struct kl_err err = {0};
    if (r->op->kind == KL_AUTH_LOGIN && kl_user_reject_suspended(&r->op->record, &err) != KL_OK) {
        return reject_login(r->op, KL_E_INVALID_CREDENTIALS, "unauthorized", "%s", err.msg);
    }
    if (r->op->verify_only && (r->engine->follows || !kl__owns_global_data(r->engine))) {
        if (!r->op->prepares && audit_of_login(r->op, &r->op->record, r->op->arena, &e)) {
            kl__audit_post(r->engine, &e);
        }
        return KL_E_END;
    }

    r->change.cmd = (struct kl__cmd){.engine = r->engine,
        .loop = r->engine_loop->loop,
        .shard = KL_SHARD_META,
        .apply = apply_op,
        .finish = op_applied};
    r->change.loop = r->engine_loop;
    enum kl_rc rc = kl__cmd_post(&r->change.cmd);
    if (rc != KL_OK) {
        return internal_error(r->op, rc);
    }
    return KL_OK;
}

/* ---- on the hashing threads ---- */

static enum kl_rc check_throttle(
    struct kl_engine *e, const struct kl__attempt *a, unsigned *ret_wait_s, struct kl_err *err) {
    *ret_wait_s = kl_throttle_delay(e->modules->login_throttle, a->address, a->account, kl_clock_mono_ns());
    if (*ret_wait_s > 0) {
        return kl_fail(err, KL_E_RATE_LIMIT, "too many wrong passwords; try again in %u second%s", *ret_wait_s,
            *ret_wait_s == 1 ? "" : "s");
    }
    return KL_OK;
}

enum kl_rc kl_engine_record_login_attempt(
    struct kl_engine *e, struct kl_slice address, struct kl_slice account, bool is_correct, struct kl_err *err) {
    unsigned wait_s;
    KL_TRY(check_throttle(e, &(struct kl__attempt){.address = address, .account = account}, &wait_s, err));
    if (is_correct) {
        kl_throttle_record_success(e->modules->login_throttle, address, account);
    } else {
        kl_throttle_record_failure(e->modules->login_throttle, address, account, kl_clock_mono_ns());
    }
    return KL_OK;
}

enum kl_rc kl__password_verify(
    struct kl_engine *e, const struct kl__attempt *a, struct kl_slice hash, unsigned *ret_wait_s, struct kl_err *err) {
    KL_TRY(check_throttle(e, a, ret_wait_s, err));
    /* Other systems may store the hash of an empty string for an account without a password. */
    if (!kl_password_verify(
            a->password.len > 0 ? hash : KL_SLICE_NONE, a->password, e->options.passwords.bcrypt_cost)) {
        kl_throttle_record_failure(e->modules->login_throttle, a->address, a->account, kl_clock_mono_ns());
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, INVALID);
    }
    kl_throttle_record_success(e->modules->login_throttle, a->address, a->account);
    return KL_OK;
}

/* Returns the nonzero value of kl_auth_op.password_digest. The salt makes it specific to one password of one user. */
static uint64_t digest_password(struct kl_slice hash, struct kl_slice password) {
    uint8_t mac[KL_HMAC_SHA256_BYTES];
    struct kl_reader r;
    kl_hmac_sha256(hash, password, mac);
    kl_reader_init(&r, kl_slice(mac, sizeof(uint64_t)));
    return kl_read_le64(&r) | 1;
}

/* Works like kl__password_verify, but trusts another node that has checked the same password against the same hash. */
static enum kl_rc verify_login(struct op_run *r, struct kl_slice hash, struct kl_err *err) {
    struct kl_auth_op *op = r->op;
    const struct kl__attempt a = {.address = op->address, .account = r->login_name, .password = op->password};
    if (op->password_digest != 0 && hash.len > 0 && op->password_digest == digest_password(hash, op->password)) {
        KL_TRY(check_throttle(r->engine, &a, &op->retry_s, err));
        kl_throttle_record_success(r->engine->modules->login_throttle, a.address, a.account);
        return KL_OK;
    }
    KL_TRY(kl_fault_check("login.hash", err));
    KL_TRY(kl__password_verify(r->engine, &a, hash, &op->retry_s, err));
    op->password_digest = op->prepares ? digest_password(hash, op->password) : 0;
    return KL_OK;
}

/* Verifies the password of a login. Returns KL_OK if it is correct and the login should be recorded; otherwise sets the
 * operation's error. */
static enum kl_rc check_login(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    struct kl_user *u = &op->record;
    struct kl_err err;
    bool is_root = kl_slice_eq_str(op->user, "root");
    enum kl_rc rc = kl_user_get(r->engine->options.store, op->user, op->arena, u, &op->err);
    if (kl_ignore_missing(rc) != KL_OK) {
        return internal_error(op, rc);
    }
    bool exists = rc == KL_OK && u->deleted_us == 0;
    /* root has no password yet, so the initial setup is still possible */
    bool needs_setup = exists && is_root && u->password_hash.len == 0;
    if (needs_setup && op->password.len == 0) {
        return reject_login(op, KL_E_SETUP_REQUIRED, "setup_required", NOT_SET_UP);
    }
    rc = verify_login(r, exists ? u->password_hash : KL_SLICE_NONE, &err);
    if (rc == KL_OK && !kl_scram_of(u->password_hash, &(struct kl_scram){0})) {
        /* The hash was imported. This also gives a suspended account's failure the time of the configured cost. */
        const struct kl_slice password = kl_password_significant(op->password);
        rc = kl_password_hash(r->engine->options.passwords.bcrypt_cost, password, r->hash, &op->err);
        if (rc != KL_OK) {
            return internal_error(op, rc);
        }
    }
    if (rc != KL_OK && needs_setup && !op->loopback) {
        return reject_login(op, KL_E_REMOTE_ACCESS_DENIED, "forbidden", "remote access denied: root has no password");
    }
    if (rc != KL_OK) {
        return reject_login(op, rc, rc == KL_E_RATE_LIMIT ? "rate_limited" : "unauthorized", "%s", err.msg);
    }
    return KL_OK;
}

static void note_database(void *ctx, uint32_t id, struct kl_slice name, uint8_t flags) { *(bool *)ctx = true; }

bool kl_engine_is_in_use(struct kl_engine *e) {
    struct kl_directory_counts count;
    bool is_used = kl_directory_count(e->options.store, &count, NULL) != KL_OK || count.accounts > 1;
    kl_database_each(note_database, &is_used);

    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; !is_used && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        is_used = t->type != KL_TABLE_SYSTEM && strcmp(t->ns, "dba") != 0 && !kl_table_has_accounts(t) &&
                  !kl_cat_is_bucket_table(cat, t) && !kl_table_is_channel_messages(t);
    }
    kl_cat_release(cat);
    return is_used;
}

/* Validates a setup request, and hashes the passwords of root and of the new dba account. */
static enum kl_rc hash_setup(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    const struct kl_password_policy *p = &r->engine->options.passwords;
    struct kl_err err;
    if (!kl_engine_needs_setup(r->engine)) {
        return reject_login(op, KL_E_EXISTS, "already_configured", "the server is already set up");
    }

    /* A loopback address is not a credential, because a reverse proxy gives it to every visitor. */
    if (op->proof == NULL && kl_engine_is_in_use(r->engine)) {
        return reject_login(op, KL_E_PERMISSION_DENIED, "forbidden",
            "this server already has users or tables, so setup requires root's token or a one-time code; run "
            "`kalam ui` or `kalam` on the server's machine, and create a user with the role dba");
    }

    if (kl_slice_eq_str(op->user, "root")) {
        return reject_login(op, KL_E_INVALID_INPUT, "invalid_user",
            "the new user cannot be named \"root\", because that user already exists");
    }
    if (kl_user_id_check(op->user, &err) != KL_OK) {
        return reject_login(op, KL_E_INVALID_INPUT, "invalid_user", "%s", err.msg);
    }
    if (op->email.len > 0 && kl_email_check(op->email, &err) != KL_OK) {
        return reject_login(op, KL_E_INVALID_INPUT, "invalid_email", "%s", err.msg);
    }
    if (kl_password_check(p, op->password, &err) != KL_OK) {
        return reject_login(op, KL_E_INVALID_INPUT, "weak_password", "DBA user password: %s", err.msg);
    }
    if (kl_password_check(p, op->root_password, &err) != KL_OK) {
        return reject_login(op, KL_E_INVALID_INPUT, "weak_password", "Root password: %s", err.msg);
    }
    enum kl_rc rc = kl_password_hash(p->bcrypt_cost, op->password, r->hash, &op->err);
    if (rc == KL_OK) {
        rc = kl_password_hash(p->bcrypt_cost, op->root_password, r->root_hash, &op->err);
    }
    return rc == KL_OK ? KL_OK : internal_error(op, rc);
}

static void run_hash_job(struct kl__hash_job *j) {
    struct op_run *r = KL_CONTAINER_OF(j, struct op_run, job);
    enum kl_rc rc;
    if (j->rc != KL_OK) {
        rc = internal_error(r->op, j->rc);
    } else if (r->op->kind == KL_AUTH_LOGIN) {
        rc = check_login(r);
    } else {
        rc = hash_setup(r);
    }
    if (rc != KL_OK || submit_to_writer(r) != KL_OK) {
        r->op->task_.run = finish_task;
        kl_loop_post(r->engine_loop->loop, &r->op->task_);
    }
}

/* Resolves op->email to a user id in op->user. If op->user is already set, an account with that id takes precedence. An
 * address without an account is used as the user id, so that it costs the same time as any other unknown user.
 *
 * Failures always count for the address. If they counted for its account, a client could fill the counter, and then
 * test which name is throttled in a protocol that does not look up addresses. */
static enum kl_rc find_by_email(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    enum kl_rc rc = kl_user_get(r->engine->options.store, op->user, op->arena, &op->record, &op->err);
    if (rc == KL_E_NOT_FOUND) {
        rc = kl_user_by_email(r->engine->options.store, NULL, op->email, op->arena, &op->record, &op->err);
    }
    if (kl_ignore_missing(rc) != KL_OK) {
        return internal_error(op, rc);
    }
    kl_err_clear(&op->err);
    r->login_name = kl_email_lower(op->email, op->arena);
    op->user = rc == KL_OK ? op->record.id : r->login_name;
    return r->login_name.ptr != NULL ? KL_OK : internal_error(op, KL_E_NOMEM);
}

static enum kl_rc queue_hash_job(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    r->login_name = op->user;
    if (op->kind == KL_AUTH_LOGIN && op->email.ptr != NULL) {
        KL_TRY(find_by_email(r));
    }
    r->job = (struct kl__hash_job){.run = run_hash_job,
        .cancelled = op->cancelled,
        .client = kl_throttle_address_key(r->engine->modules->login_throttle, op->address),
        .known = kl_throttle_is_known(r->engine->modules->login_throttle, op->address, r->login_name)};
    enum kl_rc rc = kl__hashing_post(r->engine->modules->hashing, &r->job);
    return rc == KL_OK ? KL_OK : internal_error(op, rc);
}

static enum kl_rc start_preauthenticated(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    enum kl_rc rc = kl_user_get(r->engine->options.store, op->user, op->arena, &op->record, &op->err);
    if (rc != KL_OK) {
        return internal_error(op, rc);
    }
    /* The account may have lost its link, or gained a role, since the provider's token was checked against it. */
    if (op->verified != NULL && op->verified->epoch != op->record.token_epoch) {
        return reject_login(op, KL_E_INVALID_CREDENTIALS, "unauthorized", INVALID);
    }
    return submit_to_writer(r);
}

/* ---- refresh and logout ---- */

static enum kl_rc start_refresh(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    enum kl_rc rc = kl_auth_token(r->engine->options.tokens, r->engine->options.store, op->token, KL_TOKEN_REFRESH,
        op->arena, &r->claims[0], &op->record, &op->err);
    if (rc != KL_OK) {
        struct kl_token_claims other;
        bool access = kl_tokens_verify(r->engine->options.tokens, op->token, op->arena, &other, NULL) == KL_OK &&
                      other.kind == KL_TOKEN_ACCESS;
        return reject_login(
            op, rc, "unauthorized", "%s", access ? "Refresh endpoint requires a refresh token" : INVALID);
    }
    r->n_claims = 1;
    return submit_to_writer(r);
}

/* Starts revoking the sessions of the presented tokens. Invalid tokens need no revocation, so KL_E_END is returned if
 * no token is valid. */
static enum kl_rc start_logout(struct op_run *r) {
    struct kl_auth_op *op = r->op;
    struct kl_slice tokens[] = {op->token, op->token2};
    if (op->verified) {
        r->claims[r->n_claims++] = *op->verified;
    }
    for (size_t i = r->n_claims; i < KL_LEN(tokens); i++) {
        if (tokens[i].len > 0 &&
            kl_tokens_verify(r->engine->options.tokens, tokens[i], op->arena, &r->claims[r->n_claims], NULL) == KL_OK) {
            r->n_claims++;
        }
    }
    if (r->n_claims == 0) {
        return KL_E_END;
    }
    return submit_to_writer(r);
}

void kl_engine_auth(struct kl_engine_loop *l, struct kl_auth_op *op) {
    kl_engine_auth_with_scope(l, op, KL_LOGOUT_LOCAL);
}

void kl_engine_auth_with_scope(struct kl_engine_loop *l, struct kl_auth_op *op, enum kl_logout_scope scope) {
    struct op_run *r = KL_ARENA_NEW(op->arena, struct op_run);
    op->rc = KL_OK;
    op->code = NULL;
    kl_err_clear(&op->err);
    if (r == NULL) {
        internal_error(op, KL_E_NOMEM);
        op->done(op);
        return;
    }
    r->op = op;
    r->scope = scope;
    r->engine_loop = l;
    r->engine = l->engine;
    r->now_us = kl_clock_wall_us();
    op->run_ = r;
    enum kl_rc rc;
    if (kl_agent_is_secret(op->token)) {
        struct kl_err err;
        rc = kl_agent_fail_endpoint(&err);
        rc = reject_login(op, rc, "forbidden", "%s", err.msg);
    } else if (op->kind == KL_AUTH_REFRESH) {
        rc = start_refresh(r);
    } else if (op->kind == KL_AUTH_LOGOUT) {
        rc = start_logout(r);
    } else if (op->kind == KL_AUTH_LOGIN && op->proof != NULL) {
        rc = start_preauthenticated(r);
    } else {
        rc = queue_hash_job(r);
    }
    if (rc != KL_OK) {
        finish_op(r);
    }
}

/* ---- sessions ---- */

struct swept {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    struct kl_slice changes;
};

static enum kl_rc apply_swept(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    (void)w;
    kl_logins_apply_changes(s->batch, KL_CONTAINER_OF(c, struct swept, awaited.cmd)->changes, kl__guest_store_activity);
    return KL_OK;
}

static enum kl_rc commit_swept(void *ctx, struct kl_slice changes, struct kl_err *err) {
    struct swept *x = ctx;
    x->changes = changes;
    kl__awaited_init(&x->awaited, x->engine, KL_SHARD_META, apply_swept);
    return kl__awaited_end(&x->awaited, kl__cmd_post(&x->awaited.cmd), err);
}

enum kl_rc kl__logins_commit(struct kl_engine *e, struct kl_err *err) {
    return kl_logins_save(e->options.tokens, commit_swept, &(struct swept){.engine = e}, err);
}

void kl__logins_save(struct kl_engine *e) {
    struct kl_err err = {0};
    if (kl__owns_global_data(e) && kl__logins_commit(e, &err) != KL_OK) {
        kl_log_warn("auth", "could not store the times at which sessions were last used: %s", err.msg);
    }
}

static enum kl_rc handle_used_sessions(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    if (e->follows) {
        KL_TRY(kl__fail_not_leader(e, err));
    }
    kl_logins_merge_used(e->options.tokens, request);
    return KL_OK;
}

const struct kl_peer_source kl__login_peer_source = {.kind = "logins", .handle = handle_used_sessions};

void kl__logins_report_used(struct kl_engine *e) {
    struct kl_buf used = {0};
    if (e->follows && kl__owns_global_data(e)) { /* cluster/sharding/directory.c reports for the other groups */
        kl_logins_encode_used(e->options.tokens, &used);
    }
    if (used.len > 0) {
        kl__notify_leader(e, &kl__login_peer_source, kl_buf_view(&used), NULL);
    }
    kl_buf_deinit(&used);
}

/* ---- root ---- */

bool kl__is_usable_admin(const struct kl_user *u) { return kl_directory_is_admin(u); }

static bool root_has_password(struct kl_engine *e) {
    struct kl_arena arena;
    struct kl_user root;
    kl_arena_init(&arena, 0);
    bool has = kl_user_get(e->options.store, KL_S("root"), &arena, &root, NULL) == KL_OK && root.password_hash.len > 0;
    kl_arena_deinit(&arena);
    return has;
}

void kl__admins_changed(struct kl_engine *e) {
    struct kl_directory_counts count;
    pthread_mutex_lock(&e->modules->admins_lock);
    e->modules->lacks_admin =
        !root_has_password(e) && kl_directory_count(e->options.store, &count, NULL) == KL_OK && count.admins == 0;
    pthread_mutex_unlock(&e->modules->admins_lock);
}

bool kl_engine_needs_setup(struct kl_engine *e) { return kl_engine_is_ready(e) && e->modules->lacks_admin; }

bool kl_engine_is_ready(struct kl_engine *e) {
    return kl__hashing_is_open(e->modules->hashing) && !kl__is_joining(e) && !kl_format_is_outdated();
}

struct root_password {
    struct kl__hash_job job;
    struct kl__cmd cmd;
    char hash[KL_PASSWORD_HASH_MAX];
    struct kl_slice password;
};

static enum kl_rc apply_root(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct root_password *rp = KL_CONTAINER_OF(c, struct root_password, cmd);
    struct kl_user root;
    KL_TRY(kl_user_get_in_batch(s->batch, KL_S("root"), &w->scratch, &root, &c->err));
    if (root.password_hash.len == 0) {
        root.password_hash = kl_slice_str(rp->hash);
        root.updated_us = kl_clock_wall_us();
        kl_user_put(s->batch, &root);
    }
    return KL_OK;
}

static void end_root_password(struct root_password *rp, enum kl_rc rc, const struct kl_err *err) {
    struct kl_engine *e = rp->cmd.engine;
    if (rc != KL_OK) {
        kl_log_error("auth", "could not set root's password: %s", err->msg);
    }
    explicit_bzero((char *)rp->password.ptr, rp->password.len);
    free((char *)rp->password.ptr);
    free(rp);
    kl_tokens_touch(e->options.tokens);
    kl__admins_changed(e);
    kl__hashing_first_done(e->modules->hashing);
}

static void root_done(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    end_root_password(KL_CONTAINER_OF(c, struct root_password, cmd), c->rc, &c->err);
}

static void hash_root(struct kl__hash_job *j) {
    struct root_password *rp = KL_CONTAINER_OF(j, struct root_password, job);
    struct kl_err err;
    enum kl_rc rc = j->rc == KL_OK
                        ? kl_password_hash(rp->cmd.engine->options.passwords.bcrypt_cost, rp->password, rp->hash, &err)
                        : kl_fail(&err, j->rc, "the server is shutting down");
    if (rc != KL_OK) {
        end_root_password(rp, rc, &err);
        return;
    }
    kl__cmd_post_always(&rp->cmd);
}

void kl_engine_set_root_password(struct kl_engine *e, struct kl_slice password) {
    if (root_has_password(e)) {
        return;
    }
    struct root_password *rp = kl_xcalloc(1, sizeof(*rp));
    char *copy = kl_xmalloc(password.len + 1);
    memcpy(copy, password.ptr, password.len);
    rp->password = kl_slice(copy, password.len);
    rp->cmd = (struct kl__cmd){.engine = e, .shard = KL_SHARD_META, .apply = apply_root, .finish = root_done};
    rp->job.run = hash_root;
    kl__hashing_first(e->modules->hashing, &rp->job);
}
