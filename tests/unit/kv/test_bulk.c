/* Tests bulk commits, which ingest files instead of writing a batch. They must produce the same contents as an ordinary
 * commit, and must be atomic both for concurrent readers and across a crash at any point. */
/* Options: { list: 'test-long' } */
#include "../wait.h"
#include "kv/batch_memory.h"
#include "store_test.h"
#include <dirent.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#define KEYS 10500 /* keys in each of two column families; enough for a bulk commit */

static const char *store_dir;
static const char *self;
static bool is_split; /* the store has no write-ahead log, so large commits are written in pieces */

static struct kl_scope scope_of(const char *user) {
    return (struct kl_scope){.shard = 3, .kind = KL_SCOPE_USER, .user = kl_slice_str(user)};
}

/* Commits `from` with the sequence numbers in `seqs`. Asserts that the batch reaches the threshold for a bulk commit if
 * and only if `large` is set, and uses a bulk commit in that case. */
static void commit_bulk(struct kl_kv *s, struct kl_batch *from, const struct kl_snowflake_block *seqs, bool large) {
    struct kl_batch *to = kl_batch_new(s);
    struct kl_bulk *bulk = NULL;
    struct kl_err err = {0};
    assert_int_equal(kl_batch_is_large(from), large);
    if (large && kl_bulk_new(from, seqs, &bulk, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
    if (large) {
        kl_batch_append_bulk(to, bulk);
    } else {
        kl_batch_append(to, from, seqs);
    }
    commit_one(s, to);
    kl_bulk_free(bulk);
    kl_batch_free(to);
}

/* ---- equivalence with an ordinary commit ---- */

static const struct kl_layout_col col = {.column_id = 1, .type = {.id = KL_T_BIGINT}};
static struct kl_layout layout;

/* Adds a random operation to the batch. Some keys repeat within the batch or already exist in the store, and some
 * tables get only a few operations. */
static void add_random(struct kl_batch *b, int64_t seq, const int64_t *known, size_t n_known) {
    static const char *const users[] = {"ann", "bob", "\xff\xff"};
    struct kl_scope scope = scope_of(users[below(100) > 0 ? 0 : below(3)]);
    uint32_t table = below(50) ? 7 : 1 + (uint32_t)below(20);
    int64_t old = known[below(n_known)];
    struct kl_key key;
    char text[8];
    snprintf(text, sizeof(text), "%04u", (unsigned)below(6000));
    uint64_t be = __builtin_bswap64((uint64_t)seq);
    switch (below(6)) {
    case 0:
    case 1: {
        struct kl_row_head head = {.schema_version = 1, .seq = seq, .origin_seq = below(2) ? old : seq};
        head.prev_seq = head.origin_seq == seq ? 0 : old;
        struct kl_val v = kl_val_i64((int64_t)below(1000));
        struct kl_buf row = {0};
        assert_ok(kl_row_encode(&layout, &head, &v, &row, NULL));
        kl_key_row(&key, &scope, table, seq);
        kl_batch_put_seq(b, KL_CF_ROW, kl_key_view(&key), kl_buf_view(&row), KL_SEQ_IN_KEY | KL_SEQ_IN_ROW);
        kl_buf_deinit(&row);
        return;
    }
    case 2:
        kl_key_row(&key, &scope, table, old);
        kl_batch_del_seq(b, KL_CF_ROW, kl_key_view(&key));
        return;
    case 3:
        kl_key_pk(&key, &scope, table, kl_slice_str(text));
        kl_batch_put_seq(b, KL_CF_PK, kl_key_view(&key), kl_slice((char *)&be, 8), KL_SEQ_IN_VALUE);
        return;
    case 4:
        kl_key_pk(&key, &scope, table, kl_slice_str(text));
        kl_batch_del(b, KL_CF_PK, kl_key_view(&key));
        return;
    default:
        kl_key_index(&key, &scope, table, kl_slice_str(text), seq);
        kl_batch_put_seq(b, KL_CF_IDX, kl_key_view(&key), KL_SLICE_NONE, KL_SEQ_IN_KEY);
    }
}

static void assert_same(struct kl_kv *a, struct kl_kv *b) {
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        struct kl_iter *x = kl_iter_new(a, &(struct kl_iter_options){.cf = (enum kl_cf)cf});
        struct kl_iter *y = kl_iter_new(b, &(struct kl_iter_options){.cf = (enum kl_cf)cf});
        kl_iter_seek_first(y);
        for (kl_iter_seek_first(x); kl_iter_valid(x); kl_iter_next(x)) {
            assert_true(kl_iter_valid(y) && kl_slice_eq(kl_iter_key(x), kl_iter_key(y)) &&
                        kl_slice_eq(kl_iter_value(x), kl_iter_value(y)));
            kl_iter_next(y);
        }
        assert_false(kl_iter_valid(y));
        assert_ok(kl_iter_end(x, KL_OK, NULL));
        assert_ok(kl_iter_end(y, KL_OK, NULL));
    }
}

static uint64_t digest(struct kl_kv *s, struct kl_snapshot *snap) {
    uint64_t sum = 0;
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = (enum kl_cf)cf, .snap = snap});
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            sum = sum * 31 + kl_slice_hash(kl_iter_key(it)) + kl_slice_hash(kl_iter_value(it));
        }
        assert_ok(kl_iter_end(it, KL_OK, NULL));
    }
    return sum;
}

