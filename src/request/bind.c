/* Checks a request's limits, splits it into statements, and binds them.
 *
 * Every statement is bound before the first one runs, so an error in a later statement is found before an earlier one
 * has had an effect. A statement that depends on earlier DDL in the same request is bound just before it runs, and so
 * is one whose plan is older than the catalog by then.
 *
 * Binding starts on the event loop with a budget. If the budget is exceeded, engine/exec.c repeats it in the query
 * pool. */
#include "auth/size_limits.h"
#include "modules/users/act_as.h"
#include "request/account_request.h"
#include "request/all_users.h"
#include "request/connector_hook.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/migration/migration.h"
#include "request/read/join.h"
#include "request/run.h"
#include "request/schema_gate.h"
#include "request/server_tables.h"
#include "request/user_statements.h"
#include "sql/command/routine_syntax.h"
#include "sql/lex/lex.h"
#include "sql/plan/plan_cache.h"
#include "sql/settings/migration.h"
#include "sql/settings/settings.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/pool.h"
#include "txn/open.h"

#define BIND_ON_LOOP_BYTES 32768 /* longer SQL text is bound in the query pool */
#define BIND_ON_LOOP_STMTS 16
#define BIND_ON_LOOP_PARAM_BYTES 131072 /* casting a longer parameter could use up the budget of an event loop */

/* ---- limits ---- */

/* Checks that one SQL text of a request is not empty, and that the number and sizes of its parameters are within the
 * configured limits. */
static enum kl_rc check_part(struct kl__run *r, const struct kl_exec_part *x) {
    const struct kl_engine_options *o = &r->engine->options;
    if (kl_slice_trim(x->sql).len == 0) {
        return kl_fail(r->err, KL_E_EMPTY_SQL, "SQL statement is required");
    }
    if (o->max_params > 0 && x->n_params > o->max_params) {
        return kl_fail(r->err, KL_E_INVALID_PARAMETER,
            "Parameter count exceeded: maximum %u parameters allowed, got %zu", o->max_params, x->n_params);
    }
    const size_t max_bytes = kl_size_limit(&r->request->session, o->max_param_bytes, KL_ANONYMOUS_PARAMETER_BYTES);
    for (size_t i = 0; i < x->n_params; i++) {
        const struct kl_val *v = &x->params[i];
        if (max_bytes > 0 && v->type == KL_T_TEXT && !v->null && v->len > max_bytes) {
            kl_fail(r->err, KL_E_INVALID_PARAMETER,
                "Parameter size exceeded: parameter at index %zu is %u bytes (max %zu bytes)", i, v->len, max_bytes);
            kl_err_hint(r->err, "%s",
                max_bytes < o->max_param_bytes
                    ? KL_ANONYMOUS_SIZE_HINT
                    : "Store the value as a file, or increase execution.max_parameter_size_bytes.");
            return KL_E_INVALID_PARAMETER;
        }
    }
    return KL_OK;
}

enum kl_rc kl__run_check_limits(struct kl__run *r) {
    size_t max = r->engine->options.max_sql_bytes, bytes = 0;
    if (kl__is_connector_request(r->request) || kl__account_hook_of(r->request) != NULL) {
        return KL_OK;
    }
    for (size_t i = 0; i < r->request->n_parts; i++) {
        bytes += r->request->parts[i].sql.len;
    }
    if (max > 0 && bytes > max) {
        return kl_fail(r->err, KL_E_INVALID_SQL, "SQL query too long: %zu bytes (maximum %zu bytes)", bytes, max);
    }
    for (size_t i = 0; i < r->request->n_parts; i++) {
        KL_TRY(check_part(r, &r->request->parts[i]));
    }
    return KL_OK;
}

/* ---- binding one statement ---- */

static bool is_topic_statement(const struct kl_plan *p) {
    return p->kind == KL_PLAN_CONSUME || p->kind == KL_PLAN_ACK || p->kind == KL_PLAN_NACK ||
           p->kind == KL_PLAN_PUBLISH;
}

/* Converts the error position from an offset in the bound statement to an offset in the request's SQL text, or clears
 * it if the statement is not in that text. */
static void shift_position(struct kl__run *r, const struct kl__stmt *s) {
    const char *base = s->part->sql.ptr, *at = s->inner.ptr;
    if (r->err->position > 0 && at >= base && at <= base + s->part->sql.len) {
        r->err->position += (int)(at - base);
    } else {
        r->err->position = 0;
    }
}

/* Returns the specific error for a write to a SHARED table inside EXECUTE AS USER, regardless of the target user's
 * role. To obtain that error, binds the statement again with the role of the logged-in user, and returns the original
 * error rc if that binding succeeds. A more privileged role is not used, because its errors could reveal columns of
 * tables that the logged-in user cannot access. */
