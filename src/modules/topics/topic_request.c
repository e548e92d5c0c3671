/* Topic requests from HTTP and WebSocket clients. See topic_request.h.
 *
 * A CONSUME that finds no messages waits until a commit adds some or a lease expires. It alternates between two states:
 *
 *     TAKING   fetching in the query pool; the waiter is registered first, so that no commit is missed
 *     ASLEEP   waiting for the waiter's task or the timer, both of which run on the event loop
 *
 * In a cluster, every request that involves a group runs on the leader (remote.c). With sharding, it runs on the
 * leaders of the Raft groups that own the partitions (route.h). */
#include "modules/topics/topic_request.h"
#include "modules/topics/remote.h"
#include "modules/topics/route.h"
#include "modules/topics/topics.h"
#include "storage/writer/pool.h"

#include <stdlib.h>

struct topic_run {
    struct kl_task task;
    struct kl_topic_request *request;
    struct kl_engine *engine;
    struct kl_engine_loop *engine_loop; /* NULL if the request was forwarded by another node */
    struct kl_topic *topic;             /* topic that the request refers to; holds a reference */
    struct kl__topic_commit commit;
    struct kl_topic_op op, result;
    /* The following fields are used while the request waits for messages. */
    struct kl_topic_waiter waiter;
    struct kl_task woken;
    _Atomic bool woken_posted;
    bool asleep, missed; /* event loop only; missed is set if a wakeup arrived while the request was not asleep */
    /* if wait.full is set, the request waits for its consumer to release messages, and commits do not wake it */
    struct kl__topic_wait wait;
    int64_t deadline_ns;
    struct kl_delayed timer; /* timer that wakes the waiting request; used only by the event loop */
    int64_t timer_ns;        /* time at which the timer is due, or 0 if it is not running */
};

/* ---- completion ---- */

static void finish(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    x->run = NULL;
    if (r->timer_ns != 0) {
        kl_loop_cancel(r->engine_loop->loop, &r->timer);
    }
    kl_topic_unref(r->topic);
    free(r);
    x->done(x);
}

static void finish_on_loop(struct kl_task *t) { finish(KL_CONTAINER_OF(t, struct topic_run, task)); }

/* Posts the completion to the event loop, so that `done` runs as a separate task. A pending wakeup task was posted
 * earlier, so it runs first. */
static void post_end(struct topic_run *r) {
    r->task.run = finish_on_loop;
    kl_loop_post(r->engine_loop->loop, &r->task);
}

static bool is_for_leader(const struct topic_run *r) {
    return r->engine->follows && r->engine->replication.peer_pools != NULL && r->request->group.len > 0 &&
           r->request->action != KL_TOPIC_DO_PUBLISH && !kl__is_sharded(r->engine);
}

/* ---- CONSUME ---- */

static void take_in_pool(struct kl_task *t);

static void take(struct topic_run *r) {
    r->asleep = r->missed = false;
    r->task.run = take_in_pool;
    enum kl_rc rc =
        kl_pool_post(is_for_leader(r) ? r->engine->replication.peer_pools->topics : r->engine->pool, &r->task);
    if (rc != KL_OK) {
        r->request->rc = kl_fail(&r->request->err, rc, "the server is overloaded, try again");
        kl_topic_unwait(r->engine->topics, &r->waiter);
        post_end(r);
    }
}

/* Fetches messages again: immediately if the request is asleep, and otherwise after the current fetch. Completes the
 * request instead if its caller has no space for messages. */
static void retry_take(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    if (!r->asleep) {
        r->missed = true;
    } else if (x->reserve == NULL || x->reserve(x, true)) {
        take(r);
    } else {
        r->asleep = false;
        kl_topic_unwait(r->engine->topics, &r->waiter);
        post_end(r);
    }
}

void kl_engine_topic_cancelled(struct kl_topic_request *x) {
    struct topic_run *r = x->run;
    if (r != NULL) {
        retry_take(r);
    }
}

void kl_engine_topic_credit(struct kl_topic_request *x) {
    struct topic_run *r = x->run;
    if (r != NULL && (!r->asleep || r->wait.full)) {
        retry_take(r);
    }
}

static void on_woken(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, woken);
    atomic_store(&r->woken_posted, false);
    retry_take(r);
}

