/* Finds the changes that an UNDO or SHOW CHANGE selects, and decodes their rows under the current table definitions and
 * policies. */
#include "auth/agent.h"
#include "modules/undo/internal.h"
#include "sql/func/func.h"
#include "storage/history/versions.h"
#include "storage/scan/user_records.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/shard_map.h"

#define STOP_EVERY 256

void kl__undo_deinit(struct kl__undo *u) {
    for (struct kl__undo_table *t = u->tables; t != NULL; t = t->next) {
        kl_policy_state_deinit(&t->policy_state);
        kl_plan_unref(t->rules.plan);
        kl_map_deinit(&t->rows);
        kl_map_deinit(&t->deleted);
        kl_map_deinit(&t->triggers);
    }
    kl_map_deinit(&u->returned_keys);
    kl_buf_deinit(&u->json);
    kl_arena_deinit(&u->arena);
}

enum kl_rc kl__undo_check_stop(struct kl__undo *u) {
    return ++u->n_seen % STOP_EVERY == 0 ? kl_deadline_check(&u->call->ctx->until, u->err) : KL_OK;
}

bool kl__undo_is_row_error(enum kl_rc rc) {
    return rc == KL_E_CONSTRAINT || rc == KL_E_TYPE || rc == KL_E_INVALID_INPUT || rc == KL_E_EXEC ||
           rc == KL_E_PERMISSION_DENIED;
}

/* ---- changes ---- */

static bool is_own_token(const struct kl_session *s, const struct kl__change_record *c) {
    return s->agent == NULL || kl_slice_eq_str(c->token_id, s->agent->id);
}

/* Returns true if the change was made by the agent token that the statement names, and the caller may access it. The
 * record contains the token's name, so a dropped token also matches. Token names are unique only per user, so for
 * changes to shared data an administrator must identify another user's token by id. */
static bool is_by_token(
    const struct kl__undo *u, const struct kl__history_reader *h, const struct kl__change_record *c) {
    const struct kl_session *s = u->call->ctx->session;
    struct kl_slice token = u->call->plan->token;
    bool by_name =
        kl_slice_eq(c->token_name, token) && (h->scope.kind != KL_SCOPE_SHARED || kl_slice_eq(c->user, s->user));
    return (by_name || kl_slice_eq(c->token_id, token)) && is_own_token(s, c) && kl__change_is_visible(s, h, c);
}

/* Visits the changes in one scope (a user's or the shared data) that were made by the agent token that the statement
 * names. A change that is already undone is skipped, unless the same token undid it, because that undo is then reverted
 * too. */
static enum kl_rc each_by_token(struct kl__undo *u, struct kl__history_reader *h, kl__undo_visit *visit, bool *found) {
    int64_t after = 0, since_us = u->call->plan->since_us;
    if (since_us > 0) {
        KL_TRY(kl__changes_until(h, since_us - 1, &after, u->err));
    }
    while (after < INT64_MAX) {
        struct kl_arena_mark mark = kl_arena_mark(u->scratch);
        struct kl__change_record c, undo;
        KL_TRY(kl__undo_check_stop(u));
        enum kl_rc rc = kl__change_next(h, after, u->scratch, &c, u->err);
        if (rc != KL_OK) {
            return kl_ignore_missing(rc);
        }
        bool matches = is_by_token(u, h, &c);
        *found |= matches;
        if (matches && c.undone_by != 0) {
            rc = kl__change_find(h, c.undone_by, u->scratch, &undo, u->err);
            KL_TRY(kl_ignore_missing(rc));
            matches = rc == KL_OK && is_by_token(u, h, &undo);
        }
        if (matches) {
            KL_TRY(visit(u, h, &c));
        }
        after = c.id;
        kl_arena_rewind(u->scratch, mark);
    }
    return KL_OK;
}

