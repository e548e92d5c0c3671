/* Plans for ALTER TOPIC ... ADD QUERY and DROP QUERY. The plan's if_exists and if_not_exists refer to the query. */
#ifndef KL_SQL_PLAN_STANDING_H
#define KL_SQL_PLAN_STANDING_H

#include "sql/plan/plan.h"

#define KL_STANDING_NAME_MAX 128 /* maximum length of a standing query's name, in bytes */

struct kl_plan_standing {
    struct kl_slice ns, topic, name;
    struct kl_slice query; /* original SQL text, not bound yet; empty for DROP QUERY */
    struct kl_slice user;  /* user who owns the query; empty if the query belongs to the topic and covers all rows */
};

#endif
