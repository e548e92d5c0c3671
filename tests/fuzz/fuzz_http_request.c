/* Fuzzes the parser of HTTP requests with a stream of pipelined requests. The requests and their boundaries must not
 * depend on how the input is split into pieces, and no field may contain a line break.
 *
 * Input: u8 piece size minus one | stream. */
#include "http/request.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void put_field(struct kl_buf *out, struct kl_slice field) {
    for (size_t i = 0; i < field.len; i++) {
        KL_ASSERT(field.ptr[i] != '\r' && field.ptr[i] != '\n' && field.ptr[i] != '\0');
    }
    kl_buf_lstr(out, field);
}

static void put_request(struct kl_buf *out, const struct kl_http_head *head, struct kl_slice body) {
    KL_ASSERT(head->target.len > 0 && head->content_length == (head->chunked ? 0 : body.len));
    put_field(out, head->method);
    put_field(out, head->target);
    for (size_t i = 0; i < head->n_headers; i++) {
        KL_ASSERT(head->headers[i].name.len > 0);
        KL_ASSERT(memchr(head->headers[i].name.ptr, ' ', head->headers[i].name.len) == NULL);
        put_field(out, head->headers[i].name);
        put_field(out, head->headers[i].value);
    }
    kl_buf_u8(out, head->keep_alive);
    kl_buf_lstr(out, body);
}

/* Parses `stream` in pieces of `step` bytes up to the first error, and describes its complete requests in `out`. */
static void parse_stream(struct kl_slice stream, size_t step, struct kl_buf *out) {
    struct kl_http_parser *parser = kl_http_parser_new();
    struct kl_http_head head = {0};
    struct kl_buf body = {0};
    struct kl_err err;
    bool has_head = false;
    for (enum kl_rc rc = KL_OK; rc == KL_OK && stream.len > 0;) {
        size_t n = KL_MIN(step, stream.len);
        char *copy = memcpy(kl_xmalloc(n), stream.ptr, n); /* the parser must not keep pointers into a piece */
        struct kl_slice piece = kl_slice(copy, n);
        bool is_complete = false;
        if (has_head) {
            rc = kl_http_parse_body(parser, &piece, &body, &is_complete);
        } else {
            rc = kl_http_parse_head(parser, &piece, &head, &has_head, &err);
            is_complete = has_head && !head.chunked && head.content_length == 0;
        }
        stream = kl_slice_from(stream, n - piece.len);
        free(copy);

        if (is_complete) {
            put_request(out, &head, kl_buf_view(&body));
            kl_buf_le64(out, stream.len);
            kl_http_parser_reset(parser);
            kl_buf_clear(&body);
            has_head = false;
        }
    }
    kl_buf_deinit(&body);
    kl_http_parser_free(parser);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_buf whole = {0}, pieces = {0};
    if (size < 1 || size > KL_HTTP_MAX_TRAILER) { /* that limit is checked once per piece */
        return 0;
    }
    parse_stream(kl_slice(data + 1, size - 1), SIZE_MAX, &whole);
    parse_stream(kl_slice(data + 1, size - 1), (size_t)data[0] + 1, &pieces);
    KL_ASSERT(kl_slice_eq(kl_buf_view(&whole), kl_buf_view(&pieces)));
    kl_buf_deinit(&whole);
    kl_buf_deinit(&pieces);
    return 0;
}
