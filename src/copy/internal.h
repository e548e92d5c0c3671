/* Internal interfaces of copy/. Any thread. */
#ifndef KL_COPY_INTERNAL_H
#define KL_COPY_INTERNAL_H

#include "copy/import.h"

/* ---- decode.c ---- */
/* Converts a chunk to UTF-8 with the input's decoder, and appends it to the buffer. */
void kl_copy__decode(struct kl_copy_input *in, struct kl_slice chunk);
/* Appends an invalid byte and returns true if the input has ended within a character. */
bool kl_copy__decode_end(struct kl_copy_input *in);
/* Frees a decoder. Accepts NULL. */
void kl_copy__decoder_free(struct kl_copy_decoder *d);

/* ---- columns.c ---- */
#define KL_COPY__NAME_BYTES 63 /* the length to which the server truncates the name of a column */
/* Looks up a name, or else its form as a column name, in a map whose values are indexes plus 1. Returns the index, or
 * SIZE_MAX. */
size_t kl_copy__match_alias(const struct kl_map *aliases, struct kl_slice name);

/* ---- reader.c ---- */
/* Detects the line terminator of the input. Call this before reading anything else. Returns KL_E_AGAIN if more input
 * must be added. */
enum kl_rc kl_copy__find_line_end(struct kl_copy_reader *r, struct kl_err *err);
/* Appends a cell to the current row. Returns NULL on success, or an error message if the row has too many cells. */
const char *kl_copy__add_cell(struct kl_copy_reader *r, struct kl_copy_cell cell);
/* Returns NULL if the current row has n cells, or an error message otherwise. */
const char *kl_copy__check_count(struct kl_copy_reader *r, size_t n);
/* Returns the error of a column's value, with its hint, as the fault of the current row. */
const char *kl_copy__value_fault(struct kl_copy_reader *r, const char *column, const struct kl_err *err);

/* ---- csv.c and loose_csv.c ---- */
/* Implements kl_copy_next for CSV and TSV. */
enum kl_rc kl_copy__csv_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* Reads the next record, which may be an empty line, and may have any number of cells. */
enum kl_rc kl_copy__csv_record(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* Appends a field as a cell, which is NULL if it equals r->null_text without quotes. Returns as kl_copy__add_cell. */
const char *kl_copy__add_field(struct kl_copy_reader *r, struct kl_slice text, bool quoted);
/* Finds the length of the current record, and whether it has quotes. If a quoted field is never closed, *ret_closed is
 * false and the record is only its first line. */
enum kl_rc kl_copy__loose_end(
    struct kl_copy_reader *r, size_t *ret, bool *ret_quotes, bool *ret_closed, struct kl_err *err);
/* Splits a record into cells. Returns NULL on success, or an error message. */
const char *kl_copy__loose_split(struct kl_copy_reader *r, struct kl_slice record);

/* ---- text.c ---- */
/* Implements kl_copy_next for PostgreSQL's text format. */
enum kl_rc kl_copy__text_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);

/* ---- json.c and json_rows.c ---- */
/* Implements kl_copy_next for JSON lines, an array of objects, or a sequence of objects. */
enum kl_rc kl_copy__json_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* Assigns a key to the column with this index, or makes the reader ignore the key if the index is SIZE_MAX. */
void kl_copy__add_alias(struct kl_copy_reader *r, struct kl_slice key, size_t column);
/* Consumes everything before the next row, and finds the length of that row. Fails if the structure around the rows is
 * invalid or incomplete. */
enum kl_rc kl_copy__json_find_row(struct kl_copy_reader *r, size_t *ret, struct kl_err *err);
/* Returns the length of the object or array at the start of the text, or 0 if it does not end in the text. */
size_t kl_copy__json_length(struct kl_slice text);
/* Appends the path of the first array of objects in an object, which may be incomplete. Returns false if it has
 * none. */
bool kl_copy__json_find_array(struct kl_slice object, struct kl_buf *path);

/* Replaces each U+0000 with U+FFFD, or fails if the reader's options do not allow that. In JSON text, does the same for
 * the escapes of U+0000 and of unpaired surrogates. A changed text is in the reader's arena. */
enum kl_rc kl_copy__replace_invalid(struct kl_copy_reader *r, bool is_json, struct kl_slice *text, struct kl_err *err);

