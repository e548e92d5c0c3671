/* Delivers the start and end of an agent call to the call log.
 *
 *   event loop -> the user's writer thread (call_log.c) ------------------> event loop: done
 *                   \-> on a follower: a pool thread calls the leader ---/
 *
 *   request    s user | id, max_reads, nanoseconds since the call began: varints | the record of the call
 *   response   start of the token's hour, rows read, rows written: varints | s rejection message */
#include "engine/agents/calls.h"

#include "engine/agents/call_log.h"

#include <stdlib.h>

/* ---- on the leader: events forwarded by another node ---- */

struct asked {
    struct kl__awaited awaited;
    struct kl__call_note note;
};

static enum kl_rc apply_asked(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__call_put(&KL_CONTAINER_OF(c, struct asked, awaited.cmd)->note, w, s, &c->err);
}

/* Handles a call event forwarded by a follower: commits it on the user's writer thread, and responds with the token's
 * usage and the rejection message, if any. Blocks. */
static enum kl_rc answer_note(
    void *ctx, uint16_t from, const char *rest, struct kl_slice question, struct kl_buf *answer, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct asked a = {0};
    struct kl_reader r;
    kl_reader_init(&r, question);
    a.note.user = kl_read_lstr(&r);
    int64_t id = (int64_t)kl_read_varint(&r);
    a.note.max_reads = kl_read_varint(&r);
    a.note.begun_ns = kl_clock_mono_ns() - (int64_t)(kl_read_varint(&r) & INT64_MAX);
    r.failed = r.failed || a.note.user.len == 0 || a.note.user.len > KL_USER_ID_MAX || id <= 0;
    KL_TRY(kl__check_read(&r, err));
    KL_TRY(kl__call_decode(kl_slice(r.ptr, (size_t)(r.end - r.ptr)), id, &a.note.call, err));
    kl__awaited_init(&a.awaited, e, kl_shard_of_user(a.note.user, e->user_shards), apply_asked);
    a.awaited.cmd.reads_batch = true;
    KL_TRY(kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), err));
    kl_buf_varint(answer, (uint64_t)a.note.usage.since_us);
    kl_buf_varint(answer, a.note.usage.reads);
    kl_buf_varint(answer, a.note.usage.writes);
    kl_buf_lstr(answer, a.note.refusal.rc != KL_OK ? kl_slice_str(a.note.refusal.msg) : KL_SLICE_NONE);
    return KL_OK;
}

const struct kl_peer_source kl__call_notes = {.kind = "calls", .answer = answer_note};

/* ---- on the node that received the call ---- */

struct posted {
    struct kl__cmd cmd; /* its task and result fields are also used while the event is forwarded to the leader */
    struct kl__call_note note;
    struct kl_agent_call *call;
};

/* Copies the event's result to the call, grants or releases the call's write allowance, frees the event, and calls
 * `done`. Runs on the event loop. */
static void finish_note(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    struct kl_agent_call *c = p->call;
    bool begins = p->note.call.state == KL__CALL_BEGUN;
    c->err = p->cmd.rc != KL_OK ? p->cmd.err : p->note.refusal;
    c->rc = p->cmd.rc != KL_OK ? p->cmd.rc : p->note.refusal.rc;
    if (p->cmd.rc != KL_OK && !begins && c->writes) {
        /* the write has already happened, so the call must not appear to have failed */
        kl_log_warn("calls", "could not log the end of call %lld: %s", (long long)c->id, c->err.msg);
        c->rc = KL_OK;
    }
    uint64_t max = c->session->agent->max_reads;
    c->reads_left = max == 0 ? UINT64_MAX : max - KL_MIN(p->note.usage.reads, max);
    if (begins && c->writes && c->rc == KL_OK) {
        kl__allowance_grant(&c->allowance, &p->note.usage);
        c->session->allowance = &c->allowance;
    } else {
        kl__allowance_deinit(&c->allowance);
        c->session->allowance = NULL;
    }
    free(p);
    c->done(c);
}

static void return_note(struct posted *p, enum kl_rc rc) {
    p->cmd.rc = rc;
    p->cmd.task.run = finish_note;
    kl_loop_post(p->cmd.loop, &p->cmd.task);
}

static void refuse_note(struct posted *p, enum kl_rc rc) {
    return_note(p, kl_fail(&p->cmd.err, rc,
                       "could not log the call, because the server is overloaded or shutting down; try again"));
}

/* Forwards the event to the leader, waits for the response, and posts the result to the event loop. Runs on a pool
 * thread. */
