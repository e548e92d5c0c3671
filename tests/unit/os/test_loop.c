/* Tests event loops: task order, posting from tasks and other threads, timers alongside tasks, and races when a loop is
 * stopped and freed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "os/os.h"

#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

struct note {
    struct kl_task task;
    struct kl_loop *loop;
    int number;
    _Atomic int *counter;
};

static struct note *note_of(struct kl_task *t) { return KL_CONTAINER_OF(t, struct note, task); }

static _Atomic int total;
static int last_number; /* number of the last task that ran; accessed on the loop thread */
static _Atomic int wrong;

static void check_order(struct kl_task *t) {
    struct note *n = note_of(t);
    if (n->number != last_number + 1 || !kl_loop_is_current(n->loop)) {
        atomic_fetch_add(&wrong, 1);
    }
    last_number = n->number;
    atomic_fetch_add(&total, 1);
}

static void stop_loop(struct kl_task *t) { kl_loop_stop(note_of(t)->loop); }

static int reset(void **state) {
    total = wrong = 0;
    last_number = -1;
    return 0;
}

/* Checks that tasks run in posting order on the loop thread, whether they are posted singly or as a list. */
static void tasks_run_in_order_on_the_loop(void **state) {
    struct kl_loop *l = kl_loop_new(3);
    assert_non_null(l);
    assert_int_equal(kl_loop_index(l), 3);
    assert_false(kl_loop_is_current(l));
    enum { N = 10000 };
    static struct note notes[N];
    for (int i = 0; i < N; i++) {
        notes[i] = (struct note){.task.run = check_order, .loop = l, .number = i};
    }
    kl_loop_post(l, &notes[0].task); /* posted before the loop starts */
    assert_int_equal(kl_loop_start(l), KL_OK);
    for (int i = 1; i < N / 2; i++) {
        kl_loop_post(l, &notes[i].task);
    }
    for (int i = N / 2; i < N - 1; i++) {
        notes[i].task.next = &notes[i + 1].task;
    }
    kl_loop_post_list(l, &notes[N / 2].task, &notes[N - 1].task, N / 2);
    kl_loop_stop(l); /* tasks that were posted before the stop still run */
    kl_loop_join(l);
    assert_int_equal(total, N);
    assert_int_equal(wrong, 0);
    kl_loop_free(l);
}

static void runs_on_the_callers_thread(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    struct note first = {.task.run = check_order, .loop = l, .number = 0};
    struct note stop = {.task.run = stop_loop, .loop = l};
    kl_loop_post(l, &first.task);
    kl_loop_post(l, &stop.task);
    kl_loop_run_here(l);
    assert_int_equal(total, 1);
    assert_int_equal(wrong, 0);
    assert_false(kl_loop_is_current(l));
    kl_loop_free(l);
}

static void block(struct kl_task *t) { KL_ASSERT_MAY_BLOCK(); }

static void use_loop(struct kl_task *t) { KL_ASSERT_ON_LOOP(note_of(t)->loop); }

/* Runs a task on the loop `l`. */
static void run_on(struct kl_loop *l, struct note *n) {
    struct note stop = {.task.run = stop_loop, .loop = l};
    kl_loop_post(l, &n->task);
    kl_loop_post(l, &stop.task);
    kl_loop_run_here(l);
}

/* Checks that the assertions accept the right threads, and that a released server survives a violation. */
static void a_release_counts_calls_on_wrong_threads(void **state) {
    struct kl_loop *own = kl_loop_new(0), *other = kl_loop_new(1);
    struct note blocking = {.task.run = block}, user = {.task.run = use_loop, .loop = own};
    block(&blocking.task);
    run_on(own, &user);
    assert_int_equal(kl_thread_violations(), 0);

    kl_thread_violation_aborts = false;
    run_on(own, &blocking);
    run_on(other, &user);
    use_loop(&user.task);
    kl_thread_violation_aborts = true;
    assert_int_equal(kl_thread_violations(), 3);
    kl_loop_free(own);
    kl_loop_free(other);
}

