/* Fuzzes the decoders of encrypted objects and logs. The corpus is encrypted with a key of zeros, and all of its
 * plaintext is the letter 'a', so any other decrypted byte is a forgery. */
#include "crypto/crypto.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_plaintext(struct kl_slice plain) {
    for (size_t i = 0; i < plain.len; i++) {
        KL_ASSERT(plain.ptr[i] == 'a');
    }
}

static void read_ranges(const struct kl_cipher *c, struct kl_slice object) {
    char out[1500];
    uint64_t size;
    if (kl_crypto_plain_size(KL_CRYPTO_TABLE, object.len, &size, NULL) != KL_OK) {
        return;
    }
    for (uint64_t offset = 0; offset <= size; offset += sizeof(out)) {
        struct kl_crypto_range range = {offset, KL_MIN(size - offset, sizeof(out))};
        struct kl_crypto_range at = kl_crypto_locate(KL_CRYPTO_TABLE, size, range);
        KL_ASSERT(at.offset + at.length <= object.len);
        if (kl_cipher_decrypt_range(c, size, range, kl_slice(object.ptr + at.offset, at.length), out, NULL) == KL_OK) {
            check_plaintext(kl_slice(out, range.length));
        }
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const struct kl_crypto_key key = {0};
    struct kl_slice input = kl_slice(data, size);
    struct kl_buf plain = {0};
    struct kl_cipher c;
    if (kl_cipher_open(&c, &key, KL_CRYPTO_TABLE, input, NULL) == KL_OK) {
        read_ranges(&c, input);
    } else if (kl_cipher_open(&c, &key, KL_CRYPTO_LOG, input, NULL) == KL_OK) {
        uint64_t number = 0;
        input = kl_slice_from(input, KL_CRYPTO_HEADER_BYTES);
        while (kl_cipher_decrypt_frame(&c, number, &input, &plain, NULL) == KL_OK) {
            number++;
        }
    } else if (kl_decrypt(&key, input, &plain, NULL) != KL_OK) {
        KL_ASSERT(plain.len == 0);
    }
    check_plaintext(kl_buf_view(&plain));
    kl_buf_deinit(&plain);
    return 0;
}
