/* Tests that sorting by binary sort keys produces the same order as comparing the values, and that the sort is
 * stable. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <cmocka.h>

#include "sql/exec/rows.h"
#include "types/array.h"

#define KEYS 3
#define ROWS 700
#define TEXT_BYTES 150

static const uint8_t types[] = {
    KL_T_BIGINT, KL_T_INT, KL_T_DATE, KL_T_BOOLEAN, KL_T_DOUBLE, KL_T_DECIMAL, KL_T_TEXT, KL_T_BYTES, KL_T_INTERVAL};
static struct kl_val vals[ROWS][KEYS];
static char texts[ROWS][KEYS][TEXT_BYTES];

static size_t below(size_t n) { return (size_t)random() % n; }

/* Returns a random value of `type`. Strings are written to `text` and start with a common prefix of `shared` bytes. If
 * `odd` is set, decimals have mixed scales and some do not fit in 64 bits. */
static struct kl_val draw_value(uint8_t type, size_t shared, bool odd, char *text) {
    static const int64_t ints[] = {INT64_MIN, -256, -1, 0, 1, 255, 256, 1 << 20, INT64_MAX};
    static const double reals[] = {-INFINITY, -1e300, -1.5, -0.0, 0.0, 5e-324, 1.5, INFINITY, NAN, -NAN};
    int64_t small = (int64_t)below(600) - 300;
    size_t len = shared + below(10);
    switch (below(8) == 0 ? KL_T_NULL : type) {
    case KL_T_NULL:
        return kl_val_null(type);
    case KL_T_BIGINT:
        return kl_val_i64(ints[below(KL_LEN(ints))]);
    case KL_T_BOOLEAN:
        return kl_val_bool(below(2));
    case KL_T_DOUBLE:
        return kl_val_double(reals[below(KL_LEN(reals))]);
    case KL_T_DECIMAL:
        return kl_val_decimal((__int128)small * (odd && below(9) == 0 ? INT64_MAX : 1), odd ? (uint8_t)below(2) : 2);
    case KL_T_INTERVAL:
        return (struct kl_val){.type = type, .iv = {.months = (int32_t)below(2), .days = (int32_t)below(40)}};
    case KL_T_TEXT:
    case KL_T_BYTES:
        for (size_t i = 0; i < len; i++) {
            text[i] = i < shared ? 'x' : "\0\0a\xff"[below(4)];
        }
        return kl_val_str(type, kl_slice(text, len));
    default:
        return kl_val_int(type, small);
    }
}

/* Sorts random rows by up to three keys and checks each adjacent pair with kl_order_compare. */
static void sort_agrees_with_comparison(void **state) {
    static struct kl_order_item items[ROWS];
    for (unsigned seed = 0; seed < 600; seed++) {
        srandom(seed);
        struct kl_expr exprs[KEYS] = {0};
        struct kl_order_key order[KEYS];
        size_t n = below(seed % 2 ? ROWS : 60), n_keys = 1 + below(KEYS);
        for (size_t k = 0; k < n_keys; k++) {
            size_t shared = below(4) == 0 ? below(TEXT_BYTES - 10) : below(8);
            bool odd = below(2);
            exprs[k].type.id = types[below(KL_LEN(types))];
            order[k] = (struct kl_order_key){&exprs[k], below(2), below(2)};
            for (size_t i = 0; i < n; i++) {
                vals[i][k] = draw_value(exprs[k].type.id, shared, odd, texts[i][k]);
                items[i].keys = vals[i];
            }
        }
        assert_int_equal(kl_order_sort(order, n_keys, items, n, NULL, NULL), KL_OK);
        for (size_t i = 1; i < n; i++) {
            int c = kl_order_compare(order, n_keys, items[i - 1].keys, items[i].keys);
            if (c > 0 || (c == 0 && items[i - 1].keys >= items[i].keys)) {
                fail_msg("seed %u: row %zu of %zu is out of order", seed, i, n);
            }
        }
    }
}

/* A few long arrays must exhaust a budget, so the comparisons are charged by size. No item may be lost. */
static void sorting_arrays_can_be_interrupted(void **state) {
    struct kl_arena arena = {0};
    struct kl_array_builder builder = {.arena = &arena, .element = KL_T_INT};
    struct kl_val array, element = kl_val_int(KL_T_INT, 1);
    for (size_t i = 0; i < 20000; i++) {
        kl_array_add(&builder, &element);
    }
    assert_int_equal(kl_array_finish(&builder, NULL, &array, NULL), KL_OK);

    struct kl_order_item items[16];
    for (size_t i = 0; i < KL_LEN(items); i++) {
        vals[i][0] = array;
        vals[i][1] = kl_val_i64((int64_t)(i * 7 % KL_LEN(items)));
        items[i].keys = vals[i];
    }
    const struct kl_order_key order[2] = {0};
    struct kl_steps brief = kl_steps_brief(), late = kl_steps_with_deadline((struct kl_deadline){.deadline_ns = 1});
    assert_int_equal(kl_order_sort(order, 2, items, KL_LEN(items), &brief, NULL), KL_E_COSTLY);
    assert_int_equal(kl_order_sort(order, 2, items, KL_LEN(items), &late, NULL), KL_E_TIMEOUT);

    assert_int_equal(kl_order_sort(order, 2, items, KL_LEN(items), NULL, NULL), KL_OK);
    for (size_t i = 0; i < KL_LEN(items); i++) {
        assert_int_equal(items[i].keys[1].i, i);
    }
    kl_arena_deinit(&arena);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sort_agrees_with_comparison), cmocka_unit_test(sorting_arrays_can_be_interrupted)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
