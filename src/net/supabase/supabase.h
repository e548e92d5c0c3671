/* The endpoints for Supabase's client libraries. They only translate: each access to rows or accounts is an ordinary
 * request of the engine in the caller's session. All functions run on the request's event loop. */
#ifndef KL_NET_SUPABASE_SUPABASE_H
#define KL_NET_SUPABASE_SUPABASE_H

#include "net/core/internal.h"

/* ==== caller.c ==== */
enum kl_net__api_key { KL_NET__NO_KEY, KL_NET__PUBLISHABLE_KEY, KL_NET__SECRET_KEY };
/* Returns the key that `text` equals. The time does not depend on the content of the keys. */
enum kl_net__api_key kl_net__supabase_key(const struct kl_net *n, struct kl_slice text);
/* Returns the key in the header or query parameter `apikey`. */
enum kl_net__api_key kl_net__supabase_request_key(struct kl_net__request *r);
/* Returns true if the request is for this API, and its `apikey` is the secret key. */
bool kl_net__supabase_has_secret_key(struct kl_net__request *r);
/* Returns the session of a valid key, without a request id and an address. Its strings are static. */
struct kl_session kl_net__supabase_key_session(enum kl_net__api_key key);
/* Responds with 401 and returns false unless the request has a valid `apikey`. */
bool kl_net__supabase_check_key(struct kl_net__request *r);
/* Checks `apikey`, fills in r->session, reads the body and calls `next`, or responds with an error. A bearer token that
 * is not a key determines the caller. The role is KL_ROLE_USER for such a token, KL_ROLE_ANONYMOUS for the publishable
 * key, and KL_ROLE_SERVICE for the secret key. */
void kl_net__supabase_identify(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
/* Does the same for a request for data, for which the publishable key alone needs supabase.public_access. */
void kl_net__supabase_admit(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
/* Prepares the cleared r->exec for SQL that an endpoint has generated, in the caller's session. */
void kl_net__supabase_prepare(struct kl_net__request *r, struct kl_sink *sink, void (*done)(struct kl_exec *x));
/* Rejects a login whose role is not user. Implements kl_net__endpoint.admit. */
bool kl_net__supabase_check_role(struct kl_net__request *r);
/* Returns false, because this API has no idempotency keys. Implements kl_net__endpoint.is_idempotent. */
static inline bool kl_net__supabase_is_idempotent(const struct kl_net__request *r) { return false; }
/* The members that all endpoints of this API share. */
#define KL_NET__SUPABASE_ENDPOINT                                                                                      \
    .admit = kl_net__supabase_check_role, .exposed_headers = "Content-Range", .allows_any_header = true,               \
    .is_idempotent = kl_net__supabase_is_idempotent

/* ==== rest_route.c ==== */
void kl_net__supabase_rest(struct kl_net__request *r); /* Handles all methods of /rest/v1/... */

/* ==== protocols.c ==== */
extern const struct kl_net__endpoint kl_net__rest_endpoint, kl_net__realtime_endpoint, kl_net__bucket_endpoint,
    kl_net__accounts_endpoint;
/* Returns one of these if the API is enabled and the path has one of its prefixes. Otherwise returns NULL. */
const struct kl_net__endpoint *kl_net__supabase_endpoint(const struct kl_net__request *r);

#endif
