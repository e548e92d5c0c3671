/* The shard map, which assigns user shards to Raft groups, and the checks that fence a group off from other data.
 *
 *   KL_META_GROUP u8 | group u16 be       -> version u8 1 | state u8 | identity u32 | count u8 | node id u16, ... |
 *                                            recoveries u32 and s tag, unless the rest is 0 or empty
 *   KL_META_PLACEMENT u8 | shard u16 be   -> version u8 1 | owner u16 | epoch u32 | move id u64 | target u16 |
 *                                            lost u8 | last pause in milliseconds u32
 *   KL_META_MOVE u8 | shard u16 be        -> version u8 1 | stage u8 | move id u64
 *
 * Sharding is enabled if group 0 has a record. A shard without a record belongs to group 0, in epoch 0. Shards are
 * numbered as in struct kl_scope. To change the map, commit records: every node updates its copy in memory right after
 * it has stored the commit. Any thread. */
#ifndef KL_STORAGE_WRITER_SHARD_MAP_H
#define KL_STORAGE_WRITER_SHARD_MAP_H

#include "catalog/system_ids.h"
#include "catalog/tag_map.h"
#include "commit/placement.h"
#include "storage/writer/state.h"

#define KL__GROUP_NODES_MAX 9

/* The values of these enums are stored on disk. */
enum kl__group_state { KL__GROUP_ABSENT, KL__GROUP_JOINING, KL__GROUP_ACTIVE, KL__GROUP_DRAINING };
enum kl__move_stage { KL__MOVE_NONE, KL__MOVE_FROZEN, KL__MOVE_READY };
/* The reason why a node serves nothing until it restarts; see cluster/sharding/recovery.c. */
enum kl__suspension { KL__NOT_SUSPENDED, KL__RECOVERING, KL__COPYING, KL__DIVERGED, KL__EXPELLED };

struct kl__raft_group {
    enum kl__group_state state;
    /* Distinguishes the group from an empty one with the same number. That of group 0 identifies the database, and is 0
     * until another group joins. */
    uint32_t identity;
    uint8_t n_nodes;
    uint16_t nodes[KL__GROUP_NODES_MAX];
    uint32_t n_recoveries;    /* runs of --cluster-recover that group 0 has reconciled */
    char tag[KL_TAG_MAX + 1]; /* empty if the group has none */
};
struct kl__shard_placement {
    uint16_t owner;
    uint32_t epoch;   /* increases whenever the owner changes */
    uint64_t move_id; /* the move in progress, or 0 */
    uint16_t target;  /* the destination of that move */
    bool is_lost;     /* the owner does not have the shard's data */
    uint32_t last_pause_ms;
};
struct kl__mapped_shard {
    struct kl__shard_placement placement;
    enum kl__move_stage stage; /* applies only while stage_move_id is the move in progress */
    uint64_t stage_move_id;
    _Atomic int64_t served_epoch; /* the epoch if this group serves the shard, or -1; read without the lock */
    _Atomic int64_t acquired_ns;  /* monotonic time at which this node saw its group gain the shard, or 0 */
};
struct kl__sharding {
    _Atomic bool is_enabled;
    _Atomic unsigned n_groups; /* includes joining groups; 0 if sharding is not enabled */
    /* The store lacked complete global data at startup. The node serves nothing, and restarts when it has a copy. */
    bool is_joining;
    _Atomic bool is_copying;   /* as in recovery_record.h */
    _Atomic uint32_t promised; /* as in recovery_record.h */
    /* The last group of another database that has called this node, and the monotonic time of that call, or 0. */
    _Atomic uint16_t foreign_group;
    _Atomic int64_t foreign_ms;
    _Atomic enum kl__suspension suspension;
    _Atomic bool is_repairing;        /* the suspended leader is rebuilding indexes */
    _Atomic unsigned n_lost;          /* number of lost shards */
    _Atomic bool has_feed;            /* the next two fields are valid; see feed.h */
    _Atomic uint64_t feed_position;   /* the last feed entry in the store */
    _Atomic int64_t feed_seq;         /* the highest _seq of that entry */
    _Atomic uint64_t feed_barrier;    /* once all groups confirm this entry, it and the earlier ones are not retained */
    int64_t previous_feed_seq;        /* feed_seq before the last commit that changed it; writer thread only */
    uint64_t feed_hash;               /* the hash at feed_position; writer thread only */
    _Atomic bool is_rebalancing;      /* on the leader of group 0, true until a rebalance or a drain has ended */
    _Atomic int64_t rebalanced_us;    /* the time at which that rebalance began, or last made progress */
    struct kl__sharding_layer *layer; /* the state of cluster/sharding/ */
    const struct kl__task_ops *tasks;
    /* The constraints that tasks are validating, and whether they are current; writer thread only. */
    struct kl__proposal *proposals;
    bool has_read_tasks;
    /* Former owners no longer read the files of the shards that were acquired before this monotonic time. */
    _Atomic int64_t readers_checked_ns;

