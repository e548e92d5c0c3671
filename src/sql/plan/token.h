/* Plans for CREATE, ALTER and DROP TOKEN. kl_plan.name holds the token's name or ID, never its secret. */
#ifndef KL_SQL_PLAN_TOKEN_H
#define KL_SQL_PLAN_TOKEN_H

#include "auth/agent.h"
#include "sql/plan/plan.h"

struct kl_plan_token {
    struct kl_slice user;           /* user named in FOR USER, or empty for the calling user */
    struct kl_slice ns;             /* namespace of the token; only CREATE sets ns, scopes and expires_us */
    bool is_restricted;             /* CREATE has the option NAMESPACE */
    unsigned scopes;                /* bit mask of enum kl_agent_scope */
    int64_t expires_us;             /* expiration time, or 0 if the token never expires */
    uint64_t max_reads, max_writes; /* read and write limits; 0 means unlimited */
    int64_t until_us;               /* timestamp of KEEP CHANGES UNTIL; INT64_MAX for all changes so far */
    bool set_max_reads, set_max_writes, keep_changes; /* whether ALTER TOKEN specifies each of these clauses */
};

#endif
