/* Tests the INET type: parsing, printing, ordering and invalid stored bytes. tests/it/postgres/casts.test.ts compares
 * the type with a real PostgreSQL server. */
#include "support.h"

static const struct kl_type inet = KL_TYPE(INET);

/* Asserts that `text` parses and then prints as `wants`, or as `text` itself if `wants` is NULL. */
static void shows(const char *text, const char *wants) {
    struct kl_val v = parse(inet, text);
    struct kl_buf out = {0};
    kl_val_to_text(&v, &out);
    kl_buf_putc(&out, '\0');
    assert_string_equal(out.data, wants ? wants : text);
    kl_buf_deinit(&out);
}

static void test_parse_and_print(void **state) {
    static const char *const same[] = {"0.0.0.0", "192.168.1.5", "192.168.1.5/24", "10.0.0.0/8", "0.0.0.0/0",
        "::", "::1", "2001:db8::/32", "2001:db8::5/64", "::ffff:1.2.3.4", "1:2:3:4:5:6:7:8", "::/0"};
    for (size_t i = 0; i < KL_LEN(same); i++) {
        shows(same[i], NULL);
    }
    shows("10.1/16", "10.1.0.0/16");
    shows("10/8", "10.0.0.0/8");
    shows("192.168.001.005/32", "192.168.1.5");
    shows("2001:0DB8:0:0:0:0:0:1/128", "2001:db8::1");
}

static void test_invalid_input(void **state) {
    static const char *const bad[] = {"", " ", "x", "10.1", "1.2.3.4.5", "1.2.3.256", "1.2.3.4/33", "1.2.3.4/", "/8",
        "1..2.3", "1.2.3.4/-1", "1.2.3.4/8x", "10/16", "1::2::3", "::1/129", "fe80::1%eth0", "::1/",
        "12345::", "00000000000000000000000000000000000000000000000::1"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        char want[200];
        snprintf(want, sizeof(want), "invalid input syntax for type inet: \"%s\"", bad[i]);
        refused(inet, bad[i], KL_E_TYPE, want);
    }
}

/* Checks that IPv4 sorts before IPv6, then by network, mask length and address, and that only equal values have equal
 * hashes. */
static void test_order(void **state) {
    static const char *const rising[] = {"0.0.0.0/0", "0.0.0.1/0", "10.0.0.0/8", "10.0.0.1/8", "10.255.0.0/8",
        "10.0.0.0/9", "10.0.0.0", "10.0.0.1", "10.1.0.0/16", "10.1.0.7/16", "10.1.0.7", "192.168.1.5/24", "255.0.0.0",
        "::/0", "::1", "2001:db8::/32", "2001:db8::5/32", "2001:db8::5/64", "2001:db8::5"};
    for (size_t i = 0; i < KL_LEN(rising); i++) {
        for (size_t k = 0; k < KL_LEN(rising); k++) {
            struct kl_val a = parse(inet, rising[i]), b = parse(inet, rising[k]);
            int c = kl_val_cmp(&a, &b);
            if ((c > 0) - (c < 0) != (i > k) - (i < k)) {
                fail_msg("%s against %s gives %d", rising[i], rising[k], c);
            }
            assert_true((kl_val_hash(&a) == kl_val_hash(&b)) == (i == k));
        }
    }
}

static void test_casts(void **state) {
    struct kl_val text = kl_val_text(KL_S("10.0.0.1")), v, back;
    assert_int_equal(kl_val_cast(&text, inet, KL_CAST_ASSIGN, &arena, &v, &last_err), KL_OK);
    assert_int_equal(v.type, KL_T_INET);
    assert_int_equal(kl_val_cast(&v, KL_TYPE(TEXT), KL_CAST_ASSIGN, &arena, &back, &last_err), KL_OK);
    assert_true(kl_val_same(&text, &back));
    assert_int_equal(kl_val_cast(&v, KL_TYPE(BIGINT), KL_CAST_EXPLICIT, &arena, &back, &last_err), KL_E_TYPE);
}

/* Checks that printing is safe for arbitrary bytes, which a corrupt row may contain. */
static void test_arbitrary_bytes(void **state) {
    seed_init();
    for (int i = 0; i < 20000; i++) {
        char bytes[40];
        size_t len = below(sizeof(bytes));
        for (size_t k = 0; k < len; k++) {
            bytes[k] = (char)below(256);
        }
        if (len > 0 && below(2)) {
            bytes[0] = below(2) ? 4 : 6;
        }
        char *exact = malloc(len + 1); /* a tightly sized copy lets the sanitizer detect reads past the end */
        memcpy(exact, bytes, len);
        struct kl_val v = kl_val_str(KL_T_INET, kl_slice(exact, len));
        struct kl_buf out = {0};
        kl_val_to_json(&v, &out);
        kl_val_to_sql(&v, &out);
        assert_false(out.failed);
        kl_buf_deinit(&out);
        free(exact);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_parse_and_print), cmocka_unit_test(test_invalid_input),
        cmocka_unit_test(test_order), cmocka_unit_test(test_casts), cmocka_unit_test(test_arbitrary_bytes)};
    return cmocka_run_group_tests(tests, setup, teardown);
}
