/* Implements `kalam dump --postgres`, which writes a script for psql. The server generates the statements
 * (system/pg_catalog/dump_postgres.c). The script has two parts:
 *
 * 1. One transaction creates the schemas and types, then the tables with their rows, and then the keys, indexes
 *    and foreign keys.
 * 2. Statements that contain expressions run individually, because PostgreSQL may not support an expression. If one of
 *    them fails, the others still take effect, and the script fails at its end. */
#include "cli/dump.h"

#include <stdlib.h>

#define FLUSH_BYTES ((size_t)256 << 10)

static const char head[] =
    "-- kalam dump --postgres: load into an empty database with \"psql -f FILE\"\n"
    "-- This script creates no users and grants no privileges. Each user maps to the role of the same name.\n"
    "-- KalamDB sorts strings by their bytes, whereas PostgreSQL uses the database's collation.\n"
    "\\set ON_ERROR_STOP on\n"
    "SET client_encoding = 'UTF8';\n"
    "SET standard_conforming_strings = on;\n"
    "SET TIME ZONE 'UTC';\n"
    "SET search_path = public;\n"
    "SET check_function_bodies = off;\n"
    "BEGIN;\n";

static const char after_data[] =
    "COMMIT;\n\n"
    "-- If PostgreSQL lacks a function that one of the following statements uses, psql reports an error and\n"
    "-- continues, and exits with status 3. Fix those statements manually.\n"
    "\\set LAST_ERROR_SQLSTATE 00000\n"
    "\\set ON_ERROR_STOP off\n";

static const char final_check[] =
    "\n\\set ON_ERROR_STOP on\n"
    "SELECT :'LAST_ERROR_SQLSTATE' <> '00000' AS kalam_has_failed \\gset\n"
    "\\if :kalam_has_failed\n"
    "DO $$ BEGIN RAISE 'the rows were loaded, but some objects were not created'\n"
    "  USING HINT = 'Fix and run the statements that failed above before you use the database.'; END $$;\n"
    "\\endif\n";

/* ---- rows, in the text format of COPY ---- */

static enum kl_rc put_value(struct kl_buf *out, struct kl_slice text, struct kl_err *err) {
    for (size_t i = 0; i < text.len; i++) {
        static const char special[] = "\\\n\r\t", letters[] = "\\nrt";
        if (text.ptr[i] == '\0') {
            return kl_fail(err, KL_E_EXEC, "a string contains a NUL character, which PostgreSQL cannot store");
        }
        const char *at = strchr(special, text.ptr[i]);
        if (at != NULL) {
            kl_buf_putc(out, '\\');
        }
        kl_buf_putc(out, at != NULL ? letters[at - special] : text.ptr[i]);
    }
    return KL_OK;
}

/* Appends a cell in the text format of COPY. */
static enum kl_rc put_cell(struct kl_buf *out, const json_t *cell, struct kl_type type, struct kl_err *err) {
    struct kl_buf text;
    if (json_is_null(cell)) {
        kl_buf_puts(out, "\\N");
        return KL_OK;
    }
    kl_buf_init(&text, KL_COPY_TEXT_MAX);
    kl_cli__cell_text(cell, type, &text);
    enum kl_rc rc = put_value(out, kl_buf_view(&text), err);
    out->failed |= text.failed;
    kl_buf_deinit(&text);
    return rc;
}

/* Returns true for a generated column of the current table, which PostgreSQL's COPY omits. */
static bool is_generated(const struct kl_dump *d, const char *column) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->columns, i, row) {
        if (strcmp(kl_dump__text(&d->columns, row, "column_name"), column) == 0) {
            return kl_slice_starts_with(
                kl_slice_str(kl_dump__text(&d->columns, row, "column_default")), KL_S("GENERATED "));
        }
    }
    return false;
}

