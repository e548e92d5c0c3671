/* /v1/streams/<path>: a durable stream of the caller, who is a user or an agent. The path is resolved only within that
 * user's scope, so it cannot name another user's stream. The exceptions are a document, which belongs to a row, and the
 * parameters user_id and writer.
 *
 * In a cluster, routes.c has already forwarded writes to the leader and made reads wait for the read barrier. */
#include "auth/agent.h"
#include "modules/users/users.h"
#include "net/core/routing.h"
#include "net/routes/durable.h"
#include "net/routes/routes.h"

/* The headers of the protocol, for CORS. */
#define STREAM_HEADERS_IN                                                                                              \
    "Authorization,Content-Type,If-None-Match,Last-Event-ID,Stream-Seq,Stream-TTL,Stream-Expires-At,Stream-Closed,"    \
    "Stream-Forked-From,Stream-Fork-Offset,Stream-Fork-Sub-Offset,Producer-Id,Producer-Epoch,Producer-Seq,"            \
    "Stream-Id,traceparent"
#define STREAM_HEADERS_OUT                                                                                             \
    "ETag,Location,Stream-Next-Offset,Stream-Cursor,Stream-Up-To-Date,Stream-Closed,Stream-TTL,Stream-Expires-At,"     \
    "Stream-Id,Document-Id,Document-Epoch,Document-Restarted,Document-Snapshot-Offset,Document-Free-Bytes,"            \
    "Document-Max-Update-Bytes,"                                                                                       \
    "Stream-SSE-Data-Encoding,Producer-Epoch,Producer-Seq,Producer-Expected-Seq,Producer-Received-Seq"

/* Decodes a query parameter that names a user. *ret is empty if the parameter is absent or names the session's user. */
static enum kl_rc read_other_user(
    struct kl_net__request *r, const char *name, struct kl_slice *ret, struct kl_err *err) {
    struct kl_slice text = kl_query_get(r->query, name), user = r->session.user;
    if (text.ptr != NULL &&
        (!kl_net__path_part(r, &text, &user) || text.ptr != NULL || kl_user_id_check(user, err) != KL_OK)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"%s\" must be a user id", name);
    }
    *ret = kl_slice_eq(user, r->session.user) ? KL_SLICE_NONE : user;
    return KL_OK;
}

/* Applies the parameters user_id, which switches the session to another user, and writer. */
static enum kl_rc select_user(struct kl_net__request *r, struct kl_err *err) {
    struct kl_net__stream *s = r->state;
    struct kl_slice user = KL_SLICE_NONE;
    KL_TRY(read_other_user(r, "user_id", &user, err));
    if (user.len > 0) {
        KL_TRY(kl_engine_act_as(kl_net__engine(r), &r->session, user, &r->arena, err));
    }
    KL_TRY(read_other_user(r, "writer", &s->writer, err));
    if (s->writer.len == 0) {
        return KL_OK;
    }
    if (!kl_net__is_read_method(r) || !kl_durable_is_into(s->path)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"writer\" is valid only for reading a stream under into/");
    }
    return kl_agent_reject(&r->session, "reading another user's stream", err);
}

/* Returns the namespace in a path of the form <prefix>/<namespace>.<table>/... */
static struct kl_slice namespace_of(const char *path) {
    const char *name = strchr(path, '/') + 1;
    return kl_slice(name, strcspn(name, "./"));
}

/* Validates the URL of an authenticated request, and starts the read or the write. */
static void run_method(struct kl_net__request *r) {
    struct kl_err *err = &r->exec.err;
    if (!kl_net__check_serving(r) || !kl_net__check_query_rate(r)) {
        return;
    }
    kl_net__charge(r);

    struct kl_net__stream *s = r->state;
    enum kl_rc rc = kl_net__stream_path(r, r->path, &s->path, err);
    if (rc == KL_OK) {
        rc = select_user(r, err);
    }
    bool is_document = rc == KL_OK && kl_slice_starts_with(kl_slice_str(s->path), KL_S(KL_DURABLE_DOCUMENTS));
    if (is_document || (rc == KL_OK && kl_durable_is_into(s->path))) {
        rc = kl_net__check_exposed(r, namespace_of(s->path), err);
    }
    if (rc == KL_OK && is_document) {
        rc = kl_net__document_new(r, err);
    }

    /* The statements on a document's row determine its group, and a shared stream is in its writer's group. */
    s->needs_callers_group = s->document == NULL && s->writer.len == 0;
    if (rc == KL_OK && s->needs_callers_group) {
        rc = kl__fence_user(kl_net__engine(r), r->session.user, err);
    }

    if (rc != KL_OK) {
        kl_net__stream_fail(r, rc, KL_DURABLE_INVALID, err);
    } else if (kl_net__is_read_method(r)) {
        kl_net__stream_read(r);
    } else if (r->forward_body.ptr != NULL && kl_net__may_forward(r)) {
        kl_net__forward(r);
    } else if (s->document != NULL) {
        kl_net__document_write(r);
    } else {
        kl_net__stream_write(r);
    }
}

void kl_net__stream(struct kl_net__request *r) {
    /* EventSource, and other readers that accept only a URL, cannot send headers, so reads may use the login cookie. */
    bool by_cookie = kl_net__is_read_method(r) && !r->headers.authorization.len;
    if (by_cookie) {
        kl_net__authenticate_link(r, run_method);
    } else {
        kl_net__authenticate_either(r, run_method);
    }
}

/* Streams use producer ids instead of an Idempotency-Key. */
static bool is_idempotent(const struct kl_net__request *r) {
    const struct kl_slice method = r->head.method;
    return kl_slice_eq_str(method, "PUT") ||
           (kl_slice_eq_str(method, "POST") && kl_net__header(r, "producer-id").len > 0);
}

static bool needs_callers_group(const struct kl_net__request *r) { return kl_net__stream_of(r)->needs_callers_group; }

const struct kl_net__endpoint kl_net__stream_endpoint = {.state_size = sizeof(struct kl_net__stream),
    .cancel = kl_net__stream_cancel,
    .watch = kl_net__stream_watch,
    .detach = kl_net__stream_detach,
    .allowed_headers = STREAM_HEADERS_IN,
    .exposed_headers = STREAM_HEADERS_OUT,
    .is_idempotent = is_idempotent,
    .needs_callers_group = needs_callers_group};
