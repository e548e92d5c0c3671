/* Reads commits back from the store's write-ahead log as entries, and checks that applying them reproduces the
 * store. */
#include "../kv/store_test.h"
#include "commit/writers.h"
#include "raft/position.h"

#include <sys/stat.h>

#define SHARDS 3

static struct kl_kv *store;
static struct kl_commit_log *log_;
static struct kl_batch *batches[SHARDS];
static char dir[512];

static void open_all(void) {
    int64_t last_seq;
    store = open_store(dir);
    log_ = kl_commit_log_new(store, true);
    for (uint16_t i = 0; i < SHARDS; i++) {
        assert_int_equal(kl_commit_log_recover(log_, i, &last_seq, NULL), KL_OK);
        batches[i] = kl_batch_new(store);
    }
}

static void close_all(void) {
    for (size_t i = 0; i < SHARDS; i++) {
        kl_batch_free(batches[i]);
    }
    kl_commit_log_free(log_);
    kl_kv_close(store);
}

static int setup(void **state) {
    (void)state;
    snprintf(dir, sizeof(dir), "%s", clean_test_dir("log"));
    open_all();
    return 0;
}

static int teardown(void **state) {
    (void)state;
    close_all();
    return kl_dir_remove(dir) != KL_OK;
}

/* ---- random commits ---- */

static struct kl_scope random_scope(uint16_t shard) {
    static const char *const users[] = {"ann", "bob", "\xff\xff", "x"};
    return below(4) == 0
               ? (struct kl_scope){.shard = shard, .kind = KL_SCOPE_SHARED}
               : (struct kl_scope){.shard = shard, .kind = KL_SCOPE_USER, .user = kl_slice_str(users[below(4)])};
}

/* Adds a random put, delete or range delete to the batch, within a random scope (one user's data or the shared data) of
 * the shard. */
static void change_scope(struct kl_batch *b, uint16_t shard) {
    const struct kl_scope scope = random_scope(shard);
    enum kl_cf cf = (enum kl_cf)(KL_CF_ROW + below(5));
    uint32_t id = below(5) == 0 ? 0xffffffff : 1 + (uint32_t)below(3);
    char value[300];
    struct kl_key key, to;
    kl_key_row(&key, &scope, id, 1 + (int64_t)below(40));
    memset(value, 'a' + (int)below(26), sizeof(value));
    switch (below(12)) {
    case 0: /* delete a range of rows */
        kl_key_row(&to, &scope, id, kl_key_row_seq(kl_key_view(&key)) + (int64_t)below(20));
        kl_batch_del_range(b, cf, kl_key_view(&key), kl_key_view(&to));
        break;
    case 1: /* delete a whole partition */
        kl_key_partition(&key, &scope, id);
        to = key;
        assert_true(kl_key_next_prefix(&to));
        kl_batch_del_range(b, cf, kl_key_view(&key), kl_key_view(&to));
        break;
    case 2: /* delete all data of one user, or all shared data */
        kl_key_scope(&key, &scope);
        to = key;
        assert_true(kl_key_next_prefix(&to));
        kl_batch_del_range(b, cf, kl_key_view(&key), kl_key_view(&to));
        break;
    case 3:
    case 4:
        kl_batch_del(b, cf, kl_key_view(&key));
        break;
    default:
        kl_batch_put(b, cf, kl_key_view(&key), kl_slice(value, below(sizeof(value))));
    }
}

static void change_record(struct kl_batch *b) {
    enum kl_cf cf = below(2) ? KL_CF_META : KL_CF_LOG;
    char from[2] = {1, (char)('a' + below(20))}, to[2] = {1, (char)(from[1] + (char)below(5))};
    if (below(6) == 0) {
        kl_batch_del_range(b, cf, kl_slice(from, 2), cf == KL_CF_META || below(4) ? kl_slice(to, 2) : KL_SLICE_NONE);
    } else if (below(4) == 0) {
        kl_batch_del(b, cf, kl_slice(from, 2));
    } else {
        kl_batch_put(b, cf, kl_slice(from, 2), kl_slice(to, below(3)));
    }
}

