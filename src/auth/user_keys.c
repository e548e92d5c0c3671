/* Implements user_keys.h. */
#include "auth/user_keys.h"
#include "auth/auth.h"
#include "log/log.h"
#include "store/key.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>

#define PAGE_BYTES ((size_t)KL_KEY_PAGE_SLOTS * KL_CRYPTO_KEY_BYTES)
#define CACHED_ROOTS 2 /* a rotation uses two root keys */

enum tag { ROOT = 'r', PAGE = 'p', OWNER = 'u', NEXT = 'n' };

struct kl_user_keys {
    struct kl_store *store;
    const struct kl_master_key *master;
    uint64_t first_root;                      /* id of the root key to store if there is none yet */
    struct kl_buf first_wrapped;              /* that key, wrapped in advance so that no commit waits for a KMS */
    pthread_mutex_t lock;                     /* leaf lock */
    struct kl_crypto_key roots[CACHED_ROOTS]; /* most recently unwrapped first; protected by lock */
};
struct next {
    uint64_t root;
    struct kl_crypto_key_id key;
    uint64_t following_page; /* generated in advance, so that it can be copied before any of its keys is used */
};

/* ---- records ---- */

static struct kl_slice name_of(enum tag tag, struct kl_slice rest, struct kl_key *out) {
    out->len = 0;
    kl_key_append(out, kl_slice((char[]){KL_META_KEYS, (char)tag}, 2));
    kl_key_append(out, rest);
    return kl_key_view(out);
}

static struct kl_slice numbered(enum tag tag, uint64_t id, struct kl_key *out) {
    name_of(tag, KL_S(""), out);
    kl_key_append_be64(out, id);
    return kl_key_view(out);
}

/* Reads a record into an empty buffer, through the batch unless that is NULL. */
static enum kl_rc get(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_slice name, struct kl_buf *out, struct kl_err *err) {
    struct kl_pinned record;
    if (b != NULL) {
        return kl_batch_get(b, KL_CF_META, name, out, err);
    }
    KL_TRY(kl_store_get(k->store, NULL, KL_CF_META, name, &record, err));
    kl_buf_slice(out, record.value);
    kl_pinned_release(&record);
    return out->failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : KL_OK;
}

/* Reads a root key or a page, whose absence must never be mistaken for an erasure. */
static enum kl_rc get_numbered(
    struct kl_user_keys *k, struct kl_batch *b, enum tag tag, uint64_t id, struct kl_buf *out, struct kl_err *err) {
    struct kl_key name;
    enum kl_rc rc = get(k, b, numbered(tag, id, &name), out, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_CORRUPT, "%s %016" PRIx64 " is missing", tag == ROOT ? "root key" : "key page", id);
    }
    return rc;
}

static void put(struct kl_batch *b, struct kl_slice name, const struct kl_buf *record) {
    KL_ASSERT(!record->failed);
    kl_batch_put(b, KL_CF_META, name, kl_buf_view(record));
}

static struct kl_crypto_key_id read_id(struct kl_reader *r) {
    uint64_t page = kl_read_be64(r);
    return (struct kl_crypto_key_id){page, kl_read_be16(r)};
}

static void write_id(struct kl_buf *out, struct kl_crypto_key_id id) {
    kl_buf_be64(out, id.page);
    kl_buf_be16(out, id.slot);
}

static enum kl_rc get_next(struct kl_user_keys *k, struct kl_batch *b, struct next *ret, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    struct kl_reader r;
    KL_TRY(get(k, b, name_of(NEXT, KL_S(""), &name), &record, err));
    kl_reader_init(&r, kl_buf_view(&record));
    ret->root = kl_read_be64(&r);
    ret->key = read_id(&r);
    ret->following_page = kl_read_be64(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of the next user key is corrupt") : KL_OK;
}

static void put_next(struct kl_batch *b, const struct next *next) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    kl_buf_be64(&record, next->root);
    write_id(&record, next->key);
    kl_buf_be64(&record, next->following_page);
    put(b, name_of(NEXT, KL_S(""), &name), &record);
}

/* ---- root keys ---- */

