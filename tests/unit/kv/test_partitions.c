/* Compares the cursor over partitions with a model, in memtables, table files and batches. */
#include "kv/counters.h"
#include "kv/partitions.h"
#include "store_test.h"

#define USERS 3000
#define FULL 5 /* the id that every user has */

static struct kl_slice row_key(struct kl_key *k, unsigned user, uint32_t id, int64_t seq) {
    char name[16];
    snprintf(name, sizeof(name), "u%05u", user);
    kl_key_row(k, &(struct kl_scope){.shard = 2, .kind = KL_SCOPE_USER, .user = kl_slice_str(name)}, id, seq);
    return kl_key_view(k);
}

static struct kl_kv *open_filled(void) {
    struct kl_kv *s = open_store(clean_test_dir("partitions"));
    struct kl_batch *b = kl_batch_new(s);
    struct kl_key k;
    for (unsigned user = 0; user < USERS; user++) {
        kl_batch_put(b, KL_CF_ROW, row_key(&k, user, FULL, 1), KL_S("row"));
    }
    commit_one(s, b);
    kl_batch_free(b);
    assert_ok(kl_kv_flush(s, KL_CF_ROW, NULL));
    return s;
}

static void close_store(struct kl_kv *s) {
    kl_kv_close(s);
    clean_test_dir("partitions");
}

/* Counts the partitions of the ids, and frees the iterator. */
static size_t count_with(struct kl_iter *it, const uint32_t *ids, size_t n_ids) {
    struct kl_partitions p = {.it = it, .ids = ids, .n_ids = n_ids};
    size_t n = 0;
    kl_iter_seek_first(it);
    for (enum kl_rc rc; (rc = kl_partitions_step(&p, NULL)) != KL_E_END;) {
        assert_ok(kl_ignore_missing(rc));
        if (rc == KL_OK) {
            assert_true(kl_slice_starts_with(kl_iter_key(it), kl_key_view(&p.prefix)));
            kl_partitions_leave(&p);
            n++;
        }
    }
    kl_iter_free(it);
    return n;
}

static size_t count(struct kl_kv *s, struct kl_snapshot *snap, uint32_t id) {
    return count_with(kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_ROW, .snap = snap}), &id, 1);
}

static void an_empty_table_costs_no_pass(void **state) {
    struct kl_kv *s = open_filled();
    for (int round = 0; round < 2; round++) {
        const uint64_t before = kl_kv_keys_visited(s);
        assert_int_equal(count(s, NULL, FULL - 1) + count(s, NULL, FULL + 1), 0);
        assert_true(kl_kv_keys_visited(s) - before < USERS / 4);

        kl_kv_close(s);
        char path[512];
        snprintf(path, sizeof(path), "%s/store-partitions-%d", KL_TEST_TMP, (int)getpid());
        s = open_store(path);
    }
    assert_int_equal(count(s, NULL, FULL), USERS);
    close_store(s);
}

/* The only key belongs to the last user, so the cursor has asked for the ids long before it arrives there. */
static void finds_a_lone_key_wherever_it_is(void **state) {
    struct kl_kv *s = open_filled();
    struct kl_batch *b = kl_batch_new(s);
    const uint32_t id = FULL + 1;
    struct kl_key k;
    kl_batch_put(b, KL_CF_ROW, row_key(&k, USERS - 1, id, 1), KL_S("row"));
    assert_int_equal(count_with(kl_batch_iter(b, &(struct kl_iter_options){.cf = KL_CF_ROW}), &id, 1), 1);
    assert_int_equal(count(s, NULL, id), 0);

    commit_one(s, b);
    assert_int_equal(count(s, NULL, id), 1);
    struct kl_snapshot *snap = kl_snapshot_take(s);
    kl_batch_del(b, KL_CF_ROW, kl_key_view(&k));
    commit_one(s, b);
    for (int round = 0; round < 2; round++) {
        assert_int_equal(count(s, snap, id), 1);
        assert_int_equal(count(s, NULL, id), 0);
        assert_ok(kl_kv_flush(s, KL_CF_ROW, NULL));
    }
    kl_snapshot_release(s, snap);
    kl_batch_free(b);
    close_store(s);
}

/* Some partitions are short enough for steps, and others need a seek. */
static void finds_the_partitions_of_several_ids(void **state) {
    struct kl_kv *s = open_filled();
    struct kl_batch *b = kl_batch_new(s);
    const uint32_t ids[] = {2, 3, 8, UINT32_MAX};
    size_t expected = 0;
    struct kl_key k;
    for (unsigned user = 0; user < USERS; user += 1 + (unsigned)below(400)) {
        for (uint32_t i = 1; i <= 10; i++) {
            const uint32_t id = i < 10 ? i : UINT32_MAX;
            const int64_t rows = (int64_t)below(3) * (int64_t)below(40);
            expected += rows > 0 && (id == 2 || id == 3 || id == 8 || id == UINT32_MAX);
            for (int64_t seq = 1; seq <= rows; seq++) {
                kl_batch_put(b, KL_CF_ROW, row_key(&k, user, id, seq), KL_S("row"));
            }
        }
    }
    commit_one(s, b);
    assert_int_equal(count_with(kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_ROW}), ids, 4), expected);
    kl_batch_free(b);
    close_store(s);
}

/* A walk relies on these bounds to stay within its shard. */
static void an_iterator_without_a_prefix_can_be_narrowed(void **state) {
    struct kl_kv *s = open_filled();
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_ROW});
    struct kl_key from, to;
    kl_iter_narrow(it, row_key(&from, 10, FULL, 0), row_key(&to, 30, FULL, 0));
    assert_int_equal(count_with(it, &(uint32_t){FULL}, 1), 20);
    close_store(s);
}

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_empty_table_costs_no_pass),
        cmocka_unit_test(finds_a_lone_key_wherever_it_is),
        cmocka_unit_test(finds_the_partitions_of_several_ids),
        cmocka_unit_test(an_iterator_without_a_prefix_can_be_narrowed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
