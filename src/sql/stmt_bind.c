/* Implements kl_sql_bind, which turns the text of a statement into a plan and its values. See sql.h.
 *
 * A statement in PostgreSQL's grammar is scanned to compute its fingerprint, and is parsed and bound only if the
 * fingerprint is not in the thread's plan cache. If the fingerprint cannot be planned, or a value does not fit its
 * plan, the statement is planned again from its original text (a "plain" plan). The result of that attempt is final, so
 * error messages and positions refer to what the caller wrote. If the fingerprint could not be planned but the original
 * text could, the cache marks the fingerprint as unusable and stores the plain plan under the text itself.
 *
 * The types of parameters are inferred with a plain plan, unless the text is too long to be cached. */
#include "auth/api_key.h"
#include "auth/privilege.h"
#include "sql/bind/search_path.h"
#include "sql/plan/fingerprint_cache.h"
#include "sql/plan/plan_cache.h"
#include "sql/settings/settings.h"
#include "sql/stmt.h"

#include <stdio.h>

/* Planning steps charged per byte of SQL text, which must be scanned even if the plan is cached. */
#define BYTE_STEPS 20

struct binding {
    const struct kl_sql_ctx *ctx;
    struct kl_slice stmt;
    struct kl_params params;
    struct kl_arena *arena;
    struct kl_bound *ret;
    struct kl_err *err;
};

/* ---- statement classification ---- */
enum form { FORM_FINGERPRINT, FORM_PLAIN, FORM_CALL, FORM_WRAPPED, FORM_LIVE, FORM_EXPLAIN, FORM_COMMAND };

/* Returns true if the tokens after UPDATE are "system.users SET storage_mode" or "system.users SET storage_id". Some
 * clients send this statement instead of ALTER USER. */
static bool updates_user_storage(struct kl_lexer *s) {
    static const char *const words[] = {"system", ".", "users", "set"};
    struct kl_tok t;
    for (size_t i = 0; i < KL_LEN(words); i++) {
        kl_sql__scan(s, &t);
        if (!kl_slice_ieq_str(t.text, words[i])) {
            return false;
        }
    }
    kl_sql__scan(s, &t);
    return kl_slice_ieq_str(t.text, "storage_mode") || kl_slice_ieq_str(t.text, "storage_id");
}

/* Classifies a statement by its first keyword, skipping opening parentheses. Any other statement is treated as a
 * KalamDB command. */
static enum form form_of(struct kl_slice stmt) {
    static const struct {
        const char *word;
        enum form form;
    } known[] = {{"select", FORM_FINGERPRINT}, {"insert", FORM_FINGERPRINT}, {"update", FORM_FINGERPRINT},
        {"delete", FORM_FINGERPRINT}, {"merge", FORM_FINGERPRINT}, {"with", FORM_FINGERPRINT}, {"values", FORM_PLAIN},
        {"table", FORM_PLAIN}, {"truncate", FORM_PLAIN}, {"call", FORM_CALL}, {"execute", FORM_WRAPPED},
        {"subscribe", FORM_LIVE}, {"explain", FORM_EXPLAIN}};
    struct kl_lexer s;
    struct kl_tok t;
    kl_sql__scan_init(&s, stmt);
    do {
        kl_sql__scan(&s, &t);
    } while (t.punct == '(');
    for (size_t i = 0; t.kind == KL_TOK_WORD && i < KL_LEN(known); i++) {
        if ((t.text.ptr[0] | 0x20) == known[i].word[0] && kl_slice_ieq_str(t.text, known[i].word)) {
            return kl_slice_ieq_str(t.text, "update") && updates_user_storage(&s) ? FORM_COMMAND : known[i].form;
        }
    }
    return FORM_COMMAND;
}

bool kl_sql_is_command(struct kl_slice stmt) {
    const char *open = form_of(stmt) == FORM_WRAPPED ? memchr(stmt.ptr, '(', stmt.len) : NULL;
    enum form form = form_of(open ? kl_slice_from(stmt, (size_t)(open - stmt.ptr)) : stmt);
    return form == FORM_COMMAND || form == FORM_LIVE || form == FORM_WRAPPED;
}

/* Computes the casts of literals and parameters that the plan needs for each of `rows` rows, and stores the plan and
 * its values in b->ret. `vals` has space for `spare` more values after the first n_vals. */
