/* Subscriptions that read another user's rows: EXECUTE AS USER 'alice' (SELECT ...).
 *
 * The permission to act as that user is checked when the subscription starts, and again on the same event loop whenever
 * the user is changed or dropped. The change is committed before the loop is notified, so the second check finds every
 * subscription that started under the old permission. A change to the client's own user ends all its subscriptions; see
 * system_live.c. */
#include "live/internal.h"
#include "sql/sql.h"

#define CHECK_BYTES ((size_t)1 << 20)

enum kl_rc kl_live__act_as(struct kl_live_client *c, const struct kl_live_subscribe *req, struct kl_arena *arena,
    struct kl_session *ret, struct kl_slice *ret_as, struct kl_slice *ret_sql, struct kl_err *err) {
    struct kl_slice inner;
    *ret = kl_live__client_session(c);
    ret->client_ip = req->client_ip;
    ret->ns = req->ns.len > 0 && req->ns.len <= UINT8_MAX ? req->ns : ret->ns;
    *ret_sql = req->sql;
    *ret_as = KL_SLICE_NONE;
    KL_TRY(kl_sql_check_params(req->sql, req->params.n, err));
    KL_TRY(kl_sql_execute_as(req->sql, req->params, arena, ret_as, &inner, err));
    if (ret_as->len == 0) {
        return KL_OK;
    }
    *ret_sql = inner;
    return kl_engine_act_as(c->hub->live->engine, ret, *ret_as, arena, err);
}

/* ---- checks after a user was changed or dropped ---- */

struct check {
    struct kl_task task;
    struct kl_live__hub *hub;
    size_t user_len;
    char user[];
};

static struct kl_live__sub *find_acting(const struct kl_live_client *c, struct kl_slice user) {
    for (struct kl_live__map_link *at = kl_live__map_next(&c->subs, NULL); at != NULL;
         at = kl_live__map_next(&c->subs, at)) {
        struct kl_live__sub *s = kl_live__sub_of(at);
        if (s->as_len > 0 && kl_slice_eq(kl_live__sub_as(s), user)) {
            return s;
        }
    }
    return NULL;
}

/* Ends the client's subscriptions that act as `user` if that is no longer permitted. Otherwise applies the user's
 * current claims to them. */
static void check_client(struct kl_live_client *c, struct kl_slice user) {
    struct kl_live__sub *s = find_acting(c, user);
    if (s == NULL) {
        return;
    }
    struct kl_arena arena;
    struct kl_err err;
    struct kl_session session = kl_live__client_session(c);
    kl_arena_init(&arena, CHECK_BYTES);
    kl_err_clear(&err);
    if (kl_engine_act_as(c->hub->live->engine, &session, user, &arena, &err) != KL_OK) {
        for (; s != NULL; s = find_acting(c, user)) {
            kl_live__sub_end(s, "UNAUTHORIZED", kl_slice_str(err.msg));
        }
    } else {
        kl_live__update_claims(c, user, session.claims);
    }
    kl_arena_deinit(&arena);
}

static void run_check(struct kl_task *t) {
    struct check *x = KL_CONTAINER_OF(t, struct check, task);
    kl_live__hub_begin(x->hub);
    for (struct kl_live_client *c = x->hub->clients; c != NULL; c = c->next) {
        if (c->role > KL_ROLE_USER) { /* the role `user` cannot act as another user */
            check_client(c, kl_slice(x->user, x->user_len));
        }
    }
    kl_live__hub_end(x->hub);
    free(x);
}

void kl_live__act_as_check(struct kl_live__hub *h, struct kl_slice user) {
    struct check *x = kl_xcalloc(1, sizeof(*x) + user.len);
    x->task.run = run_check;
    x->hub = h;
    x->user_len = user.len;
    memcpy(x->user, user.ptr, user.len);
    kl_loop_post(h->loop, &x->task);
}
