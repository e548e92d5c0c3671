/* Delivers the start and end of an agent call to the call log.
 *
 *   event loop -> the user's writer thread (call_log.c) ------------------> event loop: done
 *                   \-> on a follower: a pool thread calls the leader ---/
 *
 *   request    s user | id, max_reads, nanoseconds since the call began: varints | the record of the call
 *   response   start of the token's hour, rows read, rows written: varints | s rejection message */
#include "modules/agents/calls.h"
#include "storage/rpc/routing.h"
#include "storage/writer/pool.h"
#include "txn/state.h"

#include "modules/agents/call_log.h"

#include <stdlib.h>

/* ---- on the leader: events forwarded by another node ---- */

struct forwarded {
    struct kl__awaited awaited;
    struct kl__call_event event;
};

static enum kl_rc apply_forwarded(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__call_put(&KL_CONTAINER_OF(c, struct forwarded, awaited.cmd)->event, w, s, &c->err);
}

/* Handles a call event forwarded by a follower: commits it on the user's writer thread, and responds with the token's
 * usage and the rejection message, if any. Blocks. */
static enum kl_rc handle_forwarded(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct forwarded a = {0};
    struct kl_reader r;
    kl_reader_init(&r, request);
    a.event.user = kl_read_lstr(&r);
    int64_t id = (int64_t)kl_read_varint(&r);
    a.event.max_reads = kl_read_varint(&r);
    a.event.begun_ns = kl_clock_mono_ns() - (int64_t)(kl_read_varint(&r) & INT64_MAX);
    r.failed = r.failed || a.event.user.len == 0 || a.event.user.len > KL_USER_ID_MAX || id <= 0;
    KL_TRY(kl__check_read(&r, err));
    KL_TRY(kl__call_decode(kl_slice(r.ptr, (size_t)(r.end - r.ptr)), id, &a.event.call, err));
    kl__awaited_init(&a.awaited, e, kl_shard_of_user(a.event.user, e->user_shards), apply_forwarded);
    a.awaited.cmd.reads_batch = true;
    KL_TRY(kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), err));
    kl_buf_varint(response, (uint64_t)a.event.usage.since_us);
    kl_buf_varint(response, a.event.usage.reads);
    kl_buf_varint(response, a.event.usage.writes);
    kl_buf_lstr(response, a.event.rejection.rc != KL_OK ? kl_slice_str(a.event.rejection.msg) : KL_SLICE_NONE);
    return KL_OK;
}

const struct kl_peer_source kl__call_peer_source = {.kind = "calls", .handle = handle_forwarded};

/* ---- on the node that received the call ---- */

struct posted {
    /* command for the writer thread; its task and result fields are also used while the event is forwarded to the
     * leader */
    struct kl__cmd cmd;
    struct kl__call_event event;
    struct kl_agent_call *call;
};

/* Copies the result of logging a call's start or end to the call, grants or releases the call's share of the write
 * budget, frees the event, and calls `done`. Runs on the event loop. */
static void finish_event(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    struct kl_agent_call *c = p->call;
    bool begins = p->event.call.state == KL__CALL_BEGUN;

    if (p->cmd.rc != KL_OK) {
        c->err = p->cmd.err;
        c->rc = p->cmd.rc;
    } else {
        c->err = p->event.rejection;
        c->rc = p->event.rejection.rc;
    }
    if (p->cmd.rc != KL_OK && !begins && c->writes) {
        /* The agent's write has already happened, so a failure to log the end of the call must not make the call appear
         * to have failed. */
        kl_log_warn("calls", "could not log the end of call %lld: %s", (long long)c->id, c->err.msg);
        c->rc = KL_OK;
    }

    uint64_t max = c->session->agent->max_reads;
    c->reads_left = max == 0 ? UINT64_MAX : max - KL_MIN(p->event.usage.reads, max);
    if (begins && c->writes && c->rc == KL_OK) {
        kl__allowance_grant(&c->allowance, &p->event.usage);
        c->session->allowance = &c->allowance;
    } else {
        kl__allowance_deinit(&c->allowance);
        c->session->allowance = NULL;
    }

    free(p);
    c->done(c);
}

static void return_event(struct posted *p, enum kl_rc rc) {
    p->cmd.rc = rc;
    p->cmd.task.run = finish_event;
    kl_loop_post(p->cmd.loop, &p->cmd.task);
}

static void reject_event(struct posted *p, enum kl_rc rc) {
    return_event(p, kl_fail(&p->cmd.err, rc,
                        "could not log the call, because the server is overloaded or shutting down; try again"));
}

/* Forwards the event to the leader, waits for the response, and posts the result to the event loop. Runs on a pool
 * thread. */
