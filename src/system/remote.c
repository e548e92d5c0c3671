/* The messages between nodes have these formats, where `s` is a length-prefixed string:
 *
 *     list   relation u32 | session                 response: column count varint | values, row by row
 *     kill   target u8 | session | s id               response: empty, or an error
 *
 *     value  type u8 | null u8 | unless it is NULL: s text, or i64
 *
 * The listed tables contain only strings and values that are represented as integers. The rows of a node whose version
 * has different columns are omitted. */
#include "system/remote.h"
#include "sql/settings/session_codec.h"
#include "storage/jobs/running.h"
#include "storage/rpc/routing.h"
#include "system/gather.h"
#include "system/system_internal.h"
#include "txn/open.h"

#define NODE_TIMEOUT_NS 1000000000
#define ROWS_BYTES ((size_t)256 << 20)

struct kl__remote_rows {
    struct kl__remote_rows *next;
    uint32_t relation;
    struct kl_slice user, rows; /* the user for whom the rows were fetched, and one node's encoded response */
    int missing_group;          /* a group in which no node responded, in which case there are no rows; otherwise -1 */
};

bool kl__system_is_cluster_wide(uint32_t relation) {
    return relation == KL_SYS_QUERIES || relation == KL_SYS_TRANSACTIONS || relation == KL_SYS_LIVE ||
           relation == KL_SYS_ENCRYPTION || relation == KL_SYS_LOCK_WAITS || relation == KL_SYS_UNLISTED_STATEMENTS;
}

static bool is_text(uint8_t type) { return type == KL_T_TEXT || type == KL_T_JSON; }

/* Works like kl__request_from_peers, but includes the online nodes of the other Raft groups. Returns the last group
 * in which no node responded, or -1. */
static int request_from_all(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    bool (*on_response)(void *ctx, struct kl_slice response), void *ctx) {
    int missing = -1;
    kl__request_from_peers(e, kind, text, on_response, ctx);
    for (uint16_t group = 0; kl__has_other_groups(e) && group < KL_RAFT_GROUPS_MAX; group++) {
        if (group == kl__own_group(e) || !kl__group_is_active(e, group)) {
            continue;
        }
        kl_autofree char *name = kl_xprintf("%s/", kind->kind);
        struct kl__group_status status;
        bool has_responded = false;
        kl__group_status(e, group, &status);
        status.n_nodes = kl__group_is_silent(e, group) ? 0 : status.n_nodes;
        for (const struct kl__group_node *node = status.nodes; node < status.nodes + status.n_nodes; node++) {
            const struct kl_deadline until = {kl_clock_mono_ns() + NODE_TIMEOUT_NS, &e->stopping};
            const struct kl_peer_request q = {node->id, name, text, &until, node->rpc_addr};
            struct kl_buf response = {0};
            struct kl_err err;
            if (node->is_online && kl_peer_call(e->cluster, &q, &response, &err) == KL_OK) {
                has_responded = true;
                on_response(ctx, kl_buf_view(&response));
            }
            kl_buf_deinit(&response);
        }
        missing = has_responded ? missing : group;
    }
    return missing;
}

/* ---- listing rows ---- */

void kl__sys_encode_values(const struct kl_val *vals, size_t n, struct kl_buf *out) {
    for (const struct kl_val *v = vals; n > 0 && v < vals + n; v++) {
        kl_buf_u8(out, v->type);
        kl_buf_u8(out, v->null);
        if (!v->null) {
            if (is_text(v->type)) {
                kl_buf_lstr(out, kl_val_slice(v));
            } else {
                kl_buf_le64(out, (uint64_t)v->i);
            }
        }
    }
}

/* Handles another node's "list" request: encodes the local rows of the requested table that the session may see. */
static enum kl_rc handle_list(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    struct kl_arena arena;
    kl_reader_init(&in, request);
    uint32_t relation = kl_read_le32(&in);
    kl_auto_session caller = {0};
    kl_session_decode(&in, &caller);
    in.failed = in.failed || !kl__system_is_cluster_wide(relation);
    KL_TRY(kl__check_read(&in, err));
    kl_arena_init(&arena, ROWS_BYTES);
    struct kl__sys r = {
        .engine = e, .session = &caller.session, .cat = kl_catalog_acquire(e->options.catalog), .arena = &arena};
    r.width = kl_cat_table_by_id(r.cat, relation)->n_cols;
    enum kl_rc rc = kl__sys_server(&r, relation, err);
    if (rc == KL_OK) {
        kl_buf_varint(response, r.width);
        kl__sys_encode_values(r.vals, r.n * r.width, response);
    }
    kl_cat_release(r.cat);
    kl_arena_deinit(&arena);
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "the rows of this node exceed the size limit of a response");
}

const struct kl_peer_source kl__list_requests = {.kind = "list", .handle = handle_list};

struct fetch_state {
    struct kl__remote_rows one, **list;
    struct kl_arena *arena;
    bool failed;
};

