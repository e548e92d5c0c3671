/* Compares point reads, which use the cache of values, with iterators, which do not. */
#include "base/fault.h"
#include "kv/value_cache.h"
#include "store_test.h"

#include <pthread.h>

#define KEYS 12
#define WRITERS 3
#define COMMITS 1500 /* of each writer */
#define BULK_OPS 8

static const struct kl_scope scope = {.kind = KL_SCOPE_SHARED};

static struct kl_slice key_of(struct kl_key *k, int64_t i) {
    kl_key_row(k, &scope, 1, i + 1);
    return kl_key_view(k);
}

/* Puts an updated row, which a commit caches even if its key has not been read. Its body is `number` and padding. */
static void put_row(struct kl_batch *b, enum kl_cf cf, int64_t i, uint64_t number, size_t padding) {
    struct kl_key k;
    kl_auto_buf row = {0};
    kl_row_put_head(&(struct kl_row_head){.schema_version = 1, .seq = i + 1, .origin_seq = 1, .prev_seq = 1}, &row);
    kl_buf_le64(&row, number);
    for (size_t n = 0; n < padding; n++) {
        kl_buf_putc(&row, ' ');
    }
    kl_batch_put(b, cf, key_of(&k, i), kl_buf_view(&row));
}

/* Returns true if a point read and an iterator find the same value, or both find none. */
static bool reads_agree(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf, int64_t i) {
    struct kl_key k;
    kl_auto_pinned found = {0};
    enum kl_rc rc = kl_kv_get(s, snap, cf, key_of(&k, i), &found, NULL);
    kl_auto_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = cf, .prefix = kl_key_view(&k), .snap = snap});
    kl_iter_seek_first(it);
    if (!kl_iter_valid(it)) {
        return rc == KL_E_NOT_FOUND;
    }
    return rc == KL_OK && kl_slice_eq(found.value, kl_iter_value(it));
}

/* ---- the rules, without a store ---- */

struct fixture {
    struct kl_kv *store; /* only provides the batch */
    struct kl_batch *batch;
    struct kl_value_cache *cache;
};

static int set_up(void **state) {
    struct fixture *f = kl_xmalloc(sizeof(*f));
    f->store = open_store(clean_test_dir("value-cache"));
    f->batch = kl_batch_new(f->store);
    f->cache = kl_value_cache__new(64 << 10);
    *state = f;
    return 0;
}

static int tear_down(void **state) {
    kl_autofree struct fixture *f = *state;
    kl_value_cache__free(f->cache);
    kl_batch_free(f->batch);
    kl_kv_close(f->store);
    clean_test_dir("value-cache");
    return 0;
}

static void apply(struct fixture *f, uint64_t number, uint64_t finished) {
    kl_value_cache__apply(f->cache, &(struct kl_value_commit){&f->batch, 1, .number = number, .finished = finished});
    kl_batch_clear(f->batch);
}

static void add(struct fixture *f, uint64_t seen, const char *value) {
    kl_value_cache__add(f->cache, &(struct kl_value_lookup){KL_CF_PK, KL_S("key"), seen}, kl_slice_str(value));
}

/* Asserts which value a reader gets. NULL means none. */
static void assert_cached(struct fixture *f, uint64_t seen, const char *expected) {
    struct kl_cached_value *v = kl_value_cache__get(f->cache, &(struct kl_value_lookup){KL_CF_PK, KL_S("key"), seen});
    assert_int_equal(v != NULL, expected != NULL);
    assert_true(v == NULL || kl_slice_eq_str(kl_cached_value__view(v), expected));
    kl_cached_value__unref(v);
}

static void hides_a_value_until_its_commit_is_seen(void **state) {
    struct fixture *f = *state;
    add(f, 0, "old");
    assert_cached(f, 0, "old");
    kl_batch_put(f->batch, KL_CF_PK, KL_S("key"), KL_S("replaced"));
    kl_batch_put(f->batch, KL_CF_PK, KL_S("key"), KL_S("new"));
    apply(f, 1, 0);
    add(f, 0, "old");
    assert_cached(f, 0, NULL);
    assert_cached(f, 1, "new");
}

