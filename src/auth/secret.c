/* Creates the initial records of a data directory: the root user, and a signing secret of 32 random bytes that is used
 * if none is configured. The secret is stored so that tokens stay valid across restarts.
 *
 *   key 09 "jwt"   -> u8 format 1 | the 32-byte secret, preceded by its LEB128 length */
#include "auth/internal.h"
#include <openssl/crypto.h>

#define SECRET_BYTES 32
#define SECRET_NAME "jwt"

enum kl_rc kl_auth__secret_decode(struct kl_slice rec, struct kl_buf *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    uint8_t format = kl_read_u8(&r);
    struct kl_slice secret = kl_read_lstr(&r);
    if (r.failed || r.ptr != r.end || format != KL_AUTH_RECORD_FORMAT || secret.len != SECRET_BYTES) {
        return kl_fail(err, KL_E_CORRUPT, "the stored signing secret is corrupt");
    }
    kl_buf_slice(ret, secret);
    return KL_OK;
}

enum kl_rc kl_auth_secret_load(struct kl_kv *s, struct kl_buf *ret, struct kl_err *err) {
    struct kl_auth__key key;
    struct kl_pinned pinned;
    kl_auth__key(&key, KL_META_SECRET, KL_S(SECRET_NAME));
    enum kl_rc rc = kl_kv_get(s, NULL, KL_CF_META, kl_auth__key_view(&key), &pinned, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_CORRUPT, "the data directory has no signing secret");
    }
    if (rc == KL_OK) {
        rc = kl_auth__secret_decode(pinned.value, ret, err);
        kl_pinned_release(&pinned);
    }
    return rc;
}

static void put_secret(struct kl_batch *b, struct kl_slice key) {
    unsigned char secret[SECRET_BYTES];
    struct kl_buf rec = {0};
    kl_random_bytes(secret, sizeof(secret));
    kl_buf_u8(&rec, KL_AUTH_RECORD_FORMAT);
    kl_buf_lstr(&rec, kl_slice(secret, sizeof(secret)));
    kl_batch_put(b, KL_CF_META, key, kl_buf_view(&rec));
    OPENSSL_cleanse(secret, sizeof(secret));
    OPENSSL_cleanse(rec.data, rec.len);
    kl_buf_deinit(&rec);
}

/* Adds the root user to the batch. It has no password, so initially only the local token file gives access to it. */
static void put_root(struct kl_batch *b) {
    int64_t now = kl_clock_wall_us();
    kl_user_put(b, &(struct kl_user){.id = KL_S("root"),
                       .role = KL_ROLE_SYSTEM,
                       .auth_type = KL_AUTH_INTERNAL,
                       .email = KL_S("root@localhost"),
                       .created_us = now,
                       .updated_us = now});
}

enum kl_rc kl_auth_init_store(struct kl_batch *b, struct kl_err *err) {
    struct kl_auth__key secret, root;
    struct kl_buf found = {0};
    kl_auth__key(&secret, KL_META_SECRET, KL_S(SECRET_NAME));
    kl_auth__key(&root, KL_META_USER, KL_S("root"));

    enum kl_rc rc = kl_batch_get(b, KL_CF_META, kl_auth__key_view(&secret), &found, err);
    if (rc == KL_E_NOT_FOUND) {
        put_secret(b, kl_auth__key_view(&secret));
        rc = KL_OK;
    }

    if (rc == KL_OK) {
        rc = kl_batch_get(b, KL_CF_META, kl_auth__key_view(&root), &found, err);
    }
    if (rc == KL_E_NOT_FOUND) {
        put_root(b);
        rc = KL_OK;
    }

    OPENSSL_cleanse(found.data, found.len);
    kl_buf_deinit(&found);
    return rc;
}
