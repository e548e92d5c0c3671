/* Compares cached partitions and their indexes with the store. After random commits of every kind, a cursor over the
 * cache must return the same entries as a cursor over the store, in both directions and for both new and old
 * snapshots. */
/* Options: { list: 'test-long' } */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../base/seeded.h"
#include "../wait.h"
#include "harness.h"
#include "storage/scan/cursor.h"
#include "storage/scan/tiers.h"

#define KEYS 1500
#define ROUNDS 60
#define OPEN_SNAPSHOTS 4 /* number of snapshots that stay open at a time */

static struct harness H = {.writers = 2, .cache_bytes = 64 << 20, .bulk_ops = 3000};
static struct answer A;
static size_t in_memory; /* number of index comparisons in which the entries really came from the cache */

static int pick(int n) { return (int)seeded_below((uint64_t)n); }

KL_PRINTF(1, 2) static const char *sql(const char *format, ...) {
    char text[1024];
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    h_exec(&H, "ann", KL_ROLE_SYSTEM, text, &A);
    if (A.rc != KL_OK && A.rc != KL_E_CONSTRAINT && A.rc != KL_E_CONFLICT) {
        fail_msg("%s\n  failed: %s", text, A.err);
    }
    return A.text;
}

/* ---- snapshots ---- */

struct snapshot {
    struct kl__read_view view;
    struct kl_table *table;
    /* `cached` reads through the cache; `stored` bypasses it like a background job's scan, because its `view` is
     * NULL */
    struct kl_scan cached, stored;
    struct kl__entries *held; /* reader of the primary key index, open since the snapshot was taken */
};

static void take_snapshot(struct snapshot *m) {
    kl__read_view_take(H.store, &m->view);
    struct kl_cat *cat = kl_catalog_acquire(H.catalog);
    m->table = kl_cat_table(cat, KL_S("c"), KL_S("t"));
    kl_table_ref(m->table);
    kl_cat_release(cat);
    m->cached = m->stored =
        (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .table = m->table, .user = KL_S("ann"), .snap = m->view.snap};
    m->cached.view = &m->view;
    m->held = kl__entries_open(H.engine, &m->cached, 0);
}

static void release_snapshot(struct snapshot *m) {
    kl__entries_close(m->held);
    kl_table_unref(m->table);
    kl_snapshot_release(H.store, m->view.snap);
    *m = (struct snapshot){0};
}

/* Returns whether the partition and all its indexes are cached. Otherwise reports cache misses, as reading statements
 * would, so that they get loaded. */
static bool is_loaded(void) {
    struct snapshot m;
    take_snapshot(&m);
    const struct kl__partition p = kl__partition_of(H.engine, &m.cached);
    bool all = true;
    for (size_t i = 0; i <= m.table->n_indexes; i++) {
        struct kl__entries *x = kl__entries_open(H.engine, &m.cached, i > 0 ? m.table->indexes[i - 1].id : 0);
        if (!kl__entries_in_memory(x)) {
            all = false;
            kl__rows_missed(&p, 1 << 20);
            kl__index_missed(&p, i > 0 ? m.table->indexes[i - 1].id : 0, 1 << 20);
        }
        kl__entries_close(x);
    }
    release_snapshot(&m);
    return all;
}

/* ---- comparisons ---- */

struct entry_list {
    struct kl_arena arena;
    struct kl__entry entries[4 * KEYS];
    size_t n;
};

/* Builds the expected result by reading all entries from the store in key order. */
static void list_entries(struct kl__entries *stored, struct entry_list *ret) {
    struct kl__cursor c = {0};
    const struct kl__entry *e;
    kl_arena_init(&ret->arena, 0);
    kl__cursor_seek(&c, stored, (struct kl__key_range){0}, false);
    for (ret->n = 0; kl__cursor_next(&c, &e, NULL) == KL_OK; ret->n++) {
        ret->entries[ret->n] = (struct kl__entry){.key = kl_arena_dup(&ret->arena, e->key), .seq = e->seq};
    }
    kl__cursor_deinit(&c);
}

