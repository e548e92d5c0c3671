/* Tests background jobs: state transitions, recovery after a shutdown or crash, and the SQL statements that manage
 * jobs. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "../wait.h"
#include "harness.h"
#include "storage/jobs/jobs_internal.h"

#include <string.h>
#include <time.h>
#include <cmocka.h>

static struct harness h;
static struct answer a;
static _Atomic int runs, n_waiting, max_waiting, failures;
static _Atomic bool released;

/* Number of days by which the fake wall clock is ahead of the real one. */
static _Atomic int days;

static int64_t wall_us(void *ctx) {
    struct timespec t;
    (void)ctx;
    clock_gettime(CLOCK_REALTIME, &t);
    return (t.tv_sec + days * 86400ll) * 1000000 + t.tv_nsec / 1000;
}

/* Runs a test job. The job's subject selects the behavior: "wait" blocks until released or cancelled, "nothing" reports
 * no change, "io" fails with an I/O error `failures` times, "fail" always fails, and any other subject succeeds. */
static enum kl_rc run_kind(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    const char *subject = kl__job_subject(job);
    (void)e;
    runs++;
    kl__job_set_message(job, "at %s", subject);
    if (strcmp(subject, "wait") == 0) {
        int n = ++n_waiting;
        max_waiting = KL_MAX(n, max_waiting);
        kl__job_progress(job, 0.42);
        while (!released && !*kl__job_stop(job)) {
            back_off();
        }
        n_waiting--;
        return released ? KL_OK : KL_E_CANCELLED;
    }
    if (strcmp(subject, "nothing") == 0) {
        return KL_E_UNCHANGED;
    }
    if (strcmp(subject, "io") == 0 && failures-- > 0) {
        return kl_fail(err, KL_E_IO, "the disk is full");
    }
    return strcmp(subject, "fail") == 0 ? kl_fail(err, KL_E_INTERNAL, "test failure") : KL_OK;
}

static const struct kl__job_kind kind = {"test", "TE", 0, true, run_kind, NULL, false};
static const struct kl__job_kind single = {"single", "SI", 1, false, run_kind, NULL, false};
static const struct kl__job_kind for_users = {"for_users", "FU", 0, false, run_kind, .is_for_users = true};

static void start(void) {
    struct kl_err err;
    assert_int_equal(h_open(&h, &err), KL_OK);
}

static void register_kinds(void) {
    kl__job_register(h.engine->jobs, &kind);
    kl__job_register(h.engine->jobs, &single);
    kl__job_register(h.engine->jobs, &for_users);
}

static int setup(void **state) {
    (void)state;
    runs = n_waiting = max_waiting = failures = days = 0;
    released = false;
    h_make_dir(&h, "jobs");
    start();
    register_kinds();
    return 0;
}

static int teardown(void **state) {
    (void)state;
    released = true;
    h_close(&h);
    kl_dir_discard(h.dir);
    return 0;
}

static enum kl_rc submit(const char *name, const char *subject, const char *key, char id[KL__JOB_ID_BYTES]) {
    struct kl_err err;
    struct kl__job_request r = {
        .kind = name, .subject = kl_slice_str(subject), .parameters = KL_S("{\"a\":1}"), .key = kl_slice_str(key)};
    return kl__job_submit(h.engine, &r, id, &err);
}

static const char *sql(const char *text) {
    h_exec(&h, "root", KL_ROLE_SYSTEM, text, &a);
    return a.rc == KL_OK ? a.text : a.err;
}

static const char *show(const char *id) {
    char text[300];
    snprintf(text, sizeof(text),
        "SELECT status, message, exception_trace, retry_count, finished_at IS NOT NULL FROM "
        "system.jobs WHERE job_id = '%s'",
        id);
    return sql(text);
}

/* Waits until system.jobs shows `row` for the job, and fails the test otherwise. */
static void expect(const char *id, const char *row) {
    POLL_UNTIL(strcmp(show(id), row) == 0);
    assert_string_equal(show(id), row);
}

