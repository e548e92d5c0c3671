/* Finds the queries in a program's source files: tagged templates such as client.sql`SELECT ...`, the first argument of
 * calls such as client.watch('SELECT ...'), constants whose value looks like SQL, and the literal directly after the
 * comment "kalam: allow". It also finds the gaps: lines whose requests are known only at run time, unless they have or
 * follow the comment "kalam: ignore".
 *
 * This is a heuristic scanner, not a TypeScript parser. It knows comments, literals and brackets. The text in JSX is
 * scanned like code, so a quote starts a string only if it does not follow a letter and is closed on its line. */
#include "cli/types/internal.h"
#include "sql/lex/lex.h"

#include <ctype.h>
#include <stdlib.h>

#define DEPTH_MAX 64
#define LOOKAHEAD_BYTES 4096 /* maximum length of a type argument or a regular expression */
#define ALLOW_MARK "kalam: allow"
#define IGNORE_MARK "kalam: ignore"

/* ---- scanning source text ---- */

enum token_kind { END, WORD, TEXT, SIGN };
struct token {
    enum token_kind kind;
    struct kl_slice text;
};
struct scanner {
    const char *at, *end;
    struct token now, previous;
    int depth;            /* number of enclosing templates */
    const char *unclosed; /* the start of a template or comment that the source does not close, or NULL */
};

static struct token advance(struct scanner *s);

/* Returns the position after the brace that closes a `${` expression, whose contents start at `at`, or NULL. */
static const char *skip_value(const char *at, const char *end, int depth) {
    struct scanner s = {.at = at, .end = end, .now = {SIGN, KL_S("{")}, .depth = depth + 1};
    for (int open = 1; depth < DEPTH_MAX && advance(&s).kind != END;) {
        open += (s.now.text.ptr[0] == '{') - (s.now.text.ptr[0] == '}');
        if (open == 0) {
            return s.at;
        }
    }
    return NULL;
}

/* Returns the position after the template that starts at `at`, or NULL if it is not closed. */
static const char *skip_template(const char *at, const char *end, int depth) {
    for (at++; at != NULL && at < end;) {
        if (*at == '`') {
            return at + 1;
        }
        bool has_next = at + 1 < end;
        at = has_next && at[0] == '$' && at[1] == '{' ? skip_value(at + 2, end, depth)
                                                      : at + 1 + (has_next && *at == '\\');
    }
    return NULL;
}

static bool is_word(char c) { return isalnum((unsigned char)c) || c == '_' || c == '$' || (unsigned char)c >= 0x80; }
static bool is(struct token t, const char *word) { return t.kind == WORD && kl_slice_eq_str(t.text, word); }
static bool is_sign(struct token t, const char *signs) {
    return t.kind == SIGN && t.text.ptr[0] != '\0' && strchr(signs, t.text.ptr[0]) != NULL;
}

/* Returns the position after the string or regular expression at `at`, or NULL if it does not end on its line. */
static const char *skip_on_line(const char *at, const char *end) {
    char quote = *at++;
    bool in_class = false;
    for (; at < end && *at != '\n'; at++) {
        if (*at == '\\' && at + 1 < end) {
            at++;
        } else if (*at == quote && !in_class) {
            return at + 1;
        } else if (quote == '/' && (*at == '[' || *at == ']')) {
            in_class = *at == '[';
        }
    }
    return NULL;
}

/* Advances to the next token. A comment rarely follows a word or a colon directly, but a slash in the text of JSX does,
 * as in a media type or a URL. Such a slash is a sign. */
static void skip_space_and_comments(struct scanner *s) {
    const char *start = s->at;
    while (s->at < s->end) {
        char next = s->at + 1 < s->end ? s->at[1] : '\0';
        bool is_text = s->at == start && (next == '*' ? s->now.kind == WORD : is_sign(s->now, ":"));
        if (s->at[0] == '/' && (next == '/' || next == '*') && !is_text) {
            const char *close = next == '/' ? "\n" : "*/";
            const char *found = memmem(s->at + 2, (size_t)(s->end - s->at) - 2, close, strlen(close));
            s->unclosed = found == NULL && next == '*' ? s->at : s->unclosed;
            s->at = found != NULL ? found + strlen(close) : s->end;
        } else if (isspace((unsigned char)*s->at)) {
            s->at++;
        } else {
            break;
        }
    }
}

