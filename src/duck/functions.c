/* Scalar functions that printed statements call. There are two kinds.
 *
 * The first kind returns values that differ between executions of one plan: kl_current_user, kl_now, generated ids and
 * so on. These functions read the running query. They are registered as volatile, so that DuckDB neither folds them
 * into a prepared plan nor reuses one id for several rows.
 *
 * The second kind provides PostgreSQL's semantics where DuckDB's differ:
 *
 * - kl_div and kl_mod raise "division by zero" where DuckDB returns NULL. kl_nonzero(x) does the same if the operand
 *   types are unknown. functions_decimal.c has the decimal variants, such as kl_div_2 and kl_mod_2 for DECIMAL(38,2).
 * - kl_add, kl_sub, kl_mul and kl_div report floating-point overflow and underflow.
 * - kl_round rounds halves to even.
 * - kl_years rejects dates and timestamps outside the years 1 to 9999.
 * - kl_limit rejects negative row counts.
 * - kl_cosine_distance, kl_l2_distance and kl_dot_distance compare embeddings as kl_distance does.
 * - kl_avg(sum, count) returns the exact average of integers, whereas DuckDB returns a double. */
#include "duck/internal.h"

#include <math.h>
#include <stdio.h>

#define fail kl_duck__function_fail

/* Returns the running query. Session functions must not run while a statement is only being prepared; in that case,
 * sets an error and returns NULL. */
static const struct kl_duck_query *running_query(duckdb_function_info info) {
    const struct kl_duck *d = kl_dk.scalar_function_get_extra_info(info);
    const struct kl_duck_query *q = d->query;
    if (!q) {
        fail(info, KL_E_INTERNAL, KL_STATE_DEFAULT,
            "the analytical engine called a session function while no query was running");
    }
    return q;
}

static void constant_text(duckdb_data_chunk in, duckdb_vector out, struct kl_slice text) {
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        if (text.ptr) {
            kl_dk.vector_assign_string_element_len(out, i, text.ptr, text.len);
        } else {
            kl_duck__set_null(out, i);
        }
    }
}

static void current_user(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    const struct kl_duck_query *q = running_query(info);
    if (q) {
        constant_text(in, out, q->user);
    }
}

static void current_role(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    const struct kl_duck_query *q = running_query(info);
    if (q) {
        constant_text(in, out, q->role);
    }
}

static void now(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    const struct kl_duck_query *q = running_query(info);
    int64_t *cells = kl_dk.vector_get_data(out);
    for (size_t i = 0; q && i < kl_dk.data_chunk_get_size(in); i++) {
        cells[i] = q->now_us;
    }
}

static struct kl_snowflake *id_generator(duckdb_function_info info) {
    const struct kl_duck_query *q = running_query(info);
    if (q && !q->ids) {
        fail(info, KL_E_UNSUPPORTED, KL_STATE_DEFAULT,
            "ID generation functions are not available in this kind of query");
    }
    return q ? q->ids : NULL;
}

static void snowflake_id(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct kl_snowflake *ids = id_generator(info);
    int64_t *cells = kl_dk.vector_get_data(out);
    for (size_t i = 0; ids && i < kl_dk.data_chunk_get_size(in); i++) {
        cells[i] = kl_snowflake_next(ids);
    }
}

static void uuid_v7(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct kl_snowflake *ids = id_generator(info);
    for (size_t i = 0; ids && i < kl_dk.data_chunk_get_size(in); i++) {
        uint8_t uuid[16];
        char text[37];
        kl_uuid_v7(ids, uuid);
        kl_uuid_format(uuid, text);
        kl_dk.vector_assign_string_element_len(out, i, text, 36);
    }
}

static void ulid(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct kl_snowflake *ids = id_generator(info);
    for (size_t i = 0; ids && i < kl_dk.data_chunk_get_size(in); i++) {
        char text[27];
        kl_ulid(ids, text);
        kl_dk.vector_assign_string_element_len(out, i, text, 26);
    }
}

/* NOLINTBEGIN(bugprone-macro-parentheses): the argument `ctype` is a type */

