/* Copies the global data into a new group, or into one that replaces it (recopy.c). The source is group 0, unless that
 * is being recovered. The leader commits the following steps to the group's own log:
 *
 *   1. Delete the global keys, which are the store's initial records or a part of an earlier attempt.
 *   2. Pull the source's global keys. Each page is from another snapshot.
 *   3. Fetch the catalog, and apply the feed from the first page's position to the catalog's. Operations are physical,
 *      so applying one that a page already included is harmless.
 *   4. Replace the catalog and the shard map, and write the feed position. Each node then restarts.
 *
 * Only the last step changes the catalog, so a node can start at any time. A new leader begins again at step 1.
 *
 *     groups/keys      pull position  ->  feed position | next pull position | log entry
 *     groups/catalog                  ->  feed position | number of shards u16 | log entry */
#include "cluster/sharding/internal.h"
#include "commit/filter.h"
#include "commit/format_record.h"

static const enum kl_meta_kind catalog_kinds[] = {KL_META_IDENTITY, KL_META_NAMESPACE, KL_META_TABLE, KL_META_COUNTER,
    KL_META_STORAGE, KL_META_TOPIC, KL_META_FORMAT, KL_META_GROUP, KL_META_PLACEMENT, KL_META_TAG_MAP};

/* A node that has this record loads the root keys at startup (auth/user_keys.h), so it arrives with the catalog. */
static const char next_key_record[] = {KL_META_KEYS, 'n'};
#define NEXT_KEY_RECORD kl_slice(next_key_record, sizeof(next_key_record))

static bool is_catalog_op(const struct kl_op *op) {
    for (size_t i = 0; i < KL_LEN(catalog_kinds); i++) {
        if (kl_op_has_kind(op, catalog_kinds[i])) {
            return true;
        }
    }
    return false;
}

void kl__delete_records(struct kl_batch *b, enum kl_meta_kind kind) {
    const char from = (char)kind, to = (char)(from + 1);
    kl_batch_del_range(b, KL_CF_META, kl_slice(&from, 1), kl_slice(&to, 1));
}

/* ---- in the source ---- */

/* Adds the records that the last step of a join commits to the batch. */
static enum kl_rc read_catalog(
    struct kl_engine *e, struct kl_snapshot *snap, struct kl_batch *out, struct kl_err *err) {
    for (size_t i = 0; i < KL_LEN(catalog_kinds); i++) {
        struct kl_iter *it = kl_record_iter(e->options.store, catalog_kinds[i], snap);
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            kl_batch_put(out, KL_CF_META, kl_iter_key(it), kl_iter_value(it));
        }
        KL_TRY(kl_iter_end(it, KL_OK, err));
    }

    struct kl_pinned next;
    enum kl_rc rc = kl_kv_get(e->options.store, snap, KL_CF_META, NEXT_KEY_RECORD, &next, err);
    if (rc == KL_OK) {
        kl_batch_put(out, KL_CF_META, NEXT_KEY_RECORD, next.value);
        kl_pinned_release(&next);
    }
    return kl_ignore_missing(rc);
}

/* Responds with the next page of a pull, or with the catalog if `pull` is NULL. */
static enum kl_rc serve_page(struct kl__sharding_call *call, struct kl__pull *pull, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct kl__feed_position at;
    struct kl_batch *batch = kl_batch_new(e->options.store);
    struct kl_snapshot *snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = kl__feed_position_at(e, snap, &at, err);
    if (rc == KL_OK) {
        rc = pull != NULL ? kl__pull_read(e, snap, pull, batch, err) : read_catalog(e, snap, batch, err);
    }
    kl_snapshot_release(e->options.store, snap);
    if (rc == KL_OK) {
        kl__feed_position_write(call->response, at);
        if (pull != NULL) {
            kl__pull_encode(pull, call->response);
        } else {
            kl_buf_le16(call->response, (uint16_t)e->n_shards);
        }
        rc = kl__entry_from_batch(batch, at.seq, call->response, err);
    }
    kl_batch_free(batch);
    return rc;
}

enum kl_rc kl__serve_global_keys(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl__pull pull;
    KL_TRY(kl__pull_decode(&call->body, &pull, err));
    return serve_page(call, &pull, err);
}

enum kl_rc kl__serve_catalog(struct kl__sharding_call *call, struct kl_err *err) { return serve_page(call, NULL, err); }

/* ---- in the group that copies ---- */

struct join {
    struct kl_engine *engine;
    struct kl__import import;
    struct kl_batch *page;
    struct kl_buf request, response;
    uint16_t source;
    uint64_t term;     /* the term in which this attempt runs */
    uint32_t promised; /* the recovery number of group 0 when it began */
};

/* Fails if another leader may have started its own attempt since this one began, or group 0 was recovered. */
static enum kl_rc check_term(struct kl_engine *e, void *ctx, struct kl_err *err) {
    struct kl_raft_state s;
    kl_raft_state(e->cluster, &s);
    const struct join *j = ctx;
    bool is_same = s.term == j->term && e->replication.applied.term <= j->term && e->sharding->promised == j->promised;
    return is_same ? KL_OK : kl__fail_not_leader(e, err);
}

