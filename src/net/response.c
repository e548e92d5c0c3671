/* HTTP responses: headers, CORS, bodies and errors. The response body stays in the request's `out` buffer until it has
 * been sent, and is not copied. */
#include "net/internal.h"

#include <stdio.h>

/* The Durable Streams protocol needs these CORS headers, regardless of the security.cors settings. */
#define STREAM_HEADERS_IN                                                                                              \
    "Authorization,Content-Type,If-None-Match,Last-Event-ID,Stream-Seq,Stream-TTL,Stream-Expires-At,Stream-Closed,"    \
    "Stream-Forked-From,Stream-Fork-Offset,Stream-Fork-Sub-Offset,Producer-Id,Producer-Epoch,Producer-Seq"
#define STREAM_HEADERS_OUT                                                                                             \
    "ETag,Location,Stream-Next-Offset,Stream-Cursor,Stream-Up-To-Date,Stream-Closed,Stream-TTL,Stream-Expires-At,"     \
    "Stream-SSE-Data-Encoding,Producer-Epoch,Producer-Seq,Producer-Expected-Seq,Producer-Received-Seq"

/* ---- headers ---- */

void kl_net__add_header(struct kl_net__request *r, const char *lower_name, struct kl_slice value) {
    h2o_req_t *req = r->req;
    char *copy = h2o_mem_alloc_pool(&req->pool, value.len + 1);
    if (value.len) {
        memcpy(copy, value.ptr, value.len);
    }
    h2o_add_header_by_str(&req->pool, &req->res.headers, lower_name, strlen(lower_name), 1, NULL, copy, value.len);
}

static void add_header_str(struct kl_net__request *r, const char *name, const char *value) {
    kl_net__add_header(r, name, kl_slice_str(value));
}

void kl_net__add_retry(struct kl_net__request *r) {
    char seconds[16];
    snprintf(seconds, sizeof seconds, "%u", KL_MAX(r->retry_s, 1u));
    add_header_str(r, "retry-after", seconds);
}

bool kl_net__origin_allowed(const struct kl_net *n, struct kl_slice origin) {
    const struct kl_net_cors *cors = &n->o.cors;
    if (cors->any_origin || cors->n_origins == 0) {
        return true;
    }
    return kl_origin_listed(origin, cors->origins, cors->n_origins) ||
           (n->o.public_origin && kl_origin_listed(origin, &n->o.public_origin, 1));
}

/* Adds the CORS response headers if the request has an allowed Origin. */
static void add_cors(struct kl_net__request *r) {
    const struct kl_net_cors *cors = &r->loop->net->o.cors;
    if (!r->headers.origin.len) {
        return;
    }
    bool any = cors->any_origin || cors->n_origins == 0;
    if (!any) {
        add_header_str(r, "vary", "Origin");
    }
    if (!kl_net__origin_allowed(r->loop->net, r->headers.origin)) {
        return;
    }
    kl_net__add_header(r, "access-control-allow-origin", any ? KL_S("*") : r->headers.origin);
    /* Never allow credentials with a wildcard origin, because every site could then use the cookies. */
    if (!any && cors->credentials) {
        add_header_str(r, "access-control-allow-credentials", "true");
    }
    if (cors->expose && *cors->expose) {
        add_header_str(r, "access-control-expose-headers", cors->expose);
    }
    if (kl_slice_starts_with(r->path, KL_NET__STREAMS)) {
        add_header_str(r, "access-control-expose-headers", STREAM_HEADERS_OUT);
    }
}

void kl_net__preflight(struct kl_net__request *r) {
    const struct kl_net_cors *cors = &r->loop->net->o.cors;
    if (r->headers.origin.len && kl_net__origin_allowed(r->loop->net, r->headers.origin)) {
        struct kl_slice requested = kl_net__header(r, "access-control-request-headers");
        bool any = cors->headers && strcmp(cors->headers, "*") == 0;
        char age[16];
        snprintf(age, sizeof age, "%u", cors->max_age_s);
        add_header_str(r, "access-control-allow-methods", cors->methods ? cors->methods : "");
        kl_net__add_header(r, "access-control-allow-headers", any ? requested : kl_slice_str(cors->headers));
        if (kl_slice_starts_with(r->path, KL_NET__STREAMS)) {
            add_header_str(r, "access-control-allow-headers", STREAM_HEADERS_IN);
        }
        add_header_str(r, "access-control-max-age", age);
    }
    kl_net__respond(r, 204, NULL);
}

