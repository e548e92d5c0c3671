/* Internal declarations of duckdb/. All state belongs to the thread that uses the instance, except for the watchdog's
 * list. */
#ifndef KL_DUCKDB_INTERNAL_H
#define KL_DUCKDB_INTERNAL_H

#include "base/lru.h"
#include "duckdb/api.h"
#include "types/pg_type.h"
#include "types/row_batch.h"
#include <duckdb.h>

/* ---- lib.c ---- */

/* The functions of libduckdb.so that this module uses, resolved with dlsym. For example, kl_dk.query(...) calls
 * duckdb_query(...). The types come from duckdb.h, so the compiler checks the arguments. kl_duckdb__load fills the
 * table once, and it is read-only afterwards. */
/* clang-format off */
#define KL_DK_FUNCTIONS(X)                                                                         \
    X(create_config) X(set_config) X(destroy_config) X(open_ext) X(close) X(connect) X(disconnect) X(interrupt) \
    X(free) X(query) X(destroy_result) X(result_error) X(prepare) X(destroy_prepare) X(prepare_error) \
    X(execute_prepared) X(param_logical_type) \
    X(pending_prepared_streaming) X(pending_error) X(execute_pending) X(destroy_pending) \
    X(fetch_chunk) X(column_count) X(column_name) X(column_logical_type) X(bind_null) X(bind_boolean) X(bind_int16) \
    X(bind_int32) X(bind_int64) X(bind_float) X(bind_double) X(bind_date) X(bind_time) X(bind_timestamp) \
    X(bind_timestamp_tz) X(bind_interval) X(bind_varchar_length) X(bind_blob) X(bind_decimal) X(bind_value) \
    X(create_uuid) X(create_float) X(create_array_value) X(destroy_value) X(create_logical_type) \
    X(create_decimal_type) X(create_array_type) X(destroy_logical_type) X(logical_type_set_alias) \
    X(logical_type_get_alias) X(get_type_id) X(decimal_width) X(decimal_scale) X(decimal_internal_type) \
    X(enum_internal_type) X(enum_dictionary_value) X(array_type_array_size) X(array_type_child_type) \
    X(list_type_child_type) X(map_type_key_type) X(map_type_value_type) X(struct_type_child_count) \
    X(struct_type_child_name) X(struct_type_child_type) X(data_chunk_get_size) X(data_chunk_set_size) \
    X(create_data_chunk) \
    X(data_chunk_get_column_count) X(data_chunk_get_vector) X(destroy_data_chunk) X(vector_size) X(vector_get_data) \
    X(vector_get_validity) X(vector_ensure_validity_writable) X(vector_assign_string_element_len) \
    X(array_vector_get_child) X(list_vector_get_child) X(struct_vector_get_child) X(vector_get_column_type) \
    X(from_time_tz) X(create_table_function) X(destroy_table_function) X(table_function_set_name) \
    X(table_function_set_extra_info) X(table_function_set_bind) X(table_function_set_init) \
    X(table_function_set_function) X(table_function_supports_projection_pushdown) X(register_table_function) \
    X(bind_get_extra_info) X(bind_add_result_column) X(bind_set_error) X(init_get_extra_info) X(init_set_init_data) \
    X(init_get_column_count) X(init_get_column_index) X(init_set_max_threads) X(init_set_error) \
    X(function_get_init_data) X(function_set_error) X(create_scalar_function) X(destroy_scalar_function) \
    X(scalar_function_set_name) X(scalar_function_add_parameter) X(scalar_function_set_return_type) \
    X(scalar_function_set_extra_info) X(scalar_function_set_function) X(scalar_function_get_extra_info) \
    X(scalar_function_set_error) X(register_scalar_function) X(scalar_function_set_varargs) \
    X(scalar_function_set_special_handling) X(register_logical_type) X(create_cast_function) X(destroy_cast_function) \
    X(cast_function_set_source_type) X(cast_function_set_target_type) X(cast_function_set_function) \
    X(cast_function_set_extra_info) X(cast_function_get_extra_info) X(cast_function_set_implicit_cast_cost) \
    X(cast_function_set_error) X(register_cast_function)
/* clang-format on */

struct kl_dk {
#define X(name) typeof(duckdb_##name) *name;
    KL_DK_FUNCTIONS(X)
#undef X
};
extern struct kl_dk kl_dk;

/* Loads the library unless it is already loaded. Thread-safe. On failure, returns KL_E_INTERNAL with the reason, and
 * the next call tries again. */
enum kl_rc kl_duckdb__load(struct kl_err *err);
/* Returns the unused memory of all instances to the operating system, if the library is loaded. DuckDB would otherwise
 * retain it for later queries. Takes some milliseconds. Thread-safe. */
void kl_duckdb__release_memory(void);

