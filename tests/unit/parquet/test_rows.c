/* Tests writing rows to segment files and reading them back: every type, later schema versions, links to earlier row
 * versions, and failures while writing or reading. */
#include "helper.h"
#include "parquet/internal.h"

#include <fcntl.h>

/* Checks that random rows of every type round-trip, and that the segment's description is correct. */
static void every_value_survives(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 5000);
    OK(write_rows(c, &r, file, &s, &world.err));
    assert_int_equal(s.n_groups, 3);
    assert_int_equal(s.rows, 5000);
    assert_int_equal(s.first_seq, r.rows[0].head.seq);
    assert_int_equal(s.last_seq, r.rows[4999].head.seq);
    assert_int_equal(s.schema_version, t->version);
    size_t tombstones = 0;
    for (size_t i = 0; i < r.n; i++) {
        tombstones += r.rows[i].head.tombstone;
    }
    assert_int_equal(s.tombstones, tombstones);
    check_rows(c, &r, t, &s, file);
    OK(kl_parquet_verify(&s, file, &world.err));
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* Checks that 0.0 and -0.0 stay distinct in columns with few values, where dictionary encoding could merge them. */
static void both_zeros_survive(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 3000);
    for (size_t i = 0; i < r.n; i++) {
        r.rows[i].vals[4] = (struct kl_val){.type = KL_T_FLOAT, .d = i % 3 ? 0.0 : -0.0};
        r.rows[i].vals[5] = kl_val_double(i % 5 ? 0.0 : -0.0);
        r.rows[i].vals[19] = kl_val_str(
            KL_T_EMBEDDING, kl_slice(i % 7 ? (float[]){0.0f, 1.0f, -0.0f} : (float[]){-0.0f, 1.0f, 0.0f}, 12));
        OK(kl_val_dup(&r.arena, &r.rows[i].vals[19], &r.rows[i].vals[19]) ? KL_OK : KL_E_NOMEM);
    }
    OK(write_rows(c, &r, file, &s, &world.err));
    check_rows(c, &r, t, &s, file);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* Checks a segment with a single row, and one with strings of 1 MiB. */
static void one_row_and_long_strings(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 1);
    OK(write_rows(c, &r, file_in_world("one.parquet"), &s, &world.err));
    assert_int_equal(s.n_groups, 1);
    check_rows(c, &r, t, &s, file_in_world("one.parquet"));
    rows_deinit(&r);
    /* The size of a row group is limited in bytes as well as in rows. */
    enum { LONG = 1 << 20 };
    char *text = kl_xmalloc(LONG);
    memset(text, 'x', LONG);
    rows_init(&r, t, 60);
    for (size_t i = 0; i < r.n; i++) {
        r.rows[i].vals[6] = kl_val_text(kl_slice(text, LONG - i));
    }
    OK(write_rows(c, &r, file_in_world("long.parquet"), &s, &world.err));
    assert_in_range(s.n_groups, 5, 10);
    check_rows(c, &r, t, &s, file_in_world("long.parquet"));
    free(text);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* Checks a table with 1000 columns, and embeddings so large that a row group reaches its byte limit before its row
 * limit. */
static void wide_tables(void **state) {
    enum { COLS = 1000 };
    struct kl_parquet *c = cold_new(0);
    static char names[COLS][8];
    struct kl_column_def *cols = kl_xcalloc(COLS, sizeof(*cols));
    struct rows r;
    struct kl_segment s;
    for (int i = 0; i < COLS; i++) {
        snprintf(names[i], sizeof(names[i]), "c%d", i);
        cols[i] = col(names[i], i % 3 ? KL_TYPE(INT) : KL_TYPE(TEXT), i == 0);
    }
    OK(make_table_of(KL_TABLE_USER, "default", "wide", cols, COLS, NULL));
    cols[1].type = (struct kl_type){.id = KL_T_EMBEDDING, .dim = 1536};
    OK(make_table_of(KL_TABLE_USER, "default", "vectors", cols, 2, NULL));
    free(cols);
    struct kl_table *wide = get_table("default", "wide"), *vectors = get_table("default", "vectors");
    rows_init(&r, wide, 100);
    OK(write_rows(c, &r, file_in_world("wide.parquet"), &s, &world.err));
    check_rows(c, &r, wide, &s, file_in_world("wide.parquet"));
    rows_deinit(&r);
    rows_init(&r, vectors, 3000);
    OK(write_rows(c, &r, file_in_world("vectors.parquet"), &s, &world.err));
    assert_int_equal(s.n_groups, 3);
    check_rows(c, &r, vectors, &s, file_in_world("vectors.parquet"));
    rows_deinit(&r);
    kl_table_unref(wide);
    kl_table_unref(vectors);
    kl_parquet_free(c);
}

