/* Changes that an administrator asks for: another leader, a server more, a server less, a shorter log.
 *
 * All calls block for some seconds at most: for pools, not for loops, the writer or the cluster's thread.
 * KL_E_NOT_LEADER: this member does not lead, and nothing has happened. KL_E_EXEC: refused, and `err` says what to do.
 * KL_E_TIMEOUT: not done in time, for the reason in `err`. */
#ifndef KL_CLUSTER_MEMBERS_H
#define KL_CLUSTER_MEMBERS_H

#include "cluster/cluster.h"

/* Returns when that node leads. node 0: any other one. */
enum kl_rc kl_cluster_hand_over(struct kl_cluster *c, uint16_t node, uint16_t *ret_leader, struct kl_err *err);
/* Returns when the server is a member; it gets its vote when it has caught up. May be repeated. */
enum kl_rc kl_cluster_add(struct kl_cluster *c, const struct kl_cluster_peer *peer, struct kl_err *err);
/* Returns when the server is no member any more, and joins no more by itself. May be repeated. KL_E_DECLINED, without a
 * text: it could go, but it is this one, the leader: hand over, and ask the next. */
enum kl_rc kl_cluster_remove(struct kl_cluster *c, uint16_t node, struct kl_err *err);

/* Members that are away hold no entries up to `upto` in the log any more, and need a checkpoint. *ret: up to where this
 * member's log is gone now, at most `upto`; what its store has not written out stays. */
enum kl_rc kl_cluster_purge(struct kl_cluster *c, uint64_t upto, uint64_t *ret, struct kl_err *err);

/* At any member: removes the checkpoints that it has made for others, unless one of them is being filled. */
struct kl_cleared {
    bool has_folder;
    uint64_t found, found_bytes, cleared, cleared_bytes;
};
enum kl_rc kl_cluster_clear(struct kl_cluster *c, struct kl_cleared *ret, struct kl_err *err);
const char *kl_cluster_checkpoints_folder(const struct kl_cluster *c);

/* ---- a majority that is lost for good ---- */

struct kl_recovered {
    uint32_t incarnation;     /* the new one */
    struct kl_position last;  /* of the log as it was */
    struct kl_buf last_write; /* the newest entry with bytes, or empty; zeroed and deinited by the caller */
};
/* Makes this member the only one of the next incarnation, with all that its log has. Instead of kl_cluster_open, in a
 * process that has locked the data directory. Refused while a peer answers. */
enum kl_rc kl_cluster_recover(const struct kl_cluster_options *o, struct kl_recovered *ret, struct kl_err *err);

/* ---- any thread, at once ---- */

/* KL_E_CLUSTER_UNAVAILABLE: most voters have been silent for seconds. `err` names them, and says what to do. */
enum kl_rc kl_cluster_check_majority(struct kl_cluster *c, struct kl_err *err);

#define KL_CLUSTER_SILENT_MS 1500 /* then a member counts as away: each says something every second */
const struct kl_cluster_member *kl_cluster_find(const struct kl_cluster_state *s, uint16_t node); /* or NULL */
bool kl_cluster_is_heard(const struct kl_cluster_member *m); /* it is connected, and not silent */
bool kl_cluster_is_active(const struct kl_cluster_state *s, const struct kl_cluster_member *m); /* of its status */
/* Since when this member leads, by kl_clock_mono_ms. 0: it does not, or has not heard a majority for
 * KL_CLUSTER_SILENT_MS, so that another one may. */
int64_t kl_cluster_led_since_ms(struct kl_cluster *c);
struct kl_incarnation {
    uint32_t cluster; /* made when it was founded; a recovery keeps it */
    uint32_t number;  /* 1, and one more after each recovery; 0: this member is in no cluster yet */
};
struct kl_incarnation kl_cluster_incarnation(struct kl_cluster *c);
/* For some minutes after this call, and after a server has become active, clients are shared out among the servers. */
void kl_cluster_rebalance(struct kl_cluster *c);
bool kl_cluster_is_balancing(const struct kl_cluster *c);

#endif
