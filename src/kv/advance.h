/* Moves an iterator through many nearby ranges, such as one table's keys in each user's scope. A seek repositions the
 * iterator in every table file, and costs as much as dozens of steps. */
#ifndef KL_KV_ADVANCE_H
#define KL_KV_ADVANCE_H

#include "kv/kv.h"

/* Moves forward to the first key that is at least `key`, by steps if that is near, and otherwise by a seek. A new
 * iterator seeks. One that has ended, has failed or is not before the key does not move, and so keeps its error. */
void kl_iter_advance(struct kl_iter *it, struct kl_slice key);

#endif