/* A prepared statement, cached by plan id. */
struct kl_duckdb_plan {
    struct kl_lru_link lru;
    uint64_t id;
    duckdb_prepared_statement stmt;
    unsigned runs;
    size_t bytes; /* estimated size of the plan */
    /* Number of parameters in the SQL text; they are renumbered, so the caller's $7 may be DuckDB's $1. */
    size_t n_params;
    struct kl_duckdb_param {
        size_t number;       /* the caller's parameter number, starting at 1 */
        struct kl_type type; /* type that DuckDB resolved; KL_T_NULL if it resolved none */
    } * params;
};

/* Callback context that identifies one registered scan function of an instance. */
struct kl_duckdb_slot {
    struct kl_duckdb *duck;
    size_t index;
};

struct kl_duckdb {
    struct kl_duckdb_options options;
    char *temp_dir; /* private spill directory, which DuckDB creates and removes; owned, may be NULL */
    duckdb_database db;
    duckdb_connection con;
    const struct kl_duckdb_query *query; /* the running query, or NULL */
    /* first error from a row source, the result sink or a resource limit; reported in place of DuckDB's less precise
     * message */
    struct kl_err failure;
    struct kl_duckdb_scan_state *open_scans;
    bool broken; /* the instance is unusable after an internal error, and is recreated before the next query */
    struct kl_duckdb_slot slots[KL_DUCKDB_MAX_SCANS];
    /* Number of registered scan functions, which equals the largest number of scans in any statement so far. */
    size_t n_slots;
    size_t cached_row_groups; /* upper estimate of the row groups in DuckDB's cache of Parquet footers */
    /* Arena for the values of a native function call. It is stored here because a DuckDB exception may skip the end of
     * the call. */
    struct kl_arena native_arena;
    /* cache of prepared statements */
    struct kl_map plans;
    struct kl_lru plan_lru;
    duckdb_prepared_statement memory_query; /* measures the memory that cached statements retain; may be NULL */
    unsigned memory_query_runs;
    /* The following fields are protected by the watchdog's lock. */
    struct kl_duckdb *watchdog_next;
    bool watched;
    uint64_t watchdog_rounds;
    const _Atomic bool *preempted; /* the flag of the query's thread (base/preemption.h), or NULL */
    enum kl_rc watchdog_rc;        /* KL_OK, KL_E_TIMEOUT, KL_E_CANCELLED or KL_E_MEMORY_LOW */
};

/* ---- instance.c ---- */
/* Initializes this thread's state in DuckDB's allocator. Call it before the thread frees memory that other threads
 * allocated: jemalloc creates that state in a thread's first call, and deadlocks if that call frees a large block. */
void kl_duckdb__enter_thread(void);
/* Recreates the instance if an earlier error has made it unusable. */
enum kl_rc kl_duckdb__reopen_if_broken(struct kl_duckdb *d, struct kl_err *err);

/* Returns KL_E_TIMEOUT or KL_E_CANCELLED if the running query should stop, and KL_OK otherwise. */
static inline enum kl_rc kl_duckdb__check(struct kl_duckdb *d, struct kl_err *err) {
    return kl_deadline_check(&d->query->until, err);
}
/* Returns the maximum size of the values in one vector. DuckDB does not count them against its own memory limit. */
static inline size_t kl_duckdb__vector_bytes(const struct kl_duckdb *d) { return d->options.memory_bytes / 4; }
#define KL_DUCKDB__MEMORY_LOW "the server is too low on memory to run this query; try again later"
#define KL_DUCKDB__TOO_LARGE "the query needs more memory than its limit allows"

/* ---- prepared.c ---- */
/* Returns the prepared statement for q->plan_id in *ret, preparing it if it is not cached. The cache owns the
 * statement. */
enum kl_rc kl_duckdb__prepare(
    struct kl_duckdb *d, const struct kl_duckdb_query *q, struct kl_duckdb_plan **ret, struct kl_err *err);
/* Frees all cached prepared statements. */
void kl_duckdb__evict_all_plans(struct kl_duckdb *d);
/* Frees the cached statements if their last runs have left too much memory allocated. No query may be running. */
void kl_duckdb__limit_retained_memory(struct kl_duckdb *d);
/* Binds the values of `q` to the prepared statement, casting untyped literals to the types that DuckDB resolved.
 * Returns KL_E_INVALID_PARAMETER if a value is missing or unusable. */
enum kl_rc kl_duckdb__bind_params(struct kl_duckdb_plan *p, const struct kl_duckdb_query *q, struct kl_err *err);

/* ---- watchdog.c: interrupts queries that have timed out or were canceled ---- */
/* Registers the running query with the watchdog, if it has a deadline or can be canceled. */
void kl_duckdb__watchdog_begin(struct kl_duckdb *d);
/* Unregisters the query. Returns the reason if the watchdog interrupted it, and KL_OK otherwise. */
enum kl_rc kl_duckdb__watchdog_end(struct kl_duckdb *d);

/* ---- types.c ---- */
/* Returns DuckDB's logical type for `t`, which the caller must destroy. Returns NULL for a type that no column can
 * have. */
