/* CREATE, ALTER, DROP and RESTORE USER. Passwords are hashed on dedicated threads, and the metadata writer then changes
 * the user record, together with its row in auth.users (account_change.h). */
#include "auth/imported_hash.h"
#include "auth/password_account.h"
#include "auth/self_deleted.h"
#include "catalog/cron_tables.h"
#include "ddl/ddl.h"
#include "ddl/ddl_identity.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "modules/users/audit.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/hashing.h"
#include "modules/users/reserved_names.h"
#include "modules/users/users.h"
#include "request/steps.h"
#include "sql/plan/plan_account.h"
#include "storage/writer/account_metadata.h"
#include "storage/writer/erased.h"
#include "txn/open.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

struct user_stmt {
    struct kl__hash_job job;
    struct kl__account_change change;
    struct kl__run *run;
    struct kl__stmt *stmt;
    char hash[KL_PASSWORD_HASH_MAX]; /* hash of the new password, or empty if the statement sets none */
    /* hash that the old password was verified against, or empty if the statement has no old password */
    char old_hash[KL_PASSWORD_HASH_MAX];
    char message[768];
    bool is_short;      /* the new password is shorter than the configured minimum */
    bool is_backend;    /* the statement gives the role service to an account without FOR */
    bool ends_sessions; /* the statement invalidates the user's tokens */
    /* whether the account is an administrator that can log in with a password, before and after the statement */
    bool was_admin, is_admin;
    int64_t now_us;
    struct kl__erasure erasure; /* erasure that the statement requests; its user is empty if there is none */
};

static bool is_root(struct kl_slice id) { return kl_slice_eq_str(id, "root"); }

/* Checks that a service account has CREATEROLE and acts for the target user. This happens before the target is looked
 * up, so that the account cannot find out which other users exist. */
static enum kl_rc check_service(struct user_stmt *u, struct kl_err *err) {
    const struct kl_plan *plan = u->stmt->bound.plan;
    const struct kl_plan_user *p = plan->user;
    const struct kl_session *s = &u->stmt->session;
    struct kl_user service;
    if (s->role != KL_ROLE_SERVICE || plan->kind == KL_PLAN_ALTER_USER) {
        /* ALTER USER needs no check here, because a service account can alter only its own password. */
        return KL_OK;
    }
    KL_TRY(kl_user_get(u->run->engine->options.store, s->user, u->run->request->arena, &service, err));
    if (!service.create_role) {
        enum kl_rc rc = kl_auth_may(s->role, KL_MAY_USER_DDL, err);
        kl_err_hint(err,
            "An administrator can allow a service account to create and drop users with ALTER USER ... CREATEROLE.");
        return rc;
    }
    if (!kl_acts_for_user(service.acts_for, p->id)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "service account \"%.*s\" may act only for \"%.*s\", not for \"%.*s\"", KL_FMT(s->user),
            KL_FMT(service.acts_for), KL_FMT(p->id));
    }
    if (plan->kind == KL_PLAN_CREATE_USER && (p->role != KL_ROLE_USER || p->auth_type != KL_AUTH_PASSWORD)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "a service account can only create users with role user, and not WITH OAUTH or INTERNAL");
    }
    return KL_OK;
}

/* ---- on the metadata writer ---- */

/* Checks that the caller's role may grant the requested role and change `target`, which is NULL for CREATE USER. */
static enum kl_rc check_role(struct user_stmt *u, const struct kl_user *target, struct kl_err *err) {
    const struct kl_plan_user *p = u->stmt->bound.plan->user;
    enum kl_role actor = u->stmt->session.role;
    if (actor < KL_ROLE_SYSTEM && (p->set_role || u->stmt->bound.plan->kind == KL_PLAN_CREATE_USER) &&
        p->role == KL_ROLE_SYSTEM) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "DBA cannot grant System role");
    }
    return target != NULL ? kl_auth_may_change_user(actor, target, err) : KL_OK;
}

