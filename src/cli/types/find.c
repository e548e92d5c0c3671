/* Finds the queries in a program's source files: tagged templates such as client.sql`SELECT ...`, the first argument of
 * calls such as client.watch('SELECT ...'), and constants whose value looks like SQL.
 *
 * This is a heuristic scanner, not a TypeScript parser. It knows comments, literals and brackets. The text in JSX is
 * scanned like code, so a quote starts a string only if it does not follow a letter and is closed on its line. */
#include "cli/types/internal.h"
#include "sql/lex/lex.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#define DEPTH_MAX 64
#define LOOKAHEAD_BYTES 4096 /* maximum length of a type argument or a regular expression */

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
    bool is_capitalized = isupper((unsigned char)first.text.ptr[0]) && islower((unsigned char)first.text.ptr[1]);
    bool has_form = false, has_signs = false, has_more = false;
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        has_more = true;
        has_signs |= t.kind == KL_TOK_PARAM || kl_slice_eq_str(t.text, "*") || kl_slice_eq_str(t.text, "=");
        has_form |= t.punct == '(' && kl_slice_eq_str(first.text, "select");
        for (size_t i = 0; i < KL_LEN(forms); i++) {
            has_form |= kl_slice_ieq_str(first.text, forms[i][0]) && kl_slice_ieq_str(t.text, forms[i][1]);
        }
    }
    return (is_call && has_more) || (has_form && (has_signs || !is_capitalized));
}

/* ---- finding queries ---- */

struct finder {
    struct scanner s;
    const char *path;
    struct kl_types_queries *out;
    const char *counted; /* the position whose line is `line` */
    unsigned line;
    int depth;             /* number of open brackets */
    int transaction_depth; /* depth of the arguments of transaction(), or 0 outside of them */
    struct argument {
        int depth; /* 0 outside the first argument of a call that accepts a query */
        unsigned use;
        bool is_sql; /* no other library is likely to have a function of this name */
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

/* Appends a query at the current token, and returns it. */
static struct kl_types_query *add(struct finder *f, struct kl_slice sql, unsigned use) {
    struct kl_types_queries *out = f->out;
    out->all = kl_xrealloc(out->all, (out->n + 1) * sizeof(*out->all));
    out->all[out->n] = (struct kl_types_query){.sql = copy_name(sql),
        .path = kl_xstrdup(f->path),
        .line = line_of(f, f->s.now.text.ptr),
        .uses = f->transaction_depth > 0 ? KL_TYPES_PART : use};
    return &out->all[out->n++];
}

/* Appends a reference to a name, which may be that of a constant with a query. */
static void add_reference(struct finder *f, struct kl_slice name, unsigned use) {
    add(f, KL_SLICE_NONE, use)->constant = copy_name(name);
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

/* Handles the current literal. `constant` is the name that it initializes, or empty. */
static void find_literal(struct finder *f, struct kl_slice constant) {
    find_interpolated(f);
    kl_auto_buf text = {0};
    bool is_exact = read_text(f->s.now.text, false, &text);
    struct kl_slice sql = kl_buf_view(&text), trimmed = kl_slice_trim(sql);
    struct token after = peek(f->s);
    bool is_argument = f->argument.depth > 0 && f->argument.depth == f->depth && is_sign(f->s.previous, "(?:") &&
                       is_sign(after, ",):");
    bool has_words =
        trimmed.len > 0 && (memchr(trimmed.ptr, ' ', trimmed.len) || memchr(trimmed.ptr, '\n', trimmed.len));
    if (!has_words || !((is_argument && f->argument.is_sql) || looks_like_sql(sql))) {
        return;
    }
    struct kl_types_query *q = add(f, sql, is_argument ? f->argument.use : 0);
    q->is_computed = !is_exact || !(is_argument || (constant.len > 0 && !is_sign(after, "+.")));
    q->constant = copy_name(constant);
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
        find_literal(f, name.text);
    }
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
        add(f, kl_buf_view(&all), KL_TYPES_RUN)->statements = json_incref(statements);
        f->s = s;
    } else if (f->transaction_depth == 0) {
        f->transaction_depth = f->depth;
    }
}

/* Handles the current word if it starts a call or a tagged template that accepts a query, and returns true if so. */
static bool find_call(struct finder *f) {
    static const struct {
        const char *name;
        unsigned use;
    } calls[] = {{"useLiveQuery", KL_TYPES_WATCH}, {"sql", KL_TYPES_RUN}, {"watch", KL_TYPES_WATCH},
        {"preload", KL_TYPES_WATCH}, {"events", KL_TYPES_RUN}, {"live", KL_TYPES_RUN}, {"liveEvents", KL_TYPES_RUN},
        {"query", KL_TYPES_RUN}, {"queryOne", KL_TYPES_RUN}, {"queryAll", KL_TYPES_RUN}, {"queryRows", KL_TYPES_RUN},
        {"transaction", KL_TYPES_PART}};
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
        struct kl_types_query *q = add(f, kl_buf_view(&text), KL_TYPES_RUN);
        q->type = copy_name(type);
        q->is_computed = !is_exact;
    } else if (calls[i].use == KL_TYPES_PART) {
        find_transaction(f);
    } else {
        f->argument = (struct argument){f->depth, calls[i].use, i == 0 || strcmp(calls[i].name, "sql") == 0};
    }
    return true;
}

