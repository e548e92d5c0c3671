/* Reads a file, pipe or download in large chunks. Input that is compressed with gzip is decompressed, and input in
 * another encoding is converted to UTF-8. */
#include "cli/copy/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

#define CHUNK_BYTES ((size_t)1 << 20)
#define MARK_BYTES 3 /* the longest byte order mark */
#define IDLE_MS 200

static enum kl_rc read_gzip(struct kl_copy_file *f, ssize_t *ret, struct kl_err *err) {
    int code = Z_OK;
    *ret = kl_cli__interrupted() ? -1 : gzread(f->gz, f->chunk, CHUNK_BYTES);
    const char *reason = gzerror(f->gz, &code);
    bool truncated = code == Z_BUF_ERROR; /* the file ends in the middle of the gzip stream */
    if (*ret < 0 && kl_cli__interrupted()) {
        return kl_fail(err, KL_E_CANCELLED, "interrupted");
    }
    if (*ret < 0 || truncated) {
        return kl_fail(err, KL_E_IO, "%s: %s", f->in.name, truncated ? "compressed file is truncated" : reason);
    }
    return KL_OK;
}

static enum kl_rc read_plain(struct kl_copy_file *f, ssize_t *ret, struct kl_err *err) {
    size_t least = f->n_read == 0 ? MARK_BYTES : 1;
    *ret = 0;
    for (ssize_t n = 1; n != 0 && (size_t)*ret < least; *ret += KL_MAX(n, (ssize_t)0)) {
        n = read(f->fd, f->chunk + *ret, CHUNK_BYTES - (size_t)*ret);
        if (n < 0 && (errno != EINTR || kl_cli__interrupted())) {
            return errno == EINTR ? kl_fail(err, KL_E_CANCELLED, "interrupted")
                                  : kl_fail(err, KL_E_IO, "%s: %s", f->in.name, strerror(errno));
        }
    }
    return KL_OK;
}

/* Adds the `n` bytes just read to the input; 0 bytes mark the end. */
static enum kl_rc add_chunk(struct kl_copy_file *f, size_t n, struct kl_err *err) {
    struct kl_slice piece = kl_slice(f->chunk, n);
    if (f->n_read == 0) {
        const char *encoding = NULL, *unmarked = "";
        f->has_mark = kl_copy_marked_encoding(piece, unmarked) != unmarked;
        f->encoding = kl_copy_marked_encoding(piece, f->encoding);
        KL_TRY(f->encoding != NULL ? kl_copy_encoding(kl_slice_str(f->encoding), &encoding, err) : KL_OK);
        KL_TRY(kl_copy_decode_from(&f->in, encoding, err));
    }
    f->n_read += n;
    kl_copy_add(&f->in, piece);
    f->in.ended = n == 0;
    return KL_OK;
}

bool kl_copy__is_paused(const struct kl_copy_file *f) {
    return f->size < 0 && poll(&(struct pollfd){.fd = f->fd, .events = POLLIN}, 1, IDLE_MS) == 0;
}

/* Implements kl_copy_input.read by reading the next chunk. Calls the idle callback if a pipe stalls, and checks the
 * outcome of a download at the end of the input. */
static enum kl_rc read_chunk(struct kl_copy_input *in, struct kl_err *err) {
    struct kl_copy_file *f = KL_CONTAINER_OF(in, struct kl_copy_file, in);
    ssize_t n = 0;
    if (f->idle != NULL && kl_copy__is_paused(f)) {
        KL_TRY(f->idle(f->ctx, err));
    }
    KL_TRY(f->gz != NULL ? read_gzip(f, &n, err) : read_plain(f, &n, err));
    KL_TRY(add_chunk(f, (size_t)n, err));
    if (in->ended && f->download != NULL) {
        struct kl_copy_download *d = f->download;
        f->download = NULL;
        return kl_copy__download_end(d, err);
    }
    return KL_OK;
}

