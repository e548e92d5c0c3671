/* CLUSTER statements, which manage the nodes of a cluster. They run in the leader's query pool and block until they
 * complete.
 *
 * The audit log entry is written first, because this node may no longer be the leader afterwards. */
#include "ddl/ddl_internal.h"
#include "ddl/upgrade.h"
#include "modules/users/audit.h"
#include "raft/bulk.h"
#include "raft/members.h"
#include "storage/writer/relay.h"

#include <stdio.h>

#define SERVERS_MAX KL_LEN(((struct kl_raft_state *)0)->members)
#define REQUEST_TIMEOUT_NS ((int64_t)60 * 1000000000)
#define GROUP "meta" /* name under which clients see the single Raft group */

/* ---- result rows ---- */

struct outcome {
    uint16_t node;        /* the new leader, or the node that performed the action */
    uint64_t index, upto; /* log indexes reported by SNAPSHOT and PURGE respectively; 0 if there is none */
    struct kl_cleared cleared;
    char dir[512];     /* the node's checkpoint directory, or empty */
    struct kl_err err; /* error that occurred on this node */
};

static struct kl_val optional_text(const char *text) {
    return text[0] != '\0' ? kl_val_text(kl_slice_str(text)) : kl_val_null(KL_T_TEXT);
}

static struct kl_val number(uint64_t n) { return kl_val_i64((int64_t)n); }
static struct kl_val optional_number(uint64_t n) { return n > 0 ? number(n) : kl_val_null(KL_T_BIGINT); }

static enum kl_rc send_outcomes(struct kl__ddl *d, const struct outcome *list, size_t n, struct kl_err *err) {
    struct kl_sink *sink = d->run->request->sink;
    KL_TRY(kl__begin_fixed_result(d->run, sink, err));
    for (const struct outcome *o = list; o < list + n; o++) {
        const struct kl_val vals[] = {kl_val_text(d->stmt->bound.plan->name), kl_val_text(KL_S(GROUP)),
            kl_val_bool(o->err.rc == KL_OK), optional_text(o->err.msg), optional_number(o->index), kl_val_i64(o->node),
            optional_number(o->upto), optional_text(o->dir)};
        KL_TRY(sink->row(sink, vals, err));
    }
    sink->end(sink, n);
    return KL_OK;
}

static enum kl_rc send_cleared(struct kl__ddl *d, const struct outcome *list, size_t n, struct kl_err *err) {
    struct kl_sink *sink = d->run->request->sink;
    KL_TRY(kl__begin_fixed_result(d->run, sink, err));
    for (const struct outcome *o = list; o < list + n; o++) {
        const struct kl_cleared *c = &o->cleared;
        const struct kl_val vals[] = {kl_val_text(d->stmt->bound.plan->name), optional_text(o->dir),
            kl_val_bool(c->has_dir), number(c->found), number(c->found_bytes), number(c->cleared),
            number(c->cleared_bytes), number(o->err.rc != KL_OK), optional_text(o->err.msg), number(o->node)};
        KL_TRY(sink->row(sink, vals, err));
    }
    sink->end(sink, n);
    return KL_OK;
}

/* ---- actions on the local node ---- */

static uint16_t own_node(const struct kl_engine *e) { return (uint16_t)KL_MAX(e->options.server_info.node_id, 1); }

/* Flushes the store to disk and sets *ret_index to the last durable log index. A standalone server has only RocksDB's
 * write-ahead log, so *ret_index is left unchanged. */
static enum kl_rc write_out(struct kl_engine *e, uint64_t *ret_index, struct kl_err *err) {
    struct kl_position at;
    if (e->cluster == NULL) {
        for (int cf = 0; cf < KL_CF_COUNT; cf++) {
            KL_TRY(kl_kv_flush(e->options.store, (enum kl_cf)cf, err));
        }
        return KL_OK;
    }
    KL_TRY(kl_kv_flush(e->options.store, KL_CF_META, err)); /* flushes all column families at once */
    KL_TRY(kl_commit_log_durable(e->options.store, &at, err));
    kl_raft_durable(e->cluster, at);
    *ret_index = at.index;
    return KL_OK;
}

/* Runs the snapshot, clear or rebalance action on this node. The last two do nothing on a standalone server, which has
 * no checkpoints and cannot move clients to other nodes. */
static enum kl_rc run_locally(struct kl_engine *e, const char *action, struct outcome *o, struct kl_err *err) {
    struct kl_raft *c = e->cluster;
    snprintf(o->dir, sizeof(o->dir), "%s", c != NULL ? kl_raft_checkpoints_dir(c) : "");
    if (strcmp(action, "snapshot") == 0) {
        return write_out(e, &o->index, err);
    }
    if (strcmp(action, "clear") == 0) {
        return c != NULL ? kl_raft_clear(c, &o->cleared, err) : KL_OK;
    }
    if (strcmp(action, "rebalance") != 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "request \"cluster/%s\" requires a newer version of KalamDB", action);
    }
    if (c != NULL) {
        kl_raft_rebalance(c);
    }
    return KL_OK;
}

