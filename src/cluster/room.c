/* Handling of full disks. Nodes report their free space level to each other, and the level of the quorum determines
 * what can be written.
 *
 *     this node   quorum         effect
 *     low         ample          the node yields leadership (fitness.c)
 *     none        ample or low   the node accepts no entries, but handles heartbeats and votes; it catches up later
 *     any         low            the engine rejects commands that add data
 *     any         none           the engine rejects all commands; nodes write entries into the reserve of their logs,
 *                                so that a new leader can commit its barrier and reads continue
 *
 * Runs on the cluster thread, unless cluster.h states otherwise. */
#include "cluster/members.h"
#include "cluster/node.h"

/* Returns the best free space level that a quorum of responsive voters has. If there is no responsive quorum, returns
 * KL_SPACE_AMPLE, because disk space is not the cause. */
static enum kl_room room_of_majority(const struct kl_cluster_state *s) {
    /* with[r] counts the responsive voters with level r or better */
    size_t voters = 0, heard = 0, with[KL_ROOM_NONE] = {0};
    for (size_t i = 0; i < s->n_members; i++) {
        const struct kl_cluster_member *m = &s->members[i];
        bool counts = m->votes && kl_cluster_is_heard(m);
        voters += m->votes;
        heard += counts;
        with[KL_ROOM_AMPLE] += counts && m->report.room <= KL_ROOM_AMPLE;
        with[KL_ROOM_LOW] += counts && m->report.room <= KL_ROOM_LOW;
    }
    size_t needed = voters / 2 + 1;
    if (heard < needed || with[KL_ROOM_AMPLE] >= needed) {
        return KL_ROOM_AMPLE;
    }
    return with[KL_ROOM_LOW] >= needed ? KL_ROOM_LOW : KL_ROOM_NONE;
}

static void note_own_room(struct kl_cluster *c, enum kl_room room) {
    static const char *const texts[] = {[KL_ROOM_AMPLE] = "disk space is available again",
        [KL_ROOM_LOW] = "the disk is nearly full: this node avoids leadership",
        [KL_ROOM_NONE] = "the disk is full: this node accepts no changes until space is available"};
    if (room != c->room) {
        kl_log_warn("cluster", "%s", texts[room]);
        c->room = room;
        c->reported_ms = 0;
        kl__node_describe(c);
    }
}

void kl__node_look_at_room(struct kl_cluster *c) {
    enum kl_room log = kl__raft_log_room(c->log);
    enum kl_room own = KL_ROOM_AMPLE;
    if (log != KL_ROOM_AMPLE) {
        own = KL_ROOM_NONE;
    } else if (c->ops->room) {
        own = c->ops->room(c->ctx);
    }
    note_own_room(c, own);
    enum kl_room majority = room_of_majority(&c->state), before = atomic_exchange(&c->majority_room, majority);
    if (majority != KL_ROOM_AMPLE && before == KL_ROOM_AMPLE) {
        kl_log_error(
            "cluster", "too few nodes have free disk space for a quorum: writes are rejected until space is available");
    } else if (majority == KL_ROOM_AMPLE && before != KL_ROOM_AMPLE) {
        kl_log_warn("cluster", "a quorum has free disk space again: writes are accepted");
    }
    c->vote_waits = c->vote_waits && log == KL_ROOM_NONE;
    c->falls_behind = c->room == KL_ROOM_NONE && majority != KL_ROOM_NONE;
    if (c->core) {
        kl__core_set_full(c->core, c->falls_behind || log == KL_ROOM_NONE);
    }
}

enum kl_room kl_cluster_room(const struct kl_cluster *c) { return c->majority_room; }

bool kl_cluster_falls_behind(const struct kl_cluster *c) { return c->falls_behind; }

enum kl_rc kl_cluster_check_room(struct kl_cluster *c, enum kl_room needed, struct kl_err *err) {
    struct kl_cluster_state s;
    struct kl_buf nodes = {0};
    if (kl_cluster_room(c) <= needed) {
        return KL_OK;
    }
    kl_cluster_state(c, &s);
    for (size_t i = 0; i < s.n_members; i++) {
        if (s.members[i].report.room > KL_ROOM_AMPLE) {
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