static bool collect_rows(void *ctx, struct kl_slice response) {
    struct fetch_state *g = ctx;
    struct kl__remote_rows *x = KL_ARENA_NEW(g->arena, struct kl__remote_rows);
    g->one.next = *g->list;
    g->one.rows = kl_arena_dup(g->arena, response);
    g->failed |= x == NULL || g->one.rows.ptr == NULL;
    if (!g->failed) {
        *x = g->one;
        *g->list = x;
    }
    return !g->failed;
}

static bool matches(const struct kl__remote_rows *x, uint32_t relation, const struct kl_session *s) {
    return x->relation == relation && kl_slice_eq(x->user, s->user);
}

enum kl_rc kl__system_fetch_remote(struct kl_engine *e, const struct kl_session *s, uint32_t relation,
    struct kl_arena *arena, struct kl__remote_rows **list, struct kl_err *err) {
    struct fetch_state g = {
        .one = {.relation = relation, .user = s->user, .missing_group = -1}, .list = list, .arena = arena};
    struct kl_buf text = {0};
    for (const struct kl__remote_rows *x = *list; x != NULL; x = x->next) {
        /* The other nodes' rows of this table were already fetched for an earlier statement. */
        if (matches(x, relation, s)) {
            return KL_OK;
        }
    }
    kl_buf_le32(&text, relation);
    kl_session_encode(s, &text);
    int missing = request_from_all(e, &kl__list_requests, kl_buf_view(&text), collect_rows, &g);
    if (missing >= 0) {
        g.one.missing_group = missing;
        collect_rows(&g, KL_S(""));
    }
    kl_buf_deinit(&text);
    KL_TRY_ALLOC(!g.failed, err);
    return KL_OK;
}

struct kl_val kl__sys_decode_value(struct kl_reader *in, const struct kl_column *c) {
    uint8_t type = kl_read_u8(in);
    if (kl_read_u8(in)) {
        return kl_val_null(c->type.id);
    }
    in->failed = in->failed || type != c->type.id;
    return is_text(c->type.id) ? kl_val_str(c->type.id, kl_read_lstr(in))
                               : kl_val_int(c->type.id, (int64_t)kl_read_le64(in));
}

static void add_rows(struct kl__sys *r, const struct kl_table *t, struct kl_slice rows) {
    struct kl_reader in;
    size_t before = r->n;
    kl_reader_init(&in, rows);
    in.failed = kl_read_varint(&in) != t->n_cols;
    while (in.ptr < in.end && !in.failed) {
        for (size_t i = 0; i < t->n_cols; i++) {
            kl__sys_put(r, kl__sys_decode_value(&in, &t->cols[i]));
        }
    }
    r->n = in.failed ? before : r->n;
}

void kl__sys_remote_rows(struct kl__sys *r, const struct kl_table *t, const struct kl__remote_rows *list) {
    for (; list != NULL; list = list->next) {
        if (!matches(list, t->id, r->session)) {
            continue;
        }
        if (list->missing_group >= 0) {
            kl__sys_warn_partial(r, t, (unsigned)list->missing_group);
        } else {
            add_rows(r, t, list->rows);
        }
    }
}

/* ---- KILL ---- */

enum kl_rc kl__kill_local(struct kl_engine *e, enum kl__kill_target target, struct kl_slice id,
    const struct kl_session *s, struct kl_err *err) {
    const struct kl_engine_listener *l = &e->options.listener;
    if (target == KL__KILL_QUERY) {
        return kl__query_kill(e->activity.queries, id, s, err);
    }
    if (target == KL__KILL_TRANSACTION) {
        return kl__open_kill(e, id, err);
    }
    if (l->live_kill == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "live query \"%.*s\" not found", KL_FMT(id));
    }
    return l->live_kill(l->ctx, id, err);
}

static enum kl_rc handle_kill(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_reader in;
    kl_reader_init(&in, request);
    enum kl__kill_target target = kl_read_u8(&in);
    kl_auto_session caller = {0};
    kl_session_decode(&in, &caller);
    struct kl_slice id = kl_read_lstr(&in);
    KL_TRY(kl__check_read(&in, err));
    return kl__kill_local(ctx, target, id, &caller.session, err);
}

const struct kl_peer_source kl__kill_requests = {.kind = "kill", .handle = handle_kill};

/* Records that a node found the id. Returns true to continue with the remaining nodes, because clients choose request
 * ids and several requests may share one. */
static bool note_found(void *ctx, struct kl_slice response) { return *(bool *)ctx = true; }

bool kl__kill_remote(struct kl_engine *e, enum kl__kill_target target, struct kl_slice id, const struct kl_session *s) {
    struct kl_buf text = {0};
    bool found = false;
    kl_buf_u8(&text, (uint8_t)target);
    kl_session_encode(s, &text);
    kl_buf_lstr(&text, id);
    request_from_all(e, &kl__kill_requests, kl_buf_view(&text), note_found, &found);
    kl_buf_deinit(&text);
    return found;
}
