/* Handles sync requests, which complete when a client has been sent everything that was committed before the request.
 * Runs on the client's event loop, except where noted.
 *
 *     event loop: take a _seq --> each writer: finish its commits --> event loop: wait for subscriptions --> "synced"
 *
 * A writer thread's change batches reach the loop's mailbox before its reply does. After all replies, a LIVE
 * subscription has sent those changes, and any other subscription has sent them once its cursor reaches the _seq. The
 * result loop of a re-run query confirms that it has sent them.
 *
 * Every event that may bring a subscription to that point wakes its client (kl_live__hub_wake). The hub then checks the
 * pending requests before it notifies the connection.
 *
 * The id 0 is a ping, which only needs to detect a stuck server. It does not call the writer threads or group 0 if
 * another request of the event loop has recently reached them, but it waits for its own subscriptions as usual. */
#include "live/rerun.h"

#include "base/fault.h"
#include "cluster/sharding/sharding.h"
#include "messages/messages.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/shared.h"

#include <stdlib.h>

#define SYNCS_MAX 1000 /* maximum number of pending sync requests per client */
#define PING_ID 0
#define RECENT_NS 1000000000 /* the time for which a ping relies on an earlier request */

struct writer_call {
    struct kl_shard_call call;
    struct kl_live__sync *sync;
};
struct kl_live__sync {
    struct kl_live__sync *next;
    struct kl_live_client *client; /* event loop only; NULL if the client has closed */
    struct kl_loop *loop;          /* the client's event loop; like `live` and `n_calls`, never modified */
    struct kl_live *live;
    unsigned n_calls;
    int missing_group; /* 0 if this node could not catch up with group 0, and otherwise -1 */
    bool awaits_group0;
    int64_t id, seq, arrived_ns;
    int64_t shared_seq; /* with several Raft groups, SHARED tables have a separate cursor */
    /* _seq that subscriptions to STREAM tables must reach; in a cluster, their rows have a separate cursor */
    int64_t stream_seq, shared_stream_seq;
    int64_t replied_ns; /* time at which `replied` was set; every earlier change is visible from then on */
    bool replied;       /* all writer threads have replied */
    /* number of writer threads that have not replied, plus one until all calls have been posted */
    _Atomic unsigned n_pending;
    struct kl_task reply;
    struct kl_delayed retry;
    struct writer_call calls[]; /* one call for each writer thread */
};

/* Returns true if the subscription has sent everything that was committed before the request `y`. */
static bool has_sent(struct kl_live__sub *s, const struct kl_live__sync *y) {
    const struct kl_live__group *g = s->group;
    if (kl_live__query_is_rerun(g->query)) {
        return kl_live__rerun_has_sent(s, y->replied_ns);
    }
    int64_t seq = kl_table_is_stored(g->query->plan->table) ? y->seq : y->stream_seq;
    if (g->query->plan->table->type == KL_TABLE_SHARED) {
        seq = y->shared_seq;
    } else if (kl_table_is_shared(g->query->plan->table)) {
        seq = y->shared_stream_seq;
    }
    return s->state == KL_LIVE__LIVE || (s->remainder == NULL && s->cursor >= seq);
}

/* Returns true if all writer threads have replied and every subscription of the client has sent its changes. */
static bool is_done(const struct kl_live__sync *y) {
    const struct kl_live__map *subs = &y->client->subs;
    if (!y->replied) {
        return false;
    }

    /* Every subscription is tested, so that those with re-run queries request their confirmations together. */
    bool have_all_sent = true;
    for (struct kl_live__map_link *s = NULL; (s = kl_live__map_next(subs, s)) != NULL;) {
        have_all_sent &= has_sent(kl_live__sub_of(s), y);
    }
    return have_all_sent;
}

void kl_live__syncs_respond(struct kl_live_client *c) {
    while (c->syncs != NULL && is_done(c->syncs)) {
        struct kl_live__sync *y = c->syncs;
        struct kl_buf *text = &c->hub->text;
        c->syncs = y->next;
        if (y->missing_group >= 0) { /* the request still completes, because the client would otherwise reconnect */
            kl_live_client_error(c, KL_S("protocol"), "CLUSTER_UNAVAILABLE",
                KL_S("the rows of SHARED tables may be stale, because group 0 is not responding"));
        }
        kl_buf_clear(text);
        kl_msg_put_synced(text, &(struct kl_msg_synced){.id = y->id});
        kl_live__output_append(c, kl_live__frame_of(text), true);
        free(y);
    }
}

void kl_live__syncs_drop(struct kl_live_client *c) {
    while (c->syncs != NULL) {
        struct kl_live__sync *y = c->syncs;
        c->syncs = y->next;
        y->client = NULL;
        if (y->replied) {
            free(y);
        }
    }
}

/* ---- calling the writer threads ---- */

/* Returns true if the client reads a shard that this group does not serve, because its next owner may have commits. */
static bool reads_frozen_shard(const struct kl_live_client *c) {
    const struct kl_engine *e = c->hub->live->engine;
    for (struct kl_live__map_link *s = NULL; kl__has_other_groups(e) && (s = kl_live__map_next(&c->subs, s)) != NULL;) {
        uint16_t shard = kl_live__sub_user_shard(kl_live__sub_of(s));
        if (shard != 0 && !kl__serves_shard(e, shard)) {
            return true;
        }
    }
    return false;
}

static void retry_reply(struct kl_task *t) {
    struct kl_live__sync *y = KL_CONTAINER_OF(t, struct kl_live__sync, retry.task);
    kl_loop_post(y->loop, &y->reply);
}

