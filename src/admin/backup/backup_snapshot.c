/* The snapshots of a backup; see parts.h. No transaction spans groups, so the groups need not take theirs at the same
 * instant. They must only agree on the USER tables, whose definitions in the main backup describe all parts. Group 0
 * takes its snapshot last, so that it has every account and SHARED row on which a user's row can depend.
 *
 *     task input   id u64
 *     result       time i64 | hash of the USER tables u64 | s shards, as in struct kl_backup_part */
#include "admin/backup/parts.h"
#include "admin/state.h"
#include "raft/history.h"

#include <stdlib.h>
#include <xxhash.h>

#define WAIT_NS (20 * INT64_C(1000000000)) /* how long a backup waits for an unavailable group */
#define HOLD_MS (5 * 60 * 1000)
#define ATTEMPTS 10

/* Takes a snapshot of this node's store. */
static enum kl_rc take_own(struct kl_engine *e, struct kl__backup_snapshot *s, struct kl_err *err) {
    if (e->cluster == NULL) {
        s->position = kl_kv_next_position(e->options.store);
    } else {
        struct kl_position applied;
        KL_TRY(kl_commit_log_applied(e->options.store, &applied, err));
        s->position = applied.index + 1;
        s->log_id = kl_raft_log_id(e->cluster);
    }
    s->snap = kl_snapshot_take(e->options.store);
    s->taken_us = KL_MAX(s->taken_us, kl_clock_wall_us());
    KL_TRY(kl_catalog_at(e->options.catalog, s->snap, &s->cat, err));
    s->cat = kl_cat_without_temporary(s->cat, 0);
    return KL_OK;
}

void kl__backup_snapshot_deinit(struct kl_engine *e, struct kl__backup_snapshot *s) {
    kl_snapshot_release(e->options.store, s->snap);
    kl_cat_release(s->cat);
    free(s->parts);
    *s = (struct kl__backup_snapshot){0};
}

/* Returns a hash of the versions and backed-up indexes of the USER tables, which does not depend on their order. */
static uint64_t hash_user_tables(const struct kl_cat *cat) {
    uint64_t sum = 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        uint64_t hash = XXH3_64bits_withSeed(&t->id, sizeof(t->id), t->version);
        for (size_t k = 0; k < t->n_indexes; k++) {
            if (t->indexes[k].state != KL_INDEX_BUILDING) {
                hash = XXH3_64bits_withSeed(&t->indexes[k].id, sizeof(uint32_t), hash);
            }
        }
        sum += t->type == KL_TABLE_USER ? hash : 0;
    }
    return sum;
}

/* ---- in the other groups ---- */

/* Replaces the snapshot that this node holds with `s`, which is allocated or NULL. */
static void hold(struct kl_engine *e, struct kl__backup_snapshot *s) {
    struct kl__backup_snapshot *old = atomic_exchange(&e->admin->held_snapshot, s);
    if (old != NULL) {
        kl__backup_snapshot_deinit(e, old);
        free(old);
    }
}

/* Takes and holds a snapshot, and describes it in the task's result. */
static enum kl_rc run_task(struct kl__task *t, struct kl_err *err) {
    struct kl_engine *e = t->engine;
    struct kl_reader input;
    if (kl__owns_global_data(e)) {
        return KL_OK;
    }
    kl_reader_init(&input, t->input);
    struct kl__backup_snapshot *s = kl_xcalloc(1, sizeof(*s));
    enum kl_rc rc = take_own(e, s, err);
    if (rc == KL_OK) {
        s->id = kl_read_le64(&input);
        kl_buf_le64(&t->result, (uint64_t)s->taken_us);
        kl_buf_le64(&t->result, hash_user_tables(s->cat));
        kl_buf_varint(&t->result, e->user_shards);
        for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
            kl_buf_putc(&t->result, kl__serves_shard(e, (uint16_t)shard) ? '1' : '0');
        }
    }
    e->admin->held_since_ms = kl_clock_mono_ms();
    hold(e, s);
    return rc;
}

const struct kl__task_kind kl__backup_snapshot_task = {
    .name = "backup_snapshot", .run = run_task, .quotes_no_values = true};

