/* Handles SQL in PostgreSQL's grammar that is embedded in KalamDB's own statements: the query of a view or of CREATE
 * TABLE AS, a CHECK condition, or a DEFAULT. The fragment is padded with leading spaces before it is passed to
 * PostgreSQL's parser, so that error positions refer to the whole statement. */
#include "sql/bind/binder.h"
#include "sql/bind/postgres_rules.h"

#include "sql/bind/stored_text.h"
#include "sql/bind/table_expressions.h"
#include "sql/command/check_roles.h"
#include "sql/command/parse.h"
#include "sql/depend/session_text.h"

/* Builds the input for PostgreSQL's parser from `piece`, an SQL fragment within the statement: `open`, spaces up to the
 * fragment's offset, the fragment, and `close`. The result is NUL-terminated and allocated in p->arena. */
static enum kl_rc pad_to_position(
    struct kl_parser *p, struct kl_slice piece, const char *open, const char *close, char **ret) {
    size_t before = (size_t)(piece.ptr - p->stmt.ptr), n_open = strlen(open);
    char *plain;
    KL_TRY(kl_sql__plain_text(piece, p->arena, &plain, p->err));
    size_t n = strlen(plain), n_close = strlen(close);
    before = KL_MAX(before, n_open);
    char *text = kl_arena_alloc(p->arena, before + n + n_close + 1);
    KL_TRY_ALLOC(text, p->err);
    memset(text, ' ', before);
    memcpy(text, open, n_open);
    memcpy(text + before, plain, n);
    memcpy(text + before + n, close, n_close + 1);
    *ret = text;
    return KL_OK;
}

enum kl_rc kl_sql__take_parens(struct kl_parser *p, struct kl_slice *ret) {
    const char *from = NULL, *to = NULL;
    KL_TRY(kl_sql__need_punct(p, '('));
    for (size_t depth = 0;; kl_sql__advance(p)) {
        if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD || p->tok.punct == ';') {
            return kl_sql__syntax_error(p);
        }
        if (p->tok.punct == ')' && depth == 0) {
            break;
        }
        depth += p->tok.punct == '(';
        depth -= p->tok.punct == ')';
        from = from ? from : p->tok.text.ptr;
        to = p->tok.text.ptr + p->tok.text.len;
    }
    if (!from) {
        return kl_sql__syntax_error(p);
    }
    kl_sql__advance(p);
    *ret = kl_slice(from, (size_t)(to - from));
    return KL_OK;
}

/* Returns true at a comma, or at the clause that can follow the USING expression of a type change. */
static bool ends_expression(const struct kl_parser *p) {
    struct kl_parser ahead = *p;
    return p->tok.punct == ',' || kl_sql__take(&ahead, "discard history");
}

enum kl_rc kl_sql__take_expression(struct kl_parser *p, struct kl_slice *ret) {
    const char *from = p->tok.text.ptr, *to = from;
    size_t depth = 0;
    for (; p->tok.kind != KL_TOK_END && p->tok.punct != ';' && (depth > 0 || !ends_expression(p)); kl_sql__advance(p)) {
        bool closes = p->tok.punct == ')' || p->tok.punct == ']';
        if (p->tok.kind == KL_TOK_BAD || (closes && depth == 0)) {
            return kl_sql__syntax_error(p);
        }
        depth += p->tok.punct == '(' || p->tok.punct == '[';
        depth -= closes;
        to = p->tok.text.ptr + p->tok.text.len;
    }
    *ret = kl_slice(from, (size_t)(to - from));
    return depth == 0 && ret->len > 0 ? KL_OK : kl_sql__syntax_error(p);
}

/* Consumes `table.` or `namespace.table.` if it is next. */
static void skip_qualifier(struct kl_parser *p, struct kl_slice table) {
    struct kl_parser ahead = *p;
    for (int i = 0; i < 2 && (ahead.tok.kind == KL_TOK_WORD || ahead.tok.kind == KL_TOK_IDENT); i++) {
        struct kl_slice name = ahead.tok.kind == KL_TOK_IDENT ? kl_sql__tok_body(&ahead.tok) : ahead.tok.text;
        kl_sql__advance(&ahead);
        if (!kl_sql__take_punct(&ahead, '.')) {
            return;
        }
        if (kl_slice_ieq(name, table)) {
            *p = ahead;
        }
    }
}

