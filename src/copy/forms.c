/* Rewrites dates and numbers, as spreadsheets and other programs write them, into the forms that the types parse. A
 * value can be valid in several forms, as 03/04/2026 and 1,234 are, and is then read only in the form of its column.
 * Any thread. */
#include "copy/internal.h"
#include "types/array.h"

#include <ctype.h>
#include <math.h>
#include <stdlib.h>

#define MICROSECONDS_MIN 1e13 /* see types/timestamp_number.h */
#define EXCEL_DAYS_TO_1970 25569
#define DAY_US 86400e6L
#define DAYS_TO_YEAR_1 (-719162) /* from 1970 */
#define DAYS_TO_YEAR_2200 84006
#define DAYS_TO_YEAR_10000 2932897

static size_t count_digits(struct kl_slice s) {
    size_t n = 0;
    while (n < s.len && isdigit((unsigned char)s.ptr[n])) {
        n++;
    }
    return n;
}

static bool consume(struct kl_slice *s, const char *prefix) {
    bool found = kl_slice_starts_with(*s, kl_slice_str(prefix));
    *s = kl_slice_from(*s, found ? strlen(prefix) : 0);
    return found;
}

static struct kl_slice take_digits(struct kl_slice *s) {
    struct kl_slice digits = kl_slice_head(*s, count_digits(*s));
    *s = kl_slice_from(*s, digits.len);
    return digits;
}

static bool consume_no_break_space(struct kl_slice *s) { return consume(s, "\u00a0") || consume(s, "\u202f"); }

/* ---- numbers ---- */

/* Appends a number with a decimal point and no separators of thousands. Returns false if it is not a number. */
static bool rewrite_number(struct kl_slice s, bool has_comma, struct kl_buf *out) {
    s = kl_slice_trim(s);
    if (consume(&s, "-") || consume(&s, "\u2212")) {
        kl_buf_putc(out, '-');
    } else if (consume(&s, "+")) {
        kl_buf_putc(out, '+');
    }
    struct kl_slice digits = take_digits(&s);
    size_t n_digits = digits.len;
    bool may_group = digits.len >= 1 && digits.len <= 3 && digits.ptr[0] != '0';
    kl_buf_slice(out, digits);
    while (may_group && (consume(&s, has_comma ? "." : ",") || consume(&s, " ") || consume_no_break_space(&s) ||
                            consume(&s, "'") || consume(&s, "\u2019"))) {
        digits = take_digits(&s);
        if (digits.len != 3) {
            return false;
        }
        kl_buf_slice(out, digits);
    }
    if (consume(&s, has_comma ? "," : ".")) {
        digits = take_digits(&s);
        n_digits += digits.len;
        kl_buf_putc(out, '.');
        kl_buf_slice(out, digits);
    }
    kl_buf_slice(out, s);
    if (consume(&s, "e") || consume(&s, "E")) {
        s = kl_slice_from(s, s.len > 0 && (s.ptr[0] == '+' || s.ptr[0] == '-'));
        n_digits = take_digits(&s).len > 0 ? n_digits : 0;
    }
    return n_digits > 0 && s.len == 0;
}

/* Returns true for digits with an optional minus sign, which are the same number in every form. */
static bool is_whole(struct kl_slice s) {
    consume(&s, "-");
    return count_digits(s) == s.len;
}

/* Removes a fraction that has only zeros, as in 12.0. */
static struct kl_slice without_zero_fraction(struct kl_slice s) {
    size_t n = s.len;
    while (n > 0 && s.ptr[n - 1] == '0') {
        n--;
    }
    return n > 1 && s.ptr[n - 1] == '.' ? kl_slice_head(s, n - 1) : s;
}

bool kl_copy__implies_point(const struct kl_copy_layout *l, uint8_t type, struct kl_slice text) {
    for (const struct kl_copy_rule *rule = l->forms; rule != NULL; rule = rule->next) {
        if (rule->form == KL_COPY_COMMA) {
            return false;
        }
    }
    return !l->is_localized && !kl_type_is_integer(type) && memchr(text.ptr, ',', text.len) == NULL;
}

/* ---- dates ---- */

