/* The statements of a PostgreSQL connection on their way to the engine, and requests to cancel them.
 *
 * They count against their user's rate like requests over HTTP. One that is past it waits instead of failing: no driver
 * would try it again, and its transaction would be lost. */
#include "net/pg.h"

#define RATE_WAIT_MS 10

static struct kl_net__pg *connection_of(struct kl_task *t) { return KL_CONTAINER_OF(t, struct kl_net__pg, later.task); }

/* The connection may be gone after it. */
static void finish(struct kl_net__pg *c) {
    struct kl_net__loop *l = c->loop;
    struct kl_exec *x = &c->request->x;
    kl_count(&l->counts.pg_statements, x->describe == NULL);
    kl_count(&l->counts.pg_errors, x->rc != KL_OK);
    x->done = c->done;
    x->ctx = c->done_ctx;
    x->done(x);
    kl_net__loop_release(l);
}

static void fail(struct kl_net__pg *c, enum kl_rc rc) {
    c->request->x.rc = kl_until_fail(rc, &c->request->x.err);
    finish(c);
}

static void on_done(struct kl_exec *x) {
    struct kl_net__pg *c = x->ctx;
    if (x->rc != KL_OK && x->lent != NULL) {
        kl_engine_exec_unread(c->loop->engine, x);
    }
    finish(c);
}

/* The server has waited for the commits of its cluster, which may have ended the login. */
static enum kl_rc check_caller(struct kl_exec *x) {
    struct kl_net__pg *c = x->ctx;
    return c->request->rolls_back || kl_net__pg_check_login(c) ? KL_OK : kl_until_fail(KL_E_CANCELLED, &x->err);
}

static bool is_within_rate(struct kl_net__pg *c) {
    const struct kl_net *n = c->loop->net;
    return n->o.max_queries_per_sec == 0 ||
           kl_limiter_take(n->queries, kl_net__login_user(c->login), kl_clock_mono_ns());
}

static void start(struct kl_task *t) {
    struct kl_net__pg *c = connection_of(t);
    struct kl_pg_request *r = c->request;
    if (!r->rolls_back && c->loop->phase != KL_NET_SERVING) {
        kl_pg_end(c->session, "57P01", KL_NET__PG_STOPS);
    }
    if (!r->rolls_back && (!kl_net__pg_check_login(c) || r->x.cancelled)) {
        fail(c, KL_E_CANCELLED);
    } else if (r->rolls_back || is_within_rate(c)) {
        kl_engine_exec(c->loop->engine, &r->x);
    } else {
        kl_loop_post_later(c->loop->loop, &c->later, RATE_WAIT_MS);
    }
}

void kl_net__pg_exec(void *ctx, struct kl_pg_request *r) {
    struct kl_net__pg *c = ctx;
    c->request = r;
    c->done = r->x.done;
    c->done_ctx = r->x.ctx;
    c->leader_by_ms = 0;
    c->later.task.run = start;
    r->x.done = on_done;
    r->x.check_caller = check_caller;
    r->x.ctx = c;
    kl_net__loop_hold(c->loop);
    start(&c->later.task);
}

/* A key has 32 bits, so each request counts as an attempt to log in, also from this machine. */
void kl_net__pg_cancel(void *ctx, int32_t id, uint32_t key) {
    struct kl_net__pg *c = ctx;
    if (kl_net__admit_auth(c->loop, &c->ip, false)) {
        kl_engine_cancel(c->loop->net->o.engine, id, key);
    }
}
