/* Decides from the values in the samples how each column writes its dates or numbers, and the types of new columns. Any
 * thread.
 *
 * A value such as 13/04/2026 or 1,5 excludes the forms in which it is invalid. The import stops if a column's values
 * exclude all forms, or leave several in which some value has different meanings. */
#include "copy/internal.h"

#include <stdio.h>

static void set_example(
    struct kl_copy__example *e, const struct kl_copy_source *f, struct kl_slice text, uint64_t line) {
    e->file = f->name;
    e->line = line;
    snprintf(e->text, sizeof(e->text), "%.*s", KL_FMT(kl_utf8_cut(text, sizeof(e->text) - 1)));
}

/* Excludes the forms in which a value is invalid, and records it if it is ambiguous or contradicts earlier values. */
static void add_clue(struct kl_copy__clues *c, unsigned family, const struct kl_copy_source *f, uint8_t type,
    struct kl_slice text, uint64_t line) {
    const struct kl_copy_readings found = kl_copy_read_forms(text, family);
    if (found.forms == 0) {
        return;
    }
    if ((found.forms & ~c->excluded) == 0) {
        if (c->conflict.file == NULL) {
            set_example(&c->conflict, f, text, line);
        }
        return;
    }
    if ((family & ~found.forms & ~c->excluded) != 0) {
        set_example(&c->deciding, f, text, line);
        c->excluded |= family & ~found.forms;
    }
    bool is_doubtful = family == KL_COPY_DATE_FORMS || !kl_copy__implies_point(&f->layout, type, text);
    struct kl_copy__example *example = is_doubtful ? &c->ambiguous : &c->implied;
    if (!found.is_uniform && example->file == NULL) {
        set_example(example, f, text, line);
    }
}

/* Widens the type that a new column has if its values are read in one of `forms`. */
static void guess_in_form(struct kl_type *type, unsigned forms, struct kl_copy_cell cell) {
    char storage[KL_COPY__FORM_BYTES];
    struct kl_buf standard = kl_buf_on(storage, sizeof(storage));
    forms = type->id == KL_T_TEXT ? 0 : kl_copy_read_forms(cell.text, forms).forms;
    if (forms != 0 && kl_copy__rewrite(cell.text, forms & -forms, &standard)) {
        cell.text = kl_buf_view(&standard);
    }
    *type = kl_copy__guess_type(*type, &cell, false);
}

/* Records a value of a new column, which may turn out to be a date or a number. */
static void observe_new(
    struct kl_copy_evidence *e, const struct kl_copy_source *f, const struct kl_copy_cell *cell, uint64_t line) {
    const struct kl_slice text = cell->text;
    bool is_json = f->layout.format == KL_COPY_JSON || f->layout.format == KL_COPY_JSONL;
    if (!is_json && cell->kind == KL_COPY_QUOTED && text.len == 0 && f->layout.format != KL_COPY_TEXT) {
        return; /* it is NULL in any column that is not TEXT */
    }
    e->as_is = kl_copy__guess_type(e->as_is, cell, is_json);

    /* Versions such as 1.2.24 are not dates, and telephone numbers such as 555 123 456 are not numbers. */
    size_t n_start = 0;
    while (n_start < text.len && memchr("0123456789./-", text.ptr[n_start], 13) != NULL) {
        n_start++;
    }
    bool has_full_year = n_start >= 8 && kl_parse_u64(kl_slice(text.ptr + n_start - 4, 4), &(uint64_t){0});
    bool may_be_date = n_start > 0 && (has_full_year || (f->layout.form & KL_COPY_DATE_FORMS) ||
                                          memchr(text.ptr, '/', n_start) != NULL);
    guess_in_form(&e->as_date, may_be_date ? KL_COPY_DATE_FORMS : 0, *cell);
    if (kl_type_is_point(e->as_date.id)) {
        add_clue(&e->dates, KL_COPY_DATE_FORMS, f, e->as_date.id, text, line);
    }
    const struct kl_slice trimmed = kl_slice_trim(text);
    if (is_json || trimmed.len == 0 || memchr(trimmed.ptr, ' ', trimmed.len) != NULL) {
        e->as_point = e->as_comma = KL_TYPE(TEXT);
    }
    guess_in_form(&e->as_point, KL_COPY_POINT, *cell);
    guess_in_form(&e->as_comma, KL_COPY_COMMA, *cell);
    if (kl_type_is_number(e->as_point.id) || kl_type_is_number(e->as_comma.id)) {
        add_clue(&e->numbers, KL_COPY_NUMBER_FORMS, f, KL_T_DOUBLE, text, line);
        e->has_decimal_comma |= f->layout.delimiter != ',' && memchr(text.ptr, ',', text.len) != NULL;
    }
}

