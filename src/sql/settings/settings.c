/* Stores a session's settings as a list of changes. The newest change for a name determines its value.
 *
 *     | set by the server or at startup | committed | current transaction |
 *                                                   ^ n_committed
 *
 * A rollback truncates the list. A commit removes local changes and changes that later ones override. */
#include "sql/settings/settings.h"
#include "sql/settings/migration.h"
#include "types/zone.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#define NAME_MAX_BYTES 128
#define CHANGES_MAX 1000
#define BYTES_MAX ((size_t)64 << 10)

struct kl_setting__change {
    char *name; /* one allocation that holds the name, its NUL terminator and the value */
    const char *value;
    enum kl_setting_scope scope;
    bool is_reported;
    size_t n_marks;   /* the number of unreleased marks directly after this change */
    uint64_t version; /* the store's version after this change */
};

void kl_settings_init(struct kl_settings *s, int64_t statement_timeout_ms, int64_t lock_timeout_ms) {
    *s = (struct kl_settings){.statement_timeout_ms = statement_timeout_ms, .lock_timeout_ms = lock_timeout_ms};
    pthread_mutex_init(&s->lock, NULL);
}

struct kl_settings *kl_settings_new(void) {
    struct kl_settings *s = kl_xmalloc(sizeof *s);
    kl_settings_init(s, 0, 0);
    return s;
}

static void free_change(struct kl_settings *s, struct kl_setting__change *c) {
    s->bytes -= strlen(c->name) + strlen(c->value);
    s->reported_version += c->is_reported;
    free(c->name);
}

static void truncate_changes(struct kl_settings *s, size_t n) {
    while (s->n > n) {
        free_change(s, &s->changes[--s->n]);
        s->version++;
    }
    s->n_pinned = KL_MIN(s->n_pinned, n);
}

void kl_settings_deinit(struct kl_settings *s) {
    truncate_changes(s, 0);
    pthread_mutex_destroy(&s->lock);
    free(s->changes);
}

void kl_settings_free(struct kl_settings *s) {
    if (s != NULL) {
        kl_settings_deinit(s);
        free(s);
    }
}

uint64_t kl_settings_version(const struct kl_settings *s) { return s->version; }

uint64_t kl_settings_reported_version(const struct kl_settings *s) { return 1 + s->reported_version; }

/* ---- reading ---- */

/* Returns the value of the newest change to `name` whose scope is at most `max_scope`, or NULL if there is none. */
static const char *changed_value(const struct kl_settings *s, struct kl_slice name, enum kl_setting_scope max_scope) {
    for (size_t i = s != NULL ? s->n : 0; i-- > 0;) {
        const struct kl_setting__change *c = &s->changes[i];
        size_t name_len = (size_t)(c->value - c->name) - 1;
        if (name_len == name.len && c->scope <= max_scope && kl_slice_ieq_str(name, c->name)) {
            return c->value;
        }
    }
    return NULL;
}

static bool is_set_to(struct kl_settings *s, struct kl_slice name, const char *expected) {
    if (s == NULL) {
        return false;
    }
    pthread_mutex_lock(&s->lock);
    const char *value = changed_value(s, name, KL_SETTING_LOCAL);
    bool matches = value != NULL && strcmp(value, expected) == 0;
    pthread_mutex_unlock(&s->lock);
    return matches;
}

bool kl_settings_all_users(struct kl_settings *s) { return is_set_to(s, KL_S("kalam.users"), "all"); }

bool kl_settings_creates_users(struct kl_settings *s) { return is_set_to(s, KL_S("kalam.create_users"), "on"); }

/* Returns true if `name` is the account that logged in. The caller holds the lock. */
static bool is_login(const struct kl_settings *s, struct kl_slice name) {
    const char *login = changed_value(s, KL_S("session_authorization"), KL_SETTING_SERVER);
    return login != NULL && kl_slice_eq_str(name, login);
}

bool kl_settings_has_role(struct kl_settings *s) {
    if (s == NULL) {
        return false;
    }
    pthread_mutex_lock(&s->lock);
    const char *role = changed_value(s, KL_S("role"), KL_SETTING_LOCAL);
    bool has_role = role != NULL && role[0] != '\0' && strcmp(role, "none") != 0 && !is_login(s, kl_slice_str(role));
    pthread_mutex_unlock(&s->lock);
    return has_role;
}

bool kl_session_is_dump(const struct kl_session *session) {
    return is_set_to(session->settings, KL_S("synchronize_seqscans"), "off") &&
           is_set_to(session->settings, KL_S("search_path"), "");
}

