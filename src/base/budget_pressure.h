/* Reports whether the memory budget is nearly exhausted, for components that can then save memory at some cost. */
#ifndef KL_BASE_BUDGET_PRESSURE_H
#define KL_BASE_BUDGET_PRESSURE_H

#include "base/budget.h"

/* Returns true if more than three quarters of the budget are in use. Any thread. */
bool kl_budget_is_under_pressure(struct kl_budget *b);

#endif
