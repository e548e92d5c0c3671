/* The forgiving reader, which `kalam import` and the console share. Any thread.
 *
 *     the user's options + a sample of each file --> survey --> a layout for each file
 *     a file + its layout --> kl_copy_import --> rows whose cells the columns' types can parse
 *
 * The survey makes all decisions before a row is written, and fails if a sample is ambiguous. `kalam import` runs it
 * itself, and the console calls the SQL function inspect_import. Both pass the layout to COPY, which infers nothing. */
#ifndef KL_COPY_IMPORT_H
#define KL_COPY_IMPORT_H

#include "base/steps.h"
#include "copy/copy.h"

#define KL_COPY_SAMPLE_BYTES ((size_t)8 << 20)

/* ---- layouts (layout.c) ---- */

/* The ways to write a date or a number, and the units of a number that is a date or timestamp. */
enum kl_copy_form {
    KL_COPY_DMY = 1,
    KL_COPY_MDY = 2,
    KL_COPY_YMD = 4,
    KL_COPY_POINT = 8,
    KL_COPY_COMMA = 16,
    KL_COPY_S = 32,
    KL_COPY_MS = 64,
    KL_COPY_US = 128,
    KL_COPY_NS = 256,
    KL_COPY_DAYS = 512,
    KL_COPY_EXCEL = 1024,
    KL_COPY_NO_UNIT = 2048, /* exempts a column from the unit of all columns */
    KL_COPY_UNITS = KL_COPY_S | KL_COPY_MS | KL_COPY_US | KL_COPY_NS | KL_COPY_DAYS | KL_COPY_EXCEL | KL_COPY_NO_UNIT,
    KL_COPY_DATE_FORMS = KL_COPY_DMY | KL_COPY_MDY | KL_COPY_YMD,
    KL_COPY_NUMBER_FORMS = KL_COPY_POINT | KL_COPY_COMMA,
};
enum kl_copy_empty_rows { KL_COPY_EMPTY_UNSET, KL_COPY_EMPTY_KEEP, KL_COPY_EMPTY_SKIP };
/* The roles of the fields of a CSV file. A blank field has no name, and must have no value. */
enum { KL_COPY_FIELD_COLUMN = 'c', KL_COPY_FIELD_SKIPPED = 's', KL_COPY_FIELD_BLANK = 'b' };

/* An entry of a list of names, each with a setting. */
struct kl_copy_rule {
    struct kl_copy_rule *next;
    const char *name;
    const char *target; /* for a name in the file: its column in the table, or NULL if it is skipped */
    unsigned form;      /* for a column of the table: one enum kl_copy_form */
};

/* Describes how to read a file. A zeroed layout has no options. Strings and rules are borrowed from an arena. */
struct kl_copy_layout {
    /* The user can set these. The survey completes them. */
    enum kl_copy_format format; /* for Parquet, COPY receives lines of CSV in which every empty field is NULL */
    bool has_format, has_skip_lines, no_header;
    char delimiter;
    const char *null_text, *encoding, *array;
    unsigned skip_lines; /* the number of lines above the header */
    enum kl_copy_empty_rows empty_rows;
    unsigned form;                /* the forms of all columns: at most one each for dates, numbers and units */
    struct kl_copy_rule *aliases; /* renamed and skipped columns */
    bool skips_unknown;
    bool is_exact;              /* a row is rejected if its column would round one of its values */
    bool replaces_invalid;      /* U+FFFD replaces U+0000 and unpaired surrogates */
    struct kl_copy_rule *forms; /* the forms and units of single columns */
    /* The survey sets these. */
    const char *fields; /* the role of each field of a CSV file */
    bool skips_spaces, has_cr_lines;
    bool is_localized; /* a spreadsheet may have written the numbers in the form of its country */
    bool
        is_split; /* the client has split the file into rows, and has put parents before the rows that reference them */
};
/* Sets an option, whose name is that of `kalam import` without the dashes. Copies the value into the arena. */
enum kl_rc kl_copy_layout_set(
    struct kl_copy_layout *l, struct kl_slice name, struct kl_slice value, struct kl_arena *arena, struct kl_err *err);
/* Sets the options in a JSON object, whose values are strings, or arrays of strings for repeated options. */
enum kl_rc kl_copy_layout_decode(
    struct kl_copy_layout *l, struct kl_slice json, struct kl_arena *arena, struct kl_err *err);
/* Appends a layout as the input of kl_copy_layout_decode. */
void kl_copy_layout_encode(const struct kl_copy_layout *l, struct kl_buf *out);
/* Returns the name of a format. */
const char *kl_copy_format_name(enum kl_copy_format format);
/* Finds the format with this name, or else the format of a file with this name. Returns false if there is none. */
bool kl_copy_format_of(struct kl_slice name, enum kl_copy_format *ret);
/* Works like kl_copy_format_of for a file to import, which can also be a .txt file with a header. */
bool kl_copy_source_format(struct kl_slice name, bool no_header, enum kl_copy_format *ret);

/* ---- dates and numbers (forms.c) ---- */

/* The forms in which a value is valid, and whether it has the same meaning in all of them. */
struct kl_copy_readings {
    unsigned forms;
    bool is_uniform;
};
/* Returns the readings of a value in some of KL_COPY_DATE_FORMS and KL_COPY_NUMBER_FORMS. */
struct kl_copy_readings kl_copy_read_forms(struct kl_slice text, unsigned forms);

/* ---- surveys (survey.c) ---- */

