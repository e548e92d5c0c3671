/* Computes statement fingerprints. See fingerprint.h.
 *
 * The statement is tokenized in one pass. The pass restarts, at most twice, if a VALUES list turns out not to be
 * collapsible or a GROUP BY is found. This code runs for every statement, so it uses no parser and allocates only from
 * the arena. */
#include "sql/plan/fingerprint.h"
#include "auth/database_role.h"
#include "sql/func/func.h"
#include "types/array.h"
#include "types/pg_type.h"

#include <ctype.h>
#include <stdio.h>

#define MAX_LEVELS 64
/* limit on a statement's total number of values once the values of ON CONFLICT and RETURNING have been copied to each
 * VALUES row */
#define MAX_COPIED_VALUES ((size_t)1 << 22)
#define MARK_VALUE 1
#define MARK_REPEAT 2

enum level_flag {
    L_ITEMS = 1 /* the tokens are in an ORDER BY or GROUP BY list */,
    L_WHERE = 2,
    L_TYPE = 4 /* the tokens are in the modifiers of a type name, as in DECIMAL(10, 2) */,
    L_DOCUMENT = 8 /* the tokens are in the arguments of to_tsvector in a condition */
};
enum prev { P_NONE, P_WORD, P_OP, P_NUMBER, P_DOT, P_CLOSE, P_OPEN, P_PUNCT, P_MARK };
enum outcome { DONE, AGAIN, UNUSABLE, FAILED };

struct fingerprinter {
    const struct kl_fingerprint_input *in;
    struct kl_err *err;
    enum kl_rc rc;
    struct kl_lexer scan;
    struct kl_tok tok;
    char *key;
    size_t len, cap;
    struct kl_val *vals;
    size_t n_vals, vals_cap;
    const char *copied;       /* the end of the statement's text that in->numbered has received */
    uint32_t *value_of_param; /* for each parameter, 1 + the index of its value, or 0 if it has not occurred yet */
    /* Set when the pass restarts. only_where: replace literals only in WHERE. no_collapse: keep every VALUES row in the
     * fingerprint. */
    bool only_where, no_collapse;
    uint8_t levels[MAX_LEVELS];
    unsigned level;
    enum prev prev;
    enum kl_fingerprint_keyword prev_word;
    bool prev_string;
    bool names_caller, depends_on_values; /* see struct kl_fingerprint */
    uint8_t type_next; /* position in a type name: 1 after :: or AS, 2 after a word of the name, otherwise 0 */
    /* State of parsing the VALUES list of an INSERT. */
    enum { ROWS_NO, ROWS_WAIT, ROWS_OPEN, ROWS_IN, ROWS_AFTER, ROWS_TAIL } rows;
    bool insert, cell_start;
    size_t row_start, row_vals, first_row_len, first_row_vals, n_rows;
};

static enum outcome fail(struct fingerprinter *s, enum kl_rc rc) {
    s->rc = rc;
    return FAILED;
}

/* ---- output ---- */
static bool reserve(struct fingerprinter *s, size_t extra) {
    if (s->len + extra <= s->cap) {
        return true;
    }
    size_t cap = KL_MAX(s->cap * 2, s->len + extra + 256);
    char *key = kl_arena_alloc(s->in->arena, cap);
    if (!key) {
        return false;
    }
    if (s->len > 0) {
        memcpy(key, s->key, s->len);
    }
    s->key = key;
    s->cap = cap;
    return true;
}

/* Appends a value. Returns false if the arena is full. */
static bool add_value(struct fingerprinter *s, const struct kl_val *v) {
    if (s->n_vals == s->vals_cap) {
        size_t cap = s->vals_cap ? s->vals_cap * 2 : 16;
        struct kl_val *vals = kl_arena_alloc(s->in->arena, cap * sizeof(*vals));
        if (!vals) {
            return false;
        }
        if (s->n_vals > 0) {
            memcpy(vals, s->vals, s->n_vals * sizeof(*vals));
        }
        s->vals = vals;
        s->vals_cap = cap;
    }
    s->vals[s->n_vals++] = *v;
    return true;
}

static bool is_word_byte(char c) { return isalnum((unsigned char)c) || c == '_' || c == '$' || c & 0x80; }

/* Copies the statement to in->numbered up to `source`, and appends `text` instead of `source`. */
static void replace_source(struct fingerprinter *s, struct kl_slice source, struct kl_slice text) {
    struct kl_buf *out = s->in->numbered;
    const char *after = source.ptr + source.len;
    kl_buf_append(out, s->copied, (size_t)(source.ptr - s->copied));
    if (out->len > 0 && is_word_byte(out->data[out->len - 1])) {
        kl_buf_putc(out, ' ');
    }
    kl_buf_slice(out, text);
    if (after < s->in->stmt.ptr + s->in->stmt.len && is_word_byte(*after)) {
        kl_buf_putc(out, ' ');
    }
    s->copied = after;
}

/* Replaces the current token with the parameter $number in in->numbered, if that is requested. */
static void number_token(struct fingerprinter *s, size_t number) {
    if (s->in->numbered != NULL) {
        char text[24];
        replace_source(s, s->tok.text, kl_slice(text, (size_t)snprintf(text, sizeof(text), "$%zu", number)));
    }
}

