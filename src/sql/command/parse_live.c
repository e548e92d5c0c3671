/* Parses the text of a subscription, which consists of a SELECT and the subscriber's options:
 *
 *     SELECT .. [OPTIONS (..)]
 *     SUBSCRIBE TO SELECT .. | SUBSCRIBE TO ns.t [WHERE ..] [OPTIONS (..)]
 *
 * The options are specific to one subscriber, so they are not part of the plan. */
#include "sql/command/parse.h"

#define BARE_PREFIX "SELECT * FROM "

/* Splits the text at the last top-level "OPTIONS (". *ret_options is the text from there to the end, and is empty if
 * there are no options. */
static void cut_options(struct kl_slice text, struct kl_slice *ret_sql, struct kl_slice *ret_options) {
    struct kl_lexer s;
    struct kl_tok t;
    const char *cut = NULL;
    size_t depth = 0;
    bool was_options = false;
    const char *at = NULL;
    kl_sql__scan_init(&s, text);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&s, &t)) {
        if (t.punct == '(' && depth++ == 0 && was_options) {
            cut = at;
        }
        depth -= t.punct == ')' && depth > 0;
        was_options = depth == 0 && t.kind == KL_TOK_WORD && kl_slice_ieq_str(t.text, "options");
        at = t.text.ptr;
    }
    *ret_sql = cut ? kl_slice(text.ptr, (size_t)(cut - text.ptr)) : text;
    *ret_options = cut ? kl_slice(cut, (size_t)(text.ptr + text.len - cut)) : KL_S("");
}

/* Returns true if the current token is an integer, or a parameter whose value is a number. */
static bool is_number(const struct kl_parser *p) {
    int64_t n;
    if (p->tok.kind != KL_TOK_PARAM) {
        return p->tok.kind == KL_TOK_INT;
    }
    return kl_parse_i64(kl_slice_from(p->tok.text, 1), &n) && n >= 1 && (size_t)n <= p->params.n &&
           kl_type_is_number(p->params.vals[n - 1].type);
}

/* Consumes one `name = value` subscription option into *live. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_bound_live *live) {
    struct kl_slice name;
    int at = kl_sql__here(p);
    int64_t *to;
    KL_TRY(kl_sql__take_text(p, &name));
    if (kl_slice_ieq_str(name, "last_rows")) {
        to = &live->last_rows;
    } else if (kl_slice_ieq_str(name, "batch_size")) {
        to = &live->batch_size;
    } else if (kl_slice_ieq_str(name, "from") || kl_slice_ieq_str(name, "from_seq_id")) {
        to = &live->from;
    } else {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "Unknown subscription option: '%.*s'. Valid options are: last_rows, batch_size, from",
            KL_FMT(kl_slice_head(name, 60)));
    }
    KL_TRY(kl_sql__need_op(p, "="));
    live->from_number |= to == &live->from && is_number(p);
    const char *label = "batch_size";
    if (to == &live->from) {
        label = "from";
    } else if (to == &live->last_rows) {
        label = "last_rows";
    }
    return kl_sql__take_count(p, label, to == &live->batch_size ? 1 : 0, INT64_MAX, to);
}

/* Parses the OPTIONS clause into *live. The parser covers the whole statement, so that error positions are correct, and
 * is moved to the start of `options`. */
static enum kl_rc read_options(struct kl_parser *p, struct kl_slice options, struct kl_bound_live *live) {
    if (options.len == 0) {
        return KL_OK;
    }
    p->scan.cur = options.ptr;
    kl_sql__advance(p);
    KL_TRY(kl_sql__need(p, "options"));
    KL_TRY(kl_sql__need_punct(p, '('));
    if (!kl_sql__take_punct(p, ')')) {
        do {
            KL_TRY(take_option(p, live));
        } while (kl_sql__take_punct(p, ','));
        KL_TRY(kl_sql__need_punct(p, ')'));
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_live(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_params params,
    struct kl_arena *arena, struct kl_live_text *ret, struct kl_err *err) {
    struct kl_parser p;
    struct kl_slice sql, options;
    bool bare = false;
    kl_sql__parser_init(&p, ctx, query, err);
    p.arena = arena;
    p.params = params;
    if (kl_sql__take(&p, "subscribe")) {
        KL_TRY(kl_sql__need(&p, "to"));
        bare = !kl_sql__at_word(&p, "select") && !kl_sql__at_word(&p, "with") && p.tok.punct != '(';
    }
    const char *from = p.tok.text.ptr;
    cut_options(kl_slice(from, (size_t)(query.ptr + query.len - from)), &sql, &options);
    *ret = (struct kl_live_text){.shift = (int)(sql.ptr - query.ptr),
        .live = {.sql = kl_slice_trim(sql), .last_rows = -1, .batch_size = -1, .from = -1}};
    KL_TRY(read_options(&p, options, &ret->live));
    if (bare) {
        const char *full = kl_arena_printf(arena, "%s%.*s", BARE_PREFIX, KL_FMT(ret->live.sql));
        KL_TRY_ALLOC(full, err);
        ret->live.sql = kl_slice_str(full);
        ret->shift -= (int)strlen(BARE_PREFIX);
    }
    return KL_OK;
}
