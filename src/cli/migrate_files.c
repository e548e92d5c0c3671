/* Lists, validates and creates the files in migrations/. It does not contact a server. */
#include "cli/project.h"
#include "crypto/sha256.h"

#include <ctype.h>
#include <errno.h>
#include <glob.h>
#include <inttypes.h>
#include <stdlib.h>
#include <time.h>

#define DIRECTORY "migrations"
#define FILE_MAX_BYTES ((size_t)16 << 20)
#define DIGITS_MAX 18
#define NAME_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-."

bool kl_migrate__fail_at(
    struct kl_cli *cli, const struct kl_migration *m, size_t offset, const char *message, const char *hint) {
    struct kl_cli_failure failure = {
        .message = message, .hint = hint, .source = kl_buf_view(&m->text), .offset = offset, .name = m->path};
    kl_cli__print_failure(cli, &failure);
    return false;
}

char *kl_migrate__checksum(const struct kl_migration *m, size_t n_steps) {
    struct kl_buf text = {0};
    unsigned char digest[SHA256_DIGEST_LENGTH];
    for (size_t i = 0; i < KL_MIN(n_steps, m->n_steps); i++) {
        struct kl_slice step = kl_slice_trim(m->steps[i].text);
        for (size_t k = 0; k < step.len; k++) {
            if (step.ptr[k] != '\r') {
                kl_buf_putc(&text, step.ptr[k]);
            }
        }
    }
    kl_sha256(kl_buf_view(&text), digest);
    kl_buf_clear(&text);
    kl_hex_encode(&text, kl_slice(digest, sizeof(digest)));
    char *checksum = kl_xprintf("%.*s", (int)text.len, text.data);
    kl_buf_deinit(&text);
    return checksum;
}

int kl_migrate__order(const char *a, const char *b) {
    const int64_t x = strtoll(a, NULL, 10), y = strtoll(b, NULL, 10);
    return x != y ? (x > y) - (x < y) : strcmp(a, b);
}

bool kl_migrate__has_name(const struct kl_migration *m, const char *name) {
    return strcmp(kl_migrate__identity(m->name), kl_migrate__identity(name)) == 0;
}

int64_t kl_migrate__name_key(const struct kl_migration *m) {
    const char *identity = kl_migrate__identity(m->name);
    unsigned char digest[SHA256_DIGEST_LENGTH];
    kl_sha256(kl_slice_str(identity), digest);
    int64_t hash = 0;
    for (size_t i = 0; i < 7; i++) {
        hash = hash << 8 | digest[i];
    }
    return -1 - hash;
}

static int compare_files(const void *a, const void *b) {
    return kl_migrate__order(((const struct kl_migration *)a)->name, ((const struct kl_migration *)b)->name);
}

