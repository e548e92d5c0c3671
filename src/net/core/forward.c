/* Forwarding of requests that only the cluster's leader can run. The request is sent unchanged, and the leader's
 * response is relayed to the client. The connection between the nodes always uses TLS (tls.c).
 *
 * The node that receives the request applies the limits of the client's address. The leader checks the credentials,
 * because this node may not know the latest ones yet. The X-Kalam-Forwarded header identifies the client (peers.c).
 *
 * A short request shares a multiplexed connection with all others (mux.h). If its body or its response is streamed, a
 * request has a connection of its own (upstream.c), so that TCP provides the flow control.
 *
 * A request is retried at the next leader if it cannot have run: either no connection was established, or the target
 * was no longer the leader. Idempotent requests are retried even if their outcome is unknown. The endpoint decides
 * which those are (struct kl_net__endpoint).
 *
 * With several Raft groups, the target is the leader of the request's group (routing.h). Responses other than those of
 * SQL requests are then relayed in parts, because downloads and event streams may be of any length.
 *
 * X-Kalam-Node selects the node that should respond. That node forwards to the leader whatever it cannot run itself.
 *
 * Connections to a machine that has failed stay open for a long time. A request therefore stops waiting for a target
 * that is no longer the leader and has stopped responding. */
#include "base/json.h"
#include "net/core/mux.h"
#include "net/core/routing.h"
#include "raft/members.h"

#include <stdio.h>
#include <stdlib.h>

#define RETRY_MS 50
#define SERVED_MS 1000
#define REDIRECT_STEP_MS 10 /* each redirect delays the next attempt by this much more, up to RETRY_MS */
#define WATCH_MS 250
#define API_GONE_MS 12000 /* longer than a stopping node serves its requests, although it accepts no probes */
#define CHUNK_HEAD 10     /* length of a chunk header such as "0003ffff\r\n" */

struct kl_net__forward {
    struct kl_net__request *request;
    struct kl_net__call call;
    struct kl_net__mux_call multiplexed; /* carries `call`, unless that has a connection of its own */
    struct kl_buf head, piece;
    struct kl_delayed again;   /* timer for the next attempt, also used to complete a canceled or abandoned attempt */
    int64_t until_ms, sent_ms; /* the end of the retries, and the start of the current attempt */
    uint16_t target;           /* id of the node that is handling the current attempt, or 0 */
    uint16_t named;            /* node selected by X-Kalam-Node; 0 means the leader */
    bool failed;               /* an earlier attempt has failed */
    bool begun;                /* part of a streamed body has been consumed, so the request cannot be retried */
    bool cancelled;
    bool is_sharded; /* the cluster has several groups */
    uint16_t group;
    unsigned n_redirects;
    struct kl_buf results; /* results of the statements that other attempts have executed */
};

static struct kl_raft *cluster_of(const struct kl_net__request *r) {
    return kl_engine_cluster(r->loop->net->options.engine);
}

/* ---- the outgoing request ---- */

static bool is_forwarded_header(struct kl_slice name) {
    static const char *const own[] = {"connection", "keep-alive", "content-length", "transfer-encoding", "expect", "te",
        "trailer", "upgrade", "accept-encoding", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip",
        "x-request-id", "x-kalam-forwarded", "x-kalam-route", "x-kalam-node-group", "host"};
    for (size_t i = 0; i < KL_LEN(own); i++) {
        if (kl_slice_ieq_str(name, own[i])) {
            return false;
        }
    }
    return true;
}

void kl_net__put_forwarded_head(const struct kl_net__request *r, uint16_t group, bool signs, struct kl_buf *out) {
    bool is_sharded = kl__has_other_groups(kl_net__engine(r));
    const struct kl_slice method = is_sharded ? r->head.method : kl_net__forwarded_method(r);
    kl_buf_printf(out, "%.*s %.*s HTTP/1.1\r\nhost: %.*s\r\nx-request-id: %s\r\nx-kalam-forwarded: ", KL_FMT(method),
        KL_FMT(r->head.target), KL_FMT(r->head.host), r->id);
    kl_net__put_claim(r, signs, out);
    if (is_sharded) {
        kl_buf_puts(out, "\r\nx-kalam-route: ");
        kl_net__progress_encode(r, group, out);
    }
}

