/* Distributes consumer requests over the Raft groups; see route.h. */
#include "modules/state.h"
#include "modules/topics/audience.h"
#include "modules/topics/message_codec.h"
#include "modules/topics/route_call.h"
#include "storage/rpc/group_requests.h"
#include "topic_log/positions.h"

#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define RETRY_MS 10
#define POLL_NS INT64_C(100000000)
#define SMALL_BYTES ((size_t)64 << 10) /* a response below this size has space for the messages of another group */

/* ---- calls for listed partitions ---- */

struct kl__topic_call kl__topic_call_of(enum kl__topic_verb verb, const struct kl_topic_op *op) {
    return (struct kl__topic_call){.verb = verb,
        .on = {.topic = op->topic,
            .group = op->group,
            .consumer = op->consumer,
            .partition = op->partition == KL_TOPIC_ALL_PARTITIONS ? -1 : (int)op->partition,
            .offset = op->offset}};
}

void kl__topic_call_list(struct kl__topic_call *call, const struct kl_delivery *messages, size_t n) {
    call->items = kl_xcalloc(n + 1, sizeof(*call->items));
    for (call->n_items = 0; call->n_items < n; call->n_items++) {
        call->items[call->n_items].at = messages[call->n_items];
    }
}

static void list_partitions(struct kl_engine *e, struct kl__topic_call *call) {
    const struct kl_consume *c = &call->on;
    call->n_items = c->partition < 0 ? kl_topic_n_partitions(e->topics, c->topic) : 1;
    call->items = kl_xcalloc(call->n_items, sizeof(*call->items));
    for (uint32_t i = 0; i < call->n_items; i++) {
        call->items[i].at.partition = c->partition < 0 ? kl_topic_partition_at(c->topic, i) : (uint32_t)c->partition;
        call->items[i].at.offset = c->offset;
    }
}

static uint16_t owner_of(struct kl_engine *e, uint32_t partition) {
    return kl__shard_placement(e, kl_topic_shard_of(partition)).owner;
}

/* Runs the pending items of one Raft group, and marks them in is_done. Group 0 is chosen last; see create_group. */
static enum kl_rc call_next_group(
    struct kl_engine *e, struct kl__topic_call *call, bool *is_done, struct kl_buf *messages, struct kl_err *err) {
    kl_autofree size_t *indexes = kl_xcalloc(call->n_items, sizeof(*indexes));
    kl__scoped_topic_call part = *call;
    uint16_t group = 0;
    part.items = kl_xcalloc(call->n_items, sizeof(*part.items));
    part.n_items = 0;
    for (size_t i = 0; i < call->n_items; i++) {
        uint16_t owner = owner_of(e, call->items[i].at.partition);
        if (is_done[i] || owner < group) {
            continue;
        }
        if (owner > group) {
            group = owner;
            part.n_items = 0;
        }
        indexes[part.n_items] = i;
        part.items[part.n_items++] = call->items[i];
    }

    KL_TRY(kl__topic_call_group(e, group, &part, messages, err));
    call->on = part.on;
    call->generation = part.generation;
    call->n_acknowledged = part.n_acknowledged;
    call->coverage = part.coverage;
    for (size_t i = 0; i < part.n_items; i++) {
        call->items[indexes[i]] = part.items[i];
        is_done[indexes[i]] = true;
    }
    return KL_OK;
}

/* Runs a call for all of its items. */
static enum kl_rc route(struct kl_engine *e, struct kl__topic_call *call, struct kl_buf *messages, struct kl_err *err) {
    if (call->items == NULL) {
        list_partitions(e, call);
    }
    for (size_t i = 0; i < call->n_items; i++) {
        KL_TRY(kl_topic_find_partition(e->topics, call->on.topic, call->items[i].at.partition, err));
    }
    const struct kl__peer_pools *pools = e->replication.peer_pools;
    int64_t until_ms = kl_clock_mono_ms() + (pools != NULL ? pools->leader_ms : 0);
    kl_autofree bool *is_done = kl_xcalloc(call->n_items + 1, sizeof(*is_done));
    while (memchr(is_done, false, call->n_items) != NULL) {
        enum kl_rc rc = call_next_group(e, call, is_done, messages, err);
        if (rc != KL_E_WRONG_GROUP) {
            KL_TRY(rc);
            continue;
        }
        if (kl_clock_mono_ms() >= until_ms || e->stopping) {
            return err->rc = KL_E_CLUSTER_UNAVAILABLE; /* sending the whole request elsewhere would not help */
        }
        kl_err_clear(err);
        kl_pool_wait_begin();
        usleep(RETRY_MS * 1000);
        kl_pool_wait_end();
    }
    return KL_OK;
}

