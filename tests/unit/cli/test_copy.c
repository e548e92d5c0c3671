/* Tests reading rows from import files that arrive in pieces of random size, as well as column type inference and the
 * parsing of table arguments. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "cli/copy/internal.h"
#include "copy/internal.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#define COLUMNS 3
#define ROWS 400

/* ---- a pipe that delivers a file in pieces ---- */

struct feed {
    int fd;
    struct kl_slice text;
};

static void *run_feed(void *arg) {
    struct feed *f = arg;
    for (size_t at = 0; at < f->text.len;) {
        size_t piece = 1 + kl_random_below(97), n = KL_MIN(piece, f->text.len - at);
        assert_int_equal(write(f->fd, f->text.ptr + at, n), (ssize_t)n);
        at += n;
    }
    close(f->fd);
    return NULL;
}

struct piped_file {
    struct kl_copy_file file;
    struct kl_copy_reader reader;
    struct kl_copy_columns names;
    struct feed feed;
    pthread_t thread;
    int fd;
    char path[32]; /* `file` borrows it */
};

static void open_text(struct piped_file *o, struct kl_slice text, enum kl_copy_format format) {
    int ends[2];
    struct kl_err err;
    *o = (struct piped_file){0};
    assert_int_equal(pipe(ends), 0);
    o->fd = ends[0];
    o->feed = (struct feed){ends[1], text};
    pthread_create(&o->thread, NULL, run_feed, &o->feed);
    snprintf(o->path, sizeof(o->path), "/dev/fd/%d", ends[0]);
    assert_int_equal(kl_copy__open(o->path, NULL, &o->file, &err), KL_OK);
    kl_copy_reader_init(&o->reader, &o->file.in, format);
    o->reader.names = &o->names;
}

static void close_text(struct piped_file *o) {
    pthread_join(o->thread, NULL);
    kl_copy_reader_deinit(&o->reader);
    kl_copy__close(&o->file);
    kl_copy_columns_free(&o->names);
    close(o->fd);
}

/* ---- CSV ---- */

/* Returns a random cell made of CSV special characters and a few ordinary ones. */
static struct kl_slice random_cell(struct kl_arena *arena) {
    static const char characters[] = "\"\",,\n\r\t;| ab'\\";
    size_t n = kl_random_below(8);
    char *text = kl_arena_alloc(arena, n + 1);
    for (size_t i = 0; i < n; i++) {
        text[i] = characters[kl_random_below(sizeof(characters) - 1)];
    }
    return kl_slice(text, n);
}

/* Checks that random cells, including NULLs, survive being written as CSV and read back. */
static void test_csv_round_trip(void **state) {
    struct kl_arena arena;
    struct kl_buf text = {0};
    struct piped_file o;
    struct kl_copy_row row;
    struct kl_err err;
    struct kl_slice cells[ROWS][COLUMNS];
    kl_arena_init(&arena, 0);
    kl_buf_puts(&text, "\xef\xbb\xbf"
                       "a,b,c\r\n");
    for (size_t r = 0; r < ROWS; r++) {
        for (size_t c = 0; c < COLUMNS; c++) {
            bool null = kl_random_below(5) == 0;
            cells[r][c] = null ? KL_SLICE_NONE : random_cell(&arena);
            kl_buf_puts(&text, c > 0 ? "," : "");
            if (!null) {
                kl_cli__csv_value(&text, cells[r][c], ',', '"', "");
            }
        }
        if (r + 1 < ROWS) {
            kl_buf_puts(&text, r % 2 ? "\r\n" : "\n");
        }
    }
    open_text(&o, kl_buf_view(&text), KL_COPY_CSV);
    assert_int_equal(kl_copy_csv_header(&o.reader, &(struct kl_slice){0}, &err), KL_OK);
    assert_int_equal(o.names.n, COLUMNS);
    for (size_t r = 0; r < ROWS; r++) {
        assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_OK);
        assert_null(row.fault);
        for (size_t c = 0; c < COLUMNS; c++) {
            assert_int_equal(row.cells[c].kind == KL_COPY_NULL, cells[r][c].ptr == NULL);
            assert_true(row.cells[c].kind == KL_COPY_NULL || kl_slice_eq(row.cells[c].text, cells[r][c]));
        }
    }
    assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_E_END);
    close_text(&o);
    kl_buf_deinit(&text);
    kl_arena_deinit(&arena);
}

/* ---- line ends and encodings ---- */

