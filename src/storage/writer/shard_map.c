/* The shard map and its fences; see shard_map.h. cluster/sharding/README.md explains why a shard never has two
 * owners. */
#include "storage/writer/shard_map.h"
#include "commit/filter.h"
#include "storage/writer/feed.h"
#include "storage/writer/recovery_record.h"

#include <stdlib.h>
#include <time.h>

#define VERSION 1
#define KEY_BYTES 3
#define VALUE_MAX 80

static const char tag_map_key[] = {KL_META_TAG_MAP};

static_assert(KL_PLACEMENT_USER0 == KL_SHARD_USER0, "log/ and catalog/ must number the shards equally");

/* ---- records ---- */

static struct kl_slice record_key(enum kl_meta_kind kind, uint16_t id, char key[KEY_BYTES]) {
    key[0] = (char)kind;
    key[1] = (char)(id >> 8);
    key[2] = (char)id;
    return kl_slice(key, KEY_BYTES);
}

void kl__raft_group_put(struct kl_batch *b, uint16_t group, const struct kl__raft_group *record) {
    char key[KEY_BYTES], bytes[VALUE_MAX];
    if (record->state == KL__GROUP_ABSENT) {
        kl_batch_del(b, KL_CF_META, record_key(KL_META_GROUP, group, key));
        return;
    }
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&value, VERSION);
    kl_buf_u8(&value, (uint8_t)record->state);
    kl_buf_le32(&value, record->identity);
    kl_buf_u8(&value, record->n_nodes);
    for (size_t i = 0; i < record->n_nodes; i++) {
        kl_buf_le16(&value, record->nodes[i]);
    }
    if (record->n_recoveries > 0 || record->tag[0] != '\0') {
        kl_buf_le32(&value, record->n_recoveries);
    }
    if (record->tag[0] != '\0') {
        kl_buf_lstr(&value, kl_slice_str(record->tag));
    }
    kl_batch_put(b, KL_CF_META, record_key(KL_META_GROUP, group, key), kl_buf_view(&value));
}

void kl__shard_placement_put(struct kl_batch *b, uint16_t shard, const struct kl__shard_placement *record) {
    char key[KEY_BYTES], bytes[VALUE_MAX];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&value, VERSION);
    kl_buf_le16(&value, record->owner);
    kl_buf_le32(&value, record->epoch);
    kl_buf_le64(&value, record->move_id);
    kl_buf_le16(&value, record->target);
    kl_buf_u8(&value, record->is_lost);
    kl_buf_le32(&value, record->last_pause_ms);
    kl_batch_put(b, KL_CF_META, record_key(KL_META_PLACEMENT, shard, key), kl_buf_view(&value));
}

void kl__move_stage_put(struct kl_batch *b, uint16_t shard, enum kl__move_stage stage, uint64_t move_id) {
    char key[KEY_BYTES], bytes[VALUE_MAX];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&value, VERSION);
    kl_buf_u8(&value, (uint8_t)stage);
    kl_buf_le64(&value, move_id);
    kl_batch_put(b, KL_CF_META, record_key(KL_META_MOVE, shard, key), kl_buf_view(&value));
}

/* Starts reading a value after its version. The fields of a deleted record, whose value is empty, are read as 0. */
static struct kl_reader open_value(struct kl_slice value) {
    static const char deleted[VALUE_MAX] = {VERSION};
    struct kl_reader r;
    kl_reader_init(&r, value.len > 0 ? value : kl_slice(deleted, sizeof(deleted)));
    if (kl_read_u8(&r) != VERSION) {
        r.failed = true;
    }
    return r;
}

bool kl__shard_placement_decode(struct kl_slice value, struct kl__shard_placement *ret) {
    struct kl_reader r = open_value(value);
    ret->owner = kl_read_le16(&r);
    ret->epoch = kl_read_le32(&r);
    ret->move_id = kl_read_le64(&r);
    ret->target = kl_read_le16(&r);
    ret->is_lost = kl_read_u8(&r) != 0;
    ret->last_pause_ms = kl_read_le32(&r);
    return !r.failed && ret->owner < KL_RAFT_GROUPS_MAX && ret->target < KL_RAFT_GROUPS_MAX;
}

