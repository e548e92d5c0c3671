/* Functions that quote SQL literals and identifiers, and format(). */
#include "sql/func/family.h"

/* ---- quoting ---- */

static void put_literal(struct kl_buf *out, struct kl_slice s) {
    bool backslash = s.len && memchr(s.ptr, '\\', s.len);
    kl_buf_puts(out, backslash ? "E'" : "'");
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] == '\'' || s.ptr[i] == '\\') {
            kl_buf_putc(out, s.ptr[i]);
        }
        kl_buf_putc(out, s.ptr[i]);
    }
    kl_buf_putc(out, '\'');
}

/* Returns true if `s` is a PostgreSQL keyword that must be quoted when used as an identifier. */
static bool is_keyword(struct kl_slice s) {
    static const char *const words[] = {"all", "analyse", "analyze", "and", "any", "array", "as", "asc", "asymmetric",
        "authorization", "between", "bigint", "binary", "bit", "boolean", "both", "case", "cast", "char", "character",
        "check", "coalesce", "collate", "collation", "column", "concurrently", "constraint", "create", "cross",
        "current_catalog", "current_date", "current_role", "current_schema", "current_time", "current_timestamp",
        "current_user", "dec", "decimal", "default", "deferrable", "desc", "distinct", "do", "else", "end", "except",
        "exists", "extract", "false", "fetch", "float", "for", "foreign", "freeze", "from", "full", "grant", "greatest",
        "group", "grouping", "having", "ilike", "in", "initially", "inner", "inout", "int", "integer", "intersect",
        "interval", "into", "is", "isnull", "join", "lateral", "leading", "least", "left", "like", "limit", "localtime",
        "localtimestamp", "national", "natural", "nchar", "none", "normalize", "not", "notnull", "null", "nullif",
        "numeric", "offset", "on", "only", "or", "order", "out", "outer", "overlaps", "overlay", "placing", "position",
        "precision", "primary", "real", "references", "returning", "right", "row", "select", "session_user", "setof",
        "similar", "smallint", "some", "substring", "symmetric", "table", "tablesample", "then", "time", "timestamp",
        "to", "trailing", "treat", "trim", "true", "union", "unique", "user", "using", "values", "varchar", "variadic",
        "verbose", "when", "where", "window", "with", "xmlattributes", "xmlconcat", "xmlelement", "xmlexists",
        "xmlforest", "xmlnamespaces", "xmlparse", "xmlpi", "xmlroot", "xmlserialize", "xmltable"};
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_slice_eq_str(s, words[i])) {
            return true;
        }
    }
    return false;
}

void kl_sql_quote_ident(struct kl_slice s, struct kl_buf *out) {
    bool plain = s.len > 0 && !(s.ptr[0] >= '0' && s.ptr[0] <= '9') && !is_keyword(s);
    for (size_t i = 0; i < s.len && plain; i++) {
        char c = s.ptr[i];
        plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_';
    }
    if (plain) {
        kl_buf_slice(out, s);
        return;
    }
    kl_name_to_sql(s, out);
}

