/* Writes and verifies the files of a backup. Each file is read back from disk after it is written.
 *
 * Each record in a file is a little-endian u32 length followed by that many bytes. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/index.h"
#include "crypto/sha256.h"
#include "os/os.h"
#include "os/writeback.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

static void name_of(uint32_t number, char ret[KL_BACKUP__NAME_BYTES]) {
    snprintf(ret, KL_BACKUP__NAME_BYTES, "%06u", number);
}

void kl_backup_file_path(const struct kl_backup *b, uint32_t number, char ret[KL_BACKUP_FILE_PATH_BYTES]) {
    snprintf(ret, KL_BACKUP_FILE_PATH_BYTES, "/proc/self/fd/%d/%06u", b->data_fd, number);
}

enum kl_rc kl_backup__sync(int fd, const char *path, struct kl_err *err) {
    if (kl_fault("backup.sync")) {
        return kl_backup__io_error("sync", path, EIO, err);
    }
    /* EINVAL means that the file system does not support or need fsync on a directory. */
    return kl_fsync_paced(fd) == 0 || errno == EINVAL ? KL_OK : kl_backup__io_error("sync", path, errno, err);
}

/* ---- verification ---- */

int kl_backup__open_regular(int dir_fd, const char *name) {
    struct stat st;
    int fd = openat(dir_fd, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd >= 0 && (fstat(fd, &st) != 0 || !S_ISREG(st.st_mode))) {
        close(fd);
        errno = EINVAL;
        return -1;
    }
    return fd;
}

EVP_MD_CTX *kl_backup__sha_new(const struct kl_backup *b) {
    if (!b->is_encrypted) {
        return NULL;
    }
    EVP_MD_CTX *sha = EVP_MD_CTX_new();
    bool ok = sha != NULL && EVP_DigestInit_ex(sha, kl_sha256_algorithm(), NULL) == 1;
    KL_ASSERT(ok);
    return sha;
}

/* Reads a file to its end, and sets the size and the hashes in *ret. */
static enum kl_rc hash_file(
    const struct kl_backup *b, int fd, const _Atomic bool *stop, struct kl_backup__entry *ret, struct kl_err *err) {
    EVP_MD_CTX *sha = kl_backup__sha_new(b);
    char *buffer = kl_xmalloc(KL_BACKUP__BUFFER_BYTES);
    XXH3_state_t *state = XXH3_createState();
    uint64_t bytes = 0;
    bool stopped = false;
    ssize_t n;
    XXH3_64bits_reset(state);
    while (!stopped && ((n = read(fd, buffer, KL_BACKUP__BUFFER_BYTES)) > 0 || (n < 0 && errno == EINTR))) {
        stopped = stop != NULL && *stop;
        XXH3_64bits_update(state, buffer, n > 0 ? (size_t)n : 0);
        bytes += n > 0 ? (uint64_t)n : 0;
        if (sha != NULL && n > 0) {
            EVP_DigestUpdate(sha, buffer, (size_t)n);
        }
    }
    int code = errno;
    ret->bytes = bytes;
    ret->checksum = XXH3_64bits_digest(state);
    if (sha != NULL) {
        EVP_DigestFinal_ex(sha, ret->sha256, NULL);
        EVP_MD_CTX_free(sha);
    }
    XXH3_freeState(state);
    free(buffer);
    if (stopped) {
        return kl_fail(err, KL_E_CANCELLED, "the operation was stopped");
    }
    return n == 0 ? KL_OK : kl_fail(err, KL_E_IO, "%s", strerror(code));
}

enum kl_rc kl_backup__fail_mismatch(
    const struct kl_backup *b, uint32_t number, const char *property, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: file %s/%06u has the wrong %s", b->path,
        KL_BACKUP__DATA, number, property);
}

/* Returns KL_E_CORRUPT unless the open file has the size and checksums in `want`. If the backup is being written, sets
 * the SHA-256 instead of comparing it. */
