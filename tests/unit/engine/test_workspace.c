/* Runs an optimistic transaction step by step in its workspace (the private state that holds its uncommitted writes),
 * with concurrent writes between the steps. Tests which writes conflict with it and how it continues on a newer
 * snapshot. Random transactions are tested in test_transactions.c. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "base/budget_trusted.h"
#include "base/self_check.h"
#include "ddl/ddl.h"
#include "harness.h"
#include "sql/sql.h"
#include "storage/archive/archive.h"
#include "storage/files/garbage.h"
#include "storage/files/storages.h"
#include "storage/writer/due/due.h"
#include "storage/writer/timers.h"
#include "txn/open.h"
#include "txn/state.h"

#include <malloc.h>

#define WEEK_US ((int64_t)8 * 24 * 3600 * 1000000)

static struct harness H;
static struct answer A;
static _Atomic int64_t ahead_us, ahead_ns; /* offsets of the fake wall clock and of the fake monotonic clock */

static int64_t wall_us(void *ctx) {
    struct timespec t;
    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000 + ahead_us;
}

static int64_t mono_ns(void *ctx) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec + ahead_ns;
}

/* Runs statements as another client, outside the transaction under test, and returns their result. */
static const char *sql(const char *text) {
    h_exec(&H, "root", KL_ROLE_SYSTEM, text, &A);
    if (A.rc != KL_OK) {
        fail_msg("%s: %s", text, A.err);
    }
    return A.text;
}

static void flush(void) {
    char status_sql[200];
    const char *id = strstr(sql("STORAGE FLUSH TABLE w.t"), "Job ID: ");
    assert_non_null(id);
    snprintf(status_sql, sizeof(status_sql), "SELECT status FROM system.jobs WHERE job_id = '%.15s'", id + 8);
    WAIT_FOR(strcmp(sql(status_sql), "completed\n") == 0);
}

/* ---- the transaction under test ---- */

static struct kl__workspace *ws;
static struct kl_err err;

static void begin(void) { assert_int_equal(kl__workspace_begin(ws, &err), KL_OK); }

/* Runs an INSERT, UPDATE or DELETE in the transaction, and returns the number of affected rows. */
static uint64_t run(const char *text) {
    struct kl_arena arena;
    struct kl_bound bound;
    const struct kl_session root = {.user = KL_S("root"),
        .role = KL_ROLE_SYSTEM,
        .actor = KL_S("root"),
        .actor_role = KL_ROLE_SYSTEM,
        .ns = KL_S("w")};
    struct kl__context ctx = {.session = &root, .begun_ns = kl_clock_mono_ns()};
    struct kl_cat *cat = kl_catalog_acquire(H.catalog);
    struct kl_sql_ctx sql_ctx = {.cat = cat, .session = &root, .executor = KL_EXECUTOR_NATIVE};
    kl_arena_init(&arena, 1 << 20);
    assert_int_equal(kl_sql_bind(&sql_ctx, kl_slice_str(text), NULL, 0, &arena, &bound, &err), KL_OK);
    struct kl_table *t = bound.plan->table;
    struct kl__write write = {.ctx = &ctx, .bound = &bound};
    assert_int_equal(kl__workspace_open(ws, t, root.user, &err), KL_OK);
    struct kl__writer *w = kl__workspace_enter(ws);
    struct kl__shard *s = kl__writer_shard(w, kl_table_scope(t, root.user, kl_engine_user_shards(H.engine)).shard);
    enum kl_rc rc = kl__dml_run(&write, w, s, &err);
    kl_arena_reset(&w->scratch);
    kl__workspace_leave(ws);
    if (rc != KL_OK) {
        fail_msg("%s: %s", text, err.msg);
    }
    kl__write_deinit(&write);
    kl_bound_release(&bound);
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
    return write.affected;
}

static enum kl_rc apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__workspace_commit(ws, w, &c->err);
}

/* Commits the transaction on the writer thread and returns the result. If `pool` is set, first validates it as the
 * query pool would. */
