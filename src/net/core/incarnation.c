/* Cluster information for clients, which keeps them from returning to servers that have data from before a recovery.
 *
 * auth_success reports the cluster's incarnation. A client that has seen an incarnation after the first adds
 * ?cluster=ID.NUMBER to every URL, and a server of that cluster with a lower number rejects the request. A client's
 * claim affects only that request: a server retires only in response to a hello message from another node. */
#include "net/core/internal.h"
#include "raft/members.h"

#include <stdio.h>

void kl_net__describe_cluster(const struct kl_net *n, struct kl_net__cluster *ret) {
    struct kl_raft *c = kl_engine_cluster(n->options.engine);
    struct kl_incarnation own = kl_raft_incarnation(c);
    bool one_origin = n->options.public_origin && n->options.public_origin[0];
    snprintf(ret->id, sizeof ret->id, "%08x", own.cluster);
    ret->message = (struct kl_msg_cluster){.id = kl_slice_str(ret->id), .incarnation = own.number, .nodes = ret->nodes};
    if (own.number > 1) {
        snprintf(ret->query, sizeof ret->query, "?cluster=%s.%u&", ret->id, own.number);
        ret->message.query = kl_slice_str(ret->query);
    }
    kl_raft_state(c, &ret->state);
    for (size_t i = 0; !one_origin && i < ret->state.n_members; i++) {
        const struct kl_raft_member *m = &ret->state.members[i];
        if (m->api_addr[0]) {
            ret->nodes[ret->message.n_nodes++] =
                (struct kl_msg_cluster_node){.node_id = m->node, .url = kl_slice_str(m->api_addr)};
        }
    }
}

bool kl_net__reject_if_outdated(struct kl_net__request *r) {
    struct kl_raft *c = r->query.len > 0 ? kl_engine_cluster(r->loop->net->options.engine) : NULL;
    struct kl_slice seen = c ? kl_query_get(r->query, "cluster") : KL_SLICE_NONE;
    char text[40];
    unsigned cluster, number;
    struct kl_err err = {0};
    if (seen.len == 0) {
        return false;
    }
    struct kl_incarnation own = kl_raft_incarnation(c);
    snprintf(text, sizeof text, "%.*s", KL_FMT(seen));
    if (sscanf(text, "%8x.%9u", &cluster, &number) != 2 || cluster != own.cluster || number <= own.number) {
        return false;
    }
    kl_fail(&err, KL_E_CLUSTER_UNAVAILABLE,
        "this server has data from before a recovery of its cluster (incarnation %u, but the client has seen %u); "
        "stop it and use another server",
        own.number, number);
    kl_net__respond_failure(r, KL_E_CLUSTER_UNAVAILABLE, &err);
    return true;
}
