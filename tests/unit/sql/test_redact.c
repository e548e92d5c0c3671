/* Tests the redaction of statements and error messages for the log: the structure is preserved, and values never
 * appear. */
#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "sql/sql.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <cmocka.h>

static char text[4096];

static const char *redact(const char *sql, size_t max) {
    struct kl_buf b = {0};
    kl_sql_redact(kl_slice_str(sql), max, &b);
    assert_false(b.failed);
    snprintf(text, sizeof(text), "%.*s", (int)b.len, b.data != NULL ? b.data : "");
    kl_buf_deinit(&b);
    return text;
}

/* Checks that literals, passwords and comments are removed, and that the output is truncated at a malformed quote. */
static void statements_are_redacted(void **state) {
    (void)state;
    static const char *const cases[][2] = {
        {"", ""},
        {"SELECT 1", "SELECT ?"},
        {"select  v\n from t where a='x' and b = -1.5e3", "select v from t where a=? and b = -?"},
        {"SELECT \"Col\", `b` FROM t WHERE id = $1", "SELECT \"Col\", `b` FROM t WHERE id = $1"},
        {"SELECT /* secret */ v -- secret\nFROM t", "SELECT v FROM t"},
        {"INSERT INTO t VALUES (1, 'it''s'), (2, E'\\'x')", "INSERT INTO t VALUES (?, ?), (?, ?)"},
        {"SELECT $tag$ secret ' $tag$, X'AB', B'01', U&'d'", "SELECT ?, ?, ?, ?"},
        {"CREATE USER 'u' WITH PASSWORD 'p' ROLE 'user'", "CREATE USER ? WITH PASSWORD ? ROLE ?"},
        {"CREATE USER u WITH PASSWORD \"p\" ROLE x", "CREATE USER u WITH PASSWORD ? ROLE x"},
        {"ALTER USER u SET password = secret", "ALTER USER u SET password = ?"},
        {"ALTER USER u SET PASSWORD = a-b.c ROLE x", "ALTER USER u SET PASSWORD = ?-??? ROLE x"},
        {"INSERT INTO \"t\" (\"password\", b) VALUES (1, \"secret\", now(), \"x\") RETURNING \"id\"",
            "INSERT INTO \"t\" (\"password\", b) VALUES (?, ?, now(), ?) RETURNING \"id\""},
        {"SELECT password, b FROM t WHERE a = \"secret\" OR a LIKE \"secret%\" AND \"a\" IN (\"x\")",
            "SELECT password, b FROM t WHERE a = ? OR a LIKE ? AND \"a\" IN (?)"},
        {"SELECT x::\"char\" FROM a JOIN b ON \"a\".\"x\" = \"b\".\"y\"",
            "SELECT x::\"char\" FROM a JOIN b ON \"a\".\"x\" = \"b\".\"y\""},
        {"CREATE STORAGE s TYPE s3 CREDENTIALS = \"x\" CONFIG '{}'",
            "CREATE STORAGE s TYPE s3 CREDENTIALS = ? CONFIG ?"},
        {"ALTER CONNECTOR c SET (private=true)", "ALTER CONNECTOR c SET (private=true)"},
        {"ALTER CONNECTOR c SET (secret='x',private = false, concurrency=4);",
            "ALTER CONNECTOR c SET (secret=?,private = false, concurrency=?);"},
        {"ALTER CONNECTOR c SET (secret=true, private='x')", "ALTER CONNECTOR c SET (secret=?, private=?)"},
        {"ALTER CONNECTOR c SET (secret=a,b)c.private=d)", "ALTER CONNECTOR c SET (secret=???????"
                                                           "=?)"},
        {"SELECT a FROM t LIMIT 5 OFFSET 10", "SELECT a FROM t LIMIT ? OFFSET ?"},
        {"SELECT DATE '2020-01-01', INTERVAL '1 day'", "SELECT DATE ?, INTERVAL ?"},
        {"SELECT 'never closed secret", "SELECT..."},
        {"SELECT a, 'it's secret'", "SELECT a,..."},
        {"SELECT a, 'it's secret', 'that's secret'", "SELECT a,..."},
        {"SELECT a, 'it\\'s secret'", "SELECT a,..."},
        {"SELECT a, ‘a secret’", "SELECT a,..."},
        {"SELECT DATE'2020-01-01'", "SELECT DATE?"},
        {"SELECT a /* never closed secret", "SELECT a..."},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        assert_string_equal(redact(cases[i][0], 1000), cases[i][1]);
    }
}