void kl_connection_mark_migration(const struct kl_connection *c) {
    KL_MUST(kl_settings_set(c->settings, KL_S("kalam.migration"), KL_S("on"), KL_SETTING_SERVER, NULL) == KL_OK);
}

bool kl_session_is_migration(const struct kl_session *session) {
    return session->connection != NULL && is_set_to(session->connection->settings, KL_S("kalam.migration"), "on");
}

bool kl_session_has_run_ddl(const struct kl_session *session) {
    return is_set_to(session->settings, KL_S("kalam.after_ddl"), "on");
}

enum kl_rc kl_session_mark_ddl(const struct kl_session *session, struct kl_err *err) {
    if (session->settings == NULL || kl_session_has_run_ddl(session)) {
        return KL_OK;
    }
    return kl_settings_set(session->settings, KL_S("kalam.after_ddl"), KL_S("on"), KL_SETTING_SESSION, err);
}

bool kl_session_discards_history(const struct kl_session *session) {
    return is_set_to(session->settings, KL_S("kalam.discard_history"), "on");
}

bool kl_session_has_set_timeout(const struct kl_session *session) {
    struct kl_settings *s = session->connection != NULL ? session->connection->settings : NULL;
    if (s == NULL) {
        return false;
    }
    const struct kl_slice name = KL_S("statement_timeout");
    pthread_mutex_lock(&s->lock);
    bool has_set = changed_value(s, name, KL_SETTING_LOCAL) != changed_value(s, name, KL_SETTING_START);
    pthread_mutex_unlock(&s->lock);
    return has_set;
}

/* Updates s->time. Returns false if the zone is unknown. The caller holds the lock. */
static bool parse_time_settings(struct kl_settings *s) {
    const char *zone = changed_value(s, KL_S("TimeZone"), KL_SETTING_LOCAL);
    const char *style = changed_value(s, KL_S("IntervalStyle"), KL_SETTING_LOCAL);
    const char *bytes = changed_value(s, KL_S("bytea_output"), KL_SETTING_LOCAL);
    s->time = (struct kl_time_settings){.iso_intervals = style != NULL && strcmp(style, "iso_8601") == 0,
        .escapes_bytes = bytes != NULL && strcmp(bytes, "escape") == 0};
    s->time_version = s->version;
    return zone == NULL || kl_time_set_zone(&s->time, kl_slice_str(zone));
}

struct kl_time_settings kl_session_time(const struct kl_session *session) {
    if (session == NULL || session->connection == NULL || session->connection->settings == NULL) {
        return session != NULL ? session->time : KL_TIME_DEFAULTS;
    }
    struct kl_settings *s = session->connection->settings;
    pthread_mutex_lock(&s->lock);
    if (s->time_version != s->version) {
        parse_time_settings(s);
    }
    struct kl_time_settings time = s->time;
    pthread_mutex_unlock(&s->lock);
    return time;
}

static const char *value_of(const struct kl_settings *s, struct kl_slice name, enum kl_setting_scope max_scope) {
    const struct kl_setting_def *d = kl_setting_find(name);
    const char *value = changed_value(s, name, max_scope);
    if (value == NULL && d != NULL && (d->flags & KL_SETTING_TRANSACTION)) {
        char other[NAME_MAX_BYTES];
        snprintf(other, sizeof other, "default_%s", d->name);
        value = changed_value(s, kl_slice_str(other), KL_SETTING_LOCAL);
    }
    if (value == NULL && d != NULL) {
        return d->initial;
    }
    return value;
}

/* Returns the store's own default for a timeout, or NULL for any other name. Resetting a timeout to that default
 * records an empty value. */
static const int64_t *default_timeout(const struct kl_settings *s, struct kl_slice name) {
    if (s != NULL && kl_slice_ieq_str(name, "statement_timeout")) {
        return &s->statement_timeout_ms;
    }
    return s != NULL && kl_slice_ieq_str(name, "lock_timeout") ? &s->lock_timeout_ms : NULL;
}

bool kl_settings_timeout(struct kl_settings *s, struct kl_slice name, int64_t *ret_ms) {
    pthread_mutex_lock(&s->lock);
    const char *value = changed_value(s, name, KL_SETTING_LOCAL);
    bool is_set = value != NULL && value[0] != '\0';
    *ret_ms = is_set ? kl_setting_ms(kl_slice_str(value)) : *default_timeout(s, name);
    pthread_mutex_unlock(&s->lock);
    return is_set;
}

