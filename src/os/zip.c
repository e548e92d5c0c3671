/* Writes a zip archive sequentially, according to PKWARE's APPNOTE 6.3.3.
 *
 *   entry       local header, name, 20 bytes of extra field, content
 *   directory   a copy of each entry's header with its offset, followed by the directory's own offset
 *
 * The size of an entry is known only after it has been written, so its header is written twice. Sizes of 4 GiB and more
 * are stored in the extra field (ZIP64). For smaller entries, the extra field is padding that readers skip.
 *
 * A stream has a data descriptor after each entry instead. All of its entries use deflate, if necessary at level 0,
 * because sequential readers could not find their ends otherwise. */
#include "os/writeback.h"
#include "os/zip_stream.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <zlib.h>

#define CHUNK ((size_t)64 << 10)
#define EXTRA_BYTES 20
#define ENTRIES_MAX 65534u
#define NAME_MAX_BYTES 1024
#define LIMIT32 UINT32_MAX
#define FLAG_DESCRIPTOR 0x0008
#define FLAG_UTF8 0x0800
#define EXTRA_ZIP64 0x0001
#define EXTRA_PADDING 0xa220 /* ID of the "growth hint" extra field */
#define PADDING_MARK 0xa028

struct entry {
    uint64_t at, size, packed;
    uint32_t crc;
    bool deflate;
    char *name;
};
struct kl_zip {
    char *path, *comment;
    int fd;
    kl_zip_output *output; /* replaces the file, unless it is NULL */
    void *ctx;
    uint64_t at, big; /* current end of the file, and the size from which ZIP64 is used */
    uint16_t date, time;
    struct entry *entries;
    size_t n, cap;
    z_stream deflate; /* zlib stream of the current entry, if it is compressed */
    bool open;
    unsigned char out[CHUNK];
};

/* ---- file output ---- */

static enum kl_rc io_failed(const struct kl_zip *z, struct kl_err *err) {
    return kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", z->path, strerror(errno));
}

/* Writes bytes at an offset, which for a stream must be its end. */
static enum kl_rc put_at(struct kl_zip *z, uint64_t at, const void *bytes, size_t n, struct kl_err *err) {
    if (z->output != NULL) {
        KL_ASSERT(at == z->at);
        return z->output(z->ctx, kl_slice(bytes, n), err);
    }
    for (size_t done = 0; done < n;) {
        ssize_t wrote = kl_fault("os.zip.write")
                            ? (errno = ENOSPC, -1)
                            : pwrite(z->fd, (const char *)bytes + done, n - done, (off_t)(at + done));
        if (wrote < 0 && errno != EINTR) {
            return io_failed(z, err);
        }
        done += wrote > 0 ? (size_t)wrote : 0;
    }
    return KL_OK;
}

static enum kl_rc put(struct kl_zip *z, const void *bytes, size_t n, struct kl_err *err) {
    KL_TRY(put_at(z, z->at, bytes, n, err));
    z->at += n;
    return KL_OK;
}

struct kl_zip *kl_zip_new_stream(const struct kl_zip_options *o, kl_zip_output *output, void *ctx) {
    struct kl_zip *z = kl_xcalloc(1, sizeof *z);
    time_t s = (time_t)(o->now_us / 1000000);
    struct tm t;
    gmtime_r(&s, &t);
    z->date = (uint16_t)((t.tm_year - 80) << 9 | (t.tm_mon + 1) << 5 | t.tm_mday);
    z->time = (uint16_t)(t.tm_hour << 11 | t.tm_min << 5 | t.tm_sec / 2);
    z->big = o->zip64_from ? o->zip64_from : LIMIT32;
    z->fd = -1;
    z->output = output;
    z->ctx = ctx;
    return z;
}

enum kl_rc kl_zip_new(const char *path, const struct kl_zip_options *o, struct kl_zip **ret, struct kl_err *err) {
    struct kl_zip *z = kl_zip_new_stream(o, NULL, NULL);
    z->path = kl_xstrdup(path);
    z->fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (z->fd < 0) {
        enum kl_rc rc = io_failed(z, err);
        kl_zip_free(z);
        return rc;
    }
    *ret = z;
    return KL_OK;
}

void kl_zip_free(struct kl_zip *z) {
    if (!z) {
        return;
    }
    if (z->open && z->entries[z->n - 1].deflate) {
        deflateEnd(&z->deflate);
    }
    for (size_t i = 0; i < z->n; i++) {
        free(z->entries[i].name);
    }
    if (z->fd >= 0) {
        close(z->fd);
    }
    free(z->entries);
    free(z->path);
    free(z->comment);
    free(z);
}

/* ---- headers ---- */

static bool is_big(const struct kl_zip *z, const struct entry *e) { return e->size >= z->big || e->packed >= z->big; }

