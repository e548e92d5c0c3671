/* Handling of full disks. Nodes report their free space level to each other, and the level of the quorum determines
 * what can be written.
 *
 *     this node   quorum         effect
 *     low         ample          the node yields leadership (preference.c)
 *     none        ample or low   the node accepts no entries, but handles heartbeats and votes; it catches up later
 *     any         low            the engine rejects commands that add data
 *     any         none           the engine rejects all commands; nodes write entries into the reserve of their logs,
 *                                so that a new leader can commit its barrier and reads continue
 *
 * Runs on the cluster thread, unless api.h states otherwise. */
#include "raft/members.h"
#include "raft/node.h"

/* Returns the best free space level that a quorum of responsive voters has. If there is no responsive quorum, returns
 * KL_SPACE_AMPLE, because disk space is not the cause. */
static enum kl_disk_space quorum_space(const struct kl_raft_state *s) {
    /* with[r] counts the responsive voters whose free space level is r or better */
    size_t voters = 0, responsive = 0, with[KL_SPACE_NONE] = {0};
    for (size_t i = 0; i < s->n_members; i++) {
        const struct kl_raft_member *m = &s->members[i];
        bool counts = m->is_voter && kl_raft_is_responsive(m);
        voters += m->is_voter;
        responsive += counts;
        with[KL_SPACE_AMPLE] += counts && m->report.room <= KL_SPACE_AMPLE;
        with[KL_SPACE_LOW] += counts && m->report.room <= KL_SPACE_LOW;
    }
    size_t needed = voters / 2 + 1;
    if (responsive < needed || with[KL_SPACE_AMPLE] >= needed) {
        return KL_SPACE_AMPLE;
    }
    return with[KL_SPACE_LOW] >= needed ? KL_SPACE_LOW : KL_SPACE_NONE;
}

static void set_local_space(struct kl_raft *c, enum kl_disk_space space) {
    static const char *const texts[] = {[KL_SPACE_AMPLE] = "disk space is available again",
        [KL_SPACE_LOW] = "the disk is nearly full: this node avoids leadership",
        [KL_SPACE_NONE] = "the disk is full: this node accepts no changes until space is available"};
    if (space != c->disk.space) {
        kl_log_warn("cluster", "%s", texts[space]);
        c->disk.space = space;
        c->peers.reported_ms = 0;
        kl__node_publish_state(c);
    }
}

void kl__node_check_disk_space(struct kl_raft *c) {
    enum kl_disk_space log = kl__raft_log_disk_space(c->log);
    enum kl_disk_space own = KL_SPACE_AMPLE;
    if (log != KL_SPACE_AMPLE) {
        own = KL_SPACE_NONE;
    } else if (c->ops->disk_space) {
        own = c->ops->disk_space(c->ctx);
    }
    set_local_space(c, own);
    enum kl_disk_space majority = quorum_space(&c->published.state),
                       before = atomic_exchange(&c->disk.quorum_space, majority);
    if (majority != KL_SPACE_AMPLE && before == KL_SPACE_AMPLE) {
        kl_log_error(
            "cluster", "too few nodes have free disk space for a quorum: writes are rejected until space is available");
    } else if (majority == KL_SPACE_AMPLE && before != KL_SPACE_AMPLE) {
        kl_log_warn("cluster", "a quorum has free disk space again: writes are accepted");
    }
    c->disk.falls_behind = c->disk.space == KL_SPACE_NONE && majority != KL_SPACE_NONE;
    if (c->core) {
        kl__core_set_full(c->core, c->disk.falls_behind || log == KL_SPACE_NONE || c->disk.is_sidelined);
    }
}

enum kl_disk_space kl_raft_disk_space(const struct kl_raft *c) { return c->disk.quorum_space; }

bool kl_raft_falls_behind(const struct kl_raft *c) { return c->disk.falls_behind; }

enum kl_rc kl_raft_check_disk_space(struct kl_raft *c, enum kl_disk_space needed, struct kl_err *err) {
    struct kl_raft_state s;
    struct kl_buf nodes = {0};
    if (kl_raft_disk_space(c) <= needed) {
        return KL_OK;
    }
    kl_raft_state(c, &s);
    for (size_t i = 0; i < s.n_members; i++) {
        if (s.members[i].report.room > KL_SPACE_AMPLE) {
            kl_buf_printf(&nodes, "%s%u", nodes.len ? ", " : "", s.members[i].node);
        }
    }
    kl_fail(err, KL_E_DISK_FULL, "a quorum must store each write, but the disk is full on these nodes: %.*s",
        KL_FMT(kl_buf_view(&nodes)));
    kl_err_hint(
        err, "Nothing was written. Free disk space on these nodes, for example with DROP TABLE, and try again.");
    kl_buf_deinit(&nodes);
    return KL_E_DISK_FULL;
}
