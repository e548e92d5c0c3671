/* Implements the scalar functions through which a query calls kl_duckdb_query.call. A DuckDB function has a fixed
 * result type, so there is one for each type and decimal scale. Everything here runs on the instance's thread. */
#include "duckdb/internal.h"

#include <stdio.h>

#define CHECK_ROWS 64
#define LEADING_ARGS 2 /* the ignored boolean and the number of the callback */

/* Evaluates a callback for each row of a chunk. */
static enum kl_rc call_each(struct kl_duckdb *d, duckdb_data_chunk in, const struct kl_duckdb_column *columns, size_t n,
    struct kl_duckdb_writer *out, struct kl_err *err) {
    const int32_t *number = kl_dk.vector_get_data(kl_dk.data_chunk_get_vector(in, 1));
    struct kl_val args[KL_DUCKDB_CALLBACK_ARGS], result;
    for (size_t row = 0, n_rows = kl_dk.data_chunk_get_size(in); row < n_rows; row++) {
        /* DuckDB checks for interrupts only between vectors, and does not count their contents. */
        if (out->bytes > kl_duckdb__vector_bytes(d)) {
            return kl_fail(err, KL_E_TOO_LARGE, KL_DUCKDB__TOO_LARGE);
        }
        if (row % CHECK_ROWS == 0) {
            KL_TRY(kl_duckdb__check(d, err));
        }

        kl_arena_reset(&d->native_arena);
        for (size_t i = 0; i < n; i++) {
            KL_TRY(kl_duckdb__read(&columns[i], row, &d->native_arena, &args[i], err));
        }
        KL_TRY(d->query->call(d->query->ctx, (size_t)number[row], args, &d->native_arena, &result, err));
        out->type.id = result.type == KL_T_FILE && out->type.id == KL_T_TEXT ? KL_T_FILE : out->type.id;
        if (kl_duckdb__write(out, row, &result) != KL_OK) {
            return kl_fail(err, KL_E_INTERNAL, "an expression returned a value of the wrong type");
        }
    }
    return KL_OK;
}

/* Implements DuckDB's scalar function callback, and records any error as the failure of the query. */
static void run(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct kl_duckdb *d = kl_dk.scalar_function_get_extra_info(info);
    struct kl_duckdb_reader readers[KL_DUCKDB_CALLBACK_ARGS + 1];
    struct kl_duckdb_column columns[KL_DUCKDB_CALLBACK_ARGS];
    struct kl_duckdb_writer writer;
    struct kl_err err = {0};
    size_t n = kl_dk.data_chunk_get_column_count(in) - LEADING_ARGS;
    KL_ASSERT(n <= KL_DUCKDB_CALLBACK_ARGS && d->query != NULL && d->query->call != NULL);
    for (size_t i = 0; i < n; i++) {
        duckdb_vector vector = kl_dk.data_chunk_get_vector(in, LEADING_ARGS + i);
        kl_duckdb__reader_init(&readers[i], kl_dk.vector_get_column_type(vector));
        kl_duckdb__column_init(&columns[i], &readers[i], vector);
    }
    kl_duckdb__reader_init(&readers[n], kl_dk.vector_get_column_type(out));
    kl_duckdb__writer_init(&writer, readers[n].type, out);
    /* Native types are read without their logical types, which would leak if DuckDB threw an exception below. */
    for (size_t i = 0; i <= n; i++) {
        kl_duckdb__reader_deinit(&readers[i]);
    }

    enum kl_rc rc = call_each(d, in, columns, n, &writer, &err);
    if (rc != KL_OK) {
        err.rc = rc;
        kl_duckdb__fail(d, &err);
        kl_dk.scalar_function_set_error(info, err.msg);
    }
    kl_arena_reset(&d->native_arena);
}

/* Registers the function for one result type. It accepts arguments of any type, including NULLs. */
static duckdb_state register_callback(struct kl_duckdb *d, struct kl_type result) {
    duckdb_logical_type types[] = {kl_duckdb__logical(KL_TYPE(BOOLEAN)), kl_duckdb__logical(KL_TYPE(INT)),
        kl_dk.create_logical_type(DUCKDB_TYPE_ANY), kl_duckdb__logical(result)};
    duckdb_scalar_function f = kl_dk.create_scalar_function();
    char name[32];
    snprintf(name, sizeof(name), KL_DUCKDB_CALLBACK_NAME, result.id, result.scale);
    kl_dk.scalar_function_set_name(f, name);
    kl_dk.scalar_function_add_parameter(f, types[0]);
    kl_dk.scalar_function_add_parameter(f, types[1]);
    kl_dk.scalar_function_set_varargs(f, types[2]);
    kl_dk.scalar_function_set_return_type(f, types[3]);
    kl_dk.scalar_function_set_special_handling(f);
    kl_dk.scalar_function_set_extra_info(f, d, NULL);
    kl_dk.scalar_function_set_function(f, run);
    duckdb_state state = kl_dk.register_scalar_function(d->con, f);
    kl_dk.destroy_scalar_function(&f);
    for (size_t i = 0; i < KL_LEN(types); i++) {
        kl_dk.destroy_logical_type(&types[i]);
    }
    return state;
}

duckdb_state kl_duckdb__register_callbacks(struct kl_duckdb *d) {
    duckdb_state state = DuckDBSuccess;
    for (uint8_t id = 0; id < (uint8_t)KL_T_LIMIT; id++) {
        if (kl_type_repr(id) == KL_REPR_NONE || id == KL_T_INTERVAL || id == KL_T_EMBEDDING) {
            continue;
        }
        for (uint8_t scale = 0; scale <= (id == KL_T_DECIMAL ? 38 : 0) && state == DuckDBSuccess; scale++) {
            state = register_callback(d, (struct kl_type){.id = id, .precision = 38, .scale = scale});
        }
    }
    return state;
}
