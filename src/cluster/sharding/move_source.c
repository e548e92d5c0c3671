/* The source of a shard move (move_internal.h). It keeps no state between requests, so a new leader can continue.
 *
 *     groups/pull     log id i64 | log index u64 | pull position      (id and index are 0 in the first request)
 *                  -> log id i64 | log index u64 | is caught up u8 | feed position u64 | pull position | log entry
 *     groups/freeze -> log index u64 | _seq i64 | monotonic clock in ns i64 | s topic leases |
 *                      state, in pages (pages.h)
 *     groups/digest -> hash u64
 *     state           count u32 | (table u32 | limit i64), ... | scans (writer/due/groups.h) | copy of the STREAM rows
 *     limit           the table's GC horizon if positive, or the negated local floor of its cursors (cursors.h)
 *
 * A pull returns the shard's operations in the log after the index, followed by the next page of keys. The page may be
 * newer than those operations. Operations are physical, so the copy converges once it has all of them. */
#include "cluster/sharding/move_internal.h"
#include "cluster/sharding/pages.h"
#include "raft/history.h"
#include "storage/archive/archive.h"
#include "storage/rpc/group_notifications.h"
#include "storage/rpc/peers.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/groups.h"
#include "storage/writer/relay.h"
#include "topic_log/shards.h"

#define STATE_BYTES_PER_MS 10000 /* the lowest rate at which the state of a frozen shard must be sent and installed */
#define LOG_BYTES ((size_t)64 << 20) /* log entries that one pull examines, including those of other shards */