static enum kl_rc unknown(struct kl_slice name, struct kl_err *err) {
    return kl_fail(
        err, KL_E_NOT_FOUND, "unrecognized configuration parameter \"%.*s\"", KL_FMT(kl_utf8_cut(name, 100)));
}

enum kl_rc kl_settings_get(
    struct kl_settings *s, struct kl_slice name, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    int64_t ms;
    if (default_timeout(s, name) != NULL && !kl_settings_timeout(s, name, &ms)) {
        char storage[32];
        struct kl_buf text = kl_buf_on(storage, sizeof storage);
        kl_setting__put_duration(ms, &text);
        *ret = kl_arena_dup(arena, kl_buf_view(&text));
        return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
    }

    if (s != NULL) {
        pthread_mutex_lock(&s->lock);
    }
    const char *value = value_of(s, name, KL_SETTING_LOCAL);
    struct kl_slice copy = value != NULL ? kl_arena_dup(arena, kl_slice_str(value)) : KL_SLICE_NONE;
    if (s != NULL) {
        pthread_mutex_unlock(&s->lock);
    }
    if (copy.ptr == NULL) {
        return value == NULL ? unknown(name, err) : kl_fail_memory(err);
    }
    *ret = copy;
    return KL_OK;
}

/* ---- changing ---- */

static bool has_capacity(const struct kl_settings *s, size_t bytes) {
    return s->n < CHANGES_MAX && s->bytes + bytes <= BYTES_MAX;
}

static void append(struct kl_settings *s, struct kl_slice name, struct kl_slice value, enum kl_setting_scope scope) {
    char *both = kl_xcalloc(name.len + value.len + 2, 1);
    memcpy(both, name.ptr, name.len);
    memcpy(both + name.len + 1, value.len > 0 ? value.ptr : "", value.len);
    KL_GROW(s->changes, s->cap, s->n + 1);
    const struct kl_setting_def *d = kl_setting_find(name);
    bool is_reported = d != NULL && d->flags & KL_SETTING_REPORTED;
    s->changes[s->n++] = (struct kl_setting__change){both, both + name.len + 1, scope, is_reported, 0, ++s->version};
    s->reported_version += is_reported;
    s->bytes += name.len + value.len;
}

static bool is_read_only(const struct kl_settings *s) {
    return strcmp(value_of(s, KL_S("transaction_read_only"), KL_SETTING_LOCAL), "on") == 0;
}

static void remove_change(struct kl_settings *s, size_t i) {
    free_change(s, &s->changes[i]);
    memmove(&s->changes[i], &s->changes[i + 1], (--s->n - i) * sizeof(*s->changes));
    s->version++;
}

/* Removes the changes before position `end` that a change of this name and scope makes unreachable, so that a trigger
 * can set a parameter for each of many rows. Stops at a mark, because a rollback needs the earlier changes. Returns the
 * number of removed changes. */
static size_t forget_replaced(struct kl_settings *s, size_t end, struct kl_slice name, enum kl_setting_scope scope) {
    const size_t n_before = s->n;
    for (size_t i = end; i-- > KL_MAX(s->n_pinned, s->n_committed) && s->changes[i].n_marks == 0;) {
        if (s->changes[i].scope == scope && kl_slice_ieq_str(name, s->changes[i].name)) {
            remove_change(s, i);
        }
    }
    return n_before - s->n;
}

/* Records a change, or resets the setting to its startup value if value.ptr is NULL. Returns KL_E_TOO_LARGE if the list
 * is full. The caller holds the lock. */