/* ---- the map in memory ---- */

/* Replaces a group in the map, whose lock the caller holds. Returns false if the value is malformed. */
static bool set_group(struct kl__sharding *map, uint16_t id, struct kl_slice value) {
    struct kl_reader r = open_value(value);
    struct kl__raft_group group = {.state = kl_read_u8(&r)};
    group.identity = kl_read_le32(&r);
    group.n_nodes = kl_read_u8(&r);
    for (size_t i = 0; i < group.n_nodes && i < KL__GROUP_NODES_MAX; i++) {
        group.nodes[i] = kl_read_le16(&r);
    }
    group.n_recoveries = r.ptr != r.end ? kl_read_le32(&r) : 0;
    const struct kl_slice tag = r.ptr != r.end ? kl_read_lstr(&r) : KL_S("");
    if (r.failed || id >= KL_RAFT_GROUPS_MAX || group.state > KL__GROUP_DRAINING ||
        group.n_nodes > KL__GROUP_NODES_MAX || tag.len > KL_TAG_MAX) {
        return false;
    }

    memcpy(group.tag, tag.ptr, tag.len);
    map->n_groups = map->n_groups + (group.state != KL__GROUP_ABSENT) - (map->groups[id].state != KL__GROUP_ABSENT);
    map->groups[id] = group;
    map->is_enabled = true;
    return true;
}

/* Returns the group's stage in the shard's current move. A stage record is not deleted at the end of its move. It just
 * stops matching, so the record that ends a move also ends the freeze, with no further commit that could be lost. */
static enum kl__move_stage current_stage(const struct kl__mapped_shard *s) {
    return s->placement.move_id != 0 && s->stage_move_id == s->placement.move_id ? s->stage : KL__MOVE_NONE;
}

/* Decides whether this node serves a shard. The result is atomic, so that fences can read it without the lock. */
static void update_served(const struct kl_engine *e, struct kl__mapped_shard *s) {
    bool has_data = s->placement.owner == kl__own_group(e) && !s->placement.is_lost;
    bool is_frozen = current_stage(s) == KL__MOVE_FROZEN;
    bool is_suspended = e->sharding->suspension != KL__NOT_SUSPENDED;
    s->served_epoch = has_data && !is_frozen && !is_suspended ? (int64_t)s->placement.epoch : -1;
}

/* Replaces a shard's placement in the map, whose lock the caller holds. Returns false if the value is malformed. The
 * shard then counts as lost, because its owner is unknown. */
static bool set_placement(struct kl_engine *e, uint16_t shard, struct kl_slice value) {
    struct kl__sharding *map = e->sharding;
    struct kl__mapped_shard *s = &map->shards[shard];
    struct kl__shard_placement placement;
    bool ok = kl__shard_placement_decode(value, &placement);
    if (!ok) {
        placement = (struct kl__shard_placement){.is_lost = true};
    }

    map->n_lost = map->n_lost + placement.is_lost - s->placement.is_lost;
    s->placement = placement;
    update_served(e, s);
    return ok;
}

/* Replaces a shard's stage in the map, whose lock the caller holds. Returns false if the value is malformed. */
static bool set_stage(struct kl_engine *e, uint16_t shard, struct kl_slice value) {
    struct kl__mapped_shard *s = &e->sharding->shards[shard];
    struct kl_reader r = open_value(value);
    s->stage = kl_read_u8(&r);
    s->stage_move_id = kl_read_le64(&r);
    update_served(e, s);
    return !r.failed && s->stage <= KL__MOVE_READY;
}

