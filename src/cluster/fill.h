/* A member that lacks entries which the leader's log no longer has is filled with a checkpoint of the leader's store.
 *
 *     checkpoint.c   gives one: out/NODE/NUMBER/ in the log's folder
 *     fill.c         fetches one into in/, and writes the file `filled` when it is whole; the server starts again
 *     install.c      at a start that finds `filled`: in/ becomes the store, and the log begins behind it
 *
 *     question "checkpoint/new"   answer: source u64 | number u64 | base | for each file: s name, size u64
 *     question "checkpoint/end"   the member needs its checkpoint no more
 *     file "checkpoint/NODE/NUMBER/NAME"
 *     base                        index u64 | term u64 | index of the members u64 | s members
 *
 * `source` is random for each start of the giver. Files *.sst of one source never change, so a member that has to ask
 * again keeps those that it has. */
#ifndef KL_CLUSTER_FILL_H
#define KL_CLUSTER_FILL_H

#include "cluster/node.h"

/* ---- checkpoint.c ---- */

struct kl__checkpoints *kl__checkpoints_new(struct kl_cluster *c);
void kl__checkpoints_free(struct kl__checkpoints *g);
uint64_t kl__checkpoints_bytes(const struct kl__checkpoints *g); /* of the last one that was made; any thread */
/* Whether some lie around that nobody has asked for in a long time, or that are from before the start. Any thread. */
bool kl__checkpoints_are_stale(const struct kl__checkpoints *g);
void kl__checkpoints_sweep(struct kl__checkpoints *g); /* removes them; blocks */
void kl__checkpoints_clear(struct kl__checkpoints *g); /* all: a member that fetches one asks again; blocks */

/* ---- fill.c; on the cluster's thread, but for new, stop and free ---- */

struct kl__fill *kl__fill_new(struct kl_cluster *c);
void kl__fill_stop(struct kl__fill *f);
void kl__fill_free(struct kl__fill *f);
void kl__fill_begin(struct kl__fill *f, uint16_t leader); /* each time that the leader says it is needed */
void kl__fill_end(struct kl__fill *f);                    /* entries have come, so it is not */
void kl__fill_tick(struct kl__fill *f, int64_t now_ms);
int kl__fill_percent(const struct kl__fill *f); /* -1: the member is not being filled */

/* ---- install.c ---- */

void kl__base_encode(struct kl_buf *b, const struct kl__raft_log_base *base);
bool kl__base_decode(struct kl_reader *r, struct kl__raft_log_base *ret); /* the caller deinits ret->members always */
/* Writes `filled`: from now on the member's log is void, but for term and vote. */
enum kl_rc kl__install_mark(const char *folder, const struct kl__raft_log_found *log, struct kl_err *err);
/* A log without entries begins behind log->base, with that term and vote. On disk when it returns. */
enum kl_rc kl__log_begin_behind(
    struct kl__raft_log *l, const char *folder, const struct kl__raft_log_found *log, struct kl_err *err);

#endif