/* Lists the files in the order of their numbers, without reading them. A missing directory has no files. */
static bool list_files(struct kl_migrations *list, struct kl_cli *cli) {
    glob_t found = {0};
    bool ok = true;
    if (glob(DIRECTORY "/*.[sS][qQ][lL]", GLOB_ERR, NULL, &found) == GLOB_ABORTED && errno != ENOENT) {
        ok = kl_project__fail(cli, NULL, "cannot read " DIRECTORY ": %s", strerror(errno));
    }
    list->files = kl_xcalloc(found.gl_pathc + 1, sizeof(*list->files));
    for (size_t i = 0; ok && i < found.gl_pathc; i++) {
        if (strcmp(found.gl_pathv[i], KL_ALLOW_FILE) == 0) {
            continue; /* the list of allowed statements is not a migration */
        }
        struct kl_migration *m = &list->files[list->n++];
        m->path = kl_xstrdup(found.gl_pathv[i]);
        m->name = m->path + strlen(DIRECTORY "/");
        m->version = strtoll(m->name, NULL, 10);
        size_t digits = strspn(m->name, "0123456789");
        if (digits == 0 || digits > DIGITS_MAX || m->name[digits] != '_' || m->name[strspn(m->name, NAME_CHARACTERS)]) {
            const char *hint = "Use a name such as 0001_add_notes.sql.";
            ok = kl_project__fail(cli, hint, "invalid file name %s", m->path);
        }
    }
    globfree(&found);
    if (ok && glob(DIRECTORY "/[0-9]*/*.[sS][qQ][lL]", 0, NULL, &found) == 0) {
        const char *hint = "Move it to a file such as " DIRECTORY "/0001_add_notes.sql.";
        ok = kl_project__fail(cli, hint, "migration %s is in a subdirectory", found.gl_pathv[0]);
        globfree(&found);
    }

    if (list->n > 0) {
        qsort(list->files, list->n, sizeof(*list->files), compare_files);
    }
    for (size_t i = 1; ok && i < list->n; i++) {
        const struct kl_migration *m = &list->files[i];
        for (size_t k = i; ok && k-- > 0 && list->files[k].version == m->version;) {
            if (kl_migrate__has_name(m, list->files[k].name)) {
                const char *hint = "Rename the file that has not been applied.";
                ok =
                    kl_project__fail(cli, hint, "%s and %s differ only in leading zeros", list->files[k].name, m->name);
            }
        }
    }
    return ok;
}

/* Returns the first line comment that is not inside a block comment, or NULL. The text has only comments. */
static const char *find_line_comment(const char *at, const char *end) {
    for (int depth = 0; end - at >= 2; at++) {
        if (depth == 0 && memcmp(at, "--", 2) == 0) {
            return at;
        }
        const int change = (memcmp(at, "/*", 2) == 0) - (memcmp(at, "*/", 2) == 0);
        depth += change;
        at += change != 0;
    }
    return NULL;
}

/* Reads the directives in the comments before the first statement. */
static bool read_directives(struct kl_cli *cli, struct kl_migration *m) {
    const char *at = m->text.data, *end = at + m->steps[0].offset;
    while ((at = find_line_comment(at, end)) != NULL) {
        at += 2;
        const char *newline = memchr(at, '\n', (size_t)(end - at));
        struct kl_slice line = kl_slice_trim(kl_slice(at, (size_t)((newline != NULL ? newline : end) - at)));
        at = line.ptr + line.len;
        const char *colon = memchr(line.ptr, ':', line.len);
        size_t n = colon != NULL ? (size_t)(colon - line.ptr) : 0;
        if (!kl_slice_ieq_str(kl_slice_trim(kl_slice_head(line, n)), "kalam")) {
            continue;
        }
        struct kl_slice word = kl_slice_trim(kl_slice_from(line, n + 1));
        if (kl_slice_eq_str(word, "no-transaction")) {
            m->no_transaction = true;
        } else if (kl_slice_eq_str(word, "allow-breaking")) {
            m->allow_breaking = true;
        } else {
            return kl_migrate__fail_at(cli, m, (size_t)(word.ptr - m->text.data), "unknown directive",
                "The directives are no-transaction and allow-breaking, each on its own line.");
        }
    }
    return true;
}

/* Returns the NAME in a token 'NAME' that directly follows a single colon in `text`, or an empty slice. */
static struct kl_slice variable_of(struct kl_slice text, struct kl_slice token) {
    size_t at = (size_t)(token.ptr - text.ptr);
    if (token.len < 3 || token.ptr[0] != '\'' || at < 2 || token.ptr[-1] != ':' || token.ptr[-2] == ':') {
        return KL_S("");
    }
    size_t n = 0;
    while (n < token.len - 2 && (isupper((unsigned char)token.ptr[n + 1]) || isdigit((unsigned char)token.ptr[n + 1]) ||
                                    token.ptr[n + 1] == '_')) {
        n++;
    }
    return n == token.len - 2 && !isdigit((unsigned char)token.ptr[1]) ? kl_slice(token.ptr + 1, n) : KL_S("");
}