static enum kl_rc explain_shared_write(struct kl__run *r, struct kl__stmt *s, struct kl_sql_ctx ctx, enum kl_rc rc) {
    struct kl_session all = s->session;
    struct kl_bound b;
    struct kl_err other;
    all.role = r->request->session.role;
    ctx.session = &all;
    ctx.cache = NULL;
    enum kl_rc again =
        kl_sql_bind(&ctx, s->inner, s->part->params, s->part->n_params, kl__statement_arena(r), &b, &other);
    if (again == KL_OK) {
        kl_bound_release(&b);
        return rc;
    }
    *r->err = other;
    return again;
}

/* Replaces a binding error with a specific one if the statement contains FILE("name"). FILE is a placeholder, not a
 * function: a multipart request replaces it with the uploaded file before binding (files/upload.c). */
static enum kl_rc explain_file_call(struct kl__run *r, const struct kl__stmt *s, enum kl_rc rc) {
    struct kl_file_call *calls;
    struct kl_err ignored;
    size_t n;
    if (kl_sql_file_calls(s->inner, kl__statement_arena(r), &calls, &n, &ignored) != KL_OK || n == 0) {
        return rc;
    }
    kl_fail(r->err, KL_E_INVALID_INPUT, "FILE placeholders require multipart/form-data");
    kl_err_hint(r->err, KL_FILE_COLUMN_HINT);
    return KL_E_INVALID_INPUT;
}

/* Makes the RETURNING tables of the earlier items of a data-modifying WITH available to the binder, and disables the
 * plan cache. */
static enum kl_rc list_step_results(
    const struct kl__stmt *s, struct kl_arena *arena, struct kl_sql_ctx *ctx, struct kl_err *err) {
    struct kl_cte_result *list = KL_ARENA_ARRAY(arena, struct kl_cte_result, s->step_index + 1);
    KL_TRY_ALLOC(list != NULL, err);
    for (const struct kl__stmt *before = s - s->step_index; before < s; before++) {
        if (before->result_table != NULL) {
            list[ctx->n_cte_results++] =
                (struct kl_cte_result){before->step->name, before->result_table, before->bound.plan};
        }
    }
    ctx->cte_results = list;
    ctx->cache = NULL;
    return KL_OK;
}

/* Defines the table for the rows of a step, whose index in its statement list is `position`. */
static enum kl_rc create_result_table(struct kl__stmt *s, size_t position, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    kl_table_unref(s->result_table);
    return kl_sql_cte_result_table(s->step, p, KL_ROWS_TABLE_BASE + (uint32_t)position, &s->result_table, err);
}

struct kl_catalog *kl__run_catalog(const struct kl__run *r) {
    return r->open != NULL && r->open->ws != NULL ? kl__workspace_catalog(r->open->ws) : r->engine->options.catalog;
}

/* Returns the newest catalog snapshot. The event loop caches it between statements, so that short statements do not
 * take the catalog's lock. */
static struct kl_cat *newest_catalog(struct kl_engine_loop *l) {
    struct kl_catalog *c = l->engine->options.catalog;
    if (l->cat == NULL || kl_cat_version(l->cat) != kl_catalog_version(c)) {
        struct kl_cat *newest = l->cat == NULL ? kl_catalog_acquire(c) : kl_catalog_try_acquire(c);
        if (newest != NULL) {
            /* The catalog's lock was free, so replace the cached snapshot. If the lock is busy, the outdated snapshot
             * is good enough, because the plan is validated again when it runs. */
            kl_cat_release(l->cat);
            l->cat = newest;
        }
    }
    return l->cat;
}

/* Binds a query again if it uses an index whose entries the transaction's snapshot lacks. */
static enum kl_rc fit_snapshot(
    struct kl__run *r, struct kl__stmt *s, struct kl_sql_ctx ctx, const struct kl_params *params) {
    const struct kl__workspace *ws = r->open != NULL ? r->open->ws : NULL;
    const struct kl_plan *p = s->bound.plan;
    if (ws == NULL || kl__workspace_snapshot(ws) == NULL || p->kind != KL_PLAN_SELECT ||
        kl__plan_fits_snapshot(kl__workspace_cat(ws), p)) {
        return KL_OK;
    }
    kl_bound_release(&s->bound);
    ctx.cat = kl_cat_hide_later_indexes(ctx.cat, kl__workspace_cat(ws));
    ctx.cache = NULL;
    enum kl_rc rc = kl_sql_bind(&ctx, s->inner, params->vals, params->n, kl__statement_arena(r), &s->bound, r->err);
    kl_cat_release(ctx.cat);
    return rc;
}