static enum kl_rc open_file(const char *path, struct kl_copy_file *f, struct kl_err *err) {
    struct stat st;
    f->fd = strcmp(path, "-") == 0 ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC);
    if (f->fd < 0 || fstat(f->fd, &st) != 0) {
        return kl_fail(err, KL_E_IO, "%s: %s", f->in.name, strerror(errno));
    }
    if (S_ISREG(st.st_mode)) {
        unsigned char magic[2] = {0};
        f->size = st.st_size;
        f->modified_ns = st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec;
        f->gz = pread(f->fd, magic, 2, 0) == 2 && magic[0] == 0x1f && magic[1] == 0x8b ? gzdopen(f->fd, "rb") : NULL;
    }
    return KL_OK;
}

enum kl_rc kl_copy__open(const char *path, const char *encoding, struct kl_copy_file *ret, struct kl_err *err) {
    *ret = (struct kl_copy_file){
        .in = {.name = strcmp(path, "-") == 0 ? "standard input" : path, .line = 1, .read = read_chunk},
        .fd = -1,
        .size = -1,
        .encoding = encoding,
        .chunk = kl_xmalloc(CHUNK_BYTES)};
    if (kl_cli__is_web_url(path)) {
        KL_TRY(kl_copy__download(path, &ret->fd, &ret->download, err));
        ret->gz = gzdopen(ret->fd, "rb"); /* gzread also accepts uncompressed data */
    } else {
        KL_TRY(open_file(path, ret, err));
    }
    enum kl_rc rc = kl_copy_more(&ret->in, err);
    kl_copy_skip_bom(&ret->in);
    return rc == KL_E_END ? KL_OK : rc;
}

void kl_copy__close(struct kl_copy_file *f) {
    if (f->gz != NULL) {
        gzclose(f->gz);
    } else if (f->fd > STDIN_FILENO) {
        close(f->fd);
    }
    if (f->download != NULL) {
        /* A reader that has reached the end has already checked the result. */
        (void)kl_copy__download_end(f->download, NULL);
    }
    kl_copy_input_deinit(&f->in);
    free(f->chunk);
}

static enum kl_rc write_all(int fd, struct kl_slice bytes, struct kl_err *err) {
    while (bytes.len > 0) {
        ssize_t n = write(fd, bytes.ptr, bytes.len);
        if (n < 0 && errno != EINTR) {
            return kl_fail(err, KL_E_IO, "could not write to a temporary file: %s", strerror(errno));
        }
        bytes = kl_slice_from(bytes, (size_t)KL_MAX(n, (ssize_t)0));
    }
    return KL_OK;
}

static enum kl_rc create_temp_file(int *ret_fd, struct kl_err *err) {
    const char *dir = getenv("TMPDIR");
    char *path = kl_xprintf("%s/kalam.XXXXXX", dir != NULL && dir[0] != '\0' ? dir : "/var/tmp");
    *ret_fd = mkostemp(path, O_CLOEXEC);
    enum kl_rc rc = *ret_fd < 0 ? kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno)) : KL_OK;
    if (rc == KL_OK) {
        unlink(path);
    }
    free(path);
    return rc;
}

enum kl_rc kl_copy__spool(const char *path, int *ret_fd, struct kl_err *err) {
    struct kl_copy_file f;
    KL_TRY(create_temp_file(ret_fd, err));

    enum kl_rc rc = kl_copy__open(path, NULL, &f, err);
    while (rc == KL_OK) {
        rc = write_all(*ret_fd, kl_slice(f.in.data + f.in.at, f.in.len - f.in.at), err);
        f.in.at = f.in.len;
        if (rc == KL_OK) {
            rc = kl_copy_more(&f.in, err);
        }
    }
    kl_copy__close(&f);
    return rc == KL_E_END ? KL_OK : rc;
}

int kl_copy__percent(const struct kl_copy_file *f) {
    uint64_t at;
    if (f->gz != NULL) {
        at = (uint64_t)gzoffset(f->gz);
    } else if (f->in.decoder != NULL) {
        at = f->n_read;
    } else {
        at = f->in.passed + f->in.at;
    }
    return f->size > 0 ? (int)KL_MIN(at * 100 / (uint64_t)f->size, (uint64_t)100) : -1;
}
