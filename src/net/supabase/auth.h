/* /auth/v1, which translates the requests of Supabase's clients to the engine's account operations. All functions run
 * on the request's event loop. A function that returns false has responded with an error. */
#ifndef KL_NET_SUPABASE_AUTH_H
#define KL_NET_SUPABASE_AUTH_H

#include "base/json.h"
#include "modules/users/signup.h"
#include "net/core/oauth.h"
#include "net/supabase/supabase.h"

#define KL_NET__ACCOUNT_PREFIX "/auth/v1/"

/* The state of a request. Its strings live as long as the request. */
struct kl_net__account {
    const struct kl_net__account_endpoint *endpoint;
    struct kl_slice body; /* a JSON object */
    struct kl_slice user; /* the account that the request changes or logs in */
    /* If not empty, the result or the error is a redirect to this allowed target. */
    struct kl_slice redirect_to;
    struct kl_slice challenge; /* if not empty, that redirect has a PKCE code instead of a session */
    /* During kl_net__account_log_in, the result of a provider's check, or NULL. */
    const struct kl_token_claims *verified;
    struct kl_slice link_type;
    struct kl_slice new_email; /* an address that the user has requested */
    struct kl_net__identity caller;
    struct kl_oauth_code code;
    struct kl_auth_op auth;
    const char *error_code; /* if NULL, the status determines the code */
    enum kl_err_mark error_mark;
};
/* Returns the state of a request under KL_NET__ACCOUNT_PREFIX. */
static inline struct kl_net__account *kl_net__account(const struct kl_net__request *r) { return r->state; }
/* Returns a string member of the body. The result's ptr is NULL if there is none. */
static inline struct kl_slice kl_net__account_text(struct kl_net__request *r, const char *name) {
    return kl_json_text(kl_net__account(r)->body, name, &r->arena);
}

/* ==== auth_response.c ==== */
/* Implements kl_net__endpoint.put_error. */
int kl_net__account_put_error(struct kl_net__request *r, int status, const struct kl_err *err);
/* Responds with an error, and returns false. */
bool kl_net__account_reject(struct kl_net__request *r, int status, const char *code, const char *fmt, ...)
    KL_PRINTF(4, 5);
/* Returns true if `rc` is KL_OK. Otherwise responds with r->exec.err. */
bool kl_net__account_check(struct kl_net__request *r, enum kl_rc rc);
/* Releases the request of a completed operation, and returns true if it has succeeded and the request can continue. */
bool kl_net__account_resume(struct kl_signup_op *op);
/* Returns true for an existing account with the role user and a UUID. This API handles no others. */
bool kl_net__account_is_visible(const struct kl_user *u);
/* Reads a visible account, or responds with 404. */
bool kl_net__account_find(struct kl_net__request *r, struct kl_slice id, struct kl_user *ret);
/* Appends a user object to r->out. */
void kl_net__account_put_user(struct kl_net__request *r, const struct kl_user *u, bool is_confirmed);
/* Responds with the account that the state names. */
void kl_net__account_respond_user(struct kl_net__request *r);
/* Responds with the session in the state's `auth`, as JSON or in a redirect. */
void kl_net__account_respond_session(struct kl_net__request *r);
/* Responds with a redirect to the state's target. See kl_redirect_put. */
void kl_net__account_redirect(struct kl_net__request *r, struct kl_slice query, struct kl_slice fragment);
void kl_net__account_health(struct kl_net__request *r);   /* Handles GET /health. */
void kl_net__account_settings(struct kl_net__request *r); /* Handles GET /settings. */

/* ==== auth_session.c ==== */
/* Returns the keys that sign the values for one purpose. */
struct kl_oauth_keys kl_net__account_keys(const struct kl_net__request *r, const char *purpose);
/* Validates a client's PKCE challenge, which may be empty, and returns it in the form for S256. */
bool kl_net__account_read_challenge(
    struct kl_net__request *r, struct kl_slice challenge, struct kl_slice method, struct kl_slice *ret);
/* Returns the allowed target for a requested one. Rejects the request if the settings for redirects are missing. */
bool kl_net__account_select_target(struct kl_net__request *r, struct kl_slice requested, struct kl_slice *ret);
/* Responds with a session or a PKCE code for a user whose identity the caller has established. */
void kl_net__account_log_in(struct kl_net__request *r, struct kl_slice user);
/* Responds with a session or a PKCE code for an operation that has used a link. Implements kl_signup_op.done. */
void kl_net__account_link_used(struct kl_signup_op *op);
void kl_net__account_password_grant(struct kl_net__request *r); /* Logs in with an address and a password. */
void kl_net__account_refresh_grant(struct kl_net__request *r);  /* Exchanges a refresh token. */
void kl_net__account_pkce_grant(struct kl_net__request *r);     /* Exchanges a PKCE code. */
void kl_net__account_logout(struct kl_net__request *r);         /* Handles POST /logout. */

/* ==== auth_user.c ==== */
/* Returns the JSON of a metadata member of the body, or an empty string if it is absent, null or an empty object. */
struct kl_slice kl_net__account_metadata(const struct kl_net__request *r, const char *name);
/* Responds with the account that an operation has created or changed. Implements kl_signup_op.done. */
void kl_net__account_changed(struct kl_signup_op *op);
void kl_net__account_signup(struct kl_net__request *r);    /* Handles POST /signup. */
void kl_net__account_update(struct kl_net__request *r);    /* Handles PUT /user. */
void kl_net__account_recover(struct kl_net__request *r);   /* Handles POST /recover. */
void kl_net__account_otp(struct kl_net__request *r);       /* Handles POST /otp. */
void kl_net__account_resend(struct kl_net__request *r);    /* Handles POST /resend. */
void kl_net__account_open_link(struct kl_net__request *r); /* Handles GET /verify. */
void kl_net__account_verify(struct kl_net__request *r);    /* Handles POST /verify. */
void kl_net__account_confirm(struct kl_net__request *r);   /* Handles POST /confirm, from the confirmation page. */

/* ==== auth_confirm.c ==== */
/* Responds with the confirmation page for an operation that has failed with link.unconfirmed_loss. */
void kl_net__account_ask_to_confirm(struct kl_net__request *r, const struct kl_signup_op *op);

/* ==== auth_provider.c ==== */
/* Returns true if the name is in a list whose separators are spaces or commas. */
bool kl_net__account_is_listed(struct kl_slice name, const char *list);
void kl_net__account_authorize(struct kl_net__request *r);      /* Handles GET /authorize. */
void kl_net__account_callback(struct kl_net__request *r);       /* Handles GET and POST /callback. */
void kl_net__account_id_token_grant(struct kl_net__request *r); /* Logs in with a provider's ID token. */

/* ==== auth_admin.c ==== */
void kl_net__account_admin_save(struct kl_net__request *r);   /* Creates an account, or changes the named one. */
void kl_net__account_admin_list(struct kl_net__request *r);   /* Handles GET /admin/users. */
void kl_net__account_admin_delete(struct kl_net__request *r); /* Handles DELETE /admin/users/ID. */

/* ==== auth_route.c ==== */
void kl_net__account_route(struct kl_net__request *r); /* Handles every request under /auth/v1/. */

#endif
