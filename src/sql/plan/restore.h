/* The target times of RESTORE. */
#ifndef KL_SQL_PLAN_RESTORE_H
#define KL_SQL_PLAN_RESTORE_H

#include <stdint.h>

/* The value of restore_time_us for TO LATEST. The job replaces it with the end of the backup's log. */
#define KL_RESTORE_LATEST INT64_MAX

#endif
