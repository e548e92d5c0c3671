/* CREATE, ALTER and DROP TOKEN, which run as commands on the metadata writer. A user's tokens are managed by that user
 * and by accounts that may act as that user. A token's secret appears only in the result of CREATE TOKEN. */
#include "auth/changes.h"
#include "ddl/ddl.h"
#include "modules/users/audit.h"
#include "modules/users/users.h"
#include "sql/plan/token.h"

#include <stdio.h>

/* Maximum lifetime of a token created by an ordinary user, so that a stolen login cannot be turned into permanent
 * access. Services and administrators are exempt. */
#define USERS_MAX_DAYS 366

struct token_stmt {
    struct kl__cmd cmd;
    struct kl__run *run;
    struct kl__stmt *stmt;
    struct kl_slice user; /* owner of the token */
    /* CREATE TOKEN: the caller's token epoch (the counter that is incremented to invalidate a user's tokens), read by
     * check_login */
    uint32_t actor_epoch;
    int64_t now_us;
    struct kl_agent_token token;
    char message[256];
    char secret[KL_AGENT_SECRET_BYTES + 1];
    /* Results of scanning the user's existing tokens: */
    size_t count;
    char named[KL_AGENT_ID_BYTES + 1]; /* ID of the token that the statement names, or empty if there is none */
    char ended[KL_AGENT_ID_BYTES + 1]; /* ID of some other token that is no longer valid, or empty if there is none */
    bool named_is_valid;
};

/* ---- on the metadata writer ---- */

static enum kl_rc inspect_token(void *ctx, const struct kl_agent_token *t) {
    struct token_stmt *x = ctx;
    struct kl_slice name = x->stmt->bound.plan->name;
    bool has_ended = kl_agent_is_expired(&t->agent, kl_clock_wall_us());
    x->count++;
    if (kl_slice_eq_str(name, t->agent.name) || kl_slice_eq_str(name, t->agent.id)) {
        memcpy(x->named, t->agent.id, sizeof(x->named));
        x->named_is_valid = !has_ended;
    } else if (has_ended) {
        memcpy(x->ended, t->agent.id, sizeof(x->ended));
    }
    return KL_OK;
}

/* Checks that the owner can log in and may hold the requested scopes, and that the caller may create a token
 * with the requested lifetime. */
static enum kl_rc check_owner(const struct token_stmt *x, const struct kl_user *u, struct kl_err *err) {
    const struct kl_plan_token *p = x->stmt->bound.plan->token;
    if (u->deleted_us != 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "User '%.*s' not found", KL_FMT(u->id));
    }
    if (u->is_suspended) { /* not an authentication error, because the caller's own credentials are valid */
        return kl_fail(err, KL_E_EXEC, "cannot create a token for suspended user \"%.*s\"", KL_FMT(u->id));
    }
    if (p->scopes & ~kl_agent_scopes_of_user(u)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "a token cannot have more privileges than its user: scope \"define\" requires role service or above, and "
            "user \"%.*s\" has role %s%s",
            KL_FMT(u->id), kl_role_name(u->role),
            u->role == KL_ROLE_SERVICE ? " but is restricted to specific users by FOR" : "");
    }
    bool is_long = p->expires_us == 0 || p->expires_us - x->now_us > USERS_MAX_DAYS * KL_US_PER_DAY;
    if (is_long && x->stmt->session.actor_role < KL_ROLE_SERVICE) {
        return kl_fail(
            err, KL_E_PERMISSION_DENIED, "a token created by a user must expire within %d days", USERS_MAX_DAYS);
    }
    return KL_OK;
}

/* Removes a token that is no longer valid if the new token reuses its name or the user is at the token limit. Fails if
 * a valid token has the name, or if the limit is reached and all tokens are valid. */
static enum kl_rc evict_ended_token(const struct token_stmt *x, struct kl_batch *b, struct kl_err *err) {
    struct kl_slice name = x->stmt->bound.plan->name;
    struct kl_agent_token old = {.user = x->user};
    if (x->named_is_valid) {
        kl_fail(err, KL_E_EXISTS, "token \"%.*s\" already exists", KL_FMT(name));
        kl_err_hint(
            err, "Its secret cannot be shown again. Use DROP TOKEN and create it again, or choose another name.");
        return KL_E_EXISTS;
    }
    if (x->named[0] == '\0' && x->count < KL_AGENT_TOKENS_MAX) {
        return KL_OK;
    }
    memcpy(old.agent.id, x->named[0] != '\0' ? x->named : x->ended, sizeof(old.agent.id));
    if (old.agent.id[0] == '\0') {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "a user can have at most %d tokens; use DROP TOKEN to remove one of those in system.tokens",
            KL_AGENT_TOKENS_MAX);
    }
    kl_agent_token_remove(b, &old);
    return KL_OK;
}

/* Issues a new token and writes it to the batch. Fails if the caller's tokens have been invalidated since
 * check_login. */
