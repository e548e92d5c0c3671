/* Transfer of rows between files and tables, for `kalam import`, `kalam export` and \copy.
 *
 *     file --> raw rows (copy/copy.h) --> COPY requests of a few megabytes each (load.c)
 *
 * The server parses the values. `kalam import` first surveys its files (copy/import.h), and \copy infers nothing. */
#ifndef KL_CLI_COPY_INTERNAL_H
#define KL_CLI_COPY_INTERNAL_H

#include "cli/copy/arrow.h"
#include "cli/snapshot.h"
#include "copy/import.h"
#include "types/rows.h"

/* Returns the name of a file, or a URL without its query and fragment (arguments.c). */
struct kl_slice kl_copy__path_of(const char *file);

/* ---- sequential file input (input.c) ---- */
struct kl_copy_file {
    struct kl_copy_input in;
    int fd;
    struct gzFile_s *gz;  /* zlib stream that reads fd; NULL if fd is read directly */
    int64_t size;         /* file size in bytes; -1 if unknown */
    int64_t modified_ns;  /* the time of modification; 0 if unknown */
    char *chunk;          /* buffer for the most recent read, before conversion to UTF-8 */
    const char *encoding; /* name of the encoding, which a byte order mark overrides; NULL for UTF-8 */
    bool has_mark;
    uint64_t n_read;                   /* number of bytes read so far, after decompression */
    struct kl_copy_download *download; /* download that writes to fd; NULL if there is none or it has finished */
    /* Optional callback, called when a pipe or download delivers no data for 200 ms. */
    enum kl_rc (*idle)(void *ctx, struct kl_err *err);
    void *ctx;
};
/* Opens a file, a URL or "-" (standard input) and reads the first chunk. `encoding` is a name such as WIN1252, or NULL
 * for UTF-8. The caller must call kl_copy__close, even after a failure. */
enum kl_rc kl_copy__open(const char *path, const char *encoding, struct kl_copy_file *ret, struct kl_err *err);
/* Returns true if a pipe or download delivers no data for 200 ms. */
bool kl_copy__is_paused(const struct kl_copy_file *f);
/* Closes the file, waits for its download thread if it has one, and frees its buffers. */
void kl_copy__close(struct kl_copy_file *f);
/* Copies the whole input at `path` into an unlinked temporary file, which is deleted when the caller closes *ret_fd. */
enum kl_rc kl_copy__spool(const char *path, int *ret_fd, struct kl_err *err);
/* Returns the percentage of the file that has been read, or -1 if the file size is unknown. */
int kl_copy__percent(const struct kl_copy_file *f);

/* Starts downloading a URL on a background thread (url.c). The caller reads the body from *ret_fd, closes that
 * descriptor, and must call kl_copy__download_end. */
enum kl_rc kl_copy__download(const char *url, int *ret_fd, struct kl_copy_download **ret, struct kl_err *err);
/* Waits for the download thread and frees the download. Returns the error that cut the download short, if any. If
 * `err` is NULL, cancels the download first. */
enum kl_rc kl_copy__download_end(struct kl_copy_download *d, struct kl_err *err);

/* ---- Parquet files, which DuckDB reads and writes (parquet.c) ---- */
struct kl_copy_parquet {
    const char *name;                     /* the path, unless there is a temporary copy */
    int spool_fd;                         /* temporary copy of the data from a pipe or URL; -1 if there is none */
    struct kl_copy_columns columns;       /* the file's columns */
    struct kl_copy_parquet_field *fields; /* one for each column */
    char *index_name;                     /* a named index of pandas that is not among the columns, or NULL */
};
/* Reads the columns of the file. The caller must call kl_copy__parquet_close, even after a failure. */
enum kl_rc kl_copy__parquet_open(struct kl_copy_parquet *p, struct kl_err *err);
/* Closes the temporary copy, and frees the columns. */
void kl_copy__parquet_close(struct kl_copy_parquet *p);
/* Assigns field i to a column. Fails if that column would give the values another meaning. */
enum kl_rc kl_copy__parquet_assign(
    struct kl_copy_parquet *p, size_t i, const struct kl_copy_column *column, struct kl_err *err);
