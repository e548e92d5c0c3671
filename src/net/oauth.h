/* OAuth 2.1 for clients of /mcp: a person signs in and consents, and the client gets a token of an agent.
 *
 *   /mcp: 401 ── two documents ── register ── authorize: our page ── consent ── back, with a code ── token
 *
 * Nothing is stored before the last step, so any server of a cluster answers any of them (parts/oauth.h). */
#ifndef KL_NET_OAUTH_H
#define KL_NET_OAUTH_H

#include "net/internal.h"
#include "net/parts/oauth.h"

#define KL_NET__OAUTH_DAYS 90 /* that such a token lasts */

/* ==== authenticate.c ==== */
/* WWW-Authenticate, for the answer that follows. scopes 0: of a 401; else of a 403, with all that the call needs. */
void kl_net__add_challenge(struct kl_net__request *r, unsigned scopes);
/* Once the body is there: a client can hold it back until its token was dropped. False: it has answered. */
bool kl_net__agent_holds(struct kl_net__request *r);

/* ==== oauth_client.c: the requests of a client ==== */
struct kl_oauth_keys kl_net__oauth_keys(const struct kl_net__request *r);
/* A parameter of a query or a form, decoded into the arena. ptr NULL: it is absent, empty or broken. */
struct kl_slice kl_net__form_value(struct kl_net__request *r, struct kl_slice form, const char *name);
/* No `resource` means this server. KL_E_INVALID_INPUT: it names another one. */
enum kl_rc kl_net__check_resource(struct kl_slice resource, struct kl_slice issuer, struct kl_err *err);
void kl_net__oauth_resource(struct kl_net__request *r);
void kl_net__oauth_server(struct kl_net__request *r);
void kl_net__oauth_register(struct kl_net__request *r);
void kl_net__oauth_token(struct kl_net__request *r);

/* ==== oauth_consent.c: the page for a person ==== */
void kl_net__oauth_authorize(struct kl_net__request *r);
void kl_net__oauth_consent(struct kl_net__request *r);

#endif
