/* Tests the building blocks of FILE columns: references, stored names, media type detection, records, signed links and
 * staged uploads. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "file_column/file_column.h"

static void assert_slice_eq(struct kl_slice got, const char *want) {
    if (!kl_slice_eq_str(got, want)) {
        fail_msg("got \"%.*s\", not \"%s\"", KL_FMT(got), want);
    }
}

/* Checks parsing the file ID from valid and invalid JSON references, and writing a reference. */
static void references(void **state) {
    static const char *const good[] = {"{\"id\":\"42\"}", " {\"name\":\"a\",\"id\" : 42 }"};
    static const char *const bad[] = {"42", "\"42\"", "[]", "{}", "{\"id\":\"\"}", "{\"id\":\"-42\"}",
        "{\"id\":\"4 2\"}", "{\"id\":\"0\"}", "{\"id\":4.2}", "{\"id\":null}", "{\"id\":\"99999999999999999999\"}",
        "{\"id\":\"42"};
    int64_t id;
    for (size_t i = 0; i < KL_LEN(good); i++) {
        assert_true(kl_file_column_reference_id(kl_slice_str(good[i]), &id));
        assert_int_equal(id, 42);
    }
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        if (kl_file_column_reference_id(kl_slice_str(bad[i]), &id)) {
            fail_msg("accepted an invalid reference: %s", bad[i]);
        }
    }
    struct kl_file_column_record f = {
        .id = 42, .sub = KL_S("f0001"), .name = KL_S("a\"b"), .mime = KL_S("text/plain"), .size = 3};
    struct kl_buf out = {0};
    kl_file_column_put_reference(&f, &out);
    assert_true(kl_slice_starts_with(kl_buf_view(&out), KL_S("{\"id\":\"42\",\"sub\":\"f0001\",\"name\":\"a\\\"b\","
                                                             "\"size\":3,\"mime\":\"text/plain\",\"sha256\":\"00")));
    kl_buf_deinit(&out);
}

/* Checks that uploaded file names are sanitized into stored names, from which the file ID can be parsed again. */
static void stored_names(void **state) {
    static const char *const cases[][2] = {{"Cat Photo.png", "7-cat-photo.png"}, {"Übung__1 .JPEG", "7-bung-1.jpeg"},
        {"../../etc/passwd", "7-passwd.bin"}, {"C:\\a\\b.txt", "7-b.txt"}, {".png", "7.png"}, {"", "7.bin"},
        {"a.tar.gz", "7-atar.gz"}, {"x.much-too-long-ending", "7-x.bin"}, {"---.a b", "7.bin"}};
    struct kl_buf out = {0};
    int64_t id;
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        const struct kl_file_column_record f = {.id = 7, .name = kl_slice_str(cases[i][0])};
        kl_buf_clear(&out);
        kl_file_column_put_stored_name(&f, &out);
        assert_slice_eq(kl_buf_view(&out), cases[i][1]);
        assert_true(kl_file_column_stored_id(kl_buf_view(&out), &id));
        assert_int_equal(id, 7);
    }
    assert_true(kl_file_column_stored_id(KL_S("7"), &id));
    assert_false(kl_file_column_stored_id(KL_S("7x"), &id));
    assert_false(kl_file_column_stored_id(KL_S("x7"), &id));
    kl_buf_deinit(&out);
}

