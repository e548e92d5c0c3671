/* Tests backup schedules with a fake clock: regular runs, missed runs, failures and retention. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "../wait.h"
#include "admin/backup/schedule.h"
#include "harness.h"
#include "storage/writer/timers.h"

#include <dirent.h>
#include <string.h>
#include <sys/stat.h>
#include <cmocka.h>

#define HOUR (3600 * 1000000ll)
#define DAY (24 * HOUR)
#define NOON 1769860800000000ll /* 2026-01-31 12:00 */

static struct harness h;
static struct answer a;
static char backup_dir[400];
static _Atomic int64_t now_us;

static int64_t wall_us(void *ctx) {
    (void)ctx;
    return now_us;
}

static const char *run(const char *sql) {
    h_exec(&h, "root", KL_ROLE_SYSTEM, sql, &a);
    return a.rc == KL_OK ? a.text : a.err;
}

static const char *select_schedules(const char *columns) {
    char sql[300];
    snprintf(sql, sizeof(sql), "SELECT %s FROM system.backup_schedules", columns);
    return run(sql);
}

/* Triggers the scheduler repeatedly until the given columns of system.backup_schedules equal `want`. */
static void expect(const char *columns, const char *want) {
    WAIT_FOR((kl__timer_run_now(h.engine, kl__schedules_poll), strcmp(select_schedules(columns), want) == 0));
}

static void create(const char *when) {
    char sql[700];
    snprintf(sql, sizeof(sql), "CREATE BACKUP SCHEDULE nightly TO '%s' %s", backup_dir, when);
    assert_string_equal(run(sql), "Backup schedule 'nightly' created\n");
}

/* Returns the sorted names in the backup directory, each followed by a space, in a static buffer. */
static const char *list_backups(void) {
    static char all[4000];
    struct dirent **names;
    int n = scandir(backup_dir, &names, NULL, alphasort);
    all[0] = '\0';
    for (int i = 0; i < n; i++) {
        if (names[i]->d_name[0] != '.') {
            strcat(strcat(all, names[i]->d_name), " ");
        }
        free(names[i]);
    }
    free(n >= 0 ? names : NULL);
    return all;
}

static int setup(void **state) {
    struct kl_err err;
    (void)state;
    now_us = NOON;
    h_make_dir(&h, "schedule");
    snprintf(backup_dir, sizeof(backup_dir), "%s.backups", h.dir);
    kl_dir_discard(backup_dir);
    assert_int_equal(h_open(&h, &err), KL_OK);
    run("CREATE NAMESPACE s; CREATE TABLE s.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); INSERT INTO s.t VALUES (1)");
    return a.rc;
}

static int teardown(void **state) {
    (void)state;
    h_close(&h);
    kl_dir_discard(backup_dir);
    return kl_dir_remove(h.dir) != KL_OK;
}

/* Checks that a daily schedule runs on time, and that KEEP deletes only older backups that the schedule created. */
static void runs_daily_and_keeps_the_newest_backups(void **state) {
    (void)state;
    create("EVERY '1 day' AT '03:00' KEEP 2");
    expect("name, namespace_id, every, at, keep, status, next_run_at, last_success_at",
        "nightly|NULL|1 day|03:00:00|2|active|2026-02-01 03:00:00|NULL\n");
    char other[500];
    snprintf(other, sizeof(other), "%s/nightly-2025-01-01T03-00-00Z", backup_dir);
    for (int day = 0; day < 4; day++) {
        now_us = NOON + 15 * HOUR + day * DAY + 5000000;
        WAIT_FOR((kl__timer_run_now(h.engine, kl__schedules_poll),
            strncmp(select_schedules("status, last_success_at"), "active|2026-02-", 15) == 0 &&
                a.text[16] == '1' + day));
        if (day == 0) {
            /* A directory that the schedule did not create, but whose name matches its pattern. */
            assert_int_equal(mkdir(other, 0700), 0);
        }
    }
    WAIT_FOR(strcmp(list_backups(),
                 "nightly-2025-01-01T03-00-00Z nightly-2026-02-03T03-00-05Z nightly-2026-02-04T03-00-05Z ") == 0);
    assert_string_equal(select_schedules("next_run_at, failures, last_error"), "2026-02-05 03:00:00|0|NULL\n");
}

/* Checks that missed runs cause a single catch-up backup, and checks clock corrections, PAUSE, RESUME and RUN. */
static void missed_runs_cause_one_backup(void **state) {
    struct kl_err err;
    (void)state;
    create("EVERY '6 hours' KEEP 10");
    expect("status, last_success_at, next_run_at", "active|2026-01-31 12:00:00|2026-01-31 18:00:00\n");
    h_close(&h);
    now_us = NOON + 10 * DAY + HOUR;
    assert_int_equal(h_open(&h, &err), KL_OK);
    expect("status, last_success_at, next_run_at", "active|2026-02-10 13:00:00|2026-02-10 18:00:00\n");
    assert_string_equal(list_backups(), "nightly-2026-01-31T12-00-00Z nightly-2026-02-10T13-00-00Z ");
    now_us = NOON - 100 * DAY + HOUR; /* the clock is set back by a large amount */
    expect("status, next_run_at", "active|2025-10-23 18:00:00\n");
    assert_string_equal(run("ALTER BACKUP SCHEDULE nightly PAUSE"), "Backup schedule 'nightly' paused\n");
    now_us = NOON + 20 * DAY + HOUR;
    expect("status, next_run_at, last_success_at", "paused|NULL|2026-02-10 13:00:00\n");
    assert_non_null(strstr(run("ALTER BACKUP SCHEDULE nightly RUN"), "is paused"));
    run("ALTER BACKUP SCHEDULE nightly RESUME");
    expect("status, next_run_at, last_success_at", "active|2026-02-20 18:00:00|2026-02-10 13:00:00\n");
    assert_string_equal(run("ALTER BACKUP SCHEDULE nightly RUN"), "Backup schedule 'nightly' will run now\n");
    expect("status, next_run_at, last_success_at", "active|2026-02-20 18:00:00|2026-02-20 13:00:00\n");
}