static enum kl_rc finish(
    struct binding *b, struct kl_plan *plan, struct kl_val *vals, size_t n_vals, size_t spare, size_t rows) {
    size_t from = plan->n_values, width = from + plan->n_derived;
    size_t n = plan->n_derived > 0 ? KL_MAX(rows, (size_t)1) : 0;
    if (n > 1 || (n == 1 && spare < plan->n_derived)) {
        struct kl_val *wide = kl_arena_alloc(b->arena, n * width * sizeof(*wide));
        KL_TRY_ALLOC(wide, b->err);
        for (size_t r = 0; r < n && from > 0; r++) {
            memcpy(wide + r * width, vals + r * from, from * sizeof(*wide));
        }
        vals = wide;
    }
    for (size_t r = 0; r < n; r++) {
        KL_TRY(kl_sql__derive_row(plan, vals + r * width, b->arena, b->err));
    }
    if (plan->kind == KL_PLAN_INSERT && plan->insert->cells &&
        !kl_sql__convert_cells(plan, vals, width, rows, b->arena)) {
        return KL_E_DECLINED; /* only a fingerprint has untyped numbers, and the original text yields the error */
    }
    b->ret->plan = plan;
    b->ret->vals = vals;
    b->ret->n_vals = n > 0 ? n * width : n_vals;
    b->ret->n_rows = 0;
    if (plan->kind == KL_PLAN_INSERT) {
        b->ret->n_rows = rows > 0 ? rows : plan->insert->n_rows;
    }
    return KL_OK;
}

/* ---- binding from the original text ---- */
/* Parses and plans the statement with its literals in place. Error positions are mapped back to the original text. */
static enum kl_rc new_plain_plan(struct binding *b, struct kl_plan **ret) {
    struct kl_query_input in;
    KL_TRY(kl_sql__plain_input(b->stmt, b->params, b->arena, &in, b->err));
    in.declared = !b->ctx->http_options;
    KL_TRY_ALLOC(
        !b->ctx->inferred || (in.inferred = KL_ARENA_ARRAY(b->arena, struct kl_inferred, b->params.n + 1)), b->err);
    enum kl_rc rc = kl_sql__bind_query(b->ctx, &in, ret, b->err);
    if (rc != KL_OK && b->err && b->err->position > 0) {
        b->err->position = kl_sql__original_position(b->stmt, b->err->position);
    }
    return rc;
}

/* Stores the text of a live query in its plan, because subscriptions are displayed with their text and are bound again
 * when a table changes. Its parameters refer to the plan's values. Releases the plan on failure. */
static enum kl_rc store_live_text(struct binding *b, struct kl_plan *plan, struct kl_slice text) {
    enum kl_rc rc = b->ctx->live ? kl_sql__plan_dup(plan, text, &plan->text, b->err) : KL_OK;
    if (rc != KL_OK) {
        kl_plan_unref(plan);
    }
    return rc;
}

/* Binds the statement with its literals in place. The plan is cached under the text and the parameter types, unless
 * these are too long. */
static enum kl_rc bind_plain(struct binding *b, struct kl_slice prefix) {
    struct kl_plan_cache *cache = b->ctx->cache;
    uint64_t version = kl_cat_version(b->ctx->cat);
    struct kl_slice key;
    struct kl_plan *plan = NULL;
    KL_TRY(kl_sql__plain_key(prefix, b->stmt, b->params, b->arena, &key, b->err));
    const struct kl_cached *known = key.ptr ? kl_sql__find_cached(b->ctx, key) : NULL;
    if (known) {
        plan = known->plan;
        kl_plan_ref(plan);
    } else {
        KL_TRY(new_plain_plan(b, &plan));
        KL_TRY(store_live_text(b, plan, b->stmt));
        if (cache && key.ptr) {
            kl_sql__cache_put(cache, version, key, plan);
        }
    }
    b->ret->cache_key = cache ? key : KL_SLICE_NONE;
    for (unsigned i = 0; b->ctx->inferred && plan->inferred && i < b->params.n; i++) {
        if (b->ctx->inferred[i].id == KL_T_NULL) {
            b->ctx->inferred[i] = plan->inferred[i].type;
        }
    }
    struct kl_val *vals = KL_ARENA_ARRAY(b->arena, struct kl_val, b->params.n + plan->n_derived + 1);
    enum kl_rc rc;
    if (vals) {
        if (b->params.n > 0) {
            memcpy(vals, b->params.vals, b->params.n * sizeof(*vals));
        }
        rc = finish(b, plan, vals, b->params.n, plan->n_derived, 0);
    } else {
        rc = kl_fail_memory(b->err);
    }
    if (rc != KL_OK) {
        kl_plan_unref(plan);
    }
    return rc;
}