/* Reads `text` as rows of two columns, and compares them with `expected`, which has "line: cell|cell;" for each row. */
static void read_pairs(struct kl_slice text, enum kl_copy_format format, const char *expected) {
    struct piped_file o;
    struct kl_copy_row row;
    struct kl_err err;
    struct kl_buf found = {0};
    open_text(&o, text, format);
    kl_copy_add_column(&o.names, KL_S("a"), KL_TYPE(TEXT), false);
    kl_copy_add_column(&o.names, KL_S("b"), KL_TYPE(TEXT), false);
    while (kl_copy_next(&o.reader, &row, &err) == KL_OK) {
        kl_buf_printf(&found, "%llu: ", (unsigned long long)row.line);
        if (row.fault == NULL) {
            kl_buf_printf(&found, "%.*s|%.*s;", KL_FMT(row.cells[0].text), KL_FMT(row.cells[1].text));
        } else {
            kl_buf_puts(&found, "bad;");
        }
    }
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expected);
    kl_buf_deinit(&found);
    close_text(&o);
}

/* Checks CR, LF and CRLF line endings in each format, including quoted and escaped ones. */
static void test_line_ends(void **state) {
    static const struct {
        enum kl_copy_format format;
        const char *text, *expected;
    } cases[] = {
        {KL_COPY_CSV, "1,a\r2,b\r", "1: 1|a;2: 2|b;"},
        {KL_COPY_CSV, "1,\"a\nb\"\r2,\"c\rd\"", "1: 1|a\nb;2: 2|c\rd;"},
        {KL_COPY_CSV, "1,\"a\rb\"\n2,c\r\n", "1: 1|a\rb;2: 2|c;"},
        {KL_COPY_TSV, "1\ta\r2\tb", "1: 1|a;2: 2|b;"},
        {KL_COPY_TEXT, "1\ta\r2\tb\r", "1: 1|a;2: 2|b;"},
        {KL_COPY_TEXT, "1\ttwo\\\nlines\n2\tb\n", "1: 1|two\nlines;3: 2|b;"},
        /* the backslash is itself escaped, so it does not escape the newline */
        {KL_COPY_TEXT, "1\ta\\\\\n2\tb\\\r\n", "1: 1|a\\;2: 2|b\r;"},
        {KL_COPY_TEXT, "1\tof\r\\\nWindows\n", "1: 1|of\r\nWindows;"},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        read_pairs(kl_slice_str(cases[i].text), cases[i].format, cases[i].expected);
    }
}

/* Checks that a quote in TSV is special only if it encloses a whole field. */
static void test_loose_quotes(void **state) {
    static const char *const cases[][2] = {
        {"1\t27\" wide\n2\t32\" wide\n", "1: 1|27\" wide;2: 2|32\" wide;"},
        {"1\t\"No\" she said\n\"2\"\t\"a\t\"\"b\"\"\nc\"\r\n", "1: 1|\"No\" she said;2: 2|a\t\"b\"\nc;"},
        {"1\t\"open\n2\t27\" wide\n", "1: bad;2: 2|27\" wide;"},
        {"1\t\"a \\\"b\\\" c\"\n2\t\"\"", "1: bad;2: 2|;"},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        read_pairs(kl_slice_str(cases[i][0]), KL_COPY_TSV, cases[i][1]);
    }
}

static void test_utf16(void **state) {
    static const char text[] = "\xff\xfe"
                               "1\0\t\0\xfc\0\r\0\n\0"
                               "2\0\t\0\x3d\xd8\x00\xde\n\0";
    read_pairs(kl_slice(text, sizeof(text) - 1), KL_COPY_TSV, "1: 1|\xc3\xbc;2: 2|\xf0\x9f\x98\x80;");
}

