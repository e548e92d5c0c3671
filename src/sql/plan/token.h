/* Plans of CREATE, ALTER and DROP TOKEN. kl_plan.name is the token's name or id, never its secret. */
#ifndef KL_SQL_PLAN_TOKEN_H
#define KL_SQL_PLAN_TOKEN_H

#include "auth/agent.h"
#include "sql/plan/plan.h"

struct kl_plan_token {
    struct kl_slice user;                             /* FOR USER; empty: the caller */
    struct kl_slice ns;                               /* CREATE, as the next two */
    unsigned scopes;                                  /* enum kl_agent_scope */
    int64_t expires_us;                               /* 0: never */
    uint64_t max_reads, max_writes;                   /* 0: no limit */
    int64_t until_us;                                 /* KEEP CHANGES UNTIL; INT64_MAX: all so far */
    bool set_max_reads, set_max_writes, keep_changes; /* ALTER */
};

#endif
