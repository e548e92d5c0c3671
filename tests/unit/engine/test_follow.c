/* Applies the commits of a leader engine to a follower engine, and checks that both have the same store contents,
 * return the same query results and report the same change events. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../base/seeded.h"
#include "../sleep_hook.h"
#include "../wait.h"
#include "harness.h"

#define SHARDS 10

static struct harness leader, follower;
static struct kl_tail *tail;
static struct answer a, b;

/* ---- change events, recorded as text per shard ---- */

struct events {
    pthread_mutex_t lock;
    struct kl_buf text[SHARDS];
};
static struct events leader_events = {.lock = PTHREAD_MUTEX_INITIALIZER},
                     follower_events = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void put_row(struct kl_buf *out, const struct kl_change *c, struct kl_slice bytes, int64_t seq) {
    struct kl_row_view v;
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    KL_ASSERT(kl_table_open_row(c->table, bytes, seq, &v) == KL_OK);
    for (unsigned i = 0; i < c->table->n_cols; i++) {
        struct kl_val val;
        KL_ASSERT(kl_table_get(c->table, &v, i, &arena, &val) == KL_OK);
        kl_buf_putc(out, '|');
        if (!val.null) {
            kl_val_to_text(&val, out);
        }
    }
    kl_arena_deinit(&arena);
}

/* Commit listener: appends a line that describes each change to the event text of the change's shard. */
static void committed(void *ctx, unsigned writer, const struct kl_change *changes, size_t n) {
    struct events *e = ctx;
    (void)writer;
    pthread_mutex_lock(&e->lock);
    for (size_t i = 0; i < n; i++) {
        const struct kl_change *c = &changes[i];
        struct kl_buf *out = &e->text[c->shard];
        kl_buf_printf(out, "%s %.*s v%u of '%.*s' %lld after %lld ", kl_change_op_name(c->op),
            KL_FMT(c->table->qualified), c->table->version, KL_FMT(c->user), (long long)c->seq, (long long)c->prev_seq);
        if (c->op != KL_CHANGE_DELETE) {
            put_row(out, c, c->new_row, c->seq);
        }
        if (c->op != KL_CHANGE_INSERT) {
            put_row(out, c, c->old_row, c->prev_seq);
        }
        kl_buf_putc(out, '\n');
    }
    pthread_mutex_unlock(&e->lock);
}

/* ---- leader and follower ---- */

static void open_engine(struct harness *h, const char *name, struct events *e) {
    struct kl_err err;
    h_make_dir(h, name);
    snprintf(h->storage_dir, sizeof(h->storage_dir), "%s/storage", leader.dir);
    snprintf(h->temp_dir, sizeof(h->temp_dir), "%s/tmp", h->dir);
    assert_int_equal(kl_dir_create(h->storage_dir, 0700, &err), KL_OK);
    assert_int_equal(kl_dir_create(h->temp_dir, 0700, &err), KL_OK);
    h->listener = (struct kl_engine_listener){.ctx = e, .committed = committed};
    h->cache_bytes = 16 << 20;
    if (h_open(h, &err) != KL_OK) {
        fail_msg("%s: %s", name, err.msg);
    }
}

static int setup(void **state) {
    (void)state;
    leader.writers = 2;
    follower.follows = true;
    open_engine(&leader, "leader", &leader_events);
    open_engine(&follower, "follower", &follower_events);
    tail = kl_tail_new(leader.store, 1);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    kl_tail_free(tail);
    h_close(&follower);
    h_close(&leader);
    for (size_t i = 0; i < SHARDS; i++) {
        kl_buf_deinit(&leader_events.text[i]);
        kl_buf_deinit(&follower_events.text[i]);
    }
    kl_dir_discard(follower.dir);
    return kl_dir_remove(leader.dir) != KL_OK;
}