/* An https address may be an HTTP proxy, which need not support the upgrade to a multiplexed connection. */
static bool is_multiplexed(const struct kl_net__forward *f) {
    return !f->call.url.tls && kl_net__can_multiplex(&f->call);
}

/* Writes the request line and headers into f->head. Content-Encoding is omitted if this node has already decompressed
 * the body. */
static void put_head(struct kl_net__forward *f) {
    const struct kl_net__request *r = f->request;
    kl_buf_clear(&f->head);
    kl_net__put_forwarded_head(r, f->group, !is_multiplexed(f), &f->head);
    f->call.is_head = kl_slice_starts_with(kl_buf_view(&f->head), KL_S("HEAD"));
    /* A streamed body cannot be sent twice, so the target must first accept the request. */
    f->call.expects_continue = f->is_sharded && f->call.more != NULL;
    kl_buf_puts(&f->head, f->call.expects_continue ? "\r\nexpect: 100-continue" : "");
    for (size_t i = 0; i < r->head.n_headers; i++) {
        struct kl_slice name = r->head.headers[i].name;
        bool left_out = (r->forward_body.ptr && kl_slice_ieq_str(name, "content-encoding")) ||
                        (kl_net__uses_root_token(r) && kl_slice_ieq_str(name, "authorization"));
        if (is_forwarded_header(name) && !left_out) {
            kl_buf_slice(&f->head, KL_S("\r\n"));
            kl_buf_slice(&f->head, name);
            kl_buf_slice(&f->head, KL_S(": "));
            kl_buf_slice(&f->head, r->head.headers[i].value);
        }
    }
    if (f->call.more) {
        kl_buf_puts(&f->head, "\r\ntransfer-encoding: chunked\r\n\r\n");
    } else {
        kl_buf_printf(&f->head, "\r\ncontent-length: %zu\r\n\r\n", f->call.body.len);
    }
}

/* Frees the forwarding state and releases the request. Returns false if the client has disconnected. A pending body
 * read is stopped first, because on_piece uses this state. */
static bool end(struct kl_net__forward *f) {
    struct kl_net__request *r = f->request;
    kl_net__body_stop(r);
    kl_buf_deinit(&f->head);
    kl_buf_deinit(&f->piece);
    kl_buf_deinit(&f->results);
    kl_loop_cancel(r->loop->loop, &f->again);
    r->forward = NULL;
    return kl_net__request_release(r);
}

void kl_net__count_forward(struct kl_net__loop *l, uint16_t group, bool has_response) {
    if (group == kl__own_group(l->net->options.engine)) {
        kl_count(has_response ? &l->counts.forwarded : &l->counts.forward_failures, 1);
    } else {
        kl_count(has_response ? &l->counts.group_forwarded : &l->counts.group_forward_failures, 1);
    }
}

/* Ends the request with an error, which is not retryable if some of its statements have been executed. */
static void fail_forward(struct kl_net__forward *f, enum kl_rc rc, const struct kl_err *err) {
    struct kl_net__request *r = f->request;
    kl_net__count_forward(r->loop, f->group, false);
    if (!end(f)) {
        return;
    }
    if (r->response.has_sent_head) {
        kl_net__conn_abort(r->conn);
    } else if (r->progress.statement > 0 && (kl_rc_retryable(rc) || rc == KL_E_CANCELLED)) {
        struct kl_err partial;
        kl_fail(&partial, KL_E_COMMIT_UNKNOWN, "the request stopped after statement %zu had been executed: %s",
            r->progress.statement, err->msg);
        kl_net__respond_failure(r, KL_E_COMMIT_UNKNOWN, &partial);
    } else {
        kl_net__respond_failure(r, rc, err);
    }
}

/* Cancels the current attempt, so that on_done is not called. */
static void cancel_attempt(struct kl_net__forward *f) {
    kl_net__mux_abort(&f->multiplexed.stream);
    kl_net__call_cancel(&f->call);
}

