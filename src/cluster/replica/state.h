/* The state of this layer, which is engine->replica. */
#ifndef KL_CLUSTER_REPLICA_STATE_H
#define KL_CLUSTER_REPLICA_STATE_H

#include "storage/writer/state.h"

struct kl__replica_layer {
    bool leadership_pending;   /* this node was elected but has not started to lead yet; writer 0 only */
    struct kl__repair *repair; /* fetches files that are missing on this node (repair.h); NULL on a standalone server */
    bool requested_restart;    /* the store was found deadlocked; used only by the cluster thread */
    /* Unused runners for the writes of other groups. A thread takes ownership of one by replacing it with NULL. */
    struct kl__request_runner *_Atomic idle_runners[4];
    _Atomic bool downloads_old_row; /* a task of old_rows.c is in the query pool */
    int64_t waits_paid_until_ns;    /* the leaky bucket of the waits for those tasks; writer 0 only */
};

#endif
