/* Shared helpers of the segment tests: a table with every column type, random rows for it, and functions that write and
 * verify segment files. The catalog tests' fixture provides the catalog and the temporary directory. */
#ifndef KL_TEST_COLD_HELPER_H
#define KL_TEST_COLD_HELPER_H

#include "../base/seeded.h"
#include "../catalog/helper.h"
#include "os/os.h"
#include "parquet/parquet.h"

#include <math.h>

/* Returns the path of `name` in the fixture's directory. The result is a static buffer that is reused after four
 * calls. */
static inline const char *file_in_world(const char *name) {
    static char path[4][1024];
    static unsigned next;
    char *p = path[next++ % 4];
    snprintf(p, sizeof(path[0]), "%s/%s", world.path, name);
    return p;
}

/* Creates a kl_parquet with access to the fixture's directory and the given cache size. The caller must free it. */
static inline struct kl_parquet *cold_new(size_t cache_bytes) {
    const char *directories[] = {world.path};
    return kl_parquet_new(
        &(struct kl_parquet_options){.directories = directories, .n_directories = 1, .cache_bytes = cache_bytes});
}

/* ---- rows ---- */

struct row {
    struct kl_row_head head;
    struct kl_val *vals;
};
struct rows {
    struct kl_source base;
    const struct kl_table *table;
    struct row *rows;
    size_t n, at;
    struct kl_arena arena;
    size_t fail_at;         /* number of rows after which the source fails, or 0 to never fail */
    _Atomic bool cancelled; /* cancellation flag of the write; set after cancel_at rows */
    size_t cancel_at;
};

/* Produces the next row: its _seq, tombstone flag, origin_seq and prev_seq, then its columns. Returns KL_E_END after
 * the last row, or the injected error. */
static inline enum kl_rc rows_next(struct kl_source *base, struct kl_val *out, struct kl_err *err) {
    struct rows *r = (struct rows *)base;
    if (r->at == r->n) {
        return KL_E_END;
    }
    if (r->fail_at && r->at == r->fail_at) {
        return kl_fail(err, KL_E_IO, "the disk went away");
    }
    if (r->cancel_at && r->at == r->cancel_at) {
        r->cancelled = true;
    }
    const struct row *row = &r->rows[r->at++];
    out[0] = kl_val_i64(row->head.seq);
    out[1] = kl_val_bool(row->head.tombstone);
    out[2] = kl_val_i64(row->head.origin_seq);
    out[3] = kl_val_i64(row->head.prev_seq);
    memcpy(out + 4, row->vals, r->table->n_cols * sizeof(*out));
    return KL_OK;
}

/* Does nothing, because rows_deinit frees the rows. */
static inline void rows_close(struct kl_source *base) {}

/* Returns a random UTF-8 string of at most about `max` bytes, allocated in the arena. */
static inline struct kl_slice random_text(struct kl_arena *a, size_t max) {
    static const char *const chars[] = {"a", "b", "z", "\xc3\xb6", "\xe6\x97\xa5", "\xf0\x9f\x98\x80", "'", "\"", "\\",
        "\x01", "\xf4\x8f\xbf\xbf", "\x7f", "$1"};
    struct kl_buf b = {0};
    for (size_t n = seeded_below(max + 1); b.len < n;) {
        kl_buf_puts(&b, chars[seeded_below(KL_LEN(chars))]);
    }
    struct kl_slice s = kl_arena_dup(a, kl_buf_view(&b));
    kl_buf_deinit(&b);
    return s;
}

/* Returns a random double. Half of the results are edge cases such as -0.0, NaN and the infinities. */
static inline double random_double(void) {
    static const double edges[] = {
        0.0, -0.0, 1.0, -1.5, INFINITY, -INFINITY, NAN, -NAN, 5e-324, 1.7976931348623157e308, 0.1};
    return seeded_below(2) ? edges[seeded_below(KL_LEN(edges))] : (double)(int64_t)seeded_u64() / 1024;
}

/* Returns a random integer from min to max inclusive, with a bias toward both limits. */
static inline int64_t random_in(int64_t min, int64_t max) {
    uint64_t pick = seeded_below(8), range = (uint64_t)max - (uint64_t)min;
    if (pick == 0) {
        return min;
    }
    if (pick == 1) {
        return max;
    }
    if (range == UINT64_MAX) {
        return (int64_t)seeded_u64();
    }
    return (int64_t)((uint64_t)min + seeded_below(range + 1));
}