enum kl_rc kl_sql__stored_expression(
    struct kl_parser *p, struct kl_slice table, struct kl_slice sql, const char **ret) {
    const size_t max_bytes = 8192;
    struct kl_parser in;
    if (sql.len > max_bytes) {
        return kl_fail(p->err, KL_E_TOO_LARGE, "a stored expression can have at most %zu bytes", max_bytes);
    }
    struct kl_slice inner = sql;
    do {
        sql = inner;
        kl_sql__parser_init(&in, p->ctx, sql, NULL);
    } while (in.tok.punct == '(' && kl_sql__take_parens(&in, &inner) == KL_OK && in.tok.kind == KL_TOK_END);

    char *text = kl_arena_alloc(p->arena, sql.len + 1), *out = text;
    const char *end = sql.ptr;
    KL_TRY_ALLOC(text, p->err);
    for (kl_sql__parser_init(&in, p->ctx, sql, NULL); in.tok.kind != KL_TOK_END; kl_sql__advance(&in)) {
        if (in.tok.text.ptr > end) {
            *out++ = ' ';
        }
        skip_qualifier(&in, table);
        out = mempcpy(out, in.tok.text.ptr, in.tok.text.len);
        end = in.tok.text.ptr + in.tok.text.len;
    }
    KL_TRY(kl_sql__plain_text(kl_slice(text, (size_t)(out - text)), p->arena, &text, p->err));
    *ret = text;
    return KL_OK;
}

/* ---- queries ---- */
/* Consumes and returns the text from the current token to the end of the statement, excluding any semicolon. Stores its
 * last three tokens in `last`. */
static struct kl_slice take_rest(struct kl_parser *p, struct kl_tok last[3]) {
    const char *from = p->tok.text.ptr, *to = from;
    memset(last, 0, 3 * sizeof(*last));
    for (; p->tok.kind != KL_TOK_END && p->tok.punct != ';'; kl_sql__advance(p)) {
        last[0] = last[1];
        last[1] = last[2];
        last[2] = p->tok;
        to = p->tok.text.ptr + p->tok.text.len;
    }
    return kl_slice(from, (size_t)(to - from));
}

static bool is_word(const struct kl_tok *t, const char *w) {
    return t->kind == KL_TOK_WORD && kl_slice_ieq_str(t->text, w);
}

static enum kl_rc need_query_start(struct kl_parser *p) {
    struct kl_parser ahead = *p;
    while (kl_sql__take_punct(&ahead, '(')) {
    }
    bool is_query = kl_sql__at_word(&ahead, "select") || kl_sql__at_word(&ahead, "with") ||
                    kl_sql__at_word(&ahead, "values") || kl_sql__at_word(&ahead, "table");
    return is_query ? KL_OK : kl_sql__syntax_error(&ahead);
}

/* Binds `query`, which must be a SELECT and a slice of p->stmt, into plan->query. */
static enum kl_rc bind_part(struct kl_parser *p, struct kl_slice query) {
    struct kl_query_input in = {.plain = true, .declared = true};
    char *text;
    KL_TRY(pad_to_position(p, query, "", "", &text));
    in.text = text;
    KL_TRY(kl_sql__bind_query(p->ctx, &in, &p->plan->query, p->err));
    if (p->plan->query->kind != KL_PLAN_SELECT) {
        int at = (int)(query.ptr - p->stmt.ptr) + 1;
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "only a SELECT is allowed here");
    }
    return KL_OK;
}

