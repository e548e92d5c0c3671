/* Determines the delimiter and the header line of a CSV or TSV file. Any thread.
 *
 * The first records are read once with each possible delimiter. The header is the record with the most names of the
 * table's columns or, failing that, the first one that is filled like the rows. The best delimiter finds the most of
 * those names, or else the most rows that have as many fields as its header. */
#include "copy/internal.h"

#include <stdlib.h>

#define TRIAL_RECORDS 200
#define TITLE_RECORDS 30 /* the header must be among this many records */

struct record {
    size_t start, n_cells, n_filled, n_matches;
    uint64_t line;
    bool is_empty, is_comment, has_number, ends_blank;
};

struct trial {
    char delimiter;
    struct record records[TRIAL_RECORDS];
    size_t n_records;
    size_t header; /* index of the header, or of the first row if there is no header; n_records if there is neither */
    size_t width;  /* its number of fields, or the expected number */
    size_t n_regular; /* the number of records from there on that have that width */
    size_t n_matches;
    bool has_doubtful_title; /* a record above the header may be the real header */
};

static void describe(
    const struct kl_copy_survey *s, const struct kl_copy_reader *r, bool is_early, struct record *ret) {
    ret->n_cells = r->n_cells;
    for (size_t i = 0; i < r->n_cells; i++) {
        const struct kl_slice text = kl_slice_trim(r->cells[i].text);
        ret->ends_blank = text.len == 0;
        ret->n_filled += text.len > 0;
        if (is_early && text.len > 0) {
            ret->has_number |= kl_copy_read_forms(text, KL_COPY_NUMBER_FORMS).forms != 0;
            ret->n_matches += kl_copy__match_alias(&s->aliases, text) != SIZE_MAX ||
                              (s->table != NULL && kl_copy_match_column(&s->index, text, i) != SIZE_MAX);
        }
    }
}

/* Reads the first records from offset `start`, which is the start of line `line`. */
static void read_records(
    const struct kl_copy_survey *s, const struct kl_copy_source *f, size_t start, uint64_t line, struct trial *t) {
    struct kl_copy_input in;
    struct kl_copy_reader r;
    struct kl_copy_row row;
    struct kl_err ignored;
    kl_copy__open_sample(f, &in, &r);
    in.at = start;
    in.line = line;
    r.delimiter = t->delimiter;
    for (size_t n_written = 0; t->n_records < TRIAL_RECORDS && kl_copy__csv_record(&r, &row, &ignored) == KL_OK;) {
        struct record *to = &t->records[t->n_records++];
        *to = (struct record){.start = (size_t)(row.raw.ptr - in.data),
            .line = row.line,
            .is_empty = kl_copy__is_empty(&r, row.raw, true),
            .is_comment = row.raw.len > 0 && (row.raw.ptr[0] == '#' || row.raw.ptr[0] == '`')};
        n_written += !to->is_empty;
        describe(s, &r, n_written <= TITLE_RECORDS && !f->layout.no_header, to);
    }
    kl_copy_reader_deinit(&r);
}

/* Returns the number of records from index `from` on that have this many fields, or one more that is empty. */
static size_t count_regular(const struct trial *t, size_t from, size_t width) {
    size_t n = 0;
    for (const struct record *r = t->records + from; r < t->records + t->n_records; r++) {
        n += !r->is_empty && (r->n_cells == width || (r->n_cells == width + 1 && r->ends_blank));
    }
    return n;
}

/* Returns the largest number of values in a record of the most frequent width. */
static size_t count_values(const struct trial *t) {
    size_t most = 0, n_values = 0;
    for (const struct record *r = t->records; r < t->records + t->n_records; r++) {
        size_t n = 0;
        for (const struct record *other = t->records; other < t->records + t->n_records; other++) {
            n += !r->is_empty && !other->is_empty && other->n_cells == r->n_cells;
        }
        if (n > most || (n == most && r->n_filled > n_values)) {
            most = n;
            n_values = r->n_filled;
        }
    }
    return n_values;
}

static bool may_be_header(const struct record *r, size_t n_values) {
    return r->n_filled * 2 > n_values && r->n_cells >= n_values;
}

