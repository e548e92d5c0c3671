/* Parses one HTTP/1.1 response with llhttp, from input of any size. The peer cannot cause allocations beyond the
 * limits: 64 KiB for the header section, and the caller's limit for the body.
 *
 * llhttp checks the syntax and the framing (RFC 9112 section 6.3), and is paused at the end of the headers and of the
 * body. The header section is kept as it arrived, and is searched on demand. 1xx responses other than 101 are
 * skipped. */
#include "http/http.h"

#include <llhttp.h>
#include <stdlib.h>

#define MAX_FRAMING 1024 /* maximum length of a chunk-size line with its extensions, and of the trailer */

struct kl_http__decoder {
    llhttp_t llhttp;
    struct kl_buf *body;
    const char *content_end; /* end of the last content in the current piece of input, or NULL if it had none */
    size_t framing_bytes;    /* bytes that were consumed since the last content */
};

/* ---- callbacks of llhttp ---- */

static struct kl_http__decoder *decoder_of(llhttp_t *llhttp) {
    return KL_CONTAINER_OF(llhttp, struct kl_http__decoder, llhttp);
}

static int on_chunk_size(llhttp_t *llhttp) {
    const struct kl_buf *body = decoder_of(llhttp)->body;
    return llhttp->content_length > body->limit - body->len ? -1 : HPE_OK; /* llhttp reports HPE_CB_CHUNK_HEADER */
}

static int on_content(llhttp_t *llhttp, const char *at, size_t len) {
    struct kl_http__decoder *d = decoder_of(llhttp);
    kl_buf_append(d->body, at, len);
    d->content_end = at + len;
    return HPE_OK;
}

static int pause_parser(llhttp_t *llhttp) { return HPE_PAUSED; }

/* ---- the parser's lifetime ---- */

void kl_http_init(struct kl_http *h, size_t max_body) {
    *h = (struct kl_http){.decoder = kl_xmalloc(sizeof *h->decoder)};
    kl_buf_init(&h->head, KL_HTTP_MAX_HEAD);
    kl_buf_init(&h->body, max_body);
    kl_http_reset(h);
}

void kl_http_deinit(struct kl_http *h) {
    kl_buf_deinit(&h->head);
    kl_buf_deinit(&h->body);
    free(h->decoder);
    h->decoder = NULL;
}

void kl_http_reset(struct kl_http *h) {
    static const llhttp_settings_t callbacks = {.on_headers_complete = pause_parser,
        .on_chunk_header = on_chunk_size,
        .on_body = on_content,
        .on_message_complete = pause_parser};
    llhttp_init(&h->decoder->llhttp, HTTP_RESPONSE, &callbacks);
    llhttp_set_lenient_optional_cr_before_lf(&h->decoder->llhttp, true);
    h->decoder->framing_bytes = 0;

    kl_buf_clear(&h->head);
    kl_buf_clear(&h->body);
    h->state = KL_HTTP_HEAD;
    h->status = 0;
    h->keep_alive = false;
}

/* ---- headers ---- */

/* Returns the first line of *rest without its line break, and advances *rest to the next line. */
static struct kl_slice read_line(struct kl_slice *rest) {
    const char *lf = memchr(rest->ptr, '\n', rest->len);
    size_t n = lf ? (size_t)(lf - rest->ptr) : rest->len;
    struct kl_slice line = kl_slice(rest->ptr, n);
    *rest = kl_slice_from(*rest, lf ? n + 1 : n);
    if (line.len > 0 && line.ptr[line.len - 1] == '\r') {
        line.len--;
    }
    return line;
}

bool kl_http_next_header(struct kl_slice *rest, struct kl_slice *ret_name, struct kl_slice *ret_value) {
    while (rest->len > 0) {
        struct kl_slice line = read_line(rest);
        const char *colon = line.len ? memchr(line.ptr, ':', line.len) : NULL;
        if (colon != NULL) {
            *ret_name = kl_slice(line.ptr, (size_t)(colon - line.ptr));
            *ret_value = kl_slice_trim(kl_slice_from(line, ret_name->len + 1));
            return true;
        }
    }
    return false;
}

struct kl_slice kl_http_header(const struct kl_http *h, const char *name) {
    struct kl_slice rest = kl_buf_view(&h->head), found, value;
    while (h->state != KL_HTTP_HEAD && kl_http_next_header(&rest, &found, &value)) {
        if (kl_slice_ieq_str(found, name)) {
            return value;
        }
    }
    return KL_SLICE_NONE;
}

/* ---- parsing ---- */

/* Runs llhttp until it pauses, fails or has consumed the input. Sets *ret_used to the number of bytes consumed. */
static llhttp_errno_t execute(struct kl_http *h, struct kl_slice in, size_t *ret_used) {
    struct kl_http__decoder *d = h->decoder;
    d->body = &h->body;
    d->content_end = NULL;
    llhttp_errno_t status = llhttp_execute(&d->llhttp, in.ptr, in.len);
    *ret_used = in.len;
    if (status == HPE_PAUSED) {
        *ret_used = (size_t)(llhttp_get_error_pos(&d->llhttp) - in.ptr);
        llhttp_resume(&d->llhttp);
    }
    return status;
}

static enum kl_rc fail_not_http(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the response is not HTTP/1.1; check that this is the port of a KalamDB server");
}

