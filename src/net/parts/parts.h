/* Components of the server that work without a running server: parsers for peer input and two caches.
 * Only tcp_acked.c uses sockets, so they are unit-tested and fuzzed on their own. */
#ifndef KL_NET_PARTS_H
#define KL_NET_PARTS_H

#include "auth/auth.h"
#include "types/rows.h"

/* ==== http_text.c: parsing of addresses, header values and query strings ==== */
struct sockaddr;

/* ---- addresses ---- */
struct kl_ip {
    uint8_t bytes[16]; /* IPv6 address; an IPv4 address is stored as ::ffff:a.b.c.d */
};
struct kl_cidr {
    struct kl_ip net;
    unsigned bits; /* prefix length, 0 to 128 */
};
#define KL_IP_TEXT_MAX 46
/* Parses an IPv4 or IPv6 address, including the forms [::1] and a.b.c.d:port. Returns false if it is invalid. */
bool kl_ip_parse(struct kl_slice s, struct kl_ip *ret);
/* Extracts the IP address of a socket address. Returns false if the family is neither IPv4 nor IPv6. */
bool kl_ip_from_sockaddr(const struct sockaddr *sa, struct kl_ip *ret);
/* Writes the address as a NUL-terminated string, in dotted notation for IPv4. */
void kl_ip_format(const struct kl_ip *ip, char ret[KL_IP_TEXT_MAX]);
bool kl_ip_is_loopback(const struct kl_ip *ip); /* Returns true only for 127.0.0.1 and ::1. */
/* Parses an address, or a range in the form address/bits. Returns false if it is invalid. */
bool kl_cidr_parse(struct kl_slice s, struct kl_cidr *ret);
/* Returns true if `ip` is in the range. */
bool kl_cidr_match(const struct kl_cidr *c, const struct kl_ip *ip);
/* Returns the key under which an address is rate-limited: the whole IPv4 address, or the /64 prefix of an IPv6 address,
 * which is what one customer of an ISP gets. The result borrows from `ip`. */
struct kl_slice kl_ip_limit_key(const struct kl_ip *ip);
/* Finds the client behind trusted proxies in an X-Forwarded-For value. Each proxy appends the address of its peer, so
 * the list is read from its end, and *client is set to each address that a trusted proxy reports. Returns false if the
 * search has ended at an untrusted or invalid entry. Returns true if all entries are trusted; the search then continues
 * in the previous X-Forwarded-For header. */
bool kl_forwarded_for(struct kl_slice hops, const struct kl_cidr *trusted, size_t n, struct kl_ip *client);

/* ---- headers ---- */
/* Returns the value of the first cookie called `name` in a Cookie header, without quotes. `ptr` is NULL if it is
 * absent. */
struct kl_slice kl_cookie_get(struct kl_slice header, const char *name);
/* Returns true if the media type, without its parameters, equals `want`. Case is ignored. */
bool kl_media_type_is(struct kl_slice content_type, const char *want);
/* Returns a parameter of a header value, such as boundary="x", without its quotes. `ptr` is NULL if it is absent. */
struct kl_slice kl_header_param(struct kl_slice value, const char *name);
/* Returns true if a comma-separated list, such as "keep-alive, Upgrade", contains `token`. Case is ignored. */
bool kl_header_has_token(struct kl_slice value, const char *token);
/* Returns true if `id` has 1 to 64 characters from [A-Za-z0-9._:-], which makes it safe to log and to send back. */
bool kl_request_id_ok(struct kl_slice id);
/* Returns the credentials of an Authorization header, such as "x" for "Bearer x". The scheme is case-insensitive. `ptr`
 * is NULL if the scheme differs or no credentials follow it. */
struct kl_slice kl_auth_scheme(struct kl_slice authorization, const char *scheme);
/* Parses a Range header with a single byte range, for content of `size` bytes. Returns false if the header is absent,
 * invalid or has several ranges; the whole content is then sent. A length of 0 means that the range cannot be
 * satisfied. */
bool kl_range_parse(struct kl_slice header, uint64_t size, uint64_t *ret_offset, uint64_t *ret_length);
/* Appends a time in HTTP date format, such as "Thu, 01 Jan 2026 10:00:00 GMT". */
void kl_http_date(struct kl_buf *out, int64_t wall_us);

/* ---- origins ---- */
/* Returns true if `origin` equals an entry of the list, ignoring case and a trailing slash in the entry. */
bool kl_origin_listed(struct kl_slice origin, const char *const *list, size_t n);

