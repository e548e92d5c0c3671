/* Compares batches with a model under random writes, savepoints, rollbacks and commits. Every read and iteration
 * through the batch must match the model, and the store must not change before the commit.
 *
 * Batches with range deletions and provisional sequence numbers (placeholders for the _seq of uncommitted rows) are
 * compared with the same operations applied key by key with final sequence numbers. */
#include "kv/batch_cursor.h"
#include "kv/batch_memory.h"
#include "kv/batch_parts.h"
#include "kv/internal.h"
#include "store_test.h"
#include <malloc.h>

#define KEYS 64
#define CFS 2
#define DEPTH 4

/* The expected value of each key in each column family; 0 means that the key is absent. Keys have two bytes, so that a
 * one-byte prefix selects a group of keys. */
struct model {
    uint32_t value[CFS][KEYS];
};
static const enum kl_cf family[CFS] = {KL_CF_ROW, KL_CF_PK};

static struct kl_kv *store;
static struct kl_batch *batch;
static struct model now, committed, saved[DEPTH];
static size_t n_saved;
static size_t saved_count[DEPTH];

static struct kl_slice key_of(unsigned i) {
    static char bytes[KEYS][2];
    bytes[i][0] = "\1ab\xff"[i / 16];
    bytes[i][1] = "\0\1\2\3abcdefgh\xfc\xfd\xfe\xff"[i % 16];
    return kl_slice(bytes[i], 2);
}

static void check_value(struct kl_slice got, uint32_t want) {
    uint32_t value;
    assert_int_equal(got.len, sizeof(value) + want % 50);
    memcpy(&value, got.ptr, sizeof(value));
    assert_int_equal(value, want);
}

static void write_random(void) {
    static uint32_t next;
    unsigned f = (unsigned)below(CFS), i = (unsigned)below(KEYS);
    if (below(3) == 0) {
        kl_batch_del(batch, family[f], key_of(i));
        now.value[f][i] = 0;
        return;
    }
    char bytes[60] = {0};
    now.value[f][i] = ++next;
    memcpy(bytes, &next, sizeof(next));
    kl_batch_put(batch, family[f], key_of(i), kl_slice(bytes, sizeof(next) + next % 50));
}

/* Checks that reading each key through the batch returns the pending value, and that the store returns the committed
 * value. */
static void check_gets(void) {
    struct kl_buf buf = {0};
    for (unsigned f = 0; f < CFS; f++) {
        for (unsigned i = 0; i < KEYS; i++) {
            enum kl_rc rc = kl_batch_get(batch, family[f], key_of(i), &buf, NULL);
            assert_int_equal(rc, now.value[f][i] ? KL_OK : KL_E_NOT_FOUND);
            if (rc == KL_OK) {
                check_value(kl_buf_view(&buf), now.value[f][i]);
            }
            struct kl_pinned p = {0};
            rc = kl_kv_get(store, NULL, family[f], key_of(i), &p, NULL);
            assert_int_equal(rc, committed.value[f][i] ? KL_OK : KL_E_NOT_FOUND);
            if (rc == KL_OK) {
                check_value(p.value, committed.value[f][i]);
            }
            kl_pinned_release(&p);
        }
    }
    kl_buf_deinit(&buf);
}

/* Returns the first key in [low, high) that exists in the model, searching from `i` forward (step 1) or backward (step
 * -1). Returns -1 if there is none. */
static int present(const struct model *m, unsigned f, int i, int step, int low, int high) {
    for (; i >= low && i < high; i += step) {
        if (m->value[f][i]) {
            return i;
        }
    }
    return -1;
}

static void check_position(struct kl_iter *it, const struct model *m, unsigned f, int at) {
    assert_int_equal(kl_iter_valid(it), at >= 0);
    if (at >= 0) {
        assert_true(kl_slice_eq(kl_iter_key(it), key_of((unsigned)at)));
        check_value(kl_iter_value(it), m->value[f][at]);
    }
}

/* Moves an iterator randomly in both directions, over one prefix or over all keys, and compares each position with the
 * model. */