static enum kl_rc change(struct kl_settings *s, struct kl_slice name, struct kl_slice value,
    enum kl_setting_scope scope, struct kl_err *err) {
    bool resets = value.ptr == NULL;
    if (resets) {
        const char *start = default_timeout(s, name) != NULL ? changed_value(s, name, KL_SETTING_START)
                                                             : value_of(s, name, KL_SETTING_START);
        value = kl_slice_str(start != NULL ? start : "");
    }
    if (scope > KL_SETTING_START && kl_slice_ieq_str(name, "default_transaction_read_only") && is_read_only(s)) {
        /* default_transaction_read_only affects only later transactions, so the current one stays read-only. */
        KL_TRY(change(s, KL_S("transaction_read_only"), KL_S("on"), KL_SETTING_LOCAL, err));
    }
    const struct kl_setting__change *last = s->n > s->n_committed ? &s->changes[s->n - 1] : NULL;
    if (last != NULL && last->n_marks == 0 && last->scope == scope && kl_slice_ieq_str(name, last->name) &&
        kl_slice_eq_str(value, last->value)) {
        /* Skip a repeat of the last change, as happens when a query calls set_config for every row. */
        return KL_OK;
    }
    if (!resets && has_capacity(s, name.len + value.len)) { /* RESET ALL iterates over the list */
        forget_replaced(s, s->n, name, scope);
    }
    if (!has_capacity(s, name.len + value.len)) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "too many settings: a session is limited to %d changes with a total size of %zu bytes", CHANGES_MAX,
            BYTES_MAX);
    }
    append(s, name, value, scope);
    s->n_committed = scope <= KL_SETTING_START ? s->n : s->n_committed;
    return KL_OK;
}

/* Changes role or kalam.as_user, so that the latest choice of a user applies. RESET ROLE and SET ROLE NONE end either
 * choice. The caller holds the lock. */
static enum kl_rc choose_user(struct kl_settings *s, struct kl_slice name, struct kl_slice value,
    enum kl_setting_scope scope, struct kl_err *err) {
    const bool is_role = kl_slice_ieq_str(name, "role");
    const char *creates_users = changed_value(s, KL_S("kalam.create_users"), KL_SETTING_LOCAL);
    if (scope > KL_SETTING_START && is_login(s, value) && creates_users != NULL && strcmp(creates_users, "on") == 0) {
        kl_fail(err, KL_E_PERMISSION_DENIED,
            "cannot choose the connection's own account \"%.*s\" as a user while kalam.create_users is on",
            KL_FMT(value));
        kl_err_hint(err, "Add a prefix to the names that users choose. RESET ROLE returns to the account.");
        return KL_E_PERMISSION_DENIED;
    }

    const struct kl_slice other = is_role ? KL_S("kalam.as_user") : KL_S("role");
    if ((is_role || value.len > 0) && changed_value(s, other, KL_SETTING_LOCAL) != NULL) {
        const struct kl_slice no_user = kl_slice_str(kl_setting_find(other)->initial);
        KL_TRY(change(s, other, value.ptr != NULL ? no_user : KL_SLICE_NONE, scope, err));
    }
    return change(s, name, value, scope, err);
}

static bool is_text(struct kl_slice s) { return s.len == 0 || (kl_utf8_valid(s) && !memchr(s.ptr, 0, s.len)); }

static enum kl_rc check_name(struct kl_slice name, const struct kl_setting_def *d, bool by_server, struct kl_err *err) {
    if (d == NULL && (name.len < 3 || name.len > NAME_MAX_BYTES || !memchr(name.ptr, '.', name.len))) {
        return unknown(name, err);
    }
    if (kl_slice_ieq_str(kl_slice_head(name, 8), "plpgsql.")) { /* as a custom setting, it would have no effect */
        return kl_fail(err, KL_E_UNSUPPORTED, "parameter \"%.*s\" is not supported", KL_FMT(name));
    }
    /* the request.jwt settings come only from the login token */
    bool is_claim = kl_slice_ieq_str(kl_slice_head(name, 11), "request.jwt");
    if (is_claim || (d != NULL && (d->flags & KL_SETTING_FIXED) && !by_server)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_CANT_CHANGE_RUNTIME_PARAM, "parameter \"%.*s\" cannot be changed", KL_FMT(name));
    }
    return KL_OK;
}

enum kl_rc kl_settings_set(struct kl_settings *s, struct kl_slice name, struct kl_slice value,
    enum kl_setting_scope scope, struct kl_err *err) {
    const struct kl_setting_def *d = kl_setting_find(name);
    char storage[KL_SETTING_VALUE_MAX + 1];
    struct kl_buf canonical = kl_buf_on(storage, sizeof storage);
    if (!is_text(name) || !is_text(value) || value.len > KL_SETTING_VALUE_MAX) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "setting must be valid UTF-8 text of at most %d bytes", KL_SETTING_VALUE_MAX);
    }
    KL_TRY(check_name(name, d, scope == KL_SETTING_SERVER, err));
    if (d != NULL && value.ptr != NULL) {
        KL_TRY(kl_setting__check(d, value, &canonical, err));
        value = kl_buf_view(&canonical);
    }
    pthread_mutex_lock(&s->lock);
    scope = d != NULL && d->flags & KL_SETTING_TRANSACTION ? KL_SETTING_LOCAL : scope;
    enum kl_rc rc =
        kl_setting_chooses_user(name) ? choose_user(s, name, value, scope, err) : change(s, name, value, scope, err);
    pthread_mutex_unlock(&s->lock);
    return rc;
}

