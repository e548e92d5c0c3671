/* Live queries on a moving shard; see moves.h. Everything here runs on the event loop, except where noted. */
#include "live/moves.h"
#include "auth/api_key.h"
#include "live/internal.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

bool kl_live_client_has_moved(const struct kl_live_client *c) { return c->has_moved; }

uint16_t kl_live__sub_user_shard(const struct kl_live__sub *s) {
    struct kl_partition read[KL_QUERY_PARTITIONS_MAX];
    const struct kl_plan *p = s->group->query->plan;
    const struct kl_slice user = s->as_len > 0 ? kl_live__sub_as(s) : kl_live__client_user(s->client);
    for (size_t n = kl_engine_query_reads(s->client->hub->live->engine, p->live != NULL ? p : p->query, user, read);
         n-- > 0;) {
        if (read[n].shard >= KL_SHARD_USER0) {
            return read[n].shard;
        }
    }
    return 0;
}

bool kl_live__sub_await_shard(struct kl_live__sub *s) {
    struct kl_engine *e = s->client->hub->live->engine;
    uint16_t shard = kl_live__sub_user_shard(s);
    struct kl_err err = {0};
    const struct kl__shard_placement p = kl__shard_placement(e, shard);
    bool may_be_served =
        !p.is_lost && (p.owner == kl__own_group(e) || (p.move_id != 0 && p.target == kl__own_group(e)));
    if (may_be_served || kl__fence_shard(e, shard, NULL, NULL, &err) == KL_OK) {
        return true;
    }
    kl_live__sub_fail(s, &err);
    return false;
}

struct release {
    struct kl_task task;
    struct kl_live__hub *hub;
    uint16_t shard;
    struct kl_err err;
};

/* Ends a client's subscriptions to the shard's users under EXECUTE AS USER. */
static void end_delegated(struct kl_live_client *c, const struct release *x) {
    struct kl_live__sub **moved = NULL; /* collected first, because ending a subscription modifies the map */
    size_t n = 0, cap = 0;
    for (struct kl_live__map_link *at = NULL; (at = kl_live__map_next(&c->subs, at)) != NULL;) {
        struct kl_live__sub *s = kl_live__sub_of(at);
        if (s->as_len > 0 && kl_live__sub_user_shard(s) == x->shard) {
            KL_GROW(moved, cap, n + 1);
            moved[n++] = s;
        }
    }
    for (size_t i = 0; i < n; i++) {
        kl_live__sub_fail(moved[i], &x->err);
    }
    free(moved);
}

static void run_release(struct kl_task *t) {
    struct release *x = KL_CONTAINER_OF(t, struct release, task);
    kl_live__hub_begin(x->hub);
    for (struct kl_live_client *c = x->hub->clients; c != NULL; c = c->next) {
        const struct kl_slice user = kl_live__client_user(c);
        if (!kl_user_is_api_key(user) && kl_shard_of_user(user, x->hub->live->engine->user_shards) == x->shard) {
            kl_live__output_set_moved(c);
        } else {
            end_delegated(c, x);
        }
    }
    kl_live__hub_end(x->hub);
    free(x);
}

void kl_live__shard_released(void *ctx, uint16_t shard) {
    struct kl_live *l = ctx;
    for (struct kl_live__hub *h = l->hubs; h != NULL; h = h->next) {
        struct release *x = kl_xmalloc(sizeof(*x));
        *x = (struct release){.task.run = run_release, .hub = h, .shard = shard};
        (void)kl__fence_shard(l->engine, shard, NULL, NULL, &x->err);
        kl_loop_post(h->loop, &x->task);
    }
}
