/* POST /mcp: the HTTP transport of the Model Context Protocol (src/mcp/). It checks the origin and the token, forwards
 * writes to the leader, and streams events to listeners.
 *
 * The request is held from kl_mcp_start until `done`. */
#include "auth/size_limits.h"
#include "net/core/oauth.h"
#include "net/core/routing.h"
#include "net/routes/mcp_batch.h"
#include "net/routes/routes.h"
#include "net/ws/ws.h"

#include "auth/agent.h"
#include "mcp/mcp.h"
#include "request/user_statements.h"

struct kl_net__mcp {
    struct kl_mcp_request request;
    struct kl_net__request *http_request;
    enum kl_mcp_need need;
    struct kl_net__mcp_batch *batch; /* NULL for a single message */
    bool is_running;                 /* from kl_mcp_start until `done` */
    /* The following fields are used only for event streams. */
    char *events; /* events that are being sent; allocated in the arena */
    bool streams, is_sending, has_ended;
};

static struct kl_net__mcp *state_of(const struct kl_net__request *r) { return r->state; }

static struct kl_net__mcp *mcp_of(struct kl_mcp_request *m) { return KL_CONTAINER_OF(m, struct kl_net__mcp, request); }

static void respond_error(struct kl_net__request *r, enum kl_rc rc, const char *message) {
    struct kl_err err = {0};
    kl_net__respond_failure(r, kl_fail(&err, rc, "%s", message), &err);
}

/* ---- the response ---- */

static void return_messages(struct kl_net__request *r) { kl_mcp_undelivered(&state_of(r)->request); }

static void send_last_event(struct kl_net__request *r) { kl_net__send(r, kl_buf_view(&r->out), true); }

static void on_events_sent(struct kl_net__request *r) {
    state_of(r)->is_sending = false;
    if (state_of(r)->has_ended) {
        send_last_event(r);
    }
}

/* Sends server-sent events, starting the response on the first call. Returns false if the client has disconnected,
 * earlier events are still being sent, or memory runs out. */
static bool send_events(struct kl_mcp_request *m, struct kl_slice events) {
    struct kl_net__mcp *d = mcp_of(m);
    struct kl_net__request *r = d->http_request;
    if (!r->conn || d->is_sending || (!d->events && !(d->events = kl_arena_alloc(&r->arena, KL_MCP_EVENTS_MAX)))) {
        return false;
    }
    KL_ASSERT(events.len <= KL_MCP_EVENTS_MAX);
    memcpy(d->events, events.ptr, events.len);
    if (!d->streams) {
        d->streams = true;
        r->response.on_sent = on_events_sent;
        kl_net__add_header(r, "cache-control", KL_S("no-store"));
        kl_net__add_header(r, "x-accel-buffering", KL_S("no")); /* disables response buffering in nginx */
        kl_net__log_request(r, 200, "", "");
        kl_net__start_response(r, 200, "text/event-stream", KL_NET__UNKNOWN_LENGTH);
    }
    d->is_sending = true;
    kl_net__send(r, kl_slice(d->events, events.len), false);
    return true;
}

/* Sends the result of a completed MCP request, or forwards the request if this node is no longer the leader. */
static void respond(struct kl_net__request *r) {
    struct kl_mcp_request *m = &state_of(r)->request;
    m->rc = kl_net__client_error(r, m->rc, &m->err);
    if (kl_rc_http_status(m->rc) == 401 || (m->rc == KL_OK && m->missing_scopes != 0)) {
        kl_net__add_challenge(r, m->rc == KL_OK ? r->session.agent->scopes | m->missing_scopes : 0);
    }
    if (m->rc == KL_E_NOT_LEADER && !r->forwarded) {
        kl_net__forward(r);
    } else if (m->rc != KL_OK) {
        kl_net__respond_failure(r, m->rc, &m->err);
    } else if (m->status == 202) {
        kl_net__respond(r, 202, NULL);
    } else if (m->status == 200 && state_of(r)->need == KL_MCP_WRITES) {
        kl_net__log_request(r, 200, "", "");
        kl_net__respond_watched(r, return_messages);
    } else {
        kl_net__log_request(r, m->status, m->status == 200 ? "" : "MCP", "");
        kl_net__respond_json(r, m->status);
    }
}