static void check_walk(bool through_batch) {
    const struct model *m = through_batch ? &now : &committed;
    unsigned f = (unsigned)below(CFS);
    int group = (int)below(5), low = group < 4 ? 16 * group : 0, high = group < 4 ? low + 16 : KEYS;
    struct kl_iter_options options = {.cf = family[f]};
    if (group < 4) {
        options.prefix = kl_slice(key_of((unsigned)low).ptr, 1);
    }
    struct kl_iter *it = through_batch ? kl_batch_iter(batch, &options) : kl_iter_new(store, &options);
    if (group < 3 && below(3) == 0) { /* the other prefixes have no upper bound */
        low += (int)below(8);
        high -= 1 + (int)below(8);
        kl_iter_narrow(it, key_of((unsigned)low), key_of((unsigned)high));
    }
    int at = -1;
    for (int step = 0; step < 40; step++) {
        int to = (int)below(KEYS);
        switch (at < 0 ? below(3) : below(8)) {
        case 0:
            kl_iter_seek_first(it);
            at = present(m, f, low, 1, low, high);
            break;
        case 1:
            kl_iter_seek_last(it);
            at = present(m, f, high - 1, -1, low, high);
            break;
        case 2:
            kl_iter_seek(it, key_of((unsigned)to));
            at = present(m, f, KL_MAX(to, low), 1, low, high);
            break;
        case 3:
        case 4:
            kl_iter_prev(it);
            at = present(m, f, at - 1, -1, low, high);
            break;
        default:
            kl_iter_next(it);
            at = present(m, f, at + 1, 1, low, high);
            break;
        }
        check_position(it, m, f, at);
    }
    assert_ok(kl_iter_status(it, NULL));
    kl_iter_free(it);
}

/* Performs one random action: a savepoint, rollback, commit, clear, check or series of writes. */
static void step(void) {
    switch (below(12)) {
    case 0:
        if (n_saved < DEPTH) {
            saved_count[n_saved] = kl_batch_count(batch);
            saved[n_saved++] = now;
            kl_batch_save_point(batch);
        }
        return;
    case 1:
        if (n_saved > 0) {
            kl_batch_rollback(batch);
            now = saved[--n_saved];
            assert_int_equal(kl_batch_count(batch), saved_count[n_saved]);
        }
        return;
    case 2:
        if (below(4) == 0) {
            assert_ok(kl_kv_commit(store, &batch, 1, false, NULL));
            kl_batch_clear(batch);
            committed = now;
            n_saved = 0;
        }
        return;
    case 3:
        if (below(8) == 0) {
            kl_batch_clear(batch);
            now = committed;
            n_saved = 0;
        }
        return;
    case 4:
        check_gets();
        return;
    case 5:
    case 6:
        check_walk(true);
        return;
    case 7:
        check_walk(false);
        return;
    default:
        for (uint64_t i = below(6); i > 0; i--) {
            write_random();
        }
    }
}

static void test_long_against_model(void **state) {
    for (int i = 0; i < 20000; i++) {
        step();
    }
}

/* A long transaction forms sorted runs that have many versions of each key, and rolls parts of them back. */
static void test_sorted_runs(void **state) {
    for (int i = 0; i < 1500; i++) {
        const struct model before = now;
        kl_batch_save_point(batch);
        for (uint64_t n = below(20); n > 0; n--) {
            write_random();
        }
        check_walk(true);
        if (below(4) == 0) {
            kl_batch_rollback(batch);
            now = before;
        } else {
            kl_batch_release_save_point(batch);
        }
    }
    assert_true(kl_batch__runs(batch).n > 0);
    kl_batch_clear(batch);
    now = committed;
    n_saved = 0;
}

/* ---- provisional sequence numbers and range deletions ---- */

/* An operation that is applied twice: with provisional sequence numbers to a batch that is then appended to another
 * batch, and with final numbers, key by key, to a second store. Both stores must end up with the same contents. */
struct numbered {
    enum { PUT_ROW, DEL_ROW, PUT_PK, PUT_ENTRY, DEL_ENTRY, PUT_TEXT, DEL_RANGE, KINDS } kind;
    int64_t seq, origin, prev, to;
    bool tombstone;
};
static const struct kl_layout_col numbered_col = {.column_id = 1, .type = {.id = KL_T_BIGINT}};
static struct kl_layout numbered_layout;

static struct kl_slice numbered_key(char out[9], char first, int64_t seq) {
    uint64_t be = __builtin_bswap64((uint64_t)seq);
    out[0] = first;
    memcpy(out + 1, &be, 8);
    return kl_slice(out, 9);
}

