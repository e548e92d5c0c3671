/* Tests thread pools: lazy start, per-thread state, draining the queue, overload, fairness and failures to start
 * threads. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "os/internal.h"

#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

static _Atomic int inits, deinits, ran, wrong_state;
static _Atomic bool gate_open;

static void *create_state(unsigned index, void *ctx) {
    atomic_fetch_add(&inits, 1);
    unsigned *state = kl_xmalloc(sizeof *state);
    *state = index + *(unsigned *)ctx;
    return state;
}

static void drop_state(void *state) {
    atomic_fetch_add(&deinits, 1);
    free(state);
}

static void count_run(struct kl_task *t) {
    unsigned *state = kl_pool_thread_state();
    if (!state || *state < 100 || *state > 102) {
        atomic_fetch_add(&wrong_state, 1);
    }
    atomic_fetch_add(&ran, 1);
}

static void wait_for_gate(struct kl_task *t) {
    while (!atomic_load(&gate_open)) {
        sched_yield();
    }
    atomic_fetch_add(&ran, 1);
}

static int reset(void **state) {
    inits = deinits = ran = wrong_state = 0;
    gate_open = false;
    kl_fault_set(NULL);
    return 0;
}

/* Checks that threads start only at the first post, and that freeing the pool first runs all queued tasks. */
static void starts_lazily_and_runs_all_tasks(void **state) {
    unsigned base = 100;
    struct kl_pool_options options = {.name = "test",
        .threads = 3,
        .capacity = 1000,
        .thread_init = create_state,
        .thread_deinit = drop_state,
        .ctx = &base};
    struct kl_pool *idle = kl_pool_new(&options);
    kl_pool_free(idle);
    assert_int_equal(inits, 0);
    struct kl_pool *p = kl_pool_new(&options);
    struct kl_task tasks[1000];
    for (int i = 0; i < 1000; i++) {
        tasks[i].run = count_run;
        assert_int_equal(kl_pool_post(p, &tasks[i]), KL_OK);
    }
    kl_pool_free(p);
    assert_int_equal(ran, 1000);
    assert_int_equal(inits, 3);
    assert_int_equal(deinits, 3);
    assert_int_equal(wrong_state, 0);
    assert_null(kl_pool_thread_state());
    kl_pool_free(NULL);
}

/* Checks that a post to a full queue fails with KL_E_OVERLOADED, and that all accepted tasks run. */
static void full_pool_reports_overload(void **state) {
    struct kl_pool *p =
        kl_pool_new(&(struct kl_pool_options){.name = "a-long-name-of-a-pool", .threads = 1, .capacity = 2});
    struct kl_task tasks[5];
    int posted = 0;
    enum kl_rc rc = KL_OK;
    for (int i = 0; i < 5; i++) {
        tasks[i].run = wait_for_gate;
        rc = kl_pool_post(p, &tasks[i]);
        posted += rc == KL_OK;
    }
    assert_int_equal(rc, KL_E_OVERLOADED);
    assert_in_range(posted, 2, 3); /* two are queued, and the thread may already have taken a third */
    assert_in_range(kl_pool_queued(p), 1, 2);
    atomic_store(&gate_open, true);
    kl_pool_free(p);
    assert_int_equal(ran, posted);
}

static void wait_for_another(struct kl_task *t) {
    kl_pool_wait_begin();
    while (!atomic_load(&gate_open)) {
        sched_yield();
    }
    kl_pool_wait_end();
    atomic_fetch_add(&ran, 1);
}

static void open_gate(struct kl_task *t) {
    atomic_store(&gate_open, true);
    atomic_fetch_add(&ran, 1);
}

/* Checks that spare threads run queued tasks while other tasks are blocked. With only one thread, this test would
 * deadlock. */
static void other_tasks_run_while_one_waits(void **state) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 1, .spare = 2, .capacity = 10});
    struct kl_task tasks[4] = {
        {.run = wait_for_another}, {.run = wait_for_another}, {.run = open_gate}, {.run = open_gate}};
    for (size_t i = 0; i < KL_LEN(tasks); i++) {
        assert_int_equal(kl_pool_post(p, &tasks[i]), KL_OK);
    }
    kl_pool_free(p);
    assert_int_equal(ran, 4);
    kl_pool_wait_begin(); /* does nothing outside a pool thread */
    kl_pool_wait_end();
}

static void only_count(struct kl_task *t) { atomic_fetch_add(&ran, 1); }

static void wait_within_wait(struct kl_task *t) {
    kl_pool_wait_begin();
    kl_pool_wait_begin();
    kl_pool_wait_end();
    kl_pool_wait_end();
    atomic_fetch_add(&ran, 1);
}

