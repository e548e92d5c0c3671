/* ALTER TOPIC .. ADD QUERY and DROP QUERY. The plan's if_exists and if_not_exists are about the query. */
#ifndef KL_SQL_PLAN_STANDING_H
#define KL_SQL_PLAN_STANDING_H

#include "sql/plan/plan.h"

#define KL_STANDING_NAME_MAX 128 /* bytes */

struct kl_plan_standing {
    struct kl_slice ns, topic, name;
    struct kl_slice query; /* as written, and not bound yet; empty: DROP QUERY */
    struct kl_slice user;  /* whose query it is; empty: the topic's, for all rows */
};

#endif