/* Consumes three numbers of a date that does not start with a year of four digits, such as 3/4/26 or 3. 4. 2026. */
static bool take_short_date(struct kl_slice *s, struct kl_slice ret[3]) {
    for (int i = 0; i < 3; i++) {
        ret[i] = take_digits(s);
        if (ret[i].len == 0 || (ret[i].len > 2 && !(i == 2 && ret[i].len == 4))) {
            return false;
        }
        bool has_mark = i < 2 && (consume(s, "/") || consume(s, ".") || consume(s, "-") || consume(s, ","));
        if (i < 2 && !consume(s, " ") && !has_mark) {
            return false;
        }
    }
    return s->len == 0 || s->ptr[0] != ':';
}

/* Finds such a date in a value, where a weekday or a time may precede it, and appends the value with an ISO date. */
static bool rewrite_date(struct kl_slice text, unsigned form, struct kl_buf *out) {
    struct kl_slice s = text, parts[3];
    size_t start = 0;
    for (;; start++) {
        if (start == text.len) {
            return false;
        }
        s = kl_slice_from(text, start);
        if ((start == 0 || memchr(" ,[(", text.ptr[start - 1], 4) != NULL) && take_short_date(&s, parts)) {
            break;
        }
    }
    int64_t n[3];
    for (int i = 0; i < 3; i++) {
        kl_parse_i64(parts[i], &n[i]);
    }
    int at_year = form == KL_COPY_YMD ? 0 : 2;
    int64_t year = n[at_year], month = n[form == KL_COPY_MDY ? 0 : 1];
    int64_t day = form == KL_COPY_YMD ? n[2] : n[form == KL_COPY_MDY];
    if (parts[at_year].len < 2 || month < 1 || month > 12 || day < 1 || day > 31) {
        return false;
    }
    if (parts[at_year].len == 2) {
        year += year < 70 ? 2000 : 1900;
    }
    kl_buf_printf(out, "%04d-%02d-%02d%.*s", (int)year, (int)month, (int)day, KL_FMT(s));
    if (start > 0) {
        kl_buf_printf(out, " %.*s", (int)start, text.ptr);
    }
    return true;
}

static bool starts_with_year(struct kl_slice s) { return count_digits(s) == 4; }

/* Appends a value with ordinary spaces in place of no-break spaces, which some programs write before AM and PM. */
static void put_spaced(struct kl_slice s, struct kl_buf *out) {
    while (s.len > 0) {
        bool is_space = consume_no_break_space(&s);
        kl_buf_putc(out, is_space ? ' ' : s.ptr[0]);
        s = kl_slice_from(s, !is_space);
    }
}

/* Appends a time without the word before an offset such as UTC+03:00, whose sign SQL would reverse as POSIX does, and
 * without the zone's name that JavaScript adds in parentheses. Appends nothing if there is no such offset. */
static void put_iso_offset(struct kl_slice text, struct kl_buf *out) {
    for (size_t i = 1; i + 4 < text.len; i++) {
        const struct kl_slice word = kl_slice(text.ptr + i, 3);
        if ((text.ptr[i + 1] | ' ') < 'm' || text.ptr[i - 1] == '/' || /* Etc/GMT-5 is the name of a zone */
            !(kl_slice_ieq_str(word, "UTC") || kl_slice_ieq_str(word, "GMT"))) {
            continue;
        }
        struct kl_slice s = kl_slice_trim(kl_slice_from(text, i + 3));
        bool is_west = consume(&s, "-") || consume(&s, "\u2212");
        if (is_west || consume(&s, "+")) {
            const char *name = s.len > 0 && s.ptr[s.len - 1] == ')' ? memchr(s.ptr, '(', s.len) : NULL;
            s.len = name != NULL ? (size_t)(name - s.ptr) : s.len;
            kl_buf_printf(out, "%.*s%c%.*s", (int)i, text.ptr, is_west ? '-' : '+', KL_FMT(s));
        }
        return;
    }
}

/* Works like put_iso_offset for any other abbreviation, as in EST-05:00. Fails unless the offset is that of the
 * abbreviation, because EST+5 and MSK+2 have other meanings. */
