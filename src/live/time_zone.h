/* Starts subscriptions for clients that have a time zone. Called on the client's event loop. */
#ifndef KL_LIVE_TIME_ZONE_H
#define KL_LIVE_TIME_ZONE_H

#include "live/live.h"

/* Does the same as kl_live_subscribe, but evaluates the query with these settings. Policies still use UTC. */
void kl_live_subscribe_in_zone(
    struct kl_live_client *c, const struct kl_live_subscribe *req, struct kl_time_settings time);

#endif
