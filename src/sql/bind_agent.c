/* Restricts the statements that an agent's token may run. Every statement of an agent session is checked here at bind
 * time.
 *
 * The check uses the plan, never the text, and rejects the kinds that have no scope in api/statements.def. A plan can
 * write only to its `table`: the parts of a WITH are bound separately, views are not writable, and a foreign key never
 * leads from a USER table to a SHARED table. Functions with wider effects (file_url, setval, pg_cancel_backend) reject
 * agents when they are evaluated.
 *
 * An agent has the role `user`. A statement that is denied to this role is bound again with the role of the token's
 * user. The second plan is accepted only if the scope `define` or `topic` covers its kind. */
#include "auth/agent.h"
#include "catalog/index.h"
#include "sql/command/command.h"
#include "sql/stmt.h"

#include <stdio.h>

/* Size limits for the column defaults that an agent adds. A default is stored in every row that any user writes later,
 * and counts toward the row's size limit and the quota. */
#define DEFAULT_BYTES_MAX 256
#define TABLE_DEFAULT_BYTES_MAX 2048

static enum kl_rc check_write(const struct kl_session *s, const struct kl_plan *p, struct kl_err *err) {
    bool is_shared = kl_table_is_shared(p->table);
    char action[200];
    if (p->restart) {
        KL_TRY(kl_agent_reject(s, "RESTART IDENTITY, which cannot be undone,", err));
    }
    snprintf(action, sizeof(action), "writing to %.*s%s", KL_FMT(p->table->qualified),
        is_shared ? ", which other users can read," : "");
    return kl_agent_require_scope(s, is_shared ? KL_AGENT_WRITE_SHARED : KL_AGENT_WRITE, action, err);
}

/* ---- the scope `define` ----
 * A schema change affects all users, and UNDO cannot revert it. An agent may therefore only add objects, and only for
 * tables with private rows. It may not drop or replace anything, validate other users' rows, or add anything that could
 * reject their later writes. */

static enum kl_rc check_new_table(const struct kl_session *s, const struct kl_table_def *def, struct kl_err *err) {
    KL_TRY(kl_auth_may_use_namespace(s->role, def->ns, err));
    KL_TRY(kl_agent_need_namespace(s, def->ns, err));
    if (def->type != KL_TABLE_SHARED && !def->options.shared_scope) {
        return KL_OK;
    }
    enum kl_rc rc = kl_agent_reject(s, "creating a shared table", err);
    kl_err_hint(err, "Use WITH (TYPE = 'USER') to give each user private rows.");
    return rc;
}

/* Checks CREATE VIEW. The view may not replace another, advance a sequence, or read a table that the agent cannot
 * read. */
static enum kl_rc check_new_view(const struct kl_session *s, const struct kl_plan *p, struct kl_err *err) {
    const struct kl_table *t;
    KL_TRY(kl_auth_may_use_namespace(s->role, p->create->ns, err));
    KL_TRY(kl_agent_need_namespace(s, p->create->ns, err));
    if (p->replace) {
        KL_TRY(kl_agent_reject(s, "CREATE OR REPLACE VIEW", err));
    }
    if (p->query->uses & KL_USES_SEQUENCE) {
        KL_TRY(kl_agent_reject(s, "creating a view that advances a sequence", err));
    }
    for (size_t i = 0; (t = kl_plan_next_table(p->query, &i)) != NULL;) {
        if (!kl_auth_may_query(s, t)) {
            KL_TRY(kl_auth_may_read(s->role, t, err));
        }
    }
    return KL_OK;
}

/* Returns an upper bound for the bytes that a value of the column occupies in an index entry, or KL_PK_MAX if there is
 * none. The bound allows for the NULL tag, for escaping and for a terminator. */
static size_t max_entry_bytes(const struct kl_column *c) {
    const size_t overhead = 3, fixed_bytes_max = 40, char_bytes_max = 4;
    if (c->type.labels != NULL) {
        return overhead + KL_ENUM_LABEL_BYTES;
    }
    if (c->type.id == KL_T_TEXT && c->type.modifier > 0) {
        return overhead + char_bytes_max * c->type.modifier;
    }
    bool is_bounded = !kl_type_is_varlen(c->type.id) || c->type.id == KL_T_UUID || c->type.id == KL_T_INET;
    return is_bounded ? overhead + fixed_bytes_max : KL_PK_MAX;
}

/* Rejects an index that could reject a row: a unique one, or a B-tree whose entries can exceed the size limit. Text and
 * vector indexes are updated after the commit and reject nothing. */
static enum kl_rc check_new_index(const struct kl_session *s, const struct kl_plan *p, struct kl_err *err) {
    size_t bytes = sizeof(int64_t); /* every index entry includes the row's 8-byte version number, _seq */
    if (p->replace) {
        return kl_agent_reject(s, "REINDEX", err);
    }
    if (p->index->unique) {
        return kl_agent_reject(s, "creating a unique index, which constrains the rows of all users,", err);
    }
    const struct kl_index_declaration *d = p->index->declared;
    for (size_t i = 0; i < p->index->n_cols; i++) {
        bool is_partial = p->index->method == KL_INDEX_BTREE && d != NULL && d->predicate != NULL;
        if (is_partial || p->index->cols[i].len == 0) {
            return kl_agent_reject(s, "creating an index with an expression, which can fail for any user's row,", err);
        }
        bytes += max_entry_bytes(&p->table->cols[kl_sql__column(p->table, p->index->cols[i])]);
    }
    if (p->index->method != KL_INDEX_BTREE || bytes <= KL_PK_MAX) {
        return KL_OK;
    }
    enum kl_rc rc = kl_agent_reject(s, "creating an index that could reject long values for all users", err);
    kl_err_hint(err,
        "Index only numbers, times, UUIDs, enums or VARCHAR(n) with n up to 700. For longer text, specify USING text.");
    return rc;
}