static enum kl_rc put_named_offset(struct kl_slice text, struct kl_buf *out, struct kl_err *err) {
    const char *colon = memchr(text.ptr, ':', text.len);
    for (size_t i = colon != NULL ? (size_t)(colon - text.ptr) : text.len, n_letters = 0; i + 1 < text.len; i++) {
        if (n_letters >= 3 && (text.ptr[i] == '+' || text.ptr[i] == '-') && isdigit((unsigned char)text.ptr[i + 1]) &&
            text.ptr[i - n_letters - 1] != '/' && kl_timestamp_has_zone(text)) {
            struct kl_val named, offset;
            kl_buf_printf(out, "%.*s%.*s", (int)(i - n_letters), text.ptr, KL_FMT(kl_slice_from(text, i)));
            if (kl_val_parse(KL_TYPE(DATETIME), kl_slice_head(text, i), NULL, &named, NULL) == KL_OK &&
                kl_val_parse(KL_TYPE(DATETIME), kl_buf_view(out), NULL, &offset, NULL) == KL_OK &&
                named.i == offset.i) {
                return KL_OK;
            }
            kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT,
                "the zone and the offset in \"%.*s\" may differ", KL_FMT(kl_utf8_cut(text, 60)));
            kl_err_hint(err, "Write only the offset, such as -05:00.");
            return KL_E_TYPE;
        }
        n_letters = isalpha((unsigned char)text.ptr[i]) ? n_letters + 1 : 0;
    }
    return KL_OK;
}

/* Fails if a value appears to be a date without separators, unless it is 20260131, or 260131 in the order ymd. */
static enum kl_rc check_compact(const struct kl_copy_layout *l, struct kl_slice text, struct kl_err *err) {
    char storage[16];
    struct kl_buf iso = kl_buf_on(storage, sizeof(storage));
    text = kl_slice_trim(text);
    const size_t n = count_digits(text);
    if (n != 6 && n != 8 && n != 12 && n != 14) {
        return KL_OK;
    }
    kl_buf_printf(&iso, "%.*s %.*s", (int)KL_MIN(n, 8), text.ptr, n > 8 ? (int)n - 8 : 0, text.ptr + KL_MIN(n, 8));
    const bool is_iso = kl_val_parse(KL_TYPE(TIMESTAMP), kl_buf_view(&iso), NULL, &(struct kl_val){0}, NULL) == KL_OK;
    struct kl_slice year = kl_slice_from(text, n == 8 ? 4 : 0);
    const bool has_century = consume(&year, "19") || consume(&year, "20");
    if (n == 6 ? is_iso && (l->form & KL_COPY_YMD) : !has_century || is_iso == (n == 8)) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT, "\"%.*s\" may be a date without separators",
        KL_FMT(kl_utf8_cut(text, 40)));
    kl_err_hint(err, "%sWrite it as in 2026-01-31 10:30, or import it as text and use to_timestamp().",
        n == 6 && is_iso ? "If it is YYMMDD, add --date-order ymd. " : "");
    return KL_E_TYPE;
}

/* ---- numbers for dates and timestamps ---- */

static bool parse_time_number(struct kl_slice text, long double *ret) {
    char storage[KL_COPY__FORM_BYTES];
    struct kl_buf number = kl_buf_on(storage, sizeof(storage));
    bool is_number = rewrite_number(text, memchr(text.ptr, ',', text.len) != NULL, &number);
    kl_buf_putc(&number, '\0');
    if (!is_number || number.failed) {
        return false;
    }
    *ret = strtold(number.data, NULL); /* a double cannot hold nanoseconds since 1970 */
    return true;
}

static bool is_json_number(const struct kl_copy_layout *l, const struct kl_copy_cell *cell) {
    return (l->format == KL_COPY_JSON || l->format == KL_COPY_JSONL) && cell->kind == KL_COPY_PLAIN;
}

/* Returns true if a cell is a timestamp as the server writes it in JSON, which is in microseconds. */
static bool is_own_number(const struct kl_copy_layout *l, uint8_t type, const struct kl_copy_cell *cell, int64_t *ret) {
    return is_json_number(l, cell) && type != KL_T_DATE && kl_parse_i64(cell->text, ret) &&
           kl_temporal_fits(type, *ret) && (*ret == 0 || fabs((double)*ret) >= MICROSECONDS_MIN);
}

/* Returns the microseconds since 1970 that a number in a unit represents. */
static long double to_microseconds(long double n, unsigned unit) {
    if (unit == KL_COPY_EXCEL) { /* Its fractions of a day are exact only to the millisecond. */
        return roundl((n - EXCEL_DAYS_TO_1970) * DAY_US / 1e3L) * 1e3L;
    }
    static const long double factors[] = {1e6L, 1e3L, 1, [4] = DAY_US}; /* by bit number, from KL_COPY_S on */
    return roundl(unit == KL_COPY_NS || unit == 0 ? n / 1e3L : n * factors[__builtin_ctz(unit / KL_COPY_S)]);
}

