/* Tests crash recovery. A child process, which is another instance of this program, commits synced batches and reports
 * each acknowledgment until it is killed at a random time. After the store is reopened, every acknowledged batch must
 * be complete, and no batch or multi-batch commit may be partially present.
 *
 * Other tests truncate or corrupt the write-ahead log directly. The store must open if the end of the log is torn, and
 * must fail to open if corruption precedes acknowledged records. */
#include "../wait.h"
#include "kv/internal.h"
#include "store_test.h"
#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>

static const char *store_dir;
static const char *self;

/* Returns the number of rows in batch `n`, from 1 to 8. The rows are spread over the column families and have 20 to
 * 3,000 bytes. */
static unsigned rows_of(uint32_t n) { return 1 + n * 7 % 8; }

static struct kl_slice row_key(uint32_t n, unsigned row, char out[16]) {
    return kl_slice(out, (size_t)snprintf(out, 16, "%08u-%u", n, row));
}

static size_t row_bytes(uint32_t n, unsigned row) { return 20 + (n * 131 + row * 977) % 2980; }

static void build_batch(struct kl_batch *b, uint32_t n) {
    static char value[3000];
    kl_batch_clear(b);
    for (unsigned row = 0; row < rows_of(n); row++) {
        char key[16];
        memset(value, (int)(n + row), sizeof(value));
        kl_batch_put(b, row % KL_CF_COUNT, row_key(n, row, key), kl_slice(value, row_bytes(n, row)));
    }
}

/* ---- the child process, started as "child DIRECTORY FIRST" ---- */

/* Commits batches from number `n` on until the process is killed. After each commit, writes the number of its last
 * batch to standard output. */
static int child_main(const char *path, uint32_t n) {
    struct kl_kv *s;
    struct kl_kv_options options = {.path = path, .write_buffer_bytes = 1 << 20};
    if (kl_kv_open(&options, &s, NULL) != KL_OK) {
        return 2;
    }
    struct kl_batch *b[3] = {kl_batch_new(s), kl_batch_new(s), kl_batch_new(s)};
    for (;;) {
        size_t together = 1 + n % 3; /* each commit has one to three batches */
        for (size_t i = 0; i < together; i++) {
            build_batch(b[i], n + (uint32_t)i);
        }
        if (kl_kv_commit(s, b, together, true, NULL) != KL_OK) {
            return 3;
        }
        n += (uint32_t)together;
        uint32_t last = n - 1;
        if (write(STDOUT_FILENO, &last, sizeof(last)) != sizeof(last)) {
            return 4;
        }
    }
}

/* Runs a child that commits batches from `first` on, and kills it at a random time. Returns the last acknowledged
 * batch, or first - 1 if there is none. */
static uint32_t run_and_kill(uint32_t first) {
    int fds[2];
    char first_text[16];
    snprintf(first_text, sizeof(first_text), "%u", first);
    assert_int_equal(pipe(fds), 0);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        dup2(fds[1], STDOUT_FILENO);
        close(fds[0]);
        close(fds[1]);
        execl("/proc/self/exe", self, "child", store_dir, first_text, (char *)NULL);
        _exit(127);
    }
    close(fds[1]);
    uint32_t last = first - 1, got, wanted = (uint32_t)below(400);
    while (last + 1 - first < wanted && read(fds[0], &got, sizeof(got)) == sizeof(got)) {
        last = got;
    }
    /* Wait for a random time, so that the kill does not always directly follow an acknowledgment. */
    jitter((useconds_t)below(1000));
    kill(pid, SIGKILL);
    while (read(fds[0], &got, sizeof(got)) == sizeof(got)) {
        last = got;
    }
    close(fds[0]);
    int status;
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status));
    return last;
}