/* Fails if the query of CREATE TABLE AS, which is a slice of p->stmt, has a parameter. */
static enum kl_rc reject_params(struct kl_parser *p, struct kl_slice query) {
    struct kl_lexer scan;
    struct kl_tok t;
    kl_sql__scan_init(&scan, query);
    do {
        kl_sql__scan(&scan, &t);
    } while (t.kind != KL_TOK_PARAM && t.kind != KL_TOK_END && t.kind != KL_TOK_BAD);
    if (t.kind != KL_TOK_PARAM) {
        return KL_OK;
    }
    kl_fail_at(p->err, KL_E_UNSUPPORTED, (int)(t.text.ptr - p->stmt.ptr) + 1,
        "parameters are not supported in CREATE TABLE AS");
    kl_err_hint(p->err, "Create the table first, and fill it with INSERT ... SELECT.");
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl_sql__take_query(struct kl_parser *p, bool *ret_with_data, struct kl_slice *ret) {
    struct kl_tok last[3];
    KL_TRY(need_query_start(p));
    struct kl_slice query = take_rest(p, last);
    KL_TRY(kl_sql__need_end(p));
    if (ret_with_data) {
        bool no = is_word(&last[0], "with") && is_word(&last[1], "no") && is_word(&last[2], "data");
        bool yes = is_word(&last[1], "with") && is_word(&last[2], "data");
        const struct kl_tok *with = no ? &last[0] : &last[1];
        if (no || yes) {
            query.len = (size_t)(with->text.ptr - query.ptr);
        }
        *ret_with_data = !no;
    } else if (is_word(&last[1], "check") && is_word(&last[2], "option")) {
        return kl_sql__unavailable(p->err, "WITH CHECK OPTION");
    }
    if (ret_with_data && p->params.n > 0) {
        KL_TRY(reject_params(p, query));
    }
    KL_TRY(bind_part(p, query));
    char *text; /* the query in PostgreSQL's syntax, because it is parsed again later */
    KL_TRY(kl_sql__plain_text(kl_slice_trim(query), p->arena, &text, p->err));
    *ret = kl_slice_str(text);
    return KL_OK;
}

enum kl_rc kl_sql__take_name_list(struct kl_parser *p) {
    struct kl_slice *list = NULL;
    size_t n = 0, cap = 0;
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_new_column(p, &name));
        enum kl_rc rc = kl_name_check("column", name, p->err);
        for (size_t i = 0; rc == KL_OK && i < n; i++) {
            if (kl_slice_ieq(list[i], name)) {
                rc = kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN, at,
                    "column \"%.*s\" specified more than once", KL_FMT(name));
            }
        }
        if (rc == KL_OK && n == KL_ROW_MAX_COLS) {
            rc = kl_fail_at(p->err, KL_E_INVALID_SQL, at, "a column list may have at most %d columns", KL_ROW_MAX_COLS);
        }
        if (rc != KL_OK) {
            return rc;
        }
        if (n == cap) {
            cap = cap ? cap * 4 : 16;
            struct kl_slice *grown = KL_ARENA_ARRAY(p->arena, struct kl_slice, cap);
            KL_TRY_ALLOC(grown, p->err);
            if (n > 0) {
                memcpy(grown, list, n * sizeof(*list));
            }
            list = grown;
        }
        list[n++] = name;
    } while (kl_sql__take_punct(p, ','));
    p->plan->columns = list;
    p->plan->n_columns = n;
    return kl_sql__need_punct(p, ')');
}

/* The list of column names is checked only if the query has a native plan, because the column count of other plans is
 * unknown until they run. */
enum kl_rc kl_sql__check_name_list(struct kl_parser *p, const char *label) {
    const struct kl_plan *q = p->plan->query;
    if (q->kind == KL_PLAN_SELECT && p->plan->n_columns > q->select->n_output) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "%s specifies more column names than columns", label);
    }
    return KL_OK;
}

/* ---- CHECK ---- */
enum kl_rc kl_sql__take_check(struct kl_parser *p, struct kl_slice *ret) {
    PgQuery__ParseResult *tree;
    struct kl_slice cond;
    char *text;
    KL_TRY(kl_sql__take_parens(p, &cond));
    KL_TRY(pad_to_position(p, cond, "SELECT (", ")", &text));
    KL_TRY(kl_pg__parse(text, true, &tree, p->err)); /* parsed only to report syntax errors with a position */
    pg_query__parse_result__free_unpacked(tree, NULL);
    KL_TRY(kl_sql__plain_text(cond, p->arena, &text, p->err));
    *ret = kl_slice_str(text);
    return KL_OK;
}

enum kl_rc kl_sql__validate_check(struct kl_parser *p, const struct kl_table *t, struct kl_slice *cond, int position) {
    const struct kl_definition definition = {.kind = KL_DEFINITION_CHECK, .table = t};
    KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &cond->ptr, p->err));
    *cond = kl_slice_str(cond->ptr);
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.expressions = {cond->ptr}}));

    struct kl_expr *e;
    const struct kl_stored_ctx ctx = {p->plan->time, p->ctx->cat, p->ctx->session, p->ctx->is_stored_code};
    enum kl_rc rc = kl_sql_bind_check(ctx, t, *cond, p->arena, &e, p->err);
    if (rc != KL_OK && p->err && p->err->position == 0) {
        p->err->position = position;
    }
    return rc;
}