/* Checks that calls of kl_pool_wait_begin can be nested. If the inner wait leaked the right to run a task, this
 * one-thread pool would run no more tasks. */
static void waits_nest(void **state) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 1, .spare = 1, .capacity = 10});
    struct kl_task tasks[2] = {{.run = wait_within_wait}, {.run = only_count}};
    for (int i = 0; i < 2; i++) {
        assert_int_equal(kl_pool_post(p, &tasks[i]), KL_OK);
        WAIT_FOR(ran == i + 1);
    }
    kl_pool_free(p);
}

/* ---- fair scheduling between owners ---- */

struct owned {
    struct kl_fair_task turn;
    int position; /* position of this task in the execution order */
};
static _Atomic int next_position;

static void record_position(struct kl_task *t) {
    KL_CONTAINER_OF(t, struct owned, turn.task)->position = atomic_fetch_add(&next_position, 1);
}

/* Checks that the two tasks of one owner alternate with the 50 tasks that another owner queued earlier. */
static void owners_take_turns(void **state) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 1, .capacity = 100});
    struct kl_task gate = {.run = wait_for_gate};
    struct owned many[50], few[2];
    next_position = 0;
    assert_int_equal(kl_pool_post(p, &gate), KL_OK);
    for (int i = 0; i < 52; i++) {
        struct owned *o = i < 50 ? &many[i] : &few[i - 50];
        o->turn = (struct kl_fair_task){.task.run = record_position, .owner = i < 50 ? 1 : 2};
        assert_int_equal(kl_pool_post_fair(p, &o->turn), KL_OK);
    }
    atomic_store(&gate_open, true);
    kl_pool_free(p);
    assert_in_range(few[0].position, 0, 1);
    assert_in_range(few[1].position, 2, 3);
    assert_int_equal(many[49].position, 51);
}

static void wait_and_leave(struct kl_task *t) {
    while (!atomic_load(&gate_open)) {
        sched_yield();
    }
}

/* Checks that a full queue rejects the owner that has filled it before others, and that it stays bounded. */
static void full_pool_accepts_other_owners(void **state) {
    enum { CAPACITY = 4096 };
    static struct kl_fair_task tasks[2 * CAPACITY + 1];
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 1, .capacity = CAPACITY});
    struct kl_task gate = {.run = wait_for_gate};
    assert_int_equal(kl_pool_post(p, &gate), KL_OK);
    WAIT_FOR(kl_pool_queued(p) == 0);

    size_t n = 0;
    for (uint64_t owner = 1; owner < 1000; owner++) {
        const size_t before = n;
        enum kl_rc rc;
        do {
            assert_true(n < KL_LEN(tasks));
            tasks[n] = (struct kl_fair_task){.task.run = only_count, .owner = owner};
            rc = kl_pool_post_with(p, &tasks[n], (struct kl_pool_terms){.is_trusted = owner % 2 == 0});
            n += rc == KL_OK;
        } while (rc == KL_OK);
        assert_int_equal(rc, KL_E_OVERLOADED);
        if (owner == 1) {
            assert_int_equal(n, CAPACITY);
        } else {
            assert_in_range(n - before, owner < 250, CAPACITY / 64);
        }
    }
    assert_int_equal(kl_pool_queued(p), 2 * CAPACITY);
    atomic_store(&gate_open, true);
    kl_pool_free(p);
    assert_int_equal(ran, 1 + 2 * CAPACITY);
}

/* Checks that the tasks of other owners still run, including one whose deadline has expired, while long tasks occupy
 * all threads. */
static void long_tasks_do_not_block_other_owners(void **state) {
    struct kl_pool *p =
        kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 2, .spare = 2, .share = 2, .capacity = 100});
    struct kl_fair_task busy[4], late = {.task.run = only_count, .owner = 1, .deadline_ns = 1},
                                 other = {.task.run = only_count, .owner = 2};
    for (int i = 0; i < 4; i++) {
        busy[i] = (struct kl_fair_task){.task.run = wait_and_leave, .owner = i < 3 ? 1 : 3};
        assert_int_equal(kl_pool_post_fair(p, &busy[i]), KL_OK);
    }
    assert_int_equal(kl_pool_post_fair(p, &other), KL_OK);
    while (atomic_load(&ran) < 1) {
        sched_yield();
    }
    /* the third task of owner 1 waits, because one owner may run only two tasks at a time */
    assert_int_equal(kl_pool_queued(p), 1);
    late.owner = 4;
    assert_int_equal(kl_pool_post_fair(p, &late), KL_OK);
    while (atomic_load(&ran) < 2) {
        sched_yield();
    }
    atomic_store(&gate_open, true);
    kl_pool_free(p);
}

