/* CLUSTER …: statements about the servers. They run at the leader, in the query pool, and wait until they are done.
 *
 * The record in the audit log comes first: afterwards this server may lead no more. */
#include "cluster/members.h"
#include "engine/ddl/ddl_internal.h"
#include "engine/users/audit.h"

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

static enum kl_rc run_action(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    switch (p->action) {
    case KL_CLUSTER_TRANSFER_LEADER:
    case KL_CLUSTER_STEPDOWN:
    case KL_CLUSTER_TRIGGER_ELECTION:
        return hand_over(d, p->node, err);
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
