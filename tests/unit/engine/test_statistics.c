/* Tests segment pruning by column statistics. A scan must never skip a segment with a row that passes the filter,
 * whatever the types and even if the table was altered later. It should skip a segment whose statistics rule out a
 * match. */
#include "../parquet/helper.h"

#include "parquet/internal.h"
#include "sql/sql.h"
#include "storage/scan/tiers.h"

struct bound_query {
    struct kl_bound bound;
    struct kl_eval ev;
    struct kl_arena arena;
    const struct kl_range_values *filter_ranges;
};

static const struct kl_session session = {.user = KL_S("u"), .role = KL_ROLE_DBA, .ns = KL_S("default")};

/* Binds a query with the WHERE condition and evaluates its filter ranges. Returns false if the condition is invalid or
 * the native executor cannot run the query. */
static bool bind_condition(struct bound_query *a, const char *condition) {
    struct kl_err err;
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    struct kl_sql_ctx ctx = {.cat = cat, .session = &session};
    *a = (struct bound_query){0};
    kl_arena_init(&a->arena, 0);
    const char *sql = kl_arena_printf(&a->arena, "SELECT id FROM t WHERE %s", condition);
    enum kl_rc rc = kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, &a->arena, &a->bound, &err);
    kl_cat_release(cat);
    if (rc != KL_OK || a->bound.plan->kind != KL_PLAN_SELECT) {
        return false;
    }
    a->ev =
        (struct kl_eval){.params = a->bound.vals, .n_params = a->bound.n_vals, .session = &session, .arena = &a->arena};
    const struct kl_plan *p = a->bound.plan;
    for (size_t i = 0; i < p->access.n_filter_ranges; i++) {
        struct kl_range_values *d = KL_ARENA_NEW(&a->arena, struct kl_range_values);
        assert_int_equal(kl_sql_eval_range(&p->access.filter_ranges[i], p->table, &a->ev, d, &err), KL_OK);
        d->next = a->filter_ranges;
        a->filter_ranges = d;
    }
    return true;
}

static void release_query(struct bound_query *a) {
    kl_bound_release(&a->bound);
    kl_arena_deinit(&a->arena);
}

static bool must_scan(const struct bound_query *a, const struct kl_segment *s) {
    struct kl__partition p = {.table = a->bound.plan->table, .filter_ranges = a->filter_ranges};
    return kl__segment_may_match(&p, s);
}

/* Returns a segment record for the rows, with only the fields that pruning uses. */
static struct kl_segment segment_of(struct rows *r) {
    const struct kl_table *t = r->table;
    struct kl_segment_col *cols = KL_ARENA_ARRAY(&r->arena, struct kl_segment_col, t->n_cols);
    for (size_t i = 0; i < t->n_cols; i++) {
        struct kl_parquet__stats stats;
        kl_parquet__stats_init(&stats, t->cols[i].type);
        for (size_t k = 0; k < r->n; k++) {
            kl_parquet__stats_add(&stats, &r->rows[k].vals[i]);
        }
        assert_true(kl_parquet__stats_end(&stats, t->cols[i].id, &r->arena, &cols[i]));
    }
    return (struct kl_segment){.schema_version = t->version, .rows = r->n, .cols = cols, .n_cols = t->n_cols};
}

static bool passes(struct bound_query *a, const struct rows *r, size_t i, struct kl_buf *bytes) {
    const struct kl_select *s = a->bound.plan->select;
    struct kl_val slots[32];
    struct kl_row_view view;
    bool pass;
    encode(r, i, bytes);
    OK(kl_table_open_row(a->bound.plan->table, kl_buf_view(bytes), r->rows[i].head.seq, &view));
    for (size_t k = 0; k < s->n_slots; k++) {
        OK(kl_table_get(a->bound.plan->table, &view, (unsigned)s->slots[k], &a->arena, &slots[k]));
    }
    a->ev.row = slots;
    return kl_expr_test_row(s->filter, &a->ev, &pass, &world.err) == KL_OK && pass;
}

/* ---- a segment with two known rows ---- */

static void set(struct rows *r, const char *name, const char *first, const char *second) {
    const char *const texts[] = {first, second};
    int c = kl_table_col(r->table, kl_slice_str(name));
    for (size_t i = 0; i < 2; i++) {
        struct kl_type type = r->table->cols[c].type;
        r->rows[i].vals[c] = kl_val_null(type.id);
        if (texts[i]) {
            OK(kl_val_parse(type, kl_slice_str(texts[i]), &r->arena, &r->rows[i].vals[c], &world.err));
        }
    }
}