/* Appends a token to the key, preceded by a space if it would otherwise merge with the previous token. */
static enum outcome emit(struct fingerprinter *s, enum prev cls, struct kl_slice text, bool lower) {
    if (!reserve(s, text.len + 2)) {
        return fail(s, KL_E_TOO_LARGE);
    }
    bool wordy = cls == P_WORD || cls == P_NUMBER, after_wordy = s->prev == P_WORD || s->prev == P_NUMBER;
    if ((wordy && after_wordy) || (cls == P_OP && s->prev == P_OP) || (s->prev == P_NUMBER && cls == P_DOT) ||
        (s->prev == P_DOT && cls == P_NUMBER)) {
        s->key[s->len++] = ' ';
    }
    char *out = s->key + s->len;
    if (lower) {
        for (size_t i = 0; i < text.len; i++) {
            char c = text.ptr[i];
            out[i] = c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
        }
    } else {
        memcpy(out, text.ptr, text.len);
    }
    s->len += text.len;
    s->prev = cls;
    return DONE;
}

/* Appends a quoted token. Returns UNUSABLE if it contains a byte that could be mistaken for the marker that replaces a
 * value in the fingerprint. */
static enum outcome emit_quoted(struct fingerprinter *s, struct kl_slice text) {
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] == MARK_VALUE || text.ptr[i] == MARK_REPEAT) {
            return UNUSABLE;
        }
    }
    return emit(s, P_WORD, text, false);
}

/* Records a value and appends the marker for its type, or the untyped marker if `untyped` is set. */
static enum outcome emit_marker(struct fingerprinter *s, const struct kl_val *v, bool untyped) {
    if (!reserve(s, 4) || !add_value(s, v)) {
        return fail(s, KL_E_TOO_LARGE);
    }
    char *out = s->key + s->len;
    *out++ = MARK_VALUE;
    if (untyped) {
        *out++ = 'o';
    } else if (kl_sql__param_type(v).pg != 0) {
        *out++ = 'a';
        *out++ = (char)v->scale;
    } else if (kl_sql__param_type(v).id == KL_T_NULL) {
        *out++ = 's';
    } else if (v->type == KL_T_DECIMAL) {
        *out++ = 'd';
        *out++ = kl_sql__param_type(v).precision <= 18 ? '1' : '2';
        *out++ = (char)(0x20 + v->scale);
    } else {
        static const char kinds[] = {[KL_T_INT] = 'i',
            [KL_T_BIGINT] = 'l',
            [KL_T_DOUBLE] = 'f',
            [KL_T_BOOLEAN] = 'b',
            [KL_T_BYTES] = 'x',
            [KL_T_TEXT] = 't'};
        char k = v->type < sizeof(kinds) ? kinds[v->type] : 0;
        *out++ = k ? k : 'T';
        if (!k) {
            *out++ = (char)(0x20 + v->type);
        }
    }
    s->len = (size_t)(out - s->key);
    s->prev = P_MARK;
    return DONE;
}

struct kl_type kl_sql__param_type(const struct kl_val *v) {
    if ((v->flags & KL_VAL_UNKNOWN) || (v->null && v->type == KL_T_EMBEDDING)) {
        return (struct kl_type){.id = KL_T_NULL, .pg = v->scale};
    }
    struct kl_type t = {.id = v->type};
    if (v->type == KL_T_DECIMAL) {
        __int128 dec = kl_val_dec(v), limit = 1000000000000000000;
        t.scale = v->scale;
        t.precision = v->scale <= 18 && dec < limit && dec > -limit ? 18 : 38;
    } else if (v->type == KL_T_ARRAY) {
        t = kl_array_type((struct kl_type){.id = kl_array_read(v).element});
    } else if (v->type == KL_T_EMBEDDING) {
        t.dim = (uint16_t)(v->len / sizeof(float));
    }
    return t;
}

uint32_t kl_sql__param_signature(const struct kl_val *v) {
    bool is_untyped = v->flags & KL_VAL_UNKNOWN, is_null_embedding = v->null && v->type == KL_T_EMBEDDING;
    uint32_t precision = v->type == KL_T_DECIMAL ? kl_sql__param_type(v).precision : 0;
    return precision << 24 | (uint32_t)(v->scale << 16 | v->type << 8 | is_untyped << 1 | is_null_embedding);
}

/* ---- words ---- */
static bool value_may_follow(enum kl_fingerprint_keyword w) {
    return w == KL_W_VALUE_NEXT || w == KL_W_SELECT || w == KL_W_WHERE || w == KL_W_LIMIT || w == KL_W_HAVING ||
           w == KL_W_DISTINCT;
}

/* Consumes `( )` if it directly follows the current token, and returns whether it did. */
static bool skip_empty_parens(struct kl_lexer *scan) {
    struct kl_lexer ahead = *scan;
    struct kl_tok t;
    kl_sql__scan(&ahead, &t);
    if (t.punct != '(') {
        return false;
    }
    kl_sql__scan(&ahead, &t);
    if (t.punct != ')') {
        return false;
    }
    *scan = ahead;
    return true;
}