/* Posts a wakeup to the request's event loop. Called on a writer thread. */
static void wake(struct kl_topic_waiter *w) {
    struct topic_run *r = KL_CONTAINER_OF(w, struct topic_run, waiter);
    if (!atomic_exchange(&r->woken_posted, true)) {
        r->woken.run = on_woken;
        kl_loop_post(r->engine_loop->loop, &r->woken);
    }
}

static void on_timer(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, timer.task);
    r->timer_ns = 0;
    retry_take(r);
}

/* Puts the request to sleep and sets its timer, or fetches again if a wakeup was missed. Runs on the event loop. */
static void sleep_on_loop(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, task);
    if (r->missed) {
        take(r);
        return;
    }
    r->asleep = r->request->waited = true;
    if (r->request->reserve != NULL) {
        r->request->reserve(r->request, false);
    }
    /* If the request's timer is already due earlier, leave it unchanged. Waking up too early costs at most one
     * unnecessary fetch. */
    int64_t due_ns = KL_MIN(r->deadline_ns, r->wait.retry_ns);
    if (r->timer_ns != 0 && r->timer_ns <= due_ns) {
        return;
    }
    if (r->timer_ns != 0) {
        kl_loop_cancel(r->engine_loop->loop, &r->timer);
    }
    r->timer_ns = due_ns;
    r->timer.task.run = on_timer;
    int64_t now = kl_clock_mono_ns();
    kl_loop_post_later(r->engine_loop->loop, &r->timer, (KL_MAX(due_ns, now) - now) / 1000000 + 1);
}

/* Updates r->topic to the latest definition, because the topic may have been altered while the consumer waited. Returns
 * false if it was dropped. */
static bool refresh_topic(struct topic_run *r) {
    struct kl_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    struct kl_topic *newest = kl_cat_topic_by_id(cat, r->topic->id);
    if (newest != NULL) {
        kl_topic_ref(newest);
        kl_topic_unref(r->topic);
        r->topic = newest;
    }
    kl_cat_release(cat);
    return newest != NULL;
}

static bool is_cancelled(const struct kl_topic_request *x) { return x->cancelled != NULL && *x->cancelled; }

static enum kl_rc check_topic(const struct topic_run *r) {
    if (r->request->action == KL_TOPIC_DO_PUBLISH) {
        KL_TRY(kl__topic_may_publish(r->engine, r->request->session, r->topic, &r->request->err));
    }
    return kl__topic_may_use(
        r->engine, r->request->session, kl_slice_str(r->topic->ns), kl_slice_str(r->topic->name), &r->request->err);
}

/* Sets the error for a topic that was dropped during a request. It is retryable if a restore may have replaced it. */
static enum kl_rc fail_dropped(const struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    kl_auto_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    if (r->topic->options.replace_on_restore && kl_cat_topic_named(cat, r->topic->qualified.ptr) != NULL) {
        kl_fail(&x->err, KL_E_CLUSTER_UNAVAILABLE, "topic \"%.*s\" was replaced", KL_FMT(x->topic));
        kl_err_hint(&x->err, "Repeat the request.");
        return KL_E_CLUSTER_UNAVAILABLE;
    }
    return kl_fail(&x->err, KL_E_NOT_FOUND, "Topic '%.*s' does not exist", KL_FMT(x->topic));
}

/* Checks the access to the topic again and fetches messages once. Stores the results in the request and in r->wait. */
static enum kl_rc take_messages(struct topic_run *r, struct kl_arena *arena) {
    struct kl_topic_request *x = r->request;
    struct kl_slice acts_for;
    KL_TRY(check_topic(r));
    KL_TRY(kl__topic_may_consume(r->engine, x->session, x->group, arena, &acts_for, &x->err));
    if (is_cancelled(x)) { /* a disconnected client must not acquire leases */
        return kl_fail(&x->err, KL_E_CANCELLED, "the client has disconnected");
    }
    if (!refresh_topic(r)) {
        return fail_dropped(r);
    }
    struct kl_consume c = {.topic = r->topic,
        .group = x->group,
        .consumer = kl__consumer_id(x->consumer, x->session),
        .partition = x->partition,
        .start = x->start,
        .offset = x->offset,
        .limit = x->limit,
        .max_held = x->max_held,
        .max_bytes = x->max_bytes};
    KL_TRY(kl__consume_anywhere(
        r->engine, &c, (struct kl__consumer){x->session->role, acts_for}, x->visit, x->ctx, &x->err));
    x->count = c.count;
    x->ret_partition = c.next_partition;
    x->ret_offset = c.next_offset;
    if (x->group.len == 0) { /* without a group, continue from this offset after a wakeup */
        x->start = KL_START_OFFSET;
        x->offset = c.next_offset;
    }
    r->wait.retry_ns = c.next_due_ns;
    r->wait.full = c.full;
    return KL_OK;
}

