/* The follower side of the relay (relay.h), which replicates STREAM rows and message leases outside the Raft log. One
 * thread polls the leader and passes the records to the writer thread. It sends the next request only after they have
 * been applied, so a slow follower receives larger responses and no backlog builds up on this side. */
#include "base/fault.h"
#include "raft/bulk.h"
#include "raft/members.h"
#include "storage/writer/channels.h"
#include "storage/writer/relay.h"
#include "storage/writer/replicate.h"
#include "topic_log/topic_log.h"

#include <stdlib.h>
#include <unistd.h>

#define TARGET "cluster"
#define RESPONSE_MS (KL__RELAY_POLL_MS + 2000) /* response timeout, after which the leader is considered lost */
#define RETRY_MS 20 /* delay before polling the leader again after a relay session has ended */
#define IDLE_MS 50  /* delay between checks for a leader to follow */
#define LOG_MS 5000 /* how long a relay record waits for the Raft log entry that precedes it to be applied */
#define FINISH_MS 500
#define CONTACT_MS 300 /* a leader that has been silent this long is considered lost */
#define READ_MS 1000   /* how long a read waits for this node to apply the leader's latest relay record */

struct kl__relay_in {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl_raft *cluster;
    struct kl_pool *thread;
    _Atomic bool stopped;
    _Atomic uint64_t restarts; /* incremented to invalidate the current relay session with the leader */
    /* number of the last applied relay record, or 0 until the first full copy of the leader's state is complete */
    _Atomic uint64_t number;
    struct kl_shard_call call;
    pthread_mutex_t lock; /* leaf lock that protects the following fields */
    pthread_cond_t changed;
    struct session *waiting; /* session whose records are waiting for the writer thread, or NULL */
    bool call_posted;
    uint16_t source; /* node id of the current session's leader once its state has been copied in full; otherwise 0 */
};

struct session {
    struct kl__relay_in *in;
    uint64_t id, restarts;
    uint16_t leader;
    bool begun, copy_done;
    struct kl_buf bytes; /* bytes received but not yet applied */
    int64_t clock_ns;
    /* Completion signal and results of apply_bytes, which runs on the writer thread. */
    struct kl__wait wait;
    bool lacks_log;
    enum kl_rc rc;
    struct kl_err err;
};

/* ---- on the writer thread ---- */

/* Parses the next record and advances *bytes past it. Returns false if the record is incomplete. */
static bool next_record(struct kl_slice *bytes, struct kl__relay_record *ret) {
    struct kl_reader r;
    kl_reader_init(&r, *bytes);
    uint64_t len = kl_read_le64(&r);
    ret->kind = kl_read_u8(&r);
    ret->number = kl_read_le64(&r);
    ret->index = kl_read_le64(&r);
    if (r.failed || len > bytes->len - KL__RELAY_HEAD) {
        return false;
    }
    ret->body = kl_read_bytes(&r, len);
    *bytes = kl_slice_from(*bytes, KL__RELAY_HEAD + len);
    return true;
}

static enum kl_rc apply_record(struct session *s, const struct kl__relay_record *r) {
    s->copy_done = s->copy_done || r->kind == KL__RELAY_COPY_DONE;
    if (r->kind == KL__RELAY_NOTIFY) {
        kl__notifications_deliver(s->in->engine, r->body);
        return KL_OK;
    }
    if (r->kind == KL__RELAY_LEASES) {
        return kl_topic_log_follow_leases(s->in->engine->topics, r->body, s->clock_ns, &s->err);
    }
    return kl__streams_apply_record(kl__writer_current(), r, &s->err);
}

/* Applies the session's buffered records, stopping at one that is incomplete or ahead of the applied log. Stores the
 * result in s->rc and wakes the relay thread. */
static void apply_bytes(struct session *s) {
    struct kl_engine *e = s->in->engine;
    struct kl_slice left = kl_buf_view(&s->bytes), rest = left;
    struct kl__relay_record r = {.clock_ns = s->clock_ns};
    s->rc = s->restarts == s->in->restarts && !e->replication.leads ? KL_OK : KL_E_CANCELLED;
    s->lacks_log = false;
    if (s->rc == KL_OK && !s->begun) {
        kl_topic_log_forget_leases(e->topics);
        kl__broadcasts_report_gap(e); /* no session has carried the notifications before this one */
        s->begun = true;
    }
    while (s->rc == KL_OK && next_record(&rest, &r) && !(s->lacks_log = r.index > e->replication.applied.index)) {
        s->rc = apply_record(s, &r);
        left = rest;
        if (s->rc == KL_OK && s->copy_done) {
            s->in->number = r.number;
        }
    }
    if (s->rc == KL_OK && s->copy_done && !s->lacks_log) {
        kl_raft_set_relay_copy(s->in->cluster, s->in->number >> KL__RELAY_TERM_SHIFT, kl_clock_mono_ms());
    }
    kl__writer_end_batch(kl__writer_current());
    if (left.len < s->bytes.len) {
        memmove(s->bytes.data, left.ptr, left.len);
        s->bytes.len = left.len;
    }
    kl__wait_done(&s->wait);
}