static const char *lookahead_end(const struct scanner *s) { return s->at + KL_MIN(s->end - s->at, LOOKAHEAD_BYTES); }

/* Reads the next token into s->now, and returns it. A regular expression is one SIGN. */
static struct token advance(struct scanner *s) {
    const char *before = s->at;
    skip_space_and_comments(s);
    const char *from = s->at, *after = NULL;
    enum token_kind kind = SIGN;
    s->previous = s->now;
    if (from == s->end) {
        kind = END;
        after = from;
    } else if (is_word(*from)) {
        kind = WORD;
        for (after = from; after < s->end && is_word(*after); after++) {
        }
    } else if (*from == '`') {
        kind = TEXT;
        after = skip_template(from, s->end, s->depth);
        if (after == NULL) {
            s->unclosed = from;
            after = s->end;
        }
    } else if ((*from == '\'' || *from == '"') && (from != before || s->previous.kind != WORD)) {
        after = skip_on_line(from, s->end);
        kind = after != NULL ? TEXT : SIGN;
    } else if (*from == '/' && (is_sign(s->previous, "(,=:[!&|?{;>") || is(s->previous, "return"))) {
        after = skip_on_line(from, lookahead_end(s));
    }
    s->at = after != NULL ? after : from + 1;
    return s->now = (struct token){kind, kl_slice(from, (size_t)(s->at - from))};
}

static struct token peek(struct scanner s) { return advance(&s); }

/* Appends the value of a literal, with $1, $2, ... for its interpolated values. Returns false if the result is not the
 * value: if there are such values and the literal is not tagged, or if it has a numeric escape. */
static bool read_text(struct kl_slice literal, bool is_tagged, struct kl_buf *out) {
    const char *at = literal.ptr, *end = literal.ptr + literal.len;
    unsigned n = 0;
    bool is_exact = true;
    char quote = *at++;
    while (at < end && *at != quote) {
        if (*at == '\\' && at + 1 < end) {
            static const char letters[] = "nrt", controls[] = "\n\r\t";
            const char *letter = memchr(letters, at[1], strlen(letters));
            is_exact = is_exact && strchr("ux0bfv\r", at[1]) == NULL;
            kl_buf_append(out, letter != NULL ? controls + (letter - letters) : at + 1, at[1] != '\n');
            at += 2;
        } else if (quote == '`' && at[0] == '$' && at + 1 < end && at[1] == '{') {
            kl_buf_printf(out, "$%u", ++n);
            at = skip_value(at + 2, end, 0);
            at = at != NULL ? at : end;
        } else {
            kl_buf_append(out, at, *at != '\r'); /* a template normalizes line endings */
            at++;
        }
    }
    return is_exact && (is_tagged || n == 0);
}

/* Consumes an optional type argument. Returns the name in <Name>, or an empty slice for any other argument. */
static struct kl_slice read_type(struct scanner *s) {
    const char *at = s->at, *end = lookahead_end(s);
    if (at == end || *at != '<') {
        return KL_SLICE_NONE;
    }
    int open = 0;
    do {
        open += (*at == '<') - (*at == '>' && at[-1] != '=');
    } while (++at < end && open > 0);
    if (open > 0) {
        return KL_SLICE_NONE;
    }
    struct kl_slice name = kl_slice_trim(kl_slice(s->at + 1, (size_t)(at - s->at) - 2));
    bool plain = name.len > 0 && isupper((unsigned char)name.ptr[0]); /* unlike `any` and the other keywords */
    for (size_t i = 0; i < name.len; i++) {
        plain = plain && is_word(name.ptr[i]);
    }
    s->at = at;
    return plain ? name : KL_SLICE_NONE;
}

