/* Lets the tasks of the due list share iterators and commits, which cost far more than the work for one small user.
 *
 * The keys of one kind that are run together read the same snapshot, which is taken after their claim. Their changes
 * are committed after the last of them at the latest, and before the next kind runs. The functions may only be called
 * from a task's `run`, with the work that the due list has passed to it. */
#ifndef KL_STORAGE_WRITER_DUE_SHARED_H
#define KL_STORAGE_WRITER_DUE_SHARED_H

#include "storage/writer/due/due.h"

#define KL__DUE_ITERATORS 2

/* Returns the snapshot, which the caller must not release. */
struct kl_snapshot *kl__due_snapshot(struct kl__due_work *work);
/* Returns an iterator at the first key that the id has in the work's scope and the task's column family. It ends after
 * the id's last key. The caller must not free it, and the next call with the same `slot` moves it. */
struct kl_iter *kl__due_seek(struct kl__due_work *work, unsigned slot, uint32_t id);
/* Returns the batch for operations that need no check on the writer thread. They are committed even if the task fails
 * later. The task commits the batch itself if it grows large. */
struct kl_batch *kl__due_batch(struct kl__due_work *work);
/* Copies an item, which the task's `apply_item` later receives. May commit the earlier items, and returns an error if
 * one of this work has failed. */
enum kl_rc kl__due_defer(struct kl__due_work *work, struct kl_slice item, struct kl_err *err);

#endif
