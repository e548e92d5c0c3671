/* Implements `kalam import FILE... TABLE`. It surveys all files with the forgiving reader (copy/import.h) and creates
 * the table if requested, before it sends a row. */
#include "cli/copy/internal.h"

#include <stdlib.h>
#include <unistd.h>

#define PIPE_SAMPLE_LINES 100 /* the sample of a pipe that pauses must have this many lines */

/* The hexadecimal digits of an import's id, and of the length of a sample that can follow them. */
enum { ID_DIGITS = 16, LENGTH_DIGITS = 6 };

/* A file of the import. */
struct source {
    struct kl_copy_source surveyed;
    struct kl_copy_file file;
    bool is_open;
    enum kl_copy_format format;
    struct kl_copy_parquet parquet;
};

struct import {
    struct kl_copy_transfer transfer;
    struct kl_arena arena;
    struct kl_copy_layout options;
    struct kl_copy_columns listed, table;
    struct kl_copy_survey survey;
    struct source *sources;
    size_t sample_bytes;
};

/* ---- samples ---- */

static bool has_enough_lines(const struct kl_copy_input *in) {
    size_t n = 0;
    for (size_t i = in->at; i < in->len && n <= PIPE_SAMPLE_LINES; i++) {
        n += in->data[i] == '\n';
    }
    return n > PIPE_SAMPLE_LINES;
}

/* Reads the sample of an open file. That of a pipe can end where the pipe pauses, so that its rows are not delayed. The
 * id of the import then ends with the length of the sample, because a resumed import must make the same decisions. */
static enum kl_rc read_sample(struct import *m, struct source *s, struct kl_err *err) {
    const struct kl_copy_options *o = m->transfer.options;
    struct kl_copy_input *in = &s->file.in;
    bool may_pause = o->resume == NULL && o->create == NULL && o->n_files == 1;
    while (!in->ended && in->len - in->at <= m->sample_bytes) {
        if (may_pause && s->file.size < 0 && has_enough_lines(in) && kl_copy__is_paused(&s->file)) {
            m->sample_bytes = in->len - in->at - 1;
            snprintf(m->transfer.id, sizeof(m->transfer.id), "%016llx%06zx", (unsigned long long)kl_random_u64(),
                m->sample_bytes);
            break;
        }
        enum kl_rc rc = kl_copy_more(in, err);
        KL_TRY(rc == KL_E_END ? KL_OK : rc);
    }
    s->surveyed.sample = kl_slice_head(kl_slice(in->data + in->at, in->len - in->at), m->sample_bytes);
    s->surveyed.is_complete = in->len - in->at <= m->sample_bytes;
    return KL_OK;
}

/* Reads the column names and types of a Parquet file. Data from standard input or a URL is first copied to a temporary
 * file, because the reader must seek. */
static enum kl_rc open_parquet(struct source *s, const char *path, struct kl_err *err) {
    if (strcmp(path, "-") == 0 || kl_cli__is_web_url(path)) {
        KL_TRY(kl_copy__spool(path, &s->parquet.spool_fd, err));
    }
    s->parquet.name = strcmp(path, "-") == 0 ? "standard input" : path;
    s->file = (struct kl_copy_file){.in = {.name = s->parquet.name, .line = 1}, .fd = -1, .size = -1};
    return kl_copy__parquet_open(&s->parquet, err);
}

/* Assigns the fields of a surveyed Parquet file to their columns. Fails if the table needs an index of pandas that the
 * file does not store as a column. */