/* Returns the reason phrase for an HTTP status code. */
static const char *reason_of(int status) {
    static const struct {
        int status;
        const char *reason;
    } reasons[] = {{200, "OK"}, {201, "Created"}, {202, "Accepted"}, {204, "No Content"}, {206, "Partial Content"},
        {302, "Found"}, {303, "See Other"}, {304, "Not Modified"}, {308, "Permanent Redirect"}, {400, "Bad Request"},
        {401, "Unauthorized"}, {403, "Forbidden"}, {404, "Not Found"}, {405, "Method Not Allowed"}, {409, "Conflict"},
        {410, "Gone"}, {413, "Payload Too Large"}, {415, "Unsupported Media Type"}, {416, "Range Not Satisfiable"},
        {422, "Unprocessable Content"}, {426, "Upgrade Required"}, {428, "Precondition Required"},
        {429, "Too Many Requests"}, {500, "Internal Server Error"}, {501, "Not Implemented"}, {502, "Bad Gateway"},
        {503, "Service Unavailable"}, {507, "Insufficient Storage"}};
    for (size_t i = 0; i < sizeof reasons / sizeof reasons[0]; i++) {
        if (reasons[i].status == status) {
            return reasons[i].reason;
        }
    }
    return "Unknown";
}

/* Counts the response and its duration. Reads the clock only if kl_net__stop_clock has not already done so. */
static void count_response(struct kl_net__request *r, int status) {
    struct kl_net__counts *counts = &r->loop->counts;
    int64_t end_ns = r->end_ns ? r->end_ns : kl_clock_mono_ns();
    kl_count(&counts->responses[status / 100 - 1], 1);
    if (!r->waited) {
        kl_histogram_ns(&counts->duration_ns, end_ns - r->start_ns);
    }
}

void kl_net__start_response(
    struct kl_net__request *r, int status, const char *content_type, size_t length, h2o_generator_t *generator) {
    h2o_req_t *req = r->req;
    kl_net__body_abandon(r);
    count_response(r, status);
    req->res.status = status;
    req->res.reason = reason_of(status);
    if (status != 204 && status != 304) {
        req->res.content_length = length;
    }
    if (content_type) {
        h2o_add_header(&req->pool, &req->res.headers, H2O_TOKEN_CONTENT_TYPE, NULL, content_type, strlen(content_type));
    }
    h2o_add_header_by_str(&req->pool, &req->res.headers, H2O_STRLIT("x-request-id"), 0, NULL, r->id,
        strlen(r->id)); /* the id is not copied, because r outlives the response */
    add_cors(r);
    if (r->loop->phase != KL_NET_SERVING) {
        req->http1_is_persistent = 0;
    }
    kl_net__watch_send(r, length);
    h2o_start_response(req, generator);
}

bool kl_net__wants_body(const struct kl_net__request *r) {
    return !h2o_memis(r->req->method.base, r->req->method.len, H2O_STRLIT("HEAD"));
}

void kl_net__respond(struct kl_net__request *r, int status, const char *content_type) {
    static h2o_generator_t generator = {NULL, NULL};
    h2o_iovec_t body = h2o_iovec_init(r->out.data, content_type ? r->out.len : 0);
    kl_net__start_response(r, status, content_type, body.len, &generator);
    h2o_send(r->req, &body, body.len > 0 && kl_net__wants_body(r), H2O_SEND_STATE_FINAL);
}

void kl_net__respond_json(struct kl_net__request *r, int status) {
    if (r->out.failed) {
        kl_buf_clear(&r->out);
        kl_msg_put_error_response(&r->out,
            &(struct kl_msg_error_response){.error = KL_S("internal_error"), .message = KL_S("out of memory")});
        status = 500;
    }
    kl_net__respond(r, status, "application/json");
}

static void on_written(h2o_generator_t *g, h2o_req_t *req) {
    (void)g;
    h2o_send(req, NULL, 0, H2O_SEND_STATE_FINAL);
}

static void on_broken(h2o_generator_t *g, h2o_req_t *req) {
    struct kl_net__request *r = H2O_STRUCT_FROM_MEMBER(struct kl_net__request, watched, g);
    (void)req;
    r->on_undelivered(r);
}

