/* Waits for the feed; see kl_feed_await. One thread completes the waiters. Another requests the current position from
 * the leader of group 0, with one request for all waiters that arrived before it was sent.
 *
 *     groups/position   ->  feed position u64 | _seq of shared STREAM tables i64 */
#include "cluster/sharding/internal.h"
#include "storage/rpc/routing.h"
#include "storage/writer/stream/shared.h"

#include <stdlib.h>
#include <unistd.h>

#define UNKNOWN UINT64_MAX
#define CATCH_UP_MS 1000
#define IDLE_MS 1000
#define RETRY_MS 100
#define PACE_US 150 /* per group of three nodes; limits group 0 to 20,000 requests per second */

struct kl__feed_waiter {
    struct kl__feed_waiter *next;
    struct kl_feed_wait wait;
    int64_t arrived_ms, deadline_ms;
    int64_t stream_seq; /* the _seq that shared STREAM tables must reach */
    uint64_t round;     /* the number of position requests that had been sent when the waiter arrived */
    bool is_offline[KL_RAFT_GROUPS_MAX]; /* the groups whose confirmation is not awaited */
};

static bool needs_position(const struct kl_feed_wait *w) {
    return w->condition == KL_FEED_CURRENT || w->condition == KL_FEED_CATCH_UP;
}

static void complete(struct kl__feed_waiter *w, int missing) {
    if (w->wait.ret_missing != NULL) {
        *w->wait.ret_missing = missing;
    }
    kl_loop_post(w->wait.loop, w->wait.then);
    free(w);
}

/* Returns the group that the waiter still needs, or -1. The caller holds the lock. */
static int find_missing(const struct kl_engine *e, const struct kl__feed_waiter *x) {
    const struct kl__sharding *map = e->sharding;
    const struct kl_feed_wait *w = &x->wait;
    if (w->condition != KL_FEED_CONFIRMED) {
        return map->feed_position >= w->position && kl__shared_streams_seq(e) >= x->stream_seq ? -1 : 0;
    }
    int missing = -1;
    for (int group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        bool lacks_change = map->groups[group].state > KL__GROUP_JOINING && map->layer->confirmed[group] < w->position;
        if (lacks_change && (missing < 0 || !x->is_offline[group])) { /* prefers a group that is worth waiting for */
            missing = group;
        }
    }
    return missing;
}

/* Returns true if the waiter should go on waiting for the result of find_missing. */
static bool keeps_waiting(const struct kl_engine *e, const struct kl__feed_waiter *x, int missing) {
    return missing >= 0 && !x->is_offline[missing] && !e->stopping;
}

void kl_feed_await(struct kl_engine *e, const struct kl_feed_wait *w) {
    kl__feed_await(e, w, w->condition == KL_FEED_CATCH_UP);
}

void kl__feed_await(struct kl_engine *e, const struct kl_feed_wait *w, bool with_streams) {
    struct kl__sharding_layer *g = e->sharding->layer;
    struct kl__feed_waiter *x = kl_xcalloc(1, sizeof(*x));
    x->wait = *w;
    x->arrived_ms = kl_clock_mono_ms();
    x->deadline_ms = x->arrived_ms + e->replication.peer_pools->leader_ms;
    if (needs_position(w)) {
        KL_ASSERT(!kl__owns_global_data(e));
        x->wait.position = UNKNOWN;
        x->stream_seq = with_streams ? INT64_MAX : 0;
    } else if (w->condition == KL_FEED_CONFIRMED) {
        x->wait.position = e->sharding->feed_position;
        for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
            x->is_offline[group] = kl__group_is_active(e, group) && kl__group_is_silent(e, group);
        }
    }
    if (w->condition == KL_FEED_CATCH_UP) {
        x->deadline_ms = x->arrived_ms + (g->is_group0_missing ? 0 : CATCH_UP_MS);
    }

    kl__sharding_start_threads(e);
    pthread_mutex_lock(&e->sharding->lock);
    int missing = find_missing(e, x);
    if (!keeps_waiting(e, x, missing)) {
        complete(x, missing);
    } else {
        x->round = g->round;
        x->next = g->waiters;
        g->waiters = x;
        g->needs_round |= needs_position(w);
        pthread_cond_broadcast(&e->sharding->changed);
    }
    pthread_mutex_unlock(&e->sharding->lock);
}

