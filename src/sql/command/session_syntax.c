/* Parses transaction control and the statements about settings. See session_syntax.h. */
#include "sql/command/session_syntax.h"

#include "sql/command/parse.h"
#include "sql/func/func.h"
#include "sql/settings/settings.h"

#define DOTTED_NAME_BYTES 200 /* length after which a setting's name accepts no further part */

/* ---- transactions ---- */

static void skip_work(struct kl_parser *p) {
    if (!kl_sql__take(p, "work")) {
        kl_sql__take(p, "transaction");
    }
}

static enum kl_rc take_isolation_level(struct kl_parser *p, const char **ret) {
    static const char *const levels[] = {"read committed", "read uncommitted", "repeatable read", "serializable"};
    for (size_t i = 0; i < KL_LEN(levels); i++) {
        if (kl_sql__take(p, levels[i])) {
            *ret = levels[i];
            return KL_OK;
        }
    }
    return kl_sql__syntax_error(p);
}

/* Consumes transaction modes up to the end of the statement. Commas between them are optional. */
static enum kl_rc take_modes(struct kl_parser *p, struct kl_session_statement *s) {
    for (bool is_first = true; p->tok.kind != KL_TOK_END && p->tok.punct != ';'; is_first = false) {
        if (!is_first) {
            kl_sql__take_punct(p, ',');
        }
        if (kl_sql__take(p, "isolation level")) {
            KL_TRY(take_isolation_level(p, &s->isolation));
        } else if (kl_sql__take(p, "read only")) {
            s->read_only = "on";
        } else if (kl_sql__take(p, "read write")) {
            s->read_only = "off";
        } else if (kl_sql__take(p, "deferrable")) {
            s->deferrable = "on";
        } else {
            KL_TRY(kl_sql__need(p, "not deferrable"));
            s->deferrable = "off";
        }
    }
    return KL_OK;
}

static enum kl_rc take_begin(struct kl_parser *p, struct kl_session_statement *s) {
    skip_work(p);
    return take_modes(p, s);
}

static enum kl_rc take_start(struct kl_parser *p, struct kl_session_statement *s) {
    KL_TRY(kl_sql__need(p, "transaction"));
    return take_modes(p, s);
}

/* Consumes [SAVEPOINT] name. The name may itself be "savepoint". */
static enum kl_rc take_savepoint(struct kl_parser *p, struct kl_session_statement *s) {
    struct kl_parser after = *p;
    if (s->verb != KL_SESSION_SAVEPOINT && kl_sql__take(&after, "savepoint") && after.tok.kind != KL_TOK_END) {
        *p = after;
    }
    return kl_sql__tok_body(&p->tok).len > 0 ? kl_sql__take_name(p, &s->name) : kl_sql__syntax_error(p);
}

/* Consumes the rest of COMMIT or ROLLBACK, including ROLLBACK TO. */
static enum kl_rc take_end(struct kl_parser *p, struct kl_session_statement *s) {
    if (kl_sql__take(p, "prepared")) {
        return kl_sql__unavailable(p->err, s->verb == KL_SESSION_COMMIT ? "COMMIT PREPARED" : "ROLLBACK PREPARED");
    }
    skip_work(p);
    if (s->verb == KL_SESSION_ROLLBACK && kl_sql__take(p, "to")) {
        s->verb = KL_SESSION_ROLLBACK_TO;
        return take_savepoint(p, s);
    }
    s->chains = !kl_sql__take(p, "and no chain") && kl_sql__take(p, "and chain");
    return KL_OK;
}

/* ---- settings ---- */

/* Consumes keywords, unless they start a dotted name. */
static bool take_undotted(struct kl_parser *p, const char *words) {
    struct kl_parser after = *p;
    if (!kl_sql__take(&after, words) || after.tok.punct == '.') {
        return false;
    }
    *p = after;
    return true;
}

/* Consumes a setting name that has special syntax, such as TIME ZONE, and that SET accepts without = or TO. Returns the
 * setting's real name, or NULL if there is no match. */