static bool is_json_value(const struct kl_copy_source *f, const struct kl_copy_cell *cell) {
    return cell->kind == KL_COPY_PLAIN && (f->layout.format == KL_COPY_JSON || f->layout.format == KL_COPY_JSONL);
}

static unsigned unit_of(const struct kl_copy_evidence *e, const struct kl_copy_layout *l) {
    return (e->unit != 0 ? e->unit : l->form & KL_COPY_UNITS) & ~KL_COPY_NO_UNIT;
}

/* Records whether a value is a plausible time. Only numbers other than 0 can confirm a unit. */
static void observe_time(struct kl_copy_evidence *e, const struct kl_copy_source *f, struct kl_type type,
    const struct kl_copy_cell *cell, uint64_t line) {
    struct kl_err err;
    unsigned unit = unit_of(e, &f->layout);
    if (unit != 0 &&
        (kl_slice_eq_str(cell->text, "0") || kl_copy_read_forms(cell->text, KL_COPY_NUMBER_FORMS).forms == 0)) {
        return;
    }
    bool is_plausible = kl_copy__check_unit(&f->layout, type, unit, e->unit != 0, cell, &err) == KL_OK;
    e->has_time |= is_plausible;
    e->needs_unit = e->needs_unit || kl_copy__check_unit(&f->layout, type, 0, false, cell, &err) != KL_OK;
    if (!is_plausible && e->implausible.file == NULL) {
        set_example(&e->implausible, f, cell->text, line);
        e->is_json_number = is_json_value(f, cell);
    }
}

void kl_copy__observe(struct kl_copy_survey *s, const struct kl_copy_source *f, size_t i,
    const struct kl_copy_cell *cell, uint64_t line) {
    struct kl_copy_evidence *e = &s->evidence[i];
    const struct kl_type type = s->columns.all[i].type;
    if (cell->kind == KL_COPY_NULL || cell->kind == KL_COPY_ABSENT) {
        return;
    }
    if (s->table == NULL) {
        observe_new(e, f, cell, line);
    } else if (kl_type_is_number(type.id) && !is_json_value(f, cell)) {
        add_clue(&e->numbers, KL_COPY_NUMBER_FORMS, f, type.id, cell->text, line);
    } else if (kl_type_is_point(type.id) && cell->text.len > 0) {
        observe_time(e, f, type, cell, line);
        add_clue(&e->dates, KL_COPY_DATE_FORMS, f, type.id, cell->text, line);
    }
}

/* Returns the form that the options prescribe for a column, or 0. */
static unsigned prescribed_form(const struct kl_copy_survey *s, const struct kl_copy_column *c, unsigned family) {
    unsigned form = s->options->form & family;
    for (const struct kl_copy_rule *rule = s->options->forms; form == 0 && rule != NULL; rule = rule->next) {
        form = strcmp(rule->name, c->name) == 0 ? rule->form & family : 0;
    }
    return form;
}

/* Returns the type of a new column. It is a number with a decimal comma only if that is not also a plausible list, such
 * as 1,2 in a file of commas, or an address, such as 192.168.100.200. */
static struct kl_type choose_type(const struct kl_copy_survey *s, size_t i) {
    const struct kl_copy_evidence *e = &s->evidence[i];
    unsigned form = prescribed_form(s, &s->columns.all[i], KL_COPY_NUMBER_FORMS);
    bool has_comma =
        form == KL_COPY_COMMA || (form == 0 && (e->numbers.excluded & KL_COPY_POINT) && e->has_decimal_comma);
    const struct kl_type number = has_comma ? e->as_comma : e->as_point;
    if (kl_type_is_number(number.id) && e->numbers.conflict.file == NULL) {
        return number;
    }
    if (kl_type_is_point(e->as_date.id)) {
        return e->as_date;
    }
    return e->as_is.id == KL_T_NULL ? KL_TYPE(TEXT) : e->as_is;
}

static enum kl_rc locate(const struct kl_copy__example *e, const struct kl_copy_column *c, struct kl_err *err) {
    kl_err_prefix(err, "%s:%llu: %s", e->file, (unsigned long long)e->line, c->name);
    err->rc = KL_E_INVALID_INPUT;
    return KL_E_INVALID_INPUT;
}