/* Handles the current word, which is not a known call. `in_argument` is true if it may be passed as a query. */
static void find_reference(struct finder *f, bool in_argument) {
    const char *next = f->s.at;
    while (next < f->s.end && isspace((unsigned char)*next)) {
        next++;
    }
    if (is_sign(f->s.previous, "+") || (next < f->s.end && *next == '+')) {
        add_reference(f, f->s.now.text, KL_TYPES_PART);
    } else if (in_argument || f->transaction_depth > 0) {
        add_reference(f, f->s.now.text, f->argument.use);
    }
}

enum kl_rc kl_types__find(struct kl_slice source, const char *path, struct kl_types_queries *out, struct kl_err *err) {
    struct finder f = {
        .s = {source.ptr, source.ptr + source.len}, .path = path, .out = out, .counted = source.ptr, .line = 1};
    while (advance(&f.s).kind != END) {
        struct token t = f.s.now;
        bool in_argument = f.argument.depth > 0 && f.argument.depth == f.depth;
        if (t.kind == TEXT) {
            find_literal(&f, KL_SLICE_NONE);
        } else if (is(t, "const")) {
            find_constant(&f);
        } else if (t.kind == WORD && !find_call(&f)) {
            find_reference(&f, in_argument);
        } else if (is_sign(t, "([{")) {
            f.depth++;
        } else if (is_sign(t, ",)]}")) {
            f.argument.depth = in_argument ? 0 : f.argument.depth;
            f.depth -= f.depth > 0 && !is_sign(t, ",");
            f.transaction_depth = f.depth < f.transaction_depth ? 0 : f.transaction_depth;
        }
    }

    if (f.s.unclosed != NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s:%u: unterminated template or comment", path, line_of(&f, f.s.unclosed));
        kl_err_hint(err, "If the text of an element has a single backtick or \"/*\", write it as a string in braces.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* ---- files ---- */

bool kl_types__matches(const char *pattern, const char *path) {
    for (; *pattern; pattern++, path++) {
        if (pattern[0] == '*' && pattern[1] == '*') {
            pattern += pattern[2] == '/' ? 3 : 2;
            for (; *path; path++) {
                /* for "**", try the rest of the glob pattern in this directory and in each subdirectory */
                if (kl_types__matches(pattern, path)) {
                    return true;
                }
                path += strcspn(path, "/");
                if (*path == '\0') {
                    break;
                }
            }
            return *pattern == '\0';
        }
        if (*pattern == '*') {
            size_t max_len = strcspn(path, "/");
            for (size_t n = 0; n <= max_len; n++) {
                if (kl_types__matches(pattern + 1, path + n)) {
                    return true;
                }
            }
            return false;
        }
        if (*path == '\0' || (*pattern == '?' ? *path == '/' : *pattern != *path)) {
            return false;
        }
    }
    return *path == '\0';
}

struct walk {
    const char *pattern;
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err);
    void *ctx;
};

static enum kl_rc walk_directory(const struct walk *w, const char *dir, int depth, struct kl_err *err);

static enum kl_rc walk_entry(const struct walk *w, const char *path, int depth, struct kl_err *err) {
    struct stat st;
    if (lstat(path, &st) != 0) {
        return KL_OK; /* the file was deleted during the scan */
    }
    if (S_ISDIR(st.st_mode)) {
        return walk_directory(w, path, depth + 1, err);
    }
    return kl_types__matches(w->pattern, path) ? w->visit(w->ctx, path, err) : KL_OK;
}

/* Visits the matching files in a directory and its subdirectories, in alphabetical order and up to DEPTH_MAX levels
 * deep. */
static enum kl_rc walk_directory(const struct walk *w, const char *dir, int depth, struct kl_err *err) {
    struct dirent **entries;
    const char *dir_name = dir[0] ? dir : ".";
    if (depth >= DEPTH_MAX) {
        return KL_OK;
    }
    int n = scandir(dir_name, &entries, NULL, alphasort);
    if (n < 0) {
        return kl_fail(err, KL_E_IO, "%s: %s", dir_name, strerror(errno));
    }
    enum kl_rc rc = KL_OK;
    for (int i = 0; i < n; i++) {
        const char *name = entries[i]->d_name;
        if (rc == KL_OK && name[0] != '.' && strcmp(name, "node_modules") != 0) {
            bool slash = dir[0] && dir[strlen(dir) - 1] != '/';
            char *path = kl_xprintf("%s%s%s", dir, slash ? "/" : "", name);
            rc = walk_entry(w, path, depth, err);
            free(path);
        }
        free(entries[i]);
    }
    free(entries);
    return rc;
}

enum kl_rc kl_types__each_file(const char *pattern,
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err), void *ctx, struct kl_err *err) {
    struct stat st;
    if (strchr(pattern, '{') != NULL || (stat(pattern, &st) == 0 && S_ISDIR(st.st_mode))) {
        kl_fail(err, KL_E_INVALID_INPUT, "pattern \"%s\" has braces, or is a directory", pattern);
        kl_err_hint(err, "Write one pattern for each kind of file, such as \"src/**/*.ts\".");
        return KL_E_INVALID_INPUT;
    }

    struct walk w = {pattern, visit, ctx};
    size_t n = strcspn(pattern, "*?");
    while (n > 0 && pattern[n - 1] != '/') { /* start at the deepest directory that has no wildcard */
        n--;
    }
    char *dir = kl_xprintf("%.*s", (int)n, pattern);
    enum kl_rc rc = walk_directory(&w, dir, 0, err);
    free(dir);
    return rc;
}
