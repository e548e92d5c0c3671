/* Reports the work of a test server's threads to tests/it/lib/work.ts. */
#ifndef KL_TESTS_WORK_H
#define KL_TESTS_WORK_H

#include "base/budget.h"
#include "base/buf.h"

/* Appends a JSON object with the meter of each thread that has run, and the most memory that was charged to `budget`
 * since the previous call. */
void report_work(struct kl_budget *budget, struct kl_buf *response);

#endif
