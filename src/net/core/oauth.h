/* OAuth 2.1 for clients of /mcp: a user signs in and consents, and the client receives an agent token.
 *
 *   401 from /mcp ─> metadata documents ─> register ─> authorize (consent page) ─> redirect with a code ─> token
 *
 * Nothing is stored before the last step, so any node of a cluster can handle any step (see parts/oauth.h). */
#ifndef KL_NET_CORE_OAUTH_H
#define KL_NET_CORE_OAUTH_H

#include "net/core/internal.h"
#include "net/parts/oauth.h"

#define KL_NET__OAUTH_DAYS 90 /* lifetime of a token issued through OAuth */

/* ==== authenticate.c ==== */
/* Adds a WWW-Authenticate header to the next response. For a 401, `scopes` is 0. For a 403, it holds all scopes that
 * the call needs. */
void kl_net__add_challenge(struct kl_net__request *r, unsigned scopes);

/* ==== oauth_client.c: requests from OAuth clients ==== */
/* Returns the keys that sign client ids and authorization codes, derived from the server's token secrets. */
struct kl_oauth_keys kl_net__oauth_keys(const struct kl_net__request *r);
/* Returns a parameter of a query string or form, decoded into the request's arena. `ptr` is NULL if the parameter is
 * absent, empty or malformed. */
struct kl_slice kl_net__form_value(struct kl_net__request *r, struct kl_slice form, const char *name);
/* Checks that the `resource` parameter is absent or names this server. Returns KL_E_INVALID_INPUT otherwise. */
enum kl_rc kl_net__check_resource(struct kl_slice resource, struct kl_slice issuer, struct kl_err *err);
/* Responds with the protected resource metadata (RFC 9728). */
void kl_net__oauth_resource(struct kl_net__request *r);
/* Responds with the authorization server metadata (RFC 8414). */
void kl_net__oauth_server(struct kl_net__request *r);
/* Handles POST /oauth/register: dynamic client registration (RFC 7591). */
void kl_net__oauth_register(struct kl_net__request *r);
/* Handles POST /oauth/token: exchanges an authorization code for an agent token. */
void kl_net__oauth_token(struct kl_net__request *r);

/* ==== oauth_consent.c: the consent page ==== */
/* Handles GET /oauth/authorize: validates the client's request and shows the consent page. */
void kl_net__oauth_authorize(struct kl_net__request *r);
/* Handles POST /oauth/consent: checks the user's password and redirects to the client with a code or a denial. */
void kl_net__oauth_consent(struct kl_net__request *r);

#endif
