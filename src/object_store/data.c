/* Upload data (sources) that can be reread from any offset, download destinations (sinks) that can be rewound, digests,
 * and the minimal XML parsing that listings and error responses need. The functions can be called from any thread, and
 * block on file I/O. */
#include "crypto/sha256.h"
#include "object_store/internal.h"

#include <errno.h>
#include <openssl/evp.h>
#include <unistd.h>

#define STEP_BYTES ((size_t)256 << 10)

/* ---- sources ---- */

struct kl_object_store__source kl_object_store__part(struct kl_object_store__source s, uint64_t offset, uint64_t size) {
    KL_ASSERT(offset <= s.size && size <= s.size - offset);
    if (s.fd < 0) {
        s.memory = kl_slice(s.memory.ptr + offset, (size_t)size);
    } else {
        s.offset += offset;
    }
    s.size = size;
    return s;
}

ssize_t kl_object_store__pread(const struct kl_object_store__source *s, void *to, size_t n, uint64_t at) {
    n = at < s->size ? (size_t)KL_MIN((uint64_t)n, s->size - at) : 0;
    if (s->fd < 0) {
        if (n > 0) {
            memcpy(to, s->memory.ptr + at, n);
        }
        return (ssize_t)n;
    }
    ssize_t got;
    do {
        got = pread(s->fd, to, n, (off_t)(s->offset + at));
    } while (got < 0 && errno == EINTR);
    return got;
}

/* Feeds all bytes of the data to upload into a digest. */
static enum kl_rc feed(EVP_MD_CTX *md, const struct kl_object_store__source *s, struct kl_err *err) {
    if (s->fd < 0) {
        EVP_DigestUpdate(md, s->memory.ptr, s->memory.len);
        return KL_OK;
    }
    kl_autofree char *step = kl_xmalloc(STEP_BYTES);
    for (uint64_t at = 0; at < s->size;) {
        ssize_t n = kl_object_store__pread(s, step, STEP_BYTES, at);
        if (n <= 0) {
            return kl_fail(err, KL_E_IO, "cannot read the file: %s", n < 0 ? strerror(errno) : "file was truncated");
        }
        EVP_DigestUpdate(md, step, (size_t)n);
        at += (uint64_t)n;
    }
    return KL_OK;
}

enum kl_rc kl_object_store__digest(
    const struct kl_object_store__source *s, enum kl_object_store__digest kind, char out[80], struct kl_err *err) {
    unsigned char sum[EVP_MAX_MD_SIZE];
    unsigned n = 0;
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    enum kl_rc rc = KL_E_INTERNAL;
    if (md && EVP_DigestInit_ex(md, kind == KL_OBJECT_STORE__MD5 ? EVP_md5() : kl_sha256_algorithm(), NULL) == 1) {
        rc = feed(md, s, err);
        EVP_DigestFinal_ex(md, sum, &n);
    } else {
        kl_fail(err, rc, "OpenSSL does not provide %s", kind == KL_OBJECT_STORE__MD5 ? "MD5" : "SHA-256");
    }
    EVP_MD_CTX_free(md);
    struct kl_buf text = kl_buf_on(out, 80);
    if (kind == KL_OBJECT_STORE__MD5) {
        kl_base64_encode(&text, kl_slice(sum, n), false);
    } else {
        kl_hex_encode(&text, kl_slice(sum, n));
    }
    out[text.len] = 0;
    return rc;
}

/* ---- sinks ---- */

void kl_object_store__rewind(struct kl_object_store__sink *s) {
    if (s->buf) {
        s->buf->len = s->start;
    }
    /* A destination file needs no truncation here, because the retry overwrites it, and the file is truncated when the
     * download ends. */
    s->bytes = 0;
}

