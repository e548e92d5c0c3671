/* Implements topic_ops.h. */
#include "storage/shard/replicate.h"
#include "txn/topic_ops.h"

/* Adds the operation for each partition, skipping those in which the group has no position. Returns KL_E_NOT_FOUND if
 * it has a position in none. */
static enum kl_rc add_for_each_partition(
    struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    enum kl_rc all = KL_E_NOT_FOUND;
    for (op.partition = 0; op.partition < op.topic->options.partitions; op.partition++) {
        enum kl_rc rc = kl__topic_add(w, &op, err);
        if (rc != KL_OK && rc != KL_E_NOT_FOUND) {
            return rc;
        }
        all = rc == KL_OK ? KL_OK : all;
    }
    return all;
}

enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    if (op.partition == KL_TOPIC_ALL_PARTITIONS) {
        return add_for_each_partition(w, requested, err);
    }
    if (op.kind == KL_TOPIC_PUBLISH) {
        KL_TRY(kl__check_disk_space(w->engine, err));
    }
    KL_TRY(kl_topic_check(w->engine->topics, &op, err));
    if (op.exclusive && w->kind != KL__PRIVATE) {
        /* an optimistic transaction claims the message later, when it adds the operation again on the writer thread */
        KL_TRY(kl_topic_claim(w->engine->topics, &op, err));
        op.claimed = true;
    }
    return kl_publisher_add(w->publisher, &op, err);
}