static bool is_in_range(long double us) { return us >= DAYS_TO_YEAR_1 * DAY_US && us < DAYS_TO_YEAR_10000 * DAY_US; }

/* A unit that is too small moves every time close to 1970, and one that is too large moves it far ahead. A column with
 * its own unit can have such times: a date of birth, which is a midnight in some zone, or a marker such as 9999. */
static bool is_plausible(long double us, unsigned unit, bool is_named) {
    if (us == 0 || unit >= KL_COPY_DAYS) {
        return is_in_range(us);
    }
    if (fabsl(us) < 365 * DAY_US) {
        return is_named && fmodl(us, DAY_US / 96) == 0;
    }
    return is_in_range(us) && (is_named || us < DAYS_TO_YEAR_2200 * DAY_US);
}

enum kl_rc kl_copy__check_unit(const struct kl_copy_layout *l, struct kl_type type, unsigned unit, bool is_named,
    const struct kl_copy_cell *cell, struct kl_err *err) {
    static const struct {
        long double below;
        const char *unit, *meaning;
    } likely[] = {{EXCEL_DAYS_TO_1970, "days", "days since 1970"}, {1e6L, "excel", "days as a spreadsheet counts them"},
        {1e11L, "s", "seconds since 1970"}, {1e14L, "ms", "milliseconds since 1970"},
        {1e17L, "us", "microseconds since 1970"}, {INFINITY, "ns", "nanoseconds since 1970"}};
    long double n;
    struct kl_val v;
    KL_TRY(unit == 0 ? check_compact(l, cell->text, err) : KL_OK);
    if (!parse_time_number(cell->text, &n)) {
        return KL_OK;
    }

    const long double us = to_microseconds(n, unit);
    if (unit != 0 && is_plausible(us, unit, is_named)) {
        return KL_OK;
    }
    bool needs_unit = !is_own_number(l, type.id, cell, &v.i) &&
                      ((type.id != KL_T_DATE && is_json_number(l, cell)) ||
                          kl_val_parse(type, cell->text, NULL, &v, NULL) != KL_OK); /* unlike 20260131 */
    if (unit == 0 && !needs_unit) {
        return KL_OK;
    }
    size_t i = 0;
    while (i + 1 < KL_LEN(likely) && fabsl(n) >= likely[i].below) {
        i++;
    }
    const char *problem =
        fabsl(us) < 365 * DAY_US ? "is within a year of 1970 in its unit" : "is out of range for its unit";
    kl_fail_state(err, KL_E_TYPE, unit == 0 ? KL_STATE_INVALID_DATETIME_FORMAT : KL_STATE_DATETIME_FIELD_OVERFLOW,
        "the time %.*s %s", KL_FMT(kl_utf8_cut(cell->text, 40)), unit == 0 ? "is a number without a unit" : problem);
    if (needs_unit) {
        kl_err_hint(err, "If it is in %s, add --time-unit %s%s.", likely[i].meaning, unit != 0 ? "COLUMN=" : "",
            likely[i].unit);
    } else {
        kl_err_hint(err, "It needs no unit. Name only the other columns, with --time-unit COLUMN=UNIT.");
    }
    return KL_E_TYPE;
}

/* ---- all forms ---- */

unsigned kl_copy__forms_of(uint8_t type) {
    if (kl_type_is_point(type)) {
        return KL_COPY_DATE_FORMS;
    }
    return kl_type_is_number(type) ? KL_COPY_NUMBER_FORMS : 0;
}

bool kl_copy__rewrite(struct kl_slice text, unsigned form, struct kl_buf *out) {
    if (text.len > KL_COPY__FORM_BYTES) {
        return false;
    }
    if (form & KL_COPY_NUMBER_FORMS) {
        return rewrite_number(text, form == KL_COPY_COMMA, out) && !out->failed;
    }
    char storage[KL_COPY__FORM_BYTES + 1];
    struct kl_buf spaced = kl_buf_on(storage, sizeof(storage));
    if (!starts_with_year(text)) {
        put_spaced(text, &spaced);
    }
    return rewrite_date(kl_slice_trim(kl_buf_view(&spaced)), form, out) && !out->failed;
}

