/* Tests queries that run outside a request, as live queries do: in the query pool, on behalf of a session, over one
 * snapshot and within limits. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "harness.h"
#include "sql/sql.h"

static struct harness H;

static void run(const char *user, const char *sql) {
    static struct answer a;
    h_exec(&H, user, strcmp(user, "root") == 0 ? KL_ROLE_SYSTEM : KL_ROLE_USER, sql, &a);
    if (a.rc != KL_OK) {
        fail_msg("%s: %s", sql, a.err);
    }
}

/* The query of a subscription, and the state of its latest run. */
struct query {
    struct kl_task task;
    struct kl_session session;
    struct kl_arena arena;
    struct kl_bound bound, inner;
    struct kl_query_run run;
    struct h_sink sink;
    enum kl_rc rc;
    struct kl_err err;
    _Atomic bool done;
};

/* Initializes `q` and binds `sql` as a live query of `user`. The caller releases it with drop(). */
static void bind(struct query *q, const char *user, const char *sql) {
    struct kl_cat *cat = kl_catalog_acquire(H.catalog);
    *q = (struct query){.session = {.user = kl_slice_str(user), .role = KL_ROLE_USER, .ns = KL_S("q")}};
    struct kl_sql_ctx ctx = {.cat = cat, .session = &q->session};
    kl_arena_init(&q->arena, 0);
    kl_buf_init(&q->sink.out, 0);
    if (kl_sql_bind_live(&ctx, kl_slice_str(sql), &(struct kl_params){0}, &q->arena, &q->bound, &q->err) != KL_OK) {
        fail_msg("%s: %s", sql, q->err.msg);
    }
    assert_non_null(q->bound.plan->query);
    kl_cat_release(cat);
    q->inner = q->bound;
    q->inner.plan = q->bound.plan->query;
    q->sink.sink = (struct kl_sink){h_begin, h_row, h_end, h_message};
    q->run = (struct kl_query_run){.session = &q->session, .bound = &q->inner, .sink = &q->sink.sink};
}

static void drop(struct query *q) {
    kl_bound_release(&q->bound);
    kl_buf_deinit(&q->sink.out);
    kl_arena_deinit(&q->arena);
}

static void in_pool(struct kl_task *t) {
    struct query *q = KL_CONTAINER_OF(t, struct query, task);
    kl_err_clear(&q->err);
    q->rc = kl_engine_query(H.engine, &q->run, &q->err);
    q->done = true;
}

static const char *evaluate(struct query *q) {
    q->task.run = in_pool;
    q->done = false;
    kl_buf_clear(&q->sink.out);
    assert_int_equal(kl_engine_pool_post(H.engine, &q->task), KL_OK);
    WAIT_FOR(q->done);
    kl_buf_u8(&q->sink.out, 0);
    return q->rc == KL_OK ? q->sink.out.data : kl_rc_name(q->rc);
}

/* Starts the engine, and creates a USER, a SHARED and a STREAM table with some rows. */
static int setup(void **state) {
    struct kl_err err;
    (void)state;
    h_make_dir(&H, "query");
    if (h_open(&H, &err) != KL_OK) {
        return -1;
    }
    run("root", "CREATE NAMESPACE q");
    run("root", "CREATE TABLE q.own (id BIGINT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER')");
    run("root", "CREATE TABLE q.pool (id BIGINT PRIMARY KEY, w TEXT) WITH (TYPE = 'SHARED', "
                "ACCESS_LEVEL = 'public')");
    run("root", "CREATE TABLE q.ticks (id BIGINT, v TEXT) WITH (TYPE = 'STREAM', TTL_SECONDS = 3600)");
    run("root", "INSERT INTO q.pool VALUES (1, 'one'), (2, 'two')");
    run("alice", "INSERT INTO q.own VALUES (1, 'a'), (2, 'b'), (3, 'c')");
    run("bob", "INSERT INTO q.own VALUES (1, 'z')");
    return 0;
}