/* Checks the states of jobs that complete, are skipped, fail or are retried, and that two unfinished jobs cannot have
 * the same deduplication key. */
static void states(void **state) {
    char id[KL__JOB_ID_BYTES], other[KL__JOB_ID_BYTES];
    (void)state;
    assert_int_equal(submit("test", "once", "", id), KL_OK);
    assert_int_equal(strlen(id), KL__JOB_ID_LEN);
    assert_memory_equal(id, "TE-", 3);
    expect(id, "completed|at once|NULL|0|true\n");
    assert_int_equal(submit("test", "nothing", "", id), KL_OK);
    expect(id, "skipped|at nothing|NULL|0|true\n");
    assert_int_equal(submit("test", "fail", "", id), KL_OK);
    expect(id, "failed|NULL|test failure|0|true\n");
    failures = 2;
    assert_int_equal(submit("test", "io", "", id), KL_OK);
    expect(id, "completed|at io|NULL|2|true\n");
    failures = 3;
    assert_int_equal(submit("test", "io", "", id), KL_OK);
    expect(id, "failed|NULL|the disk is full|2|true\n");
    assert_int_equal(submit("test", "wait", "k", id), KL_OK);
    expect(id, "running|at wait (42 %)|NULL|0|false\n");
    assert_int_equal(submit("test", "wait", "k", other), KL_E_EXISTS);
    released = true;
    expect(id, "completed|at wait|NULL|0|true\n");
    assert_int_equal(submit("test", "wait", "k", other), KL_OK);
    expect(other, "completed|at wait|NULL|0|true\n");
}

/* Checks the limit on concurrently running jobs, and that a job's `subject` string is rejected if it is too long or
 * contains a NUL byte. */
static void limits(void **state) {
    char id[KL__JOB_ID_BYTES], big[KL__JOB_TEXT_MAX + 2];
    struct kl_err err;
    (void)state;
    for (int i = 0; i < 4; i++) {
        assert_int_equal(submit("single", "wait", "", id), KL_OK);
    }
    for (int i = 0; i < 4; i++) {
        assert_int_equal(submit("test", "wait", "", id), KL_OK);
    }
    WAIT_FOR(n_waiting == 2);
    struct kl__job_counts n;
    kl__jobs_count(h.engine->jobs, &n);
    assert_int_equal(n.running, 2);
    assert_int_equal(n.queued, 6);
    released = true;
    expect(id, "completed|at wait|NULL|0|true\n");
    assert_int_equal(max_waiting, 2);
    memset(big, 'x', sizeof(big));
    struct kl__job_request r = {.kind = "test", .subject = kl_slice(big, sizeof(big))};
    assert_int_equal(kl__job_submit(h.engine, &r, id, &err), KL_E_TOO_LARGE);
    r.subject = KL_S("a\0b");
    assert_int_equal(kl__job_submit(h.engine, &r, id, &err), KL_E_INVALID_INPUT);
}

static void kill_job(const char *id, const char *format) {
    char text[100], expected[200];
    snprintf(text, sizeof(text), "KILL JOB '%s'", id);
    snprintf(expected, sizeof(expected), format, id);
    assert_non_null(strstr(sql(text), expected));
}

/* Cancels a queued and a running job with KILL JOB, and checks that both are still cancelled after a restart. */
static void cancelling(void **state) {
    char first[KL__JOB_ID_BYTES], second[KL__JOB_ID_BYTES];
    (void)state;
    assert_int_equal(submit("single", "wait", "", first), KL_OK);
    expect(first, "running|at wait (42 %)|NULL|0|false\n");
    assert_int_equal(submit("single", "wait", "", second), KL_OK);
    kill_job(second, "Job %s killed: cancelled");
    expect(second, "cancelled|NULL|NULL|0|true\n");
    kill_job(first, "Job %s killed: cancelled");
    expect(first, "cancelled|at wait|NULL|0|true\n");
    assert_int_equal(runs, 1);
    kill_job(first, "Cannot cancel job in status 'cancelled'");
    kill_job("TE-none", "Job %s not found");
    assert_non_null(strstr(sql("SELECT actor_user_id, target FROM system.audit_log WHERE action = 'KILL_JOB'"), first));
    h_close(&h);
    start();
    register_kinds();
    assert_string_equal(show(first), "cancelled|at wait|NULL|0|true\n");
    assert_string_equal(show(second), "cancelled|NULL|NULL|0|true\n");
}