void kl_net__respond_watched(struct kl_net__request *r, void (*on_undelivered)(struct kl_net__request *r)) {
    if (r->out.failed || kl_net__is_abandoned(r)) {
        on_undelivered(r);
        kl_net__respond_json(r, 200);
        return;
    }
    h2o_iovec_t body = h2o_iovec_init(r->out.data, r->out.len);
    r->watched = (h2o_generator_t){on_written, on_broken};
    r->on_undelivered = on_undelivered;
    kl_net__start_response(r, 200, "application/json", body.len, &r->watched);
    h2o_send(r->req, &body, 1, H2O_SEND_STATE_IN_PROGRESS);
}

/* Returns the duration of a request as reported to its client. Under a policy it is rounded up, because the exact time
 * would reveal whether a scan skipped hidden rows. */
static int64_t reported_ns(const struct kl_net__request *r, int64_t end_ns) {
    const int64_t step_ns = 10 * 1000000;
    int64_t took_ns = end_ns - r->start_ns;
    return r->exec.under_policy ? (took_ns / step_ns + 1) * step_ns : took_ns;
}

void kl_net__log_request(struct kl_net__request *r, int status, const char *code, const char *message) {
    const struct kl_exec *x = &r->exec;
    int64_t end_ns = r->end_ns ? r->end_ns : kl_clock_mono_ns();
    struct kl_slice sql = KL_SLICE_NONE;
    if (x->parts != NULL) {
        sql = x->failed_sql.len > 0 ? x->failed_sql : x->parts[0].sql;
    }
    kl_engine_request_ended(
        r->loop->net->o.engine, &(struct kl_request_end){.id = kl_slice_str(r->id),
                                    .user = r->session.actor.len > 0 ? r->session.actor : r->auth.user,
                                    .address = kl_slice_str(r->ip_text),
                                    .path = r->path,
                                    .sql = sql,
                                    .code = kl_slice_str(code),
                                    .error = kl_slice_str(message),
                                    .status = status,
                                    .took_ns = end_ns - r->start_ns,
                                    .reported_ns = reported_ns(r, end_ns),
                                    .ended_ns = end_ns});
}

void kl_net__respond_error(struct kl_net__request *r, int status, const char *code, const char *message) {
    kl_net__log_request(r, status, code, message);
    kl_buf_clear(&r->out);
    kl_msg_put_error_response(
        &r->out, &(struct kl_msg_error_response){.error = kl_slice_str(code), .message = kl_slice_str(message)});
    kl_net__respond_json(r, status);
}

/* ---- failures ---- */

int64_t kl_net__stop_clock(struct kl_net__request *r, int64_t now_ns) {
    r->end_ns = now_ns;
    return reported_ns(r, now_ns) / 1000;
}

static void put_failure(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err) {
    const struct kl_msg_sql_error error = {.code = kl_slice_str(kl_rc_wire(rc)),
        .sqlstate = kl_slice_str(kl_err_sqlstate(err, rc)),
        .message = kl_slice_str(err->msg),
        .details = kl_role_is_admin(r->session.actor_role) ? r->exec.failed_sql : KL_SLICE_NONE,
        .position = err->position,
        .hint = kl_slice_str(err->hint),
        .retryable = kl_rc_retryable(rc),
        .key_unsupported = err->mark == KL_MARK_KEY_UNSUPPORTED};
    kl_msg_put_sql_failure(&r->out, &(struct kl_msg_sql_failure){.results = KL_S("[]"),
                                        .took = kl_net__stop_clock(r, kl_clock_mono_ns()),
                                        .error = &error,
                                        .transaction_id = r->exec.transaction_id});
}

void kl_net__hide_internals(struct kl_net__request *r, enum kl_rc rc, struct kl_err *err) {
    if (kl_rc_http_status(rc) != 500) {
        return;
    }
    kl_log_error("net", "request %s: %s: %s", r->id, kl_rc_name(rc), err->msg);
    if (!kl_role_is_admin(r->session.actor_role)) {
        kl_fail(err, rc, "internal server error (request id %s)", r->id);
    }
}

