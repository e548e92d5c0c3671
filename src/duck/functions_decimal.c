/* Decimal operations for which DuckDB differs from the native executor. DuckDB divides decimals as doubles, keeps all
 * digits when it casts a double, and accepts strings that KalamDB does not consider numbers.
 *
 * kl_div_<s> and kl_mod_<s>, for s from 0 to 38, take two DECIMAL(38,s) arguments. A quotient has max(16, s) fractional
 * digits and is rounded half away from zero. A remainder has s fractional digits and the sign of the dividend. Both
 * functions raise "division by zero".
 *
 * kl_dec_<s>(x, precision, lenient) casts a double, float or string to DECIMAL(precision,s). It uses 15 significant
 * digits of a double and 6 of a float. A value that does not fit is an error, or NULL if `lenient` is true.
 *
 * There is one function per scale, because the types of a function are fixed. The printer converts both operands to the
 * same scale. Everything here runs on the instance's thread. */
#include "duck/internal.h"

#include <stdio.h>

#define QUOTIENT_SCALE 16
typedef unsigned __int128 u128;

static u128 magnitude(__int128 v) { return v < 0 ? (u128)0 - (u128)v : (u128)v; }

/* Returns the next decimal digit of *rest / divisor, and updates the remainder. Both values are less than 10^38, so
 * doubling them cannot overflow. */
static unsigned next_digit(u128 *rest, u128 divisor) {
    if (*rest < ((u128)1 << 124)) {
        u128 ten = *rest * 10;
        *rest = ten % divisor;
        return (unsigned)(ten / divisor);
    }
    unsigned digit = 0;
    u128 x = 0;
    for (int bit = 3; bit >= 0; bit--) {
        /* multiply the remainder by 10, one bit at a time, and reduce it modulo the divisor */
        x *= 2;
        digit *= 2;
        if (x >= divisor) {
            x -= divisor;
            digit++;
        }
        if (10 >> bit & 1) {
            x += *rest;
            if (x >= divisor) {
                x -= divisor;
                digit++;
            }
        }
    }
    *rest = x;
    return digit;
}

/* Computes a / b with `scale` fractional digits. Returns false if the result has more than 38 digits. */
static bool quotient(__int128 a, __int128 b, int scale, __int128 *ret) {
    u128 limit = 1, divisor = magnitude(b), q = magnitude(a) / divisor, rest = magnitude(a) % divisor;
    for (int i = 0; i < 37; i++) {
        limit *= 10;
    }
    for (int i = 0; i < scale; i++) {
        if (q >= limit) {
            return false;
        }
        q = q * 10 + next_digit(&rest, divisor);
    }
    q += rest >= divisor - rest;
    if (q >= limit * 10) {
        return false;
    }
    *ret = (a < 0) != (b < 0) ? -(__int128)q : (__int128)q;
    return true;
}

/* Divides two decimal vectors, producing `scale` fractional digits. If `scale` is negative, computes the remainder
 * instead. */
static void evaluate(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out, int scale) {
    duckdb_vector l = kl_dk.data_chunk_get_vector(in, 0), r = kl_dk.data_chunk_get_vector(in, 1);
    const uint64_t *l_valid = kl_dk.vector_get_validity(l), *r_valid = kl_dk.vector_get_validity(r);
    const kl_duck__huge *a = kl_dk.vector_get_data(l), *b = kl_dk.vector_get_data(r);
    kl_duck__huge *to = kl_dk.vector_get_data(out);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        __int128 q;
        if (!kl_duck__valid(l_valid, i) || !kl_duck__valid(r_valid, i)) {
            kl_duck__set_null(out, i);
        } else if (b[i] == 0) {
            kl_duck__function_fail(info, KL_E_EXEC, KL_STATE_DIVISION_BY_ZERO, "division by zero");
            return;
        } else if (scale < 0) {
            to[i] = a[i] % b[i];
        } else if (quotient(a[i], b[i], scale, &q)) {
            to[i] = q;
        } else {
            kl_duck__function_fail(info, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow");
            return;
        }
    }
}

static void divide(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    evaluate(info, in, out, QUOTIENT_SCALE);
}

static void modulo(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) { evaluate(info, in, out, -1); }

#define WIDE(s)                                                                                                        \
    static void divide_##s(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {                       \
        evaluate(info, in, out, s);                                                                                    \
    }
#define EACH_WIDE(X)                                                                                                   \
    X(17)                                                                                                              \
    X(18)                                                                                                              \
    X(19)                                                                                                              \
    X(20) X(21) X(22) X(23) X(24) X(25) X(26) X(27) X(28) X(29) X(30) X(31) X(32) X(33) X(34) X(35) X(36) X(37) X(38)
EACH_WIDE(WIDE)
#define ENTRY(s) divide_##s,
static const duckdb_scalar_function_t wide[] = {EACH_WIDE(ENTRY)};

/* ---- casts ---- */

static int scale_of(duckdb_vector v) {
    duckdb_logical_type t = kl_dk.vector_get_column_type(v);
    int scale = kl_dk.decimal_scale(t);
    kl_dk.destroy_logical_type(&t);
    return scale;
}

static enum kl_rc cast_row(struct kl_duck *d, const struct kl_duck_column *from, size_t row, struct kl_type t,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    kl_arena_reset(&d->native_arena);
    KL_TRY(kl_duck__read(from, row, &d->native_arena, &v, err));
    return kl_val_cast(&v, t, KL_CAST_EXPLICIT, &d->native_arena, ret, err);
}