/* Returns how many rows of batch `n` are in the store, and verifies the length and last byte of each. */
static unsigned rows_present(struct kl_kv *s, uint32_t n) {
    unsigned count = 0;
    for (unsigned row = 0; row < rows_of(n); row++) {
        char key[16];
        struct kl_pinned p = {0};
        enum kl_rc rc = kl_kv_get(s, NULL, row % KL_CF_COUNT, row_key(n, row, key), &p, NULL);
        if (rc == KL_OK) {
            assert_int_equal(p.value.len, row_bytes(n, row));
            assert_int_equal((uint8_t)p.value.ptr[p.value.len - 1], (uint8_t)(n + row));
            count++;
        } else {
            assert_int_equal(rc, KL_E_NOT_FOUND);
        }
        kl_pinned_release(&p);
    }
    return count;
}

/* Kills the child repeatedly, and checks that acknowledged batches are durable and that unacknowledged commits are
 * atomic. */
static void test_kill_during_commits(void **state) {
    uint32_t next = 0;
    int unacknowledged = 0;
    for (int round = 0; round < 12; round++) {
        uint32_t acknowledged_end = run_and_kill(next) + 1;
        struct kl_kv *s = open_store(store_dir);
        for (uint32_t n = 0; n < acknowledged_end; n++) {
            assert_int_equal(rows_present(s, n), rows_of(n));
        }
        /* Each unacknowledged batch must be either complete or absent, and can be present only if all earlier batches
         * are. */
        bool ended = false;
        uint32_t commit = 1 + acknowledged_end % 3; /* number of batches in the interrupted commit */
        for (uint32_t i = 1; i < commit; i++) {
            assert_int_equal(rows_present(s, acknowledged_end + i) > 0, rows_present(s, acknowledged_end) > 0);
        }
        for (next = acknowledged_end; next < acknowledged_end + 6; next++) {
            unsigned present = rows_present(s, next);
            assert_true(present == 0 || present == rows_of(next));
            assert_false(ended && present);
            ended |= present == 0;
            unacknowledged += present > 0;
        }
        next = acknowledged_end;
        kl_kv_close(s);
    }
    print_message("%u batches, %d unacknowledged ones found\n", next, unacknowledged);
}

/* ---- log corruption ---- */

enum { LOGGED = 100, LOG_ROW = 1000 };

/* Creates a store with 100 synced commits of one 1 KB row each, all of which exist only in the write-ahead log. */
static void create_log(void) {
    kl_dir_discard(store_dir);
    struct kl_kv *s = open_store(store_dir);
    struct kl_batch *b = kl_batch_new(s);
    for (int i = 0; i < LOGGED; i++) {
        char key[16], value[LOG_ROW];
        for (size_t j = 0; j < sizeof(value); j += 8) {
            uint64_t r = rnd();
            memcpy(value + j, &r, 8);
        }
        kl_batch_clear(b);
        kl_batch_put(
            b, KL_CF_ROW, kl_slice(key, (size_t)snprintf(key, sizeof(key), "%03d", i)), kl_slice(value, sizeof(value)));
        assert_ok(kl_kv_commit(s, &b, 1, true, NULL));
    }
    kl_batch_free(b);
    kl_kv_close(s);
}

/* Opens the newest write-ahead log file and returns its descriptor. Asserts that the file is larger than `least` bytes,
 * and stores its size in *ret_size. Removes the inventory, to simulate bytes that it does not list yet. */
static int open_newest_log(off_t least, off_t *ret_size) {
    DIR *dir = opendir(store_dir);
    char path[1024] = "";
    const struct dirent *e;
    long newest = -1;
    assert_non_null(dir);
    assert_int_equal(unlinkat(dirfd(dir), "INVENTORY", 0), 0);
    while ((e = readdir(dir))) {
        const char *dot = strrchr(e->d_name, '.');
        if (dot && strcmp(dot, ".log") == 0 && atol(e->d_name) > newest) {
            newest = atol(e->d_name);
            snprintf(path, sizeof(path), "%s/%s", store_dir, e->d_name);
        }
    }
    closedir(dir);
    int fd = open(path, O_RDWR);
    struct stat st;
    assert_true(fd >= 0 && fstat(fd, &st) == 0);
    assert_true(st.st_size > least);
    *ret_size = st.st_size;
    return fd;
}

