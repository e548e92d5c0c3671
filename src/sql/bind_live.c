/* Binds the query of a subscription, and reconstructs its text.
 *
 * Queries that differ only in literals share a plan. The plan stores the text of the first such query, with a
 * placeholder for each literal. Substituting the values of a subscription yields its own text. Parameters are replaced
 * with literals before binding, so they need no special handling. */
#include "sql/func/func.h"
#include "sql/stmt.h"

/* marks a literal in the plan's stored text; a query that shares a plan never contains this byte */
#define PLACEHOLDER '\x01'

enum kl_rc kl_sql__store_live_text(
    struct kl_plan *p, struct kl_slice stmt, const struct kl_fingerprint *fingerprint, struct kl_err *err) {
    char *text = kl_arena_alloc(&p->arena, stmt.len + 1), *out = text;
    const char *at = stmt.ptr, *end = stmt.ptr + stmt.len;
    if (!text) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; fingerprint && i < fingerprint->n_vals; i++) {
        size_t before = (size_t)(fingerprint->literals[i].ptr - at);
        memcpy(out, at, before);
        out[before] = PLACEHOLDER;
        out += before + 1;
        at += before + fingerprint->literals[i].len;
    }
    memcpy(out, at, (size_t)(end - at));
    p->text = kl_slice(text, (size_t)(out - text) + (size_t)(end - at));
    return KL_OK;
}

void kl_sql_live_text(const struct kl_plan *p, const struct kl_val *vals, size_t n_vals, struct kl_buf *out) {
    size_t n = 0;
    for (size_t i = 0; i < p->text.len; i++) {
        if (p->text.ptr[i] == PLACEHOLDER && n < n_vals) {
            kl_val_to_sql(&vals[n++], out);
        } else {
            kl_buf_putc(out, p->text.ptr[i]);
        }
    }
}

/* Appends a parameter value as a literal with the same meaning. Strings and JSON stay untyped, and a negative number is
 * parenthesized so that it cannot combine with a preceding operator. */
static void put_param(const struct kl_val *v, struct kl_buf *out) {
    struct kl_val text = kl_val_text(kl_val_slice(v));
    size_t at = out->len;
    kl_val_to_sql(!v->null && v->type == KL_T_JSON ? &text : v, out);
    if (out->len > at && out->data[at] == '-') {
        out->len = at;
        kl_buf_putc(out, '(');
        kl_val_to_sql(v, out);
        kl_buf_putc(out, ')');
    }
}

/* Appends the parameter of x = ANY($1) as ARRAY[...], so that each element is a literal and the condition can be
 * evaluated on single rows. Returns false if the value is not a non-empty array. */
static bool put_array(const struct kl_val *v, struct kl_arena *arena, struct kl_buf *out) {
    struct kl_array a;
    if (v->null || !kl_type_is_varlen(v->type) || !kl_sql__read_array(kl_val_slice(v), arena, &a) || a.n == 0) {
        return false;
    }
    for (size_t i = 0; i < a.n; i++) {
        kl_buf_puts(out, i == 0 ? "ARRAY[" : ", ");
        kl_val_to_sql(&a.vals[i], out);
    }
    kl_buf_putc(out, ']');
    return true;
}

static enum kl_rc param_of(struct kl_slice query, struct kl_slice name, const struct kl_params *params,
    const struct kl_val **ret, struct kl_err *err) {
    int64_t n;
    if (!kl_parse_i64(kl_slice_from(name, 1), &n) || n < 1 || (size_t)n > params->n) {
        return kl_fail_state_at(err, KL_E_INVALID_PARAMETER, KL_STATE_UNDEFINED_PARAMETER,
            (int)(name.ptr - query.ptr) + 1, "parameter %.*s has no value (%zu given)", KL_FMT(name), params->n);
    }
    *ret = &params->vals[n - 1];
    return KL_OK;
}

/* Sets *ret to a copy of the query, allocated in the arena, in which parameters are replaced by literals. Leaves *ret
 * unchanged if the query has no parameters. Fails if a parameter has no value or the result exceeds 1 MiB. */
