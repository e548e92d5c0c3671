/* Reads the records of a backup's file, from the data directory or from a stream, and verifies its checksums. If
 * chunks are selected (index.h), it reads only those. */
#include "admin/backup/directory_internal.h"
#include "crypto/object.h"

#include <errno.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define RANGE_BYTES ((size_t)8 << 20) /* size of a request for a file that is streamed */

struct kl_backup_in {
    struct kl_backup *backup;
    uint32_t number;
    int fd; /* -1 if the file is streamed */
    /* the last range of a streamed file, or the last selected chunks, of which `range_at` bytes have been read */
    struct kl_buf range;
    size_t range_at;
    const struct kl_backup__selection *selection; /* NULL if the whole file is read */
    size_t next_chunk;
    uint64_t left; /* number of bytes still to be read, according to the manifest or the index */
    XXH3_state_t *state;
    struct kl_buf buffer; /* read buffer; the bytes from `at` on have not been returned yet */
    size_t at;
    EVP_MD_CTX *sha; /* NULL unless the whole file of an encrypted backup is read */
    struct kl_buf block;
};

enum kl_rc kl_backup_in_new(struct kl_backup *b, uint32_t number, struct kl_backup_in **ret, struct kl_err *err) {
    int fd = -1;
    KL_TRY(kl_backup__check_number(b, number, err));
    if (b->stream.read == NULL) {
        KL_TRY(kl_backup_open_file(b, number, &fd, err));
    } else {
        (void)!kl_backup_open_file(b, number, &fd, &(struct kl_err){0}); /* it exists only if it was downloaded */
    }
    struct kl_backup_in *in = kl_xcalloc(1, sizeof(*in));
    in->backup = b;
    in->number = number;
    in->fd = fd;
    in->selection = kl_backup__selection_of(b, number);
    in->left = in->selection == NULL ? b->files[number - 1].bytes : 0;
    for (size_t i = 0; in->selection != NULL && i < in->selection->n; i++) {
        in->left += in->selection->chunks[i].bytes;
    }
    in->state = XXH3_createState();
    XXH3_64bits_reset(in->state);
    kl_buf_init(&in->buffer, KL_BACKUP_RECORD_MAX + 2 * KL__BLOCK_BYTES);
    KL_ASSERT(!b->is_encrypted || b->keys != NULL);
    in->sha = in->selection == NULL ? kl_backup__sha_new(b) : NULL;
    *ret = in;
    return KL_OK;
}

static enum kl_rc fail_corrupt(const struct kl_backup_in *in, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: file %s/%06u has changed since it was written",
        in->backup->path, KL_BACKUP__DATA, in->number);
}

/* Replaces in->range with a range of the file, which is shorter if the file ends early. */
static enum kl_rc read_range(struct kl_backup_in *in, uint64_t offset, size_t length, struct kl_err *err) {
    const struct kl_backup *b = in->backup;
    kl_buf_clear(&in->range);
    in->range_at = 0;
    if (in->fd < 0) {
        return b->stream.read(&b->stream, in->number, offset, length, &in->range, err);
    }

    struct stat st;
    if (fstat(in->fd, &st) != 0 || (uint64_t)st.st_size != b->files[in->number - 1].bytes) {
        return kl_backup__fail_mismatch(b, in->number, "size", err);
    }
    KL_TRY_ALLOC(kl_buf_reserve(&in->range, length), err);
    for (ssize_t got = 1; got > 0 && in->range.len < length; in->range.len += (size_t)got) {
        const size_t at = in->range.len;
        got = TEMP_FAILURE_RETRY(pread(in->fd, in->range.data + at, length - at, (off_t)(offset + at)));
        if (got < 0) {
            return kl_backup__io_error("read", b->path, errno, err);
        }
    }
    return KL_OK;
}

/* Reads the next selected chunks into in->range, as many as are adjacent and fit a request, and verifies them. */
static enum kl_rc read_chunks(struct kl_backup_in *in, struct kl_err *err) {
    const struct kl_backup__chunk *chunks = in->selection->chunks;
    while (chunks[in->next_chunk].bytes == 0) { /* in->left is not 0, so a later chunk has bytes */
        in->next_chunk++;
    }
    const uint64_t offset = chunks[in->next_chunk].offset;
    size_t end = in->next_chunk, length = 0;
    while (end < in->selection->n && chunks[end].offset == offset + length && length < RANGE_BYTES) {
        length += chunks[end++].bytes;
    }
    KL_TRY(read_range(in, offset, length, err));
    if (in->range.len != length) {
        return kl_backup__fail_mismatch(in->backup, in->number, "size", err);
    }

    for (; in->next_chunk < end; in->next_chunk++) {
        const struct kl_backup__chunk *chunk = &chunks[in->next_chunk];
        uint8_t digest[KL__SHA_BYTES];
        kl_backup__chunk_digest(in->backup, kl_slice(in->range.data + (chunk->offset - offset), chunk->bytes), digest);
        if (memcmp(digest, chunk->digest, sizeof(digest)) != 0) {
            return kl_backup__fail_mismatch(in->backup, in->number, "checksum", err);
        }
    }
    return KL_OK;
}

