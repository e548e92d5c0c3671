/* Requests to the leader and to other nodes. See peer_requests.h. */
#include "storage/rpc/peer_requests.h"
#include "raft/members.h"
#include "storage/rpc/group_notifications.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define MS INT64_C(1000000)
#define LEADER_MS 3000 /* timeout for one attempt, because a frozen leader never responds */
#define OTHER_MS 1000
#define RETRY_MS 50
#define STOP_MS 1000

struct kl__peer_pools *kl__peer_pools_new(int64_t leader_ms) {
    struct kl__peer_pools *p = kl_xcalloc(1, sizeof(*p));
    p->leader_ms = leader_ms;
    p->notifications = kl_pool_new(&(struct kl_pool_options){.name = "notes", .threads = 1, .capacity = 16384});
    p->groups = kl_pool_new(
        &(struct kl_pool_options){.name = "groups", .threads = 1, .spare = 16, .capacity = KL_RAFT_GROUPS_MAX});
    p->group_queues = kl__group_queues_new();
    p->topics = kl_pool_new(&(struct kl_pool_options){.name = "consumers", .threads = 8, .capacity = 16384});
    p->lists = kl_pool_new(&(struct kl_pool_options){.name = "lists", .threads = 2, .capacity = 64});
    p->calls = kl_pool_new(&(struct kl_pool_options){.name = "calls", .threads = 8, .capacity = 16384});
    p->uploads = kl_pool_new(
        &(struct kl_pool_options){.name = "uploads", .threads = 2, .spare = 32, .share = 4, .capacity = 16384});
    return p;
}

void kl__peer_pools_stop(struct kl__peer_pools *p) {
    if (p != NULL) {
        p->end_ns = kl_clock_mono_ns() + STOP_MS * MS;
        kl_pool_stop(p->uploads);
        kl_pool_stop(p->calls);
        kl_pool_stop(p->lists);
        kl_pool_stop(p->topics);
        kl_pool_stop(p->notifications);
        kl_pool_stop(p->groups);
    }
}

void kl__peer_pools_free(struct kl__peer_pools *p) {
    if (p != NULL) {
        kl_pool_free(p->uploads);
        kl_pool_free(p->calls);
        kl_pool_free(p->lists);
        kl_pool_free(p->topics);
        kl_pool_free(p->notifications);
        kl_pool_free(p->groups);
        kl__group_queues_free(p->group_queues);
        free(p);
    }
}

static int64_t limit_deadline(const struct kl__peer_pools *p, int64_t deadline_ns) {
    int64_t end_ns = p->end_ns;
    return end_ns != 0 ? KL_MIN(end_ns, deadline_ns) : deadline_ns;
}

/* Sends the request q to another node's handler `kind`, with a timeout of `ms`. Fills in the name and the deadline of
 * q. */
static enum kl_rc send_request(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_peer_request q,
    int64_t ms, struct kl_buf *response, struct kl_err *err) {
    char name[64];
    const struct kl_deadline until = {
        .deadline_ns = limit_deadline(e->replication.peer_pools, kl_clock_mono_ns() + ms * MS)};
    snprintf(name, sizeof(name), "%s/", kind->kind);
    q.name = name;
    q.until = &until;
    KL_TRY(kl_deadline_check(&until, err));
    return kl_peer_call(e->cluster, &q, response, err);
}

/* ---- requests to the leader ---- */

static enum kl_rc try_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *response, struct kl_err *err) {
    struct kl_raft_state s;
    kl_raft_state(e->cluster, &s);
    kl_buf_clear(response);
    if (!e->follows) {
        return kind->handle(e, s.members[0].node, "", text, response, err);
    }
    if (s.leader == 0 || s.leader == s.members[0].node) {
        return KL_E_NOT_LEADER;
    }
    return send_request(e, kind, (struct kl_peer_request){.node = s.leader, .body = text}, LEADER_MS, response, err);
}