static enum kl_rc commit(bool pool) {
    struct kl__awaited a;
    struct kl_cat *cat = kl_catalog_acquire(H.catalog);
    struct kl_table *t = kl_cat_table(cat, KL_S("w"), KL_S("t"));
    uint16_t shard = kl_table_scope(t, KL_SLICE_NONE, kl_engine_user_shards(H.engine)).shard;
    kl_cat_release(cat);
    kl__workspace_pause(ws);
    if (pool) {
        KL_TRY(kl__workspace_prepare(ws, &err));
    }
    kl__awaited_init(&a, H.engine, shard, apply);
    return kl__awaited_end(&a, kl__cmd_post(&a.cmd), &err);
}

/* Runs `text` in the transaction, then `others` as another client, optionally flushes the table, and commits. Checks
 * that the commit returns `expect`, both when the query pool validates the concurrent write and when only the writer
 * thread does. */
static void check_conflict(const char *text, const char *others, bool flushes, enum kl_rc expect) {
    for (int pool = 0; pool < 2; pool++) {
        sql("DELETE FROM w.t WHERE TRUE; INSERT INTO w.t VALUES (1, 10, 0), (2, 20, 0), (3, 30, 0)");
        flush();
        ws = kl__workspace_new(H.engine, NULL);
        begin();
        assert_int_equal(run(text), 1);
        if (!pool) { /* validate before the concurrent write, so that only the writer thread can detect the conflict */
            kl__workspace_pause(ws);
            assert_int_equal(kl__workspace_prepare(ws, &err), KL_OK);
        }
        sql(others);
        if (flushes) {
            flush();
        }
        enum kl_rc rc = commit(pool);
        if (rc != expect) {
            fail_msg("%s, and %s%s: %s", text, others, pool ? ", validated in the query pool" : "", kl_rc_name(rc));
        }
        kl__workspace_free(ws);
    }
}

static void row_conflicts(void **state) {
    check_conflict("UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE w.t SET v = v + 1 WHERE id = 2", false, KL_OK);
    assert_string_equal(sql("SELECT id, v FROM w.t ORDER BY id"), "1|1\n2|1\n3|0\n");
    check_conflict(
        "UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE w.t SET v = v + 1 WHERE id = 1", false, KL_E_CONFLICT);
    check_conflict("UPDATE t SET v = v + 1 WHERE id = 1",
        "UPDATE w.t SET v = 1 WHERE id = 1; UPDATE w.t SET v = 2 WHERE id = 1", false, KL_E_CONFLICT);
    /* a concurrent DELETE must conflict, although it leaves no newer row version */
    check_conflict("UPDATE t SET v = v + 1 WHERE id = 1", "DELETE FROM w.t WHERE id = 1", false, KL_E_CONFLICT);
    check_conflict("DELETE FROM t WHERE id = 1", "UPDATE w.t SET v = v + 1 WHERE id = 1", false, KL_E_CONFLICT);
    check_conflict("INSERT INTO t VALUES (4, 40, 0)", "INSERT INTO w.t VALUES (4, 40, 0)", false, KL_E_CONFLICT);
    check_conflict("INSERT INTO t VALUES (4, 40, 0)", "INSERT INTO w.t VALUES (5, 50, 0)", false, KL_OK);
    check_conflict("INSERT INTO t VALUES (4, 40, 0)", "INSERT INTO w.t VALUES (4, 40, 0); DELETE FROM w.t WHERE id = 4",
        false, KL_OK);
}

static void unique_values_conflict(void **state) {
    sql("CREATE UNIQUE INDEX u ON w.t (u)");
    check_conflict("INSERT INTO t VALUES (4, 40, 0)", "INSERT INTO w.t VALUES (5, 40, 0)", false, KL_E_CONFLICT);
    check_conflict("INSERT INTO t VALUES (4, NULL, 0)", "INSERT INTO w.t VALUES (5, NULL, 0)", false, KL_OK);
    check_conflict("UPDATE t SET u = 40 WHERE id = 1", "UPDATE w.t SET u = 40 WHERE id = 2", false, KL_E_CONFLICT);
    assert_string_equal(sql("SELECT id FROM w.t WHERE u = 40"), "2\n");
}