/* Distinguishes SQL from other strings, such as "Select a file from the list" and "DELETE". */
static bool looks_like_sql(struct kl_slice text) {
    static const char *const forms[][2] = {{"select", "from"}, {"insert", "into"}, {"update", "set"},
        {"delete", "from"}, {"merge", "into"}, {"with", "select"}, {"with", "returning"}};
    struct kl_lexer lexer;
    struct kl_tok first, t;
    kl_sql__scan_init(&lexer, text);
    do {
        kl_sql__scan(&lexer, &first);
    } while (first.punct == '(');
    if (first.kind != KL_TOK_WORD || first.text.len < 2) {
        return false;
    }
    bool is_call = kl_slice_eq_str(first.text, "SELECT") || kl_slice_eq_str(first.text, "CALL");
    bool is_undo = kl_slice_ieq_str(first.text, "undo");
    bool is_capitalized = isupper((unsigned char)first.text.ptr[0]) && islower((unsigned char)first.text.ptr[1]);
    bool has_form = false, has_signs = false, has_more = false;
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        has_more = true;
        has_signs |= t.kind == KL_TOK_PARAM || kl_slice_eq_str(t.text, "*") || kl_slice_eq_str(t.text, "=");
        has_form |= (t.punct == '(' && kl_slice_eq_str(first.text, "select")) || (is_undo && t.kind == KL_TOK_PARAM);
        for (size_t i = 0; i < KL_LEN(forms); i++) {
            has_form |= kl_slice_ieq_str(first.text, forms[i][0]) && kl_slice_ieq_str(t.text, forms[i][1]);
        }
    }
    return (is_call && has_more) || (has_form && (has_signs || !is_capitalized));
}

/* ---- marks ---- */

/* A comment that affects one line: its own if that has code, and otherwise the next. */
struct mark {
    const char *line, *line_end; /* NULL if the source has no further mark */
    const char *end;             /* the position after the mark's text */
};

static const char *end_of_line(const char *at, const char *end) {
    const char *newline = memchr(at, '\n', (size_t)(end - at));
    return newline != NULL ? newline + 1 : end;
}

/* Returns the first mark with this text at or after `from`. */
static struct mark next_mark(struct kl_slice source, const char *from, const char *text) {
    const char *end = source.ptr + source.len, *at = memmem(from, (size_t)(end - from), text, strlen(text));
    if (at == NULL) {
        return (struct mark){0};
    }
    const char *line = at;
    bool is_alone = true;
    for (; line > source.ptr && line[-1] != '\n'; line--) {
        is_alone = is_alone && strchr(" \t/*#{", line[-1]) != NULL;
    }
    line = is_alone ? end_of_line(at, end) : line;
    return (struct mark){line, end_of_line(line, end), at + strlen(text)};
}

/* Returns the position before which a marked literal must start: on the mark's line, or on the next one if the first
 * ends in the middle of an expression. A later literal could be a query that users must not run. */
static const char *reach_of(const struct mark *m, struct kl_slice source) {
    const struct kl_slice line = kl_slice_trim(kl_slice(m->line, (size_t)(m->line_end - m->line)));
    bool continues = line.len > 0 && strchr("=(>", line.ptr[line.len - 1]) != NULL;
    return continues ? end_of_line(m->line_end, source.ptr + source.len) : m->line_end;
}

/* ---- finding queries ---- */

struct finder {
    struct scanner s;
    struct kl_slice source;
    const char *path;
    struct kl_types_queries *out;
    const char *counted; /* the position whose line is `line` */
    unsigned line;
    struct mark allow, ignore; /* the next mark of each kind that may still apply */
    bool is_on_server;         /* as for a query */
    struct token receiver;     /* the last token that preceded a dot */
    int depth;                 /* number of open brackets */
    int transaction_depth;     /* depth of the arguments of transaction(), or 0 outside of them */
    struct argument {
        int depth; /* 0 outside the first argument of a call that accepts a query */
        unsigned use;
        bool is_sql; /* no other library is likely to have a function of this name */
        bool is_sdk; /* the call is that, or belongs to an object that is named like a client */
    } argument;
};

