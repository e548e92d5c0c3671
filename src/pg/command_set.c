/* Implements SET, RESET, SHOW and DISCARD. */
#include "pg/internal.h"

#include <stdio.h>

/* ---- names and values ---- */

/* Consumes a setting name that has special syntax, such as TIME ZONE, and that SET accepts without = or TO. Returns the
 * setting's real name, or NULL if there is no match. */
static const char *accept_special_name(struct kl_wire__parser *w) {
    static const struct {
        const char *words, *name;
    } special[] = {{"time zone", "TimeZone"}, {"transaction isolation level", "transaction_isolation"},
        {"session authorization", "session_authorization"}, {"names", "client_encoding"}, {"schema", "search_path"},
        {"role", "role"}, {"xml option", "xmloption"}};
    for (size_t i = 0; i < KL_LEN(special); i++) {
        struct kl_wire__parser after = *w;
        if (kl_wire__accept_words(&after, special[i].words) && after.tok.punct != '.') {
            *w = after;
            return special[i].name;
        }
    }
    return NULL;
}

/* Parses the name of a setting, which is a special keyword sequence or a dotted name. */
static enum kl_rc parse_setting_name(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = kl_slice_str(accept_special_name(w));
    if (ret->ptr != NULL) {
        return KL_OK;
    }
    KL_TRY(kl_wire__parse_name(w, arena, ret));
    while (ret->len < 200 && kl_wire__accept_char(w, '.')) {
        struct kl_slice part;
        KL_TRY(kl_wire__parse_name(w, arena, &part));
        *ret = kl_slice_str(kl_arena_printf(arena, "%.*s.%.*s", KL_FMT(*ret), KL_FMT(part)));
        if (ret->ptr == NULL) {
            return kl_wire__no_memory(w->session);
        }
    }
    return KL_OK;
}

