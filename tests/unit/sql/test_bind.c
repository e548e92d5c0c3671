/* Tests binding of SELECT statements: name resolution, permissions, the choice of executor and error messages. */
#include "test_plan_support.h"

static struct kl_bound bound;

static enum kl_rc bind(const char *sql) {
    struct kl_sql_ctx ctx = db_ctx();
    kl_bound_release(&bound);
    kl_err_clear(&db.err);
    kl_arena_reset(&db.arena);
    return kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, &db.arena, &bound, &db.err);
}

static struct kl_plan *plan(const char *sql) {
    if (bind(sql) != KL_OK) {
        fail_msg("%s: %s", sql, db.err.msg);
    }
    return bound.plan;
}

static void tables(void) {
    RUN("CREATE NAMESPACE app");
    RUN("CREATE USER TABLE app.messages (id BIGINT PRIMARY KEY, conversation_id BIGINT, content "
        "TEXT, at TIMESTAMP)");
    RUN("CREATE SHARED TABLE app.private (id BIGINT PRIMARY KEY)");
    RUN("CREATE TABLE app.public (id BIGINT PRIMARY KEY) WITH (ACCESS_LEVEL='public')");
    RUN("CREATE TABLE app.nokey (a BIGINT) WITH (TYPE='USER')");
}

/* Checks how table and column names are resolved, and the errors, positions and hints for unknown names. */
static void names(void **state) {
    tables();
    FAILS_AT("SELECT contents FROM app.messages", KL_E_EXEC, "column \"contents\" does not exist", 8);
    assert_string_equal(db.err.hint, "Perhaps you meant to reference the column \"messages.content\".");
    FAILS_AT("SELECT xyz FROM app.messages WHERE id = 5", KL_E_EXEC, "column \"xyz\" does not exist", 8);
    assert_string_equal(db.err.hint, "");
    FAILS_AT("SELECT m.nope FROM app.messages m", KL_E_EXEC, "column m.nope does not exist", 8);
    FAILS_AT(
        "SELECT messages.id FROM app.messages m", KL_E_EXEC, "missing FROM-clause entry for table \"messages\"", 8);
    FAILS_AT("SELECT x.id FROM app.messages", KL_E_EXEC, "missing FROM-clause entry", 8);
    FAILS_AT("SELECT id FROM app.nope", KL_E_NOT_FOUND, "Table not found: app.nope", 16);
    FAILS("SELECT id FROM nope", KL_E_NOT_FOUND, "Table not found: default.nope");
    FAILS_AT("SELECT id", KL_E_EXEC, "column \"id\" does not exist", 8);
    FAILS("SELECT *", KL_E_INVALID_SQL, "SELECT * with no tables");
    db.session.ns = KL_S("app");
    RUN("SELECT app.messages.ID, messages.id, \"Id\", kalam.app.messages.id FROM Messages");
    RUN("SELECT id FROM kalam.app.messages");
    GIVES("SELECT m.*, 1 FROM messages AS m WHERE m._seq > 0",
        "id:BIGINT pk nn uq,conversation_id:BIGINT,content:TEXT,at:TIMESTAMP,_seq:BIGINT "
        "nn,_deleted:BOOLEAN nn,?column?:INT");
    FAILS("SELECT x.* FROM messages", KL_E_EXEC, "missing FROM-clause entry");
    FAILS("SELECT _seq FROM system.namespaces", KL_E_EXEC, "does not exist");
}

/* Checks names of 64 bytes, which KalamDB allows although PostgreSQL's parser truncates names to 63 bytes. */
static void long_names(void **state) {
#define N63 "n23456789_123456789_123456789_123456789_123456789_123456789_123"
    RUN("CREATE NAMESPACE app");
    RUN("CREATE USER TABLE app." N63 "4 (" N63 "5 INT PRIMARY KEY)");
    RUN("INSERT INTO app." N63 "4 (" N63 "5) VALUES (1)");
    ROWS("SELECT " N63 "5 FROM app." N63 "4", "1");
    FAILS("SELECT " N63 "5 FROM app.nope", KL_E_NOT_FOUND, "Table not found");
}

static void output_names(void **state) {
    tables();
    GIVES("SELECT count(*), sum(id) AS Total, coalesce(1, 2), 1::int, 'a'::text, CASE WHEN true "
          "THEN 1 END, now() IS NULL, nullif(1, 2), greatest(1, 2),"
          " CAST(1 AS bigint), lower('x') || 'y', current_user FROM app.messages WHERE false",
        "count:BIGINT nn,total:DECIMAL(38, "
        "0),coalesce:INT,int4:INT,text:TEXT,case:INT,?column?:BOOLEAN nn,nullif:INT,greatest:INT,"
        "int8:BIGINT,?column?:TEXT,current_user:TEXT\n0|NULL|1|1|a|1|false|1|2|1|xy|root");
    GIVES("SELECT id AS \"Big Name\", id, id FROM app.messages",
        "Big Name:BIGINT pk nn uq,id:BIGINT pk nn uq,id:BIGINT pk nn uq");
}