static int teardown(void **state) {
    (void)state;
    h_close(&H);
    kl_dir_discard(H.dir);
    return 0;
}

/* Checks that each query sees only its own user's partition, and that a later run sees newly inserted rows. */
static void sees_only_the_users_rows(void **state) {
    static const struct {
        /* expected results; `after` is alice's result after she inserts (4, 'd') */
        const char *sql, *alice, *bob, *after;
    } cases[] = {
        {"SELECT id, v FROM q.own ORDER BY id DESC LIMIT 2", "3|c\n2|b\n", "1|z\n", "4|d\n3|c\n"},
        {"SELECT count(*) FROM q.own WHERE v < 'x'", "3\n", "0\n", "4\n"},
        /* the result includes the ORDER BY column */
        {"SELECT v, w FROM q.own JOIN q.pool USING (id) ORDER BY id", "a|one|1\nb|two|2\n", "z|one|1\n",
            "a|one|1\nb|two|2\n"},
        {"SELECT current_user, max(v) FROM q.own GROUP BY 1", "alice|c\n", "bob|z\n", "alice|d\n"},
    };
    struct query q[KL_LEN(cases)][2];
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        bind(&q[i][0], "alice", cases[i].sql);
        bind(&q[i][1], "bob", cases[i].sql);
        assert_string_equal(evaluate(&q[i][0]), cases[i].alice);
        assert_string_equal(evaluate(&q[i][1]), cases[i].bob);
    }
    run("alice", "INSERT INTO q.own VALUES (4, 'd')");
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        assert_string_equal(evaluate(&q[i][0]), cases[i].after);
        assert_string_equal(evaluate(&q[i][1]), cases[i].bob);
        drop(&q[i][0]);
        drop(&q[i][1]);
    }
    run("alice", "DELETE FROM q.own WHERE id = 4");
}

static void streams(void **state) {
    struct query q;
    bind(&q, "alice", "SELECT count(*), max(v) FROM q.ticks");
    assert_string_equal(evaluate(&q), "0|NULL\n");
    run("alice", "INSERT INTO q.ticks VALUES (1, 'x'), (1, 'y')");
    run("bob", "INSERT INTO q.ticks VALUES (1, 'z')");
    assert_string_equal(evaluate(&q), "2|y\n");
    drop(&q);
}

/* Checks the list of partitions that a query reads, in which each partition appears once. */
static void partitions(void **state) {
    struct query q;
    struct kl_partition p[KL_QUERY_PARTITIONS_MAX];
    bind(&q, "alice", "SELECT a.id FROM q.own a, q.own b, q.pool c WHERE a.id IN (SELECT id FROM q.ticks)");
    assert_int_equal(kl_engine_query_reads(H.engine, q.inner.plan, q.session.user, p), 3);
    for (size_t i = 0; i < 3; i++) {
        bool shared = p[i].table->type == KL_TABLE_SHARED;
        assert_true(kl_slice_eq_str(p[i].user, shared ? "" : "alice"));
        assert_true(shared ? p[i].shard == KL_SHARD_SHARED : p[i].shard >= KL_SHARD_USER0);
    }
    drop(&q);
    bind(&q, "alice", "SELECT id + 1 FROM q.pool");
    assert_int_equal(kl_engine_query_reads(H.engine, q.inner.plan, q.session.user, p), 1);
    assert_string_equal(p[0].table->name, "pool");
    drop(&q);
}

static enum kl_rc reject_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    (void)s;
    (void)vals;
    return kl_fail(err, KL_E_TOO_LARGE, "enough");
}

