/* Reads the samples of an import's files, and assigns their fields and keys to the columns of the table. dialect.c
 * finds the delimiter and the header, and evidence.c the forms and types of the values. Any thread. */
#include "base/json.h"
#include "copy/internal.h"

#include <stdlib.h>

#define SAMPLE_CELLS KL_COPY_SAMPLE_BYTES /* bounds the work for JSON rows that omit most of many keys */
#define NEW_COLUMNS_MAX 1600
#define NOTES_BYTES 16384 /* further notes are dropped */
#define STEPS_PER_CELL 200
#define SKIPPED SIZE_MAX

void kl_copy_survey_deinit(struct kl_copy_survey *s) {
    kl_copy_columns_free(&s->columns);
    kl_map_deinit(&s->index);
    kl_map_deinit(&s->aliases);
    kl_map_deinit(&s->used_aliases);
    kl_buf_deinit(&s->notes);
    free(s->evidence);
}

void kl_copy__note(struct kl_copy_survey *s, const char *fmt, ...) {
    kl_auto_buf line = {0};
    va_list ap;
    va_start(ap, fmt);
    kl_buf_vprintf(&line, fmt, ap);
    va_end(ap);
    kl_buf_putc(&line, '\n');
    if (s->notes.len == 0 ||
        (s->notes.len < NOTES_BYTES && memmem(s->notes.data, s->notes.len, line.data, line.len) == NULL)) {
        kl_buf_slice(&s->notes, kl_buf_view(&line));
    }
}

static bool is_json(const struct kl_copy_layout *l) { return l->format == KL_COPY_JSON || l->format == KL_COPY_JSONL; }

static bool has_list(const struct kl_copy_survey *s) { return s->listed != NULL && s->listed->n > 0; }

/* ---- columns ---- */

static void add_column(struct kl_copy_survey *s, const struct kl_copy_column *c) {
    kl_copy_add_column(&s->columns, kl_slice_str(c->name), c->type, c->not_null);
    KL_GROW(s->evidence, s->cap_evidence, s->columns.n);
    s->evidence[s->columns.n - 1] = (struct kl_copy_evidence){
        .as_is = KL_TYPE(NULL), .as_date = KL_TYPE(NULL), .as_point = KL_TYPE(NULL), .as_comma = KL_TYPE(NULL)};
}

