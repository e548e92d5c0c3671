/* In-memory gzip. Compression uses libdeflate. Decompression uses zlib, which does not need to know the output size in
 * advance. The limit of the output buffer protects against decompression bombs. On failure, the output keeps its
 * original length.
 *
 * If the buffer is full during decompression, zlib writes the next byte to a spare byte. The buffer grows only if that
 * byte is actually produced, so output that is exactly as large as the limit succeeds. Any thread. */
#include "base/text.h"

#include <libdeflate.h>
#include <pthread.h>
#include <stdlib.h>
#include <zlib.h>

#define GZIP_WINDOW (15 + 16) /* zlib's windowBits: the largest window, with a gzip wrapper */
#define LARGEST_STEP ((size_t)1 << 30)

struct output {
    struct kl_buf *buf;
    unsigned char spare;
    size_t provided;
};

static void provide_output(struct output *o, z_stream *z) {
    size_t space = o->buf->cap - o->buf->len;
    o->provided = space ? KL_MIN(space, LARGEST_STEP) : 1;
    z->next_out = space ? (Bytef *)o->buf->data + o->buf->len : &o->spare;
    z->avail_out = (uInt)o->provided;
}

static bool collect_output(struct output *o, z_stream *z) {
    size_t written = o->provided - z->avail_out;
    if (o->buf->len < o->buf->cap) {
        o->buf->len += written;
    } else if (written) {
        kl_buf_putc(o->buf, (char)o->spare);
    }
    return !o->buf->failed;
}

static void provide_input(struct kl_slice *in, z_stream *z) {
    if (z->avail_in == 0 && in->len) {
        size_t n = KL_MIN(in->len, LARGEST_STEP);
        z->next_in = (Bytef *)(uintptr_t)in->ptr;
        z->avail_in = (uInt)n;
        *in = kl_slice_from(*in, n);
    }
}

static pthread_key_t compressor_key;

static void free_compressor(void *c) { libdeflate_free_compressor(c); }

static void create_key(void) { KL_MUST(pthread_key_create(&compressor_key, free_compressor) == 0); }

/* Returns the thread's compressor, or NULL if there is no memory for it. It has about 200 kB. */
static struct libdeflate_compressor *thread_compressor(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_key);
    struct libdeflate_compressor *c = pthread_getspecific(compressor_key);
    if (c == NULL) {
        c = libdeflate_alloc_compressor(1);
        KL_MUST(pthread_setspecific(compressor_key, c) == 0);
    }
    return c;
}

/* Uses libdeflate, which is two to nine times as fast as zlib. The gain is largest for short inputs, where zlib's setup
 * dominates. */
enum kl_rc kl_gzip(struct kl_slice in, struct kl_buf *out) {
    if (out->failed) {
        return KL_E_TOO_LARGE;
    }
    struct libdeflate_compressor *c = thread_compressor();
    size_t space = libdeflate_gzip_compress_bound(c, in.len), start = out->len;
    /* Compress into a temporary buffer rather than `out`, because the worst-case compressed size is several times the
     * actual size. */
    char *packed = c ? malloc(space) : NULL;
    if (packed) {
        kl_buf_append(out, packed, libdeflate_gzip_compress(c, in.ptr, in.len, packed, space));
    }
    free(packed);
    if (!packed || out->failed) {
        out->len = start;
        return packed ? KL_E_TOO_LARGE : KL_E_NOMEM;
    }
    return KL_OK;
}

/* Decompresses all members of a gzip stream, and concatenates their contents. */
static enum kl_rc inflate_all(z_stream *z, struct kl_slice in, struct kl_buf *out) {
    struct output o = {.buf = out};
    for (;;) {
        provide_input(&in, z);
        provide_output(&o, z);
        int rc = inflate(z, Z_NO_FLUSH);
        if (!collect_output(&o, z)) {
            return KL_E_TOO_LARGE;
        }
        if (rc == Z_STREAM_END) {
            if (z->avail_in == 0 && in.len == 0) {
                return KL_OK;
            }
            inflateReset(z);
        } else if (rc == Z_MEM_ERROR) {
            return KL_E_NOMEM;
        } else if (rc != Z_OK) {
            return KL_E_INVALID_INPUT;
        }
    }
}

enum kl_rc kl_gunzip(struct kl_slice in, struct kl_buf *out) {
    if (out->failed) {
        return KL_E_TOO_LARGE;
    }
    z_stream z = {0};
    if (inflateInit2(&z, GZIP_WINDOW) != Z_OK) {
        return KL_E_NOMEM;
    }
    size_t start = out->len;
    enum kl_rc rc = inflate_all(&z, in, out);
    inflateEnd(&z);
    if (rc != KL_OK) {
        out->len = start;
    }
    return rc;
}