/* Rejects a cumulative acknowledgment without a partition if it is ambiguous. */
static enum kl_rc check_upto(struct kl_engine *e, const struct kl_consume *on, struct kl_err *err) {
    const struct kl_topic_op op = {.kind = KL_TOPIC_ACK_UPTO, .topic = on->topic, .partition = KL_TOPIC_ALL_PARTITIONS};
    KL_TRY(kl_topic_check(e->topics, &op, err));

    kl__scoped_topic_call call = {.verb = KL__TOPIC_CHECK_UPTO, .on = *on};
    KL_TRY(route(e, &call, NULL, err));
    return kl_topic_check_coverage(on->topic, call.coverage, err);
}

enum kl_rc kl__topic_route(struct kl_engine *e, struct kl__topic_call *call, struct kl_err *err) {
    if (call->verb == KL__TOPIC_CHECK_UPTO) {
        return check_upto(e, &call->on, err);
    }
    if (call->verb == KL__TOPIC_ACK_UPTO && call->on.partition < 0) {
        KL_TRY(check_upto(e, &call->on, err));
    }
    KL_TRY(route(e, call, NULL, err));
    bool is_missing = call->verb == KL__TOPIC_ACK_UPTO || call->verb == KL__TOPIC_FORGET;
    for (size_t i = 0; i < call->n_items; i++) {
        is_missing &= !call->items[i].is_found;
    }
    if (is_missing) {
        return kl_fail(err, KL_E_NOT_FOUND, "group \"%.*s\" has not consumed any messages yet", KL_FMT(call->on.group));
    }
    return KL_OK;
}

/* ---- releasing leases ---- */

struct release {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl__topic_call call;
    char group[KL_GROUP_NAME_MAX];
};

static void free_release(struct release *x) {
    kl_topic_unref(x->call.on.topic);
    kl__topic_call_deinit(&x->call);
    free(x);
}

static void run_release(struct kl_task *t) {
    struct release *x = KL_CONTAINER_OF(t, struct release, task);
    (void)route(x->engine, &x->call, NULL, &(struct kl_err){0});
    free_release(x);
}

void kl__topic_give_back(
    struct kl_engine *e, const struct kl_topic_op *holder, const struct kl_delivery *messages, size_t n) {
    KL_ASSERT(holder->group.len <= KL_GROUP_NAME_MAX);
    if (!kl__is_sharded(e) || e->replication.peer_pools == NULL) {
        if (messages != NULL) {
            kl_topic_return(e->topics, holder->topic, holder->group, holder->consumer, messages, n);
        } else {
            kl_topic_release(e->topics, holder->topic, holder->group, holder->consumer);
        }
        return;
    }
    struct release *x = kl_xmalloc(sizeof(*x));
    *x = (struct release){.task.run = run_release,
        .engine = e,
        .call = kl__topic_call_of(messages != NULL ? KL__TOPIC_RETURN : KL__TOPIC_RELEASE, holder)};
    x->call.on.partition = -1;
    if (holder->group.len > 0) {
        x->call.on.group.ptr = memcpy(x->group, holder->group.ptr, holder->group.len);
    }
    if (messages != NULL) {
        kl__topic_call_list(&x->call, messages, n);
    }
    kl_topic_ref(holder->topic);
    if (kl_pool_post(e->replication.peer_pools->topics, &x->task) != KL_OK) {
        free_release(x);
    }
}

/* ---- collecting messages ---- */

/* Creates the consumer group in all requested partitions, because LATEST would otherwise skip the messages of a Raft
 * group that is polled later. Partition 0 is created last, so it proves that an earlier creation was completed. */
static enum kl_rc create_group(struct kl_engine *e, const struct kl_consume *c, bool is_missing, struct kl_err *err) {
    uint64_t hash = XXH3_64bits_withSeed(c->group.ptr, c->group.len, c->topic->id) | 1;
    _Atomic uint64_t *known = &e->modules->consumer_groups[(hash >> 1) % KL_LEN(e->modules->consumer_groups)];
    if (!is_missing && *known != hash) {
        kl__scoped_topic_call probe = {.verb = KL__TOPIC_POSITION, .on = {.topic = c->topic, .group = c->group}};
        KL_TRY(route(e, &probe, NULL, err));
        is_missing = !probe.items[0].is_found;
    }
    if (is_missing) {
        kl__scoped_topic_call call = {.verb = KL__TOPIC_CREATE, .on = *c};
        *known = 0;
        KL_TRY(route(e, &call, NULL, err));
    }
    *known = c->partition < 0 ? hash : 0;
    return KL_OK;
}

