/* Forwarding of PostgreSQL statements that only the cluster's leader can run.
 *
 * The session stays on the node to which the client connected. Each such statement is one peer request to the leader,
 * sent over the connections between nodes, which always use TLS (cluster/bulk.h). The leader keeps no session state
 * except the open transaction, so a leader change aborts a transaction but never closes a connection.
 *
 *     loop ─> pool "pg-relay" ════> a thread of the leader ─> one of its loops ─> its engine
 *
 *     postgres/run      u8 checks | the grant: 16 session, u32 epoch | u64 attempt
 *                       | a request encoded by pg/relay.c
 *     postgres/route    u64 feed position | as postgres/run; used instead of it with several Raft groups. The response
 *                       ends with u64 feed position
 *     postgres/rows     u64 attempt | a block of rows: sent by the leader before the response with a large result
 *     postgres/stop     u32 connection: cancels the connection's statement at the leader
 *     postgres/cancel   u32 connection | u32 key: a client's cancel request that arrived at another node */
#include "cluster/bulk.h"
#include "cluster/members.h"
#include "net/core/routing.h"
#include "net/pg/pg.h"

#include <semaphore.h>
#include <stdlib.h>

/* Maximum number of statements that this node forwards at once; the leader runs up to 128 for all nodes together. */
#define THREADS 32
#define MARGIN_MS 30000                   /* added to the statement timeout when waiting for the leader */
#define UNLIMITED_MS (24 * 3600 * 1000LL) /* time to wait for the leader if the statement has no timeout */
#define NOTE_MS 2000
#define BLOCK_MS 30000 /* time limit for sending one block of rows */
#define RESULT_BYTES (KL_PEER_BODY_MAX - ((size_t)4 << 20))

struct kl_net__pg_relay {
    struct kl_pool *statements, *notes;
    pthread_mutex_t lock;  /* protects both maps */
    struct kl_map waiting; /* at the session's node, maps an attempt's id to its struct attempt */
    struct kl_map running; /* at the leader, maps a connection id to its running struct kl_exec */
};

/* A forwarded statement that is waiting for its response. */
struct attempt {
    uint64_t id; /* random, so that a late block of an abandoned attempt is rejected */
    struct kl_pg_request *request;
    pthread_mutex_t lock; /* held while a block is added to the result; acquired after the lock of the maps */
};

static struct kl_cluster *cluster_of(const struct kl_net *n) { return kl_engine_cluster(n->options.engine); }

enum kl_rc kl_net__pg_call_peer(
    const struct kl_net *n, struct kl_peer_request q, int64_t ms, struct kl_buf *response, struct kl_err *err) {
    q.until = &(struct kl_deadline){.deadline_ns = kl_clock_mono_ns() + ms * 1000000};
    struct kl_engine *e = n->options.engine;
    struct kl__group_node node;
    if (kl__has_other_groups(e) && kl__group_of_node(e, q.node, &node) != kl__own_group(e)) {
        q.address = node.rpc_addr;
    }
    return kl_peer_call(cluster_of(n), &q, response, err);
}

/* ---- at the leader ---- */

struct remote_statement {
    struct kl_task task;
    struct kl_net__loop *loop;
    struct kl_exec *request;
    sem_t ended;
};

static void end_remote_statement(struct kl_exec *x) {
    struct remote_statement *v = x->ctx;
    struct kl_net__loop *l = v->loop;
    if (x->rc != KL_OK && x->deliveries != NULL) {
        kl_engine_exec_undelivered(l->engine, x);
    }
    sem_post(&v->ended);
    kl_net__loop_release(l);
}

static void start_remote_statement(struct kl_task *t) {
    struct remote_statement *v = KL_CONTAINER_OF(t, struct remote_statement, task);
    kl_net__loop_hold(v->loop);
    if (v->loop->phase == KL_NET_SERVING) {
        kl_engine_exec(v->loop->engine, v->request);
    } else {
        v->request->rc = kl_fail(&v->request->err, KL_E_NOT_LEADER, "this server is not the leader of the cluster");
        end_remote_statement(v->request);
    }
}