/* Sends a piece of the client's body as one chunk, followed by the terminating chunk if the body has ended. */
static void on_piece(struct kl_net__request *r, enum kl_rc rc) {
    struct kl_net__forward *f = r->forward;
    struct kl_err err = {0};
    if (rc == KL_OK && f->piece.failed) {
        rc = KL_E_NOMEM;
    }
    if (rc != KL_OK) {
        cancel_attempt(f);
        kl_net__body_error(rc, &err);
        fail_forward(f, rc, &err);
        return;
    }

    bool last = !r->body.has_more;
    size_t n = f->piece.len - CHUNK_HEAD;
    if (n == 0) {
        kl_buf_clear(&f->piece);
    } else {
        char head[CHUNK_HEAD + 1];
        snprintf(head, sizeof head, "%08x\r\n", (unsigned)n);
        memcpy(f->piece.data, head, CHUNK_HEAD);
        kl_buf_puts(&f->piece, "\r\n");
    }
    kl_buf_puts(&f->piece, last ? "0\r\n\r\n" : "");
    kl_net__call_send(&f->call, kl_buf_view(&f->piece), last);
}

static void send_more(struct kl_net__call *c) {
    struct kl_net__forward *f = KL_CONTAINER_OF(c, struct kl_net__forward, call);
    f->begun = true;
    kl_buf_clear(&f->piece);
    kl_buf_append(&f->piece, "00000000\r\n", CHUNK_HEAD);
    kl_net__body_next(f->request, &f->piece, on_piece);
}

/* ---- choosing the target ---- */

static void fail_without_leader(struct kl_net__forward *f, const struct kl_raft_state *s) {
    struct kl_err err = {0};
    char unreachable[200] = "";
    for (size_t i = 0, at = 0; i < s->n_members && at < sizeof unreachable - 12; i++) {
        if (!s->members[i].reachable) {
            at +=
                (size_t)snprintf(unreachable + at, sizeof unreachable - at, "%s%u", at ? ", " : "", s->members[i].node);
        }
    }
    if (kl_raft_check_majority(cluster_of(f->request), &err) == KL_OK) {
        kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader%s%s",
            unreachable[0] ? "; unreachable nodes: " : "", unreachable);
    }
    fail_forward(f, KL_E_CLUSTER_UNAVAILABLE, &err);
}

static bool is_for_other_group(const struct kl_net__forward *f) {
    return f->group != kl__own_group(kl_net__engine(f->request));
}

/* A multiplexed connection may have been silent since before the request. That time counts as the request's trial. */
static bool has_lost_group0(const struct kl_net__forward *f) {
    int64_t began_ms = f->until_ms - f->request->loop->net->options.leader_timeout_ms;
    int64_t since_ms = KL_MIN(began_ms, kl_clock_mono_ms() - f->multiplexed.stream.silent_ms);
    return kl_net__has_lost_group0(kl_net__engine(f->request), f->group, since_ms);
}

static bool may_retry(const struct kl_net__forward *f) {
    return kl_clock_mono_ms() < f->until_ms && !has_lost_group0(f);
}

static bool is_target_lost(const struct kl_net__forward *f) {
    const struct kl_net *n = f->request->loop->net;
    int64_t unreachable_ms = KL_MIN(kl_net__unreachable_ms(n, f->target), kl_clock_mono_ms() - f->sent_ms);
    bool has_heartbeats = is_multiplexed(f); /* mux.c then decides, because group 0 may only seem silent */
    return kl_net__is_node_gone(n, f->target) || unreachable_ms >= API_GONE_MS ||
           (!has_heartbeats && has_lost_group0(f));
}

/* Periodically abandons the forwarding attempts whose target node is gone. They complete through the f->again timer,
 * because the list of held requests must not change during the iteration. */
static void watch(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, forward_watch.task);
    l->watches_forwards = false;
    for (struct kl_net__link *at = l->held.next; at != &l->held; at = at->next) {
        struct kl_net__forward *f = KL_CONTAINER_OF(at, struct kl_net__request, link)->forward;
        if (!f || !f->target || f->cancelled) {
            continue;
        }
        l->watches_forwards = true;
        if (is_target_lost(f)) {
            kl_net__body_stop(f->request);
            cancel_attempt(f);
            kl_loop_cancel(l->loop, &f->again);
            kl_loop_post_later(l->loop, &f->again, 0);
        }
    }
    if (l->watches_forwards) {
        kl_loop_post_later(l->loop, &l->forward_watch, WATCH_MS);
    }
}

