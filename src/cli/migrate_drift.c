/* Compares the definitions of the development database with those that the migrations create, to find the changes that
 * were made in the console and would never reach production.
 *
 * Both sides are the statements of a dump, without rows, accounts and the entries that follow the source code. */
#include "catalog/allow_list.h"
#include "cli/project.h"

#include <stdlib.h>

/* The statements may be copied to a migration, which must not skip its checks as a dump does. */
#define DEFINITIONS                                                                                                    \
    "SELECT replace(definition, ' /* kalam: unchecked */', '') AS definition FROM kalam_definitions() "                \
    "WHERE phase IN ('before_data', 'after_data') AND kind NOT IN ('user', 'storage_limit') ORDER BY step"

static int by_text(const void *a, const void *b) {
    return kl_slice_cmp(*(const struct kl_slice *)a, *(const struct kl_slice *)b);
}

/* Appends the sorted elements of the list that starts after *position, and advances past its closing parenthesis. */
static void put_sorted_list(struct kl_slice sql, size_t *position, struct kl_buf *out) {
    kl_autofree struct kl_slice *elements = NULL;
    size_t n = 0, start = *position;
    struct kl_slice token;
    for (int depth = 1; depth > 0 && (token = kl_cli__next_token(sql, position)).len > 0;) {
        depth += kl_slice_eq_str(token, "(") - kl_slice_eq_str(token, ")");
        if (depth == 0 || (depth == 1 && kl_slice_eq_str(token, ","))) {
            elements = kl_xrealloc(elements, (n + 1) * sizeof(*elements));
            elements[n++] = kl_slice_trim(kl_slice(sql.ptr + start, *position - 1 - start));
            start = *position;
        }
    }
    if (n > 0) {
        qsort(elements, n, sizeof(*elements), by_text);
    }
    for (size_t i = 0; i < n; i++) {
        kl_buf_printf(out, "%.*s, ", KL_FMT(elements[i]));
    }
}

/* Returns true if the lists of a statement have the order of a table's columns. */
static bool follows_columns(struct kl_slice sql) {
    size_t position = 0;
    struct kl_slice verb = kl_cli__next_token(sql, &position), second = kl_cli__next_token(sql, &position);
    if (kl_slice_eq_str(verb, "CREATE")) {
        return kl_slice_eq_str(second, "TABLE") || kl_slice_eq_str(kl_cli__next_token(sql, &position), "TABLE");
    }
    return kl_slice_eq_str(verb, "GRANT") || kl_slice_eq_str(verb, "REVOKE") || kl_slice_eq_str(verb, "ALLOW");
}

/* Appends the text by which a statement is compared. The order of columns is ignored, because it depends on the order
 * in which the migrations of two branches were applied. */
static void put_key(struct kl_slice sql, struct kl_buf *out) {
    const bool sorts = follows_columns(sql);
    size_t position = 0;
    for (struct kl_slice token; (token = kl_cli__next_token(sql, &position)).len > 0;) {
        if (!kl_slice_eq_str(token, ";")) {
            kl_buf_printf(out, "%.*s ", KL_FMT(token));
        }
        if (sorts && kl_slice_eq_str(token, "(")) {
            put_sorted_list(sql, &position, out);
        }
    }
}

static bool is_generated_entry(struct kl_slice sql) {
    size_t position = 0;
    struct kl_slice tokens[5];
    for (size_t i = 0; i < KL_LEN(tokens); i++) {
        tokens[i] = kl_cli__next_token(sql, &position);
    }
    return kl_slice_eq_str(tokens[0], "ALLOW") && kl_slice_eq_str(tokens[1], "STATEMENT") &&
           kl_allowed_hash(tokens[4]).len > 0;
}

json_t *kl_migrate__definitions(struct kl_cli *cli) {
    json_auto_t *rows = kl_project__rows(cli, DEFINITIONS);
    json_t *statements = rows != NULL ? json_object() : NULL, *row;
    size_t i;
    json_array_foreach(rows, i, row) {
        const struct kl_slice script = kl_slice_str(kl_project__text(row, "definition"));
        for (size_t position = 0; position < script.len;) {
            struct kl_split_part part;
            kl_cli__split_next(script, &position, &part);
            if (part.kind != KL_SPLIT_NONE && !is_generated_entry(part.text)) {
                kl_auto_buf key = {0};
                put_key(part.text, &key);
                json_object_setn_new(statements, key.data, key.len, json_stringn(part.text.ptr, part.text.len));
            }
        }
    }
    return statements;
}

/* Prints the statements that `other` lacks, after a heading, and returns their number. */
static size_t print_difference(struct kl_cli *cli, json_t *statements, json_t *other, const char *heading) {
    size_t n = 0;
    const char *key;
    json_t *statement;
    json_object_foreach(statements, key, statement) {
        if (json_object_get(other, key) != NULL) {
            continue;
        }
        if (n++ == 0) {
            kl_project__log(cli, "differs", "%s", heading);
        }
        const char *line = json_string_value(statement);
        for (size_t len; *line != '\0'; line += len + (line[len] == '\n')) {
            len = strcspn(line, "\n");
            bool lacks_end = line[len] == '\0' && line[len - 1] != ';';
            kl_project__log(cli, "", "%.*s%s", (int)len, line, lacks_end ? ";" : "");
        }
    }
    return n;
}

bool kl_migrate__check_drift(struct kl_cli *cli, json_t *development) {
    json_auto_t *migrated = kl_migrate__definitions(cli);
    if (migrated == NULL) {
        return false;
    }
    size_t n = print_difference(cli, development, migrated, "only in the development database:");
    n += print_difference(cli, migrated, development, "only in the migrations:");
    const char *hint = "Apply pending files with \"kalam migrate\". Put other changes in a migration, and run "
                       "\"kalam dev --reset\". The option --ignore-dev skips this comparison.";
    return n == 0 || kl_project__fail(cli, hint, "the development database differs from the migrations");
}
