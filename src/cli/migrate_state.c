/* Finds the settings and temporary objects that the statements of a migration leave in its session. They matter where
 * a file does not run as it would in psql: its blocks are merged into one transaction, or it resumes in a new session.
 *
 * This file reads tokens and does not contact a server. If it cannot determine an effect, it rejects the file. */
#include "cli/project.h"
#include "sql/settings/settings.h"

#include <ctype.h>
#include <stdlib.h>

#define LOCALS_MAX 64 /* maximum number of local settings that are tracked at a time */
#define QUOTES_MAX 8  /* maximum depth of the strings inside strings that are searched for statements */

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

/* Returns the contents of a string constant, without decoding them. The pointer is NULL for any other token. */
static struct kl_slice string_body(struct kl_slice token) {
    if (token.len < 2 || (token.ptr[token.len - 1] != '\'' && token.ptr[0] != '$')) {
        return KL_SLICE_NONE;
    }
    const bool has_dollars = token.ptr[0] == '$';
    const char *quote = memchr(token.ptr + has_dollars, has_dollars ? '$' : '\'', token.len - has_dollars);
    const size_t start = quote != NULL ? (size_t)(quote - token.ptr) + 1 : token.len, end = has_dollars ? start : 1;
    return start + end <= token.len ? kl_slice(token.ptr + start, token.len - start - end) : KL_SLICE_NONE;
}

static bool is_name_byte(char c) { return isalnum((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80; }

/* Returns true if `word` occurs anywhere in the text, even in a string or a comment, but not in a longer name. */
static bool mentions(struct kl_slice text, struct kl_slice word) {
    for (size_t i = 0; word.len > 0 && i + word.len <= text.len; i++) {
        if ((i == 0 || !is_name_byte(text.ptr[i - 1])) && kl_slice_ieq(kl_slice(text.ptr + i, word.len), word) &&
            (i + word.len == text.len || !is_name_byte(text.ptr[i + word.len]))) {
            return true;
        }
    }
    return false;
}

/* Returns the statement that starts at or after *pos, and advances *pos. It is empty at the end of the text. */
static struct kl_slice next_statement(struct kl_slice text, size_t *pos) {
    const size_t start = KL_MIN(kl_cli__statement_at(text, *pos, 1), text.len);
    *pos = KL_MIN(kl_cli__statement_at(text, start, 2), text.len);
    return kl_slice(text.ptr + start, *pos - start);
}

/* ---- settings ---- */

struct setting {
    struct kl_slice name; /* empty if the statement sets no parameter; "all" for RESET ALL */
    bool is_local;
    bool is_computed; /* the statement is more than one call of set_config with literal arguments */
};

/* Parses the arguments of set_config, which start at `pos`. */
static struct setting setting_of_call(struct kl_slice text, size_t pos) {
    struct setting s = {.name = unquoted(kl_cli__next_token(text, &(size_t){pos}))};
    int depth = 1;
    for (struct kl_slice t; depth > 0 && (t = kl_cli__next_token(text, &pos)).len > 0;) {
        size_t ahead = pos;
        s.is_local |=
            depth == 1 && t.ptr[0] == ',' && accept_word(text, &ahead, "true") && accept_word(text, &ahead, ")");
        depth += (t.ptr[0] == '(') - (t.ptr[0] == ')');

        /* A single colon starts an environment variable. */
        s.is_computed |= depth > 0 && string_body(t).ptr == NULL && !kl_slice_eq_str(t, ",") &&
                         !kl_slice_eq_str(t, ":") && !kl_slice_ieq_str(t, "true") && !kl_slice_ieq_str(t, "false") &&
                         !kl_slice_ieq_str(t, "null");
    }
    s.is_computed |= !accept_word(text, &pos, ";") && kl_cli__next_token(text, &pos).len > 0;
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
        if (!accept_word(text, &(size_t){0}, "set") || name.len == 0 || kl_setting_chooses_user(name)) {
            break;
        }
    }
    return n;
}

bool kl_migrate__restores_state(struct kl_slice statement) {
    static const char *const words[] = {"use", "discard", "savepoint", "release", "rollback"};
    const struct setting s = setting_of(statement);
    bool restores = (s.name.len > 0 && !s.is_local && !s.is_computed) || kl_cli__begins_transaction(statement) ||
                    kl_cli__ends_transaction(statement);
    for (size_t i = 0; i < KL_LEN(words); i++) {
        restores |= accept_word(statement, &(size_t){0}, words[i]);
    }
    return restores;
}

/* Returns false, after reporting an error, if a local setting would outlast its block. */
static bool check_local_settings(struct kl_cli *cli, const struct kl_migration *m) {
    const struct kl_slice text = kl_buf_view(&m->text);
    struct {
        struct kl_slice name;
        bool has_ended; /* psql would have restored the previous value */
    } locals[LOCALS_MAX];
    size_t n = 0;

    for (size_t i = 0; i < m->n_steps; i++) {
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
                    (kl_slice_ieq_str(s.name, "all") && !kl_setting_chooses_user(locals[k].name))) {
                    locals[k] = locals[--n];
                }
            }
            if (s.is_local && !kl_setting_is_tuning(s.name)) {
                if (n == LOCALS_MAX) {
                    kl_autofree char *message =
                        kl_xprintf("a migration can have at most %d local settings at a time", LOCALS_MAX);
                    const char *hint = "Split the file.";
                    return kl_migrate__fail_at(cli, m, step->offset + at, message, hint);
                }
                locals[n].name = s.name;
                locals[n++].has_ended = false;
            }
        }
    }
    return true;
}