static enum kl_rc compare_checksum(const struct kl_backup *b, uint32_t number, int fd, struct kl_backup__entry *want,
    const _Atomic bool *stop, struct kl_err *err) {
    struct kl_backup__entry found = {0};
    struct stat st;
    bool sized = fstat(fd, &st) == 0 && (uint64_t)st.st_size == want->bytes;
    enum kl_rc rc = sized ? hash_file(b, fd, stop, &found, err) : KL_OK;
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot read file %s/%06u of the backup in %s", KL_BACKUP__DATA, number, b->path);
        return rc;
    }
    if (b->partial_fd >= 0) {
        memcpy(want->sha256, found.sha256, KL__SHA_BYTES);
    }
    if (found.bytes == want->bytes && found.checksum == want->checksum &&
        memcmp(found.sha256, want->sha256, KL__SHA_BYTES) == 0) {
        return KL_OK;
    }
    return kl_backup__fail_mismatch(b, number, found.bytes != want->bytes ? "size" : "checksum", err);
}

enum kl_rc kl_backup_open_file(const struct kl_backup *b, uint32_t number, int *ret_fd, struct kl_err *err) {
    char name[KL_BACKUP__NAME_BYTES];
    name_of(number, name);
    *ret_fd = kl_backup__open_regular(b->data_fd, name);
    if (*ret_fd < 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: file %s/%s %s", b->path, KL_BACKUP__DATA, name,
            errno == ENOENT ? "is missing" : strerror(errno));
    }
    return KL_OK;
}

enum kl_rc kl_backup__check_number(const struct kl_backup *b, uint32_t number, struct kl_err *err) {
    if (number == 0 || number > b->n_files) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: its manifest has no file %u", b->path, number);
    }
    return KL_OK;
}

enum kl_rc kl_backup_verify(struct kl_backup *b, uint32_t number, const _Atomic bool *stop, struct kl_err *err) {
    int fd;
    KL_TRY(kl_backup__check_number(b, number, err));
    KL_TRY(kl_backup_open_file(b, number, &fd, err));
    enum kl_rc rc = compare_checksum(b, number, fd, &b->files[number - 1], stop, err);
    close(fd);
    return rc;
}

/* ---- writing ---- */

enum kl_rc kl_backup_reserve(struct kl_backup *b, uint32_t *ret_number, struct kl_err *err) {
    if (b->n_files == KL_BACKUP_FILES_MAX) {
        kl_fail(err, KL_E_TOO_LARGE, "a backup cannot have more than %d files", KL_BACKUP_FILES_MAX);
        kl_err_hint(err, "Back up one namespace at a time, or merge files with STORAGE COMPACT.");
        return KL_E_TOO_LARGE;
    }
    KL_GROW(b->files, b->cap_files, b->n_files + 1);
    b->files[b->n_files++] = (struct kl_backup__entry){0};
    *ret_number = (uint32_t)b->n_files;
    return KL_OK;
}

enum kl_rc kl_backup_finish_file(
    struct kl_backup *b, uint32_t number, uint64_t bytes, uint64_t checksum, struct kl_err *err) {
    struct kl_backup__entry *f = &b->files[number - 1];
    int fd;
    KL_TRY(kl_backup_open_file(b, number, &fd, err));
    enum kl_rc rc = kl_backup__sync(fd, b->path, err);
    if (rc == KL_OK) {
        posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED); /* drop the cached pages, so that the check reads from disk */
        *f = (struct kl_backup__entry){bytes, checksum, true, f->source, false, {0}};
        rc = compare_checksum(b, number, fd, f, NULL, err);
    }
    close(fd);
    return rc;
}

void kl_backup_set_previous(struct kl_backup *b, const struct kl_backup_rules *r, const char *path) {
    struct kl_backup *previous;
    struct kl_err ignored = {0};
    b->records_sources = true;
    if (path == NULL || kl_backup_open(r, path, &previous, &ignored) != KL_OK) {
        return;
    }
    b->previous = previous;
    for (size_t i = 0; i < previous->n_files; i++) {
        kl_map_put(&b->reusable, kl_slice(&previous->files[i].source, sizeof(uint64_t)), &previous->files[i]);
    }
}