static char *copy_name(struct kl_slice name) { return name.len > 0 ? kl_xprintf("%.*s", KL_FMT(name)) : NULL; }

/* Returns the line of a position, which must not precede that of the previous call. */
static unsigned line_of(struct finder *f, const char *at) {
    for (; f->counted < at; f->counted++) {
        f->line += *f->counted == '\n';
    }
    return f->line;
}

static void append_gap(struct finder *f, struct kl_types_gap gap) {
    struct kl_types_queries *out = f->out;
    gap.path = kl_xstrdup(f->path);
    out->gaps = kl_xrealloc(out->gaps, (out->n_gaps + 1) * sizeof(*out->gaps));
    out->gaps[out->n_gaps++] = gap;
}

/* Passes the comments "kalam: allow" whose reach ends at or before a position, and appends a gap for each. */
static void pass_allow_marks(struct finder *f, const char *at) {
    for (; f->allow.line != NULL && reach_of(&f->allow, f->source) <= at;
         f->allow = next_mark(f->source, f->allow.end, ALLOW_MARK)) {
        append_gap(f, (struct kl_types_gap){KL_TYPES_GAP_MARK, .line = line_of(f, f->allow.end), .is_marked = true});
    }
}

/* Returns true if the comment "kalam: allow" applies to the current literal. */
static bool take_allow_mark(struct finder *f) {
    pass_allow_marks(f, f->s.now.text.ptr);
    bool is_marked = f->allow.line != NULL && f->allow.line <= f->s.now.text.ptr;
    if (is_marked) {
        f->allow = next_mark(f->source, f->allow.end, ALLOW_MARK);
    }
    return is_marked;
}

/* Returns true if the comment "kalam: ignore" applies to the line of the current token. */
static bool is_ignored(struct finder *f) {
    while (f->ignore.line != NULL && f->ignore.line_end <= f->s.now.text.ptr) {
        f->ignore = next_mark(f->source, f->ignore.end, IGNORE_MARK);
    }
    return f->ignore.line != NULL && f->ignore.line <= f->s.now.text.ptr;
}

/* Appends a gap at the current token. The gap of a transaction also covers its statements. */
static void add_gap(struct finder *f, enum kl_types_gap_kind kind, struct kl_slice name, bool is_marked) {
    if (!is_ignored(f) && f->transaction_depth == 0 && (is_marked || !f->is_on_server)) {
        append_gap(f, (struct kl_types_gap){kind, copy_name(name), NULL, line_of(f, f->s.now.text.ptr), is_marked});
    }
}

/* Adds a name to a set, which is created if it is NULL. */
static void add_name(json_t **set, struct kl_slice name) {
    *set = *set != NULL ? *set : json_object();
    json_object_setn_new_nocheck(*set, name.ptr, name.len, json_true());
}

static struct kl_types_query *append(struct finder *f, struct kl_slice sql, unsigned use) {
    struct kl_types_queries *out = f->out;
    out->all = kl_xrealloc(out->all, (out->n + 1) * sizeof(*out->all));
    out->all[out->n] = (struct kl_types_query){.sql = copy_name(sql),
        .path = kl_xstrdup(f->path),
        .line = line_of(f, f->s.now.text.ptr),
        .uses = f->transaction_depth > 0 ? KL_TYPES_PART : use};
    return &out->all[out->n++];
}

/* Appends a query at the current token, and returns it. Unless `sql` is its exact text, also appends a gap. */
static struct kl_types_query *add(struct finder *f, struct kl_slice sql, unsigned use, bool is_exact, bool is_marked) {
    if (!is_exact) {
        add_gap(f, KL_TYPES_GAP_COMPUTED, KL_SLICE_NONE, is_marked);
    }
    struct kl_types_query *q = append(f, sql, use);
    q->is_computed = !is_exact || is_ignored(f);
    q->is_marked = is_marked;
    q->is_on_server = f->is_on_server;
    return q;
}

