/* Tests DDL statements: changes that existing rows prevent, errors that must not reveal other users' rows, views, a
 * failing CREATE TABLE AS, filesystem storages, cleanup after DROP, and the audit log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "harness.h"
#include "modules/users/audit.h"

static struct harness H;
static struct answer A;

static void ok_as(const char *user, enum kl_role role, const char *sql, const char *expect) {
    h_exec(&H, user, role, sql, &A);
    if (A.rc != KL_OK) {
        fail_msg("%s\n  failed: %s (%s)", sql, A.err, kl_rc_name(A.rc));
    }
    if (expect != NULL && strcmp(A.text, expect) != 0) {
        fail_msg("%s\n  expected:\n%s  got:\n%s", sql, expect, A.text);
    }
}
static void ok(const char *sql, const char *expect) { ok_as("root", KL_ROLE_SYSTEM, sql, expect); }
static void user(const char *name, const char *sql, const char *expect) { ok_as(name, KL_ROLE_USER, sql, expect); }
static void expect_error(const char *sql, enum kl_rc rc, const char *part) {
    h_exec(&H, "root", KL_ROLE_SYSTEM, sql, &A);
    if (A.rc != rc || strstr(A.err, part) == NULL) {
        fail_msg("%s\n  expected %s with \"%s\", got %s \"%s\"", sql, kl_rc_name(rc), part, kl_rc_name(A.rc), A.err);
    }
}

static int setup(void **state) {
    struct kl_err err;
    (void)state;
    h_make_dir(&H, "ddl");
    return h_open(&H, &err) == KL_OK ? 0 : -1;
}
static int teardown(void **state) {
    (void)state;
    kl_fault_set(NULL);
    h_close(&H);
    kl_dir_discard(H.dir);
    return 0;
}
static void reopen(void) {
    struct kl_err err;
    h_close(&H);
    assert_int_equal(h_open(&H, &err), KL_OK);
}

/* Checks that ALTER TABLE fails if any user's rows violate the change, without revealing other users' values. */
static void existing_rows_prevent_changes(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, n BIGINT, s TEXT)", NULL);
    user("ann", "INSERT INTO a.t VALUES (1, 5, 'x'), (2, NULL, 'secret')", NULL);
    user("bob", "INSERT INTO a.t VALUES (1, 7000000000, '12')", NULL);
    expect_error("ALTER TABLE a.t ALTER COLUMN n SET NOT NULL", KL_E_CONSTRAINT, "contains NULL values");
    expect_error("ALTER TABLE a.t MODIFY COLUMN n INT", KL_E_CONSTRAINT, "a value in another user's row does not fit");
    assert_null(strstr(A.err, "7000000000"));
    expect_error("ALTER TABLE a.t ALTER s TYPE INT USING s::INT", KL_E_CONSTRAINT, "cannot be converted to INT");
    assert_null(strstr(A.err, "secret"));
    assert_null(strstr(A.hint, "secret"));
    ok("INSERT INTO a.t VALUES (1, 1, 'mine')", NULL);
    expect_error("ALTER TABLE a.t ADD CONSTRAINT small CHECK (n < 100)", KL_E_CONSTRAINT,
        "\"small\" of table a.t is violated by some row");
    expect_error("ALTER TABLE a.t ADD CONSTRAINT odd CHECK (100 / (n - 5) < 100)", KL_E_CONSTRAINT,
        "cannot be evaluated for some row");
}

/* Checks ALTER TABLE operations that the existing rows permit, and that their effects survive a restart. */
static void existing_rows_permit_changes(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, n BIGINT, s TEXT)", NULL);
    user("ann", "INSERT INTO a.t VALUES (1, 5, '31')", NULL);
    ok("ALTER TABLE a.t ALTER s TYPE INT USING s::INT", NULL);
    ok("ALTER TABLE a.t MODIFY COLUMN s INT NOT NULL",
        "Table a.t altered successfully: MODIFY COLUMN s INT NOT NULL (version 3)\n");
    ok("ALTER TABLE a.t MODIFY COLUMN s INT NOT NULL",
        "Table a.t unchanged: MODIFY COLUMN s INT NOT NULL (version 3 - no changes needed)\n");
    user("ann", "SELECT s + 1 FROM a.t", "32\n");
    ok("ALTER TABLE a.t ADD CONSTRAINT small CHECK (n < 100)", NULL);
    h_exec(&H, "ann", KL_ROLE_USER, "INSERT INTO a.t VALUES (2, 100, 1)", &A);
    assert_int_equal(A.rc, KL_E_CONSTRAINT);
    ok("ALTER TABLE a.t RENAME COLUMN n TO amount", NULL);
    h_exec(&H, "ann", KL_ROLE_USER, "INSERT INTO a.t VALUES (2, 100, 1)", &A);
    assert_int_equal(A.rc, KL_E_CONSTRAINT);
    ok("ALTER TABLE a.t DROP CONSTRAINT small", NULL);
    user("ann", "INSERT INTO a.t VALUES (2, 100, 1)", NULL);
    ok("ALTER TABLE a.t RENAME TO u", NULL);
    reopen();
    user("ann", "SELECT id, amount, s FROM a.u ORDER BY id", "1|5|31\n2|100|1\n");
}

