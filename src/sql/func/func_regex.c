/* Implements the regexp_*() functions, substring(string FROM pattern) and SIMILAR TO. Positions in arguments and
 * results are counted in characters. */
#include "sql/func/family.h"
#include "sql/regex/regex.h"

#define GROUPS (KL_REGEX_MAX_CAPTURES + 1)
#define SIMILAR_STEPS_PER_BYTE 30 /* the cost of translating a pattern of SIMILAR TO */

/* ---- options ---- */

static enum kl_rc read_flags(const struct kl_val *v, unsigned *ret, bool *ret_global, struct kl_err *err) {
    *ret = 0;
    *ret_global = false;
    for (uint32_t i = 0; v && i < v->len; i++) {
        if (v->s[i] == 'g') {
            *ret_global = true;
        } else if (!kl_regex_flag(v->s[i], ret)) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
                "invalid regular expression option: \"%.*s\"", (int)v->len, v->s);
        }
    }
    return KL_OK;
}

static const struct kl_val *arg(const struct kl_expr *e, const struct kl_val *args, uint32_t i) {
    return i < e->n_args ? &args[i] : NULL;
}

static enum kl_rc read_int_option(
    const struct kl_val *v, int64_t min, const char *name, int64_t *ret, struct kl_err *err) {
    *ret = v ? v->i : 1;
    if (*ret < min) {
        return kl_fail(err, KL_E_EXEC, "invalid value for parameter \"%s\": %lld", name, (long long)*ret);
    }
    return KL_OK;
}

static enum kl_rc reject_global(bool global, const char *func, struct kl_err *err) {
    if (!global) {
        return KL_OK;
    }
    return kl_fail_state(
        err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "%s() does not support the \"global\" option", func);
}

/* ---- iterating over matches ---- */

struct search {
    struct kl_eval *ev;
    struct kl_regex *re;
    struct kl_slice text;
    size_t at;
    bool done;
    size_t n; /* number of spans used in `span`: the whole match plus the capture groups */
    struct kl_regex_span span[GROUPS];
};

static enum kl_rc begin_search(struct search *s, struct kl_eval *ev, const struct kl_val *args, unsigned flags,
    int64_t start, struct kl_err *err) {
    s->ev = ev;
    s->text = kl_val_slice(&args[0]);
    s->at = 0;
    s->done = false;
    for (; start > 1 && s->at < s->text.len; start--) {
        s->at += kl_utf8_char(kl_slice_from(s->text, s->at), NULL);
    }
    s->done = start > 1; /* there is no match if the start position is past the end of the string */
    KL_TRY(kl_regex_get(ev->steps, kl_val_slice(&args[1]), flags, &s->re, err));
    s->n = kl_regex_captures(s->re) + 1;
    return KL_OK;
}

/* Finds the next match and sets *ret to false if there is none. After an empty match, the search advances by one
 * character. */
static enum kl_rc next_match(struct search *s, bool *ret, struct kl_err *err) {
    *ret = false;
    if (s->done) {
        return KL_OK;
    }
    KL_TRY(kl_regex_search(s->re, s->ev->steps, s->text, s->at, s->span, s->n, ret, err));
    if (!*ret) {
        s->done = true;
        return KL_OK;
    }
    s->at = (size_t)s->span[0].to;
    if (s->span[0].to == s->span[0].from) {
        if (s->at >= s->text.len) {
            s->done = true;
        } else {
            s->at += kl_utf8_char(kl_slice_from(s->text, s->at), NULL);
        }
    }
    return KL_OK;
}

/* Returns the text of capture group i, where 0 is the whole match. The result has a NULL ptr if the group did not
 * participate in the match. */
static struct kl_slice capture(const struct search *s, unsigned i) {
    const struct kl_regex_span *m = &s->span[i];
    if (i >= s->n || m->from < 0) {
        return KL_SLICE_NONE;
    }
    return kl_slice((s->text.ptr ? s->text.ptr : "") + m->from, (size_t)(m->to - m->from));
}

static void return_capture(struct kl_val *ret, struct kl_slice s) {
    if (s.ptr) {
        *ret = kl_val_text(s);
    }
}

/* ---- functions ---- */

enum kl_rc kl_func__regexp_like(KL_FUNC_ARGS) {
    unsigned flags;
    bool global, match;
    KL_TRY(read_flags(arg(e, args, 2), &flags, &global, err));
    KL_TRY(reject_global(global, "regexp_like", err));
    KL_TRY(kl_regex_match(ev->steps, kl_val_slice(&args[0]), kl_val_slice(&args[1]), flags, &match, err));
    *ret = kl_val_bool(match);
    return KL_OK;
}