/* Sends the blocks of a large result to the session's node, which stores them however slowly its client reads. */
static enum kl_rc send_blocks(
    const struct kl_net *n, uint16_t node, uint64_t attempt, const struct kl_pg_result *result, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {0}, response = {0};
    for (size_t i = 0; i < kl_temp_file_blocks(result->rows.file); i++) {
        kl_buf_clear(&body);
        kl_buf_le64(&body, attempt);
        KL_TRY(kl_pg_block_encode(result, i, &body, err));
        const struct kl_peer_request q = {.node = node, .name = "postgres/rows", .body = kl_buf_view(&body)};
        KL_TRY(kl_net__pg_call_peer(n, q, BLOCK_MS, &response, err));
    }
    return KL_OK;
}

/* Runs a forwarded statement on one of the event loops, and blocks until it has completed. The statement is listed in
 * `running` meanwhile, so that it can be canceled. */
static void run_on_loop(struct kl_net *n, struct kl_pg_relayed *p) {
    struct kl_net__pg_relay *state = n->relay;
    struct kl_exec *x = &p->request.request;
    const struct kl_connection *c = &p->caller.connection;
    struct kl_slice id = kl_slice(&c->id, sizeof c->id);
    struct remote_statement v = {
        .task.run = start_remote_statement, .loop = &n->loops[(uint32_t)c->id % n->n_loops], .request = x};
    x->done = end_remote_statement;
    x->ctx = &v;
    sem_init(&v.ended, 0, 0);
    pthread_mutex_lock(&state->lock);
    kl_map_put(&state->running, id, x);
    pthread_mutex_unlock(&state->lock);
    kl_loop_post(v.loop->loop, &v.task);
    while (sem_wait(&v.ended) != 0) {
    }
    pthread_mutex_lock(&state->lock);
    if (kl_map_get(&state->running, id) == x) {
        kl_map_del(&state->running, id);
    }
    pthread_mutex_unlock(&state->lock);
    sem_destroy(&v.ended);
}

/* Decodes and runs a forwarded statement, and encodes its result. The login is checked again, because the forwarding
 * node may not know yet that it was revoked. */
static enum kl_rc serve_run(
    struct kl_net *n, uint16_t from, struct kl_reader *r, bool is_routed, struct kl_buf *response, struct kl_err *err) {
    if (is_routed) { /* as for HTTP, the statement runs even if the wait fails */
        (void)kl__wait_for_feed(n->options.engine, kl_read_le64(r), err);
    }
    bool checks = kl_read_u8(r) != 0;
    struct kl_slice session = kl_read_bytes(r, 16);
    struct kl_grant grant = {.epoch = kl_read_le32(r)};
    uint64_t attempt = kl_read_le64(r);
    struct kl_pg_relayed *p =
        r->failed ? NULL
                  : kl_pg_relayed_decode(kl_slice(r->ptr, (size_t)(r->end - r->ptr)), n->options.budget,
                        KL_MIN(n->options.max_result_bytes, RESULT_BYTES), n->options.postgres.temp_space);
    if (p == NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid message from another node");
    }
    struct kl_exec *x = &p->request.request;
    memcpy(grant.session, session.ptr, sizeof grant.session);
    grant.role = (uint8_t)x->session.role;
    if (checks && kl_grant_check(n->options.tokens, n->options.store, x->session.user, &grant) != KL_GRANT_VALID) {
        x->rc = kl_fail(&x->err, KL_E_MISSING_AUTHORIZATION, "the login of this connection is no longer valid");
    } else {
        run_on_loop(n, p);
    }
    if (x->rc == KL_OK) {
        x->rc = send_blocks(n, from, attempt, &p->result, &x->err);
        if (x->rc == KL_E_NOT_LEADER) { /* this code would make the session's node run the statement again */
            x->rc = kl_fail(&x->err, KL_E_FORWARD_FAILED, "the statement was executed, but its result cannot be sent");
        }
    }
    kl_pg_response_encode(&p->request, response);
    if (is_routed) {
        kl_buf_le64(response, n->options.engine->sharding->feed_position);
    }
    kl_pg_relayed_free(p);
    return KL_OK;
}

