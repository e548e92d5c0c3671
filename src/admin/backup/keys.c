#include "admin/backup/keys.h"
#include "crypto/hmac.h"
#include "crypto/object.h"
#include "modules/users/keyring.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <stdlib.h>

#define PAGE_BYTES ((size_t)KL_KEY_PAGE_SLOTS * KL_CRYPTO_KEY_BYTES)
#define ROOTS_MAX 8 /* a keyring has two root keys during a rotation */

/* ---- pages ---- */

static void free_pages(struct kl_map *pages) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(pages, &it)) != NULL;) {
        explicit_bzero(en->value, PAGE_BYTES);
        free(en->value);
    }
    kl_map_deinit(pages);
}

void kl__backup_keys_deinit(struct kl__backup_keys *k) {
    free_pages(&k->keyring);
    free_pages(&k->pages);
    kl_map_deinit(&k->destroyed);
}

static const char *add_page(struct kl_map *pages, uint64_t id, const char *keys) {
    char *copy = memcpy(kl_xmalloc(PAGE_BYTES), keys, PAGE_BYTES);
    kl_map_put(pages, kl_slice(&id, sizeof(id)), copy);
    return copy;
}

struct reading {
    struct kl__backup_keys *keys;
    const struct kl_master_key *master;
    struct kl_crypto_key roots[ROOTS_MAX];
    size_t n_roots;
    struct kl_err root_error;
};

/* Unwraps a root key or decrypts a page. A page that no root key decrypts counts as missing. */
static void read_file(void *ctx, bool is_root, uint64_t id, struct kl_slice bytes) {
    struct reading *r = ctx;
    kl_secret struct kl_buf plain = {0};
    if (is_root) {
        if (r->n_roots < ROOTS_MAX && kl_master_key_unwrap(r->master, bytes, &plain, &r->root_error) == KL_OK &&
            plain.len == KL_CRYPTO_KEY_BYTES) {
            memcpy(r->roots[r->n_roots++].bytes, plain.data, plain.len);
        }
        return;
    }
    for (size_t i = 0; i < r->n_roots; i++) {
        r->roots[i].id.page = id;
        kl_buf_clear(&plain);
        if (kl_decrypt(&r->roots[i], bytes, &plain, NULL) == KL_OK && plain.len == PAGE_BYTES) {
            add_page(&r->keys->keyring, id, plain.data);
            return;
        }
    }
}

enum kl_rc kl__backup_keys_read(struct kl__backup_keys *k, struct kl_engine *e, const struct kl_master_key *master,
    const char *location, const _Atomic bool *stop, struct kl_err *err) {
    struct reading r = {.keys = k, .master = master};
    enum kl_rc rc = kl__keyring_read(e, location, stop, read_file, &r, err);
    explicit_bzero(r.roots, sizeof(r.roots));
    if (rc != KL_OK || r.n_roots > 0) {
        return rc;
    }
    if (r.root_error.rc == KL_OK) {
        return kl_fail(err, KL_E_NOT_FOUND, "there is no keyring in %s", location);
    }
    *err = r.root_error;
    kl_err_prefix(err, "cannot read the keyring in %s", location);
    return err->rc;
}

enum kl_rc kl__backup_fail_page(uint64_t page, struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC,
        "key page %016" PRIx64 " is missing or unreadable; KEYRING must name the keyring of the original database",
        page);
}

static bool is_destroyed(const char *page, uint16_t slot) {
    static const char zeros[KL_CRYPTO_KEY_BYTES];
    return CRYPTO_memcmp(page + slot * sizeof(zeros), zeros, sizeof(zeros)) == 0;
}