/* Implements substring(string FROM pattern). Returns the first capture group, or the whole match if the pattern has no
 * groups. */
enum kl_rc kl_func__regexp_substring(KL_FUNC_ARGS) {
    struct search s;
    bool found;
    KL_TRY(begin_search(&s, ev, args, 0, 1, err));
    KL_TRY(next_match(&s, &found, err));
    if (found) {
        return_capture(ret, capture(&s, (s.n - 1) ? 1 : 0));
    }
    return KL_OK;
}

/* Implements regexp_substr(string, pattern [, start [, n [, flags [, group]]]]). */
enum kl_rc kl_func__regexp_substr(KL_FUNC_ARGS) {
    struct search s;
    int64_t start, nth, part = e->n_args > 5 ? args[5].i : 0;
    unsigned flags;
    bool global, found;
    KL_TRY(read_int_option(arg(e, args, 2), 1, "start", &start, err));
    KL_TRY(read_int_option(arg(e, args, 3), 1, "n", &nth, err));
    KL_TRY(read_flags(arg(e, args, 4), &flags, &global, err));
    KL_TRY(reject_global(global, "regexp_substr", err));
    if (part < 0) {
        return read_int_option(&args[5], 0, "subexpr", &part, err);
    }
    KL_TRY(begin_search(&s, ev, args, flags, start, err));
    do {
        KL_TRY(next_match(&s, &found, err));
    } while (found && --nth > 0);
    if (found && part <= (int64_t)(s.n - 1)) {
        return_capture(ret, capture(&s, (unsigned)part));
    }
    return KL_OK;
}

/* Implements regexp_count(string, pattern [, start [, flags]]). */
enum kl_rc kl_func__regexp_count(KL_FUNC_ARGS) {
    struct search s;
    int64_t start, n = 0;
    unsigned flags;
    bool global, found;
    KL_TRY(read_int_option(arg(e, args, 2), 1, "start", &start, err));
    KL_TRY(read_flags(arg(e, args, 3), &flags, &global, err));
    KL_TRY(reject_global(global, "regexp_count", err));
    KL_TRY(begin_search(&s, ev, args, flags, start, err));
    for (;; n++) {
        KL_TRY(next_match(&s, &found, err));
        if (!found) {
            break;
        }
    }
    *ret = kl_val_int(KL_T_INT, n);
    return KL_OK;
}

/* Implements regexp_instr(string, pattern [, start [, n [, endoption [, flags [, group]]]]]). */
enum kl_rc kl_func__regexp_instr(KL_FUNC_ARGS) {
    struct search s;
    int64_t start, nth, at_end = e->n_args > 4 ? args[4].i : 0, part = e->n_args > 6 ? args[6].i : 0;
    unsigned flags;
    bool global, found;
    KL_TRY(read_int_option(arg(e, args, 2), 1, "start", &start, err));
    KL_TRY(read_int_option(arg(e, args, 3), 1, "n", &nth, err));
    KL_TRY(read_flags(arg(e, args, 5), &flags, &global, err));
    KL_TRY(reject_global(global, "regexp_instr", err));
    if (at_end < 0 || at_end > 1) {
        return kl_fail(err, KL_E_EXEC, "invalid value for parameter \"endoption\": %lld", (long long)at_end);
    }
    if (part < 0) {
        return read_int_option(&args[6], 0, "subexpr", &part, err);
    }
    KL_TRY(begin_search(&s, ev, args, flags, start, err));
    do {
        KL_TRY(next_match(&s, &found, err));
    } while (found && --nth > 0);
    struct kl_slice hit = found && part <= (int64_t)(s.n - 1) ? capture(&s, (unsigned)part) : KL_SLICE_NONE;
    *ret = kl_val_int(KL_T_INT, 0);
    if (hit.ptr) {
        size_t at = (size_t)(hit.ptr - s.text.ptr) + (at_end ? hit.len : 0);
        ret->i = (int64_t)kl_utf8_len(kl_slice(s.text.ptr, at)) + 1;
    }
    return KL_OK;
}

/* Appends the replacement for one match and charges its size to the CPU budget. \1 to \9 insert a capture group, and \&
 * inserts the whole match. */
static enum kl_rc put_replacement(
    const struct search *s, struct kl_slice with, struct kl_buf *out, struct kl_err *err) {
    KL_TRY(kl_eval_charge(s->ev, with.len, err));
    for (size_t i = 0; i < with.len; i++) {
        char c = with.ptr[i], after = i + 1 < with.len ? with.ptr[i + 1] : '\0';
        if (c != '\\' || !after) {
            kl_buf_putc(out, c);
        } else if (after == '&' || (after >= '1' && after <= '9')) {
            struct kl_slice part = capture(s, after == '&' ? 0 : (unsigned)(after - '0'));
            KL_TRY(kl_eval_charge(s->ev, part.len, err));
            kl_buf_slice(out, part);
            i++;
        } else {
            kl_buf_putc(out, after == '\\' ? '\\' : c);
            i += after == '\\';
        }
    }
    return KL_OK;
}

