/* Charges for memory that is retained for a long time and changes rarely, such as a live query's result.
 *
 * Many such charges exist at once, so they take memory from the budget in small steps, and keep no spare step. */
#ifndef KL_BASE_BUDGET_RESIZE_H
#define KL_BASE_BUDGET_RESIZE_H

#include "base/budget.h"

/* Sets the size of a charge. If it cannot grow, returns false and changes nothing. The limits are those of
 * kl_charge_add_optional if `is_optional` is set, and otherwise those of kl_charge_add. */
bool kl_charge_resize(struct kl_charge *c, size_t bytes, bool is_optional);

#endif