static void set_clause(struct fingerprinter *s, bool items, bool where) {
    uint8_t *l = &s->levels[s->level];
    *l = (uint8_t)((*l & L_TYPE) | (items ? L_ITEMS : 0) | (where ? L_WHERE : 0));
}

/* Appends a keyword or unquoted identifier in lowercase, and tracks the current clause. Returns AGAIN at the first
 * GROUP or DISTINCT. */
static enum outcome on_word(struct fingerprinter *s) {
    struct kl_slice text = s->tok.text;
    bool name = s->prev == P_DOT; /* a word after a dot, as in t.order, is never a keyword */
    if (kl_sql__is_qualifier(&s->scan, &s->tok)) {
        s->prev_word = KL_W_NONE;
        return emit(s, P_WORD, text.len == 4 ? KL_S("\"user\"") : KL_S("\"default\""), false);
    }
    enum outcome o = emit(s, P_WORD, text, true);
    if (o != DONE) {
        return o;
    }
    enum kl_fingerprint_keyword w = name ? KL_W_NONE
                                         : kl_sql__fingerprint_keyword(kl_slice(s->key + s->len - text.len, text.len)),
                                before = s->prev_word;
    s->prev_word = w;
    if (w == KL_W_AS) {
        s->type_next = 1;
    } else if (s->type_next && w == KL_W_NONE) {
        s->type_next = 2;
    } else {
        s->type_next = 0;
    }
    switch (w) {
    case KL_W_GROUP:
    case KL_W_DISTINCT:
        if (!s->only_where) {
            s->only_where = true;
            return AGAIN;
        }
        if (w == KL_W_GROUP) {
            set_clause(s, false, false);
        }
        break;
    case KL_W_SELECT:
    case KL_W_SETOP:
        s->insert = false; /* a VALUES list after this keyword belongs to a query, not to the INSERT */
        set_clause(s, false, false);
        break;
    case KL_W_ORDER:
    case KL_W_HAVING:
        set_clause(s, false, false);
        break;
    case KL_W_BY:
        set_clause(s, before == KL_W_ORDER || before == KL_W_GROUP, false);
        break;
    case KL_W_WHERE:
    case KL_W_LIMIT:
        set_clause(s, false, true);
        break;
    case KL_W_VALUES:
        if (s->insert && s->level == 0 && s->rows == ROWS_NO && !s->no_collapse) {
            s->rows = ROWS_WAIT;
        }
        break;
    case KL_W_NILADIC:
        s->names_caller |= !kl_slice_ieq_str(s->tok.text, "current_timestamp");
        skip_empty_parens(&s->scan);
        break;
    default:
        s->names_caller |=
            kl_slice_ieq(s->tok.text, KL_S("user")) || kl_slice_ieq(s->tok.text, KL_S("current_setting"));
        break;
    }
    return DONE;
}

/* ---- values ---- */
/* Returns the number of values in the second and later rows of a collapsed VALUES list. The fingerprint omits those
 * rows, so it has no markers for them. */
static size_t repeated_vals(const struct fingerprinter *s) {
    return s->rows == ROWS_TAIL ? (s->n_rows - 1) * s->first_row_vals : 0;
}

static enum kl_rc param_value(struct fingerprinter *s, struct kl_slice text, size_t *ret) {
    uint64_t n = 0;
    for (size_t i = 1; i < text.len && n <= s->in->n_params; i++) {
        n = n * 10 + (uint64_t)(text.ptr[i] - '0');
    }
    if (n == 0 || n > s->in->n_params) {
        return kl_fail_state_at(s->err, KL_E_INVALID_PARAMETER, KL_STATE_UNDEFINED_PARAMETER,
            (int)(text.ptr - s->in->stmt.ptr) + 1, "parameter %.*s has no value (%zu given)", KL_FMT(text),
            s->in->n_params);
    }
    *ret = (size_t)n - 1;
    return KL_OK;
}

/* Appends the marker for a $n parameter, or a back reference if the parameter has occurred before. */
static enum outcome on_param(struct fingerprinter *s) {
    size_t n;
    if (param_value(s, s->tok.text, &n) != KL_OK) {
        return fail(s, KL_E_INVALID_PARAMETER);
    }
    const struct kl_val *v = &s->in->params[n];
    if ((v->type == KL_T_EMBEDDING && !v->null) || v->type == KL_T_ARRAY) {
        return UNUSABLE; /* A fingerprint cannot represent the dimension or element type that such a value holds. */
    }
    if (s->rows == ROWS_IN) {
        return emit_marker(s, v, false); /* in a VALUES row, every occurrence of a parameter needs its own value */
    }
    if (!s->value_of_param) {
        s->value_of_param = KL_ARENA_ARRAY(s->in->arena, uint32_t, s->in->n_params);
        if (!s->value_of_param) {
            return fail(s, KL_E_TOO_LARGE);
        }
    }
    uint32_t known = s->value_of_param[n];
    if (known == 0 || known > 4096) {
        s->value_of_param[n] = (uint32_t)(s->n_vals - repeated_vals(s)) + 1;
        number_token(s, s->n_vals + 1);
        return emit_marker(s, v, false);
    }
    number_token(s, known);
    if (!reserve(s, 3)) {
        return fail(s, KL_E_TOO_LARGE);
    }
    s->key[s->len++] = MARK_REPEAT;
    s->key[s->len++] = (char)(0x20 + ((known - 1) >> 6));
    s->key[s->len++] = (char)(0x20 + ((known - 1) & 63));
    s->prev = P_MARK;
    return DONE;
}

