/* Implements to_char() for numbers and to_number() with PostgreSQL's template patterns, except RN, V, EEEE, B and C.
 *
 * The template is read twice. The first pass counts its digit positions, and the second pass writes the output or
 * reads the input. */
#include "sql/func/family.h"

#include <float.h>
#include <math.h>
#include <stdio.h>

#define MAX_DIGITS 400 /* maximum number of digits in a double and in a template */

#define ITEM_STEPS 50 /* CPU steps charged for reading each item of a template */

enum pattern {
    LITERAL,
    NINE,
    ZERO,
    POINT,
    GROUP,
    CURRENCY,
    SIGN,
    MINUS,
    PLUS,
    EITHER,
    ANGLES,
    TRIM,
    TH_UPPER,
    TH_LOWER,
    UNSUPPORTED
};
static const struct word {
    const char *text;
    enum pattern pattern;
} words[] = {{"FM", TRIM}, {"MI", MINUS}, {"PL", PLUS}, {"PR", ANGLES}, {"SG", EITHER}, {"TH", TH_UPPER},
    {"EEEE", UNSUPPORTED}, {"RN", UNSUPPORTED}, {"9", NINE}, {"0", ZERO}, {".", POINT}, {"D", POINT}, {",", GROUP},
    {"G", GROUP}, {"L", CURRENCY}, {"S", SIGN}, {"V", UNSUPPORTED}, {"B", UNSUPPORTED}, {"C", UNSUPPORTED}};

struct item {
    enum pattern pattern;
    struct kl_slice text;
};

/* Consumes the next pattern or literal character of a template. Text in double quotes is literal. Returns false at the
 * end. */
static bool next_item(struct kl_slice *format, bool *in_quotes, struct item *ret) {
    while (format->len > 0 && format->ptr[0] == '"') {
        *in_quotes = !*in_quotes;
        *format = kl_slice_from(*format, 1);
    }
    if (format->len == 0) {
        return false;
    }
    *ret = (struct item){LITERAL, kl_slice(format->ptr, 1)};
    if (format->ptr[0] == '\\' && format->len > 1 && (*in_quotes || format->ptr[1] == '"')) {
        ret->text = kl_slice(format->ptr + 1, 1);
        *format = kl_slice_from(*format, 2);
        return true;
    }
    for (size_t i = 0; !*in_quotes && i < KL_LEN(words); i++) {
        size_t n = strlen(words[i].text);
        if (format->len >= n && strncasecmp(format->ptr, words[i].text, n) == 0) {
            *ret = (struct item){words[i].pattern, kl_slice(format->ptr, n)};
            break;
        }
    }
    if (ret->pattern == TH_UPPER && ret->text.ptr[0] == 't') {
        ret->pattern = TH_LOWER;
    }
    *format = kl_slice_from(*format, ret->text.len);
    return true;
}

struct template {
    size_t whole, part; /* number of digit positions before and after the decimal point */
    /* 1-based positions of the first and last 0 among all digit positions, or 0 if there is none */
    size_t first_zero, last_zero;
    size_t sign_at; /* number of digit positions before the S pattern */
    bool point, trim, sign, angles, own_sign, plus_only, ordinal;
    bool sign_trails;
};

/* Scans a template and records its digit positions and sign options in `t`. Fails if it has conflicting or unsupported
 * patterns, or too many digits. */
