/* Request objects: creation, recycling, and access to the headers, the client address and the body.
 *
 * Both the connection and an asynchronous operation can hold the object. The connection releases it when the response
 * has been sent or has failed. From then on `conn` is NULL, and a later response is dropped. When neither holds the
 * object, it returns to the loop's free list. */
#include "auth/size_limits.h"
#include "net/core/routing.h"

#include <openssl/crypto.h>
#include <stdlib.h>
#include <sys/mman.h>

#define IDLE_MAX 256
#define KEEP_OUT_BYTES (64u << 10)
/* Inherited buffers are charged to no user. A loop with more waiting requests than this keeps only smaller ones. */
#define FEW_REQUESTS 128
#define KEEP_MANY_BYTES (16u << 10)
#define KEEP_SMALL_BYTES (4u << 10)
#define ARENA_MIN (64u << 20)

void kl_net__trim_out(struct kl_net__request *r) {
    if (r->out.cap > KEEP_OUT_BYTES) {
        kl_buf_deinit(&r->out);
    }
}

static void empty_buffer(struct kl_buf *b, size_t keep_bytes) {
    if (b->cap > keep_bytes) {
        kl_buf_deinit(b);
    }
    kl_buf_clear(b);
}

static void request_free(struct kl_net__request *r) {
    kl_http_parser_free(r->parser);
    kl_arena_deinit(&r->arena);
    kl_buf_deinit(&r->short_body);
    kl_buf_deinit(&r->response_headers);
    kl_buf_deinit(&r->framing);
    kl_buf_deinit(&r->out);
    free(r);
}

void kl_net__recycle(struct kl_net__request *r) {
    struct kl_net__loop *l = r->loop;
    if (r->start_ns != 0) {
        kl_count(&l->counts.ended, 1);
    }

    if (r->is_body_mapped) {
        munmap((void *)r->forward_body.ptr, r->forward_body.len);
    }
    free(r->login);
    kl_http_parser_reset(r->parser);
    bool has_many = l->n_requests > FEW_REQUESTS;
    kl_arena_reset(&r->arena);
    if (has_many && r->arena.used > KEEP_MANY_BYTES) {
        kl_arena_deinit(&r->arena);
    }
    kl_buf_deinit(&r->whole);
    empty_buffer(&r->short_body, KEEP_SMALL_BYTES);
    empty_buffer(&r->response_headers, KEEP_SMALL_BYTES);
    empty_buffer(&r->framing, KEEP_SMALL_BYTES);
    empty_buffer(&r->out, has_many ? KEEP_MANY_BYTES : KEEP_OUT_BYTES);
    kl_charge_end(&r->charge);

    if (l->n_idle >= IDLE_MAX) {
        request_free(r);
        return;
    }
    kl_net__list_add(&l->idle, &r->link);
    l->n_idle++;
}

bool kl_net__is_root_token(const struct kl_net *n, struct kl_slice token) {
    return n->root_token_len > 0 && token.len == n->root_token_len &&
           CRYPTO_memcmp(token.ptr, n->root_token, token.len) == 0;
}

void kl_net__cancel(struct kl_net__request *r) {
    atomic_store(&r->exec.cancelled, true);
    kl_net__body_cancel(r);
    if (r->forward != NULL) {
        r->loop->handlers->cancel_forward(r);
    } else if (r->endpoint->cancel != NULL) {
        r->endpoint->cancel(r);
    }
}

void kl_net__request_detach(struct kl_net__request *r) {
    if (r->endpoint->detach != NULL) {
        r->endpoint->detach(r);
    }
    kl_net__body_stop(r);
    r->conn = NULL;
    kl_net__reader_stop(&r->response.reader);
    if (r->busy) {
        kl_net__cancel(r);
    } else {
        kl_net__recycle(r);
    }
}

struct kl_slice kl_net__header(const struct kl_net__request *r, const char *lower_name) {
    const struct kl_slice name = kl_slice_str(lower_name);
    for (size_t i = 0; i < r->head.n_headers; i++) {
        if (kl_slice_eq(r->head.headers[i].name, name)) {
            return r->head.headers[i].value;
        }
    }
    return KL_SLICE_NONE;
}

bool kl_net__is_read_method(const struct kl_net__request *r) {
    const struct kl_slice method = r->head.method;
    return kl_slice_eq(method, KL_S("GET")) || kl_slice_eq(method, KL_S("HEAD"));
}

