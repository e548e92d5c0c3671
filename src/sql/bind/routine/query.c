/* Recognizes the function bodies that are equivalent to one query, and writes that query:
 *
 *     SQL         query
 *     PL/pgSQL    BEGIN RETURN QUERY query; END
 *                 BEGIN RETURN expression; END
 *                 DECLARE v type; BEGIN SELECT .. INTO v ..; RETURN expression of v; END
 *
 * The query refers to parameter n as the column "$n". Any thread. */
#include "sql/bind/routine/inline.h"

struct reader {
    struct kl_lexer lexer;
    struct kl_tok token, previous;
    struct kl_slice variable; /* the only declared variable, or an empty slice */
    bool needs_into;          /* INTO `variable` is expected */
    struct kl_slice value;    /* the SQL that replaces the next reference to `variable`, or an empty slice */
    enum { LIMIT_NONE, LIMIT_ONE, LIMIT_OTHER } limit; /* the LIMIT of the last statement */
};

static void advance(struct reader *r) {
    r->previous = r->token;
    kl_sql__scan(&r->lexer, &r->token);
}

static bool is_at(const struct reader *r, const char *word) { return kl_slice_ieq_str(r->token.text, word); }

static bool take(struct reader *r, const char *word) {
    bool matches = is_at(r, word);
    if (matches) {
        advance(r);
    }
    return matches;
}

static bool is_at_query(const struct reader *r) {
    return is_at(r, "select") || is_at(r, "with") || is_at(r, "values") || is_at(r, "table") || is_at(r, "(");
}

static bool is_at_variable(const struct reader *r) {
    struct kl_lexer ahead = r->lexer;
    return (r->token.kind == KL_TOK_WORD || r->token.kind == KL_TOK_IDENT) &&
           kl_slice_ieq(kl_sql__tok_body(&r->token), r->variable) && r->previous.punct != '.' &&
           !kl_sql__scan_punct(&ahead, '(');
}

/* Copies the rest of a statement, and consumes its semicolon. Returns false if the statement writes or locks rows,
 * changes a setting or uses a system column, which the analysis of the calling statement would miss. */
static bool copy_statement(struct reader *r, struct kl_buf *out) {
    static const char *const excluded[] = {"insert", "update", "delete", "into", "share", "set_config",
        "\"set_config\"", "_seq", "\"_seq\"", "_deleted", "\"_deleted\""};
    int depth = 0;
    bool needs_one_output = r->needs_into; /* INTO ignores further outputs, but a subquery rejects them */
    r->limit = LIMIT_NONE;
    for (const char *copied = r->token.text.ptr; r->token.kind != KL_TOK_END && !take(r, ";"); advance(r)) {
        kl_buf_slice(out, kl_slice(copied, (size_t)(r->token.text.ptr - copied)));
        bool is_target = r->needs_into && take(r, "into");
        copied = r->token.text.ptr + r->token.text.len;
        if (is_target) {
            r->needs_into = false;
            if (!is_at_variable(r)) {
                return false;
            }
            continue;
        }

        depth += (r->token.punct == '(') - (r->token.punct == ')');
        bool is_valid = depth >= 0 && r->token.kind != KL_TOK_BAD;
        if (needs_one_output && depth == 0) {
            is_valid &= !is_at(r, ",") && !is_at(r, "*");
            needs_one_output = !is_at(r, "from");
        }
        for (size_t i = 0; i < KL_LEN(excluded); i++) {
            is_valid &= !is_at(r, excluded[i]);
        }
        /* Inside a subquery, the names in the variable's value could refer to that subquery's tables. */
        if (!is_valid || (r->value.len > 0 ? is_at(r, "select") : is_at_variable(r))) {
            return false;
        }
        if (r->limit != LIMIT_NONE || (depth == 0 && (is_at(r, "limit") || is_at(r, "fetch")))) {
            r->limit = is_at(r, "1") && kl_slice_ieq_str(r->previous.text, "limit") ? LIMIT_ONE : LIMIT_OTHER;
        }

        if (is_at_variable(r)) {
            kl_buf_slice(out, r->value);
            r->value = KL_SLICE_NONE;
        } else {
            kl_buf_printf(out, r->token.kind == KL_TOK_PARAM ? " \"%.*s\" " : "%.*s", KL_FMT(r->token.text));
        }
    }
    return depth == 0;
}