/* Commits batches of random operations for a random, nonempty subset of the shards. */
static void commit_random(void) {
    struct kl_commit commits[SHARDS];
    size_t n = 0;
    for (uint16_t i = 0; i < SHARDS; i++) {
        if (below(2) && (n > 0 || i < SHARDS - 1)) {
            continue;
        }
        for (size_t k = below(20); k > 0; k--) {
            below(5) ? change_scope(batches[i], i) : change_record(batches[i]);
        }
        commits[n++] = (struct kl_commit){.shard = i, .batch = batches[i], .last_seq = (int64_t)below(1000)};
    }
    assert_int_equal(kl_commit_log_commit(log_, commits, n, NULL), KL_OK);
    for (size_t i = 0; i < SHARDS; i++) {
        kl_batch_clear(batches[i]);
    }
}

/* Makes a bulk commit, whose operations are stored in files that the log only references. */
static void commit_large(void) {
    static const struct kl_snowflake_block none;
    const struct kl_scope scope = random_scope(1);
    const struct kl_commit commit = {.shard = 1, .batch = batches[1], .last_seq = 7};
    struct kl_batch *from = kl_batch_new(store);
    struct kl_bulk *bulk;
    struct kl_key key;
    char value = (char)('a' + below(26));
    for (int64_t i = 0; i < 21000; i++) {
        kl_key_row(&key, &scope, 2, 1 + i / 2);
        kl_batch_put(from, i % 2 ? KL_CF_PK : KL_CF_ROW, kl_key_view(&key), kl_slice(&value, 1));
    }
    kl_batch_sort(from);
    assert_int_equal(kl_bulk_new(from, &none, &bulk, NULL), KL_OK);
    change_record(batches[1]);
    kl_batch_append_bulk(batches[1], bulk);
    /* use a table that is not in the bulk files, because the batch must not repeat any of their keys */
    kl_key_row(&key, &scope, 3, 1);
    kl_batch_put(batches[1], KL_CF_ROW, kl_key_view(&key), kl_slice(&value, 1));
    assert_int_equal(kl_commit_log_commit(log_, &commit, 1, NULL), KL_OK);
    kl_batch_clear(batches[1]);
    kl_bulk_free(bulk);
    kl_batch_free(from);
}

/* ---- reading the log back ---- */

static void read_entry(struct kl_tail *tail, struct kl_buf *out) {
    struct kl_entry_writer w;
    struct kl_op op;
    struct kl_err err = {0};
    enum kl_rc rc;
    kl_buf_clear(out);
    kl_entry_begin(&w, out);
    while ((rc = kl_tail_op(tail, &op, &err)) == KL_OK) {
        assert_int_equal(kl_entry_add(&w, &op, &err), KL_OK);
    }
    assert_int_equal(rc, KL_E_END);
    assert_int_equal(kl_entry_end(&w, &err), KL_OK);
}

/* Applies an entry to the store `to`, and checks that each shard's commit numbers are consecutive. */
static void apply_entry(struct kl_kv *to, struct kl_slice bytes, uint64_t numbers[SHARDS]) {
    struct kl_batch *b = kl_batch_new(to);
    struct kl_entry e;
    struct kl_op op;
    enum kl_rc rc;
    bool is_numbered = false;
    assert_int_equal(kl_entry_open(bytes, &e, NULL), KL_OK);
    while ((rc = kl_entry_section(&e, NULL)) == KL_OK) {
        if (e.number != 0) {
            assert_int_equal(e.number, ++numbers[e.shard]);
            is_numbered = true;
        }
        assert_true(e.time_us > 1000000000000000 && e.last_seq < 1000);
        while ((rc = kl_entry_op(&e, &op, NULL)) == KL_OK) {
            assert_int_equal(kl_entry_apply(&e, &op, b, NULL), KL_OK);
        }
        assert_int_equal(rc, KL_E_END);
    }
    assert_int_equal(rc, KL_E_END);
    assert_true(is_numbered);
    assert_int_equal(kl_kv_commit(to, &b, 1, false, NULL), KL_OK);
    kl_batch_free(b);
}

