/* Tests the exact messages that a subscription sends, its limits, and the events that end it. */
#include "live_test.h"

#include <malloc.h>

#define U KL_ROLE_USER
#define ACK(id, rest) "{\"type\":\"subscription_ack\",\"subscription_id\":\"" id "\",\"total_rows\":0," rest
#define SCHEMA_STAR                                                                                                    \
    "\"schema\":[{\"name\":\"id\",\"data_type\":\"BigInt\",\"index\":0,\"flags\":[\"pk\",\"nn\","                      \
    "\"uq\"]},"                                                                                                        \
    "{\"name\":\"body\",\"data_type\":\"Text\",\"index\":1},{\"name\":\"n\",\"data_type\":"                            \
    "\"Int\",\"index\":2},"                                                                                            \
    "{\"name\":\"_seq\",\"data_type\":\"BigInt\",\"index\":3,\"flags\":[\"nn\",\"uq\"]},"                              \
    "{\"name\":\"_deleted\",\"data_type\":\"Boolean\",\"index\":4,\"flags\":[\"nn\"]}],\"key\":[\"id\"]," TABLES(      \
        "\"id\"", "\"id\":\"id\",\"body\":\"body\",\"n\":\"n\"")
#define TABLES(keys, columns) "\"tables\":{\"app.t\":{\"keys\":[" keys "],\"columns\":{" columns "},\"defaults\":{}}}"
#define READY(seq)                                                                                                     \
    "\"batch_control\":{\"batch_num\":0,\"has_more\":false,\"status\":\"ready\",\"last_seq_"                           \
    "id\":" seq "}"
#define LOADING(seq)                                                                                                   \
    "\"batch_control\":{\"batch_num\":0,\"has_more\":true,\"status\":\"loading\",\"last_seq_"                          \
    "id\":" seq "}"
#define CHANGE(id) "{\"type\":\"change\",\"subscription_id\":\"" id "\",\"change_type\":"
#define BATCH(id) "{\"type\":\"initial_data_batch\",\"subscription_id\":\"" id "\",\"rows\":["

static int setup(void **state) {
    (void)state;
    struct kl_live_options o = {.max_per_connection = 3, .max_per_user = 4};
    world_open("live-messages", 2, &o);
    run("CREATE NAMESPACE app");
    run("CREATE USER TABLE app.t (id BIGINT PRIMARY KEY, body TEXT, n INT)");
    run("CREATE USER TABLE app.nokey (body TEXT, n INT)");
    run("CREATE SHARED TABLE app.pub (id BIGINT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = "
        "'public')");
    run("CREATE SHARED TABLE app.priv (id BIGINT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL = "
        "'private')");
    run("CREATE STREAM TABLE app.s (id BIGINT PRIMARY KEY, body TEXT) WITH (TTL_SECONDS = 600)");
    return 0;
}
static int teardown(void **state) {
    (void)state;
    world_close();
    return 0;
}

/* Checks the initial snapshot and the insert, update and delete messages, and that other users' rows are never sent. */
static void snapshot_and_changes(void **state) {
    (void)state;
    struct conn c;
    run_as("ann", U, "INSERT INTO app.t VALUES (1, 'a', 5)");
    run_as("bob", U, "INSERT INTO app.t VALUES (7, 'other user', 5)");
    conn_open(&c, "ann", U);
    subscribe(&c, "s1", "SELECT * FROM app.t", true, -1, -1, -1);
    expect(&c, ACK("s1", READY("null") "," SCHEMA_STAR "}"));
    expect(&c, BATCH("s1") "{\"id\":\"1\",\"body\":\"a\",\"n\":5,\"_seq\":\"#a\",\"_deleted\":"
                           "false}]," READY("\"#b\"") "}");
    run_as("bob", U, "INSERT INTO app.t VALUES (8, 'other user', 5)");
    run_as("ann", U, "INSERT INTO app.t VALUES (2, 'b\"', NULL)");
    expect(&c, CHANGE("s1") "\"insert\",\"rows\":[{\"id\":\"2\",\"body\":\"b\\\"\",\"n\":null,\"_"
                            "seq\":\"#a\",\"_deleted\":false}]}");
    run_as("ann", U, "UPDATE app.t SET body = NULL WHERE id = 2");
    expect(&c, CHANGE("s1") "\"update\",\"rows\":[{\"id\":\"2\",\"body\":null,\"n\":null,\"_seq\":\"#a\"}],"
                            "\"old_values\":[{\"id\":\"2\",\"body\":\"b\\\"\",\"_seq\":\"#b\"}]}");
    run_as("ann", U, "DELETE FROM app.t WHERE id = 2");
    expect(&c, CHANGE("s1") "\"delete\",\"old_values\":[{\"id\":\"2\",\"body\":null,\"n\":null,\"_"
                            "seq\":\"#a\",\"_deleted\":true}]}");
    expect_nothing(&c);
    unsubscribe(&c, "s1");
    run_as("ann", U, "INSERT INTO app.t VALUES (3, 'c', 1)");
    expect_nothing(&c);
    conn_close(&c);
    run_as("ann", U, "DELETE FROM app.t WHERE TRUE");
}