    pthread_mutex_t lock;   /* protects the following fields; only a mailbox's lock is acquired under it */
    pthread_cond_t changed; /* signaled when feed_position or a record of the map changes */
    uint64_t version;       /* increases when a record of the map changes */
    pthread_cond_t new_version;
    struct kl__raft_group groups[KL_RAFT_GROUPS_MAX];
    struct kl__mapped_shard *shards;
    struct kl__group_route *routes[KL_RAFT_GROUPS_MAX]; /* see group_requests.c; NULL for unknown groups */
};

/* Returns true after CLUSTER ENABLE SHARDING, and always in groups other than 0. */
static inline bool kl__is_sharded(const struct kl_engine *e) { return e->sharding != NULL && e->sharding->is_enabled; }
/* Returns this node's group, which is 0 without sharding. */
static inline uint16_t kl__own_group(const struct kl_engine *e) { return e->options.sharding.group; }
/* Returns true if this group writes the catalog, the accounts and SHARED tables, and runs their background work. */
static inline bool kl__owns_global_data(const struct kl_engine *e) { return kl__own_group(e) == 0; }
/* Returns true if the store has no complete copy of the global data. */
static inline bool kl__lacks_global_data(const struct kl_engine *e) {
    return e->sharding->is_copying || (!kl__owns_global_data(e) && !e->sharding->has_feed);
}
/* Returns true if this node was started without a complete copy of the global data, and waits for one. */
static inline bool kl__is_joining(const struct kl_engine *e) { return e->sharding != NULL && e->sharding->is_joining; }
/* Returns true if the cluster has more than one group. */
static inline bool kl__has_other_groups(const struct kl_engine *e) {
    return kl__is_sharded(e) && (kl__own_group(e) != 0 || e->sharding->n_groups > 1);
}
/* Returns true if a client's request may concern a shard that this group does not serve. */
static inline bool kl__may_lack_shards(const struct kl_engine *e) {
    return kl__has_other_groups(e) || (kl__is_sharded(e) && e->sharding->n_lost > 0);
}
/* Returns true if this group owns the shard, and it is neither frozen nor lost. Group 0 owns the internal shards. */
static inline bool kl__serves_shard(const struct kl_engine *e, uint16_t shard) {
    return !kl__is_sharded(e) || (shard < e->n_shards && e->sharding->shards[shard].served_epoch >= 0);
}
/* Returns true if this group has gained the shard after a monotonic time. Another group may then have changed the shard
 * since that time, so state from before it is stale. */
static inline bool kl__shard_arrived_since(const struct kl_engine *e, uint16_t shard, int64_t since_ns) {
    return kl__is_sharded(e) && e->sharding->shards[shard].acquired_ns > since_ns;
}

/* Creates e->sharding from the stored records. Called at startup, once e->n_shards is set. */
enum kl_rc kl__shard_map_load(struct kl_engine *e, struct kl_err *err);
/* Frees e->sharding, which may be NULL. */
void kl__shard_map_free(struct kl_engine *e);
/* Updates the map from commits that were just stored. While sharding is off, it reads only the first operation, so the
 * commit that enables sharding must start with the record of group 0. */
enum kl_rc kl__shard_map_update(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);

/* Stops serving all shards, including the internal ones. */
void kl__shard_map_suspend(struct kl_engine *e, enum kl__suspension reason);
/* Returns KL_E_CLUSTER_UNAVAILABLE with the reason if this node is suspended. */
enum kl_rc kl__check_suspension(const struct kl_engine *e, struct kl_err *err);
/* Returns true if this group owns a shard that is lost or under repair. Maintenance may use it, but clients may not. */
bool kl__holds_lost_shard(struct kl_engine *e, uint16_t shard);

/* Waits for e->sharding->changed, for at most `ms`. The caller holds e->sharding->lock. */
void kl__shard_map_wait(struct kl_engine *e, int64_t ms);

