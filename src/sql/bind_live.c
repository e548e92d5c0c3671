/* Binds the query of a subscription, and reconstructs its text.
 *
 * A subscription binds its literals and parameters as a SELECT does, so queries that differ only in their values share
 * a plan. The plan stores the text of the first such query, in which $i stands for the plan's value i. That text and a
 * subscription's values are therefore a query with the same meaning. */
#include "sql/command/command.h"
#include "sql/stmt.h"

/* Appends a value as a literal. A negative number is parenthesized, so that it cannot combine with an operator. */
static void put_value(const struct kl_val *v, struct kl_buf *out) {
    size_t at = out->len;
    kl_val_to_sql(v, out);
    if (out->len > at && out->data[at] == '-') {
        out->len = at;
        kl_buf_putc(out, '(');
        kl_val_to_sql(v, out);
        kl_buf_putc(out, ')');
    }
}

void kl_sql_live_text(const struct kl_plan *p, const struct kl_val *vals, size_t n_vals, struct kl_buf *out) {
    struct kl_lexer s;
    struct kl_tok t;
    const char *copied = p->text.ptr;
    kl_sql__scan_init(&s, p->text);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&s, &t)) {
        int64_t n;
        if (t.kind == KL_TOK_PARAM && kl_parse_i64(kl_slice_from(t.text, 1), &n) && n >= 1 && (size_t)n <= n_vals) {
            kl_buf_append(out, copied, (size_t)(t.text.ptr - copied));
            put_value(&vals[n - 1], out);
            copied = t.text.ptr + t.text.len;
        }
    }
    kl_buf_append(out, copied, (size_t)(p->text.ptr + p->text.len - copied));
}

/* Parses and binds a subscription query. Error positions are adjusted to refer to `query`. */
static enum kl_rc bind_text(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_params params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct kl_sql_ctx live = *ctx;
    struct kl_live_text text;
    struct kl_bound bound = {0};
    if (query.len == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "a subscription requires one SELECT statement");
    }
    KL_TRY(kl_sql__check_text(query, err));
    KL_TRY(kl_sql__parse_live(ctx, query, params, arena, &text, err));
    live.live = true;
    live.http_options = true; /* the subscribers of all protocols share plans */
    enum kl_rc rc = kl_sql__bind_text(&live, text.live.sql, params, arena, &bound, err);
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
    struct kl_sql_budget *previous = kl_sql__budget_enter(ctx->budget);
    enum kl_rc bound = bind_text(ctx, query, *params, arena, ret, err);
    enum kl_rc rc = kl_sql__budget_leave(previous, bound, err);
    if (bound == KL_OK && rc != KL_OK) {
        kl_bound_release(ret);
    }
    return rc == KL_E_INVALID_SQL ? kl_sql__reject_as_of(query, true, rc, err) : rc;
}