/* Adds the operation to the batch. If `seqs` is not NULL, replaces provisional sequence numbers with final ones
 * first. */
static void write_numbered(struct kl_batch *b, const struct numbered *x, const struct kl_snowflake_block *seqs) {
    char key[9], value[9];
    struct kl_slice name = numbered_key(key, 'a', seqs != NULL ? kl_seq_resolve(x->seq, seqs) : x->seq), entry;
    struct kl_row_head head = {
        .schema_version = 300, .tombstone = x->tombstone, .seq = x->seq, .origin_seq = x->origin, .prev_seq = x->prev};
    struct kl_val v = kl_val_i64(x->seq % 1000);
    struct kl_buf row = {0};
    if (seqs != NULL) {
        head.seq = kl_seq_resolve(x->seq, seqs);
        head.origin_seq = kl_seq_resolve(x->origin, seqs);
        head.prev_seq = kl_seq_resolve(x->prev, seqs);
    }
    switch (x->kind) {
    case PUT_ROW:
        assert_ok(kl_row_encode(&numbered_layout, &head, &v, &row, NULL));
        kl_batch_put_seq(b, KL_CF_ROW, name, kl_buf_view(&row), KL_SEQ_IN_KEY | KL_SEQ_IN_ROW);
        kl_buf_deinit(&row);
        return;
    case DEL_ROW:
        kl_batch_del_seq(b, KL_CF_ROW, name);
        return;
    case PUT_PK:
        entry = numbered_key(value, 1, head.seq);
        kl_batch_put_seq(b, KL_CF_PK, kl_slice(&"abcdefgh"[x->prev % 8], 1), entry, KL_SEQ_IN_VALUE);
        return;
    case PUT_ENTRY:
        kl_batch_put_seq(b, KL_CF_IDX, name, KL_SLICE_NONE, KL_SEQ_IN_KEY);
        return;
    case DEL_ENTRY:
        kl_batch_del_seq(b, KL_CF_IDX, name);
        return;
    case PUT_TEXT: /* data that only resembles a provisional sequence number must not be rewritten */
        entry = numbered_key(value, 1, x->seq);
        kl_batch_put(b, KL_CF_IDX, entry, entry);
        return;
    default:
        kl_batch_del_range(
            b, KL_CF_ROW, numbered_key(key, 'a', x->seq), x->to > 0 ? numbered_key(value, 'a', x->to) : KL_SLICE_NONE);
    }
}

static void delete_keys(struct kl_kv *s, struct kl_batch *b, const struct numbered *x) {
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_ROW});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        int64_t seq = kl_key_row_seq(kl_iter_key(it));
        if (seq >= x->seq && (x->to == 0 || seq < x->to)) {
            kl_batch_del(b, KL_CF_ROW, kl_iter_key(it));
        }
    }
    assert_ok(kl_iter_end(it, KL_OK, NULL));
}

static void assert_same(struct kl_kv *a, struct kl_kv *b, enum kl_cf cf) {
    struct kl_iter *x = kl_iter_new(a, &(struct kl_iter_options){.cf = cf});
    struct kl_iter *y = kl_iter_new(b, &(struct kl_iter_options){.cf = cf});
    kl_iter_seek_first(y);
    for (kl_iter_seek_first(x); kl_iter_valid(x); kl_iter_next(x), kl_iter_next(y)) {
        assert_true(kl_iter_valid(y));
        assert_true(kl_slice_eq(kl_iter_key(x), kl_iter_key(y)));
        assert_true(kl_slice_eq(kl_iter_value(x), kl_iter_value(y)));
    }
    assert_false(kl_iter_valid(y));
    kl_iter_free(x);
    kl_iter_free(y);
}

/* Applies a random list of operations to both stores: to `appended` through kl_batch_append, and to `plain` one at a
 * time. `real` holds final sequence numbers that the operations may refer to. */