/* Returns the field of `h` for a lowercase header name, or NULL if the header is not collected. */
static struct kl_slice *header_field(struct kl_net__headers *h, struct kl_slice name) {
    switch (name.len) {
    case 6:
        return kl_slice_eq(name, KL_S("origin")) ? &h->origin : NULL;
    case 9:
        if (kl_slice_eq(name, KL_S("forwarded"))) {
            return &h->forwarded;
        }
        return kl_slice_eq(name, KL_S("x-real-ip")) ? &h->real_ip : NULL;
    case 11:
        return kl_slice_eq(name, KL_S("traceparent")) ? &h->traceparent : NULL;
    case 12:
        if (kl_slice_eq(name, KL_S("content-type"))) {
            return &h->content_type;
        }
        return kl_slice_eq(name, KL_S("x-request-id")) ? &h->request_id : NULL;
    case 13:
        return kl_slice_eq(name, KL_S("authorization")) ? &h->authorization : NULL;
    case 15:
        if (kl_slice_eq(name, KL_S("x-forwarded-for"))) {
            return &h->forwarded_for;
        }
        return kl_slice_eq(name, KL_S("idempotency-key")) ? &h->idempotency_key : NULL;
    case 16:
        return kl_slice_eq(name, KL_S("content-encoding")) ? &h->content_encoding : NULL;
    case 17:
        if (kl_slice_eq(name, KL_S("x-forwarded-proto"))) {
            return &h->forwarded_proto;
        }
        return kl_slice_eq(name, KL_S("x-kalam-forwarded")) ? &h->kalam_forwarded : NULL;
    default:
        return NULL;
    }
}

/* Fills in r->headers. If a header is repeated, its first value is used. */
static void find_headers(struct kl_net__request *r) {
    for (size_t i = 0; i < r->head.n_headers; i++) {
        struct kl_slice *field = header_field(&r->headers, r->head.headers[i].name);
        if (field && !field->ptr) {
            *field = r->head.headers[i].value;
        }
    }
}

/* Sets r->ip to the client address that a trusted proxy reports. Multiple X-Forwarded-For headers form one list that is
 * read from its end, so the last header is processed first. */
static void find_forwarded(struct kl_net__request *r) {
    const struct kl_net *n = r->loop->net;
    struct kl_ip real;
    if (!r->headers.forwarded_for.ptr) {
        if (kl_ip_parse(r->headers.real_ip, &real) && !kl_ip_is_loopback(&real)) {
            r->ip = real;
        }
        return;
    }
    for (size_t i = r->head.n_headers; i-- > 0;) {
        if (kl_slice_eq(r->head.headers[i].name, KL_S("x-forwarded-for")) &&
            !kl_forwarded_for(r->head.headers[i].value, n->proxies, n->options.n_trusted_proxies, &r->ip)) {
            return;
        }
    }
}

/* Returns true if a Host header has a domain name, which a client on this machine does not need. */
static bool is_public_name(struct kl_slice host) {
    const char *dot = host.len > 0 ? memrchr(host.ptr, '.', host.len) : NULL;
    if (dot == NULL) {
        return false;
    }
    struct kl_slice label = kl_slice_from(host, (size_t)(dot + 1 - host.ptr));
    bool is_address = label.len > 0 && label.ptr[0] >= '0' && label.ptr[0] <= '9';
    return !is_address && !kl_slice_starts_with(label, KL_S("localhost"));
}

/* Returns true if a request from a loopback address shows signs of a reverse proxy, such as HTTP/1.0, which nginx uses
 * by default. A proxy need not leave any sign, so no data may be protected by this check alone. */
static bool seems_proxied(const struct kl_net__request *r) {
    const struct kl_net__conn *c = r->conn;
    if (c->in_process || c->tunnel != NULL) {
        return false;
    }
    /* With TLS, a local client also uses the name in the certificate. */
    bool has_sign = !r->head.is_http_1_1 || (c->transport.tls == NULL && is_public_name(r->head.host)) ||
                    r->headers.forwarded_proto.len > 0 || kl_net__header(r, "via").len > 0 ||
                    kl_net__header(r, "x-forwarded-host").len > 0;
    return has_sign && !kl_net__is_root_token(r->loop->net, kl_auth_scheme(r->headers.authorization, "Bearer"));
}

/* Determines the client's address and whether the client is local. A proxied request is never local, even if the proxy
 * is on this machine. */
