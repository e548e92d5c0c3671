/* Tests the advisory lock table with simulated time: wait order, deadlocks, leases and leader changes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "pgwire/advisory.h"
#include "storage/writer/locks/locks.h"

#include <ctype.h>

static struct kl__locks *manager;
static struct kl_advisory *table;
static int64_t now_ms, led_since_ms;
static uint64_t number;

/* Returns the lock that a letter stands for: the letter is the key, uppercase is exclusive and lowercase is shared. */
static struct kl_advisory_lock lock_of(char c) {
    return (struct kl_advisory_lock){.n_keys = 1, .key = {(uint8_t)tolower(c)}, .shared = islower(c) != 0};
}

/* Encodes, decodes and applies a claim (a request that lists a connection's held locks and the lock that it wants), and
 * returns the decision. If `wanted` is 0, the claim only reports the locks in `held`. */
static enum kl_advisory_result claim(uint64_t holder, const char *held, char wanted) {
    struct kl_advisory_lock locks[8];
    struct kl_buf bytes = {0};
    for (size_t i = 0; held[i] != '\0'; i++) {
        locks[i] = lock_of(held[i]);
    }
    struct kl_advisory_claim c = {KL_S("alice"), holder, ++number, kl_slice(locks, strlen(held) * sizeof locks[0]),
        wanted != 0 ? KL_ADVISORY_WAIT : KL_ADVISORY_NOTHING, lock_of(wanted)};
    kl_advisory_claim_encode(&c, &bytes);
    assert_true(kl_advisory_claim_decode(kl_buf_view(&bytes), &c));
    enum kl_advisory_result result = kl_advisory_apply(table, &c, now_ms, led_since_ms);
    kl_buf_deinit(&bytes);
    return result;
}
#define CLAIM(holder, held, wanted, result) assert_int_equal(claim(holder, held, wanted), KL_ADVISORY_##result)

static int set_up(void **state) {
    manager = kl__locks_new(0);
    table = kl_advisory_new(manager);
    led_since_ms = 1;
    now_ms = 1 + KL_ADVISORY_RETAIN_MS;
    return 0;
}

static int tear_down(void **state) {
    kl_advisory_free(table);
    kl__locks_free(manager);
    return 0;
}

static void waiters_are_served_in_order(void **state) {
    CLAIM(1, "", 'a', GRANTED);
    CLAIM(2, "", 'A', BUSY);
    CLAIM(3, "", 'a', BUSY);
    CLAIM(1, "a", 'A', GRANTED); /* a holder can upgrade its shared lock to exclusive ahead of the waiting sessions */
    CLAIM(1, "", 0, GRANTED);
    CLAIM(3, "", 'a', BUSY);
    CLAIM(2, "", 'A', GRANTED);
    CLAIM(2, "", 0, GRANTED);
    CLAIM(3, "", 'a', GRANTED);
    CLAIM(3, "", 'a', GRANTED); /* a repeated request, as after a lost response, is granted again */
    CLAIM(3, "", 0, GRANTED);
    CLAIM(1, "", 'A', GRANTED);
}

static void waiter_that_completes_a_deadlock_is_rejected(void **state) {
    CLAIM(1, "", 'A', GRANTED);
    CLAIM(2, "", 'B', GRANTED);
    CLAIM(3, "", 'C', GRANTED);
    CLAIM(1, "A", 'B', BUSY);
    CLAIM(2, "B", 'c', BUSY);
    CLAIM(4, "", 'A', BUSY);
    CLAIM(3, "C", 'a', DEADLOCK);
    CLAIM(3, "", 0, GRANTED);
    CLAIM(2, "B", 'c', GRANTED);
}

static void locks_expire_without_lease_renewal(void **state) {
    CLAIM(1, "", 'A', GRANTED);
    now_ms += KL_ADVISORY_LEASE_MS + 1;
    CLAIM(2, "", 'A', BUSY);
    now_ms += KL_ADVISORY_RETAIN_MS - KL_ADVISORY_LEASE_MS;
    CLAIM(2, "", 'A', GRANTED);
    CLAIM(1, "A", 0, LOST);
    number -= 3; /* simulate a delayed release that is older than the holder's latest request */
    CLAIM(2, "", 0, NOT_APPLIED);
    CLAIM(3, "", 'A', BUSY);
}

static void new_leader_collects_claims_before_granting(void **state) {
    CLAIM(9, "", 'B', GRANTED);
    led_since_ms = now_ms;
    CLAIM(2, "", 'A', RECOVERING);
    now_ms += KL_ADVISORY_LEASE_MS;
    CLAIM(1, "A", 0, GRANTED);
    CLAIM(3, "a", 0, LOST);
    now_ms = led_since_ms + KL_ADVISORY_RETAIN_MS;
    CLAIM(2, "", 'A', BUSY);
    CLAIM(9, "B", 0, LOST);
    CLAIM(1, "A", 'B', GRANTED);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(waiters_are_served_in_order, set_up, tear_down),
        cmocka_unit_test_setup_teardown(waiter_that_completes_a_deadlock_is_rejected, set_up, tear_down),
        cmocka_unit_test_setup_teardown(locks_expire_without_lease_renewal, set_up, tear_down),
        cmocka_unit_test_setup_teardown(new_leader_collects_claims_before_granting, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