/* The checksum alone must not identify a file, because a user could upload one with the XXH3 of another user's file. */
bool kl_backup_reuse_file(struct kl_backup *b, uint32_t number, const char *source, uint64_t bytes, uint64_t checksum) {
    struct kl_backup__entry *f = &b->files[number - 1];
    unsigned char digest[SHA256_DIGEST_LENGTH];
    if (!b->records_sources) {
        return false;
    }
    kl_sha256(kl_slice_str(source), digest);
    memcpy(&f->source, digest, sizeof(f->source));
    const struct kl_backup__entry *old = kl_map_get(&b->reusable, kl_slice(&f->source, sizeof(f->source)));
    if (old == NULL || old->bytes != bytes || old->checksum != checksum ||
        b->previous->is_encrypted != b->is_encrypted) {
        return false;
    }

    uint32_t old_number = (uint32_t)(old - b->previous->files) + 1;
    if (b->copy != NULL) {
        bool copied = b->copy(b, old_number, number, bytes);
        *f = (struct kl_backup__entry){bytes, checksum, copied, f->source, copied, {0}};
        memcpy(f->sha256, old->sha256, KL__SHA_BYTES);
        return copied;
    }

    char from[KL_BACKUP__NAME_BYTES], to[KL_BACKUP__NAME_BYTES];
    struct kl_err ignored = {0};
    name_of(old_number, from);
    name_of(number, to);
    if (linkat(b->previous->data_fd, from, b->data_fd, to, 0) != 0) {
        return false;
    }
    f->is_complete = kl_backup_finish_file(b, number, bytes, checksum, &ignored) == KL_OK;
    if (!f->is_complete) {
        unlinkat(b->data_fd, to, 0);
    }
    return f->is_complete;
}

struct kl_backup_out {
    struct kl_backup *backup;
    uint32_t number;
    int fd;
    uint64_t bytes;
    XXH3_state_t *state;
    struct kl_crypto_key key;
    struct kl_buf plain, block; /* the plaintext of the next block, and space for encrypting it */
    bool has_chunk;             /* the file is indexed */
    uint32_t chunk;
    struct kl_buf chunk_bytes, owner; /* the stored bytes of the current chunk, and the owner of its last record */
    size_t n;
    char buffer[KL_BACKUP__BUFFER_BYTES];
};

enum kl_rc kl_backup_out_new(
    struct kl_backup *b, struct kl_backup_out **ret, uint32_t *ret_number, struct kl_err *err) {
    char name[KL_BACKUP__NAME_BYTES];
    KL_TRY(kl_backup_reserve(b, ret_number, err));
    name_of(*ret_number, name);
    int fd = openat(b->data_fd, name, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0) {
        return kl_backup__io_error("write to", b->path, errno, err);
    }
    struct kl_backup_out *o = kl_xcalloc(1, sizeof(*o));
    o->backup = b;
    o->number = *ret_number;
    o->fd = fd;
    o->key = b->key;
    o->state = XXH3_createState();
    XXH3_64bits_reset(o->state);
    *ret = o;
    return KL_OK;
}

static enum kl_rc write_out(struct kl_backup_out *o, struct kl_slice s, struct kl_err *err) {
    XXH3_64bits_update(o->state, s.ptr, s.len);
    o->bytes += s.len;
    while (s.len > 0) {
        ssize_t n = kl_fault("backup.write") ? (errno = ENOSPC, -1) : write(o->fd, s.ptr, s.len);
        if (n < 0 && errno != EINTR) {
            return kl_backup__io_error("write to", o->backup->path, errno, err);
        }
        s = kl_slice_from(s, n > 0 ? (size_t)n : 0);
    }
    return KL_OK;
}

