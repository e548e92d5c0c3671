/* The settings of one session, as used by SET, SHOW, set_config and current_setting. The store belongs to a PostgreSQL
 * protocol connection, or else to a request (request/settings.h).
 *
 * A change is provisional until its transaction commits, and can be rolled back to a mark. Names are case-insensitive.
 * An unknown name that contains a dot is a custom setting of the application: it accepts any string and has no effect
 * on the server.
 *
 * All functions are thread-safe, because a statement can call set_config on whichever thread runs it. */
#ifndef KL_SQL_SETTINGS_SETTINGS_H
#define KL_SQL_SETTINGS_SETTINGS_H

#include "auth/auth.h"

#include <pthread.h>

#define KL_SETTING_VALUE_MAX 8192 /* maximum length of a value in bytes */

enum kl_setting_type {
    KL_SETTING_TEXT,
    KL_SETTING_BOOL,
    KL_SETTING_ENUM,
    KL_SETTING_INTEGER,
    KL_SETTING_DURATION,
    KL_SETTING_FRACTION /* a real number from 0 to 1 */
};
enum kl_setting_flag {
    KL_SETTING_REPORTED = 1,    /* the value and each change to it are reported to the client */
    KL_SETTING_FIXED = 2,       /* clients cannot change the value */
    KL_SETTING_TRANSACTION = 4, /* the setting is local to the transaction, and takes its default from default_<name> */
    KL_SETTING_NAMES = 8,       /* the value is a list of identifiers, which SET quotes where necessary */
    KL_SETTING_HTTP = 16,       /* SET accepts the name over HTTP; see kl_setting_check_http */
};
struct kl_setting_def {
    const char *name, *initial;
    enum kl_setting_type type; /* a DURATION is in milliseconds and is displayed with a unit */
    unsigned flags;
    const char *values; /* allowed values separated by |, or NULL to allow any value of the type */
    const char *description;
};
/* The built-in settings, sorted by name. Custom settings are not included. */
extern const struct kl_setting_def kl_setting_list[];
extern const size_t kl_setting_count;
/* Returns the built-in setting with this name, or NULL. */
const struct kl_setting_def *kl_setting_find(struct kl_slice name);
/* Returns true for a setting that only tunes PostgreSQL or pgvector, and has no effect here. */
bool kl_setting_is_tuning(struct kl_slice name);
/* Returns true for a setting that stored code can change, because it does not affect the running statement. As in
 * PostgreSQL, that is true of statement_timeout. */
bool kl_setting_is_allowed_in_routine(struct kl_slice name);
/* Returns true for search_path. */
static inline bool kl_setting_is_path(struct kl_slice name) { return kl_slice_ieq_str(name, "search_path"); }
/* Returns true for role and kalam.as_user. Choosing a user with one of them clears the other. */
static inline bool kl_setting_chooses_user(struct kl_slice name) {
    return kl_slice_ieq_str(name, "role") || kl_slice_ieq_str(name, "kalam.as_user");
}
/* Checks a value for SET over HTTP, which accepts any timeout or isolation level, and otherwise only the default.
 * Appends the canonical spelling to `out`. */
enum kl_rc kl_setting_check_http(
    const struct kl_setting_def *d, struct kl_slice value, struct kl_buf *out, struct kl_err *err);