/* Ends a polling consumer's previous batch in the Raft groups that its poll has skipped, with a TAKE of no messages. If
 * that succeeds, confirms the collected messages (see kl_lease_terms), because no group has another latest batch. */
static void confirm_batch(struct kl_engine *e, const struct kl_consume *c, struct kl__consumer by,
    const uint16_t *skipped, size_t n_skipped, struct kl_slice messages) {
    for (size_t i = 0; i < n_skipped; i++) {
        struct kl__group_status status;
        kl__group_status(e, skipped[i], &status);
        kl_auto_buf none = {0};
        struct kl__topic_call call = {.verb = KL__TOPIC_TAKE, .on = *c, .by = by};
        call.on.limit = 0;
        if (!kl__group_is_online(&status) ||
            kl__topic_call_group(e, skipped[i], &call, &none, &(struct kl_err){0}) != KL_OK) {
            return;
        }
    }

    kl__scoped_topic_call call = {
        .verb = KL__TOPIC_RENEW, .on = *c, .items = kl_xcalloc(c->count, sizeof(*call.items))};
    struct kl__decoded_message m;
    struct kl_reader r;
    for (kl_reader_init(&r, messages); call.n_items < c->count && kl__delivery_decode(&r, &m);) {
        call.items[call.n_items++].at =
            (struct kl_delivery){.offset = m.message.offset, .partition = m.message.partition};
    }
    (void)route(e, &call, NULL, &(struct kl_err){0});
}

/* Leases messages from each Raft group in turn, starting at a random one. Frozen shards are left for the next poll. A
 * group's failure is reported only if no other group has messages. */
static enum kl_rc poll_groups(
    struct kl_engine *e, struct kl_consume *c, struct kl__consumer by, struct kl_buf *messages, struct kl_err *err) {
    uint16_t groups[KL_RAFT_GROUPS_MAX] = {0};
    bool is_listed[KL_RAFT_GROUPS_MAX] = {true};
    size_t n = 1;
    for (uint32_t i = 0; i < e->user_shards; i++) {
        uint16_t owner = owner_of(e, KL_SHARD_PARTITION0 + i);
        if (!is_listed[owner]) {
            is_listed[owner] = true;
            groups[n++] = owner;
        }
    }

    enum kl_rc failure = KL_OK;
    /* A call to group 0 while it is offline would delay the other groups' messages until its timeout. */
    struct kl__group_status status;
    bool postpones_group0 = false;
    if (!kl__owns_global_data(e)) {
        kl__group_status(e, 0, &status);
        postpones_group0 = !kl__group_is_online(&status);
    }
    size_t first = kl_random_u64() % n;
    if (postpones_group0) {
        size_t last = (first + n - 1) % n;
        groups[0] = groups[last];
        groups[last] = 0;
    }

    c->count = 0;
    c->full = true;
    c->began = false;
    c->next_due_ns = INT64_MAX;
    size_t i = 0;
    for (; i < n && c->count < c->limit && messages->len < SMALL_BYTES; i++) {
        if (postpones_group0 && i == n - 1 && c->count > 0) {
            break;
        }
        struct kl__topic_call call = {.verb = KL__TOPIC_TAKE, .on = *c, .by = by};
        struct kl_err cause = {0};
        call.on.limit -= c->count;
        enum kl_rc rc = kl__topic_call_group(e, groups[(first + i) % n], &call, messages, &cause);
        if (rc == KL_OK) {
            c->count += call.on.count;
            c->began |= call.on.began;
            c->next_due_ns = KL_MIN(c->next_due_ns, call.on.next_due_ns);
        } else if (rc != KL_E_WRONG_GROUP) {
            failure = rc;
            *err = cause;
        }
        c->full &= rc == KL_OK && call.on.full;
    }

    if (c->count > 0 && failure == KL_OK && c->max_held == 0 && kl__has_other_groups(e)) {
        uint16_t skipped[KL_RAFT_GROUPS_MAX];
        for (size_t k = i; k < n; k++) {
            skipped[k - i] = groups[(first + k) % n];
        }
        confirm_batch(e, c, by, skipped, n - i, kl_buf_view(messages));
    }
    return c->count > 0 ? KL_OK : failure;
}