/* ---- binding by fingerprint ---- */
static enum kl_rc new_fingerprint_plan(
    struct binding *b, const struct kl_fingerprint *fingerprint, struct kl_plan **ret) {
    struct kl_query_input in = {.n_types = fingerprint->n_values};
    char *text;
    struct kl_type *types;
    KL_TRY(kl_sql__fingerprint_text(fingerprint, b->arena, &text, &types, b->err));
    in.text = text;
    in.types = types;
    in.declared = !b->ctx->http_options;
    KL_TRY_ALLOC(
        !b->ctx->inferred || (in.inferred = KL_ARENA_ARRAY(b->arena, struct kl_inferred, in.n_types + 1)), b->err);
    bool misses_constants = false;
    struct kl_sql_ctx ctx = *b->ctx;
    ctx.misses_constants = &misses_constants;
    KL_TRY(kl_sql__bind_query(&ctx, &in, ret, b->err));
    if (misses_constants && !b->ctx->live) {
        kl_plan_unref(*ret);
        return KL_E_DECLINED;
    }
    return KL_OK;
}

/* Binds the statement with the cached or a new plan for its fingerprint (its text with parameters in place of
 * literals). Returns KL_E_DECLINED if the statement must be planned from its original text. Sets *ret_new if a new
 * fingerprint could not be planned. */
static enum kl_rc bind_fingerprint(
    struct binding *b, const struct kl_fingerprint *fingerprint, struct kl_slice numbered, bool *ret_new) {
    struct kl_plan_cache *cache = b->ctx->cache;
    uint64_t version = kl_cat_version(b->ctx->cat);
    const struct kl_cached *known = kl_sql__find_cached(b->ctx, fingerprint->key);
    struct kl_plan *plan = NULL;
    if (known && !known->plan) {
        return KL_E_DECLINED;
    }
    if (known) {
        plan = known->plan;
        kl_plan_ref(plan);
    } else {
        *ret_new = true;
        if (new_fingerprint_plan(b, fingerprint, &plan) != KL_OK || store_live_text(b, plan, numbered) != KL_OK) {
            return KL_E_DECLINED;
        }
        *ret_new = false;
        if (cache) {
            kl_sql__cache_put(cache, version, fingerprint->key, plan);
        }
    }
    if (finish(b, plan, fingerprint->vals, fingerprint->n_vals, fingerprint->spare, fingerprint->n_rows) != KL_OK) {
        kl_plan_unref(plan);
        return KL_E_DECLINED;
    }
    b->ret->cache_key = cache ? fingerprint->key : KL_SLICE_NONE;
    return KL_OK;
}

/* Replaces the untyped parameters with placeholders, by which they can be found among a fingerprint's values. */
static enum kl_rc use_placeholders(const struct binding *b, struct kl_fingerprint_input *in) {
    struct kl_val *vals = KL_ARENA_ARRAY(b->arena, struct kl_val, in->n_params + 1);
    KL_TRY_ALLOC(vals != NULL, b->err);
    for (size_t i = 0; i < in->n_params; i++) {
        vals[i] = b->ctx->inferred[i].id == KL_T_NULL ? kl_sql__placeholder(i + 1) : in->params[i];
    }
    in->params = vals;
    return KL_OK;
}

/* Works like bind_fingerprint for a fingerprint with placeholders, and stores their types in ctx->inferred. Declines if
 * a parameter has become several values of the plan, because its uses together determine its type. */
static enum kl_rc infer_fingerprint(struct binding *b, const struct kl_fingerprint *fingerprint, bool *ret_new) {
    uint32_t *positions = KL_ARENA_ARRAY(b->arena, uint32_t, b->params.n + 1); /* by parameter number, from 1 */
    KL_TRY_ALLOC(positions != NULL, b->err);
    for (size_t i = 0; i < fingerprint->n_vals; i++) {
        size_t number = kl_sql__placeholder_number(&fingerprint->vals[i]);
        uint32_t position = (uint32_t)(i % fingerprint->n_values) + 1;
        if (number > 0 && positions[number] != 0 && positions[number] != position) {
            return KL_E_DECLINED;
        }
        positions[number] = position;
    }

