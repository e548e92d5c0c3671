/* Tests the memory budget: per-user limits, the reserve for other users, and the accounting of buffers and arenas. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"
#include "base/budget_output.h"
#include "base/budget_resize.h"

#include <stdio.h>

#define MIB ((size_t)1 << 20)

static struct kl_charge begin(struct kl_budget *b, const char *user) {
    struct kl_charge c = {0};
    kl_charge_begin(&c, b, kl_slice_str(user));
    return c;
}

static uint64_t held(struct kl_budget *b) {
    struct kl_budget_stats s;
    kl_budget_stats(b, &s);
    return s.bytes;
}

/* Checks that the per-user limit covers the sum of one user's allocations, and does not affect other users. */
static void the_per_user_limit_affects_only_that_user(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 16 * MIB);
    struct kl_charge ana = begin(b, "ana"), more = begin(b, "ana"), bob = begin(b, "bob");
    struct kl_err err;
    assert_true(kl_charge_add(&ana, 12 * MIB));
    assert_false(kl_charge_add(&more, 5 * MIB));
    assert_int_equal(kl_charge_error(&more, &err), KL_E_OVERLOADED);
    assert_true(kl_charge_add(&bob, 12 * MIB));
    kl_charge_sub(&ana, 12 * MIB);
    assert_true(kl_charge_add(&more, 5 * MIB));
    /* this request alone exceeds the per-user limit, so the error is permanent and a retry cannot succeed */
    assert_false(kl_charge_add(&more, 60 * MIB));
    assert_int_equal(kl_charge_error(&more, &err), KL_E_TOO_LARGE);
    kl_charge_end(&ana);
    kl_charge_end(&more);
    kl_charge_end(&bob);
    assert_int_equal(held(b), 0);
    kl_budget_free(b);
}

/* Checks that a user can allocate a small amount even after many other users have taken all they can. */
static void a_small_allocation_always_succeeds(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 32 * MIB);
    struct kl_charge greedy[20], last;
    char names[20][8];
    for (int i = 0; i < 20; i++) {
        snprintf(names[i], sizeof names[i], "u%d", i);
        greedy[i] = begin(b, names[i]);
        while (kl_charge_add(&greedy[i], MIB)) {
        }
    }
    last = begin(b, "last");
    assert_true(kl_charge_add(&last, 300 << 10));
    assert_true(held(b) < 64 * MIB);
    kl_charge_end(&last);
    for (int i = 0; i < 20; i++) {
        kl_charge_end(&greedy[i]);
    }
    assert_int_equal(held(b), 0);
    kl_budget_free(b);
}

/* Checks that a user with ordinary use is served although forced charges, including its own, have filled the budget. */
static void ordinary_use_is_granted_from_a_full_budget(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 16 * MIB);
    struct kl_charge others = begin(b, "eve"), own = begin(b, "ana"), first = begin(b, "ana"), second = begin(b, "ana");
    kl_charge_set_exact(&others, 70 * MIB);
    kl_charge_set_exact(&own, 2 * MIB);
    assert_true(kl_charge_add(&first, MIB / 2));
    assert_false(kl_charge_add(&second, 100 << 10));

    /* So is the output of a user who holds little. */
    const struct kl_charge output = begin(b, "ben");
    assert_true(kl_charge_fits(&output, 100 << 10, 50));
    assert_false(kl_charge_fits(&output, MIB, 50));
    assert_false(kl_charge_fits(&others, 100 << 10, 100));
    kl_charge_end(&first);

    /* A charge that was forced at first gains nothing from that. */
    first = begin(b, "ana");
    first.forced = true;
    assert_true(kl_charge_add(&first, MIB));
    first.forced = false;
    assert_false(kl_charge_add(&first, 100 << 10));
    assert_true(kl_charge_add(&second, 100 << 10));

    kl_charge_end(&first);
    kl_charge_end(&second);
    kl_charge_end(&own);
    kl_charge_end(&others);
    assert_int_equal(held(b), 0);
    kl_budget_free(b);
}