/* Applies the records of the waiting session, if any. The caller holds the lock, which is released temporarily. */
static void apply_waiting(struct kl__relay_in *in) {
    struct session *s = in->waiting;
    in->waiting = NULL;
    if (s != NULL) {
        pthread_mutex_unlock(&in->lock);
        apply_bytes(s);
        pthread_mutex_lock(&in->lock);
    }
}

static void run_call(struct kl_shard_call *call) {
    struct kl__relay_in *in = KL_CONTAINER_OF(call, struct kl__relay_in, call);
    pthread_mutex_lock(&in->lock);
    in->call_posted = false;
    apply_waiting(in);
    pthread_mutex_unlock(&in->lock);
}

static bool is_in_contact(const struct kl_raft_state *s, uint16_t node) {
    for (const struct kl_raft_member *m = s->members + 1; m < s->members + s->n_members; m++) {
        if (m->node == node) {
            return m->reachable && m->silent_ms < CONTACT_MS;
        }
    }
    return false;
}

void kl__relay_finish(struct kl_engine *e) {
    struct kl__relay_in *in = e->replication.relay_in;
    struct kl_raft_state state;
    kl_raft_state(in->cluster, &state);

    /* After a transfer, a silent predecessor is slow rather than lost, and its rows are worth a longer wait. */
    bool is_transfer = kl_raft_is_transfer(in->cluster, state.term);
    int64_t end_ms = kl_clock_mono_ms() + (is_transfer ? RESPONSE_MS : FINISH_MS);
    pthread_mutex_lock(&in->lock);
    for (int64_t left; in->source != 0 && (is_transfer || is_in_contact(&state, in->source)) &&
                       (left = end_ms - kl_clock_mono_ms()) > 0;) {
        if (in->waiting != NULL) {
            apply_waiting(in);
        } else {
            kl__relay_wait_ms(&in->changed, &in->lock, left);
        }
    }
    pthread_mutex_unlock(&in->lock);
}

void kl__relay_restart(struct kl_engine *e) {
    if (e->replication.relay_in != NULL) {
        e->replication.relay_in->restarts++;
    }
}

/* ---- the relay thread ---- */

static void set_source(struct kl__relay_in *in, uint16_t source) {
    pthread_mutex_lock(&in->lock);
    in->source = source;
    pthread_cond_broadcast(&in->changed); /* also wakes reads that wait in kl__relay_wait */
    pthread_mutex_unlock(&in->lock);
}

/* Passes the session's records to the writer thread and waits until it has processed them. If this node is about to
 * lead, kl__relay_finish may apply them before the posted call runs. */
static void wait_for_writer(struct session *s) {
    struct kl__relay_in *in = s->in;
    pthread_mutex_lock(&in->lock);
    bool was_posted = in->call_posted;
    in->call_posted = true;
    in->waiting = s;
    pthread_cond_broadcast(&in->changed);
    pthread_mutex_unlock(&in->lock);
    if (!was_posted) {
        kl_engine_call_always(in->engine, &in->call);
    }
    kl__wait_for(&s->wait);
}

static enum kl_rc apply_records(struct session *s) {
    struct kl__relay_in *in = s->in;
    int64_t end_ms = kl_clock_mono_ms() + LOG_MS;
    for (useconds_t pause_us = 250;; pause_us = KL_MIN(2 * pause_us, 20000u)) {
        wait_for_writer(s);
        set_source(in, s->copy_done ? s->leader : 0);
        if (s->rc != KL_OK || !s->lacks_log) {
            return s->rc;
        }
        if (in->stopped || kl_clock_mono_ms() > end_ms) {
            return KL_E_TIMEOUT;
        }
        usleep(pause_us);
    }
}

/* Sends one request to the leader. Appends the received bytes to s->bytes and updates the clock offset. */
static enum kl_rc poll_leader(struct session *s, struct kl_buf *response) {
    char storage[32];
    struct kl_buf text = kl_buf_on(storage, sizeof(storage));
    struct kl_reader r;
    kl_buf_le64(&text, s->id);
    uint8_t stage = KL__RELAY_FIRST;
    if (s->begun) {
        stage = s->copy_done ? KL__RELAY_FOLLOWING : KL__RELAY_COPYING;
    }
    kl_buf_u8(&text, stage);
    kl_buf_le64(&text, (uint64_t)s->in->engine->streams.seq);
    const struct kl_deadline until = {kl_clock_mono_ns() + RESPONSE_MS * INT64_C(1000000), &s->in->stopped};
    const struct kl_peer_request q = {s->leader, KL__RELAY_NAME "/", kl_buf_view(&text), &until, NULL};
    KL_TRY(kl_fault_check("relay.receive", &s->err));
    kl_buf_clear(response);
    KL_TRY(kl_peer_call(s->in->cluster, &q, response, &s->err));
    kl_reader_init(&r, kl_buf_view(response));
    s->clock_ns = (int64_t)((uint64_t)kl_clock_mono_ns() - kl_read_le64(&r));
    kl_buf_append(&s->bytes, r.ptr, (size_t)(r.end - r.ptr));
    return r.failed || s->bytes.failed
               ? kl_fail(&s->err, KL_E_CORRUPT,
                     "the leader's response with rows of STREAM tables is truncated or too large")
               : KL_OK;
}