bool kl_migrate__expand(struct kl_cli *cli, const struct kl_migration *m, struct kl_slice text, struct kl_buf *out) {
    size_t copied = 0, pos = 0;
    for (struct kl_slice token; (token = kl_cli__next_token(text, &pos)).len > 0;) {
        struct kl_slice variable = variable_of(text, token);
        if (variable.len == 0) {
            continue;
        }
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(variable));
        const char *value = getenv(name);
        if (value == NULL) {
            kl_autofree char *message = kl_xprintf("environment variable %s is not set", name);
            const char *hint = "For the servers of kalam dev, set it in the table [dev.env] of kalam.toml.";
            return kl_migrate__fail_at(cli, m, (size_t)(token.ptr - m->text.data) - 1, message, hint);
        }
        kl_buf_slice(out, kl_slice(text.ptr + copied, pos - token.len - 1 - copied));
        kl_text_to_sql(kl_slice_str(value), out);
        copied = pos;
    }
    kl_buf_slice(out, kl_slice_from(text, copied));
    return true;
}

/* Returns true for COPY FROM STDIN and COPY TO STDOUT. */
static bool copies_through_client(struct kl_slice text) {
    size_t pos = 0;
    if (!kl_slice_ieq_str(kl_cli__next_token(text, &pos), "copy")) {
        return false;
    }
    for (struct kl_slice token, previous = KL_S(""); (token = kl_cli__next_token(text, &pos)).len > 0;
         previous = token) {
        if ((kl_slice_ieq_str(previous, "from") && kl_slice_ieq_str(token, "stdin")) ||
            (kl_slice_ieq_str(previous, "to") && kl_slice_ieq_str(token, "stdout"))) {
            return true;
        }
    }
    return false;
}

/* Rejects a step that would end the migration's transaction, or that the server cannot run. */
static bool check_step(struct kl_cli *cli, const struct kl_migration *m, const struct kl_split_part *step) {
    bool begins = kl_cli__begins_transaction(step->text);
    bool is_block = begins && kl_cli__statement_at(step->text, 0, 2) != SIZE_MAX;
    const char *message = NULL, *hint = NULL;
    if (step->kind == KL_SPLIT_OPEN && step->open != ';') {
        message = "unterminated string, comment or parenthesis";
    } else if (step->kind == KL_SPLIT_COMMAND) {
        message = "a migration cannot contain backslash commands";
    } else if (copies_through_client(step->text)) {
        message = "a migration cannot contain COPY FROM STDIN or COPY TO STDOUT";
        hint = "Use INSERT, or run kalam import or kalam export separately.";
    } else if (!m->no_transaction && (begins || kl_cli__ends_transaction(step->text))) {
        message = "a migration cannot begin or end a transaction";
        hint = "The file already runs in one. To control transactions, start it with \"-- kalam: no-transaction\".";
    } else if (begins && !is_block) {
        message = "the transaction does not end with \"COMMIT;\"";
    }
    return message == NULL || kl_migrate__fail_at(cli, m, step->offset, message, hint);
}

/* Returns true if the tokens of `text` start with those of `pattern`, and sets *ret_len to their length. */
static bool starts_with_tokens(struct kl_slice text, const char *pattern, size_t *ret_len) {
    size_t in_text = 0, in_pattern = 0;
    for (struct kl_slice token; (token = kl_cli__next_token(kl_slice_str(pattern), &in_pattern)).len > 0;) {
        const struct kl_slice found = kl_cli__next_token(text, &in_text);
        if (!kl_slice_ieq(token, found.len > 0 ? found : KL_S(";"))) { /* the last semicolon is optional */
            return false;
        }
    }
    *ret_len = in_text;
    return true;
}