/* Fetches messages on a pool thread, locally or from the leader. Then either completes the request or puts it to
 * sleep. */
static void take_in_pool(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, task);
    struct kl_topic_log *topics = r->engine->topics;
    struct kl_arena arena;
    kl_topic_unwait(topics, &r->waiter);
    r->waiter = (struct kl_topic_waiter){.wake = wake, .partition = r->request->partition};
    kl_topic_wait(topics, r->topic, &r->waiter);
    kl_arena_init(&arena, 0);
    r->request->rc = is_for_leader(r) && !is_cancelled(r->request)
                         ? kl__topic_run_remote(r->engine, r->request, &r->wait)
                         : take_messages(r, &arena);
    kl_arena_deinit(&arena);
    bool ends =
        r->request->rc != KL_OK || r->request->count > 0 || kl_clock_mono_ns() >= r->deadline_ns || r->engine->stopping;
    if (ends || r->wait.full) {
        kl_topic_unwait(topics, &r->waiter);
    }
    if (ends) {
        post_end(r);
        return;
    }
    r->task.run = sleep_on_loop;
    kl_loop_post(r->engine_loop->loop, &r->task);
}

/* ---- ACK, NACK, RENEW and PUBLISH ---- */

/* Returns the group's last acknowledged offset in the request's outputs. For an operation on all partitions, it uses
 * the partition with the highest offset. */
static enum kl_rc find_acknowledged(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    bool all = r->op.partition == KL_TOPIC_ALL_PARTITIONS;
    uint64_t highest = 0;
    for (uint32_t i = 0; i < (all ? r->topic->options.partitions : 1); i++) {
        struct kl_topic_position at = {0};
        uint32_t partition = all ? i : r->op.partition;
        enum kl_rc rc = kl_topic_position(r->engine->topics, r->topic, partition, x->group, &at, &x->err);
        if (rc != KL_OK && !(all && rc == KL_E_NOT_FOUND)) {
            return rc;
        }
        if (i == 0 || at.acknowledged > highest) {
            highest = at.acknowledged;
            x->ret_partition = partition;
        }
    }
    x->ret_offset = highest - 1;
    return KL_OK;
}

static void forward_in_pool(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, task);
    r->request->rc = kl__topic_run_remote(r->engine, r->request, &r->wait);
    post_end(r);
}

static enum kl_rc forward_to_leader(struct topic_run *r) {
    r->task.run = forward_in_pool;
    return kl_pool_post(r->engine->replication.peer_pools->topics, &r->task);
}

/* Completes an ACK or PUBLISH after its commit. Forwards an ACK to the new leader if this node has lost leadership. */
static void on_commit(struct kl_task *t) {
    struct kl__cmd *cmd = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct topic_run *r = KL_CONTAINER_OF(cmd, struct topic_run, commit.cmd);
    struct kl_topic_request *x = r->request;
    if ((cmd->rc == KL_E_NOT_LEADER || cmd->rc == KL_E_COMMIT_UNKNOWN) && is_for_leader(r) &&
        forward_to_leader(r) == KL_OK) {
        return; /* forwarding the ACK is safe even if the commit succeeded, because ACK is idempotent */
    }
    x->rc = cmd->rc;
    if (x->rc != KL_OK) {
        x->err = cmd->err;
    } else if (x->action == KL_TOPIC_DO_PUBLISH) {
        x->ret_partition = r->result.partition;
        x->ret_offset = r->result.offset;
    } else {
        x->rc = find_acknowledged(r);
    }
    finish(r);
}

