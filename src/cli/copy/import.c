/* Implements `kalam import FILE TABLE`: maps the file's columns to those of the table, creates the table if requested,
 * and loads the rows.
 *
 * A row that cannot be imported is reported with the reason and saved in FILE.rejected, which the user can correct and
 * import. The other rows are still imported. */
#include "cli/copy/internal.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#define SAMPLE_BYTES ((size_t)8 << 20) /* size of the sample from which column types are inferred */
#define SAMPLE_ROWS 100                /* rows sampled for column names if the table already exists */
#define MAX_REASONS 20                 /* maximum number of rejected rows whose reasons are printed */
#define DRAW_MS 100
#define UNIQUE_VIOLATION "23505"

struct import {
    struct kl_cli *cli;
    const struct kl_copy_options *options;
    struct kl_copy_file file;
    struct kl_copy_reader reader;
    struct kl_copy_columns names;   /* columns of the file */
    struct kl_copy_columns columns; /* columns to write, with the table's types */
    struct kl_slice table;          /* table name as the user wrote it, without the column list */
    struct kl_buf header;           /* the file's header line, copied to the file of rejected rows */
    char id[64];
    struct kl_load *load;
    bool terminal;      /* true if standard error is a terminal */
    bool in_memory;     /* true if the target is a STREAM table */
    bool checks_digits; /* rows with a value that would be rounded are rejected */
    char *parquet;      /* local path of the Parquet file, or NULL */
    int spool_fd;       /* temporary copy of Parquet data from a pipe or URL; -1 if there is none */
    char *rejected_path;
    FILE *rejected;
    uint64_t n_read, n_rejected, n_existing; /* n_existing counts the rows rejected for a duplicate key */
    int64_t started_ms, drawn_ms;
};

static bool is_json(const struct import *m) {
    return m->options->format == KL_COPY_JSON || m->options->format == KL_COPY_JSONL;
}

/* ---- mapping to an existing table ---- */

static enum kl_rc unknown_column_error(
    struct import *m, const char *name, const struct kl_copy_columns *table, struct kl_err *err) {
    struct kl_buf all = {0};
    for (size_t i = 0; i < table->n; i++) {
        kl_buf_printf(&all, "%s%s", i > 0 ? ", " : "", table->all[i].name);
    }
    kl_fail(err, KL_E_INVALID_INPUT, "table %.*s has no column that matches \"%.100s\" in %s", KL_FMT(m->table), name,
        m->file.in.name);
    kl_err_hint(err, "Available columns: %.180s.", all.data != NULL ? all.data : "none");
    kl_buf_deinit(&all);
    return KL_E_INVALID_INPUT;
}

static void add_target(struct import *m, const struct kl_copy_column *c, const char *name) {
    kl_copy_add_column(&m->columns, kl_slice_str(name != NULL ? name : c->name), c->type, c->not_null);
    m->columns.all[m->columns.n - 1].target = kl_xstrdup(c->name);
}

/* Maps the file's columns to those of the table, and builds m->columns. For CSV, only the columns in the header are
 * written. For JSON, all columns of the table are written, because any object may contain any of them. */
static enum kl_rc match(struct import *m, const struct kl_copy_columns *table, struct kl_err *err) {
    const char **names = kl_xcalloc(table->n + 1, sizeof(*names)); /* for each table column, its name in the file */
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < m->names.n; i++) {
        const char *name = m->names.all[i].name;
        size_t at = kl_copy_match_column(table, kl_slice_str(name), i);
        if (at == SIZE_MAX) {
            rc = unknown_column_error(m, name, table, err);
        } else if (names[at] != NULL) {
            rc = kl_fail(err, KL_E_INVALID_INPUT, "%s has more than one column that matches \"%s\"", m->file.in.name,
                table->all[at].name);
        } else {
            names[at] = name;
            if (!is_json(m)) {
                add_target(m, &table->all[at], name);
            }
        }
    }
    for (size_t i = 0; rc == KL_OK && is_json(m) && i < table->n; i++) {
        add_target(m, &table->all[i], names[i]);
    }
    free(names);
    return rc;
}

/* ---- creating a table ---- */

/* Appends the column definitions of a new table. A column named id becomes the primary key. If the file has none, a
 * generated id is added, so that rows can be updated by key and keep their order. */