/* Checks that a conflicting row is detected even if it was archived before validation. */
static void conflict_with_archived_row(void **state) {
    check_conflict("UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE w.t SET v = v + 5 WHERE id = 1", true, KL_E_CONFLICT);
    check_conflict("INSERT INTO t VALUES (4, 40, 0)", "INSERT INTO w.t VALUES (4, 40, 0)", true, KL_E_CONFLICT);
    assert_string_equal(sql("SELECT id, v FROM w.t ORDER BY id"), "1|0\n2|0\n3|0\n4|0\n");
}

/* Checks that a row version that the transaction replaced does not reappear if it is archived before the commit. */
static void replaced_version_archived_before_commit(void **state) {
    sql("INSERT INTO w.t VALUES (1, 10, 0), (2, 20, 0)");
    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE id = 1"), 1);
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE id = 1"), 1);
    assert_int_equal(run("DELETE FROM t WHERE id = 2"), 1);
    flush();
    assert_int_equal(commit(true), KL_OK);
    kl__workspace_free(ws);
    assert_string_equal(sql("SELECT id, v FROM w.t ORDER BY id"), "1|2\n");
    flush();
    assert_string_equal(sql("SELECT id, v FROM w.t ORDER BY id"), "1|2\n");
}

/* Checks that a concurrent deletion causes a conflict even after cleanup has removed its tombstone. */
static void tombstone_swept_before_commit(void **state) {
    static const struct kl_clock_ops ops = {wall_us, mono_ns, NULL};
    kl_clock_set_ops(&ops);
    sql("INSERT INTO w.t VALUES (1, 10, 0)");
    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE id = 1"), 1);
    kl__workspace_pause(ws);
    assert_int_equal(kl__workspace_prepare(ws, &err), KL_OK);
    sql("DELETE FROM w.t WHERE id = 1");
    ahead_us = WEEK_US;
    kl__due_run_all(H.engine);
    assert_string_equal(sql("SELECT count(*) FROM w.t WHERE _deleted"), "0\n");
    assert_int_equal(commit(false), KL_E_CONFLICT);
    kl__workspace_free(ws);
    kl_clock_set_ops(NULL);
}

/* Checks that a transaction holds no snapshot between statements, and that each statement sees the commits made before
 * it. */
static void statements_use_newer_snapshots(void **state) {
    sql("INSERT INTO w.t VALUES (1, 10, 0), (2, 20, 0), (3, 30, 0)");
    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(run("UPDATE t SET v = 1 WHERE id = 1"), 1);
    kl__workspace_pause(ws);
    uint64_t paused = kl_kv_last_position(H.store);
    assert_true(kl_kv_oldest_snapshot(H.store) >= paused);
    sql("UPDATE w.t SET v = 7 WHERE id = 2; INSERT INTO w.t VALUES (4, 40, 7)");
    begin();
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE v = 7"), 2);
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE v = 1"), 1);
    kl__workspace_pause(ws);
    flush(); /* archives the row versions that the transaction has replaced */
    begin();
    assert_int_equal(run("UPDATE t SET v = v + 1 WHERE TRUE"), 4);
    assert_int_equal(commit(true), KL_OK);
    kl__workspace_free(ws);
    assert_string_equal(sql("SELECT id, v FROM w.t ORDER BY id"), "1|3\n2|9\n3|1\n4|9\n");

    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(run("UPDATE t SET v = 1 WHERE id = 1"), 1);
    kl__workspace_pause(ws);
    sql("DELETE FROM w.t WHERE id = 1");
    assert_int_equal(kl__workspace_begin(ws, &err), KL_E_CONFLICT);
    kl__workspace_free(ws);
}

static void schema_change_fails_the_commit(void **state) {
    sql("INSERT INTO w.t VALUES (1, 10, 0)");
    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(run("UPDATE t SET v = 1 WHERE id = 1"), 1);
    sql("CREATE INDEX i ON w.t (v)");
    assert_int_equal(commit(true), KL_E_STALE_PLAN);
    kl__workspace_free(ws);
}

