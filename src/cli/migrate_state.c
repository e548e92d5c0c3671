/* Finds the settings and temporary objects that the statements of a migration leave in its session. They matter where
 * a file does not run as it would in psql: its blocks are merged into one transaction, or it resumes in a new session.
 *
 * This file reads tokens, so it does not see into DO blocks and functions. It does not contact a server. */
#include "cli/project.h"
#include "sql/settings/settings.h"

#include <stdlib.h>

#define LOCALS_MAX 64 /* maximum number of local settings that are tracked at a time */

/* Advances *pos and returns true if the next token is `word`. */
static bool accept_word(struct kl_slice text, size_t *pos, const char *word) {
    size_t end = *pos;
    if (!kl_slice_ieq_str(kl_cli__next_token(text, &end), word)) {
        return false;
    }
    *pos = end;
    return true;
}

static struct kl_slice unquoted(struct kl_slice token) {
    bool is_quoted = token.len >= 2 && (token.ptr[0] == '"' || token.ptr[0] == '\'');
    return is_quoted ? kl_slice(token.ptr + 1, token.len - 2) : token;
}

/* ---- settings ---- */

struct setting {
    struct kl_slice name; /* empty if the statement sets no parameter; "all" for RESET ALL */
    bool is_local;
};

/* Parses the arguments of set_config, which start at `pos`. */
static struct setting setting_of_call(struct kl_slice text, size_t pos) {
    struct setting s = {.name = unquoted(kl_cli__next_token(text, &pos))};
    for (struct kl_slice t; (t = kl_cli__next_token(text, &pos)).len > 0 && t.ptr[0] != ';';) {
        s.is_local |= t.ptr[0] == ',' && accept_word(text, &pos, "true") && accept_word(text, &pos, ")");
    }
    return s;
}

/* Returns the parameter that the first statement of `text` changes with SET, RESET or SELECT set_config. */
static struct setting setting_of(struct kl_slice text) {
    static const char *const aliases[][2] = {
        {"schema", "search_path"}, {"time", "timezone"}, {"authorization", "role"}, {"session_authorization", "role"}};
    size_t pos = 0;
    if (accept_word(text, &pos, "select")) {
        bool is_valid = !accept_word(text, &pos, "pg_catalog") || accept_word(text, &pos, ".");
        is_valid = is_valid && accept_word(text, &pos, "set_config") && accept_word(text, &pos, "(");
        return is_valid ? setting_of_call(text, pos) : (struct setting){0};
    }
    if (!(accept_word(text, &pos, "set") || accept_word(text, &pos, "reset")) ||
        accept_word(text, &pos, "constraints")) {
        return (struct setting){0};
    }

    struct setting s = {.is_local = accept_word(text, &pos, "local")};
    while (accept_word(text, &pos, "session")) { /* it occurs twice in SET SESSION SESSION AUTHORIZATION */
    }
    s.name = unquoted(kl_cli__next_token(text, &pos));
    while (accept_word(text, &pos, ".")) {
        kl_cli__next_token(text, &pos);
        s.name.len = (size_t)(text.ptr + pos - s.name.ptr);
    }
    for (size_t i = 0; i < KL_LEN(aliases); i++) {
        s.name = kl_slice_ieq_str(s.name, aliases[i][0]) ? kl_slice_str(aliases[i][1]) : s.name;
    }
    return s;
}

size_t kl_migrate__count_settings(const struct kl_migration *m) {
    size_t n = 0;
    for (; n < m->n_steps; n++) {
        const struct kl_slice text = m->steps[n].text, name = setting_of(text).name;
        if (!accept_word(text, &(size_t){0}, "set") || name.len == 0 || kl_slice_ieq_str(name, "role")) {
            break;
        }
    }
    return n;
}

bool kl_migrate__restores_state(struct kl_slice statement) {
    static const char *const words[] = {"use", "discard", "savepoint", "release", "rollback"};
    const struct setting s = setting_of(statement);
    bool restores =
        (s.name.len > 0 && !s.is_local) || kl_cli__begins_transaction(statement) || kl_cli__ends_transaction(statement);
    for (size_t i = 0; i < KL_LEN(words); i++) {
        restores |= accept_word(statement, &(size_t){0}, words[i]);
    }
    return restores;
}