enum kl_setting_scope {
    KL_SETTING_SERVER,  /* set by the server, even if clients cannot change it; RESET restores this value */
    KL_SETTING_START,   /* set in the startup message; RESET restores this value */
    KL_SETTING_SESSION, /* set with SET */
    KL_SETTING_LOCAL,   /* set with SET LOCAL; lasts until the end of the transaction */
};
/* All fields are private. */
struct kl_settings {
    pthread_mutex_t lock;               /* protects all fields except the atomic ones */
    struct kl_setting__change *changes; /* NULL until the first change */
    size_t n, cap, n_committed, bytes;
    size_t n_pinned; /* up to this position, the list may have marks that n_marks does not count */
    _Atomic uint64_t version, reported_version;
    struct kl_time_settings time; /* the parsed values as of time_version */
    uint64_t time_version;
    int64_t statement_timeout_ms, lock_timeout_ms; /* the defaults */
};
/* Initializes a store with the defaults of the two timeouts. Allocates nothing. */
void kl_settings_init(struct kl_settings *s, int64_t statement_timeout_ms, int64_t lock_timeout_ms);
void kl_settings_deinit(struct kl_settings *s); /* Frees the changes. */
/* Creates settings that all have their default values. The caller frees them with kl_settings_free. */
struct kl_settings *kl_settings_new(void);
void kl_settings_free(struct kl_settings *s); /* Frees the settings. Accepts NULL. */
/* Sets a setting to a copy of `value`, or resets it if value.ptr is NULL. Returns KL_E_NOT_FOUND for an unknown name,
 * KL_E_INVALID_INPUT for an invalid value, KL_E_EXEC if the setting cannot be changed, and KL_E_TOO_LARGE if the
 * session has too many changes. */
enum kl_rc kl_settings_set(struct kl_settings *s, struct kl_slice name, struct kl_slice value,
    enum kl_setting_scope scope, struct kl_err *err);
/* Returns KL_E_EXEC if this change would make a read-only transaction writable. Callers check this before
 * kl_settings_set once the transaction has run a query or created a savepoint. */
enum kl_rc kl_settings_keep_read_only(
    struct kl_settings *s, struct kl_slice name, struct kl_slice value, struct kl_err *err);
/* Implements RESET ALL. As in PostgreSQL, the chosen user and the transaction_* settings are not reset. */
enum kl_rc kl_settings_reset_all(struct kl_settings *s, struct kl_err *err);
/* Returns the value of a setting as SHOW displays it, copied into the arena, or KL_E_NOT_FOUND for an unknown name. If
 * `s` is NULL, returns the default value. */