static void put_columns(const struct kl_copy_columns *c, struct kl_buf *out) {
    bool has_key = false;
    for (size_t i = 0; i < c->n; i++) {
        has_key = has_key || strcmp(c->all[i].target, "id") == 0;
    }
    kl_buf_puts(out, has_key ? "" : "\n  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),");
    for (size_t i = 0; i < c->n; i++) {
        kl_buf_puts(out, i > 0 ? ",\n  " : "\n  ");
        kl_name_to_sql(kl_slice_str(c->all[i].target), out);
        kl_buf_putc(out, ' ');
        kl_type_sql_name(c->all[i].type, out);
        kl_buf_puts(out, strcmp(c->all[i].target, "id") == 0 ? " PRIMARY KEY" : "");
    }
}

/* Prints a CREATE TABLE statement for the inferred columns, prompts for confirmation unless --yes is set, and runs it.
 * Also creates the namespace if it is missing. */
static enum kl_rc create_table(struct import *m, struct kl_err *err) {
    for (size_t i = 0; i < m->names.n; i++) {
        struct kl_type type = m->names.all[i].type;
        kl_copy_add_column(
            &m->columns, kl_slice_str(m->names.all[i].name), type.id == KL_T_NULL ? KL_TYPE(TEXT) : type, false);
        m->columns.all[i].target = kl_copy_column_name(kl_slice_str(m->names.all[i].name), i);
    }

    kl_auto_buf sql = {0};
    struct kl_slice space = kl_copy__missing_namespace(m->cli, m->table);
    if (space.len > 0) {
        kl_buf_printf(&sql, "CREATE NAMESPACE %.*s;\n", KL_FMT(space));
    }
    kl_buf_printf(&sql, "CREATE TABLE %.*s (", KL_FMT(m->table));
    put_columns(&m->columns, &sql);
    kl_buf_printf(&sql, "\n) WITH (TYPE = '%s')", strcmp(m->options->create, "user") == 0 ? "USER" : "SHARED");
    fprintf(stderr, "%.*s;\n", KL_FMT(kl_buf_view(&sql)));

