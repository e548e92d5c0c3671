/* The notice for an administrator whose query on a USER table returns no rows, although other users have some.
 *
 * Finding that out reads storage, which an event loop must not do. The end of an empty result is therefore held back
 * until the query pool has looked. */
#ifndef KL_REQUEST_MIGRATION_EMPTY_RESULT_H
#define KL_REQUEST_MIGRATION_EMPTY_RESULT_H

#include "request/run.h"

struct kl__empty_watch {
    struct kl_sink sink;
    struct kl_sink *to;
    bool is_held;
};

/* Replaces the request's sink with `watch`, if the current query could need the notice. */
void kl__empty_watch_start(struct kl__run *r, struct kl__empty_watch *watch);
/* Restores the request's sink. Returns true if the result is empty and the caller must still end it. */
bool kl__empty_watch_stop(struct kl__run *r, const struct kl__empty_watch *watch);
/* Ends the empty result, with the notice if it applies, and resumes the request. Called in the query pool. */
void kl__empty_result_end(struct kl__run *r);
/* Returns the sink to which `s` passes its columns and rows if `s` belongs to a watch, and otherwise `s`. */
struct kl_sink *kl__empty_watch_target(struct kl_sink *s);

#endif