/* Checks the conversion of several encodings to UTF-8, one byte at a time, and that unknown encodings are rejected. */
static void test_encodings(void **state) {
    static const struct {
        const char *name, *text, *expected;
    } cases[] = {{"WIN1252", "M\xfcller \x80", "Müller €"}, {"windows-1252", "\xfc", "ü"}, {"latin1", "\xfc", "ü"},
        {"Win-1251", "\xff\x81", "яЃ"}, {"EUC_JP", "\xa5\xab\xa5\xca", "カナ"}, {"utf-8", "ü", "ü"},
        {"WIN1252", "a\x81z", "a\xffz"}, /* 0x81 is not a character in WIN1252 */
        {"SJIS", "\x83", ""}};           /* an incomplete multibyte character produces no output yet */
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        const char *encoding;
        struct kl_err err;
        struct kl_copy_input in = {.line = 1};
        assert_int_equal(kl_copy_encoding(kl_slice_str(cases[i].name), &encoding, &err), KL_OK);
        assert_int_equal(kl_copy_decode_from(&in, encoding, &err), KL_OK);
        for (const char *at = cases[i].text; *at != '\0'; at++) {
            kl_copy_add(&in, kl_slice(at, 1));
        }
        assert_true(kl_slice_eq_str(kl_slice(in.data != NULL ? in.data : "", in.len), cases[i].expected));
        kl_copy_input_deinit(&in);
    }
    const char *none;
    struct kl_err err;
    assert_int_equal(kl_copy_encoding(KL_S("WIN12520"), &none, &err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_copy_encoding(KL_S("UTF-8//IGNORE"), &none, &err), KL_E_INVALID_INPUT);
}

/* ---- JSON ---- */

/* Reads JSON objects from `text`, and compares them with `expected`, which has "line: key=value ...|" for each row. An
 * absent value is shown as "-". */
static void read_objects(const char *text, enum kl_copy_format format, const char *expected) {
    struct piped_file o;
    struct kl_copy_row row;
    struct kl_err err;
    struct kl_buf found = {0};
    open_text(&o, kl_slice_str(text), format);
    o.reader.discovers_columns = true;
    enum kl_rc rc;
    while ((rc = kl_copy_next(&o.reader, &row, &err)) == KL_OK) {
        kl_buf_printf(&found, "%llu:", (unsigned long long)row.line);
        for (size_t i = 0; row.fault == NULL && i < o.names.n; i++) {
            struct kl_slice cell = row.cells[i].text;
            if (row.cells[i].kind == KL_COPY_NULL) {
                cell = KL_S("NULL");
            } else if (row.cells[i].kind == KL_COPY_ABSENT) {
                cell = KL_S("-");
            }
            kl_buf_printf(&found, " %s=%.*s", o.names.all[i].name, KL_FMT(cell));
        }
        kl_buf_puts(&found, row.fault != NULL ? " bad|" : "|");
    }
    kl_buf_puts(&found, rc != KL_E_END ? "error" : "");
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expected);
    kl_buf_deinit(&found);
    close_text(&o);
}

static void test_json(void **state) {
    read_objects("{\"a\":1}\n\n{\"b\":\"}\\\"{\",\"a\":null}\r\n{\"a\":\n{\"a\":[1,2]}", KL_COPY_JSONL,
        "1: a=1|3: a=NULL b=}\"{|4: bad|5: a=[1,2] b=-|");
    read_objects("[{\"a\":\n1},{\"a\":{\"x\":[\"]\"]}}\n,\n{\"a\":12345678901234567890.123}]", KL_COPY_JSON,
        "1: a=1|2: a={\"x\":[\"]\"]}|4: a=12345678901234567890.123|");
    read_objects("{\"a\":1}{\"a\":2} {\"a\":3", KL_COPY_JSON, "1: a=1|1: a=2|error");
    read_objects("[{\"a\":1},\n", KL_COPY_JSON, "1: a=1|error");
    read_objects("[{\"a\":1,\"b\":\n{\"a\":2}\n", KL_COPY_JSON, "error");
    read_objects("[[{\"a\":1}],7,\"}\",{\"a\":2}]", KL_COPY_JSON, "1: bad|1: bad|1: bad|1: a=2|");
    read_objects("[\"a\":1,\"b\":{\"a\":2}}]", KL_COPY_JSON, "1: bad|error");
    read_objects("[]", KL_COPY_JSON, "");
}

/* ---- type inference ---- */

static uint8_t infer_type(enum kl_copy_kind kind, bool json, int n, const char *const *texts) {
    struct kl_type type = KL_TYPE(NULL);
    for (int i = 0; i < n; i++) {
        type = kl_copy__guess_type(type, &(struct kl_copy_cell){kind, kl_slice_str(texts[i])}, json);
    }
    return type.id;
}
#define INFER(...)                                                                                                     \
    infer_type(                                                                                                        \
        KL_COPY_PLAIN, false, sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *), (const char *[]){__VA_ARGS__})