static void without_snapshot(void **state) {
    (void)state;
    struct conn c;
    run_as("eva", U, "INSERT INTO app.t VALUES (1, 'a', 5)");
    conn_open(&c, "eva", U);
    subscribe(&c, "s1", "SELECT * FROM app.t", false, -1, -1, -1);
    expect(&c, ACK("s1", READY("\"#a\"") "," SCHEMA_STAR "}"));
    subscribe(&c, "empty", "SELECT id FROM app.t WHERE n = 99", true, -1, -1, -1);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("empty") "]," READY("\"#a\"") "}");
    expect_nothing(&c);
    conn_close(&c);
}

/* Checks that a row that enters or leaves the filter is sent as an insert or a delete, with the selected columns. */
static void filter_and_projection(void **state) {
    (void)state;
    struct conn c;
    conn_open(&c, "fay", U);
    subscribe(&c, "p", "SELECT body FROM app.t WHERE n = 1", true, -1, -1, -1);
    expect(&c, ACK("p", READY("\"#a\"") ",\"schema\":[{\"name\":\"body\",\"data_type\":\"Text\",\"index\":0},"
                                        "{\"name\":\"_seq\",\"data_type\":\"BigInt\",\"index\":1,\"flags\":["
                                        "\"nn\",\"uq\"]}],\"key\":[\"_seq\"]," TABLES("", "\"body\":\"body\"") "}"));
    expect_with(&c, "ready");
    run_as("fay", U, "INSERT INTO app.t VALUES (1, 'x', 2)");
    run_as("fay", U, "UPDATE app.t SET n = 1 WHERE id = 1");
    expect(&c, CHANGE("p") "\"insert\",\"rows\":[{\"body\":\"x\",\"_seq\":\"#a\"}]}");
    run_as("fay", U, "UPDATE app.t SET body = 'y' WHERE id = 1");
    expect(&c, CHANGE("p") "\"update\",\"rows\":[{\"body\":\"y\",\"_seq\":\"#a\"}],"
                           "\"old_values\":[{\"body\":\"x\",\"_seq\":\"#b\",\"_prev_seq\":\"#b\"}]}");
    run_as("fay", U, "UPDATE app.t SET n = 3 WHERE id = 1");
    expect(&c, CHANGE("p") "\"delete\",\"old_values\":[{\"body\":\"y\",\"_seq\":\"#a\",\"_prev_seq\":\"#b\"}]}");
    run_as("fay", U, "DELETE FROM app.t WHERE id = 1");
    expect_nothing(&c);
    conn_close(&c);
}

/* Checks that changes to a table without a primary key identify the old row by _prev_seq. */
static void without_key(void **state) {
    (void)state;
    struct conn c;
    conn_open(&c, "gus", U);
    subscribe(&c, "k", "SELECT body FROM app.nokey", false, -1, -1, -1);
    expect_with(&c, "ready");
    run_as("gus", U, "INSERT INTO app.nokey VALUES ('a', 1)");
    expect(&c, CHANGE("k") "\"insert\",\"rows\":[{\"body\":\"a\",\"_seq\":\"#a\"}]}");
    run_as("gus", U, "UPDATE app.nokey SET body = 'b' WHERE n = 1");
    expect(&c, CHANGE("k") "\"update\",\"rows\":[{\"body\":\"b\",\"_seq\":\"#a\"}],\"old_values\":["
                           "{\"body\":\"a\",\"_seq\":\"#b\",\"_prev_seq\":\"#b\"}]}");
    run_as("gus", U, "DELETE FROM app.nokey WHERE n = 1");
    expect(&c, CHANGE("k") "\"delete\",\"old_values\":[{\"body\":\"b\",\"_seq\":\"#a\",\"_prev_"
                           "seq\":\"#b\"}]}");
    conn_close(&c);
}

/* Checks the batch_size and last_rows options of the initial snapshot. */
static void batches_and_last_rows(void **state) {
    (void)state;
    struct conn c;
    run_as("hal", U, "INSERT INTO app.t VALUES (1,'a',1),(2,'b',1),(3,'c',1),(4,'d',2),(5,'e',1)");
    conn_open(&c, "hal", U);
    subscribe(&c, "b", "SELECT id FROM app.t WHERE n = 1", true, -1, -1, 2);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("b") "{\"id\":\"1\",\"_seq\":\"#a\"},{\"id\":\"2\",\"_seq\":\"#b\"}]," LOADING("\"#b\"") "}");
    expect(&c, BATCH("b") "{\"id\":\"3\",\"_seq\":\"#a\"},{\"id\":\"5\",\"_seq\":\"#b\"}],"
                          "\"batch_control\":{\"batch_num\":1,\"has_more\":false,\"status\":"
                          "\"ready\",\"last_seq_id\":\"#c\"}}");
    subscribe(&c, "l", "SELECT id FROM app.t WHERE n = 1", true, -1, 2, -1);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("l") "{\"id\":\"3\",\"_seq\":\"#a\"},{\"id\":\"5\",\"_seq\":\"#b\"}]," READY("\"#c\"") "}");
    subscribe(&c, "l", "SELECT id FROM app.t", true, -1, 0, -1);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("l") "]," READY("\"#a\"") "}");
    subscribe(&c, "l", "SELECT id FROM app.t", true, -1, 3, 2);
    expect(&c,
        "{\"type\":\"error\",\"subscription_id\":\"l\",\"code\":\"UNSUPPORTED\",\"sqlstate\":\"0A000\",\"message\":"
        "\"last_rows (3) must not be greater than batch_size (2)\"}");
    conn_close(&c);
}