/* ---- temporary objects ---- */

static bool is_temporary_schema(struct kl_slice token) {
    return kl_slice_ieq_str(kl_slice_head(unquoted(token), strlen("pg_temp")), "pg_temp");
}

/* If the tokens at *pos create a temporary object or name one with pg_temp, skips them and returns true. The name in
 * *ret is empty if the text ends first. */
static bool accept_temporary(struct kl_slice text, size_t *pos, struct kl_slice *ret) {
    size_t end = *pos;
    const struct kl_slice first = kl_cli__next_token(text, &end);
    if (kl_slice_ieq_str(first, "create") || kl_slice_ieq_str(first, "replace") || kl_slice_ieq_str(first, "into")) {
        (void)(accept_word(text, &end, "local") || accept_word(text, &end, "global"));
        if (!accept_word(text, &end, "temp") && !accept_word(text, &end, "temporary")) {
            return false;
        }
        static const char *const optional[] = {"recursive", "table", "view", "sequence", "if", "not", "exists"};
        for (size_t i = 0; i < KL_LEN(optional); i++) {
            accept_word(text, &end, optional[i]);
        }
    } else if (!is_temporary_schema(first) || !accept_word(text, &end, ".")) {
        return false;
    }

    do {
        *ret = unquoted(kl_cli__next_token(text, &end));
    } while (accept_word(text, &end, "."));
    *pos = end;
    return true;
}

/* Finds the next temporary object in a statement, outside its strings. */
static bool next_temporary(struct kl_slice statement, size_t *pos, struct kl_slice *ret) {
    while (!accept_temporary(statement, pos, ret)) {
        const struct kl_slice token = kl_cli__next_token(statement, pos);
        if (token.len == 0) {
            return false;
        }
        if (kl_slice_ieq_str(token, "insert")) { /* its table may be named temp */
            accept_word(statement, pos, "into");
        }
    }
    return true;
}

/* Returns true if a token is `name`, the sequence of a serial column of that table, or a string that contains it. */
static bool refers_to(struct kl_slice token, struct kl_slice name) {
    const struct kl_slice word = unquoted(token);
    const bool is_sequence = word.len > name.len + 4 && kl_slice_ieq(kl_slice_head(word, name.len), name) &&
                             word.ptr[name.len] == '_' && kl_slice_ieq_str(kl_slice_from(word, word.len - 4), "_seq");
    return is_sequence || kl_slice_ieq(word, name) || mentions(string_body(token), name);
}

/* Returns the offset of the first unqualified use of `name` from `pos` on, or SIZE_MAX. If `allows_creation` is true,
 * the search ends at a statement that creates a temporary object of that name. */
