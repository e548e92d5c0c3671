/* Read barriers (Raft's ReadIndex), which let a read on any node see everything that was committed before it arrived.
 *
 * The read index is the leader's commit index, once the leader has confirmed that it is still the leader. It confirms
 * this when a quorum acknowledges a message that was sent after the read arrived, or with its lease. A follower
 * requests the read index from the leader, with one request for all waiting reads, and then waits until it has applied
 * that index.
 *
 *     new -> requested (has a ticket) -> read index known -> applied: the reader's task is posted */
#include "raft/node.h"

#include <stdlib.h>

#define RETRY_MS 300
#define REFRESH_MS 250

struct kl__read {
    struct kl__read *next;
    int64_t arrived_ms, arrived_ns;
    uint64_t ticket; /* id of the read index request that covers this read; 0 if none was sent yet */
    uint64_t index;  /* read index; 0 while unknown */
    int64_t stamp;   /* on the leader: messages with at least this stamp were sent after the read arrived; or 0 */
    uint64_t from;   /* Raft id of the requesting follower; 0 for a local read */
    struct kl_loop *loop;
    struct kl_task *then; /* task to post on completion; NULL for a remote or internal read */
    bool for_leader;      /* true if the read must fail as soon as this node is not the leader */
    bool *ret_ok;
};

void kl__reads_init(struct kl__reads *r, int64_t timeout_ms, const struct kl__reads_ops *ops, void *ctx) {
    *r = (struct kl__reads){.timeout_ms = timeout_ms, .ops = ops, .ctx = ctx};
    r->end = &r->first;
}

static struct kl__read *add(struct kl__reads *r, int64_t now_ms) {
    struct kl__read *read = kl_xcalloc(1, sizeof *read);
    read->arrived_ms = now_ms;
    read->arrived_ns = kl_clock_mono_ns();
    *r->end = read;
    r->end = &read->next;
    return read;
}

void kl__reads_add(
    struct kl__reads *r, struct kl_loop *loop, struct kl_task *then, bool for_leader, bool *ret_ok, int64_t now_ms) {
    struct kl__read *read = add(r, now_ms);
    read->loop = loop;
    read->then = then;
    read->for_leader = for_leader;
    read->ret_ok = ret_ok;
}

void kl__reads_refresh(struct kl__reads *r, int64_t now_ms) {
    if (!r->first && now_ms - r->caught_up_ms >= REFRESH_MS) {
        add(r, now_ms);
    }
}

void kl__reads_on_request(struct kl__reads *r, uint64_t from, uint64_t ticket, int64_t now_ms) {
    struct kl__read *read = add(r, now_ms);
    read->from = from;
    read->ticket = ticket;
}

void kl__reads_on_response(struct kl__reads *r, uint64_t ticket, uint64_t index) {
    if (ticket > r->ticket) {
        /* Ignore a response whose request id is higher than any sent so far, because it belongs to a request from
         * before the machine rebooted. */
        return;
    }

    /* A response covers only the reads that arrived before its request was sent. A later read may need a commit that
     * the leader made after it had responded. */
    r->acked_ticket = KL_MAX(r->acked_ticket, ticket);
    for (struct kl__read *read = r->first; read; read = read->next) {
        if (!read->from && read->ticket && (read->ticket <= ticket || kl_fault("reads.later_question"))) {
            read->index = KL_MAX(read->index, index);
        }
    }
}

/* Completes the read if it is ready or has failed, by posting its task or responding to the follower. Returns true if
 * the read can be freed. */
static bool finish(struct kl__reads *r, struct kl__read *read, const struct kl__reads_view *v) {
    bool timed_out = v->now_ms - read->arrived_ms >= r->timeout_ms;
    bool fails = timed_out || (read->for_leader && !v->is_leader);

    /* A follower needs only the index. It is not notified of a failure, because it repeats its request. */
    if (read->from) {
        if (read->index) {
            r->ops->send_index(r->ctx, read->from, read->ticket, read->index);
        }
        return read->index || fails;
    }

    /* A follower with a full disk may be unable to store the entries that it lacks, so it does not wait for them. */
    bool ok = read->index && read->index <= v->applied;
    if (!ok && !fails && !(read->index && v->is_full)) {
        return false;
    }

    /* The barrier proves freshness as of its arrival, and not as of now. */
    if (ok && read->arrived_ms > r->caught_up_ms) {
        r->caught_up_ms = read->arrived_ms;
    }
    if (read->then) {
        kl_histogram_ns(&r->took_ns, kl_clock_mono_ns() - read->arrived_ns);
        *read->ret_ok = ok;
        r->ops->post(read->loop, read->then);
    }
    return true;
}

/* On the leader, assigns the read index if leadership is confirmed, and otherwise starts a heartbeat round. Returns
 * true if the round must wait for the previous one, which it does for at most a millisecond. */
static bool confirm_leadership(struct kl__reads *r, struct kl__read *read, const struct kl__reads_view *v) {
    if (read->stamp == 0) {
        read->stamp = v->last_stamp + 1;
    }

    /* Either condition proves that no later leader had committed anything when the read arrived. */
    if (v->now_ms < v->lease_ms || v->quorum_stamp >= read->stamp) {
        read->index = v->commit_index;
        return false;
    }

    /* One round serves all reads that arrived before it. */
    if (r->round_stamp >= read->stamp) {
        return false;
    }
    if (v->quorum_stamp < r->round_stamp && r->round_ms == v->now_ms) {
        return true;
    }
    r->round_ms = v->now_ms;
    r->round_stamp = v->last_stamp + 1;
    r->ops->send_heartbeats(r->ctx);
    return false;
}

/* On a follower, requests the read index for all waiting reads. Only one request is in flight at a time. */
static void request_read_index(struct kl__reads *r, const struct kl__reads_view *v) {
    bool in_flight = r->acked_ticket < r->ticket && r->leader == v->leader && v->now_ms - r->requested_ms < RETRY_MS;
    if (in_flight || v->leader == 0) {
        return;
    }

    /* Derive the request id from the time since boot, so that it exceeds the ids used before a process restart. */
    r->ticket = KL_MAX(r->ticket + 1, (uint64_t)v->now_ms << 16);
    r->leader = v->leader;
    r->requested_ms = v->now_ms;
    for (struct kl__read *read = r->first; read; read = read->next) {
        if (!read->from && !read->index) {
            read->ticket = r->ticket;
        }
    }
    r->ops->request_index(r->ctx, v->leader, r->ticket);
}

bool kl__reads_advance(struct kl__reads *r, const struct kl__reads_view *v) {
    bool unknown = false, soon = false;
    for (struct kl__read **at = &r->first; *at;) {
        struct kl__read *read = *at;
        if (!read->index && v->is_leader) {
            soon = confirm_leadership(r, read, v) || soon;
        }
        if (finish(r, read, v)) {
            *at = read->next;
            free(read);
        } else {
            unknown = unknown || (!read->index && !read->from);
            at = &read->next;
        }
        r->end = at;
    }

    /* This includes reads that arrived while this node was still the leader. */
    if (unknown && !v->is_leader) {
        request_read_index(r, v);
    }
    return soon;
}

bool kl__reads_pending(const struct kl__reads *r) { return r->first != NULL; }

void kl__reads_fail_all(struct kl__reads *r) {
    while (r->first) {
        struct kl__read *read = r->first;
        r->first = read->next;
        if (read->then) {
            *read->ret_ok = false;
            r->ops->post(read->loop, read->then);
        }
        free(read);
    }
    r->end = &r->first;
}
