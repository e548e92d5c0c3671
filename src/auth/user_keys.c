#include "auth/user_keys.h"
#include "auth/auth.h"
#include "commit/commit.h"
#include "crypto/keyset.h"
#include "kv/key.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>

#define PAGE_BYTES ((size_t)KL_KEY_PAGE_SLOTS * KL_CRYPTO_KEY_BYTES)
#define CACHED_ROOTS 2 /* a rotation uses two root keys */

enum tag { ROOT = 'r', PAGE = 'p', OWNER = 'u', NEXT = 'n', VERSION = 'v', KEYRING = 'k', STATE = 's' };

struct kl_user_keys {
    struct kl_kv *store;
    const struct kl_master_key *master;
    uint64_t process;                         /* random id */
    uint64_t first_root;                      /* id of the root key to store if there is none yet */
    struct kl_buf first_wrapped;              /* that key, wrapped in advance so that no commit waits for a KMS */
    pthread_mutex_t lock;                     /* leaf lock */
    struct kl_crypto_key roots[CACHED_ROOTS]; /* most recently unwrapped first; protected by lock */
};
struct next {
    uint64_t root;
    struct kl_crypto_key_id key;
    uint64_t following_page; /* generated in advance, so that it can be copied before any of its keys is used */
    uint64_t process;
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
    KL_TRY(kl_kv_get(k->store, NULL, KL_CF_META, name, &record, err));
    kl_buf_slice(out, record.value);
    kl_pinned_release(&record);
    return out->failed ? kl_fail_memory(err) : KL_OK;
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
    ret->process = r.ptr != r.end ? kl_read_be64(&r) : 0;
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of the next user key is corrupt") : KL_OK;
}

static void put_next(struct kl_batch *b, const struct next *next) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    kl_buf_be64(&record, next->root);
    write_id(&record, next->key);
    kl_buf_be64(&record, next->following_page);
    kl_buf_be64(&record, next->process);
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

static void cache_root(struct kl_user_keys *k, const struct kl_crypto_key *root) {
    pthread_mutex_lock(&k->lock);
    memmove(&k->roots[1], k->roots, sizeof(k->roots) - sizeof(*k->roots));
    k->roots[0] = *root;
    pthread_mutex_unlock(&k->lock);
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
    cache_root(k, ret);
    return KL_OK;
}

