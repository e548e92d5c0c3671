/* Access to the files in storages that one statement reads or writes, through read_parquet(STORAGE ..), similar
 * functions, or COPY .. TO STORAGE. All functions run in the query pool and may block. */
#ifndef KL_REQUEST_DATA_FILES_H
#define KL_REQUEST_DATA_FILES_H

#include "object_store/object_store.h"
#include "duckdb/api.h"
#include "request/run.h"
#include "request/spool.h"

/* ---- resolving paths to files (data_paths.c) ---- */

#define KL__DATA_PATH_BYTES (KL_OBJECT_STORE_PATH_MAX + 1)
#define KL__DATA_FILES_MAX 1000 /* maximum number of files that one statement can read */
/* A storage file that is available locally, either through a symbolic link or as a temporary copy. */
struct kl__data_file {
    char *path;                     /* path of the file within its storage */
    char *name;                     /* local path of the link or copy, which is passed to DuckDB */
    int fd;                         /* descriptor that the link points to, or -1 for a copy */
    const char *extension;          /* file extension, such as ".csv" */
    const char *compression_suffix; /* compression suffix: ".gz", ".zst" or "" */
};
struct kl__data_list {
    struct kl__data_file *all;
    size_t n, cap;
    uint64_t copied; /* total number of bytes copied from remote storages */
};
/* Converts a path from a statement to the form that storages use. Returns KL_E_INVALID_INPUT if the path is invalid,
 * contains a wildcard, or is reserved for the server's own files. */
enum kl_rc kl__data_path(const struct kl_engine *e, const char *storage_id, struct kl_slice input,
    char ret[KL__DATA_PATH_BYTES], struct kl_err *err);
/* Adds the files that a path or pattern names to the list, and makes them available in a local directory. They are
 * named 0.csv, 1.csv and so on, after their positions in the list. */
enum kl_rc kl__data_add(struct kl__run *r, const struct kl_plan_file *file, struct kl_slice path, const char *dir,
    struct kl__data_list *list, struct kl_err *err);
/* Removes the links and copies, closes their file descriptors, and frees and empties the list. */
void kl__data_list_deinit(struct kl__data_list *l);

/* ---- the files of a request, as tables (data_files.c) ---- */

/* Provides kl_sql_ctx.files for a statement with these parameters. */
struct kl__file_describer {
    struct kl_file_describer base;
    struct kl__run *run;
    const struct kl_exec_part *part;
};
/* Implements kl_file_describer.describe. The files stay open until kl__data_files_close. */
enum kl_rc kl__data_files_describe(struct kl_file_describer *d, const struct kl_plan_file *file, struct kl_table **ret,
    const struct kl_sink_col **ret_cols, struct kl_err *err);
/* Frees the DuckDB instance and deletes the temporary directory, if they exist. Later calls open them again. */
void kl__data_files_close(struct kl__run *r);
/* Releases the files that a query has read. Closes everything, unless kl__data_files_begin_output was called. */
void kl__data_files_end_read(struct kl__run *r);
/* Closes the files, and frees their tables. May be called on any thread. */
void kl__data_files_free(struct kl__run *r);

/* Opens a source for columns of a table of data files. Returns KL_E_STALE_PLAN if the files now have other columns. */
enum kl_rc kl__data_files_scan(struct kl__run *r, const struct kl_table *t, const struct kl_scan *scan,
    struct kl_source **ret, struct kl_err *err);
/* Rewrites *sql in the arena so that the plan's scans of data files read them directly. Fails as a scan does. */
enum kl_rc kl__data_files_rewrite_sql(struct kl__run *r, const struct kl_plan_duck *plan, struct kl_arena *arena,
    struct kl_slice *sql, struct kl_err *err);
/* Creates a spool that counts against the statement's limits, and is encrypted if the database is. */
enum kl_rc kl__data_files_spool(
    struct kl__run *r, const struct kl_sink_col *cols, size_t n, struct kl__spool **ret, struct kl_err *err);
/* Returns the temporary directory, which is the only one that kl__data_files_run can access. The directory and the
 * instance remain until kl__data_files_close. */
enum kl_rc kl__data_files_begin_output(struct kl__run *r, const char **ret, struct kl_err *err);
/* Runs a query in the request's own DuckDB instance. Its plan_id is ignored. Errors name files by their storage
 * paths. */
enum kl_rc kl__data_files_run(struct kl__run *r, struct kl_duckdb_query q, struct kl_sink *sink, struct kl_err *err);

#endif