static int open_log(off_t *ret_size) { return open_newest_log(LOGGED * LOG_ROW, ret_size); }

/* Asserts that the reopened store contains exactly the first `want` rows. */
static void expect_rows(int want) {
    struct kl_kv *s = open_store(store_dir);
    struct kl_iter_options options = {.cf = KL_CF_ROW};
    struct kl_iter *it = kl_iter_new(s, &options);
    int count = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it), count++) {
        char key[16];
        snprintf(key, sizeof(key), "%03d", count);
        assert_true(kl_slice_eq_str(kl_iter_key(it), key));
    }
    assert_ok(kl_iter_status(it, NULL));
    assert_int_equal(count, want);
    kl_iter_free(it);
    kl_kv_close(s);
}

static void expect_open_fails(void) {
    struct kl_kv_options options = {.path = store_dir};
    struct kl_kv *s = NULL;
    struct kl_err err = {0};
    assert_int_equal(kl_kv_open(&options, &s, &err), KL_E_CORRUPT);
    assert_null(s);
    assert_true(err.hint[0] != 0);
}

static void test_torn_end_of_log(void **state) {
    off_t size;
    for (int i = 0; i < 8; i++) {
        create_log();
        int fd = open_log(&size);
        /* A record that spans a log block boundary is a few bytes longer, so keep the truncation point away from both
         * ends of a record. */
        off_t record = size / LOGGED, lost = i < 2 ? 0 : (off_t)below(10);
        off_t cut = i == 0 ? 1 : lost * record + 200 + (off_t)below((uint64_t)record - 400);
        assert_int_equal(ftruncate(fd, size - cut), 0);
        close(fd);
        expect_rows(LOGGED - 1 - (int)lost);
        expect_rows(LOGGED - 1 - (int)lost); /* a second reopening finds the same rows */
    }
}

/* Truncates the log at various points inside a commit of three batches that write to every column family, and checks
 * that the commit is either complete or absent. */
static void test_torn_commit_of_several_batches(void **state) {
    for (int i = 0; i < 12; i++) {
        create_log();
        struct kl_kv *s = open_store(store_dir);
        struct kl_batch *b[3];
        for (uint32_t n = 0; n < 3; n++) {
            b[n] = kl_batch_new(s);
            build_batch(b[n], n + 3);
        }
        assert_ok(kl_kv_commit(s, b, 3, true, NULL));
        for (uint32_t n = 0; n < 3; n++) {
            assert_int_equal(rows_present(s, n + 3), rows_of(n + 3));
            kl_batch_free(b[n]);
        }
        kl_kv_close(s);
        off_t size;
        int fd = open_newest_log(1000, &size);
        off_t cut = i < 2 ? (off_t)i : (off_t)below((uint64_t)size);
        assert_int_equal(ftruncate(fd, size - cut), 0);
        close(fd);
        s = open_store(store_dir);
        for (uint32_t n = 3; n < 6; n++) {
            assert_int_equal(rows_present(s, n), cut ? 0 : rows_of(n));
        }
        kl_kv_close(s);
    }
}

static void test_zeros_after_the_log(void **state) {
    static const char zeros[40000];
    off_t size;
    create_log();
    int fd = open_log(&size);
    assert_int_equal(pwrite(fd, zeros, sizeof(zeros), size), sizeof(zeros));
    close(fd);
    expect_rows(LOGGED);
}

