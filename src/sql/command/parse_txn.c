/* Plans the transaction control statements, and SET and RESET, for the engine. session_syntax.c parses them.
 *
 * Every isolation level is accepted, because transactions are serializable, which satisfies all levels. The only
 * settings that SET can change are statement_timeout and lock_timeout. Other settings that clients commonly send when
 * they connect are accepted with their fixed value and rejected with any other. A scheduled job can also use the
 * planner settings, which have no effect. */
#include "sql/command/parse.h"
#include "sql/command/session_syntax.h"
#include "sql/settings/settings.h"

#define MAX_TIMEOUT_MS 2147483647

/* Settings with a fixed value, and the accepted spellings of that value. The comparison ignores case, hyphens and
 * underscores. */
static const struct {
    const char *name;
    const char *values[6];
} fixed_settings[] = {
    {"client_encoding", {"utf8", "unicode"}},
    {"timezone", {"utc", "gmt", "etc/utc", "z", "0"}},
    {"standard_conforming_strings", {"on", "true", "1", "yes"}},
    {"integer_datetimes", {"on", "true", "1", "yes"}},
    {"datestyle", {"iso", "iso, mdy", "iso,mdy"}},
    {"default_transaction_isolation", {"serializable", "repeatable read", "read committed", "read uncommitted"}},
};

static bool same_value(struct kl_slice a, const char *b) {
    size_t n = 0;
    for (size_t i = 0; i < a.len; i++) {
        char c = a.ptr[i];
        if (c == '-' || c == '_') {
            continue;
        }
        c = c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
        if (b[n] != c) {
            return false;
        }
        n++;
    }
    return b[n] == '\0';
}

/* Accepts SET if `name` is a setting that cannot be changed and `value` is an accepted spelling of its value. Otherwise
 * fails with KL_E_UNSUPPORTED. */
static enum kl_rc set_fixed(struct kl_parser *p, struct kl_slice name, struct kl_slice value, int at) {
    size_t known = KL_LEN(fixed_settings);
    for (size_t i = 0; i < KL_LEN(fixed_settings); i++) {
        known = kl_slice_ieq_str(name, fixed_settings[i].name) ? i : known;
    }
    if (kl_slice_eq_str(name, "search_path")) {
        enum kl_rc rc = kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "SET search_path is not available in this version");
        kl_err_hint(p->err, "Run USE namespace to choose where unqualified names are resolved.");
        return rc;
    }
    if (known == KL_LEN(fixed_settings)) {
        enum kl_rc rc = kl_fail_at(
            p->err, KL_E_UNSUPPORTED, at, "SET %.*s is not available in this version", KL_FMT(kl_slice_head(name, 60)));
        bool is_caller = kl_slice_eq_str(name, "role") || kl_slice_eq(kl_slice_head(name, 11), KL_S("request.jwt"));
        if (is_caller) {
            kl_err_hint(
                p->err, "Use EXECUTE AS USER 'alice' (SELECT ..) to run a statement with that user's privileges.");
        } else {
            kl_err_hint(p->err, "Only statement_timeout and lock_timeout can be set.");
        }
        return rc;
    }
    for (size_t v = 0; v < KL_LEN(fixed_settings[known].values) && fixed_settings[known].values[v]; v++) {
        if (same_value(value, fixed_settings[known].values[v])) {
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "%.*s supports only the value %s, not \"%.*s\"", KL_FMT(name),
        fixed_settings[known].values[0], KL_FMT(kl_slice_head(value, 60)));
}

/* Converts a timeout such as 1500, '5s' or '2 min' to milliseconds, the default unit. Returns false if it is invalid or
 * too large. */
static bool timeout_ms(struct kl_slice text, int64_t *ret) {
    static const struct {
        const char *unit;
        int64_t us;
    } units[] = {
        {"", 1000}, {"us", 1}, {"ms", 1000}, {"s", 1000000}, {"min", 60000000}, {"h", 3600000000}, {"d", 86400000000}};
    text = kl_slice_trim(text);
    size_t digits = 0;
    while (digits < text.len && text.ptr[digits] >= '0' && text.ptr[digits] <= '9') {
        digits++;
    }
    int64_t n;
    if (digits > 10 || !kl_parse_i64(kl_slice(text.ptr, digits), &n)) {
        return false;
    }
    struct kl_slice unit = kl_slice_trim(kl_slice_from(text, digits));
    for (size_t i = 0; i < KL_LEN(units); i++) {
        if (kl_slice_eq_str(unit, units[i].unit)) {
            int64_t us;
            /* Round the timeout up to a whole millisecond, because 0 would mean no limit. */
            bool fits = !__builtin_mul_overflow(n, units[i].us, &us);
            *ret = fits ? us / 1000 + (us % 1000 > 0) : 0;
            return fits && *ret <= MAX_TIMEOUT_MS;
        }
    }
    return false;
}