/* ---- query strings ---- */
/* Returns the value of a query parameter, still percent-encoded. `ptr` is NULL if it is absent. */
struct kl_slice kl_query_get(struct kl_slice query, const char *name);
/* Appends the percent-decoded string to `out`, converting '+' to a space. Returns false for an invalid escape or if
 * `out` is full. */
bool kl_percent_decode(struct kl_slice s, struct kl_buf *out);

/* ==== multipart.c: incremental parser for multipart/form-data (RFC 7578) ==== */
#define KL_BOUNDARY_MAX 70

struct kl_multipart_head {
    struct kl_slice name, filename, type; /* `type` is the part's Content-Type, or empty if it has none */
    bool file;                            /* the part has a filename, or its name starts with "file:" */
};
/* Callbacks for the parts of a body. An error from any of them aborts parsing. Their arguments are valid only during
 * the call. */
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
        KL_MULTIPART_LINE,  /* in the rest of a boundary line */
        KL_MULTIPART_HEAD,
        KL_MULTIPART_CONTENT,
        KL_MULTIPART_ENDED
    } state;
    struct kl_buf rest;           /* input that has not been parsed yet */
    struct kl_buf name, filename; /* name and filename of the current part */
    struct kl_slice type;
    bool is_file, extended;         /* `extended` means that the filename came from filename*= */
    char mark[KL_BOUNDARY_MAX + 5]; /* "\r\n--boundary" */
    size_t mark_len;
};
/* Initializes the parser. The caller must call kl_multipart_deinit even if this fails. The parser's functions return
 * KL_E_INVALID_INPUT with the message "invalid multipart payload: ...", or the error of a callback. */
enum kl_rc kl_multipart_init(struct kl_multipart *m, struct kl_slice boundary, const struct kl_multipart_ops *ops,
    void *ctx, struct kl_err *err);
/* Frees the parser's buffers. */
void kl_multipart_deinit(struct kl_multipart *m);
/* Parses the next bytes of the body and calls the callbacks. Input after the closing boundary is ignored. */
enum kl_rc kl_multipart_feed(struct kl_multipart *m, struct kl_slice bytes, struct kl_err *err);
/* Checks, at the end of the input, that the body was complete. */
enum kl_rc kl_multipart_end(const struct kl_multipart *m, struct kl_err *err);

/* ==== schema_cache.c: cache of JSON column descriptions; belongs to one event loop ==== */
struct kl_schema_cache;
/* Creates an empty schema cache. The caller frees it with kl_schema_cache_free. */
struct kl_schema_cache *kl_schema_cache_new(void);
void kl_schema_cache_free(struct kl_schema_cache *c); /* Frees the cache. Accepts NULL. */
/* Appends the same JSON as kl_msg_put_columns, copied from the cache if possible. */
void kl_schema_cache_write(struct kl_schema_cache *c, struct kl_buf *out, const struct kl_sink_col *cols, size_t n);

/* ==== session_cache.c: cache of verified bearer tokens and of keyed digests of Basic credentials; belongs to one event
 * loop ==== */
struct kl_session_cache;
struct kl_cached_session {
    struct kl_slice user, claims;
    struct kl_grant grant; /* for Basic credentials, only the role and acts_for_all are set */
    int64_t expires_s;     /* expiry in seconds since 1970; the entry is not used from then on */
    /* revocation counter (kl_tokens_generation) at verification; the entry is stale if its user changed later */
    uint64_t generation;
    bool first_in_minute; /* set by kl_session_cache_get on the entry's first hit in each minute */
};
/* Creates an empty session cache. The caller frees it with kl_session_cache_free. */
struct kl_session_cache *kl_session_cache_new(void);
/* Frees the cache and wipes its keys from memory. Accepts NULL. */
void kl_session_cache_free(struct kl_session_cache *c);
/* Looks up a credential. Returns false if it is absent or expired. The caller must check ret->generation. The strings
 * in *ret are borrowed until the next kl_session_cache_put. */
bool kl_session_cache_get(
    struct kl_session_cache *c, struct kl_slice key, int64_t now_s, struct kl_cached_session *ret);
/* Stores a copy of the session under `key`, replacing any entry in the same slot. Very long keys are not cached. */
void kl_session_cache_put(struct kl_session_cache *c, struct kl_slice key, const struct kl_cached_session *s);

/* ==== tcp_acked.c: progress of a TCP peer ==== */
/* Returns the number of bytes that the peer has acknowledged since the connection was opened, or 0 if the kernel does
 * not report it. */
uint64_t kl_net__tcp_bytes_acked(int fd);

#endif