/* Checks ORDER BY, LIMIT and OFFSET, and the errors for invalid clauses and misplaced aggregates. */
static void ordering(void **state) {
    tables();
    RUN("INSERT INTO app.nokey VALUES (3), (1), (2)");
    ROWS("SELECT a FROM app.nokey", "3\n1\n2");
    /* an output column takes precedence over a table column of the same name */
    ROWS("SELECT a AS b, -a AS a FROM app.nokey ORDER BY a", "3|-3\n2|-2\n1|-1");
    ROWS("SELECT a AS b FROM app.nokey ORDER BY a + 0 DESC", "3\n2\n1");
    ROWS("SELECT a FROM app.nokey ORDER BY a LIMIT ALL OFFSET 1", "2\n3");
    ROWS("SELECT a FROM app.nokey ORDER BY a LIMIT '2'", "1\n2");
    FAILS_AT("SELECT a FROM app.nokey ORDER BY 2", KL_E_EXEC, "ORDER BY position 2 is not in select list", 34);
    FAILS("SELECT a FROM app.nokey ORDER BY 'x'", KL_E_EXEC, "non-integer constant in ORDER BY");
    FAILS("SELECT a AS x, -a AS x FROM app.nokey ORDER BY x", KL_E_EXEC, "ORDER BY \"x\" is ambiguous");
    RUN("SELECT a, a FROM app.nokey ORDER BY a");
    FAILS("SELECT a FROM app.nokey LIMIT a", KL_E_INVALID_SQL, "cannot be used in LIMIT");
    FAILS("SELECT a FROM app.nokey LIMIT -1", KL_E_EXEC, "");
    FAILS("SELECT a FROM app.nokey WHERE a", KL_E_TYPE, "argument of WHERE must be type boolean, not type bigint");
    FAILS(
        "SELECT a FROM app.nokey WHERE count(*) > 1", KL_E_INVALID_SQL, "aggregate functions are not allowed in WHERE");
    FAILS_AT("SELECT a, count(*) FROM app.nokey", KL_E_EXEC, "column \"a\" must appear in the GROUP BY clause", 8);
    FAILS("SELECT sum(count(*)) FROM app.nokey", KL_E_INVALID_SQL, "nested");
}

/* Checks which tables each role can read and write. */
static void permissions(void **state) {
    tables();
    db_as("u", KL_ROLE_USER);
    RUN("SELECT * FROM app.messages");
    RUN("SELECT * FROM app.public");
    FAILS("SELECT * FROM app.private", KL_E_PERMISSION_DENIED,
        "Permission denied: Role 'User' cannot access table 'app.private'");
    FAILS("SELECT nope FROM app.private", KL_E_PERMISSION_DENIED, ""); /* permissions are checked before column names */
    FAILS("INSERT INTO app.public VALUES (1)", KL_E_PERMISSION_DENIED, "");
    FAILS("DELETE FROM app.public WHERE true", KL_E_PERMISSION_DENIED, "");
    FAILS("UPDATE app.private SET nope = 1", KL_E_PERMISSION_DENIED, "");
    FAILS("SELECT * FROM system.users", KL_E_PERMISSION_DENIED, "System tables require");
    db_as("x", KL_ROLE_ANONYMOUS);
    RUN("SELECT * FROM app.public");
    FAILS("SELECT * FROM app.messages", KL_E_PERMISSION_DENIED, "");
    db_as("s", KL_ROLE_SERVICE);
    RUN("SELECT * FROM app.private");
    FAILS("DELETE FROM system.users WHERE true", KL_E_PERMISSION_DENIED, "System tables require");
    /* a plan that was cached for one role must not be reused for another */
    db_as("u", KL_ROLE_USER);
    FAILS("SELECT * FROM app.private", KL_E_PERMISSION_DENIED, "");
}

/* Checks which executor a statement is bound to, and that queries for DuckDB are subject to permissions and
 * restrictions. */
static void executors(void **state) {
    tables();
    FAILS("SELECT id AS one, one AS same FROM app.messages, (SELECT 1) s", KL_E_EXEC, "does not exist");
    assert_int_equal(plan("SELECT id FROM app.messages WHERE id = 5")->kind, KL_PLAN_SELECT);
    db.executor = KL_EXECUTOR_DUCKDB;
    assert_non_null(plan("SELECT id FROM app.messages WHERE id = 5")->duck->native);
    assert_int_equal(plan("SHOW TABLES")->kind, KL_PLAN_SELECT);
    assert_int_equal(plan("INSERT INTO app.messages VALUES (1)")->kind, KL_PLAN_INSERT);
    db.executor = KL_EXECUTOR_AUTO;
    db_as("u", KL_ROLE_USER);
    FAILS("SELECT a.id FROM app.messages a JOIN app.private b ON a.id = b.id", KL_E_PERMISSION_DENIED, "app.private");
    FAILS("SELECT pg_read_file('/etc/passwd')", KL_E_UNSUPPORTED, "");
    FAILS("SELECT * FROM app.messages a JOIN app.public b ON a.id = b.id AND b._deleted", KL_E_UNSUPPORTED, "_deleted");
    FAILS("SELECT * FROM (SELECT id FROM app.public WHERE _deleted) x", KL_E_UNSUPPORTED, "_deleted");
    FAILS("WITH x AS (SELECT id FROM app.public WHERE _deleted = true) SELECT * FROM x", KL_E_UNSUPPORTED, "_deleted");
    FAILS("SELECT * FROM read_csv('/etc/passwd')", KL_E_UNSUPPORTED, "does not exist or is not allowed");
}