enum kl_rc kl_settings_get(
    struct kl_settings *s, struct kl_slice name, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* Stores the value of statement_timeout or lock_timeout in *ret_ms. Returns false if it is unchanged or was reset. */
bool kl_settings_timeout(struct kl_settings *s, struct kl_slice name, int64_t *ret_ms);
/* Returns the current TimeZone and IntervalStyle of a session. Accepts NULL. */
struct kl_time_settings kl_session_time(const struct kl_session *session);
/* Returns true if kalam.users is 'all'. Accepts NULL. */
bool kl_settings_all_users(struct kl_settings *s);
/* Returns true if kalam.create_users is on. Accepts NULL. */
bool kl_settings_creates_users(struct kl_settings *s);
/* Returns true if `role` names another account than the one that logged in. Accepts NULL. */
bool kl_settings_has_role(struct kl_settings *s);
/* Returns true if the session has the settings that pg_dump makes before its first query. Its application_name is not
 * reliable, because users can change it. */
bool kl_session_is_dump(const struct kl_session *session);
/* Returns the error that SET would raise, or else the value as SHOW would display it, copied into the arena. A `value`
 * whose ptr is NULL stands for the default. */
enum kl_rc kl_setting_validate(
    struct kl_slice name, struct kl_slice value, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* Parses the value of a DURATION setting into milliseconds. Returns -1 if it is invalid. */
int64_t kl_setting_ms(struct kl_slice value);
/* Returns a counter that increases with every change to the settings. */
uint64_t kl_settings_version(const struct kl_settings *s);
/* Returns true if a change of search_path since that version is still in effect. Accepts NULL. */
bool kl_settings_has_new_path(struct kl_settings *s, uint64_t version);
/* Returns a positive counter that increases with every change to a setting that has KL_SETTING_REPORTED. */
uint64_t kl_settings_reported_version(const struct kl_settings *s);

/* Returns a savepoint (a mark) for kl_settings_roll_back. The mark 0 is the start of the transaction. */
size_t kl_settings_mark(struct kl_settings *s);
/* Discards the changes that the current transaction has made since the mark. */
void kl_settings_roll_back(struct kl_settings *s, size_t mark);
/* Keeps the changes since a mark, to which the caller will no longer roll back. Frees the values that only this mark
 * has needed. Does nothing for a mark that a rollback or a commit has removed. */
void kl_settings_release(struct kl_settings *s, size_t mark);
/* Ends the transaction: makes its session-level changes permanent and discards its local changes. */
void kl_settings_commit(struct kl_settings *s);

/* Serializes the settings, including uncommitted changes, for another node of the cluster. */
void kl_settings_encode(struct kl_settings *s, struct kl_buf *out);
/* Replaces all settings in `s` with those that kl_settings_encode has serialized. Returns false if the data is
 * corrupt, or names a time zone that this node does not have. */
bool kl_settings_decode(struct kl_settings *s, struct kl_slice bytes);
/* Declares the newest mark that was valid when the settings were encoded, so that later changes can be replaced. */
void kl_settings_limit_marks(struct kl_settings *s, size_t mark);

/* ---- the SET clauses of functions ---- */

/* The SET clauses of one call. Their values count as changes at `mark`. They are not copied into the store, because
 * inlined functions, policies and subscriptions have none, and so that a call allocates nothing. */
struct kl_clauses {
    const char *const *items; /* "name=value"; a later one overrides an earlier one */
    size_t n;
    bool in_policy;       /* a policy makes the call; it ignores the clauses of all other calls */
    bool is_inlined;      /* the binder is inlining the function, and puts the values into the plan */
    bool runs_statements; /* the body needs a host, as it does to change search_path */
    /* set by kl_clauses_enter */
    const struct kl_clauses *outer;
    size_t mark;
};
/* Makes c the innermost clauses of a session. c must stay valid until kl_clauses_leave. */
void kl_clauses_enter(struct kl_clauses *c, struct kl_session *session);
/* Reverts kl_clauses_enter, and rolls the parameters of the clauses back to the mark. As in PostgreSQL, other
 * parameters keep their new values, and so does one that was changed for the whole session. */
void kl_clauses_leave(const struct kl_clauses *c, struct kl_session *session);
/* Returns the name of the parameter that an item of kl_clauses sets. */
static inline struct kl_slice kl_clause_name(const char *item) { return kl_slice(item, strcspn(item, "=")); }
/* Returns the value of such an item as SHOW would display it, copied into the arena. */
enum kl_rc kl_clause_value(const char *item, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);

/* Returns the store that an expression reads, or NULL for the defaults. A policy sees only that of a trusted account's
 * connection, because other callers could choose the value that it tests. Accepts NULL. */
struct kl_settings *kl_session_settings(const struct kl_session *session, bool in_policy);
/* Returns the item of the SET clause that determines a parameter for an expression, or NULL. Accepts NULL. */
const char *kl_session_clause(const struct kl_session *session, bool in_policy, struct kl_slice name);
/* Returns true if a running function has a SET clause for search_path, which ends a local change when it returns. */
bool kl_session_restores_path(const struct kl_session *session);
/* Returns true if search_path has changed since the session's namespace was chosen, so that a routine must bind its
 * next statement with kl_sql_follow_path. This is never the case in a policy. Accepts NULL. */
bool kl_session_has_new_path(const struct kl_session *session);
/* Works like kl_settings_get for an expression, and applies the SET clauses. */
enum kl_rc kl_session_setting(const struct kl_session *session, bool in_policy, struct kl_slice name,
    struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);

/* ---- internal to this directory ---- */
/* Validates a value and appends its canonical spelling to `out`. Returns KL_E_INVALID_INPUT if the setting does not
 * allow the value. */
enum kl_rc kl_setting__check(
    const struct kl_setting_def *d, struct kl_slice value, struct kl_buf *out, struct kl_err *err);
/* Appends a duration as SHOW displays it. */
void kl_setting__put_duration(int64_t ms, struct kl_buf *out);
/* Returns true if the transaction has changed a setting since the mark. */
bool kl_settings__has_changed(struct kl_settings *s, size_t mark, struct kl_slice name);
/* Discards the local changes of one setting since the newest mark. */
void kl_settings__roll_back_local(struct kl_settings *s, size_t mark, struct kl_slice name);

#endif