/* Appends the fields that the local and central headers share, from the required version to the name length. */
static void put_common_fields(const struct kl_zip *z, const struct entry *e, struct kl_buf *b) {
    bool big = is_big(z, e);
    kl_buf_le16(b, big ? 45 : 20);
    kl_buf_le16(b, FLAG_UTF8 | (z->output != NULL ? FLAG_DESCRIPTOR : 0));
    kl_buf_le16(b, e->deflate ? Z_DEFLATED : 0);
    kl_buf_le16(b, z->time);
    kl_buf_le16(b, z->date);
    kl_buf_le32(b, e->crc);
    kl_buf_le32(b, big ? LIMIT32 : (uint32_t)e->packed);
    kl_buf_le32(b, big ? LIMIT32 : (uint32_t)e->size);
    kl_buf_le16(b, (uint16_t)strlen(e->name));
}

/* Writes or rewrites the local header of an entry at the entry's offset. */
static enum kl_rc put_local(struct kl_zip *z, const struct entry *e, struct kl_err *err) {
    struct kl_buf b = {0};
    bool big = is_big(z, e);
    kl_buf_le32(&b, 0x04034b50);
    put_common_fields(z, e, &b);
    kl_buf_le16(&b, EXTRA_BYTES);
    kl_buf_puts(&b, e->name);
    kl_buf_le16(&b, big ? EXTRA_ZIP64 : EXTRA_PADDING);
    kl_buf_le16(&b, EXTRA_BYTES - 4);
    kl_buf_le64(&b, big ? e->size : PADDING_MARK);
    kl_buf_le64(&b, big ? e->packed : 0);
    enum kl_rc rc = put_at(z, e->at, b.data, b.len, err);
    z->at = KL_MAX(z->at, e->at + b.len);
    kl_buf_deinit(&b);
    return rc;
}

static enum kl_rc put_descriptor(struct kl_zip *z, const struct entry *e, struct kl_err *err) {
    char bytes[32];
    struct kl_buf b = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&b, 0x08074b50);
    kl_buf_le32(&b, e->crc);
    if (is_big(z, e)) {
        kl_buf_le64(&b, e->packed);
        kl_buf_le64(&b, e->size);
    } else {
        kl_buf_le32(&b, (uint32_t)e->packed);
        kl_buf_le32(&b, (uint32_t)e->size);
    }
    return put(z, b.data, b.len, err);
}

/* Appends the central directory header of an entry to b. */
static void put_central(const struct kl_zip *z, const struct entry *e, struct kl_buf *b) {
    bool big = is_big(z, e), far = e->at >= z->big;
    size_t extra = (big ? 16 : 0) + (far ? 8 : 0);
    kl_buf_le32(b, 0x02014b50);
    kl_buf_le16(b, 3 << 8 | 45); /* "version made by": Unix, specification 4.5 */
    put_common_fields(z, e, b);
    kl_buf_le16(b, (uint16_t)(extra ? extra + 4 : 0));
    kl_buf_le16(b, 0);
    kl_buf_le16(b, 0);
    kl_buf_le16(b, 0);
    kl_buf_le32(b, 0100600u << 16);
    kl_buf_le32(b, far ? LIMIT32 : (uint32_t)e->at);
    kl_buf_puts(b, e->name);
    if (extra) {
        kl_buf_le16(b, EXTRA_ZIP64);
        kl_buf_le16(b, (uint16_t)extra);
    }
    if (big) {
        kl_buf_le64(b, e->size);
        kl_buf_le64(b, e->packed);
    }
    if (far) {
        kl_buf_le64(b, e->at);
    }
}

/* Appends the end-of-central-directory record, preceded by the ZIP64 record and locator if needed. `size` is the size
 * of the directory. */
static void put_end(const struct kl_zip *z, uint64_t size, struct kl_buf *b) {
    if (z->at >= z->big) {
        kl_buf_le32(b, 0x06064b50);
        kl_buf_le64(b, 44); /* size of the rest of the record */
        kl_buf_le16(b, 45);
        kl_buf_le16(b, 45);
        kl_buf_le64(b, 0);
        kl_buf_le64(b, z->n);
        kl_buf_le64(b, z->n);
        kl_buf_le64(b, size);
        kl_buf_le64(b, z->at);
        kl_buf_le32(b, 0x07064b50);
        kl_buf_le32(b, 0);
        kl_buf_le64(b, z->at + size);
        kl_buf_le32(b, 1);
    }
    kl_buf_le32(b, 0x06054b50);
    kl_buf_le32(b, 0);
    kl_buf_le16(b, (uint16_t)z->n);
    kl_buf_le16(b, (uint16_t)z->n);
    kl_buf_le32(b, size >= z->big ? LIMIT32 : (uint32_t)size);
    kl_buf_le32(b, z->at >= z->big ? LIMIT32 : (uint32_t)z->at);
    const struct kl_slice comment = kl_slice_str(z->comment != NULL ? z->comment : "");
    kl_buf_le16(b, (uint16_t)comment.len);
    kl_buf_slice(b, comment);
}

void kl_zip_set_comment(struct kl_zip *z, struct kl_slice text) {
    KL_ASSERT(text.len <= KL_ZIP_COMMENT_MAX && z->comment == NULL);
    z->comment = kl_xprintf("%.*s", KL_FMT(text));
}

