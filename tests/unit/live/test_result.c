/* Tests the diff between two results of a live query: the exact change messages, and that a client can maintain a
 * correct copy from them alone. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/fault.h"
#include "live/result.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define MAX_COLS 6
#define BYTES ((size_t)64 << 20)

/* ---- test results, whose cells are NULL, integers (if they start with a digit) or text ---- */

struct table {
    size_t n_cols, n;
    const char *cells[20000][MAX_COLS];
};
static const char *const names[MAX_COLS] = {"a", "b", "c", "d", "e", "f"};

/* The layout of the result that new_result has returned last. */
static struct kl_live_layout layout;

static void put_row(const struct kl_live__rows *v, size_t i, struct kl_buf *out) {
    kl_live__put_row(v->schema, kl_live__rows_get(v, i), out);
}

static struct kl_live__result *new_result(const uint16_t *key, size_t n_key, size_t max_bytes) {
    layout = (struct kl_live_layout){.key = key, .n_key = n_key};
    return kl_live__result_new(max_bytes, NULL);
}

/* Starts a run that selects all of its columns. */
static enum kl_rc begin(struct kl_live__result *r, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    const struct kl_live_order by_position = {.column = (uint16_t)n};
    struct kl_sink *s = kl_live__result_sink(r);
    layout.n_selected = layout.n_sent = n;
    kl_live__result_configure(r, &layout, &by_position, layout.has_positions, false);
    return s->begin(s, cols, n, err);
}

/* Ends a run without rows, and returns its columns. */
static const struct kl_live__schema *adopt_schema(struct kl_live__result *r) {
    kl_live__result_sink(r)->end(kl_live__result_sink(r), 0);
    kl_live__result_adopt(r);
    return kl_live__result_rows(r)->schema;
}

/* Sends the rows of `t` to the sink of `r` as one run of the query. Returns the sink's first error, or KL_OK. */
static enum kl_rc feed(struct kl_live__result *r, const struct table *t, struct kl_err *err) {
    struct kl_sink *s = kl_live__result_sink(r);
    struct kl_sink_col cols[MAX_COLS] = {0};
    for (size_t i = 0; i < t->n_cols; i++) {
        cols[i] = (struct kl_sink_col){.name = kl_slice_str(names[i]), .type = KL_TYPE(TEXT)};
    }
    enum kl_rc rc = begin(r, cols, t->n_cols, err);
    for (size_t i = 0; rc == KL_OK && i < t->n; i++) {
        struct kl_val vals[MAX_COLS];
        for (size_t c = 0; c < t->n_cols; c++) {
            const char *cell = t->cells[i][c];
            if (!cell) {
                vals[c] = kl_val_null(KL_T_TEXT);
            } else if (cell[0] >= '0' && cell[0] <= '9') {
                vals[c] = kl_val_int(KL_T_INT, atoi(cell));
            } else {
                vals[c] = kl_val_text(kl_slice_str(cell));
            }
        }
        rc = s->row(s, vals, err);
    }
    if (rc == KL_OK) {
        s->end(s, t->n);
    }
    return rc;
}