static enum kl_rc create_token(struct token_stmt *x, struct kl_batch *b, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_plan *plan = x->stmt->bound.plan;
    const struct kl_plan_token *p = plan->token;
    struct kl_user u;
    KL_TRY(kl_user_get_in_batch(b, x->stmt->session.actor, arena, &u, err));
    if (u.token_epoch != x->actor_epoch) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    KL_TRY(kl_user_get_in_batch(b, x->user, arena, &u, err));
    KL_TRY(check_owner(x, &u, err));
    KL_TRY(evict_ended_token(x, b, err));
    x->token = (struct kl_agent_token){
        .agent = {.scopes = p->scopes,
            .max_reads = p->max_reads,
            .max_writes = p->max_writes,
            .expires_us = p->expires_us,
            .is_from_backend = x->stmt->session.actor_role >= KL_ROLE_SERVICE},
        .user = x->user,
        .ns = p->ns,
        .created_by = x->stmt->session.actor,
        .epoch = u.token_epoch,
        .created_us = x->now_us,
    };
    memcpy(x->token.agent.name, plan->name.ptr, plan->name.len);
    if (p->is_restricted) {
        snprintf(x->token.agent.only_ns, sizeof(x->token.agent.only_ns), "%.*s", KL_FMT(p->ns));
    }
    kl_agent_token_issue(&x->token, x->secret);
    kl_agent_token_put(b, &x->token);
    return KL_OK;
}

/* Runs ALTER TOKEN or DROP TOKEN. An administrator can drop any user's token by its ID, because a leaked secret does
 * not reveal its owner. */
static enum kl_rc change_token(struct token_stmt *x, struct kl_batch *b, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_plan *plan = x->stmt->bound.plan;
    const struct kl_plan_token *p = plan->token;
    struct kl_agent_token *t = &x->token;
    bool any_owner = plan->kind == KL_PLAN_DROP_TOKEN && p->user.len == 0 && kl_role_is_admin(x->stmt->session.role);
    struct kl_slice id = x->named[0] == '\0' && any_owner ? plan->name : kl_slice_str(x->named);
    enum kl_rc rc = kl_agent_token_get(NULL, b, id, arena, t, err);
    if (rc == KL_E_NOT_FOUND) {
        bool suggest_for_user = p->user.len == 0 && x->stmt->session.role >= KL_ROLE_SERVICE;
        if (plan->if_exists) {
            return KL_E_UNCHANGED;
        }
        return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" has no token \"%.*s\"; see system.tokens%s", KL_FMT(x->user),
            KL_FMT(plan->name),
            suggest_for_user ? "; for another user's token, add FOR USER, or --for in kalam token" : "");
    }
    KL_TRY(rc);
    t->agent.max_reads = p->set_max_reads ? p->max_reads : t->agent.max_reads;
    t->agent.max_writes = p->set_max_writes ? p->max_writes : t->agent.max_writes;
    /* Cap the time of KEEP CHANGES at the current time, because future changes cannot have been reviewed. */
    int64_t until_us = KL_MIN(p->until_us, x->now_us);
    t->kept_us = p->keep_changes ? KL_MAX(t->kept_us, until_us) : t->kept_us;
    if (plan->kind == KL_PLAN_DROP_TOKEN) {
        kl_agent_token_remove(b, t);
    } else {
        kl_agent_token_put(b, t);
    }
    return KL_OK;
}

/* Writes the audit log entry. It contains the token's ID but not its name, because the name is user data that must not
 * survive the user's erasure. */
static void audit_token(const struct token_stmt *x, struct kl_batch *b, struct kl_arena *arena) {
    const struct kl_plan *plan = x->stmt->bound.plan;
    const struct kl_agent *a = &x->token.agent;
    struct kl__audit_entry e;
    struct kl_buf target = {0}, details = {0};
    KL_ASSERT(kl__audit_of(plan, &x->stmt->session, arena, &e));
    kl_buf_printf(&target, "token:%s", a->id);
    kl_agent_scopes_format(a->scopes, ", ", &details);
    kl_buf_printf(&details, "; max_reads %llu, max_writes %llu", (unsigned long long)a->max_reads,
        (unsigned long long)a->max_writes);
    e.target = kl_buf_view(&target);
    e.details = plan->token->keep_changes ? KL_S("keep changes") : kl_buf_view(&details);
    e.subject = x->token.user;
    kl__audit(b, &e);
    kl_buf_deinit(&target);
    kl_buf_deinit(&details);
}

/* Runs the statement on the metadata writer, after scanning the owner's existing tokens, and audits any change. */
static enum kl_rc apply_token(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct token_stmt *x = KL_CONTAINER_OF(c, struct token_stmt, cmd);
    bool creates = x->stmt->bound.plan->kind == KL_PLAN_CREATE_TOKEN;
    x->now_us = kl__ddl_now_us(c->engine);
    KL_TRY(kl_agent_token_each(c->engine->options.tokens, s->batch, x->user, inspect_token, x, &c->err));
    enum kl_rc rc;
    if (creates) {
        rc = create_token(x, s->batch, &w->scratch, &c->err);
    } else {
        rc = change_token(x, s->batch, &w->scratch, &c->err);
    }
    if (rc == KL_OK) {
        audit_token(x, s->batch, &w->scratch);
    }
    return rc == KL_E_UNCHANGED ? KL_OK : rc;
}