static enum kl_rc read_template(struct kl_slice format, struct template *t, struct kl_err *err) {
    struct kl_slice rest = format;
    struct item item;
    bool in_quotes = false;
    *t = (struct template){0};
    while (next_item(&rest, &in_quotes, &item)) {
        KL_TRY(kl_steps_spend(ITEM_STEPS, err));
        switch (item.pattern) {
        case NINE:
        case ZERO:
            *(t->point ? &t->part : &t->whole) += 1;
            if (item.pattern == ZERO) {
                t->last_zero = t->whole + t->part;
                t->first_zero = t->first_zero || t->point ? t->first_zero : t->whole;
            }
            break;
        case POINT:
            if (t->point) {
                return kl_fail_state(err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "multiple decimal points");
            }
            t->point = true;
            break;
        case SIGN:
            if (t->sign) {
                return kl_fail_state(err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "cannot use \"S\" twice");
            }
            t->sign = true;
            t->sign_at = t->whole;
            t->sign_trails = t->point;
            break;
        case MINUS:
        case PLUS:
        case EITHER:
            t->plus_only = item.pattern == PLUS && !t->own_sign;
            t->own_sign = true;
            break;
        case ANGLES:
            t->angles = true;
            break;
        case TRIM:
            t->trim = true;
            break;
        case TH_UPPER:
        case TH_LOWER:
            t->ordinal = true;
            break;
        case UNSUPPORTED:
            return kl_fail(err, KL_E_UNSUPPORTED, "\"%.*s\" in a number format is not supported", KL_FMT(item.text));
        default:
            break;
        }
    }
    if (t->sign && (t->own_sign || t->angles)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "cannot use \"S\" and \"PL\"/\"MI\"/\"SG\"/\"PR\" together");
    }
    if (t->ordinal && t->whole == 0 && !t->point) {
        return kl_fail(err, KL_E_EXEC, "\"TH\" requires a 9 or 0 in the number format");
    }
    t->sign_trails |= t->sign && t->sign_at == t->whole;
    if (t->whole + t->part > MAX_DIGITS) {
        return kl_fail(err, KL_E_EXEC, "number format cannot have more than %d digits", MAX_DIGITS);
    }
    return KL_OK;
}

/* ---- converting the number to digits ---- */

struct digits {
    bool negative, too_long;
    char text[2 * MAX_DIGITS + 8]; /* the integer digits followed by the fractional digits, without a decimal point */
    size_t whole, part;
};

/* Adds one to the last digit and propagates the carry. This rounds half away from zero, as the numeric type does. */
static void round_up(struct digits *d) {
    size_t i = d->whole + d->part;
    while (i > 0 && d->text[i - 1] == '9') {
        d->text[--i] = '0';
    }
    if (i > 0) {
        d->text[i - 1]++;
        return;
    }
    memmove(d->text + 1, d->text, d->whole + d->part);
    d->text[0] = '1';
    d->whole++;
}

/* Converts an exact number to digits, rounded to `part` fractional digits. */
static void digits_from_decimal(const struct kl_val *v, size_t part, struct digits *d) {
    struct kl_buf text = {0};
    kl_val_to_text(v, &text);
    kl_buf_puts(&text, text.len > 0 ? "" : "0");
    const char *p = text.data, *end = p + text.len, *point = memchr(p, '.', text.len);
    d->negative = *p == '-';
    p += d->negative;
    d->whole = KL_MIN((size_t)((point ? point : end) - p), MAX_DIGITS);
    d->part = part;
    memcpy(d->text, p, d->whole);
    memset(d->text + d->whole, '0', part);
    if (point) {
        size_t have = (size_t)(end - point - 1);
        memcpy(d->text + d->whole, point + 1, KL_MIN(have, part));
        if (have > part && point[1 + part] >= '5') {
            round_up(d);
        }
    }
    d->negative = d->negative && strspn(d->text, "0") < d->whole + d->part; /* avoid a negative zero */
    kl_buf_deinit(&text);
}

/* Converts NaN or Infinity. As in PostgreSQL, the letters of the name occupy the digit positions. */
static enum kl_rc digits_from_nonfinite(double v, const struct template *t, struct digits *d, struct kl_err *err) {
    const char *name = isnan(v) ? "NaN" : "Infinity";
    d->negative = v < 0;
    d->whole = strlen(name);
    /* If "NaN" or "Infinity" does not fit in the integer digits, the fractional digits are also printed as #. */
    d->part = d->whole > t->whole ? t->part : 0;
    memcpy(d->text, name, d->whole);
    if (t->ordinal && !t->point && !d->negative && d->whole <= t->whole) {
        return kl_fail(err, KL_E_EXEC, "\"%s\" is not a number", name);
    }
    return KL_OK;
}

/* Converts a finite double to digits. The `part` fractional digits are reduced so that they do not exceed the precision
 * of a double. */