/* Returns a table of the plan, or of a query inside it, whose policies apply to the session, or NULL. */
static const struct kl_table *find_policy_table(const struct kl_session *s, const struct kl_plan *p) {
    const struct kl_table *t;
    if (p == NULL || kl_role_is_admin(s->role)) {
        return NULL;
    }
    if (p->policy_filter != NULL) { /* covers a USER table whose policies restrict only UPDATE or DELETE */
        return p->table;
    }
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (kl_auth_has_policy_filter(s, t)) {
            return t;
        }
    }
    t = find_policy_table(s, p->query);
    return t == NULL && p->write != NULL ? find_policy_table(s, p->write->query) : t;
}

/* Fails if the session has set row_security to off, and the statement accesses rows. `t` is a table of the statement
 * whose policies apply. */
static enum kl_rc check_row_security(const struct kl_session *s, const struct kl_plan *p, const struct kl_table *t,
    struct kl_arena *arena, struct kl_err *err) {
    bool accesses_rows =
        kl_plan_is_dml(p) || p->kind == KL_PLAN_SELECT || p->kind == KL_PLAN_COPY || p->kind == KL_PLAN_CREATE_TABLE_AS;
    if (!accesses_rows || s->connection == NULL) {
        return KL_OK;
    }
    struct kl_slice value;
    KL_TRY(kl_settings_get(s->connection->settings, KL_S("row_security"), arena, &value, err));
    if (kl_slice_eq_str(value, "on")) {
        return KL_OK;
    }
    kl_fail(
        err, KL_E_PERMISSION_DENIED, "query would be affected by row-level security policy for table \"%s\"", t->name);
    kl_err_hint(err, "Use a dba account to access all rows, or set row_security to on.");
    return KL_E_PERMISSION_DENIED;
}