static void stores_nothing_for_overlapping_commits(void **state) {
    struct fixture *f = *state;
    add(f, 0, "old");
    for (uint64_t number = 1; number <= 3; number++) {
        kl_batch_put(f->batch, KL_CF_PK, KL_S("key"), KL_S("new"));
        apply(f, number, 0);
    }
    assert_cached(f, 3, NULL);
}

/* Checks both kinds of deletion. A reader with an older snapshot must not bring the value back. */
static void keeps_no_deleted_bytes(void **state) {
    struct fixture *f = *state;
    add(f, 0, "secret");
    kl_batch_del(f->batch, KL_CF_PK, KL_S("key"));
    apply(f, 1, 0);
    add(f, 0, "secret");
    assert_int_equal(kl_value_cache__bytes(f->cache), 0);

    add(f, 1, "secret");
    assert_cached(f, 1, "secret");
    kl_batch_put(f->batch, KL_CF_PK, KL_S("key"), KL_S("secret"));
    kl_batch_del_range(f->batch, KL_CF_PK, KL_S("a"), KL_S("z"));
    apply(f, 2, 1);
    add(f, 1, "secret");
    assert_int_equal(kl_value_cache__bytes(f->cache), 0);
}

static void stays_within_its_budget(void **state) {
    static const char value[600];
    struct fixture *f = *state;
    struct kl_key k;
    for (int64_t i = 0; i < 20000; i++) {
        const struct kl_value_lookup lookup = {.cf = KL_CF_ROW, .key = key_of(&k, i)};
        kl_value_cache__add(f->cache, &lookup, kl_slice(value, below(sizeof(value))));
    }
    assert_in_range(kl_value_cache__bytes(f->cache), 32 << 10, 64 << 10);
}

/* ---- the store ---- */

static void discards_the_values_of_a_failed_commit(void **state) {
    struct fixture *f = *state;
    put_row(f->batch, KL_CF_ROW, 1, 1, 0);
    commit_one(f->store, f->batch);
    assert_true(reads_agree(f->store, NULL, KL_CF_ROW, 1));

    put_row(f->batch, KL_CF_ROW, 1, 2, 0);
    put_row(f->batch, KL_CF_ROW, 2, 2, 0);
    kl_fault_set("store.room:1");
    assert_int_equal(kl_kv_commit(f->store, &f->batch, 1, false, NULL), KL_E_DISK_FULL);
    kl_fault_set(NULL);
    assert_true(reads_agree(f->store, NULL, KL_CF_ROW, 1));
    assert_true(reads_agree(f->store, NULL, KL_CF_ROW, 2));
}

struct worker {
    pthread_t thread;
    struct kl_kv *store;
    pthread_barrier_t *barrier;
    unsigned seed;
    bool has_failed;
};

static enum kl_cf pick_family(struct worker *w) { return rand_r(&w->seed) % 2 ? KL_CF_ROW : KL_CF_PK; }

/* Commits BULK_OPS keys by ingesting a table file. */
static void commit_bulk(struct worker *w) {
    kl_auto_batch *from = kl_batch_new(w->store);
    kl_auto_batch *to = kl_batch_new(w->store);
    struct kl_bulk *bulk;
    for (int64_t i = 0; i < BULK_OPS; i++) {
        put_row(from, i % 2 ? KL_CF_ROW : KL_CF_PK, i, (uint64_t)rand_r(&w->seed), 0);
    }
    kl_batch_sort(from);
    KL_MUST(kl_bulk_new(from, &(struct kl_snowflake_block){0}, &bulk, NULL) == KL_OK);
    kl_batch_append_bulk(to, bulk);
    KL_MUST(kl_kv_commit(w->store, &to, 1, false, NULL) == KL_OK);
    kl_bulk_free(bulk);
}

