/* Conformance suite for all types of blob store. It runs against a local directory by default, or against the store
 * that these environment variables describe with the options of CREATE STORAGE:
 *
 *   KALAMDB_TEST_STORAGE_TYPE=s3 KALAMDB_TEST_STORAGE_BASE=bucket/prefix
 *   KALAMDB_TEST_STORAGE_CREDENTIALS='{"access_key_id":…}' KALAMDB_TEST_STORAGE_CONFIG='{"endpoint":…}'
 *
 * KALAMDB_TEST_STORAGE_SKIP names one test to skip. The suite writes under a random prefix, and deletes those objects
 * at the end. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "object_store/internal.h"
#include "object_store/token.h"
#include "os/os.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/test_store"
#define PART_BYTES ((uint64_t)5 << 20) /* the smallest part size that S3 accepts */
#define MANY 1100                      /* more objects than fit on one page of a listing */

static struct kl_object_store *store;
static struct kl_err err; /* error of the most recent call */
static char root[64];     /* prefix of all objects of this run; ends in '/' */

static const char *at(const char *path) {
    static char text[4][1000];
    static unsigned next;
    char *out = text[next++ % 4];
    snprintf(out, sizeof text[0], "%s%s", root, path);
    return out;
}

#define OK(call)                                                                                                       \
    do {                                                                                                               \
        if ((call) != KL_OK) {                                                                                         \
            fail_msg("%s: %s (%s)", #call, err.msg, err.hint);                                                         \
        }                                                                                                              \
    } while (0)

/* Opens the store that the environment selects, and picks a random prefix for this run. Returns 0. */
static int open_store(void **state) {
    const char *type = getenv("KALAMDB_TEST_STORAGE_TYPE");
    struct kl_object_store_definition t = {.id = "test",
        .type = type ? type : "filesystem",
        .base = type ? getenv("KALAMDB_TEST_STORAGE_BASE") : DIR_PATH "/base",
        .credentials = getenv("KALAMDB_TEST_STORAGE_CREDENTIALS"),
        .config = getenv("KALAMDB_TEST_STORAGE_CONFIG")};
    struct kl_object_store_config c;
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    kl_dir_discard(DIR_PATH);
    OK(kl_dir_create(DIR_PATH, 0700, &err));
    OK(kl_object_store_read_config(&t, &arena, &c, &err));
    c.part_bytes = PART_BYTES;
    OK(kl_object_store_open(&c, &store, &err));
    kl_arena_deinit(&arena);
    snprintf(root, sizeof root, "suite-%016llx/", (unsigned long long)kl_random_u64());
    return 0;
}

static int close_store(void **state) {
    uint64_t n;
    OK(kl_object_store_delete_prefix(store, root, &n, NULL, &err));
    kl_object_store_close(store);
    return kl_dir_remove(DIR_PATH) != KL_OK;
}

static char *make_content(size_t n) {
    char *p = kl_xmalloc(n + 1);
    kl_random_bytes(p, n);
    return p;
}

static void expect(const char *path, const struct kl_object_store_range *range, struct kl_slice content) {
    struct kl_buf got = {0};
    kl_buf_puts(&got, "before");
    OK(kl_object_store_get(store, path, range, &got, NULL, &err));
    assert_int_equal(got.len, content.len + 6);
    assert_memory_equal(got.data, "before", 6);
    assert_true(kl_slice_eq(kl_slice_from(kl_buf_view(&got), 6), content));
    kl_buf_deinit(&got);
}

static void objects_round_trip(void **state) {
    static const size_t sizes[] = {0, 1, 1000, 300000};
    for (size_t i = 0; i < KL_LEN(sizes); i++) {
        kl_autofree char *content = make_content(sizes[i]);
        uint64_t size = 0;
        OK(kl_object_store_put(store, at("kept/object"), kl_slice(content, sizes[i]), NULL, &err));
        expect(at("kept/object"), NULL, kl_slice(content, sizes[i]));
        OK(kl_object_store_size(store, at("kept/object"), &size, NULL, &err));
        assert_int_equal(size, sizes[i]);
    }
}

/* Checks reads of byte ranges, including ranges that extend or start past the end of the object. */
static void reads_ranges(void **state) {
    static const char text[] = "0123456789";
    static const struct {
        struct kl_object_store_range range;
        const char *is;
    } cases[] = {{{0, 0}, text}, {{0, 2}, "01"}, {{0, 10}, text}, {{0, 100}, text}, {{3, 4}, "3456"}, {{9, 1}, "9"},
        {{9, 100}, "9"}, {{4, 0}, "456789"}};
    OK(kl_object_store_put(store, at("range"), kl_slice_str(text), NULL, &err));
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        expect(at("range"), &cases[i].range, kl_slice_str(cases[i].is));
    }
    struct kl_buf got = {0};
    assert_int_equal(kl_object_store_get(store, at("range"), &(struct kl_object_store_range){10, 1}, &got, NULL, &err),
        KL_E_INVALID_INPUT);
    assert_int_equal(got.len, 0);
    kl_buf_deinit(&got);
}