/* Appends the encoded messages for a consumer, and sets the outputs of `c`. */
static enum kl_rc collect(
    struct kl_engine *e, struct kl_consume *c, struct kl__consumer by, struct kl_buf *messages, struct kl_err *err) {
    if (c->group.len > 0 && c->partition < 0) {
        KL_TRY(create_group(e, c, false, err));
        return poll_groups(e, c, by, messages, err);
    }
    kl__scoped_topic_call call = {.verb = KL__TOPIC_TAKE, .on = *c, .by = by};
    KL_TRY(route(e, &call, messages, err));
    *c = call.on;
    return KL_OK;
}

/* ---- delivering messages ---- */

struct collected {
    int64_t order_ms; /* the highest timestamp so far in the partition, so that sorting keeps its offsets in order */
    uint32_t partition;
    uint64_t offset;
    struct kl_reader at;
};

static int compare_collected(const void *a, const void *b) {
    const struct collected *x = a, *y = b;
    if (x->order_ms != y->order_ms) {
        return x->order_ms < y->order_ms ? -1 : 1;
    }
    return (x->at.ptr > y->at.ptr) - (x->at.ptr < y->at.ptr);
}

/* Passes the collected messages to `visit`. Without a consumer group, each Raft group has returned up to c->limit
 * messages, which are merged by timestamp. */
static enum kl_rc deliver(struct kl_engine *e, struct kl_consume *c, struct kl_slice messages, kl_visit_message *visit,
    void *ctx, struct kl_err *err) {
    kl_autofree struct collected *last = kl_xcalloc(kl_topic_n_partitions(e->topics, c->topic), sizeof(*last));
    kl_autofree struct collected *all = NULL;
    struct kl__decoded_message m;
    struct kl_reader r;
    size_t n = 0, cap = 0;
    kl_reader_init(&r, messages);
    for (struct kl_reader at = r; kl__delivery_decode(&r, &m); at = r) {
        KL_TRY(kl_topic_find_partition(e->topics, c->topic, m.message.partition, err));
        struct collected *previous = &last[kl_topic_index_of(c->topic, m.message.partition)];
        if (c->group.len == 0 && previous->at.ptr != NULL && m.message.offset <= previous->offset) {
            continue; /* the shard has moved, and both of its owners have returned the message */
        }
        *previous = (struct collected){
            KL_MAX(previous->order_ms, m.message.timestamp_ms), m.message.partition, m.message.offset, at};
        KL_GROW(all, cap, n + 1);
        all[n++] = *previous;
    }
    if (c->group.len == 0 && n > 1) {
        qsort(all, n, sizeof(*all), compare_collected);
    }

    c->count = KL_MIN(n, c->limit);
    size_t first = c->start == KL_START_NEWEST ? n - c->count : 0;
    for (size_t i = first; i < first + c->count && kl__delivery_decode(&all[i].at, &m); i++) {
        KL_TRY(visit(ctx, &m.message, err));
        if (c->partition < 0) {
            c->next_partition = all[i].partition;
            c->next_offset = all[i].offset + 1;
        }
    }
    return KL_OK;
}

enum kl_rc kl__consume_anywhere(struct kl_engine *e, struct kl_consume *c, struct kl__consumer by,
    kl_visit_message *visit, void *ctx, struct kl_err *err) {
    if (!kl__is_sharded(e)) {
        return kl__consume(e, c, by, visit, ctx, err);
    }
    KL_TRY(kl__topic_check_sources(e, c->topic, by, err)); /* a rejected consumer must not create a group */
    struct kl_buf messages = {0};
    enum kl_rc rc = collect(e, c, by, &messages, err);
    if (rc == KL_OK && c->began) {
        rc = create_group(e, c, true, err);
        if (rc == KL_OK && c->count == 0) {
            rc = collect(e, c, by, &messages, err);
        }
    }
    if (rc == KL_OK) {
        kl_err_clear(err);
        rc = messages.len > 0 ? deliver(e, c, kl_buf_view(&messages), visit, ctx, err) : KL_OK;
    }
    kl_buf_deinit(&messages);
    /* A reader without a consumer group, such as LISTEN, has one request per partition, and polls once a second. */
    if (c->group.len > 0 && (e->follows || kl__has_other_groups(e))) {
        c->next_due_ns = KL_MIN(c->next_due_ns, kl_clock_mono_ns() + POLL_NS);
    }
    return rc;
}
