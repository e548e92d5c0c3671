/* Socket-independent parts of an HTTP/1.1 client: parsing of server URLs and of responses. Can be used from any
 * thread. */
#ifndef KL_HTTP_H
#define KL_HTTP_H

#include "base/base.h"

/* ---- url.c: server addresses ---- */
struct kl_url {
    bool tls;
    uint16_t port;
    char host[256];      /* the host name or IP address to resolve, without brackets */
    char authority[272]; /* host and port as written in a URL, such as host:port or [::1]:port */
};
#define KL_URL_DEFAULT_PORT 8080

/* Parses "http://host:port", "https://host:port", or an address without a scheme. The default scheme is http for a
 * loopback host and https for any other. The default port is 443 for https and 8080 for http. Returns
 * KL_E_INVALID_INPUT for a path other than "/", a query or user:password. */
enum kl_rc kl_url_parse(struct kl_slice text, struct kl_url *ret, struct kl_err *err);
/* Maximum number of addresses in a list. */
#define KL_URLS_MAX 16
/* Parses a comma-separated list of addresses of servers that belong to the same database. */
enum kl_rc kl_url_parse_list(struct kl_slice text, struct kl_url ret[KL_URLS_MAX], size_t *ret_n, struct kl_err *err);
/* Builds a URL from a host and a port, where port 0 selects the default. Uses TLS unless the host is a loopback
 * address. */
enum kl_rc kl_url_from_host(struct kl_slice host, int port, struct kl_url *ret, struct kl_err *err);
/* Returns whether the host is localhost, 127.0.0.1 or ::1. A local token may be sent only to these hosts. */
bool kl_url_is_local(const struct kl_url *url);

/* ---- response.c: an incremental response parser ---- */
#define KL_HTTP_MAX_HEAD (64 * 1024)

enum kl_http_state { KL_HTTP_HEAD, KL_HTTP_BODY, KL_HTTP_DONE };

struct kl_http {
    enum kl_http_state state;
    int status;      /* 0 in the state KL_HTTP_HEAD */
    bool keep_alive; /* the connection can be used for another request */
    struct kl_buf head;
    struct kl_buf body; /* the content so far, which the caller may consume and clear between calls */
    struct kl_http__decoder *decoder;
};
/* Initializes a parser that accepts bodies of at most `max_body` bytes. The caller frees it with kl_http_deinit. */
void kl_http_init(struct kl_http *h, size_t max_body);
/* Frees the parser's buffers. */
void kl_http_deinit(struct kl_http *h);
void kl_http_reset(struct kl_http *h); /* Resets the parser for the next response, and keeps its buffers. */
/* Consumes input until the response is complete (state KL_HTTP_DONE) or the input ends, and stores the number of bytes
 * consumed in *ret_used. Returns KL_E_CORRUPT for a malformed response, or KL_E_TOO_LARGE if a limit is exceeded. */
enum kl_rc kl_http_feed(struct kl_http *h, struct kl_slice in, size_t *ret_used, struct kl_err *err);
/* Signals that the connection has closed. This completes a body without a length. Returns KL_E_IO for any other
 * incomplete response. */
enum kl_rc kl_http_end(struct kl_http *h, struct kl_err *err);
/* Returns the value of a header, borrowed from the parser. The pointer is NULL if the header is absent or the header
 * section is incomplete. */
struct kl_slice kl_http_header(const struct kl_http *h, const char *name);
/* Reads the next header from *rest, which the caller initializes to kl_buf_view(&h->head). Returns false if there are
 * no more headers. */
bool kl_http_next_header(struct kl_slice *rest, struct kl_slice *ret_name, struct kl_slice *ret_value);

#endif