static void read_commit(struct kl_buf *entry) {
    struct kl_entry_writer w;
    struct kl_op op;
    struct kl_err err;
    enum kl_rc rc;
    kl_buf_clear(entry);
    kl_entry_begin(&w, entry);
    while ((rc = kl_tail_op(tail, &op, &err)) == KL_OK) {
        assert_int_equal(kl_entry_add(&w, &op, &err), KL_OK);
    }
    assert_int_equal(rc, KL_E_END);
    assert_int_equal(kl_entry_end(&w, &err), KL_OK);
}

/* Applies to the follower all of the leader's commits that it has not applied yet. */
static void feed(void) {
    struct kl_buf entry = {0};
    struct kl_commit_at at;
    struct kl_err err;
    kl_err_clear(&err);
    while (kl_tail_next(tail, &at, &err) == KL_OK) {
        const struct kl_position position = {.index = at.position, .term = 1};
        read_commit(&entry);
        if (entry.len > 1 && kl_engine_follow(follower.engine, kl_buf_view(&entry), &position, &err) != KL_OK) {
            fail_msg("cannot follow: %s", err.msg);
        }
    }
    kl_buf_deinit(&entry);
}

/* ---- comparing the two engines ---- */

static bool is_node_local(enum kl_cf cf, struct kl_slice key) {
    return cf == KL_CF_META && (key.ptr[0] == KL_META_SHARD || key.ptr[0] == KL_META_APPLIED);
}

static void next_shared(struct kl_iter *it, enum kl_cf cf) {
    while (kl_iter_valid(it) && is_node_local(cf, kl_iter_key(it))) {
        kl_iter_next(it);
    }
}

static bool same_family(enum kl_cf cf) {
    struct kl_iter *x = kl_iter_new(leader.store, &(struct kl_iter_options){.cf = cf});
    struct kl_iter *y = kl_iter_new(follower.store, &(struct kl_iter_options){.cf = cf});
    bool same = true;
    kl_iter_seek_first(x);
    kl_iter_seek_first(y);
    for (next_shared(x, cf), next_shared(y, cf); same && kl_iter_valid(x) && kl_iter_valid(y);
         kl_iter_next(x), kl_iter_next(y), next_shared(x, cf), next_shared(y, cf)) {
        same = kl_slice_eq(kl_iter_key(x), kl_iter_key(y)) && kl_slice_eq(kl_iter_value(x), kl_iter_value(y));
    }
    same = same && kl_iter_valid(x) == kl_iter_valid(y);
    kl_iter_free(x);
    kl_iter_free(y);
    return same;
}

/* Returns whether both stores have the same contents. Applies pending commits first, because the leader's background
 * maintenance can write at any time. */
static bool same_stores(void) {
    feed();
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        if (!same_family((enum kl_cf)cf)) {
            return false;
        }
    }
    return true;
}

static bool same_events(void) {
    bool same = true;
    for (size_t i = 0; i < SHARDS; i++) {
        same = same && kl_slice_eq(kl_buf_view(&leader_events.text[i]), kl_buf_view(&follower_events.text[i]));
    }
    return same;
}

static void run_on_leader_as(const char *user, const char *sql) {
    h_exec(&leader, user, KL_ROLE_SYSTEM, sql, &a);
    if (a.rc != KL_OK) {
        fail_msg("%s\n  failed: %s", sql, a.err);
    }
}
static void run_on_leader(const char *sql) { run_on_leader_as("root", sql); }

static void compare_query(const char *user, const char *sql) {
    run_on_leader_as(user, sql);
    h_exec(&follower, user, KL_ROLE_SYSTEM, sql, &b);
    assert_string_equal(b.err, "");
    assert_string_equal(a.text, b.text);
}

static void check_all(void) {
    WAIT_FOR(same_stores());
    WAIT_FOR((feed(), same_events()));
}

/* ---- tests ---- */