enum kl_rc kl__backup_snapshot_claim(
    struct kl_engine *e, uint64_t id, struct kl__backup_snapshot *ret, struct kl_err *err) {
    struct kl__backup_snapshot *s = atomic_exchange(&e->admin->held_snapshot, NULL);
    if (s == NULL || s->id != id) {
        hold(e, s);
        return kl_fail(err, KL_E_EXEC, "the leader of group %u changed during the backup", kl__own_group(e));
    }
    *ret = *s;
    free(s);
    return KL_OK;
}

void kl__backup_snapshot_expire(struct kl_engine *e) {
    if (e->admin->held_snapshot != NULL && (e->stopping || kl_clock_mono_ms() - e->admin->held_since_ms > HOLD_MS)) {
        hold(e, NULL);
    }
}

/* ---- in group 0 ---- */

struct attempt {
    struct kl__backup_snapshot *snapshot;
    uint64_t hashes[KL_RAFT_GROUPS_MAX];
};

/* Adds a part for the group, if it has shards. */
static enum kl_rc collect(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct attempt *a = ctx;
    struct kl__backup_snapshot *s = a->snapshot;
    struct kl_reader r;
    kl_reader_init(&r, result);
    int64_t taken_us = (int64_t)kl_read_le64(&r);
    a->hashes[group] = kl_read_le64(&r);
    const struct kl_slice shards = kl_slice_head(kl_read_lstr(&r), KL_BACKUP_SHARDS_MAX);
    if (shards.len > 0 && memchr(shards.ptr, '1', shards.len) != NULL) {
        s->taken_us = KL_MAX(s->taken_us, taken_us);
        KL_GROW(s->parts, s->cap_parts, s->n_parts + 1);
        s->parts[s->n_parts] = (struct kl_backup_part){.group = group};
        memcpy(s->parts[s->n_parts++].shards, shards.ptr, shards.len);
    }
    return KL_OK;
}

/* Takes a snapshot in every group. Returns KL_E_CONFLICT if they have different USER tables. */
static enum kl_rc take_all(
    struct kl_engine *e, struct kl__job *job, struct kl__backup_snapshot *s, struct kl_err *err) {
    struct attempt a = {.snapshot = s};
    char bytes[sizeof(s->id) + 1];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    s->id = kl_random_u64();
    s->begun_us = kl_clock_wall_us();
    kl_buf_le64(&input, s->id);
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + WAIT_NS};
    const struct kl__task_request q = {.kind = &kl__backup_snapshot_task,
        .job = job,
        .input = kl_buf_view(&input),
        .until = &until,
        .collect = collect,
        .ctx = &a};
    enum kl_rc rc = kl__task_run(e, &q, err);
    if (rc == KL_E_TIMEOUT) {
        return kl_fail(
            err, KL_E_CLUSTER_UNAVAILABLE, "a backup needs all groups, but one is unavailable; see system.raft_groups");
    }
    KL_TRY(rc);
    KL_TRY(take_own(e, s, err));

    for (unsigned shard = 0; shard < e->user_shards; shard++) {
        unsigned n_copies = kl__serves_shard(e, (uint16_t)(KL_SHARD_USER0 + shard));
        for (size_t i = 0; i < s->n_parts; i++) {
            n_copies += s->parts[i].shards[shard] == '1';
        }
        if (n_copies != 1) {
            return kl_fail(err, KL_E_EXEC, "cannot back up shard %u, because %u groups serve it", shard, n_copies);
        }
    }
    uint64_t hash = hash_user_tables(s->cat);
    for (size_t i = 0; i < s->n_parts; i++) {
        if (a.hashes[s->parts[i].group] != hash) {
            return kl_fail(err, KL_E_CONFLICT, "the definitions of USER tables kept changing; repeat the backup");
        }
    }
    return KL_OK;
}

enum kl_rc kl__backup_snapshot_take(
    struct kl_engine *e, struct kl__job *job, struct kl__backup_snapshot *s, struct kl_err *err) {
    if (kl__is_sharded(e) && e->sharding->n_lost > 0) {
        return kl_fail(err, KL_E_EXEC, "cannot back up shards that are lost; restore or reset them first");
    }
    if (!kl__has_other_groups(e)) {
        return take_own(e, s, err);
    }
    enum kl_rc rc = KL_E_CONFLICT;
    for (int i = 0; rc == KL_E_CONFLICT && i < ATTEMPTS; i++) {
        kl__backup_snapshot_deinit(e, s);
        rc = take_all(e, job, s, err);
    }
    return rc;
}