/* Defines a function that returns its single argument unchanged, or fails if is_invalid(argument) is true. */
#define CHECKED(name, ctype, is_invalid, rc, state, message)                                                           \
    static void name(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {                             \
        duckdb_vector arg = kl_dk.data_chunk_get_vector(in, 0);                                                        \
        const uint64_t *validity = kl_dk.vector_get_validity(arg);                                                     \
        const ctype *from = kl_dk.vector_get_data(arg);                                                                \
        ctype *to = kl_dk.vector_get_data(out);                                                                        \
        for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {                                                   \
            if (!kl_duck__valid(validity, i)) {                                                                        \
                kl_duck__set_null(out, i);                                                                             \
                continue;                                                                                              \
            }                                                                                                          \
            if (is_invalid(from[i])) {                                                                                 \
                fail(info, rc, state, message);                                                                        \
                return;                                                                                                \
            }                                                                                                          \
            to[i] = from[i];                                                                                           \
        }                                                                                                              \
    }
#define IS_ZERO(x) ((x) == 0)
#define NONZERO(name, ctype)                                                                                           \
    CHECKED(nonzero_##name, ctype, IS_ZERO, KL_E_EXEC, KL_STATE_DIVISION_BY_ZERO, "division by zero")
NONZERO(i16, int16_t)
NONZERO(i32, int32_t)
NONZERO(i64, int64_t)
NONZERO(i128, kl_duck__huge)
NONZERO(f32, float)
NONZERO(f64, double)
#undef NONZERO
CHECKED(checked_date, int32_t, !kl_duck__is_date, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW, "date out of range")
CHECKED(checked_timestamp, int64_t, !kl_duck__is_timestamp, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW,
    "timestamp out of range")
#undef CHECKED

/* Defines a function of two arguments whose result has the same type, and is NULL if either argument is NULL. `step`
 * computes one row and returns an error message or NULL. */
#define BINARY(name, ctype, step)                                                                                      \
    static void name(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {                             \
        duckdb_vector l = kl_dk.data_chunk_get_vector(in, 0), r = kl_dk.data_chunk_get_vector(in, 1);                  \
        const uint64_t *l_valid = kl_dk.vector_get_validity(l), *r_valid = kl_dk.vector_get_validity(r);               \
        const ctype *a = kl_dk.vector_get_data(l), *b = kl_dk.vector_get_data(r);                                      \
        ctype *to = kl_dk.vector_get_data(out);                                                                        \
        for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {                                                   \
            if (!kl_duck__valid(l_valid, i) || !kl_duck__valid(r_valid, i)) {                                          \
                kl_duck__set_null(out, i);                                                                             \
                continue;                                                                                              \
            }                                                                                                          \
            const char *message = step(a[i], b[i], &to[i]);                                                            \
            if (message) {                                                                                             \
                fail_step(info, message);                                                                              \
                return;                                                                                                \
            }                                                                                                          \
        }                                                                                                              \
    }
static const char zero_divisor[] = "division by zero";

/* Fails with the result of a step, which is either zero_divisor or the message for a result that is out of range. */
static void fail_step(duckdb_function_info info, const char *message) {
    if (message == zero_divisor) {
        fail(info, KL_E_EXEC, KL_STATE_DIVISION_BY_ZERO, message);
    } else {
        fail(info, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, message);
    }
}

#define INTEGERS(name, ctype, least, type_name)                                                                        \
    static const char *div_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        if (b == 0) {                                                                                                  \
            return zero_divisor;                                                                                       \
        }                                                                                                              \
        if (a == (least) && b == -1) {                                                                                 \
            return type_name " out of range";                                                                          \
        }                                                                                                              \
        *ret = (ctype)(a / b);                                                                                         \
        return NULL;                                                                                                   \
    }                                                                                                                  \
    static const char *mod_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        if (b == 0) {                                                                                                  \
            return zero_divisor;                                                                                       \
        }                                                                                                              \
        *ret = b == -1 ? 0 : (ctype)(a % b);                                                                           \
        return NULL;                                                                                                   \
    }                                                                                                                  \
    BINARY(div_##name, ctype, div_step_##name)                                                                         \
    BINARY(mod_##name, ctype, mod_step_##name)
/* Defines integer division and modulo for each width, with PostgreSQL's errors for a zero divisor and for overflow. */
INTEGERS(i16, int16_t, INT16_MIN, "smallint")
INTEGERS(i32, int32_t, INT32_MIN, "integer")
INTEGERS(i64, int64_t, INT64_MIN, "bigint")
#undef INTEGERS

/* Returns an error message if the result of an operation on a and b is out of range, and otherwise NULL. */
static const char *check_float(double result, double a, double b, bool may_be_zero) {
    if (isinf(result) && !isinf(a) && !isinf(b)) {
        return "value out of range: overflow";
    }
    return result == 0 && !may_be_zero ? "value out of range: underflow" : NULL;
}

#define FLOATS(name, ctype)                                                                                            \
    static const char *add_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        *ret = a + b;                                                                                                  \
        return check_float(*ret, a, b, true);                                                                          \
    }                                                                                                                  \
    static const char *sub_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        *ret = a - b;                                                                                                  \
        return check_float(*ret, a, b, true);                                                                          \
    }                                                                                                                  \
    static const char *mul_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        *ret = a * b;                                                                                                  \
        return check_float(*ret, a, b, a == 0 || b == 0);                                                              \
    }                                                                                                                  \
    static const char *div_step_##name(ctype a, ctype b, ctype *ret) {                                                 \
        if (b == 0 && !isnan(a)) {                                                                                     \
            return zero_divisor;                                                                                       \
        }                                                                                                              \
        *ret = a / b;                                                                                                  \
        return check_float(*ret, a, b, a == 0 || isinf(b));                                                            \
    }                                                                                                                  \
    BINARY(add_##name, ctype, add_step_##name)                                                                         \
    BINARY(sub_##name, ctype, sub_step_##name)                                                                         \
    BINARY(mul_##name, ctype, mul_step_##name)                                                                         \
    BINARY(div_##name, ctype, div_step_##name)
/* Defines the checked arithmetic operators for both floating-point types. */
FLOATS(f32, float)
FLOATS(f64, double)
#undef FLOATS
#undef BINARY
/* NOLINTEND(bugprone-macro-parentheses) */

/* Implements kl_round, which rounds a double to the nearest integer and halves to even. */
static void round_even(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    duckdb_vector arg = kl_dk.data_chunk_get_vector(in, 0);
    const uint64_t *validity = kl_dk.vector_get_validity(arg);
    const double *from = kl_dk.vector_get_data(arg);
    double *to = kl_dk.vector_get_data(out);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        if (kl_duck__valid(validity, i)) {
            to[i] = rint(from[i]);
        } else {
            kl_duck__set_null(out, i);
        }
    }
}

/* Implements kl_limit(count, is_limit), which rejects a negative count. `is_limit` is true for LIMIT and false for
 * OFFSET. */
static void limit(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    duckdb_vector arg = kl_dk.data_chunk_get_vector(in, 0);
    const uint64_t *validity = kl_dk.vector_get_validity(arg);
    const int64_t *from = kl_dk.vector_get_data(arg);
    const bool *is_limit = kl_dk.vector_get_data(kl_dk.data_chunk_get_vector(in, 1));
    int64_t *to = kl_dk.vector_get_data(out);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        if (!kl_duck__valid(validity, i)) {
            kl_duck__set_null(out, i);
        } else if (from[i] < 0 && is_limit[i]) {
            fail(info, KL_E_EXEC, KL_STATE_INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT must not be negative");
            return;
        } else if (from[i] < 0) {
            fail(info, KL_E_EXEC, KL_STATE_INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET must not be negative");
            return;
        } else {
            to[i] = from[i];
        }
    }
}

/* Implements kl_avg: sum / count with 16 fractional digits, rounded half away from zero. */
static void average(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    duckdb_vector sums = kl_dk.data_chunk_get_vector(in, 0), counts = kl_dk.data_chunk_get_vector(in, 1);
    const uint64_t *sums_valid = kl_dk.vector_get_validity(sums), *counts_valid = kl_dk.vector_get_validity(counts);
    const kl_duck__huge *sum = kl_dk.vector_get_data(sums);
    const int64_t *count = kl_dk.vector_get_data(counts);
    kl_duck__huge *cells = kl_dk.vector_get_data(out);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        if (!kl_duck__valid(sums_valid, i) || !kl_duck__valid(counts_valid, i) || count[i] == 0) {
            kl_duck__set_null(out, i);
            continue;
        }
        /* An average of 64-bit integers has at most 19 integer digits, so the result needs 35 digits in total. Scaling
         * the remainder cannot overflow, because it is less than the count. */
        const __int128 unit = 10000000000000000LL;
        __int128 whole = sum[i] / count[i], rest = sum[i] % count[i] * unit, part = rest / count[i];
        __int128 left = rest % count[i];
        if ((left < 0 ? -left : left) * 2 >= count[i]) {
            part += sum[i] < 0 ? -1 : 1;
        }
        cells[i] = whole * unit + part;
    }
}

struct vectors {
    duckdb_vector vec;
    const uint64_t *validity, *child_validity;
    const duckdb_list_entry *entries;
    const float *floats;
};

static struct vectors vectors_of(duckdb_data_chunk in, size_t arg) {
    struct vectors v = {.vec = kl_dk.data_chunk_get_vector(in, arg)};
    duckdb_vector child = kl_dk.list_vector_get_child(v.vec);
    v.validity = kl_dk.vector_get_validity(v.vec);
    v.entries = kl_dk.vector_get_data(v.vec);
    v.child_validity = kl_dk.vector_get_validity(child);
    v.floats = kl_dk.vector_get_data(child);
    return v;
}

static bool has_null_element(const struct vectors *v, duckdb_list_entry e) {
    for (size_t i = 0; v->child_validity && i < e.length; i++) {
        if (!kl_duck__valid(v->child_validity, e.offset + i)) {
            return true;
        }
    }
    return false;
}

/* Computes the distance between two embeddings for each row. Fails if their dimensions differ or an element is NULL.
 * `name` is the SQL function's name for the error message. */
static void distance(
    duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out, enum kl_metric m, const char *name) {
    struct vectors a = vectors_of(in, 0), b = vectors_of(in, 1);
    double *cells = kl_dk.vector_get_data(out);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        if (!kl_duck__valid(a.validity, i) || !kl_duck__valid(b.validity, i)) {
            kl_duck__set_null(out, i);
            continue;
        }
        duckdb_list_entry ea = a.entries[i], eb = b.entries[i];
        if (ea.length != eb.length) {
            char text[96];
            snprintf(text, sizeof(text), "%s() dimension mismatch: row has %zu, query has %zu", name, (size_t)ea.length,
                (size_t)eb.length);
            fail(info, KL_E_TYPE, KL_STATE_DEFAULT, text);
            return;
        }
        if (has_null_element(&a, ea) || has_null_element(&b, eb)) {
            fail(info, KL_E_TYPE, KL_STATE_DEFAULT, "an embedding cannot contain NULL");
            return;
        }
        cells[i] = kl_distance_in_scan(m, a.floats + ea.offset, b.floats + eb.offset, ea.length);
    }
}

static void cosine_distance(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    distance(info, in, out, KL_METRIC_COSINE, "COSINE_DISTANCE");
}

static void l2_distance(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    distance(info, in, out, KL_METRIC_L2, "L2_DISTANCE");
}

static void dot_distance(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    distance(info, in, out, KL_METRIC_DOT, "INNER_PRODUCT");
}

static void add_parameter(duckdb_scalar_function f, duckdb_type id, bool list) {
    duckdb_logical_type type = kl_dk.create_logical_type(id);
    if (list) {
        duckdb_logical_type of = type;
        type = kl_dk.create_list_type(of);
        kl_dk.destroy_logical_type(&of);
    }
    kl_dk.scalar_function_add_parameter(f, type);
    kl_dk.destroy_logical_type(&type);
}

static duckdb_scalar_function create_function(
    struct kl_duck *d, const char *name, duckdb_type result, duckdb_scalar_function_t run) {
    duckdb_scalar_function f = kl_dk.create_scalar_function();
    duckdb_logical_type type = kl_dk.create_logical_type(result);
    kl_dk.scalar_function_set_name(f, name);
    kl_dk.scalar_function_set_return_type(f, type);
    kl_dk.scalar_function_set_extra_info(f, d, NULL);
    kl_dk.scalar_function_set_function(f, run);
    kl_dk.destroy_logical_type(&type);
    return f;
}

static duckdb_state register_one(struct kl_duck *d, duckdb_scalar_function f) {
    duckdb_state state = kl_dk.register_scalar_function(d->con, f);
    kl_dk.destroy_scalar_function(&f);
    return state;
}

struct variant {
    duckdb_type type;
    duckdb_scalar_function_t run;
};

/* Registers a function with one overload per element of `variants`. In each overload, the n_args arguments and the
 * result have that element's type. */
static duckdb_state register_set(
    struct kl_duck *d, const char *name, size_t n_args, const struct variant *variants, size_t n_variants) {
    duckdb_scalar_function_set set = kl_dk.create_scalar_function_set(name);
    duckdb_state state = DuckDBSuccess;
    for (size_t i = 0; i < n_variants && state == DuckDBSuccess; i++) {
        duckdb_scalar_function f = create_function(d, name, variants[i].type, variants[i].run);
        for (size_t arg = 0; arg < n_args; arg++) {
            add_parameter(f, variants[i].type, false);
        }
        state = kl_dk.add_scalar_function_to_set(set, f);
        kl_dk.destroy_scalar_function(&f);
    }
    if (state == DuckDBSuccess) {
        state = kl_dk.register_scalar_function_set(d->con, set);
    }
    kl_dk.destroy_scalar_function_set(&set);
    return state;
}

/* Registers kl_nonzero, kl_years, the arithmetic operators, kl_round and kl_limit. */
static duckdb_state register_arithmetic(struct kl_duck *d) {
    static const struct variant nonzero[] = {
        {DUCKDB_TYPE_SMALLINT, nonzero_i16},
        {DUCKDB_TYPE_INTEGER, nonzero_i32},
        {DUCKDB_TYPE_BIGINT, nonzero_i64},
        {DUCKDB_TYPE_HUGEINT, nonzero_i128},
        {DUCKDB_TYPE_FLOAT, nonzero_f32},
        {DUCKDB_TYPE_DOUBLE, nonzero_f64},
    };
    static const struct variant adds[] = {{DUCKDB_TYPE_FLOAT, add_f32}, {DUCKDB_TYPE_DOUBLE, add_f64}};
    static const struct variant subs[] = {{DUCKDB_TYPE_FLOAT, sub_f32}, {DUCKDB_TYPE_DOUBLE, sub_f64}};
    static const struct variant muls[] = {{DUCKDB_TYPE_FLOAT, mul_f32}, {DUCKDB_TYPE_DOUBLE, mul_f64}};
    static const struct variant divs[] = {
        {DUCKDB_TYPE_SMALLINT, div_i16},
        {DUCKDB_TYPE_INTEGER, div_i32},
        {DUCKDB_TYPE_BIGINT, div_i64},
        {DUCKDB_TYPE_FLOAT, div_f32},
        {DUCKDB_TYPE_DOUBLE, div_f64},
    };
    static const struct variant mods[] = {
        {DUCKDB_TYPE_SMALLINT, mod_i16},
        {DUCKDB_TYPE_INTEGER, mod_i32},
        {DUCKDB_TYPE_BIGINT, mod_i64},
    };
    static const struct variant years[] = {
        {DUCKDB_TYPE_DATE, checked_date},
        {DUCKDB_TYPE_TIMESTAMP, checked_timestamp},
        {DUCKDB_TYPE_TIMESTAMP_TZ, checked_timestamp},
    };
    bool ok = register_set(d, "kl_nonzero", 1, nonzero, KL_LEN(nonzero)) == DuckDBSuccess &&
              register_set(d, "kl_years", 1, years, KL_LEN(years)) == DuckDBSuccess &&
              register_set(d, "kl_add", 2, adds, KL_LEN(adds)) == DuckDBSuccess &&
              register_set(d, "kl_sub", 2, subs, KL_LEN(subs)) == DuckDBSuccess &&
              register_set(d, "kl_mul", 2, muls, KL_LEN(muls)) == DuckDBSuccess &&
              register_set(d, "kl_div", 2, divs, KL_LEN(divs)) == DuckDBSuccess &&
              register_set(d, "kl_mod", 2, mods, KL_LEN(mods)) == DuckDBSuccess;
    if (!ok) {
        return DuckDBError;
    }
    duckdb_scalar_function f = create_function(d, "kl_round", DUCKDB_TYPE_DOUBLE, round_even);
    add_parameter(f, DUCKDB_TYPE_DOUBLE, false);
    if (register_one(d, f) != DuckDBSuccess) {
        return DuckDBError;
    }
    f = create_function(d, "kl_limit", DUCKDB_TYPE_BIGINT, limit);
    add_parameter(f, DUCKDB_TYPE_BIGINT, false);
    add_parameter(f, DUCKDB_TYPE_BOOLEAN, false);
    return register_one(d, f);
}

enum kl_rc kl_duck__register_functions(struct kl_duck *d, struct kl_err *err) {
    static const struct {
        const char *name;
        duckdb_type result;
        duckdb_scalar_function_t run;
    } session[] = {
        {"kl_current_user", DUCKDB_TYPE_VARCHAR, current_user},
        {"kl_current_role", DUCKDB_TYPE_VARCHAR, current_role},
        {"kl_now", DUCKDB_TYPE_TIMESTAMP_TZ, now},
        {"kl_snowflake_id", DUCKDB_TYPE_BIGINT, snowflake_id},
        {"kl_uuid_v7", DUCKDB_TYPE_VARCHAR, uuid_v7},
        {"kl_ulid", DUCKDB_TYPE_VARCHAR, ulid},
    };
    duckdb_state state = kl_duck__register_types(d);
    for (size_t i = 0; i < KL_LEN(session) && state == DuckDBSuccess; i++) {
        duckdb_scalar_function f = create_function(d, session[i].name, session[i].result, session[i].run);
        kl_dk.scalar_function_set_volatile(f);
        state = register_one(d, f);
    }
    static const struct {
        const char *name;
        duckdb_scalar_function_t run;
    } distances[] = {
        {"kl_cosine_distance", cosine_distance}, {"kl_l2_distance", l2_distance}, {"kl_dot_distance", dot_distance}};
    for (size_t i = 0; i < KL_LEN(distances) && state == DuckDBSuccess; i++) {
        duckdb_scalar_function f = create_function(d, distances[i].name, DUCKDB_TYPE_DOUBLE, distances[i].run);
        add_parameter(f, DUCKDB_TYPE_FLOAT, true);
        add_parameter(f, DUCKDB_TYPE_FLOAT, true);
        state = register_one(d, f);
    }
    if (state == DuckDBSuccess) {
        duckdb_scalar_function f = create_function(d, "kl_avg", DUCKDB_TYPE_HUGEINT, average);
        duckdb_logical_type type = kl_dk.create_decimal_type(38, 16);
        kl_dk.scalar_function_set_return_type(f, type);
        kl_dk.destroy_logical_type(&type);
        add_parameter(f, DUCKDB_TYPE_HUGEINT, false);
        add_parameter(f, DUCKDB_TYPE_BIGINT, false);
        state = register_one(d, f);
    }
    if (state == DuckDBSuccess) {
        state = register_arithmetic(d);
    }
    if (state == DuckDBSuccess) {
        state = kl_duck__register_decimals(d);
    }
    if (state == DuckDBSuccess) {
        state = kl_duck__register_natives(d);
    }
    if (state == DuckDBSuccess) {
        state = kl_duck__register_callbacks(d);
    }
    if (state == DuckDBSuccess) {
        state = kl_duck__register_texts(d);
    }
    if (state != DuckDBSuccess) {
        return kl_fail(err, KL_E_INTERNAL, "cannot register functions in the analytical engine");
    }
    return KL_OK;
}
