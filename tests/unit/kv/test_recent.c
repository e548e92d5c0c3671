/* Compares the record of recent commits with the store itself. */
#include "base/fault.h"
#include "kv/counters.h"
#include "kv/recent.h"
#include "store_test.h"

#include <pthread.h>

#define PARTITIONS 4
#define COMMITS 3000

static const struct kl_scope scope = {.kind = KL_SCOPE_SHARED};

static struct kl_slice row_key(struct kl_key *k, uint32_t table, int64_t seq) {
    kl_key_row(k, &scope, table, seq);
    return kl_key_view(k);
}

static struct kl_slice prefix_of(struct kl_key *k, uint32_t table) {
    kl_key_partition(k, &scope, table);
    return kl_key_view(k);
}

static int64_t last_seq(struct kl_kv *s, struct kl_snapshot *snap, uint32_t table) {
    struct kl_key k;
    int64_t seq;
    const struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = prefix_of(&k, table), .snap = snap};
    assert_ok(kl_kv_last_seq(s, NULL, &o, &seq, NULL));
    return seq;
}

/* Checks that pending, committed and range operations all count as changes. */
static void reports_later_changes(void **state) {
    struct kl_kv *s = open_store(clean_test_dir("recent"));
    struct kl_batch *b = kl_batch_new(s);
    struct kl_key k, end;
    kl_batch_put(b, KL_CF_ROW, row_key(&k, 1, 5), KL_S("row"));
    commit_one(s, b);
    struct kl_snapshot *snap = kl_snapshot_take(s);
    const struct kl_recent recent = {s, kl_snapshot_commit(snap), b};
    assert_false(kl_recent_has_key(&recent, KL_CF_ROW, row_key(&k, 1, 5)));
    assert_false(kl_recent_has_partition(&recent, prefix_of(&k, 1)));

    kl_batch_del(b, KL_CF_ROW, row_key(&k, 1, 5));
    for (int is_committed = 0; is_committed < 2; is_committed++) {
        assert_true(kl_recent_has_key(&recent, KL_CF_ROW, row_key(&k, 1, 5)));
        assert_true(kl_recent_has_partition(&recent, prefix_of(&k, 1)));
        commit_one(s, b);
    }

    kl_batch_del_range(b, KL_CF_ROW, row_key(&k, 2, 1), row_key(&end, 2, 9));
    commit_one(s, b);
    assert_true(kl_recent_has_key(&recent, KL_CF_ROW, row_key(&k, 2, 5)));
    assert_true(kl_recent_has_partition(&recent, prefix_of(&k, 2)));
    kl_snapshot_release(s, snap);
    kl_batch_free(b);
    kl_kv_close(s);
}

/* Checks that the last _seq is known before and after a commit, and ignores a failed one. */
static void follows_commits_without_reading(void **state) {
    struct kl_kv *s = open_store(clean_test_dir("recent"));
    struct kl_batch *b = kl_batch_new(s);
    struct kl_key k;
    assert_int_equal(last_seq(s, NULL, 1), 0);
    uint64_t visited = kl_kv_keys_visited(s);
    for (int64_t seq = 1; seq <= 3; seq++) {
        struct kl_snapshot *before = kl_snapshot_take(s);
        kl_batch_put(b, KL_CF_ROW, row_key(&k, 1, seq), KL_S("row"));
        commit_one(s, b);
        assert_int_equal(last_seq(s, before, 1), seq - 1);
        assert_int_equal(last_seq(s, NULL, 1), seq);
        kl_snapshot_release(s, before);
    }
    assert_int_equal(kl_kv_keys_visited(s), visited);

    kl_fault_set("store.room:1");
    kl_batch_put(b, KL_CF_ROW, row_key(&k, 1, 4), KL_S("row"));
    assert_int_equal(kl_kv_commit(s, &b, 1, false, NULL), KL_E_DISK_FULL);
    kl_fault_set(NULL);
    assert_int_equal(last_seq(s, NULL, 1), 3);
    kl_batch_free(b);
    kl_kv_close(s);
}

struct writer {
    pthread_t thread;
    struct kl_kv *store;
    uint32_t table;
    unsigned seed;
    _Atomic bool is_done;
};

/* Puts and deletes keys near the end of the writer's partition. */
static void *write_randomly(void *arg) {
    struct writer *w = arg;
    struct kl_batch *b = kl_batch_new(w->store);
    for (int64_t i = 10; i < COMMITS; i++) {
        struct kl_key k, end;
        for (int n = rand_r(&w->seed) % 3; n >= 0; n--) {
            struct kl_slice key = row_key(&k, w->table, i - rand_r(&w->seed) % 4);
            int choice = rand_r(&w->seed) % 200;
            if (choice == 0) {
                kl_batch_del_range(b, KL_CF_ROW, key, row_key(&end, w->table, INT64_MAX));
            } else if (choice < 60) {
                kl_batch_del(b, KL_CF_ROW, key);
            } else {
                kl_batch_put(b, KL_CF_ROW, key, KL_S("row"));
            }
        }
        commit_one(w->store, b);
    }
    kl_batch_free(b);
    w->is_done = true;
    return NULL;
}

/* Reads old and new snapshots while several threads commit. */
static void agrees_with_iterators_during_commits(void **state) {
    struct kl_kv *s = open_store(clean_test_dir("recent"));
    struct writer writers[PARTITIONS];
    struct kl_snapshot *snaps[3] = {kl_snapshot_take(s), kl_snapshot_take(s), kl_snapshot_take(s)};
    for (uint32_t i = 0; i < PARTITIONS; i++) {
        writers[i] = (struct writer){.store = s, .table = i, .seed = (unsigned)rnd()};
        assert_int_equal(pthread_create(&writers[i].thread, NULL, write_randomly, &writers[i]), 0);
    }

    for (size_t round = 0; round < 100 || !writers[0].is_done; round++) {
        kl_snapshot_release(s, snaps[round % KL_LEN(snaps)]);
        snaps[round % KL_LEN(snaps)] = kl_snapshot_take(s);
        struct kl_key k;
        uint32_t table = (uint32_t)below(PARTITIONS);
        const struct kl_iter_options o = {
            .cf = KL_CF_ROW, .prefix = prefix_of(&k, table), .snap = snaps[below(KL_LEN(snaps))]};
        struct kl_iter *it = kl_iter_new(s, &o);
        kl_iter_seek_last(it);
        assert_int_equal(last_seq(s, o.snap, table), kl_iter_valid(it) ? kl_key_row_seq(kl_iter_key(it)) : 0);
        kl_iter_free(it);
        last_seq(s, NULL, table); /* must not leave a wrong value for a snapshot */
    }

    for (size_t i = 0; i < PARTITIONS; i++) {
        pthread_join(writers[i].thread, NULL);
    }
    for (size_t i = 0; i < KL_LEN(snaps); i++) {
        kl_snapshot_release(s, snaps[i]);
    }
    kl_kv_close(s);
    clean_test_dir("recent");
}

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reports_later_changes),
        cmocka_unit_test(follows_commits_without_reading),
        cmocka_unit_test(agrees_with_iterators_during_commits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