static void digits_from_double(double v, size_t part, struct digits *d) {
    char text[2 * MAX_DIGITS];
    size_t whole = (size_t)snprintf(text, sizeof(text), "%.0f", fabs(v));
    part = whole >= DBL_DIG ? 0 : KL_MIN(part, DBL_DIG - whole);
    int n = snprintf(text, sizeof(text), "%.*f", (int)part, fabs(v));
    d->negative = v < 0;
    d->part = part;
    d->whole = (size_t)n - part - (part > 0);
    memcpy(d->text, text, d->whole);
    memcpy(d->text + d->whole, text + (size_t)n - part, part);
}

/* ---- writing the output ---- */

struct formatter {
    const struct template *t;
    const struct digits *d;
    struct kl_buf *out;
    size_t at;       /* number of digit positions of the template processed so far */
    size_t relevant; /* number of fractional digits that remain after FM removes trailing zeros */
    bool signed_, begun, pointed, ended;
};

/* Appends `symbol` if `is_shown` is set. Otherwise appends a space in its place, unless the template has FM. */
static void put_symbol(struct formatter *f, bool is_shown, const char *symbol) {
    const char *blank = f->t->trim ? "" : " ";
    kl_buf_puts(f->out, is_shown ? symbol : blank);
}

/* Appends the leading sign or opening angle bracket, if the template calls for one. Only the first call has an
 * effect. */
static void put_sign(struct formatter *f) {
    const struct template *t = f->t;
    if (f->signed_) {
        return;
    }
    f->signed_ = true;
    if (t->sign) {
        if (!t->sign_trails) {
            kl_buf_putc(f->out, f->d->negative ? '-' : '+');
        }
    } else if (t->angles) {
        put_symbol(f, f->d->negative, "<");
    } else if (!t->own_sign || t->plus_only) {
        put_symbol(f, f->d->negative, "-");
    }
}

static void put_blank(struct formatter *f) { kl_buf_puts(f->out, f->t->trim ? "" : " "); }

/* Appends the digit, leading zero or padding for one position before the decimal point. */
static void put_integer_digit(struct formatter *f) {
    const struct template *t = f->t;
    size_t spaces = t->whole - f->d->whole, position = f->at + 1;
    bool zero_padded = t->first_zero > 0 && position >= t->first_zero;
    /* 0.5 is written as .5 unless a 0 pattern requires the zero. FM keeps the zero if no digits follow the decimal
     * point. */
    bool hidden = f->at == spaces && f->d->text[0] == '0' && t->part > 0 && !t->first_zero;
    if (f->at < spaces && !zero_padded) {
        put_blank(f);
        return;
    }
    if (hidden && !(t->trim && f->relevant == 0)) {
        put_blank(f);
        return;
    }
    put_sign(f);
    kl_buf_putc(f->out, f->at < spaces ? '0' : f->d->text[f->at - spaces]);
    f->begun = true;
}

static void put_fraction_digit(struct formatter *f, bool zero) {
    size_t i = f->at - f->t->whole;
    if (i < f->d->part && (i < f->relevant || zero)) {
        put_sign(f);
        kl_buf_putc(f->out, f->d->text[f->d->whole + i]);
        f->begun = true;
    }
}

/* Returns true if the decimal point is written. With the template "99.", the number 12 has no point, but the overflow
 * marker ## has one. */
static bool has_point(const struct formatter *f) { return f->d->part > 0 || (f->d->too_long && f->t->point); }

/* Appends the trailing sign or closing angle bracket once the last displayed digit has been written, or the decimal
 * point if FM leaves no digits after it. */
static void put_trailing_sign(struct formatter *f) {
    const struct template *t = f->t;
    bool pointed = f->pointed || !has_point(f);
    if (f->ended || !pointed || f->at < t->whole + f->relevant) {
        return;
    }
    f->ended = true;
    if (t->sign && t->sign_trails) {
        kl_buf_putc(f->out, f->d->negative ? '-' : '+');
    } else if (t->angles) {
        put_symbol(f, f->d->negative, ">");
    }
}

