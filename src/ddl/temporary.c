/* Manages the namespaces of temporary tables. A namespace is created with a connection's first temporary table, and
 * dropped once no node reports that connection as open. A normal disconnect and a crash are therefore handled the same
 * way. */
#include "ddl/ddl_internal.h"
#include "storage/jobs/connections.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/peers.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define TABLES_MAX 100        /* maximum number of temporary tables per connection */
#define GROUP_MS 2000         /* timeout of a request to another Raft group */
#define NODE_TIMEOUT_MS 60000 /* a node that has not responded for this long is assumed to have no connections */

enum kl_rc kl__ddl_ensure_temporary_namespace(struct kl__ddl *d, struct kl_slice name, struct kl_err *err) {
    const struct kl_namespace *ns = kl_cat_namespace(kl__writer_current()->cat, name);
    if (ns == NULL) {
        return kl_cat_create_namespace(d->catalog, name, kl_clock_wall_us(), err);
    }
    if (ns->n_tables >= TABLES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a connection can have at most %d temporary tables", TABLES_MAX);
    }
    return KL_OK;
}

/* ---- finding the open connections ---- */

/* Appends the number of the connection's temporary namespace, if it has one, to the buffer as 8 little-endian bytes. */
static enum kl_rc put_number(void *out, const struct kl_activity *a) {
    if (a->connection->temporary != 0) {
        kl_buf_le64(out, a->connection->temporary);
    }
    return KL_OK;
}

struct owners {
    struct kl_buf numbers;
    size_t n_responses;
};

static bool collect_numbers(void *ctx, struct kl_slice response) {
    struct owners *o = ctx;
    kl_buf_slice(&o->numbers, response);
    o->n_responses++;
    return true;
}

/* Collects the temporary namespace numbers in use on the other nodes. Returns false if a node that may still have
 * connections did not respond. */
static bool query_other_nodes(struct kl_engine *e, struct owners *o) {
    struct kl__peers peers;
    size_t n_expected = 0;
    kl__peers_status(e, &peers);
    for (const struct kl__peer *p = peers.list; p < peers.list + peers.n; p++) {
        n_expected += p->reachable || (p->silent_ms >= 0 && p->silent_ms < NODE_TIMEOUT_MS);
    }
    kl__request_from_peers(e, &kl__temporary_requests, KL_SLICE_NONE, collect_numbers, o);
    return o->n_responses >= n_expected;
}

/* Responds with the numbers of this node or, for "temporary/group", with those of the whole Raft group. */
static enum kl_rc serve_numbers(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct owners others = {0};
    bool is_complete = rest[0] == '\0' || (!e->follows && query_other_nodes(e, &others) && !others.numbers.failed);
    kl_buf_slice(response, kl_buf_view(&others.numbers));
    kl_buf_deinit(&others.numbers);
    if (!is_complete) {
        return kl_fail(err, e->follows ? KL_E_NOT_LEADER : KL_E_CLUSTER_UNAVAILABLE, "cannot list all connections");
    }
    return kl_engine_each_connection(e, put_number, response);
}

const struct kl_peer_source kl__temporary_requests = {.kind = "temporary", .handle = serve_numbers};

/* Collects the numbers in use in the other Raft groups. Returns false if one did not respond. */
static bool query_other_groups(struct kl_engine *e, struct owners *o) {
    struct kl_buf response = {0};
    bool is_complete = true;
    for (uint16_t group = 1; is_complete && kl__has_other_groups(e) && group < KL_RAFT_GROUPS_MAX; group++) {
        if (kl__raft_group(e, group).state > KL__GROUP_JOINING) {
            const struct kl__group_request q = {.group = group, .name = "temporary/group", .timeout_ms = GROUP_MS};
            struct kl__group_status status;
            kl__group_status(e, group, &status);
            is_complete =
                kl__group_is_online(&status) && kl__request_from_group(e, &q, &response, &(struct kl_err){0}) == KL_OK;
            kl_buf_slice(&o->numbers, kl_buf_view(&response));
        }
    }
    kl_buf_deinit(&response);
    return is_complete;
}

static bool has_number(const struct kl_buf *numbers, uint64_t number) {
    struct kl_reader r;
    for (kl_reader_init(&r, kl_buf_view(numbers)); !r.failed && r.ptr != r.end;) {
        if (kl_read_le64(&r) == number) {
            return true;
        }
    }
    return numbers->failed;
}

/* ---- the sweep ---- */

struct sweep {
    struct kl_shard_call call;
    struct kl__ddl_change change;
    /* catalog snapshot taken before the open connections were listed, because a temporary namespace created later may
     * belong to a new connection that is not in the list */
    struct kl_cat *cat;
    struct owners owners;
};

static bool is_orphan(const struct sweep *s, size_t i) {
    uint64_t number = kl_temporary_number(kl_slice_str(kl_cat_namespace_at(s->cat, i)->name));
    return number != 0 && !has_number(&s->owners.numbers, number);
}

static bool has_orphans(const struct sweep *s) {
    size_t i = 0;
    while (i < kl_cat_n_namespaces(s->cat) && !is_orphan(s, i)) {
        i++;
    }
    return i < kl_cat_n_namespaces(s->cat);
}

static enum kl_rc drop_orphans(struct kl__ddl_change *c, struct kl_err *err) {
    const struct sweep *s = KL_CONTAINER_OF(c, struct sweep, change);
    enum kl_rc rc = KL_E_UNCHANGED;
    for (size_t i = 0; i < kl_cat_n_namespaces(s->cat) && (rc == KL_OK || rc == KL_E_UNCHANGED); i++) {
        struct kl_slice ns = kl_slice_str(kl_cat_namespace_at(s->cat, i)->name);
        if (is_orphan(s, i) && kl_cat_namespace(kl__writer_current()->cat, ns) != NULL) {
            rc = kl_cat_drop_namespace(c->engine->options.catalog, ns, err);
        }
    }
    return rc;
}

static void free_sweep(struct sweep *s) {
    kl_cat_release(s->cat);
    kl_buf_deinit(&s->owners.numbers);
    free(s);
}

static void run_sweep(struct kl_shard_call *call) {
    struct sweep *s = KL_CONTAINER_OF(call, struct sweep, call);
    struct kl_err ignored = {0}; /* on failure, the next sweep tries again */
    (void)kl__ddl_change(&s->change, &ignored);
    free_sweep(s);
}

void kl__temporary_sweep(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    struct sweep *s = kl_xmalloc(sizeof(*s));
    *s = (struct sweep){.call = {.shard = KL_SHARD_META, .run = run_sweep},
        .change = {.engine = e, .op = drop_orphans, .pause = true},
        .cat = kl_catalog_acquire(e->options.catalog)};
    bool any = !e->follows && kl_engine_each_connection(e, put_number, &s->owners.numbers) == KL_OK && has_orphans(s);
    any = any && (e->cluster == NULL ||
                     (query_other_nodes(e, &s->owners) && query_other_groups(e, &s->owners) && has_orphans(s)));
    if (!any || kl_engine_call(e, &s->call) != KL_OK) {
        free_sweep(s);
    }
}
