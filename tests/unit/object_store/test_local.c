/* Blob store tests that need no remote service: a filesystem store under adverse conditions, encryption of credentials,
 * parsing of storage options, and request signatures checked against published examples. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "object_store/internal.h"
#include "os/os.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/test_local"
#define BASE DIR_PATH "/base"
#define TEMPS BASE "/" KL_OBJECT_STORE__TEMP
#define SECRET KL_S("a secret of at least thirty-two bytes")

static struct kl_object_store *store;
static struct kl_err err;
static struct kl_arena arena;

static int start(void **state) {
    const struct kl_object_store_config c = {.type = KL_OBJECT_STORE_FILESYSTEM, .name = "test", .base = BASE};
    kl_fault_set(NULL);
    kl_arena_init(&arena, 0);
    return kl_dir_remove(DIR_PATH) != KL_OK || kl_object_store_open(&c, &store, &err) != KL_OK;
}

static int stop(void **state) {
    kl_fault_set(NULL);
    kl_object_store_close(store);
    kl_arena_deinit(&arena);
    return kl_dir_remove(DIR_PATH) != KL_OK;
}

static enum kl_rc put(const char *path, const char *text) {
    return kl_object_store_put(store, path, kl_slice_str(text), NULL, &err);
}

static void expect(const char *path, const char *text) {
    struct kl_buf got = {0};
    assert_int_equal(kl_object_store_get(store, path, NULL, &got, NULL, &err), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&got), text));
    kl_buf_deinit(&got);
}

static int entries(const char *path) {
    DIR *d = opendir(path);
    int n = 0;
    while (d && readdir(d)) {
        n++;
    }
    closedir(d);
    return n - 2;
}

/* ---- filesystem store ---- */

/* Checks that no operation follows a symbolic link out of the base directory. */
static void never_escapes_the_base_directory(void **state) {
    struct kl_buf got = {0};
    assert_int_equal(kl_dir_create(DIR_PATH "/outside", 0700, &err), KL_OK);
    assert_int_equal(kl_file_write_atomic(DIR_PATH "/outside/f", KL_S("private"), 0600, &err), KL_OK);
    assert_int_equal(symlink(DIR_PATH "/outside", BASE "/folder"), 0);
    assert_int_equal(symlink(DIR_PATH "/outside/f", BASE "/file"), 0);
    assert_int_not_equal(kl_object_store_get(store, "folder/f", NULL, &got, NULL, &err), KL_OK);
    assert_non_null(strstr(err.hint, "Symbolic links"));
    assert_int_not_equal(kl_object_store_get(store, "file", NULL, &got, NULL, &err), KL_OK);
    assert_int_not_equal(put("folder/new", "x"), KL_OK);
    assert_int_not_equal(kl_object_store_delete(store, "folder/f", NULL, &err), KL_OK);
    assert_int_not_equal(kl_object_store_delete_prefix(store, "folder/", NULL, NULL, &err), KL_OK);
    assert_int_equal(got.len, 0);
    assert_int_equal(entries(DIR_PATH "/outside"), 1);
    assert_int_equal(put("file", "takes the link's place"), KL_OK);
    expect("file", "takes the link's place");
    assert_int_equal(kl_file_read(DIR_PATH "/outside/f", 100, &got, &err), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&got), "private"));
    kl_buf_deinit(&got);
}

static enum kl_rc count(void *ctx, const struct kl_object_store_item *item, struct kl_err *e) {
    ++*(int *)ctx;
    return KL_OK;
}

static int listed(void) {
    int n = 0;
    const struct kl_object_store_visitor v = {count, &n};
    assert_int_equal(kl_object_store_list(store, "", &v, NULL, &err), KL_OK);
    return n;
}

/* Checks that a partial temporary file is not listed, and that the first write after reopening deletes it. A temporary
 * file that a writer has locked is kept. */