    bool can_prompt = isatty(STDIN_FILENO) && isatty(STDERR_FILENO);
    if (!m->options->yes && !can_prompt) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cannot prompt for confirmation without a terminal; use --yes to create the table");
    }
    if (!m->options->yes && !kl_cli__confirm("Create this table?", true)) {
        return kl_fail(err, KL_E_CANCELLED, "nothing was imported");
    }

    struct kl_reply reply = {0};
    enum kl_rc rc = kl_cli__query(m->cli, kl_buf_view(&sql), &reply, err);
    if (rc == KL_OK && reply.failed) {
        rc = kl_fail(err, KL_E_EXEC, "%s", reply.message);
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* ---- header and sample rows ---- */

/* Reads a sample of rows to infer the column types, and for JSON the column names. Then rewinds the input. */
static enum kl_rc read_sample(struct import *m, struct kl_err *err) {
    struct kl_copy_input *in = &m->file.in;
    bool json = is_json(m);
    size_t start = in->at, max_rows = m->options->create != NULL ? SIZE_MAX : SAMPLE_ROWS;
    uint64_t line = in->line;
    enum kl_rc rc = KL_OK;
    in->keep = true;
    m->reader.discovers_columns = json && m->names.n == 0;
    for (size_t i = 0; rc == KL_OK && i < max_rows && in->at - start < SAMPLE_BYTES; i++) {
        struct kl_copy_row row;
        rc = kl_copy_next(&m->reader, &row, err);
        for (size_t c = 0; rc == KL_OK && row.fault == NULL && c < m->names.n; c++) {
            m->names.all[c].type = kl_copy__guess_type(m->names.all[c].type, &row.cells[c], json);
        }
    }
    in->at = start;
    in->line = line;
    in->keep = m->reader.discovers_columns = false;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sets the column names for a file without a header: the user's column list, or else all columns of the table in order.
 * Also detects the delimiter. */
static enum kl_rc set_names_without_header(struct import *m, const struct kl_copy_columns *table, struct kl_err *err) {
    bool has_list = m->names.n > 0;
    for (size_t i = 0; !has_list && i < table->n; i++) {
        kl_copy_add_column(&m->names, kl_slice_str(table->all[i].name), KL_TYPE(NULL), false);
    }
    return m->names.n > 0 ? kl_copy_csv_delimiter(&m->reader, err)
                          : kl_fail(err, KL_E_INVALID_INPUT,
                                "--no-header requires a column list, such as \"%.*s (a, b)\"", KL_FMT(m->table));
}

/* Reads the header line, and saves it for the file of rejected rows. A column list from the user replaces the header's
 * names, and must have the same length. */
static enum kl_rc read_header(struct import *m, struct kl_err *err) {
    struct kl_copy_columns column_list = m->names;
    size_t start = m->file.in.at;
    m->names = (struct kl_copy_columns){0};
    m->file.in.keep = true;
    enum kl_rc rc = kl_copy_csv_header(&m->reader, err);
    m->file.in.keep = false;

    kl_buf_append(&m->header, m->file.in.data + start, m->file.in.at - start);
    /* End the header with LF instead of CR, because the file of rejected rows uses LF line endings. */
    if (m->header.len > 0 && m->file.in.line_end == '\r') {
        m->header.data[m->header.len - 1] = '\n';
    }

    if (column_list.n > 0) {
        struct kl_copy_columns found = m->names;
        m->names = column_list;
        if (rc == KL_OK && found.n != column_list.n) {
            rc = kl_fail(err, KL_E_INVALID_INPUT, "%s has %zu columns, but the column list has %zu", m->file.in.name,
                found.n, column_list.n);
        }
        kl_copy_columns_free(&found);
    }
    return rc;
}

/* Reads the column names and types of a Parquet file. Data from standard input or a URL is first copied to a temporary
 * file. */
static enum kl_rc read_parquet_names(struct import *m, struct kl_err *err) {
    const struct kl_copy_parquet to = {.columns = &m->names};
    m->parquet = kl_xstrdup(m->options->file);
    if (strcmp(m->options->file, "-") == 0 ||
        kl_cli__is_web_url(m->options->file)) { /* Parquet needs a seekable file */
        free(m->parquet);
        m->parquet = NULL;
        KL_TRY(kl_copy__spool(m->options->file, &m->spool_fd, err));
        m->parquet = kl_xprintf("/proc/self/fd/%d", m->spool_fd);
    }
    m->file = (struct kl_copy_file){.in.name = m->options->file, .fd = -1, .size = -1};
    KL_TRY(kl_copy__parquet_read(m->parquet, &to, err));
    for (size_t i = 0; i < m->names.n; i++) {
        kl_buf_puts(&m->header, i > 0 ? "," : "");
        kl_cli__csv_field(&m->header, kl_slice_str(m->names.all[i].name));
    }
    kl_buf_putc(&m->header, '\n');
    return KL_OK;
}

/* Opens the input and determines the names and types of its columns, in m->names. */
static enum kl_rc read_names(struct import *m, const struct kl_copy_columns *table, struct kl_err *err) {
    if (m->options->format == KL_COPY_PARQUET) {
        return read_parquet_names(m, err);
    }
    const char *encoding = NULL;
    if (m->options->encoding != NULL) {
        KL_TRY(kl_copy_encoding(kl_slice_str(m->options->encoding), &encoding, err));
    }
    if (m->options->data.ptr != NULL) {
        m->file = (struct kl_copy_file){.fd = -1, .size = (int64_t)m->options->data.len};
        kl_copy_open_text(m->options->data, m->options->script != NULL ? m->options->script : "standard input",
            m->options->line, &m->file.in);
    } else {
        KL_TRY(kl_copy__open(m->options->file, encoding, &m->file, err));
    }
    m->reader.delimiter = m->options->delimiter != '\0' ? m->options->delimiter : m->reader.delimiter;
    m->reader.null_text = m->options->null_text != NULL ? m->options->null_text : m->reader.null_text;
    m->reader.names = &m->names;
    if (!is_json(m) && m->options->no_header) {
        KL_TRY(set_names_without_header(m, table, err));
    } else if (!is_json(m)) {
        KL_TRY(read_header(m, err));
    }
    return read_sample(m, err);
}

/* Matches the file's columns to the table's. If the table was not found, creates it or reports an error. */
static enum kl_rc find_columns(struct import *m, const struct kl_copy_columns *table, bool found, struct kl_err *err) {
    KL_TRY(read_names(m, table, err));
    if (found) {
        return match(m, table, err);
    }
    if (m->options->create != NULL && m->names.n == 0) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "cannot create a table from %s, because it has no rows", m->file.in.name);
    }
    if (m->options->create != NULL) {
        return create_table(m, err);
    }
    kl_fail(err, KL_E_NOT_FOUND, "table \"%.*s\" does not exist", KL_FMT(m->table));
    kl_err_hint(err,
        "To create it from the file, use --create shared, or --create user for a table with separate rows per user.");
    return KL_E_NOT_FOUND;
}

