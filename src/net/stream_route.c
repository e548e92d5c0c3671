/* /v1/streams/<path>: a durable stream of the caller, who is a person or an agent. The path is looked up in that user's
 * scope and nowhere else, so no path names another user's stream.
 *
 * In a cluster routes.c has passed a write on to the leader, and has made a read wait until this server is fresh. */
#include "net/oauth.h"
#include "net/stream.h"

static void run_method(struct kl_net__request *r) {
    struct kl_err *err = &r->exec.err;
    if (!kl_net__serving(r) || !kl_net__agent_holds(r) || !kl_net__allowed_rate(r)) {
        return;
    }
    kl_net__charge(r);
    enum kl_rc rc = kl_net__stream_path(r, r->path, &r->stream->path, err);
    if (rc != KL_OK) {
        kl_net__stream_fail(r, rc, KL_DURABLE_INVALID, err);
    } else if (kl_net__only_reads(r)) {
        kl_net__stream_read(r);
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
    r->stream->generation = kl_tokens_generation(r->loop->net->o.tokens); /* before what it covers is read */
    /* EventSource, and readers that are given a mere address, can send no header. */
    bool by_cookie = kl_net__only_reads(r) && !r->headers.authorization.len;
    (by_cookie ? kl_net__authenticate_link : kl_net__authenticate_either)(r, run_method);
}
