/* Identifies the caller of the Supabase API from its API key and its bearer token. Cookies are ignored. */
#include "auth/api_key.h"
#include "net/supabase/supabase.h"

#include <openssl/crypto.h>

static bool equals_key(struct kl_slice text, struct kl_slice key) {
    return key.len > 0 && text.len == key.len && CRYPTO_memcmp(text.ptr, key.ptr, key.len) == 0;
}

enum kl_net__api_key kl_net__supabase_key(const struct kl_net *n, struct kl_slice text) {
    if (equals_key(text, n->options.supabase.publishable_key)) {
        return KL_NET__PUBLISHABLE_KEY;
    }
    return equals_key(text, n->options.supabase.secret_key) ? KL_NET__SECRET_KEY : KL_NET__NO_KEY;
}

enum kl_net__api_key kl_net__supabase_request_key(struct kl_net__request *r) {
    struct kl_slice text = kl_net__header(r, "apikey");
    kl_auto_buf decoded = {0};
    if (text.ptr == NULL && kl_percent_decode(kl_query_get(r->query, "apikey"), &decoded)) {
        text = kl_buf_view(&decoded);
    }
    return kl_net__supabase_key(r->loop->net, text);
}

bool kl_net__supabase_has_secret_key(struct kl_net__request *r) {
    return r->endpoint->admit == kl_net__supabase_check_role && kl_net__supabase_request_key(r) == KL_NET__SECRET_KEY;
}

struct kl_session kl_net__supabase_key_session(enum kl_net__api_key key) {
    KL_ASSERT(key != KL_NET__NO_KEY);
    bool is_secret = key == KL_NET__SECRET_KEY;
    struct kl_session s = {.user = is_secret ? KL_SERVICE_ROLE_USER : KL_ANON_USER,
        .role = is_secret ? KL_ROLE_SERVICE : KL_ROLE_ANONYMOUS,
        .ns = KL_S("default"),
        .claims = is_secret ? KL_S("{\"role\": \"service_role\"}") : KL_S("{\"role\": \"anon\"}"),
        .acts_for_all = is_secret};
    s.actor = s.user;
    s.actor_role = s.role;
    return s;
}

static void reject(struct kl_net__request *r, enum kl_rc rc, const char *message, const char *hint) {
    struct kl_err err = {0};
    kl_fail(&err, rc, "%s", message);
    kl_err_hint(&err, "%s", hint);
    kl_net__set_anonymous(r);
    kl_net__respond_failure(r, rc, &err);
}

bool kl_net__supabase_check_key(struct kl_net__request *r) {
    if (kl_net__supabase_request_key(r) != KL_NET__NO_KEY) {
        return true;
    }
    reject(r, KL_E_MISSING_AUTHORIZATION, "missing or invalid API key",
        "Send supabase.publishable_key in the header apikey.");
    return false;
}

bool kl_net__supabase_check_role(struct kl_net__request *r) {
    if (r->login == NULL || r->session.role == KL_ROLE_USER) {
        return true;
    }
    reject(r, KL_E_INVALID_CREDENTIALS, "this API accepts only tokens of the role user",
        "A backend uses supabase.secret_key.");
    return false;
}

/* Implements kl_net__supabase_identify, but rejects the role anon unless `admits_anon` is true. */
static void identify(struct kl_net__request *r, bool admits_anon, void (*next)(struct kl_net__request *r)) {
    if (!kl_net__check_serving(r) || !kl_net__supabase_check_key(r)) {
        return;
    }

    /* Clients repeat the key as the bearer token until a user logs in. An invalid token never falls back to it. */
    const struct kl_slice token = kl_auth_scheme(r->headers.authorization, "Bearer");
    enum kl_net__api_key key = r->headers.authorization.ptr == NULL ? kl_net__supabase_request_key(r)
                                                                    : kl_net__supabase_key(r->loop->net, token);
    if (key == KL_NET__NO_KEY && token.ptr == NULL) {
        reject(r, KL_E_INVALID_CREDENTIALS, "invalid Authorization header", "Use the scheme Bearer.");
    } else if (key == KL_NET__NO_KEY) {
        KL_ASSERT(r->endpoint->admit == kl_net__supabase_check_role);
        kl_net__authenticate(r, next);
    } else if (key == KL_NET__PUBLISHABLE_KEY && !admits_anon) {
        reject(r, KL_E_PERMISSION_DENIED, "permission denied for the role anon",
            "Log in, or set supabase.public_access to serve visitors without a login.");
    } else {
        kl_net__clear_exec(r);
        r->session = kl_net__supabase_key_session(key);
        r->session.request_id = kl_slice_str(r->id);
        r->session.client_ip = kl_slice_str(r->ip_text);
        r->credentials.expires_s = INT64_MAX;
        r->credentials.next = next;
        kl_net__body_begin(r);
    }
}

void kl_net__supabase_identify(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    identify(r, true, next);
}

void kl_net__supabase_admit(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    identify(r, r->loop->net->options.supabase.public_access, next);
}

void kl_net__supabase_prepare(struct kl_net__request *r, struct kl_sink *sink, void (*done)(struct kl_exec *x)) {
    struct kl_exec *x = &r->exec;
    x->session = r->session;
    x->is_server_sql = x->is_translated = true;
    x->forwarded = kl_net__is_for_leader(r);
    x->max_staleness_ms = r->caught_up ? -1 : 0; /* one read barrier is enough */
    x->sink = sink;
    x->arena = &r->arena;
    x->charge = &r->charge;
    x->check_caller = kl_net__check_caller;
    x->done = done;
    x->ctx = r;
}
