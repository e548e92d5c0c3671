/* The messages between nodes have these formats, where `s` is a length-prefixed string:
 *
 *     commit-search   s transaction ID | s actor | s user | digest of the key
 *     response        is open u8 | s record, or empty | for each shard: was searched u8
 *
 * The last two fields are omitted if the transaction is open. */
#include "request/groups/commit_search.h"

#include "request/idempotency.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "txn/open.h"

/* ---- the leader of each group ---- */

static bool is_open(struct kl_engine *e, struct kl_slice id, struct kl_slice actor) {
    struct kl__open_txn *t;
    struct kl_err ignored = {0};
    enum kl_rc rc = kl__open_acquire(e, id, actor, &t, &ignored);
    if (rc == KL_OK) {
        kl__open_detach(t);
    }
    return rc == KL_OK || rc == KL_E_OVERLOADED;
}

/* Appends the record with the key digest `name` from any scope that kl__idempotency_place may have chosen. */
static enum kl_rc put_record(
    struct kl_engine *e, struct kl_slice user, struct kl_slice name, struct kl_buf *out, struct kl_err *err) {
    const struct kl_slice owners[] = {user, KL__NO_OWNER};
    for (uint16_t shard = 0; shard < e->n_shards; shard++) {
        for (size_t i = 0; i < KL_LEN(owners); i++) {
            struct kl_key key;
            struct kl_pinned stored;
            kl_key_pk(&key, &(struct kl_scope){shard, KL_SCOPE_USER, owners[i]}, KL_IDEMPOTENCY_ID, name);
            enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_DEAD, kl_key_view(&key), &stored, err);
            if (rc == KL_E_NOT_FOUND) {
                continue;
            }
            KL_TRY(rc);

            struct kl_slice digest, response;
            bool is_valid = kl__idempotency_decode(stored.value, &digest, &response);
            if (is_valid) {
                kl_buf_lstr(out, stored.value);
            }
            kl_pinned_release(&stored);
            if (is_valid) {
                return KL_OK;
            }
        }
    }
    kl_buf_lstr(out, KL_SLICE_NONE);
    return KL_OK;
}

/* Handles the request "commit-search". Blocks. */
static enum kl_rc serve_search(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    const struct kl_slice id = kl_read_lstr(&in), actor = kl_read_lstr(&in), user = kl_read_lstr(&in);
    const struct kl_slice name = kl_read_bytes(&in, KL__KEY_DIGEST_BYTES);
    in.failed |= user.len == 0 || user.len > KL_USER_ID_MAX;
    KL_TRY(kl__check_read(&in, err));

    bool may_still_commit = is_open(e, id, actor);
    kl_buf_u8(response, may_still_commit);
    if (may_still_commit) {
        return KL_OK;
    }

    /* A transaction is open until its commit has ended. If the result of that commit is unknown, the node follows until
     * the log shows it. A leader that is current from here on therefore has the record, if there will ever be one. */
    KL_TRY(kl__wait_until_current(e, true, err));
    if (e->follows) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node is not the cluster's leader");
    }
    int64_t began_ns = kl_clock_mono_ns();
    KL_TRY(put_record(e, user, name, response, err));
    for (uint16_t shard = 0; shard < e->n_shards; shard++) {
        kl_buf_u8(response, kl__serves_shard(e, shard) && !kl__shard_arrived_since(e, shard, began_ns));
    }
    return KL_OK;
}

const struct kl_peer_source kl__commit_search_service = {.kind = "commit-search", .handle = serve_search};

/* ---- the node that runs the request ---- */

/* Queries one group, and marks the shards that it has searched. Returns KL_OK if it has found nothing or is
 * unavailable, and otherwise the result of the request. */
static enum kl_rc search_group(struct kl__run *r, uint16_t group, struct kl_slice request, bool *is_searched) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf response = {0};
    struct kl_engine *e = r->engine;
    struct kl_err ignored = {0};
    const struct kl__group_request q = {.group = group, .name = "commit-search/", .body = request};
    enum kl_rc rc = group == kl__own_group(e) ? serve_search(e, 0, "", request, &response, &ignored)
                                              : kl__request_from_group(e, &q, &response, &ignored);
    if (rc != KL_OK) {
        return KL_OK;
    }

    struct kl_reader in;
    kl_reader_init(&in, kl_buf_view(&response));
    if (kl_read_u8(&in) != 0) {
        kl_fail(r->err, KL_E_WRONG_GROUP, "the transaction runs in group %u", group);
        r->err->argument = group;
        return KL_E_WRONG_GROUP;
    }
    KL_TRY(kl__idempotency_use_record(r, kl_read_lstr(&in), r->err));
    for (uint16_t shard = 0; shard < e->n_shards; shard++) {
        is_searched[shard] |= kl_read_u8(&in) != 0;
    }
    return KL_OK;
}

/* Returns the error with which the request ends. KL_E_UNCHANGED makes it return the stored response. */
static enum kl_rc search(struct kl__run *r) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf request = {0};
    const struct kl_exec *x = r->request;
    struct kl_engine *e = r->engine;
    uint8_t name[KL__DIGEST_BYTES];
    kl__idempotency_key_digest(x, name);
    kl_buf_lstr(&request, x->transaction_id);
    kl_buf_lstr(&request, x->session.actor);
    kl_buf_lstr(&request, x->session.user);
    kl_buf_append(&request, name, KL__KEY_DIGEST_BYTES);

    /* Group 0 is last, because an earlier attempt of the COMMIT may be transferring the transaction there. */
    kl_autofree bool *is_searched = kl_xcalloc(e->n_shards, sizeof(bool));
    for (uint16_t group = KL_RAFT_GROUPS_MAX; group-- > 0;) {
        if (kl__group_is_active(e, group) && !kl__group_is_silent(e, group)) {
            KL_TRY(search_group(r, group, kl_buf_view(&request), is_searched));
        }
    }

    /* A shard is missed if its group is unavailable, or if it has moved during the search. */
    const uint16_t own_shard = kl_shard_of_user(x->session.user, e->user_shards);
    for (uint16_t shard = 0; shard < e->n_shards; shard++) {
        bool may_have_record = x->session.role >= KL_ROLE_SERVICE || shard == own_shard || shard == KL_SHARD_META;
        if (may_have_record && !is_searched[shard]) {
            kl_fail(r->err, KL_E_COMMIT_UNKNOWN,
                "the outcome of the transaction is unknown, because a group is unavailable or a shard is being moved");
            kl_err_hint(r->err, "Send the COMMIT again with the same Idempotency-Key.");
            return KL_E_COMMIT_UNKNOWN;
        }
    }
    if (kl__open_began_elsewhere(e, x->transaction_id)) {
        return kl_fail(r->err, KL_E_CONFLICT, KL_TRANSACTION_LOST);
    }
    return KL_E_NOT_FOUND; /* r->err still has the error of kl__open_acquire */
}

static void end_after_search(struct kl__run *r) {
    r->request->transaction_id = KL_SLICE_NONE;
    kl__run_end(r, r->rc);
}

void kl__commit_search(struct kl__run *r) {
    kl_pool_wait_begin();
    r->rc = search(r);
    kl_pool_wait_end();
    kl__run_to_loop(r, end_after_search);
}
