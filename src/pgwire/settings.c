/* Caches and reports the settings (sql/settings/) that affect a session. They are parsed again only after a setting has
 * changed. */
#include "pgwire/internal.h"

#define PATH_MAX_NAMES 32

/* Returns the value of a setting, allocated in s->current.arena. This cannot fail, because settings are too small to
 * exhaust that arena. */
static struct kl_slice value_of(struct kl_pgwire *s, const char *name) {
    struct kl_slice value;
    KL_MUST(kl_settings_get(s->connection.settings, kl_slice_str(name), &s->current.arena, &value, NULL) == KL_OK);
    return value;
}

/* Parses search_path into c->path. Skips $user, pg_catalog, pg_temp and names that are too long, and maps public to the
 * default namespace. */
static void read_path(struct kl_pgwire__current *c, struct kl_slice path) {
    struct kl_lexer scan;
    struct kl_tok t;
    c->path = KL_ARENA_ARRAY(&c->arena, struct kl_slice, PATH_MAX_NAMES);
    c->n_path = 0;
    kl_sql__scan_init(&scan, path);
    for (kl_sql__scan(&scan, &t); t.kind != KL_TOK_END && c->n_path < PATH_MAX_NAMES; kl_sql__scan(&scan, &t)) {
        struct kl_slice name = t.kind == KL_TOK_WORD || t.kind == KL_TOK_IDENT ? kl_sql__name(&t, &c->arena) : KL_S("");
        if (name.len > 0 && name.len <= 64 && !kl_slice_eq_str(name, "$user") && !kl_slice_eq_str(name, "pg_catalog") &&
            !kl_slice_eq_str(name, "pg_temp")) {
            c->path[c->n_path++] = kl_slice_eq_str(name, "public") ? KL_S("default") : name;
        }
    }
}

/* Returns the effective statement timeout. As with HTTP, only administrators may exceed the server's limit. */
static int64_t allowed_timeout_ms(const struct kl_pgwire *s, int64_t requested_ms) {
    int64_t max_ms = s->options.statement_timeout_ms;
    bool is_unlimited = max_ms == 0 || kl_role_is_admin(s->caller.role);
    return is_unlimited || (requested_ms > 0 && requested_ms < max_ms) ? requested_ms : max_ms;
}

const struct kl_pgwire__current *kl_pgwire__current(struct kl_pgwire *s) {
    struct kl_pgwire__current *c = &s->current;
    uint64_t version = kl_settings_version(s->connection.settings);
    if (c->version == version) {
        return c;
    }
    c->version = version;
    kl_arena_reset(&c->arena);
    struct kl_slice role = value_of(s, "role"), path = value_of(s, "search_path");
    struct kl_slice level = value_of(s, "transaction_isolation"), messages = value_of(s, "client_min_messages");
    uint64_t names = kl_slice_hash(path) + kl_settings_all_users(s->connection.settings);
    s->changes += names != c->names;
    c->names = names;
    c->has_set_role = kl_settings_has_role(s->connection.settings);
    c->role = c->has_set_role ? role : value_of(s, "kalam.as_user");
    read_path(c, path);
    c->read_committed = kl_slice_starts_with(level, KL_S("read "));
    c->read_only = kl_slice_eq_str(value_of(s, "transaction_read_only"), "on");
    c->creates_users = kl_settings_creates_users(s->connection.settings);
    c->warnings = !kl_slice_eq_str(messages, "error");
    c->notices = c->warnings && !kl_slice_eq_str(messages, "warning");
    c->statement_timeout_ms = allowed_timeout_ms(s, kl_setting_ms(value_of(s, "statement_timeout")));
    c->lock_timeout_ms = kl_setting_ms(value_of(s, "lock_timeout"));
    c->idle_ms = kl_setting_ms(value_of(s, "idle_session_timeout"));
    c->idle_in_transaction_ms = kl_setting_ms(value_of(s, "idle_in_transaction_session_timeout"));
    return c;
}

/* The last namespace in the path is returned without checking that it exists, because the current transaction may have
 * created it. */
struct kl_slice kl_pgwire__namespace(struct kl_pgwire *s) {
    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    for (size_t i = 0; i < c->n_path; i++) {
        if (i + 1 == c->n_path || s->options.ops->has_namespace(s->options.ctx, c->path[i])) {
            return c->path[i];
        }
    }
    return KL_S("default");
}

void kl_pgwire__report_settings(struct kl_pgwire *s) {
    kl_pgwire__current(s);
    uint64_t version = kl_settings_reported_version(s->connection.settings);
    if (s->reported_version == version) {
        return;
    }
    bool all = s->reported_version == 0;
    s->reported_version = version;
    for (size_t i = 0, n = 0; i < kl_setting_count; i++) {
        const struct kl_setting_def *d = &kl_setting_list[i];
        if (!(d->flags & KL_SETTING_REPORTED)) {
            continue;
        }
        KL_ASSERT(n < KL_LEN(s->reported));
        struct kl_slice value = value_of(s, d->name);
        if (all || s->reported[n] != kl_slice_hash(value)) {
            size_t at = kl_pgwire__begin_message(&s->out, 'S');
            kl_pgwire__put_string(&s->out, kl_slice_str(d->name));
            kl_pgwire__put_string(&s->out, value);
            kl_pgwire__end_message(&s->out, at);
        }
        s->reported[n++] = kl_slice_hash(value);
    }
}