static enum kl_rc check_service_options(const struct kl_plan_user *p, enum kl_role role, struct kl_err *err) {
    if (p->all_users != KL_ALL_USERS_NONE && role != KL_ROLE_SERVICE) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "ALL USERS applies only to service accounts, but user \"%.*s\" has role %s", KL_FMT(p->id),
            kl_role_name(role));
    }
    if ((p->set_acts_for || p->create_role) && role != KL_ROLE_SERVICE) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s applies only to service accounts, but user \"%.*s\" has role %s",
            p->set_acts_for ? "FOR" : "CREATEROLE", KL_FMT(p->id), kl_role_name(role));
    }
    return KL_OK;
}

static enum kl_rc save_user(struct user_stmt *u, const struct kl_user *user) {
    u->is_admin = kl__is_usable_admin(user);
    u->is_backend = u->stmt->bound.plan->user->role == KL_ROLE_SERVICE && user->acts_for.len == 0;
    return kl__account_save(&u->change, kl__writer_current(), user, KL_SLICE_NONE);
}

/* Records whether the address counts as proved, if the statement affects that. A service account cannot vouch for one,
 * because a tenant could otherwise keep its password in the account of any address's owner. Likewise, an imported hash
 * may belong to a stranger who has registered the address in the other system. */
static enum kl_rc record_proof(const struct user_stmt *u, struct kl_user *user, struct kl_err *err) {
    const struct kl_plan_account *a = kl_plan_account(u->stmt->bound.plan);
    bool has_hash = a->password_hash.ptr != NULL;
    if (!a->set_proved && !a->user.set_email && !has_hash) {
        return KL_OK;
    }
    if (a->is_proved && (user->email.len == 0 || user->auth_type != KL_AUTH_PASSWORD)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "EMAIL PROVED requires a password account with an address, but user \"%.*s\" is not one", KL_FMT(user->id));
    }
    bool is_proved = a->set_proved ? a->is_proved : kl_role_is_admin(u->stmt->session.role) && !has_hash;
    return kl_user_set_email_proved(user, is_proved, &kl__writer_current()->scratch, err);
}

/* Reports that the user record has changed since hash_password read it. */
static enum kl_rc fail_concurrent_change(const struct kl_plan_user *p, struct kl_err *err) {
    return kl_fail(err, KL_E_CONFLICT, "user \"%.*s\" was changed concurrently; try again", KL_FMT(p->id));
}

/* Checks the result of looking up the user that CREATE USER is about to create. Fails if the user exists, unless IF NOT
 * EXISTS applies, in which case *ret_skip is set. */
static enum kl_rc check_existing_user(
    struct user_stmt *u, enum kl_rc found, const struct kl_user *old, bool *ret_skip, struct kl_err *err) {
    const struct kl_plan *plan = u->stmt->bound.plan;
    *ret_skip = false;
    if (found == KL_E_NOT_FOUND) {
        return KL_OK;
    }
    KL_TRY(found);
    if (old->deleted_us != 0) {
        return kl_fail(err, KL_E_EXISTS,
            "User '%.*s' already exists and was dropped; use RESTORE USER to restore the user, or DROP USER ... "
            "IMMEDIATELY to erase the user",
            KL_FMT(old->id));
    }
    *ret_skip = plan->if_not_exists;
    return *ret_skip ? KL_OK : kl_fail(err, KL_E_EXISTS, "User '%.*s' already exists", KL_FMT(old->id));
}

