/* Tests that commits overwrite prepared zeros, and that recovery tells an interrupted write from lost commits, with and
 * without encryption. */
#include "crypto/master_key.h"
#include "kv/internal.h"
#include "kv/inventory.h"
#include "kv/newest_log.h"
#include "store_test.h"
#include <sys/stat.h>

enum { COMMITS = 40, LISTED = 10, LARGE = 25, SECTOR = 512 };

static const char *store_dir;
static struct kl_master_key *master;

/* The files of a store at the time of a crash. The inventory lists the first LISTED commits. */
static struct {
    char *log_path, *inventory_path;
    struct kl_buf log, inventory;
    uint64_t ends[COMMITS]; /* logical end of the log after each commit */
    int resized;            /* number of commits that changed the size of the file */
} crash;

static uint64_t size_of(const char *path) {
    struct stat st;
    assert_int_equal(stat(path, &st), 0);
    return (uint64_t)st.st_size;
}

static struct kl_kv *open_with_key(void) {
    struct kl_kv *s = NULL;
    assert_ok(kl_kv_open(&(struct kl_kv_options){.path = store_dir, .master_key = master}, &s, NULL));
    return s;
}

static void commit_row(struct kl_kv *s, char key, size_t bytes) {
    static char value[70000];
    memset(value, 'x', bytes);
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_put(b, KL_CF_ROW, kl_slice(&key, 1), kl_slice(value, bytes));
    assert_ok(kl_kv_commit(s, &b, 1, true, NULL));
    kl_batch_free(b);
}

/* Commits to a store, and saves its log and inventory as a crash would leave them. */
static int simulate_crash(void **state) {
    struct kl_kv *s = open_with_key();
    uint64_t number = 0;
    while (kl_kv__log_limit(s->newest_log, number) == KL_KV__WHOLE_FILE) {
        number++;
    }
    crash.log_path = kl_kv__log_path(store_dir, number);
    crash.inventory_path = kl_xprintf("%s/INVENTORY", store_dir);
    for (int i = 0; i < COMMITS; i++) {
        uint64_t size = size_of(crash.log_path);
        commit_row(s, (char)i, i == LARGE ? 70000 : 100 + below(900));
        crash.ends[i] = kl_kv__log_limit(s->newest_log, number);
        crash.resized += size_of(crash.log_path) != size;
        if (i == LISTED - 1) {
            assert_ok(kl_file_read(crash.inventory_path, 1 << 20, &crash.inventory, NULL));
        }
    }
    assert_ok(kl_file_read(crash.log_path, 1 << 20, &crash.log, NULL));
    kl_kv_close(s);
    return 0;
}

static int clean_up(void **state) {
    free(crash.log_path);
    free(crash.inventory_path);
    kl_buf_deinit(&crash.log);
    kl_buf_deinit(&crash.inventory);
    memset(&crash, 0, sizeof(crash));
    kl_dir_discard(store_dir);
    return 0;
}

static void write_file(const char *path, struct kl_slice contents) {
    FILE *file = fopen(path, "w");
    assert_int_equal(fwrite(contents.ptr, 1, contents.len, file), contents.len);
    assert_int_equal(fclose(file), 0);
}

/* Writes the log of the crash, with a range set to one byte value. */
static void write_log(uint64_t from, uint64_t to, char byte) {
    kl_auto_buf log = {0};
    kl_buf_slice(&log, kl_buf_view(&crash.log));
    memset(log.data + from, byte, to - from);
    write_file(crash.log_path, kl_buf_view(&log));
}

static int commits_before(uint64_t offset) {
    int n = 0;
    while (n < COMMITS && crash.ends[n] <= offset) {
        n++;
    }
    return n;
}

/* Runs the checks that precede RocksDB's recovery. Returns the number of complete commits, or -1 if the store is
 * corrupt. */
static int recover(void) {
    kl_autofree char *dir = kl_xstrdup(store_dir);
    struct kl_kv s = {.path = dir, .newest_log = kl_kv__newest_log_new(dir)};
    enum kl_rc rc = kl_kv__open_inventory(&s, NULL);
    if (rc == KL_OK) {
        assert_ok(kl_keyset_open(master, dir, NULL, &s.keys, NULL));
        rc = kl_kv__find_log_end(&s, NULL);
    }
    struct kl_kv__listed_file log;
    (void)kl_kv__inventory_newest_log(s.inventory, &log);
    int commits = commits_before(kl_kv__log_limit(s.newest_log, log.number));
    kl_kv__newest_log_free(s.newest_log);
    kl_kv__inventory_free(s.inventory);
    kl_keyset_free(s.keys);
    assert_true(rc == KL_OK || rc == KL_E_CORRUPT);
    return rc == KL_OK ? commits : -1;
}

