/* Handling of disks that stop completing writes. Nodes report disk_stall_ms, for which their log has been waiting.
 *
 * A node is sidelined if its disk stays slow while the other voters with responsive disks form a quorum. It then yields
 * leadership (preference.c), accepts no entries and is not ready, until its disk responds or that quorum is lost. If
 * all disks stall, no node is sidelined, because an election could not help.
 *
 * These decisions affect only availability. The core still counts an entry or sends a vote only once it is on disk.
 *
 * Runs on the cluster thread, unless api.h states otherwise. */
#include "raft/members.h"
#include "raft/node.h"

/* How long a disk must be the exception. If all disks stall together, an idle node reports that up to one probe
 * interval later than a busy one, and the disks do not recover at the same instant either. */
#define SLOW_ALONE_MS 2500

/* Returns true if a quorum can commit although this node's disk is slow. A peer may reach voters that this node does
 * not. It stops counting this node with the report of the slow disk, long before SLOW_ALONE_MS have passed. */
static bool others_can_commit(const struct kl_raft *c) {
    const struct kl_raft_state *s = &c->published.state;
    for (const struct kl_raft_member *m = s->members + 1; m < s->members + s->n_members; m++) {
        if (m->is_voter && kl_raft_is_responsive(m) && c->peers.reaches_disk_quorum[m->slot - 1]) {
            return true;
        }
    }
    return kl__reaches_disk_quorum(s);
}

void kl__node_check_disk_stall(struct kl_raft *c, int64_t now_ms) {
    struct kl__node_disk *d = &c->disk;
    bool is_slow = c->published.state.members[0].report.disk_stall_ms >= KL_RAFT_DISK_SLOW_MS;
    if (!is_slow || !others_can_commit(c)) {
        d->slow_alone_ms = 0;
    } else if (d->slow_alone_ms == 0) {
        d->slow_alone_ms = now_ms;
    }

    bool is_sidelined = d->slow_alone_ms != 0 && now_ms - d->slow_alone_ms >= SLOW_ALONE_MS;
    if (is_slow == d->is_slow && is_sidelined == d->is_sidelined) {
        return;
    }
    bool was_sidelined = atomic_exchange(&d->is_sidelined, is_sidelined);
    d->is_slow = is_slow;
    c->peers.reported_ms = 0;
    kl__node_publish_state(c);

    /* This comes last, because the server's log may be on the same disk. */
    if (is_sidelined) {
        kl_log_error("cluster", "the disk is not responding: the other nodes continue without this one");
    } else if (was_sidelined && !is_slow) {
        kl_log_warn("cluster", "the disk is responding again");
    }
}

/* The wait blocks the cluster thread, and only saves a tick, so it is skipped if the disk is known to be slow. */
int64_t kl__node_vote_wait_ms(const struct kl_raft *c) {
    int64_t limit_ms = KL_MAX(2 * c->config.election_ms, KL_RAFT_DISK_SLOW_MS);
    bool is_known_slow = c->disk.is_sidelined || kl__raft_log_slow_sync_ms(c->log) > 0;
    return is_known_slow ? 0 : KL_MAX(limit_ms - kl__raft_log_stall_ms(c->log), 0);
}

bool kl_raft_is_sidelined(const struct kl_raft *c) { return c->disk.is_sidelined; }