/* Implements kl_dec_<s>(x, precision, lenient) with the native executor's cast. */
static void cast(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    duckdb_vector arg = kl_dk.data_chunk_get_vector(in, 0);
    const int32_t *precision = kl_dk.vector_get_data(kl_dk.data_chunk_get_vector(in, 1));
    const bool *lenient = kl_dk.vector_get_data(kl_dk.data_chunk_get_vector(in, 2));
    kl_duck__huge *to = kl_dk.vector_get_data(out);
    struct kl_type t = {.id = KL_T_DECIMAL, .scale = (uint8_t)scale_of(out)};
    struct kl_duck_reader reader;
    struct kl_duck_column from;
    kl_duck__reader_init(&reader, kl_dk.vector_get_column_type(arg));
    kl_duck__column_init(&from, &reader, arg);
    for (size_t i = 0; i < kl_dk.data_chunk_get_size(in); i++) {
        struct kl_val v;
        struct kl_err err = {0};
        t.precision = (uint8_t)precision[i];
        if (!kl_duck__valid(from.validity, i)) {
            kl_duck__set_null(out, i);
        } else if (cast_row(kl_dk.scalar_function_get_extra_info(info), &from, i, t, &v, &err) == KL_OK) {
            to[i] = kl_val_dec(&v);
        } else if (lenient[i]) {
            kl_duck__set_null(out, i);
        } else {
            kl_duck__function_fail(info, err.rc, err.state, err.msg);
            break;
        }
    }
    kl_duck__reader_deinit(&reader);
}

/* ---- registration ---- */

static void add_parameter(duckdb_scalar_function f, duckdb_logical_type owned) {
    kl_dk.scalar_function_add_parameter(f, owned);
    kl_dk.destroy_logical_type(&owned);
}

/* Creates a function that has no parameters yet. Its name is the printf format `form` applied to `scale`. */
static duckdb_scalar_function create_function(
    struct kl_duck *d, const char *form, int scale, int result_scale, duckdb_scalar_function_t run) {
    char name[16];
    snprintf(name, sizeof(name), form, scale);
    duckdb_scalar_function f = kl_dk.create_scalar_function();
    duckdb_logical_type result = kl_dk.create_decimal_type(38, (uint8_t)result_scale);
    kl_dk.scalar_function_set_name(f, name);
    kl_dk.scalar_function_set_return_type(f, result);
    kl_dk.scalar_function_set_extra_info(f, d, NULL);
    kl_dk.scalar_function_set_function(f, run);
    kl_dk.destroy_logical_type(&result);
    return f;
}

static duckdb_state add_binary(
    struct kl_duck *d, const char *form, int scale, int result_scale, duckdb_scalar_function_t run) {
    duckdb_scalar_function f = create_function(d, form, scale, result_scale, run);
    add_parameter(f, kl_dk.create_decimal_type(38, (uint8_t)scale));
    add_parameter(f, kl_dk.create_decimal_type(38, (uint8_t)scale));
    duckdb_state state = kl_dk.register_scalar_function(d->con, f);
    kl_dk.destroy_scalar_function(&f);
    return state;
}

/* Registers kl_dec_<scale> for DOUBLE, FLOAT and VARCHAR arguments. */
static duckdb_state add_casts(struct kl_duck *d, int scale) {
    static const duckdb_type from[] = {DUCKDB_TYPE_DOUBLE, DUCKDB_TYPE_FLOAT, DUCKDB_TYPE_VARCHAR};
    char name[16];
    snprintf(name, sizeof(name), "kl_dec_%d", scale);
    duckdb_scalar_function_set set = kl_dk.create_scalar_function_set(name);
    duckdb_state state = DuckDBSuccess;
    for (size_t i = 0; i < KL_LEN(from) && state == DuckDBSuccess; i++) {
        duckdb_scalar_function f = create_function(d, "kl_dec_%d", scale, scale, cast);
        add_parameter(f, kl_dk.create_logical_type(from[i]));
        add_parameter(f, kl_dk.create_logical_type(DUCKDB_TYPE_INTEGER));
        add_parameter(f, kl_dk.create_logical_type(DUCKDB_TYPE_BOOLEAN));
        state = kl_dk.add_scalar_function_to_set(set, f);
        kl_dk.destroy_scalar_function(&f);
    }
    if (state == DuckDBSuccess) {
        state = kl_dk.register_scalar_function_set(d->con, set);
    }
    kl_dk.destroy_scalar_function_set(&set);
    return state;
}

duckdb_state kl_duck__register_decimals(struct kl_duck *d) {
    for (int s = 0; s <= 38; s++) {
        bool short_ = s <= QUOTIENT_SCALE;
        duckdb_scalar_function_t run = short_ ? divide : wide[s - QUOTIENT_SCALE - 1];
        if (add_binary(d, "kl_div_%d", s, short_ ? QUOTIENT_SCALE : s, run) != DuckDBSuccess ||
            add_binary(d, "kl_mod_%d", s, s, modulo) != DuckDBSuccess || add_casts(d, s) != DuckDBSuccess) {
            return DuckDBError;
        }
    }
    return DuckDBSuccess;
}