duckdb_logical_type kl_duckdb__logical(struct kl_type t);
duckdb_type kl_duckdb__type_id(uint8_t id); /* Returns DuckDB's type id for a KalamDB type id. */
/* Returns the KalamDB type for a DuckDB type. Nested types and those without an equivalent become TEXT. */
struct kl_type kl_duckdb__type_of(duckdb_logical_type t);

/* ---- functions that are registered once per instance ---- */
/* Closes all row sources that the query's scans have left open. */
void kl_duckdb__close_sources(struct kl_duckdb *d);
/* Ensures that the table functions for the first `n` scans are registered. */
enum kl_rc kl_duckdb__ensure_scans(struct kl_duckdb *d, size_t n, struct kl_err *err);
/* Registers the functions that call kl_duckdb_query.call (callbacks.c). */
duckdb_state kl_duckdb__register_callbacks(struct kl_duckdb *d);
/* Registers the types that DuckDB lacks, and their casts (custom_types.c). */
duckdb_state kl_duckdb__register_types(struct kl_duckdb *d);

/* ---- write.c: writes KalamDB values into DuckDB vectors ---- */
struct kl_duckdb_writer {
    struct kl_type type;
    duckdb_vector vec;
    void *data;
    uint64_t *validity; /* validity mask; NULL until the first NULL value is written */
    float *floats;      /* for EMBEDDING, the elements of the child vector */
    size_t bytes;       /* bytes of strings and array elements that the vector stores outside its cells */
    __int128 bound;     /* for DECIMAL, the exclusive upper bound on a value's magnitude: 10^precision */
};
/* Initializes a writer for a vector of type `t`. */
void kl_duckdb__writer_init(struct kl_duckdb_writer *w, struct kl_type t, duckdb_vector vec);
/* Writes a value into the given row. Returns KL_E_CORRUPT if the value does not fit the writer's type. */
enum kl_rc kl_duckdb__write(struct kl_duckdb_writer *w, size_t row, const struct kl_val *v);
/* Writes one column of a row batch. Long strings are referenced instead of copied, which is safe because DuckDB does
 * not use them beyond the next chunk, as with its own tables. */
enum kl_rc kl_duckdb__write_vector(
    struct kl_duckdb_writer *w, const struct kl_column_vector *v, const struct kl_row_batch *b);

/* ---- read.c: reads DuckDB vectors into KalamDB values ---- */
struct kl_duckdb_reader {
    duckdb_type id;
    uint8_t width, scale;        /* precision and scale of a DECIMAL */
    duckdb_type internal;        /* storage type of a DECIMAL or an ENUM */
    struct kl_type type;         /* type of the values that the reader produces */
    duckdb_logical_type logical; /* DuckDB's type of the values; the reader owns it */
};
/* Returns the name of a type within `t` that kl_duckdb__read cannot convert, or NULL if there is none. */
const char *kl_duckdb__unreadable_type(duckdb_logical_type t);
/* Initializes a reader for a logical type, and takes ownership of that type. */
void kl_duckdb__reader_init(struct kl_duckdb_reader *r, duckdb_logical_type owned);
/* Destroys the reader's logical type. */
void kl_duckdb__reader_deinit(struct kl_duckdb_reader *r);
/* One column of one chunk. */
struct kl_duckdb_column {
    const struct kl_duckdb_reader *reader;
    duckdb_vector vec;
    const void *data;
    const uint64_t *validity;
};
/* Prepares `c` for reading one vector. The column borrows `r` and `vec`. */
void kl_duckdb__column_init(struct kl_duckdb_column *c, const struct kl_duckdb_reader *r, duckdb_vector vec);
/* Reads one value, which borrows from the chunk or the arena. Returns KL_E_TYPE if the value is outside the range of
 * KalamDB's type. */
enum kl_rc kl_duckdb__read(
    const struct kl_duckdb_column *c, size_t row, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Returns true if the row is not NULL according to a validity mask. Without a mask, no row is NULL. */
static inline bool kl_duckdb__valid(const uint64_t *validity, size_t row) {
    return !validity || (validity[row / 64] >> (row % 64) & 1);
}
/* ---- nested.c: converts LIST, ARRAY, STRUCT and MAP values to JSON ---- */
/* Appends one value as JSON. `depth` is the current nesting level. Sets out->failed if the value is nested too deeply
 * or cannot be read. */
void kl_duckdb__nested_json(duckdb_vector vec, duckdb_logical_type t, size_t row, unsigned depth, struct kl_buf *out);

/* ---- errors.c ---- */
/* Translates a DuckDB error message into *err, and returns its result code. */
enum kl_rc kl_duckdb__error(const struct kl_duckdb *d, const char *text, struct kl_err *err);
/* Records `err` if it is the running query's first failure, and returns its result code. */
kl_failure kl_duckdb__fail(struct kl_duckdb *d, const struct kl_err *err);
/* Returns true if a DuckDB error message means that the instance can no longer be used. */
bool kl_duckdb__error_is_fatal(const char *text);

#endif