enum kl_rc kl_sql__validate_generated(struct kl_parser *p, const struct kl_table *t, struct kl_column_def *c) {
    const char *sql;
    struct kl_expr *e;
    if (c->def.kind != KL_DEFAULT_GENERATED) {
        return KL_OK;
    }
    KL_TRY(kl_sql__stored_expression(p, kl_slice_str(t->name), kl_val_slice(&c->def.value), &sql));
    const struct kl_column column = {.type = c->type};
    const struct kl_definition definition = {.kind = KL_DEFINITION_GENERATED, .table = t, .column = &column};
    KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &sql, p->err));
    c->def.value = kl_val_text(kl_slice_str(sql));
    return kl_sql_bind_generated(t, sql, c->type, p->arena, &e, p->err);
}

enum kl_rc kl_sql__validate_checks(struct kl_parser *p, const struct kl_table_def *def) {
    struct kl_column *cols = KL_ARENA_ARRAY(p->arena, struct kl_column, def->n_cols + 1);
    KL_TRY_ALLOC(cols, p->err);
    for (size_t i = 0; i < def->n_cols; i++) {
        struct kl_slice name = kl_arena_dup(p->arena, def->cols[i].name);
        KL_TRY_ALLOC(name.ptr, p->err);
        cols[i] = (struct kl_column){
            .name = name.ptr, .type = def->cols[i].type, .def = def->cols[i].def, .nullable = def->cols[i].nullable};
    }
    struct kl_slice ns = kl_arena_dup(p->arena, def->ns), name = kl_arena_dup(p->arena, def->name);
    KL_TRY_ALLOC(ns.ptr && name.ptr, p->err);
    /* This stand-in for the new table has only the fields that binding a condition reads. No reference to it is
     * retained. */
    struct kl_table t = {.type = def->type, .ns = ns.ptr, .name = name.ptr, .cols = cols, .n_cols = def->n_cols};
    for (size_t i = 0; i < def->n_cols; i++) {
        KL_TRY(kl_sql__validate_generated(p, &t, (struct kl_column_def *)&def->cols[i]));
    }
    for (size_t i = 0; i < def->n_checks; i++) {
        enum kl_rc rc = kl_sql__validate_check(p, &t, (struct kl_slice *)&def->checks[i].expr, 0);
        if (rc != KL_OK) {
            kl_err_prefix(p->err, "CHECK (%.*s)", KL_FMT(kl_utf8_cut(def->checks[i].expr, 60)));
            return rc;
        }
    }
    return KL_OK;
}

/* ---- DEFAULT ---- */
bool kl_sql__ends_default(const struct kl_parser *p) {
    static const char *const words[] = {"constraint", "not", "null", "primary", "unique", "check", "references",
        "generated", "default", "collate", "auto_increment", "autoincrement", "identity", "first", "after", "comment"};
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_sql__at_word(p, words[i])) {
            return true;
        }
    }
    return false;
}

/* Consumes and returns the text of a DEFAULT expression. The expression ends at a comma, a closing parenthesis or a
 * constraint keyword that is outside brackets and CASE. */
static struct kl_slice default_text(struct kl_parser *p) {
    const char *from = p->tok.text.ptr, *to = from;
    size_t depth = 0, cases = 0;
    for (; p->tok.kind != KL_TOK_END && p->tok.punct != ';'; kl_sql__advance(p)) {
        bool top = depth == 0 && cases == 0;
        if (top && (p->tok.punct == ',' || p->tok.punct == ')' || (to > from && kl_sql__ends_default(p)))) {
            break;
        }
        depth += p->tok.punct == '(' || p->tok.punct == '[';
        depth -= (p->tok.punct == ')' || p->tok.punct == ']') && depth > 0;
        cases += kl_sql__at_word(p, "case");
        cases -= kl_sql__at_word(p, "end") && cases > 0;
        to = p->tok.text.ptr + p->tok.text.len;
    }
    return kl_slice(from, (size_t)(to - from));
}

/* Stores the bound expression e as a default. A constant is evaluated now. Any other expression is checked for a cast
 * to `type` and stored as text. */
static enum kl_rc fold_default(struct kl_parser *p, struct kl_slice piece, int position, struct kl_expr *e,
    struct kl_type type, struct kl_default *ret) {
    struct kl_expr_builder eb = {.arena = p->arena};
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval ev = {.session = p->ctx->session, .arena = p->arena, .steps = &steps};
    char *text;
    if (!(e->flags & (KL_EXPR_VOLATILE | KL_EXPR_STATEMENT | KL_EXPR_ROW))) {
        ret->kind = KL_DEFAULT_LITERAL;
        return kl_expr_eval(e, &ev, &ret->value, p->err);
    }
    struct kl_expr *cast;
    KL_TRY(kl_expr_cast(&eb, e, type, position, &cast, p->err));
    if (kl_type_scalar(e->type).id != KL_T_TEXT && !kl_sql__is_assignable(e->type, type)) {
        return kl_fail_at(p->err, KL_E_TYPE, position, "the column is of type %s but the expression is of type %s",
            kl_type_enum(type) != NULL ? "enum" : kl_type_ops(type.id)->name, kl_type_ops(e->type.id)->name);
    }
    ret->kind = KL_DEFAULT_EXPR;
    KL_TRY(kl_sql__plain_text(piece, p->arena, &text, p->err));
    ret->value = kl_val_text(kl_slice_str(text));
    return kl_sql__check_roles(p, (struct kl_role_check){.expressions = {text}});
}