static const char *describe_form(unsigned form) {
    static const char *const names[] = {"dates have the day first", "dates have the month first",
        "dates have the year first", "numbers have a decimal point", "numbers have a decimal comma"};
    return names[__builtin_ctz(form)];
}

static bool is_single(unsigned forms) { return forms != 0 && (forms & (forms - 1)) == 0; }

/* Decides the form of a column. `decided` has the forms of all columns whose values decide theirs. */
static enum kl_rc decide_form(struct kl_copy_survey *s, size_t i, unsigned decided, struct kl_err *err) {
    const struct kl_copy_column *column = &s->columns.all[i];
    struct kl_copy_evidence *e = &s->evidence[i];
    unsigned family = kl_copy__forms_of(column->type.id);
    const struct kl_copy__clues *c = family == KL_COPY_DATE_FORMS ? &e->dates : &e->numbers;
    if (e->implausible.file != NULL && e->unit == 0 && !e->needs_unit) {
        e->unit = KL_COPY_NO_UNIT;
        kl_copy__note(s, "%s: --time-unit does not apply, because %s needs no unit", column->name, e->implausible.text);
    } else if (e->implausible.file != NULL && !e->has_time) {
        const struct kl_copy_cell cell = {
            e->is_json_number ? KL_COPY_PLAIN : KL_COPY_QUOTED, kl_slice_str(e->implausible.text)};
        const struct kl_copy_layout l = {.format = KL_COPY_JSON, .form = s->options->form};
        /* This value has failed the check before, so the call only sets the error. */
        (void)kl_copy__check_unit(&l, column->type, unit_of(e, s->options), e->unit != 0, &cell, err);
        return locate(&e->implausible, column, err);
    }
    e->form = prescribed_form(s, column, family);
    if (family == 0 || e->form != 0) {
        return KL_OK;
    }

    unsigned possible = family & ~c->excluded, usual = decided & family;
    if (c->conflict.file != NULL) {
        kl_fail(err, KL_E_INVALID_INPUT, "\"%s\" and \"%s\" in line %llu have different %s", c->conflict.text,
            c->deciding.text, (unsigned long long)c->deciding.line,
            family == KL_COPY_DATE_FORMS ? "orders" : "separators");
        kl_err_hint(err, "Correct the file, or name the right form with %s, which rejects the other rows.",
            family == KL_COPY_DATE_FORMS ? "--date-order" : "--decimal");
        return locate(&c->conflict, column, err);
    }
    if (is_single(possible)) {
        e->form = possible;
        if (possible != KL_COPY_POINT || c->ambiguous.file != NULL) {
            kl_copy__note(s, "%s: %s, as in \"%s\"", column->name, describe_form(possible), c->deciding.text);
        }
    } else if (is_single(usual) && (usual & possible) && (family == KL_COPY_DATE_FORMS || c->ambiguous.file != NULL)) {
        e->form = usual;
        if (s->table == NULL && usual == KL_COPY_COMMA) {
            s->columns.all[i].type = e->as_comma;
        }
        if (c->ambiguous.file != NULL) {
            kl_copy__note(s, "%s: %s, as in the other columns", column->name, describe_form(usual));
        }
    } else if (c->ambiguous.file != NULL || (c->implied.file != NULL && (usual & KL_COPY_COMMA))) {
        const struct kl_copy__example *example = c->ambiguous.file != NULL ? &c->ambiguous : &c->implied;
        kl_copy__fail_ambiguous(kl_slice_str(example->text), possible, err);
        return locate(example, column, err);
    }
    return KL_OK;
}

enum kl_rc kl_copy_survey_decide(struct kl_copy_survey *s, struct kl_err *err) {
    unsigned decided = 0;
    KL_TRY(kl_copy__check_options(s, err));
    for (size_t i = 0; i < s->columns.n; i++) {
        struct kl_copy_column *c = &s->columns.all[i];
        c->type = c->type.id == KL_T_NULL && s->table == NULL ? choose_type(s, i) : c->type;
        const struct kl_copy_evidence *e = &s->evidence[i];
        unsigned possible = kl_copy__forms_of(c->type.id) & ~(e->dates.excluded | e->numbers.excluded);
        decided |= is_single(possible) ? possible : 0;
    }
    for (size_t i = 0; i < s->columns.n; i++) {
        KL_TRY(decide_form(s, i, decided, err));
    }
    return KL_OK;
}