/* Returns a random range bound: an existing key, a prefix of one, or sometimes no bound. */
static struct kl_slice random_bound(const struct entry_list *all) {
    struct kl_slice key = all->n > 0 && pick(4) > 0 ? all->entries[pick((int)all->n)].key : KL_SLICE_NONE;
    key.len -= key.len > 1 && pick(3) == 0;
    return key;
}

/* Checks that forward and backward cursors over `range`, and the entry count, agree with the expected entries in
 * `all`. */
static void compare_range(struct kl__entries *x, const struct entry_list *all, struct kl__key_range range) {
    struct kl__cursor forward = {0}, backward = {0};
    const struct kl__entry *e = NULL;
    size_t from = 0, to;
    uint64_t count, limit = pick(2) ? UINT64_MAX : (uint64_t)pick(300);
    while (from < all->n && kl_slice_cmp(all->entries[from].key, range.from) < 0) {
        from++;
    }
    for (to = from; to < all->n && (range.to.ptr == NULL || kl_slice_cmp(all->entries[to].key, range.to) < 0); to++) {
    }
    kl__cursor_seek(&forward, x, range, false);
    kl__cursor_seek(&backward, x, range, true);
    for (size_t i = 0; i < 2 * (to - from); i++) { /* alternate between the cursors, because they share an iterator */
        const struct kl__entry *expected = &all->entries[i % 2 ? to - 1 - i / 2 : from + i / 2];
        assert_int_equal(kl__cursor_next(i % 2 ? &backward : &forward, &e, NULL), KL_OK);
        assert_int_equal(e->seq, expected->seq);
        assert_true(kl_slice_eq(e->key, expected->key));
    }
    assert_int_equal(kl__cursor_next(&forward, &e, NULL), KL_E_END);
    assert_int_equal(kl__cursor_next(&backward, &e, NULL), KL_E_END);
    assert_int_equal(kl__entries_count(x, range, limit, &count, NULL), KL_OK);
    assert_int_equal(count, KL_MIN(to - from, limit));
    kl__cursor_deinit(&forward);
    kl__cursor_deinit(&backward);
}

/* Looks up 20 random primary keys and checks each result against the expected entries in `all`. */
static void compare_keys(struct kl__entries *x, const struct entry_list *all) {
    struct kl__entry found;
    struct kl_buf key = {0};
    for (int i = 0; i < 20; i++) {
        const struct kl_val id = kl_val_i64(pick(KEYS));
        int64_t seq = 0;
        kl_buf_clear(&key);
        assert_int_equal(kl_pk_encode(&id, 1, 0, &key, NULL), KL_OK);
        for (size_t k = 0; k < all->n; k++) {
            seq = kl_slice_eq(all->entries[k].key, kl_buf_view(&key)) ? all->entries[k].seq : seq;
        }
        assert_int_equal(kl__entries_find(x, kl_buf_view(&key), &found, NULL), seq != 0 ? KL_OK : KL_E_NOT_FOUND);
        assert_true(seq == 0 || found.seq == seq);
    }
    kl_buf_deinit(&key);
}

/* Compares range scans and key lookups on one index between the store and the cache. Index 0 is the primary key. */
static void compare_index(const struct snapshot *m, uint32_t index) {
    static struct entry_list all;
    struct kl__entries *stored = kl__entries_open(H.engine, &m->stored, index);
    struct kl__entries *sides[] = {stored, kl__entries_open(H.engine, &m->cached, index), m->held};
    assert_false(kl__entries_in_memory(stored));
    in_memory += kl__entries_in_memory(sides[1]);
    list_entries(stored, &all);
    for (size_t i = 0; i < (index == 0 ? 3 : 2); i++) {
        compare_range(sides[i], &all, (struct kl__key_range){random_bound(&all), random_bound(&all)});
        if (i > 0) {
            compare_range(sides[i], &all, (struct kl__key_range){0});
        }
        if (index == 0) {
            compare_keys(sides[i], &all);
        }
    }
    kl__entries_close(sides[1]);
    kl__entries_close(stored);
    kl_arena_deinit(&all.arena);
}

