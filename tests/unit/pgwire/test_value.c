/* Tests binary values that no driver sends, and the fields of an ErrorResponse. Ordinary values are
 * compared with PostgreSQL in tests/it/pgwire/pg_types.test.ts. */
#include "../types/support.h"
#include "base/err_codec.h"
#include "pgwire/value.h"

static enum kl_rc read_hex(unsigned pg, const char *hex, struct kl_val *ret) {
    struct kl_buf bytes = {0};
    assert_true(kl_hex_decode(&bytes, kl_slice_str(hex)));
    struct kl_slice copy = kl_arena_dup(&arena, kl_buf_view(&bytes));
    kl_buf_deinit(&bytes);
    return kl_pgwire_read_value(KL_TIME_DEFAULTS, kl_pg_type(pg), true, copy, &arena, ret, &last_err);
}

static void reads_as(unsigned pg, const char *hex, const char *wants) {
    struct kl_val v;
    struct kl_buf text = {0};
    assert_int_equal(read_hex(pg, hex, &v), KL_OK);
    kl_val_to_text(&v, &text);
    kl_buf_putc(&text, '\0');
    assert_string_equal(text.data, wants);
    kl_buf_deinit(&text);
}

#define INT4_ARRAY                                                                                                     \
    "00000001"                                                                                                         \
    "00000000"                                                                                                         \
    "00000017" /* header of a one-dimensional int4 array without NULLs */

/* Checks that malformed or out-of-range binary values are rejected with the right SQLSTATE. */
static void test_malformed_binary_is_rejected(void **state) {
    static const struct {
        unsigned pg;
        const char *hex, *sqlstate;
    } bad[] = {
        {KL_PG_BOOL, "", "22P03"},
        {KL_PG_INT4, "000001", "22P03"},
        {KL_PG_INT4, "0000000001", "22P03"},
        {KL_PG_FLOAT8, "00000000", "22P03"},
        {KL_PG_UUID, "00", "22P03"},
        {KL_PG_OID, "0000000000000001", "22P03"},
        {KL_PG_TEXT, "ff", "22021"},
        {KL_PG_TEXT, "610062", "22021"},
        {KL_PG_JSONB, "", "22P03"},
        {KL_PG_JSONB, "0231", "22P03"},
        {KL_PG_JSONB, "017b", "22P02"},
        {KL_PG_DATE, "7ffffffe", "22008"},
        {KL_PG_TIMESTAMP, "7ffffffffffffffe", "22008"},
        {KL_PG_TIMESTAMPTZ, "8000000000000001", "22008"},
        {KL_PG_TIME, "ffffffffffffffff", "22008"},
        {KL_PG_INET, "0221000401020304", "22P03"},        /* a prefix length of 33 */
        {KL_PG_INET, "022000ff01020304", "22P03"},        /* an address of 255 bytes */
        {KL_PG_NUMERIC, "ffff000000000000", "22P03"},     /* declares 65,535 digit groups, but has none */
        {KL_PG_NUMERIC, "00010000000000002710", "22P03"}, /* a digit group with the value 10,000 */
        {KL_PG_NUMERIC, "00017fff000000000001", "22003"}, /* 1e131068 */
        {KL_PG_NUMERIC, "00010009000000000064", "22003"}, /* 1e38 */
        {KL_PG_NUMERIC, "00000000c0000000", "0A000"},     /* NaN */
        {KL_PG_VECTOR, "ffff000000000000", "22P03"},
        {KL_PG_VECTOR, "000100007fc00000", "22P02"}, /* NaN */
        {KL_PG_INT4 | KL_PG_ARRAY, INT4_ARRAY "7fffffff00000001", "22P03"},
        {KL_PG_INT4 | KL_PG_ARRAY, INT4_ARRAY "00000001000000017fffffff", "22P03"},
        {KL_PG_INT4 | KL_PG_ARRAY, INT4_ARRAY "0000000100000001fffffffe", "22P03"},
        {KL_PG_INT4 | KL_PG_ARRAY, INT4_ARRAY "000000000000000100", "22P03"},
        {KL_PG_INT4 | KL_PG_ARRAY, "0000000000000000000003ef", "22P03"}, /* the element type is an array type */
        {KL_PG_INT4 | KL_PG_ARRAY, "ffffffff00000000000000170000000000000001", "22P03"},
    };
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        struct kl_val v;
        enum kl_rc rc = read_hex(bad[i].pg, bad[i].hex, &v);
        if (rc == KL_OK || strcmp(kl_err_sqlstate(&last_err, rc), bad[i].sqlstate) != 0) {
            fail_msg("%s: %s", bad[i].hex, rc == KL_OK ? "accepted" : last_err.msg);
        }
    }
}

/* Checks that valid but unusual binary values are read correctly. */
static void test_unusual_binary_is_accepted(void **state) {
    reads_as(KL_PG_NUMERIC,
        "0003000100000002"
        "0000"
        "0001"
        "04d2",
        "1.12"); /* the binary input has a leading zero digit group, and digits beyond the scale */
    reads_as(KL_PG_NUMERIC,
        "0001800040000002"
        "0001",
        "0.00");
    reads_as(KL_PG_NUMERIC,
        "0001000900000000"
        "0063",
        "99000000000000000000000000000000000000");
    reads_as(KL_PG_OID, "ffffffff", "4294967295");
    reads_as(KL_PG_INT8 | KL_PG_ARRAY,
        INT4_ARRAY "0000000200000005"
                   "0000000400000007"
                   "ffffffff",
        "[5:6]={7,NULL}");
}