static void a_test_aborts_if_a_loop_blocks(void **state) {
    int status;
    pid_t child = fork();
    if (child == 0) {
        setrlimit(RLIMIT_CORE, &(struct rlimit){0});
        signal(SIGABRT, SIG_DFL);
        run_on(kl_loop_new(0), &(struct note){.task.run = block});
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

static void stop_before_run_returns_at_once(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    struct note first = {.task.run = check_order, .loop = l, .number = 0};
    kl_loop_post(l, &first.task);
    kl_loop_stop(l);
    kl_loop_run_here(l);
    assert_int_equal(total, 1);
    kl_loop_join(l); /* the loop has no thread of its own, so this does nothing */
    kl_loop_free(l);
    kl_loop_free(NULL);
    kl_loop_free(kl_loop_new(1));
}

/* Posts itself again forever. This must not keep the loop from running timers. */
static void repost(struct kl_task *t) {
    atomic_fetch_add(&total, 1);
    kl_loop_post(note_of(t)->loop, t);
}

static void on_timer(uv_timer_t *timer) {
    kl_loop_stop(timer->data);
    uv_close((uv_handle_t *)timer, NULL);
}

static void tasks_do_not_starve_timers(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    struct note n = {.task.run = repost, .loop = l};
    uv_timer_t timer;
    assert_int_equal(uv_timer_init(kl_loop_uv(l), &timer), 0);
    timer.data = l;
    assert_int_equal(uv_timer_start(&timer, on_timer, 20, 0), 0);
    kl_loop_post(l, &n.task);
    kl_loop_run_here(l);
    assert_true(total > 1);
    kl_loop_free(l);
}

static void free_closes_what_was_left_open(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    static uv_timer_t timer;
    assert_int_equal(uv_timer_init(kl_loop_uv(l), &timer), 0);
    assert_int_equal(uv_timer_start(&timer, on_timer, 1000000, 0), 0);
    assert_int_equal(kl_loop_start(l), KL_OK);
    kl_loop_free(l); /* also stops and joins the loop */
}

static void foreign_uv_stop_does_not_end_the_loop(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    struct note stop = {.task.run = stop_loop, .loop = l};
    uv_stop(kl_loop_uv(l));
    kl_loop_post(l, &stop.task);
    kl_loop_run_here(l);
    kl_loop_free(l);
}

/* Passes a task back and forth between two loops. Used to check that freeing a loop right after the last task is safe
 * for the other loop. */
static void bounce(struct kl_task *t) {
    struct note *n = note_of(t);
    if (n->number-- == 0) {
        atomic_fetch_add(n->counter, 1);
        return;
    }
    struct kl_loop **pair = (struct kl_loop **)(void *)n->loop;
    kl_loop_post(pair[n->number % 2], t);
}

/* Stops and frees two loops as soon as the tasks that they exchange have finished, to expose races with late
 * wake-ups. */
static void shutdown_right_after_the_last_completion(void **state) {
    for (int round = 0; round < 300; round++) {
        struct kl_loop *pair[2] = {kl_loop_new(0), kl_loop_new(1)};
        _Atomic int done = 0;
        assert_int_equal(kl_loop_start(pair[0]), KL_OK);
        assert_int_equal(kl_loop_start(pair[1]), KL_OK);
        struct note notes[8];
        for (int i = 0; i < 8; i++) {
            notes[i] = (struct note){
                .task.run = bounce, .loop = (struct kl_loop *)(void *)pair, .number = 10 + i, .counter = &done};
            kl_loop_post(pair[i % 2], &notes[i].task);
        }
        while (atomic_load(&done) < 8) {
            sched_yield();
        }
        for (int i = 0; i < 2; i++) {
            kl_loop_stop(pair[i]);
            kl_loop_join(pair[i]);
            kl_loop_free(pair[i]);
        }
    }
}

/* Set on a thread to delay it between posting a task and waking the loop. The delay is in eventfd_write below, which
 * overrides the libc function. */
static thread_local bool slow_poster;
static _Atomic bool poster_waits, poster_left;

/* Set on the thread that frees the loop, which yields while it waits for posting threads. */
static thread_local bool is_freeing;
static _Atomic bool may_wake;

typeof(sched_yield) __real_sched_yield, __wrap_sched_yield;

int __wrap_sched_yield(void) {
    if (is_freeing) {
        may_wake = true;
    }
    return __real_sched_yield();
}

int eventfd_write(int fd, eventfd_t n) {
    if (slow_poster) {
        atomic_store(&poster_waits, true);
        POLL_UNTIL(may_wake);
    }
    ssize_t written = write(fd, &n, sizeof(n));
    if (slow_poster) {
        atomic_store(&poster_left, true);
    }
    return written == sizeof(n) ? 0 : -1;
}

static _Atomic bool task_ran;

static void mark_ran(struct kl_task *t) { atomic_store(&task_ran, true); }

static void *post_once(void *arg) {
    struct note *n = arg;
    slow_poster = true;
    kl_loop_post(n->loop, &n->task);
    return NULL;
}

/* Checks that kl_loop_free waits for a posting thread that has not sent its wake-up yet, even if the task has already
 * run. */
static void free_waits_for_a_late_poster(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    assert_int_equal(kl_loop_start(l), KL_OK);
    struct note n = {.task.run = mark_ran, .loop = l};
    pthread_t poster;
    assert_int_equal(pthread_create(&poster, NULL, post_once, &n), 0);
    while (!atomic_load(&poster_waits)) {
        sched_yield();
    }
    is_freeing = true;
    kl_loop_free(l);
    is_freeing = false;
    assert_true(atomic_load(&task_ran));
    assert_true(atomic_load(&poster_left));
    pthread_join(poster, NULL);
}

/* ---- delayed tasks ---- */

struct delayed_task {
    struct kl_delayed d;
    struct kl_loop *loop;
    int ms, number;
};
/* numbers of the delayed tasks in the order in which they ran; accessed on the loop thread */
static int order[8], n_order;

static void note_order(struct kl_task *t) {
    struct delayed_task *l = KL_CONTAINER_OF(t, struct delayed_task, d.task);
    order[n_order++] = l->number;
    if (l->number == 3) {
        kl_loop_stop(l->loop);
    }
}

static void post_delayed_tasks(struct kl_task *t) {
    struct delayed_task *all = KL_CONTAINER_OF(t, struct delayed_task, d.task);
    for (int i = 1; i < 7; i++) {
        kl_loop_post_later(all->loop, &all[i].d, all[i].ms);
    }
    kl_loop_cancel(all->loop, &all[6].d);
    kl_loop_cancel(all->loop, &all[6].d);
}

/* Checks that delayed tasks run in order of their due time, and that a cancelled task does not run. */
static void delayed_tasks_run_when_they_are_due(void **state) {
    struct kl_loop *l = kl_loop_new(0);
    struct delayed_task all[7] = {{.d.task.run = post_delayed_tasks, .loop = l}, {.ms = 30, .number = 2},
        {.ms = 0, .number = 0}, {.ms = 5, .number = 1}, {.ms = 30, .number = 3}, {.ms = 3600000, .number = 4},
        {.ms = 1, .number = 5}};
    for (int i = 1; i < 7; i++) {
        all[i].d.task.run = note_order;
        all[i].loop = l;
    }
    kl_loop_post(l, &all[0].d.task);
    kl_loop_run_here(l);
    /* two tasks did not run: one was not due before the loop stopped, and one was cancelled */
    assert_int_equal(n_order, 4);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(order[i], i);
    }
    kl_loop_free(l);
}

static void failures_to_start(void **state) {
    kl_fault_set("os.loop.new:1");
    assert_null(kl_loop_new(0));
    kl_fault_set("os.thread.start:1");
    struct kl_loop *l = kl_loop_new(0);
    assert_int_equal(kl_loop_start(l), KL_E_NOMEM);
    kl_fault_set(NULL);
    assert_int_equal(kl_loop_start(l), KL_OK);
    kl_loop_free(l);
}

static void processors_are_counted(void **state) { assert_in_range(kl_cpu_count(), 1, 100000); }

static void thread_names_are_truncated(void **state) {
    char name[16];
    kl_thread_name("a-name-that-is-too-long");
    assert_int_equal(pthread_getname_np(pthread_self(), name, sizeof name), 0);
    assert_string_equal(name, "a-name-that-is-");
}

#define MANY_DELAYED 2000
static struct kl_delayed many[MANY_DELAYED], after_many;
static const struct kl_delayed *last_run;
static size_t n_many_run;

static void run_one_of_many(struct kl_task *t) {
    const struct kl_delayed *d = KL_CONTAINER_OF(t, struct kl_delayed, task);
    assert_true((d - many) % 3 != 0);
    assert_true(last_run == NULL || last_run->due_ms < d->due_ms || (last_run->due_ms == d->due_ms && last_run < d));
    last_run = d;
    n_many_run++;
}

static struct kl_loop *loop_of_many;
static void stop_after_many(struct kl_task *t) { kl_loop_stop(loop_of_many); }

/* Checks that canceling every third of many delayed tasks leaves the others in order, also if their times are equal. */
static void many_delayed_tasks(void **state) {
    struct kl_loop *l = loop_of_many = kl_loop_new(0);
    for (size_t i = 0; i < MANY_DELAYED; i++) {
        many[i].task.run = run_one_of_many;
        kl_loop_post_later(l, &many[i], (int64_t)(i * 7919 % 23));
    }
    for (size_t i = 0; i < MANY_DELAYED; i += 3) {
        kl_loop_cancel(l, &many[i]);
        kl_loop_cancel(l, &many[i]);
    }
    after_many.task.run = stop_after_many;
    kl_loop_post_later(l, &after_many, 23);
    kl_loop_run_here(l);
    assert_int_equal(n_many_run, MANY_DELAYED * 2 / 3);
    kl_loop_free(l);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(tasks_run_in_order_on_the_loop, reset),
        cmocka_unit_test_setup(runs_on_the_callers_thread, reset),
        cmocka_unit_test(a_release_counts_calls_on_wrong_threads),
        cmocka_unit_test(a_test_aborts_if_a_loop_blocks),
        cmocka_unit_test_setup(stop_before_run_returns_at_once, reset),
        cmocka_unit_test_setup(tasks_do_not_starve_timers, reset),
        cmocka_unit_test_setup(free_closes_what_was_left_open, reset),
        cmocka_unit_test_setup(foreign_uv_stop_does_not_end_the_loop, reset),
        cmocka_unit_test_setup(shutdown_right_after_the_last_completion, reset),
        cmocka_unit_test_setup(free_waits_for_a_late_poster, reset),
        cmocka_unit_test(delayed_tasks_run_when_they_are_due),
        cmocka_unit_test(failures_to_start),
        cmocka_unit_test(processors_are_counted),
        cmocka_unit_test(thread_names_are_truncated),
        cmocka_unit_test(many_delayed_tasks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