/* Returns a value of type `t` with n random bytes, allocated in the arena. In a quarter of the values, all bytes are
 * 0xff. */
static inline struct kl_val random_bytes(struct kl_type t, size_t n, struct kl_arena *a) {
    char *p = kl_arena_alloc(a, n + 1);
    bool high = seeded_below(4) == 0;
    for (size_t i = 0; i < n; i++) {
        p[i] = high ? (char)0xff : (char)seeded_u64();
    }
    return kl_val_str(t.id, kl_slice(p, n));
}

/* Returns a random decimal of type `t`, with a bias toward its largest and smallest values. */
static inline struct kl_val random_decimal(struct kl_type t) {
    __int128 max = 1;
    for (int i = 0; i < t.precision; i++) {
        max *= 10;
    }
    __int128 v = (__int128)((unsigned __int128)seeded_u64() << 64 | seeded_u64()) % max;
    uint64_t pick = seeded_below(8);
    if (pick == 0) {
        v = max - 1;
    } else if (pick == 1) {
        v = 1 - max;
    }
    return kl_val_decimal(v, t.scale);
}

/* Returns a random non-NULL value of type `t`. Its bytes, if any, are static or allocated in the arena. */
static inline struct kl_val random_value(struct kl_type t, struct kl_arena *a) {
    const int64_t day_us = INT64_C(86400000000), first = -719162, last = 2932896;
    switch (t.id) {
    case KL_T_BOOLEAN:
        return kl_val_bool(seeded_below(2));
    case KL_T_SMALLINT:
        return kl_val_int(t.id, random_in(INT16_MIN, INT16_MAX));
    case KL_T_INT:
        return kl_val_int(t.id, random_in(INT32_MIN, INT32_MAX));
    case KL_T_DATE:
        return kl_val_int(t.id, random_in(first, last));
    case KL_T_TIME:
        return kl_val_int(t.id, random_in(0, day_us - 1));
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        return kl_val_int(t.id, random_in(first * day_us, (last + 1) * day_us - 1));
    case KL_T_FLOAT:
        return (struct kl_val){.type = t.id, .d = (double)(float)random_double()};
    case KL_T_DOUBLE:
        return kl_val_double(random_double());
    case KL_T_DECIMAL:
        return random_decimal(t);
    case KL_T_TEXT:
        return kl_val_text(random_text(a, seeded_below(3) ? 20 : 200));
    case KL_T_JSON:
    case KL_T_FILE:
        return kl_val_str(t.id, seeded_below(2) ? KL_S("{\"a\" : [1, null,\"x\"]}") : KL_S("1.0"));
    case KL_T_BYTES:
        return random_bytes(t, seeded_below(100), a);
    case KL_T_UUID:
        return random_bytes(t, 16, a);
    case KL_T_EMBEDDING: {
        float *f = kl_arena_alloc(a, t.dim * sizeof(*f));
        for (unsigned i = 0; i < t.dim; i++) {
            f[i] = (float)random_double();
        }
        return kl_val_str(t.id, kl_slice(f, t.dim * sizeof(*f)));
    }
    default:
        return kl_val_int(t.id, random_in(INT64_MIN, INT64_MAX));
    }
}

/* Generates n random rows for table `t`. A quarter of them replace an earlier version, and half of those are
 * tombstones. */
static inline void rows_init(struct rows *r, const struct kl_table *t, size_t n) {
    *r = (struct rows){.base = {.next = rows_next, .close = rows_close}, .table = t, .n = n};
    kl_arena_init(&r->arena, (size_t)1 << 30);
    r->rows = KL_ARENA_ARRAY(&r->arena, struct row, n);
    int64_t seq = 1000;
    for (size_t i = 0; i < n; i++) {
        struct row *row = &r->rows[i];
        seq += 1 + (int64_t)seeded_below(1000);
        row->head = (struct kl_row_head){.schema_version = t->version, .seq = seq, .origin_seq = seq};
        if (seeded_below(4) == 0) {
            row->head.tombstone = seeded_below(2);
            row->head.prev_seq = 1 + (int64_t)seeded_below((uint64_t)seq - 1);
            /* a tombstone written without reading the deleted row has origin_seq 0; see kv/kv.h */
            bool blind_delete = row->head.tombstone && seeded_below(2);
            row->head.origin_seq = blind_delete ? 0 : 1 + (int64_t)seeded_below((uint64_t)row->head.prev_seq);
        }
        row->vals = KL_ARENA_ARRAY(&r->arena, struct kl_val, t->n_cols);
        for (size_t c = 0; c < t->n_cols; c++) {
            bool null = t->cols[c].nullable && seeded_below(5) == 0;
            row->vals[c] = null ? kl_val_null(t->cols[c].type.id) : random_value(t->cols[c].type, &r->arena);
        }
    }
}