static enum kl_rc fail_malformed(struct kl_http *h, struct kl_err *err) {
    const llhttp_t *llhttp = &h->decoder->llhttp;
    if (llhttp->status_code == 0) {
        return fail_not_http(err);
    }
    return kl_fail(err, KL_E_CORRUPT, "invalid HTTP response: %s", llhttp_get_error_reason(llhttp));
}

/* Applies the rules that llhttp leaves to its caller to the complete header section, and sets the next state. */
static enum kl_rc finish_head(struct kl_http *h, struct kl_err *err) {
    const llhttp_t *llhttp = &h->decoder->llhttp;
    if (llhttp->http_major != 1 || llhttp->status_code < 100) {
        return fail_not_http(err);
    }
    if (llhttp->status_code < 200 && llhttp->status_code != 101) {
        kl_http_reset(h);
        return KL_OK;
    }

    h->state = KL_HTTP_DONE;
    h->status = llhttp->status_code;
    h->keep_alive = llhttp_should_keep_alive(llhttp);
    if (h->status == 101 || h->status == 204 || h->status == 304) {
        return KL_OK;
    }

    /* No request accepts a compressed response. */
    struct kl_slice coding = kl_http_header(h, "content-encoding");
    if (coding.len > 0 && !kl_slice_ieq_str(coding, "identity")) {
        return kl_fail(err, KL_E_CORRUPT, "the response has an unexpected Content-Encoding: %.*s", KL_FMT(coding));
    }
    coding = kl_http_header(h, "transfer-encoding");
    if (coding.ptr != NULL && !kl_slice_ieq_str(coding, "chunked")) {
        return kl_fail(err, KL_E_CORRUPT, "the response has an unsupported Transfer-Encoding: %.*s", KL_FMT(coding));
    }

    bool has_length = llhttp->flags & F_CONTENT_LENGTH;
    if (has_length && llhttp->content_length > h->body.limit) {
        return kl_fail(err, KL_E_TOO_LARGE, "the response of %llu bytes exceeds the limit of %zu bytes",
            (unsigned long long)llhttp->content_length, h->body.limit);
    }
    if (!has_length || llhttp->content_length > 0) {
        h->state = KL_HTTP_BODY;
    }
    return KL_OK;
}

static enum kl_rc feed_head(struct kl_http *h, struct kl_slice in, size_t *ret_used, struct kl_err *err) {
    llhttp_errno_t status = execute(h, in, ret_used);
    if (status != HPE_OK && status != HPE_PAUSED) {
        return fail_malformed(h, err);
    }
    kl_buf_append(&h->head, in.ptr, *ret_used);
    if (h->head.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the response headers exceed the limit of %d bytes", KL_HTTP_MAX_HEAD);
    }
    return status == HPE_PAUSED ? finish_head(h, err) : KL_OK;
}

/* Decodes the part of the body that is in `in`, and limits both its content and its framing. */
static enum kl_rc feed_body(struct kl_http *h, struct kl_slice in, size_t *ret_used, struct kl_err *err) {
    struct kl_http__decoder *d = h->decoder;
    llhttp_errno_t status = execute(h, in, ret_used);
    if (h->body.failed || status == HPE_CB_CHUNK_HEADER) {
        return kl_fail(err, KL_E_TOO_LARGE, "the response exceeds the limit of %zu bytes", h->body.limit);
    }
    if (status != HPE_OK && status != HPE_PAUSED) {
        return fail_malformed(h, err);
    }

    /* llhttp does not limit chunk extensions and trailers. */
    const char *end = in.ptr + *ret_used;
    d->framing_bytes = d->content_end != NULL ? (size_t)(end - d->content_end) : d->framing_bytes + *ret_used;
    if (d->framing_bytes > MAX_FRAMING) {
        return kl_fail(err, KL_E_CORRUPT, "the response has a chunk header or trailer that is too long");
    }

    if (status == HPE_PAUSED) {
        h->state = KL_HTTP_DONE;
    }
    return KL_OK;
}

enum kl_rc kl_http_feed(struct kl_http *h, struct kl_slice in, size_t *ret_used, struct kl_err *err) {
    size_t used = 0;
    while (used < in.len && h->state != KL_HTTP_DONE) {
        size_t n;
        if (h->state == KL_HTTP_HEAD) {
            KL_TRY(feed_head(h, kl_slice_from(in, used), &n, err));
        } else {
            KL_TRY(feed_body(h, kl_slice_from(in, used), &n, err));
        }
        used += n;
    }
    *ret_used = used;
    return KL_OK;
}

enum kl_rc kl_http_end(struct kl_http *h, struct kl_err *err) {
    const uint16_t framing = h->decoder->llhttp.flags & (F_CONTENT_LENGTH | F_CHUNKED);
    if (h->state == KL_HTTP_BODY && framing == 0) {
        h->state = KL_HTTP_DONE;
    }
    if (h->state == KL_HTTP_DONE) {
        return KL_OK;
    }
    if (h->state == KL_HTTP_HEAD && h->head.len == 0) {
        return kl_fail(err, KL_E_IO, "the server closed the connection without a response");
    }
    return kl_fail(err, KL_E_IO, "the server closed the connection in the middle of its response");
}