/* Checks that a view reads the rows of the user who queries it, and checks the errors of view statements. */
static void views_read_the_callers_rows(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, s TEXT)", NULL);
    user("ann", "INSERT INTO a.t VALUES (1, 'of ann')", NULL);
    user("bob", "INSERT INTO a.t VALUES (1, 'of bob'), (2, 'b')", NULL);
    ok("CREATE VIEW a.v (word, n) AS SELECT s, count(*) FROM a.t GROUP BY s", "View a.v created successfully\n");
    user("ann", "SELECT word, n FROM a.v", "of ann|1\n");
    ok("SELECT * FROM a.v", "");
    expect_error("CREATE VIEW a.v AS SELECT 1 AS x", KL_E_EXISTS, "already exists");
    expect_error("CREATE VIEW a.w (x, y) AS SELECT 1", KL_E_INVALID_SQL, "");
    expect_error("CREATE VIEW a.w AS SELECT 1 AS x, 2 AS x", KL_E_INVALID_SQL, "specified more than once");
    expect_error("INSERT INTO a.v VALUES ('x', 1)", KL_E_EXEC, "cannot insert into view");
    ok("CREATE VIEW a.w AS SELECT word FROM a.v", NULL);
    h_exec(&H, "root", KL_ROLE_SYSTEM, "CREATE OR REPLACE VIEW a.v AS SELECT word, 1::BIGINT AS n FROM a.w", &A);
    assert_int_not_equal(A.rc, KL_OK); /* the view would depend on itself */
    user("ann", "SELECT word FROM a.w", "of ann\n");
    ok("CREATE OR REPLACE VIEW a.v AS SELECT s AS word, 1::BIGINT AS n FROM a.t WHERE id = 2", NULL);
    reopen();
    user("bob", "SELECT word FROM a.w", "b\n");
    ok("COMMENT ON VIEW a.v IS 'second ones'", NULL);
    expect_error("DROP TABLE a.v", KL_E_EXEC, "view");
    ok("DROP VIEW a.w; DROP VIEW a.v", NULL);
}

/* Checks CREATE TABLE AS, and that a failure leaves no table behind. */
static void create_table_as(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE SHARED TABLE a.t (id INT PRIMARY KEY, s TEXT)", NULL);
    ok("INSERT INTO a.t VALUES (1, 'one'), (2, 'two')", NULL);
    ok("CREATE SHARED TABLE a.copy AS SELECT * FROM a.t", NULL);
    ok("SELECT id, s FROM a.copy ORDER BY id", "1|one\n2|two\n");
    expect_error("CREATE SHARED TABLE a.copy AS SELECT 1 AS x", KL_E_EXISTS, "already exists");
    ok("CREATE SHARED TABLE a.empty AS SELECT id + 1 AS n FROM a.t WITH NO DATA", NULL);
    ok("SELECT n FROM a.empty", "");
    expect_error("CREATE SHARED TABLE a.broken AS SELECT 1 / (id - 2) AS n FROM a.t", KL_E_EXEC, "division by zero");
    expect_error("SELECT * FROM a.broken", KL_E_NOT_FOUND, "broken");
    /* An oversized row fails only after the table has been created, so the table must be removed again. */
    h_exec(&H, "root", KL_ROLE_SYSTEM,
        "CREATE SHARED TABLE a.broken AS SELECT repeat('x', 9000000) AS x, repeat('y', 9000000) AS y", &A);
    assert_int_equal(A.rc, KL_E_TOO_LARGE);
    expect_error("SELECT * FROM a.broken", KL_E_NOT_FOUND, "broken");
    ok("CREATE SHARED TABLE a.broken AS SELECT 1 AS x", NULL);
}