static enum kl_rc visit_by_id(struct kl__undo *u, struct kl__history_reader *h, kl__undo_visit *visit, bool *found) {
    const struct kl_session *s = u->call->ctx->session;
    struct kl__change_record c;
    enum kl_rc rc = kl__change_find(h, u->call->plan->change, &u->arena, &c, u->err);
    if (rc != KL_OK || !kl__change_is_visible(s, h, &c)) {
        return kl_ignore_missing(rc);
    }
    if (u->ws != NULL && !is_own_token(s, &c)) {
        return kl_fail(u->err, KL_E_PERMISSION_DENIED,
            "change %lld was not made by this token: an agent can undo only its own changes", (long long)c.id);
    }
    *found = true;
    return visit(u, h, &c);
}

static enum kl_rc stop_at_token(void *ctx, const struct kl_agent_token *t) {
    struct kl_slice named = ((const struct kl__undo *)ctx)->call->plan->token;
    return kl_slice_eq_str(named, t->agent.name) || kl_slice_eq_str(named, t->agent.id) ? KL_E_EXISTS : KL_OK;
}

/* Fails unless the user has the specified token. Called when the token has no changes, so that a misspelled name or
 * another user's token is not reported as "nothing to undo". */
static enum kl_rc check_token_exists(struct kl__undo *u) {
    const struct kl_session *s = u->call->ctx->session;
    enum kl_rc rc = kl_agent_token_each(u->call->engine->options.tokens, NULL, s->user, stop_at_token, u, u->err);
    if (rc != KL_OK) {
        return rc == KL_E_EXISTS ? KL_OK : rc;
    }
    kl_fail(u->err, KL_E_NOT_FOUND,
        "user \"%.*s\" has no token \"%.*s\", and no dropped token of that name has changes to undo", KL_FMT(s->user),
        KL_FMT(kl_utf8_cut(u->call->plan->token, KL_AGENT_NAME_MAX)));
    kl_err_hint(u->err, "See system.tokens for the existing tokens.%s",
        s->role >= KL_ROLE_SERVICE ? " For another user's token, use EXECUTE AS USER 'alice' (UNDO ...)." : "");
    return KL_E_NOT_FOUND;
}

enum kl_rc kl__undo_each_change(struct kl__undo *u, kl__undo_visit *visit) {
    const struct kl__undo_call *call = u->call;
    const struct kl_scope scopes[] = {kl__user_scope(call->engine, call->ctx->session->user), KL__SHARED_SCOPE};
    bool found = false;
    /* A group may have a partial or outdated copy of a shard that it does not serve, so it must not search there. */
    struct kl_err fence = {0};
    bool skips_own = call->pass != NULL && call->pass->skips_own;
    if (kl__is_sharded(call->engine) && !skips_own) {
        fence.rc = kl__fence_shard(call->engine, scopes[0].shard, call->snap, NULL, &fence);
    }
    if (fence.rc != KL_OK && call->plan->change == 0) {
        *u->err = fence;
        return fence.rc;
    }
    for (size_t i = fence.rc == KL_OK && !skips_own ? 0 : 1; i < KL_LEN(scopes); i++) {
        struct kl__history_reader h = {.engine = call->engine,
            .cat = u->cat,
            .scope = scopes[i],
            .snap = call->snap,
            .viewer = call->ctx->session};
        enum kl_rc rc;
        if (call->plan->change == 0) {
            rc = each_by_token(u, &h, visit, &found);
        } else {
            rc = visit_by_id(u, &h, visit, &found);
        }
        kl__history_reader_deinit(&h);
        KL_TRY(rc);
    }
    if (!found && fence.rc != KL_OK) {
        *u->err = fence;
        return fence.rc;
    }
    if (!found && call->plan->change == 0) {
        return check_token_exists(u);
    }
    if (!found) {
        kl_fail(u->err, KL_E_NOT_FOUND, "change %lld not found", (long long)call->plan->change);
        kl_err_hint(u->err,
            "See system.changes for the available changes. A change is removed when it is older than the HISTORY "
            "of its tables, or when they are dropped.");
        return KL_E_NOT_FOUND;
    }
    return KL_OK;
}

