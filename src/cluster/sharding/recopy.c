/* Replaces the global data of a group that may have shards: a recovered group 0, or another group that needs feed
 * entries which group 0 does not have. After the commit that sets `is_copying`, each node restarts and serves nothing,
 * and the leader copies the data as in a join (join.c).
 *
 * The old shard map, catalog and feed position remain until the last commit of the copy. That commit compares them with
 * the new ones, and marks each shard as lost whose data the group lacks or must not serve. Every node deletes the keys
 * of those shards, and of the ones that have moved away (storage/writer/handover.h). */
#include "cluster/sharding/internal.h"
#include "commit/filter.h"
#include "modules/users/erasure/erasure.h"
#include "storage/writer/cursors.h"

#include <stdlib.h>

/* The shards that fail a check. */
struct unusable {
    struct kl_engine *engine;
    int64_t since_us; /* the check concerns the events from this time on */
    bool *shards;
};

static int64_t time_after(int64_t seq) { return (kl_snowflake_ms(seq) + 1) * 1000; }

/* ---- the first commit ---- */

static bool has_changed_table(struct kl_engine *e, int64_t since_us) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool has_changed = false;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        has_changed |= t->type == KL_TABLE_USER && KL_MAX(t->created_us, t->updated_us) >= since_us;
        for (size_t k = 0; t->type == KL_TABLE_USER && k < t->n_indexes; k++) {
            has_changed |= t->indexes[k].created_us >= since_us;
        }
    }
    kl_cat_release(cat);
    return has_changed;
}

static enum kl_rc mark_new_user(void *ctx, const struct kl_user *u) {
    struct unusable *x = ctx;
    x->shards[kl_shard_of_user(u->id, x->engine->user_shards)] |= u->created_us >= x->since_us;
    return KL_OK;
}

/* Marks the shards of group 0 as lost that depend on commits which it has made as an earlier copy, after the source's
 * last entry. The new global data may use the same table ids and user names for others. */
static enum kl_rc put_forked_shards(struct kl_engine *e, int64_t source_seq, struct kl_batch *b, struct kl_err *err) {
    if (!kl__owns_global_data(e) || e->sharding->feed_seq <= source_seq) {
        return KL_OK;
    }
    kl_autofree bool *has_new_user = kl_xcalloc(e->n_shards, sizeof(bool));
    struct unusable x = {e, time_after(source_seq), has_new_user};
    bool affects_all = has_changed_table(e, x.since_us);
    KL_TRY(kl_user_each(e->options.store, mark_new_user, &x, err));
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (p.owner == 0 && (affects_all || has_new_user[shard])) {
            p.is_lost = true;
            kl__shard_placement_put(b, (uint16_t)shard, &p);
        }
    }
    return KL_OK;
}

enum kl_rc kl__recopy_begin(
    struct kl_engine *e, struct kl__recovery_record *record, int64_t source_seq, struct kl_err *err) {
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    record->is_copying = true;
    KL_TRY(put_forked_shards(e, source_seq, batch, err));
    return kl__recovery_commit(e, &(struct kl__import){.batch = batch}, record, err);
}

/* ---- the last commit ---- */

static bool has_keys(struct kl_engine *e, const struct kl_scope *scope) {
    struct kl_key prefix;
    bool has = false;
    kl_key_scope(&prefix, scope);
    for (enum kl_cf cf = KL_CF_ROW; !has && cf < KL_CF_LOG; cf++) {
        const struct kl_iter_options options = {.cf = cf, .prefix = kl_key_view(&prefix), .reads_once = true};
        struct kl_iter *it = kl_iter_new(e->options.store, &options);
        kl_iter_seek_first(it);
        has = kl_iter_valid(it);
        kl_iter_free(it);
    }
    return has;
}

/* Marks the shard of an erased user if it still has that user's data, which a new user of that name would receive. */
static enum kl_rc mark_missed_erasure(void *ctx, const struct kl__erasure *erasure) {
    struct unusable *x = ctx;
    struct kl_engine *e = x->engine;
    const struct kl_scope scope = {
        .shard = kl_shard_of_user(erasure->user, e->user_shards), .kind = KL_SCOPE_USER, .user = erasure->user};
    if (erasure->state != KL__ERASURE_DONE || !has_keys(e, &scope)) {
        return KL_OK;
    }

    /* After an earlier erasure, the data may belong to a later account with this name. */
    struct kl_arena arena;
    struct kl_user account;
    kl_arena_init(&arena, 0);
    bool has_account = kl_user_get(e->options.store, erasure->user, &arena, &account, NULL) != KL_E_NOT_FOUND;
    kl_arena_deinit(&arena);
    x->shards[scope.shard] |= !has_account || erasure->done_us >= x->since_us;
    return KL_OK;
}

