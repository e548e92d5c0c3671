/* Tests the pacing of jobs, on virtual time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "os/os.h"
#include "os/pacing.h"
#include "virtual_time.h"

#define MS INT64_C(1000000)
#define UNITS 20
#define UNIT_MS 2

/* Runs a job while every task of the clients waits for wait_ms, and returns the total time of its pauses. */
static int64_t run_job(bool has_client, int64_t wait_ms) {
    kl_pacing_begin();
    for (int unit = 0; unit < UNITS; unit++) {
        virtual_time.now_ns += UNIT_MS * MS;
        virtual_time.worked_ns += UNIT_MS * MS;
        for (int task = 0; task < 100; task++) {
            kl_pacing_note_wait(KL_QUEUE_LOOP, kl_pacing_wait_start() - wait_ms * MS);
        }
        if (has_client) {
            kl_pacing_note_client();
        }
        kl_pace();
    }
    kl_pacing_end();
    return virtual_time.waited_ns;
}

static void a_job_does_not_pause_without_clients(void **state) { assert_int_equal(run_job(false, 20), 0); }

static void a_job_does_not_pause_for_short_waits(void **state) { assert_int_equal(run_job(true, 1), 0); }

static void delayed_clients_leave_a_job_a_third_of_a_core(void **state) {
    assert_int_equal(run_job(true, 20), 2 * MS * UNITS * UNIT_MS);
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
    pthread_barrier_init(&all_admitted, NULL, n);
    for (unsigned i = 0; i < n; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, block_with_slot, NULL), 0);
    }
    for (unsigned i = 0; i < n; i++) {
        pthread_join(threads[i], NULL);
    }
    pthread_barrier_destroy(&all_admitted);
    assert_int_equal(virtual_time.waited_ns, 100 * MS);
}

static void a_suspension_ends_the_pauses(void **state) {
    kl_pacing_suspend(60000);
    assert_int_equal(run_job(true, 20), 0);
    kl_pacing_suspend(0);
}

#define VIRTUAL_TEST(f) cmocka_unit_test_setup_teardown(f, virtual_time_start, virtual_time_stop)

int main(void) {
    const struct CMUnitTest tests[] = {
        VIRTUAL_TEST(a_job_does_not_pause_without_clients),
        VIRTUAL_TEST(a_job_does_not_pause_for_short_waits),
        VIRTUAL_TEST(delayed_clients_leave_a_job_a_third_of_a_core),
        VIRTUAL_TEST(a_further_thread_waits_until_a_lease_expires),
        VIRTUAL_TEST(a_suspension_ends_the_pauses),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