/* The binary format preserves the value of a decimal. */
static void test_decimals_round_trip(void **state) {
    for (int i = 0; i < 20000; i++) {
        __int128 unscaled = 0;
        for (uint64_t digits = below(39); digits > 0; digits--) {
            unscaled = unscaled * 10 + (below(3) == 0 ? 0 : below(10));
        }
        struct kl_val v = kl_val_decimal(below(2) ? unscaled : -unscaled, (uint8_t)below(39)), back;
        char storage[64];
        struct kl_buf out = kl_buf_on(storage, sizeof(storage));
        assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, KL_TYPE(DECIMAL), true, &v, &out, &last_err), KL_OK);
        assert_int_equal(
            kl_pgwire_read_value(KL_TIME_DEFAULTS, KL_TYPE(DECIMAL), true, kl_buf_view(&out), &arena, &back, &last_err),
            KL_OK);
        assert_true(kl_val_dec(&back) == kl_val_dec(&v) && back.scale == v.scale);
    }
}

static void test_value_is_written_as_the_declared_type(void **state) {
    char storage[64];
    struct kl_buf out = kl_buf_on(storage, sizeof(storage));
    const struct kl_val small = kl_val_i64(7), large = kl_val_i64(INT64_MAX), ragged = kl_val_text(KL_S("[[1],[2,3]]"));
    assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, KL_TYPE(INT), true, &small, &out, &last_err), KL_OK);
    assert_true(kl_slice_eq(kl_buf_view(&out), KL_S("\0\0\0\7")));
    assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, KL_TYPE(INT), true, &large, &out, &last_err), KL_E_TYPE);
    assert_int_equal(
        kl_pgwire_write_value(KL_TIME_DEFAULTS, kl_pg_array_of(KL_TYPE(INT)), true, &ragged, &out, &last_err),
        KL_E_TYPE);
}

static void test_binary_tsvector_never_loses_positions(void **state) {
    const struct kl_val last = kl_val_text(KL_S("a:16383")), beyond = kl_val_text(KL_S("a:16384"));
    const struct kl_type t = KL_TYPE(TSVECTOR);
    struct kl_buf out = {0};
    assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, t, true, &last, &out, &last_err), KL_OK);
    assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, t, true, &beyond, &out, &last_err), KL_E_TOO_LARGE);
    assert_int_equal(kl_pgwire_write_value(KL_TIME_DEFAULTS, t, false, &beyond, &out, &last_err), KL_OK);
    kl_buf_deinit(&out);
}

static void test_values_in_errors_are_not_parsed_as_names(void **state) {
    struct kl_pgwire_error e;
    kl_fail_at(&last_err, KL_E_CONSTRAINT, 6, "duplicate key");
    kl_err_set_constraint(&last_err, "app", "t", "t_a_key");
    kl_err_set_detail(&last_err, "Key (a)=(%s) exists.", "column \"b\" of relation \"u\"");
    kl_err_append_detail(&last_err);
    kl_err_label(&last_err, "Primary key violation");
    kl_pgwire_error_of(&last_err, KL_E_CONSTRAINT, KL_S("'\u00e4' x"), &e);
    assert_true(kl_slice_eq_str(e.constraint, "t_a_key") && e.column.len == 0 && kl_slice_eq_str(e.table, "t"));
    assert_true(kl_slice_eq_str(e.message, "duplicate key"));
    assert_true(kl_slice_starts_with(e.detail, KL_S("Key (a)")));
    assert_int_equal(e.position, 5);
}

/* Decodes every prefix of an encoded error whose detail is too long. Only the complete encoding is valid. */
static void test_error_fields_survive_truncation_and_forwarding(void **state) {
    struct kl_err sent, received;
    kl_fail_state(&sent, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION, "null");
    kl_err_set_mark(&sent, KL_MARK_COLUMNS_CHANGED);
    kl_err_set_column(&sent, "app", "t", "c");
    kl_err_set_detail(&sent, "%600s", "long");
    kl_err_append_detail(&sent);
    kl_err_name_statement(&sent, 3);
    struct kl_buf bytes = {0};
    kl_err_encode(&sent, sent.rc, &bytes);

    for (size_t len = 0; len <= bytes.len; len++) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice(bytes.data, len));
        assert_int_equal(kl_err_decode(&r, &received), len < bytes.len ? KL_E_IO : KL_E_CONSTRAINT);
    }
    kl_buf_deinit(&bytes);
    assert_true(received.state == sent.state && received.mark == sent.mark && received.statement == 3);
    assert_true(kl_slice_eq_str(kl_err_field(&received, KL_ERR_COLUMN), "c"));
    assert_true(kl_slice_eq_str(kl_err_primary_message(&received), "Statement 3 failed: null"));

    kl_fail(&received, KL_E_INTERNAL, "hidden");
    assert_int_equal(kl_err_field(&received, KL_ERR_DETAIL).len, 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_malformed_binary_is_rejected),
        cmocka_unit_test(test_unusual_binary_is_accepted),
        cmocka_unit_test(test_decimals_round_trip),
        cmocka_unit_test(test_value_is_written_as_the_declared_type),
        cmocka_unit_test(test_binary_tsvector_never_loses_positions),
        cmocka_unit_test(test_values_in_errors_are_not_parsed_as_names),
        cmocka_unit_test(test_error_fields_survive_truncation_and_forwarding),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