    KL_TRY(bind_fingerprint(b, fingerprint, KL_SLICE_NONE, ret_new));
    for (size_t number = 1; number <= b->params.n; number++) {
        if (positions[number] != 0) {
            b->ctx->inferred[number - 1] = b->ret->plan->inferred[positions[number] - 1].type;
        }
    }
    return KL_OK;
}

/* Binds the statement by its fingerprint, and falls back to the original text. If only the fallback can be planned,
 * marks the fingerprint as unusable in the cache. */
static enum kl_rc bind_by_fingerprint(struct binding *b, struct kl_slice prefix) {
    kl_auto_buf numbered = {0};
    struct kl_fingerprint_input in = {.stmt = b->stmt,
        .prefix = prefix,
        .params = b->params.vals,
        .n_params = b->params.n,
        .arena = b->arena,
        .numbered = b->ctx->live ? &numbered : NULL};
    struct kl_fingerprint fingerprint;
    bool is_new_fingerprint = false;
    if (b->ctx->inferred) {
        KL_TRY(use_placeholders(b, &in));
    }
    KL_TRY(kl_sql__cached_fingerprint(kl_sql__fingerprints_of(b->ctx->cache), &in, &fingerprint, b->err));
    if (fingerprint.usable && !numbered.failed) {
        enum kl_rc rc = b->ctx->inferred
                            ? infer_fingerprint(b, &fingerprint, &is_new_fingerprint)
                            : bind_fingerprint(b, &fingerprint, kl_buf_view(&numbered), &is_new_fingerprint);
        if (rc != KL_E_DECLINED) {
            return rc;
        }
        kl_err_clear(b->err);
        /* if the limit on planning work is exceeded, fail without marking the fingerprint as unusable */
        KL_TRY(kl_sql__work(0, b->err));
    }
    enum kl_rc rc = bind_plain(b, prefix);
    if (rc == KL_OK && is_new_fingerprint && b->ctx->cache) {
        kl_sql__cache_put(b->ctx->cache, kl_cat_version(b->ctx->cat), fingerprint.key, NULL);
    }
    return rc;
}

#define PATH_BYTES (1 + KL_SEARCH_PATH_MAX * (1 + 64))
#define TOKEN_BYTES (2 + 64) /* the namespace of a restricted token, between two markers */
#define PREFIX_BYTES (190 + TOKEN_BYTES + PATH_BYTES)

/* Writes at most PATH_BYTES + 1 bytes that identify the session's search path, and returns their number.
 *
 * A connection's setting is written as it is, because resolving it costs more than the rest of a cached statement's
 * binding. Its resolution depends only on other parts of the key and on the namespaces, whose changes evict all plans.
 * Temporary namespaces do not, so a path that names one by its number is resolved. */
static size_t put_search_path(const struct kl_sql_ctx *ctx, char *buf) {
    const struct kl_session *s = ctx->session;
    if (s->connection != NULL && !s->in_view && !s->skips_usage) {
        kl_auto_arena arena;
        kl_arena_init(&arena, 0);
        struct kl_slice text;
        if (kl_settings_get(s->connection->settings, KL_S("search_path"), &arena, &text, NULL) == KL_OK &&
            text.len <= PATH_BYTES && strcasestr(text.ptr, "pg_temp_") == NULL) {
            buf[0] = '\3';
            memcpy(buf + 1, text.ptr, text.len);
            return 1 + text.len;
        }
    }

    struct kl_search_path path;
    kl_sql_search_path(ctx->cat, s, &path);
    size_t n = 0;
    buf[n++] = (char)('0' + path.head);
    buf[n++] = (char)('0' + path.before_temporary);
    for (size_t i = 0; i < path.n; i++) {
        size_t len = strnlen(path.names[i], 64);
        buf[n++] = '\2';
        memcpy(buf + n, path.names[i], len);
        n += len;
    }
    return n;
}

/* Builds the prefix of the plan cache key in `buf`. It encodes everything that a plan depends on other than the
 * fingerprint and the catalog version. */