/* ---- requests between nodes ----
 *
 *     cluster/remove   removes the sending node from the cluster
 *     cluster/upgrade  format u16; fails unless all nodes of this Raft group support the format
 *     cluster/ACTION   response: index u64 | directory (length-prefixed string) | directory exists u8 |
 *                                found u64 | found bytes u64 | cleared u64 | cleared bytes u64 */

/* Runs an action on node o->node, waits for the response and decodes it into `o`. */
static enum kl_rc run_remotely(struct kl_engine *e, const char *action, struct outcome *o, struct kl_err *err) {
    kl_autofree char *name = kl_xprintf("cluster/%s", action);
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + REQUEST_TIMEOUT_NS};
    struct kl_buf response = {0};
    struct kl_reader r;
    enum kl_rc rc = kl_peer_call(
        e->cluster, &(struct kl_peer_request){.node = o->node, .name = name, .until = &until}, &response, err);
    kl_reader_init(&r, kl_buf_view(&response)); /* fields missing from the response are read as 0 */
    o->index = kl_read_le64(&r);
    struct kl_slice dir = kl_read_lstr(&r);
    snprintf(o->dir, sizeof(o->dir), "%.*s", KL_FMT(dir));
    o->cleared.has_dir = kl_read_u8(&r);
    o->cleared.found = kl_read_le64(&r);
    o->cleared.found_bytes = kl_read_le64(&r);
    o->cleared.cleared = kl_read_le64(&r);
    o->cleared.cleared_bytes = kl_read_le64(&r);
    kl_buf_deinit(&response);
    return rc;
}

/* Handles a cluster/ACTION request from node `from` and encodes the response. */
static enum kl_rc serve_peer_request(void *ctx, uint16_t from, const char *action, struct kl_slice request,
    struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct outcome o = {0};
    if (strcmp(action, "remove") == 0) {
        return kl_raft_remove(e->cluster, from, err);
    }
    if (strcmp(action, "upgrade") == 0) {
        struct kl_reader r;
        kl_reader_init(&r, request);
        return kl__format_check_members(e, kl_read_le16(&r), err);
    }
    KL_TRY(run_locally(e, action, &o, err));
    kl_buf_le64(response, o.index);
    kl_buf_lstr(response, kl_slice_str(o.dir));
    kl_buf_u8(response, o.cleared.has_dir);
    kl_buf_le64(response, o.cleared.found);
    kl_buf_le64(response, o.cleared.found_bytes);
    kl_buf_le64(response, o.cleared.cleared);
    kl_buf_le64(response, o.cleared.cleared_bytes);
    return KL_OK;
}

/* Runs an action on every node, starting with this one, and stores one outcome per node in `ret`. Returns the number of
 * nodes. */
static size_t run_on_all_nodes(struct kl_engine *e, const char *action, struct outcome ret[SERVERS_MAX]) {
    struct kl_raft_state s = {.n_members = 1, .members[0].node = own_node(e)};
    if (e->cluster != NULL) {
        kl_raft_state(e->cluster, &s);
    }
    for (size_t i = 0; i < s.n_members; i++) {
        struct outcome *o = &ret[i];
        *o = (struct outcome){.node = s.members[i].node};
        enum kl_rc rc;
        if (i == 0) {
            rc = run_locally(e, action, o, &o->err);
        } else if (strcmp(kl_raft_status(&s, &s.members[i]), "offline") == 0) {
            rc = kl_fail(&o->err, KL_E_IO, "node %u is not responding", o->node);
        } else {
            rc = run_remotely(e, action, o, &o->err);
        }
        if (rc == KL_OK) {
            kl_err_clear(&o->err);
        }
    }
    return s.n_members;
}

const struct kl_peer_source kl__cluster_requests = {.kind = "cluster", .handle = serve_peer_request};

/* ---- statements ---- */

static enum kl_rc fail_standalone(struct kl_err *err) {
    kl_fail(err, KL_E_EXEC, "this server is not part of a cluster");
    kl_err_hint(err, "To form a cluster, set cluster.peers in the configuration of each server.");
    return KL_E_EXEC;
}

