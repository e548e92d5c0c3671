/* A change is stored before it takes effect, so no file can depend on a key that a crash loses. */
#include "crypto/keyset.h"
#include "os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define VERSION 1
#define KEYS_MAX 32
#define FILE_BYTES_MAX 65536

struct contents {
    bool accepts_plaintext;
    bool needs_previous_master_key; /* not stored */
    size_t n;
    struct kl_crypto_key keys[KEYS_MAX];
};
struct kl_keyset {
    const struct kl_master_key *master;
    char *path;
    pthread_mutex_t lock;     /* leaf lock */
    struct contents contents; /* protected by lock */
};

/* ---- the file ---- */

/* Stores new contents and makes them current. Wipes the argument. */
static enum kl_rc replace(struct kl_keyset *k, struct contents *c, struct kl_err *err) {
    kl_secret struct kl_buf secret = {0}, wrapped = {0};
    kl_buf_reserve(&secret, KL_MASTER_KEY_SECRET_MAX);
    kl_buf_u8(&secret, VERSION);
    kl_buf_u8(&secret, c->accepts_plaintext);
    for (size_t i = 0; i < c->n; i++) {
        kl_buf_be64(&secret, c->keys[i].id.page);
        kl_buf_append(&secret, c->keys[i].bytes, KL_CRYPTO_KEY_BYTES);
    }
    KL_ASSERT(!secret.failed);

    enum kl_rc rc = kl_master_key_wrap(k->master, kl_buf_view(&secret), &wrapped, err);
    if (rc == KL_OK) {
        rc = kl_file_write_atomic(k->path, kl_buf_view(&wrapped), 0600, err);
    }
    if (rc == KL_OK) {
        pthread_mutex_lock(&k->lock);
        k->contents = *c;
        pthread_mutex_unlock(&k->lock);
    }
    explicit_bzero(c, sizeof(*c));
    return rc;
}

/* Unwraps and decodes the file into k->contents. */
static enum kl_rc load(struct kl_keyset *k, struct kl_slice wrapped, struct kl_err *err) {
    kl_secret struct kl_buf secret = {0};
    struct contents *c = &k->contents;
    struct kl_reader r;
    KL_TRY(kl_master_key_unwrap(k->master, wrapped, &secret, err));
    kl_reader_init(&r, kl_buf_view(&secret));
    uint8_t version = kl_read_u8(&r);
    c->accepts_plaintext = kl_read_u8(&r) != 0;
    c->needs_previous_master_key = kl_master_key_used(wrapped) != kl_master_key_fingerprint(k->master, false);
    for (; c->n < KEYS_MAX && (size_t)(r.end - r.ptr) >= sizeof(uint64_t) + KL_CRYPTO_KEY_BYTES; c->n++) {
        c->keys[c->n].id.page = kl_read_be64(&r);
        memcpy(c->keys[c->n].bytes, kl_read_bytes(&r, KL_CRYPTO_KEY_BYTES).ptr, KL_CRYPTO_KEY_BYTES);
    }
    if (version != VERSION || c->n == 0 || r.ptr != r.end) {
        return kl_fail(err, KL_E_CORRUPT, "the keys have an unknown format");
    }
    return KL_OK;
}

/* Opens a file, and reads as much of its header as it has. */
static enum kl_rc open_header(const char *path, struct kl_buf *header, int *ret_fd, struct kl_err *err) {
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd >= 0 ? pread(fd, header->data, KL_CRYPTO_HEADER_BYTES, 0) : -1;
    if (n < 0) {
        enum kl_rc rc = errno == ENOENT ? KL_E_NOT_FOUND : KL_E_IO;
        kl_fail(err, rc, "%s", strerror(errno));
        if (fd >= 0) {
            close(fd);
        }
        return rc;
    }
    header->len = (size_t)n;
    *ret_fd = fd;
    return KL_OK;
}

static enum kl_rc create(struct kl_keyset *k, const char *sample, struct kl_err *err) {
    char storage[KL_CRYPTO_HEADER_BYTES + 1];
    struct kl_buf header = kl_buf_on(storage, sizeof(storage));
    int fd;
    if (sample != NULL && open_header(sample, &header, &fd, NULL) == KL_OK) {
        close(fd);
    }
    if (kl_crypto_header_decode(kl_buf_view(&header), &(struct kl_crypto_header){0}, NULL) == KL_OK) {
        kl_fail(err, KL_E_CORRUPT, "the file is missing, but the directory is encrypted");
        kl_err_hint(err, "Nothing was changed. Restore the file, or restore from a backup.");
        return KL_E_CORRUPT;
    }
    k->contents.accepts_plaintext = sample != NULL;
    return k->master != NULL ? kl_keyset_rotate(k, kl_random_u64() | 1, err) : KL_OK;
}

