/* The matching stage of a writer, which reports commits to the engine's listener (live queries) and runs the listener's
 * calls between them. Its work runs in order, and on one thread at a time: on the writer thread if that is otherwise
 * idle, and on the matcher's own thread if it is not.
 *
 * A function that takes a writer must be called on its thread, or on writer 0 while that writer is paused. */
#ifndef KL_STORAGE_WRITER_MATCHER_H
#define KL_STORAGE_WRITER_MATCHER_H

#include "storage/writer/writer.h"

/* Creates w->matcher. Its thread starts on first use, and passes the commands of each reported commit to `finish`. */
void kl__matcher_init(struct kl__writer *w, void (*finish)(struct kl__cmd *first));
/* Completes the queued work, and ends the matcher's thread. */
void kl__matcher_stop(struct kl__writer *w);
/* Frees w->matcher. Call after kl__matcher_stop, on any thread. */
void kl__matcher_deinit(struct kl__writer *w);

/* ---- commits ---- */

/* Takes the snapshot for kl__matcher_preceding_snapshot. Call it just before the store receives w->changes. */
void kl__matcher_begin_commit(struct kl__writer *w);
/* Releases that snapshot, if the writer still has it. */
void kl__matcher_end_commit(struct kl__writer *w);
/* Queues a copy of the changes that the writer has just committed, together with the list of their commands. Waits if
 * the queue is full. Returns false if the writer must report the changes and finish the commands itself. */
bool kl__matcher_hand_over(struct kl__writer *w, const struct kl_change *changes, size_t n, struct kl__cmd *commands);
/* Waits for the queued work. The caller may then use the listener, until it queues more work. */
void kl__matcher_drain(struct kl__writer *w);
/* Returns true if kl__matcher_drain would not wait. */
bool kl__matcher_is_idle(struct kl__writer *w);
/* Clears w->unreported_seq after the writer has reported a commit itself. */
void kl__matcher_reported(struct kl__writer *w);
/* Waits briefly until the listener has received the visible changes of a shard up to `seq`. Returns false after a
 * timeout. Call it in the query pool. */
bool kl__matcher_await(struct kl_engine *e, uint16_t shard, int64_t seq);
/* Returns a snapshot as of the commit that the calling thread is reporting, or NULL if no later commit can exist. */
struct kl_snapshot *kl__matcher_snapshot(void);
/* Returns a borrowed snapshot from just before that commit. It is NULL if the commit does not reach the store,
 * or if no row that has subscribers is deleted, or updated by a change that lacks the old row. */
struct kl_snapshot *kl__matcher_preceding_snapshot(void);

/* ---- calls ---- */

/* Posts a call of the listener, which takes effect between two commits. It does not divide a batch, and may therefore
 * overtake other tasks. It has two steps:
 *
 * 1. `capture`, unless it is NULL, receives &c->task while the store and the cursors are at that position.
 * 2. c->run runs when the listener has reached that position. The store may have later commits by then.
 *
 * The caller limits the number of calls. Returns false if the engine is stopping. Any thread. */
bool kl__matcher_call(struct kl_engine *e, struct kl_shard_call *c, void (*capture)(struct kl_task *t));
/* Dequeues a list of posted calls, which may be empty. Call it each time the writer has dequeued tasks. */
struct kl_task *kl__matcher_take_calls(struct kl__writer *w);
/* Starts those calls. The current batch must be empty, and the catalog must have been refreshed after taking them. */
void kl__matcher_start_calls(struct kl__writer *w, struct kl_task *calls);

#endif
