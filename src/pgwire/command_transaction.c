/* Implements BEGIN, COMMIT, ROLLBACK, savepoints and SET TRANSACTION. The modes of a transaction are stored as
 * transaction-local settings. */
#include "pgwire/internal.h"

#include <stdio.h>
#include <stdlib.h>

#define NO_TRANSACTION "there is no transaction in progress"

/* ---- modes ---- */

enum kl_rc kl_pgwire__check_mode(struct kl_pgwire *s, struct kl_slice name, struct kl_slice value) {
    if (s->transaction.has_run) {
        s->rc = kl_settings_keep_read_only(s->connection.settings, name, value, kl_pgwire__err(s));
    }
    return s->rc;
}

static enum kl_rc set_mode(struct kl_pgwire *s, const char *prefix, const char *name, const char *value) {
    if (value == NULL) {
        return KL_OK;
    }
    char setting[64];
    snprintf(setting, sizeof setting, "%s%s", prefix, name);
    KL_TRY(kl_pgwire__check_mode(s, kl_slice_str(setting), kl_slice_str(value)));
    return s->rc = kl_settings_set(s->connection.settings, kl_slice_str(setting), kl_slice_str(value),
               KL_SETTING_SESSION, kl_pgwire__err(s));
}

enum kl_rc kl_pgwire__set_modes(struct kl_pgwire *s, const struct kl_session_statement *modes) {
    bool sets_defaults = modes->verb == KL_SESSION_SET_CHARACTERISTICS;
    const char *prefix = sets_defaults ? "default_" : "";
    if (modes->isolation != NULL && !sets_defaults && s->transaction.has_run &&
        s->transaction.read_committed != kl_slice_starts_with(kl_slice_str(modes->isolation), KL_S("read "))) {
        return kl_pgwire__fail(s, "25001", "SET TRANSACTION ISOLATION LEVEL must be called before any query");
    }
    KL_TRY(set_mode(s, prefix, "transaction_isolation", modes->isolation));
    KL_TRY(set_mode(s, prefix, "transaction_read_only", modes->read_only));
    return set_mode(s, prefix, "transaction_deferrable", modes->deferrable);
}

/* ---- BEGIN, COMMIT and ROLLBACK ---- */

static void begin_transaction(struct kl_pgwire *s, const struct kl_session_statement *modes) {
    if (kl_pgwire__set_modes(s, modes) != KL_OK) {
        return;
    }
    if (s->transaction.block == KL_PGWIRE__BEGUN) {
        kl_pgwire_warn(s, "25001", "there is already a transaction in progress");
    }
    s->transaction.block = KL_PGWIRE__BEGUN;
    kl_pgwire__transaction_start(s);
}

/* The settings that AND CHAIN carries over to the next transaction. save_modes stores their values in the portal's
 * parameters before the old transaction ends. */
static const char *const chained[] = {"transaction_isolation", "transaction_read_only", "transaction_deferrable"};

static void begin_chained(struct kl_pgwire *s) {
    for (size_t i = 0; i < KL_LEN(chained) && s->rc == KL_OK; i++) {
        /* The result is also in s->rc. */
        (void)set_mode(s, "", chained[i], s->portal->params[i].s);
    }
    s->transaction.block = s->rc == KL_OK ? KL_PGWIRE__BEGUN : KL_PGWIRE__IDLE;
    kl_pgwire__transaction_start(s);
}

static enum kl_rc save_modes(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    struct kl_val *modes = KL_ARENA_ARRAY(&p->arena, struct kl_val, KL_LEN(chained));
    for (size_t i = 0; i < KL_LEN(chained); i++) {
        struct kl_slice value;
        if (modes == NULL ||
            kl_settings_get(s->connection.settings, kl_slice_str(chained[i]), &p->arena, &value, NULL) != KL_OK) {
            return kl_pgwire__no_memory(s);
        }
        modes[i] = kl_val_text(value);
    }
    p->params = modes;
    return KL_OK;
}