/* Appends a reference to a name, which may be that of a constant with a query. */
static void add_reference(struct finder *f, struct kl_slice name, unsigned use) {
    append(f, KL_SLICE_NONE, use)->constant = copy_name(name);
    if (use == KL_TYPES_PART) {
        add_gap(f, KL_TYPES_GAP_COMPUTED, name, false);
    }
}

/* Appends a reference for each `${name}` in the current template. */
static void find_interpolated(struct finder *f) {
    const char *at = f->s.now.text.ptr, *end = at + f->s.now.text.len;
    while (f->s.now.text.ptr[0] == '`' && (at = memmem(at, (size_t)(end - at), "${", 2)) != NULL) {
        struct scanner s = {.at = at += 2, .end = end};
        if (at < end && is_word(*at) && advance(&s).kind == WORD && s.at < end && *s.at == '}') {
            add_reference(f, s.now.text, KL_TYPES_PART);
        }
    }
}

/* Returns the text between the quotes of a literal. */
static struct kl_slice body_of(struct token t) { return kl_slice(t.text.ptr + 1, KL_MAX(t.text.len, (size_t)2) - 2); }

/* Returns true if the current literal is a template that directly follows its tag. */
static bool has_tag(const struct scanner *s) {
    bool is_adjacent = s->previous.text.ptr + s->previous.text.len == s->now.text.ptr;
    return s->now.text.ptr[0] == '`' && is_adjacent && (s->previous.kind == WORD || is_sign(s->previous, ">"));
}

/* Handles the current literal. `constant` is the name that it initializes, or empty. */
static void find_literal(struct finder *f, struct kl_slice constant) {
    if (kl_slice_eq_str(body_of(f->s.now), "@kalamdb/kysely") || kl_slice_eq_str(body_of(f->s.now), "@kalamdb/orm")) {
        add_gap(f, KL_TYPES_GAP_BUILDER, KL_SLICE_NONE, false);
    }
    const bool is_marked = take_allow_mark(f), is_tagged = is_marked && has_tag(&f->s);
    if (!is_tagged) {
        find_interpolated(f);
    }

    kl_auto_buf text = {0};
    bool is_exact = read_text(f->s.now.text, is_tagged, &text);
    struct kl_slice sql = kl_buf_view(&text), trimmed = kl_slice_trim(sql);
    struct token after = peek(f->s);
    bool is_argument = f->argument.depth > 0 && f->argument.depth == f->depth && is_sign(f->s.previous, "(?:") &&
                       is_sign(after, ",):");
    bool has_words =
        trimmed.len > 0 && (memchr(trimmed.ptr, ' ', trimmed.len) || memchr(trimmed.ptr, '\n', trimmed.len));
    if (!has_words && is_marked) {
        add_gap(f, KL_TYPES_GAP_MARK, KL_SLICE_NONE, true);
    }
    if (!has_words || !(is_marked || (is_argument && f->argument.is_sql) || looks_like_sql(sql))) {
        return;
    }

    bool is_whole = is_argument || ((constant.len > 0 || is_marked) && !is_sign(after, "+."));
    unsigned use = is_tagged ? KL_TYPES_RUN : 0;
    add(f, sql, is_argument ? f->argument.use : use, is_exact && is_whole, is_marked)->constant = copy_name(constant);
}

/* Handles `const NAME = literal` and `const NAME: string = literal`, after the keyword. */
static void find_constant(struct finder *f) {
    struct scanner s = f->s;
    struct token name = advance(&s);
    if (is_sign(advance(&s), ":") && is(advance(&s), "string")) {
        advance(&s);
    }
    if (name.kind == WORD && is_sign(s.now, "=") && advance(&s).kind == TEXT) {
        f->s = s;
        size_t n = f->out->n;
        find_literal(f, name.text);
        bool is_table = memchr(s.now.text.ptr, ' ', s.now.text.len) == NULL && !is_sign(peek(s), "+.");
        if (is_table || (f->out->n > n && f->out->all[f->out->n - 1].sql != NULL)) {
            add_name(&f->out->strings, name.text);
        }
    }
}