/* Object names that need different escaping in signatures, URLs and XML. */
static const char *const names[] = {"plain", "with space", "a=b&c=d", "plus+plus", "50%", "%2F", "quo'te\"s",
    "<tag>&amp;", "semi;colon,comma", "tilde~!*()", "Übergröße/数据/данные", "date=2026-01-01/part-0.parquet",
    "a/.hidden", "hash#mark?query", "at@colon:$"};

struct listing {
    bool seen[KL_LEN(names)];
    size_t n;
    uint64_t bytes;
};

static enum kl_rc note_name(void *ctx, const struct kl_object_store_item *item, struct kl_err *e) {
    struct listing *l = ctx;
    l->n++;
    l->bytes += item->bytes;
    for (size_t i = 0; i < KL_LEN(names); i++) {
        char path[300];
        snprintf(path, sizeof path, "%snames/%s", root, names[i]);
        l->seen[i] |= strcmp(item->path, path) == 0;
    }
    return KL_OK;
}

/* Checks that objects with special characters in their names can be written, read and listed. */
static void accepts_special_characters_in_names(void **state) {
    struct listing l = {0};
    const struct kl_object_store_visitor v = {note_name, &l};
    char path[300];
    for (size_t i = 0; i < KL_LEN(names); i++) {
        snprintf(path, sizeof path, "%snames/%s", root, names[i]);
        OK(kl_object_store_put(store, path, kl_slice_str(names[i]), NULL, &err));
    }
    for (size_t i = 0; i < KL_LEN(names); i++) {
        snprintf(path, sizeof path, "%snames/%s", root, names[i]);
        expect(path, NULL, kl_slice_str(names[i]));
    }
    OK(kl_object_store_list(store, at("names/"), &v, NULL, &err));
    assert_int_equal(l.n, KL_LEN(names));
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (!l.seen[i]) {
            fail_msg("'%s' is not in the listing", names[i]);
        }
    }
}

static enum kl_rc count(void *ctx, const struct kl_object_store_item *item, struct kl_err *e) {
    size_t *n = ctx;
    return ++*n == 3 ? KL_E_END : KL_OK;
}

/* Checks that listing or deleting the prefix "a/" does not affect objects under "ab/". */
static void keeps_prefixes_apart(void **state) {
    struct listing l = {0};
    const struct kl_object_store_visitor v = {note_name, &l};
    uint64_t n_deleted = 0;
    for (int i = 0; i < 5; i++) {
        char path[100];
        snprintf(path, sizeof path, "%suser/ann/t/%d", root, i);
        OK(kl_object_store_put(store, path, KL_S("x"), NULL, &err));
    }
    OK(kl_object_store_put(store, at("user/anna/t/1"), KL_S("xyz"), NULL, &err));
    OK(kl_object_store_list(store, at("user/"), &v, NULL, &err));
    assert_int_equal(l.n, 6);
    assert_int_equal(l.bytes, 8);
    size_t seen = 0;
    OK(kl_object_store_list(store, at("user/"), &(struct kl_object_store_visitor){count, &seen}, NULL, &err));
    assert_int_equal(seen, 3);
    OK(kl_object_store_delete_prefix(store, at("user/ann/"), &n_deleted, NULL, &err));
    assert_int_equal(n_deleted, 5);
    l = (struct listing){0};
    OK(kl_object_store_list(store, at("user/"), &v, NULL, &err));
    assert_int_equal(l.n, 1);
    l = (struct listing){0};
    OK(kl_object_store_list(store, at("user/ann/"), &v, NULL, &err));
    OK(kl_object_store_list(store, at("never/was/"), &v, NULL, &err));
    assert_int_equal(l.n, 0);
}

/* Checks listing and deleting a prefix that has more objects than fit on one page. */
static void lists_more_than_a_page(void **state) {
    struct listing l = {0};
    const struct kl_object_store_visitor v = {note_name, &l};
    uint64_t n_deleted = 0;
    for (int i = 0; i < MANY; i++) {
        char path[100];
        snprintf(path, sizeof path, "%smany/%d/%d", root, i % 7, i);
        OK(kl_object_store_put(store, path, KL_S("1"), NULL, &err));
    }
    OK(kl_object_store_list(store, at("many/"), &v, NULL, &err));
    assert_int_equal(l.n, MANY);
    OK(kl_object_store_delete_prefix(store, at("many/"), &n_deleted, NULL, &err));
    assert_int_equal(n_deleted, MANY);
    l = (struct listing){0};
    OK(kl_object_store_list(store, at("many/"), &v, NULL, &err));
    assert_int_equal(l.n, 0);
}

