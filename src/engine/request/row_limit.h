/* A limit on the rows of a SELECT: default_query_limit cuts one that has no LIMIT, max_query_limit every one. Both are
 * off unless configured. */
#ifndef KL_ENGINE_REQUEST_ROW_LIMIT_H
#define KL_ENGINE_REQUEST_ROW_LIMIT_H

#include "engine/request/run.h"

struct kl__row_limit {
    struct kl_sink sink;
    struct kl_sink *to;
    uint64_t left, seen;
};
/* The sink for the executor: `to` itself, or that of l, which ends it with KL_E_END. */
struct kl_sink *kl__limit_rows(struct kl__run *r, struct kl_sink *to, bool has_limit, struct kl__row_limit *l);
/* What the executor has ended with. If it stopped because the limit was reached, that is a result. */
enum kl_rc kl__limit_reached(struct kl_sink *sink, const struct kl_sink *to, enum kl_rc rc);

#endif