static void start_watch(struct kl_net__loop *l) {
    if (!l->watches_forwards) {
        l->watches_forwards = true;
        l->forward_watch.task.run = watch;
        kl_loop_post_later(l->loop, &l->forward_watch, WATCH_MS);
    }
}

/* Starts an attempt at `node`, on the multiplexed connection if the request allows that. */
static void send_to_node(struct kl_net__forward *f, uint16_t node, const char *address) {
    struct kl_err err = {0};
    if (kl_url_parse(kl_slice_str(address), &f->call.url, &err) != KL_OK) {
        fail_forward(f, KL_E_INTERNAL, &err);
        return;
    }
    put_head(f);
    f->call.head = kl_buf_view(&f->head);
    f->target = node;
    start_watch(f->request->loop);
    f->sent_ms = kl_clock_mono_ms();
    if (is_multiplexed(f)) {
        kl_net__mux_call(&f->multiplexed, &f->call, node);
    } else {
        kl_net__call(&f->call);
    }
}

/* Works like send_to_leader for another group. */
static void send_to_other_group(struct kl_net__forward *f) {
    struct kl__group_node node = {0};
    struct kl_err err;
    if (f->named) {
        kl__group_of_node(kl_net__engine(f->request), f->named, &node);
    } else {
        kl__group_leader(kl_net__engine(f->request), f->group, &node);
    }
    if (node.id != 0) {
        send_to_node(f, node.id, node.api_addr);
    } else if (kl_clock_mono_ms() < f->until_ms) {
        kl_loop_post_later(f->request->loop->loop, &f->again, RETRY_MS);
    } else {
        fail_forward(
            f, kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "the addresses of group %u are not known", f->group), &err);
    }
}

/* Sends the request to the leader or to the named node. Retries later if no leader is known. */
static void send_to_leader(struct kl_net__forward *f) {
    if (is_for_other_group(f)) {
        send_to_other_group(f);
        return;
    }
    struct kl_raft_state s;
    struct kl_err err = {0};
    kl_raft_state(cluster_of(f->request), &s);
    const struct kl_raft_member *leader = f->named ? kl_raft_find(&s, f->named) : kl_raft_leader(&s);
    if (f->named && (!leader || !leader->reachable)) {
        enum kl_rc rc = leader ? KL_E_CLUSTER_UNAVAILABLE : KL_E_INVALID_INPUT;
        kl_fail(&err, rc, "X-Kalam-Node: node %u %s", f->named,
            leader ? "is not responding" : "is not in this cluster (see system.cluster)");
        fail_forward(f, rc, &err);
        return;
    }
    if (!leader) {
        if (kl_clock_mono_ms() >= f->until_ms) {
            fail_without_leader(f, &s);
        } else {
            kl_loop_post_later(f->request->loop->loop, &f->again, RETRY_MS);
        }
        return;
    }
    send_to_node(f, leader->node, leader->api_addr);
}

/* ---- the response ---- */

/* Returns true if the response is the error `rc`. The code is in `error.code`, or in `code` of an error_response. */
static bool is_error(const struct kl_http *response, enum kl_rc rc) {
    if (response->status != kl_rc_http_status(rc)) {
        return false;
    }
    struct kl_slice body = kl_buf_view(&response->body);
    struct kl_slice code = kl_json_member(kl_json_member(body, KL_S("error")), KL_S("code"));
    if (code.ptr == NULL) {
        code = kl_json_member(body, KL_S("code"));
    }
    return kl_json_kind(code) == KL_JSON_STRING && kl_json_string_is(code, kl_slice_str(kl_rc_wire(rc)));
}

static char *lower_name(struct kl_net__request *r, struct kl_slice name) {
    char *text = kl_arena_printf(&r->arena, "%.*s", KL_FMT(name));
    for (char *c = text; c && *c; c++) {
        *c = *c >= 'A' && *c <= 'Z' ? (char)(*c + 32) : *c;
    }
    return text ? text : "x-kalam-lost";
}

/* Starts the client's response with the other node's status and headers. Headers that every response has are generated
 * by this node instead of being copied. */
