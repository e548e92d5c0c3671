/* Submits the statements of a PostgreSQL connection to the engine, and handles cancel requests.
 *
 * Drivers do not retry statements, so this file retries a statement that has had no effect:
 *
 *     the user exceeds the query rate limit     until the limit admits the statement
 *     a row is locked at the leader             until the lock is released, or statement_timeout or lock_timeout
 *     this node is not the leader               at the leader (pg_relay.c), waiting a limited time for an election
 *     another Raft group has the data           at the leader of that group, waiting as long for a frozen shard */
#include "net/core/routing.h"
#include "net/pg/pg.h"
#include "sql/settings/created_database.h"

#define RATE_WAIT_MS 10
#define LOCK_WAIT_MS 8 /* maximum delay before retrying a forwarded statement that is waiting for a row lock */
#define LEADER_WAIT_MS 50
#define GROUP_WAIT_MS 10

/* Passes the statement's result to the session. The connection may be freed during the call. */
static void finish(struct kl_net__pg *c) {
    struct kl_net__loop *l = c->loop;
    struct kl_exec *x = &c->request->request;
    kl_count(&l->counts.pg_statements, x->describe == NULL);
    kl_count(&l->counts.pg_errors, x->rc != KL_OK);
    x->done = c->done;
    x->ctx = c->done_ctx;
    x->done(x);
    kl_net__loop_release(l);
}

static void fail(struct kl_net__pg *c, enum kl_rc rc) {
    c->request->sqlstate[0] = '\0';
    c->request->request.rc = rc;
    finish(c);
}

/* Copies the statement's transaction id into the connection, so that the id remains valid for a retry. */
static void save_transaction_id(struct kl_net__pg *c) {
    struct kl_exec *x = &c->request->request;
    size_t n = KL_MIN(x->transaction_id.len, sizeof c->transaction - 1);
    memmove(c->transaction, n > 0 ? x->transaction_id.ptr : "", n);
    c->transaction[n] = '\0';
    x->transaction_id = kl_slice(c->transaction, n);
}

static void try_again(struct kl_net__pg *c, int64_t delay_ms) {
    struct kl_pgwire_request *r = c->request;
    r->description = c->description;
    r->request.session.ns = c->ns;
    r->sqlstate[0] = '\0';
    r->request.notices = NULL; /* stored in the arena, and not replaced by an attempt that gets no response */
    kl_arena_reset(r->request.arena);
    kl_loop_post_later(c->loop->loop, &c->later, delay_ms);
}

/* Retries a statement that could not get a lock, at growing intervals, until lock_timeout or statement_timeout
 * expires. */
static void wait_for_lock(struct kl_net__pg *c) {
    struct kl_pgwire_request *r = c->request;
    int64_t now_ms = kl_clock_mono_ms();
    c->locked_ms = c->locked_ms != 0 ? c->locked_ms : now_ms;
    int64_t waited_ms = now_ms - c->locked_ms;
    save_transaction_id(c);
    if (r->request.block.started_us == 0) { /* lets the leader measure the statement's total waiting time */
        r->request.block.started_us = kl_clock_wall_us();
    }
    if (r->request.lock_timeout_ms > 0 && waited_ms >= r->request.lock_timeout_ms) {
        fail(c, kl_fail_state(&r->request.err, KL_E_TIMEOUT, KL_STATE_LOCK_NOT_AVAILABLE,
                    "canceling statement due to lock timeout"));
    } else if (r->request.timeout_ms > 0 && waited_ms >= r->request.timeout_ms) {
        fail(c, kl_deadline_fail(KL_E_TIMEOUT, &r->request.err));
    } else {
        try_again(c, KL_MIN(1 + waited_ms / 4, LOCK_WAIT_MS));
    }
}

/* Retries the statement until a leader is found or the timeout expires. A node that is not the leader clears the
 * transaction id, so it is restored here; otherwise the retry would begin a new transaction. */