static void ask_leader(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    struct kl__call_note *n = &p->note;
    struct kl_buf question = {0}, answer = {0};
    struct kl_reader r;
    kl_buf_lstr(&question, n->user);
    kl_buf_varint(&question, (uint64_t)n->call.id);
    kl_buf_varint(&question, n->max_reads);
    kl_buf_varint(&question, (uint64_t)(kl_clock_mono_ns() - n->begun_ns));
    kl__call_encode(&n->call, &question);
    enum kl_rc rc = kl__ask_leader(p->cmd.engine, &kl__call_notes, kl_buf_view(&question), &answer, &p->cmd.err);
    kl_reader_init(&r, kl_buf_view(&answer));
    n->usage.since_us = (int64_t)kl_read_varint(&r);
    n->usage.reads = kl_read_varint(&r);
    n->usage.writes = kl_read_varint(&r);
    struct kl_slice refusal = kl_read_lstr(&r);
    kl_err_clear(&n->refusal);
    if (refusal.len > 0) {
        kl_fail(&n->refusal, KL_E_BUDGET, "%.*s", KL_FMT(refusal));
    }
    rc = rc == KL_OK ? kl__check_read(&r, &p->cmd.err) : rc;
    kl_buf_deinit(&question);
    kl_buf_deinit(&answer);
    return_note(p, rc);
}

static enum kl_rc apply_posted(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__call_put(&KL_CONTAINER_OF(c, struct posted, cmd)->note, w, s, &c->err);
}

static void finish_posted(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    const struct kl__asking *asking = p->cmd.engine->asking;
    if (asking == NULL || (p->cmd.rc != KL_E_NOT_LEADER && p->cmd.rc != KL_E_COMMIT_UNKNOWN)) {
        finish_note(t);
        return;
    }
    t->run = ask_leader;
    enum kl_rc rc = kl_pool_post(asking->calls, t);
    if (rc != KL_OK) {
        refuse_note(p, rc);
    }
}

/* Allocates an event with the given state for the call, ready to be posted to the user's writer thread. finish_event
 * frees it. */
static struct posted *new_note(struct kl_engine_loop *l, struct kl_agent_call *c, enum kl__call_state state) {
    const struct kl_agent *agent = c->session->agent;
    struct posted *p = kl_xcalloc(1, sizeof(*p));
    p->call = c;
    p->cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = kl_shard_of_user(c->session->user, l->engine->user_shards),
        .apply = apply_posted,
        .reads_batch = true,
        .finish = finish_posted};
    p->note.user = c->session->user;
    p->note.begun_ns = c->begun_ns;
    p->note.call = (struct kl__logged_call){.id = c->id,
        .state = state,
        .token_id = kl_slice_str(agent->id),
        .token_name = kl_slice_str(agent->name),
        .tool = c->tool,
        .reason = c->reason,
        .arguments = c->arguments};
    return p;
}

void kl_engine_call_begin(struct kl_engine_loop *l, struct kl_agent_call *c) {
    c->id = kl_snowflake_next(l->engine->o.ids);
    c->begun_ns = kl_clock_mono_ns();
    if (c->writes) {
        kl__allowance_init(&c->allowance, l->engine->meters, c->session->agent);
    }
    struct posted *p = new_note(l, c, KL__CALL_BEGUN);
    p->note.max_reads = c->writes ? 0 : c->session->agent->max_reads;
    enum kl_rc rc = kl__cmd_post(&p->cmd);
    if (rc != KL_OK) {
        refuse_note(p, rc);
    }
}

enum kl_rc kl_engine_call_count(struct kl_agent_call *c, uint64_t rows, struct kl_err *err) {
    return kl__allowance_reserve(&c->allowance, c->allowance.pending + rows, err);
}

void kl_engine_call_end(struct kl_engine_loop *l, struct kl_agent_call *c) {
    struct posted *p = new_note(l, c, KL__CALL_ENDED);
    if (c->writes && c->error.len > 0) {
        kl__allowance_reserve(&c->allowance, 0, NULL);
    }
    kl__allowance_commit(&c->allowance);
    p->note.max_reads = c->allowance.committed > 0 || c->change != 0 ? 0 : c->session->agent->max_reads;
    p->note.call.rows_read = c->rows_read;
    p->note.call.rows_written = c->allowance.committed;
    p->note.call.change = c->change;
    p->note.call.error = c->error;
    enum kl_rc rc = kl__cmd_post(&p->cmd);
    if (rc == KL_E_OVERLOADED) { /* the work has been done, so its rows must be counted even under overload */
        kl__cmd_post_always(&p->cmd);
    } else if (rc != KL_OK) {
        refuse_note(p, rc);
    }
}
