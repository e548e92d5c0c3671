/* Tests the format of encrypted objects. tests/clients/tink.test.ts compares it with Tink's implementation. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "crypto/crypto.h"

static const struct kl_crypto_key key = {{0x0102030405060708, 9}, {1, 2, 3}};
static char text[9000];

static struct kl_buf encrypt_table(size_t size, size_t step) {
    struct kl_buf out = {0};
    struct kl_encryptor e;
    kl_encryptor_init(&e, &key, KL_CRYPTO_TABLE, &out);
    for (size_t at = 0; at < size; at += step) {
        kl_encryptor_write(&e, kl_slice(text + at, KL_MIN(step, size - at)), &out);
    }
    kl_encryptor_finish(&e, &out);
    kl_encryptor_deinit(&e);
    assert_false(out.failed);
    return out;
}

/* Reads the plaintext from `offset` to `end`, or to its own end if that comes first, and compares it with `text`. */
static enum kl_rc read_table(struct kl_slice object, uint64_t offset, uint64_t end) {
    struct kl_cipher c;
    uint64_t size;
    char out[sizeof(text) + 1];
    KL_TRY(kl_cipher_open(&c, &key, KL_CRYPTO_TABLE, object, NULL));
    KL_TRY(kl_crypto_plain_size(KL_CRYPTO_TABLE, object.len, &size, NULL));
    struct kl_crypto_range range = {offset, KL_MIN(end, size) - offset};
    struct kl_crypto_range at = kl_crypto_locate(KL_CRYPTO_TABLE, size, range);
    assert_true(at.offset + at.length <= object.len);
    KL_TRY(kl_cipher_decrypt_range(&c, size, range, kl_slice(object.ptr + at.offset, at.length), out, NULL));
    assert_memory_equal(out, text + offset, range.length);
    return KL_OK;
}

static void ranges_at_chunk_boundaries_are_read(void **state) {
    const size_t edges[] = {0, 1, 4039, 4040, 4041, 8119, 8120, 8121, 9000};
    for (size_t i = 0; i < KL_LEN(edges); i++) {
        struct kl_buf object = encrypt_table(edges[i], i % 2 == 0 ? 101 : 5000);
        uint64_t size = 0;
        assert_int_equal(kl_crypto_plain_size(KL_CRYPTO_TABLE, object.len, &size, NULL), KL_OK);
        assert_int_equal(size, edges[i]);
        for (size_t from = 0; from <= i; from++) {
            for (size_t to = from; to <= i; to++) {
                assert_int_equal(read_table(kl_buf_view(&object), edges[from], edges[to]), KL_OK);
            }
        }
        kl_buf_deinit(&object);
    }
}

static void every_modification_is_detected(void **state) {
    struct kl_buf object = encrypt_table(sizeof(text), sizeof(text));
    for (size_t i = 0; i < object.len; i++) {
        assert_int_equal(read_table(kl_slice(object.data, i), 0, UINT64_MAX), KL_E_CORRUPT);
        object.data[i] ^= 2;
        assert_int_equal(read_table(kl_buf_view(&object), 0, UINT64_MAX), KL_E_CORRUPT);
        object.data[i] ^= 2;
    }
    kl_buf_putc(&object, 0);
    assert_int_equal(read_table(kl_buf_view(&object), 0, UINT64_MAX), KL_E_CORRUPT);
    kl_buf_deinit(&object);
}

/* Checks keys with other bytes and with another id, and that equal plaintexts have different ciphertexts. */
static void other_keys_are_rejected(void **state) {
    struct kl_buf object = {0}, again = {0}, plain = {0};
    struct kl_err err;
    kl_encrypt(&key, KL_S("hello"), &object);
    kl_encrypt(&key, KL_S("hello"), &again);
    assert_memory_not_equal(object.data + KL_CRYPTO_HEADER_BYTES, again.data + KL_CRYPTO_HEADER_BYTES, 21);

    struct kl_crypto_key other = key;
    other.bytes[31] = 1;
    assert_int_equal(kl_decrypt(&other, kl_buf_view(&object), &plain, &err), KL_E_CORRUPT);
    other.id.slot = 10;
    assert_int_equal(kl_decrypt(&other, kl_buf_view(&object), &plain, &err), KL_E_CORRUPT);
    assert_string_equal(err.msg, "the data is encrypted with key 0102030405060708/9 instead of 0102030405060708/10");
    assert_int_equal(kl_decrypt(&key, kl_buf_view(&object), &plain, &err), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&plain), "hello"));
    kl_buf_deinit(&object);
    kl_buf_deinit(&again);
    kl_buf_deinit(&plain);
}

/* Truncates and modifies a frame at every byte, and changes its number. */
static void torn_frames_differ_from_modified_ones(void **state) {
    struct kl_cipher c;
    struct kl_buf log = {0}, plain = {0};
    kl_cipher_create(&c, &key, KL_CRYPTO_LOG);
    kl_cipher_encrypt_frame(&c, 7, KL_S("hello"), &log);
    struct kl_slice rest = kl_buf_view(&log);
    for (size_t i = 0; i < log.len; i++) {
        assert_int_equal(kl_cipher_decrypt_frame(&c, 7, &(struct kl_slice){log.data, i}, &plain, NULL), KL_E_END);
        log.data[i] ^= 2;
        assert_int_equal(kl_cipher_decrypt_frame(&c, 7, &rest, &plain, NULL), KL_E_CORRUPT);
        log.data[i] ^= 2;
    }
    assert_int_equal(kl_cipher_decrypt_frame(&c, 8, &rest, &plain, NULL), KL_E_CORRUPT);
    assert_int_equal(kl_cipher_decrypt_frame(&c, 7, &rest, &plain, NULL), KL_OK);
    assert_int_equal(rest.len, 0);
    assert_true(kl_slice_eq_str(kl_buf_view(&plain), "hello"));

    kl_cipher_encrypt_frame(&c, (uint64_t)UINT32_MAX + 1, KL_S("the nonce would repeat"), &log);
    assert_true(log.failed);
    kl_buf_deinit(&log);
    kl_buf_deinit(&plain);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ranges_at_chunk_boundaries_are_read),
        cmocka_unit_test(every_modification_is_detected),
        cmocka_unit_test(other_keys_are_rejected),
        cmocka_unit_test(torn_frames_differ_from_modified_ones),
    };
    kl_random_bytes(text, sizeof(text));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