/* ---- on the event loop ---- */

static enum kl_rc send_secret(struct token_stmt *x) {
    struct kl__run *r = x->run;
    struct kl_sink *sink = r->request->sink;
    const struct kl_agent *a = &x->token.agent;
    struct kl_buf scopes = kl_buf_on((char[64]){0}, 64);
    kl_agent_scopes_format(a->scopes, ", ", &scopes);
    const struct kl_val vals[] = {kl_val_text(kl_slice_str(a->id)), kl_val_text(x->user),
        kl_val_text(kl_slice_str(a->name)), kl_val_text(kl_buf_view(&scopes)),
        a->expires_us != 0 ? kl_val_int(KL_T_TIMESTAMP, a->expires_us) : kl_val_null(KL_T_TIMESTAMP),
        kl_val_text(kl_slice_str(x->secret))};
    KL_TRY(kl__begin_fixed_result(r, sink, r->err));
    KL_TRY(sink->row(sink, vals, r->err));
    sink->end(sink, 1);
    return KL_OK;
}

/* Sends the statement's result, wipes the secret from memory and continues the request. */
static void token_done(struct kl_task *t) {
    struct token_stmt *x = KL_CONTAINER_OF(t, struct token_stmt, cmd.task);
    struct kl__run *r = x->run;
    const struct kl_plan *plan = x->stmt->bound.plan;
    const char *name = x->token.agent.name;
    r->rc = x->cmd.rc;
    if (r->rc != KL_OK) {
        *r->err = x->cmd.err;
    } else if (plan->kind == KL_PLAN_CREATE_TOKEN) {
        r->rc = send_secret(x);
    } else if (name[0] == '\0') {
        r->request->result.has_notice = true;
        kl__run_message(r, 0, "Token '%.*s' does not exist (skipped)", KL_FMT(plan->name));
    } else if (plan->token->keep_changes) {
        kl__run_message(r, 0, "Changes of token '%s' kept", name);
    } else {
        snprintf(x->message, sizeof(x->message), "Token '%s' %s", name,
            plan->kind == KL_PLAN_DROP_TOKEN ? "dropped" : "updated");
        r->message = kl_slice_str(x->message);
    }
    explicit_bzero(x->secret, sizeof(x->secret));
    r->resume(r);
}

/* Authenticates the caller again, bypassing the caches, and records the caller's token epoch (the counter that is
 * incremented to invalidate a user's tokens) from before that check, so that the writer can verify that it is
 * unchanged. Otherwise, an attacker could keep a request open until the password is changed and obtain a token of the
 * new epoch. */
static enum kl_rc check_login(struct token_stmt *x) {
    struct kl__run *r = x->run;
    struct kl_user actor;
    KL_TRY(kl_user_get(r->engine->options.store, x->stmt->session.actor, r->request->arena, &actor, r->err));
    x->actor_epoch = actor.token_epoch;
    kl_tokens_touch_user(r->engine->options.tokens, actor.id);
    return r->request->check_caller != NULL ? r->request->check_caller(r->request) : KL_OK;
}

/* Checks the caller's permissions, resolves the token's owner and posts the command to the metadata writer. */
static enum kl_rc post_token(struct kl__run *r, struct kl__stmt *s) {
    struct kl_slice target = s->bound.plan->token->user;
    struct kl_session owner = s->session;
    struct token_stmt *x = KL_ARENA_NEW(r->request->arena, struct token_stmt);
    KL_TRY_ALLOC(x != NULL, r->err);
    KL_ASSERT(owner.agent == NULL); /* sql/bind_agent.c rejects token statements from agents */
    if (owner.role < KL_ROLE_USER) {
        return kl_fail(r->err, KL_E_PERMISSION_DENIED, "managing tokens requires a logged-in user");
    }
    KL_TRY(kl_engine_check_can_audit(r->engine, r->err));
    enum kl_rc rc = target.len > 0 ? kl_engine_act_as(r->engine, &owner, target, r->request->arena, r->err) : KL_OK;
    if (rc == KL_E_NOT_FOUND) { /* replace the error message of kl_engine_act_as, which refers to EXECUTE AS USER */
        kl_fail(r->err, rc, "User '%.*s' not found", KL_FMT(target));
        kl_err_hint(r->err, "User IDs are listed in system.users. Use CREATE USER to add a user.");
    }
    KL_TRY(rc);
    x->run = r;
    x->stmt = s;
    x->user = owner.user;
    if (s->bound.plan->kind == KL_PLAN_CREATE_TOKEN) {
        KL_TRY(check_login(x));
    }
    x->cmd = (struct kl__cmd){.engine = r->engine,
        .loop = r->engine_loop->loop,
        .shard = KL_SHARD_META,
        .apply = apply_token,
        .finish = token_done};
    return kl__cmd_post(&x->cmd);
}

void kl__token_start(struct kl__run *r, struct kl__stmt *s) {
    enum kl_rc rc = post_token(r, s); /* on success, the writer thread now owns the request */
    if (rc != KL_OK) {
        r->rc = rc;
        kl__run_resume(r);
    }
}
