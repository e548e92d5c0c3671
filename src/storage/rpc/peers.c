/* Status of and requests to the other cluster members. See peers.h. */
#include "storage/rpc/peers.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/replicate.h"

#include <stdlib.h>
#include <time.h>

#define POLL_MS 10
#define CURRENT_MS 5000

/* ---- member status ---- */

/* A member with a slow disk still sends heartbeats, so its silence is only the last criterion. */
static int compare_responsiveness(const void *left, const void *right) {
    const struct kl__peer *x = left, *y = right;
    if (x->present != y->present) {
        return x->present ? -1 : 1;
    }
    if (x->timed_out_ns != y->timed_out_ns) {
        return x->timed_out_ns < y->timed_out_ns ? -1 : 1;
    }

    uint64_t a = (uint64_t)x->silent_ms, b = (uint64_t)y->silent_ms;
    /* The comparison is unsigned, so a member that has never sent a message (-1) sorts last. */
    return (a > b) - (a < b);
}

void kl__peers_status(struct kl_engine *e, struct kl__peers *ret) {
    struct kl_raft_state s;
    size_t voters = 1;
    kl_raft_state(e->cluster, &s);
    *ret = (struct kl__peers){.all_present = s.n_members > 0};
    for (size_t i = 1; i < s.n_members && ret->n < KL_LEN(ret->list); i++) {
        const struct kl_raft_member *m = &s.members[i];
        bool present = strcmp(kl_raft_status(&s, m), "offline") != 0 && kl_raft_progress(&s, m) < 0;
        uint64_t bit = KL__SELF_BIT << m->slot;
        ret->list[ret->n++] = (struct kl__peer){m->node, bit, m->is_voter, m->reachable, present, m->silent_ms,
            m->report.is_sidelined > 0, e->replication.peer_pools->timed_out_ns[m->slot]};
        ret->present |= present ? bit : 0;
        ret->all_present = ret->all_present && present;
        voters += m->is_voter;
    }
    ret->majority = voters / 2 + 1;
    qsort(ret->list, ret->n, sizeof(*ret->list), compare_responsiveness);
}

enum kl_rc kl__peer_call(struct kl_engine *e, const struct kl__peer *m, const char *name, struct kl_slice text,
    struct kl_deadline until, struct kl_err *err) {
    KL_ASSERT(until.deadline_ns != 0);
    until.cancelled = until.cancelled != NULL ? until.cancelled : &e->stopping;
    struct kl_buf response = {0};
    enum kl_rc rc =
        kl_peer_call(e->cluster, &(struct kl_peer_request){m->node, name, text, &until, NULL}, &response, err);
    if (rc == KL_E_TIMEOUT) {
        e->replication.peer_pools->timed_out_ns[__builtin_ctzll(m->bit)] = kl_clock_mono_ns();
    }
    kl_buf_deinit(&response);
    return rc;
}

/* ---- waiting for the store to catch up ---- */

bool kl__poll_again(const struct kl_engine *e, int64_t deadline_ns) {
    if (e->stopping || kl_clock_mono_ns() >= deadline_ns) {
        return false;
    }
    kl_pool_wait_begin();
    nanosleep(&(struct timespec){.tv_nsec = POLL_MS * 1000000}, NULL);
    kl_pool_wait_end();
    return true;
}

uint64_t kl__stored_index(struct kl_engine *e) {
    struct kl_position at;
    struct kl_err ignored;
    return kl_commit_log_applied(e->options.store, &at, &ignored) == KL_OK ? at.index : 0;
}

enum kl_rc kl__wait_stored(struct kl_engine *e, uint64_t index, int64_t timeout_ms, struct kl_err *err) {
    int64_t deadline_ns = kl__deadline_in(timeout_ms);
    while (kl__stored_index(e) < index) {
        if (!kl__poll_again(e, deadline_ns)) {
            return kl_fail(err, KL_E_TIMEOUT, "node %u has not caught up yet", e->options.server_info.node_id);
        }
    }
    return KL_OK;
}

/* Responds with the index of the last log entry that changed the store, as u64 le. Fails unless this node is the
 * leader. */
static enum kl_rc serve_stored_index(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    (void)from, (void)rest, (void)request;
    KL_TRY(kl__wait_until_current(e, true, err));
    kl_buf_le64(response, kl__stored_index(e));
    return KL_OK;
}

void kl__peers_serve(struct kl_engine *e) {
    kl_peer_serve(e->cluster, &(struct kl_peer_source){.kind = "stored", .handle = serve_stored_index, .ctx = e});
}

enum kl_rc kl__wait_current(struct kl_engine *e, struct kl_err *err) {
    const struct kl_deadline until = {kl__deadline_in(CURRENT_MS), &e->stopping};
    struct kl_raft_state s;
    struct kl_buf response = {0};
    struct kl_reader r;
    if (!e->follows) {
        return kl__wait_until_current(e, true, err);
    }
    kl_raft_state(e->cluster, &s);
    const struct kl_peer_request q = {.node = s.leader, .name = "stored/", .until = &until};
    enum kl_rc rc = kl_peer_call(e->cluster, &q, &response, err);
    kl_reader_init(&r, kl_buf_view(&response));
    uint64_t index = kl_read_le64(&r);
    kl_buf_deinit(&response);
    KL_TRY(rc);
    if (r.failed) {
        return kl_fail(err, KL_E_IO, "malformed response from the leader");
    }
    /* The index is 0 if the leader has data from a standalone server but no log entry yet. An empty store does not have
     * that data, so wait for at least the first entry. */
    return kl__wait_stored(e, KL_MAX(index, (uint64_t)1), CURRENT_MS, err);
}
