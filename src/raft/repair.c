/* The node appends entries and votes as usual, but discards the committed entries, and never compacts its log. It
 * reports an unusable store, so snapshot_transfer.c downloads another one. */
#include "raft/repair.h"
#include "raft/members.h"
#include "raft/node.h"

#include <unistd.h>

#define POLL_MS 50
#define ALONE_MS 10000 /* time without an intact node after which the repair fails */

struct repair {
    const struct kl_raft_options *options;
    atomic_bool has_snapshot, has_failed;
    struct kl_err failure; /* set by the cluster thread before has_failed */
};

static void discard_entries(void *ctx, struct kl_raft_entry *const *entries, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_raft_entry_unref(entries[i]);
    }
}

static void ignore_role(void *ctx, bool is_leader, uint64_t term) {}
static enum kl_store_state report_unusable(void *ctx) { return KL_STORE_UNUSABLE; }
static void on_snapshot_received(void *ctx) { ((struct repair *)ctx)->has_snapshot = true; }

static void on_failed(void *ctx, const struct kl_err *err) {
    struct repair *r = ctx;
    r->failure = *err;
    r->has_failed = true;
}

static enum kl_rc verify_checkpoint(void *ctx, const char *path, const _Atomic bool *cancelled, struct kl_err *err) {
    const struct kl_raft_options *o = ((struct repair *)ctx)->options;
    return o->ops->verify_checkpoint(o->ctx, path, cancelled, err);
}

/* Reads the position of the log's base, which takes the place of the store's position. */
static enum kl_rc read_base(const struct kl_raft_options *o, struct kl_position *ret, struct kl_err *err) {
    const struct kl__raft_log_options options = {.dir = o->dir, .master_key = o->master_key};
    struct kl__raft_log_state state;
    struct kl__raft_log *log;
    KL_TRY(kl__raft_log_open(&options, &state, &log, err));
    *ret = state.base.at;
    kl_buf_deinit(&state.base.members);
    kl__raft_log_close(log);
    return KL_OK;
}

static bool has_intact_peer(struct kl_raft *c) {
    struct kl_raft_state s;
    kl_raft_state(c, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        const struct kl_raft_member *m = &s.members[i];
        if (kl_raft_is_responsive(m) && m->report.store_state == KL_STORE_INTACT && m->report.transfer_percent < 0) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_raft_repair(const struct kl_raft_options *o, bool (*is_stopping)(void), struct kl_err *err) {
    static const struct kl_raft_ops ops = {.committed = discard_entries,
        .role = ignore_role,
        .failed = on_failed,
        .store_state = report_unusable,
        .snapshot_received = on_snapshot_received,
        .verify_checkpoint = verify_checkpoint};
    struct repair r = {.options = o};
    struct kl_raft_options storeless = *o;
    storeless.ops = &ops;
    storeless.ctx = &r;
    KL_TRY(read_base(o, &storeless.applied, err));
    struct kl_raft *c;
    KL_TRY(kl_raft_open(&storeless, &c, err));

    int64_t seen_ms = kl__now_ms();
    while (!r.has_snapshot && !r.has_failed && !is_stopping() && kl__now_ms() - seen_ms < ALONE_MS) {
        usleep(POLL_MS * 1000);
        seen_ms = has_intact_peer(c) ? kl__now_ms() : seen_ms;
    }
    kl_raft_free(c);

    if (r.has_snapshot) {
        return KL_OK;
    }
    if (r.has_failed) {
        return kl_fail(err, KL_E_IO, "%s", r.failure.msg);
    }
    return is_stopping() ? kl_fail(err, KL_E_CANCELLED, "the server is stopping")
                         : kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "no node with an intact store is reachable");
}