/* ---- tables ---- */

/* Binds the table's current permissions and policies for the caller, and initializes its write context. For UNDO, also
 * registers the table with the transaction. */
static enum kl_rc bind_rules(struct kl__undo *u, struct kl__undo_table *t) {
    struct kl__context *ctx = u->call->ctx;
    const struct kl_sql_ctx sql = {.cat = (struct kl_cat *)u->cat, .session = ctx->session};
    KL_TRY(kl__check_not_closed(u->call->engine, t->table, u->err));
    KL_TRY(kl_sql_bind_undo_rules(&sql, t->table, u->ws != NULL, &t->rules, u->err));
    t->bound.plan = t->rules.plan;
    t->write = (struct kl__write){.ctx = ctx, .bound = &t->bound, .triggers = u->call->triggers};
    t->dml = (struct kl__dml){.cmd = &t->write,
        .writer = u->writer,
        .is_undo = true,
        .table = t->table,
        .user = ctx->session->user,
        .scope = kl_table_scope(t->table, ctx->session->user, u->call->engine->user_shards),
        .serials = {kl__dml_next_id},
        .ev = {.session = ctx->session,
            .now_us = ctx->now_us,
            .statement_us = ctx->statement_us,
            .time = t->rules.plan->time,
            .ids = u->call->engine->options.ids,
            .serials = &t->dml.serials,
            .arena = u->scratch,
            .steps = &ctx->steps},
        .err = u->err};
    if (u->ws != NULL) {
        KL_TRY(kl__workspace_open(u->ws, t->table, t->dml.user, u->err));
        t->dml.shard = kl__writer_shard(u->writer, t->dml.scope.shard);
    }
    if (kl_auth_policies_restrict(ctx->session, t->table, KL_POLICY_ALL)) {
        kl_policy_state_init(&t->policy_state, u->call->engine, t->rules.plan, &t->dml.ev);
        t->policy_state.writer = u->writer;
        t->policy_state.base_scan =
            (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = u->call->snap, .until = &ctx->until};
        t->dml.policy_state = &t->policy_state;
    }
    return KL_OK;
}

void kl__undo_refresh_policies(struct kl__undo *u) {
    for (struct kl__undo_table *t = u->tables; t != NULL; t = t->next) {
        struct kl_policy_state *state = t->dml.policy_state;
        if (state != NULL) {
            kl_policy_state_deinit(state);
            kl_policy_state_init(state, u->call->engine, t->rules.plan, &t->dml.ev);
            state->writer = u->writer;
            state->uses_shared_batch = true;
            state->base_scan =
                (struct kl_scan){.thread = u->writer->thread, .plan_checked = true, .until = &u->call->ctx->until};
            state->subqueries.unseen_seq = kl__writer_first_seq(u->writer);
        }
    }
}

enum kl_rc kl__undo_table(struct kl__undo *u, uint32_t id, struct kl__undo_table **ret) {
    struct kl__undo_table **at = &u->tables;
    while (*at != NULL && (*at)->id != id) {
        at = &(*at)->next;
    }
    if (*at != NULL) {
        *ret = *at;
        return KL_OK;
    }
    struct kl__undo_table *t = *ret = *at = KL_ARENA_NEW(&u->arena, struct kl__undo_table);
    KL_TRY_ALLOC(t != NULL, u->err);
    t->id = id;
    t->table = kl_cat_table_by_id(u->cat, id);
    if (t->table == NULL) {
        t->skip_reason = id != 0 ? "the table was dropped" : "the history of their table was not restored";
        return KL_OK;
    }
    t->a = KL_ARENA_ARRAY(&u->arena, struct kl_val, 2 * (t->table->n_cols + 1));
    KL_TRY_ALLOC(t->a != NULL, u->err);
    t->b = t->a + t->table->n_cols + 1;
    t->has_new_columns = kl__undo_has_new_columns(t->table);
    KL_TRY(kl__history_rewritten_at(u->call->engine, u->call->snap, id, &t->rewritten_us, u->err));
    enum kl_rc rc = bind_rules(u, t);
    if (!kl__undo_is_row_error(rc)) {
        return rc;
    }
    t->skip_reason = kl_arena_dup(&u->arena, kl_slice_str(u->err->msg)).ptr;
    kl_err_clear(u->err);
    return t->skip_reason != NULL ? KL_OK : kl_fail_memory(u->err);
}

