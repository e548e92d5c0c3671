/* Deletes unreachable key ranges in the next commit of their shard. */
#include "storage/writer/ranges.h"
#include "storage/writer/sequence.h"
#include "storage/writer/writer.h"

struct removal {
    struct kl__awaited awaited;
    const struct kl__range *ranges;
    size_t n;
};

static enum kl_rc apply_removal(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct removal *r = KL_CONTAINER_OF(c, struct removal, awaited.cmd);
    (void)w;
    for (size_t i = 0; i < r->n; i++) {
        kl_batch_del_range(s->batch, r->ranges[i].cf, r->ranges[i].from, r->ranges[i].to);
    }
    return KL_OK;
}

enum kl_rc kl__remove_ranges(
    struct kl_engine *e, uint16_t shard, const struct kl__range *ranges, size_t n, struct kl_err *err) {
    struct removal r = {.ranges = ranges, .n = n};
    kl__awaited_init(&r.awaited, e, shard, apply_removal);
    return kl__awaited_end(&r.awaited, kl__cmd_post(&r.awaited.cmd), err);
}

static void partition_range(const struct kl_scope *scope, uint32_t id, struct kl_key *from, struct kl_key *to) {
    kl_key_partition(from, scope, id);
    *to = *from;
    bool bounded = kl_key_next_prefix(to);
    /* the prefix starts with a scope kind byte of 1 or 2, so a greater key always exists to end the range */
    KL_ASSERT(bounded);
}

enum kl_rc kl__remove_partition(
    struct kl_engine *e, enum kl_cf cf, const struct kl_scope *scope, uint32_t id, struct kl_err *err) {
    struct kl_key from, to;
    partition_range(scope, id, &from, &to);
    const struct kl__range all = {cf, kl_key_view(&from), kl_key_view(&to)};
    return kl__remove_ranges(e, scope->shard, &all, 1, err);
}

void kl__drop_partition(struct kl_batch *b, enum kl_cf cf, const struct kl_scope *scope, uint32_t id) {
    struct kl_key from, to;
    partition_range(scope, id, &from, &to);
    kl_batch_del_range(b, cf, kl_key_view(&from), kl_key_view(&to));
}

enum kl_rc kl__remove_scope(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err) {
    static const enum kl_cf families[] = {KL_CF_ROW, KL_CF_PK, KL_CF_IDX, KL_CF_SEG, KL_CF_DEAD};
    struct kl__range all[KL_LEN(families)];
    struct kl_key from, to;
    kl_key_scope(&from, scope);
    to = from;
    bool bounded = kl_key_next_prefix(&to);
    KL_ASSERT(bounded);
    for (size_t i = 0; i < KL_LEN(families); i++) {
        all[i] = (struct kl__range){families[i], kl_key_view(&from), kl_key_view(&to)};
    }
    enum kl_rc rc = kl__remove_ranges(e, scope->shard, all, KL_LEN(all), err);
    kl__counters_forget(e, scope);
    return rc;
}

struct batch_command {
    struct kl__awaited awaited;
    struct kl_batch *batch;
};

static enum kl_rc apply_batch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    kl_batch_append(s->batch, KL_CONTAINER_OF(c, struct batch_command, awaited.cmd)->batch, NULL);
    return KL_OK;
}

enum kl_rc kl__commit_batch(struct kl_engine *e, uint16_t shard, struct kl_batch *batch, struct kl_err *err) {
    if (kl_batch_count(batch) == 0) {
        return KL_OK;
    }
    struct batch_command command = {.batch = batch};
    kl__awaited_init(&command.awaited, e, shard, apply_batch);
    KL_TRY(kl__awaited_end(&command.awaited, kl__cmd_post(&command.awaited.cmd), err));
    kl_batch_clear(batch);
    return KL_OK;
}