/* Skips frames until one contains `part`. Returns that frame's last_seq_id, or -1 if it has none. */
static int64_t last_seq_of(struct conn *c, const char *part) {
    int64_t seq = -1;
    for (;;) {
        struct kl_frame *f = take(c);
        assert_non_null(f);
        const char *at = strstr(kl_frame_json(f).ptr, "\"last_seq_id\":\"");
        bool found = strstr(kl_frame_json(f).ptr, part) != NULL;
        if (found && at != NULL) {
            seq = strtoll(at + strlen("\"last_seq_id\":\""), NULL, 10);
        }
        kl_frame_unref(f);
        if (found) {
            return seq;
        }
    }
}

/* Checks that a subscription that resumes from a _seq receives the changes that it missed. */
static void resume(void **state) {
    (void)state;
    struct conn c;
    run_as("ida", U, "INSERT INTO app.t VALUES (1,'a',1),(2,'b',1),(3,'c',1),(4,'d',1)");
    conn_open(&c, "ida", U);
    subscribe(&c, "r", "SELECT * FROM app.t WHERE n = 1", true, -1, -1, -1);
    int64_t from = last_seq_of(&c, "initial_data_batch");
    conn_close(&c);
    run_as("ida", U, "UPDATE app.t SET body = 'A' WHERE id = 1");
    run_as("ida", U, "UPDATE app.t SET n = 2 WHERE id = 2");
    run_as("ida", U, "DELETE FROM app.t WHERE id = 3");
    run_as("ida", U, "DELETE FROM app.t WHERE id = 4");
    run_as("ida", U, "INSERT INTO app.t VALUES (4,'d2',2),(5,'e',1),(6,'f',2)");
    run_as("ida", U, "INSERT INTO app.t VALUES (7,'g',1)");
    run_as("ida", U, "DELETE FROM app.t WHERE id = 7");
    conn_open(&c, "ida", U);
    subscribe(&c, "r", "SELECT * FROM app.t WHERE n = 1", true, from, -1, -1);
    expect(&c, ACK("r", LOADING("\"#a\"") "," SCHEMA_STAR "}"));
    /* changes arrive in _seq order, so a client can disconnect at any point and resume from the highest _seq that it
     * has seen */
    expect(&c, BATCH("r") "{\"id\":\"1\",\"body\":\"A\",\"n\":1,\"_seq\":\"#a\",\"_deleted\":false}],"
                          "\"batch_control\":{\"batch_num\":0,\"has_more\":true,\"status\":\"loading\",\"last_seq_id\":"
                          "\"#a\"}}");
    expect(&c, CHANGE("r") "\"delete\",\"old_values\":[{\"id\":\"2\",\"_seq\":\"#a\",\"_deleted\":true}]}");
    expect(&c, CHANGE("r") "\"delete\",\"old_values\":[{\"id\":\"3\",\"body\":\"c\",\"n\":1,\"_"
                           "seq\":\"#a\",\"_deleted\":true}]}");
    /* key 4 was inserted again with a row that does not match the filter */
    expect(&c, CHANGE("r") "\"delete\",\"old_values\":[{\"id\":\"4\",\"body\":\"d\",\"n\":1,\"_"
                           "seq\":\"#a\",\"_deleted\":true}]}");
    expect(&c,
        BATCH(
            "r") "{\"id\":\"5\",\"body\":\"e\",\"n\":1,\"_seq\":\"#a\",\"_deleted\":false}],"
                 "\"batch_control\":{\"batch_num\":1,\"has_more\":false,\"status\":\"ready\",\"last_seq_id\":\"#b\"}}");
    expect_nothing(&c);
    /* a _seq from the future belongs to a different database history, so the client must resync */
    subscribe(&c, "r", "SELECT id FROM app.t WHERE id = 1", true, INT64_MAX / 2, -1, -1);
    expect(&c, ACK("r", READY("null") ",\"schema\":[{\"name\":\"id\",\"data_type\":\"BigInt\","
                                      "\"index\":0,\"flags\":[\"pk\",\"nn\",\"uq\"]},"
                                      "{\"name\":\"_seq\",\"data_type\":\"BigInt\",\"index\":1,"
                                      "\"flags\":[\"nn\",\"uq\"]}],\"key\":[\"id\"]," TABLES(
                                          "\"id\"", "\"id\":\"id\"") ",\"resync\":true}"));
    expect(&c, BATCH("r") "{\"id\":\"1\",\"_seq\":\"#a\"}]," READY("\"#b\"") "}");
    conn_close(&c);
}