static void expect_rows(int count) {
    struct kl_kv *s = open_with_key();
    for (int i = 0; i < COMMITS; i++) {
        kl_auto_pinned row = {0};
        char key = (char)i;
        assert_int_equal(
            kl_kv_get(s, NULL, KL_CF_ROW, kl_slice(&key, 1), &row, NULL), i < count ? KL_OK : KL_E_NOT_FOUND);
    }
    kl_kv_close(s);
}

static uint64_t sector_end(uint64_t offset) { return (offset / SECTOR + 1) * SECTOR; }

static void test_commits_keep_the_size_of_the_file(void **state) {
    assert_int_equal(crash.resized, 1);
    assert_true(crash.log.len > crash.ends[COMMITS - 1]);
    assert_int_equal(size_of(crash.log_path), crash.ends[COMMITS - 1]);
}

/* After a kill, the inventory lists every synced commit. */
static void test_any_hole_is_detected_after_a_kill(void **state) {
    for (uint64_t at = 0; at + 8 < crash.ends[COMMITS - 1]; at += (1 + below(8)) * SECTOR) {
        write_log(at, at + SECTOR, 0);
        assert_int_equal(recover(), -1);
    }
    write_log(0, 0, 0);
    expect_rows(COMMITS);
}

/* Zeroes each sector in turn. The commits before it must remain, and none after it. */
static void test_an_unlisted_hole_ends_the_log(void **state) {
    write_file(crash.inventory_path, kl_buf_view(&crash.inventory));
    for (uint64_t at = 0; at + 8 < crash.ends[COMMITS - 1]; at += SECTOR) {
        write_log(at, at + SECTOR, 0);
        assert_int_equal(recover(), at < crash.ends[LISTED - 1] ? -1 : commits_before(at));
    }
    /* A sector can also have been written between two commits. */
    for (int i = LISTED; i < COMMITS; i++) {
        uint64_t at = crash.ends[i - 1];
        write_log(at, sector_end(at + 7), 0);
        assert_int_equal(recover(), i);
    }
    uint64_t hole = sector_end(crash.ends[LARGE] - 20000);
    write_log(hole, hole + SECTOR, 0);
    expect_rows(LARGE);
    expect_rows(LARGE);
}

static void test_a_wrong_checksum_is_an_error(void **state) {
    write_file(crash.inventory_path, kl_buf_view(&crash.inventory));
    for (int i = 1; i < COMMITS; i++) {
        uint64_t at = (crash.ends[i - 1] + crash.ends[i]) / 2;
        at += at % 32768 < 8 ? 8 : 0; /* a longer record would resemble a torn one */
        write_log(at, at + 1, (char)(crash.log.data[at] == 1 ? 2 : 1));
        assert_int_equal(recover(), -1);
    }
}

static void test_only_the_end_can_be_torn_without_an_inventory(void **state) {
    assert_int_equal(unlink(crash.inventory_path), 0);
    for (uint64_t at = 0; at + 2 * SECTOR < crash.ends[COMMITS - 1]; at += (1 + below(8)) * SECTOR) {
        write_log(at, at + SECTOR, 0);
        assert_int_equal(recover(), -1);
        write_log(at, crash.log.len, 0);
        assert_int_equal(recover(), commits_before(at));
    }
    write_log(0, crash.log.len, 0);
    expect_rows(0);
}

int main(void) {
    seed_from_env();
    store_dir = clean_test_dir("torn-log");
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_commits_keep_the_size_of_the_file, simulate_crash, clean_up),
        cmocka_unit_test_setup_teardown(test_any_hole_is_detected_after_a_kill, simulate_crash, clean_up),
        cmocka_unit_test_setup_teardown(test_an_unlisted_hole_ends_the_log, simulate_crash, clean_up),
        cmocka_unit_test_setup_teardown(test_a_wrong_checksum_is_an_error, simulate_crash, clean_up),
        cmocka_unit_test_setup_teardown(test_only_the_end_can_be_torn_without_an_inventory, simulate_crash, clean_up),
    };
    int failures = cmocka_run_group_tests_name("plain", tests, NULL, NULL);
    kl_autofree char *key = kl_xprintf("hex:%064d", 1);
    assert_ok(kl_master_key_new(&(struct kl_master_key_options){.current = key, .previous = ""}, &master, NULL));
    failures += cmocka_run_group_tests_name("encrypted", tests, NULL, NULL);
    kl_master_key_free(master);
    return failures;
}