/* Checks that values in error messages are redacted, while identifiers are preserved. */
static void messages(void **state) {
    (void)state;
    static const char *const cases[][3] = {
        {"invalid input syntax for type bigint: \"secret\"", "SELECT ?::bigint",
            "invalid input syntax for type bigint: \"...\""},
        {"column 'v' cannot be NULL", "INSERT INTO t VALUES (?)", "column 'v' cannot be NULL"},
        {"value 'it's secret', too' is taken in column 'id'", "INSERT INTO t VALUES (?)", "value '...'"},
        {"syntax error at or near \"SELEC\"", "SELEC ?", "syntax error at or near \"SELEC\""},
        {"System tables require 'dba' or 'system' role.", "SELECT * FROM system.jobs",
            "System tables require 'dba' or 'system' role."},
        {"column \"a text\" does not exist", "SELECT ?", "column \"...\" does not exist"},
        {"column \"name\" does not exist", "SELECT \"name\"", "column \"name\" does not exist"},
        {"column \"‘secret’\" does not exist", "SELECT...", "column \"...\" does not exist"},
        {"constraint \"t_pkey\": Key (a, b)=(7, a (secret)) already exists", "INSERT INTO t VALUES (?)",
            "constraint \"t_pkey\": Key (a, b)=(...) already exists"},
        {"an open \"secret", "", "an open \"..."},
        {"the server's disk is full", "", "the server's disk is full"},
        {"", "", ""},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_buf b = {0};
        kl_sql_redact_message(
            kl_slice_str(cases[i][0]), KL_S("SELECT \"a text\" OR \"name\""), kl_slice_str(cases[i][1]), &b);
        kl_buf_putc(&b, '\0');
        assert_string_equal(b.data, cases[i][2]);
        kl_buf_deinit(&b);
    }
}

static void long_statements_are_truncated(void **state) {
    (void)state;
    assert_string_equal(redact("SELECT abc FROM t", 12), "SELECT abc...");
    assert_string_equal(redact("SELECT 'a very long text that is one mark in the end'", 8), "SELECT...");
    assert_string_equal(redact("SELECT a", 0), "...");
}

/* Checks that a secret in any kind of literal or comment is not in the output, after a random sequence of tokens. */
static void random_literals(void **state) {
    (void)state;
    static const char *const secrets[] = {"'SECRET'", "'a''SECRET'", "E'\\'SECRET'", "$$SECRET$$", "$x$ ' SECRET $x$",
        "N'SECRET'", "/* SECRET */", "-- SECRET\n", "/* /* SECRET */ */", "U&'SECRET'", "'SECRET", "$y$SECRET",
        "PASSWORD SECRET"};
    static const char *const rest[] = {
        "SELECT", "(", ")", ",", "=", "'", "\"", "`", "$$", "--", "/*", "*/", "\n", "a", "1", "::", "E", "$1", ";"};
    srand(unit_seed());
    for (int round = 0; round < 20000; round++) {
        char sql[512] = "";
        size_t before = (size_t)rand() % 8;
        bool quotes = false;
        for (size_t i = 0; i < before; i++) {
            const char *t = rest[(size_t)rand() % KL_LEN(rest)];
            quotes = quotes || strpbrk(t, "'\"`$-/") != NULL;
            strcat(sql, t);
            strcat(sql, " ");
        }
        const char *secret = secrets[(size_t)rand() % KL_LEN(secrets)];
        strcat(sql, secret);
        const char *out = redact(sql, 1000);
        if (!quotes) { /* an earlier quote could legitimately turn the secret into another kind of token */
            assert_null(strstr(out, "SECRET"));
        }
        assert_true(strlen(out) <= 1003);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(statements_are_redacted), cmocka_unit_test(messages),
        cmocka_unit_test(long_statements_are_truncated), cmocka_unit_test(random_literals)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