static bool find_root(struct kl_user_keys *k, uint64_t id, struct kl_crypto_key *ret) {
    bool is_found = false;
    pthread_mutex_lock(&k->lock);
    for (size_t i = 0; !is_found && i < CACHED_ROOTS; i++) {
        *ret = k->roots[i];
        is_found = id != 0 && ret->id.page == id;
    }
    pthread_mutex_unlock(&k->lock);
    return is_found;
}

/* Gets a root key, and unwraps it if this node has not used it yet. */
static enum kl_rc get_root(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_crypto_key *ret, struct kl_err *err) {
    if (find_root(k, id, ret)) {
        return KL_OK;
    }
    kl_secret struct kl_buf wrapped = {0}, bytes = {0};
    KL_TRY(get_numbered(k, b, ROOT, id, &wrapped, err));
    KL_TRY(kl_master_key_unwrap(k->master, kl_buf_view(&wrapped), &bytes, err));
    if (bytes.len != sizeof(ret->bytes)) {
        return kl_fail(err, KL_E_CORRUPT, "root key %016" PRIx64 " is corrupt", id);
    }
    *ret = (struct kl_crypto_key){.id.page = id};
    memcpy(ret->bytes, bytes.data, bytes.len);

    pthread_mutex_lock(&k->lock);
    memmove(&k->roots[1], k->roots, sizeof(k->roots) - sizeof(*k->roots));
    k->roots[0] = *ret;
    pthread_mutex_unlock(&k->lock);
    return KL_OK;
}

enum kl_rc kl_user_keys_new(
    struct kl_store *store, const struct kl_master_key *master, struct kl_user_keys **ret, struct kl_err *err) {
    *ret = NULL;
    if (master == NULL) {
        return KL_OK;
    }
    struct kl_user_keys *k = kl_xmalloc(sizeof(*k));
    *k = (struct kl_user_keys){.store = store, .master = master, .lock = PTHREAD_MUTEX_INITIALIZER};
    struct next next;
    enum kl_rc rc = get_next(k, NULL, &next, err);
    if (rc == KL_OK) {
        rc = get_root(k, NULL, next.root, &(struct kl_crypto_key){0}, err);
    } else if (rc == KL_E_NOT_FOUND) {
        kl_crypto_key_generate(&k->roots[0]);
        k->first_root = k->roots[0].id.page;
        rc = kl_master_key_wrap(master, kl_slice(k->roots[0].bytes, KL_CRYPTO_KEY_BYTES), &k->first_wrapped, err);
    }
    if (rc != KL_OK) {
        kl_user_keys_free(k);
        return rc;
    }
    *ret = k;
    return KL_OK;
}

void kl_user_keys_free(struct kl_user_keys *k) {
    if (k != NULL) {
        explicit_bzero(k->roots, sizeof(k->roots));
        kl_buf_deinit(&k->first_wrapped);
        free(k);
    }
}

/* ---- pages ---- */

/* Decrypts the page that has this key into an empty buffer, and gets its root key. */
static enum kl_rc get_page(struct kl_user_keys *k, struct kl_batch *b, struct kl_crypto_key_id id, struct kl_buf *out,
    struct kl_crypto_key *ret_root, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf record = {0};
    struct kl_reader r;
    KL_TRY(get_numbered(k, b, PAGE, id.page, &record, err));
    kl_reader_init(&r, kl_buf_view(&record));
    KL_TRY(get_root(k, b, kl_read_be64(&r), ret_root, err));

    struct kl_crypto_key key = *ret_root;
    key.id.page = id.page;
    KL_TRY(kl_decrypt(&key, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), out, err));
    if (out->len != PAGE_BYTES || id.slot >= KL_KEY_PAGE_SLOTS) {
        return kl_fail(err, KL_E_CORRUPT, "key page %016" PRIx64 " has no slot %u", id.page, id.slot);
    }
    return KL_OK;
}

static void put_page(struct kl_batch *b, struct kl_crypto_key root, uint64_t id, const char keys[PAGE_BYTES]) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    kl_buf_be64(&record, root.id.page);
    root.id.page = id;
    kl_encrypt(&root, kl_slice(keys, PAGE_BYTES), &record);
    put(b, numbered(PAGE, id, &name), &record);
}

