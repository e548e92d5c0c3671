/* Sends committed notifications (channels.h) to the leaders of the other Raft groups, because a listener may be
 * connected to any node. One thread sends them in commit order. A group that is offline misses them. */
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"

#include <stdlib.h>

#define TIMEOUT_MS 1000
#define QUEUED_BYTES ((size_t)64 << 20)

struct broadcast {
    struct kl_task task;
    struct kl_engine *engine;
    size_t len;
    char batches[];
};

static _Atomic size_t queued_bytes;

/* Sends the batches to each other group that is online, and frees them. */
static void send_to_groups(struct kl_task *t) {
    struct broadcast *b = KL_CONTAINER_OF(t, struct broadcast, task);
    struct kl__group_request q = {.name = "notify/", .body = kl_slice(b->batches, b->len), .timeout_ms = TIMEOUT_MS};
    struct kl_buf response = {0};
    for (; q.group < KL_RAFT_GROUPS_MAX; q.group++) {
        if (q.group == kl__own_group(b->engine) || !kl__group_is_active(b->engine, q.group)) {
            continue;
        }
        struct kl__group_status status;
        struct kl_err err;
        kl__group_status(b->engine, q.group, &status);
        if (kl__group_is_online(&status) && kl__request_from_group(b->engine, &q, &response, &err) != KL_OK) {
            kl_log_warn("groups", "could not send notifications: %s", err.msg);
        }
    }
    kl_buf_deinit(&response);
    queued_bytes -= b->len;
    free(b);
}

void kl__notify_groups(struct kl_engine *e, struct kl_slice batches) {
    struct broadcast *b = kl_xmalloc(sizeof(*b) + batches.len);
    *b = (struct broadcast){.task.run = send_to_groups, .engine = e, .len = batches.len};
    memcpy(b->batches, batches.ptr, batches.len);
    if (atomic_fetch_add(&queued_bytes, b->len) + b->len > QUEUED_BYTES ||
        kl_pool_post(e->replication.peer_pools->notifications, &b->task) != KL_OK) {
        kl_log_warn("groups", "dropped notifications, because too many are waiting for other groups");
        queued_bytes -= b->len;
        free(b);
    }
}
