/* The message between Raft groups has this format:
 *
 *     connector-stop/   name with a length prefix | definition with only the id, version, state and error */
#include "modules/topics/connector_groups.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/peer_requests.h"
#include "topic_log/shards.h"

#include <stdlib.h>

/* The former owner of a shard aborts its deliveries within a second. They must not overtake those of the new owner. */
#define HANDOVER_NS INT64_C(2000000000)
#define STOP_TIMEOUT_MS 1000

bool kl__connector_delivers(void *engine, uint32_t partition) {
    uint16_t shard = kl_topic_shard_of(partition);
    return kl__serves_shard(engine, shard) &&
           (!kl__shard_arrived_since(engine, shard, 0) ||
               !kl__shard_arrived_since(engine, shard, kl_clock_mono_ns() - HANDOVER_NS));
}

enum kl_rc kl__reject_incoming_connector(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    if (c->direction == KL_CONNECTOR_OUTGOING) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "a sharded database does not support incoming connectors, such as \"%s\"", c->name);
    kl_err_hint(err, "Write the messages with a Kafka consumer of your own instead.");
    return KL_E_UNSUPPORTED;
}

/* ---- consumer groups ---- */

/* Starts the consumer group in the served shard partitions. `latest_us` is the time that start = 'latest' refers to. */
static enum kl_rc start_group(
    struct kl__writer *w, const struct kl_connector *c, int64_t latest_us, bool replaces, struct kl_err *err) {
    struct kl_topic *topic = kl_cat_topic_by_id(w->cat, c->topic_id);
    if (topic == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "topic \"%s\" was dropped", c->topic);
    }
    bool is_restored = c->error[0] != '\0'; /* a connector that is created as paused has no error */
    bool is_earliest = c->owns_topic || strcmp(kl_connector_option(c, "start", "latest"), "earliest") == 0;
    const struct kl__seek seek = {
        .topic = topic, .from = is_earliest && !is_restored ? KL_FROM_EARLIEST : KL_FROM_TIME, .time_us = latest_us};

    char group[KL_GROUP_NAME_MAX + 1];
    struct kl_topic_op op = {.kind = KL_TOPIC_SEEK, .topic = topic, .group = kl_connector_group(c, group)};
    for (; kl_topic_next_partition(w->engine->topics, topic, &op.partition); op.partition++) {
        struct kl_topic_position at;
        if (replaces ||
            kl_topic_position(w->engine->topics, topic, op.partition, op.group, &at, err) == KL_E_NOT_FOUND) {
            KL_TRY(kl__topic_seek_offset(w->engine, &seek, op.partition, &op.offset, err));
            KL_TRY(kl_publisher_add(w->publisher, &op, err));
        }
    }
    return KL_OK;
}

/* The group is missing if the shard was frozen or its leader failed when the connector was created, or if the shard or
 * group 0 was lost. The start allows for the difference between the groups' clocks. */
enum kl_rc kl__connector_complete_group(struct kl__writer *w, const struct kl_connector *c, struct kl_err *err) {
    return start_group(w, c, c->created_us - KL_RAFT_CLOCK_WRONG_MS * INT64_C(1000), false, err);
}

struct definition_command {
    struct kl__cmd cmd;
    struct kl_arena arena;
    struct kl_connector before, after; /* the name is NULL if the connector does not exist */
    int64_t applied_us;
};

/* Does this Raft group's part of creating or dropping a connector. */
static enum kl_rc apply_definition(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct definition_command *x = KL_CONTAINER_OF(c, struct definition_command, cmd);
    if (x->before.id == x->after.id) {
        return KL_OK;
    }
    if (x->after.name != NULL) {
        kl_connector_delete_status(s->batch, &x->after);
        return start_group(w, &x->after, x->applied_us, true, &c->err);
    }

    char group[KL_GROUP_NAME_MAX + 1];
    struct kl_topic_op op = {.kind = KL_TOPIC_FORGET,
        .topic = kl_cat_topic_by_id(w->cat, x->before.topic_id),
        .group = kl_connector_group(&x->before, group)};
    kl_connector_delete_status(s->batch, &x->before);
    for (; op.topic != NULL && kl_topic_next_partition(w->engine->topics, op.topic, &op.partition); op.partition++) {
        KL_TRY(kl_publisher_add(w->publisher, &op, &c->err));
    }
    return KL_OK;
}

static void finish_definition(struct kl_task *task) {
    struct definition_command *x = KL_CONTAINER_OF(task, struct definition_command, cmd.task);
    kl_connectors_refresh(x->cmd.engine->connectors);
    kl_arena_deinit(&x->arena);
    free(x);
}

enum kl_rc kl__connector_replicated(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    if (e->follows) {
        return KL_OK;
    }
    const struct kl_slice name = kl_slice_from(op->key, 1);
    struct definition_command *x = kl_xmalloc(sizeof(*x));
    *x = (struct definition_command){
        .cmd = {.engine = e, .shard = KL_SHARD_META, .apply = apply_definition, .finish = finish_definition},
        .applied_us = kl_clock_wall_us()};
    kl_arena_init(&x->arena, 0);
    (void)kl_connector_get(e->options.store, name, &x->arena, &x->before, NULL);
    if (op->kind == KL_OP_PUT) {
        (void)kl_connector_decode(name, op->value, &x->arena, &x->after, NULL);
    }
    if (x->before.name != NULL) {
        kl_map_put(r->pending, name, e); /* the old runner must stop before this group confirms the entry */
    }
    kl__cmd_post_always(&x->cmd); /* runs after the entry is committed */
    return KL_OK;
}

/* ---- stopping a connector in all groups ---- */

void kl__connector_request_stop(void *engine, struct kl_slice name, struct kl_slice record) {
    struct kl_buf body = {0}, response = {0};
    kl_buf_lstr(&body, name);
    kl_buf_slice(&body, record);
    const struct kl__group_request q = {0, "connector-stop/", kl_buf_view(&body), STOP_TIMEOUT_MS};
    (void)kl__request_from_group(engine, &q, &response, &(struct kl_err){0});
    kl_buf_deinit(&body);
    kl_buf_deinit(&response);
}

struct stop_command {
    struct kl__awaited awaited;
    struct kl_slice name, record;
};

static enum kl_rc apply_stop(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct stop_command *x = KL_CONTAINER_OF(c, struct stop_command, awaited.cmd);
    struct kl_connector stopped;
    KL_TRY(kl_connector_decode(x->name, x->record, &w->scratch, &stopped, &c->err));
    return kl_connector_put_stopped(s->batch, &stopped, &w->scratch, &c->err);
}

static enum kl_rc serve_stop(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader r;
    kl_reader_init(&r, request);
    struct stop_command x = {.name = kl_read_lstr(&r)};
    KL_TRY(kl__check_read(&r, err));
    x.record = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_stop);
    KL_TRY(kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err));
    kl_connectors_refresh(e->connectors);
    return KL_OK;
}

const struct kl_peer_source kl__connector_stop_service = {.kind = "connector-stop", .handle = serve_stop};