/* Applies the same batches to two stores, with and without bulk commits, and compares the contents. Also checks that
 * older snapshots do not change. */
static void test_bulk_commit_matches_ordinary_commit(void **state) {
    char other[600];
    int64_t known[200];
    struct kl_snowflake ids;
    snprintf(other, sizeof(other), "%s-other", store_dir);
    struct kl_kv *bulk = open_store(store_dir), *plain = open_store(other);
    kl_layout_init(&layout, 1, &col, 1);
    kl_snowflake_init(&ids, 3);
    for (size_t i = 0; i < KL_LEN(known); i++) {
        known[i] = kl_snowflake_next(&ids);
    }
    for (int round = 0; round < 4; round++) {
        bool large = round % 3 != 2;
        /* The batch ends up with fewer operations, because those on the same key are deduplicated. */
        uint32_t n = large ? 60000 : 300;
        struct kl_batch *from = kl_batch_new(bulk), *to = kl_batch_new(plain);
        struct kl_snapshot *before = kl_snapshot_take(bulk);
        uint64_t was = digest(bulk, before);
        for (uint32_t i = 0; i < n; i++) {
            add_random(from, KL_PROVISIONAL_SEQ + i, known, KL_LEN(known));
        }
        kl_batch_sort(from);
        struct kl_snowflake_block seqs = kl_snowflake_block(&ids, n);
        commit_bulk(bulk, from, &seqs, large);
        kl_batch_append(to, from, &seqs);
        commit_one(plain, to);
        assert_same(plain, bulk);
        assert_true(digest(bulk, before) == was);
        for (size_t i = 0; i < KL_LEN(known); i++) {
            known[i] = kl_snowflake_at(&seqs, (uint32_t)below(n));
        }
        kl_snapshot_release(bulk, before);
        kl_batch_free(from);
        kl_batch_free(to);
    }
    kl_kv_close(bulk);
    bulk = open_store(store_dir);
    assert_same(plain, bulk);
    kl_layout_deinit(&layout);
    kl_kv_close(plain);
    kl_kv_close(bulk);
    kl_dir_discard(other);
}

/* ---- atomicity ---- */

/* Builds key `i` of the test table in column family `cf`. Each commit stores its version number under every key of two
 * such tables, and under one metadata key that is written normally instead of being ingested. */
static struct kl_slice key_of(enum kl_cf cf, unsigned i, struct kl_key *key) {
    struct kl_scope scope = scope_of("ann");
    char text[8];
    snprintf(text, sizeof(text), "%05u", i);
    kl_key_pk(key, &scope, (uint32_t)cf, kl_slice_str(text));
    return kl_key_view(key);
}

static struct kl_kv_options options_for(const char *path) {
    return (struct kl_kv_options){.path = path, .no_log = is_split, .write_buffer_bytes = is_split ? 4 << 20 : 0};
}

