/* Implements kl_json_member(object, key, as_text) for read_json. It returns a member exactly as it is written, whereas
 * DuckDB's own functions round numbers. With as_text, a string is also unquoted. The result is NULL if the member is
 * missing or null. DuckDB accepts NaN and trailing commas; such a member is an error without as_text.
 *
 * Everything here runs on the instance's thread. */
#include "base/json.h"
#include "duckdb/internal.h"

enum { OBJECT, KEY, AS_TEXT, N_ARGS };
static const struct kl_type arg_types[N_ARGS] = {{.id = KL_T_TEXT}, {.id = KL_T_TEXT}, {.id = KL_T_BOOLEAN}};

/* Computes the result for one row of the arguments. The result borrows from the chunk or the arena. */
static enum kl_rc find_member(const struct kl_duckdb_column *columns, size_t row, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_val args[N_ARGS];
    *ret = kl_val_null(KL_T_TEXT);
    for (size_t i = 0; i < N_ARGS; i++) {
        KL_TRY(kl_duckdb__read(&columns[i], row, arena, &args[i], err));
        if (args[i].null) {
            return KL_OK;
        }
    }

    struct kl_slice key = kl_val_slice(&args[KEY]), member = kl_json_member(kl_val_slice(&args[OBJECT]), key);
    if (member.ptr == NULL || kl_slice_eq_str(member, "null")) {
        return KL_OK;
    }
    if (!args[AS_TEXT].b && !kl_json_valid(member)) {
        return kl_fail(
            err, KL_E_EXEC, "column \"%.*s\" contains invalid JSON, such as NaN or a trailing comma", KL_FMT(key));
    }
    if (args[AS_TEXT].b && kl_json_kind(member) == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(member, arena, &member, err));
    }
    *ret = kl_val_text(member);
    return KL_OK;
}

/* Implements DuckDB's scalar function callback, and records any error as the failure of the query. */
static void run(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct kl_duckdb *d = kl_dk.scalar_function_get_extra_info(info);
    struct kl_duckdb_reader readers[N_ARGS];
    struct kl_duckdb_column columns[N_ARGS];
    struct kl_duckdb_writer writer;
    struct kl_err err = {0};
    for (size_t i = 0; i < N_ARGS; i++) {
        kl_duckdb__reader_init(&readers[i], kl_duckdb__logical(arg_types[i]));
        kl_duckdb__column_init(&columns[i], &readers[i], kl_dk.data_chunk_get_vector(in, i));
    }
    kl_duckdb__writer_init(&writer, KL_TYPE(TEXT), out);

    enum kl_rc rc = kl_duckdb__check(d, &err);
    for (size_t row = 0, n = kl_dk.data_chunk_get_size(in); rc == KL_OK && row < n; row++) {
        struct kl_val member;
        rc = find_member(columns, row, &d->native_arena, &member, &err);
        if (rc == KL_OK && kl_duckdb__write(&writer, row, &member) != KL_OK) {
            rc = kl_fail(&err, KL_E_EXEC, "a JSON string is not valid UTF-8");
        }
        kl_arena_reset(&d->native_arena);
    }
    if (rc != KL_OK) {
        kl_duckdb__fail(d, &err);
        kl_dk.scalar_function_set_error(info, err.msg);
    }
    for (size_t i = 0; i < N_ARGS; i++) {
        kl_duckdb__reader_deinit(&readers[i]);
    }
}

duckdb_state kl_duckdb__register_json_member(struct kl_duckdb *d) {
    duckdb_logical_type text = kl_duckdb__logical(KL_TYPE(TEXT)), boolean = kl_duckdb__logical(KL_TYPE(BOOLEAN));
    duckdb_scalar_function f = kl_dk.create_scalar_function();
    kl_dk.scalar_function_set_name(f, "kl_json_member");
    for (size_t i = 0; i < N_ARGS; i++) {
        kl_dk.scalar_function_add_parameter(f, i == AS_TEXT ? boolean : text);
    }
    kl_dk.scalar_function_set_return_type(f, text);
    kl_dk.scalar_function_set_extra_info(f, d, NULL);
    kl_dk.scalar_function_set_function(f, run);
    duckdb_state state = kl_dk.register_scalar_function(d->con, f);
    kl_dk.destroy_scalar_function(&f);
    kl_dk.destroy_logical_type(&text);
    kl_dk.destroy_logical_type(&boolean);
    return state;
}
