/* Implements SET, RESET, SHOW and DISCARD. */
#include "pgwire/internal.h"

#include <stdio.h>

/* ---- SET and RESET ---- */

/* Changes a setting, or resets it if value.ptr is NULL. Handles the special rules for session_authorization, role and
 * the transaction modes. */
static void apply(struct kl_pgwire *s, struct kl_slice name, struct kl_slice value, enum kl_setting_scope scope) {
    if (kl_slice_ieq_str(name, "session_authorization")) {
        if (value.ptr != NULL && !kl_slice_eq(value, s->caller.user)) {
            kl_pgwire__fail(s, "42501", "permission denied to set session authorization");
            kl_err_hint(kl_pgwire__err(s), "Use SET ROLE to run statements as another user.");
            return;
        }
        name = KL_S("role");
        value = KL_SLICE_NONE;
    }
    if (kl_pgwire__check_mode(s, name, value) != KL_OK) {
        return;
    }
    s->rc = kl_settings_set(s->connection.settings, name, value, scope, kl_pgwire__err(s));
    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    const struct kl_pgwire__transaction *t = &s->transaction;
    if (s->rc == KL_OK && kl_slice_ieq_str(name, "transaction_isolation") && t->has_run &&
        t->read_committed != c->read_committed) {
        kl_pgwire__fail(s, "25001", "SET TRANSACTION ISOLATION LEVEL must be called before any query");
    } else if (s->rc == KL_OK && kl_setting_chooses_user(name) && c->role.len > 0) {
        kl_pgwire__check_role(s);
    }
}

/* Returns true if the statement sets the role to a quoted "none", which is probably the name of a user. */
static bool sets_quoted_none(const struct kl_session_statement *set, struct kl_slice sql) {
    if (!kl_slice_ieq_str(set->name, "role") || !kl_slice_eq_str(set->value, "none")) {
        return false;
    }
    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, sql);
    do {
        kl_sql__scan(&lexer, &t);
    } while (t.kind != KL_TOK_END && t.kind != KL_TOK_BAD && !kl_slice_ieq_str(t.text, "none"));
    return t.kind != KL_TOK_WORD;
}

/* Returns false for SET CONSTRAINTS, which the engine runs. */
bool kl_pgwire__is_set(struct kl_pgwire__parser *w) { return !kl_pgwire__accept_words(w, "constraints"); }

void kl_pgwire__run_set(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire *s = w->session;
    struct kl_session_statement set;
    if (kl_pgwire__parse_session(w, &p->arena, &set) != KL_OK) {
        return;
    }
    bool is_alone = s->transaction.block == KL_PGWIRE__IDLE && s->is_last;
    if (set.verb != KL_SESSION_SET) {
        if (kl_pgwire__set_modes(s, &set) == KL_OK && set.verb == KL_SESSION_SET_TRANSACTION && is_alone) {
            kl_pgwire_warn(s, "25P01", "SET TRANSACTION can only be used in transaction blocks");
        }
    } else if (set.name.ptr == NULL) {
        s->rc = kl_settings_reset_all(s->connection.settings, kl_pgwire__err(s));
    } else if (kl_pgwire__current(s)->creates_users && sets_quoted_none(&set, p->text.sql)) {
        kl_pgwire__fail(s, "42501", "SET ROLE cannot choose a user named \"none\"");
        kl_err_hint(kl_pgwire__err(s), "Choose the user with kalam.as_user. RESET ROLE returns to the account.");
    } else {
        if (set.is_local && is_alone) {
            kl_pgwire_warn(s, "25P01", "SET LOCAL can only be used in transaction blocks");
        }
        apply(s, set.name, set.value, set.is_local ? KL_SETTING_LOCAL : KL_SETTING_SESSION);
    }
}

/* ---- DISCARD ---- */

static void discard_all(struct kl_pgwire *s) {
    if (s->transaction.block != KL_PGWIRE__IDLE) {
        kl_pgwire__fail(s, "25001", "DISCARD ALL cannot run inside a transaction block");
        return;
    }
    kl_pgwire__portals_close(s);
    kl_pgwire__statements_close(s);
    kl_pgwire__unlisten(s, KL_SLICE_NONE);
    kl_pgwire__unlock_session(s);
    s->rc = kl_settings_reset_all(s->connection.settings, kl_pgwire__err(s));
    if (s->rc == KL_OK) {
        apply(s, KL_S("role"), KL_SLICE_NONE, KL_SETTING_SESSION);
    }
}

