/* Parses the statements that manage agent tokens. The engine checks whose tokens the caller may manage.
 *
 *   CREATE TOKEN 'name' [FOR USER 'alice'] [WITH (SCOPE = 'read, write', EXPIRES = '30 days' | 'never',
 *     NAMESPACE = 'app', MAX_READS = 100000 | NULL, MAX_WRITES = 10000 | NULL)]
 *   ALTER TOKEN 'name or id' [FOR USER 'alice'] KEEP CHANGES [UNTIL time] | SET (MAX_READS = .., MAX_WRITES = ..)
 *   DROP TOKEN [IF EXISTS] 'name or id' [FOR USER 'alice'] */
#include "sql/bind/search_path.h"
#include "sql/command/parse_time.h"
#include "sql/plan/token.h"

#define DEFAULT_DAYS 90
#define DEFAULT_READS 100000
#define DEFAULT_WRITES 10000

enum option { MAX_READS, MAX_WRITES, SCOPE, EXPIRES, NAMESPACE };

/* Starts a token plan of this kind, and consumes 'name' [FOR USER 'alice']. */
static enum kl_rc take_token(struct kl_parser *p, enum kl_plan_kind kind) {
    kl_sql__start_plan(p, kind);
    struct kl_plan_token *t = p->plan->token = KL_ARENA_NEW(p->arena, struct kl_plan_token);
    KL_TRY_ALLOC(t != NULL, p->err);
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &p->plan->name));
    if (kind != KL_PLAN_CREATE_TOKEN && kl_agent_id_of(p->plan->name).len > 0) {
        /* a token may also be identified by its secret, for example after a leak */
        p->plan->name = kl_agent_id_of(p->plan->name);
    }
    struct kl_slice name = p->plan->name;
    bool is_plain = name.len > 0 && name.len <= KL_AGENT_NAME_MAX && kl_utf8_valid(name);
    for (size_t i = 0; is_plain && i < name.len; i++) {
        is_plain = (unsigned char)name.ptr[i] >= ' ' && name.ptr[i] != 0x7f;
    }
    if (!is_plain) {
        return kl_fail_at(p->err, KL_E_INVALID_INPUT, at,
            "a token name must have 1 to %d bytes and no control characters", KL_AGENT_NAME_MAX);
    }
    if (kind == KL_PLAN_CREATE_TOKEN && kl_agent_is_id(name)) {
        return kl_fail_at(p->err, KL_E_INVALID_INPUT, at,
            "a token name cannot consist of 16 hexadecimal digits, because it would be mistaken for a token ID");
    }
    if (!kl_sql__take(p, "for user")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__take_text(p, &t->user));
    return kl_user_id_check(t->user, p->err);
}

static enum kl_rc take_limit(struct kl_parser *p, const char *name, uint64_t *ret) {
    int64_t rows = 0;
    enum kl_rc rc = kl_sql__take(p, "null") ? KL_OK : kl_sql__take_count(p, name, 1, INT64_MAX / 2, &rows);
    if (rc != KL_OK) {
        kl_err_hint(p->err, "Set %s to a number of rows per hour, or to NULL for no limit.", name);
    }
    *ret = (uint64_t)rows;
    return rc;
}

/* Consumes the value of EXPIRES, a duration or 'never'. Sets *ret_us to the wall-clock time of expiration, or to 0 for
 * 'never'. */
static enum kl_rc take_expiry(struct kl_parser *p, int64_t *ret_us) {
    struct kl_slice text;
    struct kl_interval lifetime;
    int at = kl_sql__here(p);
    int64_t now_us = kl_clock_wall_us();
    KL_TRY(kl_sql__take_string(p, &text));
    if (kl_slice_ieq_str(text, "never")) {
        *ret_us = 0;
        return KL_OK;
    }
    bool is_later = kl_sql__parse_duration(text, &lifetime) && kl_timestamp_add(now_us, lifetime, ret_us) == KL_OK &&
                    *ret_us > now_us;
    if (is_later) {
        return KL_OK;
    }
    return kl_fail_at(
        p->err, KL_E_INVALID_INPUT, at, "EXPIRES must be a duration, such as '12 hours' or '30 days', or 'never'");
}

