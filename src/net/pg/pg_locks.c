/* Sends the advisory lock claims of PostgreSQL connections to the lock table (pgwire/advisory.h). A single server uses
 * its own table, and a cluster uses that of group 0's leader. A connection has at most one claim in progress. The peer
 * request is:
 *
 *     advisory/claim   a claim encoded by pgwire/advisory.c; the response is one byte, an enum kl_advisory_result */
#include "net/pg/pg.h"
#include "raft/bulk.h"
#include "raft/members.h"

#include <stdlib.h>

#define WAIT_MS 20 /* maximum delay between two attempts of a session that waits for a lock */
#define RENEW_MS 1000
#define CLAIM_TIMEOUT_MS 1500
#define THREADS 8

struct kl_net__advisory {
    struct kl_advisory *table;
    struct kl_pool *pool; /* threads that send lock requests to the leader; NULL without a cluster */
    struct kl_net *net;
    struct kl_delayed expiry; /* runs on the first event loop */
};

struct kl_net__pg_locks {
    struct kl_net__pg *connection;
    /* the session's held and wanted locks; owned by the pool thread while it sends them */
    struct kl_advisory_claim claim;
    struct kl_buf held;
    struct kl_pgwire_lock_request *request; /* the session's pending request, or NULL */
    bool is_busy;    /* a request to the lock table is in progress, or the `later` timer is pending */
    bool is_renewal; /* the request in progress is a lease renewal that was sent before `request` arrived */
    bool is_lost;
    int64_t began_ms; /* time at which the current request began */
    /* send times of the last request to the lock table, and of the last one that it accepted */
    int64_t sent_ms, leased_ms;
    uint16_t leader;
    enum kl_advisory_result result;
    struct kl_fair_task turn;
    struct kl_delayed later;
};

/* ---- at the lock table ---- */

static enum kl_advisory_result decide(const struct kl_net *n, const struct kl_advisory_claim *claim) {
    struct kl_raft *cluster = kl_engine_cluster(n->options.engine);
    int64_t since_ms = cluster != NULL ? kl_raft_leader_since_ms(cluster) : 0;
    return cluster != NULL && since_ms == 0
               ? KL_ADVISORY_NOT_APPLIED
               : kl_advisory_apply(n->advisory->table, claim, kl_clock_mono_ms(), since_ms);
}

/* Periodically applies an empty claim, which removes expired leases. Stored code waits without sending claims. */
static void expire_leases(struct kl_task *t) {
    struct kl_net__advisory *a = KL_CONTAINER_OF(t, struct kl_net__advisory, expiry.task);
    if (a->net->loops[0].phase == KL_NET_SERVING) {
        decide(a->net, &(struct kl_advisory_claim){0});
        kl_loop_post_later(a->net->loops[0].loop, &a->expiry, RENEW_MS);
    }
}

static enum kl_rc serve_claim(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_advisory_claim claim;
    if (!kl_advisory_claim_decode(request, &claim)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid message from another node");
    }
    kl_buf_u8(response, (uint8_t)decide(ctx, &claim));
    return KL_OK;
}

/* ---- sending claims ---- */

static void handle_result(struct kl_net__pg_locks *k);

static void on_result(struct kl_task *t) { handle_result(KL_CONTAINER_OF(t, struct kl_net__pg_locks, turn.task)); }

/* Sends the session's held and wanted locks to the leader, waits for the result, and posts it to the connection's event
 * loop. Runs in the advisory pool. */
static void send_to_leader(struct kl_task *t) {
    struct kl_net__pg_locks *k = KL_CONTAINER_OF(t, struct kl_net__pg_locks, turn.task);
    struct kl_net__loop *l = k->connection->loop;
    struct kl_buf text = {0}, response = {0};
    struct kl_err ignored;
    kl_advisory_claim_encode(&k->claim, &text);
    const struct kl_peer_request q = {.node = k->leader, .name = "advisory/claim", .body = kl_buf_view(&text)};
    if (kl_net__pg_call_peer(l->net, q, k->sent_ms + CLAIM_TIMEOUT_MS - kl_clock_mono_ms(), &response, &ignored) ==
            KL_OK &&
        response.len == 1 && (uint8_t)response.data[0] <= KL_ADVISORY_RECOVERING) {
        k->result = (enum kl_advisory_result)response.data[0];
    }
    if (k->result == KL_ADVISORY_NOT_APPLIED && !kl__owns_global_data(l->net->options.engine)) {
        kl__group_skip_node(l->net->options.engine, 0, k->leader);
    }
    kl_buf_deinit(&text);
    kl_buf_deinit(&response);
    t->run = on_result;
    kl_loop_post(l->loop, t);
}