/* Runs random inserts, updates, deletes and transactions on the leader, and compares the follower with it. */
static void test_rows(void **state) {
    static const char *const users[] = {"root", "ann", "bob"};
    char sql[300];
    (void)state;
    run_on_leader("CREATE NAMESPACE f; CREATE TABLE f.u (id BIGINT PRIMARY KEY, v TEXT, n INT) WITH (TYPE = 'USER');"
                  "CREATE TABLE f.s (id BIGINT PRIMARY KEY, v TEXT UNIQUE, n INT) WITH (TYPE = 'SHARED');"
                  "CREATE INDEX by_n ON f.s (n); CREATE TABLE f.k (v TEXT, n INT) WITH (TYPE = 'SHARED')");
    check_all();
    for (int i = 0; i < 300; i++) {
        const char *user = users[seeded_below(KL_LEN(users))], *table = seeded_below(2) ? "f.u" : "f.s";
        int id = (int)seeded_below(40);
        switch (seeded_below(6)) {
        case 0:
            snprintf(sql, sizeof(sql), "DELETE FROM %s WHERE id = %d", table, id);
            break;
        case 1:
            snprintf(sql, sizeof(sql), "UPDATE %s SET n = n + 1, v = 'u%d' WHERE id = %d", table, i, id);
            break;
        case 2: /* the first UPDATE writes a row version that is never visible outside the transaction */
            snprintf(sql, sizeof(sql),
                "BEGIN; UPDATE %s SET n = 1 WHERE id = %d; UPDATE %s SET n = 2, v = 't%d' WHERE id = %d;"
                "INSERT INTO f.k VALUES ('t', %d); COMMIT",
                table, id, table, i, id, i);
            break;
        default:
            snprintf(sql, sizeof(sql), "INSERT INTO %s VALUES (%d, 'i%d', %d) ON CONFLICT (id) DO UPDATE SET n = %d",
                table, id, i, i, i);
        }
        run_on_leader_as(user, sql);
        if (seeded_below(4) == 0) { /* the follower serves these reads from its caches, which must not be stale */
            feed();
            snprintf(sql, sizeof(sql), "SELECT * FROM %s WHERE id = %d", table, id);
            compare_query(user, sql);
            snprintf(sql, sizeof(sql), "SELECT id, v, n FROM %s ORDER BY id", table);
            compare_query(user, sql);
        }
    }
    check_all();
    compare_query("root", "SELECT id FROM f.s WHERE n > 20 ORDER BY n, id");
    compare_query("root", "SELECT COUNT(*), SUM(n) FROM f.k");
}

#define TABLES                                                                                                         \
    "SELECT * FROM system.tables WHERE namespace_id <> 'system' AND namespace_id <> 'information_schema' ORDER BY 1"

/* Checks that the follower's catalog reflects created, renamed, altered and dropped tables, views and namespaces. */
static void test_definitions(void **state) {
    (void)state;
    run_on_leader(
        "CREATE NAMESPACE d; CREATE TABLE d.a (id INT PRIMARY KEY) WITH (TYPE = 'SHARED');"
        "CREATE TABLE d.b (id INT PRIMARY KEY, x TEXT) WITH (TYPE = 'SHARED'); INSERT INTO d.b VALUES (1, 'b')");
    feed();
    compare_query("root", "SELECT * FROM d.b");
    run_on_leader("ALTER TABLE d.a RENAME TO c; ALTER TABLE d.b RENAME TO a; ALTER TABLE d.c RENAME TO b;"
                  "ALTER TABLE d.a ADD COLUMN y INT DEFAULT 7");
    run_on_leader(
        "INSERT INTO d.a VALUES (2, 'a', 8); CREATE VIEW d.w AS SELECT y FROM d.a; CREATE TABLE d.gone (id INT "
        "PRIMARY KEY); DROP TABLE d.gone;"
        "CREATE NAMESPACE e; DROP NAMESPACE e; ALTER NAMESPACE d SET OPTIONS (k = 1)");
    check_all();
    compare_query("root", "SELECT * FROM d.a ORDER BY id");
    compare_query("root", "SELECT * FROM d.w ORDER BY y");
    /* The system namespaces are excluded because their creation time depends on when each data directory was opened. */
    compare_query(
        "root", "SELECT * FROM system.namespaces WHERE name NOT IN ('system', 'information_schema') ORDER BY name");
    compare_query("root", TABLES);
    compare_query("root", "SELECT * FROM system.columns ORDER BY 1, 2, 3, 4");
    run_on_leader("DROP TABLE d.b; DROP VIEW d.w; DROP NAMESPACE d CASCADE");
    check_all();
    compare_query("root", TABLES);
}

