/* Tests the erasure of dropped users: the grace period, using a fake clock, and which users can write during an
 * erasure. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "../wait.h"
#include "harness.h"
#include "modules/users/erasure/erasure.h"
#include "storage/writer/due/internal.h"

#include <string.h>
#include <time.h>
#include <cmocka.h>

static struct harness h;
static struct answer a;
static _Atomic int days;        /* number of days by which the fake wall clock is ahead of the real one */
static _Atomic int64_t shift_s; /* a further offset of that clock */

static int64_t wall_us(void *ctx) {
    struct timespec t;
    (void)ctx;
    clock_gettime(CLOCK_REALTIME, &t);
    return (t.tv_sec + days * 86400ll + shift_s) * 1000000 + t.tv_nsec / 1000;
}

static int setup(void **state) {
    struct kl_err err;
    days = 0;
    shift_s = 0;
    memset(&h, 0, sizeof(h));
    snprintf(h.dir, sizeof(h.dir), "%s/erasure-%d", KL_TEST_TMP, (int)getpid());
    kl_dir_discard(h.dir);
    return h_open(&h, &err) != KL_OK;
}

static int teardown(void **state) {
    h_close(&h);
    return kl_dir_remove(h.dir) != KL_OK;
}

static const char *run(const char *user, const char *sql) {
    h_exec(&h, user, strcmp(user, "root") == 0 ? KL_ROLE_SYSTEM : KL_ROLE_USER, sql, &a);
    return a.rc == KL_OK ? a.text : a.err;
}

static void wait_for_receipt(void) {
    WAIT_FOR(strcmp(run("root", "SELECT count(*) FROM system.erasures WHERE done_at IS NOT NULL"), "1\n") == 0);
}

static void create_ann(void) {
    run("root", "CREATE USER 'ann' WITH PASSWORD 'long enough' ROLE 'user'; CREATE NAMESPACE e; CREATE TABLE e.t (id "
                "INT PRIMARY KEY) WITH (TYPE = 'USER')");
    assert_int_equal(a.rc, KL_OK);
    run("ann", "INSERT INTO e.t VALUES (1), (2)");
    assert_int_equal(a.rc, KL_OK);
}

static int count_due_keys(const char *user) {
    int n = 0;
    for (unsigned shard = 0; shard < h.engine->n_shards; shard++) {
        struct kl_iter *it = kl__due_iter(h.engine, (uint16_t)shard);
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            n += memmem(kl_iter_key(it).ptr, kl_iter_key(it).len, user, strlen(user)) != NULL;
        }
        kl_iter_free(it);
    }
    return n;
}

/* Checks that a dropped user can be restored after 29 days, and that the user's rows are erased after 31 days. */
static void grace_period(void **state) {
    create_ann();
    assert_string_equal(run("root", "DROP USER 'ann'"), "User 'ann' dropped (soft delete)\n");
    days = 29;
    kl__due_run_all(h.engine);
    assert_string_equal(run("root", "SELECT count(*) FROM system.erasures"), "0\n");
    assert_string_equal(run("root", "RESTORE USER 'ann'"), "User 'ann' restored\n");
    days = 31;
    kl__due_run_all(h.engine);
    assert_string_equal(run("ann", "SELECT count(*) FROM e.t"), "2\n");
    run("root", "DROP USER 'ann'");
    run("root", "ALTER TABLE e.t ADD COLUMN n INT");
    run("root", "ALTER TABLE e.t SET (HISTORY = '90 days')");
    assert_int_equal(a.rc, KL_OK);
    run("ann", "UPDATE e.t SET n = 1 WHERE id = 1"); /* its history expires long after the erasure */
    assert_int_equal(a.rc, KL_OK);
    assert_true(count_due_keys("ann") >= 2);
    days = 62;
    kl__due_run_all(h.engine);
    const char *error = run("root", "RESTORE USER 'ann'"); /* the erasure may or may not have finished */
    assert_true(strstr(error, "user \"ann\" is being erased") || strstr(error, "User 'ann' not found"));
    assert_int_not_equal(a.rc, KL_OK);
    wait_for_receipt();
    assert_string_equal(run("root", "SELECT rows, files FROM system.erasures"), "2|0\n");
    assert_int_equal(count_due_keys("ann"), 0);
    assert_string_equal(run("ann", "SELECT count(*) FROM e.t"), "0\n");
}

/* Checks that the grace periods of one hour end together, and that none of them ends early. */
static void grace_periods_end_on_the_hour(void **state) {
    run("root", "CREATE USER 'ann'; CREATE USER 'bob'; CREATE USER 'cat'");
    const int64_t hour_s = 3600 - wall_us(NULL) / 1000000 % 3600;
    shift_s = hour_s + 60;
    run("root", "DROP USER 'ann'");
    shift_s = hour_s + 3000;
    run("root", "DROP USER 'bob'");
    shift_s = hour_s + 3600;
    run("root", "DROP USER 'cat'");

    shift_s = hour_s + 3300;
    days = 30;
    kl__due_run_all(h.engine);
    assert_string_equal(run("root", "SELECT count(*) FROM system.erasures"), "0\n");
    shift_s = hour_s + 3600;
    kl__due_run_all(h.engine);
    assert_string_equal(run("root", "SELECT user_id FROM system.erasures ORDER BY 1"), "ann\nbob\n");
}

/* Checks that a request that was authenticated before its user was dropped cannot write. Other users still can. */
static void writes_after_drop_are_rejected(void **state) {
    struct kl__erasure x;
    create_ann();
    struct kl_batch *discarded = kl_batch_new(h.store);
    kl__erasure_request(h.engine, discarded, KL_S("ann"), &x);
    kl_batch_free(discarded);
    assert_string_equal(run("ann", "INSERT INTO e.t VALUES (3)"), "user \"ann\" was dropped");
    assert_string_equal(run("ann", "DELETE FROM e.t WHERE id = 1"), "user \"ann\" was dropped");
    assert_string_equal(run("bob", "INSERT INTO e.t VALUES (3)"), "Inserted 1 row(s)\n");
}

static void pass_schedule(void **state) {
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 700, 0, 0, false}), 1700);
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 700, 50, 500, false}), 1700);
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 700, 50, 5000, false}), 100050);
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 700, 50, 500000, false}), 3600100);
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 3600000, 0, 0, false}), 30100);
    assert_int_equal(kl__erasure_pass_due_ms(&(struct kl__erasure_times){100, 700, 50, 500000, true}), 1700);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(pass_schedule),
        cmocka_unit_test_setup_teardown(grace_period, setup, teardown),
        cmocka_unit_test_setup_teardown(grace_periods_end_on_the_hour, setup, teardown),
        cmocka_unit_test_setup_teardown(writes_after_drop_are_rejected, setup, teardown)};
    kl_clock_set_ops(&(struct kl_clock_ops){.wall_us = wall_us});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