/* Checks that the memory of transactions that their clients have abandoned is freed after a timeout. */
static void abandoned_transactions_are_freed(void **state) {
    enum { CLIENTS = 5000 };
    static const struct kl_clock_ops ops = {wall_us, mono_ns, NULL};
    struct kl__open_txn *t;
    char user[20], text[80];
    size_t before = mallinfo2().uordblks;
    kl_clock_set_ops(&ops);
    for (int i = 0; i < CLIENTS; i++) {
        snprintf(user, sizeof(user), "u%d", i);
        snprintf(text, sizeof(text), "INSERT INTO t VALUES (%d, %d, 0)", i, i);
        assert_int_equal(
            kl__open_begin(H.engine, &(struct kl_session){.actor = kl_slice_str(user)}, false, &t, &err), KL_OK);
        ws = t->ws;
        begin();
        run(text);
        kl__workspace_pause(ws);
        assert_int_equal(kl__open_charge(t, &err), KL_OK);
        kl__open_detach(t);
    }
    size_t held = mallinfo2().uordblks - before;
    bool has_malloc_stats = held > 0; /* under a sanitizer, malloc reports no statistics */
    assert_true(!has_malloc_stats || held > CLIENTS * (size_t)4000);
    kl__open_sweep(H.engine);
    /* the transaction has not timed out yet */
    assert_int_equal(kl__open_acquire(H.engine, kl_slice_str(t->id), kl_slice_str(user), &t, &err), KL_OK);
    kl__open_detach(t);
    ahead_ns += (int64_t)301 * 1000000000;
    kl__open_sweep(H.engine);
    char id[40];
    memcpy(id, t->id, sizeof(id));
    assert_int_equal(kl__open_acquire(H.engine, kl_slice_str(id), kl_slice_str(user), &t, &err), KL_E_EXEC);
    assert_true(!has_malloc_stats || mallinfo2().uordblks - before < held / 4);
    ahead_ns += (int64_t)3601 * 1000000000;
    kl__open_sweep(H.engine);
    assert_int_equal(kl__open_acquire(H.engine, kl_slice_str(id), kl_slice_str(user), &t, &err), KL_E_NOT_FOUND);
    assert_true(!has_malloc_stats || mallinfo2().uordblks < before + held / 20);
    kl_clock_set_ops(NULL);
    ahead_ns = 0;
}

static void reports_memory_limit(void **state) {
    kl_budget_free(H.engine->txn->long_writes);
    H.engine->txn->long_writes = kl_budget_new_trusted((size_t)4 << 20);
    H.keep_transaction = true;
    h_exec(&H, "root", KL_ROLE_SYSTEM, "BEGIN; INSERT INTO w.t SELECT n, n, n FROM generate_series(1, 100000) AS g(n)",
        &A);
    assert_int_equal(A.rc, KL_E_TOO_LARGE);
    assert_non_null(strstr(A.err, "changes exceed the memory available for uncommitted changes"));
}

/* Checks that a transaction with DDL fails after a leadership change, because another leader may have assigned its new
 * object IDs in the meantime. */
static void ddl_fails_after_leadership_change(void **state) {
    struct kl_catalog *own;
    struct kl_batch *batch;
    ws = kl__workspace_new(H.engine, NULL);
    begin();
    assert_int_equal(kl__workspace_begin_ddl(ws, &own, &batch, &err), KL_OK);
    assert_int_equal(kl_cat_create_namespace(own, KL_S("x"), 5, &err), KL_OK);
    kl__workspace_end_ddl(ws, true);
    H.engine->first_id++; /* simulates that the node has lost and regained leadership */
    assert_int_equal(commit(true), KL_E_CONFLICT);
    kl__workspace_free(ws);
}

/* Checks that an index whose build fails with a transient error is built later instead of being dropped, because its
 * COMMIT has already succeeded. */
static void failed_index_build_is_retried(void **state) {
    sql("INSERT INTO w.t VALUES (1, 1, 1), (2, 2, 2)");
    H.keep_transaction = true;
    kl_fault_set("index.fill:1");
    sql("BEGIN; CREATE INDEX one ON w.t (v); CREATE INDEX two ON w.t (u); COMMIT");
    kl_fault_set(NULL);
    H.keep_transaction = false;
    assert_string_equal(sql("SELECT state FROM system.indexes WHERE table_name = 't' AND index_name IN ('one', 'two')"),
        "building\nbuilding\n");
    kl__timer_run_now(H.engine, kl__index_retry_builds);
    WAIT_FOR(strcmp(sql("SELECT state FROM system.indexes WHERE table_name = 't' AND index_name IN ('one', 'two')"),
                 "ready\nready\n") == 0);
}