static void put_ordinal(struct formatter *f, bool upper) {
    const struct digits *d = f->d;
    if (d->negative || d->too_long || f->t->point) {
        return;
    }
    char last = d->text[d->whole - 1], ten = d->whole > 1 ? d->text[d->whole - 2] : '0';
    const char *end = "th";
    if (ten != '1' && last >= '1' && last <= '3') {
        static const char *const suffixes[] = {"st", "nd", "rd"};
        end = suffixes[last - '1'];
    }
    kl_buf_putc(f->out, (char)(upper ? end[0] - 32 : end[0]));
    kl_buf_putc(f->out, (char)(upper ? end[1] - 32 : end[1]));
}

/* Appends the output for one pattern or literal of the template. */
static void put_item(struct formatter *f, const struct item *item) {
    bool negative = f->d->negative;
    switch (item->pattern) {
    case NINE:
    case ZERO:
        if (f->at < f->t->whole) {
            put_integer_digit(f);
        } else {
            put_fraction_digit(f, item->pattern == ZERO);
        }
        f->at++;
        put_trailing_sign(f);
        return;
    case POINT:
        if (has_point(f)) {
            put_sign(f);
            kl_buf_putc(f->out, '.');
            f->pointed = true;
            put_trailing_sign(f);
        }
        return;
    case GROUP:
        put_symbol(f, f->begun, ",");
        return;
    case CURRENCY:
        kl_buf_putc(f->out, ' ');
        return;
    case MINUS:
        put_symbol(f, negative, "-");
        return;
    case PLUS:
        put_symbol(f, !negative, "+");
        return;
    case EITHER:
        kl_buf_putc(f->out, negative ? '-' : '+');
        return;
    case TH_UPPER:
    case TH_LOWER:
        put_ordinal(f, item->pattern == TH_UPPER);
        return;
    case LITERAL:
        kl_buf_slice(f->out, item->text);
        return;
    default:
        return;
    }
}

static size_t relevant_part(const struct template *t, const struct digits *d) {
    size_t n = d->part;
    while (t->trim && n > 0 && d->text[d->whole + n - 1] == '0') {
        n--;
    }
    size_t required = t->last_zero > t->whole ? t->last_zero - t->whole : 0;
    return KL_MIN(d->part, KL_MAX(n, required));
}