/* Returns true if the group has the data of a shard that the new shard map assigns to it. */
static bool has_shard(struct kl_engine *e, uint16_t shard, const struct kl__shard_placement *now, bool is_intact) {
    const struct kl__shard_placement old = kl__shard_placement(e, shard);
    if (kl__database_identity(e) == 0) { /* the group began empty */
        return false;
    }
    if (old.owner != now->owner) {
        return kl__move_stage(e, shard) == KL__MOVE_READY && now->epoch == old.epoch + 1;
    }
    /* An intact group has taken part in the restore that has activated a lost shard. */
    return old.is_lost ? is_intact && now->epoch > old.epoch : now->epoch == old.epoch;
}

/* Adds records that mark shards as lost to a batch that has the new shard map. */
static enum kl_rc put_lost_shards(
    struct kl_engine *e, unsigned n_shards, bool is_intact, struct kl_batch *b, struct kl_err *err) {
    kl_autofree struct kl__shard_placement *map = kl_xcalloc(e->n_shards, sizeof(*map));
    for (size_t i = 0; i < kl_batch_count(b); i++) {
        struct kl__shard_placement p;
        uint16_t shard;
        if (kl__placement_at(e, b, i, &shard, &p)) {
            map[shard] = p;
        }
    }
    kl_autofree bool *is_unusable = kl_xcalloc(e->n_shards, sizeof(bool));
    struct unusable erased = {e, time_after(e->sharding->feed_seq), is_unusable};
    KL_TRY(is_intact ? KL_OK : kl__erasures_each(e, mark_missed_erasure, &erased, err));
    KL_TRY(kl__receipts_check(e, b, is_unusable, &(bool){false}, err));

    for (unsigned i = KL_SHARD_USER0; i < KL_MIN(n_shards, e->n_shards); i++) {
        uint16_t shard = (uint16_t)i;
        const struct kl__shard_placement old = kl__shard_placement(e, shard);
        struct kl__shard_placement *now = &map[shard];
        if (!kl__owns_global_data(e) && old.owner == kl__own_group(e) && now->epoch < old.epoch) {
            return kl_fail(err, KL_E_CONFLICT, "group 0 does not know that shard %d has moved to group %u",
                shard - KL_SHARD_USER0, old.owner);
        }
        if (now->owner == kl__own_group(e) && (is_unusable[shard] || !has_shard(e, shard, now, is_intact))) {
            now->is_lost = true;
            kl__shard_placement_put(b, shard, now);
        }
    }
    return KL_OK;
}

/* Deletes the records of group 0 that the lost commits may have made harmful: sessions that have ended, jobs that have
 * finished, the feed of the old history, and requests to delete files that are now in use. */
static void delete_outdated_records(struct kl_batch *b) {
    static const enum kl_meta_kind kinds[] = {KL_META_LOGIN, KL_META_MAIL_TOKEN, KL_META_JOB, KL_META_TASK_STATE,
        KL_META_WALK, KL_META_ALL_USERS, KL_META_REBALANCE, KL_META_FEED};
    static const char garbage[] = {KL_META_GARBAGE, 0, KL_SHARD_USER0};
    static const char markers[][2] = {{KL_META_RESTORED, 'A'}, {KL_META_RESTORED, 'Z' + 1}}; /* those of the jobs */
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        kl__delete_records(b, kinds[i]);
    }
    kl_batch_del_range(b, KL_CF_META, kl_slice(garbage, 1), kl_slice(garbage, sizeof(garbage)));
    kl_batch_del_range(b, KL_CF_META, kl_slice(markers[0], 2), kl_slice(markers[1], 2));
}

enum kl_rc kl__recopy_finish(
    struct kl_engine *e, const struct kl__import *import, unsigned n_shards, struct kl_err *err) {
    /* A group that is behind only because of a recovery of group 0 has lost no commit of its own. */
    bool is_intact =
        !kl__owns_global_data(e) && kl__is_reconciled(e) && e->sharding->promised > kl__raft_group(e, 0).n_recoveries;
    KL_TRY(put_lost_shards(e, n_shards, is_intact, import->batch, err));
    if (kl__owns_global_data(e)) {
        delete_outdated_records(import->batch);
    }
    if (!is_intact) {
        kl__recovery_mark_tables(e, import->batch);
    }

    /* The copy replaces feed entries that may have altered any table. The group has issued no cursor since it began. */
    struct kl__import last = *import;
    kl_snowflake_observe(e->options.ids, KL_MAX(last.seq, (int64_t)e->replication.last_seq));
    last.seq = kl_snowflake_next(e->options.ids);
    kl__cursors_put_local_floor(last.batch, 0, last.seq);

    struct kl__recovery_record record;
    KL_TRY(kl__recovery_record_get(e, &record, err));
    record.is_copying = false;
    return kl__recovery_commit(e, &last, &record, err);
}