static const char *const odd_names[] = {
    "it's.parquet", "a*b?.parquet", "[x].parquet", "a=1.parquet", "$1 \"q\".parquet", "%s.x"};

static void odd_file_names(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 10);
    for (size_t i = 0; i < KL_LEN(odd_names); i++) {
        OK(write_rows(c, &r, file_in_world(odd_names[i]), &s, &world.err));
        check_rows(c, &r, t, &s, file_in_world(odd_names[i]));
    }
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* ---- later schema versions ---- */

static void get(const struct kl_table *t, struct kl_slice row, int64_t seq, const char *name, struct kl_arena *arena,
    struct kl_val *ret) {
    struct kl_row_view v;
    int i = kl_table_col(t, kl_slice_str(name));
    assert_true(i >= 0);
    OK(kl_table_open_row(t, row, seq, &v));
    OK(kl_table_get(t, &v, (unsigned)i, arena, ret));
}

/* Checks that a segment is read correctly after columns are renamed, dropped, added and changed in type. */
static void later_schema_versions_read_the_segment(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 3000);
    for (size_t i = 0; i < r.n; i++) {
        r.rows[i].vals[2] = kl_val_int(KL_T_SMALLINT, (int64_t)(i % 100));
    }
    OK(write_rows(c, &r, file, &s, &world.err));
    struct kl_alter changes[] = {
        alter_rename("t", "body"),
        alter_drop("i4"),
        alter_add("t", KL_TYPE(TEXT)), /* reusing the old name creates a different column */
        {.op = KL_ALTER_TYPE, .column = KL_S("i2"), .type = KL_TYPE(TEXT)},
    };
    changes[2].missing = kl_val_text(KL_S("none"));
    for (size_t i = 0; i < KL_LEN(changes); i++) {
        OK(alter("default", "t", &changes[i], NULL));
    }
    struct kl_table *now = get_table("default", "t");
    check_rows(c, &r, now, &s, file);
    struct kl_block *b;
    OK(kl_parquet_block(c, now, &s, file, 1, &b, &world.err));
    for (size_t i = 0; i < kl_block_rows(b); i++) {
        int64_t seq;
        struct kl_slice row = kl_block_row(b, i, &seq);
        const struct row *was = &r.rows[2048 + i];
        struct kl_val v;
        get(now, row, seq, "body", &r.arena, &v);
        assert_true(kl_val_same(&v, &was->vals[6]));
        get(now, row, seq, "t", &r.arena, &v);
        assert_true(kl_slice_eq_str(kl_val_slice(&v), "none"));
        get(now, row, seq, "i2", &r.arena, &v);
        int64_t n;
        assert_true(v.type == KL_T_TEXT && kl_parse_i64(kl_val_slice(&v), &n));
        assert_int_equal(n, was->vals[2].i);
    }
    kl_block_release(b);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_table_unref(now);
    kl_parquet_free(c);
}

/* ---- write failures ---- */

static void expect_no_file(struct kl_parquet *c, struct rows *r, const char *file, enum kl_rc want) {
    struct kl_segment s;
    kl_err_clear(&world.err);
    enum kl_rc rc = write_rows(c, r, file, &s, &world.err);
    if (rc != want) {
        fail_msg("%s instead of %s: %s", kl_rc_name(rc), kl_rc_name(want), world.err.msg);
    }
    assert_false(kl_path_exists(file));
}

