/* What the server needs and what needs no server: parsers of what peers send, the limiter, two caches. No h2o, no
 * sockets but in taken.c; unit-tested and fuzzed alone. */
#ifndef KL_NET_PARTS_H
#define KL_NET_PARTS_H

#include "auth/auth.h"
#include "types/rows.h"

/* ==== http_text.c: small texts of HTTP ==== */
struct sockaddr;

/* ---- addresses ---- */
struct kl_ip {
    uint8_t bytes[16]; /* IPv4 as ::ffff:a.b.c.d */
};
struct kl_cidr {
    struct kl_ip net;
    unsigned bits; /* 0..128 */
};
#define KL_IP_TEXT_MAX 46
bool kl_ip_parse(struct kl_slice s, struct kl_ip *ret); /* also [::1] and a.b.c.d:port */
bool kl_ip_from_sockaddr(const struct sockaddr *sa, struct kl_ip *ret);
void kl_ip_format(const struct kl_ip *ip, char ret[KL_IP_TEXT_MAX]);
bool kl_ip_is_loopback(const struct kl_ip *ip);             /* 127.0.0.1 and ::1 */
bool kl_cidr_parse(struct kl_slice s, struct kl_cidr *ret); /* an address, or address/bits */
bool kl_cidr_match(const struct kl_cidr *c, const struct kl_ip *ip);
/* What one customer of a provider has, for limits: an IPv4 address, or the /64 of an IPv6 address. Borrows it. */
struct kl_slice kl_ip_site(const struct kl_ip *ip);
/* Who is behind a trusted proxy. Each proxy appends whom it hears, so the list is read from its end: *client moves on
 * to each address that a trusted one names. False: it has arrived. True: all of them are trusted, and an earlier header
 * of the name goes on. */
bool kl_forwarded_for(struct kl_slice hops, const struct kl_cidr *trusted, size_t n, struct kl_ip *client);

/* ---- headers ---- */
/* Value of a cookie in a Cookie header, without quotes; ptr NULL when absent. The first one
 * wins. */
struct kl_slice kl_cookie_get(struct kl_slice header, const char *name);
/* The media type without parameters, case ignored. */
bool kl_media_type_is(struct kl_slice content_type, const char *want);
/* A parameter of a header value such as boundary="x"; quotes removed; ptr NULL when absent. */
struct kl_slice kl_header_param(struct kl_slice value, const char *name);
/* Whether a comma list holds the token, case ignored: Connection: keep-alive, Upgrade. */
bool kl_header_has_token(struct kl_slice value, const char *token);
/* 1..64 of [A-Za-z0-9._:-]: safe to log and send back. */
bool kl_request_id_ok(struct kl_slice id);
/* "Bearer x" -> x; the scheme in any case; ptr NULL when it is another one or nothing follows. */
struct kl_slice kl_auth_scheme(struct kl_slice authorization, const char *scheme);
/* A range of bytes as a Range header asks for it. False: none, or several, or not understood: the whole
 * is sent. An empty one (length 0) cannot be satisfied. */
bool kl_range_parse(struct kl_slice header, uint64_t size, uint64_t *ret_offset, uint64_t *ret_length);
/* "Sat, 01 Jan 2026 10:00:00 GMT" */
void kl_http_date(struct kl_buf *out, int64_t wall_us);

/* ---- origins ---- */
/* Exactly one of the list, but for the case of letters and a trailing slash in the list. */
bool kl_origin_listed(struct kl_slice origin, const char *const *list, size_t n);

/* ---- query strings ---- */
/* Raw (still encoded) value of a parameter; ptr NULL when absent. */
struct kl_slice kl_query_get(struct kl_slice query, const char *name);
/* Percent-decodes; '+' is a space. False for a broken escape. */
bool kl_percent_decode(struct kl_slice s, struct kl_buf *out);

/* ==== multipart.c: multipart/form-data (RFC 7578), in pieces as it comes ==== */
#define KL_BOUNDARY_MAX 70