/* Fails if pg_dump reads a table of which it would write an incomplete or inconsistent copy. */
static enum kl_rc check_dump(const struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    const struct kl_exec_block *block = &r->request->block;
    if (!block->read_only || p->kind != KL_PLAN_SELECT || !kl_session_is_dump(&s->session)) {
        return KL_OK;
    }

    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->type == KL_TABLE_STREAM) {
            kl_fail(r->err, KL_E_UNSUPPORTED, "pg_dump cannot read the rows of STREAM table %s", t->qualified.ptr);
            kl_err_hint(r->err, "Skip these rows with --exclude-table-data.");
            return KL_E_UNSUPPORTED;
        }
        if (kl_table_has_owners(t)) {
            kl_fail(r->err, KL_E_UNSUPPORTED, "pg_dump would omit the rows that other users have in table %s",
                t->qualified.ptr);
            kl_err_hint(r->err, "Use kalam dump --postgres to dump the rows of all users, or skip these rows with "
                                "--exclude-table-data.");
            return KL_E_UNSUPPORTED;
        }
        /* pg_dump has already read the definition, and its ACCESS SHARE lock does not block DDL. */
        if (block->started_us != 0 && t->updated_us > block->started_us) {
            kl_fail(r->err, KL_E_EXEC, "the definition of table %s has changed during the dump", t->qualified.ptr);
            kl_err_hint(r->err, "Run pg_dump again.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Fails if an administrator accesses a table that a restore has closed. Erasures and their triggers are exempt. */
static enum kl_rc check_closed(const struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    bool applies = kl_role_is_admin(r->request->session.role) && kl__account_hook_of(r->request) == NULL;
    if (applies) {
        return kl__check_plan_not_closed(r->engine, p, err);
    }
    return KL_OK;
}

/* Returns the statement's action of ALTER TABLE, or NULL. For an inline constraint, records whether its ADD COLUMN IF
 * NOT EXISTS has found the column. */
static const struct kl_sql_piece *prepare_action(const struct kl__stmt *s) {
    const struct kl__stmt *column = s;
    while (s->action != NULL && (column->action->constraint != NULL || column->action->action != s->action->action)) {
        KL_ASSERT(column->piece > 0); /* columns are added before constraints */
        column--;
    }
    if (column != s) {
        const struct kl_plan *p = column->is_bound ? column->bound.plan : NULL;
        s->action->column_existed = p != NULL && p->if_not_exists && kl_table_col(p->table, p->alter->add.name) >= 0;
    }
    return s->action;
}

/* Returns true if the connection has kalam.create_users, so that its statement must choose the user or all users. */
static bool requires_user(const struct kl__run *r, enum kl_users_mode users) {
    const struct kl_connection *c = r->request->session.connection;
    return c != NULL && users == KL_USERS_OWN && r->request->describe == NULL && kl_settings_creates_users(c->settings);
}

/* Returns true for CREATE and ALTER, which may bind a query that they do not run. */
static bool is_definition(struct kl_slice sql) {
    struct kl_lexer lexer;
    struct kl_tok first;
    kl_sql__scan_init(&lexer, sql);
    kl_sql__scan(&lexer, &first);
    return kl_slice_ieq_str(first.text, "create") || kl_slice_ieq_str(first.text, "alter");
}

/* Records a service account's DDL on a permanent object in its session, for migration/empty_partition.h. */
static enum kl_rc note_ddl(const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (s->session.actor_role != KL_ROLE_SERVICE || !kl_statement_has(p->kind, KL_STATEMENT_TXN_DDL) ||
        p->kind == KL_PLAN_LOCK || p->kind == KL_PLAN_DO) {
        return KL_OK;
    }
    struct kl_slice ns = p->table != NULL ? kl_slice_str(p->table->ns) : KL_S("");
    if (p->kind == KL_PLAN_CREATE_TABLE || p->kind == KL_PLAN_CREATE_TABLE_AS) {
        ns = p->create->ns;
    }
    return kl_temporary_number(ns) == 0 ? kl_session_mark_ddl(&s->session, err) : KL_OK;
}

/* Checks the restrictions on a plan that depend on the request. `policy_table` is the result of find_policy_table. */
static enum kl_rc check_plan(
    struct kl__run *r, struct kl__stmt *s, enum kl_users_mode users, const struct kl_table *policy_table) {
    KL_TRY(kl__check_schema_gate(r->engine, s->bound.plan, r->err));
    KL_TRY(kl__check_locking_clause(s, r->err));
    if (users != KL_USERS_OWN) {
        KL_TRY(kl__all_users_check(r, s, r->err));
    }
    enum kl_rc rc = kl__migration_check_marked(r, s, r->err);
    if (rc != KL_OK) {
        shift_position(r, s);
        return rc;
    }
    KL_TRY(note_ddl(s, r->err));
    KL_TRY(check_dump(r, s));
    KL_TRY(check_closed(r, s->bound.plan, r->err));
    if (policy_table == NULL) {
        return KL_OK;
    }
    return check_row_security(&s->session, s->bound.plan, policy_table, kl__statement_arena(r), r->err);
}

/* Returns true if the statements in r->stmts are an HTTP client's own. */
static bool has_http_options(const struct kl__run *r) {
    bool is_stored = r->do_block != NULL || kl__migration_is_marked(r);
    bool is_postgres_client = r->request->session.connection != NULL || r->request->is_translated;
    return !is_stored && !is_postgres_client;
}

/* Returns true if the current statement belongs to a routine that may change parameters. The DO block of an untrusted
 * caller may do so only on a connection, where SET has the same effect. */
static bool is_stored_code(const struct kl__run *r) {
    const struct kl_session *s = &r->request->session;
    return r->do_block != NULL &&
           (r->do_block->call != NULL || s->connection != NULL || kl_role_is_admin(s->actor_role) || s->acts_for_all);
}

enum kl_rc kl__run_bind(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache) {
    struct kl_slice target = KL_SLICE_NONE, inner;
    struct kl_catalog *catalog = kl__run_catalog(r);
    bool own = catalog != r->engine->options.catalog, keeps = cache == r->engine_loop->cache && !own;
    if (s->is_bound) {
        kl_bound_release(&s->bound);
        s->is_bound = false;
    }

    /* Each statement has its own copy of the session, so that EXECUTE AS affects no other statement. */
    s->session = r->request->session;
    s->session.sequences = &r->sequences;
    s->inner = s->text.text;
    s->all_users = false;
    kl_err_clear(r->err);

    /* The user must be known before binding, because the binder checks permissions and adds policies. */
    const struct kl_params params = {s->part->params, s->part->n_params};
    KL_TRY(kl_sql_execute_as_all(s->text.text, &inner, r->err));
    if (inner.ptr == NULL) {
        KL_TRY(kl_sql_execute_as(s->text.text, params, r->request->arena, &target, &inner, r->err));
    }
    if (inner.ptr != NULL) {
        s->inner = inner;
    }
    if (r->request->role.len > 0) {
        KL_TRY(kl_engine_check_can_audit(r->engine, r->err));
        KL_TRY(kl_engine_act_as(r->engine, &s->session, r->request->role, kl__statement_arena(r), r->err));
    }
    enum kl_users_mode users = KL_USERS_OWN;
    if (target.ptr != NULL) {
        KL_TRY(kl_engine_check_can_audit(r->engine, r->err));

        /* Users can delete their own accounts, which must not fail a dump. */
        bool is_dump = r->open != NULL && r->open->is_pinned && kl_role_is_admin(s->session.role);
        KL_TRY(kl__act_as_since(
            r->engine, &s->session, target, is_dump ? r->open->started_us : INT64_MAX, r->request->arena, r->err));
    } else {
        KL_TRY(kl__all_users_mode(r, s, inner.ptr != NULL, &users, r->err));
    }
    const bool needs_user = requires_user(r, users);
    s->session.lacks_user = needs_user && !is_definition(s->inner);

    if (own) {
        /* Other transactions may have created objects that the statement uses. A conflict is ignored here, because it
         * is reported when the statement starts. */
        struct kl_err ignored;
        (void)kl_catalog_rebase(catalog, &ignored);
    }

    /* A transaction with DDL has a private catalog, whose plans must stay out of the cache that other requests use. */
    struct kl_sql_budget in_pool = kl__run_pool_budget(r);
    struct kl_sql_ctx ctx = {
        .cache = own ? NULL : cache,
        .cat = keeps ? newest_catalog(r->engine_loop) : kl_catalog_acquire(catalog),
        .session = &s->session,
        .http_options = has_http_options(r),
        .is_stored_code = is_stored_code(r),
        .executor = kl__allowed_executor(r, &s->session),
        .action = prepare_action(s),
        .users = users,
        .inferred = r->inferred,
        .budget = cache == r->engine_loop->cache ? &r->binding : &in_pool,
    };
    const struct kl__account_hook *account_hook = kl__account_hook_of(r->request);
    if (account_hook != NULL && account_hook->skips_triggers) {
        ctx.skips_triggers = ctx.keeps_checks = true;
        ctx.cache = NULL;
    }

    /* If the catalog has changed since the request was matched, its key may have been dropped, or another object may
     * have got the name. */
    enum kl_rc rc = KL_OK;
    if (r->is_allowed_operation && r->do_block == NULL && s->part == r->request->parts &&
        (own || kl_cat_version(ctx.cat) != r->matched_version)) {
        rc = kl_user_statements_check_again(r, ctx.cat);
    }
    if (rc == KL_OK && s->step != NULL) {
        ctx.step = s->step;
        rc = list_step_results(s, kl__statement_arena(r), &ctx, r->err);
    }
    if (rc == KL_OK) {
        rc = kl_sql_bind(&ctx, s->inner, params.vals, params.n, kl__statement_arena(r), &s->bound, r->err);
    }
    if (rc == KL_OK && needs_user && s->bound.plan->kind == KL_PLAN_CREATE_TABLE_AS) {
        kl_bound_release(&s->bound); /* this definition runs its query */
        s->session.lacks_user = true;
        rc = kl_sql_bind(&ctx, s->inner, params.vals, params.n, kl__statement_arena(r), &s->bound, r->err);
    }
    if (rc == KL_E_PERMISSION_DENIED && target.ptr != NULL) {
        rc = explain_shared_write(r, s, ctx, rc);
    }
    if (rc == KL_OK && (rc = kl__guard_server_tables(&ctx, s->bound.plan, account_hook != NULL, r->err)) != KL_OK) {
        kl_bound_release(&s->bound);
    }
    if (rc == KL_OK && !own) {
        rc = fit_snapshot(r, s, ctx, &params);
    }

    if (rc != KL_OK && keeps && kl_cat_version(ctx.cat) != kl_catalog_version(catalog)) {
        rc = KL_E_NEEDS_POOL; /* the error may result from the outdated catalog, so bind again in the query pool */
    }

    if (!keeps) {
        kl_cat_release(ctx.cat);
    }
    if (rc != KL_OK) {
        rc = explain_file_call(r, s, rc);
        shift_position(r, s);
        return rc;
    }

    const struct kl_table *policy_table = find_policy_table(&s->session, s->bound.plan);
    rc = check_plan(r, s, users, policy_table);
    if (rc != KL_OK) {
        kl_bound_release(&s->bound);
        return rc;
    }

    s->is_bound = true;
    kl_log_debug("sql", "request %.*s: statement %zu has plan kind %d (%s)", KL_FMT(s->session.request_id), s->number,
        (int)s->bound.plan->kind, kl_plan_kind_name(s->bound.plan->kind));
    r->request->under_policy |= policy_table != NULL;
    s->bound.as_user = s->session.user;
    if (s->session.agent != NULL && is_topic_statement(s->bound.plan)) {
        /* a topic statement runs with the role of the token's user; the binder has already checked what the agent token
         * allows */
        s->session.role = s->session.agent->user_role;
    }
    if (s->step != NULL) {
        return create_result_table(s, (size_t)(s - r->stmts), r->err);
    }
    return KL_OK;
}

enum kl_rc kl__run_bind_nested(struct kl__run *r, struct kl__stmt *s, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_exec_part *sql = s->part;
    struct kl__worker *worker = kl__run_worker(r);
    struct kl_sql_budget budget = kl__run_nested_budget(r);
    struct kl_sql_ctx ctx = {
        .cache = kl__run_catalog(r) == r->engine->options.catalog ? worker->cache : NULL,
        .cat = r->writer->cat,
        .session = r->ctx.session,
        .executor = kl__allowed_executor(r, r->ctx.session),
        .users = kl__nested_users_mode(r),
        .is_stored_code = true,
        .budget = &budget,
    };
    s->session = *r->ctx.session;
    KL_TRY(kl_deadline_check(&r->ctx.until, err));
    if (s->step != NULL) {
        ctx.step = s->step;
        KL_TRY(list_step_results(s, arena, &ctx, err));
    }
    KL_TRY(kl_sql_bind(&ctx, sql->sql, sql->params, sql->n_params, arena, &s->bound, err));
    s->is_bound = true;
    if (ctx.users == KL_USERS_NONE && kl_plan_is_dml(s->bound.plan) && kl_table_has_owners(s->bound.plan->table)) {
        kl_fail(err, KL_E_UNSUPPORTED, "a function cannot write table %s over all users",
            s->bound.plan->table->qualified.ptr);
        kl_err_hint(err, "Send the write as a statement of its own, or choose one user with kalam.as_user.");
        return KL_E_UNSUPPORTED;
    }

    const struct kl_table *policy_table = find_policy_table(ctx.session, s->bound.plan);
    r->request->under_policy |= policy_table != NULL;
    KL_TRY(kl__guard_server_tables(&ctx, s->bound.plan, false, err));
    KL_TRY(kl__migration_check_nested(r, s, err));
    KL_TRY(note_ddl(s, err));
    KL_TRY(check_closed(r, s->bound.plan, err));
    if (policy_table != NULL) {
        KL_TRY(check_row_security(ctx.session, s->bound.plan, policy_table, arena, err));
    }
    return s->step != NULL ? create_result_table(s, s->step_index, err) : KL_OK;
}

enum kl_rc kl__run_bind_if_stale(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache) {
    bool is_new = (size_t)(s - r->stmts) < r->bound_until;
    if (s->is_bound && (is_new || s->bound.plan->catalog_version == kl_catalog_version(kl__run_catalog(r)))) {
        return KL_OK;
    }
    return kl__run_bind(r, s, cache);
}

/* ---- binding all statements ---- */

enum kl_rc kl__run_bind_ahead(struct kl__run *r, struct kl_plan_cache *cache) {
    struct kl_slice ns = r->request->session.ns;
    enum kl_rc rc = KL_OK;
    for (size_t i = r->current; rc == KL_OK && i < r->bind_until; i++) {
        struct kl__stmt *s = &r->stmts[i];
        rc = kl__run_bind_if_stale(r, s, cache);
        if (rc != KL_OK) {
            r->current = i;
        } else if (s->bound.plan->kind == KL_PLAN_USE) {
            r->request->session.ns = s->bound.plan->name;
        }
    }
    r->request->session.ns = ns;
    return rc;
}

static bool changes_definitions(const struct kl_plan *p) {
    return kl_plan_is_write(p) && !kl_plan_is_dml(p) && p->kind != KL_PLAN_UNDO;
}

/* Returns true if a binding error may disappear once the request's earlier DDL has run. CREATE can supply a missing
 * name, and ALTER or DROP can also change columns and types. Inside a transaction any error can be deferred, because a
 * failure rolls everything back. */
static bool may_defer_error(enum kl_rc rc, const struct kl_err *err, bool altered, bool in_transaction) {
    if (kl__needs_pool(rc) || rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED) {
        return false;
    }
    return in_transaction || rc == KL_E_NOT_FOUND || (altered && !err->is_syntax);
}

/* Appends a copy of `s` to r->stmts. Fails if the request has too many statements or runs out of memory. */
static enum kl_rc add_statement(struct kl__run *r, const struct kl__stmt *s) {
    if (r->n_stmts == KL_SQL_MAX_STATEMENTS) {
        return kl_fail(
            r->err, KL_E_BATCH_PARSE, "too many statements in one request (at most %d)", KL_SQL_MAX_STATEMENTS);
    }
    if (r->n_stmts == r->cap_stmts) {
        r->cap_stmts = r->cap_stmts > 0 ? r->cap_stmts * 4 : 1;
        struct kl__stmt *stmts = KL_ARENA_ARRAY(kl__statement_arena(r), struct kl__stmt, r->cap_stmts);
        KL_TRY_ALLOC(stmts != NULL, r->err);
        if (r->n_stmts > 0) {
            memcpy(stmts, r->stmts, r->n_stmts * sizeof(*stmts));
        }
        r->stmts = stmts;
    }
    r->stmts[r->n_stmts++] = *s;
    return KL_OK;
}

static enum kl_rc add_pieces(struct kl__run *r, struct kl__stmt s) {
    struct kl_sql_piece *pieces;
    KL_TRY(kl_sql_split_compound(s.text.text, kl__statement_arena(r), &pieces, &s.n_pieces, r->err));
    for (s.piece = 0; s.piece < s.n_pieces; s.piece++) {
        s.text.text = pieces[s.piece].text;
        s.action = pieces[s.piece].action != NULL ? &pieces[s.piece] : NULL;
        KL_TRY(add_statement(r, &s));
    }
    if (s.n_pieces == 0) {
        return add_statement(r, &s);
    }
    return KL_OK;
}

/* Appends a statement to r->stmts. A data-modifying WITH, or a statement with several actions such as DROP TABLE a, b,
 * is split into several entries. */
static enum kl_rc add_text(struct kl__run *r, struct kl__stmt s) {
    struct kl_sql_step *steps;
    struct kl_slice user, inner = s.text.text;
    size_t n = 0;
    char c = (char)(inner.ptr[0] | 0x20);
    if (c == 'a' || c == 't' || c == 'l' || c == '/' || c == '-' ||
        (c == 'd' && inner.len > 1 && (inner.ptr[1] | 0x20) == 'r')) {
        return add_pieces(r, s);
    }
    if (c == 'e') {
        /* EXECUTE AS USER may wrap a statement with a data-modifying WITH. Errors in it are reported later, during
         * binding. */
        struct kl_err ignored;
        const struct kl_params params = {s.part->params, s.part->n_params};
        if (kl_sql_execute_as(s.text.text, params, r->request->arena, &user, &inner, &ignored) != KL_OK &&
            kl_sql_execute_as_all(s.text.text, &inner, &ignored) != KL_OK) {
            inner = KL_SLICE_NONE;
        }
    }
    if ((c == 'e' || c == 'w') && inner.len > 0) {
        struct kl_sql_budget in_pool = kl__run_pool_budget(r);
        struct kl_sql_budget *budget = kl_pool_thread_state() != NULL ? &in_pool : &r->binding;
        KL_TRY(kl_sql_steps(inner, budget, kl__statement_arena(r), &steps, &n, r->err));
    }
    s.n_steps = n;
    for (size_t i = 0; i < n; i++) {
        s.step = &steps[i];
        s.step_index = i;
        KL_TRY(add_statement(r, &s));
    }
    return n == 0 ? add_statement(r, &s) : KL_OK;
}

enum kl_rc kl__run_split(struct kl__run *r, const struct kl_exec_part *parts, size_t n_parts) {
    struct kl_stmt_text *texts;
    size_t n, number = 0;
    for (size_t i = 0; i < n_parts; i++) {
        KL_TRY(kl_sql_split(parts[i].sql, kl__statement_arena(r), &texts, &n, r->err));
        for (size_t k = 0; k < n; k++) {
            KL_TRY(add_text(r, (struct kl__stmt){.text = texts[k], .part = &parts[i], .number = ++number}));
        }
    }
    return KL_OK;
}

/* Memory accounting for the plans of a request while it is being prepared. Together they must fit into the user's
 * memory budget. */
struct plans {
    uint64_t newest_id;
    size_t charged;
};

/* Charges for a plan's memory. A plan that is older than one already counted comes from a cache, and is not charged. */
static enum kl_rc charge_plan(struct kl__run *r, struct plans *all, const struct kl_plan *p) {
    if (r->request->charge == NULL || r->n_stmts == 1 || p->id <= all->newest_id) {
        return KL_OK;
    }
    size_t bytes = kl_plan_bytes(p);
    if (!kl_charge_add(r->request->charge, bytes)) {
        return kl_charge_error(r->request->charge, r->err);
    }
    all->newest_id = p->id;
    all->charged += bytes;
    return KL_OK;
}

enum kl_rc kl__run_prepare(struct kl__run *r, struct kl_plan_cache *cache) {
    struct kl_slice ns = r->request->session.ns;
    bool ddl_before = false, altered_before = false, defers_all = false,
         in_transaction = r->open != NULL || r->request->transaction;
    KL_TRY(kl__run_split(r, r->request->parts, r->request->n_parts));
    while (r->n_stmts > 0 && r->stmts->number <= r->request->statement) { /* see kl_engine_resume */
        r->stmts++;
        r->n_stmts--;
        r->cap_stmts--;
    }
    for (size_t i = 0; i < r->request->n_parts && r->request->session.connection == NULL; i++) {
        /* On a PostgreSQL connection, the Bind message has already checked the number of parameters. */
        KL_TRY(kl_sql_check_params(r->request->parts[i].sql, r->request->parts[i].n_params, r->err));
    }
    struct plans plans = {0};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < r->n_stmts; i++) {
        struct kl__stmt *s = &r->stmts[i];
        rc = kl__run_bind(r, s, cache);
        if (rc != KL_OK && !r->err->is_syntax && kl__needs_account_table(r, s, kl__run_catalog(r))) {
            ddl_before = defers_all = true; /* the server creates the table when the statement is reached */
        }
        /* An unknown type in a query may be the row type of a table that the request creates. */
        bool lacks_type = rc != KL_OK && r->err->state == KL_STATE_UNDEFINED_OBJECT && !kl_sql_is_command(s->text.text);
        if (rc != KL_OK && ddl_before &&
            (lacks_type || may_defer_error(rc, r->err, altered_before, in_transaction || defers_all || s->piece > 0))) {
            defers_all |= kl_sql_defines_function(s->text.text); /* later statements may call it */
            rc = KL_OK;
            continue;
        }
        if (rc == KL_OK) {
            rc = charge_plan(r, &plans, s->bound.plan);
        }
        if (rc != KL_OK) {
            if (r->request->session.agent != NULL && r->request->n_parts > 1) {
                /* Errors of agent tools have no position, so the message names the statement. */
                kl_err_name_statement(r->err, s->number);
            }
            kl__run_set_failed_sql(r, s);
            break;
        }
        if (s->bound.plan->kind == KL_PLAN_USE) {
            r->request->session.ns = s->bound.plan->name;
        }
        ddl_before = ddl_before || changes_definitions(s->bound.plan);
        altered_before = altered_before || (changes_definitions(s->bound.plan) && s->bound.plan->table != NULL) ||
                         s->bound.plan->kind == KL_PLAN_DROP_NAMESPACE || s->bound.plan->replace;
        defers_all |= s->bound.plan->kind == KL_PLAN_CREATE_TYPE || s->bound.plan->kind == KL_PLAN_ALTER_TYPE;
        enum kl_plan_kind kind = s->bound.plan->kind;
        defers_all |= kind == KL_PLAN_DO || kind == KL_PLAN_CREATE_FUNCTION || kind == KL_PLAN_ALTER_FUNCTION ||
                      kind == KL_PLAN_GRANT;
        if (kl__is_block_call(r, s)) { /* it may create a table that is read later */
            ddl_before = defers_all = true;
        }
        in_transaction =
            kind == KL_PLAN_BEGIN || (in_transaction && kind != KL_PLAN_COMMIT && kind != KL_PLAN_ROLLBACK);
    }
    if (plans.charged > 0) {
        kl_charge_sub(r->request->charge, plans.charged);
    }
    r->request->session.ns = ns;
    return rc;
}

static bool has_long_param(const struct kl_exec_part *x) {
    for (size_t i = 0; i < x->n_params; i++) {
        const struct kl_val *v = &x->params[i];
        if (v->type == KL_T_TEXT && !v->null && v->len > BIND_ON_LOOP_PARAM_BYTES) {
            return true;
        }
    }
    return false;
}

/* Statements are counted as well as bytes, because many short statements delay the event loop as much as one long
 * text. */
bool kl__must_bind_in_pool(const struct kl__run *r) {
    size_t bytes = 0, semicolons = r->request->n_parts - 1;
    for (size_t p = 0; p < r->request->n_parts; p++) {
        if (has_long_param(&r->request->parts[p])) {
            return true;
        }
        struct kl_slice sql = r->request->parts[p].sql;
        bytes += sql.len;
        const char *end = sql.ptr + sql.len, *at = sql.ptr;
        while (bytes <= BIND_ON_LOOP_BYTES && (at = memchr(at, ';', (size_t)(end - at))) != NULL) {
            semicolons++;
            at++;
        }
    }
    return bytes > BIND_ON_LOOP_BYTES || semicolons > BIND_ON_LOOP_STMTS;
}