/* Moves t->header past a title, if there is one. */
static void skip_title(struct trial *t) {
    const struct record *records = t->records;
    size_t first = t->header, best = first;
    for (size_t i = first; i < t->n_records; i++) {
        best = records[i].n_matches > records[best].n_matches ? i : best;
    }
    if (records[best].n_matches > (best == first ? 0 : records[best].n_filled / 2)) {
        t->header = best;
        return;
    }

    size_t n_values = count_values(t), at = first;
    bool is_doubtful = false;
    for (; at < KL_MIN(t->n_records, first + TITLE_RECORDS); at++) {
        const struct record *r = &records[at];
        if (may_be_header(r, n_values)) {
            bool is_header = at == first || !r->has_number;
            t->header = is_header ? at : first;
            t->has_doubtful_title = is_header && is_doubtful;
            break;
        }
        /* A spreadsheet pads a title with delimiters, and an empty row usually follows one that is not padded. */
        bool is_padded = r->n_cells >= n_values && r->n_filled * 2 < n_values;
        is_doubtful = !r->is_empty && (is_doubtful || (!r->is_comment && !is_padded));
    }

    /* A title can also be as wide as the rows. */
    size_t next = t->header + 1;
    while (next < t->n_records && records[next].is_empty) {
        next++;
    }
    if (next > t->header + 1 && next < KL_MIN(t->n_records, (size_t)TITLE_RECORDS) &&
        may_be_header(&records[next], n_values) && !records[next].has_number) {
        t->header = next;
        t->has_doubtful_title = true;
    }
}

static void evaluate(const struct kl_copy_layout *l, size_t expected, struct trial *t) {
    while (t->header < t->n_records && t->records[t->header].is_empty) {
        t->header++;
    }
    if (t->header < t->n_records && !l->no_header && !l->has_skip_lines) {
        skip_title(t);
    }
    const struct record header = t->header < t->n_records ? t->records[t->header] : (struct record){0};
    t->width = l->no_header ? expected : header.n_cells;
    t->n_matches = header.n_matches;
    t->n_regular = t->width > 1 ? count_regular(t, t->header, t->width) : 0;
}

/* Returns a positive number if trial a is better than b, or 0 if they are equally good. */
static int compare(const struct trial *a, const struct trial *b) {
    const size_t x[] = {a->n_matches, a->n_regular, a->width}, y[] = {b->n_matches, b->n_regular, b->width};
    for (size_t i = 0; i < KL_LEN(x); i++) {
        if (x[i] != y[i]) {
            return x[i] > y[i] ? 1 : -1;
        }
    }
    return 0;
}

/* Returns the delimiter that a first line such as sep=; names, or 0. That line may be quoted, and padded with
 * delimiters. */
static char hinted_delimiter(struct kl_slice text) {
    text = kl_slice_from(text, kl_slice_starts_with(text, KL_S("\"")));
    if (text.len < 5 || !kl_slice_ieq_str(kl_slice_head(text, 4), "sep=") || memchr(",;\t|", text.ptr[4], 4) == NULL) {
        return '\0';
    }
    size_t at = 5;
    while (at < text.len && (text.ptr[at] == '"' || text.ptr[at] == text.ptr[4])) {
        at++;
    }
    return at < text.len && (text.ptr[at] == '\r' || text.ptr[at] == '\n') ? text.ptr[4] : '\0';
}

/* Skips the lines that the option names, or else Excel's line "sep=;", which also sets the delimiter. Returns the
 * offset of the next line. */
static size_t skip_first_lines(struct kl_copy_source *f) {
    struct kl_copy_layout *l = &f->layout;
    const char hinted = hinted_delimiter(f->sample);
    if (hinted != '\0') {
        l->delimiter = l->delimiter != '\0' ? l->delimiter : hinted;
        l->skip_lines = l->has_skip_lines ? l->skip_lines : 1;
    }
    size_t at = 0;
    for (unsigned i = 0; i < l->skip_lines && at < f->sample.len; i++) {
        const char *end = memchr(f->sample.ptr + at, l->has_cr_lines ? '\r' : '\n', f->sample.len - at);
        at = end != NULL ? (size_t)(end - f->sample.ptr) + 1 : f->sample.len;
    }
    return at;
}

static const char *delimiter_name(char delimiter) {
    static const char *const names[] = {"commas", "semicolons", "tabs", "vertical bars"};
    static const char all[] = ",;\t|";
    return names[strchr(all, delimiter) - all];
}

