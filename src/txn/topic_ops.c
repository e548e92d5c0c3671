#include "txn/topic_ops.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "topic_log/shards.h"
#include "txn/internal.h"

/* Adds the operation for each partition, skipping those in which the group has no position. Returns KL_E_NOT_FOUND if
 * it has a position in none. */
static enum kl_rc add_for_each_partition(
    struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    enum kl_rc all = KL_E_NOT_FOUND;
    for (op.partition = 0; op.partition < op.topic->options.partitions; op.partition++) {
        enum kl_rc rc = kl__topic_add(w, &op, err);
        KL_TRY(kl_ignore_missing(rc));
        all = rc == KL_OK ? KL_OK : all;
    }
    return all;
}

enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    if (op.partition == KL_TOPIC_ALL_PARTITIONS) {
        KL_TRY(kl_topic_check(w->engine->topics, &op, err));
        return add_for_each_partition(w, requested, err);
    }
    if (op.kind == KL_TOPIC_PUBLISH) {
        KL_TRY(kl__check_disk_space(w->engine, err));
        if (w->kind != KL__PRIVATE && kl__is_sharded(w->engine)) {
            KL_TRY(kl__fence_shard(w->engine, kl_topic_shard_of(op.partition), NULL, NULL, err));
        }
    }
    KL_TRY(kl_topic_check(w->engine->topics, &op, err));
    if (op.exclusive && w->kind != KL__PRIVATE) {
        /* an optimistic transaction claims the message later, when it adds the operation again on the writer thread */
        KL_TRY(kl_topic_claim(w->engine->topics, &op, err));
        op.claimed = true;
    }
    return kl_publisher_add(w->publisher, &op, err);
}

static uint16_t home_shard(const struct kl__workspace *ws) {
    return kl__is_sharded(ws->engine) ? kl__footprint_scope(ws->engine, &ws->footprint, KL__NO_OWNER).shard
                                      : KL_SHARD_META;
}

bool kl__topic_op_is_foreign(struct kl__workspace *ws, const struct kl_topic_op *op) {
    /* An ACK has a value, its group's generation, only if sharding was enabled when it was queued. */
    return (op->kind == KL_TOPIC_ACK || op->kind == KL_TOPIC_ACK_UPTO) && op->value.len > 0 &&
           (op->partition == KL_TOPIC_ALL_PARTITIONS || kl_topic_shard_of(op->partition) != home_shard(ws));
}

const struct kl_publisher *kl__workspace_publisher(const struct kl__workspace *ws) { return ws->writer.publisher; }

enum kl_rc kl__workspace_commit_topic_ops(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    for (size_t i = 0; i < kl_publisher_count(ws->writer.publisher); i++) {
        struct kl_topic_op op = *kl_publisher_op(ws->writer.publisher, i);
        if (op.kind == KL_TOPIC_PUBLISH && home_shard(ws) != KL_SHARD_META) {
            op.partition = kl_topic_partition_of(home_shard(ws));
        }
        if (!kl__topic_op_is_foreign(ws, &op)) {
            KL_TRY(kl__topic_add(w, &op, err));
        }
    }
    return KL_OK;
}