/* Sends the lock table a claim, which lists the locks that the session holds and the one that it wants. Without a
 * pending request, renews the lease by repeating the last claim. */
static void send_claim(struct kl_net__pg_locks *k) {
    const struct kl_net *n = k->connection->loop->net;
    const struct kl_pgwire_lock_request *r = k->request;
    if (r != NULL) {
        kl_buf_clear(&k->held);
        kl_buf_slice(&k->held, r->held);
        k->claim.wanted = r->wanted;
    }
    k->claim.action = r != NULL ? r->action : KL_ADVISORY_NOTHING;
    k->claim.held = kl_buf_view(&k->held);
    k->claim.sequence++;
    k->is_renewal = r == NULL;
    k->sent_ms = kl_clock_mono_ms();
    k->leader = kl_net__pg_relay_target(n, 0);
    k->result =
        k->leader == 0 && kl__owns_global_data(n->options.engine) ? decide(n, &k->claim) : KL_ADVISORY_NOT_APPLIED;
    k->turn = (struct kl_fair_task){.task.run = send_to_leader, .owner = kl_slice_hash(k->claim.scope)};
    if (k->leader == 0 || kl_pool_post_fair(n->advisory->pool, &k->turn) != KL_OK) {
        handle_result(k);
    }
}

static void claim_again(struct kl_task *t) { send_claim(KL_CONTAINER_OF(t, struct kl_net__pg_locks, later.task)); }

static void start_claims(struct kl_net__pg_locks *k) {
    if (!k->is_busy) {
        k->is_busy = true;
        kl_net__loop_hold(k->connection->loop);
        send_claim(k);
    }
}

/* Ends a series of requests to the lock table, and notifies the session if it is waiting. The connection may be freed
 * during the call. */
static void end_claims(struct kl_net__pg_locks *k) {
    struct kl_net__loop *l = k->connection->loop;
    bool is_awaited = k->request != NULL;
    k->is_busy = false;
    k->request = NULL;
    if (is_awaited) {
        kl_pgwire_lock_done(k->connection->session);
    }
    kl_net__loop_release(l);
}

/* Returns true and sets the request's outcome if the wait must end because of a cancellation or a timeout. */
static bool must_stop_waiting(struct kl_net__pg_locks *k, int64_t now_ms) {
    struct kl_pgwire_lock_request *r = k->request;
    const struct kl_net__loop *l = k->connection->loop;
    int64_t waited_ms = now_ms - k->began_ms;
    if (l->phase != KL_NET_SERVING) {
        kl_pgwire_end(k->connection->session, "57P01", KL_NET__PG_SHUTDOWN_MESSAGE);
    }
    if (kl_pgwire_end_if_evicted(k->connection->session) || *r->cancelled || !kl_net__pg_check_locks(k->connection)) {
        r->outcome = KL_PGWIRE_LOCK_CANCELLED;
    } else if (r->lock_timeout_ms > 0 && waited_ms >= r->lock_timeout_ms && r->action == KL_ADVISORY_WAIT) {
        r->outcome = KL_PGWIRE_LOCK_TIMEOUT;
    } else if (r->statement_timeout_ms > 0 && waited_ms >= r->statement_timeout_ms) {
        r->outcome = KL_PGWIRE_LOCK_STATEMENT_TIMEOUT;
    } else if (k->result == KL_ADVISORY_NOT_APPLIED &&
               now_ms - KL_MAX(k->began_ms, k->leased_ms) > l->net->options.leader_timeout_ms) {
        r->outcome = KL_PGWIRE_LOCK_NO_LEADER;
    } else {
        return false;
    }
    return true;
}

/* Handles the lock table's response: completes the session's request, or tries again. A release that did not reach the
 * leader is not repeated, because either the next lease renewal reports it or the lease expires. */
