/* Lets the only consumer of a mailbox postpone tasks without changing their order. */
#ifndef KL_OS_MAILBOX_REQUEUE_H
#define KL_OS_MAILBOX_REQUEUE_H

#include "os/os.h"

/* Returns a list of n > 0 dequeued tasks to the front of the mailbox, even if it is full or closed. Wakes no thread. */
void kl_mailbox_requeue(struct kl_mailbox *m, struct kl_task *first, struct kl_task *last, size_t n);

#endif