/* Passes each row to a callback, as a line of CSV without cells. */
enum kl_rc kl_copy__parquet_read(const struct kl_copy_parquet *p,
    enum kl_rc (*row)(void *ctx, const struct kl_copy_row *row, struct kl_err *err), void *ctx, struct kl_err *err);
/* Writes `rows` to a Parquet file. Each slot of a row corresponds to one entry of `cols`. The caller keeps ownership of
 * `rows`. */
enum kl_rc kl_copy__parquet_write(
    const char *path, const struct kl_sink_col *cols, size_t n, struct kl_source *rows, struct kl_err *err);

/* ---- tables (table.c) ---- */
/* Parses a table reference such as "chat.messages (id, body) WHERE …". Returns the table name as written in *ret_name,
 * adds the column names to `list`, and returns the remaining text in *rest. Both slices point into `text`. */
enum kl_rc kl_copy__table_parse(struct kl_slice text, struct kl_slice *ret_name, struct kl_copy_columns *list,
    struct kl_slice *rest, struct kl_err *err);
/* Returns the namespace part of a qualified table name if that namespace does not exist on the server. Otherwise
 * returns an empty slice. */
struct kl_slice kl_copy__missing_namespace(struct kl_cli *cli, struct kl_slice table);
/* Runs one statement like kl_cli__query. If `owner` is not NULL, the statement runs as that user. `snapshot`
 * may be NULL. */
enum kl_rc kl_copy__query(struct kl_cli *cli, struct kl_cli_snapshot *snapshot, const char *owner, struct kl_slice sql,
    struct kl_reply *ret, struct kl_err *err);
/* Copies the message and the hint of a failed reply to `err`, and returns KL_E_EXEC. */
kl_failure kl_copy__fail(const struct kl_reply *reply, struct kl_err *err);
/* Adds the columns of a result schema to `to`, except for _seq and _deleted. Sets to->versioned if there is a _seq. */
void kl_copy__add_schema(struct kl_copy_columns *to, const json_t *schema);
/* Adds the user-visible columns of a table to `to`. If the table does not exist, returns KL_OK and sets *ret_found to
 * false. */
enum kl_rc kl_copy__read_table(struct kl_cli *cli, const char *owner, struct kl_slice name, struct kl_copy_columns *to,
    bool *ret_found, struct kl_err *err);

/* Returns the order for these columns of a table that references itself, or NULL if the rows need none. */
struct kl_copy_order *kl_copy__read_order(
    struct kl_cli *cli, struct kl_slice table, const struct kl_copy_columns *columns);

#define KL_COPY_TEXT_MAX (4 * KL_COPY_ROW_MAX) /* limit for the text form of one stored value, in bytes */

/* A cursor over rows fetched from the server (pages.c). Before opening it, the caller sets `cli`, `owner`, and
 * either `query`, or `table` with the optional `where` and `columns`. */
struct kl_copy_pages {
    struct kl_cli *cli;
    const char *owner;
    bool all_users;    /* reads the pages with EXECUTE AS ALL USERS; `where` must then select one user */
    bool adds_user;    /* with all_users, pages through the rows of all users instead, and returns _user as a column */
    bool accepts_text; /* a row that exceeds the limit of a response is returned with its long values as strings */
    struct kl_slice query;
    struct kl_slice table, where;   /* `where` is the filter condition, or empty */
    struct kl_copy_columns columns; /* columns of the returned rows; leave empty to select all of them */
    struct kl_copy_columns keys;    /* columns used for keyset pagination; if empty, there is only one page */
    struct kl_buf last;             /* key of the last row fetched, as SQL literals: '1', 'a' */
    struct kl_reply page;
    const json_t *rows;
    size_t at, page_rows;
    bool ended;
    bool has_overflowed;              /* a page has exceeded the limit of a response, so pages grow slowly */
    struct kl_cli_snapshot *snapshot; /* optional; without it, a table of several pages is read at `own_snapshot` */
    struct kl_cli_snapshot own_snapshot;
    uint64_t n_rows; /* number of rows returned to the caller */
};
/* Opens the cursor on p->table and fetches the first page. Returns KL_E_NOT_FOUND if the table does not exist. */
enum kl_rc kl_copy__open_table(struct kl_copy_pages *p, struct kl_err *err);
/* Opens the cursor on p->query and fetches all of its rows. Fails unless the query is a single statement that returns
 * rows. */
