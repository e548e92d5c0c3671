/* Subscriptions that read another user's rows: EXECUTE AS USER 'alice' (SELECT ...).
 *
 * Such a subscription follows the claims of that user, and the rights of its client. Each hub indexes them by the slot
 * of the user (auth/changes.h), and checks the changed slots before it handles any task. A change of an account is
 * recorded before its statement returns, so the check precedes the delivery of every later commit. A timer causes the
 * check on an idle hub.
 *
 * The same check lets a connection renew the claims of its own user. A new role or password of that user ends all its
 * subscriptions instead; see system_live.c. */
#include "live/acting.h"
#include "sql/sql.h"
#include "storage/writer/state.h"

#define CHECK_MS 500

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

static struct kl_tokens *tokens_of(const struct kl_live__hub *h) { return h->live->engine->options.tokens; }

static void check_sub(struct kl_live__sub *s, struct kl_meter_mark *begun) {
    struct kl_session session = kl_live__client_session(s->client);
    struct kl_err err;
    kl_err_clear(&err);
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_engine_act_as(s->client->hub->live->engine, &session, kl_live__sub_as(s), &arena, &err);
    if (rc != KL_OK) {
        err.rc = rc;
        kl_live__sub_fail_as(s, "UNAUTHORIZED", &err);
    } else {
        kl_live__sub_update_claims(s, session.claims, begun);
    }
}

/* Moves the clients of a list to their slots, and lets them renew their claims. Each may close itself. */
static void renew_clients(struct kl_live__acting *a, struct client_list *unchecked) {
    for (struct kl_live_client *c; (c = LIST_FIRST(unchecked)) != NULL;) {
        LIST_REMOVE(c, slot_link);
        LIST_INSERT_HEAD(&a->clients[kl_user_slot(kl_live__client_user(c))], c, slot_link);
        c->ops.renew_claims(c->ops.ctx);
    }
}

static void renew_slot(struct kl_live__acting *a, struct client_list *slot) {
    struct client_list unchecked = LIST_HEAD_INITIALIZER(unchecked);
    for (struct kl_live_client *c; (c = LIST_FIRST(slot)) != NULL;) {
        LIST_REMOVE(c, slot_link);
        LIST_INSERT_HEAD(&unchecked, c, slot_link);
    }
    renew_clients(a, &unchecked);
}

/* Renews the claims of the subscriptions of changed users, and ends those that may no longer act as them. */
static void check_acting(struct kl_live__hub *h) {
    struct kl_live__acting *a = h->acting;
    renew_clients(a, &a->added);
    if (a->generation == kl_tokens_generation(tokens_of(h))) {
        return;
    }

    const uint64_t checked = a->generation;
    struct kl_meter_mark begun = {0};
    a->generation = kl_tokens_generation(tokens_of(h));
    for (size_t i = 0; i < KL_USER_SLOTS; i++) {
        const struct acting_slot *slot = &a->slots[i];
        if ((slot->n == 0 && LIST_EMPTY(&a->clients[i])) || kl_tokens_slot_changed_at(tokens_of(h), i) <= checked) {
            continue;
        }
        renew_slot(a, &a->clients[i]);
        /* iterate backward, because the last subscription moves into the position of one that ends */
        for (size_t left = slot->n; left > 0; left = KL_MIN(left - 1, slot->n)) {
            check_sub(slot->subs[left - 1], &begun);
        }
    }
}

static void on_timer(struct kl_task *t) {
    struct kl_live__acting *a = KL_CONTAINER_OF(t, struct kl_live__acting, timer.task);
    kl_live__hub_begin(a->hub); /* runs the check */
    kl_live__hub_end(a->hub);
    a->has_timer = a->n > 0;
    if (a->has_timer) {
        kl_loop_post_later(a->hub->loop, &a->timer, CHECK_MS);
    }
}

/* A subscription that acts as another user has read that user's claims while it was bound, so a->generation is not
 * newer than those. A client's own claims can be older, because its request may have waited. A client that enters the
 * index therefore renews them at the next check, whatever the generation. */
void kl_live__acting_add(struct kl_live__sub *s) {
    struct kl_live_client *c = s->client;
    struct kl_live__hub *h = c->hub;
    if (s->as_len == 0 && (c->ops.renew_claims == NULL || c->slot_link.le_prev != NULL)) {
        return;
    }
    if (h->acting == NULL) {
        h->acting = kl_xcalloc(1, sizeof(*h->acting));
        h->acting->hub = h;
        h->check_acting = check_acting;
        h->acting->timer.task.run = on_timer;
    }

    struct kl_live__acting *a = h->acting;
    if (s->as_len == 0) {
        LIST_INSERT_HEAD(&a->added, c, slot_link);
        return;
    }
    struct acting_slot *slot = &a->slots[kl_user_slot(kl_live__sub_as(s))];
    KL_GROW(slot->subs, slot->cap, slot->n + 1);
    slot->subs[slot->n++] = s;
    a->n++;
    if (!a->has_timer) {
        a->has_timer = true;
        kl_loop_post_later(h->loop, &a->timer, CHECK_MS);
    }
}
