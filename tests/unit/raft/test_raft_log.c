/* Tests the Raft log on disk: synced entries survive a restart, a torn tail is discarded, and corruption is
 * reported. */
#include "../wait.h"
#include "raft/raft_log.h"
#include "raft/segment.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <cmocka.h>

#define LOG_DIR KL_TEST_TMP "/raft_log"
#define MAX_ENTRIES 4000

static struct kl__raft_log *log_;
static struct kl__raft_log_state found;
static _Atomic uint64_t synced;
static uint64_t number;
static size_t segment_bytes;
static struct kl_master_key *master_key;

/* The contents of a log: the last index, and the term and value of each entry by index. */
struct content {
    uint64_t last, terms[MAX_ENTRIES];
    uint32_t values[MAX_ENTRIES];
};
static struct content written, replayed;

static void on_synced(void *ctx, uint64_t n) { synced = n; }
static _Atomic unsigned failures;
static bool may_fail;
static void on_failed(void *ctx, const struct kl_err *err) {
    if (!may_fail) {
        fail_msg("%s", err->msg);
    }
    failures++;
}

static void on_entry(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {
    if (type == 0) {
        replayed.last = KL_MIN(replayed.last, at.index - 1);
        return;
    }
    replayed.last = at.index;
    replayed.terms[at.index] = at.term;
    memcpy(&replayed.values[at.index], bytes.ptr, sizeof(uint32_t));
}

/* Opens log_, and replays it into `replayed`. */
static enum kl_rc open_log(struct kl_err *err) {
    struct kl__raft_log_options o = {.dir = LOG_DIR,
        .segment_bytes = segment_bytes,
        .synced = on_synced,
        .failed = on_failed,
        .master_key = master_key};
    memset(&replayed, 0, sizeof(replayed));
    synced = number = 0;
    kl_buf_deinit(&found.base.members);
    enum kl_rc rc = kl__raft_log_open(&o, &found, &log_, err);
    rc = rc == KL_OK ? kl__raft_log_replay(log_, on_entry, NULL, err) : rc;
    if (rc != KL_OK) {
        kl__raft_log_close(log_);
        log_ = NULL;
    }
    return rc;
}

static void reopen(void) {
    struct kl_err err = {0};
    kl__raft_log_close(log_);
    if (open_log(&err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
}

/* Appends n entries in one call, starting at `index`. Each entry has `bytes` bytes and starts with a unique value. */
static void append(uint64_t index, unsigned n, uint64_t term, size_t bytes) {
    static uint32_t value;
    struct kl__entry *entries[64];
    for (unsigned i = 0; i < n; i++) {
        struct kl_buf b = {0};
        kl_buf_le32(&b, ++value);
        while (b.len < bytes) {
            kl_buf_u8(&b, (uint8_t)(b.len * value));
        }
        entries[i] = kl__entry_new(KL__ENTRY_COMMAND, (struct kl_position){index + i, term}, &b);
        written.terms[index + i] = term;
        written.values[index + i] = value;
    }
    written.last = index + n - 1;
    kl__raft_log_append(log_, ++number, entries, n, index - 1);
    while (n > 0) {
        kl__entry_unref(entries[--n]);
    }
}

static void sync_log(void) { WAIT_FOR(synced == number); }

static void assert_same(uint64_t first, uint64_t last) {
    assert_int_equal(replayed.last, last);
    for (uint64_t i = first; i <= last; i++) {
        assert_int_equal(replayed.terms[i], written.terms[i]);
        assert_int_equal(replayed.values[i], written.values[i]);
    }
}

static void assert_readable(uint64_t first, uint64_t last) {
    struct kl__entry *entries[7];
    for (uint64_t i = first; i <= last;) {
        unsigned n = kl__raft_log_read(log_, i, entries, (unsigned)KL_MIN(7, last + 1 - i));
        assert_true(n > 0);
        for (unsigned k = 0; k < n; k++, i++) {
            uint32_t value;
            memcpy(&value, entries[k]->bytes.ptr, sizeof(value));
            assert_int_equal(entries[k]->shown.at.index, i);
            assert_int_equal(entries[k]->shown.at.term, written.terms[i]);
            assert_int_equal(value, written.values[i]);
            kl__entry_unref(entries[k]);
        }
    }
}

static int setup(void **state) {
    (void)state;
    memset(&written, 0, sizeof(written));
    segment_bytes = 0;
    failures = 0;
    may_fail = false;
    log_ = NULL;
    kl_dir_discard(LOG_DIR);
    reopen();
    return 0;
}

static int teardown(void **state) {
    (void)state;
    kl__raft_log_close(log_);
    kl_buf_deinit(&found.base.members);
    return kl_dir_remove(LOG_DIR) != KL_OK;
}

/* Checks that the term, the vote and the entries survive a restart, including entries that replaced earlier ones. */
static void test_survives_restart(void **state) {
    assert_int_equal(found.term, 0);
    assert_true(kl__raft_log_vote(log_, 3, 77));
    append(1, 10, 3, 100);
    append(11, 1, 3, 200000);
    append(12, 5, 3, 4);
    append(8, 3, 4, 100); /* replaces the entries from index 8 on */
    assert_true(kl__raft_log_vote(log_, 5, 0));
    assert_readable(1, 10);
    reopen();
    assert_int_equal(found.term, 5);
    assert_int_equal(found.vote, 0);
    assert_same(1, 10);
    assert_readable(1, 10);
    append(11, 2, 5, 100);
    reopen();
    assert_same(1, 12);
    assert_readable(1, 12);
}

/* Checks random appends, replacements and restarts in a log that spans many segments. */
static void test_many_segments(void **state) {
    kl__raft_log_close(log_);
    log_ = NULL;
    segment_bytes = 16384;
    reopen();
    kl__raft_log_vote(log_, 1, 9);
    for (uint64_t i = 1, random = 7; i < MAX_ENTRIES - 64 && number < 400; random = random * 6364136223846793005 + 1) {
        unsigned n = 1 + (unsigned)(random >> 33) % 20;
        append(i, n, 1 + number / 10, 4 + (random >> 40) % 900);
        i += n;
        if (random >> 61 == 0) { /* simulate a new leader that replaces the last entries */
            i -= KL_MIN(i - 1, (random >> 50) % 40);
        }
        if (random >> 59 == 9) {
            reopen();
            assert_same(1, written.last);
        }
    }
    sync_log();
    assert_readable(1, written.last);
    reopen();
    assert_int_equal(found.vote, 9);
    assert_same(1, written.last);
    assert_readable(1, written.last);
}

/* ---- disk failures ---- */

static struct kl_buf segment_data; /* contents of the segment file that the test corrupts */
static char path[512];

static void load(uint32_t segment) {
    char *name = kl__segment_path(LOG_DIR, segment);
    snprintf(path, sizeof(path), "%s", name);
    free(name);
    kl_buf_clear(&segment_data);
    assert_int_equal(kl_file_read(path, SIZE_MAX, &segment_data, NULL), KL_OK);
}

static void store(size_t len) {
    FILE *f = fopen(path, "w");
    assert_int_equal(fwrite(segment_data.data, 1, len, f), len);
    fclose(f);
}

/* Opens the log in its current state on disk, and closes it again. Returns the result of opening it. */
static enum kl_rc try_log(void) {
    enum kl_rc rc = open_log(NULL);
    kl__raft_log_close(log_);
    log_ = NULL;
    return rc;
}

/* Truncates and corrupts the last sync, which wrote entries 4 and 5, at every byte. Entries 1 to 3 must always be
 * recovered, and no entry may differ from the one written. */
static void test_every_byte(void **state) {
    assert_true(kl__raft_log_vote(log_, 2, 5));
    append(1, 3, 2, 4);
    sync_log();
    load(1);
    size_t confirmed = segment_data.len;
    append(4, 2, 2, 4);
    sync_log();
    kl__raft_log_close(log_);
    log_ = NULL;
    load(1);
    for (size_t i = confirmed; i < segment_data.len; i++) {
        store(i);
        assert_int_equal(try_log(), KL_OK);
        assert_in_range(replayed.last, 3, 4);
        assert_same(1, replayed.last);
        segment_data.data[i] = (char)(segment_data.data[i] ^ 1 << i % 8);
        store(segment_data.len);
        assert_int_equal(try_log(), KL_OK);
        assert_in_range(replayed.last, 3, 4);
        assert_same(1, replayed.last);
        segment_data.data[i] = (char)(segment_data.data[i] ^ 1 << i % 8);
    }
    /* Corruption before the last sync is an error, because later records prove that those bytes had been synced. */
    for (size_t i = 0; i < confirmed; i++) {
        segment_data.data[i] = (char)(segment_data.data[i] ^ 4);
        store(segment_data.len);
        assert_int_equal(try_log(), KL_E_CORRUPT);
        segment_data.data[i] = (char)(segment_data.data[i] ^ 4);
    }
    store(segment_data.len);
    assert_int_equal(try_log(), KL_OK);
    assert_same(1, 5);
}

/* Checks that a truncated, empty or missing segment before the end of the log is reported as corruption. */
static void test_lost_segment(void **state) {
    kl__raft_log_close(log_);
    log_ = NULL;
    segment_bytes = 1000;
    reopen();
    for (uint64_t i = 1; i < 60; i += 2) {
        append(i, 2, 1, 100);
        sync_log();
    }
    kl__raft_log_close(log_);
    log_ = NULL;
    for (uint32_t segment = 1; segment < 5; segment++) {
        load(segment);
        size_t end = segment_data.len;
        while (segment_data.data[end - 1] == 0) { /* skip the zeros with which the segment was preallocated */
            end--;
        }
        store(end - 1);
        assert_int_equal(try_log(), KL_E_CORRUPT);
        store(0);
        assert_int_equal(try_log(), KL_E_CORRUPT);
        remove(path);
        /* a missing first segment is detected later, by the Raft core */
        assert_int_equal(try_log(), segment == 1 ? KL_OK : KL_E_CORRUPT);
        store(segment_data.len);
    }
}

/* Checks log compaction, which recycles old segment files by overwriting them. The first compaction must discard
 * nothing, because the "base" file, which holds the Raft snapshot metadata, cannot be written. */
static void test_compaction(void **state) {
    kl__raft_log_close(log_);
    log_ = NULL;
    segment_bytes = 1000;
    reopen();
    kl__raft_log_vote(log_, 1, 6);
    for (uint64_t i = 1; i < 200; i += 2) {
        append(i, 2, 1, 50 + i % 90);
        if (i % 40 == 39) {
            struct kl__raft_log_base base = {{i - 10, 1}, 3, {0}};
            kl_buf_puts(&base.members, "members");
            assert_int_equal(i == 39 ? mkdir(LOG_DIR "/base", 0700) : 0, 0);
            kl__raft_log_compact(log_, &base, i - 20);
        }
        if (i == 39) {
            assert_true(kl__raft_log_vote(log_, 1, 6)); /* the vote blocks until the compaction attempt has finished */
            assert_readable(1, 40);
            assert_int_equal(rmdir(LOG_DIR "/base"), 0);
        }
    }
    assert_true(kl__raft_log_vote(log_, 2, 6));
    assert_readable(179, 200);
    char *first = kl__segment_path(LOG_DIR, 1);
    assert_false(kl_path_exists(first));
    free(first);
    reopen();
    assert_int_equal(found.base.at.index, 189);
    assert_int_equal(found.base.members_index, 3);
    assert_true(kl_slice_eq_str(kl_buf_view(&found.base.members), "members"));
    assert_int_equal(found.term, 2);
    assert_same(179, 200);
    assert_readable(179, 200);

    struct kl_err err;
    kl__raft_log_close(log_);
    log_ = NULL;
    /* The snapshot metadata file must be reported as corrupt at every truncated length. */
    for (off_t bytes = 38; bytes >= 0; bytes--) {
        assert_int_equal(truncate(LOG_DIR "/base", bytes), 0);
        assert_int_equal(open_log(&err), KL_E_CORRUPT);
    }
}

/* Checks that after a failed sync, neither that append nor any later append or vote is acknowledged. */
static void test_failing_disk(void **state) {
    assert_true(kl__raft_log_vote(log_, 1, 6));
    append(1, 2, 1, 50);
    sync_log();
    may_fail = true;
    failures = 0;
    kl_fault_set("raft_log.sync:1");
    append(3, 2, 1, 50);
    assert_false(kl__raft_log_vote(log_, 2, 7));
    append(5, 2, 1, 50);
    assert_false(kl__raft_log_vote(log_, 3, 8));
    kl_fault_set(NULL);
    may_fail = false;
    assert_int_equal(failures, 1);
    assert_int_equal(synced, 1);
    reopen();
    assert_in_range(replayed.last, 2, 4);
    assert_same(1, replayed.last);
}

/* Checks a full disk: appends use the log's preallocated reserve space until it is exhausted and then wait, while votes
 * bypass the waiting appends. */
static void test_full_disk(void **state) {
    segment_bytes = 1 << 20; /* the log reserves 1/16 of a segment, here 64 KB, for use when the disk is full */
    reopen();
    assert_true(kl__raft_log_vote(log_, 1, 6));
    kl_fault_set("raft_log.room:1+");
    append(1, 1, 1, 40000);
    sync_log();
    assert_int_equal(kl__raft_log_disk_space(log_), KL_SPACE_LOW);
    append(2, 1, 1, 60000);
    append(3, 1, 1, 10);
    assert_true(kl__raft_log_vote(log_, 2, 7));
    assert_int_equal(kl__raft_log_disk_space(log_), KL_SPACE_NONE);
    assert_int_equal(synced, 1);
    kl_fault_set(NULL);
    sync_log();
    assert_int_equal(kl__raft_log_disk_space(log_), KL_SPACE_AMPLE);

    /* After a restart on a full disk the log has no reserve space, so a vote has to wait too. An append that is still
     * waiting when the log closes was never acknowledged, and is dropped. */
    kl_fault_set("raft_log.room:1+");
    reopen();
    assert_int_equal(found.term, 2);
    assert_same(1, 3);
    assert_false(kl__raft_log_vote(log_, 3, 8));
    kl_fault_set(NULL);
    WAIT_FOR(kl__raft_log_disk_space(log_) == KL_SPACE_AMPLE);
    kl_fault_set("raft_log.room:1+");
    append(4, 1, 3, 200000);
    reopen();
    kl_fault_set(NULL);
    assert_int_equal(found.vote, 8);
    assert_same(1, 3);
}

/* Checks that a modified record is rejected even if its checksum is repaired, unless the log is not encrypted. */
static void test_forged_record(void **state) {
    append(1, 1, 2, 4);
    sync_log();
    kl__raft_log_close(log_);
    load(1);
    struct kl__record last;
    struct kl_buf forged = {0};
    size_t at = segment_data.len - kl__record_overhead(NULL);
    while (kl__record_get(kl_slice_from(kl_buf_view(&segment_data), at), 1, &last) == 0) {
        at--;
    }
    segment_data.data[segment_data.len - sizeof(uint64_t) - 1] ^= 1;
    kl__record_put(&forged, &last, 1);
    memcpy(segment_data.data + at, forged.data, forged.len);
    kl_buf_deinit(&forged);
    store(segment_data.len);
    assert_int_equal(try_log(), master_key != NULL ? KL_E_CORRUPT : KL_OK);
}

/* Returns the number of bytes that the calling thread has written. */
static uint64_t written_bytes(void) {
    uint64_t bytes = 0;
    FILE *f = fopen("/proc/thread-self/io", "re");
    assert_int_equal(fscanf(f, "rchar: %*u wchar: %" SCNu64, &bytes), 1);
    fclose(f);
    return bytes;
}

/* Checks that a start writes the records again that no later one confirms, and no others. Their sync may have failed,
 * after which the cache has pages that the disk lacks. */
static void test_unconfirmed_records_are_written_again(void **state) {
    append(1, 4, 1, 50000);
    sync_log();
    append(5, 1, 1, 20000);
    sync_log();
    const uint64_t before = written_bytes();
    reopen();
    assert_in_range(written_bytes() - before, 20000, 25000);
    assert_same(1, 5);
    assert_readable(1, 5);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_survives_restart, setup, teardown),
        cmocka_unit_test_setup_teardown(test_many_segments, setup, teardown),
        cmocka_unit_test_setup_teardown(test_unconfirmed_records_are_written_again, setup, teardown),
        cmocka_unit_test_setup_teardown(test_every_byte, setup, teardown),
        cmocka_unit_test_setup_teardown(test_forged_record, setup, teardown),
        cmocka_unit_test_setup_teardown(test_lost_segment, setup, teardown),
        cmocka_unit_test_setup_teardown(test_compaction, setup, teardown),
        cmocka_unit_test_setup_teardown(test_failing_disk, setup, teardown),
        cmocka_unit_test_setup_teardown(test_full_disk, setup, teardown),
    };
    int failed = cmocka_run_group_tests_name("plaintext", tests, NULL, NULL);
    kl_autofree char *key = kl_xprintf("hex:%064d", 1);
    const struct kl_master_key_options o = {.current = key, .previous = ""};
    KL_ASSERT(kl_master_key_new(&o, &master_key, NULL) == KL_OK);
    failed += cmocka_run_group_tests_name("encrypted", tests, NULL, NULL);
    kl_master_key_free(master_key);
    return failed;
}
