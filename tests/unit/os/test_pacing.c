/* Tests the pacing of jobs. A busy machine can lengthen any duration, so only lower bounds are checked. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "os/os.h"
#include "os/pacing.h"

#include <sys/resource.h>
#include <time.h>

#define MS INT64_C(1000000)
#define UNITS 20
#define UNIT_MS 2

static int64_t read_ns(clockid_t clock) {
    struct timespec t;
    clock_gettime(clock, &t);
    return t.tv_sec * 1000 * MS + t.tv_nsec;
}

/* Runs a job while every task of the clients waits for wait_ms, and returns how often it has slept. */
static long run_job(bool has_client, int64_t wait_ms) {
    struct rusage before, after;
    kl_pacing_begin();
    getrusage(RUSAGE_THREAD, &before);
    for (int unit = 0; unit < UNITS; unit++) {
        for (int64_t end = read_ns(CLOCK_THREAD_CPUTIME_ID) + UNIT_MS * MS; read_ns(CLOCK_THREAD_CPUTIME_ID) < end;) {
            kl_pacing_note_wait(KL_QUEUE_LOOP, kl_pacing_wait_start() - wait_ms * MS);
        }
        if (has_client) {
            kl_pacing_note_client();
        }
        kl_pace();
    }
    getrusage(RUSAGE_THREAD, &after);
    kl_pacing_end();
    return after.ru_nvcsw - before.ru_nvcsw;
}

static void a_job_does_not_pause_without_clients(void **state) { assert_true(run_job(false, 20) < UNITS / 2); }

static void a_job_does_not_pause_for_short_waits(void **state) { assert_true(run_job(true, 1) < UNITS / 2); }

static void delayed_clients_leave_a_job_a_third_of_a_core(void **state) {
    int64_t begun_ns = read_ns(CLOCK_MONOTONIC);
    run_job(true, 20);
    assert_true(read_ns(CLOCK_MONOTONIC) - begun_ns >= 3 * MS * UNITS * UNIT_MS);
}

static pthread_barrier_t all_admitted;

static void *block_with_slot(void *arg) {
    kl_pacing_begin();
    kl_pacing_note_client();
    kl_pace();
    pthread_barrier_wait(&all_admitted);
    kl_pacing_end();
    return NULL;
}

static void a_further_thread_waits_until_a_lease_expires(void **state) {
    unsigned n = kl_cpu_count() + 1;
    kl_autofree pthread_t *threads = kl_xcalloc(n, sizeof(*threads));
    int64_t begun_ns = read_ns(CLOCK_MONOTONIC);
    pthread_barrier_init(&all_admitted, NULL, n);
    for (unsigned i = 0; i < n; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, block_with_slot, NULL), 0);
    }
    for (unsigned i = 0; i < n; i++) {
        pthread_join(threads[i], NULL);
    }
    pthread_barrier_destroy(&all_admitted);
    assert_true(read_ns(CLOCK_MONOTONIC) - begun_ns >= 100 * MS);
}

static void a_suspension_ends_the_pauses(void **state) {
    kl_pacing_suspend(60000);
    assert_true(run_job(true, 20) < UNITS / 2);
    kl_pacing_suspend(0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_job_does_not_pause_without_clients),
        cmocka_unit_test(a_job_does_not_pause_for_short_waits),
        cmocka_unit_test(delayed_clients_leave_a_job_a_third_of_a_core),
        cmocka_unit_test(a_further_thread_waits_until_a_lease_expires),
        cmocka_unit_test(a_suspension_ends_the_pauses),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