static size_t find_use(struct kl_slice text, size_t pos, struct kl_slice name, bool allows_creation) {
    struct kl_slice previous = KL_S("");
    for (bool is_qualified = false;;) {
        struct kl_slice created;
        if (allows_creation && accept_temporary(text, &(size_t){pos}, &created) && kl_slice_ieq(created, name)) {
            return SIZE_MAX;
        }
        const struct kl_slice token = kl_cli__next_token(text, &pos);
        if (token.len == 0) {
            return SIZE_MAX;
        }
        if (!is_qualified && refers_to(token, name)) {
            return pos - token.len;
        }
        is_qualified = token.ptr[0] == '.' && !is_temporary_schema(previous);
        previous = token;
    }
}

/* Returns true if a statement of the text may rename the object, or let a view or a routine refer to it. */
static bool has_alias(struct kl_slice text, struct kl_slice name) {
    static const char *const words[] = {"rename", "view", "function", "procedure"};
    size_t pos = 0;
    for (struct kl_slice statement; (statement = next_statement(text, &pos)).len > 0;) {
        struct kl_slice created;
        if (!mentions(statement, name) ||
            (accept_temporary(statement, &(size_t){0}, &created) && kl_slice_ieq(created, name))) {
            continue;
        }
        for (size_t i = 0; i < KL_LEN(words); i++) {
            if (mentions(statement, kl_slice_str(words[i]))) {
                return true;
            }
        }
    }
    return false;
}

/* ---- blocks in an ordinary file ---- */

static bool has_commit_action(struct kl_slice statement, int depth) {
    size_t pos = 0;
    for (struct kl_slice token; (token = kl_cli__next_token(statement, &pos)).len > 0;) {
        const struct kl_slice body = string_body(token);
        if ((kl_slice_ieq_str(token, "on") && accept_word(statement, &pos, "commit") &&
                (accept_word(statement, &pos, "drop") || accept_word(statement, &pos, "delete"))) ||
            (body.len > 0 && depth < QUOTES_MAX && has_commit_action(body, depth + 1))) {
            return true;
        }
    }
    return false;
}

/* Returns false, after reporting an error, if a statement may use a table that an earlier COMMIT would have dropped or
 * emptied. The file's transaction omits that COMMIT. */
static bool check_commit_actions(struct kl_cli *cli, const struct kl_migration *m) {
    const struct kl_slice text = kl_buf_view(&m->text);
    size_t pos = 0;
    for (struct kl_slice statement; (statement = next_statement(text, &pos)).len > 0;) {
        if (!has_commit_action(statement, 0)) {
            continue;
        }
        size_t rest = pos;
        while (rest < text.len && !kl_cli__ends_transaction(next_statement(text, &rest))) {
        }

        struct kl_slice name;
        const bool is_known = next_temporary(statement, &(size_t){0}, &name) && !has_alias(text, name);
        const size_t offset = is_known ? find_use(text, rest, name, false) : kl_cli__statement_at(text, rest, 1);
        if (offset != SIZE_MAX) {
            return kl_migrate__fail_at(cli, m, offset, "a temporary table with ON COMMIT would outlast its block",
                "The file is one transaction, so remove ON COMMIT, and drop or empty the table with a statement.");
        }
    }
    return true;
}

bool kl_migrate__check_blocks(struct kl_cli *cli, const struct kl_migration *m) {
    return m->no_transaction || (check_local_settings(cli, m) && check_commit_actions(cli, m));
}

/* ---- resuming a no-transaction file ---- */

#define COMPUTED_SETTING "a setting that cannot be restored"
#define HIDDEN_TEMPORARY "a temporary object whose name is not known"

/* Describes the state that a statement may leave, apart from literal settings and named temporary objects. Returns NULL
 * if there is none. `depth` is the number of strings around the text. */
