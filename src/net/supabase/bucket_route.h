/* The endpoint for the buckets and objects of Supabase's clients. Runs on the request's event loop. */
#ifndef KL_NET_SUPABASE_BUCKET_ROUTE_H
#define KL_NET_SUPABASE_BUCKET_ROUTE_H

#include "net/core/internal.h"

void kl_net__bucket_route(struct kl_net__request *r); /* Handles all methods of /storage/v1/... */

#endif
