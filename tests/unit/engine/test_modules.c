/* Tests that every record kind has exactly one owner among the module descriptors. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "engine/modules.h"

static struct kl_engine engine;
static struct kl_err err;

/* Verifies the server's modules together with an additional one. */
static enum kl_rc verify_with(const struct kl__module *extra) {
    static const struct kl__module *modules[KL__MODULES_MAX + 2];
    for (size_t i = 0; i < kl__all_modules.n; i++) {
        modules[i] = kl__all_modules.modules[i];
    }
    modules[kl__all_modules.n] = extra;
    engine.registry = (struct kl__engine_registry){.modules = modules, .n = kl__all_modules.n + 1};
    kl_err_clear(&err);
    return kl__kinds_verify(&engine, &err);
}

/* Checks a kind with two owners, kinds that lack a callback, and a kind without an owner. */
static void test_invalid_descriptors_are_rejected(void **state) {
    static const struct kl__module empty = {.name = "x"};
    static const struct kl__module duplicate = {.name = "x", .records = {{.id = KL_CALLS_ID}}};
    static const struct kl__module unrestorable = {
        .name = "x", .records = {{.id = KL_IDEMPOTENCY_ID + UINT8_MAX, .backup = KL__WITH_USERS}}};
    static const struct kl__module unverifiable = {
        .name = "x", .records = {{.id = KL_IDEMPOTENCY_ID + UINT8_MAX, .backup = KL__WITH_TABLES}}};
    static const struct kl__module unexported = {.name = "x", .records = {{.id = KL_IDEMPOTENCY_ID + UINT8_MAX}}};
    assert_int_equal(verify_with(&empty), KL_OK);
    assert_int_equal(verify_with(&duplicate), KL_E_INTERNAL);
    assert_non_null(strstr(err.msg, "modules agents and x both own"));
    assert_int_equal(verify_with(&unrestorable), KL_E_INTERNAL);
    assert_non_null(strstr(err.msg, "cannot be restored"));
    assert_int_equal(verify_with(&unverifiable), KL_E_INTERNAL);
    assert_non_null(strstr(err.msg, "cannot be verified"));
    assert_int_equal(verify_with(&unexported), KL_E_INTERNAL);
    assert_non_null(strstr(err.msg, "either export_user or is_unexported"));

    engine.registry.n = 1;
    kl_err_clear(&err);
    assert_int_equal(kl__kinds_verify(&engine, &err), KL_E_INTERNAL);
    assert_non_null(strstr(err.msg, "no module owns"));
}

static void test_backup_has_its_records_in_order(void **state) {
    static const uint32_t expected[] = {KL_HISTORY_ID, KL_CHANGES_ID, KL_CALLS_ID, KL_STREAMS_ID};
    size_t n = 0;
    engine.registry = kl__all_modules;
    for (struct kl__kind_iter it = {0}; kl__kind_next(&engine, &it);) {
        if (kl__backup_rule_of(&engine, it.kind->id) != KL__NOT_IN_BACKUP) {
            assert_true(n < KL_LEN(expected) && it.kind->id == expected[n]);
            n++;
        }
    }
    assert_int_equal(n, KL_LEN(expected));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_invalid_descriptors_are_rejected),
        cmocka_unit_test(test_backup_has_its_records_in_order)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