/* Tries each possible delimiter, and stores the best trial in *ret. */
static enum kl_rc choose(
    struct kl_copy_survey *s, struct kl_copy_source *f, size_t expected, struct trial *ret, struct kl_err *err) {
    struct kl_copy_layout *l = &f->layout;
    f->head_bytes = skip_first_lines(f);
    const char chosen[] = {l->delimiter, '\0'}, *all = l->format == KL_COPY_TSV ? "\t,;|" : ",;\t|";
    const char *candidates = chosen[0] != '\0' ? chosen : all;
    char rival = '\0';
    for (const char *d = candidates; *d != '\0'; d++) {
        struct trial t = {.delimiter = *d};
        read_records(s, f, f->head_bytes, l->skip_lines + 1, &t);
        evaluate(l, expected, &t);
        if (l->format == KL_COPY_TSV && d != candidates && ret->delimiter == '\t' &&
            (ret->n_regular > 0 || ret->n_matches > 0 || t.n_regular == 0 ||
                (t.n_matches == 0 && t.header != ret->header))) {
            continue; /* another delimiter must split a header that tabs leave whole */
        }
        int order = d == candidates ? 1 : compare(&t, ret);
        if (order > 0) {
            *ret = t;
            rival = '\0';
        } else if (order == 0 && t.n_regular > 0) {
            rival = *d;
        }
    }
    if (rival != '\0') {
        kl_fail(err, KL_E_INVALID_INPUT, "%s may be delimited by %s or by %s", f->name, delimiter_name(ret->delimiter),
            delimiter_name(rival));
        kl_err_hint(err, "Name the delimiter with --delimiter.");
        return KL_E_INVALID_INPUT;
    }
    if (ret->has_doubtful_title) {
        uint64_t line = ret->records[ret->header].line;
        kl_fail(err, KL_E_INVALID_INPUT, "%s:%llu: this line may be the header, but the lines above it may be too",
            f->name, (unsigned long long)line);
        kl_err_hint(err, "Add --skip-lines %llu if they are a title, or else the number of lines above the header.",
            (unsigned long long)line - 1);
        return KL_E_INVALID_INPUT;
    }
    if (chosen[0] == '\0' && ret->delimiter != all[0]) {
        kl_copy__note(s, "%s: fields are delimited by %s", f->name, delimiter_name(ret->delimiter));
    }
    l->format = chosen[0] == '\0' && ret->delimiter == '\t' ? KL_COPY_TSV : l->format;
    return KL_OK;
}

/* Returns true if the fields of a header have a space after each delimiter. */
static bool has_spaces(const struct kl_copy_reader *r) {
    size_t n_spaced = 0;
    for (size_t i = 1; i < r->n_cells; i++) {
        if (r->cells[i].kind == KL_COPY_PLAIN && r->cells[i].text.len > 0) {
            if (r->cells[i].text.ptr[0] != ' ') {
                return false;
            }
            n_spaced++;
        }
    }
    return n_spaced > 0;
}

/* Reads the header at the current position into `names`. */
static enum kl_rc read_header(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_copy_reader *r,
    struct kl_copy_columns *names, struct kl_err *err) {
    const struct kl_copy_input start = *r->in;
    struct kl_slice raw;
    r->names = names;
    enum kl_rc rc = kl_copy_csv_header(r, &raw, err);
    if (rc == KL_OK && has_spaces(r)) {
        kl_copy__note(s, "%s: spaces after a delimiter are ignored", f->name);
        r->skips_spaces = f->layout.skips_spaces = true;
        *r->in = start;
        kl_copy_columns_free(names);
        rc = kl_copy_csv_header(r, &raw, err);
    }
    if (rc == KL_E_AGAIN) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s has no header line in its first 8 MiB", f->name);
    }
    f->head_bytes = r->in->at;
    return rc;
}