/* Appends the searched string with every match replaced if `all` is set, or otherwise with only match number `nth`
 * replaced. */
static enum kl_rc replace(
    struct search *s, struct kl_slice with, int64_t nth, bool all, struct kl_buf *out, struct kl_err *err) {
    size_t copied = 0;
    for (int64_t i = 1; !out->failed; i++) {
        bool found;
        KL_TRY(next_match(s, &found, err));
        if (!found) {
            break;
        }
        if (!all && i != nth) {
            continue;
        }
        kl_buf_append(out, s->text.ptr + copied, (size_t)s->span[0].from - copied);
        KL_TRY(put_replacement(s, with, out, err));
        copied = (size_t)s->span[0].to;
        if (!all) {
            break;
        }
    }
    kl_buf_slice(out, kl_slice_from(s->text, copied));
    return KL_OK;
}

static enum kl_rc return_replaced(struct kl_eval *ev, struct search *s, const struct kl_val *with, int64_t nth,
    bool all, struct kl_val *ret, struct kl_err *err) {
    struct kl_buf out = kl_func__buf(ev);
    enum kl_rc rc = replace(s, kl_val_slice(with), nth, all, &out, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* Implements regexp_replace(string, pattern, replacement [, flags]). */
enum kl_rc kl_func__regexp_replace(KL_FUNC_ARGS) {
    struct search s;
    unsigned flags;
    bool global;
    KL_TRY(read_flags(arg(e, args, 3), &flags, &global, err));
    KL_TRY(begin_search(&s, ev, args, flags, 1, err));
    return return_replaced(ev, &s, &args[2], 1, global, ret, err);
}

/* Implements regexp_replace(string, pattern, replacement, start [, n [, flags]]). */
enum kl_rc kl_func__regexp_replace_from(KL_FUNC_ARGS) {
    struct search s;
    int64_t start, nth;
    unsigned flags;
    bool global;
    KL_TRY(read_int_option(&args[3], 1, "start", &start, err));
    KL_TRY(read_int_option(arg(e, args, 4), 0, "n", &nth, err));
    KL_TRY(read_flags(arg(e, args, 5), &flags, &global, err));
    KL_TRY(begin_search(&s, ev, args, flags, start, err));
    return return_replaced(ev, &s, &args[2], nth, nth == 0 || (e->n_args < 5 && global), ret, err);
}

/* ---- functions that return arrays, which are built as JSON text ---- */

static void put_captures(const struct search *s, struct kl_buf *out) {
    unsigned first = (s->n - 1) ? 1 : 0;
    for (unsigned i = first; i <= (s->n - 1); i++) {
        struct kl_slice c = capture(s, i);
        kl_buf_puts(out, i > first ? "," : "[");
        if (c.ptr) {
            kl_json_str(out, c);
        } else {
            kl_buf_puts(out, "null");
        }
    }
    kl_buf_putc(out, ']');
}

enum kl_rc kl_func__regexp_match(KL_FUNC_ARGS) {
    struct search s;
    struct kl_buf out = kl_func__buf(ev);
    unsigned flags;
    bool global, found;
    KL_TRY(read_flags(arg(e, args, 2), &flags, &global, err));
    KL_TRY(reject_global(global, "regexp_match", err));
    KL_TRY(begin_search(&s, ev, args, flags, 1, err));
    KL_TRY(next_match(&s, &found, err));
    if (!found) {
        return KL_OK;
    }
    put_captures(&s, &out);
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

static enum kl_rc put_matches(struct search *s, bool all, struct kl_buf *out, struct kl_err *err) {
    bool found = true;
    kl_buf_putc(out, '[');
    for (size_t n = 0; found && (all || n == 0); n++) {
        KL_TRY(next_match(s, &found, err));
        if (found) {
            kl_buf_puts(out, n ? "," : "");
            put_captures(s, out);
        }
    }
    kl_buf_putc(out, ']');
    return KL_OK;
}

/* Appends the substrings between the matches as a JSON array. An empty match does not split at either end of the string
 * or directly after the previous match. */
static enum kl_rc put_split(struct search *s, struct kl_buf *out, struct kl_err *err) {
    size_t from = 0;
    kl_buf_putc(out, '[');
    for (;;) {
        bool found;
        KL_TRY(next_match(s, &found, err));
        if (!found) {
            break;
        }
        size_t start = (size_t)s->span[0].from, end = (size_t)s->span[0].to;
        if (end == start && (start == from || start == s->text.len)) {
            continue;
        }
        kl_json_str(out, kl_slice(s->text.ptr + from, start - from));
        kl_buf_putc(out, ',');
        from = end;
    }
    kl_json_str(out, kl_slice_from(s->text, from));
    kl_buf_putc(out, ']');
    return KL_OK;
}

/* Returns a JSON array of the substrings between the matches if `split` is set, or otherwise of the capture groups of
 * the matches. */
static enum kl_rc return_json_array(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, bool split,
    struct kl_val *ret, struct kl_err *err) {
    struct search s;
    struct kl_buf out = kl_func__buf(ev);
    unsigned flags;
    bool global;
    KL_TRY(read_flags(arg(e, args, 2), &flags, &global, err));
    KL_TRY(reject_global(global && split, "regexp_split_to_array", err));
    KL_TRY(begin_search(&s, ev, args, flags, 1, err));
    enum kl_rc rc = split ? put_split(&s, &out, err) : put_matches(&s, global, &out, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__regexp_matches(KL_FUNC_ARGS) { return return_json_array(e, ev, args, false, ret, err); }

enum kl_rc kl_func__regexp_split(KL_FUNC_ARGS) { return return_json_array(e, ev, args, true, ret, err); }

enum kl_rc kl_func__regexp_match_array(KL_FUNC_ARGS) {
    struct kl_val json = kl_val_null(KL_T_TEXT);
    KL_TRY(kl_func__regexp_match(e, ev, args, &json, err));
    return kl_val_cast(&json, e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

enum kl_rc kl_func__regexp_split_array(KL_FUNC_ARGS) {
    struct kl_val json;
    KL_TRY(kl_func__regexp_split(e, ev, args, &json, err));
    return kl_val_cast(&json, e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

/* ---- SIMILAR TO ---- */

/* Translates a SIMILAR TO pattern into a regular expression that must match the whole string. */
static void similar_pattern(struct kl_slice p, struct kl_slice escape, struct kl_buf *out) {
    bool in_set = false;
    kl_buf_puts(out, "^(?:");
    /* The compiler rejects a longer result, so the rest need not be translated. */
    for (size_t i = 0; i < p.len && out->len <= KL_REGEX_MAX_PATTERN; i++) {
        char c = p.ptr[i];
        if (escape.len && kl_slice_starts_with(kl_slice_from(p, i), escape)) {
            i += escape.len;
            if (i < p.len) {
                char low = (char)(p.ptr[i] | 32);
                bool word = (p.ptr[i] >= '0' && p.ptr[i] <= '9') || (low >= 'a' && low <= 'z');
                kl_buf_puts(out, word || (unsigned char)p.ptr[i] >= 0x80 ? "" : "\\");
                kl_buf_putc(out, p.ptr[i]);
            }
        } else if (in_set) {
            in_set = c != ']';
            kl_buf_puts(out, c == '\\' ? "\\" : "");
            kl_buf_putc(out, c);
        } else if (c == '%') {
            kl_buf_puts(out, ".*");
        } else if (c == '_') {
            kl_buf_putc(out, '.');
        } else if (c == '(') {
            kl_buf_puts(out, "(?:");
        } else {
            in_set = c == '[';
            kl_buf_puts(out, strchr(".^$\\", c) && c ? "\\" : "");
            kl_buf_putc(out, c);
        }
    }
    kl_buf_puts(out, ")$");
}

/* Implements similar_to(string, pattern [, escape]). */
enum kl_rc kl_func__similar_to(KL_FUNC_ARGS) {
    struct kl_slice escape = e->n_args > 2 ? kl_val_slice(&args[2]) : KL_S("\\");
    struct kl_buf pattern;
    bool match;
    if (escape.len && kl_utf8_char(escape, NULL) != escape.len) {
        enum kl_rc rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ESCAPE_SEQUENCE, "invalid escape string");
        kl_err_hint(err, "Escape string must be empty or one character.");
        return rc;
    }
    KL_TRY(kl_eval_charge(ev, (uint64_t)args[1].len * SIMILAR_STEPS_PER_BYTE, err));
    kl_buf_init(&pattern, 0);
    similar_pattern(kl_val_slice(&args[1]), escape, &pattern);
    enum kl_rc rc = pattern.failed
                        ? kl_fail_memory(err)
                        : kl_regex_match(ev->steps, kl_val_slice(&args[0]), kl_buf_view(&pattern), 0, &match, err);
    kl_buf_deinit(&pattern);
    if (rc == KL_OK) {
        *ret = kl_val_bool(match);
    }
    return rc;
}
