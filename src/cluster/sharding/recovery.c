/* Reconciles a group with the others after --cluster-recover, which may have lost the end of its log.
 *
 * A node is suspended if its group has had more recoveries than the group's record counts. Group 0 updates the record
 * in a commit that also aborts the group's moves. A node that has this commit therefore has the current shard map. It
 * then restarts, because it has skipped the background work for its shards.
 *
 * The lost commits may include the entries of an index that the feed then declares ready. The group therefore stores a
 * repair record for each table whose definition it has missed, and stays suspended until it has rebuilt their indexes.
 *
 * A recovered group 0 is suspended until it has the global data of all other groups; see rebuild.c.
 *
 * A group can also lose commits without --cluster-recover, if it starts from an earlier copy. Group 0 then suspends
 * itself as soon as a group presents a position that is not in its history. Another group marks the shards as lost that
 * it gains without their data, and reports them to group 0. It stops before a feed entry which shows that it has lost
 * the work of a task (receipts.c), and stays suspended until it is recovered.
 *
 *     groups/recovered   recoveries u32 | for each user shard: epoch u32 | is lost u8
 *     repair record      KL_META_TASK_STATE u8 | 0 u8 | table u32 be  ->  nothing */
#include "cluster/replica/replica.h"
#include "cluster/sharding/move_internal.h"
#include "commit/filter.h"
#include "ddl/ddl_groups.h"
#include "storage/jobs/backfill_record.h"
#include "storage/writer/cursors.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

static const char repair_prefix[] = {KL_META_TASK_STATE, 0};

bool kl__is_reconciled(struct kl_engine *e) {
    struct kl__recovery_record record;
    if (!kl__owns_global_data(e)) {
        return !e->sharding->has_feed || kl__raft_group(e, kl__own_group(e)).n_recoveries >= kl__count_recoveries(e);
    }
    if (!kl__is_sharded(e)) {
        return true;
    }
    return kl__recovery_record_get(e, &record, &(struct kl_err){0}) == KL_OK && record.reconciled_in != 0 &&
           (record.reconciled_in > kl__count_recoveries(e) || !kl__has_other_groups(e));
}

/* Reads the key of the first repair record. Returns KL_E_END if there is none. */
static enum kl_rc find_repair(struct kl_engine *e, struct kl_key *ret, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_TASK_STATE, NULL);
    kl_iter_seek_first(it);
    ret->len = 0;
    if (kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), kl_slice(repair_prefix, sizeof(repair_prefix)))) {
        kl_key_append(ret, kl_iter_key(it));
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));
    return ret->len > 0 ? KL_OK : KL_E_END;
}

static bool is_recovering(struct kl_engine *e) {
    struct kl_key key;
    struct kl_err err;
    return !kl__is_reconciled(e) || (kl__is_sharded(e) && find_repair(e, &key, &err) != KL_E_END);
}

void kl__sharding_suspend(struct kl_engine *e, enum kl__suspension reason) {
    struct kl_err err = {0};
    if (e->sharding->suspension != reason) {
        kl__shard_map_suspend(e, reason);
        (void)kl__check_suspension(e, &err);
        kl_log_warn("groups", "%s. %s", err.msg, err.hint);
    }
}

void kl__recovery_check(struct kl_engine *e) {
    struct kl__recovery_record record;
    if (e->sharding->suspension != KL__NOT_SUSPENDED) {
        return;
    }
    if (e->sharding->is_copying) {
        kl__sharding_suspend(e, KL__COPYING);
    } else if (is_recovering(e)) {
        kl__sharding_suspend(e, KL__RECOVERING);
    } else if (kl__recovery_record_get(e, &record, &(struct kl_err){0}) == KL_OK &&
               record.diverged_in > kl__count_recoveries(e)) {
        kl__sharding_suspend(e, KL__DIVERGED);
    }
}

struct record_change {
    const struct kl__import *import;
    uint64_t revision;
};

static enum kl_rc check_revision(struct kl_engine *e, void *ctx, struct kl_err *err) {
    const struct record_change *x = ctx;
    struct kl__recovery_record stored;
    KL_TRY(kl__recovery_record_get(e, &stored, err));
    if (stored.revision != x->revision) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the state of the recovery has changed, try again");
    }
    return x->import != NULL && x->import->check != NULL ? x->import->check(e, x->import->ctx, err) : KL_OK;
}