struct kl_copy_readings kl_copy_read_forms(struct kl_slice text, unsigned forms) {
    char storage[2][KL_COPY__FORM_BYTES];
    struct kl_buf first = kl_buf_on(storage[0], sizeof(storage[0])), other = kl_buf_on(storage[1], sizeof(storage[1]));
    struct kl_copy_readings ret = {.is_uniform = true};
    for (; forms != 0; forms &= forms - 1) {
        unsigned form = forms & -forms;
        struct kl_buf *out = ret.forms == 0 ? &first : &other;
        kl_buf_clear(out);
        if (kl_copy__rewrite(text, form, out)) {
            ret.is_uniform = ret.is_uniform && kl_slice_eq(kl_buf_view(out), kl_buf_view(&first));
            ret.forms |= form;
        }
    }
    return ret;
}

kl_failure kl_copy__fail_ambiguous(struct kl_slice text, unsigned forms, struct kl_err *err) {
    const struct kl_slice shown = kl_utf8_cut(text, 40);
    if (forms & KL_COPY_NUMBER_FORMS) {
        kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
            "the separator in \"%.*s\" may be decimal, or may group thousands", KL_FMT(shown));
        kl_err_hint(err, "Name the decimal separator with --decimal point or --decimal comma.");
    } else {
        kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT, "the order of %s in \"%.*s\" is unknown",
            forms & KL_COPY_YMD ? "day, month and year" : "day and month", KL_FMT(shown));
        kl_err_hint(err, "Name it with --date-order %s.", forms & KL_COPY_YMD ? "dmy, mdy or ymd" : "dmy or mdy");
    }
    return KL_E_TYPE;
}

/* Appends a value in the standard form, or appends nothing if it has none of the forms of its type. */
static enum kl_rc put_in_form(const struct kl_copy_layout *l, uint8_t type, unsigned form, struct kl_slice text,
    struct kl_buf *out, struct kl_err *err) {
    if (form != 0 && kl_copy__rewrite(text, form, out)) {
        return KL_OK;
    }
    kl_buf_clear(out);
    const struct kl_copy_readings found = kl_copy_read_forms(text, kl_copy__forms_of(type));
    bool is_date = kl_type_is_point(type);
    if (found.forms == 0) {
        return KL_OK;
    }
    if (form != 0) {
        return kl_fail_state(err, KL_E_TYPE,
            is_date ? KL_STATE_INVALID_DATETIME_FORMAT : KL_STATE_INVALID_TEXT_REPRESENTATION,
            "\"%.*s\" does not have the %s of its column", KL_FMT(kl_utf8_cut(text, 40)),
            is_date ? "order of day and month" : "decimal separator");
    }

    /* A date such as 13/04/2026 must not decide for itself, because a later one could have the other order. */
    bool has_both_orders = (found.forms & KL_COPY_DMY) && (found.forms & KL_COPY_MDY);
    if (is_date ? !found.is_uniform || !has_both_orders : !found.is_uniform && !kl_copy__implies_point(l, type, text)) {
        return kl_copy__fail_ambiguous(text, found.forms, err);
    }
    kl_copy__rewrite(text, found.forms & -found.forms, out);
    return KL_OK;
}

/* Works like put_in_form for a date or timestamp, which can also be a number. */
static enum kl_rc put_point(const struct kl_copy_layout *l, struct kl_type type, unsigned form,
    const struct kl_copy_cell *cell, struct kl_buf *out, struct kl_err *err) {
    long double n;
    int64_t own;
    if (!parse_time_number(cell->text, &n)) {
        KL_TRY(check_compact(l, cell->text, err));
        return put_in_form(l, type.id, form & KL_COPY_DATE_FORMS, cell->text, out, err);
    }

    unsigned unit = (form & KL_COPY_UNITS ? form : l->form) & KL_COPY_UNITS & ~KL_COPY_NO_UNIT;
    const long double us = to_microseconds(n, unit);
    KL_TRY(kl_copy__check_unit(l, type, unit, (form & unit) != 0, cell, err));
    if (unit != 0 || is_own_number(l, type.id, cell, &own)) {
        const struct kl_val v = unit != 0 ? kl_val_int(KL_T_TIMESTAMP, (int64_t)us) : kl_val_int(type.id, own);
        kl_val_to_text(&v, out);
        kl_buf_puts(out, unit == 0 || unit == KL_COPY_EXCEL ? "" : "+00");
    }
    return KL_OK;
}

/* Standardizes the elements of an array of times or intervals. Without a unit, a number for a time in a JSON array is
 * left to the array's parser, which reads it as the server writes it. */
