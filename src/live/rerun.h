/* The result loops, which maintain the results of all re-run queries for the subscriptions of all event loops.
 *
 * A result loop is a thread with an event loop but without sockets, so no client's work delays it. It only schedules:
 * the query pool performs the runs, and the subscriptions' loops encode and send the messages. Equal queries are
 * assigned to the same result loop by their hash. */
#ifndef KL_LIVE_RERUN_H
#define KL_LIVE_RERUN_H

#include "live/internal.h"

struct kl_live__result_loop {
    struct kl_live__hub *hub; /* has no clients; receives invalidations, and schedules the runs */
    struct kl_task start;
    /* The following fields belong to the result loop. */
    struct kl_live__map reruns;  /* the results, by the hash of their queries */
    struct kl_map rebound_plans; /* maps a plan to the number of results that run it after they were bound again */
    struct kl_delayed resume;    /* timer that maintains results again if there is memory for their state */
    bool is_resuming;            /* the `resume` timer is set */
};

/* ---- results (rerun.c); on the result loop ---- */
/* Adds the member whose task `join` is `t` to the result of an equal query or to a new one, and schedules a run. */
void kl_live__rerun_on_join(struct kl_task *t);
/* Responds to the member whose task `confirm` is `t`, once it has been sent all changes that were reported earlier. */
void kl_live__rerun_on_confirm(struct kl_task *t);
/* Removes and frees the member whose task `leave` is `t`. */
void kl_live__rerun_on_leave(struct kl_task *t);
/* Schedules a run because data that the query reads has changed. */
void kl_live__rerun_invalidate(struct kl_live__rerun *r);
/* Frees all results of a result loop. Called at shutdown, after all threads have stopped and all members have left. */
void kl_live__reruns_free(struct kl_live__result_loop *host);

/* ---- subscriptions (rerun_delivery.c); on their event loop ---- */
/* Makes a subscription with a re-run query a member of its result. It becomes LIVE when the first update arrives. */
void kl_live__rerun_join(struct kl_live__sub *s);
/* Replaces the query of a LIVE subscription with `q`, which has other parameters, and takes ownership of `q`. The
 * client receives the differences between the two results. */
void kl_live__rerun_replace(struct kl_live__sub *s, struct kl_live__query *q);
/* Sends the whole result to a subscription in state BEHIND, if its output queue has space. */
void kl_live__rerun_catch_up(struct kl_live__sub *s);
/* Returns a time that is later than the monotonic clock, and than the thread's previous result. A clock can show the
 * same time twice, which would let a confirmation count for a later request. */
int64_t kl_live__unique_time_ns(void);
/* Returns true if the subscription has sent every change that the writer threads had reported at the monotonic time
 * `since_ns`. Otherwise, its client is woken when that may have changed. */
bool kl_live__rerun_has_sent(struct kl_live__sub *s, int64_t since_ns);

#endif