/* Makes the following page the current one, and generates a new following page. */
static enum kl_rc turn_page(struct kl_user_keys *k, struct kl_batch *b, struct next *next, struct kl_err *err) {
    struct kl_crypto_key root;
    char keys[PAGE_BYTES];
    KL_TRY(get_root(k, b, next->root, &root, err));
    next->key = (struct kl_crypto_key_id){.page = next->following_page};
    kl_random_bytes(&next->following_page, sizeof(next->following_page));
    kl_random_bytes(keys, sizeof(keys));
    put_page(b, root, next->following_page, keys);
    explicit_bzero(keys, sizeof(keys));
    return KL_OK;
}

/* ---- the keys of users ---- */

enum kl_rc kl_user_key_by_id(
    struct kl_user_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err) {
    static const char destroyed[KL_CRYPTO_KEY_BYTES];
    kl_secret struct kl_buf page = {0};
    KL_TRY(get_page(k, NULL, id, &page, &(struct kl_crypto_key){0}, err));
    const char *bytes = page.data + (size_t)id.slot * KL_CRYPTO_KEY_BYTES;
    if (CRYPTO_memcmp(bytes, destroyed, sizeof(destroyed)) == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "key %016" PRIx64 "/%u was destroyed by an erasure", id.page, id.slot);
    }
    ret->id = id;
    memcpy(ret->bytes, bytes, sizeof(ret->bytes));
    return KL_OK;
}

enum kl_rc kl_user_key_get(
    struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err) {
    kl_secret struct kl_buf ids = {0};
    struct kl_key name;
    struct kl_reader r;
    enum kl_rc rc = get(k, NULL, name_of(OWNER, user, &name), &ids, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, rc, "user \"%.*s\" has no encryption key", KL_FMT(user));
    }
    KL_TRY(rc);
    kl_reader_init(&r, kl_buf_view(&ids));
    return kl_user_key_by_id(k, read_id(&r), ret, err);
}

enum kl_rc kl_user_key_assign(struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_err *err) {
    kl_secret struct kl_buf ids = {0};
    struct kl_key owner, name;
    enum kl_rc rc = get(k, b, name_of(OWNER, user, &owner), &ids, err); /* `user` may point into the batch */
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    struct next next = {.root = k->first_root};
    rc = get_next(k, b, &next, err);
    if (rc == KL_E_NOT_FOUND) {
        put(b, numbered(ROOT, next.root, &name), &k->first_wrapped);
        rc = KL_OK;
    }
    KL_TRY(rc);
    while (next.key.page == 0 || next.key.slot >= KL_KEY_PAGE_SLOTS) {
        KL_TRY(turn_page(k, b, &next, err));
    }

    write_id(&ids, next.key);
    put(b, kl_key_view(&owner), &ids);
    next.key.slot++;
    put_next(b, &next);
    return KL_OK;
}

enum kl_rc kl_user_keys_assign_written(struct kl_user_keys *k, struct kl_batch *b, struct kl_err *err) {
    for (size_t i = 0, n = kl_batch_count(b); i < n; i++) {
        struct kl_op op;
        struct kl_user user;
        kl_batch_op(b, i, &op);
        if (op.kind == KL_OP_PUT && op.cf == KL_CF_META && op.key.len > 0 && op.key.ptr[0] == KL_META_USER &&
            kl_user_decode(kl_slice_from(op.key, 1), op.value, &user, NULL) == KL_OK && user.deleted_us == 0) {
            KL_TRY(kl_user_key_assign(k, b, user.id, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_user_keys_destroy(struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_err *err) {
    kl_secret struct kl_buf ids = {0};
    struct kl_key owner;
    struct kl_reader r;
    KL_ASSERT(user.len > 0);
    enum kl_rc rc = get(k, b, name_of(OWNER, user, &owner), &ids, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    for (kl_reader_init(&r, kl_buf_view(&ids)); r.ptr != r.end;) {
        kl_secret struct kl_buf page = {0};
        struct kl_crypto_key root;
        struct kl_crypto_key_id id = read_id(&r);
        if (r.failed) {
            return kl_fail(err, KL_E_CORRUPT, "the list of a user's keys is corrupt");
        }
        KL_TRY(get_page(k, b, id, &page, &root, err));
        memset(page.data + (size_t)id.slot * KL_CRYPTO_KEY_BYTES, 0, KL_CRYPTO_KEY_BYTES);
        put_page(b, root, id.page, page.data);
    }
    kl_batch_del(b, KL_CF_META, kl_key_view(&owner));
    return KL_OK;
}