enum kl_rc kl_settings_keep_read_only(
    struct kl_settings *s, struct kl_slice name, struct kl_slice value, struct kl_err *err) {
    char storage[8];
    struct kl_buf canonical = kl_buf_on(storage, sizeof storage);
    if (!kl_slice_ieq_str(name, "transaction_read_only")) {
        return KL_OK;
    }
    if (value.ptr != NULL) {
        KL_TRY(kl_setting__check(kl_setting_find(name), value, &canonical, err));
    }
    pthread_mutex_lock(&s->lock);
    bool becomes_writable = is_read_only(s) && !kl_slice_eq_str(kl_buf_view(&canonical), "on");
    pthread_mutex_unlock(&s->lock);
    if (becomes_writable) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_ACTIVE_SQL_TRANSACTION,
            "transaction read-write mode must be set before any query");
    }
    return KL_OK;
}

enum kl_rc kl_setting_validate(
    struct kl_slice name, struct kl_slice value, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    __attribute__((cleanup(kl_settings_deinit))) struct kl_settings s;
    kl_settings_init(&s, 0, 0);
    KL_TRY(kl_settings_set(&s, name, value, KL_SETTING_SESSION, err));
    return kl_settings_get(&s, name, arena, ret, err);
}

enum kl_rc kl_settings_reset_all(struct kl_settings *s, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&s->lock);
    for (size_t i = 0, n = s->n; i < n && rc == KL_OK; i++) {
        struct kl_slice name = kl_slice_str(s->changes[i].name);
        const struct kl_setting_def *d = kl_setting_find(name);
        bool is_exempt = d != NULL && ((d->flags & KL_SETTING_TRANSACTION) || kl_setting_chooses_user(name));
        bool is_newest = changed_value(s, name, KL_SETTING_LOCAL) == s->changes[i].value;
        if (s->changes[i].scope > KL_SETTING_START && is_newest && !is_exempt) {
            rc = change(s, name, KL_SLICE_NONE, KL_SETTING_SESSION, err);
        }
    }
    pthread_mutex_unlock(&s->lock);
    return rc;
}

/* ---- transactions ---- */

/* Removes the changes that those from `position` onward have replaced. The caller holds the lock. */
static void compact_from(struct kl_settings *s, size_t position) {
    for (size_t i = position; i < s->n; i++) {
        if (s->changes[i].n_marks > 0) {
            return; /* removing a change would move this mark */
        }
    }
    for (size_t i = position; i < s->n; i++) {
        i -= forget_replaced(s, i, kl_slice_str(s->changes[i].name), s->changes[i].scope);
    }
}

size_t kl_settings_mark(struct kl_settings *s) {
    pthread_mutex_lock(&s->lock);
    size_t mark = s->n - s->n_committed;
    if (mark > 0) {
        s->changes[s->n - 1].n_marks++;
    }
    pthread_mutex_unlock(&s->lock);
    return mark;
}

void kl_settings_release(struct kl_settings *s, size_t mark) {
    pthread_mutex_lock(&s->lock);
    const size_t position = s->n_committed + mark;
    if (mark > 0 && position <= s->n && s->changes[position - 1].n_marks > 0) {
        s->changes[position - 1].n_marks--;
        compact_from(s, position);
    }
    pthread_mutex_unlock(&s->lock);
}

void kl_settings_roll_back(struct kl_settings *s, size_t mark) {
    pthread_mutex_lock(&s->lock);
    truncate_changes(s, s->n_committed + mark);
    pthread_mutex_unlock(&s->lock);
}

bool kl_settings__has_changed(struct kl_settings *s, size_t mark, struct kl_slice name) {
    bool has_changed = false;
    pthread_mutex_lock(&s->lock);
    for (size_t i = s->n_committed + mark; i < s->n; i++) {
        has_changed |= kl_slice_ieq_str(name, s->changes[i].name);
    }
    pthread_mutex_unlock(&s->lock);
    return has_changed;
}

bool kl_settings_has_new_path(struct kl_settings *s, uint64_t version) {
    if (s == NULL || s->version == version) {
        return false;
    }
    bool is_new = false;
    pthread_mutex_lock(&s->lock);
    for (size_t i = s->n; !is_new && i-- > 0 && s->changes[i].version > version;) {
        is_new = kl_setting_is_path(kl_slice_str(s->changes[i].name));
    }
    pthread_mutex_unlock(&s->lock);
    return is_new;
}

