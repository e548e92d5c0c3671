/* Tests the rotation of a keyset, and reading files with it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "crypto/keyset.h"
#include "os/os.h"

#include <fcntl.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/crypto-keyset"
#define DIGITS "hex:000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e"

static struct kl_master_key *master(const char *current, const char *previous) {
    struct kl_master_key *m = NULL;
    const struct kl_master_key_options o = {.current = current, .previous = previous};
    assert_int_equal(kl_master_key_new(&o, &m, NULL), KL_OK);
    return m;
}

static void write_file(struct kl_keyset *k, const char *path) {
    struct kl_crypto_writer w;
    kl_crypto_writer_init(&w, creat(path, 0600), kl_keyset_newest(k, &(struct kl_crypto_key){0}));
    assert_true(kl_crypto_write(&w, KL_S("hello")) && kl_crypto_writer_finish(&w));
    close(w.fd);
    kl_crypto_writer_deinit(&w);
}

static enum kl_rc read_file(struct kl_keyset *k, const char *path) {
    struct kl_crypto_reader *r;
    char text[16] = "";
    KL_TRY(kl_keyset_read_file(k, path, KL_CRYPTO_OBJECT, &r, NULL));
    assert_int_equal(kl_crypto_read(r, sizeof(text), text, &(size_t){0}, NULL), KL_OK);
    assert_string_equal(text, "hello");
    kl_crypto_reader_free(r);
    return KL_OK;
}

/* Writes one file before encryption, one under the first master key, and one after a rotation. */
static void older_files_are_readable_until_their_key_is_retired(void **state) {
    struct kl_master_key *old = master(DIGITS "00", ""), *both = master(DIGITS "01", DIGITS "00");
    struct kl_keyset *k;
    kl_dir_discard(DIR_PATH);
    assert_int_equal(kl_dir_create(DIR_PATH, 0700, NULL), KL_OK);
    write_file(NULL, DIR_PATH "/plain");
    assert_int_equal(kl_keyset_open(old, DIR_PATH, DIR_PATH "/plain", &k, NULL), KL_OK);
    write_file(k, DIR_PATH "/old");
    kl_keyset_free(k);

    assert_int_equal(kl_keyset_open(both, DIR_PATH, NULL, &k, NULL), KL_OK);
    assert_int_equal(kl_keyset_rotate(k, 2, NULL), KL_OK);
    write_file(k, DIR_PATH "/new");
    assert_int_equal(read_file(k, DIR_PATH "/plain"), KL_OK);
    assert_int_equal(read_file(k, DIR_PATH "/old"), KL_OK);
    assert_int_equal(kl_keyset_retire(k, NULL), KL_OK);
    kl_keyset_free(k);

    assert_int_equal(kl_keyset_open(old, DIR_PATH, NULL, &k, NULL), KL_E_INVALID_INPUT);
    assert_int_equal(kl_keyset_open(both, DIR_PATH, NULL, &k, NULL), KL_OK);
    assert_int_equal(read_file(k, DIR_PATH "/plain"), KL_E_CORRUPT);
    assert_int_equal(read_file(k, DIR_PATH "/old"), KL_E_CORRUPT);
    assert_int_equal(read_file(k, DIR_PATH "/new"), KL_OK);
    kl_keyset_free(k);
    kl_master_key_free(old);
    kl_master_key_free(both);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(older_files_are_readable_until_their_key_is_retired)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
