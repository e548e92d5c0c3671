/* The settings of one connection of PostgreSQL's protocol: what SET, SHOW, set_config and current_setting are about.
 *
 * A change is provisional until its transaction commits, and can be taken back to a mark. Names compare without case.
 * A name with a dot is the application's own: it takes any text and means nothing to the server.
 *
 * Any thread: a statement may call set_config wherever it runs. */
#ifndef KL_SQL_SETTINGS_SETTINGS_H
#define KL_SQL_SETTINGS_SETTINGS_H

#include "base/base.h"

#define KL_SETTING_VALUE_MAX 8192 /* bytes */

enum kl_setting_type { KL_SETTING_TEXT, KL_SETTING_BOOL, KL_SETTING_ENUM, KL_SETTING_INTEGER, KL_SETTING_DURATION };
enum kl_setting_flag {
    KL_SETTING_REPORTED = 1,    /* the client is told its value, and each change */
    KL_SETTING_FIXED = 2,       /* no client can set it */
    KL_SETTING_TRANSACTION = 4, /* always local; without a value it is default_<name> */
    KL_SETTING_NAMES = 8,       /* a list of identifiers: SET quotes those that need it */
};
struct kl_setting_def {
    const char *name, *initial;
    enum kl_setting_type type; /* DURATION: milliseconds, shown with a unit */
    unsigned flags;
    const char *values; /* all that it takes, with | between them; NULL: any of its type */
    const char *description;
};
/* All but the application's own, sorted by name. */
extern const struct kl_setting_def kl_setting_list[];
extern const size_t kl_setting_count;
const struct kl_setting_def *kl_setting_find(struct kl_slice name); /* NULL: not in the list */

enum kl_setting_scope {
    KL_SETTING_SERVER,  /* the server's own choice, also of a fixed one; RESET comes back to it */
    KL_SETTING_START,   /* from the start message; RESET comes back to it */
    KL_SETTING_SESSION, /* SET */
    KL_SETTING_LOCAL,   /* SET LOCAL: until the transaction ends */
};
struct kl_settings;
struct kl_settings *kl_settings_new(void);
void kl_settings_free(struct kl_settings *s); /* accepts NULL */
/* value.ptr NULL: RESET. KL_E_NOT_FOUND: no such name. KL_E_INVALID_INPUT, KL_E_UNSUPPORTED: not that value. */
enum kl_rc kl_settings_set(struct kl_settings *s, struct kl_slice name, struct kl_slice value,
    enum kl_setting_scope scope, struct kl_err *err) KL_MUST_CHECK;
/* Returns KL_E_EXEC if this change would make a read-only transaction writable. Callers check this before
 * kl_settings_set once the transaction has run a query or created a savepoint. */
enum kl_rc kl_settings_keep_read_only(
    struct kl_settings *s, struct kl_slice name, struct kl_slice value, struct kl_err *err) KL_MUST_CHECK;
enum kl_rc kl_settings_reset_all(struct kl_settings *s, struct kl_err *err); /* but `role`, as in PostgreSQL */
/* As SHOW gives it, from the arena. KL_E_NOT_FOUND. s NULL: a connection that has set nothing. */
enum kl_rc kl_settings_get(
    struct kl_settings *s, struct kl_slice name, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* Of a DURATION's value. */
int64_t kl_setting_ms(struct kl_slice value);
/* Rises with every change. */
uint64_t kl_settings_version(const struct kl_settings *s);

size_t kl_settings_mark(struct kl_settings *s); /* 0 is the transaction's beginning */
void kl_settings_roll_back(struct kl_settings *s, size_t mark);
void kl_settings_commit(struct kl_settings *s);

/* For another server of the cluster. Decoding replaces all that s had; false: the bytes are damaged. */
void kl_settings_encode(struct kl_settings *s, struct kl_buf *out);
bool kl_settings_decode(struct kl_settings *s, struct kl_slice bytes);

/* ---- inside this folder ---- */
/* Appends the value in its usual spelling. */
enum kl_rc kl_setting__check(
    const struct kl_setting_def *d, struct kl_slice value, struct kl_buf *out, struct kl_err *err);

#endif