/* Checks resuming on a table without a primary key: one missed update is replayed, but several force a resync. */
static void resume_without_key(void **state) {
    (void)state;
    struct conn c;
    run_as("jan", U, "INSERT INTO app.nokey VALUES ('a',1),('b',2)");
    conn_open(&c, "jan", U);
    subscribe(&c, "r", "SELECT * FROM app.nokey", true, -1, -1, -1);
    int64_t from = last_seq_of(&c, "initial_data_batch");
    conn_close(&c);
    run_as("jan", U, "UPDATE app.nokey SET body = 'A' WHERE n = 1");
    run_as("jan", U, "DELETE FROM app.nokey WHERE n = 2");
    conn_open(&c, "jan", U);
    subscribe(&c, "r", "SELECT * FROM app.nokey", true, from, -1, -1);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("r") "]," READY("\"#a\"") "}");
    expect(&c, CHANGE("r") "\"update\",\"rows\":[{\"body\":\"A\",\"n\":1,\"_seq\":\"#a\"}],\"old_"
                           "values\":[{\"_seq\":\"#b\",\"_prev_seq\":\"#b\"}]}");
    expect(&c, CHANGE("r") "\"delete\",\"old_values\":[{\"body\":\"b\",\"n\":2,\"_seq\":\"#a\",\"_"
                           "deleted\":true,\"_prev_seq\":\"#b\"}]}");
    run_as("jan", U, "UPDATE app.nokey SET body = 'AA' WHERE n = 1");
    run_as("jan", U, "UPDATE app.nokey SET body = 'AAA' WHERE n = 1");
    subscribe(&c, "r", "SELECT * FROM app.nokey", true, from, -1, -1);
    expect_with(&c, "\"resync\":true}");
    expect(&c, BATCH("r") "{\"body\":\"AAA\",\"n\":1,\"_seq\":\"#a\",\"_deleted\":false}]," READY("\"#b\"") "}");
    conn_close(&c);
}

/* Checks the error messages for invalid subscription requests. */
static void errors(void **state) {
    (void)state;
    struct conn c;
    conn_open(&c, "kim", U);
    subscribe(&c, " ", "SELECT * FROM app.t", true, -1, -1, -1);
    expect(&c, "{\"type\":\"error\",\"subscription_id\":\"invalid_subscription\",\"code\":"
               "\"INVALID_SUBSCRIPTION_ID\",\"sqlstate\":\"08P01\",\"message\":\"subscription id must not be blank\"}");
    subscribe(&c, "e", "SELECT * FROM app.nosuch", true, -1, -1, -1);
    expect_with(&c, "\"code\":\"NOT_FOUND\"");
    subscribe(&c, "e", "SELECT FROM WHERE", true, -1, -1, -1);
    expect_with(&c, "\"code\":\"INVALID_SQL\"");
    subscribe(&c, "e", "SELECT count(*) FROM app.t WHERE n < RANDOM()", true, -1, -1, -1);
    expect_with(&c, "\"code\":\"UNSUPPORTED\"");
    subscribe(&c, "e", "SELECT count(*) FROM app.t", true, -1, 5, -1);
    expect_with(&c, "last_rows requires a query on one table");
    subscribe(&c, "e", "SELECT * FROM app.priv", true, -1, -1, -1);
    expect_with(&c, "\"code\":\"UNAUTHORIZED\"");
    subscribe(&c, "e", "SELECT * FROM system.users", true, -1, -1, -1);
    expect_with(&c, "\"type\":\"error\"");
    subscribe(&c, "e", "SELECT * FROM app.t", true, -1, -1, 0);
    expect_with(&c, "batch_size must be at least 1");
    subscribe(&c, "bad\"id", "SELECT * FROM app.nosuch", true, -1, -1, -1);
    expect_with(&c, "\"subscription_id\":\"bad\\\"id\",\"code\":\"NOT_FOUND\"");
    expect_nothing(&c);
    conn_close(&c);
}

/* Checks the limits on subscriptions per connection and per user, and that closing a connection releases its
 * subscriptions. */