enum kl_rc kl_copy__open_query(struct kl_copy_pages *p, struct kl_err *err);
/* Returns the next row, which is valid until the next call, or KL_E_END after the last row. The row starts with
 * p->columns, and may have key columns after them. */
enum kl_rc kl_copy__next_row(struct kl_copy_pages *p, const json_t **ret, struct kl_err *err);
/* Frees the cursor's resources. It is safe to call this after a failed open. */
void kl_copy__close_pages(struct kl_copy_pages *p);

/* ---- data that an administrator's export would omit (omissions.c) ---- */
/* Sets *ret to true if the caller has the role dba or system. */
enum kl_rc kl_copy__is_admin(struct kl_cli *cli, bool *ret, struct kl_err *err);
/* Sets *ret to the name of a USER table that the query reads only for the caller, although other users have rows in it,
 * or to NULL. The caller must be an administrator, and frees *ret. */
enum kl_rc kl_copy__find_other_users(struct kl_cli *cli, struct kl_slice query, char **ret, struct kl_err *err);
/* Sets *ret to true if any user has a row in the table that references stored content of `type`, which is
 * KL_T_FILE or KL_T_DOCUMENT. */
enum kl_rc kl_copy__table_has_content(
    struct kl_cli *cli, const char *table, uint8_t type, bool *ret, struct kl_err *err);
/* Returns true if a cell references a stored file, rather than one that an earlier dump has detached. */
bool kl_copy__is_stored_file(const json_t *cell, struct kl_type type);

/* ---- sending rows to the server (load.c) ---- */
struct kl_load;
struct kl_load_options {
    struct kl_cli *cli;
    const char *sql; /* COPY ... FROM STDIN statement, with a REJECT_LIMIT so that invalid rows are skipped */
    char line_end;   /* the character that ends each row in a request */
    const struct kl_copy_file *file; /* source of the rows, used to report progress */
    /* Idempotency key of the import, under which the server skips rows that it has already processed. If the key is
     * NULL, a request whose response was lost is not retried. */
    const char *id;
    unsigned max_rejected; /* number of rejected rows at which the import is aborted */
    /* Callback for each rejected row. It runs on the sender thread. */
    void (*on_reject)(void *ctx, uint64_t line, struct kl_slice raw, const char *sqlstate, const char *reason);
    void *ctx;
};
#define KL_LOAD_REJECTED_MAX 1000 /* the default of max_rejected, and the most that the server accepts */
/* Creates a loader and starts its sender thread. The strings and the file in `options` must outlive the loader, which
 * the caller frees with kl_load_end. */
struct kl_load *kl_load_start(const struct kl_load_options *options);
/* Queues the text of one row. A row with a fault is rejected in its turn. Blocks if the current batch is full and the
 * previous one is still being sent. An error means that the import has failed. */
enum kl_rc kl_load_row(struct kl_load *l, const struct kl_copy_row *row, struct kl_err *err);
/* Passes the queued rows to the sender thread without waiting for a full batch. Used when the input stalls. */
enum kl_rc kl_load_flush(struct kl_load *l, struct kl_err *err);
uint64_t kl_load_row_count(struct kl_load *l); /* Returns the number of rows that the server has imported so far. */
/* Sends the remaining rows unless `stop` is set, waits for the sender thread, and frees the loader. Sets *ret_rows to
 * the number of imported rows, even on failure. */