static void store_run(struct kl_live__result *r, const struct table *t) {
    struct kl_err err;
    if (feed(r, t, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
}

/* Parses a string such as "1 x;2 y" into a table. Semicolons separate rows, spaces separate cells, and "-" is NULL. The
 * result is static and is overwritten by the fourth call after this one. */
static struct table *table(const char *text) {
    static struct table tables[4];
    static char buffers[4][1000];
    static size_t at;
    struct table *t = &tables[at % 4];
    char *buffer = buffers[at++ % 4], *row, *rows = buffer, *cell;
    snprintf(buffer, sizeof(buffers[0]), "%s", text);
    t->n = t->n_cols = 0;
    while ((row = strsep(&rows, ";")) != NULL && row[0]) {
        t->n_cols = 0;
        while ((cell = strsep(&row, " ")) != NULL) {
            t->cells[t->n][t->n_cols++] = strcmp(cell, "-") == 0 ? NULL : cell;
        }
        t->n++;
    }
    return t;
}

/* ---- exact messages ---- */

static void to_text(void *ctx, struct kl_slice body) {
    kl_buf_slice(ctx, body);
    kl_buf_putc(ctx, '\n');
}

static void check_diff(const uint16_t *key, size_t n_key, const char *was, const char *is, const char *want) {
    struct kl_live__result *r = new_result(key, n_key, BYTES);
    struct kl_buf out = {0};
    struct kl_err err;
    struct table *old = table(was), *new_ = table(is);
    old->n_cols = new_->n_cols = KL_MAX(old->n_cols, new_->n_cols);
    store_run(r, old);
    kl_live__result_adopt(r);
    store_run(r, new_);
    assert_int_equal(kl_live__result_diff(r, to_text, &out, &err), KL_OK);
    kl_buf_u8(&out, 0);
    assert_string_equal(out.data, want);
    kl_buf_deinit(&out);
    kl_live__result_free(r);
}

/* Checks the exact change messages for pairs of results, with and without a row key. */
static void messages(void **state) {
    static const uint16_t first[] = {0}, both[] = {2, 0};
    (void)state;
    check_diff(NULL, 0, "1 x;2 -", "1 x;2 -", "");
    check_diff(first, 1, "1 x;2 y;3 z", "1 x;2 Y;4 z",
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":3,\"b\":\"z\"}]}\n"
        "{\"change_type\":\"update\",\"rows\":[{\"a\":2,\"b\":\"Y\"}],\"old_values\":[{\"a\":2,"
        "\"b\":\"y\"}]}\n"
        "{\"change_type\":\"insert\",\"rows\":[{\"a\":4,\"b\":\"z\"}]}\n");
    check_diff(first, 1, "1 x", "2 x",
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":1,\"b\":\"x\"}]}\n"
        "{\"change_type\":\"insert\",\"rows\":[{\"a\":2,\"b\":\"x\"}]}\n");
    check_diff(both, 2, "1 x 1;1 y 2", "1 y 3;1 z 1",
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":1,\"b\":\"y\",\"c\":2}]}\n"
        "{\"change_type\":\"update\",\"rows\":[{\"a\":1,\"b\":\"z\",\"c\":1}],\"old_values\":[{"
        "\"a\":1,\"b\":\"x\",\"c\":1}]}\n"
        "{\"change_type\":\"insert\",\"rows\":[{\"a\":1,\"b\":\"y\",\"c\":3}]}\n");
    /* the result of SELECT count(*) changes */
    check_diff(NULL, 0, "5", "6", "{\"change_type\":\"update\",\"rows\":[{\"a\":6}],\"old_values\":[{\"a\":5}]}\n");
    /* GROUP BY on one column, then on two: each changed group is sent as one update */
    check_diff(NULL, 0, "x 1;y 2;z 3", "z 4;y 2;x 2",
        "{\"change_type\":\"update\",\"rows\":[{\"a\":\"z\",\"b\":4}],\"old_values\":[{\"a\":\"z\","
        "\"b\":3}]}\n"
        "{\"change_type\":\"update\",\"rows\":[{\"a\":\"x\",\"b\":2}],\"old_values\":[{\"a\":\"x\","
        "\"b\":1}]}\n");
    check_diff(NULL, 0, "x p 1;x q 2", "x p 2;x q 3",
        "{\"change_type\":\"update\",\"rows\":[{\"a\":\"x\",\"b\":\"p\",\"c\":2}],\"old_values\":[{"
        "\"a\":\"x\",\"b\":\"p\",\"c\":1}]}\n"
        "{\"change_type\":\"update\",\"rows\":[{\"a\":\"x\",\"b\":\"q\",\"c\":3}],\"old_values\":[{"
        "\"a\":\"x\",\"b\":\"q\",\"c\":2}]}\n");
    /* SELECT DISTINCT: rows are deleted and inserted, not updated */
    check_diff(NULL, 0, "x;y;z", "v;w;z",
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":\"x\"}]}\n"
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":\"y\"}]}\n"
        "{\"change_type\":\"insert\",\"rows\":[{\"a\":\"v\"}]}\n"
        "{\"change_type\":\"insert\",\"rows\":[{\"a\":\"w\"}]}\n");
    /* UNION ALL: one of three equal rows is removed */
    check_diff(NULL, 0, "x;y;x;x", "x;x;y", "{\"change_type\":\"delete\",\"old_values\":[{\"a\":\"x\"}]}\n");
    check_diff(NULL, 0, "", "x", "{\"change_type\":\"insert\",\"rows\":[{\"a\":\"x\"}]}\n");
    check_diff(NULL, 0, "-", "", "{\"change_type\":\"delete\",\"old_values\":[{\"a\":null}]}\n");
}

static void ignore(void *ctx, struct kl_slice body) {
    (void)body;
    ++*(size_t *)ctx;
}

/* Checks that duplicate column names get a numeric suffix, and that types and flags are preserved. */
static void columns(void **state) {
    static const char *const input[] = {"id", "id", "id_2", "x", "id"};
    static const char *const want[] = {"id", "id_2", "id_2_2", "x", "id_3"};
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    struct kl_sink_col cols[5] = {0};
    struct kl_err err;
    (void)state;
    for (size_t i = 0; i < 5; i++) {
        cols[i] = (struct kl_sink_col){.name = kl_slice_str(input[i]), .type = KL_TYPE(INT), .flags = KL_COL_NOT_NULL};
    }
    assert_int_equal(begin(r, cols, 5, &err), KL_OK);
    const struct kl_live__schema *schema = adopt_schema(r);
    const struct kl_sink_col *stored = schema->cols;
    assert_int_equal(schema->n_cols, 5);
    for (size_t i = 0; i < 5; i++) {
        assert_true(kl_slice_eq_str(stored[i].name, want[i]));
        assert_int_equal(stored[i].type.id, KL_T_INT);
        assert_int_equal(stored[i].flags, KL_COL_NOT_NULL);
    }
    kl_live__result_free(r);
    kl_live__result_free(NULL);
}

/* Checks that numbering many equal names takes linear time. */
static void many_equal_names(void **state) {
    static struct kl_sink_col cols[30000];
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    for (size_t i = 0; i < KL_LEN(cols); i++) {
        cols[i] = (struct kl_sink_col){.name = KL_S("x"), .type = KL_TYPE(INT)};
    }
    assert_int_equal(begin(r, cols, KL_LEN(cols), NULL), KL_OK);
    assert_true(kl_slice_eq_str(adopt_schema(r)->cols[KL_LEN(cols) - 1].name, "x_30000"));
    kl_live__result_free(r);
}

/* Checks that the old result is discarded when the columns change, as after ALTER TABLE, so that clients need all rows
 * again. */
static void columns_change(void **state) {
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    struct kl_err err;
    size_t n_changes = 0;
    (void)state;
    store_run(r, table("x 1;y 2"));
    assert_true(kl_live__result_renewed(r));
    kl_live__result_adopt(r);
    store_run(r, table("x 1;y 3"));
    assert_false(kl_live__result_renewed(r));
    assert_int_equal(kl_live__result_diff(r, ignore, &n_changes, &err), KL_OK);
    assert_int_equal(n_changes, 1);
    store_run(r, table("x 1 -;y 3 -"));
    assert_true(kl_live__result_renewed(r));
    assert_null(kl_live__result_rows(r));
    /* All rows must be sent again, because the previous run was never adopted as the current result. */
    store_run(r, table("x 1 -"));
    assert_true(kl_live__result_renewed(r));
    kl_live__result_adopt(r);
    assert_int_equal(kl_live__result_rows(r)->n, 1);
    kl_live__result_free(r);
}

static void assert_rows(const struct kl_live__rows *v, const char *expected) {
    kl_auto_buf out = {0};
    for (size_t i = 0; i < v->n; i++) {
        put_row(v, i, &out);
    }
    assert_true(kl_slice_eq_str(kl_buf_view(&out), expected));
}

/* Runs a query that keeps all rows, and adds one. */
static void append_row(struct kl_live__result *r, const char *text) {
    const struct kl_sink_col col = {.name = KL_S("a"), .type = KL_TYPE(TEXT)};
    const struct kl_val value = kl_val_text(kl_slice_str(text));
    struct kl_sink *s = kl_live__result_sink(r);
    size_t n_changes = 0;
    assert_int_equal(begin(r, &col, 1, NULL), KL_OK);
    for (size_t i = 0; i < kl_live__result_rows(r)->n; i++) {
        assert_int_equal(kl_live__result_keep(r, i, NULL), KL_OK);
    }
    assert_int_equal(s->row(s, &value, NULL), KL_OK);
    s->end(s, 0);
    assert_int_equal(kl_live__result_diff(r, ignore, &n_changes, NULL), KL_OK);
    assert_int_equal(n_changes, 1);
}

/* Checks that a version never changes, even if two results continue from it while its block has free space. */
static void versions_are_immutable(void **state) {
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    store_run(r, table("abcdefghijklmnopqrstuvwxyz"));
    kl_live__result_adopt(r);
    append_row(r, "x");
    struct kl_live__rows *base = kl_live__rows_ref(kl_live__result_rows(r));
    struct kl_live__result *other = kl_live__result_new(BYTES, kl_live__rows_ref(base));

    append_row(r, "y");
    append_row(other, "z");
    assert_ptr_equal(kl_live__result_rows(r)->block, base->block);
#define BASE "{\"a\":\"abcdefghijklmnopqrstuvwxyz\"}{\"a\":\"x\"}"
    assert_rows(kl_live__result_rows(r), BASE "{\"a\":\"y\"}");
    assert_rows(kl_live__result_rows(other), BASE "{\"a\":\"z\"}");
    kl_live__result_free(r);
    kl_live__result_free(other);
    assert_rows(base, BASE);
    kl_live__rows_unref(base);
}

/* Checks that a run that exceeds the memory limit fails without affecting the current result. */
static void limits(void **state) {
    struct kl_live__result *r = new_result(NULL, 0, 200);
    struct kl_buf out = {0};
    struct kl_err err;
    size_t n_changes = 0;
    (void)state;
    store_run(r, table("x 1;y 2"));
    kl_live__result_adopt(r);
    assert_int_equal(feed(r, table("a b;c d;e f;g h;i j;k l;m n;o p;q r;s t;u v;w x"), &err), KL_E_TOO_LARGE);
    assert_non_null(strstr(err.msg, "exceeds the limit of 200 bytes; add a condition or a LIMIT"));
    /* the previous result is intact, and the next run is compared with it */
    assert_int_equal(kl_live__result_rows(r)->n, 2);
    store_run(r, table("x 1;y 3"));
    assert_int_equal(kl_live__result_diff(r, ignore, &n_changes, &err), KL_OK);
    assert_int_equal(n_changes, 1);
    put_row(kl_live__result_rows(r), 1, &out);
    assert_true(kl_slice_eq_str(kl_buf_view(&out), "{\"a\":\"y\",\"b\":3}"));
    assert_true(kl_live__result_bytes(r) < 1000);
    kl_buf_deinit(&out);
    kl_live__result_free(r);
}

/* ---- a client's copy of the result ---- */

struct copy {
    char *rows[20000];
    size_t n;
    const struct table *is;
    size_t key; /* number of columns in the row key, or 0 if there is no key */
    size_t n_messages;
    int phase; /* kind of the latest message: 0 for delete, 1 for update, 2 for insert */
};

static void copy_add(struct copy *c, struct kl_slice row) {
    assert_true(c->n < KL_LEN(c->rows));
    c->rows[c->n++] = kl_xprintf("%.*s", KL_FMT(row));
}

/* Removes a row as a client would, looking it up by its key if the result has one. Checks that the whole stored row
 * equals `row`. */
static void copy_remove(struct copy *c, struct kl_slice row) {
    size_t len = row.len;
    const char *p = row.ptr;
    for (size_t i = 0; i < c->key; i++) {
        p = strchr(p + 1, ',');
        len = (size_t)(p + 1 - row.ptr);
    }
    for (size_t i = 0; i < c->n; i++) {
        if (strlen(c->rows[i]) >= len && memcmp(c->rows[i], row.ptr, len) == 0) {
            assert_true(kl_slice_eq_str(row, c->rows[i]));
            free(c->rows[i]);
            c->rows[i] = c->rows[--c->n];
            return;
        }
    }
    fail_msg("the client has no such row: %.*s", KL_FMT(row));
}

/* Returns the single row in the array that follows `part` in the message, or an empty slice. Cells must not contain
 * "]". */
static struct kl_slice row_of(const char *message, const char *part) {
    const char *at = strstr(message, part);
    if (!at) {
        return KL_SLICE_NONE;
    }
    at += strlen(part);
    return kl_slice(at, (size_t)(strchr(at, ']') - at));
}

/* Applies a change message to the simulated client's copy of the result, and checks that deletes come first, then
 * updates, then inserts. */
static void apply(void *ctx, struct kl_slice body) {
    struct copy *c = ctx;
    char *message = kl_xcalloc(1, body.len + 1);
    memcpy(message, body.ptr, body.len);
    struct kl_slice new_ = row_of(message, "\"rows\":["), old = row_of(message, "\"old_values\":[");
    static const char *const change_types[] = {"\"delete\"", "\"update\"", "\"insert\""};
    int phase = 0;
    if (new_.ptr) {
        phase = old.ptr ? 1 : 2;
    }
    assert_non_null(strstr(message, change_types[phase]));
    assert_true(phase >= c->phase);
    c->phase = phase;
    c->n_messages++;
    if (old.ptr) {
        copy_remove(c, old);
    }
    if (new_.ptr) {
        copy_add(c, new_);
    }
    free(message);
}

static int by_text(const void *a, const void *b) { return strcmp(*(char *const *)a, *(char *const *)b); }

/* Checks that the simulated client's copy has the same rows as the result, in any order. */
static void check_copy(struct copy *c, const struct kl_live__result *r) {
    struct copy expected = {0};
    struct kl_buf out = {0};
    assert_int_equal(c->n, kl_live__result_rows(r)->n);
    for (size_t i = 0; i < c->n; i++) {
        kl_buf_clear(&out);
        put_row(kl_live__result_rows(r), i, &out);
        copy_add(&expected, kl_buf_view(&out));
    }
    qsort(c->rows, c->n, sizeof(*c->rows), by_text);
    qsort(expected.rows, c->n, sizeof(*c->rows), by_text);
    for (size_t i = 0; i < c->n; i++) {
        assert_string_equal(c->rows[i], expected.rows[i]);
        free(expected.rows[i]);
    }
    kl_buf_deinit(&out);
}

static uint64_t rng = 88172645463325252;
static uint32_t below(uint32_t n) {
    rng ^= rng << 13;
    rng ^= rng >> 7;
    rng ^= rng << 17;
    return (uint32_t)((rng >> 16) % n);
}

/* Randomly inserts, deletes, changes and reorders rows. Keys come from a small set, so deleted keys are reused. */
static void mutate(struct table *t, size_t n_key, size_t max_rows) {
    static const char *const words[] = {"x", "y", "z", "", "1", "2", "3", "a\"b", "\\", "\n", "x,y", NULL};
    static char keys[64][4];
    uint32_t n = below(4) == 0 ? below(30) : below(4);
    for (uint32_t i = 0; i < n; i++) {
        size_t at = t->n > 0 ? below((uint32_t)t->n) : 0;
        const char *cells[MAX_COLS];
        for (size_t c = 0; c < t->n_cols; c++) {
            cells[c] = words[below(KL_LEN(words))];
        }
        if (n_key > 0) { /* the first two cells form the key, which has 64 possible values */
            uint32_t k = below(64);
            snprintf(keys[k], sizeof(keys[k]), "%u", k / 8);
            cells[0] = keys[k];
            cells[1] = k % 8 ? words[k % 8] : NULL;
            for (at = 0; at < t->n; at++) {
                if (strcmp(t->cells[at][0], cells[0]) == 0 && t->cells[at][1] == cells[1]) {
                    break;
                }
            }
        }
        uint32_t dice = below(10);
        if (dice < 4 && at < t->n) {
            memcpy(t->cells[at], t->cells[--t->n], sizeof(cells));
        } else if (at < t->n && (n_key > 0 || dice < 6)) {
            memcpy(t->cells[at], cells, sizeof(cells));
        } else if (t->n < max_rows) {
            memcpy(t->cells[t->n++], cells, sizeof(cells));
        }
    }
    for (uint32_t i = below(3) == 0 ? below(20) : 0; i > 0 && t->n > 1; i--) {
        /* swap rows, as happens with ORDER BY on a column that changes */
        size_t a = below((uint32_t)t->n), b = below((uint32_t)t->n);
        const char *cells[MAX_COLS];
        memcpy(cells, t->cells[a], sizeof(cells));
        memcpy(t->cells[a], t->cells[b], sizeof(cells));
        memcpy(t->cells[b], cells, sizeof(cells));
    }
}

/* Checks that a copy that is maintained from the diffs stays equal to a randomly changing result. */
static void copies_stay_equal(void **state) {
    static const uint16_t key[] = {0, 1};
    static struct table t;
    static struct copy c;
    struct kl_err err;
    size_t n_messages = 0;
    (void)state;
    for (int round = 0; round < 400; round++) {
        size_t n_key = round % 2 ? 2 : 0;
        struct kl_live__result *r = new_result(n_key ? key : NULL, n_key, BYTES);
        c = (struct copy){.key = n_key};
        t.n = 0;
        t.n_cols = n_key + 1 + below(MAX_COLS - (uint32_t)n_key);
        store_run(r, &t);
        kl_live__result_adopt(r);
        for (int step = 0; step < 50; step++) {
            mutate(&t, n_key, 5 + (size_t)round % 100);
            store_run(r, &t);
            c.phase = 0;
            assert_int_equal(kl_live__result_diff(r, apply, &c, &err), KL_OK);
            check_copy(&c, r);
        }
        n_messages += c.n_messages;
        for (size_t i = 0; i < c.n; i++) {
            free(c.rows[i]);
        }
        kl_live__result_free(r);
    }
    assert_true(n_messages > 20000);
}

/* ---- large results ---- */

#define BIG 10000
static struct table big;
static char big_cells[BIG][3][24];

static void fill_big(void) {
    big.n = BIG;
    big.n_cols = 5;
    for (size_t i = 0; i < BIG; i++) {
        snprintf(big_cells[i][0], 24, "%zu", i);
        snprintf(big_cells[i][1], 24, "name of number %zu", i);
        snprintf(big_cells[i][2], 24, "%zu", i % 10);
        const char *cells[MAX_COLS] = {
            big_cells[i][0], big_cells[i][1], big_cells[i][2], "some more text for it", NULL};
        memcpy(big.cells[i], cells, sizeof(cells));
    }
}

static void change_one(void) { big.cells[5000][3] = big.cells[5000][3][0] == 's' ? "other" : "some"; }
static void change_both_ends(void) {
    big.cells[0][3] = big.cells[0][3][0] == 's' ? "other" : "some";
    big.cells[BIG - 1][3] = big.cells[0][3];
}
static void reverse_rows(void) {
    for (size_t i = 0; i < BIG / 2; i++) {
        const char *cells[MAX_COLS];
        memcpy(cells, big.cells[i], sizeof(cells));
        memcpy(big.cells[i], big.cells[BIG - 1 - i], sizeof(cells));
        memcpy(big.cells[BIG - 1 - i], cells, sizeof(cells));
    }
}
static void change_all(void) {
    static const char *const texts[] = {"some", "other"};
    static size_t at;
    for (size_t i = 0; i < BIG; i++) {
        big.cells[i][4] = texts[at % 2];
    }
    at++;
}

static const struct {
    const char *what;
    void (*change)(void);
    size_t expected_changes;
} big_cases[] = {{"nothing", NULL, 0}, {"one row", change_one, 1}, {"both ends", change_both_ends, 2},
    {"the order", reverse_rows, 0}, {"every row", change_all, BIG}};

static struct kl_live__result *new_big_result(bool has_key) {
    static const uint16_t key[] = {0};
    struct kl_live__result *r = new_result(has_key ? key : NULL, has_key, BYTES);
    fill_big();
    store_run(r, &big);
    kl_live__result_adopt(r);
    return r;
}

static void expect_changes(struct kl_live__result *r, size_t expected) {
    size_t n_changes = 0;
    assert_int_equal(kl_live__result_diff(r, ignore, &n_changes, NULL), KL_OK);
    assert_int_equal(n_changes, expected);
}

/* Checks the diff of a 10,000-row result for several kinds of change, with and without a row key. */
static void large_results(void **state) {
    for (int has_key = 0; has_key < 2; has_key++) {
        struct kl_live__result *r = new_big_result(has_key);
        for (size_t i = 0; i < KL_LEN(big_cases); i++) {
            if (big_cases[i].change) {
                big_cases[i].change();
            }
            store_run(r, &big);
            expect_changes(r, big_cases[i].expected_changes);
        }
        kl_live__result_free(r);
    }
}

/* Measures those diffs. Comparing must not be much slower than storing, which would indicate quadratic behavior. */
static void test_long_cost(void **state) {
    for (int has_key = 0; has_key < 2; has_key++) {
        struct kl_live__result *r = new_big_result(has_key);
        for (size_t i = 0; i < KL_LEN(big_cases); i++) {
            int64_t best = INT64_MAX, best_take = INT64_MAX;
            for (int repeat = 0; repeat < 15; repeat++) {
                if (big_cases[i].change) {
                    big_cases[i].change();
                }
                int64_t start = kl_clock_cpu_ns();
                store_run(r, &big);
                int64_t taken = kl_clock_cpu_ns();
                expect_changes(r, big_cases[i].expected_changes);
                best = KL_MIN(best, kl_clock_cpu_ns() - taken);
                best_take = KL_MIN(best_take, taken - start);
            }
            assert_true(best < 50 * best_take);
            print_message("%s, %s changes: %lld us to compare %d rows, %lld us to store them\n",
                has_key ? "row key" : "no key", big_cases[i].what, (long long)best / 1000, BIG,
                (long long)best_take / 1000);
        }
        print_message("%zu bytes\n", kl_live__result_bytes(r));
        kl_live__result_free(r);
    }
}

/* Checks that a row which moves is one update, and that equal rows are distinguished by their positions. */
static void moves(void **state) {
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    kl_auto_buf out = {0};
    layout.has_positions = true;
    store_run(r, table("x;y;x;z"));
    kl_live__result_adopt(r);
    store_run(r, table("z;x;y"));
    assert_int_equal(kl_live__result_diff(r, to_text, &out, NULL), KL_OK);
    kl_buf_u8(&out, 0);
    assert_string_equal(out.data,
        "{\"change_type\":\"delete\",\"old_values\":[{\"a\":\"x\",\"_position\":805306368}]}\n"
        "{\"change_type\":\"update\",\"rows\":[{\"a\":\"z\",\"_position\":0}],"
        "\"old_values\":[{\"a\":\"z\",\"_position\":1073741824}]}\n");
    kl_live__result_free(r);
}

/* Moves rows to the same place many times, which exhausts its gap. Checks that the positions always increase, and that
 * few other rows are renumbered. */
static void crowded_positions(void **state) {
    enum { ROWS = 1000, MOVES = 5000 };
    for (size_t pattern = 0; pattern < 3; pattern++) {
        int64_t positions[ROWS], before[ROWS];
        size_t n_changed = 0;
        for (size_t i = 0; i < ROWS; i++) {
            positions[i] = KL_LIVE__NO_POSITION;
        }
        assert_true(kl_live__assign_positions(positions, ROWS));
        for (size_t move = 0; move < MOVES; move++) {
            size_t to = (size_t[]){3, 1 + move % 500, below(ROWS)}[pattern];
            int64_t last = positions[ROWS - 1];
            memmove(positions + to + 1, positions + to, (ROWS - 1 - to) * sizeof(*positions));
            positions[to] = last;
            memcpy(before, positions, sizeof(before));
            assert_true(kl_live__assign_positions(positions, ROWS));
            for (size_t i = 0; i < ROWS; i++) {
                assert_true(i == 0 || positions[i - 1] < positions[i]);
                n_changed += positions[i] != before[i];
            }
        }
        print_message("pattern %zu: %zu changes\n", pattern, n_changed);
        assert_true(n_changed < 10 * MOVES);
    }

    int64_t drifted[] = {(int64_t)1 << 53, KL_LIVE__NO_POSITION};
    assert_false(kl_live__assign_positions(drifted, 2));
}

/* If the differences cannot be computed, the caller sends all rows, so those must be the rows of the latest run. */
static void failed_diff_adopts_run(void **state) {
    struct kl_live__result *r = new_result(NULL, 0, BYTES);
    struct kl_buf out = {0};
    struct kl_err err;
    (void)state;
    store_run(r, table("1 x;2 y"));
    kl_live__result_adopt(r);
    store_run(r, table("3 z"));
    kl_fault_set("live.diff:1");
    enum kl_rc rc = kl_live__result_diff(r, to_text, &out, &err);
    kl_fault_set(NULL);
    assert_int_equal(rc, KL_E_TOO_LARGE);
    assert_int_equal(kl_live__result_rows(r)->n, 1);
    put_row(kl_live__result_rows(r), 0, &out);
    kl_buf_u8(&out, 0);
    assert_string_equal(out.data, "{\"a\":3,\"b\":\"z\"}");
    kl_buf_deinit(&out);
    kl_live__result_free(r);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(messages),
        cmocka_unit_test(columns),
        cmocka_unit_test(many_equal_names),
        cmocka_unit_test(columns_change),
        cmocka_unit_test(versions_are_immutable),
        cmocka_unit_test(limits),
        cmocka_unit_test(moves),
        cmocka_unit_test(crowded_positions),
        cmocka_unit_test(failed_diff_adopts_run),
        cmocka_unit_test(copies_stay_equal),
        cmocka_unit_test(large_results),
        cmocka_unit_test(test_long_cost),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