/* Scans the table through the cache and through the store, in a random direction, and checks that the rows are
 * equal. */
static void compare_rows(const struct snapshot *m) {
    static const int16_t slots[] = {KL_COL_SEQ, 0, 1};
    struct kl_scan scans[] = {m->cached, m->stored};
    struct kl_source *sources[2];
    struct kl_val rows[2][KL_LEN(slots)];
    struct kl_arena arena;
    struct kl_err err;
    bool backward = pick(2);
    enum kl_rc rc;
    kl_arena_init(&arena, 0);
    for (size_t i = 0; i < 2; i++) {
        scans[i].slots = slots;
        scans[i].n_slots = KL_LEN(slots);
        scans[i].arena = &arena;
        scans[i].newest_first = backward;
        assert_int_equal(kl_engine_scan(H.engine, &scans[i], &sources[i], &err), KL_OK);
    }
    do {
        rc = sources[0]->next(sources[0], rows[0], &err);
        assert_int_equal(sources[1]->next(sources[1], rows[1], &err), rc);
        for (size_t i = 0; rc == KL_OK && i < KL_LEN(slots); i++) {
            assert_true(rows[0][i].null ? rows[1][i].null : !rows[1][i].null && rows[0][i].i == rows[1][i].i);
        }
    } while (rc == KL_OK);
    assert_int_equal(rc, KL_E_END);
    sources[0]->close(sources[0]);
    sources[1]->close(sources[1]);
    kl_arena_deinit(&arena);
}

static void compare(const struct snapshot *m) {
    compare_rows(m);
    compare_index(m, 0);
    for (size_t i = 0; i < m->table->n_indexes; i++) {
        compare_index(m, m->table->indexes[i].id);
    }
}

/* ---- random changes ---- */

static void flush(void) {
    const char *id = strstr(sql("STORAGE FLUSH TABLE c.t"), "Job ID: ");
    char job[16];
    if (id != NULL) {
        snprintf(job, sizeof(job), "%.15s", id + 8);
        WAIT_FOR(strcmp(sql("SELECT status FROM system.jobs WHERE job_id = '%s'", job), "completed\n") == 0);
    }
}

static void insert(int from, int to) {
    sql("INSERT INTO c.t (id, n, s, u) SELECT i, nullif(i * %d %% 23, 0), 'a long beginning ' || (i %% 97), "
        "nullif(i, %d) FROM generate_series(%d, %d) AS g(i) ON CONFLICT DO NOTHING",
        1 + pick(9), from, from, KL_MIN(to, KEYS));
}

/* Makes a random change to the rows. In certain rounds, first changes the schema, flushes the table or replaces all
 * rows. */
static void change(int round) {
    int at = pick(KEYS), n = pick(3) > 0 ? pick(10) : pick(600);
    if (round == ROUNDS / 4) {
        sql("CREATE INDEX t_late ON c.t (n, id)");
    } else if (round == ROUNDS / 2) {
        sql("ALTER TABLE c.t ADD COLUMN more INT DEFAULT 7; CREATE INDEX t_more ON c.t (more); DROP INDEX c.t_late");
    } else if (round == ROUNDS * 3 / 4) {
        sql("DROP INDEX c.t_n; DROP INDEX c.t_s; ALTER TABLE c.t ALTER COLUMN n TYPE BIGINT;"
            "CREATE INDEX t_n ON c.t (n); CREATE INDEX t_s ON c.t (s, n)");
    } else if (round % 20 == 10) {
        flush();
    } else if (round % 20 == 17) {
        sql("DELETE FROM c.t WHERE id >= 0");
        insert(0, KEYS);
    }
    switch (pick(5)) {
    case 0:
        sql("DELETE FROM c.t WHERE id BETWEEN %d AND %d", at, at + n);
        break;
    case 1:
        sql("UPDATE c.t SET n = %d, u = NULL WHERE id BETWEEN %d AND %d", pick(30), at, at + n);
        break;
    case 2:
        sql("BEGIN; DELETE FROM c.t WHERE id = %d; INSERT INTO c.t (id, s) VALUES (%d, ''); "
            "UPDATE c.t SET n = 1 WHERE id = %d; %s",
            at, at, at, pick(3) ? "COMMIT" : "ROLLBACK");
        break;
    default:
        insert(at, at + n);
    }
}

