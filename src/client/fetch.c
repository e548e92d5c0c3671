/* Downloads a file from any web server, and returns it in chunks as it arrives. Redirects are followed, except from
 * HTTPS to HTTP. */
#include "client/internal.h"

#include <stdio.h>
#include <stdlib.h>

#define REDIRECTS 5
#define STALL_MS 30000 /* timeout if no data arrives */
#define CHUNK_BYTES ((size_t)64 << 10)

struct kl_curl {
    struct kl_conn conn;
    struct kl_http http;
    SSL_CTX *tls;
    int cancel_fd;
    char *url;
    bool handed_out; /* true if http.body has been returned to the caller */
    uint64_t bytes;  /* number of response body bytes that precede the chunk in http.body */
};

bool kl_url_is_web(const char *text) {
    return strncasecmp(text, "http://", 7) == 0 || strncasecmp(text, "https://", 8) == 0;
}

/* Splits a URL into the server address and the path, which may be empty. The port defaults to 443 for HTTPS and 80 for
 * HTTP. */
static enum kl_rc split_url(const char *text, struct kl_url *ret, struct kl_slice *ret_path, struct kl_err *err) {
    const char *host = strstr(text, "://") + 3;
    size_t n = strcspn(host, "/?#");
    /* Look for the port only after the closing bracket, because an IPv6 address also contains colons. */
    const char *bracket = memrchr(host, ']', n), *name_end = bracket != NULL ? bracket : host;
    bool has_port = memchr(name_end, ':', (size_t)(host + n - name_end)) != NULL;
    const char *default_port = strncasecmp(text, "https", 5) == 0 ? ":443" : ":80";
    kl_autofree char *server = kl_xprintf("%.*s%s", (int)(host + n - text), text, has_port ? "" : default_port);
    *ret_path = kl_slice(host + n, strcspn(host + n, "#"));
    return kl_url_parse(kl_slice_str(server), ret, err);
}

static enum kl_rc send_get(struct kl_curl *f, struct kl_slice path, struct kl_err *err) {
    const char *host = strstr(f->url, "://") + 3;
    bool rooted = path.len > 0 && path.ptr[0] == '/';
    struct kl_buf b = {0};
    for (size_t i = 0; i < path.len; i++) {
        if (path.ptr[i] <= ' ' || path.ptr[i] == 0x7f) {
            return kl_fail(err, KL_E_INVALID_INPUT, "URL contains a space or control character; write a space as %%20");
        }
    }
    kl_buf_printf(&b, "GET %s%.*s HTTP/1.1\r\nHost: %.*s\r\nUser-Agent: kalam/%s\r\nAccept: */*\r\n\r\n",
        rooted ? "" : "/", KL_FMT(path), (int)strcspn(host, "/?#"), host, KL_VERSION);
    enum kl_rc rc = kl_conn__write(&f->conn, kl_buf_view(&b), kl_clock_mono_ms() + STALL_MS, err);
    kl_buf_deinit(&b);
    return rc;
}

/* Reads and parses the next part of the response. Returns KL_E_END if the response is already complete. */
static enum kl_rc read_some(struct kl_curl *f, struct kl_err *err) {
    char bytes[CHUNK_BYTES];
    size_t n = 0, used;
    if (f->http.state == KL_HTTP_DONE) {
        return KL_E_END;
    }
    enum kl_rc rc = kl_conn__read(&f->conn, bytes, sizeof(bytes), kl_clock_mono_ms() + STALL_MS, &n, err);
    if (rc == KL_E_END) {
        return kl_http_end(&f->http, err);
    }
    KL_TRY(rc);
    return kl_http_feed(&f->http, kl_slice(bytes, n), &used, err);
}

/* Opens a new connection for f->url, sends the GET request, and reads the response headers. */
static enum kl_rc start_request(struct kl_curl *f, struct kl_err *err) {
    struct kl_client_options o = {.cancel_fd = f->cancel_fd};
    struct kl_slice path;
    KL_TRY(split_url(f->url, &o.url, &path, err));
    if (o.url.tls && f->tls == NULL) {
        f->tls = kl_conn__tls_new(err);
        if (f->tls == NULL) {
            return KL_E_IO;
        }
    }
    kl_conn__close(&f->conn);
    kl_http_reset(&f->http);
    KL_TRY(kl_conn__open(&f->conn, &o, f->tls, err));
    KL_TRY(send_get(f, path, err));
    while (f->http.state == KL_HTTP_HEAD) {
        KL_TRY(read_some(f, err));
    }
    return KL_OK;
}

/* Sets f->url to the target of a redirect. The Location header must be an absolute URL or an absolute path on the same
 * server, and must not downgrade from HTTPS to HTTP. */
static enum kl_rc follow_redirect(struct kl_curl *f, struct kl_err *err) {
    struct kl_slice to = kl_http_header(&f->http, "location");
    bool rooted = to.len > 0 && to.ptr[0] == '/' && !kl_slice_starts_with(to, KL_S("//"));
    const char *host = strstr(f->url, "://") + 3;
    char *next =
        kl_xprintf("%.*s%.*s", rooted ? (int)(host - f->url + (ptrdiff_t)strcspn(host, "/?#")) : 0, f->url, KL_FMT(to));
    bool safe = kl_url_is_web(next) && !(strncasecmp(f->url, "https", 5) == 0 && strncasecmp(next, "https", 5) != 0);
    if (!safe) {
        kl_fail(err, KL_E_IO, "cannot follow the insecure or unsupported redirect to \"%s\"", next);
        free(next);
        return KL_E_IO;
    }
    free(f->url);
    f->url = next;
    return KL_OK;
}

static enum kl_rc open_url(struct kl_curl *f, struct kl_err *err) {
    for (int i = 0; i <= REDIRECTS; i++) {
        KL_TRY(start_request(f, err));
        int status = f->http.status;
        if (status == 200) {
            return KL_OK;
        }
        if (status != 301 && status != 302 && status != 303 && status != 307 && status != 308) {
            return kl_fail(err, KL_E_IO, "the server returned HTTP status %d", status);
        }
        KL_TRY(follow_redirect(f, err));
    }
    return kl_fail(err, KL_E_IO, "too many redirects (maximum %d)", REDIRECTS);
}

enum kl_rc kl_fetch_open(const char *url, int cancel_fd, struct kl_curl **ret, struct kl_err *err) {
    struct kl_curl *f = kl_xcalloc(1, sizeof(*f));
    f->conn.fd = -1;
    f->cancel_fd = cancel_fd;
    f->url = kl_xstrdup(url);
    kl_http_init(&f->http, KL_FETCH_MAX_BYTES);
    enum kl_rc rc = open_url(f, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "%.200s", url);
        kl_fetch_close(f);
        return rc;
    }
    *ret = f;
    return KL_OK;
}

enum kl_rc kl_fetch_next(struct kl_curl *f, struct kl_slice *ret, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    if (f->handed_out) {
        f->bytes += f->http.body.len;
        kl_buf_clear(&f->http.body);
    }
    while (rc == KL_OK && f->http.body.len == 0) {
        rc = read_some(f, err);
    }
    f->handed_out = true;
    *ret = kl_buf_view(&f->http.body);
    if (rc == KL_OK && f->bytes + ret->len > KL_FETCH_MAX_BYTES) {
        return kl_fail(err, KL_E_TOO_LARGE, "the file is larger than 256 GiB");
    }
    return rc;
}

void kl_fetch_close(struct kl_curl *f) {
    kl_conn__close(&f->conn);
    kl_http_deinit(&f->http);
    SSL_CTX_free(f->tls);
    free(f->url);
    free(f);
}