/* Records that all writer threads have replied, once none of the client's shards is frozen. */
static void run_reply(struct kl_task *t) {
    struct kl_live__sync *y = KL_CONTAINER_OF(t, struct kl_live__sync, reply);
    KL_ASSERT_ON_LOOP(y->loop);
    if (y->client == NULL) {
        free(y);
        return;
    }
    struct kl_live__hub *h = y->client->hub;
    if (y->n_calls > 0) {
        h->writers_reached_ns = KL_MAX(h->writers_reached_ns, y->arrived_ns);
    }
    if (y->awaits_group0 && y->missing_group < 0) {
        h->group0_reached_ns = KL_MAX(h->group0_reached_ns, y->arrived_ns);
    }

    if (reads_frozen_shard(y->client) || kl_fault("live.sync")) {
        y->retry.task.run = retry_reply;
        kl_loop_post_later(y->loop, &y->retry, KL_LIVE__FROZEN_POLL_MS);
        return;
    }
    y->replied = true;
    y->replied_ns = kl_live__unique_time_ns();
    kl_live__hub_begin(h);
    kl_live__hub_wake(h, y->client);
    kl_live__hub_end(h);
}

static void count_reply(struct kl_live__sync *y) {
    if (atomic_fetch_sub(&y->n_pending, 1) == 1) {
        kl_loop_post(y->loop, &y->reply);
    }
}

static void run_writer_call(struct kl_shard_call *call) {
    count_reply(KL_CONTAINER_OF(call, struct writer_call, call)->sync);
}

/* Takes the cursors of STREAM tables, and posts a call to each writer thread. */
static void call_writers(struct kl_live__sync *y) {
    struct kl_engine *e = y->live->engine;
    y->stream_seq = kl_engine_cursor(e, KL_TABLE_STREAM);
    y->shared_stream_seq = kl__owns_global_data(e) ? y->stream_seq : kl__shared_streams_seq(e);
    y->reply.run = run_reply;
    for (unsigned i = 0; i < y->n_calls; i++) {
        struct writer_call *q = &y->calls[i];
        q->sync = y;
        q->call.shard = (uint16_t)i;
        q->call.run = run_writer_call;
        if (!kl_live__post(y->live, &q->call)) {
            count_reply(y);
        }
    }
    count_reply(y);
}

static bool is_stream(const struct kl_table *t) { return t->type == KL_TABLE_STREAM; }

/* Returns true if a subscription of the client, or one of its policies, reads a table that passes the test. */
static bool reads_table(const struct kl_live_client *c, bool (*test)(const struct kl_table *t)) {
    for (struct kl_live__map_link *s = NULL; (s = kl_live__map_next(&c->subs, s)) != NULL;) {
        if (kl_live__sub_reads_table(kl_live__sub_of(s), test)) {
            return true;
        }
    }
    return false;
}

static void start(struct kl_task *t);

/* Waits in the query pool of a follower for the leader's STREAM rows. After a timeout, restarts the request on the
 * event loop, which can check whether the client is still connected. */
static void wait_for_streams(struct kl_task *t) {
    struct kl_live__sync *y = KL_CONTAINER_OF(t, struct kl_live__sync, reply);
    if (kl_engine_wait_for_streams(y->live->engine)) {
        call_writers(y);
    } else {
        t->run = start;
        kl_loop_post(y->loop, t);
    }
}

/* Calls the writer threads, after waiting for STREAM rows if necessary. Runs on the event loop. */
static void start(struct kl_task *t) {
    struct kl_live__sync *y = KL_CONTAINER_OF(t, struct kl_live__sync, reply);
    struct kl_engine *e = y->live->engine;
    if (y->client == NULL) {
        free(y);
        return;
    }
    y->shared_seq = kl_engine_cursor(e, KL_TABLE_SHARED);
    t->run = wait_for_streams;
    if (kl_engine_has_streams(e) || !reads_table(y->client, is_stream) || kl_engine_pool_post(e, t) != KL_OK) {
        call_writers(y);
    }
}

static bool is_recent(int64_t at_ns, int64_t now_ns) { return at_ns != 0 && now_ns - at_ns < RECENT_NS; }

void kl_live_client_sync(struct kl_live_client *c, int64_t id) {
    struct kl_live *l = c->hub->live;
    unsigned waiting = 0;
    const int64_t now_ns = kl_clock_mono_ns();
    bool skips_writers = c->subs.n == 0 || (id == PING_ID && is_recent(c->hub->writers_reached_ns, now_ns));
    bool skips_group0 =
        kl__owns_global_data(l->engine) || (id == PING_ID && is_recent(c->hub->group0_reached_ns, now_ns));
    unsigned n = skips_writers ? 0 : kl_engine_writers(l->engine);
    struct kl_live__sync **at = &c->syncs;
    for (; *at != NULL; at = &(*at)->next) {
        waiting++;
    }
    if (waiting == SYNCS_MAX) {
        kl_live_client_error(c, KL_S("protocol"), "RATE_LIMIT_EXCEEDED", KL_S("too many pending sync requests"));
        return;
    }
    struct kl_live__sync *y = *at = kl_xcalloc(1, sizeof(*y) + n * sizeof(y->calls[0]));
    y->client = c;
    y->loop = c->hub->loop;
    y->id = id;
    y->arrived_ns = now_ns;
    y->seq = kl_engine_cursor(l->engine, KL_TABLE_USER);
    y->missing_group = -1;
    y->live = l;
    y->n_calls = n;
    y->n_pending = n + 1;
    y->awaits_group0 = !skips_group0 && reads_table(c, kl_table_is_shared);
    if (!y->awaits_group0) {
        start(&y->reply);
        return;
    }
    y->reply.run = start;
    kl_feed_await(l->engine,
        &(struct kl_feed_wait){
            .condition = KL_FEED_CATCH_UP, .loop = y->loop, .then = &y->reply, .ret_missing = &y->missing_group});
}