static void apply_random_ops(
    struct kl_kv *appended, struct kl_kv *plain, struct kl_snowflake *ids, int64_t *real, size_t n_real) {
    struct numbered ops[60];
    size_t n = 1 + below(KL_LEN(ops));
    struct kl_batch *provisional = kl_batch_new(appended), *to = kl_batch_new(appended), *one = kl_batch_new(plain);
    for (size_t i = 0; i < n; i++) {
        int64_t known = real[below(n_real)],
                earlier = i > 0 && below(2) ? KL_PROVISIONAL_SEQ + (int64_t)below(i) : known;
        ops[i] = (struct numbered){.kind = below(KINDS), .tombstone = below(2), .seq = KL_PROVISIONAL_SEQ + (int64_t)i};
        if (ops[i].kind == DEL_RANGE) {
            int64_t other = real[below(n_real)];
            ops[i].seq = KL_MIN(known, other);
            ops[i].to = below(4) ? KL_MAX(known, other) : 0;
        } else if (ops[i].kind == DEL_ROW || ops[i].kind == DEL_ENTRY) {
            ops[i].seq = earlier;
        } else if (below(2)) {
            ops[i].prev = earlier;
            ops[i].origin = below(3) ? known : 0;
        } else {
            ops[i].origin = ops[i].seq;
        }
        write_numbered(provisional, &ops[i], NULL);
    }
    if (below(2)) {
        kl_batch_sort(provisional);
    }
    struct kl_snowflake_block seqs = kl_snowflake_block(ids, (uint32_t)n);
    kl_batch_append(to, provisional, &seqs);
    commit_one(appended, to);
    for (size_t i = 0; i < n; i++) {
        if (ops[i].kind == DEL_RANGE) {
            delete_keys(plain, one, &ops[i]);
        } else {
            write_numbered(one, &ops[i], &seqs);
        }
        commit_one(plain, one);
    }
    real[below(n_real)] = kl_snowflake_at(&seqs, (uint32_t)below(n));
    kl_batch_free(provisional);
    kl_batch_free(to);
    kl_batch_free(one);
}

/* Checks that appending a batch with provisional sequence numbers and range deletions is equivalent to applying its
 * operations individually. */
static void test_numbers_and_ranges(void **state) {
    char dirs[2][600];
    struct kl_kv *stores[2];
    struct kl_snowflake ids;
    int64_t real[8];
    for (int i = 0; i < 2; i++) {
        snprintf(dirs[i], sizeof(dirs[i]), "%s-%d", clean_test_dir("numbers"), i);
        stores[i] = open_store(dirs[i]);
    }
    kl_layout_init(&numbered_layout, 300, &numbered_col, 1);
    kl_snowflake_init(&ids, 3);
    for (size_t i = 0; i < KL_LEN(real); i++) {
        real[i] = kl_snowflake_next(&ids);
    }
    for (int i = 0; i < 300; i++) {
        apply_random_ops(stores[0], stores[1], &ids, real, KL_LEN(real));
        assert_same(stores[0], stores[1], KL_CF_ROW);
        assert_same(stores[0], stores[1], KL_CF_PK);
        assert_same(stores[0], stores[1], KL_CF_IDX);
    }
    kl_layout_deinit(&numbered_layout);
    for (int i = 0; i < 2; i++) {
        kl_kv_close(stores[i]);
        kl_dir_discard(dirs[i]);
    }
}

/* Checks that rolling back a savepoint with no writes after it leaves earlier writes intact. */
static void test_rollback_without_writes(void **state) {
    kl_batch_clear(batch);
    n_saved = 0;
    kl_batch_put(batch, KL_CF_META, KL_S("a"), KL_S("1"));
    kl_batch_save_point(batch);
    kl_batch_save_point(batch);
    kl_batch_rollback(batch);
    kl_batch_put(batch, KL_CF_META, KL_S("a"), KL_S("2"));
    kl_batch_save_point(batch);
    kl_batch_rollback(batch);
    struct kl_buf buf = {0};
    assert_ok(kl_batch_get(batch, KL_CF_META, KL_S("a"), &buf, NULL));
    assert_true(kl_slice_eq_str(kl_buf_view(&buf), "2"));
    kl_batch_rollback(batch);
    assert_ok(kl_batch_get(batch, KL_CF_META, KL_S("a"), &buf, NULL));
    assert_true(kl_slice_eq_str(kl_buf_view(&buf), "1"));
    assert_int_equal(kl_batch_count(batch), 1);
    kl_batch_clear(batch);
    assert_int_equal(kl_batch_count(batch), 0);
    assert_int_equal(kl_batch_get(batch, KL_CF_META, KL_S("a"), &buf, NULL), KL_E_NOT_FOUND);
    kl_buf_deinit(&buf);
}

