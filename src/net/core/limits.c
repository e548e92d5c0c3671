/* Admission control: rejects requests that exceed the per-address rate limits, and all requests during shutdown. */
#include "net/core/internal.h"

#include <stdio.h>
#include <xxhash.h>

#define REJECT_DELAY_MS 100

/* Responds with the shutdown error. This is a separate function because clearing the 700 bytes of a struct kl_err costs
 * more than the check, which rarely fails. */
static void respond_shutting_down(struct kl_net__request *r) {
    struct kl_err err = {0};
    kl_fail(&err, KL_E_SHUTTING_DOWN, "the server is shutting down");
    kl_net__respond_failure(r, KL_E_SHUTTING_DOWN, &err);
}

bool kl_net__check_serving(struct kl_net__request *r) {
    if (r->loop->phase == KL_NET_SERVING) {
        return true;
    }
    respond_shutting_down(r);
    return false;
}

enum kl_rc kl_net__client_error(const struct kl_net__request *r, enum kl_rc rc, struct kl_err *err) {
    if (r->credentials.is_revoked && rc == KL_E_CANCELLED) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    return r->stopped && rc == KL_E_CANCELLED ? kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down") : rc;
}

/* Sends the delayed 429 response to a request that exceeded the rate limit of its address. */
static void respond_rate_limited(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, later.task);
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->endpoint->put_error != NULL) {
        struct kl_err err = {0};
        kl_net__respond_failure(r, kl_fail(&err, KL_E_RATE_LIMIT, "too many requests from this address"), &err);
        return;
    }
    char reset[24];
    snprintf(reset, sizeof reset, "%lld", (long long)kl_clock_wall_us() / 1000000 + 1);
    kl_net__add_retry(r);
    kl_net__add_header(r, "x-ratelimit-reset", kl_slice_str(reset));
    kl_buf_clear(&r->out);
    kl_msg_put_error_response(&r->out, &(struct kl_msg_error_response){.error = KL_S("RATE_LIMIT_EXCEEDED"),
                                           .message = KL_S("too many requests from this address"),
                                           .retry_after_seconds = 1});
    kl_net__count_error(r, KL_E_RATE_LIMIT);
    kl_net__respond_json(r, 429);
}

/* The rejection is delayed by REJECT_DELAY_MS, which slows down a client that retries immediately. */
bool kl_net__admit(struct kl_net__request *r) {
    const struct kl_net *n = r->loop->net;
    if (!n->options.connection_protection || r->local ||
        kl_limiter_take(n->requests, kl_ip_limit_key(&r->ip), r->start_ns)) {
        return true;
    }
    kl_net__set_anonymous(r);
    r->later.task.run = respond_rate_limited;
    kl_net__request_hold(r);
    kl_loop_post_later(r->loop->loop, &r->later, REJECT_DELAY_MS);
    return false;
}

/* Password logins always count, even from this machine. */
bool kl_net__admit_auth(struct kl_net__loop *l, const struct kl_ip *ip) {
    return kl_limiter_take(l->net->auths, kl_ip_limit_key(ip), kl_clock_mono_ns());
}

/* Returns the caller id of a user's name, or of an address. It is never KL_NET__TRUSTED. */
static uint64_t hash_caller(const struct kl_net *n, struct kl_slice key, bool is_address) {
    uint64_t seed;
    memcpy(&seed, n->basic_key, sizeof seed);
    uint64_t hash = XXH3_64bits_withSeed(key.ptr, key.len, seed + is_address);
    return hash != KL_NET__TRUSTED ? hash : hash + 1;
}

uint64_t kl_net__caller_id(const struct kl_net *n, const struct kl_session *s, const struct kl_ip *ip) {
    if (s->agent == NULL && kl_auth_bypasses_policies(s)) {
        return KL_NET__TRUSTED;
    }
    bool is_visitor = s->role == KL_ROLE_ANONYMOUS;
    return hash_caller(n, is_visitor ? kl_ip_limit_key(ip) : s->user, is_visitor);
}

/* A tunnel's carrier has its own holder, and the node that forwards a request has counted the client's connection. */
static bool needs_holder(const struct kl_net__request *r) {
    return r->conn != NULL && r->conn->tunnel == NULL && !r->conn->in_process && !r->forwarded;
}

/* Returns true if rc is KL_OK. Otherwise, responds with the error and closes the connection afterward. */
static bool check_admission(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err) {
    if (rc != KL_OK) {
        r->head.keep_alive = false;
        kl_net__respond_failure(r, rc, err);
    }
    return rc == KL_OK;
}

bool kl_net__admit_link(struct kl_net__request *r, struct kl_slice owner) {
    const struct kl_net *n = r->loop->net;
    struct kl_err err = {0};
    const char *payer = kl_arena_printf(&r->arena, "links..%.*s", KL_FMT(owner)); /* no user's id contains ".." */
    if (payer == NULL) {
        return check_admission(r, kl_fail_memory(&err), &err);
    }
    if (r->charge.budget == NULL) {
        kl_charge_begin(&r->charge, n->options.budget, kl_slice_str(payer));
    }
    r->credentials.is_link = true;
    if (!needs_holder(r)) {
        return true;
    }

    r->conn->has_caller = false;
    const uint64_t address = hash_caller(n, kl_ip_limit_key(&r->ip), true);
    return check_admission(
        r, kl_net__holder_set_link(&r->conn->transport, hash_caller(n, owner, false), address, &err), &err);
}

bool kl_net__admit_caller(struct kl_net__request *r) {
    struct kl_net__conn *c = r->conn;
    if (r->credentials.is_link || !needs_holder(r)) {
        return true;
    }
    uint64_t caller = kl_net__caller_id(r->loop->net, &r->session, &r->ip);
    if (c->has_caller && c->caller == caller) {
        return true;
    }

    struct kl_err err = {0};
    enum kl_rc rc = kl_net__holder_set(&c->transport, caller, &err);
    c->caller = caller;
    c->has_caller = rc == KL_OK;
    return check_admission(r, rc, &err);
}
