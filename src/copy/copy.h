/* Rows of text files: CSV, TSV, PostgreSQL's text format, JSON. For COPY on the server and `kalam import`.
 *
 *     bytes, in pieces of any size --> rows of cells --> values of the columns' types (values.c)
 *
 * Whoever reads a file lets the input fetch more by itself (kl_copy_input.read). Whoever is given pieces adds them, and
 * is told KL_E_AGAIN when the next row is not whole yet. */
#ifndef KL_COPY_H
#define KL_COPY_H

#include "base/map.h"
#include "types/types.h"

/* Parquet is here by name only: DuckDB reads it. */
enum kl_copy_format { KL_COPY_CSV, KL_COPY_TSV, KL_COPY_JSON, KL_COPY_JSONL, KL_COPY_PARQUET, KL_COPY_TEXT };

/* ---- text that is read from its beginning to its end (input.c) ---- */
struct kl_copy_decoder;
struct kl_copy_input {
    const char *name; /* for errors */
    char *data;       /* what was read and is not passed yet begins at `at` */
    size_t at, len, cap;
    bool keep, ended;                /* keep: so that it can begin again */
    uint64_t line;                   /* of `at`, from 1 */
    uint64_t passed;                 /* bytes before `data` */
    char line_end;                   /* LF; CR where lines end with that alone; 0: no line was read yet */
    struct kl_copy_decoder *decoder; /* of what comes by kl_copy_add; NULL: it is UTF-8 */
    /* Reads some more behind `len`, or sets `ended`. NULL: more comes by kl_copy_add */
    enum kl_rc (*read)(struct kl_copy_input *in, struct kl_err *err);
};
/* Text in memory, which stays there, as if it were the rest of a file. */
void kl_copy_open_text(struct kl_slice text, const char *name, uint64_t line, struct kl_copy_input *ret);
void kl_copy_input_deinit(struct kl_copy_input *in);
/* Room for n more bytes behind `len`. What was passed makes room, unless it is kept; what was read may move. */
void kl_copy_room(struct kl_copy_input *in, size_t n);
void kl_copy_add(struct kl_copy_input *in, struct kl_slice piece);
/* ENCODING 'WIN1252' as iconv calls it: a constant. NULL: UTF-8. (decode.c) */
enum kl_rc kl_copy_encoding(struct kl_slice name, const char **ret, struct kl_err *err);
/* Everything that is added from now on is in this one. */
enum kl_rc kl_copy_decode_from(struct kl_copy_input *in, const char *encoding, struct kl_err *err);
/* The mark that some programs put before UTF-8. */
void kl_copy_skip_mark(struct kl_copy_input *in);
/* KL_E_END: there is no more. KL_E_AGAIN: more has to be added. */
enum kl_rc kl_copy_more(struct kl_copy_input *in, struct kl_err *err);
void kl_copy_pass(struct kl_copy_input *in, size_t n);
/* The length up to the next line end, from `from` on; its whole length when the text ends before. */
enum kl_rc kl_copy_line_end(struct kl_copy_input *in, size_t from, size_t *ret, struct kl_err *err);

/* ---- rows ---- */
#define KL_COPY_ROW_MAX ((size_t)16 << 20)
#define KL_COPY_CELLS_MAX 10000 /* of a row without names; many more than a table has columns */

enum kl_copy_kind {
    KL_COPY_NULL,
    KL_COPY_ABSENT, /* the column's default */
    KL_COPY_PLAIN,
    KL_COPY_QUOTED, /* a text in any case */
};
struct kl_copy_cell {
    enum kl_copy_kind kind;
    struct kl_slice text;
};
struct kl_copy_column {
    char *name;          /* in the file */
    char *target;        /* in the table, when that is another one, else NULL */
    struct kl_type type; /* NULL: not known yet */
    bool not_null, key;
};
struct kl_copy_columns {
    struct kl_copy_column *all;
    size_t n, cap;
    bool versioned; /* of a table, whose rows have a _seq */
};
void kl_copy_add_column(struct kl_copy_columns *c, struct kl_slice name, struct kl_type type, bool not_null);
void kl_copy_columns_free(struct kl_copy_columns *c);
/* SIZE_MAX: there is none. `hint`: where it probably is. */
size_t kl_copy_find_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint);
/* The same, where "Order Date" means order_date. */
size_t kl_copy_match_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint);
/* What a column is called whose name in a file is this one: order_date. Without letters: column_3. */
char *kl_copy_column_name(struct kl_slice name, size_t place);

