/* Attributes the notices of routines (sql/exec/notices.h) to the statements of a request. */
#ifndef KL_REQUEST_NOTICES_H
#define KL_REQUEST_NOTICES_H

#include "request/run.h"
#include "sql/exec/notices.h"

/* Discards the notices of any earlier attempt to run statement r->current. Call it wherever that statement can start
 * again, on the thread that owns the request. */
static inline void kl__run_reset_notices(struct kl__run *r) {
    struct kl__stmt *s = &r->stmts[r->current];
    struct kl_notices *list = r->ctx.notices;
    kl_notices_begin_attempt(list, r->do_block != NULL ? list->statement : s->number - 1, &s->serial);
}

#endif