/* Overwrites a part of the file with spaces, which keeps the positions of errors. */
static void blank(struct kl_migration *m, size_t offset, size_t len) {
    for (char *c = m->text.data + offset; len > 0; c++, len--) {
        *c = *c == '\n' ? '\n' : ' ';
    }
}

/* Removes the parts of a step that tools generate for psql: pg_dump's commands, and the BEGIN and COMMIT of a block
 * in a file that is one transaction anyway. */
static void remove_redundant(struct kl_migration *m, const struct kl_split_part *step) {
    size_t begin, commit;
    if (kl_slice_starts_with(step->text, KL_S("\\restrict ")) ||
        kl_slice_starts_with(step->text, KL_S("\\unrestrict "))) {
        blank(m, step->offset, step->text.len);
        return;
    }
    if (m->no_transaction ||
        !(starts_with_tokens(step->text, "BEGIN;", &begin) || starts_with_tokens(step->text, "BEGIN WORK;", &begin) ||
            starts_with_tokens(step->text, "BEGIN TRANSACTION;", &begin) ||
            starts_with_tokens(step->text, "START TRANSACTION;", &begin))) {
        return;
    }

    size_t last = 0;
    for (size_t next; (next = kl_cli__statement_at(step->text, last, 2)) != SIZE_MAX;) {
        last = next;
    }
    struct kl_slice end = kl_slice_from(step->text, last);
    if (starts_with_tokens(end, "COMMIT;", &commit) || starts_with_tokens(end, "COMMIT WORK;", &commit) ||
        starts_with_tokens(end, "COMMIT TRANSACTION;", &commit) || starts_with_tokens(end, "END;", &commit)) {
        blank(m, step->offset, begin);
        blank(m, step->offset + last, commit);
    }
}

/* Fills m->steps. The text must not be empty. If it has no statements, steps[0] marks its end. */
static void split_steps(struct kl_migration *m) {
    m->n_steps = 0;
    for (size_t pos = 0; pos < m->text.len;) {
        m->steps = kl_xrealloc(m->steps, (m->n_steps + 1) * sizeof(*m->steps));
        kl_cli__split_next(kl_buf_view(&m->text), &pos, &m->steps[m->n_steps]);
        m->n_steps += m->steps[m->n_steps].kind != KL_SPLIT_NONE;
    }
}

/* Rejects the line with which another tool starts the statements that revert a migration. They would run directly after
 * the others. Like those tools, it reads lines instead of tokens. */
static bool check_down_section(struct kl_cli *cli, const struct kl_migration *m) {
    static const char *const markers[] = {"migrate:down", "+goose down", "+migrate down"};
    const struct kl_slice text = kl_buf_view(&m->text);
    for (size_t start = 0, end; start < text.len; start = end + 1) {
        const char *newline = memchr(text.ptr + start, '\n', text.len - start);
        end = newline != NULL ? (size_t)(newline - text.ptr) : text.len;
        const struct kl_slice line = kl_slice_trim(kl_slice(text.ptr + start, end - start));
        for (size_t i = 0; kl_slice_starts_with(line, KL_S("--")) && i < KL_LEN(markers); i++) {
            if (starts_with_tokens(kl_slice_from(line, 2), markers[i], &(size_t){0})) {
                return kl_migrate__fail_at(cli, m, (size_t)(line.ptr - text.ptr),
                    "a migration cannot have a down section",
                    "Its statements would run too. Delete this line and the statements of its section.");
            }
        }
    }
    return true;
}