/* Checks the syntax of EXECUTE AS USER, and that it cannot write to SHARED tables. */
static void as_user(void **state) {
    tables();
    struct kl_slice user, inner;
    assert_int_equal(bind("EXECUTE AS USER 'Alice' (INSERT INTO app.messages (id) VALUES (1););"), KL_OK);
    assert_int_equal(bound.plan->kind, KL_PLAN_INSERT);
    assert_true(kl_slice_eq(bound.as_user, KL_S("Alice")));
    assert_int_equal(kl_sql_execute_as(KL_S("execute as user Bob\n( SELECT ')' FROM x )"), (struct kl_params){0},
                         &db.arena, &user, &inner, &db.err),
        KL_OK);
    assert_true(kl_slice_eq(user, KL_S("Bob")));
    assert_true(kl_slice_eq(inner, KL_S("SELECT ')' FROM x")));
    assert_int_equal(
        kl_sql_execute_as(KL_S("SELECT 1"), (struct kl_params){0}, &db.arena, &user, &inner, &db.err), KL_OK);
    assert_null(user.ptr);
    FAILS("EXECUTE AS USER 'a' INSERT INTO t VALUES (1)", KL_E_INVALID_INPUT,
        "EXECUTE AS USER must wrap SQL in parentheses");
    FAILS("EXECUTE AS USER 'a' (SELECT 1; SELECT 2)", KL_E_INVALID_INPUT,
        "EXECUTE AS USER can only wrap a single SQL statement");
    FAILS("EXECUTE AS USER '' (SELECT 1)", KL_E_INVALID_INPUT, "EXECUTE AS USER username cannot be empty");
    FAILS("EXECUTE AS USER 'a' (SELECT 1", KL_E_INVALID_INPUT, "EXECUTE AS USER missing closing ')'");
    FAILS("EXECUTE AS USER 'a' ( )", KL_E_INVALID_INPUT, "must contain exactly one wrapped SQL statement");
    FAILS("EXECUTE AS USER 'a' (SELECT 1) x", KL_E_INVALID_INPUT, "unexpected \"x\"");
    FAILS("EXECUTE AS USER 'a' (EXECUTE AS USER 'b' (SELECT 1))", KL_E_INVALID_INPUT, "cannot be nested");
    FAILS_AT("EXECUTE AS USER 'a' (SELECT nope FROM app.messages)", KL_E_EXEC, "does not exist", 29);
    FAILS("EXECUTE AS USER 'a' (INSERT INTO app.public VALUES (1))", KL_E_EXEC,
        "EXECUTE AS USER is not allowed on SHARED tables");
    db.session.actor = KL_S("other");
    FAILS("DELETE FROM app.public WHERE TRUE", KL_E_EXEC,
        "EXECUTE AS USER is not allowed on SHARED tables (table 'app.public')");
    RUN("SELECT * FROM app.public");
}

/* Checks that deeply nested expressions are rejected instead of overflowing the stack. */
static void too_deep(void **state) {
    static const char *const units[] = {"(", "NOT ", "- ", "CASE WHEN TRUE THEN "};
    for (size_t i = 0; i < KL_LEN(units); i++) {
        struct kl_buf sql = {0};
        kl_buf_puts(&sql, "SELECT ");
        for (int n = 0; n < 40000; n++) {
            kl_buf_puts(&sql, units[i]);
        }
        kl_buf_u8(&sql, 0);
        assert_int_equal(bind(sql.data), KL_E_INVALID_SQL);
        assert_non_null(strstr(db.err.msg, "nested too deeply"));
        kl_buf_deinit(&sql);
    }
    /* nesting within the limit must bind successfully */
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT ");
    for (int n = 0; n < 250; n++) {
        kl_buf_puts(&sql, "CASE WHEN TRUE THEN ");
    }
    kl_buf_puts(&sql, "1");
    for (int n = 0; n < 250; n++) {
        kl_buf_puts(&sql, " END");
    }
    kl_buf_u8(&sql, 0);
    assert_int_equal(bind(sql.data), KL_OK);
    kl_buf_deinit(&sql);
}

static int teardown(void **state) {
    kl_bound_release(&bound);
    return db_teardown(state);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(names, db_setup, teardown),
        cmocka_unit_test_setup_teardown(long_names, db_setup, teardown),
        cmocka_unit_test_setup_teardown(output_names, db_setup, teardown),
        cmocka_unit_test_setup_teardown(ordering, db_setup, teardown),
        cmocka_unit_test_setup_teardown(permissions, db_setup, teardown),
        cmocka_unit_test_setup_teardown(executors, db_setup, teardown),
        cmocka_unit_test_setup_teardown(as_user, db_setup, teardown),
        cmocka_unit_test_setup_teardown(too_deep, db_setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