static void cleans_up_after_a_crash(void **state) {
    struct kl_object_store *second;
    struct kl_object_store_config c = {.type = KL_OBJECT_STORE_FILESYSTEM, .name = "test", .base = BASE};
    assert_int_equal(put("a/b/c", "x"), KL_OK);
    assert_int_equal(kl_file_write_atomic(TEMPS "/half", KL_S("half"), 0600, &err), KL_OK);
    assert_int_equal(kl_file_write_atomic(TEMPS "/written", KL_S("half"), 0600, &err), KL_OK);
    int fd = open(TEMPS "/written", O_RDONLY);
    assert_int_equal(flock(fd, LOCK_EX), 0);
    assert_int_equal(listed(), 1);
    assert_int_equal(kl_object_store_open(&c, &second, &err), KL_OK);
    assert_int_equal(entries(TEMPS), 2); /* opening the store does not delete leftover temporary files yet */
    assert_int_equal(kl_object_store_put(second, "a/b/c", KL_S("x"), NULL, &err), KL_OK);
    kl_object_store_close(second);
    assert_int_equal(entries(TEMPS), 1);
    close(fd);
    assert_int_equal(kl_object_store_delete_prefix(store, "a/", NULL, NULL, &err), KL_OK);
    assert_int_equal(entries(TEMPS), 0);
    assert_int_equal(entries(BASE), 1); /* empty directories are removed, except the one for temporary files */
}

/* Checks that a failed write leaves either the old or the new object, and no other file. */
static void replaces_objects_atomically(void **state) {
    static const char *const faults[] = {"blob.fs.write:1", "blob.fs.sync:1", "blob.fs.sync:2"};
    assert_int_equal(put("a/x", "old"), KL_OK);
    for (size_t i = 0; i < KL_LEN(faults); i++) {
        kl_fault_set(faults[i]);
        assert_int_equal(put("a/x", "new"), KL_E_IO);
        kl_fault_set(NULL);
        /* The last fault occurs after the rename, so the new contents are visible. */
        expect("a/x", i < 2 ? "old" : "new");
        assert_int_equal(entries(BASE "/a"), 1);
    }
    kl_fault_set("blob.sink.write:1");
    assert_int_equal(kl_object_store_get_file(store, "a/x", NULL, DIR_PATH "/out", NULL, &err), KL_E_IO);
    assert_false(kl_path_exists(DIR_PATH "/out"));
}

static void *churn(void *ctx) {
    for (int i = 0; i < 200; i++) {
        if (kl_object_store_put(store, ctx, KL_S("x"), NULL, NULL) != KL_OK ||
            kl_object_store_delete(store, ctx, NULL, NULL) != KL_OK) {
            return ctx;
        }
    }
    return NULL;
}

/* Checks that a write succeeds while another thread removes the same directory because it has become empty. */
static void survives_concurrent_directory_removal(void **state) {
    static char paths[2][20] = {"deep/er/one", "deep/er/two"};
    pthread_t threads[2];
    void *failed;
    for (int i = 0; i < 2; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, churn, paths[i]), 0);
    }
    for (int i = 0; i < 2; i++) {
        pthread_join(threads[i], &failed);
        assert_null(failed);
    }
    assert_int_equal(entries(BASE), 1);
}

/* ---- encryption of credentials ---- */

static void seals_for_one_storage(void **state) {
    static const char clear[] = "{\"secret_access_key\":\"wJalrXUtnFEMI\"}";
    const char *sealed, *again, *got = NULL;
    assert_int_equal(kl_object_store_seal(SECRET, "a", clear, &arena, &sealed, &err), KL_OK);
    assert_int_equal(kl_object_store_seal(SECRET, "a", clear, &arena, &again, &err), KL_OK);
    assert_string_not_equal(sealed, again);
    assert_null(strstr(sealed, "wJalrXUtnFEMI"));
    assert_int_equal(kl_object_store_unseal(SECRET, "a", sealed, &arena, &got, &err), KL_OK);
    assert_string_equal(got, clear);
    assert_int_equal(kl_object_store_unseal(SECRET, "b", sealed, &arena, &got, &err), KL_E_INVALID_CREDENTIALS);
    assert_int_equal(
        kl_object_store_unseal(KL_S("another secret"), "a", sealed, &arena, &got, &err), KL_E_INVALID_CREDENTIALS);
}

