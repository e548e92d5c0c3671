/* The target times of RESTORE, and its note for `kalam migrate`. */
#ifndef KL_SQL_PLAN_RESTORE_H
#define KL_SQL_PLAN_RESTORE_H

#include <stdint.h>

/* The value of restore_time_us for TO LATEST. The job replaces it with the end of the backup's log. */
#define KL_RESTORE_LATEST INT64_MAX
/* The value for WITHOUT LOG, which occurs only in a plan. A job has 0 instead. */
#define KL_RESTORE_WITHOUT_LOG (-1)

/* The line that a partial restore adds to the comment of dba.migrations, as a format for printf and scanf. It has the
 * range of the doubtful rows, which a file leaves if it is applied again. */
#define KL_REVERTED_MIGRATIONS "A restore may have reverted the rows with _seq BETWEEN %lld AND %lld."

#endif