enum kl_rc kl_keyset_open(const struct kl_master_key *master, const char *dir, const char *sample,
    struct kl_keyset **ret, struct kl_err *err) {
    struct kl_keyset *k = kl_xcalloc(1, sizeof(*k));
    k->master = master;
    k->path = kl_xprintf("%s/" KL_KEYSET_FILE, dir);
    pthread_mutex_init(&k->lock, NULL);

    kl_secret struct kl_buf wrapped = {0};
    enum kl_rc rc = kl_file_read(k->path, FILE_BYTES_MAX, &wrapped, err);
    if (rc == KL_OK) {
        rc = load(k, kl_buf_view(&wrapped), err);
    } else if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
        rc = create(k, sample, err);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot open %s", k->path);
    }
    if (rc != KL_OK || master == NULL) {
        kl_keyset_free(k);
        k = NULL;
    }
    *ret = k;
    return rc;
}

void kl_keyset_free(struct kl_keyset *k) {
    if (k != NULL) {
        explicit_bzero(&k->contents, sizeof(k->contents));
        pthread_mutex_destroy(&k->lock);
        free(k->path);
        free(k);
    }
}

/* ---- using the keys ---- */

const struct kl_crypto_key *kl_keyset_newest(struct kl_keyset *k, struct kl_crypto_key *storage) {
    if (k == NULL) {
        return NULL;
    }
    pthread_mutex_lock(&k->lock);
    *storage = k->contents.keys[0];
    pthread_mutex_unlock(&k->lock);
    return storage;
}

static enum kl_rc find(const struct contents *c, struct kl_slice bytes, struct kl_crypto_key *ret, struct kl_err *err) {
    struct kl_crypto_header header;
    if (c->accepts_plaintext && !kl_slice_starts_with(bytes, KL_CRYPTO_MAGIC)) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl_crypto_header_decode(bytes, &header, err));
    for (size_t i = 0; i < c->n; i++) {
        if (c->keys[i].id.page == header.key.page) {
            *ret = c->keys[i];
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_CORRUPT, "the file is encrypted with the unknown key %016" PRIx64, header.key.page);
}

enum kl_rc kl_keyset_find(struct kl_keyset *k, struct kl_slice header, struct kl_crypto_key *ret, struct kl_err *err) {
    if (k == NULL) {
        return KL_E_DECLINED;
    }
    pthread_mutex_lock(&k->lock);
    enum kl_rc rc = find(&k->contents, header, ret, err);
    pthread_mutex_unlock(&k->lock);
    return rc;
}

enum kl_rc kl_keyset_read_file(struct kl_keyset *k, const char *path, enum kl_crypto_form form,
    struct kl_crypto_reader **ret, struct kl_err *err) {
    char storage[KL_CRYPTO_HEADER_BYTES + 1];
    struct kl_buf header = kl_buf_on(storage, sizeof(storage));
    struct kl_crypto_key key;
    int fd;
    KL_TRY(open_header(path, &header, &fd, err));
    /* An empty log may name a retired key, because RocksDB never replaces a log that it does not use. */
    struct stat st;
    bool is_empty =
        header.len < KL_CRYPTO_HEADER_BYTES || (fstat(fd, &st) == 0 && st.st_size == KL_CRYPTO_HEADER_BYTES);
    bool is_torn = form == KL_CRYPTO_LOG && is_empty &&
                   kl_slice_starts_with(kl_buf_view(&header), kl_slice_head(KL_CRYPTO_MAGIC, header.len));
    enum kl_rc rc = is_torn ? KL_E_END : kl_keyset_find(k, kl_buf_view(&header), &key, err);
    if (rc != KL_OK && rc != KL_E_DECLINED) {
        close(fd);
        return rc;
    }
    return kl_crypto_reader_new(fd, rc == KL_OK ? &key : NULL, form, ret, err);
}

struct kl_keyset_status kl_keyset_status(struct kl_keyset *k) {
    if (k == NULL) {
        return (struct kl_keyset_status){0};
    }
    pthread_mutex_lock(&k->lock);
    const struct contents *c = &k->contents;
    const struct kl_keyset_status status = {.accepts_plaintext = c->accepts_plaintext,
        .has_old_files = c->accepts_plaintext || c->n > 1,
        .needs_previous_master_key = c->needs_previous_master_key,
        .newest_id = c->keys[0].id.page};
    pthread_mutex_unlock(&k->lock);
    return status;
}

/* ---- rotation ---- */

enum kl_rc kl_keyset_rotate(struct kl_keyset *k, uint64_t id, struct kl_err *err) {
    KL_ASSERT(id != 0);
    if (k->contents.keys[0].id.page == id) {
        return KL_OK;
    }
    if (k->contents.n == KEYS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "%s has reached the limit of %d keys", k->path, KEYS_MAX);
    }
    struct contents c = {.accepts_plaintext = k->contents.accepts_plaintext, .n = k->contents.n + 1};
    kl_crypto_key_generate(&c.keys[0]);
    c.keys[0].id.page = id;
    memcpy(&c.keys[1], k->contents.keys, k->contents.n * sizeof(*c.keys));
    return replace(k, &c, err);
}

enum kl_rc kl_keyset_retire(struct kl_keyset *k, struct kl_err *err) {
    return replace(k, &(struct contents){.n = 1, .keys = {k->contents.keys[0]}}, err);
}