/* Checks that the follower accepts a token issued by the leader until the user's password changes. */
static void test_users(void **state) {
    struct kl_session s = {.user = KL_S("carl"), .role = KL_ROLE_USER};
    struct kl_token_claims claims = {.subject = s.user, .role = s.role, .kind = KL_TOKEN_ACCESS}, ret;
    struct kl_buf jwt = {0};
    struct kl_arena arena;
    struct kl_user user;
    struct kl_err err;
    (void)state;
    kl_arena_init(&arena, 0);
    run_on_leader("CREATE USER 'carl' WITH PASSWORD 'SecureKey123!' ROLE 'user'");
    check_all();
    /* Both engines sign tokens with the same secret. A password change invalidates the tokens that were issued before
     * it. */
    assert_int_equal(kl_tokens_issue(leader.tokens, &claims, &jwt), KL_OK);
    assert_int_equal(
        kl_auth_token(follower.tokens, follower.store, kl_buf_view(&jwt), KL_TOKEN_ACCESS, &arena, &ret, &user, &err),
        KL_OK);
    run_on_leader("ALTER USER 'carl' SET PASSWORD 'SecureKey456!'");
    feed();
    assert_int_equal(
        kl_auth_token(follower.tokens, follower.store, kl_buf_view(&jwt), KL_TOKEN_ACCESS, &arena, &ret, &user, &err),
        KL_E_INVALID_CREDENTIALS);
    compare_query("root", "SELECT * FROM system.users ORDER BY 1");
    kl_buf_deinit(&jwt);
    kl_arena_deinit(&arena);
}

static void test_topics(void **state) {
    (void)state;
    run_on_leader("CREATE NAMESPACE t; CREATE TABLE t.s (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'SHARED');"
                  "CREATE TOPIC t.t; ALTER TOPIC t.t ADD SOURCE t.s ON INSERT; INSERT INTO t.s VALUES (1, 'one')");
    feed();
    compare_query("root", "CONSUME FROM t.t FROM EARLIEST");
    run_on_leader("INSERT INTO t.s VALUES (2, 'two'), (3, 'three'); CONSUME FROM t.t GROUP 'g' FROM EARLIEST LIMIT 2;"
                  "ACK t.t GROUP 'g' OFFSET 0");
    check_all();
    compare_query("root", "CONSUME FROM t.t FROM EARLIEST");
    compare_query("root", "SELECT * FROM system.topics ORDER BY 1, 2");
}

/* Checks the follower after a flush has archived rows. In this test both engines share one storage directory. */
static void test_flush(void **state) {
    (void)state;
    run_on_leader("CREATE NAMESPACE m; CREATE TABLE m.u (id INT PRIMARY KEY, v TEXT) WITH (TYPE = 'USER');"
                  "INSERT INTO m.u VALUES (1, 'one'), (2, 'two'), (3, 'three')");
    feed();
    compare_query("root", "SELECT * FROM m.u ORDER BY id");
    run_on_leader("STORAGE FLUSH TABLE m.u");
    /* Poll the follower, because the leader shows a job's status before it has committed the job's record. */
    const char *status = "SELECT status FROM system.jobs WHERE job_type = 'flush'";
    WAIT_FOR((feed(), h_exec(&follower, "root", KL_ROLE_SYSTEM, status, &b), strcmp(b.text, "completed\n") == 0));
    check_all();
    compare_query("root", "SELECT * FROM m.u ORDER BY id");
    compare_query("root", "SELECT job_id, status, message FROM system.jobs ORDER BY job_id");
    run_on_leader("UPDATE m.u SET v = 'new' WHERE id = 2; DELETE FROM m.u WHERE id = 3");
    check_all(); /* the change events must include the old values of the archived rows */
    compare_query("root", "SELECT * FROM m.u ORDER BY id");
}