/* Copies a query, and limits it to its first row. Avoids a derived table if possible, because policies allow none. */
static bool copy_first_row(struct reader *r, struct kl_buf *out) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf query = {0};
    bool is_select = is_at(r, "select");
    if (!is_at_query(r) || !copy_statement(r, &query) || query.failed) {
        return false;
    }
    if (is_select && r->limit != LIMIT_OTHER) {
        kl_buf_printf(out, "%.*s%s", KL_FMT(kl_buf_view(&query)), r->limit == LIMIT_NONE ? " LIMIT 1" : "");
    } else {
        kl_buf_printf(out, "SELECT * FROM (%.*s) result LIMIT 1", KL_FMT(kl_buf_view(&query)));
    }
    return true;
}

/* Consumes one declaration, BEGIN and the SELECT that assigns the variable, and writes the variable's value. The type
 * must be a plain name, because a cast and an assignment apply a length differently. */
static bool copy_variable(struct reader *r, struct kl_buf *out) {
    if (r->token.kind != KL_TOK_WORD) {
        return false;
    }
    r->variable = r->token.text;
    advance(r);

    struct kl_slice type = r->token.text;
    do {
        if (is_at(r, "char") || is_at(r, "character")) {
            return false;
        }
        type.len = (size_t)(r->token.text.ptr - type.ptr) + r->token.text.len;
        advance(r);
    } while (take(r, ".") || is_at(r, "[") || is_at(r, "]"));

    r->needs_into = true;
    kl_buf_puts(out, " (CAST((");
    bool matches = take(r, ";") && take(r, "begin") && copy_first_row(r, out) && !r->needs_into;
    kl_buf_printf(out, ") AS %.*s)) ", KL_FMT(type));
    return matches && !out->failed;
}

/* Consumes a PL/pgSQL block and writes its query. Returns false if it has none of the forms that can be inlined. */
static bool copy_plpgsql(
    struct reader *r, const struct kl_function_header *h, struct kl_buf *out, enum kl_name_conflict *ret_conflict) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf value = {0};
    *ret_conflict = KL_CONFLICT_ERROR;
    if (take(r, "#") && take(r, "variable_conflict") && !take(r, "error")) {
        *ret_conflict = is_at(r, "use_column") ? KL_CONFLICT_USE_COLUMN : KL_CONFLICT_USE_VARIABLE;
        if (!take(r, "use_column") && !take(r, "use_variable")) {
            return false;
        }
    }
    bool has_variable = take(r, "declare") && !is_at(r, "begin");
    if (!(has_variable ? !h->returns_set && copy_variable(r, &value) : take(r, "begin")) || !take(r, "return")) {
        return false;
    }

    if (h->returns_set) {
        return take(r, "query") && is_at_query(r) && copy_statement(r, out) && (!take(r, "return") || take(r, ";")) &&
               take(r, "end");
    }
    r->value = kl_buf_view(&value);
    kl_buf_puts(out, "SELECT ");
    for (struct reader ahead = *r; ahead.token.kind != KL_TOK_END && ahead.token.kind != KL_TOK_BAD; advance(&ahead)) {
        if (is_at(&ahead, "found")) {
            return false;
        }
    }
    return h->n_outputs == 0 && copy_statement(r, out) && r->value.len == 0 && take(r, "end");
}

enum kl_rc kl_sql__function_query(
    const struct kl_function_header *h, struct kl_arena *arena, struct kl_function_query *ret, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf out = {0};
    struct reader r = {0};
    *ret = (struct kl_function_query){.conflict = KL_CONFLICT_USE_COLUMN};
    KL_TRY(kl_sql__work(strlen(h->body), err));
    kl_sql__scan_init(&r.lexer, kl_slice_str(h->body));
    advance(&r);

    bool matches = false;
    if (strcmp(h->language, "plpgsql") == 0) {
        matches = copy_plpgsql(&r, h, &out, &ret->conflict);
    } else if (strcmp(h->language, "sql") == 0) {
        matches = h->returns_set ? is_at_query(&r) && copy_statement(&r, &out) : copy_first_row(&r, &out);
    }
    while (is_at(&r, ";")) {
        advance(&r);
    }
    if (!matches || r.token.kind != KL_TOK_END || strcmp(h->result, "void") == 0) {
        return KL_OK;
    }
    return out.failed ? kl_fail_memory(err) : kl_sql__plain_text(kl_buf_view(&out), arena, &ret->sql, err);
}
