/* Sends the rows of a file to the server for `kalam import` and \copy, and reports the progress and the outcome.
 *
 * A row that cannot be imported is reported with the reason and saved (rejected.c). The other rows are still
 * imported. */
#include "cli/copy/internal.h"

#include <stdlib.h>
#include <unistd.h>

#define MAX_REASONS 20 /* maximum number of rejected rows whose reasons are printed */
#define DRAW_MS 100
#define UNIQUE_VIOLATION "23505"

struct sending {
    struct kl_copy_transfer *transfer;
    const struct kl_copy_upload *upload;
    struct kl_load *load;
    struct kl_copy_order *order;
    struct kl_copy_rejected rejected;
    bool is_terminal; /* standard error is a terminal */
};

enum kl_rc kl_copy__open_target(struct kl_copy_transfer *t, struct kl_copy_columns *listed,
    struct kl_copy_columns *table, bool *ret_is_new, struct kl_err *err) {
    struct kl_slice rest;
    bool exists = false;
    KL_TRY(kl_copy__table_parse(kl_slice_str(t->options->table), &t->table, listed, &rest, err));
    if (rest.len > 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "unexpected text after the table name: \"%.*s\"", KL_FMT(rest));
    }
    KL_TRY(kl_copy__read_table(t->cli, t->options->owner, t->table, table, &exists, err));
    *ret_is_new = !exists;
    if (exists || t->options->create != NULL) {
        return KL_OK;
    }
    kl_fail(err, KL_E_NOT_FOUND, "table \"%.*s\" does not exist", KL_FMT(t->table));
    kl_err_hint(err,
        "To create it from the file, use kalam import with --create shared, or with --create user for a table "
        "with separate rows per user.");
    return KL_E_NOT_FOUND;
}

/* Redraws the progress line, at most every DRAW_MS, if standard error is a terminal. */
static void draw_progress(struct sending *s) {
    struct kl_copy_transfer *t = s->transfer;
    int64_t now = s->is_terminal ? kl_clock_mono_ms() : 0;
    if (!s->is_terminal || now - t->drawn_ms < DRAW_MS) {
        return;
    }
    kl_auto_buf out = {0};
    uint64_t done = t->n_imported + kl_load_row_count(s->load);
    t->drawn_ms = now;
    kl_buf_puts(&out, "\r\x1b[K");
    if (kl_copy__percent(s->upload->file) >= 0) {
        kl_cli__bar(&out, kl_copy__percent(s->upload->file));
        kl_buf_puts(&out, "  ");
    }
    kl_buf_printf(&out, "%llu rows, %.0f rows/s", (unsigned long long)done,
        (double)done * 1000 / (double)KL_MAX(now - t->started_ms, 1));
    fwrite(out.data, 1, out.len, stderr);
    fflush(stderr);
}

/* Saves a rejected row, and prints the reason for the first MAX_REASONS rows. */
static void reject(void *ctx, uint64_t line, struct kl_slice raw, const char *sqlstate, const char *reason) {
    struct sending *s = ctx;
    kl_copy__rejected_add(&s->rejected, raw);
    s->transfer->n_existing += sqlstate != NULL && strcmp(sqlstate, UNIQUE_VIOLATION) == 0;
    if (++s->transfer->n_rejected <= MAX_REASONS) {
        kl_auto_buf text = {0};
        kl_buf_printf(
            &text, "%s%s:%llu: ", s->is_terminal ? "\r\x1b[K" : "", s->upload->file->in.name, (unsigned long long)line);
        kl_cli__sanitize(&text, kl_slice_str(reason));
        fprintf(stderr, "%.*s\n", KL_FMT(kl_buf_view(&text)));
    }
}

/* Sends the rows that have waited for their parents. */
static enum kl_rc send_kept(struct sending *s, bool has_ended, struct kl_err *err) {
    const struct kl_copy_row *row;
    while (s->order != NULL && (row = kl_copy_order_pop(s->order, has_ended)) != NULL) {
        KL_TRY(kl_load_row(s->load, row, err));
    }
    return KL_OK;
}