static const char *hidden_state(struct kl_slice text, int depth) {
    const bool is_replayed = depth == 0 && kl_migrate__restores_state(text);
    struct kl_slice name, previous = KL_S("");
    if (depth > QUOTES_MAX || (is_replayed && mentions(text, KL_S("pg_temp"))) ||
        (depth > 0 && next_temporary(text, &(size_t){0}, &name))) {
        return HIDDEN_TEMPORARY;
    }

    size_t pos = 0;
    for (struct kl_slice token; !is_replayed && (token = kl_cli__next_token(text, &pos)).len > 0; previous = token) {
        const struct kl_slice body = string_body(token);
        const char *state = body.len > 0 ? hidden_state(body, depth + 1) : NULL;
        if (state != NULL) {
            return state;
        }
        if (kl_slice_ieq_str(unquoted(token), "set_config") && accept_word(text, &pos, "(") &&
            !setting_of_call(text, pos).is_local) {
            return COMPUTED_SETTING;
        }
        /* A search path that starts with pg_temp makes every new table temporary. */
        if (is_temporary_schema(token) && !kl_slice_eq_str(previous, ",") && !accept_word(text, &(size_t){pos}, ".")) {
            return HIDDEN_TEMPORARY;
        }
    }
    return NULL;
}

/* Returns the name of the function or procedure that a statement creates, or an empty slice. */
static struct kl_slice routine_of(struct kl_slice statement) {
    struct kl_slice name = KL_SLICE_NONE;
    size_t pos = 0;
    if (accept_word(statement, &pos, "create") &&
        (!accept_word(statement, &pos, "or") || accept_word(statement, &pos, "replace")) &&
        (accept_word(statement, &pos, "function") || accept_word(statement, &pos, "procedure"))) {
        do {
            name = unquoted(kl_cli__next_token(statement, &pos));
        } while (accept_word(statement, &pos, "."));
    }
    return name;
}

/* Applies hidden_state to the routines of earlier files that the completed statements name. */
static const char *state_of_calls(const struct kl_migration *files, size_t n, struct kl_slice completed) {
    for (const struct kl_migration *m = files; m < files + n; m++) {
        size_t pos = 0;
        for (struct kl_slice statement; (statement = next_statement(kl_buf_view(&m->text), &pos)).len > 0;) {
            const char *state = mentions(completed, routine_of(statement)) ? hidden_state(statement, 0) : NULL;
            if (state != NULL) {
                return state;
            }
        }
    }
    return NULL;
}

static bool fail_resume(struct kl_cli *cli, const struct kl_migration *m, size_t offset, const char *state) {
    kl_autofree char *message = kl_xprintf("cannot resume the file, because the previous run may have left %s", state);
    const char *hint =
        "Move the statements that have not completed to a new file. Start it with the settings and temporary tables "
        "that they need, with the values of the previous run.";
    return kl_migrate__fail_at(cli, m, offset, message, hint);
}

/* Without this check, a name could refer to a permanent table that a temporary one had hidden. */
bool kl_migrate__check_resumable(struct kl_cli *cli, const struct kl_migrations *list, size_t file, size_t first) {
    const struct kl_migration *m = &list->files[file];
    const struct kl_slice completed = kl_slice(m->text.data, m->steps[first].offset);
    size_t pos = 0;
    for (struct kl_slice statement; (statement = next_statement(completed, &pos)).len > 0;) {
        const size_t start = (size_t)(statement.ptr - completed.ptr);
        const struct kl_slice routine = routine_of(statement);
        const bool may_have_run = routine.len == 0 || mentions(kl_slice_from(completed, pos), routine) ||
                                  mentions(kl_slice_head(completed, start), routine);
        const char *state = may_have_run ? hidden_state(statement, 0) : NULL;
        if (state != NULL) {
            return fail_resume(cli, m, start, state);
        }

        struct kl_slice name;
        for (size_t at = 0; next_temporary(statement, &at, &name);) {
            const size_t offset = find_use(kl_buf_view(&m->text), completed.len, name, true);
            if (offset != SIZE_MAX) {
                kl_autofree char *message =
                    kl_xprintf("temporary table \"%.*s\" was dropped when the previous run ended", KL_FMT(name));
                const char *hint = "Create and fill it again after the last completed statement. If the name means "
                                   "another object, qualify it.";
                return kl_migrate__fail_at(cli, m, offset, message, hint);
            }
            if (has_alias(completed, name)) {
                return fail_resume(cli, m, start, HIDDEN_TEMPORARY);
            }
        }
    }

    const char *state = first > 0 ? state_of_calls(list->files, file, completed) : NULL;
    return state == NULL || fail_resume(cli, m, completed.len, state);
}