static enum kl_rc flush_buffer(struct kl_backup_out *o, struct kl_err *err) {
    size_t n = o->n;
    o->n = 0;
    return write_out(o, kl_slice(o->buffer, n), err);
}

/* Appends stored bytes to the file, through its buffer, and to the current chunk. */
static enum kl_rc append_bytes(struct kl_backup_out *o, struct kl_slice s, struct kl_err *err) {
    if (o->has_chunk) {
        kl_buf_slice(&o->chunk_bytes, s);
    }
    if (o->n + s.len > sizeof(o->buffer)) {
        KL_TRY(flush_buffer(o, err));
    }
    if (s.len > sizeof(o->buffer)) {
        return write_out(o, s, err);
    }
    if (s.len > 0) {
        memcpy(o->buffer + o->n, s.ptr, s.len);
        o->n += s.len;
    }
    return KL_OK;
}

static enum kl_rc end_block(struct kl_backup_out *o, struct kl_err *err) {
    kl_buf_clear(&o->block);
    kl__blocks_encode(&o->key, kl_buf_view(&o->plain), &o->block);
    KL_TRY_ALLOC(!o->plain.failed && !o->block.failed, err);
    kl_buf_clear(&o->plain);
    return append_bytes(o, kl_buf_view(&o->block), err);
}

static enum kl_rc append_plaintext(struct kl_backup_out *o, struct kl_slice s, struct kl_err *err) {
    if (!o->backup->is_encrypted) {
        return append_bytes(o, s, err);
    }
    while (o->plain.len + s.len > KL__BLOCK_BYTES) {
        size_t n = KL__BLOCK_BYTES - o->plain.len;
        kl_buf_append(&o->plain, s.ptr, n);
        s = kl_slice_from(s, n);
        KL_TRY(end_block(o, err));
    }
    kl_buf_slice(&o->plain, s);
    return KL_OK;
}

enum kl_rc kl_backup_out_set_key(struct kl_backup_out *o, const struct kl_crypto_key *key, struct kl_err *err) {
    if (key->id.page != o->key.id.page || key->id.slot != o->key.id.slot) {
        KL_TRY(end_block(o, err));
        o->key = *key;
    }
    return KL_OK;
}

/* Ends the current block, and the current chunk if the file is indexed. */
static enum kl_rc end_chunk(struct kl_backup_out *o, struct kl_err *err) {
    KL_TRY(end_block(o, err));
    if (o->has_chunk) {
        KL_TRY_ALLOC(!o->chunk_bytes.failed, err);
        kl_backup__chunk_end(o->backup, o->chunk, kl_buf_view(&o->chunk_bytes));
        kl_buf_clear(&o->chunk_bytes);
    }
    return KL_OK;
}

enum kl_rc kl_backup__out_next_chunk(struct kl_backup_out *o, uint32_t *ret_chunk, struct kl_err *err) {
    KL_ASSERT(o->has_chunk || o->bytes + o->n + o->plain.len == 0);
    KL_TRY(end_chunk(o, err));
    o->has_chunk = true;
    *ret_chunk = o->chunk = kl_backup__chunk_begin(o->backup, o->number);
    return KL_OK;
}