/* Copies the table's columns, or only the listed ones, and indexes the options. Idempotent. */
static enum kl_rc begin(struct kl_copy_survey *s, struct kl_err *err) {
    if (s->table != NULL && s->columns.n == 0) {
        kl_auto_map listed = {0};
        kl_copy_index_columns(has_list(s) ? s->listed : s->table, &listed);
        for (size_t i = 0; i < s->table->n; i++) {
            if (kl_copy_match_column(&listed, kl_slice_str(s->table->all[i].name), i) != SIZE_MAX) {
                add_column(s, &s->table->all[i]);
            }
        }
        kl_copy_index_columns(&s->columns, &s->index);
    }
    for (const struct kl_copy_rule *rule = s->options->aliases; rule != NULL; rule = rule->next) {
        kl_map_put(&s->aliases, kl_slice_str(rule->name), (void *)((size_t)rule + 1));
    }
    bool has_unit = s->options->form & KL_COPY_UNITS;
    for (const struct kl_copy_rule *rule = s->options->forms; rule != NULL; rule = rule->next) {
        has_unit |= (rule->form & KL_COPY_UNITS) != 0;
        if (s->table == NULL || !(rule->form & KL_COPY_UNITS)) {
            continue;
        }
        size_t at = kl_copy_match_column(&s->index, kl_slice_str(rule->name), SIZE_MAX);
        if (at == SIZE_MAX || !kl_type_is_point(s->columns.all[at].type.id)) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "--time-unit names \"%.*s\", which is not a date or timestamp column",
                KL_FMT(kl_utf8_cut(kl_slice_str(rule->name), 100)));
        }
        s->evidence[at].unit = s->evidence[at].unit != 0 ? s->evidence[at].unit : rule->form;
    }
    if (s->table == NULL && has_unit) {
        kl_fail(err, KL_E_INVALID_INPUT, "--time-unit requires an existing table, because any number could be a time");
        kl_err_hint(err, "Create the table first, with the type DATE or TIMESTAMP for the times.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* Returns the option that renames or skips a name, or NULL. A field of a CSV file can also be called column_N. */
static const struct kl_copy_rule *find_alias(
    const struct kl_copy_survey *s, const struct kl_copy_source *f, struct kl_slice name, size_t position) {
    kl_autofree char *by_position = kl_copy_column_name(KL_S(""), position);
    size_t found = is_json(&f->layout) ? SIZE_MAX : kl_copy__match_alias(&s->aliases, kl_slice_str(by_position));
    found = found != SIZE_MAX ? found : kl_copy__match_alias(&s->aliases, name);
    return found != SIZE_MAX ? (const struct kl_copy_rule *)found : NULL;
}

static enum kl_rc fail_unknown(
    const struct kl_copy_survey *s, const struct kl_copy_source *f, struct kl_slice name, struct kl_err *err) {
    kl_auto_buf all = {0};
    for (size_t i = 0; i < s->columns.n; i++) {
        kl_buf_printf(&all, "%s%s", i > 0 ? ", " : "", s->columns.all[i].name);
    }
    bool is_decomposed = name.len > 0 && memchr(name.ptr, '\xcc', name.len) != NULL; /* U+0300 to U+033F */
    kl_fail(err, KL_E_INVALID_INPUT, "%s: the table has no column that matches \"%.*s\"%s", f->name,
        KL_FMT(kl_utf8_cut(name, 100)), is_decomposed ? ", whose accents are separate characters (Unicode NFD)" : "");
    kl_err_hint(err, "Use --rename NAME=COLUMN%s. The columns are: %.*s.",
        is_json(&f->layout) ? " or --skip-column NAME" : ", --skip-column NAME or --no-header",
        KL_FMT(kl_utf8_cut(kl_buf_view(&all), 130)));
    return KL_E_INVALID_INPUT;
}

/* Prepends a copy of a rule to a list. */
static enum kl_rc add_rule(
    struct kl_copy_survey *s, struct kl_copy_rule rule, struct kl_copy_rule **list, struct kl_err *err) {
    struct kl_copy_rule *copy = KL_ARENA_NEW(s->arena, struct kl_copy_rule);
    rule.name = kl_arena_printf(s->arena, "%s", rule.name);
    KL_TRY_ALLOC(copy != NULL && rule.name != NULL, err);
    rule.next = *list;
    *copy = rule;
    *list = copy;
    return KL_OK;
}

/* A field of a header, or a key of an object. */
struct field {
    struct kl_copy_column column;
    size_t position;
    const struct kl_map *siblings;    /* maps the names in the file to their positions plus 1 */
    const struct kl_copy_cell *cells; /* for JSON, the object in which the key first occurs */
};

/* Returns true if another field has exactly the name of the column, as "id" does in an object that also has "_id". */
static bool has_rival(
    const struct kl_copy_survey *s, const struct kl_copy_source *f, const struct field *field, const char *column) {
    size_t at = (size_t)kl_map_get(field->siblings, kl_slice_str(column)) - 1;
    return at != SIZE_MAX && strcmp(field->column.name, column) != 0 && field->column.name[0] != '\0' &&
           (field->cells == NULL || field->cells[at].kind != KL_COPY_ABSENT) &&
           find_alias(s, f, kl_slice_str(column), at) == NULL;
}

/* Sets *ret to the index of the column for a name of the file, or to SKIPPED. Adds the column if the table is new. */
static enum kl_rc find_target(
    struct kl_copy_survey *s, struct kl_copy_source *f, const struct field *field, size_t *ret, struct kl_err *err) {
    const struct kl_copy_rule *alias = find_alias(s, f, kl_slice_str(field->column.name), field->position);
    const struct kl_slice name = kl_slice_str(alias != NULL ? alias->target : field->column.name);
    kl_autofree char *plain = kl_copy_column_name(name, field->position);
    *ret = SKIPPED;
    if (alias != NULL) {
        kl_map_put(&s->used_aliases, kl_slice_str(alias->name), s);
    }
    if (alias != NULL && alias->target == NULL) {
        return KL_OK;
    }
    if (s->table == NULL && alias == NULL && has_rival(s, f, field, plain)) {
        free(plain);
        plain = kl_xprintf("%.*s", KL_FMT(kl_utf8_cut(name, KL_COPY__NAME_BYTES)));
    }
    if (s->table == NULL && kl_map_get(&s->index, kl_slice_str(plain)) == NULL) {
        if (s->columns.n == NEW_COLUMNS_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "%s has more than %d columns", f->name, NEW_COLUMNS_MAX);
        }
        add_column(s, &(struct kl_copy_column){.name = plain, .type = field->column.type});
        kl_map_put(&s->index, kl_slice_str(plain), (void *)s->columns.n);
    }
    *ret = kl_copy_match_column(&s->index, s->table == NULL ? kl_slice_str(plain) : name, field->position);
    if (*ret != SKIPPED && s->options->skips_unknown && alias == NULL &&
        has_rival(s, f, field, s->columns.all[*ret].name)) {
        /* The first rule keeps the second from also matching the exact name. */
        const char *exact = kl_arena_printf(s->arena, "%s", s->columns.all[*ret].name);
        KL_TRY_ALLOC(exact != NULL, err);
        KL_TRY(add_rule(s, (struct kl_copy_rule){.name = exact, .target = exact}, &f->layout.aliases, err));
        KL_TRY(add_rule(s, (struct kl_copy_rule){.name = field->column.name}, &f->layout.aliases, err));
        *ret = SKIPPED;
    }
    if (*ret == SKIPPED && !(s->options->skips_unknown && alias == NULL)) {
        return fail_unknown(s, f, name.len > 0 ? name : kl_slice_str(plain), err);
    }
    if (*ret == SKIPPED) {
        kl_copy__note(s, "\"%.*s\" is skipped", KL_FMT(kl_utf8_cut(name, 100)));
    } else if (s->table != NULL && !kl_slice_ieq_str(name, s->columns.all[*ret].name)) {
        kl_copy__note(s, "\"%.*s\" is imported into %s", KL_FMT(kl_utf8_cut(name, 100)), s->columns.all[*ret].name);
    }
    return KL_OK;
}

/* ---- files with fields ---- */

/* Assigns the named fields to columns, and completes the roles of the fields. */
static enum kl_rc map_fields(
    struct kl_copy_survey *s, struct kl_copy_source *f, const struct kl_copy_columns *names, struct kl_err *err) {
    size_t n = f->layout.fields != NULL ? strlen(f->layout.fields) : names->n, n_listed = 0;
    char *fields = kl_arena_calloc(s->arena, n + 1, 1);
    bool *is_taken = KL_ARENA_ARRAY(s->arena, bool, s->columns.n + n + 1);
    f->targets = KL_ARENA_ARRAY(s->arena, size_t, n + 1);
    KL_TRY_ALLOC(fields != NULL && is_taken != NULL && f->targets != NULL, err);
    for (size_t i = 0; i < n; i++) {
        fields[i] = f->layout.fields != NULL ? f->layout.fields[i] : KL_COPY_FIELD_COLUMN;
        n_listed += fields[i] == KL_COPY_FIELD_COLUMN;
    }
    if (has_list(s) && n_listed != s->listed->n) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s has %zu columns, but the column list has %zu", f->name, n_listed,
            s->listed->n);
    }

    kl_auto_map siblings = {0};
    for (size_t i = 0; !has_list(s) && i < names->n; i++) {
        kl_map_put(&siblings, kl_slice_str(names->all[i].name), (void *)(i + 1));
    }
    for (size_t i = 0, position = 0, at; i < n; i++) {
        if (fields[i] == KL_COPY_FIELD_BLANK) {
            continue;
        }
        struct field field = {.column = names->all[i], .position = i, .siblings = &siblings};
        field.column.name = has_list(s) ? s->listed->all[position++].name : field.column.name;
        KL_TRY(find_target(s, f, &field, &at, err));
        if (at == SKIPPED) {
            fields[i] = KL_COPY_FIELD_SKIPPED;
        } else if (is_taken[at]) {
            kl_fail(err, KL_E_INVALID_INPUT, "%s has more than one column that matches \"%s\"", f->name,
                s->columns.all[at].name);
            kl_err_hint(err, "Add --rename column_%zu=COLUMN or --skip-column column_%zu.", i + 1, i + 1);
            return KL_E_INVALID_INPUT;
        } else {
            is_taken[at] = true;
            f->targets[f->n_targets++] = at;
        }
    }
    if (f->n_targets == 0 || (f->n_targets < n && f->layout.format == KL_COPY_TEXT)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            f->n_targets == 0 ? "%s has no column to import" : "%s: the text format cannot skip a column", f->name);
    }
    f->layout.fields = f->n_targets < n ? fields : NULL;
    return KL_OK;
}