/* Removes a final cast to an array of an enum from the expression that `ahead` is at, as in ARRAY['USER']::"Role"[].
 * Defaults are bound without the catalog's types, and the column's type determines the valid labels. */
static struct kl_slice without_enum_cast(struct kl_parser ahead, struct kl_slice piece) {
    const char *end = piece.ptr + piece.len;
    for (; ahead.tok.kind != KL_TOK_END && ahead.tok.kind != KL_TOK_BAD && ahead.tok.text.ptr < end;
         kl_sql__advance(&ahead)) {
        struct kl_parser cast = ahead;
        const struct kl_user_type *e;
        if (kl_sql__take_op(&cast, "::") && kl_sql__take_enum(&cast, &e) == KL_OK && e != NULL &&
            kl_sql__take_punct(&cast, '[') && cast.tok.punct == ']' && cast.tok.text.ptr + 1 == end) {
            return kl_slice(piece.ptr, (size_t)(ahead.tok.text.ptr - piece.ptr));
        }
    }
    return piece;
}

enum kl_rc kl_sql__take_default_text(struct kl_parser *p, char **ret) {
    struct kl_slice text = default_text(p);
    return text.len > 0 ? kl_sql__plain_text(text, p->arena, ret, p->err) : kl_sql__syntax_error(p);
}

enum kl_rc kl_sql__take_default_expr(struct kl_parser *p, struct kl_type type, struct kl_default *ret) {
    const struct kl_parser before = *p;
    struct kl_slice piece = without_enum_cast(before, default_text(p));
    struct kl_expr *e;
    char *text;
    if (piece.len == 0) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(pad_to_position(p, piece, "SELECT (", ")", &text));
    const char *ns = kl_arena_dup(p->arena, p->table_ns).ptr;
    KL_TRY_ALLOC(ns != NULL, p->err);
    const struct kl_stored_ctx ctx = {p->plan->time, p->ctx->cat, p->ctx->session, p->ctx->is_stored_code};
    enum kl_rc rc = kl_sql__bind_default(ctx, ns, text, p->arena, &e, p->err);
    if (rc != KL_OK) {
        /* Clamp the error position to the expression, because the enclosing "SELECT (" and ")" are not part of the
         * statement. */
        int start = (int)(piece.ptr - p->stmt.ptr) + 1, end = start + (int)piece.len;
        if (p->err && p->err->position > 0) {
            p->err->position = KL_MIN(KL_MAX(p->err->position, start), end);
        }
        return rc;
    }

    struct kl_slice written;
    KL_TRY(kl_sql__plan_dup(p->plan, piece, &written, p->err));
    const char *stored = written.ptr;
    KL_TRY(kl_sql__qualify_sequences(p, p->table_ns, (int)(piece.ptr - p->stmt.ptr) + 1, &stored));
    KL_TRY(kl_default_keep_meaning(ns, type, p->ctx->cat, p->plan, &stored, p->err));
    if (stored != written.ptr) {
        KL_TRY(kl_sql__as_select(kl_slice_str(stored), p->arena, &text, p->err));
        KL_TRY(kl_sql__bind_default(ctx, ns, text, p->arena, &e, p->err));
    }
    return fold_default(p, kl_slice_str(stored), (int)(piece.ptr - p->stmt.ptr) + 1, e, type, ret);
}

void kl_sql__plan_no_op(struct kl_parser *p, const char *statement, const char *notice) {
    kl_sql__start_plan(p, KL_PLAN_NO_OP);
    p->plan->name = kl_slice_str(statement);
    p->plan->notice = notice;
}

enum kl_rc kl_sql__take_owner(struct kl_parser *p, const char *statement) {
    struct kl_slice role;
    if (!kl_sql__take(p, "owner to")) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl_sql__take_name(p, &role));
    kl_sql__plan_no_op(p, statement, "objects have no owner, so all privileges stay the same");
    return KL_OK;
}