static void put_identifier(struct kl_slice name, struct kl_buf *out) {
    bool plain = name.len > 0 && !(name.ptr[0] >= '0' && name.ptr[0] <= '9');
    for (size_t i = 0; i < name.len; i++) {
        char c = name.ptr[i];
        plain = plain && ((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_');
    }
    if (plain) {
        kl_buf_slice(out, name);
    } else {
        kl_wire__put_name(out, name);
    }
}

/* Parses one item of a setting's value (a number, an identifier or a string), and appends it to `out`. If `is_name` is
 * set, the item is quoted as an identifier where necessary. */
static enum kl_rc parse_item(struct kl_wire__parser *w, struct kl_arena *arena, bool is_name, struct kl_buf *out) {
    struct kl_slice item;
    if (kl_wire__accept_char(w, '-')) {
        kl_buf_putc(out, '-');
    } else {
        kl_wire__accept_char(w, '+');
    }
    if (w->tok.kind == KL_TOK_INT || w->tok.kind == KL_TOK_NUMBER) {
        item = w->tok.text;
        kl_wire__advance(w);
    } else if (w->tok.kind == KL_TOK_STRING) {
        if (kl_sql__string(&w->tok, arena, &item) != KL_OK) {
            return kl_wire__syntax_error(w);
        }
        kl_wire__advance(w);
    } else {
        KL_TRY(kl_wire__parse_name(w, arena, &item));
    }
    if (is_name) {
        put_identifier(item, out);
    } else {
        kl_buf_slice(out, item);
    }
    return KL_OK;
}

/* Parses the value of SET, which can be a list, and appends its text to `out`. */
static enum kl_rc parse_value(
    struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice name, struct kl_buf *out) {
    const struct kl_setting_def *d = kl_setting_find(name);
    bool is_interval = kl_slice_eq_str(name, "TimeZone") && kl_wire__accept_words(w, "interval");
    KL_TRY(parse_item(w, arena, d != NULL && (d->flags & KL_SETTING_NAMES), out));
    while (!out->failed && kl_wire__accept_char(w, ',')) {
        kl_buf_puts(out, ", ");
        KL_TRY(parse_item(w, arena, d != NULL && (d->flags & KL_SETTING_NAMES), out));
    }
    if (is_interval && !kl_wire__accept_words(w, "hour to minute")) {
        kl_wire__accept_words(w, "hour");
    }
    return out->failed
               ? kl_wire__fail(w->session, "22023", "setting value exceeds the limit of %d bytes", KL_SETTING_VALUE_MAX)
               : KL_OK;
}

/* ---- SET and RESET ---- */

/* Changes a setting, or resets it if value.ptr is NULL. Handles the special rules for session_authorization, role and
 * the transaction modes. */
static void apply(struct kl_pg *s, struct kl_slice name, struct kl_slice value, enum kl_setting_scope scope) {
    if (kl_slice_ieq_str(name, "session_authorization")) {
        if (value.ptr != NULL && !kl_slice_eq(value, s->caller.user)) {
            kl_wire__fail(s, "42501", "permission denied to set session authorization");
            kl_err_hint(kl_wire__err(s), "Use SET ROLE to run statements as another user.");
            return;
        }
        name = KL_S("role");
        value = KL_SLICE_NONE;
    }
    if (kl_wire__check_mode(s, name, value) != KL_OK) {
        return;
    }
    s->rc = kl_settings_set(s->connection.settings, name, value, scope, kl_wire__err(s));
    const struct kl_wire__current *c = kl_wire__current(s);
    const struct kl_wire__transaction *t = &s->transaction;
    if (s->rc == KL_OK && kl_slice_ieq_str(name, "transaction_isolation") && t->has_run &&
        t->read_committed != c->read_committed) {
        kl_wire__fail(s, "25001", "SET TRANSACTION ISOLATION LEVEL must be called before any query");
    } else if (s->rc == KL_OK && kl_slice_ieq_str(name, "role") && c->role.len > 0) {
        kl_wire__check_role(s);
    }
}

/* Returns false for SET CONSTRAINTS, which the engine runs. */
bool kl_wire__is_set(struct kl_wire__parser *w) { return !kl_wire__accept_words(w, "constraints"); }

void kl_wire__run_set(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_pg *s = w->session;
    struct kl_wire__parser after = *w;
    char storage[KL_SETTING_VALUE_MAX + 1];
    struct kl_buf value = kl_buf_on(storage, sizeof storage);
    struct kl_slice name;
    bool local = kl_wire__accept_words(&after, "local");
    if ((local || (kl_wire__accept_words(&after, "session") && !kl_slice_ieq_str(after.tok.text, "authorization"))) &&
        after.tok.punct != '.') {
        *w = after;
    }
    if (kl_wire__accept_words(w, "transaction")) {
        kl_wire__run_set_transaction(w, p);
        return;
    }
    after = *w;
    bool is_special = accept_special_name(&after) != NULL;
    if (parse_setting_name(w, &p->arena, &name) != KL_OK) {
        return;
    }
    if (w->tok.kind == KL_TOK_OP && kl_slice_eq_str(w->tok.text, "=-")) {
        /* The lexer reads "=-" in `SET x=-1` as one operator, so add the minus sign to the value. */
        kl_buf_putc(&value, '-');
        kl_wire__advance(w);
    } else if (!kl_wire__accept_char(w, '=') && !kl_wire__accept_words(w, "to") && !is_special) {
        kl_wire__syntax_error(w);
        return;
    }
    bool resets = kl_wire__accept_words(w, "default") || (is_special && kl_wire__accept_words(w, "local"));
    if ((!resets && parse_value(w, &p->arena, name, &value) != KL_OK) || kl_wire__expect_end(w) != KL_OK) {
        return;
    }
    if (local && s->transaction.block == KL_WIRE__IDLE && s->is_last) {
        kl_pg_warn(s, "25P01", "SET LOCAL can only be used in transaction blocks");
    }
    apply(s, name, resets ? KL_SLICE_NONE : kl_buf_view(&value), local ? KL_SETTING_LOCAL : KL_SETTING_SESSION);
}

void kl_wire__run_reset(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_pg *s = w->session;
    struct kl_slice name;
    if (kl_wire__accept_words(w, "all")) {
        s->rc =
            kl_wire__expect_end(w) == KL_OK ? kl_settings_reset_all(s->connection.settings, kl_wire__err(s)) : s->rc;
    } else if (parse_setting_name(w, &p->arena, &name) == KL_OK && kl_wire__expect_end(w) == KL_OK) {
        apply(s, name, KL_SLICE_NONE, KL_SETTING_SESSION);
    }
}

/* ---- DISCARD ---- */

static void discard_all(struct kl_pg *s) {
    if (s->transaction.block != KL_WIRE__IDLE) {
        kl_wire__fail(s, "25001", "DISCARD ALL cannot run inside a transaction block");
        return;
    }
    kl_wire__portals_close(s);
    kl_wire__statements_close(s);
    kl_wire__unlisten(s, KL_SLICE_NONE);
    kl_wire__unlock_session(s);
    s->rc = kl_settings_reset_all(s->connection.settings, kl_wire__err(s));
    if (s->rc == KL_OK) {
        apply(s, KL_S("role"), KL_SLICE_NONE, KL_SETTING_SESSION);
    }
}

/* DISCARD PLANS does nothing, because a session has no plans of its own. DISCARD TEMP only detaches the temporary
 * namespace; the engine drops temporary tables that belong to no connection. */
void kl_wire__run_discard(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    static const char *const kinds[] = {"ALL", "PLANS", "SEQUENCES", "TEMP", "TEMPORARY"};
    size_t i = 0;
    while (i < KL_LEN(kinds) && !kl_wire__accept_words(w, kinds[i])) {
        i++;
    }
    if (i == KL_LEN(kinds)) {
        kl_wire__syntax_error(w);
    } else if (kl_wire__expect_end(w) == KL_OK) {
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

/* The engine runs SHOW TABLES and the other listings. Their names are plural or have several words, so an unknown name
 * counts as a setting only if it is qualified, or is a single word with an underscore. */
bool kl_wire__is_show(struct kl_wire__parser *w) {
    struct kl_slice first = kl_sql__tok_body(&w->tok);
    if (accept_special_name(w) != NULL || kl_wire__accept_words(w, "all") || kl_setting_find(first) != NULL) {
        return true;
    }
    bool has_underscore = first.len > 0 && memchr(first.ptr, '_', first.len) != NULL;
    kl_wire__advance(w);
    return w->tok.punct == '.' || (has_underscore && w->tok.kind == KL_TOK_END);
}

enum kl_rc kl_wire__describe_show(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_description *ret) {
    static const char *const show_all_columns[] = {"name", "setting", "description"};
    struct kl_sink_col *cols = KL_ARENA_ARRAY(arena, struct kl_sink_col, KL_LEN(show_all_columns));
    bool all = kl_wire__accept_words(w, "all");
    if (cols == NULL) {
        return kl_wire__no_memory(w->session);
    }
    for (size_t i = 0; i < KL_LEN(show_all_columns); i++) {
        cols[i] = (struct kl_sink_col){.name = kl_slice_str(show_all_columns[i]), .type.id = KL_T_TEXT};
    }
    if (!all) {
        KL_TRY(parse_setting_name(w, arena, &cols[0].name));
    }
    const struct kl_setting_def *d = kl_setting_find(cols[0].name);
    cols[0].name = d != NULL ? kl_slice_str(d->name) : cols[0].name;
    ret->has_rows = true;
    ret->cols = cols;
    ret->n_cols = all ? KL_LEN(show_all_columns) : 1;
    return kl_wire__expect_end(w);
}

/* Writes the result of SHOW: the value of one setting, or one row per setting for SHOW ALL. */
static enum kl_rc show(struct kl_pg *s, struct kl_wire__portal *p, const struct kl_description *d) {
    struct kl_sink *sink = &p->result.sink;
    struct kl_err *err = kl_wire__err(s);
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

void kl_wire__run_show(struct kl_wire__parser *w, struct kl_wire__portal *p) {
    struct kl_description d = {0};
    if (kl_wire__describe_show(w, &p->arena, &d) == KL_OK) {
        w->session->rc = show(w->session, p, &d);
    }
}