static enum kl_rc set_feed_position(struct kl__sharding *map, struct kl_slice value, struct kl_err *err) {
    struct kl__feed_position at;
    KL_TRY(kl__feed_position_decode(value, &at, err));
    pthread_mutex_lock(&map->lock);
    map->previous_feed_seq = map->feed_seq;
    map->feed_seq = at.seq;
    map->feed_hash = at.hash;
    map->feed_position = at.position;
    map->has_feed = true;
    pthread_cond_broadcast(&map->changed);
    pthread_mutex_unlock(&map->lock);
    return KL_OK;
}

static enum kl_rc set_recovery(struct kl__sharding *map, struct kl_slice value, struct kl_err *err) {
    struct kl__recovery_record record;
    KL_TRY(kl__recovery_record_decode(value, &record, err));
    map->is_copying = record.is_copying;
    map->promised = record.promised;
    return KL_OK;
}

static enum kl_rc install_tag_map(const struct kl_engine *e, struct kl_slice json, struct kl_err *err) {
    struct kl_tag_map *map;
    KL_TRY(kl_tag_map_decode(json, e->user_shards, &map, err));
    kl_tag_map_install(map);
    return KL_OK;
}

/* Applies a record to the map, and ignores records of other kinds. `value` is empty for a deletion. */
static enum kl_rc apply_record(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__sharding *map = e->sharding;
    struct kl_reader r;
    kl_reader_init(&r, key);
    uint8_t kind = kl_read_u8(&r);

    /* Three keys share this kind: the feed position, the recovery record, and one of cluster/sharding/receipts.c. */
    if (kind == KL_META_FEED_POSITION) {
        if (key.len == 1) {
            return set_feed_position(map, value, err);
        }
        return kl_read_u8(&r) == 0 ? set_recovery(map, value, err) : KL_OK;
    }
    if (kind == KL_META_TAG_MAP) {
        return install_tag_map(e, value, err);
    }
    if (kind != KL_META_GROUP && kind != KL_META_PLACEMENT && kind != KL_META_MOVE) {
        return KL_OK;
    }

    uint16_t id = kl_read_be16(&r);
    bool ok = !r.failed && (kind == KL_META_GROUP || (id >= KL_SHARD_USER0 && id < e->n_shards));

    pthread_mutex_lock(&map->lock);
    if (ok && kind == KL_META_GROUP) {
        ok = set_group(map, id, value);
    } else if (ok && kind == KL_META_PLACEMENT) {
        ok = set_placement(e, id, value);
    } else if (ok) {
        ok = set_stage(e, id, value);
    }
    map->version++;
    pthread_cond_broadcast(&map->new_version);
    pthread_cond_broadcast(&map->changed);
    pthread_mutex_unlock(&map->lock);
    return ok ? KL_OK : kl_fail(err, KL_E_CORRUPT, "a record of the shard map is corrupt");
}

enum kl_rc kl__shard_map_load(struct kl_engine *e, struct kl_err *err) {
    static const enum kl_meta_kind kinds[] = {KL_META_GROUP, KL_META_PLACEMENT, KL_META_MOVE, KL_META_FEED_POSITION};
    struct kl__sharding *map = kl_xcalloc(1, sizeof(*map));
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&map->changed, &monotonic);
    pthread_cond_init(&map->new_version, &monotonic);
    pthread_condattr_destroy(&monotonic);
    pthread_mutex_init(&map->lock, NULL);

    /* A shard without a record belongs to group 0, which is what a zeroed placement says. */
    map->is_enabled = kl__own_group(e) != 0;
    map->shards = kl_xcalloc(e->n_shards, sizeof(*map->shards));
    e->sharding = map;
    for (unsigned i = 0; i < e->n_shards; i++) {
        update_served(e, &map->shards[i]);
    }

    /* After a crash, these records may be older than the log. That is safe, because the node replays the log before it
     * leads or passes a read barrier. */
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        enum kl_rc rc = KL_OK;
        struct kl_iter *it = kl_record_iter(e->options.store, kinds[i], NULL);
        for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
            rc = apply_record(e, kl_iter_key(it), kl_iter_value(it), err);
        }
        KL_TRY(kl_iter_end(it, rc, err));
    }
    map->is_joining = kl__lacks_global_data(e);
    return kl__tag_map_load(e, err);
}