static void rejects_tampered_credentials(void **state) {
    const char *sealed, *got = NULL;
    assert_int_equal(kl_object_store_seal(SECRET, "a", "{}", &arena, &sealed, &err), KL_OK);
    kl_autofree char *text = kl_xstrdup(sealed);
    for (size_t i = 0; i < strlen(sealed); i++) {
        text[i] ^= 1;
        enum kl_rc rc = kl_object_store_unseal(SECRET, "a", text, &arena, &got, &err);
        /* Decrypting the credentials may succeed only if the flipped bit is an unused bit of the base64 encoding. */
        assert_true(rc == KL_E_INVALID_CREDENTIALS || strcmp(got, "{}") == 0);
        text[i] ^= 1;
    }
    assert_int_equal(
        kl_object_store_unseal(SECRET, "a", "{\"sealed\":\"\"}", &arena, &got, &err), KL_E_INVALID_CREDENTIALS);
    assert_int_equal(kl_object_store_unseal(SECRET, "a", "", &arena, &got, &err), KL_E_INVALID_CREDENTIALS);
}

/* ---- storage options ---- */

#define S3_KEYS "{\"access_key_id\":\"i\",\"secret_access_key\":\"k\"}"

static enum kl_rc open_from_options(struct kl_object_store_definition t, struct kl_object_store **ret) {
    struct kl_object_store_config c;
    t.id = "x";
    *ret = NULL;
    KL_TRY(kl_object_store_read_config(&t, &arena, &c, &err));
    return kl_object_store_open(&c, ret, &err);
}

/* Checks the origin, root path and key prefix that are derived from the options of each storage type. */
static void resolves_endpoints(void **state) {
    static const struct {
        struct kl_object_store_definition texts;
        const char *origin, *root, *folder;
    } cases[] = {{{.type = "s3", .base = "s3://logs", .credentials = S3_KEYS},
                     "https://logs.s3.us-east-1.amazonaws.com", "/", ""},
        {{.type = "s3", .base = "my.logs/a/b", .credentials = S3_KEYS, .config = "{\"region\":\"eu-west-3\"}"},
            "https://s3.eu-west-3.amazonaws.com", "/my.logs/", "a/b/"},
        {{.type = "s3",
             .base = "logs/a/",
             .credentials = S3_KEYS,
             .config = "{\"endpoint\":\"http://localhost:9000/s3/\"}"},
            "http://localhost:9000", "/s3/logs/", "a/"},
        {{.type = "s3",
             .base = "logs",
             .credentials = S3_KEYS,
             .config = "{\"endpoint\":\"http://x.lan:9000\",\"allow_http\":true,\"virtual_hosted_"
                       "style\":true}"},
            "http://logs.x.lan:9000", "/", ""},
        {{.type = "azure", .base = "az://logs", .credentials = "{\"account_name\":\"acc\",\"access_key\":\"a2V5\"}"},
            "https://acc.blob.core.windows.net", "/logs/", ""},
        {{.type = "gcs",
             .base = "gs://logs",
             .credentials = "{\"type\":\"service_account\",\"client_email\":\"e@x\",\"private_"
                            "key\":\"PEM\"}"},
            "https://storage.googleapis.com", "/logs/", ""}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_object_store *b;
        if (open_from_options(cases[i].texts, &b) != KL_OK) {
            fail_msg("%zu: %s", i, err.msg);
        }
        assert_string_equal(b->origin, cases[i].origin);
        assert_string_equal(b->root, cases[i].root);
        assert_string_equal(b->key_prefix, cases[i].folder);
        kl_object_store_close(b);
    }
}