static enum kl_rc assign_fields(const struct import *m, struct source *s, struct kl_err *err) {
    const char *roles = s->surveyed.layout.fields, *index = s->parquet.index_name;
    const size_t at = index != NULL ? kl_copy_match_column(&m->survey.index, kl_slice_str(index), SIZE_MAX) : SIZE_MAX;
    bool lacks_index = index != NULL && (at != SIZE_MAX || m->survey.table == NULL);
    for (size_t i = 0, n = 0; i < s->parquet.columns.n; i++) {
        if (roles == NULL || roles[i] == KL_COPY_FIELD_COLUMN) {
            lacks_index &= s->surveyed.targets[n] != at;
            KL_TRY(kl_copy__parquet_assign(&s->parquet, i, &m->survey.columns.all[s->surveyed.targets[n++]], err));
        }
    }
    if (lacks_index) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s: pandas has stored the index \"%s\" as a range, not as a column",
            s->parquet.name, index);
        kl_err_hint(err, "Write the file with reset_index().to_parquet(), or omit the index with index=False.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* Opens file i and reads its sample, unless it is open. */
static enum kl_rc open_source(struct import *m, size_t i, struct kl_err *err) {
    const struct kl_copy_options *o = m->transfer.options;
    struct source *s = &m->sources[i];
    enum kl_copy_format format = o->format;
    if (s->is_open) {
        return KL_OK;
    }
    s->is_open = true;
    if (!o->has_format) {
        kl_copy_source_format(kl_copy__path_of(o->files[i]), o->no_header, &format);
    }
    s->format = format;
    if (format == KL_COPY_PARQUET) {
        return open_parquet(s, o->files[i], err);
    }
    KL_TRY(kl_copy__open(o->files[i], o->encoding, &s->file, err));
    return read_sample(m, s, err);
}

/* Closes one of several files, unless it cannot be read again. */
static void suspend_source(const struct import *m, struct source *s) {
    if (m->transfer.options->n_files > 1 && s->format != KL_COPY_PARQUET &&
        (s->file.size >= 0 || kl_cli__is_web_url(s->file.in.name))) {
        kl_copy__close(&s->file);
        s->file = (struct kl_copy_file){.fd = -1};
        s->is_open = false;
    }
}

/* Surveys all files for the columns of a table, or for a new table if that is NULL. */
static enum kl_rc survey(struct import *m, const struct kl_copy_columns *table, struct kl_err *err) {
    const struct kl_copy_options *o = m->transfer.options;
    kl_copy_survey_deinit(&m->survey);
    m->survey =
        (struct kl_copy_survey){.options = &m->options, .table = table, .listed = &m->listed, .arena = &m->arena};
    for (size_t i = 0; i < o->n_files; i++) {
        struct source *s = &m->sources[i];
        KL_TRY(open_source(m, i, err));
        struct kl_copy_source *f = &s->surveyed;
        *f = (struct kl_copy_source){.name = s->file.in.name,
            .sample = f->sample,
            .is_complete = f->is_complete,
            .typed = s->format == KL_COPY_PARQUET ? &s->parquet.columns : NULL,
            .layout = m->options};
        f->layout.format = s->format;
        f->layout.has_format = true;
        f->layout.encoding = s->file.encoding;
        KL_TRY(kl_copy_survey_add(&m->survey, f, err));
        KL_TRY(assign_fields(m, s, err));
        suspend_source(m, s);
    }
    return kl_copy_survey_decide(&m->survey, err);
}

/* ---- creating a table ---- */

/* Prints a CREATE TABLE statement for the surveyed columns, prompts for confirmation unless --yes is set, and runs it.
 * Also creates the namespace if it is missing. */
static enum kl_rc create_table(struct import *m, struct kl_err *err) {
    const struct kl_copy_transfer *t = &m->transfer;
    kl_auto_buf sql = {0};
    struct kl_slice space = kl_copy__missing_namespace(t->cli, t->table);
    if (space.len > 0) {
        kl_buf_printf(&sql, "CREATE NAMESPACE %.*s;\n", KL_FMT(space));
    }
    kl_buf_printf(&sql, "CREATE TABLE %.*s ", KL_FMT(t->table));
    KL_TRY(kl_copy_survey_definition(&m->survey, m->sources[0].surveyed.name, &sql, err));
    kl_buf_printf(&sql, " WITH (TYPE = '%s')", strcmp(t->options->create, "user") == 0 ? "USER" : "SHARED");
    fprintf(stderr, "%.*s;\n", KL_FMT(kl_buf_view(&sql)));

    bool can_prompt = isatty(STDIN_FILENO) && isatty(STDERR_FILENO);
    if (!t->options->yes && !can_prompt) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cannot prompt for confirmation without a terminal; use --yes to create the table");
    }
    if (!t->options->yes && !kl_cli__confirm("Create this table?", true)) {
        return kl_fail(err, KL_E_CANCELLED, "nothing was imported");
    }

    struct kl_reply reply = {0};
    enum kl_rc rc = kl_cli__query(t->cli, kl_buf_view(&sql), &reply, err);
    if (rc == KL_OK && reply.failed) {
        rc = kl_copy__fail(&reply, err);
    }
    kl_reply_deinit(&reply);
    KL_TRY(rc);
    return kl_copy__read_table(t->cli, t->options->owner, t->table, &m->table, &(bool){false}, err);
}

/* ---- sending ---- */

static void print_notes(struct import *m) {
    kl_auto_buf out = {0};
    for (struct kl_slice rest = kl_buf_view(&m->survey.notes); rest.len > 0;) {
        size_t n = (size_t)((const char *)memchr(rest.ptr, '\n', rest.len) - rest.ptr);
        kl_cli__sanitize(&out, kl_slice_head(rest, n));
        kl_buf_putc(&out, '\n');
        rest = kl_slice_from(rest, n + 1);
    }
    kl_cli__print(m->transfer.cli, &out);
}

/* Appends the option of COPY for the rows of a file, which the client has decoded, ordered and taken out of the
 * file. */
static void put_layout(struct kl_copy_layout l, struct kl_buf *out) {
    kl_auto_buf json = {0};
    l.encoding = l.array = NULL;
    l.skip_lines = 0;
    l.no_header = l.is_split = true;
    kl_copy_layout_encode(&l, &json);
    kl_buf_puts(out, "LAYOUT ");
    kl_text_to_sql(kl_buf_view(&json), out);
}

