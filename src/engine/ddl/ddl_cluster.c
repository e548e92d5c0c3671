/* CLUSTER …: statements about the servers. They run at the leader, in the query pool, and wait until they are done.
 *
 * The record in the audit log comes first: afterwards this server may lead no more. */
#include "cluster/bulk.h"
#include "cluster/members.h"
#include "engine/ddl/ddl_internal.h"
#include "engine/ddl/upgrade.h"
#include "engine/users/audit.h"

#define ASK_NS ((int64_t)60 * 1000000000)
#define GROUP "meta" /* there is one Raft group; clients know it by this name */

/* ---- answers ---- */

struct outcome {
    uint16_t node; /* that leads now, or that has done it */
    int64_t index; /* of SNAPSHOT; -1: none */
    int64_t upto;  /* of PURGE; -1: none */
    const char *error, *folder;
};

static struct kl_val optional_text(const char *text) {
    return text != NULL ? kl_val_text(kl_slice_str(text)) : kl_val_null(KL_T_TEXT);
}

static struct kl_val optional_number(int64_t n) { return n >= 0 ? kl_val_i64(n) : kl_val_null(KL_T_BIGINT); }

static enum kl_rc answer_outcomes(struct kl__ddl *d, const struct outcome *list, size_t n, struct kl_err *err) {
    const struct kl_sink_col cols[] = {{KL_S("action"), KL_TYPE(TEXT), 0}, {KL_S("group_id"), KL_TYPE(TEXT), 0},
        {KL_S("success"), KL_TYPE(BOOLEAN), 0}, {KL_S("error"), KL_TYPE(TEXT), 0},
        {KL_S("snapshot_index"), KL_TYPE(BIGINT), 0}, {KL_S("target_node_id"), KL_TYPE(BIGINT), 0},
        {KL_S("upto"), KL_TYPE(BIGINT), 0}, {KL_S("snapshots_dir"), KL_TYPE(TEXT), 0}};
    struct kl_sink *sink = d->run->x->sink;
    KL_TRY(sink->begin(sink, cols, KL_LEN(cols), err));
    for (const struct outcome *o = list; o < list + n; o++) {
        const struct kl_val vals[] = {kl_val_text(d->stmt->bound.plan->name), kl_val_text(KL_S(GROUP)),
            kl_val_bool(o->error == NULL), optional_text(o->error), optional_number(o->index), kl_val_i64(o->node),
            optional_number(o->upto), optional_text(o->folder)};
        KL_TRY(sink->row(sink, vals, err));
    }
    sink->end(sink, n);
    return KL_OK;
}

/* ---- what one server asks of another: cluster/ACTION, with a number u64 ---- */

static enum kl_rc ask(struct kl_engine *e, uint16_t node, const char *action, uint64_t number, struct kl_buf *answer,
    struct kl_err *err) {
    char room[16];
    kl_autofree char *name = kl_xprintf("cluster/%s", action);
    struct kl_buf text = kl_buf_on(room, sizeof(room));
    const struct kl_until until = {.deadline_ns = kl_clock_mono_ns() + ASK_NS};
    kl_buf_le64(&text, number);
    return kl_peer_ask(e->cluster, &(struct kl_peer_question){node, name, kl_buf_view(&text), &until}, answer, err);
}

static enum kl_rc answer_peer(
    void *ctx, uint16_t from, const char *action, struct kl_slice question, struct kl_buf *answer, struct kl_err *err) {
    struct kl_engine *e = ctx;
    return strcmp(action, "remove") == 0 ? kl_cluster_remove(e->cluster, from, err)
                                         : kl_fail(err, KL_E_UNSUPPORTED, "it does not know CLUSTER %s", action);
}

void kl__ddl_cluster_serve(struct kl_engine *e) {
    kl_peer_serve(e->cluster, &(struct kl_peer_source){.kind = "cluster", .answer = answer_peer, .ctx = e});
}

/* ---- the statements ---- */

static uint16_t own_node(const struct kl_engine *e) { return (uint16_t)KL_MAX(e->o.facts.node_id, 1); }

static enum kl_rc fail_alone(struct kl_err *err) {
    kl_fail(err, KL_E_EXEC, "This server runs by itself: there is no cluster");
    kl_err_hint(err, "Servers become a cluster by cluster.peers in their configuration.");
    return KL_E_EXEC;
}

