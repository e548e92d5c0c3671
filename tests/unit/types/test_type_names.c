/* Tests type names: every accepted spelling, type modifiers, invalid names, and round trips through the SQL and JSON
 * forms. */
#include "support.h"
#include "types/conform.h"

static struct kl_type named(const char *name) {
    struct kl_type t;
    if (kl_type_parse(kl_slice_str(name), &t, &last_err) != KL_OK) {
        fail_msg("%s: %s", name, last_err.msg);
    }
    return t;
}

static void expect_invalid_type(const char *name, const char *message) {
    struct kl_type t;
    enum kl_rc rc = kl_type_parse(kl_slice_str(name), &t, &last_err);
    if (rc != KL_E_INVALID_SQL) {
        fail_msg("'%s' gave %d", name, rc);
    }
    assert_string_equal(last_err.msg, message);
}

/* Checks that each alias parses to the expected type. */
static void test_spellings(void **state) {
    static const struct {
        uint8_t id;
        const char *names;
    } all[] = {
        {KL_T_BOOLEAN, "BOOLEAN;bool;Bool;pg_catalog.bool"},
        {KL_T_SMALLINT, "SMALLINT;int2"},
        {KL_T_INT, "INT;INTEGER;INT4;MEDIUMINT;int(11)"},
        {KL_T_BIGINT, "BIGINT;INT8;INT64;BIGSERIAL;SERIAL8;SERIAL;SERIAL4;SMALLSERIAL;SERIAL2"},
        {KL_T_DOUBLE, "DOUBLE;DOUBLE PRECISION;double \t\n precision;FLOAT8;FLOAT64;float(25);FLOAT(53)"},
        {KL_T_FLOAT, "FLOAT;REAL;FLOAT4;float(24);FLOAT(1)"},
        {KL_T_TEXT, "TEXT;STRING;VARCHAR(20);varchar;CHAR(3);character varying(10);CHARACTER "
                    "VARYING;NVARCHAR(5);CLOB;"
                    "MEDIUMTEXT;LongText;ARRAY;ARRAY<INT>;ENUM('a','b');enum('x)y');SET('a')"
                    ";STRUCT<a INT>;bpchar"},
        {KL_T_TIMESTAMP, "TIMESTAMP;timestamp(3);TIMESTAMP WITH TIME ZONE;timestamp(6) with time zone;"
                         "TIMESTAMP WITHOUT TIME ZONE"},
        {KL_T_DATETIME, "DATETIME;TIMESTAMPTZ;timestamptz(3)"},
        {KL_T_DATE, "DATE;date "},
        {KL_T_TIME, "TIME;time(3);TIME WITHOUT TIME ZONE"},
        {KL_T_JSON, "JSON;JSONB"},
        {KL_T_BYTES, "BYTES;BYTEA;BINARY;VARBINARY(16);BLOB"},
        {KL_T_UUID, "UUID;  uuid  "},
        {KL_T_FILE, "FILE"},
        {KL_T_INTERVAL, "INTERVAL"},
        {KL_T_DECIMAL, "DECIMAL;NUMERIC;DEC(3);decimal ( 10 , 2 )"},
        {KL_T_EMBEDDING, "EMBEDDING(384);embedding( 3 )"},
    };
    for (size_t i = 0; i < KL_LEN(all); i++) {
        char *copy = kl_xstrdup(all[i].names), *save = NULL;
        for (char *name = strtok_r(copy, ";", &save); name; name = strtok_r(NULL, ";", &save)) {
            if (named(name).id != all[i].id) {
                fail_msg("%s is type %u, wanted %u", name, named(name).id, all[i].id);
            }
        }
        free(copy);
    }
}

static void test_modifiers(void **state) {
    struct kl_type t = named("DECIMAL");
    assert_int_equal(t.precision, 38);
    assert_int_equal(t.scale, 10);
    t = named("numeric(12)");
    assert_int_equal(t.precision, 12);
    assert_int_equal(t.scale, 0);
    t = named("NUMERIC(38,38)");
    assert_int_equal(t.precision, 38);
    assert_int_equal(t.scale, 38);
    assert_int_equal(named("EMBEDDING(8192)").dim, 8192);
    assert_int_equal(named("EMBEDDING(1)").dim, 1);
}

/* Checks the errors for unknown types and invalid modifiers. */
static void test_invalid_names(void **state) {
    static const char *const unknown[] = {"TINYINT", "INT UNSIGNED", "UNSIGNED INT", "money", "VARCHAR(20", "int[]",
        "point", "blob2", "hyper text", "a.b", "int)", "int(1)(2)"};
    for (size_t i = 0; i < KL_LEN(unknown); i++) {
        char want[100];
        snprintf(want, sizeof(want), "Unsupported data type: %s", unknown[i]);
        expect_invalid_type(unknown[i], want);
    }
    expect_invalid_type("", "Unsupported data type: ");
    expect_invalid_type("()", "Unsupported data type: ()");
    expect_invalid_type("EMBEDDING", "EMBEDDING type requires exactly one dimension parameter, e.g., EMBEDDING(384)");
    expect_invalid_type(
        "EMBEDDING(1,2)", "EMBEDDING type requires exactly one dimension parameter, e.g., EMBEDDING(384)");
    expect_invalid_type("EMBEDDING(abc)", "EMBEDDING dimension must be a positive integer, got 'abc'");
    expect_invalid_type("EMBEDDING(-3)", "EMBEDDING dimension must be a positive integer, got '-3'");
    expect_invalid_type("EMBEDDING(0)", "EMBEDDING dimension must be at least 1");
    expect_invalid_type("EMBEDDING(8193)", "EMBEDDING dimension must be at most 8192 (found 8193)");
    expect_invalid_type("DECIMAL(0)", "DECIMAL precision must be between 1 and 38");
    expect_invalid_type("DECIMAL(39,2)", "DECIMAL precision must be between 1 and 38");
    expect_invalid_type("DECIMAL(5,6)", "DECIMAL scale must be between 0 and the precision 5");
    expect_invalid_type("DECIMAL(5,-1)", "DECIMAL precision must be between 1 and 38");
    expect_invalid_type("DECIMAL(1,2,3)", "DECIMAL precision must be between 1 and 38");
    char name[4000];
    memset(name, 'x', sizeof(name));
    struct kl_type t;
    assert_int_equal(kl_type_parse(kl_slice(name, sizeof(name)), &t, &last_err), KL_E_INVALID_SQL);
    assert_int_equal(kl_type_parse(kl_slice(name, sizeof(name)), &t, NULL), KL_E_INVALID_SQL);
}