/* Checks that a query stops when it is cancelled, when it times out and when the sink returns an error. */
static void limits(void **state) {
    static const char *const long_queries[] = {
        "SELECT count(*) FROM q.own a, generate_series(1, 100000000) b, generate_series(1, 1000) c "
        "WHERE a.id + b + c < 0",
        "SELECT sum(id) FROM q.own",
    };
    _Atomic bool cancelled = true;
    struct query q;
    char values[200000], *at = values;
    at += sprintf(at, "INSERT INTO q.own VALUES (100, 'm')");
    for (int i = 101; i < 10000; i++) {
        at += sprintf(at, ", (%d, 'm')", i);
    }
    run("carol", values);
    for (size_t i = 0; i < KL_LEN(long_queries); i++) {
        bind(&q, "carol", long_queries[i]);
        q.run.cancelled = &cancelled;
        assert_string_equal(evaluate(&q), kl_rc_name(KL_E_CANCELLED));
        drop(&q);
    }
    bind(&q, "carol", long_queries[0]);
    q.run.timeout_ms = 50;
    assert_string_equal(evaluate(&q), kl_rc_name(KL_E_TIMEOUT));
    assert_non_null(strstr(q.err.msg, "timeout"));
    drop(&q);
    for (int duck = 0; duck < 2; duck++) {
        bind(&q, "carol", duck ? "SELECT DISTINCT id FROM q.own" : "SELECT id + 1 FROM q.own");
        q.sink.sink.row = reject_row;
        assert_string_equal(evaluate(&q), kl_rc_name(KL_E_TOO_LARGE));
        assert_string_equal(q.err.msg, "enough");
        drop(&q);
    }
}

/* A STREAM table has no snapshots, so rows that are inserted during a read can have a newer schema than the reader
 * knows. Checks that the scan does not return them. */
static void stream_rows_with_newer_schema(void **state) {
    const int16_t slots[] = {0};
    struct kl_source *rows;
    struct kl_arena arena;
    struct kl_val id;
    struct kl_err err;
    run("cleo", "INSERT INTO q.ticks VALUES (1, 'x')");
    struct kl_cat *before = kl_catalog_acquire(H.catalog);
    run("root", "ALTER TABLE q.ticks ADD COLUMN n INT");
    run("cleo", "INSERT INTO q.ticks VALUES (2, 'y', 3)");
    kl_arena_init(&arena, 0);
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = kl_cat_table(before, KL_S("q"), KL_S("ticks")),
        .user = KL_S("cleo"),
        .slots = slots,
        .n_slots = 1,
        .arena = &arena};
    assert_int_equal(kl_engine_scan(H.engine, &scan, &rows, &err), KL_OK);
    assert_int_equal(rows->next(rows, &id, &err), KL_OK);
    assert_int_equal(id.i, 1);
    assert_int_equal(rows->next(rows, &id, &err), KL_E_END);
    rows->close(rows);
    kl_arena_deinit(&arena);
    kl_cat_release(before);
}

/* Checks that a plan fails with KL_E_STALE_PLAN after its table is altered, and that binding the query again works. */
static void stale_plan(void **state) {
    struct query native, duck;
    bind(&native, "alice", "SELECT count(*) FROM q.own");
    bind(&duck, "alice", "SELECT DISTINCT v FROM q.own WHERE id = 1");
    assert_string_equal(evaluate(&native), "3\n");
    run("root", "ALTER TABLE q.own ADD COLUMN n INT");
    assert_string_equal(evaluate(&native), kl_rc_name(KL_E_STALE_PLAN));
    assert_string_equal(evaluate(&duck), kl_rc_name(KL_E_STALE_PLAN));
    drop(&native);
    drop(&duck);
    bind(&duck, "alice", "SELECT DISTINCT v FROM q.own WHERE id = 1");
    assert_string_equal(evaluate(&duck), "a\n");
    drop(&duck);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sees_only_the_users_rows),
        cmocka_unit_test(streams),
        cmocka_unit_test(stream_rows_with_newer_schema),
        cmocka_unit_test(partitions),
        cmocka_unit_test(limits),
        cmocka_unit_test(stale_plan),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