/* Returns true if the file is UTF-8 with LF line ends, as those of `kalam export` are, and those of Excel are not. */
static bool is_plain(const struct kl_copy_source *f) {
    const char *end = f->sample.len > 0 ? memchr(f->sample.ptr, '\n', f->sample.len) : NULL;
    return f->layout.encoding == NULL && !f->layout.has_cr_lines && !(end > f->sample.ptr && end[-1] == '\r');
}

/* Returns true if `kalam export` may have written the file from a table like the target. Only then is a row without
 * values a row of NULLs, rather than one that was cleared in a spreadsheet. */
static bool may_have_null_rows(
    const struct kl_copy_survey *s, const struct kl_copy_source *f, const struct kl_copy_columns *names) {
    bool is_same = s->table != NULL && names->n == s->table->n && f->layout.skip_lines == 0 && is_plain(f);
    for (size_t i = 0; is_same && i < names->n; i++) {
        const struct kl_copy_column *c = i < f->n_targets ? &s->columns.all[f->targets[i]] : NULL;
        is_same =
            c != NULL && strcmp(names->all[i].name, c->name) == 0 && (!c->not_null || f->layout.null_text != NULL);
    }
    return is_same;
}

/* Passes the values in the sample to kl_copy__observe. */
static enum kl_rc read_fields(struct kl_copy_survey *s, const struct kl_copy_source *f, struct kl_err *err) {
    struct kl_copy_columns untyped = {0};
    struct kl_copy_input in;
    struct kl_copy_reader r;
    struct kl_copy_import m;
    struct kl_copy_row row;
    for (size_t i = 0; i < f->n_targets; i++) {
        kl_copy_add_column(&untyped, KL_S(""), KL_TYPE(TEXT), false);
    }
    kl_copy__open_sample(f, &in, &r);
    r.names = &untyped;
    bool has_empty = false;
    enum kl_rc rc = kl_copy_import_init(&m, &r, &f->layout, err);
    while (rc == KL_OK && (rc = kl_copy_import_next(&m, &row, err)) == KL_OK) {
        for (size_t i = 0; row.fault == NULL && i < f->n_targets; i++) {
            kl_copy__observe(s, f, f->targets[i], &row.cells[i], row.line);
        }
        has_empty |= row.fault == NULL && kl_copy__is_empty(&r, row.raw, false);
        rc = kl_steps_charge(s->steps, (f->n_targets + 1) * STEPS_PER_CELL, err);
        if (m.is_joined) {
            rc = kl_fail(err, KL_E_INVALID_INPUT, "%s:%llu: %s", f->name, (unsigned long long)row.line, row.fault);
            kl_err_hint(err, "If they enclose one value, add --format csv --delimiter '\\t'. If they are text, use "
                             "\\copy with FORMAT text and HEADER, which reads a backslash as an escape.");
        }
    }
    if (has_empty && s->options->empty_rows == KL_COPY_EMPTY_UNSET && f->layout.format != KL_COPY_TEXT) {
        kl_copy__note(s, "%s: rows without values are imported; --empty-rows skip omits them", f->name);
    }
    kl_copy_import_deinit(&m);
    kl_copy_reader_deinit(&r);
    kl_copy_columns_free(&untyped);
    return rc == KL_E_END || rc == KL_E_AGAIN ? KL_OK : rc;
}

