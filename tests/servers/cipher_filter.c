/* cipher-filter encrypt|decrypt FORM KEY: converts standard input to standard output. KEY has 64 hexadecimal digits. */
#include "crypto/crypto.h"

#include <stdio.h>

static enum kl_rc decrypt(
    const struct kl_crypto_key *key, enum kl_crypto_form form, struct kl_slice in, struct kl_buf *out) {
    struct kl_cipher c;
    uint64_t size;
    KL_TRY(kl_cipher_open(&c, key, form, in, NULL));
    KL_TRY(kl_crypto_plain_size(form, in.len, &size, NULL));
    KL_ASSERT(kl_buf_reserve(out, size + 1));
    out->len = size;
    return kl_cipher_decrypt_range(
        &c, size, (struct kl_crypto_range){0, size}, kl_slice_from(in, KL_CRYPTO_HEADER_BYTES), out->data, NULL);
}

int main(int argc, char **argv) {
    static char input[1 << 20];
    struct kl_slice in = kl_slice(input, fread(input, 1, sizeof(input), stdin));
    struct kl_crypto_key key = {.id = {.page = 0x0102030405060708, .slot = 0x090a}};
    struct kl_buf out = {0};
    KL_ASSERT(argc == 4 && kl_hex_decode(&out, kl_slice_str(argv[3])) && out.len == sizeof(key.bytes));
    memcpy(key.bytes, out.data, out.len);
    kl_buf_clear(&out);

    enum kl_crypto_form form = (enum kl_crypto_form)(argv[2][0] - '0');
    if (strcmp(argv[1], "encrypt") == 0) {
        struct kl_encryptor e;
        kl_encryptor_init(&e, &key, form, &out);
        kl_encryptor_write(&e, in, &out);
        kl_encryptor_finish(&e, &out);
        kl_encryptor_deinit(&e);
    } else {
        KL_ASSERT(decrypt(&key, form, in, &out) == KL_OK);
    }
    fwrite(out.data, 1, out.len, stdout);
    kl_buf_deinit(&out);
    return 0;
}
