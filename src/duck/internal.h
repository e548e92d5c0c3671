/* Shared inside duck/ only. Everything here belongs to the one thread of its kl_duck, the watch
 * list excepted. */
#ifndef KL_DUCK_INTERNAL_H
#define KL_DUCK_INTERNAL_H

#include "duck/duck.h"
#include "types/pg_type.h"
#include "types/row_batch.h"
#include <duckdb.h>

/* ---- lib.c ---- */

/* The functions of libduckdb.so that this folder uses, found with dlsym. kl_dk.query(...) is
 * duckdb_query(...); the types come from duckdb.h, so a wrong argument does not compile. Filled
 * once by kl_duck__load, read-only afterwards. */
/* clang-format off */
#define KL_DK_FUNCTIONS(X)                                                                         \
    X(create_config) X(set_config) X(destroy_config) X(open_ext) X(close)       \
    X(connect) X(disconnect) X(interrupt) X(free) X(query) X(destroy_result) X(result_error)       \
    X(prepare) X(destroy_prepare) X(prepare_error) X(nparams) X(param_logical_type)                \
    X(prepared_statement_column_count) X(prepared_statement_column_name)                           \
    X(prepared_statement_column_type) X(prepared_statement_column_logical_type)                    \
    X(pending_prepared_streaming) X(pending_error) X(execute_pending) X(destroy_pending)           \
    X(fetch_chunk)                                                                                 \
    X(column_count) X(column_name) X(column_logical_type)                                          \
    X(bind_null) X(bind_boolean) X(bind_int16) X(bind_int32) X(bind_int64) X(bind_float)           \
    X(bind_double) X(bind_date) X(bind_time) X(bind_timestamp) X(bind_timestamp_tz)                \
    X(bind_interval) X(bind_varchar_length) X(bind_blob) X(bind_decimal) X(bind_value)             \
    X(create_uuid) X(create_float) X(create_array_value) X(destroy_value)                          \
    X(create_logical_type) X(create_decimal_type) X(create_array_type) X(create_list_type)         \
    X(destroy_logical_type) X(logical_type_set_alias) X(logical_type_get_alias) X(get_type_id)     \
    X(decimal_width) X(decimal_scale) X(decimal_internal_type) X(enum_internal_type)               \
    X(enum_dictionary_value) X(array_type_array_size) X(array_type_child_type)                     \
    X(list_type_child_type) X(map_type_key_type) X(map_type_value_type) X(struct_type_child_count) \
    X(struct_type_child_name) X(struct_type_child_type)                                            \
    X(data_chunk_get_size) X(data_chunk_set_size) X(data_chunk_get_column_count)                   \
    X(data_chunk_get_vector) X(destroy_data_chunk) X(vector_size)                                  \
    X(vector_get_data) X(vector_get_validity) X(vector_ensure_validity_writable)                   \
    X(vector_assign_string_element_len) X(array_vector_get_child) X(list_vector_get_child)         \
    X(struct_vector_get_child) X(vector_get_column_type) X(from_time_tz)                           \
    X(create_table_function) X(destroy_table_function) X(table_function_set_name)                  \
    X(table_function_set_extra_info) X(table_function_set_bind) X(table_function_set_init)         \
    X(table_function_set_function) X(table_function_supports_projection_pushdown)                  \
    X(register_table_function) X(bind_get_extra_info) X(bind_add_result_column)                    \
    X(bind_set_error) X(bind_set_bind_data) X(init_get_extra_info) X(init_set_init_data)           \
    X(init_get_column_count) X(init_get_column_index) X(init_set_max_threads) X(init_set_error)    \
    X(function_get_init_data) X(function_set_error)                                                \
    X(create_scalar_function) X(destroy_scalar_function) X(scalar_function_set_name)               \
    X(scalar_function_add_parameter) X(scalar_function_set_return_type)                            \
    X(scalar_function_set_volatile) X(scalar_function_set_extra_info)                              \
    X(scalar_function_set_function) X(scalar_function_get_extra_info)                              \
    X(scalar_function_set_error) X(register_scalar_function)                                       \
    X(scalar_function_set_varargs) X(scalar_function_set_special_handling)                         \
    X(create_scalar_function_set) X(add_scalar_function_to_set)                                    \
    X(register_scalar_function_set) X(destroy_scalar_function_set)                                 \
    X(register_logical_type) X(create_cast_function) X(destroy_cast_function)                      \
    X(cast_function_set_source_type) X(cast_function_set_target_type) X(cast_function_set_function) \
    X(cast_function_set_extra_info) X(cast_function_get_extra_info) X(cast_function_get_cast_mode) \
    X(cast_function_set_implicit_cast_cost) X(cast_function_set_error) X(register_cast_function)