/* Checks creating, checking and dropping a filesystem storage, including unusable directories. */
static void storages(void **state) {
    char sql[1024], dir[512], again[512];
    (void)state;
    snprintf(dir, sizeof(dir), "%s/cold", H.dir);
    snprintf(sql, sizeof(sql),
        "CREATE STORAGE cold TYPE filesystem BASE_DIRECTORY '%s' CREDENTIALS '{\"key\":\"hidden\"}'", dir);
    ok(sql, "Storage 'cold' created successfully\n");
    assert_true(kl_path_exists(dir));
    ok("STORAGE CHECK cold", NULL);
    assert_int_equal(strncmp(A.text, "cold|healthy|true|true|true|true|", 33), 0);
    /* The base directory is a regular file. */
    struct kl_err err;
    kl_err_clear(&err);
    snprintf(again, sizeof(again), "%s/file", H.dir);
    assert_int_equal(kl_file_write_atomic(again, KL_S("x"), 0600, &err), KL_OK);
    snprintf(sql, sizeof(sql), "CREATE STORAGE bad TYPE filesystem BASE_DIRECTORY '%s'", again);
    expect_error(sql, KL_E_EXEC, "Storage connectivity check failed (latency ");
    expect_error("CREATE STORAGE bad TYPE filesystem BASE_DIRECTORY 'somewhere'", KL_E_INVALID_INPUT, "absolute path");
    expect_error("CREATE STORAGE bad TYPE s3 BUCKET 'b'", KL_E_UNSUPPORTED, "storage.credentials_secret");
    expect_error("STORAGE CHECK nope", KL_E_NOT_FOUND, "Storage 'nope' not found");
    ok("CREATE NAMESPACE a; CREATE SHARED TABLE a.t (id INT PRIMARY KEY) WITH (STORAGE_ID = 'cold')", NULL);
    expect_error("DROP STORAGE cold", KL_E_EXEC, "Cannot drop storage 'cold': 1 table(s) still using it");
    kl_dir_discard(dir);
    assert_int_equal(kl_file_write_atomic(dir, KL_S("x"), 0600, &err), KL_OK);
    ok("STORAGE CHECK cold", NULL);
    assert_int_equal(strncmp(A.text, "cold|unreachable|false|false|false|false|", 41), 0);
    ok("DROP TABLE a.t; DROP STORAGE cold; DROP STORAGE IF EXISTS cold", NULL);
}

/* Returns the number of entries in a column family that belong to the table or index `id`, or of all entries if id is
 * 0. */
static size_t count_entries(enum kl_cf cf, uint32_t id) {
    size_t n = 0;
    struct kl_iter *it = kl_iter_new(H.store, &(struct kl_iter_options){.cf = cf});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t at;
        assert_int_equal(kl_key_parse(kl_iter_key(it), &scope, &at, &rest), KL_OK);
        n += id == 0 || at == id;
    }
    kl_iter_free(it);
    return n;
}
static void wait_until_empty(enum kl_cf cf, uint32_t id) { WAIT_FOR(count_entries(cf, id) == 0); }

/* Checks that dropping a constraint or a table eventually deletes its index entries, keys and rows from the store. */
static void dropping_leaves_nothing(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY, n INT, s TEXT UNIQUE); CREATE INDEX by_n ON a.t "
       "(n)",
        NULL);
    user("ann", "INSERT INTO a.t VALUES (1, 5, 'x'), (2, 6, 'y')", NULL);
    user("bob", "INSERT INTO a.t VALUES (1, 5, 'x')", NULL);
    assert_int_equal(count_entries(KL_CF_IDX, 0), 6);
    ok("ALTER TABLE a.t DROP CONSTRAINT t_s_key", NULL);
    WAIT_FOR(count_entries(KL_CF_IDX, 0) <= 3);
    assert_int_equal(count_entries(KL_CF_IDX, 0), 3);
    user("bob", "INSERT INTO a.t VALUES (2, 5, 'x')", NULL);

    /* This partition needs a range deletion. The cleanup is interrupted, and resumes after a restart. */
    user("bob", "INSERT INTO a.t SELECT i, i, 'z' FROM generate_series(3, 5000) g(i)", NULL);
    kl_fault_set("walk.commit:2+");
    ok("DROP TABLE a.t", NULL);
    WAIT_FOR(count_entries(KL_CF_PK, 0) + count_entries(KL_CF_IDX, 0) < 10004);
    assert_int_equal(count_entries(KL_CF_ROW, 0), 5002);
    h_close(&H);
    kl_fault_set("");
    assert_int_equal(h_open(&H, &(struct kl_err){0}), KL_OK);
    wait_until_empty(KL_CF_IDX, 0);
    wait_until_empty(KL_CF_ROW, 0);
    wait_until_empty(KL_CF_PK, 0);
}