static struct kl_kv *open_for_versions(void) {
    const struct kl_kv_options options = options_for(store_dir);
    struct kl_kv *s;
    assert_ok(kl_kv_open(&options, &s, NULL));
    return s;
}

/* Works like commit_version for a store without a log. The values are long enough for a commit in pieces. */
static enum kl_rc commit_split_version(struct kl_kv *s, uint32_t version, struct kl_err *err) {
    char bytes[1000] = {0};
    const struct kl_slice value = kl_slice(memcpy(bytes, &version, sizeof(version)), sizeof(bytes));
    kl_auto_batch *first = kl_batch_new(s);
    kl_auto_batch *second = kl_batch_new(s);
    struct kl_key key, end;
    kl_batch_put(first, KL_CF_META, KL_S("version"), value);
    kl_batch_del_range(first, KL_CF_PK, key_of(KL_CF_PK, 0, &key), key_of(KL_CF_PK, KEYS, &end));
    for (unsigned i = 0; i < KEYS; i++) {
        kl_batch_put(first, KL_CF_PK, key_of(KL_CF_PK, i, &key), value);
        kl_batch_put_borrowed(second, KL_CF_ROW, key_of(KL_CF_ROW, i, &key), value, 0);
    }
    return kl_kv_commit(s, (struct kl_batch *[]){first, second}, 2, false, err);
}

/* Sets all test keys and the metadata key to `version` in one bulk commit. */
static enum kl_rc commit_version(struct kl_kv *s, uint32_t version, struct kl_err *err) {
    static const struct kl_snowflake_block none;
    if (is_split) {
        return commit_split_version(s, version, err);
    }
    struct kl_batch *from = kl_batch_new(s), *to = kl_batch_new(s);
    struct kl_slice value = kl_slice((char *)&version, sizeof(version));
    struct kl_bulk *bulk = NULL;
    struct kl_key key;
    for (unsigned i = 0; i < KEYS; i++) {
        kl_batch_put(from, KL_CF_PK, key_of(KL_CF_PK, i, &key), value);
        kl_batch_put(from, KL_CF_ROW, key_of(KL_CF_ROW, i, &key), value);
    }
    kl_batch_sort(from);
    enum kl_rc rc = kl_bulk_new(from, &none, &bulk, err);
    if (rc == KL_OK) {
        kl_batch_put(to, KL_CF_META, KL_S("version"), value);
        kl_batch_append_bulk(to, bulk);
        rc = kl_kv_commit(s, &to, 1, true, err);
    }
    kl_bulk_free(bulk);
    kl_batch_free(from);
    kl_batch_free(to);
    return rc;
}

static uint32_t get_version(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf, struct kl_slice key) {
    struct kl_pinned p;
    uint32_t version = 0;
    enum kl_rc rc = kl_kv_get(s, snap, cf, key, &p, NULL);
    KL_ASSERT(rc == KL_OK || rc == KL_E_NOT_FOUND);
    if (rc == KL_OK) {
        memcpy(&version, p.value.ptr, sizeof(version));
        kl_pinned_release(&p);
    }
    return version;
}

/* Returns the version that all keys of the column family hold, or UINT32_MAX if they differ or some are missing. */
static uint32_t scan_version(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf) {
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = cf, .snap = snap});
    uint32_t first = 0, version, n = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it), n++) {
        memcpy(&version, kl_iter_value(it).ptr, sizeof(version));
        first = n == 0 || version == first ? version : UINT32_MAX;
    }
    KL_ASSERT(kl_iter_end(it, KL_OK, NULL) == KL_OK);
    return n == 0 || n == KEYS ? first : UINT32_MAX;
}

struct reading {
    struct kl_kv *store;
    _Atomic bool stop;
    _Atomic uint32_t seen, torn, backward;
};

/* Reader thread. Counts reads that return an older version than a previous read, and snapshots that contain more than
 * one version. */
