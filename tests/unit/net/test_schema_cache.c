/* Tests the cache of JSON column descriptions: their content, and that a cached description is never used for different
 * columns. */
#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "messages/messages.h"
#include "net/parts/parts.h"
#include "types/array.h"

#include <stdio.h>
#include <stdlib.h>

static struct kl_buf expected, cached;

static void check(struct kl_schema_cache *c, const struct kl_sink_col *cols, size_t n) {
    kl_buf_clear(&expected);
    kl_buf_clear(&cached);
    kl_buf_puts(&cached, "before");
    kl_msg_put_columns(&expected, cols, n);
    kl_schema_cache_write(c, &cached, cols, n);
    assert_int_equal(cached.len, expected.len + 6);
    assert_memory_equal(cached.data + 6, expected.data, expected.len);
}

/* Checks the exact JSON for a set of columns, on the first call and on cache hits. */
static void writes_expected_json(void **state) {
    const struct kl_sink_col cols[] = {
        {.name = KL_S("id"), .type = KL_TYPE(BIGINT), .flags = KL_COL_PK | KL_COL_NOT_NULL},
        {.name = KL_S("a \"b\""), .type = KL_TYPE(TEXT)},
        {.name = KL_S("n"), .type = {.id = KL_T_DECIMAL, .precision = 10, .scale = 2}, .flags = KL_COL_UNIQUE},
    };
    struct kl_schema_cache *c = kl_schema_cache_new();
    for (int i = 0; i < 3; i++) {
        check(c, cols, 3);
        kl_buf_putc(&expected, '\0');
        assert_string_equal(expected.data,
            "{\"name\":\"id\",\"data_type\":\"BigInt\",\"index\":0,\"flags\":[\"pk\",\"nn\"]},"
            "{\"name\":\"a \\\"b\\\"\",\"data_type\":\"Text\",\"index\":1},"
            "{\"name\":\"n\",\"data_type\":{\"Decimal\":{\"precision\":10,\"scale\":2}},\"index\":"
            "2,"
            "\"flags\":[\"uq\"]}");
    }
    check(c, NULL, 0);
    check(c, NULL, 0);
    kl_schema_cache_free(c);
    kl_schema_cache_free(NULL);
}

/* Changes one column property at a time at the same memory address, and checks that the cache notices each change. */
static void distinguishes_columns(void **state) {
    struct kl_schema_cache *c = kl_schema_cache_new();
    char name[4] = "abc";
    struct kl_sink_col cols[2] = {
        {.name = kl_slice(name, 3), .type = KL_TYPE(DECIMAL)}, {.name = KL_S("second"), .type = KL_TYPE(TEXT)}};
    unsigned seed = unit_seed();
    for (int i = 0; i < 20000; i++) {
        unsigned v = (unsigned)rand_r(&seed);
        switch (v % 7) {
        case 0:
            name[v / 7 % 3] = (char)('a' + v / 21 % 3);
            break;
        case 1:
            cols[0].name.len = v / 7 % 4;
            break;
        case 2:
            cols[0].type.precision = (uint8_t)(1 + v / 7 % 3);
            break;
        case 3:
            cols[0].type.scale = (uint8_t)(v / 7 % 2);
            break;
        case 4:
            cols[0].type.id = v / 7 % 2 ? KL_T_DECIMAL : KL_T_EMBEDDING;
            break;
        case 5:
            cols[0].type.dim = (uint16_t)(1 + v / 7 % 2);
            break;
        default:
            cols[1].flags = (uint8_t)(v / 7 % 8);
            break;
        }
        check(c, cols, 1 + v / 64 % 2);
    }
    kl_schema_cache_free(c);
}

static void distinguishes_array_elements(void **state) {
    struct kl_schema_cache *c = kl_schema_cache_new();
    struct kl_sink_col col = {.name = KL_S("v"), .type = kl_array_type(KL_TYPE(BIGINT))};
    check(c, &col, 1);
    check(c, &col, 1);

    col.type = kl_array_type(KL_TYPE(DATETIME));
    check(c, &col, 1);
    kl_schema_cache_free(c);
}

/* Checks more columns than the cache stores, names of many lengths, and an output buffer that is too small. */
static void limits(void **state) {
    enum { MANY = 2000 };
    struct kl_schema_cache *c = kl_schema_cache_new();
    struct kl_sink_col *cols = calloc(MANY, sizeof *cols);
    static char long_name[40000];
    memset(long_name, 'x', sizeof long_name);
    assert_non_null(cols);
    for (size_t i = 0; i < MANY; i++) {
        cols[i] = (struct kl_sink_col){.name = KL_S("c"), .type = KL_TYPE(INT)};
    }
    for (size_t n = 0; n <= MANY; n += 40) {
        check(c, cols, n);
        check(c, cols, n);
    }
    for (size_t len = 0; len < sizeof long_name; len += 997) {
        cols[0].name = kl_slice(long_name, len);
        check(c, cols, 1);
        check(c, cols, 1);
    }
    struct kl_buf small;
    kl_buf_init(&small, 100);
    cols[0].name = KL_S("another");
    kl_schema_cache_write(c, &small, cols, 10);
    assert_true(small.failed);
    kl_buf_deinit(&small);
    check(c, cols, 10); /* the truncated output must not have been cached */
    free(cols);
    kl_schema_cache_free(c);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(writes_expected_json),
        cmocka_unit_test(distinguishes_columns),
        cmocka_unit_test(distinguishes_array_elements),
        cmocka_unit_test(limits),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    kl_buf_deinit(&expected);
    kl_buf_deinit(&cached);
    return failed;
}
