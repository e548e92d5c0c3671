/* The clauses of CREATE USER and ALTER USER that bring an account's credentials from another system. Only the parser
 * and the executor of these statements need them. */
#ifndef KL_SQL_PLAN_PLAN_ACCOUNT_H
#define KL_SQL_PLAN_PLAN_ACCOUNT_H

#include "auth/identity.h"
#include "sql/plan/plan.h"

struct kl_plan_account {
    struct kl_plan_user user;              /* kl_plan.user points to this member */
    struct kl_slice password_hash;         /* not validated; ptr is NULL if not specified */
    bool set_proved, is_proved;            /* EMAIL PROVED or EMAIL UNPROVED */
    struct kl_identities linked, unlinked; /* the identities to add and to drop; not validated */
};

/* Returns the clauses of a plan for CREATE, ALTER, DROP or RESTORE USER, without FROM. */
static inline struct kl_plan_account *kl_plan_account(const struct kl_plan *plan) {
    return KL_CONTAINER_OF(plan->user, struct kl_plan_account, user);
}

#endif