/* Parses a string, bytes or number token into a value. A string stays untyped. */
static enum kl_rc parse_literal(struct fingerprinter *s, const struct kl_tok *t, bool negative, struct kl_val *ret) {
    switch (t->kind) {
    case KL_TOK_STRING: {
        struct kl_slice text;
        KL_TRY(kl_sql__string(t, s->in->arena, &text));
        *ret = kl_val_text(text);
        ret->flags = KL_VAL_UNKNOWN | KL_VAL_IGNORE_ZONE;
        return KL_OK;
    }
    case KL_TOK_BYTES:
        return kl_sql__bytes(kl_sql__tok_body(t), s->in->arena, ret);
    default:
        KL_TRY(kl_sql__number(t->text, negative, ret));
        *ret = kl_sql__narrowed(*ret);
        return KL_OK;
    }
}

/* Returns true if the current literal can be replaced by a marker without changing the statement's meaning or hurting
 * its plan. */
static bool may_replace(const struct fingerprinter *s) {
    uint8_t l = s->levels[s->level];
    /* a string that follows an operator, as in ORDER BY e <=> '[1,2]', is an operand rather than an ORDER BY item, so
     * it may be replaced */
    bool operand = s->tok.kind == KL_TOK_STRING && s->prev == P_OP;
    if ((l & L_TYPE) || ((l & L_ITEMS) && !operand) || (s->only_where && !(l & L_WHERE))) {
        return false;
    }
    if (l & L_DOCUMENT) {
        return false; /* the language and the separators determine which text index applies */
    }
    if (s->level > 0 && s->prev == P_WORD && s->prev_word == KL_W_LIMIT) {
        return false; /* the LIMIT of a subquery remains a constant of the plan */
    }
    if (s->tok.kind == KL_TOK_STRING) {
        /* The string of a typed literal, such as DATE '...' or timestamp(3) '...', cannot become a parameter. */
        return !(s->prev == P_CLOSE || (s->prev == P_WORD && !value_may_follow(s->prev_word)));
    }
    return true;
}

/* Replaces a literal with a value marker if its context allows that, and otherwise copies it into the fingerprint. */
static enum outcome on_literal(struct fingerprinter *s) {
    bool string = s->tok.kind == KL_TOK_STRING;
    if (string && s->prev_string) {
        return UNUSABLE; /* a syntax error, because the lexer has joined any continuation */
    }
    enum outcome o;
    if (may_replace(s)) {
        struct kl_val v;
        enum kl_rc rc = parse_literal(s, &s->tok, false, &v);
        if (rc == KL_OK && v.type == KL_T_BIGINT && v.i == -(int64_t)INT32_MIN) {
            return UNUSABLE; /* 2147483648 is a BIGINT, but an INT after a minus sign */
        }
        if (rc == KL_OK) {
            number_token(s, s->n_vals + 1);
            o = emit_marker(s, &v, false);
        } else if (kl_rc_lacks_memory(rc)) {
            o = fail(s, rc);
        } else {
            o = UNUSABLE;
        }
    } else {
        bool number = s->tok.kind == KL_TOK_INT || s->tok.kind == KL_TOK_NUMBER;
        o = number ? emit(s, P_NUMBER, s->tok.text, false) : emit_quoted(s, s->tok.text);
    }
    s->prev_string = string;
    return o;
}

static enum outcome outcome_of_error(struct fingerprinter *s, enum kl_rc rc) {
    return kl_rc_lacks_memory(rc) || rc == KL_E_INVALID_PARAMETER ? fail(s, rc) : UNUSABLE;
}

/* Sets *ret_is to whether the current token, or a sign and the number after it, is a whole cell of a VALUES row. If so,
 * stores its value in *ret and advances the lexer past it. */
static enum kl_rc parse_cell(struct fingerprinter *s, struct kl_val *ret, bool *ret_is) {
    struct kl_lexer ahead = s->scan;
    struct kl_tok t = s->tok;
    bool negative = false;
    *ret_is = false;
    if (t.kind == KL_TOK_OP && t.text.len == 1 && (t.text.ptr[0] == '-' || t.text.ptr[0] == '+')) {
        negative = t.text.ptr[0] == '-';
        kl_sql__scan(&ahead, &t);
        if (t.kind != KL_TOK_INT && t.kind != KL_TOK_NUMBER) {
            return KL_OK;
        }
    }
    const char *p = ahead.cur;
    while (p < ahead.end && (*p == ' ' || *p == '\n' || *p == '\t' || *p == '\r')) {
        p++;
    }
    if (p == ahead.end || (*p != ',' && *p != ')')) {
        return KL_OK;
    }
    switch (t.kind) {
    case KL_TOK_STRING:
    case KL_TOK_BYTES:
    case KL_TOK_INT:
    case KL_TOK_NUMBER:
        KL_TRY(parse_literal(s, &t, negative, ret));
        break;
    case KL_TOK_WORD:
        if (kl_slice_ieq_str(t.text, "null")) {
            *ret = kl_val_null(KL_T_NULL);
        } else if (kl_slice_ieq_str(t.text, "true") || kl_slice_ieq_str(t.text, "false")) {
            *ret = kl_val_bool((t.text.ptr[0] | 0x20) == 't');
        } else {
            return KL_OK;
        }
        break;
    case KL_TOK_PARAM: {
        size_t n;
        KL_TRY(param_value(s, t.text, &n));
        *ret = s->in->params[n];
        break;
    }
    default:
        return KL_OK;
    }
    s->scan = ahead;
    *ret_is = true;
    return KL_OK;
}