/* Checks that `copy` has the same keys and values as the store, except for the per-shard metadata. */
static void expect_same(struct kl_kv *copy) {
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        struct kl_iter *a = kl_iter_new(store, &(struct kl_iter_options){.cf = (enum kl_cf)cf});
        struct kl_iter *b = kl_iter_new(copy, &(struct kl_iter_options){.cf = (enum kl_cf)cf});
        kl_iter_seek_first(b);
        for (kl_iter_seek_first(a); kl_iter_valid(a); kl_iter_next(a)) {
            if (cf == KL_CF_META && kl_iter_key(a).ptr[0] == KL_META_SHARD) {
                continue;
            }
            assert_true(kl_iter_valid(b));
            assert_true(kl_slice_eq(kl_iter_key(a), kl_iter_key(b)));
            assert_true(kl_slice_eq(kl_iter_value(a), kl_iter_value(b)));
            kl_iter_next(b);
        }
        assert_false(kl_iter_valid(b));
        kl_iter_free(a);
        kl_iter_free(b);
    }
}

/* Checks that replaying the log reproduces the store, including across flushes, new log files and reopening the
 * store. */
static void entries_reproduce_the_store(void **state) {
    (void)state;
    char other[600];
    uint64_t numbers[SHARDS] = {0}, position = kl_kv_next_position(store);
    struct kl_buf entry = {0};
    struct kl_commit_at at;
    snprintf(other, sizeof(other), "%s-copy", dir);
    kl_dir_discard(other);
    struct kl_kv *copy = open_store(other);
    struct kl_tail *tail = kl_tail_new(store, position);
    for (int round = 0; round < 60; round++) {
        kl_commit_log_set_writers(log_, 1 + (unsigned)below(SHARDS));
        for (size_t i = below(30); i > 0; i--) {
            commit_random();
        }
        bool large = round % 10 == 5;
        if (large) {
            commit_large();
            for (size_t i = below(3); i > 0; i--) {
                commit_random();
            }
        }
        for (int cf = below(2) ? 0 : KL_CF_COUNT; cf < KL_CF_COUNT; cf++) {
            /* flush in half of the rounds, because the write-ahead log may drop data once it has been flushed */
            assert_int_equal(kl_kv_flush(store, (enum kl_cf)cf, NULL), KL_OK);
        }
        if (below(6) == 0) {
            kl_tail_free(tail);
            close_all();
            open_all();
            tail = kl_tail_new(store, position);
        }
        enum kl_rc rc;
        while ((rc = kl_tail_next(tail, &at, NULL)) == KL_OK) {
            assert_true(at.position == position || (large && at.position > position));
            position = at.next;
            read_entry(tail, &entry);
            if (entry.len > 1) { /* an empty entry is an internal write of the store */
                apply_entry(copy, kl_buf_view(&entry), numbers);
            }
        }
        assert_int_equal(rc, KL_E_END);
        kl_kv_trim_log(store, position);
        expect_same(copy);
    }
    kl_tail_free(tail);
    kl_buf_deinit(&entry);
    kl_kv_close(copy);
    kl_dir_discard(other);
}

static void gap_is_reported(void **state) {
    (void)state;
    struct kl_commit_at at;
    uint64_t position = kl_kv_next_position(store);
    commit_random();
    assert_int_equal(kl_kv_scrub(store, NULL, 0, NULL, NULL), KL_OK); /* removes the old log files */
    commit_random();
    struct kl_tail *tail = kl_tail_new(store, position);
    assert_int_equal(kl_tail_next(tail, &at, NULL), KL_E_NOT_FOUND);
    kl_tail_free(tail);
}

/* Checks that a position beyond the end of the log is reported as not found, as after a restart from an older copy of
 * the data directory. */
static void position_beyond_the_log_is_reported(void **state) {
    (void)state;
    struct kl_commit_at at;
    commit_random();
    struct kl_tail *tail = kl_tail_new(store, kl_kv_next_position(store) + 1);
    assert_int_equal(kl_tail_next(tail, &at, NULL), KL_E_NOT_FOUND);
    kl_tail_free(tail);
}

/* Checks that applying a commit to a full disk leaves its batch unchanged, so that it can be retried. */
static void a_full_disk_changes_no_batch(void **state) {
    (void)state;
    const struct kl_position at = {.index = 7, .term = 1};
    const struct kl_commit commit = {.shard = 0, .batch = batches[0], .last_seq = 1};
    struct kl_position applied;
    kl_batch_put(batches[0], KL_CF_META, KL_S("\x01x"), KL_S("y"));
    kl_fault_set("store.room:1+");
    for (int i = 0; i < 3; i++) {
        assert_int_equal(kl_commit_log_apply(log_, &at, &commit, 1, NULL), KL_E_DISK_FULL);
        assert_int_equal(kl_batch_count(batches[0]), 1);
    }
    kl_fault_set(NULL);
    assert_int_equal(kl_commit_log_apply(log_, &at, &commit, 1, NULL), KL_OK);
    assert_int_equal(kl_commit_log_applied(store, &applied, NULL), KL_OK);
    assert_int_equal(applied.index, 7);
    kl_batch_clear(batches[0]);
}

