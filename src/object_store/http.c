/* Performs one attempt of an HTTP request to a store: builds the URL, supplies the body, and records the response. */
#include "object_store/internal.h"
#include "os/pacing.h"

#include <errno.h>
#include <stdlib.h>

#define ERROR_TEXT_BYTES 4096        /* maximum bytes kept from the body of an error response */
#define TEXT_BYTES ((size_t)8 << 20) /* maximum size of a buffered response body, such as a listing page */

struct exchange {
    struct kl_object_store *store;
    struct kl_object_store__request *request;
    struct kl_object_store__response *response;
};

static enum kl_rc on_read(void *ctx, void *to, size_t n, uint64_t at, size_t *ret_n, struct kl_err *err) {
    const struct exchange *x = ctx;
    ssize_t got = kl_object_store__pread(&x->request->body, to, n, at);
    if (got < 0 || (got == 0 && at < x->request->body.size)) {
        return kl_fail(err, KL_E_IO, "cannot read the file: %s", got < 0 ? strerror(errno) : "file was truncated");
    }
    *ret_n = (size_t)got;
    x->store->progress_ns = kl_clock_mono_ns();
    return KL_OK;
}

static enum kl_rc on_body(void *ctx, int status, struct kl_slice bytes, struct kl_err *err) {
    const struct exchange *x = ctx;
    struct kl_buf *text = &x->response->text;
    if (status / 100 != 2) {
        kl_buf_slice(text, kl_slice_head(bytes, ERROR_TEXT_BYTES - text->len));
        return KL_OK;
    }
    x->store->progress_ns = kl_clock_mono_ns();
    if (x->request->sink) {
        return kl_object_store__sink_write(x->request->sink, bytes, err);
    }
    kl_buf_slice(text, bytes);
    return text->failed ? kl_fail(err, KL_E_IO, "the response is larger than %zu bytes", TEXT_BYTES) : KL_OK;
}

static enum kl_rc on_wait(void *ctx, struct kl_err *err) {
    const struct exchange *x = ctx;
    return kl_object_store__check_silence(x->store, x->request->began_ns, err);
}

static void copy_value(char *to, size_t size, struct kl_slice v) {
    snprintf(to, size, "%.*s", KL_FMT(kl_slice(v.ptr, KL_MIN(v.len, size - 1))));
}

/* Parses a Content-Range value such as "bytes 5-9/20". The end is clamped to the object's size, because some servers
 * return the requested end even if the object is shorter. */
static void read_content_range(struct kl_object_store__response *a, struct kl_slice v) {
    unsigned long long from, to, size = 0;
    char text[80];
    copy_value(text, sizeof text, v);
    int n = sscanf(text, "bytes %llu-%llu/%llu", &from, &to, &size);
    if (n >= 2 && from <= to) {
        a->range_from = from;
        a->range_to = n == 3 && size > 0 ? KL_MIN(to, size - 1) : to;
    }
}

/* Stores the response headers that the backends use. */
static void on_header(void *ctx, struct kl_slice name, struct kl_slice v) {
    struct kl_object_store__response *a = ((struct exchange *)ctx)->response;
    uint64_t number;
    if (kl_slice_ieq_str(name, "etag")) {
        copy_value(a->etag, sizeof a->etag, v);
    } else if (kl_slice_ieq_str(name, "x-goog-generation")) {
        copy_value(a->generation, sizeof a->generation, v);
    } else if (kl_slice_ieq_str(name, "x-ms-error-code")) {
        copy_value(a->code, sizeof a->code, v);
    } else if (kl_slice_ieq_str(name, "x-ms-copy-status")) {
        copy_value(a->copy_status, sizeof a->copy_status, v);
    } else if (kl_slice_ieq_str(name, "content-range")) {
        read_content_range(a, v);
    } else if (kl_slice_ieq_str(name, "content-length") && kl_parse_u64(v, &number)) {
        a->bytes = number;
    } else if (kl_slice_ieq_str(name, "retry-after") && kl_parse_u64(v, &number)) {
        a->retry_after_ms = (int64_t)KL_MIN(number, (uint64_t)86400) * 1000;
    }
}

/* Returns the full URL of a request, which the caller frees, or NULL if memory runs out. */
static char *url_of(const struct kl_object_store *b, const struct kl_object_store__request *r) {
    if (r->url) {
        return kl_xstrdup(r->url);
    }
    struct kl_buf url = {0};
    kl_buf_printf(&url, "%s%s", b->origin, r->path);
    for (unsigned i = 0; i < r->n_query; i++) {
        kl_buf_printf(&url, "%c%s=", i == 0 ? '?' : '&', r->query[i].name);
        kl_percent_encode(&url, kl_slice_str(r->query[i].value), "");
    }
    if (r->raw_query) {
        kl_buf_printf(&url, "%c%s", r->n_query ? '&' : '?', r->raw_query);
    }
    kl_buf_u8(&url, 0);
    return url.failed ? NULL : url.data;
}

enum kl_rc kl_object_store__exchange(struct kl_object_store *b, struct kl_object_store__request *r,
    struct kl_object_store__response *a, const struct kl_deadline *until, struct kl_err *err) {
    kl_autofree char *url = url_of(b, r);
    KL_TRY_ALLOC(url, err);
    const struct kl_curl_request request = {.method = r->method,
        .url = url,
        .headers = r->headers,
        .n_headers = r->n_headers,
        .body_bytes = r->body.size,
        .no_proxy = b->is_local,
        .connect_timeout_ms = b->config.connect_timeout_ms,
        .stall_timeout_ms = b->config.stall_timeout_ms,
        .until = until,
        .read = on_read,
        .header = on_header,
        .write = on_body,
        .check = on_wait,
        .ctx = &(struct exchange){.store = b, .request = r, .response = a}};
    a->text.limit = TEXT_BYTES;
    kl_pacing_release();
    return kl_curl_send(b->web, &request, &a->status, err);
}
