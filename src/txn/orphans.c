/* A node is queried only while one of its connections has an idle transaction with locks.
 *
 *     connection-ages   empty; the response has, for each connection: id u32 | age in milliseconds u64 */
#include "txn/orphans.h"

#include "raft/members.h"
#include "storage/jobs/connections.h"
#include "storage/rpc/routing.h"

#define IDLE_MS 5000
#define REQUEST_MS 1000
#define DRIFT_MS 20

static enum kl_rc put_age(void *out, const struct kl_activity *a) {
    kl_buf_le32(out, (uint32_t)a->connection->id);
    kl_buf_le64(out, (uint64_t)(kl_clock_mono_ms() - a->connected_mono_ms));
    return KL_OK;
}

static enum kl_rc serve_ages(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    return kl_engine_each_connection(ctx, put_age, response);
}

const struct kl_peer_source kl__orphans_service = {.kind = "connection-ages", .handle = serve_ages};

struct sweep {
    int64_t begun_ns;
    int node;      /* the node that is being checked, or -1 before the first one */
    int *next;     /* receives the lowest node above `node` that has a candidate */
    bool is_known; /* true if `ages` lists all connections of `node` */
    struct kl_slice ages;
};

/* Returns true if the transaction's connection to s->node has ended. Also updates *s->next. */
static bool is_orphan(struct kl__open_txn *t, const void *arg) {
    const struct sweep *s = arg;
    if (t->in_use || t->locker.connection == 0 || t->locker.is_limited || t->locker.n_locks == 0) {
        return false;
    }
    int64_t idle_ms = (s->begun_ns - t->idle_since_ns) / 1000000;
    int node = kl_connection_node(t->locker.connection);
    if (idle_ms >= IDLE_MS && node > s->node) {
        *s->next = KL_MIN(*s->next, node);
    }
    if (idle_ms < IDLE_MS || node != s->node || !s->is_known) {
        return false;
    }

    /* A restarted node reuses ids, but for connections that began after the transaction's last statement. The age is
     * compared only while it is small, so that clock drift cannot accumulate. */
    struct kl_reader r;
    for (kl_reader_init(&r, s->ages); !r.failed && r.ptr != r.end;) {
        int32_t id = (int32_t)kl_read_le32(&r);
        uint64_t age_ms = kl_read_le64(&r);
        if (id == t->locker.connection) {
            return age_ms + DRIFT_MS < (uint64_t)KL_MIN(idle_ms, (int64_t)2 * IDLE_MS);
        }
    }
    return !r.failed;
}

/* Gets the connections of another node, which has none if it is offline. Returns false if they are unknown. */
static bool query_node(struct kl_engine *e, uint16_t node, struct kl_buf *ages) {
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + (int64_t)REQUEST_MS * 1000000};
    struct kl_peer_request q = {.node = node, .name = "connection-ages/", .until = &until};
    struct kl__group_node remote;
    bool is_offline;
    if (kl__has_other_groups(e) && kl__group_of_node(e, node, &remote) != kl__own_group(e)) {
        q.address = remote.rpc_addr;
        is_offline = !remote.is_online;
    } else {
        struct kl_raft_state state;
        kl_raft_state(e->cluster, &state);
        const struct kl_raft_member *m = kl_raft_find(&state, node);
        if (m == &state.members[0]) {
            return false; /* a local connection ends its own transaction */
        }
        is_offline = m == NULL || m->silent_ms >= IDLE_MS;
    }

    if (kl_peer_call(e->cluster, &q, ages, &(struct kl_err){0}) == KL_OK) {
        return true;
    }
    kl_buf_clear(ages);
    return is_offline;
}

void kl__orphans_sweep(struct kl_engine *e) {
    int64_t begun_ns = kl_clock_mono_ns();
    for (int node = -1, next; e->cluster != NULL && node <= UINT16_MAX; node = next) {
        kl_auto_buf ages = {0};
        bool is_known = node >= 0 && query_node(e, (uint16_t)node, &ages);
        next = UINT16_MAX + 1;
        kl__open_end_if(e, is_orphan, &(struct sweep){begun_ns, node, &next, is_known, kl_buf_view(&ages)});
    }
}