static void wait_for_leader(struct kl_net__pg *c) {
    struct kl_exec *x = &c->request->request;
    int64_t now_ms = kl_clock_mono_ms();
    bool is_first = c->leader_deadline_ms == 0;
    c->leader_deadline_ms = is_first ? now_ms + c->loop->net->options.leader_timeout_ms : c->leader_deadline_ms;
    x->transaction_id = kl_slice_str(c->transaction);
    int64_t since_ms = c->leader_deadline_ms - c->loop->net->options.leader_timeout_ms;
    if (now_ms <= c->leader_deadline_ms && !kl_net__has_lost_group0(c->loop->net->options.engine, c->group, since_ms)) {
        int64_t delay_ms = x->rc == KL_E_WRONG_GROUP ? GROUP_WAIT_MS : LEADER_WAIT_MS;
        try_again(c, is_first ? 0 : delay_ms);
    } else if (c->is_leader_unreachable) {
        const struct kl_err cause = x->err;
        kl_net__count_forward(c->loop, c->group, false);
        fail(c, kl_fail(&x->err, KL_E_CLUSTER_UNAVAILABLE, "could not forward the statement to another server: %s",
                    cause.msg));
    } else if (kl__has_other_groups(c->loop->net->options.engine)) {
        fail(c, kl_fail(&x->err, KL_E_CLUSTER_UNAVAILABLE, "group %u has no leader, or is moving the shard; try again",
                    c->group));
    } else {
        fail(c, kl_fail(&x->err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader; try again"));
    }
}

/* Handles the result of one attempt: retries after a row lock conflict or a leader change, and otherwise completes the
 * statement. */
static void on_done(struct kl_exec *x) {
    struct kl_net__pg *c = x->ctx;
    if (x->rc != KL_OK && x->deliveries != NULL) {
        kl_engine_exec_undelivered(c->loop->engine, x);
    }
    int group = kl_engine_error_group(x->rc, &x->err);
    if (x->rc == KL_E_CONFLICT && group >= 0) {
        c->must_restart = true;
        c->restart_group = (uint16_t)group;
    } else if (c->transaction[0] == '\0' && x->transaction_id.len > 0) {
        c->must_restart = false;
    }
    if (x->rc == KL_E_LOCK_PENDING) {
        wait_for_lock(c);
    } else if (x->rc == KL_E_WRONG_GROUP) {
        c->group = (uint16_t)group;
        wait_for_leader(c);
    } else if (x->rc == KL_E_NOT_LEADER) {
        wait_for_leader(c);
    } else if (x->rc == KL_E_NOT_FOUND && c->request->commits && x->transaction_id.len == 0) {
        /* the engine no longer has the transaction, and this is the first attempt to commit it, so it cannot have
         * committed */
        fail(c, kl_fail(&x->err, KL_E_CONFLICT, KL_TRANSACTION_LOST));
    } else {
        finish(c);
    }
}

/* Checks the login again after a read barrier, because the commits that were applied may have revoked it. */
static enum kl_rc check_caller(struct kl_exec *x) {
    struct kl_net__pg *c = x->ctx;
    return c->request->rolls_back || kl_net__pg_check_login(c) ? KL_OK : kl_deadline_fail(KL_E_CANCELLED, &x->err);
}

/* Applies the user's query rate limit, and returns false if it is exceeded. Retries, COMMIT and ROLLBACK are not
 * counted. */
static bool is_within_rate(struct kl_net__pg *c) {
    const struct kl_pgwire_request *r = c->request;
    const struct kl_net__query_rates *rates = kl_net__rates_of(c->loop->net, &r->request.session);
    return r->rolls_back || r->commits || c->locked_ms != 0 || c->leader_deadline_ms != 0 ||
           kl_limiter_take(r->request.describe != NULL ? rates->prepares : rates->queries, r->request.session.user,
               kl_clock_mono_ns());
}

static void wait_for_rate(struct kl_net__pg *c) {
    if (!c->rate_warned) {
        c->rate_warned = true;
        kl_pgwire_warn(c->session, "01000",
            kl_net__rates_of(c->loop->net, &c->request->request.session) == &c->loop->net->user_rates
                ? "statements are being delayed because this user exceeds rate_limit.max_queries_per_sec"
                : "statements are being delayed because this user exceeds rate_limit.max_backend_queries_per_sec");
    }
    kl_loop_post_later(c->loop->loop, &c->later, RATE_WAIT_MS);
}

static bool is_for_leader(const struct kl_net__pg *c) {
    const struct kl_pgwire_request *r = c->request;
    struct kl_slice verb = kl_slice_head(r->part.sql, 6);
    bool writes = kl_slice_ieq_str(verb, "insert") || kl_slice_ieq_str(verb, "update") ||
                  kl_slice_ieq_str(verb, "delete") || kl_slice_ieq_str(verb, "merge ");
    return c->group != kl__own_group(c->loop->net->options.engine) || c->leader_deadline_ms != 0 ||
           c->transaction[0] != '\0' || (writes && r->request.describe == NULL);
}

/* Makes one attempt to run the current statement. Checks the login, the advisory locks and the rate limit, then submits
 * the statement to the engine or to the leader. */
static void start(struct kl_task *t) {
    struct kl_net__pg *c = KL_CONTAINER_OF(t, struct kl_net__pg, later.task);
    struct kl_pgwire_request *r = c->request;
    const struct kl_net *n = c->loop->net;
    if (!r->rolls_back && c->loop->phase != KL_NET_SERVING) {
        kl_pgwire_end(c->session, "57P01", KL_NET__PG_SHUTDOWN_MESSAGE);
    }
    if (!r->rolls_back) {
        /* also end the session here if its memory must be reclaimed, so that a client cannot avoid eviction by keeping
         * its session busy */
        kl_pgwire_end_if_evicted(c->session);
    }
    bool may_forward = kl_engine_cluster(n->options.engine) != NULL && r->request.feed == NULL && is_for_leader(c);
    uint16_t leader = may_forward ? kl_net__pg_relay_target(n, c->group) : 0;
    c->is_leader_unreachable = false;
    if (!r->rolls_back && (!kl_net__pg_check_login(c) || !kl_net__pg_check_locks(c) || r->request.cancelled)) {
        fail(c, kl_deadline_fail(KL_E_CANCELLED, &r->request.err));
    } else if (!is_within_rate(c)) {
        wait_for_rate(c);
    } else if (leader != 0) {
        kl_net__pg_relay_send(c, leader);
    } else {
        r->request.has_caller_session = true;
        kl_engine_exec(c->loop->engine, &r->request);
    }
}

/* Returns the Raft group for the first attempt. A transaction opens there unless its statement has another home. */
static uint16_t first_group(const struct kl_net__pg *c) {
    struct kl_engine *e = c->loop->net->options.engine;
    const struct kl_exec *x = &c->request->request;
    if (!kl__has_other_groups(e)) {
        return 0;
    }
    if (x->transaction_id.len > 0) {
        return c->group; /* the previous statement has followed any transfer */
    }
    if (!x->block.begun || x->block.implicit || x->describe != NULL) {
        return kl__own_group(e);
    }
    if (c->must_restart) {
        return c->restart_group;
    }

    /* A transfer replaces the snapshot, so a transaction that has one opens where its private reads are likely. */
    uint16_t group = kl__group_of_user(e, x->role.len > 0 ? x->role : x->session.user);
    bool is_user = x->role.len > 0 || x->session.role <= KL_ROLE_USER;
    return is_user || (!x->block.read_committed && !kl__group_is_silent(e, group)) ? group : kl__own_group(e);
}

void kl_net__pg_exec(void *ctx, struct kl_pgwire_request *r) {
    struct kl_net__pg *c = ctx;
    c->request = r;
    c->description = r->description;
    c->ns = r->request.session.ns;
    c->done = r->request.done;
    c->done_ctx = r->request.ctx;
    c->leader_deadline_ms = c->locked_ms = 0;
    c->later.task.run = start;
    r->request.done = on_done;
    r->request.check_caller = check_caller;
    r->request.ctx = c;
    save_transaction_id(c);
    c->group = first_group(c);
    kl_net__loop_hold(c->loop);
    start(&c->later.task);
}

/* A cancel key has only 32 bits and could be guessed, so each request counts as a login attempt, even from this
 * machine. */
void kl_net__pg_cancel(void *ctx, int32_t id, uint32_t key) {
    struct kl_net__pg *c = ctx;
    const struct kl_net *n = c->loop->net;
    if (!kl_net__admit_auth(c->loop, &c->ip)) {
        kl_count(&c->loop->counts.pg_refused_cancels, 1);
    } else if (!kl_engine_cancel(n->options.engine, id, key)) {
        struct kl_database_manager *databases = kl_database_manager();
        if (databases != NULL) {
            databases->cancel(databases, id, key);
        }
        kl_net__pg_relay_cancel(n, id, key);
    }
}
