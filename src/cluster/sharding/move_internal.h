/* Shard moves. The target group drives a move, and only group 0's log decides its outcome.
 *
 *     group 0   start(id)                                         switch or abort, if id is current
 *     target      pull, commit, pull, commit ...     pull, READY ─┘   switch: serves     abort: deletes its copy
 *     source      serves                      FROZEN                  switch: deletes    abort: serves
 *
 * Every request starts with: shard u16 | move id u64 | sender's feed position u64. Every commit checks on the writer
 * thread that the id is still current, so delayed and repeated requests are harmless. */
#ifndef KL_CLUSTER_SHARDING_MOVE_INTERNAL_H
#define KL_CLUSTER_SHARDING_MOVE_INTERNAL_H

#include "cluster/sharding/internal.h"
#include "storage/rpc/routing.h"

#define KL__MOVE_STALL_MS 30000 /* a move that makes no progress for this long is aborted */

struct kl__move {
    uint16_t shard;
    uint64_t id;
};

/* ---- shared by all participants (move.c) ---- */

/* Gets the record of a group, and fails if there is none. */
enum kl_rc kl__find_group(struct kl_engine *e, uint16_t group, struct kl__raft_group *ret, struct kl_err *err);
/* Gets the record of a group, and fails unless it has finished joining. */
enum kl_rc kl__find_joined_group(struct kl_engine *e, uint16_t group, struct kl__raft_group *ret, struct kl_err *err);
/* Returns KL_E_CANCELLED unless the move is in progress according to this node's shard map. */
enum kl_rc kl__move_check(struct kl_engine *e, struct kl__move move, struct kl_err *err);
/* Replaces the contents of `out` with the start of a request. */
void kl__move_begin_request(struct kl_engine *e, struct kl__move move, struct kl_buf *out);
/* Reads the start of a request, waits for the sender's feed position, and calls kl__move_check. */
enum kl_rc kl__move_read_request(struct kl__sharding_call *call, struct kl__move *ret, struct kl_err *err);
/* Blocks briefly until the shard map's version differs from *version, which it then updates. */
void kl__move_wait_for_map(struct kl_engine *e, uint64_t *version);
/* Hashes this node's keys of a shard. */
enum kl_rc kl__move_digest(struct kl_engine *e, uint16_t shard, uint64_t *ret, struct kl_err *err);

/* ---- on the leader of group 0 (planner.c) ---- */

/* The values of these enums are sent to other nodes or stored on disk. */
enum kl__move_event { KL__MOVE_PROGRESS, KL__MOVE_SWITCH, KL__MOVE_ABORT };
/* The goals of the planner. Each goal includes the previous one. KL__GOAL_DRAIN also moves misplaced shards. */
enum kl__goal { KL__GOAL_NONE, KL__GOAL_DRAIN, KL__GOAL_BALANCE };

/* Reports an event to group 0, from the leader of any group. Returns after its commit, if it needs one. */
enum kl_rc kl__move_report(
    struct kl_engine *e, struct kl__move move, enum kl__move_event event, uint32_t pause_ms, struct kl_err *err);

/* The following functions run on the writer thread, with no pending commits. */

/* Returns true if the group is the source or the target of a move. */
bool kl__group_is_moving(struct kl_engine *e, uint16_t group);
/* Adds the start of a move to the batch, and returns its id. */
uint64_t kl__move_start(struct kl_engine *e, struct kl_batch *b, uint16_t shard, uint16_t target);
/* Adds the abort of the shard's move to the batch. Returns false if the shard is not moving. */
bool kl__move_abort(struct kl_engine *e, struct kl_batch *b, uint16_t shard);
/* Selects the active groups other than `except`, which may be -1, that should receive the shards of a placement, and
 * returns their number. If `p` is NULL, those are the untagged groups, or all groups if there is no untagged one. */
size_t kl__eligible_groups(
    struct kl_engine *e, const struct kl_tag_placement *p, int except, bool ret[KL_RAFT_GROUPS_MAX]);
/* Adds a record that gives a shard to the next eligible group after *owner, as a lost shard, and updates *owner. */
void kl__reassign_lost(struct kl_engine *e, struct kl_batch *b, uint16_t shard,
    const bool is_eligible[KL_RAFT_GROUPS_MAX], uint16_t *owner);
/* Adds the planner's goal to the batch. KL__GOAL_DRAIN does not replace KL__GOAL_BALANCE. */
void kl__goal_put(struct kl_engine *e, struct kl_batch *b, enum kl__goal goal);

/* ---- tags (tag_statements.c); also on the writer thread ---- */

/* Fails if a placement has the group's tag, and no other active group does. */
enum kl_rc kl__check_tag_remains(struct kl_engine *e, uint16_t group, struct kl_err *err);
/* Fails if the shard belongs to a placement whose tag the target lacks. */
enum kl_rc kl__check_move_target(struct kl_engine *e, uint16_t shard, uint16_t target, struct kl_err *err);

struct kl__ddl;
/* Runs a statement about tags or placements (tag_statements.c). Blocks in the query pool. */
enum kl_rc kl__change_tags(struct kl__ddl *d, struct kl_err *err);
/* Searches a group for the data of users whose placement such a statement would change. */
extern const struct kl__task_kind kl__check_prefixes_task;
/* Runs a statement that moves shards or changes a group's state (move_statements.c). Blocks in the query pool. */
void kl__move_statement_run(struct kl__ddl *d);

kl__sharding_handler kl__serve_move_event, kl__serve_pull, kl__serve_freeze, kl__serve_digest;
kl__sharding_thread kl__mover_main, kl__planner_main;

#endif
