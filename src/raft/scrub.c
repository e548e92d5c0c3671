/* Physically removes log entries from the disk, for the erasure of a user.
 *
 * The log switches to a new segment, and compaction.c discards the older segments as soon as no member needs them. They
 * are then deleted instead of recycled. Checkpoints contain the same data: this file deletes those created for other
 * nodes, and snapshot_transfer.c deletes a downloaded one once log entries arrive.
 *
 * Runs on any thread that may block. */
#include "raft/snapshot_transfer.h"

#include <stdlib.h>
#include <unistd.h>

#define POLL_MS 20

struct kl_keyset *kl_raft_keys(const struct kl_raft *c) {
    return kl__raft_log_keys(c->log);
}

void kl_raft_scrub_begin(struct kl_raft *c, uint64_t index) { kl__raft_log_seal(c->log, index); }

static bool has_checkpoint(const struct kl_raft *c) {
    static const char *const dirs[] = {"in", "out", "old"};
    bool has = false;
    for (size_t i = 0; i < KL_LEN(dirs); i++) {
        kl_autofree char *path = kl_xprintf("%s/%s", c->config.dir, dirs[i]);
        has = has || kl_path_exists(path);
    }
    return has;
}

enum kl_rc kl_raft_scrub(struct kl_raft *c, uint64_t index, const struct kl_deadline *until, struct kl_err *err) {
    /* Repeat the caller's kl_raft_scrub_begin, because the server may have restarted since that call. */
    kl_raft_scrub_begin(c, index);
    kl__checkpoints_clear(c->checkpoints);
    while (kl__raft_log_scrubbed(c->log) < index || has_checkpoint(c)) {
        enum kl_rc rc = kl_deadline_status(until);
        if (rc != KL_OK) {
            return kl_fail(err, rc, "timed out or was canceled while removing the %s in \"%s\"",
                has_checkpoint(c) ? "checkpoints" : "old log segments", c->config.dir);
        }
        usleep(POLL_MS * 1000);
    }
    return KL_OK;
}
