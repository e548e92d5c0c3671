/* Tests the limit on how long a transaction can keep other transactions waiting for a row lock. */
#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>

#include "engine/txn/internal.h"
#include "engine/txn/locks.h"

static int64_t now_ms = 100000;

static int64_t mono_ns(void *ctx) { return now_ms * 1000000; }

/* Runs a statement that locks one row, and returns whether it acquired the lock. */
static bool try_lock(struct kl__locker *me) {
    static const struct kl__workspace ws;
    static const struct kl_table table = {.id = 1, .type = KL_TABLE_SHARED};
    struct kl_err err;
    return kl__locks_begin(me, &ws) == KL_OK && kl__lock_row(me, &table, KL_SLICE_NONE, NULL, &err) == KL_OK;
}

/* Returns whether a transaction keeps its row lock after another has waited for longer than KL__LOCK_CONTENDED_MS. */
static bool keeps_contended_lock(bool is_limited) {
    struct kl__locks *locks = kl__locks_new();
    struct kl__locker holder = {.locks = locks, .is_limited = is_limited},
                      waiter = {.locks = locks, .is_limited = true};
    assert_true(try_lock(&holder));
    now_ms += 60000; /* the time limit for holding the lock runs only while another transaction is waiting */
    assert_false(try_lock(&waiter));
    now_ms += KL__LOCK_CONTENDED_MS;
    assert_false(try_lock(&waiter));
    now_ms++;
    bool keeps = !try_lock(&waiter);
    kl__locks_release(&holder);
    kl__locks_release(&waiter);
    kl__locks_free(locks);
    return keeps;
}

static void only_a_user_loses_a_contended_lock(void **state) {
    assert_false(keeps_contended_lock(true));
    assert_true(keeps_contended_lock(false));
}

static void users_cannot_pass_a_lock_around(void **state) {
    struct kl__locks *locks = kl__locks_new();
    struct kl__locker first = {.locks = locks, .is_limited = true}, second = first, service = {.locks = locks};
    assert_true(try_lock(&first));
    assert_false(try_lock(&service));
    now_ms += KL__LOCK_CONTENDED_MS - 1;
    kl__locks_release(&first);
    assert_true(try_lock(&second));
    assert_false(try_lock(&service));
    now_ms += 2;
    assert_true(try_lock(&service));
    kl__locks_release(&second);
    kl__locks_release(&service);
    kl__locks_free(locks);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_user_loses_a_contended_lock),
        cmocka_unit_test(users_cannot_pass_a_lock_around),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = mono_ns});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