/* node 0: to any other one. */
static enum kl_rc hand_over(struct kl__ddl *d, uint16_t node, struct kl_err *err) {
    struct kl_engine *e = d->run->e;
    struct outcome o = {.node = node, .index = -1, .upto = -1};
    if (e->cluster == NULL && node != own_node(e)) {
        return fail_alone(err);
    }
    KL_TRY(e->cluster != NULL ? kl_cluster_hand_over(e->cluster, node, &o.node, err) : KL_OK);
    return answer_outcomes(d, &o, 1, err);
}

static enum kl_rc join(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    const struct kl_sink_col cols[] = {{KL_S("action"), KL_TYPE(TEXT), 0}, {KL_S("node_id"), KL_TYPE(BIGINT), 0},
        {KL_S("rpc_addr"), KL_TYPE(TEXT), 0}, {KL_S("api_addr"), KL_TYPE(TEXT), 0},
        {KL_S("rebalance_requested"), KL_TYPE(BOOLEAN), 0}};
    const struct kl_val vals[] = {kl_val_text(d->stmt->bound.plan->name), kl_val_i64(p->node),
        optional_text(p->rpc_addr), optional_text(p->api_addr), kl_val_bool(true)}; /* once it is active */
    struct kl_cluster *c = d->run->e->cluster;
    struct kl_sink *sink = d->run->x->sink;
    if (c == NULL) {
        return fail_alone(err);
    }
    KL_TRY(kl_cluster_add(c, &(struct kl_cluster_peer){p->node, p->rpc_addr, p->api_addr}, err));
    KL_TRY(sink->begin(sink, cols, KL_LEN(cols), err));
    KL_TRY(sink->row(sink, vals, err));
    sink->end(sink, 1);
    return KL_OK;
}

/* A leader hands over, and asks the next one to remove it. */
static enum kl_rc remove_self(struct kl_engine *e, struct kl_err *err) {
    struct kl_buf answer = {0};
    uint16_t next;
    KL_TRY(kl_cluster_hand_over(e->cluster, 0, &next, err));
    enum kl_rc rc = ask(e, next, "remove", own_node(e), &answer, err);
    kl_buf_deinit(&answer);
    return rc;
}

static enum kl_rc remove_node(struct kl__ddl *d, uint16_t node, struct kl_err *err) {
    struct kl_engine *e = d->run->e;
    enum kl_rc rc = e->cluster != NULL ? kl_cluster_remove(e->cluster, node, err) : fail_alone(err);
    KL_TRY(rc == KL_E_DECLINED ? remove_self(e, err) : rc);
    return answer_outcomes(d, &(struct outcome){.node = node, .index = -1, .upto = -1}, 1, err);
}

static enum kl_rc run_action(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    switch (p->action) {
    case KL_CLUSTER_TRANSFER_LEADER:
    case KL_CLUSTER_STEPDOWN:
    case KL_CLUSTER_TRIGGER_ELECTION:
        return hand_over(d, p->node, err);
    case KL_CLUSTER_JOIN:
        return join(d, p, err);
    case KL_CLUSTER_REMOVE:
        return remove_node(d, p->node, err);
    case KL_CLUSTER_UPGRADE:
        return d->run->e->cluster != NULL ? kl__format_upgrade(d, err) : fail_alone(err);
    default:
        return kl_fail(
            err, KL_E_UNSUPPORTED, "CLUSTER %.*s is not available in this version", KL_FMT(d->stmt->bound.plan->name));
    }
}

/* A full disk must not keep a server from being replaced: the statement goes on without its record. */
static void record(struct kl__ddl *d) {
    struct kl__audit_entry entry;
    struct kl_err err = {0};
    if (kl__audit_of(d->stmt->bound.plan, &d->stmt->session, d->run->x->arena, &entry)) {
        entry.details = d->stmt->inner;
        if (kl__audit_now(d->run->e, &entry, &err) != KL_OK) {
            kl_log_warn("audit", "%.*s by %.*s is recorded here alone: %s", KL_FMT(entry.details), KL_FMT(entry.actor),
                err.msg);
        }
    }
}

void kl__ddl_cluster_start(struct kl__ddl *d) {
    record(d);
    kl__ddl_answer(d, run_action(d, d->stmt->bound.plan->cluster, d->run->err));
}