static void limits(void **state) {
    (void)state;
    struct conn a, b;
    struct kl_live_stats st;
    conn_open(&a, "lea", U);
    conn_open(&b, "lea", U);
    for (int round = 0; round < 5; round++) { /* resubscribing in each round must not count toward the limits */
        subscribe(&a, "1", "SELECT * FROM app.t", false, -1, -1, -1);
        subscribe(&a, "2", "SELECT * FROM app.t", false, -1, -1, -1);
        subscribe(&a, "3", "SELECT * FROM app.pub", false, -1, -1, -1);
        for (int i = 0; i < 3; i++) {
            expect_with(&a, "subscription_ack");
        }
        expect_nothing(&a);
        unsubscribe(&a, "1");
        unsubscribe(&a, "2");
        unsubscribe(&a, "3");
    }
    for (int i = 0; i < 3; i++) {
        char id[2] = {(char)('1' + i), 0};
        subscribe(&a, id, "SELECT * FROM app.t", false, -1, -1, -1);
        expect_with(&a, "subscription_ack");
    }
    subscribe(&a, "4", "SELECT * FROM app.t", false, -1, -1, -1);
    expect_with(&a, "SUBSCRIPTION_LIMIT_EXCEEDED");
    subscribe(&b, "1", "SELECT * FROM app.t", false, -1, -1, -1);
    expect_with(&b, "subscription_ack");
    subscribe(&b, "2", "SELECT * FROM app.t", false, -1, -1, -1);
    expect_with(&b, "SUBSCRIPTION_LIMIT_EXCEEDED");
    kl_live_stats(W.live, &st);
    assert_int_equal(st.subscriptions, 4);
    assert_int_equal(st.clients, 2);
    conn_close(&a);
    conn_close(&b);
    POLL_UNTIL((kl_live_stats(W.live, &st), st.subscriptions == 0 && st.clients == 0));
    assert_int_equal(st.subscriptions, 0);
    assert_int_equal(st.clients, 0);
}

/* Checks how subscriptions react to schema changes, DROP TABLE, KILL LIVE QUERY and a change to their user. */
static void subscription_ends(void **state) {
    (void)state;
    struct conn c;
    char sql[300];
    run("CREATE USER TABLE app.gone (id BIGINT PRIMARY KEY, body TEXT, x INT)");
    conn_open(&c, "max", U);
    subscribe(&c, "star", "SELECT * FROM app.gone", true, -1, -1, -1);
    expect_with(&c, "initial_data_batch");
    subscribe(&c, "x", "SELECT id FROM app.gone WHERE x = 1", false, -1, -1, -1);
    expect_with(&c, "\"ready\"");
    /* a new default affects neither the columns nor the existing rows */
    run("ALTER TABLE app.gone ALTER COLUMN body SET DEFAULT 'b'");
    run_as("max", U, "INSERT INTO app.gone VALUES (2, 'b', 1)");
    expect_with(&c, "\"insert\"");
    expect_with(&c, "\"insert\"");
    expect_nothing(&c);
    /* only the SELECT * subscription, `star`, includes the new column */
    run("ALTER TABLE app.gone ADD COLUMN extra INT DEFAULT 3");
    expect_with(&c, "\"subscription_id\":\"star\",\"total_rows\":0,");
    expect_with(&c, "\"rows\":[{\"id\":\"2\",\"body\":\"b\",\"x\":1,\"extra\":3,");
    expect_nothing(&c);
    run_as("max", U, "INSERT INTO app.gone VALUES (1, 'a', 2, 4)");
    expect(&c, CHANGE("star") "\"insert\",\"rows\":[{\"id\":\"1\",\"body\":\"a\",\"x\":2,\"extra\":"
                              "4,\"_seq\":\"#a\",\"_deleted\":false}]}");
    run("ALTER TABLE app.gone DROP COLUMN x");
    for (int got = 0; got != 111;) {
        /* in any order, expect an error for subscription `x`, and a resync with rows for `star` */
        struct kl_frame *f = take(&c);
        assert_non_null(f);
        const char *text = kl_frame_json(f).ptr;
        if (strstr(text, "SCHEMA_CHANGED") != NULL) {
            got += 1;
        } else if (strstr(text, "\"resync\":true") != NULL) {
            got += 10;
        } else if (strstr(text, "\"rows\":[{") != NULL) {
            got += 100;
        } else {
            got += 1000;
        }
        kl_frame_unref(f);
        assert_true(got <= 111);
    }
    run("DROP TABLE app.gone");
    expect(&c, "{\"type\":\"error\",\"subscription_id\":\"star\",\"code\":\"NOT_FOUND\",\"sqlstate\":\"42P01\","
               "\"message\":\"table \\\"app.gone\\\" was dropped\"}");
    subscribe(&c, "victim", "SELECT * FROM app.t WHERE n = 4", true, -1, -1, -1);
    expect_with(&c, "initial_data_batch");
    char id[100];
    const char *row = run_until("SELECT live_id, namespace_id, table_name, user_id, query, status, changes FROM "
                                "system.live WHERE user_id = 'max'",
        "|active|");
    snprintf(id, sizeof(id), "%.99s", row);
    assert_non_null(strstr(id, "-victim|app|t|max|SELECT * FROM app.t WHERE n = 4|active|0\n"));
    *strchr(id, '|') = '\0';
    snprintf(sql, sizeof(sql), "KILL LIVE QUERY '%s'", id);
    run(sql);
    expect_with(&c, "killed");
    h_exec(&W.h, "root", KL_ROLE_SYSTEM, sql, &W.answer);
    assert_int_not_equal(W.answer.rc, KL_OK);
    assert_string_equal(run("SELECT live_id FROM system.live WHERE user_id = 'max'"), "");
    subscribe(&c, "u", "SELECT * FROM app.t", false, -1, -1, -1);
    expect_with(&c, "\"ready\"");
    struct kl_engine_listener l = kl_live_listener(W.live);
    l.user_changed(l.ctx, KL_S("someone"));
    l.user_changed(l.ctx, KL_S("max"));
    expect_with(&c, "\"code\":\"AUTH_REQUIRED\"");
    expect_nothing(&c);
    conn_close(&c);
}