/* Runs CREATE USER. Sets *ret_changed to false if IF NOT EXISTS skips the statement. */
static enum kl_rc create_user(
    struct user_stmt *u, struct kl__shard *s, struct kl_arena *arena, bool *ret_changed, struct kl_err *err) {
    const struct kl_plan_user *p = u->stmt->bound.plan->user;
    struct kl_user old;
    bool skip;
    enum kl_rc rc = kl_user_get_in_batch(s->batch, p->id, arena, &old, err);
    KL_TRY(check_existing_user(u, rc, &old, &skip, err));
    if (skip) {
        *ret_changed = false;
        snprintf(u->message, sizeof(u->message), "User '%.*s' already exists (skipped)", KL_FMT(p->id));
        u->run->request->result.has_notice = true;
        return KL_OK;
    }
    if (p->set_password && u->hash[0] == '\0') {
        return fail_concurrent_change(p, err);
    }
    KL_TRY(check_role(u, NULL, err));
    KL_TRY(check_service_options(p, p->role, err));
    struct kl_user n = {
        .id = p->id,
        .role = p->role,
        .auth_type = p->auth_type,
        .password_hash = kl_slice_str(u->hash),
        .email = p->email,
        .auth_data = p->auth_data,
        .acts_for = p->acts_for,
        .create_role = p->create_role,
        .is_suspended = p->is_suspended,
        .all_users = p->all_users,
        .created_us = u->now_us,
        .updated_us = u->now_us,
    };
    if (kl__was_erased(u->run->engine, p->id)) {
        if (!u->stmt->bound.plan->replace) {
            kl_fail(err, KL_E_EXISTS, "the name \"%.*s\" belonged to an erased user", KL_FMT(p->id));
            kl_err_hint(err, "Choose another name, or run CREATE USER ... REUSE NAME. The new user then inherits the "
                             "memberships and other SHARED rows that still contain the name.");
            return KL_E_EXISTS;
        }
        /* tokens must match the user's token_epoch, so a random one keeps the tokens of an erased user with the same ID
         * invalid. The SDK also distinguishes the two accounts by it (sdk/client/src/owner.ts). */
        n.token_epoch = (uint32_t)kl_random_u64() | 1;
    }
    KL_TRY(record_proof(u, &n, err));
    KL_TRY(kl__identities_apply(kl__writer_current(), kl_plan_account(u->stmt->bound.plan), &n, err));
    KL_TRY(save_user(u, &n));
    snprintf(u->message, sizeof(u->message), "User '%.*s' created", KL_FMT(p->id));
    return KL_OK;
}

/* Runs CREATE USER ... RESERVED DIGEST. */
static enum kl_rc reserve_name(struct user_stmt *u, struct kl__shard *s, struct kl_err *err) {
    struct kl__reservation r;
    KL_TRY(kl__reservation_parse(u->stmt->bound.plan->user->id, &r, err));
    kl__reservation_put(s->batch, &r);
    snprintf(u->message, sizeof(u->message), "User name reserved");
    return KL_OK;
}

/* Applies ALTER USER to the record `old` and saves it. Changing the password, the role or the users that the account
 * acts for invalidates the account's tokens, and so do a suspension and the removal of a linked identity. */