static void *concurrent_reader(void *arg) {
    struct reading *r = arg;
    struct kl_key key;
    uint32_t last = 0;
    for (unsigned i = 0; !r->stop; i = (i + 1) % KEYS) {
        uint32_t now[] = {get_version(r->store, NULL, KL_CF_ROW, key_of(KL_CF_ROW, i, &key)),
            get_version(r->store, NULL, KL_CF_META, KL_S("version")),
            get_version(r->store, NULL, KL_CF_PK, key_of(KL_CF_PK, i, &key)),
            i % 100 == 0 ? scan_version(r->store, NULL, KL_CF_ROW) : 0};
        for (size_t k = 0; k < KL_LEN(now); k++) {
            r->backward += now[k] < last && (k < 3 || now[k] > 0);
            last = KL_MAX(last, now[k]);
        }
        struct kl_snapshot *snap = kl_snapshot_take(r->store);
        uint32_t version = get_version(r->store, snap, KL_CF_META, KL_S("version"));
        r->torn += get_version(r->store, snap, KL_CF_ROW, key_of(KL_CF_ROW, i, &key)) != version ||
                   get_version(r->store, snap, KL_CF_PK, key_of(KL_CF_PK, i, &key)) != version ||
                   (i % 100 == 1 && scan_version(r->store, snap, KL_CF_PK) != version);
        kl_snapshot_release(r->store, snap);
        r->seen = version;
    }
    return NULL;
}

/* Writer thread. Performs small commits concurrently with the bulk commits. */
static void *concurrent_writer(void *arg) {
    struct reading *r = arg;
    struct kl_batch *b = kl_batch_new(r->store);
    while (!r->stop) {
        kl_batch_put(b, KL_CF_META, KL_S("small"), KL_S("1"));
        /* this key sorts after all test keys, and is deleted in the same batch so that scans do not count it */
        kl_batch_put(b, KL_CF_PK, KL_S("\xff"), KL_S("1234"));
        kl_batch_del(b, KL_CF_PK, KL_S("\xff"));
        KL_ASSERT(kl_kv_commit(r->store, &b, 1, false, NULL) == KL_OK);
        kl_batch_clear(b);
    }
    kl_batch_free(b);
    return NULL;
}

/* Checks that concurrent readers never see part of a bulk commit or a decreasing version. */
static void test_readers_see_all_or_nothing(void **state) {
    struct reading r = {.store = is_split ? open_for_versions() : open_store(store_dir)};
    struct kl_err err = {0};
    pthread_t threads[3];
    pthread_create(&threads[0], NULL, concurrent_reader, &r);
    pthread_create(&threads[1], NULL, concurrent_reader, &r);
    pthread_create(&threads[2], NULL, concurrent_writer, &r);
    for (uint32_t version = 1; version <= 8; version++) {
        if (commit_version(r.store, version, &err) != KL_OK) {
            fail_msg("%s", err.msg);
        }
        assert_int_equal(scan_version(r.store, NULL, KL_CF_PK), version);
    }
    while (r.seen < 8) {
        sched_yield();
    }
    r.stop = true;
    for (size_t i = 0; i < KL_LEN(threads); i++) {
        pthread_join(threads[i], NULL);
    }
    assert_int_equal(r.torn, 0);
    assert_int_equal(r.backward, 0);
    kl_kv_close(r.store);
}

/* ---- crashes ---- */

/* Runs the child process, whose arguments are "child|split DIR FIRST FAULT". Commits one version after another and
 * writes each acknowledged version number to standard output. */
static int child_main(const char *path, uint32_t version, const char *fault) {
    struct kl_kv *s;
    kl_fault_set(*fault ? fault : NULL);
    const struct kl_kv_options options = options_for(path);
    if (kl_kv_open(&options, &s, NULL) != KL_OK) {
        return 2;
    }
    for (;; version++) {
        if (commit_version(s, version, NULL) != KL_OK) {
            return 3;
        }
        if (write(STDOUT_FILENO, &version, sizeof(version)) != sizeof(version)) {
            return 4;
        }
    }
}

/* Runs a child that commits versions from `first` on, and kills it at a random time after `after` acknowledgments. If
 * `after` is UINT32_MAX, waits for `fault` to crash the child instead. Returns the last acknowledged version, or first
 * - 1 if there is none. */