/* ---- x = ANY ('{1,2}') ----
 *
 * The array is expanded to x IN ('1', '2'), which can use a key or index. The list is padded to a power of two by
 * repeating its last value, so that few distinct plans are needed. Any form that is not clearly recognized is left
 * unchanged. */
#define MAX_ELEMENTS 1024

/* Cheaply checks whether ANY, ALL or SOME may follow, so that most comparisons avoid a lookahead. */
static bool may_be_any(const struct kl_lexer *scan) {
    const char *p = scan->cur;
    while (p < scan->end && *p == ' ') {
        p++;
    }
    return p < scan->end && ((*p | 0x20) == 'a' || (*p | 0x20) == 's' || *p == '\n' || *p == '\t');
}

/* Parses ANY (array), or ALL (array) if `all` is set, and advances the lexer past the closing parenthesis. Stores the
 * elements in *ret and the name of their cast type, if any, in *ret_type. Returns false if the text has another
 * form. */
static bool any_array(
    struct fingerprinter *s, struct kl_lexer *scan, bool all, struct kl_array *ret, struct kl_slice *ret_type) {
    struct kl_tok t;
    size_t n;
    struct kl_slice text;
    /* true if the parameter is declared as numeric[], so that its elements must be converted to decimals */
    bool decimals = false;
    uint8_t zone_flag = KL_VAL_IGNORE_ZONE;
    kl_sql__scan(scan, &t);
    bool any = kl_slice_ieq_str(t.text, "any") || kl_slice_ieq_str(t.text, "some");
    if (t.kind != KL_TOK_WORD || !(all ? kl_slice_ieq_str(t.text, "all") : any) || !kl_sql__scan_punct(scan, '(')) {
        return false;
    }
    kl_sql__scan(scan, &t);
    s->depends_on_values |= t.kind == KL_TOK_PARAM;
    if (t.kind == KL_TOK_STRING && kl_sql__string(&t, s->in->arena, &text) == KL_OK) {
        /* The array is a string literal, which is now in `text`. */
    } else if (t.kind == KL_TOK_PARAM && param_value(s, t.text, &n) == KL_OK &&
               kl_type_is_text(s->in->params[n].type) && !s->in->params[n].null) {
        text = kl_val_slice(&s->in->params[n]);
        decimals = s->in->params[n].scale == (KL_PG_NUMERIC | KL_PG_ARRAY);
        zone_flag &= s->in->params[n].flags;
    } else {
        return false;
    }
    *ret_type = KL_SLICE_NONE;
    struct kl_lexer ahead = *scan;
    kl_sql__scan(&ahead, &t);
    if (t.kind == KL_TOK_OP && kl_slice_eq_str(t.text, "::")) {
        kl_sql__scan(&ahead, &t);
        *ret_type = t.text;
        if (t.kind != KL_TOK_WORD || !kl_sql__scan_punct(&ahead, '[') || !kl_sql__scan_punct(&ahead, ']')) {
            return false;
        }
        *scan = ahead;
    }
    bool is = kl_sql__scan_punct(scan, ')') && kl_sql__read_array(text, s->in->arena, ret) && ret->n > 0 &&
              ret->n <= MAX_ELEMENTS;
    for (size_t i = 0; is && i < ret->n; i++) {
        ret->vals[i].flags |= zone_flag;
        const struct kl_val v = ret->vals[i];
        is = !decimals ||
             kl_val_cast(&v, KL_TYPE(DECIMAL), KL_CAST_EXPLICIT, s->in->arena, &ret->vals[i], NULL) == KL_OK;
    }
    return is;
}

/* Replaces the text from the current operator to `end` in in->numbered with a list of the last `n` values. */
static void number_list(struct fingerprinter *s, const char *end, bool is_negated, size_t n, struct kl_slice type) {
    kl_auto_buf list = {0};
    kl_buf_puts(&list, is_negated ? "NOT IN (" : "IN (");
    for (size_t number = s->n_vals - n + 1; number <= s->n_vals; number++) {
        kl_buf_printf(&list, "$%zu%s%.*s%s", number, type.len > 0 ? "::" : "", (int)type.len,
            type.len > 0 ? type.ptr : "", number < s->n_vals ? ", " : ")");
    }
    s->in->numbered->failed |= list.failed;
    replace_source(s, kl_slice(s->tok.text.ptr, (size_t)(end - s->tok.text.ptr)), kl_buf_view(&list));
}