/* Checks that the ordinary use of many users has a common limit, within which released memory is available again. */
static void ordinary_use_overdraws_the_budget_by_at_most_half(void **state) {
    enum { FITTING = 64 };
    struct kl_budget *b = kl_budget_new(64 * MIB, 16 * MIB);
    struct kl_charge full = begin(b, "eve"), crowd[FITTING + 1];
    char names[FITTING + 1][8];
    kl_charge_set_exact(&full, 64 * MIB);
    for (int i = 0; i <= FITTING; i++) {
        snprintf(names[i], sizeof names[i], "u%d", i);
        crowd[i] = begin(b, names[i]);
        assert_int_equal(kl_charge_add(&crowd[i], MIB / 2), i < FITTING);
    }
    kl_charge_end(&crowd[0]);
    assert_true(kl_charge_add(&crowd[FITTING], MIB / 2));
    for (int i = 0; i <= FITTING; i++) {
        kl_charge_end(&crowd[i]);
    }
    kl_charge_end(&full);
    kl_budget_free(b);
}

/* Checks that buffers and arenas charge the budget as they grow, fail at the limit, and release their charge. */
static void buffers_and_arenas_charge_their_memory(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 8 * MIB);
    struct kl_charge c = begin(b, "ana");
    struct kl_buf buf = {.charge = &c};
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    arena.charge = &c;
    kl_buf_append(&buf, "short", 5);
    assert_non_null(kl_arena_alloc(&arena, 1000));
    assert_int_equal(held(b), 0); /* small allocations are not charged */
    assert_true(kl_buf_reserve(&buf, 3 * MIB));
    assert_non_null(kl_arena_alloc(&arena, 3 * MIB));
    assert_true(held(b) >= 7 * MIB);
    assert_null(kl_arena_alloc(&arena, 3 * MIB));
    assert_false(kl_buf_reserve(&buf, 20 * MIB));
    assert_true(buf.failed);
    kl_buf_deinit(&buf);
    kl_buf_append(&buf, "again", 5);
    kl_buf_fit(&buf);
    assert_string_equal(kl_buf_view(&buf).len == 5 ? "again" : "", "again");
    kl_arena_reset(&arena);
    assert_true(held(b) <= MIB);
    c.forced = true;
    assert_true(kl_buf_reserve(&buf, 20 * MIB));
    kl_buf_deinit(&buf);
    kl_arena_deinit(&arena);
    kl_charge_end(&c);
    assert_int_equal(held(b), 0);
    kl_budget_free(b);
}

/* Checks that a resized charge takes at most a quarter more than it uses, whether it has grown or shrunk. */
static void a_resized_charge_takes_small_steps(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 16 * MIB);
    struct kl_charge c = begin(b, "ana");
    const size_t sizes[] = {65537, 86000, 300000, 70000, 8 * MIB};
    for (size_t i = 0; i < KL_LEN(sizes); i++) {
        assert_true(kl_charge_resize(&c, sizes[i]));
        assert_in_range(held(b), sizes[i], sizes[i] + sizes[i] / 4);
    }
    assert_false(kl_charge_resize(&c, 17 * MIB));
    assert_int_equal(held(b), 8 * MIB);
    assert_true(kl_charge_resize(&c, 9 * MIB));
    assert_true(kl_charge_resize(&c, 1000));
    assert_int_equal(held(b), 0);
    kl_charge_end(&c);
    kl_budget_free(b);
}