static uint32_t run_and_kill(uint32_t first, const char *fault, uint32_t after) {
    int fds[2], status;
    char first_text[16];
    snprintf(first_text, sizeof(first_text), "%u", first);
    assert_int_equal(pipe(fds), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        dup2(fds[1], STDOUT_FILENO);
        close(fds[0]);
        close(fds[1]);
        execl("/proc/self/exe", self, is_split ? "split" : "child", store_dir, first_text, fault, (char *)NULL);
        _exit(127);
    }
    close(fds[1]);
    uint32_t last = first - 1, got;
    while ((after == UINT32_MAX || last + 1 - first < after) && read(fds[0], &got, sizeof(got)) == sizeof(got)) {
        last = got;
    }
    if (after != UINT32_MAX) {
        nanosleep(&(struct timespec){.tv_nsec = (long)below(100000000)}, NULL); /* kill the child at a random time */
        kill(pid, SIGKILL);
    }
    while (read(fds[0], &got, sizeof(got)) == sizeof(got)) {
        last = got;
    }
    close(fds[0]);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status));
    return last;
}

static uint32_t expect_complete_version(uint32_t acknowledged) {
    struct kl_kv *s = is_split ? open_for_versions() : open_store(store_dir);
    uint32_t version = get_version(s, NULL, KL_CF_META, KL_S("version"));
    assert_true(version == acknowledged || version == acknowledged + 1);
    assert_int_equal(scan_version(s, NULL, KL_CF_PK), version);
    assert_int_equal(scan_version(s, NULL, KL_CF_ROW), version);
    kl_kv_close(s);
    return version;
}

/* Checks that the store recovers a complete version after crashes at random times and at each stage of file
 * ingestion. */
static void test_killed(void **state) {
    uint32_t version = 0;
    for (int i = 0; i < 4; i++) {
        version = expect_complete_version(run_and_kill(version + 1, "", (uint32_t)below(3)));
    }
    static const char *const faults[] = {"bulk.take:1!", "bulk.take:3!", "bulk.take:4!", "bulk.take:7!", "bulk.end:1!"};
    for (size_t i = 0; i < KL_LEN(faults); i++) {
        uint32_t last = run_and_kill(version + 1, faults[i], UINT32_MAX);
        assert_int_equal(last, version);
        if (i % 2 == 0) { /* crash again while recovery is completing the commit */
            run_and_kill(version + 2, "bulk.again:1!", UINT32_MAX);
        }
        assert_int_equal(expect_complete_version(last), version + 1);
        version++;
    }
}

/* ---- commits in pieces ---- */

static bool has_staging_files(void) {
    kl_autofree char *path = kl_xprintf("%s/bulk", store_dir);
    DIR *dir = opendir(path);
    bool found = false;
    for (const struct dirent *en; (en = readdir(dir)) != NULL;) {
        found |= en->d_name[0] != '.';
    }
    closedir(dir);
    return found;
}

static void test_readers_see_no_pieces(void **state) {
    is_split = true;
    test_readers_see_all_or_nothing(state);
    assert_false(has_staging_files());
}

/* The memtables cannot hold 20 pieces, so a crash there leaves a part of the commit in the table files. */
static void test_killed_between_pieces(void **state) {
    is_split = true;
    uint32_t version = expect_complete_version(run_and_kill(1, "", 1));
    version = expect_complete_version(run_and_kill(version + 1, "bulk.piece:2!", UINT32_MAX));
    for (int crashes_again = 0; crashes_again < 2; crashes_again++) {
        assert_int_equal(run_and_kill(version + 1, "bulk.piece:20!", UINT32_MAX), version);
        if (crashes_again) {
            run_and_kill(version + 2, "bulk.again:15!", UINT32_MAX);
        }
        assert_int_equal(expect_complete_version(version), version + 1);
        assert_false(has_staging_files());
        version++;
    }
}