static enum kl_rc fill_params(struct kl_slice query, const struct kl_params *params, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf out;
    struct kl_lexer s;
    struct kl_tok t;
    const char *done = query.ptr;
    enum kl_rc rc = KL_OK;
    /* ANY: the previous token was ANY or ALL; OPEN: the previous tokens were "ANY (" or "ALL (". */
    enum { NONE, ANY, OPEN } before = NONE;
    kl_buf_init(&out, (size_t)1 << 20);
    kl_sql__scan_init(&s, query);
    for (kl_sql__scan(&s, &t); rc == KL_OK && t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&s, &t)) {
        const struct kl_val *v = NULL;
        if (t.kind == KL_TOK_PARAM && (rc = param_of(query, t.text, params, &v, err)) == KL_OK) {
            kl_buf_append(&out, done, (size_t)(t.text.ptr - done));
            if (before != OPEN || !put_array(v, arena, &out)) {
                put_param(v, &out);
            }
            done = t.text.ptr + t.text.len;
        }
        bool any = t.kind == KL_TOK_WORD && (kl_slice_ieq_str(t.text, "any") || kl_slice_ieq_str(t.text, "all"));
        if (any) {
            before = ANY;
        } else if (before == ANY && t.punct == '(') {
            before = OPEN;
        } else {
            before = NONE;
        }
    }
    if (rc == KL_OK && done != query.ptr) {
        kl_buf_append(&out, done, (size_t)(query.ptr + query.len - done));
        char *text = out.failed ? NULL : kl_arena_alloc(arena, out.len);
        rc = text ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "query exceeds 1 MiB after its parameters are substituted");
        *ret = text ? kl_slice(memcpy(text, out.data, out.len), out.len) : query;
    }
    kl_buf_deinit(&out);
    return rc;
}

/* ---- binding ---- */

/* Parses and binds a subscription query whose parameters have been substituted. Error positions are adjusted to refer
 * to `query`. */
static enum kl_rc bind_text(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err) {
    struct kl_sql_ctx live = *ctx;
    struct kl_live_text text;
    struct kl_bound bound = {0};
    if (query.len == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "a subscription requires one SELECT statement");
    }
    KL_TRY(kl_sql__check_text(query, err));
    KL_TRY(kl_sql__parse_live(ctx, query, arena, &text, err));
    live.live = true;
    live.dialect = KL_DIALECT_HTTP; /* the subscribers of all protocols share plans */
    enum kl_rc rc = kl_sql__bind_text(&live, text.live.sql, arena, &bound, err);
    if (rc == KL_OK) {
        *ret = bound;
        ret->live = text.live;
        return KL_OK;
    }
    if (err && err->position > 0) {
        err->position = KL_MAX(err->position + text.shift, 1);
    }
    if (rc == KL_E_EXEC || rc == KL_E_TYPE) { /* at bind time these errors mean that the query is invalid */
        rc = KL_E_INVALID_SQL;
        if (err) {
            err->rc = rc;
        }
    }
    return rc;
}

enum kl_rc kl_sql_bind_live(const struct kl_sql_ctx *ctx, struct kl_slice query, const struct kl_params *params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct kl_slice substituted = query;
    KL_TRY(fill_params(query, params, arena, &substituted, err));
    struct kl_sql_budget *previous = kl_sql__budget_enter(ctx->budget);
    enum kl_rc bound = bind_text(ctx, substituted, arena, ret, err);
    enum kl_rc rc = kl_sql__budget_leave(previous, bound, err);
    if (bound == KL_OK && rc != KL_OK) {
        kl_bound_release(ret);
    }
    rc = rc == KL_E_INVALID_SQL ? kl_sql__reject_as_of(substituted, true, rc, err) : rc;
    if (rc != KL_OK && err && substituted.ptr != query.ptr) {
        err->position = 0; /* the position refers to the substituted text, which the caller does not have */
    }
    return rc;
}