/* Returns true if the arguments of transaction() are those of IndexedDB or a similar library, which take strings. */
static bool is_other_transaction(struct scanner s) {
    if (is_sign(advance(&s), "[")) {
        advance(&s);
    }
    if (s.now.kind == WORD && !is(s.now, "sql") && is_sign(advance(&s), ",]")) {
        while (is_sign(advance(&s), ",")) {
        }
    }
    return s.now.kind == TEXT;
}

/* Handles the arguments of transaction(). If they start with an array of sql templates, that is one request. */
static void find_transaction(struct finder *f) {
    struct scanner s = f->s;
    json_auto_t *statements = json_array();
    kl_auto_buf all = {0};
    bool is_known = is_sign(advance(&s), "[");
    while (is_known && !is_sign(s.now, "]") && !is_sign(advance(&s), "]")) {
        kl_auto_buf text = {0};
        is_known = is(s.now, "sql") && advance(&s).kind == TEXT && read_text(s.now.text, true, &text) &&
                   json_array_append_new(statements, json_stringn(text.data, text.len)) == 0 &&
                   is_sign(advance(&s), ",]");
        kl_buf_printf(&all, "%s%.*s", all.len > 0 ? "; " : "", KL_FMT(kl_buf_view(&text)));
    }
    if (is_known && all.len > 0 && is_sign(peek(s), ",)")) {
        add(f, kl_buf_view(&all), KL_TYPES_RUN, true, take_allow_mark(f))->statements = json_incref(statements);
        f->s = s;
    } else if (f->transaction_depth == 0 && !is_other_transaction(f->s)) {
        add_gap(f, KL_TYPES_GAP_TRANSACTION, KL_SLICE_NONE, take_allow_mark(f));
        f->transaction_depth = f->depth;
    }
}

/* Handles the current word createClient or createCore. If its options are a literal, appends their namespace. */
static void find_client(struct finder *f) {
    struct scanner s = f->s;
    read_type(&s);
    if (!is_sign(advance(&s), "(") || !is_sign(advance(&s), "{")) {
        return;
    }
    bool may_have_more = false;
    for (int depth = 1; depth > 0 && advance(&s).kind != END;) {
        bool starts_member = depth == 1 && is_sign(s.previous, "{,");
        depth += is_sign(s.now, "([{") - is_sign(s.now, ")]}");
        may_have_more |= starts_member && is_sign(s.now, ".");
        if (starts_member && is(s.now, "namespace")) {
            bool is_literal = is_sign(advance(&s), ":") && advance(&s).kind == TEXT && is_sign(peek(s), ",}");
            add_gap(f, KL_TYPES_GAP_NAMESPACE, is_literal ? body_of(s.now) : KL_SLICE_NONE, false);
            return;
        }
    }
    if (!may_have_more) {
        add_gap(f, KL_TYPES_GAP_NAMESPACE, KL_S("default"), false);
    }
}

/* Returns true if a name is one that programs give to the SDK's client. */
static bool is_client(struct token t) {
    struct kl_slice end = kl_slice_from(t.text, t.text.len - KL_MIN(t.text.len, strlen("client")));
    return kl_slice_ieq_str(end, "client") || is(t, "db") || is(t, "kalam");
}