void kl_net__respond_failure(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *original) {
    struct kl_err err = *original;
    if (rc == KL_E_NOMEM && r->charge.refused > 0) {
        rc = kl_charge_error(&r->charge, &err);
    }
    rc = kl_net__client_error(r, rc, &err);
    int status = kl_rc_http_status(rc);
    kl_net__hide_internals(r, rc, &err);
    if (!err.msg[0]) {
        kl_fail(&err, rc, "%s", kl_rc_name(rc));
    }
    if (status == 503 || rc == KL_E_RATE_LIMIT) {
        kl_net__add_retry(r);
    } else if (rc == KL_E_CONTENT_ENCODING) {
        kl_net__add_header(r, "accept-encoding", KL_S("gzip"));
    }
    kl_net__count_error(r, rc);
    if (r->auth_envelope) {
        const char *code = "internal_error";
        if (status == 401) {
            code = "unauthorized";
        } else if (status == 403) {
            code = "forbidden";
        } else if (status == 429) {
            code = "rate_limited";
        } else if (status == 503) {
            code = "overloaded";
        } else if (status == 400 || status == 415) {
            code = "invalid_input";
        }
        kl_net__respond_error(r, status, code, err.msg);
        return;
    }
    kl_net__trim_out(r);
    kl_buf_clear(&r->out);
    put_failure(r, rc, &err);
    kl_net__log_request(r, status, kl_rc_wire(rc), err.msg);
    kl_net__respond_json(r, status);
}

/* ---- errors that h2o generates ---- */

struct error_stream {
    h2o_ostream_t super;
    h2o_iovec_t body;
};

static void send_error_body(h2o_ostream_t *self, h2o_req_t *req, h2o_iovec_t *bufs, size_t n, h2o_send_state_t state) {
    struct error_stream *s = (void *)self;
    (void)bufs;
    (void)n;
    h2o_ostream_send_next(self, req, &s->body, 1, state);
}

/* Returns the JSON body for an error that h2o generated, allocated in the pool of `req`. */
static h2o_iovec_t error_body(h2o_req_t *req) {
    struct kl_msg_error_response m = {.error = KL_S("BAD_REQUEST"), .message = KL_S("invalid HTTP request")};
    const struct kl_net__loop *l = H2O_STRUCT_FROM_MEMBER(struct kl_net__loop, ctx, req->conn->ctx);
    ssize_t at = h2o_find_header(&req->headers, H2O_TOKEN_CONTENT_LENGTH, -1);
    if (req->res.status == 413) {
        m = (struct kl_msg_error_response){.error = KL_S("BODY_TOO_LARGE"),
            .message = KL_S("request body is too large"),
            .max_bytes = (int64_t)l->net->o.max_body_bytes};
        if (at >= 0) {
            kl_parse_i64(kl_net__slice(req->headers.entries[at].value), &m.size_bytes);
        }
        if (m.size_bytes <= m.max_bytes) {
            /* the body is within the server's general limit, so report the lower limit of the endpoints that accept
             * only short bodies */
            m.max_bytes = (int64_t)req->conn->ctx->globalconf->max_request_entity_size;
        }
    }
    char *buffer = h2o_mem_alloc_pool(&req->pool, 256);
    struct kl_buf body = kl_buf_on(buffer, 256);
    kl_msg_put_error_response(&body, &m);
    return h2o_iovec_init(body.data, body.len);
}

/* Replaces the body of an h2o error response with JSON, and counts the response. */
static void on_setup_ostream(h2o_filter_t *self, h2o_req_t *req, h2o_ostream_t **slot) {
    (void)self;
    if (req->res.status >= 400) {
        struct kl_net__loop *l = H2O_STRUCT_FROM_MEMBER(struct kl_net__loop, ctx, req->conn->ctx);
        kl_count(&l->counts.requests, 1); /* the request never reached kl_net__request_new, which normally counts it */
        kl_count(&l->counts.ended, 1);
        kl_count(&l->counts.responses[req->res.status / 100 - 1], 1);
        struct error_stream *s = (void *)h2o_add_ostream(req, sizeof *s, slot);
        s->super.do_send = send_error_body;
        s->body = error_body(req);
        req->res.content_length = s->body.len;
        h2o_set_header(&req->pool, &req->res.headers, H2O_TOKEN_CONTENT_TYPE, H2O_STRLIT("application/json"), 1);
        slot = &s->super.next;
    }
    h2o_setup_next_ostream(req, slot);
}

void kl_net__install_error_filter(h2o_pathconf_t *path) {
    h2o_filter_t *filter = h2o_create_filter(path, sizeof *filter);
    filter->on_setup_ostream = on_setup_ostream;
}
