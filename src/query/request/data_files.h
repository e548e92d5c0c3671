/* Access to the files in storages that one statement reads or writes, through read_parquet(STORAGE ..), similar
 * functions, or COPY .. TO STORAGE. All functions run in the query pool and may block. */
#ifndef KL_QUERY_REQUEST_DATA_FILES_H
#define KL_QUERY_REQUEST_DATA_FILES_H

#include "blob/blob.h"
#include "query/request/run.h"

/* ---- resolving paths to files (data_paths.c) ---- */

#define KL__DATA_PATH_BYTES (KL_BLOB_PATH_MAX + 1)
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
/* Frees the list and closes its file descriptors. Does not remove the links and copies. */
void kl__data_list_deinit(struct kl__data_list *l);

/* ---- a DuckDB instance that can access only these files (data_files.c) ---- */

/* Fetches the files that b's plan reads and creates a DuckDB instance for them. The plan must be a KL_PLAN_DUCK plan.
 * The caller releases *ret with kl__data_files_close. */
enum kl_rc kl__data_files_open(
    struct kl__run *r, const struct kl_bound *b, struct kl__data_files **ret, struct kl_err *err);
/* Frees the DuckDB instance and deletes the temporary directory. Accepts NULL. */
void kl__data_files_close(struct kl__data_files *f);
/* Returns the path of the temporary directory, which is deleted with its contents when f is closed. */
const char *kl__data_files_dir(const struct kl__data_files *f);
/* Sets the SQL text that is placed before and after the query in later runs. Both strings are borrowed. */
void kl__data_files_wrap(struct kl__data_files *f, const char *before, const char *after);
/* Rewrites *sql in the arena so that it reads the fetched files. Also returns the DuckDB instance on which to run it,
 * and a new plan ID for that instance. */
enum kl_rc kl__data_files_rewrite_sql(struct kl__data_files *f, struct kl_arena *arena, struct kl_slice *sql,
    struct kl_duck **ret, uint64_t *ret_id, struct kl_err *err);
/* Translates an error from the DuckDB instance, replacing local file names with the storage paths that the user knows.
 * Returns the resulting error code. */
enum kl_rc kl__data_files_translate_error(const struct kl__data_files *f, enum kl_rc rc, struct kl_err *err);

#endif
