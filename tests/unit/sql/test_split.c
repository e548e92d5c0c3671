/* Tests splitting the SQL text of a request into statements. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <cmocka.h>

#include "sql/sql.h"

static struct kl_arena arena;
static struct kl_err err;

/* Asserts that `sql` splits into the statements in `want`, which are separated by "|". */
static void splits(const char *sql, const char *want) {
    struct kl_stmt_text *list;
    size_t n;
    struct kl_buf got = {0};
    kl_arena_reset(&arena);
    enum kl_rc rc = kl_sql_split(kl_slice_str(sql), &arena, &list, &n, &err);
    if (rc != KL_OK) {
        fail_msg("%s: %s", sql, err.msg);
    }
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(&got, i ? "|" : "");
        kl_buf_slice(&got, list[i].text);
        assert_ptr_equal(list[i].text.ptr, sql + list[i].offset);
    }
    kl_buf_u8(&got, 0);
    assert_string_equal(got.data, want);
    kl_buf_deinit(&got);
}

static void fails(const char *sql, size_t len, enum kl_rc rc, const char *msg) {
    struct kl_stmt_text *list;
    size_t n;
    assert_int_equal(kl_sql_split(kl_slice(sql, len), &arena, &list, &n, &err), rc);
    assert_non_null(strstr(err.msg, msg));
}
#define FAILS(sql, rc, msg) fails(sql, sizeof(sql) - 1, rc, msg)

/* Checks that semicolons inside quotes, comments and the parentheses of EXECUTE AS USER do not end a statement. */
static void statements(void **state) {
    splits("SELECT 1", "SELECT 1");
    splits(" ; ;SELECT 1;; SELECT 2 ;", "SELECT 1|SELECT 2");
    splits("SELECT ';', \";\", `;`; x", "SELECT ';', \";\", `;`|x");
    splits("SELECT 'a''; b'; x", "SELECT 'a''; b'|x");
    splits("SELECT E'a\\'; b'; x", "SELECT E'a\\'; b'|x");
    splits("SELECT 'a\\'; x", "SELECT 'a\\'|x");
    splits("SELECT $$;'$$; x", "SELECT $$;'$$|x");
    splits("SELECT $a$;$b$;$a$; x", "SELECT $a$;$b$;$a$|x");
    splits("SELECT $1; SELECT $2", "SELECT $1|SELECT $2");
    splits("-- c; d\nSELECT 1 -- e;\n; /* ; /* ; */ ; */ x /* y */", "SELECT 1|x");
    splits("SELECT 1 /* ; */ + 2; x", "SELECT 1 /* ; */ + 2|x");
    splits("SELECT (1; x", "SELECT (1|x");
    splits("EXECUTE AS USER 'a' (SELECT 1; SELECT 2); x", "EXECUTE AS USER 'a' (SELECT 1; SELECT 2)|x");
    splits("SELECT 'gr\xc3\xbc\xc3\x9f'; x", "SELECT 'gr\xc3\xbc\xc3\x9f'|x");
}

/* Checks the errors for empty input, unterminated quotes and comments, invalid bytes and exceeded limits. */
static void invalid_input_is_rejected(void **state) {
    FAILS("", KL_E_EMPTY_SQL, "No SQL");
    FAILS(" ;; -- nothing\n /* at all */", KL_E_EMPTY_SQL, "No SQL");
    FAILS("SELECT 'a", KL_E_BATCH_PARSE, "Unterminated quoted string in SQL batch");
    assert_int_equal(err.position, 8);
    FAILS("SELECT 1; SELECT \"a", KL_E_BATCH_PARSE, "Unterminated quoted string in SQL batch");
    FAILS("SELECT `a", KL_E_BATCH_PARSE, "Unterminated quoted string in SQL batch");
    FAILS("SELECT $x$ $y$", KL_E_BATCH_PARSE, "Unterminated quoted string in SQL batch");
    FAILS("SELECT E'a\\'", KL_E_BATCH_PARSE, "Unterminated quoted string in SQL batch");
    FAILS("SELECT /* /* */", KL_E_BATCH_PARSE, "Unterminated block comment in SQL batch");
    assert_int_equal(err.position, 8);
    FAILS("SELECT '\0'", KL_E_INVALID_SQL, "NUL");
    FAILS("SELECT '\xff'", KL_E_INVALID_SQL, "UTF-8");
    size_t n = 1048577;
    char *big = malloc(n);
    memset(big, ' ', n);
    fails(big, n, KL_E_INVALID_SQL, "SQL query too long: 1048577 bytes (maximum 1048576 bytes)");
    fails(big, n - 1, KL_E_EMPTY_SQL, "");
    for (size_t i = 0; i < n - 1; i++) {
        big[i] = i % 2 ? ';' : 'x';
    }
    fails(big, KL_SQL_MAX_STATEMENTS * 2 + 2, KL_E_BATCH_PARSE, "too many statements");
    struct kl_stmt_text *list;
    size_t count;
    assert_int_equal(kl_sql_split(kl_slice(big, KL_SQL_MAX_STATEMENTS * 2), &arena, &list, &count, &err), KL_OK);
    assert_int_equal(count, KL_SQL_MAX_STATEMENTS);
    free(big);
}