/* Checks subscriptions to a SHARED table and to a STREAM table. Resuming on a STREAM table forces a resync. */
static void shared_and_stream(void **state) {
    (void)state;
    struct conn a, b;
    conn_open(&a, "ned", U);
    conn_open(&b, "oda", U);
    subscribe(&a, "x", "SELECT * FROM app.pub WHERE id = 5", false, -1, -1, -1);
    subscribe(&b, "x", "SELECT * FROM app.pub WHERE id = 6", false, -1, -1, -1);
    expect_with(&a, "\"ready\"");
    expect_with(&b, "\"ready\"");
    run("INSERT INTO app.pub VALUES (4,'a'),(5,'b'),(6,'c')");
    expect(&a, CHANGE("x") "\"insert\",\"rows\":[{\"id\":\"5\",\"body\":\"b\",\"_seq\":\"#a\",\"_"
                           "deleted\":false}]}");
    expect(&b, CHANGE("x") "\"insert\",\"rows\":[{\"id\":\"6\",\"body\":\"c\",\"_seq\":\"#a\",\"_"
                           "deleted\":false}]}");
    expect_nothing(&a);
    expect_nothing(&b);
    subscribe(&a, "s", "SELECT * FROM app.s", true, -1, -1, -1);
    expect_with(&a, "initial_data_batch");
    run_as("ned", U, "INSERT INTO app.s VALUES (1,'typing')");
    run_as("oda", U, "INSERT INTO app.s VALUES (2,'typing')");
    expect(&a, CHANGE("s") "\"insert\",\"rows\":[{\"id\":\"1\",\"body\":\"typing\",\"_seq\":\"#a\","
                           "\"_deleted\":false}]}");
    subscribe(&a, "s", "SELECT * FROM app.s", true, 1, -1, -1);
    expect_with(&a, "\"resync\":true");
    expect(
        &a, BATCH("s") "{\"id\":\"1\",\"body\":\"typing\",\"_seq\":\"#a\",\"_deleted\":false}]," READY("\"#b\"") "}");
    expect_nothing(&a);
    conn_close(&a);
    conn_close(&b);
}

/* Checks that an error in the filter ends the subscription, both on a change and in the initial snapshot. */
static void filter_that_fails(void **state) {
    (void)state;
    struct conn c;
    conn_open(&c, "pia", U);
    subscribe(&c, "f", "SELECT * FROM app.t WHERE 10 / n = 5", false, -1, -1, -1);
    expect_with(&c, "\"ready\"");
    run_as("pia", U, "INSERT INTO app.t VALUES (1, 'a', 2)");
    expect_with(&c, "insert");
    run_as("pia", U, "INSERT INTO app.t VALUES (2, 'a', 0)");
    expect_with(&c, "\"type\":\"error\",\"subscription_id\":\"f\"");
    run_as("pia", U, "INSERT INTO app.t VALUES (3, 'a', 2)");
    expect_nothing(&c);
    subscribe(&c, "f", "SELECT * FROM app.t WHERE 10 / n = 5", true, -1, -1, -1);
    expect_with(&c, "\"type\":\"error\",\"subscription_id\":\"f\"");
    conn_close(&c);
}

/* Checks that a large frame is compressed once and decompresses correctly, and that a small frame is not compressed. */
static void gzip(void **state) {
    (void)state;
    struct conn c;
    char sql[2000], body[1500];
    memset(body, 'x', sizeof(body) - 1);
    body[sizeof(body) - 1] = '\0';
    snprintf(sql, sizeof(sql), "INSERT INTO app.t VALUES (1, '%s', 2)", body);
    conn_open(&c, "quy", U);
    subscribe(&c, "z", "SELECT * FROM app.t", false, -1, -1, -1);
    expect_with(&c, "\"ready\"");
    run_as("quy", U, sql);
    struct kl_frame *f = take(&c);
    struct kl_slice z = kl_frame_gzip(f), json = kl_frame_json(f);
    struct kl_buf back;
    assert_true(z.len > 0 && z.len < json.len && kl_frame_gzip(f).ptr == z.ptr);
    kl_buf_init(&back, 0);
    assert_int_equal(kl_gunzip(z, &back), KL_OK);
    assert_true(kl_slice_eq(kl_buf_view(&back), json));
    kl_buf_deinit(&back);
    kl_frame_unref(f);
    run_as("quy", U, "DELETE FROM app.t WHERE TRUE");
    kl_frame_unref(take(&c));
    run_as("quy", U, "INSERT INTO app.t VALUES (1, 'short', 2)");
    f = take(&c);
    assert_int_equal(kl_frame_gzip(f).len, 0);
    kl_frame_unref(f);
    conn_close(&c);
}

/* Checks that subscriptions with the same SQL text, which share a plan, still use their own CURRENT_USER and their own
 * privileges. */