enum kl_rc kl_object_store__sink_write(struct kl_object_store__sink *s, struct kl_slice bytes, struct kl_err *err) {
    if (s->buf) {
        kl_buf_slice(s->buf, bytes);
        s->bytes += bytes.len;
        return s->buf->failed ? kl_fail_memory(err) : KL_OK;
    }
    while (bytes.len > 0) {
        ssize_t n =
            kl_fault("blob.sink.write") ? (errno = ENOSPC, -1) : pwrite(s->fd, bytes.ptr, bytes.len, (off_t)s->bytes);
        if (n < 0 && errno == EINTR) {
            continue;
        }
        if (n < 0) {
            return kl_fail(err, KL_E_IO, "cannot write the local file: %s", strerror(errno));
        }
        s->bytes += (uint64_t)n;
        bytes = kl_slice_from(bytes, (size_t)n);
    }
    return KL_OK;
}

/* ---- XML ---- */

static const char *find(struct kl_slice s, size_t at, const char *text) {
    return at < s.len ? memmem(s.ptr + at, s.len - at, text, strlen(text)) : NULL;
}

bool kl_object_store__xml_element(struct kl_slice doc, size_t *at, const char *name, struct kl_slice *ret) {
    char open[80], close[80];
    snprintf(open, sizeof open, "<%s", name);
    snprintf(close, sizeof close, "</%s>", name);
    for (const char *p; (p = find(doc, *at, open));) {
        size_t inside = (size_t)(p - doc.ptr) + strlen(open);
        *at = inside;
        if (inside >= doc.len || !strchr("> \t\r\n", doc.ptr[inside])) {
            continue; /* skip a tag whose name only starts with `name`, and the empty element <name/> */
        }
        const char *from = memchr(doc.ptr + inside, '>', doc.len - inside);
        if (from && from[-1] == '/') {
            continue;
        }
        const char *to = from ? find(doc, (size_t)(from - doc.ptr), close) : NULL;
        if (!to) {
            return false; /* without a closing tag, no later element can be complete either */
        }
        *ret = kl_slice(from + 1, (size_t)(to - from - 1));
        *at = (size_t)(to - doc.ptr) + strlen(close);
        return true;
    }
    return false;
}

/* Decodes the XML entity ("&…;") at the start of s and appends its character to `out`. Returns the entity's length, or
 * 0 if s does not start with a valid entity. */
static size_t decode_entity(struct kl_slice s, struct kl_buf *out) {
    static const struct {
        const char *name;
        char is;
    } known[] = {{"&amp;", '&'}, {"&lt;", '<'}, {"&gt;", '>'}, {"&quot;", '"'}, {"&apos;", '\''}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_starts_with(s, kl_slice_str(known[i].name))) {
            kl_buf_putc(out, known[i].is);
            return strlen(known[i].name);
        }
    }
    const char *end = s.len > 3 && s.ptr[1] == '#' ? memchr(s.ptr, ';', KL_MIN(s.len, 12)) : NULL;
    if (!end) {
        return 0;
    }
    bool hex = s.ptr[2] == 'x';
    uint32_t code = 0;
    for (const char *p = s.ptr + 2 + hex; p < end; p++) {
        const char *digits = "0123456789abcdef", *d = strchr(digits, *p | 0x20);
        unsigned digit = d && *d ? (unsigned)(d - digits) : 16;
        if (digit >= (hex ? 16u : 10u) || code > 0x10FFFF) {
            return 0;
        }
        code = code * (hex ? 16 : 10) + digit;
    }
    if (code == 0 || code > 0x10FFFF) {
        return 0;
    }
    kl_utf8_put(out, code);
    return (size_t)(end - s.ptr) + 1;
}

const char *kl_object_store__xml_next(struct kl_slice doc, size_t *at, const char *name, struct kl_arena *arena) {
    struct kl_slice s;
    struct kl_buf text = {0};
    if (!kl_object_store__xml_element(doc, at, name, &s)) {
        return NULL;
    }
    while (s.len > 0) {
        size_t n = *s.ptr == '&' ? decode_entity(s, &text) : 0;
        if (n == 0) {
            kl_buf_putc(&text, *s.ptr);
            n = 1;
        }
        s = kl_slice_from(s, n);
    }
    const char *ret = text.failed ? NULL : kl_arena_dup(arena, kl_buf_view(&text)).ptr;
    kl_buf_deinit(&text);
    return ret;
}
