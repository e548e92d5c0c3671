/* Subscriptions whose policies have subqueries: how their sets get to the writer. On the loop, but for run_read.
 *
 * The writer matches changes with a subscription's sets, and reads no storage for it. The sets are read in the query
 * pool, at the snapshot of a sync point, while commits go on. So they count only from the next sync point on, if the
 * writer has seen no change between the two that concerns them (guarded.c):
 *
 *     sync point --> read the sets --> sync point: they hold --> load --> LIVE
 *                         ^                 | they do not                   | a membership changes
 *                         +-----------------+-------------------------------+
 *
 * When memberships keep changing, every other attempt loads with the sets of its own snapshot and begins again, so that
 * the client is never left without news. */
#include "live/internal.h"

#define ARENA_BYTES ((size_t)256 << 20)

struct reading {
    union {
        struct kl_task task;  /* to the loop */
        struct kl_turn place; /* to the pool: begins with the same task */
    };
    struct kl_live__sync_point point; /* a copy that has taken over the snapshot, and holds the group */
    struct kl_err err;
    void (*done)(struct kl_live__sync_point *p, const struct kl_err *err);
};

static void run_back(struct kl_task *t) {
    struct reading *r = KL_CONTAINER_OF(t, struct reading, task);
    struct kl_live__sync_point *p = &r->point;
    kl_live__hub_begin(p->hub);
    if (p->rc == KL_OK && p->sub->state != KL_LIVE__ENDED) {
        p->rc = kl_live__sub_count_bytes(p->sub, kl_live__query_bytes(p->group->query) + p->sets->bytes, &r->err);
    }
    r->done(p, &r->err);
    kl_live__sub_release(p->sub);
    kl_live__group_unhold(p->group);
    kl_snapshot_release(p->hub->live->store, p->snap);
    kl_sets_unref(p->sets);
    kl_live__hub_end(p->hub);
    free(r);
}

static void run_read(struct kl_task *t) {
    struct reading *r = KL_CONTAINER_OF(t, struct reading, task);
    struct kl_live__sync_point *p = &r->point;
    const struct kl__read_view view = {.snap = p->snap}; /* with a view, scans ask whether their index is still there */
    struct kl_live__evaluation x;
    struct kl_guarding g;
    struct kl_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    kl_live__evaluation_init(&x, p->group->query, NULL, &arena);
    x.ev.steps = NULL;
    kl_guarding_init(&g, p->hub->live->engine, p->group->query->plan, &x.ev);
    g.moment = (struct kl_scan){.snap = p->snap, .view = &view};
    p->rc = kl_subqueries_read(&x.ev, NULL, &r->err);
    p->sets = p->rc == KL_OK ? kl_sets_ref(g.subqueries.sets) : NULL;
    kl_guarding_deinit(&g);
    kl_arena_deinit(&arena);
    r->task.run = run_back;
    kl_loop_post(p->hub->loop, &r->task);
}

void kl_live__sets_read(
    struct kl_live__sync_point *p, void (*done)(struct kl_live__sync_point *p, const struct kl_err *err)) {
    struct reading *r = kl_xcalloc(1, sizeof(*r));
    r->point = *p;
    r->point.group = p->sub->group;
    r->point.sets = NULL;
    r->done = done;
    p->snap = NULL;
    p->sub->tasks++;
    kl_live__group_hold(r->point.group);
    r->place = (struct kl_turn){.task.run = run_read};
    kl_engine_pool_post_for(p->hub->live->engine, &r->place, kl_live__query_user(r->point.group->query));
}