/* Appends the statements of `sql` as splits() expects them, by reading every token. Returns false if a quote or a
 * comment is unterminated. */
static bool split_by_tokens(const char *sql, struct kl_buf *out) {
    struct kl_lexer lexer;
    struct kl_tok t;
    const char *first = NULL, *last = NULL;
    kl_sql__scan_init(&lexer, kl_slice_str(sql));
    do {
        kl_sql__scan(&lexer, &t);
        if (t.kind == KL_TOK_BAD && t.flags & (KL_TOK_OPEN_COMMENT | KL_TOK_OPEN_QUOTE)) {
            return false;
        }
        if (t.kind != KL_TOK_END && t.punct != ';') {
            first = first != NULL ? first : t.text.ptr;
            last = t.text.ptr + t.text.len;
        } else if (first != NULL) {
            kl_buf_printf(out, "%s%.*s", out->len > 0 ? "|" : "", (int)(last - first), first);
            first = NULL;
        }
    } while (t.kind != KL_TOK_END);
    kl_buf_u8(out, 0);
    return true;
}

/* Checks that skipping text does not change the statements, for random sequences of the bytes that affect tokens. */
static void same_as_tokens(void **state) {
    static const char *const pieces[] = {" ", " ", "\n", ";", ",", "(", "'", "'", "\"", "`", "\\", "$", "$a$", "$1",
        "-", "/", "*", "/*", "*/", "+", ".", ":", "1", "e", "x", "U&", "a"};
    uint64_t random = 1;
    for (int i = 0; i < 100000; i++) {
        kl_auto_buf sql = {0};
        kl_auto_buf want = {0};
        kl_buf_puts(&sql, "s ");
        for (int k = 0; k < i % 14; k++) {
            random = random * 6364136223846793005u + 1442695040888963407u;
            kl_buf_puts(&sql, pieces[(random >> 33) % KL_LEN(pieces)]);
        }
        kl_buf_u8(&sql, 0);
        if (split_by_tokens(sql.data, &want)) {
            splits(sql.data, want.data);
        } else {
            fails(sql.data, sql.len - 1, KL_E_BATCH_PARSE, "Unterminated");
        }
    }
}

/* Checks that the text between two special bytes is skipped at once, and that a text without separators is not
 * searched again for each token. */
static void skips_plain_text(void **state) {
    const char *sql = " t SET a = a - $1 / 2.5 WHERE b.c IN ($2,$3) AND d = x+E'y'";
    struct kl_lexer lexer;
    kl_sql__scan_init(&lexer, kl_slice_str(sql));
    assert_string_equal(kl_sql__scan_plain(&lexer, NULL), " x+E'y'");
    assert_string_equal(lexer.cur, "x+E'y'");

    kl_sql__scan_init(&lexer, KL_S("+a+b c"));
    assert_null(kl_sql__scan_plain(&lexer, NULL));
}

static int setup(void **state) {
    kl_arena_init(&arena, 0);
    return 0;
}
static int teardown(void **state) {
    kl_arena_deinit(&arena);
    return 0;
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(statements), cmocka_unit_test(same_as_tokens),
        cmocka_unit_test(skips_plain_text), cmocka_unit_test(invalid_input_is_rejected)};
    return cmocka_run_group_tests(tests, setup, teardown);
}
