/* A budget for work that one account usually does alone. */
#ifndef KL_BASE_BUDGET_TRUSTED_H
#define KL_BASE_BUDGET_TRUSTED_H

#include "base/budget.h"

/* Creates a budget of which one user can hold three quarters, instead of no more than remains free. The last quarter is
 * reserved for users who hold little. */
struct kl_budget *kl_budget_new_trusted(size_t bytes);

#endif