static enum kl_rc standardize_elements(const struct kl_copy_layout *l, struct kl_type element, struct kl_arena *arena,
    struct kl_copy_cell *cell, struct kl_err *err) {
    struct kl_val array, v;
    if (kl_val_parse(kl_array_type(KL_TYPE(TEXT)), cell->text, arena, &array, NULL) != KL_OK) {
        return KL_OK; /* the column's type reports it */
    }
    struct kl_array_reader r = kl_array_read(&array);
    struct kl_array_builder b = {.arena = arena, .element = KL_T_TEXT};
    const bool keeps_numbers = element.id != KL_T_INTERVAL && cell->text.ptr[0] == '[' && !(l->form & KL_COPY_UNITS);
    bool has_changed = false;
    for (; kl_array_next(&r, &v); kl_array_add(&b, &v)) {
        struct kl_copy_cell item = {KL_COPY_PLAIN, v.null ? KL_S("") : kl_val_slice(&v)};
        if (!v.null && !(keeps_numbers && is_whole(item.text))) {
            KL_TRY(kl_copy__standardize(l, element, l->form & KL_COPY_DATE_FORMS, arena, &item, err));
            has_changed |= item.text.ptr != kl_val_slice(&v).ptr;
            v = kl_val_text(item.text);
        }
    }
    if (has_changed) {
        kl_auto_buf text = {0};
        KL_TRY(kl_array_finish(&b, &r.shape, &array, err));
        kl_val_to_text(&array, &text);
        cell->text = text.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&text));
    }
    return cell->text.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_copy__standardize(const struct kl_copy_layout *l, struct kl_type type, unsigned form,
    struct kl_arena *arena, struct kl_copy_cell *cell, struct kl_err *err) {
    char storage[KL_COPY__FORM_BYTES];
    struct kl_buf out = kl_buf_on(storage, sizeof(storage));
    const struct kl_slice text = cell->text;
    const struct kl_type element = kl_type_scalar(type);
    if (type.id == KL_T_ARRAY && text.len > 0 && (kl_type_is_point(element.id) || element.id == KL_T_INTERVAL)) {
        return standardize_elements(l, element, arena, cell, err);
    }
    if (text.len == 0 || text.len > KL_COPY__FORM_BYTES) {
        return KL_OK;
    }

    /* The type would read a number as seconds, whatever --time-unit is. */
    long double n;
    if (type.id == KL_T_INTERVAL && (is_json_number(l, cell) || (l->form & KL_COPY_UNITS)) &&
        parse_time_number(text, &n) && n != 0) {
        kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT, "the interval %.*s is a number without a unit",
            KL_FMT(kl_utf8_cut(text, 40)));
        kl_err_hint(err, "--time-unit does not apply. Write a string such as \"90 ms\", or use a numeric column.");
        return KL_E_TYPE;
    }
    if (kl_type_is_number(type.id) && !is_whole(text)) {
        KL_TRY(put_in_form(l, type.id, is_json_number(l, cell) ? KL_COPY_POINT : form, text, &out, err));
        out.len = kl_type_is_integer(type.id) ? without_zero_fraction(kl_buf_view(&out)).len : out.len;
    } else if (kl_type_is_point(type.id) && !(text.len > 4 && text.ptr[4] == '-' && starts_with_year(text))) {
        KL_TRY(put_point(l, type, form, cell, &out, err));
    }
    if (out.len == 0 && kl_type_is_temporal(type.id) &&
        (memchr(text.ptr, '\xc2', text.len) != NULL || memchr(text.ptr, '\xe2', text.len) != NULL)) {
        put_spaced(text, &out);
    }
    char zoned_storage[KL_COPY__FORM_BYTES];
    struct kl_buf zoned = kl_buf_on(zoned_storage, sizeof(zoned_storage));
    struct kl_slice standard = out.len > 0 && !out.failed ? kl_buf_view(&out) : text;
    if (kl_type_is_temporal(type.id)) {
        put_iso_offset(standard, &zoned);
        if (zoned.len == 0 && (type.id == KL_T_TIMESTAMP || type.id == KL_T_DATETIME)) {
            KL_TRY(put_named_offset(standard, &zoned, err));
        }
        standard = zoned.len > 0 ? kl_buf_view(&zoned) : standard;
    }
    if (standard.ptr != text.ptr && !kl_slice_eq(standard, text)) {
        cell->text = kl_arena_dup(arena, standard);
    }
    return cell->text.ptr != NULL ? KL_OK : kl_fail_memory(err);
}