static void relay_head(struct kl_net__request *r, const struct kl_http *response, size_t length) {
    struct kl_slice type = kl_http_header(response, "content-type"), name, value;
    for (struct kl_slice rest = kl_buf_view(&response->head); kl_http_next_header(&rest, &name, &value);) {
        bool own = kl_slice_ieq_str(name, "content-type") || kl_slice_ieq_str(name, "date") ||
                   kl_slice_ieq_str(name, "server") || kl_slice_ieq_str(name, "vary") ||
                   kl_slice_starts_with(name, KL_S("access-control-")) ||
                   (r->session.actor.len > 0 && kl_slice_ieq_str(name, "x-kalam-group"));
        if (is_forwarded_header(name) && !own) {
            kl_net__add_header(r, lower_name(r, name), value);
        }
    }
    kl_net__start_response(
        r, response->status, type.len > 0 ? kl_arena_printf(&r->arena, "%.*s", KL_FMT(type)) : NULL, length);
}

static size_t declared_length(const struct kl_http *response) {
    uint64_t length;
    return kl_parse_u64(kl_http_header(response, "content-length"), &length) ? length : KL_NET__UNKNOWN_LENGTH;
}

static void on_part_sent(struct kl_net__request *r) {
    if (r->forward != NULL && r->forward->call.upstream != NULL) {
        kl_net__call_resume(&r->forward->call);
    }
}

/* Sends a part of the response to the client. The next part is read once this one has been written. */
static void relay_part(struct kl_net__call *c) {
    struct kl_net__forward *f = KL_CONTAINER_OF(c, struct kl_net__forward, call);
    struct kl_net__request *r = f->request;
    f->begun = true;
    if (!r->response.has_sent_head) {
        r->waited = declared_length(c->response) == KL_NET__UNKNOWN_LENGTH;
        r->response.on_sent = on_part_sent;
        relay_head(r, c->response, declared_length(c->response));
    }
    kl_buf_clear(&r->out);
    kl_buf_slice(&r->out, kl_buf_view(&c->response->body));
    if (r->out.failed) {
        kl_net__conn_abort(r->conn);
    } else {
        kl_net__send(r, kl_buf_view(&r->out), false);
    }
}

/* Sends the response, or its last part, to the client. Inserts the results of earlier attempts before its own. */
static void relay(struct kl_net__forward *f, const struct kl_http *response) {
    struct kl_net__request *r = f->request;
    struct kl_slice body = kl_buf_view(&response->body);
    kl_buf_clear(&r->out);
    if (r->progress.statement > 0 && response->status == 200) {
        kl_msg_put_sql_response(&r->out, NULL);
        body = kl_slice_from(body, KL_MIN(r->out.len, body.len));
        kl_buf_slice(&r->out, kl_buf_view(&f->results));
    }
    kl_buf_slice(&r->out, body);
    if (r->out.failed || f->results.failed) {
        struct kl_err err;
        fail_forward(
            f, kl_fail(&err, KL_E_TOO_LARGE, "the response exceeds limits.max_result_bytes or the memory limit"), &err);
        return;
    }

    kl_net__count_forward(r->loop, f->group, true);
    if (!end(f)) {
        return;
    }
    if (!r->response.has_sent_head) {
        relay_head(r, response, f->call.is_head ? declared_length(response) : r->out.len);
    }
    kl_net__send(r, kl_buf_view(&r->out), true);
}

/* Sends the rest of the request to the group that a redirect names. That is the same group while a shard is frozen. */
static void follow_redirect(struct kl_net__forward *f, const struct kl_http *response) {
    struct kl_net__request *r = f->request;
    size_t before = r->progress.statement;
    struct kl_err err;
    f->target = f->named = 0;
    if (!kl_net__progress_decode(r, kl_http_header(response, "x-kalam-route"), &f->group)) {
        fail_forward(f, kl_fail(&err, KL_E_FORWARD_FAILED, "invalid redirect from another node"), &err);
        return;
    }
    kl_buf_slice(&f->results, kl_buf_view(&response->body));

    /* A request that was served for a while, such as a long poll, has met a new move. */
    bool was_served = kl_clock_mono_ms() - f->sent_ms >= SERVED_MS;
    if (r->progress.statement > before || f->n_redirects == 0 || was_served) {
        f->n_redirects = 0;
        f->until_ms = kl_clock_mono_ms() + r->loop->net->options.leader_timeout_ms;
    }

    if (f->begun || kl_clock_mono_ms() >= f->until_ms) {
        kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "the shard is being moved from or to group %u; try again", f->group);
        fail_forward(f, KL_E_CLUSTER_UNAVAILABLE, &err);
        return;
    }
    kl_loop_post_later(r->loop->loop, &f->again, KL_MIN((int64_t)f->n_redirects * REDIRECT_STEP_MS, (int64_t)RETRY_MS));
    f->n_redirects++;
}