void kl__shard_map_free(struct kl_engine *e) {
    if (e->sharding != NULL) {
        for (size_t i = 0; i < KL_RAFT_GROUPS_MAX; i++) {
            free(e->sharding->routes[i]);
        }
        pthread_cond_destroy(&e->sharding->changed);
        pthread_cond_destroy(&e->sharding->new_version);
        pthread_mutex_destroy(&e->sharding->lock);
        free(e->sharding->shards);
        free(e->sharding);
        kl_tag_map_reset();
    }
}

enum kl_rc kl__shard_map_update(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err) {
    for (const struct kl_commit *c = commits; c < commits + n; c++) {
        for (size_t i = 0; i < kl_batch_count(c->batch); i++) {
            struct kl_op op;
            kl_batch_op(c->batch, i, &op);

            /* Without sharding, only the first operation is examined, because the commit that enables sharding starts
             * with a group record. */
            if (!kl__is_sharded(e) && !kl_op_has_kind(&op, KL_META_GROUP)) {
                return KL_OK;
            }
            if (op.cf == KL_CF_META && op.kind != KL_OP_RANGE) {
                KL_TRY(apply_record(e, op.key, op.kind == KL_OP_PUT ? op.value : KL_SLICE_NONE, err));
            }
        }
    }
    return KL_OK;
}

void kl__shard_map_suspend(struct kl_engine *e, enum kl__suspension reason) {
    pthread_mutex_lock(&e->sharding->lock);
    e->sharding->suspension = reason;
    for (unsigned i = 0; i < e->n_shards; i++) {
        update_served(e, &e->sharding->shards[i]);
    }
    pthread_mutex_unlock(&e->sharding->lock);
}

void kl__shard_map_wait(struct kl_engine *e, int64_t ms) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    int64_t ns = at.tv_nsec + KL_MAX(ms, (int64_t)0) * 1000000;
    at.tv_sec += ns / 1000000000;
    at.tv_nsec = ns % 1000000000;
    pthread_cond_timedwait(&e->sharding->changed, &e->sharding->lock, &at);
}

struct kl__raft_group kl__raft_group(struct kl_engine *e, uint16_t group) {
    KL_ASSERT(group < KL_RAFT_GROUPS_MAX);
    pthread_mutex_lock(&e->sharding->lock);
    const struct kl__raft_group found = e->sharding->groups[group];
    pthread_mutex_unlock(&e->sharding->lock);
    return found;
}

struct kl__shard_placement kl__shard_placement(struct kl_engine *e, uint16_t shard) {
    KL_ASSERT(shard < e->n_shards);
    pthread_mutex_lock(&e->sharding->lock);
    const struct kl__shard_placement found = e->sharding->shards[shard].placement;
    pthread_mutex_unlock(&e->sharding->lock);
    return found;
}

enum kl__move_stage kl__move_stage(struct kl_engine *e, uint16_t shard) {
    KL_ASSERT(shard < e->n_shards);
    pthread_mutex_lock(&e->sharding->lock);
    enum kl__move_stage stage = current_stage(&e->sharding->shards[shard]);
    pthread_mutex_unlock(&e->sharding->lock);
    return stage;
}

/* ---- placements ---- */

