/* Parses rows from text files in CSV, TSV, JSON and PostgreSQL's text format, for COPY on the server and for `kalam
 * import`.
 *
 *     bytes, in chunks of any size --> rows of cells
 *
 * Nothing here is inferred from the content, except for the line terminator. import.h has the forgiving reader.
 *
 * A caller that reads a file sets kl_copy_input.read, and the input then fetches more data as needed. A caller that
 * receives chunks adds them with kl_copy_add, and gets KL_E_AGAIN if the next row is still incomplete. */
#ifndef KL_COPY_H
#define KL_COPY_H

#include "base/map.h"
#include "types/types.h"

/* File formats. Parquet is only listed here; DuckDB reads it. */
enum kl_copy_format { KL_COPY_CSV, KL_COPY_TSV, KL_COPY_JSON, KL_COPY_JSONL, KL_COPY_PARQUET, KL_COPY_TEXT };

/* ---- buffered sequential input (input.c) ---- */
struct kl_copy_decoder;
struct kl_copy_input {
    const char *name; /* name of the input, for error messages */
    char *data;       /* the buffer; unconsumed input starts at offset `at` */
    size_t at, len, cap;
    bool ended;                      /* no more input will arrive */
    uint64_t line;                   /* 1-based line number at `at` */
    uint64_t passed;                 /* number of bytes of the file that precede `data` */
    char line_end;                   /* LF, or CR if lines end with CR alone; 0 until it is detected */
    struct kl_copy_decoder *decoder; /* converts the input of kl_copy_add to UTF-8; NULL if it already is */
    /* Appends more data after `len`, or sets `ended`. NULL if data arrives through kl_copy_add. */
    enum kl_rc (*read)(struct kl_copy_input *in, struct kl_err *err);
};
/* Initializes an input that reads a string as if it were the rest of a file, starting at line number `line`. The string
 * is borrowed. */
void kl_copy_open_text(struct kl_slice text, const char *name, uint64_t line, struct kl_copy_input *ret);
/* Frees the buffer and the decoder of an input. */
void kl_copy_input_deinit(struct kl_copy_input *in);
/* Makes space for n more bytes after `len`. Discards consumed input. Pointers into the buffer become invalid. */
void kl_copy_reserve(struct kl_copy_input *in, size_t n);
/* Appends a chunk of input, and converts it to UTF-8 if an encoding is set. */
void kl_copy_add(struct kl_copy_input *in, struct kl_slice chunk);
/* Maps an encoding name such as WIN1252 to iconv's name, which is a constant string, or to NULL for UTF-8. Returns
 * KL_E_INVALID_INPUT for an unknown name. Defined in decode.c. */
enum kl_rc kl_copy_encoding(struct kl_slice name, const char **ret, struct kl_err *err);
/* Returns the encoding that a byte order mark at the start of a file names, which is "UTF16", or NULL for UTF-8.
 * Returns `otherwise` if there is no mark. */
const char *kl_copy_marked_encoding(struct kl_slice start, const char *otherwise);
/* Sets the encoding of all input that is added from now on. `encoding` is a result of kl_copy_encoding. */
enum kl_rc kl_copy_decode_from(struct kl_copy_input *in, const char *encoding, struct kl_err *err);
/* Skips a UTF-8 byte order mark at the start of the input. */
void kl_copy_skip_bom(struct kl_copy_input *in);
/* Reads more input. Returns KL_E_END at the end of the input, or KL_E_AGAIN if the caller must add more with
 * kl_copy_add. */
enum kl_rc kl_copy_more(struct kl_copy_input *in, struct kl_err *err);
/* Consumes n bytes, and updates the line number. */
void kl_copy_consume(struct kl_copy_input *in, size_t n);
/* Finds the first line terminator at or after offset `from`, and stores its offset in *ret. Both offsets are relative
 * to `at`. If the input ends first, stores the remaining length. Reads more input as needed. */
enum kl_rc kl_copy_line_end(struct kl_copy_input *in, size_t from, size_t *ret, struct kl_err *err);

/* ---- rows ---- */
#define KL_COPY_ROW_MAX ((size_t)64 << 20) /* of text, which can be several times as long as the stored row */
#define KL_COPY_CELLS_MAX 10000 /* maximum number of cells in a CSV or text row; far more than a table has columns */