static struct kl_slice key_prefix(const struct kl_sql_ctx *ctx, char *buf, size_t cap) {
    const struct kl_session *s = ctx->session;
    const uint8_t fields[] = {s->role, kl_auth_bypasses_policies(s), kl_session_delegate(s).len > 0, s->in_definer,
        ctx->http_options, ctx->users, ctx->executor, (bool)ctx->live, (bool)ctx->inferred, (bool)ctx->as_of,
        kl_user_is_api_key(s->user), ctx->sends_only_selected, ctx->is_stored_code, (uint8_t)kl_auth_grantee(s),
        s->lacks_user, s->connection != NULL};
    size_t n = 0;
    for (; n < KL_LEN(fields); n++) {
        buf[n] = (char)('0' + fields[n]);
    }
    const struct kl_time_settings time = kl_session_time(s);
    if (!kl_time_is_utc(time) || time.iso_intervals || time.escapes_bytes) {
        int styles = time.iso_intervals | time.escapes_bytes << 1;
        n += (size_t)snprintf(buf + n, cap - n, "\4%u%+d,%d", time.zone, time.offset_minutes, styles);
    }
    if (s->agent != NULL && s->agent->only_ns[0] != '\0') {
        n += (size_t)snprintf(buf + n, cap - n, "\6%s\6", s->agent->only_ns);
    }

    struct kl_slice ns = kl_sql_current_namespace(ctx->cat, s);
    size_t ns_len = KL_MIN(ns.len, cap - n - 3 - KL_TEMPORARY_NAME_BYTES - PATH_BYTES);
    if (ns_len > 0) {
        memcpy(buf + n, ns.ptr, ns_len);
        n += ns_len;
    }
    uint64_t temporary = kl_session_temporary(s);
    if (temporary != 0) {
        buf[n] = '\1';
        kl_temporary_name(temporary, buf + n + 1);
        n += KL_TEMPORARY_NAME_BYTES;
    }

    n += put_search_path(ctx, buf + n);
    buf[n++] = '\0';
    return kl_slice(buf, n);
}

typedef enum kl_rc bind_fn(struct binding *b, struct kl_slice prefix);

/* Returns the function that binds a statement which may have a fingerprint. Only a plain plan proves that a literal is
 * not NULL, which a description over HTTP reports, but not one on a PostgreSQL connection. */
static bind_fn *choose_binder(const struct binding *b) {
    const struct kl_sql_ctx *ctx = b->ctx;
    if (ctx->inferred == NULL) {
        return bind_by_fingerprint;
    }
    bool needs_only_types = ctx->cache != NULL && ctx->session->connection != NULL && !ctx->live;
    return needs_only_types && !kl_sql__has_plain_key(b->stmt, b->params) ? bind_by_fingerprint : bind_plain;
}

static bool has_json_values(struct kl_params params) {
    for (size_t i = 0; i < params.n; i++) {
        if (params.vals[i].flags & KL_VAL_FROM_JSON) {
            return true;
        }
    }
    return false;
}

/* Converts the parameters of a JSON request to the types of their context, and then binds the statement with `bind`. */
static enum kl_rc bind_typed(struct binding b, bind_fn *bind) {
    char buf[1 + PREFIX_BYTES];
    buf[0] = '\5'; /* only the keys of inferred types start with this byte */
    const struct kl_slice prefix = key_prefix(b.ctx, buf + 1, PREFIX_BYTES);
    const struct kl_params json = b.params;
    if (!has_json_values(json)) {
        return bind(&b, prefix);
    }

    struct kl_typing typing = {
        .ctx = b.ctx, .stmt = b.stmt, .prefix = kl_slice(buf, prefix.len + 1), .arena = b.arena, .err = b.err};
    KL_TRY(kl_sql__type_params(&typing, json, &b.params));
    enum kl_rc rc = bind(&b, prefix);

    /* The binder also infers TEXT if the context leaves the type open, as in SELECT $1 or $1 < $2. A number therefore
     * remains a number, unless the statement needs a string. */
    if (rc == KL_E_TYPE && typing.has_scalar_for_text) {
        kl_err_clear(b.err);
        typing.writes_scalars_as_text = true;
        KL_TRY(kl_sql__type_params(&typing, json, &b.params));
        rc = bind(&b, prefix);
    }
    b.ret->inference = typing.inference;
    return rc;
}