/* Ends the transaction. COMMIT of a failed transaction rolls back. AND CHAIN starts a new one with the same modes. */
static void end_transaction(struct kl_pgwire *s, struct kl_pgwire__portal *p, bool commit, bool chain) {
    enum kl_pgwire__block block = s->transaction.block;
    if (chain && save_modes(s, p) != KL_OK) {
        return;
    }
    if (block == KL_PGWIRE__IDLE && chain) {
        kl_pgwire__fail(s, "25P01", "%s AND CHAIN can only be used in transaction blocks", p->result.tag);
        return;
    }
    if (block == KL_PGWIRE__IDLE) {
        kl_pgwire_warn(s, "25P01", NO_TRANSACTION);
    }
    if (chain) {
        kl_pgwire__push_step(s, begin_chained);
    }
    if (commit && block != KL_PGWIRE__FAILED) {
        kl_pgwire__commit(s);
    } else {
        snprintf(p->result.tag, KL_PGWIRE_TAG_MAX, "ROLLBACK");
        kl_pgwire__roll_back(s);
    }
}

/* ---- savepoints: the engine restores rows, and the session restores settings, portals and locks ---- */

/* Stores the name in s->savepoint, runs the statement in the engine, and then runs the continuation `next`. */
static void run_on_savepoint(
    struct kl_pgwire *s, struct kl_pgwire__portal *p, struct kl_slice name, const char *verb, kl_pgwire__step *next) {
    if (s->transaction.block == KL_PGWIRE__IDLE) {
        kl_pgwire__fail(s, "25P01", "%s can only be used in transaction blocks", verb);
        return;
    }
    s->savepoint = name;
    if (name.len > 255) {
        kl_pgwire__fail(s, "42622", "savepoint name exceeds the limit of 255 bytes");
        return;
    }
    kl_pgwire__push_step(s, next);
    kl_pgwire__exec(s, p);
}

static void add_savepoint(struct kl_pgwire *s) {
    if (s->rc == KL_OK) { /* the engine accepted the savepoint, so its limit also bounds this list */
        struct kl_pgwire__savepoint *top = kl_xcalloc(1, sizeof *top + s->savepoint.len + 1);
        top->below = s->transaction.savepoints;
        top->settings = kl_settings_mark(s->connection.settings);
        top->serial = s->serial;
        top->read_only = kl_pgwire__current(s)->read_only;
        memcpy(top->name, s->savepoint.ptr, s->savepoint.len);
        s->transaction.savepoints = top;
    }
}

/* Returns the newest savepoint named s->savepoint, or NULL if the engine rejected the statement. */
static struct kl_pgwire__savepoint *find_savepoint(struct kl_pgwire *s) {
    struct kl_pgwire__savepoint *at = s->rc == KL_OK ? s->transaction.savepoints : NULL;
    while (at != NULL && !kl_slice_eq_str(s->savepoint, at->name)) {
        at = at->below;
    }
    return at;
}

static void release_savepoint(struct kl_pgwire *s) {
    struct kl_pgwire__savepoint *at = find_savepoint(s);
    if (at != NULL) {
        if (at->read_only != kl_pgwire__current(s)->read_only) {
            s->rc = kl_settings_set(s->connection.settings, KL_S("transaction_read_only"),
                kl_slice_str(at->read_only ? "on" : "off"), KL_SETTING_LOCAL, kl_pgwire__err(s));
        }
        kl_pgwire__drop_savepoints(s, at->below);
    }
}

static void roll_back_to_savepoint(struct kl_pgwire *s) {
    struct kl_pgwire__savepoint *at = find_savepoint(s);
    if (at != NULL) {
        kl_pgwire__drop_savepoints(s, at);
        kl_settings_roll_back(s->connection.settings, at->settings);
        kl_pgwire__portals_close_since(s, at->serial);
        kl_pgwire__unlock_since(s, at->serial);
        s->transaction.block = KL_PGWIRE__BEGUN;
        s->transaction.has_error = false;
    }
}

void kl_pgwire__run_transaction(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct kl_session_statement statement;
    if (kl_pgwire__parse_session(w, &p->arena, &statement) != KL_OK) {
        return;
    }
    switch (statement.verb) {
    case KL_SESSION_BEGIN:
        begin_transaction(s, &statement);
        break;
    case KL_SESSION_SAVEPOINT:
        run_on_savepoint(s, p, statement.name, "SAVEPOINT", add_savepoint);
        break;
    case KL_SESSION_RELEASE:
        run_on_savepoint(s, p, statement.name, "RELEASE SAVEPOINT", release_savepoint);
        break;
    case KL_SESSION_ROLLBACK_TO:
        run_on_savepoint(s, p, statement.name, "ROLLBACK TO SAVEPOINT", roll_back_to_savepoint);
        break;
    default:
        end_transaction(s, p, statement.verb == KL_SESSION_COMMIT, statement.chains);
    }
}