struct kl_slice kl_zip_comment(struct kl_slice tail) {
    const size_t record_bytes = KL_ZIP_TAIL_BYTES - KL_ZIP_COMMENT_MAX;
    for (size_t len = 0; len + record_bytes <= tail.len; len++) {
        const unsigned char *record = (const unsigned char *)tail.ptr + tail.len - len - record_bytes;
        if (memcmp(record, "PK\5\6", 4) == 0 && record[20] + 256u * record[21] == len) {
            return kl_slice_from(tail, tail.len - len);
        }
    }
    return KL_S("");
}

/* ---- entries ---- */

enum kl_rc kl_zip_begin(struct kl_zip *z, const char *name, bool deflate, struct kl_err *err) {
    KL_ASSERT(!z->open);
    if (strlen(name) > NAME_MAX_BYTES || z->n == ENTRIES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a zip archive is limited to %u files with names of at most %d bytes",
            ENTRIES_MAX, NAME_MAX_BYTES);
    }
    int level = deflate ? Z_DEFAULT_COMPRESSION : Z_NO_COMPRESSION;
    deflate = deflate || z->output != NULL;
    if (deflate && deflateInit2(&z->deflate, level, Z_DEFLATED, -MAX_WBITS, 8, Z_DEFAULT_STRATEGY) != Z_OK) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    KL_GROW(z->entries, z->cap, z->n + 1);
    z->entries[z->n] = (struct entry){.at = z->at, .deflate = deflate, .name = kl_xstrdup(name)};
    z->open = true;
    return put_local(z, &z->entries[z->n++], err);
}

/* Compresses the pending input and writes the output to the file. With Z_FINISH, also flushes everything that zlib has
 * buffered. */
static enum kl_rc deflate_pending(struct kl_zip *z, int flush, struct kl_err *err) {
    do {
        z->deflate.next_out = z->out;
        z->deflate.avail_out = CHUNK;
        deflate(&z->deflate, flush);
        KL_TRY(put(z, z->out, CHUNK - z->deflate.avail_out, err));
    } while (z->deflate.avail_out == 0);
    return KL_OK;
}

enum kl_rc kl_zip_write(struct kl_zip *z, struct kl_slice bytes, struct kl_err *err) {
    KL_ASSERT(z->open);
    struct entry *e = &z->entries[z->n - 1];
    while (bytes.len > 0) {
        size_t n = KL_MIN(bytes.len, (size_t)1 << 30);
        e->crc = (uint32_t)crc32(e->crc, (const Bytef *)bytes.ptr, (uInt)n);
        e->size += n;
        if (e->deflate) {
            z->deflate.next_in = (Bytef *)bytes.ptr;
            z->deflate.avail_in = (uInt)n;
            KL_TRY(deflate_pending(z, Z_NO_FLUSH, err));
        } else {
            KL_TRY(put(z, bytes.ptr, n, err));
        }
        bytes = kl_slice_from(bytes, n);
    }
    return KL_OK;
}

enum kl_rc kl_zip_end(struct kl_zip *z, struct kl_err *err) {
    KL_ASSERT(z->open);
    struct entry *e = &z->entries[z->n - 1];
    enum kl_rc rc = KL_OK;
    if (e->deflate) {
        rc = deflate_pending(z, Z_FINISH, err);
        deflateEnd(&z->deflate);
    }
    z->open = false;
    e->packed = z->at - e->at - 30 - strlen(e->name) - EXTRA_BYTES;
    KL_TRY(rc);
    if (z->output != NULL) {
        return put_descriptor(z, e, err);
    }
    return put_local(z, e, err);
}

enum kl_rc kl_zip_add_file(struct kl_zip *z, const char *name, const char *path, struct kl_err *err) {
    char chunk[CHUNK];
    ssize_t n = 0;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return kl_fail(err, KL_E_IO, "cannot open \"%s\": %s", path, strerror(errno));
    }
    enum kl_rc rc = kl_zip_begin(z, name, false, err);
    while (rc == KL_OK && ((n = read(fd, chunk, sizeof chunk)) > 0 || (n < 0 && errno == EINTR))) {
        rc = kl_zip_write(z, kl_slice(chunk, (size_t)KL_MAX(n, (ssize_t)0)), err);
    }
    if (rc == KL_OK && n < 0) {
        rc = kl_fail(err, KL_E_IO, "cannot read \"%s\": %s", path, strerror(errno));
    }
    close(fd);
    KL_TRY(rc);
    return kl_zip_end(z, err);
}

enum kl_rc kl_zip_finish(struct kl_zip *z, uint64_t *ret_bytes, struct kl_err *err) {
    struct kl_buf b = {0};
    KL_ASSERT(!z->open);
    for (size_t i = 0; i < z->n; i++) {
        put_central(z, &z->entries[i], &b);
    }
    put_end(z, b.len, &b);
    enum kl_rc rc = b.failed ? kl_fail_memory(err) : put(z, b.data, b.len, err);
    kl_buf_deinit(&b);
    if (rc == KL_OK && z->fd >= 0 && kl_fsync_paced(z->fd) != 0) {
        rc = io_failed(z, err);
    }
    *ret_bytes = z->at;
    return rc;
}
