/* Sends and serves the calls of route_call.h. */
#include "modules/topics/route_call.h"
#include "modules/topics/message_codec.h"
#include "storage/rpc/group_requests.h"
#include "storage/writer/replicate.h"
#include "topic_log/positions.h"

#include <stdlib.h>

#define ITEMS_MAX (2 * KL_TOPIC_PARTITIONS_MAX)
#define RETRY_MAX_NS INT64_C(1000000000) /* a shard may arrive or leave without waking the waiting consumers */
#define OFFLINE_MS 100                   /* timeout for polling a group that is known to be offline */

void kl__topic_call_deinit(struct kl__topic_call *call) { free(call->items); }

/* ---- running a call ---- */

static enum kl_rc fence_items(struct kl_engine *e, const struct kl__topic_call *call, struct kl_err *err) {
    for (size_t i = 0; i < call->n_items; i++) {
        KL_TRY(kl_topic_find_partition(e->topics, call->on.topic, call->items[i].at.partition, err));
        KL_TRY(kl__fence_shard(e, kl_topic_shard_of(call->items[i].at.partition), NULL, NULL, err));
    }
    return KL_OK;
}

/* Rejects a consumer group that would wait for users' rows in a partition that no longer receives them. */
static enum kl_rc check_first_partition(struct kl_engine *e, struct kl_topic *topic, struct kl_err *err) {
    struct kl_topic_position at;
    KL_TRY(kl_topic_position(e->topics, topic, 0, KL_SLICE_NONE, &at, err));
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool has_private_source = false;
    for (size_t i = 0; i < topic->n_sources; i++) {
        const struct kl_table *t = kl_cat_table_by_id(cat, topic->sources[i].table_id);
        has_private_source |= t != NULL && !kl_table_is_shared(t);
    }
    kl_cat_release(cat);
    if (!has_private_source || at.begin < at.end) {
        return KL_OK;
    }
    kl_fail(err, KL_E_INVALID_INPUT,
        "partition 0 of topic \"%.*s\" is empty, because users' rows are published to the partitions from %d on",
        KL_FMT(topic->qualified), KL_SHARD_PARTITION0);
    kl_err_hint(err, "Consume without naming a partition.");
    return KL_E_INVALID_INPUT;
}

/* Appends messages to the response, or sets on.began if the consumer group is missing in a partition. */
static enum kl_rc take(struct kl_engine *e, struct kl__topic_call *call, struct kl_buf *response, struct kl_err *err) {
    struct kl_consume *c = &call->on;
    bool has_group = true;
    if (c->group.len > 0 && c->partition == 0) {
        KL_TRY(check_first_partition(e, c->topic, err));
    }
    if (c->group.len > 0) {
        KL_TRY(kl_topic_has_group(e->topics, c, &has_group, err));
    }
    if (has_group) {
        KL_TRY(kl__consume(e, c, call->by, kl__delivery_encode, response, err));
    }
    c->began = !has_group;
    /* The messages of a shard that has left in the meantime would look as if they had expired. */
    return c->group.len == 0 ? fence_items(e, call, err) : KL_OK;
}

static enum kl_rc find_position(
    struct kl_engine *e, const struct kl_consume *c, struct kl__topic_item *item, struct kl_err *err) {
    struct kl_topic_position at = {0};
    enum kl_rc rc = kl_topic_position(e->topics, c->topic, item->at.partition, c->group, &at, err);
    item->is_found = rc != KL_E_NOT_FOUND;
    item->acknowledged = at.acknowledged;
    item->next = at.next;
    return rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT ? KL_OK : rc;
}