enum kl_rc kl_sql__bind_text(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct binding b = {.ctx = ctx, .stmt = stmt, .params = params, .arena = arena, .ret = ret, .err = err};
    return bind_typed(b, choose_binder(&b));
}

/* Removes an AS OF clause and binds the rest of the statement with `bind`. The timestamp is stored in the bound
 * statement rather than the plan, so all timestamps share one plan. */
static enum kl_rc bind_as_of(struct binding *b, bind_fn *bind) {
    struct kl_sql_ctx ctx = *b->ctx;
    struct binding cut = *b;
    int64_t as_of_us;
    KL_TRY(kl_sql__strip_as_of(&ctx, &cut.stmt, b->params, b->arena, &as_of_us, b->err));
    ctx.as_of = as_of_us != 0;
    cut.ctx = &ctx;
    enum kl_rc rc = bind_typed(cut, bind);
    if (rc != KL_OK || as_of_us == 0) {
        return rc == KL_E_INVALID_SQL ? kl_sql__reject_as_of(cut.stmt, false, rc, b->err) : rc;
    }
    const struct kl_plan *p = b->ret->plan;
    const struct kl_plan *query = p->kind == KL_PLAN_INSERT ? p->write->query : p;
    if (query == NULL || query->kind != KL_PLAN_SELECT || ctx.cte_results != NULL) {
        return kl_sql__reject_as_of(b->stmt, false, KL_E_INVALID_SQL, b->err);
    }
    b->ret->as_of_us = as_of_us;
    if (query->kind == KL_PLAN_SELECT && query->select->tombstones) {
        return kl_fail(
            b->err, KL_E_INVALID_SQL, "AS OF cannot be used in a query that reads deleted rows through _deleted");
    }
    return KL_OK;
}

/* Binds the statement inside EXECUTE AS USER and records the target user. Rejects transaction control statements. */
static enum kl_rc bind_wrapped(struct binding *b) {
    struct kl_slice user, inner;
    KL_TRY(kl_sql_execute_as(b->stmt, b->params, b->arena, &user, &inner, b->err));
    if (!user.ptr) {
        return kl_sql__unavailable(b->err, "EXECUTE of a prepared statement");
    }
    enum kl_rc rc = kl_sql_bind(b->ctx, inner, b->params.vals, b->params.n, b->arena, b->ret, b->err);
    if (rc != KL_OK) {
        if (b->err && b->err->position > 0) {
            b->err->position += (int)(inner.ptr - b->stmt.ptr);
        }
        return rc;
    }
    enum kl_plan_kind kind = b->ret->plan->kind;
    if (kind >= KL_PLAN_BEGIN && kind <= KL_PLAN_RELEASE) {
        return kl_fail_at(b->err, KL_E_INVALID_SQL, (int)(inner.ptr - b->stmt.ptr) + 1,
            "EXECUTE AS USER cannot wrap %s, because the transaction belongs to the whole request",
            kl_plan_kind_name(kind));
    }
    b->ret->as_user = user;
    return KL_OK;
}

/* Rejects a write to a SHARED table on behalf of another user, unless the table has row-level security. Impersonation
 * is meaningful only for rows that have an owner or are subject to policies. */
static enum kl_rc check_impersonation(struct binding *b) {
    const struct kl_plan *p = b->ret->plan;
    const struct kl_session *s = b->ctx->session;
    bool dml = kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY;
    bool as = b->ret->as_user.ptr || (s->actor.ptr && !kl_slice_eq(s->actor, s->user));
    if (!dml || !as || s->in_definer || !kl_table_is_shared(p->table) || kl_table_has_row_security(p->table)) {
        return KL_OK;
    }
    kl_fail(b->err, KL_E_EXEC, "EXECUTE AS USER is not allowed on SHARED tables (table '%.*s') that have no policies",
        KL_FMT(p->table->qualified));
    kl_err_hint(b->err, "Use CREATE POLICY to define which rows users may write.");
    return KL_E_EXEC;
}

static enum kl_rc bind_any(struct binding *b);

static bool is_drop_user(struct kl_slice stmt) {
    struct kl_lexer lexer;
    struct kl_tok first, second;
    kl_sql__scan_init(&lexer, stmt);
    kl_sql__scan(&lexer, &first);
    kl_sql__scan(&lexer, &second);
    return kl_slice_ieq_str(first.text, "drop") && kl_slice_ieq_str(second.text, "user");
}