static enum kl_rc alter_user(struct user_stmt *u, struct kl_user *old, struct kl_err *err) {
    const struct kl_plan_user *p = u->stmt->bound.plan->user;
    KL_TRY(check_role(u, old, err));
    KL_TRY(check_service_options(p, p->set_role ? p->role : old->role, err));
    if (p->storage_id.len > 0 && kl_cat_storage(kl__writer_current()->cat, p->storage_id) == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%.*s' does not exist", KL_FMT(p->storage_id));
    }
    if (p->set_role && is_root(p->id) && p->role != KL_ROLE_SYSTEM) {
        return kl_fail(err, KL_E_EXEC, "user \"root\" must keep the System role");
    }
    if (p->is_suspended && is_root(p->id)) {
        return kl_fail(err, KL_E_EXEC, "user \"root\" cannot be suspended");
    }
    if (p->is_suspended && kl_slice_eq(p->id, u->stmt->session.actor)) { /* it may be the last administrator */
        return kl_fail(err, KL_E_EXEC, "the current user cannot be suspended");
    }
    if (p->set_password &&
        (u->hash[0] == '\0' || (u->old_hash[0] != '\0' && !kl_slice_eq_str(old->password_hash, u->old_hash)))) {
        return fail_concurrent_change(p, err);
    }
    /* hash_password reuses the stored hash if the password is unchanged, so equal hashes mean no change. */
    if (u->hash[0] != '\0' && !kl_slice_eq_str(old->password_hash, u->hash)) {
        old->password_hash = kl_slice_str(u->hash);
        old->auth_type = is_root(p->id) ? KL_AUTH_INTERNAL : KL_AUTH_PASSWORD;
        u->ends_sessions = true;
    }
    if (p->set_role && old->role != p->role) {
        old->role = p->role;
        u->ends_sessions = true;
    }
    if (p->set_acts_for && !kl_slice_eq(old->acts_for, p->acts_for)) {
        old->acts_for = p->acts_for;
        /* invalidating the tokens also ends live queries on behalf of users that the account no longer acts for */
        u->ends_sessions = true;
    }
    if (p->set_login && old->is_suspended != p->is_suspended) {
        old->is_suspended = p->is_suspended;
        u->ends_sessions = true; /* after LOGIN, the new epoch shows a lagging node that its record is outdated */
    }
    const struct kl_plan_account *a = kl_plan_account(u->stmt->bound.plan);
    KL_TRY(kl__identities_apply(kl__writer_current(), a, old, err));
    u->ends_sessions |= a->unlinked.n > 0;
    old->token_epoch += u->ends_sessions;
    if (p->set_email) {
        old->email = p->email;
    }
    KL_TRY(record_proof(u, old, err));
    if (p->set_storage) {
        old->storage_id = p->storage_id;
    }
    if (p->set_storage_limit) {
        if (old->role == KL_ROLE_SYSTEM && p->storage_limit > 0) {
            return kl_fail(err, KL_E_INVALID_INPUT, "a user with the role system cannot have a storage limit");
        }
        old->has_storage_limit = p->has_storage_limit;
        old->storage_limit = (uint64_t)p->storage_limit;
    }
    if (p->set_all_users || old->role != KL_ROLE_SERVICE) {
        old->all_users = p->all_users;
    }
    old->create_role = (p->set_create_role ? p->create_role : old->create_role) && old->role == KL_ROLE_SERVICE;
    old->updated_us = u->now_us;
    KL_TRY(save_user(u, old));
    snprintf(u->message, sizeof(u->message), "User '%.*s' updated", KL_FMT(p->id));
    return KL_OK;
}

static enum kl_rc request_erasure(struct user_stmt *u, struct kl__shard *s) {
    char id[KL__JOB_ID_BYTES];
    kl__erasure_request(u->run->engine, s->batch, u->stmt->bound.plan->user->id, &u->erasure);
    kl__erasure_job_id(&u->erasure, id);
    snprintf(u->message, sizeof(u->message), "User '%.*s' dropped, all its data is being erased. Job ID: %s",
        KL_FMT(u->erasure.user), id);
    return kl__run_add_job(u->run, id, &u->change.cmd.err);
}

/* Repeats an erasure that had to keep rows. A record without credentials reserves the name until it is done. */
static enum kl_rc repeat_erasure(struct user_stmt *u, struct kl__shard *s) {
    kl_user_put(s->batch, &(struct kl_user){.id = u->stmt->bound.plan->user->id,
                              .role = KL_ROLE_ANONYMOUS,
                              .auth_type = KL_AUTH_INTERNAL,
                              .created_us = u->now_us,
                              .updated_us = u->now_us,
                              .deleted_us = u->now_us});
    return request_erasure(u, s);
}

/* A guest's tokens are the only way into the account, so they are rejected only while it is dropped. */
static void outdate_tokens(struct kl_user *user) { user->token_epoch += user->auth_type != KL_AUTH_ANONYMOUS; }

/* Marks the user as dropped, and requests erasure if there is no grace period or IMMEDIATELY is specified. IMMEDIATELY
 * also ends the grace period of a user who was dropped earlier. */
static enum kl_rc drop_user(struct user_stmt *u, struct kl_user *old, struct kl__shard *s, struct kl_err *err) {
    KL_TRY(kl_auth_may_drop_user(u->stmt->session.role, old, err));
    old->deleted_us = u->now_us;
    old->is_self_deleted = kl_slice_eq(old->id, u->stmt->session.user);
    old->updated_us = u->now_us;
    outdate_tokens(old);
    u->ends_sessions = true;
    KL_TRY(save_user(u, old));
    KL_TRY(kl_self_deleted_add(s->batch, old, err));
    snprintf(u->message, sizeof(u->message), "User '%.*s' dropped (soft delete)", KL_FMT(old->id));
    if (u->stmt->bound.plan->user->immediately || u->run->engine->options.deletion_grace_days == 0) {
        return request_erasure(u, s);
    }
    return KL_OK;
}