/* Checks that after a restart a finished job keeps its state, and unfinished jobs are queued again and complete. */
static void restarts(void **state) {
    char done[KL__JOB_ID_BYTES], running[KL__JOB_ID_BYTES], queued[KL__JOB_ID_BYTES];
    (void)state;
    assert_int_equal(submit("test", "fail", "f", done), KL_OK);
    expect(done, "failed|NULL|test failure|0|true\n");
    assert_int_equal(submit("single", "wait", "r", running), KL_OK);
    assert_int_equal(submit("single", "wait", "q", queued), KL_OK);
    expect(running, "running|at wait (42 %)|NULL|0|false\n");
    h_close(&h);
    start();
    assert_string_equal(show(done), "failed|NULL|test failure|0|true\n");
    assert_string_equal(sql("SELECT job_type, status, parameters, idempotency_key FROM system.jobs "
                            "ORDER BY created_at"),
        "test|failed|{\"a\":1}|f\nsingle|queued|{\"a\":1}|r\nsingle|queued|{\"a\":1}|q\n");
    register_kinds();
    expect(running, "running|at wait (42 %)|NULL|0|false\n");
    assert_int_equal(submit("single", "wait", "q", done), KL_E_EXISTS);
    released = true;
    expect(running, "completed|at wait|NULL|0|true\n");
    expect(queued, "completed|at wait|NULL|0|true\n");
}

/* ---- job records as a crash or another server version could leave them ---- */

struct put {
    struct kl__awaited wait;
    const struct kl__job *jobs;
    size_t n;
};

/* Stores the given job records, plus one corrupt record. Runs on the writer thread. */
static enum kl_rc apply_put(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct put *p = KL_CONTAINER_OF(c, struct put, wait.cmd);
    (void)w;
    for (size_t i = 0; i < p->n; i++) {
        struct kl_buf key = {0}, rec = {0};
        kl__job_put_key(&p->jobs[i], &key);
        kl__job_encode(&p->jobs[i], &rec);
        kl_batch_put(s->batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&rec));
        kl_buf_deinit(&key);
        kl_buf_deinit(&rec);
    }
    kl_batch_put(s->batch, KL_CF_META,
        KL_S("\x0e"
             "damaged"),
        KL_S("\x01"));
    return KL_OK;
}

static struct kl__job record(enum kl__job_status status, int i, int64_t finished_us) {
    struct kl__job job = {.type = "test",
        .subject = "once",
        .parameters = "{}",
        .key = "",
        .status = status,
        .created_us = 1000000 + i,
        .updated_us = finished_us,
        .finished_us = finished_us};
    snprintf(job.id, sizeof(job.id), "TE-%012x", i);
    return job;
}

static size_t count_records(void) {
    struct kl_iter_options o = {.cf = KL_CF_META, .prefix = KL_S("\x0e"), .snap = NULL};
    struct kl_iter *it = kl_iter_new(h.store, &o);
    size_t n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n;
}