/* ---- rows ---- */

enum kl_rc kl__undo_load(struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version *v) {
    if (v->bytes.len == 0 || v->bytes.ptr != NULL) {
        return KL_OK;
    }
    const struct kl__partition p = {.engine = u->call->engine,
        .table = t->table,
        .scope = t->dml.scope,
        .snap = u->call->snap,
        .thread = KL_THREAD_BACKGROUND,
        .until = &u->call->ctx->until};
    KL_TRY(kl_deadline_check(p.until, u->err)); /* the rows may be large */
    enum kl_rc rc = v->entry_seq != 0 ? kl__entry_version(&p, v->entry_seq, v->seq, u->scratch, &v->bytes, u->err)
                                      : kl__stored_version(&p, v->seq, u->scratch, &v->bytes, u->err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(u->err, KL_E_CORRUPT, "row %lld of table %s is missing from its snapshot", (long long)v->seq,
            t->table->qualified.ptr);
    }
    return rc;
}

enum kl_rc kl__undo_open(
    struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version v, struct kl_val *ret) {
    const struct kl_table *table = t->table;
    struct kl_row_view view;
    KL_TRY(kl__undo_load(u, t, &v));
    enum kl_rc rc = kl_table_open_row(table, v.bytes, v.seq, &view);
    for (size_t i = 0; rc == KL_OK && i < table->n_cols; i++) {
        rc = kl_table_get(table, &view, (unsigned)i, u->scratch, &ret[i]);
        if (kl__undo_is_row_error(rc)) {
            return kl_fail(
                u->err, KL_E_TYPE, "the earlier value of column %s does not fit its new type", table->cols[i].name);
        }
    }
    ret[table->n_cols] = kl_val_i64(v.seq);
    if (rc != KL_OK) {
        return kl_fail(u->err, rc, "row %lld of table %s cannot be read", (long long)v.seq, table->qualified.ptr);
    }
    return KL_OK;
}

enum kl_rc kl__undo_passes(struct kl__undo *u, struct kl__undo_table *t, const struct kl_policy_filter *g,
    const struct kl_val *row, bool *ret) {
    struct kl_eval ev = t->dml.ev;
    ev.row = row;
    return kl_policy_filter_test(g, &ev, ret, u->err);
}

/* Values are formatted as by to_json(), except that BIGINT and DECIMAL values are strings, as in query results, because
 * JavaScript would round them. */
enum kl_rc kl__undo_json(struct kl__undo *u, const struct kl_table *t, const struct kl_val *row, bool key_only,
    struct kl_arena *arena, struct kl_slice *ret) {
    size_t n = key_only ? t->n_pk : t->n_cols;
    kl_buf_clear(&u->json);
    for (size_t i = 0; i < n; i++) {
        size_t col = key_only ? t->pk[i] : i;
        kl_buf_putc(&u->json, i == 0 ? '{' : ',');
        kl_json_str(&u->json, kl_slice_str(t->cols[col].name));
        kl_buf_putc(&u->json, ':');
        if (row[col].type == KL_T_BIGINT || row[col].type == KL_T_DECIMAL) {
            kl_val_to_json(&row[col], &u->json);
        } else {
            kl_val_put_json(KL_TIME_DEFAULTS, &row[col], &u->json);
        }
    }
    kl_buf_puts(&u->json, n > 0 ? "}" : "");
    *ret = n > 0 ? kl_arena_dup(arena, kl_buf_view(&u->json)) : KL_SLICE_NONE;
    return !u->json.failed && (n == 0 || ret->ptr != NULL) ? KL_OK : kl_fail_memory(u->err);
}
