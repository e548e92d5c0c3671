/* Tests type generation: finding queries in source files, and rewriting them to return their result columns but no
 * rows. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/types/internal.h"

static struct kl_buf found;

static void record_query(void *ctx, struct kl_slice sql, struct kl_slice type, unsigned line) {
    (void)ctx;
    kl_buf_printf(&found, "%u %.*s: %.*s\n", line, KL_FMT(type), KL_FMT(sql));
}

static void expect_found(const char *source, const char *expect) {
    kl_buf_clear(&found);
    kl_types__find(kl_slice_str(source), record_query, NULL);
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expect);
}

/* Checks which sql templates and watch calls are found in source code, with their line numbers and type names. */
static void finds_queries(void **state) {
    (void)state;
    expect_found("a.sql`SELECT 1`", "1 : SELECT 1\n");
    expect_found("\n\nx = await db.sql<Row>`\n  SELECT ${a}, ${ `}` + {b: '`'}.b }\n`;", "3 Row: SELECT $1, $2\n");
    expect_found("a.sql<{ id: string }>`A`; a.sql<Map<string, () => X>>`B`", "1 : A\n1 : B\n");
    expect_found("a.sql`\\`x\\` \\${no}`", "1 : `x` ${no}\n");
    expect_found("// a.sql`A`\n * a.sql`B`\n/* a.sql`C` */\nsql`D`; a.sql('E'); a.sqlite`F`", "");
    expect_found(
        "c.watch<Row>(\n  'SELECT \"a\"', [1]); useLiveQuery<X>(`SELECT 2`)", "1 Row: SELECT \"a\"\n2 X: SELECT 2\n");
    expect_found(
        "c.watch('chat.messages'); c.watch('SELECT ' + a); c.watch(`SELECT ${a}`); c.watch(text); c.watch(", "");
    expect_found("a.sql`SELECT ${", "1 : SELECT $1\n");
    expect_found("a.sql<", "");
    expect_found("a.sql", "");
    expect_found("", "");
    kl_buf_deinit(&found);
}

static void expect_probe(const char *sql, const char *expect, unsigned params, unsigned zero) {
    struct kl_types_probe p;
    kl_types__probe(kl_slice_str(sql), &p);
    kl_buf_putc(&p.sql, '\0');
    assert_string_equal(p.sql.data, expect);
    assert_int_equal(p.params, params);
    assert_int_equal(p.zero, zero);
    kl_buf_deinit(&p.sql);
}

static void builds_probe_queries(void **state) {
    (void)state;
    expect_probe("SELECT a FROM t WHERE b = $2 -- so ;  ", "SELECT a FROM t WHERE b = $2 -- so\nLIMIT 0", 2, 0);
    expect_probe("select (select 1 limit 1), 'limit'", "select (select 1 limit 1), 'limit'\nLIMIT 0", 0, 0);
    expect_probe(
        "SELECT a FROM t WHERE b = $1 LIMIT $2 OFFSET $3", "SELECT a FROM t WHERE b = $1 LIMIT $2 OFFSET $3", 3, 2);
    expect_probe("INSERT INTO n.t AS x (a) VALUES ($1) ON CONFLICT DO NOTHING RETURNING x.a, b",
        "SELECT  x.a, b\nFROM n.t AS x  LIMIT 0", 0, 0);
    expect_probe("UPDATE t SET a = $1 RETURNING *", "SELECT  *\nFROM t  LIMIT 0", 0, 0);
    expect_probe("DELETE FROM t WHERE a = 'returning'", "", 0, 0);
    expect_probe("CREATE TABLE t (a INT)", "", 0, 0);
    expect_probe("SELECT a FROM t LIMIT $99999999999", "SELECT a FROM t LIMIT $99999999999", 65535, 65535);
    expect_probe("", "", 0, 0);
}

static void never_probes_with_a_write(void **state) {
    static const char *const texts[] = {"WITH x AS (DELETE FROM t WHERE TRUE RETURNING *) SELECT * FROM x LIMIT 5",
        "WITH x AS (SELECT 1 AS a) INSERT INTO t SELECT a FROM x LIMIT 1",
        "with x as ( /* ( */ update t set a = 1) table x", "SELECT 1 LIMIT 1; DROP TABLE t",
        "INSERT INTO t VALUES (1) RETURNING a; DELETE FROM t WHERE TRUE"};
    (void)state;
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        struct kl_types_probe p;
        kl_types__probe(kl_slice_str(texts[i]), &p);
        assert_true(p.unknown);
        assert_int_equal(p.sql.len, 0);
    }
    expect_probe("WITH x AS (SELECT 'x; (delete' AS \"; (delete\") SELECT * FROM x FOR UPDATE",
        "WITH x AS (SELECT 'x; (delete' AS \"; (delete\") SELECT * FROM x FOR UPDATE\nLIMIT 0", 0, 0);
}

static void matches_paths(void **state) {
    static const struct {
        const char *pattern, *path;
        bool yes;
    } cases[] = {{"src/**/*.ts", "src/a.ts", true}, {"src/**/*.ts", "src/a/b/c.ts", true},
        {"src/**/*.ts", "src/a.tsx", false}, {"src/*.ts", "src/a/b.ts", false}, {"**", "a/b", true},
        {"**/x?.ts", "x1.ts", true}, {"**/x?.ts", "a/x.ts", false}, {"a.ts", "a.ts", true}, {"a.ts", "b/a.ts", false},
        {"*/b/**/*", "a/b/c", true}, {"*.ts", "a.ts.ts", true}};
    (void)state;
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        if (kl_types__matches(cases[i].pattern, cases[i].path) != cases[i].yes) {
            fail_msg("%s, %s", cases[i].pattern, cases[i].path);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(finds_queries), cmocka_unit_test(builds_probe_queries),
        cmocka_unit_test(never_probes_with_a_write), cmocka_unit_test(matches_paths)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