static bool is_timeout(struct kl_slice name) {
    return kl_slice_ieq_str(name, "statement_timeout") || kl_slice_ieq_str(name, "lock_timeout");
}

static enum kl_rc set_timeout(struct kl_parser *p, struct kl_slice value, int at) {
    int64_t ms;
    if (!timeout_ms(value, &ms)) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "%.*s must be a number of milliseconds or a string such as '5s' or '2min', at most %d ms (0 "
            "disables it); got \"%.*s\"",
            KL_FMT(p->plan->name), MAX_TIMEOUT_MS, KL_FMT(kl_slice_head(value, 60)));
    }
    char *text = kl_arena_printf(p->arena, "%lld", (long long)ms);
    p->plan->text = kl_slice_str(text);
    return text ? KL_OK : kl_sql__no_memory(p->err);
}

/* Plans SET x = DEFAULT or RESET x. plan->text becomes empty for statement_timeout, and the fixed value for other known
 * settings. */
static enum kl_rc set_default(struct kl_parser *p, int at) {
    p->plan->text = KL_S("");
    if (is_timeout(p->plan->name) || p->plan->name.len == 0) {
        return KL_OK;
    }
    for (size_t i = 0; i < KL_LEN(fixed_settings); i++) {
        if (kl_slice_ieq_str(p->plan->name, fixed_settings[i].name)) {
            p->plan->text = kl_slice_str(fixed_settings[i].values[0]);
            return KL_OK;
        }
    }
    return set_fixed(p, p->plan->name, KL_S(""), at);
}

/* Plans SET or RESET. SET TRANSACTION accepts the isolation level and DEFERRABLE, which have no effect. */
static enum kl_rc plan_set(struct kl_parser *p, const struct kl_session_statement *s) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SET, p->err));
    kl_sql__start_plan(p, KL_PLAN_SET);
    if (s->read_only != NULL) {
        return kl_sql__unavailable(p->err, "SET TRANSACTION READ ONLY or READ WRITE (specify it in BEGIN)");
    }
    if (s->verb != KL_SESSION_SET) {
        p->plan->name = KL_S("default_transaction_isolation");
        p->plan->text = KL_S("serializable");
        return KL_OK;
    }
    p->plan->name = s->name;                                 /* empty for RESET ALL */
    bool is_stored = p->ctx->dialect == KL_DIALECT_POSTGRES; /* a connection runs its own SET */
    if (is_stored && kl_setting_is_tuning(s->name)) {
        return kl_setting_validate(s->name, s->value, p->arena, &p->plan->text, p->err);
    }
    if (s->value.ptr == NULL) {
        return set_default(p, s->name_position);
    }
    if (is_timeout(s->name)) {
        return s->is_local && !is_stored ? kl_sql__unavailable(p->err, "SET LOCAL over HTTP")
                                         : set_timeout(p, s->value, s->value_position);
    }
    p->plan->text = s->value;
    return set_fixed(p, s->name, s->value, s->name_position);
}

enum kl_rc kl_sql__parse_session(struct kl_parser *p) {
    static const enum kl_plan_kind transaction_kinds[] = {
        [KL_SESSION_BEGIN] = KL_PLAN_BEGIN,
        [KL_SESSION_COMMIT] = KL_PLAN_COMMIT,
        [KL_SESSION_ROLLBACK] = KL_PLAN_ROLLBACK,
        [KL_SESSION_SAVEPOINT] = KL_PLAN_SAVEPOINT,
        [KL_SESSION_RELEASE] = KL_PLAN_RELEASE,
        [KL_SESSION_ROLLBACK_TO] = KL_PLAN_ROLLBACK_TO,
    };
    struct kl_session_statement s;
    KL_TRY(kl_sql__take_session_statement(p, &s));
    if (s.verb >= KL_LEN(transaction_kinds)) {
        return plan_set(p, &s);
    }
    if (s.chains) {
        return kl_sql__unavailable(p->err, s.verb == KL_SESSION_COMMIT ? "COMMIT AND CHAIN" : "ROLLBACK AND CHAIN");
    }
    kl_sql__start_plan(p, transaction_kinds[s.verb]);
    p->plan->name = s.name;
    p->plan->read_only = s.read_only != NULL && strcmp(s.read_only, "on") == 0;
    return KL_OK;
}
