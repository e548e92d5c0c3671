#include "crypto/file.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define STEP_BYTES ((size_t)256 << 10)
#define BUFFER_MAX (2 * KL_CRYPTO_FRAME_MAX)

/* A position in an encrypted log. */
struct frames {
    uint64_t offset;      /* start of the next frame in the file */
    struct kl_buf buffer; /* bytes that were read ahead */
    struct kl_slice rest; /* the part of `buffer` from `offset` on */
};
struct kl_crypto_reader {
    int fd;
    bool decrypts, has_frames;
    struct kl_cipher cipher;
    uint64_t size;  /* bytes of plaintext when the file was opened, unless has_frames is set */
    uint64_t limit; /* offset in the file at which reads stop */
    /* The state of kl_crypto_read. */
    uint64_t position; /* offset in the plaintext, or number of the next frame */
    struct frames frames;
    struct kl_buf plain;
    size_t plain_used;
};

/* ---- random access ---- */

static enum kl_rc read_raw(
    const struct kl_crypto_reader *r, struct kl_crypto_range range, char *out, size_t *ret_bytes, struct kl_err *err) {
    size_t done = 0;
    range.length = KL_MIN(range.length, r->limit - KL_MIN(r->limit, range.offset));
    for (ssize_t n = 1; n > 0 && done < range.length; done += (size_t)n) {
        n = TEMP_FAILURE_RETRY(pread(r->fd, out + done, range.length - done, (off_t)(range.offset + done)));
        if (n < 0) {
            return kl_fail(err, KL_E_IO, "%s", strerror(errno));
        }
    }
    *ret_bytes = done;
    return KL_OK;
}

/* Replaces the contents of `out` with a range of the file. */
static enum kl_rc load_raw(
    const struct kl_crypto_reader *r, struct kl_crypto_range range, struct kl_buf *out, struct kl_err *err) {
    kl_buf_clear(out);
    KL_TRY_ALLOC(kl_buf_reserve(out, range.length), err);
    return read_raw(r, range, out->data, &out->len, err);
}

/* Sets r->size and, if there is a key, r->cipher. */
static enum kl_rc read_header(
    struct kl_crypto_reader *r, const struct kl_crypto_key *key, enum kl_crypto_form form, struct kl_err *err) {
    char header[KL_CRYPTO_HEADER_BYTES];
    size_t n = 0;
    struct stat st;
    if (fstat(r->fd, &st) != 0) {
        return kl_fail(err, KL_E_IO, "%s", strerror(errno));
    }
    r->size = (uint64_t)st.st_size;
    if (key == NULL) {
        return KL_OK;
    }
    KL_TRY(read_raw(r, (struct kl_crypto_range){0, sizeof(header)}, header, &n, err));
    KL_TRY(kl_cipher_open(&r->cipher, key, form, kl_slice(header, n), err));
    return r->has_frames ? KL_OK : kl_crypto_plain_size(form, r->size, &r->size, err);
}

enum kl_rc kl_crypto_reader_new(int fd, const struct kl_crypto_key *key, enum kl_crypto_form form,
    struct kl_crypto_reader **ret, struct kl_err *err) {
    struct kl_crypto_reader *r = kl_xmalloc(sizeof(*r));
    *r = (struct kl_crypto_reader){.fd = fd,
        .limit = UINT64_MAX,
        .decrypts = key != NULL,
        .has_frames = key != NULL && form == KL_CRYPTO_LOG,
        .frames = {.offset = KL_CRYPTO_HEADER_BYTES, .buffer.limit = BUFFER_MAX},
        .plain.limit = BUFFER_MAX};
    enum kl_rc rc = read_header(r, key, form, err);
    if (rc != KL_OK) {
        kl_crypto_reader_free(r);
        return rc;
    }
    *ret = r;
    return KL_OK;
}

void kl_crypto_reader_free(struct kl_crypto_reader *r) {
    if (r != NULL) {
        close(r->fd);
        kl_cipher_deinit(&r->cipher);
        kl_buf_deinit(&r->frames.buffer);
        kl_buf_deinit(&r->plain);
        free(r);
    }
}

const struct kl_crypto_header *kl_crypto_reader_header(const struct kl_crypto_reader *r) { return &r->cipher.header; }

void kl_crypto_reader_set_limit(struct kl_crypto_reader *r, uint64_t stored_bytes) { r->limit = stored_bytes; }

uint64_t kl_crypto_reader_offset(const struct kl_crypto_reader *r) { return r->frames.offset; }

enum kl_rc kl_crypto_read_at(
    const struct kl_crypto_reader *r, struct kl_crypto_range range, char *out, size_t *ret_bytes, struct kl_err *err) {
    if (!r->decrypts) {
        return read_raw(r, range, out, ret_bytes, err);
    }
    range.offset = KL_MIN(range.offset, r->size);
    range.length = KL_MIN(range.length, r->size - range.offset);
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf chunks = {.limit = BUFFER_MAX};
    KL_TRY(load_raw(r, kl_crypto_locate(r->cipher.header.form, r->size, range), &chunks, err));
    KL_TRY(kl_cipher_decrypt_range(&r->cipher, r->size, range, kl_buf_view(&chunks), out, err));
    *ret_bytes = range.length;
    return KL_OK;
}