static void find_client(struct kl_net__request *r) {
    const struct kl_net__conn *c = r->conn;
    const struct kl_net__headers *h = &r->headers;
    r->ip = c->ip;
    bool has_only_loopback = c->loopback && !h->forwarded_for.len && !h->real_ip.len && !h->forwarded.len;
    r->hides_client = has_only_loopback && seems_proxied(r);
    r->local = has_only_loopback && !r->hides_client;
    r->https = c->transport.tls != NULL || c->tunnel != NULL; /* a tunnel's carrier has passed server.require_tls */
    if (r->loop->net->options.n_trusted_proxies && kl_net__trusted_proxy(r->loop->net, &c->ip)) {
        find_forwarded(r);
        if (h->forwarded_proto.ptr) {
            r->https = kl_slice_ieq_str(h->forwarded_proto, "https");
        }
        kl_ip_format(&r->ip, r->ip_text);
    } else {
        memcpy(r->ip_text, c->ip_text, sizeof r->ip_text);
    }
}

static void choose_id(struct kl_net__request *r) {
    struct kl_slice client_id = r->headers.request_id;
    if (kl_request_id_ok(client_id)) {
        memcpy(r->id, client_id.ptr, client_id.len);
        r->id[client_id.len] = '\0';
    } else {
        static const char hex[] = "0123456789abcdef";
        uint64_t v = kl_random_u64();
        for (int i = 0; i < 16; i++, v >>= 4) {
            r->id[i] = hex[v & 15];
        }
        r->id[16] = '\0';
    }
}

/* Returns a request object from the loop's free list, or allocates a new one. */
static struct kl_net__request *acquire_request(struct kl_net__loop *l) {
    if (l->n_idle > 0) {
        struct kl_net__request *r = KL_CONTAINER_OF(l->idle.prev, struct kl_net__request, link);
        kl_net__list_del(&r->link);
        l->n_idle--;
        return r;
    }
    struct kl_net__request *r = kl_xcalloc(1, sizeof *r);
    r->loop = l;
    r->parser = kl_http_parser_new();
    kl_buf_init(&r->short_body, KL_MIN(l->net->options.max_body_bytes, KL_NET__SHORT_BODY));
    kl_arena_init(&r->arena, ARENA_MIN);
    kl_buf_init(&r->out, l->net->options.max_result_bytes);
    r->arena.charge = r->out.charge = r->whole.charge = &r->charge;
    return r;
}

/* Returns the offset at which the path begins, so that "http://host/path?query" is treated like "/path?query". */
static size_t skip_origin(struct kl_slice target) {
    const char *sep =
        target.len && target.ptr[0] != '/' ? memmem(target.ptr, KL_MIN(target.len, (size_t)8), "://", 3) : NULL;
    size_t host = sep ? (size_t)(sep - target.ptr) + 3 : 0;
    const char *path = sep ? memchr(target.ptr + host, '/', target.len - host) : NULL;
    return path ? (size_t)(path - target.ptr) : 0;
}

struct kl_net__request *kl_net__request_new(struct kl_net__conn *c) {
    static const struct kl_net__endpoint defaults;
    struct kl_net__request *r = acquire_request(c->loop);
    const size_t reused = offsetof(struct kl_net__request, conn);
    memset((char *)r + reused, 0, sizeof *r - reused);
    r->conn = c;
    r->endpoint = &defaults;
    r->prefix_group = -1;
    r->session.role = r->session.actor_role = KL_ROLE_ANONYMOUS;
    kl_net__set_size_limits(r);
    return r;
}

void kl_net__set_size_limits(struct kl_net__request *r) {
    r->whole.limit = kl_size_limit(&r->session, r->loop->net->options.max_body_bytes, KL_ANONYMOUS_REQUEST_BYTES);
    r->arena.limit = KL_MAX((size_t)ARENA_MIN, 4 * r->whole.limit);
}

void kl_net__set_endpoint(struct kl_net__request *r, const struct kl_net__endpoint *endpoint) {
    KL_ASSERT(r->state == NULL && r->charge.budget == NULL);
    r->endpoint = endpoint;
    if (endpoint->state_size > 0) {
        r->state = kl_arena_calloc(&r->arena, 1, endpoint->state_size);
        KL_ASSERT(r->state != NULL); /* no budget applies yet, so this fails only where kl_xcalloc would */
    }
}

void kl_net__request_read_head(struct kl_net__request *r) {
    struct kl_slice target = r->head.target;
    const char *mark = memchr(target.ptr, '?', target.len);
    if (mark) {
        target.len = (size_t)(mark - target.ptr);
        r->query = kl_slice_from(r->head.target, target.len + 1);
    }
    r->path = kl_slice_from(target, skip_origin(target));
    if (kl_slice_starts_with(r->path, KL_S("/g/")) && kl__is_sharded(kl_net__engine(r))) {
        r->loop->handlers->read_prefix(r);
    }
    find_headers(r);
}

void kl_net__request_begin(struct kl_net__request *r) {
    r->start_ns = kl_clock_mono_ns();
    find_client(r);
    choose_id(r);
    kl_count(&r->loop->counts.requests, 1);
}