/* Restores a dropped user. The email address is cleared if another account has taken it in the meantime. */
static enum kl_rc restore_user(struct user_stmt *u, struct kl_user *old, struct kl_err *err) {
    KL_TRY(check_role(u, old, err));
    if (old->deleted_us == 0) {
        return kl_fail(
            err, KL_E_EXEC, "cannot restore user \"%.*s\", because the user has not been dropped", KL_FMT(old->id));
    }
    old->deleted_us = 0;
    old->is_self_deleted = false;
    old->updated_us = u->now_us;
    outdate_tokens(old);
    enum kl_rc rc = save_user(u, old);
    bool taken = rc == KL_E_EXISTS;
    if (taken) {
        old->email = KL_SLICE_NONE;
        rc = save_user(u, old);
    }
    KL_TRY(rc);
    snprintf(u->message, sizeof(u->message), "User '%.*s' restored%s", KL_FMT(old->id),
        taken ? " without its email address, which another account has now" : "");
    return KL_OK;
}

/* Returns true if the statement also applies to a user who has been dropped. */
static bool applies_to_dropped_user(const struct kl_plan *p) {
    return p->kind == KL_PLAN_RESTORE_USER || (p->kind == KL_PLAN_DROP_USER && p->user->immediately);
}

/* Looks up the user and dispatches by statement kind. Sets *ret_changed to false if IF EXISTS or IF NOT EXISTS skips
 * the statement. */
static enum kl_rc change_user(struct user_stmt *u, struct kl__writer *w, struct kl__shard *s, bool *ret_changed) {
    const struct kl_plan *plan = u->stmt->bound.plan;
    const struct kl_plan_user *p = plan->user;
    struct kl_user old;
    *ret_changed = true;
    if (plan->kind == KL_PLAN_CREATE_USER && p->immediately) {
        return reserve_name(u, s, &u->change.cmd.err);
    }
    if (plan->kind == KL_PLAN_CREATE_USER) {
        return create_user(u, s, &w->scratch, ret_changed, &u->change.cmd.err);
    }
    enum kl_rc rc = kl_user_get_in_batch(s->batch, p->id, &w->scratch, &old, &u->change.cmd.err);
    if (rc == KL_OK && applies_to_dropped_user(plan) && kl__is_erased(u->run->engine, p->id)) {
        return kl_fail(&u->change.cmd.err, KL_E_EXEC, "user \"%.*s\" is being erased", KL_FMT(p->id));
    }
    if (rc == KL_E_NOT_FOUND && plan->kind == KL_PLAN_DROP_USER && p->immediately &&
        kl_role_is_admin(u->stmt->session.role) && kl__erasure_kept_since(u->run->engine, p->id) != 0) {
        return repeat_erasure(u, s);
    }
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && old.deleted_us != 0 && !applies_to_dropped_user(plan))) {
        if (plan->kind == KL_PLAN_DROP_USER && p->if_exists) {
            snprintf(u->message, sizeof(u->message), "User '%.*s' does not exist (skipped)", KL_FMT(p->id));
            u->run->request->result.has_notice = true;
            *ret_changed = false;
            return KL_OK;
        }
        return kl_fail(&u->change.cmd.err, KL_E_NOT_FOUND, "User '%.*s' not found", KL_FMT(p->id));
    }
    KL_TRY(rc);
    u->was_admin = kl__is_usable_admin(&old);
    switch (plan->kind) {
    case KL_PLAN_ALTER_USER:
        return alter_user(u, &old, &u->change.cmd.err);
    case KL_PLAN_RESTORE_USER:
        return restore_user(u, &old, &u->change.cmd.err);
    default:
        return drop_user(u, &old, s, &u->change.cmd.err);
    }
}