/* Checks that finished jobs are deleted by age and by count, and that a corrupt record is left in place. */
static void retention(void **state) {
    enum { MORE = 20, OLD = 5, ALL = KL__JOBS_FINISHED_MAX + MORE };
    struct kl__job *jobs = kl_xcalloc(ALL, sizeof(*jobs));
    int64_t now_us = kl_clock_wall_us(), day_us = 86400 * 1000000ll;
    char id[KL__JOB_ID_BYTES];
    struct kl__job_counts n;
    struct kl_err err;
    (void)state;
    for (int i = 0; i < ALL; i++) {
        bool old = i >= ALL - OLD;
        jobs[i] = record(KL__JOB_COMPLETED, i, now_us - (old ? KL__JOBS_RETENTION_DAYS + 1 : 1) * day_us);
    }
    /* The server crashed during this job, and with this crash the job reaches its crash limit. */
    jobs[0].status = KL__JOB_RUNNING;
    jobs[0].crashes = 4;
    jobs[1].status = KL__JOB_CANCELLED; /* the server crashed before the job's thread noticed the cancellation */
    jobs[1].finished_us = 0;
    struct put p = {.jobs = jobs, .n = ALL};
    kl__awaited_init(&p.wait, h.engine, KL_SHARD_META, apply_put);
    assert_int_equal(kl__awaited_end(&p.wait, kl__cmd_post(&p.wait.cmd), &err), KL_OK);
    h_close(&h);
    start();
    kl__jobs_count(h.engine->jobs, &n);
    assert_int_equal(n.total, ALL);
    assert_string_equal(show("TE-000000000001"), "cancelled|NULL|NULL|0|true\n");
    register_kinds();
    WAIT_FOR((kl__jobs_count(h.engine->jobs, &n), n.queued + n.running == 0));
    assert_int_equal(submit("test", "once", "", id), KL_OK);
    expect(id, "completed|at once|NULL|0|true\n");
    WAIT_FOR((kl__jobs_count(h.engine->jobs, &n), n.total <= KL__JOBS_FINISHED_MAX));
    assert_int_equal(n.total, KL__JOBS_FINISHED_MAX);
    assert_string_equal(show("TE-000000000001"), "");
    /* A later commit ensures that the deletions of the job records have been committed. */
    sql("CREATE NAMESPACE later");
    assert_int_equal(count_records(), KL__JOBS_FINISHED_MAX + 1); /* the extra record is the corrupt one */
    days = KL__JOBS_RETENTION_DAYS;
    kl__jobs_sweep(h.engine);
    kl__jobs_count(h.engine->jobs, &n);
    assert_int_equal(n.total, 0);
    assert_int_equal(count_records(), 1);
    free(jobs);
}

static void crashes(void **state) {
    struct kl__job job = record(KL__JOB_RUNNING, 7, 0);
    struct kl_err err;
    (void)state;
    job.crashes = 4;
    struct put p = {.jobs = &job, .n = 1};
    kl__awaited_init(&p.wait, h.engine, KL_SHARD_META, apply_put);
    assert_int_equal(kl__awaited_end(&p.wait, kl__cmd_post(&p.wait.cmd), &err), KL_OK);
    h_close(&h);
    start();
    register_kinds();
    expect(
        job.id, "failed|NULL|aborted because the server crashed 5 times in a row while the job was running|0|true\n");
    assert_int_equal(runs, 0);
}

/* ---- STORAGE FLUSH while all job threads are busy ---- */

/* Checks the messages of STORAGE FLUSH when there is nothing to flush, when it queues a job and when one is already
 * queued. */
