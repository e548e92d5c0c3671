/* POST /v1/api/copy?sql=COPY…: the statement is in the URL, and the body, which may have any length, holds the rows.
 *
 * The body is read in pieces, as fast as the engine consumes it. A compressed or short body is held in memory
 * as a whole. The caller's login is checked for every piece, because the transfer may outlast the token. */
#include "net/routes/routes.h"

struct copying {
    struct kl_feed feed;
    struct kl_net__request *request;
    struct kl_slice whole; /* the body if it is already in memory; passed to the engine in one piece */
    uint64_t length;       /* length of a streamed body, used to compute the progress; 0 if unknown */
    bool is_streamed;
};

static struct copying *of_feed(struct kl_feed *f) { return KL_CONTAINER_OF(f, struct copying, feed); }

/* Passes a piece of the body to the engine, or an error if the login has ended. */
static void on_piece(struct kl_net__request *r, enum kl_rc rc) {
    struct copying *c = of_feed(r->exec.feed);
    struct kl_err err = {0};
    const struct kl_net__body *body = &r->body;
    bool last = rc == KL_OK && !body->has_more;
    if (c->length > 0) {
        atomic_store(&c->feed.percent, (int)((c->length - body->left) * 100 / c->length));
    }
    if (rc != KL_OK) {
        kl_net__body_error(rc, &err);
    } else {
        rc = kl_net__check_login(r, &err);
    }
    if (rc == KL_E_CONFLICT) { /* not retryable, because earlier rows have been committed */
        rc = kl_fail(&err, KL_E_PERMISSION_DENIED, "the user's claims changed while rows were being received");
    }
    c->feed.take(&c->feed, last, rc, &err);
}

/* Supplies the next piece of the body to the engine. Implements kl_feed.read. */
static void read_text(struct kl_feed *f, struct kl_buf *out) {
    struct copying *c = of_feed(f);
    struct kl_err err = {0};
    if (!c->request->conn) {
        f->take(f, false, kl_fail(&err, KL_E_CANCELLED, "the client has disconnected"), &err);
    } else if (c->is_streamed && c->request->loop->phase != KL_NET_SERVING) {
        /* abort a streamed COPY at shutdown; a client that sent an Idempotency-Key can resume it after the restart */
        f->take(f, false, kl_fail(&err, KL_E_SHUTTING_DOWN, "the server is shutting down"), &err);
    } else if (c->is_streamed) {
        kl_buf_clear(out);
        kl_net__body_next(c->request, out, on_piece);
    } else {
        kl_buf_clear(out);
        kl_buf_slice(out, c->whole);
        enum kl_rc rc = out->failed ? kl_fail_memory(&err) : KL_OK;
        f->take(f, true, rc, &err);
    }
}

static void stop_text(struct kl_feed *f) { kl_net__body_stop(of_feed(f)->request); }

static struct kl_slice text_param(struct kl_net__request *r, const char *name) {
    struct kl_buf text = {0};
    struct kl_slice raw = kl_query_get(r->query, name);
    bool ok = raw.ptr && kl_percent_decode(raw, &text) && !text.failed && kl_utf8_valid(kl_buf_view(&text));
    struct kl_slice value = ok ? kl_arena_dup(&r->arena, kl_buf_view(&text)) : KL_SLICE_NONE;
    kl_buf_deinit(&text);
    return value;
}

/* Parses the query parameters, and prepares the statement and the body. */
static enum kl_rc prepare(struct copying *c, struct kl_err *err) {
    struct kl_net__request *r = c->request;
    struct kl_msg_sql_request request = {.sql = text_param(r, "sql")};
    struct kl_slice before = kl_query_get(r->query, "rows_before"), percent = kl_query_get(r->query, "percent");
    if (!request.sql.len) {
        return kl_fail(err, KL_E_EMPTY_SQL, "missing parameter \"sql\": the URL must include ?sql=COPY … FROM STDIN");
    }
    if (before.ptr && (!kl_parse_u64(before, &c->feed.rows_before) || c->feed.rows_before > INT64_MAX)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"rows_before\" must be a non-negative integer");
    }
    uint64_t client_percent = 0;
    if (percent.ptr && (!kl_parse_u64(percent, &client_percent) || client_percent > 100)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"percent\" must be an integer from 0 to 100");
    }
    KL_TRY(kl_net__use_namespace(r, text_param(r, "namespace_id"), err));
    c->is_streamed = r->body.has_more;
    c->length = c->is_streamed && !percent.ptr ? r->body.left : 0;
    int initial_percent = -1;
    if (percent.ptr) {
        initial_percent = (int)client_percent;
    } else if (c->length > 0) {
        initial_percent = 0;
    }
    atomic_init(&c->feed.percent, initial_percent);
    if (!c->is_streamed) {
        KL_TRY(kl_net__body(r, r->loop->net->options.max_body_bytes, &c->whole, err));
    }
    return kl_net__sql_prepare(r, &request, err);
}

/* Starts the COPY statement of an authenticated request. */
static void run(struct kl_net__request *r) {
    struct copying *c = KL_ARENA_NEW(&r->arena, struct copying);
    struct kl_exec *x = &r->exec;
    kl_net__clear_exec(r);
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }
    enum kl_rc rc = c ? KL_OK : kl_fail_memory(&x->err);
    if (c) {
        *c = (struct copying){.feed = {.read = read_text, .stop = stop_text}, .request = r};
        rc = prepare(c, &x->err);
    }
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &x->err);
        return;
    }
    x->feed = &c->feed;
    x->has_caller_session = true;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, x);
}

void kl_net__copy(struct kl_net__request *r) { kl_net__authenticate(r, run); }
