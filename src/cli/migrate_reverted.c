#include "cli/migrate_reverted.h"
#include "sql/plan/restore.h"

#include <stdio.h>
#include <stdlib.h>

#define scoped_notes __attribute__((cleanup(notes_deinit))) struct notes

struct notes {
    struct kl_buf condition; /* selects the doubtful rows; empty if the comment has no note */
    struct kl_buf comment;   /* the other lines of the comment */
    struct kl_buf names;     /* of the doubtful migrations */
};

static void notes_deinit(struct notes *n) {
    kl_buf_deinit(&n->condition);
    kl_buf_deinit(&n->comment);
    kl_buf_deinit(&n->names);
}

/* Parses the comment of the ledger, and finds the rows that its notes select. */
static bool read_notes(struct kl_cli *cli, struct notes *n) {
    json_auto_t *table = kl_project__rows(cli, "SELECT obj_description('dba.migrations'::regclass) AS text");
    const char *line = kl_project__text(json_array_get(table, 0), "text");
    for (size_t len; *line != '\0'; line += len + (line[len] == '\n')) {
        long long first, last;
        len = strcspn(line, "\n");
        if (sscanf(line, KL_REVERTED_MIGRATIONS, &first, &last) == 2) {
            kl_buf_printf(
                &n->condition, "%s_seq BETWEEN %lld AND %lld", n->condition.len > 0 ? " OR " : "", first, last);
        } else {
            kl_buf_printf(&n->comment, "%s%.*s", n->comment.len > 0 ? "\n" : "", (int)len, line);
        }
    }
    if (n->condition.len == 0) {
        return table != NULL;
    }

    kl_autofree char *sql =
        kl_xprintf("SELECT name FROM dba.migrations WHERE %.*s ORDER BY _seq", KL_FMT(kl_buf_view(&n->condition)));
    json_auto_t *rows = kl_project__rows(cli, sql);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        kl_buf_printf(&n->names, "%s%s", i > 0 ? ", " : "", kl_project__text(json_array_get(rows, i), "name"));
    }
    return rows != NULL;
}

static bool remove_notes(struct kl_cli *cli, const struct notes *n) {
    kl_auto_buf literal = {0};
    if (n->comment.len > 0) {
        kl_text_to_sql(kl_buf_view(&n->comment), &literal);
    } else {
        kl_buf_puts(&literal, "NULL");
    }
    return kl_project__execute(cli, "COMMENT ON TABLE dba.migrations IS %.*s", KL_FMT(kl_buf_view(&literal))) >= 0;
}

bool kl_migrate__check_reverted(struct kl_cli *cli, bool is_read_only) {
    scoped_notes n = {0};
    if (!read_notes(cli, &n)) {
        return false;
    }
    if (n.names.len > 0) {
        const char *hint =
            "To apply these files again, run \"kalam migrate resolve retry\". If their changes are still "
            "present, or a new migration repeats the missing ones, run \"kalam migrate resolve done\".";
        return kl_project__fail(cli, hint, "a restore may have reverted %.*s", KL_FMT(kl_buf_view(&n.names)));
    }
    return is_read_only || n.condition.len == 0 || remove_notes(cli, &n);
}

bool kl_migrate__resolve_reverted(struct kl_cli *cli, bool is_done, bool *ret_found) {
    scoped_notes n = {0};
    if (!read_notes(cli, &n)) {
        return false;
    }
    *ret_found = n.names.len > 0;
    if (!*ret_found) {
        return true;
    }
    const struct kl_slice condition = kl_buf_view(&n.condition);
    return (is_done || kl_project__execute(cli, "DELETE FROM dba.migrations WHERE %.*s", KL_FMT(condition)) >= 0) &&
           remove_notes(cli, &n);
}