/* Returns a description of the changed attributes for the audit log. It never contains the password. */
static struct kl_slice describe_change(const struct kl_plan *plan, struct kl_arena *arena) {
    const struct kl_plan_user *p = plan->user;
    const struct kl_plan_account *a = kl_plan_account(plan);
    struct kl_buf text = {0};
    if (plan->kind == KL_PLAN_CREATE_USER && p->immediately) {
        kl_buf_puts(&text, ", reserved digest");
    } else if (p->set_role || plan->kind == KL_PLAN_CREATE_USER) {
        kl_buf_printf(&text, ", role %s", kl_role_name(p->role));
    }
    kl_buf_puts(&text, plan->replace ? ", reuse name" : "");
    kl_buf_puts(&text, p->set_password ? ", password" : "");
    kl_buf_puts(&text, a->password_hash.ptr != NULL ? ", password hash" : "");
    kl_buf_puts(&text, p->set_email ? ", email" : "");
    if (a->set_proved) {
        kl_buf_puts(&text, a->is_proved ? ", email proved" : ", email unproved");
    }
    for (size_t i = 0; i < a->unlinked.n; i++) {
        kl_buf_printf(&text, ", drop identity of %.*s", KL_FMT(a->unlinked.items[i].issuer));
    }
    for (size_t i = 0; i < a->linked.n; i++) {
        kl_buf_printf(&text, ", add identity of %.*s", KL_FMT(a->linked.items[i].issuer));
    }
    if (p->set_storage) {
        kl_buf_printf(&text, ", storage %.*s", KL_FMT(p->storage_id.len > 0 ? p->storage_id : KL_S("default")));
    }
    if (p->storage_limit > 0) {
        kl_buf_printf(&text, ", storage limit %lld", (long long)p->storage_limit);
    } else if (p->set_storage_limit) {
        kl_buf_printf(&text, ", storage limit %s", p->has_storage_limit ? "none" : "default");
    }
    if (p->set_acts_for) {
        kl_buf_printf(&text, ", for %.*s", KL_FMT(p->acts_for));
    }
    if (p->set_all_users) {
        kl_buf_printf(&text, ", all users %s", kl_all_users_name(p->all_users));
    }
    if (p->set_login) {
        kl_buf_puts(&text, p->is_suspended ? ", nologin" : ", login");
    }
    if (p->set_create_role) {
        kl_buf_puts(&text, p->create_role ? ", createrole" : ", nocreaterole");
    }
    struct kl_slice description =
        text.len > 0 ? kl_arena_dup(arena, kl_slice_from(kl_buf_view(&text), 2)) : KL_SLICE_NONE;
    kl_buf_deinit(&text);
    return description;
}

static enum kl_rc apply_user(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct user_stmt *u = KL_CONTAINER_OF(c, struct user_stmt, change.cmd);
    struct kl__audit_entry e;
    bool changed;
    u->ends_sessions = u->is_backend = false; /* the command may be applied again */
    KL_TRY(change_user(u, w, s, &changed));
    if (changed && kl__audit_of(u->stmt->bound.plan, &u->stmt->session, &w->scratch, &e)) {
        e.details = describe_change(u->stmt->bound.plan, &w->scratch);
        e.subject = u->stmt->bound.plan->user->id;
        kl__audit(s->batch, &e);
    }
    return KL_OK;
}

/* Returns true if the erasure skips the pause between passes. Only an administrator's own statement does, because a
 * backend usually deletes an account at its user's request, so that users could start passes back to back. */
static bool expedites_erasure(const struct user_stmt *u) {
    return u->stmt->bound.plan->user->immediately && u->run->request->has_caller_session &&
           kl_role_is_admin(u->stmt->session.role);
}

/* Appends a notice to the statement's message. */
__attribute__((format(printf, 2, 3))) static void add_notice(struct user_stmt *u, const char *format, ...) {
    size_t len = strlen(u->message);
    va_list args;
    va_start(args, format);
    vsnprintf(u->message + len, sizeof(u->message) - len, format, args);
    va_end(args);
    u->run->request->result.has_notice = true;
}

/* Completes the statement on the event loop. After a successful commit, invalidates cached tokens, starts the erasure
 * and ends the user's sessions as needed, and sends the result. */