/* Checks that unused savepoints take no memory. Commands that write nothing to the store, such as STREAM inserts or
 * updates that match no rows, never release their savepoints. */
static void test_unused_save_points(void **state) {
    kl_batch_clear(batch);
    n_saved = 0;
    size_t before = mallinfo2().uordblks;
    for (int i = 0; i < 1000000; i++) {
        kl_batch_save_point(batch);
    }
    assert_true(mallinfo2().uordblks <= before + 65536);
    kl_batch_clear(batch);
}

/* Checks that 3 MiB values can be read before and after a commit, and that a buffer that is too small causes
 * KL_E_TOO_LARGE. */
static void test_large_values(void **state) {
    kl_batch_clear(batch);
    size_t n = 3u << 20;
    char *big = malloc(n);
    memset(big, 'x', n);
    struct kl_buf buf = {0};
    for (int round = 0; round < 3; round++) {
        big[0] = (char)('0' + round);
        kl_batch_put(batch, KL_CF_META, KL_S("big"), kl_slice(big, n));
        assert_ok(kl_batch_get(batch, KL_CF_META, KL_S("big"), &buf, NULL));
        assert_true(kl_slice_eq(kl_buf_view(&buf), kl_slice(big, n)));
        commit_one(store, batch);
        assert_ok(kl_batch_get(batch, KL_CF_META, KL_S("big"), &buf, NULL));
        assert_true(kl_slice_eq(kl_buf_view(&buf), kl_slice(big, n)));
    }
    struct kl_buf small;
    struct kl_err err = {0};
    kl_buf_init(&small, 1000);
    assert_int_equal(kl_batch_get(batch, KL_CF_META, KL_S("big"), &small, &err), KL_E_TOO_LARGE);
    kl_buf_deinit(&small);
    kl_buf_deinit(&buf);
    free(big);
}

static void test_copy_keeps_range_deletions(void **state) {
    struct kl_batch *original = kl_batch_new(store);
    kl_batch_put(original, KL_CF_META, KL_S("a"), KL_S("1"));
    kl_batch_del_range(original, KL_CF_META, KL_S("b"), KL_S("c"));
    struct kl_batch *copy = kl_batch_copy(original);
    assert_true(kl_batch__has_range(copy));
    kl_batch_free(copy);
    kl_batch_free(original);
}

/* Counts the iterator's keys, and frees it. */
static size_t count_and_free(struct kl_iter *it) {
    size_t n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n;
}

/* The source grows, forms sorted runs and rolls parts of them back, while a copy has an open iterator. */
static void test_copy_is_a_position(void **state) {
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = KL_S("position1")};
    kl_auto_batch *source = kl_batch_new(store);
    size_t n = 0;
    for (unsigned round = 0; round < 200; round++) {
        kl_auto_batch *copy = kl_batch_copy(source);
        struct kl_iter *early = kl_batch_iter(copy, &options);
        kl_batch_save_point(source);
        for (unsigned i = 0; i < 30; i++) {
            kl_autofree char *key = kl_xprintf("position%u/%u/%u", i % 3, i, round);
            kl_batch_put(source, KL_CF_META, kl_slice_str(key), KL_S("value"));
            assert_false(kl_batch_has(copy, KL_CF_META, kl_slice_str(key)));
        }
        assert_int_equal(count_and_free(kl_batch_iter(source, &options)), n + 10);
        assert_int_equal(count_and_free(kl_batch_iter(copy, &options)), n);
        assert_int_equal(count_and_free(early), n);
        if (round % 3 == 0) {
            n += 10;
        } else {
            kl_batch_rollback(source);
        }
    }
}