/* Binds EXPLAIN. The inner statement is bound as if it had been sent alone, so that it has the same plan.
 * The permission check also considers the role of the impersonating user, so an administrator can see a user's
 * plan inside EXECUTE AS USER. */
static enum kl_rc bind_explain(struct binding *b) {
    struct kl_sql_ctx ctx = *b->ctx;
    struct binding inner = *b;
    enum kl_explain explain;
    KL_TRY(kl_auth_may(KL_MAX(ctx.session->role, ctx.session->actor_role), KL_MAY_EXPLAIN, b->err));
    KL_TRY(kl_sql__explain_options(b->stmt, &explain, &inner.stmt, b->err));
    enum form form = form_of(inner.stmt);
    if (is_drop_user(inner.stmt)) { /* the result counts the rows of all tables, regardless of policies */
        KL_TRY(kl_auth_may(ctx.session->role, KL_MAY_USER_DDL, b->err));
    } else if (form != FORM_FINGERPRINT && form != FORM_PLAIN) {
        return kl_sql__unavailable(b->err, "EXPLAIN of this statement");
    }
    ctx.cache = NULL;
    inner.ctx = &ctx;
    enum kl_rc rc = bind_any(&inner);
    if (rc != KL_OK && b->err && b->err->position > 0) {
        b->err->position += (int)(inner.stmt.ptr - b->stmt.ptr);
    }
    KL_TRY(rc);
    b->ret->explain = explain;
    const struct kl_plan *p = b->ret->plan;
    bool reads = p->kind == KL_PLAN_SELECT;
    if (explain == KL_EXPLAIN_PLAN || reads) {
        return KL_OK;
    }
    return kl_sql__unavailable(b->err, explain == KL_EXPLAIN_ANALYZE
                                           ? "EXPLAIN ANALYZE of a statement that changes rows"
                                           : "EXPLAIN (POLICIES) of a statement that changes rows");
}

/* Classifies the statement and calls the binder for its form. */
static enum kl_rc bind_any(struct binding *b) {
    switch (form_of(b->stmt)) {
    case FORM_FINGERPRINT:
        return bind_as_of(b, b->ctx->step ? bind_plain : choose_binder(b));
    case FORM_PLAIN:
        return bind_as_of(b, bind_plain);
    case FORM_CALL:
        return bind_typed(*b, choose_binder(b));
    case FORM_WRAPPED:
        return bind_wrapped(b);
    case FORM_LIVE:
        return kl_sql_bind_live(b->ctx, b->stmt, &b->params, b->arena, b->ret, b->err);
    case FORM_EXPLAIN:
        return bind_explain(b);
    case FORM_COMMAND:
        break;
    }
    struct kl_plan *plan;
    struct kl_sql_ctx ctx = *b->ctx;
    if (!kl_slice_ieq_str(kl_slice_head(b->stmt, 4), "copy")) { /* other commands store their query or its rows */
        ctx.users = kl_users_nested(ctx.users);
    }
    enum kl_rc rc = kl_sql__bind_command(&ctx, b->stmt, b->params, &plan, b->err);
    if (rc == KL_E_INVALID_SQL) {
        return kl_sql__reject_as_of(b->stmt, false, rc, b->err);
    }
    KL_TRY(rc);
    b->ret->plan = plan;
    return KL_OK;
}

/* Skips the current token if it is the given keyword. */
static bool skip_word(struct kl_lexer *s, struct kl_tok *t, const char *word) {
    bool matches = t->kind == KL_TOK_WORD && kl_slice_ieq_str(t->text, word);
    if (matches) {
        kl_sql__scan(s, t);
    }
    return matches;
}

/* Binds SELECT .. INTO, which the query planner has rejected, as CREATE TABLE AS. Keeps that KL_E_UNSUPPORTED for any
 * other statement. */