/* Appends an operator. Rewrites `= ANY (array)` as an IN list, and `<> ALL (array)` as a NOT IN list. */
static enum outcome on_operator(struct fingerprinter *s) {
    struct kl_slice op = s->tok.text;
    bool all = kl_slice_eq_str(op, "<>") || kl_slice_eq_str(op, "!=");
    uint8_t l = s->levels[s->level];
    bool literals_stay = (l & (L_ITEMS | L_TYPE)) || (s->only_where && !(l & L_WHERE));
    struct kl_lexer ahead = s->scan;
    struct kl_array a;
    struct kl_slice type;
    if ((!all && !kl_slice_eq_str(op, "=")) || s->rows != ROWS_NO || literals_stay || !may_be_any(&ahead) ||
        !any_array(s, &ahead, all, &a, &type)) {
        return emit(s, P_OP, op, false);
    }
    enum outcome o = emit(s, P_WORD, all ? KL_S("not in") : KL_S("in"), false);
    size_t n = 1;
    while (n < a.n) {
        n *= 2;
    }
    for (size_t i = 0; o == DONE && i < n; i++) {
        o = emit(s, P_PUNCT, i ? KL_S(",") : KL_S("("), false);
        o = o == DONE ? emit_marker(s, &a.vals[KL_MIN(i, a.n - 1)], false) : o;
        if (o == DONE && type.len > 0) {
            o = emit(s, P_OP, KL_S("::"), false);
            o = o == DONE ? emit(s, P_WORD, type, true) : o;
        }
    }
    if (o == DONE && s->in->numbered != NULL) {
        number_list(s, ahead.cur, all, n, type);
    }
    s->scan = ahead;
    s->prev_word = KL_W_NONE;
    return o == DONE ? emit(s, P_CLOSE, KL_S(")"), false) : o;
}

/* ---- brackets and rows ---- */
static bool ends_with(const struct fingerprinter *s, struct kl_slice word) {
    return s->len >= word.len && memcmp(s->key + s->len - word.len, word.ptr, word.len) == 0;
}

/* Appends an opening bracket, and starts a level with the context of the tokens inside it. */
static enum outcome open_bracket(struct fingerprinter *s) {
    uint8_t up = s->levels[s->level], l = up & (L_WHERE | L_TYPE | L_DOCUMENT);
    bool group =
        s->prev == P_OPEN || s->prev == P_PUNCT || s->prev == P_OP || (s->prev == P_WORD && s->prev_word != KL_W_NONE);
    if ((up & L_ITEMS) && group) {
        l |= L_ITEMS; /* an item in parentheses, as in ORDER BY (1), is still an ORDER BY or GROUP BY item */
    }
    if (s->type_next == 2 && s->prev == P_WORD) {
        l |= L_TYPE;
    }
    if ((up & L_WHERE) && ends_with(s, KL_S("to_tsvector"))) {
        l |= L_DOCUMENT;
    }
    if (s->level + 1 == MAX_LEVELS) {
        return UNUSABLE;
    }
    enum outcome o = emit(s, P_OPEN, s->tok.text, false);
    s->levels[++s->level] = l;
    return o;
}

/* Returns true if the first row of the VALUES list, which has just ended, consists only of untyped cell markers. */
static bool only_cells(const struct fingerprinter *s) {
    const char *p = s->key + s->row_start + 1; /* skip the opening parenthesis */
    if (s->first_row_vals == 0 || s->first_row_len != 3 * s->first_row_vals + 1) {
        return false;
    }
    for (size_t i = 0; i < s->first_row_vals; i++, p += 3) {
        if (p[0] != MARK_VALUE || p[1] != 'o') {
            return false;
        }
    }
    return true;
}

/* Reads the remaining rows of a VALUES list whose cells are all single literals or parameters. This fast path collects
 * values without touching the fingerprint. It stops before the first row that contains anything else. */
static enum outcome read_plain_rows(struct fingerprinter *s) {
    for (;;) {
        struct kl_lexer before = s->scan;
        size_t n_vals = s->n_vals, i = 0;
        if (kl_sql__scan_punct(&s->scan, ',') && kl_sql__scan_punct(&s->scan, '(')) {
            for (bool is = true; i < s->first_row_vals; i++) {
                struct kl_val v;
                kl_sql__scan(&s->scan, &s->tok);
                enum kl_rc rc = parse_cell(s, &v, &is);
                if (rc != KL_OK) {
                    return outcome_of_error(s, rc);
                }
                if (!is || !kl_sql__scan_punct(&s->scan, i + 1 < s->first_row_vals ? ',' : ')')) {
                    break;
                }
                if (!add_value(s, &v)) {
                    return fail(s, KL_E_TOO_LARGE);
                }
            }
        }
        if (i < s->first_row_vals) {
            s->scan = before;
            s->n_vals = n_vals;
            return DONE;
        }
        s->n_rows++;
    }
}

/* Finishes a row of the VALUES list. A later row is removed from the fingerprint if it equals the first; otherwise the
 * pass restarts and keeps all rows. */