bool kl_migrate__check_local_settings(struct kl_cli *cli, const struct kl_migration *m) {
    const struct kl_slice text = kl_buf_view(&m->text);
    struct {
        struct kl_slice name;
        bool has_ended; /* psql would have restored the previous value */
    } locals[LOCALS_MAX];
    size_t n = 0;

    for (size_t i = 0; !m->no_transaction && i < m->n_steps; i++) {
        const struct kl_split_part *step = &m->steps[i];
        for (size_t at = 0; step->kind != KL_SPLIT_COMMAND && at != SIZE_MAX;
             at = kl_cli__statement_at(step->text, at, 2)) {
            const struct kl_slice statement = kl_slice_from(text, step->offset + at);
            const struct setting s = setting_of(statement);
            const bool ends = kl_cli__ends_transaction(statement);
            const bool is_affected = s.name.len == 0 && !ends && !kl_cli__begins_transaction(statement);

            for (size_t k = n; k-- > 0;) {
                if (locals[k].has_ended && is_affected) {
                    kl_autofree char *message =
                        kl_xprintf("a migration cannot return to its previous %.*s", KL_FMT(locals[k].name));
                    const char *hint = "The file is one transaction, so SET or RESET it before this statement.";
                    return kl_migrate__fail_at(cli, m, step->offset + at, message, hint);
                }
                locals[k].has_ended |= ends;
                if (kl_slice_ieq(s.name, locals[k].name) ||
                    (kl_slice_ieq_str(s.name, "all") && !kl_slice_ieq_str(locals[k].name, "role"))) {
                    locals[k] = locals[--n];
                }
            }
            if (s.is_local && !kl_setting_is_tuning(s.name) && n < LOCALS_MAX) {
                locals[n].name = s.name;
                locals[n++].has_ended = false;
            }
        }
    }
    return true;
}

/* ---- temporary objects ---- */

/* If the tokens at *pos are TEMP or TEMPORARY and the name of a new object, skips them and returns the name. */
static struct kl_slice accept_temporary(struct kl_slice text, size_t *pos) {
    size_t end = *pos;
    if (!(accept_word(text, &end, "temp") || accept_word(text, &end, "temporary")) ||
        !(accept_word(text, &end, "table") || accept_word(text, &end, "view") || accept_word(text, &end, "sequence"))) {
        return KL_SLICE_NONE;
    }
    if (accept_word(text, &end, "if") && accept_word(text, &end, "not")) {
        accept_word(text, &end, "exists");
    }
    *pos = end;
    return unquoted(kl_cli__next_token(text, pos));
}

/* Returns the offset of the first unqualified use of `name` from `pos` on. Returns SIZE_MAX if there is none before a
 * statement creates a temporary object of that name. */
static size_t find_use(struct kl_slice text, size_t pos, struct kl_slice name) {
    for (bool is_qualified = false; !kl_slice_ieq(accept_temporary(text, &pos), name);) {
        const struct kl_slice token = kl_cli__next_token(text, &pos);
        if (token.len == 0) {
            break;
        }
        if (!is_qualified && token.ptr[0] != '\'' && kl_slice_ieq(unquoted(token), name)) {
            return pos - token.len;
        }
        is_qualified = token.ptr[0] == '.';
    }
    return SIZE_MAX;
}

/* Without this check, the name could refer to a permanent table that the temporary one had hidden. */
bool kl_migrate__check_resumable(struct kl_cli *cli, const struct kl_migration *m, size_t first) {
    const struct kl_slice completed = kl_slice(m->text.data, m->steps[first].offset);
    size_t pos = 0;
    do {
        const struct kl_slice name = accept_temporary(completed, &pos);
        const size_t offset = name.len > 0 ? find_use(kl_buf_view(&m->text), completed.len, name) : SIZE_MAX;
        if (offset != SIZE_MAX) {
            kl_autofree char *message =
                kl_xprintf("temporary table \"%.*s\" was dropped when the previous run ended", KL_FMT(name));
            const char *hint = "Create and fill it again after the last completed statement. If the name means "
                               "another object, qualify it.";
            return kl_migrate__fail_at(cli, m, offset, message, hint);
        }
    } while (kl_cli__next_token(completed, &pos).len > 0);
    return true;
}