/* Other iterators merge the source's runs, and rollbacks shorten them, between any two steps over a copy. */
static void test_runs_change_during_a_walk(void **state) {
    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = KL_S("walk")};
    kl_auto_batch *source = kl_batch_new(store);
    char key[32];
    for (unsigned i = 0; i < 600; i++) {
        snprintf(key, sizeof(key), "walk%03u", i * 7 % 300);
        kl_batch_put(source, KL_CF_META, kl_slice_str(key), i < 300 ? KL_S("older") : KL_S("seen"));
        kl_iter_free(kl_batch_iter(source, &options));
    }

    for (int backward = 0; backward < 2; backward++) {
        kl_auto_batch *copy = kl_batch_copy(source);
        kl_auto_iter *it = kl_batch_iter(copy, &options);
        kl_batch_save_point(source);
        (backward ? kl_iter_seek_last : kl_iter_seek_first)(it);
        for (unsigned i = 0; i < 300; i++) {
            snprintf(key, sizeof(key), "walk%03u", backward ? 299 - i : i);
            assert_true(kl_iter_valid(it) && kl_slice_eq_str(kl_iter_key(it), key));
            assert_true(kl_slice_eq(kl_iter_value(it), KL_S("seen")));
            for (unsigned k = 0; k < 10; k++) {
                snprintf(key, sizeof(key), "walk%03u%s", (unsigned)below(300), k % 2 ? "x" : "");
                kl_batch_put(source, KL_CF_META, kl_slice_str(key), KL_S("later"));
                kl_iter_free(kl_batch_iter(source, &options));
            }
            if (i % 100 == 99) {
                kl_batch_rollback(source);
                kl_batch_save_point(source);
            }
            (backward ? kl_iter_prev : kl_iter_next)(it);
        }
        assert_false(kl_iter_valid(it));
    }
}

/* Checks that the batches of 256 shards do not keep the memory of their largest commits. */
static void cleared_batches_are_small(void **state) {
    static const char value[100000];
    struct kl_kv *s = open_store(clean_test_dir("cleared"));
    struct kl_batch *batches[256];
    size_t before = mallinfo2().uordblks;
    for (size_t i = 0; i < KL_LEN(batches); i++) {
        batches[i] = kl_batch_new(s);
        kl_batch_put(batches[i], KL_CF_META, KL_S("key"), kl_slice(value, sizeof(value)));
        kl_batch_clear(batches[i]);
    }
    assert_true(mallinfo2().uordblks < before + (10 << 20));
    for (size_t i = 0; i < KL_LEN(batches); i++) {
        kl_batch_free(batches[i]);
    }
    kl_kv_close(s);
}

/* The operations that remain after a removed prefix can still be read and committed. */
static void test_commit_in_parts(void **state) {
    kl_auto_batch *all = kl_batch_new(store);
    kl_auto_batch *rest = kl_batch_new(store);
    kl_auto_buf value = {0};
    struct kl_err err;
    kl_batch_put(all, KL_CF_META, KL_S("part a"), KL_S("1"));
    kl_batch_del(all, KL_CF_META, KL_S("part b"));
    kl_batch_put(all, KL_CF_META, KL_S("part b"), KL_S("2"));
    assert_true(kl_batch_has(all, KL_CF_META, KL_S("part a")));
    kl_batch_del(all, KL_CF_META, KL_S("part c"));
    kl_batch_append_from(rest, all, 2);
    kl_batch_remove_first(all, 2);
    assert_int_equal(kl_batch_bytes(all), kl_batch_bytes(rest));
    assert_false(kl_batch_has(all, KL_CF_META, KL_S("part a")));
    assert_true(kl_batch_has(all, KL_CF_META, KL_S("part c")));
    assert_int_equal(kl_batch_get(all, KL_CF_META, KL_S("part b"), &value, &err), KL_OK);
    assert_true(kl_slice_eq(kl_buf_view(&value), KL_S("2")));

    kl_batch_del_range(all, KL_CF_META, KL_S("part d"), KL_S("part e"));
    kl_batch_remove_first(all, 1);
    assert_false(kl_batch_is_plain(all));
    assert_int_equal(kl_kv_commit(store, &all, 1, false, &err), KL_OK);
    assert_int_equal(kl_batch_get(all, KL_CF_META, KL_S("part b"), &value, &err), KL_E_NOT_FOUND);
}

