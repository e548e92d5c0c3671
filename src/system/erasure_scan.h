/* The part of system.erasures.outstanding that is equal in many rows, and is therefore computed once in a scan. */
#ifndef KL_SYSTEM_ERASURE_SCAN_H
#define KL_SYSTEM_ERASURE_SCAN_H

#include "system/system_internal.h"

struct kl__erasure_locations {
    bool is_known;
    struct kl_buf list;
};
/* Returns the list for finished or for pending erasures. The scan of records that owns `r` also owns the result. */
struct kl__erasure_locations *kl__sys_erasure_locations(struct kl__sys *r, bool is_done);

#endif