/* Handles the current word if it starts a call or a tagged template that accepts a query, and returns true if so. */
static bool find_call(struct finder *f) {
    static const struct {
        const char *name;
        unsigned use;
    } calls[] = {{"useLiveQuery", KL_TYPES_WATCH}, {"sql", KL_TYPES_RUN}, {"watch", KL_TYPES_WATCH},
        {"preload", KL_TYPES_WATCH}, {"events", KL_TYPES_SUBSCRIBE}, {"live", KL_TYPES_SUBSCRIBE},
        {"liveEvents", KL_TYPES_SUBSCRIBE}, {"query", KL_TYPES_RUN}, {"queryOne", KL_TYPES_RUN},
        {"queryAll", KL_TYPES_RUN}, {"queryRows", KL_TYPES_RUN}, {"transaction", KL_TYPES_PART}};
    size_t i = 0;
    while (i < KL_LEN(calls) && !is(f->s.now, calls[i].name)) {
        i++;
    }
    if (i == KL_LEN(calls) || (i > 0 && !is_sign(f->s.previous, "."))) {
        return false;
    }
    struct scanner s = f->s;
    struct kl_slice type = read_type(&s);
    bool is_tag = advance(&s).kind == TEXT && is(f->s.now, "sql");
    if (!is_tag && !is_sign(s.now, "(")) {
        return false;
    }

    f->s = s;
    f->depth += !is_tag;
    if (is_tag) {
        kl_auto_buf text = {0};
        bool is_exact = read_text(s.now.text, true, &text);
        add(f, kl_buf_view(&text), KL_TYPES_RUN, is_exact, take_allow_mark(f))->type = copy_name(type);
    } else if (calls[i].use == KL_TYPES_PART) {
        find_transaction(f);
    } else {
        bool is_sql = i == 0 || strcmp(calls[i].name, "sql") == 0;
        f->argument = (struct argument){f->depth, calls[i].use, is_sql, is_sql || is_client(f->receiver)};
    }
    return true;
}

/* Handles the current word, which is not a known call. `in_argument` is true if it may be passed as a query. */
static void find_reference(struct finder *f, bool in_argument) {
    const char *next = f->s.at;
    while (next < f->s.end && isspace((unsigned char)*next)) {
        next++;
    }
    bool has_method = next + 1 < f->s.end && next[0] == '.' && is_word(next[1]) && isupper(f->s.now.text.ptr[0]);
    if (is_sign(f->s.previous, "+") || (next < f->s.end && *next == '+') || has_method) {
        add_reference(f, f->s.now.text, KL_TYPES_PART);
    } else if (in_argument || f->transaction_depth > 0) {
        add_reference(f, f->s.now.text, f->argument.use);
    } else if (!is(f->s.previous, "typeof")) {
        add_name(&f->out->mentioned, f->s.now.text);
    }
}

/* Handles the end of a value in the first argument of the SDK's call. Unless it is a literal or a constant, the request
 * is unknown. */
static void find_value(struct finder *f) {
    const struct token value = f->s.previous;
    if (value.kind == WORD && !is(value, "null") && !is(value, "undefined")) {
        add_gap(f, KL_TYPES_GAP_ARGUMENT, value.text, false);
    } else if (is_sign(value, ")]!")) {
        add_gap(f, KL_TYPES_GAP_ARGUMENT, KL_SLICE_NONE, false);
    }
}

/* Skips the names of `import { A, B as C }`, which are not uses. An alias hides the uses of its constant. */
static void skip_imported_names(struct finder *f) {
    for (advance(&f->s); !is_sign(f->s.now, "}") && advance(&f->s).kind != END;) {
        if (is(f->s.now, "as")) {
            add_name(&f->out->mentioned, f->s.previous.text);
        }
    }
}

/* Returns true if a file follows a framework's convention for code that runs only on a server. */
static bool is_server_file(struct scanner s, const char *path) {
    if (is(advance(&s), "import")) {
        advance(&s);
    }
    struct kl_slice first = s.now.kind == TEXT ? body_of(s.now) : KL_S("");
    return strstr(path, ".server.") != NULL || kl_slice_eq_str(first, "use server") ||
           kl_slice_eq_str(first, "server-only");
}

