/* The analytical executor: DuckDB in memory, one instance a worker thread, fed by our own scans,
 * locked. The only folder that includes duckdb.h. The library is loaded with dlopen at the first
 * kl_duck_new, so that a server that never needs it never pays.
 *
 * Isolation: a query can read nothing but its scans. SQL reaches this folder only printed by the
 * binder; on top of that the instance has external access disabled, extension loading off,
 * configuration locked and no persistent storage. An instance that is made for files (folders) is
 * for statements of the server's own. */
#ifndef KL_DUCK_H
#define KL_DUCK_H

#include "os/os.h"
#include "types/rows.h"

#define KL_DUCK_MAX_SCANS 256 /* tables of one statement */
#define KL_DUCK_MAX_COLS 1100 /* columns of one table */

struct kl_session; /* auth/auth.h */
struct kl_duck;    /* one thread at a time */
struct kl_duck_query;

/* A scalar function of the native executor under a name of its own ("kl_n_lpad_tit"). TEXT, FILE
 * and JSON arguments arrive as VARCHAR. run: no argument is NULL unless takes_null; ret comes preset
 * to NULL; results may borrow from the arena and the arguments. query: the running one, NULL while
 * a statement is only being prepared. */
#define KL_DUCK_NATIVE_ARGS 64
#define KL_DUCK_NATIVE_BYTES ((size_t)64 << 20) /* for the cells of one call */
struct kl_duck_native {
    const char *name;
    struct kl_type args[8];
    size_t n_args;
    struct kl_type result;
    bool repeats; /* the last argument, any number of times */
    bool takes_null, is_volatile;
    enum kl_rc (*run)(const struct kl_duck_native *f, const struct kl_duck_query *query, const struct kl_val *args,
        size_t n, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    const void *self;
};

struct kl_duck_options {
    size_t memory_bytes;                  /* 0: 512 MiB */
    const char *temp_dir;                 /* for spilling; NULL: no spilling */
    size_t max_prepared;                  /* 0: 256 */
    const struct kl_duck_native *natives; /* outlive every instance */
    size_t n_natives;
    /* Absolute, without '..' and without '/' at the end. Statements may read and write files below
     * them and no others; none: no files at all. Outlive the instance. */
    const char *const *folders;
    size_t n_folders;
    bool copies; /* with folders: its statements only copy rows into files, so nothing is optimized */
    /* Joins run in the order in which they are written. The way to a better one takes time by the fourth power of their
     * number, and does not look whether it is to stop. */
    bool joins_as_written;
    /* What stands several times in a query is computed each time. To find it takes time by the cube of the depth of
     * expressions, and nothing stops that either. Else such a query would take up to three times as long. */
    bool deep_expressions;
    /* COPY may limit the bytes of a row group. DuckDB promises no order then; one thread keeps it all the same. */
    bool groups_by_bytes;
};
enum kl_rc kl_duck_new(const struct kl_duck_options *options, struct kl_duck **ret, struct kl_err *err);
void kl_duck_free(struct kl_duck *d);
uint64_t kl_duck_memory_bytes(void); /* of all instances, with what their allocator keeps; 0: not known. Any thread */
/* The thread that ends queries at their deadline lives while there is an instance, and has the
 * priority of whoever made the first. Between these two it lives in any case. */
void kl_duck_watch_start(void);
void kl_duck_watch_stop(void);

/* Table n of a query, called kl_scan_n() in its text. */
struct kl_duck_scan {
    const struct kl_sink_col *cols;
    size_t n_cols;
};
struct kl_duck_query {
    /* Same id: same text, scans and parameter types; the prepared statement is kept. 0: it is not;
     * it has no parameters, and its result is held in memory. */
    uint64_t plan_id;
    struct kl_slice sql;
    const struct kl_duck_scan *scans;
    size_t n_scans;
    /* Opens scan n for this execution. Row slot i is column needed[i] of the scan: only what the
     * query reads. Asked again for the same scan when the statement is recursive; every source is
     * closed before kl_duck_run returns. */
    enum kl_rc (*open)(
        void *ctx, size_t scan, const unsigned *needed, size_t n_needed, struct kl_source **ret, struct kl_err *err);
    /* Answers a function of PostgreSQL's catalog, for the native function that stands for them all; may be NULL. */
    enum kl_rc (*call_catalog)(
        void *ctx, const struct kl_val *args, size_t n, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
    void *ctx;
    const struct kl_val *params;
    size_t n_params;
    struct kl_until until;
    /* Pays for memory beyond the instance's limit, which DuckDB itself keeps to only where it can spill. NULL: there is
     * as much again. */
    struct kl_charge *charge;
    /* What the functions kl_current_user(), kl_current_role(), kl_now() and the id functions
     * answer: plans are shared between callers, so none of it may stand in the text. */
    struct kl_slice user, role;
    const struct kl_session *session; /* handed on to native functions; may be NULL */
    int64_t now_us, statement_us;     /* start of the transaction and of the statement, since 1970 UTC */
    struct kl_snowflake *ids;         /* NULL: kl_snowflake_id() fails */
    /* Flags of the result's columns (enum kl_col_flag); not looked at when their number differs. */
    const uint8_t *flags;
    size_t n_flags;
    /* Columns of the result as far as the caller knows them. One that comes out with the same type takes from it what
     * PostgreSQL's clients see. They are found by name unless they are all there in order. */
    const struct kl_sink_col *known;
    size_t n_known;
    bool known_in_order;
    bool no_columns;   /* the sink is told of none: it gets rows to count */
    bool columns_only; /* the sink's `begin` refuses the result: nothing is computed, unless plan_id is 0 */
};
/* Runs to the end; rows go to the sink with the types of types.h. DuckDB's errors become ours:
 * KL_E_EXEC with its message cleaned of internals (no kl_scan_n, no file names), conversion and
 * overflow KL_E_TYPE, memory KL_E_TOO_LARGE. With folders a file's trouble is KL_E_IO, and says
 * which file. */
enum kl_rc kl_duck_run(struct kl_duck *d, const struct kl_duck_query *q, struct kl_sink *sink, struct kl_err *err);

/* Refuses Parquet files with decimals that no value of ours holds. files: as the argument of read_parquet(). */
enum kl_rc kl_duck_check_decimals(
    struct kl_duck *d, struct kl_slice files, const struct kl_until *until, struct kl_err *err);

/* What DuckDB would call a type of ours in SQL ("BIGINT", "TIMESTAMPTZ", "FLOAT[384]"): for the
 * printer. */
void kl_duck_type_name(struct kl_type t, struct kl_buf *out);
/* A type that only our instances know, where it has a name like kl_inet. */
bool kl_duck_lacks(uint8_t type);
/* The SELECT behind COPY for the rows of a scan of these columns, the only one of its query. Embeddings become lists:
 * of an array that is NULL DuckDB writes levels that no other reader of Parquet takes. for_others: what DuckDB lacks
 * becomes text. */
void kl_duck_copy_select(const struct kl_sink_col *cols, size_t n, bool for_others, struct kl_buf *out);

#endif
