/* The functions that all participants of a shard move use; see move_internal.h. README.md explains why a shard never
 * has two owners. */
#include "cluster/sharding/move_internal.h"
#include "cluster/sharding/moves.h"
#include "storage/writer/relay.h"

#include <xxhash.h>

#define POLL_MS 100

enum kl_rc kl__find_group(struct kl_engine *e, uint16_t group, struct kl__raft_group *ret, struct kl_err *err) {
    *ret = kl__raft_group(e, group);
    return ret->state != KL__GROUP_ABSENT ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "group %u does not exist", group);
}

enum kl_rc kl__find_joined_group(struct kl_engine *e, uint16_t group, struct kl__raft_group *ret, struct kl_err *err) {
    KL_TRY(kl__find_group(e, group, ret, err));
    return ret->state != KL__GROUP_JOINING ? KL_OK : kl_fail(err, KL_E_EXEC, "group %u is still joining", group);
}

enum kl_rc kl__move_check(struct kl_engine *e, struct kl__move move, struct kl_err *err) {
    /* A source may know before group 0 that it has lost the shard. */
    const struct kl__shard_placement p = kl__shard_placement(e, move.shard);
    if (p.move_id != move.id || p.is_lost) {
        return kl_fail(err, KL_E_CANCELLED, "the move of shard %d has ended", move.shard - KL_SHARD_USER0);
    }
    return KL_OK;
}

void kl__move_begin_request(struct kl_engine *e, struct kl__move move, struct kl_buf *out) {
    /* The stored position is used because the one in memory advances only after the shard map has changed. */
    struct kl__feed_position at = {0};
    (void)kl__feed_position_at(e, NULL, &at, &(struct kl_err){0});
    kl_buf_clear(out);
    kl_buf_le16(out, move.shard);
    kl_buf_le64(out, move.id);
    kl_buf_le64(out, at.position);
}

enum kl_rc kl__move_read_request(struct kl__sharding_call *call, struct kl__move *ret, struct kl_err *err) {
    ret->shard = kl_read_le16(&call->body);
    ret->id = kl_read_le64(&call->body);
    uint64_t position = kl_read_le64(&call->body);
    call->body.failed |= ret->shard < KL_SHARD_USER0 || ret->shard >= call->engine->n_shards || ret->id == 0;
    KL_TRY(kl__check_read(&call->body, err));

    /* The sender may know of a move whose start has not reached this group. Without the wait, the check would report
     * that move as ended. */
    KL_TRY(kl__wait_for_feed(call->engine, position, err));
    return kl__move_check(call->engine, *ret, err);
}

void kl__move_wait_for_map(struct kl_engine *e, uint64_t *version) {
    pthread_mutex_lock(&e->sharding->lock);
    if (e->sharding->version == *version && !e->stopping) {
        kl__relay_wait_ms(&e->sharding->new_version, &e->sharding->lock, POLL_MS);
    }
    *version = e->sharding->version;
    pthread_mutex_unlock(&e->sharding->lock);
}

enum kl_rc kl__move_digest(struct kl_engine *e, uint16_t shard, uint64_t *ret, struct kl_err *err) {
    kl_auto_batch *page = kl_batch_new(e->options.store);
    *ret = 0;
    for (struct kl__pull pull = {.placement = {KL_PLACED_SHARD, shard}}; pull.cf < KL_CF_COUNT;) {
        kl_batch_clear(page);
        KL_TRY(kl__pull_read(e, NULL, &pull, page, err));
        for (size_t i = 0; i < kl_batch_count(page); i++) {
            struct kl_op op;
            kl_batch_op(page, i, &op);
            *ret = XXH3_64bits_withSeed(op.key.ptr, op.key.len, *ret + op.cf);
            *ret = XXH3_64bits_withSeed(op.value.ptr, op.value.len, *ret);
        }
    }
    return KL_OK;
}

void kl_moves_listen(struct kl_engine *e, void (*released)(void *ctx, uint16_t shard), void *ctx) {
    e->sharding->layer->moves.listener = ctx;
    e->sharding->layer->moves.released = released;
}

void kl_move_stats(struct kl_engine *e, struct kl_move_stats *ret) {
    const struct kl__moves *moves = &e->sharding->layer->moves;
    *ret = (struct kl_move_stats){.completed = moves->n_completed, .aborted = moves->n_aborted};
    kl_histogram_add(&moves->pause_ns, &ret->pause_ns);
    ret->feed_lag_ms = kl__group_feed_lag_ms(e, kl__own_group(e));
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        ret->shards += kl__owns_shard(e, (uint16_t)shard);
    }
}
