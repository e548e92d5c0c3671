/* Tests that iterators skip runs of deleted index entries, and never a live one. */
/* Options: { list: 'test-long' } */
#include "kv/counters.h"
#include "kv/key.h"
#include "store_test.h"

#include <pthread.h>

#define KEYS 4000
#define NONE (-1)
#define LANE (INT64_C(1) << 40) /* distance between the queues of one index */

static const struct kl_scope scope = {.kind = KL_SCOPE_SHARED};

static struct kl_slice key_of(struct kl_key *k, int64_t n) {
    kl_key_partition(k, &scope, 1);
    kl_key_append_be64(k, (uint64_t)n);
    return kl_key_view(k);
}

static void set_key(struct kl_batch *b, int64_t n, bool is_live) {
    struct kl_key k;
    if (is_live) {
        kl_batch_put(b, KL_CF_IDX, key_of(&k, n), KL_S(""));
    } else {
        kl_batch_del(b, KL_CF_IDX, key_of(&k, n));
    }
}

static struct kl_iter *open_iter(struct kl_kv *s, struct kl_snapshot *snap, struct kl_batch *b) {
    struct kl_key prefix;
    kl_key_partition(&prefix, &scope, 1);
    const struct kl_iter_options o = {.cf = KL_CF_IDX, .prefix = kl_key_view(&prefix), .snap = snap};
    return b != NULL ? kl_batch_iter(b, &o) : kl_iter_new(s, &o);
}

static int64_t current(struct kl_iter *it) { return kl_iter_valid(it) ? kl_key_row_seq(kl_iter_key(it)) : NONE; }

static void close_store(struct kl_kv *s) {
    kl_kv_close(s);
    clean_test_dir("gaps");
}

struct model {
    bool is_live[KEYS];
};

/* Compares a random seek and random steps with the model. The iterator's bounds are [from, to). */
static void check_walk(struct kl_iter *it, const struct model *m, int64_t from, int64_t to) {
    struct kl_key k;
    int64_t step = below(2) ? 1 : -1, at = to - 1;
    if (step > 0) {
        at = (int64_t)(below(2) * below(KEYS));
        kl_iter_seek(it, key_of(&k, at));
        at = KL_MAX(at, from);
    } else {
        kl_iter_seek_last(it);
    }
    for (uint64_t left = below(400); left > 0; left--, at += step) {
        while (at >= from && at < to && !m->is_live[at]) {
            at += step;
        }
        assert_int_equal(current(it), at >= from && at < to ? at : NONE);
        if (!kl_iter_valid(it)) {
            break;
        }
        step = below(50) == 0 ? -step : step;
        (step > 0 ? kl_iter_next : kl_iter_prev)(it);
    }
    assert_ok(kl_iter_status(it, NULL));
}

/* Reads through batches, old snapshots and old iterators, while keys come and go. */
static void agrees_with_a_model(void **state) {
    struct kl_kv *s = open_store(clean_test_dir("gaps"));
    struct kl_batch *b = kl_batch_new(s);
    struct model now = {0}, old[4];
    struct kl_snapshot *snaps[KL_LEN(old)] = {0};
    struct kl_iter *iters[KL_LEN(old)] = {0};
    struct kl_key k, end;
    for (int round = 0; round < 600; round++) {
        for (uint64_t runs = below(8); runs > 0; runs--) {
            bool is_live = below(4) > 0;
            for (uint64_t n = below(KEYS), left = 1 + below(is_live ? 3 : 100); left > 0 && n < KEYS; left--, n++) {
                set_key(b, (int64_t)n, now.is_live[n] = is_live);
            }
        }
        kl_auto_iter *own = open_iter(s, NULL, b);
        check_walk(own, &now, 0, KEYS);
        commit_one(s, b);

        int64_t from = (int64_t)below(KEYS), to = from + 1 + (int64_t)below((uint64_t)(KEYS - from));
        if (below(100) == 0) {
            assert_ok(kl_kv_flush(s, KL_CF_IDX, NULL));
        } else if (below(200) == 0) {
            assert_ok(remove_range(s, KL_CF_IDX, key_of(&k, from), key_of(&end, to), KL_SLICE_NONE, NULL));
            memset(now.is_live + from, 0, (size_t)(to - from));
        }

        size_t i = below(KL_LEN(old));
        if (snaps[i] == NULL || below(4) == 0) {
            kl_iter_free(iters[i]);
            kl_snapshot_release(s, snaps[i]);
            snaps[i] = kl_snapshot_take(s);
            iters[i] = open_iter(s, below(2) ? snaps[i] : NULL, NULL);
            old[i] = now;
        }
        kl_iter_narrow(iters[i], key_of(&k, from), key_of(&end, to));
        check_walk(iters[i], &old[i], from, to);
    }
    for (size_t i = 0; i < KL_LEN(old); i++) {
        kl_iter_free(iters[i]);
        kl_snapshot_release(s, snaps[i]);
    }
    kl_batch_free(b);
    close_store(s);
}

struct mover {
    struct kl_kv *store;
    pthread_t thread;
    int64_t first;
    atomic_bool is_done;
};

/* Moves one key to other positions of the same parity. */
static void *move_key(void *arg) {
    struct mover *m = arg;
    struct kl_batch *b = kl_batch_new(m->store);
    for (int64_t i = 0, at = m->first; i < 1000; i++) {
        set_key(b, at, false);
        at = (at + 614) % KEYS;
        set_key(b, at, true);
        KL_ASSERT(kl_kv_commit(m->store, &b, 1, true, NULL) == KL_OK);
        kl_batch_clear(b);
    }
    kl_batch_free(b);
    m->is_done = true;
    return NULL;
}