enum kl_rc kl_func__number_to_char(KL_FUNC_ARGS) {
    struct kl_slice format = kl_val_slice(&args[1]);
    struct template t;
    struct digits d = {0};
    KL_TRY(read_template(format, &t, err));
    if (args[0].type == KL_T_DOUBLE && !isfinite(args[0].d)) {
        KL_TRY(digits_from_nonfinite(args[0].d, &t, &d, err));
    } else if (args[0].type == KL_T_DOUBLE) {
        digits_from_double(args[0].d, t.part, &d);
    } else {
        digits_from_decimal(&args[0], t.part, &d);
    }
    d.too_long = d.whole > t.whole;
    if (d.too_long) {
        memset(d.text, '#', t.whole + d.part);
        d.whole = t.whole;
    }
    struct kl_buf out = kl_func__buf(ev);
    struct formatter f = {.t = &t, .d = &d, .out = &out, .relevant = relevant_part(&t, &d)};
    struct item item;
    bool in_quotes = false;
    while (kl_steps_may_append(&out, ITEM_STEPS) && next_item(&format, &in_quotes, &item)) {
        put_item(&f, &item);
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* ---- to_number ---- */

struct scanner {
    const struct template *t;
    struct kl_slice rest; /* the unread input */
    char sign;            /* '-', '+', or 0 until a sign has been read */
    bool has_point;
    size_t whole, part; /* number of digits that have been read */
    struct kl_buf digits;
};

static bool at_char(const struct scanner *s, size_t offset, const char *set) {
    return offset < s->rest.len && s->rest.ptr[offset] != '\0' && strchr(set, s->rest.ptr[offset]) != NULL;
}

static void skip_char(struct scanner *s) { s->rest = kl_slice_from(s->rest, kl_func__prefix_bytes(s->rest, 1)); }

/* Skips up to n characters, but none that can be a part of a number. */
static void skip_decoration(struct scanner *s, unsigned n) {
    for (; n > 0 && !at_char(s, 0, "0123456789.,+-"); n--) {
        skip_char(s);
    }
}

/* Consumes the next character as the sign if it is one of `signs`. */
static bool scan_sign(struct scanner *s, const char *signs) {
    if (!at_char(s, 0, signs)) {
        return false;
    }
    s->sign = s->rest.ptr[0] == '+' ? '+' : '-';
    skip_char(s);
    return true;
}

/* Reads the input for a digit position or the decimal point. As in PostgreSQL, the position consumes one character
 * even if that has no meaning, and also a space and a sign next to it. */
static void scan_position(struct scanner *s, bool is_point) {
    const struct template *t = s->t;
    s->rest = kl_slice_from(s->rest, at_char(s, 0, " "));
    if (s->sign == 0 && !is_point && s->whole + s->part == 0) {
        scan_sign(s, t->angles ? "+-<" : "+-");
    }

    bool is_digit = at_char(s, 0, "0123456789"),
         is_read = is_digit || (t->point && !s->has_point && at_char(s, 0, "."));
    if (is_digit && s->has_point && s->part == t->part) {
        skip_char(s);
        return;
    }
    if (is_read) {
        kl_buf_putc(&s->digits, s->rest.ptr[0]);
        *(s->has_point ? &s->part : &s->whole) += is_digit;
        s->has_point |= !is_digit;
    }

    bool may_end = s->sign == 0 && s->whole + s->part > 0;
    if (may_end && !is_read && t->own_sign && scan_sign(s, "+-")) {
        return;
    }
    skip_char(s);
    if (may_end && is_read && t->sign) {
        scan_sign(s, "+-");
    }
}

/* Reads the input for one pattern or literal of the template. */
static void scan_item(struct scanner *s, const struct item *item) {
    static const char *const signs[] = {[MINUS] = "-", [PLUS] = "+", [EITHER] = "+-"};
    switch (item->pattern) {
    case NINE:
    case ZERO:
    case POINT:
        scan_position(s, item->pattern == POINT);
        return;
    case GROUP:
        s->rest = kl_slice_from(s->rest, !s->t->trim && at_char(s, 0, ","));
        return;
    case MINUS:
    case PLUS:
    case EITHER:
        skip_decoration(s, scan_sign(s, signs[item->pattern]) ? 0 : 1);
        return;
    case CURRENCY:
        skip_decoration(s, 1);
        return;
    case TH_UPPER:
    case TH_LOWER:
        skip_decoration(s, s->t->point ? 0 : 2);
        return;
    case LITERAL: /* an item is one byte, and each character of the template skips one of the input */
        if ((item->text.ptr[0] & 0xc0) != 0x80) {
            skip_char(s);
        }
        return;
    default:
        return;
    }
}

enum kl_rc kl_func__to_number(KL_FUNC_ARGS) {
    struct kl_slice format = kl_val_slice(&args[1]);
    struct template t;
    if (format.len == 0) {
        return KL_OK;
    }
    KL_TRY(read_template(format, &t, err));

    char storage[MAX_DIGITS + 8]; /* each position adds at most one character */
    struct scanner s = {.t = &t, .rest = kl_val_slice(&args[0]), .digits = kl_buf_on(storage, sizeof(storage))};
    struct item item;
    for (bool in_quotes = false; s.rest.len > 0 && next_item(&format, &in_quotes, &item);) {
        KL_TRY(kl_eval_charge(ev, ITEM_STEPS, err));
        scan_item(&s, &item);
    }

    struct kl_slice digits = kl_buf_view(&s.digits);
    KL_TRY(kl_val_parse(KL_TYPE(DECIMAL), digits, ev->arena, ret, err));
    for (; s.whole > t.whole && digits.ptr[0] == '0'; s.whole--) {
        digits.ptr++;
    }
    if (s.whole > t.whole) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow");
    }
    *ret = kl_val_decimal(s.sign == '-' ? -kl_val_dec(ret) : kl_val_dec(ret), ret->scale);
    return KL_OK;
}