enum kl_rc kl_load_end(struct kl_load *l, bool stop, uint64_t *ret_rows, struct kl_err *err);

/* ---- the file of rejected rows (rejected.c) ---- */
/* Has the head and the encoding of its source, so that the same command can import it. The caller sets the first four
 * fields, and zeroes the others. */
struct kl_copy_rejected {
    const struct kl_copy_file *source;
    enum kl_copy_format format;
    const struct kl_copy_layout *layout; /* NULL for \copy */
    struct kl_buf head;                  /* the text that precedes the rows in the source */
    char *path;
    FILE *file;
    void *encoder; /* an iconv_t, or NULL for UTF-8 */
    uint64_t n_rows;
};
/* Appends a row to the file, which is created on first use. */
void kl_copy__rejected_add(struct kl_copy_rejected *r, struct kl_slice raw);
/* Completes the file, reports its number of rows on standard error, and frees r. */
void kl_copy__rejected_end(struct kl_copy_rejected *r);
/* If the files have rejected rows, adds the decisions of the import that rejected them to the layout. */
enum kl_rc kl_copy__rejected_decisions(
    const struct kl_copy_options *o, struct kl_copy_layout *l, struct kl_arena *arena, struct kl_err *err);

/* ---- sending the files of one command (transfer.c) ---- */
/* The caller sets the first two fields, and zeroes the others. */
struct kl_copy_transfer {
    struct kl_cli *cli;
    const struct kl_copy_options *options;
    struct kl_slice table; /* as the user wrote it, without the column list */
    char id[64];           /* the id for --continue; if it is empty, the first file sets it */
    bool in_memory;        /* the target is a STREAM table */
    size_t n_files;
    uint64_t n_read, n_imported, n_rejected, n_empty;
    uint64_t n_existing; /* the rows that were rejected for a duplicate key */
    int64_t started_ms, drawn_ms;
};
/* One file to send. */
struct kl_copy_upload {
    struct kl_copy_file *file;
    struct kl_copy_reader *reader;         /* reads the file; its `names` are the columns to write */
    struct kl_copy_import *import;         /* wraps the reader; NULL for \copy */
    const struct kl_copy_parquet *parquet; /* the Parquet file whose rows are added to the input, or NULL */
    struct kl_slice head;                  /* the text that precedes the rows */
    struct kl_slice options;               /* the options of COPY that describe the rows */
    unsigned max_rejected;                 /* 0 means KL_LOAD_REJECTED_MAX */
};
/* Sets t->table, and adds the columns that the command lists and those of the table to `listed` and `table`. Fails if
 * the table does not exist, unless the options create it, in which case *ret_is_new is set. */
enum kl_rc kl_copy__open_target(struct kl_copy_transfer *t, struct kl_copy_columns *listed,
    struct kl_copy_columns *table, bool *ret_is_new, struct kl_err *err);
/* Sends all rows of a file to the server, and reports and saves those that are rejected. */
enum kl_rc kl_copy__transfer(struct kl_copy_transfer *t, const struct kl_copy_upload *u, struct kl_err *err);
/* Prints the summary of the command, or its error if `rc` is not KL_OK. Returns true if all rows were imported. */
bool kl_copy__transfer_end(struct kl_copy_transfer *t, enum kl_rc rc, struct kl_err *err);

/* ---- \copy FROM (copy_from.c) ---- */
/* Rows that are embedded in a script. If text.ptr is not NULL, they are read instead of a file. */
struct kl_copy_inline {
    struct kl_slice text;
    uint64_t line;
    const char *script; /* its name, or NULL for standard input */
};
struct kl_plan_copy;
/* Imports o->file as the validated options describe it, and reports the outcome. Returns true if all rows were
 * imported. */
bool kl_copy__from(struct kl_cli *cli, const struct kl_copy_options *o, const struct kl_plan_copy *how,
    const struct kl_copy_inline *rows);

#endif