/* A file to import. The caller sets the first five fields, and zeroes the others. */
struct kl_copy_source {
    const char *name;       /* selects the format, unless an option does; must outlive the survey */
    struct kl_slice sample; /* the start of the file in UTF-8, without a byte order mark; needed only by survey_add */
    bool is_complete;       /* the sample is the whole file */
    const struct kl_copy_columns *typed; /* the columns of a Parquet file, which has no sample; otherwise NULL */
    struct kl_copy_layout layout;        /* initially the options, with the encoding that the sample had */
    size_t head_bytes;                   /* the length of the text that precedes the rows, including the header */
    size_t *targets;                     /* for each imported field of a CSV file, its index in the survey's columns */
    size_t n_targets;
};

/* The caller sets the first five fields, and zeroes the others. */
struct kl_copy_survey {
    const struct kl_copy_layout *options;
    const struct kl_copy_columns *table;  /* the columns of the table, or NULL if it will be created */
    const struct kl_copy_columns *listed; /* if not NULL or empty, replaces the names in the header */
    struct kl_arena *arena;               /* holds what the sources' layouts refer to */
    struct kl_steps *steps;               /* the CPU budget, or NULL */
    struct kl_copy_columns columns;       /* the columns of the table, or those of the new table */
    struct kl_map index;                  /* of `columns` */
    struct kl_map aliases;                /* of options->aliases */
    struct kl_map used_aliases;           /* the names of those that some file has */
    bool has_objects, has_keys;           /* some file is JSON; one of its objects has a key */
    bool may_lack_keys;                   /* some JSON sample is only a part of its source */
    struct kl_copy_evidence *evidence;    /* for each column */
    size_t cap_evidence;
    struct kl_buf notes; /* a line for each inference that departs from a plain CSV or JSON file */
};
/* Frees the memory of a survey, except for its arena. */
void kl_copy_survey_deinit(struct kl_copy_survey *s);
/* Reads the sample of a file, and determines its layout, except for the forms of its columns. */
enum kl_rc kl_copy_survey_add(struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_err *err);
/* Determines the forms of the columns, and the types of new ones, once all files have been added. */
enum kl_rc kl_copy_survey_decide(struct kl_copy_survey *s, struct kl_err *err);
/* Completes the layout of a file after the decision, and adds the columns that its COPY lists to *ret. */
enum kl_rc kl_copy_survey_finish(
    struct kl_copy_survey *s, struct kl_copy_source *f, struct kl_copy_columns *ret, struct kl_err *err);
/* Appends the parenthesized column definitions of the new table. Fails if the file `name` has no columns. */
enum kl_rc kl_copy_survey_definition(
    const struct kl_copy_survey *s, const char *name, struct kl_buf *out, struct kl_err *err);

/* Implements the SQL function inspect_import (inspect.c), and appends its JSON result. `charge` and `steps` may be
 * NULL. */
enum kl_rc kl_copy_inspect(struct kl_slice start, struct kl_slice request, struct kl_charge *charge,
    struct kl_steps *steps, struct kl_buf *out, struct kl_err *err);

/* ---- reading rows with a layout (import.c) ---- */
struct kl_copy_import {
    struct kl_copy_reader *reader;
    const struct kl_copy_layout *layout;
    unsigned *forms;           /* for each column, its form if that is known, and its own unit */
    size_t n_fields, n_needed; /* a row may omit the blank fields after the first n_needed */
    bool needs_header;
    bool is_joined;   /* the current record may be several rows of a TSV file, which two stray quotes have joined */
    uint64_t n_empty; /* the number of empty rows that were skipped */
};
/* Configures a reader, whose `names` are the columns to write, for a layout. Both must outlive the import. Fails if the
 * layout does not fit the columns. The caller must call kl_copy_import_deinit, even after a failure. */
enum kl_rc kl_copy_import_init(
    struct kl_copy_import *m, struct kl_copy_reader *r, const struct kl_copy_layout *l, struct kl_err *err);
/* Frees the memory of an import, but not its reader. */
void kl_copy_import_deinit(struct kl_copy_import *m);
/* Works like kl_copy_next. Skips the lines above the rows, empty rows and unused fields, and standardizes the
 * values. */
enum kl_rc kl_copy_import_next(struct kl_copy_import *m, struct kl_copy_row *ret, struct kl_err *err);

/* ---- ordering the rows of a table that references itself (order.c) ---- */
struct kl_copy_order;
/* Creates an empty order for rows of these columns, which must outlive it. `charge` may be NULL. */
struct kl_copy_order *kl_copy_order_new(const struct kl_copy_columns *columns, struct kl_charge *charge);
void kl_copy_order_free(struct kl_copy_order *o); /* Accepts NULL. */
/* Adds a pair of columns to the foreign key that has this number. Numbers must not decrease. */
void kl_copy_order_link(struct kl_copy_order *o, size_t key, const char *child, const char *parent);
/* Returns true if the rows have all columns of some foreign key. Call it once, after the last kl_copy_order_link. */
bool kl_copy_order_is_needed(struct kl_copy_order *o);
/* Offers the next row. Returns KL_OK if it can be written now, or KL_E_AGAIN if the order has kept a copy of it. */
enum kl_rc kl_copy_order_push(struct kl_copy_order *o, const struct kl_copy_row *row, struct kl_err *err);
/* Returns a kept row that can be written now, which is valid until the next call, or NULL. If `has_ended` is set, no
 * more rows will be offered, so all kept rows are returned in turn. */
const struct kl_copy_row *kl_copy_order_pop(struct kl_copy_order *o, bool has_ended);

#endif