/* Passes a row to the loader, unless it must wait for its parent. */
static enum kl_rc send_row(struct sending *s, const struct kl_copy_row *row, struct kl_err *err) {
    s->transfer->n_read++;
    draw_progress(s);
    enum kl_rc rc = s->order != NULL ? kl_copy_order_push(s->order, row, err) : KL_OK;
    if (rc != KL_E_AGAIN) {
        KL_TRY(rc);
        KL_TRY(kl_load_row(s->load, row, err));
    }
    return send_kept(s, false, err);
}

static enum kl_rc next_row(const struct kl_copy_upload *u, struct kl_copy_row *ret, struct kl_err *err) {
    return u->import != NULL ? kl_copy_import_next(u->import, ret, err) : kl_copy_next(u->reader, ret, err);
}

/* Sends a row of a Parquet file, which the reader receives as a line of CSV. */
static enum kl_rc send_parquet_row(void *ctx, const struct kl_copy_row *converted, struct kl_err *err) {
    struct sending *s = ctx;
    struct kl_copy_row row = *converted;
    if (row.fault == NULL && s->order != NULL) {
        kl_copy_add(&s->upload->file->in, row.raw);
        kl_copy_add(&s->upload->file->in, KL_S("\n"));
        KL_TRY(next_row(s->upload, &row, err));
        row.line = converted->line;
    }
    return send_row(s, &row, err);
}

static enum kl_rc send_rows(struct sending *s, struct kl_err *err) {
    const struct kl_copy_upload *u = s->upload;
    struct kl_copy_row row;
    enum kl_rc rc = KL_OK;
    u->reader->raw_only = s->order == NULL;
    if (u->parquet != NULL) {
        KL_TRY(kl_copy__parquet_read(u->parquet, send_parquet_row, s, err));
    }
    while (u->parquet == NULL && (rc = next_row(u, &row, err)) == KL_OK) {
        KL_TRY(send_row(s, &row, err));
    }
    KL_TRY(rc == KL_E_END ? KL_OK : rc);
    return send_kept(s, true, err);
}

/* Sends the queued rows when the input pipe has been idle for a while. */
static enum kl_rc on_idle(void *ctx, struct kl_err *err) {
    struct sending *s = ctx;
    return kl_load_flush(s->load, err);
}

/* Appends the NUL-terminated COPY statement, wrapped in EXECUTE AS USER if the options name a user. */
static void put_statement(
    const struct kl_copy_transfer *t, const struct kl_copy_upload *u, unsigned max_rejected, struct kl_buf *sql) {
    if (t->options->owner != NULL) {
        kl_buf_puts(sql, "EXECUTE AS USER ");
        kl_text_to_sql(kl_slice_str(t->options->owner), sql);
        kl_buf_puts(sql, " (");
    }
    kl_buf_printf(sql, "COPY %.*s (", KL_FMT(t->table));
    for (size_t i = 0; i < u->reader->names->n; i++) {
        kl_buf_puts(sql, i > 0 ? "," : "");
        kl_name_to_sql(kl_slice_str(u->reader->names->all[i].name), sql);
    }
    kl_buf_printf(sql, ") FROM STDIN WITH (%.*s, REJECT_LIMIT %u%s%s)%s%c", KL_FMT(u->options), max_rejected,
        t->options->skip_existing ? ", ON_CONFLICT ignore" : "", t->options->is_history ? ", HISTORY" : "",
        t->options->owner != NULL ? ")" : "", '\0');
}

enum kl_rc kl_copy__transfer(struct kl_copy_transfer *t, const struct kl_copy_upload *u, struct kl_err *err) {
    const struct kl_copy_layout *layout = u->import != NULL ? u->import->layout : NULL;
    struct sending s = {.transfer = t,
        .upload = u,
        .order = kl_copy__read_order(t->cli, t->table, u->reader->names),
        .rejected = {.source = u->file, .format = u->reader->format, .layout = layout},
        .is_terminal = isatty(STDERR_FILENO)};
    kl_buf_slice(&s.rejected.head, u->head);
    if (t->n_files++ == 0) {
        t->started_ms = kl_clock_mono_ms();
        t->in_memory = kl_cli__is_stream_table(t->cli, t->table);
    }
    if (t->id[0] == '\0') {
        snprintf(t->id, sizeof(t->id), "%016llx", (unsigned long long)kl_random_u64());
    }
    kl_autofree char *key = t->n_files == 1 ? kl_xstrdup(t->id) : kl_xprintf("%s.%zu", t->id, t->n_files);
    unsigned max_rejected = u->max_rejected > 0 ? u->max_rejected : KL_LOAD_REJECTED_MAX;
    kl_auto_buf sql = {0};
    if (s.order !=
        NULL) { /* A corrected row can change the order of others, so the server must see another statement. */
        kl_buf_printf(&sql, "/* modified at %lld */ ", (long long)u->file->modified_ns);
    }
    put_statement(t, u, max_rejected, &sql);