/* Checks the results of operations on an object that does not exist. */
static void reports_missing_objects(void **state) {
    struct kl_buf got = {0};
    uint64_t size;
    assert_int_equal(kl_object_store_get(store, at("no/such"), NULL, &got, NULL, &err), KL_E_NOT_FOUND);
    assert_non_null(strstr(err.msg, "no/such"));
    assert_non_null(strstr(err.msg, "\"test\""));
    assert_int_equal(kl_object_store_size(store, at("no/such"), &size, NULL, &err), KL_E_NOT_FOUND);
    assert_int_equal(
        kl_object_store_get_file(store, at("no/such"), NULL, DIR_PATH "/none", NULL, &err), KL_E_NOT_FOUND);
    assert_false(kl_path_exists(DIR_PATH "/none"));
    OK(kl_object_store_put(store, at("here"), KL_S("x"), NULL, &err));
    OK(kl_object_store_delete(store, at("here"), NULL, &err));
    OK(kl_object_store_delete(store, at("here"), NULL, &err));
    assert_int_equal(kl_object_store_size(store, at("here"), &size, NULL, &err), KL_E_NOT_FOUND);
    kl_buf_deinit(&got);
}

/* Checks multipart uploads of slightly more than two parts from a file and from memory, an upload of exactly one part,
 * and replacing a large object with a small one. */
static void uploads_in_parts(void **state) {
    size_t n = 2 * PART_BYTES + 12345;
    kl_autofree char *content = make_content(n);
    const struct kl_object_store_range middle = {PART_BYTES - 100, 200};
    OK(kl_file_write_atomic(DIR_PATH "/in", kl_slice(content, n), 0600, &err));
    OK(kl_object_store_put_file(store, at("large"), DIR_PATH "/in", NULL, &err));
    OK(kl_object_store_get_file(store, at("large"), NULL, DIR_PATH "/out", NULL, &err));
    struct kl_buf out = {0};
    OK(kl_file_read(DIR_PATH "/out", n + 1, &out, &err));
    assert_true(kl_slice_eq(kl_buf_view(&out), kl_slice(content, n)));
    kl_buf_deinit(&out);
    expect(at("large"), &middle, kl_slice(content + middle.offset, middle.length));
    OK(kl_object_store_move_file(store, at("moved"), DIR_PATH "/in", NULL, &err));
    unlink(DIR_PATH "/in");
    expect(at("moved"), NULL, kl_slice(content, n));
    OK(kl_object_store_put(store, at("large"), kl_slice(content + 1, n - 1), NULL, &err));
    expect(at("large"), NULL, kl_slice(content + 1, n - 1));
    OK(kl_object_store_put(store, at("large"), kl_slice(content, PART_BYTES), NULL, &err));
    expect(at("large"), NULL, kl_slice(content, PART_BYTES));
    OK(kl_object_store_put(store, at("large"), KL_S("small"), NULL, &err));
    expect(at("large"), NULL, KL_S("small"));
}

/* Thread function: repeatedly writes, reads and deletes objects. Returns NULL on success and `ctx` on failure. */
static void *put_and_get(void *ctx) {
    unsigned number = *(unsigned *)ctx;
    for (int i = 0; i < 20; i++) {
        char path[100], text[40];
        struct kl_buf got = {0};
        snprintf(path, sizeof path, "%sthreads/%u/%d", root, number, i % 3);
        snprintf(text, sizeof text, "%u.%d", number, i);
        bool ok = kl_object_store_put(store, path, kl_slice_str(text), NULL, NULL) == KL_OK &&
                  kl_object_store_get(store, path, NULL, &got, NULL, NULL) == KL_OK &&
                  kl_slice_eq_str(kl_buf_view(&got), text) && kl_object_store_delete(store, path, NULL, NULL) == KL_OK;
        kl_buf_deinit(&got);
        if (!ok) {
            return ctx;
        }
    }
    return NULL;
}

static void supports_concurrent_threads(void **state) {
    pthread_t threads[8];
    unsigned numbers[8];
    for (unsigned i = 0; i < KL_LEN(threads); i++) {
        numbers[i] = i;
        assert_int_equal(pthread_create(&threads[i], NULL, put_and_get, &numbers[i]), 0);
    }
    for (unsigned i = 0; i < KL_LEN(threads); i++) {
        void *failed;
        pthread_join(threads[i], &failed);
        assert_null(failed);
    }
}

