/* Reads the rows of a file as its layout describes them. The server does this for COPY with LAYOUT. `kalam import` does
 * it too, to divide a file into requests, and usually needs only the text of each row. Any thread. */
#include "copy/internal.h"
#include "copy/joined.h"
#include "types/pg_type.h"

#include <stdio.h>
#include <stdlib.h>

static bool is_delimited(const struct kl_copy_layout *l) {
    return l->format == KL_COPY_CSV || l->format == KL_COPY_TSV || l->format == KL_COPY_PARQUET;
}

static void apply_dialect(struct kl_copy_reader *r, const struct kl_copy_layout *l) {
    r->format = l->format;
    r->delimiter = l->delimiter != '\0' ? l->delimiter : r->delimiter;
    r->null_text = l->null_text != NULL ? l->null_text : r->null_text;
    r->has_loose_quotes = r->is_forgiving = true;
    r->replaces_invalid = l->replaces_invalid;
    r->skips_spaces = l->skips_spaces;
    r->array = l->array != NULL && strcmp(l->array, ".") != 0 ? l->array : NULL;
    r->in->line_end = l->has_cr_lines ? '\r' : '\n';
}

void kl_copy__open_sample(const struct kl_copy_source *f, struct kl_copy_input *in, struct kl_copy_reader *r) {
    kl_copy_open_text(f->sample.len > 0 ? f->sample : KL_S(""), f->name, 1, in);
    in->ended = f->is_complete;
    kl_copy_reader_init(r, in, f->layout.format);
    apply_dialect(r, &f->layout);
}

/* Checks that the roles of the fields fit the columns, and counts them. */
static enum kl_rc count_fields(struct kl_copy_import *m, struct kl_err *err) {
    const char *fields = m->layout->fields;
    size_t n_columns = fields != NULL ? 0 : m->reader->names->n;
    m->n_fields = m->n_needed = n_columns;
    for (; fields != NULL && fields[m->n_fields] != '\0'; m->n_fields++) {
        n_columns += fields[m->n_fields] == KL_COPY_FIELD_COLUMN;
        m->n_needed = fields[m->n_fields] == KL_COPY_FIELD_BLANK ? m->n_needed : m->n_fields + 1;
    }
    return n_columns == m->reader->names->n
               ? KL_OK
               : kl_fail(err, KL_E_INVALID_INPUT, "the layout has %zu columns, but COPY has %zu", n_columns,
                     m->reader->names->n);
}

enum kl_rc kl_copy_import_init(
    struct kl_copy_import *m, struct kl_copy_reader *r, const struct kl_copy_layout *l, struct kl_err *err) {
    const struct kl_copy_columns *columns = r->names;
    *m = (struct kl_copy_import){.reader = r,
        .layout = l,
        .forms = kl_xcalloc(columns->n + 1, sizeof(*m->forms)),
        .needs_header = is_delimited(l) && !l->no_header};
    apply_dialect(r, l);
    r->skips_unknown = l->skips_unknown;
    kl_auto_map index = {0};
    kl_copy_index_columns(columns, &index);
    for (const struct kl_copy_rule *rule = l->aliases; rule != NULL; rule = rule->next) {
        size_t at =
            rule->target != NULL ? kl_copy_match_column(&index, kl_slice_str(rule->target), SIZE_MAX) : SIZE_MAX;
        if (rule->target == NULL || at != SIZE_MAX) { /* A new table lacks the column if no sample has the key. */
            kl_copy__add_alias(r, kl_slice_str(rule->name), at);
        }
    }
    for (const struct kl_copy_rule *rule = l->forms; rule != NULL; rule = rule->next) {
        size_t at = kl_copy_match_column(&index, kl_slice_str(rule->name), SIZE_MAX);
        m->forms[KL_MIN(at, columns->n)] |= rule->form;
    }
    for (size_t i = 0; i < columns->n; i++) {
        unsigned family = kl_copy__forms_of(columns->all[i].type.id);
        unsigned form = (l->form & family ? l->form : m->forms[i]) & family, unit = m->forms[i] & KL_COPY_UNITS;
        m->forms[i] = (form & -form) | (family == KL_COPY_DATE_FORMS ? unit & -unit : 0); /* one of each */
    }
    return count_fields(m, err);
}

void kl_copy_import_deinit(struct kl_copy_import *m) { free(m->forms); }

bool kl_copy__is_empty(const struct kl_copy_reader *r, struct kl_slice record, bool has_several_fields) {
    size_t n_delimiters = 0, n_spaces = 0;
    for (size_t i = 0; i < record.len; i++) {
        n_delimiters += record.ptr[i] == r->delimiter;
        n_spaces += record.ptr[i] == ' ' && r->delimiter != ' ';
        if (n_delimiters + n_spaces == i) {
            return false;
        }
    }
    return n_spaces == 0 || r->skips_spaces || (n_delimiters == 0 && has_several_fields);
}

/* Consumes the lines above the rows. */
static enum kl_rc skip_head(struct kl_copy_import *m, struct kl_err *err) {
    struct kl_copy_input *in = m->reader->in;
    while (in->line <= m->layout->skip_lines) {
        size_t end;
        KL_TRY(kl_copy_line_end(in, 0, &end, err));
        if (in->at + end == in->len) {
            return KL_E_END;
        }
        kl_copy_consume(in, end + 1);
    }
    if (m->needs_header) {
        KL_TRY(kl_copy__csv_record(m->reader, &(struct kl_copy_row){0}, err));
        m->needs_header = false;
    }
    return KL_OK;
}