/* Adds the operations of a log entry that belong to the shard. */
static enum kl_rc filter_entry(struct kl_slice bytes, uint16_t shard, struct kl_batch *out, struct kl_err *err) {
    struct kl_entry entry;
    struct kl_op op;
    enum kl_rc rc;
    KL_TRY(kl_entry_open(bytes, &entry, err));
    while ((rc = kl_entry_section(&entry, err)) == KL_OK) {
        while ((rc = kl_entry_op(&entry, &op, err)) == KL_OK) {
            bool has_scope = op.cf != KL_CF_META && op.cf != KL_CF_LOG;
            if ((has_scope ? entry.scope.shard : kl_placement(op.cf, op.key).shard) == shard) {
                KL_TRY(kl_entry_apply(&entry, &op, out, err));
            }
        }
        if (rc != KL_E_END) {
            return rc;
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Adds the shard's operations after *index, and advances it. Stops at `last`, or when the response is full. */
static enum kl_rc read_log(
    struct kl_engine *e, uint16_t shard, uint64_t *index, uint64_t last, struct kl_batch *out, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (size_t bytes = 0; rc == KL_OK && *index < last;) {
        struct kl_raft_entry *entries[KL_RAFT_READ_MAX];
        size_t n = 0;
        rc = kl_raft_read(e->cluster, *index + 1, entries, &n, err);

        /* The loop continues after the last entry that is used, because every entry must be released. */
        for (size_t i = 0; i < n; i++) {
            bool is_full = bytes >= LOG_BYTES || kl_batch_bytes(out) >= KL__SHARDING_PAGE_BYTES;
            if (rc == KL_OK && (*index == last || is_full)) {
                rc = KL_E_END;
            }
            if (rc == KL_OK) {
                rc = entries[i]->bytes.len > 0 ? filter_entry(entries[i]->bytes, shard, out, err) : KL_OK;
                bytes += entries[i]->bytes.len;
                ++*index;
            }
            kl_raft_entry_unref(entries[i]);
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__serve_pull(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct kl__move move;
    struct kl__pull pull;
    KL_TRY(kl__move_read_request(call, &move, err));
    int64_t log_id = (int64_t)kl_read_le64(&call->body);
    uint64_t index = kl_read_le64(&call->body);
    KL_TRY(kl__pull_decode(&call->body, &pull, err));
    KL_TRY(kl_fault_check("move.pull", err));

    /* The store has at least the entries up to `last`. Each source of that index can lag: the stored one omits empty
     * entries at the end, and the Raft state is published only periodically. */
    struct kl_raft_state state;
    kl_raft_state(e->cluster, &state);
    uint64_t stored = kl__stored_index(e);
    uint64_t last = KL_MAX(stored, state.applied_index);

    /* The first request fixes the index before any page is read, so the log after it has every change that the pages
     * miss. Later requests may reach another leader, which has the same log unless the group was recovered. */
    if (log_id == 0) {
        log_id = kl_raft_log_id(e->cluster);
        index = last;
    } else if (log_id != kl_raft_log_id(e->cluster)) {
        return kl_fail(err, KL_E_NOT_FOUND, "group %u was recovered during the move", kl__own_group(e));
    } else if (index > last) {
        return kl__fail_not_leader(e, err); /* a page from this node would overwrite newer operations */
    }

    /* The page comes last in the batch, because it is at least as new as the operations from the log. */
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    KL_TRY(read_log(e, move.shard, &index, last, batch, err));
    KL_ASSERT(index <= last);
    KL_TRY(kl__pull_read(e, NULL, &pull, batch, err));

    /* The feed position is read after the rows, so that it covers the table definitions that they use. */
    struct kl__feed_position feed;
    KL_TRY(kl__feed_position_at(e, NULL, &feed, err));

    kl_buf_le64(call->response, (uint64_t)log_id);
    kl_buf_le64(call->response, index);
    kl_buf_u8(call->response, index == last);
    kl_buf_le64(call->response, feed.position);
    kl__pull_encode(&pull, call->response);
    return kl__entry_from_batch(batch, e->replication.last_seq, call->response, err);
}

struct freeze {
    struct kl__move move;
    struct kl_buf *state;
};

/* Freezes the shard, and encodes the state that is not among its keys. No command can change it in between. */
static enum kl_rc freeze_shard(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct freeze *x = ctx;
    const struct kl_cat *cat = kl__writer_current()->cat;

    /* The move may have ended since the request was checked. Only this thread applies shard map records, so the
     * result now holds until the commit. */
    KL_TRY(kl__move_check(e, x->move, err));

    kl_buf_le32(x->state, 2 * (uint32_t)kl_cat_n_tables(cat));
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        kl_buf_le32(x->state, t->id);
        kl_buf_le64(x->state, t->type == KL_TABLE_USER ? (uint64_t)kl__gc_horizon(e, t->id) : 0);

        int64_t floor = 0;
        KL_TRY(t->type == KL_TABLE_USER ? kl__cursors_local_floor(e, t->id, &floor, err) : KL_OK);
        kl_buf_le32(x->state, t->id);
        kl_buf_le64(x->state, (uint64_t)-floor);
    }
    KL_TRY(kl__due_encode_scans(e, x->state, err));
    kl__streams_copy(kl__shard(e, x->move.shard)->streams, 0, x->state);
    KL_TRY_ALLOC(!x->state->failed, err);

    /* A large state takes longer to send, so kl__mover_main waits longer before it requests the abort. */
    e->sharding->layer->moves.transfer_ms = (int64_t)(x->state->len / STATE_BYTES_PER_MS);
    kl__move_stage_put(b, x->move.shard, KL__MOVE_FROZEN, x->move.id);
    return KL_OK;
}

enum kl_rc kl__serve_freeze(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct kl__move move;
    KL_TRY(kl__move_read_request(call, &move, err));
    KL_TRY(kl_fault_check("move.freeze", err));

    /* FROZEN is committed before the response is sent, so every later leader of this group finds the shard frozen. A
     * repeated request commits the same record again. */
    kl_auto_buf state = {.limit = KL__PAGED_BYTES_MAX};
    KL_TRY(kl__sharding_change(e, freeze_shard, &(struct freeze){move, &state}, err));

    /* Every commit to the shard precedes FROZEN, so a copy that has reached this index is complete. */
    uint64_t index = kl__stored_index(e);
    if (index == 0) {
        return kl_fail(err, KL_E_IO, "could not read the position of the store");
    }

    kl__notify_groups_flush(e);

    /* Consumers take leases without the writer thread, so the leases are final only now that the shard is frozen. */
    kl_auto_buf leases = {0};
    kl_topic_log_export_leases(e->topics, move.shard, kl__shard_placement(e, move.shard).epoch, &leases);

    kl_buf_le64(call->response, index);
    kl_buf_le64(call->response, (uint64_t)kl_snowflake_next(e->options.ids));
    kl_buf_le64(call->response, (uint64_t)kl_clock_mono_ns());
    kl_buf_lstr(call->response, kl_buf_view(&leases));
    kl__pages_send(call, &state);
    return kl_fault_check("move.frozen", err);
}

enum kl_rc kl__serve_digest(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl__move move;
    uint64_t digest;
    KL_TRY(kl__move_read_request(call, &move, err));
    KL_TRY(kl__move_digest(call->engine, move.shard, &digest, err));
    kl_buf_le64(call->response, digest);

    /* If the move has ended meanwhile, the shard may have changed during the scan, and the digest is meaningless. */
    return kl__move_check(call->engine, move, err);
}