/* Appends the marked string of a Python file that starts at the quote `at`. Returns the position after it. */
static const char *find_python_string(struct finder *f, const char *at) {
    const char *end = f->s.end, quotes[] = {*at, *at, *at};
    size_t n_quotes = end - at >= 3 && memcmp(at, quotes, 3) == 0 ? 3 : 1;
    const char *body = at + n_quotes, *close = memmem(body, (size_t)(end - body), quotes, n_quotes);
    const char *after = close != NULL ? close + n_quotes : end, *next = after;
    while (next < end && isspace((unsigned char)*next)) {
        next++;
    }
    struct kl_slice sql = kl_slice(body, close != NULL ? (size_t)(close - body) : 0);
    bool has_prefix = is_word(at[-1]), continues = next < end && strchr("+%.'\"", *next) != NULL;
    f->s.now.text = kl_slice(at, 1);
    bool is_exact = sql.len > 0 && !has_prefix && !continues && memchr(sql.ptr, '\\', sql.len) == NULL;
    add(f, sql, KL_TYPES_RUN, is_exact, true);
    return after;
}

/* Finds the marked strings of a Python file. Its other syntax is unknown to the scanner. */
static void find_python(struct finder *f) {
    for (const char *at = f->source.ptr + 1; f->allow.line != NULL;) {
        const char *reach = reach_of(&f->allow, f->source);
        for (at = KL_MAX(at, f->allow.line); at < reach && *at != '"' && *at != '\''; at++) {
        }
        if (at < reach) {
            f->allow = next_mark(f->source, f->allow.end, ALLOW_MARK);
            at = find_python_string(f, at);
        } else {
            pass_allow_marks(f, reach);
        }
    }
}

enum kl_rc kl_types__find(struct kl_slice source, const char *path, struct kl_types_queries *out, struct kl_err *err) {
    struct finder f = {.s = {source.ptr, source.ptr + source.len},
        .source = source,
        .path = path,
        .out = out,
        .counted = source.ptr,
        .line = 1,
        .allow = next_mark(source, source.ptr, ALLOW_MARK),
        .ignore = next_mark(source, source.ptr, IGNORE_MARK)};
    if (kl_types__is_python(path)) {
        find_python(&f);
        return KL_OK;
    }

    f.is_on_server = is_server_file(f.s, path);
    while (advance(&f.s).kind != END) {
        struct token t = f.s.now;
        bool in_argument = f.argument.depth > 0 && f.argument.depth == f.depth;
        pass_allow_marks(&f, t.text.ptr);
        f.receiver = is_sign(t, ".") ? f.s.previous : f.receiver;
        if (in_argument && f.argument.is_sdk && is_sign(t, ",):")) {
            find_value(&f);
        }

        if (t.kind == TEXT) {
            find_literal(&f, KL_SLICE_NONE);
        } else if (is(t, "const")) {
            find_constant(&f);
        } else if (is(t, "import") && is_sign(peek(f.s), "{")) {
            skip_imported_names(&f);
        } else if (is(t, "createClient") || is(t, "createCore")) {
            find_client(&f);
        } else if (t.kind == WORD && !find_call(&f)) {
            find_reference(&f, in_argument);
        } else if (is_sign(t, "+") && in_argument && f.argument.is_sql) {
            add_gap(&f, KL_TYPES_GAP_COMPUTED, KL_SLICE_NONE, false);
        } else if (is_sign(t, "([{")) {
            f.depth++;
        } else if (is_sign(t, ",)]}")) {
            f.argument.depth = in_argument ? 0 : f.argument.depth;
            f.depth -= f.depth > 0 && !is_sign(t, ",");
            f.transaction_depth = f.depth < f.transaction_depth ? 0 : f.transaction_depth;
        }
    }
    pass_allow_marks(&f, f.s.end);

    if (f.s.unclosed != NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s:%u: unterminated template or comment", path, line_of(&f, f.s.unclosed));
        kl_err_hint(err, "If the text of an element has a single backtick or \"/*\", write it as a string in braces.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}
