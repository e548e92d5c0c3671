/* Tests finding queries in source files, and predicting the text of a watch. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/types/internal.h"

/* Checks the queries of a source file. Each is written as its line, name, uses and text; ? marks a computed one. */
static void expect_found(const char *source, const char *expect) {
    struct kl_types_queries queries = {0};
    kl_auto_buf found = {0};
    struct kl_err err = {0};
    if (kl_types__find(kl_slice_str(source), "a.ts", &queries, &err) != KL_OK) {
        kl_buf_printf(&found, "%s\n", err.msg);
    }
    kl_types__resolve(&queries);
    for (size_t i = 0; i < queries.n; i++) {
        const struct kl_types_query *q = &queries.all[i];
        kl_buf_printf(&found, "%u %s%s %u%s: %s\n", q->line, q->type ? q->type : "", q->constant ? q->constant : "",
            q->uses, q->is_computed ? "?" : "", q->sql);
    }
    kl_types__queries_deinit(&queries);
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expect);
}

/* Checks which templates and calls are found, with their line numbers and type names. */
static void finds_calls(void **state) {
    (void)state;
    expect_found("a.sql`SELECT 1`", "1  1: SELECT 1\n");
    expect_found("\n\nx = db.sql<Row>`\r\n SELECT ${a}, ${ `}` + {b: '`'}.b }`;", "3 Row 1: \n SELECT $1, $2\n");
    expect_found("a.sql<{ id: string }>`A`; a.sql<Map<string, () => X>>`B`", "1  1: A\n1  1: B\n");
    expect_found("a.sql`\\`x\\` \\${no}`", "1  1: `x` ${no}\n");
    expect_found("// a.sql`A`\n/*\n a.sql`C` */\nsql`D`; a.sql('E'); a.sqlite`F`; 'a.sql`G`'; f.watch('a b')", "");
    expect_found("c.watch<Row>(\n  'SELECT \"a\"', [1]); useLiveQuery<X>(a ? `SELCT 2` : null)",
        "2  2: SELECT \"a\"\n2  2: SELCT 2\n");
    expect_found("c.watch('chat.messages'); c.watch('SELECT a' + a); c.watch(`SELECT ${a}`); c.watch(text); c.watch(",
        "1  0?: SELECT a\n1  2?: SELECT $1\n");
    expect_found("x = /[`/]/; <p>Don't {c.query('SELECT 1')} \"</p>; a.sql`B`", "1  1: SELECT 1\n1  1: B\n");
    expect_found("x = `\"${v.replace(/\"/g, '\"\"') /* ` */}\"`; a.sql<any>`A`", "1  1: A\n");
    expect_found("<p>image/* at https://a.org {a.sql`A`}</p>; /* b */", "1  1: A\n");
    expect_found("<p>\n`</p>", "a.ts:2: unterminated template or comment\n");
    expect_found("<p>a /* b</p>; a.sql`A`", "a.ts:1: unterminated template or comment\n");
    expect_found("a.sql`SELECT ${", "a.ts:1: unterminated template or comment\n1  1: SELECT $1\n");
    expect_found("a.sql<", "");
    expect_found("a.sql", "");
    expect_found("", "");
}

/* Compares the gaps and the marked queries of a source file. */
static void expect_gaps(const char *path, const char *source, const char *expect) {
    static const char *const kinds[] = {"computed", "argument", "mark", "builder", "transaction", "namespace"};
    struct kl_types_queries queries = {0};
    kl_auto_buf found = {0};
    assert_int_equal(kl_types__find(kl_slice_str(source), path, &queries, &(struct kl_err){0}), KL_OK);
    kl_types__resolve(&queries);
    for (const struct kl_types_gap *gap = queries.gaps; gap < queries.gaps + queries.n_gaps; gap++) {
        kl_buf_printf(&found, "%u %s %s\n", gap->line, kinds[gap->kind], gap->name != NULL ? gap->name : "-");
    }
    for (const struct kl_types_query *q = queries.all; q < queries.all + queries.n; q++) {
        if (q->is_marked && !q->is_computed) {
            kl_buf_printf(&found, "%u marked %s\n", q->line, q->sql);
        }
    }
    kl_types__queries_deinit(&queries);
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expect);
}