/* Parses the name of the table, reads its definition, and determines the columns to import. */
static enum kl_rc prepare(struct import *m, struct kl_err *err) {
    struct kl_copy_columns table = {0};
    struct kl_slice rest;
    bool found = false;
    KL_TRY(kl_copy__table_parse(kl_slice_str(m->options->table), &m->table, &m->names, &rest, err));
    if (rest.len > 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "unexpected text after the table name: \"%.*s\"", KL_FMT(rest));
    }

    enum kl_rc rc = kl_copy__read_table(m->cli, m->options->owner, m->table, &table, &found, err);
    if (rc == KL_OK) {
        rc = find_columns(m, &table, found, err);
    }
    kl_copy_columns_free(&table);
    return rc;
}

/* ---- rows ---- */

/* Redraws the progress line, at most every DRAW_MS, if standard error is a terminal. */
static void draw_progress(struct import *m) {
    int64_t now = kl_clock_mono_ms();
    if (!m->terminal || now - m->drawn_ms < DRAW_MS) {
        return;
    }
    struct kl_buf out = {0};
    uint64_t done = kl_load_row_count(m->load);
    m->drawn_ms = now;
    kl_buf_puts(&out, "\r\x1b[K");
    if (kl_copy__percent(&m->file) >= 0) {
        kl_cli__bar(&out, kl_copy__percent(&m->file));
        kl_buf_puts(&out, "  ");
    }
    kl_buf_printf(&out, "%llu rows, %.0f rows/s", (unsigned long long)done,
        (double)done * 1000 / (double)KL_MAX(now - m->started_ms, 1));
    fwrite(out.data, 1, out.len, stderr);
    fflush(stderr);
    kl_buf_deinit(&out);
}

/* Appends a rejected row to the file of rejected rows, which is created on first use. Prints the reason for the first
 * MAX_REASONS rows. */
static void reject(void *ctx, uint64_t line, struct kl_slice raw, const char *sqlstate, const char *reason) {
    struct import *m = ctx;
    if (m->n_rejected++ == 0) {
        m->rejected = fopen(m->rejected_path, "we");
        if (m->rejected != NULL) {
            fwrite(m->header.data ? m->header.data : "", 1, m->header.len, m->rejected);
        }
    }
    if (m->rejected != NULL) {
        fwrite(raw.ptr, 1, raw.len, m->rejected);
        fputc('\n', m->rejected);
    }
    m->n_existing += sqlstate != NULL && strcmp(sqlstate, UNIQUE_VIOLATION) == 0;
    if (m->n_rejected <= MAX_REASONS) {
        struct kl_buf text = {0};
        kl_buf_printf(&text, "%s%s:%llu: ", m->terminal ? "\r\x1b[K" : "", m->file.in.name, (unsigned long long)line);
        kl_cli__sanitize(&text, kl_slice_str(reason));
        fprintf(stderr, "%.*s\n", KL_FMT(kl_buf_view(&text)));
        kl_buf_deinit(&text);
    }
}

/* Returns true if --create has inferred the column types from a sample of rows, and one of these types could round a
 * value outside the sample. */
static bool checks_digits(const struct import *m) {
    for (size_t i = 0; m->options->create != NULL && m->options->format != KL_COPY_PARQUET && i < m->columns.n; i++) {
        uint8_t type = m->columns.all[i].type.id;
        if (type == KL_T_DOUBLE || type == KL_T_TIMESTAMP || type == KL_T_DATETIME) {
            return true;
        }
    }
    return false;
}

/* Returns the name of a column that would round its value in this row, or NULL. */
static const char *rounded_column(const struct import *m, const struct kl_copy_row *row) {
    for (size_t i = 0; m->checks_digits && i < m->columns.n; i++) {
        const struct kl_copy_column *c = &m->columns.all[i];
        bool has_value = row->cells[i].kind == KL_COPY_PLAIN || row->cells[i].kind == KL_COPY_QUOTED;
        if (has_value && !kl_copy_keeps_digits(c->type.id, row->cells[i].text)) {
            return c->name;
        }
    }
    return NULL;
}