static void shared_plan(void **state) {
    (void)state;
    struct conn a, b;
    const char *sql = "SELECT * FROM app.pub WHERE body = CURRENT_USER()";
    conn_open(&a, "sue", U);
    conn_open(&b, "tom", U);
    subscribe(&a, "m", sql, false, -1, -1, -1);
    subscribe(&b, "m", sql, false, -1, -1, -1);
    expect_with(&a, "\"ready\"");
    expect_with(&b, "\"ready\"");
    run("INSERT INTO app.pub VALUES (501, 'sue'), (502, 'tom')");
    expect_with(&a, "\"id\":\"501\"");
    expect_with(&b, "\"id\":\"502\"");
    expect_nothing(&a);
    expect_nothing(&b);
    conn_close(&b);
    conn_open(&b, "root", KL_ROLE_SYSTEM);
    subscribe(&b, "p", "SELECT * FROM app.priv", false, -1, -1, -1);
    expect_with(&b, "\"ready\"");
    subscribe(&a, "p", "SELECT * FROM app.priv", false, -1, -1, -1);
    expect_with(&a, "UNAUTHORIZED");
    conn_close(&a);
    conn_close(&b);
}

/* Checks that a client that sends requests but never reads is marked for disconnection instead of exhausting memory. */
static void overrun(void **state) {
    (void)state;
    struct conn c;
    conn_open(&c, "ron", U);
    char sql[9000];
    memset(sql, 'x', sizeof(sql) - 1);
    sql[sizeof(sql) - 1] = '\0';
    for (int i = 0; i < 40000 && !kl_live_client_overrun(c.client); i++) {
        subscribe(&c, "nothing", sql, true, -1, -1, -1);
    }
    assert_true(kl_live_client_overrun(c.client));
    conn_close(&c);
}

/* Checks live queries with aggregates or joins, which are run again after each commit. */
static void rerun_queries(void **state) {
    (void)state;
    struct conn c, d;
    conn_open(&c, "una", U);
    subscribe(&c, "n", "SELECT count(*) AS n, sum(n) AS s FROM app.t", true, -1, -1, -1);
    expect(&c,
        ACK("n", READY("null") ",\"schema\":[{\"name\":\"n\",\"data_type\":\"BigInt\",\"index\":0,\"flags\":[\"nn\"]},"
                               "{\"name\":\"s\",\"data_type\":\"BigInt\",\"index\":1}],\"key\":[\"n\",\"s\"]," TABLES(
                                   "", "") "}"));
    expect(&c, BATCH("n") "{\"n\":\"0\",\"s\":null}]," READY("\"#a\"") "}");
    run_as("una", U, "INSERT INTO app.t VALUES (1, 'a', 5)");
    expect(
        &c, CHANGE("n") "\"update\",\"rows\":[{\"n\":\"1\",\"s\":\"5\"}],\"old_values\":[{\"n\":\"0\",\"s\":null}]}");
    run_as("una", U, "UPDATE app.t SET body = 'b' WHERE id = 1"); /* does not change the query's result */
    run_as("uwe", U, "INSERT INTO app.t VALUES (1, 'a', 5)");     /* goes to another user's partition */
    expect_nothing(&c);
    /* the two rows with the highest IDs, joined to a SHARED table */
    run("INSERT INTO app.pub VALUES (900, 'x'), (901, 'y')");
    subscribe(&c, "j",
        "SELECT t.id, p.body FROM app.t JOIN app.pub p ON p.id = 900 + t.n % 2 ORDER BY t.id DESC LIMIT 2", true, -1,
        -1, -1);
    expect_with(&c, "subscription_ack");
    expect(&c, BATCH("j") "{\"id\":\"1\",\"body\":\"y\"}]," READY("\"#a\"") "}");
    run("UPDATE app.pub SET body = 'z' WHERE id = 901");
    expect(&c,
        CHANGE(
            "j") "\"update\",\"rows\":[{\"id\":\"1\",\"body\":\"z\"}],\"old_values\":[{\"id\":\"1\",\"body\":\"y\"}]}");
    unsubscribe(&c, "n");
    run_as("una", U, "INSERT INTO app.t VALUES (2, 'b', 4), (3, 'c', 5)");
    expect_with(&c, "\"delete\",\"old_values\":[{\"id\":\"1\"");
    expect_with(&c, "\"id\":\"3\"");
    expect_with(&c, "\"id\":\"2\"");
    /* a second connection subscribes once without a snapshot and once with a resume position */
    conn_open(&d, "una", U);
    subscribe(&d, "n", "SELECT max(id) FROM app.t", false, -1, -1, -1);
    expect_with(&d, "\"ready\"");
    subscribe(&d, "r", "SELECT max(id) FROM app.t", true, 12345, -1, -1);
    expect_with(&d, "\"resync\":true");
    expect_with(&d, "{\"max\":\"3\"}");
    run_as("una", U, "DELETE FROM app.t WHERE id = 3");
    expect_with(&d, "\"update\",\"rows\":[{\"max\":\"2\"}]");
    expect_with(&d, "\"update\",\"rows\":[{\"max\":\"2\"}]");
    expect_with(&c, "\"id\":\"1\"");
    expect_nothing(&d);
    conn_close(&d);
    conn_close(&c);
    run_as("una", U, "DELETE FROM app.t WHERE TRUE");
}