/* Checks that no file remains after a source error, cancellation, invalid rows, a forbidden path or an I/O error. */
static void failures_leave_no_file(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    rows_init(&r, t, 5000);
    r.fail_at = 4000;
    expect_no_file(c, &r, file, KL_E_IO);
    assert_non_null(strstr(world.err.msg, "default.t"));
    assert_non_null(strstr(world.err.msg, "the disk went away"));
    r.fail_at = 0;
    r.cancel_at = 3000;
    expect_no_file(c, &r, file, KL_E_CANCELLED);
    /* Cancel at the last row, so that the write must detect the cancellation after it has read all rows. */
    r.cancel_at = 5000 - 1;
    expect_no_file(c, &r, file, KL_E_CANCELLED);
    r.cancel_at = 0;
    size_t n = r.n;
    r.n = 0;
    expect_no_file(c, &r, file, KL_E_END);
    r.n = n;
    struct kl_row_head head = r.rows[2500].head;
    r.rows[2500].head.seq = r.rows[2499].head.seq;
    expect_no_file(c, &r, file, KL_E_CORRUPT);
    r.rows[2500].head = head;
    r.rows[2500].head.origin_seq = head.seq + 1;
    expect_no_file(c, &r, file, KL_E_CORRUPT);
    r.rows[2500].head = head;
    expect_no_file(c, &r, "/tmp/kl-cold-elsewhere.parquet", KL_E_UNSUPPORTED);
    char up[1200];
    snprintf(up, sizeof(up), "%s/../kl-cold-elsewhere.parquet", world.path);
    expect_no_file(c, &r, up, KL_E_UNSUPPORTED);
    expect_no_file(c, &r, file_in_world("no/such/folder.parquet"), KL_E_IO);
    kl_fault_set("cold.sync:1");
    expect_no_file(c, &r, file, KL_E_IO);
    kl_fault_set(NULL);
    struct kl_segment s;
    OK(write_rows(c, &r, file, &s, &world.err));
    assert_int_equal(write_rows(c, &r, file, &s, &world.err), KL_E_EXISTS);
    check_rows(c, &r, t, &s, file);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* ---- read failures ---- */

static void expect_error(struct kl_parquet *c, const struct kl_table *t, const struct kl_segment *s, const char *file,
    size_t group, enum kl_rc want) {
    struct kl_block *b = NULL;
    enum kl_rc rc = kl_parquet_block(c, t, s, file, group, &b, &world.err);
    if (rc != want) {
        fail_msg("%s instead of %s", kl_rc_name(rc), kl_rc_name(want));
    }
    assert_null(b);
    assert_int_equal(world.err.rc, want);
    assert_non_null(strstr(world.err.msg, "segment default/t/batch-0.parquet: "));
}

static void flip(const char *file, uint64_t at, char bits) {
    int fd = open(file, O_RDWR);
    char byte;
    assert_int_equal(pread(fd, &byte, 1, (off_t)at), 1);
    byte = (char)(byte ^ bits);
    assert_int_equal(pwrite(fd, &byte, 1, (off_t)at), 1);
    close(fd);
}

/* Returns the row group whose data or footer entry contains the byte at offset `at`, or n_groups if no row group
 * depends on that byte. */
static size_t group_of(const struct kl_segment *s, uint64_t at) {
    const struct kl_segment_part *ends = &s->parts[s->n_groups];
    uint64_t end = 4;
    for (size_t i = 0; i < s->n_groups; i++) {
        if (at >= end && at < end + s->parts[i].bytes) {
            return i;
        }
        end += s->parts[i].bytes;
    }
    /* The footer entries are located from the end of the file, because a row copy may precede the footer. */
    end = s->bytes - 8 - ends->footer_bytes;
    for (size_t i = s->n_groups; i-- > 0;) {
        if (at < end && at >= end - s->parts[i].footer_bytes) {
            return i;
        }
        end -= s->parts[i].footer_bytes;
    }
    return s->n_groups;
}

/* Checks that a corrupt byte fails only the row group that depends on it, and always fails verification of the file. */
static void corruption_affects_only_its_row_group(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 5000);
    OK(write_rows(c, &r, file, &s, &world.err));
    for (unsigned i = 0; i < 100; i++) {
        uint64_t at = i < 20 ? i / 2 * (s.bytes - 1) / 9 : seeded_below(s.bytes);
        at = i % 2 ? s.bytes - 1 - seeded_below(10000) : at; /* half of the time, pick a byte in or near the footer */
        size_t corrupt_group = group_of(&s, at);
        char bits = (char)(1 + seeded_below(255));
        flip(file, at, bits);
        for (size_t g = 0; g < s.n_groups; g++) {
            if (g == corrupt_group) {
                expect_error(c, t, &s, file, g, KL_E_CORRUPT);
            } else {
                struct kl_block *b;
                OK(kl_parquet_block(c, t, &s, file, g, &b, &world.err));
                kl_block_release(b);
            }
        }
        assert_int_equal(kl_parquet_verify(&s, file, &world.err), KL_E_CORRUPT);
        flip(file, at, bits);
    }
    OK(kl_parquet_verify(&s, file, &world.err));
    assert_int_equal(truncate(file, (off_t)(s.bytes - 1)), 0);
    expect_error(c, t, &s, file, 0, KL_E_CORRUPT);
    assert_int_equal(truncate(file, 0), 0);
    expect_error(c, t, &s, file, 0, KL_E_CORRUPT);
    unlink(file);
    expect_error(c, t, &s, file, 0, KL_E_NOT_FOUND);
    assert_int_equal(kl_parquet_verify(&s, file, &world.err), KL_E_NOT_FOUND);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* Checks that a segment is reported as corrupt if its recorded schema version does not match the columns in its
 * file. */
static void columns_of_another_version(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    rows_init(&r, t, 10);
    OK(write_rows(c, &r, file, &s, &world.err));
    struct kl_alter change = {.op = KL_ALTER_TYPE, .column = KL_S("i2"), .type = KL_TYPE(BIGINT)};
    OK(alter("default", "t", &change, NULL));
    change = alter_rename("t", "body");
    OK(alter("default", "t", &change, NULL));
    struct kl_table *now = get_table("default", "t");
    s.schema_version = 2;
    expect_error(c, now, &s, file, 0, KL_E_CORRUPT);
    s.schema_version = 3;
    expect_error(c, now, &s, file, 0, KL_E_CORRUPT);
    s.schema_version = 4;
    expect_error(c, now, &s, file, 0, KL_E_CORRUPT);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_table_unref(now);
    kl_parquet_free(c);
}

/* Checks reading a page of an older file, in which a NULL embedding has as many Parquet levels as any other
 * embedding. */
static void embeddings_of_older_files(void **state) {
    static const unsigned char page[] = {0x15, 0x00, 0x15, 0x84, 0x02, 0x15, 0x5a, 0x2c, 0x15, 0x18, 0x15, 0x12, 0x15,
        0x06, 0x15, 0x06, 0x00, 0x00, 0x28, 0xb5, 0x2f, 0xfd, 0x20, 0x82, 0x25, 0x01, 0x00, 0xc0, 0x21, 0x00, 0x00,
        0x00, 0x41, 0xb6, 0x0d, 0x00, 0x41, 0x3f, 0xf0, 0x03, 0x80, 0x00, 0x40, 0x80, 0xa0, 0xc0, 0x3f, 0x40, 0x40,
        0x40, 0x40, 0x40, 0x04, 0x00, 0x01, 0x13, 0x80, 0x1b, 0xa4, 0xd8, 0x7b, 0x03, 0x2e};
    static const float want[4][3] = {{1, 2, 3}, {0}, {4, 5, 6}, {0}};
    struct kl_arena arena;
    struct kl_val vals[4];
    struct kl_parquet__column c = {{.id = KL_T_EMBEDDING, .dim = 3}, 4, vals};
    kl_arena_init(&arena, 1 << 16);
    assert_true(kl_parquet__read_column(&c, kl_slice((const char *)page, sizeof(page)), &arena));
    for (int i = 0; i < 4; i++) {
        assert_int_equal(vals[i].null, i % 2);
        assert_true(vals[i].null || memcmp(vals[i].s, want[i], sizeof(want[i])) == 0);
    }
    kl_arena_deinit(&arena);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        TEST(every_value_survives),
        TEST(both_zeros_survive),
        TEST(one_row_and_long_strings),
        TEST(wide_tables),
        TEST(odd_file_names),
        TEST(later_schema_versions_read_the_segment),
        TEST(failures_leave_no_file),
        TEST(corruption_affects_only_its_row_group),
        TEST(columns_of_another_version),
        TEST(embeddings_of_older_files),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
