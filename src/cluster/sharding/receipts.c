/* Detects that a group has lost its work on a task, although the global data depends on that work.
 *
 * A group commits a *receipt* after its work, and reports it with the result. Receipts increase in the order of the
 * group's log. When all groups have reported, group 0 *publishes* their receipts as global data. A group has lost the
 * work if it receives a published receipt that is above its last one.
 *
 * Group 0 stores no receipt of its own. It receives a published one only in a recovery, which has lost that commit.
 *
 *     last receipt   KL_META_FEED_POSITION u8 | 1 u8                             ->  receipt u64
 *     published      KL_META_COUNTER u8 | 1 u8 | group u16 be | shards u16 be   ->  receipt u64
 *
 * `shards` names those into which a restore has loaded rows, like `shard` in struct kl__task_request. */
#include "admin/backup/restore/groups.h"
#include "cluster/sharding/tasks_internal.h"
#include "commit/filter.h"
#include "ddl/ddl_groups.h"
#include "txn/dml/proposal.h"

static const char last_key[] = {KL_META_FEED_POSITION, 1};
static const char published_prefix[] = {KL_META_COUNTER, 1};

static void put_receipt(struct kl_batch *b, struct kl_slice key, uint64_t receipt) {
    char bytes[2 * sizeof(receipt)];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le64(&value, receipt);
    kl_batch_put(b, KL_CF_META, key, kl_buf_view(&value));
}

/* Reads the receipt that is stored under a key, which is 0 if there is none. */
static enum kl_rc get_receipt(struct kl_engine *e, struct kl_slice key, uint64_t *ret, struct kl_err *err) {
    struct kl_pinned stored;
    struct kl_reader r;
    *ret = 0;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, key, &stored, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, stored.value);
    *ret = kl_read_le64(&r);
    kl_pinned_release(&stored);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the receipt of a task is corrupt") : KL_OK;
}

/* ---- issuing ---- */

static bool is_kind(const struct kl__task_kind *kind, const char *name) {
    return kind != NULL && strcmp(kind->name, name) == 0;
}

/* Returns true if the work loads rows or builds indexes. */
static bool needs_receipt(const struct kl__task_kind *kind) {
    return is_kind(kind, kl__restore_task.name) || is_kind(kind, KL__FILL_TASK) || is_kind(kind, kl__index_task.name) ||
           is_kind(kind, KL__VALIDATE_TASK);
}

static enum kl_rc put_next(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    uint64_t *receipt = ctx;
    *receipt = (uint64_t)kl_snowflake_next(e->options.ids);
    if (!kl__owns_global_data(e)) {
        put_receipt(b, kl_slice(last_key, sizeof(last_key)), *receipt);
    }
    return KL_OK;
}

enum kl_rc kl__receipt_issue(struct kl_engine *e, const struct kl__task_kind *kind, uint64_t *ret, struct kl_err *err) {
    *ret = 0;
    return needs_receipt(kind) ? kl__sharding_change(e, put_next, ret, err) : KL_OK;
}

void kl__receipt_publish(struct kl_batch *b, const struct kl__task_request *q, uint16_t group, uint64_t receipt) {
    /* The rows of CREATE TABLE AS are like any other writes of one user. Their loss does not justify discarding the
     * whole shard. */
    bool loads_rows = is_kind(q->kind, kl__restore_task.name) && kl__restore_changes_active_shards(q->input);
    struct kl_key key = {0};
    kl_key_append(&key, kl_slice(published_prefix, sizeof(published_prefix)));
    kl_key_append_be32(&key, (uint32_t)group << 16 | (loads_rows ? q->shard : KL__TASK_NO_SHARD));
    put_receipt(b, kl_key_view(&key), receipt);
}

/* ---- checking ---- */

enum kl_rc kl__receipts_check(
    struct kl_engine *e, const struct kl_batch *b, bool *lacks_rows, bool *ret_has_lost_work, struct kl_err *err) {
    const struct kl_slice prefix = kl_slice(published_prefix, sizeof(published_prefix));
    *ret_has_lost_work = false;
    for (size_t i = 0; i < kl_batch_count(b); i++) {
        struct kl_op op;
        kl_batch_op(b, i, &op);
        if (op.kind != KL_OP_PUT || op.cf != KL_CF_META || !kl_slice_starts_with(op.key, prefix)) {
            continue;
        }
        struct kl_reader key, value;
        kl_reader_init(&key, kl_slice_from(op.key, prefix.len));
        kl_reader_init(&value, op.value);
        uint16_t group = kl_read_be16(&key), shards = kl_read_be16(&key);
        uint64_t receipt = kl_read_le64(&value), known, last;

        /* A known receipt has been checked before, or belongs to a former group with the same number. */
        KL_TRY(get_receipt(e, op.key, &known, err));
        KL_TRY(get_receipt(e, kl_slice(last_key, sizeof(last_key)), &last, err));
        if (group != kl__own_group(e) || receipt == known || receipt <= last) {
            continue;
        }
        *ret_has_lost_work = true;
        for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
            lacks_rows[shard] |= shards == KL__TASK_ALL_SHARDS || shards == shard;
        }
    }
    return KL_OK;
}