static void user_done(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct user_stmt *u = KL_CONTAINER_OF(c, struct user_stmt, change.cmd);
    struct kl__run *r = u->run;
    if (kl__account_change_continue(&u->change)) {
        return;
    }

    r->rc = c->rc;
    if (c->rc != KL_OK) {
        *r->err = c->err;
        if (u->erasure.user.len > 0) {
            kl__erasure_reread(r->engine, u->erasure.user);
        }
    } else {
        kl__account_changed(r->engine, u->stmt->bound.plan->user->id);
        if (u->was_admin != u->is_admin) {
            kl__admins_changed(r->engine);
        }
        if (u->erasure.user.len > 0) {
            if (expedites_erasure(u)) {
                kl__erasure_expedite(r->engine, &u->erasure);
            }
            kl__erasure_queue_job(r->engine, &u->erasure);
        }
        if (u->ends_sessions) {
            kl__open_end_user(r->engine, u->stmt->bound.plan->user->id, false);
        }
        if (u->ends_sessions && r->engine->options.listener.user_changed != NULL) {
            r->engine->options.listener.user_changed(r->engine->options.listener.ctx, u->stmt->bound.plan->user->id);
        }
        if (u->is_short) {
            add_notice(u,
                ". Notice: the password has fewer than %u characters; set a longer one before exposing this server to "
                "the network",
                r->engine->options.passwords.min_len);
        }
        if (u->is_backend) {
            add_notice(u, ". Notice: this service account acts for all users, and bypasses policies; use ALTER USER "
                          "... FOR 'pattern' to restrict it to some users");
        }
        if (kl__identities_lack_provider(r->engine->options.tokens, kl_plan_account(u->stmt->bound.plan))) {
            add_notice(u, ". Notice: an identity cannot log in until a section of oauth.providers has its issuer");
        }
        r->message = kl_slice_str(u->message);
    }
    r->resume(r);
}

/* ---- before the write: validation and password hashing ---- */

/* Checks the new password against the password policy. A server that other machines cannot reach accepts short
 * passwords, to make it easy to try out. */
static enum kl_rc check_password(struct user_stmt *u, struct kl_err *err) {
    struct kl_password_policy policy = u->run->engine->options.passwords;
    struct kl_slice password = u->stmt->bound.plan->user->password;
    if (kl_role_is_admin(u->stmt->session.role) && kl_password_is_bcrypt_hash(password)) {
        /* anyone who can read the other system's hashes could log in with them */
        kl_fail(err, KL_E_INVALID_INPUT, "password is already hashed");
        kl_err_hint(err, "To import a bcrypt hash, use PASSWORD HASH '...'.");
        return KL_E_INVALID_INPUT;
    }
    u->is_short = policy.allows_short && password.len > 0 && password.len < policy.min_len;
    policy.min_len = u->is_short ? 1 : policy.min_len;
    return kl_password_check(&policy, password, err);
}

static enum kl_rc to_writer(struct user_stmt *u) {
    u->change.cmd = (struct kl__cmd){.engine = u->run->engine,
        .loop = u->run->engine_loop->loop,
        .shard = KL_SHARD_META,
        .apply = apply_user,
        .finish = user_done};
    u->change.loop = u->run->engine_loop;
    return kl__cmd_post(&u->change.cmd);
}

/* Verifies the old password, if one is specified, and hashes the new one into u->hash. The user record is read first,
 * both for that verification and to avoid hashing if the writer will not set the password. An unchanged password keeps
 * its stored hash, unless that was imported. */
