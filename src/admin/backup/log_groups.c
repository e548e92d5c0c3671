/* Coordinates the log readers of several Raft groups. See log_groups.h.
 *
 *     backup-log/flush   feed position u64                       to the leader of another group
 *     backup-log/renew   s schedule | time of its backup i64   to the leader of group 0 */
#include "admin/backup/log_groups.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/schedule.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"

#define QUIET_MS 3000                       /* lets a series of MOVE SHARD statements share one extra backup */
#define REBALANCE_US (3600 * KL_US_PER_SEC) /* interval between the extra backups of a long rebalance */
#define FLUSH_MS 20000
#define RECORDS_BYTES ((size_t)64 << 20)

enum kl_rc kl__log_has_part(
    struct kl_engine *e, const struct kl_backup_rules *rules, const char *location, bool *ret, struct kl_err *err) {
    kl_autofree char *stage = kl__log_temp_path(e);
    struct kl_backup *b = NULL;
    enum kl_rc rc = kl__backup_open(e, rules, location, stage, &b, err);
    *ret = false;
    for (size_t i = 0; rc == KL_OK && i < kl_backup_info(b)->n_parts; i++) {
        *ret |= kl_backup_info(b)->parts[i].group == kl__own_group(e);
    }
    kl_backup_close(b);
    kl_dir_discard(stage);

    bool has_shards = false; /* a group without shards need not see the backup */
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        has_shards |= kl__owns_shard(e, (uint16_t)shard);
    }
    return has_shards ? rc : KL_OK;
}

/* Returns true if an extra backup, which would abort the current moves, must wait for them. */
static bool yields_to_moves(struct kl_engine *e, const struct kl_backup_schedule *s, struct kl__move_watch *watch) {
    uint64_t epochs = 0;
    bool is_moving = e->sharding->is_rebalancing;
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        epochs += p.epoch;
        is_moving |= p.move_id != 0;
    }
    bool has_moved = epochs != watch->epochs;
    if (is_moving || has_moved) {
        *watch = (struct kl__move_watch){epochs, kl_clock_mono_ms()};
    }

    /* A long rebalance is interrupted just after a move has completed, so that even the largest shard can move. */
    if (has_moved && e->sharding->is_rebalancing && kl_clock_wall_us() - s->success_us >= REBALANCE_US) {
        return false;
    }
    return kl_clock_mono_ms() - watch->changed_ms < QUIET_MS;
}

enum kl_rc kl__log_request_backup(
    struct kl_engine *e, const struct kl_backup_schedule *s, struct kl__move_watch *watch, struct kl_err *err) {
    if (kl__has_other_groups(e) && (yields_to_moves(e, s, watch) || s->run_us != 0)) {
        return KL_E_AGAIN;
    }
    if (kl__owns_global_data(e)) {
        return kl__schedule_run_now(e, s, err);
    }
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {0}, response = {0};
    kl_buf_lstr(&body, s->name);
    kl_buf_le64(&body, (uint64_t)s->success_us);
    const struct kl__group_request q = {.name = "backup-log/renew", .body = kl_buf_view(&body)};
    return kl__request_from_group(e, &q, &response, err);
}

void kl__log_flush_groups(struct kl_engine *e) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {0}, response = {0};
    kl_buf_le64(&body, e->sharding->feed_position); /* a group must know the schedule's newest backup */
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (kl__group_is_active(e, group)) {
            struct kl__group_status status;
            kl__group_status(e, group, &status);
            const struct kl__group_request q = {.group = group,
                .name = "backup-log/flush",
                .body = kl_buf_view(&body),
                .timeout_ms = kl__group_is_online(&status) ? FLUSH_MS : 0};
            (void)kl__request_from_group(e, &q, &response, &(struct kl_err){0});
        }
    }
}

struct renewal {
    struct kl_engine *engine;
    struct kl_slice schedule;
    int64_t success_us;
};

static enum kl_rc renew(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct renewal *x = ctx;
    bool is_needed = kl_slice_eq(s->name, x->schedule) && s->success_us == x->success_us && s->run_us == 0;
    if (is_needed && x->engine->sharding->is_rebalancing) { /* only group 0 knows that more moves will follow */
        return kl_fail(err, KL_E_AGAIN, "shards are being rebalanced");
    }
    return is_needed ? kl__schedule_run_now(x->engine, s, err) : KL_OK;
}

/* Handles both requests. */
static enum kl_rc serve(
    void *ctx, uint16_t from, const char *name, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct renewal x = {.engine = ctx};
    struct kl_reader r;
    kl_reader_init(&r, request);
    KL_TRY(kl__wait_until_current(x.engine, true, err));
    if (strcmp(name, "flush") == 0) {
        KL_TRY(kl__wait_for_feed(x.engine, kl_read_le64(&r), err));
        kl__log_readers_flush(x.engine);
        return KL_OK;
    }

    x.schedule = kl_read_lstr(&r);
    x.success_us = (int64_t)kl_read_le64(&r);
    KL_TRY(kl__check_read(&r, err));
    struct kl_arena arena;
    kl_arena_init(&arena, RECORDS_BYTES);
    enum kl_rc rc = kl_backup_schedules_each(x.engine->options.store, NULL, &arena, renew, &x, err);
    kl_arena_deinit(&arena);
    return rc;
}

const struct kl_peer_source kl__backup_log_service = {.kind = "backup-log", .handle = serve};