static enum kl_rc bind_select_into(struct binding *b) {
    /* Find INTO after the outermost SELECT. After a dot or AS, the word is a column's name. */
    struct kl_lexer s;
    struct kl_tok t;
    bool is_select = false, is_name = false;
    int depth = 0;
    kl_sql__scan_init(&s, b->stmt);
    for (kl_sql__scan(&s, &t); depth > 0 || is_name || !kl_slice_ieq_str(t.text, "into"); kl_sql__scan(&s, &t)) {
        if (t.kind == KL_TOK_END || t.kind == KL_TOK_BAD) {
            return KL_E_UNSUPPORTED;
        }
        if (depth == 0 && !is_name &&
            (kl_slice_ieq_str(t.text, "union") || kl_slice_ieq_str(t.text, "intersect") ||
                kl_slice_ieq_str(t.text, "except"))) {
            return KL_E_UNSUPPORTED; /* only the first operand can have INTO */
        }
        depth += (t.punct == '(') - (t.punct == ')');
        is_select |= depth == 0 && kl_slice_ieq_str(t.text, "select");
        is_name = t.punct == '.' || kl_slice_ieq_str(t.text, "as");
    }
    if (!is_select) {
        return KL_E_UNSUPPORTED;
    }
    const struct kl_slice head = kl_slice_head(b->stmt, (size_t)(t.text.ptr - b->stmt.ptr));

    /* Read the table's persistence and name. TEMP is itself the name unless a name follows. */
    kl_sql__scan(&s, &t);
    struct kl_lexer ahead = s;
    struct kl_tok next = t;
    (void)(skip_word(&ahead, &next, "local") || skip_word(&ahead, &next, "global"));
    const struct kl_slice word = next.text;
    struct kl_slice persistence = KL_S("");
    if ((skip_word(&ahead, &next, "temp") || skip_word(&ahead, &next, "temporary") ||
            skip_word(&ahead, &next, "unlogged")) &&
        (next.kind == KL_TOK_WORD || next.kind == KL_TOK_IDENT) && !kl_slice_ieq_str(next.text, "from")) {
        persistence = word;
        s = ahead;
        t = next;
    }
    skip_word(&s, &t, "table");
    const char *name = t.text.ptr;
    while (kl_sql__scan_punct(&s, '.')) {
        kl_sql__scan(&s, &t);
    }
    if (t.kind != KL_TOK_WORD && t.kind != KL_TOK_IDENT) {
        return KL_E_UNSUPPORTED;
    }
    const struct kl_slice tail = kl_slice_from(b->stmt, (size_t)(t.text.ptr + t.text.len - b->stmt.ptr));

    const char *sql = kl_arena_printf(b->arena, "CREATE %.*s TABLE %.*s AS %.*s %.*s", KL_FMT(persistence),
        (int)(tail.ptr - name), name, KL_FMT(head), KL_FMT(tail));
    KL_TRY_ALLOC(sql != NULL, b->err);
    b->stmt = kl_slice_str(sql);
    kl_err_clear(b->err);
    enum kl_rc rc = bind_any(b);
    if (rc != KL_OK && b->err != NULL) {
        b->err->position = 0;
    }
    return rc;
}

enum kl_rc kl_sql_bind(const struct kl_sql_ctx *ctx, struct kl_slice stmt, const struct kl_val *params, size_t n_params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct kl_bound bound = {0};
    struct binding b = {
        .ctx = ctx, .stmt = stmt, .params = {params, n_params}, .arena = arena, .ret = &bound, .err = err};
    if (stmt.len == 0) {
        return kl_fail(err, KL_E_EMPTY_SQL, "No SQL statements provided");
    }
    KL_TRY(kl_sql__check_text(stmt, err)); /* some callers do not pass the text through kl_sql_split */
    struct kl_sql_budget *previous = kl_sql__budget_enter(ctx->budget);
    enum kl_rc rc = kl_sql__work(stmt.len * BYTE_STEPS, err);
    if (rc == KL_OK) {
        rc = bind_any(&b);
    }
    if (rc == KL_E_UNSUPPORTED && bound.plan == NULL && !ctx->live && !ctx->step && form_of(stmt) == FORM_FINGERPRINT) {
        rc = bind_select_into(&b);
    }
    if (rc == KL_OK) {
        rc = check_impersonation(&b);
    }
    if (ctx->session->agent != NULL) {
        rc = kl_sql__bind_for_agent(ctx, stmt, (struct kl_params){params, n_params}, rc, &bound, err);
    }
    rc = kl_sql__budget_leave(previous, rc, err);
    if (rc != KL_OK) {
        kl_sql__hint_params(stmt, (struct kl_params){params, n_params}, err);
        kl_plan_unref(bound.plan);
        return rc;
    }
    *ret = bound;
    return KL_OK;
}
