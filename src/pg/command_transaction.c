/* Implements BEGIN, COMMIT, ROLLBACK, savepoints and SET TRANSACTION. The modes of a transaction are stored as
 * transaction-local settings. */
#include "pg/internal.h"

#include <stdio.h>
#include <stdlib.h>

#define NO_TRANSACTION "there is no transaction in progress"

/* ---- modes ---- */

enum kl_rc kl_wire__check_mode(struct kl_pg *s, struct kl_slice name, struct kl_slice value) {
    if (s->transaction.has_run) {
        s->rc = kl_settings_keep_read_only(s->connection.settings, name, value, kl_wire__err(s));
    }
    return s->rc;
}

static enum kl_rc set_mode(struct kl_pg *s, const char *prefix, const char *name, const char *value) {
    char setting[64];
    snprintf(setting, sizeof setting, "%s%s", prefix, name);
    KL_TRY(kl_wire__check_mode(s, kl_slice_str(setting), kl_slice_str(value)));
    return s->rc = kl_settings_set(
               s->connection.settings, kl_slice_str(setting), kl_slice_str(value), KL_SETTING_SESSION, kl_wire__err(s));
}

static enum kl_rc parse_isolation(struct kl_wire__parser *w, const char *prefix) {
    static const char *const levels[] = {"read committed", "read uncommitted", "repeatable read", "serializable"};
    const struct kl_wire__transaction *t = &w->session->transaction;
    for (size_t i = 0; i < KL_LEN(levels); i++) {
        if (!kl_wire__accept_words(w, levels[i])) {
            continue;
        }
        if (prefix[0] == '\0' && t->has_run && t->read_committed != (i < 2)) {
            return kl_wire__fail(
                w->session, "25001", "SET TRANSACTION ISOLATION LEVEL must be called before any query");
        }
        return set_mode(w->session, prefix, "transaction_isolation", levels[i]);
    }
    return kl_wire__syntax_error(w);
}

/* Parses a list of transaction modes and applies them. `prefix` is "default_" to set the defaults for later
 * transactions, or empty for the current transaction. */
static enum kl_rc parse_modes(struct kl_wire__parser *w, const char *prefix) {
    static const struct {
        const char *words, *name, *value;
    } modes[] = {{"read only", "transaction_read_only", "on"}, {"read write", "transaction_read_only", "off"},
        {"deferrable", "transaction_deferrable", "on"}, {"not deferrable", "transaction_deferrable", "off"}};
    for (bool first = true; w->tok.kind != KL_TOK_END; first = false) {
        size_t i = 0;
        if (!first) {
            kl_wire__accept_char(w, ',');
        }
        while (i < KL_LEN(modes) && !kl_wire__accept_words(w, modes[i].words)) {
            i++;
        }
        if (i < KL_LEN(modes)) {
            KL_TRY(set_mode(w->session, prefix, modes[i].name, modes[i].value));
        } else if (kl_wire__accept_words(w, "isolation level")) {
            KL_TRY(parse_isolation(w, prefix));
        } else {
            return kl_wire__syntax_error(w);
        }
    }
    return KL_OK;
}

void kl_wire__run_set_transaction(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_pg *s = w->session;
    if (kl_wire__accept_words(w, "snapshot")) {
        kl_wire__fail(s, "0A000", "SET TRANSACTION SNAPSHOT is not supported");
    } else if (parse_modes(w, "") == KL_OK && s->transaction.block == KL_WIRE__IDLE && s->is_last) {
        kl_pg_warn(s, "25P01", "SET TRANSACTION can only be used in transaction blocks");
    }
}

void kl_wire__run_set_characteristics(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    (void)parse_modes(w, "default_");
}

/* ---- BEGIN, COMMIT and ROLLBACK ---- */

static void skip_work_keyword(struct kl_wire__parser *w) {
    if (!kl_wire__accept_words(w, "work")) {
        kl_wire__accept_words(w, "transaction");
    }
}

void kl_wire__run_begin(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_pg *s = w->session;
    skip_work_keyword(w);
    if (parse_modes(w, "") != KL_OK) {
        return;
    }
    if (s->transaction.block == KL_WIRE__BEGUN) {
        kl_pg_warn(s, "25001", "there is already a transaction in progress");
    }
    s->transaction.block = KL_WIRE__BEGUN;
    kl_wire__transaction_start(s);
}

/* The settings that AND CHAIN carries over to the next transaction. save_modes stores their values in the portal's
 * parameters before the old transaction ends. */
static const char *const chained[] = {"transaction_isolation", "transaction_read_only", "transaction_deferrable"};

static void begin_chained(struct kl_pg *s) {
    for (size_t i = 0; i < KL_LEN(chained) && s->rc == KL_OK; i++) {
        set_mode(s, "", chained[i], s->portal->params[i].s);
    }
    s->transaction.block = s->rc == KL_OK ? KL_WIRE__BEGUN : KL_WIRE__IDLE;
    kl_wire__transaction_start(s);
}

static enum kl_rc save_modes(struct kl_pg *s, struct kl_wire__portal *p) {
    struct kl_val *modes = KL_ARENA_ARRAY(&p->arena, struct kl_val, KL_LEN(chained));
    for (size_t i = 0; i < KL_LEN(chained); i++) {
        struct kl_slice value;
        if (modes == NULL ||
            kl_settings_get(s->connection.settings, kl_slice_str(chained[i]), &p->arena, &value, NULL) != KL_OK) {
            return kl_wire__no_memory(s);
        }
        modes[i] = kl_val_text(value);
    }
    p->params = modes;
    return KL_OK;
}