/* Checks that a failure before the record is harmless, and that a later one hides the pieces until a restart. */
static void test_failures_of_pieces(void **state) {
    struct kl_err err = {0};
    is_split = true;
    struct kl_kv *s = open_for_versions();
    kl_fault_set("bulk.write:3"); /* without its file, the commit is one write */
    assert_ok(commit_version(s, 1, &err));
    assert_false(has_staging_files());

    kl_fault_set("bulk.piece:20");
    assert_int_not_equal(commit_version(s, 2, &err), KL_OK);
    kl_fault_set(NULL);
    assert_true(kl_kv_failed(s));
    assert_int_equal(scan_version(s, NULL, KL_CF_PK), 1);
    kl_kv_close(s);
    assert_int_equal(expect_complete_version(1), 2);
}

static void *commit_versions(void *arg) {
    struct reading *r = arg;
    while (!r->stop) {
        KL_MUST(commit_version(r->store, r->seen + 1, NULL) == KL_OK);
        r->seen++;
    }
    return NULL;
}

/* Checks that each checkpoint contains one complete version while another thread commits. */
static void test_checkpoints_have_no_pieces(void **state) {
    is_split = true;
    struct reading r = {.store = open_for_versions(), .seen = 1};
    kl_autofree char *path = kl_xprintf("%s-checkpoint", store_dir);
    pthread_t thread;
    assert_ok(commit_version(r.store, 1, NULL));
    pthread_create(&thread, NULL, commit_versions, &r);
    while (r.seen < 5) {
        kl_auto_buf value = {0};
        assert_ok(kl_kv_checkpoint(r.store, path, KL_S("version"), &value, NULL));
        struct kl_kv *copy = open_store(path);
        assert_int_equal(scan_version(copy, NULL, KL_CF_ROW), get_version(copy, NULL, KL_CF_META, KL_S("version")));
        kl_kv_close(copy);
        kl_dir_discard(path);
    }
    r.stop = true;
    pthread_join(thread, NULL);
    kl_kv_close(r.store);
}

/* Corrupts the table files of the "default" column family, which holds the commit records, or repairs them again. */
static void toggle_corrupt_records(void) {
    static const char property[] = "namedefault"; /* the end of rocksdb.column.family.name, and its value */
    size_t n = 0;
    DIR *dir = opendir(store_dir);
    assert_non_null(dir);
    for (const struct dirent *en; (en = readdir(dir)) != NULL;) {
        if (strstr(en->d_name, ".sst") == NULL) {
            continue;
        }
        kl_autofree char *path = kl_xprintf("%s/%s", store_dir, en->d_name);
        kl_auto_buf file = {0};
        assert_ok(kl_file_read(path, (size_t)64 << 20, &file, NULL));
        if (memmem(file.data, file.len, property, sizeof(property) - 1) != NULL) {
            file.data[0] ^= 1;
            assert_ok(kl_file_write_atomic(path, kl_buf_view(&file), 0600, NULL));
            n++;
        }
    }
    closedir(dir);
    assert_true(n > 0);
}

/* Checks that a store with part of a large commit does not open if the record of that commit cannot be read. */
static void test_unreadable_commit_record(void **state) {
    run_and_kill(1, "bulk.take:3!", UINT32_MAX);
    run_and_kill(2, "bulk.again:1!", UINT32_MAX); /* opening moves the record from the log to a table file */
    toggle_corrupt_records();
    struct kl_kv *s = NULL;
    assert_int_equal(kl_kv_open(&(struct kl_kv_options){.path = store_dir}, &s, NULL), KL_E_CORRUPT);

    toggle_corrupt_records();
    assert_int_equal(expect_complete_version(0), 1);
}

/* ---- operation files for log readers ---- */

/* Returns the number of the single .ops file in the bulk directory, and stores its path in `path`. */
static uint64_t find_ops(char path[600]) {
    char bulk[560];
    uint64_t number = 0;
    const struct dirent *en;
    snprintf(bulk, sizeof(bulk), "%s/bulk", store_dir);
    DIR *dir = opendir(bulk);
    assert_non_null(dir);
    while ((en = readdir(dir)) != NULL) {
        if (strstr(en->d_name, ".ops") != NULL) {
            assert_int_equal(number, 0);
            number = strtoull(en->d_name, NULL, 10);
            snprintf(path, 600, "%s/%llu.ops", bulk, (unsigned long long)number);
        }
    }
    closedir(dir);
    return number;
}