/* Adds a block of rows to the result of a statement that this node has forwarded. */
static enum kl_rc serve_rows(struct kl_net__pg_relay *state, struct kl_reader *r, struct kl_err *err) {
    uint64_t id = kl_read_le64(r);
    pthread_mutex_lock(&state->lock);
    struct attempt *a = r->failed ? NULL : kl_map_get(&state->waiting, kl_slice(&id, sizeof id));
    if (a != NULL) {
        pthread_mutex_lock(&a->lock);
    }
    pthread_mutex_unlock(&state->lock);
    if (a == NULL) {
        return kl_deadline_fail(KL_E_CANCELLED, err);
    }

    enum kl_rc rc = a->request->request.cancelled || a->request->result == NULL
                        ? kl_deadline_fail(KL_E_CANCELLED, err)
                        : kl_pg_block_decode(a->request->result, kl_slice(r->ptr, (size_t)(r->end - r->ptr)), err);
    pthread_mutex_unlock(&a->lock);
    return rc;
}

/* Handles the peer requests that the top of this file lists. */
static enum kl_rc serve_request(
    void *ctx, uint16_t from, const char *rest, struct kl_slice payload, struct kl_buf *response, struct kl_err *err) {
    struct kl_net *n = ctx;
    struct kl_reader r;
    kl_reader_init(&r, payload);
    if (strcmp(rest, "run") == 0 || strcmp(rest, "route") == 0) {
        return serve_run(n, from, &r, strcmp(rest, "route") == 0, response, err);
    }
    if (strcmp(rest, "rows") == 0) {
        return serve_rows(n->relay, &r, err);
    }
    int32_t id = (int32_t)kl_read_le32(&r);
    if (strcmp(rest, "cancel") == 0) {
        kl_engine_cancel(n->options.engine, id, kl_read_le32(&r));
        return KL_OK;
    }
    pthread_mutex_lock(&n->relay->lock);
    struct kl_exec *x = kl_map_get(&n->relay->running, kl_slice(&id, sizeof id));
    if (x != NULL) {
        x->cancelled = true;
    }
    pthread_mutex_unlock(&n->relay->lock);
    return KL_OK;
}

/* ---- notifications, which are sent without waiting for a result ---- */

struct note {
    struct kl_task task;
    const struct kl_net *net;
    uint16_t node;
    const char *name;
    char text[9];
};

static void send_note(struct kl_task *t) {
    struct note *note = KL_CONTAINER_OF(t, struct note, task);
    struct kl_buf response = {0};
    struct kl_err err;
    (void)kl_net__pg_call_peer(note->net,
        (struct kl_peer_request){.node = note->node, .name = note->name, .body = kl_slice(note->text, 8)}, NOTE_MS,
        &response, &err);
    kl_buf_deinit(&response);
    free(note);
}

static void post_note(const struct kl_net *n, uint16_t node, const char *name, int32_t id, uint32_t key) {
    struct note *note = kl_xmalloc(sizeof *note);
    *note = (struct note){.task.run = send_note, .net = n, .node = node, .name = name};
    struct kl_buf text = kl_buf_on(note->text, sizeof note->text);
    kl_buf_le32(&text, (uint32_t)id);
    kl_buf_le32(&text, key);
    if (kl_pool_post(n->relay->notes, &note->task) != KL_OK) {
        free(note);
    }
}

void kl_net__pg_relay_cancel(const struct kl_net *n, int32_t id, uint32_t key) {
    struct kl_cluster_state s;
    if (n->relay == NULL) {
        return;
    }
    kl_cluster_state(cluster_of(n), &s);
    const struct kl_cluster_member *m = kl_cluster_find(&s, kl_connection_node(id));
    if (m != NULL ? m != &s.members[0] && m->reachable : kl__has_other_groups(n->options.engine)) {
        post_note(n, kl_connection_node(id), "postgres/cancel", id, key);
    }
}