enum kl_rc kl__recovery_commit(
    struct kl_engine *e, const struct kl__import *import, struct kl__recovery_record *record, struct kl_err *err) {
    struct record_change x = {import, record->revision++};
    struct kl__import checked = import != NULL ? *import : (struct kl__import){.batch = kl_batch_new(e->options.store)};
    checked.check = check_revision;
    checked.ctx = &x;
    kl__recovery_record_put(checked.batch, record);
    enum kl_rc rc = kl__sharding_import(e, &checked, err);
    if (import == NULL) {
        kl_batch_free(checked.batch);
    }
    return rc;
}

/* ---- another group was recovered ---- */

bool kl__placement_at(const struct kl_engine *e, const struct kl_batch *b, size_t index, uint16_t *ret_shard,
    struct kl__shard_placement *ret) {
    struct kl_reader key;
    struct kl_op op;
    kl_batch_op(b, index, &op);
    if (op.kind != KL_OP_PUT || !kl_op_has_kind(&op, KL_META_PLACEMENT)) {
        return false;
    }
    kl_reader_init(&key, kl_slice_from(op.key, 1));
    *ret_shard = kl_read_be16(&key);
    return *ret_shard < e->n_shards && kl__shard_placement_decode(op.value, ret);
}

void kl__recovery_mark_lost(struct kl_engine *e, struct kl_batch *entry) {
    for (size_t i = 0, n = kl_batch_count(entry); i < n; i++) {
        struct kl__shard_placement now;
        uint16_t shard;
        if (!kl__placement_at(e, entry, i, &shard, &now) || now.owner != kl__own_group(e) || now.is_lost) {
            continue;
        }
        /* The lost commits may include the end of a copy, or a part of a restore. Until the epoch changes, group 0
         * does not know about a loss. */
        const struct kl__shard_placement old = kl__shard_placement(e, shard);
        bool stays_lost = old.is_lost && (old.epoch == now.epoch || !kl__is_reconciled(e));
        if (stays_lost || (old.owner != now.owner && kl__move_stage(e, shard) != KL__MOVE_READY)) {
            now.is_lost = true;
            kl__shard_placement_put(entry, shard, &now);
        }
    }
}

enum kl_rc kl__recovery_check_work(struct kl_engine *e, struct kl_batch *entry, struct kl_err *err) {
    kl_autofree bool *lacks_rows = kl_xcalloc(e->n_shards, sizeof(bool));
    bool has_lost_work;
    KL_TRY(kl__receipts_check(e, entry, lacks_rows, &has_lost_work, err));
    if (!has_lost_work) {
        return KL_OK;
    }
    if (kl__is_reconciled(e)) { /* only a recovery rebuilds the indexes that the next entries declare ready */
        kl__sharding_suspend(e, KL__DIVERGED);
        return kl_fail(err, KL_E_EXEC, "group %u has lost the work of a job; stop it, and run --cluster-recover",
            kl__own_group(e));
    }

    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (lacks_rows[shard] && p.owner == kl__own_group(e)) {
            p.is_lost = true;
            kl__shard_placement_put(entry, (uint16_t)shard, &p);
        }
    }
    return KL_OK;
}

static bool is_stored(struct kl_engine *e, const struct kl_op *op) {
    struct kl_pinned stored = {0};
    bool is_same = kl_kv_get(e->options.store, NULL, op->cf, op->key, &stored, NULL) == KL_OK &&
                   kl_slice_eq(stored.value, op->value);
    kl_pinned_release(&stored);
    return is_same;
}

void kl__recovery_mark_tables(struct kl_engine *e, struct kl_batch *entry) {
    for (size_t i = 0, n = kl_batch_count(entry); i < n; i++) {
        struct kl_op op;
        kl_batch_op(entry, i, &op);
        if (op.kind == KL_OP_PUT && kl_op_has_kind(&op, KL_META_TABLE) && op.key.len > sizeof(uint32_t) &&
            !is_stored(e, &op)) {
            struct kl_key key = {0};
            kl_key_append(&key, kl_slice(repair_prefix, sizeof(repair_prefix)));
            kl_key_append(&key, kl_slice(op.key.ptr + 1, sizeof(uint32_t)));
            kl_batch_put(entry, KL_CF_META, kl_key_view(&key), KL_S(""));
        }
    }
}

static enum kl_rc delete_repair(struct kl_engine *e, struct kl_batch *b, void *key, struct kl_err *err) {
    kl_batch_del(b, KL_CF_META, kl_key_view(key));
    return KL_OK;
}