/* Parses the rest of a COMMIT or ROLLBACK statement, and ends the transaction. COMMIT of a failed transaction rolls
 * back. AND CHAIN starts a new transaction with the same modes. */
static void end_transaction(struct kl_wire__parser *w, struct kl_wire__portal *p, bool commit) {
    struct kl_pg *s = w->session;
    enum kl_wire__block block = s->transaction.block;
    if (kl_wire__accept_words(w, "prepared")) {
        kl_wire__fail(s, "0A000", "prepared transactions are not supported");
        return;
    }
    bool chain = !kl_wire__accept_words(w, "and no chain") && kl_wire__accept_words(w, "and chain");
    if (kl_wire__expect_end(w) != KL_OK || (chain && save_modes(s, p) != KL_OK)) {
        return;
    }
    if (block == KL_WIRE__IDLE && chain) {
        kl_wire__fail(s, "25P01", "%s AND CHAIN can only be used in transaction blocks", p->result.tag);
        return;
    }
    if (block == KL_WIRE__IDLE) {
        kl_pg_warn(s, "25P01", NO_TRANSACTION);
    }
    if (chain) {
        kl_wire__push_step(s, begin_chained);
    }
    if (commit && block != KL_WIRE__FAILED) {
        kl_wire__commit(s);
    } else {
        snprintf(p->result.tag, KL_PG_TAG_MAX, "ROLLBACK");
        kl_wire__roll_back(s);
    }
}

void kl_wire__run_commit(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    skip_work_keyword(w);
    end_transaction(w, p, true);
}

/* ---- savepoints: the engine restores rows, and the session restores settings, portals and locks ---- */

/* Parses the savepoint name into s->savepoint, runs the statement in the engine, and then runs the continuation
 * `next`. */
static void run_on_savepoint(
    struct kl_wire__parser *w, struct kl_wire__portal *p, const char *verb, kl_wire__step *next) {
    struct kl_pg *s = w->session;
    struct kl_wire__parser named = *w;
    if (kl_wire__accept_words(&named, "savepoint") && named.tok.kind != KL_TOK_END) {
        *w = named;
    }
    struct kl_tok name = w->tok;
    if (kl_wire__parse_name(w, &p->arena, &s->savepoint) != KL_OK || kl_wire__expect_end(w) != KL_OK) {
        return;
    }
    if (s->transaction.block == KL_WIRE__IDLE) {
        kl_wire__fail(s, "25P01", "%s can only be used in transaction blocks", verb);
        return;
    }
    s->savepoint = kl_sql__name(&name, &p->arena); /* normalize the name the same way as the engine */
    if (s->savepoint.ptr == NULL || s->savepoint.len > 255) {
        kl_wire__fail(s, "42622", "savepoint name exceeds the limit of 255 bytes");
        return;
    }
    kl_wire__push_step(s, next);
    kl_wire__exec(s, p);
}

static void add_savepoint(struct kl_pg *s) {
    if (s->rc == KL_OK) { /* the engine accepted the savepoint, so its limit also bounds this list */
        struct kl_wire__savepoint *top = kl_xcalloc(1, sizeof *top + s->savepoint.len + 1);
        top->below = s->transaction.savepoints;
        top->settings = kl_settings_mark(s->connection.settings);
        top->serial = s->serial;
        memcpy(top->name, s->savepoint.ptr, s->savepoint.len);
        s->transaction.savepoints = top;
    }
}

/* Returns the newest savepoint named s->savepoint, or NULL if the engine rejected the statement. */
static struct kl_wire__savepoint *find_savepoint(struct kl_pg *s) {
    struct kl_wire__savepoint *at = s->rc == KL_OK ? s->transaction.savepoints : NULL;
    while (at != NULL && !kl_slice_eq_str(s->savepoint, at->name)) {
        at = at->below;
    }
    return at;
}

static void release_savepoint(struct kl_pg *s) {
    struct kl_wire__savepoint *at = find_savepoint(s);
    if (at != NULL) {
        kl_wire__drop_savepoints(s, at->below);
    }
}

static void roll_back_to_savepoint(struct kl_pg *s) {
    struct kl_wire__savepoint *at = find_savepoint(s);
    if (at != NULL) {
        kl_wire__drop_savepoints(s, at);
        kl_settings_roll_back(s->connection.settings, at->settings);
        kl_wire__portals_close_since(s, at->serial);
        kl_wire__unlock_since(s, at->serial);
        s->transaction.block = KL_WIRE__BEGUN;
        s->transaction.has_error = false;
    }
}

void kl_wire__run_savepoint(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    run_on_savepoint(w, p, "SAVEPOINT", add_savepoint);
}

void kl_wire__run_release(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    run_on_savepoint(w, p, "RELEASE SAVEPOINT", release_savepoint);
}

void kl_wire__run_rollback(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    skip_work_keyword(w);
    if (kl_wire__accept_words(w, "to")) {
        run_on_savepoint(w, p, "ROLLBACK TO SAVEPOINT", roll_back_to_savepoint);
    } else {
        end_transaction(w, p, false);
    }
}