void kl_settings__roll_back_local(struct kl_settings *s, size_t mark, struct kl_slice name) {
    pthread_mutex_lock(&s->lock);
    for (size_t i = s->n; i-- > s->n_committed + mark;) {
        if (s->changes[i].scope == KL_SETTING_LOCAL && kl_slice_ieq_str(name, s->changes[i].name)) {
            remove_change(s, i);
        }
    }
    pthread_mutex_unlock(&s->lock);
}

static bool is_overridden(const struct kl_settings *s, size_t i) {
    for (size_t k = KL_MAX(i + 1, s->n_committed); k < s->n; k++) {
        if (s->changes[k].scope == KL_SETTING_SESSION &&
            kl_slice_ieq_str(kl_slice_str(s->changes[i].name), s->changes[k].name)) {
            return true;
        }
    }
    return false;
}

void kl_settings_commit(struct kl_settings *s) {
    pthread_mutex_lock(&s->lock);
    if (s->n > s->n_committed) {
        size_t n = 0;
        for (size_t i = 0; i < s->n; i++) {
            struct kl_setting__change c = s->changes[i];
            if (c.scope == KL_SETTING_LOCAL || (c.scope == KL_SETTING_SESSION && is_overridden(s, i))) {
                free_change(s, &c);
            } else {
                s->changes[n++] = c;
            }
        }
        s->n = s->n_committed = s->n_pinned = n;
        s->version++;
    }
    pthread_mutex_unlock(&s->lock);
}

/* ---- serialization: varint n_committed, then for each change a u8 scope and the length-prefixed name and value
 * ---- */

void kl_settings_encode(struct kl_settings *s, struct kl_buf *out) {
    pthread_mutex_lock(&s->lock);
    kl_buf_varint(out, s->n_committed);
    for (size_t i = 0; i < s->n; i++) {
        kl_buf_u8(out, (uint8_t)s->changes[i].scope);
        kl_buf_lstr(out, kl_slice_str(s->changes[i].name));
        kl_buf_lstr(out, kl_slice_str(s->changes[i].value));
    }
    pthread_mutex_unlock(&s->lock);
}

/* Returns true if `r` holds exactly the changes of `s`. The caller holds the lock. */
static bool has_same_changes(const struct kl_settings *s, struct kl_reader r) {
    for (size_t i = 0; i < s->n; i++) {
        const struct kl_setting__change *c = &s->changes[i];
        if (kl_read_u8(&r) != c->scope || !kl_slice_eq_str(kl_read_lstr(&r), c->name) ||
            !kl_slice_eq_str(kl_read_lstr(&r), c->value)) {
            return false;
        }
    }
    return !r.failed && r.ptr == r.end;
}

bool kl_settings_decode(struct kl_settings *s, struct kl_slice bytes) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    uint64_t n_committed = kl_read_varint(&r);
    pthread_mutex_lock(&s->lock);

    /* Most forwarded statements change nothing, and a new version would make the session read all settings again. */
    if (n_committed == s->n_committed && has_same_changes(s, r)) {
        s->n_pinned = s->n;
        pthread_mutex_unlock(&s->lock);
        return true;
    }

    truncate_changes(s, 0);
    while (!r.failed && r.ptr != r.end) {
        uint8_t scope = kl_read_u8(&r);
        struct kl_slice name = kl_read_lstr(&r), value = kl_read_lstr(&r);
        r.failed |=
            scope > KL_SETTING_LOCAL || !is_text(name) || !is_text(value) || !has_capacity(s, name.len + value.len);
        if (!r.failed) {
            append(s, name, value, (enum kl_setting_scope)scope);
        }
    }
    s->n_committed = KL_MIN((size_t)n_committed, s->n);
    s->n_pinned = s->n; /* the other node may have marks */
    r.failed |= !parse_time_settings(s);
    pthread_mutex_unlock(&s->lock);
    return !r.failed;
}

void kl_settings_limit_marks(struct kl_settings *s, size_t mark) {
    pthread_mutex_lock(&s->lock);
    if (s->n_committed + mark < s->n_pinned) {
        s->n_pinned = s->n_committed + mark;
        compact_from(s, s->n_pinned);
    }
    pthread_mutex_unlock(&s->lock);
}