/* Surveys a file in CSV, TSV or PostgreSQL's text format. */
static enum kl_rc add_fields(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_err *err) {
    struct kl_copy_layout *l = &f->layout;
    __attribute__((cleanup(kl_copy_columns_free))) struct kl_copy_columns header = {0};
    const struct kl_copy_columns *positional = has_list(s) ? s->listed : s->table;
    l->no_header |= l->format == KL_COPY_TEXT;
    if (l->no_header && positional == NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s has no header, so the columns of the new table have no names", f->name);
        kl_err_hint(err, "List them after the table, as in \"app.log (at, line)\".");
        return KL_E_INVALID_INPUT;
    }
    if (l->format != KL_COPY_TEXT) {
        KL_TRY(kl_copy__find_dialect(s, f, l->no_header ? positional->n : 0, &header, err));
    }
    l->is_localized = l->delimiter == ';' || (l->delimiter != ',' && !is_plain(f));
    const struct kl_copy_columns *names = l->no_header ? positional : &header;
    KL_TRY(map_fields(s, f, names, err));
    if (l->empty_rows == KL_COPY_EMPTY_UNSET && may_have_null_rows(s, f, names)) {
        l->empty_rows = KL_COPY_EMPTY_KEEP;
    }
    l->aliases = NULL; /* the roles of the fields and the column list of COPY have replaced them */
    l->skips_unknown = false;
    return read_fields(s, f, err);
}

