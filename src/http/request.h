/* An incremental parser of HTTP/1.0 and HTTP/1.1 requests. It uses no sockets, and belongs to one thread at a time. */
#ifndef KL_HTTP_REQUEST_H
#define KL_HTTP_REQUEST_H

#include "http/http.h"

#define KL_HTTP_MAX_HEADERS 100
#define KL_HTTP_MAX_TRAILER (16 * 1024) /* bytes of chunk headers and trailers between two pieces of content */

struct kl_http_field {
    struct kl_slice name;  /* in lowercase */
    struct kl_slice value; /* without surrounding whitespace */
};

/* The request line and the headers. The slices are borrowed from the parser until it is reset. */
struct kl_http_head {
    struct kl_slice method, target;
    struct kl_slice host; /* absent only in HTTP/1.0 */
    const struct kl_http_field *headers;
    size_t n_headers;
    uint64_t content_length; /* in bytes; 0 if the body is chunked or absent */
    bool chunked;
    bool is_http_1_1;
    bool keep_alive;       /* the client allows another request on the connection */
    bool upgrade;          /* the request has an Upgrade header that its Connection header lists */
    bool expects_continue; /* the client waits for status 100 before it sends the body */
};

struct kl_http_parser;
/* Creates a parser for one request. The caller frees it with kl_http_parser_free. */
struct kl_http_parser *kl_http_parser_new(void);
/* Frees the parser. */
void kl_http_parser_free(struct kl_http_parser *p);
/* Prepares the parser for another request. After an error, the parser can only be reset or freed. */
void kl_http_parser_reset(struct kl_http_parser *p);
/* Consumes bytes from the front of *in, up to the end of the headers. Once they are complete, sets *ret_complete to
 * true and fills *ret. Returns KL_E_TOO_LARGE if they exceed KL_HTTP_MAX_HEAD bytes or KL_HTTP_MAX_HEADERS fields, and
 * KL_E_INVALID_INPUT if the request is malformed or the length of its body is ambiguous. */
enum kl_rc kl_http_parse_head(
    struct kl_http_parser *p, struct kl_slice *in, struct kl_http_head *ret, bool *ret_complete, struct kl_err *err);
/* Consumes bytes from the front of *in, up to the end of the body, and appends the decoded content to `out`. The head
 * must have declared a body. Sets *ret_complete to whether the body has ended. Returns KL_E_INVALID_INPUT if a chunk
 * is malformed, and KL_E_NOMEM if `out` is full. Chunk extensions and trailers are discarded. */
enum kl_rc kl_http_parse_body(struct kl_http_parser *p, struct kl_slice *in, struct kl_buf *out, bool *ret_complete);

#endif