/* ---- sequential access ---- */

/* Makes f->rest start with a whole frame, and gets its size. Returns KL_E_END if the file has none. */
static enum kl_rc find_frame(
    const struct kl_crypto_reader *r, struct frames *f, size_t *ret_bytes, struct kl_err *err) {
    for (;;) {
        size_t size = 0, had = f->rest.len;
        enum kl_rc rc = kl_crypto_frame_size(f->rest, &size, err);
        if (rc != KL_E_END && size <= had) {
            *ret_bytes = size;
            return rc;
        }
        rc = load_raw(r, (struct kl_crypto_range){f->offset, KL_MAX(size, STEP_BYTES)}, &f->buffer, err);
        f->rest = kl_buf_view(&f->buffer);
        KL_TRY(rc);
        if (f->rest.len <= had) {
            return KL_E_END;
        }
    }
}

enum kl_rc kl_crypto_reader_size(const struct kl_crypto_reader *r, uint64_t *ret_bytes, struct kl_err *err) {
    struct frames f = {.offset = KL_CRYPTO_HEADER_BYTES, .buffer.limit = BUFFER_MAX};
    enum kl_rc rc = KL_E_END;
    *ret_bytes = r->has_frames ? 0 : KL_MIN(r->size, r->limit);
    for (size_t size; r->has_frames && (rc = find_frame(r, &f, &size, err)) == KL_OK; f.offset += size) {
        f.rest = kl_slice_from(f.rest, size);
        *ret_bytes += size - KL_CRYPTO_FRAME_OVERHEAD;
    }
    kl_buf_deinit(&f.buffer);
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc decrypt_next_frame(struct kl_crypto_reader *r, struct kl_err *err) {
    size_t size;
    KL_TRY(find_frame(r, &r->frames, &size, err));
    kl_buf_clear(&r->plain);
    r->plain_used = 0;
    KL_TRY(kl_cipher_decrypt_frame(&r->cipher, r->position, &r->frames.rest, &r->plain, err));
    r->position++;
    r->frames.offset += size;
    return KL_OK;
}

enum kl_rc kl_crypto_read(struct kl_crypto_reader *r, size_t bytes, char *out, size_t *ret_bytes, struct kl_err *err) {
    if (!r->has_frames) {
        KL_TRY(kl_crypto_read_at(r, (struct kl_crypto_range){r->position, bytes}, out, ret_bytes, err));
        r->position += *ret_bytes;
        return KL_OK;
    }
    size_t done = 0;
    while (done < bytes) {
        enum kl_rc rc = r->plain_used < r->plain.len ? KL_OK : decrypt_next_frame(r, err);
        if (rc == KL_E_END) {
            break;
        }
        KL_TRY(rc);
        size_t n = KL_MIN(bytes - done, r->plain.len - r->plain_used);
        memcpy(out + done, r->plain.data + r->plain_used, n);
        r->plain_used += n;
        done += n;
    }
    *ret_bytes = done;
    return KL_OK;
}

/* ---- writing ---- */

void kl_crypto_writer_init(struct kl_crypto_writer *w, int fd, const struct kl_crypto_key *key) {
    *w = (struct kl_crypto_writer){.fd = fd, .encrypts = key != NULL};
    if (key != NULL) {
        kl_encryptor_init(&w->encryptor, key, KL_CRYPTO_OBJECT, &w->output);
    }
}

static bool write_raw(int fd, struct kl_slice bytes) {
    while (bytes.len > 0) {
        ssize_t n = TEMP_FAILURE_RETRY(write(fd, bytes.ptr, bytes.len));
        if (n < 0) {
            return false;
        }
        bytes = kl_slice_from(bytes, (size_t)n);
    }
    return true;
}

static bool write_output(struct kl_crypto_writer *w) {
    errno = ENOMEM;
    bool ok = !w->output.failed && write_raw(w->fd, kl_buf_view(&w->output));
    kl_buf_clear(&w->output);
    return ok;
}

bool kl_crypto_write(struct kl_crypto_writer *w, struct kl_slice plain) {
    if (!w->encrypts) {
        return write_raw(w->fd, plain);
    }
    bool ok = true;
    for (size_t at = 0; ok && at < plain.len; at += STEP_BYTES) {
        kl_encryptor_write(&w->encryptor, kl_slice_head(kl_slice_from(plain, at), STEP_BYTES), &w->output);
        ok = write_output(w);
    }
    return ok;
}

bool kl_crypto_writer_finish(struct kl_crypto_writer *w) {
    if (w->encrypts) {
        kl_encryptor_finish(&w->encryptor, &w->output);
    }
    return write_output(w);
}

void kl_crypto_writer_deinit(struct kl_crypto_writer *w) {
    kl_encryptor_deinit(&w->encryptor);
    kl_buf_deinit(&w->output);
}