/* ---- JSON ---- */

/* Corrects the format of a .jsonl file that is ordinary JSON, and fails if the rows may be an array within one
 * object. */
static enum kl_rc check_structure(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_err *err) {
    struct kl_copy_layout *l = &f->layout;
    const struct kl_slice text = kl_slice_trim(f->sample);
    bool is_object = kl_slice_starts_with(text, KL_S("{"));
    size_t length = is_object ? kl_copy__json_length(text) : 0;
    bool has_long_row =
        length > 0 && memchr(text.ptr, '\n', length) != NULL && kl_json_valid(kl_slice_head(text, length));
    if (l->array != NULL || kl_slice_starts_with(text, KL_S("[")) || has_long_row) {
        l->format = KL_COPY_JSON;
    }
    kl_auto_buf path = {0};
    if (l->format != KL_COPY_JSON || l->array != NULL || !is_object || (length > 0 && length < text.len) ||
        !kl_copy__json_find_array(text, &path)) {
        return KL_OK;
    }
    const char *dot = memchr(path.data, '.', path.len);
    const struct kl_slice key = kl_slice(path.data, dot != NULL ? (size_t)(dot - path.data) : path.len);
    if (kl_copy__match_alias(&s->aliases, key) != SIZE_MAX ||
        (s->table != NULL && kl_copy_match_column(&s->index, key, 0) != SIZE_MAX)) {
        return KL_OK;
    }
    const struct kl_slice shown = kl_utf8_cut(kl_buf_view(&path), 80);
    kl_fail(err, KL_E_INVALID_INPUT, "%s is one object, which contains the array \"%.*s\"", f->name, KL_FMT(shown));
    kl_err_hint(
        err, "Add --array %.*s to import its elements, or --array . to import the object as one row.", KL_FMT(shown));
    return KL_E_INVALID_INPUT;
}

/* Fails unless the column list, which limits the keys of JSON objects, names columns of the table. */
static enum kl_rc check_list(const struct kl_copy_survey *s, const struct kl_copy_source *f, struct kl_err *err) {
    for (size_t i = 0; has_list(s) && i < s->listed->n; i++) {
        if (s->table == NULL) {
            kl_fail(err, KL_E_INVALID_INPUT,
                "the keys of %s name the columns of the new table, so a column list is not allowed", f->name);
            kl_err_hint(err, "Use --rename or --skip-column.");
            return KL_E_INVALID_INPUT;
        }
        if (kl_copy_match_column(&s->index, kl_slice_str(s->listed->all[i].name), i) == SIZE_MAX) {
            return fail_unknown(s, f, kl_slice_str(s->listed->all[i].name), err);
        }
    }
    return KL_OK;
}

