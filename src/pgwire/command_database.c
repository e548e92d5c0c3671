/* Implements CREATE, ALTER and DROP DATABASE. The session parses them and checks the caller, and its owner passes
 * them to the database manager (sql/settings/created_database.h). */
#include "pgwire/internal.h"
#include "sql/settings/created_database.h"

/* ---- parsing ---- */

static enum kl_rc parse_database_name(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    KL_TRY(kl_pgwire__parse_name(w, arena, ret));
    *ret = kl_utf8_cut(*ret, KL_DATABASE_NAME_MAX);
    return KL_OK;
}

/* Parses the value of an option. ret->ptr is NULL for DEFAULT. */
static enum kl_rc parse_value(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    kl_pgwire__accept_char(w, '=');
    if (kl_pgwire__accept_words(w, "default")) {
        *ret = KL_SLICE_NONE;
        return KL_OK;
    }
    if (w->tok.kind == KL_TOK_STRING) {
        return kl_pgwire__parse_string(w, arena, ret);
    }

    const char *start = w->tok.text.ptr;
    if (!kl_pgwire__accept_char(w, '-') && w->tok.kind != KL_TOK_INT) {
        return kl_pgwire__parse_name(w, arena, ret);
    }
    if (w->tok.kind != KL_TOK_INT) {
        return kl_pgwire__syntax_error(w);
    }
    *ret = kl_slice(start, (size_t)(w->tok.text.ptr + w->tok.text.len - start));
    kl_pgwire__advance(w);
    return KL_OK;
}

/* Returns true if `value` is one of the space-separated `choices`, ignoring case. */
static bool is_choice(struct kl_slice value, const char *choices) {
    for (size_t n; *choices != '\0'; choices += n + (choices[n] == ' ')) {
        n = strcspn(choices, " ");
        if (kl_slice_ieq(value, kl_slice(choices, n))) {
            return true;
        }
    }
    return false;
}

#define C_LOCALES "C POSIX C.UTF-8 C.utf8"
enum { OPTION_OWNER, OPTION_TEMPLATE, OPTION_ALLOW_CONNECTIONS, OPTION_IS_TEMPLATE, OPTION_CONNECTION_LIMIT };
/* PostgreSQL's options, each with the values that describe what every database here does. */
static const struct {
    const char *words, *choices;
} options[] = {[OPTION_OWNER] = {"owner"},
    [OPTION_TEMPLATE] = {"template"},
    [OPTION_ALLOW_CONNECTIONS] = {"allow_connections"},
    [OPTION_IS_TEMPLATE] = {"is_template"},
    [OPTION_CONNECTION_LIMIT] = {"connection limit", "-1"},
    {"encoding", "UTF8 UTF-8 UNICODE 6"},
    {"locale", C_LOCALES},
    {"lc_collate", C_LOCALES},
    {"lc_ctype", C_LOCALES},
    {"locale_provider", "libc"},
    {"strategy", "wal_log file_copy"},
    {"tablespace", "pg_default"},
    {"icu_locale", "DEFAULT"},
    {"collation_version", "DEFAULT"},
    {"oid", "DEFAULT"}};

/* Parses one option of CREATE or ALTER DATABASE. `seen` has a bit for each element of `options`. */
static enum kl_rc parse_option(
    struct kl_pgwire__parser *w, struct kl_arena *arena, unsigned *seen, struct kl_database_request *r) {
    struct kl_pgwire *s = w->session;
    size_t i = 0;
    while (i < KL_LEN(options) && !kl_pgwire__accept_words(w, options[i].words)) {
        i++;
    }
    bool can_alter = i >= OPTION_ALLOW_CONNECTIONS && i <= OPTION_CONNECTION_LIMIT;
    if (i == KL_LEN(options) || (r->action == KL_DATABASE_ALTER && !can_alter)) {
        return kl_pgwire__syntax_error(w);
    }
    if (*seen & 1u << i) {
        return kl_pgwire__fail(s, "42601", "conflicting or redundant options");
    }
    *seen |= 1u << i;

    struct kl_slice value;
    KL_TRY(parse_value(w, arena, &value));
    if (i == OPTION_OWNER) {
        r->owner = value;
    } else if (i == OPTION_TEMPLATE) {
        r->source = kl_utf8_cut(value, KL_DATABASE_NAME_MAX);
    } else if (i == OPTION_ALLOW_CONNECTIONS || i == OPTION_IS_TEMPLATE) {
        bool is_on = is_choice(value, "true on 1"), is_off = is_choice(value, "false off 0");
        if (value.ptr != NULL && !is_on && !is_off) {
            return kl_pgwire__fail(s, "42601", "%s requires a Boolean value", options[i].words);
        }
        uint8_t flag = i == OPTION_IS_TEMPLATE ? KL_DATABASE_IS_TEMPLATE : KL_DATABASE_REJECTS_CONNECTIONS;
        r->changed_flags |= flag;
        if (i == OPTION_IS_TEMPLATE ? is_on : is_off) {
            r->flags |= flag;
        }
    } else if (value.ptr != NULL && !is_choice(value, options[i].choices)) {
        kl_pgwire__fail(s, "0A000", "database option %s = \"%.*s\" is not supported", options[i].words,
            KL_FMT(kl_utf8_cut(value, KL_DATABASE_NAME_MAX)));
        kl_err_hint(kl_pgwire__err(s), "Omit the option, or use one of these values: %s.", options[i].choices);
        return s->rc;
    }
    return KL_OK;
}