/* Checks that a row with too many values is rejected, which bounds its memory, and that the next row is still read. */
static void test_wide_rows(void **state) {
    static const enum kl_copy_format formats[] = {KL_COPY_CSV, KL_COPY_CSV, KL_COPY_TSV, KL_COPY_TEXT};
    for (size_t i = 0; i < KL_LEN(formats); i++) {
        struct kl_buf text = {0};
        struct piped_file o;
        struct kl_copy_row row;
        struct kl_err err;
        kl_buf_puts(&text, i == 1 ? "\"a\"" : "");
        for (size_t k = 0; k < 5 * KL_COPY_CELLS_MAX; k++) {
            kl_buf_putc(&text, formats[i] == KL_COPY_CSV ? ',' : '\t');
        }
        kl_buf_puts(&text, "\nb\n");
        open_text(&o, kl_buf_view(&text), formats[i]);
        o.reader.delimiter = formats[i] == KL_COPY_CSV ? ',' : '\t';
        kl_copy_add_column(&o.names, KL_S("a"), KL_TYPE(TEXT), false);
        assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_OK);
        assert_string_equal(row.fault, "row has more than 10000 values");
        assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_OK);
        assert_null(row.fault);
        assert_true(kl_slice_eq_str(row.cells[0].text, "b"));
        close_text(&o);
        kl_buf_deinit(&text);
    }
}

/* Checks that JSON keys are normalized to column names, regardless of their order, case and punctuation. */
static void test_json_key_names(void **state) {
    static const char text[] =
        "{\"Order Date\":1,\"b\":2}\n{\"b\":2,\"order_date\":1}\n{\"?\":3,\"B\":2,\"ORDER-date\":1}\n";
    struct piped_file o;
    struct kl_copy_row row;
    struct kl_err err;
    open_text(&o, KL_S(text), KL_COPY_JSONL);
    kl_copy_add_column(&o.names, KL_S("column_1"), KL_TYPE(INT), false);
    kl_copy_add_column(&o.names, KL_S("b"), KL_TYPE(INT), false);
    kl_copy_add_column(&o.names, KL_S("order_date"), KL_TYPE(INT), false);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_OK);
        assert_null(row.fault);
        assert_int_equal(row.cells[0].kind, i == 2 ? KL_COPY_PLAIN : KL_COPY_ABSENT);
        assert_true(kl_slice_eq_str(row.cells[1].text, "2"));
        assert_true(kl_slice_eq_str(row.cells[2].text, "1"));
    }
    close_text(&o);
}

/* Checks that a BYTES column accepts the same JSON forms as INSERT does. Any other value rejects the whole row instead
 * of being read partially. */
static void test_json_bytes_values(void **state) {
    static const char text[] = "{\"a\":[1,255]}\n{\"a\":[]}\n{\"a\":{\"type\":\"Buffer\",\"data\":[2]}}\n"
                               "{\"a\":{\"0\":3}}\n{\"a\":\"\\\\x04\"}\n"
                               "{\"a\":[1,256]}\n{\"a\":[1,\"2\"]}\n{\"a\":{\"b\":1}}\n";
    static const char *const expected[] = {"\\x01ff", "\\x", "\\x02", "\\x03", "\\x04", NULL, NULL, NULL};
    struct piped_file o;
    struct kl_copy_row row;
    struct kl_err err;
    open_text(&o, KL_S(text), KL_COPY_JSONL);
    kl_copy_add_column(&o.names, KL_S("a"), KL_TYPE(BYTES), false);
    for (size_t i = 0; i < KL_LEN(expected); i++) {
        assert_int_equal(kl_copy_next(&o.reader, &row, &err), KL_OK);
        assert_int_equal(row.fault == NULL, expected[i] != NULL);
        assert_true(expected[i] == NULL || kl_slice_eq_str(row.cells[0].text, expected[i]));
    }
    close_text(&o);
}