    s.load = kl_load_start(&(struct kl_load_options){.cli = t->cli,
        .sql = sql.data,
        .line_end = layout != NULL && layout->has_cr_lines ? '\r' : '\n',
        .file = u->file,
        .id = t->in_memory ? NULL : key,
        .max_rejected = max_rejected + (u->max_rejected > 0),
        .on_reject = reject,
        .ctx = &s});
    u->file->idle = on_idle;
    u->file->ctx = &s;
    struct kl_err end_err;
    uint64_t n_imported = 0;
    enum kl_rc rc = send_rows(&s, err);
    enum kl_rc end_rc = kl_load_end(s.load, rc != KL_OK, &n_imported, &end_err);
    if (rc == KL_OK && end_rc != KL_OK) {
        rc = end_rc;
        *err = end_err;
    }

    u->file->idle = NULL;
    t->n_imported += n_imported;
    t->n_empty += u->import != NULL ? u->import->n_empty : 0;
    fputs(s.is_terminal ? "\r\x1b[K" : "", stderr);
    kl_copy__rejected_end(&s.rejected);
    kl_copy_order_free(s.order);
    return rc;
}

/* Adds to the hint of a failed import how many rows were imported, and how to resume. */
static void add_progress(const struct kl_copy_transfer *t, struct kl_err *err) {
    if (err->hint[0] != '\0') {
        kl_cli__report_error(t->cli, err);
        kl_fail(err, err->rc, "the import has stopped");
    }

    /* The server may have committed a part of a request whose response has not arrived. */
    bool is_exact = err->rc != KL_E_CANCELLED && err->rc != KL_E_IO && err->rc != KL_E_TIMEOUT;
    kl_autofree char *count =
        kl_xprintf(is_exact ? "%llu rows were imported" : "Besides %llu confirmed rows, more may have been imported",
            (unsigned long long)t->n_imported);
    if (t->in_memory || t->options->is_command) {
        kl_err_hint(err, "%s.", count);
    } else {
        kl_err_hint(err, "%s into %.*s. To resume, run the same command with --continue %s", count,
            KL_FMT(kl_utf8_cut(t->table, 60)), t->id);
    }
}

bool kl_copy__transfer_end(struct kl_copy_transfer *t, enum kl_rc rc, struct kl_err *err) {
    if (t->n_rejected > MAX_REASONS) {
        fprintf(stderr, "%llu more rows were rejected\n", (unsigned long long)(t->n_rejected - MAX_REASONS));
    }
    if (t->n_existing > 0) {
        fprintf(stderr,
            "%llu of them have a key that already exists; use `kalam import --skip-existing` to skip such rows\n",
            (unsigned long long)t->n_existing);
    }
    if (rc != KL_OK) {
        if (t->n_files > 0 && rc != KL_E_KEY_REUSED) {
            add_progress(t, err);
        }
        kl_cli__report_error(t->cli, err);
        return false;
    }

    double seconds = (double)(kl_clock_mono_ms() - t->started_ms) / 1000;
    kl_auto_buf out = {0};
    kl_buf_printf(&out, "Imported %llu rows into %.*s", (unsigned long long)t->n_imported, KL_FMT(t->table));
    if (t->options->skip_existing && t->options->resume == NULL) {
        kl_buf_printf(&out, ", %llu already existed", (unsigned long long)(t->n_read - t->n_rejected - t->n_imported));
    }
    if (t->n_empty > 0) {
        kl_buf_printf(&out, ", skipped %llu empty rows", (unsigned long long)t->n_empty);
    }
    kl_buf_printf(&out, " (%.1f s, %.0f rows/s)\n", seconds, (double)t->n_read / KL_MAX(seconds, 0.001));
    kl_cli__print(t->cli, &out);
    return t->n_rejected == 0;
}