static enum outcome end_row(struct fingerprinter *s) {
    size_t len = s->len - s->row_start, n_vals = s->n_vals - s->row_vals;
    s->rows = ROWS_AFTER;
    if (s->n_rows++ == 0) {
        s->first_row_len = len;
        s->first_row_vals = n_vals;
        return only_cells(s) ? read_plain_rows(s) : DONE;
    }
    const char *first = s->key + s->row_start - s->first_row_len;
    if (len != s->first_row_len || n_vals != s->first_row_vals || memcmp(first, s->key + s->row_start, len) != 0) {
        s->no_collapse = true;
        return AGAIN;
    }
    s->len = s->row_start;
    return DONE;
}

static enum outcome close_bracket(struct fingerprinter *s) {
    if (s->level == 0) {
        return UNUSABLE;
    }
    s->level--;
    enum outcome o = emit(s, P_CLOSE, s->tok.text, false);
    return o == DONE && s->rows == ROWS_IN && s->level == 0 ? end_row(s) : o;
}

/* Handles a token before or between the rows of a VALUES list. */
static enum outcome between_rows(struct fingerprinter *s) {
    if (s->rows == ROWS_AFTER && s->tok.punct == ',') {
        s->rows = ROWS_OPEN;
        return DONE; /* the comma is omitted, because the fingerprint holds only the first row */
    }
    bool first = s->rows == ROWS_WAIT;
    if (s->rows != ROWS_AFTER && s->tok.punct == '(' && !(first && s->n_vals > 0)) {
        s->rows = ROWS_IN;
        s->row_start = s->len;
        s->row_vals = s->n_vals;
        s->prev = P_PUNCT;
        s->cell_start = true;
        s->levels[0] = 0;
        return open_bracket(s);
    }
    /* Retry without collapsing the VALUES rows into one, because literals or parameters precede the list, or it is part
     * of a query. */
    s->no_collapse = true;
    return AGAIN;
}

/* Returns true if ON CONFLICT or RETURNING starts after the VALUES list. These clauses and their values are the same
 * for all rows. */
static bool begins_tail(const struct fingerprinter *s) {
    return s->rows == ROWS_AFTER && s->tok.kind == KL_TOK_WORD &&
           (kl_slice_ieq_str(s->tok.text, "on") || kl_slice_ieq_str(s->tok.text, "returning"));
}

/* Handles a punctuation token. A semicolon is accepted only at the end of the statement. */
static enum outcome on_punct(struct fingerprinter *s) {
    switch (s->tok.punct) {
    case '(':
    case '[':
        return open_bracket(s);
    case ')':
    case ']':
        return close_bracket(s);
    case ',':
        s->cell_start = s->rows == ROWS_IN && s->level == 1;
        return emit(s, P_PUNCT, s->tok.text, false);
    case '.':
        return emit(s, P_DOT, s->tok.text, false);
    case ';': {
        struct kl_lexer ahead = s->scan;
        struct kl_tok t;
        kl_sql__scan(&ahead, &t);
        return t.kind == KL_TOK_END ? DONE : UNUSABLE;
    }
    default:
        return emit(s, P_OP, s->tok.text, false);
    }
}

/* Handles the current token according to its kind and the state of the VALUES list. */
static enum outcome on_token(struct fingerprinter *s) {
    if (begins_tail(s)) {
        s->rows = ROWS_TAIL;
    }
    if (s->rows == ROWS_WAIT || s->rows == ROWS_OPEN || s->rows == ROWS_AFTER) {
        return s->rows == ROWS_AFTER && s->tok.punct == ';' ? on_punct(s) : between_rows(s);
    }
    if (s->cell_start) {
        s->cell_start = false;
        struct kl_val v;
        bool is;
        enum kl_rc rc = parse_cell(s, &v, &is);
        if (rc != KL_OK) {
            return outcome_of_error(s, rc);
        }
        if (is) {
            return emit_marker(s, &v, true);
        }
    }
    uint8_t type = s->type_next;
    bool string = s->prev_string;
    s->type_next = 0;
    s->prev_string = false;
    switch (s->tok.kind) {
    case KL_TOK_WORD:
        s->type_next = type;
        return on_word(s);
    case KL_TOK_IDENT:
        if (s->tok.text.ptr[0] == '`') {
            return UNUSABLE; /* backticks are rare, so plan from the original text */
        }
        s->prev_word = KL_W_NONE;
        s->type_next = type;
        return emit_quoted(s, s->tok.text);
    case KL_TOK_STRING:
    case KL_TOK_BYTES:
    case KL_TOK_INT:
    case KL_TOK_NUMBER:
        s->prev_string = string;
        return on_literal(s);
    case KL_TOK_PARAM:
        return on_param(s);
    case KL_TOK_OTHER:
        s->prev_word = KL_W_NONE;
        return emit_quoted(s, s->tok.text);
    case KL_TOK_OP:
        s->type_next = kl_slice_eq(s->tok.text, KL_S("::")) ? 1 : 0;
        return on_operator(s);
    case KL_TOK_PUNCT:
        s->type_next = s->tok.punct == '(' || s->tok.punct == '.' ? type : 0;
        return on_punct(s);
    default:
        return UNUSABLE;
    }
}

/* Makes one pass over the statement to build the fingerprint and collect the values. Returns AGAIN if the pass must be
 * repeated. */
