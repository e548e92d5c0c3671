/* Maps the requests under /auth/v1 to their endpoints, and applies the common checks: the node, the caller and the
 * members of the body. Endpoints run on the leader of Raft group 0, also for GET, because opening a link writes. */
#include "base/json.h"
#include "net/core/feed_wait.h"
#include "net/core/routing.h"
#include "net/routes/routes.h"
#include "net/supabase/auth.h"

#define BODY_MAX 49152 /* escapes can make metadata six times as long */
#define PKCE ",code_challenge,code_challenge_method"
#define ADMIN_FIELDS "email,password,email_confirm,user_metadata,app_metadata"

enum caller {
    MONITOR, /* needs a key, and is served by any node, because it uses no account */
    BROWSER, /* needs no key, and has no JSON body */
    VISITOR, /* needs a key; a bearer token has no effect, because clients send an expired one with a refresh */
    USER,
    ADMIN,
};

static const struct kl_net__account_endpoint {
    const char *method, *path; /* a path that ends in '/' is followed by an account's id */
    enum caller caller;
    void (*run)(struct kl_net__request *r);
    const char *fields; /* the members that the body may have */
    const char *grant_type;
} endpoints[] = {
    {"GET", "health", MONITOR, kl_net__account_health, "", NULL},
    {"GET", "settings", MONITOR, kl_net__account_settings, "", NULL},
    {"GET", "user", USER, kl_net__account_respond_user, "", NULL},
    {"PUT", "user", USER, kl_net__account_update, "email,password,data" PKCE, NULL},
    {"POST", "token", VISITOR, kl_net__account_refresh_grant, "refresh_token", "refresh_token"},
    {"POST", "token", VISITOR, kl_net__account_password_grant, "email,password", "password"},
    {"POST", "token", VISITOR, kl_net__account_pkce_grant, "auth_code,code_verifier", "pkce"},
    {"POST", "token", VISITOR, kl_net__account_id_token_grant, "provider,id_token,access_token,nonce", "id_token"},
    {"POST", "logout", USER, kl_net__account_logout, "", NULL},
    {"POST", "signup", VISITOR, kl_net__account_signup, "email,password,data" PKCE, NULL},
    {"POST", "recover", VISITOR, kl_net__account_recover, "email" PKCE, NULL},
    {"POST", "otp", VISITOR, kl_net__account_otp, "email,data,create_user" PKCE, NULL},
    {"POST", "resend", VISITOR, kl_net__account_resend, "email,type" PKCE, NULL},
    {"POST", "verify", VISITOR, kl_net__account_verify, "type,token_hash,token,email", NULL},
    {"GET", "verify", BROWSER, kl_net__account_open_link, "", NULL},
    {"POST", "confirm", BROWSER, kl_net__account_confirm, "", NULL},
    {"GET", "authorize", BROWSER, kl_net__account_authorize, "", NULL},
    {"GET", "callback", BROWSER, kl_net__account_callback, "", NULL},
    {"POST", "callback", BROWSER, kl_net__account_callback, "", NULL},
    {"GET", "admin/users", ADMIN, kl_net__account_admin_list, "", NULL},
    {"POST", "admin/users", ADMIN, kl_net__account_admin_save, "id," ADMIN_FIELDS, NULL},
    {"GET", "admin/users/", ADMIN, kl_net__account_respond_user, "", NULL},
    {"PUT", "admin/users/", ADMIN, kl_net__account_admin_save, ADMIN_FIELDS, NULL},
    {"DELETE", "admin/users/", ADMIN, kl_net__account_admin_delete, "", NULL},
};

/* ---- the body ---- */

/* Returns true for the values that clients send for an option that the application has not used. */
static bool is_unset(struct kl_slice value) {
    enum kl_json_kind kind = kl_json_kind(value);
    return kind <= KL_JSON_FALSE || kl_json_length(value) == 0 || kl_json_string_is(value, KL_S(""));
}

static bool has_expected_type(struct kl_slice name, enum kl_json_kind kind) {
    if (kl_net__account_is_listed(name, "email_confirm,create_user")) {
        return kind == KL_JSON_TRUE || kind == KL_JSON_FALSE;
    }
    return kind ==
           (kl_net__account_is_listed(name, "data,user_metadata,app_metadata") ? KL_JSON_OBJECT : KL_JSON_STRING);
}

/* Reads the body, and rejects every option that the endpoint would ignore. */
static bool read_body(struct kl_net__request *r) {
    struct kl_net__account *a = kl_net__account(r);
    struct kl_slice body, name, value;
    if (!kl_net__account_check(r, kl_net__body(r, BODY_MAX, &body, &r->exec.err))) {
        return false;
    }
    a->body = body.len > 0 ? kl_net__own_body(r, body) : KL_S("{}");
    if (a->body.ptr == NULL) {
        return kl_net__account_check(r, kl_fail_memory(&r->exec.err));
    }
    struct kl_json_walk members;
    if (!kl_json_is_document(a->body) || !kl_json_walk(&members, a->body, true)) {
        return kl_net__account_reject(
            r, 400, "bad_json", kl_json_problem(a->body, "the request body must be a JSON object"));
    }

    while (kl_json_next(&members, &name, &value)) {
        name = kl_slice(name.ptr + 1, name.len - 2);
        if (kl_slice_eq_str(name, "gotrue_meta_security")) {
            name = KL_S("captcha_token");
            value = kl_json_member(value, name);
        }
        bool is_known = kl_net__account_is_listed(name, a->endpoint->fields);
        if (!is_known && !is_unset(value)) {
            return kl_net__account_reject(
                r, 400, "validation_failed", "option \"%.*s\" is not supported", KL_FMT(name));
        }
        if (is_known && kl_json_kind(value) != KL_JSON_NULL && !has_expected_type(name, kl_json_kind(value))) {
            return kl_net__account_reject(r, 400, "bad_json", "\"%.*s\" has the wrong type", KL_FMT(name));
        }
    }
    return true;
}