/* Runs the call for one item. `op` starts as the item's ACK, and is committed afterward if *ret_commits is set. */
static enum kl_rc run_item(struct kl_engine *e, struct kl__topic_call *call, struct kl__topic_item *item,
    struct kl_topic_op *op, bool *ret_commits, struct kl_err *err) {
    struct kl_consume c = call->on;
    struct kl_topic_position at;
    uint64_t generation;
    bool is_done;
    switch (call->verb) {
    case KL__TOPIC_CREATE:
        c.partition = (int)op->partition;
        KL_TRY(kl_topic_create_group(e->topics, &c, err));
        op->kind = KL_TOPIC_KEEP;
        *ret_commits = c.began;
        return KL_OK;
    case KL__TOPIC_ACK:
        *ret_commits = true;
        return KL_OK;
    case KL__TOPIC_ACK_UPTO:
        KL_TRY(find_position(e, &c, item, err));
        op->kind = KL_TOPIC_ACK_UPTO;
        *ret_commits = c.partition >= 0 || item->acknowledged < item->next;
        return KL_OK;
    case KL__TOPIC_CHECK_UPTO:
        return kl_topic_add_coverage(e->topics, op, &call->coverage, err);
    case KL__TOPIC_PREPARE:
        KL_TRY(kl_topic_check(e->topics, op, err));
        KL_TRY(kl_topic_generation(e->topics, op, &call->generation, &is_done, err));
        call->n_acknowledged += is_done;
        return KL_OK;
    case KL__TOPIC_SETTLE:
        KL_TRY(kl_topic_generation(e->topics, op, &generation, &is_done, err));
        op->consumer = 0;
        *ret_commits = !is_done && generation == call->generation;
        return KL_OK;
    case KL__TOPIC_NACK:
        op->value = call->reason;
        KL_TRY(kl_topic_nack(e->topics, op, call->delay_ns, err));
        return find_position(e, &c, item, err);
    case KL__TOPIC_SEEK:
        op->kind = KL_TOPIC_SEEK;
        *ret_commits = true;
        return kl__topic_seek_offset(e,
            &(struct kl__seek){.topic = c.topic, .from = call->from, .offset = c.offset, .time_us = c.time_ms * 1000},
            op->partition, &op->offset, err);
    case KL__TOPIC_FORGET:
        KL_TRY(find_position(e, &c, item, err));
        op->kind = KL_TOPIC_FORGET;
        *ret_commits = item->is_found;
        return KL_OK;
    case KL__TOPIC_CLEAR:
        KL_TRY(kl_topic_position(e->topics, c.topic, op->partition, KL_SLICE_NONE, &at, err));
        /* A partition that has become empty may have a loss to reset. */
        return at.end > 0 ? kl_topic_trim(e->topics, c.topic, op->partition, at.end, err) : KL_OK;
    default:
        return find_position(e, &c, item, err);
    }
}

/* Runs a RENEW or RETURN for all items at once, because each call replicates the group's leases. */
static enum kl_rc change_leases(struct kl_engine *e, struct kl__topic_call *call, struct kl_err *err) {
    const struct kl_consume *c = &call->on;
    kl_autofree struct kl_delivery *messages = kl_xcalloc(call->n_items + 1, sizeof(*messages));
    for (size_t i = 0; i < call->n_items; i++) {
        messages[i] = call->items[i].at;
    }
    if (call->verb == KL__TOPIC_RETURN) {
        kl_topic_return(e->topics, c->topic, c->group, c->consumer, messages, call->n_items);
        return KL_OK;
    }
    size_t n_lost;
    KL_TRY(kl_topic_renew(e->topics, c->topic, c->group, c->consumer, messages, call->n_items, &n_lost, err));
    for (size_t i = 0, k = 0; i < call->n_items; i++) { /* the lost messages keep their order */
        struct kl__topic_item *item = &call->items[i];
        item->is_found =
            k == n_lost || messages[k].partition != item->at.partition || messages[k].offset != item->at.offset;
        k += !item->is_found;
    }
    return KL_OK;
}

/* Runs a call on this node, with one commit for all items. */
static enum kl_rc run_call(
    struct kl_engine *e, struct kl__topic_call *call, struct kl_buf *response, struct kl_err *err) {
    const struct kl_consume *c = &call->on;
    KL_TRY(fence_items(e, call, err));
    if (call->verb == KL__TOPIC_TAKE) {
        return take(e, call, response, err);
    }
    if (call->verb == KL__TOPIC_RENEW || call->verb == KL__TOPIC_RETURN) {
        return change_leases(e, call, err);
    }
    if (call->verb == KL__TOPIC_RELEASE) {
        kl_topic_release(e->topics, c->topic, c->group, c->consumer);
        return KL_OK;
    }

    kl_autofree struct kl_topic_op *ops = kl_xcalloc(call->n_items + 1, sizeof(*ops));
    struct kl_topic_op result = {0};
    size_t n = 0;
    for (struct kl__topic_item *item = call->items; item < call->items + call->n_items; item++) {
        bool commits = false;
        ops[n] = (struct kl_topic_op){.kind = KL_TOPIC_ACK,
            .topic = c->topic,
            .group = c->group,
            .consumer = c->consumer,
            .partition = item->at.partition,
            .offset = item->at.offset,
            .result = &result};
        KL_TRY(run_item(e, call, item, &ops[n], &commits, err));
        n += commits;
    }
    KL_TRY(kl__topic_commit_all(e, ops, n, err));
    call->n_acknowledged += result.offset;
    for (size_t i = 0; (call->verb == KL__TOPIC_ACK || call->verb == KL__TOPIC_ACK_UPTO) && i < call->n_items; i++) {
        KL_TRY(find_position(e, c, &call->items[i], err));
    }
    return KL_OK;
}