/* clang-format on */

struct kl_dk {
#define X(name) __typeof__(duckdb_##name) *name;
    KL_DK_FUNCTIONS(X)
#undef X
};
extern struct kl_dk kl_dk;

/* Any thread. After a failure the next call tries again. KL_E_INTERNAL: says where it looked and
 * what to run. */
enum kl_rc kl_duck__load(struct kl_err *err);

/* ---- memory.c: what DuckDB takes from the system and does not count ---- */
/* library: of dlopen. Once. */
enum kl_rc kl_duck__memory_init(void *library, struct kl_err *err);
/* Before a thread frees what others have taken: jemalloc makes a thread's state with its first call, which waits for
 * itself when that is a free of a large block. */
void kl_duck__memory_enter(void);
/* Around everything that DuckDB does for d->query, on one thread. */
void kl_duck__memory_begin(struct kl_duck *d);
void kl_duck__memory_end(struct kl_duck *d);
/* Between the two: what the thread has taken less what it has freed, for differences. 0: not known. */
uint64_t kl_duck__memory_held(void);
/* Gives unused memory back to the system, which jemalloc keeps until the next queries. Any thread, once the library is
 * loaded. */
void kl_duck__memory_trim(void);

/* ---- planning.c: limits for DuckDB's planner ---- */
/* Finds the functions of the library that planning.c must recognize. Called once, when the library is loaded. */
enum kl_rc kl_duck__planning_init(void *library, struct kl_err *err);
/* Enclose a call that plans d->query on this thread. The second returns false if the planner was stopped; the
 * reason is then in d->failure. */
void kl_duck__planning_begin(struct kl_duck *d);
bool kl_duck__planning_end(struct kl_duck *d);
/* Stops charging the user for the plan, at the end of d->query. */
void kl_duck__planning_release(struct kl_duck *d);

/* One prepared statement, kept by plan id. Linked from most to least recently used. */
struct kl_duck_plan {
    struct kl_duck_plan *newer, *older;
    uint64_t id;
    duckdb_prepared_statement stmt;
    unsigned runs;
    int64_t held;    /* bytes of its plan, and that its last run has left in it */
    size_t n_params; /* that the text names; our $7 may be DuckDB's $1 */
    struct kl_duck_param {
        size_t number;       /* ours, from 1 */
        struct kl_type type; /* what the engine wants; KL_T_NULL: it has not decided */
    } * params;
};

/* Which of the registered objects is a callback about. */
struct kl_duck_slot {
    struct kl_duck *duck;
    size_t index;
};

struct kl_duck_native_slot; /* functions_native.c */

