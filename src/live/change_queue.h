/* Passes changed rows from a writer thread to the next run of a maintained query. Each watch has one queue.
 *
 * A queue is bounded. If it cannot accept a change, the run learns that changes are missing, and reads storage. */
#ifndef KL_LIVE_CHANGE_QUEUE_H
#define KL_LIVE_CHANGE_QUEUE_H

#include "live/internal.h"
#include "sql/maintain/maintain.h"

/* An immutable copy of a change, which all queues share. */
struct kl_live__change {
    struct kl_row_change row;
    uint32_t version; /* version of the table that the values correspond to */
    _Atomic uint32_t refs;
    size_t bytes; /* counted in live->change_bytes */
    struct kl_live *live;
    struct kl_val vals[];
};
/* Copies decoded versions, with one reference. Returns NULL if all queues together have reached their memory limit. */
struct kl_live__change *kl_live__change_new(struct kl_live *l, const struct kl_live__versions *v);
void kl_live__change_unref(struct kl_live__change *c); /* Releases a reference on any thread. Accepts NULL. */

/* Adds a reference to a change to a list, unless it is already the last one. Returns false if the list is full or `c`
 * is NULL. */
bool kl_live__changes_add(struct kl_live__changes *list, struct kl_live__change *c);

struct kl_live__change_queue {
    pthread_mutex_t lock; /* a leaf lock that protects `changes` and modifications of `is_open` */
    struct kl_live__changes changes;
    _Atomic bool is_open; /* the queue has accepted every change since it was opened */
};
/* Adds a change to an open queue, unless it is already the last one. Closes the queue if it is full or `c` is NULL.
 * Returns true if the queue is still open. */
bool kl_live__queue_push(struct kl_live__change_queue *q, struct kl_live__change *c);
/* Opens the queue, which must precede the snapshot of a run. Returns true if it was already open. */
bool kl_live__queue_open(struct kl_live__change_queue *q);
/* Moves the changes up to a _seq to the end of a list. Returns false if the queue has been closed. */
bool kl_live__queue_take(struct kl_live__change_queue *q, int64_t upto, struct kl_live__changes *to);

#endif