/* Returns the record of a group, whose number must be less than KL_RAFT_GROUPS_MAX. */
struct kl__raft_group kl__raft_group(struct kl_engine *e, uint16_t group);
/* Returns the record of a shard. */
struct kl__shard_placement kl__shard_placement(struct kl_engine *e, uint16_t shard);
/* Returns true if this group owns the shard, even if it is frozen. Work that must not miss a shard uses this test. */
static inline bool kl__owns_shard(struct kl_engine *e, uint16_t shard) {
    return kl__serves_shard(e, shard) || kl__shard_placement(e, shard).owner == kl__own_group(e);
}
/* Returns this group's stage in the shard's current move. */
enum kl__move_stage kl__move_stage(struct kl_engine *e, uint16_t shard);
/* Adds a group's record to the batch, or its deletion if the state is KL__GROUP_ABSENT. */
void kl__raft_group_put(struct kl_batch *b, uint16_t group, const struct kl__raft_group *record);
/* Adds a shard's record to the batch. */
void kl__shard_placement_put(struct kl_batch *b, uint16_t shard, const struct kl__shard_placement *record);
/* Decodes the value of a shard's record. Returns false if it is malformed. */
bool kl__shard_placement_decode(struct kl_slice value, struct kl__shard_placement *ret);
/* Adds this group's stage in a move to the batch. The record has no effect once that move has ended. */
void kl__move_stage_put(struct kl_batch *b, uint16_t shard, enum kl__move_stage stage, uint64_t move_id);

/* ---- placements (catalog/tag_map.h) ---- */

/* Installs the tag map of a store that has e->user_shards shards. kl__shard_map_load calls it. */
enum kl_rc kl__tag_map_load(const struct kl_engine *e, struct kl_err *err);
/* Appends the JSON of the tag map at a snapshot, which may be NULL. */
enum kl_rc kl__tag_map_read(struct kl_kv *s, struct kl_snapshot *snap, struct kl_buf *out, struct kl_err *err);
/* Adds the record of the tag map to the batch. */
void kl__tag_map_put(struct kl_batch *b, const struct kl_tag_map *map);
/* Returns true if a group may store the users of a placement, which is NULL for users that any group may store. */
bool kl__group_matches(struct kl_engine *e, uint16_t group, const struct kl_tag_placement *p);
/* Returns true if the shard belongs to a placement, but its owner lacks the tag. It has no rows of placed users. */
bool kl__shard_is_misplaced(struct kl_engine *e, uint16_t shard);
/* Fails with SQLSTATE 55000 if the shard is misplaced. Call it before anything lets a placed user's rows into it. */
enum kl_rc kl__check_shard_placed(struct kl_engine *e, uint16_t shard, struct kl_err *err);
/* Prepares an error of this group's work for a job record in group 0. If it may quote the values of a placed user,
 * replaces its message with one that has only the SQLSTATE. */
void kl__hide_placed_values(struct kl_engine *e, struct kl_err *err);

/* ---- fences ----
 *
 * They return KL_E_WRONG_GROUP with the owner in err->argument. That is this node's own group if the shard is frozen. A
 * lost shard causes KL_E_CLUSTER_UNAVAILABLE. Call them only if kl__is_sharded. */

/* Checks that this group serves the shard. If `batch` or `snap` is set, also checks that the shard has not moved since
 * the snapshot that it reads. */
enum kl_rc kl__fence_shard(
    struct kl_engine *e, uint16_t shard, struct kl_snapshot *snap, struct kl_batch *batch, struct kl_err *err);
/* Works like kl__fence_shard for a read of a user's partition. Every group may read SHARED tables. */
enum kl_rc kl__fence_read(
    struct kl_engine *e, const struct kl_table *t, struct kl_slice user, struct kl_snapshot *snap, struct kl_err *err);
/* Checks that this group may write the operations of the batch, starting at the one with the index `first`. */
enum kl_rc kl__fence_batch(struct kl_engine *e, const struct kl_batch *b, size_t first, struct kl_err *err);

/* Returns the shard whose group has all rows that the user reads from a system table, or -1 if any group can serve the
 * table. */
static inline int kl__system_home(const struct kl_engine *e, uint32_t relation, struct kl_slice user) {
    if (relation == KL_SYS_STREAMS || relation == KL_SYS_CHANGES || relation == KL_SYS_CALLS) {
        return kl_shard_of_user(user, e->user_shards);
    }
    return relation == KL_SYS_SESSIONS || relation == KL_SYS_BACKUP_SCHEDULES ? KL_SHARD_META : -1;
}

#endif