/* Runs an ACK, NACK or RENEW in the Raft groups that own its partitions. Blocks. */
static enum kl_rc route_op(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    kl__scoped_topic_call call = kl__topic_call_of(x->upto ? KL__TOPIC_ACK_UPTO : KL__TOPIC_ACK, &r->op);
    if (x->action == KL_TOPIC_DO_NACK) {
        call.verb = KL__TOPIC_NACK;
        call.reason = x->value;
        call.delay_ns = x->delay_ms * 1000000;
    } else if (x->action == KL_TOPIC_DO_RENEW) {
        call.verb = KL__TOPIC_RENEW;
        kl__topic_call_list(&call, x->held, x->n_held);
    }
    KL_TRY(kl__topic_route(r->engine, &call, &x->err));

    x->lease_s = r->topic->options.visibility_seconds;
    x->count = 0;
    for (const struct kl__topic_item *item = call.items; item < call.items + call.n_items; item++) {
        if (x->action == KL_TOPIC_DO_RENEW && !item->is_found) {
            x->held[x->count++] = item->at;
        }
        if (item == call.items || item->acknowledged > x->ret_offset + 1) {
            x->ret_partition = item->at.partition;
            x->ret_offset = item->acknowledged - 1;
        }
    }
    return KL_OK;
}

/* Runs a RENEW, a NACK, or an ACK that another node has forwarded. Blocks. */
static enum kl_rc run_op(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    if (kl__is_sharded(r->engine)) {
        return route_op(r);
    }
    if (x->action == KL_TOPIC_DO_RENEW) {
        x->lease_s = r->topic->options.visibility_seconds;
        return kl_topic_renew(
            r->engine->topics, r->topic, x->group, r->op.consumer, x->held, x->n_held, &x->count, &x->err);
    }
    if (x->action == KL_TOPIC_DO_NACK) {
        KL_TRY(kl_topic_nack(r->engine->topics, &r->op, x->delay_ms * 1000000, &x->err));
    } else {
        KL_TRY(kl__topic_commit_wait(r->engine, &r->op, &x->err));
    }
    return find_acknowledged(r);
}

static void op_in_pool(struct kl_task *t) {
    struct topic_run *r = KL_CONTAINER_OF(t, struct topic_run, task);
    r->request->rc = run_op(r);
    post_end(r);
}

static enum kl_rc check_group(struct topic_run *r) {
    struct kl_topic_request *x = r->request;
    if (x->action == KL_TOPIC_DO_PUBLISH) {
        return KL_OK;
    }
    struct kl__consumer by = {.role = x->session->role};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(kl__topic_may_consume(r->engine, x->session, x->group, &arena, &by.acts_for, &x->err));
    return x->action == KL_TOPIC_DO_ACK ? kl__topic_check_acknowledger(r->engine, r->topic, by, &x->err) : KL_OK;
}

/* Fills r->op with the publish or acknowledge operation that the request describes. */
static void build_op(struct topic_run *r) {
    const struct kl_topic_request *x = r->request;
    enum kl_topic_op_kind kind = KL_TOPIC_PUBLISH;
    if (x->action != KL_TOPIC_DO_PUBLISH) {
        kind = x->upto ? KL_TOPIC_ACK_UPTO : KL_TOPIC_ACK;
    }
    r->op = (struct kl_topic_op){.kind = kind,
        .topic = r->topic,
        .key = x->key,
        .value = x->value,
        .group = kind == KL_TOPIC_PUBLISH ? kl__topic_publisher(x->session) : x->group,
        .consumer = kl__consumer_id(x->consumer, x->session),
        .partition = kl__topic_partition(x->partition, x->upto),
        .offset = x->offset,
        .result = &r->result};
}

static enum kl_rc start_op(struct topic_run *r) {
    const struct kl_topic_request *x = r->request;
    if (is_for_leader(r)) {
        return forward_to_leader(r);
    }
    build_op(r);
    if (x->action == KL_TOPIC_DO_NACK || x->action == KL_TOPIC_DO_RENEW ||
        (x->action == KL_TOPIC_DO_ACK && kl__is_sharded(r->engine))) {
        r->task.run = op_in_pool;
        return kl_pool_post(r->engine->pool, &r->task);
    }
    kl__topic_commit_init(&r->commit, r->engine_loop, &r->op, 1, on_commit);
    return kl__cmd_post(&r->commit.cmd);
}

/* ---- starting a request ---- */

