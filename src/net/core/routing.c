/* Redirects HTTP requests to their Raft group, and receives them there; see routing.h. */
#include "net/core/routing.h"
#include "cluster/sharding/sharding.h"

bool kl_net__redirect(struct kl_net__request *r, struct kl_err *err) {
    struct kl_engine *e = kl_net__engine(r);
    const uint16_t group = (uint16_t)err->argument;
    bool needs_callers_group = r->endpoint->needs_callers_group != NULL && r->endpoint->needs_callers_group(r);
    if (needs_callers_group && group != kl__own_group(e) && kl__group_of_user(e, r->session.user) == kl__own_group(e) &&
        !kl__shard_arrived_since(e, kl_shard_of_user(r->session.user, e->user_shards), r->start_ns)) {
        kl__fail_two_groups(e, err);
        return false;
    }

    kl_net__progress_advance(r);
    bool has_body = r->forward_body.ptr != NULL || (r->whole.data == NULL && !r->body.is_consumed);
    if (r->out.failed || (!r->forwarded && !has_body)) {
        if (r->progress.statement > 0) {
            kl_fail(
                err, KL_E_TOO_LARGE, "request exceeds its memory limit after %zu statements", r->progress.statement);
        }
        return false;
    }

    kl_buf_clear(&r->response_headers);
    if (r->forwarded) {
        kl_buf_puts(&r->response_headers, "x-kalam-route: ");
        kl_net__progress_encode(r, group, &r->response_headers);
        kl_buf_puts(&r->response_headers, "\r\n");
        kl_net__respond(r, 503, "text/plain");
    } else {
        kl_net__forward_to_group(r, group);
    }
    return true;
}

bool kl_net__check_user_group(struct kl_net__request *r, struct kl_slice user) {
    enum kl_rc rc = kl__fence_user(kl_net__engine(r), user, &r->exec.err);
    if (rc != KL_OK) {
        kl_net__respond_failure(r, rc, &r->exec.err);
    }
    return rc == KL_OK;
}

/* If the wait times out, the request still runs, because users must be served while group 0 is unavailable. The fences
 * do not depend on the wait. */
void kl_net__receive_routed(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    struct kl_engine *e = kl_net__engine(r);
    const struct kl_slice route = kl_net__header(r, "x-kalam-route");
    uint16_t group;
    if (route.ptr != NULL && !kl_net__progress_decode(r, route, &group)) {
        kl_net__respond_error(r, 400, "invalid_input", "invalid X-Kalam-Route header");
        return;
    }
    if (kl__owns_global_data(e) || e->sharding->feed_position >= r->progress.feed_position) {
        next(r);
        return;
    }
    r->resume = next;
    r->turn.task.run = kl_net__resume;
    kl_net__request_hold(r);
    kl_feed_await(e, &(struct kl_feed_wait){.condition = KL_FEED_POSITION,
                         .position = r->progress.feed_position,
                         .loop = r->loop->loop,
                         .then = &r->turn.task});
}