/* Consumes the value of one token option into plan->token. */
static enum kl_rc take_value(struct kl_parser *p, enum option option) {
    struct kl_plan_token *t = p->plan->token;
    struct kl_slice text;
    int at = kl_sql__here(p);
    switch (option) {
    case MAX_READS:
        t->set_max_reads = true;
        return take_limit(p, "MAX_READS", &t->max_reads);
    case MAX_WRITES:
        t->set_max_writes = true;
        return take_limit(p, "MAX_WRITES", &t->max_writes);
    case SCOPE:
        KL_TRY(kl_sql__take_string(p, &text));
        return kl_agent_scopes_parse(text, &t->scopes, p->err);
    case EXPIRES:
        return take_expiry(p, &t->expires_us);
    case NAMESPACE:
        t->is_restricted = true;
        KL_TRY(kl_sql__take_text(p, &t->ns));
        if (kl_cat_namespace(p->ctx->cat, kl_cat_resolve_namespace(p->ctx->cat, t->ns)) != NULL) {
            return KL_OK;
        }
        return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, at,
            "Namespace '%.*s' does not exist", KL_FMT(kl_utf8_cut(t->ns, 100)));
    }
    KL_UNREACHABLE();
}

/* Consumes a token's option list, (name = value, ..). Accepts only the options that `enum option` lists up to and
 * including `last`, each at most once. */
static enum kl_rc take_options(struct kl_parser *p, enum option last) {
    static const char *const names[] = {"max_reads", "max_writes", "scope", "expires", "namespace"};
    unsigned seen = 0;
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        int at = kl_sql__here(p);
        unsigned i = 0;
        while (i <= last && !kl_sql__take_identifier(p, names[i])) {
            i++;
        }
        if (i > last) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s",
                last == NAMESPACE
                    ? "unknown token option; expected SCOPE, EXPIRES, NAMESPACE, MAX_READS or MAX_WRITES"
                    : "ALTER TOKEN can only set MAX_READS and MAX_WRITES; create a new token to change other options");
        }
        if (seen & 1u << i) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "option %s is specified twice", names[i]);
        }
        seen |= 1u << i;
        KL_TRY(kl_sql__need_op(p, "="));
        KL_TRY(take_value(p, (enum option)i));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_create_token(struct kl_parser *p) {
    KL_TRY(take_token(p, KL_PLAN_CREATE_TOKEN));
    struct kl_plan_token *t = p->plan->token;
    t->ns = kl_sql_current_namespace(p->ctx->cat, p->ctx->session);
    t->scopes = KL_AGENT_READ | KL_AGENT_WRITE;
    t->expires_us = kl_clock_wall_us() + DEFAULT_DAYS * KL_US_PER_DAY;
    t->max_reads = DEFAULT_READS;
    t->max_writes = DEFAULT_WRITES;
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_options(p, NAMESPACE));
    }
    KL_TRY(kl_sql__plan_dup(p->plan, kl_cat_resolve_namespace(p->ctx->cat, t->ns), &t->ns, p->err));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_alter_token(struct kl_parser *p) {
    KL_TRY(take_token(p, KL_PLAN_ALTER_TOKEN));
    struct kl_plan_token *t = p->plan->token;
    t->keep_changes = kl_sql__take(p, "keep changes");
    if (t->keep_changes) {
        t->until_us = INT64_MAX;
        if (kl_sql__take(p, "until")) {
            KL_TRY(kl_sql__take_timestamp(p, &t->until_us));
        }
    } else {
        KL_TRY(kl_sql__need(p, "set"));
        KL_TRY(take_options(p, MAX_WRITES));
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_token(struct kl_parser *p) {
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_token(p, KL_PLAN_DROP_TOKEN));
    return kl_sql__need_end(p);
}
