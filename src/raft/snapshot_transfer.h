/* Snapshot transfer. A node that lacks entries which the leader has compacted receives a checkpoint of the leader's
 * store instead. A node whose store is corrupt repairs it with a checkpoint of any intact node, and keeps its log.
 *
 *     checkpoint.c          sender: creates the checkpoint in out/NODE/NUMBER/ under the log directory
 *     snapshot_transfer.c   receiver: downloads it into in/, verifies it, writes the marker file `filled`, and restarts
 *     install.c             at a startup that finds `filled`: makes in/ the store and starts the log after it
 *
 * The protocol runs over bulk.h (s is a length-prefixed string):
 *
 *     request "checkpoint/new"   response: source u64 | number u64 | base | for each file: s name, size u64
 *     request "checkpoint/verify"  body: the name of an .sst file, which the sender verifies in its own store
 *     request "checkpoint/end"   the receiver no longer needs its checkpoint
 *     file "checkpoint/NODE/NUMBER/NAME"
 *     base                       index u64 | term u64 | membership index u64 | s members
 *
 * `source` is chosen at random each time the sender starts. The .sst files of one source are immutable, so a receiver
 * that has to retry keeps those that it already has. */
#ifndef KL_RAFT_SNAPSHOT_TRANSFER_H
#define KL_RAFT_SNAPSHOT_TRANSFER_H

#include "raft/node.h"

#define KL__FILE_NAME_MAX 200 /* bytes in the name of a checkpoint's file */

/* ---- checkpoint.c ---- */

/* Creates the sender's state, and registers the callbacks that serve "checkpoint/..." requests and files to other
 * nodes. */
struct kl__checkpoints *kl__checkpoints_new(struct kl_raft *c);
/* Frees the sender's state. Checkpoints on disk are left in place. */
void kl__checkpoints_free(struct kl__checkpoints *g);
/* Returns the size of the most recently created checkpoint. Any thread. */
uint64_t kl__checkpoints_bytes(const struct kl__checkpoints *g);
/* Returns true if there are checkpoints that have not been accessed for a long time, or that predate this process. Any
 * thread. */
bool kl__checkpoints_are_stale(const struct kl__checkpoints *g);
void kl__checkpoints_sweep(struct kl__checkpoints *g); /* Removes the checkpoints if they are stale. Blocks. */
/* Removes all checkpoints; a node that is downloading one will request a new one. Blocks. */
void kl__checkpoints_clear(struct kl__checkpoints *g);
/* Returns true if the name of a checkpoint's file cannot refer to another directory. Any thread. */
bool kl__is_safe_name(struct kl_slice name);

/* ---- snapshot_transfer.c; cluster thread only, except for new, stop and free ---- */

/* Creates the receiver's state and its download thread. */
struct kl__transfer *kl__transfer_new(struct kl_raft *c);
/* Stops the download thread. Call kl__bulk_stop first, which aborts a running download. */
void kl__transfer_stop(struct kl__transfer *f);
/* Frees the receiver's state. */
void kl__transfer_free(struct kl__transfer *f);
/* Starts or retries a download. Called each time the leader reports that this node needs a snapshot. */
void kl__transfer_begin(struct kl__transfer *f, uint16_t leader);
/* Cancels the transfer, because log entries have arrived and the snapshot is not needed. */
void kl__transfer_cancel(struct kl__transfer *f);
/* Starts the repair of a corrupt store, cancels a download whose sender is unresponsive, and schedules the removal of
 * obsolete files. Call periodically. */
void kl__transfer_tick(struct kl__transfer *f, int64_t now_ms);
/* Returns the download progress in percent, or -1 if no snapshot is needed. */
int kl__transfer_percent(const struct kl__transfer *f);
/* Returns true if this node needs a snapshot that does not fit on its disk. */
bool kl__transfer_lacks_space(const struct kl__transfer *f);

/* ---- install.c ---- */

/* Appends the wire encoding of a log base (Raft's snapshot metadata) to `b`. */
void kl__base_encode(struct kl_buf *b, const struct kl__raft_log_base *base);
/* Decodes a log base (Raft's snapshot metadata), and returns false if it is malformed. The caller must deinitialize
 * ret->members in either case. */
bool kl__base_decode(struct kl_reader *r, struct kl__raft_log_base *ret);
/* Writes the marker file `filled`, which makes the next startup install the downloaded checkpoint. Unless
 * `keeps_log` is set, the node's log is invalid from then on, except for its term and vote. */
enum kl_rc kl__install_mark(const char *dir, const struct kl__raft_log_state *log, bool keeps_log, struct kl_err *err);
/* Initializes an empty log so that it starts after log->base, with the given term and vote. The change is on disk when
 * the function returns. */
enum kl_rc kl__log_begin_after_base(
    struct kl__raft_log *l, const char *dir, const struct kl__raft_log_state *log, struct kl_err *err);

#endif
