/* The numbering and the ownership of partitions; see shards.h. */
#include "topic_log/internal.h"

void kl_topic_log_set_sharding(struct kl_topic_log *ts, const struct kl_topic_sharding *sharding) {
    ts->sharding = *sharding;
}

uint32_t kl_topic_n_partitions(const struct kl_topic_log *ts, const struct kl_topic *t) {
    return t->options.partitions + kl_topic__n_shards(ts);
}

bool kl_topic_next_partition(const struct kl_topic_log *ts, const struct kl_topic *t, uint32_t *partition) {
    uint32_t n_shards = kl_topic__n_shards(ts);
    if (*partition < t->options.partitions && (n_shards == 0 || kl_topic__epoch(ts, 0) >= 0)) {
        return true;
    }
    for (*partition = KL_MAX(*partition, (uint32_t)KL_SHARD_PARTITION0); *partition < KL_SHARD_PARTITION0 + n_shards;
         ++*partition) {
        if (kl_topic__epoch(ts, *partition) >= 0) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_topic_find_partition(
    const struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, struct kl_err *err) {
    uint32_t n_shards = kl_topic__n_shards(ts);
    if (partition < t->options.partitions ||
        (partition >= KL_SHARD_PARTITION0 && partition < KL_SHARD_PARTITION0 + n_shards)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_NOT_FOUND, "topic \"%.*s\" has no partition %u: its partitions are 0 to %u", KL_FMT(t->qualified),
        partition, t->options.partitions - 1);
    if (n_shards > 0) {
        kl_err_hint(err, "The partitions of the user shards are %d to %u.", KL_SHARD_PARTITION0,
            KL_SHARD_PARTITION0 + n_shards - 1);
    }
    return KL_E_NOT_FOUND;
}

enum kl_rc kl_topic__check_partition(
    const struct kl_topic_log *ts, const struct kl_topic *t, int64_t partition, struct kl_err *err) {
    if (partition < 0) {
        return KL_OK;
    }
    KL_TRY(kl_topic_find_partition(ts, t, (uint32_t)partition, err));
    if (kl_topic__n_shards(ts) == 0) {
        return KL_OK;
    }
    return ts->sharding.fence(ts->commits.ctx, kl_topic_shard_of((uint32_t)partition), err);
}
