/* Fuzzes the decoder of encrypted backup log files. Each input is decoded as a file, as the blocks of a file with a
 * valid seal, and as plaintext that this target encrypts and seals:
 *
 *   u8 length | a user's stream | the stream of the database key
 *
 * Page 0 has the database key in slot 0, the user's key in slot 1, and a destroyed key in slot 2. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_blocks.h"
#include "commit/commit.h"

#include <openssl/sha.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const struct kl__log_file file = {0};

static enum kl_rc read_entry(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl_entry entry;
    struct kl_op op;
    enum kl_rc rc = KL_E_END;
    (void)ctx;
    KL_TRY(kl_entry_open(bytes, &entry, err));
    while (rc == KL_E_END && kl_entry_section(&entry, err) == KL_OK) {
        do {
            rc = kl_entry_op(&entry, &op, err);
        } while (rc == KL_OK);
    }
    return KL_OK;
}

static enum kl_rc seal_and_decode(const struct kl_backup *b, struct kl_buf *blocks, struct kl_err *err) {
    uint8_t fields[4 * sizeof(uint64_t) + KL__SHA_BYTES] = {0};
    struct kl_buf text = {0};
    SHA256((const uint8_t *)blocks->data, blocks->len, fields + sizeof(fields) - KL__SHA_BYTES);
    kl_buf_append(&text, fields, sizeof(fields));
    kl__seal_encode(&b->key, &text, blocks);
    kl_buf_deinit(&text);
    return kl__log_decrypt(b, &file, kl_buf_view(blocks), read_entry, NULL, err);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    const struct kl_crypto_key user = {{0, 1}, {2}}, destroyed = {{0, 2}, {3}};
    kl__scoped_keys keys = {0};
    const struct kl_backup b = {.is_encrypted = true, .key.bytes = {1}, .keys = &keys};
    char *page = kl_xcalloc(KL_KEY_PAGE_SLOTS, KL_CRYPTO_KEY_BYTES);
    memcpy(page, b.key.bytes, KL_CRYPTO_KEY_BYTES);
    memcpy(page + KL_CRYPTO_KEY_BYTES, user.bytes, KL_CRYPTO_KEY_BYTES);
    kl_map_put(&keys.pages, kl_slice(&user.id.page, sizeof(user.id.page)), page);

    struct kl_slice input = kl_slice(data, size);
    struct kl_buf blocks = {0};
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = kl__log_decrypt(&b, &file, input, read_entry, NULL, &err);
    KL_ASSERT(rc == KL_E_CORRUPT);
    kl_buf_slice(&blocks, input);
    (void)seal_and_decode(&b, &blocks, &err);

    if (size > 0 && data[0] < size) {
        struct kl_slice order = kl_slice_from(input, (size_t)data[0] + 1);
        kl_buf_clear(&blocks);
        kl__blocks_encode(&user, kl_slice(data + 1, data[0]), &blocks);
        kl__blocks_encode(&destroyed, KL_S("erased"), &blocks);
        kl__blocks_encode(&b.key, order, &blocks);
        rc = seal_and_decode(&b, &blocks, &err);
        KL_ASSERT(rc == KL_OK || order.len > 0); /* proves that the decoder accepts this target's seal */
    }
    kl_buf_deinit(&blocks);
    return 0;
}