static bool is_idempotent(const struct kl_net__request *r) {
    return r->endpoint->is_idempotent != NULL ? r->endpoint->is_idempotent(r) : r->headers.idempotency_key.len > 0;
}

/* Completes one attempt: retries the request if that is safe, and otherwise relays the response or reports the
 * failure. */
static void on_done(struct kl_net__call *c, enum kl_rc rc, const struct kl_err *problem) {
    struct kl_net__forward *f = KL_CONTAINER_OF(c, struct kl_net__forward, call);
    if (rc == KL_OK && c->response->status == 503 && kl_http_header(c->response, "x-kalam-route").ptr != NULL) {
        follow_redirect(f, c->response);
        return;
    }
    const struct kl_net__endpoint *endpoint = f->request->endpoint;
    bool refused = rc == KL_OK &&
                   (is_error(c->response, KL_E_NOT_LEADER) || (endpoint->is_repeatable && c->response->status == 503));
    refused |= rc == KL_OK && kl_http_header(c->response, "x-kalam-not-leader").ptr != NULL;
    if (is_for_other_group(f) && (refused || rc != KL_OK)) {
        kl__group_skip_node(kl_net__engine(f->request), f->group, f->target);
    }
    bool unknown = rc == KL_OK ? is_error(c->response, KL_E_COMMIT_UNKNOWN) : c->sent;
    if (endpoint->is_repeatable && !f->failed) {
        /* restart the retry deadline on the first failure, because the request may have waited for a long time */
        f->until_ms = kl_clock_mono_ms() + f->request->loop->net->options.leader_timeout_ms;
    }
    bool again = (refused || ((unknown || rc != KL_OK) && !f->named)) && !f->begun &&
                 (!unknown || endpoint->is_repeatable || is_idempotent(f->request)) && may_retry(f);
    f->failed = true;
    f->named = 0;
    struct kl_err err = {0};
    f->target = 0;
    kl_net__body_stop(f->request);
    if (again) {
        kl_loop_post_later(f->request->loop->loop, &f->again, RETRY_MS);
    } else if (unknown && endpoint->cannot_commit != NULL && endpoint->cannot_commit(f->request)) {
        kl_fail(&err, KL_E_CONFLICT, KL_TRANSACTION_LOST);
        fail_forward(f, KL_E_CONFLICT, &err);
    } else if (rc == KL_OK && f->request->progress.statement > 0 &&
               (c->response->status == 503 || c->response->status == 429)) {
        fail_forward(
            f, kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "group %u is unavailable or overloaded", f->group), &err);
    } else if (rc == KL_OK && f->request->progress.statement > 0 && c->response->status == 401) {
        /* after a 401, a client would renew its token and repeat the executed statements */
        fail_forward(f, kl_fail(&err, KL_E_CANCELLED, "the login is no longer valid"), &err);
    } else if (rc != KL_OK && !unknown && is_for_other_group(f)) {
        fail_forward(
            f, kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE, "group %u is unavailable: %s", f->group, problem->msg), &err);
    } else if (rc == KL_OK) {
        relay(f, c->response);
    } else if (unknown) {
        kl_fail(&err, KL_E_FORWARD_FAILED,
            "no response from the leader (%s); the request may or may not have been executed", problem->msg);
        fail_forward(f, KL_E_FORWARD_FAILED, &err);
    } else {
        kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE,
            "could not forward the request to another server: %s; if that server is running, check that its "
            "server.host "
            "and address match cluster.peers on this server",
            problem->msg);
        fail_forward(f, KL_E_CLUSTER_UNAVAILABLE, &err);
    }
}