/* Checks queries that are run again after each commit when a table or view that they read is altered, replaced or
 * dropped. */
static void rerun_queries_and_schema(void **state) {
    (void)state;
    struct conn c;
    run("CREATE USER TABLE app.w (id BIGINT PRIMARY KEY, a INT)");
    run("CREATE VIEW app.v AS SELECT a FROM app.w WHERE a > 1");
    conn_open(&c, "vic", U);
    run_as("vic", U, "INSERT INTO app.w VALUES (1, 1), (2, 2)");
    subscribe(&c, "s", "SELECT * FROM app.w ORDER BY a LIMIT 1", true, -1, -1, -1);
    expect_with(&c, "\"id\":\"1\"");
    subscribe(&c, "v", "SELECT sum(a) AS s FROM app.v", true, -1, -1, -1);
    expect_with(&c, "{\"s\":\"2\"}");
    run("CREATE NAMESPACE elsewhere"); /* changes the catalog, but not the results */
    expect_nothing(&c);
    run("CREATE OR REPLACE VIEW app.v AS SELECT a FROM app.w");
    expect_with(&c, "\"rows\":[{\"s\":\"3\"}]");
    run("ALTER TABLE app.w ADD COLUMN extra INT DEFAULT 7");
    expect_with(&c, "\"name\":\"extra\"");
    expect_with(&c, "\"extra\":7");
    run("DROP VIEW app.v");
    expect_with(&c, "\"subscription_id\":\"v\",\"code\":\"NOT_FOUND\"");
    run("DROP TABLE app.w");
    expect_with(&c, "\"subscription_id\":\"s\",\"code\":\"NOT_FOUND\"");
    expect_nothing(&c);
    conn_close(&c);
}

/* Checks the memory per client with thousands of idle clients, and that a change is delivered only to the one matching
 * subscriber. */
static void test_long_many_idle_clients(void **state) {
    (void)state;
    enum { N = 2000 };
    static struct conn conns[N];
    static char names[N][16];
    struct kl_live_stats before, after;
    char sql[100];
    size_t used = 0;
    for (int i = 0; i < N + 10; i++) {
        if (i == 10) { /* start measuring after plans, caches and queues have been allocated */
            used = mallinfo2().uordblks;
        }
        struct conn *c = &conns[i % N];
        if (i >= N) {
            conn_close(c);
        }
        snprintf(names[i % N], sizeof(names[0]), "many%d", i);
        conn_open(c, names[i % N], U);
        subscribe(c, "inbox", "SELECT * FROM app.t WHERE n > 0", false, -1, -1, -1);
        expect_with(c, "\"ready\"");
    }
    size_t each = (mallinfo2().uordblks - used) / N;
    print_message("%zu bytes for an idle client with one subscription\n", each);
    assert_true(each < 1500); /* includes allocator overhead; the value is 0 under sanitizers */
    for (int i = 0; i < N; i++) {
        snprintf(sql, sizeof(sql), "SELECT * FROM app.pub WHERE id = %d", 1000000 + i);
        subscribe(&conns[i], "inbox", sql, false, -1, -1, -1);
        expect_with(&conns[i], "\"ready\"");
    }
    kl_live_stats(W.live, &before);
    int64_t t0 = kl_clock_mono_ns();
    for (int i = 0; i < 200; i++) {
        snprintf(sql, sizeof(sql), "INSERT INTO app.pub VALUES (%d, 'x')", 1000000 + i);
        run(sql);
    }
    print_message("%.0f us per insert with %d subscribers whose filters do not match\n",
        (double)(kl_clock_mono_ns() - t0) / 200e3, N - 1);
    kl_live_stats(W.live, &after);
    assert_int_equal(after.delivered - before.delivered, 200);
    expect_with(&conns[7], "\"id\":\"1000007\"");
    expect_nothing(&conns[7]);
    expect_nothing(&conns[777]);
    for (int i = 0; i < N; i++) {
        conn_close(&conns[i]);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(snapshot_and_changes),
        cmocka_unit_test(without_snapshot),
        cmocka_unit_test(filter_and_projection),
        cmocka_unit_test(without_key),
        cmocka_unit_test(batches_and_last_rows),
        cmocka_unit_test(resume),
        cmocka_unit_test(resume_without_key),
        cmocka_unit_test(errors),
        cmocka_unit_test(limits),
        cmocka_unit_test(subscription_ends),
        cmocka_unit_test(shared_and_stream),
        cmocka_unit_test(filter_that_fails),
        cmocka_unit_test(gzip),
        cmocka_unit_test(overrun),
        cmocka_unit_test(rerun_queries),
        cmocka_unit_test(rerun_queries_and_schema),
        cmocka_unit_test(test_long_many_idle_clients),
        cmocka_unit_test(shared_plan),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