static enum kl_rc find_by_name(struct kl_engine *e, struct kl_slice name, struct kl_topic **ret, struct kl_err *err) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    if (dot == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Topic '%.*s' does not exist: a topic's name is namespace.topic",
            KL_FMT(kl_slice_head(name, 200)));
    }
    struct kl_slice ns = kl_slice(name.ptr, (size_t)(dot - name.ptr));
    return kl__topic_find(e->options.catalog, ns, kl_slice_from(name, ns.len + 1), ret, err);
}

static enum kl_rc start_run(struct topic_run *r, struct kl_topic_request *x) {
    KL_TRY(kl_auth_may(x->session->role, KL_MAY_CONSUME, &x->err));
    KL_TRY(find_by_name(r->engine, x->topic, &r->topic, &x->err));
    if (x->action == KL_TOPIC_DO_CONSUME) {
        r->deadline_ns = kl_clock_mono_ns() + KL_MIN(x->wait_ms, KL_CONSUME_WAIT_MS) * 1000000ll;
        take(r);
        return KL_OK;
    }
    KL_TRY(check_topic(r));
    KL_TRY(check_group(r));
    enum kl_rc rc = start_op(r);
    return rc == KL_OK ? KL_OK : kl_fail(&x->err, rc, "the server is overloaded, try again");
}

void kl_engine_topic(struct kl_engine_loop *l, struct kl_topic_request *x) {
    struct topic_run *r = kl_xcalloc(1, sizeof(*r));
    x->run = r;
    r->request = x;
    r->engine = l->engine;
    r->engine_loop = l;
    kl_err_clear(&x->err);
    enum kl_rc rc = start_run(r, x);
    if (rc != KL_OK) { /* access the request only on failure, because after success another thread may already own it */
        x->rc = rc;
        post_end(r);
    }
}

void kl_engine_topic_return(
    struct kl_engine_loop *l, const struct kl_topic_request *x, const struct kl_delivery *deliveries, size_t n) {
    struct kl_topic *t;
    struct kl_err err;
    if (find_by_name(l->engine, x->topic, &t, &err) == KL_OK) {
        /* if the topic was dropped, there is nothing to release */
        const struct kl_topic_op holder = {
            .topic = t, .group = x->group, .consumer = kl__consumer_id(x->consumer, x->session)};
        kl__topic_give_back(l->engine, &holder, deliveries, n);
        kl_topic_unref(t);
    }
}

void kl_engine_topic_release(struct kl_engine_loop *l, const struct kl_topic_request *x) {
    if (l->engine->follows && !kl__is_sharded(l->engine)) {
        kl__topic_release_remote(l->engine, x);
    } else {
        kl__topic_release_local(l->engine, x);
    }
}

/* ---- requests forwarded by another node ---- */

void kl__topic_release_local(struct kl_engine *e, const struct kl_topic_request *x) {
    struct kl_topic *t;
    struct kl_err err;
    if (x->group.len <= KL_GROUP_NAME_MAX && find_by_name(e, x->topic, &t, &err) == KL_OK) {
        /* with an invalid group name or an unknown topic, the consumer cannot hold any messages */
        const struct kl_topic_op holder = {
            .topic = t, .group = x->group, .consumer = kl__consumer_id(x->consumer, x->session)};
        kl__topic_give_back(e, &holder, NULL, 0);
        kl_topic_unref(t);
    }
}

static enum kl_rc apply_nothing(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) { return KL_OK; }

/* Fetches messages for a forwarded request. If there are none, waits for the current commit and tries again, because
 * the follower may have been woken by a commit that this node is still storing. */
static enum kl_rc take_forwarded(struct topic_run *r) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(take_messages(r, &arena));
    if (r->request->count != 0 || r->wait.full) {
        return KL_OK;
    }

    struct kl__awaited commit;
    kl__awaited_init(&commit, r->engine, KL_SHARD_META, apply_nothing);
    KL_TRY(kl__awaited_end(&commit, kl__cmd_post(&commit.cmd), &r->request->err));
    return take_messages(r, &arena);
}

enum kl_rc kl__topic_run_local(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret) {
    struct topic_run r = {.request = x, .engine = e};
    KL_TRY(find_by_name(e, x->topic, &r.topic, &x->err));
    build_op(&r);
    enum kl_rc rc = x->action == KL_TOPIC_DO_CONSUME ? take_forwarded(&r) : run_op(&r);
    *ret = r.wait;
    kl_topic_unref(r.topic);
    return rc;
}