/* Surveys a file in JSON or JSON Lines. */
static enum kl_rc add_objects(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_err *err) {
    __attribute__((cleanup(kl_copy_columns_free))) struct kl_copy_columns keys = {0};
    kl_autofree size_t *targets = kl_xcalloc(KL_COPY_CELLS_MAX, sizeof(*targets));
    struct kl_copy_input in;
    struct kl_copy_reader r;
    struct kl_copy_row row;
    s->has_objects = true;
    s->may_lack_keys |= !f->is_complete || strstr(f->name, ".rejected") != NULL;
    KL_TRY(check_list(s, f, err));
    KL_TRY(check_structure(s, f, err));
    kl_copy__open_sample(f, &in, &r);
    r.names = &keys;
    r.discovers_columns = r.replaces_invalid = true; /* an invalid character must not hide the following keys */
    enum kl_rc rc = KL_OK;
    for (size_t n_cells = 0, n_mapped = 0; rc == KL_OK && n_cells < SAMPLE_CELLS; n_cells += keys.n + 1) {
        rc = kl_steps_charge(s->steps, (keys.n + 1) * STEPS_PER_CELL, err);
        if (rc == KL_OK) {
            rc = kl_copy_next(&r, &row, err);
        }
        for (; rc == KL_OK && n_mapped < keys.n; n_mapped++) {
            s->has_keys = true;
            const struct field key = {keys.all[n_mapped], n_mapped, &r.column_index, row.cells};
            rc = find_target(s, f, &key, &targets[n_mapped], err);
        }
        for (size_t i = 0; rc == KL_OK && row.fault == NULL && i < keys.n; i++) {
            if (targets[i] != SKIPPED) {
                kl_copy__observe(s, f, targets[i], &row.cells[i], row.line);
            }
        }
    }
    kl_copy_reader_deinit(&r);
    return rc == KL_E_END || rc == KL_E_AGAIN ? KL_OK : rc;
}

/* ---- all formats ---- */

/* Sets the format, and fails if an option does not apply to it. */
static enum kl_rc find_format(struct kl_copy_source *f, struct kl_err *err) {
    struct kl_copy_layout *l = &f->layout;
    if (!l->has_format && !kl_copy_source_format(kl_slice_str(f->name), l->no_header, &l->format)) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s: unknown file format", f->name);
        kl_err_hint(err,
            "Use a file extension, or --format csv, tsv, json, jsonl, parquet or text. Save a spreadsheet as CSV.");
        return KL_E_INVALID_INPUT;
    }
    l->has_format = true;
    bool has_lines = l->format == KL_COPY_CSV || l->format == KL_COPY_TSV;
    if ((l->array != NULL && !is_json(l)) ||
        ((l->has_skip_lines || l->empty_rows != KL_COPY_EMPTY_UNSET) && !has_lines)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s: %s", f->name,
            l->array != NULL && !is_json(l) ? "--array requires JSON"
                                            : "--skip-lines and --empty-rows require CSV or TSV");
    }
    return KL_OK;
}

/* Finds the line terminator, and fails if the sample is not text. */
static enum kl_rc check_text(struct kl_copy_source *f, struct kl_err *err) {
    struct kl_copy_input in;
    struct kl_copy_reader r;
    if (kl_slice_starts_with(f->sample, KL_S("\x1f\x8b")) || kl_slice_starts_with(f->sample, KL_S("PK\x03\x04"))) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s is compressed, or is a spreadsheet", f->name);
        kl_err_hint(err, "Extract the file, or save the spreadsheet as CSV.");
        return KL_E_INVALID_INPUT;
    }
    kl_copy__open_sample(f, &in, &r);
    in.ended = true;
    in.line_end = '\0';
    enum kl_rc rc = kl_copy__find_line_end(&r, err);
    f->layout.has_cr_lines = in.line_end == '\r';
    for (size_t end; rc == KL_OK && in.at < in.len && (rc = kl_copy_line_end(&in, 0, &end, err)) == KL_OK;) {
        struct kl_slice line = kl_slice(in.data + in.at, end);
        bool is_last = in.at + end == in.len;
        line = is_last && !f->is_complete && line.len > 0 ? kl_utf8_cut(line, line.len - 1) : line;
        bool has_nul = in.line == 1 && memchr(line.ptr, '\0', line.len) != NULL;
        if (has_nul || !kl_utf8_valid(line)) {
            rc = kl_fail(err, KL_E_INVALID_INPUT, "%s:%llu: row is not valid %s", f->name, (unsigned long long)in.line,
                f->layout.encoding != NULL ? f->layout.encoding : "UTF-8");
            kl_err_hint(err, "Name the file's encoding with --encoding, such as %s.",
                has_nul ? "UTF16LE" : "WIN1252, which Excel writes in Western Europe and America");
        }
        kl_copy_consume(&in, end + !is_last);
    }
    kl_copy_reader_deinit(&r);
    return rc;
}

