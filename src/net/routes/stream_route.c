/* /v1/streams/<path>: a durable stream of the caller, who is a user or an agent. The path is resolved only within that
 * user's scope, so it cannot name another user's stream. The exception is a document, which belongs to a row.
 *
 * In a cluster, routes.c has already forwarded writes to the leader and made reads wait for the read barrier. */
#include "net/core/oauth.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/routes/stream.h"

/* Validates the URL of an authenticated request, and starts the read or the write. */
static void run_method(struct kl_net__request *r) {
    struct kl_err *err = &r->exec.err;
    if (!kl_net__check_serving(r) || !kl_net__recheck_agent(r) || !kl_net__check_query_rate(r)) {
        return;
    }
    kl_net__charge(r);
    enum kl_rc rc = kl_net__stream_path(r, r->path, &r->stream->path, err);
    if (rc == KL_OK && kl_query_get(r->query, "user_id").ptr != NULL) {
        rc = kl_fail(err, KL_E_INVALID_INPUT,
            "the parameter user_id is not supported, because a stream belongs to the user of the token");
    }
    if (rc == KL_OK && kl_slice_starts_with(kl_slice_str(r->stream->path), KL_S(KL_DURABLE_DOCUMENTS))) {
        rc = kl_net__document_new(r, err);
    }
    /* The statements on a document's row determine its group. */
    r->needs_callers_group = r->stream->document == NULL;
    if (rc == KL_OK && r->needs_callers_group) {
        rc = kl__fence_user(kl_net__engine(r), r->session.user, err);
    }
    if (rc != KL_OK) {
        kl_net__stream_fail(r, rc, KL_DURABLE_INVALID, err);
    } else if (kl_net__is_read_method(r)) {
        kl_net__stream_read(r);
    } else if (r->forward_body.ptr != NULL && kl_net__may_forward(r)) {
        kl_net__forward(r);
    } else if (r->stream->document != NULL) {
        kl_net__document_write(r);
    } else {
        kl_net__stream_write(r);
    }
}

void kl_net__stream(struct kl_net__request *r) {
    r->stream = KL_ARENA_NEW(&r->arena, struct kl_net__stream);
    if (!r->stream) {
        kl_net__respond_error(r, 500, "internal_error", "out of memory");
        return;
    }
    /* read the revocation counter before authenticating, so that a concurrent revocation triggers another token
     * check */
    r->stream->generation = kl_tokens_generation(r->loop->net->options.tokens);
    /* EventSource, and other readers that accept only a URL, cannot send headers, so reads may use the login cookie. */
    bool by_cookie = kl_net__is_read_method(r) && !r->headers.authorization.len;
    if (by_cookie) {
        kl_net__authenticate_link(r, run_method);
    } else {
        kl_net__authenticate_either(r, run_method);
    }
}
