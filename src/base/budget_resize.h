/* Charges for memory that is retained for a long time and changes rarely, such as the queue of an observer.
 *
 * Many such charges exist at once, so they take memory from the budget in small steps, and keep no spare step. */
#ifndef KL_BASE_BUDGET_RESIZE_H
#define KL_BASE_BUDGET_RESIZE_H

#include "base/budget.h"

/* Sets the size of a charge. If that exceeds the limits of kl_charge_add, returns false and changes nothing. */
bool kl_charge_resize(struct kl_charge *c, size_t bytes);
/* Sets the size of a charge to exactly `bytes`, with no uncounted part. The caller has checked the limits, and uses no
 * other function to change this charge. */
void kl_charge_set_exact(struct kl_charge *c, size_t bytes);

#endif