static void handle_result(struct kl_net__pg_locks *k) {
    struct kl_pgwire_lock_request *r = k->request;
    int64_t now_ms = kl_clock_mono_ms();
    k->is_lost |= k->result == KL_ADVISORY_LOST;
    k->leased_ms = k->result > KL_ADVISORY_LOST ? k->sent_ms : k->leased_ms;
    if (r != NULL && k->is_renewal) {
        send_claim(k);
    } else if (r == NULL || r->action == KL_ADVISORY_NOTHING) {
        end_claims(k);
    } else if (k->result == KL_ADVISORY_GRANTED) {
        kl_buf_append(&k->held, &r->wanted, sizeof r->wanted);
        r->outcome = KL_PGWIRE_LOCK_GRANTED;
        end_claims(k);
    } else if (k->result == KL_ADVISORY_DEADLOCK || (k->result == KL_ADVISORY_BUSY && r->action == KL_ADVISORY_TRY)) {
        r->outcome = k->result == KL_ADVISORY_BUSY ? KL_PGWIRE_LOCK_BUSY : KL_PGWIRE_LOCK_DEADLOCK;
        end_claims(k);
    } else if (must_stop_waiting(k, now_ms)) {
        r->action = KL_ADVISORY_NOTHING; /* removes the session from the lock's wait queue */
        send_claim(k);
    } else {
        kl_loop_post_later(k->connection->loop->loop, &k->later, KL_MIN(1 + (now_ms - k->began_ms) / 4, WAIT_MS));
    }
}

/* ---- for the connection ---- */

/* Administrators and service accounts without FOR share one key space. It has the empty name, which no user has. */
void kl_net__pg_lock(void *ctx, struct kl_pgwire_lock_request *r) {
    struct kl_net__pg *c = ctx;
    if (c->locks == NULL) {
        bool is_backend = kl_role_is_admin((enum kl_role)c->login->grant.role) || c->login->grant.acts_for_all;
        c->locks = kl_xmalloc(sizeof *c->locks);
        *c->locks = (struct kl_net__pg_locks){.connection = c,
            .claim.scope = is_backend ? KL_S("") : kl_net__login_user(c->login),
            .later.task.run = claim_again};
        c->locks->claim.holder = kl_random_u64() << 32 | (uint32_t)kl_pgwire_activity(c->session)->connection->id;
    }
    c->locks->request = r;
    c->locks->began_ms = kl_clock_mono_ms();
    start_claims(c->locks);
}

static bool is_leased(const struct kl_net__pg *c) {
    return c->locks != NULL && c->locks->held.len > 0 && c->loop->net->advisory->pool != NULL;
}

bool kl_net__pg_check_locks(struct kl_net__pg *c) {
    if (is_leased(c) && (c->locks->is_lost || kl_clock_mono_ms() - c->locks->leased_ms > KL_ADVISORY_LEASE_MS)) {
        kl_pgwire_end(
            c->session, "57P01", "terminating connection: could not renew its advisory locks at the cluster's leader");
        return false;
    }
    return true;
}

void kl_net__pg_locks_renew(struct kl_net__pg *c) {
    if (is_leased(c) && !kl_pgwire_is_closed(c->session) && kl_clock_mono_ms() - c->locks->leased_ms >= RENEW_MS) {
        start_claims(c->locks);
    }
}

/* Frees the connection's advisory lock state, unless a request to the lock table is still in progress. That can happen
 * only if the event loop has stopped. */
void kl_net__pg_locks_free(struct kl_net__pg *c) {
    if (c->locks != NULL && !c->locks->is_busy) {
        kl_buf_deinit(&c->locks->held);
        free(c->locks);
    }
}

void kl_net__advisory_start(struct kl_net *n) {
    struct kl_raft *cluster = kl_engine_cluster(n->options.engine);
    n->advisory = kl_xcalloc(1, sizeof *n->advisory);
    n->advisory->table = kl_advisory_new(n->options.engine->locks);
    if (cluster != NULL) {
        n->advisory->pool = kl_pool_new(&(struct kl_pool_options){
            .name = "advisory", .threads = THREADS, .share = THREADS / 2, .capacity = n->options.max_connections});
        kl_peer_serve(cluster, &(struct kl_peer_source){.kind = "advisory", .handle = serve_claim, .ctx = n});
        n->advisory->net = n;
        n->advisory->expiry.task.run = expire_leases;
        kl_loop_post(n->loops[0].loop, &n->advisory->expiry.task);
    }
}

void kl_net__advisory_free(struct kl_net *n) {
    if (n->advisory != NULL) {
        kl_pool_free(n->advisory->pool);
        kl_advisory_free(n->advisory->table);
        free(n->advisory);
    }
}