/* Returns an upper bound for the bytes that a constant default occupies in a row, or 0 for any other default. */
static size_t default_bytes(const struct kl_default *def) {
    const size_t fixed_bytes_max = 16;
    return def->kind == KL_DEFAULT_LITERAL && !def->value.null ? fixed_bytes_max + kl_val_borrowed(&def->value) : 0;
}

/* Returns true if the default of new column c is valid in every user's rows. It must be a literal within the size
 * limits for agents, or NULL in a nullable column. */
static bool has_harmless_default(const struct kl_table *t, const struct kl_column_def *c) {
    struct kl_val value = c->def.value;
    if (c->def.kind == KL_DEFAULT_NONE || (c->def.kind == KL_DEFAULT_LITERAL && value.null)) {
        return c->nullable;
    }
    size_t total = default_bytes(&c->def);
    for (size_t i = 0; i < t->n_cols; i++) {
        total += default_bytes(&t->cols[i].def);
    }
    /* A reference to a file is valid only for the user who owns the file. The catalog validates an array. */
    return c->def.kind == KL_DEFAULT_LITERAL && c->type.id != KL_T_FILE && total <= TABLE_DEFAULT_BYTES_MAX &&
           kl_val_borrowed(&value) <= DEFAULT_BYTES_MAX &&
           (value.type != KL_T_TEXT || kl_column_fit(c->type, NULL, &value, NULL) == KL_OK);
}

/* Checks ADD COLUMN and CREATE INDEX. */
static enum kl_rc check_addition(const struct kl_session *s, const struct kl_plan *p, struct kl_err *err) {
    const struct kl_table *t = p->table;
    if (t == NULL) { /* IF EXISTS was given and the table does not exist */
        return KL_OK;
    }
    if (p->kind == KL_PLAN_CREATE_INDEX) {
        KL_TRY(check_new_index(s, p, err));
    } else if (p->alter->op != KL_ALTER_ADD || p->text.len > 0 || !has_harmless_default(t, &p->alter->add)) {
        return kl_agent_reject(s, "ALTER TABLE, except ADD COLUMN with NULL or a short constant as default,", err);
    }
    if (!kl_auth_may_query(s, t)) {
        KL_TRY(kl_auth_may_read(s->role, t, err));
    }
    return kl_table_is_shared(t) ? kl_agent_reject(s, "altering a shared table", err) : KL_OK;
}

/* ---- allowed kinds of plans ---- */

/* Returns an error unless the agent's token allows the plan. */
static enum kl_rc check_plan(const struct kl_session *s, const struct kl_plan *p, struct kl_err *err) {
    const struct kl_statement_info *info = kl_statement_info(p->kind);
    char action[60];
    snprintf(action, sizeof(action), "'%s'", info->name);
    if (info->agent_scope == 0) {
        return kl_agent_reject(s, action, err);
    }
    if (kl_plan_is_dml(p)) {
        return check_write(s, p, err); /* the scope depends on the table */
    }
    KL_TRY(kl_agent_require_scope(s, info->agent_scope, action, err));

    switch (p->kind) {
    case KL_PLAN_CREATE_TABLE:
        return check_new_table(s, p->create, err);
    case KL_PLAN_CREATE_VIEW:
        return check_new_view(s, p, err);
    case KL_PLAN_CREATE_INDEX:
    case KL_PLAN_ALTER_TABLE:
        return check_addition(s, p, err);
    default:
        return KL_OK;
    }
}

/* Binds a command that was denied to the role `user` again with the role of the token's user. If that does not yield an
 * allowed plan, the original error is preserved, unless the second attempt has a more specific one. */
static enum kl_rc bind_with_role(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    struct kl_bound *ret, struct kl_err *err) {
    struct kl_session elevated = *ctx->session;
    struct kl_sql_ctx with_role = *ctx;
    struct kl_plan *plan;
    struct kl_err other = {0};
    elevated.role = elevated.agent->user_role;
    elevated.acts_for_all = elevated.agent->acts_for_all;
    with_role.session = &elevated;
    with_role.cache = NULL;
    enum kl_rc rc = kl_sql__bind_command(&with_role, stmt, params, &plan, &other);
    if (rc != KL_OK && !(elevated.agent->scopes & (KL_AGENT_DEFINE | KL_AGENT_TOPIC))) {
        return KL_E_PERMISSION_DENIED;
    }
    if (rc == KL_OK) {
        rc = check_plan(ctx->session, plan, &other);
        if (rc == KL_OK && kl_statement_has(plan->kind, KL_STATEMENT_ELEVATES)) {
            *ret = (struct kl_bound){.plan = plan};
            kl_err_clear(err);
            return KL_OK;
        }
        kl_plan_unref(plan);
    }

    if (rc == KL_OK) {
        return KL_E_PERMISSION_DENIED;
    }
    if (err != NULL) {
        *err = other;
    }
    return rc;
}

enum kl_rc kl_sql__bind_for_agent(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    enum kl_rc bound, struct kl_bound *b, struct kl_err *err) {
    if (bound == KL_OK) {
        return b->as_user.ptr != NULL ? kl_agent_reject(ctx->session, "EXECUTE AS USER", err)
                                      : check_plan(ctx->session, b->plan, err);
    }
    bool may_elevate = bound == KL_E_PERMISSION_DENIED && b->plan == NULL && kl_sql_is_command(stmt) &&
                       ctx->session->agent->user_role > ctx->session->role;
    return may_elevate ? bind_with_role(ctx, stmt, params, b, err) : bound;
}