/* Checks the media type that is chosen from a file's first bytes, the type that the client claims and the file name. */
static void types(void **state) {
    static const struct {
        struct kl_slice head;
        const char *claimed, *name, *want;
    } cases[] = {
        {KL_S("\x89PNG\r\n\x1a\n"), "text/html", "a.html", "image/png"},
        {KL_S("PK\x03\x04"), "application/epub+zip", "a", "application/epub+zip"},
        {KL_S("PK\x03\x04"), "application/pdf", "a", "application/zip"},
        {KL_S("PK\x03\x04"), "image/png", "a", "application/zip"},
        {KL_S("\0\0\0\x18"
              "ftypheic"),
            "image/heic", "a", "image/heic"},
        {KL_S("\0\0\0\030ftypheic"), "", "photo", "image/heic"},
        {KL_S("\0\0\0\030ftypheix"), "image/jpeg", "photo.jpg", "image/heic"},
        {KL_S("\0\0\0\030ftypmif1"), "image/avif", "a", "image/avif"},
        {KL_S("\0\0\0\030ftypM4A "), "audio/m4a", "voice", "audio/m4a"},
        {KL_S("\0\0\0\030ftypM4A "), "video/mp4", "voice", "audio/mp4"},
        {KL_S("\0\0\0\030ftypmp42"), "audio/m4a", "voice", "audio/m4a"},
        {KL_S("\0\0\0\030ftypmp42"), "", "voice.m4a", "audio/mp4"},
        {KL_S("\0\0\0\030ftypisom"), "text/html", "a", "video/mp4"},
        {KL_S("\0\0\0\030ftypqt  "), "", "a", "video/quicktime"},
        {KL_S("\0\0\0\030ftyp3gp4"), "audio/3gpp", "a", "audio/3gpp"},
        {KL_S("\0\0\0\030ftyp3gp4"), "", "voice.m4a", "audio/mp4"},
        {KL_S("\0\0\0\010wide"), "", "old.mov", "video/quicktime"},
        {KL_S("RIFF\0\0\0\0WEBP"), "", "a", "image/webp"},
        {KL_S("BMW, and more text"), "", "a.txt", "text/plain"},
        {KL_S("BM\x46\0\0\0\0\0\0\0"), "", "a.txt", "image/bmp"},
        {KL_S("  <HTML>"), "image/png", "a", "text/html"},
        {KL_S("\xef\xbb\xbf<!-- x --><svg>"), "", "a", "image/svg+xml"},
        {KL_S("<?xml version='1.0'?><a/>"), "", "a.xml", "application/xml"},
        {KL_S("\xff\xfb\x90\x00"), "audio/mpeg", "a.mp3", "audio/mpeg"},
        {KL_S("\xff\xf3\x44\xc4"), "", "a", "audio/mpeg"},
        {KL_S("\xff\xf1\x50\x80"), "audio/aac", "a.aac", "audio/aac"},
        {KL_S("\xff\xfbx"), "application/x-own", "a", "application/x-own"},
        {KL_S("text"), "IMAGE/PNG", "a", "application/octet-stream"},
        {KL_S("text"), "text/plain; charset=x", "a", "text/plain"},
        {KL_S("text"), "no type", "a.md", "text/markdown"},
        {KL_S("text"), "a/b\r\nx: y", "a", "application/octet-stream"},
        {KL_S(""), "", "a.csv", "text/csv"},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        assert_slice_eq(kl_file_column_type(cases[i].head, kl_slice_str(cases[i].claimed), kl_slice_str(cases[i].name)),
            cases[i].want);
    }
}

/* Checks that a file's metadata record, and the key that records a row's reference to the file, survive a round trip,
 * and that a truncated record is reported as corrupt. */
static void records(void **state) {
    const struct kl_scope scope = {.shard = 2, .kind = KL_SCOPE_USER, .user = KL_S("ann")};
    struct kl_file_column_record f = {.id = 42,
        .sub = KL_S("f0001"),
        .name = KL_S("n"),
        .mime = KL_S("m"),
        .size = 1ull << 40,
        .checksum = 5,
        .sha256 = {1, 2},
        .storage_id = KL_S("local"),
        .path = KL_S("a/b"),
        .is_new = true};
    struct kl_buf record = {0};
    struct kl_file_column_record back;
    struct kl_err err;
    struct kl_key k;
    int64_t id;
    uint32_t column;
    kl_file_column_encode(&f, &record);
    assert_int_equal(kl_file_column_decode(kl_buf_view(&record), 42, &back, &err), KL_OK);
    assert_true(back.is_new && back.size == f.size && back.checksum == 5 && memcmp(back.sha256, f.sha256, 32) == 0);
    assert_slice_eq(back.path, "a/b");
    for (size_t n = 0; n < record.len; n++) {
        assert_int_equal(kl_file_column_decode(kl_slice(record.data, n), 42, &back, &err), KL_E_CORRUPT);
    }
    kl_file_column_key_use(&k, &scope, 9, 42, 3, 77);
    kl_file_column_key_parse_use(kl_key_view(&k), &id, &column);
    assert_true(id == 42 && column == 3 && kl_file_column_key_last(kl_key_view(&k)) == 77);
    kl_buf_deinit(&record);
}