/* Checks that a failed backup is counted and retried, and that a success resets the failure count. */
static void a_failed_backup_is_retried(void **state) {
    struct kl_engine_stats stats;
    (void)state;
    create("EVERY '1 day' AT '03:00'");
    FILE *blocking_file = fopen(backup_dir, "w");
    assert_non_null(blocking_file);
    fclose(blocking_file);
    now_us = NOON + 15 * HOUR;
    expect("failures, last_success_at, next_run_at", "1|NULL|2026-02-01 03:00:01\n");
    assert_non_null(strstr(select_schedules("last_error"), "Not a directory"));
    now_us += 1000000;
    expect("failures, last_success_at, next_run_at", "2|NULL|2026-02-01 03:00:02\n");
    kl_engine_stats(h.engine, &stats);
    assert_int_equal(stats.failing_schedules, 1);
    unlink(backup_dir);
    now_us += 1000000;
    expect("failures, last_error, last_success_at, next_run_at", "0|NULL|2026-02-01 03:00:02|2026-02-02 03:00:00\n");
    assert_string_equal(list_backups(), "nightly-2026-02-01T03-00-02Z ");
}

/* Checks two schedules that share a directory, one of which is dropped while its backup is running. */
static void two_schedules_share_a_directory(void **state) {
    char sql[700];
    (void)state;
    create("EVERY '1 day' KEEP 1");
    snprintf(sql, sizeof(sql), "CREATE BACKUP SCHEDULE weekly TO '%s' EVERY '7 days' KEEP 1", backup_dir);
    run(sql);
    expect("count(*) FILTER (WHERE last_success_at IS NOT NULL)", "2\n");
    now_us += 7 * DAY;
    WAIT_FOR((kl__timer_run_now(h.engine, kl__schedules_poll),
        strcmp(run("SELECT count(*) FROM system.jobs WHERE job_type = 'backup'"), "4\n") == 0));
    run("DROP BACKUP SCHEDULE weekly");
    WAIT_FOR(strcmp(list_backups(), "nightly-2026-02-07T12-00-00Z weekly-2026-01-31T12-00-00Z "
                                    "weekly-2026-02-07T12-00-00Z ") == 0 ||
             (kl__timer_run_now(h.engine, kl__schedules_poll), false));
}

static void a_dropped_schedule_keeps_its_backups(void **state) {
    (void)state;
    create("EVERY '1 day'");
    expect("status, last_success_at", "active|2026-01-31 12:00:00\n");
    assert_non_null(strstr(run("CREATE BACKUP SCHEDULE nightly TO 'x' EVERY '1 day'"), "already exists"));
    assert_non_null(strstr(run("CREATE BACKUP SCHEDULE IF NOT EXISTS nightly TO 'x' EVERY '1 day'"), "skipped"));
    assert_non_null(strstr(run("DROP BACKUP SCHEDULE nightly"), "its backups are kept"));
    assert_non_null(strstr(run("DROP BACKUP SCHEDULE IF EXISTS nightly"), "skipped"));
    assert_non_null(strstr(run("DROP BACKUP SCHEDULE nightly"), "does not exist"));
    assert_string_equal(list_backups(), "nightly-2026-01-31T12-00-00Z ");
    now_us += 1000000;
    create("EVERY '1 day' KEEP 1"); /* a new schedule with the same name does not delete the old schedule's backups */
    expect("failures, last_success_at", "0|2026-01-31 12:00:01\n");
    assert_string_equal(list_backups(), "nightly-2026-01-31T12-00-00Z nightly-2026-01-31T12-00-01Z ");
}

/* Checks that a schedule with a corrupt record is still listed and can be dropped, and does not block other
 * schedules. */
static void a_corrupt_schedule_does_not_affect_others(void **state) {
    struct kl_err err;
    char key[] = {KL_META_BACKUP_SCHEDULE, 'a'};
    (void)state;
    create("EVERY '1 day'");
    struct kl_batch *batch = kl_batch_new(h.store);
    kl_batch_put(batch, KL_CF_META, kl_slice(key, sizeof(key)), KL_S("?"));
    assert_int_equal(kl_kv_commit(h.store, &batch, 1, true, &err), KL_OK);
    kl_batch_free(batch);
    WAIT_FOR((
        kl__timer_run_now(h.engine, kl__schedules_poll), strcmp(list_backups(), "nightly-2026-01-31T12-00-00Z ") == 0));
    assert_string_equal(
        run("SELECT name, every, status FROM system.backup_schedules WHERE last_error LIKE '%corrupt%'"),
        "a|00:00:00|paused\n");
    assert_non_null(strstr(run("ALTER BACKUP SCHEDULE a RESUME"), "backup schedule \"a\" is corrupt"));
    assert_non_null(strstr(run("DROP BACKUP SCHEDULE a"), "dropped"));
    expect("status, last_success_at", "active|2026-01-31 12:00:00\n");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(runs_daily_and_keeps_the_newest_backups, setup, teardown),
        cmocka_unit_test_setup_teardown(missed_runs_cause_one_backup, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failed_backup_is_retried, setup, teardown),
        cmocka_unit_test_setup_teardown(two_schedules_share_a_directory, setup, teardown),
        cmocka_unit_test_setup_teardown(a_dropped_schedule_keeps_its_backups, setup, teardown),
        cmocka_unit_test_setup_teardown(a_corrupt_schedule_does_not_affect_others, setup, teardown),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.wall_us = wall_us});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