/* ---- the encoding ---- */

static void put_numbers(struct kl_buf *b, const uint64_t *numbers, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_varint(b, numbers[i]);
    }
}

/* Encodes the inputs of a call. */
static void put_request(const struct kl_engine *e, const struct kl__topic_call *call, struct kl_buf *b) {
    const struct kl_consume *c = &call->on;
    const uint64_t numbers[] = {e->sharding->feed_position, c->topic->id, call->verb, c->consumer,
        (uint32_t)c->partition, c->start, c->offset, (uint64_t)c->time_ms, c->limit, c->max_held, c->max_bytes,
        call->by.role, call->from, (uint64_t)call->delay_ns, call->generation};
    put_numbers(b, numbers, KL_LEN(numbers));
    kl_buf_lstr(b, c->group);
    kl_buf_lstr(b, call->reason);
    kl_buf_lstr(b, call->by.acts_for);
    kl_buf_varint(b, call->n_items);
    for (size_t i = 0; i < call->n_items; i++) {
        const struct kl_delivery *at = &call->items[i].at;
        put_numbers(b, (const uint64_t[]){at->partition, at->offset, at->deliveries}, 3);
    }
}

/* Decodes the inputs after the topic id. */
static enum kl_rc read_request(struct kl_reader *r, struct kl__topic_call *call, struct kl_err *err) {
    struct kl_consume *c = &call->on;
    call->verb = (enum kl__topic_verb)kl_read_varint(r);
    c->consumer = kl_read_varint(r);
    c->partition = (int)kl_read_varint(r);
    c->start = (enum kl_topic_start)kl_read_varint(r);
    c->offset = kl_read_varint(r);
    c->time_ms = (int64_t)kl_read_varint(r);
    c->limit = kl_read_varint(r);
    c->max_held = kl_read_varint(r);
    c->max_bytes = kl_read_varint(r);
    call->by.role = (enum kl_role)kl_read_varint(r);
    call->from = (enum kl_consume_from)kl_read_varint(r);
    call->delay_ns = (int64_t)kl_read_varint(r);
    call->generation = kl_read_varint(r);
    c->group = kl_read_lstr(r);
    call->reason = kl_read_lstr(r);
    call->by.acts_for = kl_read_lstr(r);
    uint64_t n = kl_read_varint(r);
    r->failed |= n > ITEMS_MAX || call->verb >= KL__TOPIC_VERBS ||
                 (call->verb == KL__TOPIC_TAKE &&
                     ((c->limit == 0 && c->group.len == 0) || c->limit > KL_CONSUME_MAX || c->consumer == 0));
    KL_TRY(kl__check_read(r, err));
    if (c->group.len > KL_GROUP_NAME_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a group name must be at most %d bytes long", KL_GROUP_NAME_MAX);
    }

    call->items = kl_xcalloc(n + 1, sizeof(*call->items));
    for (; call->n_items < n; call->n_items++) {
        struct kl_delivery *at = &call->items[call->n_items].at;
        at->partition = (uint32_t)kl_read_varint(r);
        at->offset = kl_read_varint(r);
        at->deliveries = (uint32_t)kl_read_varint(r);
    }
    return kl__check_read(r, err);
}

static void put_outputs(const struct kl__topic_call *call, struct kl_buf *b) {
    const struct kl_consume *c = &call->on;
    int64_t now_ns = kl_clock_mono_ns(), retry_ns = KL_MAX(c->next_due_ns, now_ns) - now_ns;
    const uint64_t numbers[] = {c->began, c->full, (uint64_t)retry_ns, c->next_partition, c->next_offset,
        call->generation, call->n_acknowledged, call->coverage.covers_message, call->coverage.names_message,
        call->coverage.n_partitions};
    put_numbers(b, numbers, KL_LEN(numbers));
    for (const struct kl__topic_item *item = call->items; item < call->items + call->n_items; item++) {
        put_numbers(b, (const uint64_t[]){item->is_found, item->acknowledged, item->next}, 3);
    }
}

