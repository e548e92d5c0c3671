/* Tests reading query files, and finding queries in other source files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/types/internal.h"

#include <stdlib.h>

/* Compares the line, name, origin and text of each query. Frees the queries. */
static void expect_queries(struct kl_types_queries *queries, const char *expect) {
    static const char *const origins[] = {"found", "member", "listed"};
    kl_auto_buf found = {0};
    for (size_t i = 0; i < queries->n; i++) {
        const struct kl_types_query *q = &queries->all[i];
        kl_buf_printf(&found, "%u %s%s%s %s: %s\n", q->line, q->type ? q->type : "", q->constant ? q->constant : "",
            q->statements ? "[]" : "", origins[q->origin], q->sql);
    }
    kl_types__queries_deinit(queries);
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expect);
}

static void expect_found(const char *source, const char *expect) {
    struct kl_types_queries queries = {0};
    kl_types__find(kl_slice_str(source), "a.ts", &queries);
    expect_queries(&queries, expect);
}

/* Compares the declarations of a query file that must be valid. */
static void expect_declared(const char *path, const char *source, const char *expect) {
    struct kl_types_queries queries = {0};
    struct kl_err err = {0};
    if (kl_types__declared(kl_slice_str(source), path, &queries, &err) != KL_OK) {
        fail_msg("%s: %s", source, err.msg);
    }
    expect_queries(&queries, expect);

    /* A sanitizer detects a read beyond the end of a truncated file. */
    for (size_t n = 1; n < strlen(source); n++) {
        kl_autofree char *prefix = memcpy(kl_xcalloc(n, 1), source, n);
        enum kl_rc rc = kl_types__declared(kl_slice(prefix, n), path, &queries, &err);
        assert_true(rc == KL_OK || rc == KL_E_INVALID_INPUT);
        kl_types__find(kl_slice(prefix, n), path, &queries);
        kl_types__queries_deinit(&queries);
    }
}

static void finds_templates(void **state) {
    (void)state;
    expect_found("a.sql`SELECT 1`", "1  found: SELECT 1\n");
    expect_found("\n\nx = db.sql<Row>`\r\n SELECT ${a}, ${ `}` + {b: '`'}.b }`;", "3 Row found: \n SELECT $1, $2\n");
    expect_found("a.sql<{ id: string }>`A`; a.sql<Map<string, () => X>>`B`", "1  found: A\n1  found: B\n");
    expect_found("a.sql`\\`x\\` \\${no}`", "1  found: `x` ${no}\n");
    expect_found("// a.sql`A`\n/*\n a.sql`C` */\nsql`D`; a.sql('E'); a.sqlite`F`; 'a.sql`G`'; f.watch('a b')", "");
    expect_found("x = /[`/]/; <p>Don't</p>;\na.sql`B`", "2  found: B\n");
    expect_found("x = `\"${v.replace(/\"/g, '\"\"') /* ` */}\"`; a.sql<any>`A`", "1  found: A\n");
    expect_found("<p>a /* b</p>; a.sql`A`", "1  found: A\n");
    expect_found("a.sql`SELECT ${", "");
    expect_found("a.sql<", "");
    expect_found("a.sql", "");
    expect_found("", "");
}

static void finds_literals(void **state) {
    (void)state;
    expect_found("c.watch<Row>(\n  'SELECT \"a\"', [1]); useRows(a ? `SELECT 2` : null)",
        "2  found: SELECT \"a\"\n2  found: SELECT 2\n");
    expect_found("const A = 'SELECT 1', x = 1;\nconst B: string =\n`delete from t`; const C = 'UNDO $1'",
        "1  found: SELECT 1\n3  found: delete from t\n3  found: UNDO $1\n");
    expect_found("const A = 'Select a file from the list'; const B = 'DELETE'; const C = 'update failed'", "");
    expect_found("c.watch('SELECT a' + a); c.watch(`SELECT ${a}`); let q = 'SELECT a'; ['SELECT a', b].join(' ')", "");
}