/* Writes the rows of one partition as COPY data. For a USER table, the user is appended as the last column. */
static enum kl_rc put_rows(
    struct kl_dump *d, const struct kl_dump_partition *part, struct kl_copy_pages *p, struct kl_err *err) {
    const json_t *row;
    enum kl_rc rc;
    while ((rc = kl_copy__next_row(p, &row, err)) == KL_OK) {
        for (size_t i = 0, written = 0; i < p->columns.n; i++) {
            if (!is_generated(d, p->columns.all[i].name)) {
                kl_buf_puts(&d->out, written++ > 0 ? "\t" : "");
                KL_TRY(put_cell(&d->out, json_array_get(row, i), p->columns.all[i].type, err));
            }
        }
        if (part->user != NULL) {
            kl_buf_putc(&d->out, '\t');
            KL_TRY(put_value(&d->out, kl_slice_str(part->user), err));
        }
        kl_buf_putc(&d->out, '\n');

        if (d->out.len > FLUSH_BYTES) {
            KL_TRY(kl_dump__flush(d, err));
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc put_partition(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err) {
    return kl_dump__read_rows(d, part, put_rows, err);
}

/* Writes a COPY statement with all rows of a table. */
static enum kl_rc put_copy(struct kl_dump *d, const json_t *step, struct kl_err *err) {
    kl_autofree char *table = kl_dump__step_name(d, step);
    kl_autofree char *describe = kl_xprintf("DESCRIBE TABLE %s", table);
    enum kl_rc rc = kl_dump__query(d->cli, describe, &d->columns, err);
    if (rc == KL_OK) {
        kl_dump__definition(d, step);
        rc = kl_dump__each_partition(d, step, put_partition, err);
        kl_buf_puts(&d->out, "\\.\n");
    }
    kl_reply_deinit(&d->columns);
    d->columns = (struct kl_reply){0};
    return rc;
}

/* ---- sequences ---- */

/* Writes a statement that advances a sequence to its position in one partition. PostgreSQL has one counter for all
 * users, so the statement never moves it back. */
static enum kl_rc put_position(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err) {
    struct kl_dump_position position;
    KL_TRY(kl_dump__read_position(d, part, &position, err));
    if (!position.is_initial) {
        kl_buf_printf(&d->out,
            "SELECT format('SELECT setval(%%1$L, %%2$s, %%3$L) FROM %%1$s "
            "WHERE ((last_value::numeric - %%2$s) * %%4$s, is_called) < (0, %%3$L)',\n"
            "  seqrelid::regclass, %lld, %s, seqincrement) FROM pg_sequence WHERE seqrelid = ",
            (long long)position.value, position.is_called ? "true" : "false");
        kl_buf_printf(&d->out, "%s \\gexec\n", kl_dump__text(&d->steps, part->step, "postgres_definition"));
    }
    return KL_OK;
}

/* ---- the script ---- */

enum kl_rc kl_dump__postgres(struct kl_dump *d, struct kl_err *err) {
    size_t i;
    json_t *step;
    bool has_committed = false;
    kl_buf_puts(&d->out, head);
    KL_DUMP_EACH_ROW(&d->steps, i, step) {
        if (!has_committed && strcmp(kl_dump__text(&d->steps, step, "phase"), "after_data") == 0) {
            kl_buf_puts(&d->out, after_data);
            has_committed = true;
        }

        if (kl_dump__step_is(d, step, "rows")) {
            KL_TRY(put_copy(d, step, err));
        } else if (kl_dump__step_is(d, step, "position")) {
            KL_TRY(kl_dump__each_partition(d, step, put_position, err));
        } else if (kl_dump__includes_step(d, step)) {
            kl_dump__definition(d, step);
            d->n_tables += kl_dump__step_is(d, step, "table") || kl_dump__step_is(d, step, "view");
        }
    }
    kl_buf_puts(&d->out, has_committed ? final_check : "COMMIT;\n");
    return kl_dump__flush(d, err);
}