/* Checks that a batch with borrowed values is committed like one that stores them, also without its first part. */
static void test_commit_of_borrowed_values(void **state) {
    static const char long_value[300] = "long";
    const struct kl_slice values[] = {kl_slice(long_value, sizeof(long_value)), KL_S(""), KL_S("abc")};
    kl_auto_batch *borrowing = kl_batch_new(store);
    kl_auto_batch *storing = kl_batch_new(store);
    for (unsigned i = 0; i < 12; i++) {
        kl_batch_put(storing, KL_CF_META, key_of(i), values[i % 3]);
        (i % 4 == 0 ? kl_batch_put_seq : kl_batch_put_borrowed)(borrowing, KL_CF_META, key_of(i), values[i % 3], 0);
    }
    for (size_t n = 0; n < 4; n++) {
        kl_auto_buf serialized = {0};
        kl_batch_remove_first(storing, n);
        kl_batch_remove_first(borrowing, n);
        kl_batch__serialize(borrowing, &serialized);
        assert_int_equal(kl_batch_bytes(borrowing), kl_batch_bytes(storing));
        assert_true(kl_slice_eq(kl_buf_view(&serialized), kl_slice_from(kl_batch__rep(storing), KL_BATCH__HEADER)));
    }

    kl_auto_pinned stored = {0};
    assert_int_equal(kl_kv_commit(store, &borrowing, 1, false, NULL), KL_OK);
    assert_int_equal(kl_kv_get(store, NULL, KL_CF_META, key_of(9), &stored, NULL), KL_OK);
    assert_true(kl_slice_eq(stored.value, values[0]));
}

/* Checks that borrowed values act like stored ones through a rollback, a sort and an append, but use no memory. */
static void test_borrowed_values(void **state) {
    static char values[KEYS][20000];
    static const size_t lengths[] = {0, 1, 127, 128, 16383, 16384, sizeof(values[0])};
    struct kl_batch *borrowing = kl_batch_new(store), *storing = kl_batch_new(store);
    for (int round = 0; round < 3; round++) { /* the later rounds write to sorted batches */
        for (unsigned n = 0; n < 300; n++) {
            const unsigned i = (unsigned)below(KEYS), v = (unsigned)below(KEYS);
            const struct kl_slice value = kl_slice(memset(values[v], (int)v, sizeof(values[v])), lengths[n % 7]);
            kl_batch_put(storing, family[n % CFS], key_of(i), value);
            kl_batch_put_borrowed(borrowing, family[n % CFS], key_of(i), value, 0);
            kl_batch_save_point(borrowing);
            kl_batch_put_borrowed(borrowing, family[n % CFS], key_of(i), KL_S("rolled back"), 0);
            kl_batch_rollback(borrowing);
        }
        assert_int_equal(kl_batch_bytes(borrowing), kl_batch_bytes(storing));
        assert_true(kl_batch_memory_bytes(borrowing) < (size_t)50 * 300 * (size_t)(round + 1));

        /* Only one of the batches is sorted, so that the other one is the model. */
        kl_batch_sort(borrowing);
        struct kl_batch *appended = kl_batch_new(store);
        kl_batch_append(appended, borrowing, NULL);
        assert_int_equal(kl_batch__rep(appended).len, kl_batch_bytes(borrowing));
        kl_auto_buf want = {0};
        kl_auto_buf got = {0};
        for (unsigned n = 0; n < CFS * KEYS; n++) {
            const enum kl_rc rc = kl_batch_get(storing, family[n % CFS], key_of(n / CFS), &want, NULL);
            for (int k = 0; k < 2; k++) {
                assert_int_equal(
                    kl_batch_get(k ? appended : borrowing, family[n % CFS], key_of(n / CFS), &got, NULL), rc);
                assert_true(kl_slice_eq(kl_buf_view(&got), kl_buf_view(&want)));
            }
        }
        kl_batch_free(storing);
        storing = appended;
    }
    kl_batch_free(borrowing);
    kl_batch_free(storing);
}

int main(void) {
    seed_from_env();
    const char *store_dir = clean_test_dir("batch");
    store = open_store(store_dir);
    batch = kl_batch_new(store);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cleared_batches_are_small),
        cmocka_unit_test(test_long_against_model),
        cmocka_unit_test(test_sorted_runs),
        cmocka_unit_test(test_numbers_and_ranges),
        cmocka_unit_test(test_rollback_without_writes),
        cmocka_unit_test(test_unused_save_points),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_copy_keeps_range_deletions),
        cmocka_unit_test(test_copy_is_a_position),
        cmocka_unit_test(test_runs_change_during_a_walk),
        cmocka_unit_test(test_commit_in_parts),
        cmocka_unit_test(test_borrowed_values),
        cmocka_unit_test(test_commit_of_borrowed_values),
    };
    int failures = cmocka_run_group_tests(tests, NULL, NULL);
    kl_batch_free(batch);
    kl_batch_free(NULL);
    kl_kv_close(store);
    kl_dir_discard(store_dir);
    return failures;
}