static bool should_retry(enum kl_rc rc) {
    return rc == KL_E_NOT_LEADER || rc == KL_E_COMMIT_UNKNOWN || rc == KL_E_IO || rc == KL_E_TIMEOUT ||
           rc == KL_E_SHUTTING_DOWN;
}

static enum kl_rc request_leader_until(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    int64_t deadline_ns, struct kl_buf *response, struct kl_err *err) {
    while (kl_clock_mono_ns() < limit_deadline(e->replication.peer_pools, deadline_ns)) {
        enum kl_rc rc = try_leader(e, kind, text, response, err);
        if (!should_retry(rc)) {
            return rc;
        }
        kl_pool_wait_begin();
        usleep(RETRY_MS * 1000);
        kl_pool_wait_end();
    }
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the cluster has no reachable leader; try again");
}

enum kl_rc kl__request_from_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *response, struct kl_err *err) {
    return request_leader_until(
        e, kind, text, kl_clock_mono_ns() + e->replication.peer_pools->leader_ms * MS, response, err);
}

struct notification {
    struct kl_task task;
    struct kl_engine *engine;
    const struct kl_peer_source *kind;
    int64_t deadline_ns;
    char *failure_message; /* logged if the request fails; may be NULL */
    size_t len;
    char text[];
};

static void end_notification(struct notification *n, const char *problem) {
    if (problem != NULL && n->failure_message != NULL) {
        kl_log_warn(n->kind->kind, "%s: %s", n->failure_message, problem);
    }
    free(n->failure_message);
    free(n);
}

static void run_notification(struct kl_task *t) {
    struct notification *n = KL_CONTAINER_OF(t, struct notification, task);
    struct kl_buf response = {0};
    struct kl_err err = {0};
    enum kl_rc rc =
        request_leader_until(n->engine, n->kind, kl_slice(n->text, n->len), n->deadline_ns, &response, &err);
    kl_buf_deinit(&response);
    end_notification(n, rc == KL_OK ? NULL : err.msg);
}

/* Notifications to the leader are not urgent, so they wait longer for a leader to be elected than client requests
 * do. */
void kl__notify_leader(
    struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text, const char *failure_message) {
    struct notification *n = kl_xmalloc(sizeof(*n) + text.len);
    *n = (struct notification){.task.run = run_notification,
        .engine = e,
        .kind = kind,
        .failure_message = failure_message ? kl_xstrdup(failure_message) : NULL,
        .len = text.len};
    memcpy(n->text, text.ptr, text.len);
    n->deadline_ns =
        e->replication.peer_pools != NULL ? kl_clock_mono_ns() + 12 * e->replication.peer_pools->leader_ms * MS : 0;
    if (e->replication.peer_pools == NULL ||
        kl_pool_post(e->replication.peer_pools->notifications, &n->task) != KL_OK) {
        end_notification(n, "cannot forward the request to the leader right now");
    }
}

/* ---- requests to all other nodes ---- */

void kl__request_from_peers(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    bool (*on_response)(void *ctx, struct kl_slice response), void *ctx) {
    struct kl_raft_state s;
    struct kl_buf response = {0};
    struct kl_err err;
    bool more = true;
    kl_raft_state(e->cluster, &s);
    for (const struct kl_raft_member *m = s.members + 1; more && m < s.members + s.n_members; m++) {
        kl_buf_clear(&response);
        if (kl_raft_is_responsive(m) && send_request(e, kind, (struct kl_peer_request){.node = m->node, .body = text},
                                            OTHER_MS, &response, &err) == KL_OK) {
            more = on_response(ctx, kl_buf_view(&response));
        }
    }
    kl_buf_deinit(&response);
}

/* ---- serialization helpers ---- */

enum kl_rc kl__check_read(const struct kl_reader *r, struct kl_err *err) {
    return r->failed ? kl_fail(err, KL_E_INVALID_INPUT, "malformed message from another node") : KL_OK;
}