static const char *take_special_name(struct kl_parser *p) {
    static const struct {
        const char *words, *name;
    } special[] = {{"time zone", "timezone"}, {"transaction isolation level", "transaction_isolation"},
        {"session authorization", "session_authorization"}, {"names", "client_encoding"}, {"schema", "search_path"},
        {"role", "role"}, {"xml option", "xmloption"}};
    for (size_t i = 0; i < KL_LEN(special); i++) {
        if (take_undotted(p, special[i].words)) {
            return special[i].name;
        }
    }
    return NULL;
}

static enum kl_rc take_identifier(struct kl_parser *p, struct kl_slice *ret) {
    return kl_sql__tok_body(&p->tok).len > 0 ? kl_sql__take_spelled_name(p, ret) : kl_sql__syntax_error(p);
}

static enum kl_rc take_dotted_name(struct kl_parser *p, struct kl_slice *ret) {
    KL_TRY(take_identifier(p, ret));
    while (ret->len < DOTTED_NAME_BYTES && kl_sql__take_punct(p, '.')) {
        struct kl_slice part;
        KL_TRY(take_identifier(p, &part));
        *ret = kl_slice_str(kl_arena_printf(p->arena, "%.*s.%.*s", KL_FMT(*ret), KL_FMT(part)));
        KL_TRY_ALLOC(ret->ptr != NULL, p->err);
    }
    return KL_OK;
}

/* Consumes the operand of RESET or SHOW. */
static enum kl_rc take_name_or_all(struct kl_parser *p, struct kl_session_statement *s) {
    s->name = kl_slice_str(take_special_name(p));
    return s->name.ptr != NULL || kl_sql__take(p, "all") ? KL_OK : take_dotted_name(p, &s->name);
}

/* Consumes one item of a setting's value (a number, an identifier or a string), and appends it to `out`. If `is_name`
 * is set, the item is quoted as an identifier where necessary. */
static enum kl_rc take_item(struct kl_parser *p, bool is_name, struct kl_buf *out) {
    if (kl_sql__take_op(p, "-")) {
        kl_buf_putc(out, '-');
    } else {
        kl_sql__take_op(p, "+");
    }
    struct kl_slice item = p->tok.text;
    if (p->tok.kind == KL_TOK_INT || p->tok.kind == KL_TOK_NUMBER) {
        kl_sql__advance(p);
    } else if (p->tok.kind == KL_TOK_STRING || (p->tok.kind == KL_TOK_PARAM && p->plan != NULL)) {
        KL_TRY(kl_sql__take_string(p, &item));
    } else {
        KL_TRY(take_identifier(p, &item));
    }
    if (is_name) {
        kl_sql_quote_ident(item, out);
    } else {
        kl_buf_slice(out, item);
    }
    return KL_OK;
}