enum kl_rc kl__backup_keys_get(
    struct kl__backup_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err) {
    struct kl_slice name = kl_slice(&id.page, sizeof(id.page));
    const char *page = kl_map_get(&k->pages, name), *copy = kl_map_get(&k->keyring, name);
    if (page == NULL) {
        kl_secret struct kl_buf stored = {0};
        enum kl_rc rc = k->store != NULL ? kl_key_page_get(k->store, id.page, &stored, err) : KL_E_NOT_FOUND;
        KL_TRY(kl_ignore_missing(rc));
        if (rc != KL_OK && copy == NULL) {
            return kl__backup_fail_page(id.page, err);
        }
        page = add_page(&k->pages, id.page, rc == KL_OK ? stored.data : copy);
    }

    if (id.slot >= KL_KEY_PAGE_SLOTS) {
        return kl_fail(err, KL_E_CORRUPT, "key page %016" PRIx64 " has no slot %u", id.page, id.slot);
    }
    if (is_destroyed(page, id.slot) || (copy != NULL && is_destroyed(copy, id.slot))) {
        return kl_fail(err, KL_E_NOT_FOUND, "key %016" PRIx64 "/%u was destroyed by an erasure", id.page, id.slot);
    }
    size_t at = id.slot * sizeof(ret->bytes);
    if (copy != NULL && kl_key_is_absent(page + at)) {
        page = copy;
    }
    if (kl_key_is_absent(page + at)) {
        return kl__backup_fail_page(id.page, err);
    }
    ret->id = id;
    memcpy(ret->bytes, page + at, sizeof(ret->bytes));
    return KL_OK;
}

struct kl_crypto_key_id kl__key_id_read(struct kl_reader *r) {
    uint64_t page = kl_read_be64(r);
    return (struct kl_crypto_key_id){page, kl_read_be16(r)};
}

struct kl_slice kl__key_id_encode(struct kl_crypto_key_id id, char out[KL_KEY_ID_BYTES + 1]) {
    struct kl_buf b = kl_buf_on(out, KL_KEY_ID_BYTES + 1);
    kl_buf_be64(&b, id.page);
    kl_buf_be16(&b, id.slot);
    return kl_buf_view(&b);
}

/* ---- blocks and seals ---- */

void kl__blocks_encode(const struct kl_crypto_key *key, struct kl_slice plain, struct kl_buf *out) {
    for (size_t at = 0; at < plain.len; at += KL__BLOCK_BYTES) {
        struct kl_slice part = kl_slice_head(kl_slice_from(plain, at), KL__BLOCK_BYTES);
        kl_buf_le32(out, (uint32_t)kl_crypto_object_size(part.len));
        kl_encrypt(key, part, out);
    }
}

enum kl_rc kl__block_decrypt(
    struct kl__backup_keys *k, struct kl_slice object, struct kl_buf *out, struct kl_err *err) {
    struct kl_crypto_header header;
    struct kl_crypto_key key;
    KL_TRY(kl_crypto_header_decode(object, &header, err));
    enum kl_rc rc = kl__backup_keys_get(k, header.key, &key, err);
    if (rc == KL_E_NOT_FOUND) {
        char id[KL_KEY_ID_BYTES + 1];
        kl_map_put(&k->destroyed, kl__key_id_encode(header.key, id), k);
        return KL_OK;
    }
    KL_TRY(rc);
    return kl_decrypt(&key, object, out, err);
}

static void compute_mac(const struct kl_crypto_key *key, const struct kl_buf *text, uint8_t ret[KL__SHA_BYTES]) {
    kl_hmac_sha256(kl_slice(key->bytes, sizeof(key->bytes)), kl_buf_view(text), ret);
}

void kl__seal_encode(const struct kl_crypto_key *key, struct kl_buf *text, struct kl_buf *out) {
    uint8_t mac[KL__SHA_BYTES];
    compute_mac(key, text, mac);
    kl_buf_append(text, mac, sizeof(mac));
    kl__blocks_encode(key, kl_buf_view(text), out);
    out->failed |= text->failed;
}

bool kl__seal_decode(const struct kl_crypto_key *key, struct kl_slice seal, struct kl_buf *out) {
    uint8_t mac[KL__SHA_BYTES];
    struct kl_reader r;
    for (kl_reader_init(&r, seal); r.ptr != r.end;) {
        struct kl_slice object = kl_read_bytes(&r, kl_read_le32(&r));
        if (r.failed || kl_decrypt(key, object, out, NULL) != KL_OK) {
            return false;
        }
    }
    if (out->len < sizeof(mac)) {
        return false;
    }
    out->len -= sizeof(mac);
    compute_mac(key, out, mac);
    return CRYPTO_memcmp(mac, out->data + out->len, sizeof(mac)) == 0;
}
