/* The state of a client that a connection needs to check its login. Runs on the client's event loop. */
#ifndef KL_LIVE_CLIENT_H
#define KL_LIVE_CLIENT_H

#include "live/live.h"

/* Returns true if the client has a subscription that has not ended. */
bool kl_live_client_has_subscriptions(const struct kl_live_client *c);

#endif