enum kl_rc kl_user_keys_new(
    struct kl_kv *store, const struct kl_master_key *master, struct kl_user_keys **ret, struct kl_err *err) {
    *ret = NULL;
    if (master == NULL) {
        return KL_OK;
    }
    struct kl_user_keys *k = kl_xmalloc(sizeof(*k));
    *k = (struct kl_user_keys){.store = store, .master = master, .lock = PTHREAD_MUTEX_INITIALIZER};
    kl_random_bytes(&k->process, sizeof(k->process));
    struct next next;
    enum kl_rc rc = get_next(k, NULL, &next, err);
    if (rc == KL_OK) {
        rc = kl_root_keys_load(k, err);
    } else if (rc == KL_E_NOT_FOUND) {
        rc = kl_root_key_generate(k, &k->first_root, &k->first_wrapped, err);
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

static bool is_destroyed(const char *key) {
    static const char zeros[KL_CRYPTO_KEY_BYTES];
    return CRYPTO_memcmp(key, zeros, sizeof(zeros)) == 0;
}

bool kl_key_is_absent(const char *key) {
    char absent[KL_CRYPTO_KEY_BYTES];
    memset(absent, KL_KEY_ABSENT_BYTE, sizeof(absent));
    return CRYPTO_memcmp(key, absent, sizeof(absent)) == 0;
}

static void fill_absent(char page[PAGE_BYTES], const char from[PAGE_BYTES]) {
    for (size_t at = 0; at < PAGE_BYTES; at += KL_CRYPTO_KEY_BYTES) {
        if (kl_key_is_absent(page + at)) {
            memcpy(page + at, from + at, KL_CRYPTO_KEY_BYTES);
        }
    }
}

static enum kl_rc decrypt_page(
    struct kl_crypto_key root, uint64_t id, struct kl_slice object, struct kl_buf *out, struct kl_err *err) {
    root.id.page = id;
    KL_TRY(kl_decrypt(&root, object, out, err));
    return out->len == PAGE_BYTES ? KL_OK : kl_fail(err, KL_E_CORRUPT, "key page %016" PRIx64 " is corrupt", id);
}

/* Decrypts the page that has this key into an empty buffer, and gets its root key. */
static enum kl_rc get_page(struct kl_user_keys *k, struct kl_batch *b, struct kl_crypto_key_id id, struct kl_buf *out,
    struct kl_crypto_key *ret_root, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf record = {0};
    struct kl_reader r;
    KL_TRY(get_numbered(k, b, PAGE, id.page, &record, err));
    kl_reader_init(&r, kl_buf_view(&record));
    KL_TRY(get_root(k, b, kl_read_be64(&r), ret_root, err));

    KL_TRY(decrypt_page(*ret_root, id.page, kl_slice(r.ptr, (size_t)(r.end - r.ptr)), out, err));
    if (id.slot >= KL_KEY_PAGE_SLOTS) {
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

    uint64_t version = kl_random_u64();
    kl_batch_put(b, KL_CF_META, name_of(VERSION, KL_S(""), &name), kl_slice(&version, sizeof(version)));
}

static enum kl_rc add_following_page(
    struct kl_user_keys *k, struct kl_batch *b, struct next *next, struct kl_err *err) {
    struct kl_crypto_key root;
    char keys[PAGE_BYTES];
    KL_TRY(get_root(k, b, next->root, &root, err));
    kl_random_bytes(&next->following_page, sizeof(next->following_page));
    kl_random_bytes(keys, sizeof(keys));
    put_page(b, root, next->following_page, keys);
    explicit_bzero(keys, sizeof(keys));
    return KL_OK;
}

/* ---- the keys of users ---- */

enum kl_rc kl_user_key_by_id(
    struct kl_user_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err) {
    kl_secret struct kl_buf page = {0};
    KL_TRY(get_page(k, NULL, id, &page, &(struct kl_crypto_key){0}, err));
    const char *bytes = page.data + (size_t)id.slot * KL_CRYPTO_KEY_BYTES;
    if (kl_key_is_absent(bytes)) {
        return kl_fail(err, KL_E_CORRUPT, "key %016" PRIx64 "/%u is missing", id.page, id.slot);
    }
    if (is_destroyed(bytes)) {
        return kl_fail(err, KL_E_NOT_FOUND, "key %016" PRIx64 "/%u was destroyed by an erasure", id.page, id.slot);
    }
    ret->id = id;
    memcpy(ret->bytes, bytes, sizeof(ret->bytes));
    return KL_OK;
}

enum kl_rc kl_user_key_id(
    struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key_id *ret, struct kl_err *err) {
    kl_secret struct kl_buf ids = {0};
    struct kl_key name;
    struct kl_reader r;
    enum kl_rc rc = get(k, NULL, name_of(OWNER, user, &name), &ids, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, rc, "user \"%.*s\" has no encryption key", KL_FMT(user));
    }
    KL_TRY(rc);
    kl_reader_init(&r, kl_buf_view(&ids));
    *ret = read_id(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the list of a user's keys is corrupt") : KL_OK;
}

enum kl_rc kl_user_key_get(
    struct kl_user_keys *k, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err) {
    struct kl_crypto_key_id id = {0};
    KL_TRY(kl_user_key_id(k, user, &id, err));
    return kl_user_key_by_id(k, id, ret, err);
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
        /* The initial state depends on this node's files, so it is stored for the other nodes. */
        struct kl_encryption_state state;
        KL_TRY(kl_encryption_state_get(k, b, &state, err));
        kl_encryption_state_put(b, &state);
        put(b, numbered(ROOT, next.root, &name), &k->first_wrapped);
        rc = KL_OK;
    }
    KL_TRY(rc);
    if (next.process != k->process) {
        next = (struct next){.root = next.root, .key.slot = KL_KEY_PAGE_SLOTS, .process = k->process};
    }
    if (next.following_page == 0 && next.key.slot >= KL_KEY_PAGE_SLOTS / 4) {
        KL_TRY(add_following_page(k, b, &next, err));
    }
    if (next.key.slot >= KL_KEY_PAGE_SLOTS) {
        next.key = (struct kl_crypto_key_id){.page = next.following_page};
        next.following_page = 0;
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

bool kl_user_key_is_assignment(struct kl_slice record) {
    return record.len >= 2 && record.ptr[0] == KL_META_KEYS && (record.ptr[1] == OWNER || record.ptr[1] == NEXT);
}

struct changed_page {
    uint64_t id;
    struct kl_crypto_key root;
    struct kl_buf keys;
};

/* Zeroes a user's keys in `pages`, which maps ids to owned struct changed_page, and adds the pages that it lacks. */
static enum kl_rc zero_keys(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_map *pages, struct kl_err *err) {
    kl_secret struct kl_buf ids = {0};
    struct kl_key owner;
    struct kl_reader r;
    KL_ASSERT(user.len > 0);
    enum kl_rc rc = get(k, b, name_of(OWNER, user, &owner), &ids, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    for (kl_reader_init(&r, kl_buf_view(&ids)); r.ptr != r.end;) {
        struct kl_crypto_key_id id = read_id(&r);
        if (r.failed || id.slot >= KL_KEY_PAGE_SLOTS) {
            return kl_fail(err, KL_E_CORRUPT, "the list of a user's keys is corrupt");
        }
        struct changed_page *page = kl_map_get(pages, kl_slice(&id.page, sizeof(id.page)));
        if (page == NULL) {
            page = kl_xcalloc(1, sizeof(*page));
            page->id = id.page;
            kl_map_put(pages, kl_slice(&id.page, sizeof(id.page)), page);
            KL_TRY(get_page(k, b, id, &page->keys, &page->root, err));
        }
        memset(page->keys.data + (size_t)id.slot * KL_CRYPTO_KEY_BYTES, 0, KL_CRYPTO_KEY_BYTES);
    }
    return KL_OK;
}

enum kl_rc kl_user_keys_destroy(
    struct kl_user_keys *k, struct kl_batch *b, const struct kl_map *users, struct kl_err *err) {
    struct kl_map pages = {0};
    const struct kl_map_entry *en;
    enum kl_rc rc = KL_OK;
    for (size_t it = 0; rc == KL_OK && (en = kl_map_next(users, &it)) != NULL;) {
        rc = zero_keys(k, b, kl_slice(en->key, en->key_len), &pages, err);
    }
    for (size_t it = 0; (en = kl_map_next(&pages, &it)) != NULL;) {
        struct changed_page *page = en->value;
        if (rc == KL_OK) {
            put_page(b, page->root, page->id, page->keys.data);
        }
        kl_secret_deinit(&page->keys);
        explicit_bzero(page, sizeof(*page));
        free(page);
    }
    kl_map_deinit(&pages);
    return rc;
}

void kl_user_keys_forget(struct kl_batch *b, struct kl_slice user) {
    struct kl_key name;
    kl_batch_del(b, KL_CF_META, name_of(OWNER, user, &name));
}

/* ---- backups and restores ---- */

const struct kl_master_key *kl_user_keys_master(const struct kl_user_keys *k) { return k->master; }

enum kl_rc kl_user_key_ids(
    struct kl_user_keys *k, struct kl_snapshot *snap, struct kl_slice user, struct kl_buf *out, struct kl_err *err) {
    struct kl_pinned record;
    struct kl_key name;
    KL_TRY(kl_kv_get(k->store, snap, KL_CF_META, name_of(OWNER, user, &name), &record, err));
    kl_buf_slice(out, record.value);
    kl_pinned_release(&record);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_user_keys_append(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_slice user, struct kl_slice ids, struct kl_err *err) {
    kl_secret struct kl_buf list = {0};
    struct kl_key name;
    KL_TRY(kl_user_key_assign(k, b, user, err));
    KL_TRY(get(k, b, name_of(OWNER, user, &name), &list, err));
    for (; ids.len >= KL_KEY_ID_BYTES; ids = kl_slice_from(ids, KL_KEY_ID_BYTES)) {
        if (memmem(list.data, list.len, ids.ptr, KL_KEY_ID_BYTES) == NULL) {
            kl_buf_append(&list, ids.ptr, KL_KEY_ID_BYTES);
        }
    }
    put(b, kl_key_view(&name), &list);
    return KL_OK;
}

enum kl_rc kl_key_page_get(struct kl_user_keys *k, uint64_t id, struct kl_buf *out, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    KL_TRY(get(k, NULL, numbered(PAGE, id, &name), &record, err));
    return get_page(k, NULL, (struct kl_crypto_key_id){.page = id}, out, &(struct kl_crypto_key){0}, err);
}

enum kl_rc kl_key_page_add(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, const char *keys, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    struct kl_crypto_key root;
    struct kl_key name;
    struct next next;
    enum kl_rc rc = get(k, b, numbered(PAGE, id, &name), &record, err);
    if (rc == KL_OK) {
        kl_secret struct kl_buf page = {0};
        KL_TRY(get_page(k, b, (struct kl_crypto_key_id){.page = id}, &page, &root, err));
        fill_absent(page.data, keys);
        put_page(b, root, id, page.data);
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(kl_user_key_assign(k, b, KL_S(""), err)); /* creates the root key */
    KL_TRY(get_next(k, b, &next, err));
    KL_TRY(get_root(k, b, next.root, &root, err));
    put_page(b, root, id, keys);
    return KL_OK;
}

/* ---- conversion and rotation ---- */

enum kl_rc kl_encryption_state_get(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_encryption_state *ret, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    struct kl_reader r;
    *ret = (struct kl_encryption_state){.conversions = kl_keyset_status(kl_kv_keys(k->store)).accepts_plaintext};
    enum kl_rc rc = get(k, b, name_of(STATE, KL_S(""), &name), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, kl_buf_view(&record));
    ret->conversions = kl_read_be64(&r);
    ret->plain_files = kl_read_be64(&r);
    ret->old_root = kl_read_be64(&r);
    ret->new_root = kl_read_be64(&r);
    ret->rotated_us = (int64_t)kl_read_be64(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of the encryption state is corrupt") : KL_OK;
}

void kl_encryption_state_put(struct kl_batch *b, const struct kl_encryption_state *state) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    kl_buf_be64(&record, state->conversions);
    kl_buf_be64(&record, state->plain_files);
    kl_buf_be64(&record, state->old_root);
    kl_buf_be64(&record, state->new_root);
    kl_buf_be64(&record, (uint64_t)state->rotated_us);
    put(b, name_of(STATE, KL_S(""), &name), &record);
}

static enum kl_rc get_current_root(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_crypto_key *ret, struct kl_err *err) {
    struct next next;
    KL_TRY(get_next(k, b, &next, err));
    return get_root(k, b, next.root, ret, err);
}

/* Gets the root key that a rotation is replacing. Returns KL_E_NOT_FOUND if the store has none. */
static enum kl_rc get_old_root(
    struct kl_user_keys *k, struct kl_batch *b, struct kl_crypto_key *ret, struct kl_err *err) {
    kl_secret struct kl_buf wrapped = {0};
    struct kl_encryption_state state;
    struct kl_key name;
    KL_TRY(kl_encryption_state_get(k, b, &state, err));
    KL_TRY(get(k, b, numbered(ROOT, state.old_root, &name), &wrapped, err));
    return get_root(k, b, state.old_root, ret, err);
}

enum kl_rc kl_root_keys_load(struct kl_user_keys *k, struct kl_err *err) {
    struct kl_crypto_key root;
    enum kl_rc rc = get_old_root(k, NULL, &root, err);
    KL_TRY(kl_ignore_missing(rc));
    return get_current_root(k, NULL, &root, err);
}

enum kl_rc kl_root_key_generate(struct kl_user_keys *k, uint64_t *ret_id, struct kl_buf *out, struct kl_err *err) {
    struct kl_crypto_key root;
    kl_crypto_key_generate(&root);
    KL_TRY(kl_master_key_wrap(k->master, kl_slice(root.bytes, sizeof(root.bytes)), out, err));
    cache_root(k, &root);
    *ret_id = root.id.page;
    return KL_OK;
}

enum kl_rc kl_root_key_replace(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_slice wrapped, struct kl_err *err) {
    struct kl_encryption_state state;
    struct kl_key name;
    struct next next;
    KL_TRY(kl_encryption_state_get(k, b, &state, err));
    KL_TRY(get_next(k, b, &next, err));
    if (state.old_root != 0) {
        return kl_fail(err, KL_E_EXISTS, "a key rotation is already in progress");
    }
    state.old_root = next.root;
    state.new_root = id;
    kl_encryption_state_put(b, &state);
    kl_batch_put(b, KL_CF_META, numbered(ROOT, id, &name), wrapped);
    /* Later accounts get keys from new pages, which the old master key has never protected. */
    put_next(b, &(struct next){.root = id, .key.slot = KL_KEY_PAGE_SLOTS});
    return KL_OK;
}

enum kl_rc kl_key_page_rewrap(struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_err *err) {
    kl_secret struct kl_buf page = {0};
    struct kl_crypto_key used, current;
    KL_TRY(get_page(k, b, (struct kl_crypto_key_id){.page = id}, &page, &used, err));
    KL_TRY(get_current_root(k, b, &current, err));
    if (used.id.page != current.id.page) {
        put_page(b, current, id, page.data);
    }
    return KL_OK;
}

void kl_root_key_delete(struct kl_batch *b, uint64_t id) {
    struct kl_key name;
    kl_batch_del(b, KL_CF_META, numbered(ROOT, id, &name));
}

/* Decrypts a copy of a page that a rotation has not replaced yet. Returns false if that is not possible. */
static bool decrypt_old_page(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_slice object, struct kl_buf *out) {
    struct kl_crypto_key root;
    out->len = 0;
    return object.len > 0 && get_old_root(k, b, &root, &(struct kl_err){0}) == KL_OK &&
           decrypt_page(root, id, object, out, NULL) == KL_OK;
}

/* ---- copying to and from the keyring ---- */

enum kl_rc kl_keyring_locations_get(struct kl_user_keys *k, struct kl_keyring_locations *ret, struct kl_err *err) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    struct kl_reader r;
    memset(ret, 0, sizeof(*ret));
    enum kl_rc rc = get(k, NULL, name_of(KEYRING, KL_S(""), &name), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, kl_buf_view(&record));
    struct kl_slice current = kl_read_lstr(&r), previous = kl_read_lstr(&r);
    if (r.failed || current.len >= sizeof(ret->current) || previous.len >= sizeof(ret->previous)) {
        return kl_fail(err, KL_E_CORRUPT, "the record of the keyring's location is corrupt");
    }
    memcpy(ret->current, current.ptr, current.len);
    memcpy(ret->previous, previous.ptr, previous.len);
    return KL_OK;
}

void kl_keyring_locations_put(struct kl_batch *b, const struct kl_keyring_locations *locations) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    kl_buf_lstr(&record, kl_slice_str(locations->current));
    kl_buf_lstr(&record, kl_slice_str(locations->previous));
    put(b, name_of(KEYRING, KL_S(""), &name), &record);
}

enum kl_rc kl_root_key_export(struct kl_user_keys *k, uint64_t *ret_id, struct kl_buf *out, struct kl_err *err) {
    struct next next;
    KL_TRY(get_next(k, NULL, &next, err));
    *ret_id = next.root;
    return get_numbered(k, NULL, ROOT, next.root, out, err);
}

uint64_t kl_key_pages_version(struct kl_user_keys *k) {
    kl_secret struct kl_buf record = {0};
    struct kl_key name;
    struct kl_reader r;
    if (get(k, NULL, name_of(VERSION, KL_S(""), &name), &record, &(struct kl_err){0}) != KL_OK) {
        return 0;
    }
    kl_reader_init(&r, kl_buf_view(&record));
    return kl_read_be64(&r);
}

enum kl_rc kl_key_pages_list(struct kl_user_keys *k, struct kl_map *out, struct kl_err *err) {
    struct kl_key name;
    const struct kl_iter_options o = {.cf = KL_CF_META, .prefix = name_of(PAGE, KL_S(""), &name)};
    struct kl_iter *it = kl_iter_new(k->store, &o);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_crypto_header header = {0};
        struct kl_reader key, value;
        uintptr_t salt;
        kl_reader_init(&key, kl_slice_from(kl_iter_key(it), o.prefix.len));
        uint64_t id = kl_read_be64(&key);
        kl_reader_init(&value, kl_iter_value(it));
        (void)kl_read_be64(&value); /* the root key's id */
        rc = kl_crypto_header_decode(kl_read_bytes(&value, KL_CRYPTO_HEADER_BYTES), &header, err);
        memcpy(&salt, header.salt, sizeof(salt));
        kl_map_put(out, kl_slice(&id, sizeof(id)), (void *)(salt | 1));
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl_key_page_export(struct kl_user_keys *k, uint64_t id, struct kl_slice current, struct kl_slice other,
    struct kl_buf *out, struct kl_err *err) {
    kl_secret struct kl_buf page = {0}, current_keys = {0}, other_keys = {0};
    struct kl_crypto_key root;
    KL_TRY(get_page(k, NULL, (struct kl_crypto_key_id){.page = id}, &page, &root, err));
    KL_TRY(get_current_root(k, NULL, &root, err));
    bool has_same_root = current.len > 0 && decrypt_page(root, id, current, &current_keys, NULL) == KL_OK;
    bool has_current = has_same_root || decrypt_old_page(k, NULL, id, current, &current_keys);
    bool has_other = (other.len > 0 && decrypt_page(root, id, other, &other_keys, NULL) == KL_OK) ||
                     decrypt_old_page(k, NULL, id, other, &other_keys);
    if (has_current) {
        fill_absent(page.data, current_keys.data);
    }
    if (has_other) {
        fill_absent(page.data, other_keys.data);
    }
    for (size_t at = 0; at < PAGE_BYTES; at += KL_CRYPTO_KEY_BYTES) {
        if ((has_current && is_destroyed(current_keys.data + at)) ||
            (has_other && is_destroyed(other_keys.data + at))) {
            memset(page.data + at, 0, KL_CRYPTO_KEY_BYTES);
        }
    }

    if (!has_same_root || CRYPTO_memcmp(page.data, current_keys.data, PAGE_BYTES) != 0) {
        root.id.page = id;
        kl_encrypt(&root, kl_buf_view(&page), out);
    }
    return out->failed || current_keys.failed || other_keys.failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_key_page_find_lost_user(
    struct kl_user_keys *k, uint64_t id, struct kl_slice object, struct kl_buf *out, struct kl_err *err) {
    kl_secret struct kl_buf stored = {0}, copy = {0};
    struct kl_crypto_key root;
    KL_TRY(kl_key_page_get(k, id, &stored, err));
    KL_TRY(get_current_root(k, NULL, &root, err));
    KL_TRY(decrypt_page(root, id, object, &copy, err));
    bool is_lost[KL_KEY_PAGE_SLOTS];
    for (size_t slot = 0; slot < KL_KEY_PAGE_SLOTS; slot++) {
        size_t at = slot * KL_CRYPTO_KEY_BYTES;
        is_lost[slot] = is_destroyed(copy.data + at) && !is_destroyed(stored.data + at);
    }
    if (memchr(is_lost, true, sizeof(is_lost)) == NULL) {
        return KL_OK;
    }

    struct kl_key name;
    const struct kl_iter_options o = {.cf = KL_CF_META, .prefix = name_of(OWNER, KL_S(""), &name)};
    struct kl_iter *it = kl_iter_new(k->store, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_reader r;
        for (kl_reader_init(&r, kl_iter_value(it)); r.ptr != r.end && !r.failed;) {
            struct kl_crypto_key_id key = read_id(&r);
            if (key.page == id && key.slot < KL_KEY_PAGE_SLOTS && is_lost[key.slot]) {
                kl_buf_slice(out, kl_slice_from(kl_iter_key(it), o.prefix.len));
                return kl_iter_end(it, KL_OK, err);
            }
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl_key_page_import(
    struct kl_user_keys *k, struct kl_batch *b, uint64_t id, struct kl_slice object, struct kl_err *err) {
    kl_secret struct kl_buf record = {0}, page = {0};
    struct kl_crypto_key root;
    struct kl_key name;
    struct next next;
    enum kl_rc rc = get(k, b, numbered(PAGE, id, &name), &record, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(get_next(k, b, &next, err));
    KL_TRY(get_root(k, b, next.root, &root, err));
    if (!decrypt_old_page(k, b, id, object, &page)) {
        KL_TRY(decrypt_page(root, id, object, &page, err));
    }
    put_page(b, root, id, page.data);
    return KL_OK;
}
