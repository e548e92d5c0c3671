/* Read barrier for HTTP requests. A request waits until this node has applied everything that the cluster had committed
 * when the request arrived, such as the creation of the token's user. A single server and a leader that holds its lease
 * need no barrier. Statements wait in the engine, which knows which of them need to; WebSocket messages wait in
 * ws_messages.c. */
#include "net/internal.h"

static struct kl_cluster *cluster_of(const struct kl_net__loop *l) { return kl_engine_cluster(l->net->o.engine); }

bool kl_net__loop_is_fresh(const struct kl_net__loop *l) {
    struct kl_cluster *c = cluster_of(l);
    return !c || kl_cluster_may_read(c);
}

bool kl_net__is_fresh(const struct kl_net__request *r) { return r->fresh || kl_net__loop_is_fresh(r->loop); }

static void go_on(struct kl_task *t) {
    struct kl_net__request *r = H2O_STRUCT_FROM_MEMBER(struct kl_net__request, fresh_task, t);
    struct kl_err err = {0};
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->fresh) {
        r->when_fresh(r);
    } else {
        kl_net__respond_failure(r, kl_engine_not_fresh(r->loop->net->o.engine, r->passed_on, &err), &err);
    }
}

void kl_net__when_fresh(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    if (kl_net__serving(r)) {
        r->when_fresh = next;
        r->fresh_task.run = go_on;
        kl_net__request_hold(r);
        kl_cluster_when_read(cluster_of(r->loop), r->loop->loop, &r->fresh_task, r->passed_on, &r->fresh);
    }
}
