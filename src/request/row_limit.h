/* Limits the number of rows that a SELECT returns. default_query_limit applies to queries without a LIMIT, and
 * max_query_limit to all queries. Both are disabled by default.
 *
 * An export must not be truncated, so it ends its SQL with a line that has the comment "kalam: complete". Such a query
 * has no default limit, and fails if it exceeds the maximum. */
#ifndef KL_REQUEST_ROW_LIMIT_H
#define KL_REQUEST_ROW_LIMIT_H

#include "request/run.h"

struct kl__row_limit {
    struct kl_sink sink;
    struct kl_sink *to;
    uint64_t left, seen;
    bool must_be_complete;
};
/* Returns the sink that the executor should use: `to` if no limit applies, or else l's sink, which stops the executor
 * with KL_E_END at the limit. */
struct kl_sink *kl__limit_rows(struct kl__run *r, struct kl_sink *to, bool has_limit, struct kl__row_limit *l);
/* Converts the executor's result code. If the executor stopped at the row limit, ends the result and returns KL_OK;
 * otherwise returns rc. */
enum kl_rc kl__limit_reached(struct kl_sink *sink, const struct kl_sink *to, enum kl_rc rc);
/* Returns the number of rows that the configuration permits in a result, or UINT64_MAX. */
uint64_t kl__configured_row_limit(const struct kl_engine *e, bool has_limit);

#endif