/* DISCARD PLANS does nothing, because a session has no plans of its own. DISCARD TEMP only detaches the temporary
 * namespace; the engine drops temporary tables that belong to no connection. */
void kl_pgwire__run_discard(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    static const char *const kinds[] = {"ALL", "PLANS", "SEQUENCES", "TEMP", "TEMPORARY"};
    size_t i = 0;
    while (i < KL_LEN(kinds) && !kl_pgwire__accept_words(w, kinds[i])) {
        i++;
    }
    if (i == KL_LEN(kinds)) {
        kl_pgwire__syntax_error(w);
    } else if (kl_pgwire__expect_end(w) == KL_OK) {
        snprintf(p->result.tag, sizeof p->result.tag, "DISCARD %s", kinds[KL_MIN(i, (size_t)3)]);
        if (i == 0) {
            discard_all(w->session);
        }
        if (w->session->rc == KL_OK && (i == 0 || i == 2)) {
            w->session->connection.last_ids = (struct kl_last_ids){0};
        }
        if (w->session->rc == KL_OK && (i == 0 || i > 2)) {
            w->session->connection.temporary = 0;
        }
    }
}

/* ---- SHOW ---- */

/* The engine runs SHOW TABLES and the other listings. */
bool kl_pgwire__is_show(struct kl_pgwire__parser *w) { return kl_sql_shows_setting(kl_pgwire__sql(w)); }

enum kl_rc kl_pgwire__describe_show(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    static const char *const show_all_columns[] = {"name", "setting", "description"};
    struct kl_sink_col *cols = KL_ARENA_ARRAY(arena, struct kl_sink_col, KL_LEN(show_all_columns));
    struct kl_session_statement statement;
    KL_TRY(kl_pgwire__parse_session(w, arena, &statement));
    bool all = statement.name.ptr == NULL;
    if (cols == NULL) {
        return kl_pgwire__no_memory(w->session);
    }
    for (size_t i = 0; i < KL_LEN(show_all_columns); i++) {
        cols[i] = (struct kl_sink_col){.name = kl_slice_str(show_all_columns[i]), .type.id = KL_T_TEXT};
    }
    if (!all) {
        cols[0].name = statement.name;
    }
    const struct kl_setting_def *d = kl_setting_find(cols[0].name);
    cols[0].name = d != NULL ? kl_slice_str(d->name) : cols[0].name;
    ret->has_rows = true;
    ret->cols = cols;
    ret->n_cols = all ? KL_LEN(show_all_columns) : 1;
    return KL_OK;
}

/* Writes the result of SHOW: the value of one setting, or one row per setting for SHOW ALL. */
static enum kl_rc show(struct kl_pgwire *s, struct kl_pgwire__portal *p, const struct kl_description *d) {
    struct kl_sink *sink = &p->result.sink;
    struct kl_err *err = kl_pgwire__err(s);
    struct kl_slice value;
    KL_TRY(sink->begin(sink, d->cols, d->n_cols, err));
    if (d->n_cols == 1) {
        KL_TRY(kl_settings_get(s->connection.settings, d->cols[0].name, &p->arena, &value, err));
        return sink->row(sink, (struct kl_val[]){kl_val_text(value)}, err);
    }
    for (const struct kl_setting_def *one = kl_setting_list; one < kl_setting_list + kl_setting_count; one++) {
        struct kl_slice name = kl_slice_str(one->name);
        KL_TRY(kl_settings_get(s->connection.settings, name, &p->arena, &value, err));
        const struct kl_val row[] = {
            kl_val_text(name), kl_val_text(value), kl_val_text(kl_slice_str(one->description))};
        KL_TRY(sink->row(sink, row, err));
    }
    return KL_OK;
}

void kl_pgwire__run_show(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_description d = {0};
    if (kl_pgwire__describe_show(w, &p->arena, &d) == KL_OK) {
        w->session->rc = show(w->session, p, &d);
    }
}