static void on_again(struct kl_task *t) {
    struct kl_net__forward *f = KL_CONTAINER_OF(t, struct kl_net__forward, again.task);
    struct kl_err err = {0};
    if (f->cancelled) {
        fail_forward(f, kl_fail(&err, KL_E_CANCELLED, "the request was canceled"), &err);
    } else if (f->target) {
        on_done(&f->call, kl_fail(&err, KL_E_IO, "node %u is not responding", f->target), &err);
    } else {
        send_to_leader(f);
    }
}

/* ---- starting and canceling ---- */

bool kl_net__may_forward(struct kl_net__request *r) {
    struct kl_raft *c = cluster_of(r);
    if (!c || r->forwarded || kl_raft_has_lease(c) || kl_net__is_read_method(r)) {
        return false;
    }
    struct kl_raft_state s;
    kl_raft_state(c, &s);
    return s.role != KL_ROLE_LEADER && s.term > 0;
}

void kl_net__cancel_forward(struct kl_net__request *r) {
    struct kl_net__forward *f = r->forward;
    if (!f->cancelled) {
        f->cancelled = true;
        kl_net__body_stop(r);
        cancel_attempt(f);
        kl_loop_cancel(r->loop->loop, &f->again);
        /* complete the attempt from a timer, because the caller is iterating over the loop's busy requests */
        kl_loop_post_later(r->loop->loop, &f->again, 0);
    }
}

/* Holds the request and forwards it to the node `named`, or to the group's leader if `named` is 0. */
static void forward_to(struct kl_net__request *r, uint16_t group, uint16_t named) {
    struct kl_net__forward *f = KL_ARENA_NEW(&r->arena, struct kl_net__forward);
    struct kl_err err = {0};
    if (!f) {
        kl_net__respond_failure(r, kl_fail_memory(&err), &err);
        return;
    }
    *f = (struct kl_net__forward){.request = r,
        .named = named,
        .group = group,
        .is_sharded = kl__has_other_groups(kl_net__engine(r)),
        .results = {.limit = r->out.limit, .charge = r->out.charge},
        .again.task.run = on_again,
        .until_ms = kl_clock_mono_ms() + r->loop->net->options.leader_timeout_ms,
        .call = {.loop = r->loop,
            .body = r->forward_body.ptr ? r->forward_body : kl_buf_view(&r->short_body),
            .more = r->body.has_more ? send_more : NULL,
            .done = on_done}};
    if (r->progress.statement > 0) {
        kl_buf_slice(&f->results, kl_buf_view(&r->out));
    }
    if (f->is_sharded && (kl_net__is_read_method(r) || r->endpoint->streams_response)) {
        f->call.part = relay_part;
    }
    r->forward = f;
    r->waited = r->endpoint->is_long_poll;
    kl_net__request_hold(r);
    send_to_leader(f);
}

void kl_net__forward(struct kl_net__request *r) { forward_to(r, kl__own_group(kl_net__engine(r)), 0); }

void kl_net__forward_to_group(struct kl_net__request *r, uint16_t group) { forward_to(r, group, 0); }

/* Returns the node id in X-Kalam-Node: 0 if the header is absent, and UINT16_MAX if its value is invalid. */
static uint16_t named_node(const struct kl_net__request *r) {
    struct kl_slice text = cluster_of(r) ? kl_net__header(r, "x-kalam-node") : KL_SLICE_NONE;
    uint64_t node;
    if (!text.ptr) {
        return 0;
    }
    return kl_parse_u64(text, &node) && node > 0 && node < UINT16_MAX ? (uint16_t)node : UINT16_MAX;
}

static uint16_t own_node(const struct kl_net__request *r) { return kl_net__own_node(r->loop->net); }

bool kl_net__is_for_leader(const struct kl_net__request *r) { return r->forwarded && named_node(r) != own_node(r); }

bool kl_net__forward_if_named(struct kl_net__request *r) {
    uint16_t node = r->forwarded ? 0 : named_node(r);
    struct kl_err err = {0};
    if (node == UINT16_MAX) {
        kl_fail(&err, KL_E_INVALID_INPUT, "X-Kalam-Node must be a node_id of system.cluster");
        kl_net__respond_failure(r, KL_E_INVALID_INPUT, &err);
    } else if (node != 0 && node != own_node(r)) {
        forward_to(r, kl__group_of_node(kl_net__engine(r), node, NULL), node);
    }
    return node != 0 && node != own_node(r);
}