/* Checks that a follower does not delete files that are queued for garbage collection. A server that has lost
 * leadership does not know yet whether its last commit references them. */
static void follower_deletes_no_files(void **state) {
    kl_autofree char *path = kl_xprintf("%s/unnamed", H.storage_dir);
    struct kl_batch *b = kl_batch_new(H.store);
    FILE *f = fopen(path, "we");
    assert_true(f != NULL && fclose(f) == 0);
    kl__garbage_put(&(struct kl__writer){.engine = H.engine}, &(struct kl__shard){.id = KL_SHARD_META, .batch = b},
        "local", "unnamed");
    assert_int_equal(kl_kv_commit(H.store, &b, 1, true, &err), KL_OK);
    kl_batch_free(b);
    H.engine->follows = true;
    kl__garbage_sweep(H.engine, 1000);
    assert_int_equal(access(path, F_OK), 0);
    H.engine->follows = false;
    kl__garbage_sweep(H.engine, 1000);
    assert_int_not_equal(access(path, F_OK), 0);
}

/* Checks that the records of a failing storage do not hide the others, even if they exceed the list of one pass. */
static void failing_storage_starves_no_other(void **state) {
    kl_autofree char *path = kl_xprintf("%s/unnamed", H.storage_dir);
    kl_autofree char *create = kl_xprintf("CREATE STORAGE away TYPE filesystem BASE_DIRECTORY '%s/away'", H.dir);
    kl_autofree char *marker = kl_xprintf("%s/away/.kl-storage-away", H.dir);
    sql(create);
    assert_int_equal(unlink(marker), 0);
    assert_int_equal(kl_file_write_atomic(path, KL_S(""), 0600, &err), KL_OK);

    kl_auto_batch *b = kl_batch_new(H.store);
    struct kl__writer w = {.engine = H.engine};
    for (int i = 0; i < 80000; i++) {
        kl_autofree char *name = kl_xprintf("%0200d/%0200d/%0200d/%0200d", i, i, i, i);
        kl__garbage_put(&w, &(struct kl__shard){.id = KL_SHARD_META, .batch = b}, "away", name);
    }
    kl__garbage_put(&w, &(struct kl__shard){.id = KL_SHARD_SHARED, .batch = b}, "local", "unnamed");
    assert_int_equal(kl_kv_commit(H.store, &b, 1, false, &err), KL_OK);
    kl__garbage_sweep(H.engine, 1000);
    assert_int_not_equal(access(path, F_OK), 0);
}

static int setup(void **state) {
    H = (struct harness){.writers = 1};
    ahead_us = 0;
    h_make_dir(&H, "workspace");
    snprintf(H.storage_dir, sizeof(H.storage_dir), "%s/storage", H.dir);
    snprintf(H.temp_dir, sizeof(H.temp_dir), "%s/temp", H.dir);
    KL_ASSERT(kl_dir_create(H.storage_dir, 0700, &err) == KL_OK && kl_dir_create(H.temp_dir, 0700, &err) == KL_OK);
    KL_ASSERT(h_open(&H, &err) == KL_OK);
    sql("CREATE NAMESPACE w; CREATE SHARED TABLE w.t (id INT PRIMARY KEY, u INT, v INT)");
    return 0;
}

static int teardown(void **state) {
    h_close(&H);
    return kl_dir_remove(H.dir) != KL_OK;
}

#define CASE(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
int main(void) {
    const struct CMUnitTest tests[] = {
        CASE(row_conflicts),
        CASE(unique_values_conflict),
        CASE(conflict_with_archived_row),
        CASE(replaced_version_archived_before_commit),
        CASE(tombstone_swept_before_commit),
        CASE(statements_use_newer_snapshots),
        CASE(schema_change_fails_the_commit),
        CASE(abandoned_transactions_are_freed),
        CASE(reports_memory_limit),
        CASE(follower_deletes_no_files),
        CASE(failing_storage_starves_no_other),
        CASE(ddl_fails_after_leadership_change),
        CASE(failed_index_build_is_retried),
    };
    kl_self_checks = true;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