/* Consumes the value of SET, which can be a list, and stores it as one string that starts with `sign`. */
static enum kl_rc take_value(struct kl_parser *p, const char *sign, struct kl_session_statement *s) {
    char storage[KL_SETTING_VALUE_MAX + 1];
    struct kl_buf value = kl_buf_on(storage, sizeof storage);
    const struct kl_setting_def *setting = kl_setting_find(s->name);
    bool is_interval = kl_slice_eq_str(s->name, "timezone") && kl_sql__take(p, "interval");
    const char *prefix = is_interval ? "interval '" : sign;
    do {
        kl_buf_puts(&value, prefix);
        KL_TRY(take_item(p, setting != NULL && (setting->flags & KL_SETTING_NAMES), &value));
        prefix = ", ";
    } while (!value.failed && kl_sql__take_punct(p, ','));
    if (is_interval) {
        bool counts_hours = !kl_sql__take(p, "hour to minute") && kl_sql__take(p, "hour");
        kl_buf_puts(&value, counts_hours ? " hours'" : "'");
    }
    if (value.failed) {
        return kl_fail(p->err, KL_E_INVALID_INPUT, "setting value exceeds the limit of %d bytes", KL_SETTING_VALUE_MAX);
    }
    s->value = kl_arena_dup(p->arena, kl_buf_view(&value));
    return s->value.ptr != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes the rest of SET or SET TRANSACTION. */
static enum kl_rc take_set(struct kl_parser *p, struct kl_session_statement *s) {
    struct kl_parser ahead = *p;
    s->is_local = take_undotted(p, "local");
    if (!s->is_local && !kl_sql__take(&ahead, "session authorization")) {
        take_undotted(p, "session");
    }
    if (take_undotted(p, "transaction")) {
        s->verb = KL_SESSION_SET_TRANSACTION;
        return kl_sql__take(p, "snapshot") ? kl_sql__unavailable(p->err, "SET TRANSACTION SNAPSHOT") : take_modes(p, s);
    }
    s->name = kl_slice_str(take_special_name(p));
    bool is_special = s->name.ptr != NULL;
    if (!is_special) {
        KL_TRY(take_dotted_name(p, &s->name));
    }
    bool is_negative = kl_sql__take_op(p, "=-"); /* the lexer reads this part of `SET x=-1` as one operator */
    if (!is_negative && !kl_sql__take_op(p, "=") && !kl_sql__take(p, "to") && !is_special) {
        return kl_sql__syntax_error(p);
    }
    s->value_position = kl_sql__here(p);
    bool resets = !is_negative && (kl_sql__take(p, "default") || (is_special && kl_sql__take(p, "local")));
    return resets ? KL_OK : take_value(p, is_negative ? "-" : "", s);
}

/* The names of listings are plural or have several words, so an unknown name counts as a setting only if it is
 * qualified, or is a single word with an underscore. */
bool kl_sql_shows_setting(struct kl_slice sql) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, sql, NULL);
    kl_sql__advance(&p);
    struct kl_slice first = kl_sql__tok_body(&p.tok);
    if (take_special_name(&p) != NULL || kl_sql__take(&p, "all") || kl_setting_find(first) != NULL) {
        return true;
    }
    bool has_underscore = first.len > 0 && memchr(first.ptr, '_', first.len) != NULL;
    kl_sql__advance(&p);
    return p.tok.punct == '.' || (has_underscore && p.tok.kind == KL_TOK_END);
}

/* ---- statements ---- */

enum kl_rc kl_sql__take_session_statement(struct kl_parser *p, struct kl_session_statement *ret) {
    static const struct {
        const char *words;
        enum kl_session_verb verb;
        enum kl_rc (*take_rest)(struct kl_parser *p, struct kl_session_statement *s);
    } forms[] = {
        {"begin", KL_SESSION_BEGIN, take_begin},
        {"commit", KL_SESSION_COMMIT, take_end},
        {"start", KL_SESSION_BEGIN, take_start},
        {"end", KL_SESSION_COMMIT, take_end},
        {"rollback", KL_SESSION_ROLLBACK, take_end},
        {"abort", KL_SESSION_ROLLBACK, take_end},
        {"savepoint", KL_SESSION_SAVEPOINT, take_savepoint},
        {"release", KL_SESSION_RELEASE, take_savepoint},
        {"set session characteristics as transaction", KL_SESSION_SET_CHARACTERISTICS, take_modes},
        {"set", KL_SESSION_SET, take_set},
        {"reset", KL_SESSION_SET, take_name_or_all},
        {"show", KL_SESSION_SHOW, take_name_or_all},
    };
    kl_sql__scan_init(&p->scan, p->stmt);
    kl_sql__advance(p);
    for (size_t i = 0; i < KL_LEN(forms); i++) {
        if (kl_sql__take(p, forms[i].words)) {
            *ret = (struct kl_session_statement){.verb = forms[i].verb, .name_position = kl_sql__here(p)};
            KL_TRY(forms[i].take_rest(p, ret));
            return kl_sql__need_end(p);
        }
    }
    return kl_sql__syntax_error(p);
}

enum kl_rc kl_sql_parse_session_statement(
    struct kl_slice sql, struct kl_arena *arena, struct kl_session_statement *ret, struct kl_err *err) {
    return kl_sql__take_session_statement(&(struct kl_parser){.stmt = sql, .arena = arena, .err = err}, ret);
}