/* Rebuilds the indexes of each table that has a repair record, and deletes the record. */
static enum kl_rc repair_tables(struct kl_engine *e, struct kl_err *err) {
    struct kl_key key;
    enum kl_rc rc;
    while ((rc = find_repair(e, &key, err)) == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice_from(kl_key_view(&key), sizeof(repair_prefix)));
        e->sharding->is_repairing = true;
        rc = kl__index_rebuild(e, kl_read_be32(&r), err);
        e->sharding->is_repairing = false;
        KL_TRY(rc);
        KL_TRY(kl__sharding_change(e, delete_repair, &key, err));
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Encodes the shard map. It runs on the writer thread, because the map must not have only a part of an entry. */
static enum kl_rc put_shards(struct kl_engine *e, struct kl_batch *b, void *body, struct kl_err *err) {
    kl_buf_le32(body, kl__count_recoveries(e));
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        kl_buf_le32(body, p.epoch);
        kl_buf_u8(body, p.is_lost);
    }
    return KL_OK;
}

static enum kl_rc send_shards(struct kl_engine *e, struct kl_err *err) {
    struct kl_buf body = {0}, response = {0};
    struct kl_reader r;
    KL_TRY(kl__sharding_change(e, put_shards, &body, err));
    const struct kl__group_request q = {.name = "groups/recovered", .body = kl_buf_view(&body)};
    enum kl_rc rc = kl__sharding_call(e, q, &response, &r, err);
    kl_buf_deinit(&body);
    kl_buf_deinit(&response);
    return rc;
}

/* Adds the records of the shards that a group has lost, and those that end its recovery. The latter fails until the
 * group knows about all shards that it has gained. */
static enum kl_rc admit_group(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct kl__sharding_call *call = ctx;
    struct kl__raft_group record = kl__raft_group(e, call->group);
    uint32_t n_recoveries = kl_read_le32(&call->body);
    bool ends_recovery = n_recoveries > record.n_recoveries;
    if (record.state == KL__GROUP_ABSENT || n_recoveries < record.n_recoveries) {
        return KL_OK;
    }
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        uint32_t epoch = kl_read_le32(&call->body);
        bool is_lost = kl_read_u8(&call->body) != 0;
        if (ends_recovery && p.owner == call->group && epoch != p.epoch) {
            return kl_fail(err, KL_E_CONFLICT, "group %u does not have the current shard map yet", call->group);
        }
        if (p.owner == call->group && epoch == p.epoch && is_lost && (ends_recovery || !p.is_lost)) {
            kl__shard_placement_put(b, (uint16_t)shard,
                &(struct kl__shard_placement){.owner = p.owner, .epoch = p.epoch + 1, .is_lost = true});
        } else if (ends_recovery && (p.owner == call->group || p.target == call->group)) {
            kl__move_abort(e, b, (uint16_t)shard);
        }
    }
    if (ends_recovery) {
        record.n_recoveries = n_recoveries;
        kl__raft_group_put(b, call->group, &record);
        kl__cursors_begin_history(e, b);
        kl__backfills_put_lost(e, b);
    }
    return kl__check_read(&call->body, err);
}

enum kl_rc kl__serve_recovered(struct kl__sharding_call *call, struct kl_err *err) {
    return kl__sharding_change(call->engine, admit_group, call, err);
}

enum kl_rc kl__recovery_step(struct kl_engine *e, enum kl_rc exchanged, struct kl_err *err) {
    kl__recovery_check(e);
    enum kl__suspension reason = e->sharding->suspension;
    if (reason == KL__RECOVERING && !kl__is_reconciled(e) && !e->follows && !kl__owns_global_data(e)) {
        return send_shards(e, err);
    }
    if (reason == KL__RECOVERING && kl__is_reconciled(e) && !e->follows) {
        KL_TRY(repair_tables(e, err));
    }
    if (reason == KL__NOT_SUSPENDED && e->sharding->n_lost > 0 && !kl__owns_global_data(e) && !e->follows) {
        return send_shards(e, err);
    }
    bool is_accepted_again = reason == KL__EXPELLED && exchanged == KL_OK && !kl__owns_global_data(e);
    if (is_accepted_again || (reason == KL__RECOVERING && !is_recovering(e))) {
        KL_TRY(kl_kv_flush(e->options.store, KL_CF_META, err));
        kl_log_info("groups", "restarting because group %u is no longer suspended", kl__own_group(e));
        kill(getpid(), KL_ENGINE_RESTART);
        kl__sharding_sleep(e, INT64_MAX);
    }
    return KL_OK;
}