enum kl_rc kl__tag_map_read(struct kl_kv *s, struct kl_snapshot *snap, struct kl_buf *out, struct kl_err *err) {
    struct kl_pinned record;
    enum kl_rc rc = kl_kv_get(s, snap, KL_CF_META, kl_slice(tag_map_key, sizeof(tag_map_key)), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_buf_slice(out, record.value);
    kl_pinned_release(&record);
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl__tag_map_load(const struct kl_engine *e, struct kl_err *err) {
    kl_auto_buf json = {0};
    KL_TRY(kl__tag_map_read(e->options.store, NULL, &json, err));
    return json.len > 0 ? install_tag_map(e, kl_buf_view(&json), err) : KL_OK;
}

void kl__tag_map_put(struct kl_batch *b, const struct kl_tag_map *map) {
    kl_auto_buf json = {0};
    kl_tag_map_encode(map, &json);
    KL_ASSERT(!json.failed);
    kl_batch_put(b, KL_CF_META, kl_slice(tag_map_key, sizeof(tag_map_key)), kl_buf_view(&json));
}

bool kl__group_matches(struct kl_engine *e, uint16_t group, const struct kl_tag_placement *p) {
    if (p == NULL) {
        return true;
    }
    const struct kl__raft_group record = kl__raft_group(e, group);
    return strcmp(record.tag, p->tag) == 0;
}

bool kl__shard_is_misplaced(struct kl_engine *e, uint16_t shard) {
    return !kl__group_matches(e, kl__shard_placement(e, shard).owner, kl_tag_map()->of_shard[shard]);
}

enum kl_rc kl__check_shard_placed(struct kl_engine *e, uint16_t shard, struct kl_err *err) {
    const struct kl_tag_placement *p = kl_tag_map()->of_shard[shard];
    if (p == NULL || kl__group_matches(e, kl__shard_placement(e, shard).owner, p)) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "shard %d of placement \"%s\" is not in a group with that tag yet", shard - KL_SHARD_USER0, p->tag);
    kl_err_hint(err, "Wait until system.placements shows no pending shards.");
    return KL_E_EXEC;
}

void kl__hide_placed_values(struct kl_engine *e, struct kl_err *err) {
    const struct kl__raft_group own = kl__raft_group(e, kl__own_group(e));
    if (err->rc == KL_OK || kl__group_matches(e, 0, kl_tag_map_find(kl_tag_map(), kl_slice_str(own.tag)))) {
        return;
    }

    /* A function can quote a value in any error that the request is blamed for, and RAISE can choose its SQLSTATE. The
     * message is not logged either, because an erasure does not reach the log. */
    const struct kl_err cause = *err;
    if (kl_rc_http_status(cause.rc) < 500 || cause.fields_len > 0) {
        kl_fail_state(err, cause.rc, cause.state, "error %s in group %u, whose message may quote a placed user's rows",
            kl_err_sqlstate(&cause, cause.rc), kl__own_group(e));
    }
}

/* ---- fences ---- */

enum kl_rc kl__check_suspension(const struct kl_engine *e, struct kl_err *err) {
    static const char *const reasons[] = {
        [KL__RECOVERING] = "it was recovered, and is waiting for the other groups or rebuilding indexes",
        [KL__COPYING] = "it is copying the global data from another group",
        [KL__DIVERGED] = "it has lost commits that other groups have applied",
        [KL__EXPELLED] = "it was removed from the cluster, or replaced by a recovery"};
    if (!kl__is_sharded(e) || e->sharding->suspension == KL__NOT_SUSPENDED) {
        return KL_OK;
    }
    kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "group %u is suspended, because %s", kl__own_group(e),
        reasons[e->sharding->suspension]);
    kl_err_hint(err, "See docs/operating/scale-out-recovery.md.");
    return KL_E_CLUSTER_UNAVAILABLE;
}

bool kl__holds_lost_shard(struct kl_engine *e, uint16_t shard) {
    bool has_lost = e->sharding->n_lost > 0 && e->sharding->suspension == KL__NOT_SUSPENDED;
    if ((!has_lost && !e->sharding->is_repairing) || shard >= e->n_shards) {
        return false;
    }
    const struct kl__shard_placement p = kl__shard_placement(e, shard);
    return (p.is_lost || e->sharding->is_repairing) && p.owner == kl__own_group(e);
}

/* Sets the error for a shard that this group does not serve. */
static enum kl_rc fail_not_served(struct kl_engine *e, uint16_t shard, struct kl_err *err) {
    const struct kl__shard_placement p = kl__shard_placement(e, shard);
    int number = shard - KL_SHARD_USER0;
    KL_TRY(kl__check_suspension(e, err));
    if (p.is_lost) {
        kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the data of shard %d was lost", number);
        kl_err_hint(err, "An administrator must run RESTORE SHARDS or CLUSTER RESET SHARD.");
        return KL_E_CLUSTER_UNAVAILABLE;
    }