static enum kl_rc hash_password(struct user_stmt *u, struct kl_err *err) {
    const struct kl_plan_user *p = u->stmt->bound.plan->user;
    struct kl_engine *e = u->run->engine;
    struct kl_user now;
    unsigned wait_s;
    bool creates = u->stmt->bound.plan->kind == KL_PLAN_CREATE_USER;
    enum kl_rc rc = kl_user_get(e->options.store, p->id, u->run->request->arena, &now, err);
    KL_TRY(kl_ignore_missing(rc));
    if ((rc == KL_OK) == creates) {
        /* The user already exists (CREATE) or does not exist (ALTER); the writer thread reports that error. */
        return KL_OK;
    }
    if (p->old_password.ptr != NULL) {
        struct kl__attempt a = {.account = p->id, .password = p->old_password};
        rc = kl__password_verify(e, &a, now.password_hash, &wait_s, err);
        if (rc != KL_OK) {
            return rc == KL_E_INVALID_CREDENTIALS
                       ? kl_fail(err, KL_E_PERMISSION_DENIED, "the old password is incorrect")
                       : rc;
        }
        snprintf(u->old_hash, sizeof(u->old_hash), "%.*s", KL_FMT(now.password_hash));
    }
    if (!creates && kl_scram_of(now.password_hash, &(struct kl_scram){0}) &&
        kl_password_verify(now.password_hash, p->password, e->options.passwords.bcrypt_cost) &&
        !kl_scram_is_outdated(now.password_hash, p->password)) {
        snprintf(u->hash, sizeof(u->hash), "%.*s", KL_FMT(now.password_hash));
        return KL_OK;
    }
    return kl_password_hash(e->options.passwords.bcrypt_cost, p->password, u->hash, err);
}

static void run_hash_job(struct kl__hash_job *j) {
    struct user_stmt *u = KL_CONTAINER_OF(j, struct user_stmt, job);
    struct kl__run *r = u->run;
    enum kl_rc rc =
        j->rc == KL_OK ? hash_password(u, r->err) : kl_fail(r->err, j->rc, "the server is overloaded; try again");
    if (rc == KL_OK) {
        kl_err_clear(r->err);
        rc = to_writer(u);
    }
    if (rc != KL_OK) {
        r->rc = rc;
        kl__run_resume(r);
    }
}

/* Validates the statement and posts it to a hashing thread if it sets a password, or directly to the metadata writer
 * otherwise. */
static enum kl_rc begin_user(struct kl__run *r, struct kl__stmt *s) {
    const struct kl_plan_user *p = s->bound.plan->user;
    struct user_stmt *u = KL_ARENA_NEW(r->request->arena, struct user_stmt);
    KL_TRY_ALLOC(u != NULL, r->err);
    u->run = r;
    u->stmt = s;
    u->now_us = kl_clock_wall_us();
    KL_TRY(kl_user_id_check(p->id, r->err));
    KL_TRY(check_service(u, r->err));
    if (p->email.len > 0) {
        KL_TRY(kl_email_check(p->email, r->err));
    }
    const struct kl_slice imported = kl_plan_account(s->bound.plan)->password_hash;
    if (imported.ptr != NULL) {
        KL_TRY(kl_password_check_hash(&r->engine->options.passwords, imported, r->err));
        snprintf(u->hash, sizeof(u->hash), "%.*s", KL_FMT(imported));
    }
    if (!p->set_password) {
        return to_writer(u);
    }
    KL_TRY(check_password(u, r->err));
    u->job = (struct kl__hash_job){.run = run_hash_job,
        .cancelled = &r->request->cancelled,
        .client = kl_throttle_address_key(r->engine->modules->login_throttle, s->session.actor),
        .known = true};
    return kl__hashing_post(r->engine->modules->hashing, &u->job);
}

void kl__user_start(struct kl__run *r, struct kl__stmt *s) {
    kl_err_clear(r->err);
    enum kl_rc rc = begin_user(r, s); /* on success, another thread now owns the request */
    if (rc != KL_OK) {
        r->rc = rc;
        kl__run_resume(r);
    }
}

static void deactivate_jobs(struct kl__run *r) {
    r->engine->modules->deactivate_jobs_of(r->engine, r->stmts[r->current].bound.plan->user->id);
}

bool kl__user_deactivate_jobs(struct kl__run *r, void (*then)(struct kl__run *r)) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->rc != KL_OK || !s->is_bound || s->bound.plan->kind != KL_PLAN_DROP_USER ||
        s->bound.explain != KL_EXPLAIN_NONE) {
        return false;
    }
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    bool has_extension = kl_cat_cron_jobs(cat) != NULL;
    kl_cat_release(cat);
    return has_extension && kl__run_via_pool(r, deactivate_jobs, then) == KL_OK;
}