/* Reads up to `n` bytes, and advances in->left. *ret is 0 if the file ends early. */
static enum kl_rc read_some(struct kl_backup_in *in, char *out, size_t n, size_t *ret, struct kl_err *err) {
    const struct kl_backup *b = in->backup;
    if (in->fd >= 0 && in->selection == NULL) {
        ssize_t got = TEMP_FAILURE_RETRY(read(in->fd, out, n));
        *ret = got > 0 ? (size_t)got : 0;
        in->left -= *ret;
        return got >= 0 ? KL_OK : kl_backup__io_error("read", b->path, errno, err);
    }

    if (in->range_at == in->range.len) {
        const uint64_t offset = b->files[in->number - 1].bytes - in->left;
        KL_TRY(
            in->selection != NULL ? read_chunks(in, err) : read_range(in, offset, KL_MIN(in->left, RANGE_BYTES), err));
    }
    *ret = KL_MIN(n, in->range.len - in->range_at);
    if (*ret > 0) {
        memcpy(out, in->range.data + in->range_at, *ret);
    }
    in->range_at += *ret;
    in->left -= *ret;
    return KL_OK;
}

/* Appends the next `n` bytes of the file, and adds them to the hashes. */
static enum kl_rc read_bytes(struct kl_backup_in *in, size_t n, struct kl_buf *out, struct kl_err *err) {
    if (n > in->left) {
        return fail_corrupt(in, err);
    }
    KL_TRY_ALLOC(kl_buf_reserve(out, n), err);
    for (size_t end = out->len + n; out->len < end;) {
        size_t got;
        KL_TRY(read_some(in, out->data + out->len, end - out->len, &got, err));
        if (got == 0) {
            return fail_corrupt(in, err);
        }
        XXH3_64bits_update(in->state, out->data + out->len, got);
        if (in->sha != NULL) {
            EVP_DigestUpdate(in->sha, out->data + out->len, got);
        }
        out->len += got;
    }
    return KL_OK;
}

static enum kl_rc read_block(struct kl_backup_in *in, struct kl_err *err) {
    uint32_t len;
    kl_buf_clear(&in->block);
    KL_TRY(read_bytes(in, KL_BACKUP__LENGTH_BYTES, &in->block, err));
    memcpy(&len, in->block.data, KL_BACKUP__LENGTH_BYTES);
    if (len > kl_crypto_object_size(KL__BLOCK_BYTES)) {
        return fail_corrupt(in, err);
    }
    kl_buf_clear(&in->block);
    KL_TRY(read_bytes(in, len, &in->block, err));
    enum kl_rc rc = kl__block_decrypt(in->backup->keys, kl_buf_view(&in->block), &in->buffer, err);
    return rc == KL_E_CORRUPT ? fail_corrupt(in, err) : rc;
}

/* Reads until the buffer has `n` unconsumed bytes, or until the end of the file. */
static enum kl_rc fill_buffer(struct kl_backup_in *in, size_t n, struct kl_err *err) {
    struct kl_buf *b = &in->buffer;
    if (b->len - in->at >= n) {
        return KL_OK;
    }
    if (in->at > 0) {
        memmove(b->data, b->data + in->at, b->len - in->at);
    }
    b->len -= in->at;
    in->at = 0;
    while (b->len < n && in->left > 0) {
        if (in->backup->is_encrypted) {
            KL_TRY(read_block(in, err));
        } else {
            KL_TRY(read_bytes(in, KL_MIN((uint64_t)KL_BACKUP__BUFFER_BYTES, in->left), b, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_backup_next(struct kl_backup_in *in, struct kl_slice *ret, struct kl_err *err) {
    uint32_t len;
    KL_TRY(fill_buffer(in, KL_BACKUP__LENGTH_BYTES, err));
    if (in->buffer.len == in->at) {
        const struct kl_backup__entry *want = &in->backup->files[in->number - 1];
        uint8_t sha[KL__SHA_BYTES] = {0};
        if (in->sha != NULL) {
            EVP_DigestFinal_ex(in->sha, sha, NULL);
        }
        bool matches = XXH3_64bits_digest(in->state) == want->checksum && memcmp(sha, want->sha256, sizeof(sha)) == 0;
        return matches || in->selection != NULL ? KL_E_END : fail_corrupt(in, err);
    }
    if (in->buffer.len - in->at < KL_BACKUP__LENGTH_BYTES) {
        return fail_corrupt(in, err);
    }
    memcpy(&len, in->buffer.data + in->at, KL_BACKUP__LENGTH_BYTES);
    if (len > KL_BACKUP_RECORD_MAX) {
        return fail_corrupt(in, err);
    }
    KL_TRY(fill_buffer(in, KL_BACKUP__LENGTH_BYTES + (size_t)len, err));
    if (in->buffer.len - in->at < KL_BACKUP__LENGTH_BYTES + (size_t)len) {
        return fail_corrupt(in, err);
    }
    *ret = kl_slice(in->buffer.data + in->at + KL_BACKUP__LENGTH_BYTES, len);
    in->at += KL_BACKUP__LENGTH_BYTES + (size_t)len;
    return KL_OK;
}

void kl_backup_in_free(struct kl_backup_in *in) {
    if (in != NULL) {
        if (in->fd >= 0) {
            close(in->fd);
        }
        XXH3_freeState(in->state);
        kl_buf_deinit(&in->range);
        kl_buf_deinit(&in->buffer);
        kl_buf_deinit(&in->block);
        EVP_MD_CTX_free(in->sha);
        free(in);
    }
}
