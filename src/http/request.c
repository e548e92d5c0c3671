/* Parses one HTTP request with llhttp in its strict mode.
 *
 * llhttp checks the syntax and decodes chunks, and is paused at the end of the headers and of the body. The head may
 * arrive in any number of pieces, so its bytes are copied into one buffer, and the callbacks record only offsets.
 *
 * A proxy in front of the server must not be able to disagree about where a request ends (request smuggling). This file
 * is therefore stricter than RFC 9112 section 6 requires: a body is declared by exactly one header, and the only
 * transfer coding is "chunked". */
#include "http/request.h"

#include <llhttp.h>
#include <stdlib.h>

#define KEEP_HEAD_BYTES ((size_t)8 << 10) /* a larger buffer is freed at a reset */

/* A range of bytes in the head. */
struct span {
    uint32_t start, len;
};

struct kl_http_parser {
    llhttp_t llhttp;
    struct kl_buf head;   /* the bytes of the head that earlier calls have consumed */
    const char *input;    /* first byte of the piece that is being parsed */
    struct kl_buf *body;  /* destination of the content; NULL while the head is parsed */
    size_t framing_bytes; /* chunk headers and trailers consumed since the last piece that had content */
    size_t n_headers;     /* number of complete headers */
    struct span target;
    struct span names[KL_HTTP_MAX_HEADERS + 1], values[KL_HTTP_MAX_HEADERS + 1];
    struct kl_http_field headers[KL_HTTP_MAX_HEADERS];
};

/* ---- callbacks of llhttp ---- */

static struct kl_http_parser *parser_of(llhttp_t *llhttp) {
    return KL_CONTAINER_OF(llhttp, struct kl_http_parser, llhttp);
}

/* Extends a span to the end of a fragment of the current piece. Ignores the fields of a trailer. */
static int extend(const struct kl_http_parser *p, struct span *span, const char *at, size_t len) {
    if (p->body == NULL && len > 0) {
        size_t offset = p->head.len + (size_t)(at - p->input);
        if (span->len == 0) {
            span->start = (uint32_t)offset;
        }
        span->len = (uint32_t)(offset + len - span->start);
    }
    return HPE_OK;
}

static int on_target(llhttp_t *llhttp, const char *at, size_t len) {
    struct kl_http_parser *p = parser_of(llhttp);
    return extend(p, &p->target, at, len);
}

static int on_name(llhttp_t *llhttp, const char *at, size_t len) {
    struct kl_http_parser *p = parser_of(llhttp);
    return extend(p, &p->names[p->n_headers], at, len);
}

static int on_value(llhttp_t *llhttp, const char *at, size_t len) {
    struct kl_http_parser *p = parser_of(llhttp);
    return extend(p, &p->values[p->n_headers], at, len);
}

static int on_header_end(llhttp_t *llhttp) {
    struct kl_http_parser *p = parser_of(llhttp);
    if (p->body != NULL) {
        return HPE_OK;
    }
    if (p->n_headers == KL_HTTP_MAX_HEADERS) {
        return -1; /* llhttp reports HPE_CB_HEADER_VALUE_COMPLETE */
    }
    p->n_headers++;
    p->names[p->n_headers] = p->values[p->n_headers] = (struct span){0};
    return HPE_OK;
}

static int on_content(llhttp_t *llhttp, const char *at, size_t len) {
    kl_buf_append(parser_of(llhttp)->body, at, len);
    return HPE_OK;
}

static int pause_parser(llhttp_t *llhttp) { return HPE_PAUSED; }

/* ---- the parser ---- */

struct kl_http_parser *kl_http_parser_new(void) {
    struct kl_http_parser *p = kl_xmalloc(sizeof *p);
    kl_buf_init(&p->head, KL_HTTP_MAX_HEAD);
    kl_http_parser_reset(p);
    return p;
}

void kl_http_parser_free(struct kl_http_parser *p) {
    kl_buf_deinit(&p->head);
    free(p);
}

void kl_http_parser_reset(struct kl_http_parser *p) {
    static const llhttp_settings_t callbacks = {.on_url = on_target,
        .on_header_field = on_name,
        .on_header_value = on_value,
        .on_header_value_complete = on_header_end,
        .on_headers_complete = pause_parser,
        .on_body = on_content,
        .on_message_complete = pause_parser};
    llhttp_init(&p->llhttp, HTTP_REQUEST, &callbacks);
    if (p->head.cap > KEEP_HEAD_BYTES) {
        kl_buf_deinit(&p->head);
    }
    kl_buf_clear(&p->head);
    p->body = NULL;
    p->framing_bytes = p->n_headers = 0;
    p->target = p->names[0] = p->values[0] = (struct span){0};
}

/* Runs llhttp until it pauses, fails or has parsed all of `piece`. Stores the number of bytes consumed in *ret_used. */
static llhttp_errno_t execute(struct kl_http_parser *p, struct kl_slice piece, size_t *ret_used) {
    p->input = piece.ptr;
    *ret_used = piece.len;
    if (piece.len == 0) {
        return HPE_OK;
    }
    llhttp_errno_t status = llhttp_execute(&p->llhttp, piece.ptr, piece.len);
    if (status == HPE_PAUSED) {
        *ret_used = (size_t)(llhttp_get_error_pos(&p->llhttp) - piece.ptr);
        llhttp_resume(&p->llhttp);
    }
    return status;
}