/* ---- the caller ---- */

static void run_endpoint(struct kl_net__request *r) {
    const struct kl_net__account_endpoint *endpoint = kl_net__account(r)->endpoint;
    kl_net__add_header(r, "cache-control", KL_S("no-store"));
    if (endpoint->caller == BROWSER || read_body(r)) {
        endpoint->run(r);
    }
}

static void run_for_admin(struct kl_net__request *r) {
    if (r->session.role == KL_ROLE_SERVICE) {
        run_endpoint(r);
    } else {
        kl_net__account_reject(r, 403, "not_admin", "this request requires the secret key");
    }
}

static void run_for_user(struct kl_net__request *r) {
    struct kl_net__account *a = kl_net__account(r);
    if (r->session.role != KL_ROLE_USER) {
        kl_net__account_reject(r, 401, "no_authorization", "this request requires a user's access token");
    } else if (kl_net__account_check(
                   r, kl_net__check_token(r->loop, r->credentials.token, false, &r->arena, &a->caller, &r->exec.err))) {
        a->user = a->caller.user;
        run_endpoint(r);
    }
}

static void check_caller(struct kl_net__request *r) {
    const struct kl_net__account_endpoint *endpoint = kl_net__account(r)->endpoint;
    bool is_attempt = endpoint->caller <= VISITOR || endpoint->run == kl_net__account_update;
    if (is_attempt && !kl_net__admit_login(r)) {
        return;
    }
    if (endpoint->caller <= VISITOR) {
        run_endpoint(r);
    } else {
        kl_net__supabase_identify(r, endpoint->caller == USER ? run_for_user : run_for_admin);
    }
}

/* ---- the node ---- */

/* Forwards the request unless this node can run it. Every node reads an account, because a server that renders pages
 * does so for each one. */
static void choose_node(struct kl_net__request *r) {
    struct kl_engine *e = kl_net__engine(r);
    bool needs_leader =
        kl_net__account(r)->endpoint->run != kl_net__account_respond_user || kl_net__awaits_snapshot(r->loop->net);
    if (needs_leader && !kl__owns_global_data(e)) {
        kl_net__respond_failure(r, kl__fence_shard(e, KL_SHARD_META, NULL, NULL, &r->exec.err), &r->exec.err);
    } else if (needs_leader && e->follows && r->forwarded) {
        kl_net__respond_failure(r, kl_fail(&r->exec.err, KL_E_NOT_LEADER, "this node is not the leader"), &r->exec.err);
    } else if (needs_leader && e->follows) {
        kl_net__forward(r);
    } else if (!kl_net__is_caught_up(r)) {
        kl_net__when_caught_up(r, choose_node);
    } else if (!kl__owns_global_data(e)) {
        kl_net__after_feed(r, KL_FEED_CATCH_UP, check_caller);
    } else {
        check_caller(r);
    }
}

static void reject_unknown(struct kl_net__request *r, struct kl_slice path) {
    static const struct {
        const char *prefix, *feature;
    } omitted[] = {{"factors", "second factors"}, {"sso", "SSO logins"}, {"user/identities", "linked identities"},
        {"invite", "invitations"}, {"token", "grants other than password, refresh_token, pkce and id_token"}};
    for (size_t i = 0; i < KL_LEN(omitted); i++) {
        if (kl_slice_starts_with(path, kl_slice_str(omitted[i].prefix))) {
            kl_net__account_reject(r, 400, "validation_failed", "%s are not supported", omitted[i].feature);
            return;
        }
    }
    kl_net__account_reject(
        r, 400, "validation_failed", "%.*s %.*s is not supported", KL_FMT(r->head.method), KL_FMT(r->path));
}

void kl_net__account_route(struct kl_net__request *r) {
    struct kl_net__account *a = kl_net__account(r);
    kl_net__set_anonymous(r);

    /* HEAD matches no endpoint, so that a mail scanner's probe does not use a link. */
    const struct kl_slice path = kl_slice_from(r->path, strlen(KL_NET__ACCOUNT_PREFIX));
    for (const struct kl_net__account_endpoint *e = endpoints; e < endpoints + KL_LEN(endpoints); e++) {
        const struct kl_slice known = kl_slice_str(e->path);
        if (!kl_slice_eq_str(r->head.method, e->method) || !kl_slice_starts_with(path, known) ||
            (e->grant_type != NULL && !kl_slice_eq_str(kl_query_get(r->query, "grant_type"), e->grant_type))) {
            continue;
        }
        const struct kl_slice rest = kl_slice_from(path, known.len);
        bool has_id = known.ptr[known.len - 1] == '/';
        if (has_id ? memchr(rest.ptr, '/', rest.len) == NULL : rest.len == 0) {
            a->endpoint = e;
            a->user = has_id ? kl_email_lower(rest, &r->arena) : KL_SLICE_NONE; /* Swift prints UUIDs in uppercase */
        }
    }
    if (a->endpoint == NULL) {
        reject_unknown(r, path);
    } else if (a->endpoint->caller != BROWSER && !kl_net__supabase_check_key(r)) {
        return;
    } else if (a->endpoint->caller == MONITOR) {
        kl_net__add_header(r, "cache-control", KL_S("no-store"));
        a->endpoint->run(r);
    } else {
        choose_node(r);
    }
}

const struct kl_net__endpoint kl_net__accounts_endpoint = {
    KL_NET__SUPABASE_ENDPOINT, .state_size = sizeof(struct kl_net__account), .put_error = kl_net__account_put_error};