bool kl_net__path_part(struct kl_net__request *r, struct kl_slice *rest, struct kl_slice *ret) {
    const char *slash = rest->len ? memchr(rest->ptr, '/', rest->len) : NULL;
    struct kl_slice part = slash ? kl_slice(rest->ptr, (size_t)(slash - rest->ptr)) : *rest;
    struct kl_buf text = {0};
    bool ok = part.len && kl_percent_decode(part, &text) && !text.failed && kl_utf8_valid(kl_buf_view(&text));
    *ret = ok ? kl_arena_dup(&r->arena, kl_buf_view(&text)) : KL_SLICE_NONE;
    *rest = slash ? kl_slice_from(*rest, part.len + 1) : KL_SLICE_NONE;
    kl_buf_deinit(&text);
    return ret->len > 0;
}

bool kl_net__is_gzipped(const struct kl_net__request *r) {
    struct kl_slice encoding = r->headers.content_encoding;
    return kl_slice_ieq_str(encoding, "gzip") || kl_slice_ieq_str(encoding, "x-gzip");
}

kl_failure kl_net__gunzip_error(enum kl_rc rc, size_t max, struct kl_err *err) {
    if (rc == KL_E_NOMEM) {
        return kl_fail(err, rc, "out of memory");
    }
    if (rc == KL_E_TOO_LARGE) {
        return kl_fail(err, KL_E_INVALID_INPUT, "decompressed request body exceeds the limit of %zu bytes", max);
    }
    return kl_fail(err, KL_E_INVALID_INPUT, "request body is not valid gzip data");
}

enum kl_rc kl_net__body(struct kl_net__request *r, size_t max, struct kl_slice *ret, struct kl_err *err) {
    struct kl_slice encoding = r->headers.content_encoding;
    struct kl_slice body = r->whole.data ? kl_buf_view(&r->whole) : kl_buf_view(&r->short_body);
    struct kl_buf plain;
    if (!encoding.len || kl_slice_ieq_str(encoding, "identity")) {
        *ret = body;
        return body.len <= max ? KL_OK
                               : kl_fail(err, KL_E_INVALID_INPUT, "request body exceeds the limit of %zu bytes", max);
    }
    if (!kl_net__is_gzipped(r)) {
        return kl_fail(err, KL_E_CONTENT_ENCODING, "Content-Encoding must be gzip or none");
    }
    kl_buf_init(&plain, max);
    enum kl_rc rc = kl_gunzip(body, &plain);
    if (rc != KL_OK) {
        kl_net__gunzip_error(rc, max, err);
    } else {
        *ret = kl_arena_dup(&r->arena, kl_buf_view(&plain));
        rc = ret->ptr ? KL_OK : kl_fail_memory(err);
    }
    kl_buf_deinit(&plain);
    return rc;
}

struct kl_slice kl_net__own_body(struct kl_net__request *r, struct kl_slice body) {
    return r->whole.data ? body : kl_arena_dup(&r->arena, body);
}

enum kl_rc kl_net__read_json(
    struct kl_net__request *r, size_t max, const struct kl_msg_shape *shape, void *ret, struct kl_err *err) {
    struct kl_slice body;
    if (!kl_media_type_is(r->headers.content_type, "application/json")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: Content-Type must be application/json");
    }
    KL_TRY(kl_net__body(r, max, &body, err));
    body = kl_net__own_body(r, body);
    return body.ptr ? kl_msg_read(shape, (char *)body.ptr, body.len, &r->arena, ret, err) : kl_fail_memory(err);
}

void kl_net__request_free_idle(struct kl_net__loop *l) {
    while (l->n_idle > 0) {
        request_free(acquire_request(l));
    }
}

void kl_net__charge(struct kl_net__request *r) {
    if (!r->charge.budget) {
        kl_charge_begin(&r->charge, r->loop->net->options.budget, r->session.user);
    }
}

/* Clears r->exec except for the arrays of its error, which need not be filled. */
void kl_net__clear_exec(struct kl_net__request *r) {
    struct kl_exec *x = &r->exec;
    size_t before = offsetof(struct kl_exec, err), after = before + sizeof x->err;
    memset(x, 0, before);
    memset((char *)x + after, 0, sizeof *x - after);
    kl_err_clear(&x->err);
}

void kl_net__set_anonymous(struct kl_net__request *r) {
    r->session = (struct kl_session){.role = KL_ROLE_ANONYMOUS, .actor_role = KL_ROLE_ANONYMOUS};
    free(r->login);
    r->login = NULL;
    kl_net__clear_exec(r);
}