void kl_net__pg_relay_stop(struct kl_net__pg *c) {
    if (c->relayed_to != 0 && c->request->request.cancelled) {
        post_note(c->loop->net, c->relayed_to, "postgres/stop", c->request->request.session.connection->id, 0);
    }
}

/* ---- at the session's node ---- */

/* Sets the statement's error when the leader has not responded. A transaction writes nothing before its COMMIT, so the
 * outcome of its other statements is known. */
static void fail_without_response(struct kl_pg_request *r, const struct kl_err *problem) {
    struct kl_exec *x = &r->request;
    bool in_transaction = x->transaction_id.len > 0 || (x->block.begun && !x->block.implicit);
    r->sqlstate[0] = '\0';
    if (x->describe != NULL) {
        x->rc = KL_E_NOT_LEADER;
    } else if (in_transaction && !r->commits) {
        x->rc = kl_fail(&x->err, KL_E_CONFLICT, KL_TRANSACTION_LOST);
    } else {
        x->rc = kl_fail(&x->err, KL_E_FORWARD_FAILED,
            "no response from the leader (%s); the statement may or may not have been executed", problem->msg);
    }
}

static void on_forwarded(struct kl_task *t) {
    struct kl_net__pg *c = KL_CONTAINER_OF(t, struct kl_net__pg, relaying.task);
    kl_net__count_forward(c->loop, c->group, c->request->request.rc != KL_E_FORWARD_FAILED);
    c->relayed_to = 0;
    c->request->request.done(&c->request->request);
}

static bool decode_routed(struct kl_net__pg *c, struct kl_slice response) {
    const size_t trailer = sizeof(uint64_t);
    if (response.len < trailer || !kl_pg_response_decode(c->request, kl_slice_head(response, response.len - trailer))) {
        return false;
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(response, response.len - trailer));
    c->feed_position = kl_read_le64(&r);
    return kl_engine_error_group(c->request->request.rc, &c->request->request.err) < KL_RAFT_GROUPS_MAX;
}

static void skip_target(const struct kl_net__pg *c) {
    if (c->group != kl__own_group(c->loop->net->options.engine)) {
        kl__group_skip_node(c->loop->net->options.engine, c->group, c->relayed_to);
    }
}

/* Sends a request to the leader, and accepts blocks of rows for the attempt until the call has ended. */
static enum kl_rc call_leader(
    struct kl_net__pg *c, uint64_t id, struct kl_peer_request q, struct kl_buf *response, struct kl_err *err) {
    struct kl_net__pg_relay *state = c->loop->net->relay;
    struct attempt a = {.id = id, .request = c->request};
    struct kl_slice key = kl_slice(&a.id, sizeof a.id);
    pthread_mutex_init(&a.lock, NULL);
    pthread_mutex_lock(&state->lock);
    kl_map_put(&state->waiting, key, &a);
    pthread_mutex_unlock(&state->lock);

    int64_t timeout_ms = c->request->request.timeout_ms;
    enum kl_rc rc =
        kl_net__pg_call_peer(c->loop->net, q, timeout_ms > 0 ? timeout_ms + MARGIN_MS : UNLIMITED_MS, response, err);

    /* After a failed call, a block may still be in progress. */
    pthread_mutex_lock(&state->lock);
    kl_map_del(&state->waiting, key);
    pthread_mutex_unlock(&state->lock);
    pthread_mutex_lock(&a.lock);
    pthread_mutex_unlock(&a.lock);
    pthread_mutex_destroy(&a.lock);
    return rc;
}

/* Sends the statement to the leader and waits for the result. Runs in the forwarding pool, which owns the request in
 * the meantime, as the engine would. */