/* Checks that a gap never hides the key of a commit that was in progress when the gap was reported. */
static void finds_keys_during_commits(void **state) {
    struct kl_kv *s = open_store(clean_test_dir("gaps"));
    struct kl_batch *b = kl_batch_new(s);
    struct mover movers[] = {{.store = s, .first = 0}, {.store = s, .first = 1}};
    for (int64_t n = 0; n < KEYS; n++) {
        set_key(b, n, n < 2);
    }
    commit_one(s, b);
    for (size_t i = 0; i < KL_LEN(movers); i++) {
        assert_int_equal(kl_thread_start(&movers[i].thread, move_key, &movers[i]), 0);
    }
    size_t wrong = 0;
    while (!movers[0].is_done || !movers[1].is_done) {
        kl_auto_iter *it = open_iter(s, NULL, NULL);
        size_t n = 0;
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            n++;
        }
        wrong += n != KL_LEN(movers);
    }
    for (size_t i = 0; i < KL_LEN(movers); i++) {
        pthread_join(movers[i].thread, NULL);
    }
    assert_int_equal(wrong, 0);
    kl_batch_free(b);
    close_store(s);
}

/* Runs jobs through queues that share an index and often become empty, behind a job that never ends. Returns the keys
 * visited per job. */
static uint64_t run_jobs(uint64_t lanes, uint64_t burst, bool backward) {
    struct kl_kv *s = open_store(clean_test_dir("gaps"));
    struct kl_batch *b = kl_batch_new(s);
    int64_t jobs = 0;
    set_key(b, backward ? INT64_MAX : 0, true);
    while (jobs < 5000) {
        for (uint64_t n = 1 + below(burst); n > 0; n--) {
            set_key(b, (int64_t)below(lanes) * LANE + ++jobs, true);
        }
        while (kl_batch_count(b) > 0) {
            commit_one(s, b);
            kl_auto_iter *it = open_iter(s, NULL, NULL);
            (backward ? kl_iter_seek_last : kl_iter_seek_first)(it);
            (backward ? kl_iter_prev : kl_iter_next)(it);
            if (kl_iter_valid(it)) {
                set_key(b, current(it), false);
            }
        }
    }
    uint64_t visited = kl_kv_keys_visited(s);
    kl_batch_free(b);
    close_store(s);
    return visited / (uint64_t)jobs;
}

/* Without gaps, a job would visit thousands of keys on average. */
static void jobs_have_constant_cost(void **state) {
    assert_in_range(run_jobs(1, 1, false), 5, 50);
    assert_in_range(run_jobs(1, 1000, true), 5, 50);
    assert_in_range(run_jobs(5, 10, true), 5, 50);
    assert_in_range(run_jobs(20, 500, false), 5, 50);
}

/* The only reader finds the index empty each time, so it never sees where the deleted keys are. */
static void keeps_gaps_while_an_index_is_refilled(void **state) {
    for (int64_t lanes = 1; lanes <= 3; lanes++) {
        struct kl_kv *s = open_store(clean_test_dir("gaps"));
        struct kl_batch *b = kl_batch_new(s);
        const int64_t batch = 40;
        for (int64_t first = 0; first < KEYS; first += batch) {
            for (int is_live = 1; is_live >= 0; is_live--) {
                for (int64_t n = first; n < first + batch; n++) {
                    set_key(b, n % lanes * LANE + n, is_live);
                }
                commit_one(s, b);
            }
            kl_auto_iter *it = open_iter(s, NULL, NULL);
            kl_iter_seek_last(it);
            assert_false(kl_iter_valid(it));
        }
        assert_in_range(kl_kv_keys_visited(s), KEYS, 5 * KEYS);
        kl_batch_free(b);
        close_store(s);
    }
}

/* Scans an index with `runs` runs of deleted keys, each after `live` keys, until a scan no longer visits them. */
static void scan_until_cheap(int64_t runs, int64_t live, int64_t deleted, int max_rounds) {
    struct kl_kv *s = open_store(clean_test_dir("gaps"));
    struct kl_batch *b = kl_batch_new(s);
    for (int64_t n = 0; n < runs * (live + deleted); n++) {
        set_key(b, n, n % (live + deleted) < live);
    }
    commit_one(s, b);
    for (uint64_t visited = UINT64_MAX; visited > (uint64_t)(2 * runs * live); max_rounds--) {
        assert_true(max_rounds > 0);
        kl_kv_poll_disk(s);
        visited = 0;
        for (int i = 0; i < 20; i++) { /* only some scans count all deleted keys */
            uint64_t before = kl_kv_keys_visited(s);
            struct kl_iter *it = open_iter(s, NULL, NULL);
            int64_t n = 0;
            for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
                n++;
            }
            kl_iter_free(it);
            assert_int_equal(n, runs * live);
            visited = KL_MAX(visited, kl_kv_keys_visited(s) - before);
        }
    }
    kl_batch_free(b);
    close_store(s);
}

static void finds_a_gap_late_in_a_scan(void **state) { scan_until_cheap(1, 1000, 5000, 4); }

static void compacts_an_index_with_too_many_gaps(void **state) { scan_until_cheap(250, 1, 100, 500); }

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(agrees_with_a_model),
        cmocka_unit_test(finds_keys_during_commits),
        cmocka_unit_test(jobs_have_constant_cost),
        cmocka_unit_test(keeps_gaps_while_an_index_is_refilled),
        cmocka_unit_test(finds_a_gap_late_in_a_scan),
        cmocka_unit_test(compacts_an_index_with_too_many_gaps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