enum kl_rc kl_backup_out_set_owner(
    struct kl_backup_out *o, struct kl_slice owner, bool *ret_is_first, struct kl_err *err) {
    const bool has_space = o->has_chunk && o->chunk_bytes.len + o->plain.len < KL_BACKUP__CHUNK_BYTES;
    *ret_is_first = o->backup->index != NULL && !(has_space && kl_slice_eq(owner, kl_buf_view(&o->owner)));
    if (!*ret_is_first) {
        return KL_OK;
    }
    const bool is_selectable = !kl_slice_eq(owner, KL_BACKUP_OWNER_NONE);
    if (!has_space || !is_selectable || kl_slice_eq(kl_buf_view(&o->owner), KL_BACKUP_OWNER_NONE)) {
        KL_TRY(kl_backup__out_next_chunk(o, &(uint32_t){0}, err));
    }
    if (is_selectable) {
        kl_backup__chunk_add_owner(o->backup, o->chunk, owner);
    }
    kl_buf_clear(&o->owner);
    kl_buf_slice(&o->owner, owner);
    return o->owner.failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_backup_put(struct kl_backup_out *o, struct kl_slice record, struct kl_err *err) {
    uint32_t len = (uint32_t)record.len;
    if (record.len > KL_BACKUP_RECORD_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "backup record exceeds the limit of %u MiB", KL_BACKUP_RECORD_MAX >> 20);
    }
    KL_TRY(append_plaintext(o, kl_slice((const char *)&len, KL_BACKUP__LENGTH_BYTES), err));
    return append_plaintext(o, record, err);
}

void kl_backup_out_abort(struct kl_backup_out *o) {
    if (o != NULL) {
        close(o->fd);
        XXH3_freeState(o->state);
        kl_buf_deinit(&o->plain);
        kl_buf_deinit(&o->block);
        kl_buf_deinit(&o->chunk_bytes);
        kl_buf_deinit(&o->owner);
        explicit_bzero(&o->key, sizeof(o->key));
        free(o);
    }
}

enum kl_rc kl_backup_out_end(struct kl_backup_out *o, struct kl_err *err) {
    enum kl_rc rc = end_chunk(o, err);
    if (rc == KL_OK) {
        rc = flush_buffer(o, err);
    }
    if (rc == KL_OK) {
        rc = kl_backup_finish_file(o->backup, o->number, o->bytes, XXH3_64bits_digest(o->state), err);
    }
    kl_backup_out_abort(o);
    return rc;
}

/* ---- the seal ---- */

void kl_backup_encrypt(struct kl_backup *b, const struct kl_crypto_key *key) {
    KL_ASSERT(b->n_files == 0);
    b->is_encrypted = true;
    b->key = *key;
}

enum kl_rc kl_backup__write_seal(struct kl_backup *b, const struct kl_backup_info *info, struct kl_err *err) {
    kl_secret struct kl_buf text = {.limit = KL_BACKUP__MANIFEST_MAX}, seal = {.limit = KL_BACKUP__MANIFEST_MAX};
    struct kl_backup_out *out = NULL;
    kl_backup__manifest_encode(b, info, &text);
    kl__seal_encode(&b->key, &text, &seal);
    if (seal.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the backup manifest is too large");
    }

    KL_TRY(kl_backup_out_new(b, &out, &(uint32_t){0}, err));
    KL_ASSERT(out != NULL);
    enum kl_rc rc = append_bytes(out, kl_buf_view(&seal), err);
    if (rc != KL_OK) {
        kl_backup_out_abort(out);
        return rc;
    }
    return kl_backup_out_end(out, err);
}

enum kl_rc kl_backup_unlock(struct kl_backup *b, struct kl__backup_keys *keys, struct kl_err *err) {
    kl_secret struct kl_buf text = {.limit = KL_BACKUP__MANIFEST_MAX}, seal = {.limit = KL_BACKUP__MANIFEST_MAX};
    char path[KL_BACKUP_FILE_PATH_BYTES];
    int fd;
    KL_TRY(kl__backup_keys_get(keys, b->key.id, &b->key, err));
    KL_TRY(kl_backup_open_file(b, (uint32_t)b->n_files, &fd, err));
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    enum kl_rc rc = kl_file_read(path, KL_BACKUP__MANIFEST_MAX, &seal, err);
    close(fd);
    KL_TRY(rc);

    if (!kl__seal_decode(&b->key, kl_buf_view(&seal), &text)) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: its last file is not authentic", b->path);
    }
    b->keys = keys;
    b->info = (struct kl_backup_info){0};
    return kl_backup__manifest_decode(b, kl_buf_view(&text), err);
}
