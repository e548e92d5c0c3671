#include "request/groups/inbox.h"
#include "kv/key.h"
#include "modules/topics/route.h"
#include "request/idempotency.h"

#define DEFAULT_KEEP_S ((uint64_t)30 * 24 * 3600)
#define KEEP_MAX_S UINT32_MAX

static enum kl_rc fail_acknowledged(const struct kl_topic_op *op, struct kl_err *err) {
    kl_err_clear(err);
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "offset %llu is acknowledged already", (unsigned long long)op->offset);
}

enum kl_rc kl__inbox_add_op(struct kl__writer *w, struct kl_topic_op op, struct kl_err *err) {
    if (w->kind != KL__PRIVATE) {
        return KL_E_NEEDS_POOL;
    }
    if (op.kind == KL_TOPIC_PUBLISH) {
        return kl__topic_add(w, &op, err);
    }
    kl__scoped_topic_call call = kl__topic_call_of(op.exclusive ? KL__TOPIC_PREPARE : KL__TOPIC_POSITION, &op);
    if (op.partition == KL_TOPIC_ALL_PARTITIONS) {
        call.verb = KL__TOPIC_CHECK_UPTO;
    }
    KL_TRY(kl__topic_route(w->engine, &call, err));
    if (call.n_acknowledged > 0) {
        return fail_acknowledged(&op, err);
    }
    op.value = kl_slice(&call.generation, sizeof(call.generation));
    return kl_publisher_add(w->publisher, &op, err);
}

static uint64_t generation_of(const struct kl_topic_op *op) {
    uint64_t generation;
    memcpy(&generation, op->value.ptr, sizeof(generation));
    return generation;
}

/* Returns the next ACK that the commit cannot include, or NULL. *position starts at 0. */
static const struct kl_topic_op *next_foreign(struct kl__workspace *ws, size_t *position) {
    const struct kl_publisher *queue = kl__workspace_publisher(ws);
    while (*position < kl_publisher_count(queue)) {
        const struct kl_topic_op *op = kl_publisher_op(queue, (*position)++);
        if (kl__topic_op_is_foreign(ws, op)) {
            return op;
        }
    }
    return NULL;
}

bool kl__inbox_is_used(struct kl__workspace *ws) { return ws != NULL && next_foreign(ws, &(size_t){0}) != NULL; }

/* Builds the key of an ACK's record, and returns KL_E_NOT_FOUND unless the record is committed. */
static enum kl_rc find_record(struct kl_engine *e, const struct kl_scope *scope, const struct kl_topic_op *op,
    struct kl_key *key, struct kl_err *err) {
    struct kl_pinned record = {0};
    kl_key_partition(key, scope, KL_IDEMPOTENCY_ID);
    kl_key_append_be32(key, op->topic->id);
    kl_key_append_be32(key, op->partition);
    kl_key_append_be64(key, op->offset);
    kl_key_append_be64(key, generation_of(op));
    kl_key_append(key, op->group);
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_DEAD, kl_key_view(key), &record, err);
    kl_pinned_release(&record);
    return rc;
}

enum kl_rc kl__inbox_store(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    const struct kl_topic_op *op;
    for (size_t i = 0; (op = next_foreign(ws, &i)) != NULL;) {
        if (!op->exclusive) {
            continue;
        }
        const struct kl_scope scope = kl__footprint_scope(w->engine, kl__workspace_footprint(ws), KL__NO_OWNER);
        struct kl_batch *batch = kl__shard(w->engine, scope.shard)->batch;
        struct kl_key key;
        enum kl_rc rc = find_record(w->engine, &scope, op, &key, err);
        if (rc == KL_OK) {
            return fail_acknowledged(op, err);
        }
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
        if (kl_batch_has(batch, KL_CF_DEAD, kl_key_view(&key))) {
            return KL_E_CONFLICT; /* the other transaction's commit may still fail */
        }
        uint64_t keep_s = KL_MIN((uint64_t)op->topic->options.retention_seconds, (uint64_t)KEEP_MAX_S);
        kl_buf_clear(&w->value);
        kl__idempotency_encode_marker((int64_t)(keep_s > 0 ? keep_s : DEFAULT_KEEP_S) * KL_US_PER_SEC, &w->value);
        kl_batch_put(batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&w->value));
    }
    return KL_OK;
}

enum kl_rc kl__inbox_settle(struct kl_engine *e, struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err) {
    const struct kl_scope scope = kl__footprint_scope(e, kl__workspace_footprint(ws), KL__NO_OWNER);
    const struct kl_topic_op *op;
    for (size_t i = 0; rc != KL_E_END && (op = next_foreign(ws, &i)) != NULL;) {
        struct kl_err ignored = {0}; /* the message is delivered again, and that transaction finds the record */
        struct kl_key key;
        if (rc != KL_OK) {
            if (!op->exclusive || find_record(e, &scope, op, &key, &ignored) != KL_OK) {
                continue;
            }
            rc = fail_acknowledged(op, err); /* replaces errors such as a duplicate key from the first delivery */
        }
        kl__scoped_topic_call call = kl__topic_call_of(op->exclusive ? KL__TOPIC_SETTLE : KL__TOPIC_ACK_UPTO, op);
        call.generation = generation_of(op);
        if (!kl_fault("inbox.ack")) {
            (void)kl__topic_route(e, &call, &ignored);
        }
    }
    return rc;
}