static enum kl_rc read_all(struct kl_slice bytes) {
    struct kl_entry e;
    struct kl_op op;
    enum kl_rc rc = kl_entry_open(bytes, &e, NULL);
    while (rc == KL_OK && (rc = kl_entry_section(&e, NULL)) == KL_OK) {
        while (
            (rc = kl_entry_op(&e, &op, NULL)) == KL_OK && (rc = kl_entry_apply(&e, &op, batches[0], NULL)) == KL_OK) {
        }
        rc = rc == KL_E_END ? KL_OK : rc;
    }
    kl_batch_clear(batches[0]);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Checks that a truncated entry is rejected, and that an entry with a flipped bit is either rejected or read as another
 * valid entry. */
static void corrupt_entries(void **state) {
    (void)state;
    struct kl_buf entry = {0};
    struct kl_commit_at at;
    struct kl_tail *tail = kl_tail_new(store, kl_kv_next_position(store));
    kl_batch_put(batches[0], KL_CF_META, KL_S("\x01x"), KL_S("y"));
    kl_batch_put(batches[0], KL_CF_ROW, KL_S("\0\0\1\3ann\0\0\0\1\0\0\0\0\0\0\0\1"), KL_S("row"));
    kl_batch_del_range(batches[0], KL_CF_PK, KL_S("\0\0\1\3ann"), KL_S("\0\0\1\3ano"));
    const struct kl_commit commit = {.shard = 0, .batch = batches[0], .last_seq = 1};
    assert_int_equal(kl_commit_log_commit(log_, &commit, 1, NULL), KL_OK);
    assert_int_equal(kl_tail_next(tail, &at, NULL), KL_OK);
    read_entry(tail, &entry);
    kl_tail_free(tail);
    for (size_t i = 0; i < entry.len; i++) {
        char was = entry.data[i];
        assert_true(i == 1 || read_all(kl_slice(entry.data, i)) != KL_OK);
        entry.data[i] = (char)(was ^ (1 << below(8)));
        enum kl_rc rc = read_all(kl_buf_view(&entry));
        assert_true(rc == KL_OK || rc == KL_E_CORRUPT || rc == KL_E_UNSUPPORTED);
        entry.data[i] = was;
    }
    assert_int_equal(read_all(kl_buf_view(&entry)), KL_OK);
    kl_buf_deinit(&entry);
}

/* Checks that a commit of two shards stores one record, which has their highest _seq. */
static void shards_of_a_writer_share_a_record(void **state) {
    (void)state;
    kl_commit_log_set_writers(log_, 1);
    uint64_t position = kl_kv_next_position(store);
    const struct kl_commit commits[] = {{1, batches[1], 9, false}, {2, batches[2], 7, false}};
    assert_int_equal(kl_commit_log_commit(log_, commits, KL_LEN(commits), NULL), KL_OK);
    assert_int_equal(kl_kv_next_position(store), position + 1);

    /* A later commit of the first shard must not lower the record. */
    close_all();
    open_all();
    int64_t last_seq;
    assert_int_equal(
        kl_commit_log_commit(log_, &(struct kl_commit){.shard = 0, .batch = batches[0], .last_seq = 3}, 1, NULL),
        KL_OK);
    assert_int_equal(kl_commit_log_last_seq(store, NULL, 0, &last_seq, NULL), KL_OK);
    assert_int_equal(last_seq, 9);
}

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(entries_reproduce_the_store, setup, teardown),
        cmocka_unit_test_setup_teardown(shards_of_a_writer_share_a_record, setup, teardown),
        cmocka_unit_test_setup_teardown(gap_is_reported, setup, teardown),
        cmocka_unit_test_setup_teardown(position_beyond_the_log_is_reported, setup, teardown),
        cmocka_unit_test_setup_teardown(corrupt_entries, setup, teardown),
        cmocka_unit_test_setup_teardown(a_full_disk_changes_no_batch, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
