/* See spool.h. A row is stored as its length (a size_t), and then for each value a NULL flag and kl_val_encode. */
#include "request/spool.h"
#include "os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define ROW_BYTES ((size_t)1 << 30)
#define BLOCK_BYTES ((size_t)256 << 10) /* size of a read, and minimum size of a write */

static enum kl_rc fail_file(struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC, "could not use a temporary file for the rows of the query: %s", strerror(errno));
}

static enum kl_rc fail_row(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "a row of the query is too large");
}

static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

/* Moves the buffered rows to the file. Fails if the file has become larger than the free space, so that it never takes
 * more than half of what was free. */
static enum kl_rc flush_rows(struct kl__spool *s, struct kl_err *err) {
    struct statvfs disk;
    if (fstatvfs(s->writer.fd, &disk) == 0 && disk.f_bavail * disk.f_frsize < s->size) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "the rows of the query need more than half of the free disk space; split the statement");
    }
    if (!kl_crypto_write(&s->writer, kl_buf_view(&s->buffer))) {
        return fail_file(err);
    }
    kl_buf_clear(&s->buffer);
    return KL_OK;
}

/* Appends one row, preceded by its length. */
static enum kl_rc write_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(sink, struct kl__spool, sink);
    size_t start = s->buffer.len;
    kl_buf_append(&s->buffer, &(size_t){0}, sizeof(size_t));
    for (size_t i = 0; i < s->n_cols; i++) {
        kl_buf_u8(&s->buffer, vals[i].null);
        if (!vals[i].null) {
            kl_val_encode(&vals[i], s->types[i], &s->buffer);
        }
    }
    if (s->buffer.failed) {
        return fail_row(err);
    }

    size_t bytes = s->buffer.len - start;
    if (bytes > *s->options.free_bytes) {
        kl_fail(err, KL_E_TOO_LARGE, "the temporary rows of the statement exceed execution.temp_rows_bytes");
        kl_err_hint(err, "Select fewer rows or columns, or raise the setting.");
        return KL_E_TOO_LARGE;
    }
    *s->options.free_bytes -= bytes;
    s->size += bytes;
    memcpy(s->buffer.data + start, &(size_t){bytes - sizeof(size_t)}, sizeof(size_t));
    return s->buffer.len < BLOCK_BYTES ? KL_OK : flush_rows(s, err);
}

static void end_rows(struct kl_sink *sink, uint64_t n_rows) {}

/* Positions the source before the first row. The first call completes the file. */
static enum kl_rc rewind_rows(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    if (s->reader == NULL) {
        KL_TRY(flush_rows(s, err));
        if (!kl_crypto_writer_finish(&s->writer)) {
            return fail_file(err);
        }
        int fd = s->writer.fd;
        s->writer.fd = -1;
        KL_TRY(kl_crypto_reader_new(fd, s->options.encrypts ? &s->key : NULL, KL_CRYPTO_OBJECT, &s->reader, err));
    }
    if (s->read_offset > s->buffer.len) { /* the buffer no longer holds the start of the file */
        kl_buf_clear(&s->buffer);
        s->read_offset = 0;
    }
    s->consumed = 0;
    return KL_OK;
}

/* Returns the next n bytes of the file, which are valid until the next call, or KL_E_END after the last byte. */
static enum kl_rc read_bytes(struct kl__spool *s, size_t n, struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf *b = &s->buffer;
    while (b->len - s->consumed < n) {
        const struct kl_crypto_range range = {s->read_offset, KL_MIN(BLOCK_BYTES, s->size - s->read_offset)};
        size_t bytes;
        if (range.length == 0) {
            return KL_E_END;
        }
        if (s->consumed > 0) {
            b->len -= s->consumed;
            memmove(b->data, b->data + s->consumed, b->len);
            s->consumed = 0;
        }
        if (!kl_buf_reserve(b, range.length)) {
            return fail_row(err);
        }
        KL_TRY(kl_crypto_read_at(s->reader, range, b->data + b->len, &bytes, err));
        if (bytes != range.length) {
            return kl_fail(err, KL_E_IO, "the temporary file for the rows of the query is truncated");
        }
        b->len += bytes;
        s->read_offset += bytes;
    }
    *ret = kl_slice(b->data + s->consumed, n);
    s->consumed += n;
    return KL_OK;
}

/* Decodes the next row, whose values point into the buffer. */
static enum kl_rc read_row(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    struct kl_slice bytes = KL_S("");
    if (s->reader == NULL) {
        KL_TRY(rewind_rows(source, NULL, err));
    }
    KL_TRY(read_bytes(s, sizeof(size_t), &bytes, err));
    size_t len = 0;
    memcpy(&len, bytes.ptr, bytes.len);
    KL_TRY(read_bytes(s, len, &bytes, err));

    struct kl_reader r;
    kl_reader_init(&r, bytes);
    for (size_t i = 0; i < s->n_cols; i++) {
        row[i] = kl_val_null(s->types[i].id);
        if (kl_read_u8(&r) == 0 && !kl_val_decode(&r, s->types[i], &row[i])) {
            return kl_fail(err, KL_E_TYPE, "a value is not valid for type %s", kl_type_ops(s->types[i].id)->name);
        }
    }
    return KL_OK;
}

static void free_spool(struct kl_source *source) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    *s->options.free_bytes += s->size;
    if (s->writer.fd >= 0) {
        close(s->writer.fd);
    }
    kl_crypto_writer_deinit(&s->writer);
    kl_crypto_reader_free(s->reader);
    explicit_bzero(&s->key, sizeof(s->key));
    kl_buf_deinit(&s->buffer);
    free(s);
}

enum kl_rc kl__spool_new(const struct kl__spool_options *options, const struct kl_sink_col *cols, size_t n,
    struct kl__spool **ret, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/rows-%016llx", options->dir, (unsigned long long)kl_random_u64());
    int fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return fail_file(err);
    }
    unlink(path);

    struct kl__spool *s = kl_xcalloc(1, sizeof(*s) + n * sizeof(*s->types));
    s->sink = (struct kl_sink){begin_rows, write_row, end_rows, NULL};
    s->source = (struct kl_source){.next = read_row, .close = free_spool, .n_first = n, .rescan = rewind_rows};
    s->options = *options;
    if (options->encrypts) {
        kl_crypto_key_generate(&s->key);
    }
    kl_crypto_writer_init(&s->writer, fd, options->encrypts ? &s->key : NULL);
    s->buffer = (struct kl_buf){.limit = ROW_BYTES, .charge = options->charge};
    for (; s->n_cols < n; s->n_cols++) {
        s->types[s->n_cols] = cols[s->n_cols].type;
    }
    *ret = s;
    return KL_OK;
}
