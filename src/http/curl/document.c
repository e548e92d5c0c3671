/* Sends requests whose request and response bodies are small enough to be held in memory. */
#include "http/curl/client.h"

struct transfer {
    struct kl_slice form;
    struct kl_buf *out;
};

static enum kl_rc read_form(void *ctx, void *to, size_t n, uint64_t at, size_t *ret_n, struct kl_err *err) {
    const struct transfer *t = ctx;
    struct kl_slice piece = kl_slice_head(kl_slice_from(t->form, KL_MIN((size_t)at, t->form.len)), n);
    memcpy(to, piece.ptr, piece.len);
    *ret_n = piece.len;
    return KL_OK;
}

static enum kl_rc append_response(void *ctx, int status, struct kl_slice bytes, struct kl_err *err) {
    struct transfer *t = ctx;
    kl_buf_slice(t->out, bytes);
    return t->out->failed ? kl_fail(err, KL_E_TOO_LARGE, "the response exceeds the limit of %zu bytes", t->out->limit)
                          : KL_OK;
}

enum kl_rc kl_curl_fetch(
    struct kl_curl *w, const struct kl_curl_document *d, int *ret_status, struct kl_buf *out, struct kl_err *err) {
    struct kl_curl_header headers[3] = {{"accept", "application/json"}};
    size_t n = 1;
    KL_ASSERT(d->until.deadline_ns != 0);
    if (d->form.len > 0) {
        headers[n++] = (struct kl_curl_header){"content-type", "application/x-www-form-urlencoded"};
    }
    if (d->authorization) {
        headers[n++] = (struct kl_curl_header){"authorization", d->authorization};
    }
    const struct kl_curl_request r = {.method = d->form.len > 0 ? "POST" : "GET",
        .url = d->url,
        .headers = headers,
        .n_headers = n,
        .body_bytes = d->form.len,
        .no_proxy = kl_curl_is_loopback(kl_slice_str(d->url)),
        .stall_timeout_ms = INT64_MAX,
        .until = &d->until,
        .read = read_form,
        .write = append_response,
        .ctx = &(struct transfer){.form = d->form, .out = out}};
    return kl_curl_send(w, &r, ret_status, err);
}

static bool skip_prefix(struct kl_slice *s, const char *prefix) {
    bool has_prefix = kl_slice_starts_with(*s, kl_slice_str(prefix));
    *s = kl_slice_from(*s, has_prefix ? strlen(prefix) : 0);
    return has_prefix;
}

/* Only a port may appear between the host and the path, because localhost.example.com and localhost:1@example.com are
 * remote hosts. */
bool kl_curl_is_loopback(struct kl_slice url) {
    if (!(skip_prefix(&url, "http://") || skip_prefix(&url, "https://")) ||
        !(skip_prefix(&url, "localhost") || skip_prefix(&url, "127.0.0.1") || skip_prefix(&url, "[::1]"))) {
        return false;
    }
    for (bool port = skip_prefix(&url, ":"); port && url.len > 0 && url.ptr[0] >= '0' && url.ptr[0] <= '9';) {
        url = kl_slice_from(url, 1);
    }
    return url.len == 0 || url.ptr[0] == '/';
}