/* Checks the lines whose requests are unknown, and the comments that mark or ignore a query. */
static void finds_gaps_and_marks(void **state) {
    (void)state;
    expect_gaps("a.ts", "const A = 'SELECT 1';\nc.sql(A.replace(a, b));\nx = a + b;", "2 computed A\n2 argument -\n");
    expect_gaps("a.ts", "c.sql(verb + rest);\nc.query(a + b)", "1 computed -\n1 argument rest\n");
    expect_gaps("a.ts",
        "const A = 'SELECT 1'; const T = 'a.b';\nc.sql(on ? A : null); client.watch(T); form.watch(x);\n"
        "let q = A; client.watch(q);\nc.sql([A, b].join(' '))",
        "3 argument q\n4 argument -\n");
    expect_gaps("a.ts", "'use server'; c.sql(q)", "");
    expect_gaps("a.ts", "// kalam: allow\nuser(OWN);\nadmin('SELECT 1');\n// kalam: allow",
        "1 mark -\n3 computed -\n4 mark -\n");
    expect_gaps("a.py", "# kalam: allow\nuser(OWN)\nadmin('SELECT 1')", "1 mark -\n");
    expect_gaps("a.ts", "c.sql(`SELECT ${a}`); // kalam: ignore\n{/* kalam: ignore */}\nf('SELECT 1');\nf('SELECT 2')",
        "4 computed -\n");
    expect_gaps("a.ts", "import { a } from '@kalamdb/kysely';\nimport('@kalamdb/orm')", "1 builder -\n2 builder -\n");
    expect_gaps("a.ts", "c.transaction(async (tx) => {\n tx.sql(`SELECT ${a}`) });\nc.transaction(work)",
        "1 transaction -\n3 transaction -\n");
    expect_gaps("a.ts", "db.transaction('a'); db.transaction([A], 'readwrite'); db.transaction(A, 'readonly')", "");
    expect_gaps("a.ts", "createClient<T>({ a: { namespace: 'x' }, namespace: 'b' });\ncreateClient({ namespace })",
        "1 namespace b\n2 namespace -\n");
    expect_gaps("a.ts", "createClient({ url }); createClient({ ...more }); createClient(o)", "1 namespace default\n");
    expect_gaps("a.ts", "// kalam: allow\nconst f = () =>\n  sql<R>`SHOW ${a}`; g('a b')", "3 marked SHOW $1\n");
    expect_gaps("a.ts", "x = { a: 'SELECT 1' }; // kalam: allow\n// kalam: allow\ny = () => `SELECT ${a}`",
        "3 computed -\n1 marked SELECT 1\n");
    expect_gaps("a.py", "# don't `\n# kalam: allow\nf(\"\"\"SELECT\n'a'\"\"\", 'b c')", "3 marked SELECT\n'a'\n");
    expect_gaps("a.py", "# kalam: allow\nf(f'SELECT {a}')\n# kalam: allow\nf('SELECT' ' 1')\n# kalam: allow",
        "2 computed -\n4 computed -\n5 mark -\n");
    expect_found("const A = 'UNDO $1'; const B = 'Undo this'", "1 A 0: UNDO $1\n");
}

static void finds_constants_and_transactions(void **state) {
    (void)state;
    expect_found(
        "const A = 'SELECT 1', x = 1;\nconst B: string =\n`delete from t`; c.sql(x ? A : q.B); c.watch(A, [B])",
        "1 A 3: SELECT 1\n3 B 1: delete from t\n");
    expect_found("const A = 'Select a file from the list'; const B = 'DELETE'; const C = 'update failed'", "");
    expect_found("const A = 'SELECT a' + b; const B = `SELECT ${c}`", "1 A 0?: SELECT a\n1 B 0?: SELECT $1\n");
    expect_found("const A = 'SELECT 1'; const B = `${A} b`; c.sql(B)", "1 A 4: SELECT 1\n");
    expect_found("const A = 'SELECT 1'; const B = A + ' b'; c.sql('(' + A)", "1 A 4: SELECT 1\n");
    expect_found("c.transaction([sql`A ${a}`, sql`B ${b}`,]); c.sql`C`", "1  1: A $1; B $1\n1  1: C\n");
    expect_found("const A = 'SELECT 1'; c.transaction([{ sql: A }]); c.transaction((tx) => tx.sql`B`); c.sql`C`",
        "1 A 4: SELECT 1\n1  4: B\n1  1: C\n");
}

static void predicts_the_text_of_a_watch(void **state) {
    static const char *const cases[][2] = {{"a = $1 ORDER BY b LIMIT 50; ", "a = $1 ORDER BY b LIMIT $2"},
        {"a < $1 order by b limit $1", "a < $1 order by b limit $2"}, {"a = $2 ORDER BY b LIMIT $1"},
        {"(a ORDER BY b) LIMIT 5"}, {"a ORDER BY b LIMIT 0"}, {"a ORDER BY b LIMIT 5 OFFSET 1"},
        {"a ORDER BY b LIMIT 5 -- c"}, {""}};
    (void)state;
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        kl_auto_buf text = {0};
        kl_types__watch_text(kl_slice_str(cases[i][0]), &text);
        kl_buf_putc(&text, '\0');
        assert_string_equal(text.data, cases[i][cases[i][1] != NULL]);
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
    const struct CMUnitTest tests[] = {cmocka_unit_test(finds_calls),
        cmocka_unit_test(finds_constants_and_transactions), cmocka_unit_test(finds_gaps_and_marks),
        cmocka_unit_test(predicts_the_text_of_a_watch), cmocka_unit_test(matches_paths)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