/* ---- forms.c ---- */
#define KL_COPY__FORM_BYTES 320 /* a longer value is not rewritten */
/* Appends a date or number in the standard form. Returns false if it is not valid in `form`, which has one bit. */
bool kl_copy__rewrite(struct kl_slice text, unsigned form, struct kl_buf *out);
/* Returns the forms that the values of a type can have, or 0. */
unsigned kl_copy__forms_of(uint8_t type);
/* Returns true if an ambiguous number such as 1.234 has a decimal point, as it does in the files of `kalam export`. */
bool kl_copy__implies_point(const struct kl_copy_layout *l, uint8_t type, struct kl_slice text);
/* Fails with the error for a value that has several readings in `forms`. */
kl_failure kl_copy__fail_ambiguous(struct kl_slice text, unsigned forms, struct kl_err *err);
/* Fails if a value for a date or timestamp is a number that is not a plausible time in `unit`, which may be 0.
 * More times are plausible if the option has named the column. Without a unit, also fails for most dates without
 * separators. */
enum kl_rc kl_copy__check_unit(const struct kl_copy_layout *l, struct kl_type type, unsigned unit, bool is_named,
    const struct kl_copy_cell *cell, struct kl_err *err);
/* Rewrites a cell so that the parser of its type accepts it. `form` is its column's entry of kl_copy_import.forms.
 * Fails if the value is ambiguous, or has another form. */
enum kl_rc kl_copy__standardize(const struct kl_copy_layout *l, struct kl_type type, unsigned form,
    struct kl_arena *arena, struct kl_copy_cell *cell, struct kl_err *err);

/* ---- guess.c and digits.c ---- */
#define KL_COPY__DOUBLE_DIGITS 15 /* significant digits that a DOUBLE preserves */
/* Returns the narrowest type that can hold both the values seen so far and this cell. If `quoted_is_text` is set, a
 * quoted value such as "12" is never a number, as in JSON. */
struct kl_type kl_copy__guess_type(struct kl_type so_far, const struct kl_copy_cell *cell, bool quoted_is_text);
/* Returns false if reading the string as a BIGINT, DOUBLE or temporal type would round it or overflow. Returns true for
 * other types and for strings that are not numbers. */
bool kl_copy__keeps_digits(uint8_t type, struct kl_slice text);

/* ---- evidence.c ---- */
/* A value that a message quotes. */
struct kl_copy__example {
    const char *file; /* NULL if there is no example */
    uint64_t line;
    char text[48];
};
/* What the values of one column imply about their form, which is that of dates or that of numbers. */
struct kl_copy__clues {
    unsigned excluded;                           /* forms in which some value is invalid */
    struct kl_copy__example deciding;            /* the last value that excluded a form */
    struct kl_copy__example ambiguous, conflict; /* the first value with several meanings, and the first with none */
    struct kl_copy__example implied;             /* the first ambiguous number for which kl_copy__implies_point holds */
};
struct kl_copy_evidence {
    struct kl_copy__clues dates, numbers;
    /* For a new column, its type if the values are unchanged, are dates, or have a decimal point or comma. */
    struct kl_type as_is, as_date, as_point, as_comma;
    bool has_decimal_comma;
    struct kl_copy__example implausible; /* the first number that is not a plausible time in the column's unit */
    bool is_json_number;                 /* that number is unquoted in JSON */
    bool has_time;                       /* some value is a plausible time */
    bool needs_unit;                     /* some number is not a time without a unit */
    unsigned unit;                       /* the unit of this column alone, or 0 */
    unsigned form;                       /* the decision, or 0 */
};
/* Records the value of column i in a row of the sample. */
void kl_copy__observe(
    struct kl_copy_survey *s, const struct kl_copy_source *f, size_t i, const struct kl_copy_cell *cell, uint64_t line);

/* ---- dialect.c ---- */
/* Determines the delimiter, the header and the fields of a CSV or TSV file, and adds the name of each field to `names`.
 * Unless the layout has a header, `expected` is the number of fields. */
enum kl_rc kl_copy__find_dialect(struct kl_copy_survey *s, struct kl_copy_source *f, size_t expected,
    struct kl_copy_columns *names, struct kl_err *err);

/* ---- import.c ---- */
/* Initializes an input that reads a source's sample, and a reader of it with the source's layout. */
void kl_copy__open_sample(const struct kl_copy_source *f, struct kl_copy_input *in, struct kl_copy_reader *r);
/* Returns true if a record has only delimiters, or is a line of spaces among rows of several fields. */
bool kl_copy__is_empty(const struct kl_copy_reader *r, struct kl_slice record, bool has_several_fields);

/* ---- survey.c ---- */
/* Fails if an option has no effect, as one with a misspelled name. */
enum kl_rc kl_copy__check_options(const struct kl_copy_survey *s, struct kl_err *err);
/* Appends a line to the notes of a survey. */
void kl_copy__note(struct kl_copy_survey *s, const char *fmt, ...) KL_PRINTF(2, 3);

#endif