/* Frees the generated rows, and any segment descriptions that write_rows returned for them. */
static inline void rows_deinit(struct rows *r) { kl_arena_deinit(&r->arena); }

/* Replaces the contents of `out` with row i in the format of the hot store. */
static inline void encode(const struct rows *r, size_t i, struct kl_buf *out) {
    kl_buf_clear(out);
    OK(kl_row_encode(r->table->layout, &r->rows[i].head, r->rows[i].vals, out, &world.err));
}

/* ---- a table with every type ---- */

/* Creates a USER table with a column of every type in the default namespace. Returns the table, which the caller must
 * unref. */
static inline struct kl_table *every_type(const char *name) {
    const struct kl_column_def cols[] = {
        col("id", KL_TYPE(BIGINT), 1),
        col("b", KL_TYPE(BOOLEAN), 0),
        col("i2", KL_TYPE(SMALLINT), 0),
        col("i4", KL_TYPE(INT), 0),
        col("f4", KL_TYPE(FLOAT), 0),
        col("f8", KL_TYPE(DOUBLE), 0),
        col("t", KL_TYPE(TEXT), 0),
        col("j", KL_TYPE(JSON), 0),
        col("file", KL_TYPE(FILE), 0),
        col("bytes", KL_TYPE(BYTES), 0),
        col("u", KL_TYPE(UUID), 0),
        col("ts", KL_TYPE(TIMESTAMP), 0),
        col("tz", KL_TYPE(DATETIME), 0),
        col("d", KL_TYPE(DATE), 0),
        col("tm", KL_TYPE(TIME), 0),
        col("d4", (struct kl_type){.id = KL_T_DECIMAL, .precision = 4, .scale = 2}, 0),
        col("d9", (struct kl_type){.id = KL_T_DECIMAL, .precision = 9}, 0),
        col("d18", (struct kl_type){.id = KL_T_DECIMAL, .precision = 18, .scale = 6}, 0),
        col("d38", (struct kl_type){.id = KL_T_DECIMAL, .precision = 38, .scale = 10}, 0),
        col("e", (struct kl_type){.id = KL_T_EMBEDDING, .dim = 3}, 0),
        col("column", KL_TYPE(TEXT), 0),
    };
    OK(make_table_of(KL_TABLE_USER, "default", name, cols, KL_LEN(cols), NULL));
    return get_table("default", name);
}

/* ---- segments ---- */

/* Writes all rows to the segment file `file`, and stores the segment's description in `ret`. Returns the result of the
 * write. */
static inline enum kl_rc write_rows(
    struct kl_parquet *c, struct rows *r, const char *file, struct kl_segment *ret, struct kl_err *err) {
    r->at = 0;
    r->cancelled = false;
    struct kl_parquet_write w = {.table = r->table, .rows = &r->base, .file = file, .cancelled = &r->cancelled};
    enum kl_rc rc = kl_parquet_write(c, &w, &r->arena, ret, err);
    if (rc == KL_OK) {
        ret->storage_id = "local";
        ret->path = "default/t/batch-0.parquet";
        ret->created_us = 1;
    }
    return rc;
}

/* Reads every block of a segment, and asserts that its rows equal those that were written. */
static inline void check_rows(struct kl_parquet *c, const struct rows *r, const struct kl_table *t,
    const struct kl_segment *s, const char *file) {
    struct kl_buf want = {0};
    size_t at = 0;
    for (size_t g = 0; g < s->n_groups; g++) {
        struct kl_block *b = NULL;
        OK(kl_parquet_block(c, t, s, file, g, &b, &world.err));
        for (size_t i = 0; i < kl_block_rows(b); i++, at++) {
            int64_t seq;
            struct kl_slice row = kl_block_row(b, i, &seq);
            encode(r, at, &want);
            assert_int_equal(seq, r->rows[at].head.seq);
            if (!kl_slice_eq(row, kl_buf_view(&want))) {
                fail_msg("row %zu of group %zu differs from the row written", i, g);
            }
        }
        assert_int_equal(r->rows[at - 1].head.seq, s->group_ends[g]);
        kl_block_release(b);
    }
    assert_int_equal(at, r->n);
    kl_buf_deinit(&want);
}

#endif