/* Reads a file, and splits it into validated steps. */
static bool read_file(struct kl_cli *cli, struct kl_migration *m) {
    struct kl_err err = {0};
    if (!kl_project__ok(cli, kl_file_read(m->path, FILE_MAX_BYTES, &m->text, &err), &err) ||
        !kl_cli__decode_script(cli, m->path, &m->text)) {
        return false;
    }
    m->is_blank = kl_slice_trim(kl_buf_view(&m->text)).len == 0;
    if (m->text.len == 0) {
        kl_buf_putc(&m->text, '\n'); /* split_steps needs a text */
    }
    split_steps(m);
    if (!check_down_section(cli, m) || !read_directives(cli, m) || !kl_migrate__check_blocks(cli, m)) {
        return false;
    }
    for (size_t i = 0; i < m->n_steps; i++) {
        struct kl_split_part step = m->steps[i];
        if (kl_cli__begins_transaction(step.text) && kl_cli__statement_at(step.text, 0, 2) == SIZE_MAX &&
            m->steps[m->n_steps - 1].kind == KL_SPLIT_OPEN) {
            step.text = kl_slice_from(kl_buf_view(&m->text), step.offset); /* its COMMIT may lack a semicolon */
        }
        remove_redundant(m, &step);
    }
    split_steps(m);
    m->no_transaction &= m->n_steps > 0; /* without steps, only a transaction records the file */

    bool ok = true;
    for (size_t i = 0; ok && i < m->n_steps; i++) {
        ok = check_step(cli, m, &m->steps[i]);
    }
    return ok;
}

static void migration_deinit(struct kl_migration *m) {
    free(m->path);
    free(m->steps);
    kl_buf_deinit(&m->text);
}

bool kl_migrations_init(struct kl_migrations *list, struct kl_cli *cli) {
    bool ok = list_files(list, cli);
    for (size_t i = 0; ok && i < list->n; i++) {
        ok = read_file(cli, &list->files[i]);
    }

    /* `kalam migrate new` may just have created these files, and they could not be edited once they are applied. */
    while (ok && list->n > 0 && list->files[list->n - 1].is_blank) {
        list->n--;
        list->n_blank++;
    }
    return ok;
}

void kl_migrations_deinit(struct kl_migrations *list) {
    for (size_t i = 0; i < list->n + list->n_blank; i++) {
        migration_deinit(&list->files[i]);
    }
    free(list->files);
}

bool kl_migrate__new(struct kl_cli *cli, const char *name) {
    struct kl_migrations list = {0};
    struct kl_err err = {0};
    if (name[strspn(name, NAME_CHARACTERS)] != '\0') {
        const char *hint = "Use letters, digits and underscores.";
        return kl_project__fail(cli, hint, "invalid migration name \"%s\"", name);
    }
    bool ok = list_files(&list, cli);
    if (ok) {
        char now[32];
        strftime(now, sizeof(now), "%Y%m%d%H%M%S", gmtime_r(&(time_t){time(NULL)}, &(struct tm){0}));
        const int64_t next = list.n > 0 ? list.files[list.n - 1].version + 1 : 0, by_time = strtoll(now, NULL, 10);
        const int64_t version = KL_MAX(next, by_time); /* another computer's clock may be ahead */
        kl_autofree char *path = kl_xprintf(DIRECTORY "/%" PRId64 "_%s.sql", version, name);
        const char *last = list.n > 0 ? list.files[list.n - 1].path : "";
        const char *hint = "Add leading zeros to the numbers of the files, which is safe even if they are applied.";
        ok = (strcmp(last, path) < 0 || kl_project__fail(cli, hint, "%s would follow the new file by name", last)) &&
             kl_project__ok(cli, kl_dir_create(DIRECTORY, 0755, &err), &err) &&
             kl_project__ok(cli, kl_file_write_atomic(path, KL_S(""), 0644, &err), &err) && puts(path) >= 0;
    }
    kl_migrations_deinit(&list);
    return ok;
}

struct kl_migration *kl_migrations_find(const struct kl_migrations *list, struct kl_cli *cli, const char *path) {
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    for (size_t i = 0; i < list->n; i++) {
        if (strcmp(list->files[i].name, name) == 0) {
            return &list->files[i];
        }
    }
    const char *hint = "\"kalam migrate status\" lists the files.";
    kl_project__fail(cli, hint, "migration \"%s\" does not exist, or is blank", name);
    return NULL;
}