static struct kl_task *take_at(struct kl_os__fair_queue *q, int64_t now_ns, struct kl_os__turn *ret_turn) {
    return kl_os__fair_queue_take(q, KL_OS__SLOW, now_ns, ret_turn);
}

/* Checks that a task that becomes urgent passes its owner's queued and running tasks, and that the owner repays. */
static void urgent_tasks_borrow_from_the_share(void **state) {
    struct kl_os__fair_queue q;
    struct kl_fair_task tasks[5] = {0};
    _Atomic bool is_urgent[5] = {0};
    struct kl_os__turn first, second, none;
    kl_os__fair_queue_init(&q, 1, 0);
    for (size_t i = 0; i < KL_LEN(tasks); i++) {
        struct kl_pool_terms terms = {.is_urgent = i >= 2 ? &is_urgent[i] : NULL};
        kl_os__fair_queue_put(&q, &tasks[i].task, &tasks[i], terms);
    }
    assert_ptr_equal(take_at(&q, 100, &first), &tasks[0]);
    assert_null(take_at(&q, 100, &none));

    is_urgent[3] = is_urgent[4] = true;
    assert_ptr_equal(take_at(&q, 100, &second), &tasks[3]);
    assert_null(take_at(&q, 100, &none));
    kl_os__fair_queue_done(&q, second, false, 110);
    assert_ptr_equal(take_at(&q, 110, &second), &tasks[4]);
    kl_os__fair_queue_done(&q, second, false, 130);

    /* The 30 ns are repaid only after the first task has ended. */
    kl_os__fair_queue_done(&q, first, false, 200);
    assert_null(take_at(&q, 229, &none));
    assert_ptr_equal(take_at(&q, 230, &first), &tasks[1]);
    kl_os__fair_queue_done(&q, first, false, 240);
    assert_ptr_equal(take_at(&q, 240, &first), &tasks[2]);
    kl_os__fair_queue_done(&q, first, false, 250);
    assert_int_equal(q.lanes.count, 0);
    kl_os__fair_queue_deinit(&q);
}

static atomic_int n_stalled, n_failed;

static void wait_for_silent_service(struct kl_task *t) {
    while (!atomic_load(&gate_open)) {
        if (!kl_pool_stall(INT64_MAX)) {
            atomic_fetch_add(&n_failed, 1);
            return;
        }
        back_off();
    }
    atomic_fetch_add(&n_stalled, 1);
}

/* Checks that an owner's last task runs although its earlier ones wait forever, and that those get few threads. */
static void stalled_tasks_leave_the_share(void **state) {
    struct kl_pool *p =
        kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 1, .spare = 8, .share = 1, .capacity = 100});
    struct kl_fair_task tasks[4][6];
    for (int owner = 0; owner < 4; owner++) {
        for (int i = 0; i < 6; i++) {
            tasks[owner][i] =
                (struct kl_fair_task){.task.run = i < 5 ? wait_for_silent_service : only_count, .owner = owner};
            assert_int_equal(kl_pool_post_fair(p, &tasks[owner][i]), KL_OK);
        }
        WAIT_FOR(atomic_load(&ran) > owner);
        assert_int_equal(n_failed, owner < 2 ? 3 * (owner + 1) : 5 * owner + 1);
    }
    atomic_store(&gate_open, true);
    kl_pool_free(p);
    assert_int_equal(n_stalled, 4);
}

struct poster {
    struct kl_pool *pool;
    struct kl_task tasks[500];
};

struct priority_task {
    struct kl_task task;
    int priority;
};

static void read_priority(struct kl_task *t) {
    KL_CONTAINER_OF(t, struct priority_task, task)->priority = getpriority(PRIO_PROCESS, 0);
}

static void lowered_pool_has_lower_priority_than_its_creator(void **state) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "low", .threads = 1, .nice = 3, .capacity = 1});
    struct priority_task a = {.task = {.run = read_priority}};
    assert_int_equal(kl_pool_post(p, &a.task), KL_OK);
    kl_pool_free(p);
    assert_int_equal(a.priority, KL_MIN(getpriority(PRIO_PROCESS, 0) + 3, 19));
}

static void *post_many(void *arg) {
    struct poster *poster = arg;
    for (size_t i = 0; i < KL_LEN(poster->tasks); i++) {
        poster->tasks[i].run = only_count;
        while (kl_pool_post(poster->pool, &poster->tasks[i]) != KL_OK) {
            sched_yield();
        }
    }
    return NULL;
}

/* Checks that several threads can race to make the first post, which starts the pool. */
static void several_threads_make_the_first_post(void **state) {
    static struct poster posters[4];
    for (int round = 0; round < 20; round++) {
        struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 2, .capacity = 50});
        pthread_t threads[4];
        for (int i = 0; i < 4; i++) {
            posters[i].pool = p;
            assert_int_equal(pthread_create(&threads[i], NULL, post_many, &posters[i]), 0);
        }
        for (int i = 0; i < 4; i++) {
            pthread_join(threads[i], NULL);
        }
        kl_pool_free(p);
    }
    assert_int_equal(ran, 20 * 4 * 500);
}