/* Above half of the share, the slowest connection with a small response closes, and no other. */
static void small_unread_responses_have_a_limit_for_each_user(void **state) {
    enum { FITTING = 256 }; /* half of the share */
    static struct kl_unread small[FITTING + 1];
    struct kl_unread charged = {0}, other = {0};
    struct kl_budget *b = kl_budget_new(256 * MIB, 32 * MIB);
    assert_false(kl_unread_update(&charged, b, KL_S("ana"), 0, 0));
    assert_false(kl_unread_update(&other, b, KL_S("ben"), 0, KL_UNCOUNTED_MAX));
    for (size_t i = 0; i <= FITTING; i++) {
        assert_false(kl_unread_update(&small[i], b, KL_S("ana"), i == 7 ? 1 : 2, KL_UNCOUNTED_MAX));
    }

    /* Only the slowest one closes, and reading a little no longer saves it. */
    for (size_t i = 0; i <= FITTING; i++) {
        assert_int_equal(kl_unread_update(&small[i], b, KL_S("ana"), 3, KL_UNCOUNTED_MAX), i == 7);
    }
    assert_false(kl_unread_update(&charged, b, KL_S("ana"), 0, 0));
    assert_false(kl_unread_update(&other, b, KL_S("ben"), 0, KL_UNCOUNTED_MAX));

    /* A connection that ends leaves its space to the next one. */
    kl_unread_end(&small[0]);
    assert_false(kl_unread_update(&small[0], b, KL_S("ana"), 0, KL_UNCOUNTED_MAX));
    for (size_t i = 0; i <= FITTING; i++) {
        kl_unread_end(&small[i]);
    }
    kl_unread_end(&charged);
    kl_unread_end(&other);
    kl_budget_free(b);
}

/* Checks that the cause of the last refusal chooses the error, whatever was refused before. */
static void the_cause_of_a_refusal_chooses_the_error(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 16 * MIB);
    struct kl_charge c = begin(b, "ana"), concurrent = begin(b, "ana");
    struct kl_arena limited = {.limit = MIB}, charged = {.charge = &c};
    struct kl_err err;
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__) /* they abort on an impossible size */
    struct kl_arena unlimited = {.limit = SIZE_MAX};
    assert_null(kl_arena_alloc(&unlimited, SIZE_MAX / 4));
    assert_int_equal(kl_fail_memory(&err), KL_E_MEMORY_LOW);
    kl_arena_deinit(&unlimited);
    assert_false(kl_buf_reserve(&(struct kl_buf){.limit = MIB}, 2 * MIB));
    assert_int_equal(kl_fail_memory(&err), KL_E_TOO_LARGE);
    assert_false(kl_buf_reserve(&(struct kl_buf){.limit = SIZE_MAX / 2}, SIZE_MAX / 4));
    assert_int_equal(kl_fail_memory(&err), KL_E_MEMORY_LOW);
#endif
    assert_null(kl_arena_alloc(&limited, 2 * MIB));
    assert_int_equal(kl_charge_prefer_error(&c, kl_fail_memory(&err), &err), KL_E_TOO_LARGE);
    const struct kl_err over_limit = err;

    assert_null(kl_arena_alloc(&charged, 17 * MIB));
    assert_int_equal(kl_charge_prefer_error(&c, kl_fail_memory(&err), &err), KL_E_TOO_LARGE);
    assert_non_null(strstr(err.msg, "limits.user_memory_bytes"));
    assert_string_equal(err.hint, over_limit.hint);

    assert_true(kl_charge_add(&concurrent, 10 * MIB));
    assert_null(kl_arena_alloc(&charged, 10 * MIB));
    assert_int_equal(kl_charge_prefer_error(&c, kl_fail_memory(&err), &err), KL_E_OVERLOADED);
    assert_int_equal(kl_charge_prefer_error(&c, KL_OK, &err), KL_OK);
    assert_int_equal(kl_charge_prefer_error(&c, KL_E_CANCELLED, &err), KL_E_CANCELLED);

    kl_arena_deinit(&limited);
    kl_arena_deinit(&charged);
    kl_charge_end(&concurrent);
    kl_charge_end(&c);
    kl_budget_free(b);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_per_user_limit_affects_only_that_user),
        cmocka_unit_test(a_small_allocation_always_succeeds),
        cmocka_unit_test(ordinary_use_is_granted_from_a_full_budget),
        cmocka_unit_test(ordinary_use_overdraws_the_budget_by_at_most_half),
        cmocka_unit_test(a_resized_charge_takes_small_steps),
        cmocka_unit_test(small_unread_responses_have_a_limit_for_each_user),
        cmocka_unit_test(buffers_and_arenas_charge_their_memory),
        cmocka_unit_test(the_cause_of_a_refusal_chooses_the_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
