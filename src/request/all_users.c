/* Runs on the thread that binds the statement.
 *
 * Plans contain no permission. The account is read each time a statement is bound, even if its plan is cached, and
 * read/read.c opens a scan over all users only for a statement that has passed that check. */
#include "request/all_users.h"
#include "request/function_call.h"

#include "auth/agent.h"
#include "modules/users/audit.h"
#include "modules/users/users.h"
#include "request/write_reach.h"
#include "sql/exec/exec.h"
#include "sql/settings/migration.h"
#include "sql/settings/settings.h"

/* Sets s->all_users and s->acts_for if the session has the permission `needed`. Audits a denial. */
static enum kl_rc authorize(struct kl__run *r, struct kl__stmt *s, enum kl_all_users needed, struct kl_err *err) {
    const struct kl_session *session = &s->session;
    struct kl_user account = {0};
    KL_TRY(kl_agent_reject(session, "EXECUTE AS ALL USERS", err));
    KL_TRY(kl_engine_check_can_audit(r->engine, err));
    if (session->role == KL_ROLE_SERVICE) {
        KL_TRY(kl_user_get(r->engine->options.store, session->user, r->request->arena, &account, err));
    }
    if (kl_role_is_admin(session->role) || account.all_users >= needed) {
        s->all_users = true;
        s->acts_for = account.acts_for;
        return KL_OK;
    }

    const struct kl__audit_entry denial = {.actor = session->actor,
        .action = KL_S("EXECUTE_AS_ALL_USERS_DENIED"),
        .target = KL_S("all users"),
        .ip = session->client_ip};
    kl__audit_post(r->engine, &denial);
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied: \"%.*s\" may not %s the rows of all users",
        KL_FMT(session->user), kl_all_users_name(needed));
    const struct kl_connection *c = session->connection;
    if (c != NULL && kl_settings_all_users(c->settings) && !kl_slice_eq(session->user, session->actor)) {
        kl_err_hint(err, "The session acts as a user while kalam.users is 'all'. Run RESET kalam.users.");
    } else {
        kl_err_hint(err, "An administrator can allow this for a service account with ALTER USER ... ALL USERS %s.",
            needed == KL_ALL_USERS_READ ? "READ" : "WRITE");
    }
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl__all_users_mode(
    struct kl__run *r, struct kl__stmt *s, bool is_wrapped, enum kl_users_mode *ret, struct kl_err *err) {
    *ret = KL_USERS_OWN;
    if (is_wrapped) {
        KL_TRY(authorize(r, s, KL_ALL_USERS_READ, err));
        *ret = KL_USERS_ALL;
    } else if (s->session.connection != NULL && kl_settings_all_users(s->session.connection->settings)) {
        *ret = r->do_block != NULL ? KL_USERS_NONE : KL_USERS_ALL;
    }
    return KL_OK;
}

enum kl_users_mode kl__nested_users_mode(const struct kl__run *r) {
    const struct kl_connection *c = r->request->session.connection;
    bool expects_all = c != NULL && kl_settings_all_users(c->settings) && kl__in_called_function(r);
    return expects_all ? KL_USERS_NONE : KL_USERS_OWN;
}

static enum kl_rc fail_unsupported(const char *feature, struct kl_err *err) {
    return kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported over all users", feature);
}

/* Rejects the forms of INSERT, UPDATE, DELETE and COPY FROM that cannot run over all users. */
static enum kl_rc check_write(const struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (p->kind == KL_PLAN_COPY) {
        return fail_unsupported("COPY FROM", err);
    }
    if (p->truncate) {
        const enum kl_rc rc = fail_unsupported("TRUNCATE", err);
        kl_err_hint(err, "Use DELETE ... WHERE TRUE.");
        return rc;
    }
    if (s->bound.explain != KL_EXPLAIN_NONE) { /* the plan would describe only the caller's partition */
        return fail_unsupported("EXPLAIN of a write", err);
    }
    if (s->step != NULL || r->do_block != NULL) {
        return fail_unsupported("a write in WITH, a DO block or a function", err);
    }
    if (!kl_table_is_stored(p->table) || r->request->has_uploads) {
        return fail_unsupported("a write to a STREAM table or with uploaded files", err);
    }
    const struct kl_plan *query = kl__write_reach(s) == KL__REACH_ALL ? p->write->query : NULL;
    const struct kl_table *t;
    for (size_t i = 0; query != NULL && (t = kl_plan_next_table(query, &i)) != NULL;) {
        if (!kl_table_is_stored(t) || kl_temporary_number(kl_slice_str(t->ns)) != 0) {
            return fail_unsupported("a write that reads a STREAM, system or temporary table", err);
        }
    }
    return KL_OK;
}

enum kl_rc kl__all_users_check(struct kl__run *r, struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *plan = s->bound.plan, *query = kl_plan_is_dml(plan) ? plan->write->query : plan;
    bool writes_rows = kl_plan_is_dml(plan) || plan->kind == KL_PLAN_COPY;
    const struct kl__user_batch *batch = kl__user_batch_of(r->request);
    if (batch != NULL && (!writes_rows || plan->table->id != batch->from.tables[0])) {
        return kl_fail(err, KL_E_EXEC, "the name of the statement's target now refers to another table");
    }
    /* The setting does not affect a statement that uses no user's rows, such as COMMIT or a catalog query. */
    if (!s->all_users && !(query != NULL && kl_plan_reads_all_users(query)) &&
        !(writes_rows && kl_table_has_owners(plan->table))) {
        return KL_OK;
    }

    if (writes_rows) {
        KL_TRY(authorize(r, s, KL_ALL_USERS_WRITE, err));
        KL_TRY(check_write(r, s, err));
        s->session.cause = kl_session_is_migration(&r->request->session) ? KL_CAUSE_MIGRATION : KL_CAUSE_ALL_USERS;
        if (plan->write->query == NULL) {
            return KL_OK;
        }
    } else if (!s->all_users) {
        KL_TRY(authorize(r, s, KL_ALL_USERS_READ, err));
    }
    if (query == NULL || query->kind != KL_PLAN_SELECT) {
        return fail_unsupported(kl_plan_kind_name(plan->kind), err);
    }
    if (s->bound.as_of_us != 0) {
        return fail_unsupported("AS OF", err);
    }
    if (query->uses & KL_USES_LOCKS) {
        return fail_unsupported("a locking clause", err);
    }
    if (query->kind == KL_PLAN_SELECT && query->select->tombstones) {
        return fail_unsupported("reading deleted rows", err);
    }
    return s->bound.explain == KL_EXPLAIN_POLICIES ? fail_unsupported("EXPLAIN (POLICIES)", err) : KL_OK;
}