/* Asserts the SQL and JSON names of `t`, and that each name parses back to `t`, unless the type has no name of its own
 * and is reported as TEXT. */
static void expect_names(struct kl_type t, const char *sql, const char *json) {
    struct kl_buf b;
    kl_buf_init(&b, 0);
    kl_type_sql_name(t, &b);
    assert_true(kl_slice_eq_str(kl_buf_view(&b), sql));
    struct kl_type again;
    if (t.id != KL_T_NULL) {
        assert_int_equal(kl_type_parse(kl_buf_view(&b), &again, NULL), KL_OK);
        struct kl_type declared = t;
        declared.pg = t.id == KL_T_JSON ? KL_PG_JSON : t.pg;
        declared.modifier = t.id == KL_T_DECIMAL ? kl_decimal_modifier(t.precision, t.scale) : t.modifier;
        assert_memory_equal(&again, &declared, sizeof(t));
    }
    kl_buf_clear(&b);
    kl_type_json_name(t, &b);
    assert_true(kl_slice_eq_str(kl_buf_view(&b), json));
    assert_int_equal(kl_type_from_json_name(kl_buf_view(&b), &again), KL_OK);
    if (t.id != KL_T_NULL) {
        assert_memory_equal(&again, &t, sizeof(t));
    }
    kl_buf_deinit(&b);
}

/* Checks the SQL and JSON names of each type. */
static void test_printed_names(void **state) {
    expect_names(KL_TYPE(BOOLEAN), "BOOLEAN", "\"Boolean\"");
    expect_names(KL_TYPE(SMALLINT), "SMALLINT", "\"SmallInt\"");
    expect_names(KL_TYPE(INT), "INT", "\"Int\"");
    expect_names(KL_TYPE(BIGINT), "BIGINT", "\"BigInt\"");
    expect_names(KL_TYPE(FLOAT), "REAL", "\"Float\"");
    expect_names(KL_TYPE(DOUBLE), "DOUBLE", "\"Double\"");
    expect_names(KL_TYPE(TEXT), "TEXT", "\"Text\"");
    expect_names(KL_TYPE(TIMESTAMP), "TIMESTAMP", "\"Timestamp\"");
    expect_names(KL_TYPE(DATE), "DATE", "\"Date\"");
    expect_names(KL_TYPE(DATETIME), "DATETIME", "\"DateTime\"");
    expect_names(KL_TYPE(TIME), "TIME", "\"Time\"");
    expect_names(KL_TYPE(JSON), "JSON", "\"Json\"");
    expect_names(KL_TYPE(BYTES), "BYTES", "\"Bytes\"");
    expect_names(KL_TYPE(UUID), "UUID", "\"Uuid\"");
    expect_names(KL_TYPE(FILE), "FILE", "\"File\"");
    expect_names(KL_TYPE(INTERVAL), "INTERVAL", "\"Interval\"");
    expect_names(KL_TYPE(NULL), "TEXT", "\"Text\"");
    expect_names(dec(10, 2), "DECIMAL(10, 2)", "{\"Decimal\":{\"precision\":10,\"scale\":2}}");
    expect_names(emb(384), "EMBEDDING(384)", "{\"Embedding\":384}");
}

/* Checks that JSON type names allow whitespace and any key order, and that malformed ones are rejected. */
static void test_json_names(void **state) {
    struct kl_type t;
    assert_int_equal(
        kl_type_from_json_name(KL_S(" { \"Decimal\" : { \"scale\" : 2 , \"precision\" : 18 } } "), &t), KL_OK);
    assert_int_equal(t.precision, 18);
    assert_int_equal(t.scale, 2);
    static const char *const bad[] = {"", "\"", "BigInt", "\"bigint\"", "\"Nope\"", "{}", "{\"Decimal\":{}}",
        "{\"Decimal\":{\"precision\":39,\"scale\":2}}", "{\"Decimal\":{\"precision\":5,\"scale\":6}}",
        "{\"Decimal\":{\"precision\":10}}", "{\"Decimal\":{\"precision\":10,\"scale\":2}", "{\"Embedding\":0}",
        "{\"Embedding\":9000}", "{\"Embedding\":}", "{\"Embedding\":3}x",
        "{\"Decimal\":{\"precision\":10,\"scale\":2}}}"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        if (kl_type_from_json_name(kl_slice_str(bad[i]), &t) == KL_OK) {
            fail_msg("accepted %s", bad[i]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_spellings),
        cmocka_unit_test(test_modifiers),
        cmocka_unit_test(test_invalid_names),
        cmocka_unit_test(test_printed_names),
        cmocka_unit_test(test_json_names),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
