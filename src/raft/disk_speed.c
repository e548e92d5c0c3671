/* Handling of disks that complete every write, but slowly. Each node reports two measurements of its log:
 *
 *     longest_sync_ms   rises with the first slow sync, and falls after several fast ones
 *     slow_sync_ms      rises after seconds without a fast sync, and falls to 0 with the first fast one
 *
 * The first one extends the timeouts of candidates and leaders, where an overestimate costs little. A leader yields
 * (preference.c) only if its slow_sync_ms is several times a follower's longest_sync_ms. Therefore, neither a few slow
 * syncs nor disks that slow down together move the leadership.
 *
 * A slow follower is outpaced, and so not ready, from its first lag behind a quorum of fast disks. Catching up does not
 * end that state, because the follower would lag again with the next commit.
 *
 * These decisions affect only availability. The lease and a follower's refusal to vote do not depend on them.
 *
 * Runs on the cluster thread. */
#include "raft/members.h"
#include "raft/node.h"

#define FASTER_FACTOR 4       /* how many times faster than a slow leader's disk its successor's must be */
#define OUTPACED_HOLD_MS 5000 /* how long a node stays outpaced after the cause, so that its readiness does not flap */

/* Returns a pessimistic estimate of the node's next sync, including the one in progress, or -1 without a report. */
static int64_t expected_sync_ms(const struct kl_raft_member *m) {
    return KL_MAX(m->report.longest_sync_ms, m->report.disk_stall_ms);
}

/* Returns the sync time of the fastest quorum of responsive voters that includes this node. Returns 0 if there is no
 * such quorum, because waiting for a disk would not help. */
static int64_t quorum_sync_ms(const struct kl_raft_state *s) {
    int64_t least_ms = INT64_MAX;
    for (size_t i = 0; i < s->n_members; i++) {
        int64_t sync_ms = KL_MAX(expected_sync_ms(&s->members[i]), expected_sync_ms(&s->members[0]));
        size_t voters = 0, able = 0;
        for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
            voters += m->is_voter;
            able += m->is_voter && kl_raft_is_responsive(m) && expected_sync_ms(m) <= sync_ms;
        }
        if (able > voters / 2) {
            least_ms = KL_MIN(least_ms, sync_ms);
        }
    }
    return least_ms == INT64_MAX ? 0 : least_ms;
}

/* Returns true if this node is a follower with a slow disk, and the voters with fast disks form a quorum. */
static bool is_slower_than_quorum(const struct kl_raft_state *s) {
    size_t voters = 0, fast = 0;
    for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        voters += m->is_voter;
        fast += m->is_voter && kl_raft_is_responsive(m) && !m->has_slow_disk && m->report.slow_sync_ms == 0;
    }
    return s->role != KL_ROLE_LEADER && s->members[0].report.slow_sync_ms > 0 && fast > voters / 2;
}

static bool lags_behind_leader(const struct kl_raft_state *s) {
    const struct kl_raft_member *leader = kl_raft_find(s, s->leader);
    const struct kl_raft_report *own = &s->members[0].report;
    return leader != NULL && (own->lag_entries > 0 || leader->report.applied_index > own->applied_index);
}

static void check_outpaced(struct kl_raft *c, int64_t now_ms) {
    const struct kl_raft_state *s = &c->published.state;
    struct kl__node_disk *d = &c->disk;
    if (is_slower_than_quorum(s) && (d->is_outpaced || lags_behind_leader(s))) {
        d->outpaced_ms = now_ms;
        d->is_outpaced = true;
    } else if (s->role == KL_ROLE_LEADER || now_ms - d->outpaced_ms >= OUTPACED_HOLD_MS) {
        d->is_outpaced = false;
    }
}

bool kl_raft_is_outpaced(const struct kl_raft *c) { return c->disk.is_outpaced; }

void kl__node_check_disk_speed(struct kl_raft *c, int64_t now_ms) {
    if (c->core == NULL || c->halted) {
        return;
    }
    kl__core_set_sync_ms(c->core, quorum_sync_ms(&c->published.state));
    check_outpaced(c, now_ms);
    if (kl__raft_log_has_vote(c->log)) {
        kl__core_vote_persisted(c->core, now_ms);
    }
}

/* A node with a slow disk also marks those that are not much faster, so that it does not yield to them. */
void kl__mark_slow_disks(struct kl_raft_state *s) {
    int64_t own_ms = s->members[0].report.slow_sync_ms;
    for (struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        m->has_slow_disk = own_ms > 0 ? expected_sync_ms(m) > own_ms / FASTER_FACTOR : m->report.slow_sync_ms > 0;
    }
}
