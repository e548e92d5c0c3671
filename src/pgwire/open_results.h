/* The results that a session retains, for which an erasure must wait. Used on the session's event loop. */
#ifndef KL_PGWIRE_OPEN_RESULTS_H
#define KL_PGWIRE_OPEN_RESULTS_H

#include "pgwire/pgwire.h"

/* Returns the start (kl_clock_mono_ns) of the oldest finished statement whose rows the client can still fetch, or 0. */
int64_t kl_pgwire_oldest_result(const struct kl_pgwire *s);

#endif