/* Checks that a link's signature covers the user, file and expiry time, and stays valid for one key rotation. */
static void links(void **state) {
    static const uint8_t key[KL_FILE_COLUMN_KEY_BYTES] = {1}, next[KL_FILE_COLUMN_KEY_BYTES] = {2};
    const struct kl_file_column_record f = {.id = 7, .name = KL_S("a.txt")};
    int64_t end = kl_clock_wall_us() / 1000000 + 100;
    struct kl_buf out = {0};
    kl_file_column_links_start(key, key, "https://x");
    kl_file_column_put_link(KL_S("a b&c"), &f, end, &out);
    assert_true(
        kl_slice_starts_with(kl_buf_view(&out), KL_S("https://x/v1/files/signed/7-a.txt?user=a%20b%26c&expires=")));
    struct kl_slice signature = kl_slice_from(kl_buf_view(&out), out.len - 43);
    assert_true(kl_file_column_check_link(KL_S("a b&c"), 7, end, signature));
    assert_false(kl_file_column_check_link(KL_S("a b&d"), 7, end, signature));
    assert_false(kl_file_column_check_link(KL_S("a b&c"), 8, end, signature));
    assert_false(kl_file_column_check_link(KL_S("a b&c"), 7, end + 1, signature));
    assert_false(kl_file_column_check_link(KL_S("a b&c"), 7, end, kl_slice_from(signature, 1)));
    kl_file_column_links_start(next, key, NULL);
    assert_true(kl_file_column_check_link(KL_S("a b&c"), 7, end, signature));
    kl_file_column_links_start(next, next, NULL);
    assert_false(kl_file_column_check_link(KL_S("a b&c"), 7, end, signature));
    kl_buf_deinit(&out);
}

/* Checks that a staged upload sanitizes its name and enforces the size limit and the allowed media types. */
static void staged(void **state) {
    static const char *const images[] = {"image/*", "text/csv"};
    struct kl_file_column_rules rules = {.max_bytes = 10, .staging_dir = KL_TEST_TMP};
    struct kl_staged *s;
    struct kl_err err;
    assert_int_equal(kl_staged_new(&rules,
                         KL_S("a\r\n\x01\xff"
                              "b"),
                         KL_S(""), &s, &err),
        KL_OK);
    assert_int_equal(kl_staged_write(s, KL_S("01234"), &err), KL_OK);
    assert_int_equal(kl_staged_write(s, KL_S("56789"), &err), KL_OK);
    assert_int_equal(kl_staged_end(s, &err), KL_OK);
    assert_slice_eq(kl_staged_file(s)->name, "ab");
    assert_int_equal(kl_staged_file(s)->size, 10);
    kl_staged_free(s);
    assert_int_equal(kl_staged_new(&rules, KL_S("a"), KL_S(""), &s, &err), KL_OK);
    assert_int_equal(kl_staged_write(s, KL_S("01234567890"), &err), KL_E_FILE_TOO_LARGE);
    kl_staged_free(s);
    rules.types = images;
    rules.n_types = 2;
    assert_int_equal(kl_staged_new(&rules, KL_S("a.txt"), KL_S("image/png"), &s, &err), KL_OK);
    assert_int_equal(kl_staged_write(s, KL_S("text"), &err), KL_OK);
    assert_int_equal(kl_staged_end(s, &err), KL_E_INVALID_MIME_TYPE);
    kl_staged_free(s);
    kl_staged_free(NULL);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(references),
        cmocka_unit_test(stored_names),
        cmocka_unit_test(types),
        cmocka_unit_test(records),
        cmocka_unit_test(links),
        cmocka_unit_test(staged),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