/* Parses CREATE DATABASE or ALTER DATABASE. */
static enum kl_rc parse_definition(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_database_request *r) {
    KL_TRY(parse_database_name(w, arena, &r->name));
    if (r->action == KL_DATABASE_ALTER) {
        bool renames = kl_pgwire__accept_words(w, "rename to");
        if (renames || kl_pgwire__accept_words(w, "owner to")) {
            KL_TRY(renames ? parse_database_name(w, arena, &r->new_name) : kl_pgwire__parse_name(w, arena, &r->owner));
            return kl_pgwire__expect_end(w);
        }
        if (is_choice(w->tok.text, "set reset refresh")) {
            return kl_pgwire__fail(w->session, "0A000", "ALTER DATABASE with SET, RESET or REFRESH is not supported");
        }
    }

    kl_pgwire__accept_words(w, "with");
    for (unsigned seen = 0; w->tok.kind != KL_TOK_END;) {
        KL_TRY(parse_option(w, arena, &seen, r));
    }
    return KL_OK;
}

static enum kl_rc parse_drop(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_database_request *r) {
    r->if_exists = kl_pgwire__accept_words(w, "if exists");
    KL_TRY(parse_database_name(w, arena, &r->name));
    if (w->tok.kind == KL_TOK_END) {
        return KL_OK;
    }

    kl_pgwire__accept_words(w, "with");
    r->force = kl_pgwire__accept_char(w, '(') && kl_pgwire__accept_words(w, "force") && kl_pgwire__accept_char(w, ')');
    return r->force ? kl_pgwire__expect_end(w) : kl_pgwire__syntax_error(w);
}

/* ---- execution ---- */

/* Fails unless the session may run the statement now. A rollback could not undo it, so it must run alone. */
static enum kl_rc check_session(struct kl_pgwire *s, const struct kl_pgwire__portal *p) {
    const char *tag = p->result.tag;
    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    bool has_neighbors = p->statement == NULL && s->query.n > 1;
    if (s->transaction.block != KL_PGWIRE__IDLE || s->transaction.has_run || has_neighbors) {
        return kl_pgwire__fail(s, "25001", "%s cannot run inside a transaction block", tag);
    }
    if (c->read_only) {
        return kl_pgwire__fail(s, "25006", "cannot execute %s in a read-only transaction", tag);
    }
    if (!kl_role_is_admin(s->caller.role) || c->role.len > 0) {
        kl_pgwire__fail(s, "42501", "permission denied to run %s", tag);
        kl_err_hint(kl_pgwire__err(s), "Log in with the role dba or system, and do not use SET ROLE or kalam.as_user.");
        return s->rc;
    }

    s->sqlstate = NULL;
    KL_TRY(s->rc = kl_database_require_main(tag, kl_pgwire__err(s)));
    if (s->options.ops->manage_database == NULL || kl_database_manager() == NULL) {
        kl_pgwire__fail(s, "0A000", "%s is not supported in a cluster or in the embedded library", tag);
        kl_err_hint(kl_pgwire__err(s), "Run tests against a standalone server.");
        return s->rc;
    }
    return KL_OK;
}

static void report_result(struct kl_pgwire *s) {
    const struct kl_database_request *r = s->portal->state;
    struct kl_pgwire_result *result = &s->portal->result;
    if (r->rc == KL_E_UNCHANGED) {
        result->notice = kl_slice_str(
            kl_arena_printf(&s->portal->arena, "database \"%.*s\" does not exist, skipping", KL_FMT(r->name)));
    } else if (r->rc != KL_OK) {
        s->rc = r->rc;
        s->sqlstate = NULL;
        *kl_pgwire__err(s) = r->err;
    } else if (r->action == KL_DATABASE_CREATE) {
        result->notice =
            KL_S("this is a test database: HTTP, backups, dumps and erasures cover only the main database");
    }
}

void kl_pgwire__run_database(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct kl_database_request *r = p->state = KL_ARENA_NEW(&p->arena, struct kl_database_request);
    if (r == NULL) {
        kl_pgwire__no_memory(s);
        return;
    }
    bool creates = strcmp(p->text.command->words, "create database") == 0;
    *r = (struct kl_database_request){.action = creates ? KL_DATABASE_CREATE : KL_DATABASE_DROP,
        .caller = s->caller,
        .cancelled = &s->request.request.cancelled};
    if (strcmp(p->text.command->words, "alter database") == 0) {
        r->action = KL_DATABASE_ALTER;
    }
    if ((r->action == KL_DATABASE_DROP ? parse_drop : parse_definition)(w, &p->arena, r) != KL_OK ||
        check_session(s, p) != KL_OK) {
        return;
    }

    kl_pgwire__push_step(s, report_result);
    kl_pgwire__wait(s);
    s->options.ops->manage_database(s->options.ctx, r);
}

void kl_pgwire_database_done(struct kl_pgwire *s) { kl_pgwire__resume(s); }