/* Checks that the store fails to open if a bit is flipped in the middle of the log. */
static void test_corruption_inside_the_log_is_rejected(void **state) {
    off_t size;
    for (int i = 0; i < 5; i++) {
        create_log();
        int fd = open_log(&size);
        off_t at = LOG_ROW + (off_t)below((uint64_t)size - 5 * LOG_ROW);
        char c;
        assert_int_equal(pread(fd, &c, 1, at), 1);
        c ^= 0x10;
        assert_int_equal(pwrite(fd, &c, 1, at), 1);
        expect_open_fails();
        /* The failed open must not have modified anything: once the byte is restored, all rows are present. */
        c ^= 0x10;
        assert_int_equal(pwrite(fd, &c, 1, at), 1);
        close(fd);
        expect_rows(LOGGED);
    }
}

/* ---- a store without its own write-ahead log, as in a cluster ---- */

static struct kl_kv *open_without_log(const char *path) {
    struct kl_kv *s = NULL;
    struct kl_err err;
    if (kl_kv_open(&(struct kl_kv_options){.path = path, .no_log = true}, &s, &err) != KL_OK) {
        fprintf(stderr, "%s\n", err.msg);
        abort();
    }
    return s;
}

static void commit_everywhere(struct kl_kv *s, const char *key) {
    struct kl_batch *b = kl_batch_new(s);
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        kl_batch_put(b, cf, kl_slice_str(key), KL_S("1"));
    }
    KL_ASSERT(kl_kv_commit(s, &b, 1, true, NULL) == KL_OK);
    kl_batch_free(b);
}

/* Runs the child process for "write-out DIRECTORY FAMILY": flushes one column family between two commits, and then
 * kills itself. */
static void flush_and_crash(const char *path, enum kl_cf cf) {
    struct kl_kv *s = open_without_log(path);
    commit_everywhere(s, "before");
    KL_ASSERT(kl_kv_flush(s, cf, NULL) == KL_OK);
    commit_everywhere(s, "after");
    kill(getpid(), SIGKILL);
}

/* Checks that flushing one column family of a store without a log flushes all of them, so that they are consistent
 * after a crash. */
static void test_flush_without_a_log_is_atomic(void **state) {
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        char number[4];
        int status;
        snprintf(number, sizeof(number), "%d", cf);
        pid_t pid = fork();
        if (pid == 0) {
            execl("/proc/self/exe", self, "write-out", store_dir, number, (char *)NULL);
            _exit(127);
        }
        assert_int_equal(waitpid(pid, &status, 0), pid);
        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
        struct kl_kv *s = open_without_log(store_dir);
        for (int i = 0; i < KL_CF_COUNT; i++) {
            struct kl_pinned p = {0};
            assert_int_equal(kl_kv_get(s, NULL, i, KL_S("before"), &p, NULL), KL_OK);
            kl_pinned_release(&p);
            assert_int_equal(kl_kv_get(s, NULL, i, KL_S("after"), &p, NULL), KL_E_NOT_FOUND);
        }
        kl_kv_close(s);
        kl_dir_discard(store_dir);
    }
}

static int count_nonempty_memtables(struct kl_kv *s) {
    int n = 0;
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        n += kl_kv__property(s, s->cf[cf], "rocksdb.num-entries-active-mem-table") > 0;
    }
    return n;
}

/* Checks that RocksDB finds no empty column family to omit from a manual flush, even if another flush comes first. */
static void test_manual_flush_includes_every_family(void **state) {
    struct kl_kv *s = open_without_log(store_dir);
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_put(b, KL_CF_META, KL_S("position"), KL_S("1"));
    kl_kv__begin_manual_flush(s);
    assert_int_equal(count_nonempty_memtables(s), KL_CF_COUNT);
    assert_int_equal(kl_kv_flush(s, KL_CF_META, NULL), KL_OK);
    assert_int_equal(count_nonempty_memtables(s), 0);
    assert_int_equal(kl_kv_commit(s, &b, 1, true, NULL), KL_OK);
    assert_int_equal(count_nonempty_memtables(s), KL_CF_COUNT);
    kl_kv__end_manual_flush(s);

    assert_int_equal(kl_kv_flush(s, KL_CF_META, NULL), KL_OK);
    assert_int_equal(kl_kv_commit(s, &b, 1, true, NULL), KL_OK);
    assert_int_equal(count_nonempty_memtables(s), 1);
    kl_batch_free(b);
    kl_kv_close(s);
}