struct kl_duck {
    struct kl_duck_options options;
    char *temp_dir; /* its own, which DuckDB makes and removes; owned; or NULL */
    duckdb_database db;
    duckdb_connection con;
    const struct kl_duck_query *query; /* the one that runs; NULL between */
    struct kl_err failure;             /* the first error of a source, sink, limit: more telling than DuckDB's
                                          wording of it */
    struct kl_duck_scan_state *open_scans;
    bool broken; /* DuckDB reported an internal error: made anew before the next query */
    struct kl_duck_slot slots[KL_DUCK_MAX_SCANS];
    size_t n_slots;                      /* that are registered: as many as a statement has needed */
    struct kl_duck_native_slot *natives; /* owned */
    /* Cells of a native function's call. Here, since an exception of DuckDB's may pass the call's end. */
    struct kl_arena native_arena;
    /* prepared statements */
    struct kl_map plans;
    struct kl_duck_plan *newest, *oldest;
    int64_t held_by_plans;
    /* memory.c: bytes of the thread before the query, and of the query that its user pays for */
    uint64_t held_before;
    size_t charged;
    bool refused;          /* the query did not get memory */
    bool starved;          /* the process is low on memory, so further allocations fail */
    struct {               /* planning.c, for the running query */
        int64_t bytes;     /* that the planner holds */
        int64_t unchecked; /* bytes allocated since the last check */
        size_t charged;
        bool stopped; /* an allocation was refused */
    } planner;
    /* guarded by the watch lock */
    struct kl_duck *watch_next;
    bool watched;
    enum kl_rc watch_verdict; /* KL_OK, KL_E_TIMEOUT or KL_E_CANCELLED */
};

/* ---- instance.c ---- */
enum kl_rc kl_duck__reopen_if_broken(struct kl_duck *d, struct kl_err *err);

/* KL_E_TIMEOUT or KL_E_CANCELLED when the running query should stop. */
static inline enum kl_rc kl_duck__check(struct kl_duck *d, struct kl_err *err) {
    return kl_until_check(&d->query->until, err);
}
/* What the cells of one vector may hold: DuckDB does not count them against its limit. */
static inline size_t kl_duck__vector_bytes(const struct kl_duck *d) { return d->options.memory_bytes / 4; }
#define KL_DUCK__MEMORY_LOW "the server has too little memory left for this query; try again later"
#define KL_DUCK__TOO_LARGE "the query needs more memory than its limit allows"

/* ---- prepared.c ---- */
enum kl_rc kl_duck__prepare(
    struct kl_duck *d, const struct kl_duck_query *q, struct kl_duck_plan **ret, struct kl_err *err);
void kl_duck__forget(struct kl_duck *d, struct kl_duck_plan *p);
void kl_duck__forget_all(struct kl_duck *d);
/* After a run that has left so many bytes more, or fewer, than the last. Any statement may be forgotten, p too. */
void kl_duck__note_held(struct kl_duck *d, struct kl_duck_plan *p, int64_t bytes);
enum kl_rc kl_duck__bind_params(struct kl_duck_plan *p, const struct kl_duck_query *q, struct kl_err *err);

/* ---- watch.c: interrupts queries that nobody asks for any more ---- */
void kl_duck__watch_begin(struct kl_duck *d);
enum kl_rc kl_duck__watch_end(struct kl_duck *d); /* the verdict */

/* ---- types.c ---- */
/* Owned by the caller; NULL for a type that no column can have. */
duckdb_logical_type kl_duck__logical(struct kl_type t);
duckdb_type kl_duck__type_id(uint8_t id); /* DuckDB's type for one of ours */
/* Ours for a type of DuckDB's; nested types and those without a twin become TEXT. */
struct kl_type kl_duck__type_of(duckdb_logical_type t);

/* ---- scan.c, functions.c: registered once an instance ---- */
void kl_duck__close_sources(struct kl_duck *d);
enum kl_rc kl_duck__need_scans(struct kl_duck *d, size_t n, struct kl_err *err);
enum kl_rc kl_duck__register_functions(struct kl_duck *d, struct kl_err *err);
duckdb_state kl_duck__register_decimals(struct kl_duck *d); /* functions_decimal.c */
duckdb_state kl_duck__register_natives(struct kl_duck *d);  /* functions_native.c */
duckdb_state kl_duck__register_texts(struct kl_duck *d);    /* functions_text.c */
duckdb_state kl_duck__register_types(struct kl_duck *d);    /* own_types.c */