/* Completes an MCP request by sending its response or ending its event stream. */
static void on_done(struct kl_mcp_request *m) {
    struct kl_net__mcp *d = mcp_of(m);
    struct kl_net__request *r = d->http_request;
    d->is_running = false;
    if (!r->conn) {
        return_messages(r);
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    d->has_ended = true;
    if (!d->streams) {
        respond(r);
    } else if (!d->is_sending) {
        send_last_event(r);
    }
}

/* ---- the request ---- */

static enum kl_rc check_caller(struct kl_mcp_request *m, struct kl_err *err) {
    return kl_net__check_login(mcp_of(m)->http_request, err);
}

static enum kl_rc check_planning(struct kl_mcp_request *m, struct kl_err *err) {
    const struct kl_net__request *r = mcp_of(m)->http_request;
    return kl_net__planning_allows(r->loop, kl_net__caller_id(r->loop->net, &r->session, &r->ip))
               ? KL_OK
               : kl_fail(err, KL_E_RATE_LIMIT, KL_NET__PLANNING_EXHAUSTED);
}

static void charge_planning(struct kl_mcp_request *m, int64_t start_ns, int64_t cpu_ns) {
    const struct kl_net__request *r = mcp_of(m)->http_request;
    kl_net__planning_charge(r->loop, kl_net__caller_id(r->loop->net, &r->session, &r->ip), start_ns, cpu_ns);
}

static void cancel(struct kl_net__request *r) {
    if (state_of(r)->batch != NULL) {
        kl_net__mcp_batch_cancel(state_of(r)->batch);
    } else if (state_of(r)->is_running) {
        kl_mcp_cancel(&state_of(r)->request);
    }
}

static void read_message(struct kl_net__request *r) { state_of(r)->need = kl_mcp_read(&state_of(r)->request); }

/* Starts the call in its user's Raft group. If a tool turns out to need group 0, that group runs the call again, and
 * logs it in the user's group. */
static void start_message(struct kl_net__request *r) {
    struct kl_net__mcp *d = state_of(r);
    bool may_be_global = d->need != KL_MCP_WAITS && r->forwarded && kl__owns_global_data(kl_net__engine(r));
    if (d->need != KL_MCP_COMPLETE && !may_be_global && !kl_net__check_user_group(r, r->session.user)) {
        return;
    }
    if (d->need == KL_MCP_COMPLETE) {
        respond(r);
    } else if (d->need == KL_MCP_WRITES && kl_net__may_forward(r)) {
        kl_net__forward(r);
    } else if (kl_net__check_serving(r)) {
        r->waited = d->need == KL_MCP_WAITS;
        d->is_running = true;
        kl_net__request_hold(r);
        kl_mcp_start(&d->request);
    }
}

/* Creates the MCP request from an authenticated HTTP request, parses its body and starts it. A long body is parsed in
 * the query pool. */
static void handle_request(struct kl_net__request *r) {
    static const struct kl_mcp_ops ops = {check_caller, send_events, on_done, check_planning, charge_planning};
    struct kl_err *err = &r->exec.err;
    struct kl_slice body;
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }
    enum kl_rc rc =
        kl_media_type_is(r->headers.content_type, "application/json")
            ? kl_net__body(r, kl_size_limit(&r->session, r->whole.limit, KL_ANONYMOUS_MESSAGE_BYTES), &body, err)
            : kl_fail(err, KL_E_INVALID_INPUT, "Content-Type must be application/json");
    if (rc == KL_OK) { /* the tools bind their arguments, and build statements from them */
        rc = kl_user_statements_check_feature(kl_net__engine(r), &r->session, KL_USER_STATEMENTS_AGENT, err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, err);
        return;
    }
    kl_net__charge(r);
    body = kl_net__own_body(r, body);
    r->forward_body = r->whole.data ? body : KL_SLICE_NONE;
    if (!body.ptr) {
        kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    if (kl_net__mcp_is_batch(r, body)) {
        state_of(r)->batch = kl_net__mcp_batch_start(r, body);
        if (state_of(r)->batch == NULL) {
            kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        }
        return;
    }
    state_of(r)->http_request = r;
    state_of(r)->request = (struct kl_mcp_request){.body = body,
        .version_header = kl_net__header(r, "mcp-protocol-version"),
        .method_header = kl_net__header(r, "mcp-method"),
        .name_header = kl_net__header(r, "mcp-name"),
        .session = r->session,
        .arena = &r->arena,
        .out = &r->out,
        .mcp = r->loop->net->mcp,
        .loop = r->loop->loop,
        .engine = r->loop->engine,
        .charge = &r->charge,
        .forwarded = kl_net__is_for_leader(r),
        .ops = &ops};
    if (body.len > KL_NET__SHORT_BODY) {
        kl_net__in_pool(r, read_message, start_message);
    } else {
        read_message(r);
        start_message(r);
    }
}

static bool is_loopback_origin(struct kl_slice origin) {
    struct kl_url url;
    return kl_url_parse(origin, &url, NULL) == KL_OK && kl_url_is_local(&url);
}

/* Returns true if the request's origin may call /mcp. Unlike other paths, /mcp rejects remote origins unless the
 * configuration allows them. The Host header is not trusted, because DNS rebinding lets a foreign page reach the server
 * under its own name. */
static bool is_origin_allowed(const struct kl_net__request *r) {
    const struct kl_net_options *o = &r->loop->net->options;
    struct kl_slice origin = r->headers.origin;
    return !origin.ptr || is_loopback_origin(origin) || o->cors.any_origin ||
           kl_origin_listed(origin, o->cors.origins, o->cors.n_origins) ||
           (o->public_origin && kl_origin_listed(origin, &o->public_origin, 1));
}

void kl_net__mcp(struct kl_net__request *r) {
    kl_net__set_anonymous(r);
    if (!is_origin_allowed(r)) {
        respond_error(r, KL_E_PERMISSION_DENIED,
            "requests to /mcp are not allowed from this origin (security.cors.allowed_origins)");
    } else if (r->query.len > 0) { /* ignoring a parameter such as `read_only=true` would mislead the client */
        respond_error(r, KL_E_INVALID_INPUT,
            "/mcp does not accept query parameters; the token's scope determines the permissions");
    } else {
        kl_net__authenticate_agent(r, handle_request);
    }
}

const struct kl_net__endpoint kl_net__mcp_endpoint = {
    .state_size = sizeof(struct kl_net__mcp), .cancel = cancel, .streams_response = true};