static void forward_statement(struct kl_task *t) {
    struct kl_net__pg *c = KL_CONTAINER_OF(t, struct kl_net__pg, relaying.task);
    struct kl_pg_request *r = c->request;
    struct kl_buf payload = {0}, response = {0};
    struct kl_err problem = {0};
    struct kl_engine *e = c->loop->net->options.engine;
    bool is_routed = kl__has_other_groups(e);
    if (is_routed) {
        uint64_t own_position = e->sharding->feed_position;
        kl_buf_le64(&payload, KL_MAX(c->feed_position, own_position));
    }
    kl_buf_u8(&payload, !r->rolls_back && c->login->expires_s != INT64_MAX);
    kl_buf_append(&payload, c->login->grant.session, sizeof c->login->grant.session);
    kl_buf_le32(&payload, c->login->grant.epoch);
    uint64_t attempt = kl_random_u64();
    kl_buf_le64(&payload, attempt);
    kl_pg_request_encode(r, &payload);
    const struct kl_peer_request q = {
        .node = c->relayed_to, .name = is_routed ? "postgres/route" : "postgres/run", .body = kl_buf_view(&payload)};
    if (payload.failed) {
        r->request.rc =
            kl_fail(&r->request.err, KL_E_TOO_LARGE, "the statement is too large to be forwarded to the leader");
    } else if (call_leader(c, attempt, q, &response, &problem) != KL_OK) {
        fail_without_response(r, &problem);
        skip_target(c);
    } else if (is_routed ? !decode_routed(c, kl_buf_view(&response))
                         : !kl_pg_response_decode(r, kl_buf_view(&response))) {
        kl_fail(&problem, KL_E_TOO_LARGE, "the response is invalid or too large for this server's memory");
        fail_without_response(r, &problem);
    } else if (r->request.rc == KL_E_NOT_LEADER) {
        skip_target(c);
    }
    kl_buf_deinit(&payload);
    kl_buf_deinit(&response);
    t->run = on_forwarded;
    kl_loop_post(c->loop->loop, t);
}

uint16_t kl_net__pg_relay_target(const struct kl_net *n, uint16_t group) {
    if (group != kl__own_group(n->options.engine)) {
        struct kl__group_node node;
        kl__group_leader(n->options.engine, group, &node);
        return node.id;
    }
    struct kl_cluster_state s;
    if (n->relay == NULL || kl_cluster_has_lease(cluster_of(n))) {
        return 0;
    }
    kl_cluster_state(cluster_of(n), &s);
    const struct kl_cluster_member *leader = kl_cluster_leader(&s);
    return leader != NULL && leader != &s.members[0] && kl_cluster_is_responsive(leader) ? leader->node : 0;
}

void kl_net__pg_relay_send(struct kl_net__pg *c, uint16_t leader) {
    struct kl_exec *x = &c->request->request;
    c->relayed_to = leader;
    c->relaying = (struct kl_fair_task){.task.run = forward_statement, .owner = kl_slice_hash(x->session.user)};
    enum kl_rc rc = kl_pool_post_fair(c->loop->net->relay->statements, &c->relaying);
    if (rc != KL_OK) {
        c->relayed_to = 0;
        x->rc = kl_fail(&x->err, rc, "the server is overloaded, try again");
        x->done(x);
    }
}

/* ---- startup and shutdown ---- */

void kl_net__pg_relay_start(struct kl_net *n) {
    if (cluster_of(n) == NULL) {
        return;
    }
    struct kl_net__pg_relay *state = n->relay = kl_xcalloc(1, sizeof *state);
    state->statements = kl_pool_new(&(struct kl_pool_options){
        .name = "pg-relay", .threads = THREADS, .share = THREADS * 3 / 4, .capacity = n->options.max_connections});
    state->notes = kl_pool_new(&(struct kl_pool_options){.name = "pg-cancel", .threads = 2, .capacity = 1024});
    pthread_mutex_init(&state->lock, NULL);
    kl_peer_serve(cluster_of(n), &(struct kl_peer_source){.kind = "postgres", .handle = serve_request, .ctx = n});
}

void kl_net__pg_relay_free(struct kl_net *n) {
    if (n->relay != NULL) {
        kl_pool_free(n->relay->statements);
        kl_pool_free(n->relay->notes);
        kl_map_deinit(&n->relay->running);
        kl_map_deinit(&n->relay->waiting);
        pthread_mutex_destroy(&n->relay->lock);
        free(n->relay);
    }
}