/* Passes a row to the loader, or rejects it if it is malformed or one of its values would be rounded. */
static enum kl_rc import_row(void *ctx, const struct kl_copy_row *row, struct kl_err *err) {
    struct import *m = ctx;
    enum kl_rc rc = KL_OK;
    m->n_read++;
    const char *rounded = row->fault == NULL ? rounded_column(m, row) : NULL;
    if (row->fault != NULL) {
        kl_load_reject(m->load, row->line, row->raw, NULL, row->fault);
    } else if (rounded != NULL) {
        kl_autofree char *reason = kl_xprintf("the type of column \"%s\" would round the value", rounded);
        kl_load_reject(m->load, row->line, row->raw, NULL, reason);
    } else {
        rc = kl_load_row(m->load, row->raw, row->line, err);
    }
    draw_progress(m);
    return rc;
}

static enum kl_rc import_rows(struct import *m, struct kl_err *err) {
    const struct kl_copy_parquet to = {.row = import_row, .ctx = m};
    struct kl_copy_row row;
    enum kl_rc rc = KL_OK;
    if (m->options->format == KL_COPY_PARQUET) {
        return kl_copy__parquet_read(m->parquet, &to, err);
    }
    m->reader.names = &m->columns;
    m->checks_digits = checks_digits(m);
    m->reader.raw_only = !m->checks_digits;
    while (rc == KL_OK && (rc = kl_copy_next(&m->reader, &row, err)) == KL_OK) {
        rc = import_row(m, &row, err);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sends the queued rows when the input pipe has been idle for a while. */
static enum kl_rc on_idle(void *ctx, struct kl_err *err) {
    struct import *m = ctx;
    return kl_load_flush(m->load, err);
}

static void put_options(const struct import *m, struct kl_buf *sql) {
    static const char *const names[] = {"csv", "csv", "json", "jsonl", "csv", "text"};
    kl_buf_printf(sql, " WITH (FORMAT %s, REJECT_LIMIT %d", names[m->options->format], KL_LOAD_REJECTED_MAX);
    if (!is_json(m)) {
        char delimiter = m->reader.delimiter != '\0' ? m->reader.delimiter : ',';
        kl_buf_puts(sql, ", DELIMITER ");
        kl_text_to_sql(kl_slice(&delimiter, 1), sql);
        kl_buf_puts(sql, ", NULL ");
        kl_text_to_sql(kl_slice_str(m->reader.null_text), sql);
    }
    kl_buf_puts(sql, m->options->skip_existing ? ", ON_CONFLICT ignore)" : ")");
}

/* Appends the NUL-terminated COPY statement for the import, wrapped in EXECUTE AS USER if --as is set. */
static void put_statement(const struct import *m, struct kl_buf *sql) {
    if (m->options->owner != NULL) {
        kl_buf_puts(sql, "EXECUTE AS USER ");
        kl_text_to_sql(kl_slice_str(m->options->owner), sql);
        kl_buf_puts(sql, " (");
    }
    kl_buf_printf(sql, "COPY %.*s (", KL_FMT(m->table));
    for (size_t i = 0; i < m->columns.n; i++) {
        const struct kl_copy_column *c = &m->columns.all[i];
        kl_buf_puts(sql, i > 0 ? "," : "");
        kl_name_to_sql(kl_slice_str(c->target != NULL ? c->target : c->name), sql);
    }
    kl_buf_puts(sql, ") FROM STDIN");
    put_options(m, sql);
    kl_buf_puts(sql, m->options->owner != NULL ? ")" : "");
    kl_buf_putc(sql, '\0');
}

/* Sends all rows of the file to the server. Sets *ret_rows to the number of imported rows, even on failure. */
static enum kl_rc load(struct import *m, uint64_t *ret_rows, struct kl_err *err) {
    struct kl_buf sql = {0};
    put_statement(m, &sql);
    m->in_memory = kl_cli__is_stream_table(m->cli, m->table);
    struct kl_load_options options = {.cli = m->cli,
        .sql = sql.data,
        .file = &m->file,
        .id = m->in_memory ? NULL : m->id,
        .on_reject = reject,
        .ctx = m};
    m->load = kl_load_start(&options);
    m->file.idle = on_idle;
    m->file.ctx = m;
    struct kl_err end_err;
    enum kl_rc rc = import_rows(m, err);
    enum kl_rc end_rc = kl_load_end(m->load, rc != KL_OK, ret_rows, &end_err);
    if (rc == KL_OK && end_rc != KL_OK) {
        rc = end_rc;
        *err = end_err;
    }
    kl_buf_deinit(&sql);
    return rc;
}

/* ---- entry point ---- */

/* Prints the numbers of imported and rejected rows. If the import failed, adds a hint to `err` that reports how many
 * rows were imported and how to resume. */
static void print_summary(struct import *m, uint64_t rows, enum kl_rc rc, struct kl_err *err) {
    double seconds = (double)(kl_clock_mono_ms() - m->started_ms) / 1000;
    fputs(m->terminal ? "\r\x1b[K" : "", stderr);
    if (m->n_rejected > MAX_REASONS) {
        fprintf(stderr, "%llu more rows were rejected\n", (unsigned long long)(m->n_rejected - MAX_REASONS));
    }
    if (m->n_rejected > 0) {
        bool saved = m->rejected != NULL && !ferror(m->rejected);
        fprintf(stderr,
            saved ? "%llu rejected rows were saved to %s\n" : "%llu rejected rows were not saved: could not write %s\n",
            (unsigned long long)m->n_rejected, m->rejected_path);
    }
    if (m->n_existing > 0) {
        fprintf(stderr,
            "%llu of them have a key that already exists; use `kalam import --skip-existing` to skip such rows\n",
            (unsigned long long)m->n_existing);
    }
    if (rc != KL_OK && m->in_memory) {
        kl_err_hint(err, "%llu rows were imported.", (unsigned long long)rows);
        return;
    }
    if (rc != KL_OK) {
        kl_err_hint(err, "%llu rows were imported into %.*s. To resume, run the same command with --continue %s",
            (unsigned long long)rows, (int)KL_MIN(m->table.len, 60), m->table.ptr, m->id);
        return;
    }
    struct kl_buf out = {0};
    kl_buf_printf(&out, "Imported %llu rows into %.*s", (unsigned long long)rows, KL_FMT(m->table));
    if (m->options->skip_existing && m->options->resume == NULL) {
        kl_buf_printf(&out, ", %llu already existed", (unsigned long long)(m->n_read - m->n_rejected - rows));
    }
    kl_buf_printf(&out, " (%.1f s, %.0f rows/s)\n", seconds, (double)m->n_read / KL_MAX(seconds, 0.001));
    kl_cli__print(m->cli, &out);
    kl_buf_deinit(&out);
}

static void import_deinit(struct import *m) {
    if (m->rejected != NULL) {
        fclose(m->rejected);
    }
    kl_copy_reader_deinit(&m->reader);
    kl_copy__close(&m->file);
    kl_copy_columns_free(&m->names);
    kl_copy_columns_free(&m->columns);
    kl_buf_deinit(&m->header);
    if (m->spool_fd >= 0) {
        close(m->spool_fd);
    }
    free(m->parquet);
    free(m->rejected_path);
}

/* Returns the path of the file of rejected rows, which the caller frees. It is next to the input file. For a URL it is
 * in the current directory, and is named after the last path segment. */
static char *rejected_path(const struct kl_copy_options *o) {
    struct kl_slice file = kl_slice_str(strcmp(o->file, "-") == 0 ? "stdin" : o->file);
    if (kl_cli__is_web_url(o->file)) {
        file.len = strcspn(o->file, "?#");
        const char *slash = memrchr(file.ptr, '/', file.len);
        file = kl_slice_from(file, (size_t)(slash - file.ptr) + 1);
        file = file.len > 0 ? file : KL_S("import");
    }
    return kl_xprintf("%.*s.rejected%s", KL_FMT(file), o->format == KL_COPY_PARQUET ? ".csv" : "");
}

bool kl_cli__import(struct kl_cli *cli, const struct kl_copy_options *o) {
    struct import m = {.cli = cli, .options = o, .file.fd = -1, .spool_fd = -1, .terminal = isatty(STDERR_FILENO)};
    struct kl_err err = {0};
    uint64_t rows = 0;
    snprintf(m.id, sizeof(m.id), "%s", o->resume != NULL ? o->resume : "");
    if (o->resume == NULL) {
        snprintf(m.id, sizeof(m.id), "%016llx", (unsigned long long)kl_random_u64());
    }
    m.rejected_path = rejected_path(o);
    kl_copy_reader_init(&m.reader, &m.file.in, o->format);
    enum kl_rc rc = prepare(&m, &err);
    if (rc == KL_OK) {
        m.started_ms = kl_clock_mono_ms();
        rc = load(&m, &rows, &err);
        print_summary(&m, rows, rc, &err);
    }
    if (rc != KL_OK) {
        kl_cli__report_error(cli, &err);
    }
    bool ok = rc == KL_OK && m.n_rejected == 0;
    import_deinit(&m);
    return ok;
}