/* Checks, for a list of conditions, whether a segment with known minimum and maximum values is skipped or scanned. */
static void known_segment_is_pruned(void **state) {
    static const char *const skipped[] = {"i4 > 20", "i4 >= 21", "i4 < 10", "20 < i4", "i4 = 9", "i4 BETWEEN 21 AND 30",
        "i4 BETWEEN 15 AND 5 AND i4 < 3", "i4 IN (1, 21, NULL)", "i4 = NULL", "i4 > NULL", "i4 IS NULL",
        "i4 = 5000000000", "i4 > 20.5", "i2 IS NOT NULL", "i2 = 1", "i2 <> 1 AND i2 < 5", "f8 < -1.5", "d4 > 9.5",
        "d4 < 1.2", "t < 'b'", "t > 'mmmmmmmmmmn'", "t = 'a'", "ts > '2026-01-02 00:00:00'", "ts < DATE '2026-01-01'",
        "(i4, t) > (20, 'zz') AND i4 > 20", "j IS NULL"};
    static const char *const scanned[] = {"i4 > 19", "i4 >= 20", "i4 <= 10", "i4 = 15", "i4 <> 15", "i4 IN (1, 12)",
        "i4 IS NOT NULL", "i4 < 5000000000", "i4 > 19.5", "i4 < 10.4", "i4 < 1 OR t = 'b'", "NOT i4 > 20",
        "i4 + 1 > 50", "i2 IS NULL", "i2 IS NULL OR i2 = 1", "i2 IS DISTINCT FROM 5", "f8 > 1e300", "f8 = 'NaN'",
        "d4 >= 9.499", "d4 > 9.49999", "t >= 'b'", "t > 'mmmmmmmmmm'", "ts > DATE '2026-01-01'",
        "ts >= '2026-01-02 00:00:00'", "(i4, t) > (20, 'a')", "j IS NOT NULL", "coalesce(i4, 50) = 50", "i4 > id",
        "i4 > 10 / (i4 - i4)", "i4 = 15 AND i4 > 20"};
    struct kl_table *t = every_type("t");
    struct rows r;
    struct bound_query a;
    rows_init(&r, t, 2);
    set(&r, "i4", "10", "20");
    set(&r, "i2", NULL, NULL);
    set(&r, "f8", "-1.5", "NaN");
    set(&r, "d4", "1.25", "9.5");
    set(&r, "t", "b", "mmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmmm");
    set(&r, "ts", "2026-01-01 00:00:00", "2026-01-02 00:00:00");
    set(&r, "j", "1", "2");
    struct kl_segment s = segment_of(&r);
    for (size_t i = 0; i < KL_LEN(skipped) + KL_LEN(scanned); i++) {
        bool want = i >= KL_LEN(skipped);
        const char *condition = want ? scanned[i - KL_LEN(skipped)] : skipped[i];
        if (!bind_condition(&a, condition) || must_scan(&a, &s) != want) {
            fail_msg("%s: %s", condition, want ? "skipped" : "scanned");
        }
        release_query(&a);
    }
    rows_deinit(&r);
    kl_table_unref(t);
}

/* ---- random conditions ---- */

static struct kl_type other_type(struct kl_type t) {
    static const struct kl_type numbers[] = {KL_TYPE(SMALLINT), KL_TYPE(INT), KL_TYPE(BIGINT), KL_TYPE(FLOAT),
        KL_TYPE(DOUBLE), {.id = KL_T_DECIMAL, .precision = 12, .scale = 3}},
                                points[] = {KL_TYPE(DATE), KL_TYPE(TIMESTAMP), KL_TYPE(DATETIME)};
    if (kl_type_is_number(t.id)) {
        return numbers[seeded_below(KL_LEN(numbers))];
    }
    if (t.id == KL_T_DATE || t.id == KL_T_TIMESTAMP || t.id == KL_T_DATETIME) {
        return points[seeded_below(KL_LEN(points))];
    }
    return t;
}

/* Appends an SQL literal for the column: either a random value or the value of a random row, sometimes in a related
 * type. */