enum kl_rc kl_copy_survey_add(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_err *err) {
    KL_TRY(begin(s, err));
    f->layout.forms = NULL;
    f->layout.fields = NULL;
    f->layout.skips_spaces = f->layout.is_localized = f->layout.is_split = false;
    KL_TRY(find_format(f, err));
    if (f->layout.format == KL_COPY_PARQUET) {
        if (f->typed == NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "%s: only `kalam import` reads Parquet files", f->name);
        }
        KL_TRY(map_fields(s, f, f->typed, err));
        f->layout = (struct kl_copy_layout){.format = KL_COPY_PARQUET,
            .has_format = true,
            .no_header = true,
            .empty_rows = KL_COPY_EMPTY_KEEP,
            .form = f->layout.form | (f->layout.form & KL_COPY_NUMBER_FORMS ? 0 : KL_COPY_POINT),
            .replaces_invalid = f->layout.replaces_invalid,
            .fields = f->layout.fields};
        return KL_OK;
    }
    KL_TRY(check_text(f, err));
    return is_json(&f->layout) ? add_objects(s, f, err) : add_fields(s, f, err);
}

enum kl_rc kl_copy__check_options(const struct kl_copy_survey *s, struct kl_err *err) {
    for (const struct kl_copy_rule *rule = s->options->aliases; !s->may_lack_keys && rule != NULL; rule = rule->next) {
        bool is_optional = s->has_objects && (rule->target == NULL || !s->has_keys);
        if (!is_optional && kl_map_get(&s->used_aliases, kl_slice_str(rule->name)) == NULL) {
            kl_fail(err, KL_E_INVALID_INPUT, "the input has no column \"%.*s\"",
                KL_FMT(kl_utf8_cut(kl_slice_str(rule->name), 100)));
            kl_err_hint(err,
                "--rename and --skip-column need a name from the header, a position such as column_2, or a JSON key "
                "that is not nested. Import a nested object into a JSON column.");
            return KL_E_INVALID_INPUT;
        }
    }
    return KL_OK;
}

enum kl_rc kl_copy_survey_finish(
    struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_copy_columns *ret, struct kl_err *err) {
    bool has_all = is_json(&f->layout); /* any object may have any column */
    f->layout.forms = NULL;
    for (size_t i = 0; i < (has_all ? s->columns.n : f->n_targets); i++) {
        size_t at = has_all ? i : f->targets[i];
        const struct kl_copy_column *c = &s->columns.all[at];
        kl_copy_add_column(ret, kl_slice_str(c->name), c->type, c->not_null);
        unsigned forms = (s->evidence[at].form & ~f->layout.form) | s->evidence[at].unit;
        for (; forms != 0; forms &= forms - 1) {
            KL_TRY(add_rule(s, (struct kl_copy_rule){.name = c->name, .form = forms & -forms}, &f->layout.forms, err));
        }
    }
    return KL_OK;
}

/* A column named id becomes the primary key. If there is none, a generated id is added, so that rows can be updated by
 * key and keep their order. */
enum kl_rc kl_copy_survey_definition(
    const struct kl_copy_survey *s, const char *name, struct kl_buf *out, struct kl_err *err) {
    if (s->columns.n == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cannot create a table from %s, because it has no rows", name);
    }
    size_t key = kl_copy_find_column(&s->columns, KL_S("id"), 0);
    kl_buf_puts(out, key != SIZE_MAX ? "(" : "(\n  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),");
    for (size_t i = 0; i < s->columns.n; i++) {
        kl_buf_puts(out, i > 0 ? ",\n  " : "\n  ");
        kl_name_to_sql(kl_slice_str(s->columns.all[i].name), out);
        kl_buf_putc(out, ' ');
        kl_type_sql_name(s->columns.all[i].type, out);
        kl_buf_puts(out, i == key ? " PRIMARY KEY" : "");
    }
    kl_buf_puts(out, "\n)");
    return KL_OK;
}
