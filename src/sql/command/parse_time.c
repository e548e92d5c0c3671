/* Parses the timestamps and durations in statements about history and tokens. */
#include "sql/command/parse_time.h"
#include "catalog/retain/retain.h"

#include <ctype.h>

#define HISTORY_MAX_DAYS 3650

/* Returns true if the last word is "ago". A time zone, such as America/Chicago, can end in those letters too. */
static bool ends_with_ago(struct kl_slice text) {
    text = kl_slice_trim(text);
    return text.len > 4 && kl_slice_ieq_str(kl_slice_from(text, text.len - 3), "ago") &&
           isspace((unsigned char)text.ptr[text.len - 4]);
}

bool kl_sql__parse_duration(struct kl_slice text, struct kl_interval *ret) {
    int64_t number;
    return !kl_parse_i64(kl_slice_trim(text), &number) && kl_interval_parse(text, ret, NULL) == KL_OK;
}

static bool parse_timestamp(struct kl_parser *p, struct kl_slice text, int64_t *ret_us) {
    struct kl_interval ago;
    struct kl_val v;
    if (ends_with_ago(text)) {
        const struct kl_session *s = p->ctx != NULL ? p->ctx->session : NULL;
        int64_t now_us = s != NULL && s->arrived_us != 0 ? s->arrived_us : kl_clock_wall_us();
        return kl_interval_parse(text, &ago, NULL) == KL_OK && kl_timestamp_add(now_us, ago, ret_us) == KL_OK;
    }
    bool parsed = kl_val_parse(KL_TYPE(TIMESTAMP), text, p->arena, &v, NULL) == KL_OK && kl_val_infinity_sign(&v) == 0;
    *ret_us = parsed ? v.i : 0;
    return parsed;
}

/* Returns the value of the current token if it is a parameter that has a value, and NULL otherwise. */
static const struct kl_val *next_param(const struct kl_parser *p) {
    int64_t n;
    bool is_param = p->tok.kind == KL_TOK_PARAM && kl_parse_i64(kl_slice_from(p->tok.text, 1), &n);
    return is_param && n >= 1 && (uint64_t)n <= p->params.n ? &p->params.vals[n - 1] : NULL;
}

enum kl_rc kl_sql__take_timestamp(struct kl_parser *p, int64_t *ret_us) {
    struct kl_slice text;
    int64_t us;
    (void)(kl_sql__take(p, "timestamp") || kl_sql__take(p, "timestamptz"));
    int at = kl_sql__here(p);
    const struct kl_val *v = next_param(p);
    if (v != NULL && (v->null || v->type == KL_T_TIMESTAMP || v->type == KL_T_DATETIME)) {
        us = v->null ? kl_clock_wall_us() : v->i;
        kl_sql__advance(p);
    } else {
        KL_TRY(kl_sql__take_string(p, &text));
        if (!parse_timestamp(p, text, &us)) {
            kl_fail_at(p->err, KL_E_INVALID_SQL, at, "invalid timestamp or interval: \"%.*s\"",
                KL_FMT(kl_slice_head(text, 60)));
            kl_err_hint(p->err, "Use a value such as '10 minutes ago' or '2026-03-01 14:30:00'. A timestamp without an "
                                "offset is in UTC.");
            return KL_E_INVALID_SQL;
        }
    }
    *ret_us = KL_MAX(us, 1);
    return KL_OK;
}

/* Returns the length of a duration, or 0 if it is invalid, or has months or a fraction of a second. */
static int64_t fixed_seconds(struct kl_slice text) {
    struct kl_interval iv = {0};
    bool is_duration = kl_sql__parse_duration(text, &iv) && iv.months == 0 && iv.us % KL_US_PER_SEC == 0;
    return is_duration ? (int64_t)iv.days * 86400 + iv.us / KL_US_PER_SEC : 0;
}

enum kl_rc kl_sql__take_purge_within(struct kl_parser *p, uint32_t *ret_days) {
    struct kl_slice text;
    int at = kl_sql__here(p);
    int64_t seconds = kl_sql__take_string(p, &text) == KL_OK ? fixed_seconds(text) : 0;
    if (seconds < 1 || seconds % 86400 != 0 || seconds / 86400 > KL_PURGE_DAYS_MAX) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "PURGE_WITHIN must be a whole number of days from '1 day' to '%d days'", KL_PURGE_DAYS_MAX);
        kl_err_hint(p->err, "To remove deleted values at once, run PURGE TABLE.");
        return KL_E_INVALID_SQL;
    }
    *ret_days = (uint32_t)(seconds / 86400);
    return KL_OK;
}

/* Consumes the value of a table option that is a period of at most max_days. 'off' and NULL yield 0. */
static enum kl_rc take_period(
    struct kl_parser *p, const char *option, const char *hint, int max_days, uint32_t *ret_seconds) {
    struct kl_slice text = KL_S("off");
    int at = kl_sql__here(p);
    if (!kl_sql__take(p, "null") && !kl_sql__take(p, "off") && kl_sql__take_string(p, &text) != KL_OK) {
        kl_err_hint(p->err, "%s", hint);
        return KL_E_INVALID_SQL;
    }
    if (kl_slice_ieq_str(text, "off")) {
        *ret_seconds = 0;
        return KL_OK;
    }
    int64_t seconds = fixed_seconds(text);
    if (seconds < 1 || seconds > (int64_t)max_days * 86400) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s must be from '1 second' to '%d days', or 'off'", option, max_days);
        kl_err_hint(p->err,
            "Specify a unit, as in %s = '30 days'. Months and years are not allowed, because they "
            "vary in length.",
            option);
        return KL_E_INVALID_SQL;
    }
    *ret_seconds = (uint32_t)seconds;
    return KL_OK;
}

enum kl_rc kl_sql__take_history(struct kl_parser *p, uint32_t *ret_seconds, bool *ret_ignores) {
    struct kl_slice text;
    *ret_seconds = 0;
    *ret_ignores = p->tok.kind == KL_TOK_STRING && kl_slice_ieq_str(p->tok.text, "'ignore'");
    if (*ret_ignores) {
        return kl_sql__take_string(p, &text);
    }
    return take_period(p, "HISTORY",
        "Specify how long history is retained, such as HISTORY = '7 days', or 'off' or 'ignore'.", HISTORY_MAX_DAYS,
        ret_seconds);
}

/* Returns true if the text has the unit "m", which means minutes but is easily written for months. */
static bool has_unit_m(struct kl_slice text) {
    for (size_t i = 0; i < text.len; i++) {
        const bool has_letter_before = i > 0 && isalpha((unsigned char)text.ptr[i - 1]);
        const bool has_letter_after = i + 1 < text.len && isalpha((unsigned char)text.ptr[i + 1]);
        if (tolower((unsigned char)text.ptr[i]) == 'm' && !has_letter_before && !has_letter_after) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_sql__take_retain(struct kl_parser *p, uint32_t *ret_seconds) {
    if (p->tok.kind == KL_TOK_STRING && has_unit_m(p->tok.text)) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "the unit \"m\" is ambiguous in RETAIN");
        kl_err_hint(p->err, "Specify days or minutes, as in RETAIN = '90 days'. Months are not allowed.");
        return KL_E_INVALID_SQL;
    }
    return take_period(p, "RETAIN", "Specify how long rows are retained, such as RETAIN = '90 days', or 'off'.",
        KL_RETAIN_DAYS_MAX, ret_seconds);
}