/* Checks that bulk commit numbers are never reused. Otherwise, a lagging log reader could find another commit's
 * operations under the number that it expects. */
static void test_bulk_numbers_are_not_reused(void **state) {
    char path[600];
    uint64_t last = 0;
    for (uint32_t version = 1; version <= 3; version++) {
        struct kl_kv *s = open_store(store_dir);
        assert_ok(commit_version(s, version, NULL));
        kl_kv_close(s);
        uint64_t number = find_ops(path);
        assert_true(number > last);
        last = number;
        /* Deleting the operations file is allowed, because the store does so too when disk space is low. */
        assert_int_equal(unlink(path), 0);
    }
}

/* Checks that a batch qualifies for a bulk commit because of its size in bytes, even if it has few operations. */
static void test_few_wide_values_are_large(void **state) {
    static char wide[1 << 20];
    const struct kl_scope scope = scope_of("ann");
    struct kl_kv *s = open_store(store_dir);
    struct kl_batch *b = kl_batch_new(s);
    struct kl_pinned found;
    struct kl_key key;
    for (char i = 0; i < 16; i++) {
        assert_false(kl_batch_is_large(b));
        kl_key_pk(&key, &scope, 7, kl_slice(&i, 1));
        kl_batch_put(b, KL_CF_PK, kl_key_view(&key), kl_slice(wide, sizeof(wide)));
    }
    kl_batch_sort(b);
    commit_bulk(s, b, &(struct kl_snowflake_block){0}, true);
    assert_ok(kl_kv_get(s, NULL, KL_CF_PK, kl_key_view(&key), &found, NULL));
    assert_int_equal(found.value.len, sizeof(wide));
    kl_pinned_release(&found);
    kl_batch_free(b);
    kl_kv_close(s);
}

/* ---- failures ---- */

/* Injects a fault at each stage of a bulk commit, and checks which version is visible afterward. */
static void test_failures(void **state) {
    struct kl_kv *s = open_store(store_dir);
    struct kl_err err = {0};
    assert_ok(commit_version(s, 1, &err));
    kl_fault_set("bulk.write:2"); /* the disk fills while the files are written, so nothing is committed */
    assert_int_equal(commit_version(s, 2, &err), KL_E_DISK_FULL);
    kl_fault_set(NULL);
    assert_int_equal(scan_version(s, NULL, KL_CF_PK), 1);
    kl_fault_set("bulk.take:4"); /* if ingestion fails, the operations are applied as an ordinary write */
    assert_ok(commit_version(s, 3, &err));
    assert_int_equal(scan_version(s, NULL, KL_CF_PK), 3);
    kl_fault_set("bulk.end:1"); /* a partially applied commit stays invisible until a restart completes it */
    assert_int_equal(commit_version(s, 4, &err), KL_E_IO);
    kl_fault_set(NULL);
    assert_true(kl_kv_failed(s));
    assert_int_equal(get_version(s, NULL, KL_CF_META, KL_S("version")), 3);
    assert_int_equal(scan_version(s, NULL, KL_CF_PK), 3);
    assert_int_equal(scan_version(s, NULL, KL_CF_ROW), 3);
    kl_kv_close(s);
    assert_int_equal(expect_complete_version(3), 4);
    s = open_store(store_dir);
    kl_fault_set("store.room:2"); /* the disk is full after the files were written, so they are deleted */
    assert_int_equal(commit_version(s, 5, &err), KL_E_DISK_FULL);
    kl_fault_set("store.committed:1"); /* the commit record may be durable, so its operations must be retained */
    assert_int_equal(commit_version(s, 5, &err), KL_E_IO);
    kl_fault_set(NULL);
    kl_kv_close(s);
    assert_int_equal(expect_complete_version(4), 5);
}

/* Replaces the C library's function for RocksDB, so that the fault point test.table_sync can fail a table file, and
 * test.log_sync a write-ahead log. */
__attribute__((visibility("default"))) int fdatasync(int fd) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof(path) - 1) > 0 && strstr(path, ".sst") && kl_fault("test.table_sync")) {
        errno = ENOSPC;
        return -1;
    }
    if (strstr(path, ".log") && kl_fault("test.log_sync")) {
        errno = EIO;
        return -1;
    }
    return (int)syscall(SYS_fdatasync, fd);
}