/* Sets the outputs of a call from its response, and copies the messages. */
static enum kl_rc read_response(
    struct kl_slice response, struct kl__topic_call *call, struct kl_buf *messages, struct kl_err *err) {
    struct kl_consume *c = &call->on;
    struct kl__decoded_message m;
    struct kl_reader r;
    kl_reader_init(&r, response);
    for (c->count = 0; kl__delivery_decode(&r, &m); c->count++) {
        r.failed |= messages == NULL || c->count == c->limit;
        KL_TRY(kl__check_read(&r, err));
        KL_TRY(kl__delivery_encode(messages, &m.message, err));
    }
    c->began = kl_read_varint(&r);
    c->full = kl_read_varint(&r);
    uint64_t retry_ns = kl_read_varint(&r);
    c->next_due_ns = kl_clock_mono_ns() + (int64_t)KL_MIN(retry_ns, (uint64_t)RETRY_MAX_NS);
    c->next_partition = (uint32_t)kl_read_varint(&r);
    c->next_offset = kl_read_varint(&r);
    call->generation = kl_read_varint(&r);
    call->n_acknowledged += kl_read_varint(&r);
    call->coverage.covers_message |= kl_read_varint(&r) != 0;
    call->coverage.names_message |= kl_read_varint(&r) != 0;
    call->coverage.n_partitions += kl_read_varint(&r);
    for (size_t i = 0; i < call->n_items; i++) {
        call->items[i].is_found = kl_read_varint(&r);
        call->items[i].acknowledged = kl_read_varint(&r);
        call->items[i].next = kl_read_varint(&r);
    }
    return kl__check_read(&r, err);
}

/* ---- the transport ---- */

/* Decodes and runs a call on the leader, and encodes its response. */
static enum kl_rc serve(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    kl__scoped_topic_call call = {0};
    struct kl_reader r;
    if (e->follows || !kl__is_sharded(e)) {
        return kl__fail_not_leader(e, err);
    }
    kl_reader_init(&r, request);
    bool lags = kl_read_varint(&r) > e->sharding->feed_position;
    uint32_t id = (uint32_t)kl_read_varint(&r);
    KL_TRY(read_request(&r, &call, err));

    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    call.on.topic = kl_cat_topic_by_id(cat, id);
    enum kl_rc rc;
    if (call.on.topic != NULL) {
        kl_pool_wait_begin();
        rc = run_call(e, &call, response, err);
        kl_pool_wait_end();
    } else {
        rc = kl_fail(
            err, lags ? KL_E_WRONG_GROUP : KL_E_NOT_FOUND, "the topic does not exist in group %u", kl__own_group(e));
    }
    kl_cat_release(cat);
    KL_TRY(rc);
    kl_err_clear(err);
    kl_buf_u8(response, 0);
    put_outputs(&call, response);
    return KL_OK;
}

const struct kl_peer_source kl__partition_requests = {.kind = "partitions", .handle = serve};

enum kl_rc kl__topic_call_group(
    struct kl_engine *e, uint16_t group, struct kl__topic_call *call, struct kl_buf *messages, struct kl_err *err) {
    struct kl_buf request = {0}, response = {0};
    enum kl_rc rc;
    put_request(e, call, &request);
    if (group != kl__own_group(e)) {
        struct kl__group_status status;
        kl__group_status(e, group, &status);
        bool is_poll = call->verb == KL__TOPIC_TAKE && call->n_items == 0;
        int64_t timeout_ms = is_poll && !kl__group_is_online(&status) ? OFFLINE_MS : 0;
        rc = kl__request_from_group(
            e, &(struct kl__group_request){group, "partitions/", kl_buf_view(&request), timeout_ms}, &response, err);
    } else if (e->replication.peer_pools != NULL) {
        rc = kl__request_from_leader(e, &kl__partition_requests, kl_buf_view(&request), &response, err);
    } else {
        rc = serve(e, 0, "", kl_buf_view(&request), &response, err);
    }
    if (rc == KL_OK) {
        rc = read_response(kl_buf_view(&response), call, messages, err);
    }
    kl_buf_deinit(&request);
    kl_buf_deinit(&response);
    return rc;
}
