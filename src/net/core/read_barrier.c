/* Read barrier for HTTP requests. A request waits until this node has applied everything that the cluster had committed
 * when the request arrived, such as the creation of the token's user. A single server and a leader that holds its lease
 * need no barrier. Statements wait in the engine, which knows which of them need to; WebSocket messages wait in
 * ws_messages.c. */
#include "storage/writer/read_barrier.h"
#include "net/core/feed_wait.h"

bool kl_net__loop_is_caught_up(const struct kl_net__loop *l) {
    struct kl_raft *c = kl_engine_cluster(l->net->options.engine);
    return !c || kl_raft_has_lease(c);
}

bool kl_net__is_caught_up(const struct kl_net__request *r) {
    return r->caught_up || kl_net__loop_is_caught_up(r->loop);
}

static void on_barrier_done(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    KL_ASSERT_ON_LOOP(r->loop->loop);
    struct kl_err err = {0};
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->caught_up) {
        r->resume(r);
    } else {
        kl_net__respond_failure(
            r, kl_engine_read_barrier_error(r->loop->net->options.engine, r->forwarded, &err), &err);
    }
}

void kl_net__when_caught_up(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    if (kl_net__check_serving(r)) {
        r->resume = next;
        r->turn.task.run = on_barrier_done;
        kl_net__request_hold(r);
        bool needs_leader = r->forwarded && !r->head.upgrade; /* any node serves a proxied WebSocket */
        kl_engine_read_barrier(r->loop->engine, &r->turn.task, needs_leader, &r->caught_up);
    }
}

void kl_net__after_feed(
    struct kl_net__request *r, enum kl_feed_condition condition, void (*next)(struct kl_net__request *r)) {
    struct kl_engine *e = r->loop->net->options.engine;
    r->missing_group = -1;
    if (!kl__has_other_groups(e) || (condition == KL_FEED_CONFIRMED && !kl__owns_global_data(e))) {
        next(r);
        return;
    }
    r->resume = next;
    r->turn.task.run = kl_net__resume;
    kl_net__request_hold(r);
    kl_feed_await(
        e, &(struct kl_feed_wait){
               .condition = condition, .loop = r->loop->loop, .then = &r->turn.task, .ret_missing = &r->missing_group});
}