static enum outcome run_pass(struct fingerprinter *s) {
    s->len = s->in->prefix.len;
    s->n_vals = s->level = 0;
    s->levels[0] = 0;
    s->prev = P_NONE;
    s->prev_word = KL_W_NONE;
    s->prev_string = s->cell_start = false;
    s->type_next = 0;
    s->rows = ROWS_NO;
    s->n_rows = 0;
    s->value_of_param = NULL;
    s->copied = s->in->stmt.ptr;
    if (s->in->numbered != NULL) {
        kl_buf_clear(s->in->numbered);
    }
    kl_sql__scan_init(&s->scan, s->in->stmt);
    kl_sql__scan(&s->scan, &s->tok);
    s->insert = s->tok.kind == KL_TOK_WORD && kl_slice_ieq_str(s->tok.text, "insert");
    for (; s->tok.kind != KL_TOK_END; kl_sql__scan(&s->scan, &s->tok)) {
        enum outcome o = on_token(s);
        if (o != DONE) {
            return o;
        }
    }
    return s->rows == ROWS_NO || s->rows >= ROWS_AFTER ? DONE : UNUSABLE;
}

/* Copies the values that follow the VALUES list to the end of every row, so that each row has all of its values in one
 * contiguous range. Returns false if there would be too many values. */
static bool copy_tail_to_rows(struct fingerprinter *s) {
    size_t row = s->first_row_vals, tail = s->n_vals - s->n_rows * row, width = row + tail;
    if (s->n_rows == 1 || tail == 0) {
        s->first_row_vals = width;
        return true;
    }
    if (s->n_rows > MAX_COPIED_VALUES / width) {
        return false;
    }
    struct kl_val *vals = kl_arena_alloc(s->in->arena, s->n_rows * width * sizeof(*vals));
    if (!vals) {
        return false;
    }
    for (size_t r = 0; r < s->n_rows; r++) {
        if (row > 0) {
            memcpy(vals + r * width, s->vals + r * row, row * sizeof(*vals));
        }
        memcpy(vals + r * width + row, s->vals + s->n_rows * row, tail * sizeof(*vals));
    }
    s->first_row_vals = width;
    s->vals = vals;
    s->n_vals = s->vals_cap = s->n_rows * width;
    return true;
}

/* Returns true if the statement may compare the caller with a role name or claim, which must stay a literal. */
static bool may_test_role(const struct kl_fingerprint *s) {
    for (size_t i = 0; s->names_caller && i < s->n_vals; i++) {
        if (s->vals[i].type != KL_T_TEXT || s->vals[i].null) {
            continue;
        }
        const struct kl_slice text = kl_val_slice(&s->vals[i]);
        bool is_claim = kl_slice_eq_str(text, "role") || kl_slice_eq_str(text, "{role}") ||
                        kl_slice_eq_str(text, "request.jwt.claim.role");
        if (is_claim || kl_database_roles_in(text) != 0 || kl_database_role_is_in_pattern(text)) {
            return true;
        }
    }
    return false;
}

bool kl_sql__fingerprint_is_usable(const struct kl_fingerprint *f) {
    return f->key.len <= KL_FINGERPRINT_MAX_KEY && !may_test_role(f);
}

enum kl_rc kl_sql__fingerprint(const struct kl_fingerprint_input *in, struct kl_fingerprint *ret, struct kl_err *err) {
    struct fingerprinter s = {.in = in, .err = err, .cap = in->prefix.len + KL_MIN(in->stmt.len, (size_t)4096) + 128};
    *ret = (struct kl_fingerprint){0};
    s.key = kl_arena_alloc(in->arena, s.cap);
    KL_TRY_ALLOC(s.key, err);
    memcpy(s.key, in->prefix.ptr, in->prefix.len);
    enum outcome o = run_pass(&s);
    for (int i = 0; o == AGAIN && i < 2; i++) {
        o = run_pass(&s);
    }
    if (o == FAILED) {
        return s.rc == KL_E_INVALID_PARAMETER ? s.rc : kl_fail(err, s.rc, "statement is too large");
    }
    const struct kl_fingerprint scanned = {
        .key = kl_slice(s.key, s.len), .vals = s.vals, .n_vals = s.n_vals, .names_caller = s.names_caller};
    if (o != DONE || !kl_sql__fingerprint_is_usable(&scanned)) {
        return KL_OK;
    }
    if (in->numbered != NULL) {
        kl_buf_append(in->numbered, s.copied, (size_t)(in->stmt.ptr + in->stmt.len - s.copied));
    }
    bool collapsed = s.rows >= ROWS_AFTER;
    if (collapsed && !copy_tail_to_rows(&s)) {
        return KL_OK; /* the statement is planned from its original text */
    }
    *ret = (struct kl_fingerprint){.usable = true,
        .key = kl_slice(s.key, s.len),
        .prefix_len = in->prefix.len,
        .vals = s.vals,
        .n_vals = s.n_vals,
        .spare = s.vals_cap - s.n_vals,
        .n_rows = collapsed ? s.n_rows : 0,
        .names_caller = s.names_caller,
        .depends_on_values = s.depends_on_values,
        .n_values = (unsigned)(collapsed ? s.first_row_vals : s.n_vals)};
    return KL_OK;
}
