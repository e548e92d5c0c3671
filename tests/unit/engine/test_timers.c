/* Tests that a timer which blocks delays no other timer, and that late timers are reported. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "../wait.h"
#include "harness.h"
#include "os/waits.h"
#include "storage/writer/due/due.h"
#include "storage/writer/timers.h"

#include <time.h>
#include <cmocka.h>

#define NEVER_MS (3600 * 1000)

static struct kl_engine engine; /* has timers, and nothing else */
static _Atomic int n_blocked, n_ended;
static _Atomic bool is_released;
static _Atomic int64_t ahead_s;

static int64_t mono_ns(void *ctx) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (t.tv_sec + ahead_s) * 1000000000 + t.tv_nsec;
}

static void block(struct kl_engine *e) {
    n_blocked++;
    while (!is_released) {
        back_off();
    }
}

static void block_too(struct kl_engine *e) { block(e); }

static void block_task(struct kl_task *t) { block(NULL); }

static void count(struct kl_engine *e) { n_ended++; }

static void wait_for_writer(struct kl_engine *e) {
    KL_ASSERT_MAY_WAIT();
    n_ended++;
}

static void call_remote(struct kl_engine *e) {
    KL_ASSERT_MAY_CALL_REMOTE();
    n_ended++;
}

static void add(const char *name, void (*run)(struct kl_engine *e), enum kl__timer_thread thread) {
    kl__timer_add(&engine, (struct kl__timer_spec){name, run, NEVER_MS, NEVER_MS, KL__ON_LEADER, thread});
}

static int setup(void **state) {
    n_blocked = n_ended = 0;
    is_released = false;
    kl__timers_init(&engine);
    return 0;
}

static int teardown(void **state) {
    is_released = true;
    kl__timers_free(&engine);
    return 0;
}

static void blocked_timers_delay_no_others(void **state) {
    add("first", block, KL__OWN_THREAD);
    add("second", block_too, KL__OWN_THREAD);
    for (enum kl__timer_thread thread = 0; thread < KL__TIMER_THREADS; thread++) {
        add("count", count, thread);
    }

    kl__timer_run_now(&engine, block);
    kl__timer_run_now(&engine, block_too);
    WAIT_FOR(n_blocked == 2);
    kl__timer_run_now(&engine, count);
    WAIT_FOR(n_ended == KL__TIMER_THREADS);
}

/* Checks that a timer does not overlap itself, and that no request is lost. */
static void requests_during_a_run_cause_one_later_run(void **state) {
    add("slow", block, KL__OWN_THREAD);
    add("count", count, KL__OWN_THREAD);
    kl__timer_run_now(&engine, block);
    WAIT_FOR(n_blocked == 1);

    /* The pool is FIFO, so an overlapping run would have been dequeued before `count`. */
    kl__timer_run_now(&engine, block);
    kl__timer_run_now(&engine, block);
    kl__timer_run_now(&engine, count);
    WAIT_FOR(n_ended == 1);
    assert_int_equal(n_blocked, 1);
    const struct kl__timer_delay delay = kl__timers_longest_delay(&engine);
    assert_string_equal(delay.name, "slow");
    assert_string_equal(delay.blocker, "slow");

    is_released = true;
    WAIT_FOR(n_blocked == 2);
    kl__timers_stop(&engine);
    assert_int_equal(n_blocked, 2);
    assert_null(kl__timers_longest_delay(&engine).name);
}

static void waits_on_a_shared_thread_are_violations(void **state) {
    for (enum kl__timer_thread thread = 0; thread < KL__TIMER_THREADS; thread++) {
        add("wait", wait_for_writer, thread);
        add("call", call_remote, thread);
    }

    kl_thread_violation_aborts = false;
    kl__timer_run_now(&engine, wait_for_writer);
    WAIT_FOR(n_ended == KL__TIMER_THREADS);
    assert_int_equal(kl_thread_violations(), 1);
    kl__timer_run_now(&engine, call_remote);
    WAIT_FOR(n_ended == 2 * KL__TIMER_THREADS);
    assert_int_equal(kl_thread_violations(), 3);
    kl_thread_violation_aborts = true;
}

static bool reports_late_timer(struct harness *h) {
    static struct answer a;
    h_exec(h, "root", KL_ROLE_SYSTEM, "SELECT message FROM system.problems WHERE problem = 'timer_late'", &a);
    assert_int_equal(a.rc, KL_OK);
    return strstr(a.text, "s late") != NULL;
}

/* Checks that system.problems reports a timer after a minute in the queue, and only until it starts. */
static void a_late_timer_is_a_problem(void **state) {
    static struct harness h;
    static struct kl_task task = {.run = block_task};
    h_make_dir(&h, "timers");
    assert_int_equal(h_open(&h, &(struct kl_err){0}), KL_OK);
    assert_int_equal(kl_pool_post(h.engine->background.thread, &task), KL_OK);
    WAIT_FOR(n_blocked == 1);
    kl__timer_run_now(h.engine, kl__due_run);
    assert_false(reports_late_timer(&h));

    ahead_s += 60;
    assert_true(reports_late_timer(&h));
    is_released = true;
    WAIT_FOR(!reports_late_timer(&h));
    h_close(&h);
    kl_dir_discard(h.dir);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(blocked_timers_delay_no_others),
        TEST(requests_during_a_run_cause_one_later_run),
        TEST(waits_on_a_shared_thread_are_violations),
        TEST(a_late_timer_is_a_problem),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = mono_ns});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