void *kl__waiters_main(void *engine) {
    struct kl_engine *e = engine;
    struct kl__sharding_layer *g = e->sharding->layer;
    kl_thread_name("feed-waiters");
    pthread_mutex_lock(&e->sharding->lock);
    while (!e->stopping || g->waiters != NULL) {
        int64_t now_ms = kl_clock_mono_ms(), next_ms = now_ms + IDLE_MS;
        for (struct kl__feed_waiter **at = &g->waiters, *w; (w = *at) != NULL;) {
            int missing = find_missing(e, w);
            if (keeps_waiting(e, w, missing) && now_ms < w->deadline_ms) {
                next_ms = KL_MIN(next_ms, w->deadline_ms);
                at = &w->next;
                continue;
            }
            if (missing < 0 && needs_position(&w->wait) && w->arrived_ms > g->current_ms) {
                g->current_ms = w->arrived_ms;
            }
            *at = w->next;
            complete(w, missing);
        }
        kl__shard_map_wait(e, e->stopping ? 0 : next_ms - now_ms);
    }
    pthread_mutex_unlock(&e->sharding->lock);
    return NULL;
}

bool kl_feed_is_behind(const struct kl_engine *e) {
    return !kl__owns_global_data(e) &&
           (kl__is_joining(e) || kl_clock_mono_ms() - e->sharding->layer->current_ms >= CATCH_UP_MS);
}

enum kl_rc kl_feed_check_isolation(struct kl_engine *e, enum kl_role role, struct kl_err *err) {
    int64_t limit_ms = e->options.sharding.max_isolation_ms;
    bool is_privileged = role == KL_ROLE_SERVICE || kl_role_is_admin(role);
    if (kl__owns_global_data(e) || !is_privileged || limit_ms == 0 || kl__group_silence_ms(e, 0) < limit_ms) {
        return KL_OK;
    }
    kl_fail(err, KL_E_CLUSTER_UNAVAILABLE,
        "group %u cannot verify this account, because it has lost contact with group 0", kl__own_group(e));
    kl_err_hint(err, "Restore group 0, or raise cluster.max_isolation_seconds. The local root token still works.");
    return KL_E_CLUSTER_UNAVAILABLE;
}

/* ---- the current position ---- */

enum kl_rc kl__serve_position(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    KL_TRY(kl__wait_until_current(e, true, err));
    kl_buf_le64(call->response, e->sharding->feed_position);
    kl_buf_le64(call->response, (uint64_t)kl__shared_streams_seq(e));
    return KL_OK;
}

static uint64_t request_position(struct kl_engine *e, int64_t *ret_stream_seq) {
    const struct kl__group_request q = {.name = "groups/position", .timeout_ms = CATCH_UP_MS};
    struct kl_buf response = {0};
    struct kl_reader r;
    struct kl_err err;
    uint64_t position = UNKNOWN;
    if (kl__sharding_call(e, q, &response, &r, &err) == KL_OK && r.end - r.ptr >= 2 * (ptrdiff_t)sizeof(position)) {
        position = kl_read_le64(&r);
        *ret_stream_seq = (int64_t)kl_read_le64(&r);
    }
    kl_buf_deinit(&response);
    return position;
}

void *kl__position_main(void *engine) {
    struct kl_engine *e = engine;
    struct kl__sharding_layer *g = e->sharding->layer;
    kl_thread_name("feed-position");
    while (!e->stopping) {
        pthread_mutex_lock(&e->sharding->lock);
        while (!g->needs_round && !g->is_group0_missing && !e->stopping) {
            kl__shard_map_wait(e, IDLE_MS);
        }
        g->needs_round = false;
        g->round++;
        pthread_mutex_unlock(&e->sharding->lock);

        int64_t stream_seq = INT64_MAX;
        uint64_t position = request_position(e, &stream_seq);
        g->is_group0_missing = position == UNKNOWN;

        pthread_mutex_lock(&e->sharding->lock);
        for (struct kl__feed_waiter *w = g->waiters; w != NULL; w = w->next) {
            if (w->round < g->round && needs_position(&w->wait)) {
                w->wait.position = KL_MIN(w->wait.position, position);
                w->stream_seq = KL_MIN(w->stream_seq, stream_seq);
            }
        }
        pthread_cond_broadcast(&e->sharding->changed);
        pthread_mutex_unlock(&e->sharding->lock);
        usleep(PACE_US * e->sharding->n_groups);
        kl__sharding_sleep(e, position == UNKNOWN ? RETRY_MS : 0);
    }
    return NULL;
}