/* Commits the page without its catalog records. With `deletes`, commits the deletion of its keys instead. */
static enum kl_rc commit_page(struct join *j, bool deletes, struct kl_err *err) {
    for (size_t i = 0; i < kl_batch_count(j->page); i++) {
        struct kl_op op;
        kl_batch_op(j->page, i, &op);
        if (!deletes && op.kind == KL_OP_PUT && kl_op_has_kind(&op, KL_META_FORMAT)) {
            /* Group 0 rejects a group that is too old, but cannot know that its own format is below the baseline. */
            unsigned format;
            KL_TRY(kl_format_decode(op.value, &format, err));
        }
        if (is_catalog_op(&op) || (!deletes && op.cf == KL_CF_META && kl_slice_eq(op.key, NEXT_KEY_RECORD))) {
            continue;
        }
        if (deletes || op.kind == KL_OP_DELETE) {
            kl_batch_del(j->import.batch, op.cf, op.key);
        } else if (op.kind == KL_OP_PUT) {
            kl_batch_put(j->import.batch, op.cf, op.key, op.value);
        } else {
            kl_batch_del_range(j->import.batch, op.cf, op.key, op.value);
        }
    }
    kl_batch_clear(j->page);
    return kl__sharding_import(j->engine, &j->import, err);
}

static struct kl_slice rest_of(const struct kl_reader *r) { return kl_slice(r->ptr, (size_t)(r->end - r->ptr)); }

/* Copies the global keys, and gets the lowest and highest feed positions of the pages. */
static enum kl_rc copy_keys(
    struct join *j, struct kl__feed_position *ret_first, uint64_t *ret_last, struct kl_err *err) {
    struct kl_engine *e = j->engine;
    *ret_first = (struct kl__feed_position){.position = UINT64_MAX};
    *ret_last = 0;
    for (struct kl__pull pull = {.placement.kind = KL_PLACED_GLOBAL}; pull.cf < KL_CF_COUNT;) {
        struct kl_reader r;
        kl_buf_clear(&j->request);
        kl__pull_encode(&pull, &j->request);
        const struct kl__group_request q = {
            .group = j->source, .name = "groups/keys", .body = kl_buf_view(&j->request)};
        KL_TRY(kl__sharding_call(e, q, &j->response, &r, err));
        const struct kl__feed_position at = kl__feed_position_read(&r);
        *ret_first = at.position < ret_first->position ? at : *ret_first;
        *ret_last = KL_MAX(*ret_last, at.position);
        KL_TRY(kl__pull_decode(&r, &pull, err));
        KL_TRY(kl__entry_to_batch(rest_of(&r), j->page, &j->import.seq, err));
        KL_TRY(commit_page(j, false, err));
        KL_TRY(kl_fault_check("groups.copy", err));
        kl__sharding_sleep(e, (int64_t)(j->response.len * 1000 / e->options.sharding.move_bytes_per_sec));
    }
    return KL_OK;
}

/* Runs the steps in the file comment. */
static enum kl_rc run_steps(struct join *j, struct kl_err *err) {
    struct kl_engine *e = j->engine;
    KL_TRY(commit_page(j, true, err)); /* after this empty commit, the store has all entries of earlier attempts */
    for (struct kl__pull own = {.placement.kind = KL_PLACED_GLOBAL}; own.cf < KL_CF_COUNT;) {
        KL_TRY(kl__pull_read(e, NULL, &own, j->page, err));
        KL_TRY(commit_page(j, true, err));
    }
    KL_TRY(kl_fault_check("groups.cleared", err));

    struct kl__feed_position at = {0};
    uint64_t last_page;
    KL_TRY(copy_keys(j, &at, &last_page, err));

    struct kl_reader catalog;
    const struct kl__group_request q = {.group = j->source, .name = "groups/catalog"};
    KL_TRY(kl__sharding_call(e, q, &j->response, &catalog, err));
    const struct kl__feed_position last = kl__feed_position_read(&catalog);
    unsigned n_shards = kl_read_le16(&catalog);
    KL_TRY(kl__check_read(&catalog, err));
    if (last.position < last_page || (j->source != 0 && at.position != last.position)) { /* only group 0 has a feed */
        return kl_fail(err, KL_E_AGAIN, "the leader of group %u changed", j->source);
    }
    while (at.position < last.position) {
        KL_TRY(kl__feed_fetch(e, &at, last.position, j->page, err));
        KL_TRY(commit_page(j, false, err));
    }

    for (size_t i = 0; i < KL_LEN(catalog_kinds); i++) {
        kl__delete_records(j->import.batch, catalog_kinds[i]);
    }
    KL_TRY(kl__entry_to_batch(rest_of(&catalog), j->import.batch, &j->import.seq, err));
    kl__feed_position_put(j->import.batch, last);
    return e->sharding->is_copying ? kl__recopy_finish(e, &j->import, n_shards, err)
                                   : kl__sharding_import(e, &j->import, err);
}

enum kl_rc kl__sharding_join(struct kl_engine *e, uint16_t source, struct kl_err *err) {
    struct kl_raft_state s;
    kl_raft_state(e->cluster, &s);
    struct join j = {.engine = e,
        .import = {.batch = kl_batch_new(e->options.store), .check = check_term, .ctx = &j},
        .page = kl_batch_new(e->options.store),
        .source = source,
        .term = s.term,
        .promised = e->sharding->promised};
    enum kl_rc rc = run_steps(&j, err);
    kl_batch_free(j.import.batch);
    kl_batch_free(j.page);
    kl_buf_deinit(&j.request);
    kl_buf_deinit(&j.response);
    return rc;
}