    if (shard < KL_SHARD_USER0) {
        kl_fail(
            err, KL_E_WRONG_GROUP, "global data belongs to group 0, but this node is in group %u", kl__own_group(e));
    } else if (p.owner == kl__own_group(e)) {
        kl_fail(err, KL_E_WRONG_GROUP, "shard %d is being moved, try again", number);
    } else {
        kl_fail(err, KL_E_WRONG_GROUP, "shard %d belongs to group %u, but this node is in group %u", number, p.owner,
            kl__own_group(e));
    }
    err->argument = p.owner;
    return KL_E_WRONG_GROUP;
}

enum kl_rc kl__fence_shard(
    struct kl_engine *e, uint16_t shard, struct kl_snapshot *snap, struct kl_batch *batch, struct kl_err *err) {
    if (shard >= e->n_shards) {
        return kl_fail(err, KL_E_INVALID_INPUT, "shard %d does not exist", shard - KL_SHARD_USER0);
    }

    int64_t epoch = e->sharding->shards[shard].served_epoch;
    if (epoch < 0) {
        return fail_not_served(e, shard, err);
    }

    /* In epoch 0 the shard has never changed its owner, so every snapshot has its data. */
    if (epoch == 0 || (snap == NULL && batch == NULL)) {
        return KL_OK;
    }

    /* A snapshot from before the shard arrived has none or only a part of its data. The placement record is stored
     * after the last of that data, so a snapshot with the current epoch has all of it. */
    char bytes[KEY_BYTES];
    const struct kl_slice key = record_key(KL_META_PLACEMENT, shard, bytes);
    kl_auto_pinned pinned = {0};
    kl_auto_buf copy = {0};
    enum kl_rc rc = batch != NULL ? kl_batch_get(batch, KL_CF_META, key, &copy, err)
                                  : kl_kv_get(e->options.store, snap, KL_CF_META, key, &pinned, err);
    if (rc == KL_E_NOT_FOUND) {
        return fail_not_served(e, shard, err);
    }
    KL_TRY(rc);

    const struct kl_slice value = batch != NULL ? kl_buf_view(&copy) : pinned.value;
    struct kl__shard_placement then;
    bool is_current = kl__shard_placement_decode(value, &then) && then.epoch == epoch;
    return is_current ? KL_OK : fail_not_served(e, shard, err);
}

enum kl_rc kl__fence_read(
    struct kl_engine *e, const struct kl_table *t, struct kl_slice user, struct kl_snapshot *snap, struct kl_err *err) {
    int home = kl__system_home(e, t->id, user);
    if (home >= 0) {
        return kl__fence_shard(e, (uint16_t)home, NULL, NULL, err);
    }
    if (kl_table_is_shared(t) || (t->type != KL_TABLE_USER && t->type != KL_TABLE_STREAM)) {
        return KL_OK;
    }
    return kl__fence_shard(e, kl_table_scope(t, user, e->user_shards).shard, snap, NULL, err);
}

enum kl_rc kl__fence_batch(struct kl_engine *e, const struct kl_batch *b, size_t first, struct kl_err *err) {
    for (size_t i = first; i < kl_batch_count(b); i++) {
        struct kl_op op;
        kl_batch_op(b, i, &op);

        /* Keys that are neither local nor in a user shard are fenced by the metadata shard, which only group 0
         * serves. */
        const struct kl_placement p = kl_placement(op.cf, op.key);
        if (p.kind != KL_PLACED_LOCAL && !kl__holds_lost_shard(e, p.shard)) {
            KL_TRY(kl__fence_shard(e, p.kind == KL_PLACED_SHARD ? p.shard : KL_SHARD_META, NULL, NULL, err));
        }
    }
    return KL_OK;
}