/* Fails if the header looks like a row. If it is not matched with a table's columns, that row would be lost. */
static enum kl_rc check_header(
    const struct kl_copy_source *f, const struct kl_copy_columns *names, struct kl_err *err) {
    for (size_t i = 0; i < names->n; i++) {
        const struct kl_copy_cell cell = {KL_COPY_PLAIN, kl_slice_str(names->all[i].name)};
        const uint8_t type = kl_copy__guess_type(KL_TYPE(NULL), &cell, false).id;
        const unsigned forms = KL_COPY_DATE_FORMS | KL_COPY_NUMBER_FORMS, n = f->layout.skip_lines;
        const bool is_date = strpbrk(names->all[i].name, "0123456789") != NULL && /* unlike "today" */
                             kl_val_parse(KL_TYPE(TIMESTAMP), cell.text, NULL, &(struct kl_val){0}, NULL) == KL_OK;
        if (is_date || type == KL_T_UUID || kl_copy_read_forms(cell.text, forms).forms != 0) {
            kl_fail(err, KL_E_INVALID_INPUT, "%s:%u: this line may be a row, not a header, because it has \"%.*s\"",
                f->name, n + 1, KL_FMT(kl_utf8_cut(cell.text, 40)));
            kl_err_hint(err, "For a row, add --no-header and a column list. For a header, add --skip-lines %u.", n);
            return KL_E_INVALID_INPUT;
        }
    }
    return KL_OK;
}

/* Sets the role of each field. A field is blank if it has neither a name nor a value in the first rows, as the one
 * after a trailing delimiter does. */
static enum kl_rc find_blank_fields(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_copy_reader *r,
    size_t n_named, const struct kl_copy_columns *names, struct kl_err *err) {
    char *fields = kl_arena_calloc(s->arena, n_named + 2, 1);
    KL_TRY_ALLOC(fields != NULL, err);
    for (size_t i = 0; i < n_named; i++) {
        fields[i] = i < names->n && names->all[i].name[0] == '\0' ? KL_COPY_FIELD_BLANK : KL_COPY_FIELD_COLUMN;
    }
    struct kl_copy_row row;
    size_t n_rows = 0, n_trailing = 0;
    for (size_t n = 0; n < TRIAL_RECORDS && kl_copy__csv_record(r, &row, &(struct kl_err){0}) == KL_OK; n++) {
        if (row.fault != NULL || kl_copy__is_empty(r, row.raw, true)) {
            continue;
        }
        n_rows++;
        n_trailing += r->n_cells == n_named + 1 && kl_slice_trim(r->cells[n_named].text).len == 0;
        for (size_t i = 0; i < KL_MIN(n_named, r->n_cells); i++) {
            bool has_value = kl_slice_trim(r->cells[i].text).len > 0;
            fields[i] = has_value && (i + 1 < n_named || n_rows == 1) ? KL_COPY_FIELD_COLUMN : fields[i];
        }
    }
    fields[n_named] = n_trailing * 2 > n_rows ? KL_COPY_FIELD_BLANK : '\0';
    f->layout.fields = fields;
    return KL_OK;
}

enum kl_rc kl_copy__find_dialect(struct kl_copy_survey *s, struct kl_copy_source *f, size_t expected,
    struct kl_copy_columns *names, struct kl_err *err) {
    struct kl_copy_layout *l = &f->layout;
    struct trial t = {0};
    KL_TRY(choose(s, f, expected, &t, err));
    l->delimiter = t.delimiter;
    if (!l->no_header && t.header < t.n_records) {
        l->skip_lines = (unsigned)t.records[t.header].line - 1;
        f->head_bytes = t.records[t.header].start;
    }
    if (l->skip_lines > 0 && !l->has_skip_lines) {
        kl_copy__note(s, "%s: skipping %u line%s above the %s", f->name, l->skip_lines, l->skip_lines == 1 ? "" : "s",
            l->no_header ? "rows" : "header");
    }

    struct kl_copy_input in;
    struct kl_copy_reader r;
    kl_copy__open_sample(f, &in, &r);
    in.at = f->head_bytes;
    enum kl_rc rc = l->no_header ? KL_OK : read_header(s, f, &r, names, err);
    if (rc == KL_OK && !l->has_skip_lines && (s->table == NULL || (s->listed != NULL && s->listed->n > 0))) {
        rc = check_header(f, names, err);
    }
    if (rc == KL_OK) {
        rc = find_blank_fields(s, f, &r, l->no_header ? expected : names->n, names, err);
    }
    kl_copy_reader_deinit(&r);
    return rc;
}