/* Transfers leadership to `node`, or to any other node if `node` is 0, and sends the result row. */
static enum kl_rc transfer_leadership(struct kl__ddl *d, uint16_t node, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    struct outcome o = {.node = node};
    if (e->cluster == NULL && node != own_node(e)) {
        return fail_standalone(err);
    }
    if (e->cluster != NULL) {
        KL_TRY(kl__relay_transfer_leadership(e, node, &o.node, err));
    }
    return send_outcomes(d, &o, 1, err);
}

static enum kl_rc join(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    /* the result row is sent only after the joining node has become active */
    const struct kl_val vals[] = {kl_val_text(d->stmt->bound.plan->name), kl_val_i64(p->node),
        optional_text(p->rpc_addr), optional_text(p->api_addr), kl_val_bool(true)};
    struct kl_raft *c = d->run->engine->cluster;
    struct kl_sink *sink = d->run->request->sink;
    if (c == NULL) {
        return fail_standalone(err);
    }
    KL_TRY(kl_raft_add(c, &(struct kl_raft_peer){p->node, p->rpc_addr, p->api_addr}, err));
    KL_TRY(kl__begin_fixed_result(d->run, sink, err));
    KL_TRY(sink->row(sink, vals, err));
    sink->end(sink, 1);
    return KL_OK;
}

static enum kl_rc remove_node(struct kl__ddl *d, uint16_t node, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    enum kl_rc rc = e->cluster != NULL ? kl_raft_remove(e->cluster, node, err) : fail_standalone(err);
    if (rc == KL_E_DECLINED) {
        /* The node is the current leader: transfer leadership, and request the removal from the new leader. */
        struct outcome next = {0};
        KL_TRY(kl__relay_transfer_leadership(e, 0, &next.node, err));
        rc = run_remotely(e, "remove", &next, err);
    }
    KL_TRY(rc);
    return send_outcomes(d, &(struct outcome){.node = node}, 1, err);
}

/* Runs CLUSTER PURGE. Every node flushes its store first, because the log can discard only entries that the store has
 * on disk. A standalone server has no replication log to purge. */
static enum kl_rc purge(struct kl__ddl *d, uint64_t upto, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    struct outcome list[SERVERS_MAX];
    run_on_all_nodes(e, "snapshot", list);
    if (e->cluster != NULL) {
        KL_TRY(kl_raft_purge(e->cluster, upto, &list[0].upto, err));
    }
    return send_outcomes(d, list, 1, err);
}

static enum kl_rc run_cluster_wide(struct kl__ddl *d, const struct kl_plan *p, struct kl_err *err) {
    struct outcome list[SERVERS_MAX];
    kl_autofree char *action = kl_xprintf("%.*s", KL_FMT(p->name));
    size_t n = run_on_all_nodes(d->run->engine, action, list);
    if (p->cluster->action == KL_CLUSTER_CLEAR) {
        return send_cleared(d, list, n, err);
    }
    return send_outcomes(d, list, n, err);
}

/* Dispatches a CLUSTER statement by its action and returns the result. */
static enum kl_rc run_action(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    switch (p->action) {
    case KL_CLUSTER_TRANSFER_LEADER:
    case KL_CLUSTER_STEPDOWN:
    case KL_CLUSTER_TRIGGER_ELECTION:
        return transfer_leadership(d, p->node, err);
    case KL_CLUSTER_JOIN:
        return join(d, p, err);
    case KL_CLUSTER_REMOVE:
        return remove_node(d, p->node, err);
    case KL_CLUSTER_UPGRADE:
        return d->run->engine->cluster != NULL ? kl__format_upgrade(d, err) : fail_standalone(err);
    case KL_CLUSTER_PURGE:
        return purge(d, p->upto, err);
    case KL_CLUSTER_SNAPSHOT:
    case KL_CLUSTER_REBALANCE:
    case KL_CLUSTER_CLEAR:
        return run_cluster_wide(d, d->stmt->bound.plan, err);
    default: /* the other actions run in cluster/sharding/ */
        KL_UNREACHABLE();
    }
}

/* Writes the statement's audit log entry. A failure is only logged, because a full disk must not prevent replacing a
 * node. */
static void write_audit_entry(struct kl__ddl *d) {
    struct kl__audit_entry entry;
    struct kl_err err = {0};
    if (kl__audit_of(d->stmt->bound.plan, &d->stmt->session, d->run->request->arena, &entry)) {
        entry.details = d->stmt->inner;
        if (kl__audit_sync(d->run->engine, &entry, &err) != KL_OK) {
            kl_log_warn("audit", "%.*s by %.*s could not be written to the audit log: %s", KL_FMT(entry.details),
                KL_FMT(entry.actor), err.msg);
        }
    }
}

void kl__ddl_cluster_start(struct kl__ddl *d) {
    write_audit_entry(d);
    kl__ddl_finish(d, run_action(d, d->stmt->bound.plan->cluster, d->run->err));
}