static void flushes(void **state) {
    char id[KL__JOB_ID_BYTES], text[100];
    (void)state;
    assert_string_equal(sql("CREATE NAMESPACE f"), "Namespace 'f' created successfully\n");
    sql("CREATE TABLE f.a (id INT PRIMARY KEY) WITH (TYPE = 'USER')");
    sql("CREATE TABLE f.b (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    assert_string_equal(sql("STORAGE FLUSH TABLE f.a"), "Storage flush skipped: no pending writes for table 'f.a'\n");
    assert_string_equal(sql("STORAGE FLUSH ALL IN f"), "Storage flush skipped: no pending writes in namespace 'f'\n");
    for (int i = 0; i < 2; i++) {
        assert_int_equal(submit("test", "wait", "", id), KL_OK);
    }
    WAIT_FOR(n_waiting == 2);
    h_exec(&h, "ann", KL_ROLE_USER, "INSERT INTO f.a VALUES (1)", &a);
    assert_int_equal(a.rc, KL_OK);
    sql("INSERT INTO f.b VALUES (1); DELETE FROM f.b WHERE id = 1"); /* tombstones count as rows to flush */
    static const char started[] = "Storage flush started for table 'f.a'. Job ID: FL-";
    assert_memory_equal(sql("STORAGE FLUSH TABLE f.a"), started, strlen(started));
    snprintf(id, sizeof(id), "%.15s", a.text + strlen(started) - 3);
    assert_string_equal(sql("SELECT status, parameters, idempotency_key FROM system.jobs WHERE job_type = 'flush'"),
        "queued|{\"table_id\":\"f.a\",\"table_type\":\"User\"}|flush-f-a\n");
    assert_string_equal(sql("STORAGE FLUSH TABLE f.a"),
        "Storage flush skipped: a flush is already queued or running for table 'f.a'\n");
    static const char all[] = "Storage flush started for 1 table(s) in namespace 'f'. Job IDs: [FL-";
    assert_memory_equal(sql("STORAGE FLUSH ALL IN f"), all, strlen(all));
    assert_string_equal(sql("STORAGE FLUSH ALL IN f"), "Storage flush skipped: a flush is already queued or "
                                                       "running for 2 table(s) in namespace 'f'\n");
    snprintf(text, sizeof(text), "KILL JOB %s", id);
    sql(text);
    assert_string_equal(show(id), "cancelled|NULL|NULL|0|true\n");
    assert_memory_equal(sql("STORAGE FLUSH TABLE f.a"), started, strlen(started));
}

/* Checks that the result lists all 60 job IDs, although it is longer than the buffer for ordinary result messages. */
static void flush_many(void **state) {
    char id[KL__JOB_ID_BYTES], text[100];
    (void)state;
    for (int i = 0; i < 2; i++) {
        assert_int_equal(submit("test", "wait", "", id), KL_OK);
    }
    WAIT_FOR(n_waiting == 2);
    sql("CREATE NAMESPACE m");
    for (int i = 0; i < 60; i++) {
        snprintf(text, sizeof(text), "CREATE TABLE m.t%d (id INT PRIMARY KEY) WITH (TYPE = 'USER')", i);
        sql(text);
    }
    static const char all[] = "Storage compaction started for 60 table(s) in namespace 'm'. Job IDs: [CO-";
    assert_memory_equal(sql("STORAGE COMPACT ALL IN m"), all, strlen(all));
    assert_string_equal(a.text + strlen(a.text) - 2, "]\n");
    assert_int_equal(strlen(a.text), strlen(all) - 3 + 60 * 17);
    assert_string_equal(sql("CREATE NAMESPACE e; STORAGE COMPACT ALL IN e"),
        "Statement 2 failed: namespace \"e\" has no USER or SHARED tables");
}

/* Checks that a backlog of users' jobs neither fills the queue, nor runs before a later job of another kind. */
static void users_backlog(void **state) {
    const struct kl__job_request r = {.kind = "for_users", .subject = KL_S("wait"), .parameters = KL_S("{}")};
    char first[KL__JOB_ID_BYTES], id[KL__JOB_ID_BYTES], text[80];
    assert_int_equal(submit("for_users", "wait", "", first), KL_OK);
    size_t n = 0;
    do {
        snprintf(id, sizeof(id), "FU-%012zx", ++n);
    } while (kl__job_adopt(h.engine->jobs, id, &r));
    assert_int_equal(n, KL__JOBS_WAITING_MAX / 4 * 3);
    assert_int_equal(submit("for_users", "wait", "", id), KL_E_OVERLOADED);
    WAIT_FOR(n_waiting == 2);

    assert_int_equal(submit("test", "flush", "", id), KL_OK);
    snprintf(text, sizeof(text), "KILL JOB '%s'", first);
    sql(text);
    expect(id, "completed|at flush|NULL|0|true\n");
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {TEST(states), TEST(limits), TEST(cancelling), TEST(restarts), TEST(retention),
        TEST(crashes), TEST(flushes), TEST(flush_many), TEST(users_backlog)};
    kl_clock_set_ops(&(struct kl_clock_ops){.wall_us = wall_us});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