/* ---- write.c: our values into DuckDB's vectors ---- */
struct kl_duck_writer {
    struct kl_type type;
    duckdb_vector vec;
    void *data;
    uint64_t *validity; /* NULL until the first NULL */
    float *floats;      /* EMBEDDING: elements of the child */
    size_t bytes;       /* of texts and elements that the vector holds outside of its cells */
    __int128 bound;     /* DECIMAL: above every value */
};
void kl_duck__writer_init(struct kl_duck_writer *w, struct kl_type t, duckdb_vector vec);
/* KL_E_CORRUPT when the value is not of the writer's type. */
enum kl_rc kl_duck__write(struct kl_duck_writer *w, size_t row, const struct kl_val *v);
/* The rows of a batch. Long texts are not copied: as with its own tables, DuckDB keeps none beyond the next chunk. */
enum kl_rc kl_duck__write_vector(
    struct kl_duck_writer *w, const struct kl_column_vector *v, const struct kl_row_batch *b);

/* ---- read.c: DuckDB's vectors into our values ---- */
struct kl_duck_reader {
    duckdb_type id;
    uint8_t width, scale;        /* DECIMAL */
    duckdb_type internal;        /* DECIMAL, ENUM */
    struct kl_type type;         /* what comes out */
    duckdb_logical_type logical; /* owned */
};
void kl_duck__reader_init(struct kl_duck_reader *r, duckdb_logical_type owned);
void kl_duck__reader_deinit(struct kl_duck_reader *r);
/* One column of one chunk. */
struct kl_duck_column {
    const struct kl_duck_reader *reader;
    duckdb_vector vec;
    const void *data;
    const uint64_t *validity;
};
void kl_duck__column_init(struct kl_duck_column *c, const struct kl_duck_reader *r, duckdb_vector vec);
/* Borrows from the chunk and the arena. KL_E_TYPE: out of our range. */
enum kl_rc kl_duck__read(
    const struct kl_duck_column *c, size_t row, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* A cell of HUGEINT or of a wide DECIMAL: DuckDB aligns them to 8 bytes only. */
typedef __int128 kl_duck__huge __attribute__((aligned(8)));
/* The years 1 to 9999, as everywhere; DuckDB's own range is wider and has infinities. */
#define KL_DUCK__FIRST_DAY (-719162)
#define KL_DUCK__LAST_DAY 2932896
static inline bool kl_duck__is_date(int32_t days) { return days >= KL_DUCK__FIRST_DAY && days <= KL_DUCK__LAST_DAY; }
static inline bool kl_duck__is_point(int64_t us) {
    const int64_t day_us = INT64_C(86400000000);
    return us >= KL_DUCK__FIRST_DAY * day_us && us < (KL_DUCK__LAST_DAY + 1) * day_us;
}
static inline bool kl_duck__valid(const uint64_t *validity, size_t row) {
    return !validity || (validity[row / 64] >> (row % 64) & 1);
}
/* Of a vector that is being written. */
static inline void kl_duck__set_null(duckdb_vector vec, size_t row) {
    kl_dk.vector_ensure_validity_writable(vec);
    kl_dk.vector_get_validity(vec)[row / 64] &= ~(UINT64_C(1) << (row % 64));
}

/* ---- nested.c: LIST, STRUCT, MAP and friends as JSON text ---- */
void kl_duck__nested_json(duckdb_vector vec, duckdb_logical_type t, size_t row, unsigned depth, struct kl_buf *out);

/* ---- errors.c ---- */
/* Translates DuckDB's text into ours. */
enum kl_rc kl_duck__error(const struct kl_duck *d, const char *text, struct kl_err *err);
/* Remembers the first failure of the running query; returns its code. */
enum kl_rc kl_duck__fail(struct kl_duck *d, const struct kl_err *err);
/* Inside a scalar function: the statement fails for this reason. */
void kl_duck__function_fail(duckdb_function_info info, enum kl_rc rc, const char *text);
bool kl_duck__error_breaks(const char *text); /* the instance cannot be used afterwards */

#endif