/* Sends the rows of file i with its surveyed layout. */
static enum kl_rc send_source(struct import *m, size_t i, struct kl_err *err) {
    struct source *s = &m->sources[i];
    __attribute__((cleanup(kl_copy_columns_free))) struct kl_copy_columns columns = {0};
    kl_auto_buf head = {0};
    kl_auto_buf options = {0};
    KL_TRY(open_source(m, i, err));
    KL_TRY(kl_copy_survey_finish(&m->survey, &s->surveyed, &columns, err));
    kl_buf_slice(&head, kl_slice_head(s->surveyed.sample, s->surveyed.head_bytes));
    for (size_t k = 0; k < s->parquet.columns.n; k++) {
        kl_cli__csv_field(&head, kl_slice_str(s->parquet.columns.all[k].name));
        kl_buf_putc(&head, k + 1 < s->parquet.columns.n ? ',' : '\n');
    }
    put_layout(s->surveyed.layout, &options);

    struct kl_copy_reader reader;
    struct kl_copy_import rows;
    kl_copy_reader_init(&reader, &s->file.in, s->surveyed.layout.format);
    reader.names = &columns;
    enum kl_rc rc = kl_copy_import_init(&rows, &reader, &s->surveyed.layout, err);
    if (rc == KL_OK) {
        const struct kl_copy_upload upload = {.file = &s->file,
            .reader = &reader,
            .import = &rows,
            .parquet = s->format == KL_COPY_PARQUET ? &s->parquet : NULL,
            .head = kl_buf_view(&head),
            .options = kl_buf_view(&options)};
        rc = kl_copy__transfer(&m->transfer, &upload, err);
    }
    kl_copy_import_deinit(&rows);
    kl_copy_reader_deinit(&reader);
    suspend_source(m, s);
    return rc;
}

/* ---- entry point ---- */

static enum kl_rc apply_options(struct import *m, struct kl_err *err) {
    const struct kl_copy_options *o = m->transfer.options;
    m->sample_bytes = KL_COPY_SAMPLE_BYTES;
    if (o->resume != NULL && strlen(o->resume) == ID_DIGITS + LENGTH_DIGITS) {
        m->sample_bytes = KL_MIN((size_t)strtoull(o->resume + ID_DIGITS, NULL, 16), KL_COPY_SAMPLE_BYTES);
    }
    snprintf(m->transfer.id, sizeof(m->transfer.id), "%s", o->resume != NULL ? o->resume : "");
    m->options = (struct kl_copy_layout){
        .no_header = o->no_header, .delimiter = o->delimiter, .null_text = o->null_text, .is_exact = o->create != NULL};
    for (size_t i = 0; i < o->n_settings; i++) {
        KL_TRY(kl_copy_layout_set(
            &m->options, kl_slice_str(o->settings[i].name), kl_slice_str(o->settings[i].value), &m->arena, err));
    }
    return kl_copy__rejected_decisions(o, &m->options, &m->arena, err);
}

/* Surveys the files, creates the table if it is missing, and sends the rows. */
static enum kl_rc run(struct import *m, struct kl_err *err) {
    bool is_new = false;
    KL_TRY(apply_options(m, err));
    KL_TRY(kl_copy__open_target(&m->transfer, &m->listed, &m->table, &is_new, err));
    if (is_new) {
        KL_TRY(survey(m, NULL, err));
        print_notes(m);
        KL_TRY(create_table(m, err));
    }

    /* A new table is surveyed again, so that the statements are those of a resumed import, which finds the table. */
    KL_TRY(survey(m, &m->table, err));
    if (!is_new) {
        print_notes(m);
    }
    for (size_t i = 0; i < m->transfer.options->n_files; i++) {
        KL_TRY(send_source(m, i, err));
    }
    return KL_OK;
}

bool kl_cli__import(struct kl_cli *cli, const struct kl_copy_options *o) {
    struct import m = {.transfer = {.cli = cli, .options = o}, .sources = kl_xcalloc(o->n_files, sizeof(*m.sources))};
    struct kl_err err = {0};
    kl_arena_init(&m.arena, SIZE_MAX);
    for (size_t i = 0; i < o->n_files; i++) {
        m.sources[i] = (struct source){.file.fd = -1, .parquet.spool_fd = -1};
    }
    bool ok = kl_copy__transfer_end(&m.transfer, run(&m, &err), &err);

    for (struct source *s = m.sources; s < m.sources + o->n_files; s++) {
        kl_copy__close(&s->file);
        kl_copy__parquet_close(&s->parquet);
    }
    free(m.sources);
    kl_copy_survey_deinit(&m.survey);
    kl_copy_columns_free(&m.listed);
    kl_copy_columns_free(&m.table);
    kl_arena_deinit(&m.arena);
    return ok;
}