static void forward_to_leader(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    struct kl__call_event *n = &p->event;
    struct kl_buf request = {0}, response = {0};
    kl_buf_lstr(&request, n->user);
    kl_buf_varint(&request, (uint64_t)n->call.id);
    kl_buf_varint(&request, n->max_reads);
    kl_buf_varint(&request, (uint64_t)(kl_clock_mono_ns() - n->begun_ns));
    kl__call_encode(&n->call, &request);
    enum kl_rc rc = kl__request_from_owner(
        p->cmd.engine, p->cmd.shard, &kl__call_peer_source, kl_buf_view(&request), &response, &p->cmd.err);

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&response));
    n->usage.since_us = (int64_t)kl_read_varint(&r);
    n->usage.reads = kl_read_varint(&r);
    n->usage.writes = kl_read_varint(&r);
    struct kl_slice rejection = kl_read_lstr(&r);
    kl_err_clear(&n->rejection);
    if (rejection.len > 0) {
        kl_fail(&n->rejection, KL_E_BUDGET, "%.*s", KL_FMT(rejection));
    }
    if (rc == KL_OK) {
        rc = kl__check_read(&r, &p->cmd.err);
    }

    kl_buf_deinit(&request);
    kl_buf_deinit(&response);
    return_event(p, rc);
}

static enum kl_rc apply_posted(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__call_put(&KL_CONTAINER_OF(c, struct posted, cmd)->event, w, s, &c->err);
}

static void finish_posted(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    const struct kl__peer_pools *pools = p->cmd.engine->replication.peer_pools;
    if (pools == NULL ||
        (p->cmd.rc != KL_E_NOT_LEADER && p->cmd.rc != KL_E_COMMIT_UNKNOWN && p->cmd.rc != KL_E_WRONG_GROUP)) {
        finish_event(t);
        return;
    }
    t->run = forward_to_leader;
    enum kl_rc rc = kl_pool_post(pools->calls, t);
    if (rc != KL_OK) {
        reject_event(p, rc);
    }
}

/* Allocates an event that logs the call's start or end, according to the given state, ready to be posted to the user's
 * writer thread. finish_event frees it. */
static struct posted *new_event(struct kl_engine_loop *l, struct kl_agent_call *c, enum kl__call_state state) {
    const struct kl_agent *agent = c->session->agent;
    struct posted *p = kl_xcalloc(1, sizeof(*p));
    p->call = c;
    p->cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = kl_shard_of_user(c->session->user, l->engine->user_shards),
        .apply = apply_posted,
        .reads_batch = true,
        .finish = finish_posted};
    p->event.user = c->session->user;
    p->event.begun_ns = c->begun_ns;
    p->event.call = (struct kl__logged_call){.id = c->id,
        .state = state,
        .token_id = kl_slice_str(agent->id),
        .token_name = kl_slice_str(agent->name),
        .tool = c->tool,
        .reason = c->reason,
        .arguments = c->arguments};
    return p;
}

void kl_engine_call_begin(struct kl_engine_loop *l, struct kl_agent_call *c) {
    c->id = kl_snowflake_next(l->engine->options.ids);
    c->begun_ns = kl_clock_mono_ns();
    if (c->writes) {
        kl__allowance_init(&c->allowance, l->engine->txn->meters, c->session->agent);
    }
    struct posted *p = new_event(l, c, KL__CALL_BEGUN);
    p->event.max_reads = c->writes ? 0 : c->session->agent->max_reads;
    enum kl_rc rc = kl__cmd_post(&p->cmd);
    if (rc != KL_OK) {
        reject_event(p, rc);
    }
}

enum kl_rc kl_engine_call_count(struct kl_agent_call *c, uint64_t rows, struct kl_err *err) {
    return kl__allowance_reserve(&c->allowance, c->allowance.pending + rows, err);
}

void kl_engine_call_end(struct kl_engine_loop *l, struct kl_agent_call *c) {
    bool withdraws = c->is_redirected && c->allowance.committed == 0 && c->change == 0;
    struct posted *p = new_event(l, c, withdraws ? KL__CALL_WITHDRAWN : KL__CALL_ENDED);
    if (c->writes && c->error.len > 0) {
        /* Releasing a reservation cannot fail. */
        (void)kl__allowance_reserve(&c->allowance, 0, NULL);
    }
    kl__allowance_commit(&c->allowance);
    p->event.max_reads = c->allowance.committed > 0 || c->change != 0 ? 0 : c->session->agent->max_reads;
    p->event.call.rows_read = c->rows_read;
    p->event.call.rows_written = c->allowance.committed;
    p->event.call.change = c->change;
    p->event.call.error = c->error;
    p->cmd.skips_sync = !c->writes;
    enum kl_rc rc = kl__cmd_post(&p->cmd);
    if (rc == KL_E_OVERLOADED) { /* the call has already run, so its rows must be counted even under overload */
        kl__cmd_post_always(&p->cmd);
    } else if (rc != KL_OK) {
        reject_event(p, rc);
    }
}