/* Makes one flush fail for lack of space, and waits until RocksDB has recovered. */
static void fail_one_flush(struct kl_kv *s) {
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_put(b, KL_CF_META, KL_S("key"), KL_S("value"));
    assert_ok(kl_kv_commit(s, &b, 1, true, NULL));
    kl_fault_set("test.table_sync:1");
    assert_int_equal(kl_kv_flush(s, KL_CF_META, NULL), KL_E_DISK_FULL);
    kl_fault_set(NULL);
    WAIT_FOR(kl_kv_commit(s, &b, 1, true, NULL) == KL_OK);
    kl_batch_free(b);
}

static void test_bulk_commits_after_a_failed_flush(void **state) {
    struct kl_kv *s = open_store(store_dir);
    fail_one_flush(s);
    for (uint32_t version = 1; version <= 5; version++) {
        assert_ok(commit_version(s, version, NULL));
        assert_int_equal(scan_version(s, NULL, KL_CF_ROW), version);
        assert_int_equal(scan_version(s, NULL, KL_CF_PK), version);
    }
    kl_kv_close(s);
    assert_int_equal(expect_complete_version(5), 5);
}

/* Checks that a commit is durable when kl_kv_flush returns, after RocksDB has recovered from a full disk. */
static void test_flush_waits_after_a_failed_flush(void **state) {
    struct kl_kv *s = NULL;
    assert_ok(kl_kv_open(&(struct kl_kv_options){.path = store_dir, .no_log = true}, &s, NULL));
    fail_one_flush(s);
    struct kl_batch *b = kl_batch_new(s);
    struct kl_key key;
    for (char round = 'a'; round < 'e'; round++) {
        struct kl_pinned p = {0};
        kl_batch_clear(b);
        for (unsigned i = 0; i < KEYS; i++) {
            kl_batch_put(b, KL_CF_ROW, key_of(KL_CF_ROW, i, &key), KL_S("a value that makes the flush slower"));
        }
        kl_batch_put(b, KL_CF_META, kl_slice(&round, 1), KL_S("value"));
        assert_ok(kl_kv_commit(s, &b, 1, true, NULL));
        assert_ok(kl_kv_flush(s, KL_CF_META, NULL));
        assert_ok(kl_kv_get_durable(s, KL_CF_META, kl_slice(&round, 1), &p, NULL));
        kl_pinned_release(&p);
    }
    kl_batch_free(b);
    kl_kv_close(s);
}

static int clean_up(void **state) {
    is_split = false;
    kl_dir_discard(store_dir);
    return 0;
}

int main(int argc, char **argv) {
    if (argc == 5) {
        is_split = strcmp(argv[1], "split") == 0;
        return child_main(argv[2], (uint32_t)strtoul(argv[3], NULL, 10), argv[4]);
    }
    seed_from_env();
    self = argv[0];
    store_dir = clean_test_dir("bulk");
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_bulk_commit_matches_ordinary_commit, clean_up),
        cmocka_unit_test_teardown(test_readers_see_all_or_nothing, clean_up),
        cmocka_unit_test_teardown(test_killed, clean_up),
        cmocka_unit_test_teardown(test_readers_see_no_pieces, clean_up),
        cmocka_unit_test_teardown(test_killed_between_pieces, clean_up),
        cmocka_unit_test_teardown(test_failures_of_pieces, clean_up),
        cmocka_unit_test_teardown(test_checkpoints_have_no_pieces, clean_up),
        cmocka_unit_test_teardown(test_unreadable_commit_record, clean_up),
        cmocka_unit_test_teardown(test_bulk_numbers_are_not_reused, clean_up),
        cmocka_unit_test_teardown(test_few_wide_values_are_large, clean_up),
        cmocka_unit_test_teardown(test_failures, clean_up),
        cmocka_unit_test_teardown(test_bulk_commits_after_a_failed_flush, clean_up),
        cmocka_unit_test_teardown(test_flush_waits_after_a_failed_flush, clean_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