/* Returns the leader's node id, or 0 if this node is the leader or there is none. */
static uint16_t other_leader(struct kl__relay_in *in) {
    struct kl_raft_state state;
    kl_raft_state(in->cluster, &state);
    return state.role == KL_ROLE_LEADER ? 0 : state.leader;
}

/* Runs one session with the leader, until an error occurs or the relay is stopped. */
static enum kl_rc run_session(struct kl__relay_in *in, uint16_t leader, struct kl_err *err) {
    struct session s = {.in = in, .id = kl_random_u64() | 1, .restarts = in->restarts, .leader = leader};
    size_t rows_max = in->engine->options.stream_max_bytes;
    struct kl_buf response = {0};
    enum kl_rc rc = KL_OK;
    kl_buf_init(&s.bytes, rows_max > 0 ? KL__RELAY_BACKLOG + 2 * rows_max : SIZE_MAX / 2);
    kl__wait_init(&s.wait);
    while (rc == KL_OK && !in->stopped) {
        rc = poll_leader(&s, &response);
        if (rc == KL_OK) {
            rc = apply_records(&s);
        }
        if (s.bytes.len == 0 && s.bytes.cap > KL_PEER_BODY_MAX) {
            kl_buf_fit(&s.bytes);
        }
    }
    set_source(in, 0);
    *err = s.err;
    kl__wait_deinit(&s.wait);
    kl_buf_deinit(&s.bytes);
    kl_buf_deinit(&response);
    return rc;
}

static void run_sessions(struct kl_task *t) {
    struct kl__relay_in *in = KL_CONTAINER_OF(t, struct kl__relay_in, task);
    bool logged = false;
    while (!in->stopped) {
        struct kl_err err;
        uint16_t leader = other_leader(in);
        enum kl_rc rc = leader != 0 ? run_session(in, leader, &err) : KL_OK;
        if (rc == KL_E_CORRUPT && !logged) { /* other errors are expected when the leader changes or is unreachable */
            kl_log_error(TARGET, "could not copy the rows of STREAM tables from node %u: %s", leader, err.msg);
        }
        logged = rc == KL_E_CORRUPT;
        usleep((leader != 0 && !logged ? RETRY_MS : IDLE_MS) * 1000);
    }
}

struct kl__relay_in *kl__relay_in_start(struct kl_engine *e, struct kl_raft *c) {
    struct kl__relay_in *in = kl_xcalloc(1, sizeof(*in));
    in->task.run = run_sessions;
    in->engine = e;
    in->cluster = c;
    pthread_mutex_init(&in->lock, NULL);
    kl__relay_cond_init(&in->changed);
    in->call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = run_call};
    in->thread = kl_pool_new(&(struct kl_pool_options){.name = "relay", .threads = 1, .capacity = 1});
    kl_pool_post_always(in->thread, &in->task);
    return in;
}

void kl__relay_in_stop(struct kl__relay_in *in) {
    if (in != NULL) {
        in->stopped = true;
        kl_pool_stop(in->thread);
    }
}

void kl__relay_in_free(struct kl__relay_in *in) {
    if (in != NULL) {
        kl_pool_free(in->thread);
        pthread_cond_destroy(&in->changed);
        pthread_mutex_destroy(&in->lock);
        free(in);
    }
}

/* ---- reads ---- */

static bool has_applied(const struct kl_engine *e, uint64_t number) {
    return !e->follows || e->replication.relay_in->number >= KL_MAX(number, 1u);
}

bool kl__relay_is_current(const struct kl_engine *e) {
    return e->replication.relay_in == NULL || has_applied(e, kl_raft_leader_relay_seq(e->cluster));
}

enum kl_rc kl__relay_wait(struct kl_engine *e, struct kl_err *err) {
    struct kl__relay_in *in = e->replication.relay_in;
    uint64_t number = kl_raft_leader_relay_seq(e->cluster);
    int64_t end_ms = kl_clock_mono_ms() + READ_MS;
    kl_pool_wait_begin();
    pthread_mutex_lock(&in->lock);
    for (int64_t left; !has_applied(e, number) && (left = end_ms - kl_clock_mono_ms()) > 0;) {
        kl__relay_wait_ms(&in->changed, &in->lock, left);
    }
    pthread_mutex_unlock(&in->lock);
    kl_pool_wait_end();
    return has_applied(e, number) ? KL_OK : kl__fail_not_leader(e, err);
}