static void honors_cancellation_and_deadline(void **state) {
    atomic_bool yes = true;
    const struct kl_deadline cancelled = {.cancelled = &yes};
    const struct kl_deadline late = {.deadline_ns = kl_clock_mono_ns() - 1};
    assert_int_equal(kl_object_store_put(store, at("never"), KL_S("x"), &cancelled, &err), KL_E_CANCELLED);
    assert_int_equal(kl_object_store_put(store, at("never"), KL_S("x"), &late, &err), KL_E_TIMEOUT);
    uint64_t size;
    assert_int_equal(kl_object_store_size(store, at("never"), &size, NULL, &err), KL_E_NOT_FOUND);
}

static void rejects_invalid_paths(void **state) {
    static const char *const bad[] = {"", "/", "/etc/passwd", "a//b", "a/", "..", "../x", "a/../b", "a/..", ".",
        "a/./b", "a\\b", "a\nb", "\xff", "a/.kl-temp"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        assert_int_equal(kl_object_store_put(store, bad[i], KL_S("x"), NULL, &err), KL_E_INVALID_INPUT);
        assert_int_equal(kl_object_store_delete(store, bad[i], NULL, &err), KL_E_INVALID_INPUT);
    }
    assert_int_equal(kl_object_store_delete_prefix(store, "", NULL, NULL, &err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_object_store_delete_prefix(store, "a", NULL, NULL, &err), KL_E_INVALID_INPUT);
    assert_int_equal(kl_object_store_delete_prefix(store, "../", NULL, NULL, &err), KL_E_INVALID_INPUT);
}

/* Checks that creating the marker file that identifies a storage's directory neither blocks on an existing FIFO nor
 * follows an existing symbolic link. */
static void accepts_an_existing_marker(void **state) {
    if (getenv("KALAMDB_TEST_STORAGE_TYPE") != NULL) {
        return;
    }
    struct stat s;
    assert_int_equal(mkfifo(DIR_PATH "/base/.kl-storage-pipe", 0600), 0);
    assert_int_equal(symlink(DIR_PATH "/elsewhere", DIR_PATH "/base/.kl-storage-link"), 0);
    OK(kl_object_store_create_marker(store, "pipe", &err));
    OK(kl_object_store_create_marker(store, "link", &err));
    assert_int_equal(stat(DIR_PATH "/elsewhere", &s), -1);
}

static enum kl_rc reject_token(void *ctx, const struct kl_object_store_item *item, struct kl_err *error) {
    assert_null(strstr(item->path, "token"));
    return KL_OK;
}

/* Checks that a token is replaced, that a stale replacement fails, and that listings omit it. */
static void replaces_a_token(void **state) {
    struct kl_object_store_token missing, first, second;
    const uint64_t name = kl_random_u64();
    OK(kl_object_store_token_read(store, name, &missing, NULL, &err));
    assert_false(missing.exists);
    OK(kl_object_store_token_replace(store, &missing, "first", NULL, &err));
    OK(kl_object_store_token_read(store, name, &first, NULL, &err));
    assert_string_equal(first.text, "first");
    OK(kl_object_store_token_replace(store, &first, "second", NULL, &err));

    assert_int_equal(kl_object_store_token_replace(store, &missing, "third", NULL, &err), KL_E_CONFLICT);
    assert_int_equal(kl_object_store_token_replace(store, &first, "third", NULL, &err), KL_E_CONFLICT);
    OK(kl_object_store_token_read(store, name, &second, NULL, &err));
    assert_string_equal(second.text, "second");
    OK(kl_object_store_list(store, "", &(struct kl_object_store_visitor){reject_token, NULL}, NULL, &err));

    kl_autofree char *path = kl_xprintf(KL_OBJECT_STORE__MARKER "token.%016llx", (unsigned long long)name);
    OK(store->ops->remove(store, path, NULL, &err)); /* the API does not accept this path */
}

static void probe_succeeds(void **state) {
    struct kl_object_store_probe p;
    kl_object_store_run_probe(store, NULL, &p);
    assert_string_equal(p.error, "");
    assert_true(p.readable && p.writable && p.listable && p.deletable);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(objects_round_trip), cmocka_unit_test(reads_ranges),
        cmocka_unit_test(accepts_special_characters_in_names), cmocka_unit_test(keeps_prefixes_apart),
        cmocka_unit_test(lists_more_than_a_page), cmocka_unit_test(reports_missing_objects),
        cmocka_unit_test(uploads_in_parts), cmocka_unit_test(supports_concurrent_threads),
        cmocka_unit_test(honors_cancellation_and_deadline), cmocka_unit_test(rejects_invalid_paths),
        cmocka_unit_test(accepts_an_existing_marker), cmocka_unit_test(replaces_a_token),
        cmocka_unit_test(probe_succeeds)};
    cmocka_set_skip_filter(getenv("KALAMDB_TEST_STORAGE_SKIP"));
    return cmocka_run_group_tests(tests, open_store, close_store);
}