static void threads_that_cannot_be_started(void **state) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "p", .threads = 2, .capacity = 50});
    struct kl_task t = {.run = only_count};
    kl_fault_set("os.thread.start:1+");
    assert_int_equal(kl_pool_post(p, &t), KL_E_OVERLOADED);
    kl_fault_set("os.thread.start:2");
    assert_int_equal(kl_pool_post(p, &t), KL_OK); /* succeeds although only one of the two threads starts */
    kl_pool_free(p);
    assert_int_equal(ran, 1);
}

/* ---- threads that are slow to exit ---- */

static _Atomic bool monitor_sleeps;
static _Atomic int n_lowered;

typeof(pthread_cond_wait) __real_pthread_cond_wait, __wrap_pthread_cond_wait;
typeof(setpriority) __real_setpriority, __wrap_setpriority;

/* Records whether the monitor of the pool "exits", which is the thread of that name, waits without a timeout. */
int __wrap_pthread_cond_wait(pthread_cond_t *cond, pthread_mutex_t *lock) {
    char name[16];
    if (pthread_getname_np(pthread_self(), name, sizeof name) != 0 || strcmp(name, "exits") != 0) {
        return __real_pthread_cond_wait(cond, lock);
    }
    monitor_sleeps = true;
    int rc = __real_pthread_cond_wait(cond, lock);
    monitor_sleeps = false;
    return rc;
}

int __wrap_setpriority(__priority_which_t which, id_t who, int priority) {
    n_lowered += who != 0 && who != (id_t)gettid(); /* a thread's own calls do not count */
    return __real_setpriority(which, who, priority);
}

static void *count_init(unsigned index, void *ctx) {
    atomic_fetch_add(&inits, 1);
    return NULL;
}

static void exit_when_gate_opens(void *state) {
    atomic_fetch_add(&deinits, 1);
    WAIT_FOR(atomic_load(&gate_open));
}

static void run_until_lowered(struct kl_task *t) {
    while (n_lowered == 0) {
    }
    atomic_fetch_add(&ran, 1);
}

/* Checks that a task runs if it is posted during or after the exit of the pool's only thread. That thread exits because
 * it ran a long task, and takes so long that the monitor goes to sleep. */
static void check_post_after_slow_exit(bool has_exited) {
    struct kl_pool *p = kl_pool_new(&(struct kl_pool_options){.name = "exits",
        .threads = 1,
        .spare = 2,
        .capacity = 10,
        .thread_init = count_init,
        .thread_deinit = exit_when_gate_opens});
    struct kl_task tasks[2] = {{.run = run_until_lowered}, {.run = only_count}};
    n_lowered = 0;
    assert_int_equal(kl_pool_post(p, &tasks[0]), KL_OK);
    WAIT_FOR(deinits == 1 && monitor_sleeps);
    if (has_exited) {
        int n_started = inits;
        gate_open = true;
        WAIT_FOR(inits > n_started); /* the monitor has replaced the thread */
    }

    assert_int_equal(kl_pool_post(p, &tasks[1]), KL_OK);
    WAIT_FOR(ran == 2);
    gate_open = true;
    kl_pool_free(p);
}

static void task_posted_while_last_thread_exits(void **state) { check_post_after_slow_exit(false); }

static void task_posted_after_slow_exit(void **state) { check_post_after_slow_exit(true); }

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(starts_lazily_and_runs_all_tasks, reset),
        cmocka_unit_test_setup(full_pool_reports_overload, reset),
        cmocka_unit_test_setup(full_pool_accepts_other_owners, reset),
        cmocka_unit_test_setup(other_tasks_run_while_one_waits, reset),
        cmocka_unit_test_setup(waits_nest, reset),
        cmocka_unit_test_setup(owners_take_turns, reset),
        cmocka_unit_test_setup(long_tasks_do_not_block_other_owners, reset),
        cmocka_unit_test(urgent_tasks_borrow_from_the_share),
        cmocka_unit_test_setup(stalled_tasks_leave_the_share, reset),
        cmocka_unit_test_setup(task_posted_while_last_thread_exits, reset),
        cmocka_unit_test_setup(task_posted_after_slow_exit, reset),
        cmocka_unit_test(lowered_pool_has_lower_priority_than_its_creator),
        cmocka_unit_test_setup(several_threads_make_the_first_post, reset),
        cmocka_unit_test_setup_teardown(threads_that_cannot_be_started, reset, reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