struct kl_multipart_head {
    struct kl_slice name, filename, type; /* type: Content-Type; empty: none */
    bool file;                            /* it has a filename, or its name starts with file: */
};
/* Any error ends the body. What they are given is gone after the call. */
struct kl_multipart_ops {
    enum kl_rc (*begin)(void *ctx, const struct kl_multipart_head *h, struct kl_err *err);
    enum kl_rc (*data)(void *ctx, struct kl_slice bytes, struct kl_err *err);
    enum kl_rc (*end)(void *ctx, struct kl_err *err);
};
struct kl_multipart {
    const struct kl_multipart_ops *ops;
    void *ctx;
    enum {
        KL_MULTIPART_START, /* before the first boundary */
        KL_MULTIPART_LINE,  /* behind a boundary, in its line */
        KL_MULTIPART_HEAD,
        KL_MULTIPART_CONTENT,
        KL_MULTIPART_ENDED
    } state;
    struct kl_buf rest;           /* not understood yet */
    struct kl_buf name, filename; /* of the part under way */
    struct kl_slice type;
    bool is_file, extended;         /* extended: its filename is that of filename*= */
    char mark[KL_BOUNDARY_MAX + 5]; /* "\r\n--boundary" */
    size_t mark_len;
};
/* Errors are KL_E_INVALID_INPUT with text "Invalid multipart payload: ...", and those of ops. After one of init, too,
 * deinit it. */
enum kl_rc kl_multipart_init(struct kl_multipart *m, struct kl_slice boundary, const struct kl_multipart_ops *ops,
    void *ctx, struct kl_err *err);
void kl_multipart_deinit(struct kl_multipart *m);
enum kl_rc kl_multipart_feed(struct kl_multipart *m, struct kl_slice bytes, struct kl_err *err);
/* Nothing more comes. */
enum kl_rc kl_multipart_end(const struct kl_multipart *m, struct kl_err *err);

/* ==== chunked.c: Transfer-Encoding: chunked ==== */
struct kl_chunked {
    enum {
        KL_CHUNKED_SIZE,
        KL_CHUNKED_EXTENSION,
        KL_CHUNKED_SIZE_LF,
        KL_CHUNKED_DATA,
        KL_CHUNKED_DATA_CR,
        KL_CHUNKED_DATA_LF,
        KL_CHUNKED_TRAILER,
        KL_CHUNKED_TRAILER_LF,
        KL_CHUNKED_END_LF,
        KL_CHUNKED_ENDED
    } state;
    uint64_t left; /* of the chunk */
    unsigned n;
}; /* zero: at the start */
/* Moves the content in `bytes` to their front. ret_taken: bytes that belong to the body, fewer than len once it has
 * ended. False: it is not valid. */
bool kl_chunked_decode(struct kl_chunked *d, char *bytes, size_t len, size_t *ret_taken, size_t *ret_len);

/* ==== limiter.c: how often a key (an address, a user) may do something. Memory is fixed; any thread ==== */
struct kl_limiter;
struct kl_limiter_options {
    uint32_t per_sec; /* 0: no limit */
    size_t keys;      /* remembered at a time; 0: 4096 */
};

struct kl_limiter *kl_limiter_new(const struct kl_limiter_options *o);
void kl_limiter_free(struct kl_limiter *l); /* accepts NULL */
/* Counts one; false: too many, and it makes sense to come again in a second. */
bool kl_limiter_take(struct kl_limiter *l, struct kl_slice key, int64_t now_ns);

/* ==== schema_cache.c: descriptions of columns that were written before. Belongs to one loop ==== */
struct kl_schema_cache;
struct kl_schema_cache *kl_schema_cache_new(void);
void kl_schema_cache_free(struct kl_schema_cache *c); /* accepts NULL */
/* Appends the same as kl_msg_put_columns. */
void kl_schema_cache_write(struct kl_schema_cache *c, struct kl_buf *out, const struct kl_sink_col *cols, size_t n);

/* ==== session_cache.c: credentials that were checked before: bearer tokens and (as keyed digests) Basic credentials.
 * Belongs to one loop ==== */
struct kl_session_cache;
struct kl_cached_session {
    struct kl_slice user, claims;
    struct kl_grant grant; /* Basic credentials: of the role alone */
    int64_t expires_s;     /* seconds since 1970; not used from then on */
    uint64_t generation;   /* of the tokens when it was checked: another one makes it stale */
    bool minute;           /* out: the first time in a minute */
};
struct kl_session_cache *kl_session_cache_new(void);
void kl_session_cache_free(struct kl_session_cache *c); /* accepts NULL */
/* The result is borrowed until the next put. */
bool kl_session_cache_get(
    struct kl_session_cache *c, struct kl_slice key, uint64_t generation, int64_t now_s, struct kl_cached_session *ret);
void kl_session_cache_put(struct kl_session_cache *c, struct kl_slice key, const struct kl_cached_session *s);

/* ==== taken.c: how much the peer of a TCP connection has taken ==== */
/* Bytes that it has acknowledged since the connection was opened; 0 when the system does not say. */
uint64_t kl_net__taken(int fd);

#endif