static struct kl_slice text_of(const struct kl_http_parser *p, struct span span) {
    return kl_slice(p->head.data + span.start, span.len);
}

/* Returns header `i` of the complete head, after converting its name to lowercase in place. */
static struct kl_http_field header_at(struct kl_http_parser *p, size_t i) {
    char *name = p->head.data + p->names[i].start;
    for (char *c = name, *end = name + p->names[i].len; c < end; c++) {
        if (*c >= 'A' && *c <= 'Z') {
            *c = (char)(*c - 'A' + 'a');
        }
    }
    return (struct kl_http_field){text_of(p, p->names[i]), kl_slice_trim(text_of(p, p->values[i]))};
}

/* Describes the complete head in *ret, and applies the rules that llhttp leaves to its caller. */
static enum kl_rc finish_head(struct kl_http_parser *p, struct kl_http_head *ret, struct kl_err *err) {
    struct kl_http_head head = {.method = kl_slice_str(llhttp_method_name(p->llhttp.method)),
        .target = text_of(p, p->target),
        .headers = p->headers,
        .n_headers = p->n_headers,
        .content_length = p->llhttp.content_length,
        .chunked = p->llhttp.flags & F_CHUNKED,
        .is_http_1_1 = p->llhttp.http_minor == 1,
        .keep_alive = llhttp_should_keep_alive(&p->llhttp),
        .upgrade = p->llhttp.upgrade};

    /* llhttp also accepts other versions and related protocols, such as RTSP. */
    if (!kl_slice_starts_with(
            kl_slice_from(kl_buf_view(&p->head), p->target.start + p->target.len), KL_S(" HTTP/1."))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "only HTTP/1.0 and HTTP/1.1 are supported");
    }
    if (p->llhttp.method == HTTP_CONNECT) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the method CONNECT is not supported");
    }

    unsigned n_hosts = 0, n_lengths = 0;
    for (size_t i = 0; i < p->n_headers; i++) {
        const struct kl_http_field header = p->headers[i] = header_at(p, i);
        if (kl_slice_eq(header.name, KL_S("host"))) {
            head.host = header.value;
            n_hosts++;
        } else if (kl_slice_eq(header.name, KL_S("content-length"))) {
            n_lengths++;
        } else if (kl_slice_eq(header.name, KL_S("transfer-encoding"))) {
            if (!head.is_http_1_1 || !head.chunked || !kl_slice_ieq_str(header.value, "chunked")) {
                return kl_fail(err, KL_E_INVALID_INPUT, "Transfer-Encoding must be \"chunked\", and requires HTTP/1.1");
            }
            n_lengths++;
        } else if (kl_slice_eq(header.name, KL_S("expect"))) {
            head.expects_continue = head.is_http_1_1 && kl_slice_ieq_str(header.value, "100-continue");
        }
    }

    if (n_lengths > 1) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the request declares its body length more than once");
    }
    if (n_hosts > 1 || (n_hosts == 0 && head.is_http_1_1)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the request must have exactly one Host header");
    }
    *ret = head;
    return KL_OK;
}

enum kl_rc kl_http_parse_head(
    struct kl_http_parser *p, struct kl_slice *in, struct kl_http_head *ret, bool *ret_complete, struct kl_err *err) {
    size_t used;
    llhttp_errno_t status = execute(p, kl_slice_head(*in, KL_HTTP_MAX_HEAD - p->head.len), &used);
    if (status == HPE_CB_HEADER_VALUE_COMPLETE) {
        return kl_fail(err, KL_E_TOO_LARGE, "the request has more than %d headers", KL_HTTP_MAX_HEADERS);
    }
    if (status == HPE_PAUSED_H2_UPGRADE) {
        return kl_fail(err, KL_E_INVALID_INPUT, "HTTP/2 is not supported; use HTTP/1.1");
    }
    if (status != HPE_OK && status != HPE_PAUSED) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid HTTP request: %s", llhttp_get_error_reason(&p->llhttp));
    }

    kl_buf_append(&p->head, in->ptr, used);
    *in = kl_slice_from(*in, used);
    if (p->head.failed || (status == HPE_OK && p->head.len == KL_HTTP_MAX_HEAD)) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the request line and headers exceed the limit of %d bytes", KL_HTTP_MAX_HEAD);
    }
    if (status == HPE_PAUSED) {
        KL_TRY(finish_head(p, ret, err));
    }
    *ret_complete = status == HPE_PAUSED;
    return KL_OK;
}

enum kl_rc kl_http_parse_body(struct kl_http_parser *p, struct kl_slice *in, struct kl_buf *out, bool *ret_complete) {
    size_t used, before = out->len;
    p->body = out;
    llhttp_errno_t status = execute(p, *in, &used);
    *in = kl_slice_from(*in, used);
    if (out->failed) {
        return KL_E_NOMEM;
    }

    /* llhttp does not limit chunk extensions and trailers. */
    p->framing_bytes = out->len > before ? 0 : p->framing_bytes + used;
    if ((status != HPE_OK && status != HPE_PAUSED) || p->framing_bytes > KL_HTTP_MAX_TRAILER) {
        return KL_E_INVALID_INPUT;
    }
    *ret_complete = status == HPE_PAUSED;
    return KL_OK;
}
