/* The schedule of purges, and the requests for scrubs that are part of other commits; see scrubs.h. */
#include "storage/writer/scrubs.h"
#include "base/format.h"
#include "kv/key.h"

#define STEPS 7
#define HOUR_S 3600

/* ---- the schedule ---- */

int64_t kl__purge_step_s(const struct kl_table *t) {
    return (int64_t)(t != NULL ? kl_table_purge_days(t) : KL_PURGE_DAYS_DEFAULT) * 24 * HOUR_S / STEPS;
}

int64_t kl__purge_cycle_s(const struct kl_table *t, int64_t at_s) {
    return kl__due_round(at_s * 1000, KL__CYCLE_STEPS * kl__purge_step_s(t));
}

int64_t kl__value_expiry_s(const struct kl_table *t, int64_t removed_s) {
    if (t == NULL) {
        return removed_s + (int64_t)KL_RETENTION_HOURS_DEFAULT * HOUR_S;
    }
    return removed_s + KL_MAX(kl_table_retention_ms(t) / 1000, (int64_t)t->options.history_seconds);
}

int64_t kl__scrub_time_s(const struct kl_table *t, int64_t expiry_s) {
    return kl__purge_cycle_s(t, expiry_s) + kl__purge_step_s(t);
}

int64_t kl__tombstone_expiry_s(const struct kl_table *t, int64_t deleted_ms) {
    /* The tombstone must be gone well before the scrub, which may follow its expiry by only one step. */
    const int64_t step_s = KL_MIN(kl_table_retention_ms(t) / 10000, kl__purge_step_s(t) / 2);
    return kl__due_round(deleted_ms + kl_table_retention_ms(t), step_s);
}

/* Returns the id after the key's scope, or 0 if the key has no scope. */
static uint32_t id_in(const struct kl_op *op, struct kl_slice *ret_rest) {
    struct kl_scope scope;
    uint32_t id;
    bool has_scope = op->cf != KL_CF_META && op->cf != KL_CF_LOG;
    return has_scope && kl_key_parse(op->key, &scope, &id, ret_rest) == KL_OK ? id : 0;
}

bool kl__has_dropped_columns(const struct kl_table *t) {
    for (const struct kl_table_version *v = t->versions; v < t->versions + t->n_versions - 1; v++) {
        size_t n_remaining = 0;
        for (size_t col = 0; col < t->n_cols; col++) {
            n_remaining += v->from_current[col] >= 0;
        }
        if (n_remaining < v->n_cols) {
            return true;
        }
    }
    return false;
}

bool kl__removes_retained_copy(const struct kl_op *op) {
    const uint32_t id = op->cf == KL_CF_DEAD ? id_in(op, &(struct kl_slice){0}) : 0;
    return op->cf == KL_CF_LOG || (id >= KL_IDEMPOTENCY_ID && id != KL_USAGE_ID);
}

int64_t kl__scrub_time_of_op(const struct kl_cat *cat, const struct kl_op *op, int64_t now_s) {
    struct kl_slice rest;
    uint32_t table = id_in(op, &rest);
    if (table == KL_HISTORY_ID) {
        struct kl_reader r;
        kl_reader_init(&r, rest);
        table = kl_read_be32(&r);
    }
    return kl__scrub_time_s(kl_cat_table_by_id(cat, table), now_s);
}

struct kl__due_key kl__scrub_due_key(uint16_t shard, int64_t at_s) {
    return (struct kl__due_key){shard, at_s, KL__DUE_SCRUB, (uint32_t)(at_s / HOUR_S), KL_S("")};
}

/* ---- requests ---- */

void kl__scrub_put(struct kl_batch *batch, int64_t at_s) {
    struct kl_key key = {.len = 1, .data = {KL_META_SCRUB}};
    kl_key_append_be64(&key, (uint64_t)at_s);
    if (KL_WRITES(KL_FORMAT_0_4)) {
        kl_batch_put(batch, KL_CF_META, kl_key_view(&key), KL_SLICE_NONE);
    }
}

void kl__scrub_on_feed_entry(struct kl_engine *e, struct kl_batch *entry) {
    const int64_t now_s = kl_clock_wall_ms() / 1000;
    int64_t at_s = INT64_MAX;
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0, n = kl_batch_count(entry); i < n; i++) {
        struct kl_op op;
        kl_batch_op(entry, i, &op);
        if (op.kind != KL_OP_PUT && op.cf != KL_CF_META) {
            const int64_t op_s = kl__scrub_time_of_op(cat, &op, now_s);
            at_s = KL_MIN(at_s, op_s);
        }
    }
    if (at_s != INT64_MAX) {
        kl__scrub_put(entry, at_s);
    }
}