/* ---- audit ---- */

struct seen {
    char text[20000];
    size_t n;
    int64_t last_us;
};

static enum kl_rc record_entry(void *ctx, const struct kl__audit_entry *e, struct kl_err *err) {
    struct seen *s = ctx;
    size_t at = strlen(s->text);
    (void)err;
    assert_true(e->us >= s->last_us);
    s->last_us = e->us;
    s->n++;
    snprintf(s->text + at, sizeof(s->text) - at, "%.*s %.*s %.*s [%.*s]\n", KL_FMT(e->actor), KL_FMT(e->action),
        KL_FMT(e->target), KL_FMT(e->details));
    return KL_OK;
}

static struct seen read_audit(void) {
    struct seen s = {0};
    struct kl_err err;
    kl_err_clear(&err);
    assert_int_equal(kl__audit_each(H.engine, record_entry, &s, &err), KL_OK);
    return s;
}

/* Checks which statements are recorded in the audit log, and that the entries survive a restart. */
static void audit(void **state) {
    (void)state;
    ok("CREATE NAMESPACE a; CREATE USER TABLE a.t (id INT PRIMARY KEY); ALTER TABLE a.t ADD COLUMN n INT", NULL);
    /* statements that change nothing are not audited */
    ok("CREATE NAMESPACE IF NOT EXISTS a; ALTER TABLE a.t DROP COLUMN IF EXISTS nope", NULL);
    expect_error("CREATE USER TABLE a.t (id INT PRIMARY KEY)", KL_E_EXISTS, "");
    ok("CREATE USER 'ann' WITH PASSWORD 'Very-Secret-1' ROLE user; DROP TABLE a.t", NULL);
    for (int i = 0; i < 20; i++) { /* repeated impersonation is audited only once per minute */
        ok("EXECUTE AS USER 'ann' (SELECT 1)", NULL);
    }
    h_exec(&H, "bob", KL_ROLE_USER, "EXECUTE AS USER 'ann' (SELECT 1)", &A);
    assert_int_equal(A.rc, KL_E_PERMISSION_DENIED);
    struct seen s;
    WAIT_FOR((s = read_audit()).n >= 7); /* the two EXECUTE AS USER entries are written asynchronously */
    assert_string_equal(s.text, "root CREATE_NAMESPACE namespace:a []\n"
                                "root CREATE_TABLE a.t [user]\n"
                                "root ALTER_TABLE a.t [ADD COLUMN n INT]\n"
                                "root CREATE_USER user:ann [role user, password]\n"
                                "root DROP_TABLE a.t []\n"
                                "root EXECUTE_AS_USER user:ann [select]\n"
                                "bob EXECUTE_AS_USER_DENIED user:ann [role_not_allowed]\n");
    reopen();
    assert_string_equal(read_audit().text, s.text);
    kl__audit_sweep(H.engine);
    assert_string_equal(read_audit().text, s.text);
}

/* Checks that the sweep deletes exactly the audit entries that are older than the retention period of 90 days. */
static void audit_entries_expire(void **state) {
    struct kl_batch *b = kl_batch_new(H.store);
    struct kl_err err;
    int64_t now = kl_clock_wall_us(), day = (int64_t)24 * 3600 * 1000000;
    (void)state;
    for (int i = 0; i < 200; i++) {
        struct kl__audit_entry e = {.us = now - i * day, .actor = KL_S("x"), .action = KL_S("Y"), .target = KL_S("z")};
        kl__audit(b, &e);
    }
    assert_int_equal(kl_kv_commit(H.store, &b, 1, false, &err), KL_OK);
    kl_batch_free(b);
    assert_int_equal(read_audit().n, 200);
    kl__audit_sweep(H.engine);
    assert_int_equal(read_audit().n, 90);
    kl__audit_sweep(H.engine);
    assert_int_equal(read_audit().n, 90);
}

#define CASE(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
int main(void) {
    const struct CMUnitTest tests[] = {CASE(existing_rows_prevent_changes), CASE(existing_rows_permit_changes),
        CASE(views_read_the_callers_rows), CASE(create_table_as), CASE(storages), CASE(dropping_leaves_nothing),
        CASE(audit), CASE(audit_entries_expire)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