/* Makes random changes, and after each one compares the cache with the store at a new snapshot and at an older one. */
static void test_against_the_store(void **state) {
    struct snapshot snapshots[OPEN_SNAPSHOTS] = {0};
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        struct snapshot *m = &snapshots[pick(OPEN_SNAPSHOTS)], *old = &snapshots[pick(OPEN_SNAPSHOTS)];
        change(round);
        WAIT_FOR(is_loaded());
        release_snapshot(m);
        take_snapshot(m);
        compare(m);
        if (old != m && old->table != NULL) {
            compare(old);
        }
    }
    for (size_t i = 0; i < OPEN_SNAPSHOTS; i++) {
        release_snapshot(&snapshots[i]);
    }
    assert_true(in_memory >= 4 * ROUNDS);
}

/* ---- with a concurrent writer ---- */

static _Atomic bool writing;

static void *writer_thread(void *arg) {
    static struct answer answer;
    char text[200];
    for (unsigned i = 0; writing; i++) {
        snprintf(text, sizeof(text), "UPDATE c.t SET n = %u WHERE id IN (5, %u)", i % 40, i * 37 % KEYS);
        h_exec(&H, "ann", KL_ROLE_SYSTEM, text, &answer);
        KL_ASSERT(answer.rc == KL_OK);
    }
    return arg;
}

/* Loads and reads the cached partition while another thread keeps committing. Every commit updates row 5, so that key
 * has many versions. */
static void test_concurrent_writer(void **state) {
    pthread_t writer;
    struct snapshot m;
    (void)state;
    insert(0, KEYS);
    writing = true;
    assert_int_equal(pthread_create(&writer, NULL, writer_thread, NULL), 0);
    for (int round = 0; round < 20; round++) {
        take_snapshot(&m);
        compare(&m);
        if (round % 2 == 0) {
            kl__partition_cache_drop(H.engine->cache.partitions, m.table->id, NULL);
            WAIT_FOR(is_loaded());
        }
        release_snapshot(&m);
    }
    writing = false;
    pthread_join(writer, NULL);
}

static int setup(void **state) {
    struct kl_err err;
    (void)state;
    h_make_dir(&H, "index-cache");
    snprintf(H.storage_dir, sizeof(H.storage_dir), "%s/storage", H.dir);
    snprintf(H.temp_dir, sizeof(H.temp_dir), "%s/temp", H.dir);
    if (kl_dir_create(H.storage_dir, 0700, &err) != KL_OK || kl_dir_create(H.temp_dir, 0700, &err) != KL_OK ||
        h_open(&H, &err) != KL_OK) {
        return -1;
    }
    sql("CREATE NAMESPACE c; CREATE USER TABLE c.t (id BIGINT PRIMARY KEY, n INT, s TEXT, u INT UNIQUE);"
        "CREATE INDEX t_n ON c.t (n); CREATE INDEX t_s ON c.t (s, n)");
    insert(0, KEYS);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    h_close(&H);
    return kl_dir_remove(H.dir) != KL_OK;
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_against_the_store),
        cmocka_unit_test(test_concurrent_writer),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