/* Checks the supported forms, and that no other code is listed. */
static void reads_exported_constants(void **state) {
    (void)state;
    expect_declared("q.ts",
        "\xef\xbb\xbf"
        "export const A = 'SELECT \\'a\\''\nexport const B =\n  `SHOW\r\nTABLES` as const; export const N = 1 / 2;",
        "1 A listed: SELECT 'a'\n2 B listed: SHOW\nTABLES\n");
    expect_declared("q.ts", "export const T = [\n'SELECT 1', // one\n\"select 2\",\n] as const;",
        "1 T[] listed: SELECT 1; select 2\n2 T member: SELECT 1\n3 T member: select 2\n");
    expect_declared("q.js", "export const T = ['SELECT 1']", "1 T[] listed: SELECT 1\n1 T member: SELECT 1\n");
    expect_declared("q.ts",
        "const A = 'SELECT 1'; // export const B = 'SELECT 2';\n/* export const C = 'SELECT 3'; */\n"
        "const d = `\nexport const D = 'SELECT 4';`, e = /[`]/; namespace n { export const E = 'SELECT 5'; }\n"
        "export function f() { return db.sql('SELECT 6'); }\nexport const g = (a) => db.sql`SELECT ${a}`;\n",
        "");
    expect_declared("q.ts",
        "export const A = 'Select id From t'; export const B = 'VALUES(1)'; export const C = 'SUBSCRIBE TO t';",
        "1 A listed: Select id From t\n1 B listed: VALUES(1)\n1 C listed: SUBSCRIBE TO t\n");
    expect_declared("q.py",
        "\"\"\"It's a file.\"\"\"\n# B = 'SELECT 2'\nA = '''SELECT\r\n'#' \\\\'''\nC = (\n\"UNDO $1\"\n)",
        "3 A listed: SELECT\n'#' \\\n5 C listed: UNDO $1\n");
}

/* Checks the line and the reason of each error, and that it has a remedy. */
static void rejects_what_is_not_exact(void **state) {
    static const char *const cases[][3] = {{"q.ts", "\nexport const A = `SELECT ${a}`", "2: the template has an"},
        {"q.ts", "export const A = `${B} LIMIT 1`", "1: the template has an"},
        {"q.ts", "export const A = 'SELECT 1'\n+ b", "1: the string is concatenated"},
        {"q.ts", "export const A = B + ' LIMIT 1'", "1: the string is concatenated"},
        {"q.ts", "export const A = 'SELECT \\u0031'", "1: the string has an unsupported escape"},
        {"q.ts", "export const A = 'SELECT 1'\n.trim()", "1: the string is not"},
        {"q.ts", "export const A = 'SELECT 1' && b", "1: the string is not"},
        {"q.ts", "export const A = sql`SELECT 1`", "1: the string is not"},
        {"q.ts", "export const A: string = 'SELECT 1'", "1: the string is not"},
        {"q.ts", "export const A = { b: 'SELECT 1' }", "1: the string is not"},
        {"q.ts", "export const EMOJI = ['a', 'b'];", "1: the string is not"},
        {"q.ts", "export const A = '';", "1: the string is not"},
        {"q.ts", "export let A = 'SELECT 1'", "1: the string is not"},
        {"q.ts", "export const T = ['SELECT 1', 'SELECT 2'];", "1: the string is not"},
        {"q.ts", "export const T = ['SELECT 1', b] as const;", "1: the string is not"},
        {"q.ts", "export const A = 'SELECT 1';\nexport const T = [A, A] as const;", "2: the statements of a"},
        {"q.ts", "if (a) /`/.test(b);\nconst c = `export const A = 'SELECT 1';`", "1: \"/\" can be"},
        {"q.ts", "\nconst a = `", "2: unterminated string"}, {"q.ts", "\n/* a\n", "2: unterminated comment"},
        {"q.ts", "}", "1: unbalanced"}, {"q.ts", "\xff", "1: the file is not"},
        {"q.ts", "function f() {\n'use server'; }", "2: a query file cannot"},
        {"q.js", "import 'server-only';", "1: a query file cannot"}, {"q.tsx", "", "1: a query file must"},
        {"q.py", "import os", "1: a query file in Python"}, {"q.py", "A = f'SELECT {a}'", "1: a query file in Python"},
        {"q.py", "A = 'SELECT 1' ' + 1'", "1: a query file in Python"},
        {"q.py", "A = 'SELECT %s' % a", "1: a query file in Python"},
        {"q.py", "A = 'SELECT \\x31'", "1: a query file in Python"},
        {"q.py", "A = 'SELECT 1'\ndef f():\n  B = 'SELECT 2'", "2: a query file in Python"}};
    (void)state;
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_types_queries queries = {0};
        struct kl_err err = {0};
        kl_autofree char *expect = kl_xprintf("%s:%s", cases[i][0], cases[i][2]);
        enum kl_rc rc = kl_types__declared(kl_slice_str(cases[i][1]), cases[i][0], &queries, &err);
        kl_types__queries_deinit(&queries);
        if (rc == KL_OK || strncmp(err.msg, expect, strlen(expect)) != 0 || err.hint[0] == '\0') {
            fail_msg("%s: %s", cases[i][1], err.msg);
        }
    }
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
    const struct CMUnitTest tests[] = {cmocka_unit_test(finds_templates), cmocka_unit_test(finds_literals),
        cmocka_unit_test(reads_exported_constants), cmocka_unit_test(rejects_what_is_not_exact),
        cmocka_unit_test(matches_paths)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