/* Checks that invalid storage options are rejected with a message that names the problem. */
static void rejects_invalid_options(void **state) {
    static const struct {
        struct kl_object_store_definition texts;
        const char *message;
    } cases[] = {{{.type = "floppy"}, "floppy"}, {{.type = "filesystem"}, "BASE_DIRECTORY"},
        {{.type = "filesystem", .base = "rel/ative"}, "absolute"},
        {{.type = "filesystem", .base = "/tmp/../etc"}, "\"..\""}, {{.type = "s3", .base = "logs"}, "access_key_id"},
        {{.type = "s3", .credentials = S3_KEYS}, "BUCKET"},
        {{.type = "s3", .base = "a/../b", .credentials = S3_KEYS}, "bucket"},
        {{.type = "s3", .base = "logs/../b", .credentials = S3_KEYS}, "the path in the bucket"},
        {{.type = "s3", .base = "logs/a//b", .credentials = S3_KEYS}, "the path in the bucket"},
        {{.type = "s3", .base = "logs", .credentials = "[]"}, "JSON object"},
        {{.type = "s3",
             .base = "logs",
             .credentials = "{\"access_key_id\":\"a\\r\\nX: y\",\"secret_access_key\":\"k\"}"},
            "special characters"},
        {{.type = "s3", .base = "logs", .credentials = S3_KEYS, .config = "{\"regoin\":\"x\"}"},
            "unknown key \"regoin\""},
        {{.type = "s3", .base = "logs", .credentials = S3_KEYS, .config = "{\"region\":1}"},
            "must be a non-empty string"},
        {{.type = "s3",
             .base = "logs",
             .credentials = S3_KEYS,
             .config = "{\"endpoint\":\"http://127.0.0.1.evil.com\"}"},
            "http://"},
        {{.type = "s3", .base = "logs", .credentials = S3_KEYS, .config = "{\"endpoint\":\"https://h?x\"}"},
            "endpoint"},
        {{.type = "azure", .base = "logs", .credentials = "{\"account_name\":\"a\"}"}, "sas_token"},
        {{.type = "gcs",
             .base = "logs",
             .credentials = "{\"client_email\":\"e\",\"private_key\":\"p\",\"token_uri\":\"http://"
                            "evil.com\"}"},
            "token_uri"}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_object_store *b;
        assert_int_equal(open_from_options(cases[i].texts, &b), KL_E_INVALID_INPUT);
        if (!strstr(err.msg, cases[i].message)) {
            fail_msg("%zu: %s", i, err.msg);
        }
    }
}

/* ---- signatures ---- */

/* Signs an S3 GET request with one or two query parameters (`more` may be NULL), and checks its signature. */
static void check_signature(
    const char *name, const char *value, const char *more, const char *more_value, const char *signature) {
    const struct kl_object_store_config c = {.type = KL_OBJECT_STORE_S3,
        .name = "x",
        .base = "examplebucket",
        .endpoint = "https://s3.amazonaws.com",
        .virtual_host = true,
        .key_id = "AKIAIOSFODNN7EXAMPLE",
        .key = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"};
    struct kl_object_store *b;
    struct kl_object_store__request r;
    assert_int_equal(kl_object_store_open(&c, &b, &err), KL_OK);
    kl_object_store__begin(b, &r, "GET", NULL);
    kl_object_store__query(&r, name, value);
    if (more) {
        kl_object_store__query(&r, more, more_value);
    }
    assert_int_equal(kl_object_store__s3_sign_at(b, &r, 1369353600, &err), KL_OK); /* 2013-05-24 */
    assert_non_null(strstr(r.headers[r.n_headers - 1].value, signature));
    kl_arena_deinit(&r.arena);
    kl_object_store_close(b);
}

/* Checks the examples from "Signature Calculations for the Authorization Header" in the Amazon S3 documentation. */
static void signs_as_published(void **state) {
    check_signature("lifecycle", "", NULL, NULL, "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543");
    check_signature("prefix", "J", "max-keys", "2", "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
}

static void reads_xml(void **state) {
    const struct kl_slice doc =
        KL_S("<?xml?><R a='1'><KeyX>no</KeyX><Key/><Key >a&amp;b&#x20AC;&#8364;&bad;&#0;</Key><Key>2");
    size_t at = 0;
    assert_string_equal(kl_object_store__xml_next(doc, &at, "Key", &arena), "a&b€€&bad;&#0;");
    assert_null(kl_object_store__xml_next(doc, &at, "Key", &arena));
    at = 0;
    assert_null(kl_object_store__xml_next(KL_SLICE_NONE, &at, "Key", &arena));
}

int main(void) {
#define TEST(f) cmocka_unit_test_setup_teardown(f, start, stop)
    const struct CMUnitTest tests[] = {TEST(never_escapes_the_base_directory), TEST(cleans_up_after_a_crash),
        TEST(replaces_objects_atomically), TEST(survives_concurrent_directory_removal), TEST(seals_for_one_storage),
        TEST(rejects_tampered_credentials), TEST(resolves_endpoints), TEST(rejects_invalid_options),
        TEST(signs_as_published), TEST(reads_xml)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