static void put_value(const struct rows *r, size_t col, struct kl_arena *a, struct kl_buf *out) {
    struct kl_type type = r->table->cols[col].type;
    struct kl_val v = r->rows[seeded_below(r->n)].vals[col], cast;
    if (seeded_below(3) == 0) {
        v = random_value(seeded_below(2) ? type : other_type(type), a);
    } else if (seeded_below(2) && kl_val_cast(&v, other_type(type), KL_CAST_EXPLICIT, a, &cast, NULL) == KL_OK) {
        v = cast;
    }
    kl_val_to_sql(&v, out);
}

/* Appends a random condition on a random column: IS [NOT] NULL, BETWEEN, IN or a comparison. */
static void put_condition(const struct rows *r, struct kl_arena *a, struct kl_buf *out) {
    static const char *const ops[] = {"=", "<", "<=", ">", ">="};
    size_t col = seeded_below(r->table->n_cols);
    const char *name = r->table->cols[col].name, *comma = "";
    switch (seeded_below(8)) {
    case 0:
        kl_buf_printf(out, "\"%s\" IS %sNULL", name, seeded_below(2) ? "" : "NOT ");
        return;
    case 1:
        kl_buf_printf(out, "\"%s\" BETWEEN ", name);
        put_value(r, col, a, out);
        kl_buf_puts(out, " AND ");
        put_value(r, col, a, out);
        return;
    case 2:
        kl_buf_printf(out, "\"%s\" IN (", name);
        for (size_t n = 1 + seeded_below(4); n > 0; n--, comma = ", ") {
            kl_buf_puts(out, comma);
            put_value(r, col, a, out);
        }
        kl_buf_putc(out, ')');
        return;
    case 3:
        put_value(r, col, a, out);
        kl_buf_printf(out, " %s \"%s\"", ops[seeded_below(KL_LEN(ops))], name);
        return;
    default:
        kl_buf_printf(out, "\"%s\" %s ", name, ops[seeded_below(KL_LEN(ops))]);
        put_value(r, col, a, out);
    }
}

/* Adds, retypes or drops a column. The test keeps generating rows in the original schema version. */
static void alter_something(unsigned round) {
    char name[16];
    snprintf(name, sizeof(name), "x%u", round);
    struct kl_alter add = alter_add(name, KL_TYPE(INT)), drop = alter_drop(seeded_below(2) ? "i2" : "ts");
    struct kl_alter type = {
        .op = KL_ALTER_TYPE, .column = KL_S("i4"), .type = seeded_below(2) ? KL_TYPE(TEXT) : KL_TYPE(DOUBLE)};
    add.missing = seeded_below(2) ? kl_val_int(KL_T_INT, 7) : add.missing;
    struct kl_alter *const choices[] = {&add, &type, &drop};
    (void)alter("default", "t", choices[round % 3], NULL);
}

/* Checks with random rows and conditions that no row of a skipped segment passes the filter. */
static void no_row_is_missed(void **state) {
    size_t n_conditions = 0, skipped = 0;
    struct kl_buf bytes = {0}, text = {0};
    struct kl_table *t = every_type("t");
    for (unsigned round = 0; round < 3000; round++) {
        struct rows r;
        struct bound_query a;
        rows_init(&r, t, 1 + seeded_below(4));
        struct kl_segment s = segment_of(&r);
        kl_buf_clear(&text);
        put_condition(&r, &r.arena, &text);
        if (seeded_below(4) == 0) {
            kl_buf_puts(&text, seeded_below(2) ? " AND " : " OR ");
            put_condition(&r, &r.arena, &text);
        }
        kl_buf_putc(&text, 0);
        if (bind_condition(&a, text.data)) {
            bool scanned = must_scan(&a, &s);
            n_conditions++;
            skipped += !scanned;
            for (size_t i = 0; i < r.n && !scanned; i++) {
                if (passes(&a, &r, i, &bytes)) {
                    fail_msg("segment was skipped although row %zu passes: %s", i, text.data);
                }
            }
        }
        release_query(&a);
        rows_deinit(&r);
        if (round % 500 == 499) {
            alter_something(round / 500);
        }
    }
    printf("%zu conditions, %zu segments skipped\n", n_conditions, skipped);
    assert_true(n_conditions > 1500 && skipped > n_conditions / 10);
    kl_table_unref(t);
    kl_buf_deinit(&bytes);
    kl_buf_deinit(&text);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        TEST(known_segment_is_pruned),
        TEST(no_row_is_missed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