/* Checks the column type that is inferred from sample values. */
static void test_types(void **state) {
    assert_int_equal(INFER("1", "-9223372036854775808"), KL_T_BIGINT);
    /* too large for BIGINT, and DOUBLE would lose digits */
    assert_int_equal(INFER("1", "9223372036854775808"), KL_T_TEXT);
    assert_int_equal(INFER("1", "1.5", "-2e-3"), KL_T_DOUBLE);
    assert_int_equal(INFER("0.1234567890123456"), KL_T_TEXT);
    assert_int_equal(INFER("0", "0.5"), KL_T_DOUBLE);
    assert_int_equal(INFER("9007199254740993", "1", "0.5"), KL_T_TEXT);
    assert_int_equal(INFER("0.5", "9007199254740993"), KL_T_TEXT);
    assert_int_equal(INFER("1.2345e-320"), KL_T_TEXT);
    assert_int_equal(INFER("2026-01-31 10:00:00.123456789"), KL_T_TEXT);
    assert_int_equal(INFER("007"), KL_T_TEXT);
    assert_int_equal(INFER("+49"), KL_T_TEXT);
    assert_int_equal(INFER("-"), KL_T_TEXT);
    assert_int_equal(INFER("true", "False"), KL_T_BOOLEAN);
    assert_int_equal(INFER("t", "f"), KL_T_BOOLEAN); /* the boolean spelling that PostgreSQL writes */
    assert_int_equal(INFER("f", "m"), KL_T_TEXT);
    assert_int_equal(INFER("true", "1"), KL_T_TEXT);
    assert_int_equal(INFER("2026-01-31"), KL_T_DATE);
    assert_int_equal(INFER("2026-02-31"), KL_T_TEXT);
    assert_int_equal(INFER("2026-01-31 10:00"), KL_T_TIMESTAMP);
    assert_int_equal(INFER("2026-01-31", "2026-01-31 10:00", "2026-02-01"), KL_T_TIMESTAMP);
    assert_int_equal(INFER("2026-01-31T10:00:00Z"), KL_T_DATETIME);
    assert_int_equal(INFER("[1]", "{}"), KL_T_JSON);
    assert_int_equal(INFER("[1"), KL_T_TEXT);
    const char *number = "12";
    assert_int_equal(infer_type(KL_COPY_QUOTED, true, 1, &number), KL_T_TEXT);
    assert_int_equal(infer_type(KL_COPY_QUOTED, false, 1, &number), KL_T_BIGINT);
}

/* ---- table arguments ---- */

/* Parses a table argument and compares it with `expected`, which is "table|column|...|rest", or empty for an error. */
static void expect_table(const char *text, const char *expected) {
    struct kl_slice name, rest;
    struct kl_copy_columns list = {0};
    struct kl_buf found = {0};
    struct kl_err err;
    if (kl_copy__table_parse(kl_slice_str(text), &name, &list, &rest, &err) == KL_OK) {
        kl_buf_printf(&found, "%.*s", KL_FMT(name));
        for (size_t i = 0; i < list.n; i++) {
            kl_buf_printf(&found, "|%s", list.all[i].name);
        }
        kl_buf_printf(&found, "|%.*s", KL_FMT(rest));
    }
    kl_buf_putc(&found, '\0');
    assert_string_equal(found.data, expected);
    kl_buf_deinit(&found);
    kl_copy_columns_free(&list);
}

static void test_tables(void **state) {
    expect_table(" chat.messages ", "chat.messages|");
    expect_table("t(A, \"B c\" ,\"d\"\"e\")", "t|a|B c|d\"e|");
    expect_table("\"a (b\".t WHERE x > 1", "\"a (b\".t|WHERE x > 1");
    expect_table("t (a) WHERE (b)", "t|a|WHERE (b)");
    expect_table("t (a", "");
    expect_table("t ()", "");
    expect_table("t (a b)", "");
}

/* Puts every byte at every position of values that are shorter and longer than one step of the search. */
static void test_text_escapes(void **state) {
    static const char signs[] = "\b\f\n\r\t\v\\,", names[] = "bfnrtv\\,";
    for (size_t len = 1; len <= 40; len++) {
        for (size_t i = 0; i < len * 256; i++) {
            char text[40], escaped[80];
            size_t at = i / 256;
            memset(text, 'x', len);
            text[at] = (char)i;
            const char *sign = memchr(signs, text[at], strlen(signs));
            struct kl_buf out = kl_buf_on(escaped, sizeof(escaped));
            kl_copy_put_text(&out, kl_slice(text, len), ',');
            assert_int_equal(out.len, len + (sign != NULL));
            assert_int_equal(escaped[at], sign != NULL ? '\\' : text[at]);
            assert_true(sign == NULL || escaped[at + 1] == names[sign - signs]);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_csv_round_trip),
        cmocka_unit_test(test_text_escapes),
        cmocka_unit_test(test_line_ends),
        cmocka_unit_test(test_loose_quotes),
        cmocka_unit_test(test_utf16),
        cmocka_unit_test(test_encodings),
        cmocka_unit_test(test_json),
        cmocka_unit_test(test_wide_rows),
        cmocka_unit_test(test_json_key_names),
        cmocka_unit_test(test_json_bytes_values),
        cmocka_unit_test(test_types),
        cmocka_unit_test(test_tables),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