enum kl_copy_kind {
    KL_COPY_NULL,
    KL_COPY_ABSENT, /* no value was given, so the column's default applies */
    KL_COPY_PLAIN,
    KL_COPY_QUOTED, /* quoted in the file, so always a string */
};
struct kl_copy_cell {
    enum kl_copy_kind kind;
    struct kl_slice text;
};
struct kl_copy_column {
    char *name;
    struct kl_type type; /* KL_T_NULL if the type is not known yet */
    bool not_null, key;
};
struct kl_copy_columns {
    struct kl_copy_column *all;
    size_t n, cap;
    bool versioned; /* the columns belong to a table whose rows have a _seq */
};
/* Appends a column with a copy of `name`. */
void kl_copy_add_column(struct kl_copy_columns *c, struct kl_slice name, struct kl_type type, bool not_null);
/* Frees the columns and their names, and leaves the list empty. */
void kl_copy_columns_free(struct kl_copy_columns *c);
/* Returns the index of the column with exactly this name, or SIZE_MAX. The search starts at index `hint`. */
size_t kl_copy_find_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint);
/* Adds the names of the columns to an empty map, for kl_copy_match_column. */
void kl_copy_index_columns(const struct kl_copy_columns *c, struct kl_map *index);
/* Returns the index of the column that a name at this position of a file matches, or SIZE_MAX. An exact match has
 * precedence. Otherwise case, spaces and punctuation are ignored, so "Order Date" and orderDate match order_date. */
size_t kl_copy_match_column(const struct kl_map *index, struct kl_slice name, size_t position);
/* Converts a name from a file to a column name, such as order_date. It has at most 63 bytes. A name without letters
 * or digits becomes column_N, where N is position + 1. The caller frees the result. */
char *kl_copy_column_name(struct kl_slice name, size_t position);

/* One parsed row. Its contents are valid until the next row is read. */
struct kl_copy_row {
    struct kl_copy_cell *cells;   /* one cell per column */
    const char *fault;            /* the reason why the row is invalid, or NULL if it is valid */
    enum kl_sqlstate fault_state; /* the condition that corresponds to `fault` */
    uint64_t line;                /* 1-based line on which the row starts; for Parquet, the row number */
    struct kl_slice raw;          /* the row's original text, without the line terminator */
};

struct kl_copy_reader {
    struct kl_copy_input *in;
    enum kl_copy_format format;
    char delimiter;
    char quote;                    /* quote character for CSV */
    const char *null_text;         /* the unquoted text that represents NULL */
    bool has_loose_quotes;         /* quotes are special only if they enclose a whole field (loose_csv.c) */
    bool skips_spaces;             /* with loose quotes: spaces after a delimiter are not part of the field */
    uint64_t unclosed_until;       /* with loose quotes: the offset in the file up to which no quoted field is closed */
    struct kl_copy_columns *names; /* the columns, with their types once these are known */
    bool is_forgiving;     /* import.h converts the numbers for times, and MongoDB's wrappers in JSON are removed */
    bool replaces_invalid; /* see kl_copy_layout */
    /* The next six fields are for JSON. */
    const char *array;           /* path of the member that contains the rows, such as "data.messages", or NULL */
    bool discovers_columns;      /* each unknown key adds a column */
    bool skips_unknown;          /* keys that match no column are ignored */
    struct kl_map column_index;  /* see kl_copy_index_columns */
    struct kl_map aliases;       /* see kl_copy__add_alias */
    struct kl_copy_nesting {     /* the position in the structure around the rows (json_rows.c) */
        size_t depth, n_matched; /* open brackets outside the array of rows; objects on the path to it */
        bool in_array, follows_row, has_array, in_string, is_escaped;
    } nesting;
    bool raw_only; /* return only the raw text of rows, without cells and with few checks */
    struct kl_copy_seen {
        /* `depth` is the nesting level in JSON, and the number of quote characters seen so far in CSV. */
        size_t at, first_line, depth;
        bool quoted;
    } seen; /* scan progress within an incomplete row, to avoid rescanning it */
    struct kl_copy_cell *cells;
    size_t n_cells, cap_cells;
    struct kl_arena arena; /* holds the cells that cannot borrow from the input */
    char reason[256];
};
/* Initializes a reader with the default options of the format. The reader borrows `in`. */
void kl_copy_reader_init(struct kl_copy_reader *r, struct kl_copy_input *in, enum kl_copy_format format);
/* Frees the memory of a reader, but not its input or column list. */
void kl_copy_reader_deinit(struct kl_copy_reader *r);
/* Reads the next row. Returns KL_E_END after the last row, and KL_E_AGAIN if more input must be added. A malformed row
 * is returned with `fault` set. */
enum kl_rc kl_copy_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err);
/* Reads the header line of a CSV file, appends its column names to r->names, and sets *ret_raw to its text. */
enum kl_rc kl_copy_csv_header(struct kl_copy_reader *r, struct kl_slice *ret_raw, struct kl_err *err);
/* Appends a non-NULL value, escaped for PostgreSQL's text format. The caller writes NULL as \N. */
void kl_copy_put_text(struct kl_buf *out, struct kl_slice text, char delimiter);

#endif