static void test_follower_rejects_writes(void **state) {
    static const char *const writes[] = {"INSERT INTO default.x VALUES (1)", "CREATE NAMESPACE z",
        "BEGIN; INSERT INTO default.x VALUES (1); COMMIT", "CREATE USER 'z' WITH PASSWORD 'SecureKey123!' ROLE 'user'",
        "DELETE FROM default.x WHERE id = 7"};
    (void)state;
    run_on_leader("CREATE TABLE default.x (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    feed();
    for (size_t i = 0; i < KL_LEN(writes); i++) {
        h_exec(&follower, "root", KL_ROLE_SYSTEM, writes[i], &b);
        if (b.rc != KL_E_NOT_LEADER) {
            fail_msg("%s: %s", writes[i], b.err);
        }
    }
    check_all();
}

static _Atomic int n_retries;

static void count_retry(int64_t duration_ns) {
    n_retries++;
    back_off();
}

static void *feed_thread(void *arg) {
    feed();
    return arg;
}

/* Checks that the follower's catalog stays available to readers while a DDL commit is blocked by a full disk. */
static void test_full_disk(void **state) {
    pthread_t thread;
    (void)state;
    run_on_leader("CREATE NAMESPACE late");
    sleep_hook = count_retry;
    kl_fault_set("store.room:1+");
    assert_int_equal(pthread_create(&thread, NULL, feed_thread, NULL), 0);
    for (int i = 0; i < 10; i++) {
        WAIT_FOR(n_retries > i);
        struct kl_cat *cat = kl_catalog_try_acquire(follower.catalog);
        assert_non_null(cat);
        assert_null(kl_cat_namespace(cat, KL_S("late")));
        kl_cat_release(cat);
    }
    sleep_hook = nullptr;
    kl_fault_set(NULL);
    pthread_join(thread, NULL);
    check_all();
}

/* Checks that a restarted follower remembers its applied log position and continues from there. */
static void test_restart(void **state) {
    struct kl_position at, again;
    struct kl_err err;
    (void)state;
    check_all();
    assert_int_equal(kl_commit_log_applied(follower.store, &at, &err), KL_OK);
    assert_true(at.index > 0 && at.index < kl_tail_position(tail));
    h_close(&follower);
    assert_int_equal(h_open(&follower, &err), KL_OK);
    assert_int_equal(kl_commit_log_applied(follower.store, &again, &err), KL_OK);
    assert_int_equal(at.index, again.index);
    run_on_leader(
        "CREATE TABLE default.r (id INT PRIMARY KEY) WITH (TYPE = 'SHARED'); INSERT INTO default.r VALUES (1)");
    check_all();
    compare_query("root", "SELECT * FROM default.r");
}

/* Checks that a log entry with a malformed row key is rejected. Entries come from another server, so they must be
 * validated. */
static void test_corrupt_entry(void **state) {
    const struct kl_position at = {.index = UINT32_MAX, .term = 1};
    struct kl_batch *batch = kl_batch_new(follower.store);
    const struct kl_commit commit = {.shard = 0, .batch = batch, .last_seq = 1};
    struct kl_buf entry = {0};
    struct kl_err err;
    (void)state;
    kl_batch_put(batch, KL_CF_ROW, KL_S("\0\0\1\3ann\0\0\0\1short"), KL_S("row"));
    assert_int_equal(kl_commit_log_entry(&commit, 1, &entry, &err), KL_OK);
    assert_int_equal(kl_engine_follow(follower.engine, kl_buf_view(&entry), &at, &err), KL_E_CORRUPT);
    kl_buf_deinit(&entry);
    kl_batch_free(batch);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rows),
        cmocka_unit_test(test_definitions),
        cmocka_unit_test(test_users),
        cmocka_unit_test(test_topics),
        cmocka_unit_test(test_flush),
        cmocka_unit_test(test_follower_rejects_writes),
        cmocka_unit_test(test_full_disk),
        cmocka_unit_test(test_restart),
        cmocka_unit_test(test_corrupt_entry),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