/* Commits a few random puts, deletions and range deletions. Some values are too large for the cache. */
static void commit_random(struct worker *w) {
    kl_auto_batch *b = kl_batch_new(w->store);
    struct kl_key from, to;
    for (int n = 1 + rand_r(&w->seed) % 3; n > 0; n--) {
        int kind = rand_r(&w->seed) % 100, i = rand_r(&w->seed) % KEYS;
        if (kind == 0) {
            kl_batch_del_range(b, pick_family(w), key_of(&from, i), key_of(&to, i + 3));
        } else if (kind < 15) {
            kl_batch_del(b, pick_family(w), key_of(&from, i));
        } else {
            put_row(b, pick_family(w), i, (uint64_t)rand_r(&w->seed), kind < 20 ? 600 : 0);
        }
    }
    KL_MUST(kl_kv_commit(w->store, &b, 1, false, NULL) == KL_OK);
}

/* Commits and reads concurrently with the other workers, on the same keys. The latest state can be compared only while
 * all of them pause. */
static void *run_worker(void *arg) {
    struct worker *w = arg;
    struct kl_snapshot *snaps[4] = {0};
    for (int round = 1; round <= COMMITS; round++) {
        if (round % 500 == 0) {
            commit_bulk(w);
        } else {
            commit_random(w);
        }

        size_t newest = (size_t)rand_r(&w->seed) % KL_LEN(snaps);
        kl_snapshot_release(w->store, snaps[newest]);
        snaps[newest] = kl_snapshot_take(w->store);
        for (size_t i = 0; i < KL_LEN(snaps); i++) {
            bool agrees = reads_agree(w->store, snaps[i], pick_family(w), rand_r(&w->seed) % KEYS);
            w->has_failed |= snaps[i] != NULL && !agrees;
        }

        if (round % 50 == 0) {
            pthread_barrier_wait(w->barrier);
            for (int64_t i = 0; i < KEYS; i++) {
                w->has_failed |= !reads_agree(w->store, NULL, pick_family(w), i);
            }
            pthread_barrier_wait(w->barrier);
        }
    }
    for (size_t i = 0; i < KL_LEN(snaps); i++) {
        kl_snapshot_release(w->store, snaps[i]);
    }
    return NULL;
}

/* Runs the workers on one store. The column families that they use have the same keys. */
static void agrees_with_iterators_during_commits(void **state) {
    const struct kl_kv_options options = {.path = clean_test_dir("value-cache"), .bulk_ops = BULK_OPS};
    struct kl_kv *s;
    struct worker workers[WRITERS];
    pthread_barrier_t barrier;
    assert_ok(kl_kv_open(&options, &s, NULL));
    pthread_barrier_init(&barrier, NULL, WRITERS);
    for (size_t i = 0; i < WRITERS; i++) {
        workers[i] = (struct worker){.store = s, .barrier = &barrier, .seed = (unsigned)rnd()};
        assert_int_equal(pthread_create(&workers[i].thread, NULL, run_worker, &workers[i]), 0);
    }

    bool has_failed = false;
    for (size_t i = 0; i < WRITERS; i++) {
        pthread_join(workers[i].thread, NULL);
        has_failed |= workers[i].has_failed;
    }
    assert_false(has_failed);
    pthread_barrier_destroy(&barrier);
    kl_kv_close(s);
    clean_test_dir("value-cache");
}

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(hides_a_value_until_its_commit_is_seen, set_up, tear_down),
        cmocka_unit_test_setup_teardown(stores_nothing_for_overlapping_commits, set_up, tear_down),
        cmocka_unit_test_setup_teardown(keeps_no_deleted_bytes, set_up, tear_down),
        cmocka_unit_test_setup_teardown(stays_within_its_budget, set_up, tear_down),
        cmocka_unit_test_setup_teardown(discards_the_values_of_a_failed_commit, set_up, tear_down),
        cmocka_unit_test(agrees_with_iterators_during_commits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