enum kl_rc kl_func__quote_literal(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    put_literal(&out, kl_val_slice(&args[0]));
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__quote_nullable(KL_FUNC_ARGS) {
    if (args[0].null) {
        *ret = kl_val_text(KL_S("NULL"));
        return KL_OK;
    }
    return kl_func__quote_literal(e, ev, args, ret, err);
}

enum kl_rc kl_func__quote_ident(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    kl_sql_quote_ident(kl_val_slice(&args[0]), &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* ---- format(template, arguments...) ---- */

#define DIRECTIVE_STEPS 100

struct directive {
    int64_t position; /* 1-based number of the argument to format, or 0 for the next argument */
    int64_t width;
    bool left, width_from_args;
    int64_t width_position; /* 1-based number of the argument that holds the width, or 0 for the next argument */
    char kind;
};

static bool read_digits(struct kl_slice s, size_t *at, int64_t *ret) {
    size_t start = *at;
    for (*ret = 0; *at < s.len && s.ptr[*at] >= '0' && s.ptr[*at] <= '9'; ++*at) {
        *ret = *ret * 10 + (s.ptr[*at] - '0');
        if (*ret > INT32_MAX) {
            return false;
        }
    }
    return *at > start;
}

static enum kl_rc fail_unterminated(struct kl_err *err) {
    enum kl_rc rc = kl_fail(err, KL_E_EXEC, "unterminated format() type specifier");
    kl_err_hint(err, "For a single \"%%\" use \"%%%%\".");
    return rc;
}

/* Parses the part of a format specifier that follows the percent sign: [position$][-][width]type. */
static enum kl_rc read_directive(struct kl_slice s, size_t *at, struct directive *ret, struct kl_err *err) {
    int64_t n;
    *ret = (struct directive){0};
    size_t start = *at;
    if (read_digits(s, at, &n)) {
        if (*at < s.len && s.ptr[*at] == '$') {
            if (n == 0) {
                return kl_fail(err, KL_E_EXEC, "format specifies argument 0, but arguments are numbered from 1");
            }
            ret->position = n;
            ++*at;
        } else {
            *at = start;
        }
    }
    for (; *at < s.len && s.ptr[*at] == '-'; ++*at) {
        ret->left = true;
    }
    if (*at < s.len && s.ptr[*at] == '*') {
        ret->width_from_args = true;
        ++*at;
        start = *at;
        if (read_digits(s, at, &n)) {
            if (*at >= s.len || s.ptr[*at] != '$') {
                return kl_fail(err, KL_E_EXEC, "width argument position must be ended by \"$\"");
            }
            ret->width_position = n;
            ++*at;
        }
    } else if (read_digits(s, at, &n)) {
        ret->width = n;
    }
    if (*at >= s.len) {
        return fail_unterminated(err);
    }
    ret->kind = s.ptr[(*at)++];
    return KL_OK;
}

static enum kl_rc select_argument(
    const struct kl_expr *e, int64_t *next, int64_t position, uint32_t *ret, struct kl_err *err) {
    *next = position > 0 ? position : *next + 1;
    if (*next >= (int64_t)e->n_args) {
        return kl_fail(err, KL_E_EXEC, "too few arguments for format()");
    }
    *ret = (uint32_t)*next;
    return KL_OK;
}

/* Reads the width from an argument if the specifier uses an asterisk. A negative width selects left alignment. */
static enum kl_rc resolve_width(
    const struct kl_expr *e, const struct kl_val *args, int64_t *next, struct directive *d, struct kl_err *err) {
    uint32_t i = 0;
    if (!d->width_from_args) {
        return KL_OK;
    }
    KL_TRY(select_argument(e, next, d->width_position, &i, err));
    const struct kl_val *v = &args[i];
    if (!v->null && (!kl_type_is_text(v->type) || !kl_parse_i64(kl_val_slice(v), &d->width))) {
        if (!kl_type_is_integer(v->type)) {
            return kl_fail(err, KL_E_TYPE, "the width of format() must be an integer");
        }
        d->width = v->i;
    }
    if (d->width < 0) {
        d->left = true;
        d->width = -d->width;
    }
    return d->width > INT32_MAX || d->width < 0 ? kl_expr__out_of_range(KL_T_INT, err) : KL_OK;
}

/* Appends one argument in the form that the specifier selects (s, I or L), padded with spaces to its width. */
static enum kl_rc put_directive(const struct kl_expr *e, const struct directive *d, const struct kl_val *v,
    struct kl_buf *out, struct kl_err *err) {
    struct kl_buf text, cell;
    kl_buf_init(&text, 0);
    kl_buf_init(&cell, 0);
    if (!v->null) {
        kl_func__put_plain(e->time, v, &text);
    }
    if (d->kind == 'L') {
        if (v->null) {
            kl_buf_puts(&cell, "NULL");
        } else {
            put_literal(&cell, kl_buf_view(&text));
        }
    } else if (d->kind == 'I') {
        kl_sql_quote_ident(kl_buf_view(&text), &cell);
    } else {
        kl_buf_slice(&cell, kl_buf_view(&text));
    }
    enum kl_rc rc = d->kind == 'I' && v->null
                        ? kl_fail(err, KL_E_EXEC, "null values cannot be formatted as an SQL identifier")
                        : KL_OK;
    uint64_t have = kl_utf8_len(kl_buf_view(&cell)),
             padding = (uint64_t)d->width > have ? (uint64_t)d->width - have : 0;
    if (padding > (64u << 20)) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "requested length too large");
        padding = 0;
    }
    if (d->left) {
        kl_buf_slice(out, kl_buf_view(&cell));
    }
    for (; padding > 0; padding--) {
        kl_buf_putc(out, ' ');
    }
    if (!d->left) {
        kl_buf_slice(out, kl_buf_view(&cell));
    }
    out->failed |= text.failed || cell.failed;
    kl_buf_deinit(&text);
    kl_buf_deinit(&cell);
    return rc;
}

/* Writes the result of format(). Each format specifier is charged to the CPU budget, because any number of them can
 * repeat one argument. */
static enum kl_rc format_into(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct kl_buf *out, struct kl_err *err) {
    struct kl_slice s = kl_val_slice(&args[0]);
    int64_t next = 0;
    for (size_t at = 0; at < s.len && !out->failed;) {
        struct directive d;
        uint32_t i = 0;
        if (s.ptr[at] != '%') {
            kl_buf_putc(out, s.ptr[at++]);
            continue;
        }
        if (++at >= s.len) {
            return fail_unterminated(err);
        }
        if (s.ptr[at] == '%') {
            kl_buf_putc(out, s.ptr[at++]);
            continue;
        }
        KL_TRY(read_directive(s, &at, &d, err));
        if (!strchr("sIL", d.kind)) {
            enum kl_rc rc = kl_fail(err, KL_E_EXEC, "unrecognized format() type specifier \"%c\"", d.kind);
            kl_err_hint(err, "For a single \"%%\" use \"%%%%\".");
            return rc;
        }
        KL_TRY(resolve_width(e, args, &next, &d, err));
        KL_TRY(select_argument(e, &next, d.position, &i, err));
        KL_TRY(kl_eval_charge(ev, DIRECTIVE_STEPS + args[i].len + (uint64_t)d.width, err));
        KL_TRY(put_directive(e, &d, &args[i], out, err));
    }
    return KL_OK;
}

enum kl_rc kl_func__format(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    if (args[0].null) {
        return KL_OK;
    }
    enum kl_rc rc = format_into(e, ev, args, &out, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}