/* Removes the cells of the current record that belong to no column. Returns NULL on success, or an error message. */
static const char *select_fields(struct kl_copy_import *m) {
    struct kl_copy_reader *r = m->reader;
    const char *fields = m->layout->fields;
    if (r->n_cells < m->n_needed || r->n_cells > m->n_fields) {
        return kl_copy__check_count(r, m->n_needed);
    }
    size_t n = 0;
    for (size_t i = 0; fields != NULL && i < r->n_cells; i++) {
        if (fields[i] == KL_COPY_FIELD_COLUMN) {
            r->cells[n++] = r->cells[i];
        } else if (fields[i] == KL_COPY_FIELD_BLANK && kl_slice_trim(r->cells[i].text).len > 0) {
            snprintf(r->reason, sizeof(r->reason), "row has a value in field %zu, which has no column", i + 1);
            return r->reason;
        }
    }
    r->n_cells = r->names->n;
    return NULL;
}

bool kl_copy_is_joined(const struct kl_copy_reader *r, struct kl_slice record, size_t n_min, size_t n_max) {
    const char line_end = r->in->line_end;
    if (r->format != KL_COPY_TSV || r->delimiter != '\t' || n_min < 2 || record.len == 0 ||
        memchr(record.ptr, line_end, record.len) == NULL) {
        return false;
    }
    for (size_t i = 0, start = 0, n_fields = 1; i <= record.len; i++) {
        if (i < record.len && record.ptr[i] != line_end) {
            n_fields += record.ptr[i] == '\t';
        } else if ((n_fields < n_min || n_fields > n_max) &&
                   kl_slice_trim(kl_slice(record.ptr + start, i - start)).len > 0) {
            return false;
        } else {
            start = i + 1;
            n_fields = 1;
        }
    }
    return true;
}

/* Reads the next record of a CSV or TSV file that is not skipped as empty. */
static enum kl_rc next_record(struct kl_copy_import *m, struct kl_copy_row *ret, struct kl_err *err) {
    struct kl_copy_reader *r = m->reader;
    for (;; m->n_empty++) {
        KL_TRY(kl_copy__csv_record(r, ret, err));
        if (!kl_copy__is_empty(r, ret->raw, m->n_fields > 1)) {
            break;
        }
        bool has_all_fields =
            m->n_fields == 1 || (ret->raw.len > 0 && memchr(ret->raw.ptr, r->delimiter, ret->raw.len) != NULL);
        if (m->layout->empty_rows == KL_COPY_EMPTY_KEEP && has_all_fields) {
            break;
        }
    }
    m->is_joined = kl_copy_is_joined(r, ret->raw, m->n_needed, m->n_fields);
    ret->fault = m->is_joined ? KL_COPY_JOINED : ret->fault;
    ret->fault = ret->fault != NULL || r->raw_only ? ret->fault : select_fields(m);
    return KL_OK;
}

/* Rewrites the values of a row so that their types can parse them, or sets its fault. */
static void standardize_row(struct kl_copy_import *m, struct kl_copy_row *row) {
    struct kl_copy_reader *r = m->reader;
    struct kl_err err;
    bool has_nul = row->raw.len > 0 && memchr(row->raw.ptr, '\0', row->raw.len) != NULL;
    for (size_t i = 0; row->fault == NULL && i < r->names->n; i++) {
        const struct kl_copy_column *c = &r->names->all[i];
        struct kl_copy_cell *cell = &row->cells[i];
        if ((c->type.id == KL_T_TEXT && !has_nul) || cell->kind == KL_COPY_NULL || cell->kind == KL_COPY_ABSENT) {
            continue;
        }
        bool is_jsonb = c->type.id == KL_T_JSON && kl_pg_type_id(c->type) == KL_PG_JSONB;
        if (cell->kind == KL_COPY_QUOTED && cell->text.len == 0 &&
            kl_val_parse(c->type, cell->text, &r->arena, &(struct kl_val){0}, NULL) != KL_OK) {
            cell->kind = KL_COPY_NULL; /* a program that quotes every field writes "" for a missing value */
        } else if (((has_nul || is_jsonb || (c->type.id == KL_T_JSON && r->replaces_invalid)) &&
                       kl_copy__replace_invalid(r, c->type.id == KL_T_JSON, &cell->text, &err) != KL_OK) ||
                   kl_copy__standardize(m->layout, c->type, m->forms[i], &r->arena, cell, &err) != KL_OK) {
            row->fault = kl_copy__value_fault(r, c->name, &err);
            row->fault_state = err.state;
        } else if (m->layout->is_exact && c->type.id != KL_T_BIGINT && !kl_copy__keeps_digits(c->type.id, cell->text)) {
            snprintf(r->reason, sizeof(r->reason), "the type of column \"%.*s\" would round the value",
                KL_FMT(kl_utf8_cut(kl_slice_str(c->name), 100)));
            row->fault = r->reason;
        }
    }
}

enum kl_rc kl_copy_import_next(struct kl_copy_import *m, struct kl_copy_row *ret, struct kl_err *err) {
    KL_TRY(skip_head(m, err));
    KL_TRY(is_delimited(m->layout) ? next_record(m, ret, err) : kl_copy_next(m->reader, ret, err));
    if (ret->fault_state == KL_STATE_CHARACTER_NOT_IN_REPERTOIRE) {
        ret->fault = "row is not valid UTF-8, or not valid in the encoding that --encoding names";
    }
    if (!m->reader->raw_only) {
        standardize_row(m, ret);
    }
    return KL_OK;
}