static uint64_t disk_bytes(struct kl_kv *s) {
    struct kl_kv_stats stats;
    kl_kv_stats(s, &stats);
    return stats.disk_bytes;
}

/* Checks that the space of a deleted range is reclaimed on a disk with ample space, even if a snapshot could still see
 * the range at the first attempts. Closes the store. */
static void check_range_is_reclaimed(struct kl_kv *s) {
    enum { ROWS = 12, ROW_BYTES = 1 << 20 };
    static char value[ROW_BYTES];
    unsigned seed = 1;
    s->has_reserve = true; /* prevents the polls from creating a reserve file outside the test directory */
    struct kl_batch *b = kl_batch_new(s);
    for (char key = 'a'; key < 'a' + ROWS; key++) {
        for (size_t i = 0; i < sizeof(value); i++) {
            value[i] = (char)rand_r(&seed); /* random bytes, so that the rows cannot be compressed */
        }
        kl_batch_put(b, KL_CF_ROW, kl_slice(&key, 1), kl_slice(value, sizeof(value)));
    }
    assert_int_equal(kl_kv_commit(s, &b, 1, true, NULL), KL_OK);
    assert_int_equal(kl_kv_flush(s, KL_CF_ROW, NULL), KL_OK);
    struct kl_snapshot *snap = kl_snapshot_take(s);
    kl_batch_clear(b);
    kl_batch_del_range(b, KL_CF_ROW, KL_S("a"), KL_S("z"));
    assert_int_equal(kl_kv_commit(s, &b, 1, true, NULL), KL_OK);
    kl_batch_free(b);

    for (int i = 0; i < 3; i++) {
        kl_kv_poll_disk(s);
        assert_false(s->is_reclaiming);
    }
    assert_true(disk_bytes(s) > ROWS * ROW_BYTES);
    kl_snapshot_release(s, snap);
    kl_kv_poll_disk(s);
    WAIT_FOR(disk_bytes(s) < ROW_BYTES);
    kl_kv_close(s);
}

static void test_range_is_reclaimed_without_a_log(void **state) {
    check_range_is_reclaimed(open_without_log(store_dir));
}

static void test_range_is_reclaimed_with_a_log(void **state) {
    struct kl_kv *s = NULL;
    assert_int_equal(kl_kv_open(&(struct kl_kv_options){.path = store_dir}, &s, NULL), KL_OK);
    check_range_is_reclaimed(s);
}

static int clean_up(void **state) {
    kl_dir_discard(store_dir);
    return 0;
}

int main(int argc, char **argv) {
    if (argc == 4 && strcmp(argv[1], "child") == 0) {
        return child_main(argv[2], (uint32_t)strtoul(argv[3], NULL, 10));
    }
    if (argc == 4 && strcmp(argv[1], "write-out") == 0) {
        flush_and_crash(argv[2], (enum kl_cf)strtoul(argv[3], NULL, 10));
    }
    seed_from_env();
    self = argv[0];
    store_dir = clean_test_dir("crash");
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_kill_during_commits, clean_up),
        cmocka_unit_test_teardown(test_torn_end_of_log, clean_up),
        cmocka_unit_test_teardown(test_range_is_reclaimed_without_a_log, clean_up),
        cmocka_unit_test_teardown(test_range_is_reclaimed_with_a_log, clean_up),
        cmocka_unit_test_teardown(test_torn_commit_of_several_batches, clean_up),
        cmocka_unit_test_teardown(test_zeros_after_the_log, clean_up),
        cmocka_unit_test_teardown(test_corruption_inside_the_log_is_rejected, clean_up),
        cmocka_unit_test_teardown(test_flush_without_a_log_is_atomic, clean_up),
        cmocka_unit_test_teardown(test_manual_flush_includes_every_family, clean_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