/* Borrowed until the next one is read. */
struct kl_copy_row {
    struct kl_copy_cell *cells; /* one for each column */
    const char *fault;          /* why it cannot be read; NULL: it can */
    uint64_t line;              /* where it begins, from 1; in Parquet, which row it is */
    struct kl_slice raw;        /* as it stands in the file, without its line end */
};

struct kl_copy_reader {
    struct kl_copy_input *in;
    enum kl_copy_format format;
    char delimiter;                /* 0: whichever the first line has most of */
    char quote;                    /* CSV */
    const char *null_text;         /* what a cell without quotes has for NULL */
    struct kl_copy_columns *names; /* with types, once they are known */
    bool learns;                   /* JSON: a name that is new is another column */
    struct kl_map places;          /* JSON, unless it learns: of `names`, from 1 on, by name and by plain name */
    bool whole;                    /* rows are wanted as they stand: they have no cells, and few faults */
    struct kl_copy_seen {
        size_t at, first_line, depth; /* depth: in CSV the quotes so far */
        bool quoted;
    } seen; /* of a row whose end has not come: what was looked through already */
    struct kl_copy_cell *cells;
    size_t n_cells, cap_cells;
    struct kl_arena arena; /* for cells that are not borrowed from the file */
    char reason[256];
};
void kl_copy_reader_init(struct kl_copy_reader *r, struct kl_copy_input *in, enum kl_copy_format format);
void kl_copy_reader_deinit(struct kl_copy_reader *r);
/* KL_E_END: there are no more. KL_E_AGAIN: see kl_copy_more. */
enum kl_rc kl_copy_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* The names in the first line of a CSV file, into r->names. */
enum kl_rc kl_copy_csv_header(struct kl_copy_reader *r, struct kl_err *err);
enum kl_rc kl_copy_csv_delimiter(struct kl_copy_reader *r, struct kl_err *err);
/* A value as the text format has it; not NULL, which is \N. */
void kl_copy_put_text(struct kl_buf *out, struct kl_slice text, char delimiter);

/* ---- type inference (digits.c) ---- */
/* Returns false if reading the string as a BIGINT, DOUBLE or temporal type would round it or overflow. Returns true for
 * other types and for strings that are not numbers. */
bool kl_copy_keeps_digits(uint8_t type, struct kl_slice text);
/* Counts the digits that a DECIMAL needs before and after the point. Returns false if the string is not a number. */
bool kl_copy_count_digits(struct kl_slice text, int64_t *ret_whole, int64_t *ret_scale);

/* ---- inside copy/ ---- */
void kl_copy__decode(struct kl_copy_input *in, struct kl_slice piece);
void kl_copy__decoder_free(struct kl_copy_decoder *d);
/* Sets the input's line_end, before anything else is read. KL_E_AGAIN: see kl_copy_more. */
enum kl_rc kl_copy__find_line_end(struct kl_copy_reader *r, struct kl_err *err);
/* The next cell of the row. Why it cannot have one more; NULL: it has. */
const char *kl_copy__add_cell(struct kl_copy_reader *r, struct kl_copy_cell cell);
/* Why its cells are no row; NULL: they are one. */
const char *kl_copy__check_count(struct kl_copy_reader *r);
enum kl_rc kl_copy__csv_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
enum kl_rc kl_copy__text_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* JSON lines, and objects in an array or one after the other */
enum kl_rc kl_copy__json_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);

#endif
